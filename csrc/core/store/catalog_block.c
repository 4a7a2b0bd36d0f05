#include "store/catalog_block.h"

#include "base/bytes.h"
#include "store/location.h"

#define MAGIC 0x63766B64u /* "dkvc" */

void dkv_catalog_block_put(uint8_t *to, uint32_t i, const dkv_index_entry *entry) {
    uint8_t *at = to + DKV_CATALOG_HEADER_BYTES + i * DKV_CATALOG_ENTRY_BYTES;
    dkv_location location = dkv_location_unpack(entry->location);
    location.slot = 0;
    dkv_put_le64(at, entry->hash.token);
    dkv_put_le64(at + 8, entry->hash.tag);
    dkv_put_le64(at + 16, entry->version.hlc);
    dkv_put_le64(at + 24, entry->version.origin);
    dkv_put_le64(at + 32, dkv_location_pack(location));
}

void dkv_catalog_block_finish(uint8_t *to, const dkv_catalog_block *block, uint64_t seed) {
    dkv_put_le32(to + 8, MAGIC);
    dkv_put_le32(to + 12, block->n_entries);
    dkv_put_le32(to + 16, block->from);
    dkv_put_le32(to + 20, block->to);
    dkv_put_le32(to + 24, block->number);
    dkv_put_le32(to + 28, block->more);
    dkv_slice rest = {to + 8, dkv_catalog_block_bytes(block) - 8};
    dkv_put_le64(to, dkv_checksum(rest, seed));
}

bool dkv_catalog_block_peek(const uint8_t *from, uint32_t len, dkv_catalog_block *out) {
    if (len < DKV_CATALOG_HEADER_BYTES || dkv_le32(from + 8) != MAGIC) return false;
    dkv_catalog_block block = {.n_entries = dkv_le32(from + 12),
                               .from = dkv_le32(from + 16),
                               .to = dkv_le32(from + 20),
                               .number = dkv_le32(from + 24),
                               .more = dkv_le32(from + 28) != 0};
    if (block.n_entries > DKV_CATALOG_BLOCK_ENTRIES) return false;
    *out = block;
    return true;
}

bool dkv_catalog_block_decode(const uint8_t *from, uint32_t len, uint64_t seed,
                              dkv_catalog_block *out) {
    dkv_catalog_block block;
    if (!dkv_catalog_block_peek(from, len, &block)) return false;
    uint32_t used = dkv_catalog_block_bytes(&block);
    if (used > len) return false;
    if (dkv_le64(from) != dkv_checksum((dkv_slice){from + 8, used - 8}, seed)) return false;
    *out = block;
    return true;
}

dkv_index_entry dkv_catalog_block_entry(const uint8_t *from, uint32_t i, uint32_t slot) {
    const uint8_t *at = from + DKV_CATALOG_HEADER_BYTES + i * DKV_CATALOG_ENTRY_BYTES;
    uint64_t in_slot = dkv_location_pack((dkv_location){.slot = slot});
    return (dkv_index_entry){{dkv_le64(at), dkv_le64(at + 8)},
                             {dkv_le64(at + 16), dkv_le64(at + 24)},
                             dkv_le64(at + 32) | in_slot};
}
