/* Backfill makes the key lists that are missing: those of records from before feature level 2,
 * those that were dropped while the disk was almost full, and those that a search found damaged. It
 * reads the keys from the log in the background, and hands the lists to the catalogs.
 *
 * Rules:
 * 1. It looks for work when the store begins to have lists, and when a search misses one.
 * 2. It reads only durable records, one piece every DKV_BACKFILL_REST_MS, and only while the disk
 *    has enough space.
 * 3. It makes no list of a part with a damaged record, because the index may still refer to that.
 * 4. It leaves a segment alone after DKV_BACKFILL_TRIES failures, until the next start. */
#ifndef DKV_STORE_BACKFILL_H
#define DKV_STORE_BACKFILL_H

#include "store/scan.h"
#include "store/segments.h"

#define DKV_BACKFILL_PIECE_BYTES 262144u
#define DKV_BACKFILL_REST_MS 4u
#define DKV_BACKFILL_WAIT_MS 1000u /* for a sync, or for space */
#define DKV_BACKFILL_TRIES 3u

struct dkv_store;

/* All zero is valid. */
typedef struct dkv_backfill {
    bool is_awake;
    int64_t due_ns;       /* no piece is read before this time */
    dkv_segment *segment; /* is being read, and counts that in reads_in_flight; or NULL */
    uint32_t from;        /* where the next list begins */
    dkv_scan scan;
    dkv_names names;
    dkv_disk_job job;
    bool in_flight;
} dkv_backfill;

void dkv_backfill_free(dkv_backfill *backfill);

static inline void dkv_backfill_wake(dkv_backfill *backfill) {
    backfill->is_awake = true;
}

static inline int64_t dkv_backfill_next_timer(const dkv_backfill *backfill) {
    return backfill->is_awake && !backfill->in_flight ? backfill->due_ns : INT64_MAX;
}

dkv_disk_job *dkv_backfill_next_job(struct dkv_store *store);
void dkv_backfill_job_done(struct dkv_store *store);

#endif
