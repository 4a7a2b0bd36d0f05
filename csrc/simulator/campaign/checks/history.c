/* The rules of check.h for the history of operations. Operations on a key are compared pairwise,
 * because histories have only some hundred operations. */
#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "coordinator/outcome/patience.h"
#include "model/hlc.h"

/* A node may answer this much after the deadline: one round of its event loop and a message to
 * itself. */
#define ANSWER_SLACK_NS (100 * 1000000LL)
#define CLIENT_GRACE_MS 250u /* a simulated client stays connected so long after its timeout */

static unsigned needs(const dkv_world *world, const dkv_sim_op *op) {
    return dkv_level_needs(op->request.level, op->request.op,
                           dkv_ring_replication(dkv_world_ring(world)));
}

static bool is_write(const dkv_sim_op *op) {
    return dkv_op_writes(op->request.op);
}

/* ---- single answers ---- */

static bool check_attempt(const dkv_world *world, const dkv_sim_attempt *attempt,
                          dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, attempt->op);
    uint32_t timeout_ms = op->request.timeout_ms;
    if (!timeout_ms) timeout_ms = DKV_TIMEOUT_DEFAULT_MS;
    if (op->request.local.wait_ms > timeout_ms) timeout_ms = op->request.local.wait_ms;
    if (dkv_request_is_patient(&op->request)) timeout_ms += CLIENT_GRACE_MS + DKV_PATIENCE_MS;
    if (attempt->has_long_limit) timeout_ms = DKV_HEAVY_MS;
    int64_t most_ns = dkv_ns_of_ms(timeout_ms) + ANSWER_SLACK_NS;
    if (attempt->arrived_ns < 0) return true;
    if (attempt->replies > 1) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, attempt->op, NONE,
                              "%s answered %" PRIu32 " times", node_id(world, attempt->node),
                              attempt->replies);
    }
    bool may_wait =
        op->request.op == DKV_OP_WAIT && dkv_world_now(world) - attempt->arrived_ns <= most_ns;
    if (attempt->replies == 0 && !attempt->cut_off && !may_wait) {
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

/* The version that a write must exceed. A node follows `last_seen` only up to DKV_DRIFT_MAX_MS
 * ahead of its clock. Versions can be further ahead although the clocks agree: a node that is
 * killed skips the times that it may have promised, and quick restarts add up. */
static dkv_version to_exceed(const dkv_world *world, const dkv_sim_op *op) {
    dkv_version seen = op->request.last_seen;
    if (!(seen.hlc & DKV_HLC_FAR)) return seen;
    uint64_t slowest_ms = dkv_sim_true_ms(op->invoked_ns) - dkv_world_clock_spread_ms(world);
    return (dkv_version){dkv_hlc_bounded(seen.hlc, slowest_ms), seen.origin};
}

/* The version of a write must appear nowhere if the write was not applied, and must be unique
 * otherwise. */
static bool check_version(dkv_check *check, const dkv_world *world, const key_facts *key,
                          uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    dkv_version version = dkv_check_version(world, number);
    if (dkv_version_is_none(version)) return true;
    if (dkv_check_is_not_applied(world, number)) {
        if (!dkv_check_seen(check, version)) return true;
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_APPLIED, number, NONE,
                              "it was reported as not applied, but nodes sent its version");
    }
    /* A write that joins a round gets its ballot, which is later than all versions of this key. */
    bool has_joined = dkv_version_is_ballot(version);
    if (dkv_world_clocks_agreed(world) && !has_joined &&
        dkv_version_cmp(version, to_exceed(world, op)) <= 0) {
        return dkv_check_fail(out, DKV_RULE_WRITE_ORDER, number, NONE,
                              "version " VERSION_FORMAT
                              " is not newer than last_seen " VERSION_FORMAT,
                              VERSION_ARGS(version), VERSION_ARGS(op->request.last_seen));
    }
    dkv_kind kind = op->request.op == DKV_OP_PUT ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    return dkv_check_see(check, version, key->hash.token, kind,
                         dkv_check_content_of(op, key->hash.token), number, out);
}

static bool check_outcome(const dkv_check *check, const dkv_world *world, uint64_t number,
                          dkv_violation *out) {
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
    if (result->has_awaited && result->missing.n && check->options.is_calm) {
        return dkv_check_fail(out, DKV_RULE_TOO_FEW_REPLICAS, number, NONE,
                              "it has not waited for %u live replicas", result->missing.n);
    }
    return true;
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
        !dkv_check_end_of_read(check, world, number, writer, out)) {
        return false;
    }
    return dkv_check_see(check, op->result.version, key->hash.token, DKV_KIND_VALUE, content,
                         writer, out);
}

/* ---- pairs of operations ---- */

static bool is_before(const dkv_sim_op *first, const dkv_sim_op *second) {
    return first->answered_ns >= 0 && first->answered_ns < second->invoked_ns;
}

/* Whether a copy of `put` may have become a new write before `read` ended, because the key had been
 * deleted after `write`. */
static bool may_be_copied(const dkv_check *check, const dkv_world *world, const key_facts *key,
                          const dkv_sim_op *put, const dkv_sim_op *write, const dkv_sim_op *read) {
    for (size_t i = 0; i < key->copies.n; i++) {
        const dkv_sim_op *copy = dkv_world_op(world, key->copies.at[i]);
        if (!dkv_slice_eq(copy->request.value, put->request.value)) continue;
        if (copy->invoked_ns > read->answered_ns) continue;
        return write->request.op == DKV_OP_DELETE ||
               dkv_check_may_be_deleted(check, world, key, write->result.version,
                                        read->answered_ns);
    }
    return false;
}

/* Whether `read` has returned a value that `write` had replaced. This goes by the order of the
 * operations alone, because a node may have given the old value a new version. */
static bool is_replaced(const dkv_check *check, const dkv_world *world, const key_facts *key,
                        const dkv_sim_op *write, const dkv_sim_op *read) {
    const dkv_sim_op *put = dkv_check_put_of(check, world, read->result.version);
    if (!put || put->result.err || !is_before(put, write)) return false;
    if (needs(world, put) + needs(world, write) <= dkv_ring_replication(dkv_world_ring(world)))
        return false;
    if (count_lost(world, key, lost_at, put->result.version, put->invoked_ns) > 0) return false;
    return !may_be_copied(check, world, key, put, write, read);
}

/* Checks a read that began after `write` was confirmed, when their levels overlap in at least one
 * node. After a loss a node may still supply a value at level one, but it does not count
 * otherwise. */
static bool check_read_after(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             uint64_t write_number, uint64_t read_number, dkv_violation *out) {
    const dkv_sim_op *write = dkv_world_op(world, write_number);
    const dkv_sim_op *read = dkv_world_op(world, read_number);
    if (dkv_check_is_gone(check, world, key, write)) return true;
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
    if (read->result.err == DKV_OK && !may_be_old && is_replaced(check, world, key, write, read)) {
        return dkv_check_fail(out, DKV_RULE_STALE_READ, read_number, write_number,
                              "read a value that this write had replaced");
    }
    if (read->result.err == DKV_ERR_NOT_FOUND && write->request.op == DKV_OP_PUT &&
        !dkv_check_may_be_deleted(check, world, key, version, read->answered_ns)) {
        return dkv_check_fail(out, DKV_RULE_FALSE_NOT_FOUND, read_number, write_number,
                              "the key was reported as not found");
    }
    return true;
}

/* Whether the seal of an interrupted put may have replaced `write` with a tombstone by `by_ns`. Its
 * majority need not know a write at level one (coordinator/outcome/doubt.h, rules 3 and 10). */
static bool may_be_sealed_away(const dkv_check *check, const dkv_world *world, const key_facts *key,
                               const dkv_sim_op *write, int64_t by_ns) {
    if (2 * needs(world, write) > dkv_ring_replication(dkv_world_ring(world))) return false;
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *put = dkv_world_op(world, key->ops.at[i]);
        bool is_interrupted = put->tries.was_stored || put->result.outcome == DKV_OUTCOME_UNKNOWN;
        if (!dkv_request_is_quorum_put(&put->request) || !is_interrupted) continue;
        for (const seen_version *seen = check->seen_versions; seen; seen = seen->next) {
            if (seen->token == key->hash.token && seen->kind == DKV_KIND_TOMBSTONE &&
                dkv_version_is_ballot(seen->version) &&
                dkv_version_cmp(seen->version, write->result.version) > 0 &&
                seen_by(world, seen) >= put->invoked_ns && seen_by(world, seen) <= by_ns)
                return true;
        }
    }
    return false;
}

/* Checks a read that began after `write` was confirmed, when their levels do not overlap. NOT_FOUND
 * names the replicas that could not be asked. If it names none, no replica may have a value. */
static bool check_miss_after(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             uint64_t write_number, uint64_t read_number, dkv_violation *out) {
    const dkv_sim_op *write = dkv_world_op(world, write_number);
    const dkv_sim_op *read = dkv_world_op(world, read_number);
    dkv_version version = write->result.version;
    if (read->result.err != DKV_ERR_NOT_FOUND || read->result.missing.n) return true;
    if (write->request.op != DKV_OP_PUT || read->request.level > DKV_LEVEL_ONE) return true;
    if (dkv_check_is_gone(check, world, key, write)) return true;
    if (dkv_check_may_be_deleted(check, world, key, version, read->answered_ns)) return true;
    if (may_be_sealed_away(check, world, key, write, read->answered_ns)) return true;
    return dkv_check_fail(out, DKV_RULE_FALSE_NOT_FOUND, read_number, write_number,
                          "the key was reported as not found, and no replica as unreachable");
}

/* Whether the value, which had this version, may have got another one by `by_ns`. That needs a
 * client's copy of it, after the key was deleted or lost, and the horizon has passed the version.
 */
static bool may_renew(const dkv_check *check, const dkv_world *world, key_facts *key,
                      dkv_slice value, dkv_version version, int64_t by_ns) {
    bool is_copied = false;
    for (size_t i = 0; i < key->copies.n && !is_copied; i++) {
        const dkv_sim_op *copy = dkv_world_op(world, key->copies.at[i]);
        is_copied = copy->invoked_ns <= by_ns && dkv_slice_eq(copy->request.value, value);
    }
    if (!is_copied || version.hlc > dkv_check_horizon(check, key->hash.token)) return false;
    if (dkv_check_may_be_deleted(check, world, key, version, by_ns)) return true;
    return dkv_excused_note(&key->excused, DKV_EXCUSE_RENEWED_COPY,
                            count_lost(world, key, lost_at, version, 0) > 0);
}

/* Whether a quorum of replicas has lost this version of the key, or any replica silently. Then
 * every node that held the record may have lost it before it was healed. */
static bool is_quorum_damaged(const dkv_world *world, const key_facts *key, dkv_version version) {
    unsigned quorum = dkv_ring_replication(dkv_world_ring(world)) / 2 + 1;
    return count_lost(world, key, lost_at, version, 0) >= quorum ||
           count_lost(world, key, lost_silently_at, version, 0) > 0;
}

/* Checks two quorum reads of which `first` ended before `second` began. */
static bool check_read_after_read(const dkv_check *check, const dkv_world *world, key_facts *key,
                                  uint64_t first, uint64_t second, dkv_violation *out) {
    const dkv_sim_op *before = dkv_world_op(world, first);
    const dkv_sim_op *after = dkv_world_op(world, second);
    dkv_version version = before->result.version;
    if (is_quorum_damaged(world, key, version)) return true;
    if (after->result.err == DKV_OK && dkv_version_cmp(after->result.version, version) != 0 &&
        !dkv_version_is_ballot(after->result.version) &&
        dkv_slice_eq(after->result.value, before->result.value) &&
        !may_renew(check, world, key, before->result.value, version, after->answered_ns)) {
        return dkv_check_fail(out, DKV_RULE_REPEATED_WRITE, second, first,
                              "read versions " VERSION_FORMAT " and " VERSION_FORMAT
                              " of the same write",
                              VERSION_ARGS(version), VERSION_ARGS(after->result.version));
    }
    bool is_older = after->result.err == DKV_OK
                        ? dkv_version_cmp(after->result.version, version) < 0
                        : !dkv_check_may_be_deleted(check, world, key, version, after->answered_ns);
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
static bool check_after_reads(const dkv_check *check, const dkv_world *world, key_facts *key,
                              uint64_t number, dkv_violation *out) {
    const dkv_sim_op *read = dkv_world_op(world, number);
    bool counts = read->result.err == DKV_OK || read->result.err == DKV_ERR_NOT_FOUND;
    if (!counts || !asks_quorum(read)) return true;
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *before = dkv_world_op(world, key->ops.at[i]);
        bool found = !is_write(before) && before->result.err == DKV_OK;
        if (!found || !asks_quorum(before) || !is_before(before, read)) continue;
        if (!check_read_after_read(check, world, key, key->ops.at[i], number, out)) return false;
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

/* A node that is asked for the outcome of a write, and cannot tell, names the version in the
 * question. The client has chosen that one, and the coordinator may never have used it. */
static bool is_only_proposed(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op,
                             dkv_version version) {
    const seen_version *seen = dkv_check_seen(check, version);
    if (op->result.err == DKV_OK || (seen && seen->has_record)) return false;
    bool is_proposed = false;
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *attempt = dkv_world_attempt(world, a);
        if (!attempt->replies || dkv_version_cmp(attempt->result.version, version)) continue;
        if (!attempt->request.is_repeated) return false;
        is_proposed |= !dkv_version_cmp(attempt->request.version, version);
    }
    return is_proposed;
}

/* The write `first_number` was confirmed before the write `second_number` began. If that one is
 * confirmed too, and the levels overlap, it must be newer. So must every later version of a key
 * that all replicas have, unless a relay has sent it, which does not know their versions. A
 * write may also join a round whose ballot is older than the first write. That round must fail. */
static bool check_write_after(const dkv_check *check, const dkv_world *world, const key_facts *key,
                              uint64_t first_number, uint64_t second_number, dkv_violation *out) {
    const dkv_sim_op *first = dkv_world_op(world, first_number);
    const dkv_sim_op *second = dkv_world_op(world, second_number);
    dkv_version version = dkv_check_version(world, second_number);
    unsigned all = dkv_ring_replication(dkv_world_ring(world));
    bool overlap = needs(world, first) + needs(world, second) > all;
    bool knows_first = needs(world, first) == all && !was_relayed(world, key, second);
    bool may_be_older = dkv_version_is_ballot(version) && second->result.err != DKV_OK;
    bool is_bound = (knows_first && !may_be_older) || (second->result.err == DKV_OK && overlap);
    if (!is_bound || dkv_version_is_none(version)) return true;
    if (dkv_version_cmp(version, first->result.version) > 0) return true;
    if (is_only_proposed(check, world, second, version)) return true;
    if (count_lost(world, key, lost_at, first->result.version, first->invoked_ns) > 0) return true;
    return dkv_check_fail(out, DKV_RULE_WRITE_ORDER, second_number, first_number,
                          "version " VERSION_FORMAT " was issued after " VERSION_FORMAT
                          " was confirmed",
                          VERSION_ARGS(version), VERSION_ARGS(first->result.version));
}

/* Whether a read has returned this version, or a node had it at the last look. */
static bool has_appeared(const dkv_world *world, const key_facts *key, dkv_version version) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (!is_write(op) && !dkv_version_cmp(op->result.version, version)) return true;
    }
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        if (!dkv_version_cmp(key->roles[m].held.version, version)) return true;
    }
    return false;
}

/* An only replica that has reached no other node goes on from its newest record. So `write` may get
 * a version from before its own begin, below a `failed` one that the replica has not kept. */
static bool goes_on_alone(const dkv_world *world, const key_facts *key, const dkv_sim_op *write,
                          dkv_version failed) {
    uint64_t earliest_ms = dkv_sim_true_ms(write->invoked_ns) - DKV_BEGIN_MS;
    return dkv_ring_replication(dkv_world_ring(world)) == 1 &&
           dkv_hlc_ms(write->result.version.hlc) < earliest_ms && !has_appeared(world, key, failed);
}

/* The client gave the write `first_number` up more than GIVEN_UP_NS before it began the write
 * `second_number`. Clocks that are far off, and writes that were sent again because they had come
 * too late, are excused. */
static bool check_given_up(const dkv_world *world, const key_facts *key, uint64_t first_number,
                           uint64_t second_number, dkv_violation *out) {
    const dkv_sim_op *first = dkv_world_op(world, first_number);
    const dkv_sim_op *second = dkv_world_op(world, second_number);
    dkv_version version = dkv_check_version(world, first_number);
    if (second->result.err || first->tries.late || !dkv_world_clocks_agreed(world)) return true;
    if (dkv_version_cmp(version, second->result.version) <= 0) return true;
    if (goes_on_alone(world, key, second, version)) return true;
    return dkv_check_fail(out, DKV_RULE_LATE_WRITE, second_number, first_number,
                          "the earlier write got version " VERSION_FORMAT
                          ", which is newer than " VERSION_FORMAT,
                          VERSION_ARGS(version), VERSION_ARGS(second->result.version));
}

/* Whether a write that has awaited all live replicas binds a read at any level: because nothing
 * fails, or because the read has its value from a replica that the write has not named as missing.
 */
static bool was_awaited(const dkv_check *check, const dkv_sim_op *write, const dkv_sim_op *read) {
    const dkv_sim_nodes *missing = &write->result.missing, *holding = &read->result.holding;
    if (!write->result.has_awaited) return false;
    if (check->options.is_calm) return true;
    if (read->result.err || holding->n != 1) return false;
    for (unsigned i = 0; i < missing->n; i++) {
        if (missing->nodes[i] == holding->nodes[0]) return false;
    }
    return true;
}

/* Whether `read` must see `write`, which was confirmed before. */
static bool must_see(const dkv_check *check, const dkv_world *world, const dkv_sim_op *write,
                     const dkv_sim_op *read) {
    unsigned all = dkv_ring_replication(dkv_world_ring(world));
    if (read->result.is_fresh && 2 * needs(world, write) > all) return true;
    return needs(world, write) + needs(world, read) > all || was_awaited(check, write, read);
}

/* Checks operation `number` against all earlier writes of its key. */
static bool check_after_writes(const dkv_check *check, const dkv_world *world, const key_facts *key,
                               uint64_t number, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *write = dkv_world_op(world, key->ops.at[i]);
        bool confirmed = is_write(write) && write->result.err == DKV_OK;
        bool given_up = write->result.outcome == DKV_OUTCOME_UNKNOWN &&
                        op->invoked_ns > write->answered_ns + GIVEN_UP_NS;
        if (given_up && is_write(op) && !check_given_up(world, key, key->ops.at[i], number, out)) {
            return false;
        }
        if (!confirmed || !is_before(write, op)) continue;
        if (is_write(op)) {
            if (!check_write_after(check, world, key, key->ops.at[i], number, out)) return false;
        } else if (must_see(check, world, write, op)) {
            if (!check_read_after(check, world, key, key->ops.at[i], number, out)) return false;
        } else if (!check_miss_after(check, world, key, key->ops.at[i], number, out)) {
            return false;
        }
    }
    return true;
}

/* ---- all together ---- */

static bool check_op(dkv_check *check, const dkv_world *world, key_facts *key, uint64_t number,
                     dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    if (op->answered_ns < 0) {
        return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, number, NONE,
                              "the client got no answer");
    }
    if (!check_false_alarm(world, number, out)) return false;
    if (key->has_updates) return true;
    if (is_write(op) && (!check_outcome(check, world, number, out) ||
                         !check_version(check, world, key, number, out))) {
        return false;
    }
    if (!is_write(op) && op->result.err == DKV_OK && !check_value(check, world, key, number, out)) {
        return false;
    }
    if (op->request.op == DKV_OP_PUT &&
        !dkv_check_end_of_write(check, world, number, key->hash.token, out)) {
        return false;
    }
    if (!is_write(op) && !check_after_reads(check, world, key, number, out)) return false;
    return check_after_writes(check, world, key, number, out);
}

/* However often a client sends a write with the version that it has chosen, nodes send each other
 * no other version of it. */
static bool check_chosen_version(const dkv_check *check, const dkv_world *world, key_facts *key,
                                 const seen_version *seen, dkv_violation *out) {
    uint64_t writer = dkv_check_writer(check, seen->content);
    dkv_slice value = dkv_world_op(world, writer)->request.value;
    dkv_version chosen = dkv_world_op(world, writer)->tries.version;
    dkv_version version = {seen->version.hlc & ~DKV_HLC_FLAGS, seen->version.origin};
    if (dkv_version_is_none(chosen) || dkv_version_cmp(version, chosen) == 0) return true;
    if (dkv_version_is_ballot(version)) return true; /* a majority has decided to keep the value */
    if (may_renew(check, world, key, value, chosen, seen_by(world, seen))) return true;
    return dkv_check_fail(out, DKV_RULE_REPEATED_WRITE, writer, NONE,
                          "its client has chosen version " VERSION_FORMAT
                          ", but nodes sent it with " VERSION_FORMAT,
                          VERSION_ARGS(chosen), VERSION_ARGS(version));
}

/* Checks the tombstones that nodes sent each other, or stored. */
static bool check_seen_tombstones(const dkv_check *check, const dkv_world *world,
                                  dkv_violation *out) {
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        key_facts *key = dkv_map_get(&check->keys, s->token);
        if (key && !dkv_check_tombstone(check, world, key, s, out)) return false;
    }
    return true;
}

/* Checks the values that nodes sent each other. */
static bool check_seen_values(const dkv_check *check, const dkv_world *world, dkv_violation *out) {
    for (const seen_version *s = check->seen_versions; s; s = s->next) {
        key_facts *key = dkv_map_get(&check->keys, s->token);
        if (s->kind != DKV_KIND_VALUE || s->is_reserved ||
            (key ? key->has_updates : s->is_computed))
            continue;
        if (!dkv_check_written(check, world, s->content, NONE, "a message", out)) return false;
        if (key && !check_chosen_version(check, world, key, s, out)) return false;
    }
    return true;
}

static void count_excuses(const dkv_check *check, const dkv_world *world, key_facts *key) {
    bool is_lost = false;
    for (size_t i = 0; i < key->ops.n && !key->has_updates && !is_lost; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        is_lost = is_write(op) && !op->result.err && dkv_check_is_gone(check, world, key, op);
    }
    if (!key->has_updates) dkv_excused_note(&key->excused, DKV_EXCUSE_LOST_COPIES, is_lost);
    if (key->has_commands) dkv_excused_note(&key->excused, DKV_EXCUSE_FORGOTTEN_UNSEEN, false);
    if (key->copies.n) dkv_excused_note(&key->excused, DKV_EXCUSE_RENEWED_COPY, false);
    if (!key->has_ttl) return;
    dkv_excused_note(&key->excused, DKV_EXCUSE_EARLY_EXPIRY, dkv_check_was_misled(check));
    dkv_excused_note(&key->excused, DKV_EXCUSE_LATE_EXPIRY, !dkv_check_knows_time(check, world));
}

bool dkv_check_history(dkv_check *check, dkv_world *world, dkv_violation *out) {
    if (!dkv_check_learn(check, world, out)) return false;
    for (key_facts *key = check->first_key; key; key = key->next) {
        count_excuses(check, world, key);
        bool has_numbers = key->has_updates && !key->has_commands;
        if (has_numbers && !dkv_check_linear(check, world, key, out)) return false;
        for (size_t i = 0; i < key->ops.n; i++) {
            if (!check_op(check, world, key, key->ops.at[i], out)) return false;
        }
    }
    for (uint64_t a = 1; a <= dkv_world_attempts(world); a++) {
        if (!check_attempt(world, dkv_world_attempt(world, a), out)) return false;
    }
    if (!dkv_check_conflicts(check, world, out)) return false;
    return check_seen_values(check, world, out) && check_seen_tombstones(check, world, out);
}
