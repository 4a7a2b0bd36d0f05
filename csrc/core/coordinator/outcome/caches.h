/* A *cache* is a database with a budget (model/settings.h). Nodes *evict* its keys to make room. An
 * eviction is a conditional deletion, so repairs, snapshots and watches need no rule for it.
 *
 * Evicting (evict.c):
 * 1. A node evicts from a cache that is above its budget, and from its largest cache while its disk
 *    or its index is short (store/usage.h). A node that may have missed writes ignores the budgets,
 *    because it still counts values that the others have evicted.
 * 2. It chooses expired keys, and otherwise those that were not written or read for the longest
 *    time (coordinator/cleanup/victims.h).
 * 3. The node chooses first, and reads the settings afterwards. If they still name the cache, it
 *    deletes each chosen key on the condition that the key still has its version, or has expired.
 *    So even a paused node cannot evict what was written after the cache was turned off, whatever
 *    the clocks do. It skips locks.
 * 4. Every replica evicts, so nobody has to take over from a dead one. Each has only its part of
 *    the excess in flight. A node that has just started may not know all reads (node/read_times.h),
 *    so for a minute it leaves the first tenth above the budget to the others.
 *
 * Holding writes back (cache_writes.c):
 * 5. A write that adds to a cache waits while any live node has a quarter more than the budget, or
 *    is making room. It also waits before the own store would answer BUSY to all databases. It
 *    waits at its entry node, before it begins: later it would hold locks, delay the transactions
 *    that share its attempt, and outlast its ticket. After three quarters of its timeout, it fails.
 *    But a Redis client's write goes on waiting while evictions make progress.
 * 6. A cache gets no values if the disk of one live replica has no room for caches, because repairs
 *    would bring them there. The same holds for the index, and writes that need entries. So caches
 *    never reach the reserve from which queues drain (model/use.h). Deletions always pass.
 *
 * One full node is no worse than a dead one (spare.c):
 * 7. A node whose disk or index is short reports it, and asks the nodes that share its keys. It
 *    is *spare* if keys have at least three copies, and none of these nodes is short of the same,
 *    is full, or has been down for a minute. The second node that gets short learns of the first
 *    within a round trip, so a majority keeps its room for queues.
 * 8. Rules 1, 5 and 6 ignore the shortage of a spare node. It may fill up, and then counts as any
 *    full replica. But it still evicts while caches take over a quarter of its disk or index, or
 *    else a cache could keep the smallest node full for ever.
 *
 * A *volatile* cache shares its database with data that must stay, such as jobs:
 * 9. Only keys with a time to live are evicted. The policy is read after the choice, like the
 *    budget, and the record with the version of rule 3 must have that time to live. The other keys
 *    count for the budget, and may exceed it. But the keys with a time to live keep a tenth of it:
 *    workers need their locks to drain a backlog.
 * 10. Writes wait only while there is much to evict. Rules 5 and 6 fully apply only to a plain SET
 *    with a time to live. Other writes that may store such keys wait DKV_VOLATILE_WAIT_MS at most,
 *    and are never refused: a worker's script looks like any other, and must drain its queue.
 *
 * Producers can fill a disk faster than a cache frees it:
 * 11. A node *gives way* while it has something to evict, and evictions, sweeps or merge make room.
 *    After the last eviction, that lasts until merge has caught up. If it is not spare and its disk
 *    has no room for caches, additions that rule 6 does not refuse are throttled. Each waits in
 *    proportion to its size and to the length of its line, up to DKV_THROTTLE_MAX_MS. So producers
 *    share a low rate, and the small writes of workers overtake them. */
#ifndef DKV_COORDINATOR_CACHES_H
#define DKV_COORDINATOR_CACHES_H

#include "model/caches.h"
#include "model/deadlines.h"
#include "replica/state.h"

#define DKV_EVICT_SAMPLE 16u
#define DKV_VOLATILE_WAIT_MS 250u
#define DKV_EVICT_STUCK_MS 3000u                      /* without progress */
#define DKV_EVICT_CHOSEN_MAX 512u                     /* keys of one cache */
#define DKV_EVICTIONS_MAX 256u                        /* in flight in one node ... */
#define DKV_EVICTION_BYTES_MAX (4 * DKV_VALUE_MAX)    /* ... and their records, which are read */
#define DKV_CACHE_WAITERS_MAX (DKV_REQUESTS_MAX / 2u) /* in one node; then rule 5 says BUSY */

/* ---- evict.c ---- */

/* A read of the settings has ended. Sets replica->caches. */
void dkv_evict_settings_read(dkv_replica *replica, const dkv_moment *at);

/* Call it at each tick while there are caches. */
void dkv_evict_tick(dkv_replica *replica, const dkv_moment *at);

dkv_cache_status dkv_evict_status(const dkv_replica *replica, uint8_t database);

/* ---- cache_writes.c ---- */

/* What the database's budget requires the own store to lose (rules 1 and 9); 0 if no cache. */
uint64_t dkv_caches_excess_bytes(const dkv_replica *replica, uint8_t database);

/* Whether waiting for this cache is worthwhile: a volatile one must have so much to evict. */
bool dkv_caches_can_free(const dkv_replica *replica, uint8_t database, uint64_t bytes);

/* The own bits of DKV_PRESSURE_SHORT; 0 in a cluster in which no node can be spare. */
uint32_t dkv_caches_shortage(const dkv_replica *replica);

/* Rule 7, for one of these bits. */
bool dkv_caches_is_spare(const dkv_replica *replica, uint32_t shortage);

/* That of this node, see model/caches.h. */
uint32_t dkv_caches_pressure(const dkv_replica *replica);

/* Applies rules 5, 6, 10 and 11 to a valid request that is no step. Returns true if it has refused
 * the request, or has kept a copy, which it later gives to the hook `try_again`. */
bool dkv_caches_hold(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked);

/* Whether the client's request with this handle waits. It looks at all that do. */
bool dkv_caches_have_waiter(const dkv_replica *replica, uint64_t handle);

/* Applies rule 6 to a step: heavy transactions store much, and long after they have begun. Returns
 * true if it has refused the step. */
bool dkv_caches_refuse_step(dkv_replica *replica, const dkv_moment *at, reply_to to,
                            const dkv_request *asked);

/* Whether that can happen in this database. */
bool dkv_caches_limit_steps(const dkv_replica *replica, uint8_t database);

/* A refused step may be repeated, so it counts only when its transaction gives up. */
void dkv_caches_count_refusal(dkv_replica *replica, uint8_t database);

/* Whether only a replica can apply rule 6 to a put, so that it must not have a relay. */
bool dkv_caches_need_replica(const dkv_replica *replica, const dkv_moment *at, uint8_t database);

#endif
