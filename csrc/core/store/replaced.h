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

#define DKV_REPLACED_MAX 16384u           /* entries, a power of two */
#define DKV_REPLACED_GROWN_MAX (1u << 20) /* while the table may grow; 32 bytes each */
#define DKV_REPLACED_LISTS 4096u

typedef struct dkv_replaced_entry {
    dkv_version version;
    uint64_t tag;    /* of the key, mixed with its token */
    uint64_t before; /* number of the next older entry in the list; 0: none */
} dkv_replaced_entry;

typedef struct dkv_replaced_list {
    uint64_t newest; /* number of the first entry; 0: none */
    dkv_hlc forgotten;
    dkv_hlc given_away; /* the latest version that dkv_replaced_give_away has got */
} dkv_replaced_list;

typedef struct dkv_replaced_table {
    uint64_t last;   /* number of the last entry; numbers start at 1 */
    uint64_t n, cap; /* entries that it has, and has room for */
    dkv_replaced_list lists[DKV_REPLACED_LISTS];
    dkv_replaced_entry entries[]; /* [number % cap] */
} dkv_replaced_table;

typedef struct dkv_replaced {
    dkv_replaced_table *table; /* NULL until the first version was replaced */
    bool is_blind;             /* there was no memory for `table` when it was needed */
    bool may_grow;
} dkv_replaced;

/* Asks for the latest ballot between two limits, both excluded. */
typedef struct dkv_replaced_search {
    dkv_hlc after;
    dkv_version before;
    dkv_version also; /* counts although it is no ballot */
} dkv_replaced_search;

/* Lets the processor load what dkv_replaced_add will need for this key. */
static inline void dkv_replaced_prefetch(const dkv_replaced *replaced, dkv_key_hash hash) {
    if (replaced->table) __builtin_prefetch(&replaced->table->lists[hash.tag % DKV_REPLACED_LISTS]);
}

/* Notes that the key with this hash had `version`, which is being replaced. */
void dkv_replaced_add(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* The store has lost `version` of this key, so an older one may come next. */
void dkv_replaced_forget(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* The same for a key that has moved to other nodes. Nobody asks this store about the key's past any
 * more, so dkv_replaced_latest goes on answering for the other keys of its list. */
void dkv_replaced_give_away(dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* Whether the store has held `version`, which is older than the stored version of the key. */
dkv_held dkv_replaced_find(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* Whether the key recently had a weak version (DKV_HLC_WEAK) that was newer than `version`. */
bool dkv_replaced_had_weak(const dkv_replaced *replaced, dkv_key_hash hash, dkv_version version);

/* Sets *out to the version that was found, or to none. Returns false if one may be forgotten. */
bool dkv_replaced_latest(const dkv_replaced *replaced, dkv_key_hash hash,
                         const dkv_replaced_search *search, dkv_version *out);

/* Lets a full table grow instead of forgetting, or returns it to its usual size. */
void dkv_replaced_let_grow(dkv_replaced *replaced, bool may_grow);

void dkv_replaced_free(dkv_replaced *replaced);

#endif
