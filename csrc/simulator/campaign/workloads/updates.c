#include "campaign/workloads/updates.h"

#include <stdio.h>

#include "base/err.h"

#define MS 1000000LL
#define FIRST_CLIENT 1000000u /* the other clients of a campaign have lower numbers */
#define OPS_MAX 50u           /* for each key, so that the search is short */
#define NUMBER_UNIT 1000000   /* values differ by at least this if different puts wrote them */
#define APPENDS_MAX 4u        /* for each key, so that its value stays a number of 64 bits */
#define RACES 10u             /* see `race` */
#define ATTEMPTS_MAX 20u      /* of an operation that must succeed */

static uint64_t below(dkv_updates *u, uint64_t bound) {
    return dkv_rand_below(&u->rand, bound);
}

void dkv_updates_init(dkv_updates *updates, dkv_world *world, uint64_t seed, int64_t length_ns,
                      bool uses_ttl) {
    *updates = (dkv_updates){.world = world, .rand.state = seed, .uses_ttl = uses_ttl};
    updates->pause_ns = length_ns * DKV_UPDATE_CLIENTS / (OPS_MAX * DKV_UPDATE_KEYS);
    updates->races.ops[0] = DKV_CHECK_NO_OP;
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
                         .keeps_end = true,
                         .value = dkv_slice_of("9"),
                         .level = increment.level,
                         .timeout_ms = increment.timeout_ms};
}

static bool takes_ordinary(unsigned key) {
    return key + 1 < DKV_UPDATE_KEYS;
}

/* Short times end during the campaign. Long ones end early only by a clock that is hours ahead. */
static uint64_t choose_ttl(dkv_updates *u) {
    static const uint64_t choices_ms[] = {0, 0, 30, 300, 1500, 3600000};
    return u->uses_ttl ? choices_ms[below(u, 6)] : 0;
}

/* With a time to live, DKV_IF_ABSENT takes a lock. The other forms are those of the Redis commands
 * GETSET and GETDEL, EXPIRE and PERSIST, and SET with KEEPTTL. */
static void choose_form(dkv_updates *u, dkv_request *request) {
    request->wants_previous = below(u, 2);
    if (request->op != DKV_OP_PUT) return;
    request->keeps_value = request->condition == DKV_IF_PRESENT && below(u, 2);
    request->keeps_end = !request->keeps_value && below(u, 4) == 0;
    if (request->keeps_end) request->ttl_ms = 0;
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
    default:
        request.op = DKV_OP_PUT;
        request.ttl_ms = choose_ttl(u);
        break;
    }
    if (takes_ordinary(key) && below(u, 3) == 0) {
        if (below(u, 2)) request.level = DKV_LEVEL_ALL;
        return request;
    }
    request.condition = (dkv_condition)(DKV_IF_ANY + below(u, DKV_IF_VERSION));
    choose_form(u, &request);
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
    request.database = u->database;
    request.key = dkv_slice_of(name);
    bool has_value = request.op == DKV_OP_PUT && !request.appends && !request.keeps_value;
    if (has_value) request.value = dkv_slice_of(value);
    dkv_policies_apply_to_set(u->policy, u->world, via, &request);
    return dkv_world_submit(u->world, FIRST_CLIENT + client, via, &request, out);
}

static int submit(dkv_updates *u, unsigned client, unsigned key, dkv_request request,
                  uint64_t *out) {
    return submit_via(u, client, key, below(u, 4) ? DKV_SIM_ANY : any_machine(u), request, out);
}

/* An ordinary write joins the conditional ones as soon as its coordinator has a record of theirs.
 * So both kinds can hardly meet halfway, except when a key is new. Therefore new keys get a put and
 * an increment at the same moment, through any two machines, and are read when both have ended. */
static int race(dkv_updates *u) {
    uint64_t *ops = u->races.ops, get;
    unsigned client = DKV_UPDATE_CLIENTS + 2 * u->races.ended,
             key = DKV_UPDATE_KEYS + u->races.ended;
    int64_t now = dkv_world_now(u->world);
    if (u->races.ended == RACES || now < u->races.next_ns) return DKV_OK;
    if (ops[0] == DKV_CHECK_NO_OP) {
        dkv_request plain = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
        dkv_request increment = {.op = DKV_OP_INCREMENT, .by = 1};
        int err = submit_via(u, client, key, any_machine(u), plain, &ops[0]);
        return err ? err : submit_via(u, client + 1, key, any_machine(u), increment, &ops[1]);
    }
    for (unsigned i = 0; i < 2; i++) {
        if (dkv_world_op(u->world, ops[i])->answered_ns < 0) return DKV_OK;
    }
    ops[0] = DKV_CHECK_NO_OP;
    u->races.ended++;
    u->races.next_ns = now + (int64_t)below(u, 4 * (uint64_t)u->pause_ns + 1);
    return submit(u, client, key, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM}, &get);
}

int dkv_updates_step(dkv_updates *u) {
    for (unsigned i = 0; u->world && i < DKV_UPDATE_CLIENTS; i++) {
        int64_t now = dkv_world_now(u->world);
        if (u->clients[i].op != DKV_CHECK_NO_OP) {
            const dkv_sim_op *op = dkv_world_op(u->world, u->clients[i].op);
            if (op->answered_ns < 0) continue;
            if (op->request.op != DKV_OP_DELETE && !op->result.err) {
                u->clients[i].read[u->clients[i].key] = op->result.version;
            }
            u->clients[i].op = DKV_CHECK_NO_OP;
            bool is_hasty = below(u, 3);
            uint64_t most_ns = is_hasty ? 4 * MS : 6 * (uint64_t)u->pause_ns;
            u->clients[i].next_ns = now + (int64_t)below(u, most_ns + 1);
        }
        unsigned key = (unsigned)below(u, DKV_UPDATE_KEYS);
        if (now < u->clients[i].next_ns || u->n_ops[key] >= OPS_MAX) continue;
        u->n_ops[key]++;
        u->clients[i].key = key;
        int err = submit(u, i, key, choose(u, i, key), &u->clients[i].op);
        if (err) return err;
    }
    return u->world ? race(u) : DKV_OK;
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
