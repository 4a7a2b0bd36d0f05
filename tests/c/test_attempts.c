/* Shared lines, guesses and the checks of a commit (transaction/transaction.h, rules 3, 4, 12). */
#define ROUNDS_MAX 1000 /* a store reads few records at a time */
#include "round_world.h"
#include "value/keyspace.h"

static void call(const dkv_context *context, const char *key, dkv_answers *said) {
    dkv_slice words[] = {dkv_slice_of("INCR"), dkv_slice_of(key)};
    dkv_keyspace_run_one(context, (dkv_args){words, 2}, said);
}

/* Like a script that takes the next jobs of a queue: increments `next`, and then undeclared keys
 * whose names depend on the result. The source is their number. */
static void take_jobs(const dkv_context *context, dkv_args args, dkv_value *value,
                      dkv_answers *said) {
    (void)value;
    dkv_answers others = {0};
    int64_t n = 0;
    CHECK(dkv_slice_is_number(args.at[1], &n));
    call(context, "next", said);
    for (int i = 0; i < n && !context->lack->kind; i++) {
        char key[32];
        snprintf(key, sizeof key, "job%u:%d", said->encoded.data[1], i);
        call(context, key, &others);
    }
    dkv_buf_free(&others.encoded);
}

static void begin_with_scripts(void) {
    run_script = take_jobs;
    begin();
}

/* ---- round trips ---- */

static void two_keys_take_two_round_trips(void) {
    begin();
    hold_all();
    CHECK(count_round_trips(transact(C, "INCR x; INCR y")) == 2);
    advance(5); /* for the UNLOCKs */
    hold_all();
    CHECK(count_round_trips(transact(B, "INCR x; INCR y")) == 3); /* it is forwarded */
    teardown();
}

static void undeclared_keys_need_no_round_of_their_own(void) {
    begin_with_scripts();
    hold_all();
    CHECK(count_round_trips(transact(C, "EVAL 7 0")) == 2 && finds(B, "job1:6", "1"));
    teardown();
}

static void small_keys_are_locked_at_once(void) {
    char text[1000] = "";
    begin();
    for (int i = 0; i < 80; i++) snprintf(text + strlen(text), 12, "INCR k%d;", i);
    hold_all();
    CHECK(count_round_trips(transact(H, text)) == 2);
    teardown();
}

/* ---- lines ---- */

static void a_locked_key_does_not_delay_other_keys(void) {
    begin();
    hold_all();
    transact(B, "INCR x; INCR y");
    flow();
    hop();
    kill(B);
    go_on();
    const answer *a = transact(H, "EXISTS x; EXISTS y");
    flow();
    const answer *other = transact(H, "INCR v; INCR w");
    advance(50);
    CHECK(!a->times && other->times && number(other) == 1 && number(a) == 0);
    teardown();
}

/* The client has its answer before the UNLOCK, so its WATCH waits for that. */
static void a_watch_holds_for_a_key_that_was_just_deleted(void) {
    begin();
    for (int i = 0; i < 3; i++) {
        CHECK(number(transact(H, "INCR x; INCR y")) > 0);
        advance(5);
        hold_all();
        const answer *a = transact(H, "DEL x; INCR y");
        for (flow(); !a->times;) hop();
        dkv_request query = {
            .op = DKV_OP_QUERY, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of("x")};
        a = send_with(i, "EXISTS x", query);
        go_on();
        CHECK(number(a) == 0);
        a = send_with(i, "INCR x", (dkv_request){.op = DKV_OP_COMMAND, .watch = a->watch});
        CHECK(number(a) == 1);
    }
    teardown();
}

/* ---- guesses ---- */

/* B commits the transaction, but all stores keep its locks. */
static void leave_locked(const char *text) {
    hold_all();
    const answer *a = transact(B, text);
    for (flow(); !a->times;) hop();
    advance(5);
    lose_parked();
    CHECK(!a->err);
}

static void a_guess_is_no_read(void) {
    begin();
    CHECK(number(transact(B, "INCR x; INCR y")) == 1);
    leave_locked("INCR x; INCR y");
    CHECK(number(transact(H, "COPY x z")) == 1 && finds(C, "z", "2"));
    teardown();
}

/* The coordinator has missed the latest write of `next`. */
static void keys_of_a_wrong_guess_do_not_count_towards_the_limit(void) {
    begin_with_scripts();
    plant(B, "next", "1", dkv_hlc_of_ms(wall_ms(H)));
    plant(C, "next", "1", dkv_hlc_of_ms(wall_ms(H)));
    const answer *a = transact(H, "EVAL 5100 1 next");
    CHECK(number(a) == 2 && finds(C, "job2:5099", "1"));
    a = await(transact(H, "EVAL 9999 1 next; MSET a 1 b 1"));
    CHECK(a->err == DKV_ERR_INVALID && a->is_too_large);
    teardown();
}

/* ---- checks ---- */

static void note_key(void *user, const dkv_message *message) {
    *(bool *)user = dkv_slice_eq(message->fetch.key, dkv_slice_of("y"));
}

/* H reads `x`. Then two replicas get a new `x`, and then all a new `y`, which H reads. */
static void write_between_reads(const int *missing) {
    begin();
    park_everywhere(DKV_MSG_FETCH, true);
    const answer *a = transact(H, "EXISTS x; EXISTS y; INCR z");
    flow();
    for (int at = n_parked; at--;) {
        bool is_late = false;
        CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[at].bytes), note_key, &is_late));
        if (!is_late) push(unpark(at));
    }
    advance(5);
    for (int i = 0; i < 3; i++) {
        if (i != *missing) plant(i, "x", "1", dkv_hlc_of_ms(wall_ms(H)));
    }
    for (int i = 0; i < 3; i++) plant(i, "y", "1", dkv_hlc_of_ms(wall_ms(H)));
    go_on();
    CHECK(number(a) == 1 && a->value[10] == 1 && finds(C, "z", "1"));
    teardown();
}

static void both_sides_check_the_keys_of_a_commit(void) {
    write_between_reads(&H);
    write_between_reads(&C);
}

static const check_test tests[] = {
    CHECK_TEST(two_keys_take_two_round_trips),
    CHECK_TEST(undeclared_keys_need_no_round_of_their_own),
    CHECK_TEST(small_keys_are_locked_at_once),
    CHECK_TEST(a_locked_key_does_not_delay_other_keys),
    CHECK_TEST(a_watch_holds_for_a_key_that_was_just_deleted),
    CHECK_TEST(a_guess_is_no_read),
    CHECK_SLOW_TEST(keys_of_a_wrong_guess_do_not_count_towards_the_limit),
    CHECK_TEST(both_sides_check_the_keys_of_a_commit),
};

CHECK_MAIN(tests)
