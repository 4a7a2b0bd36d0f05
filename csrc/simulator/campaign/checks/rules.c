/* The rules of check.h for what nodes hold and know: their indexes, disks, peers and maps. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "ring/domains.h"
#include "ring/map_change.h"
#include "ring/roster.h"
#include "ring/teams.h"
#include "value/transaction.h"

/* ---- promises ---- */

/* If all disks were replaced, the nodes cannot distinguish the cluster from a new one. */
static bool all_wiped(const dkv_world *world) {
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        if (dkv_world_wiped_at(world, i) < 0) return false;
    }
    return true;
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

/* Checks LOST_WRITE and FALSE_IN_SYNC for the version that the node holds (`stored`; none:
 * nothing). */
static bool check_confirmed(const dkv_check *check, const dkv_world *world, key_facts *key,
                            uint16_t node, dkv_version stored, bool in_sync, dkv_violation *out) {
    const confirmation *p = &key->confirmed[node];
    if (dkv_version_cmp(stored, p->version) >= 0) return true;
    if (dkv_version_is_none(stored) && dkv_check_is_ended_copy(check, world, key, p->version))
        return true;
    if (dkv_check_may_be_forgotten(check, world, key, p->version)) {
        /* A node that has lost something takes old records until another one refuses them. */
        bool may_take = !in_sync && dkv_world_damaged_at(world, node) >= 0;
        if (dkv_version_is_none(stored) || may_take || dkv_check_all_damaged(world, key))
            return true;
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
    if (dkv_check_may_be_forgotten(check, world, key, a.version)) return true;
    if (dkv_check_is_ended_copy(check, world, key, a.version)) return true;
    return dkv_check_fail(out, DKV_RULE_JOINS_EARLY, key->ops.at[key->ops.n - 1], NONE,
                          "%s has fetched the share of %.*s and holds " VERSION_FORMAT
                          ", but %s had confirmed " VERSION_FORMAT,
                          node_id(world, node), KEY_ARGS(key->key), VERSION_ARGS(stored),
                          node_id(world, a.from), VERSION_ARGS(a.version));
}

/* Whether the running node is a replica of the key by its own cluster map. Notes all replicas in
 * this map. */
static bool is_replica(key_facts *key, uint16_t node, const dkv_node *running,
                       const dkv_cluster_map *map) {
    role *own = &key->roles[node];
    uint64_t epoch = map->epoch + 1;
    if (own->epoch == epoch) return own->is_replica;
    dkv_replicas all;
    dkv_placement_find(dkv_node_placement(running), key->hash.token, &all);
    for (unsigned i = 0; i < all.n; i++) key->roles[all.list[i]].was_replica = true;
    own->epoch = epoch;
    own->is_replica = dkv_node_is_replica(running, key->hash.token);
    return own->is_replica;
}

static bool check_running_node(const dkv_check *check, const dkv_world *world, uint16_t node,
                               dkv_violation *out) {
    dkv_node *running = dkv_world_node(world, node);
    const sight *seen = &check->sights[node];
    const dkv_cluster_map *map = dkv_node_map(running);
    bool is_moving = map->move != DKV_MOVE_NONE;
    for (key_facts *key = check->first_key; key; key = key->next) {
        confirmation *p = &key->confirmed[node];
        role *own = &key->roles[node];
        /* A disk from before the change knows nothing of the fill, which will begin again. */
        if (map->epoch + 1 < own->epoch) key->arrivals[node].fills = false;
        bool fills = key->arrivals[node].fills;
        bool is_younger_than_map = !own->epoch && seen->epoch == map->epoch + 1;
        if (own->epoch && !own->is_replica) own->outside_ns = seen->looked_ns;
        if (!is_replica(key, node, running, map)) {
            *p = (confirmation){0}; /* others have the key now */
            key->arrivals[node].fills = false;
            continue;
        }
        /* It may have confirmed and forgotten a write before it knew that it gets the key. */
        if (is_moving && dkv_node_is_filling(running, key->hash.token)) {
            /* A write during the fill only has to reach its level, so it may miss this node. */
            if (!fills && !is_younger_than_map) begin_arrival(world, key, node);
            key->arrivals[node].fills = true;
            continue;
        }
        /* Likewise if the change was cancelled before the node has begun to fill. */
        if (is_moving && p->invoked_ns < own->outside_ns &&
            !dkv_node_has_share(running, key->hash.token))
            *p = (confirmation){0};
        if (!fills && dkv_version_is_none(p->version)) continue;
        dkv_store_entry entry = held_by(check, world, key, node);
        if (is_forgotten(check, key->hash.token, entry.kind, entry.version))
            entry.version = (dkv_version){0};
        if (fills && dkv_node_has_share(running, key->hash.token) &&
            !end_arrival(check, world, key, node, entry.version, out)) {
            return false;
        }
        if (!check_confirmed(check, world, key, node, entry.version, seen->in_sync, out))
            return false;
        p->had_newer |= dkv_version_cmp(entry.version, p->version) > 0;
        p->was_in_sync |= seen->in_sync && dkv_version_cmp(entry.version, p->version) >= 0;
    }
    return true;
}

static uint64_t hash_words(const uint64_t *words, size_t bytes, uint64_t seed) {
    return dkv_checksum((dkv_slice){(const uint8_t *)words, bytes}, seed);
}

static void look_at(sight *seen, const dkv_world *world, uint16_t node) {
    if (seen->steps == dkv_world_steps(world, node)) return;
    dkv_node *running = dkv_world_node(world, node);
    dkv_node_status status;
    dkv_node_status_get(running, &status);
    dkv_digest digest = dkv_store_digest(dkv_node_store(running), 0, UINT64_MAX).digest;
    const uint64_t words[] = {
        dkv_world_starts(world, node), dkv_node_map(running)->epoch,   status.in_sync,
        status.shares_in_sync,         status.store.records,           status.store.tombstones,
        status.store.log_bytes,        status.store.unconfirmed_bytes, status.store.syncs};
    seen->steps = dkv_world_steps(world, node);
    seen->state = dkv_checksum((dkv_slice){(const uint8_t *)&digest, sizeof digest},
                               hash_words(words, sizeof words, 0));
    seen->in_sync = status.in_sync;
}

/* Of the facts with which the nodes' records are compared. */
static uint64_t hash_facts(const dkv_check *check) {
    const dkv_horizons *horizons = &check->horizons;
    const uint64_t words[] = {check->n_keys, check->n_confirmed, horizons->least};
    uint64_t parts =
        horizons->n ? hash_words(horizons->times, horizons->n * sizeof(dkv_hlc), 0) : 0;
    return hash_words(words, sizeof words, parts);
}

bool dkv_check_running(dkv_check *check, dkv_world *world, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    uint64_t facts = hash_facts(check);
    bool has_changed = false;
    for (uint16_t node = 0; node < check->n_nodes; node++) {
        const dkv_node *running = dkv_world_node(world, node);
        sight *seen = &check->sights[node];
        if (!running) continue;
        look_at(seen, world, node);
        if (seen->checked != (seen->state ^ facts) ||
            dkv_node_map(running)->move != DKV_MOVE_NONE) {
            if (!check_running_node(check, world, node, out)) return false;
            seen->checked = seen->state ^ facts;
            has_changed = true;
        }
        seen->epoch = dkv_node_map(running)->epoch + 1;
        seen->looked_ns = dkv_world_now(world);
    }
    if (!has_changed) return true;
    uint64_t epoch = dkv_world_map(world)->epoch;
    for (key_facts *key = check->first_key; key; key = key->next) {
        dkv_check_learn_majority(check, world, epoch, key);
        if (!dkv_check_settled(check, world, epoch, key, out)) return false;
    }
    return true;
}

/* ---- peers ---- */

/* Whether the other members have links to the machine. */
static bool takes_part(const dkv_world *world, uint16_t node) {
    return dkv_world_is_member(world, node) && !dkv_world_map(world)->members[node].lost;
}

static bool check_teams(const dkv_cluster_map *map, dkv_violation *out) {
    unsigned n_domains = 0;
    const char *crowded = NULL;
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        if (member->leaves) continue;
        bool is_first = true;
        for (const dkv_member *other = map->members; other < member; other++) {
            if (!other->id || other->leaves || !dkv_same_domain(member, other)) continue;
            is_first = false;
            if (dkv_member_team(member) == dkv_member_team(other)) crowded = member->id;
        }
        n_domains += is_first;
    }
    return !crowded || n_domains < map->replication ||
           dkv_check_fail(out, DKV_RULE_WRONG_TEAM, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                          "%s shares its zone or host with a member of its team", crowded);
}

bool dkv_check_maps(dkv_check *check, const dkv_world *world, dkv_violation *out) {
    const dkv_cluster_map *latest = NULL;
    for (uint16_t i = 0; i < dkv_world_machines(world)->n_numbers; i++) {
        const dkv_node *node = dkv_world_node(world, i);
        const dkv_cluster_map *map = node ? dkv_node_map(node) : NULL;
        /* Nodes check the later maps themselves, and a loss may break their teams. */
        if (map && map->epoch == 1 && !check->epochs[i] &&
            dkv_teams_check(map) == DKV_ERR_INVALID) {
            return dkv_check_fail(out, DKV_RULE_WRONG_TEAM, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                                  "the first map breaks the rules of teams");
        }
        if (map && map->epoch > check->epochs[i]) check->epochs[i] = map->epoch;
        if (!map || (latest && map->epoch < latest->epoch)) continue;
        if (latest && map->epoch == latest->epoch &&
            dkv_cluster_map_digest(map) != dkv_cluster_map_digest(latest)) {
            return dkv_check_fail(out, DKV_RULE_TWO_MAPS, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                                  "node %u has another cluster map of epoch %" PRIu64, i,
                                  map->epoch);
        }
        latest = map;
    }
    return !latest || !dkv_map_has_teams(latest) || check_teams(latest, out);
}

/* Whether a change has to stop for good: more than half of those who decide about its next step
 * have lost their votes with their disks. */
static bool lacks_votes(const dkv_world *world, bool must_upgrade) {
    const dkv_cluster_map *map = dkv_world_map(world);
    unsigned voters = 0, forgetful = 0;
    bool must_change = map->move != DKV_MOVE_NONE, has_any_lost = false;
    must_change |= must_upgrade && map->feature_level < DKV_FEATURE_LEVEL_MAX;
    DKV_EACH_MEMBER(i, map) has_any_lost |= has_lost(world, i);
    DKV_EACH_MEMBER(i, map) {
        const dkv_node *running = dkv_world_node(world, i);
        must_change |= map->members[i].lost;
        if (!dkv_map_is_voter(map, i)) continue;
        voters++;
        if (!running || dkv_node_remembers_votes(running)) continue;
        /* A peer with a new disk cannot vouch for a first store either (member/trust.h, rule 3). */
        forgetful += has_lost(world, i) || (has_any_lost && dkv_node_trust(running)->replacement);
    }
    return must_change && 2 * forgetful > voters;
}

/* Whether all disks that knew the latest map are lost. Then the nodes begin again with an earlier
 * one. */
static bool is_map_lost(const dkv_check *check, const dkv_world *world) {
    const dkv_cluster_map *latest = dkv_world_map(world);
    DKV_EACH_MEMBER(i, latest) {
        const dkv_node *running = dkv_world_node(world, i);
        if (running && dkv_node_map(running)->epoch == latest->epoch) return false;
        if (check->epochs[i] == latest->epoch && !has_lost(world, i)) return false;
    }
    return true;
}

bool dkv_check_is_change_stuck(dkv_check *check, const dkv_world *world, bool must_upgrade) {
    bool is_stuck = lacks_votes(world, must_upgrade) || is_map_lost(check, world);
    return dkv_excused_note(&check->excused, DKV_EXCUSE_STUCK_CHANGE, is_stuck);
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
        /* A peer's backlog can outlast its lack of CPU time, and then it really is silent. */
        bool is_false = check->down[i] && !was_down && takes_part(world, node) &&
                        takes_part(world, peer) && !dkv_world_is_overwhelmed(world, node) &&
                        !dkv_world_is_overwhelmed(world, peer) &&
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
    key_facts **keys;
    dkv_violation *out;
    bool ok;
} record_check;

bool dkv_check_written(const dkv_check *check, const dkv_world *world, uint64_t content,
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

static bool check_record(record_check *d, key_facts *key, const dkv_record *record) {
    if (!dkv_check_see_record(d->check, record, d->out)) return false;
    const seen_version *seen = dkv_check_seen(d->check, record->version);
    if (seen && !dkv_check_tombstone(d->check, d->world, key, seen, d->out)) return false;
    if (record->kind == DKV_KIND_TOMBSTONE || key->has_updates) return true;
    uint64_t content = dkv_check_content(key->hash.token, record->kind, record->value);
    uint64_t last_op = key->ops.at[key->ops.n - 1];
    return dkv_check_written(d->check, d->world, content, last_op, node_id(d->world, d->node),
                             d->out);
}

static void inspect_key(void *user, size_t i, int err, const dkv_record *record) {
    record_check *d = user;
    key_facts *key = d->keys[i];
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
    dkv_sim_key *keys = calloc(check->n_keys + 1, sizeof *keys);
    d.keys = calloc(check->n_keys + 1, sizeof *d.keys);
    int err = keys && d.keys ? DKV_OK : DKV_ERR_NO_MEMORY;
    size_t n = 0;
    for (key_facts *key = check->first_key; !err && key; key = key->next) {
        d.keys[n] = key;
        keys[n++] = (dkv_sim_key){key->database, key->key};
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

static int has_token(void *user, const dkv_named_key *key) {
    return dkv_hash_key(key->database, key->key).token == *(const uint64_t *)user;
}

/* A key has facts only if a request begins with it. Transactions also name further keys. */
static bool is_in_transaction(const dkv_world *world, uint64_t token) {
    for (uint64_t number = 0; number < dkv_world_ops(world); number++) {
        const dkv_request *request = &dkv_world_op(world, number)->request;
        if (request->op == DKV_OP_TRANSACTION &&
            dkv_transaction_keys(request, has_token, &token) == true)
            return true;
    }
    return false;
}

static void check_held(void *user, uint16_t node, dkv_key_hash hash, const dkv_store_entry *entry,
                       int err, const dkv_record *record) {
    record_check *d = user;
    key_facts *key = dkv_map_get(&d->check->keys, hash.token);
    if (!d->ok) return;
    d->node = node;
    bool is_reserved = entry->database == DKV_DATABASE_RESERVED;
    if (is_reserved || (!key && is_in_transaction(d->world, hash.token))) {
        d->ok = err ? dkv_check_fail(d->out, DKV_RULE_UNREADABLE_RECORD, NONE, NONE,
                                     "%s cannot read a record of a transaction: %s",
                                     node_id(d->world, node), dkv_err_name(err))
                    : dkv_check_see_record(d->check, record, d->out);
        return;
    }
    if (!key) {
        d->ok = dkv_check_fail(d->out, DKV_RULE_INVENTED_VALUE, NONE, NONE,
                               "%s holds a key that no client wrote", node_id(d->world, node));
        return;
    }
    uint64_t last_op = key->ops.at[key->ops.n - 1]; /* makes the report show the key's history */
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
    check->n_confirmed++;
    int err = dkv_world_read_all(world, check_held, &d);
    if (err && d.ok) {
        d.ok = dkv_check_fail(out, DKV_RULE_FALSE_ALARM, NONE, NONE, "%s", dkv_err_name(err));
    }
    return d.ok;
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
static uint64_t last_op(const dkv_world *world, dkv_key_hash hash) {
    for (uint64_t op = dkv_world_ops(world); op-- > 0;) {
        if (dkv_request_hash(&dkv_world_op(world, op)->request).token == hash.token) return op;
    }
    return NONE;
}

/* Whether the nodes hold nothing but records that they may forget: expired values and tombstones
 * behind the horizon. Stores do that at different moments. */
static bool is_passing(const first_difference *d, const dkv_sim_difference *what) {
    const key_facts *key = dkv_map_get(&d->check->keys, what->hash.token);
    dkv_hlc horizon = dkv_check_horizon(d->check, what->hash.token);
    for (unsigned i = 0; i < what->n; i++) {
        const dkv_store_entry *held = &what->held[i];
        if (dkv_version_is_none(held->version)) continue;
        bool is_reserved = held->database == DKV_DATABASE_RESERVED;
        if (held->version.hlc > horizon) return false;
        if (held->kind == DKV_KIND_TOMBSTONE && (key || is_reserved)) continue;
        /* The check knows no operations on the keys of drills, but has seen their records. */
        if ((is_reserved || !key) &&
            dkv_check_ends_by(d->check, held->version, dkv_hlc_ms(horizon)))
            continue;
        if (!key) return false;
        if (!dkv_check_is_expired(d->check, d->world, key, held->version)) return false;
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
    d->out->ops[0] = last_op(d->world, what->hash);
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
