/* The store on a simulated disk: confirmed data survives all failures that a disk may have. */
#define WORLD_HAS_DATABASES true

#include "store/append.h"
#include "store/cache.h"
#include "store/log.h"
#include "store/meta.h"
#include "store/replaced.h"
#include "store/store_impl.h"
#include "store_world.h"

static void write_some(world *w, uint64_t n) {
    for (uint64_t i = 0; i < n; i++) CHECK(world_write(w) == DKV_OK);
}

static void write_and_settle(world *w, uint64_t n) {
    world_write_and_settle(w, n);
    CHECK(w->n_waiting == 0);
}

/* ---- the property test ---- */

/* A random mix of new writes, repeated old writes, reads, facts, and jobs completed in any
 * order. */
static void live(world *w, uint64_t steps) {
    for (uint64_t i = 0; i < steps && !w->failed; i++) {
        uint64_t what = dkv_rand_below(&w->rand, 100);
        int err = DKV_OK;
        if (what < 35) {
            err = world_write(w);
        } else if (what < 40 && w->writes > 0) {
            err = world_apply(w, 1 + dkv_rand_below(&w->rand, w->writes));
        } else if (what < 50) {
            world_read(w, (uint32_t)dkv_rand_below(&w->rand, WORLD_KEYS));
        } else if (what < 51) {
            world_set_facts(w);
        } else {
            world_step(w);
        }
        CHECK(err == DKV_OK || err == DKV_ERR_BUSY || err == DKV_ERR_NO_SPACE ||
              (err == DKV_ERR_IO && w->store));
    }
}

/* Ends the process: after a clean stop, by a kill or by a power loss. */
static void end(world *w) {
    uint64_t how = dkv_rand_below(&w->rand, 8);
    if (how == 0 && !w->failed) {
        world_settle(w);
        CHECK(w->failed || w->n_waiting == 0);
        if (!w->failed) dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk);
    }
    world_stop(w, how % 2 ? STOP_KILL : STOP_POWER);
}

/* Opens the store. Before that, some attempts may be interrupted by a crash. */
static void start(world *w) {
    while (dkv_rand_below(&w->rand, 3) == 0) {
        w->crash_in = 1 + dkv_rand_below(&w->rand, 30);
        int err = world_open(w);
        CHECK(err == DKV_OK || err == DKV_ERR_CANCELLED);
        world_stop(w, dkv_rand_below(&w->rand, 2) ? STOP_KILL : STOP_POWER);
    }
    CHECK(world_open(w) == DKV_OK);
    CHECK(w->report.damaged_records == 0);
    CHECK(world_compare(w) == 0);
}

/* Confirmed writes and facts survive any order of completions, crashes, power losses, failed syncs
 * and crashes during recovery. Nothing else appears, and nothing is reported as damaged. */
static void confirmed_writes_survive_any_crash(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = world_new(check_seed * 1000003 + run);
        w->options.cache_bytes = run % 2 ? 2 * DKV_CACHE_RECORD_MAX : 0;
        w->options.merge_at_once = run % 5 > 0;
        CHECK(world_open(w) == DKV_OK && w->report.created);
        for (int lives = 0; lives < 12; lives++) {
            if (dkv_rand_below(&w->rand, 6) == 0) dkv_sim_disk_fail_syncs(w->disk, 1);
            live(w, dkv_rand_below(&w->rand, 1500));
            end(w);
            dkv_sim_disk_fail_syncs(w->disk, 0);
            start(w);
            if (dkv_rand_below(&w->rand, 4) == 0) world_read_all(w);
        }
        world_settle(w);
        world_read_all(w);
    }
}

/* The same on a disk that is sometimes full: writes without space fail, confirmed ones survive, and
 * writes continue when there is space again. */
static void confirmed_writes_survive_a_full_disk(void) {
    for (uint64_t run = 0; run < check_runs / 2; run++) {
        world *w = world_new(check_seed * 1000033 + run);
        dkv_sim_disk_tell_space(w->disk, run % 2);
        w->options.merge_at_once = run % 5 > 0;
        CHECK(world_open(w) == DKV_OK);
        for (int lives = 0; lives < 6; lives++) {
            live(w, dkv_rand_below(&w->rand, 600));
            dkv_sim_disk_limit(w->disk,
                               dkv_sim_disk_bytes(w->disk) + dkv_rand_below(&w->rand, 30000));
            live(w, dkv_rand_below(&w->rand, 1000));
            dkv_store_retry(w->store);
            live(w, dkv_rand_below(&w->rand, 100));
            world_settle(w);
            CHECK(w->n_waiting == 0 && w->reads_in_flight == 0);
            world_read_all(w);
            dkv_sim_disk_limit(w->disk, 0);
            if (dkv_rand_below(&w->rand, 2)) {
                dkv_store_retry(w->store);
                world_settle(w);
                write_and_settle(w, 20);
                CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 100) == DKV_OK);
            }
            world_stop(w, dkv_rand_below(&w->rand, 2) ? STOP_KILL : STOP_POWER);
            CHECK(world_open(w) == DKV_OK);
            CHECK(world_compare(w) == 0);
        }
    }
}

/* On a full disk, the newer record of a key may exist only in memory. Then the segment with the
 * older record must not be removed, although it has no live records for the running process. */
static void segments_stay_until_newer_records_are_durable(void) {
    world *w = world_new(check_seed);
    w->max_value = 16000;
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 500);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk));
    write_some(w, 1000);
    world_settle(w);
    CHECK(w->n_refused > 0 && w->n_waiting == 0);
    for (int i = 0; i < 3; i++) {
        dkv_store_retry(w->store);
        world_settle(w);
    }
    world_stop(w, STOP_POWER);
    dkv_sim_disk_limit(w->disk, 0);
    CHECK(world_open(w) == DKV_OK && world_compare(w) == 0);
}

/* The process or machine crashes after each job of a run with merging, and then after the jobs of
 * the recovery. */
static void survives_a_crash_after_every_job(void) {
    for (uint64_t crash = 1;; crash += check_stride()) {
        world *w = world_new(check_seed);
        w->max_value = 30000;
        CHECK(world_open(w) == DKV_OK);
        uint64_t jobs = 0;
        for (uint64_t i = 0; i < 120 && jobs < crash; i++) {
            CHECK(world_write(w) == DKV_OK);
            if (i % 16 == 0) world_set_facts(w);
            if (i % 4) continue;
            while (jobs < crash && world_step(w)) jobs++;
        }
        bool whole = jobs < crash;
        world_stop(w, crash % 3 ? STOP_POWER : STOP_KILL);
        for (uint64_t again = 1; again < 40; again += 1 + crash % 4) {
            w->crash_in = again;
            int err = world_open(w);
            CHECK(err == DKV_OK || err == DKV_ERR_CANCELLED);
            world_stop(w, again % 2 ? STOP_POWER : STOP_KILL);
        }
        CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
        CHECK(world_compare(w) == 0);
        world_read_all(w);
        if (whole) break;
    }
}

/* A first recovery is killed after each of its jobs, and a second one loses power after each of its
 * own. Data that the first one had cut off may then be back, but is not reported as damage. */
static void interrupted_recovery_reports_no_damage(void) {
    for (uint64_t run = 0; run < 3; run++) {
        for (uint64_t killed = 10; killed < 30; killed++) {
            for (uint64_t cut = 14; cut < 40; cut += 2) {
                world *w = world_new(check_seed * 6000 + run);
                w->max_value = 30000;
                CHECK(world_open(w) == DKV_OK);
                for (int i = 0; i < 60; i++) {
                    CHECK(world_write(w) == DKV_OK);
                    for (int steps = 0; steps < 3; steps++) world_step(w);
                }
                world_stop(w, STOP_POWER);
                w->crash_in = killed;
                CHECK(world_open(w) != DKV_ERR_IO);
                world_stop(w, STOP_KILL);
                w->crash_in = cut;
                CHECK(world_open(w) != DKV_ERR_IO);
                world_stop(w, STOP_POWER);
                CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
                CHECK(world_compare(w) == 0);
            }
        }
    }
}

/* ---- group commit ---- */

/* All writes that are applied during one sync share the next one: two syncs for any number of
 * writes. */
static void writes_share_syncs(void) {
    world *w = world_new(check_seed);
    w->max_value = 100;
    w->options.segment_bytes = 1 << 20;
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 1);
    dkv_store_stats before, after;
    dkv_store_stats_get(w->store, &before);
    write_some(w, 1);
    dkv_disk_job *job;
    while ((job = dkv_store_next_job(w->store)) && job->op != DKV_DISK_SYNC) {
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
    }
    CHECK(job && job->op == DKV_DISK_SYNC);
    dkv_sim_disk_submit(w->disk, job);
    write_some(w, 500);
    CHECK(dkv_store_next_job(w->store) == NULL);
    dkv_sim_disk_complete(w->disk, job);
    dkv_store_job_done(w->store, job);
    world_events(w);
    CHECK(w->n_waiting == 500);
    world_settle(w);
    CHECK(w->n_waiting == 0);
    dkv_store_stats_get(w->store, &after);
    CHECK(after.syncs - before.syncs == 2);
}

/* Another small record arrives during each WRITE, as when a node removes the keys that have moved
 * away. The first write must still be confirmed. */
static void a_trickle_of_records_does_not_put_the_sync_off(void) {
    world *w = world_new(check_seed);
    w->max_value = 100;
    w->options.segment_bytes = 1 << 20;
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 1);
    write_some(w, 1);
    uint64_t first = w->writes;
    for (unsigned n_jobs = 0; w->waiting[first]; n_jobs++) {
        dkv_disk_job *job = dkv_store_next_job(w->store);
        CHECK(job && n_jobs <= DKV_WRITES_MAX);
        write_some(w, 1);
        dkv_sim_disk_run(w->disk, job);
        dkv_store_job_done(w->store, job);
        world_events(w);
    }
}

/* The number of unsynced bytes is limited. Above the limit, new writes are not admitted; at twice
 * the limit, writes that were admitted earlier also fail with BUSY. After a sync, writes are
 * accepted again. */
static void too_many_unsynced_bytes_are_busy(void) {
    world *w = world_new(check_seed);
    w->options.unsynced_max_bytes = 100000;
    CHECK(world_open(w) == DKV_OK);
    int err = DKV_OK;
    dkv_store_stats stats;
    for (int i = 0; i < 5000 && !err; i++) {
        dkv_store_stats_get(w->store, &stats);
        bool admitted = dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_OK;
        CHECK(admitted == (stats.unsynced_bytes <= 100000));
        err = world_write(w);
    }
    CHECK(err == DKV_ERR_BUSY);
    CHECK(stats.unsynced_bytes > 200000 && stats.unsynced_bytes < 203000); /* one record more */
    world_settle(w);
    CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_OK);
    CHECK(world_write(w) == DKV_OK);
}

/* ---- reads and limits ---- */

/* A record can be read from memory, while it is being written, and from disk. This includes the
 * largest records. */
static void records_are_readable_at_every_stage(void) {
    world *w = world_new(check_seed);
    w->max_value = DKV_VALUE_MAX;
    CHECK(world_open(w) == DKV_OK);
    for (int i = 0; i < 40; i++) {
        CHECK(world_write(w) == DKV_OK);
        uint32_t key = key_of_write(w->writes);
        for (int stage = 0; stage < 6; stage++) {
            world_read(w, key);
            world_step(w);
        }
        world_settle(w);
        world_read(w, key);
        world_settle(w);
        CHECK(w->reads_in_flight == 0);
    }
}

static int apply_raw(world *w, size_t key_len, size_t len, dkv_kind kind, uint64_t hlc) {
    static uint8_t bytes[DKV_VALUE_MAX + 1];
    dkv_record record = {.key = {bytes, key_len},
                         .value = {bytes, len},
                         .version = {hlc, hlc ? 1 : 0},
                         .kind = kind};
    return dkv_store_apply(w->store, &record, 1, NULL);
}

/* Keys of 1 to 16,384 bytes and values of up to 1 MiB are accepted, anything else is INVALID. */
static void limits_are_exact(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    CHECK(apply_raw(w, 0, 5, DKV_KIND_VALUE, 1) == DKV_ERR_INVALID);
    CHECK(apply_raw(w, DKV_KEY_MAX + 1, 5, DKV_KIND_VALUE, 1) == DKV_ERR_INVALID);
    CHECK(apply_raw(w, 1, DKV_VALUE_MAX + 1, DKV_KIND_VALUE, 1) == DKV_ERR_INVALID);
    CHECK(apply_raw(w, 1, 1, DKV_KIND_TOMBSTONE, 1) == DKV_ERR_INVALID);
    CHECK(apply_raw(w, 1, 1, (dkv_kind)2, 1) == DKV_ERR_INVALID);
    CHECK(apply_raw(w, 1, 1, DKV_KIND_VALUE, 0) == DKV_ERR_INVALID);
    CHECK(dkv_store_digest(w->store, 0, UINT64_MAX).records == 0);
    CHECK(apply_raw(w, DKV_KEY_MAX, DKV_VALUE_MAX, DKV_KIND_VALUE, 1) == DKV_OK);
    CHECK(apply_raw(w, 1, 0, DKV_KIND_VALUE, 1) == DKV_OK);
    CHECK(dkv_store_set_facts(w->store, (dkv_slice){0}, 1) == DKV_OK);
    uint8_t *facts = calloc(1, DKV_FACTS_MAX + 1);
    CHECK(dkv_store_set_facts(w->store, (dkv_slice){facts, DKV_FACTS_MAX + 1}, 1) ==
          DKV_ERR_INVALID);
    CHECK(dkv_store_set_facts(w->store, (dkv_slice){facts, DKV_FACTS_MAX}, 2) == DKV_OK);
    free(facts);
}

/* Facts of a large cluster need several parts of META. After a power cut at any moment the store
 * has the latest durable ones, or later ones, never a mixture. */
static void long_facts_survive_a_power_cut(void) {
    static uint8_t facts[DKV_FACTS_MAX];
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = world_new(check_seed + run);
        uint8_t first = 1, last = 1;
        CHECK(world_open(w) == DKV_OK);
        for (int cuts = 0; cuts < 4; cuts++) {
            for (int n = 0; n < 3; n++) {
                size_t len = 1 + (size_t)dkv_rand_below(&w->rand, 500000);
                memset(facts, ++last, len);
                CHECK(dkv_store_set_facts(w->store, (dkv_slice){facts, len},
                                          WORLD_FACTS_COOKIE | last) == DKV_OK);
                for (uint64_t i = dkv_rand_below(&w->rand, 40); i > 0; i--) world_step(w);
            }
            if (w->facts_confirmed) first = (uint8_t)w->facts_confirmed;
            world_stop(w, STOP_POWER);
            CHECK(world_open(w) == DKV_OK);
            dkv_slice found = dkv_store_facts(w->store);
            CHECK(found.len > 0 || first == 1);
            for (size_t i = 0; i < found.len; i++) CHECK(found.data[i] == found.data[0]);
            if (found.len) CHECK(found.data[0] >= first && found.data[0] <= last);
            if (found.len) first = last = found.data[0];
        }
    }
}

/* The same version with other contents is DATA_LOSS and changes nothing. */
static void same_version_with_other_contents_is_data_loss(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    CHECK(apply_raw(w, 5, 100, DKV_KIND_VALUE, 7) == DKV_OK);
    CHECK(apply_raw(w, 5, 100, DKV_KIND_VALUE, 7) == DKV_OK);
    CHECK(apply_raw(w, 5, 200, DKV_KIND_VALUE, 7) == DKV_ERR_DATA_LOSS);
    CHECK(apply_raw(w, 5, 0, DKV_KIND_TOMBSTONE, 7) == DKV_ERR_DATA_LOSS);
}

/* ---- identity and formats ---- */

/* The directory of another cluster or node is refused and stays usable for its owner. */
static void foreign_directory_is_refused(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    uint64_t id = dkv_store_id(w->store);
    write_and_settle(w, 10);
    world_stop(w, STOP_KILL);
    w->options.node_id = "other";
    CHECK(world_open(w) == DKV_ERR_PRECONDITION);
    w->options.node_id = "node";
    w->options.cluster = "elsewhere";
    CHECK(world_open(w) == DKV_ERR_PRECONDITION);
    w->options.cluster = "cluster";
    w->options.cluster_id++;
    CHECK(world_open(w) == DKV_ERR_PRECONDITION);
    w->options.cluster_id--;
    w->options.new_store_id = 4711;
    CHECK(world_open(w) == DKV_OK && !w->report.created);
    CHECK(dkv_store_id(w->store) == id);
    CHECK(world_compare(w) == 0);
}

/* The segments name the cluster too, for a store whose META is lost. */
static void segments_name_the_cluster(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 10);
    world_stop(w, STOP_KILL);
    dkv_disk_job remove = {.op = DKV_DISK_REMOVE, .file = {.kind = DKV_FILE_META}};
    CHECK(dkv_sim_disk_run(w->disk, &remove) == DKV_OK);
    w->options.cluster_id++;
    CHECK(world_open(w) == DKV_ERR_PRECONDITION);
    w->options.cluster_id--;
    CHECK(world_open(w) == DKV_OK && !w->report.created);
}

static void transfer(world *w, dkv_disk_op op, dkv_disk_file file, uint64_t offset, uint8_t *data,
                     uint32_t len) {
    dkv_disk_job job = {.op = op, .file = file, .offset = offset, .len_bytes = len, .data = data};
    CHECK(dkv_sim_disk_run(w->disk, &job) == DKV_OK);
}

/* META with a newer format version is refused, not treated as damage. */
static void newer_meta_version_is_refused(void) {
    world *w = world_new(check_seed);
    dkv_disk_file meta = {.kind = DKV_FILE_META};
    uint8_t header[DKV_META_HEADER_BYTES];
    CHECK(world_open(w) == DKV_OK);
    world_stop(w, STOP_KILL);
    transfer(w, DKV_DISK_READ, meta, 0, header, sizeof header);
    dkv_put_le32(header + 8, DKV_META_VERSION_MAX + 1);
    uint64_t rest = dkv_checksum((dkv_slice){header + 256, sizeof header - 256}, 2);
    dkv_put_le64(header + 248, dkv_checksum((dkv_slice){header, 248}, rest));
    transfer(w, DKV_DISK_WRITE, meta, 0, header, sizeof header);
    CHECK(world_open(w) == DKV_ERR_PROTOCOL);
}

/* A valid record of an unknown kind is refused, not skipped. */
static void newer_record_kind_is_refused(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 3);
    dkv_store_stats stats;
    dkv_store_stats_get(w->store, &stats);
    uint8_t bytes[64];
    dkv_log_at at = {dkv_store_id(w->store), 1, (uint32_t)stats.log_bytes};
    dkv_log_record record = {.kind = (dkv_log_kind)9};
    dkv_log_encode(bytes, at, &record);
    world_stop(w, STOP_KILL);
    dkv_disk_file segment = {.kind = DKV_FILE_SEGMENT, .number = 1};
    transfer(w, DKV_DISK_WRITE, segment, at.offset, bytes, 40);
    CHECK(world_open(w) == DKV_ERR_PROTOCOL);
}

/* The total size of all segment files. */
static uint64_t segment_bytes(world *w) {
    static dkv_disk_file files[1024];
    uint64_t bytes = 0;
    uint32_t n = world_list(w, files, 1024);
    for (uint32_t i = 0; i < n; i++) {
        if (files[i].kind == DKV_FILE_SEGMENT) bytes += files[i].size_bytes;
    }
    return bytes;
}

/* Only the segment that grows has zeros after its records. After a clean stop, none has. */
static void preallocated_zeros_are_removed(void) {
    world *w = world_new(check_seed);
    w->max_value = 16000;
    CHECK(world_open(w) == DKV_OK);
    for (int part = 0; part < 2; part++) {
        dkv_store_stats stats;
        write_and_settle(w, 500);
        dkv_store_stats_get(w->store, &stats);
        CHECK(stats.segments > 1);
        uint64_t room = segment_bytes(w) - stats.log_bytes;
        CHECK(room <= w->options.segment_bytes / 16);
        CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
        CHECK(segment_bytes(w) == stats.log_bytes);
        world_stop(w, STOP_POWER);
        CHECK(world_open(w) == DKV_OK && w->report.clean);
    }
    world_read_all(w);
}

/* A segment holds ten writes of each key, so the next one replaces all of its records. */
static void segments_of_busy_keys_are_removed_without_copies(void) {
    world *w = world_new(check_seed);
    w->max_value = 160;
    w->options.merge_at_once = false;
    CHECK(world_open(w) == DKV_OK);
    for (int i = 0; i < 100; i++) {
        write_and_settle(w, 100);
        CHECK(world_stats(w).segments <= 2 + DKV_MERGE_YOUNG_SEGMENTS);
    }
    CHECK(w->store->segments.last_number > 8 && world_stats(w).merged_bytes == 0);
    /* Merge does not wait for more writes if it is asked to hurry. */
    while (w->store->append.active->end > 2000) write_and_settle(w, 1);
    write_and_settle(w, 8);
    CHECK(world_stats(w).segments == 2);
    dkv_merge_hurry(&w->store->merge);
    world_wait(w, w->now_ns + 1000000000);
    CHECK(world_stats(w).segments == 1 && world_stats(w).merged_bytes > 0);
    world_read_all(w);
}

/* The first record after a start begins another segment. Peers know the position of the log before
 * that, so it must not go back: world_events checks this. */
static void position_does_not_go_back_in_a_new_segment(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    write_and_settle(w, 150);
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK);
    world_events(w);
    CHECK((uint32_t)w->latest.end > 20000);
    w->max_value = 65000;
    while (value_len(w, w->writes + 1) < 50000) w->writes++;
    CHECK(world_write(w) == DKV_OK);
    world_settle(w);
}

/* Notes that a key had the versions 2, 4, 6 ... `n` times. Other keys are written in between. */
static void replace_often(dkv_replaced *replaced, dkv_key_hash hot, uint64_t n) {
    for (uint64_t i = 1; i <= n; i++) {
        dkv_key_hash other = {i, hot.tag + i % 3 * DKV_REPLACED_LISTS + i % 2};
        dkv_replaced_add(replaced, hot, (dkv_version){2 * i, 1});
        if (other.tag != hot.tag) dkv_replaced_add(replaced, other, (dkv_version){2 * i + 1, 1});
    }
}

/* The store knows which of the last versions of a key it has held, however often the key was
 * written. It answers HELD_UNKNOWN for a version that it has forgotten. */
static void replaced_versions_are_remembered(void) {
    dkv_replaced replaced = {0};
    dkv_key_hash hot = {1, 5};
    CHECK(dkv_replaced_find(&replaced, hot, (dkv_version){1, 1}) == DKV_NOT_HELD);
    const uint64_t n = 2 * DKV_REPLACED_MAX, kept = DKV_REPLACED_MAX / 2;
    replace_often(&replaced, hot, n);
    for (uint64_t i = n - kept + 1; i <= n; i++) {
        CHECK(dkv_replaced_find(&replaced, hot, (dkv_version){2 * i, 1}) == DKV_HELD);
        CHECK(dkv_replaced_find(&replaced, hot, (dkv_version){2 * i + 1, 1}) == DKV_NOT_HELD);
    }
    CHECK(dkv_replaced_find(&replaced, hot, (dkv_version){2, 1}) == DKV_HELD_UNKNOWN);
    dkv_replaced_forget(&replaced, hot, (dkv_version){2 * n + 4, 1});
    CHECK(dkv_replaced_find(&replaced, hot, (dkv_version){2 * n + 3, 1}) == DKV_HELD_UNKNOWN);
    dkv_replaced_free(&replaced);
}

/* Records that may wait need no sync of their own: they share that of the next write, or their time
 * ends. */
static void patient_records_share_a_sync(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, 10);
    for (int i = 0; i < 2; i++) {
        uint64_t syncs = world_stats(w).syncs;
        int64_t since_ns = w->now_ns;
        dkv_store_let_wait(w->store, true);
        for (int k = 0; k < 5; k++) CHECK(world_write(w) == DKV_OK);
        dkv_store_let_wait(w->store, false);
        world_settle(w);
        CHECK(w->n_waiting == 5 && world_stats(w).syncs == syncs);
        if (i == 0) { /* a client sends one of them too */
            CHECK(world_apply(w, w->writes) == DKV_OK);
            world_settle(w);
            CHECK(w->now_ns < since_ns + DKV_PATIENCE_NS);
        } else {
            world_wait(w, since_ns + 2 * DKV_PATIENCE_NS);
        }
        CHECK(w->n_waiting == 0 && world_stats(w).syncs == syncs + 1);
    }
}

/* "key81" has the same tag in database 0 and in another one. Their versions must not mix. */
static void replaced_versions_of_two_databases_stay_apart(void) {
    dkv_key_hash first = dkv_hash_key(0, dkv_slice_of("key81"));
    dkv_key_hash twin = dkv_hash_key(dkv_key_hash_database(first), dkv_slice_of("key81"));
    CHECK(first.tag == twin.tag && first.token != twin.token);
    dkv_replaced replaced = {0};
    dkv_replaced_add(&replaced, first, (dkv_version){20, 1});
    dkv_replaced_add(&replaced, twin, (dkv_version){10, 1});
    CHECK(dkv_replaced_find(&replaced, first, (dkv_version){20, 1}) == DKV_HELD);
    CHECK(dkv_replaced_find(&replaced, first, (dkv_version){10, 1}) == DKV_NOT_HELD);
    dkv_replaced_free(&replaced);
}

static const check_test tests[] = {
    CHECK_TEST(replaced_versions_of_two_databases_stay_apart),
    CHECK_TEST(patient_records_share_a_sync),
    CHECK_SLOW_TEST(replaced_versions_are_remembered),
    CHECK_SLOW_TEST(confirmed_writes_survive_any_crash),
    CHECK_TEST(preallocated_zeros_are_removed),
    CHECK_TEST(segments_of_busy_keys_are_removed_without_copies),
    CHECK_SLOW_TEST(confirmed_writes_survive_a_full_disk),
    CHECK_TEST(segments_stay_until_newer_records_are_durable),
    CHECK_SLOW_TEST(survives_a_crash_after_every_job),
    CHECK_SLOW_TEST(interrupted_recovery_reports_no_damage),
    CHECK_TEST(writes_share_syncs),
    CHECK_TEST(a_trickle_of_records_does_not_put_the_sync_off),
    CHECK_TEST(too_many_unsynced_bytes_are_busy),
    CHECK_TEST(records_are_readable_at_every_stage),
    CHECK_TEST(limits_are_exact),
    CHECK_SLOW_TEST(long_facts_survive_a_power_cut),
    CHECK_TEST(same_version_with_other_contents_is_data_loss),
    CHECK_TEST(foreign_directory_is_refused),
    CHECK_TEST(position_does_not_go_back_in_a_new_segment),
    CHECK_TEST(segments_name_the_cluster),
    CHECK_TEST(newer_meta_version_is_refused),
    CHECK_TEST(newer_record_kind_is_refused),
};
CHECK_MAIN(tests)
