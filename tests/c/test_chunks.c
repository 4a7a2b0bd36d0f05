/* Long strings: commands do to chunks what they do to flat strings, and touch only their part. */
#include <stdarg.h>

#include "tree_world.h"

static tree_world chunks, flat;
static dkv_rand dice;

static int below(int n) {
    return (int)dkv_rand_below(&dice, (uint64_t)n);
}

static void never_pause(dkv_budget *budget) {
    budget->work = 0;
}

static void begin(uint32_t leaf_bytes, uint8_t level) {
    tree_world_begin(&chunks, leaf_bytes);
    tree_world_begin(&flat, 0);
    chunks.level = flat.level = level;
    dice = (dkv_rand){check_seed};
}

/* The word *N stands for N random bytes. */
static dkv_slice command_of(char *text) {
    static dkv_buf list;
    static uint8_t noise[1000];
    dkv_slice words[20];
    size_t n = 0;
    for (char *word = strtok(text, " "); word; word = strtok(NULL, " ")) {
        size_t len = *word == '*' ? strtoul(word + 1, NULL, 10) : 0;
        for (size_t i = 0; i < len; i++) noise[i] = (uint8_t)below(256);
        words[n++] = *word == '*' ? (dkv_slice){noise, len} : dkv_slice_of(word);
    }
    list.len = 0;
    CHECK(!dkv_commands_add(&list, (dkv_args){words, n}));
    return dkv_buf_slice(&list);
}

/* Runs a command as a session does, and returns whether it became heavy. With tiny pages, a flat
 * string must give the same answer. */
__attribute__((format(printf, 1, 2))) static bool run(const char *format, ...) {
    static dkv_budget budget = {never_pause, .slice_work = 1000000, .max_bytes = UINT64_MAX};
    char text[200];
    va_list rest;
    va_start(rest, format);
    vsnprintf(text, sizeof text, format, rest);
    va_end(rest);
    dkv_slice command = command_of(text);
    chunks.weight = DKV_WEIGHT_LIGHT;
    chunks.budget = NULL;
    tree_world_run(&chunks, command);
    if (chunks.answers.is_too_large) {
        CHECK(!value_of(&chunks, "s")->has_changed);
        chunks.weight = DKV_WEIGHT_HEAVY;
        chunks.budget = &budget;
        tree_world_run(&chunks, command);
    }
    dkv_slice answer = dkv_buf_slice(&chunks.answers.encoded);
    CHECK(answer.data[0] != DKV_ANSWER_ERROR);
    if (chunks.leaf_bytes < DKV_LEAF_BYTES) {
        tree_world_run(&flat, command);
        CHECK(dkv_slice_eq(answer, dkv_buf_slice(&flat.answers.encoded)));
    }
    return chunks.budget;
}

static uint64_t count_items(void) {
    dkv_root root;
    CHECK(dkv_root_read(value_of(&chunks, "s")->bytes, &root));
    return root.n;
}

/* Often at the end of a chunk or of the string, and sometimes beyond the string. */
static int some_offset(void) {
    int len = (int)value_of(&flat, "s")->bytes.len;
    int at = below(4) ? below(len) : len - 20 + below(400);
    return below(2) ? at : at / 128 * 128 + 120 + below(10);
}

static void run_any(void) {
    int at = some_offset(), bit = 8 * at + below(8), width = 1 + below(64);
    switch (below(11)) {
    case 0: CHECK(!run("SETBIT s %d %d", bit, below(2))); break;
    case 1: CHECK(!run("GETBIT s %d", bit)); break;
    case 2: CHECK(!run("SETRANGE s %d *%d", at, below(400))); break;
    case 3: CHECK(!run("GETRANGE s %d %d", at, at + below(400))); break;
    case 4: CHECK(!run("APPEND s *%d", below(2) ? below(3) : below(300))); break;
    case 5: CHECK(!run("BITCOUNT s %d %d BIT", bit, bit + below(4000))); break;
    case 6: CHECK(!run("BITPOS s %d %d %d BIT", below(2), bit, bit + below(4000))); break;
    case 7: CHECK(!run("BITPOS s %d %d", below(2), at)); break;
    case 8: CHECK(!run("STRLEN s")); break;
    default:
        CHECK(!run("BITFIELD s INCRBY i%d %d %d GET i64 %d SET u9 %d 341", width, bit,
                   below(2000) - 1000, bit + below(30), 8 * some_offset()));
    }
}

static void chunks_behave_like_a_flat_string(void) {
    begin(8, DKV_FEATURE_CHUNKS);
    for (int round = 0; round < 20; round++) {
        run("DEL s");
        CHECK(run("SETRANGE s %d x", 8192 + below(3000)) && count_items() > 64);
        for (int i = 0; i < 100; i++) run_any();
        CHECK(run("SETBIT s %d 1", 8 * (some_offset() + 60000)));
        CHECK(run("GET s") && run("BITCOUNT s") && run("BITOP NOT S s") && run("GET S"));
        run("COPY s x REPLACE");
        run("GET x");
    }
}

static void a_string_of_level_4_converts_at_its_first_change(void) {
    begin(8, DKV_FEATURE_CHUNKS - 1);
    CHECK(run("SETRANGE s 9000 *500") && run("SETBIT s 7 1") && count_items() == 1);
    chunks.level = DKV_FEATURE_CHUNKS;
    CHECK(!run("STRLEN s") && run("GETBIT s 7") && run("GET s") && count_items() == 1);
    CHECK(run("SETBIT s 8 1") && count_items() > 64 && !run("SETBIT s 9 1") && run("GET s"));
}

static void a_part_costs_its_chunk_and_the_path_to_it(void) {
    static const char *const commands[] = {
        "SETBIT s 50000000 1",    "GETBIT s 50000000",        "APPEND s *100",
        "SETRANGE s 70000 *100",  "GETRANGE s 70000 70100",   "BITFIELD s SET u8 9 1 SET u8 99 1",
        "BITCOUNT s 70000 70100", "SET s other IFEQ shorter", "BITPOS s 1"};
    begin(DKV_LEAF_BYTES, DKV_FEATURE_CHUNKS);
    run("SETRANGE s 12000000 x");
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        CHECK(!run("%s", commands[i]) && chunks.pages_read <= 3 && chunks.bytes_stored < 18000);
    CHECK(run("GETEX s EX 100") && !chunks.bytes_stored);
}

static const check_test tests[] = {
    CHECK_TEST(chunks_behave_like_a_flat_string),
    CHECK_TEST(a_string_of_level_4_converts_at_its_first_change),
    CHECK_TEST(a_part_costs_its_chunk_and_the_path_to_it),
};
CHECK_MAIN(tests)
