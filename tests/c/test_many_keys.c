/* Transactions with many keys or large values (transaction/transaction.h, rules 17 to 19). Scripts
 * have tabs in place of spaces. */
#define ROUNDS_MAX 1000 /* a store reads few records at a time */
#include "round_world.h"
#include "script/script.h"

#define COUNT_UP(n) "EVAL for\ti=1," #n "\tdo\tredis.call('incr','k'..i)end\treturn\t1 0"
#define ADD_UP(n) \
    "EVAL local\ts=0\tfor\ti=1," #n "\tdo\ts=s+(redis.call('get','k'..i)or\t0)end\treturn\ts 0"

static unsigned n_runs;

static void count_run(const dkv_context *context, dkv_args args, dkv_value *value,
                      dkv_answers *out) {
    n_runs++;
    dkv_script_run(context, args, value, out);
}

static void begin_with_five(void) {
    run_script = count_run;
    choose_plant();
    setup(5, 3);
    advance(1000);
    n_runs = 0;
}

static void begin_with_three(void) {
    run_script = count_run;
    begin();
    n_runs = 0;
}

static uint64_t takeovers(void) {
    uint64_t n = 0;
    for (int i = 0; i < n_nodes; i++) n += nodes[i].node->replica->counts.resolved_attempts;
    return n;
}

static void independent_keys_share_a_run(void) {
    begin_with_three();
    CHECK(number(transact(H, COUNT_UP(100))) == 1 && n_runs <= 3);
    CHECK(number(transact(B, ADD_UP(100))) == 100);
    teardown();
    begin_with_five();
    CHECK(number(transact(0, COUNT_UP(100))) == 1 && n_runs <= 4);
    teardown();
}

static void keys_of_other_nodes_are_read(void) {
    begin_with_five();
    CHECK(number(transact(0, COUNT_UP(40))) == 1);
    advance(100);
    for (int i = 0; i < n_nodes; i++) CHECK(number(transact(i, ADD_UP(40))) == 40);
    teardown();
}

static void a_late_transaction_is_not_too_large(void) {
    char text[4096] = "INCR x";
    for (unsigned i = 0; i < 200; i++)
        snprintf(text + strlen(text), sizeof text - strlen(text), "; INCR k%u", i);
    begin_with_three();
    hold_all();
    const answer *a = send_with(H, text, (dkv_request){.op = DKV_OP_TRANSACTION, .timeout_ms = 50});
    CHECK(await(a)->err == DKV_ERR_DEADLINE && !a->is_too_large);
    teardown();
}

static void a_transaction_has_at_most_ten_thousand_keys(void) {
    begin_with_three();
    const answer *a = await(transact(H, COUNT_UP(10001)));
    CHECK(a->err == DKV_ERR_INVALID && a->is_too_large && strstr(last_detail, "10,000 keys"));
    CHECK(!holds(H, "k1"));
    a = await(
        transact(H, "EVAL for\ti=1,1100\tdo\tredis.call('get',string.rep('k',1000)..i)end 0"));
    CHECK(a->err == DKV_ERR_INVALID && strstr(last_detail, "1 MiB together"));
    teardown();
}

static void a_large_attempt_has_few_steps_in_flight(void) {
    begin_with_three();
    hold_all();
    const answer *a = transact(H, COUNT_UP(2500));
    for (flow(); !a->times; hop()) CHECK(n_parked <= 2 * 1024);
    go_on();
    CHECK(number(a) == 1 && number(transact(C, ADD_UP(2500))) == 2500);
    teardown();
}

static void a_large_attempt_may_take_three_seconds(void) {
    begin_with_three();
    hold_all();
    const answer *a = transact(H, COUNT_UP(1100));
    for (flow(); !holds(H, "k1100");) hop();
    memset(parks, 0, sizeof parks);
    park_everywhere(DKV_MSG_APPLY, true);
    hop();
    const answer *waiter = command(H, "INCR k1");
    advance(2900);
    CHECK(!a->times && !waiter->times && !takeovers());
    go_on();
    CHECK(number(a) == 1 && number(waiter) == 2);
    teardown();
}

#define THREE_VALUES "SETRANGE x 699999 a; SETRANGE y 699999 b; SETRANGE z 699999 c"

static void staged_values_outlive_their_coordinator(void) {
    for (int dies = 0; dies < 2; dies++) {
        begin_with_three();
        CHECK(number(transact(H, THREE_VALUES)) == 700000);
        if (dies) kill(H);
        advance(3000);
        CHECK(number(command(B, "STRLEN x")) == 700000 &&
              number(command(B, "STRLEN y")) == 700000 && number(command(B, "STRLEN z")) == 700000);
        teardown();
    }
}

static void a_lock_has_no_room_for_two_of_the_largest_values(void) {
    begin_with_three();
    CHECK(number(transact(H, "SETRANGE x 999999 a; SETRANGE y 999999 b")) == 1000000);
    CHECK(number(transact(H, "APPEND x a; SETRANGE z 999999 c")) == 1000001);
    const answer *a = await(transact(H, "APPEND x a; APPEND y b"));
    CHECK(a->err == DKV_ERR_INVALID && a->is_too_large && strstr(last_detail, "1.7 MiB"));
    CHECK(number(command(B, "STRLEN x")) == 1000001 && number(command(B, "STRLEN z")) == 1000000);
    teardown();
}

/* A node of an earlier version would close its link, and could not open its store again. */
static void below_level_4_no_key_is_long(void) {
    char key[DKV_SHORT_KEY_MAX + 2] = "", text[sizeof key + 32];
    memset(key, 'k', sizeof key - 1);
    begin_with_three();
    CHECK(put(H, key, "v", DKV_LEVEL_ALL)->reason == DKV_REASON_FEATURE_LEVEL);
    snprintf(text, sizeof text, "INCR x; INCR %s", key);
    CHECK(await(transact(H, text))->reason == DKV_REASON_FEATURE_LEVEL);
    const answer *a = transact(H, "INCR x; EVAL redis.call('incr',('k'):rep(1025)) 0");
    CHECK(await(a)->err && strstr(last_detail, "needs feature level 4"));
    CHECK(!holds(H, "x") && !holds(H, key));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(independent_keys_share_a_run),
    CHECK_TEST(keys_of_other_nodes_are_read),
    CHECK_TEST(a_late_transaction_is_not_too_large),
    CHECK_SLOW_TEST(a_transaction_has_at_most_ten_thousand_keys),
    CHECK_SLOW_TEST(a_large_attempt_has_few_steps_in_flight),
    CHECK_TEST(a_large_attempt_may_take_three_seconds),
    CHECK_TEST(staged_values_outlive_their_coordinator),
    CHECK_TEST(a_lock_has_no_room_for_two_of_the_largest_values),
    CHECK_TEST(below_level_4_no_key_is_long),
};

CHECK_MAIN(tests)
