#include "sim/world.h"

#include "base/err.h"
#include "base/grow.h"
#include "sim/state.h"

#define WALL_START_MS 1700000000000u

/* ---- for the whole folder ---- */

int dkv_sim_make_room(dkv_world *world, void **items, size_t n, size_t *cap, size_t item_bytes) {
    void *grown = dkv_grow(*items, n, cap, item_bytes);
    if (!grown) return world->err = DKV_ERR_NO_MEMORY;
    *items = grown;
    return DKV_OK;
}

void dkv_sim_schedule(dkv_world *world, dkv_sim_event event) {
    if (dkv_sim_queue_push(&world->queue, event)) world->err = DKV_ERR_NO_MEMORY;
}

int64_t dkv_sim_between(dkv_world *world, int64_t min, int64_t max) {
    return min + (int64_t)dkv_rand_below(&world->rand, (uint64_t)(max - min) + 1);
}

bool dkv_sim_chance(dkv_world *world, uint32_t ppm) {
    return ppm && dkv_rand_below(&world->rand, 1000000) < ppm;
}

void dkv_sim_note(dkv_sim_node *sn, dkv_trace_kind kind, uint64_t a, const char *text) {
    dkv_trace_entry entry = {sn->world->now, sn->index, DKV_TRACE_NOBODY, kind, a, 0, NULL};
    dkv_trace_add(&sn->world->trace, &entry, "%s", text);
}

int64_t dkv_sim_paused_ns(const dkv_sim_node *sn) {
    return sn->paused_ns + (sn->paused ? sn->world->now - sn->paused_since : 0);
}

uint64_t dkv_sim_true_ms(int64_t time_ns) {
    return WALL_START_MS + (uint64_t)(time_ns / 1000000);
}

uint64_t dkv_sim_wall_ms(const dkv_sim_node *sn) {
    return (uint64_t)((int64_t)dkv_sim_true_ms(sn->world->now) + sn->skew_ms);
}

void dkv_sim_wake(dkv_sim_node *sn, int64_t at) {
    if (at >= sn->tick_at) return;
    sn->tick_at = at;
    dkv_sim_schedule(sn->world, (dkv_sim_event){.time_ns = at,
                                                .incarnation = sn->incarnation,
                                                .node = sn->index,
                                                .kind = DKV_SIM_TICK});
}

/* ---- for others ---- */

dkv_sim_observer dkv_world_observe(dkv_world *world, const dkv_sim_observer *observer) {
    dkv_sim_observer former = world->observer;
    world->observer = observer ? *observer : (dkv_sim_observer){0};
    if (!observer || observer->taken) world->auditor = world->observer;
    return former;
}

bool dkv_world_has_heavy(const dkv_world *world) {
    return world->options.has_heavy;
}

int64_t dkv_world_now(const dkv_world *world) {
    return world->now;
}

int dkv_world_learn_horizons(const dkv_world *world, dkv_horizons *known) {
    int err = DKV_OK;
    for (uint16_t i = 0; !err && i < world->n_nodes; i++) {
        const dkv_sim_node *sn = &world->nodes[i];
        if (!sn->node || sn->own_disk) continue;
        err = dkv_horizons_merge(known, &dkv_node_trust(sn->node)->horizons);
    }
    return err;
}

uint64_t dkv_world_steps(const dkv_world *world, uint16_t node) {
    return world->nodes[node].steps;
}

int64_t dkv_world_node_now(const dkv_world *world, uint16_t node) {
    return world->now + world->nodes[node].origin_ns;
}

uint64_t dkv_world_seed(const dkv_world *world) {
    return world->options.seed;
}

const dkv_ring *dkv_world_ring(const dkv_world *world) {
    return world->ring;
}

const dkv_cluster_map *dkv_world_map(const dkv_world *world) {
    const dkv_cluster_map *latest = world->latest ? world->latest : dkv_ring_map(world->ring);
    for (uint16_t i = 0; i < world->n_nodes; i++) {
        const dkv_sim_node *sn = &world->nodes[i];
        if (!sn->node || sn->own_disk) continue;
        const dkv_cluster_map *map = dkv_node_map(sn->node);
        if (map->epoch > latest->epoch) latest = map;
    }
    return latest;
}

unsigned dkv_world_most_lost(const dkv_world *world) {
    return world->most_lost;
}

const dkv_cluster_map *dkv_world_machines(const dkv_world *world) {
    return world->map;
}

bool dkv_world_is_member(const dkv_world *world, uint16_t node) {
    const dkv_cluster_map *map = dkv_world_map(world);
    return node < map->n_numbers && map->members[node].id;
}

bool dkv_world_is_new(const dkv_world *world, uint16_t node) {
    return world->nodes[node].is_new;
}

bool dkv_world_has_changed(const dkv_world *world) {
    return world->latest != NULL;
}

dkv_trace *dkv_world_trace(dkv_world *world) {
    return &world->trace;
}

dkv_sim_counts dkv_world_counts(const dkv_world *world) {
    uint64_t alone = world->n_misses_alone;
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        if (world->nodes[m].node) alone += dkv_node_misses_alone(world->nodes[m].node);
    }
    return (dkv_sim_counts){world->n_messages,  world->n_events, world->n_broken,
                            world->n_disturbed, alone,           world->n_bundles,
                            world->n_cut_heavy};
}
