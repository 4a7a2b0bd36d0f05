/* Campaigns with commands also have two hashes that are deep trees, because pages are tiny. A few
 * clients move amounts between the fields of a hash, some in transactions, delete the hashes, and
 * let them or pairs of their fields expire. The sum of a hash stays 0 whatever is lost, so a read
 * that mixes the pages of different roots is noticed. The other workloads check the order of the
 * roots. */
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "campaign/campaign_state.h"

#define FIRST_CLIENT 6000000u /* the other clients of a campaign have lower numbers */
#define SALT 0x1A26E
#define OPS 100u /* about so many in a campaign */
#define PAIRS 8u /* of fields that expire, in a hash */
#define SWEPT_NS (30000 * MS)
#define ATTEMPTS_MAX 150u /* of a read that must succeed, half a second apart */

static const char *const keys[] = {DKV_TYPED_PREFIX "-large1", DKV_TYPED_PREFIX "-large2"};

static uint64_t dice(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->large.rand, bound);
}

void dkv_large_init(campaign *c, dkv_world_options *options) {
    static const uint32_t leaf_bytes[] = {5, 5, 8, 24}, sweep_ms[] = {10, 100, 1000, 1000};
    c->large = (large){.is_on = !only_restarts(c), .rand = {c->seed ^ SALT}};
    for (unsigned i = 0; i < LARGE_CLIENTS; i++) c->large.ops[i] = NO_OP;
    options->leaf_bytes = leaf_bytes[dice(c, 4)];
    options->sweep_ms = sweep_ms[dice(c, 4)];
}

static int add(dkv_buf *list, const char *name, const char *key, const char *a, const char *b) {
    dkv_slice at[] = {dkv_slice_of(name), dkv_slice_of(key), dkv_slice_of(a ? a : ""),
                      dkv_slice_of(b ? b : "")};
    return dkv_commands_add(list, (dkv_args){at, b ? 4 : a ? 3 : 2});
}

/* Moves amounts between the first `fields` fields. */
static int add_moves(campaign *c, dkv_buf *list, const char *key, unsigned fields) {
    int err = DKV_OK;
    for (uint64_t n = dice(c, 6) ? 1 : 12; n > 0 && !err; n--) {
        char from[8], to[8], amount[8];
        snprintf(from, sizeof from, "%u", (unsigned)dice(c, fields));
        snprintf(to, sizeof to, "%u", (unsigned)dice(c, fields));
        snprintf(amount, sizeof amount, "-%u", 1 + (unsigned)dice(c, 1000));
        err = add(list, "HINCRBY", key, from, amount);
        if (!err) err = add(list, "HINCRBY", key, to, amount + 1);
    }
    return err;
}

/* Sets two fields that cancel each other out, and expire together. */
static int add_pair(campaign *c, dkv_buf *list, const char *key) {
    char name[16], amount[16], ttl_ms[16];
    snprintf(name, sizeof name, "-p%u", (unsigned)dice(c, PAIRS));
    snprintf(amount, sizeof amount, "-%u", 1 + (unsigned)dice(c, 1000));
    snprintf(ttl_ms, sizeof ttl_ms, "%u", 10u << dice(c, 12));
    const char *words[] = {"HSETEX", key,  "PX",   ttl_ms,   "FIELDS",
                           "2",      name, amount, name + 1, amount + 1};
    dkv_slice at[sizeof words / sizeof *words];
    size_t n = sizeof at / sizeof *at;
    for (size_t i = 0; i < n; i++) at[i] = dkv_slice_of(words[i]);
    return dkv_commands_add(list, (dkv_args){at, n});
}

static int choose(campaign *c, const char *key, dkv_request *request, dkv_buf *list) {
    uint64_t what = dice(c, 40);
    request->op = what < 8 ? DKV_OP_QUERY : what < 13 ? DKV_OP_TRANSACTION : DKV_OP_COMMAND;
    if (what < 8) return add(list, "HVALS", key, NULL, NULL);
    if (what < 13) {
        int err = add_moves(c, list, keys[0], LARGE_FIELDS);
        return err ? err : add_moves(c, list, keys[1], LARGE_FIELDS);
    }
    if (what == 13) return add(list, "DEL", key, NULL, NULL);
    if (what == 14 && c->uses_ttl) return add(list, "PEXPIRE", key, "300", NULL);
    if (what < 20 && c->uses_ttl) return add_pair(c, list, key);
    return add_moves(c, list, key, LARGE_FIELDS);
}

static int submit(campaign *c, unsigned number) {
    const char *key = keys[dice(c, 4) == 0];
    dkv_buf list = {0};
    dkv_request request = {.timeout_ms = 500 + (uint32_t)dice(c, 3000),
                           .database = c->database,
                           .key = dkv_slice_of(key)};
    request.level = dice(c, 8) ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL;
    request.awaits_all = dice(c, 4) == 0;
    int via = dice(c, 2) ? DKV_SIM_ANY : (int)dice(c, c->chaos.n_nodes);
    int err = choose(c, key, &request, &list);
    request.commands = dkv_buf_slice(&list);
    if (!err) {
        err =
            dkv_world_submit(c->world, FIRST_CLIENT + number, via, &request, &c->large.ops[number]);
    }
    dkv_buf_free(&list);
    return err;
}

static bool check_answer(const campaign *c, uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(c->world, number);
    int64_t sum = 0, amount;
    for (dkv_slice list = op->result.value; !op->result.err && list.len;) {
        dkv_answer answer = dkv_answers_next(&list);
        bool is_bytes = answer.kind == DKV_ANSWER_BYTES;
        if (answer.kind == DKV_ANSWER_ERROR || answer.kind == DKV_ANSWER_NIL ||
            (is_bytes && !dkv_slice_is_number(answer.bytes, &amount))) {
            return dkv_check_fail(out, DKV_RULE_TORN_TREE, number, NO_OP, "the answer is \"%.*s\"",
                                  (int)answer.bytes.len, (const char *)answer.bytes.data);
        }
        if (is_bytes) sum += amount;
    }
    return !sum ||
           dkv_check_fail(out, DKV_RULE_TORN_TREE, number, NO_OP, "the sum is %" PRId64, sum);
}

bool dkv_large_step(campaign *c, bool begins, int *err, dkv_violation *out) {
    large *l = &c->large;
    int64_t now = dkv_world_now(c->world);
    for (unsigned i = 0; l->is_on && !*err && i < LARGE_CLIENTS; i++) {
        if (l->ops[i] != NO_OP) {
            if (dkv_world_op(c->world, l->ops[i])->answered_ns < 0) continue;
            if (!check_answer(c, l->ops[i], out)) return false;
            l->ops[i] = NO_OP;
            int64_t most_ns = dice(c, 2) ? 2 * MS : 4 * c->length_ns * LARGE_CLIENTS / OPS;
            l->next_ns[i] = now + (int64_t)dice(c, (uint64_t)most_ns);
        }
        if (begins && now >= l->next_ns[i]) *err = submit(c, i);
    }
    const char *torn = dkv_world_torn_tree(c->world);
    return !*err && (!torn || dkv_check_fail(out, DKV_RULE_TORN_TREE, NO_OP, NO_OP, "%s", torn));
}

/* Damage may take a minute to be found and mended. */
static bool is_temporary(int failure) {
    return failure == DKV_ERR_BUSY || failure == DKV_ERR_UNAVAILABLE ||
           failure == DKV_ERR_DATA_LOSS;
}

bool dkv_large_must_read(campaign *c, int via, const dkv_request *request, large_check *check,
                         int *err, dkv_violation *out) {
    bool good = true;
    for (unsigned left = ATTEMPTS_MAX; good; left--) {
        uint64_t number;
        *err = dkv_world_submit(c->world, FIRST_CLIENT, via, request, &number);
        if (!*err) *err = dkv_world_run_until_done(c->world, number);
        good = !*err && check(c, number, out);
        const dkv_sim_result *result = good ? &dkv_world_op(c->world, number)->result : NULL;
        if (!good || !result->err || result->reason == DKV_REASON_FEATURE_LEVEL) break;
        good = left && is_temporary(result->err)
                   ? !(*err = dkv_world_run_for(c->world, 500 * MS))
                   : dkv_check_fail(out, DKV_RULE_UNAVAILABLE, number, NO_OP, "%s: %s",
                                    dkv_err_name(result->err), result->detail);
    }
    return good;
}

static bool must_read(campaign *c, const char *key, int *err, dkv_violation *out) {
    dkv_buf list = {0};
    *err = add(&list, "HVALS", key, NULL, NULL);
    dkv_request request = {.op = DKV_OP_QUERY,
                           .database = c->database,
                           .key = dkv_slice_of(key),
                           .commands = dkv_buf_slice(&list)};
    bool good = !*err && dkv_large_must_read(c, DKV_SIM_ANY, &request, check_answer, err, out);
    dkv_buf_free(&list);
    return good;
}

bool dkv_large_end(campaign *c, bool reads, int *err, dkv_violation *out) {
    for (unsigned i = 0; c->large.is_on && reads && i < 2; i++) {
        if (!must_read(c, keys[i], err, out)) return false;
    }
    int64_t end = dkv_world_now(c->world) + SWEPT_NS;
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        for (uint64_t dead;
             dkv_world_is_member(c->world, i) && (dead = dkv_world_dead_pages(c->world, i));) {
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(out, DKV_RULE_KEEPS_PAGES, NO_OP, NO_OP,
                                      "node %u still has %" PRIu64 " dead pages", i, dead);
            }
            if ((*err = dkv_world_run_for(c->world, 500 * MS))) return false;
        }
    }
    return true;
}

dkv_key_hash dkv_large_hash(const campaign *c) {
    return dkv_hash_key(c->database, dkv_slice_of(keys[0]));
}

bool dkv_large_change(campaign *c, unsigned fields, int *err, dkv_violation *out) {
    dkv_buf list = {0};
    dkv_request request = {
        .op = DKV_OP_COMMAND, .database = c->database, .key = dkv_slice_of(keys[0])};
    uint64_t number;
    *err = add_moves(c, &list, keys[0], fields);
    request.commands = dkv_buf_slice(&list);
    if (!*err) *err = dkv_world_submit(c->world, FIRST_CLIENT, DKV_SIM_ANY, &request, &number);
    dkv_buf_free(&list);
    if (!*err) *err = dkv_world_run_until_done(c->world, number);
    return !*err && check_answer(c, number, out);
}
