/* Hashes, sets, sorted sets and lists that are too large to stay flat (value/items.h).
 *
 *   list         one sequence (value/sequence.h) with ends, and without an order
 *   hash, set    one sequence by the hash of the name. Places follow this order
 *   sorted set   one by score, which gives the places, and one of the same items by hash
 *
 * Their roots have no head. From feature level 3 on, a change cuts a collection into pages if it
 * has more than four leaves' worth of bytes, and more than one item. It makes a tree flat again if
 * one leaf could hold it. A long item is never flat (value/long.h). Flat values of up to
 * DKV_VALUE_MAX stay valid. A hash with fields that expire has its own rules (value/fields.h). */
#ifndef DKV_VALUE_TREE_H
#define DKV_VALUE_TREE_H

#include "value/sequence.h"

/* Sets call->tree and the count. The key has a root. */
bool dkv_tree_open(dkv_call *call, dkv_type type);

/* The sequence of the opened hash, set or sorted set in which names are found. */
static inline dkv_sequence *dkv_tree_names(const dkv_call *call) {
    return &call->tree[dkv_call_type(call) == DKV_TYPE_SORTED_SET];
}

/* Changes the opened tree, and stores it. */
void dkv_tree_apply(dkv_call *call, dkv_splice *splices, size_t n);

/* Stores sequences of the opened type, which have items. Makes them flat if they are small. */
void dkv_tree_store(dkv_call *call, dkv_sequence *s);

/* Whether collections may become trees. */
bool dkv_tree_is_allowed(const dkv_call *call);

/* Whether a flat collection with so many items and bytes becomes one. */
bool dkv_tree_is_due(const dkv_call *call, size_t n, uint64_t len);

/* Fills the sequences for these items, and returns their number. */
size_t dkv_tree_make(dkv_call *call, const dkv_items *items, dkv_sequence *tree);

/* Gives the key a tree with these items. */
void dkv_tree_cut(dkv_call *call, const dkv_items *items);

/* ---- roots of any type ---- */

/* Fills in the shapes of the type's sequences, and returns their number. */
size_t dkv_tree_shapes(dkv_type type, dkv_shape shapes[DKV_SEQUENCES_MAX]);

/* The bytes of a value, and those of the leaves below it if it is a root. */
uint64_t dkv_tree_bytes(dkv_type type, dkv_slice root);

/* Like dkv_call_assign, for the root of the key with this token. A page belongs to one key, so this
 * copies all of them. */
void dkv_tree_assign(dkv_call *call, uint64_t token, const dkv_value *other);

#endif
