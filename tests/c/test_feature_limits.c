/* The queues of settings, eviction and notifications reach their limits, keep them, and drain. */
#include "change_world.h"
#include "coordinator/cleanup/expirer.h"
#include "coordinator/outcome/caches.h"
#include "node/settings.h"
#include "store/usage.h"

#define LARGE_BYTES 262144u
#define DATABASE 15 /* the last one, so that a sanitizer notices too many chosen keys */

static void one_change_of_the_settings_too_many_is_busy(void) {
    uint64_t ops[DKV_CHANGES_MAX + 1];
    unsigned n_busy = 0;
    setup(3, 0, 3);
    for (unsigned i = 0; i <= DKV_CHANGES_MAX; i++) ops[i] = send_setting(0, "cache-1", "1000");
    for (unsigned i = 0; i <= DKV_CHANGES_MAX; i++) {
        int err = await(ops[i]);
        CHECK(!err || err == DKV_ERR_BUSY);
        n_busy += err == DKV_ERR_BUSY;
    }
    CHECK(n_busy == 1 && !await(send_setting(0, "cache-1", "2000")));
    dkv_world_del(world);
}

/* ---- a node's own deletions ---- */

typedef struct backlog {
    unsigned keys;
    size_t value_bytes;
    bool expires; /* otherwise it is evicted */
} backlog;

/* One node with a slow disk must delete all keys at once. `limit`: of the deletions in flight,
 * of which the status lacks those that still read their key. */
static void drain(backlog b, unsigned limit) {
    static const uint8_t value[LARGE_BYTES];
    setup(1, 0, 1);
    dkv_request put = {.op = DKV_OP_PUT, .database = DATABASE, .value = {value, b.value_bytes}};
    if (b.expires) put.expires_ms = dkv_sim_true_ms(dkv_world_now(world)) + 10000;
    CHECK(!b.expires || !await(send_setting(0, DKV_SETTING_EVENTS, "Ex")));
    for (unsigned i = 0; i < b.keys; i++) {
        put.key = (dkv_slice){(const uint8_t *)&i, sizeof i};
        CHECK(!await(submit(0, put)));
    }
    dkv_world_slow_disk(world, 0, 10000, 0);
    if (!b.expires) send_setting(0, "cache-15", "1");
    dkv_node *node = dkv_world_node(world, 0);
    const dkv_store *store = dkv_node_store(node);
    unsigned most = 0;
    while (dkv_store_values(store, DATABASE)) {
        dkv_node_status status;
        CHECK(dkv_world_run_some(world, 1000000 * MS, DKV_WORLD_NO_OP, 1));
        dkv_node_status_get(node, &status);
        if (status.requests > most) most = status.requests;
    }
    CHECK(most > limit / 2 && most <= limit + 1); /* one may be for the settings */
    dkv_world_del(world);
}

static void only_so_many_evictions_are_in_flight(void) {
    drain((backlog){2 * DKV_EVICT_SAMPLE * DKV_EVICT_CHOSEN_MAX, 1, false}, DKV_EVICTIONS_MAX);
    drain((backlog){400, LARGE_BYTES, false}, DKV_EVICTION_BYTES_MAX / LARGE_BYTES);
}

static void only_so_many_expiries_are_in_flight(void) {
    drain((backlog){2000, 1, true}, DKV_EXPIRER_DELETIONS_MAX);
    drain((backlog){50, LARGE_BYTES, true}, DKV_EXPIRER_BYTES_MAX / LARGE_BYTES);
}

/* ---- notifications that wait ---- */

#define PASSING_BYTES 1048576u /* BATCHES_MAX in pubsub/broadcast.c */

static struct {
    unsigned events, gaps;
    unsigned misses; /* these would close all other subscribers too */
} heard;

static bool has_subscribers(void *user, uint16_t node) {
    (void)user;
    return node == 1;
}

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    dkv_slice list = publication->payload;
    if (!has_subscribers(user, node)) return 0;
    heard.gaps += publication->kind == DKV_PUBLICATION_GAP;
    for (dkv_notification one; dkv_notifications_next(&list, &one);) heard.events++;
    return 1;
}

static void miss(void *user, uint16_t node) {
    heard.misses += has_subscribers(user, node);
}

static void ignore_end(void *user, uint32_t id, const dkv_reply *reply) {
    (void)user, (void)id, (void)reply;
}

/* While node 2 hangs, the first events pass it, and then `n` more wait. No write fails. */
static void write_while_one_hangs(unsigned n) {
    static const uint8_t key[DKV_KEY_MAX];
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .key = {key, sizeof key}};
    heard.events = heard.gaps = heard.misses = 0;
    dkv_world_pause(world, 2);
    while (heard.events * (DKV_NOTIFICATION_HEAD + DKV_KEY_MAX) < PASSING_BYTES) {
        unsigned before = heard.events;
        CHECK(!await(submit(0, put)));
        for (unsigned ms = 0; heard.events == before; ms++)
            CHECK(ms < 800 && dkv_world_run_for(world, MS) == DKV_OK);
    }
    heard.events = 0;
    for (unsigned i = 0; i < n; i++) CHECK(!await(submit(0, put)));
    CHECK(!heard.events);
    dkv_world_resume(world, 2);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK && !heard.misses);
}

static void one_waiting_event_too_many_is_a_gap(void) {
    const unsigned fit = DKV_NOTIFICATIONS_BYTES_MAX / (DKV_NOTIFICATION_HEAD + DKV_KEY_MAX);
    setup(3, 0, 3);
    dkv_world_observe(world, &(dkv_sim_observer){.deliver = deliver,
                                                 .miss = miss,
                                                 .has_subscribers = has_subscribers,
                                                 .broadcast_ended = ignore_end});
    CHECK(dkv_world_broadcast(world, 1, 1, NULL) &&
          !await(send_setting(0, DKV_SETTING_EVENTS, "KA")));
    write_while_one_hangs(fit + 1);
    CHECK(heard.events == fit && heard.gaps == 1);
    write_while_one_hangs(fit);
    CHECK(heard.events == fit && !heard.gaps);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(one_change_of_the_settings_too_many_is_busy),
    CHECK_SLOW_TEST(only_so_many_evictions_are_in_flight),
    CHECK_SLOW_TEST(only_so_many_expiries_are_in_flight),
    CHECK_SLOW_TEST(one_waiting_event_too_many_is_a_gap),
};

CHECK_MAIN(tests)
