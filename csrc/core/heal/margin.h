/* A membership change must not fill the stores of the nodes that gain keys, or all writes would
 * fail. So a new replica stops fetching where only a *margin* of its disk or index is left, and the
 * change waits. Clients' writes, and repairs of the keys that the node had before, may use it.
 *
 * 1. The margin is 5 % of the limit at which writes are refused. Of a disk, only the part counts
 *    that this node can use: its log and the free space.
 * 2. While a member is lost, its copies are urgent, so the margin is 1 %. A new node then has none,
 *    so that it can replace a node of the same size that was nearly full.
 * 3. A cancelled change has none either: it is the way out, and the keys have been there before.
 * 4. Only the receiver knows its room, so other replicas send it nothing (dkv_heal_is_due).
 *
 * dkv/_admin/room.py has the same numbers, to refuse such a change before it begins. */
#ifndef DKV_HEAL_MARGIN_H
#define DKV_HEAL_MARGIN_H

#include "replica/state.h"

/* 0 if this node may fetch a new record or page with this token; else NO_SPACE or NO_MEMORY. */
int dkv_margin_check(const dkv_replica *replica, uint64_t token, size_t bytes);

#endif
