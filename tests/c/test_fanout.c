/* pubsub/fanout.h, and rules 9 and 10 of broadcast.h. The test controls every message. Node 0
 * publishes, and node 1 has a subscriber. */
#define FEATURE_LEVEL 5

#include "base/plant.h"
#include "pubsub/fanout.h"
#include "replica_world.h"

enum { PUBLISHER, LISTENER, OTHER };

static bool is_subscribed;
static char heard[64]; /* the payloads, and "!" where the subscriber was closed */
static unsigned n_gaps;
static int64_t receivers; /* in the publisher's latest reply */

static bool on_has_subscribers(void *user) {
    return user == &nodes[LISTENER] && is_subscribed;
}

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    if (!on_has_subscribers(user)) return 0;
    n_gaps += publication->kind == DKV_PUBLICATION_GAP;
    if (!publication->kind) strncat(heard, (const char *)publication->payload.data, 1);
    return 1;
}

static void on_miss(void *user) {
    if (!on_has_subscribers(user)) return;
    is_subscribed = false;
    strncat(heard, "!", 2);
}

static void on_reply(void *user, uint64_t handle, const dkv_reply *reply) {
    CHECK(!reply->err);
    receivers = reply->number;
    fx_reply(user, handle, reply);
}

static const answer *broadcast(int i, const dkv_publication *publication) {
    step(i, (dkv_event){.kind = DKV_EVENT_BROADCAST, .broadcast = {++n_asked, publication}});
    settle();
    return &answers[n_asked];
}

static const answer *publish(const char *payload) {
    return broadcast(PUBLISHER, &(dkv_publication){.payload = dkv_slice_of(payload)});
}

/* Eight of these fill the backlog. */
static const answer *publish_large(void) {
    static const uint8_t large[DKV_FANOUT_BACKLOG_MAX / 8 - 1000] = "L";
    return broadcast(PUBLISHER, &(dkv_publication){.payload = {large, sizeof large}});
}

static void await(const answer *a) {
    for (unsigned ms = 0; ms <= DKV_LATE_MS && !a->times; ms += 10) advance(10);
    CHECK(a->times == 1);
}

static void subscribe(void) {
    await(broadcast(LISTENER, NULL));
    is_subscribed = true;
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(3, 3);
    for (int i = 0; i < n_nodes; i++) {
        nodes[i].effects.deliver = on_deliver;
        nodes[i].effects.miss = on_miss;
        nodes[i].effects.has_subscribers = on_has_subscribers;
    }
    nodes[PUBLISHER].effects.reply = on_reply;
    heard[0] = 0;
    is_subscribed = false;
    n_gaps = 0;
}

static void go_on(void) {
    memset(parks, 0, sizeof parks);
    release_parked();
}

/* Waits until everything is noticed. */
static void end_with(const char *expected) {
    go_on();
    advance(4000);
    if (strcmp(heard, expected) != 0) printf("heard \"%s\"\n", heard);
    CHECK(strcmp(heard, expected) == 0);
    teardown();
}

static void crash(int i) {
    kill(i);
    drop_parked();
    start(i);
}

static void publications_share_a_round_trip(void) {
    begin();
    subscribe();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    CHECK(!publish("a")->times && !publish("b")->times && !strcmp(heard, "ab"));
    static const uint8_t most[DKV_FANOUT_IN_ORDER_MAX] = "c";
    broadcast(PUBLISHER, &(dkv_publication){.payload = {most, sizeof most}});
    CHECK(!publish("d")->times && !strcmp(heard, "abcd"));
    end_with("abcd");
}

static void nobody_waits_for_an_idle_member(void) {
    begin();
    await(publish("a"));
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    CHECK(publish("b")->times);
    const answer *listens = broadcast(LISTENER, NULL);
    CHECK(!listens->times); /* its subscriber would get "b" */
    go_on();
    await(listens);
    end_with("");
}

static void an_old_ledger_makes_no_listener_idle(void) {
    begin();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    publish("a");
    subscribe();
    go_on();
    CHECK(publish("b")->times && receivers == 1);
    end_with("b");
}

static void what_an_idle_member_was_not_sent_is_lost(void) {
    begin();
    await(publish("a"));
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST, true);
    subscribe();
    for (int i = 0; i < 12; i++) CHECK(publish_large()->times);
    go_on();
    advance(2000);
    CHECK(!is_subscribed);
    teardown();
}

static void a_late_member_delays_once_and_misses_nothing(void) {
    begin();
    subscribe();
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    await(publish("a"));
    CHECK(publish("b")->times && !receivers);
    await(broadcast(PUBLISHER, NULL));
    await(broadcast(PUBLISHER, &(dkv_publication){.kind = DKV_PUBLICATION_ASKS}));
    go_on();
    CHECK(publish("c")->times && receivers == 1);
    end_with("abc");
}

static void a_publisher_that_has_stalled_blames_nobody(void) {
    begin();
    subscribe();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *a = publish("a");
    now_ns += dkv_ns_of_ms(2 * DKV_LATE_MS);
    advance(10);
    go_on();
    CHECK(a->times && receivers == 1);
    end_with("a");
}

static void the_backlog_has_a_limit(void) {
    begin();
    subscribe();
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    for (int i = 0; i < 9; i++) await(publish_large());
    end_with("L!");
}

static void a_burst_loses_nothing_while_the_member_makes_progress(void) {
    begin();
    subscribe();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    for (int i = 0; i < 14; i++) publish_large();
    for (int i = 0; i < 14; i++) {
        advance(DKV_LATE_MS / 2);
        release_parked();
    }
    end_with("LLLLLLLLLLLLLL");
}

static void a_missing_number_closes_at_once(void) {
    begin();
    subscribe();
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    publish("a");
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, false);
    publish("b");
    subscribe();
    end_with("!");
}

static void a_lost_confirmation_closes_nobody(void) {
    begin();
    subscribe();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *a = publish("a");
    break_links(LISTENER);
    await(a);
    end_with("a");
}

static void crashes_of_silent_runs_are_only_gaps(void) {
    begin();
    await(publish("a"));
    crash(PUBLISHER);
    advance(2000);
    subscribe();
    for (int i = 0; i < 3; i++) crash(PUBLISHER);
    advance(2000);
    await(publish("b"));
    CHECK(n_gaps == 1);
    end_with("b");
}

static void so_is_the_return_of_one_that_was_dead_before(void) {
    begin();
    kill(OTHER);
    subscribe();
    start(OTHER);
    end_with("");
}

static void a_crash_after_the_first_publication_hides_no_loss(void) {
    begin();
    subscribe();
    nodes[PUBLISHER].slow_disk = true;
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *a = publish("a");
    break_links(LISTENER);
    advance(100);
    CHECK(!a->times);
    nodes[PUBLISHER].slow_disk = false;
    await(a);
    crash(PUBLISHER);
    crash(PUBLISHER);
    end_with("!");
}

static void a_new_disk_may_hide_one(void) {
    begin();
    subscribe();
    kill(PUBLISHER);
    wipe(PUBLISHER);
    start(PUBLISHER);
    end_with("!");
}

static void a_disk_that_hangs_delays_only_the_first_publication(void) {
    begin();
    subscribe();
    nodes[PUBLISHER].slow_disk = true;
    await(publish("a"));
    CHECK(publish("b")->times);
    nodes[PUBLISHER].slow_disk = false;
    end_with("ab");
}

static void without_the_mark_no_member_is_left_behind(void) {
    begin();
    subscribe();
    nodes[PUBLISHER].slow_disk = true;
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    const answer *a = publish("a");
    advance(2 * DKV_LATE_MS);
    CHECK(!a->times);
    nodes[PUBLISHER].slow_disk = false;
    await(a);
    crash(PUBLISHER);
    end_with("!");
}

static const check_test tests[] = {
    CHECK_TEST(publications_share_a_round_trip),
    CHECK_TEST(nobody_waits_for_an_idle_member),
    CHECK_TEST(an_old_ledger_makes_no_listener_idle),
    CHECK_TEST(what_an_idle_member_was_not_sent_is_lost),
    CHECK_TEST(a_late_member_delays_once_and_misses_nothing),
    CHECK_TEST(a_publisher_that_has_stalled_blames_nobody),
    CHECK_TEST(the_backlog_has_a_limit),
    CHECK_TEST(a_burst_loses_nothing_while_the_member_makes_progress),
    CHECK_TEST(a_missing_number_closes_at_once),
    CHECK_TEST(a_lost_confirmation_closes_nobody),
    CHECK_TEST(crashes_of_silent_runs_are_only_gaps),
    CHECK_TEST(so_is_the_return_of_one_that_was_dead_before),
    CHECK_TEST(a_crash_after_the_first_publication_hides_no_loss),
    CHECK_TEST(a_new_disk_may_hide_one),
    CHECK_TEST(a_disk_that_hangs_delays_only_the_first_publication),
    CHECK_TEST(without_the_mark_no_member_is_left_behind),
};
CHECK_MAIN(tests)
