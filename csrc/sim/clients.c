#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "model/retry.h"
#include "ring/map_change.h"
#include "sim/state.h"
#include "value/transaction.h"

/* ---- numbers ---- */

dkv_sim_op *dkv_sim_op_at(const dkv_world *world, uint64_t op) {
    assert(op >= world->first_op && op < dkv_world_ops(world));
    return &world->ops[op - world->first_op];
}

static dkv_sim_attempt *attempt_at(const dkv_world *world, uint64_t attempt) {
    assert(attempt >= world->first_attempt && attempt <= dkv_world_attempts(world));
    return &world->attempts[attempt - world->first_attempt];
}

/* ---- copies ---- */

static dkv_slice copy_slice(dkv_world *world, dkv_slice from) {
    if (from.len == 0) return (dkv_slice){0};
    uint8_t *data = malloc(from.len);
    if (!data) {
        world->err = DKV_ERR_NO_MEMORY;
        return (dkv_slice){0};
    }
    memcpy(data, from.data, from.len);
    return (dkv_slice){data, from.len};
}

static void free_slice(dkv_slice slice) {
    free((void *)(uintptr_t)slice.data);
}

static char *copy_text(dkv_world *world, dkv_slice text) {
    char *copy = malloc(text.len + 1);
    if (!copy) {
        world->err = DKV_ERR_NO_MEMORY;
        return NULL;
    }
    if (text.len) memcpy(copy, text.data, text.len);
    copy[text.len] = '\0';
    return copy;
}

static dkv_sim_nodes copy_names(const dkv_world *world, const dkv_node_names *names) {
    dkv_sim_nodes out = {0};
    for (uint8_t i = 0; i < names->n; i++) {
        char id[DKV_NAME_MAX + 1];
        snprintf(id, sizeof id, "%.*s", (int)names->ids[i].len, (const char *)names->ids[i].data);
        int node = dkv_cluster_map_find(world->map, id);
        assert(node >= 0 && "a reply names a node that is not in the map");
        out.nodes[out.n++] = (uint16_t)node;
    }
    return out;
}

static dkv_sim_result copy_reply(dkv_world *world, const dkv_reply *reply) {
    return (dkv_sim_result){
        .err = reply->err,
        .outcome = reply->outcome,
        .version = reply->version,
        .value = copy_slice(world, reply->value),
        .number = reply->number,
        .was_present = reply->was_present,
        .is_repeated = reply->is_repeated,
        .watch = reply->watch,
        .seen = reply->has_changed ? reply->seen : (dkv_seen){.is_known = false},
        .has_changed = reply->has_changed,
        .type = reply->type,
        .reason = reply->reason,
        .expires_ms = reply->expires_ms,
        .holding = copy_names(world, &reply->holding),
        .missing = copy_names(world, &reply->missing),
        .detail = reply->err ? copy_text(world, reply->detail) : NULL,
        .stale = reply->stale,
        .restarting = reply->restarting,
        .lent = reply->lent,
    };
}

static void free_result(dkv_sim_result *result) {
    free_slice(result->value);
    free(result->detail);
    result->value = (dkv_slice){0};
    result->detail = NULL;
}

/* ---- trace ---- */

static const char *const level_names[] = {[DKV_LEVEL_DEFAULT] = "default",
                                          [DKV_LEVEL_ONE] = "one",
                                          [DKV_LEVEL_QUORUM] = "quorum",
                                          [DKV_LEVEL_ALL] = "all"};
static const char *const outcome_names[] = {[DKV_OUTCOME_NONE] = "",
                                            [DKV_OUTCOME_APPLIED] = " applied",
                                            [DKV_OUTCOME_NOT_APPLIED] = " not applied",
                                            [DKV_OUTCOME_UNKNOWN] = " unknown"};

static void note_op(dkv_world *world, uint64_t op, uint16_t node, dkv_trace_kind kind) {
    const dkv_request *request = &dkv_sim_op_at(world, op)->request;
    uint64_t sum = dkv_checksum(request->key, dkv_checksum(request->value, request->op));
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, kind, op, sum, NULL};
    int key_len = request->key.len < 40 ? (int)request->key.len : 40;
    char place[24] = "";
    if (request->database) snprintf(place, sizeof place, " in database %u", request->database);
    dkv_trace_add(&world->trace, &entry, "op %" PRIu64 " client %" PRIu32 ": %s %.*s%s level %s",
                  op, dkv_sim_op_at(world, op)->client, dkv_ops[request->op].name, key_len,
                  (const char *)request->key.data, place, level_names[request->level]);
}

static void note_result(dkv_world *world, uint64_t op, uint16_t node, dkv_trace_kind kind,
                        const dkv_sim_result *result) {
    uint64_t sum =
        dkv_checksum(result->value, result->version.hlc ^ (uint64_t)(uint32_t)result->err);
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, kind, op, sum, NULL};
    dkv_trace_add(&world->trace, &entry, "op %" PRIu64 ": %s%s version %" PRIu64 ".%" PRIx64 "%s%s",
                  op, dkv_err_name(result->err), outcome_names[result->outcome],
                  result->version.hlc, result->version.origin, result->detail ? ": " : "",
                  result->detail ? result->detail : "");
}

/* ---- asking ---- */

static void schedule_client(dkv_world *world, dkv_sim_event_kind kind, uint64_t id, int64_t in_ns) {
    dkv_sim_schedule(world, (dkv_sim_event){.time_ns = world->now + in_ns,
                                            .kind = (uint8_t)kind,
                                            .node = DKV_TRACE_NOBODY,
                                            .id = id});
}

/* What a client remembers between its operations. */
typedef struct client_state {
    dkv_loan loan;         /* the versions that it has borrowed */
    dkv_version last_seen; /* the newest version in an answer */
} client_state;

/* NULL if there is no memory. */
static client_state *client_of(dkv_world *world, uint32_t client) {
    client_state *known = dkv_map_get(&world->clients, client + UINT64_C(1));
    if (known) return known;
    known = calloc(1, sizeof *known);
    if (known && !dkv_map_set(&world->clients, client + UINT64_C(1), known)) return known;
    free(known);
    world->err = DKV_ERR_NO_MEMORY;
    return NULL;
}

/* Chooses the version of a write, unless it has one already or must have none. */
static void choose_version(dkv_world *world, dkv_sim_op *op, dkv_sim_attempt *attempt) {
    client_state *self = client_of(world, op->client);
    if (!self) return;
    dkv_loan *loan = &self->loan;
    bool may_choose =
        !op->tries.stale && !dkv_request_is_decided(&op->request) && !op->request.wait_ms;
    if (dkv_version_is_none(op->tries.version) && may_choose) {
        op->tries.version = dkv_loan_choose(loan, op->request.last_seen.hlc, world->now);
    }
    if (op->request.ttl_ms && !op->tries.expires_ms && !dkv_version_is_none(op->tries.version)) {
        op->tries.expires_ms = dkv_loan_time(loan, world->now) + op->request.ttl_ms;
    }
    attempt->version = op->tries.version;
    if (dkv_version_is_none(op->tries.version) && !op->tries.late) {
        attempt->begin_by_ms = dkv_sim_true_ms(world->now) + DKV_BEGIN_MS;
    }
    attempt->resent = op->tries.was_lost;
    attempt->borrows = dkv_loan_asks(loan, world->now);
}

/* Sends an operation to `node`. */
static void ask(dkv_world *world, uint64_t op_number, uint16_t node) {
    dkv_sim_op *op = dkv_sim_op_at(world, op_number);
    if (dkv_sim_make_room(world, (void **)&world->attempts, world->n_attempts, &world->attempts_cap,
                          sizeof *world->attempts)) {
        return;
    }
    op->n_waiting++;
    world->attempts[world->n_attempts++] = (dkv_sim_attempt){.op = op_number,
                                                             .previous = op->last_attempt,
                                                             .node = node,
                                                             .sent_ns = world->now,
                                                             .arrived_ns = -1,
                                                             .replied_ns = -1};
    uint64_t number = op->last_attempt = dkv_world_attempts(world);
    attempt_at(world, number)->timeout_ms = op->timeout_ms;
    if (dkv_op_writes(op->request.op)) choose_version(world, op, attempt_at(world, number));
    int64_t at = world->now + dkv_sim_latency(world);
    dkv_sim_schedule(
        world, (dkv_sim_event){.time_ns = at, .kind = DKV_SIM_ASK, .node = node, .id = number});
    const dkv_sim_observer *observer = &world->observer;
    if (observer->asked) observer->asked(observer->user, number, at);
}

/* Sends an operation to its next target. */
static void ask_next(dkv_world *world, uint64_t op_number) {
    dkv_sim_op *op = dkv_sim_op_at(world, op_number);
    assert(op->n_asked < op->n_targets);
    ask(world, op_number, op->targets[op->n_asked++]);
    bool may_ask_another = op->request.op == DKV_OP_GET && op->n_asked < op->n_targets;
    if (may_ask_another) {
        schedule_client(world, DKV_SIM_HEDGE, op_number, dkv_ns_of_ms(world->options.hedge_ms));
    }
}

static void count_lost(dkv_world *world, const dkv_cluster_map *map) {
    unsigned n_lost = 0;
    if (map->epoch == 1) return;
    DKV_EACH_MEMBER(m, map) {
        bool is_replica = !map->members[m].leaves || map->move == DKV_MOVE_JOINS;
        n_lost += map->members[m].lost && is_replica;
    }
    if (n_lost > world->most_lost) world->most_lost = n_lost;
}

void dkv_sim_follow_map(dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    const dkv_cluster_map *known = world->latest ? world->latest : dkv_ring_map(world->ring);
    if (map->epoch <= known->epoch) return;
    dkv_cluster_map *copy;
    dkv_ring *ring;
    world->err = dkv_cluster_map_clone(map, &copy);
    if (world->err) return;
    dkv_cluster_map_del(world->latest);
    world->latest = copy;
    count_lost(world, copy);
    world->err = dkv_ring_new(dkv_map_for_reads(copy), &ring);
    if (world->err) return;
    if (world->ring != world->first_ring) dkv_ring_del(world->ring);
    world->ring = ring;
}

int dkv_world_submit(dkv_world *world, uint32_t client, int via, const dkv_request *request,
                     uint64_t *out) {
    assert(via >= DKV_SIM_ANY && via < world->n_nodes);
    dkv_sim_follow_map(world);
    if (world->err) return world->err;
    if (world->n_ops >= DKV_SIM_OPS_MAX) return DKV_ERR_INVALID;
    int err = dkv_sim_make_room(world, (void **)&world->ops, world->n_ops, &world->ops_cap,
                                sizeof *world->ops);
    if (err) return err;
    uint64_t number = world->first_op + world->n_ops++;
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    *op = (dkv_sim_op){.request = *request,
                       .value_sum = dkv_checksum(request->value, 0),
                       .via = via,
                       .displaced = -1,
                       .client = client,
                       .timeout_ms = request->timeout_ms,
                       .invoked_ns = world->now,
                       .answered_ns = -1};
    op->request.key = copy_slice(world, request->key);
    op->request.value = copy_slice(world, request->value);
    op->request.conditions = copy_slice(world, request->conditions);
    op->request.transaction_id = copy_slice(world, request->transaction_id);
    if (world->options.sends_last_seen && dkv_op_writes(request->op)) {
        const client_state *self = client_of(world, client);
        if (self && dkv_version_cmp(self->last_seen, request->last_seen) > 0) {
            op->request.last_seen = self->last_seen;
        }
    }
    if (request->copies) op->tries.version = request->version;
    if (via == DKV_SIM_ANY) {
        unsigned n = dkv_ring_replication(world->ring);
        dkv_level level = dkv_request_level(request);
        bool needs_all = dkv_op_writes(request->op) && !dkv_request_is_decided(request) &&
                         dkv_level_needs(level, request->op, n) == n;
        uint64_t token = dkv_request_token(request);
        op->n_targets = (uint8_t)n;
        uint64_t order = needs_all ? client + UINT64_C(1) : 0;
        dkv_ring_route(world->ring, token, order, op->targets);
        if (needs_all && world->options.relays) {
            uint16_t last = op->targets[n - 1];
            dkv_ring_relay(world->ring, dkv_ring_first(world->ring, order), op->targets);
            if (op->targets[n - 1] != last) op->displaced = last;
        }
        op->needs_all = needs_all;
        dkv_sim_avoid_slow(world, op);
    } else {
        op->n_targets = 1;
        op->targets[0] = (uint16_t)via;
        /* A Redis client knows a second address. */
        if (request->wait_ms) op->targets[op->n_targets++] = (uint16_t)((via + 1) % world->n_nodes);
    }
    note_op(world, number, DKV_TRACE_NOBODY, DKV_TRACE_INVOKE);
    uint32_t timeout_ms = request->timeout_ms ? request->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    schedule_client(world, DKV_SIM_GIVE_UP, number,
                    dkv_ns_of_ms((uint64_t)timeout_ms + DKV_SIM_GRACE_MS));
    ask_next(world, number);
    *out = number;
    return world->err;
}

/* ---- at the node ---- */

/* Schedules the answer to the client. */
static void answer_in(dkv_world *world, uint64_t attempt, int64_t in_ns) {
    schedule_client(world, DKV_SIM_ANSWER, attempt, in_ns);
    const dkv_sim_observer *observer = &world->observer;
    if (observer->answered) observer->answered(observer->user, attempt, world->now + in_ns);
}

bool dkv_sim_client_arrived(dkv_world *world, uint64_t number, dkv_request *request) {
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_node *sn = &world->nodes[attempt->node];
    bool stops = sn->stopping || (sn->leaves && dkv_node_leave_phase(sn->node) == DKV_LEAVE_STAYS);
    if (!sn->node || stops || sn->own_disk) { /* another cluster refuses the client */
        attempt->refused = true;
        answer_in(world, number, sn->machine_on ? dkv_sim_latency(world) : DKV_SIM_DEAD_MACHINE_NS);
        return false;
    }
    if (dkv_sim_make_room(world, (void **)&world->unanswered, world->n_unanswered,
                          &world->unanswered_cap, sizeof *world->unanswered)) {
        return false;
    }
    world->unanswered[world->n_unanswered++] = number;
    attempt->incarnation = sn->incarnation;
    attempt->arrived_ns = world->now;
    attempt->paused_base = dkv_sim_paused_ns(sn);
    note_op(world, attempt->op, attempt->node, DKV_TRACE_REQUEST);
    *request = dkv_sim_op_at(world, attempt->op)->request;
    request->failover |= attempt->previous || dkv_sim_op_at(world, attempt->op)->avoids_first;
    request->in_bulk =
        world->options.relays && dkv_sim_op_at(world, attempt->op)->via != DKV_SIM_ANY;
    request->timeout_ms = attempt->timeout_ms;
    request->version = attempt->version;
    if (dkv_sim_op_at(world, attempt->op)->tries.expires_ms) {
        request->expires_ms = dkv_sim_op_at(world, attempt->op)->tries.expires_ms;
        request->ttl_ms = 0;
    }
    request->begin_by_ms = attempt->begin_by_ms;
    request->resent = attempt->resent;
    request->borrows = attempt->borrows;
    if (!dkv_version_is_none(request->version)) request->last_seen = (dkv_version){0};
    return true;
}

static void remove_unanswered(dkv_world *world, uint64_t attempt) {
    for (size_t i = world->n_unanswered; i-- > 0;) {
        if (world->unanswered[i] != attempt) continue;
        world->unanswered[i] = world->unanswered[--world->n_unanswered];
        return;
    }
}

void dkv_sim_client_reply(dkv_sim_node *sn, uint64_t handle, const dkv_reply *reply) {
    dkv_world *world = sn->world;
    dkv_sim_attempt *attempt = attempt_at(world, handle);
    if (attempt->replies++ > 0) return;                      /* the check reports this fault */
    if (sn->node) count_lost(world, dkv_node_map(sn->node)); /* it may be newer than the request */
    attempt->replied_ns = world->now;
    attempt->active_ns =
        world->now - attempt->arrived_ns - (dkv_sim_paused_ns(sn) - attempt->paused_base);
    attempt->result = copy_reply(world, reply);
    note_result(world, attempt->op, sn->index, DKV_TRACE_REPLY, &attempt->result);
    remove_unanswered(world, handle);
    answer_in(world, handle, dkv_sim_latency(world));
}

bool dkv_sim_client_waits(const dkv_world *world, uint64_t attempt) {
    if (attempt < world->first_attempt) return false;
    uint64_t op = attempt_at(world, attempt)->op;
    return op >= world->first_op && dkv_sim_op_at(world, op)->answered_ns < 0;
}

void dkv_sim_clients_died(dkv_sim_node *sn) {
    dkv_world *world = sn->world;
    for (size_t i = 0; i < world->n_unanswered;) {
        uint64_t number = world->unanswered[i];
        dkv_sim_attempt *attempt = attempt_at(world, number);
        if (attempt->node != sn->index) {
            i++;
            continue;
        }
        attempt->cut_off = true;
        world->unanswered[i] = world->unanswered[--world->n_unanswered];
        if (sn->machine_on) answer_in(world, number, dkv_sim_latency(world));
    }
}

/* ---- back at the client ---- */

static void finish(dkv_world *world, uint64_t number, dkv_sim_result result) {
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    free_result(&op->result);
    op->result = result;
    op->answered_ns = world->now;
    note_result(world, number, DKV_TRACE_NOBODY, DKV_TRACE_RESULT, &op->result);
    client_state *self = client_of(world, op->client);
    if (self && dkv_version_cmp(result.version, self->last_seen) > 0) {
        self->last_seen = result.version;
    }
    const dkv_sim_observer *observer = &world->observer;
    if (observer->finished) observer->finished(observer->user, number);
}

/* Ends an operation without a node's reply. */
static void finish_without_answer(dkv_world *world, uint64_t number, int err, dkv_outcome outcome,
                                  const char *why) {
    if (!dkv_op_writes(dkv_sim_op_at(world, number)->request.op)) outcome = DKV_OUTCOME_NONE;
    finish(world, number,
           (dkv_sim_result){
               .err = err, .outcome = outcome, .detail = copy_text(world, dkv_slice_of(why))});
}

/* A node whose clock is wrong may refuse a write that another replica takes. */
static bool is_clock_refusal(const dkv_sim_attempt *attempt) {
    return attempt->result.err == DKV_ERR_CLOCK &&
           attempt->result.outcome == DKV_OUTCOME_NOT_APPLIED;
}

/* Handles a missing answer, or an error that another replica may not return: asks another replica
 * if that is safe, otherwise ends the operation. */
static void try_another(dkv_world *world, uint64_t number, const dkv_sim_attempt *attempt) {
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    bool is_read = !dkv_op_writes(op->request.op);
    if (!is_read && attempt->cut_off) op->tries.is_in_doubt = op->tries.was_lost = true;
    /* What may have reached a replica already can only be sent with the same version. */
    bool may_send_again =
        is_read || !op->tries.is_in_doubt || !dkv_version_is_none(op->tries.version);
    if (may_send_again && op->n_asked < op->n_targets) {
        ask_next(world, number);
    } else if (attempt->cut_off || op->tries.is_in_doubt) {
        if (is_read && op->n_waiting) return;
        finish_without_answer(world, number, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_UNKNOWN,
                              "the connection to the node broke");
    } else if (op->n_waiting == 0) {
        finish_without_answer(world, number, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_NOT_APPLIED,
                              "no replica accepts connections");
    }
}

static bool is_final(const dkv_sim_op *op, const dkv_sim_attempt *attempt) {
    if (attempt->replies == 0) return false;
    if (dkv_op_writes(op->request.op)) {
        if (op->tries.is_in_doubt && attempt->result.outcome == DKV_OUTCOME_NOT_APPLIED)
            return false;
        bool goes_on = is_clock_refusal(attempt) || dkv_sim_tries_another(op, attempt);
        return !goes_on || op->n_asked == op->n_targets;
    }
    int err = attempt->result.err;
    if (err == DKV_OK || err == DKV_ERR_NOT_FOUND || err == DKV_ERR_INVALID) return true;
    if (err == DKV_ERR_CONDITION || err == DKV_ERR_WRONGTYPE) return true;
    if (err == DKV_ERR_CANCELLED) return true; /* a violation: the client still waits */
    return op->n_asked == op->n_targets && op->n_waiting == 0;
}

/* The version that the client has chosen cannot be used, or the write had none and came too late:
 * sends it to the same node again. */
static void ask_again(dkv_world *world, const dkv_sim_attempt *attempt) {
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    op->tries.is_in_doubt |= attempt->result.outcome == DKV_OUTCOME_UNKNOWN;
    if (dkv_version_is_none(op->tries.version)) {
        op->tries.late = true;
    } else {
        op->tries.stale = true;
        op->tries.version = (dkv_version){0};
    }
    ask(world, attempt->op, attempt->node);
}

static int64_t deadline_of(const dkv_sim_op *op) {
    uint32_t timeout_ms = op->request.timeout_ms;
    return op->invoked_ns + dkv_ns_of_ms(timeout_ms ? timeout_ms : DKV_TIMEOUT_DEFAULT_MS);
}

/* Only a restart has prevented the operation. Asks the next node if this one restarts itself, and
 * otherwise waits. Returns false if there is no time for that. */
static bool try_later(dkv_world *world, const dkv_sim_attempt *attempt) {
    const dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    if (!attempt->result.missing.n && op->n_asked < op->n_targets) {
        ask_next(world, attempt->op);
        return true;
    }
    if (op->n_waiting) return true; /* a hedged read */
    int64_t pause_ns =
        dkv_retry_pause_ns(deadline_of(op) - world->now, dkv_rand_next(&world->rand));
    if (!pause_ns || op->request.wait_ms) return false;
    schedule_client(world, DKV_SIM_RETRY, attempt->op, pause_ns);
    return true;
}

void dkv_sim_client_retry(dkv_world *world, uint64_t number) {
    if (number < world->first_op || dkv_sim_op_at(world, number)->answered_ns >= 0) return;
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    if (!op->tries.is_in_doubt && !op->request.copies) {
        op->tries.version = (dkv_version){0};
        op->tries.expires_ms = 0;
        op->tries.stale = op->tries.late = false;
    }
    op->timeout_ms = (uint32_t)((deadline_of(op) - world->now) / DKV_NS_PER_MS);
    op->n_asked = 0;
    ask_next(world, number);
}

/* Whether the last node that was reached has said that only a restart is in the way. */
static bool awaits_restart(const dkv_world *world, const dkv_sim_attempt *attempt) {
    while (attempt->refused && attempt->previous) attempt = attempt_at(world, attempt->previous);
    return attempt->result.restarting;
}

void dkv_sim_client_answer(dkv_world *world, uint64_t number) {
    if (number < world->first_attempt || attempt_at(world, number)->op < world->first_op) return;
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    op->n_waiting--;
    attempt->settled = true;
    bool is_prompt = world->now - attempt->sent_ns < DKV_LOAN_AGE_MAX_NS;
    if (!dkv_version_is_none(attempt->result.lent) && is_prompt) {
        dkv_loan_begin(&client_of(world, op->client)->loan, attempt->result.lent, world->now);
    }
    if (op->answered_ns >= 0) return;
    if (awaits_restart(world, attempt) && try_later(world, attempt)) return;
    dkv_sim_note_coordinator(world, op, attempt);
    bool is_unsettled = op->tries.is_in_doubt && attempt->result.outcome == DKV_OUTCOME_NOT_APPLIED;
    bool is_new = dkv_version_is_none(op->tries.version) ? !op->tries.late : !op->tries.stale;
    if (attempt->result.stale && is_new && !op->request.wait_ms && !is_unsettled) {
        ask_again(world, attempt);
    } else if (is_final(op, attempt)) {
        op->result_attempt = number;
        dkv_sim_result result = attempt->result;
        attempt->result.value = (dkv_slice){0};
        attempt->result.detail = NULL;
        finish(world, attempt->op, result);
    } else {
        try_another(world, attempt->op, attempt);
    }
}

void dkv_sim_client_hedge(dkv_world *world, uint64_t number) {
    if (number < world->first_op) return;
    const dkv_sim_op *op = dkv_sim_op_at(world, number);
    if (op->answered_ns < 0 && op->n_asked < op->n_targets) ask_next(world, number);
}

void dkv_sim_client_give_up(dkv_world *world, uint64_t number) {
    if (number < world->first_op || dkv_sim_op_at(world, number)->answered_ns >= 0) return;
    finish_without_answer(world, number, DKV_ERR_DEADLINE, DKV_OUTCOME_UNKNOWN,
                          "no node answered before the deadline");
}

/* ---- reading ---- */

uint64_t dkv_world_ops(const dkv_world *world) {
    return world->first_op + world->n_ops;
}

const dkv_sim_op *dkv_world_op(const dkv_world *world, uint64_t op) {
    return dkv_sim_op_at(world, op);
}

uint64_t dkv_world_attempts(const dkv_world *world) {
    return world->first_attempt + world->n_attempts - 1;
}

const dkv_sim_attempt *dkv_world_attempt(const dkv_world *world, uint64_t attempt) {
    return attempt_at(world, attempt);
}

/* ---- forgetting ---- */

static void free_op(dkv_sim_op *op) {
    free_slice(op->request.key);
    free_slice(op->request.value);
    free_slice(op->request.conditions);
    free_slice(op->request.transaction_id);
    free_result(&op->result);
}

/* Whether no later event needs the operation. */
static bool is_over(const dkv_world *world, const dkv_sim_op *op) {
    if (op->answered_ns < 0) return false;
    for (uint64_t number = op->last_attempt; number;) {
        const dkv_sim_attempt *attempt = attempt_at(world, number);
        if (!attempt->settled && !attempt->cut_off && !attempt->refused) return false;
        number = attempt->previous;
    }
    return true;
}

void dkv_world_forget_ops(dkv_world *world) {
    size_t n = 0;
    while (n < world->n_ops && is_over(world, &world->ops[n])) free_op(&world->ops[n++]);
    if (n == 0) return;
    world->first_op += n;
    world->n_ops -= n;
    memmove(world->ops, world->ops + n, world->n_ops * sizeof *world->ops);
    for (n = 0; n < world->n_attempts && world->attempts[n].op < world->first_op; n++) {
        free_result(&world->attempts[n].result);
    }
    world->first_attempt += n;
    world->n_attempts -= n;
    memmove(world->attempts, world->attempts + n, world->n_attempts * sizeof *world->attempts);
}

void dkv_sim_clients_free(dkv_world *world) {
    for (size_t i = 0; i < world->n_ops; i++) free_op(&world->ops[i]);
    for (size_t i = 0; i < world->n_attempts; i++) free_result(&world->attempts[i].result);
    for (size_t i = 0; i < world->clients.cap; i++) free(world->clients.slots[i].value);
    dkv_map_free(&world->clients);
    dkv_sim_paces_free(world);
    free(world->ops);
    free(world->attempts);
    free(world->unanswered);
}
