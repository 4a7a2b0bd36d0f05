#include "base/hash.h"

#define XXH_INLINE_ALL
#include <assert.h>
#include <stdlib.h>
#include <xxhash.h>

#ifdef DKV_WITHOUT_OPENSSL
void dkv_hash_bytes(dkv_slice bytes, uint8_t out[DKV_SHA256_BYTES]) {
    dkv_sha256(bytes, out);
}
#else
/* OpenSSL 3 prefers its EVP functions to these. But those look the algorithm up and allocate a
 * context, which takes longer than hashing a short key, and they bring all other algorithms into a
 * program that is linked statically. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/sha.h>

void dkv_hash_bytes(dkv_slice bytes, uint8_t out[DKV_SHA256_BYTES]) {
    SHA256_CTX context;
    if (!SHA256_Init(&context) || !SHA256_Update(&context, bytes.data, bytes.len) ||
        !SHA256_Final(out, &context)) {
        abort();
    }
}
#endif

/* 2^64 divided by the golden ratio: its multiples spread evenly over the ring. */
#define DATABASE_STEP UINT64_C(0x9E3779B97F4A7C15)

dkv_key_hash dkv_hash_key(uint8_t database, dkv_slice key) {
    uint8_t out[32];
    dkv_hash_bytes(key, out);
    dkv_key_hash hash = {dkv_be64(out), dkv_be64(out + 8)};
    if (!database) return hash;
    assert(database >> DKV_HASH_DATABASE_BITS == 0);
    hash.token += database * DATABASE_STEP;
    hash.tag &= UINT64_MAX >> DKV_HASH_DATABASE_BITS;
    hash.tag |= (uint64_t)database << (64 - DKV_HASH_DATABASE_BITS);
    return hash;
}

uint64_t dkv_checksum(dkv_slice bytes, uint64_t seed) {
    return XXH3_64bits_withSeed(bytes.data, bytes.len, seed);
}

dkv_digest dkv_digest_of(dkv_slice bytes, uint64_t key) {
    XXH128_hash_t hash = XXH3_128bits_withSeed(bytes.data, bytes.len, key);
    return (dkv_digest){hash.low64, hash.high64};
}

bool dkv_digest_eq(dkv_digest a, dkv_digest b) {
    return a.lo == b.lo && a.hi == b.hi;
}
