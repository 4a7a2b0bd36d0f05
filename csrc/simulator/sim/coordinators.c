/* Which coordinators the simulated clients avoid, like client/coordinators.c. They do not remember
 * refusals, so each write at level ALL finds its way again. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "model/pace.h"
#include "sim/state.h"

static uint64_t key_of(const dkv_sim_op *op, uint16_t node) {
    return (op->client + UINT64_C(1)) << 16 | node;
}

static const dkv_pace *pace_of(const dkv_world *world, const dkv_sim_op *op, uint16_t node) {
    static const dkv_pace unknown;
    const dkv_pace *pace = dkv_map_get(&world->paces, key_of(op, node));
    return pace ? pace : &unknown;
}

static bool depends_on_pace(const dkv_sim_op *op) {
    return op->via == DKV_SIM_ANY && !op->needs_all && !dkv_request_is_decided(&op->request);
}

void dkv_sim_avoid_slow(const dkv_world *world, dkv_sim_op *op) {
    uint16_t slow[DKV_REPLICATION_MAX], first = op->targets[0];
    unsigned n_slow = 0, n_quick = 0;
    if (!depends_on_pace(op)) return;
    for (unsigned i = 0; i < op->n_targets; i++) {
        uint16_t node = op->targets[i];
        if (dkv_pace_is_avoided(pace_of(world, op, node), world->now)) {
            slow[n_slow++] = node;
        } else {
            op->targets[n_quick++] = node;
        }
    }
    memcpy(op->targets + n_quick, slow, n_slow * sizeof *slow);
    op->avoids_first = op->targets[0] != first;
}

static void note_pace(dkv_world *world, const dkv_sim_op *op, const dkv_sim_attempt *attempt) {
    dkv_pace_sample sample = {attempt->sent_ns, world->now, dkv_ns_of_ms(world->options.hedge_ms),
                              INT64_MAX};
    for (unsigned i = 0; i < op->n_targets; i++) {
        uint16_t other = op->targets[i];
        if (other == attempt->node || !world->nodes[other].node) continue;
        dkv_pace_compare(&sample, pace_of(world, op, other));
    }
    dkv_pace *pace = dkv_map_get(&world->paces, key_of(op, attempt->node));
    if (!pace) {
        pace = calloc(1, sizeof *pace);
        if (!pace || dkv_map_set(&world->paces, key_of(op, attempt->node), pace)) {
            free(pace);
            world->err = DKV_ERR_NO_MEMORY;
            return;
        }
    }
    dkv_pace_note(pace, &sample);
}

/* Whether the write was refused for missing replicas, which another coordinator may reach. */
static bool lacks_replicas(const dkv_sim_op *op, const dkv_sim_result *result) {
    return op->needs_all && result->outcome == DKV_OUTCOME_NOT_APPLIED &&
           result->err == DKV_ERR_UNAVAILABLE && result->missing.n > 0 && !result->restarting;
}

static void drop_missing(dkv_sim_op *op, const dkv_sim_nodes *missing) {
    if (op->displaced >= 0) {
        op->targets[--op->n_asked] = (uint16_t)op->displaced;
        op->displaced = -1;
    }
    uint8_t kept = op->n_asked;
    for (unsigned i = op->n_asked; i < op->n_targets; i++) {
        bool is_missing = false;
        for (unsigned k = 0; k < missing->n; k++) is_missing |= missing->nodes[k] == op->targets[i];
        if (!is_missing) op->targets[kept++] = op->targets[i];
    }
    op->n_targets = kept;
}

void dkv_sim_note_coordinator(dkv_world *world, dkv_sim_op *op, const dkv_sim_attempt *attempt) {
    bool is_applied = attempt->result.outcome == DKV_OUTCOME_APPLIED;
    if (is_applied && depends_on_pace(op) && op->request.value.len <= DKV_PACE_VALUE_MAX) {
        note_pace(world, op, attempt);
    }
    if (lacks_replicas(op, &attempt->result)) drop_missing(op, &attempt->result.missing);
}

void dkv_sim_paces_free(dkv_world *world) {
    for (size_t i = 0; i < world->paces.cap; i++) free(world->paces.slots[i].value);
    dkv_map_free(&world->paces);
}
