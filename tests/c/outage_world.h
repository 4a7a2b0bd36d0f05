/* A simulated cluster for the drill of campaign/drills/one_fault.h. */
#ifndef DKV_TESTS_OUTAGE_WORLD_H
#define DKV_TESTS_OUTAGE_WORLD_H

#include "base/plant.h"
#include "campaign/drills/one_fault.h"
#include "campaign/workloads/scripts.h"
#include "check.h"

static dkv_world *world;

static void setup_with(unsigned n_nodes, uint8_t copies, dkv_world_options options) {
    dkv_cluster_map *map;
    CHECK(!dkv_plant_choose(getenv("DKV_PLANT"))); /* see test_planted.py */
    CHECK(!dkv_cluster_map_new("test", copies, &map));
    for (unsigned i = 0; i < n_nodes; i++) {
        uint32_t indices[] = {0, 1, 2, 3, 4, 5, 6, 7};
        char id[16];
        snprintf(id, sizeof id, "n%u", i + 1);
        CHECK(!dkv_cluster_map_add(
            map, &(dkv_member){.id = id, .token_indices = indices, .n_token_indices = 8}));
    }
    options.map = map;
    options.in_sync = true;
    options.run_script = dkv_scripts_imitate;
    options.segment_bytes = 65536; /* so that a full disk soon matters */
    CHECK(!dkv_world_new(&options, &world));
    dkv_cluster_map_del(map);
    CHECK(!dkv_world_run_for(world, 3000 * MS));
}

static void setup(unsigned n_nodes, unsigned run) {
    setup_with(n_nodes, 3, (dkv_world_options){.seed = 100 * check_seed + run});
}

/* The latest one comes first. */
static void print_attempts(uint64_t number) {
    if (number >= dkv_world_ops(world)) return;
    const dkv_sim_op *op = dkv_world_op(world, number);
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *one = dkv_world_attempt(world, a);
        printf("  %s%s for node %u at %d ms: %s\n",
               one->request.ticket.hlc & DKV_TICKET_SHORT ? "short " : "",
               one->request.is_repeated ? "question" : "try", one->node, (int)(one->sent_ns / MS),
               one->result.detail ? one->result.detail : "-");
    }
}

static void survive(dkv_outage outage) {
    int err = 0;
    dkv_violation violation = {0};
    uint64_t seed = dkv_world_seed(world);
    dkv_drill s = {
        .world = world, .rand = {seed}, .number = (unsigned)seed, .err = &err, .out = &violation};
    dkv_drill_outage(&s, outage);
    if (s.is_over) printf("world %u, op %d: %s\n", s.number, (int)violation.ops[0], violation.text);
    if (s.is_over) print_attempts(violation.ops[0]);
    dkv_world_del(world);
    CHECK(!s.is_over);
}

#endif
