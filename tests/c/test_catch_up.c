/* Reads through a node that is catching up (csrc/core/heal/catch_up.c). */
#include "checked_world.h"

#define DELETED_KEYS 20u

/* The node starts to read an old value from its disk. Before the disk answers, a hint deletes the
 * key, and the node finishes catching up. Or the slow disk delays its handshakes. */
static void read_during_catch_up(uint16_t via, int64_t after_start_ns, uint32_t disk_us) {
    begin(3, 0, 3);
    for (unsigned key = 0; key < DELETED_KEYS; key++) {
        CHECK(run_op(DKV_OP_PUT, key, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    }
    dkv_world_kill(world, 0);
    for (unsigned key = 0; key < DELETED_KEYS; key++) {
        CHECK(run_op(DKV_OP_DELETE, key, 1, DKV_LEVEL_QUORUM)->err == DKV_OK);
    }
    CHECK(dkv_world_start(world, 0) == DKV_OK);
    CHECK(dkv_world_run_for(world, after_start_ns) == DKV_OK);
    uint64_t first = dkv_world_ops(world);
    dkv_world_slow_disk(world, 0, disk_us, 0);
    for (unsigned key = 0; key < DELETED_KEYS; key++) {
        char name[16];
        snprintf(name, sizeof name, "key%u", key);
        dkv_request get = {.op = DKV_OP_GET, .key = dkv_slice_of(name)};
        uint64_t number;
        CHECK(dkv_world_submit(world, 1 + key, via, &get, &number) == DKV_OK);
    }
    CHECK(dkv_world_run_for(world, MS / 4) == DKV_OK);
    dkv_world_slow_disk(world, 0, 0, 0);
    advance(3000);
    for (uint64_t number = first; number < dkv_world_ops(world); number++) {
        CHECK(dkv_world_op(world, number)->result.err == DKV_ERR_NOT_FOUND);
    }
    discard();
}

static void a_slow_disk_read_returns_no_value_that_was_deleted_before(void) {
    for (int64_t ns = 0; ns < 8 * MS; ns += MS / 4) {
        read_during_catch_up(0, ns, 40000);
        read_during_catch_up(1, ns, 40000);
        read_during_catch_up(0, ns, 700000);
    }
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(a_slow_disk_read_returns_no_value_that_was_deleted_before),
};

CHECK_MAIN(tests)
