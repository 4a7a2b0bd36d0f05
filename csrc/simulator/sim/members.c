#include "sim/members.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/map_change.h"
#include "sim/state.h"

int dkv_world_retire(dkv_world *world, uint16_t node) {
    dkv_member *machine = &world->map->members[node];
    char id[DKV_NAME_MAX + 1];
    snprintf(id, sizeof id, "%.50s.left-%u", machine->id, (unsigned)node);
    char *copy = strdup(id);
    if (!copy) return DKV_ERR_NO_MEMORY;
    free(machine->id);
    machine->id = copy;
    return DKV_OK;
}

bool dkv_world_answers(const dkv_world *world, uint16_t node) {
    return dkv_world_is_running(world, node) && !dkv_world_is_paused(world, node);
}

int64_t dkv_world_started_at(const dkv_world *world, uint16_t node) {
    return world->nodes[node].started_at;
}

/* A new member gets the index of its machine as its number. */
static int put_newcomers(const dkv_world *world, dkv_cluster_map *map,
                         const dkv_cluster_map *wanted) {
    DKV_EACH_MEMBER(m, world->map) {
        const dkv_member *machine = &world->map->members[m];
        if (m < map->n_numbers || dkv_cluster_map_find(wanted, machine->id) < 0) continue;
        int err = dkv_cluster_map_extend(map, m + 1u);
        if (!err) err = dkv_cluster_map_put(map, m, machine);
        if (err) return err;
    }
    return DKV_OK;
}

int dkv_world_ask_members(dkv_world *world, uint16_t via, const dkv_cluster_map *wanted,
                          char *why) {
    dkv_cluster_map *map;
    int err = dkv_cluster_map_clone(dkv_world_map(world), &map);
    if (err) return err;
    err = put_newcomers(world, map, wanted);
    if (!err) err = dkv_map_edit(map, wanted);
    if (!err) {
        DKV_EACH_MEMBER(m, map) {
            map->members[m].lost |= map->members[m].leaves && !dkv_world_answers(world, m);
        }
        world->change_why = why;
        err = dkv_world_ask_change(world, via, map);
        world->change_why = NULL;
    }
    dkv_cluster_map_del(map);
    return err;
}

bool dkv_world_is_changing(const dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    DKV_EACH_MEMBER(m, map) {
        if (!dkv_world_answers(world, m)) continue;
        if (dkv_node_map(dkv_world_node(world, m))->epoch < map->epoch) return true;
    }
    return map->move != DKV_MOVE_NONE;
}

void dkv_world_compare(dkv_world *world, uint16_t node) {
    dkv_sim_step(&world->nodes[node], &(dkv_event){.kind = DKV_EVENT_COMPARE});
    dkv_sim_end_step(&world->nodes[node]);
}
