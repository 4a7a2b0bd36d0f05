/* The ring: the preference list of every position, computed once from a cluster map.
 *
 * Positions are the 64-bit tokens of base/hash.h. Token i of a member is the position of
 * "<token_name>:<i>". The sorted distinct tokens divide the circle into intervals: interval i holds
 * the positions in (token[i−1], token[i]], and interval 0 wraps around zero. A key belongs to the
 * interval of its position, that is, to the first token at or after it, clockwise.
 *
 * The preference list of a key consists of the next N distinct nodes clockwise. The walk skips a
 * node whose zone already holds a replica while other zones are left, and then a node whose host
 * does (consistent hashing: Karger et al., STOC 1997; preference lists: DeCandia et al., "Dynamo",
 * SOSP 2007, section 4.3).
 *
 * The exact rule: a node's domain is its zone or, if it has no zone, its host. The walk starts at
 * the key's interval and goes clockwise. It meets each node once, at the first of its tokens; if
 * several nodes have the same token, the one with the lowest id comes first. The list
 * takes nodes in the order of the walk until it has N:
 * 1. every node whose domain is not in the list yet;
 * 2. from the start of the walk again, every node whose host is not in the list yet;
 * 3. from the start of the walk again, every node that is not in the list yet.
 *
 * Consequences: the owner, which is first in the list, is the node whose token ends the interval. A
 * list spans min(N, domains) domains. A node that joins or leaves changes only the lists that
 * contain it.
 *
 * A ring is immutable and may be read from any thread.
 *
 * With teams, owners and intervals differ: see teams.h. */
#ifndef DKV_RING_RING_H
#define DKV_RING_RING_H

#include <stdint.h>

#include "ring/cluster_map.h"

typedef struct dkv_ring dkv_ring;

/* Builds the ring of `map`, which it copies. The caller owns *out. INVALID if dkv_cluster_map_check
 * rejects the map; NO_MEMORY. */
int dkv_ring_new(const dkv_cluster_map *map, dkv_ring **out);

/* The same if dkv_cluster_map_places_alike(map, map of `other`). Copies the map, but shares the
 * intervals and lists with `other`, so both rings must belong to one thread. */
int dkv_ring_new_alike(const dkv_cluster_map *map, const dkv_ring *other, dkv_ring **out);

/* Accepts NULL. */
void dkv_ring_del(dkv_ring *ring);

/* The ring's own copy of the map. Borrows from the ring. */
const dkv_cluster_map *dkv_ring_map(const dkv_ring *ring);

/* N: the length of every preference list. */
unsigned dkv_ring_replication(const dkv_ring *ring);

/* The number of intervals, at least 1. */
uint32_t dkv_ring_intervals(const dkv_ring *ring);

/* The interval that holds `token`. */
uint32_t dkv_ring_find(const dkv_ring *ring, uint64_t token);

/* The last token of `interval`. The interval starts after the last token of the one before it;
 * interval 0 starts after the last token of the last interval. */
uint64_t dkv_ring_end(const dkv_ring *ring, uint32_t interval);

/* The preference list of `interval`: N member numbers, owner first. Borrows from the ring. */
const uint16_t *dkv_ring_list(const dkv_ring *ring, uint32_t interval);

/* The member whose token ends `interval`. */
uint16_t dkv_ring_token_owner(const dkv_ring *ring, uint32_t interval);

/* The preference list of a position: dkv_ring_list of dkv_ring_find. Borrows from the ring. */
const uint16_t *dkv_ring_replicas(const dkv_ring *ring, uint64_t token);

/* Copies the N nodes of a position to `list`, in the order in which a client asks them. With
 * `client` 0 this is ring order. Otherwise it is the order of the client with this number, for
 * writes that need all replicas (see route.c). */
void dkv_ring_route(const dkv_ring *ring, uint64_t token, uint64_t client, uint16_t *list);

/* The first member in the order of the client with this number: its relay. */
uint16_t dkv_ring_first(const dkv_ring *ring, uint64_t client);

/* Puts the client's `relay` first in a list that dkv_ring_route has made for this client. If the
 * relay was not in the list, the last node drops out. A list of one node stays as it is. */
void dkv_ring_relay(const dkv_ring *ring, uint16_t relay, uint16_t *list);

/* The positions (after, upto], clockwise. after == upto means the whole circle. */
typedef struct dkv_ring_change {
    uint64_t after;
    uint64_t upto;
    const uint16_t *before_list; /* numbers in the old ring's map; borrows */
    const uint16_t *after_list;  /* numbers in the new ring's map; borrows */
    uint8_t n_before;
    uint8_t n_after;
} dkv_ring_change;

/* Finds the positions whose preference lists differ between two rings, comparing node ids in order.
 * The result is a list of disjoint ranges in ascending order of `upto`; adjacent ranges with the
 * same two lists are joined. The caller frees *out with free(). It borrows from both rings. */
int dkv_ring_diff(const dkv_ring *from, const dkv_ring *to, dkv_ring_change **out, size_t *n_out);

#endif
