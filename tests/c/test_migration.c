/* The migration of the first release's directories, on a simulated disk. The tests make such a
 * directory from one of today's; tests/releases has directories that the release itself wrote. */
#include "node/facts.h"
#include "node/inspection.h"
#include "store_world.h"

#define FILES_MAX 64u
#define PEER_STORE_ID 0x1122334455667788u
#define PEER_LOST_MS 12345u

static const dkv_disk_file meta_file = {.kind = DKV_FILE_META};
static const dkv_disk_file index_file = {.kind = DKV_FILE_INDEX};

static dkv_cluster_map *map; /* of the members "node" and "peer" */
static dkv_rings rings;
static dkv_placement *placement;

static void make_map(void) {
    if (map) return;
    CHECK(dkv_cluster_map_new("cluster", 2, &map) == DKV_OK);
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "node", .weight = 1}) == DKV_OK);
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "peer", .weight = 1}) == DKV_OK);
    map->cluster_id = 0xC1D;
    CHECK(dkv_placement_new(&rings, map, 0, &placement) == DKV_OK);
}

static int run_job(world *w, dkv_disk_op op, dkv_disk_file file, uint64_t offset, uint8_t *data,
                   uint32_t len) {
    dkv_disk_job job = {.op = op, .file = file, .offset = offset, .len_bytes = len, .data = data};
    return dkv_sim_disk_run(w->disk, &job);
}

/* ---- making an old directory ---- */

static uint64_t mix_number(uint64_t hash, uint64_t number) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, number);
    return dkv_checksum((dkv_slice){bytes, 8}, hash);
}

/* Share i has the state i % 3, and the lost ones waive their first place. */
static uint32_t put_old_facts(uint8_t *to) {
    uint64_t digest = dkv_checksum(dkv_slice_of("cluster"), 0);
    digest = mix_number(mix_number(mix_number(digest, 1), 2), 2);
    for (unsigned m = 0; m < 2; m++) {
        const char *id = map->members[m].id, *texts[] = {id, id, "", id};
        for (unsigned i = 0; i < 4; i++) digest = dkv_checksum(dkv_slice_of(texts[i]), digest);
        digest = mix_number(mix_number(digest, 1), 0);
    }
    to[0] = 3;
    to[1] = 1;
    dkv_put_le16(to + 6, 1);
    dkv_put_le64(to + 8, digest);
    dkv_put_le32(to + 16, placement->shares.n);
    memcpy(to + 20, (const uint8_t[]){4, 'p', 'e', 'e', 'r'}, 5);
    dkv_put_le64(to + 25, PEER_STORE_ID);
    dkv_put_le64(to + 33, PEER_LOST_MS);
    for (uint32_t i = 0; i < placement->shares.n; i++) {
        to[41 + i] = (uint8_t)(i % 3 == 2 ? 6 : i % 3);
    }
    return 41 + placement->shares.n;
}

/* The slot `stale` has an earlier state, without facts. */
static void put_old_meta(world *w, uint64_t tag, unsigned stale) {
    static uint8_t slot[DKV_META_STRIDE];
    for (unsigned i = 0; i < 2; i++) {
        memset(slot, 0, sizeof slot);
        CHECK(!run_job(w, DKV_DISK_READ, meta_file, i * DKV_META_STRIDE, slot, 190));
        dkv_slice facts = {slot + 256, i == stale ? 0 : put_old_facts(slot + 256)};
        dkv_put_le32(slot + 8, 1);
        dkv_put_le32(slot + 12, (uint32_t)facts.len);
        dkv_put_le64(slot + 16, i == stale ? 8 : 9);
        dkv_put_le64(slot + 32, tag);
        dkv_put_le64(slot + 248, dkv_checksum((dkv_slice){slot, 248}, dkv_checksum(facts, 2)));
        CHECK(!run_job(w, DKV_DISK_WRITE, meta_file, i * DKV_META_STRIDE, slot, sizeof slot));
    }
}

static dkv_disk_file last_segment;

static void put_old_headers_and_index(world *w, uint64_t tag) {
    dkv_disk_file files[FILES_MAX];
    uint8_t header[DKV_LOG_HEADER_BYTES], index[36 + 8 * FILES_MAX] = {0};
    uint32_t n = 0;
    last_segment.number = 0;
    for (uint32_t i = world_list(w, files, FILES_MAX); i-- > 0;) {
        if (files[i].kind != DKV_FILE_SEGMENT) continue;
        if (files[i].number > last_segment.number) last_segment = files[i];
        CHECK(!run_job(w, DKV_DISK_READ, files[i], 0, header, sizeof header));
        dkv_put_le32(header + 8, 1);
        dkv_put_le64(header + 240, 0);
        dkv_put_le64(header + 248, dkv_checksum((dkv_slice){header, 248}, 1));
        CHECK(!run_job(w, DKV_DISK_WRITE, files[i], 0, header, sizeof header));
        dkv_put_le64(index + 36 + 8 * n++, files[i].size_bytes << 32 | files[i].number);
    }
    CHECK(n >= 2);
    if (!tag) return;
    dkv_put_le32(index + 8, 24 + 8 * n);
    dkv_put_le32(index + 24, n);
    dkv_put_le64(index, dkv_checksum((dkv_slice){index + 8, 28 + 8 * n}, tag));
    CHECK(!run_job(w, DKV_DISK_CREATE, index_file, 0, NULL, 0));
    CHECK(!run_job(w, DKV_DISK_WRITE, index_file, 0, index, 36 + 8 * n));
}

static dkv_sim_disk *original;
static uint64_t confirmed[WORLD_KEYS];

/* Puts the old directory back. The seed decides what the next power cuts tear. */
static void restore(world *w, uint64_t seed) {
    dkv_disk_file files[FILES_MAX];
    world_stop(w, STOP_KILL);
    dkv_sim_disk_del(w->disk);
    w->disk = original;
    uint32_t n = world_list(w, files, FILES_MAX);
    CHECK(dkv_sim_disk_new(seed, &w->disk) == DKV_OK);
    for (uint32_t i = 0; i < n; i++) {
        dkv_slice bytes = dkv_sim_disk_durable(original, files[i]);
        CHECK(!run_job(w, DKV_DISK_CREATE, files[i], 0, NULL, 0));
        CHECK(!run_job(w, DKV_DISK_WRITE, files[i], 0, (uint8_t *)bytes.data, (uint32_t)bytes.len));
        CHECK(!run_job(w, DKV_DISK_SYNC, files[i], 0, NULL, 0));
    }
    CHECK(!run_job(w, DKV_DISK_SYNC_DIR, meta_file, 0, NULL, 0));
}

/* `stale`: see put_old_meta; 2 for neither slot. */
static world *old_world(bool is_clean, unsigned stale, dkv_durability durability) {
    world *w = world_new(check_seed);
    make_map();
    w->max_value = 16000;
    w->options.durability = durability;
    w->options.interval_ms = 1;
    w->options.boot_id = 1;
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, 180);
    if (is_clean) CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    memcpy(confirmed, w->confirmed, sizeof confirmed);
    world_remove_catalogs(w->disk);
    put_old_headers_and_index(w, is_clean ? 7 : 0);
    put_old_meta(w, is_clean ? 7 : 0, stale);
    dkv_sim_disk_del(original);
    CHECK(dkv_sim_disk_copy(w->disk, &original) == DKV_OK);
    restore(w, check_seed);
    return w;
}

/* ---- starting ---- */

static uint64_t changes_left = UINT64_MAX; /* jobs until the one that fails; reads do not count */
static int failure;                        /* of that job. CANCELLED: it has begun */
static bool has_migrated;

static int run_until_failure(void *disk, dkv_disk_job *job) {
    bool reads = job->op == DKV_DISK_READ || job->op == DKV_DISK_LIST || job->op == DKV_DISK_SPACE;
    if (!reads && changes_left == 1 && failure == DKV_ERR_CANCELLED) dkv_sim_disk_submit(disk, job);
    if (!reads && changes_left > 0) changes_left--;
    return changes_left == 0 ? (job->err = failure) : dkv_sim_disk_run(disk, job);
}

static int migrate(world *w) {
    dkv_inspection inspection = {.dir = {.run = run_until_failure, .disk = w->disk}};
    int err = dkv_inspection_run(&inspection, map, "node");
    has_migrated = !err && inspection.needs_migration;
    if (has_migrated) err = dkv_migration_run(&inspection.migration, &inspection.dir);
    dkv_inspection_free(&inspection);
    return err;
}

static int start(world *w) {
    int err = migrate(w);
    w->options.run_id += 2;
    return err ? err
               : dkv_store_open(&w->options, run_until_failure, w->disk, &w->store, &w->report);
}

/* Starts until the step `step` fails with `err`. False if there are fewer steps. */
static bool fail_at(world *w, uint64_t step, int err, stop_kind stop) {
    changes_left = step;
    failure = err;
    int result = start(w);
    bool has_failed = changes_left == 0;
    changes_left = UINT64_MAX;
    CHECK(result == (has_failed ? err : DKV_OK));
    world_stop(w, stop);
    return has_failed;
}

static uint32_t count_lost_keys(world *w) {
    uint32_t lost = 0;
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        dkv_store_entry entry = {0};
        dkv_store_peek(w->store, hash_of(key), &entry);
        lost += number_of(entry.version) != confirmed[key];
    }
    return lost;
}

static void check_converted_facts(const world *w) {
    dkv_facts facts;
    dkv_trust trust;
    CHECK(dkv_facts_get(dkv_store_facts(w->store), &facts) == DKV_OK);
    CHECK(dkv_trust_init(&trust, placement, dkv_store_id(w->store), facts.trust) == DKV_OK);
    CHECK(trust.replacement && trust.restarted);
    CHECK(trust.remembered[1] == PEER_STORE_ID && trust.lost_ms[1] == PEER_LOST_MS);
    for (uint32_t i = 0; i < placement->shares.n; i++) {
        CHECK(trust.states[i] == i % 3 && trust.waived[i] == (i % 3 == 2));
    }
    dkv_trust_free(&trust);
}

/* The store opens with all records and facts, at level 1, and needs no further migration. */
static void check_whole(world *w) {
    CHECK(start(w) == DKV_OK && w->report.damaged_records == 0 && !w->report.created);
    CHECK(dkv_store_id(w->store) == w->options.new_store_id && count_lost_keys(w) == 0);
    world_read_all(w);
    check_converted_facts(w);
    world_stop(w, STOP_POWER);
    CHECK(migrate(w) == DKV_OK && !has_migrated);
    CHECK(dkv_le32(dkv_sim_disk_durable(w->disk, meta_file).data + 8) == 3);
    CHECK(run_job(w, DKV_DISK_REMOVE, index_file, 0, NULL, 0) == DKV_ERR_NOT_FOUND);
}

/* ---- tests ---- */

/* At every step of the migration, and of the opening that follows it. */
static void a_kill_or_power_cut_at_every_step_loses_nothing(void) {
    for (unsigned shape = 0; shape < 3; shape++) {
        world *w = old_world(shape == 2, shape, DKV_DURABILITY_ALWAYS);
        uint64_t step = 1;
        for (bool more = true; more; step++) {
            for (unsigned i = 0; i < 5; i++) {
                restore(w, mix(check_seed + step, i));
                more = fail_at(w, step, DKV_ERR_CANCELLED, i == 0 ? STOP_KILL : STOP_POWER);
                check_whole(w);
            }
        }
        CHECK(step > 20);
    }
}

/* A kill leaves writes in the page cache, which a power cut during the next attempt tears. */
static void a_power_cut_after_a_kill_loses_nothing(void) {
    world *w = old_world(true, 2, DKV_DURABILITY_ALWAYS);
    changes_left = 1000;
    CHECK(migrate(w) == DKV_OK);
    uint64_t steps = 1000 - changes_left;
    for (uint64_t i = 0; i < steps * steps; i++) {
        restore(w, check_seed + i);
        CHECK(fail_at(w, 1 + i / steps, DKV_ERR_CANCELLED, STOP_KILL));
        changes_left = 1 + i % steps;
        int err = migrate(w);
        CHECK(err == DKV_OK || err == DKV_ERR_CANCELLED);
        changes_left = UINT64_MAX;
        world_stop(w, STOP_POWER);
        check_whole(w);
    }
}

/* No file grows. File systems that never overwrite in place may still fail at any step. */
static void a_full_disk_loses_nothing(void) {
    world *w = old_world(true, 2, DKV_DURABILITY_ALWAYS);
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk));
    check_whole(w);
    int err = DKV_ERR_NO_SPACE;
    for (uint64_t step = 1; err; step++) {
        restore(w, step);
        changes_left = step;
        failure = DKV_ERR_NO_SPACE;
        err = migrate(w);
        CHECK(err == (changes_left == 0 ? DKV_ERR_NO_SPACE : DKV_OK));
        changes_left = UINT64_MAX;
        check_whole(w);
    }
}

/* Damage of one slot, of a header or of the index, also in a version number. */
static void damage_outside_the_records_loses_nothing(void) {
    world *w = old_world(true, 2, DKV_DURABILITY_ALWAYS);
    const dkv_disk_file files[] = {meta_file, meta_file, last_segment, index_file};
    for (unsigned i = 0; i < 4 * 32; i++) {
        uint64_t offset = (i % 4 == 1 ? DKV_META_STRIDE : 0) + 8 + i / 32 * 4;
        restore(w, i);
        CHECK(dkv_sim_disk_flip(w->disk, files[i % 4], offset, i / 4 % 8) == DKV_OK);
        check_whole(w);
    }
}

/* After a clean stop, damage of the last record or a lost end is no torn tail. */
static void damage_of_records_is_reported(void) {
    world *w = old_world(true, 2, DKV_DURABILITY_ALWAYS);
    uint64_t size = last_segment.size_bytes;
    CHECK(dkv_sim_disk_flip(w->disk, last_segment, size - 8, 0) == DKV_OK);
    CHECK(start(w) == DKV_OK && w->report.damaged_records == 1 && count_lost_keys(w) == 1);
    restore(w, 1);
    CHECK(!run_job(w, DKV_DISK_TRUNCATE, last_segment, size - 8, NULL, 0));
    CHECK(start(w) == DKV_OK && w->report.damaged_records > 0 && count_lost_keys(w) == 1);
    restore(w, 1);
    CHECK(!run_job(w, DKV_DISK_REMOVE, last_segment, 0, NULL, 0));
    CHECK(start(w) == DKV_OK && w->report.damaged_records > 0);
}

/* Without META the records remain, and the store knows that it has lost its facts. */
static void lost_meta_is_reported(void) {
    world *w = old_world(true, 2, DKV_DURABILITY_ALWAYS);
    bool more = true;
    for (uint64_t step = 1; more; step++) {
        restore(w, step);
        CHECK(dkv_sim_disk_flip(w->disk, meta_file, 260, 0) == DKV_OK);
        CHECK(dkv_sim_disk_flip(w->disk, meta_file, DKV_META_STRIDE + 30, 0) == DKV_OK);
        more = fail_at(w, step, DKV_ERR_CANCELLED, STOP_POWER);
        CHECK(start(w) == DKV_OK && w->report.damaged_records > 0 && count_lost_keys(w) == 0);
        CHECK(dkv_store_facts(w->store).len == 0);
    }
}

/* With the durability `interval`, a reboot loses writes only if the stop was not clean. */
static void unsynced_writes_are_remembered(void) {
    for (unsigned is_clean = 0; is_clean < 2; is_clean++) {
        world *w = old_world(is_clean, 2, DKV_DURABILITY_INTERVAL);
        w->options.boot_id++;
        CHECK(start(w) == DKV_OK && w->report.machine_stopped == !is_clean);
    }
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(a_kill_or_power_cut_at_every_step_loses_nothing),
    CHECK_SLOW_TEST(a_power_cut_after_a_kill_loses_nothing),
    CHECK_TEST(a_full_disk_loses_nothing),
    CHECK_SLOW_TEST(damage_outside_the_records_loses_nothing),
    CHECK_TEST(damage_of_records_is_reported),
    CHECK_TEST(lost_meta_is_reported),
    CHECK_TEST(unsynced_writes_are_remembered),
};
CHECK_MAIN(tests)
