/* When a request is tried again that has failed only because a node restarts
 * (dkv_reply.restarting). Clients and nodes use the same pauses. */
#ifndef DKV_MODEL_RETRY_H
#define DKV_MODEL_RETRY_H

#include "base/units.h"

#define DKV_RETRY_MIN_MS 20u
#define DKV_RETRY_MAX_MS 50u
#define DKV_RETRY_LAST_MS 200u /* with less time for the last try, its outcome might be unknown */

/* The pause before the next try, or 0 if the deadline, which comes in `left_ns`, is too near. */
static inline int64_t dkv_retry_pause_ns(int64_t left_ns, uint64_t random) {
    uint64_t ms = DKV_RETRY_MIN_MS + random % (DKV_RETRY_MAX_MS - DKV_RETRY_MIN_MS + 1);
    return left_ns < dkv_ns_of_ms(ms + DKV_RETRY_LAST_MS) ? 0 : dkv_ns_of_ms(ms);
}

#endif
