/* Which unknown outcomes and refusals the check of campaigns accepts, in cases that campaigns
 * rarely meet. */
#include "campaign/checks/events.h"
#include "campaign/checks/outcomes.h"
#include "checked_world.h"
#include "model/notification.h"

/* ---- causes of unknown outcomes (csrc/simulator/campaign/checks/outcomes.h) ---- */

#define BUDGET_MS 5 /* of a request without failures and pages, with the options below */

static dkv_outcomes outcomes;
static dkv_sim_op *followed; /* to the check, it seems to be in flight */

static void look_for(int64_t ns, int64_t slice_ns) {
    for (; ns > 0; ns -= slice_ns) {
        dkv_violation violation;
        CHECK(dkv_world_run_for(world, slice_ns) == DKV_OK);
        if (followed) followed->answered_ns = -1;
        expect(dkv_check_running(judge, world, &violation), &violation);
        expect(dkv_outcomes_check(&outcomes, judge, world, &violation), &violation);
    }
}

static void begin_to_look(void) {
    dkv_world_options options = {.disk_max_us = 100};
    options.timing = dkv_timing_or_default(options.timing);
    dkv_outcomes_init(&outcomes, &options, false);
    followed = NULL;
    look_for(2000 * MS, 50 * MS); /* earlier failures count no more */
}

/* Lets the check follow this request to node `via`, until that has answered. */
static void follow(uint16_t via, dkv_request request) {
    begin_to_look();
    uint64_t number;
    CHECK(dkv_world_submit(world, 1, via, &request, &number) == DKV_OK);
    followed = (dkv_sim_op *)dkv_world_op(world, number);
    while (!followed->result_attempt) look_for(1, MS / 10);
    CHECK(followed->result.err == DKV_OK);
}

/* Changes the recorded answer, as if the request had met its deadline now. Returns whether the
 * check accepts that. */
static bool may_end_unknown(void) {
    followed->answered_ns = dkv_world_now(world);
    followed->request.timeout_ms = (uint32_t)((followed->answered_ns - followed->invoked_ns) / MS);
    CHECK(followed->request.timeout_ms > BUDGET_MS);
    followed->result.outcome = DKV_OUTCOME_UNKNOWN;
    dkv_violation violation;
    bool may = dkv_outcomes_check(&outcomes, judge, world, &violation);
    CHECK(may || violation.rule == DKV_RULE_NEEDLESS_UNKNOWN);
    CHECK(!dkv_check_excuses(judge).excused[DKV_EXCUSE_SLOW_OUTCOME]);
    dkv_outcomes_free(&outcomes);
    discard();
    return may;
}

/* Makes ACCOUNT a list of some hundred pages, which are in no cache. */
static void store_long_list(void) {
    static const uint8_t item[300];
    static dkv_slice args[1000];
    dkv_buf list = {0};
    args[0] = dkv_slice_of("RPUSH");
    args[1] = dkv_slice_of(ACCOUNT);
    for (size_t i = 2; i < 1000; i++) args[i] = (dkv_slice){item, sizeof item};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 1000}) == DKV_OK);
    dkv_request request = {.op = DKV_OP_COMMAND, .key = args[1], .commands = dkv_buf_slice(&list)};
    CHECK(run_for_client_0(request)->err == DKV_OK);
    dkv_buf_free(&list);
    CHECK(dkv_world_stop(world, 0) == DKV_OK && dkv_world_start(world, 0) == DKV_OK);
    advance(5000);
}

/* A transaction searches the whole list, and waits `idle_ms` more. */
static bool may_time_out_with_pages(unsigned idle_ms) {
    begin(1, 0, 1);
    store_long_list();
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("LPOS"), dkv_slice_of(ACCOUNT), dkv_slice_of("x")};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 3}) == DKV_OK);
    follow(0, (dkv_request){
                  .op = DKV_OP_TRANSACTION, .key = args[1], .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    look_for(idle_ms * MS, MS);
    return may_end_unknown();
}

static void a_request_has_the_time_to_load_its_pages_and_no_more(void) {
    CHECK(may_time_out_with_pages(0));
    CHECK(!may_time_out_with_pages(2 * BUDGET_MS));
}

static bool may_transaction_time_out(uint16_t n_nodes, unsigned after_ms) {
    begin(n_nodes, 0, 3);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("GET"), dkv_slice_of(ACCOUNT)};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    follow(0, (dkv_request){
                  .op = DKV_OP_TRANSACTION, .key = args[1], .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    look_for(followed->invoked_ns + after_ms * MS - dkv_world_now(world), MS / 10);
    return may_end_unknown();
}

static void a_transaction_has_more_time_with_more_nodes_than_copies(void) {
    CHECK(may_transaction_time_out(5, 2 * BUDGET_MS - 1));
    CHECK(!may_transaction_time_out(5, 2 * BUDGET_MS + 1));
    CHECK(!may_transaction_time_out(3, 2 * BUDGET_MS - 1));
}

/* An only node without a cache serves a transaction, and perhaps the gets of another client. */
static bool may_time_out_behind_reads(bool has_reads, unsigned after_ms) {
    begin(1, 0, 1);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of(ACCOUNT)};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    follow(0, (dkv_request){
                  .op = DKV_OP_TRANSACTION, .key = args[1], .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    uint64_t number = dkv_world_ops(world) - 1;
    while (dkv_world_now(world) < followed->invoked_ns + after_ms * MS) {
        for (unsigned i = 0; has_reads && i < 8; i++)
            submit(0, (dkv_request){.op = DKV_OP_GET, .key = dkv_slice_of("key0")});
        followed = (dkv_sim_op *)dkv_world_op(world, number); /* it may have moved */
        look_for(1, MS / 10);
    }
    return may_end_unknown();
}

static void a_transaction_has_the_time_for_one_real_read_in_each_step(void) {
    CHECK(may_time_out_behind_reads(true, BUDGET_MS + 2));
    CHECK(!may_time_out_behind_reads(false, BUDGET_MS + 2));
    CHECK(!may_time_out_behind_reads(true, 2 * BUDGET_MS + 1));
}

/* An increment takes four seconds, which is too long for one failure. Meanwhile the link between
 * two nodes fails twice, or one node if they are the same. Places 0 to 2 are those of the key's
 * replicas, and 3 and 4 those of other nodes. */
static bool may_time_out_after_relapse(unsigned first, unsigned second) {
    begin(5, 0, 3);
    dkv_request request = increment_by_one;
    request.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
    uint16_t nodes[5], n = 3;
    uint64_t token = dkv_request_hash(&request).token;
    memcpy(nodes, dkv_ring_replicas(dkv_world_ring(world), token), n * sizeof *nodes);
    for (uint16_t i = 0; i < 5; i++) {
        if (i != nodes[0] && i != nodes[1] && i != nodes[2]) nodes[n++] = i;
    }
    CHECK(run_for_client_0(request)->err == DKV_OK);
    follow(nodes[0], request);
    uint16_t a = nodes[first], b = nodes[second];
    for (unsigned i = 0; i < 2; i++) {
        if (a == b) dkv_world_pause(world, a);
        if (a != b) dkv_world_cut(world, a, b);
        look_for(100 * MS, 50 * MS);
        dkv_world_resume(world, a);
        dkv_world_heal(world);
        look_for(1900 * MS, 50 * MS);
    }
    return may_end_unknown();
}

static void only_a_request_that_needs_a_node_or_link_has_time_for_its_relapse(void) {
    CHECK(may_time_out_after_relapse(1, 1));
    CHECK(may_time_out_after_relapse(0, 2));
    CHECK(!may_time_out_after_relapse(3, 3));
    CHECK(!may_time_out_after_relapse(0, 4));
}

/* A transaction is refused after so many percent of a timeout that is too short for a failover. */
static bool may_be_given_up(unsigned percent, bool has_failure) {
    begin(3, 0, 3);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("GET"), dkv_slice_of(ACCOUNT)};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    dkv_request request = {.op = DKV_OP_TRANSACTION, .timeout_ms = 1600, .key = args[1]};
    request.commands = dkv_buf_slice(&list);
    follow(0, request);
    dkv_buf_free(&list);
    if (has_failure) dkv_world_kill(world, 1);
    look_for(16 * MS * percent, MS);
    followed->answered_ns = dkv_world_now(world);
    followed->result.err = DKV_ERR_DEADLINE;
    followed->result.outcome = DKV_OUTCOME_NOT_APPLIED;
    followed->result.detail = strdup("a transaction had locked the key");
    outcomes.cut_heavy_ns = followed->invoked_ns; /* but no store has a lock */
    outcomes.forbids_errors = true;
    bool may = dkv_outcomes_check(&outcomes, judge, world, &(dkv_violation){0});
    dkv_outcomes_free(&outcomes);
    discard();
    return may;
}

static void a_transaction_may_time_out_in_the_last_quarter_of_its_time(void) {
    CHECK(may_be_given_up(75, true));
    CHECK(!may_be_given_up(55, true));
    CHECK(!may_be_given_up(75, false));
}

/* ---- puts at ALL ---- */

static uint16_t owner_of(const char *key) {
    return dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, dkv_slice_of(key)).token)[0];
}

static uint64_t send_put(uint16_t via, const char *key, size_t value_bytes) {
    static uint8_t value[DKV_VALUE_MAX];
    uint64_t number = dkv_world_ops(world);
    dkv_request put = {.op = DKV_OP_PUT,
                       .level = DKV_LEVEL_ALL,
                       .key = dkv_slice_of(key),
                       .value = {value, value_bytes}};
    dkv_put_le64(value, number);
    CHECK(dkv_world_submit(world, 1 + (uint32_t)number, via, &put, &number) == DKV_OK);
    return number;
}

/* Whether the check accepts an unknown outcome of this put, whose node blames a failure. */
static bool may_put_be_unknown(uint64_t number) {
    dkv_sim_result *result = (dkv_sim_result *)&dkv_world_op(world, number)->result;
    if (!result->err) result->detail = strdup("a node has failed or stopped answering");
    result->outcome = DKV_OUTCOME_UNKNOWN;
    dkv_violation violation;
    bool may = dkv_outcomes_check(&outcomes, judge, world, &violation);
    CHECK(may || violation.rule == DKV_RULE_NEEDLESS_UNKNOWN);
    dkv_outcomes_free(&outcomes);
    discard();
    return may;
}

/* A key's only replica reboots. It has no reason to contact all nodes, so some keep their links. */
static void a_reboot_excuses_only_the_put_that_finds_the_stale_link(void) {
    for (int is_first = 0; is_first < 2; is_first++) {
        begin(8, 0, 1);
        begin_to_look();
        uint16_t via, owner = owner_of("a");
        for (via = 0; via < 8; via++) CHECK(await(send_put(via, "a", 8)) == DKV_OK);
        look_for(3000 * MS, 50 * MS);
        dkv_world_power_cut(world, owner);
        look_for(50 * MS, 50 * MS);
        CHECK(dkv_world_start(world, owner) == DKV_OK);
        look_for(3000 * MS, 50 * MS);
        uint64_t number;
        do {
            CHECK(via > 0);
            number = send_put(--via, "a", 8);
        } while (await(number) == DKV_OK);
        if (!is_first) {
            look_for(2000 * MS, 50 * MS);
            number = send_put(via, "a", 8);
            CHECK(await(number) == DKV_OK);
        }
        CHECK(may_put_be_unknown(number) == is_first);
    }
}

/* A put through node 0 reaches node 1 while that still has to sync an earlier one. */
static uint64_t put_behind_another(size_t earlier_bytes, size_t value_bytes) {
    unsynced_max_bytes = 65536;
    begin(2, 0, 2);
    unsynced_max_bytes = 0;
    CHECK(await(send_put(0, "a", 8)) == DKV_OK && await(send_put(1, "a", 8)) == DKV_OK);
    begin_to_look();
    dkv_world_cut(world, 1, 0);
    dkv_world_slow_disk(world, 1, 0, 10 * earlier_bytes);
    send_put(1, "b", earlier_bytes);
    CHECK(dkv_world_run_for(world, 5 * MS) == DKV_OK);
    uint64_t number = send_put(0, "a", value_bytes);
    CHECK(dkv_world_run_for(world, 5 * MS) == DKV_OK);
    dkv_world_slow_disk(world, 1, 0, 0);
    dkv_world_heal(world);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK); /* the check has seen no fault */
    return number;
}

static void a_replica_that_is_not_behind_takes_any_size(void) {
    uint64_t number = put_behind_another(500, DKV_VALUE_MAX);
    CHECK(await(number) == DKV_OK);
    dkv_outcomes_free(&outcomes);
    end();
}

static void a_full_queue_excuses_a_put_only_if_the_disk_is_far_behind(void) {
    uint64_t number = put_behind_another(750000, 8);
    CHECK(await(number) == DKV_ERR_BUSY && may_put_be_unknown(number));
    number = put_behind_another(100000, 8);
    CHECK(await(number) == DKV_OK && !may_put_be_unknown(number));
}

/* ---- races ---- */

#define NO_EXCUSE DKV_EXCUSES

static const dkv_request plain_set = {
    .op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .local.wait_ms = 4000, .local.waits_long = true};

static bool has_started, lacks_link; /* the entry node of the next race */

/* The request meets `n_puts` ordinary writes, and then `n_killed` other replicas die. Returns the
 * excuse that the check has for an unknown outcome, long before the deadline. */
static dkv_excuse excuse_for_race(dkv_request request, unsigned n_puts, uint16_t n_killed) {
    begin(3, 0, 3);
    dkv_request put = {
        .op = DKV_OP_PUT, .key = dkv_slice_of(DKV_UPDATES_PREFIX "0"), .value = dkv_slice_of("1")};
    request.key = put.key;
    CHECK(run_for_client_0(put)->err == DKV_OK);
    follow(0, request);
    uint64_t number = dkv_world_ops(world) - 1;
    for (unsigned i = 0; i < n_puts; i++) CHECK(run_for_client_0(put)->err == DKV_OK);
    followed = (dkv_sim_op *)dkv_world_op(world, number); /* it may have moved */
    for (uint16_t node = 1; node <= n_killed; node++) dkv_world_kill(world, node);
    if (has_started) outcomes.starting_ns[0] = followed->invoked_ns - 700 * MS;
    if (lacks_link) dkv_world_cut(world, 0, 2);
    look_for(MS, MS);
    followed->answered_ns = dkv_world_now(world);
    followed->result.outcome = DKV_OUTCOME_UNKNOWN;
    dkv_violation violation;
    bool is_accepted = dkv_outcomes_check(&outcomes, judge, world, &violation);
    dkv_excuse found = 0;
    while (found < NO_EXCUSE && !judge->of_outcomes.excused[found]) found++;
    CHECK(is_accepted == (found != NO_EXCUSE));
    dkv_outcomes_free(&outcomes);
    discard();
    return found;
}

static void a_race_is_an_excuse_only_with_a_third_request_and_a_failure(void) {
    for (int is_set = 0; is_set < 2; is_set++) {
        dkv_request request = is_set ? plain_set : increment_by_one;
        CHECK(excuse_for_race(request, 0, 1) == NO_EXCUSE);
        CHECK(excuse_for_race(request, 1, 1) == NO_EXCUSE);
        CHECK(excuse_for_race(request, 2, 0) == NO_EXCUSE);
        CHECK(excuse_for_race(request, 2, 1) == DKV_EXCUSE_RACE_OF_THREE);
        CHECK(excuse_for_race(request, 0, 2) == DKV_EXCUSE_SECOND_FAILURE);
    }
}

static void a_restart_and_a_broken_link_of_the_entry_node_are_two_failures(void) {
    for (int faults = 3; faults >= 0; faults--) {
        has_started = faults & 1;
        lacks_link = faults & 2;
        CHECK(excuse_for_race(increment_by_one, 0, 0) == NO_EXCUSE);
        CHECK(excuse_for_race(increment_by_one, 1, 0) ==
              (faults == 3 ? DKV_EXCUSE_SECOND_FAILURE : NO_EXCUSE));
    }
}

/* With the bug DOUBT_UPDATES, the search for an order gives up. The check must not accept that. */
static void many_increments_have_an_order(void) {
    begin(3, 0, 3);
    dkv_request request = {
        .op = DKV_OP_INCREMENT, .key = dkv_slice_of(DKV_UPDATES_PREFIX "0"), .timeout_ms = 5000};
    for (request.by = -80; request.by < 0; request.by += 2) run_for_client_0(request);
    request.level = DKV_LEVEL_ALL;
    CHECK(run_for_client_0(request)->err == DKV_OK);
    end();
}

/* ---- versions in the answers to questions ---- */

typedef enum named_by { BY_QUESTION, BY_QUESTION_AND_RECORD, BY_COORDINATOR } named_by;

/* A client chooses a version below that of a confirmed put, as it does if another clock is ahead.
 * Its node hangs, and no other one can tell the outcome. Returns whether the check accepts that. */
static bool may_name_older_version(named_by by) {
    begin(3, 0, 3);
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .key = dkv_slice_of("key0")};
    put.last_seen = run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_QUORUM)->version; /* gets a loan */
    put.last_seen.hlc += dkv_hlc_of_ms(400);
    put.value = dkv_slice_of("2");
    uint64_t number;
    CHECK(dkv_world_submit(world, 1, 0, &put, &number) == DKV_OK && await(number) == DKV_OK);
    advance(50);
    put = (dkv_request){
        .op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .timeout_ms = 600, .key = put.key};
    put.value = dkv_slice_of("3");
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &put, &number) == DKV_OK);
    const dkv_sim_op *op = dkv_world_op(world, number);
    dkv_world_pause(world, op->targets[0]);
    dkv_world_cut(world, op->targets[1], op->targets[2]);
    dkv_world_cut(world, op->targets[2], op->targets[1]);
    CHECK(await(number) != DKV_OK && op->result.outcome == DKV_OUTCOME_UNKNOWN);
    dkv_version named = dkv_check_version(world, number);
    CHECK(named.hlc && !dkv_version_cmp(named, op->tries.version));
    if (by == BY_QUESTION_AND_RECORD) {
        dkv_record record = {.kind = DKV_KIND_VALUE, .version = named, .key = put.key};
        record.value = put.value;
        dkv_check_on_record(judge, &record);
    }
    for (uint64_t a = op->last_attempt; a && by == BY_COORDINATOR;) {
        dkv_sim_attempt *attempt = (dkv_sim_attempt *)dkv_world_attempt(world, a);
        attempt->request.is_repeated = false;
        a = attempt->previous;
    }
    dkv_violation violation;
    bool may = dkv_check_history(judge, world, &violation);
    if (!may && violation.rule != DKV_RULE_WRITE_ORDER) expect(false, &violation);
    discard();
    return may;
}

static void only_a_version_that_no_node_has_used_may_be_older_than_a_confirmed_one(void) {
    CHECK(may_name_older_version(BY_QUESTION));
    CHECK(!may_name_older_version(BY_QUESTION_AND_RECORD));
    CHECK(!may_name_older_version(BY_COORDINATOR));
}

/* ---- links of a node that is catching up ---- */

static void watch_failures(dkv_failures *failures, unsigned ms) {
    for (unsigned passed = 0; passed < ms; passed += 10) {
        CHECK(dkv_world_run_for(world, 10 * MS) == DKV_OK);
        dkv_failures_look(failures, world);
    }
}

/* Node 0 has a new disk, and cannot get in sync without node 2. Its link to node 1 works for
 * `up_ms`, and then delays make it seem dead. Returns whether that counts as the link's failure. */
static bool counts_delayed_link(bool has_delays, unsigned up_ms, bool is_paused) {
    dkv_failures failures = {.has_delays = has_delays, .silence_ns = 1500 * MS};
    begin(3, 0, 3);
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    advance(100); /* a handshake that the power cut interrupts would have to time out */
    die(0);
    dkv_world_kill(world, 2);
    watch_failures(&failures, 100);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    watch_failures(&failures, up_ms);
    CHECK(!failures.link_ns[0][1]);
    if (is_paused) dkv_world_pause(world, 0);
    dkv_world_set_net(world,
                      &(dkv_net_options){.latency = {.low_us = 9000000, .high_us = 9000000}});
    watch_failures(&failures, 3000);
    dkv_world_resume(world, 0);
    watch_failures(&failures, 3000);
    CHECK(dkv_node_reach(dkv_world_node(world, 0), 1) == DKV_REACH_DOWN);
    CHECK(failures.node_ns[0] == dkv_world_now(world));
    discard();
    return failures.link_ns[0][1] > 0;
}

static void a_recovering_node_can_lose_a_working_link_to_delays(void) {
    CHECK(counts_delayed_link(true, 1000, false));
    CHECK(!counts_delayed_link(false, 1000, false));
    CHECK(!counts_delayed_link(true, 0, false));
    CHECK(!counts_delayed_link(true, 1000, true));
}

/* ---- tombstones of refused deletes ---- */

/* The check sees the tombstone of a conditional delete on node 0, and on `n_others` more. Then the
 * recorded answer is changed to `err`, as if a later round had won. `is_late`: it comes after the
 * check has seen the tombstone. Returns whether the check accepts the tombstone. */
static bool may_be_refused(unsigned n_others, int err, bool is_late) {
    begin(3, 0, 3);
    dkv_request request = {.op = DKV_OP_PUT, .key = dkv_slice_of(DKV_UPDATES_PREFIX "0")};
    request.value = dkv_slice_of("1");
    dkv_version version = run_for_client_0(request)->version;
    request = (dkv_request){.op = DKV_OP_DELETE,
                            .key = request.key,
                            .condition = DKV_IF_VERSION,
                            .if_version = version};
    dkv_sim_result *result = (dkv_sim_result *)run_for_client_0(request);
    CHECK(result->err == DKV_OK);
    version = result->version;
    CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    for (uint16_t node = 2; node > n_others; node--) dkv_world_kill(world, node);
    advance(50);
    result->err = err;
    result->outcome = DKV_OUTCOME_NOT_APPLIED;
    result->version.hlc += dkv_hlc_of_ms(1);
    key_facts *key = dkv_map_get(&judge->keys, dkv_request_hash(&request).token);
    dkv_sim_op *op = (dkv_sim_op *)dkv_world_op(world, key->ops.at[key->ops.n - 1]);
    if (is_late) op->answered_ns = dkv_world_now(world);
    dkv_violation violation;
    bool may = dkv_check_tombstone(judge, world, key, dkv_check_seen(judge, version), &violation);
    CHECK(may || violation.rule == DKV_RULE_FALSE_DELETION);
    discard();
    return may;
}

static void a_refused_delete_explains_only_a_tombstone_that_no_majority_had(void) {
    CHECK(may_be_refused(0, DKV_ERR_CONDITION, false));
    CHECK(!may_be_refused(1, DKV_ERR_CONDITION, false));
    CHECK(may_be_refused(0, DKV_ERR_UNAVAILABLE, true));
    CHECK(!may_be_refused(0, DKV_ERR_UNAVAILABLE, false));
    CHECK(!may_be_refused(1, DKV_ERR_UNAVAILABLE, true));
}

/* A delete learns 400 ms after its proposal that the key does not exist. Returns whether the check
 * accepts its tombstone, if the value had this time to live. */
static bool may_find_absent(uint64_t ttl_ms) {
    begin(3, 0, 3);
    dkv_request request = {.op = DKV_OP_PUT, .key = dkv_slice_of(DKV_UPDATES_PREFIX "0")};
    request.value = dkv_slice_of("1");
    request.ttl_ms = ttl_ms;
    run_for_client_0(request);
    request = (dkv_request){.op = DKV_OP_DELETE, .key = request.key, .condition = DKV_IF_PRESENT};
    seen_version seen = {.version = run_for_client_0(request)->version,
                         .kind = DKV_KIND_TOMBSTONE,
                         .seen_ns = dkv_world_now(world)};
    advance(400);
    key_facts *key = dkv_map_get(&judge->keys, dkv_request_hash(&request).token);
    dkv_sim_op *op = (dkv_sim_op *)dkv_world_op(world, key->ops.at[key->ops.n - 1]);
    op->result.err = DKV_ERR_CONDITION;
    op->result.outcome = DKV_OUTCOME_NOT_APPLIED;
    op->result.version = (dkv_version){0};
    op->answered_ns = dkv_world_now(world);
    dkv_violation violation;
    bool may = dkv_check_tombstone(judge, world, key, &seen, &violation);
    discard();
    return may;
}

static void a_delete_that_finds_no_key_needs_another_cause_for_that(void) {
    CHECK(may_find_absent(300));
    CHECK(!may_find_absent(60000));
    CHECK(!may_find_absent(0));
}

/* Whether the check accepts a tombstone whose round began so long after an increment's reply. */
static bool may_rival(int64_t later_ms, bool had_majority) {
    begin(3, 0, 3);
    dkv_request request = increment_by_one;
    request.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
    seen_version seen = {.version = run_for_client_0(request)->version,
                         .kind = DKV_KIND_TOMBSTONE,
                         .had_majority = had_majority};
    advance(500);
    key_facts *key = dkv_map_get(&judge->keys, dkv_request_hash(&request).token);
    ((dkv_sim_op *)dkv_world_op(world, key->ops.at[0]))->answered_ns += 200 * MS;
    seen.version.hlc += dkv_hlc_of_ms((uint64_t)(200 + later_ms));
    dkv_violation violation;
    bool may = dkv_check_tombstone(judge, world, key, &seen, &violation);
    discard();
    return may;
}

static void only_a_round_that_overlaps_an_update_and_loses_may_miss_it(void) {
    CHECK(may_rival(-100, false));
    CHECK(!may_rival(-100, true));
    CHECK(!may_rival(100, false));
}

/* ---- events of scripts ---- */

/* Whether the check accepts so many events `lpop` from one call whose outcome is still open. */
static bool may_announce_pops(const char *name, unsigned n) {
    begin(1, 0, 1);
    dkv_buf list = {0};
    dkv_slice key = dkv_slice_of("list");
    dkv_slice args[] = {dkv_slice_of(name), dkv_slice_of("source"), dkv_slice_of("1"), key};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 4}) == DKV_OK);
    submit(0, (dkv_request){.op = DKV_OP_COMMAND, .key = key, .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    dkv_notifications heard = {.wanted = dkv_notification_class(DKV_NOTIFY_LPOP)};
    while (n--) dkv_notifications_add(&heard, (dkv_notification){DKV_NOTIFY_LPOP, .key = key});
    dkv_events events = {0};
    dkv_events_hear(&events, dkv_buf_slice(&heard.list));
    dkv_violation violation;
    bool may = dkv_events_check(&events, world, 0, &(uint64_t){0}, &violation);
    dkv_events_free(&events);
    dkv_buf_free(&heard.list);
    discard();
    return may;
}

static void a_script_explains_one_event_however_it_is_called(void) {
    CHECK(may_announce_pops("EVAL", 1) && may_announce_pops("eval", 1));
    CHECK(!may_announce_pops("eval", 2) && !may_announce_pops("eval_ro", 1));
}

static const check_test tests[] = {
    CHECK_TEST(a_script_explains_one_event_however_it_is_called),
    CHECK_TEST(a_race_is_an_excuse_only_with_a_third_request_and_a_failure),
    CHECK_TEST(a_restart_and_a_broken_link_of_the_entry_node_are_two_failures),
    CHECK_TEST(a_transaction_may_time_out_in_the_last_quarter_of_its_time),
    CHECK_TEST(a_reboot_excuses_only_the_put_that_finds_the_stale_link),
    CHECK_TEST(a_replica_that_is_not_behind_takes_any_size),
    CHECK_TEST(a_full_queue_excuses_a_put_only_if_the_disk_is_far_behind),
    CHECK_TEST(many_increments_have_an_order),
    CHECK_TEST(only_a_round_that_overlaps_an_update_and_loses_may_miss_it),
    CHECK_TEST(a_request_has_the_time_to_load_its_pages_and_no_more),
    CHECK_TEST(a_transaction_has_more_time_with_more_nodes_than_copies),
    CHECK_TEST(a_transaction_has_the_time_for_one_real_read_in_each_step),
    CHECK_TEST(only_a_version_that_no_node_has_used_may_be_older_than_a_confirmed_one),
    CHECK_TEST(only_a_request_that_needs_a_node_or_link_has_time_for_its_relapse),
    CHECK_TEST(a_recovering_node_can_lose_a_working_link_to_delays),
    CHECK_TEST(a_refused_delete_explains_only_a_tombstone_that_no_majority_had),
    CHECK_TEST(a_delete_that_finds_no_key_needs_another_cause_for_that),
};

CHECK_MAIN(tests)
