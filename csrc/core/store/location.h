/* The location of a record in the log, packed into 64 bits for the index:
 *
 *     bit  63..48  slot of the segment (a small number that the store gives to each segment file)
 *     bit  47      1: the key is not in database 0, so its hash contains the number (base/hash.h)
 *     bit  46      1: a record that names pages or, together with bit 0, a page (pages.h)
 *     bit  45..19  offset in the segment, in units of 8 bytes (27 bits: up to 1 GiB)
 *     bit  18..1   length of the record in the log, in units of 8 bytes (18 bits: up to 2 MiB)
 *     bit  0       1: a tombstone or a page, so no value that needs a guard or is in a key list
 *
 * The length is included so that a read needs only one disk job, and so that the live bytes of a
 * segment are known without reading it. */
#ifndef DKV_STORE_LOCATION_H
#define DKV_STORE_LOCATION_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_SLOTS_MAX 65535u             /* segments in one store */
#define DKV_SEGMENT_BYTES_MAX (1u << 30) /* the largest size at which a segment is sealed */
#define DKV_LOCATION_LENGTH_MAX (0x3FFFFu << 3)
#define DKV_LOCATION_HAS_DATABASE (UINT64_C(1) << 47)
#define DKV_LOCATION_IS_TREE (UINT64_C(1) << 46)
#define DKV_LOCATION_OFFSETS 0x7FFFFFFu

typedef struct dkv_location {
    uint32_t slot;
    uint32_t offset;
    uint32_t len_bytes;
    bool tombstone;
    bool has_database;
    bool is_tree;
} dkv_location;

static inline uint64_t dkv_location_pack(dkv_location location) {
    return (uint64_t)location.slot << 48 |
           (uint64_t)(location.offset >> 3 & DKV_LOCATION_OFFSETS) << 19 |
           (uint64_t)(location.len_bytes >> 3) << 1 | (location.tombstone ? 1u : 0u) |
           (location.has_database ? DKV_LOCATION_HAS_DATABASE : 0u) |
           (location.is_tree ? DKV_LOCATION_IS_TREE : 0u);
}

static inline dkv_location dkv_location_unpack(uint64_t packed) {
    return (dkv_location){
        .slot = (uint32_t)(packed >> 48),
        .offset = (uint32_t)(packed >> 19 & DKV_LOCATION_OFFSETS) << 3,
        .len_bytes = (uint32_t)(packed >> 1 & 0x3FFFFu) << 3,
        .tombstone = packed & 1,
        .has_database = (packed & DKV_LOCATION_HAS_DATABASE) != 0,
        .is_tree = (packed & DKV_LOCATION_IS_TREE) != 0,
    };
}

static inline bool dkv_location_is_page(uint64_t packed) {
    return (packed & DKV_LOCATION_IS_TREE) && (packed & 1);
}

static inline bool dkv_location_names_pages(uint64_t packed) {
    return (packed & DKV_LOCATION_IS_TREE) && !(packed & 1);
}

#endif
