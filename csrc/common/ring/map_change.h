/* How one cluster map follows another; see the table in cluster_map.h. */
#ifndef DKV_RING_MAP_CHANGE_H
#define DKV_RING_MAP_CHANGE_H

#include "ring/cluster_map.h"

/* Turns `map`, the current map, into the one that an operator wants for the next epoch: with the
 * members and the N of `wanted`. Members are found by their ids. Those that `wanted` lacks leave.
 * Those that are lost stay so. NO_MEMORY; INVALID: there is no number left for a new member. */
int dkv_map_edit(dkv_cluster_map *map, const dkv_cluster_map *wanted);

/* The first map of a change from `from` to `to`, which was made from a copy of it. Members of
 * `from` that are not in `to` leave. `from` must not be moving. The caller owns *out. */
int dkv_map_begin(const dkv_cluster_map *from, const dkv_cluster_map *to, dkv_cluster_map **out);

/* The map that follows `map`, which must be moving. The caller owns *out. */
int dkv_map_advance(const dkv_cluster_map *map, dkv_cluster_map **out);

/* The map with which a change turns around, for the first time or again. Reads and writes use the
 * same replicas as before, but now the former ones are the aim. A member that the change declared
 * lost stays lost: it has missed writes that were confirmed at level ALL. It is in the map until
 * another change removes or replaces it. PRECONDITION if nothing moves, if
 * the former replicas no longer get all writes, if half of them are lost, or if a recovery has
 * interrupted an earlier change. From feature level 2 on, also if N of them are lost and the new
 * replicas get writes: these may have the only copies. The caller owns *out. */
int dkv_map_cancel(const dkv_cluster_map *map, dkv_cluster_map **out);

/* Whether N members that hold keys after the change are lost, so that a key may have no other. */
bool dkv_map_may_strand_keys(const dkv_cluster_map *map);

/* The map with which the change of `map` goes on without the member `lost`. Nobody waits for it any
 * more. Like a cancellation, this map follows without a barrier, so reads ask the same replicas as
 * before, and writes still go to all replicas that are not lost.
 *
 * - While reads ask the former replicas, the lost members leave with this change, and the next
 *   ones on the ring get their keys. If fewer than N members would remain, the change turns around
 *   if no former member is lost. Otherwise the lost ones stay.
 * - Later a lost member stays until another change removes or replaces it. But if that may strand
 *   keys that the former replicas still have, the change turns around, even if it was
 *   cancelled, and the lost members leave.
 *
 * PRECONDITION if nothing moves, or if no member would be left to hold keys; NO_MEMORY. The caller
 * owns *out. */
int dkv_map_lose(const dkv_cluster_map *map, uint16_t lost, dkv_cluster_map **out);

/* An operator who wants a recovery instead of the next map asks for the epoch of the current map
 * plus this number. */
#define DKV_RECOVERY (1ull << 32)

/* The map with which the cluster goes on without the members that `wanted` marks as lost. These
 * leave, and N shrinks if fewer members remain.
 *
 * If keys were moving, some may be left only on replicas that reads did not ask. So the change
 * copies keys from the former replicas first, and then from these. Members that were leaving leave
 * after all, unless fewer than N would remain. PRECONDITION if nobody remains, or after too many
 * recoveries; NO_MEMORY. The caller owns *out. */
int dkv_map_recover(const dkv_cluster_map *map, const dkv_cluster_map *wanted,
                    dkv_cluster_map **out);

/* Gives each member of `map` and of its former maps the addresses that the member with the same id
 * has in `from`, if there is one. NO_MEMORY: some members may have them. */
int dkv_map_take_addresses(dkv_cluster_map *map, const dkv_cluster_map *from);

/* The map whose replicas reads ask: the former one until the new replicas have all keys. */
const dkv_cluster_map *dkv_map_for_reads(const dkv_cluster_map *map);

/* Whether the member decides on the map that follows `map`: the former members do until the new
 * ones have all keys. If all of them are lost, the others do. */
bool dkv_map_is_voter(const dkv_cluster_map *map, uint16_t member);

#endif
