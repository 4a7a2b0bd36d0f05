/* A replica answers misses alone, and still finds every confirmed key
 * (coordinator/lease/leases.h). */
static unsigned char feature_level = 5;
#define FEATURE_LEVEL feature_level

#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "replica_world.h"

#define PATIENCE_MS (DKV_GRACE_MS + DKV_REVOKE_MS)

static char absent[16]; /* a key that is never written, in the share of KEY */

static int64_t share_of(const char *key) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    return dkv_shares_find(&dkv_node_placement(nodes[owner].node)->shares, token);
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    put(owner, "other", "an empty index is never full", DKV_LEVEL_ALL);
    unsigned i = 0;
    do snprintf(absent, sizeof absent, "absent%u", i++);
    while (share_of(absent) != share_of(KEY));
}

static unsigned arrived(dkv_message_kind kind) {
    return delivered[0][kind] + delivered[1][kind] + delivered[2][kind];
}

static const answer *get_here(int i, const char *key) {
    return ask(i, &(dkv_request){.op = DKV_OP_GET, .key = dkv_slice_of(key), .failover = true});
}

static bool misses_alone(int i, const char *key) {
    unsigned fetches = arrived(DKV_MSG_FETCH);
    uint64_t counted = dkv_node_misses_alone(nodes[i].node);
    const answer *a = get_here(i, key);
    settle();
    CHECK(a->times == 1 && a->err == DKV_ERR_NOT_FOUND);
    bool is_alone = arrived(DKV_MSG_FETCH) == fetches && !a->missing;
    CHECK(dkv_node_misses_alone(nodes[i].node) == counted + is_alone);
    return is_alone;
}

/* Enough misses to ask for leases and digests. Returns whether the last one was answered alone. */
static bool miss_often(int i) {
    for (int n = 0; n < 8; n++) misses_alone(i, absent);
    return misses_alone(i, absent);
}

static void expect_found(int i) {
    const answer *a = get_here(i, KEY);
    settle();
    CHECK(a->times == 1 && a->err == DKV_OK);
}

/* Node `i` gets no record, neither from a write nor from a repair. */
static void keep_records_from(int i) {
    park_all_to(i, DKV_MSG_APPLY, true);
    park_all_to(i, DKV_MSG_SUMS_REPLY, true);
    park_all_to(i, DKV_MSG_LIST_REPLY, true);
}

static void release_only(dkv_message_kind kind) {
    int kept = 0;
    for (int i = 0; i < n_parked; i++) {
        if (parked[i].kind == kind) push(parked[i]);
        if (parked[i].kind != kind) parked[kept++] = parked[i];
    }
    n_parked = kept;
    settle();
}

/* The virtual milliseconds until the write is confirmed. */
static unsigned wait_of(const answer *a) {
    unsigned ms = 0;
    for (settle(); !a->times; ms += 5) advance(5);
    CHECK(a->err == DKV_OK);
    return ms;
}

static const answer *create(int i, uint32_t timeout_ms) {
    return ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                 .condition = DKV_IF_ABSENT,
                                 .timeout_ms = timeout_ms,
                                 .key = dkv_slice_of(KEY),
                                 .value = dkv_slice_of("new")});
}

/* ---- what leases save ---- */

static void absent_deleted_and_expired_keys_need_one_replica(void) {
    begin();
    CHECK(!misses_alone(owner, KEY) && miss_often(owner) && misses_alone(owner, KEY));
    dkv_request request = {.op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .ttl_ms = 50};
    CHECK(wait_of(ask(second, &request)) == 0);
    expect_found(owner);
    for (int deletes = 0; deletes < 2; deletes++) {
        advance(100);
        unsigned fetches = arrived(DKV_MSG_FETCH);
        const answer *a = get(third, KEY, DKV_LEVEL_ONE); /* it asks the owner */
        CHECK(a->err == DKV_ERR_NOT_FOUND && !a->missing && arrived(DKV_MSG_FETCH) == fetches + 1);
        CHECK(misses_alone(owner, KEY));
        CHECK(!dkv_version_is_none(answers[n_asked].watch.version));
        CHECK(wait_of(ask(second, &(dkv_request){.op = DKV_OP_DELETE, .key = request.key})) == 0);
    }
    unsigned fetches = arrived(DKV_MSG_FETCH);
    CHECK(get(owner, KEY, DKV_LEVEL_QUORUM)->err == DKV_ERR_NOT_FOUND);
    CHECK(arrived(DKV_MSG_FETCH) == fetches + 1);
    teardown();
}

static void only_frequent_misses_ask_for_leases(void) {
    begin();
    for (int i = 0; i < 10; i++, advance(200)) misses_alone(owner, absent);
    CHECK(arrived(DKV_MSG_LEASE) == 0 && miss_often(owner));
    for (int i = 0; i < 100; i++, advance(20)) {
        CHECK(misses_alone(owner, absent));
        CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM)) == 0);
    }
    unsigned asked = arrived(DKV_MSG_LEASE);
    CHECK(asked <= 32 && arrived(DKV_MSG_REVOKE) == 0);
    advance(62000);
    CHECK(arrived(DKV_MSG_LEASE) == asked);
    for (int i = 0; i < n_links; i++) CHECK(!links[i].open);
    teardown();
}

static void level_1_has_no_leases(void) {
    feature_level = 1;
    begin();
    feature_level = 5;
    CHECK(!miss_often(owner) && arrived(DKV_MSG_LEASE) == 0);
    teardown();
}

/* ---- writes ---- */

static void writes_wait_once_for_a_holder_that_is_cut_off(void) {
    begin();
    CHECK(miss_often(owner));
    keep_records_from(owner);
    park_all_to(owner, DKV_MSG_REVOKE, true);
    dkv_request hasty = {
        .op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .timeout_ms = 100, .key = dkv_slice_of(KEY)};
    const answer *a = ask(second, &hasty);
    CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_ONE)) == DKV_GRANT_MS);
    CHECK(a->outcome == DKV_OUTCOME_UNKNOWN);
    expect_found(owner);
    CHECK(!miss_often(owner) && wait_of(put(second, KEY, "newer", DKV_LEVEL_QUORUM)) == 0);
    teardown();
}

static void conditional_writes_wait_for_a_holder(void) {
    for (uint32_t timeout_ms = 100; timeout_ms <= 1000; timeout_ms *= 10) {
        begin();
        CHECK(miss_often(third));
        keep_records_from(third);
        park_all_to(third, DKV_MSG_REVOKE, true);
        const answer *a = create(owner, timeout_ms);
        advance(DKV_LEASE_MS);
        CHECK(timeout_ms == 100 ? a->outcome == DKV_OUTCOME_UNKNOWN : !a->times);
        if (!a->times) CHECK(wait_of(a) <= DKV_GRANT_MS - DKV_LEASE_MS + 5);
        expect_found(third);
        teardown();
    }
}

static void a_conditional_write_outlasts_a_dead_holder(void) {
    begin();
    CHECK(miss_often(third));
    kill(third);
    CHECK(wait_of(create(owner, 0)) == DKV_GRANT_MS);
    teardown();
}

static void a_slow_holder_rarely_delays_writes(void) {
    unsigned delays = 0;
    begin();
    park(owner, second, DKV_MSG_APPLY_REPLY, true);
    for (int i = 0; i < 100; i++, advance(100)) {
        miss_often(owner);
        unsigned ms = wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM));
        CHECK(ms == 0 || ms == (delays ? PATIENCE_MS - DKV_REVOKE_MS / 2 : PATIENCE_MS));
        delays += ms > 0;
        release_parked();
    }
    CHECK(delays == 4); /* after 0, 1, 3 and 7 seconds */
    teardown();
}

static void a_grantor_that_restarts_keeps_its_promise(void) {
    for (int wipes = 0; wipes < 2; wipes++) {
        begin();
        CHECK(miss_often(owner));
        kill(second);
        if (wipes) wipe(second);
        start(second);
        advance(20);
        keep_records_from(owner);
        CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM)) == PATIENCE_MS);
        expect_found(owner);
        teardown();
    }
}

static void a_holder_that_leaves_gives_its_leases_back(void) {
    begin();
    CHECK(miss_often(owner));
    keep_records_from(owner);
    step(owner, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    settle();
    CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM)) == 0 && !holds(owner, KEY));
    CHECK(get(third, KEY, DKV_LEVEL_ONE)->err == DKV_OK);
    teardown();
}

/* ---- holders that lack a value ---- */

static void a_new_lease_does_not_cover_a_missed_write(void) {
    begin();
    CHECK(miss_often(owner));
    advance(DKV_GRANT_MS);
    keep_records_from(owner);
    CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM)) == 0);
    miss_often(owner);
    expect_found(owner);
    release_parked();
    advance(DKV_LEASE_MS);
    CHECK(miss_often(owner));
    teardown();
}

/* The grants are in flight for `ms`, while a write is confirmed. */
static void delay_grants(unsigned ms) {
    begin();
    CHECK(miss_often(owner));
    advance(DKV_LEASE_MS / 2);
    park_all_to(owner, DKV_MSG_LEASE_REPLY, true);
    CHECK(miss_often(owner) && n_parked == 2);
    advance(ms);
    keep_records_from(owner);
    CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_QUORUM)) <= PATIENCE_MS);
    release_only(DKV_MSG_LEASE_REPLY);
    expect_found(owner);
    teardown();
}

static void a_late_grant_does_not_count(void) {
    delay_grants(DKV_GRANT_MS);
}

static void a_grant_that_was_revoked_does_not_count(void) {
    delay_grants(0);
}

static void refuse_new_keys(int i) {
    dkv_store_limit_index(dkv_node_store(nodes[i].node), 1);
    keep_records_from(i);
}

/* Only the third replica gets the write, after it has sent its digest. */
static void a_digest_from_an_earlier_term_does_not_count(void) {
    begin();
    for (int i = 0; i < 4; i++) misses_alone(owner, absent);
    park(third, owner, DKV_MSG_LEASE_REPLY, true);
    CHECK(!misses_alone(owner, absent) && n_parked == 1);
    advance(DKV_GRANT_MS);
    keep_records_from(owner);
    refuse_new_keys(second);
    CHECK(wait_of(put(second, KEY, "new", DKV_LEVEL_ONE)) == 0 && !holds(second, KEY));
    miss_often(owner);
    release_only(DKV_MSG_LEASE_REPLY);
    miss_often(owner);
    expect_found(owner);
    teardown();
}

static void a_holder_knows_what_its_store_has_refused(void) {
    begin();
    CHECK(miss_often(owner));
    refuse_new_keys(owner);
    CHECK(wait_of(put(owner, KEY, "new", DKV_LEVEL_QUORUM)) == 0 && !holds(owner, KEY));
    expect_found(owner);
    teardown();
}

static void a_holder_that_has_lost_a_record_asks_the_others(void) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(KEY)).token;
    begin();
    CHECK(miss_often(owner) && wait_of(put(second, KEY, "new", DKV_LEVEL_ALL)) == 0);
    CHECK(dkv_store_forget(dkv_node_store(nodes[owner].node), token, token, 1) == 1);
    dkv_trust_mark_lost((dkv_trust *)(uintptr_t)dkv_node_trust(nodes[owner].node), token);
    CHECK(get(third, KEY, DKV_LEVEL_ONE)->err == DKV_OK);
    expect_found(owner);
    teardown();
}

/* Only its wall clock shows that time has passed. */
static void a_machine_that_was_suspended_has_no_leases(void) {
    begin();
    CHECK(miss_often(owner));
    nodes[owner].skew_ms = DKV_GRANT_MS - DKV_LEASE_MS;
    CHECK(!misses_alone(owner, absent) && miss_often(owner));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(absent_deleted_and_expired_keys_need_one_replica),
    CHECK_TEST(only_frequent_misses_ask_for_leases),
    CHECK_TEST(level_1_has_no_leases),
    CHECK_TEST(writes_wait_once_for_a_holder_that_is_cut_off),
    CHECK_TEST(conditional_writes_wait_for_a_holder),
    CHECK_TEST(a_conditional_write_outlasts_a_dead_holder),
    CHECK_TEST(a_slow_holder_rarely_delays_writes),
    CHECK_TEST(a_grantor_that_restarts_keeps_its_promise),
    CHECK_TEST(a_holder_that_leaves_gives_its_leases_back),
    CHECK_TEST(a_new_lease_does_not_cover_a_missed_write),
    CHECK_TEST(a_late_grant_does_not_count),
    CHECK_TEST(a_grant_that_was_revoked_does_not_count),
    CHECK_TEST(a_digest_from_an_earlier_term_does_not_count),
    CHECK_TEST(a_holder_knows_what_its_store_has_refused),
    CHECK_TEST(a_holder_that_has_lost_a_record_asks_the_others),
    CHECK_TEST(a_machine_that_was_suspended_has_no_leases),
};

CHECK_MAIN(tests)
