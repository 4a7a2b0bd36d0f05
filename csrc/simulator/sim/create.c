/* Creates and deletes worlds. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/balance.h"
#include "ring/team_plan.h"
#include "ring/teams.h"
#include "sim/port_state.h"

static void set_defaults(dkv_world_options *options) {
    if (!options->old_level) options->old_level = 1;
    dkv_sim_net_defaults(&options->net);
    if (!options->disk_max_us) options->disk_max_us = 400;
    if (!options->loop_max_us) options->loop_max_us = 20;
    if (!options->hedge_ms) options->hedge_ms = 40;
    if (!options->interval_ms) options->interval_ms = 100;
}

/* Like every real plan, it ends with the balancing. */
static int form_teams(dkv_cluster_map *map, uint8_t tokens) {
    static const uint32_t no_new_tokens[DKV_MEMBERS_MAX];
    int err = dkv_teams_plan(map, (dkv_team_options){.tokens = tokens});
    return err || !dkv_map_has_teams(map) ? err : dkv_balance(map, no_new_tokens);
}

/* The first cluster map has the numbers of the machines. */
static int make_ring(dkv_world *world, const dkv_world_options *options) {
    dkv_cluster_map *cluster;
    int err = dkv_cluster_map_clone(options->map, &world->map);
    if (!err) err = dkv_cluster_map_clone(options->map, &cluster);
    if (err) return err;
    for (uint16_t i = 0; i < options->spares; i++) {
        const char *id = world->map->members[world->map->n_members - 1 - i].id;
        dkv_cluster_map_remove(cluster, id);
    }
    if (options->begins_in_teams) err = form_teams(cluster, options->team_tokens);
    if (!err) err = dkv_ring_new(cluster, &world->first_ring);
    world->ring = world->first_ring;
    dkv_cluster_map_del(cluster);
    return err;
}

static int make_machine(dkv_world *world, uint16_t index) {
    dkv_sim_node *sn = &world->nodes[index];
    bool is_old = index < 32 && world->options.old_machines >> index & 1;
    *sn = (dkv_sim_node){.world = world,
                         .index = index,
                         .runs_as = index,
                         .reached_at = index,
                         .highest_level = is_old ? world->options.old_level : DKV_FEATURE_LEVEL_MAX,
                         .tick_at = INT64_MAX,
                         .damaged_at = -1,
                         .lost_all_at = -1,
                         .lost_silently_at = -1,
                         .wiped_at = -1,
                         .restored_at = -1,
                         .restored_from = -1,
                         .disturbed_at = -1,
                         .stale_link_at = -1,
                         .backlog_at = -1};
    return dkv_sim_disk_new(dkv_rand_next(&world->rand), &sn->disk);
}

int dkv_world_new(const dkv_world_options *options, dkv_world **out) {
    dkv_world *world = calloc(1, sizeof *world);
    if (!world) return DKV_ERR_NO_MEMORY;
    world->net_disturbed_at = -1;
    world->options = *options;
    set_defaults(&world->options);
    world->rand.state = options->seed;
    world->trace.keep = options->keep_trace;
    world->first_attempt = 1;
    int err = make_ring(world, options);
    if (err) goto fail;
    world->n_nodes = world->map->n_members;
    err = DKV_ERR_NO_MEMORY;
    world->nodes = calloc(world->n_nodes, sizeof *world->nodes);
    world->cuts = calloc((size_t)world->n_nodes * world->n_nodes, sizeof *world->cuts);
    if (!world->nodes || !world->cuts) goto fail;
    for (uint16_t i = 0; i < world->n_nodes; i++) {
        err = make_machine(world, i);
        if (!err && i + options->spares < world->n_nodes) err = dkv_world_start(world, i);
        if (err) goto fail;
    }
    *out = world;
    return DKV_OK;
fail:
    dkv_world_del(world);
    return err;
}

int dkv_world_add_machine(dkv_world *world, const dkv_member *member) {
    uint16_t n = world->n_nodes;
    size_t more = n + 1u;
    dkv_sim_node *nodes = calloc(more, sizeof *nodes);
    bool *cuts = calloc(more * more, sizeof *cuts);
    int err = nodes && cuts ? dkv_cluster_map_extend(world->map, n + 1u) : DKV_ERR_NO_MEMORY;
    if (!err) err = dkv_cluster_map_put(world->map, n, member);
    if (err) {
        free(nodes);
        free(cuts);
        return err;
    }
    memcpy(nodes, world->nodes, n * sizeof *nodes);
    for (size_t i = 0; i < n; i++) memcpy(&cuts[i * more], &world->cuts[i * n], n * sizeof *cuts);
    free(world->nodes);
    free(world->cuts);
    world->nodes = nodes;
    world->cuts = cuts;
    world->n_nodes++;
    err = make_machine(world, n);
    nodes[n].is_new = true;
    return err;
}

void dkv_world_del(dkv_world *world) {
    if (!world) return;
    for (uint16_t i = 0; world->nodes && i < world->n_nodes; i++) {
        dkv_sim_node *sn = &world->nodes[i];
        dkv_sim_forget_trees(sn);
        dkv_sim_port_died(sn);
        dkv_node_del(sn->node);
        dkv_sim_disk_del(sn->disk);
        dkv_sim_disk_del(sn->disk_copy);
        dkv_sim_disk_del(sn->own_disk);
        dkv_map_free(&sn->links);
        free(sn->deferred);
        free(sn->losses);
    }
    dkv_sim_links_free(world);
    dkv_sim_paths_free(world);
    dkv_sim_clients_free(world);
    dkv_sim_sockets_free(world);
    dkv_map_free(&world->port_calls);
    dkv_sim_registry_free(world);
    dkv_sim_queue_free(&world->queue);
    dkv_trace_free(&world->trace);
    if (world->ring != world->first_ring) dkv_ring_del(world->ring);
    dkv_ring_del(world->first_ring);
    dkv_cluster_map_del(world->map);
    dkv_cluster_map_del(world->latest);
    dkv_ring_del(world->other_ring);
    free(world->nodes);
    free(world->cuts);
    free(world);
}
