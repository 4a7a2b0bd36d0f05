/* The planned restarts of a campaign (coordinator/request/restart.h). An operator restarts one node
 * after the other. Among other faults, the operator does not wait until the cluster has recovered,
 * and a node may stay away for longer than requests can wait.
 *
 * What can go wrong happens in the milliseconds when a node leaves or returns. So a *burst* of
 * increments begins just before both, on a new key that this node owns.
 *
 * The phases, which dkv_restarts_act changes:
 *
 *   NONE -> SOON      a node is chosen; a burst begins
 *   SOON -> LEAVES    it gets the signal
 *   LEAVES -> AWAY    its process has ended
 *   AWAY -> NONE      a burst begins; campaign/faults/chaos.c starts the node a moment later */
#include <stdio.h>

#include "base/err.h"
#include "campaign/campaign_state.h"

#define FIRST_CLIENT 2000000u /* the other clients of a campaign have lower numbers */
#define BURST_OPS 16u         /* few enough for the search of linear.h */
#define BURST_LEAD_NS (3 * MS)
#define KEYS_TRIED 100u
#define RESTARTS_MAX 12u

static uint64_t draw(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->restarts.rand, bound);
}

/* Among other faults, the node waits for longer than its client. */
void dkv_restarts_choose_edge(campaign *c, dkv_request *request, int via) {
    if (!has_fault(c, DKV_FAULT_RESTART) || via == DKV_SIM_ANY || request->copies) return;
    if (only_restarts(c)) {
        request->local.wait_ms = DKV_TIMEOUT_DEFAULT_MS;
    } else if (draw(c, 4)) {
        request->local.wait_ms = 8000;
    }
}

/* ---- bursts ---- */

static dkv_slice burst_key(const campaign *c, char text[32]) {
    snprintf(text, 32, DKV_UPDATES_PREFIX "-burst%u", c->restarts.burst_key);
    return dkv_slice_of(text);
}

void dkv_restarts_begin_burst(campaign *c) {
    restarts *r = &c->restarts;
    char text[32];
    r->burst_left = BURST_OPS;
    for (unsigned i = 0; i < KEYS_TRIED; i++) {
        r->burst_key++;
        uint64_t token = dkv_hash_key(0, burst_key(c, text)).token;
        if (dkv_ring_replicas(dkv_world_ring(c->world), token)[0] == r->node) return;
    }
}

static int go_on_with_burst(campaign *c) {
    restarts *r = &c->restarts;
    for (unsigned i = 0; i < BURST_CLIENTS && r->burst_left; i++) {
        uint64_t op = r->burst_ops[i];
        if (op && dkv_world_op(c->world, op - 1)->answered_ns < 0) continue;
        char text[32];
        dkv_request request = {.op = DKV_OP_INCREMENT,
                               .level = draw(c, 6) ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL,
                               .by = INT64_C(1) << r->burst_left--,
                               .key = burst_key(c, text)};
        int via = draw(c, 2) ? DKV_SIM_ANY : (int)draw(c, c->chaos.n_nodes);
        dkv_restarts_choose_edge(c, &request, via);
        int err = dkv_world_submit(c->world, FIRST_CLIENT + i, via, &request, &op);
        if (err) return err;
        r->burst_ops[i] = op + 1;
    }
    return DKV_OK;
}

/* ---- the operator ---- */

/* Like `dkv restart --check`. */
static bool may_restart(const campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        const dkv_node *node = dkv_world_node(c->world, i);
        dkv_node_status status;
        if (!node) return false;
        dkv_node_status_get(node, &status);
        if (!status.caught_up) return false;
        for (uint16_t peer = 0; peer < c->chaos.n_nodes; peer++) {
            if (dkv_node_reach(node, peer) == DKV_REACH_DOWN) return false;
        }
    }
    return true;
}

static int64_t choose_absence(campaign *c) {
    uint64_t most_ms = !draw(c, 2) ? 30 : only_restarts(c) || draw(c, 2) ? 1000 : 7000;
    return BURST_LEAD_NS + (int64_t)draw(c, most_ms * MS);
}

static void next_phase(campaign *c, int64_t now) {
    restarts *r = &c->restarts;
    switch (r->phase) {
    case RESTART_NONE:
        if (r->count == RESTARTS_MAX || (only_restarts(c) && !may_restart(c))) return;
        r->node = (uint16_t)draw(c, c->chaos.n_nodes);
        dkv_restarts_begin_burst(c);
        r->next_ns = now + (int64_t)draw(c, BURST_LEAD_NS);
        r->phase = RESTART_SOON;
        break;
    case RESTART_SOON:
        r->phase = RESTART_NONE;
        if (dkv_world_leave(c->world, r->node, only_restarts(c) || draw(c, 4))) return;
        r->count++;
        r->phase = RESTART_LEAVES;
        break;
    case RESTART_LEAVES:
        if (dkv_world_is_running(c->world, r->node)) return;
        c->chaos.restart_at[r->node] = now + choose_absence(c);
        r->next_ns = c->chaos.restart_at[r->node] - BURST_LEAD_NS;
        r->phase = RESTART_AWAY;
        break;
    case RESTART_AWAY:
        dkv_restarts_begin_burst(c);
        r->next_ns = now + BURST_LEAD_NS + (int64_t)draw(c, 1000 * MS);
        r->phase = RESTART_NONE;
        break;
    }
}

int dkv_restarts_act(campaign *c) {
    if (!has_fault(c, DKV_FAULT_RESTART) && !c->single.is_on) return DKV_OK;
    int64_t now = dkv_world_now(c->world);
    if (now >= c->restarts.next_ns) next_phase(c, now);
    /* Then single.c begins the next restart. */
    if (c->single.is_on && c->restarts.phase == RESTART_NONE) c->restarts.next_ns = INT64_MAX;
    return go_on_with_burst(c);
}

bool dkv_restarts_check(const campaign *c, dkv_violation *out) {
    for (uint64_t i = 0; only_restarts(c) && i < dkv_world_ops(c->world); i++) {
        const dkv_sim_result *result = &dkv_world_op(c->world, i)->result;
        int err = result->err;
        if (dkv_world_op(c->world, i)->request.op == DKV_OP_WAIT) continue; /* it is sent again */
        if (!err || err == DKV_ERR_NOT_FOUND || err == DKV_ERR_CONDITION) continue;
        return dkv_check_fail(out, DKV_RULE_NOTICED_RESTART, i, NO_OP, "%s: %s", dkv_err_name(err),
                              result->detail);
    }
    return true;
}
