/* The inspection of a data directory: it refuses what a later version has written, accepts damage,
 * and never writes. A running store stops at an unknown record. */
#include "node/inspection.h"
#include "store/survey.h"
#include "store_world.h"

static const dkv_disk_file meta_file = {.kind = DKV_FILE_META};
static const dkv_disk_file first_segment = {.kind = DKV_FILE_SEGMENT, .number = 1};

static void transfer(world *w, dkv_disk_op op, dkv_disk_file file, uint64_t offset, uint8_t *data,
                     uint32_t len) {
    dkv_disk_job job = {.op = op, .file = file, .offset = offset, .len_bytes = len, .data = data};
    CHECK(dkv_sim_disk_run(w->disk, &job) == DKV_OK);
    dkv_sim_disk_write_back(w->disk);
}

static uint64_t bytes_read;

static int only_read(void *disk, dkv_disk_job *job) {
    CHECK(job->op == DKV_DISK_READ || job->op == DKV_DISK_LIST);
    int err = dkv_sim_disk_run(disk, job);
    bytes_read += job->done_bytes;
    return err;
}

static dkv_unknown unknown;

static int inspect(world *w) {
    dkv_inspection inspection = {.dir = {.run = only_read, .disk = w->disk}};
    int err = dkv_inspection_run(&inspection, NULL, w->options.node_id);
    unknown = inspection.unknown;
    bool needs_migration = inspection.needs_migration;
    dkv_inspection_free(&inspection);
    CHECK(!needs_migration);
    return err;
}

static void close_store(world *w) {
    CHECK(dkv_store_close_clean(w->store, dkv_sim_disk_run, w->disk) == DKV_OK);
    world_stop(w, STOP_KILL);
    dkv_sim_disk_write_back(w->disk);
}

/* A closed store whose catalog lists `writes` records. */
static world *stored(uint64_t writes) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    world_write_and_settle(w, writes);
    close_store(w);
    return w;
}

/* Gives a record the checksum for its place in the first segment. */
static void seal(const world *w, uint8_t *record, uint32_t offset) {
    dkv_slice rest = {record + 8, 32 + dkv_le16(record + 32) + dkv_le32(record + 24)};
    uint64_t seed = w->options.new_store_id ^ ((uint64_t)1 << 32 | offset);
    dkv_put_le64(record, dkv_checksum(rest, seed));
}

/* Sets a byte in the first record with a key, and returns the record's offset. */
static uint32_t edit_first_record(world *w, uint32_t at, uint8_t value) {
    uint8_t bytes[4096];
    transfer(w, DKV_DISK_READ, first_segment, DKV_LOG_HEADER_BYTES, bytes, 40);
    uint32_t offset = DKV_LOG_HEADER_BYTES + dkv_log_claimed_length(bytes);
    transfer(w, DKV_DISK_READ, first_segment, offset, bytes, sizeof bytes);
    bytes[at] = value;
    seal(w, bytes, offset);
    transfer(w, DKV_DISK_WRITE, first_segment, offset, bytes, dkv_log_claimed_length(bytes));
    return offset;
}

/* An unknown kind or flag is refused, whether a catalog lists the record or not. */
static void unknown_records_are_refused(void) {
    for (unsigned i = 0; i < 4; i++) {
        world *w = stored(20);
        CHECK(inspect(w) == DKV_OK);
        uint32_t offset = edit_first_record(w, i & 1 ? 35 : 34, 8);
        if (i & 2) world_remove_catalogs(w->disk);
        CHECK(inspect(w) == DKV_ERR_PROTOCOL);
        CHECK(unknown.kind == (i & 1 ? DKV_UNKNOWN_RECORD_FLAGS : DKV_UNKNOWN_RECORD_KIND));
        CHECK(unknown.number == 1 && unknown.offset == offset && unknown.found == 8);
    }
}

/* A valid record of an unknown size at the end of the log is no torn tail; an invalid one is. */
static void records_of_unknown_size_are_refused(void) {
    static uint8_t body[3 * DKV_VALUE_MAX], bytes[sizeof body + 4096];
    const dkv_log_record records[] = {
        {.record = {.key = {body, DKV_KEY_MAX + 1}}},
        {.record = {.key = {body, 1}, .value = {body, DKV_VALUE_MAX + 1}}},
        {.record = {.key = {body, 1}, .value = {body, sizeof body}}},
        {.kind = DKV_LOG_REMOVED, .record.value = {body, 8}},
        {.kind = DKV_LOG_DROPPED, .record.value = {body, 32}},
    };
    for (size_t i = 0; i < sizeof records / sizeof *records; i++) {
        world *w = stored(20);
        const dkv_record *record = &records[i].record;
        uint32_t end = (uint32_t)dkv_sim_disk_durable(w->disk, first_segment).len;
        dkv_log_encode(bytes, (dkv_log_at){w->options.new_store_id, 1, end}, &records[i]);
        transfer(w, DKV_DISK_WRITE, first_segment, end, bytes, dkv_log_length(record));
        CHECK(inspect(w) == DKV_ERR_PROTOCOL && unknown.offset == end);
        CHECK(unknown.kind == (i == 0 ? DKV_UNKNOWN_KEY_SIZE : DKV_UNKNOWN_VALUE_SIZE));
        CHECK(unknown.found == (i == 0 ? record->key.len : record->value.len));
        CHECK(dkv_sim_disk_flip(w->disk, first_segment, end + 41, 0) == DKV_OK);
        CHECK(inspect(w) == DKV_OK && world_open(w) == DKV_OK);
        CHECK(w->report.torn_bytes > 0 && world_compare(w) == 0);
    }
}

/* A later version is refused; that of META even if its checksum follows another rule. */
static void later_versions_are_refused(void) {
    for (unsigned i = 0; i < 3; i++) {
        world *w = stored(20);
        dkv_disk_file file = i < 2 ? meta_file : first_segment;
        uint64_t at = i == 1 ? DKV_META_STRIDE : 0;
        uint8_t header[256];
        transfer(w, DKV_DISK_READ, file, at, header, sizeof header);
        dkv_put_le32(header + 8, DKV_META_VERSION_MAX + 1);
        dkv_put_le64(header + 248, dkv_checksum((dkv_slice){header, 248}, i < 2 ? 77 : 1));
        transfer(w, DKV_DISK_WRITE, file, at, header, sizeof header);
        CHECK(inspect(w) == DKV_ERR_PROTOCOL && unknown.found == DKV_META_VERSION_MAX + 1);
        CHECK(unknown.kind == (i < 2 ? DKV_UNKNOWN_META_VERSION : DKV_UNKNOWN_SEGMENT_VERSION));
        CHECK(world_open(w) == DKV_ERR_PROTOCOL);
    }
}

static void two_flips_in_a_segment_header_are_damage(void) {
    world *w = stored(20);
    CHECK(dkv_sim_disk_flip(w->disk, first_segment, 8, 2) == DKV_OK); /* the version */
    CHECK(dkv_sim_disk_flip(w->disk, first_segment, 200, 0) == DKV_OK);
    CHECK(inspect(w) == DKV_OK && world_open(w) == DKV_OK);
}

static void facts_of_unknown_format_are_refused(void) {
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    world_set_facts(w); /* a text */
    close_store(w);
    CHECK(inspect(w) == DKV_ERR_PROTOCOL && unknown.kind == DKV_UNKNOWN_FACTS);
}

static void flip_each_bit(world *w, dkv_disk_file file, uint64_t from, uint64_t to) {
    for (uint64_t bit = 8 * from; bit < 8 * to; bit++) {
        CHECK(dkv_sim_disk_flip(w->disk, file, bit / 8, bit % 8) == DKV_OK);
        CHECK(inspect(w) == DKV_OK);
        CHECK(dkv_sim_disk_flip(w->disk, file, bit / 8, bit % 8) == DKV_OK);
    }
}

/* No flipped bit in a version, a size, a kind or a flag looks like a later version. */
static void damage_is_not_mistaken_for_a_later_version(void) {
    world *w = stored(20);
    flip_each_bit(w, meta_file, 0, 24);
    flip_each_bit(w, meta_file, DKV_META_STRIDE + 8, DKV_META_STRIDE + 16);
    flip_each_bit(w, first_segment, 0, 24);
    flip_each_bit(w, first_segment, DKV_LOG_HEADER_BYTES + 24, DKV_LOG_HEADER_BYTES + 88);
    flip_each_bit(w, (dkv_disk_file){.kind = DKV_FILE_CATALOG, .number = 1}, 8, 32);
}

/* Of a long log, only the end is read, and what no catalog lists. */
static void old_records_are_read_only_without_a_catalog(void) {
    static uint8_t value[DKV_VALUE_MAX];
    world *w = stored(20);
    w->options.segment_bytes = 4u << 20;
    CHECK(world_open(w) == DKV_OK);
    for (uint32_t i = 0; i < DKV_SURVEY_RECENT_BYTES / sizeof value + 16; i++) {
        dkv_record record = {.key = {(const uint8_t *)&i, sizeof i},
                             .value = {value, sizeof value},
                             .version = version_of(1)};
        CHECK(dkv_store_apply(w->store, &record, 1, NULL) == DKV_OK);
        w->waiting[1]++;
        w->n_waiting++;
        world_settle(w);
    }
    close_store(w);
    bytes_read = 0;
    CHECK(inspect(w) == DKV_OK && bytes_read < DKV_SURVEY_RECENT_BYTES + (2u << 20));
    edit_first_record(w, 35, 8);
    world_remove_catalogs(w->disk);
    CHECK(inspect(w) == DKV_ERR_PROTOCOL && unknown.number == 1);
}

static int count_reads(void *disk, dkv_disk_job *job) {
    int err = dkv_sim_disk_run(disk, job);
    if (job->op == DKV_DISK_READ) bytes_read += job->done_bytes;
    return err;
}

static void write_values(world *w, uint32_t from, uint32_t to, size_t value_bytes) {
    static const uint8_t value[DKV_VALUE_MAX];
    for (uint32_t i = from; i < to; i++) {
        dkv_record record = {.key = {(const uint8_t *)&i, sizeof i},
                             .value = {value, value_bytes},
                             .version = version_of(1)};
        CHECK(dkv_store_apply(w->store, &record, WORLD_FACTS_COOKIE, NULL) == DKV_OK);
        if (i % 512 == 0 || value_bytes > 10000) world_settle(w);
    }
    world_settle(w);
}

/* With short values, a catalog has many runs, and a key list after each. */
static void a_start_reads_the_catalogs_and_the_end_of_the_log(void) {
    static const struct {
        uint32_t n, value_bytes;
    } cases[] = {{60000, 100}, {20000, 1000}, {200, 100000}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        uint32_t n = cases[i].n;
        world *w = world_new(check_seed);
        w->options.feature_level = 2;
        w->options.segment_bytes = 32u << 20;
        CHECK(world_open(w) == DKV_OK);
        write_values(w, 0, n, cases[i].value_bytes);
        write_values(w, n, n + DKV_SURVEY_RECENT_BYTES / DKV_VALUE_MAX, DKV_VALUE_MAX);
        close_store(w);
        bytes_read = 0;
        CHECK(inspect(w) == DKV_OK && bytes_read < DKV_SURVEY_RECENT_BYTES + (2u << 20));
        bytes_read = 0;
        w->options.run_id += 2;
        CHECK(dkv_store_open(&w->options, count_reads, w->disk, &w->store, &w->report) == DKV_OK);
        CHECK(bytes_read < 100 * n + (1u << 20));
    }
}

/* A read, scrub and merge stop the store at an unknown record, and do not give it up as damaged. */
static void a_running_store_stops_at_an_unknown_record(void) {
    for (unsigned finder = 0; finder < 3; finder++) {
        world *w = stored(1);
        uint32_t offset = edit_first_record(w, 35, 8), key = key_of_write(1);
        w->options.scrub_interval_ms = finder == 1 ? 1000 : 0;
        CHECK(world_open(w) == DKV_OK);
        if (finder == 0) world_read(w, key);
        if (finder == 1) world_wait(w, w->now_ns + 100000000);
        for (unsigned i = 0; i < 20000 && !w->failed; i++) {
            bool is_other_key = key_of_write(++w->writes) != key;
            if (finder == 2 && is_other_key) CHECK(world_apply(w, w->writes) == DKV_OK);
            world_settle(w);
        }
        const dkv_unknown *found = dkv_store_unknown(w->store);
        CHECK(w->failed && found->kind == DKV_UNKNOWN_RECORD_FLAGS && found->offset == offset);
        dkv_store_entry entry;
        CHECK(dkv_store_peek(w->store, hash_of(key), &entry) == DKV_OK);
        CHECK(world_stats(w).damaged_records == 0 && !dkv_store_next_job(w->store));
        CHECK(dkv_sim_disk_durable(w->disk, first_segment).data[offset + 35] == 8);
    }
}

static const check_test tests[] = {
    CHECK_TEST(unknown_records_are_refused),
    CHECK_TEST(records_of_unknown_size_are_refused),
    CHECK_TEST(later_versions_are_refused),
    CHECK_TEST(two_flips_in_a_segment_header_are_damage),
    CHECK_TEST(facts_of_unknown_format_are_refused),
    CHECK_SLOW_TEST(damage_is_not_mistaken_for_a_later_version),
    CHECK_SLOW_TEST(old_records_are_read_only_without_a_catalog),
    CHECK_SLOW_TEST(a_start_reads_the_catalogs_and_the_end_of_the_log),
    CHECK_TEST(a_running_store_stops_at_an_unknown_record),
};
CHECK_MAIN(tests)
