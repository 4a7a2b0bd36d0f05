/* Sorts items by name. Large hashes and sets are stored in the order of their hashes, but are
 * listed in the order of their names, so this is much of the work of SMEMBERS and HGETALL. */
#ifndef DKV_VALUE_NAME_SORT_H
#define DKV_VALUE_NAME_SORT_H

#include "value/items.h"
#include "value/limits.h"

/* Gives the order of dkv_name_cmp, in place. `n` is at most UINT32_MAX. It pauses as `budget` says,
 * unless that is NULL, and finishes even if the run must end. */
void dkv_name_sort(dkv_item *items, size_t n, dkv_budget *budget);

#endif
