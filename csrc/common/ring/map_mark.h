/* What a client tells a node about its cluster map, so that it uses no node that has forgotten the
 * cluster.
 *
 * Suppose that a cluster has grown from n1 to three nodes, and n1 then loses its disk. If its
 * configuration still lists only itself, it starts as an empty cluster with the same id, until a
 * peer reaches it (node/origin.h). It cannot know better, but the client does. */
#ifndef DKV_RING_MAP_MARK_H
#define DKV_RING_MAP_MARK_H

#include "base/plant.h"
#include "ring/cluster_map.h"

/* All zero: the client has said nothing. */
typedef struct dkv_map_mark {
    uint64_t epoch;
    uint64_t n_members;
} dkv_map_mark;

static inline dkv_map_mark dkv_map_mark_of(const dkv_cluster_map *map) {
    return (dkv_map_mark){map->epoch, map->n_members};
}

/* Whether a node with this map must refuse the client. A healthy member can be one map behind
 * during a change, but no more, because each step waits for all members. */
static inline bool dkv_map_lacks_members(const dkv_cluster_map *map, dkv_map_mark client) {
    return map->epoch + 1 < client.epoch && map->n_members < client.n_members &&
           !DKV_PLANTED(USE_EARLIER_MAP);
}

#endif
