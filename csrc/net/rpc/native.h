/* dkv's own protocol, for clients that do not load gRPC. It transports the same messages as gRPC,
 * and has the same methods, but a connection serves only one stream, or unary calls of one method.
 *
 *   client to node   hello, frames
 *   node to client   welcome, frames
 *
 *   hello     D4 "dkv"; the version of the protocol (1 byte); the length of the path (1 byte); the
 *             length of the login (2 bytes); the timeout of a unary call in ms (4 bytes; FFFFFFFF:
 *             none); the path of the method, such as "/dkv.v1.KV/Session"; the login, which may be
 *             empty: the name of a user, a zero, and the password
 *   welcome   D4 "dkv"; the version; 1 if further calls may follow, else 0; two zeros
 *   frame     length of the content (3 bytes); kind (1 byte); content
 *               kind 0   a message
 *               kind 1   the end, only from the node: an error code (4 bytes), a sentence
 *
 * A unary call that succeeds is answered with a message and an end without an error. If the welcome
 * allows it, the client may then call again: its message is the timeout (4 bytes) and the request.
 *
 * Numbers are little-endian. All of this may be encrypted with TLS.
 *
 * Invariants
 * 1. No text begins with D4, and neither does HTTP/2 or TLS. So a port can serve this protocol
 *    beside others.
 * 2. The node sends its welcome when it has accepted the hello. A client that receives anything
 *    else has not reached a node that speaks this protocol, and may try gRPC.
 * 3. A frame has at most DKV_RPC_MESSAGE_MAX bytes of content.
 * 4. A client port whose TLS is turned off answers the beginning of TLS with DKV_NATIVE_ELSEWHERE,
 *    the address of the node's gRPC port, and CR LF. The client goes there, but only once. Anyone
 *    on the network can forge that text. So before the client sends its hello, it checks the
 *    certificate there against the host that it wanted at first.
 *
 * Threads: as in rpc.h. The caller of these functions holds the lock of their owner.
 *
 * The protocol exists because gRPC's messages cost most of the CPU time of small requests, and
 * because gRPC does not survive a fork. The port for gRPC hands such connections over (listener.c),
 * so a client can use either address of a node that has a client port. With TLS, that port tells
 * the protocols apart by the handshake: a client of this one must not offer "h2" in ALPN. */
#ifndef DKV_RPC_NATIVE_H
#define DKV_RPC_NATIVE_H

#include <sys/epoll.h>

#include "rpc/rpc.h"
#include "rpc/socket.h"

#define DKV_NATIVE_MAGIC 0xD4u
#define DKV_NATIVE_ELSEWHERE "-ERR this port has no TLS: connect without it, or with it to "
#define DKV_NATIVE_FOREIGN "it does not speak dkv's own protocol" /* detail, with PROTOCOL */

typedef struct dkv_native_connection dkv_native_connection;

/* Connections that are watched by the same epoll. */
typedef struct dkv_native {
    int epoll;                    /* borrows */
    const dkv_tls_functions *tls; /* NULL: no connection is encrypted */
    size_t memory_max;            /* bytes of all connections; beyond it, some of them end */
    void *user;                   /* a node: for the functions of methods */

    dkv_native_connection *connections;
    size_t n_connections;
    size_t memory;                      /* bytes in buffers */
    dkv_native_connection *active;      /* with something to do in the next dkv_native_run */
    dkv_native_connection *last_active; /* they take turns in this order */
    dkv_native_connection *dead;        /* see dkv_native_bury */
    int64_t turn_ends_ns;               /* then dkv_native_run leaves the rest for the next call */
    size_t turn_bytes;                  /* handled in this run */
    dkv_buf spare_in;                   /* buffers for the next connection that needs one */
    dkv_buf spare_out;
    struct dkv_native_frame *spare_frame;
} dkv_native;

/* Notes an event of `epoll`. Returns false if it does not belong to these connections. */
bool dkv_native_note(const struct epoll_event *event);

/* Receives and sends as far as possible, and calls the callbacks of streams. What has not
 * begun after 0.3 ms waits for the next call. Returns true if something waits. */
bool dkv_native_run(dkv_native *native);

/* Frees connections that have ended. Events may refer to them, so only the thread that waits in
 * `epoll` may call this, after it has noted all events. */
void dkv_native_bury(dkv_native *native);

/* Ends all connections, calls the remaining callbacks and frees everything. */
void dkv_native_close(dkv_native *native);

/* ---- nodes ---- */

typedef struct dkv_native_hello {
    size_t len; /* bytes of the hello, or those that are needed to know more */
    dkv_slice path;
    dkv_slice name; /* without data: there is no login */
    dkv_slice password;
    uint32_t timeout_ms;
} dkv_native_hello;

/* Reads the hello at the front of `received`, from which the result borrows. If out->len is larger
 * than received.len, the other fields are not set yet. False: this is another protocol, or another
 * version of it. */
bool dkv_native_read_hello(dkv_slice received, dkv_native_hello *out);

/* A client that has said hello, and may use the method. */
typedef struct dkv_native_client {
    dkv_socket socket; /* `epoll` watches it already; the hello is handled */
    dkv_caller caller;
    const dkv_rpc_method *method;
    uint32_t timeout_ms; /* of a unary call */
} dkv_native_client;

/* Welcomes a client, and takes over the socket with all that belongs to it. NO_MEMORY: it remains
 * the caller's. */
int dkv_native_accept(dkv_native *native, const dkv_native_client *client);

/* Appends a welcome and the end of the stream, for a client that is refused. NO_MEMORY. */
int dkv_native_put_refusal(dkv_buf *to, int err, const char *why);

/* ---- clients ---- */

typedef struct dkv_native_loop dkv_native_loop;

/* The next four functions do what rpc.h says about dkv_rpc_loop_new, _set_lock, _poll, _wake and
 * _del. */
int dkv_native_loop_new(dkv_lock *lock, dkv_native_loop **out);
unsigned dkv_native_loop_poll(dkv_native_loop *loop, int64_t until_ns);
void dkv_native_loop_wake(dkv_native_loop *loop);
void dkv_native_loop_del(dkv_native_loop *loop);

/* Encrypts all connections from now on. `user` and `password` may be NULL. Borrows everything. */
void dkv_native_loop_set_tls(dkv_native_loop *loop, const dkv_tls_functions *functions,
                             dkv_tls *tls, const char *user, const char *password);

/* From now on, the connection of a successful call stays open for the next call of its method. */
void dkv_native_loop_keep_connections(dkv_native_loop *loop);

/* For experiments: from now on, requests to the members in `requests` wait, and so do the answers
 * of those in `answers`. Both have the form " n1 n2 ", and replace the previous ones. The rules are
 * in dkv/_client/cuts.py. NO_MEMORY. */
int dkv_native_loop_cut(dkv_native_loop *loop, const char *requests, const char *answers);

/* Whether there are streams, calls or connections that were kept. */
bool dkv_native_loop_is_used(const dkv_native_loop *loop);

/* A descriptor that becomes readable when dkv_native_loop_poll has something to do. */
int dkv_native_loop_fd(const dkv_native_loop *loop);

/* When to poll in any case, on the monotonic clock; INT64_MAX: never. */
int64_t dkv_native_loop_due(const dkv_native_loop *loop);

/* Call it in the child of a fork: closes the child's copies of all sockets. The connections of the
 * parent are not affected. Afterwards only dkv_native_loop_del may be called, which calls no
 * callbacks then. */
void dkv_native_loop_abandon(dkv_native_loop *loop);

/* As dkv_rpc_stream_open and dkv_rpc_unary. They connect to `address`, "host:port", or take a
 * detour (route.h). `route` may be NULL, and must outlive the loop. */
struct dkv_route;
int dkv_native_open(dkv_native_loop *loop, struct dkv_route *route, const char *address,
                    const char *method, const dkv_rpc_stream_events *events, void *user,
                    dkv_rpc_stream **out);
int dkv_native_call(dkv_native_loop *loop, struct dkv_route *route, const char *address,
                    const char *method, dkv_slice request, uint32_t timeout_ms,
                    dkv_rpc_unary_done done, void *user);

#endif
