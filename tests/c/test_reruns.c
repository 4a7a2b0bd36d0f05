/* When the first run of a script counts (transaction/transaction.h, rules 3 and 17). */
#include "lua_world.h"

/* Only x is declared. */
#define COUNT "redis.call('incr', 'x') return redis.call('incr', 'y')"

static void each_member_runs_once(void) {
    begin_with_lua();
    const answer *first = eval(H, COUNT, "1 x"), *next = eval(H, COUNT, "1 x");
    CHECK(number(first) == 1 && number(next) == 2 && n_runs == 2 && finds(C, "y", "2"));
    teardown();
}

static void a_wrong_guess_costs_a_second_run(void) {
    begin_with_lua();
    for (int i = 0; i < 3; i++)
        plant(i, "y", i == H ? "1" : "5", dkv_hlc_of_ms(wall_ms(H)) + (i != H));
    CHECK(number(eval(H, COUNT, "1 x")) == 6 && n_runs == 2 && finds(C, "x", "1"));
    teardown();
}

/* KEYS stops the script until its client has brought a listing. */
static void a_stopped_script_changes_no_undeclared_key(void) {
    begin_with_lua();
    const answer *a = await(eval(H, "redis.call('incr', 'y') redis.call('keys', '*')", "1 x"));
    CHECK(!a->err && a->value[0] == DKV_ANSWER_ERROR && number(command(H, "INCR y")) == 1);
    teardown();
}

static void a_member_that_leaves_takes_its_changes_along(void) {
    begin_with_lua();
    hold_all();
    const answer *hasty = eval_within(H, COUNT, "1 x", 10), *patient = eval(H, COUNT, "1 x");
    advance(20);
    CHECK(n_runs == 2 && hasty->err && hasty->outcome == DKV_OUTCOME_NOT_APPLIED);
    go_on();
    CHECK(number(patient) == 1 && finds(C, "x", "1"));
    teardown();
}

static void a_script_that_has_waited_gets_a_new_time(void) {
    begin_with_lua();
    hold_all();
    const answer *a = eval(H, "redis.call('set', 'x', 1, 'px', 140) return 1", "1 x");
    advance(150);
    go_on();
    CHECK(number(a) == 1 && finds(C, "x", "1"));
    teardown();
}

/* No store has y in its own cache. */
static void begin_with_cold_key(void) {
    begin_with_lua();
    for (int i = 0; i < 3; i++) plant(i, "y", "5", dkv_hlc_of_ms(wall_ms(H)));
    advance(20);
    CHECK(!dkv_store_find(store_of(H), dkv_slice_of("y"), hash_of("y"), &(dkv_record){0}));
}

static void a_key_in_the_kernels_cache_costs_no_run(void) {
    begin_with_cold_key();
    CHECK(number(eval(H, COUNT, "1 x")) == 6 && n_runs == 1);
    teardown();
}

static void a_bad_read_of_the_kernels_cache_does_no_harm(void) {
    dkv_record record;
    begin_with_cold_key();
    bad_reads = 1;
    CHECK(!dkv_store_fetch(store_of(H), dkv_slice_of("y"), hash_of("y"), &record));
    hold_all();
    const answer *a = get(H, "y", DKV_LEVEL_ONE);
    flow();
    CHECK(a->times && !a->err && !strcmp(a->value, "5"));
    go_on();
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_member_runs_once),
    CHECK_TEST(a_wrong_guess_costs_a_second_run),
    CHECK_TEST(a_stopped_script_changes_no_undeclared_key),
    CHECK_TEST(a_member_that_leaves_takes_its_changes_along),
    CHECK_TEST(a_script_that_has_waited_gets_a_new_time),
    CHECK_TEST(a_key_in_the_kernels_cache_costs_no_run),
    CHECK_TEST(a_bad_read_of_the_kernels_cache_does_no_harm),
};

CHECK_MAIN(tests)
