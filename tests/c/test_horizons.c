/* Horizons: each token's moves on and never back, whatever the parts of the ring look like. */
#include "base/err.h"
#include "base/rand.h"
#include "check.h"
#include "model/horizons.h"

#define TOKENS 40u
#define STEP (UINT64_MAX / (TOKENS - 1)) /* between two tokens of the model */

static uint64_t token_of(uint64_t i) {
    return i == TOKENS - 1 ? UINT64_MAX : i * STEP;
}

/* The parts are as the header describes them. */
static void check_form(const dkv_horizons *horizons) {
    dkv_horizons read;
    CHECK(horizons->n != 1);
    if (!horizons->n) {
        CHECK(!horizons->ends && horizons->least == horizons->latest);
        return;
    }
    CHECK(dkv_horizons_borrow(horizons->ends, horizons->times, horizons->n, &read) == DKV_OK);
    CHECK(read.least == horizons->least && read.latest == horizons->latest);
    for (uint32_t i = 1; i < horizons->n; i++) {
        CHECK(horizons->times[i - 1] != horizons->times[i]);
    }
}

/* Random ranges are raised in two sets of horizons, and in arrays with one time for each token.
 * Then the sets are merged. */
static void they_agree_with_a_simple_model(void) {
    dkv_rand rand = {check_seed};
    for (uint64_t run = 0; run < 200 * check_runs; run++) {
        dkv_horizons sets[2] = {{0}, {0}};
        dkv_hlc model[2][TOKENS] = {{0}, {0}};
        for (int i = 0; i < 30; i++) {
            int set = (int)dkv_rand_below(&rand, 2);
            uint64_t first = dkv_rand_below(&rand, TOKENS);
            uint64_t last = first + dkv_rand_below(&rand, TOKENS - first);
            dkv_hlc time = dkv_rand_below(&rand, 20);
            CHECK(!dkv_horizons_raise(&sets[set], token_of(first), token_of(last), time));
            check_form(&sets[set]);
            dkv_hlc least = UINT64_MAX;
            for (uint64_t k = first; k <= last; k++) {
                if (model[set][k] < time) model[set][k] = time;
                if (model[set][k] < least) least = model[set][k];
                CHECK(dkv_horizons_at(&sets[set], token_of(k)) == model[set][k]);
            }
            CHECK(dkv_horizons_within(&sets[set], token_of(first), token_of(last)) >= time);
            CHECK(dkv_horizons_within(&sets[set], token_of(first), token_of(first)) >= least);
        }
        bool is_later = false;
        for (uint64_t k = 0; k < TOKENS; k++) is_later |= model[1][k] > model[0][k];
        if (is_later) CHECK(!dkv_horizons_cover(&sets[0], &sets[1]));
        CHECK(dkv_horizons_merge(&sets[0], &sets[1]) == DKV_OK);
        CHECK(dkv_horizons_cover(&sets[0], &sets[1]));
        check_form(&sets[0]);
        for (uint64_t k = 0; k < TOKENS; k++) {
            dkv_hlc later = model[0][k] > model[1][k] ? model[0][k] : model[1][k];
            CHECK(dkv_horizons_at(&sets[0], token_of(k)) == later);
        }
        dkv_horizons_free(&sets[0]);
        dkv_horizons_free(&sets[1]);
    }
}

/* A message with other columns is refused. */
static void wrong_columns_are_refused(void) {
    uint64_t ends[3] = {5, 9, UINT64_MAX}, swapped[3] = {9, 5, UINT64_MAX};
    dkv_hlc times[3] = {3, 1, 2};
    dkv_horizons horizons;
    CHECK(dkv_horizons_borrow(ends, times, 3, &horizons) == DKV_OK);
    CHECK(horizons.least == 1 && horizons.latest == 3);
    CHECK(dkv_horizons_at(&horizons, 5) == 3 && dkv_horizons_at(&horizons, 6) == 1);
    CHECK(dkv_horizons_borrow(ends, times, 2, &horizons) == DKV_ERR_PROTOCOL);
    CHECK(dkv_horizons_borrow(ends, times, 0, &horizons) == DKV_ERR_PROTOCOL);
    CHECK(dkv_horizons_borrow(swapped, times, 3, &horizons) == DKV_ERR_PROTOCOL);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(they_agree_with_a_simple_model),
    CHECK_TEST(wrong_columns_are_refused),
};
CHECK_MAIN(tests)
