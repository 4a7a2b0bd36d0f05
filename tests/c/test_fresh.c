/* Redis clients read no stale value, and their writes wait only briefly for a slow replica
 * (coordinator/read/read_fresh.c, coordinator/lease/leases.h). */
static unsigned char feature_level = 5;
#define FEATURE_LEVEL feature_level

#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "coordinator/request/meeting.h"
#include "model/commands.h"
#include "node/internal.h"
#include "replica_world.h"

#define PROMPT_MS 800u

static int home, other, victim; /* the replicas of KEY */
static int outsider;

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(4, 3);
    advance(1000);
    meet();
    find_replicas();
    home =
        dkv_homes_at(nodes[0].node->replica, dkv_hash_key(0, dkv_slice_of(KEY)).token).members[0];
    victim = home == owner ? second : owner;
    other = owner + second + third - home - victim;
    outsider = 6 - owner - second - third;
    CHECK(!put(home, KEY, "10", DKV_LEVEL_ALL)->err);
}

static unsigned wait_of(const answer *a) {
    unsigned ms = 0;
    for (settle(); !a->times; ms += 5) advance(5);
    return ms;
}

static unsigned arrived(dkv_message_kind kind) {
    unsigned n = 0;
    for (int i = 0; i < n_nodes; i++) n += delivered[i][kind];
    return n;
}

static const answer *begin_get(int via, bool trusts_one) {
    return ask(via, &(dkv_request){.op = DKV_OP_GET,
                                   .is_fresh = true,
                                   .local.trusts_one = trusts_one,
                                   .failover = true,
                                   .key = dkv_slice_of(KEY)});
}

/* NULL: the key is absent. */
static bool finds(int via, const char *value) {
    const answer *a = begin_get(via, true);
    CHECK(wait_of(a) <= PROMPT_MS);
    return value ? !a->err && !strcmp(a->value, value) : a->err == DKV_ERR_NOT_FOUND;
}

/* Enough gets for leases. Returns the number of fetches that the last one has needed. */
static unsigned read_often(int via) {
    unsigned before = 0;
    for (int i = 0; i < 10; i++) {
        before = arrived(DKV_MSG_FETCH);
        CHECK(finds(via, "10"));
    }
    return arrived(DKV_MSG_FETCH) - before;
}

/* Neither writes nor repairs reach it. */
static void let_victim_miss(void) {
    park_all_to(victim, DKV_MSG_APPLY, true);
    for (int i = 0; i < n_nodes; i++) park_all_to(i, DKV_MSG_SUMS, true);
}

typedef struct way {
    dkv_op op;
    const int *via;
    const char *result;
} way;

static const way ways[] = {
    {DKV_OP_PUT, &home, "11"},     {DKV_OP_PUT, &outsider, "11"},
    {DKV_OP_DELETE, &home, NULL},  {DKV_OP_DELETE, &outsider, NULL},
    {DKV_OP_COMMAND, &home, "11"}, {DKV_OP_TRANSACTION, &home, "11"},
};

#define WAYS_END (ways + sizeof ways / sizeof *ways)

static const answer *begin_write(const way *w, bool awaits) {
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of(KEY)};
    dkv_buf list = {0};
    dkv_request asked = {.op = w->op,
                         .level = DKV_LEVEL_QUORUM,
                         .awaits_all = awaits,
                         .peer.awaits_briefly = awaits,
                         .local.in_bulk = w->via == &outsider};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
    if (w->op == DKV_OP_PUT) asked.value = dkv_slice_of(w->result);
    if (dkv_op_has_answers(w->op)) asked.commands = dkv_buf_slice(&list);
    if (w->op != DKV_OP_TRANSACTION) asked.key = args[1];
    const answer *a = ask(*w->via, &asked);
    dkv_buf_free(&list);
    settle();
    return a;
}

static void write_promptly(const way *w, bool awaits) {
    const answer *a = begin_write(w, awaits);
    CHECK(wait_of(a) <= PROMPT_MS && !a->err);
}

/* ---- reads ---- */

static void frequent_gets_need_one_replica(void) {
    begin();
    CHECK(read_often(victim) == 0 && read_often(outsider) == 1);
    teardown();
}

static void level_4_has_no_leases_for_hits(void) {
    feature_level = 4;
    begin();
    feature_level = 5;
    CHECK(read_often(victim) == 0 && !arrived(DKV_MSG_LEASE));
    teardown();
}

static void every_node_sees_a_write_that_a_replica_missed(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        begin();
        let_victim_miss();
        park_all_to(victim, DKV_MSG_REVOKE, true);
        write_promptly(w, true);
        for (int via = 0; via < n_nodes; via++) CHECK(finds(via, w->result));
        teardown();
    }
}

/* The holder keeps renewing its leases while it can, and never hears of a revocation. */
static void every_write_waits_for_a_holder(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        begin();
        CHECK(read_often(victim) == 0);
        let_victim_miss();
        park_all_to(victim, DKV_MSG_REVOKE, true);
        const answer *a = begin_write(w, w->via == &outsider);
        for (unsigned ms = 0; !a->times; ms += 20) {
            CHECK(ms <= PROMPT_MS);
            begin_get(victim, true);
            advance(20);
        }
        CHECK(!a->err && finds(victim, w->result));
        teardown();
    }
}

static void silence(int i) {
    park_all_to(i, DKV_MSG_FETCH, true);
    park_all_to(i, DKV_MSG_PING, true);
}

static void a_node_answers_alone_only_if_others_are_down(void) {
    begin();
    advance(2000);
    silence(home);
    silence(other);
    const answer *a = begin_get(victim, true);
    advance(500);
    dkv_moment at = {.now_ns = now_ns};
    dkv_peers_suspect(nodes[victim].node->peers, &at, (uint16_t)home);
    dkv_peers_suspect(nodes[victim].node->peers, &at, (uint16_t)other);
    advance(500);
    CHECK(!a->times);
    kill(home);
    kill(other);
    CHECK(wait_of(a) <= PROMPT_MS && !a->err && finds(victim, "10") && finds(outsider, "10"));
    a = begin_get(victim, false);
    CHECK(wait_of(a) == 0 && a->err == DKV_ERR_UNAVAILABLE);
    teardown();
}

static void a_silent_replica_delays_no_hit_and_few_misses(void) {
    begin();
    silence(victim);
    CHECK(wait_of(begin_get(home, true)) == 0 && finds(outsider, "10"));
    let_victim_miss();
    write_promptly(&ways[2], true);
    CHECK(wait_of(begin_get(home, true)) == 0 && finds(home, NULL));
    teardown();
}

static void a_miss_finds_a_write_at_level_one(void) {
    begin();
    write_promptly(&ways[2], true);
    plant(victim, KEY, "weak", dkv_hlc_of_ms(wall_ms(victim) + 1));
    park_all_to(victim, DKV_MSG_FETCH, true);
    const answer *a = begin_get(home, true);
    advance(20);
    park_all_to(victim, DKV_MSG_FETCH, false);
    release_parked();
    CHECK(a->times && !a->err && !strcmp(a->value, "weak"));
    teardown();
}

/* The only replica with an unconfirmed write names its version, and dies. */
static void a_value_out_of_reach_is_no_error(void) {
    begin();
    plant(victim, KEY, "lost", dkv_hlc_of_ms(wall_ms(victim) + 1));
    park_all_to(other, DKV_MSG_FETCH, true);
    park(victim, home, DKV_MSG_FETCH_REPLY, true);
    const answer *a = begin_get(home, true);
    settle();
    dkv_message version;
    CHECK(take_parked(DKV_MSG_FETCH_REPLY, &version));
    park(victim, home, DKV_MSG_FETCH_REPLY, false);
    silence(victim);
    send_reply_as(victim, home, &version);
    settle();
    CHECK(!a->times);
    kill(victim);
    park_all_to(other, DKV_MSG_FETCH, false);
    release_parked();
    CHECK(wait_of(a) <= PROMPT_MS && !a->err && !strcmp(a->value, "10"));
    teardown();
}

/* ---- slow replicas ---- */

/* The victim gets each record `ms` late. Returns whether the write has waited for that. */
static bool is_awaited(const way *w, unsigned ms) {
    park_all_to(victim, DKV_MSG_APPLY, true);
    park_all_to(victim, DKV_MSG_BUNDLE, true);
    const answer *a = begin_write(w, true);
    advance(ms);
    bool has_waited = !a->times;
    for (release_parked(); !a->times; release_parked()) advance(ms);
    park_all_to(victim, DKV_MSG_APPLY, false);
    park_all_to(victim, DKV_MSG_BUNDLE, false);
    CHECK(!a->err);
    return has_waited;
}

static void writes_leave_a_slow_replica_behind(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        unsigned n = 0;
        begin();
        for (int i = 0; i < 80; i++) n += is_awaited(w, 40);
        CHECK(n >= 4 && n <= 25);
        teardown();
    }
}

static void writes_wait_for_a_replica_that_is_late_now_and_then(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        begin();
        for (int i = 0; i < 10; i++) {
            CHECK(is_awaited(w, 50));
            write_promptly(w, true);
        }
        CHECK(!arrived(DKV_MSG_REVOKE));
        teardown();
    }
}

static void a_confirmation_in_time_ends_the_pause(void) {
    begin();
    CHECK(!is_awaited(ways, 400) && !is_awaited(ways, 40));
    park_all_to(other, DKV_MSG_APPLY, true);
    begin_write(ways, true);
    park_all_to(other, DKV_MSG_APPLY, false);
    release_parked();
    CHECK(is_awaited(ways, 40));
    teardown();
}

/* Listings and the gets of dkv's client have no leases. */
static void a_replica_that_is_left_behind_knows_it(void) {
    dkv_keys_request keys = {.from = dkv_hash_key(0, dkv_slice_of(KEY)), .if_current = true};
    begin();
    let_victim_miss();
    write_promptly(ways, true);
    const answer *a =
        ask(victim, &(dkv_request){.op = DKV_OP_GET, .failover = true, .key = dkv_slice_of(KEY)});
    CHECK(wait_of(a) == 0 && !strcmp(a->value, "11"));
    uint64_t handle = ++n_asked;
    step(victim, (dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, &keys}});
    CHECK(answers[handle].err == DKV_ERR_UNAVAILABLE);
    teardown();
}

static void a_relayed_set_may_be_replaced_before_it_is_handed_over(void) {
    begin();
    let_victim_miss();
    const answer *a = begin_write(&ways[1], true);
    write_promptly(&ways[4], false);
    CHECK(!a->times && wait_of(a) <= PROMPT_MS && !a->err && finds(victim, "12"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(frequent_gets_need_one_replica),
    CHECK_TEST(level_4_has_no_leases_for_hits),
    CHECK_TEST(every_node_sees_a_write_that_a_replica_missed),
    CHECK_TEST(every_write_waits_for_a_holder),
    CHECK_TEST(a_node_answers_alone_only_if_others_are_down),
    CHECK_TEST(a_silent_replica_delays_no_hit_and_few_misses),
    CHECK_TEST(a_miss_finds_a_write_at_level_one),
    CHECK_TEST(a_value_out_of_reach_is_no_error),
    CHECK_TEST(writes_leave_a_slow_replica_behind),
    CHECK_TEST(writes_wait_for_a_replica_that_is_late_now_and_then),
    CHECK_TEST(a_confirmation_in_time_ends_the_pause),
    CHECK_TEST(a_replica_that_is_left_behind_knows_it),
    CHECK_TEST(a_relayed_set_may_be_replaced_before_it_is_handed_over),
};

CHECK_MAIN(tests)
