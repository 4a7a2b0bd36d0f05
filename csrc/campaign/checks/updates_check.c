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

static uint64_t distance(uint64_t a, uint64_t b) {
    return a > b ? a - b : b - a;
}

/* Whether another coordinator has sent a record of the key within `ns` of this ballot. The origins
 * of one coordinator differ only by the places of the updates in their round. */
static bool has_rival(const dkv_check *check, const key_facts *key, dkv_version ballot,
                      int64_t ns) {
    for (const seen_version *seen = check->seen_versions; seen; seen = seen->next) {
        if (seen->token != key->hash.token || !dkv_version_is_ballot(seen->version)) continue;
        if (distance(seen->version.origin, ballot.origin) <= DKV_LINEAR_MAX) continue;
        if (dkv_ns_of_ms(dkv_hlc_ms(distance(seen->version.hlc, ballot.hlc))) <= ns) return true;
    }
    return false;
}

/* Whether two nodes have coordinated concurrent writes of the key. That needs no fault (rule 5 of
 * meeting.h), and the loser's seal gives the value a new version (rule 3 of doubt.h). A rival
 * that has only asked for promises, or whose offer all have declined, goes unnoticed. */
static bool has_collision(const dkv_check *check, const dkv_world *world, const key_facts *key) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *won = dkv_world_op(world, key->ops.at[i]);
        if (!dkv_op_writes(won->request.op) || won->result.err) continue;
        if (!dkv_version_is_ballot(won->result.version)) continue;
        for (size_t k = 0; k < key->ops.n; k++) {
            const dkv_sim_op *other = dkv_world_op(world, key->ops.at[k]);
            int64_t before_ns = won->answered_ns - other->invoked_ns;
            int64_t after_ns = other->answered_ns - won->invoked_ns;
            if (k == i || !dkv_op_writes(other->request.op) || before_ns <= 0 || after_ns <= 0)
                continue;
            int64_t ns = before_ns > after_ns ? before_ns : after_ns;
            if (has_rival(check, key, won->result.version, ns)) return true;
        }
    }
    return false;
}

static dkv_linear_verdict find_order(const dkv_check *check, const dkv_world *world,
                                     const key_facts *key, int64_t upto_ns) {
    dkv_linear_op history[DKV_LINEAR_MAX];
    size_t n = 0;
    bool may_renew = !check->options.is_calm || has_collision(check, world, key);
    assert(key->ops.n <= DKV_LINEAR_MAX);
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        may_renew |= is_ordinary_write(&op->request);
        n += convert(check, world, op, upto_ns, &history[n]);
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
