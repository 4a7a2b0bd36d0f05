/* A histogram for the quantiles of many millions of durations.
 *
 * Each value below 128 has its own bucket. Above that, each power of two is divided into 64 equal
 * buckets, so the values in one bucket differ by less than 1/64. */
#ifndef DKV_BASE_HISTOGRAM_H
#define DKV_BASE_HISTOGRAM_H

#include <stddef.h>
#include <stdint.h>

#define DKV_HISTOGRAM_BUCKETS 2240u /* values up to 2^40 − 1: in nanoseconds, 18 minutes */

/* All zero is a valid empty histogram. */
typedef struct dkv_histogram {
    uint64_t counts[DKV_HISTOGRAM_BUCKETS];
} dkv_histogram;

/* Counts `value`. Values that are too large count in the last bucket. */
void dkv_histogram_add(dkv_histogram *histogram, uint64_t value);

/* The middle value of bucket `index`. */
uint64_t dkv_histogram_value(size_t index);

#endif
