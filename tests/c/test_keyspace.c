/* The rules for commands and scripts on several keys that a comparison with Redis cannot show. */
#include "base/err.h"
#include "script_world.h"
#include "value/keyspace.h"

#define WORDS_MAX 4100u

static dkv_value values[4];
static const dkv_copy copies[] = {{0, {(const uint8_t *)"a", 1}, &values[0]},
                                  {0, {(const uint8_t *)"b", 1}, &values[1]},
                                  {0, {(const uint8_t *)"c", 1}, &values[2]},
                                  {1, {(const uint8_t *)"a", 1}, &values[3]}};
static dkv_keyspace keyspace;
static dkv_lack lack;
static dkv_buf list;
static const uint8_t zeros[DKV_VALUE_MAX + 1];

/* Commands end with a semicolon. *N is a word of N zero bytes, and Nxw is N times the word w. */
static dkv_slice encode(const char *text) {
    static dkv_slice at[WORDS_MAX];
    list.len = 0;
    for (size_t n = 0, len; *text; text += len + (text[len] != 0)) {
        len = strcspn(text, " ;");
        char *end;
        size_t number = strtoul(text + (*text == '*'), &end, 10);
        dkv_slice word = {(const uint8_t *)text, len};
        if (*text == '*') word = (dkv_slice){zeros, number};
        if (*end == 'x') word = (dkv_slice){(const uint8_t *)end + 1, 1};
        for (size_t i = 0; i < (*end == 'x' ? number : 1); i++) at[n++] = word;
        if (text[len] == ' ') continue;
        CHECK(dkv_commands_add(&list, (dkv_args){at, n}) == DKV_OK);
        n = 0;
    }
    return dkv_buf_slice(&list);
}

/* The last answer, or NULL if the run has stopped. */
static const char *run_within(const char *text, uint64_t work_max) {
    dkv_context context = {
        .now_ms = NOW_MS, .rand = &(dkv_rand){1}, .run_script = dkv_script_run, .lack = &lack};
    dkv_answers answers = {0};
    lack.kind = DKV_LACKS_NOTHING;
    keyspace = (dkv_keyspace){.copies = copies, .n = 4};
    for (size_t i = 0; i < 4; i++) values[i].has_changed = values[i].has_new_end = false;
    bool has_run = dkv_keyspace_run(&keyspace, &context, 0, encode(text), work_max, &answers);
    for (dkv_slice left = dkv_buf_slice(&answers.encoded); left.len;) {
        FILE *to = fmemopen(shown, sizeof shown - 1, "w");
        show(to, &left);
        fclose(to);
    }
    dkv_buf_free(&answers.encoded);
    return has_run ? shown : NULL;
}

static const char *run(const char *text) {
    return run_within(text, UINT64_MAX);
}

static void begin(const char *text) {
    for (size_t i = 0; i < 4; i++) dkv_value_free(&values[i]);
    CHECK(*run(text) != '-');
}

static int note(void *user, const dkv_named_key *key) {
    char *text = user;
    snprintf(text + strlen(text), 8, "%.*s%u", (int)key->key.len, key->key.data, key->database);
    return 0;
}

static void the_keys_of_commands_are_found(void) {
    static const char *const cases[][2] = {
        {"GET a;SELECT 2;MSET b v c v;SELECT 99;DEL d e", "a0b2c2d2e2"},
        {"ZUNIONSTORE a 2 b c WEIGHTS 1 2;ZDIFF 1 d WITHSCORES", "a0b0c0d0"},
        {"BLPOP a b 0;BLMPOP 0 2 c d LEFT;BITOP AND e f", "a0b0c0d0e0f0"},
        {"COPY a b REPLACE DB 3;MOVE c 4", "a0b3c0c4"},
        {"SORT a BY store GET store STORE b STORE c", "a0c0"},
        {"EVAL s 2 a b c;EVAL s 0 d;EVAL s 2 e", "a0b0"},
        {"GET;NOTHING a;RENAME b;MGET *0 c *16385", "c0"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char text[64] = "";
        CHECK(dkv_commands_keys(0, encode(cases[i][0]), note, text) == 0 && is(text, cases[i][1]));
    }
}

static void a_command_that_fails_at_one_key_changes_no_other(void) {
    static const char *const cases[][3] = {
        {"RPUSH a item;RPUSH b *1048565", "LMOVE a b LEFT LEFT", "-maximum allowed size"},
        {"SADD a item;SADD b *1048565", "SMOVE a b item", "-maximum allowed size"},
        {"SADD a *600000;SADD b *600001;SET c v", "SUNIONSTORE c a b", "-maximum allowed size"},
        {"SADD a *1000000;SADD b *1000001;SADD c *100000", "ZUNION 3 a b c", "-the answer would"},
        {"SET a v", "MSET a w b *1048577", "-maximum allowed size"},
        {"SET a v", "DEL a *16385", "-1 to 16,384 bytes"},
        {"SET a v", "MSET a w *0 w", "-1 to 16,384 bytes"},
        {"SET a v", "RENAME a *0", "-1 to 16,384 bytes"},
        {"RPUSH a item", "LMOVE a *0 LEFT LEFT", "-1 to 16,384 bytes"},
        {"SADD a item", "SMOVE a *0 item", "-1 to 16,384 bytes"},
        {"SET a v", "RENAME a *16385", "-1 to 16,384 bytes"},
        {"SET a *1000000", "BITOP OR b 4000xa", "-busy for too long"},
        {"SADD a *1000000", "SINTER 4000xa", "-busy for too long"},
        {"SET a *3000", "LCS a a", "-too long for LCS"},
        {"SET a v", "EVAL redis.call('del','a')redis.call('set','b',1)repeat\tuntil\tfalse 0",
         "-limit"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        begin(cases[i][0]);
        CHECK(is(run(cases[i][1]), cases[i][2]));
        for (size_t j = 0; j < 4; j++) CHECK(!values[j].has_changed);
    }
}

static void a_run_stops_at_the_first_key_that_it_lacks(void) {
    begin("SET a v");
    CHECK(!run("SELECT 1;EVAL pcall(redis.call,'mget','a','d','e') 0;GET f"));
    CHECK(lack.kind == DKV_LACKS_KEY && lack.database == 1);
    CHECK(dkv_slice_eq(dkv_lack_key(&lack), dkv_slice_of("d")));
}

/* Runs one command on the absent key "a" of database 2. */
static dkv_lack_kind lacks_alone(const char *text) {
    dkv_context context = {.key = dkv_slice_of("a"),
                           .run_script = dkv_script_run,
                           .rand = &(dkv_rand){1},
                           .database = 2,
                           .lack = &lack};
    dkv_slice commands = encode(text);
    dkv_buf room = {0};
    dkv_args args;
    dkv_value value = {0};
    dkv_answers answers = {0};
    lack.kind = DKV_LACKS_NOTHING;
    CHECK(dkv_commands_next(&commands, &room, &args) == DKV_OK);
    dkv_value_run(&context, args, &value, &answers);
    dkv_value_free(&value);
    dkv_buf_free(&answers.encoded);
    dkv_buf_free(&room);
    return lack.kind;
}

static void a_command_without_a_keyspace_names_what_it_lacks(void) {
    CHECK(lacks_alone("MGET a a") == DKV_LACKS_NOTHING);
    CHECK(lacks_alone("MGET a *16384 e") == DKV_LACKS_KEY && lack.database == 2);
    CHECK(dkv_slice_eq(dkv_lack_key(&lack), (dkv_slice){zeros, DKV_KEY_MAX}));
    CHECK(lacks_alone("MGET a *16385") == DKV_LACKS_NOTHING); /* no such key can exist */
    CHECK(lacks_alone("EVAL pcall(redis.call,'get','d') 0") == DKV_LACKS_KEY);
    CHECK(dkv_slice_eq(dkv_lack_key(&lack), dkv_slice_of("d")));
    CHECK(lacks_alone("EVAL redis.call('keys','d*') 0") == DKV_LACKS_KEYSPACE);
}

static void a_run_stops_after_too_much_work_or_too_many_answers(void) {
    begin("SET a *1000000");
    CHECK(run_within("GET b;GET b", 10000) && !run_within("COPY a b;GET b", 10000));
    CHECK(!run("GET a;GET a;GET a;GET a") && !lack.kind);
}

static void the_memory_for_changed_values_is_limited(void) {
    const char *script =
        "EVAL for\ti=1,40\tdo\tredis.call('setrange',string.char(64+i),1048000,1)end 0";
    dkv_value many[40] = {0};
    dkv_copy all[40];
    char names[40], plain[40 * 24] = "";
    for (int i = 0; i < 40; i++) {
        names[i] = (char)('A' + i);
        all[i] = (dkv_copy){0, {(const uint8_t *)&names[i], 1}, &many[i]};
        snprintf(plain + strlen(plain), 24, "SETRANGE %c 1048000 1;", names[i]);
    }
    dkv_context context = {.rand = &(dkv_rand){1}, .run_script = dkv_script_run, .lack = &lack};
    lack.kind = DKV_LACKS_NOTHING;
    dkv_keyspace large = {.copies = all, .n = 40};
    dkv_answers answers = {0};
    CHECK(dkv_keyspace_run(&large, &context, 0, encode(script), UINT64_MAX, &answers));
    CHECK(is(show_one(&answers), "-values that it changes") && !many[0].has_changed);
    CHECK(!dkv_keyspace_run(&large, &context, 0, encode(plain), UINT64_MAX, &answers));
    CHECK(!lack.kind && !many[39].has_changed);
    for (int i = 0; i < 40; i++) dkv_value_free(&many[i]);
    dkv_buf_free(&answers.encoded);
}

static void a_value_moves_with_its_type_and_its_end(void) {
    begin("HSET a f v;PEXPIRE a 5000;SET b w EX 9");
    CHECK(is(run("EVAL redis.call('rename','a','b')redis.call('copy','b','a','db',1) 0;PTTL b"),
             "5000"));
    CHECK(!values[0].is_present && values[0].has_changed && !values[2].has_changed);
    CHECK(values[3].type == DKV_TYPE_HASH && values[3].has_new_end && values[3].ttl_ms == 5000);
    CHECK(is(run("HSET b f x;SELECT 1;HGET a f"), "'v'"));
}

static const check_test tests[] = {
    CHECK_TEST(the_keys_of_commands_are_found),
    CHECK_SLOW_TEST(a_command_that_fails_at_one_key_changes_no_other),
    CHECK_TEST(a_run_stops_at_the_first_key_that_it_lacks),
    CHECK_TEST(a_command_without_a_keyspace_names_what_it_lacks),
    CHECK_TEST(a_run_stops_after_too_much_work_or_too_many_answers),
    CHECK_TEST(the_memory_for_changed_values_is_limited),
    CHECK_TEST(a_value_moves_with_its_type_and_its_end),
};

CHECK_MAIN(tests)
