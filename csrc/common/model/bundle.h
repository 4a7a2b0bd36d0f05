/* The body of a BUNDLE (coordinator/round/bundle.h): one *item* for each key, little-endian.
 *
 *   item     hash 16, previous 16, ballot 16, length of the key 2
 *
 * If that length is 0, the key is only read. Otherwise its new record follows:
 *
 *   record   last write 16, end 8, length of the value 4, length of the pages 4,
 *            database 1, kind 1, type 1, proof 1, key, value, pages
 *
 * The ballots rise from item to item, and none has DKV_HLC_FAR. */
#ifndef DKV_MODEL_BUNDLE_H
#define DKV_MODEL_BUNDLE_H

#include "model/page_list.h"

#define DKV_BUNDLE_KEYS_MAX 1024u
#define DKV_BUNDLE_BYTES_MAX DKV_VALUE_MAX

/* The slices borrow. */
typedef struct dkv_bundle_item {
    dkv_key_hash hash;
    dkv_version previous, last_write; /* as in dkv_terms */
    dkv_record record;                /* its version is the ballot. A read has no other field */
    dkv_new_pages pages;
} dkv_bundle_item;

static inline bool dkv_bundle_item_writes(const dkv_bundle_item *item) {
    return item->record.key.len > 0;
}

/* Appends an item. BUSY if the list would outgrow DKV_BUNDLE_BYTES_MAX; NO_MEMORY. */
int dkv_bundle_items_add(dkv_buf *items, const dkv_bundle_item *item);

/* Takes the first item. False if there is none, or if it is cut off: then `items` is not empty. */
bool dkv_bundle_items_next(dkv_slice *items, dkv_bundle_item *out);

/* Whether there is at least one item, and all are within the limits of records and pages. */
bool dkv_bundle_items_are_valid(dkv_slice items);

#endif
