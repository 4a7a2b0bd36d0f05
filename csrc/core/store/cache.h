/* A cache of recently read records, which saves disk jobs.
 *
 * A record's id consists of the number of its segment and its offset there. This pair is never
 * reused for another record, so a cached record cannot become wrong, whatever is written, merged or
 * removed.
 *
 *     ring   | ... older records | newest record |  (overwritten next) older records ... |
 *     sets   id -> position in the ring. The hash of the record's key selects the set, so that it
 *            can be loaded while the index is searched for the id. A set is one line of the
 *            processor's cache and has slots for the newest few ids
 *
 * A new record overwrites the oldest ones in the ring. Positions in the ring increase without end.
 * So a slot shows whether its record was overwritten: this is the case if more bytes than the size
 * of the ring were added since the record's first byte. Records larger than DKV_CACHE_RECORD_MAX
 * are not cached, because for them the cost of a disk job matters less. */
#ifndef DKV_STORE_CACHE_H
#define DKV_STORE_CACHE_H

#include <stddef.h>
#include <stdint.h>

#define DKV_CACHE_RECORD_MAX 16384u
#define DKV_CACHE_WAYS 4u

typedef struct dkv_cache_slot {
    uint64_t id; /* 0: the slot is free */
    uint64_t at; /* position of the record's first byte */
} dkv_cache_slot;

typedef struct dkv_cache_set {
    dkv_cache_slot slots[DKV_CACHE_WAYS];
} dkv_cache_set;

/* All zero is a valid cache that stores nothing. */
typedef struct dkv_cache {
    uint8_t *ring;
    size_t ring_bytes;
    uint64_t end;        /* position of the next record */
    void *memory;        /* allocation that contains the sets */
    dkv_cache_set *sets; /* aligned to lines of the processor's cache */
    size_t n_sets;       /* a power of two */
} dkv_cache;

/* Creates a cache for `bytes` bytes of records. It stores nothing if that is less than two of the
 * largest records. Physical memory is used only as the cache fills. NO_MEMORY changes nothing. */
int dkv_cache_init(dkv_cache *cache, size_t bytes);

void dkv_cache_free(dkv_cache *cache);

/* `segment` is not 0. */
static inline uint64_t dkv_cache_id(uint32_t segment, uint32_t offset) {
    return (uint64_t)segment << 32 | offset;
}

/* Stores a copy of the record. */
void dkv_cache_add(dkv_cache *cache, uint64_t hash, uint64_t id, const uint8_t *record,
                   uint32_t len_bytes);

/* Lets the processor load the set, for a dkv_cache_get that follows soon. */
void dkv_cache_prefetch(const dkv_cache *cache, uint64_t hash);

/* The record, or NULL. Borrows until the next dkv_cache_add. */
const uint8_t *dkv_cache_get(const dkv_cache *cache, uint64_t hash, uint64_t id);

#endif
