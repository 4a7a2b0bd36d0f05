/* Databases other than 0: their hashes, records and requests. Some campaigns have two databases,
 * and so have the tests of the store that define WORLD_HAS_DATABASES. */
static unsigned char feature_level;
#define FEATURE_LEVEL feature_level

#include "dkv.pb-c.h"
#include "heal/heal.h"
#include "replica_world.h"
#include "store/log.h"

static void begin(unsigned char level) {
    feature_level = level;
    setup(3, 3);
    advance(600);
}

static const answer *run(int i, uint8_t database, dkv_request request) {
    request.database = database;
    request.key = dkv_slice_of(KEY);
    const answer *a = ask(i, &request);
    settle();
    return a;
}

static const answer *put_in(int i, uint8_t database, const char *value, dkv_level level) {
    return run(i, database,
               (dkv_request){.op = DKV_OP_PUT, .level = level, .value = dkv_slice_of(value)});
}

static const answer *get_in(int i, uint8_t database) {
    return run(i, database, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ALL});
}

static uint64_t values_of(int i, uint8_t database) {
    return dkv_store_values(dkv_node_store(nodes[i].node), database);
}

static int list(uint8_t database) {
    dkv_keys_request request = {.database = database};
    uint64_t handle = ++n_asked;
    step(0, (dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, &request}});
    settle();
    CHECK(answers[handle].times == 1);
    return answers[handle].err;
}

/* Stores and clients depend on these numbers. The first ones are the SHA-256 of "abc". */
static void hashes_never_change(void) {
    static const struct {
        uint8_t database;
        dkv_key_hash hash;
    } known[] = {{0, {0xBA7816BF8F01CFEA, 0x414140DE5DAE2223}},
                 {1, {0x58AF90790E4C4BFF, 0x094140DE5DAE2223}},
                 {15, {0xFFB8389E045F1525, 0x794140DE5DAE2223}}};
    for (size_t i = 0; i < sizeof known / sizeof *known; i++) {
        dkv_key_hash hash = dkv_hash_key(known[i].database, dkv_slice_of("abc"));
        CHECK(dkv_key_hash_cmp(hash, known[i].hash) == 0);
    }
}

/* Database 0 has no extra. A number that this version never writes comes from a later one. */
static void the_log_names_other_databases_than_0(void) {
    for (uint8_t database = 0; database <= DKV_DATABASE_RESERVED + 1; database++) {
        uint8_t bytes[64];
        dkv_log_at at = {1, 1, DKV_LOG_HEADER_BYTES};
        dkv_log_record back, record = {.record = {.database = database,
                                                  .key = dkv_slice_of("key"),
                                                  .value = dkv_slice_of("value"),
                                                  .type = DKV_TYPE_LIST,
                                                  .expires_ms = 7}};
        dkv_log_encode(bytes, at, &record);
        CHECK(bytes[35] == (database ? 7 : 3) && dkv_le32(bytes + 24) == (database ? 15u : 14u));
        if (database > DKV_DATABASE_RESERVED) {
            CHECK(dkv_log_decode(bytes, at, &back) == DKV_ERR_PROTOCOL);
            CHECK(dkv_log_unknown(bytes, at).kind == DKV_UNKNOWN_DATABASE);
            continue;
        }
        CHECK(dkv_log_decode(bytes, at, &back) == DKV_OK && back.record.database == database);
        CHECK(back.record.type == DKV_TYPE_LIST && back.record.expires_ms == 7);
        CHECK(dkv_slice_eq(back.record.value, record.record.value));
    }
}

/* Earlier releases refuse a body that they do not know, but would ignore a field. */
static void a_request_has_a_body_that_earlier_releases_refuse(void) {
    for (dkv_op op = DKV_OP_GET; op <= DKV_OP_QUERY; op++) {
        dkv_buf bytes = {0};
        dkv_request request = {.op = op, .database = 1, .key = dkv_slice_of(KEY)};
        CHECK(dkv_wire_put_request(&bytes, 1, &request) == DKV_OK);
        Dkv__V1__RequestBatch *batch = dkv__v1__request_batch__unpack(NULL, bytes.len, bytes.data);
        CHECK(batch && batch->requests[0]->body_case == DKV__V1__REQUEST__BODY_IN_DATABASE);
        dkv__v1__request_batch__free_unpacked(batch, NULL);
        dkv_buf_free(&bytes);
    }
}

static void below_level_2_there_is_only_database_0(void) {
    begin(1);
    const answer *a = put_in(0, 1, "one", DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_PRECONDITION && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strstr(last_detail, "`dkv upgrade finish`"));
    CHECK(get_in(0, 1)->err == DKV_ERR_PRECONDITION);
    CHECK(list(1) == DKV_ERR_PRECONDITION && strstr(last_detail, "`dkv upgrade finish`"));
    CHECK(get_in(0, 0)->err == DKV_ERR_NOT_FOUND && list(0) == DKV_OK);
    teardown();
}

/* Replicas repair its records like all others. */
static void clients_cannot_reach_the_reserved_database(void) {
    begin(2);
    dkv_record record = {.database = DKV_DATABASE_RESERVED, .key = dkv_slice_of(KEY)};
    record.version = put_in(0, 15, "last", DKV_LEVEL_ALL)->version;
    CHECK(!dkv_store_apply(dkv_node_store(nodes[0].node), &record, UINT64_MAX >> 2, NULL));
    advance(DKV_HEAL_COMPARE_MS);
    step(0, (dkv_event){.kind = DKV_EVENT_COMPARE});
    for (unsigned i = 0; i < 100; i++) advance(50);
    for (int i = 0; i < 3; i++) CHECK(values_of(i, DKV_DATABASE_RESERVED) == 1);
    CHECK(get_in(0, DKV_DATABASE_RESERVED)->err == DKV_ERR_INVALID);
    CHECK(put_in(0, DKV_DATABASE_RESERVED, "no", DKV_LEVEL_ALL)->err == DKV_ERR_INVALID);
    CHECK(list(DKV_DATABASE_RESERVED) == DKV_ERR_INVALID && list(15) == DKV_OK);
    teardown();
}

static void a_read_repairs_the_key_in_its_database(void) {
    begin(2);
    CHECK(put_in(0, 0, "zero", DKV_LEVEL_ALL)->err == DKV_OK);
    park(0, 2, DKV_MSG_APPLY, true);
    CHECK(put_in(0, 1, "one", DKV_LEVEL_QUORUM)->err == DKV_OK);
    CHECK(values_of(2, 1) == 0);
    CHECK(!strcmp(get_in(1, 1)->value, "one"));
    CHECK(values_of(2, 1) == 1);
    CHECK(!strcmp(get_in(2, 0)->value, "zero"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(hashes_never_change),
    CHECK_TEST(the_log_names_other_databases_than_0),
    CHECK_TEST(a_request_has_a_body_that_earlier_releases_refuse),
    CHECK_TEST(below_level_2_there_is_only_database_0),
    CHECK_TEST(clients_cannot_reach_the_reserved_database),
    CHECK_TEST(a_read_repairs_the_key_in_its_database),
};

CHECK_MAIN(tests)
