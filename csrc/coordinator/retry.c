/* Requests that wait in this node until a replica is back (restart.h, rule 5). Their clients do not
 * try them again by themselves: those of Redis, and of unary calls.
 *
 * Each try is a new request, with the current cluster map, and a new version and end. A request
 * that waits counts as one in flight. */
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/internal.h"
#include "model/retry.h"

typedef struct retry {
    task task; /* first: a task is cast to its retry */
    reply_to to;
    int64_t until_ns;
    dkv_request request; /* its slices are stored after the struct */
} retry;

static bool is_awaited(const dkv_moment *at, reply_to to) {
    return at->effects->is_awaited(at->effects->user, to.id) || DKV_PLANTED(RETRY_WHEN_GONE);
}

static void retry_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    retry *due = (retry *)t;
    dkv_request *next = &due->request;
    dkv_replica_task_remove(replica, t);
    replica->counts.requests--;
    int64_t left_ms = (due->until_ns - at->now_ns) / DKV_NS_PER_MS;
    if (left_ms <= 0 || !is_awaited(at, due->to)) {
        dkv_replica_refuse(replica, at, due->to, next->op, DKV_ERR_DEADLINE,
                           "the request was given up while it waited for the restart of a replica; "
                           "nothing was written");
    } else {
        next->timeout_ms = next->wait_ms = (uint32_t)left_ms;
        if (next->ttl_ms) next->expires_ms = 0;
        if (dkv_op_writes(next->op)) next->begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
        replica->hooks.try_again(replica, at, due->to, next);
    }
    free(due);
}

static const dkv_task_kind retry_kind = {.due = retry_due};

void dkv_retry_later(dkv_replica *replica, const dkv_moment *at, reply_to *to, int64_t until_ns,
                     const dkv_request *asked) {
    if (!until_ns || replica->coordinator->restart.phase > DKV_LEAVE_DRAINS) return;
    int64_t pause_ns = dkv_retry_pause_ns(until_ns - at->now_ns, dkv_rand_next(&replica->rand));
    if (!pause_ns || !is_awaited(at, *to)) return;
    retry *later = malloc(sizeof *later + dkv_request_bytes(asked));
    if (!later) return;
    *later = (retry){.to = *to, .until_ns = until_ns, .request = *asked};
    dkv_request_move(&later->request, (uint8_t *)(later + 1));
    if (dkv_replica_task_set_timer(replica, &later->task, at->now_ns + pause_ns) ||
        dkv_replica_task_add(replica, &later->task, &retry_kind)) {
        dkv_replica_task_remove(replica, &later->task);
        free(later);
        return;
    }
    replica->counts.requests++;
    to->link = NOBODY;
}
