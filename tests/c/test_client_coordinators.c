/* Which coordinators the client chooses when some refuse writes or are slow
 * (csrc/net/client/coordinators.c), with three fake nodes. */
#include "fake_nodes.h"
#include "model/commands.h"

#define TRIES 50u /* a busy machine can outlast the time for which a node is avoided */

/* The fake node at `place` for the key "a": for writes at level ALL, or in ring order. */
static int node_at(unsigned place, bool needs_all) {
    uint16_t list[DKV_REPLICATION_MAX];
    uint64_t token = dkv_hash_key(0, dkv_slice_of("a")).token;
    dkv_ring_route(dkv_client_ring(client), token, needs_all ? CLIENT_NUMBER : 0, list);
    return list[place];
}

static void begin_op(dkv_client_op *op, dkv_op kind, dkv_level level) {
    *op = op_of(kind, "a", 0);
    op->request.level = level;
    CHECK(dkv_client_start(client, op, 1) == DKV_OK);
}

static dkv_client_op run(dkv_op kind, dkv_level level) {
    dkv_client_op op;
    begin_op(&op, kind, level);
    CHECK(dkv_client_wait(client, &op, 1, 2 * LONG_MS));
    free(op.value);
    op.value = NULL;
    return op;
}

static bool is_from(dkv_client_op op, int fake) {
    return op.err == DKV_OK && op.n_holding == 1 && strcmp(op.holding[0], fakes[fake].id) == 0;
}

/* The node refuses writes, because it cannot reach the other one. */
static void cannot_reach(int fake, int other) {
    atomic_store(&fakes[fake].err, DKV_ERR_UNAVAILABLE);
    atomic_store(&fakes[fake].outcome, DKV_OUTCOME_NOT_APPLIED);
    atomic_store(&fakes[fake].unasked, 1u << other);
    set_mood(fake, ERROR);
}

/* A write at level ALL goes on to the node that reaches both others, and later ones begin there. */
static void writes_go_around_a_broken_link(void) {
    begin();
    int a = node_at(0, true), b = node_at(1, true), c = node_at(2, true);
    cannot_reach(a, b);
    cannot_reach(b, a);
    CHECK(is_from(run(DKV_OP_PUT, DKV_LEVEL_ALL), c) && fakes[b].writes == 0);
    bool is_direct = false;
    for (unsigned i = 0; i < TRIES && !is_direct; i++) {
        unsigned before = writes();
        CHECK(is_from(run(DKV_OP_PUT, DKV_LEVEL_ALL), c));
        is_direct = writes() == before + 1;
    }
    CHECK(is_direct);
    end();
}

/* P4: a replica that hangs never gets a write that others have refused because of it. */
static void a_missing_replica_does_not_make_writes_unknown(void) {
    begin();
    int a = node_at(0, true), b = node_at(1, true), c = node_at(2, true);
    set_mood(b, SILENT);
    cannot_reach(a, b);
    cannot_reach(c, b);
    for (int i = 0; i < 3; i++) {
        dkv_client_op op = run(DKV_OP_PUT, DKV_LEVEL_ALL);
        CHECK(op.outcome == DKV_OUTCOME_NOT_APPLIED && op.n_missing == 1);
        CHECK(strcmp(op.missing[0], fakes[b].id) == 0);
    }
    CHECK(fakes[a].writes == 3 && fakes[b].writes == 0 && fakes[c].writes == 3);
    end();
}

/* Writes at QUORUM leave a slow owner, and reads follow them. Increments stay there. */
static void a_slow_coordinator_is_avoided(void) {
    begin_with(20);
    int owner = node_at(0, false), next = node_at(1, false);
    bool is_avoided = false;
    for (unsigned i = 0; i < TRIES && !is_avoided; i++) {
        dkv_client_op op;
        set_mood(owner, HOLD);
        begin_op(&op, DKV_OP_PUT, DKV_LEVEL_QUORUM);
        dkv_client_wait(client, &op, 1, 100);
        set_mood(owner, ANSWER);
        CHECK(dkv_client_wait(client, &op, 1, 2 * LONG_MS) && op.err == DKV_OK);
        unsigned before = fakes[owner].reads;
        is_avoided = is_from(op, next) && is_from(run(DKV_OP_GET, DKV_LEVEL_ONE), next) &&
                     fakes[owner].reads == before;
    }
    CHECK(is_avoided && fakes[next].failovers > 0);
    CHECK(is_from(run(DKV_OP_INCREMENT, DKV_LEVEL_QUORUM), owner));
    end();
}

/* Reads avoid a replica that has missed the client's command, unless no other one answers. */
static void reads_avoid_a_replica_that_has_missed_a_write(void) {
    begin();
    int owner = node_at(0, false), next = node_at(1, false), last = node_at(2, false);
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of("a")};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
    for (unsigned misses = 0; misses < 2; misses++) {
        for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].unasked, misses << owner);
        dkv_client_op op = op_of(DKV_OP_COMMAND, "a", 0);
        op.request.commands = dkv_buf_slice(&list);
        op.request.awaits_all = true;
        CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
        CHECK(dkv_client_wait(client, &op, 1, 2 * LONG_MS) && !op.err);
        free(op.value);
        CHECK(is_from(run(DKV_OP_GET, DKV_LEVEL_ONE), misses ? next : owner));
    }
    dkv_buf_free(&list);
    set_mood(next, STOPPING);
    set_mood(last, STOPPING);
    CHECK(is_from(run(DKV_OP_GET, DKV_LEVEL_ONE), owner));
    end();
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(reads_avoid_a_replica_that_has_missed_a_write),
    CHECK_TEST(writes_go_around_a_broken_link),
    CHECK_TEST(a_missing_replica_does_not_make_writes_unknown),
    CHECK_TEST(a_slow_coordinator_is_avoided),
};

CHECK_MAIN(tests)
