/* Healing and the horizon while some keys always have a write in flight (heal.h, invariant 6). */
#include "base/plant.h"
#include "heal/heal.h"
#include "node/internal.h"
#include "replica_world.h"

enum { A, B, C, STEP_MS = 5 };

static void begin(uint32_t forget_ms) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    forgets_after_ms = forget_ms;
    setup(3, 3);
    advance(DKV_HEAL_COMPARE_MS);
}

static dkv_node_status status_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status;
}

static dkv_heal *heal_of(int i) {
    return nodes[i].node->replica->heal;
}

static uint64_t token_of(const char *key) {
    return dkv_hash_key(0, dkv_slice_of(key)).token;
}

/* Each node writes its own key, and perhaps reads it. Every message takes one step. */
static void heat(bool reads) {
    memset(parks, true, sizeof parks);
    for (int i = A; i <= C; i++) {
        char key[] = {'h', (char)('0' + i), 0};
        dkv_request asked = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of(key)};
        ask(i, &asked);
        asked.op = DKV_OP_GET;
        if (reads) ask((i + 1) % 3, &asked);
    }
    now_ns += dkv_ns_of_ms(STEP_MS);
    release_parked();
}

static void repairs_rest_although_keys_are_hot(void) {
    begin(0);
    for (int i = 0; i < 10; i++) heat(false);
    for (int i = A; i <= C; i++) step(i, (dkv_event){.kind = DKV_EVENT_COMPARE});
    unsigned steps = 3 * DKV_HEAL_REST_MS / STEP_MS, busy = 0;
    for (unsigned i = 0; i < steps; i++) {
        heat(false);
        busy += status_of(A).heal.dirty || status_of(B).heal.dirty || status_of(C).heal.dirty;
    }
    CHECK(busy > 0 && busy < steps / 3);
    teardown();
}

static void deletions_are_forgotten_although_keys_are_hot(void) {
    begin(1500);
    ask(A, &(dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of(KEY)});
    settle();
    CHECK(holds(A, KEY) && holds(B, KEY) && holds(C, KEY));
    for (unsigned ms = 0; holds(A, KEY) || holds(B, KEY) || holds(C, KEY); ms += STEP_MS) {
        CHECK(ms < 30000);
        heat(true);
    }
    teardown();
}

/* Only B has a fresh record, and only A has a hint for it. */
static void fetch_fresh_record(bool is_closed) {
    begin(0);
    dkv_hlc now = dkv_hlc_of_ms(wall_ms(B));
    plant(B, KEY, "v", now);
    if (is_closed) nodes[A].node->trust.closed = nodes[A].node->horizon.comparing = now;
    dkv_heal_add_hint(heal_of(A), B, token_of(KEY));
    advance(100);
    CHECK(holds(A, KEY));
}

static void a_fresh_record_travels_on_after_a_rest(void) {
    fetch_fresh_record(false);
    CHECK(!holds(C, KEY));
    advance(DKV_HEAL_REST_MS);
    CHECK(holds(C, KEY));
    teardown();
}

static void a_record_from_the_closed_time_travels_on_at_once(void) {
    fetch_fresh_record(true);
    CHECK(holds(C, KEY));
    teardown();
}

/* This holds while the hint waits, and while its repair runs. */
static void only_hints_up_to_the_closed_time_delay_the_horizon(void) {
    for (dkv_hlc time = 100; time <= 101; time++) {
        begin(0);
        nodes[A].node->trust.closed = nodes[A].node->horizon.comparing = 100;
        plant(A, KEY, "v", time);
        CHECK(dkv_heal_round_ended(heal_of(A), B));
        park(A, B, DKV_MSG_LIST, true);
        dkv_heal_add_hint(heal_of(A), B, token_of(KEY));
        CHECK(dkv_heal_round_ended(heal_of(A), B) == (time > 100));
        ADVANCE_UNTIL(n_parked);
        CHECK(dkv_heal_round_ended(heal_of(A), B) == (time > 100));
        release_parked();
        ADVANCE_UNTIL(holds(B, KEY) && dkv_heal_round_ended(heal_of(A), B));
        teardown();
    }
}

/* The read cannot bring C up to date, and nobody else knows that C differs. */
static void a_read_leaves_no_hint_for_a_fresh_record_but_it_is_compared_later(void) {
    begin(0);
    for (int i = A; i <= B; i++) plant(i, KEY, "value", dkv_hlc_of_ms(wall_ms(A)));
    park(A, C, DKV_MSG_APPLY, true);
    dkv_request read = {DKV_OP_GET, .level = DKV_LEVEL_ALL, .key = dkv_slice_of(KEY),
                        .timeout_ms = 100};
    const answer *a = ask(A, &read);
    memset(delivered, 0, sizeof delivered);
    advance(110);
    drop_parked();
    park(A, C, DKV_MSG_APPLY, false);
    advance(DKV_HEAL_FRESH_MS);
    CHECK(a->times && !holds(C, KEY) && !delivered[C][DKV_MSG_LIST] && !delivered[C][DKV_MSG_SUMS]);
    advance(DKV_HEAL_REST_MS);
    CHECK(holds(C, KEY));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(repairs_rest_although_keys_are_hot),
    CHECK_TEST(deletions_are_forgotten_although_keys_are_hot),
    CHECK_TEST(a_fresh_record_travels_on_after_a_rest),
    CHECK_TEST(a_record_from_the_closed_time_travels_on_at_once),
    CHECK_TEST(only_hints_up_to_the_closed_time_delay_the_horizon),
    CHECK_TEST(a_read_leaves_no_hint_for_a_fresh_record_but_it_is_compared_later),
};

CHECK_MAIN(tests)
