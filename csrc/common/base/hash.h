/* Hashes: SHA-256 for positions on the ring, XXH3 (xxHash) for checksums and digests. SHA-256 comes
 * from OpenSSL, or from base/sha256.h in builds with DKV_WITHOUT_OPENSSL. */
#ifndef DKV_BASE_HASH_H
#define DKV_BASE_HASH_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/sha256.h"

/* The first 16 bytes of a key's SHA-256, which identify the key in a store. `token` (bytes 0..7,
 * big-endian) is the position on the ring; `tag` (bytes 8..15) distinguishes keys with equal
 * tokens. Finding two keys with the same 16 bytes would take over 2^61 hashes. Should it happen,
 * reads of one of the keys fail with DATA_LOSS, because a read compares the whole key. */
typedef struct dkv_key_hash {
    uint64_t token;
    uint64_t tag;
} dkv_key_hash;

#define DKV_HASH_DATABASE_BITS 5u

/* The hash of a key. In database 0, this is its truncated SHA-256. Safe from any thread.
 *
 * Keys of database 0 can have any bytes, so no prefix is free for the others. Their number changes
 * the digest instead: a constant of the database is added to the token, and the highest
 * DKV_HASH_DATABASE_BITS of the tag are replaced by the number. Stores depend on this rule. */
dkv_key_hash dkv_hash_key(uint8_t database, dkv_slice key);

/* The database of a hash that is known not to belong to database 0. */
static inline uint8_t dkv_key_hash_database(dkv_key_hash hash) {
    return (uint8_t)(hash.tag >> (64 - DKV_HASH_DATABASE_BITS));
}

/* Compares by (token, tag): negative, 0 or positive. */
static inline int dkv_key_hash_cmp(dkv_key_hash a, dkv_key_hash b) {
    if (a.token != b.token) return a.token < b.token ? -1 : 1;
    if (a.tag != b.tag) return a.tag < b.tag ? -1 : 1;
    return 0;
}

/* Moves to the next hash in this order. False if `hash` was the last one. */
static inline bool dkv_key_hash_next(dkv_key_hash *hash) {
    return ++hash->tag != 0 || ++hash->token != 0;
}

/* The whole SHA-256. */
void dkv_hash_bytes(dkv_slice bytes, uint8_t out[DKV_SHA256_BYTES]);

/* XXH3 64-bit of `bytes` with `seed`. Detects damage, not deliberate changes. */
uint64_t dkv_checksum(dkv_slice bytes, uint64_t seed);

/* The digest of a set: the sum of its items' hashes modulo 2^128. It does not depend on their
 * order, so equal sets have equal digests, and single items can be added and removed. All zero is
 * the digest of the empty set. */
typedef struct dkv_digest {
    uint64_t lo;
    uint64_t hi;
} dkv_digest;

/* XXH3 128-bit of `bytes`, seeded with `key`. */
dkv_digest dkv_digest_of(dkv_slice bytes, uint64_t key);

static inline void dkv_digest_add(dkv_digest *sum, dkv_digest item) {
    sum->lo += item.lo;
    sum->hi += item.hi + (sum->lo < item.lo);
}

static inline void dkv_digest_sub(dkv_digest *sum, dkv_digest item) {
    uint64_t borrow = sum->lo < item.lo;
    sum->lo -= item.lo;
    sum->hi -= item.hi + borrow;
}

bool dkv_digest_eq(dkv_digest a, dkv_digest b);

#endif
