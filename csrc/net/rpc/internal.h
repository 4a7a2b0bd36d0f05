/* Shared by the files of this folder and private to them. */
#ifndef DKV_RPC_INTERNAL_H
#define DKV_RPC_INTERNAL_H

#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

#include "ring/cluster_map.h"
#include "rpc/rpc.h"

/* dkv works with gRPC 1.51, which Debian has, and with current versions, as in the wheels. Those
 * have one more header, log through abseil, and always check deadlines. */
#if __has_include(<grpc/credentials.h>)
#include <grpc/credentials.h>
#define DKV_GRPC_IS_RECENT
#endif

#define DKV_RPC_DETAIL_MAX 256u /* longest status detail that is kept, with the NUL */

/* ---- tags ---- */

/* gRPC returns a tag with each completion. The tag is a member of the struct that owns everything
 * the batch refers to; DKV_RPC_OWNER finds that struct. */
typedef struct dkv_rpc_tag {
    void (*complete)(struct dkv_rpc_tag *tag, bool ok);
    struct dkv_rpc_tag *next; /* in the loop's list `early` */
    bool ok;                  /* the result of its batch, while it is in that list */
} dkv_rpc_tag;

#define DKV_RPC_OWNER(member_pointer, type, member) \
    ((type *)(void *)((char *)(member_pointer)-offsetof(type, member)))

/* ---- batch.c ---- */

/* Starts a batch. gRPC refuses a batch only if dkv has a bug, so a refusal aborts. */
void dkv_rpc_start(grpc_call *call, const grpc_op *ops, size_t n_ops, dkv_rpc_tag *tag);

/* The same, with the loop's lock. Returns true if the batch has completed at once, with the result
 * *ok. Then no poll returns its tag. */
bool dkv_rpc_try_now(dkv_rpc_loop *loop, grpc_call *call, const grpc_op *op, dkv_rpc_tag *tag,
                     bool *ok);

/* Writes the address of the other end of a call into `to`: "10.0.0.1:40812". */
void dkv_rpc_peer_copy(grpc_call *call, char *to, size_t size);

/* ---- circular lists ---- */

/* A member, or the head, of a circular list. */
typedef struct dkv_rpc_link {
    struct dkv_rpc_link *prev;
    struct dkv_rpc_link *next;
} dkv_rpc_link;

static inline void dkv_rpc_list_init(dkv_rpc_link *head) {
    head->prev = head;
    head->next = head;
}

static inline void dkv_rpc_list_add(dkv_rpc_link *head, dkv_rpc_link *link) {
    link->prev = head->prev;
    link->next = head;
    head->prev->next = link;
    head->prev = link;
}

/* Removes `link` from its list. Afterwards `link` is an empty list, so removing it again is
 * harmless. */
static inline void dkv_rpc_list_remove(dkv_rpc_link *link) {
    link->prev->next = link->next;
    link->next->prev = link->prev;
    dkv_rpc_list_init(link);
}

/* ---- pause.c ---- */

/* A call that writes. `go_on` runs when the call need not wait any longer. */
typedef struct dkv_rpc_waiter {
    dkv_rpc_link link;
    void (*go_on)(struct dkv_rpc_waiter *waiter);
} dkv_rpc_waiter;

typedef struct dkv_rpc_pause {
    int64_t due_ns;  /* when the polling thread should run again */
    int64_t ends_ns; /* writes wait until then; 0: there was no pause lately */
    dkv_rpc_link waiting;
} dkv_rpc_pause;

void dkv_rpc_pause_init(dkv_rpc_pause *pause);

/* Notes that the polling thread runs now, and whether it is late. */
void dkv_rpc_pause_look(dkv_rpc_pause *pause);

/* Makes the call wait if there has just been a pause. Returns false if it need not wait. */
bool dkv_rpc_pause_holds(dkv_rpc_pause *pause, dkv_rpc_waiter *waiter);

/* Lets all waiting calls go on. */
void dkv_rpc_pause_release(dkv_rpc_pause *pause);

/* Lets the calls go on if they have waited enough. Returns `until_ns`, or the end of their wait if
 * that is earlier. */
int64_t dkv_rpc_pause_before_wait(dkv_rpc_pause *pause, int64_t until_ns);

/* ---- loop ---- */

struct dkv_rpc_loop {
    grpc_completion_queue *queue;
    dkv_lock *lock;          /* released while a poll waits; NULL: none */
    dkv_tls *tls;            /* NULL: connections are not encrypted */
    grpc_metadata login[2];  /* name and password, which clients send with each call */
    size_t n_login;          /* 2; 0: there are none */
    size_t open;             /* channels and servers that their _del function has not closed */
    size_t live;             /* streams, calls and servers that still expect completions */
    dkv_rpc_link to_receive; /* streams that start receiving at the next poll */
    dkv_rpc_tag *early;      /* completed, but not in `queue`; see dkv_rpc_try_now */
    dkv_rpc_link listeners;  /* see listener.c */
    dkv_rpc_link looking_up; /* channels that wait for an IP address */
    dkv_rpc_pause pause;
    dkv_buf joined;            /* buffer that joins messages which arrive in pieces */
    grpc_channel *wake_target; /* a channel without a server; */
    grpc_call *wake_call;      /* an empty batch on this call completes at once and wakes a poll */
    dkv_rpc_tag wake;
    atomic_bool waking; /* a wake is in the completion queue */
};

/* ---- messages ---- */

/* Creates a message for gRPC: a copy of `bytes`, or the memory of `buf` itself, which is left
 * empty. Owned by the caller. */
grpc_byte_buffer *dkv_rpc_message_copy(dkv_slice bytes);
grpc_byte_buffer *dkv_rpc_message_take(dkv_buf *buf);

/* The bytes of a received message. They are valid as long as the message, or until the next call
 * for the same loop. INVALID (too large), PROTOCOL (compressed) or NO_MEMORY, with a sentence in
 * `why`. */
int dkv_rpc_message_view(dkv_rpc_loop *loop, grpc_byte_buffer *message, dkv_slice *out,
                         char why[DKV_RPC_DETAIL_MAX]);

/* Copies the text of a status, cut at DKV_RPC_DETAIL_MAX, with a NUL. */
void dkv_rpc_detail_copy(char to[DKV_RPC_DETAIL_MAX], grpc_slice from);

/* As dkv_rpc_detail_copy, for a client's call or stream that has ended with `err`: translates
 * gRPC's text. Returns `err`, or UNAUTHENTICATED if the two ends cannot agree on TLS. */
int dkv_rpc_reason_copy(char to[DKV_RPC_DETAIL_MAX], int err, grpc_slice from);

/* Enclose a sentence of dkv's inside a text of gRPC's. */
#define DKV_RPC_REASON_BEGIN "<dkv: "
#define DKV_RPC_REASON_END ">"

/* ---- unread.c ---- */

#define DKV_RPC_UNREAD_TEXT \
    "the client reads its replies too slowly, and this server needs the memory"

/* What a server has sent on one call or stream, and the client has not taken yet. */
typedef struct dkv_rpc_unread {
    dkv_rpc_link link; /* in `waiting` of the server, unless `bytes` is 0 or it was given up */
    size_t bytes;      /* in memory */
    bool given_up;
    void (*give_up)(struct dkv_rpc_unread *unread); /* cancels the call or stream */
} dkv_rpc_unread;

/* The same for all calls and streams of a server. */
typedef struct dkv_rpc_all_unread {
    dkv_rpc_link *listeners; /* borrows */
    dkv_rpc_link waiting;    /* the longest wait first */
    size_t bytes;            /* of those that wait */
    size_t given_up_bytes;   /* of those that were given up, and that gRPC still keeps */
} dkv_rpc_all_unread;

/* Changes the number of bytes. If all clients of the server together leave too many bytes unread,
 * ends the calls and streams whose clients have taken nothing for the longest time, and closes
 * their connections if necessary. */
void dkv_rpc_unread_set(dkv_rpc_all_unread *all, dkv_rpc_unread *unread, size_t bytes);

/* ---- stream.c ---- */

/* A server, as its streams see it. */
typedef struct dkv_rpc_stream_host {
    dkv_rpc_link streams; /* the one that has received nothing for the longest time first */
    dkv_rpc_all_unread unread;
    void (*stream_gone)(struct dkv_rpc_stream_host *host); /* a stream has been freed */
} dkv_rpc_stream_host;

/* Creates the stream of `call` (takes it on success) and starts receiving. `host` is NULL for a
 * client's stream. The stream is added to the list `owner`. */
int dkv_rpc_stream_new(dkv_rpc_loop *loop, dkv_rpc_stream_host *host, grpc_call *call,
                       const dkv_rpc_stream_events *events, void *user, dkv_rpc_link *owner,
                       dkv_rpc_stream **out);

/* Creates a client's stream that has no call yet, and only queues what is sent. */
int dkv_rpc_stream_new_waiting(dkv_rpc_loop *loop, const char *method,
                               const dkv_rpc_stream_events *events, void *user, dkv_rpc_link *owner,
                               dkv_rpc_stream **out);

/* Starts the waiting streams in the list `owner` on `channel`. If that is NULL, they fail as
 * UNAVAILABLE with `failure`. */
void dkv_rpc_streams_start(dkv_rpc_link *owner, grpc_channel *channel, const char *failure);

/* Sets the result of dkv_rpc_stream_caller. */
void dkv_rpc_stream_set_caller(dkv_rpc_stream *stream, const dkv_caller *caller);

/* Fails every stream in the list `owner`; dkv_rpc_loop_poll calls `closed` later. */
void dkv_rpc_streams_fail(dkv_rpc_link *owner, int err, const char *detail);

/* Fails the first stream in the list that need not be kept, if there is one, and removes it from
 * the list. */
void dkv_rpc_streams_fail_first(dkv_rpc_link *owner, int err, const char *detail);

/* Makes the streams in the list ready to receive. */
void dkv_rpc_streams_receive(dkv_rpc_link *to_receive);

/* ---- channel.c ---- */

/* Starts or fails the calls and streams whose lookup has ended. Returns `until_ns`, or the deadline
 * of a call that still waits if that is earlier. */
int64_t dkv_rpc_channels_advance(dkv_rpc_link *looking_up, int64_t until_ns);

/* ---- listener.c ---- */

/* Connections from clients at the same time. More are closed. */
#define DKV_RPC_CONNECTIONS_MAX 8192u

/* The MAX_HEADER_LIST_SIZE in the HTTP/2 settings of a node that connects to another node. gRPC's
 * default, which clients use, is 8,192. */
#define DKV_RPC_NODE_SETTING 8193u

/* The name of the server that a node asks for in TLS, to announce itself in the same way. */
#define DKV_RPC_NODE_SNI "dkv-node"

typedef struct dkv_rpc_listener dkv_rpc_listener;

/* The beginning of gRPC's C++ class TcpServerFdHandler, as C++ compilers for Linux lay it out.
 * grpc_server_add_channel_from_fd cannot encrypt, but this can. */
typedef struct dkv_rpc_fd_handler {
    const struct dkv_rpc_fd_handler_methods {
        void (*destruct[2])(struct dkv_rpc_fd_handler *handler);
        void (*handle)(struct dkv_rpc_fd_handler *handler, int listener_fd, int fd,
                       grpc_byte_buffer *received);
    } * methods;
} dkv_rpc_fd_handler;

/* Listens on `address` and sets *port to the port that was bound. `*tls` gets the encrypted
 * connections, if the loop has TLS; it must be set before the next poll. UNAVAILABLE if that fails.
 * *out is owned by the caller. */
int dkv_rpc_listener_new(dkv_rpc_loop *loop, grpc_server *server, dkv_rpc_fd_handler **tls,
                         const char *address, dkv_rpc_listener **out, uint16_t *port);

/* How many connections it has closed because the server was full. */
uint64_t dkv_rpc_listener_turned_away(dkv_rpc_listener *listener);

/* See dkv_rpc_server_divert. */
void dkv_rpc_listener_divert(dkv_rpc_listener *listener, uint8_t first,
                             void (*take)(void *user, int fd), void *user);

#define DKV_RPC_HANDSHAKE_MS 10000 /* gRPC closes a connection whose handshake takes longer */

/* The connection from this address has made a call, so its handshake has ended. */
void dkv_rpc_listener_note_call(dkv_rpc_listener *listener, const char *address);

/* The connection from this address has shown the certificate of a node. */
void dkv_rpc_listener_trust(dkv_rpc_listener *listener, const char *address);

/* Hands a few of the connections that wait to gRPC. Returns `until_ns`, or the earlier time at
 * which there are more to hand over. */
int64_t dkv_rpc_listeners_open(dkv_rpc_link *listeners, int64_t until_ns);

/* Closes the connections whose peers have taken nothing for some tenths of a second, although bytes
 * are waiting for them. */
void dkv_rpc_listeners_close_blocked(dkv_rpc_link *listeners);

/* Closes the connections that gRPC does not have yet. */
void dkv_rpc_listener_del(dkv_rpc_listener *listener);

/* ---- settings.c ---- */

/* Creates a channel to `address`, owned by the caller. Takes `credentials`. `from_node`: see
 * dkv_rpc_channel_new_of_node. `name`: the "host:port" that `address` was found for, or NULL. */
grpc_channel *dkv_rpc_connect(const char *address, const char *name, bool from_node,
                              grpc_channel_credentials *credentials);

/* Creates a server that does not listen yet, owned by the caller. `memory_max` limits the bytes
 * received and not yet handled. */
grpc_server *dkv_rpc_serve(size_t memory_max, dkv_rpc_fd_handler **tls);

/* Sets the `*tls` of dkv_rpc_serve to the object that gets encrypted connections. Call it before
 * the server starts. Takes `credentials`. */
void dkv_rpc_serve_tls(grpc_server *server, grpc_server_credentials *credentials);

/* ---- tls.c ---- */

/* For a channel to the node `node`; NULL: to any node. Owned by the caller. */
grpc_channel_credentials *dkv_tls_channel_credentials(dkv_tls *tls, const char *node);

/* Owned by the caller. */
grpc_server_credentials *dkv_tls_server_credentials(dkv_tls *tls);

/* Gives the server's credentials the newest files. Call it before gRPC gets a connection. */
void dkv_tls_offer(dkv_tls *tls);

/* A number that changes with the files. */
uint64_t dkv_tls_version(dkv_tls *tls);

/* The identity for the next connection. Borrows: the next call may free it. */
dkv_identity *dkv_tls_identity(dkv_tls *tls);

/* Whether the client has shown a valid certificate: 0 or UNAUTHENTICATED, with a sentence in `why`
 * (DKV_DETAIL_MAX bytes). Checks each connection once. */
int dkv_tls_check_call(dkv_tls *tls, grpc_call *call, dkv_tls_owner *owner, char *why);

bool dkv_tls_is_encrypted(grpc_call *call);

/* See dkv_rpc_stream_is_from_node. */
bool dkv_tls_call_is_from_node(dkv_tls *tls, grpc_call *call, dkv_rpc_is_known is_known,
                               void *user);

#endif
