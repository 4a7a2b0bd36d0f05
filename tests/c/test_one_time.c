/* All keys of a transaction expire by one time (transaction/one_time.c), and slow pings do not
 * change the time of a node (member/clocks.c). */
#define FEATURE_LEVEL 6
#include "heavy_world.h"

#define TTL_MS 300u

/* These scripts declare no key, so y is read after the gate before them has opened. */
#define COUNT_KEYS "EVAL_RO return\tredis.call('exists','x','y') 0"
#define COUNT_FIELDS "EVAL_RO return\tredis.call('hlen','x')+redis.call('hlen','y') 0"

static void begin_with_keys(void) {
    begin_roomy();
    number(transact(H, "INCR x; INCR y; PEXPIRE x 300; PEXPIRE y 300"));
    advance(5);
}

static void begin_with_fields(void) {
    begin_roomy();
    number(transact(H,
                    "HSET x stays 1; HSET y stays 1; HSETEX x PX 300 FIELDS 1 f 1; "
                    "HSETEX y PX 300 FIELDS 1 f 1"));
}

static int64_t time_ahead_ms(int i) {
    dkv_moment at = {now_ns, wall_ms(i), &nodes[i].effects, 0};
    dkv_time now;
    dkv_replica_time(nodes[i].node->replica, &at, now_ns, &now);
    return (int64_t)(now.earliest_ms - wall_ms(i)) + nodes[i].skew_ms;
}

/* The end comes after each hop in turn. */
static void keys_that_end_during_the_reads_end_together(void) {
    unsigned seen = 0;
    for (unsigned turn = 0; turn < 48; turn++) {
        begin_with_keys();
        advance(TTL_MS - 20);
        hold_all();
        const answer *a = (turn % 2 ? heavy : transact)(E, "EXISTS x y; INCR x; INCR y; PTTL x");
        for (unsigned hops = 0; hops < turn / 2; hops++) hop();
        advance(20);
        go_on();
        seen |= 1u << number(a);
        CHECK(answer_at(a, 3).number == (number(a) ? 15 : -1));
        end();
    }
    CHECK(seen == (1u << 0 | 1u << 2));
}

/* x is locked before its end, and y is read afterwards. `meanwhile` may write y. */
static int64_t count_late(const char *script, const char *meanwhile) {
    char text[200];
    snprintf(text, sizeof text, "EVAL 0 1 x; %s", script);
    const answer *a = heavy_until(&gates[0], E, text);
    advance(TTL_MS + 50);
    number(command(H, meanwhile));
    open_gates();
    int64_t n = answer_at(a, 1).number;
    end();
    return n;
}

static void a_locked_key_ends_with_one_that_is_read_later(void) {
    begin_with_keys();
    CHECK(count_late(COUNT_KEYS, "INCR z") == 0);
}

static void and_with_one_that_has_left_no_trace(void) {
    begin_with_keys();
    CHECK(count_late(COUNT_KEYS, "INCR y; DEL y") == 0);
}

static void fields_end_together(void) {
    begin_with_fields();
    CHECK(count_late(COUNT_FIELDS, "HSET y stays 2") == 2);
}

static void the_time_is_after_a_missing_keys_end(void) {
    begin_with_keys();
    number(command(H, "PEXPIRE x 1000"));
    int64_t left_ms = count_late(
        "EVAL_RO return\tredis.call('exists','y')==0\tand\tredis.call('pttl','x') 0", "INCR z");
    CHECK(left_ms > 0 && left_ms <= 1000 - TTL_MS + 10);
}

/* The replies to E arrive after the former end of the key. */
static void a_slow_heavy_read_finds_a_renewed_key(void) {
    begin_with_keys();
    advance(TTL_MS - 20);
    for (int i = 0; i < n_nodes; i++) memset(parks[i][E], true, sizeof parks[i][E]);
    const answer *a = heavy(E, "EXISTS x");
    flow();
    CHECK(number(command(H, "PERSIST x")) == 1);
    advance(20);
    go_on();
    CHECK(number(a) == 1);
    end();
}

static void many_keys_get_more_time(void) {
    char text[4096] = "INCR x";
    for (unsigned i = 0; i < 200; i++)
        snprintf(text + strlen(text), sizeof text - strlen(text), "; INCR k%u", i);
    begin_roomy();
    hold_all();
    dkv_request hasty = {DKV_OP_TRANSACTION, .timeout_ms = 50, .peer.weight = DKV_WEIGHT_LIGHT};
    const answer *a = await(send_with(H, text, hasty));
    CHECK(a->reason == DKV_REASON_TOO_LARGE && !a->is_too_large);
    go_on();
    CHECK(!await(heavy(H, text))->err && count_in(B, "x") == 1 && count_in(B, "k199") == 1);
    end();
}

/* H compares clocks, and the replies take 200 ms. */
static void congest(void) {
    park_all_to(H, DKV_MSG_PONG, true);
    while (!n_parked) {
        get(H, "x", DKV_LEVEL_ALL);
        advance(5);
    }
    advance(200);
    go_on();
}

static void slow_pings_do_not_move_a_right_clock(void) {
    begin();
    for (int i = 0; i < 5; i++) {
        congest();
        CHECK(time_ahead_ms(H) == 0);
    }
    teardown();
}

static void nor_do_they_undo_a_correction(void) {
    begin();
    nodes[H].skew_ms = 80;
    for (int i = 0; i < 150; i++, advance(100)) get(H, "x", DKV_LEVEL_ALL);
    CHECK(time_ahead_ms(H) == 0);
    congest();
    CHECK(time_ahead_ms(H) == 0);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(keys_that_end_during_the_reads_end_together),
    CHECK_TEST(a_locked_key_ends_with_one_that_is_read_later),
    CHECK_TEST(and_with_one_that_has_left_no_trace),
    CHECK_TEST(fields_end_together),
    CHECK_TEST(the_time_is_after_a_missing_keys_end),
    CHECK_TEST(a_slow_heavy_read_finds_a_renewed_key),
    CHECK_TEST(many_keys_get_more_time),
    CHECK_TEST(slow_pings_do_not_move_a_right_clock),
    CHECK_TEST(nor_do_they_undo_a_correction),
};
CHECK_MAIN(tests)
