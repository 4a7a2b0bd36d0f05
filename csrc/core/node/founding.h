/* Holds clients' requests while a new store may still be rejected (origin.h, rule 2). Nodes from an
 * edited list often reach each other first, and would then serve the keys that they share.
 *
 * 1. While the store founds (features.c), requests wait until it has met each listed member, or has
 *    failed to reach it once. So a new cluster does not need all its members to start.
 * 2. A member whose list lacks this node may still found too. Then nobody knows which list is
 *    wrong, so this node keeps running, but refuses requests until it has met that member.
 * 3. It also refuses them while the members that it has never met are enough for a cluster of their
 *    own, and one of them is silent. Unlike one that refuses connections, that one may be running.
 */
#ifndef DKV_NODE_FOUNDING_H
#define DKV_NODE_FOUNDING_H

#include "node/node.h"
#include "replica/reply.h"

/* Turns the rules off, for a simulated world in which no list can have been edited. */
void dkv_founding_trust_list(dkv_node *node);

/* Returns true if it has refused the request, or has kept a copy to admit later. */
bool dkv_founding_hold(dkv_replica *replica, const dkv_moment *at, reply_to to,
                       const dkv_request *asked);

#endif
