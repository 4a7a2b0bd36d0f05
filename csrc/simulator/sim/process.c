/* Starts, stops, pauses and kills the processes of nodes, and gives them commands. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "node/facts.h"
#include "node/founding.h"
#include "node/read_times.h"
#include "sim/state.h"

#define STOP_MAX_NS (30 * 1000000000LL)
#define ORIGIN_MAX_NS (1LL << 42) /* about an hour and a quarter */

void dkv_world_slow_cpu(dkv_world *world, uint16_t node, uint32_t event_max_us) {
    dkv_sim_node *sn = &world->nodes[node];
    if (sn->event_max_us == event_max_us) return;
    sn->event_max_us = event_max_us;
    sn->slow_until = world->now;
    dkv_sim_note(
        sn, DKV_TRACE_SLOW_CPU, event_max_us,
        event_max_us ? "the process gets little CPU time" : "the process gets its CPU back");
}

bool dkv_world_runs_well(const dkv_world *world, uint16_t node, int64_t for_ns) {
    const dkv_sim_node *sn = &world->nodes[node];
    bool runs = sn->node && !sn->own_disk && !sn->paused && !sn->event_max_us && !sn->n_queued;
    return runs && world->now - sn->slow_until > for_ns;
}

bool dkv_world_is_running(const dkv_world *world, uint16_t node) {
    return dkv_world_node(world, node) != NULL;
}

bool dkv_world_is_paused(const dkv_world *world, uint16_t node) {
    return world->nodes[node].paused;
}

dkv_node *dkv_world_node(const dkv_world *world, uint16_t node) {
    return world->nodes[node].own_disk ? NULL : world->nodes[node].node;
}

uint32_t dkv_world_starts(const dkv_world *world, uint16_t node) {
    return world->nodes[node].incarnation;
}

void dkv_world_kill(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node) return;
    dkv_sim_note(sn, DKV_TRACE_KILL, sn->incarnation, "the process is killed");
    dkv_sim_process_died(sn);
}

void dkv_world_power_cut(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->machine_on) return;
    dkv_sim_note(sn, DKV_TRACE_POWER_CUT, sn->incarnation, "the machine loses power");
    sn->machine_on = false;
    dkv_sim_process_died(sn);
    dkv_sim_disk_power_cut(sn->disk);
    sn->boots++;
    if (world->options.durability == DKV_DURABILITY_INTERVAL) {
        sn->damaged_at = sn->lost_all_at = world->now;
    }
}

/* Only every other node has a cache: without one, faults are visible that a cache would hide. The
 * others perform one read at a time, so that reads have to wait. */
#define CACHE_BYTES 65536u

dkv_store_options dkv_sim_store_options(const dkv_sim_node *sn, uint64_t new_store_id,
                                        uint64_t run_id) {
    const dkv_world *world = sn->world;
    bool has_cache = world->options.all_cache || sn->index % 2;
    return (dkv_store_options){.cluster = world->map->cluster,
                               .cluster_id = world->map->cluster_id + (sn->own_disk != NULL),
                               .node_id = world->map->members[sn->runs_as].id,
                               .run_id = run_id,
                               .new_store_id = new_store_id,
                               .feature_level = sn->highest_level,
                               .segment_bytes = world->options.segment_bytes,
                               .unsynced_max_bytes = world->options.unsynced_max_bytes,
                               .durability = world->options.durability,
                               .interval_ms = world->options.interval_ms,
                               .cache_bytes = has_cache ? CACHE_BYTES : 0,
                               .read_jobs_max = sn->index % 2 ? 0 : 1,
                               .scrub_bytes_per_s = world->options.scrub_bytes_per_s,
                               .scrub_interval_ms = world->options.scrub_interval_ms,
                               .boot_id = sn->boots + 1};
}

int dkv_sim_store_event(dkv_store *store, dkv_sim_disk *disk, dkv_store_event *event) {
    for (;;) {
        if (dkv_store_next_event(store, event)) return DKV_OK;
        dkv_disk_job *job = dkv_store_next_job(store);
        if (!job) return DKV_ERR_INTERNAL;
        dkv_sim_disk_run(disk, job);
        dkv_store_job_done(store, job);
    }
}

/* The id of a node's first store. With `in_sync` the other nodes know it before the store
 * exists. */
static uint64_t first_store_id(const dkv_world *world, uint16_t node) {
    dkv_rand rand = {world->options.seed + node};
    return dkv_rand_next(&rand) | 1;
}

/* Gives a new store the state that it would have after its node had compared it with all others. */
static int put_in_sync(dkv_sim_node *sn, dkv_store *store) {
    const dkv_world *world = sn->world;
    dkv_placement *placement;
    dkv_trust trust;
    dkv_buf facts = {0};
    dkv_store_event event;
    int err = dkv_placement_of_ring(dkv_world_ring(world), sn->index, &placement);
    if (err) return err;
    err = dkv_trust_init(&trust, placement, dkv_store_id(store), (dkv_slice){0});
    if (err) goto out;
    DKV_EACH_MEMBER(i, placement->map) trust.remembered[i] = first_store_id(world, i);
    for (uint32_t i = 0; i < placement->shares.n; i++) dkv_trust_regained(&trust, i);
    trust.is_running = false;
    uint8_t level = world->options.old_machines ? world->options.old_level : DKV_FEATURE_LEVEL_MAX;
    dkv_store_set_features(store, (dkv_features){level, level, level, .founds = false});
    err = dkv_facts_put(&(dkv_facts){0}, &trust, &facts);
    if (!err) err = dkv_store_set_facts(store, dkv_buf_slice(&facts), 0);
    if (!err) err = dkv_sim_store_event(store, sn->disk, &event);
    dkv_buf_free(&facts);
    dkv_trust_free(&trust);
out:
    dkv_placement_release(placement);
    return err;
}

int dkv_sim_open_store(dkv_sim_node *sn, dkv_store **out) {
    bool is_known = sn->world->options.in_sync && sn->incarnation == 0;
    uint64_t new_id =
        is_known ? first_store_id(sn->world, sn->index) : dkv_rand_next(&sn->world->rand) | 1;
    dkv_store_options options =
        dkv_sim_store_options(sn, new_id, dkv_rand_next(&sn->world->rand) | 1);
    options.read_cached = dkv_sim_disk_run; /* it refuses at random */
    dkv_store_report report = {0};
    int err = dkv_store_open(&options, dkv_sim_disk_run, sn->disk, out, &report);
    if (err) {
        dkv_sim_note(sn, DKV_TRACE_START, (uint64_t)(uint32_t)err, dkv_err_name(err));
        return err;
    }
    sn->store_id = dkv_store_id(*out);
    dkv_store_limit_index(*out, sn->index_max_bytes);
    char text[160];
    snprintf(text, sizeof text,
             "%s store, %" PRIu64 " records, %" PRIu64 " torn bytes, %" PRIu64 " damaged",
             report.created ? "new"
             : report.clean ? "clean"
                            : "recovered",
             report.records, report.torn_bytes, report.damaged_records);
    dkv_sim_note(sn, DKV_TRACE_START, report.records, text);
    return DKV_OK;
}

void dkv_world_end_foreign(dkv_world *world, uint16_t node) {
    if (world->nodes[node].own_disk) dkv_world_kill(world, node);
}

int dkv_world_start(dkv_world *world, uint16_t node) {
    dkv_world_end_foreign(world, node);
    return world->nodes[node].node ? DKV_OK : dkv_sim_start(&world->nodes[node]);
}

/* The ring of the cluster map with which a node starts. A node that joins gets the latest map from
 * the others, and builds its own ring. Sets one of the two; none: it is not a member yet. */
static void find_map(const dkv_sim_node *sn, dkv_node_options *options) {
    const dkv_world *world = sn->world;
    options->ring = sn->own_disk ? world->other_ring : world->first_ring;
    /* A later machine may have the id of one that has left. */
    bool is_listed = dkv_cluster_map_find(dkv_ring_map(options->ring), options->id) == sn->runs_as;
    if (is_listed && (!sn->rejoins || sn->own_disk)) return;
    options->ring = NULL;
    options->map = dkv_world_map(world);
    if (dkv_cluster_map_find(options->map, options->id) < 0)
        options->map = world->options.lists_spares ? world->map : NULL;
}

int dkv_sim_start(dkv_sim_node *sn) {
    dkv_world *world = sn->world;
    dkv_node_options options = {.id = world->map->members[sn->runs_as].id};
    find_map(sn, &options);
    if (!options.ring && !options.map) return DKV_ERR_UNAVAILABLE;
    sn->machine_on = true;
    dkv_store *store = NULL;
    int err = dkv_sim_open_store(sn, &store);
    bool is_known = world->options.in_sync && sn->incarnation == 0 && options.ring;
    if (!err && is_known) err = put_in_sync(sn, store);
    if (err) {
        dkv_store_del(store);
        return err;
    }
    options.store = store;
    options.seed = dkv_rand_next(&world->rand);
    options.rings = &world->rings;
    options.timing = world->options.timing;
    options.feature_level = sn->highest_level;
    options.hints_max = world->options.hints_max;
    options.repair_bytes_per_s = world->options.repair_bytes_per_s;
    options.run_script = world->options.run_script;
    options.scatters_updates = world->options.scatters_updates;
    options.is_crowded = world->options.is_crowded;
    options.is_cramped = world->options.is_cramped;
    options.leaf_bytes = world->options.leaf_bytes;
    options.sweep_ms = world->options.sweep_ms;
    err = dkv_node_new(&options, &sn->node);
    if (err) {
        dkv_store_del(store);
        return err;
    }
    if (!world->options.lists_spares) dkv_founding_trust_list(sn->node);
    dkv_read_times_load(sn->node, dkv_sim_disk_look, sn->disk);
    sn->incarnation++;
    sn->steps++;
    sn->is_new = false;
    sn->started_at = world->now;
    sn->slow_until = world->now;
    sn->last_accepted = 0;
    sn->origin_ns = dkv_sim_between(world, 0, ORIGIN_MAX_NS);
    sn->tick_at = INT64_MAX;
    dkv_sim_wake(sn, world->now);
    dkv_sim_links_release(world);
    return DKV_OK;
}

void dkv_world_forget_as_usual(dkv_world *world) {
    if (world->options.timing.forget_ms != DKV_FORGET_NEVER) world->options.timing.forget_ms = 0;
}

void dkv_world_set_durability(dkv_world *world, dkv_durability durability) {
    world->options.durability = durability;
}

void dkv_world_limit_index(dkv_world *world, uint16_t node, uint64_t bytes) {
    dkv_sim_node *sn = &world->nodes[node];
    sn->index_max_bytes = bytes;
    if (sn->node) dkv_store_limit_index(dkv_node_store(sn->node), bytes);
}

int dkv_world_stop(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused) return DKV_ERR_PRECONDITION;
    uint32_t incarnation = sn->incarnation;
    sn->stopping = true;
    int64_t end = world->now + STOP_MAX_NS;
    while (!world->err && sn->node && sn->incarnation == incarnation && !dkv_node_idle(sn->node)) {
        if (dkv_sim_queue_next(&world->queue) > end) break;
        dkv_sim_run_one(world);
    }
    if (world->err) return world->err;
    if (!sn->node || sn->incarnation != incarnation)
        return DKV_ERR_IO; /* the process stopped itself */
    if (!dkv_node_idle(sn->node)) {
        sn->stopping = false;
        return DKV_ERR_DEADLINE;
    }
    return dkv_sim_close(sn);
}

int dkv_world_leave(dkv_world *world, uint16_t node, bool returns) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused || sn->own_disk || sn->leaves) return DKV_ERR_PRECONDITION;
    dkv_sim_note(sn, DKV_TRACE_STOP, returns,
                 returns ? "the process gets SIGTERM" : "the process gets SIGINT");
    sn->leaves = true;
    dkv_sim_step(sn, &(dkv_event){.kind = DKV_EVENT_STOP, .returns = returns});
    dkv_sim_end_step(sn);
    return DKV_OK;
}

int dkv_world_declare_lost(dkv_world *world, uint16_t node, uint16_t lost, char *why) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused) {
        snprintf(why, DKV_DETAIL_MAX, "node %s %s: %s it first", world->map->members[node].id,
                 sn->node ? "is paused" : "does not run", sn->node ? "resume" : "start");
        return DKV_ERR_UNAVAILABLE;
    }
    dkv_event event = {
        .kind = DKV_EVENT_DECLARE_LOST,
        .declare_lost = {DKV_SIM_DECLARATION, dkv_slice_of(world->map->members[lost].id), false}};
    sn->declare_err = DKV_OK;
    sn->declare_why = why;
    dkv_sim_step(sn, &event);
    sn->declare_why = NULL;
    int err = sn->declare_err;
    char text[DKV_NAME_MAX + 64];
    snprintf(text, sizeof text, "%s is declared lost: %s", world->map->members[lost].id,
             dkv_err_name(err));
    dkv_sim_note(sn, DKV_TRACE_DECLARE_LOST, lost, text);
    dkv_sim_end_step(sn);
    return err;
}

static int ask_for_map(dkv_world *world, uint16_t node, dkv_event event) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused || sn->own_disk) return DKV_ERR_UNAVAILABLE;
    world->change_err = DKV_OK;
    dkv_sim_step(sn, &event);
    int err = world->change_err;
    dkv_sim_end_step(sn);
    return err;
}

int dkv_world_ask_change(dkv_world *world, uint16_t node, const dkv_cluster_map *map) {
    return ask_for_map(world, node,
                       (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {DKV_SIM_CHANGE, map}});
}

int dkv_world_ask_loss(dkv_world *world, uint16_t node, uint16_t lost) {
    dkv_slice id = dkv_slice_of(world->map->members[lost].id);
    dkv_event event = {.kind = DKV_EVENT_DECLARE_LOST, .declare_lost = {DKV_SIM_CHANGE, id, true}};
    return ask_for_map(world, node, event);
}

int dkv_world_ask_upgrade(dkv_world *world, uint16_t node, bool cancels) {
    return ask_for_map(
        world, node, (dkv_event){.kind = DKV_EVENT_UPGRADE, .upgrade = {DKV_SIM_CHANGE, cancels}});
}

void dkv_world_install(dkv_world *world, uint16_t node, uint8_t highest_level) {
    if (world->nodes[node].highest_level == highest_level) return;
    dkv_world_kill(world, node);
    world->nodes[node].highest_level = highest_level;
}

uint8_t dkv_world_installed(const dkv_world *world, uint16_t node) {
    return world->nodes[node].highest_level;
}

const char *dkv_world_received_above_level(const dkv_world *world, uint16_t node) {
    return world->nodes[node].received_above_level;
}

int dkv_world_change(dkv_world *world, uint16_t node, const dkv_cluster_map *map, char *why) {
    dkv_sim_node *sn = &world->nodes[node];
    uint32_t incarnation = sn->incarnation;
    if (!sn->node || sn->paused || sn->own_disk) return DKV_ERR_UNAVAILABLE;
    world->change_why = why;
    dkv_world_ask_change(world, node, map);
    if (world->change_why) world->change_err = DKV_ERR_UNAVAILABLE; /* without an answer */
    int64_t end = world->now + STOP_MAX_NS;
    while (world->change_why && !world->err && sn->node && sn->incarnation == incarnation &&
           world->now < end) {
        dkv_sim_run_one(world);
    }
    world->change_why = NULL;
    return world->err ? world->err : world->change_err;
}

void dkv_world_pause(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused) return;
    dkv_sim_note(sn, DKV_TRACE_PAUSE, sn->incarnation, "the process is paused");
    sn->paused = true;
    sn->disturbed_at = world->now;
    sn->paused_since = world->now;
}

void dkv_world_resume(dkv_world *world, uint16_t node) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->paused) return;
    dkv_sim_note(sn, DKV_TRACE_RESUME, sn->incarnation, "the process is resumed");
    sn->paused = false;
    sn->paused_ns += world->now - sn->paused_since;
    sn->was_stopped |= world->now - sn->paused_since >= dkv_ns_of_ms(DKV_STOPPED_MS);
    sn->tick_at = INT64_MAX; /* its TICK may have been dropped during the pause */
    dkv_sim_wake(sn, world->now);
    /* Its timers are due at once, but what has arrived is handled one by one. */
    sn->slow_until = world->now;
    sn->busy_until = world->now + 1;
    for (size_t i = 0; i < sn->n_deferred; i++) sn->deferred[i].queued_ns = 0;
    dkv_sim_schedule_deferred(sn);
}

void dkv_world_hang_up(dkv_world *world, uint64_t op) {
    dkv_sim_op *asked = dkv_sim_op_at(world, op);
    assert(asked->via != DKV_SIM_ANY);
    asked->has_hung_up = true;
    dkv_sim_node *sn = &world->nodes[asked->via];
    if (!sn->node || sn->paused || sn->own_disk) return;
    dkv_sim_step(sn, &(dkv_event){.kind = DKV_EVENT_CLIENTS_LEFT});
    dkv_sim_end_step(sn);
}

bool dkv_world_broadcast(dkv_world *world, uint16_t node, uint32_t id,
                         const dkv_publication *publication) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused || sn->own_disk) return false;
    dkv_event event = {.kind = DKV_EVENT_BROADCAST,
                       .broadcast = {DKV_SIM_BROADCAST | id, publication}};
    dkv_sim_step(sn, &event);
    dkv_sim_end_step(sn);
    return true;
}

void dkv_world_set_trackers(dkv_world *world, dkv_sim_trackers trackers) {
    world->trackers = trackers;
}

int dkv_world_follow(dkv_world *world, uint16_t node, const dkv_slice *prefix) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused || sn->own_disk) return DKV_ERR_UNAVAILABLE;
    dkv_sim_step(sn, &(dkv_event){.kind = DKV_EVENT_FOLLOW, .prefix = prefix});
    dkv_sim_end_step(sn);
    return sn->node ? dkv_node_follows(sn->node) : DKV_ERR_UNAVAILABLE;
}

bool dkv_world_snapshot(dkv_world *world, uint16_t node, uint32_t id,
                        const dkv_snapshot_request *request, dkv_sim_snapshot_answered *answered,
                        void *user) {
    dkv_sim_node *sn = &world->nodes[node];
    if (!sn->node || sn->paused || sn->own_disk) return false;
    bool is_backup = id & DKV_SIM_BACKUP_ID;
    world->snapshot_answered[is_backup] = answered;
    world->snapshot_user[is_backup] = user;
    dkv_event event = {.kind = DKV_EVENT_SNAPSHOT, .snapshot = {DKV_SIM_SNAPSHOT | id, request}};
    dkv_sim_step(sn, &event);
    dkv_sim_end_step(sn);
    return true;
}

int dkv_world_list_keys(dkv_world *world, uint16_t node, const dkv_keys_request *request,
                        dkv_sim_page *out) {
    dkv_sim_node *sn = &world->nodes[node];
    uint32_t incarnation = sn->incarnation;
    *out = (dkv_sim_page){.err = DKV_ERR_UNAVAILABLE};
    if (!sn->node || sn->paused || sn->own_disk) return world->err;
    world->page = out;
    dkv_event event = {.kind = DKV_EVENT_LIST, .list = {DKV_SIM_LISTING, request}};
    dkv_sim_step(sn, &event);
    dkv_sim_end_step(sn);
    while (world->page && !world->err && sn->node && sn->incarnation == incarnation) {
        dkv_sim_run_one(world);
    }
    world->page = NULL;
    return world->err;
}
