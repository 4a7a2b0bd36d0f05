/* Streams in pages. tests/redis compares their answers with those of Redis. */
#include <stdarg.h>

#include "tree_world.h"

static tree_world paged, whole;
static dkv_rand dice;
static dkv_buf command;

static unsigned below(unsigned n) {
    return (unsigned)dkv_rand_below(&dice, n);
}

/* The word #N stands for N bytes. */
__attribute__((format(printf, 1, 2))) static dkv_answer run(const char *format, ...) {
    static const uint8_t zeros[DKV_VALUE_MAX];
    char text[200];
    dkv_slice at[16];
    size_t n = 0;
    va_list rest;
    va_start(rest, format);
    vsnprintf(text, sizeof text, format, rest);
    va_end(rest);
    for (char *word = strtok(text, " "); word; word = strtok(NULL, " "))
        at[n++] =
            *word == '#' ? (dkv_slice){zeros, strtoul(word + 1, NULL, 10)} : dkv_slice_of(word);
    command.len = 0;
    CHECK(!dkv_commands_add(&command, (dkv_args){at, n}));
    return tree_world_run(&paged, dkv_buf_slice(&command));
}

#define RUN(...) CHECK(run(__VA_ARGS__).kind != DKV_ANSWER_ERROR)

/* Entries with the ids 1 to n, and the group g before them. */
static void begin(unsigned n, unsigned bytes) {
    tree_world_begin(&paged, DKV_LEAF_BYTES);
    RUN("XGROUP CREATE x g 0 MKSTREAM");
    for (unsigned i = 1; i <= n; i++) RUN("XADD x %u f #%u", i, bytes);
}

static void run_any(unsigned *last) {
    static const char *const names[] = {"a", "ab", "b", "#1", "#90"};
    const char *group = names[below(2) * below(5)], *consumer = names[below(5)];
    unsigned id = *last - below(*last < 40 ? *last + 1 : 40), n = below(12);
    switch (below(24)) {
    case 0: run("XGROUP CREATE x %s %u", group, id); break;
    case 1: run("XGROUP SETID x %s %u", group, id); break;
    case 2: run("XGROUP DELCONSUMER x %s %s", group, consumer); break;
    case 3: below(8) ? run("XPENDING x %s", group) : run("XGROUP DESTROY x %s", group); break;
    case 4: run("XTRIM x MAXLEN %u", 10 * n); break;
    case 5: run("XDEL x %u %u %u", id, id + 1, id + n); break;
    case 6: run("XREVRANGE x %u - COUNT %u", id, n); break;
    case 7: run("XPENDING x %s %u + %u %s", group, id, n, consumer); break;
    case 8: run("XREADGROUP GROUP %s %s COUNT %u STREAMS x %u", group, consumer, n, id); break;
    case 9: run("XCLAIM x %s %s 0 %u %u %u FORCE", group, consumer, id, id + n, id); break;
    case 10:
    case 11: run("XAUTOCLAIM x %s %s 0 %u COUNT %u", group, consumer, id, n); break;
    case 12:
    case 13: run("XACK x %s %u %u %u", group, id, id + 1, id + n); break;
    case 14:
    case 15: run("XREADGROUP GROUP %s %s COUNT %u STREAMS x >", group, consumer, n); break;
    case 16: run("XINFO GROUPS x"); break;
    default: run("XADD x %u f #%u", ++*last, below(8) ? n : 300);
    }
}

/* In the second world, everything is in the root. */
static void pages_change_no_answer(void) {
    dice = (dkv_rand){check_seed};
    for (unsigned episode = 0; episode < check_runs / 5; episode++) {
        tree_world_begin(&paged, 64u << below(3));
        tree_world_begin(&whole, 1u << 18);
        for (unsigned step = 0, last = 0; step < 600; step++) {
            run_any(&last);
            tree_world_run(&whole, dkv_buf_slice(&command));
            CHECK(dkv_slice_eq(dkv_buf_slice(&paged.answers.encoded),
                               dkv_buf_slice(&whole.answers.encoded)));
        }
        CHECK(paged.store.len && !whole.store.len);
    }
}

static void a_small_stream_needs_no_page(void) {
    begin(6, 100);
    RUN("XREADGROUP GROUP g c STREAMS x >");
    RUN("XACK x g 1 2");
    CHECK(!paged.store.len);
}

static void work_at_the_ends_of_a_long_stream_stores_little(void) {
    enum { JOBS = 1000 };
    size_t pages = 0, bytes = 0;
    begin(20000, 100);
    for (unsigned i = 1; i <= JOBS; i++) {
        RUN("XADD x * f #100");
        pages += paged.pages_stored;
        bytes += paged.bytes_stored + value_of(&paged, "x")->bytes.len;
        RUN("XREADGROUP GROUP g c COUNT 1 STREAMS x >");
        CHECK(!paged.pages_stored && paged.pages_read < 12);
        CHECK(run("XACK x g %u", i).number == 1 && !paged.pages_stored && !paged.pages_read);
    }
    CHECK(pages < JOBS && bytes < JOBS * 2500);
    RUN("XINFO UNREAD x $");
    CHECK(!paged.pages_read);
    CHECK(run("XTRIM x MAXLEN 10").number == 20990 && paged.pages_read < 20);
}

static void scattered_pending_entries_need_few_runs(void) {
    begin(5000, 100);
    for (unsigned i = 1; i <= 5000; i += 25) RUN("XCLAIM x g c 0 %u FORCE", i);
    RUN("XREADGROUP GROUP g c STREAMS x 0");
    CHECK(paged.answers.encoded.len > 200 * 100 && paged.runs < 20);
    RUN("XAUTOCLAIM x g d 0 0 COUNT 200");
    CHECK(paged.answers.encoded.len > 200 * 100 && paged.runs < 20);
}

static void reads_of_large_entries_stay_within_the_limits(void) {
    begin(60, 400000);
    for (unsigned i = 0; i < 30; i++) RUN("XREADGROUP GROUP g c STREAMS x >");
    CHECK(run("XREADGROUP GROUP g c STREAMS x >").kind == DKV_ANSWER_NIL_ARRAY);
    RUN("XREADGROUP GROUP g c STREAMS x x x x 0 0 0 0");
    RUN("XAUTOCLAIM x g d 0 0");
    RUN("XAUTOCLAIM x g d 1 0");
    CHECK(run("XACK x g 1 30 60").number == 3 && paged.pages_read < 20);
}

/* The rows of these names are far longer than the answer. */
static void a_read_of_two_streams_does_not_fail_after_the_first(void) {
    begin(5000, 1);
    RUN("XGROUP CREATE x #1024 0");
    RUN("XADD l 1 f v");
    RUN("XGROUP CREATE l #1024 0");
    for (const char *id = ">"; id; id = *id == '>' ? "0" : NULL) {
        RUN("XREADGROUP GROUP #1024 #1024 STREAMS l x %s %s", id, id);
        for (unsigned i = 0; i < 9; i++) RUN("XREADGROUP GROUP #1024 #1024 STREAMS x >");
    }
    CHECK(run("XGROUP DELCONSUMER l #1024 #1024").number == 1);
    CHECK(run("XACK x #1024 1 2500 5000").number == 3);
}

/* How many entries the last read has for its stream number `place`. Each has one field. */
static uint32_t entries_at(unsigned place) {
    dkv_slice list = dkv_buf_slice(&paged.answers.encoded);
    dkv_answer streams = dkv_answers_next(&list);
    CHECK(streams.kind == DKV_ANSWER_BY_KEY);
    for (unsigned i = 0; i < streams.n / 2; i++) {
        dkv_answers_next(&list); /* the key */
        uint32_t n = dkv_answers_next(&list).n;
        if (i == place) return n;
        for (uint32_t j = 0; j < 5 * n; j++) dkv_answers_next(&list);
    }
    return 0;
}

/* The streams x and l have entries of 400 KB, so two are more than a portion with fixed limits. */
static void begin_with_two(unsigned n, unsigned n_last, dkv_weight weight) {
    begin(n, 400000);
    RUN("XGROUP CREATE l g 0 MKSTREAM");
    for (unsigned i = 1; i <= n_last; i++) RUN("XADD l %u f #400000", i);
    paged.weight = (uint8_t)weight;
}

static void a_light_or_heavy_read_has_all_streams(void) {
    static const char *const reads[] = {
        "XREAD STREAMS x l 0 0", "XREAD COUNT 9 BLOCK 1 STREAMS x l 0 0",
        "XREADGROUP GROUP g c STREAMS x l > >", "XREADGROUP GROUP g c STREAMS x l 0 0"};
    for (dkv_weight weight = DKV_WEIGHT_LIGHT; weight <= DKV_WEIGHT_HEAVY; weight++) {
        begin_with_two(3, 1, weight);
        for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
            RUN("%s", reads[i]);
            CHECK(entries_at(0) == 3 && entries_at(1) == 1);
        }
    }
}

static void a_light_read_is_too_large_rather_than_incomplete(void) {
    begin_with_two(6, 1, DKV_WEIGHT_LIGHT);
    CHECK(run("XREAD STREAMS x l 0 0").kind == DKV_ANSWER_ERROR && paged.answers.is_too_large);
}

/* 42 entries are 16 MiB. */
static void streams_share_a_read_of_their_backlog(void) {
    begin_with_two(50, 50, DKV_WEIGHT_HEAVY);
    RUN("XREAD STREAMS x l 0 0");
    CHECK(entries_at(0) == 50 && entries_at(1) == 50);
    RUN("XREAD COUNT 50 BLOCK 1 STREAMS x l 0 0");
    CHECK(entries_at(0) == 50 && entries_at(1) == 50);
    RUN("XREAD BLOCK 1 STREAMS x l 0 0");
    CHECK(entries_at(0) == 42 && entries_at(1) == 42);
    RUN("XREADGROUP GROUP g c STREAMS x l > >");
    CHECK(entries_at(0) == 42 && entries_at(1) == 42);
    RUN("XREADGROUP GROUP g c STREAMS x l > >");
    CHECK(entries_at(0) == 8 && entries_at(1) == 8);
    RUN("XREADGROUP GROUP g c STREAMS x l 0 0");
    CHECK(entries_at(0) == 50 && entries_at(1) == 50);
}

static int64_t consumer_field(const char *name) {
    RUN("XINFO CONSUMERS x g");
    dkv_slice list = dkv_buf_slice(&paged.answers.encoded);
    while (!dkv_slice_is_word(dkv_answers_next(&list).bytes, name)) CHECK(list.len);
    return dkv_answers_next(&list).number;
}

static void a_consumer_that_finds_nothing_writes_every_nine_seconds(void) {
    begin(1, 1);
    paged.level = DKV_FEATURE_REDIS_7_2;
    for (int64_t ms = 0; ms < 35000; ms += 1000, paged.later_ms += 1000) {
        RUN(ms % 4000 ? "XAUTOCLAIM x g c 99999 0" : "XREADGROUP GROUP g c STREAMS x >");
        CHECK(value_of(&paged, "x")->has_changed == (ms % 9000 == 0)); /* first, the entry */
        CHECK(consumer_field("idle") == ms % 9000 && consumer_field("inactive") == ms);
    }
    RUN("XREADGROUP GROUP g c STREAMS x 0");
    CHECK(consumer_field("idle") == 0 && consumer_field("inactive") == 35000);
    RUN("XCLAIM x g c 0 1");
    CHECK(consumer_field("idle") == 0 && consumer_field("inactive") == 0);
    RUN("XREADGROUP GROUP g a STREAMS x >");
    CHECK(value_of(&paged, "x")->has_changed && consumer_field("inactive") == -1);
}

static const check_test tests[] = {
    CHECK_TEST(a_consumer_that_finds_nothing_writes_every_nine_seconds),
    CHECK_SLOW_TEST(pages_change_no_answer),
    CHECK_TEST(a_small_stream_needs_no_page),
    CHECK_SLOW_TEST(work_at_the_ends_of_a_long_stream_stores_little),
    CHECK_TEST(scattered_pending_entries_need_few_runs),
    CHECK_TEST(reads_of_large_entries_stay_within_the_limits),
    CHECK_SLOW_TEST(a_read_of_two_streams_does_not_fail_after_the_first),
    CHECK_TEST(a_light_or_heavy_read_has_all_streams),
    CHECK_TEST(a_light_read_is_too_large_rather_than_incomplete),
    CHECK_SLOW_TEST(streams_share_a_read_of_their_backlog),
};
CHECK_MAIN(tests)
