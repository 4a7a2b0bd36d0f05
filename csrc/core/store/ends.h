/* When the values in a part of the log expire. The store remembers for each segment how many bytes
 * expire at which time, so that merge knows which segments are worth reading, and the index needs
 * no times. Catalogs keep this for the next start.
 *
 * Only DKV_ENDS_MAX times are kept. If there are more, the bytes of one time are added to the next
 * later one, where this delays the fewest bytes by the shortest time. Values that were replaced or
 * deleted before they expired still count, so the sum may be too large. */
#ifndef DKV_STORE_ENDS_H
#define DKV_STORE_ENDS_H

#include "model/record.h"

#define DKV_ENDS_MAX 16u

typedef struct dkv_end {
    uint64_t at_ms;
    uint64_t bytes;
    /* Catalogs lack these two, so they are too small in segments from before the start. */
    uint64_t records;
    double delay; /* the sum, over the bytes, of the milliseconds by which they expire earlier */
} dkv_end;

/* All zero is valid and empty. */
typedef struct dkv_ends {
    uint32_t n;
    dkv_end ends[DKV_ENDS_MAX + 1]; /* in ascending order; the last one is only used by add */
} dkv_ends;

/* The horizon at which the store may forget this record because it has expired: when the time has
 * come, and the version is below the horizon too. 0: never. */
uint64_t dkv_ends_of(const dkv_record *record);

/* `bytes` expire at `at_ms`. Does nothing if that is 0. */
void dkv_ends_add(dkv_ends *ends, uint64_t at_ms, uint64_t bytes);

/* The number of bytes that have expired by `now_ms`. */
uint64_t dkv_ends_until(const dkv_ends *ends, uint64_t now_ms);

/* Estimates the bytes and records that have expired by `now_ms`, including those that were added
 * to a later time. Under steady writes, these can be most of them. */
dkv_end dkv_ends_estimate(const dkv_ends *ends, uint64_t now_ms);

/* Removes the bytes that have expired by `now_ms`. */
void dkv_ends_remove(dkv_ends *ends, uint64_t now_ms);

#endif
