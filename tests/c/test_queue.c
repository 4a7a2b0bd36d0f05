/* A queue in a simulated cluster: each item is a key that is put, read and deleted. Deletions are
 * forgotten while this goes on, so the cluster needs no more memory and no more disk space than in
 * the first minutes.
 *
 * By default there are 10 items per second for 20 minutes. `test_queue --runs 10000` lets a
 * thousand items per second pass for an hour. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "check.h"
#include "sim/world.h"

#define MS 1000000LL
#define MINUTE (60000 * MS)

static dkv_world *world;
static uint16_t n_nodes;

static void setup(uint16_t nodes, uint32_t segment_bytes) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("queue", 3, &map) == DKV_OK);
    n_nodes = nodes;
    for (unsigned i = 0; i < nodes; i++) {
        char id[8];
        snprintf(id, sizeof id, "n%u", i + 1);
        CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = id}) == DKV_OK);
    }
    dkv_world_options options = {.seed = check_seed, .map = map, .in_sync = true, .relays = true};
    options.segment_bytes = segment_bytes;
    options.loop_max_us = 1000;
    CHECK(dkv_world_new(&options, &world) == DKV_OK);
    dkv_cluster_map_del(map);
}

/* Submits one operation on item `i`, and returns its number. */
static uint64_t submit(dkv_op op, uint64_t i) {
    static const uint8_t value[100];
    char key[32];
    uint64_t number;
    snprintf(key, sizeof key, "item %" PRIu64, i);
    dkv_request request = {.op = op, .key = dkv_slice_of(key)};
    if (op == DKV_OP_PUT) request.value = (dkv_slice){value, sizeof value};
    CHECK(dkv_world_submit(world, (uint32_t)(i % 8), DKV_SIM_ANY, &request, &number) == DKV_OK);
    return number;
}

/* Lets `items` pass within a minute. All operations must succeed. */
static void pass_minute(uint64_t first, uint64_t items) {
    int64_t since = dkv_world_now(world);
    uint64_t from = dkv_world_ops(world);
    for (uint64_t i = 0; i < items + 2; i++) {
        if (i < items) submit(DKV_OP_PUT, first + i);
        if (i && i <= items) submit(DKV_OP_GET, first + i - 1);
        if (i > 1) submit(DKV_OP_DELETE, first + i - 2);
        int64_t next = since + (int64_t)(i + 1) * MINUTE / (int64_t)(items + 2);
        CHECK(dkv_world_run_for(world, next - dkv_world_now(world)) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK); /* until the last one is done */
    for (uint64_t op = from; op < dkv_world_ops(world); op++) {
        CHECK(dkv_world_op(world, op)->result.err == DKV_OK);
    }
    dkv_world_forget_ops(world);
}

/* The largest log and index of any node. */
static void measure(uint64_t *log, uint64_t *index, uint64_t *records) {
    *log = *index = *records = 0;
    for (uint16_t i = 0; i < n_nodes; i++) {
        dkv_node_status status;
        dkv_node_status_get(dkv_world_node(world, i), &status);
        if (status.store.log_bytes > *log) *log = status.store.log_bytes;
        if (status.store.index_bytes > *index) *index = status.store.index_bytes;
        if (status.store.records > *records) *records = status.store.records;
    }
}

static void queue_needs_constant_space(void) {
    bool is_long = check_runs >= 10000;
    uint64_t each = 60ull * check_runs / 10, log, index, records, most_log = 0, most_index = 0;
    setup(3, is_long ? 64u << 20 : 64u << 10);
    for (unsigned minute = 1; minute <= (is_long ? 60 : 20); minute++) {
        pass_minute(minute * each, each);
        measure(&log, &index, &records);
        if (is_long) {
            printf("minute %u: %" PRIu64 " records, log %" PRIu64 " KB, index %" PRIu64 " KB\n",
                   minute, records, log / 1000, index / 1000);
            fflush(stdout);
        }
        CHECK(minute <= 10 || (log <= most_log * 5 / 4 && index <= most_index * 5 / 4));
        if (minute <= 10 && log > most_log) most_log = log;
        if (minute <= 10 && index > most_index) most_index = index;
    }
    dkv_world_del(world);
}

static uint64_t count_tombstones(void) {
    uint64_t n = 0;
    for (uint16_t i = 0; i < n_nodes; i++) {
        dkv_node_status status;
        if (!dkv_world_is_running(world, i)) continue;
        dkv_node_status_get(dkv_world_node(world, i), &status);
        n += status.store.tombstones;
    }
    return n;
}

/* Nobody uses the cluster after a deletion, so the nodes close their links between two attempts to
 * move the horizon, and do not know each other's clocks. */
static void an_idle_cluster_forgets_deletions(void) {
    for (uint16_t nodes = 3; nodes <= 7; nodes++) {
        for (uint64_t item = 0; item < 4; item++) {
            setup(nodes, 64u << 10);
            submit(DKV_OP_DELETE, item);
            CHECK(dkv_world_run_for(world, MINUTE) == DKV_OK && count_tombstones() == 3);
            CHECK(dkv_world_run_for(world, 5 * MINUTE) == DKV_OK && count_tombstones() == 0);
            dkv_world_del(world);
        }
    }
}

/* All clocks are a year ahead for a while, and then right. Deletions are forgotten all the same. */
static void deletions_are_forgotten_after_wrong_clocks(void) {
    setup(3, 64u << 10);
    for (uint64_t turn = 0; turn < 2; turn++) {
        for (uint16_t i = 0; i < n_nodes; i++) {
            dkv_world_skew(world, i, turn ? 0 : INT64_C(365) * 24 * 3600 * 1000);
        }
        CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK); /* until nodes compare their clocks */
        pass_minute(turn * 100, 100);
        CHECK(count_tombstones() > 0);
        CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
        CHECK(count_tombstones() == 0);
    }
    dkv_world_del(world);
}

/* All clocks are an hour ahead for some minutes, and then right. Keys live as long as they should.
 */
static void keys_do_not_end_early_after_wrong_clocks(void) {
    setup(3, 64u << 10);
    for (int turn = 0; turn < 2; turn++) {
        for (uint16_t i = 0; i < n_nodes; i++) dkv_world_skew(world, i, turn ? 0 : 3600000);
        CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK); /* until nodes compare their clocks */
        if (turn == 0) pass_minute(0, 100);
        if (turn == 0) CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    }
    uint64_t number;
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of("brief"), .ttl_ms = 1800000};
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &put, &number) == DKV_OK);
    pass_minute(100, 1000); /* so that merge reads the segment */
    CHECK(dkv_world_run_for(world, 20 * MINUTE) == DKV_OK);
    dkv_request get = {.op = DKV_OP_GET, .key = put.key, .level = DKV_LEVEL_QUORUM};
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &get, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    CHECK(dkv_world_op(world, number)->result.err == DKV_OK);
    dkv_world_del(world);
}

/* How many of the first `items` keys have replicas on both nodes. */
static uint64_t count_keys(uint16_t one, uint16_t other, uint64_t items) {
    uint64_t n = 0;
    for (uint64_t i = 0; i < items; i++) {
        char key[32];
        snprintf(key, sizeof key, "item %" PRIu64, i);
        uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
        const uint16_t *list = dkv_ring_replicas(dkv_world_ring(world), token);
        bool has_one = false, has_other = false;
        for (unsigned k = 0; k < dkv_ring_replication(dkv_world_ring(world)); k++) {
            has_one |= list[k] == one;
            has_other |= list[k] == other;
        }
        n += has_one && has_other;
    }
    return n;
}

/* Two nodes cannot reach each other. Only deletions of keys that both have wait for that. */
static void a_cut_delays_only_the_keys_behind_it(void) {
    enum { ITEMS = 500, ONE = 2, OTHER = 5 };
    setup(6, 64u << 10);
    pass_minute(0, ITEMS);
    dkv_world_cut(world, ONE, OTHER);
    dkv_world_cut(world, OTHER, ONE);
    uint64_t expected = count_keys(ONE, OTHER, ITEMS) * 3;
    CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    CHECK(expected > 0 && count_tombstones() == expected);
    dkv_world_uncut(world, ONE, OTHER);
    dkv_world_uncut(world, OTHER, ONE);
    CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    CHECK(count_tombstones() == 0);
    dkv_world_del(world);
}

/* While a node is away, the others remember only the deletions of its own keys, and go on
 * forgetting all others. This stays so when they are started again. */
static void a_dead_node_delays_only_its_own_keys(void) {
    enum { ITEMS = 500, DEAD = 4 };
    setup(6, 64u << 10);
    pass_minute(0, ITEMS);
    dkv_world_kill(world, DEAD);
    uint64_t expected = count_keys(DEAD, DEAD, ITEMS) * 2; /* each has two other replicas */
    CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    CHECK(count_tombstones() == expected);
    for (uint16_t i = 0; i < 3; i++) {
        dkv_world_kill(world, i);
        CHECK(dkv_world_start(world, i) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    CHECK(count_tombstones() == expected);
    CHECK(dkv_world_start(world, DEAD) == DKV_OK);
    CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
    CHECK(count_tombstones() == 0);
    dkv_world_del(world);
}

/* One clock is wrong, by two seconds or by an hour. No deletion waits for that. */
static void a_wrong_clock_delays_no_deletions(void) {
    static const int64_t offsets[] = {2000, -2000, 3600000, -3600000};
    for (uint16_t node = 0; node < 2; node++) { /* the first one drives the others */
        setup(3, 64u << 10);
        for (size_t i = 0; i < sizeof offsets / sizeof *offsets; i++) {
            pass_minute(i * 100, 100);
            CHECK(count_tombstones() > 0);
            dkv_world_skew(world, node, offsets[i]);
            CHECK(dkv_world_run_for(world, 10 * MINUTE) == DKV_OK);
            CHECK(count_tombstones() == 0);
            dkv_world_skew(world, node, 0);
            CHECK(dkv_world_run_for(world, MINUTE) == DKV_OK);
        }
        dkv_world_del(world);
    }
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(a_dead_node_delays_only_its_own_keys),
    CHECK_SLOW_TEST(a_cut_delays_only_the_keys_behind_it),
    CHECK_SLOW_TEST(a_wrong_clock_delays_no_deletions),
    CHECK_TEST(deletions_are_forgotten_after_wrong_clocks),
    CHECK_SLOW_TEST(keys_do_not_end_early_after_wrong_clocks),
    CHECK_SLOW_TEST(an_idle_cluster_forgets_deletions),
    CHECK_SLOW_TEST(queue_needs_constant_space),
};
CHECK_MAIN(tests)
