/* Runs any commands on any stored bytes. Each command gives one answer. It changes nothing if it
 * fails or only reads, keeps a valid value valid, and does the same to a borrowed copy of the
 * value. In a keyspace, it touches only the keys that the table finds among its arguments. A stream
 * that commands have built counts as valid, and none may find it malformed.
 *
 * The input is a type, the length of the stored value, and its bytes. Then each command is its
 * place in the table, the number of further arguments, and these arguments. */
#include "fuzz.h"
#include "value/keyspace.h"
#include "value/pages.h"

#define ARGS_MAX 17u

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
                                    "fields",
                                    "fnx",
                                    "fxx",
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
                                    "len",
                                    "streams",
                                    "group",
                                    "noack",
                                    "block",
                                    ">",
                                    "$",
                                    "~",
                                    "minid",
                                    "nomkstream",
                                    "1-*",
                                    "2-1",
                                    "create",
                                    "setid",
                                    "destroy",
                                    "createconsumer",
                                    "delconsumer",
                                    "mkstream",
                                    "entriesread",
                                    "entriesadded",
                                    "maxdeletedid",
                                    "force",
                                    "justid",
                                    "idle",
                                    "time",
                                    "retrycount",
                                    "lastid",
                                    "stream",
                                    "full",
                                    "groups",
                                    "consumers",
                                    "unread",
                                    "km",
                                    "frommember",
                                    "fromlonlat",
                                    "byradius",
                                    "bybox",
                                    "storedist",
                                    "any",
                                    "withcoord",
                                    "withdist",
                                    "180",
                                    "85.05112878",
                                    "18446744073709551615-18446744073709551615"};

#define WORDS (sizeof words / sizeof *words)

#define STREAM ((dkv_type)(DKV_TYPE_ROOT + DKV_TYPE_STREAM))

/* Without a feature level, only streams have pages. fuzz_tree.c has those of other types. */
static uint64_t page_id;
static dkv_pages pages = {.next_id = &page_id, .leaf_bytes = 128};
static bool begins_with_stream;

static bool is_valid(const dkv_value *value) {
    if (value->type == STREAM) return !begins_with_stream;
    return !value->is_present || dkv_value_is_valid(value->type, value->bytes);
}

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
    dkv_context context = {
        .key = dkv_slice_of("k"), .now_ms = 1700000000000, .rand = &rand, .pages = &pages};
    dkv_pages_begin_run(&pages);
    dkv_answers answers = {0};
    value->has_changed = value->has_new_end = false;
    dkv_value_run(&context, args, value, &answers);
    FUZZ_CHECK(dkv_answers_check(dkv_buf_slice(&answers.encoded)) == 1);
    FUZZ_CHECK(answers.encoded.len <= dkv_limits_by_weight[DKV_WEIGHT_FIXED].answer_bytes);
    return answers;
}

static void check_command(const dkv_command *command, dkv_args args, dkv_value *value,
                          uint64_t seed) {
    const dkv_value before = {value->is_present, value->type, copy_of(value->bytes),
                              .expires_ms = value->expires_ms};
    dkv_value borrowed = before;
    uint64_t first_id = page_id;
    dkv_answers answers = run(args, value, seed);
    if (answers.encoded.data[0] == DKV_ANSWER_ERROR || !command->writes)
        FUZZ_CHECK(!value->has_changed);
    FUZZ_CHECK(value->has_changed || (!value->has_new_end && are_equal(value, &before)));
    FUZZ_CHECK(value->has_new_end || value->expires_ms == before.expires_ms);
    if (is_valid(&before) && !begins_with_stream) {
        FUZZ_CHECK(is_valid(value) && !dkv_pages_lack(&pages));
        FUZZ_CHECK(answers.encoded.data[0] != DKV_ANSWER_ERROR ||
                   !memmem(answers.encoded.data, answers.encoded.len, "stored value is not", 19));
        dkv_answers again = run(args, &borrowed, seed);
        FUZZ_CHECK(dkv_slice_eq(dkv_buf_slice(&answers.encoded), dkv_buf_slice(&again.encoded)));
        FUZZ_CHECK(page_id != first_id || are_equal(value, &borrowed));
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
    dkv_context context = {.now_ms = 1700000000000,
                           .rand = &(dkv_rand){1},
                           .keyspace = &keyspace,
                           .lack = &lack,
                           .pages = &pages};
    dkv_pages_begin_run(&pages);
    dkv_answers answers = {0};
    dkv_keyspace_run_one(&context, args, &answers);
    FUZZ_CHECK(!lack.kind && dkv_answers_check(dkv_buf_slice(&answers.encoded)) == 1);
    for (const dkv_value *was = all.before; was < all.before + all.n; was++)
        are_valid &= is_valid(was);
    for (size_t i = 0; i < all.n; i++) {
        dkv_value *value = &all.values[i];
        /* XREADGROUP may find its second stream malformed after it has changed the first one. */
        if ((answers.encoded.data[0] == DKV_ANSWER_ERROR && !begins_with_stream) ||
            !command->writes)
            FUZZ_CHECK(!value->has_changed);
        FUZZ_CHECK(value->has_changed || are_equal(value, &all.before[i]));
        FUZZ_CHECK(value->has_new_end || value->expires_ms == all.before[i].expires_ms);
        FUZZ_CHECK(!are_valid || begins_with_stream || is_valid(value));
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
    if (type == DKV_TYPE_STREAM) type = STREAM;
    begins_with_stream = type == STREAM && stored.len;
    dkv_value value = stored.len ? (dkv_value){true, type, .bytes = stored} : (dkv_value){0};
    const dkv_value first = value;
    for (int i = 0; in.len && i < 20; i++) step(&in, &value, first);
    dkv_value_free(&value);
    free((void *)stored.data);
    dkv_pages_free(&pages);
    page_id = 0;
    return 0;
}

/* Appends the input for a command whose arguments are among the words. */
static size_t encode(const char *line, uint8_t *to) {
    char text[80];
    snprintf(text, sizeof text, "%s", line);
    const dkv_command *command = dkv_command_find(dkv_slice_of(strtok(text, " ")));
    size_t len = command->arity < 0 ? 2 : 1, n = 1;
    for (const char *word; (word = strtok(NULL, " "));) {
        uint8_t choice = 0;
        while (strcmp(words[choice], word) != 0) choice++;
        if (n++ != command->key_at) to[len++] = choice;
    }
    to[0] = (uint8_t)(command - dkv_commands);
    if (command->arity < 0) to[1] = (uint8_t)(n - (size_t)-command->arity);
    return len;
}

/* Commands on a stream that the first ones build, and on one that is stored. */
static void seed_streams(void) {
    static const char *const lines[] = {"xadd k 1 a b",
                                        "xgroup create k a 0",
                                        "xadd k 2 a b ab 1",
                                        "xadd k maxlen 9 3 a b",
                                        "xadd k * a b",
                                        "xreadgroup group a b streams k >",
                                        "xclaim k a ab 0 2 3 force",
                                        "xdel k 2",
                                        "xack k a 1",
                                        "xautoclaim k a a 0 - count 2",
                                        "xpending k a",
                                        "xpending k a - + 9 b",
                                        "xinfo stream k full",
                                        "xreadgroup group a b streams k 0",
                                        "xinfo unread k > a",
                                        "xread streams k 1",
                                        "xrevrange k + -",
                                        "xgroup delconsumer k a b",
                                        "xgroup setid k a 1",
                                        "xtrim k minid ~ 3"};
    dkv_value value = {0};
    dkv_slice at[] = {dkv_slice_of("xgroup"), dkv_slice_of("create"), dkv_slice_of("k"),
                      dkv_slice_of("a"),      dkv_slice_of("0"),      dkv_slice_of("mkstream")};
    dkv_answers answers = run((dkv_args){at, 6}, &value, 0);
    for (size_t stored = 0; stored <= value.bytes.len; stored += value.bytes.len) {
        uint8_t seed[512] = {DKV_TYPE_STREAM, (uint8_t)stored};
        size_t len = 2 + stored;
        memcpy(seed + 2, value.bytes.data, stored);
        for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
            len += encode(lines[i], seed + len);
        fuzz_seed((dkv_slice){seed, len});
    }
    dkv_buf_free(&answers.encoded);
    dkv_value_free(&value);
    dkv_pages_free(&pages);
}

/* Commands on a stored HyperLogLog, which mutations damage, and searches among points. */
static void seed_counts_and_points(void) {
    static const char *const lines[] = {
        "pfadd k a b ab 1 2",
        "pfcount k",
        "pfcount k a b",
        "pfmerge k a b",
        "setrange k 9 a",
        "pfcount k",
        "del k",
        "geoadd k 1 2 a 180 85.05112878 b",
        "zadd k -inf ab",
        "geopos k a ab",
        "geohash k a b ab",
        "geodist k a b km",
        "georadius k 1 1 1000 km withcoord withdist desc",
        "georadiusbymember k b inf km storedist a",
        "geosearch k frommember a bybox 9 1e308 km",
        "geosearchstore k k fromlonlat 1 2 byradius 9 km count 1 any"};
    /* An empty head with a stale count, and four runs. */
    uint8_t seed[256] = {
        DKV_TYPE_STRING, 21, 'H', 'Y', 'L', 'L', 1, [17] = 0x80, 9, 0x85, 0x80, 0x7f, 0xf2};
    size_t len = 2u + seed[1];
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) len += encode(lines[i], seed + len);
    fuzz_seed((dkv_slice){seed, len});
}

/* Each command, on a value of its type. */
static void seeds(void) {
    seed_streams();
    seed_counts_and_points();
    static const char *const makers[] = {"set", "hset", "sadd", "zadd", "rpush"};
    dkv_rand rand = {1};
    for (size_t i = 0; i < dkv_commands_n; i++) {
        if (dkv_commands[i].type == DKV_TYPE_STREAM) continue;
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
