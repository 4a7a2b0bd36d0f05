/* The keys of an attempt. */
#include <stdlib.h>

#include "base/grow.h"
#include "transaction/internal.h"

/* The first slots need no count: attempts are requests, whose number has a limit. */
static size_t counted_bytes(size_t place, dkv_slice key) {
    return place < DKV_SHARED_KEYS_FORMER ? 0 : sizeof(dkv_slot) + sizeof(dkv_used_key) + key.len;
}

dkv_slot *dkv_slot_new(dkv_attempt *a, uint8_t database, dkv_slice key, dkv_key_hash hash) {
    dkv_slot *slot = malloc(sizeof *slot + key.len);
    if (!slot) return NULL;
    memcpy(slot + 1, key.data, key.len);
    *slot = (dkv_slot){
        .attempt = a, .database = database, .key = {(uint8_t *)(slot + 1), key.len}, .hash = hash};
    return slot;
}

bool dkv_slot_keep(dkv_replica *replica, dkv_slot *slot, const dkv_step *result) {
    dkv_attempt *a = slot->attempt;
    a->read_bytes -= slot->kept.len;
    int err = dkv_replica_keep(replica, &slot->kept, result->state.bytes);
    a->read_bytes += slot->kept.len;
    a->n_read++;
    if (slot->kept.len > a->largest_read) a->largest_read = slot->kept.len;
    slot->found = *result;
    slot->found.state.bytes = dkv_buf_slice(&slot->kept);
    return !err;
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
    return a->n_slots > a->shared_keys_max + (a->shared_keys_max == DKV_SHARED_KEYS_MAX
                                                  ? DKV_TRANSACTION_KEYS_MAX
                                                  : DKV_TRANSACTION_KEYS_FORMER);
}

dkv_slot *dkv_attempt_slot(dkv_replica *replica, dkv_attempt *a, uint8_t database, dkv_slice key,
                           dkv_key_hash hash) {
    dkv_slot *slot = dkv_attempt_find(a, hash);
    if (slot || dkv_attempt_is_full(a)) return slot;
    size_t bytes = counted_bytes(a->n_slots, key);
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
    return slot;
}

static void slot_del(dkv_replica *replica, dkv_slot *slot) {
    dkv_replica_drop(replica, &slot->kept);
    dkv_edit_free(&slot->edit);
    free(slot);
}

void dkv_attempt_free_slots(dkv_replica *replica, dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots; i++) {
        replica->kept_bytes -= counted_bytes(i, a->slots[i]->key);
        slot_del(replica, a->slots[i]);
    }
    slot_del(replica, a->decision);
    free(a->slots);
    dkv_map_free(&a->slots_by_token);
}
