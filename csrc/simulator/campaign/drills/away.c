/* The step of a campaign in which a node misses writes, and comes back. */
#include "base/err.h"
#include "campaign/campaign_state.h"

#define CATCH_UP_NS (60000 * MS)

static bool has_caught_up(const campaign *c, uint16_t node) {
    dkv_node_status status = {0};
    const dkv_node *running = dkv_world_node(c->world, node);
    if (running) dkv_node_status_get(running, &status);
    return status.caught_up;
}

/* If `node` answers a read at level one, it has the result of the write with the number `written`.
 * Other replicas may have missed that write without knowing it. */
static bool check_read(campaign *c, uint16_t node, unsigned key, uint64_t written, int *err,
                       dkv_violation *out) {
    uint64_t number;
    *err = dkv_campaign_perform(c, (dkv_request){.op = DKV_OP_GET}, key, &number);
    if (*err) return false;
    const dkv_sim_result *read = &dkv_world_op(c->world, number)->result;
    const dkv_sim_result *write = &dkv_world_op(c->world, written)->result;
    bool is_own = read->holding.n == 1 && read->holding.nodes[0] == node;
    if (read->err || !is_own || dkv_version_cmp(read->version, write->version) >= 0) return true;
    return dkv_check_fail(out, DKV_RULE_SERVES_OLD, number, written,
                          "a node that was away has served a value that it had not compared");
}

static bool check_holds(const campaign *c, uint16_t node, uint64_t written, dkv_violation *out) {
    const dkv_sim_op *write = dkv_world_op(c->world, written);
    dkv_key_hash hash = dkv_request_hash(&write->request);
    const dkv_node *running = dkv_world_node(c->world, node);
    dkv_store_entry entry = {0};
    if (dkv_shares_find(&dkv_node_placement(running)->shares, hash.token) < 0) return true;
    dkv_store_peek(dkv_node_store(dkv_world_node(c->world, node)), hash, &entry);
    if (dkv_version_cmp(entry.version, write->result.version) >= 0) return true;
    return dkv_check_fail(out, DKV_RULE_SERVES_OLD, written, NO_OP,
                          "node %u says that it has caught up, but lacks this write", node);
}

/* Writes each key at level quorum. `written` gets the numbers of the writes that succeed. */
static int write_all(campaign *c, unsigned n, uint64_t *written) {
    for (unsigned key = 0; key < n; key++) {
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
        int err = dkv_campaign_perform(c, put, key, &written[key]);
        if (err) return err;
        if (dkv_world_op(c->world, written[key])->result.err) written[key] = NO_OP;
    }
    return DKV_OK;
}

bool dkv_campaign_check_return(campaign *c, int *err, dkv_violation *out) {
    uint64_t written[MANY_KEYS_MAX];
    uint16_t node = (uint16_t)below(c, c->chaos.n_nodes);
    unsigned n = c->n_keys;
    bool has_quorum = dkv_ring_replication(dkv_world_ring(c->world)) >= 3;
    if (!has_quorum || !dkv_world_is_member(c->world, node)) return true;
    dkv_world_kill(c->world, node);
    if ((*err = write_all(c, n, written)) || (*err = dkv_world_start(c->world, node))) return false;
    int64_t end = dkv_world_now(c->world) + CATCH_UP_NS;
    for (unsigned i = 0; !has_caught_up(c, node); i++) {
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_SERVES_OLD, NO_OP, NO_OP,
                                  "node %u does not catch up", node);
        }
        bool reads = i < n && written[i] != NO_OP;
        if (reads && !check_read(c, node, i, written[i], err, out)) return false;
        if (!reads && !dkv_campaign_advance(c, 10 * MS, false, err, out)) return false;
    }
    for (unsigned key = 0; key < n; key++) {
        if (written[key] != NO_OP && !check_holds(c, node, written[key], out)) return false;
    }
    return true;
}
