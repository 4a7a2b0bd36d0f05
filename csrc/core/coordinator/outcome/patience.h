/* A Redis client names no timeout, so the deadline of its request is only the node's own choice. It
 * may end a write that has changed nothing. But to answer *unknown* because of it would lose a
 * popped job, although the client still waits. So such a write is *patient*: it gets more time
 * while its client is connected, up to DKV_HEAVY_MS in all.
 *
 * - A write that waits for other nodes gets more time (write/patient.c). If this node has
 *   stalled, their answers have usually arrived meanwhile.
 * - A doubt goes on until it has the outcome, or has lacked a majority for a while (doubt.h).
 * - So does a transaction whose commit this node has sent (transaction/attempt.c). */
#ifndef DKV_COORDINATOR_PATIENCE_H
#define DKV_COORDINATOR_PATIENCE_H

#include "replica/kept.h"

#define DKV_PATIENCE_MS 3000u         /* of one extension */
#define DKV_PATIENCE_MISSING_MS 2000u /* of the wait for replicas that seem to be down */

/* At any other level than QUORUM, a majority does not settle the outcome. */
static inline bool dkv_request_is_patient(const dkv_request *asked) {
    return asked->local.waits_long && dkv_op_writes(asked->op) &&
           dkv_request_level(asked) == DKV_LEVEL_QUORUM;
}

/* Moves the deadline to DKV_PATIENCE_MS from now, unless it is later. Returns false, and changes
 * nothing, if the request is not patient, its client has gone, or its time is over. */
bool dkv_patience_extend(const dkv_moment *at, dkv_kept_request *kept);

#endif
