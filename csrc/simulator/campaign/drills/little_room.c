/* The step of a campaign in which a replica of a busy large hash (large.c) has a small disk and a
 * small index, and loses data. */
#include "base/err.h"
#include "campaign/campaign_state.h"
#include "store/pages.h"

#define BUSY_ROUNDS 250u /* bring far more pages than a small index holds */
#define HOT_FIELDS 6u    /* the others must be fetched */
#define RECOVER_NS (120000 * MS)
#define TRAILS_NS (5000 * MS)
#define ENTRY_BYTES_MAX 48u /* of the index */
#define SPARE_ENTRIES 32u   /* for fields that the hash does not have yet */

static uint64_t dice(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->large.rand, bound);
}

/* Lets rounds change the first `fields` fields of the hash, `pause_ns` apart. */
static bool keep_busy(campaign *c, unsigned rounds, unsigned fields, int64_t pause_ns, int *err,
                      dkv_violation *out) {
    for (; rounds > 0; rounds--) {
        if (!dkv_large_change(c, fields, err, out)) return false;
        if ((*err = dkv_world_run_for(c->world, pause_ns))) return false;
    }
    return dkv_campaign_advance(c, 1, false, err, out);
}

/* The index has room for the node's keys and for twice its pages, and the disk for a few more
 * segments than it has. */
static void limit_room(campaign *c, uint16_t node) {
    const dkv_store *store = dkv_node_store(dkv_world_node(c->world, node));
    dkv_store_stats stats;
    dkv_store_stats_get(store, &stats);
    uint64_t entries = dkv_store_index_entries(store) + stats.pages + SPARE_ENTRIES;
    uint64_t room_bytes = (uint64_t)c->segment_bytes * (48 + dice(c, 16)) / 8;
    dkv_world_limit_index(c->world, node, entries * ENTRY_BYTES_MAX);
    dkv_world_tell_space(c->world, node, true);
    dkv_world_capacity(c->world, node, dkv_world_disk_bytes(c->world, node) + room_bytes);
}

/* The node starts again with an empty disk or a damaged one. Its links become slow. */
static int lose_data(campaign *c, uint16_t node) {
    uint32_t slow_us = 1000 * (50 + (uint32_t)dice(c, 200));
    dkv_path slow = {.latency = {slow_us, slow_us, false}};
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        if (i != node) dkv_world_slow_path(c->world, node, i, &slow);
    }
    dkv_world_kill(c->world, node);
    uint64_t flips = dice(c, 2) * (1 + dice(c, 32));
    if (!flips) dkv_world_wipe(c->world, node);
    while (flips--) dkv_world_flip_bit(c->world, node);
    return dkv_world_start(c->world, node);
}

/* Whether the node is in sync, and has read its whole log since its start. */
/* Whether the node is in sync, has read its whole log, and waits for the pages of so many
 * collections at most. */
static bool has_recovered(const campaign *c, uint16_t node, unsigned awaited) {
    const dkv_node *running = dkv_world_node(c->world, node);
    dkv_node_status status = {0};
    if (running) dkv_node_status_get(running, &status);
    return status.in_sync && status.store.scrub_passes > 0 && status.heal.collections <= awaited;
}

/* The version of the hash at the node; none unless the node has no hole, and has recovered but for
 * one collection. */
static dkv_version sound_version(const campaign *c, uint16_t node) {
    dkv_node *running = dkv_world_node(c->world, node);
    dkv_store_entry entry = {0};
    if (has_recovered(c, node, 1) && !dkv_store_anchors(dkv_node_store(running))->n_holes) {
        dkv_store_peek(dkv_node_store(running), dkv_large_hash(c), &entry);
    }
    return entry.version;
}

/* A slow disk may need longer for each root than the rounds do (heal/arrivals.h, rule 3). Such a
 * node always waits for some pages, but it must keep taking new roots. */
static bool await_recovery(campaign *c, uint16_t node, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + RECOVER_NS, arrived_ns = 0;
    for (dkv_version latest = {0}; !has_recovered(c, node, 0);) {
        dkv_version version = sound_version(c, node);
        if (dkv_version_cmp(version, latest) > 0) {
            if (!dkv_version_is_none(latest)) arrived_ns = dkv_world_now(c->world);
            latest = version;
        }
        if (dkv_world_now(c->world) >= end) {
            return arrived_ns > end - TRAILS_NS ||
                   dkv_check_fail(out, DKV_RULE_STAYS_FULL, NO_OP, NO_OP,
                                  "node %u has little room, and does not get in sync", node);
        }
        if (!keep_busy(c, 1, HOT_FIELDS, 200 * MS, err, out)) return false;
    }
    return true;
}

bool dkv_campaign_check_little_room(campaign *c, int *err, dkv_violation *out) {
    uint64_t token = dkv_large_hash(c).token;
    const dkv_ring *ring = dkv_world_ring(c->world);
    uint16_t node = dkv_ring_replicas(ring, token)[dice(c, dkv_ring_replication(ring))];
    const dkv_node *running = dkv_world_node(c->world, node);
    if (!running || !dkv_has(dkv_node_feature_level(running), DKV_FEATURE_PAGES)) return true;
    if (!keep_busy(c, LARGE_FIELDS, LARGE_FIELDS, 0, err, out) || !dkv_large_end(c, true, err, out))
        return false;
    limit_room(c, node);
    if (!keep_busy(c, (unsigned)dice(c, LARGE_FIELDS), LARGE_FIELDS, 0, err, out) ||
        (*err = lose_data(c, node)))
        return false;
    if (!keep_busy(c, BUSY_ROUNDS, HOT_FIELDS, (int64_t)dice(c, 10 * MS), err, out)) return false;
    dkv_world_heal(c->world);
    if (dice(c, 2)) dkv_world_kill(c->world, node);
    return await_recovery(c, node, err, out);
}
