/* Tells replicas which keys of caches clients have read (replica/ages.h). Every replica evicts, but
 * a read may reach only one of them, and a replica cannot tell a client's read from a repair.
 *
 * 1. The entry node collects the tokens of the keys that its clients *touch*. For a transaction,
 *    the coordinator does, because only it knows all keys of a script.
 * 2. Every DKV_TOUCH_MS, it sends each token once to all replicas of the key. They don't confirm
 *    it: a lost touch costs a cache miss at most.
 * 3. As in Redis, EXISTS, TTL and the like touch nothing, and TOUCH always does. Listings,
 *    snapshots and repairs never do. A command that is sure to write needs no touch. */
#ifndef DKV_REPLICA_TOUCHES_H
#define DKV_REPLICA_TOUCHES_H

#include "replica/state.h"

/* Whether a client's request touches those of its keys that are in caches. It may be invalid. */
bool dkv_touches_apply_to(const dkv_replica *replica, const dkv_request *asked);

/* Collects a key of such a request, if it is in a cache. */
void dkv_touches_add(dkv_replica *replica, const dkv_moment *at, uint8_t database, uint64_t token);

/* Sends the collected tokens now, because the node is about to stop. */
void dkv_touches_flush(dkv_replica *replica, const dkv_moment *at);

/* Takes the body of a TOUCH. */
void dkv_touches_receive(dkv_replica *replica, const dkv_moment *at, dkv_touched touched);

#endif
