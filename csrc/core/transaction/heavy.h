/* Heavy requests (model/weight.h): transactions that may take seconds. Each has attempts of its own
 * at its entry node. These differ from ordinary ones (transaction.h) as follows.
 *
 * 1. Slices. The request is a fiber (base/fiber.h). After 2 ms of counted work, and whenever it
 *    waits, it returns to the node. So its code reads from top to bottom, and any loop can pause.
 * 2. Lock first. An attempt locks the named keys that it may write before it loads a page. So
 *    pollers cannot change its input, and ten workers with the same script do the work once. It
 *    locks other keys if it changes them, or if their check has failed in an earlier attempt. If a
 *    later attempt fails that way, or if a page was gone, it locks all. One key alone needs
 *    no check.
 * 3. A request that meets its locks gives way (model/weight.h, rule 2). Only an older heavy request
 *    waits in place, so there is no deadlock. Age counts from the arrival of the request.
 * 4. The decision shows that the attempt lives. Before its first lock, it writes "running", before
 *    the fence, and renews that every second. Others abort it only after DKV_RUNNING_MS without a
 *    renewal. Renewals and the commit need the stored "running", and have no other time limit.
 * 5. Each new state is staged in the lock of its key, also a deletion. So the commit names no keys,
 *    and any node can unlock any key alone. Only the attempt's own node knows when all are
 *    unlocked, and finishes the decision. If it ends before, or fails for DKV_HEAVY_MS, that record
 *    stays for ever.
 * 6. New pages travel with a series of STAGEs (scaffold.h), which are ordinary rounds. They have
 * the request's level, so at ALL every replica has the new state on its disk before the commit.
 * 7. Steps that fail are repeated, except for a LOCK with an unknown outcome. A late copy of that
 *    could lock the key again after an ordinary write has replaced the lock, and so hide the write
 *    from the check. Then the request makes another attempt.
 * 8. All heavy requests of a node share a pool of memory (model/pool.h). When it is full, the
 *    youngest attempt that can still be given up unlocks, frees all but its commands, and waits.
 *    A request fails if the pool is too small for it alone.
 * 9. Clients hang up after some seconds, and repeat their request. To abort would mean that it
 *    never ends, and to commit could lose the answer, or push twice. So the attempt goes on, and a
 *    request with the same sender and bytes *takes it over*. The client may have written since the
 *    checks, so they are made again. If nobody has come two seconds after the hang-up, the attempt
 *    commits only if its answer has nothing but numbers, nils and OK. With such an answer, it
 *    repeats its checks only four times, or a client with a short timeout could keep it from
 *    ending. A long request does not commit for nobody while long commands wait unread at the
 *    client port, because its repeat may be among them. A request whose client wants no reply
 *    neither takes over nor is taken over, and commits whether or not that client is still there.
 *
 * heavy.c takes requests and events. heavy_attempt.c is the fiber's function, heavy_steps.c lets it
 * send and wait, and heavy_pool.c has rule 8. */
#ifndef DKV_TRANSACTION_HEAVY_H
#define DKV_TRANSACTION_HEAVY_H

#include "replica/reply.h"

/* Takes a valid TRANSACTION with the weight HEAVY. */
void dkv_heavy_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked);

/* Whether a client's light request begins with the commands of a heavy one whose client has gone.
 * It must then end with TOO_LARGE, so that it comes back, and takes that one over. */
bool dkv_heavy_awaits(const dkv_replica *replica, const dkv_moment *at, const dkv_request *asked);

/* The requests that have sent their commit, and that this node has not finished. */
uint32_t dkv_heavy_committing(const dkv_replica *replica);

#endif
