/* Estimates of what has expired in a segment (store/ends.h). */
#include "base/rand.h"
#include "check.h"
#include "store/ends.h"

#define RECORDS 100000u
#define RECORD_BYTES 100u
#define HOUR_MS 3600000u

typedef struct traffic {
    unsigned per_second;
    unsigned burst;      /* records that are written at once */
    uint32_t ttls_ms[2]; /* each record gets one of them */
    uint32_t jitter_ms;  /* and up to so much more */
} traffic;

/* After each tenth of the records, the estimate is off by at most a twentieth of those so far. */
static void check_traffic(traffic t) {
    static uint64_t ends_ms[RECORDS];
    dkv_rand rand = {1};
    dkv_ends ends = {0};
    for (unsigned n = 1; n <= RECORDS; n++) {
        uint64_t now_ms = 1000 * (uint64_t)(n - n % t.burst) / t.per_second, expired = 0;
        ends_ms[n - 1] =
            now_ms + t.ttls_ms[dkv_rand_below(&rand, 2)] + dkv_rand_below(&rand, t.jitter_ms + 1);
        dkv_ends_add(&ends, ends_ms[n - 1], RECORD_BYTES);
        if (n % (RECORDS / 10)) continue;
        for (unsigned i = 0; i < n; i++) expired += ends_ms[i] <= now_ms;
        dkv_end estimate = dkv_ends_estimate(&ends, now_ms);
        CHECK(estimate.records + n / 20 >= expired && estimate.records <= expired + n / 20);
        CHECK(estimate.bytes >= estimate.records * RECORD_BYTES);
        CHECK(estimate.bytes <= (estimate.records + DKV_ENDS_MAX) * RECORD_BYTES);
    }
    CHECK(dkv_ends_estimate(&ends, UINT64_MAX).records == RECORDS);
}

static void the_estimate_follows_steady_writes(void) {
    check_traffic((traffic){1000, 1, {100, 100}, 0});
    check_traffic((traffic){20000, 1, {1000, 1000}, 0});
    check_traffic((traffic){10, 1, {60000, 60000}, 0});
}

static void it_follows_bursts(void) {
    check_traffic((traffic){1000, 500, {1000, 1000}, 20});
}

static void it_follows_mixed_times_to_live(void) {
    check_traffic((traffic){1000, 1, {1000, HOUR_MS}, 0});
    check_traffic((traffic){1000, 1, {1, 1}, 60000});
}

static void nothing_counts_long_before_its_time(void) {
    dkv_ends ends = {0};
    for (unsigned i = 0; i < RECORDS; i++) dkv_ends_add(&ends, HOUR_MS + i, RECORD_BYTES);
    CHECK(dkv_ends_estimate(&ends, HOUR_MS - 1).records == 0);
}

static const check_test tests[] = {
    CHECK_TEST(the_estimate_follows_steady_writes),
    CHECK_TEST(it_follows_bursts),
    CHECK_TEST(it_follows_mixed_times_to_live),
    CHECK_TEST(nothing_counts_long_before_its_time),
};
CHECK_MAIN(tests)
