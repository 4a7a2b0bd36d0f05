/* Requests that their node tries again (csrc/core/coordinator/outcome/retry.h). */
#include "base/plant.h"
#include "change_world.h"
#include "model/retry.h"

static void stall(unsigned ms) {
    dkv_world_pause(world, 0);
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
    dkv_world_resume(world, 0);
}

/* A plain SET meets a replica that hangs. After `ms`, its own node stalls for `stall_ms`. */
static void set_beside_hung_replica(unsigned ms, unsigned stall_ms) {
    uint64_t op;
    dkv_request set = {.op = DKV_OP_PUT,
                       .level = DKV_LEVEL_QUORUM,
                       .key = dkv_slice_of("key"),
                       .awaits_all = true,
                       .timeout_ms = 10000,
                       .local.wait_ms = 3000,
                       .local.waits_long = true};
    setup(3, 0, 3);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK); /* the links of the start close */
    dkv_world_pause(world, 2);
    CHECK(dkv_world_submit(world, 0, 0, &set, &op) == DKV_OK);
    stall(100); /* the handshake alone takes just the time that the write has */
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
    stall(stall_ms);
    CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
    CHECK(!dkv_world_op(world, op)->result.err);
    dkv_world_del(world);
}

/* Rule 4. Some of the stalls begin in the pause after the first try. */
static void a_write_that_a_handshake_has_made_late_is_tried_again(void) {
    set_beside_hung_replica(0, 0);
    for (unsigned ms = 0; ms < 200; ms += DKV_RETRY_MIN_MS)
        set_beside_hung_replica(DKV_BEGIN_MS + ms, 3000);
}

#define CLIENTS 24u

/* Each key has several clients at one node, so some always wait for the next round. */
static uint64_t increment(uint32_t client) {
    char key[] = {(char)('a' + client / 4), 0};
    uint64_t op;
    dkv_request request = {
        .op = DKV_OP_INCREMENT, .by = 1, .key = dkv_slice_of(key), .local.wait_ms = 3000};
    CHECK(dkv_world_submit(world, client, (int)(client / 4 % 3), &request, &op) == DKV_OK);
    return op;
}

static void no_update_fails_when_its_key_leaves_the_coordinator(void) {
    uint64_t ops[CLIENTS];
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    scatters_updates = true; /* a former replica rarely coordinates otherwise */
    setup(7, 4, 3);
    scatters_updates = false;
    for (uint32_t i = 0; i < CLIENTS; i++) ops[i] = increment(i);
    dkv_cluster_map *map = copy_map();
    for (uint16_t i = 3; i < 7; i++) add(map, i);
    change(0, map);
    dkv_cluster_map_del(map);
    for (uint16_t i = 3; i < 7; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    for (unsigned ms = 0, after_ms = 0; after_ms < 200; ms++) {
        CHECK(ms < 60000 && dkv_world_run_for(world, MS) == DKV_OK);
        after_ms += dkv_world_map(world)->move == DKV_MOVE_NONE;
        for (uint32_t i = 0; i < CLIENTS; i++) {
            const dkv_sim_op *op = dkv_world_op(world, ops[i]);
            if (op->answered_ns < 0) continue;
            if (op->result.err) puts(op->result.detail);
            CHECK(!op->result.err);
            ops[i] = increment(i);
        }
    }
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(no_update_fails_when_its_key_leaves_the_coordinator),
    CHECK_TEST(a_write_that_a_handshake_has_made_late_is_tried_again),
};

CHECK_MAIN(tests)
