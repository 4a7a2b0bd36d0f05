/* Heavy requests step by step, and with a fault at each moment (transaction/heavy.h). */
#include "heavy_world.h"
#include "snapshot/snapshot.h"

#define MIB (1u << 20)

/* Increments a key that it does not declare. */
#define INCR_UNDECLARED(key) "EVAL return\tredis.call('incr','" key "') 0"

/* ---- what is heavy ---- */

static void many_keys_need_a_heavy_request(void) {
    const char *text = "EVAL for\ti=1,1100\tdo\tredis.call('incr','k'..i)\tend\treturn\t7 0";
    begin_roomy();
    const answer *a = send_with(E, text, patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT));
    CHECK(has_failed(a, DKV_ERR_INVALID) && a->reason == DKV_REASON_TOO_LARGE);
    CHECK(!count_in(B, "k1") && number(heavy(E, text)) == 7);
    CHECK(count_in(B, "k1") == 1 && count_in(C, "k1100") == 1);
    end();
}

static void a_light_request_that_is_too_large_changes_nothing(void) {
    const char *text = "RPUSH x b; LRANGE x 0 -1; DEL x";
    begin_with(0, true);
    CHECK(number(heavy(E, PUSH("a"))) == ITEMS);
    for (int i = 0; i < n_nodes; i++) {
        const answer *a = light(i, text);
        CHECK(has_failed(a, DKV_ERR_INVALID) && a->reason == DKV_REASON_TOO_LARGE);
        a = send_with(i, text, patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT));
        CHECK(has_failed(a, DKV_ERR_INVALID) && a->reason == DKV_REASON_TOO_LARGE);
        CHECK(await(light(i, "LRANGE x 0 -1"))->reason == DKV_REASON_TOO_LARGE);
    }
    CHECK(number(light(B, "LLEN x")) == ITEMS);
    const answer *a = await(heavy(E, text));
    CHECK(!a->err && a->len > 6 * ITEMS && number(light(B, "EXISTS x")) == 0);
    end();
}

static void a_pipeline_stops_before_the_command_that_is_too_large(void) {
    dkv_request pipeline = patient(DKV_OP_COMMAND, DKV_WEIGHT_LIGHT);
    pipeline.may_stop = true;
    begin_with(0, true);
    CHECK(number(heavy(E, PUSH("a"))) == ITEMS);
    const answer *a = send_with(E, "RPUSH x b; LRANGE x 0 -1; DEL x", pipeline);
    CHECK(number(a) == ITEMS + 1 && a->len == 9);
    a = send_with(E, "LRANGE x 0 -1; DEL x", pipeline);
    CHECK(has_failed(a, DKV_ERR_INVALID) && a->reason == DKV_REASON_TOO_LARGE);
    CHECK(number(light(B, "LLEN x")) == ITEMS + 1);
    end();
}

/* ---- slices ---- */

static void the_node_serves_others_during_a_long_script(void) {
    begin_roomy();
    const answer *a = heavy(H, "EVAL for\ti=1,2e7\tdo\tend\treturn\tredis.call('incr','x') 1 x");
    ADVANCE_UNTIL(is_locked("x"));
    CHECK(number(light(H, "INCR y")) == 1 && !a->times && number(a) == 1);
    end();
}

static void a_heavy_request_has_two_minutes(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    advance(DKV_HEAVY_MS - 1000);
    CHECK(!a->times && has_failed(a, DKV_ERR_DEADLINE));
    CHECK(number(light(B, "INCR x")) == 1 && !gates[0].inside);
    end();
}

/* ---- locks ---- */

static void keys_are_locked_before_a_page_is_loaded(void) {
    begin_roomy();
    CHECK(number(transact(H, PUSH("a"))) == ITEMS);
    for (int i = 0; i < n_nodes; i++) park(E, i, DKV_MSG_FETCH_PAGES, true);
    const answer *a = heavy(E, "LINDEX x 200; DEL x");
    ADVANCE_UNTIL(n_parked);
    const answer *poller = light(B, "LPUSH x b");
    advance(200);
    CHECK(!poller->times);
    go_on();
    CHECK(says(a, 0, "a201") && number(poller) == 1);
    end();
}

static void ten_workers_do_the_work_once(void) {
    const answer *workers[10];
    int64_t moved = 0;
    begin_roomy();
    CHECK(number(transact(H, PUSH("a"))) == ITEMS);
    gates[0].is_closed = true;
    for (int i = 0; i < 10; i++) {
        workers[i] = heavy(i % n_nodes, "LLEN x;" GATE "; RENAME x y");
    }
    advance(1000);
    CHECK(gates[0].runs <= 1);
    open_gates();
    for (int i = 0; i < 10; i++) moved += number(workers[i]);
    CHECK(moved == ITEMS && number(light(B, "LLEN y")) == ITEMS);
    end();
}

static void a_key_that_is_only_read_is_locked_after_a_failed_check(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "GET z; INCR x;" GATE ";" OTHER_GATE);
    CHECK(number(light(B, "INCR z")) == 1);
    gates[0].is_closed = false;
    gates[1].is_closed = true;
    ADVANCE_UNTIL(gates[1].inside);
    gates[0].is_closed = true;
    gates[1].is_closed = false;
    ADVANCE_UNTIL(gates[0].inside);
    const answer *writer = light(B, "INCR z");
    advance(200);
    CHECK(!writer->times);
    open_gates();
    CHECK(says(a, 0, "1") && number(writer) == 2 && count_in(C, "x") == 1);
    end();
}

static void a_read_of_one_key_holds_nobody_up(void) {
    begin_roomy();
    CHECK(number(light(B, "INCR x")) == 1);
    const answer *a = heavy_until(gates, E, "GET x;" GATE);
    CHECK(number(light(B, "INCR x")) == 2);
    open_gates();
    CHECK(says(a, 0, "1"));
    end();
}

static void a_plain_write_waits_at_the_lock(void) {
    dkv_request set = patient(DKV_OP_PUT, DKV_WEIGHT_LIGHT);
    set.key = dkv_slice_of("x");
    set.value = dkv_slice_of("10");
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE), *write = ask(B, &set);
    advance(2 * DKV_TIMEOUT_DEFAULT_MS);
    CHECK(!write->times);
    open_gates();
    CHECK(number(a) == 1 && !await(write)->err && count_in(C, "x") == 10);
    end();
}

/* The first run of the DEL changes nothing, so its key is checked, and not staged. */
static void a_write_that_replaces_a_lock_is_not_lost(void) {
    for (int changes = 0; changes < 2; changes++) {
        begin_roomy();
        const answer *a =
            heavy_until(gates, E, changes ? "INCR x; INCR y;" GATE : "DEL x; INCR y;" GATE);
        advance(1000);
        for (int i = 0; i < n_nodes; i++) {
            if (i != E) plant(i, "x", "10", dkv_hlc_of_ms(wall_ms(H)));
        }
        open_gates();
        CHECK(number(a) == (changes ? 11 : 1));
        CHECK(count_in(C, "x") == 11 * changes && count_in(C, "y") == 1);
        end();
    }
}

static void the_younger_of_two_heavy_requests_gives_way(void) {
    for (int i = 0; i < 2; i++) {
        begin_roomy();
        const answer *older = heavy_until(gates, E, "INCR x;" GATE ";" INCR_UNDECLARED("y"));
        advance(5);
        const answer *younger =
            heavy_until(gates + 1, i ? E : B, "INCR y;" OTHER_GATE ";" INCR_UNDECLARED("x"));
        open_gates();
        CHECK(number(older) == 1 && answer_at(older, 2).number == 1);
        CHECK(number(younger) == 2 && answer_at(younger, 2).number == 2);
        end();
    }
}

/* ---- requests that wait ---- */

static uint64_t all_lock_waits(void) {
    uint64_t n = 0;
    for (int i = 0; i < n_nodes; i++) n += status_of(i).lock_waits;
    return n;
}

static unsigned messages_in_a_second(void) {
    unsigned n = 0;
    memset(delivered, 0, sizeof delivered);
    advance(1000);
    for (int kind = 0; kind < KINDS; kind++) n += arrived((dkv_message_kind)kind);
    return n;
}

static void waiting_requests_cost_nothing_and_keep_their_order(void) {
    const answer *waiters[100];
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    waiters[0] = light(B, "INCR x");
    advance(3000);
    unsigned for_one = messages_in_a_second();
    for (int i = 1; i < 100; i++) waiters[i] = light(B, "INCR x"), flow();
    advance(200);
    uint64_t lock_waits = all_lock_waits();
    CHECK(messages_in_a_second() < 2 * for_one && all_lock_waits() == lock_waits);
    open_gates();
    CHECK(number(a) == 1);
    for (int i = 0; i < 100; i++) CHECK(number(waiters[i]) == 2 + i);
    end();
}

static void all_kinds_wait_beyond_their_timeouts(void) {
    const answer *waiters[NODES_MAX][4];
    dkv_request get = patient(DKV_OP_GET, DKV_WEIGHT_LIGHT);
    get.key = dkv_slice_of("x");
    begin_roomy();
    const answer *a = heavy_until(gates, E, "SET x 5;" GATE);
    for (int i = 0; i < n_nodes; i++) {
        waiters[i][0] = ask(i, &get);
        waiters[i][1] = light(i, "EXISTS x");
        waiters[i][2] = light(i, "APPEND x 0");
        waiters[i][3] =
            send_with(i, "INCR y; EXISTS x", patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT));
    }
    advance(3 * DKV_TIMEOUT_DEFAULT_MS);
    for (int i = 0; i < 4 * n_nodes; i++) CHECK(!waiters[i / 4][i % 4]->times);
    CHECK(number(light(C, "INCR y")) == 1); /* they hold no lock */
    open_gates();
    CHECK(!await(a)->err);
    for (int i = 0; i < n_nodes; i++) {
        CHECK(!await(waiters[i][0])->err && waiters[i][0]->value[0] == '5');
        CHECK(number(waiters[i][1]) == 1 && number(waiters[i][2]) > 1);
        CHECK(answer_at(waiters[i][3], 1).number == 1);
    }
    CHECK(count_in(B, "x") == 50000 && count_in(B, "y") == 5);
    end();
}

static void other_requests_keep_their_timeouts(void) {
    dkv_request asked = {DKV_OP_COMMAND, .timeout_ms = 500};
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    const answer *fixed = send_with(B, "INCR x", asked);
    asked.peer.weight = DKV_WEIGHT_LIGHT;
    const answer *at_once = send_with(B, "INCR x", asked);
    asked.local.wait_ms = asked.timeout_ms;
    const answer *brief = send_with(B, "INCR x", asked);
    advance(400);
    CHECK(at_once->times && has_failed(at_once, DKV_ERR_BUSY) && !fixed->times && !brief->times);
    CHECK(at_once->reason == DKV_REASON_HELD && !dkv_version_cmp(at_once->version, holder_of("x")));
    advance(150);
    CHECK(fixed->times && fixed->err && fixed->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(brief->times && has_failed(brief, DKV_ERR_DEADLINE));
    open_gates();
    CHECK(number(a) == 1 && count_in(C, "x") == 1);
    end();
}

static void a_waiter_whose_client_has_gone_does_not_run(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    const answer *early = light(B, "INCR x"), *late = light(B, "INCR x");
    hang_up(early);
    advance(1500);
    CHECK(early->times && has_failed(early, DKV_ERR_DEADLINE));
    hang_up(late);
    open_gates();
    CHECK(number(a) == 1 && has_failed(late, DKV_ERR_DEADLINE) && count_in(C, "x") == 1);
    end();
}

/* ---- the decision ---- */

static void an_attempt_that_lives_is_not_aborted(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    dkv_version attempt = holder_of("x");
    const answer *waiter = light(B, "INCR x");
    advance(3 * DKV_FENCE_MS);
    CHECK(!waiter->times && decision_of(attempt) == 'r');
    open_gates();
    CHECK(number(a) == 1 && number(waiter) == 2 && gates[0].runs == 1);
    ADVANCE_UNTIL(decision_of(attempt) != 'c');
    end();
}

static void the_attempt_of_a_dead_node_is_aborted(void) {
    for (int has_waiter = 0; has_waiter < 2; has_waiter++) {
        begin_roomy();
        heavy_until(gates, E, "INCR x; INCR y;" GATE);
        dkv_version attempt = holder_of("x");
        kill(E);
        const answer *waiter = has_waiter ? light(B, "INCR x") : NULL;
        advance(DKV_RUNNING_MS - 200);
        CHECK(is_locked("x") && decision_of(attempt) == 'r');
        advance(400);
        CHECK(!waiter || (waiter->times && number(waiter) == 1));
        ADVANCE_UNTIL(is_tidy());
        CHECK(decision_of(attempt) != 'r' && !count_in(C, "y"));
        end();
    }
}

static void a_node_that_stops_aborts_its_attempts(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x; INCR y;" GATE);
    step(E, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[E].node) == DKV_LEAVE_LEFT);
    CHECK(a->times && has_failed(a, DKV_ERR_UNAVAILABLE));
    CHECK(is_tidy());
    kill(E);
    CHECK(!count_in(B, "x") && !count_in(B, "y"));
    end();
}

/* The waiter begins again at a node that has no time left for it. */
static void a_node_that_stops_begins_no_attempt(void) {
    begin_roomy();
    const answer *a = heavy_until(gates, B, "INCR x;" GATE);
    gates[1].is_closed = true;
    const answer *waiter = heavy(E, "INCR x;" OTHER_GATE);
    advance(100);
    step(E, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    advance(DKV_LEAVE_MS / 2 - 200);
    gates[0].is_closed = false;
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[E].node) == DKV_LEAVE_LEFT);
    CHECK(number(a) == 1 && waiter->times && has_failed(waiter, DKV_ERR_UNAVAILABLE));
    CHECK(is_tidy());
    end();
}

/* The attempt has staged its keys, and waits for a client. All clocks jump, so a waiter aborts it.
 * The next renewal comes before the commit. */
static void an_aborted_attempt_stays_aborted(void) {
    begin_roomy();
    const answer *a = heavy(E, "INCR x; INCR y");
    hang_up(a);
    ADVANCE_UNTIL(is_staged("x") && is_staged("y"));
    advance(50);
    for (int i = 0; i < n_nodes; i++) nodes[i].skew_ms += DKV_RUNNING_MS;
    CHECK(number(light(B, "INCR x")) == 1 && !a->times);
    int64_t applied = !await(a)->err;
    CHECK(count_in(C, "x") == 1 + applied && count_in(C, "y") == applied);
    end();
}

/* Returns when the commit is stored, and E knows nothing of it. */
static const answer *commit_unnoticed(const char *text, dkv_version *attempt) {
    hold_all();
    const answer *a = heavy(E, text);
    CREEP_UNTIL(is_locked("x"));
    *attempt = holder_of("x");
    CREEP_UNTIL(decision_of(*attempt) == 'c');
    memset(parks, 0, sizeof parks);
    for (int i = 0; i < n_nodes; i++) memset(parks[i][E], true, sizeof parks[i][E]);
    for (int at = n_parked; at--;) {
        if (end_of(&parked[at]) != E) push(unpark(at));
    }
    flow();
    CHECK(!a->times);
    return a;
}

static void a_request_with_an_unknown_commit_does_not_run_again(void) {
    dkv_version attempt;
    begin_roomy();
    const answer *a = commit_unnoticed("INCR x; INCR y", &attempt);
    CHECK(await_long(a)->err && a->outcome == DKV_OUTCOME_UNKNOWN);
    lose_parked();
    advance(3000);
    CHECK(count_in(B, "x") == 1 && count_in(B, "y") == 1);
    ADVANCE_UNTIL(decision_of(attempt) != 'c'); /* no other node can finish it */
    end();
}

static void any_node_unlocks_any_key_alone(void) {
    dkv_version attempt;
    begin_roomy();
    CHECK(number(light(B, "INCR z")) == 1);
    commit_unnoticed("INCR x; INCR y; DEL z", &attempt);
    kill(E);
    lose_parked();
    CHECK(count_in(B, "x") == 1);
    advance(100);
    CHECK(is_locked("y"));
    CHECK(count_in(C, "y") == 1);
    advance(2 * DKV_FENCE_MS);
    CHECK(!count_in(H, "z") && decision_of(attempt) == 'c');
    end();
}

static void a_deletion_is_committed_too(void) {
    begin_roomy();
    CHECK(number(transact(H, PUSH("a") "; INCR y")) == ITEMS);
    CHECK(number(heavy(E, "DEL x y; INCR z")) == 2);
    CHECK(number(transact(B, "EXISTS x y")) == 0 && count_in(C, "z") == 1);
    end();
}

/* ---- parts ---- */

/* Afterwards no page is in memory. */
static void check_stored(int64_t length) {
    ADVANCE_UNTIL(is_tidy());
    advance(10 * sweep_ms);
    for (int i = 0; i < n_nodes; i++) kill(i);
    for (int i = 0; i < n_nodes; i++) start(i);
    advance(3000);
    for (int i = 0; i < n_nodes; i++) CHECK(length_at(i) == length);
}

static void parts_outlast_sweeps(void) {
    for (int i = 0; i < 2; i++) {
        begin_roomy();
        CHECK(number(transact(H, PUSH("a"))) == ITEMS);
        hold_all();
        const answer *a = heavy(i ? H : E, PUSH("b") ";" PUSH("c"));
        for (int hops = 0; !a->times; hops++, hop()) {
            CHECK(hops < 1000);
            advance(2 * sweep_ms);
        }
        go_on();
        CHECK(number(a) == 2 * ITEMS && !status_of(i ? H : E).aborted_attempts);
        check_stored(3 * ITEMS);
        end();
    }
}

static void note_step(void *user, const dkv_message *message) {
    *(dkv_step_kind *)user = dkv_step_kind_of(&message->forward);
}

/* The place of a parked STAGE from E; -1 if there is none. */
static int find_stage(void) {
    for (int at = 0; at < n_parked; at++) {
        dkv_step_kind kind = DKV_STEP_NONE;
        if (parked[at].kind != DKV_MSG_FORWARD || parked[at].link->opener != E) continue;
        CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[at].bytes), note_step, &kind));
        if (kind == DKV_STEP_STAGE) return at;
    }
    return -1;
}

/* The link with the first part breaks, and only E notices. It sends all parts by way of another
 * replica. Then the first one arrives. */
static void a_late_part_replaces_no_later_one(void) {
    begin_roomy();
    hold_all();
    const answer *a = heavy(E, PUSH("a"));
    hang_up(a); /* the commit waits */
    CREEP_UNTIL(find_stage() >= 0);
    item first = unpark(find_stage());
    link old = *first.link;
    nodes[old.acceptor].mute = true;
    go_on();
    for (unsigned ms = 0; !is_staged("x"); ms += 5) {
        CHECK(ms < DKV_BEGIN_MS / 2); /* or the first part would be refused for its age */
        break_link(E, old.acceptor);
        advance(5);
    }
    advance(50);
    first.link = &old;
    deliver(&first);
    nodes[old.acceptor].mute = false;
    CHECK(!a->times && number(a) == ITEMS);
    check_stored(ITEMS);
    end();
}

/* ---- the pool ---- */

/* The pool has room for one of the keys "big0" and "big1". */
static void begin_with_small_pool(void) {
    begin_with(MIB, false);
    CHECK(number(command(H, "SETRANGE big0 600000 a")) &&
          number(command(H, "SETRANGE big1 600000 a")));
}

static void a_request_waits_for_memory_without_its_locks(void) {
    begin_with_small_pool();
    const answer *older = heavy(E, "INCR x; STRLEN big0");
    hang_up(older); /* it keeps its memory for two seconds, and asks for no more */
    advance(200);
    const answer *younger = heavy(E, "INCR y; STRLEN big1");
    advance(200);
    const answer *other = light(B, "INCR y");
    advance(500);
    CHECK(other->times && number(other) == 1 && !older->times && !younger->times);
    CHECK(status_of(E).heavy_bytes <= MIB);
    CHECK(number(older) == 1 && number(younger) == 2);
    end();
}

static void an_older_request_takes_the_memory_of_a_younger_one(void) {
    begin_with_small_pool();
    const answer *older =
        heavy_until(gates, E, "INCR x;" GATE "; EVAL return\tredis.call('strlen','big0') 0");
    const answer *younger = heavy_until(gates + 1, E, "INCR y; STRLEN big1;" OTHER_GATE);
    gates[0].is_closed = false;
    CHECK(answer_at(older, 2).number == 600001 && !younger->times);
    open_gates();
    CHECK(number(younger) == 1 && count_in(B, "y") == 1);
    end();
}

static void a_request_beyond_the_pool_fails_whole(void) {
    static const char *const texts[] = {
        "INCR x; STRLEN big0; STRLEN big1", "INCR x; GET big0; GET big0",
        "INCR x; EVAL local\tt={}\tfor\ti=1,1e6\tdo\tt[i]={}\tend 0",
        "INCR x; EVAL pcall(string.rep,'a',4e6) 0"};
    begin_with_small_pool();
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        CHECK(has_failed(heavy(E, texts[i]), DKV_ERR_INVALID));
        CHECK(strstr(last_detail, "limits.heavy_memory") && !count_in(B, "x"));
    }
    end();
}

static void commands_get_a_quarter_of_the_pool(void) {
    static char text[100000] = "APPEND y ";
    memset(text + 9, 'a', sizeof text - 10);
    begin_with(MIB, false);
    const answer *a = heavy_until(gates, E, "DEL y;" GATE);
    const answer *first = heavy(E, text), *next = heavy(E, text), *last = heavy(E, text);
    CHECK(has_failed(heavy(E, text), DKV_ERR_BUSY) && strstr(last_detail, "limits.heavy_memory"));
    CHECK(number(heavy(E, "INCR z")) == 1); /* a short one is taken all the same */
    open_gates();
    CHECK(number(a) == 0 && number(first) + number(next) + number(last) == 6 * (sizeof text - 10));
    end();
}

/* ---- clients that hang up ---- */

#define POP "LPOP x;" GATE

/* The attempt is ready, and its client has gone. */
static const answer *abandon(const char *text) {
    const answer *a = heavy_until(gates, E, text);
    hang_up(a);
    open_gates();
    advance(500);
    CHECK(!a->times);
    return a;
}

static void begin_with_jobs(void) {
    begin_roomy();
    CHECK(number(command(H, "RPUSH x a b c")) == 3);
}

static void no_job_is_popped_for_nobody(void) {
    begin_with_jobs();
    CHECK(has_failed(abandon(POP), DKV_ERR_CANCELLED) && length_at(B) == 3);
    end();
}

static void a_request_with_a_trivial_answer_commits_for_nobody(void) {
    begin_with_jobs();
    CHECK(number(abandon("RPUSH x d; SET y 1; GET z;" GATE)) == 4 && length_at(B) == 4);
    end();
}

/* Its repeat may be one of the commands that the port has not read yet. */
static void a_long_request_does_not_commit_while_others_are_unread(void) {
    static char text[MIB + 100] = "RPUSH x d; EVAL return\t1 0 ";
    memset(text + strlen(text), 'a', MIB);
    for (unsigned n_unread = 0; n_unread < 2; n_unread++) {
        begin_with_jobs();
        dkv_node_pool(nodes[E].node)->n_unread = n_unread;
        const answer *a = heavy(E, text);
        hang_up(a);
        CHECK(n_unread ? has_failed(a, DKV_ERR_CANCELLED) : number(a) == 4);
        CHECK(length_at(B) == 4 - n_unread);
        end();
    }
}

/* The client repeats it as a light request first. */
static void the_same_request_takes_over(void) {
    for (int is_ready = 0; is_ready < 2; is_ready++) {
        begin_with_jobs();
        const answer *a = is_ready ? abandon(POP) : heavy_until(gates, E, POP);
        hang_up(a);
        advance(is_ready ? 0 : 5000);
        const answer *again = send_with(E, POP, patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT));
        CHECK(has_failed(again, DKV_ERR_INVALID) && again->reason == DKV_REASON_TOO_LARGE);
        again = heavy(E, POP);
        CHECK(a->times && a->err == DKV_ERR_CANCELLED);
        open_gates();
        CHECK(says(again, 0, "a") && gates[0].runs == 1 && length_at(B) == 2);
        end();
    }
}

static void no_other_request_takes_over(void) {
    dkv_request elsewhere = patient(DKV_OP_TRANSACTION, DKV_WEIGHT_HEAVY);
    elsewhere.database = 1;
    begin_with_jobs();
    const answer *a = heavy_until(gates, E, POP), *twin = heavy(E, POP);
    open_gates();
    CHECK(says(a, 0, "a") && says(twin, 0, "b"));
    a = abandon(POP);
    CHECK(answer_at(send_with(E, POP, elsewhere), 0).kind == DKV_ANSWER_NIL);
    CHECK(answer_at(heavy(E, "LPOP y;" GATE), 0).kind == DKV_ANSWER_NIL);
    CHECK(!a->times && has_failed(a, DKV_ERR_CANCELLED) && length_at(B) == 1);
    end();
}

static const answer *heavy_from(uint64_t sender, bool is_unanswered, const char *text) {
    dkv_request asked = patient(DKV_OP_TRANSACTION, DKV_WEIGHT_HEAVY);
    asked.local.sender = sender;
    asked.local.is_unanswered = is_unanswered;
    return send_with(E, text, asked);
}

static void only_a_possible_retry_takes_over(void) {
    begin_roomy();
    for (int64_t difference = 0; difference < 3; difference++) {
        gates[0].is_closed = true;
        const answer *first = heavy_from(0, difference == 1, "INCR x; " GATE);
        ADVANCE_UNTIL(gates[0].inside);
        hang_up(first);
        const answer *next = heavy_from(difference == 0, difference == 2, "INCR x; " GATE);
        advance(20);
        open_gates();
        CHECK(number(next) == 2 * (difference + 1));
    }
    end();
}

static void requests_that_want_no_reply_need_no_client(void) {
    begin_roomy();
    gates[0].is_closed = true;
    for (int i = 0; i < 3; i++) hang_up(heavy_from(0, true, "INCR x; GET x; " GATE));
    advance(1500);
    open_gates();
    advance(1000);
    CHECK(count_in(B, "x") == 3);
    end();
}

static void a_client_that_takes_over_sees_its_own_writes(void) {
    static const char *const texts[] = {"GET z;" POP, "GET z;" GATE};
    for (size_t i = 0; i < 2; i++) {
        begin_with_jobs();
        abandon(texts[i]);
        CHECK(number(light(E, "INCR z")) == 1);
        CHECK(says(heavy(E, texts[i]), 0, "1") && length_at(B) == (i ? 3 : 2));
        end();
    }
}

/* ---- a fault at each moment ---- */

/* It has several parts, a new key and a deletion. */
#define CHANGE PUSH("b") "; INCR y; DEL z"

/* Returns after so many hops, with all messages parked. NULL: the request was over before. With
 * `entry_is_home`, E and H change places. */
static const answer *begin_change(int entry_is_home, unsigned hops) {
    begin_roomy();
    if (entry_is_home) {
        int outsider = E;
        E = H;
        H = outsider;
    }
    CHECK(number(transact(B, "RPUSH x a; INCR z")) == 1);
    advance(50);
    hold_all();
    const answer *a = heavy(E, CHANGE);
    for (flow(); hops && status_of(E).heavy; hops--) creep();
    if (status_of(E).heavy) return a;
    go_on();
    CHECK(number(a) == 1 + ITEMS);
    end();
    return NULL;
}

/* The change is applied once or not at all, as the answer says. */
static void check_change(const answer *a, int reader) {
    int64_t applied = count_in(reader, "y");
    CHECK(applied <= 1 && count_in(reader, "z") == !applied);
    CHECK(length_at(reader) == 1 + applied * ITEMS);
    if (a->times && a->outcome != DKV_OUTCOME_UNKNOWN) CHECK(applied == !a->err);
}

static void at_each_moment(void (*fault)(const answer *)) {
    for (int entry_is_home = 0; entry_is_home < 2; entry_is_home++) {
        const answer *a;
        unsigned hops = 0;
        for (; (a = begin_change(entry_is_home, hops)); hops += check_stride()) {
            fault(a);
            end();
        }
        CHECK(hops > 20);
    }
}

static void kill_entry(const answer *a) {
    kill(E);
    go_on();
    check_change(a, B);
}

static void kill_other(const answer *a) {
    kill(H);
    go_on();
    CHECK(number(a) == 1 + ITEMS);
    check_change(a, B);
}

static void kill_all(const answer *a) {
    for (int i = 0; i < n_nodes; i++) kill(i);
    lose_parked();
    for (int i = 0; i < n_nodes; i++) start(i);
    advance(3000);
    check_change(a, B);
}

static void lose_messages(const answer *a) {
    lose_parked();
    CHECK(!await_long(a)->err);
    check_change(a, B);
}

static void cut_entry_off(const answer *a) {
    memset(parks, 0, sizeof parks);
    isolate(E);
    advance(DKV_RUNNING_MS + 2000);
    check_change(a, B);
    go_on();
    await_long(a);
    check_change(a, B);
}

/* A client whose request is being committed repeats it, as in Redis. */
static void repeat_request(const answer *a) {
    if (!a->times) hang_up(a);
    const answer *again = heavy(E, CHANGE);
    go_on();
    int64_t applied = 1 + !await(a)->err;
    CHECK(number(again) == 1 + applied * ITEMS && count_in(B, "y") == applied);
    CHECK(length_at(B) == 1 + applied * ITEMS);
}

static void its_node_dies_at_any_moment(void) {
    at_each_moment(kill_entry);
}

static void another_node_dies_at_any_moment(void) {
    at_each_moment(kill_other);
}

static void all_nodes_die_at_any_moment(void) {
    at_each_moment(kill_all);
}

static void messages_are_lost_at_any_moment(void) {
    at_each_moment(lose_messages);
}

static void its_node_is_cut_off_at_any_moment(void) {
    at_each_moment(cut_entry_off);
}

static void its_client_repeats_it_at_any_moment(void) {
    at_each_moment(repeat_request);
}

/* ---- snapshots ---- */

static dkv_buf snapshot;   /* its handle */
static size_t shown_bytes; /* of the last value; 0: the key is absent */

static void note_page(void *user, uint64_t handle, const dkv_reply *reply) {
    const dkv_page *page = reply->page;
    fx_reply(user, handle, reply);
    if (!page) return;
    if (!snapshot.len) CHECK(!dkv_buf_append(&snapshot, page->snapshot));
    shown_bytes = page->n ? page->records[0].value.len : 0;
}

static const answer *ask_snapshot(dkv_snapshot_action action, const char *key) {
    dkv_snapshot_request asked = {.action = action,
                                  .handle = dkv_buf_slice(&snapshot),
                                  .key = dkv_slice_of(key),
                                  .with_values = true};
    nodes[B].effects.reply = note_page;
    step(B, (dkv_event){.kind = DKV_EVENT_SNAPSHOT, .snapshot = {++n_asked, &asked}});
    return &answers[n_asked];
}

static size_t bytes_shown(const char *key) {
    CHECK(!await(ask_snapshot(DKV_SNAPSHOT_GET, key))->err);
    return shown_bytes;
}

static void take_snapshot(const answer *a) {
    bool was_answered = a->times;
    dkv_buf_free(&snapshot);
    const answer *taking = ask_snapshot(DKV_SNAPSHOT_TAKE, "");
    go_on();
    CHECK(!await(taking)->err && number(a) == 1 + ITEMS);
    CHECK(number(light(C, "DEL x")) == 1);
    advance(10 * sweep_ms);
    bool is_applied = bytes_shown("y");
    CHECK(is_applied >= was_answered && is_applied == !bytes_shown("z"));
    CHECK(bytes_shown("x") && is_applied == (shown_bytes > 2 * ITEMS));
}

static void a_snapshot_at_any_moment_shows_all_or_nothing(void) {
    at_each_moment(take_snapshot);
}

/* ---- at random ---- */

/* Heavy and light requests increment "x" and "y" together, while links break. */
static void requests_stay_atomic_among_rivals(void) {
    static const char *const texts[] = {"INCR x; INCR y", "INCR y;" INCR_UNDECLARED("x"),
                                        "INCR x;" INCR_UNDECLARED("y"),
                                        INCR_UNDECLARED("y") ";" INCR_UNDECLARED("x")};
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand dice = {check_seed + run};
        const answer *all[24];
        int64_t sure = 0, unknown = 0;
        begin_with(run % 3 ? 0 : 64000, run % 2);
        hold_all();
        for (size_t n = 0; n < 24; creep()) {
            int i = (int)dkv_rand_below(&dice, 4), other = (int)dkv_rand_below(&dice, 4);
            dkv_weight weight = dkv_rand_below(&dice, 3) ? DKV_WEIGHT_HEAVY : DKV_WEIGHT_LIGHT;
            if (!dkv_rand_below(&dice, 30)) break_link(i, other);
            if (!dkv_rand_below(&dice, 4)) advance(10);
            if (dkv_rand_below(&dice, 8)) continue;
            all[n++] = send_with(i, texts[other], patient(DKV_OP_TRANSACTION, weight));
        }
        go_on();
        for (size_t n = 0; n < 24; n++) {
            unknown += await_long(all[n])->outcome == DKV_OUTCOME_UNKNOWN;
            sure += !all[n]->err;
            CHECK(all[n]->err || number(all[n]) == answer_at(all[n], 1).number);
        }
        int64_t count = count_in(B, "x");
        CHECK(sure && count >= sure && count <= sure + unknown && count_in(C, "y") == count);
        end();
    }
}

static void a_group_does_not_wait_for_a_heavy_request(void) {
    dkv_request group = patient(DKV_OP_TRANSACTION, DKV_WEIGHT_LIGHT);
    group.peer.is_group = true;
    begin_roomy();
    const answer *a = heavy_until(gates, E, "INCR x;" GATE);
    const answer *refused = await(send_with(B, "INCR y; INCR x", group));
    CHECK(refused->reason == DKV_REASON_HELD && refused->outcome == DKV_OUTCOME_NOT_APPLIED);
    open_gates();
    CHECK(number(a) == 1 && number(light(B, "INCR y")) == 1);
    end();
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(many_keys_need_a_heavy_request),
    CHECK_TEST(a_light_request_that_is_too_large_changes_nothing),
    CHECK_TEST(a_pipeline_stops_before_the_command_that_is_too_large),
    CHECK_SLOW_TEST(the_node_serves_others_during_a_long_script),
    CHECK_SLOW_TEST(a_heavy_request_has_two_minutes),
    CHECK_TEST(keys_are_locked_before_a_page_is_loaded),
    CHECK_TEST(ten_workers_do_the_work_once),
    CHECK_TEST(a_key_that_is_only_read_is_locked_after_a_failed_check),
    CHECK_TEST(a_read_of_one_key_holds_nobody_up),
    CHECK_TEST(a_plain_write_waits_at_the_lock),
    CHECK_TEST(a_write_that_replaces_a_lock_is_not_lost),
    CHECK_TEST(the_younger_of_two_heavy_requests_gives_way),
    CHECK_TEST(waiting_requests_cost_nothing_and_keep_their_order),
    CHECK_TEST(all_kinds_wait_beyond_their_timeouts),
    CHECK_TEST(other_requests_keep_their_timeouts),
    CHECK_TEST(a_waiter_whose_client_has_gone_does_not_run),
    CHECK_TEST(an_attempt_that_lives_is_not_aborted),
    CHECK_TEST(the_attempt_of_a_dead_node_is_aborted),
    CHECK_TEST(a_node_that_stops_aborts_its_attempts),
    CHECK_TEST(a_node_that_stops_begins_no_attempt),
    CHECK_TEST(an_aborted_attempt_stays_aborted),
    CHECK_TEST(a_request_with_an_unknown_commit_does_not_run_again),
    CHECK_TEST(any_node_unlocks_any_key_alone),
    CHECK_TEST(a_deletion_is_committed_too),
    CHECK_SLOW_TEST(parts_outlast_sweeps),
    CHECK_TEST(a_late_part_replaces_no_later_one),
    CHECK_TEST(a_request_waits_for_memory_without_its_locks),
    CHECK_TEST(an_older_request_takes_the_memory_of_a_younger_one),
    CHECK_TEST(a_request_beyond_the_pool_fails_whole),
    CHECK_TEST(commands_get_a_quarter_of_the_pool),
    CHECK_TEST(no_job_is_popped_for_nobody),
    CHECK_TEST(a_request_with_a_trivial_answer_commits_for_nobody),
    CHECK_TEST(a_long_request_does_not_commit_while_others_are_unread),
    CHECK_TEST(the_same_request_takes_over),
    CHECK_TEST(no_other_request_takes_over),
    CHECK_TEST(only_a_possible_retry_takes_over),
    CHECK_TEST(requests_that_want_no_reply_need_no_client),
    CHECK_TEST(a_client_that_takes_over_sees_its_own_writes),
    CHECK_SLOW_TEST(its_node_dies_at_any_moment),
    CHECK_SLOW_TEST(another_node_dies_at_any_moment),
    CHECK_SLOW_TEST(all_nodes_die_at_any_moment),
    CHECK_SLOW_TEST(messages_are_lost_at_any_moment),
    CHECK_SLOW_TEST(its_node_is_cut_off_at_any_moment),
    CHECK_SLOW_TEST(its_client_repeats_it_at_any_moment),
    CHECK_SLOW_TEST(a_snapshot_at_any_moment_shows_all_or_nothing),
    CHECK_SLOW_TEST(requests_stay_atomic_among_rivals),
    CHECK_TEST(a_group_does_not_wait_for_a_heavy_request),
};

CHECK_MAIN(tests)
