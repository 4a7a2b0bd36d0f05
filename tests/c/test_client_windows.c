/* The rules of client/window.h: what a client has in flight, and what it sends again. */
#include "client_requests.h"
#include "rpc/clock.h"

#define MANY 5000u
#define WINDOW 1024u /* small writes, at first */
#define SHORT_MS 400u

static char keys[MANY][16];
static dkv_client_op ops[MANY];

/* Fills `ops` with operations for different keys, which all go to the same node first. */
static void prepare(size_t n, dkv_op kind, bool is_bulk, uint32_t timeout_ms) {
    unsigned number = 0;
    for (size_t i = 0; i < n; i++) {
        do {
            snprintf(keys[i], sizeof keys[i], "key %u", number++);
        } while (replica_of(keys[i], 0) != 0);
        ops[i] = op_of(kind, keys[i], timeout_ms);
        ops[i].is_bulk = is_bulk;
        ops[i].call_ns = dkv_monotonic_ns();
        ops[i].request.level = DKV_LEVEL_ONE;
    }
}

static void start(size_t n) {
    CHECK(dkv_client_start(client, ops, n) == DKV_OK);
}

/* The nodes get exactly `wanted` requests, and no more while they don't answer. */
static void await_requests(size_t n, unsigned wanted) {
    while (requests() < wanted) CHECK(!dkv_client_wait(client, ops, n, 10));
    CHECK(!dkv_client_wait(client, ops, n, 50) && requests() == wanted);
}

static void all_succeed(size_t n) {
    set_moods(ANSWER);
    CHECK(dkv_client_wait(client, ops, n, LONG_MS));
    for (size_t i = 0; i < n; i++) {
        CHECK(ops[i].err == DKV_OK);
        free(ops[i].value);
    }
}

static void be_busy(dkv_outcome outcome) {
    for (int i = 0; i < FAKES; i++) {
        atomic_store(&fakes[i].err, DKV_ERR_BUSY);
        atomic_store(&fakes[i].outcome, outcome);
    }
    set_moods(ERROR);
}

/* ---- in flight ---- */

/* The limit is the same for the operations of a bulk call and for single ones. */
static void small_writes_wait_for_their_turn(void) {
    for (int is_bulk = 0; is_bulk < 2; is_bulk++) {
        begin();
        set_moods(HOLD);
        prepare(MANY, DKV_OP_PUT, is_bulk, 0);
        start(MANY);
        await_requests(MANY, WINDOW);
        all_succeed(MANY);
        CHECK(writes() == MANY);
        end();
    }
}

/* Large values in flight are limited to a few MiB, and don't hold up small writes. */
static void large_writes_have_their_own_window(void) {
    static uint8_t value[DKV_VALUE_MAX];
    begin();
    set_moods(HOLD);
    prepare(41, DKV_OP_PUT, true, 0);
    for (int i = 0; i < 40; i++) ops[i].request.value = (dkv_slice){value, sizeof value};
    start(41);
    await_requests(41, 2 + 1);
    all_succeed(41);
    end();
}

/* A client that knows nothing about the sizes of values asks for few at first. */
static void reads_begin_with_a_small_window(void) {
    begin();
    set_moods(HOLD);
    prepare(MANY, DKV_OP_GET, true, 0);
    start(MANY);
    await_requests(MANY, 32);
    all_succeed(MANY);
    end();
}

/* A single write is not at the end of the line behind a bulk call. */
static void single_writes_take_turns_with_bulk_calls(void) {
    begin();
    prepare(MANY, DKV_OP_PUT, true, 0);
    ops[MANY - 1].is_bulk = false;
    start(MANY);
    all_succeed(MANY);
    CHECK(ops[MANY - 1].version.hlc < ops[2 * WINDOW].version.hlc);
    end();
}

/* If nothing completes, the writes in line fail as busy. They were never sent. The client connects
 * first, because a new session is a sign of life, which allows a second round (rule 9). */
static void the_line_fails_when_nothing_completes(void) {
    begin();
    prepare(MANY, DKV_OP_PUT, true, 4 * SHORT_MS);
    CHECK(get(keys[0]).err == DKV_OK);
    set_moods(SILENT);
    start(MANY);
    CHECK(dkv_client_wait(client, ops, MANY, LONG_MS));
    for (size_t i = 0; i < WINDOW; i++) CHECK(ops[i].err == DKV_ERR_DEADLINE);
    for (size_t i = WINDOW; i < MANY; i++)
        CHECK(ops[i].err == DKV_ERR_BUSY && ops[i].outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(writes() <= WINDOW);
    /* The owner may be healthy, and wait for another replica. */
    CHECK(!ops[MANY - 1].n_missing && strstr(ops[MANY - 1].detail, "the requests ahead of it"));
    end();
}

/* ---- refusals ---- */

/* Reads and writes that a busy node has refused are sent again, until it takes them. */
static void refused_operations_are_sent_again(void) {
    static const dkv_op kinds[] = {DKV_OP_GET, DKV_OP_PUT, DKV_OP_DELETE};
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        begin();
        be_busy(kinds[i] == DKV_OP_GET ? DKV_OUTCOME_NONE : DKV_OUTCOME_NOT_APPLIED);
        prepare(20, kinds[i], false, 0);
        start(20);
        while (requests() < 60) CHECK(!dkv_client_wait(client, ops, 20, 10));
        all_succeed(20);
        end();
    }
}

/* A node that stays busy is asked ever less often, and its refusal is the result. */
static void a_lasting_refusal_is_the_result(void) {
    begin();
    put("a"); /* connects */
    be_busy(DKV_OUTCOME_NOT_APPLIED);
    dkv_client_op op = run(op_of(DKV_OP_PUT, "a", SHORT_MS));
    CHECK(op.err == DKV_ERR_BUSY && op.outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strcmp(op.detail, "fake error") == 0 && writes() <= 12);
    end();
}

/* BUSY alone doesn't prove that a write was not applied. */
static void unknown_writes_are_not_sent_again(void) {
    static const dkv_outcome outcomes[] = {DKV_OUTCOME_UNKNOWN, DKV_OUTCOME_NONE};
    for (size_t i = 0; i < 2; i++) {
        begin();
        be_busy(outcomes[i]);
        dkv_client_op op = put("a");
        CHECK(op.err == DKV_ERR_BUSY && op.outcome == DKV_OUTCOME_UNKNOWN && writes() == 1);
        end();
    }
}

/* The same if another node refuses a write whose first answer was lost. */
static void a_refusal_does_not_end_a_doubt(void) {
    begin();
    for (int i = 0; i < 3; i++) put("a"); /* borrows versions */
    unsigned before = writes();
    be_busy(DKV_OUTCOME_NOT_APPLIED);
    set_mood(coordinator_of("a", 0), BREAK);
    dkv_client_op op = put("a");
    CHECK(op.err && op.outcome == DKV_OUTCOME_UNKNOWN && writes() <= before + FAKES);
    end();
}

/* ---- order ---- */

static void prepare_one_key(size_t n, uint32_t timeout_ms) {
    prepare(n, DKV_OP_PUT, true, timeout_ms);
    for (size_t i = 0; i < n; i++) ops[i].request.key = ops[0].request.key;
}

/* A write that is sent again does not overtake a later one of its key. */
static void the_writes_of_a_key_keep_their_order(void) {
    begin();
    be_busy(DKV_OUTCOME_NOT_APPLIED);
    prepare_one_key(50, 0);
    start(50);
    while (writes() < 4) CHECK(!dkv_client_wait(client, ops, 50, 10));
    all_succeed(50);
    for (size_t i = 1; i < 50; i++) CHECK(ops[i - 1].version.hlc < ops[i].version.hlc);
    end();
}

/* Cancelling the last write of a key, or one in the middle, lets no other one start early. */
static void cancelled_writes_leave_the_order(void) {
    begin();
    set_moods(HOLD);
    prepare_one_key(5, 0);
    start(4);
    dkv_client_abandon(client, &ops[1], 1);
    dkv_client_abandon(client, &ops[3], 1);
    CHECK(dkv_client_start(client, &ops[4], 1) == DKV_OK);
    await_requests(1, 1);
    set_moods(ANSWER);
    CHECK(dkv_client_wait(client, &ops[4], 1, LONG_MS) && writes() == 3);
    CHECK(ops[0].version.hlc < ops[2].version.hlc && ops[2].version.hlc < ops[4].version.hlc);
    end();
}

/* The writes behind one that times out don't take another timeout each. */
static void the_writes_of_a_key_fail_together(void) {
    begin();
    prepare_one_key(1, 0); /* a new connection would be a sign of life (rule 9) */
    start(1);
    all_succeed(1);
    set_moods(SILENT);
    prepare_one_key(MANY, SHORT_MS);
    start(MANY);
    CHECK(dkv_client_wait(client, ops, MANY, LONG_MS) && writes() <= 1 + 1);
    for (size_t i = 1; i < MANY; i++)
        CHECK(ops[i].err == DKV_ERR_BUSY && ops[i].outcome == DKV_OUTCOME_NOT_APPLIED);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(small_writes_wait_for_their_turn),
    CHECK_TEST(large_writes_have_their_own_window),
    CHECK_TEST(reads_begin_with_a_small_window),
    CHECK_TEST(single_writes_take_turns_with_bulk_calls),
    CHECK_TEST(the_line_fails_when_nothing_completes),
    CHECK_TEST(refused_operations_are_sent_again),
    CHECK_TEST(a_lasting_refusal_is_the_result),
    CHECK_TEST(unknown_writes_are_not_sent_again),
    CHECK_TEST(a_refusal_does_not_end_a_doubt),
    CHECK_TEST(the_writes_of_a_key_keep_their_order),
    CHECK_TEST(cancelled_writes_leave_the_order),
    CHECK_TEST(the_writes_of_a_key_fail_together),
};

CHECK_MAIN(tests)
