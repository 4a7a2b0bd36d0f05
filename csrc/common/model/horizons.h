/* The horizon of each token: the time up to which its deletions can be forgotten
 * (heal/horizon.h).
 *
 * Usually it is the same for the whole ring. While a member is away, it stands still in the shares
 * of this member and moves on in all others. Then the ring is divided into parts:
 *
 *     token   0 ........ ends[0] | ........ ends[1] | ........ UINT64_MAX
 *     time          times[0]     |     times[1]     |     times[2]
 *
 * A horizon never goes back. So the horizons that two nodes know can always be merged. */
#ifndef DKV_MODEL_HORIZONS_H
#define DKV_MODEL_HORIZONS_H

#include "model/record.h"

/* All zero is valid: nothing can be forgotten yet. */
typedef struct dkv_horizons {
    dkv_hlc least, latest; /* of all parts */
    uint32_t n;            /* number of parts; 0: `least` is the horizon of all tokens */
    uint64_t *ends;        /* the last token of each part, in ascending order */
    dkv_hlc *times;        /* the horizon of each part; in the same allocation as `ends` */
} dkv_horizons;

/* The part that holds `token`. There must be parts. */
uint32_t dkv_horizons_find(const dkv_horizons *horizons, uint64_t token);

static inline dkv_hlc dkv_horizons_at(const dkv_horizons *horizons, uint64_t token) {
    return horizons->n ? horizons->times[dkv_horizons_find(horizons, token)] : horizons->least;
}

/* The earliest horizon of the tokens [first, last]. */
dkv_hlc dkv_horizons_within(const dkv_horizons *horizons, uint64_t first, uint64_t last);

/* Moves the horizon of the tokens [first, last] to `time`, where it is earlier. NO_MEMORY leaves
 * the horizons unchanged. */
int dkv_horizons_raise(dkv_horizons *horizons, uint64_t first, uint64_t last, dkv_hlc time);

/* Moves each horizon to that of `other`, where it is earlier. NO_MEMORY as above. */
int dkv_horizons_merge(dkv_horizons *horizons, const dkv_horizons *other);

/* Whether no horizon of `other` is later. */
bool dkv_horizons_cover(const dkv_horizons *horizons, const dkv_horizons *other);

/* Makes horizons that borrow these arrays from a message. PROTOCOL if they are not as above. */
int dkv_horizons_borrow(uint64_t *ends, dkv_hlc *times, size_t n, dkv_horizons *out);

void dkv_horizons_free(dkv_horizons *horizons);

#endif
