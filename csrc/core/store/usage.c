#include "store/usage.h"

#include "base/plant.h"
#include "store/store_impl.h"

static uint64_t without(uint64_t from, uint64_t part) {
    return from > part ? from - part : 0;
}

dkv_usage dkv_store_usage(const dkv_store *store, uint8_t database) {
    dkv_usage usage = {store->index.bytes[database], store->index.values[database]};
    if (DKV_PLANTED(COUNT_NO_PAGES)) return usage;
    if (DKV_PLANTED(COUNT_DEAD_PAGES)) usage.bytes += store->anchors.orphaned_bytes;
    usage.bytes += store->anchors.bytes[database];
    usage.entries += store->anchors.entries[database];
    return usage;
}

dkv_usage dkv_store_usage_of(const dkv_store *store, dkv_key_hash hash,
                             const dkv_store_entry *entry) {
    if (!entry->names_pages) return (dkv_usage){entry->len_bytes, 1};
    const dkv_anchor *anchor = dkv_anchors_find(&store->anchors, hash.token);
    return (dkv_usage){entry->len_bytes + anchor->bytes, 1 + (uint64_t)anchor->entries};
}

/* ---- room for caches ---- */

void dkv_store_set_has_caches(dkv_store *store, bool has_caches) {
    store->has_caches = has_caches;
}

bool dkv_store_has_caches(const dkv_store *store) {
    return store->has_caches;
}

dkv_cache_room dkv_store_disk_for_caches(const dkv_store *store, uint64_t bytes) {
    const dkv_space *space = &store->space;
    uint64_t end = store->append.appended + bytes;
    if (!store->has_caches) return DKV_CACHES_FIT;
    if (dkv_space_is_low(space, end, DKV_SPACE_CACHE_VALUE)) return DKV_CACHES_FAIL;
    if (dkv_space_is_low(space, end, DKV_SPACE_CACHE_AT_ONCE)) return DKV_CACHES_WAIT;
    return dkv_space_is_low(space, end, DKV_SPACE_CACHE_KEPT) ? DKV_CACHES_SHRINK : DKV_CACHES_FIT;
}

/* The live entries beyond half of the index. There are two upper bounds for them: the index also
 * has dead pages, and the estimates of rule 2 may include pages that were swept since. */
static uint64_t surplus_entries(const dkv_store *store) {
    uint64_t half = store->index_max_bytes / 2 / DKV_INDEX_ENTRY_BYTES_MAX, estimated = 0;
    if (!half) return 0;
    if (DKV_PLANTED(COUNT_TOMBSTONES)) return without(dkv_store_index_entries(store), half);
    uint64_t indexed = dkv_store_index_entries(store) - store->index.total.tombstones;
    if (indexed <= half) return 0;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) estimated += dkv_store_usage(store, i).entries;
    return without(estimated < indexed ? estimated : indexed, half);
}

dkv_cache_room dkv_store_index_for_caches(const dkv_store *store) {
    if (!store->has_caches || !store->index_max_bytes) return DKV_CACHES_FIT;
    if (dkv_store_index_used_bytes(store) >= store->index_max_bytes / 3 * 2) {
        return store->anchors.orphaned_bytes ? DKV_CACHES_WAIT : DKV_CACHES_FAIL;
    }
    return surplus_entries(store) ? DKV_CACHES_SHRINK : DKV_CACHES_FIT;
}

dkv_usage dkv_store_shortage(const dkv_store *store, bool *is_freeing) {
    uint64_t lacks = dkv_space_lacks(&store->space, store->append.appended, DKV_SPACE_CACHE_KEPT);
    uint64_t comes = lacks ? dkv_merge_expected_bytes(store) + store->anchors.orphaned_bytes : 0;
    *is_freeing = comes > 0;
    return (dkv_usage){without(lacks, comes), surplus_entries(store)};
}

dkv_usage dkv_store_beyond_quarter(const dkv_store *store, dkv_usage all) {
    uint64_t bytes = store->space.used_bytes / 4 + store->space.free_bytes / 4;
    uint64_t entries = store->index_max_bytes / 4 / DKV_INDEX_ENTRY_BYTES_MAX;
    return (dkv_usage){without(all.bytes, bytes),
                       store->index_max_bytes ? without(all.entries, entries) : 0};
}

uint64_t dkv_store_index_limit(const dkv_store *store) {
    return store->index_max_bytes;
}

bool dkv_store_merge_lags(const dkv_store *store) {
    return dkv_merge_holds_caches_up(store);
}

bool dkv_store_syncs_lag(const dkv_store *store) {
    return dkv_append_unconfirmed(&store->append) > store->unsynced_max_bytes / 4;
}

uint64_t dkv_store_reading_bytes(const dkv_store *store) {
    return store->reads.bytes;
}

bool dkv_store_next_value(const dkv_store *store, uint8_t database, dkv_key_hash *cursor,
                          dkv_key_hash *hash, dkv_version *version) {
    dkv_index_entry found;
    if (!dkv_index_values(&store->index, database, cursor, &found, 1)) return false;
    *hash = found.hash;
    *version = found.version;
    return true;
}
