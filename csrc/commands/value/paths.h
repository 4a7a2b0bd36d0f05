/* What the functions that read a sequence share with those that change it. They fail as
 * value/sequence.h says. */
#ifndef DKV_VALUE_PATHS_H
#define DKV_VALUE_PATHS_H

#include "value/pages.h"
#include "value/sequence.h"

/* The key of an item. */
typedef struct dkv_sort_key {
    uint64_t number; /* 0 if the order has none */
    dkv_slice name;
} dkv_sort_key;

dkv_sort_key dkv_sort_key_of(dkv_order order, const dkv_item *item);

/* Whether the key is below the separator. */
bool dkv_sort_key_is_below(dkv_order order, dkv_sort_key key, dkv_slice separator);

/* How many bytes the number of a key has. */
static inline size_t dkv_order_width(dkv_order order) {
    return order == DKV_ORDER_HASH || order == DKV_ORDER_SCORE ? 8 : 0;
}

/* Like dkv_sequence_find. */
bool dkv_sequence_search(dkv_call *call, dkv_sequence *s, dkv_sort_key key, size_t *at);

/* Gives the sequence this part of a root. Fails if it is malformed. */
bool dkv_sequence_begin(dkv_call *call, dkv_sequence *s, dkv_root_part part);

/* Whether the command may still look for pages. */
static inline bool dkv_path_is_open(const dkv_call *call) {
    return !call->has_failed || call->lacks_page;
}

/* Fails if the request is beyond its limits. A command that has changed a key gets twice as much,
 * so that it can change the second one, too. */
bool dkv_path_is_in_limits(dkv_call *call);

/* Looks for one page, like dkv_pages_get. Only NO_MEMORY fails the command. */
int dkv_path_get(dkv_call *call, uint64_t token, const dkv_child *child, bool is_needed,
                 dkv_slice *page);

/* Gets a page of the key with this token. It joins the pieces of a long leaf; these bytes last
 * until the command ends. */
bool dkv_path_page(dkv_call *call, uint64_t token, const dkv_child *child, dkv_slice *page);

/* Gets an inner page, without its first byte. */
bool dkv_path_children(dkv_call *call, uint64_t token, const dkv_child *child, dkv_slice *children);

bool dkv_path_leaf(dkv_call *call, const dkv_sequence *s, const dkv_child *child, dkv_items *leaf);

/* Finds the leaf with a place that is in no end, without reading it. *start is its first place. */
bool dkv_path_to(dkv_call *call, const dkv_sequence *s, size_t at, dkv_child *leaf, size_t *start);

/* Returns the bytes of a new page, which the caller fills, or NULL after a failure. */
uint8_t *dkv_path_make_as(dkv_call *call, size_t len, uint64_t id);

static inline uint8_t *dkv_path_make(dkv_call *call, size_t len, uint64_t *id) {
    *id = dkv_pages_take_ids(call->context->pages, 1);
    return dkv_path_make_as(call, len, *id);
}

/* ---- long leaves (value/long.h) ---- */

/* Asks for all pieces. Returns whether they are there. */
bool dkv_path_want_pieces(dkv_call *call, uint64_t token, const dkv_child *leaf);

/* Makes the pieces of a leaf with these bytes, and sets its id, and their number if that is 0. */
bool dkv_path_cut(dkv_call *call, dkv_slice bytes, dkv_child *leaf);

/* The name of the item in the long leaf of a hash, from its first piece. False also if it does not
 * end there; the command has not failed then. */
bool dkv_path_long_name(dkv_call *call, uint64_t token, const dkv_child *leaf, dkv_slice *name);

#endif
