/* Keeps two processes from acting as one member.
 *
 * Suppose that n4 has moved to a new machine, and the old one boots again. Peers never connect to
 * this *twin*, because the map has one address for n4. But the twin can connect to them, and count
 * its own vote as that of n4. Then two majorities need not overlap. Store ids cannot tell the two
 * apart: a copied directory has the same one, and a replaced disk rightly has another. So the
 * member is the process that answers at the member's address, and its run (dkv_position) names it.
 *
 * Rules:
 * 1. A node handles a HELLO only from the run that it has last reached at the sender's address.
 *    That run is durable as a part of the peer's position (trust.h, rule 9). Any other HELLO waits
 *    for a *callback*: a link to that address, which only asks who is there.
 * 2. If another process of the member answers, the sender gets LOCKED, and stops.
 * 3. If none answers, the sender gets UNAVAILABLE. It may be the member behind a firewall, so it
 *    keeps trying. It refuses its clients until some peer accepts it, or this peer fails.
 * 4. When a node reaches another run than before, it stops using its links with the former one.
 *
 * A callback has its own link, so that a twin does not disturb those of the real member. Its HELLO
 * has an epoch that no map has. Every release answers that at once, and changes nothing. So the
 * rules need no feature level, and two nodes that call each other back do not wait for each other.
 *
 * Limits: the new stores of a large cluster accept each other without callbacks, which would double
 * the connections of its first start. A copy of a running process, as in a snapshot of a machine
 * with its memory, has the same run: only rule 9 of trust.h stops that. */
#ifndef DKV_MEMBER_TWINS_H
#define DKV_MEMBER_TWINS_H

#include "member/peers.h"

/* Rule 3: whether this node must refuse its clients. */
bool dkv_peers_is_refused(const dkv_peers *peers);

/* Wants links, so that the refusal ends soon after its reason. */
void dkv_peers_contest_refusal(dkv_peers *peers, const dkv_moment *at);

#endif
