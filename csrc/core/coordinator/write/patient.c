/* Keeps the outcome of a patient write (patience.h) known, above all that of a plain SET. Rules:
 *
 * a. A forwarded write gets more time once, because its coordinator has a deadline of its own.
 *    Afterwards its doubt takes over (doubt.h).
 * b. An ordinary write that this node has sent to the replicas gets more time as long as enough of
 *    them may still confirm it.
 *
 * At feature level 5, an ordinary write that would end as UNKNOWN goes into doubt too. And:
 *
 * c. It is forwarded only as an update. Otherwise the entry node would have neither a version nor a
 *    ticket to look for. A key with one copy is an exception: it fails with its coordinator anyway.
 * d. It also becomes an update if this node has just given a promise for its key. While one of
 *    three replicas is down, every round needs that promise. So the two kinds of writes do not
 *    collide then, when each collision would be a tie (poll.h).
 * e. If it has its confirmations, but these leave its order open, it waits only briefly for more.
 *    The wait grows with the time that these took: on a busy cluster a search only adds load, and
 *    its seal makes the next SETs of the key rounds. */
#include "coordinator/outcome/internal.h"
#include "coordinator/outcome/patience.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/internal.h"

#define PROMISED_MS 1000u /* rule d */
#define ORDER_MS 100u     /* rule e */
#define ORDER_MORE_MS 500u

bool dkv_patient_extend(const dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (replica->coordinator->restart.phase > DKV_LEAVE_DRAINS) return false;
    if (w->r.phase == WRITE_FORWARDED) {
        if (w->is_extended) return false;
        w->is_extended = true;
    }
    dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
    if (!dkv_patience_extend(at, &kept)) return false;
    w->r.deadline_ns = kept.deadline_ns;
    return true;
}

bool dkv_patient_needs_ticket(const dkv_replica *replica, const write_request *w) {
    return dkv_write_is_traceable(replica, w) && !w->was_relayed && w->r.quotas[0].n > 1 &&
           !DKV_PLANTED(FORWARD_BARE_SET);
}

bool dkv_patient_meets_round(const dkv_replica *replica, const dkv_moment *at,
                             const write_request *w, dkv_version stored) {
    if (!replica->promises || !dkv_write_is_traceable(replica, w)) return false;
    dkv_version promised = dkv_promises_find(replica->promises, w->r.hash.token);
    return dkv_version_cmp(promised, stored) > 0 &&
           dkv_hlc_ms(promised.hlc) + PROMISED_MS > at->wall_ms && !DKV_PLANTED(SET_PAST_PROMISE);
}

bool dkv_patient_stops_waiting(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (!dkv_write_is_traceable(replica, w) || !dkv_replica_reaches(&w->r, CONFIRMED)) return false;
    if (dkv_version_is_none(w->newest)) return false;
    if (!w->doubts_ns) {
        int64_t more_ns = 2 * (at->now_ns - w->begun_ns);
        if (more_ns > dkv_ns_of_ms(ORDER_MORE_MS)) more_ns = dkv_ns_of_ms(ORDER_MORE_MS);
        w->doubts_ns = at->now_ns + dkv_ns_of_ms(ORDER_MS) + more_ns;
    }
    if (at->now_ns >= w->doubts_ns) return true;
    dkv_replica_set_timer(replica, &w->r, w->doubts_ns);
    return false;
}
