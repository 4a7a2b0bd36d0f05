/* Rounds of one round trip. With three replicas, the coordinator and any other one are a majority.
 * So the receiver of the new record can complete the first step of the round (update.c).
 *
 * Rules:
 * 1. The coordinator promises to itself, and runs the updates on its own record.
 * 2. It sends the result as an *offer*, with the version on which it builds. A replica *takes* the
 *    offer if it has nothing newer, and could give the promise. Then it promises, stores and votes.
 *    Otherwise it *declines*, and stores nothing.
 * 3. The own store gets the record when a replica has taken it, and before any vote counts. One
 *    that has declined then gets it as usual. An answer is void if its replica was started again
 *    since the offer: it may have lost its disk, and been compared before any other store had the
 *    record. For the same reason, no vote counts if the own store refuses the record.
 * 4. If both decline, nothing was written, and an ordinary round follows. Silence is no refusal:
 *    soon after one has declined, the round fails (hurry.c). But while only updates of level ALL
 *    wait, it goes on until their deadlines, because they need the silent replica anyway. If the
 *    round ends without the own store, its hints fetch the record from a replica that has it.
 * 5. Both sides must be in sync, and the time on their disks must cover the promise
 *    (replica/promises.h). So the first round in each step of that time is an ordinary one.
 * 6. A round makes no offer if it changes nothing, if N is not 3, if a replica is down or slow, or
 * while the key moves. Nor does it for ten seconds after a replica has been silent although it is
 * up, as with a disk that hangs: an ordinary round can do without its answer.
 * 7. `awaits_all` does not wait for the own sync, which comes last: two disks have the record, and
 *    this node has it in memory. So that sync may wait for others (store/append.h, rule 7). Only
 *    synced votes count towards the majority and the level.
 * 8. The offer of a commit may list *checks*: keys with the same replicas, for which both sides
 *    must have nothing newer than the attempt has seen, and no horizon after its read. They replace
 *    the steps CHECK (transaction/transaction.h).
 *
 *   check   hash of the key 16, version 16, the closed time at the read 8 */
#ifndef DKV_COORDINATOR_OFFER_H
#define DKV_COORDINATOR_OFFER_H

#include "coordinator/edit/edit.h"

#define DKV_OFFER_DECLINED DKV_ERR_PRECONDITION

struct dkv_round;

/* Rule 5. */
bool dkv_offer_is_in_sync(const dkv_replica *replica, uint64_t token);

/* ---- the receiver ---- */

/* Rule 2. If it returns true, the promise is given, and the caller stores the record. */
bool dkv_offer_take(dkv_replica *replica, dkv_key_hash hash, const dkv_message *message);

/* ---- the coordinator ---- */

/* Rule 6, as far as it concerns the replicas of a key. */
bool dkv_offer_fits(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Rule 6, for the next try of this round. */
bool dkv_offer_is_possible(dkv_replica *replica, const dkv_moment *at,
                           const struct dkv_round *round);

/* Sends the result of the edit. Returns false, and sends nothing, if the own store would not take
 * it, if its pages need several messages, or if memory is short. */
bool dkv_offer_send(dkv_replica *replica, const dkv_moment *at, struct dkv_round *round,
                    const dkv_edit *edit);

/* Replica `i` has answered with `err`. Returns true if the answer is a vote or a failure, which the
 * caller notes as in any round. */
bool dkv_offer_answered(dkv_replica *replica, const dkv_moment *at, struct dkv_round *round,
                        unsigned i, int err);

/* Whether a round of this key is about to make an offer. */
bool dkv_offer_is_due(const dkv_replica *replica, uint64_t token);

/* The offer in flight on which guesses and bundles may build (bundle.h, rule 3), or NULL. Its
 * record names no pages. */
const dkv_message *dkv_offer_to_follow(const dkv_replica *replica, dkv_key_hash hash);

/* Rule 4: whether the round goes on waiting for a silent replica. */
bool dkv_offer_outwaits_silence(const struct dkv_round *round);

typedef enum dkv_offer_fate {
    DKV_OFFER_WAITS,
    DKV_OFFER_WITHDRAWN, /* nothing was written */
    DKV_OFFER_FAILED,    /* a replica may have taken it; no vote counts */
} dkv_offer_fate;

/* What has become of an offer that the own store lacks. */
dkv_offer_fate dkv_offer_settle(struct dkv_round *round);

/* Rule 6. */
void dkv_offers_pause(dkv_replica *replica, const dkv_moment *at);

#endif
