/* The TIME of scripts (replica/given_time.h). Clocks stand still unless the test advances them. */
#define FEATURE_LEVEL 2
#define VALUE_BYTES 128
#include "base/plant.h"
#include "replica_world.h"
#include "value/keyspace.h"

#define CALLS 48u

static uint64_t times[CALLS]; /* by call */
static unsigned runs_of[CALLS];

/* The source is one byte, the number of the call. A script in a transaction touches a key that it
 * does not declare, so it runs several times. */
static void note_time(const dkv_context *context, dkv_args args, dkv_value *value,
                      dkv_answers *said) {
    (void)value;
    unsigned call = args.at[1].data[0];
    uint64_t time_us = (*context->time_us)++;
    CHECK(!runs_of[call]++ || times[call] == time_us);
    CHECK(time_us / 1000 - context->now_ms <= 1);
    times[call] = time_us;
    if (context->keyspace) {
        dkv_slice words[] = {dkv_slice_of("INCR"), dkv_slice_of("undeclared")};
        dkv_keyspace_run_one(context, (dkv_args){words, 2}, said);
    } else {
        dkv_answers_add(said, (dkv_answer){.kind = DKV_ANSWER_NIL});
    }
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    run_script = note_time;
    memset(runs_of, 0, sizeof runs_of);
    setup(3, 3);
    advance(1000);
    find_replicas();
}

/* Sends two calls in one request. */
static const answer *send_calls(dkv_op op, unsigned first) {
    dkv_buf list = {0};
    for (unsigned i = 0; i < 2; i++) {
        uint8_t call = (uint8_t)(first + i);
        dkv_slice words[] = {dkv_slice_of(op == DKV_OP_QUERY ? "EVAL_RO" : "EVAL"),
                             {&call, 1},
                             dkv_slice_of("1"),
                             dkv_slice_of(KEY)};
        CHECK(!dkv_commands_add(&list, (dkv_args){words, 4}));
    }
    dkv_request request = {.op = op, .commands = dkv_buf_slice(&list)};
    if (op != DKV_OP_TRANSACTION) request.key = dkv_slice_of(KEY);
    const answer *a = ask(owner, &request);
    dkv_buf_free(&list);
    return a;
}

static void each_script_has_its_own_time(void) {
    const dkv_op ops[] = {DKV_OP_COMMAND, DKV_OP_QUERY, DKV_OP_TRANSACTION};
    const answer *sent[CALLS / 2];
    begin();
    for (unsigned i = 0; i < CALLS / 2; i++) { /* eight of each kind at once */
        sent[i] = send_calls(ops[i / 8], 2 * i);
        for (unsigned k = i - 7; i % 8 == 7 && k <= i; k++) {
            ADVANCE_UNTIL(sent[k]->times);
            CHECK(!sent[k]->err);
        }
    }
    CHECK(runs_of[32] > 1);
    for (unsigned i = 0; i < CALLS; i++) {
        CHECK(runs_of[i]);
        for (unsigned k = 0; k < i; k++) CHECK(times[k] != times[i]);
    }
    teardown();
}

static void the_time_follows_only_a_clock_that_goes_far_back(void) {
    const uint64_t ms = 1700000000000;
    setup(1, 1);
    dkv_node *alone = nodes[0].node;
    uint64_t first_us = dkv_node_give_time_us(alone, 7000, ms);
    CHECK(first_us % 1000 == 7);
    CHECK(dkv_node_give_time_us(alone, 7000, ms) == first_us + 1);
    CHECK(dkv_node_give_time_us(alone, 7000, ms - 900) == first_us + 2);
    CHECK(dkv_node_give_time_us(alone, 7000, ms + 3600000) == first_us + 3600000000);
    CHECK(dkv_node_give_time_us(alone, 7000, ms + 1) == first_us + 1000);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_script_has_its_own_time),
    CHECK_TEST(the_time_follows_only_a_clock_that_goes_far_back),
};

CHECK_MAIN(tests)
