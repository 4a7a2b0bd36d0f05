/* Reads while the disk is busy (store/reads.h): a cached record does not wait for the others,
 * and a read that nobody waits for any more does not reach the disk. */
#include "store/reads.h"
#include "store_world.h"

static uint32_t next_key(const world *w, uint32_t key) {
    do key++;
    while (!w->current[key]);
    return key;
}

/* Opens a store that performs one read at a time, and starts a read, whose job is returned. *key is
 * the next key that is stored. */
static dkv_disk_job *begin_busy(uint32_t *key) {
    world *w = world_new(check_seed);
    w->options.read_jobs_max = 1;
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, 500);
    *key = next_key(w, 0);
    world_read(w, *key);
    dkv_disk_job *held = dkv_store_next_job(w->store);
    CHECK(held && held->op == DKV_DISK_READ && !held->only_cached);
    *key = next_key(w, *key);
    return held;
}

/* Returns a job for a record that is in the page cache, or not. */
static void return_job(world *w, dkv_disk_job *job, bool is_cached) {
    bool only_cached = job->only_cached;
    job->only_cached = false; /* or the disk would decide by chance */
    dkv_sim_disk_run(w->disk, job);
    job->only_cached = only_cached;
    if (!is_cached) job->err = DKV_ERR_UNAVAILABLE;
    dkv_store_job_done(w->store, job);
}

static void cached_reads_do_not_wait(void) {
    uint32_t key;
    dkv_disk_job *held = begin_busy(&key);
    world *w = the_world;
    for (; w->reads_in_flight < 10; key = next_key(w, key)) world_read(w, key);
    for (uint64_t left = 10; left > 1; left--) {
        dkv_disk_job *job = dkv_store_next_job(w->store);
        CHECK(job && job->only_cached);
        return_job(w, job, true);
        world_events(w);
        CHECK(w->reads_in_flight == left - 1);
    }
    return_job(w, held, true);
    world_events(w);
    CHECK(w->reads_in_flight == 0);
}

static void other_reads_wait_for_their_turn(void) {
    uint32_t key;
    dkv_disk_job *held = begin_busy(&key);
    world *w = the_world;
    world_read(w, key);
    dkv_disk_job *job = dkv_store_next_job(w->store);
    CHECK(job && job->only_cached);
    return_job(w, job, false);
    CHECK(!dkv_store_next_job(w->store));
    return_job(w, held, true);
    CHECK(dkv_store_next_job(w->store) == job && !job->only_cached);
    return_job(w, job, true);
    world_events(w);
    CHECK(w->reads_in_flight == 0);
}

static bool is_not(void *user, uint64_t cookie) {
    return *(const uint64_t *)user != cookie;
}

static void unwanted_reads_are_dropped(void) {
    uint32_t key;
    dkv_disk_job *held = begin_busy(&key);
    world *w = the_world;
    uint64_t unwanted = WORLD_READ_COOKIE | key;
    dkv_store_set_is_wanted(w->store, is_not, &unwanted);
    world_read(w, key);
    return_job(w, dkv_store_next_job(w->store), false);
    world_read(w, next_key(w, key));
    return_job(w, dkv_store_next_job(w->store), false);
    return_job(w, held, true);
    world_events(w);
    dkv_disk_job *job = dkv_store_next_job(w->store); /* of the last read */
    dkv_store_event event;
    CHECK(job && dkv_store_next_event(w->store, &event));
    CHECK(event.kind == DKV_STORE_READ && event.err == DKV_ERR_CANCELLED);
    CHECK(event.cookie == unwanted && !dkv_store_next_event(w->store, &event));
    return_job(w, job, true);
    CHECK(dkv_store_next_event(w->store, &event) && event.err == DKV_OK);
}

static void queue_read(dkv_reads *reads, dkv_segment *segment, uint32_t len, uint64_t cookie) {
    dkv_read *read;
    uint64_t location = dkv_location_pack((dkv_location){.len_bytes = len});
    CHECK(!dkv_reads_new(reads, segment, location, (dkv_slice){0}, hash_of(0), cookie, &read));
    dkv_reads_queue(reads, read);
}

/* A small read passes them, and one that is cancelled meanwhile gets no job. */
static void few_large_reads_reach_the_disk_at_once(void) {
    enum { LARGE = 1 << 20, FIT = DKV_LARGE_READS_BYTES / LARGE };
    uint64_t unwanted = FIT;
    dkv_segment segment = {0};
    dkv_reads reads = {.jobs_max = DKV_READ_JOBS_MAX, .is_wanted = is_not, .user = &unwanted};
    for (unsigned i = 0; i < FIT + 3; i++) queue_read(&reads, &segment, LARGE, i);
    dkv_disk_job *job = NULL;
    for (unsigned i = 0; i < FIT; i++) CHECK((job = dkv_reads_next_job(&reads)));
    CHECK(!dkv_reads_next_job(&reads));
    queue_read(&reads, &segment, 128, 100);
    const dkv_read *next = (const dkv_read *)dkv_reads_next_job(&reads);
    CHECK(next && next->cookie == 100);
    job->err = DKV_ERR_IO;
    dkv_reads_job_done(&reads, job, 0);
    next = (const dkv_read *)dkv_reads_next_job(&reads);
    CHECK(next && next->cookie == unwanted + 1 && !dkv_reads_next_job(&reads));
    dkv_reads_free(&reads);
}

static const check_test tests[] = {
    CHECK_TEST(cached_reads_do_not_wait),
    CHECK_TEST(other_reads_wait_for_their_turn),
    CHECK_TEST(unwanted_reads_are_dropped),
    CHECK_TEST(few_large_reads_reach_the_disk_at_once),
};

CHECK_MAIN(tests)
