/* Limits the writes in flight during an overload, so that those which begin also end in time.
 *
 * 1. The throttle is off until DKV_THROTTLE_LATE writes are *late* within a second. Its owner says
 *    what that means. So it does not slow down a cluster that is merely busy or distant.
 * 2. While it is on, as many writes may be in flight as have succeeded in the last 0.8 s, and at
 *    least DKV_THROTTLE_LEAST. By Little's law, the limit grows while writes take less than that
 *    time, and shrinks while they take longer.
 * 3. A write stops counting after a second, because it may be waiting for a lock or a restart.
 * 4. The throttle goes off ten seconds after rule 1 last applied.
 * 5. Writes wait until a quarter of the limit is free, so that they share messages and syncs.
 *
 * The owner keeps the writes that must wait. Times are monotonic. */
#ifndef DKV_BASE_THROTTLE_H
#define DKV_BASE_THROTTLE_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_THROTTLE_LATE 16u
#define DKV_THROTTLE_LEAST 32u
#define DKV_THROTTLE_SLICES 10 /* of a second */

typedef struct dkv_throttle_slice {
    uint32_t running; /* writes that began in this slice, and have not ended */
    uint32_t succeeded, late;
} dkv_throttle_slice;

/* All zero is valid. */
typedef struct dkv_throttle {
    dkv_throttle_slice slices[DKV_THROTTLE_SLICES]; /* the latest first */
    int64_t latest;                                 /* its number since time 0 */
    int64_t until_ns;                               /* the throttle is on until then */
} dkv_throttle;

static inline bool dkv_throttle_is_on(const dkv_throttle *throttle, int64_t now_ns) {
    return now_ns < throttle->until_ns;
}

/* How many more writes may begin now; UINT32_MAX while the throttle is off. */
uint32_t dkv_throttle_room(dkv_throttle *throttle, int64_t now_ns);

/* Call both for every write, with the same time, even while the throttle is off. */
void dkv_throttle_begin(dkv_throttle *throttle, int64_t now_ns);
void dkv_throttle_end(dkv_throttle *throttle, int64_t began_ns);

void dkv_throttle_note_success(dkv_throttle *throttle, int64_t now_ns);
void dkv_throttle_note_late(dkv_throttle *throttle, int64_t now_ns);

#endif
