/* Finds out when members have all earlier writes, for WAIT and WAITAOF. It needs feature level 6.
 *
 * Nobody remembers which writes these are. Instead, a member passes a *barrier* (passage.h) that
 * began after their replies. One barrier serves all clients of all nodes.
 *
 * 1. The first question to a member gets the number of its next barrier, as a *ticket*. Further
 *    questions show the ticket, until the member has passed. After a restart it gives a new one.
 * 2. A member answers at once, so waiting does not make it look slow. Nothing has a timer: the
 *    sessions poll their node, and that polls the members.
 * 3. Members that may have missed a write pass a *deep* barrier. Those that may have yet to unlock
 *    or sync one pass a shallow one (model/footprint.h).
 * 4. A deep barrier may skip a minority of replicas that are DOWN. It does not count for a client
 *    whose writes may be only there.
 * 5. A barrier leaves the locks of heavy attempts. It does not count for the clients of these.
 *
 * Questions and answers are the payloads of a BROADCAST and its reply, of the kind BARRIER:
 *
 *     is_deep 1, a dkv_passage_state 1, the member's run 8, ticket 8, the skipped members 8,
 *     the dkv_heavy_set of rule 5 24 */
#ifndef DKV_NODE_BARRIER_H
#define DKV_NODE_BARRIER_H

#include "model/copies.h"
#include "replica/replica.h"

/* Fills in the results, and asks the members that are lacking. */
void dkv_barriers_poll(dkv_replica *replica, const dkv_moment *at, dkv_copies_poll *poll);

/* A question or an answer. */
void dkv_barriers_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                          const dkv_message *message);

void dkv_barriers_peer_changed(dkv_replica *replica, uint16_t peer);

void dkv_barriers_free(dkv_replica *replica);

#endif
