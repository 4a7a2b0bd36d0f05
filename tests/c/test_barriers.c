/* The rules of csrc/core/node/barrier.h. H asks, and C lacks something. */
#define FEATURE_LEVEL 6

#include "model/footprint.h"
/* Last, because parameters above would shadow its globals. */
#include "heavy_world.h"

static const dkv_shortfall unsettled = {.unsettled = 1, .pending = DKV_ALL_MEMBERS};

static dkv_member_bits bit_of(int i) {
    return dkv_member_bit(dkv_slice_of(dkv_node_map(nodes[H].node)->members[i].id));
}

static dkv_shortfall missed_by_c(uint64_t number) {
    return (dkv_shortfall){.missed = number, .missing = bit_of(C), .most = 1};
}

/* Polls for up to 100 ms. Returns how many members are left. */
static unsigned lacking(dkv_shortfall owed) {
    dkv_copies_poll poll = {owed, owed.missed + owed.unsettled, .n_lacking = 1};
    for (int ms = 0; ms < 100 && poll.n_lacking; ms++) {
        advance(1);
        step(H, (dkv_event){.kind = DKV_EVENT_BARRIER, .poll = &poll});
    }
    return poll.n_lacking;
}

/* No hint tells of this record. */
static void write_only_to_b(const char *key) {
    plant(B, key, "1", await(put(H, "time", "", DKV_LEVEL_QUORUM))->version.hlc);
}

static void a_member_fetches_what_it_has_missed(void) {
    begin();
    write_only_to_b("x");
    stop_repairs();
    CHECK(lacking(missed_by_c(1)) == 1 && dkv_heal_has_caught_up(nodes[C].node->replica->heal));
    go_on();
    CHECK(!lacking(missed_by_c(1)) && holds(C, "x") && !delivered[B][DKV_MSG_BROADCAST]);
    teardown();
}

static void a_member_syncs(void) {
    begin();
    nodes[C].slow_disk = true;
    await(put(H, "x", "1", DKV_LEVEL_QUORUM));
    CHECK(lacking(unsettled) == 1);
    nodes[C].slow_disk = false;
    CHECK(!lacking(unsettled) && !arrived(DKV_MSG_SUMS));
    teardown();
}

static void a_lock_is_no_copy(void) {
    begin();
    hold_all();
    const answer *a = transact(H, "INCR x; INCR y");
    for (int i = 0; i < 20 && !a->times; i++) hop();
    park_everywhere(DKV_MSG_BROADCAST, false);
    park_everywhere(DKV_MSG_BROADCAST_REPLY, false);
    CHECK(a->times && lacking(unsettled) >= 2);
    go_on();
    CHECK(!lacking(unsettled));
    teardown();
}

static dkv_footprint footprint_of(const answer *a) {
    CHECK(a->times && !a->err);
    return dkv_footprint_of(&(dkv_reply){.watch = a->watch});
}

static bool is_replicated(const char *text) {
    dkv_request asked = patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT);
    asked.awaits_all = asked.peer.awaits_briefly = true;
    return footprint_of(await(send_with(H, text, asked))).is_replicated;
}

/* Only some of the decisions have this node among their replicas. */
static void a_decision_with_all_its_copies_needs_no_barrier(void) {
    unsigned n = 0;
    begin();
    for (int i = 0; i < 20; i++) n += is_replicated("INCR x; INCR y");
    CHECK(n > 0);
    nodes[C].slow_disk = true;
    for (int i = 0; i < 20; i++) CHECK(!is_replicated("INCR x; INCR y"));
    teardown();
}

static dkv_member_bits concerned(dkv_op op, const char *text) {
    dkv_request asked = patient(op, DKV_WEIGHT_LIGHT);
    asked.awaits_all = asked.peer.awaits_briefly = true;
    return footprint_of(await(send_with(E, text, asked))).members;
}

static void only_the_replicas_of_changed_keys_are_asked(void) {
    begin_roomy();
    dkv_shortfall owed = {.unsettled = 1, .pending = concerned(DKV_OP_TRANSACTION, "INCR x")};
    CHECK(owed.pending == (bit_of(H) | bit_of(B) | bit_of(C)));
    CHECK(!concerned(DKV_OP_TRANSACTION, "SETNX x 1") && !concerned(DKV_OP_COMMAND, "SETNX x 1"));
    kill(E);
    CHECK(!lacking(owed) && lacking(unsettled) == 1);
    teardown();
}

static void a_heavy_lock_delays_only_its_own_client(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x; INCR y;" GATE);
    CHECK(!lacking(unsettled));
    hold_all();
    open_gates();
    CREEP_UNTIL(a->times);
    park_everywhere(DKV_MSG_BROADCAST, false);
    park_everywhere(DKV_MSG_BROADCAST_REPLY, false);
    dkv_shortfall owed = {.unsettled = 2, .pending = DKV_ALL_MEMBERS};
    CHECK(!lacking(owed));
    dkv_heavy_set_add(&owed.heavy, footprint_of(a).heavy.hlc);
    CHECK(lacking(owed) >= 3);
    go_on();
    CHECK(!lacking(owed));
    teardown();
}

/* C has compared for write 1, and syncs. Then it misses "y". */
static void miss_a_write_during_a_barrier(void) {
    begin();
    nodes[C].slow_disk = true;
    await(put(H, "x", "1", DKV_LEVEL_QUORUM));
    CHECK(lacking(missed_by_c(1)) == 1);
    write_only_to_b("y");
    nodes[C].slow_disk = false;
}

static void a_later_write_needs_a_later_barrier(void) {
    miss_a_write_during_a_barrier();
    CHECK(!lacking(missed_by_c(2)) && holds(C, "y"));
    teardown();
}

static void a_restarted_member_gives_a_new_ticket(void) {
    miss_a_write_during_a_barrier();
    kill(C);
    CHECK(lacking(missed_by_c(2)) == 1);
    start(C);
    CHECK(!lacking(missed_by_c(2)) && holds(C, "x") && holds(C, "y"));
    teardown();
}

static void a_dead_holder_matters_without_a_majority(void) {
    begin();
    write_only_to_b("x");
    kill(B);
    dkv_shortfall owed = missed_by_c(1);
    CHECK(!lacking(owed));
    owed.sources = bit_of(B);
    CHECK(lacking(owed) == 1);
    start(B);
    advance(1000);
    CHECK(!lacking(owed) && holds(C, "x"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_decision_with_all_its_copies_needs_no_barrier),
    CHECK_TEST(a_member_fetches_what_it_has_missed),
    CHECK_TEST(a_member_syncs),
    CHECK_TEST(a_lock_is_no_copy),
    CHECK_TEST(only_the_replicas_of_changed_keys_are_asked),
    CHECK_TEST(a_heavy_lock_delays_only_its_own_client),
    CHECK_TEST(a_later_write_needs_a_later_barrier),
    CHECK_TEST(a_restarted_member_gives_a_new_ticket),
    CHECK_TEST(a_dead_holder_matters_without_a_majority),
};

CHECK_MAIN(tests)
