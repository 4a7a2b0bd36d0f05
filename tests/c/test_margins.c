/* The room of stores during and after a change (heal/margin.h, store/moves.h). */
#include "base/plant.h"
#include "change_world.h"
#include "node/internal.h"
#include "store/store_impl.h"

#define N_VALUES 600u
#define VALUE_BYTES 8000u
#define ALL_BYTES ((uint64_t)N_VALUES * (VALUE_BYTES + 120)) /* with headers and catalogs */

typedef enum shape { STRINGS, LISTS } shape;

static void pass(unsigned ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static void store_values(shape kind, unsigned n) {
    static const uint8_t value[VALUE_BYTES];
    for (unsigned i = 0; i < N_VALUES; i += N_VALUES / n) {
        char name[16];
        snprintf(name, sizeof name, "%u", kind == LISTS ? i / 30 : i);
        dkv_slice words[] = {dkv_slice_of("RPUSH"), dkv_slice_of(name), {value, sizeof value}};
        dkv_buf list = {0};
        CHECK(dkv_commands_add(&list, (dkv_args){words, 3}) == DKV_OK);
        dkv_request put = {.op = DKV_OP_PUT, .key = words[1], .value = words[2]};
        dkv_request push = {
            .op = DKV_OP_COMMAND, .key = words[1], .commands = dkv_buf_slice(&list)};
        CHECK(!await(submit(0, kind == LISTS ? push : put)));
        dkv_buf_free(&list);
    }
    pass(1000);
}

static void begin(uint16_t members, uint16_t spares, shape kind) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world_segment_bytes = 256u << 10;
    setup((uint16_t)(members + spares), spares, 3);
    store_values(kind, N_VALUES);
}

static dkv_store_stats stats_of(uint16_t node) {
    dkv_store_stats stats;
    dkv_store_stats_get(dkv_world_node(world, node)->store, &stats);
    return stats;
}

/* From now on, the running node refuses values when it has so many percent of all data. */
static void limit_disk(uint16_t node, unsigned percent) {
    dkv_store *store = dkv_world_node(world, node)->store;
    uint64_t other_bytes = 2 * DKV_META_STRIDE + 4 * store->space.unit_bytes;
    dkv_world_tell_space(world, node, true);
    dkv_world_capacity(world, node, other_bytes + ALL_BYTES * percent / 100);
    dkv_store_ask_space(store);
}

/* The last members leave, and the first spare machines join. */
static void begin_change(uint16_t leaving, uint16_t joining) {
    dkv_cluster_map *map = copy_map();
    uint16_t n = (uint16_t)map->n_members;
    for (uint16_t m = n - leaving; m < n; m++) {
        map->members[m].leaves = true;
        map->members[m].lost = !dkv_world_is_running(world, m);
    }
    for (uint16_t m = n; m < n + joining; m++) add(map, m);
    change(0, map);
    for (uint16_t m = n; m < n + joining; m++) CHECK(dkv_world_start(world, m) == DKV_OK);
    dkv_cluster_map_del(map);
}

static void check_waits(void) {
    pass(40000);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_FILLS);
    for (unsigned key = 0; key < 15; key++) CHECK(!run_op(DKV_OP_PUT, key, 1, DKV_LEVEL_ALL)->err);
}

static void check_ends(void) {
    pass(40000);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
}

static void a_move_waits_and_leaves_room_for_clients(void) {
    for (shape kind = STRINGS; kind <= LISTS; kind++) {
        begin(6, 0, kind);
        limit_disk(0, 90);
        begin_change(3, 0);
        check_waits();
        limit_disk(0, 200);
        check_ends();
        dkv_world_del(world);
    }
}

static void so_it_does_in_an_index_and_can_be_cancelled(void) {
    begin(6, 0, STRINGS);
    /* An index grows by whole leaves, so the margin must have room for several. */
    for (unsigned key = 100; key < 6100; key++)
        CHECK(!run_op(DKV_OP_PUT, key, 1, DKV_LEVEL_ALL)->err);
    dkv_world_limit_index(world, 0, 230000);
    begin_change(3, 0);
    check_waits();
    change(0, NULL);
    check_ends();
    CHECK(dkv_world_map(world)->n_members == 6);
    dkv_world_del(world);
}

static void new_replicas_do_not_fill_each_other(void) {
    begin(3, 3, STRINGS);
    begin_change(3, 3);
    limit_disk(3, 50);
    check_waits();
    dkv_world_del(world);
}

static void dead_records_make_way_for_a_move(void) {
    begin(4, 0, STRINGS);
    store_values(STRINGS, N_VALUES / 3);
    limit_disk(0, 115);
    begin_change(1, 0);
    check_ends();
    dkv_world_del(world);
}

static void a_dead_node_is_removed_or_replaced_with_little_room(void) {
    for (uint16_t heirs = 0; heirs <= 1; heirs++) {
        begin(4 - heirs, heirs, STRINGS);
        dkv_world_kill(world, 3 - heirs);
        limit_disk(0, 103);
        begin_change(1, heirs);
        if (heirs) limit_disk(3, 101);
        check_ends();
        dkv_world_del(world);
    }
}

/* No client writes meanwhile. A nearly full node even goes on after a crash. */
static void old_nodes_give_their_space_back(void) {
    for (shape kind = STRINGS; kind <= LISTS; kind++) {
        begin(3, 1, kind);
        if (kind == STRINGS) limit_disk(0, 105);
        uint64_t records = stats_of(0).records;
        begin_change(0, 1);
        if (kind == STRINGS) {
            while (stats_of(0).records == records) pass(1);
            pass(10);
            dkv_world_kill(world, 0);
            CHECK(dkv_world_start(world, 0) == DKV_OK);
        }
        check_ends();
        for (uint16_t m = 0; m < 3; m++)
            CHECK(stats_of(m).log_bytes < stats_of(m).live_bytes * 11 / 10);
        dkv_world_del(world);
    }
}

/* Every write of a client waits until the copies before it in the log are on the disk. */
static void compaction_does_not_run_ahead_of_a_slow_disk(void) {
    begin(3, 1, STRINGS);
    dkv_world_slow_disk(world, 0, 20000, 2000000);
    begin_change(0, 1);
    const dkv_store *store = dkv_world_node(world, 0)->store;
    for (unsigned ms = 0; ms < 30000; ms += 10) {
        pass(10);
        CHECK(dkv_append_unconfirmed(&store->append) < UINT64_C(5) * DKV_MERGE_PIECE_BYTES);
    }
    CHECK(store->merge.merged_bytes > ALL_BYTES / 2);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_move_waits_and_leaves_room_for_clients),
    CHECK_TEST(so_it_does_in_an_index_and_can_be_cancelled),
    CHECK_TEST(new_replicas_do_not_fill_each_other),
    CHECK_TEST(dead_records_make_way_for_a_move),
    CHECK_TEST(a_dead_node_is_removed_or_replaced_with_little_room),
    CHECK_TEST(old_nodes_give_their_space_back),
    CHECK_TEST(compaction_does_not_run_ahead_of_a_slow_disk),
};

CHECK_MAIN(tests)
