/* Bad ranges: places of the log that the disk cannot read, even after several attempts. Code that
 * reads the log sees random bytes there, which are never a valid record. So every record that
 * touches a bad range counts as damaged, and the rest of the segment stays readable.
 *
 * Rules:
 * 1. Only scrub and recovery create bad ranges. They repeat a failed read in parts of
 *    DKV_BAD_RANGE_PART_BYTES. A part becomes a bad range when DKV_BAD_RANGE_TRIES reads of it in a
 *    row have failed with IO. Any other error says nothing about the medium.
 * 2. There are at most DKV_BAD_RANGES_MAX, and at most as many are created until a scrub pass has
 *    read the whole log. If a disk has more of them, it has failed as a whole. Then nothing more is
 *    given up, because another attempt, or another cable, may make all of it readable again.
 * 3. A bad range lasts until merge has removed its segment or the process ends. */
#ifndef DKV_STORE_BAD_RANGES_H
#define DKV_STORE_BAD_RANGES_H

#include "store/scan.h"

#define DKV_BAD_RANGE_PART_BYTES 4096u
#define DKV_BAD_RANGE_TRIES 8u
#define DKV_BAD_RANGES_MAX 64u

/* The bytes [from, to) of a segment. */
typedef struct dkv_bad_range {
    uint32_t number; /* of the segment */
    uint32_t from;
    uint32_t to;
} dkv_bad_range;

/* All zero is valid and empty. */
typedef struct dkv_bad_ranges {
    dkv_bad_range ranges[DKV_BAD_RANGES_MAX];
    uint32_t count;
    uint32_t added; /* since the start or the last complete scrub pass */
} dkv_bad_ranges;

/* The failed reads of one segment. All zero: no read has failed. */
typedef struct dkv_probe {
    uint32_t upto;    /* after a failure, parts are read one by one up to here */
    unsigned tries;   /* failed reads of the current part in a row ... */
    bool other_error; /* ... and one of them had another error than IO */
} dkv_probe;

static inline bool dkv_bad_ranges_are_full(const dkv_bad_ranges *bad_ranges) {
    return bad_ranges->count == DKV_BAD_RANGES_MAX || bad_ranges->added == DKV_BAD_RANGES_MAX;
}

/* False: there are too many. */
bool dkv_bad_ranges_add(dkv_bad_ranges *bad_ranges, dkv_bad_range bad_range);

/* Removes the bad ranges of a segment that is removed. */
void dkv_bad_ranges_forget(dkv_bad_ranges *bad_ranges, uint32_t number);

/* Like dkv_scan_room, but skips bad ranges. Puts random bytes into the scan for a bad range at its
 * current end. The returned room ends before the next bad range or, after a failure, with the
 * current part (`probe` may be NULL). *len is 0 if the scan can continue without a read.
 * NO_MEMORY. */
int dkv_bad_ranges_room(const dkv_bad_ranges *bad_ranges, const dkv_probe *probe, dkv_scan *scan,
                        uint32_t max, uint8_t **data, uint32_t *offset, uint32_t *len);

/* Notes that a READ of [from, to) has failed with `err`. True if that part has failed so often that
 * it should not be read again. */
bool dkv_probe_failed(dkv_probe *probe, int err, uint32_t from, uint32_t to);

#endif
