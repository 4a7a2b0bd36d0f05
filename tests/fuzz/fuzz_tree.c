/* Runs any commands on trees whose root and pages are damaged in any way. Each command gives one
 * answer, and changes nothing if it fails. Walks over the same bytes end.
 *
 * The input is a type and a number of items, which make a tree with tiny pages. Then come the
 * damages: a page or the root, a place in it, and a new byte or a new length. Each command is its
 * place in the table, the number of further arguments, and these arguments. */
#include "fuzz.h"
#include "model/features.h"
#include "value/dump.h"
#include "value/keyspace.h"
#include "value/pages.h"

#define PAGES_MAX 2000u
#define ARGS_MAX 16u

static const char *const words[] = {
    "k",      "j",     "0",          "1",      "2",  "-1",      "-3",      "7",       "20",
    "-20",    "100",   "inf",        "-",      "+",  "[3",      "(5",      "left",    "right",
    "before", "count", "withscores", "fields", "px", "keepttl", "persist", "novalues"};

#define WORDS (sizeof words / sizeof *words)

#define EXPIRING 4u /* a maker: hashes with fields that expire */

static uint64_t now_ms;
static uint8_t level;

/* The ids count from 1. The last place has the root. */
static dkv_buf stored[PAGES_MAX + 1];

static dkv_slice find(void *user, uint64_t token, uint64_t id) {
    (void)user, (void)token;
    return id < PAGES_MAX ? dkv_buf_slice(&stored[id]) : (dkv_slice){0};
}

/* The values are those of the keys k and j. Returns the kind of the answer. */
static uint8_t run(dkv_pages *pages, dkv_value values[2], dkv_args args) {
    dkv_copy copies[] = {{0, dkv_slice_of("k"), &values[0]}, {0, dkv_slice_of("j"), &values[1]}};
    dkv_keyspace keyspace = {.copies = copies, .n = 2};
    dkv_context context = {.now_ms = now_ms,
                           .rand = &(dkv_rand){1},
                           .keyspace = &keyspace,
                           .feature_level = level,
                           .pages = pages};
    dkv_answers answers = {0};
    values[0].has_changed = values[1].has_changed = false;
    dkv_pages_begin_run(pages);
    dkv_keyspace_run_one(&context, args, &answers);
    FUZZ_CHECK(dkv_answers_check(dkv_buf_slice(&answers.encoded)) == 1);
    uint8_t kind = answers.encoded.data[0];
    dkv_buf_free(&answers.encoded);
    return kind;
}

/* Returns the type of the record. */
static dkv_type make_tree(dkv_pages *pages, unsigned maker, unsigned n) {
    static const char *const makers[] = {"hset", "sadd", "zadd", "rpush", "hset"};
    dkv_value values[2] = {0};
    for (unsigned i = 0; i < n; i++) {
        char text[8];
        snprintf(text, sizeof text, "%u", i);
        dkv_slice at[] = {dkv_slice_of(makers[maker]), dkv_slice_of("k"), dkv_slice_of(text),
                          dkv_slice_of(text)};
        run(pages, values, (dkv_args){at, 4});
        dkv_slice end[] = {dkv_slice_of("hpexpire"), at[1], at[2], dkv_slice_of("fields"),
                           dkv_slice_of("1"),        at[2]};
        if (maker == EXPIRING && (i || n % 4 == 2)) run(pages, values, (dkv_args){end, 6});
    }
    dkv_buf list = {0};
    FUZZ_CHECK(!dkv_pages_list_new(pages, values->type, values->bytes, &list));
    for (size_t i = 0; i < list.len / sizeof(dkv_tree_page); i++) {
        const dkv_tree_page *page = (dkv_tree_page *)list.data + i;
        FUZZ_CHECK(page->id < PAGES_MAX && !dkv_buf_append(&stored[page->id], page->bytes));
    }
    FUZZ_CHECK(!dkv_buf_append(&stored[PAGES_MAX], values->bytes));
    dkv_type type = values->type;
    dkv_buf_free(&list);
    dkv_value_free(values);
    dkv_pages_free(pages);
    return type;
}

static void damage(dkv_slice *in) {
    size_t id = (size_t)fuzz_number(in, 2) % (PAGES_MAX / 2);
    while (!stored[id].len && id < PAGES_MAX) id++;
    dkv_buf *page = &stored[id];
    size_t at = fuzz_byte(in), byte = fuzz_byte(in);
    if (!page->len) return;
    if (at == 255) page->len = byte % page->len;
    if (at != 255) page->data[at % page->len] = (uint8_t)byte;
}

static int walk(void *visits, const dkv_child *child) {
    if (++*(size_t *)visits > 10000) return 1;
    return dkv_children_visit(child->height, find(NULL, 0, child->id), walk, visits);
}

static dkv_slice any_sequence(dkv_slice *in) {
    return (dkv_slice){&((const uint8_t *)"0012")[fuzz_below(in, 4)], 1};
}

/* A client can make up a handle, and the parts of an import. */
static void transfer(dkv_slice *in, dkv_pages *pages, dkv_value values[2]) {
    dkv_buf handle = {0};
    uint8_t type = (uint8_t)dkv_type_plain(values->type);
    FUZZ_CHECK(!dkv_buf_append(&handle, (dkv_slice){&type, 1}));
    FUZZ_CHECK(!dkv_buf_append(&handle, values->bytes));
    dkv_slice key = dkv_slice_of("k"), id = dkv_slice_of("12345678"), zero = dkv_slice_of("0");
    dkv_slice place = dkv_slice_of(words[fuzz_below(in, WORDS)]), load = dkv_slice_of("dkv.load");
    dkv_slice dump[] = {dkv_slice_of("dkv.dump"), key, dkv_buf_slice(&handle), any_sequence(in),
                        place};
    pages->is_for_query = true;
    run(pages, values, (dkv_args){dump, 5});
    dkv_buf_free(&handle);
    char digit = (char)('1' + fuzz_below(in, DKV_LOAD_EXPIRING_HASH)), given[12] = "0";
    dkv_slice begin[] = {load, key, id, zero, dkv_slice_of("begin"), {(uint8_t *)&digit, 1}};
    run(pages, values, (dkv_args){begin, 6});
    for (uint32_t n = 0, left = fuzz_below(in, 5); left; left--) {
        dkv_slice part = dkv_buf_slice(&stored[1 + fuzz_below(in, 8)]);
        dkv_slice add[] = {
            load, key, id, dkv_slice_of(given), dkv_slice_of("add"), any_sequence(in), part};
        if (run(pages, values, (dkv_args){add, 7}) != DKV_ANSWER_ERROR) n += dkv_le32(part.data);
        snprintf(given, sizeof given, "%u", n);
    }
    dkv_slice end[] = {load, key, id, dkv_slice_of(given), dkv_slice_of("end"), {0}, zero};
    run(pages, values, (dkv_args){end, 7});
}

static void step(dkv_slice *in, dkv_pages *pages, dkv_value values[2]) {
    const dkv_command *command = &dkv_commands[fuzz_byte(in) % dkv_commands_n];
    if (command == dkv_command_find(dkv_slice_of("dkv.load"))) transfer(in, pages, values);
    dkv_slice at[ARGS_MAX] = {dkv_slice_of(command->name)};
    size_t n = (size_t)abs(command->arity) + (command->arity < 0 ? fuzz_below(in, 6) : 0);
    FUZZ_TRACE("\n%s", command->name);
    for (size_t i = 1; i < n; i++) {
        size_t choice = i == command->key_at ? 0 : fuzz_below(in, WORDS + 4);
        at[i] = choice < WORDS ? dkv_slice_of(words[choice]) : fuzz_slice(in, choice - WORDS);
        FUZZ_TRACE(" '%.*s'", (int)at[i].len, at[i].len ? (const char *)at[i].data : "");
    }
    now_ms += 5;
    bool has_failed = run(pages, values, (dkv_args){at, n}) == DKV_ANSWER_ERROR;
    if (!command->writes || (has_failed && command->keys == DKV_KEYS_ONE))
        FUZZ_CHECK(!values[0].has_changed && !values[1].has_changed);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_slice in = {data, size};
    uint64_t next_id = 1;
    dkv_pages pages = {find, NULL, &next_id, .leaf_bytes = 32};
    dkv_roots_visit(DKV_TYPE_ROOT_LOCK, in, walk, &(size_t){0});
    dkv_roots_items(DKV_TYPE_ROOT_LOCK, in);
    unsigned maker = fuzz_below(&in, EXPIRING + 1);
    now_ms = 1700000000000;
    level = maker == EXPIRING ? DKV_FEATURE_FIELD_ENDS : DKV_FEATURE_PAGES;
    dkv_type type = make_tree(&pages, maker, 1 + fuzz_below(&in, maker == EXPIRING ? 48 : 80));
    for (unsigned n = fuzz_below(&in, 6); n; n--) damage(&in);

    /* Without spare bytes, so that the sanitizer sees every read beyond them. */
    size_t len = stored[PAGES_MAX].len;
    uint8_t *root = malloc(len ? len : 1);
    FUZZ_CHECK(root);
    memcpy(root, stored[PAGES_MAX].data, len);
    dkv_value values[2] = {{true, type, .bytes = {root, len}}};
    dkv_roots_visit(type, values->bytes, walk, &(size_t){0});
    dkv_roots_items(type, values->bytes);
    next_id = UINT64_C(0x7777777777777777);
    for (int i = 0; in.len && i < 12; i++) step(&in, &pages, values);

    for (size_t i = 0; i < 2; i++) dkv_value_free(&values[i]);
    for (size_t i = 0; i <= PAGES_MAX; i++) {
        if (stored[i].data) dkv_buf_free(&stored[i]);
    }
    dkv_pages_free(&pages);
    free(root);
    return 0;
}

/* Each line has the fewest arguments that its command takes, and lacks the key. */
static void seed_fields(void) {
    static const char *const lines[] = {"hpexpire 7 fields 1 20",
                                        "hsetex fields 1 7 j",
                                        "httl fields 1 20",
                                        "hgetex fields 1 20",
                                        "hpersist fields 1 20",
                                        "hgetdel fields 1 20",
                                        "hscan 0",
                                        "hrandfield",
                                        "hdel 20",
                                        "expire 7"};
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        char text[32];
        snprintf(text, sizeof text, "%s", lines[i]);
        const dkv_command *command = dkv_command_find(dkv_slice_of(strtok(text, " ")));
        uint8_t seed[16] = {
            EXPIRING, (uint8_t)(30 + i), 1, 0, 0, 9, 9, (uint8_t)(command - dkv_commands)};
        size_t len = 9;
        for (const char *word; (word = strtok(NULL, " ")); len++) {
            while (strcmp(words[seed[len]], word) != 0) seed[len]++;
        }
        fuzz_seed((dkv_slice){seed, len});
    }
}

/* Each command, on a tree of its type with one damage. */
static void seeds(void) {
    seed_fields();
    dkv_rand rand = {1};
    for (size_t i = 0; i < dkv_commands_n; i++) {
        int8_t type = dkv_commands[i].type;
        uint8_t seed[14] = {type > 0 ? (uint8_t)(type - 1) : (uint8_t)i, 40, 1};
        for (size_t j = 3; j < sizeof seed; j++) seed[j] = (uint8_t)dkv_rand_below(&rand, 11);
        seed[7] = (uint8_t)i;
        fuzz_seed((dkv_slice){seed, sizeof seed});
    }
}

FUZZ_TARGET
