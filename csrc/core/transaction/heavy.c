/* Takes heavy requests, and the events that concern them (heavy.h). */
#include "transaction/heavy.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "transaction/heavy_state.h"

#define SLICE_WORK 2000000u
#define SLICE_CRAMPED 1000u
#define HEAVIES_MAX 1024u /* in one node; each has a stack */
#define LOOK_MS 100u      /* between two looks at the client */
/* A node that stops gives its attempts so long, and needs the rest of its time to abort them. */
#define LEAVE_MS (DKV_LEAVE_MS / 4)

static void heavy_del(dkv_replica *replica, task *self) {
    dkv_heavy *h = (dkv_heavy *)self, **link = &replica->transactions->heavies;
    h->is_ending = true;
    h->budget.why = "the node has stopped";
    if (!h->has_returned) dkv_fiber_resume(h->fiber);
    while (*link != h) link = &(*link)->next;
    *link = h->next;
    replica->pool->used_bytes -= h->counted_bytes;
    replica->counts.requests--;
    replica->counts.heavy--;
    dkv_replica_task_remove(replica, self);
    dkv_fiber_del(h->fiber);
    dkv_map_free(&h->contested);
    free(h->t.keys);
    free(h);
}

static void time_out(dkv_replica *replica, const dkv_moment *at, dkv_heavy *h) {
    const char *why = DKV_HEAVY_TOO_LATE;
    dkv_reply reply = {
        .err = DKV_ERR_DEADLINE, .outcome = DKV_OUTCOME_NOT_APPLIED, .detail = dkv_slice_of(why)};
    if (h->phase == DKV_HEAVY_COMMITS) {
        reply.outcome = DKV_OUTCOME_UNKNOWN;
        reply.detail = dkv_slice_of(DKV_COMMIT_UNKNOWN);
    }
    dkv_heavy_stop(h, DKV_FAILS, &reply);
    dkv_kept_reply(replica, at, &h->t.kept, &reply);
    h->is_answered = true;
}

static void stop_if_due(dkv_replica *replica, const dkv_moment *at, dkv_heavy *h) {
    if (replica->is_stopping && !h->leaves_ns) h->leaves_ns = at->now_ns;
    bool drains = dkv_replica_leave_phase(replica) == DKV_LEAVE_DRAINS;
    if (h->leaves_ns && (!drains || at->now_ns >= h->leaves_ns + dkv_ns_of_ms(LEAVE_MS))) {
        const char *why = "the node is stopping; nothing was changed";
        dkv_reply reply = {
            .err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why), .restarting = true};
        dkv_heavy_stop(h, DKV_FAILS, &reply);
    }
    if (at->now_ns >= h->t.kept.deadline_ns && !h->is_answered) time_out(replica, at, h);
}

static void heavy_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_heavy *h = (dkv_heavy *)self;
    h->at = *at;
    stop_if_due(replica, at, h);
    dkv_heavy_renew(h);
    if (!h->is_answered && at->now_ns >= h->looks_ns) {
        h->looks_ns = at->now_ns + dkv_ns_of_ms(LOOK_MS);
        dkv_heavy_has_client(h);
    }
    h->has_returned = dkv_fiber_resume(h->fiber);
    if (h->has_returned) heavy_del(replica, self);
}

static const dkv_task_kind heavy_kind = {.due = heavy_due, .del = heavy_del};

/* Rule 1. */
static void pause(dkv_budget *budget) {
    dkv_heavy *h = DKV_OWNER(budget, dkv_heavy, budget);
    if (dkv_heavy_find_room(h)) dkv_heavy_wait(h, h->at.now_ns + 1);
}

/* ---- rule 9 ---- */

static bool lacks_client(dkv_heavy *h, const dkv_moment *at) {
    if (h->is_answered || h->takes_no_heir || h->phase == DKV_HEAVY_COMMITS) return false;
    h->at = *at;
    return !dkv_heavy_has_client(h);
}

/* Whether the client of `first` may have sent `next` because it got no reply. */
static bool may_retry(const dkv_request *first, const dkv_request *next) {
    return (first->local.sender == next->local.sender && !next->local.is_unanswered) ||
           DKV_PLANTED(MERGE_CLIENTS);
}

bool dkv_heavy_awaits(const dkv_replica *replica, const dkv_moment *at, const dkv_request *asked) {
    for (dkv_heavy *h = replica->transactions->heavies; h; h = h->next) {
        const dkv_request *own = &h->t.kept.asked;
        dkv_slice first = asked->commands;
        if (asked->may_stop && first.len > own->commands.len) first.len = own->commands.len;
        bool is_same = own->database == asked->database && dkv_slice_eq(first, own->commands);
        if (is_same && own->commands.len && may_retry(own, asked) && lacks_client(h, at))
            return true;
    }
    return false;
}

static bool is_retry(const dkv_request *a, const dkv_request *b) {
    return may_retry(a, b) && a->database == b->database && a->level == b->level &&
           a->is_strict == b->is_strict && dkv_slice_eq(a->transaction_id, b->transaction_id) &&
           dkv_slice_eq(a->commands, b->commands) && dkv_slice_eq(a->conditions, b->conditions) &&
           dkv_slice_eq(a->peer.grant, b->peer.grant);
}

static bool take_over(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept) {
    dkv_heavy *h = replica->transactions->heavies;
    while (h && !(is_retry(&h->t.kept.asked, &kept->asked) && lacks_client(h, at))) h = h->next;
    if (!h) return false;
    dkv_replica_refuse(replica, at, h->t.kept.to, DKV_OP_TRANSACTION, DKV_ERR_CANCELLED,
                       "the client has closed its connection, and another one has taken the "
                       "request over");
    h->t.kept.to = kept->to;
    h->gone_ns = 0;
    h->has_heir = true;
    dkv_replica_task_wake(replica, &h->task, at->now_ns);
    return true;
}

/* ---- new requests ---- */

/* Rule 3. The lowest bits tell apart requests of the same millisecond. */
static uint64_t age_of(const dkv_replica *replica, const dkv_moment *at, reply_to to) {
    uint64_t arrived_ms = at->wall_ms - (uint64_t)((at->now_ns - to.begun_ns) / DKV_NS_PER_MS);
    uint16_t salt = (uint16_t)(to.id + UINT64_C(251) * replica->options.placement->self);
    return DKV_AGE_HEAVY | arrived_ms << 16 | salt;
}

/* A commit that meets the deadline would leave the outcome unknown, so none begins in the last
 * second, or in the last eighth of a short time limit. */
static int64_t commits_until_ns(const dkv_kept_request *kept) {
    int64_t share_ns = (kept->deadline_ns - kept->to.begun_ns) / 8, most_ns = dkv_ns_of_ms(1000);
    return kept->deadline_ns - (share_ns < most_ns ? share_ns : most_ns);
}

/* NULL if there is no memory. */
static dkv_heavy *heavy_new(dkv_replica *replica, const dkv_moment *at,
                            const dkv_kept_request *kept) {
    size_t len = dkv_request_bytes(&kept->asked);
    dkv_heavy *h = calloc(1, sizeof *h + len);
    if (!h) return NULL;
    h->task.kind = &heavy_kind;
    h->replica = replica;
    h->commits_until_ns = commits_until_ns(kept);
    h->budget = (dkv_budget){.pause = pause,
                             .slice_work = replica->options.is_cramped ? SLICE_CRAMPED : SLICE_WORK,
                             .max_bytes = replica->pool->max_bytes};
    h->t = (dkv_transaction){.kept = *kept, .len_bytes = len, .age = age_of(replica, at, kept->to)};
    dkv_request_move(&h->t.kept.asked, (uint8_t *)(h + 1));
    h->fiber = dkv_fiber_new(dkv_heavy_live, h);
    if (h->fiber && !dkv_replica_task_set_timer(replica, &h->task, at->now_ns)) return h;
    dkv_fiber_del(h->fiber);
    free(h);
    return NULL;
}

/* Long commands get a quarter of the pool, and the next one may have any length. So plain/long.c
 * can tell when it will be taken. All short ones together fit into another quarter. */
static bool has_room(const dkv_replica *replica, const dkv_request *asked) {
    uint64_t bytes = 0, quarter = replica->pool->max_bytes / 4;
    for (const dkv_heavy *h = replica->transactions->heavies; h; h = h->next) {
        if (!h->is_answered) bytes += sizeof *h + h->t.len_bytes;
    }
    bool is_short = dkv_request_bytes(asked) <= quarter / HEAVIES_MAX;
    return replica->counts.heavy < HEAVIES_MAX && (is_short || bytes <= quarter);
}

void dkv_heavy_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked) {
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    kept.asked.level = dkv_request_level(asked);
    if (asked->local.waits_long) kept.deadline_ns = dkv_kept_long_deadline_ns(&kept);
    if (replica->is_stopping) { /* it has waited, or comes again */
        dkv_coordinator_refuse_leaving(replica, at, to, asked->op);
        return;
    }
    if (take_over(replica, at, &kept)) return;
    dkv_heavy *h = has_room(replica, asked) ? heavy_new(replica, at, &kept) : NULL;
    if (!h) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY,
                           "too many large requests in flight in this node: try again later, or "
                           "raise limits.heavy_memory");
        return;
    }
    dkv_heavy **link = &replica->transactions->heavies;
    while (*link && (*link)->t.kept.to.begun_ns <= to.begun_ns) link = &(*link)->next;
    h->next = *link;
    *link = h;
    dkv_heavy_count(h);
    replica->counts.requests++;
    replica->counts.heavy++;
    replica->counts.heavy_begun++;
}

uint32_t dkv_heavy_committing(const dkv_replica *replica) {
    uint32_t n = replica->transactions->n_left_commits;
    for (const dkv_heavy *h = replica->transactions->heavies; h; h = h->next) {
        n += h->phase == DKV_HEAVY_COMMITS || h->attempt.is_committed || h->is_in_doubt;
    }
    return n;
}
