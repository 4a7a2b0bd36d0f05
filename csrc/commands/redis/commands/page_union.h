/* One page of keys from the pages of several replicas, for listings that find no current one. That
 * lasts while all disks are full: each may have missed writes that the others have taken.
 *
 * All pages begin at the same hash, and the result ends where the shortest one does. */
#ifndef DKV_REDIS_PAGE_UNION_H
#define DKV_REDIS_PAGE_UNION_H

#include "redis/redis.h"

/* All zero is valid and empty. */
typedef struct dkv_page_union {
    dkv_buf keys; /* of all pages, as in dkv_redis_pages */
    size_t n_keys;
    unsigned n_pages;
    dkv_page end; /* only `next` and `is_last`, of the shortest page */
    bool has_node[DKV_MEMBERS_MAX];
} dkv_page_union;

/* Adds the keys in `pages`, which `node` has listed up to the end of `page`. NO_MEMORY. */
int dkv_page_union_add(dkv_page_union *all, uint16_t node, const dkv_redis_pages *pages,
                       const dkv_page *page);

/* Replaces the keys in `pages` by the result. It leaves out the keys that `majority` pages lack:
 * these are deleted, or not yet written. NO_MEMORY. */
int dkv_page_union_get(const dkv_page_union *all, unsigned majority, dkv_redis_pages *pages);

/* Leaves it empty. */
void dkv_page_union_free(dkv_page_union *all);

#endif
