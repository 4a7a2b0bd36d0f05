#include "coordinator/outcome/shown.h"

#include <stdlib.h>

#include "base/plant.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/journal.h"

#define MARKS 16u

/* A record's *mark* is its millisecond, followed by some bits of its hash. */
typedef struct dkv_shown_slot {
    dkv_hlc marks[MARKS];
    uint8_t readers[MARKS];
} slot;

/* Finds or adds the record's mask. NULL: the record counts as shown to anybody. */
static uint8_t *readers_of(dkv_shown *shown, uint64_t token, dkv_version version) {
    if (version.hlc & DKV_HLC_FAR) return NULL; /* rule 4 would hit other records for a long time */
    if (!shown->slots) shown->slots = calloc(DKV_SHOWN_SLOTS, sizeof *shown->slots);
    if (!shown->slots && version.hlc > shown->lost) shown->lost = version.hlc;
    if (!shown->slots || version.hlc <= shown->lost) return NULL;
    uint64_t id = dkv_journal_id(token, version);
    dkv_hlc mark = dkv_hlc_of_ms(dkv_hlc_ms(version.hlc)) | id >> (64 - DKV_HLC_COUNTER_BITS);
    slot *s = &shown->slots[id % DKV_SHOWN_SLOTS];
    unsigned earliest = 0;
    for (unsigned i = 0; i < MARKS; i++) {
        if (s->marks[i] == mark) return &s->readers[i];
        if (s->marks[i] < s->marks[earliest]) earliest = i;
    }
    if (s->marks[earliest] > mark) return NULL;
    s->marks[earliest] = mark;
    s->readers[earliest] = 0;
    return &s->readers[earliest];
}

static uint8_t mask_of(const dkv_placement *placement, uint64_t token, uint16_t reader) {
    dkv_replicas replicas;
    dkv_placement_find(placement, token, &replicas);
    for (unsigned i = 0; !placement->former && i < replicas.n; i++) {
        if (replicas.list[i] == reader) return (uint8_t)(1u << i);
    }
    return DKV_ANY_READER;
}

static void add_reader(dkv_replica *replica, uint64_t token, dkv_version version, uint16_t reader) {
    if (dkv_version_is_ballot(version) || DKV_PLANTED(REPEAT_READ_SET)) return;
    uint8_t *readers = readers_of(&replica->coordinator->shown, token, version);
    if (readers) *readers |= mask_of(replica->options.placement, token, reader);
}

/* Rule 4. If it applies, *newer is the version in the store. */
static bool is_closed(const dkv_replica *replica, dkv_key_hash hash, dkv_version version,
                      dkv_version *newer) {
    dkv_store_entry stored;
    if (version.hlc > replica->coordinator->shown.closed[hash.token % DKV_SHOWN_CLOSED] ||
        dkv_version_is_ballot(version) || dkv_store_peek(replica->options.store, hash, &stored) ||
        dkv_version_cmp(stored.version, version) <= 0)
        return false;
    *newer = stored.version;
    return true;
}

void dkv_shown_note(dkv_replica *replica, uint64_t token, dkv_version version, uint16_t reader) {
    if (reader != replica->options.placement->self) add_reader(replica, token, version, reader);
}

void dkv_shown_note_repair(dkv_replica *replica, dkv_version version, uint16_t reader,
                           dkv_store_applied *applied) {
    if (applied->held != DKV_HELD) return;
    if (!DKV_PLANTED(SHOW_DENIED_SET) &&
        is_closed(replica, applied->hash, version, &applied->newer)) {
        applied->held = DKV_HELD_UNKNOWN;
    } else {
        dkv_shown_note(replica, applied->hash.token, version, reader);
    }
}

bool dkv_shown_return(dkv_replica *replica, dkv_key_hash hash, dkv_version version) {
    if (dkv_version_is_none(version)) return true;
    if (is_closed(replica, hash, version, &(dkv_version){0})) return DKV_PLANTED(RETURN_DENIED_SET);
    if (!DKV_PLANTED(FORGET_OWN_READ))
        add_reader(replica, hash.token, version, replica->options.placement->self);
    return true;
}

uint8_t dkv_shown_close(dkv_shown *shown, uint64_t token, dkv_version version) {
    const uint8_t *readers = readers_of(shown, token, version);
    if (!readers) return DKV_ANY_READER;
    dkv_hlc *closed = &shown->closed[token % DKV_SHOWN_CLOSED];
    if (version.hlc > *closed) *closed = version.hlc;
    return *readers;
}

void dkv_shown_free(dkv_shown *shown) {
    free(shown->slots);
}
