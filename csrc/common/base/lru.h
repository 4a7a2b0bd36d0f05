/* A cache of memory blocks with a limit on their total size. It evicts the least recently used. */
#ifndef DKV_BASE_LRU_H
#define DKV_BASE_LRU_H

#include "base/map.h"

/* All zero is a valid empty cache. */
typedef struct dkv_lru {
    dkv_map by_key;
    struct dkv_lru_entry *newest, *oldest;
    size_t bytes; /* of all blocks, with their overhead */
} dkv_lru;

/* The block with this key, or NULL. Counts as a use. Borrows until the next addition. */
void *dkv_lru_get(dkv_lru *cache, uint64_t key);

/* Returns a new block for the caller to fill. It replaces any block with this key, and evicts
 * others to stay within `max_bytes`. NULL if it can never fit, or there is no memory. */
void *dkv_lru_add(dkv_lru *cache, uint64_t key, size_t len, size_t max_bytes);

/* Frees all blocks. The cache is then empty. */
void dkv_lru_free(dkv_lru *cache);

#endif
