/* The index of a store: a B+-tree in memory, ordered by (token, tag). It maps the hash of a key to
 * the version of its newest record and the record's location in the log.
 *
 *     inner node:  for each child: its lowest key, and the sum of the entries below
 *     leaf:        entries, one column per field: token, tag, hlc, location, origin (35 bytes each)
 *
 * Invariants:
 * 1. All leaves have the same depth. No node is empty, except an empty root.
 * 2. low[i] <= every key below child[i] < low[i + 1]; low[0] is not used as a bound.
 * 3. sum[i] always matches the entries below child[i]. So the number and digest of any range cost
 *    two walks from the root and at most two leaves, and tombstones are found without a search.
 * 4. A full leaf first moves entries to its neighbours. Only when three neighbours are full are
 *    they split into four. So leaves are at least 3/4 full after any sequence of insertions, and an
 *    entry costs less than 48 bytes, including inner nodes.
 *
 * The digest of an entry covers the hash, the whole version and the kind. It is the same on every
 * node, so replicas can compare ranges. */
#ifndef DKV_STORE_INDEX_H
#define DKV_STORE_INDEX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/hash.h"
#include "model/record.h"
#include "store/location.h"
#include "store/origins.h"

#define DKV_INDEX_ENTRY_BYTES_MAX 48u /* invariant 4 */

typedef struct dkv_index_entry {
    dkv_key_hash hash;
    dkv_version version;
    uint64_t location; /* packed, see location.h; the lowest bit marks a tombstone */
} dkv_index_entry;

typedef struct dkv_index_sum {
    uint64_t count;
    uint64_t tombstones; /* of these entries */
    dkv_digest digest;
    /* Backups skip tombstones and the reserved database. Summing those instead of the saved entries
     * spares ordinary writes the work. */
    uint64_t n_skipped;
    dkv_digest skipped;
} dkv_index_sum;

/* The number and the digest of the entries that a backup saves. */
typedef struct dkv_saved_sum {
    uint64_t count;
    dkv_digest digest;
} dkv_saved_sum;

/* All zero is a valid empty index. */
typedef struct dkv_index {
    void *root;      /* NULL: empty */
    unsigned height; /* number of inner levels above the leaves */
    dkv_index_sum total;
    /* The entries that are no tombstones, and the bytes of their records, by database. */
    uint64_t values[1u << DKV_HASH_DATABASE_BITS];
    uint64_t bytes[1u << DKV_HASH_DATABASE_BITS];
    dkv_hlc newest;    /* of all entries so far, except those with DKV_HLC_FAR */
    size_t node_bytes; /* memory of all nodes */
    dkv_origins origins;
} dkv_index;

void dkv_index_free(dkv_index *index);

/* The memory in use: all nodes and the table of origins. */
size_t dkv_index_bytes(const dkv_index *index);

/* Inserts the entry or replaces the one with the same hash. NO_MEMORY, or BUSY if there are too
 * many different origins; nothing has changed then. */
int dkv_index_put(dkv_index *index, const dkv_index_entry *entry);

bool dkv_index_get(const dkv_index *index, dkv_key_hash hash, dkv_index_entry *out);

/* Removes the entry of `hash`. False if there is none. */
bool dkv_index_remove(dkv_index *index, dkv_key_hash hash);

/* Copies at most `max` entries at or after `from`, in order, and returns their number. Only 0 means
 * the end; other numbers below `max` do not. */
size_t dkv_index_page(const dkv_index *index, dkv_key_hash from, dkv_index_entry *out, size_t max);

/* The same for tombstones. Skips all nodes without one. */
size_t dkv_index_tombstones(const dkv_index *index, dkv_key_hash from, dkv_index_entry *out,
                            size_t max);

/* Copies at most `max` values of the database from one leaf, at or after *from, and returns their
 * number. Moves *from to where the search goes on, and from the end back to the beginning. */
size_t dkv_index_values(const dkv_index *index, uint8_t database, dkv_key_hash *from,
                        dkv_index_entry *out, size_t max);

/* The sum of the entries with tokens in [first, last]; zero if first > last. */
dkv_index_sum dkv_index_range(const dkv_index *index, uint64_t first, uint64_t last);

/* The same for the entries that a backup saves. */
dkv_saved_sum dkv_index_saved(const dkv_index *index, uint64_t first, uint64_t last);

/* The digest of a single entry. */
dkv_digest dkv_index_digest_of(const dkv_index_entry *entry);

static inline bool dkv_index_is_tombstone(const dkv_index_entry *entry) {
    return entry->location & 1;
}

static inline uint8_t dkv_index_database(const dkv_index_entry *entry) {
    return entry->location & DKV_LOCATION_HAS_DATABASE ? dkv_key_hash_database(entry->hash) : 0;
}

static inline bool dkv_index_is_saved(const dkv_index_entry *entry) {
    return !dkv_index_is_tombstone(entry) && dkv_index_database(entry) != DKV_DATABASE_RESERVED;
}

/* ---- bulk load: entries in ascending order into an empty index ---- */

typedef struct dkv_index_load {
    dkv_index *index;
    struct dkv_index_child *children; /* the level that is being built */
    size_t len;
    size_t cap;
    unsigned height;                               /* height of the children's nodes */
    uint64_t values[1u << DKV_HASH_DATABASE_BITS]; /* see dkv_index */
    uint64_t bytes[1u << DKV_HASH_DATABASE_BITS];  /* likewise */
} dkv_index_load;

void dkv_index_load_init(dkv_index_load *load, dkv_index *index);

/* INVALID if the entry is not greater than the previous one; NO_MEMORY and BUSY as for
 * dkv_index_put. After an error, only dkv_index_load_free may be called. */
int dkv_index_load_add(dkv_index_load *load, const dkv_index_entry *entry);

/* Builds the inner nodes and moves the tree into the index. */
int dkv_index_load_finish(dkv_index_load *load);

/* Frees everything that was not moved into the index. Accepts NULL. */
void dkv_index_load_free(dkv_index_load *load);

#endif
