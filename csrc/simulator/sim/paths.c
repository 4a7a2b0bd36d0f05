/* The paths between nodes: latency, bandwidth and cuts. */
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>

#include "base/err.h"
#include "sim/state.h"

#define SLOW_FACTOR 40
#define DELAY_MAX_US 60000000.0
/* The 99th percentile of the standard normal distribution. */
#define NORMAL_P99 2.3263478740408408
#define TWO_PI 6.283185307179586

/* A path with its own latency or bandwidth. */
typedef struct slow_path {
    dkv_path path;
    int64_t busy_until;
} slow_path;

void dkv_sim_net_defaults(dkv_net_options *net) {
    dkv_latency *latency = &net->latency;
    if (!latency->low_us) latency->low_us = 50;
    if (!latency->high_us) latency->high_us = 500;
    if (!net->connect_timeout_ms) net->connect_timeout_ms = 1000;
    if (latency->high_us < latency->low_us) latency->high_us = latency->low_us;
}

/* ---- how long ---- */

/* A standard normal number, by the Box-Muller method. */
static double normal(dkv_world *world) {
    double radius = sqrt(-2 * log(1 - dkv_rand_unit(&world->rand)));
    return radius * cos(TWO_PI * dkv_rand_unit(&world->rand));
}

static int64_t draw(dkv_world *world, const dkv_latency *latency) {
    if (!latency->heavy_tail) {
        return dkv_sim_between(world, (int64_t)latency->low_us * 1000,
                               (int64_t)latency->high_us * 1000);
    }
    double spread = log((double)latency->high_us / latency->low_us) / NORMAL_P99;
    double us = latency->low_us * exp(spread * normal(world));
    return (int64_t)(1000 * (us < DELAY_MAX_US ? us : DELAY_MAX_US));
}

int64_t dkv_sim_latency(dkv_world *world) {
    const dkv_net_options *net = &world->options.net;
    int64_t most = (int64_t)net->latency.high_us * 1000;
    if (dkv_sim_chance(world, net->slow_ppm)) {
        return dkv_sim_between(world, most, SLOW_FACTOR * most);
    }
    return draw(world, &net->latency);
}

int64_t dkv_sim_queueing(const dkv_world *world, int64_t *busy_until, size_t bytes,
                         uint64_t bytes_per_s) {
    if (!bytes_per_s) return 0;
    if (*busy_until < world->now) *busy_until = world->now;
    *busy_until += (int64_t)((double)bytes * 1e9 / (double)bytes_per_s);
    return *busy_until - world->now;
}

static uint64_t key_of(uint16_t from, uint16_t to) {
    return (uint64_t)from << 16 | to;
}

int64_t dkv_sim_path_delay(dkv_world *world, uint16_t from, uint16_t to, size_t bytes) {
    slow_path *slow =
        world->slow_paths.len ? dkv_map_get(&world->slow_paths, key_of(from, to)) : NULL;
    if (!slow) return dkv_sim_latency(world);
    int64_t wait = dkv_sim_queueing(world, &slow->busy_until, bytes, slow->path.bytes_per_s);
    return wait +
           (slow->path.latency.low_us ? draw(world, &slow->path.latency) : dkv_sim_latency(world));
}

/* ---- cut and slow ---- */

static bool *cut(dkv_world *world, uint16_t from, uint16_t to) {
    return &world->cuts[(size_t)from * world->n_nodes + to];
}

bool dkv_world_is_cut(const dkv_world *world, uint16_t from, uint16_t to) {
    return world->cuts[(size_t)from * world->n_nodes + to];
}

dkv_sim_fault dkv_world_link_fault(const dkv_world *world, uint16_t a, uint16_t b) {
    const dkv_map *slow = &world->slow_paths;
    if (dkv_world_is_cut(world, a, b) || dkv_world_is_cut(world, b, a)) return DKV_SIM_FAILS;
    bool is_slow =
        slow->len && (dkv_map_get(slow, key_of(a, b)) || dkv_map_get(slow, key_of(b, a)));
    return is_slow ? DKV_SIM_SLOW : DKV_SIM_WORKS;
}

static void note(dkv_world *world, uint16_t from, uint16_t to, dkv_trace_kind kind, uint64_t a) {
    world->net_disturbed_at = world->now;
    dkv_trace_entry entry = {world->now, from, to, kind, a, 0, NULL};
    dkv_trace_add(&world->trace, &entry, "%s", world->map->members[to].id);
}

void dkv_world_cut(dkv_world *world, uint16_t from, uint16_t to) {
    if (from == to || *cut(world, from, to)) return;
    *cut(world, from, to) = true;
    note(world, from, to, DKV_TRACE_PARTITION, 0);
}

bool dkv_sim_path_uncut(dkv_world *world, uint16_t from, uint16_t to) {
    if (!*cut(world, from, to)) return false;
    *cut(world, from, to) = false;
    note(world, from, to, DKV_TRACE_HEAL, 0);
    return true;
}

void dkv_world_set_net(dkv_world *world, const dkv_net_options *net) {
    world->options.net = *net;
    dkv_sim_net_defaults(&world->options.net);
}

static void free_slow_path(dkv_world *world, uint64_t key) {
    free(dkv_map_remove(&world->slow_paths, key));
}

void dkv_world_slow_path(dkv_world *world, uint16_t from, uint16_t to, const dkv_path *path) {
    uint64_t key = key_of(from, to);
    world->net_disturbed_at = world->now;
    bool is_slow = path->latency.low_us || path->bytes_per_s;
    free_slow_path(world, key);
    slow_path *slow = is_slow ? calloc(1, sizeof *slow) : NULL;
    if (slow) slow->path = *path;
    if (is_slow && (!slow || dkv_map_set(&world->slow_paths, key, slow))) {
        free(slow);
        world->err = DKV_ERR_NO_MEMORY;
        return;
    }
    dkv_trace_entry entry = {
        world->now, from, to, DKV_TRACE_SLOW_LINK, path->bytes_per_s, path->latency.high_us, NULL};
    dkv_trace_add(
        &world->trace, &entry,
        "to %s: latency %" PRIu32 " to %" PRIu32 " us, bandwidth %" PRIu64 " bytes/s (0: default)",
        world->map->members[to].id, path->latency.low_us, path->latency.high_us, path->bytes_per_s);
}

void dkv_sim_paths_free(dkv_world *world) {
    for (size_t i = 0; i < world->slow_paths.cap; i++) free(world->slow_paths.slots[i].value);
    dkv_map_free(&world->slow_paths);
}

void dkv_sim_paths_restore(dkv_world *world) {
    for (uint16_t from = 0; from < world->n_nodes; from++) {
        for (uint16_t to = 0; to < world->n_nodes; to++) *cut(world, from, to) = false;
    }
    dkv_sim_paths_free(world);
    dkv_trace_entry entry = {world->now, DKV_TRACE_NOBODY, DKV_TRACE_NOBODY, DKV_TRACE_HEAL, 0, 0,
                             NULL};
    dkv_trace_add(&world->trace, &entry, "all paths are restored");
}
