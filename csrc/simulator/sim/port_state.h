/* The internals of sim/port.h. Each of these files uses only those before it:
 *
 * - port_sockets.c: what the network and the two kernels do
 * - port_replies.c: the node's effects on its port, and the end of its process
 * - port_pages.c, port_sessions.c: the sessions, which step nodes */
#ifndef DKV_SIM_PORT_STATE_H
#define DKV_SIM_PORT_STATE_H

#include "base/timers.h"
#include "sim/port.h"
#include "sim/state.h"

#define DKV_SIM_PORT_CALL (UINT64_C(1) << 56) /* the first byte of a call's handle is 1 */

static inline bool dkv_sim_is_port_call(uint64_t handle) {
    return handle >> 56 == DKV_SIM_PORT_CALL >> 56;
}

/* One direction of a socket. */
typedef struct dkv_sim_stream {
    dkv_buf bytes; /* in flight */
    bool ends;     /* the sender has closed the socket */
    bool is_due;   /* an event will deliver all this */
} dkv_sim_stream;

/* Both ends of a connection. It lives until both have closed it. */
typedef struct dkv_sim_socket {
    dkv_redis_session session; /* first: a session is cast to its socket */
    dkv_world *world;
    uint64_t number;
    uint32_t client;
    uint16_t node;
    dkv_sim_stream to_node, to_client;

    /* The client's end: */
    dkv_socket_phase phase;
    dkv_buf received;
    bool is_closed;

    /* The node's end: */
    bool was_accepted;
    struct dkv_sim_port *port;   /* NULL: it has no such end, or not yet */
    struct dkv_sim_socket *next; /* of that port */
    bool has_session;
    bool must_run;
    bool has_hung_up; /* the client has */
    bool has_parked;  /* its pop may wait in the node (coordinator/round/parking.h) */
    bool is_late;     /* see is_given_up in port_sessions.c, like the next two */
    int64_t heard_ns, submitted_ns;
    dkv_buf in;
    size_t used; /* of `in` */
    unsigned n_calls;
    dkv_redis_account account;
    dkv_timer alarm;
} dkv_sim_socket;

/* A process gets its port with its first connection. Times are those of the world. */
typedef struct dkv_sim_port {
    dkv_redis redis;
    dkv_allowance allowance; /* as if all clients had the same address */
    dkv_sim_socket *sockets;
    dkv_timers alarms;
    int64_t serves_ns; /* the earliest SERVE that is due; INT64_MAX: none */
} dkv_sim_port;

/* A request that a node has got from a port, and has not answered. */
typedef struct dkv_sim_call {
    /* Gets the reply, during a step of `node`. */
    void (*on_reply)(const struct dkv_sim_call *call, const dkv_reply *reply);
    dkv_sim_port *port;
    dkv_sim_socket *socket; /* NULL for a lookout, which outlasts its session */
    void *user;             /* the lookout, or the listing */
    uint64_t id;            /* the session's */
    uint16_t node;          /* that of the port, except for pages of keys */
    bool writes, is_pop;
} dkv_sim_call;

static inline dkv_sim_socket *dkv_sim_socket_of(dkv_redis_session *s) {
    return (dkv_sim_socket *)s;
}

static inline dkv_sim_node *dkv_sim_node_of(const dkv_sim_socket *socket) {
    return &socket->world->nodes[socket->node];
}

/* ---- port_sockets.c ---- */

/* Makes sure that a SERVE comes at this time or earlier. */
void dkv_sim_port_wake(dkv_sim_node *sn, int64_t at_ns);

/* Lets the session run soon. */
void dkv_sim_socket_activate(dkv_sim_socket *socket);

/* Sends the session's answers. With `ends`, the node then closes the socket. */
void dkv_sim_socket_flush(dkv_sim_socket *socket, bool ends);

/* Frees the node's end, which has no calls. `link` points to it in the list of its port. */
void dkv_sim_socket_release(dkv_sim_socket **link);

/* Handle the events TO_NODE and TO_CLIENT. */
void dkv_sim_socket_reach_node(dkv_world *world, uint64_t socket);
void dkv_sim_socket_reach_client(dkv_world *world, uint64_t socket);

/* No node has a port any more. */
void dkv_sim_sockets_free(dkv_world *world);

/* ---- port_replies.c ---- */

/* Returns the handle for the event that the caller then gives to `call.node`. Without memory it
 * returns 0, and the call has ended. */
uint64_t dkv_sim_call_add(dkv_world *world, dkv_sim_call call);

/* Perform the effects of the same names for the handle of a call. */
void dkv_sim_port_reply(dkv_world *world, uint64_t handle, const dkv_reply *reply);
bool dkv_sim_port_is_awaited(const dkv_world *world, uint64_t handle);

/* Directs the effects for subscribers and tracking clients to the port of `effects->user`. */
void dkv_sim_port_take_effects(dkv_effects *effects);

/* The process of `sn` ends. Call it before its node is freed, whose memory sessions may hold. */
void dkv_sim_port_died(dkv_sim_node *sn);

/* ---- port_pages.c ---- */

/* See dkv_redis_port. */
void dkv_sim_port_next_page(dkv_redis_session *s, dkv_redis_pages *pages);
void dkv_sim_port_end_pages(dkv_redis_session *s, dkv_redis_pages *pages);

/* ---- port_sessions.c ---- */

/* Handles the event SERVE. */
void dkv_sim_port_serve(dkv_sim_node *sn);

#endif
