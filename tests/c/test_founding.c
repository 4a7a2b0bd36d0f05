/* New stores serve nothing while they may still be rejected (csrc/core/node/founding.h). */
#include "base/plant.h"
#include "change_world.h"

#define OLD 3u
#define MACHINES 7u

static void pass(unsigned ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static void begin(uint16_t spares) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    lists_spares = true;
    setup(MACHINES, spares, 3);
}

/* All machines lose their disks, and some of them start. */
static void found(uint16_t n_started) {
    for (uint16_t i = 0; i < MACHINES; i++) {
        dkv_world_kill(world, i);
        CHECK(dkv_world_wipe(world, i) == DKV_OK);
    }
    for (uint16_t i = 0; i < n_started; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
}

static uint64_t ask(uint16_t via, dkv_op op, dkv_level level) {
    char key[16];
    snprintf(key, sizeof key, "key%u", (unsigned)dkv_rand_below(&dice, KEYS));
    return submit(via, (dkv_request){.op = op, .level = level, .key = dkv_slice_of(key)});
}

/* The new nodes reach only one old member, and slowly. */
static void slow_down(void) {
    for (uint16_t i = OLD; i < MACHINES; i++) {
        dkv_world_cut(world, i, 0);
        dkv_world_cut(world, i, 2);
        dkv_world_slow_path(world, i, 1, &(dkv_path){.latency = {300000, 300000, false}});
    }
}

/* They have clients from the start. */
static void check_that_new_nodes_serve_nothing(void) {
    uint64_t first = dkv_world_ops(world);
    for (uint16_t i = OLD; i < MACHINES; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    for (unsigned turn = 0; turn < 200; turn++) {
        uint16_t via = (uint16_t)(OLD + turn % (MACHINES - OLD));
        ask(via, DKV_OP_PUT, DKV_LEVEL_QUORUM);
        ask(via, DKV_OP_GET, DKV_LEVEL_ONE);
        pass(turn / 5);
    }
    for (uint64_t op = first; op < dkv_world_ops(world); op++)
        CHECK(await(op) != DKV_OK && await(op) != DKV_ERR_NOT_FOUND);
}

static void nodes_from_an_edited_list_serve_nothing(void) {
    for (int was_changed = 0; was_changed < 2; was_changed++) {
        begin(MACHINES - OLD);
        dkv_cluster_map *map = copy_map();
        map->replication = 2;
        if (was_changed) change(0, map);
        dkv_cluster_map_del(map);
        finish_change();
        slow_down();
        check_that_new_nodes_serve_nothing();
        for (uint16_t i = OLD; i < MACHINES; i++) CHECK(!dkv_world_is_running(world, i));
        dkv_world_del(world);
    }
}

static void nor_do_they_if_the_cluster_still_founds(void) {
    begin(MACHINES - OLD);
    found(OLD - 1);
    pass(1000);
    check_that_new_nodes_serve_nothing();
    CHECK(await(ask(0, DKV_OP_PUT, DKV_LEVEL_QUORUM)) == DKV_OK);
    dkv_world_del(world);
}

static void nor_do_they_while_it_hangs(void) {
    begin(MACHINES - OLD);
    for (uint16_t i = 0; i < OLD; i++) dkv_world_pause(world, i);
    check_that_new_nodes_serve_nothing();
    dkv_world_del(world);
}

static void a_new_cluster_starts_without_one_member(void) {
    for (int is_off = 0; is_off < 2; is_off++) {
        begin(0);
        found(MACHINES - 1);
        if (is_off) dkv_world_power_cut(world, MACHINES - 1);
        int64_t begun_ns = dkv_world_now(world);
        for (uint16_t i = 0; i < MACHINES - 1; i++) ask(i, DKV_OP_PUT, DKV_LEVEL_QUORUM);
        for (uint64_t op = 0; op < dkv_world_ops(world); op++) CHECK(await(op) == DKV_OK);
        /* Half a second is for the leases that the missing member might have. */
        CHECK(dkv_world_now(world) - begun_ns < (is_off ? 1500 : 600) * MS);
        dkv_world_del(world);
    }
}

static const check_test tests[] = {
    CHECK_TEST(nodes_from_an_edited_list_serve_nothing),
    CHECK_TEST(nor_do_they_if_the_cluster_still_founds),
    CHECK_TEST(nor_do_they_while_it_hangs),
    CHECK_TEST(a_new_cluster_starts_without_one_member),
};
CHECK_MAIN(tests)
