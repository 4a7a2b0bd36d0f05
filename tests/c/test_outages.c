/* What Redis clients notice of one failing node, in simulated time (campaign/drills/one_fault.h),
 * and that the short timers do no harm to clusters without such a node. */
#include "base/plant.h"
#include "campaign/drills/one_fault.h"
#include "campaign/workloads/scripts.h"
#include "check.h"

static dkv_world *world;

static void setup(unsigned n_nodes, unsigned run) {
    dkv_cluster_map *map;
    CHECK(!dkv_plant_choose(getenv("DKV_PLANT"))); /* see test_planted.py */
    CHECK(!dkv_cluster_map_new("test", 3, &map));
    for (unsigned i = 0; i < n_nodes; i++) {
        uint32_t indices[] = {0, 1, 2, 3, 4, 5, 6, 7};
        char id[16];
        snprintf(id, sizeof id, "n%u", i + 1);
        CHECK(!dkv_cluster_map_add(
            map, &(dkv_member){.id = id, .token_indices = indices, .n_token_indices = 8}));
    }
    dkv_world_options options = {.seed = 100 * check_seed + run, .map = map, .in_sync = true};
    options.run_script = dkv_scripts_imitate;
    options.segment_bytes = 65536; /* so that a full disk soon matters */
    CHECK(!dkv_world_new(&options, &world));
    dkv_cluster_map_del(map);
    CHECK(!dkv_world_run_for(world, 3000 * MS));
}

static void survive(dkv_outage outage) {
    int err = 0;
    dkv_violation violation = {0};
    uint64_t seed = dkv_world_seed(world);
    dkv_drill s = {
        .world = world, .rand = {seed}, .number = (unsigned)seed, .err = &err, .out = &violation};
    dkv_drill_outage(&s, outage);
    if (s.is_over) printf("world %u, op %d: %s\n", s.number, (int)violation.ops[0], violation.text);
    dkv_world_del(world);
    CHECK(!s.is_over);
}

static void a_hung_home_goes_unnoticed(void) {
    setup(3, 0);
    survive((dkv_outage){.kind = DKV_OUTAGE_HUNG});
}

static void no_fault_of_a_home_is_noticed(void) {
    for (unsigned run = 0; run < 2 * DKV_OUTAGE_NONE; run += check_stride()) {
        setup(run % 2 ? 5 : 3, run);
        survive((dkv_outage){.kind = (dkv_outage_kind)(run / 2)});
    }
}

static void overload_causes_no_error(void) {
    for (unsigned run = 0; run < 4; run += check_stride()) {
        setup(run % 2 ? 5 : 3, run);
        survive((dkv_outage){.kind = DKV_OUTAGE_STALLS, .is_untimed = true});
    }
}

static void round_trips_of_40_ms_cause_no_error(void) {
    setup(3, 0);
    dkv_world_set_net(world, &(dkv_net_options){.latency = {.low_us = 20000, .high_us = 20000}});
    survive((dkv_outage){.kind = DKV_OUTAGE_NONE, .is_untimed = true});
}

static void clocks_may_differ_by_400_ms(void) {
    for (unsigned run = 0; run < 6; run += check_stride()) {
        setup(3, run);
        dkv_world_skew(world, (uint16_t)(run / 2), run % 2 ? 400 : -400);
        survive((dkv_outage){.kind = DKV_OUTAGE_HUNG});
    }
}

static void a_hundred_busy_nodes_cause_no_error(void) {
    setup(100, 0);
    for (uint16_t m = 0; m < 100; m++) dkv_world_slow_cpu(world, m, 500);
    survive((dkv_outage){.kind = DKV_OUTAGE_HUNG, .is_untimed = true});
}

static const check_test tests[] = {
    CHECK_TEST(a_hung_home_goes_unnoticed),
    CHECK_SLOW_TEST(no_fault_of_a_home_is_noticed),
    CHECK_SLOW_TEST(overload_causes_no_error),
    CHECK_SLOW_TEST(round_trips_of_40_ms_cause_no_error),
    CHECK_SLOW_TEST(clocks_may_differ_by_400_ms),
    CHECK_SLOW_TEST(a_hundred_busy_nodes_cause_no_error),
};

CHECK_MAIN(tests)
