/* How client/ connects to three fake nodes, and where it sends requests while all are healthy.
 * */
#include "client_requests.h"

/* ---- normal operation ----------------------------------------------------------------------- */

/* A read returns the value, version and replica from the key's owner. */
static void reads_go_to_the_owner(void) {
    begin();
    dkv_client_op read = run(op_of(DKV_OP_GET, "a", 0));
    CHECK(is_from(&read, replica_of("a", 0)));
    CHECK(dkv_slice_eq((dkv_slice){read.value, read.value_len}, dkv_slice_of("value of a")));
    CHECK(read.version.hlc == 1 && read.outcome == DKV_OUTCOME_NONE && !read.detail[0]);
    free(read.value);
    end();
}

/* With as many nodes as replicas, one node coordinates all writes and deletes that need every
 * replica. At lower levels the owner does, because reads ask it first. */
static void writes_share_a_coordinator(void) {
    begin();
    static const char *const keys[] = {"a", "b", "c", "d", "e", "f", "g", "h"};
    int first = coordinator_of("a", 0);
    for (int i = 0; i < 8; i++) {
        dkv_client_op written = run(op_of(i % 2 ? DKV_OP_PUT : DKV_OP_DELETE, keys[i], 0));
        CHECK(is_from(&written, first) && written.outcome == DKV_OUTCOME_APPLIED);
        dkv_client_op op = op_of(DKV_OP_PUT, keys[i], 0);
        op.request.level = i % 2 ? DKV_LEVEL_QUORUM : DKV_LEVEL_ONE;
        written = run(op);
        CHECK(is_from(&written, replica_of(keys[i], 0)));
    }
    end();
}

/* So the writes of several processes share messages and syncs. */
static void clients_of_one_machine_share_a_coordinator(void) {
    begin();
    char seeds[128], why[DKV_DETAIL_MAX];
    dkv_client *first = client;
    fake_seeds(seeds, sizeof seeds);
    for (int i = 0; i < 8; i++) {
        dkv_client_options options = {.seeds = seeds, .timeout_ms = LONG_MS, .silence_ms = LONG_MS};
        CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
        CHECK(run(op_of(DKV_OP_PUT, "a", 0)).outcome == DKV_OUTCOME_APPLIED);
        dkv_client_del(client);
    }
    client = first;
    CHECK(fakes[0].writes == 8 || fakes[1].writes == 8 || fakes[2].writes == 8);
    end();
}

/* After a NOT_FOUND no other replica is asked. */
static void not_found_is_final(void) {
    begin();
    dkv_client_op read = get("absent");
    CHECK(read.err == DKV_ERR_NOT_FOUND && reads() == 1);
    end();
}

/* An invalid request is refused at once with a sentence, and nothing is sent. */
static void invalid_requests_are_refused(void) {
    begin();
    static uint8_t big[DKV_VALUE_MAX + 1];
    dkv_client_op ops[3] = {op_of(DKV_OP_GET, "", 0), op_of(DKV_OP_PUT, "k", 0),
                            op_of(DKV_OP_GET, "k", DKV_TIMEOUT_MAX_MS + 1)};
    ops[1].request.value = (dkv_slice){big, sizeof big};
    CHECK(dkv_client_start(client, ops, 3) == DKV_OK);
    CHECK(dkv_client_wait(client, ops, 3, 0));
    for (int i = 0; i < 3; i++) CHECK(ops[i].err == DKV_ERR_INVALID && strlen(ops[i].detail) > 10);
    CHECK(ops[1].outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strcmp(ops[1].detail,
                 "the value has 1,048,577 bytes; at most 1,048,576; a Redis client can SET up to "
                 "64 MiB") == 0);
    CHECK(requests() == 0);
    end();
}

/* Every write carries the newest version that the client has seen from any node. */
static void writes_carry_the_newest_version_seen(void) {
    begin();
    atomic_store(&fake_hlc, 1000);
    put("a");
    get("b");
    dkv_version seen = dkv_client_last_seen(client);
    CHECK(seen.hlc == 1002 && seen.origin == 7);
    put("c");
    CHECK(fakes[coordinator_of("c", 0)].last_seen == 1002);
    end();
}

/* Each member answers separately. A member that is down and an unknown id do not affect the
 * others. */
static void status_asks_each_member(void) {
    begin();
    fake_set_up(2, false);
    dkv_member_call asked[] = {{.node = "n3"}, {.node = "n2"}, {.node = "n9"}, {.node = "n1"}};
    dkv_client_call(client, "/dkv.v1.Admin/Status", LONG_MS, asked, 4);
    CHECK(asked[0].err == DKV_ERR_UNAVAILABLE && asked[2].err == DKV_ERR_NOT_FOUND);
    CHECK(asked[1].err == DKV_OK && asked[3].err == DKV_OK);
    CHECK(dkv_slice_eq(dkv_buf_slice(&asked[1].reply), dkv_slice_of("n2")));
    CHECK(dkv_slice_eq(dkv_buf_slice(&asked[3].reply), dkv_slice_of("n1")));
    for (int i = 0; i < 4; i++) dkv_buf_free(&asked[i].reply);
    end();
}

/* ---- connecting ----------------------------------------------------------------------------- */

/* Waits for each seed's answer, so that a busy machine does not change the result. */
static int connect_to(const char *seeds, uint32_t timeout_ms, char *why) {
    dkv_client *made;
    dkv_client_options options = {.seeds = seeds, .timeout_ms = timeout_ms, .silence_ms = LONG_MS};
    int err = dkv_client_new(&options, &made, why);
    if (!err) dkv_client_del(made);
    return err;
}

/* The client skips a seed that is down or has no map. If all seeds fail, the error names each of
 * them. */
static void seeds_are_tried_in_order(void) {
    begin();
    char seeds[128];
    char why[DKV_DETAIL_MAX];
    fake_seeds(seeds, sizeof seeds);
    fake_set_up(0, false);
    set_mood(1, NO_MAP);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    set_mood(2, NO_MAP);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_UNAVAILABLE);
    CHECK(strstr(why, "no map yet") && strchr(why, ';'));
    end();
}

/* Read by the leak sanitizer: Debian's c-ares loses a few bytes when it resolves "localhost". */
const char *__lsan_default_suppressions(void);
const char *__lsan_default_suppressions(void) {
    return "leak:libcares";
}

/* A client must not depend on which seed answers first. Seeds that the map lists are members. */
static void seeds_of_two_clusters_are_refused(void) {
    begin();
    char seeds[128];
    char why[DKV_DETAIL_MAX];
    snprintf(seeds, sizeof seeds, "127.0.0.1:%u,localhost:%u", fakes[0].port, fakes[1].port);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    set_mood(1, ELSEWHERE);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_INVALID);
    CHECK(strstr(why, "different clusters") && strstr(why, "localhost"));
    fake_set_up(1, false);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    end();
}

/* If the error has no room for all failed seeds, it contains whole addresses and the number of the
 * others. */
static void many_failed_seeds_are_counted(void) {
    char seeds[64 * 12] = "127.0.0.1:1";
    char why[DKV_DETAIL_MAX];
    for (int i = 2; i <= 60; i++) {
        size_t len = strlen(seeds);
        snprintf(seeds + len, sizeof seeds - len, ",127.0.0.1:%d", i % 9 + 1);
    }
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_UNAVAILABLE);
    const char *tail = strstr(why, "; … and ");
    unsigned told = 0, more = 0;
    for (const char *c = why; (c = strstr(c, "127.0.0.1:")); c++) told++;
    CHECK(tail && sscanf(tail, "; … and %u more", &more) == 1 && told > 1 && told + more >= 60);
    CHECK(strcmp(why + strlen(why) - 5, " more") == 0);
}

/* Text that is not a list of addresses is refused before the client connects. */
static void invalid_seeds_are_refused(void) {
    static const char *const bad[] = {"",           "host",     "host:", "host:0",
                                      "host:70000", "a:1,,b:2", "a b:1"};
    char why[DKV_DETAIL_MAX];
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        CHECK(connect_to(bad[i], LONG_MS, why) == DKV_ERR_INVALID && strstr(why, "host:port"));
    }
    CHECK(connect_to("127.0.0.1:1", DKV_TIMEOUT_MAX_MS + 1, why) == DKV_ERR_INVALID);
}

/* One client uses dkv's own protocol and gRPC at once, if some nodes have no plain address. */
static void plain_addresses_may_be_missing(void) {
    enum { N = 200 };
    static char keys[N][8];
    static dkv_client_op ops[N];
    fake_is_mixed = true;
    begin();
    fake_is_mixed = false;
    for (int round = 0; round < 5; round++) {
        for (int i = 0; i < N; i++) {
            snprintf(keys[i], sizeof keys[i], "%d", i);
            ops[i] = op_of(i % 2 ? DKV_OP_GET : DKV_OP_PUT, keys[i], 0);
        }
        CHECK(dkv_client_start(client, ops, N) == DKV_OK);
        CHECK(dkv_client_wait(client, ops, N, LONG_MS));
        for (int i = 0; i < N; i++) {
            CHECK(!ops[i].err);
            free(ops[i].value);
        }
    }
    CHECK(fakes[0].reads && fakes[1].reads && fakes[2].reads);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(reads_go_to_the_owner),
    CHECK_TEST(writes_share_a_coordinator),
    CHECK_TEST(clients_of_one_machine_share_a_coordinator),
    CHECK_TEST(not_found_is_final),
    CHECK_TEST(invalid_requests_are_refused),
    CHECK_TEST(writes_carry_the_newest_version_seen),
    CHECK_TEST(status_asks_each_member),
    CHECK_TEST(seeds_are_tried_in_order),
    CHECK_TEST(seeds_of_two_clusters_are_refused),
    CHECK_TEST(many_failed_seeds_are_counted),
    CHECK_TEST(invalid_seeds_are_refused),
    CHECK_TEST(plain_addresses_may_be_missing),
};

CHECK_MAIN(tests)
