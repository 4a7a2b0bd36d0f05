/* A script that is stopped at a limit runs once, and its client gets its error (dkv_stop). The CPU
 * clock is a fake one, and a run can make the cluster's time pass as on a busy machine. */
#include "round_world.h"
#include "script/script.h"
#include "value/keyspace.h"
#include "value/listings.h"
#include "value/request.h"

#define LOOKS_PER_RUN 12u /* at the clock, until the limit on CPU time */

#define ENDLESS "redis.call('set', 'x', 1) while true do end"
#define ENDLESS_IF_1 "while redis.call('get', 'x') == '1' do end return 7"

static unsigned looks;
static unsigned wall_ms_per_look;

static uint64_t fake_clock(void) {
    now_ns += dkv_ns_of_ms(wall_ms_per_look);
    return ++looks * (dkv_limits_by_weight[DKV_WEIGHT_FIXED].script_cpu_us / 10);
}

static const dkv_op ops[] = {DKV_OP_COMMAND, DKV_OP_TRANSACTION};

static void begin_with_scripts(unsigned look_ms) {
    run_script = dkv_script_run;
    begin();
    CHECK(number(command(H, "INCR x")) == 1);
    warm_up();
    looks = 0;
    wall_ms_per_look = look_ms;
}

/* The script has the key x, and y too in a transaction. `before`: NULL, or a command for x. */
static const answer *eval(dkv_op op, const char *before, const char *source) {
    bool has_two = op == DKV_OP_TRANSACTION;
    dkv_script_use_clock(NULL); /* compiling does not count */
    CHECK(dkv_script_check(dkv_slice_of(source), &(dkv_answers){0}));
    dkv_script_use_clock(fake_clock);
    dkv_slice words[] = {dkv_slice_of("EVAL"), dkv_slice_of(source),
                         dkv_slice_of(has_two ? "2" : "1"), dkv_slice_of("x"), dkv_slice_of("y")};
    dkv_buf list = {0};
    if (before)
        CHECK(
            !dkv_commands_add(&list, (dkv_args){(dkv_slice[]){dkv_slice_of(before), words[3]}, 2}));
    CHECK(!dkv_commands_add(&list, (dkv_args){words, has_two ? 5 : 4}));
    dkv_request asked = {
        .op = op, .commands = dkv_buf_slice(&list), .timeout_ms = DKV_REDIS_TIMEOUT_MS};
    if (!has_two) asked.key = words[3];
    const answer *a = ask(H, &asked);
    dkv_buf_free(&list);
    return a;
}

/* Whether the last answer is an error with this text. */
static bool ends_with_error(const answer *a, const char *text) {
    CHECK(!await(a)->err && a->len && a->len < sizeof a->value);
    dkv_slice list = {(const uint8_t *)a->value, a->len};
    dkv_answer last = {0};
    while (list.len) last = dkv_answers_next(&list);
    return last.kind == DKV_ANSWER_ERROR && dkv_slice_eq(last.bytes, dkv_slice_of(text));
}

#define CPU_ERROR "the script exceeds the limit of 1,000 ms of CPU time, so it changes nothing"

static void a_stopped_script_runs_once(void) {
    for (size_t i = 0; i < 2; i++) {
        begin_with_scripts(0);
        CHECK(ends_with_error(eval(ops[i], NULL, ENDLESS), "ERR " CPU_ERROR DKV_AT_LIMIT));
        CHECK(looks == LOOKS_PER_RUN && finds(B, "x", "1"));
        teardown();
    }
}

static void it_fails_the_other_commands_of_its_request(void) {
    for (size_t i = 0; i < 2; i++) {
        begin_with_scripts(0);
        const answer *a = await(eval(ops[i], "INCR", ENDLESS));
        CHECK(a->err == DKV_ERR_INVALID && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(!a->is_too_large && !strcmp(last_detail, CPU_ERROR));
        CHECK(looks == LOOKS_PER_RUN && finds(B, "x", "1"));
        teardown();
    }
}

static void so_does_one_at_another_limit(void) {
    for (size_t i = 0; i < 2; i++) {
        begin_with_scripts(0);
        hold_all();
        const answer *a = eval(ops[i], NULL, "for i = 1, 40 do end return ('a'):rep(1e7)");
        flow();
        unsigned first = looks;
        CHECK(first && !a->times);
        go_on();
        CHECK(ends_with_error(a,
                              "ERR the script exceeds the limit of 8,388,608 bytes for a string or "
                              "table, so it changes nothing" DKV_AT_LIMIT));
        CHECK(looks == first);
        teardown();
    }
}

static void its_error_outlasts_the_deadline(void) {
    for (size_t i = 0; i < 2; i++) {
        begin_with_scripts(2 * DKV_REDIS_TIMEOUT_MS / LOOKS_PER_RUN);
        hold_all();
        const answer *a = await(eval(ops[i], NULL, ENDLESS));
        CHECK(a->err == DKV_ERR_INVALID && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(!strcmp(last_detail, CPU_ERROR) && looks == LOOKS_PER_RUN);
        go_on();
        CHECK(finds(B, "x", "1"));
        teardown();
    }
}

static void use_up_work(const dkv_context *context, dkv_args args, dkv_value *value,
                        dkv_answers *said) {
    (void)args;
    *(context->keyspace ? &context->keyspace->work : &value->work) +=
        dkv_limits_by_weight[DKV_WEIGHT_FIXED].request_work + 1;
    now_ns += dkv_ns_of_ms(2 * DKV_REDIS_TIMEOUT_MS);
    dkv_answers_add(said, (dkv_answer){.kind = DKV_ANSWER_NIL});
}

static void so_does_the_error_about_too_much_work(void) {
    for (size_t i = 0; i < 2; i++) {
        run_script = use_up_work;
        begin();
        hold_all();
        dkv_request asked = {.op = ops[i], .timeout_ms = DKV_REDIS_TIMEOUT_MS};
        const answer *a = await(send_with(H, "EVAL slow 1 x; INCR x", asked));
        CHECK(a->err == DKV_ERR_INVALID && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(a->reason == DKV_REASON_TOO_MUCH_WORK && a->is_too_large == (i == 1));
        teardown();
    }
}

static void lack_memory(const dkv_context *context, dkv_args args, dkv_value *value,
                        dkv_answers *said) {
    (void)context, (void)args, (void)value;
    dkv_answers_add(said, (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = dkv_slice_of("OOM no")});
    said->is_at_limit = true;
}

static void a_lack_of_memory_keeps_its_error(void) {
    for (size_t i = 0; i < 2; i++) {
        run_script = lack_memory;
        begin();
        const answer *a = await(eval(ops[i], "INCR", "return 1"));
        CHECK(a->err == DKV_ERR_NO_MEMORY && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(number(command(H, "INCR x")) == 1);
        teardown();
    }
}

static void so_does_a_listing_that_has_failed_in_each_run(void) {
    dkv_slice listing[] = {dkv_slice_of("*"), dkv_slice_of("TRYAGAIN later")};
    dkv_buf last = {0};
    CHECK(!dkv_mark(&last, DKV_LISTINGS) && !dkv_commands_add(&last, (dkv_args){listing, 2}));
    dkv_slice words[] = {dkv_slice_of("EVAL"), dkv_slice_of("redis.call('keys', '*')"),
                         dkv_slice_of("0"), dkv_buf_slice(&last)};
    dkv_stop stop = {0};
    for (int run = 0; run < 2; run++) {
        dkv_answers said = {0};
        dkv_script_run(&(dkv_context){.stop = &stop}, (dkv_args){words, 4}, &(dkv_value){0}, &said);
        dkv_slice list = dkv_buf_slice(&said.encoded);
        CHECK(dkv_slice_eq(dkv_answers_next(&list).bytes,
                           dkv_slice_of("TRYAGAIN the script has changed nothing: later")));
        CHECK(stop.inputs && !dkv_stop_why(&stop));
        dkv_buf_free(&said.encoded);
    }
    dkv_buf_free(&last);
}

/* The first run is on the record of H alone, which has missed a write. */
static const answer *eval_on_an_old_value(dkv_op op) {
    begin_with_scripts(0);
    plant(B, "x", "2", dkv_hlc_of_ms(wall_ms(H)) + 100);
    plant(C, "x", "2", dkv_hlc_of_ms(wall_ms(H)) + 100);
    return eval(op, NULL, ENDLESS_IF_1);
}

static void it_runs_again_on_other_values(void) {
    for (size_t i = 0; i < 2; i++) {
        CHECK(number(eval_on_an_old_value(ops[i])) == 7 && looks >= LOOKS_PER_RUN);
        teardown();
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_stopped_script_runs_once),
    CHECK_TEST(it_fails_the_other_commands_of_its_request),
    CHECK_TEST(so_does_one_at_another_limit),
    CHECK_TEST(its_error_outlasts_the_deadline),
    CHECK_TEST(so_does_the_error_about_too_much_work),
    CHECK_TEST(a_lack_of_memory_keeps_its_error),
    CHECK_TEST(so_does_a_listing_that_has_failed_in_each_run),
    CHECK_TEST(it_runs_again_on_other_values),
};

CHECK_MAIN(tests)
