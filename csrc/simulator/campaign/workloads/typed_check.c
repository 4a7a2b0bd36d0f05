/* Checks the histories of the keys of typed.h, with the search of linear.h. */
#include "campaign/checks/check_state.h"
#include "campaign/workloads/typed_state.h"

/* A key or field gets the same lifetime as from a put. */
static dkv_lifetime lifetime_of(const dkv_check *check, const dkv_world *world,
                                const typed_entry *entry, bool is_known) {
    dkv_sim_op put = {.request = {.op = DKV_OP_PUT, .ttl_ms = entry->ttl_ms},
                      .invoked_ns = entry->from_ns,
                      .answered_ns = is_known ? entry->upto_ns : -1,
                      .result.outcome = DKV_OUTCOME_APPLIED};
    return dkv_check_lifetime(check, world, &put);
}

/* An answer after `upto_ns` counts as none. */
static dkv_linear_verdict find_order(const dkv_check *check, const dkv_world *world,
                                     const typed_key *key, int64_t upto_ns) {
    dkv_linear_op history[TYPED_ROOM];
    size_t n = 0;
    for (const typed_entry *e = key->entries; e < key->entries + key->n; e++) {
        if (e->fate == DKV_FATE_REFUSED || e->from_ns > upto_ns) continue;
        bool is_known = e->fate == DKV_FATE_ANSWERED && e->upto_ns <= upto_ns;
        history[n++] = (dkv_linear_op){.from_ns = e->from_ns,
                                       .upto_ns = is_known ? e->upto_ns : INT64_MAX,
                                       .is_optional = !is_known,
                                       .op = DKV_OP_COMMAND,
                                       .typed = &e->op,
                                       .lifetime = lifetime_of(check, world, e, is_known)};
    }
    return dkv_linear_check(history, n, false);
}

static bool check_key(const dkv_check *check, const dkv_world *world, const typed_key *key,
                      key_facts *facts, dkv_violation *out) {
    dkv_linear_verdict verdict = find_order(check, world, key, facts->kept_ns);
    dkv_excused_note(&facts->excused, DKV_EXCUSE_LOST_MAJORITY,
                     facts->is_lost && find_order(check, world, key, INT64_MAX) != DKV_LINEAR_YES);
    return verdict == DKV_LINEAR_YES || dkv_check_fail_linear(facts, verdict, out);
}

bool dkv_typed_check(const dkv_typed *typed, dkv_check *check, dkv_violation *out) {
    for (unsigned i = 0; typed && i < typed->n_keys; i++) {
        const typed_key *key = &typed->keys[i];
        key_facts *facts =
            dkv_map_get(&check->keys, dkv_hash_key(typed->database, dkv_slice_of(key->name)).token);
        if (facts && !check_key(check, typed->world, key, facts, out)) return false;
    }
    return true;
}
