/* The rules of csrc/commands/value that a comparison with Redis cannot show. For the answers of the
 * commands, see tests/redis/test_redis_differential.py. */
#include "base/plant.h"
#include "check.h"
#include "value/value.h"

#define NOW_MS UINT64_C(1700000000000)
#define MANY 50000u

static dkv_value value;
static dkv_answers answers;
static dkv_slice rest; /* the items of the last answer */
static dkv_rand dice;
static dkv_context context = {.key = {(const uint8_t *)"k", 1}, .now_ms = NOW_MS, .rand = &dice};
static const uint8_t zeros[DKV_VALUE_MAX + 1];

static dkv_answer run_args(const dkv_slice *at, size_t n) {
    answers.encoded.len = 0;
    value.has_changed = value.has_new_end = false;
    dkv_value_run(&context, (dkv_args){at, n}, &value, &answers);
    rest = dkv_buf_slice(&answers.encoded);
    CHECK(dkv_answers_check(rest) == 1);
    return dkv_answers_next(&rest);
}

/* Runs the words of the text. The word *N stands for N zero bytes. */
static dkv_answer run(const char *text) {
    dkv_slice at[16];
    size_t n = 0;
    for (size_t len; *text; text += len + (text[len] == ' ')) {
        len = strcspn(text, " ");
        size_t size = *text == '*' ? strtoul(text + 1, NULL, 10) : 0;
        at[n++] = size ? (dkv_slice){zeros, size} : (dkv_slice){(const uint8_t *)text, len};
    }
    return run_args(at, n);
}

static void begin(const char *text) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == 0);
    dkv_value_free(&value);
    CHECK(run(text).kind != DKV_ANSWER_ERROR);
}

/* The command fails with these words in its error, and changes nothing. */
static void check_fails(const char *text, const char *words) {
    static dkv_buf bytes;
    dkv_value before = value;
    bytes.len = 0;
    CHECK(dkv_buf_append(&bytes, value.bytes) == 0);
    dkv_answer answer = run(text);
    CHECK(answer.kind == DKV_ANSWER_ERROR);
    CHECK(memmem(answer.bytes.data, answer.bytes.len, words, strlen(words)));
    CHECK(!value.has_changed && !value.has_new_end && value.is_present == before.is_present);
    CHECK(value.type == before.type && value.expires_ms == before.expires_ms);
    CHECK(dkv_slice_eq(value.bytes, dkv_buf_slice(&bytes)));
}

#define EACH(row, table)                                                  \
    for (const char *const(*row)[sizeof *table / sizeof **table] = table; \
         row < table + sizeof table / sizeof *table; row++)

static void every_command_is_found_by_its_name(void) {
    for (const dkv_command *c = dkv_commands; c < dkv_commands + dkv_commands_n; c++) {
        CHECK(dkv_command_find(dkv_slice_of(c->name)) == c);
        CHECK(c->is_script || c->key_at < abs(c->arity));
    }
    CHECK(dkv_command_find(dkv_slice_of("hGetAll")) == dkv_command_find(dkv_slice_of("hgetall")));
    CHECK(!dkv_command_find(dkv_slice_of("")) && !dkv_command_find(dkv_slice_of("ge")));
    CHECK(!dkv_command_find((dkv_slice){(const uint8_t *)"get", 4}));
}

static void a_failed_command_changes_nothing(void) {
    static const char *const cases[][3] = {
        {"ZADD k 1 a", "ZADD k 2 a 3 b x c", "not a valid float"},
        {"ZADD k inf a", "ZINCRBY k -inf a", "NaN"},
        {"HSET k a 9223372036854775807", "HINCRBY k a 1", "overflow"},
        {"SET k v", "BITFIELD k SET u8 0 1 SET u8 -1 1", "bit offset"},
        {"SET k v EX 9", "SET k w EX 0", "invalid expire time"},
        {"SET k v", "SET k w PX 281474976710656", "year 10889"},
        {"SET k v", "GETEX k EX 281474976711", "year 10889"},
        {"SADD k a", "PEXPIREAT k 281474976710656", "year 10889"},
        {"SADD k a", "SET k v GET", "WRONGTYPE"},
        {"RPUSH k a", "SORT k STORE k", "can't be converted"},
        {"SET k v", "EVAL return 1 k", "cannot run scripts"},
        {"SET k v", "NOTHING k", "unknown command"},
        {"SET k v", "DEL j", "second key"},
        {"SET k v", "DEL k j", "second key"},
        {"SET k v", "MSET k 1 j 2", "second key"},
        {"SADD k a", "SMOVE k j a", "second key"},
        {"SADD k a", "SDIFFSTORE k k j", "second key"},
        {"RPUSH k 1", "RPOPLPUSH k j", "second key"},
        {"RPUSH k 1", "LMPOP 2 j k LEFT", "second key"},
        {"RPUSH k 1", "SORT k BY w_*", "needs feature level 4"},
        {"RPUSH k 1", "SORT k STORE j", "second key"},
        {"ZADD k 1 a", "ZUNIONSTORE k 1 j", "second key"},
        {"ZADD k 1 a", "ZRANGESTORE k j 0 1", "second key"},
    };
    EACH(c, cases) {
        begin((*c)[0]);
        check_fails((*c)[1], (*c)[2]);
    }
}

static void an_empty_collection_is_absent(void) {
    static const char *const cases[][2] = {
        {"HSET k a 1", "HDEL k a a"},    {"SADD k a b", "SREM k b a"},
        {"SADD k a", "SPOP k"},          {"SADD k a b", "SPOP k 2"},
        {"ZADD k 1 a", "ZREM k a"},      {"ZADD k 1 a", "ZPOPMAX k"},
        {"ZADD k 1 a", "ZMPOP 1 k MIN"}, {"ZADD k 1 a", "ZREMRANGEBYSCORE k 0 1"},
        {"RPUSH k a", "LPOP k"},         {"RPUSH k a a", "LREM k 0 a"},
        {"RPUSH k a", "LTRIM k 1 0"},    {"RPUSH k 1", "SORT k LIMIT 0 0 STORE k"},
    };
    EACH(c, cases) {
        begin((*c)[0]);
        run("EXPIRE k 10");
        run((*c)[1]);
        CHECK(!value.is_present && value.has_changed && value.has_new_end);
        CHECK(run("INCR k").number == 1 && run("TTL k").number == -1);
    }
}

static void a_change_keeps_the_end(void) {
    static const char *const cases[][2] = {
        {"HSET k a 1", "HSET k b 2"},   {"HSET k a 1", "HINCRBYFLOAT k a 2"},
        {"SADD k a b", "SPOP k"},       {"ZADD k 1 a", "ZADD k 2 a"},
        {"RPUSH k a", "RPOPLPUSH k k"}, {"SET k 1", "INCR k"},
        {"SET k 1", "SETBIT k 99 1"},   {"SADD k a", "SET k 1 KEEPTTL"},
    };
    EACH(c, cases) {
        begin((*c)[0]);
        run("EXPIRE k 10");
        CHECK(value.has_new_end && value.ttl_ms == 10000);
        run((*c)[1]);
        CHECK(value.has_changed && !value.has_new_end && value.expires_ms == NOW_MS + 10000);
    }
    run("PEXPIREAT k 1700000000001");
    CHECK(value.has_new_end && !value.ttl_ms && value.expires_ms == NOW_MS + 1);
    run("SET k 1");
    CHECK(value.has_new_end && !value.expires_ms);
}

static void a_value_cannot_grow_beyond_the_limit(void) {
    /* The first command fills the value to the last byte. */
    static const char *const cases[][2] = {
        {"SET k *1048576", "APPEND k a"},
        {"SETRANGE k 1048575 a", "SETRANGE k 1048576 a"},
        {"SETBIT k 8388607 1", "SETBIT k 8388608 0"},
        {"SET k *1048576", "BITFIELD k SET u8 0 1 SET u2 8388607 1"},
        {"SET k *1048576", "SET k *1048577 EX 5"},
        {"HSET k a 1 b *1048553", "HSET k a 2 c 3"},
        {"HSET k a 9 b *1048553", "HINCRBY k a 1"},
        {"SADD k *1048568", "SADD k a b"},
        {"ZADD k 1 a 2 *1048547", "ZADD k 0 a 3 b"},
        {"RPUSH k a *1048563", "LSET k 0 ab"},
    };
    EACH(c, cases) {
        begin((*c)[0]);
        CHECK(value.bytes.len == DKV_VALUE_MAX && dkv_value_is_valid(value.type, value.bytes));
        check_fails((*c)[1], "maximum allowed size of 1,048,576 bytes");
    }
}

static void answers_and_patterns_have_limits(void) {
    begin("SADD k a");
    CHECK(run("SRANDMEMBER k -349524").n == 349524);
    check_fails("SRANDMEMBER k -349525", "maximum allowed size of 2,097,152 bytes");
    check_fails("SRANDMEMBER k -9223372036854775807", "the answer would exceed");
    begin("HSET k a *1000000");
    check_fails("HMGET k a a a", "the answer would exceed");
    begin("SADD k *1048568");
    CHECK(run("SSCAN k 0 MATCH *128").n == 2);
    check_fails("SSCAN k 0 MATCH *129", "the pattern is too long");
}

static void the_bytes_are_as_documented(void) {
    static const char hash[] = "\2\0\0\0\1\0\0\0\3\0\0\0\4\0\0\0\4\0\0\0axyb";
    static const char sorted_set[] = "\1\0\0\0\11\0\0\0a\0\0\0\0\0\0\xF0\x3F";
    begin("HSET k b  a xy");
    CHECK(dkv_slice_eq(value.bytes, (dkv_slice){(const uint8_t *)hash, sizeof hash - 1}));
    begin("ZADD k 1 a");
    CHECK(
        dkv_slice_eq(value.bytes, (dkv_slice){(const uint8_t *)sorted_set, sizeof sorted_set - 1}));
}

static void bytes_that_are_not_valid_give_an_error(void) {
    /* The command that makes the value, one that reads it, and a wrong byte with its place. */
    static const struct {
        const char *make, *use;
        size_t at;
        uint8_t byte;
    } cases[] = {
        {"RPUSH k a b", "LLEN k", 0, 0},     {"RPUSH k a b", "LPOP k", 3, 0x40},
        {"RPUSH k a b", "LPOP k", 4, 3},     {"RPUSH k a b", "SORT k", 8, 1},
        {"SADD k a b", "SADD k c", 13, 'a'}, {"HSET k a 1 b 2", "HGET k a", 20, 'c'},
        {"HSET k a 1", "HGET k a", 4, 3},    {"ZADD k 1 a 2 b", "ZCARD k", 4, 7},
        {"ZADD k inf a", "ZCARD k", 9, 1},   {"ZADD k 1 a 2 b", "ZRANK k a", 20, 0x41},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        static uint8_t stored[64];
        begin(cases[i].make);
        memcpy(stored, value.bytes.data, value.bytes.len);
        stored[cases[i].at] = cases[i].byte;
        value.bytes.data = stored;
        CHECK(!dkv_value_is_valid(value.type, value.bytes));
        check_fails(cases[i].use, "the stored value is not valid");
        CHECK(run("DEL k").number == 1);
    }
    begin("ZADD k 1 a 2 b");
    value.own.data[21] = 'a';
    CHECK(!dkv_value_is_valid(DKV_TYPE_SORTED_SET, value.bytes));
    CHECK(!dkv_value_is_valid(DKV_TYPE_LAST + 1, value.bytes));
}

static void encodings_and_sizes_are_told(void) {
    static const char *const cases[][2] = {
        {"SET k -12", "int"},         {"SET k *44", "embstr"},       {"SET k *45", "raw"},
        {"SADD k 1 2", "intset"},     {"SADD k 1 a", "listpack"},    {"RPUSH k a", "listpack"},
        {"HSET k a *64", "listpack"}, {"HSET k a *65", "hashtable"}, {"ZADD k 1 a", "listpack"},
        {"ZADD k 1 *65", "skiplist"},
    };
    EACH(c, cases) {
        begin((*c)[0]);
        CHECK(dkv_slice_is_word(run("OBJECT ENCODING k").bytes, (*c)[1]));
    }
    CHECK(run("MEMORY USAGE k SAMPLES 0").number == 1 + 4 + 4 + 65 + 8);
    check_fails("MEMORY USAGE k SAMPLES -1", "syntax error");
    check_fails("OBJECT FREQ k", "only a Redis client");
    begin("DEL k");
    CHECK(run("MEMORY USAGE k").kind == DKV_ANSWER_NIL);
    CHECK(run("OBJECT ENCODING k").kind == DKV_ANSWER_NIL);
}

static void random_commands_reach_every_item(void) {
    const char *texts[] = {"SPOP k", "SPOP k 2", "SRANDMEMBER k", "SRANDMEMBER k 3",
                           "SRANDMEMBER k -5"};
    dice.state = check_seed;
    for (size_t t = 0; t < sizeof texts / sizeof *texts; t++) {
        unsigned seen[4] = {0}, all = 0;
        for (int i = 0; i < 2000; i++) {
            begin("SADD k 0 1 2 3");
            dkv_answer answer = run(texts[t]);
            unsigned n = answer.n ? answer.n : 1, drawn = 0;
            for (unsigned j = 0; j < n; j++, all++) {
                int member = (answer.n ? dkv_answers_next(&rest) : answer).bytes.data[0] - '0';
                seen[member]++;
                drawn |= 1u << member;
            }
            CHECK(n == 5 || (unsigned)__builtin_popcount(drawn) == n);
            run("SMISMEMBER k 0 1 2 3");
            for (int m = 0; m < 4; m++)
                CHECK(dkv_answers_next(&rest).number == !(t < 2 && (drawn >> m & 1)));
        }
        for (int m = 0; m < 4; m++) CHECK(seen[m] > all / 5);
    }
}

/* Runs a command with the numbers below MANY as its items, each `times` times in a row. */
static int64_t run_many(const char *name, size_t times) {
    static char texts[MANY][8];
    static dkv_slice at[2 + 2 * MANY];
    at[0] = dkv_slice_of(name);
    at[1] = context.key;
    for (unsigned i = 0; i < MANY; i++) {
        snprintf(texts[i], sizeof texts[i], "%u", i * 7919 % MANY);
        for (size_t j = 0; j < times; j++) at[2 + i * times + j] = dkv_slice_of(texts[i]);
    }
    return run_args(at, 2 + MANY * times).number;
}

static void one_command_takes_many_items(void) {
    static const char *const cases[][3] = {
        {"HSET", "HLEN k", "HDEL"}, {"SADD", "SCARD k", "SREM"}, {"ZADD", "ZCARD k", "ZREM"}};
    EACH(c, cases) {
        begin("DEL k");
        CHECK(run_many((*c)[0], 2) == MANY && run_many((*c)[0], 2) == 0);
        CHECK(run((*c)[1]).number == MANY && dkv_value_is_valid(value.type, value.bytes));
        CHECK(run_many((*c)[2], 1) == MANY && !value.is_present);
    }
}

/* As after an UNLOCK in the round that has made the lock. */
static void a_string_may_borrow_the_middle_of_its_own_bytes(void) {
    begin("SET k lock:value");
    value.bytes = (dkv_slice){value.own.data + 5, 5};
    CHECK(run("APPEND k *500000").number == 500005 && !memcmp(value.bytes.data, "value", 6));
    value.bytes = (dkv_slice){value.own.data + 1, 400000};
    CHECK(run("APPEND k *600000").number == 1000000 && !memcmp(value.bytes.data, "alue", 5));
}

static const check_test tests[] = {
    CHECK_TEST(every_command_is_found_by_its_name),
    CHECK_TEST(a_failed_command_changes_nothing),
    CHECK_TEST(an_empty_collection_is_absent),
    CHECK_TEST(a_change_keeps_the_end),
    CHECK_TEST(a_value_cannot_grow_beyond_the_limit),
    CHECK_TEST(answers_and_patterns_have_limits),
    CHECK_TEST(the_bytes_are_as_documented),
    CHECK_TEST(bytes_that_are_not_valid_give_an_error),
    CHECK_TEST(encodings_and_sizes_are_told),
    CHECK_TEST(random_commands_reach_every_item),
    CHECK_SLOW_TEST(one_command_takes_many_items),
    CHECK_TEST(a_string_may_borrow_the_middle_of_its_own_bytes),
};
CHECK_MAIN(tests)
