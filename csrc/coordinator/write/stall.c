/* Carries a patient write (patience.h) over a stall of this node, or of disks. Rules:
 *
 * a. A forwarded write gets more time once, because its coordinator has a deadline of its own.
 *    If it is an update, its doubt takes over afterwards (doubt.h).
 * b. An ordinary write that this node has sent to the replicas gets more time as long as enough of
 *    them may still confirm it.
 * c. Links can break during a long stall, and take the confirmations with them. If too few replicas
 *    are left, the write waits DKV_PATIENCE_MISSING_MS for new links, and sends its record again.
 *    The version stays the same, so there is still only one write.
 * d. From then on, a replica with a newer record may have had this one before. So its answer is no
 *    reason for a later version (write.c, rule b). */
#include "coordinator/outcome/patience.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/internal.h"

bool dkv_stall_extend(const dkv_replica *replica, const dkv_moment *at, write_request *w) {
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

bool dkv_stall_resends(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (w->r.phase != WRITE_SENT && w->r.phase != WRITE_SENT_LATER) return false;
    if (dkv_replica_reaches(&w->r, CONFIRMED | DKV_SET(ASKED))) return false;
    bool has_value = dkv_version_is_none(w->asked.version) && !w->value_lost;
    if (!has_value || w->replica_err || !dkv_stall_extend(replica, at, w)) return false;
    if (!w->resends_until_ns)
        w->resends_until_ns = at->now_ns + dkv_ns_of_ms(DKV_PATIENCE_MISSING_MS);
    if (at->now_ns >= w->resends_until_ns) return false;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->r.progress[i] != FAILED || dkv_replica_is_own(&w->r, i)) continue;
        if (dkv_write_check_replica(replica, at, w, i) == NOT_ASKED) w->r.progress[i] = NOT_ASKED;
    }
    return true;
}
