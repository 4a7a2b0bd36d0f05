/* Removes every dead value and page from the files of a store, whatever that costs. This is the
 * last stage of an erasure (node/erasure.h). Merge does the work, at the pace of its rule 4.
 *
 * Damaged segments go too, because nobody knows what they contain. Tombstones, guards and catalogs
 * have keys but no values, so they may stay. */
#ifndef DKV_STORE_REWRITE_H
#define DKV_STORE_REWRITE_H

#include "store/store.h"

/* Condemns the segments that have dead values or pages now. A restart forgets that. */
void dkv_rewrite_begin(dkv_store *store);

typedef struct dkv_rewrite_state {
    bool is_done;         /* these segments are removed, and that is durable */
    uint64_t left_bytes;  /* in those that remain */
    const char *obstacle; /* why one of them cannot go now; NULL: all can */
} dkv_rewrite_state;

/* Call it from time to time until the rewrite is done. Looks at all segments. */
dkv_rewrite_state dkv_rewrite_continue(dkv_store *store);

#endif
