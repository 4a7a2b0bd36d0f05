/* Nodes that lack CPU time (member/busy.h), and the gates before them (transaction/gate.c). */
#define ROUNDS_MAX 2000
#include "lua_world.h"
#include "transaction/internal.h"

enum { CLIENT_TIMEOUT_MS = 2000, ADDS = 4000 };

static unsigned turn_ms;

static int64_t busy_ns(int i, int member) {
    return dkv_peers_busy_ns(nodes[i].node->peers, (uint16_t)member);
}

/* No timer fires meanwhile. */
static void take_turn(void) {
    now_ns += dkv_ns_of_ms(turn_ms);
    hop();
}

static void a_single_stall_makes_no_node_busy(void) {
    begin();
    hold_all();
    get(H, "x", DKV_LEVEL_ALL);
    now_ns += dkv_ns_of_ms(300);
    go_on();
    CHECK(!busy_ns(H, H));
    teardown();
}

/* Only H runs late, and gets its messages late. */
static void the_only_busy_node_is_not_slow(void) {
    begin();
    for (int i = 0; i < n_nodes; i++) memset(parks[i][H], true, sizeof parks[i][H]);
    for (int turn = 0; turn < 40; turn++) {
        dkv_node *home = nodes[H].node;
        get(H, "x", DKV_LEVEL_ALL);
        get(B, "x", DKV_LEVEL_ALL);
        flow();
        nodes[H].node = NULL;
        advance(130);
        nodes[H].node = home;
        flow();
        get(B, "x", DKV_LEVEL_ALL);
        hop();
        CHECK(!dkv_peers_is_avoided(nodes[B].node->peers, &(dkv_moment){.now_ns = now_ns},
                                    (uint16_t)H));
    }
    CHECK(busy_ns(B, H) && !busy_ns(B, B));
    go_on();
    advance(3000);
    CHECK(!busy_ns(B, H) && !busy_ns(H, H));
    teardown();
}

static void many_steps_wait_for_promises_and_share_a_bundle(void) {
    begin_with_lua();
    next_step();
    memset(delivered, 0, sizeof delivered);
    CHECK(!await(eval(H, "for i = 1, 30 do redis.call('incr', i) end", "0"))->err);
    CHECK(arrived(DKV_MSG_BUNDLE) && !arrived(DKV_MSG_FETCH));
    teardown();
}

static answer *add(void) {
    const answer *a =
        send_with(B, "EVAL return(redis.call('incr',KEYS[1])) 2 q:id q:wait",
                  (dkv_request){DKV_OP_TRANSACTION, .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                                .local.wait_ms = DKV_REDIS_WAIT_MS, .local.waits_long = true,
                                .awaits_all = true});
    return &answers[a - answers];
}

static void begin_busy(unsigned ms) {
    turn_ms = ms;
    begin_with_lua();
    hold_all();
    for (int turn = 0; turn < 20; turn++, take_turn()) add();
    CHECK(busy_ns(B, B));
}

static void a_burst_passes_its_gate_in_order(void) {
    const answer *added[200];
    begin_busy(30);
    for (int i = 0; i < 200; i++) added[i] = add();
    CHECK(dkv_map_get(&nodes[B].node->replica->transactions->gates, hash_of("q:").token));
    while (!added[199]->times) take_turn();
    go_on();
    for (int i = 0; i < 200; i++) CHECK(number(added[i]) > 0);
    CHECK(number(added[0]) < number(added[100]) && number(added[100]) < number(added[199]));
    CHECK(!dkv_map_get(&nodes[B].node->replica->transactions->gates, hash_of("q:").token));
    teardown();
}

/* The clients give up before the node would. Only the last quarter counts. */
static void an_overloaded_gate_answers_in_time(void) {
    enum { TURN_MS = 80, EACH = 20, PATIENCE = CLIENT_TIMEOUT_MS / TURN_MS * EACH };
    static answer *added[ADDS];
    int n_done = 0, n_given_up = 0, n_applied = 0;
    begin_busy(TURN_MS);
    for (int i = 0; i < ADDS; i++) {
        if (i % EACH == 0) take_turn();
        added[i] = add();
        if (i < PATIENCE) continue;
        answer *old = added[i - PATIENCE];
        old->is_unwanted = !old->times;
        n_given_up += i >= ADDS / 4 * 3 && !old->times;
        n_done += i >= ADDS / 4 * 3 && old->times && !old->err;
    }
    printf("%d done, %d given up\n", n_done, n_given_up);
    CHECK(n_done >= 64 && !n_given_up);
    go_on();
    for (int i = 0; i < ADDS; i++) n_applied += !await(added[i])->err;
    CHECK(number(add()) == 20 + n_applied + 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_single_stall_makes_no_node_busy),
    CHECK_TEST(the_only_busy_node_is_not_slow),
    CHECK_TEST(many_steps_wait_for_promises_and_share_a_bundle),
    CHECK_TEST(a_burst_passes_its_gate_in_order),
    CHECK_TEST(an_overloaded_gate_answers_in_time),
};

CHECK_MAIN(tests)
