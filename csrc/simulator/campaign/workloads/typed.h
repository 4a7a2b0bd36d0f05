/* The typed part of a campaign: a few clients run commands for lists, hashes and strings on keys of
 * their own, alone or several atomically, after WATCH, and as a script. Half of them use Redis
 * sessions, also with pipelines. The history of each key
 * must be linearizable (linear.h, typed_model.h).
 *
 * Some keys focus on a feature: scripts that nodes forward by hash or that share a source, fields
 * that expire, or partial writes of a long string.
 *
 * A key is replaced by a new one after some operations, and when some outcomes are unknown. So the
 * search stays short, and many operations find no record. */
#ifndef DKV_CAMPAIGN_TYPED_H
#define DKV_CAMPAIGN_TYPED_H

#include "campaign/workloads/updates.h"

#define DKV_TYPED_PREFIX DKV_UPDATES_PREFIX "-of-items"

typedef struct dkv_typed dkv_typed;

/* `length_ns`: how long clients will work. `short_bytes`: a longer string has chunks, if the
 * world has heavy requests. NULL if there is no memory. */
dkv_typed *dkv_typed_new(dkv_world *world, uint64_t seed, int64_t length_ns, bool uses_ttl,
                         size_t short_bytes, uint8_t database);

/* All further functions accept NULL. */
void dkv_typed_del(dkv_typed *typed);

/* Takes the answers that have come. If `begins`, lets clients begin their next operations.
 * NO_MEMORY. */
int dkv_typed_step(dkv_typed *typed, bool begins);

/* Checks NOT_LINEAR, after dkv_check_history. */
bool dkv_typed_check(const dkv_typed *typed, dkv_check *check, dkv_violation *out);

/* After all faults have ended, WATCH and the commands after it must succeed. */
int dkv_typed_check_serving(dkv_typed *typed, bool *good, dkv_violation *out);

static inline bool dkv_typed_own_key(dkv_slice key) {
    size_t len = sizeof DKV_TYPED_PREFIX - 1;
    return key.len > len && memcmp(key.data, DKV_TYPED_PREFIX, len) == 0;
}

#endif
