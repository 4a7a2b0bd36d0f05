/* The room of a store that gains or loses keys in a membership change. room.c implements this. */
#ifndef DKV_STORE_MOVES_H
#define DKV_STORE_MOVES_H

#include "store/store.h"

#define DKV_MARGIN_BASE_MAX (UINT64_C(20) << 30) /* a larger disk gets no larger margin */

/* 0 if a new record of this size leaves clients `percent` of the limits of the disk and the index.
 * Otherwise NO_MEMORY, or NO_SPACE; the store then compacts its log. */
int dkv_store_check_margin(dkv_store *store, size_t record_bytes, unsigned percent);

/* Frees most dead records of the present log in the background: rule 4 of merge.h. */
void dkv_store_compact(dkv_store *store);

/* Whether the disk is so full that operators get a warning. */
bool dkv_store_is_filling(const dkv_store *store);

#endif
