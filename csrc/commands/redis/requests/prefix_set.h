/* The prefixes that one client tracks. They are sorted, and none begins with another, so a binary
 * search finds the only one that a key can have. */
#ifndef DKV_REDIS_PREFIX_SET_H
#define DKV_REDIS_PREFIX_SET_H

#include "base/bytes.h"

#define DKV_PREFIXES_MAX 65536u /* each addition sorts them */

/* All zero is an empty set. */
typedef struct dkv_prefix_set {
    dkv_slice *all; /* their bytes follow the array */
    size_t n;
    size_t bytes; /* of both */
} dkv_prefix_set;

/* Returns an owned set with copies of both. `n` is not 0. INVALID: two overlap. NO_MEMORY. */
int dkv_prefix_set_join(const dkv_prefix_set *set, const dkv_slice *more, size_t n,
                        dkv_prefix_set *out);

bool dkv_prefix_set_covers(const dkv_prefix_set *set, dkv_slice key);

/* The common beginning of a set that is not empty. Borrows from it. */
dkv_slice dkv_prefix_set_stem(const dkv_prefix_set *set);

/* Leaves an empty set. */
void dkv_prefix_set_free(dkv_prefix_set *set);

#endif
