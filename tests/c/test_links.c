/* One bad link, or one dead or slow replica, does not stop the others: inquiry.c, forward.c and
 * missed.c in csrc/core/replica, and csrc/common/model/pace.c. The test controls every message. */
#define FEATURE_LEVEL 2

#include <stdlib.h>

#include "base/plant.h"
#include "model/pace.h"
#include "replica_world.h"

static bool is_applied(const answer *a) {
    return a->times == 1 && a->err == DKV_OK && a->outcome == DKV_OUTCOME_APPLIED;
}

static dkv_version stored_version(int i) {
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(nodes[i].node), dkv_hash_key(0, dkv_slice_of(KEY)), &entry);
    return entry.version;
}

static const answer *begin_put(int i, const char *value, dkv_version chosen) {
    return ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                 .level = DKV_LEVEL_QUORUM,
                                 .version = chosen,
                                 .key = dkv_slice_of(KEY),
                                 .value = dkv_slice_of(value)});
}

/* Returns a node that is not a replica of KEY. */
static int setup_outsider(void) {
    setup(4, 3);
    advance(5);
    find_replicas();
    return 0 + 1 + 2 + 3 - owner - second - third;
}

/* From now on, links that `from` opens to `to` fail. */
static void block(int from, int to) {
    park(from, to, DKV_MSG_HELLO, true);
    break_links(from);
    get(from, KEY, DKV_LEVEL_ALL);
    ADVANCE_UNTIL(dkv_node_reach(nodes[from].node, (uint16_t)to) == DKV_REACH_DOWN);
}

/* ---- writes that meet ---- */

static void check_that_rivals_succeed(void) {
    const answer *a = begin_put(owner, "a", (dkv_version){0});
    const answer *b = begin_put(second, "b", (dkv_version){0});
    settle();
    CHECK(is_applied(a) && is_applied(b));
    dkv_version later = dkv_version_cmp(a->version, b->version) > 0 ? a->version : b->version;
    CHECK(!dkv_version_cmp(stored_version(owner), later));
    CHECK(!dkv_version_cmp(stored_version(second), later));
}

/* Two coordinators write one key at the same moment, while the third replica is dead. */
static void writes_that_meet_succeed_without_a_replica(void) {
    setup_replicas();
    kill(third);
    check_that_rivals_succeed();
    teardown();
}

/* The same while the third replica has lost its disk, so that its answers prove nothing. */
static void writes_that_meet_succeed_while_a_replica_refills(void) {
    setup_replicas();
    kill(third);
    wipe(third);
    park(third, owner, DKV_MSG_SUMS, true);
    park(third, second, DKV_MSG_SUMS, true);
    start(third);
    advance(1000);
    for (int i = 0; i < 3; i++) CHECK(is_applied(put(i, "another key", "v", DKV_LEVEL_ALL)));
    check_that_rivals_succeed();
    teardown();
}

/* While all replicas are well, a write needs only one round trip. */
static void a_healthy_cluster_does_not_inquire(void) {
    setup_replicas();
    check_that_rivals_succeed();
    for (int i = 0; i < 3; i++) CHECK(delivered[i][DKV_MSG_FETCH] == 0);
    teardown();
}

/* P6: the coordinator has missed a write whose version is an hour ahead, and only one replica that
 * has it is left. The next write wins all the same, but not with a version that is too early. */
static void a_write_follows_the_versions_of_the_others(void) {
    setup_replicas();
    dkv_hlc ahead = dkv_hlc_of_ms(wall_ms(0) + 3600000);
    kill(third);
    plant(second, KEY, "ahead", ahead);
    const answer *a = begin_put(owner, "chosen", (dkv_version){dkv_hlc_of_ms(wall_ms(0)), 99});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && a->stale && !holds(owner, KEY));
    a = put(owner, KEY, "later", DKV_LEVEL_QUORUM);
    CHECK(is_applied(a) && a->version.hlc > ahead);
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "later"));
    teardown();
}

/* Without an answer the write goes on, and is confirmed only if its own answers prove its order. */
static void an_inquiry_without_answers_proves_nothing(void) {
    for (int has_newer = 0; has_newer < 2; has_newer++) {
        setup_replicas();
        kill(third);
        if (has_newer) plant(second, KEY, "ahead", dkv_hlc_of_ms(wall_ms(0) + 3600000));
        park(owner, second, DKV_MSG_FETCH, true);
        const answer *a = put(owner, KEY, "v", DKV_LEVEL_QUORUM);
        CHECK(a->times == 0 && !holds(owner, KEY));
        advance(DKV_BEGIN_MS / 2);
        CHECK(a->outcome == (has_newer ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_APPLIED));
        teardown();
    }
}

/* The coordinator is stopped during its inquiry. Its client gives up, and writes the key again. */
static void a_write_that_was_stopped_in_its_inquiry_does_not_begin(void) {
    setup_replicas();
    kill(third);
    const answer *a = begin_put(owner, "given up", (dkv_version){0});
    now_ns += dkv_ns_of_ms(DKV_BEGIN_MS + 100);
    plant(second, KEY, "later", dkv_hlc_of_ms(wall_ms(0)));
    CHECK(a->err == DKV_ERR_DEADLINE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_QUORUM)->value, "later"));
    teardown();
}

/* After the inquiry, the other two replicas decide on an increment that does not see the write.
 * Then one of them gets a third write, which may never reach a majority. The first write is older
 * than the increment, so it must not be confirmed. */
static void a_write_is_not_confirmed_behind_an_increment(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    block(owner, third);
    block(second, owner);
    park(owner, second, DKV_MSG_APPLY, true);
    park(owner, second, DKV_MSG_MISSED, true);
    const answer *first = put(owner, KEY, "7", DKV_LEVEL_QUORUM);
    advance(5);
    const answer *sum =
        ask(second, &(dkv_request){.op = DKV_OP_INCREMENT, .by = 1, .key = dkv_slice_of(KEY)});
    settle();
    CHECK(first->times == 0 && is_applied(sum));
    plant(second, KEY, "9", sum->version.hlc + dkv_hlc_of_ms(1));
    park(owner, second, DKV_MSG_APPLY, false);
    release_parked();
    ADVANCE_UNTIL(first->times);
    CHECK(first->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

/* ---- another coordinator ---- */

/* Writes at level "all" succeed through every node, although two replicas have no link. */
static void writes_go_around_a_broken_link(void) {
    setup_outsider();
    block(owner, second);
    block(second, owner);
    for (int i = 0; i < n_nodes; i++) {
        const answer *a = put(i, KEY, "1", DKV_LEVEL_ALL);
        CHECK(is_applied(a) && a->holding == (bit(owner) | bit(second) | bit(third)));
    }
    for (int i = 0; i < n_nodes; i++) {
        dkv_request add = {.op = DKV_OP_INCREMENT, .level = DKV_LEVEL_ALL, .by = 1};
        add.key = dkv_slice_of(KEY);
        const answer *a = ask(i, &add);
        ADVANCE_UNTIL(a->times);
        CHECK(is_applied(a));
    }
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_ONE)->value, "5"));
    teardown();
}

/* If the replica is dead, each of the others gets the write once, and the error names it. */
static void a_refused_write_visits_each_replica_once(void) {
    int outsider = setup_outsider();
    kill(third);
    const int asked[] = {owner, outsider};
    for (int i = 0; i < 2; i++) {
        memset(delivered, 0, sizeof delivered);
        const answer *a = put(asked[i], KEY, "v", DKV_LEVEL_ALL);
        CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && a->missing == bit(third));
        CHECK(delivered[second][DKV_MSG_FORWARD] == 1);
        CHECK(delivered[owner][DKV_MSG_FORWARD] == (asked[i] == outsider));
    }
    teardown();
}

/* P4: a write whose outcome is unknown gets no second coordinator. */
static void an_unknown_write_is_not_forwarded_again(void) {
    int outsider = setup_outsider();
    park(owner, third, DKV_MSG_APPLY, true);
    const answer *a = put(outsider, KEY, "v", DKV_LEVEL_ALL);
    kill(third);
    CHECK(a->outcome == DKV_OUTCOME_UNKNOWN && delivered[second][DKV_MSG_FORWARD] == 0);
    teardown();
}

/* ---- healing ---- */

/* P5: the third replica carries a write across a broken link, long before the next round. */
static void a_record_goes_around_a_broken_link(void) {
    setup_replicas();
    block(owner, second);
    block(second, owner);
    CHECK(is_applied(put(owner, KEY, "v", DKV_LEVEL_QUORUM)) && !holds(second, KEY));
    advance(3 * DKV_HEAL_TELL_MS);
    CHECK(holds(second, KEY));
    teardown();
}

/* P5: if only the replica that lacks the record can open a link, it fetches the record. The first
 * message about it is lost. */
static void a_record_goes_against_the_direction_of_a_link(void) {
    setup(2, 2);
    advance(5);
    block(0, 1);
    get(1, "another key", DKV_LEVEL_ALL);
    park(0, 1, DKV_MSG_MISSED, true);
    CHECK(is_applied(put(0, KEY, "v", DKV_LEVEL_ONE)));
    advance(3 * DKV_HEAL_TELL_MS);
    CHECK(!holds(1, KEY));
    park(0, 1, DKV_MSG_MISSED, false);
    advance(DKV_HEAL_RETELL_MS);
    CHECK(holds(1, KEY));
    teardown();
}

/* Nodes that all miss a dead peer mention that rarely, and compare nothing. */
static void a_dead_peer_causes_few_messages(void) {
    setup_replicas();
    kill(third);
    CHECK(is_applied(put(owner, KEY, "v", DKV_LEVEL_QUORUM)));
    advance(2 * DKV_HEAL_RETELL_MS);
    for (int i = 0; i < 3; i++) {
        CHECK(delivered[i][DKV_MSG_MISSED] <= 3 && delivered[i][DKV_MSG_SUMS] == 0);
    }
    teardown();
}

/* P10: MISSED about a member that does not exist changes nothing. */
static void missed_of_a_stranger_is_ignored(void) {
    setup_replicas();
    const uint64_t token = 1;
    dkv_message message = {.kind = DKV_MSG_MISSED, .missed = {60000, 1, &token}};
    send_request_as(owner, second, &message);
    advance(100);
    for (int i = 0; i < 3; i++) CHECK(delivered[i][DKV_MSG_SUMS] == 0);
    teardown();
}

/* ---- slow coordinators ---- */

/* Notes an answer. Returns for how many milliseconds the coordinator is avoided then. */
static int64_t answer_after(dkv_pace *pace, uint64_t took_ms, uint64_t others_ms) {
    dkv_pace_sample sample = {now_ns, now_ns + dkv_ns_of_ms(took_ms), dkv_ns_of_ms(40),
                              dkv_ns_of_ms(others_ms)};
    dkv_pace_note(pace, &sample);
    int64_t ms = 0;
    for (now_ns = sample.answered_ns; dkv_pace_is_avoided(pace, now_ns); ms++) {
        now_ns += dkv_ns_of_ms(1);
    }
    return ms;
}

/* A coordinator is avoided from its second slow answer on, ever longer, until it is quick again. */
static void slow_coordinators_are_avoided_ever_longer(void) {
    dkv_pace pace = {0};
    for (int round = 0; round < 2; round++) {
        const int64_t expected_ms[] = {0, 1000, 2000, 4000, 8000, 16000, 16000};
        for (int i = 0; i < 7; i++) CHECK(answer_after(&pace, 200, 1) == expected_ms[i]);
        for (int i = 0; i < DKV_PACE_MEMORY_MS; i++) CHECK(answer_after(&pace, 1, 1) == 0);
    }
}

/* Neither a short delay counts, nor one that the others have too, nor one delay of many writes. */
static void usual_delays_are_no_reason_to_avoid_a_coordinator(void) {
    dkv_pace pace = {0};
    for (int i = 0; i < 5; i++) CHECK(!answer_after(&pace, 39, 1) && !answer_after(&pace, 300, 80));
    for (int i = 0; i < 5; i++) {
        dkv_pace_note(&pace, &(dkv_pace_sample){now_ns + i, now_ns + dkv_ns_of_ms(200) + i, 1, 1});
        CHECK(!dkv_pace_is_avoided(&pace, now_ns + dkv_ns_of_ms(201)));
    }
}

/* A node that forwards writes leaves a slow owner out for a while, unless they need the owner. */
static void forwarded_writes_avoid_a_slow_owner(void) {
    int outsider = setup_outsider();
    park(outsider, owner, DKV_MSG_FORWARD, true);
    for (int i = 0; i < 2; i++) {
        const answer *a = put(outsider, KEY, "v", DKV_LEVEL_QUORUM);
        advance(200);
        release_parked();
        CHECK(is_applied(a));
    }
    CHECK(is_applied(put(outsider, KEY, "v", DKV_LEVEL_QUORUM)) && n_parked == 0);
    CHECK(put(outsider, KEY, "v", DKV_LEVEL_ALL)->times == 0 && n_parked == 1);
    release_parked();
    advance(DKV_PACE_AVOID_MS);
    CHECK(put(outsider, KEY, "v", DKV_LEVEL_QUORUM)->times == 0 && n_parked == 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(writes_that_meet_succeed_without_a_replica),
    CHECK_TEST(writes_that_meet_succeed_while_a_replica_refills),
    CHECK_TEST(a_healthy_cluster_does_not_inquire),
    CHECK_TEST(a_write_follows_the_versions_of_the_others),
    CHECK_TEST(an_inquiry_without_answers_proves_nothing),
    CHECK_TEST(a_write_that_was_stopped_in_its_inquiry_does_not_begin),
    CHECK_TEST(a_write_is_not_confirmed_behind_an_increment),
    CHECK_TEST(writes_go_around_a_broken_link),
    CHECK_TEST(a_refused_write_visits_each_replica_once),
    CHECK_TEST(an_unknown_write_is_not_forwarded_again),
    CHECK_TEST(a_record_goes_around_a_broken_link),
    CHECK_TEST(a_record_goes_against_the_direction_of_a_link),
    CHECK_TEST(a_dead_peer_causes_few_messages),
    CHECK_TEST(missed_of_a_stranger_is_ignored),
    CHECK_TEST(slow_coordinators_are_avoided_ever_longer),
    CHECK_TEST(usual_delays_are_no_reason_to_avoid_a_coordinator),
    CHECK_TEST(forwarded_writes_avoid_a_slow_owner),
};

CHECK_MAIN(tests)
