/* Tests of csrc/common/base (bytes, hashes, random numbers, map, timers, text) and of the clock in
 * model/hlc.h. */
#include "base/bytes.h"
#include "base/err.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/p99.h"
#include "base/rand.h"
#include "base/sha256.h"
#include "base/text.h"
#include "base/timers.h"
#include "check.h"
#include "model/hlc.h"

/* Every code has its own name and sentence. Unknown numbers have neither. */
static void errors_have_names(void) {
    for (int err = 0; err >= DKV_ERR_WRONGTYPE; err--) {
        CHECK(strcmp(dkv_err_name(err), "?") != 0);
        for (int other = 0; other > err; other--) {
            CHECK(strcmp(dkv_err_name(err), dkv_err_name(other)) != 0);
            CHECK(strcmp(dkv_err_sentence(err), dkv_err_sentence(other)) != 0);
        }
    }
    CHECK(strcmp(dkv_err_name(DKV_ERR_WRONGTYPE - 1), "?") == 0 &&
          strcmp(dkv_err_name(1), "?") == 0);
}

/* A buffer keeps its content when it grows. */
static void buffer_grows(void) {
    dkv_buf buf = {0};
    for (unsigned i = 0; i < 10000; i++) {
        uint8_t byte = (uint8_t)(i * 7);
        CHECK(dkv_buf_append(&buf, (dkv_slice){&byte, 1}) == DKV_OK);
    }
    CHECK(buf.len == 10000);
    for (unsigned i = 0; i < 10000; i++) CHECK(buf.data[i] == (uint8_t)(i * 7));
    CHECK(dkv_buf_reserve(&buf, SIZE_MAX - 20000) == DKV_ERR_NO_MEMORY);
    CHECK(buf.len == 10000);
    dkv_buf_free(&buf);
    CHECK(buf.data == NULL && buf.len == 0);
}

/* Words are compared without regard to the case of their letters, and as a whole. */
static void words_are_compared(void) {
    CHECK(dkv_slice_is_word(dkv_slice_of("Get"), "GET") && dkv_slice_is_word((dkv_slice){0}, ""));
    const char *others[] = {"", "GE", "GETS", "G3T", "G\xC5T", "G%T"};
    for (int i = 0; i < 6; i++) CHECK(!dkv_slice_is_word(dkv_slice_of(others[i]), "GET"));
    CHECK(!dkv_slice_is_word(dkv_slice_of("a[b"), "a{b"));
    CHECK(!dkv_slice_is_word((dkv_slice){(const uint8_t *)"GET", 4}, "GET"));
}

/* Integers survive conversion to bytes and back, in the documented byte order. */
static void integers_round_trip(void) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, UINT64_C(0x0102030405060708));
    CHECK(bytes[0] == 8 && bytes[7] == 1);
    CHECK(dkv_le64(bytes) == UINT64_C(0x0102030405060708));
    CHECK(dkv_be64(bytes) == UINT64_C(0x0807060504030201));
    dkv_put_le32(bytes, 0xDEADBEEF);
    CHECK(dkv_le32(bytes) == 0xDEADBEEF && bytes[0] == 0xEF);
    dkv_put_le16(bytes, 0xBEEF);
    CHECK(dkv_le16(bytes) == 0xBEEF && bytes[0] == 0xEF);
}

/* SHA-256("abc") from FIPS 180-4's example: BA7816BF 8F01CFEA 414140DE 5DAE2223 ... */
static void key_hash_is_sha256(void) {
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of("abc"));
    CHECK(hash.token == UINT64_C(0xBA7816BF8F01CFEA));
    CHECK(hash.tag == UINT64_C(0x414140DE5DAE2223));
}

/* dkv's own SHA-256, for builds without OpenSSL, gives the same hashes for every length up to three
 * blocks. */
static void own_sha256_agrees_with_openssl(void) {
    uint8_t bytes[200], own[DKV_SHA256_BYTES];
    for (size_t len = 0; len <= sizeof bytes; len++) {
        for (size_t i = 0; i < len; i++) bytes[i] = (uint8_t)(i * 31 + len);
        dkv_slice slice = {bytes, len};
        dkv_sha256(slice, own);
        dkv_key_hash hash = dkv_hash_key(0, slice);
        CHECK(dkv_be64(own) == hash.token && dkv_be64(own + 8) == hash.tag);
    }
    static const uint8_t end[8] = {0xB4, 0x10, 0xFF, 0x61, 0xF2, 0x00, 0x15, 0xAD};
    dkv_sha256(dkv_slice_of("abc"), own);
    CHECK(memcmp(own + 24, end, 8) == 0);
}

/* A digest does not depend on the order of its items. Removing all items gives the empty digest. */
static void digest_does_not_depend_on_order(void) {
    dkv_rand rand = {check_seed};
    dkv_digest items[200], there = {0}, back = {0};
    for (int i = 0; i < 200; i++) {
        uint64_t value = dkv_rand_next(&rand);
        items[i] = dkv_digest_of((dkv_slice){(uint8_t *)&value, sizeof value}, 1);
        dkv_digest_add(&there, items[i]);
    }
    for (int i = 199; i >= 0; i--) dkv_digest_add(&back, items[i]);
    CHECK(dkv_digest_eq(there, back));
    for (int i = 0; i < 200; i++) dkv_digest_sub(&there, items[i]);
    CHECK(dkv_digest_eq(there, (dkv_digest){0}));
}

/* Equal seeds give equal numbers, different seeds different ones. Bounds are respected. */
static void random_numbers_depend_only_on_the_seed(void) {
    dkv_rand a = {42}, b = {42}, c = {43};
    unsigned differ = 0;
    for (int i = 0; i < 1000; i++) {
        uint64_t x = dkv_rand_next(&a);
        CHECK(x == dkv_rand_next(&b));
        differ += x != dkv_rand_next(&c);
        CHECK(dkv_rand_below(&a, 10) == dkv_rand_below(&b, 10));
        CHECK(dkv_rand_below(&c, 7) < 7);
        double unit = dkv_rand_unit(&c);
        CHECK(unit >= 0 && unit < 1);
    }
    CHECK(differ == 1000);
    CHECK(dkv_rand_below(&a, 0) == 0);
}

/* The map agrees with a plain array under random inserts, replacements and removals. */
static void map_agrees_with_model(void) {
    enum { KEYS = 257 };
    static char values[2][KEYS];
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed + run};
        dkv_map map = {0};
        void *model[KEYS] = {0};
        size_t len = 0;
        for (int step = 0; step < 3000; step++) {
            uint64_t k = dkv_rand_below(&rand, KEYS);
            uint64_t key =
                k *
                (run % 2 ? 1 : UINT64_C(0x100000000)); /* half of the runs use keys that collide */
            if (dkv_rand_below(&rand, 3)) {
                void *value = &values[dkv_rand_below(&rand, 2)][k];
                len += !model[k];
                model[k] = value;
                CHECK(dkv_map_set(&map, key, value) == DKV_OK);
            } else {
                len -= model[k] != NULL;
                CHECK(dkv_map_remove(&map, key) == model[k]);
                model[k] = NULL;
            }
            CHECK(map.len == len);
            uint64_t other = dkv_rand_below(&rand, KEYS);
            uint64_t other_key = other * (run % 2 ? 1 : UINT64_C(0x100000000));
            CHECK(dkv_map_get(&map, other_key) == model[other]);
        }
        dkv_map_free(&map);
    }
}

/* Timers fire in the order of their times, however they were set, moved and cancelled. */
static void timers_fire_in_order(void) {
    enum { TIMERS = 100 };
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed + run};
        dkv_timers timers = {0};
        dkv_timer all[TIMERS] = {0};
        for (int step = 0; step < 1000; step++) {
            dkv_timer *timer = &all[dkv_rand_below(&rand, TIMERS)];
            if (dkv_rand_below(&rand, 4) == 0) {
                dkv_timers_cancel(&timers, timer);
                CHECK(!timer->place);
            } else {
                CHECK(!dkv_timers_set(&timers, timer, (int64_t)dkv_rand_below(&rand, 500)));
            }
            int64_t least = INT64_MAX;
            for (int i = 0; i < TIMERS; i++) {
                if (all[i].place && all[i].at_ns < least) least = all[i].at_ns;
            }
            CHECK(dkv_timers_next(&timers) == least);
        }
        size_t left = timers.len;
        int64_t last = INT64_MIN;
        CHECK(!dkv_timers_pop(&timers, -1));
        for (dkv_timer *timer; (timer = dkv_timers_pop(&timers, INT64_MAX)); left--) {
            CHECK(timer->at_ns >= last && !timer->place);
            last = timer->at_ns;
        }
        CHECK(left == 0);
        dkv_timers_free(&timers);
    }
}

/* A clock is always later than its inputs, never goes back, and stays within the allowed drift. */
static void clock_never_goes_back_and_drift_is_limited(void) {
    dkv_clock clock = {0};
    uint64_t wall_ms = 1000000;
    dkv_hlc first = dkv_clock_issue(&clock, wall_ms, 0);
    dkv_hlc second = dkv_clock_issue(&clock, wall_ms - 400, 0); /* the wall clock went back */
    CHECK(second > first && dkv_hlc_ms(second) == wall_ms);
    dkv_hlc far = dkv_hlc_of_ms(wall_ms + 3600000);
    dkv_hlc after_far = dkv_clock_issue(&clock, wall_ms, far);
    CHECK(after_far > far && dkv_hlc_ms(after_far) == dkv_hlc_ms(far));
    CHECK(dkv_hlc_ms(clock.last) <= wall_ms + DKV_DRIFT_MAX_MS);
    dkv_clock_observe(&clock, wall_ms, far);
    CHECK(dkv_hlc_ms(clock.last) <= wall_ms + DKV_DRIFT_MAX_MS);
    dkv_hlc last = 0;
    for (int i = 0; i < 200000; i++) { /* more than the counter can hold in one millisecond */
        dkv_hlc next = dkv_clock_issue(&clock, wall_ms, 0);
        CHECK(next > last);
        last = next;
    }
}

/* A wall clock was hours ahead, and was set right. The clock goes on from there, but its times have
 * the flag of those that are far ahead, so that other nodes accept them. */
static void clock_that_was_ahead_says_so(void) {
    dkv_clock clock = {0};
    uint64_t wall_ms = 1000000;
    dkv_hlc ahead = dkv_clock_issue(&clock, wall_ms + 3600000, 0);
    dkv_hlc next = dkv_clock_issue(&clock, wall_ms, 0);
    CHECK(!(ahead & DKV_HLC_FAR) && next > ahead && next & DKV_HLC_FAR);
    CHECK(dkv_clock_issue(&clock, wall_ms, 0) > next);
    next = dkv_clock_issue(&clock, wall_ms + 3600000, 0);
    CHECK(!(next & DKV_HLC_FAR) && next > ahead);
}

/* A version far ahead does not move the times of other keys, although the clock has reached its
 * limit. */
static void clock_at_its_limit_does_not_jump(void) {
    dkv_clock clock = {0};
    uint64_t wall_ms = 1000000;
    dkv_hlc far = dkv_clock_issue(&clock, wall_ms, dkv_hlc_of_ms(wall_ms + 3600000));
    CHECK(far & DKV_HLC_FAR);
    for (int i = 0; i < 100; i++) {
        dkv_hlc next = dkv_clock_issue(&clock, wall_ms, dkv_hlc_bounded(far, wall_ms));
        CHECK(!(next & DKV_HLC_FAR) && dkv_hlc_ms(next) <= wall_ms + DKV_DRIFT_MAX_MS);
    }
}

static int compare_hlc(const void *left, const void *right) {
    dkv_hlc a = *(const dkv_hlc *)left, b = *(const dkv_hlc *)right;
    return (a > b) - (a < b);
}

/* No time is issued twice, even if keys have versions far in the future and the wall clock reaches
 * them. */
static void clock_never_repeats(void) {
    enum { ISSUED = 2000 };
    static dkv_hlc issued[ISSUED];
    dkv_rand rand = {check_seed};
    dkv_clock clock = {0};
    uint64_t wall_ms = 1000000;
    for (int i = 0; i < ISSUED; i++) {
        wall_ms += dkv_rand_below(&rand, 4) - 1;
        dkv_hlc after = 0;
        if (i > 0 && dkv_rand_below(&rand, 2)) after = issued[dkv_rand_below(&rand, (uint64_t)i)];
        if (dkv_rand_below(&rand, 50) == 0) after = dkv_hlc_of_ms(wall_ms + 1000);
        issued[i] = dkv_clock_issue(&clock, wall_ms, after);
        CHECK(issued[i] > after);
    }
    qsort(issued, ISSUED, sizeof *issued, compare_hlc);
    for (int i = 1; i < ISSUED; i++) CHECK(issued[i] != issued[i - 1]);
}

/* Large numbers have commas between the thousands. */
static void counts_have_thousands_separators(void) {
    char text[DKV_COUNT_TEXT];
    CHECK(strcmp(dkv_count_text(0, text), "0") == 0);
    CHECK(strcmp(dkv_count_text(999, text), "999") == 0);
    CHECK(strcmp(dkv_count_text(1048576, text), "1,048,576") == 0);
    CHECK(strcmp(dkv_count_text(UINT64_MAX, text), "18,446,744,073,709,551,615") == 0);
}

/* A list contains only whole items and says how many others did not fit. */
static void lists_contain_only_whole_items(void) {
    char text[64];
    dkv_phrases list;
    dkv_phrases_init(&list, text, sizeof text, "; ");
    CHECK(strcmp(text, "") == 0);
    dkv_phrases_add(&list, "n1: refused");
    dkv_phrases_add(&list, "n2: silent");
    CHECK(strcmp(text, "n1: refused; n2: silent") == 0);
    dkv_phrases_add(&list, "n3: something that has no room");
    CHECK(strcmp(text, "n1: refused; n2: silent; … and 1 more") == 0);
    for (int i = 0; i < 9; i++) dkv_phrases_add(&list, "n4");
    CHECK(strcmp(text, "n1: refused; n2: silent; … and 10 more") == 0);
    CHECK(strlen(text) < sizeof text);
}

/* A first item that is too long is cut after a whole word or, without one, after a whole
 * character. */
static void long_items_are_cut_after_a_word(void) {
    char text[64];
    dkv_phrases list;
    dkv_phrases_init(&list, text, sizeof text, "; ");
    dkv_phrases_add(&list, "n1: this sentence has many words, for which there is no room");
    CHECK(strcmp(text, "n1: this sentence has many…") == 0);
    dkv_phrases_add(&list, "n2");
    CHECK(strstr(text, "…; … and 1 more"));
    dkv_phrases_init(&list, text, sizeof text, "; ");
    dkv_phrases_add(&list, "aüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüü");
    CHECK(strcmp(text, "aüüüüüüüüüüüüüüü…") == 0);
}

/* A random number with a long tail. */
static uint64_t skewed(dkv_rand *rand, uint64_t scale) {
    double u = dkv_rand_unit(rand);
    return (uint64_t)((double)scale / (1.0 - 0.999 * u)); /* up to a thousand times `scale` */
}

static unsigned count_above(dkv_p99 *p99, dkv_rand *rand, unsigned n, uint64_t scale) {
    unsigned above = 0;
    for (unsigned i = 0; i < n; i++) {
        uint64_t number = skewed(rand, scale);
        above += number > p99->value;
        dkv_p99_add(p99, number);
    }
    return above;
}

/* About one number in a hundred is above the estimate, whatever the scale and the first guess. */
static void p99_is_exceeded_by_one_in_a_hundred(void) {
    static const uint64_t guesses[] = {0, 1000, 40000000};
    for (size_t i = 0; i < sizeof guesses / sizeof *guesses; i++) {
        dkv_p99 p99 = {guesses[i]};
        dkv_rand rand = {check_seed + i};
        count_above(&p99, &rand, 10000, 100000);
        unsigned above = count_above(&p99, &rand, 100000, 100000);
        CHECK(above > 700 && above < 1600);
    }
}

/* The estimate adapts when numbers become larger or smaller, and never exceeds the largest
 * number. */
static void p99_adapts_to_changes(void) {
    dkv_p99 p99 = {40000000};
    for (int i = 0; i < 3000; i++) dkv_p99_add(&p99, 100000);
    CHECK(p99.value > 90000 && p99.value <= 100000);
    for (int i = 0; i < 30; i++) dkv_p99_add(&p99, 20000000);
    CHECK(p99.value == 20000000);
    for (int i = 0; i < 3000; i++) dkv_p99_add(&p99, 100000);
    CHECK(p99.value > 90000 && p99.value <= 100000);
}

static bool glob(const char *pattern, const char *text) {
    return dkv_glob_matches(dkv_slice_of(pattern), dkv_slice_of(text));
}

/* Patterns match as in Redis. */
static void globs_match_whole_texts(void) {
    CHECK(glob("", "") && glob("*", "") && glob("*", "any/thing") && !glob("", "a"));
    CHECK(glob("user:*:name", "user:42:name") && !glob("user:*:name", "user:42:names"));
    CHECK(glob("h?llo", "hello") && !glob("h?llo", "hllo"));
    CHECK(glob("h[ae]llo", "hallo") && !glob("h[ae]llo", "hillo") && glob("h[^e]llo", "hallo"));
    CHECK(glob("[a-c]*[3-1]", "b and 2") && !glob("[a-c]*[3-1]", "b and 4"));
    CHECK(glob("\\*", "*") && !glob("\\*", "a") && glob("[\\]]", "]"));
    CHECK(glob("a*b*c", "a b c b c") && !glob("a*b*c", "a c b"));
    CHECK(!glob("[", "a") && !glob("[a", "b") && glob("[a", "a") && !glob("\\", "a"));
    CHECK(dkv_glob_prefix(dkv_slice_of("user:*")) == 5);
    CHECK(dkv_glob_prefix(dkv_slice_of("user")) == 4);
    CHECK(dkv_glob_prefix((dkv_slice){(const uint8_t *)"a\0b\\c", 5}) == 3);
    uint8_t prefix[4];
    dkv_slice rest = dkv_slice_of("a\\*\\\\?b");
    CHECK(dkv_glob_take_prefix(&rest, prefix, 4) == 3 && !memcmp(prefix, "a*\\", 3));
    CHECK(dkv_slice_eq(rest, dkv_slice_of("?b")));
    rest = dkv_slice_of("abcde\\");
    CHECK(dkv_glob_take_prefix(&rest, prefix, 4) == 4 && rest.len == 2);
    CHECK(dkv_glob_take_prefix(&rest, prefix, 4) == 2 && !memcmp(prefix, "e\\", 2) && !rest.len);
}

/* A pattern with many stars takes no exponential time. */
static void globs_are_quick(void) {
    char pattern[201], text[1025];
    for (int i = 0; i < 200; i++) pattern[i] = i % 2 ? '*' : 'a';
    memset(text, 'a', 1024);
    pattern[200] = text[1024] = 0;
    pattern[198] = 'b';
    CHECK(!glob(pattern, text));
}

static const check_test tests[] = {
    CHECK_TEST(errors_have_names),
    CHECK_TEST(buffer_grows),
    CHECK_TEST(words_are_compared),
    CHECK_TEST(integers_round_trip),
    CHECK_TEST(key_hash_is_sha256),
    CHECK_TEST(own_sha256_agrees_with_openssl),
    CHECK_TEST(digest_does_not_depend_on_order),
    CHECK_TEST(random_numbers_depend_only_on_the_seed),
    CHECK_TEST(map_agrees_with_model),
    CHECK_TEST(timers_fire_in_order),
    CHECK_TEST(clock_never_goes_back_and_drift_is_limited),
    CHECK_TEST(clock_that_was_ahead_says_so),
    CHECK_TEST(clock_at_its_limit_does_not_jump),
    CHECK_TEST(clock_never_repeats),
    CHECK_TEST(counts_have_thousands_separators),
    CHECK_TEST(lists_contain_only_whole_items),
    CHECK_TEST(long_items_are_cut_after_a_word),
    CHECK_TEST(p99_is_exceeded_by_one_in_a_hundred),
    CHECK_TEST(p99_adapts_to_changes),
    CHECK_TEST(globs_match_whole_texts),
    CHECK_TEST(globs_are_quick),
};

CHECK_MAIN(tests)
