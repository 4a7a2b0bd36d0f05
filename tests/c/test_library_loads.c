/* When FUNCTION LOAD waits (value/functions.h). Libraries have tabs in place of spaces. */
#include "lua_world.h"

static const answer *load(int i, char name, int result) {
    char text[200];
    snprintf(text, sizeof text,
             "DKV.FUNCTION libraries LOAD REPLACE "
             "#!lua\tname=%c\nredis.register_function('%c',function()return(%d)end)",
             name, name, result);
    const answer *a =
        send_with(i, text, (dkv_request){DKV_OP_COMMAND, .database = DKV_DATABASE_RESERVED});
    advance(50);
    return a;
}

static bool has_name(const answer *a, char name) {
    return a->times && !a->err && a->len == DKV_ANSWER_HEAD + 1 &&
           a->value[DKV_ANSWER_HEAD] == name;
}

static void the_same_code_waits_only_until_it_is_confirmed(void) {
    begin_with_lua();
    const answer *one = load(B, 'a', 1), *same = load(C, 'a', 1), *other = load(C, 'b', 1);
    advance(DKV_FRESH_MS - 150);
    CHECK(!one->times && !same->times && !other->times);
    CHECK(has_name(await(one), 'a') && has_name(await(same), 'a') && has_name(await(other), 'b'));
    n_runs = 0;
    for (int i = 0; i < n_nodes; i++) CHECK(has_name(load(i, 'a', 1), 'a'));
    CHECK(!n_runs && !load(H, 'a', 2)->times && has_name(load(H, 'b', 1), 'b'));
    teardown();
}

static void an_earlier_load_does_not_confirm_code_that_has_come_back(void) {
    begin_with_lua();
    const answer *earlier = load(B, 'a', 1);
    load(C, 'a', 2);
    advance(800);
    load(C, 'a', 1);
    CHECK(has_name(await(earlier), 'a') && !load(H, 'a', 1)->times);
    teardown();
}

static void the_next_load_confirms_the_code_of_a_node_that_has_died(void) {
    begin_with_lua();
    load(B, 'a', 1);
    kill(B);
    const answer *next = load(C, 'a', 1);
    CHECK(!next->times && has_name(await(next), 'a') && has_name(load(H, 'a', 1), 'a'));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(the_same_code_waits_only_until_it_is_confirmed),
    CHECK_TEST(an_earlier_load_does_not_confirm_code_that_has_come_back),
    CHECK_TEST(the_next_load_confirms_the_code_of_a_node_that_has_died),
};

CHECK_MAIN(tests)
