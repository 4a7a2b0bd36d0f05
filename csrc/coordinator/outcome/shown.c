#include "coordinator/outcome/shown.h"

#include <stdlib.h>

#include "base/plant.h"
#include "coordinator/outcome/journal.h"

#define MARKS 16u /* in a slot */

/* A record's *mark* is its millisecond, followed by some bits of its hash. Returns the place that
 * *mark would take, or NULL if the record counts as shown already. */
static dkv_hlc *place_for(dkv_shown *shown, uint64_t token, dkv_version version, dkv_hlc *mark) {
    uint64_t id = dkv_journal_id(token, version);
    dkv_hlc *slot = &shown->slots[id % DKV_SHOWN_SLOTS * MARKS], *earliest = slot;
    *mark = dkv_hlc_of_ms(dkv_hlc_ms(version.hlc)) | id >> (64 - DKV_HLC_COUNTER_BITS);
    for (dkv_hlc *place = slot; place < slot + MARKS; place++) {
        if (*place == *mark) return NULL;
        if (*place < *earliest) earliest = place;
    }
    return *earliest < *mark ? earliest : NULL;
}

void dkv_shown_note(dkv_shown *shown, uint64_t token, dkv_version version) {
    if (dkv_version_is_ballot(version) || DKV_PLANTED(REPEAT_READ_SET)) return;
    if (version.hlc & DKV_HLC_FAR) return; /* it is never denied */
    if (!shown->slots) shown->slots = calloc(DKV_SHOWN_SLOTS, MARKS * sizeof *shown->slots);
    if (shown->slots) {
        dkv_hlc mark, *place = place_for(shown, token, version, &mark);
        if (place) *place = mark;
    } else if (version.hlc > shown->lost) {
        shown->lost = version.hlc;
    }
}

void dkv_shown_note_repair(dkv_shown *shown, dkv_store *store, dkv_version version,
                           dkv_store_applied *applied) {
    dkv_store_entry stored;
    if (applied->held != DKV_HELD || dkv_version_is_ballot(version)) return;
    if (version.hlc <= shown->denied && !dkv_store_peek(store, applied->hash, &stored) &&
        dkv_version_cmp(stored.version, version) > 0 && !DKV_PLANTED(SHOW_DENIED_SET)) {
        applied->held = DKV_HELD_UNKNOWN;
        applied->newer = stored.version;
    } else {
        dkv_shown_note(shown, applied->hash.token, version);
    }
}

bool dkv_shown_deny(dkv_shown *shown, uint64_t token, dkv_version version) {
    if (version.hlc <= shown->lost) return false;
    if (shown->slots && !place_for(shown, token, version, &(dkv_hlc){0})) return false;
    if (version.hlc & DKV_HLC_FAR) return false; /* rule 3 would hit all records for a long time */
    if (version.hlc > shown->denied) shown->denied = version.hlc;
    return true;
}

void dkv_shown_free(dkv_shown *shown) {
    free(shown->slots);
}
