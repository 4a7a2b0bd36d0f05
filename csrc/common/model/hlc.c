#include "model/hlc.h"

static dkv_hlc later(dkv_hlc a, dkv_hlc b) {
    return a > b ? a : b;
}

dkv_hlc dkv_hlc_bounded(dkv_hlc hlc, uint64_t wall_ms) {
    dkv_hlc limit = dkv_hlc_of_ms(wall_ms + DKV_DRIFT_MAX_MS);
    return hlc < limit ? hlc : limit;
}

/* The next time after `hlc` without flags. */
static dkv_hlc next(dkv_hlc hlc) {
    return (hlc | DKV_HLC_FLAGS) + 1;
}

dkv_hlc dkv_clock_issue(dkv_clock *clock, uint64_t wall_ms, dkv_hlc after) {
    dkv_hlc now = later(later(clock->last, dkv_hlc_of_ms(wall_ms)), after);
    if (dkv_hlc_is_ahead(now, wall_ms)) {
        dkv_hlc far = next(later(clock->far, now)) | DKV_HLC_FAR;
        if (far <= now) return 0; /* no later time exists */
        clock->far = far;
        return far;
    }
    clock->last = next(now);
    return clock->last;
}

void dkv_clock_observe(dkv_clock *clock, uint64_t wall_ms, dkv_hlc seen) {
    clock->last = later(clock->last, dkv_hlc_bounded(seen, wall_ms));
}
