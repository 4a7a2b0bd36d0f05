/* Maps with teams. tests/ring/test_team_plans.py tests their balance, and what changes move. */
#include <stdlib.h>

#include "base/plant.h"
#include "change_world.h"
#include "ring/balance.h"
#include "ring/roster.h"
#include "ring/team_plan.h"

static dkv_cluster_map *in_teams(uint16_t n, uint8_t replication) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("test", replication, &map) == DKV_OK);
    for (uint16_t i = 0; i < n; i++) add(map, i);
    CHECK(!dkv_map_has_teams(map) && dkv_teams_check(map) == DKV_OK);
    CHECK(dkv_teams_plan(map, (dkv_team_options){0}) == DKV_OK);
    CHECK(dkv_map_has_teams(map) && dkv_teams_check(map) == DKV_OK);
    return map;
}

/* Four nodes are uneven enough for it to try. */
static void balancing_leaves_teams_alone(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    dkv_cluster_map *map = in_teams(4, 3);
    uint64_t digest = dkv_cluster_map_digest(map);
    CHECK(dkv_balance(map, (uint32_t[4]){0}) == DKV_OK);
    CHECK(dkv_cluster_map_digest(map) == digest);
    dkv_cluster_map_del(map);
}

static void edits_without_a_plan_fail_the_check(void) {
    for (int edit = 0; edit < 6; edit++) {
        dkv_cluster_map *map = in_teams(6, 3);
        dkv_member *member = &map->members[1];
        if (edit == 0) add(map, 6);
        if (edit == 1) member->leaves = true;
        if (edit == 2) member->weight = 2;
        if (edit == 3) member->n_token_indices--;
        if (edit == 4) member->host[1] = map->members[0].host[1];
        if (edit == 5) map->replication = 4;
        CHECK(dkv_teams_check(map) == DKV_ERR_INVALID);
        dkv_cluster_map_del(map);
    }
}

static unsigned replicas_at(const dkv_ring *ring, uint64_t position) {
    unsigned set = 0;
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        set |= 1u << dkv_ring_replicas(ring, position)[i];
    }
    return set;
}

/* Nodes let a lost member leave without a plan. */
static void the_next_plan_mends_a_loss_without_moving_keys(void) {
    for (uint8_t replication = 2; replication <= DKV_REPLICATION_MAX; replication++) {
        dkv_cluster_map *map = in_teams(11, replication);
        dkv_ring *before, *after;
        CHECK(dkv_cluster_map_remove(map, "n2") == DKV_OK && dkv_ring_new(map, &before) == DKV_OK);
        CHECK(dkv_teams_plan(map, (dkv_team_options){.before = before}) == DKV_OK);
        CHECK(dkv_teams_check(map) == DKV_OK && dkv_ring_new(map, &after) == DKV_OK);
        for (uint32_t i = 0; i < dkv_ring_intervals(before); i++) {
            uint64_t end = dkv_ring_end(before, i);
            CHECK(i == 0 || dkv_ring_end(before, i - 1) < end);
            CHECK(replicas_at(before, end) == replicas_at(after, end));
        }
        dkv_ring_del(before);
        dkv_ring_del(after);
        dkv_cluster_map_del(map);
    }
}

static void a_new_cluster_in_teams_refuses_an_earlier_release(void) {
    for (uint32_t is_old = 0; is_old < 2; is_old++) {
        dkv_cluster_map *map = in_teams(3, 3);
        dkv_world_options options = {.seed = check_seed,
                                     .map = map,
                                     .old_machines = is_old << 2,
                                     .old_level = DKV_FEATURE_TEAMS - 1};
        dkv_request request = {
            .op = DKV_OP_PUT, .key = dkv_slice_of("key"), .level = DKV_LEVEL_ALL};
        uint64_t op;
        CHECK(dkv_world_new(&options, &world) == DKV_OK);
        CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
        CHECK(dkv_world_submit(world, 0, 0, &request, &op) == DKV_OK);
        CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
        CHECK(dkv_world_op(world, op)->result.err == (is_old ? DKV_ERR_UNAVAILABLE : DKV_OK));
        dkv_world_del(world);
        dkv_cluster_map_del(map);
    }
}

static const check_test tests[] = {
    CHECK_TEST(balancing_leaves_teams_alone),
    CHECK_TEST(edits_without_a_plan_fail_the_check),
    CHECK_TEST(the_next_plan_mends_a_loss_without_moving_keys),
    CHECK_TEST(a_new_cluster_in_teams_refuses_an_earlier_release),
};

CHECK_MAIN(tests)
