/* Transactions step by step (transaction/transaction.h): the cases that campaigns meet too rarely.
 *
 * The key `x` belongs to the node A, which therefore coordinates, and `y` and `z` to B. */
#define FEATURE_LEVEL 2
#define VALUE_BYTES 128
#include "base/plant.h"
#include "coordinator/edit/steps.h"
#include "model/transaction.h"
#include "node/internal.h"
#include "replica_world.h"

enum { A, B, C };

static char x[16], y[16], z[16];

static uint64_t token_of(const char *key) {
    return dkv_hash_key(0, dkv_slice_of(key)).token;
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    forgets_after_ms = 1000;
    setup(3, 3);
    advance(1000);
    unsigned i = 0;
    do {
        snprintf(x, sizeof x, "x%u", i);
        snprintf(y, sizeof y, "y%u", i++);
    } while (place(x, 0) != A || place(y, 0) != B || token_of(x) > token_of(y));
    do {
        snprintf(z, sizeof z, "z%u", i++);
    } while (place(z, 0) != B || token_of(x) > token_of(z));
    CHECK(!put(A, x, "10", DKV_LEVEL_ALL)->err && !put(B, y, "20", DKV_LEVEL_ALL)->err);
    for (int at = A; at <= C; at++) { /* their first rounds wait for each other */
        for (unsigned k = 0; k < 8; k++) {
            char key[] = {'w', (char)('0' + k), 0};
            ask(at, &(dkv_request){.op = DKV_OP_INCREMENT, .key = dkv_slice_of(key)});
        }
    }
    advance(100);
}

/* Commands are separated by ";". The words "x", "y" and "z" stand for the keys. */
static void encode(const char *text, dkv_buf *list) {
    dkv_slice args[8];
    size_t n = 0;
    while (*text) {
        dkv_slice word = {(const uint8_t *)text, strcspn(text, " ;")};
        args[n++] = dkv_slice_is_word(word, "x")   ? dkv_slice_of(x)
                    : dkv_slice_is_word(word, "y") ? dkv_slice_of(y)
                    : dkv_slice_is_word(word, "z") ? dkv_slice_of(z)
                                                   : word;
        text += word.len;
        if (*text != ' ') {
            CHECK(!dkv_commands_add(list, (dkv_args){args, n}));
            n = 0;
        }
        text += strspn(text, " ;");
    }
}

static const answer *send_with(int i, const char *text, dkv_request asked) {
    dkv_buf list = {0};
    encode(text, &list);
    asked.op = DKV_OP_TRANSACTION;
    asked.commands = dkv_buf_slice(&list);
    const answer *a = ask(i, &asked);
    dkv_buf_free(&list);
    return a;
}

/* An attempt pauses for a nanosecond before it locks the keys that its run has changed. */
static void settle_attempts(void) {
    settle();
    now_ns++;
    settle();
}

static const answer *run(int i, const char *text) {
    const answer *a = send_with(i, text, (dkv_request){.timeout_ms = 60000});
    settle_attempts();
    return a;
}

#define TRANSFER "DECRBY x 1; INCRBY y 1"

static bool finds(int i, const char *key, const char *value) {
    const answer *a = get(i, key, DKV_LEVEL_QUORUM);
    ADVANCE_UNTIL(a->times);
    return value ? !a->err && !strcmp(a->value, value) : a->err == DKV_ERR_NOT_FOUND;
}

static dkv_record record_at(int i, dkv_key_hash hash) {
    static uint8_t kept[256];
    dkv_buf bytes = {0};
    dkv_record record = {0};
    dkv_store_read_now(dkv_node_store(nodes[i].node), hash, dkv_sim_disk_run, nodes[i].disk, &bytes,
                       &record);
    if (record.value.len > sizeof kept) record.value.len = sizeof kept;
    if (record.value.len) memcpy(kept, record.value.data, record.value.len);
    record.value.data = kept;
    record.key = (dkv_slice){0};
    dkv_buf_free(&bytes);
    return record;
}

static dkv_record held(int i, const char *key) {
    return record_at(i, dkv_hash_key(0, dkv_slice_of(key)));
}

static bool is_locked(int i, const char *key) {
    return held(i, key).type == DKV_TYPE_LOCK;
}

static dkv_version lock_id(int i, const char *key) {
    dkv_record lock = held(i, key);
    return dkv_unfinished_id(&lock);
}

static dkv_key_hash decision_of(dkv_version id) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_decision_key(id, key);
    return dkv_hash_key(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key});
}

static uint64_t count_reserved(int i) {
    return dkv_store_values(dkv_node_store(nodes[i].node), DKV_DATABASE_RESERVED);
}

/* ---- stopping an attempt at a step ---- */

static void note_step(void *user, const dkv_message *message) {
    *(dkv_step_kind *)user = dkv_step_kind_of(&message->forward);
}

/* Delivers the parked messages one by one, until one is this step. That one stays parked. */
static bool run_until(dkv_step_kind wanted) {
    while (n_parked) {
        dkv_step_kind kind = DKV_STEP_NONE;
        if (parked[0].kind == DKV_MSG_FORWARD)
            CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[0].bytes), note_step, &kind));
        if (kind == wanted) return true;
        push(parked[0]);
        memmove(parked, parked + 1, (size_t)--n_parked * sizeof *parked);
        settle_attempts();
    }
    return false;
}

/* A begins the transaction, whose step for `y` does not arrive. */
static const answer *stop_at(dkv_step_kind step, const char *text) {
    park(A, B, DKV_MSG_FORWARD, true);
    const answer *a = run(A, text);
    CHECK(run_until(step));
    return a;
}

static void go_on(void) {
    memset(parks, 0, sizeof parks);
    release_parked();
}

/* The write of a relay, which knows nothing of locks. */
static void put_blindly(const char *key, const char *value) {
    advance(5);
    dkv_message apply = {.kind = DKV_MSG_APPLY, .id = UINT32_MAX};
    apply.apply = (dkv_record){.key = dkv_slice_of(key),
                               .value = dkv_slice_of(value),
                               .version = {dkv_hlc_of_ms(wall_ms(A)), 7}};
    for (int i = A; i <= C; i++) {
        if (nodes[i].node) send_request_as(i == C ? B : C, i, &apply);
    }
    advance(5);
}

/* ---- without failures ---- */

static void any_node_runs_a_transaction_and_its_decision_ends(void) {
    begin();
    for (int i = A; i <= C; i++) CHECK(run(i, TRANSFER)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(finds(C, x, "7") && finds(C, y, "23") && count_reserved(C) == 3);
    advance(DKV_FENCE_MS + 3000);
    dkv_key_hash hash = {0};
    dkv_store_entry entry;
    while (!dkv_store_next(dkv_node_store(nodes[C].node), hash, &hash, &entry)) {
        uint64_t end = record_at(C, hash).expires_ms;
        CHECK(entry.database == 0 || (end && end < wall_ms(C)));
        dkv_key_hash_next(&hash);
    }
    teardown();
}

static void keys_that_are_only_read_keep_their_versions(void) {
    begin();
    dkv_version before = held(B, y).version;
    CHECK(!run(C, "GET x; GET y")->err && count_reserved(A) == 0);
    dkv_buf conditions = {0};
    dkv_expectation same = {DKV_EXPECT_VALUE, 0, dkv_slice_of(y), dkv_slice_of("20"), {{0}, 0, 0}};
    CHECK(!dkv_conditions_add(&conditions, &same));
    const answer *a =
        send_with(C, "SET x 1", (dkv_request){.conditions = dkv_buf_slice(&conditions)});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && !dkv_version_cmp(held(B, y).version, before));
    dkv_buf_free(&conditions);
    teardown();
}

static void an_id_counts_once_for_each_user(void) {
    begin();
    dkv_buf grant = {0};
    CHECK(!dkv_grant_write(&grant, &(dkv_user){.name = "ada"}));
    dkv_request first = {.transaction_id = dkv_slice_of("17"), .ttl_ms = 2000}, other = first;
    other.peer.grant = dkv_buf_slice(&grant);
    const answer *a = send_with(A, TRANSFER, first), *b = send_with(C, TRANSFER, first);
    const answer *c = send_with(B, TRANSFER, other);
    ADVANCE_UNTIL(a->times && b->times && c->times);
    CHECK(!a->err && !b->err && a->is_repeated != b->is_repeated && !c->is_repeated);
    CHECK(a->len == b->len && !memcmp(a->value, b->value, a->len) && finds(A, x, "8"));
    advance(2100);
    a = send_with(A, TRANSFER, first);
    settle();
    CHECK(!a->err && !a->is_repeated && finds(A, x, "7"));
    dkv_buf_free(&grant);
    teardown();
}

static void the_largest_value_can_be_locked_and_survives_a_restart(void) {
    begin();
    CHECK(!run(A, "SETRANGE x 1048575 a; SETRANGE y 400000 b")->err);
    const answer *a = run(A, "SETRANGE x 0 a; SETRANGE y 1048575 b");
    CHECK(a->err == DKV_ERR_INVALID && a->is_too_large && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    stop_at(DKV_STEP_CHECK, "SETRANGE x 0 a; SETRANGE y 0 b");
    CHECK(is_locked(C, x));
    kill(C);
    start(C);
    CHECK(is_locked(C, x));
    teardown();
}

/* Below feature level 3, a queue can be full. Celery moves a job back into it after a WATCH. */
static void after_a_watch_nothing_changes_if_a_value_would_be_too_large(void) {
    begin();
    const answer *seen = ask(A, &(dkv_request){.op = DKV_OP_QUERY, .key = dkv_slice_of(x)});
    ADVANCE_UNTIL(seen->times);
    dkv_buf conditions = {0};
    dkv_expectation watch = {
        .kind = DKV_EXPECT_WATCH, .key = dkv_slice_of(x), .watch = seen->watch};
    CHECK(!dkv_conditions_add(&conditions, &watch));
    const answer *a = send_with(A, "DEL x; SETRANGE y 1048575 ab",
                                (dkv_request){.conditions = dkv_buf_slice(&conditions)});
    dkv_buf_free(&conditions);
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_ERR_INVALID && finds(A, x, "10"));
    teardown();
}

static void opposite_attempts_do_not_wait_for_each_other(void) {
    begin();
    const answer *a = stop_at(DKV_STEP_LOCK, TRANSFER);
    dkv_buf list = {0};
    encode(TRANSFER, &list); /* as if A were unreachable, so that B coordinates */
    dkv_request asked = {.op = DKV_OP_TRANSACTION, .commands = dkv_buf_slice(&list)};
    send_request_as(C, B,
                    &(dkv_message){.kind = DKV_MSG_FORWARD, .id = UINT32_MAX, .forward = asked});
    CHECK(is_locked(A, x) && is_locked(B, y) && dkv_version_cmp(lock_id(A, x), lock_id(B, y)));
    go_on();
    advance(100);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED &&
          !strncmp((const char *)held(B, y).value.data, "22", 2));
    dkv_buf_free(&list);
    teardown();
}

/* The fast client changes `x` every 5 ms. The slow one needs 30 ms from reading to asking. */
static void a_slow_client_gets_its_turn(void) {
    begin();
    dkv_buf conditions = {0};
    const answer *fast = run(A, "INCR x"), *slow = NULL;
    for (uint32_t conflicts = 0; !slow || slow->err; conflicts++) {
        CHECK(conflicts < 15);
        const answer *seen = get(A, x, DKV_LEVEL_QUORUM);
        for (int i = 0; i < 6; i++, advance(5)) fast = fast->times ? run(A, "INCR x") : fast;
        conditions.len = 0;
        dkv_expectation same = {
            DKV_EXPECT_VALUE, 0, dkv_slice_of(x), dkv_slice_of(seen->value), {{0}, 0, 0}};
        CHECK(!dkv_conditions_add(&conditions, &same));
        slow = send_with(
            A, "INCR x",
            (dkv_request){.conditions = dkv_buf_slice(&conditions), .conflicts = conflicts});
        settle();
        ADVANCE_UNTIL(slow->times);
    }
    dkv_buf_free(&conditions);
    teardown();
}

/* ---- writes that do not wait ---- */

static void a_lock_that_was_replaced_fails_the_check(void) {
    begin();
    const answer *a = stop_at(DKV_STEP_LOCK, TRANSFER);
    put_blindly(x, "100");
    put_blindly(y, "200");
    go_on();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && finds(C, x, "99") && finds(C, y, "201"));
    teardown();
}

static void a_key_that_was_only_read_is_checked(void) {
    begin();
    const answer *a = stop_at(DKV_STEP_PEEK, "GET x; GET y");
    CHECK(!put(A, x, "11", DKV_LEVEL_ALL)->err && !put(B, y, "21", DKV_LEVEL_ALL)->err);
    go_on();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && a->len == 14 && !memcmp(a->value + 5, "11", 2));
    teardown();
}

static void an_unlock_leaves_a_later_write(void) {
    begin();
    CHECK(stop_at(DKV_STEP_UNLOCK, TRANSFER)->outcome == DKV_OUTCOME_APPLIED);
    put_blindly(y, "200");
    go_on();
    CHECK(finds(C, x, "9") && finds(C, y, "200"));
    teardown();
}

/* ---- coordinators that fail ---- */

static void a_get_ends_the_attempt_of_a_dead_coordinator(void) {
    for (dkv_step_kind step = DKV_STEP_CHECK; step <= DKV_STEP_UNLOCK; step++) {
        begin();
        stop_at(step, TRANSFER);
        kill(A);
        int64_t killed_ns = now_ns;
        const answer *a = get(B, y, DKV_LEVEL_ONE);
        ADVANCE_UNTIL(a->times);
        CHECK(now_ns - killed_ns < dkv_ns_of_ms(1200));
        CHECK(!strcmp(a->value, step == DKV_STEP_UNLOCK ? "21" : "20"));
        CHECK(finds(C, x, step == DKV_STEP_UNLOCK ? "9" : "10"));
        teardown();
    }
}

static char listed[64]; /* the values of a page, without those of begin() */

static void note_page(void *user, uint64_t handle, const dkv_reply *reply) {
    listed[0] = 0;
    for (size_t i = 0; reply->page && i < reply->page->n; i++) {
        const dkv_record *record = &reply->page->records[i];
        if (record->key.data[0] == 'w') continue;
        CHECK(record->type == DKV_TYPE_STRING && record->value.len == 1);
        strncat(listed, (const char *)record->value.data, 1);
    }
    fx_reply(user, handle, reply);
}

static void a_listing_waits_for_a_locked_key(void) {
    begin();
    CHECK(!run(A, "DEL y; GET x")->err);
    CHECK(stop_at(DKV_STEP_UNLOCK, "DEL x; MSET y 2 z 3; DEL z")->outcome == DKV_OUTCOME_APPLIED);
    CHECK(is_locked(C, y) && is_locked(C, z));
    kill(A);
    const answer *a = &answers[++n_asked];
    dkv_keys_request all = {.with_values = true};
    nodes[C].effects.reply = note_page;
    step(C, (dkv_event){.kind = DKV_EVENT_LIST, .list = {n_asked, &all}});
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && !strcmp(listed, "2"));
    teardown();
}

/* The get of the query meets the lock, so a round decides it: at this node, or at another one. */
static void a_watch_notices_a_set_and_a_deletion_behind_a_lock(void) {
    for (int at = A; at <= C; at++) {
        begin();
        const answer *seen = ask(at, &(dkv_request){.op = DKV_OP_QUERY, .key = dkv_slice_of(z)});
        ADVANCE_UNTIL(seen->times);
        CHECK(!seen->watch.was_present && !put(B, z, "1", DKV_LEVEL_ALL)->err);
        CHECK(stop_at(DKV_STEP_UNLOCK, "SET x 1; DEL z")->outcome == DKV_OUTCOME_APPLIED);
        const answer *a = ask(
            at, &(dkv_request){.op = DKV_OP_QUERY, .key = dkv_slice_of(z), .watch = seen->watch});
        advance(5);
        CHECK(!a->times);
        go_on();
        ADVANCE_UNTIL(a->times);
        CHECK(a->err == DKV_ERR_CONDITION);
        teardown();
    }
}

/* Otherwise a worker that polls an empty queue would starve a producer that watches it. */
static void commands_that_change_nothing_leave_their_keys_untouched(void) {
    static const char *const idle[] = {
        "RPOPLPUSH z list",       "LMPOP 2 z list LEFT",    "SMOVE z set item",
        "RENAMENX x y",           "MSETNX z 1 y 1",         "DEL z list; EXPIRE z 9",
        "SET x 1 NX; SET z 1 XX", "ZREM z item; PERSIST y", "LPUSHX z item; INCR other"};
    begin();
    dkv_version of_x = held(C, x).version, of_y = held(C, y).version;
    for (size_t i = 0; i < sizeof idle / sizeof *idle; i++) {
        const answer *a = run(A, idle[i]);
        ADVANCE_UNTIL(a->times);
        advance(50);
        CHECK(!a->err && dkv_version_is_none(held(C, z).version));
        CHECK(!dkv_version_cmp(held(C, x).version, of_x) &&
              !dkv_version_cmp(held(C, y).version, of_y));
    }
    teardown();
}

static void locks_end_although_nobody_waits(void) {
    begin();
    stop_at(DKV_STEP_CHECK, TRANSFER);
    for (int i = A; i <= C; i++) kill(i);
    for (int i = A; i <= C; i++) start(i);
    CHECK(is_locked(C, x) && is_locked(C, y));
    go_on();
    advance(6000);
    CHECK(!is_locked(C, x) && !is_locked(C, y));
    teardown();
}

static void a_write_over_one_lock_leaves_the_commit(void) {
    begin();
    CHECK(stop_at(DKV_STEP_UNLOCK, "SET x 1; SET y 2; SET z 3")->outcome == DKV_OUTCOME_APPLIED);
    put_blindly(y, "200");
    kill(A);
    CHECK(finds(C, z, "3") && finds(C, y, "200"));
    teardown();
}

/* No node can unlock `y` for longer than the fence and the horizon need. */
static void a_commit_stays_while_a_key_is_locked(void) {
    begin();
    CHECK(stop_at(DKV_STEP_UNLOCK, TRANSFER)->outcome == DKV_OUTCOME_APPLIED);
    dkv_key_hash hash = decision_of(lock_id(B, y));
    drop_parked();
    memset(parks, 0, sizeof parks);
    park(B, A, DKV_MSG_FETCH, true);
    park(B, C, DKV_MSG_FETCH, true);
    for (int i = 0; i < 30; i++, drop_parked()) advance(500);
    dkv_record decision = record_at(C, hash);
    CHECK(is_locked(C, y) && decision.type == DKV_TYPE_COMMIT && !decision.expires_ms);
    go_on();
    CHECK(finds(C, y, "21"));
    teardown();
}

static void a_value_expires_but_its_lock_does_not(void) {
    for (dkv_step_kind step = DKV_STEP_CHECK; step <= DKV_STEP_UNLOCK; step++) {
        begin();
        CHECK(!run(A, "PEXPIRE y 200; GET x")->err);
        stop_at(step, "SET x 1; SET y 2");
        kill(A);
        advance(300);
        CHECK(finds(C, y, step == DKV_STEP_UNLOCK ? "2" : NULL));
        teardown();
    }
}

/* ---- decisions ---- */

static bool has_transfers(int n) {
    char left[16], right[16];
    snprintf(left, sizeof left, "%d", 10 - n);
    snprintf(right, sizeof right, "%d", 20 + n);
    return finds(C, x, left) && finds(C, y, right);
}

/* What merge does when the horizon has passed the end of the decision. */
static void forget_decision(dkv_version id) {
    dkv_key_hash hash = decision_of(id);
    for (int i = A; i <= C; i++) {
        uint64_t end = record_at(i, hash).expires_ms;
        CHECK(end && end <= wall_ms(i));
        nodes[i].node->trust.closed = dkv_hlc_of_ms(end);
        CHECK(dkv_store_forget(dkv_node_store(nodes[i].node), hash.token, hash.token, 1) == 1);
    }
}

/* Runs transfers until the decision of one belongs to B. Its COMMIT stays parked. *done: how many
 * transfers came before. */
static const answer *stop_at_commit(int *done) {
    for (*done = 0;; ++*done) {
        const answer *a = stop_at(DKV_STEP_CHECK, TRANSFER);
        if (dkv_ring_replicas(ring, decision_of(lock_id(A, x)).token)[0] == B) {
            CHECK(run_until(DKV_STEP_COMMIT));
            return a;
        }
        go_on();
        advance(5);
        CHECK(!a->err && *done < 50);
    }
}

/* B commits and unlocks `y` for a get, but A hears nothing. */
static const answer *commit_unheard(int *done, dkv_version *id) {
    const answer *a = stop_at_commit(done);
    *id = lock_id(A, x);
    park(A, B, DKV_MSG_FORWARD, false);
    park(B, A, DKV_MSG_FORWARD_REPLY, true);
    release_parked();
    drop_parked();
    go_on();
    CHECK(has_transfers(*done + 1) && !a->times);
    advance(30); /* the commit is finished */
    return a;
}

static void a_coordinator_in_doubt_asks_the_decision(void) {
    int done;
    dkv_version id;
    begin();
    const answer *a = commit_unheard(&done, &id);
    ADVANCE_UNTIL(a->times);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && has_transfers(done + 1));
    teardown();
}

static void a_coordinator_in_doubt_asks_again(void) {
    int done;
    begin();
    const answer *a = stop_at_commit(&done);
    drop_parked();
    for (int i = C; i >= B; i--) kill(i);
    advance(300); /* its first ABORT fails */
    for (int i = B; i <= C; i++) start(i);
    go_on();
    ADVANCE_UNTIL(a->times);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && has_transfers(done + 1));
    teardown();
}

static void a_forgotten_commit_is_no_abort(void) {
    int done;
    dkv_version id;
    begin();
    const answer *a = commit_unheard(&done, &id);
    now_ns += dkv_ns_of_ms(DKV_FENCE_MS);
    forget_decision(id);
    ADVANCE_UNTIL(a->times);
    CHECK(a->outcome == DKV_OUTCOME_UNKNOWN && has_transfers(done + 1));
    teardown();
}

/* `y` is unlocked after the abort, so a commit would change only `x`. */
static void a_commit_fails_after_an_abort(void) {
    begin();
    const answer *a = stop_at(DKV_STEP_CHECK, TRANSFER);
    park(B, A, DKV_MSG_FORWARD_REPLY, true);
    park(A, B, DKV_MSG_FORWARD, false);
    release_parked();
    CHECK(finds(B, y, "20") && is_locked(A, x));
    go_on();
    ADVANCE_UNTIL(a->times);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && has_transfers(1));
    teardown();
}

static void send_late(void *user, const dkv_message *message) {
    dkv_message late = *message;
    (void)user;
    late.forward.begin_by_ms = 0; /* as if B had been paused after it took the step */
    send_request_as(A, B, &late);
}

static void a_commit_fails_after_its_abort_was_forgotten(void) {
    int done;
    begin();
    const answer *a = stop_at_commit(&done);
    dkv_version id = lock_id(A, x);
    item commit = parked[--n_parked];
    go_on();
    advance(DKV_FENCE_MS + 100);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && has_transfers(done + 1)); /* by another attempt */
    forget_decision(id);
    CHECK(!dkv_wire_each_message(dkv_buf_slice(&commit.bytes), send_late, NULL));
    advance(10);
    dkv_record decision = record_at(B, decision_of(id));
    CHECK(dkv_slice_eq(decision.value, dkv_slice_of("l")));
    dkv_buf_free(&commit.bytes);
    teardown();
}

/* ---- full nodes ---- */

static void a_full_index_does_not_keep_a_key_locked(void) {
    begin();
    stop_at(DKV_STEP_CHECK, TRANSFER);
    kill(A);
    for (int i = B; i <= C; i++) dkv_store_limit_index(dkv_node_store(nodes[i].node), 1);
    CHECK(has_transfers(0));
    const answer *a = run(B, TRANSFER);
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_ERR_NO_MEMORY && a->outcome == DKV_OUTCOME_NOT_APPLIED && has_transfers(0));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(any_node_runs_a_transaction_and_its_decision_ends),
    CHECK_TEST(keys_that_are_only_read_keep_their_versions),
    CHECK_TEST(an_id_counts_once_for_each_user),
    CHECK_TEST(the_largest_value_can_be_locked_and_survives_a_restart),
    CHECK_TEST(after_a_watch_nothing_changes_if_a_value_would_be_too_large),
    CHECK_TEST(opposite_attempts_do_not_wait_for_each_other),
    CHECK_TEST(a_slow_client_gets_its_turn),
    CHECK_TEST(a_lock_that_was_replaced_fails_the_check),
    CHECK_TEST(a_key_that_was_only_read_is_checked),
    CHECK_TEST(an_unlock_leaves_a_later_write),
    CHECK_TEST(a_get_ends_the_attempt_of_a_dead_coordinator),
    CHECK_TEST(a_listing_waits_for_a_locked_key),
    CHECK_TEST(a_watch_notices_a_set_and_a_deletion_behind_a_lock),
    CHECK_TEST(commands_that_change_nothing_leave_their_keys_untouched),
    CHECK_TEST(locks_end_although_nobody_waits),
    CHECK_TEST(a_write_over_one_lock_leaves_the_commit),
    CHECK_TEST(a_commit_stays_while_a_key_is_locked),
    CHECK_TEST(a_value_expires_but_its_lock_does_not),
    CHECK_TEST(a_coordinator_in_doubt_asks_the_decision),
    CHECK_TEST(a_coordinator_in_doubt_asks_again),
    CHECK_TEST(a_forgotten_commit_is_no_abort),
    CHECK_TEST(a_commit_fails_after_an_abort),
    CHECK_TEST(a_commit_fails_after_its_abort_was_forgotten),
    CHECK_TEST(a_full_index_does_not_keep_a_key_locked),
};

CHECK_MAIN(tests)
