/* An entry node finds out what has become of a transaction (transaction/notices.c). */
#include "round_world.h"

#define BOTH "INCR x; INCR y"

/* After this transaction, the other nodes forward those with its keys. */
static void begin_at_home(void) {
    begin();
    CHECK(number(transact(H, BOTH)) == 1);
}

static void expect_once(const answer *a) {
    CHECK(number(a) == 2);
    advance(3000);
    CHECK(finds(B, "x", "2") && finds(B, "y", "2"));
    teardown();
}

static void a_coordinator_may_die_at_any_step(void) {
    for (int hops = 0; hops < 8; hops++) {
        begin_at_home();
        hold_all();
        const answer *a = transact(C, BOTH);
        for (int i = 0; i < hops; i++) hop();
        kill(H);
        go_on();
        expect_once(a);
    }
}

static void nothing_commits_without_a_notice(void) {
    begin_at_home();
    park(H, C, DKV_MSG_NOTICE, true);
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = transact(C, BOTH);
    advance(100);
    lose_parked();
    break_link(C, H);
    expect_once(a);
}

/* The answer of a node between, which has lost the coordinator, overtakes the notice. */
static void a_notice_after_the_repetition_is_not_confirmed(void) {
    begin_at_home();
    park(H, C, DKV_MSG_NOTICE, true);
    const answer *a = transact(C, BOTH);
    flow();
    CHECK(n_parked == 1);
    dkv_message lost = {.kind = DKV_MSG_FORWARD_REPLY, .id = parked[0].id};
    lost.forward_reply = (dkv_reply){.err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN};
    send_reply_as(H, C, &lost);
    go_on();
    expect_once(a);
}

static void a_paused_coordinator_cannot_commit_after_the_repetition(void) {
    begin_at_home();
    park(C, H, DKV_MSG_CONFIRM, true);
    const answer *a = transact(C, BOTH);
    flow();
    pause_home_after(DKV_MSG_CONFIRM, 100);
    expect_once(a);
}

static void a_dropped_member_is_no_part_of_the_commit(void) {
    begin_at_home();
    park(C, H, DKV_MSG_CONFIRM, true);
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = transact(C, BOTH), *other = transact(H, "INCR v; INCR w");
    advance(60);
    CHECK(other->times && number(other) == 1);
    lose_parked();
    break_link(C, H);
    expect_once(a);
}

static void a_notice_passes_a_broken_link(void) {
    begin_with_cut();
    CHECK(number(transact(H, BOTH)) == 1);
    const answer *a = transact(B, BOTH);
    flow();
    CHECK(a->times && delivered[H][DKV_MSG_CONFIRM] == 1);
    expect_once(a);
}

static const check_test tests[] = {
    CHECK_TEST(a_coordinator_may_die_at_any_step),
    CHECK_TEST(nothing_commits_without_a_notice),
    CHECK_TEST(a_notice_after_the_repetition_is_not_confirmed),
    CHECK_TEST(a_paused_coordinator_cannot_commit_after_the_repetition),
    CHECK_TEST(a_dropped_member_is_no_part_of_the_commit),
    CHECK_TEST(a_notice_passes_a_broken_link),
};

CHECK_MAIN(tests)
