/* How much of a store each database uses, and how much room is left for those that are caches
 * (coordinator/outcome/caches.h).
 *
 * 1. A database uses the bytes of its values in the log, expired or not. Tombstones do not count,
 *    because evicting cannot free them.
 * 2. Pages count as their root describes them. Their index cannot tell the live ones from those
 *    that await a sweep, so by that index one busy hash would displace a whole cache. After a
 *    start, they count when the first sweep has read the root.
 * 3. Caches reach each limit before other databases do:
 *
 *                                  free units (space.h)    of the index
 *        caches shrink             under 8                 1/2, without tombstones
 *        their writes wait         under 7                 2/3, if dead pages will go
 *        their writes fail         under 6                 2/3
 *        other writes slow down    under 6
 *        other writes fail         under 4                 all
 *
 * 4. Room that merge and sweeps are about to free counts as free when caches shrink. Writes wait
 *    only while somebody makes room. */
#ifndef DKV_STORE_USAGE_H
#define DKV_STORE_USAGE_H

#include "store/store.h"

/* An amount of room on the disk and in the index. */
typedef struct dkv_usage {
    uint64_t bytes;
    uint64_t entries;
} dkv_usage;

/* Rules 1 and 2. Takes constant time. */
dkv_usage dkv_store_usage(const dkv_store *store, uint8_t database);

/* The same for one value. */
dkv_usage dkv_store_usage_of(const dkv_store *store, dkv_key_hash hash,
                             const dkv_store_entry *entry);

/* ---- room for caches ---- */

/* With caches, merge and sweeps free room sooner. */
void dkv_store_set_has_caches(dkv_store *store, bool has_caches);
bool dkv_store_has_caches(const dkv_store *store);

/* The rows of rule 3. */
typedef enum dkv_cache_room {
    DKV_CACHES_FIT,
    DKV_CACHES_SHRINK,
    DKV_CACHES_WAIT,
    DKV_CACHES_FAIL,
} dkv_cache_room;

/* The row for the disk after another `bytes`, and for the index. FIT without caches. */
dkv_cache_room dkv_store_disk_for_caches(const dkv_store *store, uint64_t bytes);
dkv_cache_room dkv_store_index_for_caches(const dkv_store *store);

/* By how much caches should shrink. Sets *is_freeing if the disk will get more room anyway. Looks
 * at all segments unless the disk's row is FIT. */
dkv_usage dkv_store_shortage(const dkv_store *store, bool *is_freeing);

/* By how much this exceeds a quarter of the whole disk, and of the index. */
dkv_usage dkv_store_beyond_quarter(const dkv_store *store, dkv_usage all);

/* See dkv_store_limit_index. */
uint64_t dkv_store_index_limit(const dkv_store *store);

/* Whether all writes will soon get BUSY, because merge is behind, or because the syncs are. */
bool dkv_store_merge_lags(const dkv_store *store);
bool dkv_store_syncs_lag(const dkv_store *store);

/* The bytes of the reads that have begun and are not delivered yet. */
uint64_t dkv_store_reading_bytes(const dkv_store *store);

/* Looks for a value of the database in one leaf of the index, at or after *cursor. Moves the cursor
 * on, and from the end back to the beginning. */
bool dkv_store_next_value(const dkv_store *store, uint8_t database, dkv_key_hash *cursor,
                          dkv_key_hash *hash, dkv_version *version);

#endif
