#include "sim/reach.h"

#include <stdlib.h>

#include "base/err.h"
#include "sim/state.h"

typedef struct cut {
    unsigned ways;
    bool is_noticed;
} cut;

static uint64_t key_of(uint32_t client, uint16_t node) {
    return (client + UINT64_C(1)) << 16 | node;
}

int dkv_world_cut_client(dkv_world *world, uint32_t client, uint16_t node, unsigned ways) {
    uint64_t key = key_of(client, node);
    if (!ways) {
        free(dkv_map_remove(&world->client_cuts, key));
        return DKV_OK;
    }
    cut *known = dkv_map_get(&world->client_cuts, key);
    if (!known) {
        known = calloc(1, sizeof *known);
        if (!known || dkv_map_set(&world->client_cuts, key, known)) {
            free(known);
            return DKV_ERR_NO_MEMORY;
        }
    }
    known->ways = ways;
    return DKV_OK;
}

unsigned dkv_world_client_cuts(const dkv_world *world, uint32_t client, uint16_t node) {
    const cut *known = dkv_map_get(&world->client_cuts, key_of(client, node));
    return known ? known->ways : 0;
}

void dkv_sim_note_silence(dkv_world *world, uint32_t client, uint16_t node) {
    cut *known = dkv_map_get(&world->client_cuts, key_of(client, node));
    if (known) known->is_noticed = true;
}

bool dkv_sim_is_silent(const dkv_world *world, uint32_t client, uint16_t node) {
    const cut *known = dkv_map_get(&world->client_cuts, key_of(client, node));
    return known && known->is_noticed;
}

void dkv_sim_cuts_free(dkv_world *world) {
    for (size_t i = 0; i < world->client_cuts.cap; i++) free(world->client_cuts.slots[i].value);
    dkv_map_free(&world->client_cuts);
}
