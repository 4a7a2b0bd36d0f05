/* Nodes join, fail and are replaced in a large simulated cluster. tests/bench/thousand.c does the
 * same with 1,000 nodes. */
#include "check.h"
#include "large_cluster.h"

#define NODES 60u
#define IDLE_MS 70000 /* longer than unused links stay open */

/* Nodes know the map without delay, and have at most one link in each direction to every other. */
static void check_change(large_cluster *c) {
    large_end(c);
    const large_phase *p = &c->phase;
    uint16_t members = dkv_world_map(c->world)->n_numbers;
    CHECK(p->operations > 0 && p->failed == 0);
    CHECK(c->all_know && p->known_ns <= 100 * LARGE_MS);
    CHECK(p->links_most <= 2u * (members - 1u));
}

static void check_end(large_cluster *c) {
    uint64_t differences;
    CHECK(large_count_lost(c) == 0);
    CHECK(dkv_world_differences(c->world, NULL, NULL, &differences) == DKV_OK && differences == 0);
}

/* A node joins. Later one loses its machine, and another one takes its place. */
static void join_and_replace(bool in_teams) {
    large_cluster c;
    uint16_t n = NODES, dead = 7;
    CHECK(large_new(&c, n, in_teams, check_seed) == DKV_OK);
    large_begin(&c);
    CHECK(large_change(&c, n, -1) == DKV_OK && dkv_world_map(c.world)->n_members == n + 1);
    check_change(&c);
    large_begin(&c);
    dkv_world_power_cut(c.world, dead);
    large_run(&c, 3000, true);
    large_end(&c);
    CHECK(c.err == DKV_OK && c.phase.operations > 0 && c.phase.failed == 0);
    large_begin(&c);
    CHECK(large_change(&c, n + 1, dead) == DKV_OK && dkv_world_map(c.world)->n_members == n + 1);
    check_change(&c);
    CHECK(!dkv_world_is_member(c.world, dead) && dkv_world_is_member(c.world, n + 1));
    check_end(&c);
    large_run(&c, IDLE_MS, false);
    large_begin(&c);
    large_run(&c, 1, false);
    CHECK(c.err == DKV_OK && c.phase.links_most == 0);
    large_del(&c);
}

static void nodes_join_and_are_replaced(void) {
    join_and_replace(false);
}

static void members_of_teams_join_and_are_replaced(void) {
    join_and_replace(true);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(nodes_join_and_are_replaced),
    CHECK_SLOW_TEST(members_of_teams_join_and_are_replaced),
};
CHECK_MAIN(tests)
