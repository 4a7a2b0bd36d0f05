/* What a store knows about the pages of each token, see pages.h. */
#ifndef DKV_STORE_ANCHORS_H
#define DKV_STORE_ANCHORS_H

#include "base/map.h"
#include "base/timers.h"
#include "model/record.h"

/* The part of an anchor that belongs to heal/sweeps.c. It begins as zeros. */
typedef struct dkv_anchor_sweep {
    dkv_timer timer;
    int64_t swept_ns;                /* when the last sweep began; 0: there was none */
    int64_t yields_until_ns;         /* the next one is due, but lets a walk go on; 0: no */
    int64_t demanded_ns;             /* one must begin at this time or later, and end; 0: no */
    uint64_t mark;                   /* that the last one has taken */
    uint64_t kept_pages, kept_items; /* what it has found alive */
    uint64_t next_id;                /* it has removed the dead pages before this one */
    uint8_t phase;
    bool has_changed; /* since it began */
    bool has_failed_to_mend;
} dkv_anchor_sweep;

/* Each token with pages, or with a record that names some, has one. */
typedef struct dkv_anchor {
    dkv_anchor_sweep sweep;
    uint64_t token;
    uint64_t mark; /* the current one; odd. Spared pages have the next number */
    uint64_t n_pages;
    uint64_t n_kept;     /* of these: marked or spared */
    uint64_t items;      /* dkv_roots_items of the latest record; 0 also if it is not known */
    uint64_t end_ms;     /* of that record; 0: none, or not known */
    uint64_t bytes;      /* in the pages of that record, or of the last one that had any */
    dkv_version vouched; /* the record with this version would be whole, by rule 2 of pages.h */
    uint32_t walks;      /* that are fetching its pages */
    uint32_t stages;     /* in flight, for which another node fetches its pages */
    uint32_t entries;    /* about so many in the index are alive, with the anchor; 0: no record */
    uint8_t database;    /* of the record */
    bool has_hole;       /* a record may lack a page */
    bool is_listed;      /* in dkv_anchors.changed */
    struct dkv_anchor *next;
} dkv_anchor;

#define DKV_ANCHOR_BYTES (sizeof(dkv_anchor) + 64) /* with its places in the map and in a heap */

/* All zero is a valid empty table. */
typedef struct dkv_anchors {
    dkv_map by_token;
    dkv_anchor *changed; /* a list of those whose pages or records have changed */
    uint64_t n_holes;
    /* The sums of the anchors with a record by database, and of the others (usage.h): */
    uint64_t bytes[DKV_DATABASE_RESERVED + 1], entries[DKV_DATABASE_RESERVED + 1];
    uint64_t orphaned_bytes;
} dkv_anchors;

void dkv_anchors_free(dkv_anchors *anchors);

static inline dkv_anchor *dkv_anchors_find(const dkv_anchors *anchors, uint64_t token) {
    return anchors->by_token.len ? dkv_map_get(&anchors->by_token, token) : NULL;
}

/* The same, but makes a missing anchor. NULL: there is no memory. */
dkv_anchor *dkv_anchors_get(dkv_anchors *anchors, uint64_t token);

/* Lists the anchor as changed. */
void dkv_anchors_touch(dkv_anchors *anchors, dkv_anchor *anchor);

/* Takes an anchor from that list; NULL: it is empty. */
dkv_anchor *dkv_anchors_next_changed(dkv_anchors *anchors);

/* A key of the token has got this record, or has lost its record (NULL). */
void dkv_anchors_note_record(dkv_anchors *anchors, dkv_anchor *anchor, const dkv_record *record);

/* Only sets what the anchor says about its record. After a start, it does not know that yet. */
void dkv_anchors_measure(dkv_anchors *anchors, dkv_anchor *anchor, const dkv_record *record);

/* Takes a new mark, so that no page counts as marked or spared. */
void dkv_anchor_renew_mark(dkv_anchor *anchor);

/* Sets has_hole. Each hole renews the mark. */
void dkv_anchors_set_hole(dkv_anchors *anchors, dkv_anchor *anchor, bool has_hole);

/* Frees an anchor that is not listed, and has no hole and no timer. */
void dkv_anchors_remove(dkv_anchors *anchors, dkv_anchor *anchor);

#endif
