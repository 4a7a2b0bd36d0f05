/* Producers wait while a cache frees the disk (rule 11 of coordinator/outcome/caches.h). */
#include "base/plant.h"
#include "change_world.h"
#include "coordinator/outcome/caches.h"
#include "store/usage.h"

#define SEGMENT_BYTES 131072u
#define UNIT_BYTES (SEGMENT_BYTES / 8 * 9ull) /* see store/space.h */
#define CACHED 2000u
#define CACHED_BYTES 500u
#define JOB_BYTES 16000u

static uint64_t send_put(uint8_t database, unsigned i, size_t bytes, dkv_level level) {
    static const uint8_t zeros[JOB_BYTES];
    char key[16];
    snprintf(key, sizeof key, "%u", i);
    return submit(0, (dkv_request){.op = DKV_OP_PUT,
                                   .level = level,
                                   .database = database,
                                   .key = dkv_slice_of(key),
                                   .value = {zeros, bytes}});
}

static int put(uint8_t database, unsigned i, size_t bytes, dkv_level level) {
    return await(send_put(database, i, bytes, level));
}

static dkv_store *store_at(uint16_t node) {
    return dkv_node_store(dkv_world_node(world, node));
}

/* Database 1 is a cache of about eight units, far below its budget. */
static void setup_cache(uint8_t nodes) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world_segment_bytes = SEGMENT_BYTES;
    setup(nodes, 0, nodes);
    CHECK(!await(send_setting(0, "cache-1", "100000000")));
    for (unsigned i = 0; i < CACHED; i++) CHECK(!put(1, i, CACHED_BYTES, DKV_LEVEL_ALL));
}

static void leave_free(uint16_t node, unsigned units) {
    dkv_world_tell_space(world, node, true);
    dkv_world_capacity(world, node, dkv_world_disk_bytes(world, node) + units * UNIT_BYTES);
    dkv_store_ask_space(store_at(node));
}

/* The jobs take nine units, and only four are free for them. */
static void a_producer_does_not_outrun_the_cache(void) {
    for (uint8_t nodes = 1; nodes <= 3; nodes += 2) {
        setup_cache(nodes);
        for (uint16_t i = nodes / 2; i < nodes; i++) leave_free(i, 8);
        for (unsigned i = 0; i < 9 * UNIT_BYTES / JOB_BYTES; i++)
            CHECK(!put(0, i, JOB_BYTES, DKV_LEVEL_ALL));
        CHECK(dkv_store_values(store_at(0), 1) < CACHED / 2);
        dkv_world_del(world);
    }
}

static uint32_t n_waiting(void) {
    dkv_node_status status;
    dkv_node_status_get(dkv_world_node(world, 0), &status);
    return status.cache_waiters;
}

/* The pipeline takes three units, and comes when throttling begins, with two left for it. */
static void a_pipeline_waits_and_a_small_write_passes(void) {
    setup_cache(1);
    leave_free(0, 6);
    for (unsigned i = 0; i < 3; i++) CHECK(!put(0, 0, 1000, DKV_LEVEL_ALL));
    uint64_t ops[3 * UNIT_BYTES / 1000];
    const unsigned n = sizeof ops / sizeof *ops;
    for (unsigned i = 0; i < n; i++) ops[i] = send_put(0, i, 1000, DKV_LEVEL_ALL);
    CHECK(dkv_world_run_for(world, 2 * MS) == DKV_OK);
    CHECK(!put(0, n, 1, DKV_LEVEL_ALL) && n_waiting() > n / 2);
    for (unsigned i = 0; i < n; i++) CHECK(!await(ops[i]));
    dkv_world_del(world);
}

static void check_that_no_put_waits(dkv_level level) {
    for (unsigned i = 0; i < 20; i++) {
        uint64_t op = send_put(0, i, 4000, level);
        CHECK(dkv_world_run_for(world, 2 * MS) == DKV_OK);
        CHECK(!n_waiting() && !await(op));
    }
}

static void nobody_waits_for_a_spare_node(void) {
    setup_cache(3);
    leave_free(2, 5);
    check_that_no_put_waits(DKV_LEVEL_QUORUM);
    CHECK(dkv_store_values(store_at(0), 1) < CACHED);
    dkv_world_del(world);
}

static void nobody_waits_for_evictions_without_a_majority(void) {
    setup_cache(2);
    dkv_world_kill(world, 1);
    CHECK(!put(0, 0, 1, DKV_LEVEL_ONE));
    leave_free(0, 5);
    CHECK(!put(0, 0, 1, DKV_LEVEL_ONE)); /* wakes the node */
    CHECK(dkv_world_run_for(world, 2 * MS * DKV_EVICT_STUCK_MS) == DKV_OK);
    check_that_no_put_waits(DKV_LEVEL_ONE);
    CHECK(dkv_store_disk_for_caches(store_at(0), 0) == DKV_CACHES_FAIL);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_producer_does_not_outrun_the_cache),
    CHECK_TEST(a_pipeline_waits_and_a_small_write_passes),
    CHECK_TEST(nobody_waits_for_a_spare_node),
    CHECK_TEST(nobody_waits_for_evictions_without_a_majority),
};

CHECK_MAIN(tests)
