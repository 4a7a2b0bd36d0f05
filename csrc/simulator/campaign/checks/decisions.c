/* Which replicas hold the decisions and receipts on which a key depends. The check learns this from
 * the locks in messages: each names its attempt, and so its decision (coordinator/edit/steps.h). An
 * attempt also locks the receipts of its transactions. */
#include <assert.h>

#include "campaign/checks/check_state.h"
#include "campaign/workloads/updates.h"
#include "coordinator/edit/steps.h"

void dkv_check_see_attempt(seen_version *seen, const dkv_record *record) {
    seen->is_reserved = record->database == DKV_DATABASE_RESERVED;
    seen->is_computed = dkv_updates_own_key(record->key);
    if (dkv_type_is_lock(record->type)) seen->attempt = dkv_unfinished_id(record);
}

/* The machines that are replicas of the token by the map of any running node. */
static uint64_t find_replicas(const dkv_world *world, uint64_t token) {
    uint64_t found = 0;
    assert(dkv_world_machines(world)->n_numbers <= 64);
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        const dkv_node *running = dkv_world_node(world, i);
        dkv_replicas all = {0};
        if (running) dkv_placement_find(dkv_node_placement(running), token, &all);
        for (unsigned k = 0; k < all.n; k++) found |= UINT64_C(1) << all.list[k];
    }
    return found;
}

void dkv_check_learn_reserved(dkv_check *check, const dkv_world *world) {
    uint64_t epochs = 0;
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        const dkv_node *running = dkv_world_node(world, i);
        epochs = epochs * 31 + (running ? dkv_node_map(running)->epoch : 0);
    }
    bool may_move = epochs != check->running_epochs;
    check->running_epochs = epochs;
    for (seen_version *s = check->seen_versions; s && (may_move || !s->seen_ns); s = s->next) {
        if (!s->is_reserved) continue;
        s->replicas |= find_replicas(world, s->token);
        s->vacant |= s->replicas & lost_members(world);
    }
}

bool dkv_check_has_lost_most(const dkv_world *world, uint64_t token, uint64_t replicas,
                             uint64_t vacant, int64_t since_ns) {
    const dkv_version any = {1, 1};
    unsigned lost = 0, voters = dkv_ring_replication(dkv_world_ring(world));
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        if (!(replicas >> m & 1)) continue;
        if (dkv_world_lost_silently_at(world, m, token, any) >= since_ns) return true;
        if (dkv_world_lost_at(world, m, token, any) >= since_ns) {
            lost++;
        } else if (vacant >> m & 1 && voters) {
            voters--;
        }
    }
    return 2 * lost > voters;
}

static bool has_lost_attempt(const dkv_check *check, const dkv_world *world, dkv_version attempt,
                             int64_t since_ns) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_decision_key(attempt, key);
    uint64_t decision = dkv_hash_key(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key}).token;
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        bool belongs = s->token == decision || !dkv_version_cmp(s->attempt, attempt);
        if (s->is_reserved && belongs &&
            dkv_check_has_lost_most(world, s->token, s->replicas, s->vacant, since_ns))
            return true;
    }
    return false;
}

/* The locks of a single replica appear in no message, so any member may have held a decision. */
static bool has_any_member_lost(const dkv_check *check, const dkv_world *world, int64_t since_ns) {
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        if (check->epochs[m] && dkv_world_damaged_at(world, m) >= since_ns) return true;
    }
    return false;
}

static bool may_lack_decision(const dkv_check *check, const dkv_world *world, const key_facts *key,
                              int64_t since_ns) {
    if (dkv_ring_replication(dkv_world_ring(world)) == 1)
        return has_any_member_lost(check, world, since_ns);
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        bool is_lock = s->token == key->hash.token && !dkv_version_is_none(s->attempt);
        if (is_lock && has_lost_attempt(check, world, s->attempt, since_ns)) return true;
    }
    return false;
}

int64_t dkv_check_kept_until(const dkv_check *check, const dkv_world *world, uint8_t database,
                             const char *name) {
    const key_facts *key =
        dkv_map_get(&check->keys, dkv_hash_key(database, dkv_slice_of(name)).token);
    if (!key) return INT64_MAX;
    int64_t first_ns = dkv_world_op(world, key->ops.at[0])->invoked_ns;
    if (key->has_seen_damage && may_lack_decision(check, world, key, first_ns))
        return key->intact_ns;
    return key->is_lost ? key->kept_ns : INT64_MAX;
}
