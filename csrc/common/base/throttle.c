#include "base/throttle.h"

#include "base/units.h"

#define LOSSES_NS (1000 * DKV_NS_PER_MS) /* rule 1 */
#define TARGET_NS (600 * DKV_NS_PER_MS)  /* rule 2 */
#define FIRST_WRITES 32                  /* a new throttle assumes so many successes */
#define RISE_DIVISOR 100                 /* rule 3: by 10 ms per second */
#define SETTLES_NS                                                                 \
    (2000 * DKV_NS_PER_MS) /* writes that begin earlier still meet the old backlog \
                            */
#define WAVES 3            /* rule 5 */

static int64_t target_ns(const dkv_throttle *throttle, int64_t now_ns) {
    int64_t slow_ns = now_ns < throttle->since_ns + SETTLES_NS ? 0 : throttle->fastest_ns / 2 * 3;
    return (slow_ns > TARGET_NS ? slow_ns : TARGET_NS) +
           (now_ns - throttle->since_ns) / RISE_DIVISOR;
}

static void advance(dkv_throttle *throttle, int64_t now_ns) {
    int64_t target = target_ns(throttle, now_ns), passed_ns = now_ns - throttle->faded_ns;
    if (passed_ns <= 0) return;
    throttle->successes *= (double)target / (double)(target + passed_ns);
    throttle->faded_ns = now_ns;
    if (now_ns - throttle->newer.since_ns < target) return;
    throttle->older = throttle->newer;
    throttle->newer = (dkv_throttle_count){.since_ns = now_ns};
}

uint32_t dkv_throttle_room(dkv_throttle *throttle, int64_t now_ns) {
    if (!dkv_throttle_is_on(throttle, now_ns)) return UINT32_MAX;
    advance(throttle, now_ns);
    uint32_t limit = DKV_THROTTLE_LEAST + (uint32_t)throttle->successes;
    uint32_t running = throttle->newer.n + throttle->older.n;
    if (running <= limit - limit / WAVES) return limit - running;
    throttle->until_ns = now_ns + dkv_ns_of_ms(DKV_THROTTLE_LASTS_MS);
    return 0;
}

void dkv_throttle_begin(dkv_throttle *throttle, int64_t now_ns) {
    throttle->newer.n += dkv_throttle_is_on(throttle, now_ns);
}

void dkv_throttle_end(dkv_throttle *throttle, int64_t began_ns) {
    dkv_throttle_count *count =
        began_ns >= throttle->newer.since_ns ? &throttle->newer : &throttle->older;
    if (count->n && began_ns >= count->since_ns) count->n--;
}

static bool stands_still(const dkv_throttle *throttle, int64_t now_ns) {
    return now_ns - throttle->succeeded_ns > 2 * target_ns(throttle, now_ns);
}

void dkv_throttle_note_success(dkv_throttle *throttle, int64_t began_ns, int64_t now_ns) {
    if (!dkv_throttle_is_on(throttle, now_ns)) return;
    if (stands_still(throttle, now_ns)) throttle->resumed_ns = now_ns;
    throttle->succeeded_ns = now_ns;
    advance(throttle, now_ns);
    throttle->successes++;
    if (began_ns < throttle->since_ns) return;
    int64_t took_ns = now_ns - began_ns + 1;
    if (!throttle->fastest_ns || took_ns < throttle->fastest_ns) throttle->fastest_ns = took_ns;
}

void dkv_throttle_note_loss(dkv_throttle *throttle, int64_t began_ns, int64_t now_ns) {
    bool is_on = dkv_throttle_is_on(throttle, now_ns);
    bool has_waited = now_ns - began_ns < TARGET_NS; /* it has lost its time before it began */
    if (is_on && (has_waited || began_ns < throttle->since_ns + SETTLES_NS)) return;
    if (now_ns - throttle->losses.since_ns > LOSSES_NS)
        throttle->losses = (dkv_throttle_count){.since_ns = now_ns};
    if (++throttle->losses.n < DKV_THROTTLE_LOSSES + (is_on ? throttle->successes / 4 : 0)) return;
    *throttle = (dkv_throttle){
        .since_ns = now_ns,
        .until_ns = now_ns + dkv_ns_of_ms(DKV_THROTTLE_LASTS_MS),
        .newer.since_ns = now_ns,
        .successes = FIRST_WRITES,
        .faded_ns = now_ns,
        .succeeded_ns = throttle->succeeded_ns,
        .resumed_ns = throttle->resumed_ns,
    };
}

int64_t dkv_throttle_crowded_ns(const dkv_throttle *throttle, int64_t since_ns, int64_t now_ns) {
    if (!dkv_throttle_is_on(throttle, now_ns) || stands_still(throttle, now_ns)) return 0;
    return now_ns - (since_ns > throttle->resumed_ns ? since_ns : throttle->resumed_ns);
}
