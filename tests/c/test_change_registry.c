/* Membership changes of a simulated cluster whose map is kept in a registry. */
#include "change_scenarios.h"
#include "wire/wire.h"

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
    CHECK_SLOW_TEST(nodes_join_and_leave_with_a_registry),
    CHECK_TEST(writes_do_not_wait_for_a_member_that_leaves),
    CHECK_SLOW_TEST(changes_with_a_registry_survive_a_kill_at_any_moment),
    CHECK_TEST(first_node_fills_the_registry),
    CHECK_TEST(outage_stops_changes_only),
    CHECK_TEST(lost_answer_undoes_nothing),
    CHECK_TEST(registry_decides_between_two_operators),
    CHECK_TEST(one_of_two_nodes_is_replaced),
    CHECK_TEST(restored_registry_gets_the_later_map),
    CHECK_TEST(map_of_another_cluster_is_not_replaced),
};

CHECK_MAIN(tests)
