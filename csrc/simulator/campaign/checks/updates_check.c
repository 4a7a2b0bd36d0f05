/* Checks the history of a key with conditional writes (updates.h), with the search of linear.h. */
#include <assert.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"

/* 0 if the text is empty. */
static int64_t number_of(dkv_slice text) {
    int64_t number;
    return dkv_slice_is_number(text, &number) ? number : 0;
}

static bool is_ordinary_write(const dkv_request *request) {
    return dkv_op_writes(request->op) && !dkv_request_is_decided(request);
}

/* Returns false if the operation says nothing about the key. An answer after `upto_ns` counts as
 * none. */
static bool convert(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op,
                    int64_t upto_ns, dkv_linear_op *to) {
    const dkv_request *request = &op->request;
    const dkv_sim_result *result = &op->result;
    bool is_get = request->op == DKV_OP_GET;
    bool is_known = op->answered_ns <= upto_ns && result->outcome != DKV_OUTCOME_UNKNOWN;
    if (op->invoked_ns > upto_ns || (is_get && !is_known)) return false;
    *to = (dkv_linear_op){
        .from_ns = op->invoked_ns,
        .upto_ns = INT64_MAX,
        .is_optional = !is_known,
        .op = request->op,
        .condition = request->condition,
        .if_version = request->if_version,
        .keeps_value = request->keeps_value,
        .keeps_end = request->keeps_end,
        .appends = request->appends,
        .value = request->op == DKV_OP_PUT ? number_of(request->value) : request->by,
        .lifetime = dkv_check_lifetime(check, world, op)};
    if (to->is_optional) return true;
    to->upto_ns = op->answered_ns;
    to->has_failed = result->err == DKV_ERR_CONDITION;
    to->tells_presence = !is_ordinary_write(request);
    to->was_present = is_get ? !result->err : result->was_present;
    to->tells_value = is_get || request->wants_previous;
    to->found = number_of(result->value);
    to->result = result->number;
    /* An ordinary write that a majority has confirmed may have had another version before. */
    bool has_two = is_ordinary_write(request) && dkv_version_is_ballot(result->version);
    if (!has_two) to->version = result->version;
    return !result->err || to->has_failed || (is_get && result->err == DKV_ERR_NOT_FOUND);
}

static dkv_linear_verdict find_order(const dkv_check *check, const dkv_world *world,
                                     const key_facts *key, int64_t upto_ns) {
    dkv_linear_op history[DKV_LINEAR_MAX];
    size_t n = 0;
    bool may_renew = !check->options.is_calm;
    assert(key->ops.n <= DKV_LINEAR_MAX);
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        may_renew |= is_ordinary_write(&op->request);
        n += convert(check, world, op, upto_ns, &history[n]);
    }
    for (dkv_linear_op *op = history; !may_renew && op < history + n; op++) {
        bool only_reads = op->op == DKV_OP_GET || op->has_failed;
        op->may_find_renewal =
            dkv_check_has_collided(check, key, only_reads ? op->version : op->if_version);
    }
    return dkv_linear_check(history, n, may_renew);
}

static bool has_order(dkv_linear_verdict verdict) {
    return verdict == DKV_LINEAR_YES || verdict == DKV_LINEAR_RENEWED;
}

bool dkv_check_linear(const dkv_check *check, const dkv_world *world, key_facts *key,
                      dkv_violation *out) {
    dkv_linear_verdict verdict = find_order(check, world, key, key->kept_ns);
    dkv_excused_note(&key->excused, DKV_EXCUSE_LOST_MAJORITY,
                     key->is_lost && !has_order(find_order(check, world, key, INT64_MAX)));
    dkv_excused_note(&key->excused, DKV_EXCUSE_NEW_VERSION, verdict == DKV_LINEAR_RENEWED);
    return has_order(verdict) || dkv_check_fail_linear(key, verdict, out);
}

bool dkv_check_fail_linear(const key_facts *key, dkv_linear_verdict verdict, dkv_violation *out) {
    return dkv_check_fail(out, DKV_RULE_NOT_LINEAR, key->ops.at[key->ops.n - 1], key->ops.at[0],
                          verdict == DKV_LINEAR_NO
                              ? "no order of the operations explains all answers"
                              : "the search for an order has given up");
}
