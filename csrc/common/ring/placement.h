/* A placement says where keys belong under one cluster map, as one member sees it: the map, its
 * ring, and the shares of this member. It never changes; a new map means a new placement.
 *
 * The node holds a reference to its current placement. Each request holds one to the placement with
 * which it began, until it ends. The last reference frees the placement. All references belong to
 * one thread. */
#ifndef DKV_RING_PLACEMENT_H
#define DKV_RING_PLACEMENT_H

#include "ring/rings.h"
#include "ring/shares.h"

typedef struct dkv_placement {
    const dkv_cluster_map *map;
    const dkv_ring *ring;
    const dkv_ring *former; /* while keys move: the ring before; otherwise NULL */
    uint16_t self;
    dkv_shares shares;                       /* of `self` */
    dkv_rings *rings;                        /* to which the next two belong */
    const dkv_ring *used_ring, *used_former; /* NULL: borrowed from elsewhere */
    uint32_t refs;
} dkv_placement;

/* The replicas of a key. While it moves, a write must reach its level in both sets. Otherwise they
 * are the same. Sets are masks of places in `list`. */
typedef struct dkv_replicas {
    uint8_t n;
    uint16_t list[DKV_REPLICAS_MAX]; /* those that reads ask come first, in ring order */
    uint16_t reads;                  /* the set that reads ask */
    uint16_t others;                 /* the other set */
} dkv_replicas;

/* Builds the placement of member `self`. It has one reference, which belongs to the caller. The
 * rings come from `rings`, which must outlive the placement. Errors: INVALID if no ring can be
 * built from the map; NO_MEMORY. */
int dkv_placement_new(dkv_rings *rings, const dkv_cluster_map *map, uint16_t self,
                      dkv_placement **out);

/* The same for a ring that outlives the placement, so that many nodes can share it. */
int dkv_placement_of_ring(const dkv_ring *ring, uint16_t self, dkv_placement **out);

/* The replicas of a token. */
void dkv_placement_find(const dkv_placement *placement, uint64_t token, dkv_replicas *out);

/* This node's place among the replicas of a token in `ring`, from 0 on; N if it is no replica. */
unsigned dkv_placement_own_place(const dkv_placement *placement, uint64_t token);

/* Adds a reference, and returns the placement. */
dkv_placement *dkv_placement_hold(dkv_placement *placement);

/* Gives one reference back. Accepts NULL. */
void dkv_placement_release(dkv_placement *placement);

#endif
