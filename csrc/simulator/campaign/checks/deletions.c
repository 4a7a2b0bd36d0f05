/* When a key may be deleted or lost, and when nodes may forget a deletion. The clients' history and
 * the faults decide the first. The second needs the nodes' tombstones and horizons, so the rules
 * for these are here too. */
#include "base/err.h"
#include "campaign/checks/check_state.h"

/* ---- what may have happened ---- */

bool dkv_check_may_be_deleted(const dkv_check *check, const dkv_world *world, const key_facts *key,
                              dkv_version version, int64_t by_ns) {
    /* A round may have written the value of a put again, with its ballot and the same end. */
    const dkv_sim_op *put = dkv_check_put_of(check, world, version);
    if (dkv_check_may_have_ended(check, world, put, by_ns)) return true;
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        bool ends = dkv_check_may_have_ended(check, world, op, by_ns);
        bool counts = ends || op->request.op == DKV_OP_DELETE;
        if (!counts || op->invoked_ns > by_ns) continue;
        if (dkv_check_is_not_applied(world, key->ops.at[i])) continue;
        if (ends && key->has_updates) return true; /* later writes may keep its end */
        dkv_version deleted = dkv_check_version(world, key->ops.at[i]);
        int newer = dkv_version_cmp(deleted, version);
        bool may_share = ends || key->has_updates; /* the writes of a round share its version */
        if (dkv_version_is_none(deleted) || newer > 0 || (may_share && newer == 0)) return true;
    }
    return false;
}

bool dkv_check_has_passed(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op,
                          uint64_t token) {
    uint64_t end_ms;
    if (!dkv_check_may_have_ended(check, world, op, dkv_world_now(world))) return false;
    if (dkv_check_may_count_down(world, op)) return true;
    bool was_sent = dkv_check_end(check, dkv_check_content_of(op, token), &end_ms);
    return !was_sent || end_ms <= dkv_hlc_ms(dkv_check_horizon(check, token));
}

/* Like dkv_check_may_be_forgotten, but without its excuse. */
static bool has_cause_to_forget(const dkv_check *check, const dkv_world *world,
                                const key_facts *key, dkv_version version) {
    uint64_t token = key->hash.token;
    if (version.hlc > dkv_check_horizon(check, token)) return false;
    if (dkv_check_is_deletion(check, version)) return true;
    /* The search for an order checks whether a command has had this effect. */
    if (key->has_commands && dkv_version_cmp(key->passing, version) >= 0) return true;
    /* A round may have written the value of a put again, with its ballot and the same end. */
    const dkv_sim_op *put = dkv_check_put_of(check, world, version);
    if (dkv_check_may_count_down(world, put)) return true;
    if (put && dkv_check_has_passed(check, world, put, token)) return true;
    /* Any key gets a round, the seal, when a client asks for the outcome of its put. */
    bool has_rounds = key->has_updates || dkv_version_is_ballot(key->passing);
    bool is_covered = has_rounds && dkv_version_cmp(key->passing, version) > 0 &&
                      key->passing.hlc <= dkv_check_horizon(check, token);
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        /* A round that has not seen an unconfirmed put may write the key's absence again. */
        bool is_unconfirmed = op->request.op == DKV_OP_PUT &&
                              op->result.outcome == DKV_OUTCOME_UNKNOWN &&
                              !dkv_version_cmp(dkv_check_version(world, key->ops.at[i]), version);
        if (is_unconfirmed && is_covered) return true;
        if (op->request.op != DKV_OP_DELETE && !dkv_check_has_passed(check, world, op, token))
            continue;
        if (dkv_check_is_not_applied(world, key->ops.at[i])) continue;
        if (op->request.ttl_ms && key->has_updates) return true; /* later writes may keep its end */
        dkv_version deleted = dkv_check_version(world, key->ops.at[i]);
        if (dkv_version_is_none(deleted) || dkv_version_cmp(deleted, version) >= 0) return true;
    }
    return false;
}

/* A majority decides on commands. So one replica confirms them alone only if the others were
 * declared lost, and then it sends no message. */
static bool has_had_one_replica(const dkv_world *world, const key_facts *key) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (op->request.op == DKV_OP_COMMAND && op->result.outcome == DKV_OUTCOME_APPLIED &&
            op->result.holding.n == 1)
            return true;
    }
    return dkv_ring_replication(dkv_world_ring(world)) == 1;
}

bool dkv_check_may_be_forgotten(const dkv_check *check, const dkv_world *world, key_facts *key,
                                dkv_version version) {
    if (has_cause_to_forget(check, world, key, version)) return true;
    if (!key->has_commands || version.hlc > dkv_check_horizon(check, key->hash.token)) return false;
    return dkv_excused_note(&key->excused, DKV_EXCUSE_FORGOTTEN_UNSEEN,
                            has_had_one_replica(world, key));
}

bool dkv_check_is_ended_copy(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             dkv_version version) {
    for (size_t i = 0; i < key->copies.n; i++) {
        const dkv_sim_op *copy = dkv_world_op(world, key->copies.at[i]);
        if (!copy->request.expires_ms || dkv_version_cmp(copy->result.version, version)) continue;
        uint64_t writer = dkv_check_writer(check, dkv_check_content_of(copy, key->hash.token));
        if (writer != NONE &&
            dkv_check_has_passed(check, world, dkv_world_op(world, writer), key->hash.token))
            return true;
    }
    return false;
}

bool dkv_check_is_expired(const dkv_check *check, const dkv_world *world, const key_facts *key,
                          dkv_version version) {
    uint64_t token = key->hash.token;
    const dkv_sim_op *put = dkv_check_put_of(check, world, version);
    if (put) return dkv_check_has_passed(check, world, put, token);
    if (dkv_check_is_ended_copy(check, world, key, version)) return true;
    /* A conditional write may have kept the end of any put. */
    uint64_t horizon_ms = dkv_hlc_ms(dkv_check_horizon(check, token));
    bool is_any = key->has_updates && dkv_check_ends_by(check, version, horizon_ms);
    if (key->has_commands) return is_any;
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        bool may_fit = is_any || dkv_version_cmp(op->result.version, version) == 0;
        if (may_fit && dkv_check_has_passed(check, world, op, token)) return true;
    }
    return false;
}

bool dkv_check_all_damaged(const dkv_world *world, const key_facts *key) {
    unsigned lost = 0;
    DKV_EACH_MEMBER(i, dkv_world_machines(world))
        lost += key->roles[i].was_replica && has_lost(world, i);
    return lost >= dkv_ring_replication(dkv_world_ring(world));
}

/* Whether the key has moved to replicas of which each has lost this write, or is a lost member.
 * Such a member may have died before the write. It gets no copy, and the former replica drops its
 * own. */
static bool is_stranded(const dkv_world *world, const key_facts *key, const dkv_sim_op *write) {
    unsigned lacking = 0;
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        const role *r = &key->roles[i];
        bool has_lost_it = lost_at(world, key, i, write->result.version) >= write->invoked_ns;
        lacking += r->vacant_ns > write->invoked_ns || (r->was_replica && has_lost_it);
    }
    return lacking >= dkv_ring_replication(dkv_world_ring(world));
}

/* If the members have changed, copies may have moved: as many losses as there are copies count,
 * too. More nodes than that confirm a write while its key moves. */
bool dkv_check_is_gone(const dkv_check *check, const dkv_world *world, const key_facts *key,
                       const dkv_sim_op *write) {
    dkv_version version = write->result.version;
    const dkv_sim_nodes *holding = &write->result.holding;
    bool is_forgotten_key = has_cause_to_forget(check, world, key, version);
    if (is_forgotten_key && dkv_check_all_damaged(world, key)) return true;
    if (count_lost(world, key, lost_silently_at, version, write->invoked_ns) > 0) return true;
    unsigned copies = dkv_ring_replication(dkv_world_ring(world));
    if (copies > holding->n) copies = holding->n;
    if (dkv_world_has_changed(world) &&
        count_lost(world, key, lost_at, version, write->invoked_ns) >= copies) {
        return true;
    }
    if (dkv_world_has_changed(world) && is_stranded(world, key, write)) return true;
    for (uint8_t i = 0; i < holding->n; i++) {
        if (lost_at(world, key, holding->nodes[i], version) < write->invoked_ns) return false;
    }
    return true;
}

/* ---- the rule FALSE_DELETION ---- */

/* Whether the node runs and is a replica by the latest map, and no keys move. If so, *held receives
 * its entry, which has no version if there is none. */
static bool peek_replica(const dkv_check *check, const dkv_world *world, uint64_t epoch,
                         key_facts *key, uint16_t node, dkv_store_entry *held) {
    dkv_node *running = key->roles[node].is_replica ? dkv_world_node(world, node) : NULL;
    if (!running) return false;
    const dkv_cluster_map *map = dkv_node_map(running);
    if (map->epoch != epoch || map->move != DKV_MOVE_NONE) return false;
    *held = held_by(check, world, key, node);
    return true;
}

void dkv_check_learn_majority(dkv_check *check, const dkv_world *world, uint64_t epoch,
                              key_facts *key) {
    if (!dkv_version_is_ballot(key->passing) || !dkv_check_is_deletion(check, key->passing)) return;
    seen_version *seen = (seen_version *)dkv_check_seen(check, key->passing);
    unsigned n = 0;
    for (uint16_t node = 0; node < check->n_nodes && !seen->had_majority; node++) {
        dkv_store_entry held;
        n += peek_replica(check, world, epoch, key, node, &held) && held.durable &&
             !dkv_version_cmp(held.version, seen->version);
        seen->had_majority = 2 * n > dkv_world_map(world)->replication;
    }
}

/* The newest confirmed write of a value that this tombstone replaces; NONE: there is none. A round
 * may miss a write at level one (coordinator/cleanup/reclaim.c). */
static uint64_t find_replaced(const dkv_world *world, const key_facts *key, dkv_version tombstone) {
    unsigned all = dkv_ring_replication(dkv_world_ring(world));
    uint64_t found = NONE;
    dkv_version newest = {0};
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        bool has_value = op->request.op == DKV_OP_PUT || op->request.op == DKV_OP_INCREMENT;
        if (!has_value || op->result.outcome != DKV_OUTCOME_APPLIED) continue;
        bool is_minority = 2 * dkv_level_needs(op->request.level, op->request.op, all) <= all;
        if (is_minority && dkv_version_is_ballot(tombstone)) continue;
        if (dkv_version_cmp(op->result.version, newest) <= 0) continue;
        if (dkv_version_cmp(op->result.version, tombstone) >= 0) continue;
        newest = op->result.version;
        found = key->ops.at[i];
    }
    return found;
}

/* Whether the tombstone may be the proposal of a delete that has lost its round. The delete was
 * then refused for the sake of a later record, or its next try was refused after a trace had shown
 * the loss (coordinator/outcome/doubt.h). A refusal for an absent key names no version. Then an
 * expiry or another delete must explain the absence, or else the delete has met its own tombstone.
 * A proposal that a majority has had has won. The check may miss that between two looks; the search
 * for an order still checks the effect. */
static bool is_lost_proposal(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             const seen_version *seen) {
    if (!dkv_version_is_ballot(seen->version) || seen->had_majority) return false;
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (op->request.op != DKV_OP_DELETE || op->invoked_ns > seen_by(world, seen)) continue;
        if (op->result.err == DKV_ERR_CONDITION &&
            dkv_version_cmp(op->result.version, seen->version) > 0)
            return true;
        bool was_running = op->answered_ns >= seen_by(world, seen);
        if (key->has_updates && was_running && op->result.err == DKV_ERR_UNAVAILABLE) return true;
        bool found_absent =
            op->result.err == DKV_ERR_CONDITION && dkv_version_is_none(op->result.version);
        if (was_running && found_absent &&
            dkv_check_may_be_deleted(check, world, key, seen->version, op->answered_ns))
            return true;
    }
    return false;
}

/* Whether the tombstone may come from a round that found the key absent while the update was still
 * undecided, and that has lost. The update keeps the version of its first proposal, even if a later
 * round has decided it. */
static bool is_lost_rival(const dkv_check *check, const dkv_world *world, key_facts *key,
                          const dkv_sim_op *update, const seen_version *seen) {
    if (!dkv_request_is_decided(&update->request) || !dkv_version_is_ballot(seen->version) ||
        seen->had_majority || dkv_hlc_ms(seen->version.hlc) >= dkv_sim_true_ms(update->answered_ns))
        return false;
    uint64_t number = find_replaced(world, key, update->result.version);
    if (number == NONE) return true;
    const dkv_sim_op *earlier = dkv_world_op(world, number);
    return dkv_check_may_be_deleted(check, world, key, earlier->result.version,
                                    seen_by(world, seen)) ||
           is_lost_rival(check, world, key, earlier, seen);
}

bool dkv_check_tombstone(const dkv_check *check, const dkv_world *world, key_facts *key,
                         const seen_version *seen, dkv_violation *out) {
    if (seen->is_erased) {
        if (dkv_check_is_expired(check, world, key, seen->version)) return true;
        return dkv_check_fail(out, DKV_RULE_FALSE_DELETION, key->ops.at[key->ops.n - 1], NONE,
                              "a tombstone has the version " VERSION_FORMAT
                              " of a value that has not expired",
                              VERSION_ARGS(seen->version));
    }
    if (seen->kind == DKV_KIND_VALUE || key->is_cached) return true;
    uint64_t number = find_replaced(world, key, seen->version);
    if (number == NONE) return true;
    const dkv_sim_op *put = dkv_world_op(world, number);
    bool has_cause =
        dkv_check_may_be_deleted(check, world, key, put->result.version, seen_by(world, seen)) ||
        is_lost_proposal(check, world, key, seen) || is_lost_rival(check, world, key, put, seen);
    bool needs_command = !has_cause && key->has_commands;
    if (dkv_excused_note(&key->excused, DKV_EXCUSE_DELETED_BY_COMMAND, needs_command) || has_cause)
        return true;
    if (key->has_updates ? dkv_excused_note(&key->excused, DKV_EXCUSE_LOST_MAJORITY,
                                            seen_by(world, seen) > key->kept_ns)
                         : dkv_excused_note(&key->excused, DKV_EXCUSE_LOST_COPIES,
                                            dkv_check_is_gone(check, world, key, put))) {
        return true;
    }
    return dkv_check_fail(out, DKV_RULE_FALSE_DELETION, number, NONE,
                          "the tombstone " VERSION_FORMAT " replaces it, and nobody has deleted it",
                          VERSION_ARGS(seen->version));
}

/* ---- the rule EARLY_HORIZON ---- */

/* Whether a replica has lost data since the settled record was written. Counts the excuse. */
static bool may_lack_settled(const dkv_world *world, key_facts *key) {
    unsigned lost = count_lost(world, key, lost_at, (dkv_version){1, 1}, key->settled_ns);
    return dkv_excused_note(&key->excused, DKV_EXCUSE_UNPROVEN_HORIZON, lost > 0);
}

/* Whether the horizon has passed the settled record without this replica, and the replica has not
 * heard of that, or has not got in sync since (node/absence.h). */
static bool is_left_behind(const dkv_check *check, const dkv_world *world, const key_facts *key,
                           uint16_t node) {
    const dkv_trust *trust = dkv_node_trust(dkv_world_node(world, node));
    if (!check->left || check->left[node] < key->settled.hlc) return false;
    return trust->left[node] < check->left[node] ||
           !dkv_trust_proves_absence(trust, key->hash.token);
}

typedef struct sighting {
    dkv_check *check;
    dkv_violation *out;
    bool is_good;
} sighting;

static void see_stored(void *user, size_t key, int err, const dkv_record *record) {
    sighting *s = user;
    (void)key;
    if (!err) s->is_good = dkv_check_see_record(s->check, record, s->out);
}

static bool see_tombstone(dkv_check *check, const key_facts *key, dkv_version version,
                          dkv_violation *out) {
    dkv_record record = {
        .database = key->database, .key = key->key, .version = version, .kind = DKV_KIND_TOMBSTONE};
    return dkv_check_see_record(check, &record, out);
}

/* The horizon has passed this record of `node`, the newest one so far. */
static bool settle(dkv_check *check, dkv_world *world, key_facts *key, uint16_t node,
                   const dkv_store_entry *held, dkv_violation *out) {
    key->settled = held->version;
    key->settled_ns = 0;
    for (uint16_t i = 0; i < check->n_nodes; i++) {
        const confirmation *p = &key->confirmed[i];
        if (p->had_newer || dkv_version_cmp(p->version, held->version)) continue;
        key->settled_ns = p->invoked_ns;
    }
    dkv_excused_note(&key->excused, DKV_EXCUSE_UNPROVEN_HORIZON, false);
    if (held->kind == DKV_KIND_VALUE) {
        /* Only its disk says which value the only replica has stored with a ballot. */
        sighting s = {check, out, true};
        if (!dkv_check_seen(check, held->version))
            check->no_memory |= dkv_world_look(world, node, key->hash, see_stored, &s) != DKV_OK;
        return s.is_good;
    }
    /* A node makes some tombstones for itself, and never sends them. */
    return see_tombstone(check, key, held->version, out);
}

/* A replica whose peers were declared lost evicts, and runs commands and transactions, without a
 * message. It may forget the tombstone before the check has seen the horizon pass it. */
static bool see_unsent(dkv_check *check, const dkv_world *world, uint64_t epoch, key_facts *key,
                       dkv_violation *out) {
    if (!key->is_cached && !(key->has_commands && lost_members(world))) return true;
    for (uint16_t node = 0; node < check->n_nodes; node++) {
        dkv_store_entry held;
        if (!peek_replica(check, world, epoch, key, node, &held) ||
            held.kind != DKV_KIND_TOMBSTONE || !dkv_version_is_ballot(held.version) ||
            dkv_check_seen(check, held.version))
            continue;
        if (!see_tombstone(check, key, held.version, out)) return false;
    }
    return true;
}

bool dkv_check_settled(dkv_check *check, dkv_world *world, uint64_t epoch, key_facts *key,
                       dkv_violation *out) {
    dkv_hlc horizon = dkv_check_horizon(check, key->hash.token);
    if (!see_unsent(check, world, epoch, key, out)) return false;
    if (!horizon) return true;
    for (uint16_t node = 0; node < check->n_nodes; node++) {
        dkv_store_entry held;
        if (!peek_replica(check, world, epoch, key, node, &held) || held.version.hlc > horizon)
            continue;
        int newer = dkv_version_cmp(held.version, key->settled);
        /* The only replica may still lose an unconfirmed write: then it is on none (P4). */
        if (newer > 0 && !held.durable && dkv_ring_replication(dkv_world_ring(world)) == 1)
            continue;
        if (newer > 0 && !settle(check, world, key, node, &held, out)) return false;
        if (newer >= 0) continue;
        bool is_absent = dkv_version_is_none(held.version) || held.kind == DKV_KIND_TOMBSTONE ||
                         dkv_check_is_expired(check, world, key, held.version);
        if (is_absent && dkv_check_may_be_forgotten(check, world, key, key->settled)) continue;
        if (is_absent && dkv_check_is_ended_copy(check, world, key, key->settled)) continue;
        if (is_left_behind(check, world, key, node) || may_lack_settled(world, key)) continue;
        return dkv_check_fail(out, DKV_RULE_EARLY_HORIZON, key->ops.at[key->ops.n - 1], NONE,
                              "the horizon has passed version " VERSION_FORMAT
                              " of key %.*s, and %s holds " VERSION_FORMAT,
                              VERSION_ARGS(key->settled), KEY_ARGS(key->key), node_id(world, node),
                              VERSION_ARGS(held.version));
    }
    return true;
}
