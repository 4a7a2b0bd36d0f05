/* A push hands its item to a pop that waits. While a queue is busy, that saves the reads,
 * subscriptions and races of sleepers (redis/blocking/sleepers.h), and the pop shares the round of
 * the push.
 *
 * Rules:
 * 1. A pop with `may_park` that finds its key absent is *parked* at its coordinator for
 *    DKV_PARK_MS. The own record may decide that, and nothing is sent. One that was passed on
 *    (meeting.h) never parks, because no CANCEL would follow it.
 * 2. When an update leaves items of the right type, the first parked pop joins the round behind
 *    it. From then on it is an update like any other, with its ticket's fence and its votes.
 * 3. So the round writes even if the key ends as absent as it began. That proves the own record,
 *    and carries the receipts.
 * 4. A parked pop answers *nothing* when its time is up, a link changes, another node writes the
 *    key, or the node stops. That is a guess, and the session must find out. The later pops of the
 *    same node follow it at once, so that none of them overtakes it.
 * 5. No item goes to a pop whose client or link has gone. The entry node sends CANCEL for it. An
 *    item can still be lost while that travels. */
#ifndef DKV_COORDINATOR_PARKING_H
#define DKV_COORDINATOR_PARKING_H

#include "coordinator/edit/edit.h"
#include "coordinator/internal.h"

/* Rule 1: whether the update, which has just run, must leave its round for dkv_parked_add. */
bool dkv_parking_wants(const dkv_moment *at, const write_request *w);
void dkv_parked_add(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Rule 2: the first parked pop of the round's key if the value is for it, or NULL. It is in no
 * list afterwards. */
write_request *dkv_parked_take(dkv_replica *replica, const dkv_moment *at,
                               const struct dkv_round *round, const dkv_edit *now);

/* Rule 4. Returns false if the write is not parked. Otherwise it has ended. */
bool dkv_parked_end(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Another node has sent a record with this token. */
void dkv_parked_wake(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Takes a CANCEL with `is_pop`. */
void dkv_parked_cancel(dkv_replica *replica, const dkv_moment *at, reply_to of);

#endif
