/* How the members of a large cluster learn its settings (csrc/core/node/settings.h). */
#include "base/plant.h"
#include "change_world.h"
#include "coordinator/request/relay.h"
#include "node/internal.h"

#define NODES (DKV_SMALL_CLUSTER_MAX + 1)
#define BUDGET 4000000u

static bool is_replica(uint16_t node, uint8_t database, const char *key) {
    dkv_key_hash hash = dkv_hash_key(database, dkv_slice_of(key));
    const uint16_t *list = dkv_ring_replicas(dkv_world_ring(world), hash.token);
    return node == list[0] || node == list[1] || node == list[2];
}

static void run(uint16_t via, dkv_request request) {
    CHECK(!await(submit(via, request)));
}

static void set_budget(uint16_t via, unsigned bytes) {
    char text[16];
    snprintf(text, sizeof text, "%u", bytes);
    CHECK(!await(send_setting(via, DKV_SETTING_CACHE "1", text)));
}

static uint64_t budget_at(uint16_t node) {
    return dkv_node_settings(dkv_world_node(world, node))->values.budget_bytes[1];
}

/* Rules 1 and 5. The member only stores records: no client asks it. */
static void a_member_that_has_missed_a_change_learns_it_after_its_pause(void) {
    setup(NODES, 0, 3);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    const uint16_t *list =
        dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, dkv_slice_of("other")).token);
    uint16_t via = list[0], absent = list[2];
    CHECK(!is_replica(absent, DKV_DATABASE_RESERVED, DKV_SETTINGS_KEY));
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of("other")};

    /* At first it has no copy, and then an outdated one. */
    for (unsigned former = 0; former <= BUDGET; former += BUDGET) {
        dkv_world_firewall(world, absent, true);
        set_budget(via, former + BUDGET);
        CHECK(dkv_world_run_for(world, 20000 * MS) == DKV_OK);
        dkv_world_firewall(world, absent, false);
        CHECK(dkv_world_run_for(world, 20000 * MS) == DKV_OK);
        for (uint16_t m = 0; m < NODES; m++)
            CHECK(budget_at(m) == (m == absent ? former : former + BUDGET));
        run(via, put);
        CHECK(dkv_world_run_for(world, 61000 * MS) == DKV_OK);
        CHECK(budget_at(absent) == former);
        run(via, put);
        CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK);
        CHECK(budget_at(absent) == former + BUDGET);
    }
    dkv_world_del(world);
}

static uint64_t backup_at(uint16_t node) {
    return dkv_node_settings(dkv_world_node(world, node))->values.backup_ms;
}

/* Rule 6. */
static void an_idle_member_that_has_missed_the_report_of_a_backup_learns_it(void) {
    setup(5, 0, 3);
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    uint16_t absent = 0, via = 0;
    while (is_replica(absent, DKV_DATABASE_RESERVED, DKV_SETTINGS_KEY)) absent++;
    while (!is_replica(via, DKV_DATABASE_RESERVED, DKV_SETTINGS_KEY)) via++;
    CHECK(!await(send_setting(via, DKV_SETTING_BACKUP "a", "1 2 moment")));
    CHECK(dkv_world_run_for(world, 2000 * MS) == DKV_OK);
    dkv_world_firewall(world, absent, true);
    CHECK(!await(send_setting(via, DKV_SETTING_BACKUP "a", "3 4 moment")));
    CHECK(dkv_world_run_for(world, 10000 * MS) == DKV_OK);
    dkv_world_firewall(world, absent, false);
    CHECK(backup_at(via) == 3 && backup_at(absent) == 1);
    CHECK(dkv_world_run_for(world, 30000 * MS) == DKV_OK);
    CHECK(backup_at(absent) == 3);
    dkv_world_del(world);
}

/* Rule 1. The node has stored the settings after a later promise, so its reads try to repair it. */
static void a_read_of_the_settings_causes_no_other(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(3, 0, 3);
    set_budget(0, 0);
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    dkv_key_hash hash = dkv_hash_key(DKV_DATABASE_RESERVED, dkv_slice_of(DKV_SETTINGS_KEY));
    uint16_t node = dkv_ring_replicas(dkv_world_ring(world), hash.token)[0];
    dkv_replica *replica = dkv_world_node(world, node)->replica;
    dkv_store_entry stored;
    CHECK(dkv_store_peek(replica->options.store, hash, &stored) == DKV_OK);
    dkv_promises_give(replica->promises, hash,
                      (dkv_version){stored.version.hlc + 4, DKV_BALLOT_ORIGIN});
    dkv_store_applied applied = {.hash = hash, .is_stored = true, .held = DKV_HELD};
    dkv_promises_check(replica->promises, stored.version, &applied);
    run(node, (dkv_request){.op = DKV_OP_PUT, .key = dkv_slice_of("other")});
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    uint64_t reads = replica->settings.n_begun;
    CHECK(dkv_world_run_for(world, 3000 * MS) == DKV_OK);
    CHECK(replica->settings.n_begun == reads && !replica->settings.has_failed);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(a_member_that_has_missed_a_change_learns_it_after_its_pause),
    CHECK_TEST(an_idle_member_that_has_missed_the_report_of_a_backup_learns_it),
    CHECK_TEST(a_read_of_the_settings_causes_no_other),
};

CHECK_MAIN(tests)
