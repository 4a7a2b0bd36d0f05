/* The *head* of a record is its header, its key, its extras and the first bytes of its value.
 * Listings without values read only that much of a long record.
 *
 * The checksum covers the whole record, so it cannot be tested. Instead:
 * 1. The index must confirm the hash of the key and its database, the version and the length. So a
 *    damaged record never yields a wrong key.
 * 2. Nothing confirms the type and the end. So the head counts only if they leave no doubt that the
 *    key exists: it is a string or a flat collection, and has not expired. Damage hides no key.
 * 3. Otherwise the store reads the whole record and tests it as usual. */
#ifndef DKV_STORE_HEADS_H
#define DKV_STORE_HEADS_H

#include "store/store.h"

#define DKV_HEAD_BYTES 256u     /* are read first; a longer key takes a second read */
#define DKV_HEAD_VALUE_BYTES 4u /* at least; they count the items of a collection */

/* As dkv_store_read without a key, but the event may have only the beginning of the value.
 * `now_ms`: the time by which keys expire. */
int dkv_store_read_head(dkv_store *store, dkv_key_hash hash, uint64_t now_ms, uint64_t cookie);

/* How many bytes of the value are missing in the event that is being handled, a DKV_STORE_READ. */
size_t dkv_store_unread_bytes(const dkv_store *store);

#endif
