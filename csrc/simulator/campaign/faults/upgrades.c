#include "campaign/faults/upgrades.h"

#include "base/err.h"
#include "ring/teams.h"

#define MS 1000000LL
#define NEW DKV_FEATURE_LEVEL_MAX
#define SALT 0x1E7E1
#define NO_OP DKV_CHECK_NO_OP

static uint64_t below(dkv_upgrades *u, uint64_t bound) {
    return dkv_rand_below(&u->rand, bound);
}

static uint16_t count_machines(const dkv_upgrades *u) {
    return dkv_world_machines(u->world)->n_numbers;
}

uint32_t dkv_upgrades_choose(uint64_t seed) {
    dkv_rand rand = {seed ^ SALT};
    return dkv_rand_below(&rand, 2) ? UINT32_MAX : (uint32_t)dkv_rand_next(&rand) | 1;
}

uint8_t dkv_upgrades_old_level(uint64_t seed) {
    dkv_rand rand = {seed * SALT};
    return (uint8_t)(1 + dkv_rand_below(&rand, NEW - 1));
}

void dkv_upgrades_init(dkv_upgrades *u, dkv_world *world, uint64_t seed, bool may_wipe) {
    *u = (dkv_upgrades){.world = world,
                        .may_wipe = may_wipe,
                        .rand.state = ~seed ^ SALT,
                        .old_level = dkv_upgrades_old_level(seed),
                        .began_new = ~dkv_upgrades_choose(seed),
                        .n_first = dkv_world_map(world)->n_members};
    u->next_ns = (int64_t)below(u, 500) * MS;
}

/* ---- the check ---- */

static bool is_damaged(const dkv_upgrades *u, uint16_t node) {
    return dkv_world_damaged_at(u->world, node) >= 0;
}

/* Whether the later release may have made the stores of all first members. Then they begin a
 * cluster at its level, without the operator. */
static bool may_found(const dkv_upgrades *u) {
    for (uint16_t i = 0; i < u->n_first; i++) {
        if (!(u->began_new >> i & 1) && !is_damaged(u, i)) return false;
    }
    return true;
}

/* Lost disks can undo cluster maps. */
static bool is_any_damaged(const dkv_upgrades *u) {
    for (uint16_t i = 0; i < count_machines(u); i++) {
        if (is_damaged(u, i)) return true;
    }
    return false;
}

static bool check_node(const dkv_upgrades *u, uint16_t node, dkv_violation *out) {
    const char *received = dkv_world_received_above_level(u->world, node);
    if (received) {
        return dkv_check_fail(out, DKV_RULE_ABOVE_LEVEL, NO_OP, NO_OP,
                              "node %u runs the earlier release, and has received `%s`", node,
                              received);
    }
    dkv_node *running = dkv_world_node(u->world, node);
    if (!running) return true;
    dkv_features stored = dkv_store_features(dkv_node_store(running));
    uint8_t highest = dkv_world_installed(u->world, node);
    if (stored.promised > highest || dkv_node_map(running)->feature_level > highest) {
        return dkv_check_fail(out, DKV_RULE_ABOVE_LEVEL, NO_OP, NO_OP,
                              "node %u runs the earlier release, and stores a later format", node);
    }
    if (may_found(u)) return true;
    if (dkv_node_feature_level(running) == NEW && !u->asked_epoch) {
        return dkv_check_fail(out, DKV_RULE_WRONG_LEVEL, NO_OP, NO_OP,
                              "node %u has raised the level without the operator", node);
    }
    bool is_member = dkv_world_is_member(u->world, node);
    if (u->level == NEW && is_member && highest == u->old_level && !is_any_damaged(u)) {
        return dkv_check_fail(out, DKV_RULE_WRONG_LEVEL, NO_OP, NO_OP,
                              "the level has risen, but node %u runs the earlier release", node);
    }
    return true;
}

static bool check(dkv_upgrades *u, dkv_violation *out) {
    const dkv_cluster_map *map = dkv_world_map(u->world);
    /* After a power cut, nodes may have an earlier map until they decide on the same one again. */
    if (map->feature_level < u->level && map->epoch >= u->level_epoch && !is_any_damaged(u)) {
        return dkv_check_fail(out, DKV_RULE_WRONG_LEVEL, NO_OP, NO_OP, "the level has fallen");
    }
    if (dkv_map_has_teams(map) && !dkv_has(map->feature_level, DKV_FEATURE_TEAMS)) {
        return dkv_check_fail(out, DKV_RULE_ABOVE_LEVEL, NO_OP, NO_OP, "teams have formed early");
    }
    if (map->feature_level > u->level) {
        u->level = map->feature_level;
        u->level_epoch = map->epoch;
    }
    for (uint16_t i = 0; i < count_machines(u); i++) {
        if (!check_node(u, i, out)) return false;
    }
    return true;
}

/* ---- the operator ---- */

static void upgrade(dkv_upgrades *u, uint16_t node) {
    if (dkv_world_installed(u->world, node) == NEW) return;
    bool did_run = dkv_world_is_running(u->world, node);
    if (below(u, 2)) dkv_world_stop(u->world, node);
    dkv_world_install(u->world, node, NEW);
    if (did_run) dkv_world_start(u->world, node);
}

/* Whether nothing obliges the store of this running node to support the higher level. */
static bool is_free(const dkv_upgrades *u, uint16_t node) {
    dkv_node *running = dkv_world_node(u->world, node);
    return dkv_node_map(running)->epoch > u->asked_epoch && !may_found(u) &&
           !dkv_store_features(dkv_node_store(running)).founds;
}

/* Starts the earlier release on a node, and the later one if that refuses the store. */
static bool go_back(dkv_upgrades *u, uint16_t node, bool cuts_power, dkv_violation *out) {
    dkv_world *world = u->world;
    if (!dkv_world_is_running(world, node) || dkv_world_installed(world, node) == u->old_level)
        return true;
    bool must_start = !cuts_power && is_free(u, node);
    if (cuts_power) dkv_world_power_cut(world, node);
    must_start &= !cuts_power && dkv_world_stop(world, node) == DKV_OK;
    /* A lost disk loses its promise. It takes a third fault to start the earlier release there. */
    if ((u->asked_epoch || may_found(u)) && is_damaged(u, node)) return true;
    dkv_world_install(world, node, u->old_level);
    if (dkv_world_start(world, node) != DKV_ERR_PROTOCOL) return true;
    dkv_world_install(world, node, NEW);
    dkv_world_start(world, node);
    if (!must_start || u->level == NEW || dkv_world_map(world)->feature_level == NEW) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_LEVEL, NO_OP, NO_OP,
                          "node %u cannot go back, although no upgrade is being finished", node);
}

static bool have_all_finished(const dkv_upgrades *u) {
    DKV_EACH_MEMBER(m, dkv_world_map(u->world)) {
        const dkv_node *running = dkv_world_node(u->world, m);
        if (!running || dkv_node_feature_level(running) != NEW) return false;
    }
    return true;
}

/* After the upgrade, a machine is set up again with the earlier release. */
static void reinstall(dkv_upgrades *u, uint16_t node) {
    dkv_world_install(u->world, node, u->old_level);
    dkv_world_wipe(u->world, node);
}

static void ask(dkv_upgrades *u, uint16_t node, bool cancels) {
    uint8_t highest = dkv_world_installed(u->world, node);
    if (highest == 1) return; /* it lacks the route */
    if (!cancels && highest == NEW) u->asked_epoch = dkv_world_map(u->world)->epoch;
    dkv_world_ask_upgrade(u->world, node, cancels);
}

static bool act(dkv_upgrades *u, dkv_violation *out) {
    uint16_t n = count_machines(u), node = (uint16_t)below(u, n);
    bool interrupts = u->kills;
    u->kills = false;
    if (interrupts) return go_back(u, node, true, out);
    switch (below(u, 8)) {
    case 0: return go_back(u, node, below(u, 4) == 0, out);
    case 1: ask(u, node, true); break;
    case 2:
        if (u->may_wipe && have_all_finished(u) && !is_any_damaged(u)) reinstall(u, node);
        break;
    case 3:
        for (uint16_t i = 0; i < n; i++) upgrade(u, i);
        break;
    case 4:
    case 5: upgrade(u, node); break;
    default: ask(u, node, false); u->kills = below(u, 2);
    }
    return true;
}

bool dkv_upgrades_act(dkv_upgrades *u, dkv_violation *out) {
    if (!u->world) return true;
    if (!check(u, out)) return false;
    if (dkv_world_now(u->world) < u->next_ns) return true;
    if (!act(u, out)) return false;
    u->n_actions++;
    uint64_t most_ms = u->kills ? 1u << below(u, 8) : 600;
    u->next_ns = dkv_world_now(u->world) + (int64_t)below(u, most_ms * MS);
    return true;
}

void dkv_upgrades_end(dkv_upgrades *u) {
    if (!u->world) return;
    u->next_ns = INT64_MAX;
    for (uint16_t i = 0; i < count_machines(u); i++) dkv_world_install(u->world, i, NEW);
}

bool dkv_upgrades_finish(dkv_upgrades *u) {
    if (!u->world || have_all_finished(u)) return false;
    ask(u, (uint16_t)below(u, count_machines(u)), false);
    return true;
}
