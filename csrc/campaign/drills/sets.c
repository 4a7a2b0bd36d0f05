/* A drill with a plain SET that a replica misses (coordinator/write/write.c, relay.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define MISSES_MAX 100u
#define MISS_NS (20 * MS)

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

void dkv_drills_sets(dkv_drill *s) {
    dkv_drill_play(s, cut_off);
}
