/* A write in many parts (transaction/scaffold.h), while one replica is slow. */
#include "change_world.h"
#include "node/internal.h"
#include "store/usage.h"

#define SLOW 2
#define DELAY_US 75000u /* too short to make it a suspect */

/* Stores 12 MB, as the Redis port would. A wait for each part would take several seconds. */
static void check_long_write(void) {
    dkv_slice words[] = {dkv_slice_of("SETBIT"), dkv_slice_of("bits"), dkv_slice_of("100000000"),
                         dkv_slice_of("1")};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){words, 4}));
    int64_t begun_ns = dkv_world_now(world);
    CHECK(!await(submit(0, (dkv_request){.op = DKV_OP_TRANSACTION,
                                         .key = words[1],
                                         .commands = dkv_buf_slice(&list),
                                         .peer.weight = DKV_WEIGHT_HEAVY,
                                         .timeout_ms = 60000,
                                         .awaits_all = true,
                                         .peer.awaits_briefly = true})));
    CHECK(dkv_world_now(world) - begun_ns < 2000 * MS);
    CHECK(!dkv_world_run_for(world, 60000 * MS));
    CHECK(dkv_store_usage(dkv_node_store(dkv_world_node(world, SLOW)), 0).bytes > 12500000);
    dkv_buf_free(&list);
    dkv_world_del(world);
}

static void a_slow_disk_catches_up_after_the_reply(void) {
    setup(3, 0, 3);
    dkv_world_slow_disk(world, SLOW, 4 * DELAY_US, 0);
    check_long_write();
}

static void a_replica_on_slow_links_catches_up_after_the_reply(void) {
    const dkv_path path = {.latency = {.low_us = DELAY_US, .high_us = DELAY_US}};
    setup(3, 0, 3);
    for (uint16_t i = 0; i < SLOW; i++) {
        dkv_world_slow_path(world, i, SLOW, &path);
        dkv_world_slow_path(world, SLOW, i, &path);
    }
    check_long_write();
}

static const check_test tests[] = {
    CHECK_TEST(a_slow_disk_catches_up_after_the_reply),
    CHECK_TEST(a_replica_on_slow_links_catches_up_after_the_reply),
};
CHECK_MAIN(tests)
