#include "base/lru.h"

#include <stdlib.h>

typedef struct dkv_lru_entry {
    struct dkv_lru_entry *newer, *older;
    uint64_t key;
    size_t bytes;
    max_align_t block[];
} entry;

#define OVERHEAD_BYTES (sizeof(entry) + 4 * sizeof(dkv_map_slot))

static void take_out(dkv_lru *cache, entry *e) {
    *(e == cache->newest ? &cache->newest : &e->newer->older) = e->older;
    *(e == cache->oldest ? &cache->oldest : &e->older->newer) = e->newer;
}

static void put_first(dkv_lru *cache, entry *e) {
    e->newer = NULL;
    e->older = cache->newest;
    *(e->older ? &e->older->newer : &cache->oldest) = e;
    cache->newest = e;
}

static void evict(dkv_lru *cache, uint64_t key) {
    entry *e = dkv_map_remove(&cache->by_key, key);
    if (!e) return;
    take_out(cache, e);
    cache->bytes -= e->bytes;
    free(e);
}

void *dkv_lru_get(dkv_lru *cache, uint64_t key) {
    entry *e = dkv_map_get(&cache->by_key, key);
    if (!e) return NULL;
    take_out(cache, e);
    put_first(cache, e);
    return e->block;
}

void *dkv_lru_add(dkv_lru *cache, uint64_t key, size_t len, size_t max_bytes) {
    size_t bytes = OVERHEAD_BYTES + len;
    evict(cache, key);
    if (bytes > max_bytes) return NULL;
    while (cache->bytes + bytes > max_bytes) evict(cache, cache->oldest->key);
    entry *e = malloc(sizeof *e + len);
    if (!e || dkv_map_set(&cache->by_key, key, e)) {
        free(e);
        return NULL;
    }
    e->key = key;
    e->bytes = bytes;
    put_first(cache, e);
    cache->bytes += bytes;
    return e->block;
}

void dkv_lru_free(dkv_lru *cache) {
    for (size_t i = 0; i < cache->by_key.cap; i++) free(cache->by_key.slots[i].value);
    dkv_map_free(&cache->by_key);
    *cache = (dkv_lru){0};
}
