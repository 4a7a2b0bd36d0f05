/* The transactions of a campaign: a few clients move money between three accounts, with and without
 * conditions and ids, and read all of them at once. They also use puts, deletions, increments, gets
 * and expiry on the accounts. The history must be strictly serializable (serial.h).
 *
 * A *branch* of three accounts is replaced by a new one after some operations, and when some
 * outcomes are unknown. So the search stays short. */
#ifndef DKV_CAMPAIGN_BANK_H
#define DKV_CAMPAIGN_BANK_H

#include "campaign/workloads/updates.h"

#define DKV_BANK_PREFIX DKV_UPDATES_PREFIX "-in-bank"

typedef struct dkv_bank dkv_bank;

typedef struct dkv_bank_options {
    uint64_t seed;
    int64_t length_ns; /* how long clients will work */
    uint8_t database;
    bool uses_ttl;
    bool kills;   /* it may kill the coordinator of a transaction */
    bool is_safe; /* only requests that cannot fail without a fault */
} dkv_bank_options;

/* NULL if there is no memory. */
dkv_bank *dkv_bank_new(dkv_world *world, const dkv_bank_options *options);

/* All further functions accept NULL. */
void dkv_bank_del(dkv_bank *bank);

/* Takes the answers that have come. If `begins`, lets clients begin their next operations.
 * NO_MEMORY. */
int dkv_bank_step(dkv_bank *bank, bool begins);

/* Checks NOT_SERIAL and REPEATED_WRITE, and HELD_UP if the world is calm. */
bool dkv_bank_check(dkv_bank *bank, dkv_check *check, dkv_violation *out);

/* Checks STAYS_LOCKED for the running nodes, without a request. */
bool dkv_bank_check_unlocked(const dkv_bank *bank, dkv_violation *out);

/* Lets a transaction read each branch, for dkv_bank_check. NO_MEMORY. */
int dkv_bank_audit(dkv_bank *bank);

/* After all faults have ended, a transaction must succeed. */
int dkv_bank_check_serving(dkv_bank *bank, bool *good, dkv_violation *out);

static inline bool dkv_bank_own_key(dkv_slice key) {
    size_t len = sizeof DKV_BANK_PREFIX - 1;
    return key.len > len && memcmp(key.data, DKV_BANK_PREFIX, len) == 0;
}

#endif
