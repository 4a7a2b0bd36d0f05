#include "coordinator/outcome/shown.h"

#include <stdlib.h>

#include "base/plant.h"
#include "coordinator/outcome/journal.h"

static dkv_hlc *slot_of(dkv_shown *shown, uint64_t token, dkv_version version) {
    if (!shown->slots) return &shown->lost;
    return &shown->slots[dkv_journal_id(token, version) % DKV_SHOWN_SLOTS];
}

void dkv_shown_note(dkv_shown *shown, uint64_t token, dkv_version version) {
    if (dkv_version_is_ballot(version) || DKV_PLANTED(REPEAT_READ_SET)) return;
    if (!shown->slots) shown->slots = calloc(DKV_SHOWN_SLOTS, sizeof *shown->slots);
    dkv_hlc *slot = slot_of(shown, token, version);
    if (version.hlc > *slot) *slot = version.hlc;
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
    if (version.hlc <= shown->lost || version.hlc <= *slot_of(shown, token, version)) return false;
    if (version.hlc & DKV_HLC_FAR) return false; /* rule 3 would hit all records for a long time */
    if (version.hlc > shown->denied) shown->denied = version.hlc;
    return true;
}

void dkv_shown_free(dkv_shown *shown) {
    free(shown->slots);
}
