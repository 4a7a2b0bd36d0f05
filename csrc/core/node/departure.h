/* A node that is removed from the cluster finishes its clients' requests before its peers cut it
 * off. It does so in the last step of the change, ENDS, which cannot be cancelled. The node has no
 * keys then, but still has its links, and the step waits for it like for any other member.
 *
 * 1. The host lets its Redis clients finish and closes their connections, as in a planned restart.
 * 2. It sends DKV_EVENT_DISMISSED. The node refuses further requests with dkv_reply.restarting, so
 *    dkv's client turns to another node.
 * 3. When its requests have ended, the node sends its final ledgers (pubsub/broadcast.h), so that
 *    the other nodes keep their subscribers.
 * 4. When these are confirmed, it tells the driver that it is ready for the map without it.
 *
 * The node stays a working member throughout, because a recovery may need its records again. */
#ifndef DKV_NODE_DEPARTURE_H
#define DKV_NODE_DEPARTURE_H

#include "node/node.h"

/* Whether this node leaves with the next map. */
bool dkv_node_departs(const dkv_node *node);

/* Whether the node waits for DKV_EVENT_DISMISSED. */
bool dkv_node_awaits_dismissal(const dkv_node *node);

/* Steps 2 and 3. */
void dkv_departure_dismissed(dkv_node *node, const dkv_moment *at);
void dkv_departure_tick(dkv_node *node, const dkv_moment *at);

/* Whether the next map must still wait for this node's departure. */
bool dkv_departure_is_pending(const dkv_node *node);

#endif
