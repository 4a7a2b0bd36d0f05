/* Carries bytes between clients and the ports of nodes. Like a kernel, it also accepts connections
 * and receives bytes for a process that is paused. */
#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"
#include "sim/port_state.h"
#include "sim/reach.h"

#define RESEND_MS 200 /* TCP's least timeout for a retransmission */

static dkv_sim_socket *find(const dkv_world *world, uint64_t number) {
    return dkv_map_get(&world->sockets, number);
}

static void socket_del(dkv_sim_socket *socket) {
    dkv_buf_free(&socket->to_node.bytes);
    dkv_buf_free(&socket->to_client.bytes);
    dkv_buf_free(&socket->received);
    free(socket);
}

static void forget_if_over(dkv_sim_socket *socket) {
    if (socket->is_closed && !socket->port)
        socket_del(dkv_map_remove(&socket->world->sockets, socket->number));
}

void dkv_sim_sockets_free(dkv_world *world) {
    for (size_t i = 0; i < world->sockets.cap; i++) {
        if (world->sockets.slots[i].value) socket_del(world->sockets.slots[i].value);
    }
    dkv_map_free(&world->sockets);
}

/* ---- streams ---- */

static void move_bytes(dkv_world *world, dkv_buf *from, dkv_buf *to) {
    if (dkv_buf_append(to, dkv_buf_slice(from))) world->err = DKV_ERR_NO_MEMORY;
    from->len = 0;
}

static void deliver_in(dkv_sim_socket *socket, dkv_sim_stream *stream, int64_t in_ns) {
    dkv_sim_event_kind kind = stream == &socket->to_node ? DKV_SIM_TO_NODE : DKV_SIM_TO_CLIENT;
    stream->is_due = true;
    dkv_sim_schedule(socket->world, (dkv_sim_event){.time_ns = socket->world->now + in_ns,
                                                    .kind = (uint8_t)kind,
                                                    .node = DKV_TRACE_NOBODY,
                                                    .id = socket->number});
}

static bool is_cut(const dkv_sim_socket *socket, unsigned way) {
    return dkv_world_client_cuts(socket->world, socket->client, socket->node) & way;
}

static void transmit(dkv_sim_socket *socket, dkv_sim_stream *stream) {
    if (!stream->is_due) deliver_in(socket, stream, dkv_sim_latency(socket->world));
}

static void note(const dkv_sim_socket *socket, const dkv_sim_stream *stream) {
    bool is_at_node = stream == &socket->to_node;
    dkv_trace_entry entry = {.time_ns = socket->world->now,
                             .node = is_at_node ? socket->node : DKV_TRACE_NOBODY,
                             .peer = DKV_TRACE_NOBODY,
                             .kind = is_at_node ? DKV_TRACE_REQUEST : DKV_TRACE_RESULT,
                             .a = socket->number,
                             .b = dkv_checksum(dkv_buf_slice(&stream->bytes), stream->ends)};
    dkv_trace_add(&socket->world->trace, &entry,
                  "connection %" PRIu64 " client %" PRIu32 ": %zu bytes%s", socket->number,
                  socket->client, stream->bytes.len, stream->ends ? ", closed" : "");
}

/* ---- the node's end ---- */

void dkv_sim_port_wake(dkv_sim_node *sn, int64_t at_ns) {
    if (at_ns >= sn->port->serves_ns) return;
    sn->port->serves_ns = at_ns;
    dkv_sim_schedule(sn->world,
                     (dkv_sim_event){.time_ns = at_ns, .node = sn->index, .kind = DKV_SIM_SERVE});
}

void dkv_sim_socket_activate(dkv_sim_socket *socket) {
    socket->must_run = true;
    dkv_sim_port_wake(dkv_sim_node_of(socket), socket->world->now);
}

void dkv_sim_socket_flush(dkv_sim_socket *socket, bool ends) {
    if (socket->to_client.ends || !(ends || socket->session.out.len)) return;
    move_bytes(socket->world, &socket->session.out, &socket->to_client.bytes);
    socket->to_client.ends = ends;
    transmit(socket, &socket->to_client);
}

void dkv_sim_socket_release(dkv_sim_socket **link) {
    dkv_sim_socket *socket = *link;
    assert(!socket->n_calls);
    *link = socket->next;
    if (socket->has_session) dkv_redis_session_free(&socket->session);
    dkv_timers_cancel(&socket->port->alarms, &socket->alarm);
    dkv_buf_free(&socket->in);
    socket->port = NULL;
    forget_if_over(socket);
}

/* The port of a process that takes connections, or NULL. */
static dkv_sim_port *listener_of(dkv_sim_node *sn) {
    if (!sn->node || sn->own_disk || sn->stopping || sn->leaves) return NULL;
    if (sn->port) return sn->port;
    sn->port = calloc(1, sizeof *sn->port);
    if (sn->port) {
        sn->port->serves_ns = INT64_MAX;
    } else {
        sn->world->err = DKV_ERR_NO_MEMORY;
    }
    return sn->port;
}

static void accept_socket(dkv_sim_socket *socket) {
    socket->port = listener_of(dkv_sim_node_of(socket));
    if (!socket->port) return;
    socket->was_accepted = true;
    socket->next = socket->port->sockets;
    socket->port->sockets = socket;
    transmit(socket, &socket->to_client);
}

void dkv_sim_socket_reach_node(dkv_world *world, uint64_t number) {
    dkv_sim_socket *socket = find(world, number);
    if (!socket) return;
    if (!dkv_sim_node_of(socket)->machine_on || is_cut(socket, DKV_SIM_REQUESTS)) {
        deliver_in(socket, &socket->to_node, dkv_ns_of_ms(RESEND_MS));
        return;
    }
    socket->to_node.is_due = false;
    note(socket, &socket->to_node);
    if (!socket->was_accepted) accept_socket(socket);
    if (!socket->port) {
        socket->to_node.bytes.len = 0;
        dkv_sim_socket_flush(socket, true);
        return;
    }
    if (socket->to_node.bytes.len) socket->heard_ns = world->now;
    move_bytes(world, &socket->to_node.bytes, &socket->in);
    socket->has_hung_up = socket->to_node.ends;
    dkv_sim_socket_activate(socket);
}

/* ---- the client's end ---- */

void dkv_sim_socket_reach_client(dkv_world *world, uint64_t number) {
    dkv_sim_socket *socket = find(world, number);
    if (!socket || socket->is_closed) return;
    if (is_cut(socket, DKV_SIM_ANSWERS)) {
        deliver_in(socket, &socket->to_client, dkv_ns_of_ms(RESEND_MS));
        return;
    }
    socket->to_client.is_due = false;
    note(socket, &socket->to_client);
    move_bytes(world, &socket->to_client.bytes, &socket->received);
    socket->phase = !socket->was_accepted    ? DKV_SOCKET_IS_REFUSED
                    : socket->to_client.ends ? DKV_SOCKET_HAS_ENDED
                                             : DKV_SOCKET_IS_OPEN;
    world->has_news = true;
}

int dkv_world_connect(dkv_world *world, uint32_t client, uint16_t node,
                      const dkv_redis_interpreter *interpreter, uint64_t *out) {
    dkv_sim_socket *socket = malloc(sizeof *socket);
    if (!socket) return DKV_ERR_NO_MEMORY;
    *socket = (dkv_sim_socket){
        .world = world, .number = ++world->last_socket, .client = client, .node = node};
    if (dkv_map_set(&world->sockets, socket->number, socket)) {
        free(socket);
        return DKV_ERR_NO_MEMORY;
    }
    world->interpreter = interpreter;
    transmit(socket, &socket->to_node);
    *out = socket->number;
    return DKV_OK;
}

bool dkv_world_has_socket(const dkv_world *world, uint64_t number) {
    const dkv_sim_socket *socket = find(world, number);
    return socket && !socket->is_closed;
}

dkv_socket_phase dkv_world_socket_phase(const dkv_world *world, uint64_t number) {
    return find(world, number)->phase;
}

dkv_buf *dkv_world_received(dkv_world *world, uint64_t number) {
    return &find(world, number)->received;
}

int dkv_world_send(dkv_world *world, uint64_t number, dkv_slice bytes) {
    dkv_sim_socket *socket = find(world, number);
    int err = dkv_buf_append(&socket->to_node.bytes, bytes);
    if (!err) transmit(socket, &socket->to_node);
    return err;
}

void dkv_world_close(dkv_world *world, uint64_t number) {
    dkv_sim_socket *socket = find(world, number);
    socket->is_closed = socket->to_node.ends = true;
    if (socket->port) transmit(socket, &socket->to_node);
    forget_if_over(socket);
}
