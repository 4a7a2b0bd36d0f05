/* The limits of scripts, and dkv's guards for the advisories in script/libraries.h. */
#include <pthread.h>

#include "script_world.h"
#include "value/keyspace.h"

/* CVE-2022-0543, and the collector's hooks of CVE-2024-46981 and CVE-2025-49844. */
static void only_the_listed_globals_exist(void) {
    CHECK(
        is(eval("local names = {} for name in pairs(_G) do names[#names + 1] = name end "
                "table.sort(names) return table.concat(names, ' ')"),
           "'ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error "
           "gcinfo getmetatable ipairs math next os pairs pcall rawequal rawget rawset redis "
           "select server setmetatable string struct table tonumber tostring type unpack xpcall'"));
    CHECK(is(eval("return {next(os), (next(os, 'clock'))}"), "['clock']"));
    CHECK(is(eval("return package"), "-nonexistent global variable 'package'"));
}

/* CVE-2015-4335 */
static void bytecode_is_neither_made_nor_loaded(void) {
    CHECK(is(eval("return string.dump == nil"), "1"));
    CHECK(is(eval("\033LuaQ"), "-unexpected symbol near 'char(27)'"));
}

/* CVE-2025-49844, CVE-2024-46981: a collector would remove the table from the weak one. */
static void the_collector_never_runs(void) {
    CHECK(
        is(eval("local weak = setmetatable({{}}, {__mode = 'v'}) "
                "for _, what in ipairs{'restart', 'setpause', 'setstepmul', 'step', 'collect'} do "
                "collectgarbage(what, 1) end "
                "for i = 1, 100000 do local garbage = {} end return #weak"),
           "1"));
}

/* CVE-2022-24735, CVE-2022-24736, CVE-2025-46818 */
static void no_change_outlasts_a_script(void) {
    const char *source =
        "local seen = {rawget(_G, 'left') or 0, ('a'):upper(), cjson.encode(1/3), "
        "  getmetatable(_G) and 1, redis.call('ping'), KEYS[1]} "
        "rawset(_G, 'left', 1) getmetatable('').__index = {} cjson.encode_number_precision(1) "
        "setmetatable(_G, nil) redis.call, KEYS[1], string = nil return seen";
    for (int i = 0; i < 3; i++) CHECK(is(eval(source), "[0,'A','0.33333333333333',1,+PONG,'k']"));
    CHECK(is(eval("return ('a'):upper()"), "'A'"));
    CHECK(is(eval("x = 1"), "-Attempt to modify a readonly table"));
}

static void go_on(dkv_budget *budget) {
    budget->work = 0;
    budget->n_pauses++;
}

/* See script/crowds.h. `..` makes its strings without the index, and short ones grow Lua's table.
 */
static void similar_strings_are_equal_if_their_bytes_are(void) {
    dkv_slice words[] = {
        dkv_slice_of("EVAL"),
        dkv_slice_of("local tail, made, right = ('x'):rep(200), {}, 0 "
                     "local function ours(i) return table.concat{1000 + i, tail} end "
                     "local function luas(i) return 1000 + i .. tail end "
                     "for i = 1, 2000 do made[(i % 3 == 0 and luas or ours)(i)] = i "
                     "  local short = 'a' .. i end "
                     "for i = 1, 2000 do "
                     "  if made[ours(i)] == i and made[luas(i)] == i then right = right + 1 end "
                     "end return right"),
        dkv_slice_of("0")};
    dkv_budget budget = {.pause = go_on, .slice_work = 1000, .max_bytes = 1u << 26};
    dkv_context context = {.rand = &(dkv_rand){0},
                           .run_script = dkv_script_run,
                           .weight = DKV_WEIGHT_HEAVY,
                           .budget = &budget};
    dkv_answers answers = {0};
    dkv_value_run(&context, (dkv_args){words, 3}, &stored, &answers);
    CHECK(is(show_one(&answers), "2000"));
}

static void extreme_arguments_are_checked(void) {
    static const script_case cases[] = {
        /* CVE-2025-46817 */
        {"return unpack({1}, -2^31, 2^31 - 1)", "-too many results to unpack"},
        {"return unpack({1}, 0, 2^31 - 1)", "-too many results to unpack"},
        {"return unpack({1}, -2^63, 2^62)", "-too many results to unpack"},
        {"return select('#', unpack({}, 2^31 - 1, 2^31 - 1))", "1"},
        {"local t = {1} t[-2^31] = 2 return {t[-2^31], t[1]}", "[2,1]"},
        {"table.insert({}, -2^31, 1)", "-position out of bounds"},
        /* CVE-2024-31449 */
        {"return bit.tohex(255, -2^31)", "'000000FF'"},
        /* CVE-2022-24834 */
        {"return cjson.encode(('\\0'):rep(2^21))", "-8,388,608 bytes for a string or table"},
        {"local s = ('a'):rep(2^22) return cmsgpack.pack(s, s, s)", "-8,388,608 bytes"},
        {"return cmsgpack.unpack('\\219\\255\\255\\255\\255a')", "-Missing bytes"},
        {"return cmsgpack.unpack('\\221\\255\\255\\255\\255\\1')", "-Missing bytes"},
        /* CVE-2018-11218 */
        {"return #cmsgpack.pack(unpack({('a'):rep(7000):byte(1, -1)}))", "7000"},
        {"return cmsgpack.unpack(('a'):rep(9000))", "-too many return values"},
        /* CVE-2018-11219, CVE-2015-8080, CVE-2020-14147 */
        {"return struct.unpack('b', 'a', -1)", "-offset must be 1 or greater"},
        {"return struct.unpack('b', 'a', 2^62)", "-data string too short"},
        {"return struct.unpack('bc0', '\\255a')", "-data string too short"},
        {"return struct.pack('I2147483648', 1)", "-integral size overflow"},
        /* CVE-2021-32626 */
        {"local t = {} t[1] = t return t", "-32 levels for its answer"},
        {"local t = {} t.map = {t} return t", "-32 levels for its answer"},
        {"redis.call('rpush', 'k', unpack({('a'):rep(7990):byte(1, -1)})) "
         "return #redis.call('lrange', 'k', 0, -1)",
         "7990"},
        /* CVE-2025-67733 */
        {"return {redis.error_reply('A b\\r\\n+c'), {ok = 'a\\r\\nb'}}", "[-A b  +c,+a  b]"},
        {"error('a\\r\\n+b', 0)", "-ERR a  +b script"},
        {"#!a\rb\n", "-shebang: #!a"},
    };
    CHECK_CASES(cases);
}

/* CVE-2014-5461 */
static void functions_with_many_parameters_get_their_stack(void) {
    char source[2000];
    int len = snprintf(source, sizeof source, "local function f(n");
    for (int i = 0; i < 150; i++) len += snprintf(source + len, 10, ", p%d", i);
    snprintf(source + len, 200,
             ", ...) local own = {n} if n > 0 then f(n - 1) end return own[1] + (p149 or 0) end "
             "return coroutine.wrap(f)(50)");
    CHECK(is(eval(source), "50"));
}

/* CVE-2025-46819 needs a bracket with 2^31 equal signs. */
static void the_length_of_a_source_is_limited(void) {
    static char source[DKV_SCRIPT_SOURCE_MAX + 2];
    memset(source, '=', DKV_SCRIPT_SOURCE_MAX);
    *source = '[';
    CHECK(is(eval(source), "-invalid long string delimiter"));
    source[DKV_SCRIPT_SOURCE_MAX] = '[';
    CHECK(is(eval(source), "-1,048,576 bytes of source"));
}

static void check_stops(const char *work, const char *limit) {
    char source[500];
    snprintf(source, sizeof source, "redis.call('set', 'k', 1) pcall(function() %s end)", work);
    dkv_value_free(&stored);
    bool stops = is(eval(source), limit);
    if (!stops) printf("    from %s\n", work);
    CHECK(stops && !stored.is_present && !stored.has_changed);
}

static void endless_work_stops_and_changes_nothing(void) {
    const char *const works[] = {
        "while true do end",
        "xpcall(error, function() while true do end end)",
        "coroutine.resume(coroutine.create(function() while true do end end))",
        "string.find(('a'):rep(40), ('a*'):rep(40) .. 'b')",
        "string.gsub(('('):rep(1e5), '%b()', '')",
        "string.gsub(('a'):rep(1e5), '', ('%0'):rep(1e5))",
        "string.match(('a'):rep(1e5), '[' .. ('b'):rep(1e5) .. ']')",
        "local s = ('a'):rep(1e6) while true do s:find('b', 1, true) end",
        "local s = ('a'):rep(1e6) while true do s:sub(2) end",
        "table.insert({}, -2^30, 1)",
        "local t = {} for i = 1, 1e5 do t[i] = i end while true do table.remove(t, 1) end",
        "local s, t = ('a'):rep(1e6), {} for i = 1, 1000 do t[i] = s end table.sort(t)",
        "local t = {} for i = 1, 1e5 do t[i] = '' end while true do table.concat(t) end",
        "redis.call('setrange', 'k', 1e6, 'a') while true do redis.call('strlen', 'k') end",
    };
    for (size_t i = 0; i < sizeof works / sizeof *works; i++) {
        check_stops(works[i], "-20,000,000 steps, so it changes nothing");
    }
    CHECK(is(eval("return (''):rep(2^60)"), "''"));
    CHECK(is(eval("local n = 0 for i = 1, 5e6 do n = n + 1 end return n"), "5000000"));
}

static void too_much_memory_stops_and_changes_nothing(void) {
    check_stops("local s = ('a'):rep(1e6) for i = 1, 100 do s = s .. i end", "-bytes of memory");
    check_stops("local s = '' for i = 1, 5000 do s = s .. ('a'):rep(20) end", "-table.concat");
    check_stops("local s = 'a' while true do s = s .. s end", "-bytes for a string or table");
    check_stops("string.rep('ab', 2^62)", "-bytes for a string or table");
    check_stops("local t = {} for i = 1, 1e9 do t[i] = i end", "-bytes for a string or table");
    check_stops("local t = {('a'):rep(999)} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
                "-bytes for a string or table");
    CHECK(
        is(eval("redis.call('set', 'k', 1) local t = {} for i = 1, 25 do t = {t, t} end return t"),
           "-2,097,152 bytes for its answer"));
    CHECK(!stored.is_present);
    CHECK(is(eval("redis.call('setrange', 'k', 2^20 - 1, 'a') local s = redis.call('get', 'k') "
                  "return #cjson.decode(cjson.encode{s:gsub('%z', 'b')})[1]"),
             "1048576"));
}

static uint64_t fast_clock(void) {
    static uint64_t now_us;
    return now_us += dkv_limits_by_weight[DKV_WEIGHT_FIXED].script_cpu_us / 10;
}

static void a_clock_stops_slow_scripts_and_slow_compiling(void) {
    static char long_source[10000];
    memset(long_source, ' ', sizeof long_source - 1);
    dkv_script_use_clock(fast_clock);
    check_stops("for i = 1, 1000 do end", "-1,000 ms of CPU time, so it changes nothing");
    CHECK(is(eval(long_source), "-1,000 ms of CPU time"));
    CHECK(is(eval("return 1"), "1"));
    dkv_script_use_clock(NULL);
}

static unsigned n_looks;

static uint64_t count_look(void) {
    n_looks++;
    return 0;
}

/* Runs a long script `n` times in one heavy request. Returns the number of looks at the clock,
 * nearly all of which are the compiler's. */
static unsigned looks_for_heavy_calls(unsigned n) {
    static char source[50000];
    snprintf(source, sizeof source, "%40000s",
             "for i = 1, 40 do end local seen = rawget(_G, 'left') or 7 rawset(_G, 'left', 1) "
             "return seen");
    dkv_slice words[] = {dkv_slice_of("EVAL"), dkv_slice_of(source), dkv_slice_of("0")};
    dkv_buf list = {0};
    for (unsigned i = 0; i < n; i++) CHECK(!dkv_commands_add(&list, (dkv_args){words, 3}));
    dkv_budget budget = {.pause = go_on, .slice_work = 1000, .max_bytes = 1u << 26};
    dkv_context context = {.rand = &(dkv_rand){0},
                           .lack = &(dkv_lack){0},
                           .run_script = dkv_script_run,
                           .weight = DKV_WEIGHT_HEAVY,
                           .budget = &budget};
    dkv_keyspace keyspace = {.budget = &budget};
    dkv_answers answers = {0};
    n_looks = 0;
    dkv_script_use_clock(count_look);
    CHECK(dkv_keyspace_run(&keyspace, &context, 0, dkv_buf_slice(&list), UINT64_MAX, &answers));
    dkv_script_use_clock(NULL);
    CHECK(budget.n_pauses >= n);
    dkv_slice said = dkv_buf_slice(&answers.encoded);
    for (unsigned i = 0; i < n; i++) CHECK(dkv_answers_next(&said).number == 7);
    dkv_buf_free(&answers.encoded);
    dkv_buf_free(&list);
    return n_looks;
}

static void a_heavy_request_compiles_once_and_its_calls_share_no_state(void) {
    unsigned for_one = looks_for_heavy_calls(1);
    CHECK(looks_for_heavy_calls(20) < 2 * for_one);
    CHECK(looks_for_heavy_calls(1) == for_one);
}

static void *recurse(void *wrong) {
    static const script_case cases[] = {
        {"local function f() return 1 + f() end f()", "-stack overflow"},
        {"local function f() string.gsub('a', '.', f) end f()", "-C stack overflow"},
        {"local function f() table.sort({1, 2}, f) end f()", "-C stack overflow"},
        {"local function f() coroutine.wrap(f)() end f()", "-"},
        {"local function f() error() end return {xpcall(f, f)}", "[nil,'error in error handling']"},
        {"return string.match(('a'):rep(1e5), ('a?'):rep(1e5))",
         "-limit of 200 levels for a pattern"},
        {"cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6))",
         "-limit of 1,000 nested tables"},
        {"local t = {} t[1] = t cjson.encode_max_depth(1e9) cjson.encode(t)",
         "-limit of 1,000 nested tables"},
        {"cmsgpack.unpack(('\\145'):rep(1e6))", "-limit of 1,000 nested tables"},
    };
    static char nested[2000] = "return ";
    memset(nested + strlen("return "), '(', 1000);
    *(int *)wrong = !is(eval(nested), "-too many syntax levels");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        *(int *)wrong += !is(eval(cases[i].source), cases[i].expected);
    }
    return NULL;
}

static void recursion_ends_within_a_stack_of_one_mib(void) {
    pthread_attr_t attributes;
    pthread_t thread;
    int wrong = -1;
    CHECK(!pthread_attr_init(&attributes) && !pthread_attr_setstacksize(&attributes, 1 << 20));
    CHECK(!pthread_create(&thread, &attributes, recurse, &wrong) && !pthread_join(thread, NULL));
    pthread_attr_destroy(&attributes);
    CHECK(wrong == 0);
}

static const check_test tests[] = {
    CHECK_TEST(only_the_listed_globals_exist),
    CHECK_TEST(bytecode_is_neither_made_nor_loaded),
    CHECK_TEST(the_collector_never_runs),
    CHECK_TEST(no_change_outlasts_a_script),
    CHECK_TEST(similar_strings_are_equal_if_their_bytes_are),
    CHECK_TEST(extreme_arguments_are_checked),
    CHECK_TEST(functions_with_many_parameters_get_their_stack),
    CHECK_TEST(the_length_of_a_source_is_limited),
    CHECK_SLOW_TEST(endless_work_stops_and_changes_nothing),
    CHECK_SLOW_TEST(too_much_memory_stops_and_changes_nothing),
    CHECK_TEST(a_clock_stops_slow_scripts_and_slow_compiling),
    CHECK_TEST(a_heavy_request_compiles_once_and_its_calls_share_no_state),
    CHECK_TEST(recursion_ends_within_a_stack_of_one_mib),
};

CHECK_MAIN(tests)
