/* Requests of all kinds are forwarded and repeated in one way (replica/kept.h). */
#include <stdint.h>

static uint8_t first_level;
#define FEATURE_LEVEL first_level
#include "round_world.h"

static int stranger; /* no replica of KEY */

static void begin_with_stranger(uint8_t level) {
    first_level = level;
    setup(4, 3);
    advance(1000);
    find_replicas();
    stranger = 0 + 1 + 2 + 3 - owner - second - third;
    for (int i = 0; i < n_nodes; i++) CHECK(!await(put(i, KEY, "1", DKV_LEVEL_ALL))->err);
    CHECK(!await(get(stranger, KEY, DKV_LEVEL_ALL))->err); /* it has all links now */
    memset(delivered, 0, sizeof delivered);
}

static uint32_t forwarded_timeout_ms(void) {
    dkv_message message;
    CHECK(take_parked(DKV_MSG_FORWARD, &message));
    return message.forward.timeout_ms;
}

static void each_kind_leaves_the_same_time_for_the_answer(void) {
    begin_with_stranger(3);
    park_everywhere(DKV_MSG_FORWARD, true);
    dkv_request asked = {DKV_OP_COMMAND, .timeout_ms = 16000};
    ask(stranger, &(dkv_request){DKV_OP_DELETE, .timeout_ms = 16000, .key = dkv_slice_of(KEY)});
    send_with(stranger, "INCR " KEY, asked);
    send_with(stranger, "STRLEN " KEY, asked);
    asked.op = DKV_OP_TRANSACTION;
    for (int i = 0; i < 2; i++) send_with(stranger, "INCR " KEY, asked); /* the key is warm then */
    settle();
    for (int i = 0; i < 4; i++) CHECK(forwarded_timeout_ms() == 15000);
    teardown();
}

/* The stranger is the relay of such a write, and would forward any other. */
static void a_write_that_waits_for_a_restart_is_still_part_of_its_bulk(void) {
    begin_with_stranger(3);
    step(third, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[third].node) == DKV_LEAVE_LEFT);
    kill(third);
    park_everywhere(DKV_MSG_FORWARD_REPLY, true); /* the refusal of the first try */
    const answer *a =
        ask(stranger, &(dkv_request){DKV_OP_DELETE, .local.wait_ms = LONG_MS, .local.in_bulk = true,
                                     .key = dkv_slice_of(KEY)});
    flow();
    start(third);
    advance(2000);
    CHECK(!await(get(stranger, KEY, DKV_LEVEL_ALL))->err && !a->times && n_parked == 1);
    memset(delivered, 0, sizeof delivered);
    go_on();
    CHECK(!await(a)->err && !arrived(DKV_MSG_FORWARD));
    teardown();
}

/* Nodes below level 4 would refuse the field. */
static void each_kind_is_forwarded_as_light_from_level_4_on(void) {
    for (uint8_t level = 3; level <= 4; level++) {
        begin_with_stranger(level);
        park_everywhere(DKV_MSG_FORWARD, true);
        dkv_request asked = {DKV_OP_COMMAND, .peer.weight = DKV_WEIGHT_LIGHT,
                             .local.wait_ms = LONG_MS, .local.waits_long = true};
        send_with(stranger, "INCR " KEY, asked);
        send_with(stranger, "STRLEN " KEY, asked);
        asked.op = DKV_OP_TRANSACTION;
        for (int i = 0; i < 2; i++) send_with(stranger, "INCR " KEY, asked);
        settle();
        unsigned n = 0;
        for (dkv_message m; take_parked(DKV_MSG_FORWARD, &m);) {
            bool is_light = level == 4 && !m.forward.peer.is_step;
            CHECK(m.forward.peer.weight == (is_light ? DKV_WEIGHT_LIGHT : DKV_WEIGHT_FIXED));
            CHECK(!m.forward.local.waits_long && m.forward.timeout_ms < LONG_MS);
            n += !m.forward.peer.is_step;
        }
        CHECK(n == 3);
        teardown();
    }
}

static void a_heavy_request_sends_only_its_steps(void) {
    begin_with_stranger(4);
    park_everywhere(DKV_MSG_FORWARD, true);
    dkv_request asked = {DKV_OP_TRANSACTION, .peer.weight = DKV_WEIGHT_HEAVY};
    for (int i = 0; i < 4; i++) send_with(stranger, "STRLEN " KEY, asked);
    flow();
    CHECK(n_parked);
    for (dkv_message m; take_parked(DKV_MSG_FORWARD, &m);) CHECK(m.forward.peer.is_step);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_kind_leaves_the_same_time_for_the_answer),
    CHECK_TEST(a_write_that_waits_for_a_restart_is_still_part_of_its_bulk),
    CHECK_TEST(each_kind_is_forwarded_as_light_from_level_4_on),
    CHECK_TEST(a_heavy_request_sends_only_its_steps),
};

CHECK_MAIN(tests)
