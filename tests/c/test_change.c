/* Changes of the cluster map in a simulated cluster (node/change.c). The tests that also run
 * with a registry are in change_scenarios.h. */
#include "base/plant.h"
#include "change_scenarios.h"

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
static void wake_lost_node(uint8_t replication) {
    setup(6, 1, replication);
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

/* With three copies, a woken node also doubts its own copy and waits for the other replicas. With
 * two, only dkv_replica_may_be_lost holds the old value back. */
static void a_lost_node_that_was_paused_answers_no_read(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    wake_lost_node(3);
    wake_lost_node(2);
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

/* Writes all keys while a node has no room for new ones. */
static void write_past(uint16_t full) {
    dkv_world_limit_index(world, full, 1);
    for (unsigned key = 0; key < KEYS; key++) {
        CHECK(!run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_QUORUM)->err);
        written[key] = last_value;
    }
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

/* n4 and n5 are added, and have not started when the driver, n1, tries them. */
static void add_two_absent(int64_t for_ms) {
    setup(5, 2, 3);
    work(20);
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    add(map, 4);
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_run_for(world, for_ms * MS) == DKV_OK);
}

/* n4 has started, but the old nodes have no link to it yet, because its messages are slow. */
static void early_cancellation_drains_a_running_node(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    for (int64_t round = 0; round < 30; round++) {
        uint16_t asked = (uint16_t)(round % 3);
        add_two_absent(100 * round);
        dkv_path slow = {.latency = {100000, 100000, false}};
        for (uint16_t i = 0; i < 3; i++) dkv_world_slow_path(world, 3, i, &slow);
        CHECK(dkv_world_start(world, 3) == DKV_OK);
        CHECK(dkv_world_run_for(world, 50 * MS) == DKV_OK);
        uint64_t put = submit(3, (dkv_request){.op = DKV_OP_PUT,
                                               .level = DKV_LEVEL_QUORUM,
                                               .key = dkv_slice_of("early"),
                                               .value = dkv_slice_of("1")});
        CHECK(dkv_world_run_for(world, 10 * MS) == DKV_OK);
        CHECK(dkv_node_reach(dkv_world_node(world, asked), 3) != DKV_REACH_UP);
        change(asked, NULL);
        CHECK(await(put) == DKV_OK);
        finish_change();
        CHECK(dkv_world_map(world)->n_members == 3);
        dkv_world_del(world);
    }
}

/* n5 never starts, and n4 is absent in one of several ways. */
static void early_cancellation_does_not_wait_for_absent_nodes(void) {
    enum { NEVER_STARTS, DIES, HANGS, IS_CUT_OFF, WAYS };
    for (unsigned way = 0; way < WAYS; way++) {
        add_two_absent(3000);
        if (way != NEVER_STARTS) CHECK(dkv_world_start(world, 3) == DKV_OK);
        CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
        if (way == DIES) dkv_world_kill(world, 3);
        if (way == HANGS) dkv_world_pause(world, 3);
        for (uint16_t i = 0; way == IS_CUT_OFF && i < 3; i++) dkv_world_cut(world, i, 3);
        int64_t asked_ns = dkv_world_now(world);
        change(1, NULL);
        CHECK(dkv_world_now(world) < asked_ns + 200 * MS);
        CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK);
        CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE && dkv_world_map(world)->n_members == 3);
        dkv_world_del(world);
    }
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

static const check_test tests[] = {
    CHECK_SLOW_TEST(changes_survive_a_kill_at_any_moment),
    CHECK_TEST(full_replica_does_not_stop_a_join),
    CHECK_TEST(full_node_does_not_stop_a_cancellation),
    CHECK_TEST(cancelled_replacement_does_not_wait_for_the_dead_node),
    CHECK_TEST(early_cancellation_drains_a_running_node),
    CHECK_TEST(early_cancellation_does_not_wait_for_absent_nodes),
    CHECK_TEST(node_joins),
    CHECK_TEST(slow_join_moves_each_record_once),
    CHECK_TEST(fewer_copies_wait_for_a_node_that_fills),
    CHECK_TEST(node_leaves),
    CHECK_TEST(dead_node_is_replaced),
    CHECK_TEST(a_lost_node_that_was_paused_answers_no_read),
    CHECK_TEST(running_node_is_not_declared_lost),
    CHECK_TEST(idle_node_is_not_declared_lost),
    CHECK_TEST(replaced_node_hears_that_it_was_declared_lost),
    CHECK_SLOW_TEST(crashed_nodes_forget_moved_keys),
    CHECK_TEST(new_replica_compares_with_all_former_ones),
    CHECK_TEST(cancelled_change_loses_nothing),
    CHECK_TEST(replication_changes),
};

CHECK_MAIN(tests)
