/* A get at level ONE sees its client's write with `awaits_all`, although a replica has missed that
 * write and does not know it (replica/read.c, dkv_peers_lags). */
#define FEATURE_LEVEL 4
#include "base/plant.h"
#include "coordinator/request/meeting.h"
#include "model/commands.h"
#include "node/internal.h"
#include "replica_world.h"
#include "store/append.h"

static int outsider; /* no replica of KEY */
static dkv_version old;

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(4, 3);
    advance(1000);
    find_replicas();
    outsider = 6 - owner - second - third;
    const answer *a = put(owner, KEY, "10", DKV_LEVEL_ALL);
    CHECK(a->times && !a->err);
    old = a->version;
}

/* Neither writes nor repairs reach `second`. */
static void let_second_miss(bool on) {
    park_all_to(second, DKV_MSG_APPLY, on);
    for (int i = 0; i < n_nodes; i++) park_all_to(i, DKV_MSG_SUMS, on);
}

static bool second_has_old_value(void) {
    dkv_store_entry entry;
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of(KEY));
    return !dkv_store_peek(dkv_node_store(nodes[second].node), hash, &entry) &&
           !dkv_version_cmp(entry.version, old);
}

/* Runs a command for KEY, as the port for Redis clients does. */
static const answer *run(int via, const char *name, dkv_request asked) {
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of(name), dkv_slice_of(KEY)};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
    asked.commands = dkv_buf_slice(&list);
    asked.awaits_all = true;
    if (asked.op != DKV_OP_TRANSACTION) asked.key = args[1];
    const answer *a = ask(via, &asked);
    dkv_buf_free(&list);
    settle();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err);
    return a;
}

/* NULL: the key is absent. */
static bool finds(int via, const char *value) {
    const answer *a =
        ask(via, &(dkv_request){.op = DKV_OP_GET, .failover = true, .key = dkv_slice_of(KEY)});
    settle();
    ADVANCE_UNTIL(a->times);
    return value ? !a->err && !strcmp(a->value, value) : a->err == DKV_ERR_NOT_FOUND;
}

static bool answers_alone(int via) {
    const answer *a =
        ask(via, &(dkv_request){.op = DKV_OP_GET, .failover = true, .key = dkv_slice_of(KEY)});
    memset(delivered, 0, sizeof delivered);
    settle();
    unsigned fetches = 0;
    for (int i = 0; i < n_nodes; i++) fetches += delivered[i][DKV_MSG_FETCH];
    return a->times && !a->err && !fetches;
}

static const dkv_request writes[] = {
    {.op = DKV_OP_COMMAND},
    {.op = DKV_OP_TRANSACTION},
    {.op = DKV_OP_TRANSACTION, .local.stays = true},
};

/* Afterwards `second` is not the home of the key, and forwards its updates there. The outsider
 * still asks it before `third`. */
static void meet_elsewhere(void) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(KEY)).token;
    int home = dkv_homes_at(nodes[0].node->replica, token).members[0];
    if (home == second) second = owner, owner = home;
    run(home, "DECR", writes[0]);
    old = run(home, "INCR", writes[0])->version;
}

static void check_writes(const int *via) {
    for (size_t i = 0; i < 2 * sizeof writes / sizeof *writes; i++) {
        bool deletes = i % 2;
        begin();
        meet_elsewhere();
        let_second_miss(true);
        CHECK(run(*via, deletes ? "DEL" : "INCR", writes[i / 2])->missing == bit(second));
        park(outsider, owner, DKV_MSG_FETCH, true); /* so it asks `second` */
        CHECK(second_has_old_value());
        CHECK(finds(*via, deletes ? NULL : "11"));
        teardown();
    }
}

/* The client's node is the replica that has missed the command or the transaction. */
static void a_replica_doubts_its_own_copy(void) {
    check_writes(&second);
}

/* The client's node is no replica, and asks the one that has missed the write. */
static void a_node_doubts_the_missing_replica(void) {
    check_writes(&outsider);
}

/* A get costs no message after a write that all replicas have, or that has changed nothing. */
static void other_gets_need_one_replica(void) {
    begin();
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++) {
        CHECK(!run(second, "INCR", writes[i])->missing);
        advance(5);
        CHECK(answers_alone(second));
    }
    let_second_miss(true);
    CHECK(!run(second, "PERSIST", writes[0])->missing && answers_alone(second));
    run(third, "INCR", writes[0]);
    CHECK(answers_alone(third));
    run(second, "INCR", writes[0]);
    let_second_miss(false);
    release_parked();
    advance(DKV_LAGS_MS);
    CHECK(finds(second, "15") && answers_alone(second));
    teardown();
}

/* One replica is still enough for a get. */
static void a_doubted_copy_counts_if_no_other_is_left(void) {
    begin();
    let_second_miss(true);
    run(second, "INCR", writes[0]);
    let_second_miss(false);
    release_parked();
    kill(owner);
    kill(third);
    CHECK(finds(second, "11"));
    teardown();
}

/* A node that was paused does not know what it has missed, also for clients of other nodes. */
static void a_node_doubts_its_copies_after_a_pause(void) {
    begin();
    let_second_miss(true);
    run(owner, "INCR", writes[0]);
    step(second, (dkv_event){.kind = DKV_EVENT_TICK, .was_stopped = true});
    advance(100);
    park(outsider, owner, DKV_MSG_FETCH, true);
    CHECK(second_has_old_value() && finds(outsider, "11") && finds(second, "11"));
    teardown();
}

/* ---- a plain SET ---- */

static const answer *begin_set(int via, bool in_bulk) {
    const answer *a = ask(via, &(dkv_request){.op = DKV_OP_PUT,
                                              .level = DKV_LEVEL_QUORUM,
                                              .awaits_all = true,
                                              .local.in_bulk = in_bulk,
                                              .key = dkv_slice_of(KEY),
                                              .value = dkv_slice_of("new")});
    settle();
    return a;
}

/* The client's node coordinates, forwards or relays. */
static const struct {
    const int *via;
    bool in_bulk;
} ways[] = {{&owner, false}, {&second, false}, {&outsider, false}, {&outsider, true}};

#define N_WAYS (sizeof ways / sizeof *ways)

/* A majority has the SET, but the answer waits for the slow replica. */
static void a_set_waits_for_a_live_replica(void) {
    for (size_t i = 0; i < N_WAYS; i++) {
        begin();
        park_all_to(third, DKV_MSG_APPLY, true);
        const answer *a = begin_set(*ways[i].via, ways[i].in_bulk);
        advance(DKV_AWAITS_MS / 2);
        CHECK(!a->times);
        park_all_to(third, DKV_MSG_APPLY, false);
        release_parked();
        settle();
        CHECK(a->times == 1 && !a->err && !a->missing && finds(third, "new"));
        teardown();
    }
}

/* After a second the SET succeeds without a silent replica, which its client's node then doubts. */
static void a_set_succeeds_without_a_silent_replica(void) {
    for (int in_bulk = 0; in_bulk < 2; in_bulk++) {
        begin();
        let_second_miss(true);
        const answer *a = begin_set(outsider, in_bulk);
        advance(DKV_AWAITS_MS + 500);
        CHECK(a->times == 1 && !a->err && a->missing == bit(second));
        park(outsider, owner, DKV_MSG_FETCH, true); /* so it asks `second` */
        CHECK(second_has_old_value() && finds(outsider, "new"));
        teardown();
    }
}

/* A replica dies before the SET, or before it has got the record. */
static void a_set_succeeds_without_a_dead_replica(void) {
    for (size_t i = 0; i < 2 * N_WAYS; i++) {
        begin();
        park_all_to(third, DKV_MSG_APPLY, true);
        if (i % 2) kill(third);
        const answer *a = begin_set(*ways[i / 2].via, ways[i / 2].in_bulk);
        if (i % 2 == 0) kill(third);
        ADVANCE_UNTIL(a->times);
        CHECK(!a->err && a->missing == bit(third) && finds(*ways[i / 2].via, "new"));
        teardown();
    }
}

/* As at level ALL, a busy node sends the records itself. */
static void a_set_is_relayed(void) {
    begin();
    put(outsider, KEY, "opens the links", DKV_LEVEL_ALL);
    begin_set(outsider, true);
    memset(delivered, 0, sizeof delivered);
    const answer *a = begin_set(outsider, true);
    CHECK(a->times && !a->err);
    for (int i = 0; i < n_nodes; i++) CHECK(!delivered[i][DKV_MSG_FORWARD]);
    teardown();
}

/* The replicas have a version from a clock that is ahead, and one of them is silent. */
static void a_relayed_set_gets_a_later_version(void) {
    begin();
    put(outsider, KEY, "opens the links", DKV_LEVEL_ALL);
    for (int i = 0; i < n_nodes; i++) {
        if (i != outsider) plant(i, KEY, "ahead", dkv_hlc_of_ms(wall_ms(i) + 300));
    }
    park_all_to(third, DKV_MSG_APPLY, true);
    const answer *a = begin_set(outsider, true);
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && finds(outsider, "new"));
    teardown();
}

/* No repair can bring the SET to a full disk, so that replica asks the others for all clients. */
static void a_full_replica_serves_no_old_value(void) {
    static char large[DKV_AHEAD_BYTES + 1]; /* more than the space that the file already has */
    memset(large, 'v', sizeof large - 1);
    begin();
    dkv_sim_disk_limit(nodes[second].disk, dkv_sim_disk_bytes(nodes[second].disk));
    for (int i = 0; !dkv_replica_write_err(nodes[second].node->replica); i++) {
        CHECK(i < 20);
        put(second, (char[]){(char)('a' + i), 0}, large, DKV_LEVEL_ALL);
    }
    const answer *a = begin_set(owner, false);
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && a->missing == bit(second));
    advance(2 * DKV_LAGS_MS);
    CHECK(second_has_old_value() && finds(second, "new"));
    let_second_miss(true);
    dkv_sim_disk_limit(nodes[second].disk, 0);
    ADVANCE_UNTIL(!dkv_replica_write_err(nodes[second].node->replica));
    CHECK(second_has_old_value() && finds(second, "new"));
    teardown();
}

static int list_at(int via, bool if_current) {
    dkv_keys_request request = {.from = dkv_hash_key(0, dkv_slice_of(KEY)),
                                .if_current = if_current};
    uint64_t handle = ++n_asked;
    step(via, (dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, &request}});
    settle();
    CHECK(answers[handle].times == 1);
    return answers[handle].err;
}

/* FLUSHDB must find the key of a SET, so it first asks a replica that has missed nothing. */
static void a_listing_can_avoid_a_replica_that_lags(void) {
    begin();
    let_second_miss(true);
    step(second, (dkv_event){.kind = DKV_EVENT_TICK, .was_stopped = true});
    advance(100);
    CHECK(list_at(second, true) == DKV_ERR_UNAVAILABLE);
    CHECK(!list_at(second, false) && !list_at(owner, true));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_replica_doubts_its_own_copy),
    CHECK_TEST(a_node_doubts_the_missing_replica),
    CHECK_TEST(other_gets_need_one_replica),
    CHECK_TEST(a_doubted_copy_counts_if_no_other_is_left),
    CHECK_TEST(a_node_doubts_its_copies_after_a_pause),
    CHECK_TEST(a_set_waits_for_a_live_replica),
    CHECK_TEST(a_set_succeeds_without_a_silent_replica),
    CHECK_TEST(a_set_succeeds_without_a_dead_replica),
    CHECK_TEST(a_set_is_relayed),
    CHECK_TEST(a_full_replica_serves_no_old_value),
    CHECK_TEST(a_relayed_set_gets_a_later_version),
    CHECK_TEST(a_listing_can_avoid_a_replica_that_lags),
};

CHECK_MAIN(tests)
