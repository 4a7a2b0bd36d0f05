/* A *newcomer* is a new member in the step JOINS (cluster_map.h). It has no keys, and may not have
 * been started yet, so the other members serve their clients as if it did not exist. */
#ifndef DKV_RING_NEWCOMERS_H
#define DKV_RING_NEWCOMERS_H

#include "ring/cluster_map.h"

static inline bool dkv_map_is_newcomer(const dkv_cluster_map *map, uint16_t member) {
    if (map->move != DKV_MOVE_JOINS) return false;
    return member >= map->former->n_numbers || !map->former->members[member].id;
}

/* Whether all other members, if there are any, are newcomers or lost. */
static inline bool dkv_map_serves_alone(const dkv_cluster_map *map, uint16_t member) {
    DKV_EACH_MEMBER(m, map) {
        if (m != member && !map->members[m].lost && !dkv_map_is_newcomer(map, m)) return false;
    }
    return true;
}

#endif
