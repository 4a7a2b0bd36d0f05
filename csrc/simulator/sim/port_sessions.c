/* Runs the sessions of a port, and passes their requests to its node. The counterpart on a real
 * node is csrc/shell/plain. */
#include "base/err.h"
#include "sim/port_state.h"

#define ALARM_MAX_MS (UINT64_C(1) << 42) /* more than a century */
#define LATE_MS 1000u                    /* as DKV_PLAIN_LATE_MS */

static dkv_sim_node *node_of(dkv_redis_session *s) {
    return dkv_sim_node_of(dkv_sim_socket_of(s));
}

static int64_t node_now(const dkv_sim_node *sn) {
    return dkv_world_node_now(sn->world, sn->index);
}

static uint64_t node_ms(const dkv_sim_node *sn) {
    return dkv_node_time(sn->node, node_now(sn), dkv_sim_wall_ms(sn));
}

/* ---- requests ---- */

static void on_reply(const dkv_sim_call *call, const dkv_reply *reply) {
    dkv_sim_socket *socket = call->socket;
    socket->has_parked = false;
    dkv_redis_policy_note_reply(&socket->account, socket->world->now, call->is_pop, reply);
    dkv_redis_reply(&socket->session, call->id, reply);
}

static void on_looked_out(const dkv_sim_call *call, const dkv_reply *reply) {
    dkv_redis_lookout_reply(&call->port->redis, call->user, reply);
}

static dkv_sim_call call_of(dkv_sim_socket *socket, uint64_t id) {
    return (dkv_sim_call){on_reply, socket->port, socket, .id = id, .node = socket->node};
}

/* The client has closed its socket while its commands were held up, as in plain/requests.c. */
static bool is_given_up(dkv_sim_socket *socket) {
    int64_t now_ns = socket->world->now, late_ns = dkv_ns_of_ms(LATE_MS);
    if (socket->is_late || now_ns - socket->submitted_ns >= late_ns)
        socket->is_late = now_ns - socket->heard_ns >= late_ns;
    socket->submitted_ns = now_ns;
    return socket->is_late && socket->has_hung_up;
}

/* The checks of host/requests.c. A refusal borrows `why`, which has DKV_DETAIL_MAX bytes. */
static dkv_reply check(dkv_sim_socket *socket, const dkv_request *request, char *why) {
    bool writes = dkv_op_writes(request->op);
    dkv_reply refusal = {.outcome = writes ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE};
    if (socket->session.levels.has_halted) {
        refusal.err = DKV_ERR_BUSY;
        refusal.detail = dkv_slice_of(DKV_REDIS_HALTED);
    } else if (is_given_up(socket) && writes && !request->local.is_unanswered) {
        refusal.err = DKV_ERR_BUSY;
        refusal.detail = dkv_slice_of("the client has closed the connection");
    } else if (dkv_sim_node_of(socket)->stopping) {
        refusal.err = DKV_ERR_UNAVAILABLE;
        refusal.detail = dkv_slice_of("the node is stopping");
    } else if (request->op == DKV_OP_TRANSACTION && dkv_request_check(request, why)) {
        refusal.err = DKV_ERR_INVALID;
        refusal.detail = dkv_slice_of(why);
        refusal.is_too_large = dkv_request_is_too_large(request);
    }
    return refusal;
}

static void ask(dkv_sim_node *sn, dkv_sim_call call, const dkv_request *request) {
    dkv_event event = {.kind = DKV_EVENT_REQUEST,
                       .request = {dkv_sim_call_add(sn->world, call), request}};
    if (event.request.handle) dkv_sim_step(sn, &event);
}

static bool submit(dkv_redis_session *s, uint64_t id, const dkv_request *asked) {
    dkv_sim_socket *socket = dkv_sim_socket_of(s);
    dkv_sim_node *sn = node_of(s);
    dkv_request request = *asked;
    dkv_sim_call call = call_of(socket, id);
    call.writes = dkv_op_writes(request.op);
    call.is_pop =
        dkv_redis_policy_apply(&s->redis->policy, &socket->account,
                               dkv_node_feature_level(sn->node), sn->world->now, &request);
    dkv_redis_levels_apply(&s->levels, &request);
    if (call.writes) request.begin_by_ms = node_ms(sn) + DKV_BEGIN_MS;
    socket->has_parked |= request.peer.may_park;
    char why[DKV_DETAIL_MAX];
    dkv_reply refusal = check(socket, &request, why);
    if (refusal.err) {
        dkv_sim_socket_activate(socket);
        on_reply(&call, &refusal);
    } else {
        ask(sn, call, &request);
    }
    return true;
}

static void look_out(dkv_redis_session *s, dkv_redis_lookout *lookout, const dkv_request *request) {
    dkv_sim_node *sn = node_of(s);
    ask(sn, (dkv_sim_call){on_looked_out, sn->port, .user = lookout, .node = sn->index}, request);
}

static void broadcast(dkv_redis_session *s, uint64_t id, const dkv_publication *publication) {
    dkv_sim_node *sn = node_of(s);
    uint64_t handle = dkv_sim_call_add(sn->world, call_of(dkv_sim_socket_of(s), id));
    dkv_event event = {.kind = DKV_EVENT_BROADCAST, .broadcast = {handle, publication}};
    if (handle) dkv_sim_step(sn, &event);
}

static int follow(dkv_redis_session *s, const dkv_slice *prefix) {
    dkv_sim_step(node_of(s), &(dkv_event){.kind = DKV_EVENT_FOLLOW, .prefix = prefix});
    return dkv_node_follows(node_of(s)->node);
}

static void poll_copies(dkv_redis_session *s, dkv_copies_poll *poll) {
    dkv_sim_step(node_of(s), &(dkv_event){.kind = DKV_EVENT_BARRIER, .poll = poll});
}

/* ---- what else sessions need ---- */

static dkv_redis_now now(dkv_redis_session *s) {
    const dkv_sim_node *sn = node_of(s);
    const dkv_cluster_map *map = dkv_node_map(sn->node);
    return (dkv_redis_now){.ms = node_ms(sn),
                           .feature_level = dkv_node_feature_level(sn->node),
                           .copies = map->replication,
                           .replicas = map->replication,
                           .map = map};
}

static uint64_t give_time_us(dkv_redis_session *s) {
    const dkv_sim_node *sn = node_of(s);
    return dkv_node_give_time_us(sn->node, node_now(sn), dkv_sim_wall_ms(sn));
}

static int64_t clock_ns(dkv_redis_session *s) {
    return dkv_sim_socket_of(s)->world->now;
}

static void describe(dkv_redis_session *s, dkv_redis_facts *facts) {
    const dkv_sim_node *sn = node_of(s);
    const dkv_cluster_map *machines = sn->world->map;
    dkv_durability durability = dkv_store_durability(dkv_node_store(sn->node));
    facts->cluster = machines->cluster;
    facts->node = machines->members[sn->runs_as].id;
    facts->run = (uint64_t)sn->index << 32 | sn->incarnation;
    facts->is_volatile = durability == DKV_DURABILITY_MEMORY;
    facts->syncs_later = durability == DKV_DURABILITY_INTERVAL;
    facts->cache = dkv_node_cache(sn->node, s->database);
    facts->is_operator = true;
}

static bool is_founding(dkv_redis_session *s) {
    dkv_node_status status;
    dkv_node_status_get(node_of(s)->node, &status);
    return status.features.founds && dkv_has(status.features.promised, DKV_FEATURE_TRANSACTIONS);
}

static void wake(dkv_redis_session *s) {
    dkv_sim_socket_activate(dkv_sim_socket_of(s));
}

static void set_alarm(dkv_redis_session *s, uint64_t ms) {
    dkv_sim_socket *socket = dkv_sim_socket_of(s);
    if (!ms || ms > ALARM_MAX_MS) {
        dkv_timers_cancel(&socket->port->alarms, &socket->alarm);
    } else if (dkv_timers_set(&socket->port->alarms, &socket->alarm,
                              socket->world->now + dkv_ns_of_ms(ms))) {
        s->is_broken = true;
    }
}

static bool is_ending(dkv_redis_session *s) {
    return dkv_sim_socket_of(s)->has_hung_up || node_of(s)->stopping || node_of(s)->leaves;
}

static const dkv_redis_port functions = {
    .submit = submit,
    .now = now,
    .next_page = dkv_sim_port_next_page,
    .end_pages = dkv_sim_port_end_pages,
    .describe = describe,
    .is_founding = is_founding,
    .give_time_us = give_time_us,
    .broadcast = broadcast,
    .wake = wake,
    .look_out = look_out,
    .set_alarm = set_alarm,
    .follow = follow,
    .clock_ns = clock_ns,
    .is_ending = is_ending,
    .poll_copies = poll_copies,
};

/* ---- running ---- */

static void begin_session(dkv_sim_socket *socket) {
    dkv_redis *redis = &socket->port->redis;
    if (!redis->port) {
        redis->port = &functions;
        redis->interpreter = socket->world->interpreter;
        redis->rand.state = dkv_rand_next(&socket->world->rand);
        redis->has_heavy = true;
    }
    dkv_redis_session_init(&socket->session, redis, NULL);
    socket->account.allowance = &socket->port->allowance;
    socket->has_session = true;
}

static bool is_over(const dkv_sim_socket *socket) {
    const dkv_redis_session *s = &socket->session;
    if (s->is_broken || s->waits == DKV_REDIS_FOUND_HTTP) return true;
    bool has_used_all = socket->has_hung_up && s->waits == DKV_REDIS_AWAITS_BYTES;
    return (s->closes || has_used_all) && dkv_redis_is_idle(s);
}

static void run(dkv_sim_socket *socket) {
    dkv_redis_session *s = &socket->session;
    if (!socket->has_session) begin_session(socket);
    if (socket->has_parked && socket->has_hung_up)
        dkv_sim_step(node_of(s), &(dkv_event){.kind = DKV_EVENT_CLIENTS_LEFT});
    size_t unused = socket->in.len - socket->used;
    socket->used +=
        dkv_redis_run(s, (dkv_slice){unused ? socket->in.data + socket->used : NULL, unused});
    if (socket->used == socket->in.len) socket->in.len = socket->used = 0;
    if (s->is_broken) s->out.len = 0;
    bool ends = is_over(socket);
    dkv_sim_socket_flush(socket, ends);
    if (ends) {
        dkv_redis_session_end(s);
    } else if (s->tracker.awaits_out) {
        dkv_sim_socket_activate(socket);
    }
}

static void ring_alarms(dkv_sim_port *port, int64_t now_ns) {
    dkv_redis_tracking_tick(&port->redis, now_ns);
    for (dkv_timer *due; (due = dkv_timers_pop(&port->alarms, now_ns));) {
        dkv_sim_socket *socket = (void *)((char *)due - offsetof(dkv_sim_socket, alarm));
        dkv_redis_alarm(&socket->session);
        socket->must_run = true;
    }
}

void dkv_sim_port_serve(dkv_sim_node *sn) {
    dkv_sim_port *port = sn->port;
    if (!port || port->serves_ns > sn->world->now) return;
    port->serves_ns = INT64_MAX;
    ring_alarms(port, sn->world->now);
    for (dkv_sim_socket **link = &port->sockets, *socket; (socket = *link);) {
        bool runs = socket->must_run && !socket->session.has_ended;
        socket->must_run = false;
        if (runs) run(socket);
        if (socket->session.has_ended && !socket->n_calls) {
            dkv_sim_socket_release(link);
        } else {
            link = &socket->next;
        }
    }
    dkv_sim_port_wake(sn, dkv_timers_next(&port->alarms));
    dkv_sim_port_wake(sn, dkv_timers_next(&port->redis.tracking.timers));
    dkv_sim_end_step(sn);
}
