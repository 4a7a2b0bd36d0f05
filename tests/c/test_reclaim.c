/* A node deletes an expired value to free its space, while another replica answers late. */
static unsigned char feature_level = 5;
#define FEATURE_LEVEL feature_level
#include "coordinator/coordinator.h"
#include "round_world.h"

static void let_expire(void) {
    CHECK(!await(command(H, "SET x old PX 100"))->err);
    advance(1000);
    stop_repairs();
}

/* H begins the deletion, as a sweep does. It hears no promise of C. */
static void reclaim(void) {
    dkv_record record = {.key = dkv_slice_of("x"), .expires_ms = wall_ms(H) - 900};
    dkv_moment at = {.now_ns = now_ns, .wall_ms = wall_ms(H)};
    park(C, H, DKV_MSG_FETCH_REPLY, true);
    dkv_coordinator_delete_ended(nodes[H].node->replica, &at, &record, DKV_IF_ABSENT);
    flow();
}

static bool is_deleted(void) {
    dkv_store_entry entry;
    CHECK(!dkv_store_peek(store_of(B), hash_of("x"), &entry));
    return entry.kind != DKV_KIND_VALUE;
}

static void a_newer_value_on_one_replica_survives(void) {
    begin();
    let_expire();
    plant(C, "x", "new", dkv_hlc_of_ms(wall_ms(C)));
    warm_up();
    reclaim();
    advance(900);
    CHECK(!is_deleted());
    go_on();
    advance(100);
    CHECK(finds(B, "x", "new"));
    teardown();
}

/* C reports its version in time, and its value much later. */
static void a_newer_value_that_was_reported_survives(void) {
    begin();
    let_expire();
    plant(C, "x", "new", dkv_hlc_of_ms(wall_ms(C) - 1));
    reclaim();
    advance(900);
    hop();
    advance(2000);
    CHECK(!is_deleted());
    go_on();
    advance(100);
    CHECK(finds(B, "x", "new"));
    teardown();
}

static void a_silent_replica_delays_the_deletion_by_a_second(void) {
    begin();
    let_expire();
    reclaim();
    advance(900);
    CHECK(!is_deleted());
    advance(200);
    CHECK(is_deleted());
    go_on();
    teardown();
}

/* The client arrives before or after the majority has promised. */
static void a_client_of_the_key_does_not_wait_that_long(void) {
    for (int variant = 0; variant < 4; variant++) {
        bool is_early = variant % 2;
        feature_level = variant < 2 ? 4 : 5;
        begin();
        let_expire();
        park(B, H, DKV_MSG_FETCH_REPLY, is_early);
        reclaim();
        advance(10);
        const answer *a = command(H, "INCR x");
        park(B, H, DKV_MSG_FETCH_REPLY, false);
        serve(H, B);
        advance(300);
        CHECK(a->times && number(a) == 1);
        go_on();
        teardown();
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_newer_value_on_one_replica_survives),
    CHECK_TEST(a_newer_value_that_was_reported_survives),
    CHECK_TEST(a_silent_replica_delays_the_deletion_by_a_second),
    CHECK_TEST(a_client_of_the_key_does_not_wait_that_long),
};

CHECK_MAIN(tests)
