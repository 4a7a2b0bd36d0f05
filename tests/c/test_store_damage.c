/* The store on a simulated disk with damage, and merge. Damage is found, and only the damaged
 * records are lost. Merge frees the space of dead records and loses nothing else. */
#include "store/bad_ranges.h"
#include "store/merge.h"
#include "store/meta.h"
#include "store_world.h"

static world *new_world(uint64_t seed) {
    world_new(seed);
    CHECK(world_open(the_world) == DKV_OK);
    return the_world;
}

static void apply_other_key(world *w, uint32_t key) {
    do w->writes++;
    while (key_of_write(w->writes) == key);
    int err = world_apply(w, w->writes);
    CHECK(err == DKV_OK || err == DKV_ERR_BUSY);
}

/* Applies the next write of another key. */
static void write_other_key(world *w, uint32_t key) {
    apply_other_key(w, key);
    world_settle(w);
}

/* Writes a value of at least 100 bytes. Returns its key. */
static uint32_t write_value(world *w) {
    do w->writes++;
    while (value_len(w, w->writes) < 100);
    CHECK(world_apply(w, w->writes) == DKV_OK);
    world_settle(w);
    return key_of_write(w->writes);
}

/* ---- damage found while opening ---- */

/* One flipped bit anywhere in the log loses at most one record. The loss is reported, unless it can
 * only be in the unconfirmed end of the log. All other records survive. */
static void one_flip_loses_one_record(void) {
    for (uint64_t run = 0; run < check_runs * 2; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        uint64_t safe[WORLD_KEYS], lost = 0;
        world_write_and_settle(w, 100 + dkv_rand_below(&w->rand, 600));
        memcpy(safe, w->confirmed, sizeof safe);
        world_write_and_settle(
            w, 3); /* their sync records in the log that everything before is durable */
        world_stop(w, run % 2 ? STOP_KILL : STOP_POWER);
        CHECK(dkv_sim_disk_flip_any(w->disk) == DKV_OK);
        w->may_lose = true;
        CHECK(world_open(w) == DKV_OK);
        for (uint32_t key = 0; key < WORLD_KEYS; key++) {
            dkv_store_entry entry = {0};
            dkv_store_peek(w->store, hash_of(key), &entry);
            lost += number_of(entry.version) < safe[key];
        }
        CHECK(lost <= 1);
        CHECK(lost == 0 || w->report.damaged_records > 0);
        CHECK(w->report.damaged_records <= 1);
        CHECK(world_compare(w) <= 3);
        world_read_all(w);
    }
}

/* A flipped byte early in the log of a killed process must not discard the thousands of confirmed
 * records after it as a "torn tail". Other stores have this bug. */
static void early_damage_is_not_a_torn_tail(void) {
    world *w = new_world(check_seed);
    w->options.segment_bytes = 4 << 20;
    w->max_value = 200;
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, 3000);
    CHECK(world_stats(w).segments == 1);
    world_stop(w, STOP_KILL);
    dkv_disk_file segment = {.kind = DKV_FILE_SEGMENT, .number = 1};
    CHECK(dkv_sim_disk_flip(w->disk, segment, 1000, 0) == DKV_OK);
    CHECK(world_open(w) == DKV_OK);
    CHECK(w->report.damaged_records == 1 && w->report.torn_bytes == 0);
    CHECK(world_compare(w) == 0); /* the damaged record was dead */
}

static uint32_t newest_segment(world *w) {
    static dkv_disk_file files[256];
    uint32_t newest = 0;
    uint32_t n = world_list(w, files, 256);
    for (uint32_t i = 0; i < n; i++) {
        if (files[i].kind == DKV_FILE_SEGMENT && files[i].number > newest) newest = files[i].number;
    }
    return newest;
}

/* A missing segment file is reported. The exception is the newest one after an unclean stop,
 * because nothing else mentions it. */
static void missing_segment_is_reported(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000033 + run);
        w->max_value = 16000;
        world_write_and_settle(w, 500);
        CHECK(world_stats(w).segments > 1);
        bool clean = run % 2;
        if (clean) CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
        world_stop(w, STOP_KILL);
        uint32_t newest = newest_segment(w);
        dkv_disk_file lost;
        CHECK(dkv_sim_disk_lose_file(w->disk, &lost) == DKV_OK);
        w->may_lose = true;
        CHECK(world_open(w) == DKV_OK && !w->report.clean);
        CHECK(w->report.damaged_records > 0 || (lost.number == newest && !clean));
        world_compare(w);
        world_read_all(w);
    }
}

static void flip_meta(world *w, uint32_t slot) {
    dkv_disk_file meta = {.kind = DKV_FILE_META};
    CHECK(dkv_sim_disk_flip(w->disk, meta, slot * DKV_META_STRIDE + 260, 1) == DKV_OK);
}

/* One slot of META may be damaged without loss. If both are, the store keeps its identity and its
 * records, and reports a loss. */
static void one_damaged_meta_slot_loses_nothing(void) {
    for (uint32_t slot = 0; slot < 3; slot++) {
        world *w = new_world(check_seed);
        uint64_t id = dkv_store_id(w->store);
        world_write_and_settle(w, 50);
        for (int i = 0; i < 3; i++) world_set_facts(w);
        world_settle(w);
        CHECK(w->facts_confirmed == 3);
        world_stop(w, STOP_POWER);
        if (slot != 1) flip_meta(w, 0);
        if (slot != 0) flip_meta(w, 1);
        CHECK(world_open(w) == DKV_OK && !w->report.created);
        CHECK(dkv_store_id(w->store) == id);
        CHECK((slot == 2) == (w->report.damaged_records > 0));
        if (slot == 2) {
            w->facts_confirmed = 0;
            w->reached = (dkv_position){0};
        }
        CHECK(world_compare(w) == 0 && w->facts_set == (slot == 2 ? 0 : 3));
    }
}

/* Writes a sequence to a slot of META, with a correct checksum. */
static void forge_sequence(world *w, uint32_t slot, uint64_t sequence) {
    static uint8_t bytes[DKV_META_STRIDE];
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = {.kind = DKV_FILE_META},
                        .offset = slot * DKV_META_STRIDE,
                        .len_bytes = sizeof bytes,
                        .data = bytes};
    CHECK(dkv_sim_disk_run(w->disk, &job) == DKV_OK);
    dkv_put_le64(bytes + 16, sequence);
    dkv_slice facts = {bytes + DKV_META_HEADER_BYTES, dkv_le32(bytes + 12)};
    dkv_put_le64(bytes + 248, dkv_checksum((dkv_slice){bytes, 248}, dkv_checksum(facts, 2)));
    job.op = DKV_DISK_WRITE;
    CHECK(dkv_sim_disk_run(w->disk, &job) == DKV_OK);
}

/* A sequence that is too high to be incremented counts as damage, even with a correct checksum. */
static void impossible_meta_sequence_is_damage(void) {
    static const uint64_t sequences[] = {UINT64_MAX, UINT64_MAX - 1, (uint64_t)INT64_MAX + 1};
    for (size_t i = 0; i < sizeof sequences / sizeof *sequences; i++) {
        world *w = new_world(check_seed);
        world_write_and_settle(w, 50);
        for (int n = 0; n < 3; n++) world_set_facts(w);
        world_settle(w);
        world_stop(w, STOP_KILL);
        forge_sequence(w, i % 2, sequences[i]);
        CHECK(world_open(w) == DKV_OK && world_compare(w) == 0 && w->facts_set == 3);
    }
}

/* ---- unreadable places found while opening ---- */

/* Applies the lost records again, as the other replicas do after a loss. Then every key exists. */
static void heal(world *w, const uint64_t newest[WORLD_KEYS]) {
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        if (newest[key]) CHECK(world_apply(w, newest[key]) == DKV_OK);
    }
    world_settle(w);
    w->may_lose = false;
    world_read_all(w);
}

/* Unreadable pages, wherever they are in the log, do not prevent the store from opening. Only their
 * records are lost, which is reported. Merge copies the rest of the segment and removes it. */
static void unreadable_pages_are_damage(void) {
    uint64_t all_lost = 0;
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 7919 + run);
        w->max_value = run % 2 ? 2000 : 40000;
        uint64_t safe[WORLD_KEYS], lost = 0, older = 0;
        world_write_and_settle(w, 1 + dkv_rand_below(&w->rand, 600));
        world_spoil(w, 1 + (uint32_t)(run % 3));
        lost = world_unreadable(w);
        memcpy(safe, w->confirmed, sizeof safe);
        world_stop(w, run % 2 ? STOP_KILL : STOP_POWER);
        world_remove_catalogs(w->disk);
        w->may_lose = true;
        CHECK(world_open(w) == DKV_OK && w->report.damaged_records > 0);
        for (uint32_t key = 0; key < WORLD_KEYS; key++) {
            dkv_store_entry entry = {0};
            dkv_store_peek(w->store, hash_of(key), &entry);
            older += number_of(entry.version) < safe[key];
        }
        CHECK(older <= lost && world_unreadable(w) == 0); /* merge may have left an older copy */
        all_lost += older;
        heal(w, safe);
        for (int i = 0; i < 100 && dkv_sim_disk_is_spoiled(w->disk); i++) {
            world_write_and_settle(w, 50);
        }
        CHECK(!dkv_sim_disk_is_spoiled(w->disk));
        world_read_all(w);
    }
    CHECK(all_lost > check_runs / 4);
}

/* A disk on which the next reads of segments fail. */
typedef struct flaky {
    dkv_sim_disk *disk;
    uint64_t failures;
} flaky;

static int flaky_run(void *user, dkv_disk_job *job) {
    flaky *f = user;
    bool fails = f->failures > 0 && job->op == DKV_DISK_READ && job->file.kind == DKV_FILE_SEGMENT;
    if (!fails) return dkv_sim_disk_run(f->disk, job);
    f->failures--;
    return job->err = DKV_ERR_IO;
}

/* Temporary errors lose nothing. If the disk fails everywhere, the store cannot be opened, but
 * nothing is lost when the disk becomes readable later. */
static void temporary_errors_lose_nothing(void) {
    world *w = new_world(check_seed);
    w->max_value = 60000;
    world_write_and_settle(w, 400);
    CHECK(world_stats(w).log_bytes > (DKV_BAD_RANGES_MAX + 1) * DKV_BAD_RANGE_PART_BYTES);
    world_stop(w, STOP_KILL);
    world_remove_catalogs(w->disk);
    dkv_store *store = NULL;
    flaky f = {w->disk, UINT64_MAX};
    CHECK(dkv_store_open(&w->options, flaky_run, &f, &store, &w->report) == DKV_ERR_IO);
    f.failures = 2 * DKV_BAD_RANGE_TRIES -
                 1; /* all but one try for the first header, and again for its first part */
    CHECK(dkv_store_open(&w->options, flaky_run, &f, &store, &w->report) == DKV_OK);
    CHECK(f.failures == 0 && w->report.damaged_records == 0);
    dkv_store_del(store);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
    CHECK(world_compare(w) == 0);
    world_read_all(w);
}

/* ---- damage found later ---- */

static void flip_last_record(world *w) {
    dkv_disk_file segment = {.kind = DKV_FILE_SEGMENT, .number = 1};
    CHECK(dkv_sim_disk_flip(w->disk, segment, world_stats(w).log_bytes - 50, 5) == DKV_OK);
}

/* A read of a damaged record fails with DATA_LOSS and reports the token. Applying the same write
 * again repairs it. */
static void read_reports_damage_and_a_rewrite_repairs_it(void) {
    world *w = new_world(check_seed);
    char text[16];
    dkv_store_event event;
    dkv_store_entry entry;
    uint32_t key = write_value(w);
    flip_last_record(w);
    CHECK(dkv_store_read(w->store, key_bytes(key, text), hash_of(key), 77) == DKV_OK);
    dkv_disk_job *job = dkv_store_next_job(w->store);
    CHECK(job && job->op == DKV_DISK_READ);
    dkv_sim_disk_run(w->disk, job);
    dkv_store_job_done(w->store, job);
    CHECK(dkv_store_next_event(w->store, &event));
    CHECK(event.kind == DKV_STORE_READ && event.err == DKV_ERR_DATA_LOSS && event.cookie == 77);
    CHECK(dkv_store_next_event(w->store, &event) && event.kind == DKV_STORE_DAMAGED);
    CHECK(event.cookie == hash_of(key).token && !dkv_store_next_event(w->store, &event));
    CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_ERR_NOT_FOUND);
    CHECK(world_stats(w).damaged_records == 1 && world_stats(w).records == 0);
    CHECK(dkv_store_digest(w->store, 0, UINT64_MAX).records == 0);
    CHECK(world_apply(w, w->writes) == DKV_OK);
    world_settle(w);
    world_read(w, key);
    world_settle(w);
    CHECK(w->reads_in_flight == 0);
}

/* A segment file has vanished. A read of one of its records does not claim that there is no such
 * key, but reports damage. Soon after that, the store has noticed that the others are lost too. */
static void vanished_segment_is_damage(void) {
    world *w = new_world(check_seed);
    char text[16];
    dkv_store_event event = {0};
    uint32_t key = write_value(w);
    world_write_and_settle(w, 20);
    dkv_disk_job remove = {.op = DKV_DISK_REMOVE, .file = {DKV_FILE_SEGMENT, 1, 0}};
    CHECK(dkv_sim_disk_run(w->disk, &remove) == DKV_OK);
    CHECK(dkv_store_read(w->store, key_bytes(key, text), hash_of(key), 77) == DKV_OK);
    while (!dkv_store_next_event(w->store, &event)) {
        dkv_disk_job *job = dkv_store_next_job(w->store);
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
    }
    CHECK(event.kind == DKV_STORE_READ && event.err == DKV_ERR_DATA_LOSS && event.cookie == 77);
    w->may_lose = true;
    world_wait(w, w->now_ns + 10000000000LL);
    CHECK(world_stats(w).records == 0 && world_stats(w).damaged_records > 1);
}

/* If the disk fails a read, the read returns IO and nothing is lost. The next read may succeed. */
static void failed_read_loses_nothing(void) {
    world *w = new_world(check_seed);
    uint32_t key = write_value(w);
    w->may_lose = true;
    dkv_sim_disk_fail_reads(w->disk, 1);
    world_read(w, key);
    world_settle(w);
    w->may_lose = false;
    CHECK(w->reads_in_flight == 0 && w->damaged_events == 0);
    world_read(w, key);
    world_settle(w);
    CHECK(w->reads_in_flight == 0);
}

/* A read with the hash of another key fails, because whole keys are compared. */
static void hash_of_another_key_is_data_loss(void) {
    world *w = new_world(check_seed);
    dkv_store_event event;
    dkv_store_entry entry;
    uint32_t key = write_value(w);
    dkv_slice other = dkv_slice_of("another key");
    CHECK(dkv_store_read(w->store, other, hash_of(key), 5) == DKV_OK);
    dkv_disk_job *job = dkv_store_next_job(w->store);
    dkv_sim_disk_run(w->disk, job);
    dkv_store_job_done(w->store, job);
    CHECK(dkv_store_next_event(w->store, &event) && event.err == DKV_ERR_DATA_LOSS);
    CHECK(!dkv_store_next_event(w->store, &event));
    CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_OK);
    dkv_slice any = {NULL, 0};
    CHECK(dkv_store_read(w->store, any, hash_of(key), WORLD_READ_COOKIE | key) == DKV_OK);
    w->reads_in_flight++;
    world_settle(w);
    CHECK(w->reads_in_flight == 0);
}

/* If merge finds a damaged live record, it reports it and still frees the segment. */
static void merge_reports_damage(void) {
    world *w = new_world(check_seed);
    dkv_store_entry entry;
    uint32_t key = write_value(w);
    flip_last_record(w);
    w->may_lose = true;
    for (int i = 0; i < 5000 && w->damaged_events == 0; i++) write_other_key(w, key);
    CHECK(w->damaged_events == 1 && world_stats(w).damaged_records == 1);
    CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_ERR_NOT_FOUND);
    for (int i = 0; i < 200; i++) write_other_key(w, key);
    dkv_disk_file first = {.kind = DKV_FILE_SEGMENT, .number = 1};
    CHECK(dkv_sim_disk_flip(w->disk, first, 0, 0) == DKV_ERR_NOT_FOUND);
}

/* If merge finds an unreadable place, it leaves the segment to scrub. Scrub tries for a minute;
 * then merge frees the segment. */
static void merge_leaves_unreadable_segments_to_scrub(void) {
    world *w = new_world(check_seed);
    dkv_disk_file first = {.kind = DKV_FILE_SEGMENT, .number = 1};
    dkv_store_entry entry;
    uint32_t key = write_value(w);
    uint64_t number = w->writes;
    for (int i = 0; i < 100; i++) write_other_key(w, key); /* fills more than the page */
    CHECK(dkv_sim_disk_spoil(w->disk, first, 0, WORLD_PAGE_BYTES) == DKV_OK);
    for (int i = 0; i < 5000; i++) write_other_key(w, key);
    world_wait(w, w->now_ns + 50 * 1000000000LL);
    CHECK(w->damaged_events == 0 && world_is_unreadable(w, key));
    w->may_lose = true;
    world_wait(w, w->now_ns + 50 * 1000000000LL);
    CHECK(w->damaged_events == 1 && world_stats(w).damaged_records == 1);
    CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_ERR_NOT_FOUND);
    CHECK(world_apply(w, number) == DKV_OK);
    for (int i = 0; i < 200; i++) write_other_key(w, key);
    CHECK(!dkv_sim_disk_is_spoiled(w->disk));
    w->may_lose = false;
    world_read_all(w);
}

/* Performs all jobs except the next one for META, which stays in flight. */
static void settle_but_meta(world *w, dkv_disk_job **held) {
    dkv_disk_job *job;
    w->now_ns += 1000000;
    dkv_store_tick(w->store, w->now_ns);
    while ((job = dkv_store_next_job(w->store))) {
        if (job->file.kind == DKV_FILE_META) {
            *held = job;
            continue;
        }
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
        world_events(w);
    }
}

/* A segment with damage is not removed before META records the damage. Otherwise a power loss would
 * leave no sign that a record is missing. */
static void damage_is_recorded_before_its_segment_is_removed(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *held = NULL;
    dkv_disk_file first = {.kind = DKV_FILE_SEGMENT, .number = 1};
    uint32_t key = write_value(w);
    flip_last_record(w);
    w->may_lose = true;
    for (int i = 0; i < 5000; i++) {
        apply_other_key(w, key);
        settle_but_meta(w, &held);
    }
    CHECK(w->damaged_events == 1 && held);
    CHECK(dkv_sim_disk_durable(w->disk, first).len > 0);
    dkv_sim_disk_run(w->disk, held);
    dkv_store_job_done(w->store, held);
    world_settle(w);
    CHECK(dkv_sim_disk_durable(w->disk, first).len == 0);
}

/* ---- merge ---- */

/* While keys are overwritten again and again, the log stays near twice the live bytes. Nothing is
 * lost, even by a power loss at any time. */
static void log_size_is_limited_while_overwriting(void) {
    for (uint64_t run = 0; run < 1 + check_runs / 25; run++) {
        world *w = new_world(check_seed * 7 + run);
        w->max_value = 16000;
        for (int round = 0; round < 10; round++) {
            world_write_and_settle(w, 1500);
            dkv_store_stats stats = world_stats(w);
            uint64_t slack = 4 * (w->options.segment_bytes + w->max_value);
            CHECK(stats.log_bytes < stats.live_bytes * 5 / 2 + slack);
            CHECK(stats.merged_bytes > 0);
            world_read_all(w);
            if (round % 3 == 2) {
                world_stop(w, STOP_POWER);
                CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
                CHECK(world_compare(w) == 0);
                world_write_and_settle(w, 1500);
            }
        }
    }
}

/* Writes 2 KB to one key or, for every 20th number, to a new key that stays alive. */
static int apply_overwrite(world *w, uint64_t number) {
    static const uint8_t value[2000];
    char text[32];
    snprintf(text, sizeof text, number % 20 ? "churned" : "kept-%" PRIu64, number);
    dkv_record record = {
        .key = dkv_slice_of(text), .value = {value, sizeof value}, .version = {number, 1}};
    return dkv_store_apply(w->store, &record, number, NULL);
}

static void complete(world *w, dkv_disk_job *job) {
    dkv_store_event event;
    dkv_sim_disk_complete(w->disk, job);
    dkv_store_job_done(w->store, job);
    while (dkv_store_next_event(w->store, &event)) CHECK(event.err == DKV_OK);
}

/* Completes all jobs except a read, which stays in flight as *held. */
static void run_until_read(world *w, dkv_disk_job **held) {
    for (dkv_disk_job *job; (job = dkv_store_next_job(w->store));) {
        dkv_sim_disk_submit(w->disk, job);
        if (job->op == DKV_DISK_READ) {
            CHECK(!*held);
            *held = job;
        } else {
            complete(w, job);
        }
    }
}

/* While merge cannot read, new writes are refused before dead records fill the disk. Writes that
 * were admitted earlier are refused at twice the limit. When merge can read again, writes
 * continue. */
static void writes_are_busy_while_merge_is_behind(void) {
    world *w = new_world(check_seed);
    dkv_disk_job *held = NULL, *job;
    int err = DKV_OK;
    for (uint64_t number = 1; number < 20000 && !err; number++) {
        err = apply_overwrite(w, number);
        run_until_read(w, &held);
    }
    CHECK(err == DKV_ERR_BUSY && held &&
          dkv_store_admits(w->store, DKV_KIND_VALUE, 100) == DKV_ERR_BUSY);
    dkv_store_stats stats = world_stats(w);
    uint64_t most = DKV_MERGE_BEHIND_FACTOR * stats.live_bytes +
                    DKV_MERGE_BEHIND_SEGMENTS * (uint64_t)DKV_LOG_RECORD_MAX;
    CHECK(stats.log_bytes > 2 * most && stats.log_bytes < 2 * most + 200000);
    complete(w, held);
    while ((job = dkv_store_next_job(w->store))) {
        dkv_sim_disk_submit(w->disk, job);
        complete(w, job);
    }
    CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 100) == DKV_OK);
    CHECK(world_stats(w).log_bytes <= most && world_stats(w).records == stats.records);
}

/* Each read takes as long as a write of almost two small pieces. The few keys that stay force merge
 * to read every segment. */
static void merge_keeps_up_on_a_disk_with_a_high_latency(void) {
    static const uint8_t value[DKV_MERGE_PIECE_BYTES / 4 * 7];
    world *w = world_new(check_seed);
    w->options.segment_bytes = DKV_MERGE_LARGE_PIECES * 2 * DKV_MERGE_PIECE_BYTES;
    CHECK(world_open(w) == DKV_OK);
    dkv_disk_job *held = NULL;
    for (uint64_t number = 1; number < 2000; number++) {
        dkv_record large = {
            .key = dkv_slice_of("large"), .value = {value, sizeof value}, .version = {number, 1}};
        CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, sizeof value) == DKV_OK);
        CHECK(dkv_store_apply(w->store, &large, number, NULL) == DKV_OK);
        CHECK(apply_overwrite(w, number * 4) == DKV_OK);
        if (held) complete(w, held);
        held = NULL;
        run_until_read(w, &held);
    }
    if (held) complete(w, held);
}

/* Each burst earns more credit than merge usually saves, and merge gets no turn during a burst.
 * Half of the keys are overwritten far more often than the others. */
static void log_size_is_limited_in_bursts_of_large_values(void) {
    static const uint8_t value[DKV_MERGE_CREDIT_MAX / 4];
    world *w = world_new(check_seed);
    w->options.segment_bytes = 16 * sizeof value;
    CHECK(world_open(w) == DKV_OK);
    for (uint64_t number = 1; number <= 1200; number++) {
        char text[32];
        uint64_t key = number % 8 ? number % 40 : 40 + number / 8 % 40;
        snprintf(text, sizeof text, "large-%" PRIu64, key);
        dkv_record large = {
            .key = dkv_slice_of(text), .value = {value, sizeof value}, .version = {number, 1}};
        CHECK(dkv_store_apply(w->store, &large, number, NULL) == DKV_OK);
        if (number % 16) continue;
        for (dkv_disk_job *job; (job = dkv_store_next_job(w->store));) {
            dkv_sim_disk_submit(w->disk, job);
            complete(w, job);
        }
        dkv_store_stats stats = world_stats(w);
        CHECK(stats.log_bytes <= 2 * stats.live_bytes + 3 * (uint64_t)w->options.segment_bytes);
    }
}

/* A segment is not removed while a read of it is in flight. */
static void segment_stays_while_it_is_read(void) {
    world *w = new_world(check_seed);
    char text[16];
    w->max_value = 4000;
    uint32_t key = write_value(w);
    uint64_t number = w->writes;
    CHECK(dkv_store_read(w->store, key_bytes(key, text), hash_of(key), WORLD_READ_COOKIE | key) ==
          DKV_OK);
    w->reads_in_flight++;
    dkv_disk_job *held = dkv_store_next_job(w->store);
    CHECK(held && held->op == DKV_DISK_READ && held->file.number == 1);
    world_write_and_settle(w, 3000);
    dkv_disk_file first = {.kind = DKV_FILE_SEGMENT, .number = 1};
    dkv_disk_file second = {.kind = DKV_FILE_SEGMENT, .number = 2};
    CHECK(dkv_sim_disk_flip(w->disk, first, 8, 0) == DKV_OK);
    CHECK(dkv_sim_disk_flip(w->disk, second, 8, 0) == DKV_ERR_NOT_FOUND);
    CHECK(w->current[key] > number);
    dkv_sim_disk_run(w->disk, held);
    dkv_store_job_done(w->store, held);
    world_events(w);
    CHECK(w->reads_in_flight == 0);
    world_write_and_settle(w, 100);
    CHECK(dkv_sim_disk_flip(w->disk, first, 8, 0) == DKV_ERR_NOT_FOUND);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(one_flip_loses_one_record),
    CHECK_TEST(early_damage_is_not_a_torn_tail),
    CHECK_SLOW_TEST(missing_segment_is_reported),
    CHECK_TEST(one_damaged_meta_slot_loses_nothing),
    CHECK_TEST(impossible_meta_sequence_is_damage),
    CHECK_TEST(read_reports_damage_and_a_rewrite_repairs_it),
    CHECK_TEST(vanished_segment_is_damage),
    CHECK_TEST(failed_read_loses_nothing),
    CHECK_TEST(hash_of_another_key_is_data_loss),
    CHECK_TEST(merge_reports_damage),
    CHECK_TEST(merge_leaves_unreadable_segments_to_scrub),
    CHECK_SLOW_TEST(unreadable_pages_are_damage),
    CHECK_TEST(temporary_errors_lose_nothing),
    CHECK_TEST(damage_is_recorded_before_its_segment_is_removed),
    CHECK_SLOW_TEST(log_size_is_limited_while_overwriting),
    CHECK_SLOW_TEST(log_size_is_limited_in_bursts_of_large_values),
    CHECK_TEST(writes_are_busy_while_merge_is_behind),
    CHECK_TEST(merge_keeps_up_on_a_disk_with_a_high_latency),
    CHECK_TEST(segment_stays_while_it_is_read),
};
CHECK_MAIN(tests)
