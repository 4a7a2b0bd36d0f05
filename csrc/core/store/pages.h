/* The pages of large collections (model/tree.h) in a store.
 *
 * Pages are part of the value of their record. They have an index of their own, by token and id, so
 * digests, listings, guards and the horizon never see them. An entry has a *mark* in place of a
 * version, and each token has an *anchor* (anchors.h). Marks exist only in memory.
 *
 * A record is *whole* if all pages that it reaches are in the log before it. Rules:
 * 1. dkv_store_apply takes only whole records. It knows that a record is whole if the pages that it
 *    names are marked, or by rule 2.
 * 2. A round builds its record from a *base* and from new pages. If the store has the base, and
 *    gets all new pages, it marks these, and the record is whole. Otherwise they stay unmarked.
 * 3. Apart from that, a page is marked only after its children (heal/walk.h). So all pages below a
 *    marked one are present. They are marked too, or belong to a record that the token had when it
 *    took the mark.
 * 4. A start voids all marks, because dead pages return from the log without their children.
 * 5. Only a sweep (heal/sweeps.h) removes pages that are not damaged. It writes nothing. A removed
 *    page stays in the log until all records before its removal are durable, because a crash would
 *    bring back an earlier record.
 * 6. Recovery ignores a record that names pages if it lies behind a gap in the torn tail: the gap
 *    may have been one of its pages. Then the record before it counts.
 * 7. A damaged page is a *hole* of its token. That voids the marks, and turns rule 2 off until a
 *    walk has shown that the records are whole again.
 * 8. A page that is not marked may be *spared*: that says nothing about its children, but the sweep
 *    with the current mark leaves it. Each page is spared when it comes. */
#ifndef DKV_STORE_PAGES_H
#define DKV_STORE_PAGES_H

#include "base/err.h"
#include "model/page_list.h"
#include "store/anchors.h"
#include "store/store.h"

/* The error of dkv_store_apply for a record that is not known to be whole. */
#define DKV_LACKS_PAGES DKV_ERR_NOT_FOUND

/* Borrows for the life of the store. The store makes anchors; only sweeps remove them. */
dkv_anchors *dkv_store_anchors(dkv_store *store);

/* ---- writing ---- */

/* Whether a round can build on this version here: it is the key's record, it names pages, and the
 * token has no hole. After an import, a replica may have the flat form with the same version. */
bool dkv_store_has_base(const dkv_store *store, dkv_key_hash hash, dkv_version base);

/* Stores the new pages for `record` by rule 2, unless the store has this or a newer record. The
 * caller applies the record next. Errors as for dkv_store_add_page. */
int dkv_store_bring_pages(dkv_store *store, const dkv_record *record, dkv_version base,
                          dkv_new_pages pages);

/* Whether dkv_store_apply would fail with DKV_LACKS_PAGES. */
bool dkv_store_lacks_pages(const dkv_store *store, const dkv_record *record);

/* Appends a page, unless the store has it. With `marks`, the caller knows that its children are
 * marked. No event follows. BUSY, NO_SPACE and IO as for dkv_store_apply; NO_MEMORY also if the
 * index has no reserve for `use`. */
int dkv_store_add_page(dkv_store *store, uint64_t token, dkv_tree_page page, bool marks,
                       dkv_reserve use);

/* ---- reading ---- */

typedef struct dkv_page_entry {
    uint32_t len_bytes; /* of its record in the log; 0: the store lacks the page */
    bool is_marked;
} dkv_page_entry;

dkv_page_entry dkv_store_peek_page(const dkv_store *store, uint64_t token, uint64_t id);

/* The bytes of a page if they are in memory, otherwise none. Borrows until the store changes. */
dkv_slice dkv_store_find_page(const dkv_store *store, uint64_t token, uint64_t id);

/* The same with the kernel's cache, see dkv_store_fetch. */
dkv_slice dkv_store_fetch_page(dkv_store *store, uint64_t token, uint64_t id);

/* As dkv_store_read; dkv_store_page_of finds the page in the event. `is_for_run`: commands want
 * it, so it enters the cache, and may be one that only a cut has (cuts.h). */
int dkv_store_read_page(dkv_store *store, uint64_t token, uint64_t id, bool is_for_run,
                        uint64_t cookie);

/* The length of the record that this read would find; 0: none. */
uint32_t dkv_store_page_bytes(const dkv_store *store, uint64_t token, uint64_t id, bool is_for_run);

static inline dkv_tree_page dkv_store_page_of(const dkv_store_event *event) {
    return (dkv_tree_page){event->record.version.origin, event->record.value};
}

/* As dkv_store_read_now. */
int dkv_store_read_page_now(const dkv_store *store, uint64_t token, uint64_t id, dkv_disk_run run,
                            void *disk, dkv_buf *bytes, dkv_slice *out);

/* ---- marks, holes and dead pages ---- */

/* Whether the disk or the index refuses new values, or soon will. */
bool dkv_store_lacks_room(const dkv_store *store);

/* What a store has taken in so far, without the copies of merge. Only differences mean anything. */
typedef struct dkv_intake {
    uint64_t bytes;   /* of the log */
    uint64_t entries; /* of the index, including the pages that were swept since */
} dkv_intake;

dkv_intake dkv_store_intake(const dkv_store *store);

/* Whether a disk or an index that lacks room has taken in an eighth of its reserve since then. */
bool dkv_store_has_taken_much(const dkv_store *store, dkv_intake since);

/* Marks a page whose children are marked. False if the store lacks it. */
bool dkv_store_mark_page(dkv_store *store, dkv_anchor *anchor, uint64_t id);

/* Spares a page, unless it is marked or missing. */
void dkv_store_spare_page(dkv_store *store, dkv_anchor *anchor, uint64_t id);

/* Looks at about `most` pages of the token from *next_id on, and removes those that are neither
 * marked nor spared. Moves *next_id behind them. Returns false at the end. */
bool dkv_store_remove_unmarked(dkv_store *store, dkv_anchor *anchor, uint64_t *next_id,
                               size_t most);

/* A record of the token lacks a page. This counts as damage, so DKV_STORE_DAMAGED follows. */
void dkv_store_note_hole(dkv_store *store, dkv_anchor *anchor);

/* Gives up a record like a damaged one, if it still has this version. Returns whether it has. */
bool dkv_store_give_up_root(dkv_store *store, dkv_key_hash hash, dkv_version version);

#endif
