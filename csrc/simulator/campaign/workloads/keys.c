/* The keys of a campaign's ordinary clients, and their nodes. */
#include <stdio.h>
#include <string.h>

#include "campaign/campaign_state.h"

/* "key0", "key1" and so on. Every eighth key has the maximum length. */
dkv_slice dkv_campaign_make_key(unsigned number, char text[DKV_SHORT_KEY_MAX + 1]) {
    int len = snprintf(text, DKV_SHORT_KEY_MAX + 1, "key%u", number);
    if (number % 8 != 7) return dkv_slice_of(text);
    memset(text + len, '.', DKV_SHORT_KEY_MAX - (size_t)len);
    return (dkv_slice){(const uint8_t *)text, DKV_SHORT_KEY_MAX};
}

void dkv_campaign_name_key(const campaign *c, unsigned number, char text[DKV_SHORT_KEY_MAX + 1],
                           dkv_request *request) {
    bool is_twin = c->database && number < c->n_keys && number % 2 == 0;
    request->database = is_twin ? c->database : 0; /* with the bytes of the next key */
    request->key = dkv_campaign_make_key(number + is_twin, text);
}

uint16_t dkv_campaign_choose_member(campaign *c) {
    uint16_t node;
    do {
        node = (uint16_t)below(c, c->chaos.n_nodes);
    } while (!dkv_world_is_member(c->world, node));
    return node;
}

unsigned dkv_campaign_next_key_of(const campaign *c, uint16_t node, unsigned number) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    for (;; number++) {
        char text[DKV_SHORT_KEY_MAX + 1];
        const uint16_t *list =
            dkv_ring_replicas(ring, dkv_hash_key(0, dkv_campaign_make_key(number, text)).token);
        for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
            if (list[i] == node) return number;
        }
    }
}
