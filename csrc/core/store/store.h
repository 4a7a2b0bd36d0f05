/* The store of one node: an append-only log of records on disk and an index in memory. The store
 * does no I/O. Applying a record changes memory at once and creates disk jobs; the node passes the
 * jobs to its disk and returns them when they are done:
 *
 *     dkv_store_apply / read / set_facts     requests of the node
 *     dkv_store_next_job                     jobs for the disk               (call until NULL)
 *     dkv_store_job_done                     completed jobs
 *     dkv_store_next_event                   results for the node            (call until false)
 *
 * Group commit: records that are applied while a SYNC is in flight go out together in the next
 * WRITE and share the next SYNC. No write waits for a timer. All functions must be called from one
 * thread. */
#ifndef DKV_STORE_STORE_H
#define DKV_STORE_STORE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/hash.h"
#include "model/disk.h"
#include "model/features.h"
#include "model/horizons.h"
#include "model/record.h"
#include "model/use.h"
#include "store/unknown.h"

#define DKV_FACTS_MAX 4194304u     /* the largest size for dkv_store_set_facts, in bytes */
#define DKV_INTERVAL_MAX_MS 60000u /* the longest interval_ms */

typedef struct dkv_store dkv_store;

/* When a write is confirmed. A directory may be opened first with ALWAYS and later with INTERVAL,
 * or the other way round. Once it is open, its content is durable. */
typedef enum dkv_durability {
    DKV_DURABILITY_ALWAYS = 0, /* after a SYNC: the write survives a power loss */
    DKV_DURABILITY_INTERVAL,   /* after its WRITE: the write survives the end of the process; a SYNC
                                  follows within interval_ms */
    DKV_DURABILITY_MEMORY,     /* nothing survives the end of the process. The store treats it like
                                  ALWAYS; the disk side keeps the files in memory */
} dkv_durability;

/* Called from time to time while a store opens: it has read `done_bytes` of about `all_bytes`. */
typedef void (*dkv_store_progress)(void *user, uint64_t done_bytes, uint64_t all_bytes);

typedef struct dkv_store_options {
    const char *cluster;         /* stored in a new store, compared with that of an old one */
    uint64_t cluster_id;         /* likewise; see dkv_cluster_map */
    const char *node_id;         /* likewise */
    uint64_t run_id;             /* random, not 0: identifies this run, see dkv_position */
    uint64_t new_store_id;       /* random, not 0; becomes the store id if the directory is new */
    uint64_t secret;             /* random, and never told to anybody; see dkv_origins */
    uint8_t feature_level;       /* the highest one that the node supports: a new store promises it,
                                    and one that has promised more is refused. 0: a new store
                                    promises nothing, and any other one is opened */
    uint32_t segment_bytes;      /* a segment is sealed at this size; 0 = 64 MiB; at least 64 KiB */
    uint32_t segments_max;       /* 0 = as many as possible; tests lower it */
    bool merge_at_once;          /* no rule 3 of merge.h, so that tests with few keys see copies */
    uint64_t unsynced_max_bytes; /* limit of applied, unsynced bytes; 0 = 64 MiB */
    dkv_durability durability;
    uint32_t interval_ms;        /* 1 to DKV_INTERVAL_MAX_MS; only with INTERVAL */
    uint64_t boot_id;            /* changes with each boot of the machine; 0: unknown */
    size_t cache_bytes;          /* memory for recently read records; 0: no cache */
    uint32_t read_jobs_max;      /* reads that wait for the disk at once; 0 = DKV_READ_JOBS_MAX */
    uint64_t scrub_bytes_per_s;  /* maximum read rate of scrub, see scrub.h; 0 = 8 MiB */
    uint32_t scrub_interval_ms;  /* pause between two scrub passes; 0 = one day */
    dkv_store_progress progress; /* may be NULL */
    void *progress_user;
    /* Performs a READ with `only_cached` at any time, on the disk of dkv_store_open. May be NULL.
     */
    dkv_disk_run read_cached;
} dkv_store_options;

/* The result of opening a store. */
typedef struct dkv_store_report {
    bool created;        /* the directory was empty, so the store is new */
    bool clean;          /* the last stop was clean, and the log is as it was then */
    uint64_t records;    /* live records, including tombstones */
    uint64_t torn_bytes; /* removed from the end of the log: writes that were never confirmed */
    uint64_t damaged_records; /* damaged or unreadable places in the log, apart from the torn tail.
                                 Each of them may have held several confirmed records */
    bool machine_stopped; /* the machine stopped in INTERVAL mode: the last confirmed writes may be
                             lost. Counted in damaged_records too */
} dkv_store_report;

/* Opens a store. Performs each disk job immediately with `run`: recovers the log, removes a torn
 * tail, makes the recovered records durable and starts a new segment. The caller owns *out.
 * PRECONDITION if the directory belongs to another cluster or node; PROTOCOL for an unknown format
 * version; NO_SPACE and IO from the disk; NO_MEMORY. If opening fails, a later attempt can still
 * succeed: nothing that it needs has changed. */
int dkv_store_open(const dkv_store_options *options, dkv_disk_run run, void *disk, dkv_store **out,
                   dkv_store_report *report);

/* Closes the store: writes everything that waits and marks the stop as clean. Performs each job
 * immediately with `run`; no other job may be in flight. If this is not called, nothing is lost. */
int dkv_store_close_clean(dkv_store *store, dkv_disk_run run, void *disk);

/* Frees the memory only. Jobs in flight must not be returned afterwards. Accepts NULL. */
void dkv_store_del(dkv_store *store);

/* The store id: random, never 0, chosen when the directory was created. */
uint64_t dkv_store_id(const dkv_store *store);

/* How far the durable log has come. While the store is open, this never goes back. */
dkv_position dkv_store_position(const dkv_store *store);

/* The run before this one; 0: there was none. Call it before any dkv_store_accept_loss. */
uint64_t dkv_store_former_run(const dkv_store *store);

/* The latest run that may have published messages (pubsub/broadcast.h), or else the store's id. */
uint64_t dkv_store_publisher(const dkv_store *store);

/* Makes this run the publisher. It needs no free space. */
void dkv_store_mark_publisher(dkv_store *store);

/* Whether that is durable. No event reports it. */
bool dkv_store_is_marked(const dkv_store *store);

/* Whether the log still reaches this position, which a peer remembers. If not, the store was
 * restored from an old copy, or its end was lost. */
bool dkv_store_has_reached(const dkv_store *store, dkv_position position);

/* From now on, the log counts as having reached this position: the node knows about the loss. This
 * is durable together with the facts that are set in the same step. */
void dkv_store_accept_loss(dkv_store *store, dkv_position position);

/* ---- writing ---- */

/* What the store had of a key when a record was applied. */
typedef struct dkv_store_applied {
    dkv_key_hash hash; /* of the key */
    bool is_stored;    /* the store had no newer record, nor this one */
    bool is_same;      /* the store had this record already, and no newer one */
    dkv_held held;
    dkv_version newer; /* the stored version, unless the record is DKV_HELD; with DKV_HLC_WEAK if
                          this or another newer version, replaced by now, was a weak one */
} dkv_store_applied;

/* Applies a record. The newest version of a key wins; an older or equal one is dropped, but still
 * confirmed. dkv_store_peek and dkv_store_read see the record at once. After each successful call,
 * exactly one event DKV_STORE_DURABLE with this cookie follows, when the record is as durable as
 * the store's durability option requires.
 *
 * Errors, after which nothing has changed and no event follows: BUSY (too many bytes are not
 * synced), NO_SPACE (the disk is full, see dkv_store_retry), IO (a disk job failed), INVALID
 * (limits of model/record.h), DATA_LOSS (the same version has other contents), NO_MEMORY,
 * DKV_LACKS_PAGES (pages.h). `out` may be NULL. */
int dkv_store_apply(dkv_store *store, const dkv_record *record, uint64_t cookie,
                    dkv_store_applied *out);

/* The event DKV_STORE_DURABLE with `cookie` follows when all records so far are confirmed. BUSY,
 * NO_MEMORY. */
int dkv_store_await(dkv_store *store, uint64_t cookie);

/* The record of this key was just applied, and will soon be read. */
void dkv_store_keep_in_cache(dkv_store *store, dkv_key_hash hash);

/* Whether records that are applied from now on may wait for others before they are written, for up
 * to DKV_PATIENCE_NS, so that most of them need no sync of their own. */
void dkv_store_let_wait(dkv_store *store, bool may_wait);

/* 0 if a new write of this kind and size may start now, else BUSY or NO_SPACE. dkv_store_apply
 * itself fails only at twice these limits, so that a write that has started on several nodes does
 * not fail halfway because of other new writes. Values fail with NO_SPACE when the disk has room
 * for about four segments or less, tombstones later. So a full disk can be freed by deleting keys;
 * see space.h. The same happens when the log has almost DKV_SLOTS_MAX segments. */
int dkv_store_admits(const dkv_store *store, dkv_kind kind, size_t record_bytes);

/* The same for a write that may use a part of the reserve. */
int dkv_store_admits_use(const dkv_store *store, dkv_use use, size_t record_bytes);

/* The first use for which the disk has space; READ if it has none for the others. */
dkv_use dkv_store_first_use(const dkv_store *store);

/* Whether the index has records with this origin of versions, or had fewer than `most` origins
 * since the start. */
bool dkv_store_admits_origin(const dkv_store *store, uint64_t origin, size_t most);

/* Limits the memory of the index; 0: no limit. */
void dkv_store_limit_index(dkv_store *store, uint64_t max_bytes);

/* 0 if a new write of this key may start: the store has the key, or the index has room for another
 * one. Otherwise NO_MEMORY. dkv_store_apply ignores this limit: a write that has started on other
 * nodes must not fail halfway. */
int dkv_store_admits_key(const dkv_store *store, dkv_key_hash hash);

/* An index gives memory back only when most of its keys have gone. So it is not full, whatever its
 * size, while it has fewer keys than always fit into the limit. */
bool dkv_store_index_is_full(const dkv_store *store);

/* Whether the index has half of its limit. */
bool dkv_store_index_is_half_full(const dkv_store *store);

/* Those of keys and pages. An anchor (pages.h) counts as several. */
uint64_t dkv_store_index_entries(const dkv_store *store);

/* Only the horizon frees entries, and it waits until the replicas are identical. So a full index
 * has a reserve for some new keys. The reserve counts entries, because the same keys take 36 to 48
 * bytes each on different nodes. Each use may go further than the one before it. */
typedef enum dkv_reserve {
    DKV_RESERVE_DECISION, /* decisions and receipts of transactions */
    DKV_RESERVE_TAKE,     /* see model/use.h, like the next one */
    DKV_RESERVE_FINISH,
    DKV_RESERVE_REPAIR,  /* keys that other replicas have taken without this one */
    DKV_RESERVE_STARTED, /* writes that have started on other nodes */
} dkv_reserve;

/* Whether the index has room for another key for this use, even if it is full. */
bool dkv_store_has_reserve(const dkv_store *store, dkv_reserve use);

/* For the decisions of a write, and for pages that replace others. */
static inline dkv_reserve dkv_reserve_of(dkv_use use) {
    if (use < DKV_USE_TAKE) return DKV_RESERVE_DECISION;
    return use == DKV_USE_TAKE ? DKV_RESERVE_TAKE : DKV_RESERVE_FINISH;
}

/* Whether a write may add a key or an item although an index is full: this one, or a peer's. */
bool dkv_store_index_admits_use(const dkv_store *store, dkv_use use);

/* Whether a full disk keeps records in memory only (append.h, rule 6). Comparisons count them, but
 * a restart loses them. */
bool dkv_store_has_unwritten(const dkv_store *store);

/* Whether the store may refuse a large value for lack of disk space. */
bool dkv_store_is_almost_full(const dkv_store *store);

/* Retries the writes that failed for lack of disk space, and asks the disk how much is free. Call
 * this from time to time, for example every second, while the store is almost full: somebody may
 * have freed some space. Merge calls it automatically when it has removed a segment. */
void dkv_store_retry(dkv_store *store);

/* Only asks the disk. Otherwise an idle store would not notice that other programs fill it. */
void dkv_store_ask_space(dkv_store *store);

/* Replaces the facts: a few bytes that the node stores beside its records (the store ids of its
 * peers, in-sync states). INVALID above DKV_FACTS_MAX. The event DKV_STORE_DURABLE with `cookie`
 * follows when they are durable. */
int dkv_store_set_facts(dkv_store *store, dkv_slice facts, uint64_t cookie);

/* The current facts; empty in a new store. Borrows until the next dkv_store_set_facts. */
dkv_slice dkv_store_facts(const dkv_store *store);

/* What the store remembers about feature levels. Set them in the same step as the facts to which
 * they belong: both become durable together. */
dkv_features dkv_store_features(const dkv_store *store);
void dkv_store_set_features(dkv_store *store, dkv_features features);

/* The node may have promised to vote only for versions after this time (replica/promises.h), in
 * this run or an earlier one. Versions with DKV_HLC_FAR have a time of their own (`is_far`). */
dkv_hlc dkv_store_promised(const dkv_store *store, bool is_far);

/* Moves this time forward. The event DKV_STORE_DURABLE with `cookie` follows when that is durable.
 * NO_MEMORY, BUSY. */
int dkv_store_set_promised(dkv_store *store, bool is_far, dkv_hlc upto, uint64_t cookie);

/* Moves it back to `upto`, if it is later. Only right before dkv_store_close_clean, which writes
 * it. */
void dkv_store_limit_promised(dkv_store *store, bool is_far, dkv_hlc upto);

/* ---- reading ---- */

/* The latest time of the records that the store has had since it was opened, except those with
 * DKV_HLC_FAR; 0: there was none. */
dkv_hlc dkv_store_newest(const dkv_store *store);

/* Search the versions that newer ones have replaced, and keep more of them; see replaced.h. */
struct dkv_replaced_search;
bool dkv_store_recall(const dkv_store *store, dkv_key_hash hash,
                      const struct dkv_replaced_search *search, dkv_version *out);
void dkv_store_recall_more(dkv_store *store, bool is_on);

/* The index entry of a key. */
typedef struct dkv_store_entry {
    dkv_version version;
    dkv_kind kind;
    uint8_t database;
    bool names_pages;   /* see pages.h */
    uint32_t len_bytes; /* length of the record in the log */
    bool durable;       /* the record is confirmed, or would be if it were applied again */
} dkv_store_entry;

/* Finds the newest version of the key with this hash. NOT_FOUND if there is none. Does no I/O. */
int dkv_store_peek(const dkv_store *store, dkv_key_hash hash, dkv_store_entry *out);

/* Finds the newest record of `key` if it is in memory. *out borrows until the next call that
 * changes the store. False does not mean that there is none. */
bool dkv_store_find(dkv_store *store, dkv_slice key, dkv_key_hash hash, dkv_record *out);

/* The same, but it also takes a small record from the kernel's cache, without waiting. This counts
 * as a change of the store, because the record replaces others in the store's cache. */
bool dkv_store_fetch(dkv_store *store, dkv_slice key, dkv_key_hash hash, dkv_record *out);

/* Starts to read the newest record of `key`. Copies `key`; if it is empty, reads the key with this
 * hash. After each successful call, exactly one event DKV_STORE_READ with this cookie follows. Its
 * err is 0, with the record (which may be a tombstone), or DATA_LOSS if the record is damaged or
 * belongs to another key, IO, NO_MEMORY, or CANCELLED, see dkv_store_set_is_wanted. Errors without
 * an event: NOT_FOUND if the index has no such key, BUSY if too many reads are in flight,
 * NO_MEMORY.
 *
 * A read, merge or scrub may find that a record is damaged. (Scrub reads the whole log in the
 * background from time to time. It also counts a record as damaged if reading it has failed with IO
 * for a minute.) The store then removes the record from its index and reports its token in the
 * event DKV_STORE_DAMAGED. The same version can be applied again. Until then the store is not in
 * sync for this token, because it no longer knows the key. */
int dkv_store_read(dkv_store *store, dkv_slice key, dkv_key_hash hash, uint64_t cookie);

/* Whether somebody still waits for the read with this cookie. */
typedef bool (*dkv_read_is_wanted)(void *user, uint64_t cookie);

/* A read that has to wait for the disk may no longer be needed when its turn comes. The store then
 * asks `is_wanted`, during dkv_store_next_job, and ends the read with CANCELLED instead of reading.
 * NULL: every read is wanted. */
void dkv_store_set_is_wanted(dkv_store *store, dkv_read_is_wanted is_wanted, void *user);

/* Reads the newest record of the key with this hash immediately with `run` and changes nothing in
 * the store; for tools that inspect a store. *out borrows from `bytes`. NOT_FOUND, DATA_LOSS, IO,
 * NO_MEMORY. */
int dkv_store_read_now(const dkv_store *store, dkv_key_hash hash, dkv_disk_run run, void *disk,
                       dkv_buf *bytes, dkv_record *out);

/* The number and digest of the records in the token range [first, last], computed in O(log n). If
 * two stores hold the same records in a range, their digests are equal. The digest covers the hash,
 * version and kind of each record, not its value. */
typedef struct dkv_store_range {
    uint64_t records;
    dkv_digest digest;
} dkv_store_range;

dkv_store_range dkv_store_digest(const dkv_store *store, uint64_t first, uint64_t last);

/* Finds the first index entry at or after `from`, to iterate over the index in order. NOT_FOUND at
 * the end. */
int dkv_store_next(const dkv_store *store, dkv_key_hash from, dkv_key_hash *hash,
                   dkv_store_entry *entry);

/* Drops at most `max` records with tokens in [first, last], because other nodes have these keys
 * now, and returns their number. Merge frees their space later. A short time after this, they do
 * not return even if the machine stops. */
size_t dkv_store_forget(dkv_store *store, uint64_t first, uint64_t last, size_t max);

/* Moves the horizon of each token to the given one: all replicas were identical for all versions up
 * to it. For these versions, a missing key is the same as a deleted one. So the store forgets, in
 * small steps and for good, all tombstones up to the horizon, and the values up to it that have
 * expired by its time. The caller guarantees that the horizons are durable and never go back, and
 * sets them again after each start. Until then, some of these records may be there again. See
 * sweep.h. After NO_MEMORY, call it again. */
int dkv_store_set_horizons(dkv_store *store, const dkv_horizons *horizons);

/* Whether a value may expire after this time, in ms since 1970. */
bool dkv_store_expires_after(const dkv_store *store, uint64_t time_ms);

/* Whether the log has values that had expired by this time. They may have been replaced since. */
bool dkv_store_has_expired(const dkv_store *store, uint64_t time_ms);

/* Whether the store has tombstones, or values that expire after the earliest horizon. */
bool dkv_store_awaits_horizon(const dkv_store *store);

/* ---- records of transactions that have not ended (dkv_type_is_unfinished) ---- */

typedef struct dkv_unfinished {
    dkv_key_hash hash;
    dkv_version version;
} dkv_unfinished;

/* Returns owned an array of those that were applied since the last call, or that recovery or scrub
 * has read. They may have been replaced since. */
dkv_buf dkv_store_take_unfinished(dkv_store *store);
bool dkv_store_has_unfinished(const dkv_store *store);

/* If this is still the newest record of its key, lists it for the next call, and returns true. */
bool dkv_store_note_unfinished(dkv_store *store, dkv_unfinished record);

/* ---- disk and events ---- */

/* Tells the store the current time. Call it before dkv_store_next_job; DKV_DURABILITY_INTERVAL and
 * scrub need it. */
void dkv_store_tick(dkv_store *store, int64_t now_ns);

/* When the next tick is due; INT64_MAX: no tick is needed. */
int64_t dkv_store_next_timer(const dkv_store *store);

/* The next job to perform, or NULL. The job belongs to the store; return it with
 * dkv_store_job_done. Call this once after each batch of applies, so that the batch is written
 * together. */
dkv_disk_job *dkv_store_next_job(dkv_store *store);

/* Returns a job after it was performed; job->err is its result. */
void dkv_store_job_done(dkv_store *store, dkv_disk_job *job);

typedef enum dkv_store_event_kind {
    DKV_STORE_DURABLE,  /* the apply or set_facts with `cookie` is confirmed, or failed with err */
    DKV_STORE_READ,     /* the read with `cookie` has ended */
    DKV_STORE_SEARCHED, /* the search with `cookie` has ended, see search.h */
    DKV_STORE_FAILED,   /* the process must exit. IO: a write or SYNC failed, and nothing is
                           guaranteed. PROTOCOL: see dkv_store_unknown */
    DKV_STORE_DAMAGED,  /* a damaged record was lost; `cookie` is the token of its key, or 0 if
                           memory was short */
    DKV_STORE_SCRUBBED, /* a scrub pass has ended and has read every record */
    DKV_STORE_UNREADABLE, /* too much of the log is unreadable, so no more records are given up;
                             reported once per scrub pass */
} dkv_store_event_kind;

typedef struct dkv_store_event {
    dkv_store_event_kind kind;
    int err;
    uint64_t cookie;
    dkv_record record; /* READ with err 0; borrows until the next event is taken */
} dkv_store_event;

bool dkv_store_next_event(dkv_store *store, dkv_store_event *out);

/* The record of a later version that a read, merge or scrub has met. The store cannot tell what the
 * record means for other keys, so it leaves the record as it is, and does nothing more. Borrows. */
const dkv_unknown *dkv_store_unknown(const dkv_store *store);

/* ---- statistics ---- */

typedef struct dkv_store_stats {
    uint64_t records;            /* live records, including tombstones */
    uint64_t tombstones;         /* of these records */
    uint64_t waiting_tombstones; /* of these, above the horizon; an estimate while the store removes
                                    the others */
    uint64_t live_bytes;         /* size of the live records in the log */
    uint64_t log_bytes;          /* size of all segments */
    uint64_t index_bytes;        /* size of the index in memory */
    uint64_t index_used_bytes;   /* without the memory that deleted keys have left behind */
    uint64_t index_limit_bytes;  /* 0: none */
    uint64_t disk_used_bytes;    /* by all programs; 0 if the disk does not say it */
    uint64_t disk_limit_bytes;   /* from this use on, values are refused; 0: not known */
    uint64_t pages;              /* in the index, also dead ones that await their sweep */
    uint64_t swept_pages;        /* since opening */
    uint64_t unsynced_bytes;     /* applied, not yet synced */
    uint64_t unconfirmed_bytes;  /* applied, not yet confirmed */
    uint32_t segments;
    bool full;                /* values are refused with NO_SPACE */
    bool index_full;          /* new keys are refused with NO_MEMORY */
    uint64_t damaged_records; /* found while opening and since then */
    uint64_t merged_bytes;    /* copied by merge since opening */
    uint64_t syncs;           /* since opening */
    uint64_t scrub_passes;    /* complete passes since opening */
    uint64_t scrubbed_bytes;  /* read by scrub since opening */
} dkv_store_stats;

void dkv_store_stats_get(const dkv_store *store, dkv_store_stats *out);

/* That of its options. */
dkv_durability dkv_store_durability(const dkv_store *store);

/* The live records of a database without its tombstones, expired or not. Takes constant time. */
uint64_t dkv_store_values(const dkv_store *store, uint8_t database);

#endif
