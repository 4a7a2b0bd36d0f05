/* A search marks every key with its prefix, whatever happens to the key lists, and usually few
 * others. */
#include "base/plant.h"
#include "base/units.h"
#include "store/catalogs.h"
#include "store/search.h"
#include "store_world.h"

#define KEYS 30000u

static uint32_t n_keys; /* in this test */
static uint64_t n_versions;

/* ---- keys ---- */

/* Short and long keys, with extreme bytes, and many that are the beginning of others. Borrows until
 * the next call. */
static dkv_record record_of(uint32_t number) {
    static const char *const stems[] = {"user:", "user", "u", "\xff\xff", "job/", "", "user:2024:"};
    static char text[DKV_KEY_MAX + 1];
    size_t len = number % 97 == 0 ? 100 + number % 900 : 0;
    memset(text, number % 2 ? 0 : 'x', len);
    len += (size_t)snprintf(text + len, 24, "%s%u", stems[number / 3 % 7], number / 21);
    return (dkv_record){.database = (uint8_t)(number % 3 * 7), .key = {(uint8_t *)text, len}};
}

static void write_key(world *w, uint32_t number, dkv_kind kind) {
    static const uint8_t value[40];
    dkv_record record = record_of(number);
    record.kind = kind;
    record.version = version_of(++n_versions);
    if (kind == DKV_KIND_VALUE) record.value = (dkv_slice){value, n_versions % sizeof value};
    int err = dkv_store_apply(w->store, &record, WORLD_FACTS_COOKIE, NULL);
    CHECK(err == DKV_OK || err == DKV_ERR_BUSY || err == DKV_ERR_NO_SPACE);
}

static void write_keys(world *w, uint32_t from, uint32_t to) {
    for (uint32_t i = from; i < to; i++) write_key(w, i, DKV_KIND_VALUE);
}

/* Writes and deletes random keys, and leaves some disk jobs undone. */
static void churn(world *w, uint64_t n) {
    while (n-- > 0) {
        bool deletes = dkv_rand_below(&w->rand, 4) == 0;
        write_key(w, (uint32_t)dkv_rand_below(&w->rand, n_keys),
                  deletes ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE);
        if (n % 16 == 0) world_step(w);
    }
}

static world *new_world(uint64_t seed, uint32_t keys, uint32_t segment_bytes, uint8_t level) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = world_new(seed);
    n_keys = keys;
    w->options.feature_level = level;
    w->options.segment_bytes = segment_bytes;
    CHECK(world_open(w) == DKV_OK);
    return w;
}

static void promise(world *w, uint8_t level) {
    dkv_store_set_features(w->store, (dkv_features){1, 1, level, .founds = false});
    world_set_facts(w);
}

/* Backfill ends, and earlier searches are forgotten. */
static void rest(world *w) {
    world_wait(w, w->now_ns + dkv_ns_of_ms(2 * DKV_SEARCH_KEEP_MS));
}

static void restart(world *w) {
    world_settle(w);
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK);
}

/* ---- searches ---- */

static bool gave_up(const dkv_search *search) {
    return dkv_search_has(search, 0) && dkv_search_has(search, UINT64_MAX);
}

static void finish(world *w, const dkv_search *search) {
    uint64_t events = w->search_events + dkv_search_is_running(search);
    for (unsigned steps = 0; w->search_events < events; steps++) {
        world_step(w);
        CHECK(steps < 1000000);
    }
    CHECK(!dkv_search_is_running(search));
}

/* Compares a search with all keys, and releases it. False if it gave up. */
static bool check_marks(world *w, dkv_search *search, uint8_t database, dkv_slice prefix) {
    uint64_t matching = 0, marked = 0;
    for (uint32_t i = 0; i < n_keys; i++) {
        dkv_record record = record_of(i);
        dkv_store_entry entry;
        if (record.database != database || record.key.len < prefix.len) continue;
        if (!dkv_slice_eq((dkv_slice){record.key.data, prefix.len}, prefix)) continue;
        dkv_key_hash hash = dkv_record_hash(&record);
        matching++;
        if (dkv_store_peek(w->store, hash, &entry) || entry.kind != DKV_KIND_VALUE) continue;
        uint64_t token = hash.token;
        CHECK(dkv_search_has(search, token));
        CHECK(dkv_search_next(search, &token) && token == hash.token);
    }
    bool is_narrow = !gave_up(search);
    for (uint64_t token = 0; is_narrow && dkv_search_next(search, &token);) {
        CHECK(dkv_search_has(search, token) && ++marked <= matching);
        token += UINT64_C(1) << (64 - DKV_SEARCH_BITS);
        if (token == 0) break;
    }
    dkv_search_release(search);
    return is_narrow;
}

static bool finds(world *w, uint8_t database, dkv_slice prefix) {
    dkv_search *search = dkv_store_search(w->store, database, prefix, 1);
    finish(w, search);
    return check_marks(w, search, database, prefix);
}

static bool finds_users(world *w) {
    return finds(w, 7, dkv_slice_of("user:1"));
}

/* Searches for the beginning of a random key, while `writes` go on. */
static bool finds_any(world *w, uint64_t writes) {
    uint8_t text[DKV_KEY_MAX];
    dkv_record record = record_of((uint32_t)dkv_rand_below(&w->rand, n_keys));
    dkv_slice prefix = {text, dkv_rand_below(&w->rand, record.key.len + 1)};
    memcpy(text, record.key.data, prefix.len);
    dkv_search *search = dkv_store_search(w->store, record.database, prefix, 1);
    churn(w, writes);
    finish(w, search);
    return check_marks(w, search, record.database, prefix);
}

/* ---- tests ---- */

static void keys_are_found_at_every_stage(void) {
    world *w = new_world(check_seed, KEYS, 0, 2);
    write_keys(w, 0, 5000);
    CHECK(finds(w, 0, dkv_slice_of("job/"))); /* in no list yet */
    write_keys(w, 5000, 20000);
    CHECK(finds_users(w)); /* in lists that wait */
    world_settle(w);
    CHECK(finds(w, 14, dkv_slice_of("\xff\xff"))); /* in a catalog */
    write_keys(w, 20000, KEYS);
    CHECK(finds_users(w)); /* written after the search */
    restart(w);
    unsigned narrow = 0;
    for (unsigned i = 0; i < 60; i++) narrow += finds_any(w, 0);
    CHECK(narrow >= 20 && finds_users(w) && finds(w, 3, dkv_slice_of("")));
}

static void a_store_in_memory_has_lists(void) {
    world *w = world_new(check_seed);
    n_keys = 5000;
    w->options.feature_level = 2;
    w->options.durability = DKV_DURABILITY_MEMORY;
    CHECK(world_open(w) == DKV_OK);
    churn(w, 20000);
    CHECK(finds_users(w) && world_stats(w).merged_bytes > 0);
}

/* Returns the jobs that the store needs until it is idle. */
static unsigned count_jobs(world *w) {
    unsigned steps = 0;
    while (world_step(w)) steps++;
    return steps / 2;
}

static void a_search_reads_little(void) {
    world *w = new_world(check_seed, KEYS, 0, 2);
    unsigned lists = KEYS / DKV_KEY_LIST_KEYS;
    write_keys(w, 0, KEYS);
    rest(w);
    dkv_search *rare = dkv_store_search(w->store, 0, dkv_slice_of("job/7"), 1);
    CHECK(count_jobs(w) <= 3 * lists && !gave_up(rare));
    CHECK(dkv_store_search(w->store, 0, dkv_slice_of("job/7"), 1) == rare && count_jobs(w) == 0);
    dkv_search *common = dkv_store_search(w->store, 0, dkv_slice_of("u"), 1);
    finish(w, common);
    CHECK(gave_up(common));
    CHECK(!dkv_store_search(w->store, 0, dkv_slice_of(""), 1));
}

/* Writes the keys `stem` + number. */
static void write_stem(world *w, const char *stem, uint32_t from, uint32_t to, dkv_kind kind) {
    char text[32];
    for (uint32_t i = from; i < to; i++) {
        snprintf(text, sizeof text, "%s%u", stem, i);
        dkv_record record = {
            .key = dkv_slice_of(text), .kind = kind, .version = version_of(++n_versions)};
        CHECK(dkv_store_apply(w->store, &record, WORLD_FACTS_COOKIE, NULL) == DKV_OK);
    }
    world_settle(w);
}

static uint32_t count_marks(const dkv_search *search) {
    uint32_t n = 0;
    for (uint64_t token = 0; dkv_search_next(search, &token);) {
        n++;
        token += UINT64_C(1) << (64 - DKV_SEARCH_BITS);
        if (token == 0) break;
    }
    return n;
}

/* The oldest matches live, so that the first lists are no fair sample. */
static void deleted_and_overwritten_keys_do_not_count(void) {
    world *w = new_world(check_seed, 0, 0, 2);
    write_stem(w, "job:", 0, 45000, DKV_KIND_VALUE);
    write_stem(w, "job:", 5000, 45000, DKV_KIND_TOMBSTONE);
    write_stem(w, "user:", 0, 40000, DKV_KIND_VALUE);
    for (unsigned i = 0; i < 10; i++) write_stem(w, "session:", 0, 5000, DKV_KIND_VALUE);
    for (unsigned i = 0; i < 2; i++) {
        dkv_search *search = dkv_store_search(w->store, 0, dkv_slice_of(i ? "job:" : "sess"), 1);
        finish(w, search);
        CHECK(count_marks(search) <= 5000 && count_marks(search) > 4900);
        dkv_search_release(search);
    }
}

static void a_search_ends_early_if_it_would_save_little(void) {
    world *w = new_world(check_seed, 0, 0, 2);
    write_stem(w, "user:", 0, 80000, DKV_KIND_VALUE);
    rest(w);
    dkv_search *search = dkv_store_search(w->store, 0, dkv_slice_of("user:"), 1);
    unsigned jobs = 0;
    while (dkv_search_is_running(search)) jobs += count_jobs(w); /* it rests in between */
    CHECK(jobs < 80 && gave_up(search));                         /* of 625 blocks */
    dkv_search_release(search);
    dkv_store_forget(w->store, 0, UINT64_MAX, 79990); /* ten reads are cheaper than the lists */
    search = dkv_store_search(w->store, 0, dkv_slice_of("user"), 1);
    finish(w, search);
    CHECK(gave_up(search));
}

static void only_unused_searches_make_room(void) {
    world *w = new_world(check_seed, 3000, 0, 2);
    dkv_search *held[DKV_SEARCHES_MAX];
    write_keys(w, 0, n_keys);
    for (uint8_t i = 0; i < DKV_SEARCHES_MAX; i++) {
        held[i] = dkv_store_search(w->store, i, dkv_slice_of("user"), 1);
    }
    rest(w);
    CHECK(!finds_users(w));
    CHECK(check_marks(w, held[7], 7, dkv_slice_of("user")) && finds_users(w));
    CHECK(check_marks(w, held[0], 0, dkv_slice_of("user")));
}

static void old_records_get_lists(void) {
    for (uint32_t segment_bytes = 0; segment_bytes <= 65536; segment_bytes += 65536) {
        world *w = new_world(check_seed, 20000, segment_bytes, 0);
        write_keys(w, 0, 10000);
        restart(w);
        CHECK(!finds_users(w));
        promise(w, 2);
        write_keys(w, 10000, n_keys);
        CHECK(!finds_users(w));
        rest(w);
        CHECK(finds_users(w));
        restart(w);
        CHECK(finds_users(w));
    }
}

static void a_run_from_before_the_promise_gets_a_list(void) {
    world *w = new_world(check_seed, 3000, 0, 0);
    write_keys(w, 0, 2000);
    promise(w, 2);
    write_keys(w, 2000, n_keys);
    rest(w);
    CHECK(finds_users(w));
}

/* The last byte of the first catalog is in the last block of its list, with the keys of database 14
 * that begin with 0xff. */
static void a_damaged_list_is_replaced(void) {
    world *w = new_world(check_seed, 3000, 0, 2);
    dkv_slice prefix = dkv_slice_of("\xff");
    dkv_disk_file files[8];
    write_keys(w, 0, n_keys);
    restart(w);
    dkv_sim_disk_write_back(w->disk);
    for (uint32_t i = world_list(w, files, 8); i-- > 0;) {
        if (files[i].kind != DKV_FILE_CATALOG) continue;
        CHECK(dkv_sim_disk_flip(w->disk, files[i], files[i].size_bytes - 1, 0) == DKV_OK);
    }
    restart(w);
    CHECK(!finds(w, 14, prefix));
    rest(w);
    CHECK(finds(w, 14, prefix));
    restart(w);
    CHECK(finds(w, 14, prefix));
}

/* The listing must come to the damaged record, so that it turns to another replica. */
static void a_damaged_record_is_not_left_out(void) {
    world *w = new_world(check_seed, 1, 0, 0);
    dkv_disk_file segment = {.kind = DKV_FILE_SEGMENT, .number = 1};
    write_keys(w, 0, 1);
    restart(w);
    CHECK(dkv_sim_disk_flip(w->disk, segment, world_stats(w).log_bytes - 20, 0) == DKV_OK);
    promise(w, 2);
    rest(w);
    CHECK(!finds(w, 0, dkv_slice_of("x")));
}

static void lists_return_when_there_is_space_again(void) {
    world *w = new_world(check_seed, 3000, 65536, 2);
    dkv_sim_disk_tell_space(w->disk, true);
    write_keys(w, 0, n_keys);
    dkv_sim_disk_limit(w->disk, world_stats(w).log_bytes + 3 * 65536);
    dkv_store_retry(w->store);
    rest(w);
    CHECK(world_stats(w).full);
    CHECK(!finds_users(w));
    dkv_sim_disk_limit(w->disk, 1u << 30);
    dkv_store_retry(w->store);
    rest(w);
    CHECK(finds_users(w));
}

static void damage_catalog(world *w) {
    dkv_disk_file at;
    dkv_sim_disk_write_back(w->disk);
    if (dkv_sim_disk_choose_byte(w->disk, DKV_FILE_CATALOG, &at)) return;
    CHECK(dkv_sim_disk_flip(w->disk, at, at.size_bytes, 3) == DKV_OK);
}

static void crash(world *w, bool loses_catalogs) {
    world_stop(w, dkv_rand_below(&w->rand, 2) ? STOP_KILL : STOP_POWER);
    if (loses_catalogs) world_remove_catalogs(w->disk);
    CHECK(world_open(w) == DKV_OK);
}

/* With merges, crashes, damaged and lost catalogs, and promises that are withdrawn. */
static void no_key_is_hidden(void) {
    for (uint64_t run = 0; run < check_runs / 4; run++) {
        world *w = new_world(check_seed * 1000003 + run, 1500, 65536, run % 2 ? 2 : 0);
        for (unsigned i = 0; i < 16; i++) {
            uint64_t choice = dkv_rand_below(&w->rand, 8);
            churn(w, dkv_rand_below(&w->rand, 800));
            if (choice == 0) restart(w);
            if (choice == 1 || choice == 2) crash(w, choice == 2);
            if (choice == 3) damage_catalog(w);
            if (choice == 4) promise(w, dkv_rand_below(&w->rand, 4) ? 2 : 1);
            finds_any(w, i % 2 * 400);
        }
        promise(w, 2);
        bool is_narrow = false;
        for (unsigned i = 0; i < 6 && !is_narrow; i++) { /* each may find one damaged list */
            rest(w);
            is_narrow = finds_users(w);
        }
        CHECK(is_narrow);
    }
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(keys_are_found_at_every_stage),
    CHECK_TEST(a_store_in_memory_has_lists),
    CHECK_TEST(a_search_reads_little),
    CHECK_TEST(deleted_and_overwritten_keys_do_not_count),
    CHECK_TEST(a_search_ends_early_if_it_would_save_little),
    CHECK_TEST(only_unused_searches_make_room),
    CHECK_TEST(old_records_get_lists),
    CHECK_TEST(a_run_from_before_the_promise_gets_a_list),
    CHECK_TEST(a_damaged_list_is_replaced),
    CHECK_TEST(a_damaged_record_is_not_left_out),
    CHECK_TEST(lists_return_when_there_is_space_again),
    CHECK_SLOW_TEST(no_key_is_hidden),
};

CHECK_MAIN(tests)
