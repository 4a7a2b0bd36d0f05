#include "coordinator/outcome/held.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/waiter.h"

#define RELEASE_MS 2u    /* after the decision, for the UNLOCK */
#define RELEASE_MAX 64u  /* requests; then the node does other work first */
#define CLIENTS_MS 1000u /* between two looks at all clients, which cost system calls */

/* The requests that wait for one attempt. */
typedef struct vigil {
    task task; /* first. It has only a timer */
    dkv_callee callee;
    dkv_version attempt;
    dkv_waiters waiters;
    bool is_asking, has_ended;
    int64_t looks_ns; /* at the clients */
} vigil;

static uint64_t key_of(dkv_version attempt) {
    return attempt.hlc ^ attempt.origin;
}

dkv_reply dkv_held_reply(dkv_op op, dkv_version attempt) {
    return (dkv_reply){.err = DKV_ERR_BUSY,
                       .outcome = dkv_op_writes(op) ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE,
                       .reason = DKV_REASON_HELD,
                       .version = attempt,
                       .detail = dkv_slice_of(DKV_HELD_TEXT)};
}

/* Lets later requests for the attempt begin another vigil. */
static void unlist(dkv_replica *replica, const vigil *v) {
    dkv_map *all = &replica->coordinator->vigils;
    if (dkv_map_get(all, key_of(v->attempt)) == v) dkv_map_remove(all, key_of(v->attempt));
}

static void vigil_del(dkv_replica *replica, task *t) {
    vigil *v = (vigil *)t;
    while (v->waiters.first) dkv_waiter_del(replica, v->waiters.first);
    unlist(replica, v);
    dkv_replica_task_remove(replica, t);
    free(v);
}

static void refuse(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w) {
    dkv_waiter_refuse(replica, at, w, DKV_ERR_DEADLINE,
                      "the request was given up while a large one had locked its key; nothing "
                      "was changed");
}

static bool is_wanted(const dkv_moment *at, const dkv_waiter *w) {
    return w->kept.asked.local.is_unanswered || dkv_waiter_is_awaited(at, w);
}

/* Rules 3 and 4. */
static void begin_again(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w) {
    if (dkv_waiter_has_time(replica, at, w) && (is_wanted(at, w) || DKV_PLANTED(RETRY_WHEN_GONE))) {
        dkv_waiter_resume(replica, at, w);
    } else {
        refuse(replica, at, w);
    }
}

/* Returns the earliest deadline of the others. */
static int64_t drop_hopeless(dkv_replica *replica, const dkv_moment *at, vigil *v) {
    bool looks = at->now_ns >= v->looks_ns;
    int64_t earliest_ns = INT64_MAX;
    if (looks) v->looks_ns = at->now_ns + dkv_ns_of_ms(CLIENTS_MS);
    for (dkv_waiter *w = v->waiters.first, *next; w; w = next) {
        next = w->next;
        if (at->now_ns >= w->kept.deadline_ns || (looks && !is_wanted(at, w))) {
            refuse(replica, at, w);
        } else if (w->kept.deadline_ns < earliest_ns) {
            earliest_ns = w->kept.deadline_ns;
        }
    }
    return earliest_ns;
}

static void got_decision(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                         const dkv_reply *reply) {
    vigil *v = DKV_OWNER(callee, vigil, callee);
    dkv_step result;
    v->is_asking = false;
    if (reply->err || !dkv_step_read_result(reply->answers, &result)) return;
    if (result.kind == DKV_STEP_RUNNING && !DKV_PLANTED(RUN_WHILE_HELD)) return;
    v->has_ended = true;
    dkv_replica_task_wake(replica, &v->task, at->now_ns + dkv_ns_of_ms(RELEASE_MS));
}

/* Rule 2. */
static void ask(dkv_replica *replica, const dkv_moment *at, vigil *v) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_buf commands = {0};
    dkv_decision_key(v->attempt, key);
    if (!dkv_step_write(&commands, &(dkv_step){.kind = DKV_STEP_ABORT, .id = v->attempt})) {
        dkv_request asked = {.op = DKV_OP_COMMAND,
                             .peer.is_step = true,
                             .level = DKV_LEVEL_QUORUM,
                             .database = DKV_DATABASE_RESERVED,
                             .key = {key, sizeof key},
                             .commands = dkv_buf_slice(&commands)};
        v->is_asking = true;
        replica->hooks.try_again(replica, at, (reply_to){.callee = &v->callee}, &asked);
    }
    dkv_buf_free(&commands);
}

static void vigil_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    vigil *v = (vigil *)t;
    v->has_ended |= replica->is_stopping && replica->coordinator->restart.phase != DKV_LEAVE_DRAINS;
    if (v->has_ended) unlist(replica, v);
    for (unsigned i = 0; v->has_ended && v->waiters.first && i < RELEASE_MAX; i++) {
        begin_again(replica, at, v->waiters.first);
    }
    int64_t due_ns =
        v->has_ended && v->waiters.first ? at->now_ns + 1 : drop_hopeless(replica, at, v);
    if (!v->waiters.first && !v->is_asking) {
        vigil_del(replica, t);
        return;
    }
    int64_t poll_ns = at->now_ns + dkv_ns_of_ms(DKV_HELD_POLL_MS);
    dkv_replica_task_wake(replica, t, due_ns < poll_ns ? due_ns : poll_ns);
    if (!v->has_ended && !v->is_asking) ask(replica, at, v);
}

static const dkv_task_kind vigil_kind = {.due = vigil_due, .del = vigil_del};

/* NULL if there is no memory. */
static vigil *vigil_of(dkv_replica *replica, const dkv_moment *at, dkv_version attempt) {
    vigil *v = dkv_map_get(&replica->coordinator->vigils, key_of(attempt));
    if (v && !dkv_version_cmp(v->attempt, attempt)) return v;
    v = malloc(sizeof *v);
    if (!v) return NULL;
    *v = (vigil){.task.kind = &vigil_kind,
                 .callee.reply = got_decision,
                 .attempt = attempt,
                 .looks_ns = at->now_ns + dkv_ns_of_ms(CLIENTS_MS)};
    if (!dkv_replica_task_set_timer(replica, &v->task, at->now_ns) &&
        !dkv_map_set(&replica->coordinator->vigils, key_of(attempt), v)) {
        return v;
    }
    vigil_del(replica, &v->task);
    return NULL;
}

bool dkv_held_keep(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                   const dkv_reply *reply) {
    if (reply->reason != DKV_REASON_HELD || reply->outcome == DKV_OUTCOME_UNKNOWN) return false;
    if (kept->to.link || kept->to.callee || !kept->waits_until_ns || kept->asked.peer.is_group)
        return false;
    vigil *v = vigil_of(replica, at, reply->version);
    dkv_waiter *w = v ? dkv_waiter_new(replica, at, kept, DKV_WAITS_FOR_LOCK) : NULL;
    if (!w) return false;
    if (kept->asked.local.waits_long) w->kept.deadline_ns = dkv_kept_long_deadline_ns(kept);
    dkv_waiters_add(&v->waiters, w);
    return true;
}

bool dkv_held_has(const dkv_replica *replica, uint64_t handle) {
    const dkv_map *all = &replica->coordinator->vigils;
    for (size_t i = 0; i < all->cap; i++) {
        const vigil *v = all->slots[i].value;
        for (const dkv_waiter *w = v ? v->waiters.first : NULL; w; w = w->next) {
            if (w->kept.to.id == handle) return true;
        }
    }
    return false;
}
