/* An entry node finds out what has become of an update (coordinator/outcome/doubt.h). */
#include "coordinator/outcome/journal.h"
#include "heal/horizon.h"
#include "round_world.h"
#include "store/store_impl.h"

/* After this increment, the other nodes forward the updates of `x`. */
static void begin_at_home(void) {
    begin();
    CHECK(number(command(H, "INCR x")) == 1);
}

/* H applies the commands of C, but its answer is lost. */
static const answer *apply_unheard(const char *text) {
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = command(C, text);
    flow();
    CHECK(n_parked == 1 && !a->times);
    lose_parked();
    return a;
}

/* ---- tickets of nodes ---- */

static void the_answer_outlives_its_coordinator(void) {
    begin_at_home();
    const answer *a = apply_unheard("INCR x");
    CHECK(number(command(B, "INCR x")) == 3);
    kill(H);
    CHECK(number(a) == 2 && finds(B, "x", "3"));
    teardown();
}

static void so_does_the_answer_about_a_large_collection(void) {
    leaf_bytes = 16;
    begin();
    leaf_bytes = 0;
    for (int n = 1; n < 20; n++) CHECK(number(command(H, "RPUSH x an_item_for_a_leaf")) == n);
    const answer *a = apply_unheard("RPUSH x z");
    kill(H);
    CHECK(number(a) == 20);
    teardown();
}

/* It wakes up before the fence, or after it. */
static void a_paused_coordinator_runs_nothing_twice(void) {
    for (unsigned ms = 200; ms <= 2000; ms *= 10) {
        begin_at_home();
        park(C, H, DKV_MSG_FORWARD, true);
        const answer *a = command(C, "INCR x");
        pause_home_after(DKV_MSG_FORWARD, ms);
        CHECK(number(a) == 2);
        advance(3000);
        CHECK(finds(H, "x", "2"));
        teardown();
    }
}

/* H gets nothing from C, but keeps telling it of writes. That is no answer to anything. */
static void a_coordinator_that_talks_but_does_not_hear_is_given_up(void) {
    const uint64_t token = hash_of("x").token;
    for (int i = 0; i < 2; i++) {
        begin_at_home();
        dkv_message missed = {.kind = DKV_MSG_MISSED, .missed = {(uint16_t)C, 1, &token}};
        dkv_message changed = {.kind = DKV_MSG_CHANGED, .subscription.hash = hash_of("x")};
        memset(parks[C][H], true, sizeof parks[C][H]);
        const answer *a = command(C, "INCR x");
        for (unsigned ms = 0; ms < 2500; ms += 250) {
            if (dkv_node_reach(nodes[C].node, (uint16_t)H) == DKV_REACH_UP)
                send_reply_as(H, C, i ? &changed : &missed);
            advance(250);
        }
        CHECK(a->times && number(a) == 2);
        teardown();
    }
}

static void an_ordinary_write_hides_the_outcome(void) {
    begin_at_home();
    const answer *a = apply_unheard("INCR x");
    advance(5);
    for (int i = 0; i < 3; i++) plant(i, "x", "100", dkv_hlc_of_ms(wall_ms(H)));
    kill(H);
    CHECK(await(a)->outcome == DKV_OUTCOME_UNKNOWN && finds(B, "x", "100"));
    teardown();
}

static void a_receipt_has_a_limit(void) {
    const size_t most = DKV_RECEIPT_VALUE_MAX - 400000 - 2 * 5 - 9; /* two strings and an integer */
    for (size_t len = most; len <= most + 1; len++) {
        char text[64];
        begin();
        snprintf(text, sizeof text, "SETRANGE x %zu a", len - 1);
        CHECK(number(command(H, text)) == (int64_t)len);
        const answer *a = apply_unheard("GETRANGE x 1 400000; GET x; APPEND x b");
        kill(H);
        await(a);
        CHECK(len == most ? !a->err && a->len == DKV_RECEIPT_VALUE_MAX
                          : a->outcome == DKV_OUTCOME_UNKNOWN && strstr(last_detail, "too long"));
        CHECK(number(command(B, "STRLEN x")) == (int64_t)len + 1);
        teardown();
    }
}

/* The ballots of this key are far ahead, so no ticket allows them. */
static void the_fourth_try_has_no_ticket(void) {
    begin();
    for (int i = 0; i < 3; i++) plant(i, "x", "0", dkv_hlc_of_ms(wall_ms(H) + 3600000));
    CHECK(number(command(H, "INCR x")) == 1);
    CHECK(number(command(C, "INCR x")) == 2 && arrived(DKV_MSG_FORWARD) == 4);
    CHECK(finds(B, "x", "2"));
    teardown();
}

/* Likewise, but the copy of a refusal must not count as the answer to the next try. */
static void a_refusal_that_arrives_twice_causes_one_more_try(void) {
    begin();
    for (int i = 0; i < 3; i++) plant(i, "x", "0", dkv_hlc_of_ms(wall_ms(H) + 3600000));
    CHECK(number(command(H, "INCR x")) == 1);
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = command(C, "INCR x");
    for (flow(); !a->times; hop()) {
        CHECK(n_parked > 0);
        push(copy_of(parked[0]));
    }
    CHECK(number(a) == 2 && finds(B, "x", "2") && arrived(DKV_MSG_FORWARD) == 4);
    teardown();
}

/* ---- tickets of clients ---- */

static dkv_request with_ticket(void) {
    static uint64_t clients;
    return (dkv_request){DKV_OP_COMMAND, .ticket = {dkv_hlc_of_ms(wall_ms(H)), 1000 + ++clients}};
}

static const answer *ask_outcome(int i, const char *text, dkv_request first) {
    first.is_repeated = true;
    return send_with(i, text, first);
}

static bool is_stale(const answer *a) {
    return await(a)->outcome == DKV_OUTCOME_NOT_APPLIED && a->stale;
}

static void any_node_tells_the_outcome_of_a_ticket(void) {
    begin_at_home();
    dkv_request sent = with_ticket(), unsent = with_ticket();
    CHECK(number(send_with(C, "INCR x", sent)) == 2 && number(command(B, "INCR x")) == 3);
    for (int i = 0; i < 3; i++) CHECK(number(ask_outcome(i, "INCR x", sent)) == 2);
    CHECK(is_stale(ask_outcome(B, "INCR x", unsent)));
    for (int i = 0; i < 3; i++) CHECK(is_stale(send_with(i, "INCR x", unsent)));
    CHECK(finds(H, "x", "3"));
    teardown();
}

/* The node refuses writes until its disk is no longer slow. */
static void make_busy(int i) {
    nodes[i].slow_disk = true;
    plant(i, "backlog", "1", dkv_hlc_of_ms(wall_ms(H)));
    store_of(i)->unsynced_max_bytes = 1;
}

static void a_doubt_waits_for_busy_replicas_until_its_deadline(void) {
    begin_at_home();
    dkv_request sent = with_ticket();
    CHECK(number(send_with(H, "INCR x", sent)) == 2);
    for (int i = 0; i < 3; i++) make_busy(i);
    CHECK(await(command(C, "INCR x"))->err == DKV_ERR_BUSY);
    const answer *a = ask_outcome(C, "INCR x", sent);
    sent.timeout_ms = 300;
    const answer *hurried = ask_outcome(B, "INCR x", sent);
    advance(400);
    CHECK(hurried->times && hurried->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(!a->times);
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = false;
    CHECK(number(a) == 2 && finds(B, "x", "2"));
    teardown();
}

/* Only the dead coordinator has the record. */
static void an_update_that_was_not_applied_never_wins(void) {
    begin_at_home();
    next_step(); /* so the round makes no offer */
    dkv_request sent = with_ticket();
    park_everywhere(DKV_MSG_APPLY, true);
    send_with(H, "INCR x", sent);
    flow();
    kill(H);
    lose_parked();
    CHECK(is_stale(ask_outcome(C, "INCR x", sent)));
    start(H);
    advance(2000);
    CHECK(!strcmp(await(get(H, "x", DKV_LEVEL_ALL))->value, "1"));
    teardown();
}

static const answer *get_own(int i, const char *key) {
    return await(ask(i, &(dkv_request){DKV_OP_GET, .failover = true, .key = dkv_slice_of(key)}));
}

static void a_traced_answer_waits_for_leases(void) {
    begin();
    for (int i = 0; i < 10; i++) CHECK(get_own(C, "x")->err == DKV_ERR_NOT_FOUND);
    CHECK(dkv_node_misses_alone(nodes[C].node));
    park_all_to(C, DKV_MSG_APPLY, true);
    park_all_to(C, DKV_MSG_REVOKE, true);
    dkv_request sent = with_ticket();
    const answer *a = send_with(H, "INCR x", sent);
    flow();
    CHECK(!a->times && number(ask_outcome(B, "INCR x", sent)) == 1 && !get_own(C, "x")->err);
    teardown();
}

static void a_forgotten_deletion_hides_the_outcome(void) {
    uint64_t token = hash_of("x").token;
    forgets_after_ms = 1000;
    begin_at_home();
    forgets_after_ms = 0;
    dkv_request sent = with_ticket();
    CHECK(number(send_with(H, "DEL x", sent)) == 1);
    for (int i = 0; i < 3; i++) {
        for (int n = 0; holds(i, "x"); n++, advance(100)) CHECK(n < 600);
        CHECK(dkv_horizon_at(nodes[i].node->replica, token) > sent.ticket.hlc);
    }
    CHECK(await(ask_outcome(C, "DEL x", sent))->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

static void a_full_journal_forgets_the_oldest_receipts(void) {
    const unsigned half = DKV_JOURNAL_OTHERS_BYTES / 2 / 60000;
    begin_at_home();
    dkv_request sent = with_ticket();
    CHECK(number(send_with(H, "INCR x", sent)) == 2 && number(command(H, "SETRANGE y 59999 a")));
    for (unsigned i = 0; i < 2 * half + 4; i++) {
        CHECK(!await(send_with(H, "GET y; SETRANGE y 0 a", with_ticket()))->err);
        if (i == half + 2) CHECK(number(ask_outcome(C, "INCR x", sent)) == 2);
    }
    CHECK(await(ask_outcome(C, "INCR x", sent))->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(finds(B, "x", "2"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(the_answer_outlives_its_coordinator),
    CHECK_TEST(so_does_the_answer_about_a_large_collection),
    CHECK_TEST(a_paused_coordinator_runs_nothing_twice),
    CHECK_TEST(a_coordinator_that_talks_but_does_not_hear_is_given_up),
    CHECK_TEST(an_ordinary_write_hides_the_outcome),
    CHECK_TEST(a_receipt_has_a_limit),
    CHECK_TEST(the_fourth_try_has_no_ticket),
    CHECK_TEST(a_refusal_that_arrives_twice_causes_one_more_try),
    CHECK_TEST(any_node_tells_the_outcome_of_a_ticket),
    CHECK_TEST(a_doubt_waits_for_busy_replicas_until_its_deadline),
    CHECK_TEST(an_update_that_was_not_applied_never_wins),
    CHECK_TEST(a_traced_answer_waits_for_leases),
    CHECK_TEST(a_forgotten_deletion_hides_the_outcome),
    CHECK_SLOW_TEST(a_full_journal_forgets_the_oldest_receipts),
};

CHECK_MAIN(tests)
