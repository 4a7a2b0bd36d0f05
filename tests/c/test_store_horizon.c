/* The store forgets deleted keys up to the horizon, in memory and on disk, and no old value ever
 * returns. */
#define WORLD_HAS_DATABASES true

#include "base/plant.h"
#include "store/log.h"
#include "store_world.h"

#define WAIT_NS 20000000000LL

static world *new_world(uint64_t seed) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world_new(seed);
    CHECK(world_open(the_world) == DKV_OK);
    return the_world;
}

/* Applies a record of another key than those of the world. */
static void apply_other(world *w, char prefix, uint64_t key, dkv_record record) {
    static uint8_t value[60000];
    char text[32];
    snprintf(text, sizeof text, "%c-%" PRIu64, prefix, key);
    record.key = dkv_slice_of(text);
    record.value.data = value;
    record.version.origin = 7;
    w->writes = 1;
    w->waiting[1]++;
    w->n_waiting++;
    CHECK(dkv_store_apply(w->store, &record, 1, NULL) == DKV_OK);
    if (w->n_waiting == 16) world_settle(w);
}

/* Opens the store as its node does: with the horizon that it knew before. */
static void reopen(world *w) {
    CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
    CHECK(world_compare(w) == 0);
    world_tell_horizon(w);
}

/* ---- the index ---- */

/* All tombstones up to the horizon leave the index, and no others. */
static void tombstones_leave_the_index(void) {
    world *w = new_world(check_seed);
    world_write_and_settle(w, 500);
    uint64_t tombstones = world_stats(w).tombstones;
    CHECK(tombstones > 0 && world_stats(w).waiting_tombstones == tombstones);
    world_move_horizon(w);
    world_write_and_settle(w, 50);
    world_wait(w, w->now_ns + WAIT_NS);
    uint64_t later = 0, values = 0;
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        bool is_deleted = w->current[key] && is_deletion(w->current[key]);
        later += is_deleted && w->current[key] > w->horizon;
        values += w->current[key] && !is_deleted;
    }
    CHECK(world_stats(w).tombstones == later && world_stats(w).waiting_tombstones == later);
    CHECK(later > 0 && world_stats(w).records == later + values);
    world_read_all(w);
}

/* ---- expired values ---- */

/* Writes values that all expire at about the same time, beside others that do not. */
static void write_expiring(world *w, uint64_t n) {
    for (uint64_t i = 0; i < n; i++) {
        dkv_record record = {.value.len = 1000, .version.hlc = dkv_hlc_of_ms(1000 + i)};
        if (i % 10) record.expires_ms = 5000 + i % 100;
        apply_other(w, i % 10 ? 'e' : 's', i, record);
    }
    world_settle(w);
}

/* Soon after the horizon has passed their end, expired values are gone from the index and from the
 * disk, although nobody writes or reads them. The store also knows their end after a restart. */
static void expired_values_leave(void) {
    for (int restart = 0; restart < 3; restart++) {
        world *w = new_world(check_seed);
        write_expiring(w, 1000);
        if (restart == 2) CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == 0);
        if (restart) {
            world_stop(w, STOP_KILL);
            CHECK(world_open(w) == DKV_OK);
        }
        set_horizon(w->store, dkv_hlc_of_ms(4999));
        world_wait(w, w->now_ns + WAIT_NS);
        CHECK(world_stats(w).records == 1000 && world_stats(w).merged_bytes == 0);
        set_horizon(w->store, dkv_hlc_of_ms(5100));
        world_wait(w, w->now_ns + WAIT_NS);
        dkv_store_stats stats = world_stats(w);
        CHECK(stats.records < 200 && stats.log_bytes < 300000);
    }
}

/* Expired values between many others leave the index too, although the store does not copy the
 * others. */
static void few_expired_values_leave_the_index(void) {
    world *w = new_world(check_seed);
    for (uint64_t i = 0; i < 2000; i++) {
        dkv_record record = {.value.len = 500, .version.hlc = dkv_hlc_of_ms(1000 + i)};
        if (i % 4 == 0) record.expires_ms = 5000;
        apply_other(w, i % 4 ? 's' : 'e', i, record);
    }
    world_settle(w);
    uint64_t log_bytes = world_stats(w).log_bytes;
    set_horizon(w->store, dkv_hlc_of_ms(5000));
    world_wait(w, w->now_ns + WAIT_NS);
    dkv_store_stats stats = world_stats(w);
    CHECK(stats.records >= 1500 && stats.records < 1500 + 50);
    CHECK(stats.merged_bytes < log_bytes / 10);
}

/* While a member is away, the horizon stands still in half of the ring. There, tombstones and
 * expired values stay, and merge does not read or copy them again and again. When the member is
 * back, they leave too. */
static void a_part_of_the_ring_can_wait(void) {
    world *w = new_world(check_seed);
    dkv_horizons horizons = {0};
    dkv_hlc late = dkv_hlc_of_ms(9000);
    write_expiring(w, 2000);
    for (uint64_t i = 0; i < 1000; i++) {
        dkv_record deletion = {.kind = DKV_KIND_TOMBSTONE, .version.hlc = dkv_hlc_of_ms(4000 + i)};
        apply_other(w, 'd', i, deletion);
    }
    world_settle(w);
    CHECK(dkv_horizons_raise(&horizons, 0, UINT64_MAX / 2, late) == DKV_OK);
    CHECK(dkv_store_set_horizons(w->store, &horizons) == DKV_OK);
    world_wait(w, w->now_ns + WAIT_NS);
    dkv_store_stats half = world_stats(w);
    CHECK(half.tombstones > 400 && half.tombstones < 600);
    CHECK(half.records - half.tombstones > 900 && half.records - half.tombstones < 1300);
    CHECK(dkv_store_awaits_horizon(w->store));
    CHECK(dkv_store_next_timer(w->store) > w->now_ns + WAIT_NS);
    for (uint64_t i = 1; i <= 100; i++) { /* the others go on */
        CHECK(!dkv_horizons_raise(&horizons, 0, UINT64_MAX / 2, late + dkv_hlc_of_ms(i)));
        CHECK(dkv_store_set_horizons(w->store, &horizons) == DKV_OK);
        world_wait(w, w->now_ns + WAIT_NS / 100);
    }
    CHECK(world_stats(w).merged_bytes <= half.merged_bytes + half.live_bytes);
    dkv_horizons_free(&horizons);
    set_horizon(w->store, late + dkv_hlc_of_ms(101));
    world_wait(w, w->now_ns + WAIT_NS);
    CHECK(world_stats(w).tombstones == 0 && world_stats(w).records < 400);
    CHECK(!dkv_store_awaits_horizon(w->store));
}

/* ---- the log ---- */

/* Writes, moves the horizon, merges, and stops after `crash` disk jobs. Returns false if that were
 * all of them. */
static bool live_until(world *w, uint64_t crash) {
    uint64_t jobs = 0;
    for (uint64_t i = 0; i < 160 && jobs < crash; i++) {
        CHECK(world_write(w) == DKV_OK);
        if (i % 8 == 7) world_move_horizon(w);
        if (i % 4) continue;
        while (jobs < crash && world_step(w)) jobs++;
    }
    return jobs >= crash;
}

/* The process or the machine stops after each disk job of a run that writes, deletes, merges and
 * moves the horizon. Then the same happens after some jobs of the next run. */
static void nothing_returns_after_any_crash(void) {
    bool crashed = true;
    for (uint64_t crash = 1; crashed; crash++) {
        world *w = new_world(check_seed);
        w->max_value = 30000;
        w->lifetime = crash % 2 ? 50 : 0;
        crashed = live_until(w, crash);
        for (uint64_t again = 0; again < 4; again++) {
            world_stop(w, (crash + again) % 3 ? STOP_POWER : STOP_KILL);
            reopen(w);
            live_until(w, 1 + mix(crash, again) % 60);
        }
        world_stop(w, STOP_POWER);
        reopen(w);
        world_read_all(w);
    }
}

#define STATIC_KEYS 30000u
#define QUEUE_LEN 3000u

/* Writes data that stays. Every tenth key is written twice, so the old segments have dead values.
 */
static void write_static(world *w) {
    for (uint64_t i = 0; i < STATIC_KEYS + STATIC_KEYS / 10; i++) {
        uint64_t key = i < STATIC_KEYS ? i : (i - STATIC_KEYS) * 10;
        dkv_record record = {.value.len = 500, .version.hlc = dkv_hlc_of_ms(1 + i)};
        apply_other(w, 's', key, record);
    }
}

/* Puts the keys [from, to) of a queue, deletes each some time later, and lets the horizon follow.
 * The static data stays as it is, so the store has a constant size. */
static void run_queue(world *w, uint64_t from, uint64_t to) {
    for (uint64_t i = from; i < to; i++) {
        uint64_t now = dkv_hlc_of_ms(10000 + i);
        dkv_record value = {.value.len = 200, .version.hlc = now};
        dkv_record deletion = {.kind = DKV_KIND_TOMBSTONE, .version.hlc = now};
        apply_other(w, 'q', i, value);
        if (i < QUEUE_LEN) continue;
        apply_other(w, 'q', i - QUEUE_LEN, deletion);
        if (i % QUEUE_LEN) continue;
        set_horizon(w->store, now - dkv_hlc_of_ms(QUEUE_LEN));
        world_wait(w, w->now_ns + WAIT_NS / 200);
        dkv_store_stats stats = world_stats(w);
        CHECK(stats.records <= STATIC_KEYS + 2 * QUEUE_LEN + 2);
        CHECK(stats.log_bytes < stats.live_bytes + stats.live_bytes / 2);
        CHECK(stats.index_bytes < 60 * STATIC_KEYS);
    }
}

/* Damages all copies of a record in the log. Returns their number. */
static int damage_record(world *w, const char *key, dkv_hlc hlc) {
    static dkv_disk_file files[1024];
    int n = 0;
    for (uint32_t i = world_list(w, files, 1024); i-- > 0;) {
        if (files[i].kind != DKV_FILE_SEGMENT) continue;
        dkv_slice bytes = dkv_sim_disk_durable(w->disk, files[i]);
        dkv_log_at at = {dkv_store_id(w->store), files[i].number, DKV_LOG_HEADER_BYTES};
        for (; at.offset + DKV_LOG_RECORD_HEADER_BYTES <= bytes.len; at.offset += 8) {
            const uint8_t *data = bytes.data + at.offset;
            uint32_t len = dkv_log_plausible_length(data);
            dkv_log_record record;
            if (!len || at.offset + len > bytes.len || dkv_log_decode(data, at, &record)) continue;
            if (record.record.version.hlc != hlc) continue;
            if (!dkv_slice_eq(record.record.key, dkv_slice_of(key))) continue;
            CHECK(dkv_sim_disk_flip(w->disk, files[i], at.offset + 8, 0) == DKV_OK);
            n++;
        }
    }
    return n;
}

/* If a deletion is damaged on the disk after the index has forgotten it, its older value may
 * return. But then the store reports damage when it opens, and the node compares its records with
 * others. Merge must not remove that evidence. */
static void a_damaged_deletion_is_noticed(void) {
    world *w = new_world(check_seed);
    dkv_store_entry entry;
    dkv_record value = {.value.len = 100, .version.hlc = dkv_hlc_of_ms(1)};
    apply_other(w, 'x', 1, value);
    write_static(w);
    run_queue(w, 0, 2 * QUEUE_LEN);
    value = (dkv_record){.kind = DKV_KIND_TOMBSTONE, .version.hlc = dkv_hlc_of_ms(9000)};
    apply_other(w, 'x', 1, value);
    run_queue(w, 2 * QUEUE_LEN, 3 * QUEUE_LEN + 1);
    w->may_lose = true;
    CHECK(dkv_store_peek(w->store, dkv_hash_key(0, dkv_slice_of("x-1")), &entry) != DKV_OK);
    CHECK(damage_record(w, "x-1", value.version.hlc) == 1);
    uint64_t merged = world_stats(w).merged_bytes;
    run_queue(w, 3 * QUEUE_LEN + 1, 6 * QUEUE_LEN);
    CHECK(world_stats(w).merged_bytes > merged);
    world_stop(w, STOP_KILL);
    world_remove_catalogs(w->disk);
    CHECK(world_open(w) == DKV_OK);
    bool is_back = dkv_store_peek(w->store, dkv_hash_key(0, dkv_slice_of("x-1")), &entry) == DKV_OK;
    CHECK(!is_back || w->report.damaged_records > 0);
}

/* Writes values of 1000 bytes to the keys [from, to). */
static void write_keys(world *w, uint64_t from, uint64_t to, uint64_t ms) {
    for (uint64_t key = from; key < to; key++) {
        apply_other(w, 's', key, (dkv_record){.value.len = 1000, .version.hlc = dkv_hlc_of_ms(ms)});
    }
    world_settle(w);
}

/* A value has expired, and all replicas have forgotten it except this one, where the disk damages
 * it. The older value of its key does not return. */
static void a_damaged_expired_value_hides_older_ones(void) {
    world *w = new_world(check_seed);
    dkv_store_entry entry;
    dkv_slice key = dkv_slice_of("x-1");
    dkv_record value = {.value.len = 100, .version.hlc = dkv_hlc_of_ms(1)};
    apply_other(w, 'x', 1, value);
    write_keys(w, 0, 200, 10);
    value = (dkv_record){.version.hlc = dkv_hlc_of_ms(20), .expires_ms = 30};
    apply_other(w, 'x', 1, value);
    write_keys(w, 200, 400, 10);
    set_horizon(w->store, dkv_hlc_of_ms(40));
    world_wait(w, w->now_ns + WAIT_NS);
    CHECK(damage_record(w, "x-1", value.version.hlc) == 1);
    w->may_lose = true;
    w->reads_in_flight++;
    CHECK(dkv_store_read(w->store, key, dkv_hash_key(0, key), WORLD_READ_COOKIE) == DKV_OK);
    world_settle(w);
    CHECK(w->damaged_events == 1);
    world_set_facts(w); /* the node knows about the damage */
    write_keys(w, 100, 300, 50);
    set_horizon(w->store, dkv_hlc_of_ms(60));
    world_wait(w, w->now_ns + WAIT_NS);
    world_stop(w, STOP_KILL);
    CHECK(world_open(w) == DKV_OK && w->report.damaged_records == 0);
    CHECK(dkv_store_peek(w->store, dkv_hash_key(0, key), &entry) == DKV_ERR_NOT_FOUND);
}

static void write_large(world *w, uint64_t key, uint32_t len, uint64_t ms) {
    apply_other(w, 'l', key, (dkv_record){.value.len = len, .version.hlc = dkv_hlc_of_ms(ms)});
}

static void wait_for_horizon(world *w, dkv_hlc horizon) {
    world_settle(w);
    set_horizon(w->store, horizon);
    world_wait(w, w->now_ns + WAIT_NS);
}

/* The store has forgotten a deletion. Then it gets an even older value from a replica that was
 * restored from an old copy, and deletes it again. After a restart, merge removes the segment with
 * the first deletion, and the one with the second. The value does not return. */
static void an_older_value_is_deleted_for_good(void) {
    for (int scans = 0; scans < 2; scans++) {
        world *w = new_world(check_seed);
        dkv_store_entry entry;
        dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of("x-1"));
        dkv_record deletion = {.kind = DKV_KIND_TOMBSTONE, .version.hlc = dkv_hlc_of_ms(9)};
        apply_other(w, 'x', 1, deletion);
        write_large(w, 1, 60000, 10);
        wait_for_horizon(w, deletion.version.hlc);
        CHECK(dkv_store_peek(w->store, hash, &entry) == DKV_ERR_NOT_FOUND);
        write_large(w, 2, 10000, 10); /* in the second segment */
        apply_other(w, 'x', 1, (dkv_record){.version.hlc = dkv_hlc_of_ms(5)});
        write_large(w, 3, 50000, 10);
        write_large(w, 4, 10000, 10); /* in the third segment */
        apply_other(w, 'x', 1,
                    (dkv_record){.kind = deletion.kind, .version.hlc = dkv_hlc_of_ms(6)});
        write_large(w, 5, 50000, 10);
        write_large(w, 6, 10000, 10);
        world_settle(w);
        world_stop(w, STOP_KILL);
        if (scans) world_remove_catalogs(w->disk);
        CHECK(world_open(w) == DKV_OK);
        wait_for_horizon(w, deletion.version.hlc + 1);
        for (uint64_t key = 1; key <= 5; key++) {
            if (key != 2 && key != 3) write_large(w, key, 10, 11);
        }
        wait_for_horizon(w, deletion.version.hlc + 2);
        world_stop(w, STOP_KILL);
        CHECK(world_open(w) == DKV_OK);
        CHECK(dkv_store_peek(w->store, hash, &entry) || entry.kind == DKV_KIND_TOMBSTONE);
    }
}

/* Fills a new segment, which has room for some small records after that. */
static void begin_segment(world *w, uint64_t key) {
    write_large(w, key, 60000, 10);
}

/* Replaces the large value of a segment, so that merge removes the segment. */
static void empty_segment(world *w, uint64_t key) {
    write_large(w, key, 10, 11);
}

static void write_x(world *w, dkv_kind kind, uint64_t ms) {
    apply_other(w, 'x', 1, (dkv_record){.kind = kind, .version.hlc = dkv_hlc_of_ms(ms)});
}

static bool has_x(const world *w) {
    dkv_store_entry entry;
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of("x-1"));
    return dkv_store_peek(w->store, hash, &entry) == DKV_OK && entry.kind == DKV_KIND_VALUE;
}

static void restart(world *w, bool scans) {
    world_stop(w, STOP_KILL);
    if (scans) world_remove_catalogs(w->disk);
    CHECK(world_open(w) == DKV_OK);
}

/* The store has forgotten a deletion, and then gets an older value. The process ends before the
 * next deletion is written or durable. If the value is gone after the restart, it does not return
 * when merge has removed the segment with the first deletion. */
static void an_older_value_returns_after_no_crash(void) {
    for (int run = 0; run < 24; run++) {
        world *w = new_world(check_seed);
        begin_segment(w, 1);
        write_x(w, DKV_KIND_TOMBSTONE, 9);
        wait_for_horizon(w, dkv_hlc_of_ms(9));
        begin_segment(w, 2);
        write_x(w, DKV_KIND_VALUE, 5);
        world_settle(w);
        CHECK(has_x(w));
        write_x(w, DKV_KIND_TOMBSTONE, 6);
        for (int jobs = run / 2; jobs > 0; jobs--) world_step(w);
        restart(w, run % 2);
        bool was_there = has_x(w);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 1);
        empty_segment(w, 1);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 2);
        CHECK(world_stats(w).log_bytes < 70000);
        restart(w, run % 2);
        CHECK(has_x(w) == was_there && (!was_there || run < 12));
    }
}

/* The same, but merge has copied the first deletion behind the older value and the next deletion.
 * The copy covers the value as long as that is in the log. */
static void a_copied_deletion_covers_later_values(void) {
    for (int scans = 0; scans < 2; scans++) {
        world *w = new_world(check_seed);
        begin_segment(w, 1);
        write_large(w, 6, 10, 10);
        begin_segment(w, 2);
        write_large(w, 6, 10, 11); /* a dead value in the first segment needs guards */
        write_x(w, DKV_KIND_TOMBSTONE, 9);
        wait_for_horizon(w, dkv_hlc_of_ms(9));
        begin_segment(w, 3);
        write_x(w, DKV_KIND_VALUE, 5);
        begin_segment(w, 4);
        write_x(w, DKV_KIND_TOMBSTONE, 6);
        begin_segment(w, 5);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 1);
        empty_segment(w, 2);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 2);
        restart(w, scans);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 3);
        empty_segment(w, 1);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 4);
        empty_segment(w, 4);
        empty_segment(w, 5);
        wait_for_horizon(w, dkv_hlc_of_ms(9) + 5);
        restart(w, scans);
        CHECK(!has_x(w));
    }
}

/* A queue beside static data: each key is put and deleted once. The store does not grow, neither in
 * memory nor on disk, however long this takes. After a restart, hardly any deleted key is back. */
static void a_queue_does_not_grow(void) {
    world *w = world_new(check_seed);
    w->options.segment_bytes = 1 << 20;
    CHECK(world_open(w) == DKV_OK);
    write_static(w);
    run_queue(w, 0, 350000);
    uint64_t tombstones = world_stats(w).tombstones;
    for (int clean = 0; clean < 2; clean++) {
        if (clean) CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
        world_stop(w, STOP_KILL);
        CHECK(world_open(w) == DKV_OK);
        CHECK(world_stats(w).tombstones <= tombstones + QUEUE_LEN);
    }
}

/* The same on a disk that is sometimes full. */
static void nothing_returns_on_a_full_disk(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        dkv_sim_disk_tell_space(w->disk, run % 2);
        w->max_value = 8000;
        for (int lives = 0; lives < 6; lives++) {
            uint64_t bytes = dkv_sim_disk_bytes(w->disk) + dkv_rand_below(&w->rand, 60000);
            if (lives > 0) dkv_sim_disk_limit(w->disk, bytes);
            for (int i = 0; i < 300; i++) {
                int err = world_write(w);
                CHECK(err == DKV_OK || err == DKV_ERR_BUSY || err == DKV_ERR_NO_SPACE);
                for (uint64_t n = dkv_rand_below(&w->rand, 8); n > 0; n--) world_step(w);
                if (i % 32 == 0) dkv_store_retry(w->store);
                if (i % 32 == 16) world_move_horizon(w);
            }
            world_stop(w, STOP_POWER);
            dkv_sim_disk_limit(w->disk, 0);
            CHECK(world_open(w) == DKV_OK && world_compare(w) == 0);
            world_tell_horizon(w);
        }
    }
}

/* A range of keys that was dropped stays away after any crash, whatever is merged in between. Keys
 * that were written again afterwards stay. */
static void dropped_ranges_stay_away(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        world *w = new_world(check_seed * 1000003 + run);
        w->max_value = 30000;
        for (int lives = 0; lives < 5; lives++) {
            uint64_t first = dkv_rand_next(&w->rand), part = UINT64_MAX / 4;
            world_write_and_settle(w, dkv_rand_below(&w->rand, 100));
            world_drop(w, first, first < UINT64_MAX - part ? first + part : UINT64_MAX);
            world_move_horizon(w);
            live_until(w, dkv_rand_below(&w->rand, 300));
            world_stop(w, dkv_rand_below(&w->rand, 2) ? STOP_POWER : STOP_KILL);
            reopen(w);
            world_read_all(w);
        }
    }
}

/* The store has dropped a record, and then got an earlier version of it from another replica. */
static void earlier_version_counts_after_a_drop(void) {
    static const stop_kind stops[] = {STOP_KILL, STOP_POWER};
    for (size_t i = 0; i < sizeof stops / sizeof *stops; i++) {
        world *w = new_world(check_seed);
        dkv_record record = {.key = dkv_slice_of("key"), .version = {9, 1}};
        dkv_store_entry entry;
        CHECK(dkv_store_apply(w->store, &record, 0, NULL) == DKV_OK);
        CHECK(dkv_store_forget(w->store, 0, UINT64_MAX, 10) == 1);
        record.version.hlc = 5;
        CHECK(dkv_store_apply(w->store, &record, 0, NULL) == DKV_OK);
        w->waiting[0] = 2;
        w->n_waiting = 2;
        world_settle(w);
        for (int lives = 0; lives < 3; lives++) {
            world_stop(w, stops[i]);
            CHECK(world_open(w) == DKV_OK);
            CHECK(dkv_store_peek(w->store, dkv_record_hash(&record), &entry) == DKV_OK);
            CHECK(entry.version.hlc == 5);
        }
    }
}

static const check_test tests[] = {
    CHECK_TEST(tombstones_leave_the_index),
    CHECK_TEST(expired_values_leave),
    CHECK_TEST(few_expired_values_leave_the_index),
    CHECK_SLOW_TEST(a_queue_does_not_grow),
    CHECK_TEST(a_part_of_the_ring_can_wait),
    CHECK_SLOW_TEST(dropped_ranges_stay_away),
    CHECK_SLOW_TEST(nothing_returns_on_a_full_disk),
    CHECK_SLOW_TEST(a_damaged_deletion_is_noticed),
    CHECK_SLOW_TEST(nothing_returns_after_any_crash),
    CHECK_TEST(earlier_version_counts_after_a_drop),
    CHECK_TEST(a_damaged_expired_value_hides_older_ones),
    CHECK_TEST(an_older_value_is_deleted_for_good),
    CHECK_TEST(an_older_value_returns_after_no_crash),
    CHECK_TEST(a_copied_deletion_covers_later_values),
};
CHECK_MAIN(tests)
