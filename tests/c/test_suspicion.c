/* Requests leave a silent or slow node early, and a false suspicion does no harm
 * (member/suspicion.c, coordinator/write/leave.c). */
#define FEATURE_LEVEL 5
#include "round_world.h"

#define BOTH "INCR x; INCR y"

static const answer *as_redis(int i, dkv_op op, const char *text) {
    return send_with(i, text,
                     (dkv_request){op, .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                                   .local.wait_ms = DKV_REDIS_WAIT_MS, .local.waits_long = true});
}

/* Afterwards, the other nodes forward the requests for `x` and `y`. */
static void begin_at_home(void) {
    begin();
    CHECK(number(transact(H, BOTH)) == 1);
    advance(30);
}

static bool avoids(int i, int member) {
    return dkv_peers_is_avoided(nodes[i].node->peers, &(dkv_moment){.now_ns = now_ns},
                                (uint16_t)member);
}

static void cut_off(int i) {
    for (int other = 0; other < n_nodes; other++) cut(i, other);
}

/* The request is answered within `ms`, and counts once, although all late messages arrive. */
static void expect_once_within(const answer *a, unsigned ms) {
    advance(ms);
    CHECK(a->times && number(a) == 2);
    go_on();
    advance(3000);
    CHECK(a->times == 1 && finds(H, "x", "2"));
    teardown();
}

static void a_silent_home_is_left_early(void) {
    for (int run = 0; run < 12; run++) {
        begin_at_home();
        hold_all();
        const answer *a =
            run < 4 ? as_redis(C, DKV_OP_COMMAND, "INCR x") : as_redis(C, DKV_OP_TRANSACTION, BOTH);
        for (int i = 0; i < (run < 4 ? run : run - 4); i++) hop();
        memset(parks, 0, sizeof parks);
        cut_off(H);
        expect_once_within(a, 500);
    }
}

/* The early doubt cannot find the outcome, because a restart has emptied the journal of B. */
static void the_reply_of_a_suspect_still_counts(void) {
    begin_at_home();
    memset(parks[H][C], true, sizeof parks[H][C]);
    const answer *a = as_redis(C, DKV_OP_COMMAND, "INCR x");
    advance(10);
    kill(B);
    start(B);
    advance(1300);
    CHECK(arrived(DKV_MSG_TRACE) && !a->times);
    go_on();
    CHECK(number(a) == 2);
    teardown();
}

static void an_early_doubt_confirms_no_notice(void) {
    begin_at_home();
    park(C, H, DKV_MSG_CONFIRM, true);
    const answer *a = as_redis(C, DKV_OP_TRANSACTION, BOTH);
    flow();
    dkv_message notice;
    CHECK(take_parked(DKV_MSG_CONFIRM, &notice));
    cut(C, H);
    park(C, B, DKV_MSG_FORWARD, true); /* the seal */
    advance(300);
    notice.kind = DKV_MSG_NOTICE;
    notice.attempt.hlc += dkv_hlc_of_ms(1);
    send_reply_as(H, C, &notice);
    flow();
    for (int i = 0; i < n_parked; i++) CHECK(parked[i].kind != DKV_MSG_CONFIRM);
    go_on();
    expect_once_within(a, 500);
}

static void the_locks_of_a_silent_node_go_soon(void) {
    begin_at_home();
    hold_all();
    transact(H, "INCRBY x 0; INCR y");
    flow();
    hop();
    memset(parks, 0, sizeof parks);
    cut_off(H);
    expect_once_within(as_redis(C, DKV_OP_COMMAND, "INCR x"), 600);
}

static void suspicion_refuses_nothing(void) {
    begin();
    cut_off(C);
    break_link(C, H);
    break_link(C, B);
    const answer *a = as_redis(C, DKV_OP_COMMAND, "INCR x");
    advance(700);
    CHECK(avoids(C, H) && avoids(C, B) && !a->times);
    go_on();
    CHECK(number(a) == 1);
    teardown();
}

/* Returns a node that is no replica of `x`, and has links to all of them. */
static int begin_with_outsider(void) {
    int outsider = 0;
    choose_plant();
    setup(5, 3);
    advance(1000);
    find_homes("x");
    while (outsider == H || outsider == B || outsider == C) outsider++;
    await(get(outsider, "x", DKV_LEVEL_ALL));
    return outsider;
}

static void a_put_is_not_forwarded_to_a_suspect(void) {
    int entry = begin_with_outsider();
    cut(entry, place("x", 0));
    get(entry, "x", DKV_LEVEL_ALL);
    advance(250);
    const answer *a = put(entry, "x", "1", DKV_LEVEL_QUORUM);
    advance(50);
    CHECK(a->times && !a->err);
    teardown();
}

static void an_ordinary_write_just_before_hides_nothing(void) {
    int entry = begin_with_outsider();
    CHECK(!await(put(entry, "x", "1", DKV_LEVEL_ALL))->err);
    advance(5);
    cut_off(H);
    expect_once_within(as_redis(entry, DKV_OP_COMMAND, "INCR x"), 600);
}

static void a_refusal_teaches_the_time(void) {
    int entry = begin_with_outsider();
    nodes[H].skew_ms = 400;
    for (int i = 1; i <= 5; i++) CHECK(number(as_redis(entry, DKV_OP_COMMAND, "INCR x")) == i);
    CHECK(delivered[H][DKV_MSG_FORWARD] == 6);
    cut_off(H);
    const answer *a = as_redis(entry, DKV_OP_COMMAND, "INCR x");
    advance(600);
    CHECK(a->times && number(a) == 6);
    teardown();
}

/* All nodes use their links for so many turns. Parked messages take one turn of 50 ms. */
static void talk_slowly(int turns) {
    for (int turn = 0; turn < turns; turn++) {
        for (int i = 0; i < n_nodes; i++) get(i, "x", DKV_LEVEL_ALL);
        advance(50);
        hop();
    }
}

static void a_node_learns_that_its_links_are_slow(void) {
    begin();
    cut_off(H);
    talk_slowly(60);
    CHECK(avoids(B, H) && avoids(C, H) && avoids(H, H) && !avoids(H, B) && !avoids(B, C));
    go_on();
    advance(300);
    CHECK(!avoids(B, H) && !avoids(C, H) && !avoids(H, H));
    teardown();
}

static void nobody_is_slow_if_all_are_distant(void) {
    begin();
    hold_all();
    talk_slowly(60);
    for (int i = 0; i < 9; i++) CHECK(!avoids(i / 3, i % 3));
    teardown();
}

/* A round trip takes 60 ms, but to node 1 360 ms. */
static void a_slow_node_among_distant_ones_is_avoided(void) {
    choose_plant();
    setup(5, 5);
    advance(1000);
    hold_all();
    for (int turn = 0; turn < 150; turn++) {
        get(0, "x", DKV_LEVEL_ALL);
        advance(30);
        for (int at = 0; at < n_parked; at++) {
            if (turn % 6 == 0 || parked[at].link->acceptor != 1) push(unpark(at--));
        }
        flow();
        CHECK(turn < 100 || (avoids(0, 1) && !avoids(0, 2)));
    }
    teardown();
}

/* Node 1 is always late. Two others are late once, as on a machine without spare CPU. */
static void nobody_is_slow_while_several_peers_lag(void) {
    choose_plant();
    setup(5, 5);
    advance(1000);
    for (int turn = 0; turn < 120; turn++) {
        bool is_overloaded = turn < 25;
        memset(parks, 0, sizeof parks);
        for (int i = 1; i <= (turn >= 2 && turn < 5 ? 3 : 1); i++) cut(0, i);
        get(0, "x", DKV_LEVEL_ALL);
        advance(50);
        hop();
        CHECK(!is_overloaded || !avoids(0, 1));
    }
    CHECK(avoids(0, 1));
    teardown();
}

/* As under overload: the node gets a quick PONG from each peer, and then a late one. */
static void jitter(int i) {
    get(i, "x", DKV_LEVEL_ALL);
    advance(1100); /* a link in use is pinged once a second */
    cut_off(i);
    get(i, "x", DKV_LEVEL_ALL);
    advance(170);
    go_on();
}

static void a_busy_node_among_busy_ones_is_not_slow(void) {
    begin();
    jitter(B);
    cut(B, H);
    for (int turn = 0; turn < 12; turn++) {
        talk_slowly(1);
        CHECK(!avoids(B, H));
    }
    talk_slowly(24); /* C has calmed down */
    CHECK(avoids(B, H) && !avoids(B, C));
    teardown();
}

static void a_busy_node_among_busy_ones_may_be_silent_for_longer(void) {
    begin();
    jitter(B);
    cut(B, H);
    get(B, "x", DKV_LEVEL_ALL);
    advance(300);
    CHECK(!avoids(B, H));
    advance(310);
    CHECK(avoids(B, H));
    teardown();
}

static void a_node_that_was_cut_off_sees_no_overload(void) {
    begin();
    get(B, "x", DKV_LEVEL_ALL);
    advance(1100);
    cut_off(B);
    get(B, "x", DKV_LEVEL_ALL);
    advance(700);
    go_on();
    cut(B, H);
    get(B, "x", DKV_LEVEL_ALL);
    CHECK(!avoids(B, H));
    advance(250);
    CHECK(avoids(B, H));
    teardown();
}

/* Each outage delays one PONG. Neither counts as late if the peer is the last to answer. */
static void two_outages_do_not_delay_the_next_suspicion(void) {
    choose_plant();
    for (int peer = 1; peer < 4; peer++) {
        setup(4, 4);
        advance(1000);
        get(0, "x", DKV_LEVEL_ALL);
        advance(1100);
        cut_off(0);
        get(0, "x", DKV_LEVEL_ALL);
        advance(700);
        go_on();
        cut(0, peer);
        get(0, "x", DKV_LEVEL_ALL);
        advance(450);
        go_on();
        advance(3000); /* the margin fades */
        cut(0, peer);
        get(0, "x", DKV_LEVEL_ALL);
        CHECK(!avoids(0, peer));
        advance(250);
        CHECK(avoids(0, peer));
        teardown();
    }
}

/* Otherwise C would coordinate its transaction itself, and compete with H for the locks. */
static void a_busy_home_waits_longer_for_a_confirmation(void) {
    begin();
    jitter(H);
    CHECK(number(transact(H, BOTH)) == 1);
    park(C, H, DKV_MSG_CONFIRM, true);
    const answer *a = as_redis(C, DKV_OP_TRANSACTION, BOTH);
    advance(150);
    CHECK(!a->times);
    go_on();
    expect_once_within(a, 10);
}

/* A partition ends link by link, so an entry node can reach a replica that is still alone. */
static void requests_leave_a_replica_that_reaches_no_other(void) {
    choose_plant();
    for (int rank = 0; rank < 3; rank++) {
        setup(4, 3);
        advance(1000);
        find_homes("x");
        int alone = place("x", rank), entry = 0 + 1 + 2 + 3 - H - B - C;
        for (int i = 0; i < 3; i++) cut(alone, place("x", i));
        for (int i = 0; i < 3; i++) get(place("x", i), "x", DKV_LEVEL_ALL);
        advance(3000);
        CHECK(!await(put(entry, "x", "1", DKV_LEVEL_QUORUM))->err);
        dkv_request asked = {DKV_OP_PUT,
                             DKV_LEVEL_QUORUM,
                             .key = dkv_slice_of("x"),
                             .value = dkv_slice_of("5"),
                             .local.waits_long = true,
                             .awaits_all = true};
        CHECK(!await(ask(entry, &asked))->err);
        CHECK(number(command(entry, "INCR x")) == 6);
        for (int i = 0; i < 3; i++) CHECK(number(transact(entry, "INCR x; INCR y")) == 7 + i);
        CHECK(number(send_with(entry, "STRLEN x",
                               (dkv_request){DKV_OP_QUERY, .level = DKV_LEVEL_QUORUM})) == 1);
        asked = (dkv_request){DKV_OP_GET, .key = asked.key, .condition = DKV_IF_ANY};
        CHECK(!strcmp(await(ask(entry, &asked))->value, "9"));
        teardown();
    }
}

/* The reader has missed a write. The disk of another replica finishes writes, but no reads. */
static void read_past_stuck_disk(int reader_place, int stuck_place, size_t len, unsigned ms) {
    static char value[100000];
    begin();
    int reader = place("x", reader_place), stuck = place("x", stuck_place);
    memset(value, 'v', len);
    value[len] = 0;
    for (int i = 0; i < 3; i++) plant(i, "x", i == reader ? "old" : value, i == reader ? 4 : 8);
    nodes[stuck].slow_reads = true;
    const answer *a =
        send_with(reader, "STRLEN x",
                  (dkv_request){DKV_OP_QUERY, DKV_LEVEL_QUORUM, .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                                .local.wait_ms = DKV_REDIS_WAIT_MS, .local.waits_long = true});
    advance(ms);
    CHECK(a->times == 1 && number(a) == (int64_t)len);
    teardown();
}

static void a_read_leaves_a_disk_that_nobody_suspects(void) {
    for (int reader = 0; reader < 3; reader++) {
        for (int stuck = 0; stuck < 3; stuck++) {
            if (stuck == reader) continue;
            read_past_stuck_disk(reader, stuck, 100, 800);
            read_past_stuck_disk(reader, stuck, 80000, 1600);
        }
    }
}

/* The LOCK waits in a broken link until its transaction has finished in another attempt. */
static void a_lock_that_comes_late_goes_at_once(void) {
    int outsider = begin_with_outsider();
    cut(outsider, H);
    const answer *a = await(as_redis(outsider, DKV_OP_TRANSACTION, "INCR x"));
    advance(50);
    go_on();
    advance(10);
    const answer *next = as_redis(H, DKV_OP_COMMAND, "INCR x");
    flow();
    CHECK(next->times && number(next) == number(a) + 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(requests_leave_a_replica_that_reaches_no_other),
    CHECK_TEST(a_read_leaves_a_disk_that_nobody_suspects),
    CHECK_TEST(a_silent_home_is_left_early),
    CHECK_TEST(the_reply_of_a_suspect_still_counts),
    CHECK_TEST(an_early_doubt_confirms_no_notice),
    CHECK_TEST(the_locks_of_a_silent_node_go_soon),
    CHECK_TEST(a_lock_that_comes_late_goes_at_once),
    CHECK_TEST(suspicion_refuses_nothing),
    CHECK_TEST(a_put_is_not_forwarded_to_a_suspect),
    CHECK_TEST(an_ordinary_write_just_before_hides_nothing),
    CHECK_TEST(a_refusal_teaches_the_time),
    CHECK_TEST(a_node_learns_that_its_links_are_slow),
    CHECK_TEST(a_slow_node_among_distant_ones_is_avoided),
    CHECK_TEST(nobody_is_slow_while_several_peers_lag),
    CHECK_TEST(nobody_is_slow_if_all_are_distant),
    CHECK_TEST(a_busy_node_among_busy_ones_is_not_slow),
    CHECK_TEST(a_busy_node_among_busy_ones_may_be_silent_for_longer),
    CHECK_TEST(a_node_that_was_cut_off_sees_no_overload),
    CHECK_TEST(two_outages_do_not_delay_the_next_suspicion),
    CHECK_TEST(a_busy_home_waits_longer_for_a_confirmation),
};

CHECK_MAIN(tests)
