/* Runs any commands on any stored bytes. Each command gives one answer. It changes nothing if it
 * fails or only reads, keeps a valid value valid, and does the same to a borrowed copy of the
 * value. In a keyspace, it touches only the keys that the table finds among its arguments.
 *
 * The input is a type, the length of the stored value, and its bytes. Then each command is its
 * place in the table, the number of further arguments, and these arguments. */
#include "fuzz.h"
#include "value/keyspace.h"

#define ARGS_MAX 16u

static const char *const words[] = {"k",
                                    "k",
                                    "",
                                    "a",
                                    "b",
                                    "ab",
                                    "0",
                                    "1",
                                    "1",
                                    "2",
                                    "3",
                                    "-1",
                                    "-2",
                                    "9",
                                    "64",
                                    "1000",
                                    "1.5",
                                    "inf",
                                    "-inf",
                                    "(1",
                                    "-",
                                    "+",
                                    "[a",
                                    "(b",
                                    "#",
                                    "#1",
                                    "*",
                                    "9223372036854775807",
                                    "-9223372036854775808",
                                    "-9223372036854775807",
                                    "1e308",
                                    "i64",
                                    "u63",
                                    "i5",
                                    "u1",
                                    "nx",
                                    "xx",
                                    "gt",
                                    "lt",
                                    "ch",
                                    "incr",
                                    "get",
                                    "set",
                                    "incrby",
                                    "overflow",
                                    "sat",
                                    "fail",
                                    "ex",
                                    "px",
                                    "exat",
                                    "pxat",
                                    "keepttl",
                                    "persist",
                                    "bit",
                                    "byte",
                                    "left",
                                    "right",
                                    "min",
                                    "max",
                                    "count",
                                    "match",
                                    "rank",
                                    "maxlen",
                                    "before",
                                    "after",
                                    "limit",
                                    "rev",
                                    "byscore",
                                    "bylex",
                                    "withscores",
                                    "withvalues",
                                    "weights",
                                    "aggregate",
                                    "alpha",
                                    "desc",
                                    "by",
                                    "store",
                                    "usage",
                                    "samples",
                                    "encoding",
                                    "db",
                                    "replace",
                                    "and",
                                    "not",
                                    "idx",
                                    "len"};

#define WORDS (sizeof words / sizeof *words)

/* Without spare bytes, so that the sanitizer sees every read beyond them. */
static dkv_slice copy_of(dkv_slice bytes) {
    uint8_t *copy = bytes.len ? malloc(bytes.len) : NULL;
    if (copy) memcpy(copy, bytes.data, bytes.len);
    return (dkv_slice){copy, bytes.len};
}

static bool are_equal(const dkv_value *a, const dkv_value *b) {
    return a->is_present == b->is_present && a->type == b->type && a->expires_ms == b->expires_ms &&
           dkv_slice_eq(a->bytes, b->bytes);
}

static dkv_answers run(dkv_args args, dkv_value *value, uint64_t seed) {
    dkv_rand rand = {seed};
    dkv_context context = {.key = dkv_slice_of("k"), .now_ms = 1700000000000, .rand = &rand};
    dkv_answers answers = {0};
    value->has_changed = value->has_new_end = false;
    dkv_value_run(&context, args, value, &answers);
    FUZZ_CHECK(dkv_answers_check(dkv_buf_slice(&answers.encoded)) == 1);
    FUZZ_CHECK(answers.encoded.len <= DKV_ANSWER_MAX);
    return answers;
}

static void check_command(const dkv_command *command, dkv_args args, dkv_value *value,
                          uint64_t seed) {
    const dkv_value before = {value->is_present, value->type, copy_of(value->bytes),
                              .expires_ms = value->expires_ms};
    dkv_value borrowed = before;
    dkv_answers answers = run(args, value, seed);
    if (answers.encoded.data[0] == DKV_ANSWER_ERROR || !command->writes)
        FUZZ_CHECK(!value->has_changed);
    FUZZ_CHECK(value->has_changed || (!value->has_new_end && are_equal(value, &before)));
    FUZZ_CHECK(value->has_new_end || value->expires_ms == before.expires_ms);
    if (!before.is_present || dkv_value_is_valid(before.type, before.bytes)) {
        FUZZ_CHECK(!value->is_present || dkv_value_is_valid(value->type, value->bytes));
        dkv_answers again = run(args, &borrowed, seed);
        FUZZ_CHECK(dkv_slice_eq(dkv_buf_slice(&answers.encoded), dkv_buf_slice(&again.encoded)));
        FUZZ_CHECK(are_equal(value, &borrowed));
        dkv_buf_free(&again.encoded);
    }
    dkv_buf_free(&answers.encoded);
    dkv_value_free(&borrowed);
    free((void *)before.bytes.data);
}

#define KEYS_MAX (ARGS_MAX + 1)

typedef struct several {
    dkv_copy copies[KEYS_MAX];
    dkv_value values[KEYS_MAX], before[KEYS_MAX];
    size_t n;
    const dkv_value *models; /* two */
} several;

/* Each key that the command names is absent, or has one of two values. */
static int add_copy(void *user, const dkv_named_key *key) {
    several *all = user;
    for (const dkv_copy *copy = all->copies; copy < all->copies + all->n; copy++) {
        if (copy->database == key->database && dkv_slice_eq(copy->key, key->key)) return 0;
    }
    size_t i = all->n++, model = (key->key.data[0] + key->database + 1u) % 3;
    if (model < 2) all->values[i] = all->before[i] = all->models[model];
    all->copies[i] = (dkv_copy){key->database, key->key, &all->values[i]};
    return 0;
}

static void check_several(const dkv_command *command, dkv_args args, const dkv_value models[2]) {
    several all = {.models = models};
    bool are_valid = true;
    dkv_command_keys(command, 0, args, add_copy, &all);
    dkv_keyspace keyspace = {.copies = all.copies, .n = all.n};
    dkv_lack lack = {0};
    dkv_context context = {
        .now_ms = 1700000000000, .rand = &(dkv_rand){1}, .keyspace = &keyspace, .lack = &lack};
    dkv_answers answers = {0};
    dkv_keyspace_run_one(&context, args, &answers);
    FUZZ_CHECK(!lack.kind && dkv_answers_check(dkv_buf_slice(&answers.encoded)) == 1);
    for (const dkv_value *was = all.before; was < all.before + all.n; was++)
        are_valid &= !was->is_present || dkv_value_is_valid(was->type, was->bytes);
    for (size_t i = 0; i < all.n; i++) {
        dkv_value *value = &all.values[i];
        if (answers.encoded.data[0] == DKV_ANSWER_ERROR || !command->writes)
            FUZZ_CHECK(!value->has_changed);
        FUZZ_CHECK(value->has_changed || are_equal(value, &all.before[i]));
        FUZZ_CHECK(value->has_new_end || value->expires_ms == all.before[i].expires_ms);
        FUZZ_CHECK(!are_valid || !value->is_present ||
                   dkv_value_is_valid(value->type, value->bytes));
        dkv_value_free(value);
    }
    dkv_buf_free(&answers.encoded);
}

static void step(dkv_slice *in, dkv_value *value, dkv_value first) {
    const dkv_command *command = &dkv_commands[fuzz_byte(in) % dkv_commands_n];
    dkv_slice at[ARGS_MAX] = {dkv_slice_of(command->name)};
    size_t n = (size_t)abs(command->arity) + (command->arity < 0 ? fuzz_below(in, 10) : 0);
    FUZZ_TRACE("\n%s", command->name);
    for (size_t i = 1; i < n; i++) {
        size_t choice = i == command->key_at ? 0 : fuzz_below(in, WORDS + 16);
        at[i] =
            copy_of(choice < WORDS ? dkv_slice_of(words[choice]) : fuzz_slice(in, choice - WORDS));
        FUZZ_TRACE(" '%.*s'", (int)at[i].len, at[i].len ? (const char *)at[i].data : "");
    }
    dkv_value models[] = {
        {value->is_present, value->type, value->bytes, .expires_ms = value->expires_ms}, first};
    if (command->keys != DKV_KEYS_ONE) check_several(command, (dkv_args){at, n}, models);
    check_command(command, (dkv_args){at, n}, value, in->len);
    for (size_t i = 1; i < n; i++) free((void *)at[i].data);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_slice in = {data, size};
    dkv_type type = fuzz_below(&in, DKV_TYPE_LAST + 1);
    dkv_slice stored = copy_of(fuzz_slice(&in, fuzz_byte(&in)));
    dkv_value value = stored.len ? (dkv_value){true, type, .bytes = stored} : (dkv_value){0};
    const dkv_value first = value;
    for (int i = 0; in.len && i < 20; i++) step(&in, &value, first);
    dkv_value_free(&value);
    free((void *)stored.data);
    return 0;
}

/* Each command, on a value of its type. */
static void seeds(void) {
    static const char *const makers[] = {"set", "hset", "sadd", "zadd", "rpush"};
    dkv_rand rand = {1};
    for (size_t i = 0; i < dkv_commands_n; i++) {
        size_t type = dkv_commands[i].type < 0 ? i % 5 : (size_t)dkv_commands[i].type, n = 0;
        const char *texts[] = {makers[type], "k", "1", "2", "3", "4", "5", "66"};
        dkv_slice at[8];
        for (; n < (type == DKV_TYPE_STRING ? 3 : 8); n++) at[n] = dkv_slice_of(texts[n]);
        dkv_value value = {0};
        dkv_answers answers = run((dkv_args){at, n}, &value, 0);
        uint8_t seed[128] = {(uint8_t)type, (uint8_t)value.bytes.len};
        memcpy(seed + 2, value.bytes.data, value.bytes.len);
        size_t len = 2 + value.bytes.len;
        seed[len++] = (uint8_t)i;
        seed[len++] = dkv_commands[i].arity < 0 ? 0 : 7;
        for (int j = 0; j < 4; j++) seed[len++] = (uint8_t)(6 + dkv_rand_below(&rand, 6));
        fuzz_seed((dkv_slice){seed, len});
        dkv_buf_free(&answers.encoded);
        dkv_value_free(&value);
    }
}

FUZZ_TARGET
