/* Nodes that the operator has declared lost (member/trust.h, rules 7 and 8), in clusters of whole
 * nodes. */
#include "replica_world.h"

static const dkv_trust *trust_of(int i) {
    return dkv_node_trust(nodes[i].node);
}

static bool in_sync(int i) {
    return dkv_trust_in_sync(trust_of(i));
}

static bool all_in_sync(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (nodes[i].node && !in_sync(i)) return false;
    }
    return true;
}

/* Tells node `i` that node `id` is lost, and repeats that while the answer is BUSY. Returns the
 * answer. */
static int declare_lost(int i, const char *id) {
    for (;;) {
        CHECK(n_asked + 1 < ANSWERS_MAX);
        const answer *a = &answers[++n_asked];
        step(i, (dkv_event){.kind = DKV_EVENT_DECLARE_LOST,
                            .declare_lost = {n_asked, dkv_slice_of(id), false}});
        ADVANCE_UNTIL(a->times == 1);
        if (a->err != DKV_ERR_BUSY) return a->err;
    }
}

/* Three nodes with a key: n2 is gone, and n3 has lost its disk. */
static void lose_two_of_three(void) {
    setup(3, 3);
    ADVANCE_UNTIL(all_in_sync());
    CHECK(put(0, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    kill(1);
    kill(2);
    wipe(2);
    start(2);
    ADVANCE_UNTIL(holds(2, KEY));
    advance(3000);
    CHECK(!in_sync(2));
}

/* A replaced store has been compared with all replicas but the lost one. It is in sync from the
 * declaration on, also after a restart. */
static void store_is_in_sync_without_a_lost_replica(void) {
    lose_two_of_three();
    kill(0);
    advance(10);
    CHECK(get_in_vain(2, "absent", DKV_LEVEL_ONE) == DKV_ERR_UNAVAILABLE);
    CHECK(declare_lost(2, "n2") == DKV_OK);
    CHECK(in_sync(2));
    CHECK(get(2, "absent", DKV_LEVEL_ONE)->err == DKV_ERR_NOT_FOUND);
    kill(2);
    start(2);
    CHECK(in_sync(2) && trust_of(2)->lost_ms[1]);
    teardown();
}

/* Only the third node runs, with an empty disk. */
static void leave_the_third_alone(void) {
    lose_two_of_three();
    kill(0);
    kill(2);
    wipe(2);
    start(2);
    advance(10);
}

/* A store that must still be compared with other replicas stays out of sync until then. */
static void other_replicas_must_still_be_compared(void) {
    leave_the_third_alone();
    CHECK(declare_lost(2, "n2") == DKV_OK);
    advance(3000);
    CHECK(!in_sync(2));
    kill(2);
    start(2); /* the declaration is on its disk */
    CHECK(!in_sync(2));
    start(0);
    ADVANCE_UNTIL(in_sync(2));
    CHECK(holds(2, KEY));
    teardown();
}

/* The last remaining node is in sync when all others were declared lost. */
static void last_remaining_node_is_in_sync(void) {
    leave_the_third_alone();
    CHECK(declare_lost(2, "n1") == DKV_OK && !in_sync(2));
    CHECK(declare_lost(2, "n2") == DKV_OK && in_sync(2));
    CHECK(get(2, KEY, DKV_LEVEL_ONE)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* The store that was declared lost comes back. It is out of sync until it has been compared, the
 * records that only it had reach all replicas, and then its peers forget the declaration. */
static void returning_lost_store_is_merged(void) {
    setup(3, 3);
    ADVANCE_UNTIL(all_in_sync());
    kill(0);
    kill(2);
    advance(10);
    CHECK(put(1, KEY, "alone", DKV_LEVEL_ONE)->outcome == DKV_OUTCOME_APPLIED);
    kill(1);
    wipe(2);
    start(0);
    start(2);
    advance(10);
    CHECK(declare_lost(0, "n2") == DKV_OK && declare_lost(2, "n2") == DKV_OK);
    ADVANCE_UNTIL(in_sync(2));
    CHECK(get(2, KEY, DKV_LEVEL_ONE)->err == DKV_ERR_NOT_FOUND);
    park(1, 0, DKV_MSG_SUMS, true);
    start(1);
    ADVANCE_UNTIL(!in_sync(1));
    advance(1000);
    CHECK(!in_sync(1));
    release_parked();
    park(1, 0, DKV_MSG_SUMS, false);
    ADVANCE_UNTIL(all_in_sync() && holds(0, KEY) && holds(2, KEY));
    ADVANCE_UNTIL(!trust_of(0)->lost_ms[1] && !trust_of(2)->lost_ms[1]);
    kill(1);
    start(1);
    CHECK(in_sync(1));
    advance(3000);
    CHECK(in_sync(1)); /* it accepts a declaration only once */
    teardown();
}

/* A lost node that comes back empty is filled, and is in sync after the comparisons. */
static void replacement_of_a_lost_store_is_filled(void) {
    lose_two_of_three();
    CHECK(declare_lost(0, "n2") == DKV_OK && declare_lost(2, "n2") == DKV_OK);
    wipe(1);
    start(1);
    CHECK(!in_sync(1));
    ADVANCE_UNTIL(all_in_sync());
    CHECK(holds(1, KEY));
    advance(61000); /* idle links are closed: the next write needs another handshake */
    CHECK(put(1, KEY, "new", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    ADVANCE_UNTIL(!trust_of(0)->lost_ms[1] && !trust_of(2)->lost_ms[1]);
    teardown();
}

/* A node refuses declarations about reachable nodes, about itself and about unknown nodes. They
 * change nothing. */
static void declaring_a_live_or_unknown_node_lost_is_refused(void) {
    setup(3, 3);
    ADVANCE_UNTIL(all_in_sync());
    CHECK(put(0, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    uint64_t changes = trust_of(0)->changes;
    CHECK(declare_lost(0, "n2") == DKV_ERR_PRECONDITION &&
          strstr(last_detail, "n2 can be reached"));
    CHECK(declare_lost(0, "n1") == DKV_ERR_PRECONDITION && strstr(last_detail, "itself"));
    CHECK(declare_lost(0, "n9") == DKV_ERR_INVALID && strstr(last_detail, "n9 is not in"));
    CHECK(declare_lost(0, "") == DKV_ERR_INVALID);
    CHECK(trust_of(0)->changes == changes);
    teardown();
}

/* A vote is answered when it is on disk. A node is asked to accept a map while its promise for the
 * same proposal is still being written. Only one of its answers says that it has accepted it. */
static void acceptance_is_answered_once(void) {
    setup(3, 3);
    advance(5000);
    uint64_t ballot = UINT64_C(1) << 40, epoch = dkv_node_map(nodes[1].node)->epoch + 1;
    dkv_message vote = {.kind = DKV_MSG_VOTE, .id = 1u << 30, .vote = {epoch, .ballot = ballot}};
    get(0, "key", DKV_LEVEL_ALL);
    park(1, 0, DKV_MSG_VOTE_REPLY, true);
    nodes[1].slow_disk = true;
    send_request_as(0, 1, &vote);
    vote.id++;
    vote.vote.map = dkv_slice_of("map");
    send_request_as(0, 1, &vote);
    nodes[1].slow_disk = false;
    settle();
    unsigned accepted = 0;
    for (dkv_message reply; take_parked(DKV_MSG_VOTE_REPLY, &reply);) {
        CHECK(reply.vote.granted);
        accepted += reply.vote.accepted == ballot;
    }
    CHECK(accepted == 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(store_is_in_sync_without_a_lost_replica),
    CHECK_TEST(other_replicas_must_still_be_compared),
    CHECK_TEST(last_remaining_node_is_in_sync),
    CHECK_TEST(returning_lost_store_is_merged),
    CHECK_TEST(replacement_of_a_lost_store_is_filled),
    CHECK_TEST(declaring_a_live_or_unknown_node_lost_is_refused),
    CHECK_TEST(acceptance_is_answered_once),
};
CHECK_MAIN(tests)
