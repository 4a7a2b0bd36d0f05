/* The cuts of a store (store/cuts.h). */
#include "base/plant.h"
#include "base/units.h"
#include "store/cuts.h"
#include "store/search.h"
#include "store_world.h"

#define MIB (1u << 20)

static uint64_t last_number;

static world *new_world(uint64_t seed, uint32_t segment_bytes) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = world_new(seed);
    w->options.feature_level = DKV_FEATURE_LEVEL_MAX;
    w->options.segment_bytes = segment_bytes;
    return w;
}

static dkv_slice name_of(unsigned key) {
    static char text[16];
    snprintf(text, sizeof text, "own:%u", key);
    return dkv_slice_of(text);
}

/* Writes a key that the model does not know. Without bytes, it deletes the key. */
static int write_own(world *w, unsigned key, size_t bytes) {
    static const uint8_t value[DKV_VALUE_MAX];
    dkv_record record = {.key = name_of(key),
                         .value = {value, bytes},
                         .version = version_of(++last_number),
                         .kind = bytes ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE};
    return dkv_store_apply(w->store, &record, WORLD_FACTS_COOKIE, NULL);
}

static void write_all(world *w, unsigned keys, size_t bytes) {
    for (unsigned key = 0; key < keys; key++) {
        CHECK(!write_own(w, key, bytes));
        if (bytes > 100 || key + 1 == keys) world_settle(w);
    }
}

static void rest(world *w) {
    world_wait(w, w->now_ns + dkv_ns_of_ms(5000));
}

/* ---- content ---- */

typedef struct copy {
    dkv_cut *cut;
    dkv_saved_sum sum;            /* of the first half of the ring */
    uint64_t numbers[WORLD_KEYS]; /* 0: the store had no record */
} copy;

static void make_copy(world *w, copy *c) {
    CHECK((c->cut = dkv_store_cut(w->store)));
    CHECK(dkv_cut_sum(w->store, c->cut, 0, INT64_MAX, &c->sum));
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        dkv_store_entry entry = {0};
        dkv_store_peek(w->store, hash_of(key), &entry);
        c->numbers[key] = number_of(entry.version);
    }
}

static void check_copy(world *w, const copy *c) {
    dkv_index_entry page[DKV_CUT_PAGE_MAX];
    dkv_key_hash from = {0};
    uint64_t listed = 0;
    dkv_saved_sum sum;
    CHECK(!dkv_cut_is_lost(c->cut) && dkv_cut_sum(w->store, c->cut, 0, INT64_MAX, &sum));
    CHECK(sum.count == c->sum.count && dkv_digest_eq(sum.digest, c->sum.digest));
    do {
        dkv_key_hash first = from;
        size_t n = dkv_cut_page(w->store, c->cut, first, page, &from);
        for (size_t i = 0; i < n; i++, listed++) {
            uint64_t number = number_of(page[i].version);
            CHECK(c->numbers[key_of_write(number)] == number);
            CHECK(i ? dkv_key_hash_cmp(page[i - 1].hash, page[i].hash) < 0
                    : dkv_key_hash_cmp(first, page[0].hash) <= 0);
        }
    } while (dkv_key_hash_next(&from));
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        int err = dkv_cut_read(w->store, c->cut, hash_of(key), WORLD_READ_COOKIE | key);
        CHECK(err == (c->numbers[key] ? DKV_OK : DKV_ERR_NOT_FOUND));
        w->reads_in_flight += !err;
        listed -= !err;
    }
    world_settle(w);
    CHECK(listed == 0 && w->reads_in_flight == 0);
}

static void cuts_outlast_writes_merges_and_the_horizon(void) {
    for (uint64_t run = 0; run < 1 + check_runs / 20; run++) {
        world *w = new_world(check_seed + run, 65536);
        copy copies[DKV_CUTS_MAX] = {0};
        w->lifetime = 200;
        CHECK(!world_open(w));
        for (unsigned round = 0; round < 24; round++) {
            copy *c = &copies[dkv_rand_below(&w->rand, DKV_CUTS_MAX)];
            if (c->cut) dkv_store_end_cut(w->store, c->cut);
            for (unsigned i = 0; i < 5; i++) CHECK(!world_write(w)); /* not on the disk yet */
            make_copy(w, c);
            world_write_and_settle(w, dkv_rand_below(&w->rand, 600));
            world_move_horizon(w);
            rest(w);
            for (c = copies; c < copies + DKV_CUTS_MAX; c++) {
                if (c->cut) check_copy(w, c);
            }
        }
        for (copy *c = copies; c < copies + DKV_CUTS_MAX; c++) {
            if (c->cut) dkv_store_end_cut(w->store, c->cut);
        }
        rest(w);
        CHECK(world_stats(w).segments < 6);
        world_stop(w, STOP_POWER);
        CHECK(!world_open(w) && world_compare(w) == 0);
    }
}

static void a_search_finds_the_keys_that_only_a_cut_has(void) {
    world *w = new_world(check_seed, 65536);
    CHECK(!world_open(w));
    write_all(w, 200, 1000);
    dkv_cut *cut = dkv_store_cut(w->store);
    write_all(w, 200, 0);
    rest(w);
    dkv_search *search = dkv_store_search(w->store, 0, dkv_slice_of("own:"), 1);
    rest(w);
    CHECK(search && !dkv_search_is_running(search) && !dkv_search_has(search, 0));
    for (unsigned key = 0; key < 200; key++) {
        CHECK(dkv_search_has(search, dkv_hash_key(0, name_of(key)).token));
    }
    dkv_search_release(search);
    dkv_store_end_cut(w->store, cut);
}

static void a_store_that_holds_confirms_nothing(void) {
    for (int mode = DKV_DURABILITY_ALWAYS; mode <= DKV_DURABILITY_INTERVAL; mode++) {
        world *w = new_world(check_seed, 65536);
        w->options.durability = (dkv_durability)mode;
        w->options.interval_ms = mode == DKV_DURABILITY_INTERVAL ? 10 : 0;
        CHECK(!world_open(w));
        world_write_and_settle(w, 10);
        dkv_store_hold(w->store, true);
        CHECK(!world_write(w));
        world_wait(w, w->now_ns + dkv_ns_of_ms(100));
        CHECK(w->n_waiting == 1 && dkv_store_next_timer(w->store) > w->now_ns);
        dkv_store_hold(w->store, false);
        world_settle(w);
        CHECK(w->n_waiting == 0);
    }
}

/* ---- limits ---- */

static void pinned_segments_hold_no_write_up(void) {
    world *w = new_world(check_seed, 2 * MIB);
    CHECK(!world_open(w));
    write_all(w, 24, MIB);
    dkv_cut *cut = dkv_store_cut(w->store);
    write_all(w, 24, 0);
    rest(w);
    CHECK(world_stats(w).log_bytes > 24 * MIB && !dkv_store_admits(w->store, DKV_KIND_VALUE, 1));
    dkv_store_end_cut(w->store, cut);
    CHECK(!dkv_store_admits(w->store, DKV_KIND_VALUE, 1));
    rest(w);
    CHECK(world_stats(w).log_bytes < 4 * MIB);
}

static void a_cut_gives_way_before_the_disk_is_full(void) {
    world *w = new_world(check_seed, 65536);
    dkv_sim_disk_limit(w->disk, 2 * MIB);
    dkv_sim_disk_tell_space(w->disk, true);
    CHECK(!world_open(w));
    write_all(w, 500, 2000);
    dkv_cut *cut = dkv_store_cut(w->store);
    write_all(w, 100, 2000);
    CHECK(!dkv_cut_is_lost(cut));
    for (unsigned i = 0; i < 2; i++) write_all(w, 500, 2000);
    CHECK(dkv_cut_is_lost(cut));
    dkv_store_end_cut(w->store, cut);
}

static void a_cut_takes_at_most_an_eighth_of_the_index(void) {
    world *w = new_world(check_seed, MIB);
    CHECK(!world_open(w));
    dkv_store_limit_index(w->store, MIB);
    write_all(w, 5000, 1);
    dkv_cut *cut = dkv_store_cut(w->store);
    for (unsigned i = 0; i < 10; i++) write_all(w, 1000, 1);
    CHECK(!dkv_cut_is_lost(cut));
    write_all(w, 5000, 1);
    CHECK(dkv_cut_is_lost(cut));
    dkv_store_end_cut(w->store, cut);
}

static void new_keys_cost_a_cut_only_its_sums(void) {
    world *w = new_world(check_seed, MIB);
    dkv_saved_sum sum;
    CHECK(!world_open(w));
    dkv_store_limit_index(w->store, MIB);
    dkv_cut *cut = dkv_store_cut(w->store);
    write_all(w, 1000, 1);
    CHECK(dkv_cut_sum(w->store, cut, 0, UINT64_MAX, &sum) && !sum.count);
    write_all(w, 5000, 1);
    CHECK(!dkv_cut_sum(w->store, cut, 0, UINT64_MAX, &sum) && !dkv_cut_is_lost(cut));
    dkv_store_end_cut(w->store, cut);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(cuts_outlast_writes_merges_and_the_horizon),
    CHECK_TEST(a_search_finds_the_keys_that_only_a_cut_has),
    CHECK_TEST(a_store_that_holds_confirms_nothing),
    CHECK_TEST(pinned_segments_hold_no_write_up),
    CHECK_TEST(a_cut_gives_way_before_the_disk_is_full),
    CHECK_TEST(a_cut_takes_at_most_an_eighth_of_the_index),
    CHECK_TEST(new_keys_cost_a_cut_only_its_sums),
};

CHECK_MAIN(tests)
