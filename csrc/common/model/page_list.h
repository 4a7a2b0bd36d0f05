/* Pages of one key (model/tree.h) in a message, one after the other, little-endian:
 *
 *     id 8, length 4, bytes
 *
 * A page without bytes is only named: the receiver has got it in an earlier message. */
#ifndef DKV_MODEL_PAGE_LIST_H
#define DKV_MODEL_PAGE_LIST_H

#include "model/tree.h"

#define DKV_PAGE_LIST_HEAD 12u /* bytes in front of each page */

/* Where the pages are that the record of a round reaches. The numbers are those of peer.proto. */
typedef enum dkv_pages_proof {
    DKV_PAGES_ANYWHERE = 0,
    DKV_PAGES_AND_BASE = 1, /* in the list, or in the record on which the round has built */
    DKV_PAGES_ALL = 2,      /* in the list */
} dkv_pages_proof;

/* The pages that a round has made for its record. */
typedef struct dkv_new_pages {
    dkv_slice list; /* children come before their parents */
    dkv_pages_proof proof;
} dkv_new_pages;

#define DKV_FETCH_PAGES_MAX 512u

/* The body of PAGES, FETCH_PAGES and PAGES_REPLY. */
typedef struct dkv_page_batch {
    uint64_t token; /* not in the reply */
    uint32_t n_ids; /* FETCH_PAGES: 1 .. DKV_FETCH_PAGES_MAX; its reply repeats the first one */
    const uint64_t *ids;
    bool is_for_run; /* FETCH_PAGES: commands wait; otherwise it counts as a repair */
    int err;         /* reply: why the replica has left out pages that it may have */
    dkv_slice list;  /* reply: of those that it has, as many of the first ones as fit */
} dkv_page_batch;

/* NO_MEMORY leaves the list unchanged. */
int dkv_page_list_add(dkv_buf *list, dkv_tree_page page);

/* Takes the first page. False if there is none, or if it is malformed: then `list` is not empty. */
bool dkv_page_list_next(dkv_slice *list, dkv_tree_page *out);

bool dkv_page_list_is_valid(dkv_slice list);

/* Appends the pages of `list` without their bytes. NO_MEMORY. */
int dkv_page_list_name(dkv_buf *to, dkv_slice list);

/* Whether the record has a root with at least one page. Other roots need no care. */
bool dkv_record_names_pages(const dkv_record *record);

#endif
