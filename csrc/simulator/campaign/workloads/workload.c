/* The clients of a campaign: their random operations, and those that must succeed. */
#include <string.h>

#include "base/err.h"
#include "campaign/campaign_state.h"

#define OPS_MAX 1500u    /* limited because the check compares them pairwise */
#define BUSY_MAX 10u     /* attempts, half a second apart */
#define DAMAGED_MAX 150u /* the same if a disk has unreadable records: given up in a minute */
#define TOO_EARLY_ONE_IN 8u

static dkv_level choose_level(campaign *c) {
    return (dkv_level)PICK(c, DKV_LEVEL_DEFAULT, DKV_LEVEL_DEFAULT, DKV_LEVEL_ONE, DKV_LEVEL_QUORUM,
                           DKV_LEVEL_QUORUM, DKV_LEVEL_ALL);
}

/* A unique value: it begins with the number of its operation. Most values are small, some large. */
static dkv_slice make_value(campaign *c) {
    uint64_t most = below(c, 20) ? 200 : below(c, 10) ? 5000 : below(c, 4) ? 100000 : DKV_VALUE_MAX;
    size_t len = c->value_bytes ? c->value_bytes : 8 + (size_t)below(c, most - 8 + 1);
    memset(c->value, (int)below(c, 256), len);
    dkv_put_le64(c->value, dkv_world_ops(c->world));
    return (dkv_slice){c->value, len};
}

/* Clients choose the versions of their writes, except for the first ones. */
static uint32_t client_id(const campaign *c, unsigned number) {
    return c->has_short_clients ? CLIENTS_MAX + (uint32_t)dkv_world_ops(c->world) : number;
}

static int submit(campaign *c, unsigned number, dkv_request request, int via, unsigned key_number,
                  uint64_t *out) {
    client *self = &c->clients[number];
    char key[DKV_SHORT_KEY_MAX + 1];
    self->key = key_number;
    dkv_campaign_name_key(c, key_number, key, &request);
    if (request.op == DKV_OP_PUT) request.value = make_value(c);
    if (dkv_op_writes(request.op) && self->sends_last_seen) request.last_seen = self->seen;
    dkv_restarts_choose_edge(c, &request, via);
    /* Every other client reads like a Redis client. */
    if (c->has_sets && request.op == DKV_OP_GET && number % 2)
        request.is_fresh = request.local.trusts_one = true;
    if (c->has_sets && !request.local.waits_long)
        dkv_policies_apply_to_set(&c->policy, c->world, via, &request);
    return dkv_world_submit(c->world, client_id(c, number), via, &request, out);
}

int dkv_campaign_perform(campaign *c, dkv_request request, unsigned key_number, uint64_t *out) {
    int err = submit(c, 0, request, DKV_SIM_ANY, key_number, out);
    return err ? err : dkv_world_run_until_done(c->world, *out);
}

int dkv_campaign_try_too_early(campaign *c) {
    static const uint8_t key[DKV_SHORT_KEY_MAX + 1];
    bool has_old = false;
    if (below(c, TOO_EARLY_ONE_IN)) return DKV_OK;
    DKV_EACH_MEMBER(m, dkv_world_map(c->world)) {
        has_old |= !dkv_has(dkv_world_installed(c->world, m), DKV_FEATURE_LONG_KEYS);
    }
    if (!has_old) return DKV_OK;
    dkv_request request = {.op = DKV_OP_PUT, .key = {key, sizeof key}, .value = make_value(c)};
    return dkv_world_submit(c->world, 0, DKV_SIM_ANY, &request, &(uint64_t){0});
}

/* Sometimes lets another client write the key through a replica that has not confirmed this write,
 * and thus may not know the version that the next write must exceed. */
static void choose_rival(campaign *c, unsigned key, const dkv_sim_result *result) {
    if (result->outcome != DKV_OUTCOME_APPLIED || !result->missing.n || below(c, 4)) return;
    c->rival_via = result->missing.nodes[below(c, result->missing.n)];
    c->rival_key = key;
}

static int submit_rival(campaign *c, unsigned number) {
    dkv_request request = {.op = DKV_OP_PUT, .level = choose_level(c), .timeout_ms = 2000};
    int via = c->rival_via;
    c->rival_via = DKV_SIM_ANY;
    return submit(c, number, request, via, c->rival_key, &c->clients[number].op);
}

/* Writes what the client has read before, with its version, as when a backup is restored. */
static int submit_copy(campaign *c, unsigned number) {
    client *self = &c->clients[number];
    const dkv_sim_op *found = dkv_world_op(c->world, self->found);
    dkv_request request = {.op = DKV_OP_PUT,
                           .level = PICK(c, DKV_LEVEL_QUORUM, DKV_LEVEL_ALL),
                           .timeout_ms = 2000,
                           .copies = true,
                           .version = found->result.version,
                           .database = found->request.database,
                           .key = found->request.key,
                           .value = found->result.value,
                           .expires_ms = found->result.expires_ms};
    int via = below(c, 4) ? DKV_SIM_ANY : (int)below(c, c->chaos.n_nodes);
    self->found = NO_OP;
    return dkv_world_submit(c->world, client_id(c, number), via, &request, &self->op);
}

/* Short times end during the campaign. Long ones end early only by a clock that is hours ahead. */
static uint64_t choose_ttl(campaign *c) {
    static const uint64_t choices_ms[] = {0, 0, 0, 300, 2000, 3600000};
    return c->uses_ttl ? choices_ms[dkv_rand_below(&c->ttl_rand, 6)] : 0;
}

/* An operation that would succeed without any fault. Writes that meet another one may be unknown
 * below level ALL, or while a replica fills its empty store. Each client has a key for them. */
static int submit_safe(campaign *c, unsigned number) {
    dkv_request request = {.op = DKV_OP_GET, .level = choose_level(c)};
    unsigned key = (unsigned)below(c, c->n_keys);
    if (below(c, 100) < c->write_percent) {
        request.op = below(c, 100) < c->delete_percent ? DKV_OP_DELETE : DKV_OP_PUT;
        if (request.op == DKV_OP_PUT) request.ttl_ms = choose_ttl(c);
        if (request.level == DKV_LEVEL_ONE) request.level = DKV_LEVEL_ALL;
        if (request.level == DKV_LEVEL_QUORUM || c->starts_empty) key = c->n_keys + number;
    }
    int via = below(c, 4) ? DKV_SIM_ANY : (int)below(c, c->chaos.n_nodes);
    /* With the event `expired`, the nodes delete keys, and a put that meets this can be unknown. So
     * only the clients' own keys expire, and these are written by plain SETs. */
    if (c->admin.classes & DKV_CLASS_EXPIRED && c->uses_ttl &&
        (request.ttl_ms || key >= c->n_keys)) {
        key = c->n_keys + number;
        via = (int)below(c, c->chaos.n_nodes);
        request.level = DKV_LEVEL_QUORUM;
        dkv_policies_apply_to_set(&(dkv_redis_policy){0}, c->world, via, &request);
    }
    return submit(c, number, request, via, key, &c->clients[number].op);
}

static int submit_random(campaign *c, unsigned number) {
    if (only_restarts(c)) return submit_safe(c, number);
    if (c->clients[number].found != NO_OP && below(c, 20) == 0) return submit_copy(c, number);
    dkv_request request = {
        .op = DKV_OP_GET, .level = choose_level(c), .timeout_ms = PICK(c, 50, 500, 2000, 5000)};
    if (below(c, 100) < c->write_percent) {
        request.op = below(c, 100) < c->delete_percent ? DKV_OP_DELETE : DKV_OP_PUT;
        if (request.op == DKV_OP_PUT) request.ttl_ms = choose_ttl(c);
    }
    int via = below(c, 4) ? DKV_SIM_ANY : (int)below(c, c->chaos.n_nodes);
    if (c->has_sets && dkv_op_writes(request.op) && below(c, 2)) {
        request.level = DKV_LEVEL_QUORUM;
        via = (int)below(c, c->chaos.n_nodes);
    }
    return submit(c, number, request, via, (unsigned)below(c, c->n_keys), &c->clients[number].op);
}

/* Sometimes cuts the power of a node that has just confirmed a write. */
static void cut_power_of_holder(campaign *c, const dkv_sim_result *result) {
    bool may = has_fault(c, DKV_FAULT_POWER_CUT) && !c->single.is_on && result->holding.n > 0;
    if (!may || result->outcome != DKV_OUTCOME_APPLIED || below(c, 32)) return;
    dkv_world_power_cut(c->world, result->holding.nodes[below(c, result->holding.n)]);
}

static int step_client(campaign *c, unsigned number) {
    client *self = &c->clients[number];
    int64_t now = dkv_world_now(c->world);
    if (self->op != NO_OP) {
        const dkv_sim_op *op = dkv_world_op(c->world, self->op);
        if (op->answered_ns < 0) return DKV_OK;
        if (dkv_version_cmp(op->result.version, self->seen) > 0) self->seen = op->result.version;
        cut_power_of_holder(c, &op->result);
        if (!op->request.copies && !only_restarts(c)) choose_rival(c, self->key, &op->result);
        if (op->request.op == DKV_OP_GET && op->result.err == DKV_OK) self->found = self->op;
        self->op = NO_OP;
        self->next_ns = now + (int64_t)below(c, 2 * (uint64_t)c->think_ns);
    }
    if (dkv_world_ops(c->world) >= OPS_MAX + c->misses.n_ops) return DKV_OK;
    if (c->rival_via != DKV_SIM_ANY) return submit_rival(c, number);
    return now >= self->next_ns ? submit_random(c, number) : DKV_OK;
}

static bool step_workloads(campaign *c, bool busy, int *err, dkv_violation *out) {
    for (unsigned i = 0; busy && !*err && i < c->n_clients; i++) *err = step_client(c, i);
    if (busy && !*err) *err = dkv_updates_step(&c->updates);
    if (busy && !*err) *err = dkv_misses_step(c);
    if (busy && !*err) *err = dkv_cache_clients_step(&c->cache);
    if (!*err) *err = dkv_admin_step(&c->admin, busy);
    if (!*err) *err = dkv_typed_step(c->typed, busy);
    if (!*err) *err = dkv_bank_step(c->bank, busy);
    if (!*err) *err = dkv_ledgers_step(c->ledgers, busy);
    if (!*err) *err = dkv_backups_step(c->backups, busy);
    if (!*err) *err = dkv_queues_step(c->queues, busy);
    if (!*err) *err = dkv_tracker_step(c->tracker, c->check, busy);
    dkv_subscriber_step(&c->subscriber);
    dkv_exporter_step(c);
    return !*err && dkv_backups_check(c->backups, out) && dkv_tracker_check(c->tracker, out) &&
           dkv_large_step(c, busy, err, out) && dkv_longs_step(c, busy, err, out) &&
           dkv_watchers_step(c, busy, err, out);
}

bool dkv_campaign_advance(campaign *c, int64_t ns, bool busy, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + ns;
    while (dkv_world_now(c->world) < end) {
        if (busy) dkv_single_act(c);
        if (busy) *err = dkv_restarts_act(c);
        if (*err || !dkv_chaos_act(&c->chaos, out) || !dkv_upgrades_act(&c->upgrades, out))
            return false;
        if (!step_workloads(c, busy, err, out)) return false;
        uint64_t slice_us = busy ? 2000 : 50000;
        *err = dkv_world_run_for(c->world, (int64_t)(1 + below(c, slice_us)) * 1000);
        if (*err || !dkv_check_running(c->check, c->world, out)) return false;
        if (!dkv_outcomes_check(&c->outcomes, c->check, c->world, out)) return false;
        if (!dkv_check_maps(c->check, c->world, out) || !dkv_holds_check(c, err, out)) return false;
        if (c->options->passed) c->options->passed(c->options->user, c->world);
        if (c->silence_ms && !dkv_check_reach(c->check, c->world, c->silence_ms, out)) return false;
    }
    return true;
}

bool dkv_campaign_any_damage(const campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        if (dkv_world_damaged_at(c->world, i) >= 0) return true;
    }
    return false;
}

bool dkv_campaign_is_temporary(const campaign *c, int failure) {
    bool heals = failure == DKV_ERR_UNAVAILABLE || failure == DKV_ERR_DATA_LOSS;
    return failure == DKV_ERR_BUSY || (heals && dkv_campaign_any_damage(c));
}

bool dkv_campaign_must_succeed(campaign *c, dkv_op op, dkv_level level, unsigned key, int *err,
                               dkv_violation *out) {
    for (unsigned tries_left = dkv_campaign_any_damage(c) ? DAMAGED_MAX : BUSY_MAX;; tries_left--) {
        uint64_t number;
        *err = dkv_campaign_perform(c, (dkv_request){.op = op, .level = level}, key, &number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        bool absent = op == DKV_OP_GET && result->err == DKV_ERR_NOT_FOUND;
        if (result->err == DKV_OK || absent) return true;
        if (!dkv_campaign_is_temporary(c, result->err) || tries_left == 0) {
            return dkv_check_fail(out, DKV_RULE_UNAVAILABLE, number, NO_OP, "%s: %s",
                                  dkv_err_name(result->err), result->detail);
        }
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
}
