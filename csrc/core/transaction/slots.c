/* The keys of an attempt. */
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "ring/teams.h"
#include "transaction/internal.h"

/* Of a slot in the pool, with what a run needs for it, and its places in maps. */
#define POOLED_BYTES (sizeof(dkv_slot) + 2 * sizeof(dkv_used_key) + 3 * sizeof(dkv_value) + 200)
#define FREE_WORK 200u
#define DRAWS_MAX 256u /* of an id. On average, it takes as many as there are teams */

/* The first slots need no count: attempts are requests, whose number has a limit. */
static size_t counted_bytes(const dkv_attempt *a, size_t place, dkv_slice key) {
    return place < DKV_SHARED_KEYS_FORMER || a->budget
               ? 0
               : sizeof(dkv_slot) + sizeof(dkv_used_key) + key.len;
}

dkv_slot *dkv_slot_new(dkv_attempt *a, uint8_t database, dkv_slice key, dkv_key_hash hash) {
    dkv_slot *slot = malloc(sizeof *slot + key.len);
    if (!slot) return NULL;
    memcpy(slot + 1, key.data, key.len);
    *slot = (dkv_slot){
        .attempt = a, .database = database, .key = {(uint8_t *)(slot + 1), key.len}, .hash = hash};
    return slot;
}

dkv_slot *dkv_slot_of_decision(dkv_attempt *a) {
    uint8_t bytes[DKV_DECISION_KEY_BYTES];
    dkv_slice key = {bytes, sizeof bytes};
    dkv_decision_key(a->id, bytes);
    return dkv_slot_new(a, DKV_DATABASE_RESERVED, key, dkv_hash_key(DKV_DATABASE_RESERVED, key));
}

static bool holds_decision(const dkv_placement *placement, dkv_version id) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_decision_key(id, key);
    uint64_t token = dkv_hash_key(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key}).token;
    return dkv_placement_own_place(placement, token) < dkv_ring_replication(placement->ring);
}

static bool has_one_of_several_teams(const dkv_placement *placement) {
    const dkv_cluster_map *map = placement->map;
    return !placement->former && map->n_members > map->replication && dkv_map_has_teams(map) &&
           dkv_member_team(&map->members[placement->self]) != DKV_NO_TEAM;
}

dkv_version dkv_attempt_draw_id(dkv_replica *replica, const dkv_moment *at) {
    const dkv_placement *placement = replica->options.placement;
    dkv_version id = dkv_replica_issue_id(replica, at);
    if (!has_one_of_several_teams(placement) || DKV_PLANTED(DECIDE_ON_ANY_TEAM)) return id;
    for (unsigned i = 1; i < DRAWS_MAX && id.hlc && !holds_decision(placement, id); i++)
        id = dkv_replica_issue_id(replica, at);
    return id;
}

size_t dkv_slot_expect_bytes(const dkv_replica *replica, const dkv_slot *slot) {
    const dkv_attempt *a = slot->attempt;
    dkv_store_entry entry = {0};
    if (DKV_PLANTED(FEW_LOCKS)) return DKV_VALUE_MAX;
    if (!dkv_trust_proves_absence(replica->options.trust, slot->hash.token)) {
        return a->largest_read + DKV_VALUE_MAX / (1 + a->n_read - a->n_unseen);
    }
    dkv_store_peek(replica->options.store, slot->hash, &entry);
    return entry.len_bytes;
}

/* Replaces the bytes of a heavy attempt's slot. Most are short, and need no room to grow. */
static int keep_pooled(dkv_slot *slot, dkv_slice bytes) {
    slot->kept.len = 0;
    if (bytes.len > slot->kept.cap && dkv_buf_enlarge(&slot->kept, bytes.len))
        return DKV_ERR_NO_MEMORY;
    return dkv_buf_append(&slot->kept, bytes);
}

bool dkv_slot_keep(dkv_replica *replica, dkv_slot *slot, const dkv_step *result) {
    dkv_attempt *a = slot->attempt;
    a->has_results = false;
    a->read_bytes -= slot->kept.len;
    int err = a->budget ? keep_pooled(slot, result->state.bytes)
                        : dkv_replica_keep(replica, &slot->kept, result->state.bytes);
    a->read_bytes += slot->kept.len;
    a->n_read++;
    if (slot->kept.len > a->largest_read) a->largest_read = slot->kept.len;
    slot->found = *result;
    slot->found.state.bytes = dkv_buf_slice(&slot->kept);
    return !err;
}

static bool is_same(const dkv_state *a, const dkv_state *b) {
    return a->is_present == b->is_present && a->type == b->type && a->end == b->end &&
           (dkv_slice_eq(a->bytes, b->bytes) || DKV_PLANTED(KEEP_WRONG_GUESS));
}

bool dkv_slot_keep_read(dkv_replica *replica, dkv_slot *slot, const dkv_step *result) {
    dkv_state seen = slot->found.state;
    if (!slot->attempt->has_results || !is_same(&seen, &result->state))
        return dkv_slot_keep(replica, slot, result);
    slot->found = *result;
    slot->found.state = seen; /* the results borrow from it */
    return true;
}

dkv_slot *dkv_attempt_find(const dkv_attempt *a, dkv_key_hash hash) {
    dkv_slot *slot = dkv_map_get(&a->slots_by_token, hash.token);
    if (!slot || slot->hash.tag == hash.tag) return slot;
    for (size_t i = 0; i < a->n_slots; i++) { /* two keys have the token */
        if (!dkv_key_hash_cmp(a->slots[i]->hash, hash)) return a->slots[i];
    }
    return NULL;
}

bool dkv_attempt_is_full(const dkv_attempt *a) {
    return !a->budget &&
           a->n_slots > a->shared_keys_max + (a->shared_keys_max == DKV_SHARED_KEYS_MAX
                                                  ? DKV_TRANSACTION_KEYS_MAX
                                                  : DKV_TRANSACTION_KEYS_FORMER);
}

dkv_slot *dkv_attempt_slot(dkv_replica *replica, dkv_attempt *a, uint8_t database, dkv_slice key,
                           dkv_key_hash hash) {
    dkv_slot *slot = dkv_attempt_find(a, hash);
    if (slot || dkv_attempt_is_full(a)) return slot;
    size_t bytes = counted_bytes(a, a->n_slots, key);
    if (bytes && replica->kept_bytes + bytes > KEPT_BYTES_MAX / 4 * 3) return NULL;
    dkv_slot **slots = dkv_grow(a->slots, a->n_slots, &a->slots_cap, sizeof(dkv_slot *));
    if (!slots) return NULL;
    a->slots = slots;
    slot = dkv_slot_new(a, database, key, hash);
    if (!slot || dkv_map_set(&a->slots_by_token, hash.token, slot)) {
        free(slot);
        return NULL;
    }
    slots[a->n_slots++] = slot;
    replica->kept_bytes += bytes;
    a->slots_bytes += POOLED_BYTES + key.len;
    return slot;
}

static void slot_del(dkv_replica *replica, dkv_slot *slot) {
    if (slot->attempt->budget) dkv_buf_free(&slot->kept);
    dkv_replica_drop(replica, &slot->kept);
    dkv_edit_free(&slot->edit);
    free(slot);
}

void dkv_attempt_free_slots(dkv_replica *replica, dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots; i++) {
        replica->kept_bytes -= counted_bytes(a, i, a->slots[i]->key);
        dkv_budget_spend(a->budget, FREE_WORK);
        slot_del(replica, a->slots[i]);
    }
    if (a->decision) slot_del(replica, a->decision);
    free(a->slots);
    dkv_map_free(&a->slots_by_token);
}
