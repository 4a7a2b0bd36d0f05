#include "replica/countdown.h"

#include <stdlib.h>
#include <string.h>

#define AGAIN_MS 1000u

typedef struct countdown {
    dkv_timer timer; /* first: a timer is cast to its countdown */
    dkv_key_hash hash;
    dkv_record record; /* the newest one with this end; without its value */
    uint8_t key[];
} countdown;

void dkv_countdowns_free(dkv_countdowns *all) {
    for (size_t i = 0; i < all->by_token.cap; i++) free(all->by_token.slots[i].value);
    dkv_map_free(&all->by_token);
    dkv_timers_free(&all->timers);
}

static void drop(dkv_countdowns *all, countdown *c) {
    dkv_timers_cancel(&all->timers, &c->timer);
    dkv_map_remove(&all->by_token, c->hash.token);
    free(c);
}

/* Makes room for a countdown that ends at `due_ns`, if a later one is found at once. */
static bool make_room(dkv_countdowns *all, int64_t due_ns) {
    if (all->timers.len < DKV_COUNTDOWNS_MAX) return true;
    dkv_timer *late = dkv_timers_late(&all->timers);
    if (late->at_ns <= due_ns) return false;
    drop(all, (countdown *)late);
    return true;
}

static void begin(dkv_countdowns *all, dkv_key_hash hash, const dkv_record *record,
                  int64_t due_ns) {
    countdown *c = make_room(all, due_ns) ? calloc(1, sizeof *c + record->key.len) : NULL;
    if (!c) return;
    memcpy(c->key, record->key.data, record->key.len);
    c->hash = hash;
    c->record = (dkv_record){.database = record->database,
                             .key = {c->key, record->key.len},
                             .version = record->version,
                             .expires_ms = record->expires_ms};
    if (dkv_map_set(&all->by_token, hash.token, c) ||
        dkv_timers_set(&all->timers, &c->timer, due_ns)) {
        drop(all, c);
    }
}

void dkv_countdowns_note(dkv_countdowns *all, dkv_key_hash hash, const dkv_record *record,
                         int64_t due_ns) {
    countdown *c = dkv_map_get(&all->by_token, hash.token);
    if (c && c->record.database == record->database && dkv_slice_eq(c->record.key, record->key)) {
        if (dkv_version_cmp(record->version, c->record.version) <= 0) return;
        c->record.version = record->version;
        if (dkv_end_ms(record->expires_ms) == dkv_end_ms(c->record.expires_ms)) return;
    }
    if (c) drop(all, c);
    begin(all, hash, record, due_ns);
}

static bool is_needed(const countdown *c, const dkv_moment *at, const dkv_store *store) {
    dkv_store_entry entry;
    if (dkv_end_ms(c->record.expires_ms) <= at->wall_ms) return false;
    return !dkv_store_peek(store, c->hash, &entry) && entry.kind == DKV_KIND_VALUE &&
           dkv_version_cmp(entry.version, c->record.version) == 0;
}

bool dkv_countdowns_next(dkv_countdowns *all, const dkv_moment *at, const dkv_store *store,
                         dkv_record *out) {
    int64_t again_ns = at->now_ns + dkv_ns_of_ms(AGAIN_MS);
    countdown *c;
    while ((c = (countdown *)dkv_timers_pop(&all->timers, at->now_ns))) {
        if (is_needed(c, at, store) && !dkv_timers_set(&all->timers, &c->timer, again_ns)) {
            *out = c->record;
            return true;
        }
        drop(all, c);
    }
    return false;
}
