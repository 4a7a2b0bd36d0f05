/* One full node is no worse than a dead one (rules 7 and 8 of coordinator/outcome/caches.h).
 */
#include "base/plant.h"
#include "change_world.h"
#include "coordinator/cleanup/spare.h"
#include "model/commands.h"
#include "store/index.h"

#define CACHED 10u
#define OTHERS 200u

typedef enum shortage { DISK, INDEX, SHORTAGES } shortage;

static int outcome(uint16_t via, dkv_request request) {
    uint64_t op;
    request.level = DKV_LEVEL_QUORUM;
    CHECK(dkv_world_submit(world, 0, via, &request, &op) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
    return dkv_world_op(world, op)->result.err;
}

static int on_key(uint16_t via, dkv_op op, uint8_t database, unsigned i) {
    char key[16];
    snprintf(key, sizeof key, "%u", i);
    dkv_request request = {.op = op, .database = database, .key = dkv_slice_of(key)};
    if (op == DKV_OP_PUT) request.value = dkv_slice_of("1");
    if (op == DKV_OP_INCREMENT) request.by = 1;
    return outcome(via, request);
}

static void pass(unsigned ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static dkv_store *store_at(uint16_t node) {
    return dkv_node_store(dkv_world_node(world, node));
}

/* Database 1 is a cache with `cached` keys. */
static void setup_cache(uint16_t nodes, uint8_t copies, unsigned cached) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(nodes, 0, copies);
    dkv_slice words[] = {dkv_slice_of("HMSET"), dkv_slice_of("settings"), dkv_slice_of("cache-1"),
                         dkv_slice_of("1000000")};
    dkv_buf list = {0};
    CHECK(dkv_commands_add(&list, (dkv_args){words, 4}) == DKV_OK);
    CHECK(!outcome(0, (dkv_request){.op = DKV_OP_COMMAND,
                                    .database = DKV_DATABASE_RESERVED,
                                    .key = words[1],
                                    .commands = dkv_buf_slice(&list)}));
    dkv_buf_free(&list);
    for (unsigned i = 0; i < cached; i++) CHECK(!on_key(0, DKV_OP_PUT, 1, i));
    for (unsigned i = 0; i < OTHERS; i++) CHECK(!on_key(0, DKV_OP_PUT, 0, i));
    pass(1000);
}

static void fill_node(uint16_t node, shortage what) {
    if (what == INDEX) {
        dkv_node_status status;
        dkv_node_status_get(dkv_world_node(world, node), &status);
        dkv_world_limit_index(world, node, status.store.index_used_bytes);
    } else {
        dkv_world_tell_space(world, node, true);
        dkv_world_capacity(world, node, dkv_world_disk_bytes(world, node) + 1);
        dkv_store_ask_space(store_at(node));
    }
    CHECK(!on_key(node, DKV_OP_GET, 0, 0)); /* wakes the node */
    pass(3000);
}

static void one_full_node_costs_no_key_and_no_write(void) {
    for (uint16_t nodes = 3; nodes <= 5; nodes += 2) {
        for (unsigned turn = 0; turn < 3 * SHORTAGES; turn++) {
            uint16_t full = (uint16_t)(turn / SHORTAGES);
            setup_cache(nodes, 3, CACHED);
            fill_node(full, (shortage)(turn % SHORTAGES));
            for (unsigned i = OTHERS; i < OTHERS + 40; i++) {
                uint16_t via = (uint16_t)((full + 1 + i % (nodes - 1u)) % nodes);
                uint8_t database = i % 5 == 0;
                CHECK(!on_key(via, DKV_OP_INCREMENT, database, i));
                CHECK(!on_key(via, DKV_OP_PUT, database, i));
            }
            pass(3000);
            for (unsigned i = 0; i < CACHED; i++) CHECK(!on_key(0, DKV_OP_GET, 1, i));
            dkv_world_del(world);
        }
    }
}

static void a_node_that_was_away_passes_nothing_to_a_full_one(void) {
    for (unsigned turn = 0; turn < 6 * SHORTAGES; turn++) {
        uint16_t full = (uint16_t)(turn % 3), away = (uint16_t)((full + 1 + turn / 3 % 2) % 3);
        setup_cache(3, 3, CACHED);
        dkv_world_pause(world, away);
        for (unsigned i = 0; i < 4; i++, pass(500)) CHECK(!on_key(full, DKV_OP_PUT, 0, i));
        dkv_world_resume(world, away);
        pass(1000);
        fill_node(full, (shortage)(turn / 6));
        for (unsigned i = OTHERS; i < OTHERS + 12; i++)
            CHECK(!on_key((uint16_t)(i % 3), DKV_OP_INCREMENT, 0, i));
        dkv_world_del(world);
    }
}

/* The live keys take a little more than half of the index. */
static void shorten_index(uint16_t node, unsigned surplus) {
    uint64_t half = dkv_store_index_entries(store_at(node)) - surplus;
    dkv_world_limit_index(world, node, 2 * half * DKV_INDEX_ENTRY_BYTES_MAX);
    CHECK(!on_key(node, DKV_OP_GET, 0, 0));
    pass(3000);
}

static uint64_t n_cached(void) {
    return dkv_store_values(store_at(0), 1);
}

static void caches_give_way_to_a_second_short_node(void) {
    setup_cache(3, 3, CACHED);
    shorten_index(0, 2 * CACHED);
    CHECK(n_cached() == CACHED);
    shorten_index(1, 2 * CACHED);
    CHECK(n_cached() == 0);
    dkv_world_del(world);
}

static void caches_give_way_when_another_node_stays_down(void) {
    setup_cache(3, 3, CACHED);
    shorten_index(0, 2 * CACHED);
    dkv_world_kill(world, 2);
    pass(DKV_SPARE_DOWN_MS - 5000);
    CHECK(n_cached() == CACHED);
    pass(15000);
    CHECK(n_cached() == 0);
    dkv_world_del(world);
}

static void an_outage_during_an_earlier_shortage_does_not_count(void) {
    setup_cache(3, 3, CACHED);
    for (int turn = 0; turn < 2; turn++) {
        dkv_world_kill(world, 2);
        CHECK(!on_key(0, DKV_OP_PUT, 0, 0));
        pass(1000);
        shorten_index(0, 2 * CACHED);
        CHECK(n_cached() == CACHED);
        dkv_world_limit_index(world, 0, 0);
        pass(1000);
        CHECK(dkv_world_start(world, 2) == DKV_OK);
        pass(DKV_SPARE_DOWN_MS);
    }
    dkv_world_del(world);
}

static void no_node_is_spare_with_two_copies_or_below_level_5(void) {
    for (uint8_t copies = 2; copies <= 3; copies++) {
        earlier_release = copies == 3 ? 1u << 2 : 0;
        earlier_level = 4;
        setup_cache(copies, copies, CACHED);
        earlier_release = earlier_level = 0;
        shorten_index(0, 2 * CACHED);
        CHECK(n_cached() == 0);
        dkv_world_del(world);
    }
}

static void a_spare_node_keeps_caches_to_a_quarter(void) {
    setup_cache(3, 3, OTHERS);
    shorten_index(0, OTHERS - 40);
    uint64_t quarter = (OTHERS + 40) / 2;
    CHECK(n_cached() <= quarter + 1 && n_cached() >= quarter - 5);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(one_full_node_costs_no_key_and_no_write),
    CHECK_TEST(a_node_that_was_away_passes_nothing_to_a_full_one),
    CHECK_TEST(caches_give_way_to_a_second_short_node),
    CHECK_TEST(caches_give_way_when_another_node_stays_down),
    CHECK_TEST(an_outage_during_an_earlier_shortage_does_not_count),
    CHECK_TEST(no_node_is_spare_with_two_copies_or_below_level_5),
    CHECK_TEST(a_spare_node_keeps_caches_to_a_quarter),
};

CHECK_MAIN(tests)
