/* What a node does when somebody asks whether it is ready: it finds out whether it reaches another
 * member, and whether the others can connect to it (member/company.h). */
#ifndef DKV_NODE_READINESS_H
#define DKV_NODE_READINESS_H

#include "node/node.h"

/* Handles DKV_EVENT_PROBE. */
void dkv_readiness_probe(dkv_node *node, const dkv_moment *at);

/* Sends an invitation that has waited for the link to this peer. */
void dkv_readiness_peer_changed(dkv_node *node, const dkv_moment *at, uint16_t peer);

/* After a probe: why the node is not ready, as a constant line of text; NULL if it is ready. */
const char *dkv_readiness_obstacle(const dkv_node *node);

#endif
