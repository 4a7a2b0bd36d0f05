/* Requests that wait in this node until a replica is back (restart.h, rule 5). Their clients do not
 * try them again by themselves: those of Redis, and of unary calls.
 *
 * Each try is a new request, with the current cluster map, and a new version and end. A request
 * that waits counts as one in flight. */
#include <stdlib.h>

#include "base/err.h"
#include "model/retry.h"
#include "replica/internal.h"

typedef struct retry {
    timed_task timed; /* first: a task is cast to its retry */
    reply_to to;
    int64_t until_ns;
    dkv_request request; /* its slices are stored after the struct */
} retry;

static bool is_awaited(const dkv_moment *at, reply_to to) {
    return at->effects->is_awaited(at->effects->user, to.id) || DKV_PLANTED(RETRY_WHEN_GONE);
}

bool dkv_retry_later(dkv_replica *replica, const dkv_moment *at, request *r,
                     const dkv_request *asked) {
    if (!r->waits_until_ns || replica->restart.phase > DKV_LEAVE_DRAINS) return false;
    int64_t pause_ns =
        dkv_retry_pause_ns(r->waits_until_ns - at->now_ns, dkv_rand_next(&replica->rand));
    if (!pause_ns || !is_awaited(at, r->to)) return false;
    retry *later = malloc(sizeof *later + dkv_request_bytes(asked));
    if (!later) return false;
    *later = (retry){.to = r->to, .until_ns = r->waits_until_ns, .request = *asked};
    dkv_request_move(&later->request, (uint8_t *)(later + 1));
    if (dkv_timers_set(&replica->timers, &later->timed.timer, at->now_ns + pause_ns) ||
        dkv_replica_task_add(replica, &later->timed.task, TASK_RETRY)) {
        dkv_timers_cancel(&replica->timers, &later->timed.timer);
        free(later);
        return false;
    }
    replica->counts.requests++;
    r->to.link = NOBODY;
    return true;
}

const dkv_request *dkv_retry_due(dkv_replica *replica, const dkv_moment *at, task *t,
                                 reply_to *to) {
    retry *due = (retry *)t;
    dkv_request *next = &due->request;
    dkv_map_remove(&replica->tasks, t->id);
    replica->counts.requests--;
    int64_t left_ms = (due->until_ns - at->now_ns) / DKV_NS_PER_MS;
    if (left_ms <= 0 || !is_awaited(at, due->to)) {
        dkv_reply reply = {.err = DKV_ERR_DEADLINE,
                           .detail = dkv_slice_of("the request was given up while it waited for "
                                                  "the restart of a replica; nothing was written")};
        if (dkv_op_writes(next->op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
        dkv_replica_reply(replica, at, due->to, next->op, &reply);
        return NULL;
    }
    next->timeout_ms = next->wait_ms = (uint32_t)left_ms;
    if (next->ttl_ms) next->expires_ms = 0;
    if (dkv_op_writes(next->op)) next->begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    *to = due->to;
    return next;
}
