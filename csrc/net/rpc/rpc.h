/* A small interface to gRPC's C core: one completion queue, one polling thread, messages as byte
 * strings.
 *
 * Everything here belongs to the thread that calls dkv_rpc_loop_poll, except dkv_rpc_loop_wake.
 * Callbacks run inside dkv_rpc_loop_poll and dkv_rpc_loop_del only. This module does not look into
 * messages. But it joins items that wait while another message is in flight: serialised protobuf
 * batches of repeated fields can simply be concatenated.
 *
 * How the implementation uses gRPC: a tag points to the struct that owns everything its batch
 * refers to, and each tag comes back exactly once. Shutdown is: stop accepting, cancel, drain,
 * destroy. */
#ifndef DKV_RPC_RPC_H
#define DKV_RPC_RPC_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "rpc/lock.h"
#include "rpc/login.h"
#include "rpc/tls.h"

#define DKV_RPC_MESSAGE_MAX 2621440u  /* largest message in bytes; a larger one ends the call */
#define DKV_RPC_BATCH_MAX 262144u     /* items are joined up to this size */
#define DKV_RPC_BACKLOG_MAX 67108864u /* bytes queued in one stream; more is BUSY */
#define DKV_RPC_MEMORY_MAX 536870912u /* bytes received, not yet handled: default */
#define DKV_RPC_TRAILER_MAX 4096u     /* bytes in "dkv-error-bin"; a longer trailer is left out */
#define DKV_RPC_ERROR_TRAILER "dkv-error-bin"
#define DKV_RPC_USER_HEADER "dkv-user"         /* in the metadata of a call: a user's name ... */
#define DKV_RPC_PASSWORD_HEADER "dkv-password" /* ... and password */
#define DKV_RPC_NO_TIMEOUT UINT32_MAX
#define DKV_RPC_REFUSED "connection refused"  /* detail: no program listens on the address */
#define DKV_RPC_NO_NAME "host name not found" /* further details of a failed connection */
#define DKV_RPC_NO_RESOLVER "the host name could not be resolved"
#define DKV_RPC_NO_ROUTE "no route to this host"
#define DKV_RPC_NO_NETWORK "the network is unreachable"

/* ---- loop ---- */

typedef struct dkv_rpc_loop dkv_rpc_loop;

/* Creates a loop and starts gRPC. A process may have several loops. *out is owned by the caller. */
int dkv_rpc_loop_new(dkv_rpc_loop **out);

/* Handles completions: waits for the first one until `until_ns` (CLOCK_MONOTONIC; 0 = do not wait),
 * then handles those that are ready, at most `max` in all. Returns the number handled; 0 after a
 * timeout or a wake. */
unsigned dkv_rpc_loop_poll(dkv_rpc_loop *loop, int64_t until_ns, unsigned max);

/* Continues a poll, which takes only one message from most streams and may overlook others. Handles
 * completions until none is left, without waiting or releasing the lock. Returns false if it has
 * stopped earlier, at `until_ns`. It costs some system calls, so it pays only under load. */
bool dkv_rpc_loop_drain(dkv_rpc_loop *loop, int64_t until_ns);

/* Makes the current poll return, or the next one if none is running. Any thread. */
void dkv_rpc_loop_wake(dkv_rpc_loop *loop);

/* Lets several threads share a loop. Every caller of this header must then hold `lock` (borrows).
 * While dkv_rpc_loop_poll waits for the first completion it releases the lock; callbacks run with
 * the lock held. */
void dkv_rpc_loop_set_lock(dkv_rpc_loop *loop, dkv_lock *lock);

/* Encrypts the connections of all channels and servers that are created later. `tls` (borrows) must
 * outlive the loop. */
void dkv_rpc_loop_set_tls(dkv_rpc_loop *loop, dkv_tls *tls);

/* Sends this name and password, which consist of printable ASCII characters, with all calls and
 * streams that begin later. Call it once at most. */
void dkv_rpc_loop_set_login(dkv_rpc_loop *loop, const char *user, const char *password);

/* Cancels what is left, drains the queue and frees the loop. All servers and channels must have
 * been closed before; their remaining callbacks are called here. Accepts NULL. */
void dkv_rpc_loop_del(dkv_rpc_loop *loop);

/* ---- streams, on client and server ---- */

typedef struct dkv_rpc_stream dkv_rpc_stream;

typedef struct dkv_rpc_stream_events {
    /* A message arrived. `bytes` is valid during the callback. */
    void (*message)(void *user, dkv_rpc_stream *stream, dkv_slice bytes);
    /* The stream has ended. `err` is a dkv_err (0: ended gracefully), `detail` a sentence. This is
     * the last callback and is called exactly once; the stream is freed after it. */
    void (*closed)(void *user, dkv_rpc_stream *stream, int err, const char *detail);
    /* Client only, may be NULL: the server has accepted the stream. */
    void (*opened)(void *user, dkv_rpc_stream *stream);
    /* Server only, may be NULL: the client has half-closed and waits for the remaining answers.
     * Send them, then call dkv_rpc_stream_finish. With NULL the stream finishes at once. */
    void (*finished)(void *user, dkv_rpc_stream *stream);
    /* Sends each item as a separate message, for protocols whose messages are not batches. */
    bool separate_messages;
    /* A message that gRPC takes at once does not wake the thread that polls. So nothing may rely on
     * a poll that follows a flush. */
    bool sends_quietly;
} dkv_rpc_stream_events;

/* Queues a copy of one item. If no message is in flight, dkv_rpc_stream_flush sends it. Otherwise
 * it is sent with the other queued items when that message has left. An empty item adds nothing. On
 * an error nothing was queued: BUSY above DKV_RPC_BACKLOG_MAX, UNAVAILABLE if the stream is ending,
 * INVALID above DKV_RPC_MESSAGE_MAX, NO_MEMORY. */
int dkv_rpc_stream_send(dkv_rpc_stream *stream, dkv_slice item);

/* As dkv_rpc_stream_send, but does not copy a large item. Takes the memory of `item` on success and
 * leaves it empty. */
int dkv_rpc_stream_send_buf(dkv_rpc_stream *stream, dkv_buf *item);

/* Sends queued items, if no message is in flight. Call it after each round of sends. */
void dkv_rpc_stream_flush(dkv_rpc_stream *stream);

/* As dkv_rpc_stream_flush, for the last items before the peer's next message: sending shares a
 * packet, and a completion, with becoming ready to receive. Items that are queued nevertheless wait
 * for that message. */
void dkv_rpc_stream_flush_and_receive(dkv_rpc_stream *stream);

/* True if items must wait for the peer's next message, after dkv_rpc_stream_flush_and_receive. */
bool dkv_rpc_stream_awaits_peer(const dkv_rpc_stream *stream);

/* Bytes that are queued, or in flight and not yet reported as sent by gRPC. */
size_t dkv_rpc_stream_backlog(const dkv_rpc_stream *stream);

/* Stops and resumes receiving messages (back-pressure). After a pause outside this stream's
 * `message` callback one more message may arrive; after a pause inside it, none. The graceful end
 * of a paused stream is reported only after the messages that the pause holds back. */
void dkv_rpc_stream_pause(dkv_rpc_stream *stream, bool paused);

/* Ends the stream in both directions now and drops queued items. `closed` follows with CANCELLED.
 * Harmless if the stream is ending already. */
void dkv_rpc_stream_cancel(dkv_rpc_stream *stream);

/* As dkv_rpc_stream_cancel, with a reason: `closed` follows with `err` (not 0) and `detail`. A
 * server's client gets the status and the detail, too. */
void dkv_rpc_stream_fail(dkv_rpc_stream *stream, int err, const char *detail);

/* Ends the stream gracefully: queued items are sent, and no more can be queued. A client's stream
 * then waits for the server to finish; a server's stream ends. `closed` follows with 0. */
void dkv_rpc_stream_finish(dkv_rpc_stream *stream);

/* Replaces the user pointer that the callbacks get. */
void dkv_rpc_stream_set_user(dkv_rpc_stream *stream, void *user);

/* Server only: who has opened the stream. */
const dkv_caller *dkv_rpc_stream_caller(const dkv_rpc_stream *stream);

/* Server only: the stream may be idle for any time. Others end when a server has too many streams,
 * those that have received nothing for the longest time first. */
void dkv_rpc_stream_keep(dkv_rpc_stream *stream);

typedef bool (*dkv_rpc_is_known)(void *user, const char *name);

/* Server only: whether the client has shown the valid certificate of a node, and `is_known` returns
 * true for one of its names; NULL: any node will do. Always true without TLS. */
bool dkv_rpc_stream_is_from_node(const dkv_rpc_stream *stream, dkv_rpc_is_known is_known,
                                 void *user);

/* ---- client side ---- */

typedef struct dkv_rpc_channel dkv_rpc_channel;

/* Creates a channel to "host:port". gRPC connects on first use, and again after the connection is
 * lost. *out is owned by the caller. */
int dkv_rpc_channel_new(dkv_rpc_loop *loop, const char *address, dkv_rpc_channel **out);

/* As dkv_rpc_channel_new, for a node's channel to the node `id`, whose certificate must name it.
 * Servers always keep room for these connections, and accept them first. */
int dkv_rpc_channel_new_of_node(dkv_rpc_loop *loop, const char *address, const char *id,
                                dkv_rpc_channel **out);

/* As dkv_rpc_channel_new, but never encrypted. */
int dkv_rpc_channel_new_plain(dkv_rpc_loop *loop, const char *address, dkv_rpc_channel **out);

/* Whether the TLS files have changed since the channel was created, and nothing uses it now. It
 * would connect with the former ones. */
bool dkv_rpc_channel_is_outdated(const dkv_rpc_channel *channel);

/* Cancels the channel's streams and calls; dkv_rpc_loop_poll calls their callbacks later. Accepts
 * NULL. */
void dkv_rpc_channel_del(dkv_rpc_channel *channel);

/* Resets gRPC's reconnect back-off: the next use connects at once. */
void dkv_rpc_channel_retry_now(dkv_rpc_channel *channel);

/* Opens a bidirectional stream of `method` ("/dkv.v1.KV/Session"). If the server cannot be reached,
 * the stream fails without waiting: `closed` with UNAVAILABLE. `events` must outlive the stream. */
int dkv_rpc_stream_open(dkv_rpc_channel *channel, const char *method,
                        const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out);

/* The answer to a unary call. `bytes` is valid during the callback: the reply if err is 0, else the
 * trailer "dkv-error-bin" (may be empty). */
typedef void (*dkv_rpc_unary_done)(void *user, int err, const char *detail, dkv_slice bytes);

/* Sends one unary request. `done` is called exactly once, unless this function returns an error
 * (INVALID: the request is larger than DKV_RPC_MESSAGE_MAX). `timeout_ms` may be
 * DKV_RPC_NO_TIMEOUT. */
int dkv_rpc_unary(dkv_rpc_channel *channel, const char *method, dkv_slice request,
                  uint32_t timeout_ms, dkv_rpc_unary_done done, void *user);

/* ---- server side ---- */

typedef struct dkv_rpc_server dkv_rpc_server;

/* A unary call that the server has not answered. */
typedef struct dkv_rpc_call dkv_rpc_call;

typedef struct dkv_rpc_method {
    const char *path; /* "/dkv.v1.KV/Put" */
    /* Unary methods: handles a call. `request` is valid during the callback. `timeout_ms` is the
     * time until the client's deadline (DKV_RPC_NO_TIMEOUT: none). The handler must answer exactly
     * once with dkv_rpc_call_reply, now or later. NULL for streams. */
    void (*unary)(void *user, dkv_rpc_call *call, dkv_slice request, uint32_t timeout_ms);
    bool writes; /* unary methods: the handler should see no call that was given up, see pause.c */
    /* Stream methods: a client has opened a stream. Returns the `user` pointer for its
     * callbacks. */
    void *(*accept)(void *user, dkv_rpc_stream *stream);
    const dkv_rpc_stream_events *events; /* stream methods */
} dkv_rpc_method;

/* Listens on "host:port" and sets *port; port 0 lets the kernel choose. `methods` (n_methods of
 * them) must outlive the server; other paths are answered UNIMPLEMENTED. `memory_max` limits the
 * bytes received and not yet handled; 0 stands for DKV_RPC_MEMORY_MAX, and a client that exceeds it
 * has to wait. *out is owned by the caller. UNAVAILABLE if the address cannot be bound, also
 * because another server uses it.
 *
 * With TLS, the server refuses all calls of clients that have shown no valid certificate. */
int dkv_rpc_server_new(dkv_rpc_loop *loop, const char *address, size_t memory_max,
                       const dkv_rpc_method *methods, size_t n_methods, void *user,
                       dkv_rpc_server **out, uint16_t *port);

/* From now on, connections that begin with the byte `first` are not for gRPC: `take` gets their
 * sockets, from which nothing was read. It runs on another thread, until dkv_rpc_server_del. */
void dkv_rpc_server_divert(dkv_rpc_server *server, uint8_t first, void (*take)(void *user, int fd),
                           void *user);

/* Calls `refused` with the server's `user` for each client that may not call, with a sentence. */
void dkv_rpc_server_report_refusals(dkv_rpc_server *server,
                                    void (*refused)(void *user, const dkv_caller *caller,
                                                    const char *why));

/* How many connections and calls it has refused because it had too many. */
uint64_t dkv_rpc_server_overloaded(dkv_rpc_server *server);

/* From now on, only users and nodes may call. Needs TLS. `logins` (borrows) must outlive the
 * server, but be stopped before dkv_rpc_server_del. */
void dkv_rpc_server_set_logins(dkv_rpc_server *server, dkv_logins *logins);

/* Who has made the call. */
const dkv_caller *dkv_rpc_call_caller(const dkv_rpc_call *call);

/* False if the client has cancelled the call, or has gone. With gRPC, the first question only
 * begins to watch the call, and the answer is true. */
bool dkv_rpc_call_is_awaited(dkv_rpc_call *call);

/* Answers a unary call and consumes it. With err 0 `bytes` is the reply. Otherwise `err` is mapped
 * to a gRPC status, `detail` is a sentence, and `bytes` goes into the trailer "dkv-error-bin" (may
 * be empty). Harmless if the client has disconnected. */
void dkv_rpc_call_reply(dkv_rpc_call *call, int err, const char *detail, dkv_slice bytes);

/* Stops accepting, cancels streams and calls, and frees the server once dkv_rpc_loop_poll has
 * handled their completions. Calls that are unanswered must still be answered. Accepts NULL. */
void dkv_rpc_server_del(dkv_rpc_server *server);

/* Converts a dkv_err to a gRPC status code (grpc_status_code) and back. */
int dkv_rpc_status_of(int err);
int dkv_rpc_err_of(int status);

#endif
