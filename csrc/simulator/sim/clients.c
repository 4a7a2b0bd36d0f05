#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/plant.h"
#include "coordinator/outcome/patience.h"
#include "model/partial.h"
#include "model/retry.h"
#include "ring/map_change.h"
#include "ring/map_mark.h"
#include "sim/reach.h"
#include "sim/state.h"
#include "value/transaction.h"

#define ORIGIN_SALT 0x71C4E7u /* no node draws the same origin as a client */
#define RESEND_MS 200u        /* TCP sends a packet again after this time */
#define KEPT_BYTES 1024u      /* about what the rest of an operation takes */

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
        .ttl_ms = reply->ttl_ms,
        .tells_end = reply->tells_end,
        .holding = copy_names(world, &reply->holding),
        .missing = copy_names(world, &reply->missing),
        .detail = reply->err ? copy_text(world, reply->detail) : NULL,
        .stale = reply->stale,
        .restarting = reply->restarting,
        .is_fresh = reply->is_fresh,
        .has_awaited = reply->has_awaited,
        .hands_over = reply->hands_over,
        .is_too_large = reply->is_too_large,
        .has_newer = reply->has_newer,
        .lent = reply->lent,
    };
}

/* The parts of a reply that the rules of model/tries.h read. */
static dkv_reply reply_of(const dkv_sim_result *result) {
    return (dkv_reply){.err = result->err,
                       .outcome = result->outcome,
                       .version = result->version,
                       .watch = result->watch,
                       .missing.n = result->missing.n,
                       .stale = result->stale,
                       .restarting = result->restarting,
                       .lent = result->lent,
                       .takes_tickets = result->takes_tickets,
                       .takes_marked = result->takes_marked,
                       .reason = result->reason};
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
    dkv_writer writer;
    dkv_loan loan;
    unsigned left; /* 1 + the node that a hasty try has left last; 0: none */
} client_state;

static bool takes_tickets(const dkv_sim_node *sn) {
    return sn->node && dkv_has(dkv_node_feature_level(sn->node), DKV_FEATURE_TICKETS);
}

/* A new client learns the time and the feature level from a node, as if with the cluster map. */
static dkv_writer new_writer(const dkv_world *world, uint32_t client) {
    dkv_rand own = {world->options.seed ^ (uint64_t)client << 32 ^ ORIGIN_SALT};
    dkv_writer writer = {.cluster_ms = (int64_t)dkv_sim_true_ms(0),
                         .last_ticket.origin = dkv_rand_next(&own)};
    for (uint16_t i = 0; i < world->n_nodes && !writer.takes_tickets; i++) {
        writer.takes_tickets = !world->nodes[i].own_disk && takes_tickets(&world->nodes[i]);
        writer.takes_marked = writer.takes_tickets && dkv_node_takes_marked(world->nodes[i].node);
    }
    return writer;
}

/* NULL if there is no memory. */
static client_state *client_of(dkv_world *world, uint32_t client) {
    client_state *known = dkv_map_get(&world->clients, client + UINT64_C(1));
    if (known) return known;
    known = malloc(sizeof *known);
    if (known) *known = (client_state){.writer = new_writer(world, client)};
    if (known && !dkv_map_set(&world->clients, client + UINT64_C(1), known)) return known;
    free(known);
    world->err = DKV_ERR_NO_MEMORY;
    return NULL;
}

static bool is_like_redis(const dkv_sim_op *op) {
    return op->request.local.wait_ms != 0;
}

static int64_t deadline_of(const dkv_sim_op *op) {
    uint32_t timeout_ms = op->request.timeout_ms;
    return op->invoked_ns + dkv_ns_of_ms(timeout_ms ? timeout_ms : DKV_TIMEOUT_DEFAULT_MS);
}

/* The request of the next attempt. */
static dkv_request prepare(dkv_world *world, dkv_sim_op *op) {
    dkv_request request = op->request;
    int64_t left_ms = (deadline_of(op) - world->now) / DKV_NS_PER_MS;
    request.timeout_ms = left_ms > 1 ? (uint32_t)left_ms : 1;
    request.failover |= op->last_attempt || op->avoids_first;
    request.local.in_bulk |= world->options.relays && op->via != DKV_SIM_ANY;
    client_state *self = dkv_op_writes(request.op) ? client_of(world, op->client) : NULL;
    if (self && !world->options.sends_last_seen) self->writer.last_seen = (dkv_version){0};
    if (self && is_like_redis(op)) {
        request.begin_by_ms = dkv_sim_true_ms(world->now) + DKV_BEGIN_MS;
    } else if (self) {
        dkv_tries_prepare(&op->tries, &self->writer, &self->loan, &request, world->now);
    }
    return request;
}

/* Sends an operation to `node`. */
static void ask(dkv_world *world, uint64_t op_number, uint16_t node) {
    dkv_sim_op *op = dkv_sim_op_at(world, op_number);
    if (dkv_sim_make_room(world, (void **)&world->attempts, world->n_attempts, &world->attempts_cap,
                          sizeof *world->attempts)) {
        return;
    }
    op->n_waiting++;
    dkv_request request = prepare(world, op);
    world->attempts[world->n_attempts++] = (dkv_sim_attempt){.op = op_number,
                                                             .previous = op->last_attempt,
                                                             .node = node,
                                                             .request = request,
                                                             .sent_ns = world->now,
                                                             .arrived_ns = -1,
                                                             .replied_ns = -1};
    uint64_t number = op->last_attempt = dkv_world_attempts(world);
    if (op->via == DKV_SIM_ANY && dkv_tries_leave_hung(&op->tries, &request)) {
        int64_t silence_ns = dkv_ns_of_ms(DKV_SILENCE_MS);
        schedule_client(world, DKV_SIM_LOOK, number,
                        op->tries.is_hasty ? dkv_tries_hasty_ns(silence_ns) : silence_ns);
    }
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
    if (may_ask_another && !is_like_redis(op)) {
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

/* Like a Redis client, a heavy one waits at its node for others. */
static void choose_weight(const dkv_world *world, uint64_t number, int via, dkv_request *request) {
    if (!world->options.has_heavy || via == DKV_SIM_ANY || number % 2 || request->peer.weight)
        return;
    if (request->op != DKV_OP_TRANSACTION) return;
    request->peer.weight = DKV_WEIGHT_HEAVY;
    request->local.wait_ms = request->timeout_ms ? request->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
}

static bool ails(const dkv_sim_node *sn) {
    return sn->node && !sn->paused && dkv_node_ails(sn->node, sn->world->now + sn->origin_ns) &&
           !DKV_PLANTED(STAY_WITH_AILING);
}

static void ask_first_last(dkv_sim_op *op) {
    uint16_t first = op->targets[0];
    memmove(op->targets, op->targets + 1, (op->n_targets - 1u) * sizeof first);
    op->targets[op->n_targets - 1] = first;
    op->avoids_first = true;
}

/* A node that the client has left comes last, until it would give a good sign of life. */
static void avoid_left(dkv_world *world, dkv_sim_op *op) {
    client_state *self = dkv_map_get(&world->clients, op->client + UINT64_C(1));
    uint16_t first = op->targets[0];
    if (!self || self->left != first + 1u || op->needs_all) return;
    if (!world->nodes[first].paused && !ails(&world->nodes[first])) {
        self->left = 0;
        return;
    }
    ask_first_last(op);
}

static void avoid_silent(const dkv_world *world, dkv_sim_op *op) {
    for (unsigned i = 0; i < op->n_targets; i++) {
        if (dkv_sim_is_silent(world, op->client, op->targets[0])) ask_first_last(op);
    }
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
                       .tries = dkv_tries_of(request, dkv_transaction_may_repeat(request)),
                       .invoked_ns = world->now,
                       .answered_ns = -1};
    choose_weight(world, number, via, &op->request);
    op->request.key = copy_slice(world, request->key);
    op->request.value = copy_slice(world, request->value);
    op->request.conditions = copy_slice(world, request->conditions);
    op->request.transaction_id = copy_slice(world, request->transaction_id);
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
        avoid_left(world, op);
        avoid_silent(world, op);
    } else {
        op->n_targets = 1;
        op->targets[0] = (uint16_t)via;
        op->tries.n_stale = DKV_STALE_MAX; /* no ticket, because it could ask no other node */
        /* A Redis client knows a second address. */
        if (is_like_redis(op))
            op->targets[op->n_targets++] = (uint16_t)((via + 1) % world->n_nodes);
    }
    note_op(world, number, DKV_TRACE_NOBODY, DKV_TRACE_INVOKE);
    uint32_t timeout_ms = request->timeout_ms ? request->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    if (request->local.waits_long && request->local.wait_ms > timeout_ms)
        timeout_ms = request->local.wait_ms;
    schedule_client(world, DKV_SIM_GIVE_UP, number,
                    dkv_ns_of_ms((uint64_t)timeout_ms + DKV_SIM_GRACE_MS));
    ask_next(world, number);
    *out = number;
    return world->err;
}

/* Whether a request or an answer finds its path cut. Then it comes again later. */
static bool is_held_up(dkv_world *world, uint64_t number, unsigned way) {
    dkv_sim_attempt *attempt = attempt_at(world, number);
    uint32_t client = dkv_sim_op_at(world, attempt->op)->client;
    if (!(dkv_world_client_cuts(world, client, attempt->node) & way)) return false;
    bool waits = dkv_sim_client_waits(world, number);
    if (!waits || world->now - attempt->sent_ns >= dkv_ns_of_ms(DKV_SILENCE_MS))
        dkv_sim_note_silence(world, client, attempt->node);
    bool asks = way == DKV_SIM_REQUESTS;
    dkv_sim_event again = {.time_ns = world->now + dkv_ns_of_ms(RESEND_MS),
                           .kind = asks ? DKV_SIM_ASK : DKV_SIM_ANSWER,
                           .node = asks ? attempt->node : DKV_TRACE_NOBODY,
                           .id = number};
    if (waits) dkv_sim_schedule(world, again);
    attempt->settled |= !waits;
    return true;
}

/* ---- at the node ---- */

/* Schedules the answer to the client. */
static void answer_in(dkv_world *world, uint64_t attempt, int64_t in_ns) {
    schedule_client(world, DKV_SIM_ANSWER, attempt, in_ns);
    const dkv_sim_observer *observer = &world->observer;
    if (observer->answered) observer->answered(observer->user, attempt, world->now + in_ns);
}

/* Only a client that routes its requests has a map. */
static bool lacks_members(const dkv_world *world, const dkv_sim_node *sn,
                          const dkv_sim_attempt *attempt) {
    if (dkv_sim_op_at(world, attempt->op)->via != DKV_SIM_ANY || !world->latest) return false;
    return dkv_map_lacks_members(dkv_node_map(sn->node), dkv_map_mark_of(world->latest));
}

bool dkv_sim_client_arrived(dkv_world *world, uint64_t number, dkv_request *request) {
    if (is_held_up(world, number, DKV_SIM_REQUESTS)) return false;
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_node *sn = &world->nodes[attempt->node];
    bool stops = sn->stopping || (sn->leaves && dkv_node_leave_phase(sn->node) == DKV_LEAVE_STAYS);
    bool is_skipped = sn->node && lacks_members(world, sn, attempt);
    if (!sn->node || stops || sn->own_disk || is_skipped) { /* another cluster refuses the client */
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
    *request = attempt->request;
    /* The clients of plain writes give up, so that campaigns have both kinds. */
    attempt->has_long_limit = dkv_request_is_patient(request) && dkv_op_has_answers(request->op);
    if (!dkv_node_refuses_ticket(sn->node, request)) return true;
    dkv_reply refusal = dkv_ticket_refusal();
    dkv_sim_client_reply(sn, number, &refusal);
    return false;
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
    int64_t excused_ns = dkv_sim_paused_ns(sn) - attempt->paused_base;
    if (attempt->request.local.waits_long && excused_ns >= dkv_ns_of_ms(DKV_STOPPED_MS))
        excused_ns += dkv_ns_of_ms(DKV_PATIENCE_MS); /* coordinator/outcome/waiter.h */
    attempt->active_ns = world->now - attempt->arrived_ns - excused_ns;
    attempt->result = copy_reply(world, reply);
    if (reply->lent.hlc && takes_tickets(sn)) {
        attempt->result.takes_marked = dkv_node_takes_marked(sn->node);
        attempt->result.takes_tickets = reply->is_decided || attempt->result.takes_marked;
    }
    note_result(world, attempt->op, sn->index, DKV_TRACE_REPLY, &attempt->result);
    remove_unanswered(world, handle);
    answer_in(world, handle, dkv_sim_latency(world));
}

bool dkv_sim_client_waits(const dkv_world *world, uint64_t attempt) {
    if (attempt < world->first_attempt) return false;
    uint64_t op = attempt_at(world, attempt)->op;
    return op >= world->first_op && dkv_sim_op_at(world, op)->answered_ns < 0 &&
           !dkv_sim_op_at(world, op)->has_hung_up;
}

void dkv_sim_clients_note_long(dkv_sim_node *sn) {
    const dkv_world *world = sn->world;
    for (size_t i = 0; i < world->n_unanswered; i++) {
        dkv_sim_attempt *attempt = attempt_at(world, world->unanswered[i]);
        if (attempt->node != sn->index || !attempt->request.local.waits_long ||
            attempt->has_long_limit)
            continue;
        attempt->has_long_limit = attempt->request.peer.weight == DKV_WEIGHT_HEAVY ||
                                  dkv_node_holds(sn->node, world->unanswered[i]);
    }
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
    world->has_news = true;
    note_result(world, number, DKV_TRACE_NOBODY, DKV_TRACE_RESULT, &op->result);
    const dkv_sim_observer *observer = &world->observer;
    if (observer->finished) observer->finished(observer->user, number);
}

/* Ends an operation with the reply to this attempt. */
static void finish_with(dkv_world *world, uint64_t number) {
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    op->result_attempt = number;
    dkv_sim_result result = attempt->result;
    result.outcome = dkv_tries_final_outcome(&op->tries, result.outcome);
    attempt->result.value = (dkv_slice){0};
    attempt->result.detail = NULL;
    finish(world, attempt->op, result);
}

static dkv_outcome outcome_of(const dkv_sim_op *op) {
    return dkv_tries_outcome(&op->tries, &op->request, op->n_waiting > 0);
}

/* Ends an operation without a node's reply. */
static void finish_without_answer(dkv_world *world, uint64_t number, int err, const char *why) {
    finish(world, number,
           (dkv_sim_result){.err = err,
                            .outcome = outcome_of(dkv_sim_op_at(world, number)),
                            .detail = copy_text(world, dkv_slice_of(why))});
}

/* Waits for a node that restarts. Returns false if there is none, or no time for that. */
static bool begin_pause(dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_sim_op_at(world, number);
    if (!op->tries.meets_restart || is_like_redis(op)) return false;
    int64_t pause_ns =
        dkv_retry_pause_ns(deadline_of(op) - world->now, dkv_rand_next(&world->rand));
    if (pause_ns) schedule_client(world, DKV_SIM_RETRY, number, pause_ns);
    return pause_ns != 0;
}

/* This attempt has failed. Asks the next target if that is safe, waits, or ends the operation. */
static void go_on(dkv_world *world, uint64_t number) {
    const dkv_sim_attempt *attempt = attempt_at(world, number);
    const dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    bool may_go_on = dkv_tries_may_go_on(&op->tries);
    if (may_go_on && op->n_asked < op->n_targets) {
        ask_next(world, attempt->op);
        return;
    }
    if (op->n_waiting) return;
    if (op->kept) {
        finish_with(world, op->kept);
        return;
    }
    if (begin_pause(world, attempt->op)) return;
    if (attempt->settled && attempt->replies && attempt->result.outcome == outcome_of(op)) {
        finish_with(world, number);
    } else if (attempt->is_left) {
        finish_without_answer(world, attempt->op, DKV_ERR_DEADLINE, "the node hangs");
    } else {
        bool is_unsent = attempt->refused && !op->tries.is_in_doubt;
        finish_without_answer(
            world, attempt->op, DKV_ERR_UNAVAILABLE,
            is_unsent ? "no replica accepts connections" : "the connection to the node broke");
    }
}

void dkv_sim_client_retry(dkv_world *world, uint64_t number) {
    if (number < world->first_op || dkv_sim_op_at(world, number)->answered_ns >= 0) return;
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    dkv_tries_begin_again(&op->tries, &op->request);
    op->n_asked = 0;
    ask_next(world, number);
}

/* Makes the latest target the first one. Those that have failed before come last. */
static void forget_failures(dkv_sim_op *op) {
    uint16_t before[DKV_REPLICATION_MAX];
    memcpy(before, op->targets, sizeof before);
    for (unsigned i = 0; i < op->n_targets; i++) {
        op->targets[i] = before[(op->n_asked - 1u + i) % op->n_targets];
    }
    op->n_asked = 1;
}

/* The rules of model/partial.h. Unlike client/, it accepts a partial NOT_FOUND that comes first. */
static void weigh(dkv_world *world, uint64_t number, const dkv_reply *reply) {
    uint64_t op_number = attempt_at(world, number)->op;
    dkv_sim_op *op = dkv_sim_op_at(world, op_number);
    if (!op->kept) {
        op->kept = number;
        op->kept_ns = world->now;
        schedule_client(world, DKV_SIM_HEDGE, op_number, dkv_ns_of_ms(DKV_SILENCE_MS));
    }
    dkv_reply kept = reply_of(&attempt_at(world, op->kept)->result);
    if (dkv_reply_is_finding(reply) && dkv_finding_replaces(reply, dkv_finding_version(&kept)))
        op->kept = number;
    if (dkv_reply_is_finding(reply) && !dkv_reply_is_partial(reply)) {
        finish_with(world, op->kept);
    } else {
        go_on(world, number);
    }
}

static void answered(dkv_world *world, uint64_t number) {
    const dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    client_state *self = client_of(world, op->client);
    if (!self) return;
    dkv_reply reply = reply_of(&attempt->result);
    dkv_writer_learn(&self->writer, &self->loan, &op->tries, &reply, attempt->sent_ns, world->now);
    dkv_sim_note_coordinator(world, op, attempt);
    bool is_routed_get = op->request.op == DKV_OP_GET && op->via == DKV_SIM_ANY;
    if (op->kept || (is_routed_get && !reply.err && reply.missing.n)) {
        weigh(world, number, &reply);
        return;
    }
    bool stays = is_like_redis(op) && !reply.restarting;
    switch (stays ? DKV_TRY_ENDS : dkv_tries_answered(&op->tries, &op->request, &reply)) {
    case DKV_TRY_ENDS: finish_with(world, number); break;
    case DKV_TRY_SAME_NODE:
        if (op->tries.ticket.hlc) forget_failures(op);
        ask(world, attempt->op, attempt->node);
        break;
    case DKV_TRY_NEXT_NODE:
        if (op->tries.meets_restart && reply.missing.n) op->n_asked = op->n_targets;
        go_on(world, number);
        break;
    }
}

void dkv_sim_client_answer(dkv_world *world, uint64_t number) {
    if (number < world->first_attempt || attempt_at(world, number)->op < world->first_op) return;
    if (is_held_up(world, number, DKV_SIM_ANSWERS)) return;
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    attempt->settled = true;
    if (attempt->is_left) return;
    op->n_waiting--;
    if (op->answered_ns >= 0) return;
    if (attempt->replies) {
        answered(world, number);
        return;
    }
    if (attempt->cut_off) dkv_tries_lost(&op->tries, &op->request);
    go_on(world, number);
}

/* As client/hangs.c. A node gives a sign of life unless it is paused, has lost its power, or is cut
 * off from the client. */
static bool hangs(dkv_world *world, const dkv_sim_op *op, dkv_sim_attempt *attempt) {
    if (!attempt->cut_off && !world->nodes[attempt->node].paused &&
        !dkv_world_client_cuts(world, op->client, attempt->node))
        attempt->pinged_ns = 0;
    else if (!attempt->pinged_ns)
        attempt->pinged_ns = world->now;
    int64_t patience_ns = dkv_tries_patience_ns(
        &op->tries, &op->request, dkv_ns_of_ms(DKV_SILENCE_MS), deadline_of(op) - attempt->sent_ns);
    bool is_silent = attempt->pinged_ns && world->now >= attempt->pinged_ns + patience_ns;
    if (!is_silent && !(op->tries.is_hasty && ails(&world->nodes[attempt->node]))) return false;
    for (unsigned i = 0; i < op->n_targets; i++) {
        const dkv_sim_node *witness = &world->nodes[op->targets[i]];
        if (op->tries.is_hasty && ails(witness)) continue;
        if (dkv_world_client_cuts(world, op->client, witness->index)) continue;
        if (witness->index != attempt->node && witness->node && !witness->paused) return true;
    }
    return false;
}

void dkv_sim_client_look(dkv_world *world, uint64_t number) {
    if (!dkv_sim_client_waits(world, number) || attempt_at(world, number)->settled) return;
    dkv_sim_attempt *attempt = attempt_at(world, number);
    dkv_sim_op *op = dkv_sim_op_at(world, attempt->op);
    bool stays = dkv_tries_can_move(&op->tries) && op->n_asked == op->n_targets;
    if (stays || !hangs(world, op, attempt)) {
        schedule_client(world, DKV_SIM_LOOK, number,
                        dkv_ns_of_ms(DKV_SILENCE_MS) / (op->tries.is_hasty ? 10 : 2));
        return;
    }
    client_state *self = client_of(world, op->client);
    if (self && op->tries.is_hasty) self->left = attempt->node + 1u;
    attempt->is_left = true;
    op->n_waiting--;
    dkv_tries_lost(&op->tries, &op->request);
    go_on(world, number);
}

void dkv_sim_client_hedge(dkv_world *world, uint64_t number) {
    if (number < world->first_op) return;
    const dkv_sim_op *op = dkv_sim_op_at(world, number);
    if (op->answered_ns >= 0) return;
    if (op->kept && world->now >= op->kept_ns + dkv_ns_of_ms(DKV_SILENCE_MS)) {
        finish_with(world, op->kept);
    } else if (op->n_asked < op->n_targets) {
        ask_next(world, number);
    }
}

/* The node gives a Redis client's request more time if it is heavy, held or in doubt. */
static bool may_take_longer(const dkv_world *world, const dkv_sim_op *op) {
    const dkv_sim_attempt *last = attempt_at(world, op->last_attempt);
    return last->has_long_limit && !last->cut_off &&
           world->now < op->invoked_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
}

void dkv_sim_client_give_up(dkv_world *world, uint64_t number) {
    if (number < world->first_op || dkv_sim_op_at(world, number)->answered_ns >= 0) return;
    if (dkv_sim_op_at(world, number)->kept) {
        finish_with(world, dkv_sim_op_at(world, number)->kept);
        return;
    }
    if (may_take_longer(world, dkv_sim_op_at(world, number))) {
        schedule_client(world, DKV_SIM_GIVE_UP, number, dkv_ns_of_ms(DKV_SIM_GRACE_MS));
        return;
    }
    finish_without_answer(world, number, DKV_ERR_DEADLINE, "no node answered before the deadline");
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

bool dkv_world_shed(dkv_world *world, uint64_t number) {
    dkv_sim_op *op = dkv_sim_op_at(world, number);
    if (op->answered_ns < 0) return false;
    if (op->request.value.len + op->result.value.len <= KEPT_BYTES) return true;
    if (!is_over(world, op)) return false;
    for (uint64_t each = op->last_attempt; each; each = attempt_at(world, each)->previous) {
        dkv_sim_attempt *attempt = attempt_at(world, each);
        attempt->request.value = (dkv_slice){0};
        free_result(&attempt->result);
    }
    free_slice(op->request.value);
    free_slice(op->result.value);
    op->request.value = op->result.value = (dkv_slice){0};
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
    dkv_sim_cuts_free(world);
    dkv_sim_paces_free(world);
    free(world->ops);
    free(world->attempts);
    free(world->unanswered);
}
