/* Rare cases in which members leave or are lost, and which keys the check of campaigns then
 * excuses. */
#include "campaign/workloads/cache.h"
#include "checked_world.h"

/* ---- keys that move to lost members ---- */

static void await_step(dkv_move step) {
    for (int64_t since = dkv_world_now(world); dkv_world_map(world)->move != step;) {
        CHECK(dkv_world_now(world) < since + 30000 * MS);
        dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, 1);
        dkv_violation violation;
        expect(dkv_check_running(judge, world, &violation), &violation);
    }
}

/* Declares the member lost, unless the running change ends without that. */
static void give_up(uint16_t via, uint16_t dead) {
    for (unsigned tries = 0; dkv_world_map(world)->move != DKV_MOVE_NONE; tries++) {
        if (dkv_world_map(world)->members[dead].lost) return;
        CHECK(tries < 200);
        dkv_world_ask_loss(world, via, dead);
        advance(100);
    }
}

/* Begins a change in which this member leaves; -1: in which all lost ones do. */
static void remove_member(uint16_t via, int leaver) {
    dkv_cluster_map *map = copy_map();
    DKV_EACH_MEMBER(m, map)
        map->members[m].leaves = leaver < 0 ? map->members[m].lost : m == leaver;
    change(via, map);
    dkv_cluster_map_del(map);
}

/* Node 1 hands some keys over to node 3. Its hints for node 2 end with these shares, and it has had
 * no time to tell the others. */
static void replicas_compare_what_a_coordinator_wrote_just_before_it_left(void) {
    begin(4, 1, 3);
    for (unsigned key = 0; key < KEYS; key++) run_op(DKV_OP_PUT, key, key + 1, DKV_LEVEL_ALL);
    advance(2 * DKV_HEAL_RELAYED_MS);
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    await_step(DKV_MOVE_LEAVES);
    dkv_world_cut(world, 1, 2);
    for (unsigned key = 0; key < KEYS; key++) {
        char name[16];
        uint64_t number;
        snprintf(name, sizeof name, "key%u", key);
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of(name)};
        put.value = put.key;
        CHECK(dkv_world_submit(world, 1 + key, 1, &put, &number) == DKV_OK);
    }
    await_step(DKV_MOVE_NONE);
    dkv_world_uncut(world, 1, 2);
    advance(DKV_HEAL_RELAYED_MS);
    end();
}

/* The key's first replica leaves, and its heir is a member that was lost before the put. So two
 * copies remain. `n_deaths` of their nodes die in the last step. Returns whether the check has
 * excused the loss of the key. */
static bool move_to_a_lost_member(unsigned n_deaths) {
    uint16_t list[4], others[4], n_others = 0;
    begin(8, 0, 3);
    dkv_cluster_map *map = copy_map();
    dkv_ring *wider;
    map->replication = 4;
    CHECK(dkv_ring_new(map, &wider) == DKV_OK);
    memcpy(list, dkv_ring_replicas(wider, dkv_hash_key(0, dkv_slice_of("key0")).token),
           sizeof list);
    dkv_ring_del(wider);
    dkv_cluster_map_del(map);
    for (uint16_t i = 0; i < 8; i++) {
        if (i != list[0] && i != list[1] && i != list[2] && i != list[3]) others[n_others++] = i;
    }
    uint16_t via = others[0], heir = list[3];

    remove_member(via, others[1]); /* a member that dies late in a change stays in the map */
    await_step(DKV_MOVE_LEAVES);
    die(heir);
    give_up(via, heir);
    await_step(DKV_MOVE_NONE);
    CHECK(dkv_world_map(world)->members[heir].lost);
    advance(1000);
    const dkv_sim_result *put = run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL);
    CHECK(put->err == DKV_OK && put->holding.n == 3);

    remove_member(via, list[0]);
    await_step(DKV_MOVE_ENDS);
    for (unsigned i = 1; i <= n_deaths; i++) die(list[i]);
    for (unsigned i = 1; i <= n_deaths; i++) give_up(via, list[i]);
    await_step(DKV_MOVE_NONE);
    advance(1000);
    remove_member(via, -1);
    advance(10000);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
    int err = run_op(DKV_OP_GET, 0, 0, DKV_LEVEL_ALL)->err;
    CHECK(err == (n_deaths == 2 ? DKV_ERR_NOT_FOUND : DKV_OK));
    bool is_excused = count_excuses(DKV_EXCUSE_LOST_COPIES) > 0;
    end();
    return is_excused;
}

static void a_member_that_was_lost_before_a_write_is_a_lost_copy_of_the_key_that_it_gets(void) {
    CHECK(move_to_a_lost_member(2));
    CHECK(!move_to_a_lost_member(1));
}

/* ---- keys whose replicas are lost members ---- */

/* `n_lost` replicas of an account die late in a change, so they stay members. Then the account is
 * written, and one more replica dies. Returns whether the check still expects the account. */
static bool outlives_lost_members(unsigned n_lost) {
    uint16_t list[3], others[5], n_others = 0;
    begin(8, 0, 3);
    uint64_t token = dkv_hash_key(0, dkv_slice_of(ACCOUNT)).token;
    memcpy(list, dkv_ring_replicas(dkv_world_ring(world), token), sizeof list);
    for (uint16_t i = 0; i < 8; i++) {
        if (i != list[0] && i != list[1] && i != list[2]) others[n_others++] = i;
    }
    uint16_t via = others[0];
    remove_member(via, others[1]);
    await_step(DKV_MOVE_ENDS);
    for (unsigned i = 1; i <= n_lost; i++) die(list[i]);
    for (unsigned i = 1; i <= n_lost; i++) give_up(via, list[i]);
    await_step(DKV_MOVE_NONE);
    advance(1000);
    const dkv_sim_result *result = run_command("INCR", command);
    CHECK(result->err == DKV_OK && result->holding.n == 3 - n_lost);
    advance(100);
    CHECK(dkv_check_kept_until(judge, world, 0, ACCOUNT) == INT64_MAX);
    die(list[0]);
    advance(5000);
    bool is_kept = dkv_check_kept_until(judge, world, 0, ACCOUNT) == INT64_MAX;

    dkv_cluster_map *map = copy_map();
    map->members[list[0]].lost = true;
    DKV_EACH_MEMBER(m, map) map->members[m].leaves = map->members[m].lost;
    change(via, map);
    dkv_cluster_map_del(map);
    advance(10000);
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_ALL, .key = dkv_slice_of(ACCOUNT)};
    CHECK(run_for_client_0(get)->err == (is_kept ? DKV_OK : DKV_ERR_NOT_FOUND));
    discard();
    return is_kept;
}

/* No message shows the tombstone, and the store may forget it as soon as the horizon moves. */
static void the_check_sees_what_the_last_replica_of_an_account_deletes(void) {
    uint16_t list[3], others[5], n_others = 0;
    begin(8, 0, 3);
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of(ACCOUNT));
    memcpy(list, dkv_ring_replicas(dkv_world_ring(world), hash.token), sizeof list);
    for (uint16_t i = 0; i < 8; i++) {
        if (i != list[0] && i != list[1] && i != list[2]) others[n_others++] = i;
    }
    remove_member(others[0], others[1]);
    await_step(DKV_MOVE_ENDS);
    for (unsigned i = 1; i <= 2; i++) die(list[i]);
    for (unsigned i = 1; i <= 2; i++) give_up(others[0], list[i]);
    await_step(DKV_MOVE_NONE);
    advance(1000);
    CHECK(run_command("INCR", command)->holding.n == 1);
    CHECK(run_command("DEL", command)->err == DKV_OK);
    advance(100);
    dkv_store_entry held;
    CHECK(dkv_store_peek(dkv_node_store(dkv_world_node(world, list[0])), hash, &held) == DKV_OK);
    CHECK(held.kind == DKV_KIND_TOMBSTONE);
    const seen_version *seen = dkv_check_seen(judge, held.version);
    CHECK(seen && seen->has_record);
    discard();
}

static void an_account_is_lost_with_its_last_replica_that_is_no_lost_member(void) {
    CHECK(outlives_lost_members(1));
    CHECK(!outlives_lost_members(2));
}

/* ---- writes that miss a new replica ---- */

/* Node 3 joins. */
static void begin_filling(void) {
    dkv_cluster_map *map = copy_map();
    add(map, 3);
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    await_step(DKV_MOVE_FILLS);
}

static void put_at_one(uint16_t via) {
    uint64_t puts[KEYS];
    for (unsigned key = 0; key < KEYS; key++) {
        char name[16];
        snprintf(name, sizeof name, "key%u", key);
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ONE, .key = dkv_slice_of(name)};
        put.value = dkv_slice_of("1");
        puts[key] = submit(via, put);
        written[key] = 1;
    }
    for (unsigned key = 0; key < KEYS; key++) CHECK(await(puts[key]) == DKV_OK);
    advance(50);
}

static void heal_and_read(void) {
    dkv_world_heal(world);
    await_step(DKV_MOVE_NONE);
    advance(10000); /* until all nodes have found each other again */
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ONE);
    end();
}

/* Of the keys that nodes 1 and 2 share, only one of them has a record. */
static void a_new_replica_waits_for_each_former_one(void) {
    for (uint16_t holder = 1; holder <= 2; holder++) {
        begin(4, 1, 2);
        dkv_world_cut(world, 1, 2);
        dkv_world_cut(world, 2, 1);
        put_at_one(holder);
        advance(5000);
        begin_filling();
        dkv_world_cut(world, holder, 3);
        for (int i = 0; i < 5000; i++) { /* the check must see the fill, however short it is */
            dkv_violation violation;
            CHECK(dkv_world_run_for(world, MS / 10) == DKV_OK);
            expect(dkv_check_running(judge, world, &violation), &violation);
        }
        heal_and_read();
    }
}

/* Node 3 has compared with all but node 1 when new keys are written on the other side
 * of a partition. It is complete without them, and gets them later. */
static void a_new_replica_may_lack_a_key_that_was_created_while_it_filled(void) {
    begin(4, 1, 3);
    begin_filling();
    dkv_world_cut(world, 1, 3);
    advance(500);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_FILLS);
    for (uint16_t from = 0; from < 4; from += 2) {
        for (uint16_t to = 1; to < 4; to += 2) dkv_world_cut(world, from, to);
    }
    put_at_one(0);
    dkv_world_uncut(world, 1, 3);
    advance(1000);
    heal_and_read();
}

/* ---- counters that lose most replicas ---- */

/* Increments a counter before and after `n_wiped` of its three replicas lose their disks. */
static bool needs_excuse(uint16_t n_wiped, int64_t expected) {
    begin(3, 0, 3);
    dkv_request request = increment_by_one;
    request.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
    request.level = DKV_LEVEL_ALL;
    CHECK(run_for_client_0(request)->number == 1);
    advance(100);
    for (uint16_t i = 0; i < n_wiped; i++) die(i);
    for (uint16_t i = 0; i < n_wiped; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    advance(5000);
    CHECK(run_for_client_0(request)->number == expected);
    bool is_excused = count_excuses(DKV_EXCUSE_LOST_MAJORITY) > 0;
    discard();
    return is_excused;
}

static void a_lost_majority_is_an_excuse_only_if_the_answers_show_it(void) {
    CHECK(!needs_excuse(2, 2));
    CHECK(needs_excuse(3, 1));
}

/* ---- records behind the horizon ---- */

/* A replica loses its disk and is rebuilt, before or after the horizon passes a put. */
static bool needs_horizon_excuse(bool has_passed) {
    begin(3, 0, 3);
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    if (has_passed) move_horizon();
    die(0);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    dkv_violation violation;
    expect(dkv_check_running(judge, world, &violation), &violation);
    advance(5000);
    move_horizon();
    bool is_excused = count_excuses(DKV_EXCUSE_UNPROVEN_HORIZON) > 0;
    CHECK(dkv_check_excuses(judge).cases[DKV_EXCUSE_UNPROVEN_HORIZON] > 0);
    discard();
    return is_excused;
}

static void a_lost_disk_is_an_excuse_only_if_a_record_behind_the_horizon_is_missing(void) {
    CHECK(!needs_horizon_excuse(false));
    CHECK(needs_horizon_excuse(true));
}

/* Another program fills the disk of node 2, which then has a tombstone in memory only. */
static void the_horizon_waits_for_an_unwritten_deletion(void) {
    begin(3, 0, 3);
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    CHECK(dkv_world_stop(world, 2) == DKV_OK); /* its log has no spare room now */
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    dkv_world_capacity(world, 2, dkv_world_disk_bytes(world, 2));
    CHECK(run_op(DKV_OP_DELETE, 0, 0, DKV_LEVEL_QUORUM)->err == DKV_OK);
    advance(10000);
    dkv_world_kill(world, 2);
    dkv_world_capacity(world, 2, 0);
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    check_key(0, DKV_LEVEL_ALL);
    end();
}

/* ---- records that a full disk has not written ---- */

/* Gives the change time to end too early. Then the node restarts, with room on its disk. */
static void restart_with_room(uint16_t node) {
    CHECK(dkv_world_run_for(world, 60000 * MS) == DKV_OK);
    CHECK(dkv_store_has_unwritten(dkv_node_store(dkv_world_node(world, node))));
    dkv_world_kill(world, node);
    dkv_world_capacity(world, node, 0);
    CHECK(dkv_world_start(world, node) == DKV_OK);
    CHECK(dkv_world_run_for(world, 20000 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
    check_key(0, DKV_LEVEL_ALL);
    discard();
}

/* Another program takes all free space. A restart has removed the spare room of the log. */
static void fill_disk(uint16_t node) {
    CHECK(dkv_world_stop(world, node) == DKV_OK && dkv_world_start(world, node) == DKV_OK);
    advance(1000);
    dkv_world_capacity(world, node, dkv_world_disk_bytes(world, node));
}

static uint16_t owner_of_key0(void) {
    return dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, dkv_slice_of("key0")).token)[0];
}

static void a_move_waits_for_an_unwritten_record(void) {
    begin(2, 0, 1);
    uint16_t heir = !owner_of_key0();
    CHECK(run_op(DKV_OP_PUT, 0, written[0] = 1, DKV_LEVEL_ALL)->err == DKV_OK);
    fill_disk(heir);
    remove_member(heir, !heir);
    restart_with_room(heir);
}

static void so_does_a_change_to_fewer_copies(void) {
    begin(4, 0, 3);
    uint16_t owner = owner_of_key0();
    fill_disk(owner);
    CHECK(run_op(DKV_OP_PUT, 0, written[0] = 1, DKV_LEVEL_QUORUM)->err == DKV_OK);
    dkv_cluster_map *map = copy_map();
    map->replication = 1;
    change(0, map);
    dkv_cluster_map_del(map);
    restart_with_room(owner);
}

/* ---- records that an answer names, but has not confirmed ---- */

/* Only a failed condition names node 2 as a holder of the key, which it then drops. */
static bool may_drop_named_record(bool is_damaged) {
    begin(3, 0, 3);
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .condition = DKV_IF_ABSENT};
    put.key = dkv_slice_of(DKV_UPDATES_PREFIX "0");
    put.value = dkv_slice_of("1");
    dkv_world_pause(world, 2);
    CHECK(await(submit(0, put)) == DKV_OK);
    dkv_world_resume(world, 2);
    advance(3000);
    uint64_t token = dkv_request_hash(&put).token;
    while (is_damaged && dkv_world_lost_at(world, 2, token, (dkv_version){1, 1}) < 0)
        CHECK(dkv_world_flip_bit(world, 2) == DKV_OK);
    advance(50);
    put.level = DKV_LEVEL_ALL;
    uint64_t refused = submit(0, put);
    CHECK(await(refused) == DKV_ERR_CONDITION &&
          dkv_world_op(world, refused)->result.holding.n == 3);
    dkv_store_forget(dkv_node_store(dkv_world_node(world, 2)), token, token, 1);
    dkv_violation violation;
    bool may = dkv_check_running(judge, world, &violation);
    CHECK(may || violation.rule == DKV_RULE_LOST_WRITE);
    discard();
    return may;
}

static void a_failed_condition_does_not_vouch_for_a_damaged_record(void) {
    CHECK(may_drop_named_record(true));
    CHECK(!may_drop_named_record(false));
}

/* The recorded answer is changed, as if the client had asked another node for the outcome, whose
 * seal had missed the put. */
static void a_seal_may_delete_a_put_whose_client_never_heard_its_version(void) {
    begin(3, 0, 3);
    dkv_version version = run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_QUORUM)->version;
    move_horizon();
    dkv_sim_result *result = &((dkv_sim_op *)dkv_world_op(world, 0))->result;
    key_facts *key = judge->first_key;
    key->passing = (dkv_version){version.hlc + 4, DKV_BALLOT_ORIGIN | 1};
    CHECK(!dkv_check_may_be_forgotten(judge, world, key, version));
    result->outcome = DKV_OUTCOME_UNKNOWN;
    result->version = (dkv_version){0};
    CHECK(dkv_check_may_be_forgotten(judge, world, key, version));
    key->passing = (dkv_version){0};
    CHECK(!dkv_check_may_be_forgotten(judge, world, key, version));
    discard();
}

/* ---- evictions ---- */

/* An eviction is a conditional delete. The horizon has not passed this one yet. */
static void the_check_sees_an_eviction_that_needs_no_message(void) {
    begin(1, 0, 1);
    dkv_request request = {.op = DKV_OP_PUT, .key = dkv_slice_of(DKV_CACHE_PREFIX "0")};
    request.if_version = run_for_client_0(request)->version;
    request.op = DKV_OP_DELETE;
    request.condition = DKV_IF_VERSION;
    dkv_version tombstone = run_for_client_0(request)->version;
    CHECK(!dkv_check_seen(judge, tombstone));
    advance(50);
    CHECK(dkv_check_horizon(judge, dkv_request_hash(&request).token) < tombstone.hlc);
    CHECK(dkv_check_is_deletion(judge, tombstone));
    discard();
}

/* ---- copies on new replicas ---- */

/* The second node cannot finish its fill, because the first one cannot read a record. */
static void a_filling_replica_counts_as_a_copy(void) {
    begin(2, 1, 1);
    for (unsigned key = 0; key < 10 * KEYS; key++) run_op(DKV_OP_PUT, key, key + 1, DKV_LEVEL_ALL);
    CHECK(dkv_world_stop(world, 0) == DKV_OK && dkv_world_start(world, 0) == DKV_OK);
    CHECK(dkv_world_make_unreadable(world, 0) == DKV_OK);
    dkv_cluster_map *map = copy_map();
    add(map, 1);
    map->replication = 2;
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    await_step(DKV_MOVE_FILLS);
    advance(100);
    const dkv_sim_result *result = run_command("INCR", command);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_FILLS);
    CHECK(result->err == DKV_OK && result->holding.n == 2);
    discard();
}

/* ---- a put at level one under a seal ---- */

static bool has_seal(uint16_t node, const dkv_request *request) {
    dkv_store_entry entry;
    dkv_store *store = dkv_node_store(dkv_world_node(world, node));
    return !dkv_store_peek(store, dkv_request_hash(request), &entry) &&
           entry.kind == DKV_KIND_TOMBSTONE && dkv_version_is_ballot(entry.version);
}

/* A node that is cut off confirms a put at level one. A put at QUORUM leaves that node, and the
 * others seal the key as deleted. Returns whether the check accepts that a get then misses the key.
 * Without `is_interrupted`, the history is changed as if the second put had met no failure. */
static bool may_miss_under_seal(bool is_interrupted) {
    dkv_violation violation;
    begin(3, 0, 3);
    CHECK(run_op(DKV_OP_DELETE, 0, 0, DKV_LEVEL_QUORUM)->err == DKV_OK);
    const dkv_sim_op *deletion = dkv_world_op(world, dkv_world_ops(world) - 1);
    uint16_t owner = deletion->targets[0], others[] = {deletion->targets[1], deletion->targets[2]};
    advance(50);
    for (unsigned i = 0; i < 2; i++) {
        dkv_world_cut(world, owner, others[i]);
        dkv_world_cut(world, others[i], owner);
    }
    CHECK(run_op(DKV_OP_PUT, 0, 1, DKV_LEVEL_ONE)->err == DKV_OK);
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of("key0")};
    put.value = dkv_slice_of("2");
    uint64_t number, get;
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &put, &number) == DKV_OK);
    while (!has_seal(others[0], &put) || !has_seal(others[1], &put)) {
        CHECK(dkv_world_op(world, number)->answered_ns < 0);
        CHECK(dkv_world_run_for(world, MS / 10) == DKV_OK);
        expect(dkv_check_running(judge, world, &violation), &violation);
    }
    dkv_world_heal(world);
    CHECK(dkv_world_run_for(world, 20 * MS) == DKV_OK);
    dkv_request read = {.op = DKV_OP_GET, .level = DKV_LEVEL_ONE, .key = put.key};
    CHECK(dkv_world_submit(world, 1, others[0], &read, &get) == DKV_OK);
    CHECK(await(get) == DKV_ERR_NOT_FOUND && !dkv_world_op(world, get)->result.missing.n);
    CHECK(await(number) == DKV_OK);
    ((dkv_sim_op *)dkv_world_op(world, number))->tries.was_stored &= is_interrupted;
    bool may = dkv_check_history(judge, world, &violation);
    CHECK(may || violation.rule == DKV_RULE_FALSE_NOT_FOUND);
    discard();
    return may;
}

static void only_an_interrupted_put_may_hide_one_that_no_majority_has(void) {
    CHECK(may_miss_under_seal(true));
    CHECK(!may_miss_under_seal(false));
}

static const check_test tests[] = {
    CHECK_TEST(only_an_interrupted_put_may_hide_one_that_no_majority_has),
    CHECK_TEST(replicas_compare_what_a_coordinator_wrote_just_before_it_left),
    CHECK_TEST(a_member_that_was_lost_before_a_write_is_a_lost_copy_of_the_key_that_it_gets),
    CHECK_TEST(the_check_sees_what_the_last_replica_of_an_account_deletes),
    CHECK_TEST(an_account_is_lost_with_its_last_replica_that_is_no_lost_member),
    CHECK_TEST(a_lost_majority_is_an_excuse_only_if_the_answers_show_it),
    CHECK_TEST(a_lost_disk_is_an_excuse_only_if_a_record_behind_the_horizon_is_missing),
    CHECK_TEST(a_new_replica_waits_for_each_former_one),
    CHECK_TEST(a_new_replica_may_lack_a_key_that_was_created_while_it_filled),
    CHECK_TEST(the_horizon_waits_for_an_unwritten_deletion),
    CHECK_TEST(a_move_waits_for_an_unwritten_record),
    CHECK_TEST(so_does_a_change_to_fewer_copies),
    CHECK_TEST(a_failed_condition_does_not_vouch_for_a_damaged_record),
    CHECK_TEST(a_seal_may_delete_a_put_whose_client_never_heard_its_version),
    CHECK_TEST(the_check_sees_an_eviction_that_needs_no_message),
    CHECK_TEST(a_filling_replica_counts_as_a_copy),
};

CHECK_MAIN(tests)
