/* Steps and whole scenarios of membership changes, shared by the files test_change*.c. */
#ifndef DKV_TESTS_CHANGE_SCENARIOS_H
#define DKV_TESTS_CHANGE_SCENARIOS_H

#include "change_world.h"

/* A node joins while clients work. Nothing moves before it has started. */
static inline void node_joins(void) {
    setup(4, 1, 3);
    work(100);
    uint64_t before = epoch();
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    CHECK(epoch() == before + 1);
    work(20);
    CHECK(epoch() == before + 1);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    finish_change();
    CHECK(epoch() == before + 4);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* A node leaves while clients work, and stops. */
static inline void node_leaves(void) {
    setup(4, 0, 3);
    work(100);
    dkv_cluster_map *map = copy_map();
    CHECK(dkv_cluster_map_remove(map, "n2") == DKV_OK);
    change(3, map);
    finish_change();
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    CHECK(!dkv_world_is_running(world, 1) && dkv_world_map(world)->n_members == 3);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Replaces a dead node by one that may not have started yet. */
static inline void replace_lost(uint16_t dead, uint16_t new) {
    dkv_cluster_map *map = copy_map();
    map->members[dead].leaves = map->members[dead].lost = true;
    add(map, new);
    change(1, map);
    CHECK(dkv_world_run_for(world, 300 * MS) == DKV_OK); /* all know that the node is lost */
    dkv_cluster_map_del(map);
}

static inline void replace_dead_node(void) {
    setup(4, 1, 3);
    work(100);
    dkv_world_kill(world, 0);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    replace_lost(0, 3);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    finish_change();
}

/* A dead node is replaced. Its copies come from the other replicas. */
static inline void dead_node_is_replaced(void) {
    replace_dead_node();
    dkv_world_del(world);
}

/* Machine 3 joins, and has started. */
static inline void begin_join(void) {
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    dkv_cluster_map_del(map);
}

/* The new node is filled halfway when the operator cancels the change. */
static inline void cancelled_change_loses_nothing(void) {
    setup(4, 1, 3);
    work(100);
    begin_join();
    while (dkv_world_map(world)->move != DKV_MOVE_FILLS) work(1);
    change(2, NULL);
    finish_change();
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    CHECK(!dkv_world_is_running(world, 3) && dkv_world_map(world)->n_members == 3);
    dkv_world_del(world);
}

static inline void await_end(void) {
    int64_t since = dkv_world_now(world);
    while (dkv_world_map(world)->move != DKV_MOVE_NONE) {
        CHECK(dkv_world_now(world) < since + 100000 * MS);
        CHECK(dkv_world_run_for(world, 20 * MS) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
}

typedef enum scenario { JOIN, LEAVE, REPLACE, MORE_COPIES, N_SCENARIOS } scenario;

static uint16_t members = 4; /* one more machine is a spare: n4, n5 or n6 */

static inline uint8_t copies(void) {
    return members == 3 || members == 6 ? 2 : 3;
}

static inline bool needs_spare(scenario kind) {
    return kind == JOIN || kind == REPLACE;
}

static inline void begin(scenario kind) {
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *map = copy_map();
    bool has_joined = map->n_numbers > members && map->members[members].id;
    if (needs_spare(kind) && !has_joined) add(map, members);
    if (kind == LEAVE || kind == REPLACE) dkv_cluster_map_remove(map, "n2");
    if (kind == MORE_COPIES) map->replication++;
    dkv_world_change(world, 2, map, why);
    dkv_cluster_map_del(map);
}

static inline bool has_changed(scenario kind) {
    const dkv_cluster_map *map = dkv_world_map(world);
    if (!map || map->move != DKV_MOVE_NONE) return false;
    if (kind == MORE_COPIES) return map->replication == copies() + 1;
    if (kind == JOIN) return map->n_numbers > members && map->members[members].id;
    return dkv_cluster_map_find(map, "n2") < 0;
}

/* Writes; what fails because a node is dead is repeated. */
static inline void try_key(unsigned key) {
    int tries = 0;
    dkv_level level = copies() == 2 ? DKV_LEVEL_ONE : DKV_LEVEL_QUORUM;
    while (run_op(DKV_OP_PUT, key, last_value + 1, level)->err) {
        CHECK(++tries < 200);
        CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    }
    written[key] = ++last_value;
}

static inline void start_all(scenario kind) {
    for (uint16_t i = 0; i <= members; i++) {
        const dkv_cluster_map *map = dkv_world_map(world);
        if (i == members && !needs_spare(kind)) continue;
        if (map && i < map->n_numbers && map->members[i].id) dkv_world_start(world, i);
    }
}

static inline void setup_scenario(scenario kind) {
    setup(members + 1, 1, copies());
    for (unsigned key = 0; key < KEYS; key += 4) try_key(key);
    begin(kind);
    start_all(kind);
}

/* Lets a change begin and finish. Returns the number of events. */
static inline uint32_t count_events(scenario kind) {
    setup_scenario(kind);
    uint64_t before = dkv_world_counts(world).events;
    while (!has_changed(kind)) CHECK(dkv_world_run_for(world, MS) == DKV_OK);
    uint32_t n = (uint32_t)(dkv_world_counts(world).events - before);
    dkv_world_del(world);
    return n;
}

/* Kills `victim` when so many events have happened after the beginning of a change, and starts it
 * again. The change goes on, and nothing is lost. */
static inline void survive(scenario kind, uint32_t events, uint16_t victim) {
    setup_scenario(kind);
    dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, events);
    dkv_world_kill(world, victim);
    for (unsigned key = 1; key < KEYS; key += 8) try_key(key);
    CHECK(dkv_world_run_for(world, (int64_t)dkv_rand_below(&dice, 400) * MS) == DKV_OK);
    int64_t since = dkv_world_now(world);
    while (!has_changed(kind)) {
        CHECK(dkv_world_now(world) < since + 100000 * MS);
        start_all(kind);
        const dkv_cluster_map *map = dkv_world_map(world);
        if (map && map->move == DKV_MOVE_NONE) begin(kind); /* it was killed before it began */
        CHECK(dkv_world_run_for(world, 50 * MS) == DKV_OK);
    }
    start_all(kind);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ONE);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ALL);
    dkv_world_del(world);
}

/* Kills each node of small clusters at moments that are spread evenly over each kind of change.
 * With --runs 1000000, this is every event. */
static inline void changes_survive_a_kill_at_any_moment(void) {
    for (members = 3; members <= 5; members++) {
        for (scenario kind = 0; kind < N_SCENARIOS; kind++) {
            uint32_t n = count_events(kind);
            uint64_t step = 1 + 3ull * N_SCENARIOS * members * n / check_runs;
            for (uint16_t victim = 0; victim < members + needs_spare(kind); victim++) {
                uint64_t first = (check_seed + 7ull * victim) * 17 % step;
                for (uint64_t at = first; at < n; at += step) survive(kind, (uint32_t)at, victim);
            }
        }
    }
}

static inline void read_number(void *user, size_t key, int err, const dkv_record *record) {
    uint64_t *number = user;
    (void)key;
    if (err || record->kind != DKV_KIND_VALUE) return;
    for (size_t i = 0; i < record->value.len; i++) {
        *number = *number * 10 + record->value.data[i] - '0';
    }
}

/* The number that the node holds under `name`; 0: none. */
static inline uint64_t number_at(uint16_t node, const char *name) {
    uint64_t number = 0;
    CHECK(!dkv_world_look(world, node, dkv_hash_key(0, dkv_slice_of(name)), read_number, &number));
    return number;
}

#endif
