/* Requests that wait so long that something else happens first. Few campaigns meet these cases. */
#include "heavy_world.h"

static dkv_hlc hlc_now(void) {
    return dkv_hlc_of_ms(wall_ms(H));
}

static dkv_hlc closed_at(int i) {
    return nodes[i].node->replica->options.trust->closed;
}

/* Its outcome could not be known by the deadline. */
static void no_commit_begins_in_the_last_second(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x; INCR y;" GATE);
    advance(DKV_HEAVY_MS - 500);
    CHECK(!a->times);
    open_gates();
    CHECK(has_failed(a, DKV_ERR_DEADLINE) && !count_in(B, "x") && !count_in(B, "y"));
    end();
}

static void a_write_that_waits_while_its_node_stops_may_be_repeated(void) {
    begin_roomy();
    heavy_until(gates, E, "INCR x;" GATE);
    const answer *a = command(H, "INCR x");
    flow();
    CHECK(!a->times);
    step(H, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    CHECK(has_failed(a, DKV_ERR_UNAVAILABLE) && a->restarting);
    teardown();
}

static void a_round_that_has_waited_stores_nothing_in_the_closed_time(void) {
    forgets_after_ms = 200;
    begin_roomy();
    CHECK(number(transact(H, PUSH("a"))) == ITEMS);
    advance(1000);
    dkv_version before = newest(hash_of("x")).version;
    nodes[H].slow_reads = true;
    const answer *a = command(H, "LREM x 0 a200");
    flow();
    dkv_hlc asked = hlc_now();
    ask(H, &(dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of("warm")});
    ADVANCE_UNTIL(closed_at(H) > asked);
    CHECK(!a->times);
    hold_all();
    nodes[H].slow_reads = false;
    CREEP_UNTIL(dkv_version_cmp(newest(hash_of("x")).version, before));
    CHECK(newest(hash_of("x")).version.hlc > closed_at(H));
    go_on();
    CHECK(number(a) == 1);
    end();
    forgets_after_ms = 0;
}

/* Two puts at level one have reached one replica each. The replica with the newer one is slow. */
static void a_read_at_all_renews_no_record_before_the_last_answer(void) {
    begin_roomy();
    advance(1000);
    plant(H, "x", "old", hlc_now());
    advance(5);
    plant(C, "x", "new", hlc_now());
    advance(5);
    cut(H, C);
    const answer *a = ask(H, &(dkv_request){.op = DKV_OP_GET,
                                            .key = dkv_slice_of("x"),
                                            .level = DKV_LEVEL_ALL,
                                            .condition = DKV_IF_ANY});
    flow();
    go_on();
    CHECK(!await(a)->err && !strcmp(a->value, "new") && finds(B, "x", "new"));
    end();
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(no_commit_begins_in_the_last_second),
    CHECK_TEST(a_write_that_waits_while_its_node_stops_may_be_repeated),
    CHECK_TEST(a_round_that_has_waited_stores_nothing_in_the_closed_time),
    CHECK_TEST(a_read_at_all_renews_no_record_before_the_last_answer),
};

CHECK_MAIN(tests)
