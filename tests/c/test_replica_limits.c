/* Limits of a node, and impossible peers and clocks (replica/, member/). The test controls
 * every message and every sync. */
#include "replica_world.h"

/* ---- limits ---- */

/* If no peer answers, every request ends at its deadline, whatever its level. */
static void every_request_ends_at_its_deadline(void) {
    setup_replicas();
    for (int i = 0; i < 3; i++) {
        park_all_to(i, DKV_MSG_FETCH, true);
        park_all_to(i, DKV_MSG_APPLY, true);
    }
    for (dkv_op op = DKV_OP_GET; op <= DKV_OP_DELETE; op++) {
        for (dkv_level level = DKV_LEVEL_DEFAULT; level <= DKV_LEVEL_ALL; level++) {
            nodes[owner].slow_disk = true;
            dkv_request request = {
                .op = op, .level = level, .timeout_ms = 300, .key = dkv_slice_of(KEY)};
            const answer *a = ask(owner, &request);
            advance(295);
            bool early =
                op == DKV_OP_GET && level <= DKV_LEVEL_ONE; /* the owner's own answer is enough */
            CHECK(a->times == early);
            advance(5);
            CHECK(a->times == 1 && a->err);
            CHECK(a->outcome == (op == DKV_OP_GET ? DKV_OUTCOME_NONE : DKV_OUTCOME_UNKNOWN));
        }
    }
    drop_parked();
    teardown();
}

/* A write waits for a link that is being opened, but only until its attempt to open fails. */
static void write_waits_briefly_for_a_connecting_replica(void) {
    setup_without(3, 3, 4);
    nodes[2].mute = true;
    kill(0);
    start(0);
    settle();
    const answer *a = put(0, KEY, "v", DKV_LEVEL_ALL);
    CHECK(a->times == 0 && dkv_node_reach(nodes[0].node, 2) == DKV_REACH_CONNECTING);
    ADVANCE_UNTIL(a->times == 1);
    CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && a->missing == bit(2) && !holds(1, KEY));
    advance(1500);
    CHECK(dkv_node_reach(nodes[0].node, 2) == DKV_REACH_DOWN);
    nodes[2].mute = false;
    start(2);
    advance(2000);
    CHECK(put(0, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* P10: a request over the limit is BUSY at once. All others are answered exactly once. */
static void requests_over_the_limit_are_busy(void) {
    setup_replicas();
    nodes[owner].slow_disk = true;
    dkv_request request = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ONE, .key = dkv_slice_of(KEY)};
    park(owner, second, DKV_MSG_APPLY, true);
    park(owner, third, DKV_MSG_APPLY, true);
    dkv_node_status status;
    const answer *first = NULL, *a = NULL;
    for (unsigned i = 0; i <= DKV_REQUESTS_MAX; i++) {
        a = ask(owner, &request);
        if (!first) first = a;
        drop_parked();
    }
    CHECK(a->err == DKV_ERR_BUSY && a->outcome == DKV_OUTCOME_NOT_APPLIED && first->times == 0);
    nodes[owner].slow_disk = false;
    settle();
    for (uint64_t i = 1; i < n_asked; i++) CHECK(answers[i].outcome == DKV_OUTCOME_APPLIED);
    dkv_node_status_get(nodes[owner].node, &status);
    CHECK(status.requests == 0);
    teardown();
}

/* P10: reads that wait for a slow replica keep values of at most 64 MiB; more are BUSY. */
static void values_that_wait_have_a_limit(void) {
    setup_replicas();
    static uint8_t value[DKV_VALUE_MAX];
    dkv_request large = {
        .op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .value = {value, sizeof value}};
    ask(owner, &large);
    settle();
    park(owner, third, DKV_MSG_FETCH, true);
    unsigned busy = 0;
    for (int i = 0; i < 70; i++) busy += get(owner, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_BUSY;
    CHECK(busy == 6);
    advance(5000); /* the others end at their deadline */
    CHECK(get(owner, KEY, DKV_LEVEL_ALL)->times == 0);
    drop_parked();
    teardown();
}

/* P10: a full index refuses new keys, at the coordinator or at another replica, before anything is
 * written. Keys that it has can be changed and deleted. */
static void full_index_refuses_new_keys_only(void) {
    setup_replicas();
    put(owner, KEY, "v", DKV_LEVEL_ALL);
    for (int full = 0; full < 3; full++) {
        dkv_store_limit_index(dkv_node_store(nodes[full].node), 1);
        put(owner, KEY, "w", DKV_LEVEL_ALL); /* its answer says that the index is full */
        const answer *a = put(owner, "new", "v", DKV_LEVEL_ALL);
        CHECK(a->err == DKV_ERR_NO_MEMORY && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(a->missing == bit(full));
        CHECK(put(owner, KEY, "x", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
        a = ask(owner, &(dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of(KEY)});
        settle();
        CHECK(a->outcome == DKV_OUTCOME_APPLIED);
        dkv_store_limit_index(dkv_node_store(nodes[full].node), 0);
        put(owner, KEY, "y", DKV_LEVEL_ALL);
    }
    teardown();
}

/* A replica takes a new key from a coordinator that does not know yet that the index is full. */
static void write_that_has_started_ignores_a_full_index(void) {
    setup_replicas();
    put(owner, KEY, "v", DKV_LEVEL_ALL);
    dkv_store_limit_index(dkv_node_store(nodes[second].node), 1);
    CHECK(put(owner, "new", "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(holds(second, "new"));
    teardown();
}

/* P10: requests outside the limits change nothing. The largest allowed request works. */
static void bad_requests_change_nothing(void) {
    setup_replicas();
    static char long_key[DKV_KEY_MAX + 1];
    static uint8_t long_value[DKV_VALUE_MAX + 1];
    memset(long_key, 'k', sizeof long_key);
    dkv_slice key = {(uint8_t *)long_key, DKV_SHORT_KEY_MAX};
    dkv_slice value = {long_value, DKV_VALUE_MAX};
    dkv_request bad[] = {
        {.op = DKV_OP_PUT},
        {.op = 0, .key = key},
        {.op = DKV_OP_LAST + 1, .key = key},
        {.op = DKV_OP_PUT, .key = {key.data, DKV_KEY_MAX + 1}},
        {.op = DKV_OP_PUT, .key = key, .value = {long_value, DKV_VALUE_MAX + 1}},
        {.op = DKV_OP_PUT, .key = key, .level = DKV_LEVEL_ALL + 1},
        {.op = DKV_OP_PUT, .key = key, .timeout_ms = DKV_TIMEOUT_MAX_MS + 1},
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        const answer *a = ask(owner, &bad[i]);
        CHECK(a->err == DKV_ERR_INVALID && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    }
    settle();
    CHECK(delivered[0][DKV_MSG_APPLY] + delivered[1][DKV_MSG_APPLY] == 0);
    const answer *a = ask(owner, &(dkv_request){.op = DKV_OP_PUT, .key = key, .value = value});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* ---- clocks and versions ---- */

static bool is_clock_off(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status.clock_off;
}

static bool writes_with_right_time(int i, const char *key) {
    const answer *a = put(i, key, "v", DKV_LEVEL_ALL);
    ADVANCE_UNTIL(a->times);
    int64_t off_ms = (int64_t)(dkv_hlc_ms(a->version.hlc) - wall_ms(second));
    return a->outcome == DKV_OUTCOME_APPLIED && llabs(off_ms) <= DKV_DRIFT_MAX_MS;
}

/* A node whose clock is off works with the time of the others, also when its links have been
 * closed. It notices at once when its clock is set right. */
static void node_with_a_wrong_clock_uses_the_time_of_others(void) {
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        nodes[owner].skew_ms = sign * 50000;
        get(owner, KEY, DKV_LEVEL_ALL);
        advance(2000);
        CHECK(is_clock_off(owner) && writes_with_right_time(owner, "a"));
        advance(70000);
        CHECK(is_clock_off(owner) && writes_with_right_time(owner, "b"));
        nodes[owner].skew_ms = 0;
        CHECK(writes_with_right_time(owner, "c") && !is_clock_off(owner));
        teardown();
    }
}

/* A wrong clock is detected even if the node always has a request in flight. */
static void clock_is_compared_under_load(void) {
    setup_replicas();
    nodes[owner].skew_ms = 5000;
    park(owner, second, DKV_MSG_APPLY, true);
    park(owner, third, DKV_MSG_APPLY, true);
    for (int i = 0; i < 40; i++) {
        put(owner, KEY, "v", DKV_LEVEL_ALL);
        get(owner, "nothing", DKV_LEVEL_ALL);
        advance(50);
    }
    CHECK(is_clock_off(owner));
    drop_parked();
    teardown();
}

/* Whatever time a peer sends, this node only finds that the two clocks differ. */
static void extreme_clocks_of_peers_count_as_different(void) {
    setup_replicas();
    const uint64_t offsets[] = {INT64_MAX, UINT64_C(1) << 63, (UINT64_C(1) << 63) + 1, 1 << 30};
    for (size_t i = 0; i < sizeof offsets / sizeof *offsets; i++) {
        park(owner, second, DKV_MSG_PING, true);
        park(owner, third, DKV_MSG_PING, true);
        put(owner, KEY, "v", DKV_LEVEL_ALL);
        ADVANCE_UNTIL(n_parked == 2);
        dkv_message pong = {.kind = DKV_MSG_PONG};
        pong.pong.time.wall_ms = wall_ms(owner) + offsets[i];
        send_reply_as(second, owner, &pong);
        send_reply_as(third, owner, &pong);
        CHECK(is_clock_off(owner));
        park(owner, second, DKV_MSG_PING, false);
        park(owner, third, DKV_MSG_PING, false);
        drop_parked();
        advance(1500);
        CHECK(!is_clock_off(owner));
    }
    teardown();
}

/* P6: a new version is later than the stored one and than the last one that the client has seen,
 * even if the coordinator's clock is behind both. */
static void later_write_has_later_version(void) {
    setup_replicas();
    dkv_hlc ahead = dkv_hlc_of_ms(wall_ms(owner) + 100000000);
    for (int i = 0; i < 3; i++) plant(i, KEY, "old", ahead);
    const answer *a = put(owner, KEY, "new", DKV_LEVEL_ALL);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->version.hlc > ahead);
    CHECK(strcmp(get(owner, KEY, DKV_LEVEL_ALL)->value, "new") == 0);
    dkv_hlc seen = dkv_hlc_of_ms(wall_ms(owner) + 400);
    a = ask(second,
            &(dkv_request){
                .op = DKV_OP_PUT, .key = dkv_slice_of("other"), .last_seen = {seen, UINT64_MAX}});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->version.hlc > seen);
    teardown();
}

/* P6: a version that comes from a wrong clock is no reason to refuse the client that has seen it.
 * It does not carry the key's own version into the future either. */
static void version_from_the_future_is_no_obstacle(void) {
    setup_replicas();
    dkv_hlc seen = dkv_hlc_of_ms(wall_ms(owner) + 3 * 3600000);
    const answer *a = ask(
        owner, &(dkv_request){.op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .last_seen = {seen, 1}});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && holds(owner, KEY));
    CHECK(dkv_hlc_ms(a->version.hlc) <= wall_ms(owner) + DKV_DRIFT_MAX_MS);
    teardown();
}

/* P6: if no later version exists, a write is refused. Versions do not start again at zero. */
static void write_after_the_highest_version_is_refused(void) {
    setup_replicas();
    for (int i = 0; i < 3; i++) plant(i, KEY, "last", UINT64_MAX);
    const answer *a = put(owner, KEY, "next", DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_CLOCK && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(put(owner, "other", "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* Node 0 has just started, and its link to node 2 neither opens nor fails. */
static void setup_connecting(void) {
    setup_without(3, 3, 4);
    nodes[2].mute = true;
    kill(0);
    start(0);
    settle();
    get(1, KEY, DKV_LEVEL_ALL);
}

/* P10: the bytes that peers forward are limited. Requests over the limit are BUSY at once. */
static void forwarded_bytes_over_the_limit_are_busy(void) {
    static const uint8_t value[DKV_VALUE_MAX];
    enum { FIT = DKV_FORWARDED_BYTES_MAX / (DKV_VALUE_MAX + 8) };
    setup_connecting();
    dkv_message forward = {
        .kind = DKV_MSG_FORWARD,
        .forward = {.op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .value = {value, sizeof value}}};
    for (unsigned i = 0; i < FIT + 3; i++) {
        forward.id = 1000000 + i;
        send_request_as(1, 0, &forward);
    }
    CHECK(delivered[1][DKV_MSG_FORWARD_REPLY] == 3);
    advance(5000);
    CHECK(delivered[1][DKV_MSG_FORWARD_REPLY] == FIT + 3);
    teardown();
}

/* P4: if a write is waiting for a link when the node stops, it is refused, because nothing was
 * sent. */
static void stop_refuses_waiting_writes(void) {
    setup_connecting();
    const answer *a = put(0, KEY, "v", DKV_LEVEL_ALL);
    CHECK(a->times == 0);
    step(0, (dkv_event){.kind = DKV_EVENT_STOP});
    CHECK(a->times == 1 && a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    teardown();
}

/* Returns a key whose owner is `first` and whose second replica is in the mask `others`. */
static const char *key_on(int first, unsigned others) {
    static char keys[2][16];
    static unsigned turn;
    char *key = keys[turn++ % 2];
    for (int i = 0;; i++) {
        snprintf(key, sizeof keys[0], "key%d", i);
        if (place(key, 0) == first && (others >> place(key, 1) & 1)) return key;
    }
}

/* Only a few links are opened at a time, but peers that never answer do not delay links to
 * others. */
static void silent_peers_do_not_delay_other_connections(void) {
    for (unsigned ms = 2000; ms < 6000;
         ms += 200) { /* at any point of the pause between two attempts */
        setup(4, 2);
        advance(70000); /* all links are closed */
        const char *silent = key_on(1, bit(2)), *other = key_on(3, bit(1) | bit(2));
        plant(3, other, "v", 1000);
        nodes[1].mute = nodes[2].mute = true;
        get(0, silent, DKV_LEVEL_ALL);
        advance(ms);
        const answer *a = get(0, other, DKV_LEVEL_ONE);
        CHECK(a->times == 1 && a->err == DKV_OK);
        teardown();
    }
}

/* If two records have the same version, the replica logs an error and refuses the second one. A
 * read that finds both returns neither. */
static void conflicting_records_are_reported(void) {
    setup_replicas();
    plant(second, KEY, "one", 1000);
    dkv_message apply = {.kind = DKV_MSG_APPLY, .id = 1000000};
    apply.apply = (dkv_record){
        .key = dkv_slice_of(KEY), .value = dkv_slice_of("a longer value"), .version = {1000, 7}};
    send_request_as(owner, second, &apply);
    CHECK(strstr(last_error, "two different records"));
    last_error[0] = 0;
    plant(owner, KEY, "a longer value", 1000);
    CHECK(get(owner, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_DATA_LOSS);
    CHECK(strstr(last_error, "two different records"));
    teardown();
}

/* If a replica answers a write with an error that makes no sense there, the client gets
 * UNAVAILABLE. */
static void unexpected_error_of_a_replica_becomes_unavailable(void) {
    setup_replicas();
    park(owner, third, DKV_MSG_APPLY, true);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    CHECK(n_parked == 1);
    dkv_message reply = {.kind = DKV_MSG_APPLY_REPLY, .id = parked[0].id};
    reply.apply_reply.err = DKV_ERR_NOT_FOUND;
    send_reply_as(third, owner, &reply);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_UNKNOWN);
    drop_parked();
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(every_request_ends_at_its_deadline),
    CHECK_TEST(write_waits_briefly_for_a_connecting_replica),
    CHECK_SLOW_TEST(requests_over_the_limit_are_busy),
    CHECK_TEST(values_that_wait_have_a_limit),
    CHECK_TEST(full_index_refuses_new_keys_only),
    CHECK_TEST(write_that_has_started_ignores_a_full_index),
    CHECK_TEST(bad_requests_change_nothing),
    CHECK_TEST(node_with_a_wrong_clock_uses_the_time_of_others),
    CHECK_TEST(clock_is_compared_under_load),
    CHECK_TEST(extreme_clocks_of_peers_count_as_different),
    CHECK_TEST(later_write_has_later_version),
    CHECK_TEST(version_from_the_future_is_no_obstacle),
    CHECK_TEST(write_after_the_highest_version_is_refused),
    CHECK_TEST(forwarded_bytes_over_the_limit_are_busy),
    CHECK_TEST(stop_refuses_waiting_writes),
    CHECK_SLOW_TEST(silent_peers_do_not_delay_other_connections),
    CHECK_TEST(conflicting_records_are_reported),
    CHECK_TEST(unexpected_error_of_a_replica_becomes_unavailable),
};

CHECK_MAIN(tests)
