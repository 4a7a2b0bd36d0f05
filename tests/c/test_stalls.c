/* A Redis client learns the outcome of its write after a stall (coordinator/outcome/patience.h),
 * and however long the answer is. */
#define FEATURE_LEVEL 5
#define LINKS_MAX 1024
#include "coordinator/internal.h"
#include "round_world.h"
#include "store/replaced.h"

#define STALL_MS 35000u
#define TRANSFER "INCR x; INCR y"

static dkv_request like_redis(dkv_op op) {
    return (dkv_request){op,
                         DKV_LEVEL_QUORUM,
                         .timeout_ms = DKV_REDIS_TIMEOUT_MS,
                         .local.wait_ms = DKV_REDIS_WAIT_MS,
                         .local.waits_long = true,
                         .peer.weight = op == DKV_OP_PUT ? 0 : DKV_WEIGHT_LIGHT};
}

/* Afterwards, the other nodes forward the requests for `x`. */
static void begin_at_home(void) {
    begin();
    CHECK(number(command(H, "SETRANGE long 1048575 a")) == DKV_VALUE_MAX);
    CHECK(number(command(H, "INCR x")) == 1);
}

/* H runs the request of C, but its answer is lost. */
static const answer *run_unheard(dkv_op op, const char *text) {
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = send_with(C, text, like_redis(op));
    ADVANCE_UNTIL(n_parked);
    CHECK(!a->times);
    lose_parked();
    return a;
}

/* The node stands still, and loses its links with all messages on them. */
static void stall(int i, void (*meanwhile)(void)) {
    dkv_node *stalled = nodes[i].node;
    int n_former = n_links;
    nodes[i].node = NULL;
    break_links(i);
    go_on();
    if (meanwhile) meanwhile();
    for (unsigned ms = 0; ms < STALL_MS; ms += 100, flow()) now_ns += dkv_ns_of_ms(100);
    nodes[i].node = stalled;
    step(i, (dkv_event){.kind = DKV_EVENT_TICK, .was_stopped = true});
    for (link *l = links; l < links + n_former; l++) {
        if (l->opener == i || l->acceptor == i)
            push((item){.link = l, .to_opener = l->opener == i, .event = ITEM_CLOSED});
    }
}

/* ---- stalls ---- */

static void keep_busy(void) {
    for (size_t bytes = 0; bytes <= DKV_JOURNAL_OTHERS_BYTES; bytes += DKV_VALUE_MAX) {
        CHECK(!await(command(H, "GET long; SETRANGE long 0 a"))->err);
        number(command(H, "INCR x"));
    }
}

static void a_receipt_outlasts_the_traffic_during_a_stall(void) {
    begin_at_home();
    const answer *a = run_unheard(DKV_OP_COMMAND, "INCR x");
    stall(C, keep_busy);
    CHECK(number(a) == 2);
    CHECK(nodes[B].node->replica->coordinator->journal.of_lanes.bytes < 3 * DKV_VALUE_MAX);
    teardown();
}

/* The entry node stalls after each hop: as the coordinator, and after forwarding. */
static void stall_at_each_hop(dkv_op op, const char *text) {
    for (unsigned forwards = 0; forwards < 2; forwards++) {
        for (unsigned hops = 0, is_done = 0; !is_done; hops++) {
            begin();
            CHECK(number(command(H, "INCR x")) == 1);
            hold_all();
            const answer *a = send_with(forwards ? C : H, text, like_redis(op));
            flow();
            for (unsigned i = 0; i < hops; i++) hop();
            is_done = a->times;
            stall(forwards ? C : H, NULL);
            bool writes = dkv_op_writes(op);
            CHECK(number(a) == (writes ? 2 : 1));
            CHECK(finds(B, "x", writes ? "2" : "1"));
            teardown();
        }
    }
}

static void a_command_has_an_outcome_after_a_stall(void) {
    stall_at_each_hop(DKV_OP_COMMAND, "INCR x");
}

static void a_transaction_has_an_outcome_after_a_stall(void) {
    stall_at_each_hop(DKV_OP_TRANSACTION, TRANSFER);
}

static void a_query_is_answered_after_a_stall(void) {
    stall_at_each_hop(DKV_OP_QUERY, "STRLEN x");
}

static void a_pop_that_may_park_is_answered_after_a_stall(void) {
    for (unsigned hops = 0; hops < 4; hops++) {
        begin();
        CHECK(number(command(B, "RPUSH x a b")) == 2);
        dkv_request pop = like_redis(DKV_OP_COMMAND);
        pop.peer.may_park = true;
        advance(2000);
        hold_all();
        const answer *a = send_with(H, "BLPOP x 0", pop);
        flow();
        for (unsigned i = 0; i < hops; i++) hop();
        stall(H, NULL);
        CHECK(!await(a)->err && number(command(B, "LLEN x")) == 1);
        teardown();
    }
}

static void a_wait_for_a_restart_outlasts_a_stall(void) {
    begin();
    step(B, (dkv_event){.kind = DKV_EVENT_STOP, .returns = true});
    ADVANCE_UNTIL(dkv_node_leave_phase(nodes[B].node) == DKV_LEAVE_LEFT);
    kill(B);
    dkv_request for_all = like_redis(DKV_OP_COMMAND);
    for_all.level = DKV_LEVEL_ALL;
    const answer *a = send_with(H, "INCR x", for_all);
    advance(100);
    CHECK(!a->times);
    stall(H, NULL);
    start(B);
    CHECK(number(a) == 1);
    teardown();
}

static void a_change_of_settings_is_answered_by_its_deadline(void) {
    begin();
    dkv_request settings = {DKV_OP_COMMAND, .timeout_ms = 500, .database = DKV_DATABASE_RESERVED};
    const answer *a = send_with(H, "HMSET settings cache-1 1", settings);
    advance(600);
    CHECK(a->times == 1 && a->err == DKV_ERR_DEADLINE && a->outcome == DKV_OUTCOME_UNKNOWN);
    advance(2000);
    CHECK(a->times == 1);
    teardown();
}

static void a_wait_for_an_eviction_outlasts_a_stall(void) {
    begin();
    dkv_request settings = {DKV_OP_COMMAND, .database = DKV_DATABASE_RESERVED};
    CHECK(!await(send_with(H, "HMSET settings cache-1 1", settings))->err);
    dkv_request cached = like_redis(DKV_OP_COMMAND);
    cached.database = 1;
    const answer *a;
    for (unsigned i = 0;; i++) {
        a = send_with(H, "SETRANGE x 499999 a", cached);
        if (nodes[H].node->replica->counts.cache_waiters) break;
        CHECK(i < 20 && !await(a)->err);
    }
    stall(H, NULL);
    CHECK(number(a) == 500000);
    teardown();
}

/* H has no memory for values, as the entry node and as the coordinator of another one. */
static void a_request_waits_for_a_busy_node_until_its_deadline(void) {
    static const dkv_op ops[] = {DKV_OP_QUERY, DKV_OP_COMMAND, DKV_OP_TRANSACTION};
    static const char *const texts[] = {"STRLEN x", "INCR x", TRANSFER};
    for (int i = 0; i < 6; i++) {
        begin_at_home();
        nodes[H].node->replica->kept_bytes += KEPT_BYTES_MAX;
        CHECK(await(send_with(H, texts[i % 3], like_redis(ops[i % 3])))->err == DKV_ERR_BUSY);
        const answer *a = send_with(i < 3 ? H : C, texts[i % 3], like_redis(ops[i % 3]));
        advance(1500);
        nodes[H].node->replica->kept_bytes -= KEPT_BYTES_MAX;
        CHECK(number(a) == (i % 3 ? 2 : 1));
        teardown();
    }
}

/* A worker has polled an empty queue. */
static void an_attempt_without_a_decision_is_aborted_after_its_fence(void) {
    begin_at_home();
    const answer *a = run_unheard(DKV_OP_TRANSACTION, "STRLEN x; LPOP empty");
    stall(C, NULL);
    CHECK(number(a) == 1);
    teardown();
}

static void a_set_reads_the_confirmations_that_came_during_a_stall(void) {
    begin();
    dkv_request set = like_redis(DKV_OP_PUT);
    set.key = set.value = dkv_slice_of("plain");
    park_all_to(C, DKV_MSG_APPLY_REPLY, true);
    const answer *a = ask(C, &set);
    flow();
    now_ns += dkv_ns_of_ms(STALL_MS);
    flow();
    go_on();
    CHECK(!await(a)->err);
    teardown();
}

static const answer *send_set(int via, const char *key) {
    dkv_request set = like_redis(DKV_OP_PUT);
    set.key = dkv_slice_of(key);
    set.value = dkv_slice_of("new");
    set.awaits_all = set.local.in_bulk = true;
    return ask(via, &set);
}

static void promise_much(void) {
    advance(3000);
    number(command(H, "INCR x"));
}

/* As a replica, and as a relay. */
static void a_set_outlasts_a_stall_that_breaks_its_links(void) {
    for (int n = 3; n <= 4; n++) {
        for (unsigned turn = 0; turn < 4; turn++) {
            setup(n, 3);
            advance(1000);
            find_homes("plain");
            int via = n == 3 ? C : 0 + 1 + 2 + 3 - H - B - C;
            await(get(via, "plain", DKV_LEVEL_ALL));
            hold_all();
            const answer *a = send_set(via, "plain");
            flow();
            if (turn % 2) hop();
            CHECK(!a->times);
            stall(via, turn / 2 ? promise_much : NULL);
            CHECK(!await(a)->err && finds(B, "plain", "new"));
            teardown();
        }
    }
}

static void replace_value(void) {
    dkv_request put = {DKV_OP_PUT, DKV_LEVEL_QUORUM, .key = dkv_slice_of("plain"),
                       .value = dkv_slice_of("later")};
    CHECK(finds(H, "plain", "new") && !await(ask(H, &put))->err);
}

static void a_stalled_set_replaces_no_later_write(void) {
    begin();
    park_all_to(C, DKV_MSG_APPLY_REPLY, true);
    const answer *a = send_set(C, "plain");
    flow();
    stall(C, replace_value);
    CHECK(!await(a)->err && finds(C, "plain", "later"));
    teardown();
}

/* The entry node has missed that write, and no other replica gets the SET before the stall. */
static void a_stalled_set_wins_against_an_earlier_write_from_a_fast_clock(void) {
    for (int via = 0; via < 3; via++) {
        int fast = (via + 1) % 3;
        begin();
        nodes[fast].skew_ms = 300;
        cut(fast, via);
        CHECK(!await(put(fast, "plain", "old", DKV_LEVEL_QUORUM))->err);
        hold_all();
        const answer *a = send_set(via, "plain");
        flow();
        stall(via, NULL);
        CHECK(!await(a)->err && finds(fast, "plain", "new"));
        teardown();
    }
}

static void replace_many_values(void) {
    replace_value();
    for (unsigned i = 0; i < 2 * DKV_REPLACED_MAX; i++) {
        put(H, "plain", "later", DKV_LEVEL_QUORUM);
        if (i % 128 == 127) advance(5);
    }
}

static void a_set_has_an_outcome_although_its_key_was_busy_during_a_stall(void) {
    begin();
    park_all_to(C, DKV_MSG_APPLY_REPLY, true);
    const answer *a = send_set(C, "plain");
    flow();
    stall(C, replace_many_values);
    CHECK(!await(a)->err && finds(C, "plain", "later"));
    teardown();
}

/* Its node is no replica, and no relay. That node stalls, or a replica does. */
static void a_forwarded_set_has_an_outcome_after_a_stall(void) {
    for (int victim = 0; victim < 4; victim++) {
        for (unsigned hops = 0, is_done = 0; !is_done; hops++) {
            choose_plant();
            setup(4, 3);
            advance(1000);
            find_homes("plain");
            int via = 0 + 1 + 2 + 3 - H - B - C;
            await(put(H, "plain", "old", DKV_LEVEL_ALL));
            await(get(via, "plain", DKV_LEVEL_ALL));
            dkv_request set = like_redis(DKV_OP_PUT);
            set.key = set.value = dkv_slice_of("plain");
            hold_all();
            const answer *a = ask(via, &set);
            flow();
            for (unsigned i = 0; i < hops; i++) hop();
            is_done = a->times;
            stall(victim, NULL);
            CHECK(!await(a)->err && finds(via, "plain", "plain"));
            teardown();
        }
    }
}

static void a_set_outlasts_disks_that_stand_still(void) {
    begin();
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = true;
    const answer *a = send_set(C, "plain");
    advance(STALL_MS);
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = false;
    CHECK(!await(a)->err && finds(B, "plain", "new"));
    teardown();
}

static void a_set_ends_without_a_majority(void) {
    begin();
    park_all_to(C, DKV_MSG_APPLY_REPLY, true);
    const answer *a = send_set(C, "plain");
    flow();
    kill(B);
    kill(H);
    advance(DKV_REDIS_TIMEOUT_MS);
    CHECK(a->times && a->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

static void a_del_of_a_plain_value_has_an_outcome_after_a_stall(void) {
    for (unsigned hops = 0, is_done = 0; !is_done; hops++) {
        begin();
        CHECK(!await(send_set(C, "plain"))->err);
        hold_all();
        const answer *a = send_with(C, "DEL plain", like_redis(DKV_OP_COMMAND));
        flow();
        for (unsigned i = 0; i < hops; i++) hop();
        is_done = a->times;
        stall(C, NULL);
        CHECK(await(a)->outcome == DKV_OUTCOME_NOT_APPLIED || number(a) == 1);
        CHECK(finds(B, "plain", "new") == (a->err != 0));
        teardown();
    }
}

/* They share attempts, so several doubts seal the same decision after it has expired. */
static void many_transactions_have_outcomes_after_a_stall(void) {
    const answer *all[6];
    int64_t sum = 0;
    begin_at_home();
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    for (int i = 0; i < 6; i++) all[i] = send_with(C, TRANSFER, like_redis(DKV_OP_TRANSACTION));
    ADVANCE_UNTIL(n_parked == 6);
    stall(C, NULL);
    for (int i = 0; i < 6; i++) sum += number(all[i]);
    CHECK(sum == 2 + 3 + 4 + 5 + 6 + 7);
    teardown();
}

static void a_doubt_outlasts_disks_that_stand_still(void) {
    begin_at_home();
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = true;
    const answer *a = send_with(C, "INCR x", like_redis(DKV_OP_COMMAND));
    advance(STALL_MS);
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = false;
    CHECK(number(a) == 2 && finds(B, "x", "2"));
    teardown();
}

/* The seal of `x` waits at B, while C runs another command. */
static void a_doubt_keeps_its_lane(void) {
    begin_at_home();
    const answer *a = run_unheard(DKV_OP_COMMAND, "INCR x");
    park(C, B, DKV_MSG_FORWARD, true);
    kill(H);
    advance(20);
    CHECK(!a->times);
    park(C, B, DKV_MSG_FORWARD, false);
    CHECK(number(command(C, "INCR other")) == 1 && !a->times);
    go_on();
    CHECK(number(a) == 2);
    teardown();
}

static void nothing_is_repeated_for_a_client_that_has_gone(void) {
    begin_at_home();
    hold_all();
    const answer *a = send_with(C, "INCR x", like_redis(DKV_OP_COMMAND));
    answers[n_asked].is_unwanted = true;
    stall(C, NULL);
    CHECK(await(a)->err && finds(B, "x", "1"));
    teardown();
}

static void a_doubt_ends_without_a_majority(void) {
    begin_at_home();
    const answer *a = run_unheard(DKV_OP_COMMAND, "INCR x");
    kill(B);
    kill(H);
    advance(DKV_REDIS_TIMEOUT_MS);
    CHECK(a->times && a->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

/* ---- long answers ---- */

static void an_answer_of_one_mib_outlives_its_coordinator(void) {
    for (int i = 0; i < 2; i++) {
        begin_at_home();
        const answer *a = i ? run_unheard(DKV_OP_TRANSACTION, "GETDEL long; INCR x")
                            : run_unheard(DKV_OP_COMMAND, "GETDEL long");
        kill(H);
        CHECK(!await(a)->err && a->len > DKV_VALUE_MAX);
        teardown();
    }
}

/* The answer is too long for a receipt, or for a commit that also has a long value. */
static void a_write_that_fits_no_receipt_is_left_to_its_entry_node(void) {
    static const char *const texts[] = {"GETRANGE long 0 500000; GETDEL long; INCR x",
                                        "GETDEL long; SETRANGE y 1000000 a; INCR x"};
    for (int i = 0; i < 2; i++) {
        begin_at_home();
        const answer *a =
            send_with(C, "GETRANGE long 0 500000; GETDEL long", like_redis(DKV_OP_COMMAND));
        CHECK(await(a)->reason == DKV_REASON_TOO_LARGE);
        a = i ? send_with(C, texts[i], like_redis(DKV_OP_TRANSACTION))
              : run_unheard(DKV_OP_TRANSACTION, texts[i]);
        if (!i) kill(H);
        CHECK(!await(a)->err && a->len > DKV_VALUE_MAX && finds(B, "x", "2"));
        teardown();
    }
}

/* ---- the limits of a journal ---- */

/* Round n builds on round n - 1. */
static void add_round(dkv_journal *journal, int64_t at_ns, dkv_hlc n, dkv_version ticket) {
    dkv_buf list = {0};
    if (ticket.hlc) CHECK(!dkv_receipt_add(&list, ticket, &(dkv_reply){0}));
    dkv_terms terms = {DKV_TERMS_ROUND, {n - 1, 1}, .receipts = dkv_buf_slice(&list)};
    dkv_journal_add(journal, at_ns, 7, (dkv_version){n, 1}, &terms);
    dkv_buf_free(&list);
}

static dkv_traced trace_from(const dkv_journal *journal, dkv_hlc n, dkv_version ticket) {
    return dkv_journal_trace(journal, &(dkv_trace_body){7, ticket, .from = {n, 1}}).traced;
}

static void a_journal_keeps_a_million_rounds_for_two_minutes(void) {
    dkv_journal journal = {0};
    const dkv_version ticket = {1, 1}, none = {0};
    dkv_hlc n = 1;
    add_round(&journal, 0, n, ticket);
    while (n < DKV_JOURNAL_ROUNDS) add_round(&journal, 0, ++n, none);
    CHECK(trace_from(&journal, n, ticket) == DKV_TRACED_FOUND);
    CHECK(trace_from(&journal, n, (dkv_version){2, 1}) == DKV_TRACED_ABSENT);
    add_round(&journal, 0, ++n, none);
    CHECK(trace_from(&journal, n, ticket) == DKV_TRACED_GAP && !journal.of_others.bytes);
    add_round(&journal, dkv_ns_of_ms(DKV_JOURNAL_MS), ++n, none);
    CHECK(journal.next - journal.first == 2);
    dkv_journal_free(&journal);
}

static void a_lane_keeps_its_latest_ticket_in_any_order_of_arrival(void) {
    for (unsigned first = 0; first < 2; first++) {
        dkv_journal journal = {0};
        dkv_lanes lanes = {0};
        uint32_t lane = 0;
        dkv_version tickets[2];
        for (unsigned i = 0; i < 2; i++)
            tickets[i] = dkv_lanes_ticket(&lanes, &lane, (dkv_version){10 + i, 1});
        add_round(&journal, 0, 1, tickets[first]);
        add_round(&journal, 0, 2, tickets[!first]);
        CHECK(trace_from(&journal, 2, tickets[0]) == DKV_TRACED_GAP);
        CHECK(trace_from(&journal, 2, tickets[1]) == DKV_TRACED_FOUND);
        dkv_version set_back = dkv_lanes_ticket(&lanes, &lane, (dkv_version){5, 1});
        add_round(&journal, 0, 3, set_back);
        CHECK(trace_from(&journal, 3, set_back) == DKV_TRACED_FOUND);
        dkv_journal_free(&journal);
        dkv_lanes_free(&lanes);
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_query_is_answered_after_a_stall),
    CHECK_TEST(a_pop_that_may_park_is_answered_after_a_stall),
    CHECK_TEST(a_wait_for_a_restart_outlasts_a_stall),
    CHECK_TEST(a_wait_for_an_eviction_outlasts_a_stall),
    CHECK_TEST(a_request_waits_for_a_busy_node_until_its_deadline),
    CHECK_TEST(a_receipt_outlasts_the_traffic_during_a_stall),
    CHECK_TEST(a_command_has_an_outcome_after_a_stall),
    CHECK_TEST(a_transaction_has_an_outcome_after_a_stall),
    CHECK_TEST(an_attempt_without_a_decision_is_aborted_after_its_fence),
    CHECK_TEST(a_set_reads_the_confirmations_that_came_during_a_stall),
    CHECK_TEST(a_set_outlasts_a_stall_that_breaks_its_links),
    CHECK_TEST(a_stalled_set_replaces_no_later_write),
    CHECK_SLOW_TEST(a_set_has_an_outcome_although_its_key_was_busy_during_a_stall),
    CHECK_TEST(a_stalled_set_wins_against_an_earlier_write_from_a_fast_clock),
    CHECK_TEST(a_forwarded_set_has_an_outcome_after_a_stall),
    CHECK_TEST(a_set_outlasts_disks_that_stand_still),
    CHECK_TEST(a_set_ends_without_a_majority),
    CHECK_TEST(a_del_of_a_plain_value_has_an_outcome_after_a_stall),
    CHECK_TEST(many_transactions_have_outcomes_after_a_stall),
    CHECK_TEST(a_doubt_outlasts_disks_that_stand_still),
    CHECK_TEST(a_doubt_keeps_its_lane),
    CHECK_TEST(a_change_of_settings_is_answered_by_its_deadline),
    CHECK_TEST(nothing_is_repeated_for_a_client_that_has_gone),
    CHECK_TEST(a_doubt_ends_without_a_majority),
    CHECK_TEST(an_answer_of_one_mib_outlives_its_coordinator),
    CHECK_TEST(a_write_that_fits_no_receipt_is_left_to_its_entry_node),
    CHECK_TEST(a_journal_keeps_a_million_rounds_for_two_minutes),
    CHECK_TEST(a_lane_keeps_its_latest_ticket_in_any_order_of_arrival),
};

CHECK_MAIN(tests)
