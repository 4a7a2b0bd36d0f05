/* Checks STAYS_BEHIND for the watchers (watchers.c) when the replicas are identical again: first
 * for what the faults have left, and then for new writes. A watcher must hear of these long before
 * a refresh (model/wait.h) would hide a fault. */
#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/checks/check_state.h"

#define PROMPT_NS (2000 * MS)
#define BURSTS 4u
#define SYNC_NS (120000 * MS) /* a node gives up unreadable records after a minute */

/* A cluster stays at feature level 1 if it is changed before all its nodes have met. */
static bool has_level_2(const campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        const dkv_node *node =
            dkv_world_is_member(c->world, i) ? dkv_world_node(c->world, i) : NULL;
        if (node && dkv_node_feature_level(node) < 2) return false;
    }
    return true;
}

static bool are_in_sync(const campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        const dkv_node *node =
            dkv_world_is_member(c->world, i) ? dkv_world_node(c->world, i) : NULL;
        if (node && !dkv_trust_in_sync(dkv_node_trust(node))) return false;
    }
    return true;
}

/* Until then, quorum reads may fail. A node without other replicas never gets in sync again. */
static bool wait_for_sync(campaign *c, int *err, dkv_violation *out) {
    int64_t end_ns = dkv_world_now(c->world) + SYNC_NS;
    bool has_peers = dkv_ring_replication(dkv_world_ring(c->world)) > 1;
    while (has_peers && !are_in_sync(c) && dkv_world_now(c->world) < end_ns) {
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
    return true;
}

/* Compares what the watcher knows with a get. */
static bool check_current(campaign *c, unsigned number, int *err, dkv_violation *out) {
    const watcher *w = &c->watching.all[number];
    char text[DKV_SHORT_KEY_MAX + 1];
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM};
    uint64_t op;
    dkv_watcher_name_key(c, number, text, &get);
    *err = dkv_world_submit(c->world, FIRST_WATCHER + number, DKV_SIM_ANY, &get, &op);
    if (!*err) *err = dkv_world_run_until_done(c->world, op);
    if (*err) return false;
    const dkv_sim_result *found = &dkv_world_op(c->world, op)->result;
    bool has_failed = found->err && found->err != DKV_ERR_NOT_FOUND;
    if (dkv_excused_note(&c->check->excused, DKV_EXCUSE_UNREAD_WATCH, has_failed)) return true;
    uint64_t digest = found->err ? 0 : dkv_seen_digest(0, found->value);
    if (w->seen.is_known && w->seen.digest == digest) return true;
    return dkv_check_fail(out, DKV_RULE_STAYS_BEHIND, op, w->news,
                          "watcher %u still knows version " VERSION_FORMAT, number,
                          VERSION_ARGS(w->seen.version));
}

/* Writes that follow each other at once, so that they meet the gets of the watchers' nodes. */
static int write_burst(campaign *c) {
    int err = DKV_OK;
    for (uint64_t left = 2 + below(c, 2 * watched_keys(c)); left && !err; left--) {
        dkv_request request = {.op = below(c, 4) ? DKV_OP_PUT : DKV_OP_DELETE,
                               .level = (dkv_level)(DKV_LEVEL_ONE + below(c, 3))};
        if (request.op == DKV_OP_PUT && c->uses_ttl && !below(c, 3)) request.ttl_ms = 300;
        uint64_t op;
        err = dkv_campaign_perform(c, request, (unsigned)below(c, watched_keys(c)), &op);
    }
    return err;
}

bool dkv_watchers_end(campaign *c, int *err, dkv_violation *out) {
    if (!c->watching.is_on) return true;
    if (!wait_for_sync(c, err, out)) return false;
    bool works = !dkv_excused_note(&c->check->excused, DKV_EXCUSE_UNREAD_WATCH, !has_level_2(c));
    for (unsigned round = 0; works && round <= BURSTS; round++) {
        if (round) *err = write_burst(c);
        int64_t ns = PROMPT_NS + (round ? 0 : dkv_ns_of_ms(DKV_REFRESH_MS));
        if (*err || !dkv_campaign_advance(c, ns, false, err, out)) return false;
        for (unsigned i = 0; i < WATCHERS; i++) {
            if (!(round && dkv_watcher_follows_sum(c, i)) && !check_current(c, i, err, out))
                return false;
        }
    }
    c->watching.is_on = false;
    return true;
}
