/* The store on a full simulated disk: merge does not loop without progress, and it frees what it
 * can without extra space. */
#include "base/plant.h"
#include "base/units.h"
#include "store/store_impl.h"
#include "store/usage.h"
#include "store_world.h"

static world *new_world(uint64_t seed) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world_new(seed);
    CHECK(world_open(the_world) == DKV_OK);
    return the_world;
}

static void take_events(world *w) {
    dkv_store_event event;
    while (dkv_store_next_event(w->store, &event)) {
        CHECK(event.kind == DKV_STORE_DURABLE);
        CHECK(event.err == DKV_OK || event.err == DKV_ERR_NO_SPACE);
        w->n_refused += event.err != DKV_OK;
    }
}

/* Performs at most `most` jobs. Returns the number of bytes that merge has read. */
static uint64_t run_jobs(world *w, uint64_t most) {
    uint64_t read_bytes = 0;
    dkv_disk_job *job;
    while (most-- > 0 && (job = dkv_store_next_job(w->store))) {
        if (job->op == DKV_DISK_READ) read_bytes += job->len_bytes;
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
        take_events(w);
    }
    return read_bytes;
}

/* Performs jobs until there are none. Returns the number of bytes that merge has read. */
static uint64_t settle_counting_reads(world *w) {
    uint64_t read_bytes = run_jobs(w, 10000);
    CHECK(!dkv_store_next_job(w->store));
    return read_bytes;
}

/* Writes 2 KB to one key or, for every 20th number, to a new key that stays alive. */
static int churn(world *w, uint64_t number, uint64_t hlc) {
    static const uint8_t value[2000];
    char text[32];
    snprintf(text, sizeof text, number % 20 ? "churned" : "kept-%" PRIu64, number);
    dkv_record record = {
        .key = dkv_slice_of(text), .value = {value, sizeof value}, .version = {hlc, 1}};
    return dkv_store_apply(w->store, &record, number, NULL);
}

/* Performs all jobs, but does not return merge's read to the store. Returns that job. */
static dkv_disk_job *settle_without_merge(world *w, dkv_disk_job *held) {
    dkv_disk_job *job;
    while ((job = dkv_store_next_job(w->store))) {
        CHECK(job->op != DKV_DISK_READ || !held);
        dkv_sim_disk_run(w->disk, job);
        if (job->op == DKV_DISK_READ) held = job;
        if (job->op != DKV_DISK_READ) dkv_store_job_done(w->store, job);
    }
    take_events(w);
    return held;
}

static int delete_kept(world *w, uint64_t number, uint64_t hlc) {
    char text[32];
    snprintf(text, sizeof text, "kept-%" PRIu64, number);
    dkv_record record = {
        .key = dkv_slice_of(text), .version = {hlc, 1}, .kind = DKV_KIND_TOMBSTONE};
    return dkv_store_apply(w->store, &record, hlc, NULL);
}

static int admits_value(const world *w) {
    return dkv_store_admits(w->store, DKV_KIND_VALUE, 0);
}

/* If the disk reports its free space, new values are refused before it is completely full.
 * Deletions are still accepted, and they free space. */
static void deletions_free_a_full_disk(void) {
    world *w = new_world(check_seed);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    uint64_t number = 0;
    while (admits_value(w) == DKV_OK) {
        number += 20;
        CHECK(number < 40000 && churn(w, number, number) == DKV_OK);
        settle_counting_reads(w);
    }
    CHECK(admits_value(w) == DKV_ERR_NO_SPACE && world_stats(w).full && w->n_refused == 0);
    CHECK(dkv_store_admits(w->store, DKV_KIND_TOMBSTONE, 0) == DKV_OK);
    for (uint64_t kept = 20; kept <= number; kept += 20) {
        CHECK(delete_kept(w, kept, number + kept) == DKV_OK);
        settle_counting_reads(w);
    }
    CHECK(admits_value(w) == DKV_OK && world_stats(w).log_bytes < 1 << 20);
}

/* A read sends a record again to await its sync. That adds nothing to the log. */
static void only_new_records_need_room(void) {
    world *w = new_world(check_seed);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 1u << 30);
    dkv_space_ask(&w->store->space);
    settle_counting_reads(w);
    uint64_t hlc = 0;
    int err;
    while (!(err = churn(w, 1, hlc + 1))) hlc++;
    CHECK(err == DKV_ERR_BUSY && churn(w, 1, hlc) == DKV_OK);
    dkv_space_use(&w->store->space, 1u << 30);
    CHECK(churn(w, 1, hlc + 1) == DKV_ERR_NO_SPACE && churn(w, 1, hlc) == DKV_OK);
    CHECK(churn(w, 1, hlc - 1) == DKV_OK); /* a write has overtaken the read */
    settle_counting_reads(w);
    CHECK(w->n_refused == 0 && w->store->append.waiters_len == 0);
}

/* Copied segments stay until the next sync. Meanwhile, merge must not take the room that it is
 * making, from the caches or from other databases. */
static void merging_for_caches_takes_no_room(void) {
    world *w = world_new(check_seed);
    w->options.durability = DKV_DURABILITY_INTERVAL;
    w->options.interval_ms = 1000;
    w->options.boot_id = 1;
    CHECK(world_open(w) == DKV_OK);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    const dkv_space *space = &w->store->space;
    uint64_t number = 0, margin = space->unit_bytes / 2;
    while (!dkv_space_is_low(space, w->store->append.appended + margin, DKV_SPACE_CACHE_AT_ONCE)) {
        number += 20;
        CHECK(churn(w, number, number) == DKV_OK);
        dkv_store_tick(w->store, w->now_ns += 1000 * DKV_NS_PER_MS);
        settle_counting_reads(w);
    }
    for (uint64_t kept = 20; kept <= number; kept += 60)
        CHECK(delete_kept(w, kept, number + kept) == DKV_OK);
    dkv_store_set_has_caches(w->store, true);
    for (int step = 0; dkv_store_disk_for_caches(w->store, 0); step++) {
        CHECK(step < 10000 && dkv_store_disk_for_caches(w->store, 0) == DKV_CACHES_SHRINK);
        dkv_store_tick(w->store, w->now_ns += DKV_NS_PER_MS);
        run_jobs(w, 1);
    }
    CHECK(world_stats(w).merged_bytes > 0);
}

/* While the disk stays almost full, the store does not search all segments each time that it is
 * asked for a job. It still searches after some time, because something may have changed. */
static void merge_searches_rarely(void) {
    world *w = new_world(check_seed);
    const dkv_merge *merge = &w->store->merge;
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    for (uint64_t number = 20; admits_value(w) == DKV_OK; number += 20) {
        CHECK(churn(w, number, number) == DKV_OK);
        settle_counting_reads(w);
    }
    int searches = 0;
    for (int call = 0; call < 1000; call++) {
        int64_t last_ns = merge->search_ns;
        w->now_ns += 20000;
        dkv_store_tick(w->store, w->now_ns);
        CHECK(!dkv_store_next_job(w->store));
        searches += merge->search_ns != last_ns;
    }
    CHECK(searches >= 1 && searches <= 3);
}

/* Writes that were started before the store noticed the lack of space are still accepted, up to
 * half a unit of space.h, because other nodes may already have stored them. */
static void started_writes_are_accepted(void) {
    world *w = new_world(check_seed);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    uint64_t number = 0, late = 0;
    int err = DKV_OK;
    while (!err) {
        number += 20;
        late += admits_value(w) != DKV_OK;
        err = churn(w, number, number);
        settle_counting_reads(w);
    }
    CHECK(err == DKV_ERR_NO_SPACE);
    CHECK(late > 8 && late < 24); /* 2 KB each: about half of 72 KiB */
}

/* Merge has the space that it needs to free more: a disk full of dead records does not stay
 * full. */
static void merge_frees_a_full_disk(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *held = NULL;
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    for (uint64_t number = 1; admits_value(w) == DKV_OK; number++) {
        CHECK(number < 20000 && churn(w, number, number) == DKV_OK);
        held = settle_without_merge(w, held);
    }
    CHECK(held && admits_value(w) == DKV_ERR_NO_SPACE);
    uint64_t log_bytes = world_stats(w).log_bytes;
    dkv_store_job_done(w->store, held);
    settle_counting_reads(w);
    CHECK(admits_value(w) == DKV_OK && world_stats(w).log_bytes < log_bytes);
}

/* Writes values until even those that have started elsewhere are refused. Returns the number of the
 * last one. */
static uint64_t fill_to_the_end(world *w) {
    uint64_t number = 0;
    int err = DKV_OK;
    while (!err) {
        number += 20;
        CHECK(number < 200000);
        err = churn(w, number, number);
        settle_counting_reads(w);
    }
    CHECK(err == DKV_ERR_NO_SPACE);
    return number - 20;
}

static void reopen(world *w, stop_kind kind) {
    world_stop(w, kind);
    CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
}

/* Deletes one key in eight, then the next eighth, and so on, so that all segments empty slowly. The
 * process is killed again and again meanwhile. Every deletion is accepted at the latest when merge
 * has done what it can. */
static void deletions_free_a_full_disk_despite_crashes(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed + run);
        dkv_sim_disk_tell_space(w->disk, true);
        dkv_sim_disk_limit(w->disk, 2 << 20);
        uint64_t last = fill_to_the_end(w), hlc = last;
        reopen(w, run % 2 ? STOP_KILL : STOP_POWER);
        for (uint64_t part = 0; part < 7; part++) {
            for (uint64_t kept = 20 * (part + 1); kept <= last; kept += 160) {
                if (dkv_store_admits(w->store, DKV_KIND_TOMBSTONE, 0)) settle_counting_reads(w);
                CHECK(delete_kept(w, kept, ++hlc) == DKV_OK);
                run_jobs(w, dkv_rand_below(&w->rand, 8));
                if (dkv_rand_below(&w->rand, 200) == 0) reopen(w, STOP_KILL);
            }
        }
        settle_counting_reads(w);
        CHECK(admits_value(w) == DKV_OK && w->n_refused == 0);
    }
}

/* On a disk that holds only a few segments, most of the dead records may be in the segment that is
 * still being written. */
static void deletions_free_a_small_disk(void) {
    world *w = new_world(check_seed);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk) + 6 * w->options.segment_bytes);
    uint64_t last = fill_to_the_end(w);
    CHECK(last > 20 * 30);
    for (uint64_t kept = 20; kept <= last; kept += 20) {
        CHECK(delete_kept(w, kept, last + kept) == DKV_OK);
        settle_counting_reads(w);
    }
    CHECK(admits_value(w) == DKV_OK && world_stats(w).log_bytes < w->options.segment_bytes);
}

/* Sets the options of the store and opens it again. */
static void reopen_with(world *w, uint32_t segment_bytes, uint32_t segments_max) {
    w->options.segment_bytes = segment_bytes;
    w->options.segments_max = segments_max;
    reopen(w, STOP_KILL);
}

/* The log cannot have any number of segments. When there are almost too many, it is as if the disk
 * were full: deletions free it, even if the process is killed again and again. */
static void deletions_free_a_log_with_too_many_segments(void) {
    world *w = new_world(check_seed);
    reopen_with(w, w->options.segment_bytes, 300);
    uint64_t last = fill_to_the_end(w), hlc = last;
    CHECK(world_stats(w).segments > 40 && world_stats(w).segments < 100);
    CHECK(admits_value(w) == DKV_ERR_NO_SPACE && world_stats(w).full && w->n_refused == 0);
    for (uint64_t kept = 20; kept <= last; kept += 20) {
        if (dkv_store_admits(w->store, DKV_KIND_TOMBSTONE, 0)) settle_counting_reads(w);
        CHECK(delete_kept(w, kept, ++hlc) == DKV_OK);
        run_jobs(w, 2);
        if (kept % 200 == 0) reopen(w, STOP_KILL);
    }
    settle_counting_reads(w);
    CHECK(admits_value(w) == DKV_OK);
}

/* Lets merge read until nothing is worth it. Returns the number of bytes that it has copied. */
static uint64_t merge_all(world *w) {
    static dkv_hlc horizon;
    set_horizon(w->store, ++horizon);
    world_wait(w, w->now_ns + 20000000000LL);
    return world_stats(w).merged_bytes;
}

/* If the log has many small segments, a larger size of new ones helps: merge unites the old ones,
 * and stops when it has done so. */
static void small_segments_are_united(void) {
    world *w = new_world(check_seed);
    reopen_with(w, w->options.segment_bytes, 300);
    fill_to_the_end(w);
    dkv_store_stats before = world_stats(w);
    reopen_with(w, 1 << 20, 300);
    uint64_t merged_bytes = merge_all(w);
    CHECK(admits_value(w) == DKV_OK && world_stats(w).segments < before.segments / 8);
    CHECK(merged_bytes < 2 * before.log_bytes && merge_all(w) == merged_bytes);
}

/* The size of new segments was lowered. On a full disk, the old ones can still be merged. */
static void deletions_free_old_large_segments(void) {
    world *w = new_world(check_seed);
    reopen_with(w, 9 << 18, 0);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 18 << 20);
    uint64_t last = fill_to_the_end(w);
    reopen_with(w, 1 << 16, 0);
    for (uint64_t more = last + 20; !churn(w, more, more); more += 20) settle_counting_reads(w);
    for (uint64_t kept = 20; kept <= last; kept += kept % 80 == 60 ? 40 : 20) { /* not each 4th */
        CHECK(delete_kept(w, kept, 2 * last + kept) == DKV_OK);
        settle_counting_reads(w);
    }
    CHECK(admits_value(w) == DKV_OK);
}

/* A full store stops cleanly and starts again. If its index does not fit on the disk, the next
 * start finds the space that it needs to scan the log. */
static void full_store_stops_and_starts(void) {
    for (uint64_t room_bytes = 0; room_bytes < 60000; room_bytes += 6000) {
        world *w = new_world(check_seed);
        dkv_sim_disk_tell_space(w->disk, true);
        dkv_sim_disk_limit(w->disk, 2 << 20);
        fill_to_the_end(w);
        uint64_t records = world_stats(w).records;
        /* Other programs take most of the last space. */
        if (room_bytes) dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk) + room_bytes);
        int err = dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk);
        CHECK(err == DKV_OK || (err == DKV_ERR_NO_SPACE && room_bytes));
        world_stop(w, STOP_KILL);
        CHECK(world_open(w) == DKV_OK && w->report.clean == !err);
        CHECK(world_stats(w).records == records && w->report.damaged_records == 0);
    }
}

static uint32_t count_files(world *w) {
    static dkv_disk_file files[DKV_DISK_FILES_MAX];
    dkv_disk_job list = {
        .op = DKV_DISK_LIST, .len_bytes = DKV_DISK_FILES_MAX, .data = (uint8_t *)files};
    CHECK(dkv_sim_disk_run(w->disk, &list) == DKV_OK);
    return list.done_bytes;
}

static void leave_no_byte(world *w) {
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk));
}

/* It starts any number of times, leaves no files behind, and writes again when there is room. */
static void killed_store_starts_without_a_free_byte(void) {
    for (uint64_t run = 0; run < 20; run++) {
        world *w = new_world(check_seed + run);
        dkv_sim_disk_tell_space(w->disk, run % 2);
        world_write_and_settle(w, 5 * run);
        for (int i = 0; i < 5; i++) CHECK(world_write(w) == DKV_OK);
        for (uint64_t steps = dkv_rand_below(&w->rand, 8); steps > 0; steps--) world_step(w);
        world_stop(w, STOP_KILL);
        uint32_t files = count_files(w);
        dkv_position told = {0};
        for (int i = 0; i < 4; i++) {
            if (i == 2) CHECK(!dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk));
            if (i) world_stop(w, STOP_POWER);
            leave_no_byte(w);
            CHECK(world_open(w) == DKV_OK && !w->report.damaged_records && !world_compare(w));
            CHECK(count_files(w) <= files && dkv_store_has_reached(w->store, told));
            told = dkv_store_position(w->store);
        }
        world_read_all(w);
        dkv_sim_disk_limit(w->disk, 0);
        dkv_store_retry(w->store);
        world_settle(w);
        world_write_and_settle(w, 20);
        reopen(w, STOP_POWER);
        CHECK(world_compare(w) == 0);
    }
}

/* A full disk may take the file of a new segment, but none of its bytes. */
static void empty_last_segment_is_no_damage(void) {
    world *w = new_world(check_seed);
    CHECK(churn(w, 20, 1) == DKV_OK);
    settle_counting_reads(w);
    world_stop(w, STOP_KILL);
    dkv_disk_job create = {.op = DKV_DISK_CREATE, .file = {DKV_FILE_SEGMENT, .number = 2}};
    CHECK(!dkv_sim_disk_run(w->disk, &create));
    leave_no_byte(w);
    CHECK(!world_open(w) && !dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk));
    reopen(w, STOP_POWER);
    CHECK(w->report.records == 1);
}

/* The last segment has no live record, and the disk has no room for the next one. Without that
 * segment, peers would take the log for an old copy. */
static void full_store_keeps_its_tiny_last_segment(void) {
    world *w = new_world(check_seed);
    for (uint64_t hlc = 1; hlc <= 2; hlc++) {
        CHECK(churn(w, 20, hlc) == DKV_OK);
        CHECK(dkv_append_open_next(&w->store->append) == DKV_OK);
    }
    settle_counting_reads(w); /* segment 3 notes the removal of segment 1 */
    dkv_sim_disk_limit(w->disk, 1);
    reopen(w, STOP_KILL);
    settle_counting_reads(w);
    dkv_position told = dkv_store_position(w->store);
    CHECK(w->store->append.full && told.end >> 32 == 3);
    dkv_sim_disk_limit(w->disk, 0);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK && dkv_store_has_reached(w->store, told));
    CHECK(w->report.damaged_records == 0);
}

/* Values of other keys have used up an overdraft, and the pages that caused it are gone. */
static void overdrawn_store_takes_deletions_after_a_restart(void) {
    world *w = new_world(check_seed);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 2 << 20);
    uint64_t last = 0;
    while (churn(w, last + 20, last + 20) == DKV_OK) {
        last += 20;
        settle_counting_reads(w);
        dkv_space_overdraw(&w->store->space, w->store->append.appended);
    }
    reopen(w, STOP_KILL);
    for (uint64_t kept = 20; kept <= last; kept += 40) {
        CHECK(dkv_store_admits(w->store, DKV_KIND_TOMBSTONE, 0) == DKV_OK);
        CHECK(delete_kept(w, kept, last + kept) == DKV_OK);
        settle_counting_reads(w);
    }
    CHECK(admits_value(w) == DKV_OK);
}

/* After a failed sync, the tail is only in the page cache. What a start has shown must stay. */
static void kept_tail_survives_a_power_cut(void) {
    world *w = new_world(check_seed);
    CHECK(churn(w, 20, 1) == DKV_OK);
    settle_counting_reads(w);
    CHECK(churn(w, 40, 2) == DKV_OK);
    dkv_sim_disk_fail_syncs(w->disk, 1);
    for (dkv_disk_job *job; (job = dkv_store_next_job(w->store));) {
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
    }
    leave_no_byte(w);
    reopen(w, STOP_KILL);
    CHECK(w->report.records == 2);
    reopen(w, STOP_POWER);
    CHECK(w->report.records == 2);
}

/* Records behind a gap have to be copied. The failed attempts leave no files, and lose nothing. */
static void torn_tail_needs_space(void) {
    world *w = new_world(check_seed);
    for (uint64_t i = 1; i <= 3; i++) CHECK(churn(w, 20 * i, i) == DKV_OK);
    settle_counting_reads(w);
    world_stop(w, STOP_KILL);
    CHECK(!dkv_sim_disk_flip(w->disk, (dkv_disk_file){DKV_FILE_SEGMENT, .number = 1}, 3000, 0));
    uint64_t bytes = dkv_sim_disk_bytes(w->disk);
    uint32_t files = count_files(w);
    leave_no_byte(w);
    for (int i = 0; i < 5; i++) {
        CHECK(world_open(w) == DKV_ERR_NO_SPACE);
        dkv_sim_disk_kill(w->disk);
        CHECK(count_files(w) == files && dkv_sim_disk_bytes(w->disk) == bytes);
    }
    dkv_sim_disk_limit(w->disk, 0);
    CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0 && w->report.records == 2);
}

/* In a long log, the deletions that fit into the reserve leave very little dead in each segment. */
static void merge_frees_anything_before_deletions_stop(void) {
    world *w = new_world(check_seed);
    reopen_with(w, 1 << 20, 0);
    dkv_sim_disk_tell_space(w->disk, true);
    dkv_sim_disk_limit(w->disk, 6 << 20);
    CHECK(delete_kept(w, 20, fill_to_the_end(w)) == DKV_OK);
    settle_counting_reads(w);
    CHECK(merge_all(w) > 0);
}

/* While the disk is full, merge does not read records that it cannot copy, however far behind it is
 * and whatever is retried. With space it catches up. */
static void merge_waits_for_space(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *held = NULL;
    for (uint64_t number = 1; churn(w, number, number) == DKV_OK; number++) {
        CHECK(number < 20000);
        held = settle_without_merge(w, held);
    }
    CHECK(held && dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_ERR_BUSY);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk));
    dkv_store_job_done(w->store, held);
    uint64_t read_bytes = 0, log_bytes = world_stats(w).log_bytes;
    for (int i = 0; i < 100; i++) {
        read_bytes += settle_counting_reads(w);
        CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_ERR_NO_SPACE);
        dkv_store_retry(w->store);
    }
    CHECK(read_bytes <= 2 * 65536);
    dkv_sim_disk_limit(w->disk, 0);
    dkv_store_retry(w->store);
    settle_counting_reads(w);
    CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_OK &&
          world_stats(w).log_bytes < log_bytes);
}

/* Merge starts to read a segment, then the disk becomes full and all records of the segment die.
 * The segment is removed nevertheless, which frees space. */
static void dead_victim_is_removed_on_a_full_disk(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *held = NULL;
    uint64_t number = 1;
    for (; !held; held = settle_without_merge(w, held)) {
        CHECK(churn(w, number, number) == DKV_OK);
        number++;
    }
    dkv_disk_file victim = held->file;
    for (uint64_t kept = 20; kept < number; kept += 20) { /* its live records die */
        CHECK(churn(w, kept, number + kept) == DKV_OK);
    }
    settle_without_merge(w, held);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk));
    CHECK(churn(w, 1, 2 * number) == DKV_OK);
    settle_counting_reads(w);
    CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_ERR_NO_SPACE);
    CHECK(dkv_sim_disk_flip(w->disk, victim, 0, 0) == DKV_OK);
    dkv_store_job_done(w->store, held);
    settle_counting_reads(w);
    CHECK(dkv_sim_disk_flip(w->disk, victim, 0, 0) == DKV_ERR_NOT_FOUND);
}

/* Performs jobs until one removes a segment. Returns this job, which is not performed. */
static dkv_disk_job *run_until_removal(world *w) {
    dkv_disk_job *job;
    while ((job = dkv_store_next_job(w->store))) {
        if (job->op == DKV_DISK_REMOVE && job->file.kind == DKV_FILE_SEGMENT) return job;
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
        take_events(w);
    }
    return NULL;
}

/* If too many files are open, for example, a segment is removed a second later. */
static void failed_removal_is_repeated(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *job = NULL;
    for (uint64_t number = 1; !job; number++) {
        CHECK(number < 1000 && churn(w, number, number) == DKV_OK);
        job = run_until_removal(w);
    }
    uint32_t removed = job->file.number;
    job->err = DKV_ERR_BUSY;
    dkv_store_job_done(w->store, job);
    CHECK(!run_until_removal(w) && dkv_store_next_timer(w->store) <= 1000000000);
    dkv_store_tick(w->store, 1000000000);
    job = run_until_removal(w);
    CHECK(job && job->file.number == removed);
}

/* Fills the first segment with values that stay. In the second one there are deletions between dead
 * values, and one more value that stays if `has_live`. Merge has not searched yet. */
static void fill_two_segments(world *w, bool has_live) {
    for (uint64_t i = 1; i <= 31; i++) CHECK(churn(w, 20 * i, i) == DKV_OK);
    for (uint64_t i = 32; i <= 72; i++) {
        CHECK(churn(w, has_live && i == 40 ? 20 * i : 1, i) == DKV_OK);
        if (i > 40 && i < 46) CHECK(delete_kept(w, i, i) == DKV_OK);
    }
    w->store->merge.search_at = UINT64_MAX;
    run_jobs(w, 1000);
}

/* While a segment is being removed, deletions in it may be needed again, because an older value in
 * an earlier segment dies. Merge does not begin to read it then. */
static void segment_is_not_read_while_it_is_removed(void) {
    world *w = new_world(check_seed);
    fill_two_segments(w, false);
    set_horizon(w->store, dkv_hlc_of_ms(1));
    dkv_disk_job *removal = run_until_removal(w), *job;
    CHECK(removal && removal->file.number == 2 && w->store->merge.removing->guard_bytes > 0);
    CHECK(churn(w, 20, 100) == DKV_OK);
    set_horizon(w->store, dkv_hlc_of_ms(2)); /* merge searches again */
    while ((job = dkv_store_next_job(w->store))) {
        CHECK(job->op != DKV_DISK_READ || job->file.number != 2);
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
    }
}

/* Merge has copied a damaged segment, which has to stay because of lost deletions. So the space of
 * the copies does not count as free. */
static void copies_of_a_segment_that_stays_need_space(void) {
    world *w = new_world(check_seed);
    fill_two_segments(w, true);
    const dkv_segments *segments = &w->store->segments;
    CHECK(churn(w, 20, 100) == DKV_OK);
    run_jobs(w, 1000);
    dkv_segments_mark_unreadable(&w->store->segments, segments->by_slot[0]);
    segments->by_slot[1]->damaged = true;
    set_horizon(w->store, dkv_hlc_of_ms(1));
    run_jobs(w, 1000);
    CHECK(segments->by_slot[1]->copied && segments->by_slot[1]->guard_bytes > 0);
    CHECK(world_stats(w).merged_bytes > 2000 && w->store->space.lent_bytes == 0);
}

/* A clean start does not notice a record of a newer program version. Merge then neither removes the
 * segment nor reads it again and again. */
static void merge_keeps_segments_with_unknown_records(void) {
    world *w = new_world(check_seed);
    uint8_t bytes[40];
    dkv_log_record record = {.kind = (dkv_log_kind)9};
    dkv_disk_file first = {.kind = DKV_FILE_SEGMENT, .number = 1};
    const uint32_t at =
        DKV_LOG_HEADER_BYTES + dkv_log_length(&(dkv_record){.value.len = DKV_LOG_PRESENT_BYTES});
    w->max_value = 16000;
    for (int i = 0; i < 80; i++) CHECK(world_write(w) == DKV_OK);
    settle_counting_reads(w);
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    dkv_log_encode(bytes, (dkv_log_at){dkv_store_id(w->store), 1, at},
                   &record); /* overwrites the first record */
    dkv_disk_job job = {.op = DKV_DISK_WRITE,
                        .file = first,
                        .offset = at,
                        .len_bytes = sizeof bytes,
                        .data = bytes};
    CHECK(dkv_sim_disk_run(w->disk, &job) == DKV_OK);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK && w->report.clean);
    int readings = 0;
    for (int i = 0; i < 2000; i++) {
        dkv_disk_job *next;
        CHECK(world_write(w) == DKV_OK);
        while ((next = dkv_store_next_job(w->store))) {
            bool reads_first = next->op == DKV_DISK_READ && next->file.number == 1;
            readings += reads_first && next->offset == DKV_LOG_HEADER_BYTES;
            dkv_sim_disk_run(w->disk, next);
            dkv_store_job_done(w->store, next);
            take_events(w);
        }
    }
    CHECK(readings == 1 && dkv_sim_disk_flip(w->disk, first, 0, 0) == DKV_OK);
}

/* A store with a record, and segments in which zeros follow the records. */
static world *new_world_with_zeros(void) {
    world *w = new_world(check_seed);
    w->options.segment_bytes = 4 << 20;
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK);
    CHECK(churn(w, 1, 1) == DKV_OK);
    settle_counting_reads(w);
    return w;
}

/* If there is space for records but not for the zeros after them, the records are still written. */
static void records_are_written_without_zeros_if_space_is_short(void) {
    world *w = new_world_with_zeros();
    uint64_t room_end = world_stats(w).log_bytes + DKV_AHEAD_BYTES;
    CHECK(dkv_sim_disk_bytes(w->disk) >= room_end);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk) + 20000);
    uint64_t number = 1;
    while (w->n_refused == 0) {
        CHECK(++number < 1000);
        if (churn(w, number, number)) break;
        settle_counting_reads(w);
    }
    CHECK(world_stats(w).log_bytes > room_end + 10000);
}

/* The same for the records that a start copies from the end of the log. */
static void store_starts_without_space_for_zeros(void) {
    world *w = new_world_with_zeros();
    CHECK(churn(w, 2, 2) == DKV_OK);
    dkv_disk_job *job = dkv_store_next_job(w->store); /* written, but not confirmed */
    CHECK(job && job->op == DKV_DISK_WRITE && dkv_sim_disk_run(w->disk, job) == DKV_OK);
    world_stop(w, STOP_KILL);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk) + 20000);
    CHECK(world_open(w) == DKV_OK);
}

/* There was no memory for a record at the end of a segment. Later records are confirmed. */
static void abandoned_record_stops_nothing(void) {
    world *w = new_world(check_seed);
    dkv_location unused;
    for (uint64_t number = 1; number <= 200; number++) {
        CHECK(churn(w, number, number) == DKV_OK);
        settle_counting_reads(w);
        CHECK(dkv_append_reserve(&w->store->append, 100, &unused) == DKV_OK);
    }
    CHECK(world_stats(w).unsynced_bytes == 0);
}

static const check_test tests[] = {
    CHECK_TEST(merge_keeps_segments_with_unknown_records),
    CHECK_TEST(merge_waits_for_space),
    CHECK_TEST(dead_victim_is_removed_on_a_full_disk),
    CHECK_TEST(failed_removal_is_repeated),
    CHECK_TEST(segment_is_not_read_while_it_is_removed),
    CHECK_TEST(copies_of_a_segment_that_stays_need_space),
    CHECK_TEST(deletions_free_a_full_disk),
    CHECK_TEST(only_new_records_need_room),
    CHECK_SLOW_TEST(deletions_free_a_full_disk_despite_crashes),
    CHECK_TEST(deletions_free_a_small_disk),
    CHECK_SLOW_TEST(deletions_free_a_log_with_too_many_segments),
    CHECK_TEST(small_segments_are_united),
    CHECK_TEST(deletions_free_old_large_segments),
    CHECK_TEST(full_store_stops_and_starts),
    CHECK_TEST(merging_for_caches_takes_no_room),
    CHECK_TEST(merge_searches_rarely),
    CHECK_TEST(started_writes_are_accepted),
    CHECK_TEST(merge_frees_a_full_disk),
    CHECK_TEST(killed_store_starts_without_a_free_byte),
    CHECK_TEST(empty_last_segment_is_no_damage),
    CHECK_TEST(overdrawn_store_takes_deletions_after_a_restart),
    CHECK_TEST(kept_tail_survives_a_power_cut),
    CHECK_TEST(torn_tail_needs_space),
    CHECK_TEST(full_store_keeps_its_tiny_last_segment),
    CHECK_TEST(merge_frees_anything_before_deletions_stop),
    CHECK_TEST(records_are_written_without_zeros_if_space_is_short),
    CHECK_TEST(store_starts_without_space_for_zeros),
    CHECK_TEST(abandoned_record_stops_nothing),
};
CHECK_MAIN(tests)
