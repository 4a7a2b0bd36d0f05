/* Clients of a cache (coordinator/outcome/caches.h) that has room for a quarter of their keys. So
 * nodes evict throughout the faults, beside the other workloads, whose checks notice if one of
 * their keys disappears. The clients write with puts, commands and transactions. The rules:
 *
 *     STALE_READ          A read finds nothing, or a value that was neither replaced nor evicted.
 *     FALSE_NOT_APPLIED   It never finds the value of a write that was refused.
 *     OVERFULL            After the faults, each node is within the budget.
 *
 * Half of these caches are volatile. There the clients give most values a long time to live, but
 * write a few keys sometimes with one and sometimes without. These keys alone fit the budget.
 *
 *     WRONG_EVICTION      A read finds such a key if its latest write had no time to live. */
#ifndef DKV_CAMPAIGN_CACHE_H
#define DKV_CAMPAIGN_CACHE_H

#include "base/rand.h"
#include "campaign/workloads/admin.h"
#include "campaign/workloads/updates.h"

#define DKV_CACHE_PREFIX DKV_UPDATES_PREFIX "-cached"
#define DKV_CACHE_CLIENTS 3u

/* All zero: the campaign has no cache. */
typedef struct dkv_cache_clients {
    const dkv_admin *admin;
    dkv_rand rand;
    int64_t length_ns;                /* for so long they work */
    bool is_safe;                     /* no request may fail */
    uint64_t busy[DKV_CACHE_CLIENTS]; /* 1 + the latest operation; 0: none */
    int64_t next_ns[DKV_CACHE_CLIENTS];
} dkv_cache_clients;

/* Borrows the admin, and gives it the budget. */
void dkv_cache_clients_init(dkv_cache_clients *cache, dkv_admin *admin, uint64_t seed,
                            int64_t length_ns, bool is_safe);

/* Submits the operations that are due. NO_MEMORY. */
int dkv_cache_clients_step(dkv_cache_clients *cache);

/* Checks all reads. They must have ended. */
bool dkv_cache_clients_check(const dkv_cache_clients *cache, const dkv_check *check,
                             dkv_violation *out);

/* Checks OVERFULL. The caller allows some time for the last evictions. */
bool dkv_cache_clients_fit(const dkv_cache_clients *cache, const dkv_check *check,
                           dkv_violation *out);

static inline bool dkv_cache_owns_key(dkv_slice key) {
    size_t len = sizeof DKV_CACHE_PREFIX - 1;
    return key.len > len && memcmp(key.data, DKV_CACHE_PREFIX, len) == 0;
}

#endif
