/* Durations that must keep an order although different files use them. The compiler checks each
 * order. Every other duration stays in the file that uses it. */
#ifndef DKV_MODEL_DEADLINES_H
#define DKV_MODEL_DEADLINES_H

#include "model/record.h"

/* ---- the defaults of dkv_timing (model/effects.h), which a node's configuration can change ----
 */

#define DKV_TIMING_ATTEMPT_MS 40u
#define DKV_TIMING_CONNECT_MS 500u
#define DKV_TIMING_PING_MS 250u
#define DKV_TIMING_SILENCE_MS 1500u
#define DKV_TIMING_RETRY_MS 250u
#define DKV_TIMING_IDLE_MS 60000u
#define DKV_TIMING_ROUND_MS 600000u
#define DKV_TIMING_FORGET_MS 180000u

/* ---- nodes that hang ---- */

/* A process that has not run for so long asks its peers whether it is still a member. */
#define DKV_STOPPED_MS 1250u

#define DKV_REDIS_TIMEOUT_MS 2800u /* of a Redis command; some clients retry after 3 s */
#define DKV_REDIS_WAIT_MS 4000u    /* instead, for a request that waits for a restart */

_Static_assert(DKV_STOPPED_MS < DKV_TIMING_SILENCE_MS,
               "a node must notice any pause in which an operator could have given it up");
_Static_assert(DKV_TIMING_SILENCE_MS < DKV_REDIS_TIMEOUT_MS,
               "a command must have time left when a hung peer is considered dead");
_Static_assert(DKV_REDIS_TIMEOUT_MS < DKV_REDIS_WAIT_MS,
               "waiting for a restart must give a command more time, not less");

/* For so long after its arrival, a transaction is *young*: it has time for another attempt, so one
 * may be given up on a mere suspicion. Its coordinator and those who find its locks both do so. */
#define DKV_YOUNG_MS 750u

/* ---- writes that wait ---- */

#define DKV_TIMEOUT_DEFAULT_MS 5000u /* of a request that names no timeout */

/* A write without a chosen version gets one from its coordinator, which may receive it late, for
 * example because it was paused. By then the client may have given up and written the key again
 * through another node. So such a write must begin at most this long after it was sent, by the
 * coordinator's clock. Half of it allows for different clocks. */
#define DKV_BEGIN_MS (2 * DKV_DRIFT_MAX_MS)

#define DKV_THROTTLE_MAX_MS 700u /* for a cache: rule 11 of coordinator/outcome/caches.h */
#define DKV_ROOM_WAIT_MS 3000u   /* for room in a full store */

_Static_assert(DKV_THROTTLE_MAX_MS < DKV_BEGIN_MS,
               "the ticket of a throttled write must not be stale when its turn comes");
_Static_assert(DKV_ROOM_WAIT_MS < DKV_TIMEOUT_DEFAULT_MS,
               "the client must learn that the store is full before it times out");

/* ---- gateways (rpc/gateway.h) ---- */

#define DKV_GATEWAY_MS 2000u        /* a client waits so long for a gateway, ... */
#define DKV_GATEWAY_MEMBER_MS 1500u /* ... and the gateway for the member */

_Static_assert(DKV_GATEWAY_MEMBER_MS < DKV_GATEWAY_MS,
               "the client must learn that the member is unreachable, or it blames the gateway");

/* ---- client tracking, after a follower's last question ---- */

#define DKV_FEED_UNASKED_MS 5000u       /* its feed lasts so long: rule 4 of watch/feed.h */
#define DKV_FEED_ENDS_UNASKED_MS 10000u /* and the timers of watch/feed_ends.h so long */

_Static_assert(DKV_FEED_UNASKED_MS < DKV_FEED_ENDS_UNASKED_MS,
               "a feed that outlived the timers would miss expired keys, and report no gap");

#endif
