/* A node that shares keys with many others opens few links for its gets while it is short of time
 * (dkv_heal_has_many_coreplicas). */
#include <stdlib.h>

#include "base/plant.h"
#include "change_world.h"

#define MACHINES 24u
#define OWNER 0u /* it has no cache of records */
#define OWNED 100u
#define UNUSED_MS 70000 /* links close within this time */

static char keys[OWNED][16];
static uint32_t linked; /* a bit for each peer that the owner has greeted */

static void pass(int64_t ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static void note_hello(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    (void)user;
    if (from == OWNER && message->kind == DKV_MSG_HELLO) linked |= 1u << to;
}

static const uint16_t *replicas_of(const char *key) {
    return dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, dkv_slice_of(key)).token);
}

static void put(uint16_t via, const char *key, const char *value, dkv_level level) {
    dkv_request request = {
        .op = DKV_OP_PUT, .level = level, .key = dkv_slice_of(key), .value = dkv_slice_of(value)};
    CHECK(await(submit(via, request)) == DKV_OK);
}

static uint64_t begin_get(const char *key) {
    uint64_t op;
    dkv_request request = {.op = DKV_OP_GET, .key = dkv_slice_of(key)};
    CHECK(dkv_world_submit(world, 1, DKV_SIM_ANY, &request, &op) == DKV_OK);
    return op;
}

/* Leaves a cluster without links, in which the owner has OWNED keys. */
static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    n_tokens = 64;
    setup(MACHINES, 0, 3);
    for (unsigned n = 0, i = 0; n < OWNED; i++) {
        snprintf(keys[n], sizeof keys[n], "key%u", i);
        if (replicas_of(keys[n])[0] == OWNER) put(OWNER, keys[n++], "old", DKV_LEVEL_ALL);
    }
    pass(UNUSED_MS);
    linked = 0;
    dkv_world_observe(world, &(dkv_sim_observer){.message = note_hello});
}

/* Gets the first `n` keys directly from the owner, with a pause after each request. */
static void get_keys(unsigned n, int64_t pause_ms) {
    uint64_t ops[OWNED];
    for (unsigned i = 0; i < n; i++) {
        ops[i] = submit(OWNER, (dkv_request){.op = DKV_OP_GET, .key = dkv_slice_of(keys[i])});
        if (pause_ms) pass(pause_ms);
    }
    for (unsigned i = 0; i < n; i++) CHECK(await(ops[i]) == DKV_OK);
}

/* Gets a key while the owner runs only for a moment, and then waits for the processor. */
static uint64_t get_while_busy(const char *key) {
    uint64_t op = begin_get(key);
    dkv_world_pause(world, OWNER);
    pass(20);
    dkv_world_resume(world, OWNER);
    pass(2);
    CHECK(await(op) == DKV_OK);
    return op;
}

static void get_all_while_busy(void) {
    for (unsigned i = 0; i < 100; i++) get_while_busy(keys[0]);
    for (unsigned i = 0; i < OWNED / 2; i++) get_while_busy(keys[i]);
}

static void a_busy_node_observes_few_coreplicas(void) {
    begin();
    get_all_while_busy();
    CHECK(__builtin_popcount(linked) <= 8);
    for (unsigned i = 0; i < 2; i++) get_keys(OWNED, 100);
    CHECK(__builtin_popcount(linked) > 20);
    dkv_world_del(world);
}

/* A key that the busy owner has served for a while, without observing its other replicas. */
static const char *unobserved_key(void) {
    begin();
    get_all_while_busy();
    const char *key = NULL;
    for (unsigned i = 0; i < OWNED; i++) {
        const uint16_t *list = replicas_of(keys[i]);
        if (!(linked >> list[1] & 1) && !(linked >> list[2] & 1)) key = keys[i];
    }
    CHECK(key);
    for (unsigned i = 0; i < 80; i++) get_while_busy(key);
    CHECK(!(linked >> replicas_of(key)[1] & 1));
    return key;
}

static void cut_from(uint16_t peer) {
    dkv_world_cut(world, OWNER, peer);
    dkv_world_cut(world, peer, OWNER);
}

/* The other replicas change the key, and gets must see that within this time. */
static void change_past_owner(const char *key, int64_t within_ms) {
    int64_t until_ns = dkv_world_now(world) + within_ms * MS;
    put(replicas_of(key)[1], key, "new", DKV_LEVEL_QUORUM);
    while (true) {
        uint64_t op = get_while_busy(key);
        CHECK(dkv_world_now(world) < until_ns);
        if (dkv_slice_eq(dkv_world_op(world, op)->result.value, dkv_slice_of("new"))) break;
    }
    dkv_world_del(world);
}

static void a_busy_node_notices_that_it_is_cut_off(void) {
    const char *key = unobserved_key();
    for (uint16_t m = 0; m < MACHINES; m++) {
        if (m != OWNER) cut_from(m);
    }
    change_past_owner(key, 5000);
}

static void and_after_its_pause_that_two_replicas_are(void) {
    const char *key = unobserved_key();
    cut_from(replicas_of(key)[1]);
    cut_from(replicas_of(key)[2]);
    change_past_owner(key, 13000);
}

static void only_a_hung_disk_opens_links(void) {
    begin();
    dkv_world_slow_disk(world, OWNER, 100000, 0);
    get_keys(20, 0);
    CHECK(__builtin_popcount(linked) <= 6);
    dkv_world_slow_disk(world, OWNER, 1000000000, 0);
    get_keys(20, 0);
    CHECK(__builtin_popcount(linked) > 8);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_busy_node_observes_few_coreplicas),
    CHECK_TEST(a_busy_node_notices_that_it_is_cut_off),
    CHECK_TEST(and_after_its_pause_that_two_replicas_are),
    CHECK_TEST(only_a_hung_disk_opens_links),
};

CHECK_MAIN(tests)
