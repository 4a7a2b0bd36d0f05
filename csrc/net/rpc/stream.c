/* A bidirectional stream. Client and server differ only in how a stream starts and ends.
 *
 * Sending. Queued items wait in chunks; each chunk becomes one message. An item joins the last
 * chunk if that stays within DKV_RPC_BATCH_MAX, else it starts a new one; with separate_messages it
 * always does. At most one message is in flight; when gRPC has taken it, the next chunk is sent. So
 * the size of messages adapts to the load: a single item is sent at once, and items gather behind a
 * slow message.
 *
 * Receiving. Becoming ready for another message costs a packet (a WINDOW_UPDATE), which wakes the
 * peer, unless the stream has sent something since the last message: the update then travels with
 * it. (A current gRPC, as in the wheels, sends fewer of these packets than gRPC 1.51.) So the
 * stream does not become ready before the answers to the last message are sent: that is at the next
 * poll or, if the caller knows that these are all answers (dkv_rpc_stream_flush_and_receive), in
 * the same batch. This saves at least a fifth of the CPU time of a single get. On a busy stream,
 * where the next message is already waiting, the stream becomes ready at once: all messages
 * received in one round are answered in one message, and otherwise the messages of a busy stream
 * would become smaller and smaller.
 *
 * There are five kinds of batch, each with a tag:
 *   end       sends the initial metadata and returns when the stream is over (client: with the
 *             status; server: with a flag that tells whether it was cancelled)
 *   accepted  client only: receives the server's initial metadata
 *   receive   receives one message; posted again at the poll after its callback unless paused
 *   send      sends one message, or the end: half-close (client) or the status OK (server)
 *   exchange  sends one message and receives one
 *
 * Invariants
 * 1. `pending` counts the batches that gRPC has not returned. The stream is freed when it is 0,
 *    which cannot happen before `end` has returned.
 * 2. After `end` has returned (`over`), no batch is started.
 * 3. `closed` is the last callback. A stream that failed here (`err`) delivers no more messages. */
#include <assert.h>
#include <grpc/byte_buffer.h>
#include <grpc/slice.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "rpc/clock.h"
#include "rpc/internal.h"
#include "rpc/kinds.h"

#define IMMEDIATE_NS 10000 /* shorter than any peer's answer takes */
#define BUSY_MESSAGES 8u   /* messages for which a stream stays busy */

typedef struct chunk {
    struct chunk *next;
    dkv_buf bytes;
} chunk;

struct dkv_rpc_stream {
    const dkv_rpc_stream_kind *kind; /* first, see kinds.h */
    dkv_rpc_link link;               /* in the list of the channel or server */
    dkv_rpc_loop *loop;
    dkv_caller caller;         /* server only */
    dkv_rpc_stream_host *host; /* NULL: a client's stream */
    grpc_call *call;           /* NULL: a client's stream waits for the address of its channel */
    grpc_slice method;         /* of such a stream */
    const dkv_rpc_stream_events *events;
    void *user;

    dkv_rpc_tag send;
    chunk *first; /* queued items, in order */
    chunk *last;
    grpc_byte_buffer *outgoing; /* the message in flight, or NULL */
    size_t outgoing_len;
    size_t backlog;
    dkv_rpc_unread unread; /* the backlog of a server's stream */
    bool is_kept;          /* see dkv_rpc_stream_keep */
    bool sending;          /* a send batch is in flight */
    bool finishing;        /* nothing more may be queued; the end is sent after the queue */
    bool end_sent;         /* the end was passed to gRPC */

    dkv_rpc_tag receive;
    grpc_byte_buffer *incoming;
    bool receiving;
    bool paused;
    bool peer_finished;      /* the peer sends no more messages */
    bool exchanging;         /* an exchange batch is in flight */
    dkv_rpc_link to_receive; /* in the loop's list of the same name */
    int64_t ready_ns;        /* when the stream last became ready to receive */
    unsigned busy;           /* messages for which the stream still counts as busy */

    dkv_rpc_tag exchange;

    dkv_rpc_tag accepted;
    grpc_metadata_array initial;

    dkv_rpc_tag end;
    grpc_metadata_array trailing;
    grpc_status_code status;
    grpc_slice status_text;
    int cancelled;
    bool over;

    unsigned pending;
    int err; /* why the stream ended or is ending; 0: gracefully */
    char detail[DKV_RPC_DETAIL_MAX];
};

static void start(dkv_rpc_stream *stream, const grpc_op *ops, size_t n_ops, dkv_rpc_tag *tag) {
    stream->pending++;
    dkv_rpc_start(stream->call, ops, n_ops, tag);
}

static void set_backlog(dkv_rpc_stream *stream, size_t bytes) {
    stream->backlog = bytes;
    if (stream->host) dkv_rpc_unread_set(&stream->host->unread, &stream->unread, bytes);
}

/* ---- the end ---- */

/* Keeps the message in flight, which belongs to gRPC. */
static void drop_queue(dkv_rpc_stream *stream) {
    while (stream->first) {
        chunk *next = stream->first->next;
        dkv_buf_free(&stream->first->bytes);
        free(stream->first);
        stream->first = next;
    }
    stream->last = NULL;
    set_backlog(stream, stream->outgoing ? stream->outgoing_len : 0);
}

static void stream_del(dkv_rpc_stream *stream) {
    if (stream->call) grpc_call_unref(stream->call);
    grpc_slice_unref(stream->method);
    grpc_metadata_array_destroy(&stream->initial);
    grpc_metadata_array_destroy(&stream->trailing);
    grpc_slice_unref(stream->status_text);
    free(stream);
}

/* Call it after handling a batch that gRPC has returned. */
static void release(dkv_rpc_stream *stream) {
    assert(stream->pending > 0);
    if (--stream->pending > 0) return;
    assert(stream->over);
    dkv_rpc_loop *loop = stream->loop;
    dkv_rpc_stream_host *host = stream->host;
    dkv_rpc_list_remove(&stream->link);
    dkv_rpc_list_remove(&stream->to_receive);
    stream->events->closed(stream->user, stream, stream->err, stream->detail);
    stream_del(stream);
    loop->live--;
    if (host) host->stream_gone(host);
}

static void on_end(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    dkv_rpc_stream *stream = DKV_RPC_OWNER(tag, dkv_rpc_stream, end);
    stream->over = true;
    drop_queue(stream);
    if (stream->err) {
        /* It failed here; the peer's status only repeats that. */
    } else if (!stream->host) {
        stream->err = dkv_rpc_err_of((int)stream->status);
        stream->err = dkv_rpc_reason_copy(stream->detail, stream->err, stream->status_text);
    } else if (stream->cancelled) {
        stream->err = DKV_ERR_CANCELLED;
        snprintf(stream->detail, sizeof stream->detail,
                 "the client cancelled the stream or disconnected");
    }
    release(stream);
}

static void grpc_stream_fail(dkv_rpc_stream *stream, int err, const char *detail) {
    assert(err != DKV_OK);
    if (stream->over || stream->err) return;
    stream->err = err;
    snprintf(stream->detail, sizeof stream->detail, "%s", detail);
    drop_queue(stream);
    if (!stream->call) {
        stream->pending++;
        dkv_rpc_start(stream->loop->wake_call, NULL, 0, &stream->end);
        return;
    }
    grpc_call_cancel_with_status(stream->call, (grpc_status_code)dkv_rpc_status_of(err),
                                 stream->detail, NULL);
}

static void give_up(dkv_rpc_unread *unread) {
    dkv_rpc_stream_fail(DKV_RPC_OWNER(unread, dkv_rpc_stream, unread), DKV_ERR_BUSY,
                        DKV_RPC_UNREAD_TEXT);
}

void dkv_rpc_streams_fail(dkv_rpc_link *owner, int err, const char *detail) {
    for (dkv_rpc_link *link = owner->next; link != owner; link = link->next) {
        dkv_rpc_stream_fail(DKV_RPC_OWNER(link, dkv_rpc_stream, link), err, detail);
    }
}

void dkv_rpc_streams_fail_first(dkv_rpc_link *owner, int err, const char *detail) {
    dkv_rpc_link *first = owner->next;
    while (first != owner && DKV_RPC_OWNER(first, dkv_rpc_stream, link)->is_kept) {
        first = first->next;
    }
    if (first == owner) return;
    dkv_rpc_list_remove(first);
    dkv_rpc_stream_fail(DKV_RPC_OWNER(first, dkv_rpc_stream, link), err, detail);
}

/* ---- receiving ---- */

static grpc_op receive_op(dkv_rpc_stream *stream) {
    stream->receiving = true;
    stream->ready_ns = dkv_monotonic_ns();
    dkv_rpc_list_remove(&stream->to_receive);
    return (grpc_op){.op = GRPC_OP_RECV_MESSAGE,
                     .data.recv_message.recv_message = &stream->incoming};
}

static bool may_receive(const dkv_rpc_stream *stream) {
    return stream->call && !stream->receiving && !stream->paused && !stream->peer_finished &&
           !stream->over;
}

static void receive_next(dkv_rpc_stream *stream) {
    if (!may_receive(stream)) return;
    grpc_op op = receive_op(stream);
    start(stream, &op, 1, &stream->receive);
}

void dkv_rpc_streams_receive(dkv_rpc_link *to_receive) {
    while (to_receive->next != to_receive) {
        dkv_rpc_link *link = to_receive->next;
        dkv_rpc_list_remove(link);
        receive_next(DKV_RPC_OWNER(link, dkv_rpc_stream, to_receive));
    }
}

static void deliver(dkv_rpc_stream *stream, grpc_byte_buffer *message) {
    if (stream->err) return;
    if (stream->host) {
        dkv_rpc_list_remove(&stream->link);
        dkv_rpc_list_add(&stream->host->streams, &stream->link);
    }
    dkv_slice bytes;
    char why[DKV_RPC_DETAIL_MAX];
    int err = dkv_rpc_message_view(stream->loop, message, &bytes, why);
    if (err) {
        dkv_rpc_stream_fail(stream, err, why);
    } else {
        stream->events->message(stream->user, stream, bytes);
    }
}

static void on_peer_finished(dkv_rpc_stream *stream) {
    bool in_order = !stream->over && !stream->err && !stream->finishing &&
                    !grpc_call_failed_before_recv_message(stream->call);
    if (!stream->host || !in_order) return;
    if (stream->events->finished) {
        stream->events->finished(stream->user, stream);
    } else {
        dkv_rpc_stream_finish(stream);
    }
}

/* Call it when a message has arrived: updates `busy`. */
static void update_busy(dkv_rpc_stream *stream) {
    if (dkv_monotonic_ns() - stream->ready_ns < IMMEDIATE_NS) {
        stream->busy = BUSY_MESSAGES;
    } else if (stream->busy) {
        stream->busy--;
    }
}

static void receive_again(dkv_rpc_stream *stream) {
    if (stream->busy) {
        receive_next(stream);
    } else if (may_receive(stream)) {
        dkv_rpc_list_add(&stream->loop->to_receive, &stream->to_receive);
    }
}

static void received(dkv_rpc_stream *stream, bool ok) {
    grpc_byte_buffer *message = stream->incoming;
    stream->incoming = NULL;
    stream->receiving = false;
    if (ok && message) {
        update_busy(stream);
        deliver(stream, message);
        receive_again(stream);
    } else {
        stream->peer_finished = true;
        on_peer_finished(stream);
    }
    grpc_byte_buffer_destroy(message);
}

static void on_receive(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_stream *stream = DKV_RPC_OWNER(tag, dkv_rpc_stream, receive);
    received(stream, ok);
    release(stream);
}

static void grpc_stream_pause(dkv_rpc_stream *stream, bool paused) {
    stream->paused = paused;
    receive_next(stream);
}

/* ---- sending ---- */

static grpc_op send_op(dkv_rpc_stream *stream) {
    chunk *first = stream->first;
    stream->first = first->next;
    if (!stream->first) stream->last = NULL;
    stream->outgoing_len = first->bytes.len;
    stream->outgoing = dkv_rpc_message_take(&first->bytes);
    free(first);
    stream->sending = true;
    return (grpc_op){.op = GRPC_OP_SEND_MESSAGE,
                     .data.send_message.send_message = stream->outgoing};
}

static void send_end(dkv_rpc_stream *stream) {
    stream->end_sent = true;
    stream->sending = true;
    grpc_op half_close = {.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT};
    grpc_op status = {.op = GRPC_OP_SEND_STATUS_FROM_SERVER,
                      .data.send_status_from_server.status = GRPC_STATUS_OK};
    start(stream, stream->host ? &status : &half_close, 1, &stream->send);
}

static void end_send(dkv_rpc_stream *stream) {
    stream->sending = false;
    if (!stream->outgoing) return;
    grpc_byte_buffer_destroy(stream->outgoing);
    stream->outgoing = NULL;
    set_backlog(stream, stream->backlog - stream->outgoing_len);
}

/* Sends messages as long as gRPC takes them at once. Returns false if one has failed. */
static bool send_quietly(dkv_rpc_stream *stream) {
    bool ok = true;
    while (ok && stream->first && !stream->sending) {
        grpc_op op = send_op(stream);
        if (dkv_rpc_try_now(stream->loop, stream->call, &op, &stream->send, &ok)) {
            end_send(stream);
        } else {
            stream->pending++;
        }
    }
    return ok;
}

static void grpc_stream_flush(dkv_rpc_stream *stream) {
    if (stream->over || stream->err || !stream->call) return;
    if (stream->events->sends_quietly && !send_quietly(stream)) return;
    if (stream->sending) return;
    if (stream->first) {
        grpc_op op = send_op(stream);
        start(stream, &op, 1, &stream->send);
    } else if (stream->finishing && !stream->end_sent) {
        send_end(stream);
    }
}

static void grpc_stream_flush_and_receive(dkv_rpc_stream *stream) {
    bool one_message = stream->first && stream->first == stream->last;
    if (!one_message || stream->sending || stream->err || !may_receive(stream)) {
        dkv_rpc_stream_flush(stream);
        return;
    }
    stream->exchanging = true;
    grpc_op ops[] = {send_op(stream), receive_op(stream)};
    start(stream, ops, 2, &stream->exchange);
}

static bool grpc_stream_awaits_peer(const dkv_rpc_stream *stream) {
    return stream->exchanging;
}

static void sent(dkv_rpc_stream *stream, bool ok) {
    end_send(stream);
    /* A send fails only if the stream is ending; `end` has the reason. */
    if (ok) dkv_rpc_stream_flush(stream);
}

static void on_send(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_stream *stream = DKV_RPC_OWNER(tag, dkv_rpc_stream, send);
    sent(stream, ok);
    release(stream);
}

static void on_exchange(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_stream *stream = DKV_RPC_OWNER(tag, dkv_rpc_stream, exchange);
    stream->exchanging = false;
    sent(stream, ok);
    received(stream, ok);
    release(stream);
}

static void grpc_stream_finish(dkv_rpc_stream *stream) {
    stream->finishing = true;
    dkv_rpc_stream_flush(stream);
}

static int may_queue(const dkv_rpc_stream *stream, size_t len) {
    if (len > DKV_RPC_MESSAGE_MAX) return DKV_ERR_INVALID;
    if (stream->over || stream->err || stream->finishing) return DKV_ERR_UNAVAILABLE;
    if (stream->backlog + len > DKV_RPC_BACKLOG_MAX) return DKV_ERR_BUSY;
    return DKV_OK;
}

static bool fits_last_chunk(const dkv_rpc_stream *stream, size_t len) {
    return stream->last && !stream->events->separate_messages &&
           stream->last->bytes.len + len <= DKV_RPC_BATCH_MAX;
}

static void add_chunk(dkv_rpc_stream *stream, chunk *added) {
    if (stream->last) {
        stream->last->next = added;
    } else {
        stream->first = added;
    }
    stream->last = added;
}

static int grpc_stream_send(dkv_rpc_stream *stream, dkv_slice item) {
    int err = may_queue(stream, item.len);
    if (err || item.len == 0) return err;
    if (fits_last_chunk(stream, item.len)) {
        err = dkv_buf_append(&stream->last->bytes, item);
        if (!err) set_backlog(stream, stream->backlog + item.len);
        return err;
    }
    dkv_buf copy = {0};
    err = dkv_buf_append(&copy, item);
    if (!err) err = dkv_rpc_stream_send_buf(stream, &copy);
    dkv_buf_free(&copy);
    return err;
}

static int grpc_stream_send_buf(dkv_rpc_stream *stream, dkv_buf *item) {
    int err = may_queue(stream, item->len);
    if (err) return err;
    if (item->len == 0 || fits_last_chunk(stream, item->len)) {
        err = dkv_rpc_stream_send(stream, dkv_buf_slice(item));
        if (!err) dkv_buf_free(item);
        return err;
    }
    chunk *added = calloc(1, sizeof *added);
    if (!added) return DKV_ERR_NO_MEMORY;
    added->bytes = *item;
    *item = (dkv_buf){0};
    add_chunk(stream, added);
    set_backlog(stream, stream->backlog + added->bytes.len);
    return DKV_OK;
}

static size_t grpc_stream_backlog(const dkv_rpc_stream *stream) {
    return stream->backlog;
}

static void grpc_stream_set_user(dkv_rpc_stream *stream, void *user) {
    stream->user = user;
}

void dkv_rpc_stream_keep(dkv_rpc_stream *stream) {
    stream->is_kept = true;
}

void dkv_rpc_stream_set_caller(dkv_rpc_stream *stream, const dkv_caller *caller) {
    stream->caller = *caller;
}

static const dkv_caller *grpc_stream_caller(const dkv_rpc_stream *stream) {
    return &stream->caller;
}

bool dkv_rpc_stream_is_from_node(const dkv_rpc_stream *stream, dkv_rpc_is_known is_known,
                                 void *user) {
    dkv_tls *tls = stream->loop->tls;
    return !tls || dkv_tls_call_is_from_node(tls, stream->call, is_known, user);
}

static const dkv_rpc_stream_kind grpc_stream = {
    .send = grpc_stream_send,
    .send_buf = grpc_stream_send_buf,
    .flush = grpc_stream_flush,
    .flush_and_receive = grpc_stream_flush_and_receive,
    .awaits_peer = grpc_stream_awaits_peer,
    .backlog = grpc_stream_backlog,
    .pause = grpc_stream_pause,
    .fail = grpc_stream_fail,
    .finish = grpc_stream_finish,
    .set_user = grpc_stream_set_user,
    .caller = grpc_stream_caller,
};

/* ---- the beginning ---- */

static void on_accepted(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_stream *stream = DKV_RPC_OWNER(tag, dkv_rpc_stream, accepted);
    bool opened = ok && !stream->err && !stream->over;
    if (opened && stream->events->opened) stream->events->opened(stream->user, stream);
    release(stream);
}

static void begin(dkv_rpc_stream *stream) {
    grpc_op ops[2] = {{.op = GRPC_OP_SEND_INITIAL_METADATA}};
    if (stream->host) {
        ops[1].op = GRPC_OP_RECV_CLOSE_ON_SERVER;
        ops[1].data.recv_close_on_server.cancelled = &stream->cancelled;
    } else {
        ops[0].data.send_initial_metadata.count = stream->loop->n_login;
        ops[0].data.send_initial_metadata.metadata = stream->loop->login;
        ops[1].op = GRPC_OP_RECV_STATUS_ON_CLIENT;
        ops[1].data.recv_status_on_client.trailing_metadata = &stream->trailing;
        ops[1].data.recv_status_on_client.status = &stream->status;
        ops[1].data.recv_status_on_client.status_details = &stream->status_text;
    }
    start(stream, ops, 2, &stream->end);
    if (!stream->host) {
        grpc_op op = {.op = GRPC_OP_RECV_INITIAL_METADATA,
                      .data.recv_initial_metadata.recv_initial_metadata = &stream->initial};
        start(stream, &op, 1, &stream->accepted);
    }
    receive_next(stream);
}

int dkv_rpc_stream_new(dkv_rpc_loop *loop, dkv_rpc_stream_host *host, grpc_call *call,
                       const dkv_rpc_stream_events *events, void *user, dkv_rpc_link *owner,
                       dkv_rpc_stream **out) {
    dkv_rpc_stream *stream = calloc(1, sizeof *stream);
    if (!stream) return DKV_ERR_NO_MEMORY;
    stream->kind = &grpc_stream;
    stream->loop = loop;
    stream->host = host;
    stream->call = call;
    stream->events = events;
    stream->user = user;
    stream->status_text = grpc_empty_slice();
    stream->method = grpc_empty_slice();
    stream->send.complete = on_send;
    stream->receive.complete = on_receive;
    stream->exchange.complete = on_exchange;
    stream->accepted.complete = on_accepted;
    stream->unread.give_up = give_up;
    stream->end.complete = on_end;
    grpc_metadata_array_init(&stream->initial);
    grpc_metadata_array_init(&stream->trailing);
    dkv_rpc_list_init(&stream->to_receive);
    dkv_rpc_list_add(owner, &stream->link);
    loop->live++;
    if (call) begin(stream);
    *out = stream;
    return DKV_OK;
}

int dkv_rpc_stream_new_waiting(dkv_rpc_loop *loop, const char *method,
                               const dkv_rpc_stream_events *events, void *user, dkv_rpc_link *owner,
                               dkv_rpc_stream **out) {
    int err = dkv_rpc_stream_new(loop, NULL, NULL, events, user, owner, out);
    if (!err) (*out)->method = grpc_slice_from_copied_string(method);
    return err;
}

void dkv_rpc_streams_start(dkv_rpc_link *owner, grpc_channel *channel, const char *failure) {
    for (dkv_rpc_link *link = owner->next; link != owner; link = link->next) {
        dkv_rpc_stream *stream = DKV_RPC_OWNER(link, dkv_rpc_stream, link);
        if (stream->call || stream->err) continue;
        if (!channel) {
            grpc_stream_fail(stream, DKV_ERR_UNAVAILABLE, failure);
            continue;
        }
        stream->call = grpc_channel_create_call(channel, NULL, GRPC_PROPAGATE_DEFAULTS,
                                                stream->loop->queue, stream->method, NULL,
                                                gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL);
        begin(stream);
        grpc_stream_flush(stream);
    }
}
