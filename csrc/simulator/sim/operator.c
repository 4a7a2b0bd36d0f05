#include "sim/operator.h"

#include "base/err.h"
#include "ring/team_plan.h"
#include "ring/teams.h"
#include "sim/state.h"

static bool one_in(dkv_rand *rand, uint64_t n) {
    return dkv_rand_below(rand, n) == 0;
}

/* Adds the next machine that was never in the cluster. It has the number of its machine. Returns
 * false if there is none. */
static bool add(const dkv_world *world, dkv_cluster_map *map) {
    const dkv_cluster_map *machines = dkv_world_machines(world);
    uint16_t next = map->n_numbers;
    if (next >= machines->n_numbers) return false;
    return !dkv_cluster_map_extend(map, next + 1u) &&
           !dkv_cluster_map_put(map, next, &machines->members[next]);
}

static uint16_t choose_member(const dkv_cluster_map *map, dkv_rand *rand) {
    return dkv_cluster_map_next(map, 0) == map->n_numbers
               ? map->n_numbers
               : (uint16_t)dkv_rand_below(rand, map->n_numbers);
}

/* Edits a copy of the map. Returns false if this change is not possible. */
static bool edit(dkv_world *world, dkv_cluster_map *map, dkv_rand *rand, bool may_lose) {
    uint16_t member = choose_member(map, rand);
    bool adds = one_in(rand, 2), removes = !adds || one_in(rand, 2);
    if (adds && !add(world, map)) return false;
    if (!removes) return true;
    if (member >= map->n_numbers || !map->members[member].id) return false;
    if (map->n_members <= map->replication || map->n_members <= 2) return false;
    map->members[member].leaves = true;
    if (may_lose && one_in(rand, 2)) {
        map->members[member].lost = true;
        dkv_world_kill(world, member);
        dkv_world_wipe(world, member);
    }
    return true;
}

void dkv_operator_apply(dkv_world *world, uint16_t via, dkv_cluster_map *map, bool regroups) {
    dkv_team_options options = {dkv_world_ring(world), regroups, world->options.team_tokens};
    bool has_teams = regroups || dkv_map_has_teams(dkv_world_map(world));
    if (!has_teams || !dkv_teams_plan(map, options)) dkv_world_ask_change(world, via, map);
}

/* Asks a member for a random change, or to cancel the one that is running. */
static void ask(dkv_world *world, dkv_rand *rand, bool may_lose) {
    const dkv_cluster_map *now = dkv_world_map(world);
    uint16_t via = choose_member(now, rand);
    dkv_cluster_map *map;
    if (via >= now->n_numbers || dkv_cluster_map_clone(now, &map)) return;
    map->epoch++;
    map->feature_level = 1; /* like the clients of release 0.1.0 */
    if (now->move != DKV_MOVE_NONE) {
        if (one_in(rand, 3)) dkv_world_ask_change(world, via, NULL);
    } else {
        bool regroups = world->options.team_tokens && one_in(rand, dkv_map_has_teams(now) ? 4 : 2);
        if (edit(world, map, rand, may_lose) || regroups)
            dkv_operator_apply(world, via, map, regroups);
    }
    dkv_cluster_map_del(map);
}

void dkv_operator_act(dkv_world *world, dkv_rand *rand, bool may_lose) {
    ask(world, rand, may_lose);
    if (one_in(rand, 3)) ask(world, rand, may_lose); /* a second operator, at the same time */
}

bool dkv_operator_remove_lost(dkv_world *world, dkv_rand *rand) {
    const dkv_cluster_map *now = dkv_world_map(world);
    unsigned n_stay = 0;
    DKV_EACH_MEMBER(m, now) n_stay += !now->members[m].lost;
    if (n_stay == now->n_members) return false;
    uint16_t via = choose_member(now, rand);
    dkv_cluster_map *map;
    if (!now->members[via].id || now->members[via].lost) return true;
    if (dkv_cluster_map_clone(now, &map)) return true;
    map->epoch++;
    if (map->replication > n_stay) map->replication = (uint8_t)n_stay;
    DKV_EACH_MEMBER(m, map) map->members[m].leaves = map->members[m].lost;
    dkv_operator_apply(world, via, map, false);
    dkv_cluster_map_del(map);
    return true;
}
