/* What a client hears if its node gives up between two tries (csrc/coordinator/retry.h). */
#include "change_world.h"
#include "model/retry.h"

static void stall(unsigned ms) {
    dkv_world_pause(world, 0);
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
    dkv_world_resume(world, 0);
}

/* A plain SET meets a replica that hangs. After `ms`, its own node stalls until the time is up. */
static bool is_given_up(unsigned ms) {
    uint64_t op;
    dkv_request set = {.op = DKV_OP_PUT,
                       .level = DKV_LEVEL_QUORUM,
                       .key = dkv_slice_of("key"),
                       .awaits_all = true,
                       .timeout_ms = 10000,
                       .wait_ms = 3000};
    setup(3, 0, 3);
    CHECK(dkv_world_run_for(world, 5000 * MS) == DKV_OK); /* the links of the start close */
    dkv_world_pause(world, 2);
    CHECK(dkv_world_submit(world, 0, 0, &set, &op) == DKV_OK);
    stall(100); /* the handshake alone takes just the time that the write has */
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
    stall(set.wait_ms);
    CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
    const dkv_sim_result *result = &dkv_world_op(world, op)->result;
    CHECK(!result->err || !strstr(result->detail, "restart"));
    bool is = result->err && strstr(result->detail, "waited for a connection to a replica");
    dkv_world_del(world);
    return is;
}

/* Rule 4. The loop looks for the pause after the first try. */
static void a_write_that_a_handshake_has_made_late_blames_no_restart(void) {
    for (unsigned ms = DKV_BEGIN_MS; !is_given_up(ms); ms += DKV_RETRY_MIN_MS / 2) CHECK(ms < 3000);
}

static const check_test tests[] = {
    CHECK_TEST(a_write_that_a_handshake_has_made_late_blames_no_restart),
};

CHECK_MAIN(tests)
