#include "store/tidy.h"

#include "base/plant.h"
#include "base/units.h"
#include "store/store_impl.h"

void dkv_store_keep_tidy(dkv_store *store, uint32_t forget_ms) {
    uint64_t pause_ms = (uint64_t)forget_ms * DKV_TIDY_AGES;
    if (pause_ms > DKV_TIDY_PAUSE_MAX_MS) pause_ms = DKV_TIDY_PAUSE_MAX_MS;
    store->tidy = (dkv_tidy){.pause_ns = DKV_PLANTED(NEVER_TIDY) ? 0 : dkv_ns_of_ms(pause_ms)};
}

bool dkv_tidy_begin(dkv_store *store) {
    dkv_tidy *tidy = &store->tidy;
    if (store->append.now_ns < dkv_tidy_next_timer(tidy)) return false;
    bool was_planned = tidy->due_ns != 0;
    tidy->due_ns = store->append.now_ns + tidy->pause_ns;
    if (!was_planned) return false;
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        dkv_segment *segment = store->segments.by_slot[i];
        if (segment && segment->last_replaced_at <= tidy->begun_at) segment->overwritten_bytes = 0;
    }
    tidy->begun_at = store->append.appended;
    tidy->upto = store->segments.last_number;
    tidy->latest_ms = dkv_hlc_ms(store->sweep.horizons.latest);
    tidy->least_ms = dkv_hlc_ms(store->sweep.horizons.least);
    return true;
}

/* A lock may be the first step of a deletion, and so may the first end that a key gets. */
void dkv_tidy_note_replaced(dkv_store *store, uint64_t location, const dkv_record *record) {
    dkv_location old = dkv_location_unpack(location);
    dkv_segment *segment = dkv_segments_at(&store->segments, old.slot);
    if (record->kind == DKV_KIND_TOMBSTONE || dkv_type_is_lock(record->type)) return;
    if ((record->expires_ms && !segment->ends.n) || DKV_PLANTED(TIDY_OVERWRITTEN)) return;
    segment->overwritten_bytes += old.len_bytes;
}

bool dkv_tidy_has_expired(const dkv_tidy *tidy, const dkv_segment *segment) {
    return dkv_tidy_concerns(tidy, segment) && segment->live_bytes > 0 &&
           (dkv_ends_until(&segment->ends, tidy->latest_ms) ||
            dkv_ends_until(&segment->held, tidy->least_ms));
}

bool dkv_tidy_takes(const dkv_store *store, const dkv_segment *segment, uint64_t freed_bytes) {
    if (!dkv_tidy_concerns(&store->tidy, segment)) return false;
    if (freed_bytes > (uint64_t)segment->overwritten_bytes + segment->end / DKV_TIDY_PART)
        return true;
    return segment->end < store->append.segment_bytes / DKV_MERGE_SMALL_PART &&
           dkv_tidy_has_expired(&store->tidy, segment);
}
