/* Changes of the cluster map in a simulated cluster (csrc/node/change.c). */
#include "base/plant.h"
#include "change_world.h"
#include "wire/wire.h"

static bool is_expected[KEYS]; /* after a recovery: a replica with this value was left */

/* A node joins while clients work. Nothing moves before it has started. */
static void node_joins(void) {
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
static void node_leaves(void) {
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
static void replace_lost(uint16_t dead, uint16_t new) {
    dkv_cluster_map *map = copy_map();
    map->members[dead].leaves = map->members[dead].lost = true;
    add(map, new);
    change(1, map);
    CHECK(dkv_world_run_for(world, 300 * MS) == DKV_OK); /* all know that the node is lost */
    dkv_cluster_map_del(map);
}

static void replace_dead_node(void) {
    setup(4, 1, 3);
    work(100);
    dkv_world_kill(world, 0);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    replace_lost(0, 3);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    finish_change();
}

/* A dead node is replaced. Its copies come from the other replicas. */
static void dead_node_is_replaced(void) {
    replace_dead_node();
    dkv_world_del(world);
}

/* Node 0, which owns the key, is replaced while it is paused, and then the key is deleted. Returns
 * a get that waits for that node. */
static uint64_t ask_paused_lost_node(unsigned key) {
    char name[16];
    snprintf(name, sizeof name, "key%u", key);
    dkv_request get = {.op = DKV_OP_GET, .key = dkv_slice_of(name)};
    CHECK(dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, get.key).token)[0] == 0);
    CHECK(run_op(DKV_OP_PUT, key, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    dkv_world_pause(world, 0);
    for (uint16_t i = 1; i < 6; i++) dkv_world_cut(world, i, 0); /* so the get arrives first */
    CHECK(dkv_world_run_for(world, 70000 * MS) == DKV_OK);
    replace_lost(0, 5);
    CHECK(dkv_world_start(world, 5) == DKV_OK);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
    CHECK(run_op(DKV_OP_DELETE, key, 0, DKV_LEVEL_ALL)->err == DKV_OK);
    uint64_t number;
    CHECK(dkv_world_submit(world, 0, 0, &get, &number) == DKV_OK);
    CHECK(dkv_world_run_for(world, 10 * MS) == DKV_OK);
    return number;
}

/* The get must not find the old value, even if the node can reach only the last member that it
 * asks, and is stopped again before the answer. */
static void a_lost_node_that_was_paused_answers_no_read(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(6, 1, 3);
    CHECK(dkv_world_run_for(world, 70000 * MS) == DKV_OK); /* closes all links */
    uint64_t get = ask_paused_lost_node(6);
    dkv_world_resume(world, 0);
    CHECK(dkv_world_run_for(world, 10 * MS) == DKV_OK);
    dkv_world_pause(world, 0);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    dkv_world_uncut(world, 4, 0);
    dkv_world_resume(world, 0);
    CHECK(dkv_world_run_until_done(world, get) == DKV_OK);
    CHECK(dkv_world_op(world, get)->result.err == DKV_ERR_UNAVAILABLE);
    dkv_world_del(world);
}

/* A join takes a long time, and a former replica starts again meanwhile, so that it wants to
 * compare all its shares. Still each record moves only once. */
static void slow_join_moves_each_record_once(void) {
    repair_bytes_per_s = DKV_HEAL_RECORD_MIN / 2;
    setup(4, 1, 3);
    repair_bytes_per_s = 0;
    work(400);
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    dkv_node_status status;
    bool shows_progress = false;
    int64_t begin = dkv_world_now(world);
    for (unsigned key = 0; dkv_world_map(world)->move != DKV_MOVE_NONE; key++) {
        CHECK(dkv_world_now(world) < begin + 120000 * MS && !dkv_world_run_for(world, 20 * MS));
        check_key(key % KEYS, DKV_LEVEL_ONE);
        dkv_node_status_get(dkv_world_node(world, 3), &status);
        shows_progress |= status.shares_in_sync > 0 && status.store.records < KEYS / 2;
        if (key != 100) continue;
        dkv_world_kill(world, 1);
        CHECK(dkv_world_start(world, 1) == DKV_OK);
    }
    CHECK(dkv_world_now(world) > begin + DKV_HEAL_YIELD_MAX_MS * MS);
    CHECK(shows_progress);
    uint64_t moved = 0;
    for (uint16_t i = 0; i < 4; i++) {
        dkv_node_status_get(dkv_world_node(world, i), &status);
        moved += status.heal.fetched + status.heal.sent;
    }
    CHECK(moved == status.store.records);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* A node that fills an empty disk will be the only replica of some keys. */
static void fewer_copies_wait_for_a_node_that_fills(void) {
    repair_bytes_per_s = DKV_HEAL_RECORD_MIN * 4;
    setup(3, 0, 3);
    repair_bytes_per_s = 0;
    work(400);
    dkv_world_kill(world, 0);
    dkv_world_wipe(world, 0);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    dkv_cluster_map *map = copy_map();
    map->replication = 1;
    change(1, map);
    int64_t begin = dkv_world_now(world);
    for (unsigned key = 0; dkv_world_map(world)->move != DKV_MOVE_NONE; key++) {
        CHECK(dkv_world_now(world) < begin + 120000 * MS && !dkv_world_run_for(world, 20 * MS));
        check_key(key % KEYS, DKV_LEVEL_ONE);
    }
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* n2 has missed writes at level QUORUM, n4 is lost, and n2 and n3 cannot talk to each other. The
 * node that replaces n4 gets the writes nevertheless, because it compares its records with both. */
static void new_replica_compares_with_all_former_ones(void) {
    setup(6, 1, 3);
    work(200);
    dkv_world_kill(world, 1);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    for (unsigned key = 0; key < KEYS; key++) {
        CHECK(!run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_QUORUM)->err);
        written[key] = last_value;
    }
    dkv_world_kill(world, 3);
    dkv_world_cut(world, 1, 2);
    dkv_world_cut(world, 2, 1);
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    dkv_cluster_map *map = copy_map();
    map->members[3].leaves = map->members[3].lost = true;
    add_heir(map, 5, "n4"); /* so that nobody else gets new keys */
    change(0, map);
    CHECK(dkv_world_start(world, 5) == DKV_OK);
    int64_t since = dkv_world_now(world);
    while (dkv_world_map(world)->move != DKV_MOVE_NONE) {
        CHECK(dkv_world_now(world) < since + 60000 * MS && !dkv_world_run_for(world, MS));
    }
    dkv_world_kill(world, 2);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_QUORUM);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* A node did not answer while an operator planned to remove it, and then it does. */
static void running_node_is_not_declared_lost(void) {
    setup(4, 1, 3);
    work(100);
    dkv_cluster_map *map = copy_map();
    map->members[1].leaves = map->members[1].lost = true;
    add(map, 3);
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_world_change(world, 0, map, why) == DKV_ERR_BUSY);
    CHECK(strstr(why, "can be reached") && dkv_world_map(world)->move == DKV_MOVE_NONE);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Nobody has used the cluster for a while, so the nodes have no links to each other. */
static void idle_node_is_not_declared_lost(void) {
    setup(4, 1, 3);
    CHECK(dkv_world_run_for(world, 60000 * MS) == DKV_OK);
    dkv_cluster_map *map = copy_map();
    map->members[1].leaves = map->members[1].lost = true;
    add(map, 3);
    char why[DKV_DETAIL_MAX];
    for (int i = 0; i < 10; i++) {
        CHECK(dkv_world_change(world, 0, map, why) == DKV_ERR_BUSY);
        CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
    }
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static bool was_told_lost; /* a node has stopped because it was declared lost */

static void on_notice(void *user, uint16_t node, const char *text, bool fatal) {
    (void)user;
    (void)node;
    was_told_lost |= fatal && strstr(text, "was declared lost") != NULL;
}

/* A node that was replaced because it was dead comes back, and says why it stops. */
static void replaced_node_hears_that_it_was_declared_lost(void) {
    replace_dead_node();
    was_told_lost = false;
    dkv_world_observe(world, &(dkv_sim_observer){.noticed = on_notice});
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(!dkv_world_is_running(world, 0) && was_told_lost);
    dkv_world_del(world);
}

/* N grows and shrinks. */
static void replication_changes(void) {
    setup(5, 0, 2);
    work(100);
    for (int i = 0; i < 2; i++) {
        dkv_cluster_map *map = copy_map();
        map->replication = i ? 1 : 4;
        change(2, map);
        finish_change();
        dkv_cluster_map_del(map);
    }
    dkv_world_del(world);
}

/* Machine 3 joins, and has started. */
static void begin_join(void) {
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    dkv_cluster_map_del(map);
}

/* The new node is filled halfway when the operator cancels the change. */
static void cancelled_change_loses_nothing(void) {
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

/* Writes all keys while a node has no room for new ones. */
static void write_past(uint16_t full) {
    dkv_world_limit_index(world, full, 1);
    for (unsigned key = 0; key < KEYS; key++) {
        CHECK(!run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_QUORUM)->err);
        written[key] = last_value;
    }
}

static void await_end(void) {
    int64_t since = dkv_world_now(world);
    while (dkv_world_map(world)->move != DKV_MOVE_NONE) {
        CHECK(dkv_world_now(world) < since + 100000 * MS);
        CHECK(dkv_world_run_for(world, 20 * MS) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
}

/* n3 has no room for what n4 has fetched from the others. */
static void full_replica_does_not_stop_a_join(void) {
    setup(4, 1, 3);
    write_past(2);
    begin_join();
    await_end();
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_QUORUM);
    dkv_world_del(world);
}

/* n4 has no room for the keys that n2 leaves behind, so the operator keeps n2. */
static void full_node_does_not_stop_a_cancellation(void) {
    setup(4, 0, 3);
    write_past(3);
    for (uint16_t i = 0; i < 4; i++) /* all deletions are forgotten */
        dkv_trust_learn_horizon((dkv_trust *)dkv_node_trust(dkv_world_node(world, i)), 0,
                                UINT64_MAX, dkv_hlc_of_ms(UINT64_C(1) << 42));
    dkv_cluster_map *map = copy_map();
    CHECK(dkv_cluster_map_remove(map, "n2") == DKV_OK);
    change(0, map);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_FILLS);
    change(0, NULL);
    await_end();
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_QUORUM);
    CHECK(dkv_world_map(world)->n_members == 4);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* A replacement is cancelled in each step. The dead node stays lost until the next replacement. */
static void cancelled_replacement_does_not_wait_for_the_dead_node(void) {
    for (dkv_move step = DKV_MOVE_JOINS; step <= DKV_MOVE_LEAVES; step++) {
        setup(5, 2, 3);
        work(50);
        dkv_world_kill(world, 0);
        CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
        replace_lost(0, 3);
        if (step > DKV_MOVE_JOINS) CHECK(dkv_world_start(world, 3) == DKV_OK);
        while (dkv_world_map(world)->move != step) CHECK(dkv_world_run_for(world, MS) == DKV_OK);
        change(1, NULL);
        CHECK(dkv_world_run_for(world, 300 * MS) == DKV_OK); /* all know that n4 goes */
        finish_change();
        CHECK(dkv_world_map(world)->n_members == 3 && dkv_world_map(world)->members[0].lost);
        CHECK(dkv_world_start(world, 0) == DKV_OK);
        CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
        CHECK(!dkv_world_is_running(world, 0));
        replace_lost(0, 4);
        CHECK(dkv_world_start(world, 4) == DKV_OK);
        finish_change();
        CHECK(dkv_cluster_map_find(dkv_world_map(world), "n1") < 0);
        dkv_world_del(world);
    }
}

/* ---- a kill at any moment ---- */

typedef enum scenario { JOIN, LEAVE, REPLACE, MORE_COPIES, N_SCENARIOS } scenario;

static uint16_t members = 4; /* one more machine is a spare: n4, n5 or n6 */

static uint8_t copies(void) {
    return members == 3 || members == 6 ? 2 : 3;
}

static bool needs_spare(scenario kind) {
    return kind == JOIN || kind == REPLACE;
}

static void begin(scenario kind) {
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *map = copy_map();
    bool has_joined = map->n_numbers > members && map->members[members].id;
    if (needs_spare(kind) && !has_joined) add(map, members);
    if (kind == LEAVE || kind == REPLACE) dkv_cluster_map_remove(map, "n2");
    if (kind == MORE_COPIES) map->replication++;
    dkv_world_change(world, 2, map, why);
    dkv_cluster_map_del(map);
}

static bool has_changed(scenario kind) {
    const dkv_cluster_map *map = dkv_world_map(world);
    if (!map || map->move != DKV_MOVE_NONE) return false;
    if (kind == MORE_COPIES) return map->replication == copies() + 1;
    if (kind == JOIN) return map->n_numbers > members && map->members[members].id;
    return dkv_cluster_map_find(map, "n2") < 0;
}

/* Writes; what fails because a node is dead is repeated. */
static void try_key(unsigned key) {
    int tries = 0;
    dkv_level level = copies() == 2 ? DKV_LEVEL_ONE : DKV_LEVEL_QUORUM;
    while (run_op(DKV_OP_PUT, key, last_value + 1, level)->err) {
        CHECK(++tries < 200);
        CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    }
    written[key] = ++last_value;
}

static void start_all(scenario kind) {
    for (uint16_t i = 0; i <= members; i++) {
        const dkv_cluster_map *map = dkv_world_map(world);
        if (i == members && !needs_spare(kind)) continue;
        if (map && i < map->n_numbers && map->members[i].id) dkv_world_start(world, i);
    }
}

static void setup_scenario(scenario kind) {
    setup(members + 1, 1, copies());
    for (unsigned key = 0; key < KEYS; key += 4) try_key(key);
    begin(kind);
    start_all(kind);
}

/* Lets a change begin and finish. Returns the number of events. */
static uint32_t count_events(scenario kind) {
    setup_scenario(kind);
    uint64_t before = dkv_world_counts(world).events;
    while (!has_changed(kind)) CHECK(dkv_world_run_for(world, MS) == DKV_OK);
    uint32_t n = (uint32_t)(dkv_world_counts(world).events - before);
    dkv_world_del(world);
    return n;
}

/* Kills `victim` when so many events have happened after the beginning of a change, and starts it
 * again. The change goes on, and nothing is lost. */
static void survive(scenario kind, uint32_t events, uint16_t victim) {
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
static void changes_survive_a_kill_at_any_moment(void) {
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

/* ---- recovery ---- */

static void read_number(void *user, size_t key, int err, const dkv_record *record) {
    uint64_t *number = user;
    (void)key;
    if (err || record->kind != DKV_KIND_VALUE) return;
    for (size_t i = 0; i < record->value.len; i++) {
        *number = *number * 10 + record->value.data[i] - '0';
    }
}

/* The number that the node holds under `name`; 0: none. */
static uint64_t number_at(uint16_t node, const char *name) {
    uint64_t number = 0;
    CHECK(!dkv_world_look(world, node, dkv_hash_key(0, dkv_slice_of(name)), read_number, &number));
    return number;
}

static void check_moved_keys_are_gone(void) {
    for (unsigned key = 0; key < KEYS; key++) {
        char name[16];
        snprintf(name, sizeof name, "key%u", key);
        uint64_t token = dkv_hash_key(0, dkv_slice_of(name)).token;
        for (uint16_t i = 0; i < 4; i++) {
            CHECK(dkv_node_is_replica(dkv_world_node(world, i), token) || !number_at(i, name));
        }
    }
}

/* Nodes forget the keys that have moved away, even if they crash before they have done so. */
static void crashed_nodes_forget_moved_keys(void) {
    for (int64_t after_ms = 0; after_ms < 200; after_ms += 20) {
        setup(4, 1, 3);
        work(100);
        begin_join();
        while (dkv_world_map(world)->move != DKV_MOVE_NONE) {
            dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, 1);
        }
        CHECK(dkv_world_run_for(world, after_ms * MS) == DKV_OK);
        for (uint16_t i = 0; i < 3; i++) dkv_world_power_cut(world, i);
        for (uint16_t i = 0; i < 3; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
        CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
        check_moved_keys_are_gone();
        dkv_world_del(world);
    }
}

/* Forgets the expected values of which no replica is left on a running node. */
static unsigned expect_survivors(void) {
    unsigned n_left = 0;
    for (unsigned key = 0; key < KEYS; key++) {
        char name[16];
        snprintf(name, sizeof name, "key%u", key);
        uint64_t token = dkv_hash_key(0, dkv_slice_of(name)).token, newest = 0;
        for (uint16_t i = 0; i < dkv_world_machines(world)->n_numbers; i++) {
            const dkv_node *node = dkv_world_node(world, i);
            if (!node || !dkv_node_is_replica(node, token)) continue;
            uint64_t number = number_at(i, name);
            if (number > newest) newest = number;
        }
        is_expected[key] = written[key] && newest >= written[key];
        n_left += is_expected[key];
    }
    return n_left;
}

/* Each value that had a replica left is there, at all levels. The others may be lost. */
static void check_survivors(void) {
    for (unsigned key = 0; key < KEYS; key++) {
        if (is_expected[key] || !written[key]) {
            check_key(key, DKV_LEVEL_ONE);
            check_key(key, DKV_LEVEL_ALL);
        }
        const dkv_sim_result *result = run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_ALL);
        if (result->err) printf("put key%u: %s\n", key, result->detail);
        CHECK(result->err == DKV_OK);
        written[key] = last_value;
        is_expected[key] = true;
        check_key(key, DKV_LEVEL_QUORUM);
    }
}

/* Asks `via` to declare all members lost that do not run. Returns false if it refuses. */
static bool recover(uint16_t via) {
    char why[DKV_DETAIL_MAX] = "";
    int err = DKV_ERR_BUSY;
    for (int tries = 0; err == DKV_ERR_BUSY && tries < 100; tries++) {
        dkv_cluster_map *map;
        CHECK(dkv_cluster_map_clone(dkv_node_map(dkv_world_node(world, via)), &map) == DKV_OK);
        map->epoch += DKV_RECOVERY;
        DKV_EACH_MEMBER(m, map) map->members[m].lost |= !dkv_world_is_running(world, m);
        err = dkv_world_change(world, via, map, why);
        dkv_cluster_map_del(map);
        if (err) CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    }
    if (err) printf("recover: %s: %s\n", dkv_err_name(err), why);
    return err == DKV_OK;
}

/* The lost nodes come back with their old disks. They learn that the cluster goes on without them,
 * and stop. */
static void lost_return(void) {
    const dkv_cluster_map *machines = dkv_world_machines(world);
    uint64_t before = epoch();
    for (uint16_t i = 0; i < machines->n_numbers; i++) {
        if (!dkv_world_is_running(world, i)) dkv_world_start(world, i);
    }
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    CHECK(epoch() == before);
    for (uint16_t i = 0; i < machines->n_numbers; i++) {
        CHECK(dkv_world_is_running(world, i) == dkv_world_is_member(world, i));
    }
}

/* Three of five nodes burn down. The others can change nothing until they recover. */
static void survivors_recover(void) {
    setup(5, 0, 3);
    work(200);
    for (uint16_t i = 0; i < 3; i++) dkv_world_kill(world, i);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(expect_survivors() > KEYS / 2);
    CHECK(recover(4));
    await_end();
    const dkv_cluster_map *map = dkv_world_map(world);
    CHECK(map->n_members == 2 && map->replication == 2);
    check_survivors();
    lost_return();
    check_survivors();
    dkv_world_del(world);
}

/* Without copies, nobody can tell which keys were on a lost disk. A node with a new disk reports
 * that a key does not exist only after a recovery, with which the operator accepts the loss. */
static void recovery_accepts_lost_keys(void) {
    setup(3, 0, 1);
    dkv_world_kill(world, 0);
    dkv_world_wipe(world, 0);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    for (int i = 0; i < 2; i++) {
        CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
        unsigned n_unsure = 0;
        for (unsigned key = 0; key < KEYS; key++) {
            n_unsure += run_op(DKV_OP_GET, key, 0, DKV_LEVEL_ONE)->err != DKV_ERR_NOT_FOUND;
        }
        CHECK(i ? n_unsure == 0 : n_unsure > 0);
        if (!i) CHECK(recover(1));
        if (!i) await_end();
    }
    dkv_world_del(world);
}

/* Two of the three survivors have new disks, so they have forgotten how they voted. */
static void survivors_with_new_disks_recover(void) {
    setup(7, 0, 3);
    work(200);
    dkv_world_kill(world, 6);
    CHECK(recover(0)); /* so that these two know about each other, and wait for the rest */
    await_end();
    for (uint16_t i = 0; i < 5; i++) dkv_world_kill(world, i);
    for (uint16_t i = 3; i < 5; i++) {
        CHECK(dkv_world_wipe(world, i) == DKV_OK);
        CHECK(dkv_world_start(world, i) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(expect_survivors() > KEYS / 4);
    CHECK(recover(5));
    await_end();
    CHECK(dkv_world_map(world)->n_members == 3);
    check_survivors();
    lost_return();
    dkv_world_del(world);
}

/* Three of five nodes decide to add another one, and burn down before the other two hear of it.
 * These recover. The three come back with a map that has more members than the recovered one. */
static void lost_nodes_with_a_larger_map_stop(void) {
    setup(6, 1, 3);
    work(100);
    for (uint16_t i = 0; i < 3; i++) {
        for (uint16_t k = 3; k < 5; k++) {
            dkv_world_cut(world, i, k);
            dkv_world_cut(world, k, i);
        }
    }
    dkv_cluster_map *map = copy_map();
    add(map, 5);
    change(0, map);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 3; i++) dkv_world_kill(world, i);
    dkv_world_heal(world);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(dkv_node_map(dkv_world_node(world, 3))->n_numbers == 5);
    CHECK(recover(3));
    await_end();
    for (uint16_t i = 0; i < 3; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 5; i++) CHECK(dkv_world_is_running(world, i) == (i >= 3));
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Kills `n` members so that less than half are left. */
static void lose_majority(uint16_t first, uint16_t n) {
    const dkv_cluster_map *machines = dkv_world_machines(world);
    for (uint16_t i = 0; i < n; i++) {
        dkv_world_power_cut(world, (uint16_t)((first + i) % machines->n_numbers));
    }
}

/* A running member with the latest map, like the one that an operator's client asks. */
static uint16_t best_survivor(void) {
    uint64_t latest = 0;
    uint16_t best = 0;
    for (uint16_t i = 0; i < dkv_world_machines(world)->n_numbers; i++) {
        const dkv_node *node = dkv_world_node(world, i);
        if (!node || dkv_node_map(node)->epoch <= latest) continue;
        latest = dkv_node_map(node)->epoch;
        best = i;
    }
    CHECK(latest);
    return best;
}

/* Most members burn down when so many events have happened after the beginning of a change. */
static void survive_loss(scenario kind, uint32_t events, uint16_t first) {
    setup_scenario(kind);
    dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, events);
    lose_majority(first, members / 2u + 1u);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    expect_survivors();
    CHECK(recover(best_survivor()));
    await_end();
    check_survivors();
    lost_return();
    dkv_world_del(world);
}

static void recoveries_work_at_any_moment_of_a_change(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    for (members = 4; members <= 6; members += 2) { /* after the loss: 2 nodes, or more than N */
        for (scenario kind = 0; kind < N_SCENARIOS; kind++) {
            uint32_t n = count_events(kind);
            uint64_t step = 1 + 2ull * N_SCENARIOS * members * n / check_runs;
            for (uint16_t first = 0; first < members; first++) {
                uint64_t begin_at = (check_seed + 7ull * first) * 17 % step;
                for (uint64_t at = begin_at; at < n; at += step) {
                    survive_loss(kind, (uint32_t)at, first);
                }
            }
        }
    }
}

/* Loses the majority of six nodes, and asks all others to recover at the same time. */
static void begin_recovery(void) {
    members = 6;
    setup(members, 0, copies());
    for (unsigned key = 0; key < KEYS; key++) try_key(key);
    lose_majority(0, 3);
    for (int tries = 0; epoch() < DKV_RECOVERY; tries++) {
        CHECK(tries < 100 && !dkv_world_run_for(world, 100 * MS));
        dkv_cluster_map *map = copy_map();
        map->epoch += DKV_RECOVERY - 1;
        for (uint16_t i = 0; i < 3; i++) map->members[i].lost = true;
        for (uint16_t i = 3; i < members; i++) dkv_world_ask_change(world, i, map);
        dkv_cluster_map_del(map);
    }
}

/* A survivor may die at any moment of the recovery. If it is gone for good too, the rest recovers
 * once more. If it died before the recovery was on any disk, the operator asks again. */
static void survive_second_loss(uint32_t events, uint16_t victim, bool returns) {
    begin_recovery();
    dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, events);
    dkv_world_kill(world, victim);
    CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
    if (returns) {
        CHECK(dkv_world_start(world, victim) == DKV_OK);
        CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
    }
    expect_survivors();
    if (!returns || epoch() < DKV_RECOVERY) CHECK(recover(best_survivor()));
    await_end();
    CHECK(dkv_world_map(world)->n_members == (returns ? 3 : 2));
    check_survivors();
    lost_return();
    dkv_world_del(world);
}

static void recoveries_survive_a_kill_at_any_moment(void) {
    begin_recovery();
    uint64_t before = dkv_world_counts(world).events;
    await_end();
    uint64_t n = dkv_world_counts(world).events - before;
    dkv_world_del(world);
    uint64_t step = 1 + 6 * n / check_runs;
    for (uint16_t victim = 3; victim < 6; victim++) {
        for (uint64_t at = (check_seed + victim) * 17 % step; at < n; at += step) {
            survive_second_loss((uint32_t)at, victim, at / step % 2);
        }
    }
}

/* ---- with a registry ---- */

static void with_registry(void (*test)(void)) {
    registry = "etcd://etcd:2379";
    test();
    registry = NULL;
}

static void setup_with_registry(uint16_t machines, uint16_t spares) {
    registry = "etcd://etcd:2379";
    setup(machines, spares, machines - spares == 2 ? 2 : 3);
    registry = NULL;
}

static void nodes_join_and_leave_with_a_registry(void) {
    with_registry(node_joins);
    with_registry(node_leaves);
    with_registry(dead_node_is_replaced);
    with_registry(cancelled_change_loses_nothing);
}

/* A write may begin just before its node hears that the new member leaves. It must not wait for a
 * link to that member. Few seeds show this; the third one does. */
static void writes_do_not_wait_for_a_member_that_leaves(void) {
    uint64_t seed = check_seed;
    for (; check_seed < seed + 5; check_seed++) with_registry(cancelled_change_loses_nothing);
    check_seed = seed;
}

static void changes_with_a_registry_survive_a_kill_at_any_moment(void) {
    with_registry(changes_survive_a_kill_at_any_moment);
}

static dkv_registry_state state_of(uint16_t node) {
    dkv_node_status status;
    dkv_node_status_get(dkv_world_node(world, node), &status);
    return status.registry;
}

/* Asks for a member more, and expects an error that contains `text`. */
static void check_refused(uint16_t via, int expected, const char *text) {
    char why[DKV_DETAIL_MAX] = "";
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    CHECK(dkv_world_change(world, via, map, why) == expected);
    CHECK(strstr(why, text));
    dkv_cluster_map_del(map);
}

/* The first node stores the map, and the others find the same one. */
static void first_node_fills_the_registry(void) {
    setup_with_registry(3, 0);
    CHECK(dkv_world_registry_epoch(world) == 1);
    for (uint16_t i = 0; i < 3; i++) CHECK(state_of(i) == DKV_REGISTRY_AGREES);
    dkv_world_del(world);
}

/* While the registry is down, clients work and no change begins. One that runs goes on later. */
static void outage_stops_changes_only(void) {
    setup_with_registry(4, 1);
    dkv_world_registry_fail(world, DKV_REGISTRY_DOWN);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 3; i++) CHECK(state_of(i) == DKV_REGISTRY_SILENT);
    check_refused(1, DKV_ERR_UNAVAILABLE, "etcd://etcd:2379 does not answer");
    work(50);
    dkv_world_registry_fail(world, DKV_REGISTRY_WORKS);
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    dkv_world_registry_fail(world, DKV_REGISTRY_DOWN);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    uint64_t before = epoch();
    work(50);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    CHECK(epoch() == before);
    dkv_world_registry_fail(world, DKV_REGISTRY_WORKS);
    finish_change();
    CHECK(epoch() == before + 3 && dkv_world_registry_epoch(world) == epoch());
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* The registry decides, but the answer is lost. The cluster finds out. */
static void lost_answer_undoes_nothing(void) {
    setup_with_registry(4, 1);
    uint64_t before = epoch();
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    dkv_world_ask_change(world, 0, map);
    while (dkv_world_registry_epoch(world) == before) {
        dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, 1);
    }
    dkv_world_kill(world, 0);
    CHECK(epoch() == before);
    CHECK(dkv_world_run_for(world, 7000 * MS) == DKV_OK);
    CHECK(epoch() == before + 1);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK); /* until n1 is reachable again */
    finish_change();
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Two operators ask two nodes at the same time. One of them is refused. */
static void registry_decides_between_two_operators(void) {
    setup_with_registry(5, 2);
    dkv_cluster_map *one = copy_map(), *two = copy_map();
    add(one, 3);
    add(two, 4);
    dkv_world_ask_change(world, 0, one);
    dkv_world_ask_change(world, 1, two);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    CHECK(dkv_world_is_member(world, 3) != dkv_world_is_member(world, 4));
    CHECK(dkv_world_start(world, dkv_world_is_member(world, 3) ? 3 : 4) == DKV_OK);
    finish_change();
    CHECK(dkv_world_map(world)->n_members == 4);
    dkv_cluster_map_del(one);
    dkv_cluster_map_del(two);
    dkv_world_del(world);
}

/* With votes, the other one of two nodes would have no majority. */
static void one_of_two_nodes_is_replaced(void) {
    setup_with_registry(3, 1);
    dkv_world_kill(world, 0);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    replace_lost(0, 2);
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
    work(50);
    dkv_world_del(world);
}

/* A restored registry, or one that lost its data, has an old map. The nodes keep theirs. */
static void restored_registry_gets_the_later_map(void) {
    for (int has_backup = 0; has_backup < 2; has_backup++) {
        dkv_buf backup = {0};
        setup_with_registry(5, 2);
        if (has_backup) CHECK(!dkv_buf_append(&backup, dkv_world_registry_map(world)));
        for (uint16_t i = 3; i < 5; i++) {
            dkv_cluster_map *map = copy_map();
            add(map, i);
            change(0, map);
            CHECK(dkv_world_start(world, i) == DKV_OK);
            finish_change();
            dkv_cluster_map_del(map);
            CHECK(dkv_world_registry_set(world, dkv_buf_slice(&backup)) == DKV_OK);
        }
        CHECK(dkv_world_map(world)->n_members == 5);
        CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
        CHECK(dkv_world_registry_epoch(world) == epoch());
        dkv_buf_free(&backup);
        dkv_world_del(world);
    }
}

/* Another cluster with the same name has stored its map. Nobody replaces it, and clients work. */
static void map_of_another_cluster_is_not_replaced(void) {
    dkv_buf foreign = {0};
    setup_with_registry(4, 1);
    dkv_cluster_map *map = copy_map();
    map->cluster_id++;
    map->epoch = 1;
    CHECK(dkv_wire_put_map(&foreign, map) == DKV_OK);
    CHECK(dkv_world_registry_set(world, dkv_buf_slice(&foreign)) == DKV_OK);
    CHECK(dkv_world_run_for(world, 20000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 3; i++) CHECK(state_of(i) == DKV_REGISTRY_FOREIGN);
    check_refused(1, DKV_ERR_PRECONDITION, "another map of cluster test");
    work(50);
    CHECK(dkv_slice_eq(dkv_world_registry_map(world), dkv_buf_slice(&foreign)));
    dkv_buf_free(&foreign);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(recoveries_survive_a_kill_at_any_moment),
    CHECK_TEST(recoveries_work_at_any_moment_of_a_change),
    CHECK_TEST(survivors_recover),
    CHECK_TEST(lost_nodes_with_a_larger_map_stop),
    CHECK_TEST(survivors_with_new_disks_recover),
    CHECK_TEST(recovery_accepts_lost_keys),
    CHECK_TEST(nodes_join_and_leave_with_a_registry),
    CHECK_TEST(writes_do_not_wait_for_a_member_that_leaves),
    CHECK_TEST(changes_with_a_registry_survive_a_kill_at_any_moment),
    CHECK_TEST(first_node_fills_the_registry),
    CHECK_TEST(outage_stops_changes_only),
    CHECK_TEST(lost_answer_undoes_nothing),
    CHECK_TEST(registry_decides_between_two_operators),
    CHECK_TEST(one_of_two_nodes_is_replaced),
    CHECK_TEST(restored_registry_gets_the_later_map),
    CHECK_TEST(map_of_another_cluster_is_not_replaced),
    CHECK_TEST(changes_survive_a_kill_at_any_moment),
    CHECK_TEST(full_replica_does_not_stop_a_join),
    CHECK_TEST(full_node_does_not_stop_a_cancellation),
    CHECK_TEST(cancelled_replacement_does_not_wait_for_the_dead_node),
    CHECK_TEST(node_joins),
    CHECK_TEST(slow_join_moves_each_record_once),
    CHECK_TEST(fewer_copies_wait_for_a_node_that_fills),
    CHECK_TEST(node_leaves),
    CHECK_TEST(dead_node_is_replaced),
    CHECK_TEST(a_lost_node_that_was_paused_answers_no_read),
    CHECK_TEST(running_node_is_not_declared_lost),
    CHECK_TEST(idle_node_is_not_declared_lost),
    CHECK_TEST(replaced_node_hears_that_it_was_declared_lost),
    CHECK_TEST(crashed_nodes_forget_moved_keys),
    CHECK_TEST(new_replica_compares_with_all_former_ones),
    CHECK_TEST(cancelled_change_loses_nothing),
    CHECK_TEST(replication_changes),
};
CHECK_MAIN(tests)
