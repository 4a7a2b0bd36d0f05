/* What the client does with a write whose node hangs (client/hangs.c and model/tries.h). */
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
static void a_conflict_at_the_other_node_leaves_the_outcome_unknown(void) {
    prepare(DKV_OP_TRANSACTION, "incr");
    op.request.transaction_id = dkv_slice_of("id");
    for (int i = 0; i < FAKES; i++) {
        atomic_store(&fakes[i].err, DKV_ERR_CONDITION);
        atomic_store(&fakes[i].outcome, DKV_OUTCOME_NOT_APPLIED);
    }
    start_at_a_node_that(HOLD);
    for (int i = 0; i < FAKES; i++) set_mood(i, i == first ? HOLD : ERROR);
    await_end();
    CHECK(op.err == DKV_ERR_CONDITION && op.outcome == DKV_OUTCOME_UNKNOWN);
    end();
}

/* P4. */
static void is_unknown_and_not_repeated(dkv_op kind) {
    prepare(kind, "incr");
    start_at_a_node_that(HOLD);
    await_end();
    CHECK(op.err == DKV_ERR_DEADLINE && op.outcome == DKV_OUTCOME_UNKNOWN && writes() == 1);
    CHECK(strstr(op.detail, "hangs") && strcmp(op.missing[0], fakes[first].id) == 0);
    end();
}

static void a_transaction_without_an_id_is_unknown_and_not_repeated(void) {
    atomic_store(&fake_takes_tickets, true);
    is_unknown_and_not_repeated(DKV_OP_TRANSACTION);
}

static void older_nodes_get_neither_tickets_nor_questions(void) {
    is_unknown_and_not_repeated(DKV_OP_COMMAND);
    CHECK(!fakes[first].ticket);
}

static void prepare_with_ticket(void) {
    atomic_store(&fake_takes_tickets, true);
    prepare(DKV_OP_COMMAND, "incr");
    for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].outcome, DKV_OUTCOME_NOT_APPLIED);
}

static bool has_asked_for(uint64_t ticket) {
    return fakes[0].asked_for == ticket || fakes[1].asked_for == ticket ||
           fakes[2].asked_for == ticket;
}

static void another_node_tells_the_outcome_of_a_command(void) {
    prepare_with_ticket();
    start_at_a_node_that(HOLD);
    await_end();
    CHECK(!op.err && writes() == 1 && fakes[first].ticket && has_asked_for(fakes[first].ticket));
    end();
}

static void a_command_that_has_not_run_gets_a_new_ticket(void) {
    prepare_with_ticket();
    start_at_a_node_that(HOLD);
    for (int i = 0; i < FAKES; i++) set_mood(i, i == first ? HOLD : NO_KEYS);
    await_end();
    CHECK(!op.err && writes() == 2 && has_asked_for(fakes[first].ticket));
    for (int i = 0; i < FAKES; i++) {
        CHECK(i == first || !fakes[i].writes || fakes[i].ticket > fakes[first].ticket);
    }
    end();
}

/* P4. */
static void a_refused_question_proves_nothing(void) {
    prepare_with_ticket();
    start_at_a_node_that(HOLD);
    for (int i = 0; i < FAKES; i++) set_mood(i, i == first ? HOLD : STOPPING);
    await_end();
    CHECK(op.outcome == DKV_OUTCOME_UNKNOWN && writes() == 1);
    end();
}

static void the_fourth_try_has_no_ticket(void) {
    prepare_with_ticket();
    set_moods(REFUSE);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    await_end();
    CHECK(!op.err && writes() == 4);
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
    CHECK_TEST(a_conflict_at_the_other_node_leaves_the_outcome_unknown),
    CHECK_SLOW_TEST(a_transaction_without_an_id_is_unknown_and_not_repeated),
    CHECK_SLOW_TEST(older_nodes_get_neither_tickets_nor_questions),
    CHECK_SLOW_TEST(another_node_tells_the_outcome_of_a_command),
    CHECK_SLOW_TEST(a_command_that_has_not_run_gets_a_new_ticket),
    CHECK_SLOW_TEST(a_refused_question_proves_nothing),
    CHECK_TEST(the_fourth_try_has_no_ticket),
    CHECK_TEST(a_transaction_that_only_reads_is_never_unknown),
    CHECK_SLOW_TEST(a_node_that_shows_signs_of_life_keeps_its_write),
    CHECK_SLOW_TEST(a_node_keeps_its_write_if_all_others_are_silent_too),
};

CHECK_MAIN(tests)
