/* The rule FALSE_CONFLICT: commands that follow a WATCH fail only for a reason. The searches of
 * linear.h and serial.h check the opposite, that they fail when the key has changed.
 *
 * The reason is another request that writes or locks the key meanwhile, the end of its value, or
 * the removal of an expired field (coordinator/cleanup/expirer.h, rule 7). Unless the world is
 * calm, a round may also give the key a new version (coordinator/round/update.c, rule e). The check
 * cannot tell when, so it counts all other failures there as excuses. From feature level 5 on, a
 * mere lock is rarely a reason; drills/heavy.c checks that. */
#include <string.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "model/transaction.h"

/* Why a watch may have failed, from the worst answer to the best one. */
typedef enum reason {
    NO_REASON,
    EXCUSE,
    CHANGE, /* a write, a lock, the end of the value, or the removal of a field */
} reason;

static bool has_key(const dkv_request *request, const dkv_expectation *watched) {
    return request->database == watched->database && dkv_slice_eq(request->key, watched->key);
}

static bool is_same_watch(dkv_watch a, dkv_watch b) {
    return !dkv_version_cmp(a.version, b.version) && a.since == b.since &&
           a.was_present == b.was_present;
}

/* The first query of the client that has returned this watch; NONE: there is none. */
static uint64_t find_query(const dkv_world *world, const key_facts *key, const dkv_sim_op *failed,
                           dkv_watch watch) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        bool is_own = op->request.op == DKV_OP_QUERY && op->client == failed->client;
        if (is_own && is_same_watch(op->result.watch, watch)) return key->ops.at[i];
    }
    return NONE;
}

static bool mentions(dkv_slice list, dkv_slice key) {
    return list.len && memmem(list.data, list.len, key.data, key.len);
}

/* Whether the operation may have written or locked the key after the query has read it. A
 * transaction may lock each of its keys, even if it only reads it, or fails. */
static bool may_change(const dkv_world *world, uint64_t number, const dkv_expectation *watched,
                       const dkv_sim_op *query) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    const dkv_request *request = &op->request;
    bool is_over = op->result.outcome != DKV_OUTCOME_UNKNOWN && op->answered_ns >= 0 &&
                   op->answered_ns <= query->invoked_ns;
    if (is_over) return false;
    if (request->op == DKV_OP_TRANSACTION)
        return mentions(request->commands, watched->key) ||
               mentions(request->conditions, watched->key);
    if (!dkv_op_writes(request->op) || !has_key(request, watched)) return false;
    return !dkv_check_is_not_applied(world, number);
}

/* Whether the hash with this version had a field that has expired, and a later record without that
 * field may have existed by `by_ns`. */
static bool has_lost_field(const dkv_check *check, dkv_version version, int64_t by_ns) {
    const seen_version *watched = dkv_check_seen(check, version);
    uint64_t end_ms = watched ? watched->field_end_ms : 0;
    if (!end_ms || end_ms > dkv_sim_true_ms(by_ns) + DKV_DRIFT_MAX_MS) return false;
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        if (s->token != watched->token || dkv_version_cmp(s->version, version) <= 0) continue;
        if (!s->has_record || !dkv_version_is_none(s->attempt)) continue;
        if (s->field_end_ms != end_ms && s->unseen_ns <= by_ns) return true;
    }
    return false;
}

static reason find_reason(const dkv_check *check, const dkv_world *world, uint64_t number,
                          const dkv_expectation *watched) {
    const dkv_sim_op *failed = dkv_world_op(world, number);
    uint64_t token = dkv_hash_key(watched->database, watched->key).token;
    const key_facts *key = dkv_map_get(&check->keys, token);
    dkv_watch watch = watched->watch;
    uint64_t query = key ? find_query(world, key, failed, watch) : NONE;
    if (query == NONE) return NO_REASON;
    for (uint64_t i = 0; i < dkv_world_ops(world); i++) {
        if (dkv_world_op(world, i)->invoked_ns > failed->answered_ns) break;
        if (i != number && may_change(world, i, watched, dkv_world_op(world, query))) return CHANGE;
    }
    uint64_t latest_ms = dkv_sim_true_ms(failed->answered_ns) + DKV_DRIFT_MAX_MS;
    if (watch.was_present && dkv_check_ends_by(check, watch.version, latest_ms)) return CHANGE;
    if (has_lost_field(check, watch.version, failed->answered_ns)) return CHANGE;
    if (!check->options.is_calm) return EXCUSE;
    /* With one copy, no message has shown the end of the value. */
    if (watch.was_present) return dkv_check_seen(check, watch.version) ? NO_REASON : EXCUSE;
    /* The nodes may have forgotten a deletion, so they cannot prove that there was none. */
    return dkv_check_horizon(check, token) > watch.since ? EXCUSE : NO_REASON;
}

/* Returns whether the request has watches, and no other conditions. Then *out is the best reason
 * for its failure, if it has failed. */
static bool judge(const dkv_check *check, const dkv_world *world, uint64_t number, reason *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    const dkv_request *request = &op->request;
    *out = op->result.err == DKV_ERR_CONDITION ? NO_REASON : CHANGE;
    if (dkv_op_has_commands(request->op) && request->watch.since) {
        dkv_expectation watched = {
            .database = request->database, .key = request->key, .watch = request->watch};
        if (*out != CHANGE) *out = find_reason(check, world, number, &watched);
        return true;
    }
    for (dkv_slice list = request->conditions; list.len;) {
        dkv_expectation condition = dkv_conditions_next(&list);
        if (condition.kind != DKV_EXPECT_WATCH) return false;
        reason found = *out == CHANGE ? CHANGE : find_reason(check, world, number, &condition);
        if (found > *out) *out = found;
    }
    return request->conditions.len > 0;
}

bool dkv_check_conflicts(dkv_check *check, const dkv_world *world, dkv_violation *out) {
    check->of_watches = (dkv_excuses){0};
    for (uint64_t number = 0; number < dkv_world_ops(world); number++) {
        reason found;
        if (!judge(check, world, number, &found)) continue;
        if (found == NO_REASON) {
            return dkv_check_fail(out, DKV_RULE_FALSE_CONFLICT, number, NONE,
                                  "nobody has written or locked the key since it was watched");
        }
        dkv_excused one = {0};
        dkv_excused_note(&one, DKV_EXCUSE_FAILED_WATCH, found == EXCUSE);
        dkv_excuses_add(&check->of_watches, one);
    }
    return true;
}
