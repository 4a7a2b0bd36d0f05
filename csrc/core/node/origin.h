/* Stops a node whose store has begun a second cluster with the name and the id of a running one.
 *
 * An empty store takes its first map from the configuration, and cannot know whether that is out of
 * date. Usually a listed peer tells it before it serves anything. These are the exceptions:
 *
 * 1. The cluster has grown, and all listed nodes have lost their stores. If it began with one node,
 *    one failed disk is enough. The new stores have *founded again*: they miss existing keys, and
 *    their writes are later than the real ones, so they must never be merged.
 *    The real cluster's map proves this. No change passes a step before every member has stored
 *    that step (steps.c), so a member that lacks one has another store than it had then. That is
 *    harmless, unless the store has been able to serve under its outdated map.
 * 2. Somebody has added new nodes to the list, instead of letting them join. They would serve the
 *    keys that they share with each other. Such a store still founds (features.c), and is
 *    *rejected* when a running cluster turns out to have no place for it. Until it knows,
 *    it serves nothing (founding.h).
 *
 * Neither rule needs anything new from the peers, so both apply at every feature level. */
#ifndef DKV_NODE_ORIGIN_H
#define DKV_NODE_ORIGIN_H

#include "node/node.h"

/* What the host must do with the store of a node that has stopped. */
typedef struct dkv_origin {
    dkv_cluster_map *real; /* unless NULL: set the store aside, and join this cluster next time */
    bool is_void;          /* it was rejected, and has no records: remove it */
} dkv_origin;

/* Borrows from the node. */
const dkv_origin *dkv_node_origin(const dkv_node *node);

/* Applies the rules to a later map of this cluster. Returns false if the node has stopped. */
bool dkv_origin_check_map(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *later);

/* Applies rule 2 to a HELLO_REPLY. */
void dkv_origin_check_reply(dkv_node *node, const dkv_moment *at, const dkv_hello *reply);

#endif
