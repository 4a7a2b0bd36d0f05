/* What the client does with a write whose node hangs (csrc/client/hangs.c), with fake nodes. */
#include "fake_nodes.h"
#include "model/commands.h"

static dkv_buf commands;
static dkv_client_op op;
static int first; /* the node that gets `op` first */

/* Opens all sessions, and prepares `op` with one command for the key "a". */
static void prepare(dkv_op kind, const char *name) {
    begin_hedging();
    for (char key[2] = "a"; !fakes[0].reads || !fakes[1].reads || !fakes[2].reads; key[0]++) {
        op = op_of(DKV_OP_GET, key, 0);
        CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
        CHECK(dkv_client_wait(client, &op, 1, LONG_MS));
        free(op.value);
    }
    dkv_slice args[] = {dkv_slice_of(name), dkv_slice_of("a")};
    CHECK(dkv_commands_add(&commands, (dkv_args){args, 2}) == DKV_OK);
    op = op_of(kind, "a", 0);
    op.request.commands = dkv_buf_slice(&commands);
}

/* Starts `op` while all nodes hold their answers back. Afterwards only `first` is in this mood. */
static void start_at_a_node_that(fake_mood mood) {
    set_moods(HOLD);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    while (!writes()) dkv_client_wait(client, &op, 1, 1);
    for (first = 0; !fakes[first].writes;) first++;
    for (int i = 0; i < FAKES; i++) set_mood(i, i == first ? mood : ANSWER);
}

static void await_end(void) {
    CHECK(dkv_client_wait(client, &op, 1, LONG_MS / 2)); /* before its deadline */
    free(op.value);
    dkv_buf_free(&commands);
}

static void a_transaction_with_an_id_goes_to_another_node(void) {
    prepare(DKV_OP_TRANSACTION, "incr");
    op.request.transaction_id = dkv_slice_of("id");
    start_at_a_node_that(HOLD);
    await_end();
    CHECK(!op.err && fakes[first].writes == 1 && writes() >= 2);
    end();
}

/* P4. */
static void a_transaction_without_an_id_is_unknown_and_not_repeated(void) {
    prepare(DKV_OP_TRANSACTION, "incr");
    start_at_a_node_that(HOLD);
    await_end();
    CHECK(op.err == DKV_ERR_DEADLINE && op.outcome == DKV_OUTCOME_UNKNOWN && writes() == 1);
    CHECK(strstr(op.detail, "hangs") && strcmp(op.missing[0], fakes[first].id) == 0);
    end();
}

static void a_transaction_that_only_reads_is_never_unknown(void) {
    const fake_mood moods[] = {SILENT, BREAK, ERROR};
    prepare(DKV_OP_TRANSACTION, "get");
    op.request.timeout_ms = 300;
    for (size_t m = 0; m < 3; m++) {
        for (int i = 0; i < FAKES; i++) {
            atomic_store(&fakes[i].err, DKV_ERR_UNAVAILABLE);
            atomic_store(&fakes[i].outcome, DKV_OUTCOME_UNKNOWN);
        }
        set_moods(moods[m]);
        CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
        CHECK(dkv_client_wait(client, &op, 1, LONG_MS));
        CHECK(op.err && op.outcome == DKV_OUTCOME_NOT_APPLIED);
    }
    await_end();
    end();
}

/* The nodes hold their answers back for longer than a node that hangs gets. */
static void outlasts(fake_mood mood) {
    prepare(DKV_OP_TRANSACTION, "incr");
    set_moods(mood);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(!dkv_client_wait(client, &op, 1, 1600));
    set_moods(ANSWER);
    await_end();
    CHECK(!op.err && writes() == 1);
    end();
}

static void a_node_that_shows_signs_of_life_keeps_its_write(void) {
    outlasts(HOLD_WRITES);
}

static void a_node_keeps_its_write_if_all_others_are_silent_too(void) {
    outlasts(HOLD);
}

static const check_test tests[] = {
    CHECK_TEST(a_transaction_with_an_id_goes_to_another_node),
    CHECK_TEST(a_transaction_without_an_id_is_unknown_and_not_repeated),
    CHECK_TEST(a_transaction_that_only_reads_is_never_unknown),
    CHECK_TEST(a_node_that_shows_signs_of_life_keeps_its_write),
    CHECK_TEST(a_node_keeps_its_write_if_all_others_are_silent_too),
};

CHECK_MAIN(tests)
