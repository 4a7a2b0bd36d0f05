/* Writes of keys that move to other nodes, in a simulated cluster. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "check.h"
#include "ring/map_change.h"
#include "sim/world.h"

#define MS 1000000LL
#define KEYS 40u

static const dkv_sim_result *put(dkv_world *world, int via, dkv_level level, unsigned key) {
    char name[16];
    uint64_t number;
    snprintf(name, sizeof name, "key%u", key);
    dkv_request request = {
        .op = DKV_OP_PUT, .level = level, .key = dkv_slice_of(name), .timeout_ms = 300};
    CHECK(dkv_world_submit(world, 0, via, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

/* The last of the machines is not a member yet. */
static dkv_world *new_world(unsigned machines, uint8_t replication) {
    dkv_cluster_map *map;
    dkv_world *world;
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    CHECK(dkv_cluster_map_new("test", replication, &map) == DKV_OK);
    for (unsigned i = 1; i <= machines; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%u", i);
        CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = id}) == DKV_OK);
    }
    dkv_world_options options = {.seed = check_seed, .map = map, .spares = 1, .in_sync = true};
    CHECK(dkv_world_new(&options, &world) == DKV_OK);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    return world;
}

/* The new node could miss a write that does not wait for it, and then serve an older value. */
static void they_wait_for_the_new_node(void) {
    dkv_world *world = new_world(2, 1);
    dkv_cluster_map *map;
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_cluster_map_clone(dkv_world_map(world), &map) == DKV_OK);
    map->epoch++;
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "n2"}) == DKV_OK);
    CHECK(dkv_world_change(world, 0, map, why) == DKV_OK);
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    while (dkv_world_map(world)->move != DKV_MOVE_FILLS) {
        CHECK(dkv_world_run_for(world, MS / 20) == DKV_OK);
    }
    dkv_world_pause(world, 1);
    unsigned n_applied = 0;
    for (unsigned key = 0; key < KEYS; key++)
        n_applied += !put(world, DKV_SIM_ANY, DKV_LEVEL_ALL, key)->err;
    CHECK(dkv_world_map(world)->move == DKV_MOVE_FILLS);
    CHECK(n_applied > 0 && n_applied < KEYS);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static void on_subscribed(void *user, uint32_t id, const dkv_reply *reply) {
    (void)user, (void)id;
    CHECK(!reply->err);
}

/* n2 tries n3 before that has started, and the driver reaches it sooner than n2 does. */
static void a_late_new_node_does_not_count_as_dead(void) {
    dkv_world *world = new_world(3, 2);
    dkv_cluster_map *map;
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_cluster_map_clone(dkv_world_map(world), &map) == DKV_OK);
    map->epoch++;
    map->replication = 3;
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "n3"}) == DKV_OK);
    CHECK(dkv_world_change(world, 0, map, why) == DKV_OK);
    CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    dkv_world_observe(world, &(dkv_sim_observer){.broadcast_ended = on_subscribed});
    CHECK(dkv_world_broadcast(world, 1, 1, NULL));
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    const dkv_node *second = dkv_world_node(world, 1);
    CHECK(dkv_node_reach(second, 2) == DKV_REACH_DOWN);
    dkv_world_cut(world, 1, 2);
    dkv_world_cut(world, 2, 1);
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    for (unsigned ms = 0; dkv_node_map(second)->move != DKV_MOVE_FILLS; ms++) {
        CHECK(ms < 10000 && dkv_world_run_for(world, MS) == DKV_OK);
    }
    CHECK(dkv_node_reach(second, 2) != DKV_REACH_DOWN);
    dkv_world_heal(world);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE && !put(world, 1, DKV_LEVEL_ALL, 0)->err);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* Only the node that an operator asks must have lost contact with a member to declare it lost. The
 * change does not wait for this member, so it may go on writing under the former map, and the new
 * replica would miss these writes. */
static void a_member_that_was_declared_lost_cannot_write(void) {
    enum { ASKED = 0, LOST = 2 };
    dkv_world *world = new_world(4, 3);
    dkv_cluster_map *map;
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_cluster_map_clone(dkv_world_map(world), &map) == DKV_OK);
    map->epoch++;
    map->members[LOST].leaves = map->members[LOST].lost = true;
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "n4"}) == DKV_OK);
    dkv_world_cut(world, ASKED, LOST);
    dkv_world_cut(world, LOST, ASKED);
    for (unsigned key = 0; key < KEYS; key++) { /* so that both notice the silence */
        put(world, ASKED, DKV_LEVEL_QUORUM, key);
        put(world, LOST, DKV_LEVEL_QUORUM, key);
        CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    }
    CHECK(put(world, LOST, DKV_LEVEL_QUORUM, 0)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(dkv_world_change(world, ASKED, map, why) == DKV_OK);
    CHECK(dkv_world_run_for(world, 50 * MS) == DKV_OK);
    CHECK(put(world, LOST, DKV_LEVEL_QUORUM, 0)->outcome != DKV_OUTCOME_APPLIED);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

/* A client asks about updates that never arrived. Some keys move between the two seals, so only
 * their former replica has the first seal in its journal. */
static void an_outcome_stays_known_when_its_key_moves(void) {
    dkv_world *world = new_world(3, 1);
    dkv_cluster_map *map;
    char name[16], why[DKV_DETAIL_MAX];
    uint64_t numbers[KEYS], first_attempts[KEYS]; /* the client may ask again */
    for (unsigned key = 0; key < KEYS; key++) CHECK(!put(world, 0, DKV_LEVEL_QUORUM, key)->err);
    CHECK(dkv_world_run_for(world, 500 * MS) == DKV_OK);
    dkv_version now = put(world, 0, DKV_LEVEL_QUORUM, KEYS)->version;
    for (unsigned key = 0; key < KEYS; key++) {
        snprintf(name, sizeof name, "key%u", key);
        dkv_request request = {.op = DKV_OP_INCREMENT,
                               .key = dkv_slice_of(name),
                               .timeout_ms = 5000,
                               .ticket = {now.hlc & ~DKV_HLC_FLAGS, key + 1},
                               .is_repeated = true};
        CHECK(dkv_world_submit(world, key, 0, &request, &numbers[key]) == DKV_OK);
        first_attempts[key] = dkv_world_op(world, numbers[key])->last_attempt;
    }
    CHECK(dkv_world_run_for(world, 100 * MS) == DKV_OK);
    CHECK(dkv_cluster_map_clone(dkv_world_map(world), &map) == DKV_OK);
    map->epoch++;
    CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = "n3"}) == DKV_OK);
    CHECK(dkv_world_change(world, 0, map, why) == DKV_OK);
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    CHECK(dkv_world_run_for(world, 800 * MS) == DKV_OK);
    CHECK(dkv_world_map(world)->n_members == 3 && dkv_world_map(world)->move == DKV_MOVE_NONE);
    CHECK(!dkv_world_op(world, numbers[0])->result_attempt);
    for (unsigned key = 0; key < KEYS; key++) {
        CHECK(dkv_world_run_until_done(world, numbers[key]) == DKV_OK);
        CHECK(dkv_world_attempt(world, first_attempts[key])->result.outcome ==
              DKV_OUTCOME_NOT_APPLIED);
    }
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(an_outcome_stays_known_when_its_key_moves),
    CHECK_TEST(a_late_new_node_does_not_count_as_dead),
    CHECK_TEST(they_wait_for_the_new_node),
    CHECK_TEST(a_member_that_was_declared_lost_cannot_write),
};

CHECK_MAIN(tests)
