#include "store/rewrite.h"

#include "base/plant.h"
#include "store/store_impl.h"

void dkv_rewrite_begin(dkv_store *store) {
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        dkv_segment *segment = store->segments.by_slot[i];
        if (!segment || (!segment->sealed && DKV_PLANTED(SPARE_ACTIVE))) continue;
        segment->is_condemned |= segment->dead_values || segment->has_dead_pages ||
                                 segment->damaged || segment->unreadable;
    }
}

static bool lacks_room(const dkv_store *store, const dkv_segment *segment) {
    return store->append.full ||
           segment->live_bytes > dkv_space_for_merge(&store->space, store->append.appended);
}

static const char *obstacle_of(const dkv_store *store, const dkv_segment *segment) {
    if (segment->unremovable) return "a file of its log cannot be removed: check its disk";
    if (segment->unreadable)
        return "a file of its log is damaged or cannot be read: check its disk";
    if (dkv_cuts_spare(store, segment))
        return "an open snapshot keeps old values: close it, or let the export or backup finish";
    if (segment != store->merge.victim && lacks_room(store, segment))
        return "its disk is too full to rewrite its log: make room first";
    return NULL;
}

dkv_rewrite_state dkv_rewrite_continue(dkv_store *store) {
    dkv_rewrite_state state = {0};
    dkv_merge *merge = &store->merge;
    const dkv_segment *active = store->append.active;
    if (active && active->is_condemned && !active->sealed && !lacks_room(store, active))
        dkv_append_open_next(&store->append);
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        const dkv_segment *segment = store->segments.by_slot[i];
        if (!segment || !segment->is_condemned) continue;
        state.left_bytes += segment->end;
        if (!state.obstacle) state.obstacle = obstacle_of(store, segment);
    }
    if (state.left_bytes) {
        dkv_merge_hurry(merge);
    } else if (merge->removed_unsynced && !DKV_PLANTED(ERASE_UNSYNCED)) {
        merge->must_sync = true;
    } else {
        state.is_done = true;
    }
    return state;
}
