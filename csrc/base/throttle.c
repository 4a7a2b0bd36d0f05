#include "base/throttle.h"

#include "base/units.h"

#define SLICE_NS (1000 * DKV_NS_PER_MS / DKV_THROTTLE_SLICES)
#define TARGET_SLICES 8 /* rule 2 */
#define LASTS_MS 10000  /* rule 4 */

/* Returns the current slice. */
static dkv_throttle_slice *advance(dkv_throttle *throttle, int64_t now_ns) {
    int64_t passed = now_ns / SLICE_NS - throttle->latest;
    if (passed <= 0) return throttle->slices;
    for (int i = DKV_THROTTLE_SLICES; i--;)
        throttle->slices[i] = i >= passed ? throttle->slices[i - passed] : (dkv_throttle_slice){0};
    throttle->latest += passed;
    return throttle->slices;
}

uint32_t dkv_throttle_room(dkv_throttle *throttle, int64_t now_ns) {
    if (!dkv_throttle_is_on(throttle, now_ns)) return UINT32_MAX;
    advance(throttle, now_ns);
    uint32_t limit = 0, running = 0;
    for (int i = 0; i < TARGET_SLICES; i++) limit += throttle->slices[i].succeeded;
    for (int i = 0; i < DKV_THROTTLE_SLICES; i++) running += throttle->slices[i].running;
    if (limit < DKV_THROTTLE_LEAST) limit = DKV_THROTTLE_LEAST;
    return limit - limit / 4 >= running ? limit - running : 0;
}

void dkv_throttle_begin(dkv_throttle *throttle, int64_t now_ns) {
    advance(throttle, now_ns)->running++;
}

void dkv_throttle_end(dkv_throttle *throttle, int64_t began_ns) {
    int64_t age = throttle->latest - began_ns / SLICE_NS;
    if (age >= 0 && age < DKV_THROTTLE_SLICES && throttle->slices[age].running)
        throttle->slices[age].running--;
}

void dkv_throttle_note_success(dkv_throttle *throttle, int64_t now_ns) {
    advance(throttle, now_ns)->succeeded++;
}

void dkv_throttle_note_late(dkv_throttle *throttle, int64_t now_ns) {
    uint32_t late = 0;
    advance(throttle, now_ns)->late++;
    for (int i = 0; i < DKV_THROTTLE_SLICES; i++) late += throttle->slices[i].late;
    if (late >= DKV_THROTTLE_LATE) throttle->until_ns = now_ns + dkv_ns_of_ms(LASTS_MS);
}
