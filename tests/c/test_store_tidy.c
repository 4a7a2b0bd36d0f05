/* Deleted and expired data leaves a store by itself, also from segments that are mostly live. */
#include "base/plant.h"
#include "store/tidy.h"
#include "store_world.h"

#define FORGET_MS 1000u
#define ROUND_NS (1000000LL * FORGET_MS * DKV_TIDY_AGES)
#define KEYS 1000u
#define VALUE_BYTES 1000u

static uint64_t time_ms; /* of the latest write */

static void open_store(world *w) {
    CHECK(world_open(w) == DKV_OK);
    dkv_store_keep_tidy(w->store, FORGET_MS);
}

static world *new_world(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = world_new(check_seed);
    time_ms = 1000;
    open_store(w);
    return w;
}

static void apply(world *w, uint64_t key, dkv_record record) {
    static uint8_t value[VALUE_BYTES];
    char text[32];
    snprintf(text, sizeof text, "k-%" PRIu64, key);
    record.key = dkv_slice_of(text);
    record.value = (dkv_slice){value, record.kind == DKV_KIND_VALUE ? VALUE_BYTES : 0};
    record.version = (dkv_version){dkv_hlc_of_ms(++time_ms), 7};
    w->writes = 1;
    w->waiting[1]++;
    w->n_waiting++;
    CHECK(dkv_store_apply(w->store, &record, 1, NULL) == DKV_OK);
    if (w->n_waiting == 16) world_settle(w);
}

/* Writes every `step`-th key. */
static void apply_many(world *w, uint64_t step, dkv_record record) {
    for (uint64_t key = 0; key < KEYS; key += step) apply(w, key, record);
    world_settle(w);
}

static void wait_rounds(world *w, unsigned n) {
    world_wait(w, w->now_ns + n * ROUND_NS + ROUND_NS / 4);
}

static bool is_tight(world *w) {
    dkv_store_stats stats = world_stats(w);
    return stats.log_bytes < stats.live_bytes + stats.live_bytes / 12;
}

static void check_idle(world *w) {
    wait_rounds(w, 2);
    dkv_store_stats before = world_stats(w);
    wait_rounds(w, 5);
    dkv_store_stats after = world_stats(w);
    CHECK(after.syncs == before.syncs && after.log_bytes == before.log_bytes);
}

static void deleted_values_leave_the_disk(void) {
    for (int restarts = 0; restarts < 2; restarts++) {
        world *w = new_world();
        apply_many(w, 1, (dkv_record){0});
        apply_many(w, 5, (dkv_record){.kind = DKV_KIND_TOMBSTONE});
        if (restarts) {
            world_stop(w, STOP_KILL);
            open_store(w);
        }
        set_horizon(w->store, dkv_hlc_of_ms(time_ms + 1));
        CHECK(!is_tight(w));
        wait_rounds(w, 1);
        CHECK(is_tight(w) && world_stats(w).records == KEYS - KEYS / 5);
        check_idle(w);
        world_stop(w, STOP_KILL);
        open_store(w);
        CHECK(dkv_store_values(w->store, 0) == KEYS - KEYS / 5);
    }
}

static void a_few_deleted_values_are_not_worth_copying(void) {
    world *w = new_world();
    apply_many(w, 1, (dkv_record){0});
    apply_many(w, 50, (dkv_record){.kind = DKV_KIND_TOMBSTONE});
    set_horizon(w->store, dkv_hlc_of_ms(time_ms + 1));
    wait_rounds(w, 3);
    CHECK(world_stats(w).merged_bytes < 65536);
}

static void every_expired_value_leaves_the_index(void) {
    world *w = new_world();
    for (uint64_t key = 0; key < KEYS; key++)
        apply(w, key, (dkv_record){.expires_ms = key % 50 == 49 ? 5000 : 0});
    world_settle(w);
    set_horizon(w->store, dkv_hlc_of_ms(5000));
    wait_rounds(w, 1);
    CHECK(world_stats(w).records == KEYS - KEYS / 50 && world_stats(w).merged_bytes < 65536);
    check_idle(w);
}

/* Each round seals the active segment, because a value in it has expired. */
static void rounds_leave_no_small_segments_behind(void) {
    world *w = new_world();
    for (uint64_t key = 0; key < 60; key++) {
        apply(w, key, (dkv_record){0});
        apply(w, KEYS + key, (dkv_record){.expires_ms = time_ms + 2});
        world_settle(w);
        set_horizon(w->store, dkv_hlc_of_ms(time_ms += 10));
        wait_rounds(w, 1);
        CHECK(dkv_store_values(w->store, 0) == key + 1);
    }
    CHECK(world_stats(w).segments < 8);
}

/* Returns how much merge has copied. A fifth of the keys is overwritten between two rounds. */
static uint64_t overwrite_steadily(world *w) {
    dkv_rand rand = {check_seed};
    apply_many(w, 1, (dkv_record){0});
    for (unsigned round = 0; round < 40; round++) {
        for (unsigned i = 0; i < KEYS / 5; i++)
            apply(w, dkv_rand_below(&rand, KEYS), (dkv_record){0});
        world_settle(w);
        world_wait(w, w->now_ns + ROUND_NS);
    }
    return world_stats(w).merged_bytes;
}

static void steady_puts_cost_no_more(void) {
    world *w = new_world();
    dkv_store_keep_tidy(w->store, 0);
    uint64_t untidy = overwrite_steadily(w), put = 9ull * KEYS * VALUE_BYTES;
    w = new_world();
    CHECK(put + overwrite_steadily(w) < (put + untidy) / 10 * 11);
    wait_rounds(w, 2);
    CHECK(is_tight(w));
}

static const check_test tests[] = {
    CHECK_TEST(deleted_values_leave_the_disk),
    CHECK_TEST(a_few_deleted_values_are_not_worth_copying),
    CHECK_TEST(every_expired_value_leaves_the_index),
    CHECK_TEST(rounds_leave_no_small_segments_behind),
    CHECK_TEST(steady_puts_cost_no_more),
};
CHECK_MAIN(tests)
