/* The time of a cluster that has had, or has, a single member (csrc/core/member/clocks.c). */
#include <stdlib.h>

#include "base/plant.h"
#include "change_world.h"

#define HOUR_MS 3600000

/* Whether new writes get their versions by a clock that is `ahead_ms` fast. */
static bool writes_by_clock(uint64_t ahead_ms) {
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    uint64_t clock_ms = dkv_sim_true_ms(dkv_world_now(world)) + ahead_ms;
    const dkv_sim_result *result = run_op(DKV_OP_PUT, KEYS, ++last_value, DKV_LEVEL_ALL);
    CHECK(result->err == DKV_OK);
    return llabs((int64_t)(dkv_hlc_ms(result->version.hlc) - clock_ms)) < 1000;
}

static void a_slow_clock_that_joins_does_not_count(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(2, 1, 1);
    dkv_cluster_map *map = copy_map();
    add(map, 1);
    change(0, map);
    dkv_world_skew(world, 1, -HOUR_MS);
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    finish_change();
    CHECK(writes_by_clock(0));
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Two nodes could not tell which clock is right, and worked with the earlier one. */
static void a_slow_clock_that_has_left_does_not_count(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup(2, 0, 1);
    for (uint16_t i = 0; i < 2; i++) dkv_world_kill(world, i);
    dkv_world_skew(world, 0, 2 * HOUR_MS);
    dkv_world_skew(world, 1, HOUR_MS);
    for (uint16_t i = 0; i < 2; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    dkv_cluster_map *map = copy_map();
    CHECK(dkv_cluster_map_remove(map, "n2") == DKV_OK);
    change(0, map);
    finish_change();
    CHECK(writes_by_clock(2 * HOUR_MS));
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static void use_session(void) {
    for (unsigned i = 0; i < 20; i++) {
        int64_t begun_ns = dkv_world_now(world);
        dkv_slice key = dkv_slice_of("session");
        CHECK(!await(submit(0, (dkv_request){.op = DKV_OP_PUT, .key = key, .ttl_ms = HOUR_MS})));
        CHECK(!await(submit(0, (dkv_request){.op = DKV_OP_GET, .key = key})));
        CHECK(dkv_world_now(world) < begun_ns + 100 * MS);
        CHECK(dkv_world_run_for(world, 200 * MS) == DKV_OK);
    }
}

/* The machines of the new members are off, so connections to them hang. */
static void keys_with_an_end_need_no_new_member(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup(3, 2, 1);
    dkv_cluster_map *map = copy_map();
    add(map, 1);
    add(map, 2);
    change(0, map);
    use_session();
    dkv_world_kill(world, 0);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    use_session();
    for (uint16_t i = 1; i < 3; i++) {
        CHECK(dkv_world_start(world, i) == DKV_OK);
        use_session();
    }
    finish_change();
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_slow_clock_that_joins_does_not_count),
    CHECK_TEST(a_slow_clock_that_has_left_does_not_count),
    CHECK_TEST(keys_with_an_end_need_no_new_member),
};

CHECK_MAIN(tests)
