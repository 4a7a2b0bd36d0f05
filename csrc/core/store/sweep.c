#include "store/sweep.h"

#include "base/err.h"
#include "base/units.h"
#include "store/store_impl.h"

#define PAGE_ENTRIES 64u

int dkv_store_set_horizons(dkv_store *store, const dkv_horizons *horizons) {
    dkv_sweep *sweep = &store->sweep;
    if (dkv_horizons_cover(&sweep->horizons, horizons)) return DKV_OK;
    int err = dkv_horizons_merge(&sweep->horizons, horizons);
    store->meta.horizon = sweep->horizons.least;
    dkv_sweep_begin(sweep);
    dkv_merge_hurry(&store->merge);
    return err;
}

static bool is_durable(const dkv_store *store, const dkv_index_entry *entry) {
    dkv_location location = dkv_location_unpack(entry->location);
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    return location.offset + location.len_bytes <= segment->synced;
}

/* Removes the tombstones up to the horizon from one leaf of the index. Returns the cost. */
static unsigned sweep_leaf(dkv_store *store) {
    dkv_sweep *sweep = &store->sweep;
    dkv_index_entry page[PAGE_ENTRIES];
    size_t n = dkv_index_tombstones(&store->index, sweep->from, page, PAGE_ENTRIES);
    uint64_t before = sweep->removed;
    for (size_t i = 0; i < n; i++) {
        if (!dkv_sweep_has_passed(sweep, page[i].hash.token, page[i].version)) continue;
        if (is_durable(store, &page[i])) {
            dkv_store_remove_entry(store, &page[i]);
            dkv_segments_add_guard(&store->segments, page[i].location, UINT32_MAX);
            sweep->removed++;
        } else {
            sweep->again = true;
        }
    }
    if (n > 0) sweep->from = page[n - 1].hash;
    sweep->searching = n > 0 && dkv_key_hash_next(&sweep->from);
    sweep->found += n;
    return 1 + (unsigned)(sweep->removed - before);
}

void dkv_sweep_step(dkv_store *store) {
    dkv_sweep *sweep = &store->sweep;
    int64_t now_ns = store->append.now_ns;
    if (now_ns < sweep->due_ns) return;
    if (!sweep->searching) {
        sweep->searching = true;
        sweep->again = false;
        sweep->from = (dkv_key_hash){0};
        sweep->found = sweep->removed = 0;
    }
    for (unsigned cost = 0; sweep->searching && cost < DKV_SWEEP_COST;) cost += sweep_leaf(store);
    uint32_t rest_ms = sweep->searching ? DKV_SWEEP_REST_MS : DKV_SWEEP_RETRY_MS;
    if (!sweep->searching && sweep->removed > 0) dkv_merge_hurry(&store->merge);
    bool ends = !sweep->searching && !sweep->again;
    sweep->due_ns = ends ? INT64_MAX : now_ns + rest_ms * DKV_NS_PER_MS;
}

uint64_t dkv_sweep_waiting(const dkv_store *store) {
    const dkv_sweep *sweep = &store->sweep;
    uint64_t all = store->index.total.tombstones, kept = sweep->found - sweep->removed;
    if (!sweep->searching || sweep->found == 0 || kept >= all) return all;
    return kept + (all - kept) * kept / sweep->found;
}
