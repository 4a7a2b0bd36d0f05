/* Waiting reads: watch/waits.c and subscriptions.c. The test controls every message. Unless
 * a test says otherwise, it ends long before DKV_REFRESH_MS, so that no refresh hides a fault. */
static unsigned char feature_level;
#define FEATURE_LEVEL feature_level

#include "base/plant.h"
#include "replica_world.h"
#include "watch/subscriptions.h"

static int stranger; /* no replica of the key */

static void begin_at(unsigned char level) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    feature_level = level;
    setup(4, 3);
    advance(600);
    find_replicas();
    stranger = 6 - owner - second - third;
}

static void begin(void) {
    begin_at(2);
}

static const answer *send_wait(int i, const char *key, dkv_seen seen, uint32_t timeout_ms) {
    return ask(
        i,
        &(dkv_request){
            .op = DKV_OP_WAIT, .timeout_ms = timeout_ms, .seen = seen, .key = dkv_slice_of(key)});
}

/* Waits for a later state than that of an earlier answer; NULL: for the current one. */
static const answer *wait_after(int i, const answer *before) {
    const answer *a = send_wait(i, KEY, before ? before->seen : (dkv_seen){0}, DKV_TIMEOUT_MAX_MS);
    settle();
    return a;
}

/* NULL: the key is absent. */
static bool shows(const answer *a, const char *value) {
    if (!a->times || a->err || !a->has_changed) return false;
    return dkv_seen_is_present(&a->seen) == !!value && !strcmp(a->value, value ? value : "");
}

static dkv_node_status status_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status;
}

static unsigned all_delivered(dkv_message_kind kind) {
    unsigned n = 0;
    for (int i = 0; i < n_nodes; i++) n += delivered[i][kind];
    return n;
}

static void write_key(dkv_request request) {
    request.key = dkv_slice_of(KEY);
    const answer *a = ask(owner, &request);
    settle();
    CHECK(a->times && !a->err);
}

/* Sends a record to one replica, as a write does whose coordinator dies, or as a repair. */
static void apply_at(int i, const char *value, uint64_t ms, dkv_late late) {
    dkv_message message = {.kind = DKV_MSG_APPLY, .id = UINT32_MAX, .late = late};
    message.apply = (dkv_record){.key = dkv_slice_of(KEY),
                                 .value = dkv_slice_of(value),
                                 .version = {dkv_hlc_of_ms(wall_ms(i) + ms), 7}};
    send_request_as(stranger, i, &message);
}

static void every_node_follows_puts_and_deletions(void) {
    begin();
    for (int i = 0; i < n_nodes; i++) {
        const answer *a = wait_after(i, NULL);
        CHECK(shows(a, NULL));
        a = wait_after(i, a);
        CHECK(!a->times);
        put(owner, KEY, "", DKV_LEVEL_ALL);
        CHECK(shows(a, ""));
        a = wait_after(i, a);
        put(second, KEY, "b", DKV_LEVEL_ALL);
        CHECK(shows(a, "b"));
        a = wait_after(i, a);
        write_key((dkv_request){.op = DKV_OP_DELETE});
        CHECK(shows(a, NULL));
    }
    teardown();
}

static void same_value_is_no_change(void) {
    begin();
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    const answer *first = wait_after(stranger, NULL);
    const answer *a = send_wait(stranger, KEY, first->seen, 500);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    advance(495);
    CHECK(!a->times);
    advance(5);
    CHECK(a->times && !a->err && !a->has_changed && a->seen.digest == first->seen.digest);
    teardown();
}

static void waits_share_their_gets_and_subscriptions(void) {
    begin();
    const answer *first = wait_after(stranger, NULL), *a = NULL;
    unsigned fetches = all_delivered(DKV_MSG_FETCH);
    for (int i = 0; i < 100; i++) a = wait_after(stranger, first);
    CHECK(all_delivered(DKV_MSG_FETCH) == fetches && all_delivered(DKV_MSG_WATCH) == 3);
    CHECK(status_of(stranger).waits == 100 && status_of(stranger).requests == 0);
    CHECK(status_of(stranger).waited_keys == 1 && status_of(owner).subscriptions == 1);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    CHECK(shows(a, "a") && status_of(stranger).waits == 0);
    CHECK(all_delivered(DKV_MSG_FETCH) <= fetches + 4);
    advance(1500);
    CHECK(status_of(stranger).waited_keys == 0 && status_of(owner).subscriptions == 0);
    teardown();
}

static void write_before_the_subscription_is_reported(void) {
    begin();
    park(stranger, owner, DKV_MSG_WATCH, true);
    park(stranger, second, DKV_MSG_WATCH, true);
    park(stranger, third, DKV_MSG_WATCH, true);
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    CHECK(!a->times);
    release_parked();
    CHECK(shows(a, "a"));
    teardown();
}

/* The watcher's node has issued later versions of other keys than the one that is in flight. */
static void older_version_than_of_other_keys_is_reported(void) {
    begin();
    advance(100);
    for (int i = 0; i < 8; i++) {
        put(stranger, (char[]){'o', (char)('0' + i), 0}, "b", DKV_LEVEL_ALL);
    }
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    for (int i = 0; i < n_nodes; i++) {
        if (i != stranger) apply_at(i, "a", (uint64_t)-50, 0);
    }
    settle();
    CHECK(shows(a, "a"));
    teardown();
}

static void write_during_a_get_causes_another_one(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    park_all_to(stranger, DKV_MSG_FETCH_REPLY, true);
    wait_after(stranger, NULL);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    park_all_to(stranger, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    CHECK(shows(a, "a"));
    teardown();
}

/* The client comes from a node that has shown it more than this node's get will find. */
static void earlier_get_does_not_answer_a_wait(void) {
    begin();
    park_all_to(stranger, DKV_MSG_FETCH_REPLY, true);
    wait_after(stranger, NULL);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    const answer *a = wait_after(stranger, wait_after(owner, NULL));
    park_all_to(stranger, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    CHECK(!a->times);
    teardown();
}

/* The node neither reads again and again, nor misses the repair. */
static void record_of_a_minority_is_delivered_later(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    park(owner, stranger, DKV_MSG_FETCH_REPLY, true);
    apply_at(owner, "a", 0, DKV_LATE_NOT);
    unsigned fetches = all_delivered(DKV_MSG_FETCH);
    advance(20);
    CHECK(!a->times && all_delivered(DKV_MSG_FETCH) == fetches);
    apply_at(second, "b", 1, DKV_LATE_CONFIRMED);
    CHECK(shows(a, "b"));
    teardown();
}

static void subscription_is_renewed_on_a_new_link(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    break_links(stranger);
    advance(50);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    CHECK(shows(a, "a"));
    teardown();
}

static void lost_report_delays_a_wait_until_the_refresh(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    park_all_to(stranger, DKV_MSG_CHANGED, true);
    put(owner, KEY, "a", DKV_LEVEL_ALL);
    advance(DKV_REFRESH_MS - 5);
    CHECK(!a->times);
    advance(5);
    CHECK(shows(a, "a"));
    teardown();
}

static void expiry_is_a_change_for_good(void) {
    begin();
    write_key((dkv_request){.op = DKV_OP_PUT, .value = dkv_slice_of("a"), .ttl_ms = 400});
    answer first = *wait_after(stranger, NULL);
    const answer *a = wait_after(stranger, &first);
    first.seen.digest = 0; /* as a node with a faster clock would have answered */
    const answer *early = wait_after(stranger, &first);
    advance(395);
    CHECK(!a->times);
    advance(10);
    CHECK(shows(a, NULL) && !early->times);
    teardown();
}

static void wait_without_a_majority_fails_at_its_timeout_or_recovers(void) {
    begin();
    const answer *first = wait_after(stranger, NULL), *patient = wait_after(stranger, first);
    const answer *a = send_wait(stranger, KEY, first->seen, 500);
    kill(second);
    kill(third);
    advance(500);
    CHECK(a->times && a->err == DKV_ERR_UNAVAILABLE && strstr(last_detail, "2 of 3 replicas"));
    start(second);
    advance(2000);
    put(owner, KEY, "a", DKV_LEVEL_QUORUM);
    CHECK(shows(patient, "a"));
    teardown();
}

static void wait_ends_when_its_client_has_gone(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    answers[n_asked].is_unwanted = true;
    advance(DKV_WAIT_CHECK_MS);
    CHECK(a->times && a->err == DKV_ERR_CANCELLED && status_of(stranger).failed == 0);
    teardown();
}

static void waits_do_not_delay_a_restart_and_subscriptions_do_not_stay(void) {
    begin();
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    step(stranger, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    settle();
    CHECK(a->times && a->err == DKV_ERR_UNAVAILABLE);
    CHECK(dkv_node_leave_phase(nodes[stranger].node) == DKV_LEAVE_LEFT);
    kill(stranger);
    start(stranger);
    CHECK(status_of(owner).subscriptions == 1);
    advance(DKV_SUBSCRIPTION_MS);
    CHECK(status_of(owner).subscriptions == 0);
    teardown();
}

static void waits_beyond_the_limits_are_refused_and_gets_are_not(void) {
    begin();
    char key[16];
    for (unsigned i = 0; i < DKV_WAITED_KEYS_MAX; i++) {
        snprintf(key, sizeof key, "%u", i);
        CHECK(!send_wait(stranger, key, DKV_SEEN_ABSENT, 0)->times);
    }
    CHECK(send_wait(stranger, KEY, DKV_SEEN_ABSENT, 0)->err == DKV_ERR_BUSY);
    CHECK(strstr(last_detail, "16,384 different keys"));
    for (unsigned i = DKV_WAITED_KEYS_MAX; i < DKV_WAITS_MAX; i++) {
        CHECK(!send_wait(stranger, key, DKV_SEEN_ABSENT, 0)->times);
    }
    CHECK(send_wait(stranger, key, DKV_SEEN_ABSENT, 0)->err == DKV_ERR_BUSY);
    CHECK(strstr(last_detail, "32,768 waiting requests"));
    CHECK(!ask(stranger, &(dkv_request){.op = DKV_OP_GET, .key = dkv_slice_of(KEY)})->err);
    teardown();
}

static void replica_refuses_a_subscription_beyond_its_limit(void) {
    begin();
    dkv_link accepted = 0;
    for (link *l = links; l < links + n_links; l++) {
        if (l->open && l->opener == second && l->acceptor == owner) accepted = l->accepted;
    }
    for (uint64_t i = 0; i < DKV_SUBSCRIPTIONS_MAX; i++) {
        dkv_message watch = {.kind = DKV_MSG_WATCH, .subscription.hash = {i / 2, i}};
        step(owner, (dkv_event){.kind = DKV_EVENT_MESSAGE, .message = {accepted, &watch}});
    }
    const answer *a = wait_after(stranger, wait_after(stranger, NULL));
    CHECK(a->err == DKV_ERR_BUSY && strstr(last_detail, "too many watches at node"));
    CHECK(status_of(owner).subscriptions == DKV_SUBSCRIPTIONS_MAX);
    teardown();
}

static void level_1_refuses_waits(void) {
    begin_at(1);
    CHECK(wait_after(stranger, NULL)->err == DKV_ERR_PRECONDITION);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(every_node_follows_puts_and_deletions),
    CHECK_TEST(same_value_is_no_change),
    CHECK_TEST(waits_share_their_gets_and_subscriptions),
    CHECK_TEST(write_before_the_subscription_is_reported),
    CHECK_TEST(older_version_than_of_other_keys_is_reported),
    CHECK_TEST(write_during_a_get_causes_another_one),
    CHECK_TEST(earlier_get_does_not_answer_a_wait),
    CHECK_TEST(record_of_a_minority_is_delivered_later),
    CHECK_TEST(subscription_is_renewed_on_a_new_link),
    CHECK_TEST(lost_report_delays_a_wait_until_the_refresh),
    CHECK_TEST(expiry_is_a_change_for_good),
    CHECK_TEST(wait_without_a_majority_fails_at_its_timeout_or_recovers),
    CHECK_TEST(wait_ends_when_its_client_has_gone),
    CHECK_TEST(waits_do_not_delay_a_restart_and_subscriptions_do_not_stay),
    CHECK_TEST(waits_beyond_the_limits_are_refused_and_gets_are_not),
    CHECK_TEST(replica_refuses_a_subscription_beyond_its_limit),
    CHECK_TEST(level_1_refuses_waits),
};

CHECK_MAIN(tests)
