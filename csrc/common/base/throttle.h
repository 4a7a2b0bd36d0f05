/* Limits the writes in flight during an overload, so that those which begin also end in time.
 *
 * 1. The throttle is off until DKV_THROTTLE_LOSSES writes time out within a second. A cluster that
 *    is merely busy, slow or distant is never throttled.
 * 2. It then allows DKV_THROTTLE_LEAST writes in flight, plus about as many as have succeeded
 *    within the *target* latency. By Little's law, this limit grows while writes are faster than
 *    the target, and shrinks while they are slower.
 * 3. Fewer writes do not make a slow disk or link faster. So the target is at least 1.5 times the
 *    fastest write since rule 1 applied. It also rises slowly, until writes time out again and
 *    rule 1 starts over. That way, a throttle that doesn't help gets out of the way.
 * 4. A write stops counting after one to two targets: it may be waiting for a lock or a restart.
 * 5. Writes wait until a part of the limit is free, so that they share messages and syncs.
 * 6. The throttle goes off when no write has had to wait for DKV_THROTTLE_LASTS_MS.
 *
 * The owner keeps the writes that must wait. Times are monotonic. */
#ifndef DKV_BASE_THROTTLE_H
#define DKV_BASE_THROTTLE_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_THROTTLE_LOSSES 8u
#define DKV_THROTTLE_LEAST 8u
#define DKV_THROTTLE_LASTS_MS 5000

/* The writes that began, or timed out, since some time. */
typedef struct dkv_throttle_count {
    int64_t since_ns;
    uint32_t n;
} dkv_throttle_count;

/* All zero is valid. */
typedef struct dkv_throttle {
    int64_t since_ns, until_ns; /* it is on between these */
    dkv_throttle_count losses;
    dkv_throttle_count newer, older; /* in flight */
    double successes;                /* each fades with time ... */
    int64_t faded_ns;                /* ... and has done so until then */
    int64_t fastest_ns;              /* of the successes; 0: there was none */
    int64_t succeeded_ns;            /* when the latest one ended */
    int64_t resumed_ns;              /* when the first one after a standstill ended */
} dkv_throttle;

static inline bool dkv_throttle_is_on(const dkv_throttle *throttle, int64_t now_ns) {
    return now_ns < throttle->until_ns;
}

/* How many more writes may begin now; UINT32_MAX while the throttle is off. */
uint32_t dkv_throttle_room(dkv_throttle *throttle, int64_t now_ns);

/* Call both for every write, with the same time. */
void dkv_throttle_begin(dkv_throttle *throttle, int64_t now_ns);
void dkv_throttle_end(dkv_throttle *throttle, int64_t began_ns);

void dkv_throttle_note_success(dkv_throttle *throttle, int64_t began_ns, int64_t now_ns);

/* A write has timed out. If it never began, `began_ns` is `now_ns`. */
void dkv_throttle_note_loss(dkv_throttle *throttle, int64_t began_ns, int64_t now_ns);

/* How long other writes have been succeeding since `since_ns`, without a standstill. Only that part
 * of a wait is due to overload: after a stall, all waiting writes may pass at once. */
int64_t dkv_throttle_crowded_ns(const dkv_throttle *throttle, int64_t since_ns, int64_t now_ns);

#endif
