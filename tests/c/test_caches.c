/* Caches in cases that the drills of campaigns lack (csrc/core/coordinator/outcome/caches.h). */
#include "base/plant.h"
#include "change_world.h"
#include "coordinator/outcome/caches.h"
#include "model/commands.h"
#include "store/index.h"
#include "store/usage.h"

#define ITEM_BYTES 1000u

static const dkv_sim_result *run_words(uint8_t database, const char *const *words) {
    dkv_slice at[8];
    dkv_buf list = {0};
    uint64_t op;
    size_t n = 0;
    for (; words[n]; n++) at[n] = dkv_slice_of(words[n]);
    CHECK(dkv_commands_add(&list, (dkv_args){at, n}) == DKV_OK);
    dkv_request request = {.op = DKV_OP_COMMAND,
                           .level = DKV_LEVEL_ALL,
                           .database = database,
                           .key = at[1],
                           .commands = dkv_buf_slice(&list)};
    CHECK(dkv_world_submit(world, 0, 0, &request, &op) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
    dkv_buf_free(&list);
    return &dkv_world_op(world, op)->result;
}

#define RUN(database, ...) run_words((database), (const char *const[]){__VA_ARGS__, NULL})

static const dkv_sim_result *declare(const char *budget) {
    return RUN(DKV_DATABASE_RESERVED, "HMSET", "settings", "cache-1", budget);
}

static const char *item(unsigned i) {
    static char text[ITEM_BYTES + 1];
    snprintf(text, sizeof text, "%0*u", (int)ITEM_BYTES, i);
    return text;
}

static const char *name_of(unsigned i) {
    static char text[16];
    snprintf(text, sizeof text, "%u", i);
    return text;
}

static dkv_usage usage(uint8_t database) {
    return dkv_store_usage(dkv_node_store(dkv_world_node(world, 0)), database);
}

static void pass(unsigned ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static void no_cache_is_declared_below_level_4(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    earlier_release = 1u << 2;
    earlier_level = 3;
    setup(3, 0, 3);
    earlier_release = earlier_level = 0;
    CHECK(!RUN(1, "SET", "key", "value")->err);
    CHECK(declare("1")->reason == DKV_REASON_FEATURE_LEVEL);
    dkv_world_del(world);
}

static void a_database_uses_the_same_bytes_after_a_start(void) {
    setup(3, 0, 3);
    for (unsigned i = 0; i < 50; i++) {
        CHECK(!RUN(1, "RPUSH", "list", item(i))->err && !RUN(1, "SET", "string", item(i))->err);
    }
    uint64_t bytes = usage(1).bytes;
    CHECK(bytes / ITEM_BYTES >= 51 && bytes / ITEM_BYTES < 54 && !usage(0).bytes);
    for (unsigned is_clean = 0; is_clean < 2; is_clean++) {
        if (is_clean) CHECK(dkv_world_stop(world, 0) == DKV_OK);
        dkv_world_kill(world, 0);
        CHECK(dkv_world_start(world, 0) == DKV_OK);
        pass(3000);
        CHECK(usage(1).bytes == bytes);
    }
    CHECK(!RUN(1, "DEL", "list")->err && !RUN(1, "DEL", "string")->err);
    CHECK(!usage(1).bytes && !usage(1).entries);
    dkv_world_del(world);
}

static void the_dead_pages_of_a_busy_hash_displace_nothing(void) {
    setup(3, 0, 3);
    CHECK(!declare("60000")->err && !RUN(1, "SET", "oldest", "value")->err);
    for (unsigned i = 0; i < 400; i++)
        CHECK(!RUN(1, "HSET", "hash", name_of(i % 40), item(i))->err);
    pass(1000);
    CHECK(dkv_store_values(dkv_node_store(dkv_world_node(world, 0)), 1) == 2);
    dkv_world_del(world);
}

/* The live entries take less than half of the index, and more with the tombstones. */
static void swept_pages_of_another_database_displace_nothing(void) {
    setup(3, 0, 3);
    CHECK(!declare("60000")->err && !RUN(1, "SET", "cached", "value")->err);
    for (unsigned i = 0; i < 200; i++)
        CHECK(!RUN(0, "HSET", "hash", name_of(i % 40), item(i))->err);
    pass(30000);
    const dkv_store *store = dkv_node_store(dkv_world_node(world, 0));
    uint64_t half = dkv_store_index_entries(store) + 4;
    for (uint16_t i = 0; i < 3; i++)
        dkv_world_limit_index(world, i, 2 * half * DKV_INDEX_ENTRY_BYTES_MAX);
    for (unsigned i = 0; i < 10; i++)
        CHECK(!RUN(0, "SET", name_of(i), "1")->err && !RUN(0, "DEL", name_of(i))->err);
    pass(2000);
    CHECK(dkv_store_values(store, 1) == 1);
    dkv_world_del(world);
}

static void expired_values_make_room_and_do_not_count_as_evicted(void) {
    setup(3, 0, 3);
    for (unsigned i = 0; i < 40; i++) CHECK(!RUN(1, "SET", name_of(i), item(i), "PX", "100")->err);
    pass(2000);
    CHECK(usage(1).entries == 40 && !declare("10000")->err);
    pass(2000);
    CHECK(usage(1).bytes <= 10000);
    for (uint16_t i = 0; i < 3; i++) CHECK(!dkv_node_cache(dkv_world_node(world, i), 1).evicted);
    dkv_world_del(world);
}

static void only_so_many_writes_wait_for_a_cache(void) {
    setup(3, 0, 3);
    CHECK(!declare("10000")->err);
    pass(1000);
    uint64_t first = 0, op = 0, busy = 0;
    for (unsigned i = 0; i < DKV_CACHE_WAITERS_MAX + 2000; i++) {
        dkv_request put = {.op = DKV_OP_PUT,
                           .database = 1,
                           .key = dkv_slice_of(name_of(i)),
                           .value = dkv_slice_of(item(i))};
        CHECK(dkv_world_submit(world, 0, 0, &put, i ? &op : &first) == DKV_OK);
    }
    CHECK(!RUN(0, "RPUSH", "queue", "job")->err);
    pass(20);
    for (; first <= op; first++) busy += dkv_world_op(world, first)->result.err == DKV_ERR_BUSY;
    CHECK(busy > 0 && busy <= 2000);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(only_so_many_writes_wait_for_a_cache),
    CHECK_TEST(no_cache_is_declared_below_level_4),
    CHECK_TEST(a_database_uses_the_same_bytes_after_a_start),
    CHECK_TEST(the_dead_pages_of_a_busy_hash_displace_nothing),
    CHECK_TEST(swept_pages_of_another_database_displace_nothing),
    CHECK_TEST(expired_values_make_room_and_do_not_count_as_evicted),
};

CHECK_MAIN(tests)
