#include "model/pace.h"

#include "base/plant.h"
#include "base/units.h"

#define SAMPLES 4 /* the weight of the latest answer in the mean is one in so many */

static int64_t next_period_ns(const dkv_pace *pace, int64_t sent_ns) {
    bool is_again = pace->until_ns && sent_ns < pace->until_ns + dkv_ns_of_ms(DKV_PACE_MEMORY_MS);
    if (!is_again) return 0;
    if (!pace->period_ns) return dkv_ns_of_ms(DKV_PACE_AVOID_MS);
    int64_t most_ns = dkv_ns_of_ms(DKV_PACE_AVOID_MAX_MS);
    return 2 * pace->period_ns < most_ns ? 2 * pace->period_ns : most_ns;
}

void dkv_pace_note(dkv_pace *pace, const dkv_pace_sample *sample) {
    int64_t took_ns = sample->answered_ns - sample->sent_ns;
    pace->usual_ns += (took_ns - pace->usual_ns) / (pace->usual_ns ? SAMPLES : 1);
    bool is_slow = took_ns > sample->least_ns && took_ns / DKV_PACE_FACTOR > sample->others_ns;
    if (!is_slow || DKV_PLANTED(KEEP_SLOW)) return;
    if (pace->until_ns && sample->sent_ns < pace->until_ns) return; /* the same delay as before */
    pace->period_ns = next_period_ns(pace, sample->sent_ns);
    pace->until_ns = sample->answered_ns + pace->period_ns;
}
