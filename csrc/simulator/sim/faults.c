/* Faults of clocks and disks that lose no data. Those that do are in damage.c. */
#include <inttypes.h>
#include <stdlib.h>

#include "sim/state.h"

#define FULL_BYTES 65536u

bool dkv_world_follows_clock(const dkv_world *world, uint16_t node) {
    const dkv_sim_node *sn = &world->nodes[node];
    uint64_t wall_ms = dkv_sim_true_ms(world->now) + (uint64_t)sn->skew_ms;
    return dkv_node_time(sn->node, world->now + sn->origin_ns, wall_ms) == wall_ms;
}

dkv_sim_condition dkv_world_condition(const dkv_world *world, uint16_t node) {
    const dkv_sim_node *sn = &world->nodes[node];
    return (dkv_sim_condition){.clock_ms = sn->skew_ms,
                               .disk_full = dkv_sim_disk_free(sn->disk) < FULL_BYTES,
                               .disk_slow = sn->disk_max_us || sn->disk_bytes_per_s};
}

dkv_sim_fault dkv_world_node_fault(const dkv_world *world, uint16_t node, int64_t since_ns) {
    const dkv_sim_node *sn = &world->nodes[node];
    if (sn->disturbed_at >= since_ns) return DKV_SIM_FAILS;
    if (!sn->node || sn->own_disk || sn->paused || sn->leaves) return DKV_SIM_FAILS;
    if (sn->event_max_us || sn->disk_max_us || sn->disk_busy_until > world->now)
        return DKV_SIM_SLOW;
    if (sn->n_queued) return DKV_SIM_SLOW;
    return sn->has_firewall || dkv_sim_disk_has_fault(sn->disk) ? DKV_SIM_FAILS : DKV_SIM_WORKS;
}

bool dkv_world_node_is_sound(const dkv_world *world, uint16_t node) {
    const dkv_sim_node *sn = &world->nodes[node];
    return sn->node && !sn->own_disk && !sn->leaves && !sn->has_firewall &&
           !dkv_sim_disk_has_fault(sn->disk);
}

/* ---- clocks ---- */

void dkv_world_skew(dkv_world *world, uint16_t node, int64_t ms) {
    dkv_sim_node *sn = &world->nodes[node];
    sn->skew_ms = ms;
    if (ms < world->skew_min_ms) world->skew_min_ms = ms;
    if (ms > world->skew_max_ms) world->skew_max_ms = ms;
    unsigned n_off = 0;
    for (uint16_t i = 0; i < world->n_nodes; i++) {
        n_off += llabs(world->nodes[i].skew_ms) > DKV_DRIFT_MAX_MS / 2;
    }
    if (n_off > world->most_off) world->most_off = n_off;
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, DKV_TRACE_SKEW, (uint64_t)ms,
                             0,          NULL};
    dkv_trace_add(&world->trace, &entry, "the wall clock is off by %+" PRId64 " ms", ms);
}

uint64_t dkv_world_clock_spread_ms(const dkv_world *world) {
    return (uint64_t)(world->skew_max_ms - world->skew_min_ms);
}

bool dkv_world_clocks_agreed(const dkv_world *world) {
    return dkv_world_clock_spread_ms(world) <= DKV_DRIFT_MAX_MS;
}

unsigned dkv_world_most_clocks_off(const dkv_world *world) {
    return world->most_off;
}

/* ---- disks ---- */

void dkv_world_capacity(dkv_world *world, uint16_t node, uint64_t bytes) {
    dkv_sim_disk_limit(world->nodes[node].disk, bytes);
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, DKV_TRACE_CAPACITY, bytes,
                             0,          NULL};
    dkv_trace_add(&world->trace, &entry, "the disk holds at most %" PRIu64 " bytes (0: no limit)",
                  bytes);
}

void dkv_world_tell_space(dkv_world *world, uint16_t node, bool report) {
    dkv_sim_disk_tell_space(world->nodes[node].disk, report);
}

void dkv_world_fill_disk(dkv_world *world, uint16_t node, bool is_full) {
    dkv_sim_node *sn = &world->nodes[node];
    uint64_t used = dkv_world_disk_bytes(world, node);
    dkv_world_capacity(world, node, is_full ? used + !used : 0);
    dkv_world_tell_space(world, node, is_full);
    if (!sn->node) return;
    dkv_store_retry(dkv_node_store(sn->node));
    dkv_sim_wake(sn, world->now);
}

uint64_t dkv_world_disk_bytes(const dkv_world *world, uint16_t node) {
    return dkv_sim_disk_bytes(world->nodes[node].disk);
}

void dkv_world_slow_disk(dkv_world *world, uint16_t node, uint32_t max_us, uint64_t bytes_per_s) {
    dkv_sim_node *sn = &world->nodes[node];
    sn->disk_max_us = max_us;
    sn->disk_bytes_per_s = bytes_per_s;
    dkv_trace_entry entry = {world->now,  node, DKV_TRACE_NOBODY, DKV_TRACE_SLOW_DISK, max_us,
                             bytes_per_s, NULL};
    dkv_trace_add(&world->trace, &entry,
                  "a job takes up to %" PRIu32 " us, bandwidth %" PRIu64 " bytes/s (0: default)",
                  max_us, bytes_per_s);
}

int64_t dkv_sim_disk_delay(dkv_sim_node *sn, uint32_t bytes) {
    dkv_world *world = sn->world;
    uint32_t max_us = sn->disk_max_us ? sn->disk_max_us : world->options.disk_max_us;
    int64_t delay = dkv_sim_between(world, 1000, (int64_t)max_us * 1000);
    return delay + dkv_sim_queueing(world, &sn->disk_busy_until, bytes, sn->disk_bytes_per_s);
}

void dkv_world_fail_syncs(dkv_world *world, uint16_t node, uint32_t count) {
    dkv_sim_disk_fail_syncs(world->nodes[node].disk, count);
    dkv_sim_note(&world->nodes[node], DKV_TRACE_SYNC_ERROR, count,
                 count ? "the next syncs will fail" : "syncs succeed again");
}

void dkv_world_fail_reads(dkv_world *world, uint16_t node, uint32_t count) {
    dkv_sim_disk_fail_reads(world->nodes[node].disk, count);
    dkv_sim_note(&world->nodes[node], DKV_TRACE_READ_ERROR, count,
                 count ? "the next reads will fail" : "reads succeed again");
}

uint32_t dkv_world_fatals(const dkv_world *world, uint16_t node) {
    return world->nodes[node].fatals;
}
