#include "campaign/workloads/cache.h"

#include <stdio.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "campaign/workloads/policies.h"
#include "model/commands.h"
#include "store/usage.h"

#define SALT 0xCAC4E
#define FIRST_CLIENT 7200000u
#define KEYS 16u
#define MIXED_KEYS 3u /* of these; see cache.h */
#define TTL_MS 864000000u
#define TTL_TEXT "864000000"
#define NAME_BYTES 24u
#define VALUE_BYTES 500u /* a value begins with the number of its operation */
#define OPS 120u         /* about so many in a campaign */

static uint64_t below(dkv_cache_clients *cache, uint64_t bound) {
    return dkv_rand_below(&cache->rand, bound);
}

static dkv_slice name_key(uint64_t number, char name[NAME_BYTES]) {
    snprintf(name, NAME_BYTES, DKV_CACHE_PREFIX "%u", (unsigned)number);
    return dkv_slice_of(name);
}

void dkv_cache_clients_init(dkv_cache_clients *cache, dkv_admin *admin, uint64_t seed,
                            int64_t length_ns, bool is_safe) {
    *cache = (dkv_cache_clients){admin, {seed ^ SALT}, length_ns, .is_safe = is_safe};
    admin->budget_bytes = KEYS / 4 * VALUE_BYTES;
    admin->is_volatile = below(cache, 2);
}

/* ---- the clients ---- */

/* A transaction also reads a second key, so that it needs locks. */
static int encode(dkv_cache_clients *cache, const dkv_request *request, dkv_buf *list) {
    char other[NAME_BYTES];
    dkv_slice set[] = {dkv_slice_of("SET"), request->key, request->value, dkv_slice_of("PX"),
                       dkv_slice_of(TTL_TEXT)};
    dkv_slice read[] = {dkv_slice_of("STRLEN"), name_key(below(cache, KEYS), other)};
    int err = dkv_commands_add(list, (dkv_args){set, request->ttl_ms ? 5 : 3});
    return err || request->op != DKV_OP_TRANSACTION ? err
                                                    : dkv_commands_add(list, (dkv_args){read, 2});
}

static int submit(dkv_cache_clients *cache, unsigned client) {
    static const dkv_op ops[] = {DKV_OP_GET, DKV_OP_GET, DKV_OP_PUT, DKV_OP_COMMAND,
                                 DKV_OP_TRANSACTION};
    dkv_world *world = cache->admin->world;
    char name[NAME_BYTES];
    uint8_t value[VALUE_BYTES] = {0};
    dkv_put_le64(value, dkv_world_ops(world));
    dkv_request request = {.op = ops[below(cache, sizeof ops / sizeof *ops)],
                           .level = DKV_LEVEL_QUORUM,
                           .database = cache->admin->database};
    bool is_volatile = cache->admin->is_volatile;
    uint64_t number = below(cache, is_volatile && below(cache, 2) ? MIXED_KEYS : KEYS);
    request.key = name_key(number, name);
    if (is_volatile && request.op != DKV_OP_GET && (number >= MIXED_KEYS || below(cache, 2)))
        request.ttl_ms = TTL_MS;
    if (request.op != DKV_OP_GET) request.value = (dkv_slice){value, sizeof value};
    dkv_buf list = {0};
    int err = dkv_op_has_answers(request.op) ? encode(cache, &request, &list) : DKV_OK;
    if (list.len) {
        request.commands = dkv_buf_slice(&list);
        request.ttl_ms = 0;
    }
    /* Only a Redis client's put is sure of its outcome if it meets an eviction. */
    bool is_set = cache->is_safe && request.op == DKV_OP_PUT;
    bool is_routed = cache->is_safe ? !is_set : below(cache, 2);
    int via = is_routed ? DKV_SIM_ANY : (int)below(cache, dkv_world_machines(world)->n_numbers);
    if (is_set) dkv_policies_apply_to_set(&(dkv_redis_policy){0}, world, via, &request);
    uint64_t op;
    if (!err) err = dkv_world_submit(world, FIRST_CLIENT + client, via, &request, &op);
    if (!err) cache->busy[client] = op + 1;
    dkv_buf_free(&list);
    return err;
}

int dkv_cache_clients_step(dkv_cache_clients *cache) {
    if (!cache->admin) return DKV_OK;
    const dkv_world *world = cache->admin->world;
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < DKV_CACHE_CLIENTS; i++) {
        bool is_busy = cache->busy[i] && dkv_world_op(world, cache->busy[i] - 1)->answered_ns < 0;
        if (is_busy || dkv_world_now(world) < cache->next_ns[i]) continue;
        uint64_t most_ns =
            below(cache, 2) * 4 * (uint64_t)cache->length_ns * DKV_CACHE_CLIENTS / OPS;
        cache->next_ns[i] = dkv_world_now(world) + (int64_t)below(cache, most_ns);
        err = submit(cache, i);
    }
    return err;
}

/* ---- the rules ---- */

/* Whether the operation shows that the earlier values of its key are gone. */
static bool ends_values(const dkv_sim_op *op) {
    return op->result.err == (dkv_op_writes(op->request.op) ? DKV_OK : DKV_ERR_NOT_FOUND);
}

static bool check_read(const dkv_world *world, const key_facts *key, uint64_t number,
                       dkv_violation *out) {
    const dkv_sim_op *read = dkv_world_op(world, number);
    uint64_t writer =
        read->result.value.len == VALUE_BYTES ? dkv_le64(read->result.value.data) : NONE;
    const dkv_sim_op *write = writer < dkv_world_ops(world) ? dkv_world_op(world, writer) : NULL;
    if (!write || !dkv_slice_eq(write->request.key, key->key))
        return dkv_check_fail(out, DKV_RULE_INVENTED_VALUE, number, NONE,
                              "a cache has returned it");
    if (write->result.outcome == DKV_OUTCOME_NOT_APPLIED)
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, writer, number,
                              "a cache has returned its value");
    for (size_t i = 0; !write->result.err && i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (ends_values(op) && op->invoked_ns > write->answered_ns &&
            op->answered_ns < read->invoked_ns) {
            return dkv_check_fail(out, DKV_RULE_STALE_READ, number, key->ops.at[i],
                                  "a cache has returned a value that was replaced or evicted");
        }
    }
    return true;
}

static bool gives_ttl(const dkv_sim_op *op) {
    const dkv_request *asked = &op->request;
    if (!dkv_op_has_answers(asked->op)) return asked->ttl_ms || asked->expires_ms;
    return dkv_commands_have_option(asked->commands, 3, "px");
}

/* Whether a value with a time to live can have replaced that of `write` before `read` ended. */
static bool may_be_volatile(const dkv_world *world, const key_facts *key, const dkv_sim_op *write,
                            const dkv_sim_op *read) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        bool is_earlier = !op->result.err && op->answered_ns < write->invoked_ns;
        if (gives_ttl(op) && op->result.outcome != DKV_OUTCOME_NOT_APPLIED && !is_earlier &&
            op->invoked_ns <= read->answered_ns)
            return true;
    }
    return false;
}

static bool check_miss(const dkv_world *world, const key_facts *key, uint64_t number,
                       dkv_violation *out) {
    const dkv_sim_op *read = dkv_world_op(world, number);
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (dkv_op_writes(op->request.op) && !op->result.err &&
            op->answered_ns < read->invoked_ns && !may_be_volatile(world, key, op, read)) {
            return dkv_check_fail(out, DKV_RULE_WRONG_EVICTION, number, key->ops.at[i],
                                  "a volatile cache has lost a key without a time to live");
        }
    }
    return true;
}

bool dkv_cache_clients_check(const dkv_cache_clients *cache, const dkv_check *check,
                             dkv_violation *out) {
    const dkv_admin *admin = cache->admin;
    for (unsigned k = 0; admin && k < KEYS; k++) {
        char name[NAME_BYTES];
        key_facts *key =
            dkv_map_get(&check->keys, dkv_hash_key(admin->database, name_key(k, name)).token);
        int64_t kept_ns = dkv_check_kept_until(check, admin->world, admin->database, name);
        for (size_t i = 0; key && i < key->ops.n; i++) {
            const dkv_sim_op *op = dkv_world_op(admin->world, key->ops.at[i]);
            bool misses =
                op->result.err == DKV_ERR_NOT_FOUND && admin->is_volatile && !admin->lacks_level;
            if (op->request.op != DKV_OP_GET || (op->result.err && !misses)) continue;
            dkv_violation found;
            bool fits =
                (misses ? check_miss : check_read)(admin->world, key, key->ops.at[i], &found);
            bool is_excused =
                !fits && op->answered_ns > kept_ns && found.rule != DKV_RULE_INVENTED_VALUE;
            if (dkv_excused_note(&key->excused, DKV_EXCUSE_LOST_MAJORITY, is_excused) || fits)
                continue;
            *out = found;
            return false;
        }
    }
    return true;
}

bool dkv_cache_clients_fit(const dkv_cache_clients *cache, const dkv_check *check,
                           dkv_violation *out) {
    const dkv_admin *admin = cache->admin;
    if (!admin || !dkv_admin_has_succeeded(admin, check)) return true;
    DKV_EACH_MEMBER(m, dkv_world_map(admin->world)) {
        dkv_node *node = dkv_world_node(admin->world, m);
        uint64_t bytes = node ? dkv_store_usage(dkv_node_store(node), admin->database).bytes : 0;
        if (bytes <= admin->budget_bytes) continue;
        return dkv_check_fail(out, DKV_RULE_OVERFULL, NONE, NONE,
                              "%s keeps %" PRIu64 " bytes in a cache for %" PRIu32,
                              node_id(admin->world, m), bytes, admin->budget_bytes);
    }
    return true;
}
