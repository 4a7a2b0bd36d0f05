/* Where updates and transactions meet (coordinator/request/meeting.h), and which replicas a read
 * asks. */
#include "heal/heal.h"
#include "round_world.h"

static void a_transaction_finds_all_its_keys_at_one_home(void) {
    const char *text = "INCR a; INCR b; INCR c; INCR d; INCR e; INCR f; INCR g; INCR h";
    begin();
    CHECK(number(transact(B, text)) == 1 && !arrived(DKV_MSG_FORWARD));
    advance(5); /* for the UNLOCKs */
    CHECK(number(transact(C, text)) == 2 && arrived(DKV_MSG_FORWARD) == 1);
    teardown();
}

static void a_broken_link_leaves_one_coordinator(void) {
    begin_with_cut();
    for (int i = 0; i < 10; i++) {
        const answer *a = command(B, "INCR x"), *b = command(H, "INCR x");
        CHECK(number(a) + number(b) == 4 * i + 3);
    }
    CHECK(delivered[H][DKV_MSG_FORWARD] == 10 && !arrived(DKV_MSG_TRACE));
    teardown();
}

static void a_home_whose_disk_hangs_delays_nothing(void) {
    begin();
    nodes[H].slow_disk = true;
    CHECK(number(command(H, "INCR x")) == 1);
    advance(3000);
    for (int i = 0; i < 6; i++, advance(300)) {
        const answer *a = i < 3 ? command(i, "INCR x") : transact(i - 3, "INCR x; INCR y");
        flow();
        CHECK(a->times && number(a) == i + 2);
    }
    teardown();
}

/* C finds out after 1.5 s. B takes its word for it. */
static void a_home_that_hangs_is_awaited_once(void) {
    begin();
    CHECK(number(command(H, "INCR x")) == 1);
    cut(H, C);
    const answer *a = send_with(C, "INCR x", (dkv_request){DKV_OP_COMMAND, .timeout_ms = 1700});
    advance(400);
    CHECK(!get(B, "x", DKV_LEVEL_ALL)->err);
    cut(H, B);
    CHECK(number(a) == 2);
    teardown();
}

static void the_jobs_of_a_queue_meet_at_one_node(void) {
    char hot[16], text[64];
    unsigned n = 0;
    choose_plant();
    setup(5, 3);
    advance(1000);
    do snprintf(hot, sizeof hot, "queue%u", n++);
    while (hash_of(hot).token < UINT64_MAX / 16 * 15);
    find_homes(hot);
    for (int job = 1; job <= 40; job++) {
        if (job == 21) memset(delivered, 0, sizeof delivered); /* the key is hot by now */
        if (job > 30) advance(1000);                           /* and stays so with few jobs */
        snprintf(text, sizeof text, "INCR %s; SET job%d 1", hot, job);
        CHECK(number(transact(C, text)) == job);
    }
    CHECK(delivered[H][DKV_MSG_CONFIRM] == 20); /* only a coordinator gets these */
    teardown();
}

/* The first key with this home in the given quarter of the ring. */
static void find_key(char key[16], unsigned quarter, int home) {
    unsigned n = 0;
    do {
        snprintf(key, 16, "key%u", n++);
        find_homes(key);
    } while (hash_of(key).token >> 62 != quarter || H != home);
}

static void transactions_that_share_hot_keys_meet_at_one_node(void) {
    char keys[4][16], text[64];
    choose_plant();
    setup(5, 3);
    advance(1000);
    find_homes("x");
    int home = H;
    for (unsigned n = 0; H == home; n++) {
        snprintf(text, sizeof text, "key%u", n);
        find_homes(text);
    }
    int other = H;
    for (unsigned i = 0; i < 4; i++) find_key(keys[i], i, i ? other : home);
    int entry = 0;
    while (entry == home || entry == other) entry++;
    for (int i = 0; i < 45; i++) {
        if (i == 36) memset(delivered, 0, sizeof delivered); /* the keys are hot by now */
        snprintf(text, sizeof text, "INCR %s; INCR %s", keys[i % 3], keys[i % 3 + 1]);
        CHECK(number(transact(entry, text)) > i / 3);
    }
    CHECK(delivered[home][DKV_MSG_CONFIRM] == 9);
    teardown();
}

/* The coordinator is no replica, so each UNLOCK arrives together with the next LOCK. */
static void a_busy_coordinator_lets_others_have_the_key(void) {
    choose_plant();
    setup(5, 3);
    advance(1000);
    find_homes("x");
    int busy = 0;
    while (busy == H || busy == B || busy == C) busy++;
    dkv_request here = {.op = DKV_OP_TRANSACTION, .peer.passes = DKV_PASSES_MAX};
    CHECK(number(send_with(busy, "INCR x; INCR y", here)) == 1);
    advance(5);
    hold_all();
    const answer *other = NULL, *running = send_with(busy, "INCR x; INCR y", here);
    for (int turn = 0; turn < 4; turn++) {
        for (int i = 0; i < 5; i++) hop();
        const answer *next = send_with(busy, "INCR x; INCR y", here);
        if (!other) other = command(H, "INCR x");
        for (unsigned hops = 0; !running->times; hop()) CHECK(++hops < 100);
        running = next;
    }
    CHECK(other->times && number(other) == 3);
    go_on();
    teardown();
}

static void a_replica_coordinates_a_key_that_others_have_left(void) {
    begin();
    CHECK(number(command(H, "INCR x")) == 1 && number(command(C, "INCR x")) == 2);
    CHECK(arrived(DKV_MSG_FORWARD) == 1);
    advance(1100);
    CHECK(number(command(C, "INCR x")) == 3 && number(command(C, "INCR x")) == 4);
    CHECK(arrived(DKV_MSG_FORWARD) == 1);
    teardown();
}

static void a_read_asks_the_third_replica_if_the_second_is_slow(void) {
    begin();
    CHECK(!put(H, "x", "1", DKV_LEVEL_ALL)->err && finds(C, "x", "1"));
    CHECK(arrived(DKV_MSG_FETCH) == 1);
    advance(5);
    plant(H, "x", "2", dkv_hlc_of_ms(wall_ms(H)));
    plant(B, "x", "2", dkv_hlc_of_ms(wall_ms(H)));
    cut(C, H);
    const answer *a = get(C, "x", DKV_LEVEL_QUORUM);
    advance(50);
    CHECK(a->times && !a->err && !strcmp(a->value, "2"));
    teardown();
}

/* Rule 6 of coordinator/request/restart.h. */
static void a_home_that_returns_waits_for_the_next_one(void) {
    begin();
    kill(H);
    advance(100);
    CHECK(number(command(B, "INCR x")) == 1);
    park(B, H, DKV_MSG_RETURNED_REPLY, true); /* B sends it when its rounds have ended */
    start(H);
    advance(2000);
    const answer *a = command(H, "INCR x");
    advance(20);
    CHECK(!a->times);
    go_on();
    CHECK(a->times && number(a) == 2);
    teardown();
}

static void a_healthy_home_passes_nothing_on(void) {
    begin();
    for (int i = 1; i <= 20; i++) {
        dkv_moment at = {.now_ns = now_ns};
        dkv_heal_note_repaired(nodes[H].node->replica->heal, &at, hash_of("x").token);
        CHECK(number(command(H, "INCR x")) == 2 * i - 1 && number(command(C, "INCR x")) == 2 * i);
    }
    CHECK(delivered[H][DKV_MSG_FORWARD] == 20 && arrived(DKV_MSG_FORWARD) == 20);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_transaction_finds_all_its_keys_at_one_home),
    CHECK_TEST(a_broken_link_leaves_one_coordinator),
    CHECK_TEST(a_home_whose_disk_hangs_delays_nothing),
    CHECK_TEST(a_home_that_hangs_is_awaited_once),
    CHECK_TEST(the_jobs_of_a_queue_meet_at_one_node),
    CHECK_TEST(transactions_that_share_hot_keys_meet_at_one_node),
    CHECK_TEST(a_busy_coordinator_lets_others_have_the_key),
    CHECK_TEST(a_replica_coordinates_a_key_that_others_have_left),
    CHECK_TEST(a_read_asks_the_third_replica_if_the_second_is_slow),
    CHECK_TEST(a_home_that_returns_waits_for_the_next_one),
    CHECK_TEST(a_healthy_home_passes_nothing_on),
};

CHECK_MAIN(tests)
