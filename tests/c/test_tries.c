/* When a client sends a request again (model/tries.h): the rules alone, and in the simulator. */
#include "base/plant.h"
#include "change_world.h"
#include "model/commands.h"
#include "model/transaction.h"
#include "model/tries.h"

#define NOW_NS (1000 * MS)
#define CLUSTER_MS INT64_C(1700000000000)

static const dkv_request put = {.op = DKV_OP_PUT, .ttl_ms = 1000};
static const dkv_request increment = {.op = DKV_OP_INCREMENT, .by = 1};
static const dkv_reply refusal = {.err = DKV_ERR_BUSY, .outcome = DKV_OUTCOME_NOT_APPLIED};
static const dkv_reply stale = {
    .err = DKV_ERR_DEADLINE, .outcome = DKV_OUTCOME_NOT_APPLIED, .stale = true};

static dkv_writer writer;
static dkv_loan loan;
static dkv_tries tries;

/* A new client, which has a loan if `lends`. */
static void begin(const dkv_request *request, bool lends) {
    writer = (dkv_writer){.cluster_ms = CLUSTER_MS, .takes_tickets = true, .last_ticket.origin = 7};
    loan = (dkv_loan){0};
    dkv_reply reply = {.lent = {dkv_hlc_of_ms(CLUSTER_MS), 8}};
    if (lends) dkv_writer_learn(&writer, &loan, &(dkv_tries){0}, &reply, NOW_NS, NOW_NS);
    tries = dkv_tries_of(request, false);
}

static dkv_request next_try(const dkv_request *request) {
    dkv_request copy = *request;
    dkv_tries_prepare(&tries, &writer, &loan, &copy, NOW_NS);
    return copy;
}

static void a_write_in_doubt_keeps_its_version_and_its_end(void) {
    begin(&put, true);
    dkv_request first = next_try(&put);
    dkv_tries_lost(&tries, &put);
    CHECK(dkv_tries_may_go_on(&tries));
    CHECK(dkv_tries_answered(&tries, &put, &stale) == DKV_TRY_NEXT_NODE);
    dkv_tries_begin_again(&tries, &put);
    dkv_request again = next_try(&put);
    CHECK(first.version.hlc && !dkv_version_cmp(first.version, again.version));
    CHECK(first.expires_ms && again.expires_ms == first.expires_ms);
    CHECK(!first.resent && again.resent);
}

static void a_large_write_keeps_half_of_its_time_for_another_node(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    const dkv_request large = {.op = DKV_OP_PUT, .value.len = 1000000};
    const dkv_tries movable[] = {{.ticket = {1, 1}}, {.is_repeatable = true}};
    for (size_t i = 0; i < 2; i++) {
        CHECK(dkv_tries_patience_ns(&movable[i], &large, 250 * MS, 5000 * MS) == 2500 * MS);
        CHECK(dkv_tries_patience_ns(&movable[i], &large, 250 * MS, 60000 * MS) > 10000 * MS);
    }
    CHECK(dkv_tries_patience_ns(&(dkv_tries){0}, &large, 250 * MS, 5000 * MS) > 5000 * MS);
}

static void a_write_in_doubt_without_a_version_or_a_ticket_ends_as_unknown(void) {
    const dkv_request transaction = {.op = DKV_OP_TRANSACTION};
    const dkv_request *all[] = {&put, &increment, &transaction};
    for (unsigned i = 0; i < 3; i++) {
        begin(all[i], all[i] != &put);
        writer.takes_tickets = all[i] != &increment;
        next_try(all[i]);
        dkv_tries_lost(&tries, all[i]);
        CHECK(!dkv_tries_may_go_on(&tries));
        CHECK(dkv_tries_outcome(&tries, all[i], false) == DKV_OUTCOME_UNKNOWN);
    }
}

static void a_stale_write_loses_its_version_and_then_its_time_limit(void) {
    begin(&put, true);
    next_try(&put);
    CHECK(dkv_tries_answered(&tries, &put, &stale) == DKV_TRY_SAME_NODE);
    dkv_request second = next_try(&put);
    CHECK(!second.version.hlc && !second.expires_ms && second.ttl_ms && second.begin_by_ms);
    CHECK(dkv_tries_answered(&tries, &put, &stale) == DKV_TRY_SAME_NODE);
    CHECK(!next_try(&put).begin_by_ms);
    CHECK(dkv_tries_answered(&tries, &put, &stale) == DKV_TRY_ENDS);
}

/* A put at QUORUM is interrupted, and replicas may have it. */
static dkv_try_next interrupt(const dkv_request *request, bool lends) {
    const dkv_reply interrupted = {
        .err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN, .stale = true};
    begin(request, lends);
    writer.takes_marked = tries.has_borrowed = true;
    CHECK(next_try(request).ticket.hlc);
    return dkv_tries_answered(&tries, request, &interrupted);
}

static void an_interrupted_put_without_a_loan_gets_no_second_end(void) {
    dkv_request request = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
    CHECK(interrupt(&request, false) == DKV_TRY_SAME_NODE);
    request.ttl_ms = 1000;
    CHECK(interrupt(&request, true) == DKV_TRY_SAME_NODE);
    CHECK(next_try(&request).expires_ms == CLUSTER_MS + 1000);
    CHECK(interrupt(&request, false) == DKV_TRY_ENDS);
    CHECK(dkv_tries_outcome(&tries, &request, false) == DKV_OUTCOME_UNKNOWN);
}

#define LATE_NS (NOW_NS - 300 * MS) /* a loan that was asked for then is too old */

static const dkv_request brief_put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .ttl_ms = 1000};

/* The put asks for a loan, and the answer comes late. `lent_ms` is the time in it; 0: no loan. */
static void borrow_late(uint64_t lent_ms) {
    dkv_reply reply = {.err = DKV_ERR_PRECONDITION,
                       .outcome = DKV_OUTCOME_NOT_APPLIED,
                       .stale = true,
                       .takes_marked = writer.takes_marked = true,
                       .lent = {dkv_hlc_of_ms(lent_ms), lent_ms ? 8 : 0}};
    tries = dkv_tries_of(&brief_put, false);
    next_try(&brief_put);
    CHECK(tries.only_borrows);
    dkv_writer_learn(&writer, &loan, &tries, &reply, LATE_NS, NOW_NS);
    CHECK(dkv_tries_answered(&tries, &brief_put, &reply) == DKV_TRY_SAME_NODE);
}

/* The slow node also keeps the try waiting. Another one finds that nothing depends on that try. */
static void outlast_slow_node(uint64_t lent_ms) {
    const dkv_reply interrupted = {
        .err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN, .stale = true};
    borrow_late(lent_ms);
    dkv_request first = next_try(&brief_put);
    CHECK(first.ticket.hlc && !first.version.hlc);
    dkv_tries_lost(&tries, &brief_put);
    CHECK(next_try(&brief_put).is_repeated);
    CHECK(dkv_tries_answered(&tries, &brief_put, &interrupted) == DKV_TRY_SAME_NODE);
    dkv_request second = brief_put;
    dkv_tries_prepare(&tries, &writer, &loan, &second, NOW_NS + 200 * MS);
    CHECK(!second.is_repeated && !first.ttl_ms && !second.ttl_ms);
    CHECK(first.expires_ms == lent_ms + 1000 && second.expires_ms == first.expires_ms);
}

static void a_put_with_a_late_loan_outlasts_its_slow_node_and_keeps_its_end(void) {
    begin(&brief_put, false);
    outlast_slow_node(CLUSTER_MS);
    outlast_slow_node(CLUSTER_MS + 500); /* during the pause of requests for loans */
}

static void a_refused_try_does_not_use_up_the_time_to_live(void) {
    begin(&brief_put, false);
    borrow_late(CLUSTER_MS);
    next_try(&brief_put);
    CHECK(dkv_tries_answered(&tries, &brief_put, &stale) == DKV_TRY_SAME_NODE);
    dkv_request second = brief_put;
    dkv_tries_prepare(&tries, &writer, &loan, &second, NOW_NS + 200 * MS);
    CHECK(second.expires_ms == CLUSTER_MS + 1200);
}

static void other_puts_ask_for_no_loan_during_the_pause(void) {
    const dkv_request lasting = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
    begin(&brief_put, false);
    borrow_late(CLUSTER_MS);
    tries = dkv_tries_of(&lasting, false);
    CHECK(!next_try(&lasting).is_repeated);
    borrow_late(0);
    tries = dkv_tries_of(&brief_put, false);
    dkv_request next = next_try(&brief_put);
    CHECK(!next.is_repeated && next.ttl_ms && !next.expires_ms);
}

static void only_stale_ends_the_doubt_about_a_ticket(void) {
    begin(&increment, false);
    dkv_request first = next_try(&increment);
    dkv_tries_lost(&tries, &increment);
    CHECK(dkv_tries_answered(&tries, &increment, &refusal) == DKV_TRY_NEXT_NODE);
    CHECK(dkv_tries_outcome(&tries, &increment, false) == DKV_OUTCOME_UNKNOWN);
    dkv_request question = next_try(&increment);
    CHECK(first.ticket.hlc && !dkv_version_cmp(first.ticket, question.ticket));
    CHECK(!first.is_repeated && question.is_repeated && !question.begin_by_ms);
    CHECK(dkv_tries_answered(&tries, &increment, &stale) == DKV_TRY_SAME_NODE);
    CHECK(dkv_tries_outcome(&tries, &increment, false) == DKV_OUTCOME_NOT_APPLIED);
    dkv_request second = next_try(&increment);
    CHECK(dkv_version_cmp(second.ticket, first.ticket) > 0 && !second.is_repeated);
}

static void the_try_after_three_stale_tickets_has_none(void) {
    begin(&increment, false);
    for (unsigned i = 0; i < 3; i++) {
        CHECK(next_try(&increment).ticket.hlc);
        CHECK(dkv_tries_answered(&tries, &increment, &stale) == DKV_TRY_SAME_NODE);
    }
    CHECK(!next_try(&increment).ticket.hlc);
}

/* ---- in the simulator ---- */

static uint64_t submit_increment(void) {
    uint64_t number;
    dkv_request request = increment;
    request.key = dkv_slice_of("counter");
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &request, &number) == DKV_OK);
    return number;
}

static const dkv_sim_op *await_sum(uint64_t number, int64_t sum) {
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    const dkv_sim_op *op = dkv_world_op(world, number);
    CHECK(op->result.err == DKV_OK && op->result.number == sum);
    return op;
}

/* The client's node fails at each moment of an increment, and comes back after the answer. */
static void count_with(void (*fail)(dkv_world *world, uint16_t node)) {
    unsigned n_traced = 0, n_repeated = 0;
    for (int64_t after_us = 0; after_us < 2000; after_us += 50) {
        setup(3, 0, 3);
        await_sum(submit_increment(), 1);
        uint64_t number = submit_increment();
        uint16_t node = dkv_world_op(world, number)->targets[0];
        CHECK(dkv_world_run_for(world, after_us * 1000) == DKV_OK);
        fail(world, node);
        const dkv_sim_op *op = await_sum(number, 2);
        n_traced += dkv_world_attempt(world, op->result_attempt)->request.is_repeated;
        n_repeated += op->tries.n_stale + op->tries.n_short > 0;
        dkv_world_resume(world, node);
        CHECK(dkv_world_start(world, node) == DKV_OK);
        CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK);
        await_sum(submit_increment(), 3);
        dkv_world_del(world);
    }
    CHECK(n_traced > 0 && n_repeated > 0);
}

static void an_increment_runs_once_although_its_node_is_killed(void) {
    count_with(dkv_world_kill);
}

static void an_increment_runs_once_although_its_node_loses_power(void) {
    count_with(dkv_world_power_cut);
}

static void an_increment_runs_once_although_its_node_hangs(void) {
    count_with(dkv_world_pause);
}

static const dkv_sim_result *run_via(uint16_t node, dkv_request request) {
    uint64_t number;
    CHECK(dkv_world_submit(world, 1, node, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

static void set_flag(uint16_t node, const char *value) {
    dkv_request request = {.op = DKV_OP_PUT,
                           .condition = DKV_IF_ANY,
                           .key = dkv_slice_of("k"),
                           .value = dkv_slice_of(value)};
    CHECK(run_via(node, request)->err == DKV_OK);
}

/* The first try waits at a node that hangs, and commits when the condition holds again. */
static void a_conflict_of_a_repeated_transaction_leaves_its_outcome_unknown(void) {
    dkv_buf commands = {0}, conditions = {0};
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of("n")};
    dkv_expectation is_set = {
        .kind = DKV_EXPECT_VALUE, .key = dkv_slice_of("k"), .bytes = dkv_slice_of("1")};
    CHECK(dkv_commands_add(&commands, (dkv_args){args, 2}) == DKV_OK);
    CHECK(dkv_conditions_add(&conditions, &is_set) == DKV_OK);
    dkv_request request = {.op = DKV_OP_TRANSACTION,
                           .commands = dkv_buf_slice(&commands),
                           .conditions = dkv_buf_slice(&conditions),
                           .transaction_id = dkv_slice_of("x")};
    setup(3, 0, 3);
    set_flag(0, "1");
    uint64_t number;
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &request, &number) == DKV_OK);
    uint16_t node = dkv_world_op(world, number)->targets[0];
    uint16_t other = dkv_world_op(world, number)->targets[1];
    dkv_world_pause(world, node);
    set_flag(other, "2");
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    CHECK(dkv_world_op(world, number)->result.err == DKV_ERR_CONDITION);
    CHECK(dkv_world_op(world, number)->result.outcome == DKV_OUTCOME_UNKNOWN);
    set_flag(other, "1");
    dkv_world_resume(world, node);
    CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK);
    CHECK(run_via(other, request)->is_repeated);
    dkv_buf_free(&commands);
    dkv_buf_free(&conditions);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_write_in_doubt_keeps_its_version_and_its_end),
    CHECK_TEST(a_large_write_keeps_half_of_its_time_for_another_node),
    CHECK_TEST(a_write_in_doubt_without_a_version_or_a_ticket_ends_as_unknown),
    CHECK_TEST(a_stale_write_loses_its_version_and_then_its_time_limit),
    CHECK_TEST(an_interrupted_put_without_a_loan_gets_no_second_end),
    CHECK_TEST(a_put_with_a_late_loan_outlasts_its_slow_node_and_keeps_its_end),
    CHECK_TEST(a_refused_try_does_not_use_up_the_time_to_live),
    CHECK_TEST(other_puts_ask_for_no_loan_during_the_pause),
    CHECK_TEST(only_stale_ends_the_doubt_about_a_ticket),
    CHECK_TEST(the_try_after_three_stale_tickets_has_none),
    CHECK_SLOW_TEST(an_increment_runs_once_although_its_node_is_killed),
    CHECK_SLOW_TEST(an_increment_runs_once_although_its_node_loses_power),
    CHECK_SLOW_TEST(an_increment_runs_once_although_its_node_hangs),
    CHECK_TEST(a_conflict_of_a_repeated_transaction_leaves_its_outcome_unknown),
};

CHECK_MAIN(tests)
