#include "store/cache.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"

#define BYTES_PER_SLOT 256u /* of the ring: enough slots, unless the records are smaller */

int dkv_cache_init(dkv_cache *cache, size_t bytes) {
    if (bytes < 2 * DKV_CACHE_RECORD_MAX) {
        *cache = (dkv_cache){0};
        return DKV_OK;
    }
    size_t n_sets = 1;
    while (n_sets < bytes / BYTES_PER_SLOT / DKV_CACHE_WAYS) n_sets *= 2;
    uint8_t *ring = malloc(bytes);
    /* Unlike aligned_alloc, calloc does not touch the memory. */
    void *memory = calloc(n_sets + 1, sizeof(dkv_cache_set));
    if (!ring || !memory) {
        free(ring);
        free(memory);
        return DKV_ERR_NO_MEMORY;
    }
    uintptr_t misplaced = (uintptr_t)memory % sizeof(dkv_cache_set);
    *cache = (dkv_cache){
        .ring = ring,
        .ring_bytes = bytes,
        .memory = memory,
        .sets = (dkv_cache_set *)((char *)memory + (sizeof(dkv_cache_set) - misplaced)),
        .n_sets = n_sets,
    };
    return DKV_OK;
}

void dkv_cache_free(dkv_cache *cache) {
    free(cache->ring);
    free(cache->memory);
    *cache = (dkv_cache){0};
}

static dkv_cache_set *set_of(const dkv_cache *cache, uint64_t hash) {
    return &cache->sets[hash & (cache->n_sets - 1)];
}

void dkv_cache_prefetch(const dkv_cache *cache, uint64_t hash) {
    if (cache->ring) __builtin_prefetch(set_of(cache, hash));
}

/* The slot for `id`: its old slot, or the oldest one of the set. */
static dkv_cache_slot *slot_for(const dkv_cache *cache, uint64_t hash, uint64_t id) {
    dkv_cache_set *set = set_of(cache, hash);
    dkv_cache_slot *oldest = set->slots;
    for (dkv_cache_slot *slot = set->slots; slot < set->slots + DKV_CACHE_WAYS; slot++) {
        if (slot->id == id) return slot;
        if (slot->at < oldest->at) oldest = slot;
    }
    return oldest;
}

void dkv_cache_add(dkv_cache *cache, uint64_t hash, uint64_t id, const uint8_t *record,
                   uint32_t len_bytes) {
    if (!cache->ring || len_bytes > DKV_CACHE_RECORD_MAX) return;
    size_t left = cache->ring_bytes - cache->end % cache->ring_bytes;
    if (left < len_bytes) cache->end += left; /* a record must not wrap around */
    memcpy(cache->ring + cache->end % cache->ring_bytes, record, len_bytes);
    *slot_for(cache, hash, id) = (dkv_cache_slot){id, cache->end};
    cache->end += len_bytes;
}

const uint8_t *dkv_cache_get(const dkv_cache *cache, uint64_t hash, uint64_t id) {
    if (!cache->ring) return NULL;
    const dkv_cache_set *set = set_of(cache, hash);
    for (const dkv_cache_slot *slot = set->slots; slot < set->slots + DKV_CACHE_WAYS; slot++) {
        if (slot->id != id) continue;
        bool is_whole = cache->end - slot->at <= cache->ring_bytes;
        return is_whole ? cache->ring + slot->at % cache->ring_bytes : NULL;
    }
    return NULL;
}
