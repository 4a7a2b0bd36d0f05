/* The watchers of a campaign: each one follows a key of the other clients with one wait after the
 * other (model/wait.h). While there are faults, it changes its node often, and is sometimes away
 * for seconds.
 * Each answer is checked for GOES_BACK. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/checks/check_state.h"

#define SUM_WATCHERS 2u /* the last ones follow keys with conditional writes, if there are any */

static uint64_t draw(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->watching.rand, bound);
}

bool dkv_watcher_follows_sum(const campaign *c, unsigned number) {
    return c->updates.world && number >= WATCHERS - SUM_WATCHERS;
}

void dkv_watcher_name_key(const campaign *c, unsigned number, char text[DKV_SHORT_KEY_MAX + 1],
                          dkv_request *request) {
    if (dkv_watcher_follows_sum(c, number)) {
        snprintf(text, DKV_SHORT_KEY_MAX + 1, DKV_UPDATES_PREFIX "%u", number % DKV_UPDATE_KEYS);
        request->database = c->updates.database;
        request->key = dkv_slice_of(text);
    } else {
        dkv_campaign_name_key(c, number % watched_keys(c), text, request);
    }
}

void dkv_watchers_init(campaign *c) {
    c->watching = (watching){.is_on = true, .rand.state = ~c->seed};
    for (unsigned i = 0; i < WATCHERS; i++) {
        c->watching.all[i] = (watcher){.op = NO_OP, .news = NO_OP, .via = DKV_SIM_ANY};
    }
}

/* ---- never going back ---- */

/* NULL: no other client has used the key. */
static key_facts *facts_of(const campaign *c, const dkv_sim_op *op) {
    return dkv_map_get(&c->check->keys, dkv_request_hash(&op->request).token);
}

/* Whether quorum reads may go back behind this version, because replicas have lost it. */
static bool may_be_lost(const campaign *c, const key_facts *key, dkv_version version) {
    unsigned quorum = dkv_ring_replication(dkv_world_ring(c->world)) / 2 + 1;
    return count_lost(c->world, key, lost_at, version, 0) >= quorum ||
           count_lost(c->world, key, lost_silently_at, version, 0) > 0;
}

/* The reason why this answer is no later state than the watcher knows; NULL if it is one. */
static const char *find_fault(const campaign *c, const key_facts *key, const watcher *w,
                              const dkv_sim_op *op) {
    const dkv_seen *now = &op->result.seen;
    if (dkv_seen_is_present(now)) {
        return dkv_version_cmp(now->version, w->newest) > 0 ? NULL : "it got an earlier value";
    }
    if (!dkv_seen_is_present(&w->seen) || key->has_updates) return NULL;
    bool may = dkv_check_may_be_deleted(c->check, c->world, key, w->seen.version, op->answered_ns);
    return may ? NULL : "it found the key absent";
}

static bool check_news(campaign *c, const watcher *w, dkv_violation *out) {
    if (!dkv_check_learn(c->check, c->world, out)) return false;
    const dkv_sim_op *op = dkv_world_op(c->world, w->op);
    const dkv_seen *now = &op->result.seen;
    key_facts *key = facts_of(c, op);
    bool is_present = dkv_seen_is_present(now);
    if (w->seen.is_known && now->digest == w->seen.digest) {
        return dkv_check_fail(out, DKV_RULE_GOES_BACK, w->op, w->news, "it got a state twice");
    }
    if (is_present && (!key || now->digest != dkv_seen_digest(0, op->result.value))) {
        return dkv_check_fail(out, DKV_RULE_INVENTED_VALUE, w->op, NO_OP, "a watcher got it");
    }
    if (!key) return true;
    uint64_t content = dkv_check_content(key->hash.token, DKV_KIND_VALUE, op->result.value);
    if (is_present && !key->has_updates &&
        !dkv_check_written(c->check, c->world, content, w->op, "a watch", out)) {
        return false;
    }
    const char *fault = find_fault(c, key, w, op);
    bool may_return = key->has_ttl && !dkv_world_clocks_agreed(c->world) &&
                      !dkv_version_cmp(now->version, w->newest);
    bool is_excused = fault && (may_return || may_be_lost(c, key, w->newest));
    if (dkv_excused_note(&key->excused, DKV_EXCUSE_WATCHED_LOSS, is_excused) || !fault) return true;
    return dkv_check_fail(out, DKV_RULE_GOES_BACK, w->op, w->news,
                          "%s, with version " VERSION_FORMAT " after " VERSION_FORMAT, fault,
                          VERSION_ARGS(now->version), VERSION_ARGS(w->newest));
}

/* ---- watching ---- */

static bool take_answer(campaign *c, watcher *w, bool busy, dkv_violation *out) {
    const dkv_sim_result *result = &dkv_world_op(c->world, w->op)->result;
    if (result->has_changed) {
        if (!check_news(c, w, out)) return false;
        w->seen = result->seen;
        w->news = w->op;
        bool is_newer = dkv_version_cmp(w->seen.version, w->newest) > 0;
        if (is_newer || dkv_seen_is_present(&w->seen)) w->newest = w->seen.version;
    }
    w->op = NO_OP;
    w->next_ns = dkv_world_now(c->world) + (result->err ? 200 * MS : 0);
    if (result->err) w->via = DKV_SIM_ANY;
    if (!busy) return true;
    if (!draw(c, 2)) w->via = (int)draw(c, c->chaos.n_nodes);
    w->next_ns += (int64_t)draw(c, draw(c, 16) ? (uint64_t)c->think_ns : 8000 * MS);
    return true;
}

static int begin_wait(campaign *c, unsigned number, bool busy) {
    static const uint32_t timeouts_ms[] = {5000, 5000, 2000, 300};
    watcher *w = &c->watching.all[number];
    char text[DKV_SHORT_KEY_MAX + 1];
    dkv_request request = {
        .op = DKV_OP_WAIT, .seen = w->seen, .timeout_ms = timeouts_ms[busy ? draw(c, 4) : 0]};
    dkv_watcher_name_key(c, number, text, &request);
    return dkv_world_submit(c->world, FIRST_WATCHER + number, w->via, &request, &w->op);
}

bool dkv_watchers_step(campaign *c, bool busy, int *err, dkv_violation *out) {
    for (unsigned i = 0; c->watching.is_on && i < WATCHERS; i++) {
        watcher *w = &c->watching.all[i];
        bool has_ended = w->op != NO_OP && dkv_world_op(c->world, w->op)->answered_ns >= 0;
        if (has_ended && !take_answer(c, w, busy, out)) return false;
        if (w->op == NO_OP && dkv_world_now(c->world) >= w->next_ns) *err = begin_wait(c, i, busy);
        if (*err) return false;
    }
    return true;
}
