/* What scripts do. tests/redis/test_scripts.py compares many more of them with Redis. */
#include "script_world.h"
#include "value/keyspace.h"

static void answers_and_values_of_lua_are_converted(void) {
    static const script_case cases[] = {
        {"return {1, 2.9, -2.9, 'a', true, false, {}, nil, 3}", "[1,2,-2,'a',1,nil,[]]"},
        {"return {{ok = 'a'}, {err = 'B c'}, {double = 1.5}}", "[+a,-B c,double 1.5]"},
        {"return {{map = {a = 1}}, {set = {a = 1}}}", "[map['a',1],set['a']]"},
        {"return {0/0, 1e30}", "[-9223372036854775808,-9223372036854775808]"},
        {"return redis.call('get', KEYS[1]) == false", "1"},
        {"return redis.call('set', KEYS[1], 0.1).ok .. redis.call('get', 'k')",
         "'OK0.10000000000000001'"},
        {"redis.call('zadd', 'k', 1.5, 'a') return redis.call('zrange', 'k', 0, -1, 'withscores')",
         "['a','1.5']"},
        {"redis.call('zadd', 'k', 1.5, 'a') redis.setresp(3) "
         "return redis.call('zrange', 'k', 0, -1, 'withscores')",
         "[['a',double 1.5]]"},
        {"redis.call('hset', 'k', 'a', 1) redis.setresp(3) return redis.call('hgetall', 'k').map.a",
         "'1'"},
        {"return redis.call('time')", "['1700000000','123000']"},
    };
    CHECK_CASES(cases);
    CHECK(is(RUN("EVAL", "return {KEYS, ARGV}", "2", "k", "j", "a", ""), "[['k','j'],['a','']]"));
}

static void libraries_work(void) {
    static const script_case cases[] = {
        {"return cjson.encode(cjson.decode('[1.5, {\"a\": null}, \"\\\\u0041\"]'))",
         "'[1.5,{\"a\":null},\"A\"]'"},
        {"return {cmsgpack.unpack(cmsgpack.pack({-200, 'a', {70000}}, 5))}",
         "[[-200,'a',[70000]],5]"},
        {"return {struct.unpack('>hc0', struct.pack('>hc0', 2, 'ab'))}", "['ab',5]"},
        {"return bit.tohex(bit.bxor(bit.lshift(1, 31), 255))", "'800000ff'"},
        {"return {('a=1, b=2'):gsub('(%a)=(%d)', '%2%1')}", "['1a, 2b',2]"},
        {"return redis.sha1hex('abc')", "'a9993e364706816aba3e25717850c26c9cd0d89d'"},
        {"return coroutine.wrap(function() coroutine.yield(redis.call('incr', 'k')) end)()", "1"},
    };
    CHECK_CASES(cases);
}

static void a_lock_is_released_only_by_its_owner(void) {
    const char *release =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end";
    dkv_value_free(&stored);
    CHECK(is(eval("return redis.call('set', KEYS[1], 'mine', 'nx', 'px', 500)"), "+OK"));
    CHECK(stored.has_changed && stored.has_new_end && stored.expires_ms == NOW_MS + 500);
    stored.has_changed = false;
    CHECK(is(RUN("EVAL", release, "1", "k", "yours"), "nil") && !stored.has_changed);
    CHECK(is(RUN("EVAL", release, "1", "k", "mine"), "1"));
    CHECK(stored.has_changed && !stored.is_present);
}

static void writes_before_an_error_stay(void) {
    dkv_value_free(&stored);
    CHECK(is(eval("redis.call('set', 'k', 'a')\nredis.call('incr', 'k')"),
             "-ERR value is not an integer or out of range script: "));
    CHECK(strstr(shown, ", on @user_script:2."));
    CHECK(is(eval("redis.call('append', 'k', 'b') error({})"), "-ERR unknown error"));
    CHECK(is(RUN("GET", "k"), "'ab'"));
}

static void a_script_that_touches_a_second_key_changes_nothing(void) {
    const char *const sources[] = {
        "redis.call('append', 'k', 'b') redis.call('get', KEYS[2])",
        "redis.call('del', 'k') redis.pcall('set', 'j', 1) return 1",
        "redis.call('pexpire', 'k', 5) pcall(redis.call, 'del', 'k', 'j') return 1",
        "redis.call('setbit', 'k', 0, 1) coroutine.wrap(function() redis.call('ttl', 'j') end)()",
    };
    dkv_value_free(&stored);
    RUN("SET", "k", "a");
    stored.has_changed = stored.has_new_end = false;
    for (size_t i = 0; i < sizeof sources / sizeof *sources; i++) {
        CHECK(is(RUN("EVAL", sources[i], "2", "k", "j"), "-a further key"));
        CHECK(is(RUN("GET", "k"), "'a'") && !stored.has_changed && !stored.expires_ms);
    }
    const char *const undeclared[] = {"EVAL", "return redis.call('set', 'k', 1)", "0", NULL};
    CHECK(is(run_words("", undeclared), "-a further key") && !stored.has_changed);
}

static void read_only_scripts_cannot_write(void) {
    dkv_value_free(&stored);
    CHECK(is(RUN("eval_RO", "redis.call('set', 'k', 1)", "1", "k"), "-ERR Write commands are not"));
    CHECK(is(eval("#!lua flags=no-writes\nredis.call('del', 'k')"), "-ERR Write commands are not"));
    CHECK(is(RUN("EVAL_RO", "#!lua\nreturn 1", "1", "k"), "-with write flag"));
    CHECK(is(RUN("EVAL_RO", "return redis.call('exists', 'k')", "1", "k"), "0"));
    CHECK(!stored.has_changed);
}

static void sources_are_checked_and_named(void) {
    dkv_answers answers = {0};
    CHECK(dkv_script_check(dkv_slice_of("while true do end"), &answers) && !answers.encoded.len);
    CHECK(dkv_script_check((dkv_slice){0}, &answers));
    CHECK(!dkv_script_check(dkv_slice_of("return +"), &answers));
    CHECK(is(show_one(&answers), "-ERR Error compiling script (new function): user_script:1: un"));
    CHECK(!dkv_script_check(dkv_slice_of("#!js\n"), &answers));
    CHECK(is(show_one(&answers), "-Unexpected engine"));
    char name[DKV_SCRIPT_NAME_LEN + 1];
    dkv_script_name((dkv_slice){0}, name);
    CHECK(is(name, "da39a3ee5e6b4b0d3255bfef95601890afd80709"));
}

/* The other scripts are so many that the first one is forgotten and compiled again. */
static void a_run_depends_only_on_its_input(void) {
    const char *source =
        "local set, order = {}, {} for i = 1, 20 do set[{}] = i end "
        "for _, i in pairs(set) do order[#order + 1] = i end "
        "return {order, tostring(set), tostring(collectgarbage('count')), math.random(1e9)}";
    char first[sizeof shown], other[40];
    memcpy(first, eval(source), sizeof first);
    CHECK(*first == '[' && is(eval(source), first));
    for (int i = 0; i < 1000; i++) {
        snprintf(other, sizeof other, "return %d", i);
        CHECK(is(eval(other), other + strlen("return ")));
    }
    CHECK(is(eval(source), first));
    script_seed++;
    CHECK(strcmp(eval(source), first) != 0);
}

/* The other key has no value, so a script that looked at it would crash. */
static const char *eval_beside_another_key(const char *source) {
    dkv_copy copies[] = {{0, dkv_slice_of("other"), NULL}, {0, dkv_slice_of("k"), &stored}};
    dkv_slice at[] = {dkv_slice_of("EVAL"), dkv_slice_of(source), dkv_slice_of("0")};
    dkv_context context = {.keyspace = &(dkv_keyspace){.copies = copies, .n = 2},
                           .now_ms = NOW_MS,
                           .rand = &(dkv_rand){script_seed},
                           .run_script = dkv_script_run};
    dkv_answers answers = {0};
    dkv_keyspace_run_one(&context, (dkv_args){at, 3}, &answers);
    return show_one(&answers);
}

static void a_script_saves_and_restores_only_the_values_that_it_uses(void) {
    dkv_value_free(&stored);
    CHECK(is(eval_beside_another_key("return redis.call('append', 'k', 'a')"), "1"));
    const char *stops =
        "redis.call('setrange', 'k', 0, 'b') redis.call('append', 'k', 'c') "
        "redis.call('expire', 'k', 1e12)";
    CHECK(is(eval_beside_another_key(stops), "-year 10889"));
    CHECK(is(RUN("GET", "k"), "'a'"));
}

static const check_test tests[] = {
    CHECK_TEST(answers_and_values_of_lua_are_converted),
    CHECK_TEST(libraries_work),
    CHECK_TEST(a_lock_is_released_only_by_its_owner),
    CHECK_TEST(writes_before_an_error_stay),
    CHECK_TEST(a_script_that_touches_a_second_key_changes_nothing),
    CHECK_TEST(read_only_scripts_cannot_write),
    CHECK_TEST(sources_are_checked_and_named),
    CHECK_TEST(a_run_depends_only_on_its_input),
    CHECK_TEST(a_script_saves_and_restores_only_the_values_that_it_uses),
};

CHECK_MAIN(tests)
