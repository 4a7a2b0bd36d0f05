/* The keys with the most requests, in a table of fixed size.
 *
 * A key can only be in one set of DKV_HOT_WAYS entries. If it is not there, it replaces the entry
 * with the lowest `rank` and inherits that rank, as in the algorithm Space-Saving. So a key stays
 * in the table while it has more than an eighth of the recent requests of its set. Usually that is
 * one in 256 of all requests. The other numbers of an entry begin at zero, so they do not
 * overestimate. Ranks are halved every minute, so that former hot keys give way.
 *
 * Only a sample of the requests is counted: all of the first DKV_HOT_EXACT in each second, and then
 * fewer and fewer, down to one in DKV_HOT_STRIDE_MAX. A sampled request stands for all requests
 * since the one before. The gaps are random, so a periodic workload cannot hide a key. */
#ifndef DKV_STATS_HOT_KEYS_H
#define DKV_STATS_HOT_KEYS_H

#include "base/rand.h"
#include "model/record.h"

#define DKV_HOT_KEYS 256u
#define DKV_HOT_WAYS 8u
#define DKV_HOT_EXACT 256u
#define DKV_HOT_STRIDE_MAX 64u
#define DKV_HOT_HALF_LIFE_MS 60000u

typedef struct dkv_hot_key {
    uint64_t number;   /* of the entry, from 1 on; a key that returns gets another one. 0: free */
    uint64_t sum;      /* a checksum of the database and the key */
    uint64_t rank;     /* `recent`, and the rank of the entry that this one has replaced */
    uint64_t recent;   /* like `requests`, but halved with the rank */
    uint64_t requests; /* since the key got this entry */
    uint64_t writes;   /* of these */
    uint64_t sample;   /* the latest one that has counted the key */
    uint16_t len;
    uint8_t database;
} dkv_hot_key;

/* All zero is an empty table. The owner sets `rand` and `secret`. */
typedef struct dkv_hot_keys {
    uint32_t skips;      /* requests until the next sample */
    uint32_t weight;     /* the requests for which the current sample stands */
    uint32_t gap;        /* the same for the next sample */
    uint32_t in_second;  /* requests in the second ... */
    int64_t second_ns;   /* ... that ends at this time */
    int64_t halves_ns;   /* when the ranks are halved next */
    uint64_t n_samples;  /* since the start, like the next one */
    uint64_t n_admitted; /* keys */
    dkv_rand rand;
    uint64_t secret; /* for the checksums, because clients choose the keys */
    dkv_hot_key all[DKV_HOT_KEYS];
    uint8_t bytes[DKV_HOT_KEYS][DKV_SHORT_KEY_MAX]; /* the key of each entry */
} dkv_hot_keys;

/* Call it for each request. If it returns false, call dkv_hot_keys_begin_sample. */
static inline bool dkv_hot_keys_skip(dkv_hot_keys *hot, int64_t now_ns) {
    return hot->skips-- && now_ns < hot->second_ns;
}

void dkv_hot_keys_begin_sample(dkv_hot_keys *hot, int64_t now_ns);

/* Counts a key of the current sample. A key that it names twice counts once, and one above
 * DKV_SHORT_KEY_MAX not at all. */
void dkv_hot_keys_add(dkv_hot_keys *hot, uint8_t database, dkv_slice key, bool writes);

/* Halves the ranks as often as that is due. Call it before you read `recent`. */
void dkv_hot_keys_age(dkv_hot_keys *hot, int64_t now_ns);

static inline dkv_slice dkv_hot_keys_key(const dkv_hot_keys *hot, const dkv_hot_key *entry) {
    return (dkv_slice){hot->bytes[entry - hot->all], entry->len};
}

#endif
