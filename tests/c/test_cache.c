/* The cache of recently read records, alone and in a store. */
#include "store/cache.h"

#include "store_world.h"

#define RING_BYTES (4 * DKV_CACHE_RECORD_MAX)
#define IDS 4096u

/* ---- alone ---- */

static uint64_t id_of(uint32_t n) {
    return dkv_cache_id(1 + n % 3, 8 * n);
}

static uint32_t len_of(uint32_t n) {
    uint32_t max = n % 16 ? 300 : DKV_CACHE_RECORD_MAX;
    return 1 + (uint32_t)(mix(n, 1) % max);
}

static bool has(const dkv_cache *cache, uint32_t n) {
    static uint8_t expected[DKV_CACHE_RECORD_MAX];
    const uint8_t *record = dkv_cache_get(cache, mix(n, 2), id_of(n));
    if (!record) return false;
    fill_value(n, expected, len_of(n));
    CHECK(memcmp(record, expected, len_of(n)) == 0);
    return true;
}

static void add(dkv_cache *cache, uint32_t n) {
    static uint8_t record[DKV_CACHE_RECORD_MAX];
    fill_value(n, record, len_of(n));
    dkv_cache_add(cache, mix(n, 2), id_of(n), record, len_of(n));
}

/* The cache returns exactly the bytes that were added. It always has the newest record, and many
 * older ones. */
static void returns_what_was_added(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed * 1000003 + run};
        dkv_cache cache;
        uint64_t found = 0;
        CHECK(dkv_cache_init(&cache, RING_BYTES + dkv_rand_below(&rand, 1000)) == DKV_OK);
        for (uint32_t i = 0; i < 500; i++) {
            uint32_t n = (uint32_t)dkv_rand_below(&rand, IDS);
            add(&cache, n);
            CHECK(has(&cache, n));
            found += has(&cache, (uint32_t)dkv_rand_below(&rand, IDS));
        }
        CHECK(found > 0);
        dkv_cache_free(&cache);
    }
}

/* A record is gone when as many bytes as the ring has were added after its start. */
static void oldest_record_is_overwritten(void) {
    dkv_cache cache;
    CHECK(dkv_cache_init(&cache, RING_BYTES) == DKV_OK);
    static uint8_t record[DKV_CACHE_RECORD_MAX];
    for (uint32_t i = 0; i < 4; i++) {
        dkv_cache_add(&cache, i, dkv_cache_id(1, i), record, DKV_CACHE_RECORD_MAX);
    }
    for (uint32_t i = 0; i < 4; i++) CHECK(dkv_cache_get(&cache, i, dkv_cache_id(1, i)));
    dkv_cache_add(&cache, 0, dkv_cache_id(2, 0), record, 1);
    CHECK(!dkv_cache_get(&cache, 0, dkv_cache_id(1, 0)));
    CHECK(dkv_cache_get(&cache, 1, dkv_cache_id(1, 1)));
    dkv_cache_free(&cache);
}

/* A cache that is too small stores nothing, and no cache stores large records. */
static void large_records_are_not_cached(void) {
    dkv_cache cache;
    static uint8_t record[DKV_CACHE_RECORD_MAX + 1];
    CHECK(dkv_cache_init(&cache, 2 * DKV_CACHE_RECORD_MAX - 1) == DKV_OK);
    dkv_cache_add(&cache, 8, dkv_cache_id(1, 8), record, 8);
    CHECK(!dkv_cache_get(&cache, 8, dkv_cache_id(1, 8)));
    dkv_cache_free(&cache);
    CHECK(dkv_cache_init(&cache, RING_BYTES) == DKV_OK);
    dkv_cache_add(&cache, 8, dkv_cache_id(1, 8), record, sizeof record);
    CHECK(!dkv_cache_get(&cache, 8, dkv_cache_id(1, 8)));
    dkv_cache_free(&cache);
}

/* ---- in a store ---- */

/* Reopens the store, so that no record is left in memory. */
static world *filled_world(size_t cache_bytes) {
    world *w = world_new(check_seed);
    w->options.cache_bytes = cache_bytes;
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, 300);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK && world_compare(w) == 0);
    return w;
}

/* A second read of a record does not need the disk. Without a cache, it does. */
static void second_read_needs_no_disk(void) {
    world *w = filled_world(1 << 20);
    world_read_all(w);
    dkv_sim_disk_fail_reads(w->disk, UINT32_MAX);
    world_read_all(w); /* checks that every read succeeds */
    w = filled_world(0);
    world_read_all(w);
    dkv_sim_disk_fail_reads(w->disk, UINT32_MAX);
    w->may_lose = true;
    world_read(w, key_of_write(w->writes));
    CHECK(dkv_store_next_job(w->store));
}

/* After an overwrite or a merge, a read returns the newest record. */
static void newest_record_is_read(void) {
    world *w = filled_world(1 << 20);
    for (int round = 0; round < 20; round++) {
        world_read_all(w);
        world_write_and_settle(w, 200);
    }
    world_read_all(w);
    CHECK(world_stats(w).merged_bytes > 0);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(returns_what_was_added),  CHECK_TEST(oldest_record_is_overwritten),
    CHECK_TEST(large_records_are_not_cached), CHECK_TEST(second_read_needs_no_disk),
    CHECK_TEST(newest_record_is_read),
};
CHECK_MAIN(tests)
