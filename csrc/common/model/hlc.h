/* A node's hybrid logical clock (see dkv_hlc in model/record.h). */
#ifndef DKV_MODEL_HLC_H
#define DKV_MODEL_HLC_H

#include "model/record.h"

/* All zero is a valid new clock. */
typedef struct dkv_clock {
    dkv_hlc last; /* the latest time issued or observed, except ... */
    dkv_hlc far;  /* ... the latest time issued far ahead of the wall clock */
} dkv_clock;

/* Returns a time that was never issued before and is later than `after`; 0 if there is none. The
 * clock itself moves at most DKV_DRIFT_MAX_MS ahead of the wall clock, so one version far in the
 * future does not affect the times of all other keys. If a time must be further ahead, it comes
 * from a second sequence and has the flag DKV_HLC_FAR, so the sequences never repeat each other.
 * This is also so while the clock is ahead because the wall clock was, and was set back since then.
 * The caller may add DKV_HLC_WEAK. */
dkv_hlc dkv_clock_issue(dkv_clock *clock, uint64_t wall_ms, dkv_hlc after);

/* `hlc`, or the latest time that a clock within the allowed drift can show if that is earlier. */
dkv_hlc dkv_hlc_bounded(dkv_hlc hlc, uint64_t wall_ms);

/* True if no clock within the allowed drift can show this time. */
static inline bool dkv_hlc_is_ahead(dkv_hlc hlc, uint64_t wall_ms) {
    return dkv_hlc_ms(hlc) > wall_ms + DKV_DRIFT_MAX_MS;
}

/* Moves the clock to a time seen in a message, with the same limit. */
void dkv_clock_observe(dkv_clock *clock, uint64_t wall_ms, dkv_hlc seen);

#endif
