/* Whether other members can connect to this node. Its own links do not show that: a node that has
 * come back with another address reaches the others, while they still try the former one.
 *
 * Only a link that a peer has opened is proof. Idle peers open none, so this node *invites* them
 * (node/readiness.c), but only after somebody has asked whether it is ready. Rules:
 * 1. A node that has started again, or in place of another store, is *reached* when each member
 *    that is not DOWN has connected to it. Each may have its own outdated address. A member that
 *    refuses this node for that reason (twins.h, rule 3) does not count as DOWN.
 * 2. From then on one member is enough. Otherwise a single node that cannot open links would make
 *    all others unready.
 * 3. A node *doubts* that it is reached after its first start, and when a peer says in MISSED that
 *    it cannot connect. Any message on a link of a peer ends the doubt. A node that doubts invites
 *    a few members, and is not reached if none has come after twice `silence_ms`. */
#ifndef DKV_MEMBER_COMPANY_H
#define DKV_MEMBER_COMPANY_H

#include "member/peers.h"

/* Applies the rules, and chooses the members to invite. Call it only while this node has caught up
 * and is not cut off. */
void dkv_company_check(dkv_peers *peers, const dkv_moment *at);

/* True if the last check has chosen this member, and it has not connected since. */
bool dkv_company_awaits(const dkv_peers *peers, uint16_t peer);

/* The result of the last check; true before the first one. */
bool dkv_company_is_reached(const dkv_peers *peers);

/* True if some member is DOWN because it cannot connect to this node. */
bool dkv_company_is_turned_away(const dkv_peers *peers);

/* Like dkv_peers_want, but the link closes after its handshake, unless a request wants it too. */
dkv_reach dkv_peers_greet(dkv_peers *peers, const dkv_moment *at, uint16_t peer);

#endif
