/* Changes of the opened collection. A command notes its edits in any order, with the places that
 * the items had before the command. Then it applies all of them at once. */
#ifndef DKV_VALUE_EDIT_H
#define DKV_VALUE_EDIT_H

#include "value/call.h"

/* Inserts the item before this place, which is not in the middle of a removal. Items for the same
 * place stay in the order of these calls. Borrows the item until dkv_items_edit_apply. */
void dkv_items_edit_insert(dkv_call *call, size_t at, dkv_item item);

/* Turns to the key in the argument `target_at`, and inserts `n` items of the collection that was
 * open at place 0, from its place `from` on. */
void dkv_items_edit_copy(dkv_call *call, size_t from, size_t n, size_t target_at);

/* Removes `n` items. Removals do not overlap. */
void dkv_items_edit_remove(dkv_call *call, size_t at, size_t n);

/* Fails if the result is too large, and deletes the key if it is empty.
 * Afterwards, the slices of all former items are invalid. */
void dkv_items_edit_apply(dkv_call *call);

/* Instead of dkv_items_edit_apply: the key gets this type, no end, and only the items that were
 * inserted, all at place 0. */
void dkv_items_edit_store(dkv_call *call, dkv_type type);

#endif
