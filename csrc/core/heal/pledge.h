/* Keeps a large collection writable while it moves to new replicas.
 *
 * In the step FILLS, a write needs a majority of the new replicas too, so that these have it when
 * reads turn to them. But a replica can store a root only after it has fetched the whole tree
 * (arrivals.h). So a new replica that is still filling *pledges* the root instead: it confirms the
 * write at once, and starts its comparisons of the share again, as if it had stored the record and
 * lost it. The step does not end before these comparisons have brought that root or a later one.
 * Until then the former replicas serve all reads, and a majority of them decides on every write.
 *
 * Rules:
 * 1. Only a replica that is not in sync pledges, so its comparisons also start again after a crash.
 * 2. The comparisons find the root, because a coordinator stores it before sending it.
 * 3. A node that does not hold the share under its own map pledges too. If it has yet to hear of
 *    FILLS, all its comparisons lie ahead. Otherwise the change no longer needs its copy.
 * 4. The pledges end when the replica has caught up, because each round then finds its base. Reads
 *    that write a root back could go on overtaking these rounds, so they get pledges only until the
 *    store has its first tree of the key.
 *
 * Pledges need feature level 6. Coordinators of earlier releases wait until the base has arrived.
 */
#ifndef DKV_HEAL_PLEDGE_H
#define DKV_HEAL_PLEDGE_H

#include "replica/state.h"

/* Whether new replicas that are not in sync pledge the writes under this map. */
bool dkv_pledges_are_given(const dkv_cluster_map *map);

/* The store lacks pages for this APPLY. Returns whether this node has pledged its root. */
bool dkv_pledge(dkv_replica *replica, const dkv_message *apply);

#endif
