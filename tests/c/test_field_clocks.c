/* The time by which the fields of a hash expire (value/fields.h, rules 5 and 6). The test
 * controls every message and every clock. */
#define FEATURE_LEVEL 5
#define LINKS_MAX 512 /* nodes keep trying to reach dead ones */
#include "round_world.h"

enum { HOUR_MS = 3600000 };

static const answer *query(int i, const char *text) {
    return send_with(i, text, (dkv_request){.op = DKV_OP_QUERY});
}

/* The hash x gets the field f, which expires, and one that keeps an end out of the record. */
static void fill(int i, unsigned ttl_ms) {
    char text[64];
    snprintf(text, sizeof text, "HSET x stays 1; HSETEX x PX %u FIELDS 1 f 1", ttl_ms);
    number(command(i, text));
}

static void skip(uint64_t ms) {
    now_ns += dkv_ns_of_ms(ms);
    settle();
    advance(2000);
}

static void check_length(int i, int64_t n) {
    CHECK(number(query(i, "HLEN x")) == n);
    CHECK(number(command(i, "HLEN x; HDEL x none")) == n);
    CHECK(number(transact(i, "HLEN x; INCR y")) == n);
    dkv_request flat = {.op = DKV_OP_GET, .any_type = true, .key = dkv_slice_of("x")};
    const answer *a = await(ask(i, &flat));
    CHECK(!a->err && a->type == DKV_TYPE_HASH && a->value[0] == n && !a->expires_ms);
}

static void a_wrong_clock_does_not_matter(void) {
    for (int wrong = 0; wrong < 6; wrong++) {
        begin();
        nodes[wrong % 3].skew_ms = wrong < 3 ? 3 * HOUR_MS : -3 * HOUR_MS;
        advance(2000);
        fill(wrong % 3, 60000);
        for (int i = 0; i < 3; i++) check_length(i, 2);
        skip(60000);
        for (int i = 0; i < 3; i++) check_length(i, 1);
        teardown();
    }
}

/* The key has one replica, which starts with a fast clock while the other nodes are down. */
static void a_guessed_time_decides_nothing(void) {
    choose_plant();
    setup(3, 1);
    advance(1000);
    int holder = place("x", 0);
    fill(holder, HOUR_MS);
    for (int i = 0; i < 3; i++) kill(i);
    nodes[holder].skew_ms = 3 * HOUR_MS;
    start(holder);
    advance(2000);
    dkv_request flat = {.op = DKV_OP_GET, .any_type = true, .key = dkv_slice_of("x")};
    CHECK(await(ask(holder, &flat))->err == DKV_ERR_UNAVAILABLE);
    CHECK(await(query(holder, "HLEN x"))->err == DKV_ERR_UNAVAILABLE);
    CHECK(await(command(holder, "HSETNX x f 2"))->err == DKV_ERR_UNAVAILABLE);
    CHECK(await(transact(holder, "HSETNX x f 2"))->err);
    start((holder + 1) % 3);
    start((holder + 2) % 3);
    advance(3000);
    check_length(holder, 2);
    teardown();
}

/* Nothing tells which of two clocks is right, until the third node returns. */
static void no_field_ends_early_by_one_of_two_clocks(void) {
    begin();
    for (int i = 0; i < 3; i++) kill(i);
    now_ns += dkv_ns_of_ms(4 * HOUR_MS);
    nodes[0].skew_ms = -3 * HOUR_MS;
    start(0);
    start(1);
    advance(2000);
    fill(0, 60000);
    start(2);
    advance(5000);
    for (int i = 0; i < 3; i++) check_length(i, 2);
    skip(60000);
    for (int i = 0; i < 3; i++) check_length(i, 1);
    teardown();
}

/* The node with the slow clock restarts, and its handshake takes too long for comparing clocks. */
static void no_key_ends_early_after_a_slow_handshake(void) {
    choose_plant();
    setup(2, 2);
    for (int i = 0; i < 2; i++) kill(i);
    now_ns += dkv_ns_of_ms(4 * HOUR_MS);
    nodes[0].skew_ms = -3 * HOUR_MS;
    start(0);
    start(1);
    advance(2000);
    kill(0);
    advance(100);
    parks[0][1][DKV_MSG_HELLO_REPLY] = parks[0][1][DKV_MSG_PONG] = true;
    start(0);
    ask(1, &(dkv_request){.op = DKV_OP_GET, .key = dkv_slice_of("x")}); /* opens the link */
    ADVANCE_UNTIL(n_parked);
    advance(260);
    parks[0][1][DKV_MSG_HELLO_REPLY] = false;
    release_parked();
    flow();
    CHECK(dkv_node_reach(nodes[1].node, 0) == DKV_REACH_UP);
    CHECK(!dkv_node_peer_activity(nodes[1].node, 0).clock_known);
    dkv_request request = {
        .op = DKV_OP_PUT, .level = DKV_LEVEL_ONE, .key = dkv_slice_of("x"), .ttl_ms = HOUR_MS};
    const answer *written = ask(1, &request);
    go_on();
    CHECK(!await(written)->err);
    nodes[0].skew_ms = 0;
    advance(15000);
    CHECK(!await(ask(1, &(dkv_request){.op = DKV_OP_GET, .key = request.key}))->err);
    teardown();
}

/* What another round would store for HPERSIST and HDEL: the flat hash {"f": "1"}. */
static void store_renewed(int i) {
    static const uint8_t flat[] = {1, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 'f', '1'};
    dkv_record record = {.key = dkv_slice_of("x"),
                         .value = {flat, sizeof flat},
                         .type = DKV_TYPE_HASH,
                         .version = {dkv_hlc_of_ms(wall_ms(i) + 5), DKV_BALLOT_ORIGIN}};
    CHECK(dkv_store_apply(store_of(i), &record, UINT64_MAX >> 2, NULL) == DKV_OK);
}

/* H has asked the replicas in time, but their replies arrive after the end of the field. Meanwhile
 * B and C have renewed it. */
static void race_with_renewal(dkv_op op, const char *text) {
    begin();
    fill(H, 40);
    hold_all();
    const answer *slow = send_with(H, text, (dkv_request){.op = op});
    flow();
    hop();
    store_renewed(B);
    store_renewed(C);
    advance(45);
    CHECK(!slow->times);
    go_on();
    CHECK(number(slow) == 1);
    teardown();
}

static void a_slow_read_hides_no_renewed_field(void) {
    race_with_renewal(DKV_OP_QUERY, "HEXISTS x f");
}

static void nor_does_a_slow_round(void) {
    race_with_renewal(DKV_OP_COMMAND, "HEXISTS x f; HDEL x none");
}

static void a_watch_sees_each_field_end(void) {
    begin();
    number(command(H, "HSETEX x PX 300 FIELDS 1 a 1; HSETEX x PX 600 FIELDS 1 b 1"));
    number(command(H, "HSETEX x PX 900 FIELDS 1 c 1"));
    dkv_request wait = {.op = DKV_OP_WAIT, .timeout_ms = LONG_MS, .key = dkv_slice_of("x")};
    for (int n = 3; n >= 0; n--) {
        const answer *a = ask(B, &wait);
        advance(n == 3 ? 50 : 300);
        CHECK(a->times && a->has_changed && a->value[0] == n);
        wait.seen = a->seen;
    }
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_wrong_clock_does_not_matter),
    CHECK_TEST(a_guessed_time_decides_nothing),
    CHECK_TEST(no_field_ends_early_by_one_of_two_clocks),
    CHECK_TEST(no_key_ends_early_after_a_slow_handshake),
    CHECK_TEST(a_slow_read_hides_no_renewed_field),
    CHECK_TEST(nor_does_a_slow_round),
    CHECK_TEST(a_watch_sees_each_field_end),
};
CHECK_MAIN(tests)
