/* Feeds and their follower: csrc/core/watch/feed.c and follower.c. Node 0 follows. */
#define FEATURE_LEVEL 5

#include "node/internal.h"
#include "replica_world.h"
#include "watch/feed.h"

static size_t n_reports, n_resets, n_names;
static bool is_tracking, wants_names;

static void on_report(void *user, dkv_slice reports) {
    (void)user;
    n_reports += reports.len / DKV_REPORT_BYTES;
}

static void on_reset(void *user) {
    (void)user;
    n_resets++;
}

static bool has_trackers(void *user) {
    (void)user;
    return is_tracking;
}

static void begin(void) {
    setup(3, 3);
    advance(600);
    nodes[0].effects.report = on_report;
    nodes[0].effects.reset = on_reset;
    nodes[0].effects.has_trackers = has_trackers;
    is_tracking = true;
    n_reports = n_resets = 0;
    step(0, (dkv_event){.kind = DKV_EVENT_FOLLOW});
    CHECK(dkv_node_follows(nodes[0].node) == DKV_ERR_BUSY);
    advance(50);
    CHECK(dkv_node_follows(nodes[0].node) == DKV_OK && n_resets == 1);
    n_resets = 0;
}

static void each_replica_reports_and_nothing_else_resets(void) {
    begin();
    advance(20000);
    CHECK(!put(1, "key", "value", DKV_LEVEL_ALL)->err);
    advance(20);
    CHECK(n_reports == 3 && !n_resets);
    teardown();
}

static void one_dead_node_costs_one_reset_and_two_cost_one_each_second(void) {
    begin();
    kill(1);
    advance(10000);
    CHECK(n_resets == 1);
    kill(2);
    advance(10000);
    CHECK(n_resets >= 9 && n_resets <= 11);
    start(1);
    advance(3000);
    n_resets = 0;
    advance(10000);
    CHECK(!n_resets);
    teardown();
}

static void one_report_too_many_causes_a_reset(void) {
    const size_t most = DKV_FEED_BYTES_MAX / DKV_REPORT_BYTES;
    begin();
    for (int i = 0; i < 2; i++) {
        for (size_t n = most; n <= most + 1; n++) {
            n_reports = n_resets = 0;
            for (size_t k = 0; k < n; k++)
                dkv_feeds_stored(nodes[i].node->replica, (dkv_key_hash){k, k});
            advance(50);
            CHECK(n == most ? n_reports == most && !n_resets : !n_reports && n_resets == 1);
        }
    }
    teardown();
}

static void feed_goes_on_after_a_lost_answer(void) {
    begin();
    park(1, 0, DKV_MSG_REPORTS, true);
    advance(DKV_FEED_HOLD_MS);
    drop_parked();
    park(1, 0, DKV_MSG_REPORTS, false);
    advance(2500);
    CHECK(n_resets && !put(1, "key", "value", DKV_LEVEL_ALL)->err);
    advance(20);
    CHECK(n_reports == 3);
    teardown();
}

static void all_ends_after_the_last_client(void) {
    begin();
    is_tracking = false;
    advance(70000);
    CHECK(!nodes[0].node->replica->follower);
    for (int i = 0; i < 3; i++) CHECK(!nodes[i].node->replica->feeds);
    teardown();
}

static void on_names(void *user, dkv_slice names) {
    (void)user;
    for (dkv_key_name name; dkv_key_names_next(&names, &name);) n_names++;
}

static bool has_prefixes(void *user) {
    (void)user;
    return wants_names;
}

/* Returns whether the client has had to wait. */
static bool track(const char *text) {
    dkv_slice prefix = dkv_slice_of(text);
    nodes[0].effects.report_names = on_names;
    nodes[0].effects.has_prefixes = has_prefixes;
    wants_names = true;
    step(0, (dkv_event){.kind = DKV_EVENT_FOLLOW, .prefix = &prefix});
    bool waits = dkv_node_follows(nodes[0].node) == DKV_ERR_BUSY;
    advance(50);
    CHECK(dkv_node_follows(nodes[0].node) == DKV_OK);
    return waits;
}

static size_t count_names(const char *key) {
    n_names = 0;
    CHECK(!put(1, key, "value", DKV_LEVEL_ALL)->err);
    advance(20);
    return n_names;
}

static void each_replica_names_the_keys_of_the_stem_while_clients_want_them(void) {
    begin();
    CHECK(track("app:a") && !track("app:ab") && n_resets == 1);
    CHECK(count_names("app:a1") == 3 && count_names("app:b1") == 0);
    CHECK(track("app:b") && n_resets == 2);
    advance(70000);
    CHECK(count_names("app:b1") == 3 && count_names("app") == 0);
    wants_names = false;
    advance(75000);
    CHECK(count_names("app:b1") == 0 && n_resets == 2);
    for (int i = 0; i < 3; i++) CHECK(!nodes[i].node->replica->feed_ends);
    teardown();
}

static void set_field(const char *name, const char *ms) {
    const char *words[] = {"HSETEX", "hash", "PX", ms, "FIELDS", "1", name, "value"};
    dkv_slice args[8];
    dkv_buf list = {0};
    for (size_t i = 0; i < 8; i++) args[i] = dkv_slice_of(words[i]);
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 8}));
    const answer *a = ask(1, &(dkv_request){.op = DKV_OP_COMMAND,
                                            .level = DKV_LEVEL_ALL,
                                            .key = args[1],
                                            .commands = dkv_buf_slice(&list)});
    advance(20);
    CHECK(!a->err);
    dkv_buf_free(&list);
}

static size_t count_names_within(unsigned ms) {
    n_names = 0;
    advance(ms);
    return n_names;
}

static void each_end_of_a_field_is_named_even_after_a_question_has_failed(void) {
    begin();
    track("hash");
    set_field("a", "1000");
    set_field("b", "3000");
    set_field("c", "9000");
    set_field("d", "11000");
    CHECK(count_names_within(800) == 0 && count_names_within(700) == 3);
    CHECK(count_names_within(1300) == 0);
    for (int i = 0; i < 3; i++) park_all_to(i, DKV_MSG_FETCH, true);
    CHECK(count_names_within(2000) == 3);
    for (int i = 0; i < 3; i++) park_all_to(i, DKV_MSG_FETCH, false);
    release_parked();
    advance(3000);
    kill(2);
    CHECK(count_names_within(1000) == 0 && count_names_within(1000) == 2);
    CHECK(count_names_within(2000) == 2 && count_names_within(5000) == 0);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_replica_reports_and_nothing_else_resets),
    CHECK_TEST(one_dead_node_costs_one_reset_and_two_cost_one_each_second),
    CHECK_TEST(one_report_too_many_causes_a_reset),
    CHECK_TEST(feed_goes_on_after_a_lost_answer),
    CHECK_TEST(each_replica_names_the_keys_of_the_stem_while_clients_want_them),
    CHECK_TEST(each_end_of_a_field_is_named_even_after_a_question_has_failed),
    CHECK_TEST(all_ends_after_the_last_client),
};

CHECK_MAIN(tests)
