/* The requests that ports have given to nodes, and what else a node does to its port. */
#include <stdlib.h>

#include "base/err.h"
#include "sim/port_state.h"

uint64_t dkv_sim_call_add(dkv_world *world, dkv_sim_call call) {
    uint64_t handle = DKV_SIM_PORT_CALL | ++world->last_port_call;
    dkv_sim_call *kept = malloc(sizeof *kept);
    if (!kept || dkv_map_set(&world->port_calls, handle, kept)) {
        free(kept);
        world->err = DKV_ERR_NO_MEMORY;
        call.on_reply(&call, &(dkv_reply){.err = DKV_ERR_NO_MEMORY});
        return 0;
    }
    *kept = call;
    if (call.socket) call.socket->n_calls++;
    return handle;
}

void dkv_sim_port_reply(dkv_world *world, uint64_t handle, const dkv_reply *reply) {
    dkv_sim_call *call = dkv_map_remove(&world->port_calls, handle);
    if (!call) return; /* a page for a port whose process has ended */
    if (call->socket) {
        call->socket->n_calls--;
        dkv_sim_socket_activate(call->socket);
    }
    call->on_reply(call, reply);
    free(call);
}

/* A client that has closed its socket has given up its writes, as in plain/requests.c. */
bool dkv_sim_port_is_awaited(const dkv_world *world, uint64_t handle) {
    const dkv_sim_call *call = dkv_map_get(&world->port_calls, handle);
    if (!call) return false;
    if (!call->socket) return dkv_redis_lookout_is_needed(call->user);
    return !call->socket->session.has_ended && !(call->writes && call->socket->has_hung_up);
}

/* ---- subscribers and tracking clients ---- */

static dkv_redis *redis_of(const dkv_sim_node *sn) {
    return &sn->port->redis;
}

static uint32_t on_deliver(void *user, const dkv_publication *publication) {
    const dkv_sim_node *sn = user;
    dkv_redis_channels *channels = &redis_of(sn)->channels;
    if (publication->kind == DKV_PUBLICATION_NOTIFIES)
        channels->notified_ns = dkv_world_node_now(sn->world, sn->index);
    if (publication->kind == DKV_PUBLICATION_GAP)
        channels->has_notifications = dkv_node_has_notifications(sn->node, channels->notified_ns);
    return dkv_redis_deliver(redis_of(sn), publication);
}

static void on_miss(void *user) {
    dkv_redis_miss(redis_of(user));
}

static bool has_subscribers(void *user) {
    return redis_of(user)->channels.n_subscriptions;
}

static int on_question(void *user, dkv_slice question, dkv_buf *to) {
    return dkv_redis_answer_question(redis_of(user), question, to);
}

static void on_report(void *user, dkv_slice reports) {
    dkv_redis_tracking_report(redis_of(user), reports);
    dkv_sim_port_wake(user, dkv_timers_next(&redis_of(user)->tracking.timers));
}

static void on_names(void *user, dkv_slice names) {
    dkv_redis_tracking_names(redis_of(user), names);
}

static void on_reset(void *user) {
    dkv_redis_tracking_reset(redis_of(user));
}

static bool has_trackers(void *user) {
    return redis_of(user)->tracking.n_clients;
}

static bool has_prefixes(void *user) {
    return redis_of(user)->tracking.with_prefixes;
}

void dkv_sim_port_take_effects(dkv_effects *effects) {
    effects->deliver = on_deliver;
    effects->miss = on_miss;
    effects->has_subscribers = has_subscribers;
    effects->answer = on_question;
    effects->report = on_report;
    effects->report_names = on_names;
    effects->reset = on_reset;
    effects->has_trackers = has_trackers;
    effects->has_prefixes = has_prefixes;
}

/* ---- the end of a process ---- */

/* Ends the calls from the process, and those of other ports to it. */
static void drop_calls(dkv_sim_node *sn) {
    const dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE,
                             .detail = dkv_slice_of("the node has stopped")};
    const dkv_map *calls = &sn->world->port_calls;
    for (size_t i = 0; i < calls->cap;) {
        const dkv_sim_call *call = calls->slots[i].value;
        if (call && (call->node == sn->index || call->port == sn->port)) {
            dkv_sim_port_reply(sn->world, calls->slots[i].key, &reply); /* refills this slot */
        } else {
            i++;
        }
    }
}

void dkv_sim_port_died(dkv_sim_node *sn) {
    dkv_sim_port *port = sn->port;
    for (dkv_sim_socket *socket = port ? port->sockets : NULL; socket; socket = socket->next) {
        if (sn->machine_on) dkv_sim_socket_flush(socket, true);
        if (!sn->machine_on) socket->to_client.bytes.len = 0;
        if (socket->has_session) dkv_redis_session_end(&socket->session);
    }
    drop_calls(sn);
    if (!port) return;
    while (port->sockets) dkv_sim_socket_release(&port->sockets);
    dkv_redis_free(&port->redis);
    dkv_timers_free(&port->alarms);
    free(port);
    sn->port = NULL;
}
