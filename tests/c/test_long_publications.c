/* Rule 8 of pubsub/broadcast.h. The test controls every message. Node 0 publishes, and node 1
 * has a subscriber. */
#define FEATURE_LEVEL 4

#include "base/plant.h"
#include "pubsub/assembly.h"
#include "replica_world.h"

enum { PUBLISHER, LISTENER, OTHER };

#define LEN (2 * DKV_VALUE_MAX + 5)

static uint8_t payload[LEN];
static unsigned n_heard, n_closed;

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    if (user != &nodes[LISTENER]) return 0;
    CHECK(dkv_slice_eq(publication->payload, (dkv_slice){payload, LEN}));
    n_heard++;
    return 1;
}

static void on_miss(void *user) {
    n_closed += user == &nodes[LISTENER];
}

static bool on_has_subscribers(void *user) {
    return user == &nodes[LISTENER];
}

static const answer *broadcast(int i, const dkv_publication *publication) {
    step(i, (dkv_event){.kind = DKV_EVENT_BROADCAST, .broadcast = {++n_asked, publication}});
    settle();
    return &answers[n_asked];
}

static const answer *publish(void) {
    return broadcast(PUBLISHER, &(dkv_publication){.payload = {payload, LEN}});
}

static void begin(uint64_t pool_bytes) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    for (size_t i = 0; i < LEN; i++) payload[i] = (uint8_t)(i % 251);
    heavy_bytes = pool_bytes;
    setup(3, 3);
    for (int i = 0; i < n_nodes; i++) {
        nodes[i].effects.deliver = on_deliver;
        nodes[i].effects.miss = on_miss;
        nodes[i].effects.has_subscribers = on_has_subscribers;
    }
    const answer *listens = broadcast(LISTENER, NULL);
    ADVANCE_UNTIL(listens->times);
    n_heard = n_closed = 0;
}

static void only_a_node_with_subscribers_gets_all_parts(void) {
    begin(0);
    unsigned listener = delivered[LISTENER][DKV_MSG_BROADCAST];
    unsigned other = delivered[OTHER][DKV_MSG_BROADCAST];
    const answer *a = publish();
    CHECK(a->times == 1 && a->err == DKV_OK && n_heard == 1);
    CHECK(delivered[LISTENER][DKV_MSG_BROADCAST] == listener + 3);
    CHECK(delivered[OTHER][DKV_MSG_BROADCAST] == other + 1);
    advance(10000);
    CHECK(n_heard == 1 && !n_closed);
    teardown();
}

static void a_broken_link_closes_the_subscribers(void) {
    begin(0);
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *a = publish();
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, false);
    break_links(LISTENER);
    ADVANCE_UNTIL(a->times && n_closed);
    CHECK(!n_heard);
    teardown();
}

static void a_node_without_room_closes_its_subscribers(void) {
    begin(LEN + 1000);
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, true);
    const answer *first = publish();
    const answer *later = broadcast(OTHER, &(dkv_publication){.payload = {payload, LEN}});
    park(LISTENER, PUBLISHER, DKV_MSG_BROADCAST_REPLY, false);
    CHECK(n_closed == 1);
    release_parked();
    ADVANCE_UNTIL(first->times && later->times);
    CHECK(n_heard == 1);
    teardown();
}

static dkv_part_result add(dkv_assemblies *all, uint32_t offset, int64_t until_ns) {
    dkv_broadcast_body part = {
        .publication.payload = {payload + offset, 10}, .total = 30, .offset = offset};
    dkv_pooled *whole = NULL;
    dkv_part_result result = dkv_assemblies_add(all, 1, &part, until_ns, &whole);
    CHECK(result == DKV_PART_COMPLETES ? whole->bytes.len == 30 : !whole);
    dkv_pooled_release(whole);
    return result;
}

static void nothing_is_delivered_with_a_gap(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    dkv_pool pool = {.max_bytes = 100, .refs = 1};
    dkv_assemblies all = {.pool = &pool};
    CHECK(add(&all, 0, 5) == DKV_PART_KEPT && add(&all, 20, 5) == DKV_PART_LOST &&
          !pool.used_bytes);
    CHECK(add(&all, 0, 5) == DKV_PART_KEPT && dkv_assemblies_next_timer(&all) == 5);
    dkv_assemblies_drop(&all, 5);
    CHECK(add(&all, 10, 9) == DKV_PART_LOST && !pool.used_bytes);
    CHECK(add(&all, 0, 9) == DKV_PART_KEPT && add(&all, 10, 9) == DKV_PART_KEPT);
    CHECK(add(&all, 10, 9) == DKV_PART_KEPT && add(&all, 20, 9) == DKV_PART_COMPLETES &&
          !pool.used_bytes);
}

static const check_test tests[] = {
    CHECK_TEST(only_a_node_with_subscribers_gets_all_parts),
    CHECK_TEST(a_broken_link_closes_the_subscribers),
    CHECK_TEST(a_node_without_room_closes_its_subscribers),
    CHECK_TEST(nothing_is_delivered_with_a_gap),
};
CHECK_MAIN(tests)
