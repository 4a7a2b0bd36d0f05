/* Pops that wait at their coordinator for the round of a push (coordinator/round/parking.h). */
#define FEATURE_LEVEL 4
#include "round_world.h"

static const answer *pop_with(int i, const char *text) {
    const answer *a = send_with(i, text, (dkv_request){DKV_OP_COMMAND, .peer.may_park = true});
    flow();
    return a;
}

static const answer *pop(int i) {
    return pop_with(i, "BLPOP q 0");
}

/* The items have one letter. */
static bool has_got(const answer *a, char letter) {
    return a->times && !a->err && a->value[0] == DKV_ANSWER_ARRAY && a->value[a->len - 1] == letter;
}

static bool has_nothing(const answer *a) {
    return a->times && !a->err && a->value[0] == DKV_ANSWER_NIL_ARRAY;
}

static dkv_version version_at(int i) {
    dkv_store_entry entry = {0};
    dkv_store_peek(store_of(i), hash_of("q"), &entry);
    return entry.version;
}

/* The key is absent, and its updates meet at H. */
static void begin_busy(void) {
    begin();
    CHECK(number(command(H, "RPUSH q a")) == 1 && has_got(await(pop(H)), 'a'));
    flow();
    memset(delivered, 0, sizeof delivered);
}

static void a_push_and_a_parked_pop_share_one_round(void) {
    begin_busy();
    dkv_version before = version_at(B);
    const answer *a = pop(B);
    CHECK(!a->times && arrived(DKV_MSG_FORWARD) == 1 && !arrived(DKV_MSG_FETCH));
    CHECK(number(command(C, "RPUSH q b")) == 1 && has_got(a, 'b'));
    CHECK(arrived(DKV_MSG_APPLY) == 2 && !arrived(DKV_MSG_FETCH));
    CHECK(dkv_version_cmp(version_at(B), before) > 0 && number(command(C, "LLEN q")) == 0);
    teardown();
}

static void parked_pops_get_the_items_in_their_order(void) {
    begin_busy();
    const answer *first = pop(C), *later = pop(H), *last = pop(B);
    CHECK(number(command(B, "RPUSH q b c")) == 2);
    CHECK(has_got(first, 'b') && has_got(later, 'c') && !last->times);
    CHECK(number(command(B, "RPUSH q d e")) == 2 && has_got(last, 'd'));
    CHECK(has_got(pop(B), 'e'));
    teardown();
}

static void a_pop_that_has_an_item_waits_for_the_votes_beyond_its_time(void) {
    begin_busy();
    const answer *a = pop(H);
    park_everywhere(DKV_MSG_APPLY_REPLY, true);
    const answer *push = command(H, "RPUSH q b");
    advance(3 * DKV_PARK_MS);
    CHECK(!a->times && !push->times);
    go_on();
    CHECK(number(push) == 1 && has_got(a, 'b') && arrived(DKV_MSG_APPLY) == 2); /* no seal */
    teardown();
}

static void the_item_of_a_transaction_is_handed_over_at_its_unlock(void) {
    begin_busy();
    const answer *a = pop(B);
    CHECK(number(transact(H, "RPUSH q b; INCR jobs")) == 1);
    flow();
    CHECK(has_got(a, 'b') && number(command(C, "LLEN q")) == 0);
    teardown();
}

static void the_pops_of_one_node_end_together_and_write_nothing(void) {
    begin_busy();
    const answer *first = pop(B);
    advance(DKV_PARK_MS / 2);
    const answer *later = pop(B), *other = pop(C);
    advance(DKV_PARK_MS / 2 + 5);
    CHECK(has_nothing(first) && has_nothing(later) && !other->times);
    CHECK(has_nothing(await(other)) && !arrived(DKV_MSG_APPLY) && !arrived(DKV_MSG_FETCH));
    teardown();
}

static void a_pop_of_another_type_gets_nothing(void) {
    begin_busy();
    const answer *other = pop_with(B, "BZPOPMIN q 0"), *a = pop(B);
    CHECK(number(command(C, "RPUSH q b")) == 1 && has_nothing(other) && has_got(a, 'b'));
    teardown();
}

static void a_record_from_another_node_ends_the_wait(void) {
    begin();
    const answer *a = pop(B);
    CHECK(!a->times && !arrived(DKV_MSG_FORWARD));
    const answer *push = command(C, "RPUSH q b");
    flow();
    CHECK(push->times && has_nothing(a) && number(command(C, "LLEN q")) == 1);
    teardown();
}

static void no_item_goes_to_a_client_that_has_gone(void) {
    begin_busy();
    const answer *near = pop(H), *far = pop(B);
    answers[near - answers].is_unwanted = answers[far - answers].is_unwanted = true;
    step(B, (dkv_event){.kind = DKV_EVENT_CLIENTS_LEFT});
    flow();
    CHECK(number(command(C, "RPUSH q b c")) == 2 && number(command(C, "LLEN q")) == 2);
    CHECK(has_nothing(near) && has_nothing(far));
    teardown();
}

static void no_item_goes_to_a_node_that_has_died(void) {
    begin_busy();
    pop(B);
    kill(B);
    flow();
    CHECK(number(command(H, "RPUSH q b")) == 1 && number(command(H, "LLEN q")) == 1);
    teardown();
}

static void a_home_that_stops_ends_the_wait(void) {
    begin_busy();
    const answer *a = pop(B);
    step(H, (dkv_event){.kind = DKV_EVENT_STOP});
    flow();
    CHECK(has_nothing(await(a)));
    teardown();
}

static void a_pop_outlasts_the_death_of_the_home(void) {
    begin_busy();
    const answer *a = pop(B);
    kill(H);
    CHECK(has_nothing(await(a)));
    teardown();
}

static void a_wait_learns_that_parked_pops_take_the_items(void) {
    begin_busy();
    dkv_request asked = {DKV_OP_WAIT, .key = dkv_slice_of("q"), .timeout_ms = LONG_MS,
                         .seen = DKV_SEEN_ABSENT, .last_seen = version_at(H)};
    const answer *usual = ask(C, &asked);
    asked.peer.may_park = true;
    const answer *eager = ask(C, &asked);
    advance(10);
    const answer *a = pop(B);
    CHECK(!eager->times && number(command(H, "RPUSH q b")) == 1 && has_got(a, 'b'));
    advance(10);
    CHECK(eager->has_changed && !dkv_seen_is_present(&eager->seen) && !usual->times);
    teardown();
}

static void nor_to_one_that_has_gone_while_its_pop_waited_for_a_lock(void) {
    begin_busy();
    park_everywhere(DKV_MSG_APPLY_REPLY, true);
    const answer *push = transact(H, "RPUSH q b; INCR jobs");
    flow();
    const answer *a = pop(B);
    answers[a - answers].is_unwanted = true;
    step(B, (dkv_event){.kind = DKV_EVENT_CLIENTS_LEFT});
    flow();
    go_on();
    CHECK(number(push) == 1 && await(a)->err == DKV_ERR_CANCELLED);
    CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && number(command(C, "LLEN q")) == 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_push_and_a_parked_pop_share_one_round),
    CHECK_TEST(parked_pops_get_the_items_in_their_order),
    CHECK_TEST(a_pop_that_has_an_item_waits_for_the_votes_beyond_its_time),
    CHECK_TEST(the_item_of_a_transaction_is_handed_over_at_its_unlock),
    CHECK_TEST(the_pops_of_one_node_end_together_and_write_nothing),
    CHECK_TEST(a_pop_of_another_type_gets_nothing),
    CHECK_TEST(a_record_from_another_node_ends_the_wait),
    CHECK_TEST(no_item_goes_to_a_client_that_has_gone),
    CHECK_TEST(no_item_goes_to_a_node_that_has_died),
    CHECK_TEST(a_home_that_stops_ends_the_wait),
    CHECK_TEST(a_pop_outlasts_the_death_of_the_home),
    CHECK_TEST(a_wait_learns_that_parked_pops_take_the_items),
    CHECK_TEST(nor_to_one_that_has_gone_while_its_pop_waited_for_a_lock),
};

CHECK_MAIN(tests)
