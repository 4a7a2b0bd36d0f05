/* Gathers the steps of transactions (edit/steps.h) into bundles (round/bundle.h). A step that no
 * bundle can take *goes alone*, as an ordinary update. Its sender gets the same reply either way.
 *
 * Rules:
 * 1. A *batch* has the steps of one moment for one set of replicas. It waits while a bundle in
 *    flight writes one of its keys.
 * 2. A batch of UNLOCKs waits briefly for company, unless an update needs one of its keys. An
 *    UNLOCK and the next step of its key make one record. An UNLOCK that may feed a parked pop goes
 *    alone.
 * 3. A step runs on the own record. It goes alone unless it simply succeeds there.
 * 4. A LOCK may bring a STAGE, which runs too if the key has the state that the attempt guessed.
 * 5. If a bundle fails, the outcome of its LOCKs is unknown. They are not repeated, because a
 *    second lock could hide an ordinary write that has replaced the first. Other steps go alone.
 * 6. A *guest* is a step that a peer has forwarded with `may_bundle`. It joins a batch like the
 *    node's own steps, so the bundle still begins at a replica, and rests on that one's promise.
 *    Its sender learns nothing of the bundle, and so checks and stages as after a round. A guest
 *    counts as a request, so a node that leaves answers it first.
 * 7. If the time on the own disk does not cover new promises (replica/promises.h), a large batch
 *    waits briefly until it does. Otherwise a node whose attempts take as long as a step of that
 *    time would send no bundles. A few steps go alone, which is quicker, unless the node is busy.
 */
#ifndef DKV_COORDINATOR_GATHER_H
#define DKV_COORDINATOR_GATHER_H

#include "coordinator/edit/steps.h"

/* What a bundle has done for a step, beyond its reply. */
typedef struct dkv_bundled {
    uint64_t moment; /* equal for the steps of one atomic bundle; 0: it was in none */
    bool has_staged; /* rule 4 */
} dkv_bundled;

typedef struct dkv_gathered_step {
    const dkv_request *asked;
    dkv_key_hash hash;
    reply_to to;
    dkv_bundled *bundled; /* set before the reply if a bundle has performed it; NULL: a guest */
    /* Rule 4: */
    const dkv_step *stage; /* NULL: none */
    dkv_state guess;
} dkv_gathered_step;

/* Like dkv_coordinator_begin for a step, but may put it into a bundle. Borrows the callee and
 * `bundled` until the reply, and copies the rest. */
void dkv_gather(dkv_replica *replica, const dkv_moment *at, const dkv_gathered_step *step);

/* Like dkv_coordinator_begin for a valid request with a step that a peer has forwarded (rule 6). */
void dkv_gather_forwarded(dkv_replica *replica, const dkv_moment *at, reply_to to,
                          const dkv_request *asked);

#endif
