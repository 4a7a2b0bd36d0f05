/* The rings that the placements of one thread use. It takes long to build a ring for a large
 * cluster. So placements with the same map share one ring. Rings with the same preference lists
 * share these: during a change, all maps after the first one have lists that are known already. */
#ifndef DKV_RING_RINGS_H
#define DKV_RING_RINGS_H

#include "ring/ring.h"

/* All zero is valid: nothing is in use. */
typedef struct dkv_rings {
    struct dkv_ring_use *first;
} dkv_rings;

/* Finds or builds the ring of `map`. It stays until dkv_rings_release. The errors of
 * dkv_ring_new. */
int dkv_rings_use(dkv_rings *rings, const dkv_cluster_map *map, const dkv_ring **out);

/* Ends one use of a ring. The last one frees it. Accepts NULL. */
void dkv_rings_release(dkv_rings *rings, const dkv_ring *ring);

#endif
