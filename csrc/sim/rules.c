/* The rules of check.h. Operations on a key are compared pairwise, because histories have only some
 * hundred operations. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "sim/check_state.h"
#include "sim/updates.h"

#define NONE DKV_CHECK_NO_OP
/* A node may answer this much after the deadline: one round of its event loop and a message to
 * itself. */
#define ANSWER_SLACK_NS (100 * 1000000LL)

/* A write may still begin this long after its client has given it up: DKV_BEGIN_MS, and as much
 * again for clocks that differ. */
#define GIVEN_UP_NS (2 * DKV_BEGIN_MS * 1000000LL)

/* An end may be wrong by this much, because clocks differ and a loan takes time to arrive. */
#define CLOCK_SLACK_MS 2000u

#define VERSION_FORMAT "%" PRIu64 ".%" PRIx64
#define VERSION_ARGS(v) (v).hlc, (v).origin

/* For "%.*s": the first bytes of a key, which may be long. */
#define KEY_ARGS(key) (key).len < 32 ? (int)(key).len : 32, (const char *)(key).data

static const char *node_id(const dkv_world *world, uint16_t node) {
    return dkv_world_machines(world)->members[node].id;
}

static unsigned needs(const dkv_world *world, const dkv_sim_op *op) {
    return dkv_level_needs(op->request.level, op->request.op,
                           dkv_ring_replication(dkv_world_ring(world)));
}

static bool is_write(const dkv_sim_op *op) {
    return dkv_op_writes(op->request.op);
}

/* ---- promises ---- */

/* If all disks were replaced, the nodes cannot distinguish the cluster from a new one. */
static bool all_wiped(const dkv_world *world) {
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        if (dkv_world_wiped_at(world, i) < 0) return false;
    }
    return true;
}

/* When the node's disk last lost this version of the key or a newer one. */
static int64_t lost_at(const dkv_world *world, const key_facts *key, uint16_t node,
                       dkv_version version) {
    return dkv_world_lost_at(world, node, key->hash.token, version);
}

static int64_t lost_silently_at(const dkv_world *world, const key_facts *key, uint16_t node,
                                dkv_version version) {
    return dkv_world_lost_silently_at(world, node, key->hash.token, version);
}

/* Whether another replica confirmed `version` or a newer one before the node lost it, and has not
 * lost it since. From that replica the node must have got the record back. */
static bool is_kept_elsewhere(const dkv_world *world, const key_facts *key, uint16_t node,
                              dkv_version version) {
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        const confirmation *p = &key->confirmed[i];
        if (i == node || dkv_version_cmp(p->version, version) < 0) continue;
        if (p->invoked_ns > lost_at(world, key, node, version)) continue;
        if (lost_at(world, key, i, p->version) < (p->had_newer ? 0 : p->invoked_ns)) return true;
    }
    return false;
}

/* Whether the record is a deletion that nodes may have forgotten: the same as none. */
static bool is_forgotten(const dkv_check *check, uint64_t token, dkv_kind kind,
                         dkv_version version) {
    return kind == DKV_KIND_TOMBSTONE && version.hlc <= dkv_check_horizon(check, token);
}

/* Whether this is a put whose value had expired by the horizon, or that a countdown has deleted. */
static bool has_ended(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op,
                      uint64_t token) {
    uint64_t end_ms;
    if (op->request.op != DKV_OP_PUT || !op->request.ttl_ms) return false;
    if (dkv_check_may_count_down(world, op, dkv_world_now(world))) return true;
    if (!dkv_check_end(check, dkv_check_content_of(op, token), &end_ms)) { /* nobody sent it */
        /* The coordinator may have been the only member, which follows even a slow clock. */
        uint64_t begin_ms = dkv_sim_true_ms(op->invoked_ns);
        uint64_t version_ms = dkv_hlc_ms(op->result.version.hlc);
        if (version_ms && version_ms < begin_ms) begin_ms = version_ms;
        if (op->expires_ms) begin_ms = op->expires_ms - op->request.ttl_ms;
        end_ms = begin_ms + op->request.ttl_ms - CLOCK_SLACK_MS;
    }
    return end_ms <= dkv_hlc_ms(dkv_check_horizon(check, token));
}

/* Whether the key may have been deleted or have expired, with this version or a later one, and all
 * nodes have forgotten it. */
static bool may_be_forgotten(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             dkv_version version) {
    uint64_t token = key->hash.token;
    if (version.hlc > dkv_check_horizon(check, token)) return false;
    if (dkv_check_is_deletion(check, version)) return true;
    if (dkv_check_version_may_count_down(check, world, version, dkv_world_now(world))) return true;
    for (size_t i = 0; i < key->n_ops; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops[i]);
        if (op->request.op != DKV_OP_DELETE && !has_ended(check, world, op, token)) continue;
        dkv_version deleted = dkv_check_version(world, key->ops[i]);
        if (dkv_version_is_none(deleted) || dkv_version_cmp(deleted, version) >= 0) return true;
    }
    return false;
}

static bool has_lost(const dkv_world *world, uint16_t node) {
    return dkv_world_damaged_at(world, node) >= 0 || dkv_world_wiped_at(world, node) >= 0;
}

/* Whether the disks of all replicas of the key were damaged. Then no node can tell that a forgotten
 * deletion took place, and the key may return. If the members have changed, any disks count. */
static bool all_damaged(const dkv_world *world, const key_facts *key) {
    const dkv_ring *ring = dkv_world_ring(world);
    const uint16_t *list = dkv_ring_replicas(ring, key->hash.token);
    unsigned all = 0, replicas = 0, n = dkv_ring_replication(ring);
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) all += has_lost(world, i);
    for (unsigned i = 0; i < n; i++) replicas += has_lost(world, list[i]);
    return (dkv_world_has_changed(world) ? all : replicas) >= n;
}

/* Whether this version belongs to a copy of a value that had expired by the horizon. */
static bool is_ended_copy(const dkv_check *check, const dkv_world *world, const key_facts *key,
                          dkv_version version) {
    uint64_t horizon_ms = dkv_hlc_ms(dkv_check_horizon(check, key->hash.token));
    for (uint64_t i = 0; i < dkv_world_ops(world); i++) {
        const dkv_sim_op *op = dkv_world_op(world, i);
        uint64_t end_ms = op->request.expires_ms;
        if (!op->request.copies || dkv_version_cmp(op->result.version, version)) continue;
        if (end_ms && end_ms <= horizon_ms) return true;
    }
    return false;
}

/* Checks LOST_WRITE and FALSE_IN_SYNC for the version that the node holds (`stored`; none:
 * nothing). */
static bool check_confirmed(const dkv_check *check, const dkv_world *world, const key_facts *key,
                            uint16_t node, dkv_version stored, bool in_sync, dkv_violation *out) {
    const confirmation *p = &key->confirmed[node];
    if (dkv_version_cmp(stored, p->version) >= 0) return true;
    if (dkv_version_is_none(stored) && is_ended_copy(check, world, key, p->version)) return true;
    if (may_be_forgotten(check, world, key, p->version)) {
        /* A node that has lost something takes old records until another one refuses them. */
        bool may_take = !in_sync && dkv_world_damaged_at(world, node) >= 0;
        if (dkv_version_is_none(stored) || may_take || all_damaged(world, key)) return true;
    }
    dkv_rule rule = DKV_RULE_LOST_WRITE;
    int64_t since_ns = p->had_newer ? 0 : p->invoked_ns;
    if (lost_at(world, key, node, p->version) >= since_ns) {
        rule = DKV_RULE_FALSE_IN_SYNC;
        if (!in_sync || !p->was_in_sync || all_wiped(world)) return true;
        if (!is_kept_elsewhere(world, key, node, p->version)) return true;
        if (lost_silently_at(world, key, node, p->version) >= since_ns) return true;
    }
    return dkv_check_fail(
        out, rule, p->op, NONE,
        "%s confirmed version " VERSION_FORMAT " of key %.*s and holds " VERSION_FORMAT,
        node_id(world, node), VERSION_ARGS(p->version), KEY_ARGS(key->key), VERSION_ARGS(stored));
}

/* Begins to fetch the key: notes the newest record that a former replica has confirmed, and still
 * has. */
static void begin_arrival(const dkv_world *world, key_facts *key, uint16_t node) {
    arrival *a = &key->arrivals[node];
    *a = (arrival){.fills = true};
    const dkv_cluster_map *map = dkv_node_map(dkv_world_node(world, node));
    DKV_EACH_MEMBER(i, map) {
        const confirmation *p = &key->confirmed[i];
        if (i == node || map->members[i].lost || dkv_version_cmp(p->version, a->version) <= 0)
            continue;
        if (lost_at(world, key, i, p->version) >= (p->had_newer ? 0 : p->invoked_ns)) continue;
        a->from = i;
        a->version = p->version;
    }
}

/* Checks JOINS_EARLY when a new replica reports that it is complete. */
static bool end_arrival(const dkv_check *check, const dkv_world *world, key_facts *key,
                        uint16_t node, dkv_version stored, dkv_violation *out) {
    arrival a = key->arrivals[node];
    key->arrivals[node].fills = false;
    if (dkv_version_cmp(stored, a.version) >= 0) return true;
    if (dkv_node_map(dkv_world_node(world, node))->members[a.from].lost) return true;
    if (lost_at(world, key, a.from, a.version) >= 0) return true;
    if (may_be_forgotten(check, world, key, a.version)) return true;
    if (is_ended_copy(check, world, key, a.version)) return true;
    return dkv_check_fail(out, DKV_RULE_JOINS_EARLY, key->ops[key->n_ops - 1], NONE,
                          "%s has fetched the share of %.*s and holds " VERSION_FORMAT
                          ", but %s had confirmed " VERSION_FORMAT,
                          node_id(world, node), KEY_ARGS(key->key), VERSION_ARGS(stored),
                          node_id(world, a.from), VERSION_ARGS(a.version));
}

static bool check_running_node(const dkv_check *check, const dkv_world *world, uint16_t node,
                               dkv_violation *out) {
    dkv_node *running = dkv_world_node(world, node);
    dkv_node_status status;
    dkv_node_status_get(running, &status);
    for (key_facts *key = check->first_key; key; key = key->next) {
        dkv_store_entry entry = {0};
        confirmation *p = &key->confirmed[node];
        bool fills = key->arrivals[node].fills;
        if (!dkv_node_is_replica(running, key->hash.token)) {
            *p = (confirmation){0}; /* others have the key now */
            key->arrivals[node].fills = false;
            continue;
        }
        /* It may have confirmed and forgotten a write before it knew that it gets the key. */
        if (dkv_node_is_filling(running, key->hash.token)) {
            if (!fills) begin_arrival(world, key, node);
            continue;
        }
        if (!fills && dkv_version_is_none(p->version)) continue;
        if (dkv_store_peek(dkv_node_store(running), key->hash, &entry) ||
            is_forgotten(check, key->hash.token, entry.kind, entry.version)) {
            entry.version = (dkv_version){0};
        }
        if (fills && dkv_node_has_share(running, key->hash.token) &&
            !end_arrival(check, world, key, node, entry.version, out)) {
            return false;
        }
        if (!check_confirmed(check, world, key, node, entry.version, status.in_sync, out))
            return false;
        p->had_newer |= dkv_version_cmp(entry.version, p->version) > 0;
        p->was_in_sync |= status.in_sync && dkv_version_cmp(entry.version, p->version) >= 0;
    }
    return true;
}

bool dkv_check_running(dkv_check *check, dkv_world *world, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    for (uint16_t node = 0; node < check->n_nodes; node++) {
        if (!dkv_world_is_running(world, node)) continue;
        if (!check_running_node(check, world, node, out)) return false;
    }
    return true;
}

/* ---- peers ---- */

/* Whether the other members have links to the machine. */
static bool takes_part(const dkv_world *world, uint16_t node) {
    return dkv_world_is_member(world, node) && !dkv_world_map(world)->members[node].lost;
}

bool dkv_check_maps(const dkv_world *world, dkv_violation *out) {
    const dkv_cluster_map *latest = NULL;
    for (uint16_t i = 0; i < dkv_world_machines(world)->n_numbers; i++) {
        const dkv_node *node = dkv_world_node(world, i);
        const dkv_cluster_map *map = node ? dkv_node_map(node) : NULL;
        if (!map || (latest && map->epoch < latest->epoch)) continue;
        if (latest && map->epoch == latest->epoch &&
            dkv_cluster_map_digest(map) != dkv_cluster_map_digest(latest)) {
            return dkv_check_fail(out, DKV_RULE_TWO_MAPS, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                                  "node %u has another cluster map of epoch %" PRIu64, i,
                                  map->epoch);
        }
        latest = map;
    }
    return true;
}

bool dkv_check_reach(dkv_check *check, const dkv_world *world, uint32_t silence_ms,
                     dkv_violation *out) {
    size_t n = check->n_nodes;
    if (!check->down) check->down = calloc(n * n, sizeof *check->down);
    if (!check->down) check->no_memory = true; /* dkv_check_learn reports this */
    if (!check->down) return true;
    int64_t silence_ns = dkv_ns_of_ms(silence_ms);
    for (size_t i = 0; i < n * n; i++) {
        uint16_t node = (uint16_t)(i / n), peer = (uint16_t)(i % n);
        const dkv_node *running = dkv_world_node(world, node);
        bool was_down = check->down[i];
        bool knows = running && peer < dkv_node_map(running)->n_numbers;
        check->down[i] = knows && dkv_node_reach(running, peer) == DKV_REACH_DOWN;
        bool is_false = check->down[i] && !was_down && takes_part(world, node) &&
                        takes_part(world, peer) && !dkv_world_is_overwhelmed(world, node) &&
                        dkv_world_runs_well(world, peer, 2 * silence_ns);
        if (is_false) {
            return dkv_check_fail(out, DKV_RULE_FALSE_DOWN, NONE, NONE, "%s considers %s dead",
                                  node_id(world, node), node_id(world, peer));
        }
    }
    return true;
}

/* ---- disks ---- */

typedef struct record_check {
    dkv_check *check;
    dkv_world *world;
    uint16_t node;
    const key_facts **keys;
    dkv_violation *out;
    bool ok;
} record_check;

/* A value that appears anywhere must have been written, by a write not reported as not applied.
 * `op` (may be NONE) is an operation on the same key: the report shows the key's history. */
static bool check_content(const dkv_check *check, const dkv_world *world, uint64_t content,
                          uint64_t op, const char *where, dkv_violation *out) {
    uint64_t writer = dkv_check_writer(check, content);
    if (writer == NONE) {
        return dkv_check_fail(out, DKV_RULE_INVENTED_VALUE, op, NONE,
                              "%s holds a value that no client wrote", where);
    }
    if (!dkv_check_is_not_applied(world, writer)) return true;
    return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, writer, NONE,
                          "%s holds the value of a write that was reported as not applied", where);
}

static bool check_record(record_check *d, const key_facts *key, const dkv_record *record) {
    uint64_t token = key->hash.token;
    uint64_t content = dkv_check_content(token, record->kind, record->value);
    if (!dkv_check_see(d->check, record->version, token, record->kind, content, NONE, d->out)) {
        return false;
    }
    if (record->kind == DKV_KIND_TOMBSTONE || key->has_updates) return true;
    if (!dkv_check_see_end(d->check, content, dkv_end_ms(record->expires_ms), d->out)) return false;
    uint64_t last_op = key->ops[key->n_ops - 1];
    return check_content(d->check, d->world, content, last_op, node_id(d->world, d->node), d->out);
}

static void inspect_key(void *user, size_t i, int err, const dkv_record *record) {
    record_check *d = user;
    const key_facts *key = d->keys[i];
    if (!d->ok) return;
    dkv_version stored = err ? (dkv_version){0} : record->version;
    if (!err && is_forgotten(d->check, key->hash.token, record->kind, stored))
        stored = (dkv_version){0};
    d->ok = check_confirmed(d->check, d->world, key, d->node, stored, false, d->out) &&
            (err || check_record(d, key, record));
}

bool dkv_check_disk(dkv_check *check, dkv_world *world, uint16_t node, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    record_check d = {check, world, node, NULL, out, true};
    dkv_slice *keys = calloc(check->n_keys + 1, sizeof *keys);
    d.keys = calloc(check->n_keys + 1, sizeof *d.keys);
    int err = keys && d.keys ? DKV_OK : DKV_ERR_NO_MEMORY;
    size_t n = 0;
    for (const key_facts *key = check->first_key; !err && key; key = key->next) {
        d.keys[n] = key;
        keys[n++] = key->key;
    }
    if (!err) err = dkv_world_inspect(world, node, keys, n, inspect_key, &d);
    bool is_ruined = err == DKV_ERR_DATA_LOSS && dkv_world_damaged_at(world, node) >= 0;
    if (err && !is_ruined && d.ok) {
        d.ok = dkv_check_fail(out, DKV_RULE_FALSE_ALARM, NONE, NONE,
                              "the store of %s cannot be opened: %s", node_id(world, node),
                              dkv_err_name(err));
    }
    free(keys);
    free(d.keys);
    return d.ok;
}

/* ---- what running nodes hold ---- */

static void check_held(void *user, uint16_t node, dkv_key_hash hash, const dkv_store_entry *entry,
                       int err, const dkv_record *record) {
    record_check *d = user;
    key_facts *key = dkv_map_get(&d->check->keys, hash.token);
    if (!d->ok) return;
    d->node = node;
    if (!key) {
        d->ok = dkv_check_fail(d->out, DKV_RULE_INVENTED_VALUE, NONE, NONE,
                               "%s holds a key that no client wrote", node_id(d->world, node));
        return;
    }
    uint64_t last_op = key->ops[key->n_ops - 1]; /* makes the report show the key's history */
    if (err) {
        d->ok = dkv_check_fail(d->out, DKV_RULE_UNREADABLE_RECORD, last_op, NONE,
                               "%s cannot read its record of %.*s: %s", node_id(d->world, node),
                               KEY_ARGS(key->key), dkv_err_name(err));
        return;
    }
    d->ok = check_record(d, key, record);
    confirmation *p = &key->confirmed[node];
    if (!entry->durable || dkv_version_cmp(entry->version, p->version) < 0) return;
    *p = (confirmation){entry->version, last_op, dkv_world_now(d->world), false, false};
}

bool dkv_check_whole(dkv_check *check, dkv_world *world, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    record_check d = {check, world, 0, NULL, out, true};
    int err = dkv_world_read_all(world, check_held, &d);
    if (err && d.ok) {
        d.ok = dkv_check_fail(out, DKV_RULE_FALSE_ALARM, NONE, NONE, "%s", dkv_err_name(err));
    }
    return d.ok;
}

/* ---- single answers ---- */

static bool check_attempt(const dkv_world *world, const dkv_sim_attempt *attempt,
                          dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, attempt->op);
    uint32_t timeout_ms = op->request.timeout_ms;
    if (!timeout_ms) timeout_ms = DKV_TIMEOUT_DEFAULT_MS;
    int64_t most_ns = dkv_ns_of_ms(timeout_ms) + ANSWER_SLACK_NS;
    if (attempt->arrived_ns < 0) return true;
    if (attempt->replies > 1) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, attempt->op, NONE,
                              "%s answered %" PRIu32 " times", node_id(world, attempt->node),
                              attempt->replies);
    }
    if (attempt->replies == 0 && !attempt->cut_off) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, attempt->op, NONE, "%s did not answer",
                              node_id(world, attempt->node));
    }
    if (attempt->replies && attempt->active_ns > most_ns) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, attempt->op, NONE,
                              "%s answered after %" PRId64 " ms", node_id(world, attempt->node),
                              attempt->active_ns / 1000000);
    }
    return true;
}

static bool any_damage(const dkv_world *world) {
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        if (dkv_world_damaged_at(world, i) >= 0) return true;
    }
    return false;
}

static bool check_false_alarm(const dkv_world *world, uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    int err = op->result.err;
    if (err == DKV_ERR_INTERNAL || err == DKV_ERR_PROTOCOL || err == DKV_ERR_EPOCH ||
        err == DKV_ERR_CANCELLED || (err == DKV_ERR_DATA_LOSS && !any_damage(world))) {
        return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, number, NONE, "answered %s: %s",
                              dkv_err_name(err), op->result.detail);
    }
    return true;
}

/* The version of a write must appear nowhere if the write was not applied, and must be unique
 * otherwise. */
static bool check_version(dkv_check *check, const dkv_world *world, const key_facts *key,
                          uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    dkv_version version = dkv_check_version(world, number);
    if (dkv_version_is_none(version)) return true;
    if (dkv_check_is_not_applied(world, number)) {
        if (!dkv_check_was_seen(check, version)) return true;
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, number, NONE,
                              "it was reported as not applied, but nodes sent its version");
    }
    /* A write that joins a round gets its ballot, which is later than all versions of this key. */
    bool has_joined = dkv_version_is_ballot(version);
    if (dkv_world_clocks_agreed(world) && !has_joined &&
        dkv_version_cmp(version, op->request.last_seen) <= 0) {
        return dkv_check_fail(out, DKV_RULE_WRITE_ORDER, number, NONE,
                              "version " VERSION_FORMAT
                              " is not newer than last_seen " VERSION_FORMAT,
                              VERSION_ARGS(version), VERSION_ARGS(op->request.last_seen));
    }
    dkv_kind kind = op->request.op == DKV_OP_PUT ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    return dkv_check_see(check, version, key->hash.token, kind,
                         dkv_check_content_of(op, key->hash.token), number, out);
}

static bool check_outcome(const dkv_world *world, uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    const dkv_sim_result *result = &op->result;
    bool applied = result->outcome == DKV_OUTCOME_APPLIED;
    if ((result->err == DKV_OK) != applied || result->outcome == DKV_OUTCOME_NONE ||
        (applied && dkv_version_is_none(result->version))) {
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, number, NONE,
                              "outcome %d contradicts the result %s", (int)result->outcome,
                              dkv_err_name(result->err));
    }
    if (applied && result->holding.n + dkv_world_most_lost(world) < needs(world, op)) {
        return dkv_check_fail(out, DKV_RULE_TOO_FEW_REPLICAS, number, NONE,
                              "%u of %u replicas hold it", result->holding.n, needs(world, op));
    }
    return true;
}

/* ---- ends ---- */

/* Whether the nodes must have known what time it was. */
static bool knows_time(const dkv_check *check, const dkv_world *world) {
    if (dkv_world_clocks_agreed(world)) return true;
    return check->clocks_known && dkv_world_most_clocks_off(world) <= 1 &&
           dkv_world_map(world)->n_members >= 3;
}

/* Whether a wrong clock is an excuse for a key that ends early. */
static bool may_end_early(const dkv_check *check, const dkv_world *world) {
    bool has_right_clock =
        dkv_world_most_clocks_off(world) <= 1 && dkv_world_map(world)->n_members >= 2;
    return !knows_time(check, world) && !(check->forbids_early_ends && has_right_clock);
}

/* Checks that a value with this end was not read too late. */
static bool check_end_of_read(const dkv_check *check, const dkv_world *world, uint64_t number,
                              dkv_violation *out) {
    const dkv_sim_op *read = dkv_world_op(world, number);
    uint64_t end_ms = read->result.expires_ms, now_ms = dkv_sim_true_ms(read->invoked_ns);
    if (!end_ms || now_ms < end_ms + CLOCK_SLACK_MS || !knows_time(check, world)) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_END, number, NONE,
                          "the key was read %" PRIu64 " ms after its end", now_ms - end_ms);
}

/* Checks that the end of a put fits its time to live. */
static bool check_end_of_write(const dkv_check *check, const dkv_world *world, uint64_t number,
                               uint64_t token, dkv_violation *out) {
    const dkv_sim_op *write = dkv_world_op(world, number);
    uint64_t end_ms, ttl_ms = write->request.ttl_ms;
    if (!dkv_check_end(check, dkv_check_content_of(write, token), &end_ms)) return true;
    if (!ttl_ms && !end_ms) return true;
    uint64_t first_ms = dkv_sim_true_ms(write->invoked_ns) + ttl_ms;
    uint64_t last_ms = dkv_sim_true_ms(write->answered_ns + GIVEN_UP_NS) + ttl_ms;
    bool is_early = end_ms + CLOCK_SLACK_MS < first_ms && !may_end_early(check, world);
    bool is_late = end_ms > last_ms + CLOCK_SLACK_MS && knows_time(check, world);
    if (ttl_ms && !is_early && !is_late) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_END, number, NONE,
                          "written with %" PRIu64 " ms to live, it ends %" PRId64 " ms later",
                          ttl_ms, (int64_t)(end_ms + ttl_ms - first_ms));
}

/* Whether the put may have ended before `at_ns`. */
static bool may_have_ended(const dkv_check *check, const dkv_world *world, const dkv_sim_op *put,
                           uint64_t token, int64_t at_ns) {
    uint64_t end_ms;
    if (!put->request.ttl_ms) return false;
    if (may_end_early(check, world) || dkv_check_may_count_down(world, put, at_ns)) return true;
    if (!dkv_check_end(check, dkv_check_content_of(put, token), &end_ms)) {
        end_ms = dkv_sim_true_ms(put->invoked_ns) + put->request.ttl_ms;
    }
    return dkv_sim_true_ms(at_ns) + CLOCK_SLACK_MS >= end_ms;
}

static bool check_value(dkv_check *check, const dkv_world *world, const key_facts *key,
                        uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    uint64_t content = dkv_check_content(key->hash.token, DKV_KIND_VALUE, op->result.value);
    uint64_t writer = dkv_check_writer(check, content);
    if (writer == NONE || dkv_world_op(world, writer)->invoked_ns > op->answered_ns) {
        return dkv_check_fail(out, DKV_RULE_INVENTED_VALUE, number, NONE,
                              "it read a value that no client had written");
    }
    if (dkv_check_is_not_applied(world, writer)) {
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, number, writer,
                              "it read the value of a write that was reported as not applied");
    }
    if (!dkv_check_see_end(check, content, op->result.expires_ms, out) ||
        !check_end_of_read(check, world, number, out)) {
        return false;
    }
    return dkv_check_see(check, op->result.version, key->hash.token, DKV_KIND_VALUE, content,
                         writer, out);
}

/* ---- pairs of operations ---- */

typedef int64_t (*last_loss)(const dkv_world *world, const key_facts *key, uint16_t node,
                             dkv_version version);

/* How many replicas of the key have lost this version or a newer one since `since_ns`, according to
 * `last_at`. If the members have changed, any machine may have been a replica. */
static unsigned count_lost(const dkv_world *world, const key_facts *key, last_loss last_at,
                           dkv_version version, int64_t since_ns) {
    const dkv_ring *ring = dkv_world_ring(world);
    const uint16_t *list = dkv_ring_replicas(ring, key->hash.token);
    unsigned lost = 0;
    if (dkv_world_has_changed(world)) {
        DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
            lost += last_at(world, key, i, version) >= since_ns;
        }
        return lost;
    }
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        lost += last_at(world, key, list[i], version) >= since_ns;
    }
    return lost;
}

/* Whether every node that confirmed the write may have lost it, or any replica silently. If the
 * members have changed, copies may have moved: as many losses as there are copies count, too. More
 * nodes than that confirm a write while its key moves. */
static bool is_gone(const dkv_check *check, const dkv_world *world, const key_facts *key,
                    const dkv_sim_op *write) {
    dkv_version version = write->result.version;
    const dkv_sim_nodes *holding = &write->result.holding;
    bool is_forgotten_key = may_be_forgotten(check, world, key, version);
    if (is_forgotten_key && all_damaged(world, key)) return true;
    if (count_lost(world, key, lost_silently_at, version, write->invoked_ns) > 0) return true;
    unsigned copies = dkv_ring_replication(dkv_world_ring(world));
    if (copies > holding->n) copies = holding->n;
    if (dkv_world_has_changed(world) &&
        count_lost(world, key, lost_at, version, write->invoked_ns) >= copies) {
        return true;
    }
    for (uint8_t i = 0; i < holding->n; i++) {
        if (lost_at(world, key, holding->nodes[i], version) < write->invoked_ns) return false;
    }
    return true;
}

static bool is_before(const dkv_sim_op *first, const dkv_sim_op *second) {
    return first->answered_ns >= 0 && first->answered_ns < second->invoked_ns;
}

/* Whether a delete may have taken effect after `version` and before `read` ended; or whether this
 * put or a later one may have ended by then. */
static bool was_deleted(const dkv_check *check, const dkv_world *world, const key_facts *key,
                        dkv_version version, const dkv_sim_op *read) {
    /* A round may have written the value of a put again, with its ballot and the same end. */
    uint64_t by_ms = dkv_sim_true_ms(read->answered_ns) + CLOCK_SLACK_MS;
    if (dkv_version_is_ballot(version) && dkv_check_ends_by(check, version, by_ms)) return true;
    if (dkv_check_version_may_count_down(check, world, version, read->answered_ns)) return true;
    for (size_t i = 0; i < key->n_ops; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops[i]);
        bool ends = op->request.op == DKV_OP_PUT &&
                    may_have_ended(check, world, op, key->hash.token, read->answered_ns);
        bool counts = ends || op->request.op == DKV_OP_DELETE;
        if (!counts || op->invoked_ns > read->answered_ns) continue;
        if (dkv_check_is_not_applied(world, key->ops[i])) continue;
        dkv_version deleted = dkv_check_version(world, key->ops[i]);
        int newer = dkv_version_cmp(deleted, version);
        if (dkv_version_is_none(deleted) || newer > 0 || (ends && newer == 0)) return true;
    }
    return false;
}

/* Checks a read that began after `write` was confirmed, when their levels overlap in at least one
 * node. After a loss a node may still supply a value at level one, but it does not count
 * otherwise. */
static bool check_read_after(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             uint64_t write_number, uint64_t read_number, dkv_violation *out) {
    const dkv_sim_op *write = dkv_world_op(world, write_number);
    const dkv_sim_op *read = dkv_world_op(world, read_number);
    if (is_gone(check, world, key, write)) return true;
    dkv_version version = write->result.version;
    bool may_be_old =
        needs(world, read) == 1 && count_lost(world, key, lost_at, version, write->invoked_ns) > 0;
    if (read->result.err == DKV_OK && !may_be_old &&
        dkv_version_cmp(read->result.version, version) < 0) {
        return dkv_check_fail(out, DKV_RULE_STALE_READ, read_number, write_number,
                              "read version " VERSION_FORMAT " after " VERSION_FORMAT
                              " was confirmed",
                              VERSION_ARGS(read->result.version), VERSION_ARGS(version));
    }
    if (read->result.err == DKV_ERR_NOT_FOUND && write->request.op == DKV_OP_PUT &&
        !was_deleted(check, world, key, version, read)) {
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_FOUND, read_number, write_number,
                              "the key was reported as not found");
    }
    return true;
}

/* Whether a quorum of replicas has lost this version of the key, or any replica silently. Then
 * every node that held the record may have lost it before it was healed. */
static bool is_quorum_damaged(const dkv_world *world, const key_facts *key, dkv_version version) {
    unsigned quorum = dkv_ring_replication(dkv_world_ring(world)) / 2 + 1;
    return count_lost(world, key, lost_at, version, 0) >= quorum ||
           count_lost(world, key, lost_silently_at, version, 0) > 0;
}

/* Checks two quorum reads of which `first` ended before `second` began. */
static bool check_read_after_read(const dkv_check *check, const dkv_world *world,
                                  const key_facts *key, uint64_t first, uint64_t second,
                                  dkv_violation *out) {
    const dkv_sim_op *before = dkv_world_op(world, first);
    const dkv_sim_op *after = dkv_world_op(world, second);
    dkv_version version = before->result.version;
    if (is_quorum_damaged(world, key, version)) return true;
    /* A copy of a write whose deletion was forgotten is a new write. */
    bool may_renew = version.hlc <= dkv_check_horizon(check, key->hash.token);
    if (after->result.err == DKV_OK && dkv_version_cmp(after->result.version, version) != 0 &&
        !may_renew && !dkv_version_is_ballot(after->result.version) &&
        dkv_slice_eq(after->result.value, before->result.value)) {
        return dkv_check_fail(out, DKV_RULE_REPEATED_WRITE, second, first,
                              "read versions " VERSION_FORMAT " and " VERSION_FORMAT
                              " of the same write",
                              VERSION_ARGS(version), VERSION_ARGS(after->result.version));
    }
    bool is_older = after->result.err == DKV_OK
                        ? dkv_version_cmp(after->result.version, version) < 0
                        : !was_deleted(check, world, key, version, after);
    if (!is_older) return true;
    return dkv_check_fail(out, DKV_RULE_READ_ORDER, second, first,
                          "read version " VERSION_FORMAT " after " VERSION_FORMAT " was read",
                          VERSION_ARGS(after->result.version), VERSION_ARGS(version));
}

/* A read at level ONE promises no order, even if one replica is a quorum. */
static bool asks_quorum(const dkv_sim_op *read) {
    return read->request.level == DKV_LEVEL_QUORUM || read->request.level == DKV_LEVEL_ALL;
}

/* Checks the read `number` against all earlier reads of its key. */
static bool check_after_reads(const dkv_check *check, const dkv_world *world, const key_facts *key,
                              uint64_t number, dkv_violation *out) {
    const dkv_sim_op *read = dkv_world_op(world, number);
    bool counts = read->result.err == DKV_OK || read->result.err == DKV_ERR_NOT_FOUND;
    if (!counts || !asks_quorum(read)) return true;
    for (size_t i = 0; i < key->n_ops; i++) {
        const dkv_sim_op *before = dkv_world_op(world, key->ops[i]);
        bool found = !is_write(before) && before->result.err == DKV_OK;
        if (!found || !asks_quorum(before) || !is_before(before, read)) continue;
        if (!check_read_after_read(check, world, key, key->ops[i], number, out)) return false;
    }
    return true;
}

/* Whether the write was sent to a node that is not a replica of the key, or may not have been one.
 */
static bool was_relayed(const dkv_world *world, const key_facts *key, const dkv_sim_op *op) {
    const uint16_t *list = dkv_ring_replicas(dkv_world_ring(world), key->hash.token);
    if (dkv_world_has_changed(world)) return true;
    for (uint64_t number = op->last_attempt; number;) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, number);
        bool is_replica = false;
        for (unsigned i = 0; i < dkv_ring_replication(dkv_world_ring(world)); i++) {
            is_replica |= list[i] == attempt->node;
        }
        if (!is_replica) return true;
        number = attempt->previous;
    }
    return false;
}

/* The write `first_number` was confirmed before the write `second_number` began. If that one is
 * confirmed too, and the levels overlap, it must be newer. So must every later version of a key
 * that all replicas have, unless a relay has sent it, which does not know their versions. */
static bool check_write_after(const dkv_world *world, const key_facts *key, uint64_t first_number,
                              uint64_t second_number, dkv_violation *out) {
    const dkv_sim_op *first = dkv_world_op(world, first_number);
    const dkv_sim_op *second = dkv_world_op(world, second_number);
    dkv_version version = dkv_check_version(world, second_number);
    unsigned all = dkv_ring_replication(dkv_world_ring(world));
    bool overlap = needs(world, first) + needs(world, second) > all;
    bool knows_first = needs(world, first) == all && !was_relayed(world, key, second);
    bool is_bound = knows_first || (second->result.err == DKV_OK && overlap);
    if (!is_bound || dkv_version_is_none(version)) return true;
    if (dkv_version_cmp(version, first->result.version) > 0) return true;
    if (count_lost(world, key, lost_at, first->result.version, first->invoked_ns) > 0) return true;
    return dkv_check_fail(out, DKV_RULE_WRITE_ORDER, second_number, first_number,
                          "version " VERSION_FORMAT " was issued after " VERSION_FORMAT
                          " was confirmed",
                          VERSION_ARGS(version), VERSION_ARGS(first->result.version));
}

/* The client gave the write `first_number` up more than GIVEN_UP_NS before it began the write
 * `second_number`. Clocks that are far off, and writes that were sent again because they had come
 * too late, are excused. */
static bool check_given_up(const dkv_world *world, uint64_t first_number, uint64_t second_number,
                           dkv_violation *out) {
    const dkv_sim_op *first = dkv_world_op(world, first_number);
    const dkv_sim_op *second = dkv_world_op(world, second_number);
    dkv_version version = dkv_check_version(world, first_number);
    if (second->result.err || first->late || !dkv_world_clocks_agreed(world)) return true;
    if (dkv_version_cmp(version, second->result.version) <= 0) return true;
    return dkv_check_fail(out, DKV_RULE_LATE_WRITE, second_number, first_number,
                          "the earlier write got version " VERSION_FORMAT
                          ", which is newer than " VERSION_FORMAT,
                          VERSION_ARGS(version), VERSION_ARGS(second->result.version));
}

/* Checks operation `number` against all earlier writes of its key. */
static bool check_after_writes(const dkv_check *check, const dkv_world *world, const key_facts *key,
                               uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    unsigned all = dkv_ring_replication(dkv_world_ring(world));
    for (size_t i = 0; i < key->n_ops; i++) {
        const dkv_sim_op *write = dkv_world_op(world, key->ops[i]);
        bool confirmed = is_write(write) && write->result.err == DKV_OK;
        bool given_up = write->result.outcome == DKV_OUTCOME_UNKNOWN &&
                        op->invoked_ns > write->answered_ns + GIVEN_UP_NS;
        if (given_up && is_write(op) && !check_given_up(world, key->ops[i], number, out)) {
            return false;
        }
        if (!confirmed || !is_before(write, op)) continue;
        if (is_write(op)) {
            if (!check_write_after(world, key, key->ops[i], number, out)) return false;
        } else if (needs(world, write) + needs(world, op) > all) {
            if (!check_read_after(check, world, key, key->ops[i], number, out)) return false;
        }
    }
    return true;
}

/* ---- replicas together ---- */

typedef struct first_difference {
    const dkv_check *check;
    const dkv_world *world;
    dkv_violation *out;
    uint64_t ignored;
} first_difference;

/* Appends to the text of the violation and cuts what does not fit. */
static void append_text(dkv_violation *out, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

static void append_text(dkv_violation *out, const char *format, ...) {
    size_t len = strlen(out->text);
    va_list args;
    va_start(args, format);
    vsnprintf(out->text + len, sizeof out->text - len, format, args);
    va_end(args);
}

/* The last operation on a key; naming it makes the report show the key's history. */
static uint64_t last_op(const dkv_world *world, dkv_slice key) {
    for (uint64_t op = dkv_world_ops(world); op-- > 0;) {
        if (dkv_slice_eq(dkv_world_op(world, op)->request.key, key)) return op;
    }
    return NONE;
}

/* Whether the value with this version had expired by the horizon. */
static bool ended_before(const first_difference *d, uint64_t token, dkv_version version) {
    uint64_t horizon_ms = dkv_hlc_ms(dkv_check_horizon(d->check, token));
    if (dkv_check_ends_by(d->check, version, horizon_ms)) return true;
    for (uint64_t i = 0; i < dkv_world_ops(d->world); i++) {
        const dkv_sim_op *op = dkv_world_op(d->world, i);
        if (dkv_version_cmp(op->result.version, version)) continue;
        if (has_ended(d->check, d->world, op, token)) return true;
    }
    return false;
}

/* Whether the nodes hold nothing but values that they may forget because they have expired. Stores
 * do that at different moments. */
static bool is_passing(const first_difference *d, const dkv_sim_difference *what) {
    uint64_t token = what->hash.token;
    for (unsigned i = 0; i < what->n; i++) {
        const dkv_store_entry *held = &what->held[i];
        if (dkv_version_is_none(held->version) || held->kind == DKV_KIND_TOMBSTONE) continue;
        if (held->version.hlc > dkv_check_horizon(d->check, token)) return false;
        if (!ended_before(d, token, held->version)) return false;
    }
    return true;
}

static void describe_first(void *user, const dkv_sim_difference *what) {
    first_difference *d = user;
    if (is_passing(d, what)) {
        d->ignored++;
        return;
    }
    if (d->out->text[0]) return;
    d->out->ops[0] = last_op(d->world, what->key);
    append_text(d->out, "of %.*s", KEY_ARGS(what->key));
    for (unsigned i = 0; i < what->n; i++) {
        const dkv_store_entry *held = &what->held[i];
        if (dkv_version_is_none(held->version)) {
            append_text(d->out, ", %s holds nothing", node_id(d->world, what->nodes[i]));
        } else {
            append_text(d->out, ", %s holds %s " VERSION_FORMAT, node_id(d->world, what->nodes[i]),
                        held->kind == DKV_KIND_VALUE ? "value" : "tombstone",
                        VERSION_ARGS(held->version));
        }
    }
}

bool dkv_check_converged(const dkv_check *check, dkv_world *world, dkv_violation *out) {
    uint64_t count = 0;
    dkv_violation difference = {.rule = DKV_RULE_NOT_CONVERGED, .ops = {NONE, NONE}};
    first_difference first = {check, world, &difference, 0};
    int err = dkv_world_differences(world, describe_first, &first, &count);
    if (err) return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, NONE, NONE, "%s", dkv_err_name(err));
    count -= first.ignored;
    if (count == 0) return true;
    append_text(&difference, "; %" PRIu64 " keys differ", count);
    *out = difference;
    return false;
}

/* ---- all together ---- */

static bool check_op(dkv_check *check, const dkv_world *world, const key_facts *key,
                     uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    if (op->answered_ns < 0) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, number, NONE,
                              "the client got no answer");
    }
    if (!check_false_alarm(world, number, out)) return false;
    if (key->has_updates) return true;
    if (is_write(op) &&
        (!check_outcome(world, number, out) || !check_version(check, world, key, number, out))) {
        return false;
    }
    if (!is_write(op) && op->result.err == DKV_OK && !check_value(check, world, key, number, out)) {
        return false;
    }
    if (op->request.op == DKV_OP_PUT &&
        !check_end_of_write(check, world, number, key->hash.token, out)) {
        return false;
    }
    if (!is_write(op) && !check_after_reads(check, world, key, number, out)) return false;
    return check_after_writes(check, world, key, number, out);
}

/* However often a client sends a write with the version that it has chosen, nodes send each other
 * no other version of it. */
static bool check_chosen_version(const dkv_check *check, const dkv_world *world,
                                 const seen_version *seen, dkv_violation *out) {
    uint64_t writer = dkv_check_writer(check, seen->content);
    dkv_version chosen = dkv_world_op(world, writer)->version;
    dkv_version version = {seen->version.hlc & ~DKV_HLC_FLAGS, seen->version.origin};
    if (dkv_version_is_none(chosen) || dkv_version_cmp(version, chosen) == 0) return true;
    if (dkv_version_is_ballot(version)) return true; /* a majority has decided to keep the value */
    if (chosen.hlc <= dkv_check_horizon(check, seen->token))
        return true; /* a copy of a forgotten write is a new one */
    return dkv_check_fail(out, DKV_RULE_REPEATED_WRITE, writer, NONE,
                          "its client has chosen version " VERSION_FORMAT
                          ", but nodes sent it with " VERSION_FORMAT,
                          VERSION_ARGS(chosen), VERSION_ARGS(version));
}

/* Checks the values that nodes sent each other. */
static bool check_seen_versions(const dkv_check *check, const dkv_world *world,
                                dkv_violation *out) {
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        const key_facts *key = dkv_map_get(&check->keys, s->token);
        if (s->kind != DKV_KIND_VALUE || (key && key->has_updates)) continue;
        if (!check_content(check, world, s->content, NONE, "a message", out)) return false;
        if (!check_chosen_version(check, world, s, out)) return false;
    }
    return true;
}

bool dkv_check_history(dkv_check *check, dkv_world *world, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    for (const key_facts *key = check->first_key; key; key = key->next) {
        if (key->has_updates && !dkv_updates_check(world, key->ops, key->n_ops, out)) return false;
        for (size_t i = 0; i < key->n_ops; i++) {
            if (!check_op(check, world, key, key->ops[i], out)) return false;
        }
    }
    for (uint64_t a = 1; a <= dkv_world_attempts(world); a++) {
        if (!check_attempt(world, dkv_world_attempt(world, a), out)) return false;
    }
    return check_seen_versions(check, world, out);
}
