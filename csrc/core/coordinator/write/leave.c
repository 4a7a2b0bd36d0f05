/* An update was forwarded to a peer, which is now suspected or slow (member/suspicion.c). The
 * update *leaves* that peer if the other replicas are a healthy majority. Rules:
 *
 * a. One with a short ticket begins an early doubt at its fence (doubt.h), and keeps waiting.
 * b. One that only reads begins again.
 * c. A seal, or a step with a hasty callee, ends as unknown. Its sender recovers as from a crash.
 *    So does a step that this node has passed on to a peer which the sender already avoids,
 *    and one with `goes_near`, whose sender has time for another attempt.
 * d. All others stay. So do long requests and later tries, because the work itself may be what
 *    silences a node. */
#include "base/err.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/internal.h"

static uint16_t coordinator_of(const write_request *w) {
    return w->r.list[w->forwarding.place];
}

void dkv_leave_note_avoided(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer) {
    if (!w->forwarding.may_leave || coordinator_of(w) != peer) return;
    int64_t fence_ns = w->forwarding.sent_ns + dkv_ns_of_ms(DKV_SHORT_FENCE_MS + 1);
    dkv_replica_set_timer(replica, &w->r, w->asked.ticket.hlc ? fence_ns : at->now_ns);
}

bool dkv_leave_begins_again(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    uint16_t peer = coordinator_of(w);
    if (!w->forwarding.may_leave || w->value_lost ||
        !dkv_peers_is_avoided(replica->options.peers, at, peer) ||
        !dkv_request_can_avoid(replica, at, &w->r))
        return false;
    w->forwarding.may_leave = false;
    if (!dkv_op_writes(w->r.op)) return dkv_forward_take_back(replica, w);
    if (w->asked.peer.is_step) {
        w->r.progress[w->forwarding.place] = FAILED;
        dkv_write_end_unknown(replica, at, w, DKV_ERR_UNAVAILABLE);
    } else {
        w->r.to.was_stored |= w->asked.local.is_plain && w->asked.local.waits_long;
        dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
        dkv_doubt_begin_early(replica, at, &kept, (dkv_forwarder){w->r.task.id, peer},
                              (dkv_version){0});
    }
    return false;
}
