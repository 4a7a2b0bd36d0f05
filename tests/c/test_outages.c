/* What Redis clients notice of one failing node, in simulated time (campaign/drills/one_fault.h),
 * and that the short timers do no harm to clusters without such a node. */
#include "outage_world.h"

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

/* Answers keep coming, and no round trip has been measured yet. */
static void a_home_on_slightly_slow_links_is_left_in_time(void) {
    for (unsigned run = 0; run < 4; run += check_stride()) {
        setup(5, run);
        survive((dkv_outage){DKV_OUTAGE_SLOW_LINKS, .delay_ms = 25u << run % 2, .is_early = true});
    }
}

/* A replica that still hears from the home passes the steps of others on to it. */
static void a_home_may_lose_its_links_one_by_one(void) {
    for (unsigned run = 0; run < 8; run += check_stride()) {
        setup(5, run);
        survive((dkv_outage){DKV_OUTAGE_CUT_OFF, .gap_ms = 100, .is_early = true});
    }
}

/* With such disks, two coordinators of a key would triple the latency. */
static void a_broken_link_makes_no_second_home(void) {
    for (unsigned run = 0; run < 8; run += check_stride()) {
        setup_with(
            3, 3,
            (dkv_world_options){
                .seed = 100 * check_seed + run, .net.latency.high_us = 200, .disk_max_us = 5000});
        survive((dkv_outage){.kind = DKV_OUTAGE_BROKEN_LINK});
    }
}

/* The next home can send no bundles. If its rounds read the disk, the latency may triple. */
static void a_hung_home_goes_unnoticed_with_slow_disks(void) {
    for (unsigned run = 0; run < 4; run += check_stride()) {
        setup_with(3, 3,
                   (dkv_world_options){.seed = 15 + run, .disk_max_us = 5000, .all_cache = true});
        survive((dkv_outage){.kind = DKV_OUTAGE_HUNG});
    }
}

/* In these worlds, the home waits twice for transactions that their entry nodes have taken back. */
static void a_home_that_returns_does_not_wait_long_for_confirmations(void) {
    setup_with(3, 3, (dkv_world_options){.seed = 168, .all_cache = true});
    survive((dkv_outage){.kind = DKV_OUTAGE_SLOW_LINKS});
    setup_with(5, 3, (dkv_world_options){.seed = 383, .all_cache = true});
    survive((dkv_outage){.kind = DKV_OUTAGE_CUT_OFF});
}

/* In this world, a replica that has never coordinated takes over from one end of the link. */
static void a_first_round_does_not_wait_for_a_broken_link(void) {
    setup_with(5, 4,
               (dkv_world_options){.seed = 60, .net.latency.high_us = 500, .disk_max_us = 5000});
    survive((dkv_outage){.kind = DKV_OUTAGE_BROKEN_LINK});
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
    CHECK_SLOW_TEST(a_home_on_slightly_slow_links_is_left_in_time),
    CHECK_SLOW_TEST(a_home_may_lose_its_links_one_by_one),
    CHECK_SLOW_TEST(a_broken_link_makes_no_second_home),
    CHECK_SLOW_TEST(a_hung_home_goes_unnoticed_with_slow_disks),
    CHECK_SLOW_TEST(a_home_that_returns_does_not_wait_long_for_confirmations),
    CHECK_SLOW_TEST(a_first_round_does_not_wait_for_a_broken_link),
    CHECK_SLOW_TEST(overload_causes_no_error),
    CHECK_SLOW_TEST(round_trips_of_40_ms_cause_no_error),
    CHECK_SLOW_TEST(clocks_may_differ_by_400_ms),
    CHECK_SLOW_TEST(a_hundred_busy_nodes_cause_no_error),
};

CHECK_MAIN(tests)
