/* Merge leaves a segment alone while most of it is live, so deleted and expired data could stay for
 * ever. Therefore a store *tidies* its log at regular times, also while nobody writes.
 *
 * Rules:
 * 1. A round concerns the segments that exist when it begins, and the values that have expired at
 *    the horizon by then. It reads at the pace of merge.h, rule 2, and ends when nothing is left.
 * 2. Merge takes a segment of which 1 / DKV_TIDY_PART is dead. The round seals the active segment
 *    if that is so there.
 * 3. Values that clients have merely overwritten do not count while that goes on in their segment.
 *    It will be half dead by itself, and copying it earlier would multiply the cost of steady puts.
 *    They count once the segment has lost nothing between two rounds, and after a start.
 * 4. Merge reads any other segment with expired values, and removes their index entries. It copies
 *    a small one instead, or each round might leave another small segment behind. */
#ifndef DKV_STORE_TIDY_H
#define DKV_STORE_TIDY_H

#include "store/segments.h"
#include "store/store.h"

#define DKV_TIDY_PART 16u
#define DKV_TIDY_AGES 20u /* the pause between two rounds is so many times `forget_ms`, ... */
#define DKV_TIDY_PAUSE_MAX_MS 3600000u /* ... but not longer than this */

/* Lets the store tidy its log, in a node that forgets deletions at this age. */
void dkv_store_keep_tidy(dkv_store *store, uint32_t forget_ms);

/* ---- private to the store ---- */

/* All zero is valid: the store never tidies. */
typedef struct dkv_tidy {
    int64_t pause_ns;
    int64_t due_ns;     /* of the next round; 0: it is not planned */
    uint64_t begun_at;  /* log position at which the latest round began */
    uint32_t upto;      /* the number of the running round's last segment; 0: none is running */
    uint64_t latest_ms; /* the latest horizon when it began ... */
    uint64_t least_ms;  /* ... and the earliest one */
} dkv_tidy;

/* Begins a round if one is due. Returns whether it has. */
bool dkv_tidy_begin(dkv_store *store);

static inline int64_t dkv_tidy_next_timer(const dkv_tidy *tidy) {
    return tidy->pause_ns ? tidy->due_ns : INT64_MAX;
}

static inline bool dkv_tidy_concerns(const dkv_tidy *tidy, const dkv_segment *segment) {
    return segment && segment->number <= tidy->upto;
}

/* Rule 3: a client's `record` has replaced the one at `location`. */
void dkv_tidy_note_replaced(dkv_store *store, uint64_t location, const dkv_record *record);

/* Rule 4: whether the running round must look for expired values in the segment. */
bool dkv_tidy_has_expired(const dkv_tidy *tidy, const dkv_segment *segment);

/* Whether the running round copies the segment, which would free so many bytes. */
bool dkv_tidy_takes(const dkv_store *store, const dkv_segment *segment, uint64_t freed_bytes);

#endif
