/* Cases that campaigns rarely meet. The nodes must get them right, and so must the check of
 * campaigns (csrc/simulator/campaign/checks/check.h). */
#include "campaign/checks/check_state.h"
#include "checked_world.h"
#include "coordinator/request/meeting.h"
#include "heal/heal.h"
#include "node/internal.h"
#include "store/store_impl.h"

#define NODES 6
#define KEYS_TRIED 12
#define HOUR_MS 3600000
#define TTL_MS 600000u /* longer than any test */

/* Runs a request for the key of run_op(op, 0, ...), by a client that has written nothing yet. */
static const dkv_sim_result *run_request(int via, dkv_request request) {
    uint64_t number;
    request.key = dkv_slice_of("key0");
    uint32_t client = 1 + (uint32_t)dkv_world_ops(world);
    CHECK(dkv_world_submit(world, client, via, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

static dkv_store *store_of(uint16_t node) {
    return dkv_node_store(dkv_world_node(world, node));
}

static void put_with_ttl(void) {
    dkv_request put = {.op = DKV_OP_PUT, .value = dkv_slice_of("lock"), .ttl_ms = TTL_MS};
    CHECK(run_request(DKV_SIM_ANY, put)->err == DKV_OK);
}

/* Stores drop an expired value at different moments. During drills, the check learns no keys. */
static void replicas_may_differ_only_in_the_expired_keys_of_a_drill(void) {
    for (int expires = 0; expires < 2; expires++) {
        dkv_request put = {
            .op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .ttl_ms = expires ? 500 : TTL_MS};
        dkv_violation violation;
        uint64_t n_different;
        begin(3, 0, 3);
        CHECK(run_request(DKV_SIM_ANY, put)->err == DKV_OK);
        CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK); /* the stores tidy after 4 s */
        die(0);
        CHECK(dkv_world_start(world, 0) == DKV_OK);
        if (expires) CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
        CHECK(dkv_world_learn_horizons(world, &judge->horizons) == DKV_OK);
        CHECK(dkv_world_differences(world, NULL, NULL, &n_different) == DKV_OK && n_different);
        CHECK(dkv_check_converged(judge, world, &violation) == expires);
        discard();
    }
}

/* The only member cannot find out that its clock has jumped. The check counts the early expiry. */
static void the_only_member_ends_a_key_by_its_fast_clock(void) {
    begin(1, 0, 1);
    put_with_ttl();
    dkv_world_skew(world, 0, HOUR_MS);
    advance(5000);
    CHECK(run_op(DKV_OP_GET, 0, 0, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
    dkv_violation violation;
    expect(dkv_check_history(judge, world, &violation), &violation);
    expect(dkv_check_history(judge, world, &violation), &violation);
    dkv_excuses excuses = dkv_check_excuses(judge); /* one key, however often it is checked */
    CHECK(excuses.cases[DKV_EXCUSE_EARLY_EXPIRY] == 1);
    CHECK(excuses.excused[DKV_EXCUSE_EARLY_EXPIRY] == 1);
    end();
}

/* The key ends early when the clock is right again, although the cluster has two members by then.
 */
static void the_only_member_writes_by_a_slow_clock_before_another_one_joins(void) {
    begin(2, 1, 1);
    dkv_world_skew(world, 0, -HOUR_MS);
    advance(5000);
    put_with_ttl();
    dkv_world_skew(world, 0, 0);
    dkv_cluster_map *map = copy_map();
    add(map, 1);
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    advance(10000);
    CHECK(dkv_world_map(world)->n_members == 2 && dkv_world_map(world)->move == DKV_MOVE_NONE);
    CHECK(run_op(DKV_OP_GET, 0, 0, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
    end();
}

/* A majority decides a read, and stores the value with its ballot. No client's write has this
 * version, but the key expires all the same. */
static void a_round_writes_a_value_with_an_end_again(void) {
    begin(3, 0, 3);
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    CHECK(run_request(0, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ALL})->err == DKV_OK);
    dkv_world_cut(world, 0, 2); /* the link is open, so node 0 does not notice this at once */
    dkv_request put = {
        .op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .value = dkv_slice_of("lock"), .ttl_ms = 8000};
    CHECK(run_request(0, put)->err == DKV_OK);
    dkv_world_pause(world, 0); /* after its death, node 1 would repair node 2 at once */
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM, .condition = DKV_IF_ANY};
    const dkv_sim_result *found = run_request(1, get);
    CHECK(found->err == DKV_OK && dkv_version_is_ballot(found->version));
    dkv_world_kill(world, 0);
    dkv_world_heal(world);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    advance(9000);
    CHECK(run_op(DKV_OP_GET, 0, 0, DKV_LEVEL_QUORUM)->err == DKV_ERR_NOT_FOUND);
    end();
}

/* Removes the key from the store of node 0, as a merge does with an expired value behind the
 * horizon. Returns whether the check accepts that. */
static bool may_drop(const char *key) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    CHECK(dkv_store_forget(store_of(0), token, token, 1) == 1);
    for (uint64_t steps = dkv_world_steps(world, 0); dkv_world_steps(world, 0) == steps;) {
        CHECK(dkv_world_run_for(world, MS) == DKV_OK); /* the check looks only after a step */
    }
    dkv_violation violation;
    if (dkv_check_running(judge, world, &violation)) return true;
    CHECK(violation.rule == DKV_RULE_LOST_WRITE || violation.rule == DKV_RULE_EARLY_HORIZON);
    return false;
}

/* The only replica has restarted, and votes for no version of the last moments. So a round stores
 * the value of the put again, with its ballot. Returns whether the put's answer has this version.
 * No message has it. */
static bool store_again_alone(uint32_t ttl_ms) {
    begin(1, 0, 1);
    advance(50);
    for (unsigned i = 1; i <= 4; i++) { /* the node lends the client versions */
        CHECK(run_op(DKV_OP_PUT, 1, i, DKV_LEVEL_ALL)->err == DKV_OK);
    }
    dkv_request increment = {.op = DKV_OP_INCREMENT, .by = 1};
    increment.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
    CHECK(run_for_client_0(increment)->err == DKV_OK);
    dkv_world_kill(world, 0);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    dkv_world_slow_disk(world, 0, 20000, 0);
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of("key0"), .ttl_ms = ttl_ms};
    put.value = dkv_slice_of("lock");
    dkv_sim_result result = *run_for_client_0(put);
    dkv_store_entry held;
    CHECK(!result.err && !dkv_store_peek(store_of(0), dkv_hash_key(0, put.key), &held));
    CHECK(dkv_version_is_ballot(held.version));
    move_horizon();
    return dkv_version_cmp(held.version, result.version) == 0;
}

static void the_only_replica_may_forget_what_a_round_has_stored_again_if_it_has_expired(void) {
    CHECK(!store_again_alone(1));
    CHECK(may_drop("key0"));
    end();
    store_again_alone(TTL_MS);
    CHECK(!may_drop("key0"));
    discard();
}

/* A put fails on a full disk. Then its only replica starts again, and cannot check its clock. */
static void the_only_replica_may_go_on_below_a_version_that_it_has_not_kept(void) {
    static const uint8_t large[DKV_VALUE_MAX];
    begin(2, 0, 1);
    uint16_t only = run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->holding.nodes[0];
    advance(5000);
    dkv_world_capacity(world, only, dkv_world_disk_bytes(world, only) + 1);
    dkv_request put = {.op = DKV_OP_PUT, .value = {large, sizeof large}};
    dkv_sim_result failed = *run_request(only, put);
    CHECK(failed.outcome == DKV_OUTCOME_UNKNOWN);
    for (uint16_t i = 0; i < 2; i++) dkv_world_kill(world, i);
    dkv_world_capacity(world, only, 0);
    CHECK(dkv_world_start(world, only) == DKV_OK);
    advance(5000);
    put.value = dkv_slice_of("later");
    const dkv_sim_result *later = run_request(only, put);
    CHECK(later->err == DKV_OK && dkv_version_cmp(later->version, failed.version) < 0);
    dkv_sim_result *found = (dkv_sim_result *)run_request(only, (dkv_request){.op = DKV_OP_GET});
    CHECK(dkv_slice_eq(found->value, put.value));
    dkv_violation violation;
    expect(dkv_check_history(judge, world, &violation), &violation);
    found->version = failed.version; /* as if the replica had kept it */
    CHECK(!dkv_check_history(judge, world, &violation) && violation.rule == DKV_RULE_LATE_WRITE);
    discard();
}

/* The replicas refuse the version that the client has chosen. The write is sent again without one,
 * and then joins a round. */
static void a_relayed_put_replaces_a_conditional_write_that_is_far_ahead(void) {
    relays = true;
    setup(NODES, 0, 3);
    relays = false;
    unsigned relayed = 0;
    for (uint16_t i = 0; i < NODES; i++) dkv_world_skew(world, i, HOUR_MS);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    for (unsigned key = 0; key < KEYS_TRIED; key++) {
        char name[16];
        snprintf(name, sizeof name, "key%u", key);
        uint64_t number;
        dkv_request increment = {.op = DKV_OP_INCREMENT, .by = 1, .key = dkv_slice_of(name)};
        CHECK(dkv_world_submit(world, 1, DKV_SIM_ANY, &increment, &number) == DKV_OK);
        CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
        CHECK(dkv_world_op(world, number)->result.err == DKV_OK);
    }
    for (uint16_t i = 0; i < NODES; i++) {
        dkv_world_kill(world, i);
        dkv_world_skew(world, i, 0);
    }
    for (uint16_t i = 0; i < NODES; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    for (unsigned key = 0; key < KEYS_TRIED; key++) {
        /* The answer to a write of another key lends the client versions by the right time. */
        CHECK(run_op(DKV_OP_PUT, KEYS + key, ++last_value, DKV_LEVEL_ALL)->err == DKV_OK);
        written[key] = ++last_value;
        CHECK(run_op(DKV_OP_PUT, key, written[key], DKV_LEVEL_ALL)->err == DKV_OK);
        relayed += dkv_world_op(world, dkv_world_ops(world) - 1)->tries.is_in_doubt;
        check_key(key, DKV_LEVEL_ALL);
    }
    CHECK(relayed > 0);
    dkv_world_del(world);
}

/* ---- relays that issue versions (csrc/core/coordinator/request/relay.h) ---- */

static uint16_t holders[3], relay; /* of the key of run_request, and a node that is none of them */

static const dkv_sim_result *put_via(uint16_t via) {
    static char text[24];
    snprintf(text, sizeof text, "%" PRIu64, written[0] = last_value += 1000);
    return run_request(via, (dkv_request){.op = DKV_OP_PUT,
                                          .value = dkv_slice_of(text),
                                          .local.wait_ms = DKV_TIMEOUT_DEFAULT_MS});
}

/* Returns the origin of the relay's versions. Afterwards all links are open. */
static uint64_t begin_with_relay(void) {
    relays = true;
    begin(NODES, 0, 3);
    relays = false;
    uint64_t token = dkv_hash_key(0, dkv_slice_of("key0")).token;
    memcpy(holders, dkv_ring_replicas(dkv_world_ring(world), token), sizeof holders);
    for (relay = 0; relay == holders[0] || relay == holders[1] || relay == holders[2];) relay++;
    uint64_t of_owner = put_via(holders[0])->version.origin;
    CHECK(put_via(relay)->err == DKV_OK);
    advance(200);
    const dkv_sim_result *result = put_via(relay);
    CHECK(result->err == DKV_OK && result->version.origin != of_owner);
    return result->version.origin;
}

static void a_relay_writes_again_if_its_clock_is_behind(void) {
    uint64_t origin = begin_with_relay();
    dkv_world_skew(world, holders[0], 200);
    CHECK(put_via(holders[0])->err == DKV_OK);
    const dkv_sim_result *result = put_via(relay);
    CHECK(result->err == DKV_OK && result->version.origin == origin);
    check_key(0, DKV_LEVEL_ALL);
    end();
}

static void a_relay_forwards_what_all_replicas_decline(void) {
    uint64_t origin = begin_with_relay();
    CHECK(run_request(holders[0], increment_by_one)->err == DKV_OK);
    advance(200);
    const dkv_sim_result *result = put_via(relay);
    CHECK(result->err == DKV_OK && dkv_version_is_ballot(result->version));
    check_key(0, DKV_LEVEL_ALL);
    advance(11000); /* the ballot is not recent any more */
    for (int i = 0; i < 2; i++) result = put_via(relay);
    CHECK(result->err == DKV_OK && result->version.origin == origin);
    check_key(0, DKV_LEVEL_ALL);
    discard();
}

/* The increment has not reached the third replica yet, so that one takes the record. */
static void a_relay_keeps_a_version_that_one_replica_has_taken(void) {
    uint64_t origin = begin_with_relay();
    /* The home comes first, because any other replica would pass the increment on. */
    uint64_t token = dkv_hash_key(0, dkv_slice_of("key0")).token;
    dkv_homes homes = dkv_homes_at(dkv_world_node(world, relay)->replica, token);
    memcpy(holders, homes.members, sizeof holders);
    CHECK(put_via(holders[0])->err == DKV_OK); /* it opens its links */
    dkv_world_cut(world, holders[0], holders[2]);
    CHECK(run_request(holders[0], increment_by_one)->err == DKV_OK);
    const dkv_sim_result *result = put_via(relay);
    CHECK(result->err == DKV_OK && result->version.origin == origin && result->holding.n == 3);
    dkv_world_kill(world, holders[1]);
    dkv_world_kill(world, holders[2]);
    check_key(0, DKV_LEVEL_ONE);
    discard();
}

/* Shows the check a tombstone for a value that lives, and that nobody has deleted. No message has
 * carried this value, and no client reads the key. */
static void expect_false_deletion(uint64_t later_ms) {
    begin(1, 0, 1);
    put_with_ttl();
    dkv_record tombstone = {.key = dkv_slice_of("key0"), .kind = DKV_KIND_TOMBSTONE};
    tombstone.version = dkv_world_op(world, 0)->result.version;
    tombstone.version.hlc += dkv_hlc_of_ms(later_ms);
    dkv_check_on_message(judge, 0, 0, &(dkv_message){.kind = DKV_MSG_APPLY, .apply = tombstone});
    dkv_violation violation;
    CHECK(!dkv_check_history(judge, world, &violation));
    CHECK(violation.rule == DKV_RULE_FALSE_DELETION);
    discard();
}

static void the_check_believes_no_tombstone_without_a_cause(void) {
    expect_false_deletion(1);
    expect_false_deletion(0); /* stores make such tombstones, but only for expired values */
}

/* A member leaves, so the change begins with writes to the new replicas. A replica has not heard of
 * it, and holds leases from the former replicas only. */
static void a_new_replica_confirms_no_write_behind_a_lease(void) {
    const dkv_request get = {.op = DKV_OP_GET, .failover = true};
    uint16_t list[3];
    begin(4, 0, 3);
    uint64_t token = dkv_hash_key(0, dkv_slice_of("key0")).token;
    memcpy(list, dkv_ring_replicas(dkv_world_ring(world), token), sizeof list);
    uint16_t heir = (uint16_t)(6 - list[0] - list[1] - list[2]);
    CHECK(run_request(heir, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ALL})->err);
    for (int i = 0; i < 8; i++) CHECK(run_request(list[2], get)->err == DKV_ERR_NOT_FOUND);
    CHECK(dkv_world_counts(world).misses_alone > 0);
    for (uint16_t i = 0; i < 4; i++) {
        if (i != list[2]) dkv_world_cut(world, i, list[2]);
    }
    dkv_cluster_map *map = copy_map();
    CHECK(dkv_cluster_map_remove(map, dkv_world_map(world)->members[list[1]].id) == DKV_OK);
    change(heir, map);
    dkv_cluster_map_del(map);
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ONE, .value = dkv_slice_of("new")};
    CHECK(run_request(heir, put)->err == DKV_OK);
    advance(50);
    run_request(list[2], get);
    dkv_world_heal(world);
    end();
}

/* ---- keys with commands ---- */

static void put_account(const char *value) {
    dkv_request put = {
        .op = DKV_OP_PUT, .key = dkv_slice_of(ACCOUNT), .value = dkv_slice_of(value)};
    CHECK(run_for_client_0(put)->err == DKV_OK);
}

static void a_replica_may_forget_a_key_with_commands_only_after_a_deletion(void) {
    begin(3, 0, 3);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    CHECK(run_command("DEL", command)->err == DKV_OK);
    move_horizon();
    dkv_store_entry held;
    CHECK(dkv_store_peek(store_of(0), dkv_hash_key(0, dkv_slice_of(ACCOUNT)), &held));
    CHECK(run_command("INCR", command)->err == DKV_OK);
    move_horizon();
    CHECK(count_excuses(DKV_EXCUSE_FORGOTTEN_UNSEEN) == 0);
    CHECK(!may_drop(ACCOUNT));
    discard();
}

static void the_check_counts_a_key_with_commands_that_the_only_replica_forgets(void) {
    begin(1, 0, 1);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    move_horizon();
    CHECK(count_excuses(DKV_EXCUSE_FORGOTTEN_UNSEEN) == 0);
    CHECK(may_drop(ACCOUNT));
    CHECK(count_excuses(DKV_EXCUSE_FORGOTTEN_UNSEEN) == 1);
    discard();
}

static void the_check_counts_a_tombstone_that_only_a_command_explains(void) {
    begin(3, 0, 3);
    put_account("1");
    CHECK(!run_for_client_0((dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of(ACCOUNT)})->err);
    CHECK(count_excuses(DKV_EXCUSE_DELETED_BY_COMMAND) == 0);
    put_account("2");
    CHECK(run_command("DEL", command)->err == DKV_OK);
    CHECK(count_excuses(DKV_EXCUSE_DELETED_BY_COMMAND) == 1);
    end();
}

/* Lets a command follow a WATCH. Without a write in between, it changes the recorded answer, as if
 * the node had refused the command all the same. */
static void fail_a_watch(bool has_write) {
    begin(3, 0, 3);
    CHECK(run_command("INCR", command)->err == DKV_OK);
    dkv_request watched = command;
    watched.watch = run_command("GET", (dkv_request){.op = DKV_OP_QUERY})->watch;
    if (has_write) CHECK(run_command("INCR", command)->err == DKV_OK);
    dkv_sim_result *result = (dkv_sim_result *)run_command("INCR", watched);
    CHECK(result->err == (has_write ? DKV_ERR_CONDITION : DKV_OK));
    result->err = DKV_ERR_CONDITION;
}

static void a_failed_watch_needs_a_write_or_an_excuse(void) {
    is_calm = true;
    fail_a_watch(true);
    CHECK(count_excuses(DKV_EXCUSE_FAILED_WATCH) == 0);
    discard();
    fail_a_watch(false);
    CHECK(count_excuses(DKV_EXCUSE_FAILED_WATCH) == 1);
    discard();
    is_calm = true;
    fail_a_watch(false);
    dkv_violation violation;
    CHECK(!dkv_check_history(judge, world, &violation));
    CHECK(violation.rule == DKV_RULE_FALSE_CONFLICT);
    discard();
}

/* Increments a key through node 0, and then through `second`. After `later_ms`, node 0 adds zero.
 * Returns whether the check of a calm world accepts that version if this write had failed. */
static bool accepts_new_version(int second, unsigned pause_ms, unsigned later_ms) {
    is_calm = true;
    begin(3, 0, 3);
    dkv_request add = increment_by_one;
    uint64_t number;
    add.key = dkv_slice_of("sum0");
    for (int via = 0; via < 3; via++) { /* opens all links */
        CHECK(dkv_world_submit(world, 0, via, &add, &number) == DKV_OK);
        advance(1100);
    }
    CHECK(dkv_world_submit(world, 0, 0, &add, &number) == DKV_OK);
    advance(pause_ms);
    CHECK(dkv_world_submit(world, 1, second, &add, &number) == DKV_OK);
    advance(later_ms);
    add.by = 0;
    CHECK(dkv_world_submit(world, 2, 0, &add, &number) == DKV_OK);
    advance(2000);
    dkv_violation violation;
    expect(dkv_check_history(judge, world, &violation), &violation);
    dkv_sim_op *last = (dkv_sim_op *)dkv_world_op(world, number);
    last->request.condition = DKV_IF_ABSENT;
    last->result.err = DKV_ERR_CONDITION;
    bool accepts = dkv_check_linear(judge, world, judge->first_key, &violation);
    CHECK(accepts || violation.rule == DKV_RULE_NOT_LINEAR);
    discard();
    return accepts;
}

static void a_new_version_needs_a_fault_or_a_race_of_two_coordinators(void) {
    CHECK(!accepts_new_version(0, 0, 0));       /* a race at one coordinator */
    CHECK(!accepts_new_version(1, 1100, 1100)); /* two coordinators, but no race */
    CHECK(!accepts_new_version(1, 0, 200));     /* their race is over */
}

/* All replicas try to create the key at once. One wins, and a read finds its value. Returns whether
 * the value has another version by then. */
static bool race_renews(dkv_slice key) {
    static const char *const values[] = {"1", "2", "3"};
    uint64_t numbers[3];
    for (uint16_t via = 0; via < 3; via++) {
        dkv_request put = {.op = DKV_OP_PUT, .key = key, .condition = DKV_IF_ABSENT};
        put.value = dkv_slice_of(values[via]);
        CHECK(dkv_world_submit(world, via, via, &put, &numbers[via]) == DKV_OK);
    }
    advance(100);
    for (unsigned i = 0; i < 3; i++) await(numbers[i]);
    dkv_request get = {.op = DKV_OP_GET, .key = key, .level = DKV_LEVEL_QUORUM};
    const dkv_sim_result *found = run_for_client_0(get), *won = NULL;
    for (unsigned i = 0; i < 3; i++) {
        const dkv_sim_op *put = dkv_world_op(world, numbers[i]);
        bool has_won = dkv_slice_eq(found->value, put->request.value);
        CHECK(put->result.err == (has_won ? DKV_OK : DKV_ERR_CONDITION));
        if (has_won) won = &put->result;
    }
    CHECK(found->err == DKV_OK && won);
    return dkv_version_cmp(found->version, won->version) != 0;
}

static void a_race_of_coordinators_may_change_the_version_but_not_the_value(void) {
    uint32_t renewals = 0;
    is_calm = true;
    begin(3, 0, 3);
    for (unsigned i = 0; i < 200; i++) {
        char name[16];
        snprintf(name, sizeof name, "sum%u", i);
        renewals += race_renews(dkv_slice_of(name));
    }
    advance(2000);
    CHECK(renewals > 0 && count_excuses(DKV_EXCUSE_NEW_VERSION) == renewals);
    discard();
}

/* Runs one transaction, and then two machines lose their disks. Returns for how many of all pairs
 * the check gives up the account. */
static unsigned count_fatal_pairs(const char *id) {
    unsigned n = 0;
    for (uint16_t first = 0; first < NODES; first++) {
        for (uint16_t second = 0; second < first; second++) {
            begin(NODES, 0, 3);
            put_account("1");
            dkv_request transaction = {.op = DKV_OP_TRANSACTION,
                                       .transaction_id = dkv_slice_of(id)};
            CHECK(run_command("INCR", transaction)->err == DKV_OK);
            advance(100);
            die(first);
            die(second);
            advance(50);
            n += dkv_check_kept_until(judge, world, 0, ACCOUNT) != INT64_MAX;
            discard();
        }
    }
    return n;
}

/* Of the 15 pairs, three are replicas of the account, of the decision, and of the receipt each. */
static void only_the_replicas_of_an_account_a_decision_or_a_receipt_can_lose_it(void) {
    unsigned plain = count_fatal_pairs(""), with_receipt = count_fatal_pairs("id");
    CHECK(plain > 3 && plain <= 6);
    CHECK(with_receipt > plain && with_receipt <= 9);
}

/* Whether node 0 tells a listing to skip this token. */
static bool is_in_a_gap(uint64_t token) {
    const dkv_shares *shares = dkv_node_trust(dkv_world_node(world, 0))->shares;
    dkv_keys_request request = {.from.token = shares->all[0].first, .with_gaps = true};
    dkv_sim_page page;
    CHECK(dkv_world_list_keys(world, 0, &request, &page) == DKV_OK && page.err == DKV_OK);
    bool is_in = false;
    for (size_t i = 0; i < page.n_gaps; i++) {
        is_in |= page.gaps[2 * i] <= token && token <= page.gaps[2 * i + 1];
    }
    dkv_sim_page_free(&page);
    return is_in;
}

/* Campaigns list keys only when the replicas are identical. */
static void a_node_names_no_gap_where_it_may_have_lost_a_key(void) {
    begin(5, 0, 3);
    advance(5000);
    dkv_trust *trust = (dkv_trust *)dkv_node_trust(dkv_world_node(world, 0));
    uint32_t middle = trust->shares->n / 2;
    const dkv_share *shares = trust->shares->all;
    for (uint32_t i = middle; i < middle + 8; i++) { /* at the start of a stretch, and within one */
        CHECK(is_in_a_gap(shares[i].first));
        dkv_trust_mark_lost(trust, shares[i].first);
        CHECK(!is_in_a_gap(shares[i].first) && !is_in_a_gap(shares[i].last));
        advance(5000);
    }
    end();
}

/* Runs a transaction that writes ACCOUNT and a second key. Unless `is_named`, it then removes the
 * second command from the recorded request. Returns whether the check accepts the stores. */
static bool may_hold_second_key(bool is_named) {
    begin(1, 0, 1);
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of(ACCOUNT)};
    dkv_request request = {.op = DKV_OP_TRANSACTION, .key = args[1]};
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    size_t first_len = list.len;
    args[1] = dkv_slice_of(DKV_BANK_PREFIX "1b");
    CHECK(dkv_commands_add(&list, (dkv_args){args, 2}) == DKV_OK);
    request.commands = dkv_buf_slice(&list);
    CHECK(run_for_client_0(request)->err == DKV_OK);
    dkv_buf_free(&list);
    advance(1000);
    if (!is_named) ((dkv_sim_op *)dkv_world_op(world, 0))->request.commands.len = first_len;
    dkv_violation violation;
    bool may = dkv_check_whole(judge, world, &violation);
    CHECK(may || violation.rule == DKV_RULE_INVENTED_VALUE);
    discard();
    return may;
}

static void a_node_may_hold_a_key_that_only_a_transaction_has_named(void) {
    CHECK(may_hold_second_key(true));
    CHECK(!may_hold_second_key(false));
}

/* ---- nodes that are behind with their events ---- */

/* Gives node 0 requests that it refuses at once. Each one takes about a millisecond. */
static void keep_busy(unsigned ms) {
    for (uint64_t number; ms > 0; ms--) {
        CHECK(dkv_world_submit(world, 1, 0, &(dkv_request){.op = DKV_OP_GET}, &number) == DKV_OK);
    }
}

/* The disk of node 1 hangs, so its first answer is a PONG. That waits at node 0 for about
 * `behind_ms`. Returns whether node 0 has taken node 1 for dead. The check must agree. */
static bool blames_peer(unsigned behind_ms) {
    dkv_timing timing = dkv_timing_or_default((dkv_timing){0});
    earlier_release = 1 | 2; /* both read no settings, whose answer would precede the PONG */
    begin(2, 0, 2);
    earlier_release = 0;
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    advance(5000);
    dkv_world_slow_disk(world, 1, 1, 10);
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of("key0"), .timeout_ms = 10000};
    uint64_t number;
    CHECK(dkv_world_submit(world, 0, 0, &put, &number) == DKV_OK);
    CHECK(dkv_world_run_for(world, 5 * MS) == DKV_OK);
    dkv_world_slow_cpu(world, 0, 2000);
    keep_busy(behind_ms);
    advance(timing.ping_ms);
    keep_busy(2 * timing.ping_ms - 100);
    bool blames = false, was_overwhelmed = false;
    for (unsigned ms = 0; ms < 3 * timing.silence_ms; ms += 50) {
        dkv_violation violation;
        advance(50);
        expect(dkv_check_reach(judge, world, timing.silence_ms, &violation), &violation);
        blames |= dkv_node_reach(dkv_world_node(world, 0), 1) == DKV_REACH_DOWN;
        was_overwhelmed |= dkv_world_is_overwhelmed(world, 0);
    }
    CHECK(was_overwhelmed == blames);
    discard();
    return blames;
}

/* The limit is 2,500 ms. */
static void a_node_blames_a_peer_only_if_it_is_too_far_behind_for_the_pong(void) {
    CHECK(!blames_peer(2200));
    CHECK(blames_peer(2750));
}

static void a_peer_may_be_blamed_only_until_it_has_caught_up(void) {
    uint32_t silence_ms = dkv_timing_or_default((dkv_timing){0}).silence_ms;
    begin(2, 0, 2);
    dkv_world_slow_cpu(world, 0, 2000);
    keep_busy(3 * silence_ms);
    advance(50);
    dkv_world_slow_cpu(world, 0, 0);
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of("key0"), .timeout_ms = 10000};
    uint64_t number;
    CHECK(dkv_world_submit(world, 0, 1, &put, &number) == DKV_OK);
    advance(silence_ms + 500);
    CHECK(dkv_node_reach(dkv_world_node(world, 1), 0) == DKV_REACH_DOWN);
    dkv_world_pause(world, 1); /* so it keeps its verdict */
    while (!dkv_world_runs_well(world, 0, 2 * dkv_ns_of_ms(silence_ms)))
        CHECK(dkv_world_run_for(world, MS) == DKV_OK);
    dkv_violation violation;
    expect(dkv_check_reach(judge, world, silence_ms, &violation), &violation);
    advance(100);
    judge->down[judge->n_nodes] = false; /* as if the verdict were new */
    CHECK(!dkv_check_reach(judge, world, silence_ms, &violation));
    CHECK(violation.rule == DKV_RULE_FALSE_DOWN);
    discard();
}

static void the_observer_of_a_drill_hides_no_record_from_the_check(void) {
    begin(3, 0, 3);
    dkv_sim_observer former = dkv_world_observe(world, &(dkv_sim_observer){0});
    dkv_request put = {.op = DKV_OP_PUT, .value = dkv_slice_of("value")};
    CHECK(dkv_check_seen(judge, run_request(DKV_SIM_ANY, put)->version));
    dkv_world_observe(world, &former);
    end();
}

static void leave_room_for_deletions(uint16_t node) {
    dkv_space *space = &store_of(node)->space;
    uint64_t room_bytes = space->unit_bytes / 16 * (DKV_SPACE_NEW_VALUE - 1);
    dkv_world_tell_space(world, node, true);
    dkv_world_capacity(world, node, dkv_world_disk_bytes(world, node) + room_bytes);
    dkv_space_ask(space);
}

/* Two full replicas have an expired value. The third has a newer one, and answers last. */
static void full_disks_reclaim_no_key_that_another_replica_has_renewed(void) {
    static const uint8_t bytes[4096];
    for (uint16_t roomy = 0; roomy < 3; roomy++) {
        begin(3, 0, 3);
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .ttl_ms = 2000};
        CHECK(run_request(roomy, put)->err == DKV_OK);
        for (uint16_t node = 0; node < 3; node++) {
            if (node == roomy) continue;
            leave_room_for_deletions(node);
            dkv_world_slow_path(world, roomy, node, &(dkv_path){.latency = {5000, 6000, false}});
        }
        advance(1500);
        put =
            (dkv_request){.op = DKV_OP_PUT, .level = DKV_LEVEL_ONE, .value = {bytes, sizeof bytes}};
        CHECK(run_request(roomy, put)->err == DKV_OK);
        advance(5000);
        for (uint16_t node = 0; node < 3; node++) {
            int err = dkv_store_admits(store_of(node), DKV_KIND_VALUE, 0);
            CHECK(err == (node == roomy ? DKV_OK : DKV_ERR_NO_SPACE));
            dkv_world_capacity(world, node, 0);
        }
        advance(5000);
        const dkv_sim_result *found = run_op(DKV_OP_GET, 0, 0, DKV_LEVEL_ALL);
        CHECK(found->err == DKV_OK && dkv_slice_eq(found->value, put.value));
        end();
    }
}

/* A promise needs two writes of META, which take this disk 1.8 s on average. The client asks a
 * fast node, or the slow one, and there is no majority without that. */
static void a_round_waits_for_the_promise_of_a_slow_disk(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (uint16_t slow = 0; slow < 2; slow++) {
        dkv_request request = increment_by_one;
        request.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
        request.timeout_ms = 10000;
        forget_ms = 0; /* or the replicas would refuse a ballot of this age */
        setup(3, 0, 3);
        dkv_world_kill(world, 2);
        dkv_world_slow_disk(world, slow, 900000, 0);
        CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
        CHECK(await(submit(0, request)) == DKV_OK);
        dkv_world_del(world);
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_round_waits_for_the_promise_of_a_slow_disk),
    CHECK_TEST(full_disks_reclaim_no_key_that_another_replica_has_renewed),
    CHECK_TEST(the_observer_of_a_drill_hides_no_record_from_the_check),
    CHECK_TEST(the_only_member_ends_a_key_by_its_fast_clock),
    CHECK_TEST(the_only_member_writes_by_a_slow_clock_before_another_one_joins),
    CHECK_TEST(a_round_writes_a_value_with_an_end_again),
    CHECK_TEST(the_only_replica_may_forget_what_a_round_has_stored_again_if_it_has_expired),
    CHECK_TEST(the_only_replica_may_go_on_below_a_version_that_it_has_not_kept),
    CHECK_TEST(a_relayed_put_replaces_a_conditional_write_that_is_far_ahead),
    CHECK_TEST(a_new_replica_confirms_no_write_behind_a_lease),
    CHECK_TEST(a_relay_writes_again_if_its_clock_is_behind),
    CHECK_TEST(a_relay_forwards_what_all_replicas_decline),
    CHECK_TEST(a_relay_keeps_a_version_that_one_replica_has_taken),
    CHECK_TEST(replicas_may_differ_only_in_the_expired_keys_of_a_drill),
    CHECK_TEST(the_check_believes_no_tombstone_without_a_cause),
    CHECK_TEST(a_replica_may_forget_a_key_with_commands_only_after_a_deletion),
    CHECK_TEST(the_check_counts_a_key_with_commands_that_the_only_replica_forgets),
    CHECK_TEST(the_check_counts_a_tombstone_that_only_a_command_explains),
    CHECK_TEST(a_failed_watch_needs_a_write_or_an_excuse),
    CHECK_TEST(a_new_version_needs_a_fault_or_a_race_of_two_coordinators),
    CHECK_TEST(a_race_of_coordinators_may_change_the_version_but_not_the_value),
    CHECK_SLOW_TEST(only_the_replicas_of_an_account_a_decision_or_a_receipt_can_lose_it),
    CHECK_TEST(a_node_names_no_gap_where_it_may_have_lost_a_key),
    CHECK_TEST(a_node_may_hold_a_key_that_only_a_transaction_has_named),
    CHECK_TEST(a_node_blames_a_peer_only_if_it_is_too_far_behind_for_the_pong),
    CHECK_TEST(a_peer_may_be_blamed_only_until_it_has_caught_up),
};

CHECK_MAIN(tests)
