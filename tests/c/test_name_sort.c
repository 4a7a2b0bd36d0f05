/* value/name_sort.h, next to qsort. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "base/rand.h"
#include "check.h"
#include "value/call.h"
#include "value/name_sort.h"

enum { ITEMS_MAX = 3000, NAME_MAX_BYTES = 200 };

static uint8_t names[ITEMS_MAX][NAME_MAX_BYTES];
static dkv_item items[ITEMS_MAX], expected[ITEMS_MAX];

/* The value of each item is its name. */
static void set_item(size_t i, size_t len) {
    dkv_slice name = {names[i], len};
    items[i] = expected[i] = (dkv_item){.name = name, .value = name};
}

static void sort_and_compare(size_t n, dkv_budget *budget) {
    static bool is_seen[ITEMS_MAX];
    memset(is_seen, 0, sizeof is_seen);
    dkv_item_sort(expected, n);
    dkv_name_sort(items, n, budget);
    for (size_t i = 0; i < n; i++) {
        size_t origin = (size_t)(items[i].name.data - (uint8_t *)names) / NAME_MAX_BYTES;
        CHECK(dkv_slice_eq(items[i].name, expected[i].name));
        CHECK(items[i].value.data == items[i].name.data && !is_seen[origin]);
        is_seen[origin] = true;
    }
}

/* Most names share a beginning. Some are empty, equal, or the beginning of others. */
static void the_order_is_that_of_qsort(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed * 1000 + run};
        size_t n = dkv_rand_below(&rand, run % 2 ? ITEMS_MAX : 50);
        size_t shared = dkv_rand_below(&rand, run % 3 ? 4 : NAME_MAX_BYTES - 10);
        uint64_t letters = run % 5 ? 1 + dkv_rand_below(&rand, 4) : 256;
        for (size_t i = 0; i < n; i++) {
            memset(names[i], 'p', shared);
            for (size_t at = shared; at < shared + 10; at++) /* 255, 0, 1, ... */
                names[i][at] = (uint8_t)(255 + dkv_rand_below(&rand, letters));
            bool is_cut = dkv_rand_below(&rand, 200) == 0;
            set_item(i, dkv_rand_below(&rand, is_cut ? shared + 1 : 11) + (is_cut ? 0 : shared));
        }
        sort_and_compare(n, NULL);
    }
}

static unsigned n_pauses;

static void count_pause(dkv_budget *budget) {
    budget->work = 0;
    n_pauses++;
}

static void a_large_sort_pauses(void) {
    dkv_budget budget = {.slice_work = 100 * DKV_WORK_ITEM, .pause = count_pause};
    dkv_rand rand = {check_seed};
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    for (size_t i = 0; i < ITEMS_MAX; i++) {
        dkv_put_le64(names[i], dkv_rand_next(&rand));
        set_item(i, 8);
    }
    n_pauses = 0;
    sort_and_compare(ITEMS_MAX, &budget);
    CHECK(n_pauses >= 2 * ITEMS_MAX / 100);
}

static const check_test tests[] = {
    CHECK_TEST(the_order_is_that_of_qsort),
    CHECK_TEST(a_large_sort_pauses),
};

CHECK_MAIN(tests)
