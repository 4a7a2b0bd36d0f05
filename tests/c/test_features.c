/* Feature levels in simulated clusters. Campaigns with the fault "upgrade" test them at random. */
#include <stdlib.h>

#include "base/plant.h"
#include "campaign/faults/upgrades.h"
#include "change_world.h"
#include "node/internal.h"

static uint8_t level_of(uint16_t node) {
    return dkv_node_feature_level(dkv_world_node(world, node));
}

/* A new cluster of `n` nodes with one copy, so that they share no keys. */
static void found(uint16_t n, uint32_t old_machines, uint8_t old_level) {
    dkv_cluster_map *map;
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    CHECK(dkv_cluster_map_new("test", 1, &map) == DKV_OK);
    for (uint16_t i = 0; i < n; i++) add(map, i);
    dkv_world_options options = {
        .seed = check_seed, .map = map, .old_machines = old_machines, .old_level = old_level};
    CHECK(dkv_world_new(&options, &world) == DKV_OK);
    dkv_cluster_map_del(map);
}

static const dkv_sim_result *put_at_level(uint8_t feature_level) {
    uint64_t number;
    dkv_request request = {
        .op = DKV_OP_PUT, .key = dkv_slice_of("key"), .local.feature_level = feature_level};
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

static void a_new_cluster_begins_at_the_highest_level(void) {
    for (uint16_t n = 1; n <= 21; n += 10) {
        found(n, 0, 0);
        CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
        for (uint16_t i = 0; i < n; i++) CHECK(level_of(i) == DKV_FEATURE_LEVEL_MAX);
        dkv_world_del(world);
    }
}

static void teams_keep_no_links_from_meeting_each_other(void) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("test", 3, &map) == DKV_OK);
    for (uint16_t i = 0; i < 24; i++) add(map, i);
    dkv_world_options options = {
        .seed = check_seed, .map = map, .begins_in_teams = true, .team_tokens = 2};
    CHECK(dkv_world_new(&options, &world) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    unsigned links = 0;
    DKV_EACH_MEMBER(m, map) {
        CHECK(level_of(m) == DKV_FEATURE_LEVEL_MAX);
        DKV_EACH_MEMBER(to, map) {
            links += to != m && dkv_node_reach(dkv_world_node(world, m), to) == DKV_REACH_UP;
        }
    }
    CHECK(links <= map->n_members);
    dkv_cluster_map_del(map);
    dkv_world_del(world);
}

static void a_new_cluster_waits_for_its_last_node(void) {
    found(4, 0, 0);
    dkv_world_kill(world, 3);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    CHECK(level_of(0) == 1);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 4; i++) CHECK(level_of(i) == DKV_FEATURE_LEVEL_MAX);
    dkv_world_del(world);
}

/* Node 0 is asked to remove node 2 before it has met node 3. */
static void change_while_founding(bool is_dead) {
    found(4, 0, 0);
    dkv_world_pause(world, 3);
    CHECK(dkv_world_run_for(world, 300 * MS) == DKV_OK);
    if (!is_dead) dkv_world_resume(world, 3);
    CHECK(level_of(0) == 1);
    dkv_cluster_map *map = copy_map();
    CHECK(dkv_cluster_map_remove(map, "n3") == DKV_OK);
    change(0, map);
    dkv_cluster_map_del(map);
    CHECK(epoch() > 1 && level_of(0) == (is_dead ? 1 : DKV_FEATURE_LEVEL_MAX));
    dkv_world_del(world);
}

static void an_early_change_keeps_the_level(void) {
    change_while_founding(false);
}

static void an_early_change_does_not_wait_for_a_dead_node(void) {
    change_while_founding(true);
}

/* The last node of an upgrade has got the new release. */
static void finish_from(uint8_t old_level) {
    found(3, 1u << 2, old_level);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    dkv_world_install(world, 2, DKV_FEATURE_LEVEL_MAX);
    CHECK(dkv_world_start(world, 2) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    const dkv_sim_result *result = put_at_level(DKV_FEATURE_LEVEL_MAX);
    CHECK(result->err == DKV_ERR_PRECONDITION && result->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strstr(result->detail, "`dkv upgrade finish`"));
    CHECK(put_at_level(old_level)->err == DKV_OK);
    CHECK(dkv_world_ask_upgrade(world, 0, false) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(put_at_level(DKV_FEATURE_LEVEL_MAX)->err == DKV_OK);
    dkv_world_del(world);
}

static void a_request_above_the_level_names_the_command(void) {
    for (uint8_t level = 1; level < DKV_FEATURE_LEVEL_MAX; level++) finish_from(level);
}

/* A node is upgraded before it has met the others. */
static void a_new_cluster_begins_at_the_lowest_promise(void) {
    found(3, 1u << 2, 2);
    dkv_world_kill(world, 0);
    dkv_world_kill(world, 1);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
    dkv_world_install(world, 2, DKV_FEATURE_LEVEL_MAX);
    for (uint16_t i = 0; i < 3; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    for (uint16_t i = 0; i < 3; i++) CHECK(level_of(i) == 2);
    for (uint16_t i = 0; i < 3; i++) {
        dkv_world_install(world, i, 2);
        CHECK(dkv_world_start(world, i) == DKV_OK);
    }
    dkv_world_del(world);
}

static void ignore(void *user, const dkv_notice *notice) {
    (void)user;
    (void)notice;
}

/* A node hears only during `finish` that its cluster has begun at level 2. */
static void a_promise_outlasts_news_of_a_lower_level(void) {
    found(3, 0, 0);
    dkv_node *node = dkv_world_node(world, 0);
    dkv_effects effects = {.log = ignore};
    dkv_features_promise(node, DKV_FEATURE_LEVEL_MAX);
    dkv_features_met(node, &(dkv_moment){.effects = &effects}, 1,
                     (dkv_told_features){.highest = DKV_FEATURE_LEVEL_MAX, .level = 2});
    CHECK(level_of(0) == 2 && node->feature.kept.promised == DKV_FEATURE_LEVEL_MAX);
    dkv_world_del(world);
}

/* Bit n of `seen` stands for level n. */
static void a_few_campaigns_upgrade_from_each_earlier_level(void) {
    unsigned seen = 0;
    for (uint64_t seed = 1; seed <= 20; seed++) seen |= 1u << dkv_upgrades_old_level(seed);
    CHECK(seen == (1u << DKV_FEATURE_LEVEL_MAX) - 2);
}

/* A plain SET and an increment reach two nodes at once. Both must succeed. */
static void race_for_new_key(unsigned number) {
    char key[16];
    snprintf(key, sizeof key, "race%u", number);
    dkv_request request = {.op = DKV_OP_INCREMENT,
                           .level = DKV_LEVEL_QUORUM,
                           .key = dkv_slice_of(key),
                           .local.wait_ms = 4000,
                           .local.waits_long = true};
    uint64_t increment = submit((uint16_t)(number % 3), request);
    CHECK(dkv_world_run_for(world, (int64_t)dkv_rand_below(&dice, MS)) == DKV_OK);
    request.op = DKV_OP_PUT;
    request.value = dkv_slice_of("1");
    uint64_t set = submit((uint16_t)((number + 1) % 3), request);
    CHECK(await(increment) == DKV_OK && await(set) == DKV_OK);
}

static void races_have_outcomes_while_an_upgrade_finishes(void) {
    earlier_release = 1;
    earlier_level = DKV_FEATURE_TRACED_SETS;
    setup(3, 0, 3);
    earlier_release = earlier_level = 0;
    dkv_world_install(world, 0, DKV_FEATURE_LEVEL_MAX);
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK);
    CHECK(level_of(0) == DKV_FEATURE_TRACED_SETS);
    CHECK(dkv_world_ask_upgrade(world, 0, false) == DKV_OK);
    for (unsigned i = 0; i < 300; i++) race_for_new_key(i);
    CHECK(level_of(0) == DKV_FEATURE_LEVEL_MAX);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(races_have_outcomes_while_an_upgrade_finishes),
    CHECK_TEST(a_new_cluster_begins_at_the_highest_level),
    CHECK_TEST(teams_keep_no_links_from_meeting_each_other),
    CHECK_TEST(a_new_cluster_waits_for_its_last_node),
    CHECK_TEST(an_early_change_keeps_the_level),
    CHECK_TEST(an_early_change_does_not_wait_for_a_dead_node),
    CHECK_TEST(a_request_above_the_level_names_the_command),
    CHECK_TEST(a_new_cluster_begins_at_the_lowest_promise),
    CHECK_TEST(a_promise_outlasts_news_of_a_lower_level),
    CHECK_TEST(a_few_campaigns_upgrade_from_each_earlier_level),
};

CHECK_MAIN(tests)
