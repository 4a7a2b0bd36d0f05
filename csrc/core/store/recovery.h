/* The state of a recovery (see recover.h), which its steps share. Private to recover*.c. */
#ifndef DKV_STORE_RECOVERY_H
#define DKV_STORE_RECOVERY_H

#include "store/recover.h"
#include "store/store_impl.h"

/* What recovery knows about a segment, in addition to its dkv_segment. */
typedef struct dkv_found_segment {
    dkv_segment *segment;
    uint32_t file_end;
    uint32_t confirmed;    /* end of the confirmed part, see recover.h */
    uint32_t valid_end;    /* end of the last valid record; 0: there is none */
    uint32_t gap_at;       /* the first place without a valid record; 0: there is none */
    uint32_t last_gap_at;  /* the latest one that the scan has passed */
    uint32_t inner_gap_at; /* the latest one that a valid record follows */
    bool is_listed;        /* a PRESENT record with its end was found */
} dkv_found_segment;

/* The bytes [from, to) of a segment, which contain no valid record. After them there are only zeros
 * up to the next record or the end. */
typedef struct dkv_found_gap {
    dkv_found_segment *in;
    uint32_t from;
    uint32_t to;
} dkv_found_gap;

/* A record that names pages, behind a gap that may turn out to be a torn tail. */
typedef struct dkv_found_root {
    dkv_found_segment *in;
    uint32_t gap_at;
    dkv_index_entry entry;
} dkv_found_root;

/* A run in a catalog. */
typedef struct dkv_found_run {
    uint32_t slot;   /* of its segment ... */
    uint32_t number; /* ... and the number */
    uint32_t from;   /* the part of the segment that it covers */
    uint32_t to;
    uint64_t offset; /* in the catalog ... */
    uint64_t end;    /* ... and where the run ends there */
} dkv_found_run;

typedef struct dkv_recovery {
    dkv_store *store;
    const dkv_directory *dir;
    dkv_disk_run run;
    void *disk;
    dkv_store_report *report;
    uint64_t done_bytes; /* read so far, and ... */
    uint64_t all_bytes;  /* ... at the end */
    dkv_found_run *runs; /* what the catalogs cover, in the order of the log */
    size_t n_runs;
    size_t runs_cap;
    uint64_t listed_to;       /* the place in the log before which the catalogs list all records */
    dkv_probe probe;          /* for the segment being read */
    dkv_found_segment *found; /* in ascending order of number */
    uint32_t n_found;
    uint32_t n_unlisted; /* of these, apart from the newest one: no list has named them yet */
    dkv_found_gap *gaps;
    size_t n_gaps;
    size_t gaps_cap;
    dkv_buf present; /* the newest list of segments; 8 bytes each, as in log.h */
    dkv_buf removed; /* numbers of the segments that merge has removed, 4 bytes each */
    dkv_log_dropped *dropped;
    size_t n_dropped;
    size_t dropped_cap;
    dkv_index_entry *older; /* see dkv_recovery_choose */
    size_t n_older;
    size_t older_cap;
    dkv_buf roots;  /* dkv_found_root: they wait for the end of the scan */
    bool has_trees; /* a record names pages, so the store needs anchors */
} dkv_recovery;

/* ---- helpers (recovery.c) ---- */

/* Reports that `bytes` more were read. */
void dkv_recovery_progress(dkv_recovery *r, uint64_t bytes);

/* Reads the next piece of a segment. Repeats failed reads, and finally makes a bad range of the
 * place. */
int dkv_recovery_read(dkv_recovery *r, const dkv_segment *segment, dkv_scan *scan);

/* The segment with this number, or NULL. */
dkv_found_segment *dkv_recovery_find(const dkv_recovery *r, uint32_t number);

/* The offset in a segment after its list of segments, which is in no catalog. */
uint32_t dkv_recovery_first_record(const dkv_recovery *r, const dkv_segment *segment);

/* Processes a DROPPED record at `location`, which is listed in the catalogs. */
int dkv_recovery_dropped(dkv_recovery *r, uint64_t location, const dkv_log_dropped *dropped);

/* Which of two records of the same key counts: true if it is `entry`, false if it is `old`. If the
 * other one comes later in the log, the store had dropped or forgotten the newer version before it
 * got the older one. Recovery finds out which when it knows all DROPPED records, so it keeps the
 * older one in r->older. */
int dkv_recovery_choose(dkv_recovery *r, const dkv_index_entry *entry, const dkv_index_entry *old,
                        bool *replaces);

/* Puts a page into the index, unless a copy of it comes later in the log. */
int dkv_recovery_page(dkv_recovery *r, dkv_key_hash hash, uint64_t location);

/* Makes the anchors for the pages and records in the indexes. */
int dkv_recovery_anchors(dkv_recovery *r);

/* The segment was confirmed at least up to `end`. */
static inline void dkv_recovery_confirm(dkv_found_segment *found, uint32_t end) {
    if (end > found->confirmed) found->confirmed = end;
}

/* ---- steps, in this order (recover_catalogs.c, recover_scan.c, recover_tails.c) ---- */

/* Loads the records that the catalogs list into the empty index, and sets r->runs. The newest
 * version of a key wins; of equal versions, the later one in the log. IO: a catalog has changed
 * since it was checked. */
int dkv_recovery_load_catalogs(dkv_recovery *r);

/* Scans what the catalogs do not cover: adds these records to the index and to the catalogs, and
 * sets r->gaps, r->present and r->removed. */
int dkv_recovery_scan(dkv_recovery *r);

/* Copies the live records after the confirmed parts of the segments to a new segment, and cuts off
 * what follows these parts. With `keeps_tails`, makes the records durable where they are. */
int dkv_recovery_make_durable(dkv_recovery *r);

#endif
