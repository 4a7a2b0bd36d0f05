#include "coordinator/cleanup/end_timers.h"

#include <stdlib.h>
#include <string.h>

/* The latest of so many leaves of the heap gives way. It is hardly ever in the earlier half. */
#define SAMPLES 16u

_Static_assert(DKV_KEY_MAX <= UINT16_MAX, "key_len has 16 bits");

void dkv_end_timers_clear(dkv_end_timers *all) {
    for (size_t i = 0; i < all->heap.len; i++) free(all->heap.heap[i]);
    dkv_map_free(&all->by_token);
    dkv_timers_free(&all->heap);
    all->bytes = all->left_out_ms = 0;
}

dkv_end_timer *dkv_end_timers_find(const dkv_end_timers *all, uint64_t token) {
    return dkv_map_get(&all->by_token, token);
}

void dkv_end_timers_remove(dkv_end_timers *all, dkv_end_timer *t) {
    dkv_timers_cancel(&all->heap, &t->timer);
    dkv_map_remove(&all->by_token, t->hash.token);
    all->bytes -= DKV_END_TIMER_BYTES + t->key_len;
    free(t);
}

void dkv_end_timers_leave_out(dkv_end_timers *all, uint64_t due_ms) {
    if (!all->left_out_ms || due_ms < all->left_out_ms) all->left_out_ms = due_ms;
}

static dkv_end_timer *find_late(dkv_end_timers *all) {
    size_t inner = all->heap.len / 2;
    dkv_end_timer *late = NULL;
    for (unsigned i = 0; i < SAMPLES; i++) {
        size_t leaf = inner + (size_t)dkv_rand_below(&all->rand, all->heap.len - inner);
        dkv_end_timer *t = (dkv_end_timer *)all->heap.heap[leaf];
        if (!late || t->due_ms > late->due_ms) late = t;
    }
    return late;
}

/* An empty table takes a timer of any size. */
static bool make_room(dkv_end_timers *all, size_t bytes, uint64_t due_ms) {
    while (all->heap.len && all->bytes + bytes > all->max_bytes) {
        dkv_end_timer *late = find_late(all);
        if (late->due_ms <= due_ms) return false;
        dkv_end_timers_leave_out(all, late->due_ms);
        dkv_end_timers_remove(all, late);
    }
    return true;
}

void dkv_end_timers_add(dkv_end_timers *all, dkv_key_hash hash, const dkv_record *record,
                        uint64_t due_ms) {
    size_t bytes = DKV_END_TIMER_BYTES + record->key.len;
    dkv_end_timer *t = make_room(all, bytes, due_ms) ? malloc(sizeof *t + record->key.len) : NULL;
    if (t) {
        *t = (dkv_end_timer){.hash = hash,
                             .version = record->version,
                             .due_ms = due_ms,
                             .key_len = (uint16_t)record->key.len,
                             .database = record->database};
        memcpy(t->key, record->key.data, record->key.len);
        all->bytes += bytes;
        if (!dkv_map_set(&all->by_token, hash.token, t) &&
            !dkv_timers_set(&all->heap, &t->timer, (int64_t)due_ms)) {
            return;
        }
        dkv_end_timers_remove(all, t);
    }
    dkv_end_timers_leave_out(all, due_ms);
}

void dkv_end_timers_move(dkv_end_timers *all, dkv_end_timer *t, uint64_t at_ms) {
    (void)dkv_timers_set(&all->heap, &t->timer, (int64_t)at_ms); /* it is set, so it has room */
}

uint64_t dkv_end_timers_next_ms(const dkv_end_timers *all) {
    return (uint64_t)dkv_timers_next(&all->heap);
}

dkv_end_timer *dkv_end_timers_ringing(const dkv_end_timers *all, uint64_t now_ms) {
    return dkv_end_timers_next_ms(all) <= now_ms ? (dkv_end_timer *)all->heap.heap[0] : NULL;
}
