/* How quickly a coordinator answers, and whether writes should avoid it. Clients keep this for each
 * node, and so do nodes that forward writes.
 *
 * Only writes count that need not wait for every replica: there, a slow answer says something about
 * the coordinator. An answer is *slow* if it takes longer than a fixed time, and DKV_PACE_FACTOR
 * times as long as another replica of the key usually does. So nobody is avoided if all are slow,
 * because of their disks, their distance or their load.
 *
 * One slow answer may be an accident. If a later write is slow too, the coordinator is avoided for
 * a second. Then it gets writes again, and each slow one doubles this time. */
#ifndef DKV_MODEL_PACE_H
#define DKV_MODEL_PACE_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_PACE_FACTOR 4
#define DKV_PACE_AVOID_MS 1000      /* at first ... */
#define DKV_PACE_AVOID_MAX_MS 16000 /* ... and at most */
#define DKV_PACE_MEMORY_MS 5000     /* after so long without a slow answer, all begins again */
#define DKV_PACE_VALUE_MAX 65536u   /* bytes; larger values take long at any coordinator */

/* All zero: nothing is known. Times are those of any monotonic clock. */
typedef struct dkv_pace {
    int64_t usual_ns;  /* the mean time of its recent answers */
    int64_t until_ns;  /* it is avoided until then; the time of a first slow answer */
    int64_t period_ns; /* how long it was avoided the last time */
} dkv_pace;

/* The answer to one write. */
typedef struct dkv_pace_sample {
    int64_t sent_ns, answered_ns;
    int64_t least_ns;  /* no quicker answer is slow */
    int64_t others_ns; /* the least `usual_ns` of the other replicas that can be reached; INT64_MAX:
                          there are none */
} dkv_pace_sample;

/* Includes another replica in sample->others_ns. */
static inline void dkv_pace_compare(dkv_pace_sample *sample, const dkv_pace *other) {
    if (other->usual_ns < sample->others_ns) sample->others_ns = other->usual_ns;
}

void dkv_pace_note(dkv_pace *pace, const dkv_pace_sample *sample);

static inline bool dkv_pace_is_avoided(const dkv_pace *pace, int64_t now_ns) {
    return pace->period_ns && now_ns < pace->until_ns;
}

#endif
