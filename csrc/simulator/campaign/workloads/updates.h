/* The conditional part of a campaign: a few clients use conditional writes, ordinary writes and
 * quorum reads on a few keys of their own, whose histories must be linearizable. The values are
 * whole numbers, so that all writes can be mixed. The last key gets no ordinary writes. */
#ifndef DKV_CAMPAIGN_UPDATES_H
#define DKV_CAMPAIGN_UPDATES_H

#include <string.h>

#include "base/rand.h"
#include "campaign/checks/check.h"
#include "campaign/workloads/policies.h"

#define DKV_UPDATE_KEYS 3u
#define DKV_UPDATE_CLIENTS 4u
#define DKV_UPDATES_PREFIX "sum" /* of the keys */

typedef struct dkv_updates {
    dkv_world *world;         /* NULL: the campaign has none */
    dkv_redis_policy *policy; /* of plain SETs; borrows. NULL: there are none */
    dkv_rand rand;
    bool uses_ttl;    /* some puts have a time to live */
    uint8_t database; /* of all keys */
    int64_t pause_ns; /* mean time between two operations of a client */
    struct {
        uint64_t op; /* in flight; DKV_CHECK_NO_OP: none */
        unsigned key;
        int64_t next_ns;
        dkv_version read[DKV_UPDATE_KEYS]; /* the latest version that the client has met */
    } clients[DKV_UPDATE_CLIENTS];
    unsigned n_ops[DKV_UPDATE_KEYS];
    unsigned n_appends[DKV_UPDATE_KEYS];
    struct {
        unsigned ended;  /* so far; each race has a new key */
        uint64_t ops[2]; /* in flight; DKV_CHECK_NO_OP: none */
        int64_t next_ns;
    } races;
} dkv_updates;

/* `length_ns`: how long clients will work. */
void dkv_updates_init(dkv_updates *updates, dkv_world *world, uint64_t seed, int64_t length_ns,
                      bool uses_ttl);

/* Lets clients begin their next operations. NO_MEMORY. */
int dkv_updates_step(dkv_updates *updates);

/* After all faults have ended, updates must succeed. */
int dkv_updates_check_serving(dkv_updates *updates, bool *good, dkv_violation *out);

/* Whether this key belongs to the updates. The other rules of check.h do not know its values. */
static inline bool dkv_updates_own_key(dkv_slice key) {
    size_t len = sizeof DKV_UPDATES_PREFIX - 1;
    return key.len > len && memcmp(key.data, DKV_UPDATES_PREFIX, len) == 0;
}

#endif
