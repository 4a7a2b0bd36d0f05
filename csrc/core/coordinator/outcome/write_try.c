/* The tries of a write at its entry node: how one begins, and whether its end leaves a doubt
 * (doubt.h). retry.h decides what follows. */
#include "base/err.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/outcome/patience.h"
#include "coordinator/outcome/retry.h"
#include "coordinator/request/internal.h"

#define REFUSALS_MAX 3u /* doubt.h, rule 1 */
#define SHORT_TICKETS_MAX 2u

/* The rules of write/leave.c. */
static bool may_leave(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    const dkv_request *asked = &w->asked;
    if (!dkv_has_suspicion(replica) || w->r.level == DKV_LEVEL_ALL ||
        asked->value.len > DKV_PACE_VALUE_MAX)
        return false;
    if (w->update->step == DKV_STEP_SEAL || dkv_step_goes_near(asked)) return true;
    if (asked->peer.is_step && w->r.to.link)
        return asked->peer.avoids == w->r.list[w->forwarding.place] + 1;
    if (asked->peer.is_step) return w->r.to.callee && w->r.to.callee->is_hasty;
    int64_t age_ns = at->now_ns - w->r.to.begun_ns;
    if (!dkv_op_writes(w->r.op)) return age_ns < dkv_ns_of_ms(DKV_BEGIN_MS);
    if (!w->update->gives_tickets) return dkv_ticket_is_short(asked->ticket);
    /* A busy home would refuse a short ticket as too late. */
    if (dkv_peers_busy_margin_ns(replica->options.peers, w->r.list[w->forwarding.place]) >=
        dkv_ns_of_ms(DKV_SHORT_FENCE_MS))
        return false;
    return (asked->local.waits_long || (asked->local.is_plain && asked->awaits_all)) &&
           age_ns < dkv_ns_of_ms(DKV_SHORT_FENCE_MS) &&
           w->update->short_tickets < SHORT_TICKETS_MAX &&
           at->now_ns >= replica->coordinator->short_fences_ns;
}

void dkv_write_begin_try(dkv_replica *replica, const dkv_moment *at, write_request *w,
                         bool is_forwarded) {
    dkv_update *u = w->update;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_TICKETS)) {
        if (u->gives_tickets) w->asked.ticket = (dkv_version){0};
        return;
    }
    if (u->is_on_time && at->effects->is_awaited(at->effects->user, w->r.to.id)) {
        w->asked.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    }
    w->forwarding.may_leave = is_forwarded && may_leave(replica, at, w);
    if (!u->gives_tickets) return;
    bool is_in_vain = is_forwarded && u->refusals >= REFUSALS_MAX;
    w->asked.ticket = is_in_vain ? (dkv_version){0} : dkv_ticket_issue(replica, at, &u->lane);
    if (!w->forwarding.may_leave) return;
    w->forwarding.may_leave = dkv_ticket_shorten(&w->asked.ticket);
    u->short_tickets++;
}

void dkv_write_note_on_time(const dkv_moment *at, write_request *w) {
    if (w->r.to.link || w->r.to.callee) return;
    if (w->asked.local.is_plain && !dkv_request_is_patient(&w->asked)) return;
    w->update->is_on_time = at->wall_ms <= w->asked.begin_by_ms;
}

bool dkv_write_is_traceable(const dkv_replica *replica, const write_request *w) {
    if (!w->update && dkv_ticket_is_marked(w->asked.ticket)) return true;
    if (w->update || w->value_lost || !dkv_request_is_patient(&w->asked)) return false;
    return (dkv_version_is_none(w->asked.version) || w->was_relayed) &&
           dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
}

/* Whether only a round keeps this ordinary write from being confirmed. A resent write may have run
 * under another version. Level ALL must also beat writes at ONE, which no trace orders. */
static bool is_overtaken(const dkv_replica *replica, const write_request *w) {
    const quota *q = w->r.quotas;
    if (w->update || !w->met_ballot || w->stale || w->value_lost) return false;
    if (w->asked.resent || w->asked.copies || q->needs < dkv_quota_majority(q)) return false;
    if (w->met_weak && q->needs == q->n && !DKV_PLANTED(TRACE_PAST_WEAK)) return false;
    return dkv_replica_reaches(&w->r, CONFIRMED) && !DKV_PLANTED(LEAVE_PUT_UNTRACED) &&
           dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
}

/* Rule 10 of doubt.h. Returns whether a doubt has taken the write over. Stores that are too full
 * for the write would refuse its seal too. */
static bool doubt_ordinary(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                           const dkv_reply *reply) {
    if (reply->outcome != DKV_OUTCOME_UNKNOWN || dkv_err_is_full(reply->err)) return false;
    if (reply->stale && w->asked.ticket.hlc) return false; /* the client tries again */
    dkv_reply unknown = *reply;
    unknown.version = w->was_relayed ? w->asked.version : w->version;
    if (!dkv_write_is_traceable(replica, w) && !is_overtaken(replica, w)) return false;
    if (dkv_version_is_none(unknown.version)) return false;
    dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
    /* The retry has a condition, and so another default level. */
    if (!DKV_PLANTED(RETRY_AT_QUORUM)) kept.asked.level = dkv_request_level(&w->asked);
    bool is_chosen = !dkv_version_is_none(w->asked.version) && !w->was_relayed;
    kept.gives_tickets = !w->asked.ticket.hlc && !is_chosen;
    if (!kept.gives_tickets) kept.asked.value = (dkv_slice){0}; /* only the client has kept it */
    if (w->asked.resent && !w->was_relayed) kept.epoch = 0;
    kept.is_ordered = w->inquiry.is_complete || w->asked.peer.is_ordered;
    kept.asked.ticket = unknown.version;
    kept.asked.version = (dkv_version){0};
    kept.asked.resent = kept.asked.peer.is_ordered = false;
    kept.asked.awaits_all |= w->was_relayed;
    return dkv_doubt_begin(replica, at, &kept, &unknown, (dkv_version){0});
}

/* At level ALL, no seal can succeed without all replicas. It can wait for one that restarts. */
static bool can_seal(const dkv_replica *replica, const dkv_moment *at, const write_request *w) {
    const dkv_peers *peers = replica->options.peers;
    for (unsigned i = 0; w->r.level == DKV_LEVEL_ALL && i < w->r.n; i++) {
        bool is_down = dkv_peers_reach(peers, w->r.list[i]) == DKV_REACH_DOWN;
        if (is_down && !dkv_peers_is_restarting(peers, at, w->r.list[i])) return false;
    }
    return true;
}

static bool is_in_doubt(const dkv_replica *replica, const dkv_moment *at, const write_request *w,
                        const dkv_reply *reply) {
    if (reply->outcome != DKV_OUTCOME_UNKNOWN || !w->update || w->value_lost) return false;
    bool is_entry = w->update->gives_tickets || !w->r.to.link;
    return w->asked.ticket.hlc && is_entry && can_seal(replica, at, w);
}

static bool blame_limit(const dkv_update *u, const dkv_reply *reply, dkv_reply *out) {
    if (u->reason == DKV_REASON_TOO_MUCH_WORK)
        return dkv_edit_blame_limit(reply, u->why, u->reason, out);
    return dkv_edit_blame_limit(reply, dkv_stop_why(&u->rerun.stop), DKV_REASON_NONE, out);
}

void dkv_write_reply(dkv_replica *replica, const dkv_moment *at, write_request *w,
                     const dkv_reply *reply) {
    dkv_reply blamed;
    if (doubt_ordinary(replica, at, w, reply)) return;
    if (w->update && blame_limit(w->update, reply, &blamed)) reply = &blamed;
    dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
    kept.gives_tickets = w->update && w->update->gives_tickets;
    kept.lane = w->update ? w->update->lane : 0;
    kept.asked.peer.passes = 0;
    if (w->value_lost) kept.waits_until_ns = 0;
    dkv_retry_or_reply(replica, at, &kept,
                       (dkv_ended_try){reply, .is_in_doubt = is_in_doubt(replica, at, w, reply)});
}
