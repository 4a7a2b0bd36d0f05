/* The internals of a store, shared by the files that implement store.h. The functions in
 * store_impl.c change log, index and catalogs together. Clients, merge, scrub and recovery call
 * them. They call none of these modules, so that no two files depend on each other. */
#ifndef DKV_STORE_STORE_IMPL_H
#define DKV_STORE_STORE_IMPL_H

#include "store/anchors.h"
#include "store/append.h"
#include "store/backfill.h"
#include "store/bad_ranges.h"
#include "store/cache.h"
#include "store/catalogs.h"
#include "store/cuts.h"
#include "store/guards.h"
#include "store/index.h"
#include "store/merge.h"
#include "store/meta.h"
#include "store/reads.h"
#include "store/replaced.h"
#include "store/scrub.h"
#include "store/search.h"
#include "store/space.h"
#include "store/store.h"
#include "store/sweep.h"
#include "store/tidy.h"

struct dkv_store {
    dkv_index index;
    dkv_index pages; /* see pages.h */
    dkv_anchors anchors;
    dkv_segments segments;
    dkv_append append;
    dkv_catalogs catalogs;
    dkv_meta meta;
    dkv_reads reads;
    dkv_cache cache;
    dkv_merge merge;
    dkv_scrub scrub;
    dkv_searches searches;
    dkv_backfill backfill;
    dkv_bad_ranges bad_ranges;
    dkv_space space;
    dkv_replaced replaced;
    dkv_sweep sweep;
    dkv_tidy tidy;
    dkv_cuts cuts;
    uint64_t unsynced_max_bytes;
    uint64_t index_max_bytes; /* 0: no limit */
    uint64_t last_end_ms;     /* when the last value expires; 0: none does */
    uint64_t damaged_records;
    uint64_t swept_pages;
    uint64_t sweep_bytes;   /* of the pages that the latest sweep has removed */
    dkv_buf damaged_tokens; /* tokens (8 bytes each) to report as DKV_STORE_DAMAGED, newest last */
    bool damage_unreported; /* a token could not be added to them for lack of memory */
    dkv_unknown unknown;    /* a record of a later version: the store hands out no more jobs */
    bool failure_reported;
    bool has_caches;    /* see usage.h */
    dkv_buf unfinished; /* see dkv_store_take_unfinished */

    dkv_disk_run read_cached; /* see dkv_store_options */
    void *disk;
    uint8_t fetched[DKV_CACHE_RECORD_MAX]; /* room for its reads */
};

/* The index that has the record or the page at this location. */
static inline dkv_index *dkv_store_index_of(dkv_store *store, uint64_t location) {
    return dkv_location_is_page(location) ? &store->pages : &store->index;
}

/* Puts the index entry of a record into the index and updates the statistics. `old` is the previous
 * entry of the key, or NULL; `replaced_at` is the log position after the new record. NO_MEMORY,
 * BUSY: nothing has changed. */
int dkv_store_index_put(dkv_store *store, const dkv_index_entry *entry, const dkv_index_entry *old,
                        uint64_t replaced_at);

/* The place of a record in the log: number of the segment (upper 32 bits) and offset. */
uint64_t dkv_store_place(const dkv_store *store, uint64_t location);

/* True if recovery prefers `entry` to `old`, another entry of the same key: the newer version, and
 * of equal versions the later one in the log. The earlier one may have been given up as damaged. If
 * one of them is a value and the other one its erasure, the later one in the log counts too: the
 * node has taken the value back. It never takes back a value that a client has deleted, because a
 * node forgets such a deletion only when all replicas have it. */
bool dkv_store_replaces(const dkv_store *store, const dkv_index_entry *entry,
                        const dkv_index_entry *old);

/* Appends a REMOVED record for the segment `number`. NO_MEMORY, NO_SPACE. */
int dkv_store_log_removed(dkv_store *store, uint32_t number);

/* Appends a DROPPED record, which is a guard (guards.h). NO_MEMORY, NO_SPACE. */
int dkv_store_log_dropped(dkv_store *store, const dkv_log_dropped *dropped);

/* The next job that writes or syncs the log. NULL while a catalog lists a record that was given up:
 * see catalogs.h. Also NULL while the store holds (cuts.h). */
dkv_disk_job *dkv_store_next_log_job(dkv_store *store);

/* Removes an entry from the index. */
void dkv_store_remove_entry(dkv_store *store, const dkv_index_entry *entry);

/* The same for a key that has moved to other nodes. */
void dkv_store_give_away_entry(dkv_store *store, const dkv_index_entry *entry);

/* The same for a page that is dead. */
void dkv_store_remove_page(dkv_store *store, const dkv_index_entry *entry);

/* The same for a damaged record or page: then the same one can be stored again. */
void dkv_store_drop_damaged(dkv_store *store, const dkv_index_entry *entry);

/* Counts damage at this token, and lets DKV_STORE_DAMAGED report it. */
void dkv_store_note_damage(dkv_store *store, uint64_t token);

/* Notes when the record at `location` expires, after it was added to the catalogs. */
void dkv_store_note_end(dkv_store *store, uint64_t location, const dkv_record *record);

/* Appends `record` to the log, as the newest record of the key with this hash. `old` is the index
 * entry of the key, or NULL. NO_MEMORY, NO_SPACE, BUSY: nothing has changed. */
int dkv_store_append(dkv_store *store, dkv_key_hash hash, const dkv_log_record *record,
                     const dkv_index_entry *old);

/* Caches the record of this entry, unless it was written to its file already. */
void dkv_store_cache_appended(dkv_store *store, const dkv_index_entry *entry);

/* Appends a page with the hash and the mark of `entry`, and sets its location. If it has one, the
 * page is a copy. NO_MEMORY, NO_SPACE: nothing has changed. */
int dkv_store_append_page(dkv_store *store, dkv_index_entry *entry, dkv_slice bytes);

/* Appends a copy of the page that a scan has found at this offset, if the index refers to it. Sets
 * *is_copied. The same errors. */
int dkv_store_copy_page(dkv_store *store, const dkv_log_record *page, const dkv_segment *segment,
                        uint32_t offset, bool *is_copied);

/* Appends a guard (guards.h): a tombstone with the key and version of `record`, which the index
 * does not get. It covers older values in segments up to `upto`. NO_MEMORY, NO_SPACE. */
int dkv_store_append_guard(dkv_store *store, dkv_key_hash hash, const dkv_record *record,
                           uint32_t upto);

/* Lists a record for dkv_store_take_unfinished, if there is room. */
void dkv_store_list_unfinished(dkv_store *store, dkv_unfinished record);

/* True while the disk has so little space that new values are refused. */
bool dkv_store_space_is_low(const dkv_store *store);

/* ---- index_limit.c ---- */

/* The memory of both indexes, and of the anchors. */
uint64_t dkv_store_index_bytes(const dkv_store *store);

/* See dkv_store_stats. The index is full when this reaches the limit. */
uint64_t dkv_store_index_used_bytes(const dkv_store *store);

/* ---- room.c ---- */

/* 0 if there is room for a record of a write that has started; see dkv_store_admits. */
int dkv_store_check_started(dkv_store *store, dkv_kind kind, size_t record_bytes);

/* ---- access.c ---- */

/* Copies a record or page from the kernel's cache to that of the store. Returns false if it cannot.
 * An ordinary read then finds and reports any damage. */
bool dkv_store_cache_entry(dkv_store *store, const dkv_index_entry *entry);

/* dkv_store_find, dkv_store_read and dkv_store_read_now for an entry of either index. */
bool dkv_store_find_entry(const dkv_store *store, const dkv_index_entry *entry, dkv_record *out);
int dkv_store_read_entry(dkv_store *store, const dkv_index_entry *entry, dkv_slice key, bool caches,
                         uint64_t cookie);
int dkv_store_read_entry_now(const dkv_store *store, const dkv_index_entry *entry, dkv_disk_run run,
                             void *disk, dkv_buf *bytes, dkv_record *out);

/* ---- pages.c ---- */

/* Rule 1 of pages.h. */
bool dkv_store_is_whole(const dkv_store *store, uint64_t token, const dkv_record *record);

#endif
