/* A node that lacks CPU time is *busy*: its timers run late. Every fallback that waits for a fixed
 * time would fire on such a node, and add to its work. So these waits grow with that delay, and
 * from feature level 6 on, PONG tells it to the peers (suspicion.c, rule 7). */
#ifndef DKV_MEMBER_BUSY_H
#define DKV_MEMBER_BUSY_H

#include "member/peers.h"

/* A round trip to or from a busy node can take so many of its delays, behind other messages. */
#define DKV_BUSY_TURNS 8

/* The longest recent delay of a member, which may be this node. It fades within `silence_ms`.
 * A single stall does not count. */
int64_t dkv_peers_busy_ns(const dkv_peers *peers, uint16_t member);

/* How much longer to wait for that member: a multiple of the delay, but at most 400 ms by default.
 */
int64_t dkv_peers_busy_margin_ns(const dkv_peers *peers, uint16_t member);

#endif
