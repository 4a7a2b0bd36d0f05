/* Recovery of a simulated cluster that has lost the majority of its members. */
#include "base/plant.h"
#include "change_scenarios.h"

static bool is_expected[KEYS]; /* after a recovery: a replica with this value was left */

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

static const check_test tests[] = {
    CHECK_SLOW_TEST(recoveries_survive_a_kill_at_any_moment),
    CHECK_SLOW_TEST(recoveries_work_at_any_moment_of_a_change),
    CHECK_TEST(survivors_recover),
    CHECK_TEST(lost_nodes_with_a_larger_map_stop),
    CHECK_TEST(survivors_with_new_disks_recover),
    CHECK_TEST(recovery_accepts_lost_keys),
};

CHECK_MAIN(tests)
