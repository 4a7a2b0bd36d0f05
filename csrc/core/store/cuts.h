/* A *cut* is the content of a store at one place of its log, for a snapshot (snapshot/snapshot.h).
 * It exists only in memory, and nothing is written for it.
 *
 * Rules:
 * 1. When an index gives up a location before the cut, the entry moves to an index of the cut. So
 *    the cut consists of these entries, and of the live ones before it. It keeps tombstones and
 *    expired values too, so the horizon goes on.
 * 2. The same holds for pages. Those of a root lie before it in the log, so the cut has them all.
 * 3. A segment that began before a cut is *pinned*. Merge does not choose it or remove it, and does
 *    not count it as being behind. Searches read its lists even if it has no live records.
 * 4. A cut is *lost* when the cuts take an eighth of the index's limit, or when merge needs one of
 *    its segments, because that is damaged or because the disk will soon be full.
 * 5. For backups, a cut also indexes the live entries that came *later*. So the sum of a range is
 *    live - later + kept. When memory is short, cuts give up their sums before any is lost. */
#ifndef DKV_STORE_CUTS_H
#define DKV_STORE_CUTS_H

#include "store/index.h"
#include "store/segments.h"
#include "store/store.h"

#define DKV_CUTS_MAX 4u
#define DKV_CUT_PAGE_MAX 128u

typedef struct dkv_cut dkv_cut;

/* While the store *holds*, it begins no job for its log. So it confirms no later record. */
void dkv_store_hold(dkv_store *store, bool holds);

/* Makes a cut at the end of the log. End it before the store is freed. NULL: it has
 * DKV_CUTS_MAX, or memory is short. */
dkv_cut *dkv_store_cut(dkv_store *store);
void dkv_store_end_cut(dkv_store *store, dkv_cut *cut);

/* The number of cuts that are not lost. */
unsigned dkv_store_cuts(const dkv_store *store);

/* Rule 4. Nothing can be read from such a cut. */
bool dkv_cut_is_lost(const dkv_cut *cut);

/* Copies all entries from `from` to *upto, which it sets, in order. Returns their number, which may
 * be 0 before the end. At the end, *upto is the last of all hashes. */
size_t dkv_cut_page(const dkv_store *store, const dkv_cut *cut, dkv_key_hash from,
                    dkv_index_entry out[DKV_CUT_PAGE_MAX], dkv_key_hash *upto);

bool dkv_cut_find(const dkv_store *store, const dkv_cut *cut, dkv_key_hash hash,
                  dkv_index_entry *out);

/* As dkv_store_read. */
int dkv_cut_read(dkv_store *store, const dkv_cut *cut, dkv_key_hash hash, uint64_t cookie);

/* Finds a page of the store or of this cut. `name` is its token and its id. */
bool dkv_cut_find_page(const dkv_store *store, const dkv_cut *cut, dkv_key_hash name,
                       dkv_index_entry *out);

/* As dkv_store_read, for a record or page that was just found. It does not enter the cache. */
int dkv_cut_read_found(dkv_store *store, const dkv_index_entry *entry, uint64_t cookie);

/* Rule 5: as dkv_index_saved. False if the cut has given up its sums. */
bool dkv_cut_sum(const dkv_store *store, const dkv_cut *cut, uint64_t first, uint64_t last,
                 dkv_saved_sum *out);

/* ---- private to the store ---- */

/* All zero is valid. */
typedef struct dkv_cuts {
    dkv_cut *all[DKV_CUTS_MAX]; /* those that are not lost, the oldest first */
    unsigned n;
    uint32_t pinned_upto;  /* the number of the last pinned segment; 0: there is none */
    uint64_t pinned_bytes; /* of these segments, at the latest cut */
    bool holds;
} dkv_cuts;

static inline bool dkv_cuts_pin(const dkv_cuts *cuts, const dkv_segment *segment) {
    return segment->number <= cuts->pinned_upto;
}

/* Rule 1: an index gives up this entry. Call it only if there are cuts. */
void dkv_cuts_keep(dkv_store *store, const dkv_index_entry *entry);

/* Rule 5: an index has got this entry. Call it after dkv_cuts_keep for the one that it replaces. */
void dkv_cuts_note(dkv_store *store, const dkv_index_entry *entry);

/* Whether a cut keeps a value of this key that the index has given up. */
bool dkv_cuts_have_value(const dkv_cuts *cuts, dkv_key_hash hash);

/* Finds a page that only a cut has. */
bool dkv_cuts_find_page(const dkv_cuts *cuts, dkv_key_hash hash, dkv_index_entry *out);

/* Rules 3 and 4: whether merge must leave the segment alone ... */
bool dkv_cuts_spare(const dkv_store *store, const dkv_segment *segment);

/* ... and, if not, that it takes the segment. */
void dkv_cuts_give_up(dkv_store *store, const dkv_segment *segment);

#endif
