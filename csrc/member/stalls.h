/* Tells a peer that may only have stalled from one whose process is gone. */
#ifndef DKV_MEMBER_STALLS_H
#define DKV_MEMBER_STALLS_H

#include "member/peers.h"

/* For a peer that is DOWN: whether its last link ended in silence, not in a quick refusal. */
bool dkv_peers_may_be_stalled(const dkv_peers *peers, uint16_t peer);

#endif
