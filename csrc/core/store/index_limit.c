/* Whether the memory of the indexes has room for another key or page. */
#include "base/err.h"
#include "base/plant.h"
#include "store/store_impl.h"

/* With the reserve, an index has one entry for so many bytes of its limit ... */
static const uint8_t reserve_bytes[] = {[DKV_RESERVE_DECISION] = 33,
                                        [DKV_RESERVE_TAKE] = 32,
                                        [DKV_RESERVE_FINISH] = 31,
                                        [DKV_RESERVE_REPAIR] = 30,
                                        [DKV_RESERVE_STARTED] = 30};
#define STARTED_ENTRIES 32768u /* ... and these for writes in flight */
#define REGISTER_PART 32u      /* workers that register may exceed the limit by this part */
#define NEARLY_PART 16u        /* an index that lacks only this part stands for a full peer's */

static uint64_t anchor_bytes(const dkv_store *store) {
    return store->anchors.by_token.len * DKV_ANCHOR_BYTES;
}

uint64_t dkv_store_index_bytes(const dkv_store *store) {
    return dkv_index_bytes(&store->index) + store->pages.node_bytes + anchor_bytes(store);
}

uint64_t dkv_store_index_entries(const dkv_store *store) {
    return store->index.total.count + store->pages.total.count +
           anchor_bytes(store) / DKV_INDEX_ENTRY_BYTES_MAX;
}

uint64_t dkv_store_index_used_bytes(const dkv_store *store) {
    uint64_t bytes = dkv_store_index_bytes(store);
    uint64_t most = (dkv_store_index_entries(store) + 1) * DKV_INDEX_ENTRY_BYTES_MAX +
                    dkv_origins_bytes(&store->index.origins);
    return most < bytes && !DKV_PLANTED(SPARSE_IS_FULL) ? most : bytes;
}

bool dkv_store_index_is_full(const dkv_store *store) {
    if (!store->index_max_bytes || dkv_store_index_bytes(store) < store->index_max_bytes) {
        return false;
    }
    return dkv_store_index_used_bytes(store) >= store->index_max_bytes;
}

bool dkv_store_index_is_half_full(const dkv_store *store) {
    return store->index_max_bytes && dkv_store_index_bytes(store) >= store->index_max_bytes / 2;
}

bool dkv_store_has_reserve(const dkv_store *store, dkv_reserve use) {
    if (!dkv_store_index_is_full(store) || DKV_PLANTED(ENDLESS_RESERVE)) return true;
    uint64_t most = store->index_max_bytes / reserve_bytes[use];
    return dkv_store_index_entries(store) <
           most + (use == DKV_RESERVE_STARTED ? STARTED_ENTRIES : 0);
}

bool dkv_store_index_admits_use(const dkv_store *store, dkv_use use) {
    if (use == DKV_USE_ADD || !dkv_store_has_reserve(store, dkv_reserve_of(use))) return false;
    if (use != DKV_USE_REGISTER) return true;
    /* Equal indexes do not get full with the same key. But one with much more room cannot tell how
     * far a peer has exceeded its limit. */
    uint64_t limit = store->index_max_bytes, used = dkv_store_index_used_bytes(store);
    return used >= limit - limit / NEARLY_PART && used < limit + limit / REGISTER_PART;
}

bool dkv_store_admits_origin(const dkv_store *store, uint64_t origin, size_t most) {
    return dkv_origins_admit(&store->index.origins, origin, most);
}

void dkv_store_limit_index(dkv_store *store, uint64_t max_bytes) {
    store->index_max_bytes = max_bytes;
}

int dkv_store_admits_key(const dkv_store *store, dkv_key_hash hash) {
    dkv_index_entry entry;
    if (!dkv_store_index_is_full(store)) return DKV_OK;
    return dkv_index_get(&store->index, hash, &entry) ? DKV_OK : DKV_ERR_NO_MEMORY;
}
