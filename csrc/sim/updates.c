#include "sim/updates.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "sim/linear.h"

#define MS 1000000LL
#define FIRST_CLIENT 1000000u /* the other clients of a campaign have lower numbers */
#define OPS_MAX 50u           /* for each key, so that the search is short */
#define NUMBER_UNIT 1000000   /* values differ by at least this if different puts wrote them */
#define APPENDS_MAX 4u        /* for each key, so that its value stays a number of 64 bits */
#define ATTEMPTS_MAX 20u      /* of an operation that must succeed */

static uint64_t below(dkv_updates *u, uint64_t bound) {
    return dkv_rand_below(&u->rand, bound);
}

void dkv_updates_init(dkv_updates *updates, dkv_world *world, uint64_t seed, int64_t length_ns) {
    *updates = (dkv_updates){.world = world, .rand.state = seed};
    updates->pause_ns = length_ns * DKV_UPDATE_CLIENTS / (OPS_MAX * DKV_UPDATE_KEYS);
    for (unsigned i = 0; i < DKV_UPDATE_CLIENTS; i++) {
        updates->clients[i].op = DKV_CHECK_NO_OP;
    }
}

/* A number that the value of no other put is close to. */
static int64_t new_number(const dkv_updates *u) {
    return (int64_t)(dkv_world_ops(u->world) + 1) * NUMBER_UNIT;
}

/* Appends a digit instead of adding a number. */
static dkv_request appending(dkv_request increment) {
    return (dkv_request){.op = DKV_OP_PUT,
                         .condition = DKV_IF_ANY,
                         .appends = true,
                         .value = dkv_slice_of("9"),
                         .level = increment.level,
                         .timeout_ms = increment.timeout_ms};
}

static dkv_request choose(dkv_updates *u, unsigned client, unsigned key) {
    dkv_request request = {.timeout_ms = 500 + (uint32_t)below(u, 3000)};
    request.level = below(u, 4) ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL;
    switch (below(u, 10)) {
    case 0:
    case 1:
    case 2: request.op = DKV_OP_GET; return request;
    case 3:
    case 4:
    case 5:
        request.op = DKV_OP_INCREMENT;
        request.by = 1 + (int64_t)below(u, 9);
        return request.by < 9 || u->n_appends[key]++ >= APPENDS_MAX ? request : appending(request);
    case 6: request.op = DKV_OP_DELETE; break;
    default: request.op = DKV_OP_PUT; break;
    }
    if (below(u, 3) == 0) { /* an ordinary write */
        if (below(u, 2)) request.level = DKV_LEVEL_ALL;
        return request;
    }
    request.condition = (dkv_condition)(DKV_IF_ANY + below(u, DKV_IF_VERSION));
    if (request.condition != DKV_IF_VERSION) return request;
    request.if_version = u->clients[client].read[key];
    if (dkv_version_is_none(request.if_version)) request.condition = DKV_IF_ABSENT;
    return request;
}

static int any_machine(dkv_updates *u) {
    return (int)below(u, dkv_world_machines(u->world)->n_numbers);
}

static int submit_via(dkv_updates *u, unsigned client, unsigned key, int via, dkv_request request,
                      uint64_t *out) {
    char name[16], value[24];
    snprintf(name, sizeof name, DKV_UPDATES_PREFIX "%u", key);
    snprintf(value, sizeof value, "%lld", (long long)new_number(u));
    request.key = dkv_slice_of(name);
    if (request.op == DKV_OP_PUT && !request.appends) request.value = dkv_slice_of(value);
    return dkv_world_submit(u->world, FIRST_CLIENT + client, via, &request, out);
}

static int submit(dkv_updates *u, unsigned client, unsigned key, dkv_request request,
                  uint64_t *out) {
    return submit_via(u, client, key, below(u, 4) ? DKV_SIM_ANY : any_machine(u), request, out);
}

/* An ordinary write joins the conditional ones as soon as its coordinator has a record of theirs.
 * So both kinds can hardly meet halfway, except when a key is new. Therefore each key begins with
 * a put and an increment at the same moment, through any two machines. */
static int begin_key(dkv_updates *u, unsigned client, unsigned key) {
    uint64_t put;
    dkv_request plain = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
    dkv_request increment = {.op = DKV_OP_INCREMENT, .by = 1};
    int err = submit_via(u, DKV_UPDATE_CLIENTS + key, key, any_machine(u), plain, &put);
    return err ? err
               : submit_via(u, client, key, any_machine(u), increment, &u->clients[client].op);
}

int dkv_updates_step(dkv_updates *u) {
    for (unsigned i = 0; u->world && i < DKV_UPDATE_CLIENTS; i++) {
        int64_t now = dkv_world_now(u->world);
        if (u->clients[i].op != DKV_CHECK_NO_OP) {
            const dkv_sim_op *op = dkv_world_op(u->world, u->clients[i].op);
            if (op->answered_ns < 0) continue;
            bool knows_value = op->request.op != DKV_OP_DELETE && !op->request.appends;
            if (knows_value && !op->result.err)
                u->clients[i].read[u->clients[i].key] = op->result.version;
            u->clients[i].op = DKV_CHECK_NO_OP;
            bool is_hasty = below(u, 3);
            uint64_t most_ns = is_hasty ? 4 * MS : 6 * (uint64_t)u->pause_ns;
            u->clients[i].next_ns = now + (int64_t)below(u, most_ns + 1);
        }
        unsigned key = (unsigned)below(u, DKV_UPDATE_KEYS);
        if (now < u->clients[i].next_ns || u->n_ops[key] >= OPS_MAX) continue;
        u->n_ops[key]++;
        u->clients[i].key = key;
        int err = u->n_ops[key] == 1 ? begin_key(u, i, key)
                                     : submit(u, i, key, choose(u, i, key), &u->clients[i].op);
        if (err) return err;
    }
    return DKV_OK;
}

int dkv_updates_check_serving(dkv_updates *u, bool *good, dkv_violation *out) {
    *good = true;
    for (unsigned key = 0; u->world && key < DKV_UPDATE_KEYS; key++) {
        dkv_request request = {.op = DKV_OP_INCREMENT, .level = DKV_LEVEL_ALL, .by = 1};
        for (unsigned left = ATTEMPTS_MAX;; left--) {
            uint64_t number;
            int err = submit(u, 0, key, request, &number);
            if (!err) err = dkv_world_run_until_done(u->world, number);
            if (err) return err;
            const dkv_sim_result *result = &dkv_world_op(u->world, number)->result;
            if (!result->err) break;
            if (left == 0) {
                *good = dkv_check_fail(out, DKV_RULE_UNAVAILABLE, number, DKV_CHECK_NO_OP, "%s: %s",
                                       dkv_err_name(result->err), result->detail);
                return DKV_OK;
            }
            err = dkv_world_run_for(u->world, 500 * MS);
            if (err) return err;
        }
    }
    return DKV_OK;
}

/* ---- the check ---- */

static int64_t number_of(dkv_slice text) {
    char copy[24] = {0};
    if (text.len && text.len < sizeof copy) memcpy(copy, text.data, text.len);
    return strtoll(copy, NULL, 10);
}

/* The value that this client had met together with a version, according to one of its answers. */
static int64_t value_of_version(const dkv_world *world, const uint64_t *ops, size_t n,
                                dkv_version version) {
    for (size_t i = 0; i < n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, ops[i]);
        if (op->result.err || dkv_version_cmp(op->result.version, version)) continue;
        if (op->request.appends) continue; /* its answer has only the length */
        if (op->request.op == DKV_OP_GET) return number_of(op->result.value);
        if (op->request.op == DKV_OP_PUT) return number_of(op->request.value);
        if (op->request.op == DKV_OP_INCREMENT) return op->result.number;
    }
    return DKV_LINEAR_ABSENT;
}

/* Returns false if the operation says nothing about the key. */
static bool convert(const dkv_world *world, const uint64_t *ops, size_t n, const dkv_sim_op *op,
                    dkv_linear_op *to) {
    const dkv_request *request = &op->request;
    const dkv_sim_result *result = &op->result;
    bool is_absent = request->op == DKV_OP_GET && result->err == DKV_ERR_NOT_FOUND;
    *to = (dkv_linear_op){.from_ns = op->invoked_ns,
                          .upto_ns = op->answered_ns,
                          .is_optional = result->outcome == DKV_OUTCOME_UNKNOWN,
                          .op = request->op,
                          .condition = request->condition,
                          .appends = request->appends,
                          .has_failed = result->err == DKV_ERR_CONDITION,
                          .value = request->by,
                          .result = result->number};
    if (request->op == DKV_OP_GET) {
        to->value = is_absent ? DKV_LINEAR_ABSENT : number_of(result->value);
    } else if (request->op == DKV_OP_PUT) {
        to->value = number_of(request->value);
    }
    if (request->condition == DKV_IF_VERSION) {
        to->expects = value_of_version(world, ops, n, request->if_version);
    }
    if (to->is_optional) to->upto_ns = INT64_MAX;
    return !result->err || is_absent || to->is_optional || to->has_failed;
}

/* Whether so many disks have lost data of the key that anything may be lost. */
static bool is_excused(const dkv_world *world, dkv_slice key) {
    unsigned quorum = dkv_ring_replication(dkv_world_ring(world)) / 2 + 1, lost = 0;
    uint64_t token = dkv_hash_key(key).token;
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        if (dkv_world_lost_silently_at(world, i, token, (dkv_version){1, 1}) > 0) return true;
        lost += dkv_world_lost_at(world, i, token, (dkv_version){1, 1}) > 0;
    }
    return lost >= quorum;
}

bool dkv_updates_check(const dkv_world *world, const uint64_t *ops, size_t n, dkv_violation *out) {
    dkv_linear_op history[DKV_LINEAR_MAX];
    size_t used = 0;
    if (n == 0 || is_excused(world, dkv_world_op(world, ops[0])->request.key)) return true;
    for (size_t i = 0; i < n && used < DKV_LINEAR_MAX; i++) {
        used += convert(world, ops, n, dkv_world_op(world, ops[i]), &history[used]);
    }
    if (dkv_linear_check(history, used) != DKV_LINEAR_NO) return true;
    return dkv_check_fail(out, DKV_RULE_NOT_LINEAR, ops[n - 1], DKV_CHECK_NO_OP,
                          "no order of the operations explains all answers");
}
