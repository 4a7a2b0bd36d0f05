#include "coordinator/outcome/retry.h"

#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/held.h"
#include "coordinator/outcome/patience.h"
#include "coordinator/outcome/waiter.h"
#include "model/retry.h"

#define GIVEN_UP(what) "the request was given up while it waited for " what "; nothing was written"

/* Tells the host that the request waits, and returns whether its client does too. A stall does not
 * count towards the time that a pipeline may wait for restarts. */
static bool waits_with_client(const dkv_moment *at, reply_to to, dkv_wait_cause cause) {
    if (at->effects->note_waiting && cause != DKV_WAITS_AFTER_STALL)
        at->effects->note_waiting(at->effects->user, to.id);
    return at->effects->is_awaited(at->effects->user, to.id) || DKV_PLANTED(RETRY_WHEN_GONE);
}

static void retry_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_waiter *w = (dkv_waiter *)t;
    if (dkv_waiter_has_time(at, w) && waits_with_client(at, w->kept.to, w->cause)) {
        dkv_waiter_resume(replica, at, w);
        return;
    }
    dkv_waiter_refuse(replica, at, w, DKV_ERR_DEADLINE,
                      w->cause == DKV_WAITS_FOR_RESTART
                          ? GIVEN_UP("a restart, or the move of its key")
                          : GIVEN_UP("a connection to a replica"));
}

static const dkv_task_kind retry_kind = {.due = retry_due};

/* Rules 2, 4 and 5. Returns false if the request cannot wait. */
static bool retry_later(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                        dkv_wait_cause cause) {
    int64_t until_ns = kept->waits_until_ns;
    if (!until_ns || replica->coordinator->restart.phase > DKV_LEAVE_DRAINS) return false;
    int64_t pause_ns = dkv_retry_pause_ns(until_ns - at->now_ns, dkv_rand_next(&replica->rand));
    if (!pause_ns || !waits_with_client(at, kept->to, cause)) return false;
    dkv_waiter *w = dkv_waiter_new(replica, at, kept, cause);
    if (!w) return false;
    if (dkv_replica_task_set_timer(replica, &w->task, at->now_ns + pause_ns) ||
        dkv_replica_task_add(replica, &w->task, &retry_kind)) {
        dkv_waiter_del(replica, w);
        return false;
    }
    return true;
}

/* Rule 4. A write that is later than a handshake can explain has met a pause of a node. */
static bool is_just_late(const dkv_replica *replica, const dkv_moment *at, const dkv_request *asked,
                         const dkv_reply *reply) {
    if (!reply->stale || reply->err != DKV_ERR_DEADLINE) return false;
    if (dkv_request_is_decided(asked) && !asked->is_plain) return false;
    return (asked->awaits_all || asked->waits_long) &&
           at->wall_ms <= asked->begin_by_ms + replica->options.timing.silence_ms;
}

bool dkv_retry_after_stall(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                           const dkv_reply *reply) {
    if (reply->err != DKV_ERR_DEADLINE && reply->err != DKV_ERR_UNAVAILABLE) return false;
    if (dkv_op_writes(kept->asked.op) && reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    if (!kept->asked.waits_long || !kept->waits_until_ns || DKV_PLANTED(REFUSE_AFTER_STALL))
        return false;
    /* A session repeats its blocking pops itself, and a query its get. */
    if (kept->asked.may_park || kept->to.link || kept->to.callee) return false;
    int64_t woke_ns = dkv_peers_resumed_ns(replica->options.peers);
    dkv_kept_request renewed = *kept;
    renewed.waits_until_ns = woke_ns + dkv_ns_of_ms(DKV_PATIENCE_MS);
    return woke_ns > kept->to.begun_ns &&
           renewed.waits_until_ns <= dkv_kept_long_deadline_ns(kept) &&
           retry_later(replica, at, &renewed, DKV_WAITS_AFTER_STALL);
}

void dkv_retry_or_reply(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                        dkv_ended_try ended) {
    if (dkv_held_keep(replica, at, kept, ended.reply)) return;
    bool waits = ended.reply->restarting || is_just_late(replica, at, &kept->asked, ended.reply);
    if (ended.reply->outcome == DKV_OUTCOME_UNKNOWN) {
        waits = DKV_PLANTED(RETRY_UNKNOWN) && kept->asked.op != DKV_OP_TRANSACTION;
    }
    dkv_wait_cause cause = ended.reply->restarting ? DKV_WAITS_FOR_RESTART : DKV_WAITS_FOR_LINK;
    bool is_taken =
        waits ? retry_later(replica, at, kept, cause)
              : ended.is_in_doubt && dkv_doubt_begin(replica, at, kept, ended.reply, ended.attempt);
    if (is_taken || dkv_retry_after_stall(replica, at, kept, ended.reply)) return;
    dkv_kept_reply(replica, at, kept, ended.reply);
}
