/* The segments of the log in the running store. Each has a slot: a small number that the index
 * stores instead of the segment number. */
#ifndef DKV_STORE_SEGMENTS_H
#define DKV_STORE_SEGMENTS_H

#include <assert.h>

#include "model/disk.h"
#include "store/ends.h"
#include "store/key_list.h"
#include "store/location.h"
#include "store/log.h"

/* The file that lists the records of a segment. If a record is given up as damaged, its catalog
 * goes from TRUE to FALSE, then to TRUNCATED and EMPTY. Without a file, it is EMPTY at once. */
typedef enum dkv_catalog_state {
    DKV_CATALOG_NONE,      /* there is no file yet */
    DKV_CATALOG_TRUE,      /* the file exists and takes more runs */
    DKV_CATALOG_FALSE,     /* it may list a record that was given up */
    DKV_CATALOG_TRUNCATED, /* it was truncated, but this may not be durable */
    DKV_CATALOG_EMPTY,     /* it stays empty until the next start */
} dkv_catalog_state;

typedef struct dkv_segment {
    uint32_t number; /* of the file; never reused */
    uint32_t slot;
    uint32_t end;     /* bytes appended, on disk or still in memory */
    uint32_t written; /* bytes written to the file */
    uint32_t synced;  /* bytes that survive a power loss */
    uint32_t length;  /* upper limit of the file's length; zeros follow after `written` */
    bool created;
    bool dir_synced;
    bool sealed;      /* takes no more records */
    bool shortened;   /* by a TRUNCATE that was not synced yet */
    bool damaged;     /* it contains damage, so merge takes it first */
    bool suspect;     /* a READ of it has failed, so scrub checks it first */
    bool unreadable;  /* merge could not read all of it, and skips it until scrub has checked it */
    bool copied;      /* merge has copied its valid records, so those left in the index are lost */
    bool unremovable; /* a REMOVE of it has failed for good, or it holds records that this program
                         does not know: kept until the next start */
    dkv_catalog_state catalog; /* see catalogs.h */
    uint32_t catalog_bytes;    /* of complete runs in the file */
    dkv_key_lists lists;       /* in the catalog */
    uint32_t first;            /* where its PRESENT record ends; 0: unknown */
    uint64_t base;             /* log position of its first byte, see append.h */
    struct dkv_segment *next;  /* the segment after this one, while this one is not durable */

    uint64_t live_bytes;        /* of records that the index refers to */
    uint64_t last_replaced_at;  /* log position after the latest record that replaced one here */
    uint64_t removed_at;        /* log position after its REMOVED record; 0: none yet */
    uint64_t lent_bytes;        /* that merge has copied from it, see space.h */
    uint64_t guard_bytes;       /* of guards, see guards.h */
    uint32_t guards_upto;       /* they cover older values in segments up to this one */
    uint32_t older_upto;        /* no segment after this one has older values of its keys; usually
                                   this is the segment before it, but see guards.h */
    uint32_t dead_values;       /* values to which the index does not refer */
    uint32_t overwritten_bytes; /* of the dead ones, see rule 3 of tidy.h */
    bool has_dead_pages;
    bool is_condemned; /* merge takes it, however little is dead: see rewrite.h */
    bool had_guards;
    bool recovered; /* it is from an earlier run */
    dkv_ends ends;  /* when its values expire */
    dkv_ends held;  /* the same for values that had expired by the latest horizon, but had to
                       stay because a member is away */
    uint32_t reads_in_flight; /* READ jobs and queued reads */
} dkv_segment;

/* All zero is valid and empty. */
typedef struct dkv_segments {
    dkv_segment **by_slot; /* NULL: the slot is free */
    uint32_t slots;        /* length of by_slot */
    uint32_t count;
    uint32_t most;        /* segments that there may be; 0 = DKV_SLOTS_MAX */
    uint32_t last_number; /* the highest number ever used */
    uint64_t live_bytes;
    uint64_t guard_bytes;
    uint64_t log_bytes;        /* of all segments, including headers and dead records */
    uint64_t unreadable_bytes; /* of segments that merge could not read */
    uint32_t emptied;          /* sealed segments without live bytes */
} dkv_segments;

/* How many more segments can be added. */
static inline uint32_t dkv_segments_left(const dkv_segments *segments) {
    uint32_t most = segments->most ? segments->most : DKV_SLOTS_MAX;
    return most > segments->count ? most - segments->count : 0;
}

/* Adds a new segment in a free slot. NO_SPACE: too many segments; NO_MEMORY. */
int dkv_segments_add(dkv_segments *segments, uint32_t number, dkv_segment **out);

/* Initialises a new segment from an existing file of `end` bytes: sealed and durable. */
void dkv_segments_adopt(dkv_segments *segments, dkv_segment *segment, uint32_t end);

/* Makes an adopted segment writable again. */
void dkv_segments_unseal(dkv_segments *segments, dkv_segment *segment);

/* Shortens an adopted segment to its first `end` bytes. */
void dkv_segments_cut(dkv_segments *segments, dkv_segment *segment, uint32_t end);

/* Removes the segment and frees it. */
void dkv_segments_drop(dkv_segments *segments, dkv_segment *segment);

void dkv_segments_free(dkv_segments *segments);

static inline dkv_segment *dkv_segments_at(const dkv_segments *segments, uint32_t slot) {
    return segments->by_slot[slot];
}

/* Seals the segment: it takes no more records. */
void dkv_segments_seal(dkv_segments *segments, dkv_segment *segment);

/* Adds `len_bytes` to the length of the segment. */
void dkv_segments_grow(dkv_segments *segments, dkv_segment *segment, uint32_t len_bytes);

/* Counts the record at `location` as live, because the index now refers to it. */
void dkv_segments_add_live(dkv_segments *segments, uint64_t location);

/* Counts the record at `location` as dead, because the index no longer refers to it. The record
 * that replaced it ends at log position `replaced_at`. */
void dkv_segments_remove_live(dkv_segments *segments, uint64_t location, uint64_t replaced_at);

/* Counts the record at `location` as dead, if it is a value or a page. The index never referred to
 * it. */
void dkv_segments_add_dead(dkv_segments *segments, uint64_t location);

/* The record at `location`, to which the index does not refer, is a guard. It covers older values
 * as far as `upto`, but not beyond older_upto of its segment. */
void dkv_segments_add_guard(dkv_segments *segments, uint64_t location, uint32_t upto);

/* The record at `newer` covers the one at `older`, although that comes later in the log. */
void dkv_segments_cover_later(dkv_segments *segments, uint64_t newer, uint64_t older);

/* The guards of the segment are no longer needed, or they were copied. */
void dkv_segments_drop_guards(dkv_segments *segments, dkv_segment *segment);

/* Merge cannot read the segment, and skips it until scrub has read it. */
void dkv_segments_mark_unreadable(dkv_segments *segments, dkv_segment *segment);
void dkv_segments_mark_readable(dkv_segments *segments, dkv_segment *segment);

static inline dkv_disk_file dkv_segment_file(const dkv_segment *segment) {
    assert(segment);
    return (dkv_disk_file){.kind = DKV_FILE_SEGMENT, .number = segment->number};
}

#endif
