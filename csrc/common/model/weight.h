/* Requests that are too large to run in one piece, as their senders see them.
 *
 * A node does nothing else while it runs the commands of an ordinary request, so these have small
 * limits. A Redis client's request that exceeds them runs again as a *heavy* one, in slices
 * (transaction/heavy.h). That may take seconds. Requests for its keys wait, and all others go on.
 *
 * 1. A *light* request is one that its sender can repeat. At a limit that a heavy request lacks, it
 *    ends unapplied with the reason TOO_LARGE. With `may_stop`, it stops before that command
 *    instead, unless this is its first one. Its limits are lower than the fixed ones.
 * 2. A light or heavy request that meets the lock of a heavy one ends unapplied with the reason
 *    HELD, and has the id of that attempt as its version. Its entry node keeps it until the attempt
 *    has ended, and then begins it again (coordinator/outcome/held.h).
 * 3. Any other request has *fixed* limits, and waits at a lock until its deadline.
 * 4. A heavy request is a TRANSACTION, and is never forwarded. So its node knows the outcome.
 *
 * All this needs feature level 4. */
#ifndef DKV_MODEL_WEIGHT_H
#define DKV_MODEL_WEIGHT_H

typedef enum dkv_weight {
    DKV_WEIGHT_FIXED,
    DKV_WEIGHT_LIGHT,
    DKV_WEIGHT_HEAVY,
    DKV_WEIGHT_TINY, /* in no request: the limits of light ones at a node that is cramped */
} dkv_weight;

#define DKV_LONG_TEXT                                                                         \
    "a string or item has more than 1,048,576 bytes: read and write it with a Redis client, " \
    "at the Redis port of any node"

/* The time limit of a heavy request, and of those that wait for it. */
#define DKV_HEAVY_MS 120000u

#endif
