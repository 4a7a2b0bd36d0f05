#include "coordinator/outcome/retry.h"

#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/held.h"
#include "coordinator/outcome/waiter.h"
#include "model/retry.h"

#define GIVEN_UP(what) "the request was given up while it waited for " what "; nothing was written"

/* Returns whether the client still waits. The host limits the waits of a pipeline for restarts. */
static bool waits_with_client(const dkv_moment *at, reply_to to, dkv_wait_cause cause) {
    if (at->effects->note_waiting && cause == DKV_WAITS_FOR_RESTART)
        at->effects->note_waiting(at->effects->user, to.id);
    return at->effects->is_awaited(at->effects->user, to.id) || DKV_PLANTED(RETRY_WHEN_GONE);
}

static void retry_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_waiter *w = (dkv_waiter *)t;
    if (dkv_waiter_outlast_stall(replica, &w->kept)) { /* first learn which links have broken */
        dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(DKV_RETRY_MAX_MS));
        return;
    }
    if (dkv_waiter_has_time(replica, at, w) && waits_with_client(at, w->kept.to, w->cause)) {
        dkv_waiter_resume(replica, at, w);
        return;
    }
    dkv_waiter_refuse(replica, at, w, DKV_ERR_DEADLINE,
                      w->cause == DKV_WAITS_FOR_RESTART
                          ? GIVEN_UP("a restart, or the move of its key")
                          : GIVEN_UP("a busy or slow node"));
}

static const dkv_task_kind retry_kind = {.due = retry_due};

/* Rules 2 and 4. Returns false if the request cannot wait. */
static bool retry_later(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                        dkv_wait_cause cause) {
    if (!kept->waits_until_ns || replica->coordinator->restart.phase > DKV_LEAVE_DRAINS)
        return false;
    dkv_kept_request next = *kept;
    int64_t until_ns = dkv_waiter_until_ns(replica, &next, cause);
    int64_t pause_ns = dkv_retry_pause_ns(until_ns - at->now_ns, dkv_rand_next(&replica->rand));
    if (!pause_ns || !waits_with_client(at, kept->to, cause)) return false;
    dkv_waiter *w = dkv_waiter_new(replica, at, &next, cause);
    return w && dkv_waiter_start(replica, w, &retry_kind, at->now_ns + pause_ns);
}

static bool is_setback(const dkv_replica *replica, const dkv_moment *at,
                       const dkv_kept_request *kept, const dkv_reply *reply) {
    const dkv_request *asked = &kept->asked;
    bool may_pass = reply->err == DKV_ERR_DEADLINE || reply->err == DKV_ERR_BUSY;
    if ((!may_pass && reply->err != DKV_ERR_UNAVAILABLE) || reply->reason == DKV_REASON_HELD)
        return false;
    if (dkv_op_writes(asked->op) && reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    if (at->now_ns < dkv_waiter_grace_ns(replica, kept)) return true;
    /* A session splits a group, and a heavy request waits for memory by itself. */
    return may_pass && !asked->peer.is_group && asked->peer.weight != DKV_WEIGHT_HEAVY;
}

bool dkv_retry_after_setback(dkv_replica *replica, const dkv_moment *at,
                             const dkv_kept_request *kept, const dkv_reply *reply) {
    return kept->asked.local.waits_long && !kept->to.link && !kept->to.callee &&
           is_setback(replica, at, kept, reply) &&
           retry_later(replica, at, kept, DKV_WAITS_AFTER_SETBACK);
}

void dkv_retry_when_busy(dkv_replica *replica, const dkv_moment *at, reply_to to,
                         const dkv_request *asked, const char *why) {
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    dkv_reply busy = {.err = DKV_ERR_BUSY, .outcome = DKV_OUTCOME_NOT_APPLIED};
    if (!dkv_retry_after_setback(replica, at, &kept, &busy))
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY, why);
}

void dkv_retry_or_reply(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                        dkv_ended_try ended) {
    if (dkv_held_keep(replica, at, kept, ended.reply)) return;
    bool waits = ended.reply->restarting;
    if (ended.reply->outcome == DKV_OUTCOME_UNKNOWN) {
        waits = DKV_PLANTED(RETRY_UNKNOWN) && kept->asked.op != DKV_OP_TRANSACTION;
    }
    bool is_taken =
        waits ? retry_later(replica, at, kept, DKV_WAITS_FOR_RESTART)
              : ended.is_in_doubt && dkv_doubt_begin(replica, at, kept, ended.reply, ended.attempt);
    if (is_taken || dkv_retry_after_setback(replica, at, kept, ended.reply)) return;
    dkv_kept_reply(replica, at, kept, ended.reply);
}
