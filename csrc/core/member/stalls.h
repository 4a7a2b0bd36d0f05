/* Stalls of this node and of its peers. */
#ifndef DKV_MEMBER_STALLS_H
#define DKV_MEMBER_STALLS_H

#include "member/peers.h"

/* For a peer that is DOWN: whether its last link ended in silence, not in a quick refusal. */
bool dkv_peers_may_be_stalled(const dkv_peers *peers, uint16_t peer);

/* Whether this node's process was stopped within the last `silence_ms`. */
bool dkv_peers_has_just_resumed(const dkv_peers *peers, const dkv_moment *at);

/* Whether this node lags (dkv_peers_lags) only because it was stopped, and no peer has closed its
 * link since. Then the peers have probably stalled too, and what they have sent still arrives. */
bool dkv_peers_stalled_unnoticed(const dkv_peers *peers);

#endif
