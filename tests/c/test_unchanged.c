/* Only writes break a watch, and locks do not (coordinator/round/unchanged.h). */
#define FEATURE_LEVEL 5
#include "coordinator/round/unchanged.h"
#include "heavy_world.h"
#include "model/transaction.h"

#define ONLY_LOCK "PERSIST x" /* as a heavy request */

static dkv_watch watch_x(void) {
    const answer *a = await(ask(B, &(dkv_request){.op = DKV_OP_QUERY, .key = dkv_slice_of("x")}));
    CHECK(!a->err);
    return a->watch;
}

/* A command, a transaction and a heavy request must agree. The last of them locks the key. */
static bool still_holds(int i, dkv_watch watch) {
    dkv_request asked = patient(DKV_OP_COMMAND, DKV_WEIGHT_LIGHT);
    asked.watch = watch;
    int err = await(send_with(i, ONLY_LOCK, asked))->err;
    CHECK(!err || err == DKV_ERR_CONDITION);
    dkv_buf conditions = {0};
    dkv_expectation unchanged = {DKV_EXPECT_WATCH, 0, dkv_slice_of("x"), .watch = watch};
    CHECK(!dkv_conditions_add(&conditions, &unchanged));
    for (dkv_weight weight = DKV_WEIGHT_LIGHT; weight <= DKV_WEIGHT_HEAVY; weight++) {
        asked = patient(DKV_OP_TRANSACTION, weight);
        asked.conditions = dkv_buf_slice(&conditions);
        CHECK(await(send_with(i, "INCR y; " ONLY_LOCK, asked))->err == err);
    }
    dkv_buf_free(&conditions);
    return !err;
}

static void locks_leave_a_watch_alone(void) {
    const char *states[] = {"PERSIST x", "INCR x", "DEL x", "RPUSH x a"};
    begin_roomy();
    for (int i = 0; i < n_nodes; i++) {
        number(light(H, states[i]));
        dkv_watch first = watch_x();
        number(heavy(E, ONLY_LOCK));
        dkv_watch later = watch_x();
        CHECK(dkv_version_cmp(first.version, later.version) < 0);
        CHECK(!await(transact(C, "SETEX x never 1; INCR z"))->err);
        CHECK(still_holds(i, first) && still_holds(i, later));
    }
    end();
}

static void a_write_of_the_same_value_between_locks_breaks_a_watch(void) {
    begin_roomy();
    number(light(H, "INCR x"));
    for (int kind = 0; kind < 4; kind++) {
        dkv_watch watch = watch_x();
        number(heavy(E, ONLY_LOCK));
        ADVANCE_UNTIL(is_tidy());
        if (kind == 0) {
            /* A copy never becomes a round, as a put after a recent lock would. */
            dkv_version version = {newest(hash_of("x")).version.hlc + 4, 1};
            dkv_request copy = {.op = DKV_OP_PUT,
                                .version = version,
                                .copies = true,
                                .key = dkv_slice_of("x"),
                                .value = dkv_slice_of("1")};
            CHECK(!await(ask(H, &copy))->err);
        }
        if (kind == 1) CHECK(!await(put(B, "x", "1", DKV_LEVEL_ALL))->err);
        if (kind == 2) number(transact(C, "INCR z; SET x 1"));
        if (kind == 3) number(heavy(E, "INCR z; SET x 1"));
        number(heavy(E, ONLY_LOCK));
        CHECK(!still_holds(kind, watch));
    }
    end();
}

static void a_write_that_shares_its_round_with_a_lock_breaks_a_watch(void) {
    begin_roomy();
    for (int i = 0; i < 2; i++) { /* the key is absent at first */
        dkv_watch watch = watch_x();
        hold_all();
        command(H, "PERSIST x");
        flow();
        const answer *write = command(H, i ? "SET x 1" : "SET x 1; DEL x");
        const answer *lock = transact(H, "SETEX x never 1; INCR z");
        flow();
        go_on();
        CHECK(!await(write)->err && !await(lock)->err && !still_holds(B, watch));
        number(light(H, "INCR x"));
    }
    end();
}

static void a_key_that_expires_in_a_lock_breaks_a_watch(void) {
    begin_roomy();
    CHECK(!await(light(H, "SET x 1 PX 500"))->err);
    dkv_watch watch = watch_x();
    const answer *a = heavy_until(gates, E, "SETNX x 2; " GATE);
    advance(1500);
    open_gates();
    CHECK(number(a) == 0 && !still_holds(B, watch));
    end();
}

static void a_watch_outlasts_the_nodes_that_have_locked_its_key(void) {
    begin_roomy();
    number(light(H, "INCR x"));
    dkv_watch watch = watch_x();
    heavy_until(gates, E, "INCR x; " GATE);
    kill(E);
    open_gates();
    CHECK(count_in(B, "x") == 1);
    start(E);
    kill(H);
    advance(2000);
    CHECK(still_holds(B, watch));
    end();
}

static void the_oldest_key_is_forgotten_first(void) {
    dkv_unchanged all = {0};
    dkv_message apply = {.terms = {DKV_TERMS_ROUND, .last_write = {4, 1}}, .apply.version = {8, 1}};
    for (uint64_t token = 0; token <= DKV_UNCHANGED_MAX; token++)
        dkv_unchanged_note(&all, token, apply.apply.version, &apply.terms);
    CHECK(all.by_token.len == DKV_UNCHANGED_MAX);
    CHECK(dkv_unchanged_since(&all, 0, apply.apply.version).hlc == 0);
    CHECK(dkv_unchanged_since(&all, 1, apply.apply.version).hlc == 4);
    dkv_unchanged_free(&all);
}

static const check_test tests[] = {
    CHECK_TEST(locks_leave_a_watch_alone),
    CHECK_TEST(a_write_of_the_same_value_between_locks_breaks_a_watch),
    CHECK_TEST(a_write_that_shares_its_round_with_a_lock_breaks_a_watch),
    CHECK_TEST(a_key_that_expires_in_a_lock_breaks_a_watch),
    CHECK_TEST(a_watch_outlasts_the_nodes_that_have_locked_its_key),
    CHECK_TEST(the_oldest_key_is_forgotten_first),
};
CHECK_MAIN(tests)
