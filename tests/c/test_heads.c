/* Of a long record, a listing reads only the head, and damage there is noticed (store/heads.h). */
#include "base/plant.h"
#include "store/heads.h"
#include "store/log.h"
#include "store/usage.h"
#include "store_world.h"

#define NOW_MS UINT64_C(1800000000000)
#define VALUE_BYTES 40000u

static const dkv_disk_file first_segment = {.kind = DKV_FILE_SEGMENT, .number = 1};
static uint8_t text[VALUE_BYTES];

static dkv_record record_of(size_t key_len, size_t value_len) {
    for (size_t i = 0; i < sizeof text; i++) text[i] = (uint8_t)(i * 7 + 1);
    return (dkv_record){.key = {text + 1, key_len},
                        .value = {text, value_len},
                        .version = version_of(1),
                        .type = DKV_TYPE_HASH,
                        .database = 3,
                        .expires_ms = NOW_MS + 1};
}

/* A store that has written only this record. */
static world *stored(const dkv_record *record) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = world_new(check_seed);
    CHECK(world_open(w) == DKV_OK);
    CHECK(dkv_store_apply(w->store, record, WORLD_FACTS_COOKIE, NULL) == DKV_OK);
    world_settle(w);
    dkv_sim_disk_write_back(w->disk);
    return w;
}

/* Returns the bytes that were read. */
static uint64_t read_head(world *w, const dkv_record *record, dkv_store_event *out) {
    uint64_t bytes = 0;
    CHECK(dkv_store_read_head(w->store, dkv_record_hash(record), NOW_MS, 1) == DKV_OK);
    while (!dkv_store_next_event(w->store, out)) {
        dkv_disk_job *job = dkv_store_next_job(w->store);
        CHECK(job && job->op == DKV_DISK_READ && dkv_sim_disk_run(w->disk, job) == DKV_OK);
        CHECK(dkv_store_reading_bytes(w->store) == job->len_bytes);
        bytes += job->done_bytes;
        dkv_store_job_done(w->store, job);
    }
    CHECK(out->kind == DKV_STORE_READ);
    CHECK(dkv_store_reading_bytes(w->store) == 0);
    return bytes;
}

static uint64_t check_head(const dkv_record *record) {
    dkv_store_event event;
    world *w = stored(record);
    uint64_t bytes = read_head(w, record, &event);
    const dkv_record *got = &event.record;
    CHECK(!event.err && dkv_slice_eq(got->key, record->key) && got->database == record->database);
    CHECK(got->type == record->type && got->expires_ms == record->expires_ms);
    CHECK(got->value.len + dkv_store_unread_bytes(w->store) == record->value.len);
    CHECK(got->value.len >= DKV_HEAD_VALUE_BYTES);
    CHECK(dkv_slice_eq(got->value, (dkv_slice){text, got->value.len}));
    return bytes;
}

static void little_more_than_the_key_is_read(void) {
    static const size_t keys[] = {1, 201, 202, 203, 206, 207, 217, 1000, DKV_KEY_MAX};
    static const size_t values[] = {4, 300, 1000, VALUE_BYTES};
    for (size_t k = 0; k < sizeof keys / sizeof *keys; k++) {
        for (size_t v = 0; v < sizeof values / sizeof *values; v++) {
            dkv_record record = record_of(keys[k], values[v]);
            CHECK(check_head(&record) <= 2 * (keys[k] + DKV_HEAD_BYTES));
        }
    }
}

static void locks_and_expired_values_are_read_whole(void) {
    dkv_record record = record_of(10, VALUE_BYTES);
    record.expires_ms = NOW_MS;
    CHECK(check_head(&record) > VALUE_BYTES);
    record.expires_ms = 0;
    CHECK(check_head(&record) == DKV_HEAD_BYTES);
    record.type = DKV_TYPE_LOCK;
    CHECK(check_head(&record) > VALUE_BYTES);
}

/* Flips each bit before the value. */
static void damage_neither_changes_nor_hides_a_key(void) {
    dkv_record record = record_of(10, 2000);
    unsigned noticed = 0, bits = 8 * (DKV_LOG_RECORD_HEADER_BYTES + 10 + DKV_LOG_EXTRAS_MAX);
    for (unsigned bit = 0; bit < bits; bit++) {
        dkv_store_event event;
        world *w = stored(&record);
        uint64_t offset = world_stats(w).log_bytes - dkv_log_length(&record) + bit / 8;
        CHECK(dkv_sim_disk_flip(w->disk, first_segment, offset, bit % 8) == DKV_OK);
        read_head(w, &record, &event);
        const dkv_record *got = &event.record;
        if (event.err) {
            CHECK(event.err == DKV_ERR_DATA_LOSS && world_stats(w).damaged_records == 1);
            noticed++;
            continue;
        }
        CHECK(dkv_slice_eq(got->key, record.key) && got->database == record.database);
        CHECK(got->kind == DKV_KIND_VALUE && got->type <= DKV_TYPE_LAST);
        CHECK(dkv_version_cmp(got->version, record.version) == 0);
        CHECK(dkv_end_ms(got->expires_ms) > NOW_MS);
    }
    CHECK(noticed > bits / 2);
}

static const check_test tests[] = {
    CHECK_TEST(little_more_than_the_key_is_read),
    CHECK_TEST(locks_and_expired_values_are_read_whole),
    CHECK_TEST(damage_neither_changes_nor_hides_a_key),
};

CHECK_MAIN(tests)
