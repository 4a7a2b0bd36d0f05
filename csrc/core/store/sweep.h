/* The sweep removes tombstones up to the horizon from the index (see dkv_store_set_horizons).
 *
 * It searches the index from its beginning to its end. The index finds tombstones without looking
 * at other entries. One step takes about a tenth of a millisecond, and then the sweep pauses. It
 * starts again if the horizon has moved in the meantime, or if another tombstone below the horizon
 * has arrived. A tombstone that is not durable yet stays until the next sweep. */
#ifndef DKV_STORE_SWEEP_H
#define DKV_STORE_SWEEP_H

#include "base/hash.h"
#include "model/horizons.h"

#define DKV_SWEEP_COST 128u /* of one step: leaves of the index, and entries that are removed */
#define DKV_SWEEP_REST_MS 1u
#define DKV_SWEEP_RETRY_MS 1000u /* before the next sweep for tombstones that were not durable */

struct dkv_store;

typedef struct dkv_sweep {
    dkv_horizons horizons;
    int64_t due_ns; /* when the next step is due; INT64_MAX: there is nothing to do */
    bool searching;
    bool again;        /* another sweep is necessary */
    dkv_key_hash from; /* everything before it has been searched */
    uint64_t found;    /* tombstones found in this sweep */
    uint64_t removed;  /* of these */
} dkv_sweep;

/* True if the time of the version is not later than the horizon of the token. */
static inline bool dkv_sweep_has_passed(const dkv_sweep *sweep, uint64_t token,
                                        dkv_version version) {
    return version.hlc <= dkv_horizons_at(&sweep->horizons, token);
}

/* Searches the index soon. */
static inline void dkv_sweep_begin(dkv_sweep *sweep) {
    sweep->again = true;
    if (!sweep->searching) sweep->due_ns = 0;
}

/* A tombstone was added to the index. */
static inline void dkv_sweep_added(dkv_sweep *sweep, uint64_t token, dkv_version version) {
    if (dkv_sweep_has_passed(sweep, token, version)) dkv_sweep_begin(sweep);
}

/* Performs a step if it is due. */
void dkv_sweep_step(struct dkv_store *store);

/* The number of tombstones above the horizon; an estimate while the sweep runs. */
uint64_t dkv_sweep_waiting(const struct dkv_store *store);

#endif
