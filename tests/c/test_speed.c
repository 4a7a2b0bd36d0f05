/* The speed of repairs follows the waits of clients (csrc/core/replica/speed.h). */
#include "base/units.h"
#include "change_world.h"
#include "replica/speed.h"

#define MIB (1u << 20)

static dkv_speed speed;
static int64_t now_ns;

static uint64_t permitted(void) {
    return dkv_speed_permitted(&speed, now_ns);
}

/* One write per millisecond. It takes 1 ms, but every `each`th one takes `long_ms`. */
static void serve(unsigned ms, bool moves, unsigned each, int64_t long_ms) {
    for (unsigned i = 1; i <= ms; i++) {
        now_ns += MS;
        if (moves) dkv_speed_note_move(&speed, now_ns);
        dkv_speed_note_answer(&speed, now_ns, now_ns - (i % each ? 1 : long_ms) * MS, true);
    }
}

/* Long waits are 4 ms. */
static void learn_usual_waits(void) {
    speed = (dkv_speed){0};
    now_ns = 1000 * MS;
    serve(10000, false, 50, 4);
    CHECK(permitted() == DKV_SPEED_FIRST && dkv_speed_own(&speed, now_ns) == 0);
}

static void the_speed_rises_while_clients_notice_nothing(void) {
    learn_usual_waits();
    serve(2000, true, 50, 5);
    CHECK(permitted() > DKV_SPEED_FIRST && permitted() < 2 * DKV_SPEED_FIRST);
    serve(20000, true, 50, 5);
    CHECK(permitted() == DKV_SPEED_MAX);
}

/* One request in twenty takes long while the speed is above `limit`. */
static void serve_with_limit(unsigned ms, uint64_t limit) {
    for (unsigned i = 0; i < ms; i += 20) serve(20, true, 20, permitted() > limit ? 12 : 4);
}

static void one_slow_request_in_two_hundred_is_tolerated(void) {
    learn_usual_waits();
    serve(20000, true, 200, 12);
    CHECK(permitted() > DKV_SPEED_FIRST);
}

static void the_speed_settles_where_clients_begin_to_notice(void) {
    for (uint64_t limit = 12 * MIB; limit < 100 * MIB; limit *= 2) {
        uint64_t sum = 0;
        learn_usual_waits();
        serve_with_limit(20000, limit);
        for (unsigned i = 0; i < 600; i++) { /* it does not get used to long waits */
            serve_with_limit(100, limit);
            CHECK(permitted() < limit + limit / 10);
            sum += permitted();
        }
        CHECK(sum / 600 > limit * 3 / 4);
    }
}

static void the_speed_has_a_minimum_and_the_next_move_begins_anew(void) {
    learn_usual_waits();
    serve_with_limit(30000, DKV_SPEED_MIN);
    CHECK(permitted() >= DKV_SPEED_MIN && permitted() < DKV_SPEED_MIN + MIB);
    serve(DKV_SPEED_MEMORY_MS, false, 50, 4);
    serve(1, true, 50, 4);
    CHECK(permitted() == DKV_SPEED_FIRST);
}

static void waits_that_a_slow_move_does_not_shorten_do_not_count(void) {
    learn_usual_waits();
    serve(400, true, 20, 12);
    CHECK(permitted() == DKV_SPEED_MIN); /* the probe */
    serve(2000, true, 20, 12);
    CHECK(permitted() > DKV_SPEED_FIRST);
}

static void one_long_stall_in_a_probe_excuses_nothing(void) {
    learn_usual_waits();
    serve_with_limit(300, DKV_SPEED_MIN);
    CHECK(permitted() == DKV_SPEED_MIN);
    serve(1, true, 1, 100);
    serve_with_limit(6000, DKV_SPEED_MIN);
    CHECK(permitted() < DKV_SPEED_MIN + MIB);
}

static void many_quick_writes_do_not_hide_slow_reads(void) {
    learn_usual_waits();
    for (unsigned i = 0; i < 1000; i++) dkv_speed_note_answer(&speed, now_ns, now_ns - MS, false);
    for (unsigned i = 0; i < 100; i++) {
        serve(100, true, 50, 4);
        int64_t wait_ns = permitted() > DKV_SPEED_MIN ? 3 * MS : MS;
        dkv_speed_note_answer(&speed, now_ns, now_ns - wait_ns, false);
    }
    CHECK(permitted() < DKV_SPEED_FIRST / 2);
}

static void answers_from_memory_say_nothing(void) {
    learn_usual_waits();
    for (unsigned i = 0; i < 10000; i++) {
        now_ns += MS;
        dkv_speed_note_move(&speed, now_ns);
        dkv_speed_note_answer(&speed, now_ns, now_ns, false);
    }
    CHECK(permitted() == DKV_SPEED_FIRST && dkv_speed_own(&speed, now_ns) == 0);
}

static void the_lowest_recent_speed_counts(void) {
    learn_usual_waits();
    dkv_speed_note_told(&speed, now_ns, 1, 100 * MIB);
    CHECK(permitted() == 100 * MIB);
    dkv_speed_note_told(&speed, now_ns, 2, 10 * MIB);
    dkv_speed_note_told(&speed, now_ns, 1, 100 * MIB);
    dkv_speed_note_told(&speed, now_ns, 2, 0);
    CHECK(permitted() == 10 * MIB);
    dkv_speed_note_told(&speed, now_ns, 2, UINT64_MAX);
    CHECK(permitted() == DKV_SPEED_MAX);
    serve(1, true, 50, 4);
    CHECK(permitted() == DKV_SPEED_FIRST); /* its own one */
    dkv_speed_note_told(&speed, now_ns, 1, 1);
    CHECK(permitted() == DKV_SPEED_MIN);
    now_ns += dkv_ns_of_ms(DKV_SPEED_MEMORY_MS);
    CHECK(permitted() == DKV_SPEED_FIRST);
}

/* Writes through one node for so long; returns the speed that `node` permits for repairs then. */
static uint64_t speed_after_writes(int64_t ms, uint16_t via, uint16_t node) {
    dkv_node_status status;
    for (int64_t end = dkv_world_now(world) + ms * MS; dkv_world_now(world) < end;) {
        char name[16];
        uint64_t number;
        snprintf(name, sizeof name, "other%u", (unsigned)dkv_rand_below(&dice, KEYS));
        dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of(name)};
        CHECK(dkv_world_submit(world, 0, via, &put, &number) == DKV_OK);
        CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    }
    dkv_node_status_get(dkv_world_node(world, node), &status);
    return status.heal.bytes_per_s;
}

/* The change waits for a new node that is not started. Node 1 has no clients of its own. */
static void nodes_hear_which_speed_the_clients_of_others_allow(void) {
    setup(4, 1, 3);
    CHECK(speed_after_writes(3000, 0, 1) == DKV_SPEED_FIRST);
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    CHECK(speed_after_writes(3000, 0, 1) > DKV_SPEED_FIRST);
    dkv_world_slow_disk(world, 2, 50000, 0);
    uint64_t lowest = DKV_SPEED_MAX;
    for (int i = 0; i < 50 && lowest > DKV_SPEED_MIN; i++) lowest = speed_after_writes(100, 0, 1);
    CHECK(lowest == DKV_SPEED_MIN);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(nodes_hear_which_speed_the_clients_of_others_allow),
    CHECK_TEST(the_speed_rises_while_clients_notice_nothing),
    CHECK_TEST(one_slow_request_in_two_hundred_is_tolerated),
    CHECK_TEST(the_speed_has_a_minimum_and_the_next_move_begins_anew),
    CHECK_TEST(waits_that_a_slow_move_does_not_shorten_do_not_count),
    CHECK_TEST(one_long_stall_in_a_probe_excuses_nothing),
    CHECK_TEST(the_speed_settles_where_clients_begin_to_notice),
    CHECK_TEST(many_quick_writes_do_not_hide_slow_reads),
    CHECK_TEST(answers_from_memory_say_nothing),
    CHECK_TEST(the_lowest_recent_speed_counts),
};

CHECK_MAIN(tests)
