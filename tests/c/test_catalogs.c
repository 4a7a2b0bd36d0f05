/* Catalogs make opening fast and change nothing else: the store opens as if it had scanned its
 * whole log. */
#define WORLD_HAS_DATABASES true

#include "base/plant.h"
#include "store/catalogs.h"
#include "store_world.h"

static world *new_world(uint64_t seed) {
    world_new(seed);
    CHECK(world_open(the_world) == DKV_OK);
    return the_world;
}

/* ---- how much is read ---- */

/* Counts the bytes of segments that are read. */
typedef struct counter {
    dkv_sim_disk *disk;
    uint64_t bytes;
} counter;

static int counting_run(void *user, dkv_disk_job *job) {
    counter *c = user;
    int err = dkv_sim_disk_run(c->disk, job);
    bool counts = job->op == DKV_DISK_READ && job->file.kind == DKV_FILE_SEGMENT;
    if (counts) c->bytes += job->done_bytes;
    return err;
}

/* Opens the store again, and returns how many bytes of its segments it has read. */
static uint64_t reopen(world *w) {
    counter c = {.disk = w->disk};
    CHECK(dkv_store_open(&w->options, counting_run, &c, &w->store, &w->report) == DKV_OK);
    CHECK(w->report.damaged_records == 0 && world_compare(w) == 0);
    world_read_all(w);
    return c.bytes;
}

/* After a crash the store reads only the newest segment, and after a clean stop none. It reads the
 * header of each segment, and perhaps its list of segments, in any case. */
static void most_of_the_log_is_not_read(void) {
    world *w = new_world(check_seed);
    w->max_value = 120000;
    dkv_sim_disk_limit(w->disk, 1u << 30);
    dkv_sim_disk_tell_space(w->disk, true);
    world_write_and_settle(w, 1000);
    world_stop(w, STOP_KILL);
    uint64_t heads = 0;
    for (int i = 0; i < 3; i++) {
        uint64_t bytes = reopen(w);
        dkv_store_stats stats = world_stats(w);
        heads = stats.segments * (DKV_LOG_HEADER_BYTES + 1024u);
        CHECK(stats.log_bytes > 5 * w->options.segment_bytes);
        CHECK(!w->report.clean && bytes <= heads + w->options.segment_bytes);
        world_write_and_settle(w, 10);
        world_stop(w, STOP_KILL);
    }
    reopen(w);
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    CHECK(reopen(w) <= heads && w->report.clean);
}

/* Each segment begins with a list of all segments. The store does not read all these lists, so the
 * time to open does not grow with the square of their number. */
static void few_lists_of_segments_are_read(void) {
    static const uint8_t value[60000];
    world *w = new_world(check_seed);
    char key[16];
    for (uint64_t i = 1; i <= 300; i++) {
        snprintf(key, sizeof key, "other-%u", (unsigned)i);
        dkv_record record = {
            .key = dkv_slice_of(key), .value = {value, sizeof value}, .version = {i, 1}};
        CHECK(dkv_store_apply(w->store, &record, 0, NULL) == DKV_OK);
        w->waiting[0] = 1;
        w->n_waiting++;
        world_settle(w);
    }
    world_stop(w, STOP_KILL);
    counter c = {.disk = w->disk};
    CHECK(dkv_store_open(&w->options, counting_run, &c, &w->store, &w->report) == DKV_OK);
    CHECK(w->report.damaged_records == 0 && world_stats(w).records == 300);
    CHECK(c.bytes < 2 * w->options.segment_bytes + 300 * 2 * DKV_LOG_HEADER_BYTES);
}

/* The last progress that the store has reported. */
typedef struct progress {
    uint64_t calls;
    uint64_t done;
} progress;

static void note_progress(void *user, uint64_t done_bytes, uint64_t all_bytes) {
    progress *p = user;
    CHECK(done_bytes >= p->done && done_bytes <= all_bytes);
    p->done = done_bytes;
    p->calls++;
}

/* While it opens, the store reports how much it has read: with and without catalogs, and with
 * records that were not durable. */
static void opening_reports_progress(void) {
    world *w = new_world(check_seed);
    world_write_and_settle(w, 2000);
    for (int i = 0; i < 4; i++) {
        progress p = {0};
        w->options.progress = note_progress;
        w->options.progress_user = &p;
        world_stop(w, STOP_KILL);
        if (i == 1) world_remove_catalogs(w->disk);
        CHECK(world_open(w) == DKV_OK);
        CHECK(p.calls >= world_stats(w).segments - 1 && p.done > 0);
        if (i < 1) continue;
        world_stop(w, STOP_KILL);
        w->options.progress = NULL;
        w->options.durability = DKV_DURABILITY_INTERVAL;
        w->options.interval_ms = DKV_INTERVAL_MAX_MS;
        CHECK(world_open(w) == DKV_OK);
        world_write_and_settle(w, 100);
    }
}

/* ---- the same result as a scan ---- */

/* Opens the store, and another one on a copy of its disk without catalogs. Both must have the same
 * records. */
static void open_and_compare(world *w) {
    dkv_sim_disk *copy;
    dkv_store *scanned = NULL;
    dkv_store_report report;
    CHECK(dkv_sim_disk_copy(w->disk, &copy) == DKV_OK);
    world_remove_catalogs(copy);
    CHECK(dkv_store_open(&w->options, dkv_sim_disk_run, copy, &scanned, &report) == DKV_OK);
    CHECK(world_open(w) == DKV_OK);
    dkv_store_range all = dkv_store_digest(scanned, 0, UINT64_MAX);
    dkv_store_range ours = dkv_store_digest(w->store, 0, UINT64_MAX);
    dkv_store_stats scanned_stats, stats = world_stats(w);
    dkv_store_stats_get(scanned, &scanned_stats);
    dkv_store_del(scanned);
    dkv_sim_disk_del(copy);
    CHECK(all.records == ours.records && dkv_digest_eq(all.digest, ours.digest));
    CHECK(stats.tombstones == scanned_stats.tombstones);
    CHECK(stats.live_bytes == scanned_stats.live_bytes);
    CHECK(report.damaged_records == 0 && w->report.damaged_records == 0);
    CHECK(report.clean == w->report.clean);
}

/* Writes for a while, and stops at any moment in one of three ways. */
static void write_and_stop(world *w) {
    uint64_t n = dkv_rand_below(&w->rand, 700);
    for (uint64_t i = 0; i < n; i++) {
        int err = world_write(w);
        CHECK(err == DKV_OK || err == DKV_ERR_BUSY);
        for (uint64_t steps = dkv_rand_below(&w->rand, 6); steps > 0; steps--) world_step(w);
    }
    uint64_t how = dkv_rand_below(&w->rand, 3);
    if (how == 0) {
        world_settle(w);
        CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    }
    if (how == 1 && dkv_rand_below(&w->rand, 2)) { /* the kernel wrote the catalogs first */
        dkv_disk_job sync = {.op = DKV_DISK_SYNC_DIR};
        CHECK(dkv_sim_disk_run(w->disk, &sync) == DKV_OK);
        world_each_catalog(w->disk, DKV_DISK_SYNC);
    }
    world_stop(w, how == 1 ? STOP_POWER : STOP_KILL);
}

/* Kills the process or stops the machine while the store opens, at any disk job. */
static void interrupt_opening(world *w) {
    w->crash_in = 1 + dkv_rand_below(&w->rand, 60);
    world_open(w);
    world_stop(w, dkv_rand_below(&w->rand, 2) ? STOP_POWER : STOP_KILL);
}

static void catalogs_change_nothing(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        w->max_value = run % 2 ? 2000 : 20000;
        for (int i = 0; i < 6; i++) {
            write_and_stop(w);
            if (dkv_rand_below(&w->rand, 2)) interrupt_opening(w);
            open_and_compare(w);
            CHECK(world_compare(w) == 0);
            world_read_all(w);
        }
    }
}

/* ---- damage ---- */

/* Damaged and unreadable catalogs only cost a scan. */
static void damaged_catalogs_lose_nothing(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        for (int i = 0; i < 4; i++) {
            write_and_stop(w);
            dkv_sim_disk_write_back(w->disk);
            dkv_disk_file at;
            for (int flips = 0; flips < 3; flips++) {
                if (dkv_sim_disk_choose_byte(w->disk, DKV_FILE_CATALOG, &at)) break;
                CHECK(dkv_sim_disk_flip(w->disk, at, at.size_bytes, (unsigned)run) == DKV_OK);
                uint64_t from = at.size_bytes - at.size_bytes % WORLD_PAGE_BYTES;
                if (flips == 2) dkv_sim_disk_spoil(w->disk, at, from, from + WORLD_PAGE_BYTES);
            }
            open_and_compare(w);
            CHECK(world_compare(w) == 0);
            world_read_all(w);
        }
    }
}

/* If a segment has lost its end, its catalog does not hide that. The store reports it until the
 * node has set facts, even if the process was killed while it opened the store. */
static void notice_lost_end(uint64_t seed) {
    world *w = new_world(seed);
    world_write_and_settle(w, 100 + dkv_rand_below(&w->rand, 600));
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    dkv_disk_file file;
    CHECK(dkv_sim_disk_choose_byte(w->disk, DKV_FILE_SEGMENT, &file) == DKV_OK);
    uint64_t len = dkv_sim_disk_durable(w->disk, file).len;
    dkv_disk_job cut = {.op = DKV_DISK_TRUNCATE, .file = file, .offset = len / 16 * 8};
    CHECK(dkv_sim_disk_run(w->disk, &cut) == DKV_OK);
    w->may_lose = true;
    w->crash_in = 1 + dkv_rand_below(&w->rand, 40);
    if (world_open(w)) {
        world_stop(w, STOP_KILL);
        CHECK(world_open(w) == DKV_OK);
    }
    w->crash_in = 0;
    CHECK(w->report.damaged_records > 0 && !w->report.clean);
    world_compare(w);
    w->may_lose = false; /* every record that the store lists is there */
    world_read_all(w);
    world_set_facts(w);
    world_settle(w);
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK);
    CHECK(w->report.damaged_records == 0 && w->report.clean);
}

static void a_lost_end_is_noticed(void) {
    for (uint64_t run = 0; run < check_runs; run++) notice_lost_end(check_seed * 1000003 + run);
}

/* The older of two versions of a key. The newer one is damaged on the disk, and listed in a
 * catalog. */
#define OLDER 1u

/* Makes a store with such a key, and returns the key. */
static uint32_t damage_newest(world *w) {
    uint32_t key = key_of_write(OLDER);
    uint64_t newer = OLDER + 1;
    w->max_value = 60000;
    while (key_of_write(newer) != key || value_len(w, newer) < 100) newer++;
    w->writes = newer;
    CHECK(world_apply(w, newer) == DKV_OK);
    while (world_stats(w).segments < 2) {
        do w->writes++;
        while (key_of_write(w->writes) == key);
        CHECK(world_apply(w, w->writes) == DKV_OK);
        world_settle(w);
    }
    /* The record comes after the header and a list of one segment. */
    uint32_t at =
        DKV_LOG_HEADER_BYTES + dkv_log_length(&(dkv_record){.value.len = DKV_LOG_PRESENT_BYTES});
    dkv_disk_file file = {.kind = DKV_FILE_SEGMENT, .number = 1};
    CHECK(dkv_sim_disk_flip(w->disk, file, at + 60, 3) == DKV_OK);
    w->may_lose = true;
    return key;
}

/* Stores the older version, and checks that it is still there after a power cut. */
static void store_older(world *w, uint32_t key) {
    dkv_store_entry entry;
    w->current[key] = 0;
    CHECK(world_apply(w, OLDER) == DKV_OK);
    world_settle(w);
    CHECK(w->n_waiting == 0);
    world_stop(w, STOP_POWER);
    CHECK(world_open(w) == DKV_OK);
    CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_OK);
    CHECK(number_of(entry.version) == OLDER);
}

/* A newer version was damaged and given up. Then an older one was stored. The damaged record does
 * not come back from the catalog and replace it. */
static void a_damaged_record_does_not_return(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = new_world(check_seed);
    uint32_t key = damage_newest(w);
    world_read(w, key);
    world_settle(w);
    CHECK(w->damaged_events == 1);
    store_older(w, key);
}

/* The same, if the process is killed while it empties the catalog. */
static void a_kill_does_not_return_it(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        uint32_t key = damage_newest(w);
        world_read(w, key);
        for (uint64_t steps = dkv_rand_below(&w->rand, 12); steps > 0; steps--) world_step(w);
        world_stop(w, STOP_KILL);
        CHECK(world_open(w) == DKV_OK);
        world_read(w, key);
        world_settle(w);
        store_older(w, key);
    }
}

static int fail_catalogs(void *disk, dkv_disk_job *job) {
    if (job->file.kind != DKV_FILE_CATALOG) return dkv_sim_disk_run(disk, job);
    job->err = DKV_ERR_IO;
    return job->err;
}

/* If a catalog cannot be emptied, the store does not stop cleanly, but it stops. */
static void a_catalog_that_fails_ends_the_store(void) {
    world *w = new_world(check_seed);
    uint32_t key = damage_newest(w);
    world_read(w, key);
    while (w->damaged_events == 0) CHECK(world_step(w));
    while (w->n_jobs > 0) {
        dkv_disk_job *job = w->jobs[--w->n_jobs];
        dkv_sim_disk_complete(w->disk, job);
        dkv_store_job_done(w->store, job);
    }
    CHECK(dkv_store_close_clean(w->store, fail_catalogs, w->disk) == DKV_ERR_IO);
}

static const check_test tests[] = {
    CHECK_TEST(most_of_the_log_is_not_read),
    CHECK_TEST(few_lists_of_segments_are_read),
    CHECK_TEST(opening_reports_progress),
    CHECK_SLOW_TEST(catalogs_change_nothing),
    CHECK_SLOW_TEST(damaged_catalogs_lose_nothing),
    CHECK_SLOW_TEST(a_lost_end_is_noticed),
    CHECK_TEST(a_damaged_record_does_not_return),
    CHECK_SLOW_TEST(a_kill_does_not_return_it),
    CHECK_TEST(a_catalog_that_fails_ends_the_store),
};

CHECK_MAIN(tests)
