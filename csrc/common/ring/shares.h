/* The shares of one member: the token ranges that it replicates. A node tracks per share whether
 * its store is in sync and which replicas may differ. So one damaged record leads to the comparison
 * of one share, not of the whole store.
 *
 * A share is a range of tokens with the same replicas, with inclusive bounds. No share wraps around
 * zero, so each token belongs to at most one share. While keys move (ring/cluster_map.h), the
 * former replicas of a range and the new ones share it. */
#ifndef DKV_RING_SHARES_H
#define DKV_RING_SHARES_H

#include "ring/ring.h"

typedef struct dkv_share {
    uint64_t first, last;
    const uint16_t *list; /* its replicas; borrows from a ring or from the shares */
    uint8_t n;            /* length of the list, at most DKV_REPLICAS_MAX */
    uint8_t n_former;     /* while keys move: the first ones in the list are the former replicas.
                             Otherwise all are */
    uint16_t leave;       /* mask of the places of those that are not replicas after the move */
    bool joins; /* the member is a new replica: it did not have these keys before the move */
} dkv_share;

typedef struct dkv_shares {
    uint32_t n;
    dkv_share *all;  /* ascending and disjoint */
    uint64_t *ends;  /* the `last` of each share, for searches */
    bool is_whole;   /* they cover all tokens, as in a cluster with as many nodes as copies */
    uint16_t *lists; /* those that are in neither ring */
} dkv_shares;

/* Lists the shares of member `self`. `former` is the ring before the current move, or NULL. The
 * rings must outlive the result. NO_MEMORY. */
int dkv_shares_init(dkv_shares *shares, const dkv_ring *ring, const dkv_ring *former,
                    uint16_t self);

/* The index of the share that holds `token`, or −1 if the member does not replicate it. */
int64_t dkv_shares_find(const dkv_shares *shares, uint64_t token);

/* The place of `member` in the list of a share, or −1. */
int dkv_share_place(const dkv_shares *shares, uint32_t share, uint16_t member);

/* Writes the members of two lists without repetitions, those of `a` first. Returns their number. */
uint8_t dkv_lists_join(const uint16_t *a, unsigned n_a, const uint16_t *b, unsigned n_b,
                       uint16_t *out);

/* Accepts NULL. */
void dkv_shares_free(dkv_shares *shares);

#endif
