/* Guesses: the states of keys in the own store or in memos (transaction.h, rules 3 and 24). A run
 * on them counts only after steps have found the same states. */
#include "coordinator/edit/ended.h"
#include "coordinator/request/meeting.h"
#include "coordinator/round/offer.h"
#include "heal/horizon.h"
#include "transaction/internal.h"
#include "transaction/memos.h"

/* If this node is about to unlock the key, the record gets the new state. */
static void look_through_lock(const dkv_replica *replica, dkv_key_hash hash, dkv_record *record) {
    dkv_version id = dkv_unfinished_id(record);
    dkv_record lock = *record;
    if (!dkv_record_unwrap_lock(record)) return;
    const dkv_attempt *a = dkv_map_get(&replica->transactions->finishers, dkv_attempt_key(id));
    const dkv_slot *slot = a && a->is_committed ? dkv_attempt_find(a, hash) : NULL;
    if (!slot || !slot->changes) return;
    dkv_state next = slot->next;
    if (next.is_staged && !dkv_lock_read_staged(lock.type, lock.value, &next)) return;
    record->kind = next.is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    record->type = next.type;
    record->expires_ms = next.end;
    record->value = next.bytes;
}

static void take(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot, dkv_record record) {
    dkv_step found = {.kind = DKV_STEP_FOUND, .horizon = dkv_horizon_at(replica, slot->hash.token)};
    if (dkv_record_has_heavy_lock(&record)) return; /* a run would be useless */
    look_through_lock(replica, slot->hash, &record);
    bool has_ended =
        dkv_replica_life(replica, at, at->now_ns, at->now_ns, record.expires_ms) == EXPIRED;
    if (record.kind == DKV_KIND_VALUE && !has_ended) {
        found.state = (dkv_state){true, record.type, record.expires_ms, .bytes = record.value};
    } else if (has_ended && dkv_has(replica->options.features->level, DKV_FEATURE_ONE_TIME)) {
        found.state = dkv_ended_state(&record);
    }
    found.watch = dkv_watch_of(replica, record.version, found.state.is_present);
    slot->is_read = slot->is_guess = dkv_slot_keep(replica, slot, &found);
}

static void assume(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot, dkv_state state) {
    take(replica, at, slot,
         (dkv_record){.kind = state.is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE,
                      .type = state.type,
                      .expires_ms = state.end,
                      .value = state.bytes});
    slot->is_assumed = slot->is_guess;
    slot->attempt->n_unseen += !state.is_present;
}

void dkv_guess_absent(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot) {
    assume(replica, at, slot, (dkv_state){0});
}

bool dkv_guesses_drop_assumed(dkv_attempt *a) {
    bool has_dropped = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        if (!slot->is_assumed) continue;
        slot->is_assumed = slot->is_guess = slot->is_read = false;
        has_dropped = true;
    }
    return has_dropped;
}

static bool uses_memo(const dkv_replica *replica, const dkv_slot *slot) {
    return slot->attempt->recalls && dkv_memos_cover(replica, slot->hash.token);
}

static bool can_guess(const dkv_replica *replica, const dkv_moment *at, const dkv_slot *slot) {
    return uses_memo(replica, slot) || dkv_meeting_is_fit(replica, at, slot->hash.token);
}

static bool is_unknown(const dkv_slot *slot) {
    return !slot->is_read && !slot->step && !slot->was_guessed;
}

/* If some keys need a round anyway, the others share its time. */
static bool is_worth_it(const dkv_replica *replica, const dkv_moment *at, const dkv_attempt *a) {
    bool is_open = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        if (!is_unknown(slot)) continue;
        if (!can_guess(replica, at, slot)) return false;
        is_open |= !slot->wants_lock && !slot->only_reads;
    }
    return is_open;
}

/* Returns 0 if it has guessed the slot, or else the length of the record on disk. */
static size_t guess_from_memory(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot) {
    if (uses_memo(replica, slot)) {
        dkv_state state;
        slot->was_guessed = true;
        if (dkv_memos_find_state(replica, slot->hash, &state)) assume(replica, at, slot, state);
        return 0;
    }
    dkv_store *store = replica->options.store;
    dkv_store_entry entry = {.kind = DKV_KIND_TOMBSTONE};
    dkv_store_peek(store, slot->hash, &entry);
    dkv_record record = {.kind = DKV_KIND_TOMBSTONE, .version = entry.version};
    const dkv_message *offer = dkv_offer_to_follow(replica, slot->hash);
    if (offer) {
        record = offer->apply;
    } else if (entry.kind == DKV_KIND_VALUE &&
               !dkv_store_fetch(store, slot->key, slot->hash, &record)) {
        return entry.len_bytes;
    }
    slot->was_guessed = true;
    take(replica, at, slot, record);
    return 0;
}

void dkv_guess_at_once(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot) {
    const dkv_attempt *a = slot->attempt;
    if (a->guesses && is_unknown(slot) && a->read_bytes <= DKV_TRANSACTION_READ_MAX &&
        can_guess(replica, at, slot)) {
        guess_from_memory(replica, at, slot);
    }
}

void dkv_guesses_begin(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (!a->guesses || a->n_in_flight || !is_worth_it(replica, at, a)) return;
    size_t asked = 0;
    a->guesses_until_ns = at->now_ns + dkv_peers_patience_ns(replica->options.peers) / 2;
    for (size_t i = 0; i < a->n_slots && a->read_bytes + asked <= DKV_TRANSACTION_READ_MAX; i++) {
        dkv_slot *slot = a->slots[i];
        size_t len = is_unknown(slot) ? guess_from_memory(replica, at, slot) : 0;
        if (!len) continue;
        asked += len;
        slot->was_guessed = true;
        a->n_guessing += !dkv_store_read(replica->options.store, slot->key, slot->hash, a->task.id);
        if (a->n_guessing == a->n_steps_max) return;
    }
}

void dkv_guess_read(dkv_replica *replica, const dkv_moment *at, task *self,
                    const dkv_store_event *event) {
    dkv_attempt *a = (dkv_attempt *)self;
    if (a->phase != DKV_ATTEMPT_READS || !a->guesses) return;
    dkv_slot *slot = event->err ? NULL : dkv_attempt_find(a, dkv_record_hash(&event->record));
    if (slot) take(replica, at, slot, event->record);
    if (!--a->n_guessing) dkv_replica_task_wake(replica, self, at->now_ns);
}
