#include "campaign/faults/deaths.h"

#include "sim/operator.h"

#define MS 1000000LL
#define SALT 0xDEAD

static uint64_t below(dkv_deaths *deaths, uint64_t bound) {
    return dkv_rand_below(&deaths->rand, bound);
}

void dkv_deaths_init(dkv_deaths *deaths, dkv_world *world, uint64_t seed) {
    *deaths = (dkv_deaths){.world = world, .rand.state = seed ^ SALT};
}

bool dkv_deaths_has_died(const dkv_deaths *deaths, uint16_t node) {
    return deaths->dead >> node & 1;
}

/* ---- dying ---- */

void dkv_deaths_plan(dkv_deaths *deaths) {
    deaths->n_due = 1 + (unsigned)below(deaths, 2);
    deaths->step = (dkv_move)(DKV_MOVE_JOINS + below(deaths, DKV_MOVE_ENDS));
    dkv_operator_act(deaths->world, &deaths->rand, false);
}

/* Whether most members that hold keys under `side`, the map or its former one, are alive. */
static bool has_majority(const dkv_cluster_map *map, const dkv_cluster_map *side, uint64_t dead) {
    unsigned n = 0, n_dead = 0;
    DKV_EACH_MEMBER(m, side) {
        if (side->members[m].leaves || map->members[m].lost) continue;
        n++;
        n_dead += dead >> m & 1;
    }
    return 2 * n_dead < n;
}

static void let_die(dkv_deaths *deaths, const dkv_cluster_map *map) {
    uint16_t victim = (uint16_t)below(deaths, map->n_numbers);
    if (below(deaths, 3) == 0) victim = (uint16_t)(map->n_numbers - 1); /* often the new one */
    uint64_t dead = deaths->dead | UINT64_C(1) << victim;
    deaths->n_due--;
    if (!map->members[victim].id || map->feature_level < 2) return;
    if (!has_majority(map, map, dead) || !has_majority(map, map->former, dead)) return;
    deaths->dead = dead;
    deaths->next_ns = dkv_world_now(deaths->world) + (int64_t)below(deaths, 2000 * MS);
    dkv_world_power_cut(deaths->world, victim);
    dkv_world_wipe(deaths->world, victim);
}

/* ---- the operator ---- */

static bool is_pending(const dkv_deaths *deaths, const dkv_cluster_map *map, uint16_t member) {
    return dkv_deaths_has_died(deaths, member) && !map->members[member].lost;
}

bool dkv_deaths_are_pending(const dkv_deaths *deaths) {
    const dkv_cluster_map *map = dkv_world_map(deaths->world);
    DKV_EACH_MEMBER(m, map) {
        if (is_pending(deaths, map, m)) return true;
    }
    return false;
}

static void remove_all(dkv_deaths *deaths, uint16_t via) {
    dkv_cluster_map *map;
    unsigned n_stay = 0;
    if (dkv_cluster_map_clone(dkv_world_map(deaths->world), &map)) return;
    map->epoch++;
    DKV_EACH_MEMBER(m, map) {
        map->members[m].lost |= dkv_deaths_has_died(deaths, m);
        map->members[m].leaves = map->members[m].lost;
        n_stay += !map->members[m].leaves;
    }
    if (map->replication > n_stay) map->replication = (uint8_t)n_stay;
    dkv_operator_apply(deaths->world, via, map, false);
    dkv_cluster_map_del(map);
}

static void operate(dkv_deaths *deaths, const dkv_cluster_map *map) {
    uint16_t via = (uint16_t)below(deaths, map->n_numbers), lost = 0;
    DKV_EACH_MEMBER(m, map) lost = is_pending(deaths, map, m) ? m : lost;
    if (map->move == DKV_MOVE_NONE) {
        remove_all(deaths, via);
    } else if (!deaths->has_ended && below(deaths, 8) == 0) {
        dkv_world_ask_change(deaths->world, via, NULL);
    } else {
        dkv_world_ask_loss(deaths->world, via, lost);
    }
}

void dkv_deaths_act(dkv_deaths *deaths) {
    if (!deaths->n_due && !deaths->dead) return;
    const dkv_cluster_map *map = dkv_world_map(deaths->world);
    int64_t now = dkv_world_now(deaths->world);
    if (deaths->n_due && map->move >= deaths->step) {
        let_die(deaths, map);
    } else if (now >= deaths->next_ns && dkv_deaths_are_pending(deaths)) {
        deaths->next_ns = now + (int64_t)below(deaths, 200 * MS);
        operate(deaths, map);
    }
}

void dkv_deaths_end(dkv_deaths *deaths) {
    deaths->n_due = 0;
    deaths->has_ended = true;
    for (uint16_t i = 0; i < dkv_world_machines(deaths->world)->n_numbers; i++) {
        bool is_damaged = dkv_world_damaged_at(deaths->world, i) >= 0;
        if (is_damaged && !dkv_deaths_has_died(deaths, i)) deaths->dead = 0;
    }
}
