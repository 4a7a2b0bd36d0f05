/* Merge frees the space of dead records. It chooses a sealed segment of which more than half is
 * dead (the victim), starting with the one that has the largest dead part. It copies the live
 * records to the tail of the log, with their versions, and removes the segment when no live record
 * is left in it. While the disk has little space, a smaller dead part is enough, but the copy must
 * leave the last space to recovery (space.h).
 *
 * Merge also removes the values that have expired at the horizon (dkv_store_set_horizons), together
 * with their index entries. Segments say when their values expire, so that merge counts these bytes
 * as dead. If too little of a segment is dead, but 1 / DKV_MERGE_EXPIRED_PART has expired, merge
 * only reads it and removes these index entries. While a member is away, the expired values in its
 * shares stay until the earliest horizon has passed their end, too.
 *
 * Rules:
 * 1. A segment is removed only if every record that replaced one of its records is durable, no READ
 *    of it is in flight, and its REMOVED record is durable. On a full disk, merge does not wait for
 *    the REMOVED record. A crash at that moment makes the segment count as lost, which costs a
 *    comparison with the other replicas, but no data. Also, no segment is removed before all damage
 *    found so far is recorded in META, because the removed segment may be the only other evidence.
 *    For segments that have had guards, see guards.h.
 * 2. Merge reads at most DKV_MERGE_PACE bytes for each byte that is applied, in pieces of
 *    DKV_MERGE_PIECE_BYTES, one at a time. This keeps the log below about twice its live bytes. If
 *    merge falls behind nevertheless, it reads without a pause, and new writes fail with BUSY
 *    (see below). It also reads without a pause while the disk has little space
 *    (space.h), and it waits while there is none at all. When the horizon has moved, merge may also
 *    read a piece every DKV_MERGE_REST_MS, until nothing more is worth reading.
 *    On a disk with a high latency, small pieces cannot keep up with large writes. So once merge is
 *    almost behind, it reads larger ones, and may then exceed its pace.
 * 3. If clients write the same keys again and again, a segment soon has no live records, and is
 *    removed without being read. So merge leaves one of the newest segments alone if only a small
 *    part of it is still live. It does not wait if it is behind, if the disk has little space,
 *    after dkv_merge_hurry, or while the log has guards, which dead values hold back.
 * 4. When keys move to other nodes, a little of every segment dies, and operators expect that space
 *    back. So after dkv_store_compact (moves.h), a small dead part is enough in the segments that
 *    existed then. Merge reads them about as fast as keys move, without waiting for writes.
 * 5. About once an hour, less is enough in all segments: see tidy.h.
 * 6. An operator can have every segment with a dead value rewritten: see rewrite.h. */
#ifndef DKV_STORE_MERGE_H
#define DKV_STORE_MERGE_H

#include "store/guards.h"
#include "store/scan.h"
#include "store/segments.h"

#define DKV_MERGE_PIECE_BYTES 65536u /* about 400 small records: half a millisecond of work */
/* A large piece is 1 / this of a segment. Its limit keeps each step short, and its copies far below
 * the limit of unconfirmed bytes. */
#define DKV_MERGE_LARGE_PIECES 64u
#define DKV_MERGE_LARGE_PIECE_MAX (1u << 20)
#define DKV_MERGE_PACE 4u
#define DKV_MERGE_REST_MS 8u
#define DKV_MERGE_RETRY_MS 1000u /* after a REMOVE has failed, and while the index is full */
/* After a search without success, merge searches again when this many bytes for each segment were
 * applied. So the search costs little even with many segments. */
#define DKV_MERGE_SEARCH_BYTES 256u
/* If merge is behind or the disk has little space, it does not wait for so many writes: it searches
 * again after DKV_MERGE_REST_MS and this time for each segment. */
#define DKV_MERGE_SEARCH_NS 10000LL
/* Saved while merge has to wait. A burst of large values earns far more, so this limit does not
 * hold while the log is longer than rule 2 aims at. */
#define DKV_MERGE_CREDIT_MAX (16u * DKV_MERGE_PIECE_BYTES)
/* While space is low, merge takes a segment of which 1 / this is dead. Deletions can then free
 * space even if they are few and far between. */
#define DKV_MERGE_LEAST_PART 256u
#define DKV_MERGE_CACHES_PART 4u /* the same while only caches lack space (usage.h) */
#define DKV_MERGE_EXPIRED_PART 8u
#define DKV_MERGE_COMPACT_PART 16u /* rule 4: 1 / this of a segment must be dead ... */
#define DKV_MERGE_FILLING_PART 64u /* ... or 1 / this, if the disk is filling */
#define DKV_MERGE_COMPACT_REST_MS 2u
/* Segments smaller than this part of a new one are united while there are almost too many. The new
 * ones are fuller than that, so merge does not copy them again. */
#define DKV_MERGE_SMALL_PART 4u
/* Rule 3 concerns this many sealed segments, if less than 1 / DKV_MERGE_FEW_PART is live. */
#define DKV_MERGE_YOUNG_SEGMENTS 2u
#define DKV_MERGE_FEW_PART 4u
/* Merge is behind when the log is larger than this many times the live bytes plus this many
 * segments. */
#define DKV_MERGE_BEHIND_FACTOR 4u
#define DKV_MERGE_BEHIND_SEGMENTS 8u

struct dkv_store;

typedef struct dkv_merge {
    bool at_once;        /* see dkv_store_options */
    dkv_segment *victim; /* the segment being read; NULL: none */
    uint64_t expired_ms; /* not 0: merge only removes the index entries of the values in the victim
                            that have expired by this time */
    dkv_ends held;       /* ends of expired values that must stay, because a replica is away */
    uint32_t oldest;   /* the oldest segment with dead values when merge began to read the victim */
    bool has_gap;      /* the victim is damaged: guards may be lost */
    bool took_blocker; /* the last victim was a blocker, see guards.h; others take turns with it */
    dkv_scan scan;
    uint64_t credit;        /* bytes that merge may still read */
    uint64_t search_at;     /* log position at which merge may search for the next victim */
    int64_t search_ns;      /* when it searches at the latest if it has much to free */
    int64_t due_ns;         /* when it may read another piece; INT64_MAX: it needs credit */
    uint64_t merged_bytes;  /* copied since the store was opened */
    uint64_t excused_bytes; /* of the log: a sweep has just removed these pages (pages.h) */
    uint32_t compacts_upto; /* rule 4 applies to the segments up to this number ... */
    uint32_t compacts_part; /* ... of which 1 / this is dead */
    dkv_disk_job read_job;
    uint32_t read_asked;
    bool read_in_flight;
    dkv_segment *removing; /* the segment whose REMOVE is in flight */
    dkv_disk_job remove_job;
    int64_t retry_ns;      /* nothing is removed before this time, because a REMOVE failed; or 0 */
    bool removed_unsynced; /* the removal of a segment may not be durable ... */
    bool must_sync;  /* ... and must become so now: if the segment came back, it would bring dead
                        values back, because some of its guards were damaged */
    uint32_t n_held; /* segments without live records that had to stay, because of their guards */
    uint64_t checked_at; /* `durable` at the last search for segments to remove; UINT64_MAX: search
                            again */
} dkv_merge;

void dkv_merge_free(dkv_merge *merge);

/* Lets merge read more, because `bytes` were applied. */
void dkv_merge_add_credit(struct dkv_store *store, uint64_t bytes);

/* There may be something to free, because the horizon has moved, or guards are damaged. Merge does
 * not wait for writes. */
static inline void dkv_merge_hurry(dkv_merge *merge) {
    merge->due_ns = 0;
    merge->checked_at = UINT64_MAX;
}

/* True while merge is so far behind that dead records could fill the disk. The limits are `slack`
 * times those above. The pages of one sweep do not count, because they die all at once. */
bool dkv_merge_holds_writes_up(const struct dkv_store *store, unsigned slack);

/* The same for caches, which wait earlier. Merge then reads without a pause. */
bool dkv_merge_holds_caches_up(const struct dkv_store *store);

/* About how many bytes merge will free if nothing else is deleted. Looks at all segments. */
uint64_t dkv_merge_expected_bytes(const struct dkv_store *store);

dkv_disk_job *dkv_merge_next_job(struct dkv_store *store);
void dkv_merge_job_done(struct dkv_store *store, dkv_disk_job *job);

/* When merge may have something to do; INT64_MAX: it waits for no time. */
static inline int64_t dkv_merge_next_timer(const dkv_merge *merge) {
    bool retries_first = merge->retry_ns && merge->retry_ns < merge->due_ns;
    return retries_first ? merge->retry_ns : merge->due_ns;
}

static inline bool dkv_merge_is_job(const dkv_merge *merge, const dkv_disk_job *job) {
    return job == &merge->read_job || job == &merge->remove_job;
}

#endif
