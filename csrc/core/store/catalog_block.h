/* One block of a catalog, as described in catalogs.h. Private to the store. */
#ifndef DKV_STORE_CATALOG_BLOCK_H
#define DKV_STORE_CATALOG_BLOCK_H

#include "store/index.h"

#define DKV_CATALOG_BLOCK_ENTRIES 512u
#define DKV_CATALOG_HEADER_BYTES 32u
#define DKV_CATALOG_ENTRY_BYTES 40u
#define DKV_CATALOG_BLOCK_MAX \
    (DKV_CATALOG_HEADER_BYTES + DKV_CATALOG_BLOCK_ENTRIES * DKV_CATALOG_ENTRY_BYTES)

/* The header of a block. */
typedef struct dkv_catalog_block {
    uint32_t n_entries;
    uint32_t from;
    uint32_t to;
    uint32_t number;
    bool more;
} dkv_catalog_block;

static inline uint64_t dkv_catalog_seed(uint64_t store_id, uint32_t segment) {
    return store_id ^ segment;
}

static inline uint32_t dkv_catalog_block_bytes(const dkv_catalog_block *block) {
    return DKV_CATALOG_HEADER_BYTES + block->n_entries * DKV_CATALOG_ENTRY_BYTES;
}

/* Writes the entry number `i` of a block. */
void dkv_catalog_block_put(uint8_t *to, uint32_t i, const dkv_index_entry *entry);

/* Writes the header of a block that has all its entries. */
void dkv_catalog_block_finish(uint8_t *to, const dkv_catalog_block *block, uint64_t seed);

/* Reads the header of a block of which `len` bytes are available. False: the block is damaged. */
bool dkv_catalog_block_decode(const uint8_t *from, uint32_t len, uint64_t seed,
                              dkv_catalog_block *out);

/* The same from the header alone, without testing the checksum. */
bool dkv_catalog_block_peek(const uint8_t *from, uint32_t len, dkv_catalog_block *out);

/* The entry number `i` of a block, for the segment at `slot`. */
dkv_index_entry dkv_catalog_block_entry(const uint8_t *from, uint32_t i, uint32_t slot);

#endif
