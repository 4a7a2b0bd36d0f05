/* What a node counts for operators: hot keys and the slow log, with a clock of the test. */
#include "base/units.h"
#include "check.h"
#include "stats/stats.h"

static dkv_stats stats;
static int64_t now_ns;
static uint64_t wall_ms;

static void setup(void) {
    memset(&stats, 0, sizeof stats);
    now_ns = dkv_ns_of_ms(1000);
    dkv_stats_init(&stats, (dkv_stats_options){&now_ns, &wall_ms, .seed = check_seed});
}

/* ---- hot keys ---- */

/* A request for the key with this number, `gap_ns` after the one before. */
static void request(uint64_t key, int64_t gap_ns) {
    now_ns += gap_ns;
    if (dkv_hot_keys_skip(&stats.hot, now_ns)) return;
    dkv_hot_keys_begin_sample(&stats.hot, now_ns);
    dkv_hot_keys_add(&stats.hot, 0, (dkv_slice){(uint8_t *)&key, sizeof key}, false);
}

static dkv_hot_key entry_of(uint64_t key) {
    for (const dkv_hot_key *each = stats.hot.all; each < stats.hot.all + DKV_HOT_KEYS; each++) {
        if (dkv_slice_eq(dkv_hot_keys_key(&stats.hot, each), (dkv_slice){(uint8_t *)&key, 8}))
            return *each;
    }
    return (dkv_hot_key){0};
}

static void a_light_load_is_counted_exactly(void) {
    setup();
    for (unsigned i = 0; i < 3000; i++) request(i % 3, dkv_ns_of_ms(5));
    for (unsigned i = 0; i < 3; i++) CHECK(entry_of(i).requests == 1000);
}

/* Every 32nd request is for the hot key, which a sample with even gaps would miss or exaggerate. */
static void a_sample_finds_a_hot_key_among_millions(void) {
    setup();
    for (uint64_t i = 1; i <= 3200000; i++) request(i % 32 ? i : 0, 2000);
    CHECK(entry_of(0).requests > 85000 && entry_of(0).requests < 115000);
    CHECK(stats.hot.n_samples < 3200000 / 50);
    unsigned warm = 0;
    for (unsigned i = 0; i < DKV_HOT_KEYS; i++) warm += stats.hot.all[i].requests > 1;
    CHECK(warm == 1);
}

static void a_new_hot_key_displaces_former_ones(void) {
    setup();
    for (uint64_t i = 0; i < 1000000; i++) request(1 + i % 200, 10000);
    for (uint64_t i = 0; i < 100000; i++) request(i % 4 ? 1000 + i : 0, 10000);
    CHECK(entry_of(0).requests > 15000);
    now_ns += 30 * dkv_ns_of_ms(DKV_HOT_HALF_LIFE_MS);
    dkv_hot_keys_age(&stats.hot, now_ns);
    CHECK(entry_of(0).requests > 15000 && !entry_of(0).recent);
}

static void a_burst_adds_nothing_to_a_later_request(void) {
    setup();
    request(0, 1);
    for (unsigned i = 0; i < 100000; i++) request(1, 1000);
    request(0, dkv_ns_of_ms(5000));
    CHECK(entry_of(0).requests == 2);
}

/* ---- the slow log ---- */

static void end(uint16_t command, int64_t us) {
    dkv_stats_end(&stats, &(dkv_stats_run){now_ns - 1000 * us, .command = command}, now_ns);
}

static void the_log_has_the_latest_slow_requests(void) {
    setup();
    end(DKV_STATS_EXEC, DKV_SLOW_DEFAULT_US - 1);
    CHECK(stats.slow.n == 0);
    for (unsigned i = 0; i < 300; i++, now_ns += dkv_ns_of_ms(100))
        end(DKV_STATS_EXEC, DKV_SLOW_DEFAULT_US);
    CHECK(stats.slow.n == DKV_SLOW_MAX);
    for (unsigned i = 0; i < DKV_SLOW_MAX; i++) CHECK(dkv_slow_at(&stats.slow, i)->id == 299 - i);
    dkv_slow_clear(&stats.slow);
    end(DKV_STATS_EXEC, DKV_SLOW_DEFAULT_US);
    CHECK(stats.slow.n == 1 && dkv_slow_at(&stats.slow, 0)->id == 300);
}

static void a_flood_hides_neither_its_cause_nor_a_slower_request(void) {
    setup();
    uint16_t put = stats.of_op[DKV_OP_PUT];
    end(DKV_STATS_EXEC, 500000);
    for (unsigned i = 0; i < 10000; i++) end(put, 600000);
    end(put, 700000);
    CHECK(stats.slow.n == DKV_SLOW_MAX && stats.slow.n_added == DKV_SLOW_MAX + 2);
    CHECK(dkv_slow_at(&stats.slow, 0)->us == 700000);
    CHECK(dkv_slow_at(&stats.slow, DKV_SLOW_MAX - 1)->run.command == DKV_STATS_EXEC);
}

/* The log has only the beginning of a long key, which may not show that the user may read it. */
static void a_viewer_sees_only_what_it_may(void) {
    char longer[DKV_STATS_KEY_MAX + 2] = "";
    memset(longer, 'x', sizeof longer - 1);
    char *prefixes[] = {(char *)"app:", longer};
    dkv_user user = {.name = (char *)"web", .read = {prefixes, 2}};
    dkv_viewer web = {&(dkv_caller){.name = "web", .user = &user}, false};
    dkv_slow entry = {.address = "10.0.0.1:1", .user = "other", .run.script = "abc"}, seen;
    dkv_stats_set_key(&entry.run, 0, dkv_slice_of("app:1"));
    CHECK(dkv_viewer_sees_slow(web, &entry, &seen) && seen.run.key_len == 5);
    CHECK(!seen.address[0] && !seen.user[0] && !seen.run.script[0]);
    dkv_stats_set_key(&entry.run, 1, dkv_slice_of("app:1"));
    CHECK(!dkv_viewer_sees_slow(web, &entry, &seen));
    dkv_stats_set_key(&entry.run, 0, dkv_slice_of(longer));
    CHECK(!dkv_viewer_sees_slow(web, &entry, &seen));
    web.is_operator = true;
    CHECK(dkv_viewer_sees_slow(web, &entry, &seen) && !seen.run.key_len && seen.address[0]);
    user.is_removed = true;
    dkv_stats_set_key(&entry.run, 0, dkv_slice_of("app:1"));
    CHECK(!dkv_viewer_sees_slow(web, &entry, &seen));
}

static const check_test tests[] = {
    CHECK_TEST(a_light_load_is_counted_exactly),
    CHECK_TEST(a_sample_finds_a_hot_key_among_millions),
    CHECK_TEST(a_new_hot_key_displaces_former_ones),
    CHECK_TEST(a_burst_adds_nothing_to_a_later_request),
    CHECK_TEST(the_log_has_the_latest_slow_requests),
    CHECK_TEST(a_flood_hides_neither_its_cause_nor_a_slower_request),
    CHECK_TEST(a_viewer_sees_only_what_it_may),
};

CHECK_MAIN(tests)
