/* Requests get around a node that hangs or stops, even at an awkward moment. */
#define FEATURE_LEVEL 5
#include "round_world.h"

#define PROMPT_MS 800u

static const dkv_op ops[] = {DKV_OP_COMMAND, DKV_OP_TRANSACTION};

static dkv_request like_redis(dkv_op op) {
    return (dkv_request){op,
                         DKV_LEVEL_QUORUM,
                         .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                         .local.wait_ms = DKV_REDIS_WAIT_MS,
                         .local.waits_long = true,
                         .awaits_all = true,
                         .peer.awaits_briefly = true};
}

static const answer *increment(int via, dkv_op op) {
    return send_with(via, op == DKV_OP_COMMAND ? "INCR x" : "INCR x; INCR y", like_redis(op));
}

/* The disk of C stands still just when C begins to suspect H. */
static void a_suspect_is_left_as_soon_as_the_others_are_healthy(void) {
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        begin();
        CHECK(number(increment(H, ops[i])) == 1);
        advance(10);
        cut(H, B);
        cut(H, C);
        const answer *a = increment(C, ops[i]);
        nodes[C].node->replica->disk_slow_until_ns = now_ns + dkv_ns_of_ms(300);
        advance(PROMPT_MS);
        CHECK(a->times && number(a) == 2);
        teardown();
    }
}

/* The replica that takes the SET over from its relay has no link to the hung one yet. */
static void a_relayed_set_does_not_wait_for_a_link_to_a_suspect(void) {
    choose_plant();
    setup(4, 3);
    advance(1000);
    find_homes("x");
    int relay = 0 + 1 + 2 + 3 - H - B - C;
    dkv_request set = like_redis(DKV_OP_PUT);
    set.key = set.value = dkv_slice_of("x");
    set.local.in_bulk = true;
    CHECK(!await(ask(relay, &set))->err);
    for (int i = 0; i < n_nodes; i++) cut(i, H);
    break_link(B, H);
    break_link(C, H);
    const answer *a = ask(relay, &set);
    advance(PROMPT_MS);
    CHECK(a->times && !a->err);
    teardown();
}

/* A read that lacks an answer keeps H draining. */
static void updates_do_not_wait_for_a_long_drain(void) {
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        begin();
        CHECK(number(increment(H, ops[i])) == 1);
        advance(10);
        park(H, C, DKV_MSG_FETCH, true);
        const answer *read = get(H, "other", DKV_LEVEL_ALL);
        step(H, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
        for (int n = 2; dkv_node_leave_phase(nodes[H].node) != DKV_LEAVE_LEFT; n++, advance(20)) {
            int64_t late_ns = now_ns + dkv_ns_of_ms(PROMPT_MS / 2);
            CHECK(number(increment(n % 2 ? B : C, ops[i])) == n && now_ns < late_ns);
        }
        CHECK(!read->times);
        teardown();
    }
}

/* B reports the newest version from its index and answers all else, so nobody suspects it. */
static void a_get_does_not_wait_for_a_disk_that_only_holds_up_reads(void) {
    begin();
    plant(H, "x", "old", 1);
    plant(B, "x", "new", 2);
    plant(C, "x", "new", 2);
    nodes[B].slow_reads = true;
    dkv_request read = like_redis(DKV_OP_GET);
    read.key = dkv_slice_of("x");
    const answer *a = ask(H, &read);
    settle();
    CHECK(!a->times);
    advance(PROMPT_MS);
    CHECK(a->times && !a->err && !strcmp(a->value, "new"));
    teardown();
}

/* B declines the offer of a commit, and C takes it but never syncs. H gives up, and a repair brings
 * it the commit while it resolves the attempt. */
static void a_commit_waits_only_once_for_a_slow_disk(void) {
    begin();
    advance(20);
    park_everywhere(DKV_MSG_APPLY, true);
    const answer *a = increment(H, DKV_OP_TRANSACTION);
    flow();
    CHECK(n_parked == 2);
    nodes[B].node->replica->promises->upto[0] = 0;
    nodes[C].slow_disk = true;
    go_on();
    advance(240);
    nodes[H].slow_disk = true; /* so the repair comes before its promise */
    advance(40);
    CHECK(!a->times);
    nodes[H].slow_disk = false;
    advance(150);
    CHECK(a->times && number(a) == 1);
    nodes[C].slow_disk = false;
    teardown();
}

/* H gives up its read, and takes the value from the others. Its sync hangs too. */
static void a_round_waits_only_once_for_the_own_disk(void) {
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        begin();
        advance(20);
        for (int n = 0; n < n_nodes; n++) plant(n, "x", "1", 1);
        nodes[H].slow_reads = nodes[H].slow_disk = true;
        const answer *a = send_with(H, i ? "INCR x; INCR x" : "INCRBY x 2", like_redis(ops[i]));
        advance(100);
        CHECK(!a->times);
        advance(200);
        CHECK(a->times && !a->err);
        nodes[H].slow_reads = nodes[H].slow_disk = false;
        CHECK(number(increment(B, DKV_OP_COMMAND)) == 4);
        teardown();
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_suspect_is_left_as_soon_as_the_others_are_healthy),
    CHECK_TEST(a_relayed_set_does_not_wait_for_a_link_to_a_suspect),
    CHECK_TEST(updates_do_not_wait_for_a_long_drain),
    CHECK_TEST(a_get_does_not_wait_for_a_disk_that_only_holds_up_reads),
    CHECK_TEST(a_commit_waits_only_once_for_a_slow_disk),
    CHECK_TEST(a_round_waits_only_once_for_the_own_disk),
};

CHECK_MAIN(tests)
