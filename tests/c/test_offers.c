/* Rounds of one round trip (coordinator/round/offer.h). Most tests check that each increment counts
 * once. */
#include "round_world.h"

/* The two increments of `x` are the only ones. */
static void expect_both(const answer *a, const answer *b) {
    go_on();
    CHECK(number(a) + number(b) == 3 && number(a) * number(b) == 2 && finds(B, "x", "2"));
}

/* Begins an increment of `x` whose ballot is later than all before. */
static const answer *increment(int i) {
    advance(5);
    const answer *a = command(i, "INCR x");
    flow();
    return a;
}

static void an_increment_takes_one_round_trip(void) {
    begin();
    for (int i = 0; i < 3; i++) {
        hold_all();
        CHECK(count_round_trips(command(C, "INCR x")) == 1);
    }
    CHECK(arrived(DKV_MSG_APPLY) == 6 && !arrived(DKV_MSG_FETCH) && finds(H, "x", "3"));
    teardown();
}

static void a_coordinator_declines_an_earlier_offer(void) {
    begin();
    hold_all();
    const answer *a = increment(C), *b = increment(H);
    serve(C, H);
    serve(H, B);
    expect_both(a, b);
    teardown();
}

/* The round of H loses, although B has its receipt. */
static void a_coordinator_that_takes_a_later_offer_has_no_vote(void) {
    begin();
    hold_all();
    const answer *a = increment(H), *b = increment(C);
    serve(C, H);
    serve(H, B);
    expect_both(a, b);
    teardown();
}

static void an_offer_on_an_old_record_leaves_no_trace(void) {
    begin();
    cut(H, B);
    CHECK(number(increment(H)) == 1 && number(increment(H)) == 2);
    lose_parked();
    CHECK(!holds(B, "x") && number(increment(B)) == 3 && finds(C, "x", "3"));
    teardown();
}

/* B promises a ballot for `x` that is later than the next offer. */
static void make_b_decline(void) {
    dkv_message later = {.kind = DKV_MSG_FETCH, .id = UINT32_MAX};
    later.fetch.key = dkv_slice_of("x");
    later.fetch.ballot = (dkv_version){dkv_hlc_of_ms(wall_ms(C) + 50), DKV_BALLOT_ORIGIN | 7};
    send_request_as(C, B, &later);
}

static void one_refusal_does_not_withdraw_an_offer(void) {
    begin();
    make_b_decline();
    hold_all();
    const answer *a = increment(H);
    serve(H, B);
    advance(100);
    serve(H, C);
    go_on();
    CHECK(number(a) == 1 && finds(B, "x", "1"));
    teardown();
}

/* C gets no record, as if its disk hung, but it stays up. */
static void a_refusal_and_a_silent_replica_cost_a_second(void) {
    begin();
    park_all_to(C, DKV_MSG_APPLY, true);
    make_b_decline();
    const answer *a = increment(H);
    advance(1100);
    CHECK(a->times && number(a) == 1);
    teardown();
}

/* The key has a ballot, so the put becomes an update. C answers after two seconds. After one, it
 * would be too late to repeat the put. */
static void a_put_at_all_outwaits_a_slow_peer_after_a_refusal(void) {
    begin();
    CHECK(number(increment(H)) == 1);
    park_all_to(C, DKV_MSG_APPLY, true);
    make_b_decline();
    dkv_request request = {DKV_OP_PUT,
                           DKV_LEVEL_ALL,
                           .key = dkv_slice_of("x"),
                           .value = dkv_slice_of("new"),
                           .timeout_ms = 5000,
                           .begin_by_ms = wall_ms(H) + DKV_BEGIN_MS};
    const answer *a = ask(H, &request);
    advance(2000);
    CHECK(!a->times);
    go_on();
    CHECK(!await(a)->err && finds(B, "x", "new"));
    teardown();
}

/* The increment can do without C. */
static void an_increment_waits_at_most_a_second_behind_such_a_put(void) {
    begin();
    CHECK(number(increment(H)) == 1);
    park_all_to(C, DKV_MSG_APPLY, true);
    make_b_decline();
    const answer *waiting = put(H, "x", "1", DKV_LEVEL_ALL);
    advance(1100);
    CHECK(!waiting->times);
    const answer *a = increment(H);
    advance(1000);
    CHECK(a->times && number(a) == 2);
    teardown();
}

/* H takes the offer of C, and loses its disk while its answer is on the way. Then it increments the
 * key together with `partner`. B gets the offer only after that. */
static void lose_disk_before_answer(const int *partner) {
    begin();
    park(C, B, DKV_MSG_APPLY, true);
    park(H, C, DKV_MSG_APPLY_REPLY, true);
    const answer *a = increment(C);
    CHECK(n_parked == 2 && holds(H, "x"));
    item vote = unpark(1), offer = unpark(0);
    memset(parks, 0, sizeof parks);
    vote.link->open = false; /* so C does not notice its end */
    replace_disk(H);
    advance(600); /* until it is fit */
    warm_up();
    stop_repairs();
    cut(H, *partner == B ? C : B);
    const answer *b = increment(H);
    CHECK(b->times && !a->times);
    vote.link->open = true;
    if (*partner == C) push(offer);
    flow();
    push(vote);
    flow();
    if (*partner == B) push(offer);
    break_link(C, H);
    expect_both(a, b);
    teardown();
}

static void the_vote_of_a_lost_disk_is_void(void) {
    lose_disk_before_answer(&B);
    lose_disk_before_answer(&C);
}

/* The store of H refuses the record. B loses its disk, and is compared before C has the offer. */
static void no_vote_counts_without_the_own_store(void) {
    begin();
    park(H, B, DKV_MSG_APPLY, true);
    park(H, C, DKV_MSG_APPLY, true);
    const answer *a = increment(H);
    nodes[H].node->replica->options.trust->closed = dkv_hlc_of_ms(wall_ms(H) + 1);
    park(H, B, DKV_MSG_APPLY, false);
    serve(H, B);
    replace_disk(B);
    ADVANCE_UNTIL(dkv_node_has_share(nodes[B].node, hash_of("x").token));
    stop_repairs();
    park_all_to(C, DKV_MSG_FETCH, true);
    park(C, B, DKV_MSG_APPLY, true);
    park(C, H, DKV_MSG_APPLY, true);
    for (int at = n_parked; at--;) {
        if (parked[at].kind == DKV_MSG_APPLY) push(unpark(at));
    }
    flow();
    next_step();
    const answer *b = increment(H);
    advance(100);
    expect_both(a, b);
    teardown();
}

static void a_record_that_only_the_receiver_has_spreads(void) {
    begin();
    CHECK(number(increment(H)) == 1);
    park(H, C, DKV_MSG_APPLY, true);
    park(B, H, DKV_MSG_APPLY_REPLY, true);
    const answer *a = send_with(H, "INCR x", (dkv_request){DKV_OP_COMMAND, .timeout_ms = 100});
    CHECK(await(a)->outcome == DKV_OUTCOME_UNKNOWN);
    lose_parked();
    advance(15000);
    for (int i = 0; i < 3; i++) {
        dkv_request own = {DKV_OP_GET, DKV_LEVEL_ONE, .failover = true, .key = dkv_slice_of("x")};
        CHECK(!strcmp(await(ask(i, &own))->value, "2"));
    }
    teardown();
}

/* Only H has the first increment. */
static void a_replica_with_a_new_disk_declines(void) {
    begin();
    cut(H, C);
    const answer *a = increment(H);
    lose_parked();
    stop_repairs();
    replace_disk(B);
    advance(500);
    warm_up();
    CHECK(a->times && !holds(B, "x") && !holds(C, "x"));
    const answer *b = increment(C);
    expect_both(a, b);
    teardown();
}

/* A read copies the offer of H from the memory of B, which then loses its power. If B has forgotten
 * its promise, it confirms a put with an earlier version, which the increment replaces. */
static void a_receiver_keeps_its_promise_through_a_power_cut(void) {
    begin();
    nodes[C].skew_ms = -150;
    advance(1000);
    next_step();
    cut(H, B);
    number(command(H, "INCR warm")); /* the time on the disk of B stays behind */
    lose_parked();
    advance(200);
    cut(H, C);
    nodes[B].slow_disk = true;
    increment(H);
    get(H, "x", DKV_LEVEL_QUORUM);
    drop_parked();
    memset(parks, 0, sizeof parks);
    stop_repairs();
    park_all_to(H, DKV_MSG_APPLY, true);
    park_all_to(H, DKV_MSG_FETCH, true);
    park(H, B, DKV_MSG_APPLY, true);
    park(H, C, DKV_MSG_APPLY, true);
    dkv_sim_disk_power_cut(nodes[B].disk);
    kill(B);
    nodes[B].slow_disk = false;
    start(B);
    get(B, "other", DKV_LEVEL_QUORUM);
    advance(20);
    const answer *a = put(C, "x", "100", DKV_LEVEL_QUORUM);
    advance(100);
    go_on();
    CHECK(!await(a)->err);
    a = await(get(H, "x", DKV_LEVEL_ALL));
    CHECK(!strcmp(a->value, "100") || !strcmp(a->value, "101"));
    teardown();
}

static void an_answer_needs_two_disks(void) {
    begin();
    nodes[H].slow_disk = true;
    cut(H, C);
    const answer *a = increment(H);
    CHECK(holds(H, "x") && holds(B, "x") && !a->times);
    go_on();
    CHECK(a->times && number(a) == 1);
    teardown();
}

/* The key moves from node 0 to node 3. These two are no majority of any list, and both miss the
 * first increment. */
static void a_key_that_moves_gets_no_offer(void) {
    char key[16], text[32];
    unsigned n = 0;
    choose_plant();
    setup_without(4, 3, 15);
    CHECK(dkv_cluster_map_new("test", 3, &map->former) == DKV_OK);
    for (int i = 0; i < 3; i++) CHECK(!dkv_cluster_map_add(map->former, &map->members[i]));
    map->epoch++;
    map->feature_level = FEATURE_LEVEL;
    map->move = DKV_MOVE_FILLS;
    park_everywhere(DKV_MSG_VOTE, true); /* so the change stays at this step */
    for (int i = 0; i < 4; i++) start(i);
    advance(3000);
    meet();
    do snprintf(key, sizeof key, "x%u", n++);
    while (!place(key, 0) || !place(key, 1) || !place(key, 2));
    CHECK(dkv_node_has_share(nodes[3].node, hash_of(key).token));
    CHECK(dkv_node_feature_level(nodes[0].node) == FEATURE_LEVEL);
    H = 1;
    snprintf(text, sizeof text, "INCR %s", key);
    next_step();
    park_all_to(0, DKV_MSG_APPLY, true);
    park_all_to(3, DKV_MSG_APPLY, true);
    park_all_to(0, DKV_MSG_FETCH, true);
    CHECK(number(command(1, text)) == 1);
    lose_parked();
    park_everywhere(DKV_MSG_VOTE, true);
    number(command(0, "INCR warm"));
    CHECK(!holds(0, key) && number(command(0, text)) == 2);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(an_increment_takes_one_round_trip),
    CHECK_TEST(a_coordinator_declines_an_earlier_offer),
    CHECK_TEST(a_coordinator_that_takes_a_later_offer_has_no_vote),
    CHECK_TEST(an_offer_on_an_old_record_leaves_no_trace),
    CHECK_TEST(one_refusal_does_not_withdraw_an_offer),
    CHECK_TEST(a_refusal_and_a_silent_replica_cost_a_second),
    CHECK_TEST(a_put_at_all_outwaits_a_slow_peer_after_a_refusal),
    CHECK_TEST(an_increment_waits_at_most_a_second_behind_such_a_put),
    CHECK_TEST(the_vote_of_a_lost_disk_is_void),
    CHECK_TEST(no_vote_counts_without_the_own_store),
    CHECK_TEST(a_record_that_only_the_receiver_has_spreads),
    CHECK_TEST(a_replica_with_a_new_disk_declines),
    CHECK_TEST(a_receiver_keeps_its_promise_through_a_power_cut),
    CHECK_TEST(an_answer_needs_two_disks),
    CHECK_TEST(a_key_that_moves_gets_no_offer),
};

CHECK_MAIN(tests)
