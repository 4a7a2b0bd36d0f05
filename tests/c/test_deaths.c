/* Members that die for good before or during a change (dkv_map_lose in ring/map_change.h). */
#include "base/plant.h"
#include "change_world.h"

#define MEMBERS 5u
#define SPARE MEMBERS /* the number of the machine that joins */

typedef enum scenario {
    JOIN,
    LEAVE,
    REPLACE,
    REPLACE_DEAD,
    REMOVE_DEAD,
    MORE_COPIES,
    FEWER_COPIES,
    CANCELLED_JOIN,
    N_SCENARIOS
} scenario;

/* What the operator does after the death. */
typedef enum reaction { DECLARE, CANCEL_FIRST, CANCEL_AFTERWARDS, N_REACTIONS } reaction;

static bool is_dead[MEMBERS + 1];

static void pass_ms(int64_t ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static bool is_moving(void) {
    return dkv_world_map(world)->move != DKV_MOVE_NONE;
}

static void await_step(dkv_move step) {
    int64_t since = dkv_world_now(world);
    while (dkv_world_map(world)->move != step) {
        CHECK(dkv_world_now(world) < since + 30000 * MS);
        dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, 1);
    }
}

static void die(uint16_t node) {
    is_dead[node] = true;
    dkv_world_power_cut(world, node);
}

static void start(uint16_t members, uint8_t replication) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    memset(is_dead, 0, sizeof is_dead);
    setup(members + 1, 1, replication);
    for (unsigned key = 0; key < KEYS; key++) {
        CHECK(!run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_ALL)->err);
        written[key] = last_value;
    }
}

/* Asks for the map through n3, and starts the new member. */
static void apply(dkv_cluster_map *map) {
    change(2, map);
    uint16_t last = (uint16_t)(map->n_numbers - 1);
    if (last == dkv_world_machines(world)->n_numbers - 1u && !is_dead[last] &&
        dkv_world_is_member(world, last)) {
        CHECK(dkv_world_start(world, last) == DKV_OK);
    }
    dkv_cluster_map_del(map);
}

static void join(uint16_t spare) {
    dkv_cluster_map *map = copy_map();
    add(map, spare);
    apply(map);
}

/* Asks one node after the other, until the running change no longer waits for `dead`. */
static void declare(uint16_t dead) {
    uint16_t n = dkv_world_machines(world)->n_numbers;
    for (unsigned tries = 0; is_moving() && !dkv_world_map(world)->members[dead].lost; tries++) {
        CHECK(tries < 200);
        bool is_taken = dkv_world_ask_loss(world, (uint16_t)(tries % n), dead) == DKV_OK;
        uint64_t before = epoch();
        for (int ms = 0; ms < (is_taken ? 1000 : 100) && epoch() == before; ms++) pass_ms(1);
    }
}

/* The nodes refuse this if it is too late. */
static void try_to_cancel(void) {
    char why[DKV_DETAIL_MAX];
    for (uint16_t via = 0; via < dkv_world_machines(world)->n_numbers; via++) {
        if (dkv_world_change(world, via, NULL, why) == DKV_OK) return;
    }
}

static void await_end(void) {
    for (int tries = 0; is_moving(); tries++) {
        CHECK(tries < 1000);
        pass_ms(50);
    }
    pass_ms(500);
}

/* Removes the dead that are still members, in one change. Returns false if the vote brings back a
 * change that only a dead member knew to be decided. */
static bool remove_dead(void) {
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *map = copy_map();
    unsigned n_stay = 0;
    uint16_t via = 0;
    DKV_EACH_MEMBER(m, map) {
        map->members[m].leaves = map->members[m].lost = is_dead[m];
        n_stay += !is_dead[m];
        if (!is_dead[m]) via = m;
    }
    if (map->replication > n_stay) map->replication = (uint8_t)n_stay;
    int err = n_stay < map->n_members ? DKV_ERR_BUSY : DKV_OK;
    for (int tries = 0; err == DKV_ERR_BUSY; tries++) {
        CHECK(tries < 50);
        pass_ms(200);
        err = dkv_world_change(world, via, map, why);
    }
    dkv_cluster_map_del(map);
    CHECK(!err || (err == DKV_ERR_PRECONDITION && is_moving()));
    if (!err) await_end();
    return !err;
}

/* All values are there, and all replicas take writes. */
static void check_and_end(void) {
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ONE);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ALL);
    work(10);
    dkv_world_del(world);
}

/* ---- a death at any moment ---- */

static void begin(scenario kind) {
    start(MEMBERS, 3);
    dkv_cluster_map *map = copy_map();
    bool is_second = kind == REPLACE_DEAD || kind == REMOVE_DEAD;
    if (is_second) die(1);
    map->members[1].lost = is_second;
    map->members[1].leaves = is_second || kind == LEAVE || kind == REPLACE;
    if (kind == JOIN || kind == CANCELLED_JOIN) add(map, SPARE);
    if (kind == REPLACE || kind == REPLACE_DEAD) add_heir(map, SPARE, "n2");
    if (kind == MORE_COPIES) map->replication = 4;
    if (kind == FEWER_COPIES) map->replication = 1;
    apply(map);
    if (kind != CANCELLED_JOIN) return;
    await_step(DKV_MOVE_LEAVES);
    try_to_cancel();
}

static uint32_t count_events(scenario kind) {
    begin(kind);
    uint64_t before = dkv_world_counts(world).events;
    await_step(DKV_MOVE_NONE);
    uint32_t n = (uint32_t)(dkv_world_counts(world).events - before);
    dkv_world_del(world);
    return n;
}

/* Tries to write some keys. One whose outcome is unknown may have either value, so it is written
 * again at the end. Returns a bit for each of these. */
static uint64_t try_writes(void) {
    uint64_t unknown = 0;
    for (unsigned key = 1; key < KEYS; key += 8) {
        const dkv_sim_result *result = run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_QUORUM);
        if (!result->err) written[key] = last_value;
        if (result->outcome == DKV_OUTCOME_UNKNOWN) unknown |= UINT64_C(1) << key;
    }
    return unknown;
}

/* With one copy, the keys of a node may be lost once the former replicas are no longer read. */
static bool has_only_copies(void) {
    const dkv_cluster_map *map = dkv_world_map(world);
    return map->replication == 1 && map->move != DKV_MOVE_FILLS;
}

static void survive(scenario kind, uint32_t events, uint16_t victim, reaction what) {
    begin(kind);
    dkv_world_run_some(world, INT64_MAX, DKV_WORLD_NO_OP, events);
    if (is_dead[victim] || !dkv_world_is_member(world, victim) || has_only_copies()) {
        dkv_world_del(world);
        return;
    }
    die(victim);
    uint64_t unknown = try_writes();
    pass_ms(3000);
    if (what == CANCEL_FIRST) try_to_cancel();
    declare(victim);
    if (what == CANCEL_AFTERWARDS) try_to_cancel();
    await_end();
    if (!remove_dead()) {
        if (dkv_world_is_member(world, SPARE) && !is_dead[SPARE]) dkv_world_start(world, SPARE);
        declare(victim);
        await_end();
        CHECK(remove_dead());
    }
    for (unsigned key = 0; key < KEYS; key++) {
        if (!(unknown >> key & 1)) continue;
        CHECK(!run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_ALL)->err);
        written[key] = last_value;
    }
    CHECK(epoch() < DKV_RECOVERY);
    check_and_end();
}

/* Each node dies for good at moments that are spread evenly over each kind of change. The change
 * ends or is cancelled, and no value is lost. With --runs 1000000, this is every event. */
static void changes_survive_a_death_at_any_moment(void) {
    uint64_t turn = check_seed;
    for (scenario kind = 0; kind < N_SCENARIOS; kind++) {
        uint32_t n = count_events(kind);
        uint64_t step = 1 + (uint64_t)N_SCENARIOS * (MEMBERS + 1) * n / (2 * check_runs);
        for (uint16_t victim = 0; victim <= MEMBERS; victim++) {
            for (uint64_t at = (check_seed + 7ull * victim) * 17 % step; at < n; at += step) {
                survive(kind, (uint32_t)at, victim, (reaction)(turn++ % N_REACTIONS));
            }
        }
    }
}

/* ---- single rules ---- */

/* Two of five members are dead. One change removes both. */
static void two_dead_members_are_removed_together(void) {
    start(5, 3);
    die(0);
    die(3);
    CHECK(remove_dead());
    CHECK(dkv_world_map(world)->n_members == 3);
    check_and_end();
}

/* Two members die during a join. Both leave with it, and stop if they come back. */
static void two_members_die_during_a_join(void) {
    start(5, 3);
    join(5);
    await_step(DKV_MOVE_FILLS);
    die(0);
    die(3);
    declare(3);
    declare(0);
    await_end();
    CHECK(dkv_world_map(world)->n_members == 4 && dkv_world_is_member(world, 5));
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    pass_ms(3000);
    CHECK(!dkv_world_is_running(world, 0));
    check_and_end();
}

/* There is one copy of each key, and the new member dies. The former replicas keep their keys. */
static void keys_do_not_move_to_a_lost_member(void) {
    for (dkv_move step = DKV_MOVE_JOINS; step <= DKV_MOVE_LEAVES; step++) {
        start(3, 1);
        join(3);
        await_step(step);
        die(3);
        declare(3);
        await_end();
        CHECK(!dkv_world_is_member(world, 3));
        check_and_end();
    }
}

/* The new member dies, and the cluster would be too small without it. The one that runs stays. */
static void a_replacement_turns_around_if_the_heir_dies(void) {
    start(3, 3);
    dkv_cluster_map *map = copy_map();
    map->members[0].leaves = true;
    add_heir(map, 3, "n1");
    apply(map);
    await_step(DKV_MOVE_FILLS);
    die(3);
    declare(3);
    await_end();
    CHECK(dkv_world_is_running(world, 0) && !dkv_world_is_member(world, 3));
    check_and_end();
}

/* The only former replica of some keys dies when the new ones have them. */
static void keys_do_not_return_to_a_lost_member(void) {
    start(4, 1);
    dkv_cluster_map *map = copy_map();
    map->members[3].leaves = true;
    apply(map);
    await_step(DKV_MOVE_LEAVES);
    die(3);
    declare(3);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_LEAVES);
    try_to_cancel();
    await_end();
    CHECK(!dkv_world_is_member(world, 3));
    check_and_end();
}

/* The removal of a member is cancelled when another one has its keys, and then the member dies. */
static void a_cancellation_turns_around_to_save_keys(void) {
    start(4, 1);
    dkv_cluster_map *map = copy_map();
    map->members[3].leaves = true;
    apply(map);
    await_step(DKV_MOVE_LEAVES);
    try_to_cancel();
    await_step(DKV_MOVE_LEAVES);
    CHECK(dkv_world_map(world)->returns);
    die(3);
    declare(3);
    await_end();
    check_and_end();
}

/* N grows from 1 to 2, and n1 dies when only one new replica has its latest writes. The one that
 * takes the place of n1 gets them from there. */
static void new_replicas_share_what_a_lost_member_has_sent(void) {
    bool is_written[KEYS];
    start(5, 1);
    dkv_world_pause(world, 4); /* so that the change waits */
    dkv_cluster_map *map = copy_map();
    map->replication = 2;
    apply(map);
    pass_ms(3000);
    for (unsigned key = 0; key < KEYS; key++) {
        is_written[key] = !run_op(DKV_OP_PUT, key, ++last_value, DKV_LEVEL_ALL)->err;
    }
    die(0);
    declare(0);
    dkv_world_resume(world, 4);
    await_end();
    for (unsigned key = 0; key < KEYS; key++) {
        char name[16];
        dkv_store_entry entry;
        snprintf(name, sizeof name, "key%u", key);
        dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of(name));
        for (uint16_t i = 1; is_written[key] && i < 5; i++) {
            dkv_node *node = dkv_world_node(world, i);
            if (!dkv_node_is_replica(node, hash.token)) continue;
            CHECK(dkv_store_peek(dkv_node_store(node), hash, &entry) == DKV_OK);
        }
    }
    dkv_world_del(world);
}

/* A member was lost late in a change, so it still has keys. It must not get their only copy. */
static void no_change_leaves_keys_to_a_lost_member(void) {
    char why[DKV_DETAIL_MAX];
    start(4, 3);
    join(4);
    await_step(DKV_MOVE_LEAVES);
    die(0);
    declare(0);
    await_end();
    dkv_cluster_map *map = copy_map();
    CHECK(map->members[0].lost);
    map->replication = 1;
    CHECK(dkv_world_change(world, 2, map, why) == DKV_ERR_PRECONDITION && strstr(why, "lost"));
    map->members[0].leaves = true;
    apply(map);
    await_end();
    check_and_end();
}

/* The nodes refuse to give up a member that runs, and any member while no change is running. */
static void a_running_member_is_not_given_up(void) {
    start(4, 3);
    CHECK(dkv_world_ask_loss(world, 0, 1) == DKV_ERR_PRECONDITION);
    dkv_cluster_map *map = copy_map();
    add(map, 4);
    change(0, map);
    dkv_cluster_map_del(map);
    for (int i = 0; i < 10; i++) {
        CHECK(dkv_world_ask_loss(world, 0, (uint16_t)(i % 2)) == DKV_ERR_BUSY);
        pass_ms(500);
    }
    dkv_world_del(world);
}

/* The last node of an upgrade runs the new release, but the upgrade is not finished. */
static void below_level_2_no_member_is_given_up(void) {
    earlier_release = 1;
    start(4, 3);
    earlier_release = 0;
    dkv_world_install(world, 0, DKV_FEATURE_LEVEL_MAX);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    die(3);
    join(4);
    for (int i = 0; i < 10; i++) {
        CHECK(dkv_world_ask_loss(world, 2, 3) == DKV_ERR_PRECONDITION);
        pass_ms(500);
    }
    dkv_world_del(world);
}

static void changes_with_a_registry_survive_a_death_at_any_moment(void) {
    registry = "etcd://etcd:2379";
    changes_survive_a_death_at_any_moment();
    registry = NULL;
}

/* ---- a death that no request has noticed ---- */

/* Node 1 loses its power while the link of node 0 to it is open, but unused. */
static void cut_power_behind_idle_link(void) {
    setup(4, 1, 3);
    work(100);
    CHECK(dkv_world_run_for(world, 15000 * MS) == DKV_OK);
    CHECK(dkv_node_reach(dkv_world_node(world, 0), 1) == DKV_REACH_UP);
    dkv_world_power_cut(world, 1);
}

/* The first request is refused, and lets the node find out. */
static void dead_node_behind_an_idle_link_can_be_declared_lost(void) {
    char why[DKV_DETAIL_MAX];
    cut_power_behind_idle_link();
    dkv_cluster_map *map = copy_map();
    map->members[1].leaves = map->members[1].lost = true;
    add(map, 3);
    CHECK(dkv_world_change(world, 0, map, why) == DKV_ERR_BUSY);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(dkv_world_change(world, 0, map, why) == DKV_OK);
    dkv_cluster_map_del(map);
    dkv_world_del(world);

    cut_power_behind_idle_link();
    CHECK(dkv_world_declare_lost(world, 0, 1, why) != DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(dkv_world_declare_lost(world, 0, 1, why) == DKV_OK);
    dkv_world_del(world);
}

/* It gets no writes, and would not hear of its removal. */
static void a_lost_member_does_not_run_on_a_new_disk(void) {
    start(MEMBERS, 3);
    join(SPARE);
    await_step(DKV_MOVE_LEAVES);
    die(SPARE);
    declare(SPARE);
    await_end();
    CHECK(dkv_world_map(world)->members[SPARE].lost);
    dkv_world_wipe(world, SPARE);
    CHECK(dkv_world_start(world, SPARE) == DKV_OK);
    pass_ms(3000);
    CHECK(!dkv_world_is_running(world, SPARE) && remove_dead());
    check_and_end();
}

static const check_test tests[] = {
    CHECK_TEST(a_lost_member_does_not_run_on_a_new_disk),
    CHECK_TEST(two_dead_members_are_removed_together),
    CHECK_TEST(two_members_die_during_a_join),
    CHECK_TEST(keys_do_not_move_to_a_lost_member),
    CHECK_TEST(a_replacement_turns_around_if_the_heir_dies),
    CHECK_TEST(keys_do_not_return_to_a_lost_member),
    CHECK_TEST(a_cancellation_turns_around_to_save_keys),
    CHECK_TEST(new_replicas_share_what_a_lost_member_has_sent),
    CHECK_TEST(no_change_leaves_keys_to_a_lost_member),
    CHECK_TEST(a_running_member_is_not_given_up),
    CHECK_TEST(below_level_2_no_member_is_given_up),
    CHECK_SLOW_TEST(changes_survive_a_death_at_any_moment),
    CHECK_SLOW_TEST(changes_with_a_registry_survive_a_death_at_any_moment),
    CHECK_TEST(dead_node_behind_an_idle_link_can_be_declared_lost),
};
CHECK_MAIN(tests)
