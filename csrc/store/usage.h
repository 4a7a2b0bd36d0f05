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

/* By how much these databases together exceed a quarter of the whole disk, and of the index. */
dkv_usage dkv_store_beyond_quarter(const dkv_store *store, uint32_t databases);

/* Whether all writes will soon get BUSY, because merge is behind, or because the syncs are. */
bool dkv_store_merge_lags(const dkv_store *store);
bool dkv_store_syncs_lag(const dkv_store *store);

/* ---- finding old values ---- */

/* A place in the index, and the oldest one of the values that came before it. */
typedef struct dkv_sample {
    dkv_key_hash next;
    unsigned n; /* values so far; the caller sets it to 0 for a new sample */
    dkv_key_hash oldest;
    dkv_version version; /* of that value */
} dkv_sample;

/* Goes around the index until the sample has `size` values of the database, and returns true then.
 * Reduces *leaves by the leaves of the index that it visits, and returns false at 0. */
bool dkv_store_sample(const dkv_store *store, uint8_t database, unsigned size, unsigned *leaves,
                      dkv_sample *sample);

#endif
