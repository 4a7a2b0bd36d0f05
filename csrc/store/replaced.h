/* Versions that this store held until a newer one replaced them.
 *
 * When a coordinator's record arrives after a newer one, the coordinator must know whether the
 * store had its version before: see coordinator/write/write.c. This table remembers the last
 * versions that were replaced, whichever keys they belong to. So it answers for a key that many
 * clients write at the same time, too.
 *
 * The entries are a ring buffer. A key's hash selects a list, which links its entries from the
 * newest to the oldest. The versions of one key become older along the list, because a store
 * replaces a version only by a newer one. `forgotten` is the latest version that has left a list.
 *
 * Nothing is kept over a restart; dkv_replica_apply marks the answers about earlier versions. */
#ifndef DKV_STORE_REPLACED_H
#define DKV_STORE_REPLACED_H

#include <stdbool.h>
#include <stdint.h>

#include "base/hash.h"
#include "model/record.h"

#define DKV_REPLACED_MAX 16384u
#define DKV_REPLACED_LISTS 4096u

typedef struct dkv_replaced_entry {
    dkv_version version;
    uint64_t tag;    /* of the key, mixed with its token */
    uint64_t before; /* number of the next older entry in the list; 0: none */
} dkv_replaced_entry;

typedef struct dkv_replaced_list {
    uint64_t newest; /* number of the first entry; 0: none */
    dkv_hlc forgotten;
} dkv_replaced_list;

typedef struct dkv_replaced_table {
    uint64_t last;                                /* number of the last entry; numbers start at 1 */
    dkv_replaced_entry entries[DKV_REPLACED_MAX]; /* [number % DKV_REPLACED_MAX] */
    dkv_replaced_list lists[DKV_REPLACED_LISTS];
} dkv_replaced_table;

typedef struct dkv_replaced {
    dkv_replaced_table *table; /* NULL until the first version was replaced */
    bool is_blind;             /* there was no memory for `table` when it was needed */
} dkv_replaced;

/* Lets the processor load what dkv_replaced_add will need for this key. */
static inline void dkv_replaced_prefetch(const dkv_replaced *replaced, dkv_key_hash hash) {
    if (replaced->table) __builtin_prefetch(&replaced->table->lists[hash.tag % DKV_REPLACED_LISTS]);
}

/* Notes that the key with this hash had `version`, which is being replaced. */
void dkv_replaced_add(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* The store has lost `version` of this key, so an older one may come next. */
void dkv_replaced_forget(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* Whether the store has held `version`, which is older than the stored version of the key. */
dkv_held dkv_replaced_find(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* Whether the key recently had a weak version (DKV_HLC_WEAK) that was newer than `version`. */
bool dkv_replaced_had_weak(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

void dkv_replaced_free(dkv_replaced *replaced);

#endif
