/* Shared by native.c (frames over a socket), native_server.c and native_client.c. */
#ifndef DKV_RPC_NATIVE_INTERNAL_H
#define DKV_RPC_NATIVE_INTERNAL_H

#include "ring/cluster_map.h"
#include "rpc/kinds.h"
#include "rpc/native.h"

#define DKV_NATIVE_VERSION 1u
#define DKV_NATIVE_HELLO 12u /* bytes before the path */
#define DKV_NATIVE_WELCOME 8u
#define DKV_NATIVE_FURTHER 5u /* the byte of the welcome that allows further calls */
#define DKV_NATIVE_HEAD 4u    /* bytes of a frame before its content */
#define DKV_NATIVE_LOGIN_MAX (DKV_CALLER_MAX + 1 + DKV_PASSWORD_MAX)
#define DKV_NATIVE_HOST_MAX 256u
#define DKV_NATIVE_DETAIL_MAX DKV_DETAIL_MAX
#define DKV_NATIVE_END_MAX (4u + DKV_NATIVE_DETAIL_MAX)

/* The first bytes of hello and welcome. */
#define DKV_NATIVE_BEGIN DKV_NATIVE_MAGIC, 'd', 'k', 'v', DKV_NATIVE_VERSION

enum { DKV_NATIVE_MESSAGE = 0, DKV_NATIVE_END = 1 };

typedef enum dkv_native_phase {
    DKV_NATIVE_CONNECTING, /* client only */
    DKV_NATIVE_GREETING,   /* client only: awaits the welcome */
    DKV_NATIVE_OPEN,
    DKV_NATIVE_ENDED,     /* `closed` is due */
    DKV_NATIVE_LINGERING, /* node only: waits until the client closes the connection */
    DKV_NATIVE_DEAD,      /* in native->dead */
} dkv_native_phase;

/* Bytes to send. */
typedef struct dkv_native_frame {
    struct dkv_native_frame *next;
    uint8_t head[DKV_NATIVE_HEAD];
    uint8_t head_len; /* 0: hello or welcome */
    uint8_t kind;
    bool is_begun; /* OpenSSL may have encrypted a part of it, so it must not change */
    size_t sent;   /* with the head */
    dkv_buf bytes;
} dkv_native_frame;

struct dkv_native_connection {
    const dkv_rpc_stream_kind *kind; /* first, see kinds.h */
    dkv_native *native;
    dkv_native_connection *next; /* in native->connections */
    dkv_native_connection *prev;
    dkv_native_connection *next_active; /* in native->active or native->dead */
    bool is_active;
    dkv_native_phase phase;
    dkv_socket socket;
    bool is_securing;  /* client: the handshake of TLS is not over */
    dkv_caller caller; /* node: the client */
    size_t memory;     /* bytes, counted in native->memory */
    int64_t turn_ns;   /* when `memory` was last counted and found large */
    const dkv_rpc_stream_events *events;
    void *user;
    /* Client: handles the welcome at the front of `bytes`. Returns its length. Returns 0 if the
     * connection has ended, or if bytes are missing; then socket.needed is set. */
    size_t (*greet)(dkv_native_connection *c, dkv_slice bytes);
    /* Client: the server has answered without TLS. Returns whether it has named another address,
     * to which the connection now goes instead. May be NULL. */
    bool (*move)(dkv_native_connection *c);
    void (*leave)(dkv_native_connection *c); /* before the connection is freed; may be NULL */

    bool paused;
    bool is_delayed; /* it has received more frames than there was time for */
    size_t held_len; /* length of the message during which the stream was paused: its user may have
                        a copy */

    dkv_native_frame *first; /* to send, in order */
    dkv_native_frame *last;
    size_t backlog; /* their bytes */
    bool closes;    /* after the last frame */

    int err; /* why the connection has ended; 0: gracefully */
    char detail[DKV_NATIVE_DETAIL_MAX];

    /* Client with TLS: the name that the certificate must have. `move` does not change it. */
    char host[DKV_NATIVE_HOST_MAX];

    char peer[DKV_NAME_MAX + 1]; /* client: the id of the member; "" for a seed */
    bool is_cut;                 /* client: it sends nothing, see dkv_native_loop_cut */

    bool is_client;
    bool calls_again;             /* a call has succeeded, and the connection awaits further ones */
    bool may_call_again;          /* client: the welcome allows that */
    bool is_kept;                 /* client: for further calls, even if the loop keeps no others */
    bool is_dialing;              /* client: `dial` has not connected yet */
    int64_t deadline_ns;          /* client: 0: none */
    int64_t answer_by_ns;         /* client: the deadline after the welcome */
    const dkv_rpc_method *method; /* node */
    uint32_t timeout_ms;          /* node: of a unary call */
    struct dkv_native_call *call; /* node: unanswered */
    struct dkv_dial *dial;        /* client: connects, or has connected, on another thread */
    struct dkv_native_detour *detour; /* client: while it may still take one (route.h) */
};

/* ---- native.c ---- */

/* Adds a connection. The caller adds its socket to epoll. NULL: no memory. */
dkv_native_connection *dkv_native_connection_new(dkv_native *native, dkv_native_phase phase);

/* The number that epoll returns with events of this connection. */
uint64_t dkv_native_tag(const dkv_native_connection *c);

/* Has dkv_native_run handle the connection. */
void dkv_native_activate(dkv_native_connection *c);

/* Queues a frame with a copy of `content`. `head_len` is 0 for hello and welcome. */
int dkv_native_queue(dkv_native_connection *c, uint8_t head_len, uint8_t kind, dkv_slice content);

/* Writes the content of a frame END to `to` (DKV_NATIVE_END_MAX bytes), and returns its length. */
size_t dkv_native_write_end(uint8_t *to, int err, const char *detail);

/* Sends what is queued. */
void dkv_native_send(dkv_native_connection *c);

/* Closes the socket. `closed` follows. */
void dkv_native_end(dkv_native_connection *c, int err, const char *detail);

/* Queues the frame END, after which the connection ends. */
void dkv_native_finish(dkv_native_connection *c, int err, const char *detail);

#endif
