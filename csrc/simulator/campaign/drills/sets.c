/* Drills with a plain SET that a replica misses (coordinator/write/write.c, relay.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define MISSES_MAX 100u
#define MISS_NS (20 * MS)
#define READS_MAX 30u

static uint64_t get(dkv_drill *s, uint16_t via) {
    uint64_t op = dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_GET, .failover = true}, "$x");
    dkv_drill_await(s, op);
    return op;
}

/* A replica has answered so many misses that it holds leases. Then the client's node cannot reach
 * it any more. The SET succeeds all the same, and the replica does not deny it. */
static void cut_off(dkv_drill *s) {
    if (!dkv_drill_needs_three(s)) return;
    uint16_t reader = dkv_drill_replicas(s, "x")[0], second = dkv_drill_replicas(s, "x")[1];
    int via = dkv_drill_outsider(s, "x");
    if (via == DKV_SIM_ANY || dkv_drill_roll(s, 4) == 0) via = second;
    dkv_request set = {.op = DKV_OP_DELETE, .level = DKV_LEVEL_QUORUM};
    dkv_policies_apply_to_set(&(dkv_redis_policy){0}, s->world, via, &set);
    for (unsigned i = 0; i < 2; i++) { /* these open the links */
        dkv_drill_prepare(s, dkv_drill_send(s, via, set, "$x"));
        dkv_drill_run(s, 200 * MS);
    }
    uint64_t alone = dkv_world_counts(s->world).misses_alone;
    for (unsigned i = 0; i < MISSES_MAX && dkv_world_counts(s->world).misses_alone == alone; i++) {
        get(s, reader);
        dkv_drill_run(s, MISS_NS);
    }
    dkv_world_cut(s->world, (uint16_t)via, reader);
    set.op = DKV_OP_PUT;
    set.value = dkv_slice_of("value");
    uint64_t op = dkv_drill_send(s, via, set, "$x");
    while (dkv_drill_op(s, op)->answered_ns < 0 && dkv_drill_run(s, MISS_NS)) get(s, reader);
    if (s->is_over) return;
    const dkv_sim_op *done = dkv_drill_op(s, op);
    DKV_DRILL_CHECK(s, !done->result.err || !s->c->is_calm, HELD_UP, op, "%s", done->result.detail);
    if (!dkv_drill_goes_on_if(s, !done->result.err)) return;
    uint64_t read = get(s, reader);
    const dkv_sim_result *found = &dkv_drill_op(s, read)->result;
    DKV_DRILL_CHECK(s, found->err != DKV_ERR_NOT_FOUND || found->missing.n, FALSE_NOT_FOUND, read,
                    "a replica with leases denies a confirmed SET");
}

/* Sends a Redis client's request for the key, and waits for its answer. */
static uint64_t perform(dkv_drill *s, uint16_t via, dkv_request form) {
    uint64_t op = dkv_drill_send_as_redis(s, via, form, "$x");
    dkv_drill_await(s, op);
    return op;
}

static void check_prompt(dkv_drill *s, uint64_t op) {
    if (s->c->is_calm) dkv_drill_expect_prompt(s, op);
}

/* A link between two replicas breaks, with or without leases. No node serves the former value. */
static void read_past_cut(dkv_drill *s) {
    const dkv_request read = {.op = DKV_OP_GET};
    uint16_t reader = dkv_drill_replicas(s, "x")[0], writer = dkv_drill_replicas(s, "x")[1];
    uint8_t level = dkv_node_feature_level(dkv_world_node(s->world, reader));
    if (!dkv_drill_needs(s, dkv_has(level, DKV_FEATURE_FRESH_READS))) return;
    dkv_request set = {.op = DKV_OP_PUT, .value = dkv_slice_of("old")};
    dkv_drill_prepare(s, perform(s, writer, set));
    for (uint64_t n = dkv_drill_roll(s, READS_MAX); n && dkv_drill_run(s, MISS_NS); n--) {
        perform(s, reader, read);
    }
    dkv_world_cut(s->world, writer, reader);
    set.value = dkv_slice_of("new");
    if (dkv_drill_roll(s, 2)) set = (dkv_request){.op = DKV_OP_DELETE};
    uint64_t op = perform(s, writer, set);
    check_prompt(s, op);
    dkv_drill_prepare(s, op);
    for (unsigned i = 0; i < 3; i++) {
        op = perform(s, i ? dkv_drill_member(s) : reader, read);
        check_prompt(s, op);
        if (s->is_over) return;
        const dkv_sim_result *found = &dkv_drill_op(s, op)->result;
        DKV_DRILL_CHECK(s, found->err || dkv_slice_eq(found->value, set.value), STALE_READ, op,
                        "a GET has missed a confirmed write");
    }
}

void dkv_drills_sets(dkv_drill *s) {
    dkv_drill_play(s, cut_off);
    /* A smaller cluster has already counted as unfit. */
    if (dkv_ring_replication(dkv_world_ring(s->world)) >= 3) dkv_drill_play(s, read_past_cut);
}
