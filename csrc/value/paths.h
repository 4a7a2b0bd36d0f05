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

/* Gets a page of the key with this token. */
bool dkv_path_page(dkv_call *call, uint64_t token, const dkv_child *child, dkv_slice *page);

/* Gets an inner page, without its first byte. */
bool dkv_path_children(dkv_call *call, uint64_t token, const dkv_child *child, dkv_slice *children);

bool dkv_path_leaf(dkv_call *call, const dkv_sequence *s, const dkv_child *child, dkv_items *leaf);

/* Finds the leaf with a place that is in no end, without reading it. *start is its first place. */
bool dkv_path_to(dkv_call *call, const dkv_sequence *s, size_t at, dkv_child *leaf, size_t *start);

/* Returns the bytes of a new page, which the caller fills, or NULL after a failure. */
uint8_t *dkv_path_make(dkv_call *call, size_t len, uint64_t *id);

#endif
