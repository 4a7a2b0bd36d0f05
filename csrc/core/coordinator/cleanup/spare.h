/* Rules 7 and 8 of coordinator/outcome/caches.h: whether caches must give way to this node. */
#ifndef DKV_COORDINATOR_SPARE_H
#define DKV_COORDINATOR_SPARE_H

#include "replica/state.h"
#include "store/usage.h"

#define DKV_SPARE_DOWN_MS 60000u /* longer than a restart, which must not empty a cache */

/* All zero is valid. */
typedef struct dkv_spare {
    int64_t asks_ns; /* when to ask the peers for their pressure again */
    int64_t
        down_since_ns; /* since then a peer that shares keys was DOWN at each look; 0: none is */
} dkv_spare;

/* Sets coordinator->needs_room. Call it regularly while the own store is short. */
void dkv_spare_look(dkv_replica *replica, const dkv_moment *at, dkv_spare *spare);

/* The part of the own store's shortage for which this node evicts. */
dkv_usage dkv_spare_limit(const dkv_replica *replica, dkv_usage shortage);

#endif
