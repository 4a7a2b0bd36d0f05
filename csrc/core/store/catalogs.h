/* Catalogs make opening fast. The catalog of a segment lists the records in the segment, so that
 * the store can load its index without reading and hashing every key.
 *
 * The file is a series of runs. A run lists the records that begin in one part of the segment. The
 * ring is divided into DKV_CATALOG_STRIPES stripes, and a run is in the order of the stripes. So
 * the store can sort and load one stripe after the other, with little memory. A run is a series of
 * blocks, little-endian:
 *
 *      0  checksum             8   XXH3 of the rest of the block, seeded with store id and segment
 *      8  magic "dkvc"         4
 *     12  number of entries    4   at most DKV_CATALOG_BLOCK_ENTRIES
 *     16  part of the segment  8   from (4 bytes), to (4 bytes)
 *     24  number of the block  4   0 for the first block of a run
 *     28  more                 4   1: another block of this run follows; 0: this is the last one
 *     32  entries                  40 bytes each: token, tag, hlc, origin, and the location as in
 *                                  location.h, with slot 0
 *
 * Entries with hlc 0 are no records of keys:
 * - A page has its token, and its id as tag. Its location says that it is one.
 * - A REMOVED record (log.h) has origin 0; its tag is the number of the segment.
 * - A DROPPED record: the first token, the last token as tag, and the place as origin.
 * - If values of the run expire, entries in the first stripe say when (ends.h): tag is the time,
 *   and origin the number of bytes, below 2^32.
 *
 * If the store has promised feature level 2, a key list (key_list.h) follows each run, in the same
 * write. Backfill appends lists without runs, and a store in memory has nothing but lists. The
 * invariants hold for lists as for runs. Release 0.1.0 takes a list for damage, so it would empty
 * the catalog and scan the segment.
 *
 * Invariants:
 * 1. A run is written only after its part of the segment is durable. So a complete run with correct
 *    checksums is true, even if the machine has stopped since. Catalogs are never synced.
 * 2. A catalog is optional. The store scans the parts of the log that no run covers.
 * 3. No run covers more than its segment has. When the store opens, it empties every catalog that
 *    it cannot use completely: a run that was unreadable or too long might seem to be valid later,
 *    when the segment has other records there. It also empties the empty ones again, because the
 *    process may have ended before that was durable.
 * 4. When a record is given up as damaged, the catalog of its segment is emptied, and nothing is
 *    written to the log before that is durable. Otherwise the damaged record would return with the
 *    next start, and replace an older version that was stored again meanwhile.
 * 5. A run may cover damage, but META notes that there is damage before the run is written.
 * 6. While the disk has little space, no catalogs are written.
 *
 * A run is written soon after its records are durable, so a clean stop has almost nothing to write,
 * and opening after a crash is as fast as after a clean stop. */
#ifndef DKV_STORE_CATALOGS_H
#define DKV_STORE_CATALOGS_H

#include "store/append.h"
#include "store/ends.h"
#include "store/index.h"
#include "store/space.h"

#define DKV_CATALOG_STRIPES 512u
#define DKV_CATALOG_RUN_RECORDS 8192u       /* 16 of each stripe, so that they are read together */
#define DKV_CATALOG_RUNS_MAX 128u           /* runs that wait; more are dropped ... */
#define DKV_CATALOG_WAITING_MAX (40u << 20) /* ... as they are beyond so many bytes */

/* A run that waits until it can be written. */
typedef struct dkv_catalog_run {
    struct dkv_catalog_run *next;
    dkv_segment *segment; /* NULL: it was removed */
    uint32_t to;          /* end of the part that it covers */
    dkv_buf bytes;
    dkv_key_list list; /* at the end of `bytes`, to which it refers; len_bytes 0: none */
    bool is_backfill;
} dkv_catalog_run;

/* Collects the records that are appended, and writes the runs. */
typedef struct dkv_catalogs {
    dkv_append *append;   /* borrows */
    dkv_space *space;     /* borrows */
    bool in_memory;       /* the store is never opened again, so it needs no runs */
    bool has_lists;       /* new runs get key lists */
    dkv_segment *segment; /* the records are in this segment; NULL: none are collected ... */
    uint32_t from;        /* ... and in this part of it */
    uint32_t to;
    dkv_index_entry *records;
    uint32_t len;
    size_t cap;
    dkv_ends ends;   /* of these records */
    dkv_names names; /* of their values, if has_lists */

    dkv_catalog_run *first; /* the oldest run that waits */
    dkv_catalog_run *last;
    uint32_t n_runs;
    size_t waiting_bytes;
    dkv_disk_job job;
    bool in_flight;
    uint32_t slot;    /* of the segment that the job is about */
    uint32_t n_false; /* catalogs that must be emptied: state FALSE or TRUNCATED */
} dkv_catalogs;

void dkv_catalogs_free(dkv_catalogs *catalogs);

/* Adds a record that was appended to the log or found there. The records of a segment are added in
 * order. `key` is only needed for values. */
void dkv_catalogs_add(dkv_catalogs *catalogs, const dkv_index_entry *entry, dkv_slice key);

/* Likewise for the REMOVED record at `location`, which is about the segment `number`. */
void dkv_catalogs_add_removed(dkv_catalogs *catalogs, dkv_location location, uint32_t number);

/* Likewise for the DROPPED record at `location`. */
void dkv_catalogs_add_dropped(dkv_catalogs *catalogs, dkv_location location,
                              const dkv_log_dropped *dropped);

/* The record that was added last has `bytes` that expire at `at_ms`, see ends.h. */
void dkv_catalogs_add_end(dkv_catalogs *catalogs, uint64_t at_ms, uint32_t bytes);

/* The next run also covers the bytes [from, to) of a segment, which contain no valid record. */
void dkv_catalogs_cover(dkv_catalogs *catalogs, dkv_segment *segment, uint32_t from, uint32_t to);

/* Makes a run of the records collected so far, except those that begin at `end` or later. */
void dkv_catalogs_end_run(dkv_catalogs *catalogs, uint32_t end);

/* Sets has_lists. */
void dkv_catalogs_want_lists(dkv_catalogs *catalogs, bool has_lists);

/* Queues a list of the durable part [from, to) of a segment. NO_MEMORY. */
int dkv_catalogs_add_list(dkv_catalogs *catalogs, dkv_segment *segment, const dkv_names *names,
                          uint32_t from, uint32_t to);

/* All values of the segment before this offset have their keys in its lists, in the lists of runs
 * that wait, or in `names`. */
uint32_t dkv_catalogs_listed_to(const dkv_catalogs *catalogs, const dkv_segment *segment);

/* Drops the runs of a segment that wait. */
void dkv_catalogs_forget(dkv_catalogs *catalogs, const dkv_segment *segment);

/* A record of the segment in this slot was given up as damaged: empties the catalog. */
void dkv_catalogs_give_up(dkv_catalogs *catalogs, uint32_t slot);

/* True while a job of this catalog is in flight or due, so that the segment must not be removed. */
bool dkv_catalogs_is_busy(const dkv_catalogs *catalogs, const dkv_segment *segment);

dkv_disk_job *dkv_catalogs_next_job(dkv_catalogs *catalogs);
void dkv_catalogs_job_done(dkv_catalogs *catalogs);

static inline uint32_t dkv_catalog_stripe(dkv_key_hash hash) {
    return (uint32_t)(hash.token / (UINT64_MAX / DKV_CATALOG_STRIPES + 1));
}

static inline dkv_disk_file dkv_catalog_file(const dkv_segment *segment) {
    return (dkv_disk_file){.kind = DKV_FILE_CATALOG, .number = segment->number};
}

#endif
