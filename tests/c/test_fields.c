/* Hashes with fields that expire (csrc/commands/value/fields.h), while time passes. */
#include <inttypes.h>
#include <stdarg.h>

#include "tree_world.h"
#include "value/fields.h"

#define FIELDS_MAX 400u

static tree_world w;

static uint64_t now_ms(void) {
    return 1700000000000 + w.later_ms;
}

static void begin(uint32_t leaf_bytes) {
    tree_world_begin(&w, leaf_bytes);
    w.level = DKV_FEATURE_FIELD_ENDS;
}

__attribute__((format(printf, 1, 2))) static dkv_answer run(const char *format, ...) {
    char text[128];
    va_list rest;
    va_start(rest, format);
    vsnprintf(text, sizeof text, format, rest);
    va_end(rest);
    dkv_slice words[12];
    size_t n = 0;
    for (char *word = strtok(text, " "); word; word = strtok(NULL, " "))
        words[n++] = dkv_slice_of(word);
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){words, n}));
    dkv_answer first = tree_world_run(&w, dkv_buf_slice(&list));
    dkv_buf_free(&list);
    if (first.kind == DKV_ANSWER_ERROR) printf("%s: %.*s\n", format, DKV_QUOTED(first.bytes));
    CHECK(first.kind != DKV_ANSWER_ERROR);
    return first;
}

/* Of the last command, if items count too. */
static dkv_answer answer_at(size_t place) {
    dkv_slice list = dkv_buf_slice(&w.answers.encoded);
    while (place--) dkv_answers_next(&list);
    return dkv_answers_next(&list);
}

static size_t stored_fields(void) {
    dkv_root root;
    CHECK(dkv_root_read(value_of(&w, "h")->bytes, &root));
    return root.n;
}

/* ---- the model: H is an ordinary hash, whose fields the test deletes in time ---- */

static uint64_t ends[FIELDS_MAX], own_ms;

static void pass(uint64_t ms) {
    w.later_ms += ms;
    dkv_value *h = value_of(&w, "h");
    if (h->expires_ms && h->expires_ms <= now_ms()) dkv_value_free(h); /* as a node does */
    if (own_ms && own_ms <= now_ms()) run("DEL H");
    for (unsigned i = 0; i < FIELDS_MAX; i++) {
        if (!ends[i] || ends[i] > now_ms()) continue;
        run("HDEL H %u", i);
        ends[i] = 0;
    }
    if (value_of(&w, "H")->is_present) return;
    memset(ends, 0, sizeof ends);
    own_ms = 0;
}

static void run_on_both(const char *name, const char *rest) {
    run("%s h %s", name, rest);
    uint64_t checksum = dkv_checksum(dkv_buf_slice(&w.answers.encoded), 0);
    run("%s H %s", name, rest);
    CHECK(checksum == dkv_checksum(dkv_buf_slice(&w.answers.encoded), 0));
}

static void put(unsigned field, uint64_t end_ms) {
    run("HSETEX h PXAT %" PRIu64 " FIELDS 1 %u 7", end_ms, field);
    run("HSET H %u 7", field);
    ends[field] = end_ms;
}

static void change(dkv_rand *rand, unsigned field) {
    uint64_t end_ms = now_ms() + 1 + dkv_rand_below(rand, 60), choice = dkv_rand_below(rand, 14);
    bool is_present = run("HEXISTS H %u", field).number;
    char pair[32];
    snprintf(pair, sizeof pair, "%u %u", field, field);
    if (choice < 3) {
        run_on_both(choice ? "HDEL" : "HSET", pair);
        ends[field] = 0;
    } else if (choice < 5) {
        run_on_both(choice == 3 ? "HINCRBY" : "HSETNX", pair);
    } else if (choice == 5) {
        run("HPERSIST h FIELDS 1 %u", field);
        ends[field] = 0;
    } else if (choice == 6) {
        if (run("PEXPIREAT h %" PRIu64, end_ms + 20).number) own_ms = end_ms + 20;
    } else if (choice == 7) {
        CHECK(run("PERSIST h").number == (own_ms != 0));
        own_ms = 0;
    } else if (choice == 8 && is_present) {
        run("RENAME h x");
        run("COPY x h");
    } else if (choice < 12) {
        run("HPEXPIREAT h %" PRIu64 " FIELDS 1 %u", end_ms, field);
        if (is_present) ends[field] = end_ms;
    } else {
        put(field, end_ms);
    }
}

static void compare(unsigned field) {
    int64_t n = run("HLEN H").number, drawn = 0;
    run_on_both("EXISTS", "");
    run_on_both("HLEN", "");
    run_on_both("HGETALL", "");
    run_on_both("HMGET", "0 1 2");
    run_on_both("HSCAN", "0 NOVALUES");
    CHECK(run("PEXPIRETIME h").number == (!n ? -2 : own_ms ? (int64_t)own_ms : -1));
    int64_t end = !run("HEXISTS H %u", field).number ? -2 : ends[field] ? (int64_t)ends[field] : -1;
    run("HPEXPIRETIME h FIELDS 1 %u", field);
    CHECK(answer_at(1).number == end);
    for (int count = -1; count < 6 && n; count += 3) {
        CHECK(run("HRANDFIELD h %d", count).n == (abs(count) < n ? abs(count) : n));
        CHECK(dkv_slice_is_number(answer_at(1).bytes, &drawn));
        CHECK(run("HEXISTS H %" PRId64, drawn).number);
    }
}

static void expired_fields_are_like_deleted_ones(void) {
    for (unsigned episode = 0; episode < 12; episode++) {
        dkv_rand rand = {episode};
        unsigned n = episode < 8 ? 3 : episode < 10 ? 20 : FIELDS_MAX;
        begin(episode % 2 ? 64 : DKV_LEAF_BYTES);
        pass(0);
        for (unsigned i = 0; i < n; i++) put(i, now_ms() + (i % 40 ? 9 : 90));
        for (unsigned step = 0; step < 200; step++) {
            unsigned field = (unsigned)dkv_rand_below(&rand, n);
            change(&rand, field);
            pass(dkv_rand_below(&rand, 12));
            compare(field);
        }
    }
}

/* ---- space and cost ---- */

static void each_write_removes_some_expired_fields(void) {
    begin(DKV_LEAF_BYTES);
    run("HSET h stays 1");
    for (unsigned i = 0; i < 300; i++) run("HSETEX h PX 5 FIELDS 1 %u v", i);
    w.later_ms += 5;
    CHECK(run("HLEN h").number == 1 && stored_fields() == 301);
    run("HSET h stays 2");
    CHECK(stored_fields() == 301 - DKV_FIELDS_PURGED - 4);
    run("HSET h stays 3");
    run("HSET h stays 4");
    CHECK(value_of(&w, "h")->type == DKV_TYPE_HASH && run("HLEN h").number == 1);
}

static void large_expired_values_fail_no_write(void) {
    begin(DKV_LEAF_BYTES);
    run("HSET h stays 1");
    for (unsigned i = 0; i < 40; i++) {
        run("EVAL redis.call('hset','h',%u,('0123456789'):rep(50000)) 0", i);
        run("HPEXPIRE h 5 FIELDS 1 %u", i);
    }
    w.later_ms += 5;
    run("HSET h stays 2");
    CHECK(stored_fields() < 41 && run("HLEN h").number == 1);
}

static void the_first_end_rewrites_no_field_and_costs_reads_nothing(void) {
    begin(DKV_LEAF_BYTES);
    for (unsigned i = 0; i < 3000; i++) run("HSET h %u value", i);
    run("HGET h 7");
    size_t path = w.pages_read;
    run("HEXPIRE h 9 FIELDS 1 7");
    CHECK(!w.pages_stored && w.pages_read == path);
    for (unsigned i = 0; i < 300; i++) run("HEXPIRE h 9 FIELDS 1 %u", i);
    run("HGET h 7");
    CHECK(w.pages_read == path);
}

/* ---- few living fields (csrc/commands/value/living.h) ---- */

/* The fields are the numbers from 0 on: first those that last, then those that end later, and then
 * the expired ones. H gets the living ones. */
static void fill(uint32_t leaf_bytes, unsigned lasting, unsigned ending, unsigned expired) {
    begin(leaf_bytes);
    w.is_cached = true;
    for (unsigned i = 0; i < lasting + ending + expired; i++) {
        bool lives = i < lasting + ending;
        if (i < lasting) run("HSET h %u %020u", i, i);
        if (i >= lasting) run("HSETEX h PX %d FIELDS 1 %u %020u", lives ? 6 : 5, i, i);
        if (lives) run("HSET H %u %020u", i, i);
    }
    w.is_cached = false;
    w.later_ms += 5;
}

/* Marks the fields in the array at this place of the answer, and returns their number. */
static size_t mark_once(size_t place, bool *seen, unsigned living) {
    size_t n = answer_at(place).n;
    for (size_t i = 1; i <= n; i++) {
        int64_t field;
        CHECK(dkv_slice_is_number(answer_at(place + i).bytes, &field));
        CHECK(field < living && !seen[field]);
        seen[field] = true;
    }
    return n;
}

static void check_scan(unsigned living, unsigned count) {
    bool seen[FIELDS_MAX] = {0};
    int64_t cursor = 0;
    size_t found = 0, calls = 0;
    do {
        run("HSCAN h %" PRId64 " COUNT %u NOVALUES", cursor, count);
        CHECK(dkv_slice_is_number(answer_at(1).bytes, &cursor) && calls++ <= living / count);
        found += mark_once(2, seen, living);
    } while (cursor);
    CHECK(found == living);
}

static void reads_find_each_living_field_among_expired_ones(void) {
    static const unsigned counts[] = {0, 1, 9, 70};
    for (unsigned i = 2; i < 32; i++) {
        unsigned lasting = counts[i / 8], ending = counts[i / 2 % 4], living = lasting + ending;
        fill(i % 2 ? 64 : DKV_LEAF_BYTES, lasting, ending, 600);
        run_on_both("HGETALL", "");
        check_scan(living, 1);
        check_scan(living, 10);
        run("HRANDFIELD h 999");
        CHECK(mark_once(0, (bool[FIELDS_MAX]){0}, living) == living);
        run("HSCAN h 18446744073709551615");
        CHECK(!answer_at(2).n);
    }
}

static void reads_skip_the_pages_of_expired_fields(void) {
    static const char *const reads[] = {"HGETALL h",      "HKEYS h",      "HVALS h",
                                        "HSCAN h 0",      "HRANDFIELD h", "HRANDFIELD h 5",
                                        "HRANDFIELD h -5"};
    fill(DKV_LEAF_BYTES, 1, 1, 10000); /* over 1,000 pages */
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
        run("%s", reads[i]);
        CHECK(w.pages_read < 40 && w.runs < 30 && !value_of(&w, "h")->has_changed);
    }
    check_scan(2, 10);
}

static const check_test tests[] = {
    CHECK_TEST(expired_fields_are_like_deleted_ones),
    CHECK_TEST(each_write_removes_some_expired_fields),
    CHECK_TEST(large_expired_values_fail_no_write),
    CHECK_TEST(the_first_end_rewrites_no_field_and_costs_reads_nothing),
    CHECK_TEST(reads_find_each_living_field_among_expired_ones),
    CHECK_TEST(reads_skip_the_pages_of_expired_fields),
};
CHECK_MAIN(tests)
