#include "campaign/checks/check.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "campaign/checks/check_state.h"
#include "campaign/workloads/bank.h"
#include "campaign/workloads/cache.h"
#include "campaign/workloads/queues.h"
#include "campaign/workloads/typed.h"
#include "model/field_ends.h"

const char *dkv_rule_name(dkv_rule rule) {
    static const char *const names[] = {
#define DKV_RULE_NAME(name, sentence) #name,
        DKV_RULE_MAP(DKV_RULE_NAME)
#undef DKV_RULE_NAME
    };
    return names[rule];
}

const char *dkv_rule_sentence(dkv_rule rule) {
    static const char *const sentences[] = {
#define DKV_RULE_SENTENCE(name, sentence) sentence,
        DKV_RULE_MAP(DKV_RULE_SENTENCE)
#undef DKV_RULE_SENTENCE
    };
    return sentences[rule];
}

int dkv_check_new(const dkv_check_options *options, dkv_check **out) {
    dkv_check *check = calloc(1, sizeof *check);
    if (!check) return DKV_ERR_NO_MEMORY;
    check->options = *options;
    check->misled_ns = INT64_MAX;
    *out = check;
    return DKV_OK;
}

static void key_del(key_facts *key) {
    if (!key) return;
    free(key->confirmed);
    free(key->arrivals);
    free(key->roles);
    free(key->ops.at);
    free(key->copies.at);
    free(key);
}

void dkv_check_del(dkv_check *check) {
    if (!check) return;
    for (key_facts *key = check->first_key, *next; key; key = next) {
        next = key->next;
        key_del(key);
    }
    for (seen_version *s = check->seen_versions, *next; s; s = next) {
        next = s->next;
        free(s);
    }
    dkv_map_free(&check->keys);
    dkv_map_free(&check->contents);
    dkv_map_free(&check->versions);
    for (size_t i = 0; i < check->ends.cap; i++) free(check->ends.slots[i].value);
    dkv_map_free(&check->ends);
    free(check->open);
    free(check->ballots);
    dkv_horizons_free(&check->horizons);
    free(check->left);
    free(check->down);
    free(check->epochs);
    free(check->sights);
    free(check);
}

dkv_excuses dkv_check_excuses(const dkv_check *check) {
    dkv_excuses all = check->of_bank;
    dkv_excuses_merge(&all, &check->of_watches);
    dkv_excuses_merge(&all, &check->of_queues);
    dkv_excuses_merge(&all, &check->of_outcomes);
    dkv_excuses_add(&all, check->excused);
    for (const key_facts *key = check->first_key; key; key = key->next) {
        dkv_excuses_add(&all, key->excused);
    }
    return all;
}

bool dkv_check_fail(dkv_violation *out, dkv_rule rule, uint64_t op, uint64_t other,
                    const char *format, ...) {
    out->rule = rule;
    out->ops[0] = op;
    out->ops[1] = other;
    va_list args;
    va_start(args, format);
    vsnprintf(out->text, sizeof out->text, format, args);
    va_end(args);
    return false;
}

/* ---- contents and versions ---- */

static uint64_t content_from(uint64_t token, dkv_kind kind, uint64_t value_sum) {
    return dkv_checksum((dkv_slice){(const uint8_t *)&value_sum, sizeof value_sum}, token ^ kind);
}

uint64_t dkv_check_content(uint64_t token, dkv_kind kind, dkv_slice value) {
    return content_from(token, kind, dkv_checksum(value, 0));
}

uint64_t dkv_check_content_of(const dkv_sim_op *op, uint64_t token) {
    dkv_kind kind = op->request.op == DKV_OP_PUT ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    return content_from(token, kind, op->value_sum);
}

uint64_t dkv_check_writer(const dkv_check *check, uint64_t content) {
    return (uint64_t)(uintptr_t)dkv_map_get(&check->contents, content) - 1;
}

static seen_version *add_seen_version(dkv_check *check, uint64_t mixed) {
    seen_version *s = calloc(1, sizeof *s);
    if (!s || dkv_map_set(&check->versions, mixed, s)) {
        free(s);
        check->no_memory = true;
        return NULL;
    }
    s->op = DKV_CHECK_NO_OP;
    s->unseen_ns = check->learnt_ns;
    s->next = check->seen_versions;
    check->seen_versions = s;
    return s;
}

static uint64_t mix(dkv_version version) {
    return version.hlc * 0x9E3779B97F4A7C15u ^ version.origin;
}

const seen_version *dkv_check_seen(const dkv_check *check, dkv_version version) {
    return dkv_map_get(&check->versions, mix(version));
}

bool dkv_check_is_deletion(const dkv_check *check, dkv_version version) {
    const seen_version *s = dkv_map_get(&check->versions, mix(version));
    return s && (s->kind == DKV_KIND_TOMBSTONE || s->is_erased);
}

/* ---- ends ---- */

bool dkv_check_end(const dkv_check *check, uint64_t content, uint64_t *expires_ms) {
    const uint64_t *found = dkv_map_get(&check->ends, content);
    *expires_ms = found ? *found : 0;
    return found != NULL;
}

bool dkv_check_see_end(dkv_check *check, uint64_t content, uint64_t expires_ms,
                       dkv_violation *out) {
    uint64_t known_ms;
    if (!dkv_check_end(check, content, &known_ms)) {
        uint64_t *copy = malloc(sizeof *copy); /* a pointer has only 32 bits in WebAssembly */
        if (copy) *copy = expires_ms;
        if (!copy || dkv_map_set(&check->ends, content, copy)) {
            free(copy);
            check->no_memory = true;
        }
        return true;
    }
    if (known_ms == expires_ms) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_END, dkv_check_writer(check, content),
                          DKV_CHECK_NO_OP, "one copy ends at %llu, another one at %llu",
                          (unsigned long long)known_ms, (unsigned long long)expires_ms);
}

bool dkv_check_ends_by(const dkv_check *check, dkv_version version, uint64_t by_ms) {
    const seen_version *s = dkv_map_get(&check->versions, mix(version));
    uint64_t expires_ms;
    return s && dkv_check_end(check, s->content, &expires_ms) && expires_ms && expires_ms <= by_ms;
}

bool dkv_check_has_ended(const dkv_check *check, const dkv_world *world, dkv_version version) {
    return dkv_check_ends_by(check, version, dkv_sim_true_ms(dkv_world_now(world)));
}

const dkv_sim_op *dkv_check_put_of(const dkv_check *check, const dkv_world *world,
                                   dkv_version version) {
    const seen_version *s = dkv_map_get(&check->versions, mix(version));
    uint64_t writer = s ? dkv_check_writer(check, s->content) : DKV_CHECK_NO_OP;
    return writer == DKV_CHECK_NO_OP ? NULL : dkv_world_op(world, writer);
}

bool dkv_check_see(dkv_check *check, dkv_version version, uint64_t token, dkv_kind kind,
                   uint64_t content, uint64_t op, dkv_violation *out) {
    seen_version *s = dkv_map_get(&check->versions, mix(version));
    if (!s) {
        s = add_seen_version(check, mix(version));
        if (!s) return true;
        s->version = version;
        s->token = token;
        s->kind = kind;
        s->content = content;
    }
    /* After a restart, a store may have a tombstone instead of an expired value. Such a tombstone
     * belongs to no operation, and dkv_check_tombstone checks that the value has expired. */
    bool is_value = kind == DKV_KIND_VALUE;
    if (s->kind != kind && s->token == token && (is_value ? s->op : op) == DKV_CHECK_NO_OP) {
        s->is_erased = true;
        s->kind = DKV_KIND_VALUE;
        if (!is_value) return true;
        s->content = content;
    }
    bool same_op = op == DKV_CHECK_NO_OP || s->op == DKV_CHECK_NO_OP || s->op == op;
    if (s->token != token || s->content != content || s->kind != kind || !same_op) {
        return dkv_check_fail(out, DKV_RULE_REUSED_VERSION, op, s->op,
                              "version %llu.%llx belongs to two writes",
                              (unsigned long long)version.hlc, (unsigned long long)version.origin);
    }
    if (s->op == DKV_CHECK_NO_OP) s->op = op;
    return true;
}

bool dkv_check_see_record(dkv_check *check, const dkv_record *record, dkv_violation *out) {
    uint64_t token = dkv_record_hash(record).token;
    uint64_t content = dkv_check_content(token, record->kind, record->value);
    /* Conditional writes can give a key the same value again, with another end. */
    bool is_reserved = record->database == DKV_DATABASE_RESERVED;
    if (is_reserved || dkv_updates_own_key(record->key))
        content ^= mix(record->version) + record->type;
    if (!dkv_check_see(check, record->version, token, record->kind, content, NONE, out))
        return false;
    seen_version *seen = dkv_map_get(&check->versions, mix(record->version));
    if (seen) {
        dkv_field_ends fields;
        seen->has_record = true;
        if (dkv_field_ends_read(record->type, record->value, &fields))
            seen->field_end_ms = fields.first_ms;
        dkv_check_see_attempt(seen, record);
    }
    return record->kind != DKV_KIND_VALUE ||
           dkv_check_see_end(check, content, dkv_end_ms(record->expires_ms), out);
}

void dkv_check_on_record(void *user, const dkv_record *record) {
    dkv_check *check = user;
    if (!check->reused) check->reused = !dkv_check_see_record(check, record, &check->reuse);
}

void dkv_check_on_message(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    dkv_check *check = user;
    if (message->kind == DKV_MSG_FORWARD && dkv_request_is_decided(&message->forward))
        check->forwards = (dkv_forwards){check->forwards.n + 1, from, to};
    dkv_check_see_ballot(check, from, message);
    /* All replicas may decline an offer or a tentative record. They count once one takes them. */
    bool is_record = message->kind == DKV_MSG_APPLY && message->terms.kind != DKV_TERMS_OFFER &&
                     !message->is_tentative;
    if (is_record) dkv_check_on_record(user, &message->apply);
}

dkv_forwards dkv_check_forwards(const dkv_check *check) {
    return check->forwards;
}

bool dkv_check_is_not_applied(const dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    if (op->result.outcome == DKV_OUTCOME_NOT_APPLIED) return true;
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, a);
        bool not_applied = attempt->replies && attempt->result.outcome == DKV_OUTCOME_NOT_APPLIED;
        if (!attempt->refused && !not_applied) return false;
    }
    return op->answered_ns >= 0;
}

dkv_version dkv_check_version(const dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    dkv_version version = op->result.version;
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, a);
        bool was_replaced = attempt->result.stale && a != op->last_attempt;
        if (attempt->replies && dkv_version_is_none(version) && !was_replaced) {
            /* The refusal of a stale quorum put names another write's version. */
            bool names_other = attempt->result.stale && attempt->result.err == DKV_ERR_CLOCK &&
                               attempt->request.ticket.hlc;
            version = names_other ? attempt->request.version : attempt->result.version;
        }
    }
    return version;
}

/* ---- learning ---- */

static bool make_room(dkv_check *check, void **items, size_t n, size_t *cap, size_t bytes) {
    void *grown = dkv_grow(*items, n, cap, bytes);
    if (grown) *items = grown;
    if (!grown) check->no_memory = true;
    return grown != NULL;
}

static key_facts *key_of(dkv_check *check, const dkv_world *world, const dkv_request *request) {
    dkv_key_hash hash = dkv_request_hash(request);
    key_facts *facts = dkv_map_get(&check->keys, hash.token);
    if (facts) return facts;
    facts = calloc(1, sizeof *facts);
    if (facts) facts->confirmed = calloc(check->n_nodes, sizeof *facts->confirmed);
    if (facts) facts->arrivals = calloc(check->n_nodes, sizeof *facts->arrivals);
    if (facts) facts->roles = calloc(check->n_nodes, sizeof *facts->roles);
    if (!facts || !facts->confirmed || !facts->arrivals || !facts->roles ||
        dkv_map_set(&check->keys, hash.token, facts)) {
        check->no_memory = true;
        key_del(facts);
        return NULL;
    }
    const dkv_ring *ring = dkv_world_ring(world);
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        facts->roles[dkv_ring_replicas(ring, hash.token)[i]].was_replica = true;
    }
    facts->hash = hash;
    facts->database = request->database;
    facts->key = request->key;
    facts->is_cached = dkv_cache_owns_key(request->key);
    facts->has_commands = dkv_typed_own_key(request->key) || dkv_bank_own_key(request->key) ||
                          dkv_queues_own_key(request->key) || facts->is_cached ||
                          dkv_is_cluster_key(request->database, request->key);
    facts->has_updates = facts->has_commands || dkv_updates_own_key(request->key);
    if (check->last_key) {
        check->last_key->next = facts;
    } else {
        check->first_key = facts;
    }
    check->last_key = facts;
    check->n_keys++;
    return facts;
}

static void learn_op(dkv_check *check, const dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    if (op->request.op == DKV_OP_WAIT) return; /* watchers.c checks it */
    key_facts *key = key_of(check, world, &op->request);
    if (!key) return;
    op_list *list = op->request.copies ? &key->copies : &key->ops;
    if (!make_room(check, (void **)&list->at, list->n, &list->cap, sizeof *list->at)) return;
    list->at[list->n++] = number;
    key->has_ttl |= op->request.ttl_ms != 0;
    if (op->request.copies) return;
    if (op->request.op == DKV_OP_PUT &&
        dkv_map_set(&check->contents, dkv_check_content_of(op, key->hash.token),
                    (void *)(uintptr_t)(number + 1))) {
        check->no_memory = true;
    }
}

static void learn_versions(dkv_check *check, const dkv_world *world) {
    for (seen_version *s = check->seen_versions; s && !s->seen_ns; s = s->next) {
        s->seen_ns = dkv_world_now(world);
        key_facts *key = dkv_map_get(&check->keys, s->token);
        if (!key || dkv_version_cmp(s->version, key->passing) <= 0) continue;
        if (s->kind == DKV_KIND_TOMBSTONE || dkv_check_ends_by(check, s->version, UINT64_MAX))
            key->passing = s->version;
    }
}

/* From when on damage to the node's disk explains the loss of the record that the answer names. A
 * failed condition names an earlier record, for which a replica votes without reading its disk. */
static int64_t exposed_since(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             const dkv_sim_attempt *attempt, uint16_t node) {
    int64_t invoked_ns = dkv_world_op(world, attempt->op)->invoked_ns;
    const seen_version *seen = dkv_check_seen(check, attempt->result.version);
    if (attempt->result.err != DKV_ERR_CONDITION || !seen || seen->seen_ns >= invoked_ns)
        return invoked_ns;
    return lost_at(world, key, node, seen->version) >= seen->seen_ns ? seen->seen_ns : invoked_ns;
}

/* Records which nodes have confirmed the write, according to the answer. */
static void learn_confirmed(dkv_check *check, const dkv_world *world,
                            const dkv_sim_attempt *attempt) {
    const dkv_sim_op *op = dkv_world_op(world, attempt->op);
    key_facts *key = key_of(check, world, &op->request);
    if (!key || dkv_version_is_none(attempt->result.version)) return;
    for (uint8_t i = 0; i < attempt->result.holding.n; i++) {
        confirmation *p = &key->confirmed[attempt->result.holding.nodes[i]];
        if (dkv_version_cmp(p->version, attempt->result.version) >= 0) continue;
        int64_t since_ns =
            exposed_since(check, world, key, attempt, attempt->result.holding.nodes[i]);
        *p = (confirmation){attempt->result.version, attempt->op, since_ns, false,
                            op->request.copies};
    }
}

static void learn_answers(dkv_check *check, const dkv_world *world) {
    size_t kept = 0;
    for (size_t i = 0; i < check->n_open; i++) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, check->open[i]);
        if (attempt->replies) {
            learn_confirmed(check, world, attempt);
            check->n_confirmed++;
        } else if (!attempt->cut_off && !attempt->refused) {
            check->open[kept++] = check->open[i];
        }
    }
    check->n_open = kept;
}

/* Whether the node works with its own clock, and all its links are too slow for comparing clocks.
 */
static bool is_too_far(const dkv_world *world, uint16_t node) {
    const dkv_node *running = dkv_world_node(world, node);
    bool has_link = false;
    DKV_EACH_MEMBER(m, dkv_node_map(running)) {
        if (m == node || dkv_node_reach(running, m) != DKV_REACH_UP) continue;
        if (dkv_node_peer_activity(running, m).clock_known) return false;
        has_link = true;
    }
    return has_link && dkv_world_follows_clock(world, node);
}

/* Whether the node's clock is wrong, and the node cannot find that out: it is the only member, it
 * is too far from the others, or another clock is wrong too. */
static bool is_misled(const dkv_world *world, uint16_t node) {
    const dkv_node *running = dkv_world_node(world, node);
    if (!running || llabs(dkv_world_condition(world, node).clock_ms) <= DKV_DRIFT_MAX_MS)
        return false;
    const dkv_cluster_map *map = dkv_node_map(running);
    unsigned others = 0;
    DKV_EACH_MEMBER(m, map) others += m != node && !map->members[m].lost;
    return !others || dkv_world_most_clocks_off(world) > 1 || is_too_far(world, node);
}

static void learn_clocks(dkv_check *check, const dkv_world *world) {
    for (uint16_t i = 0; i < check->n_nodes && check->misled_ns == INT64_MAX; i++) {
        if (is_misled(world, i)) check->misled_ns = check->learnt_ns;
    }
    check->learnt_ns = dkv_world_now(world);
}

/* Notes whether a majority of the replicas of this key still has all its data. */
static void learn_losses(const dkv_world *world, key_facts *key, int64_t damaged_ns) {
    int64_t first_ns = dkv_world_op(world, key->ops.at[0])->invoked_ns;
    if (!key->is_lost && damaged_ns >= first_ns) {
        uint64_t replicas = 0;
        DKV_EACH_MEMBER(m, dkv_world_machines(world))
            replicas |= (uint64_t)key->roles[m].was_replica << m;
        key->is_lost = dkv_check_has_lost_most(world, key->hash.token, replicas,
                                               lost_members(world), first_ns);
    }
    if (!key->is_lost) key->kept_ns = dkv_world_now(world);
    key->has_seen_damage |= damaged_ns >= first_ns;
    if (!key->has_seen_damage) key->intact_ns = dkv_world_now(world);
}

/* When any disk last lost data; -1: never. */
static int64_t last_damage(const dkv_world *world) {
    int64_t latest_ns = -1;
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        int64_t damaged_ns = dkv_world_damaged_at(world, m);
        if (damaged_ns > latest_ns) latest_ns = damaged_ns;
    }
    return latest_ns;
}

/* A running node with the latest cluster map; NULL if there is none. */
static const dkv_node *find_latest(const dkv_world *world) {
    uint64_t epoch = dkv_world_map(world)->epoch;
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        const dkv_node *running = dkv_world_node(world, i);
        if (running && dkv_node_map(running)->epoch == epoch) return running;
    }
    return NULL;
}

/* Notes the replicas that are lost members, once the former replicas get no writes any more. */
static void learn_vacancies(dkv_check *check, const dkv_world *world) {
    const dkv_node *latest = find_latest(world);
    const dkv_cluster_map *map = latest ? dkv_node_map(latest) : NULL;
    if (!map || (map->move != DKV_MOVE_NONE && map->move != DKV_MOVE_ENDS)) return;
    bool has_lost_member = false;
    DKV_EACH_MEMBER(m, map) has_lost_member |= map->members[m].lost;
    for (key_facts *key = check->first_key; has_lost_member && key; key = key->next) {
        dkv_replicas all;
        dkv_placement_find(dkv_node_placement(latest), key->hash.token, &all);
        for (unsigned i = 0; i < all.n; i++) {
            uint16_t m = all.list[i];
            if (map->members[m].lost) key->roles[m].vacant_ns = dkv_world_now(world);
        }
    }
}

static void learn_marks(dkv_check *check, const dkv_world *world) {
    if (!check->horizons.latest) return;
    for (uint16_t node = 0; node < check->n_nodes; node++) {
        const dkv_node *running = dkv_world_node(world, node);
        dkv_left left = running ? dkv_trust_left(dkv_node_trust(running)) : (dkv_left){0};
        if (left.n && !check->left) check->left = calloc(DKV_NUMBERS_MAX, sizeof *check->left);
        check->no_memory |= left.n && !check->left;
        for (uint32_t m = 0; check->left && m < left.n; m++) {
            if (check->left[m] < left.times[m]) check->left[m] = left.times[m];
        }
    }
}

bool dkv_check_learn(dkv_check *check, dkv_world *world, dkv_violation *out) {
    check->n_nodes = dkv_world_machines(world)->n_numbers;
    if (dkv_world_learn_horizons(world, &check->horizons)) check->no_memory = true;
    learn_marks(check, world);
    if (!check->epochs) check->epochs = calloc(check->n_nodes, sizeof *check->epochs);
    if (!check->sights) check->sights = calloc(check->n_nodes, sizeof *check->sights);
    if (!check->epochs || !check->sights) check->no_memory = true;
    learn_clocks(check, world);
    while (check->ops_known < dkv_world_ops(world)) learn_op(check, world, check->ops_known++);
    dkv_check_learn_reserved(check, world);
    learn_versions(check, world);
    while (check->attempts_known < dkv_world_attempts(world)) {
        uint64_t number = ++check->attempts_known;
        const dkv_sim_op *op = dkv_world_op(world, dkv_world_attempt(world, number)->op);
        if (!dkv_op_writes(op->request.op)) continue;
        if (!make_room(check, (void **)&check->open, check->n_open, &check->open_cap,
                       sizeof *check->open)) {
            break;
        }
        check->open[check->n_open++] = number;
    }
    learn_answers(check, world);
    learn_vacancies(check, world);
    int64_t damaged_ns = last_damage(world);
    for (key_facts *key = check->first_key; key; key = key->next) {
        if (key->has_updates && key->ops.n) learn_losses(world, key, damaged_ns);
    }
    if (check->no_memory) {
        return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                              "the check ran out of memory");
    }
    if (check->reused) *out = check->reuse;
    return !check->reused;
}
