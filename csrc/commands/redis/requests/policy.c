#include "redis/requests/policy.h"

#include "base/hash.h"
#include "base/plant.h"
#include "base/units.h"
#include "model/features.h"
#include "value/keyspace.h"

static bool writes_reach_all(const dkv_redis_policy *policy) {
    return policy->write_level == DKV_LEVEL_DEFAULT || policy->write_level == DKV_LEVEL_ALL;
}

/* Whether a plain SET succeeds with a majority, and waits for the other live replicas. */
static bool sets_await_all(const dkv_redis_policy *policy, uint8_t feature_level) {
    return policy->write_level == DKV_LEVEL_DEFAULT && !policy->sets_need_all &&
           dkv_has(feature_level, DKV_FEATURE_AWAITED_PUTS);
}

bool dkv_redis_policy_sets_need_all(const dkv_redis_policy *policy, uint8_t feature_level) {
    return writes_reach_all(policy) && !sets_await_all(policy, feature_level);
}

static int note_decided_key(void *user, const dkv_named_key *key) {
    dkv_redis_policy *policy = user;
    uint64_t sum = dkv_checksum(key->key, 0);
    policy->decided[sum % DKV_REDIS_DECIDED] = (dkv_redis_decided){sum, policy->decided_until_ns};
    return 0;
}

/* See dkv_redis_decided. */
static void note_decided(dkv_redis_policy *policy, int64_t now_ns, const dkv_request *request) {
    policy->decided_until_ns = now_ns + dkv_ns_of_ms(DKV_REDIS_DECIDED_MS);
    if (request->op == DKV_OP_TRANSACTION) {
        dkv_commands_keys(request->database, request->commands, note_decided_key, policy);
    } else {
        note_decided_key(policy,
                         &(dkv_named_key){.database = request->database, .key = request->key});
    }
}

static dkv_level level_of(const dkv_redis_policy *policy, int64_t now_ns,
                          const dkv_request *request) {
    if (dkv_op_writes(request->op)) return policy->write_level;
    if (policy->read_level > DKV_LEVEL_ONE) return policy->read_level;
    if (request->level > DKV_LEVEL_ONE || now_ns >= policy->decided_until_ns) return request->level;
    uint64_t sum = dkv_checksum(request->key, 0);
    const dkv_redis_decided *found = &policy->decided[sum % DKV_REDIS_DECIDED];
    return found->key_sum == sum && now_ns < found->until_ns ? DKV_LEVEL_QUORUM : request->level;
}

static bool has_writing_commands(const dkv_request *request) {
    return request->op == DKV_OP_COMMAND || request->op == DKV_OP_TRANSACTION;
}

static void choose_replicas(dkv_redis_policy *policy, uint8_t feature_level, int64_t now_ns,
                            dkv_request *request) {
    bool may_lag = !writes_reach_all(policy) || !dkv_has(feature_level, DKV_FEATURE_COMMANDS);
    if (may_lag && dkv_request_is_decided(request)) note_decided(policy, now_ns, request);
    request->level = level_of(policy, now_ns, request);
    request->awaits_all = has_writing_commands(request) && policy->write_level == DKV_LEVEL_DEFAULT;
    bool is_set = request->op == DKV_OP_PUT || request->op == DKV_OP_DELETE;
    if (is_set && sets_await_all(policy, feature_level)) {
        request->level = DKV_LEVEL_QUORUM;
        request->awaits_all = true;
    }
    request->peer.awaits_briefly = request->awaits_all;
    if (request->op == DKV_OP_TRANSACTION) { /* the session knows whether it is like a get */
        request->local.trusts_one &= policy->read_level <= DKV_LEVEL_ONE;
        return;
    }
    request->local.trusts_one = (request->op == DKV_OP_GET && request->level <= DKV_LEVEL_ONE) ||
                                (request->op == DKV_OP_QUERY && request->level == DKV_LEVEL_ONE);
    request->is_fresh =
        request->local.trusts_one && !DKV_PLANTED(TRACK_AT_ONE) && !DKV_PLANTED(LOCAL_AFTER_WATCH);
}

static void choose_coordinator(dkv_request *request) {
    /* This node's own copy is the nearest one. */
    request->failover = !dkv_op_writes(request->op);
    /* Transactions with watches meet at one node, where they do not break each other's watches. */
    request->local.stays = request->op == DKV_OP_TRANSACTION && !request->conditions.len;
    /* A relayed SET outlasts any one replica. A forwarded one needs a round for that. */
    request->local.in_bulk = request->awaits_all && !dkv_request_is_decided(request);
}

bool dkv_redis_policy_apply(dkv_redis_policy *policy, dkv_redis_account *account,
                            uint8_t feature_level, int64_t now_ns, dkv_request *request) {
    choose_replicas(policy, feature_level, now_ns, request);
    choose_coordinator(request);
    request->timeout_ms = DKV_REDIS_TIMEOUT_MS;
    request->local.wait_ms = DKV_REDIS_WAIT_MS;
    request->local.waits_long = true;
    if (!has_writing_commands(request) || !dkv_has(feature_level, DKV_FEATURE_USES)) return false;
    return dkv_allowance_spend(account->allowance, now_ns, &account->spent, request);
}

void dkv_redis_levels_apply(const dkv_redis_levels *levels, dkv_request *request) {
    if (!levels->write || request->database == DKV_DATABASE_RESERVED) return;
    if (levels->read > DKV_LEVEL_ONE) {
        request->local.trusts_one = request->is_fresh = false;
        bool reads = request->op == DKV_OP_GET || request->op == DKV_OP_QUERY;
        if (reads && request->level < levels->read) request->level = levels->read;
    }
    if (!dkv_op_writes(request->op)) return;
    request->level = levels->write;
    request->awaits_all = levels->write != DKV_LEVEL_ALL;
    request->peer.awaits_briefly = request->awaits_all && !levels->awaits_all;
    choose_coordinator(request);
}

void dkv_redis_policy_note_reply(dkv_redis_account *account, int64_t now_ns, bool is_pop,
                                 const dkv_reply *reply) {
    bool has_popped = is_pop && !reply->err && reply->answers.len > 1; /* no nil */
    if ((has_popped && !DKV_PLANTED(UNPAID_NOTE)) || reply->hands_over) {
        dkv_allowance_pay(account->allowance, now_ns, reply->answers.len, reply->hands_over);
    }
}
