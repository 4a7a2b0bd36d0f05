/* Requests of all kinds are forwarded and repeated in one way (replica/kept.h). */
#include "round_world.h"

static int stranger; /* no replica of KEY */

static void begin_with_stranger(void) {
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
    begin_with_stranger();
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
    begin_with_stranger();
    step(third, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[third].node) == DKV_LEAVE_LEFT);
    kill(third);
    park_everywhere(DKV_MSG_FORWARD_REPLY, true); /* the refusal of the first try */
    const answer *a = ask(stranger, &(dkv_request){DKV_OP_DELETE, .wait_ms = LONG_MS,
                                                   .in_bulk = true, .key = dkv_slice_of(KEY)});
    flow();
    start(third);
    advance(2000);
    CHECK(!await(get(stranger, KEY, DKV_LEVEL_ALL))->err && !a->times && n_parked == 1);
    memset(delivered, 0, sizeof delivered);
    go_on();
    CHECK(!await(a)->err && !arrived(DKV_MSG_FORWARD));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_kind_leaves_the_same_time_for_the_answer),
    CHECK_TEST(a_write_that_waits_for_a_restart_is_still_part_of_its_bulk),
};

CHECK_MAIN(tests)
