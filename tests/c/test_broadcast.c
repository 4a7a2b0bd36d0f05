/* The rules of csrc/core/pubsub/broadcast.h, one by one. The test controls every message. Node 0
 * publishes, and node 1 has a subscriber. test_broadcast_faults.c checks the promise under random
 * faults. */
#define FEATURE_LEVEL 2

#include "base/plant.h"
#include "replica_world.h"

enum { PUBLISHER, LISTENER, OTHER };

static bool is_subscribed;
static char heard[64]; /* the payloads, and "!" where the subscriber was closed */

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    if (user != &nodes[LISTENER] || !is_subscribed) return 0;
    strncat(heard, (const char *)publication->payload.data, 1);
    return 1;
}

static void on_miss(void *user) {
    if (user != &nodes[LISTENER] || !is_subscribed) return;
    is_subscribed = false;
    strncat(heard, "!", 2);
}

static bool on_has_subscribers(void *user) {
    return user == &nodes[LISTENER] && is_subscribed;
}

static const answer *broadcast(int i, const dkv_publication *publication) {
    step(i, (dkv_event){.kind = DKV_EVENT_BROADCAST, .broadcast = {++n_asked, publication}});
    settle();
    return &answers[n_asked];
}

static const answer *begin_publishing(const char *payload) {
    return broadcast(PUBLISHER, &(dkv_publication){.payload = dkv_slice_of(payload)});
}

static void await(const answer *a) {
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_OK);
}

static void publish(const char *payload) {
    await(begin_publishing(payload));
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
    heard[0] = 0;
    is_subscribed = false;
}

/* Waits until everything is noticed. */
static void end_with(const char *expected) {
    advance(4000);
    if (strcmp(heard, expected) != 0) printf("heard \"%s\"\n", heard);
    CHECK(strcmp(heard, expected) == 0);
    teardown();
}

static void stop(int i) {
    step(i, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[i].node) == DKV_LEAVE_LEFT);
    kill(i);
}

/* While `on`, the publisher and the listener can open no links to each other. */
static void separate(bool on) {
    park(PUBLISHER, LISTENER, DKV_MSG_HELLO, on);
    park(LISTENER, PUBLISHER, DKV_MSG_HELLO, on);
    drop_parked();
}

/* Rule 1. */
static void a_broken_link_repeats_nothing(void) {
    begin();
    subscribe();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *a = begin_publishing("a");
    CHECK(a->times == 0);
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, false);
    break_links(LISTENER);
    await(a);
    end_with("a!");
}

/* Rules 2 and 3. */
static void a_loss_closes_before_the_next_publication(void) {
    begin();
    subscribe();
    publish("a");
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    const answer *lost = begin_publishing("b");
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, false);
    break_links(LISTENER);
    await(lost);
    publish("c");
    end_with("a!");
}

/* Rule 3. A long message can be slower than a later, short one. */
static void an_overtaken_publication_is_ignored(void) {
    begin();
    subscribe();
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    const answer *slow = begin_publishing("a");
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, false);
    await(slow);
    publish("b");
    subscribe();
    publish("c");
    release_parked();
    end_with("!c");
}

/* Rule 4. */
static void the_last_loss_is_noticed(void) {
    begin();
    subscribe();
    separate(true);
    break_links(LISTENER);
    publish("a");
    separate(false);
    end_with("!");
}

/* Rule 5. */
static void a_crash_hides_no_loss(void) {
    begin();
    subscribe();
    separate(true);
    break_links(LISTENER);
    publish("a");
    kill(PUBLISHER);
    separate(false);
    start(PUBLISHER);
    end_with("!");
}

/* Rule 6. */
static void planned_restarts_close_nobody(void) {
    begin();
    subscribe();
    publish("a");
    stop(OTHER);
    publish("b");
    start(OTHER);
    advance(2000);
    stop(PUBLISHER);
    advance(2000);
    start(PUBLISHER);
    publish("c");
    end_with("abc");
}

/* Rule 6. */
static void a_stop_hides_no_loss(void) {
    begin();
    subscribe();
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, true);
    const answer *lost = begin_publishing("a");
    park(PUBLISHER, LISTENER, DKV_MSG_BROADCAST, false);
    step(PUBLISHER, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    CHECK(begin_publishing("b")->err == DKV_ERR_UNAVAILABLE);
    separate(true);
    break_links(LISTENER);
    await(lost);
    stop(PUBLISHER);
    separate(false);
    start(PUBLISHER);
    end_with("!");
}

/* Rule 6. */
static void a_run_that_nobody_met_hides_no_loss(void) {
    begin();
    subscribe();
    stop(PUBLISHER);
    separate(true);
    start(PUBLISHER);
    publish("a");
    kill(PUBLISHER);
    separate(false);
    start(PUBLISHER);
    end_with("!");
}

/* Rule 7. The publisher considers the listener DOWN for a while after its start. */
static void earlier_losses_close_nobody(void) {
    begin();
    kill(LISTENER);
    publish("a");
    park(PUBLISHER, LISTENER, DKV_MSG_HELLO, true);
    start(LISTENER);
    const answer *listens = broadcast(LISTENER, NULL);
    advance(100);
    is_subscribed = listens->times;
    publish("b");
    park(PUBLISHER, LISTENER, DKV_MSG_HELLO, false);
    release_parked();
    await(listens);
    is_subscribed = true;
    publish("c");
    end_with("c");
}

static void a_node_without_subscribers_stops_asking(void) {
    begin();
    subscribe();
    advance(70000);
    unsigned asked = delivered[OTHER][DKV_MSG_BROADCAST];
    CHECK(asked >= 70 && asked <= 72);
    is_subscribed = false;
    advance(61000);
    asked = delivered[OTHER][DKV_MSG_BROADCAST];
    advance(5000);
    CHECK(delivered[OTHER][DKV_MSG_BROADCAST] == asked);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_broken_link_repeats_nothing),
    CHECK_TEST(a_loss_closes_before_the_next_publication),
    CHECK_TEST(an_overtaken_publication_is_ignored),
    CHECK_TEST(the_last_loss_is_noticed),
    CHECK_TEST(a_crash_hides_no_loss),
    CHECK_TEST(planned_restarts_close_nobody),
    CHECK_TEST(a_stop_hides_no_loss),
    CHECK_TEST(a_run_that_nobody_met_hides_no_loss),
    CHECK_TEST(earlier_losses_close_nobody),
    CHECK_TEST(a_node_without_subscribers_stops_asking),
};
CHECK_MAIN(tests)
