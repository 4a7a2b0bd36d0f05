/* Pages of one key (model/tree.h) in a message, one after the other, little-endian:
 *
 *     id 8, length 4, bytes
 *
 * A page without bytes is only named: the receiver has got it in an earlier message. */
#ifndef DKV_MODEL_PAGE_LIST_H
#define DKV_MODEL_PAGE_LIST_H

#include "model/tree.h"

#define DKV_PAGE_LIST_HEAD 12u /* bytes in front of each page */

/* The pages that a round has made for its record. */
typedef struct dkv_new_pages {
    dkv_slice list; /* children come before their parents */
    bool are_all;   /* the record reaches no other page. Otherwise its base has the others */
} dkv_new_pages;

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
