/* Frames over a socket, for both ends.
 *
 * A connection goes through the phases of dkv_native_phase, in this order; it may end in any of
 * them. Functions that queue, send or end something can be called at any time. They only record
 * that a connection has ended: dkv_native_run calls `closed`. So callbacks never nest. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/err.h"
#include "rpc/clock.h"
#include "rpc/native_internal.h"

#define RECEIVE_BYTES 65536u /* at once, unless a message needs more */
#define KEEP_BYTES 262144u   /* larger buffers are not kept for the next connection */
#define FRAMES_AT_ONCE 8
#define ENCRYPTED_AT_ONCE 16384u /* the most that TLS sends in one record */
#define COPIED_MAX 2048u         /* copying so many bytes costs less than sending them in parts */
#define TURN_NS 300000           /* after this time, a run begins with no further message, ... */
#define TURN_BYTES 16384u        /* ... once it has handled so many bytes */
#define TAG 1u /* added to a pointer, which is even: this event belongs to a connection */

typedef dkv_native_connection connection;
typedef dkv_native_frame frame;

static connection *connection_of(const dkv_rpc_stream *stream) {
    return (connection *)(uintptr_t)stream;
}

static dkv_rpc_stream *stream_of(connection *c) {
    return (dkv_rpc_stream *)(void *)c;
}

/* ---- events --------------------------------------------------------------------------------- */

uint64_t dkv_native_tag(const connection *c) {
    return (uintptr_t)c | TAG;
}

void dkv_native_activate(connection *c) {
    if (c->is_active || c->phase == DKV_NATIVE_DEAD) return;
    dkv_native *native = c->native;
    c->is_active = true;
    c->next_active = NULL;
    if (native->active) {
        native->last_active->next_active = c;
    } else {
        native->active = c;
    }
    native->last_active = c;
}

bool dkv_native_note(const struct epoll_event *event) {
    if (!(event->data.u64 & TAG)) return false;
    connection *c = (connection *)(uintptr_t)(event->data.u64 & ~(uint64_t)TAG);
    if (c->socket.fd < 0) return true; /* it has ended since epoll returned */
    dkv_socket_note(&c->socket, event->events);
    dkv_native_activate(c);
    return true;
}

/* ---- memory --------------------------------------------------------------------------------- */

/* Ends the connection. Its memory counts no longer: the next dkv_native_run frees it. */
static void evict(connection *c) {
    dkv_native_end(c, DKV_ERR_BUSY, "the client is too slow, and this node needs the memory");
    c->native->memory -= c->memory;
    c->memory = 0;
}

/* Keeps the sum of all connections' buffers up to date. When that is too much, those that have
 * stalled end. If that does not help, a connection must not have more than its share. */
static void account(connection *c) {
    dkv_native *native = c->native;
    size_t memory = c->socket.in.cap + c->backlog + (c->paused ? c->held_len : 0);
    native->memory += memory - c->memory;
    c->memory = memory;
    if (memory > DKV_SOCKET_LARGE) c->turn_ns = dkv_monotonic_ns();
    bool is_large = native->memory > native->memory_max &&
                    memory > native->memory_max / (native->n_connections + 1);
    if (!is_large) return;
    int64_t now_ns = dkv_monotonic_ns();
    for (connection *other = native->connections; other; other = other->next) {
        if (other->is_active || other->paused) continue; /* it waits for this node */
        if (dkv_socket_has_stalled(other->memory, now_ns - other->turn_ns)) evict(other);
    }
    if (native->memory > native->memory_max) evict(c);
}

/* ---- the end -------------------------------------------------------------------------------- */

static void drop_frames(connection *c) {
    while (c->first) {
        frame *next = c->first->next;
        dkv_buf_free(&c->first->bytes);
        free(c->first);
        c->first = next;
    }
    c->last = NULL;
    c->backlog = 0;
}

static void close_socket(connection *c) {
    if (c->socket.fd >= 0) dkv_socket_close(c->socket.fd, c->native->epoll);
    c->socket.fd = -1;
}

void dkv_native_end(connection *c, int err, const char *detail) {
    if (c->phase >= DKV_NATIVE_ENDED) return;
    c->phase = DKV_NATIVE_ENDED;
    if (!c->closes) { /* otherwise the reason is known */
        c->err = err;
        snprintf(c->detail, sizeof c->detail, "%s", detail);
    }
    close_socket(c);
    drop_frames(c);
    dkv_native_activate(c);
}

/* Everything is sent. The socket stays open until the client closes its end: the one that closes
 * first keeps its port occupied for a minute, which must not be the port of the node. */
static void conclude(connection *c) {
    if (c->phase >= DKV_NATIVE_ENDED) return;
    c->phase = DKV_NATIVE_ENDED;
    dkv_native_activate(c);
}

size_t dkv_native_write_end(uint8_t *to, int err, const char *detail) {
    size_t len = strnlen(detail, DKV_NATIVE_DETAIL_MAX - 1);
    dkv_put_le32(to, (uint32_t)err);
    memcpy(to + 4, detail, len);
    return 4 + len;
}

void dkv_native_finish(connection *c, int err, const char *detail) {
    uint8_t content[DKV_NATIVE_END_MAX];
    if (c->closes || c->phase >= DKV_NATIVE_ENDED) return;
    size_t len = dkv_native_write_end(content, err, detail);
    c->err = err;
    snprintf(c->detail, sizeof c->detail, "%s", detail);
    c->closes = true;
    if (dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_END, (dkv_slice){content, len})) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return;
    }
    dkv_native_send(c);
}

/* ---- sending -------------------------------------------------------------------------------- */

static frame *add_frame(connection *c, uint8_t head_len, uint8_t kind) {
    frame *added = c->native->spare_frame ? c->native->spare_frame : malloc(sizeof *added);
    if (!added) return NULL;
    c->native->spare_frame = NULL;
    *added = (frame){.head_len = head_len, .kind = kind};
    c->backlog += head_len;
    if (c->last) {
        c->last->next = added;
    } else {
        c->first = added;
    }
    c->last = added;
    return added;
}

static int append(connection *c, frame *to, dkv_slice content) {
    if (!to->bytes.cap) {
        to->bytes = c->native->spare_out;
        c->native->spare_out = (dkv_buf){0};
    }
    int err = dkv_buf_append(&to->bytes, content);
    if (!err) c->backlog += content.len;
    return err;
}

int dkv_native_queue(connection *c, uint8_t head_len, uint8_t kind, dkv_slice content) {
    frame *added = add_frame(c, head_len, kind);
    return added ? append(c, added, content) : DKV_ERR_NO_MEMORY;
}

/* The frame's bytes that are not sent yet, as one or two parts. Returns how many. */
static int parts_of(frame *f, struct iovec parts[2]) {
    int n = 0;
    size_t from = f->sent > f->head_len ? f->sent - f->head_len : 0;
    if (f->sent < f->head_len) {
        dkv_put_le32(f->head, (uint32_t)f->bytes.len | (uint32_t)f->kind << 24);
        parts[n++] = (struct iovec){f->head + f->sent, f->head_len - f->sent};
    }
    if (from < f->bytes.len) {
        parts[n++] = (struct iovec){f->bytes.data + from, f->bytes.len - from};
    }
    return n;
}

/* Removes sent bytes from the front of the queue. */
static void take_sent(connection *c, size_t n) {
    c->backlog -= n;
    while (c->first) {
        frame *f = c->first;
        size_t left = f->head_len + f->bytes.len - f->sent;
        if (n < left) {
            f->sent += n;
            return;
        }
        n -= left;
        c->first = f->next;
        if (!c->first) c->last = NULL;
        dkv_socket_leave(&f->bytes, KEEP_BYTES, &c->native->spare_out);
        free(c->native->spare_frame);
        c->native->spare_frame = f;
    }
}

/* The socket has failed. If a server closes the connection before its welcome, it does not speak
 * this protocol. */
static void fail_socket(connection *c, int error) {
    bool is_closed = error == ECONNRESET || error == EPIPE;
    const char *detail = "the connection failed";
    if (is_closed) detail = "connection closed";
    if (error == ECONNREFUSED) detail = DKV_RPC_REFUSED;
    if (error == ETIMEDOUT) detail = "no answer in time";
    if (error == EHOSTUNREACH) detail = "no route to this host";
    if (error == ENETUNREACH) detail = "the network is unreachable";
    bool is_foreign = c->is_client && is_closed && c->phase < DKV_NATIVE_OPEN;
    dkv_native_end(c, is_foreign ? DKV_ERR_PROTOCOL : DKV_ERR_UNAVAILABLE,
                   is_foreign ? DKV_NATIVE_FOREIGN : detail);
}

/* The node may have said why it has closed the connection, so the client first reads the rest. */
static void fail_sending(connection *c, int error) {
    if (c->is_client && !c->socket.has_hung_up && (error == ECONNRESET || error == EPIPE)) {
        c->socket.is_blocked = c->socket.is_readable = c->socket.has_hung_up = true;
        dkv_native_activate(c);
    } else {
        fail_socket(c, error);
    }
}

static ssize_t send_parts(connection *c) {
    struct iovec parts[2 * FRAMES_AT_ONCE];
    struct msghdr message = {.msg_iov = parts};
    frame *f = c->first;
    for (int i = 0; f && i < FRAMES_AT_ONCE; i++, f = f->next) {
        message.msg_iovlen += (size_t)parts_of(f, parts + message.msg_iovlen);
    }
    return sendmsg(c->socket.fd, &message, MSG_NOSIGNAL);
}

/* Copies as many frames as possible into one piece, and sends that. TLS must be given the same
 * bytes again if it cannot send them now, so their frames count as begun. */
static ssize_t send_copy(connection *c) {
    uint8_t bytes[ENCRYPTED_AT_ONCE];
    size_t len = 0;
    for (frame *f = c->first; f && len < sizeof bytes; f = f->next) {
        struct iovec parts[2];
        int n = parts_of(f, parts);
        f->is_begun = c->socket.tls != NULL;
        for (int i = 0; i < n; i++) {
            size_t left = sizeof bytes - len;
            size_t used = parts[i].iov_len < left ? parts[i].iov_len : left;
            memcpy(bytes + len, parts[i].iov_base, used);
            len += used;
        }
    }
    if (c->socket.tls) return c->native->tls->send(c->socket.tls, bytes, len);
    return send(c->socket.fd, bytes, len, MSG_NOSIGNAL);
}

void dkv_native_send(connection *c) {
    if (c->is_cut) return;
    while (c->first && !c->socket.is_blocked && !c->is_securing && c->socket.fd >= 0) {
        ssize_t n = c->socket.tls || c->backlog <= COPIED_MAX ? send_copy(c) : send_parts(c);
        if (n >= 0) {
            take_sent(c, (size_t)n);
        } else if (errno == EAGAIN) {
            c->socket.is_blocked = true;
        } else if (errno != EINTR) {
            fail_sending(c, errno);
        }
    }
    if (!c->first && c->closes) conclude(c);
}

/* ---- receiving ------------------------------------------------------------------------------ */

/* The client has sent its last request, or the node has gone. */
static void handle_finish(connection *c) {
    if (c->is_client && c->phase < DKV_NATIVE_OPEN) {
        dkv_native_end(c, DKV_ERR_PROTOCOL, DKV_NATIVE_FOREIGN);
    } else if (c->phase == DKV_NATIVE_OPEN && c->events && c->events->finished) {
        c->events->finished(c->user, stream_of(c));
    } else if (!c->closes) {
        dkv_native_end(c, c->is_client ? DKV_ERR_UNAVAILABLE : DKV_ERR_CANCELLED,
                       "connection closed");
    }
}

static void receive(connection *c) {
    int error = dkv_socket_receive(&c->socket, c->native->tls, RECEIVE_BYTES, &c->native->spare_in);
    if (error == ENOMEM) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
    } else if (error) {
        fail_socket(c, error);
    }
}

/* The node has ended the stream, and says why. */
static void handle_end(connection *c, dkv_slice content) {
    char detail[DKV_NATIVE_DETAIL_MAX];
    if (!c->is_client || content.len < 4) {
        dkv_native_end(c, DKV_ERR_PROTOCOL, "the peer sent an invalid message");
        return;
    }
    int32_t err = (int32_t)dkv_le32(content.data);
    if (!err && c->calls_again) return; /* only the call has ended */
    snprintf(detail, sizeof detail, "%.*s", (int)(content.len - 4), (const char *)content.data + 4);
    dkv_native_end(c, err > 0 ? DKV_ERR_PROTOCOL : err, detail);
}

/* Handles the frame at the front of `bytes`. Returns its length, or 0 if it is not complete. */
static size_t read_frame(connection *c, dkv_slice bytes) {
    c->socket.needed = DKV_NATIVE_HEAD;
    if (bytes.len < DKV_NATIVE_HEAD) return 0;
    uint32_t head = dkv_le32(bytes.data), len = head & 0xFFFFFF;
    if (len > DKV_RPC_MESSAGE_MAX || head >> 24 > DKV_NATIVE_END) {
        dkv_native_end(c, DKV_ERR_PROTOCOL, "the peer sent an invalid message");
        return 0;
    }
    c->socket.needed = DKV_NATIVE_HEAD + len;
    if (bytes.len < c->socket.needed) return 0;
    dkv_slice content = {bytes.data + DKV_NATIVE_HEAD, len};
    if (head >> 24 == DKV_NATIVE_END) {
        handle_end(c, content);
    } else {
        c->held_len = len;
        c->events->message(c->user, stream_of(c), content);
    }
    c->socket.needed = 0;
    return DKV_NATIVE_HEAD + len;
}

/* Time alone would let a busy node take only a few short messages in each round, and fall behind
 * for good. */
static bool is_turn_over(const dkv_native *native) {
    return native->turn_bytes >= TURN_BYTES && dkv_monotonic_ns() >= native->turn_ends_ns;
}

static void read_all(connection *c) {
    c->is_delayed = false;
    while (c->socket.in_at < c->socket.in.len && !c->paused && !c->closes &&
           c->phase < DKV_NATIVE_ENDED) {
        dkv_slice left = dkv_socket_left(&c->socket);
        if (left.len < c->socket.needed) break;
        size_t used = c->phase == DKV_NATIVE_OPEN ? read_frame(c, left) : c->greet(c, left);
        if (!used) break;
        c->socket.in_at += used;
        c->native->turn_bytes += used;
        c->is_delayed = c->socket.in_at < c->socket.in.len && is_turn_over(c->native);
        if (c->is_delayed) break;
    }
    if (c->closes)
        c->socket.in_at = c->socket.in.len; /* whatever the peer still sends is ignored */
    dkv_socket_release(&c->socket, KEEP_BYTES, &c->native->spare_in);
}

/* ---- rounds --------------------------------------------------------------------------------- */

static void bury_later(connection *c) {
    dkv_native *native = c->native;
    if (c->leave) c->leave(c);
    if (c->next) c->next->prev = c->prev;
    if (c->prev) {
        c->prev->next = c->next;
    } else {
        native->connections = c->next;
    }
    native->n_connections--;
    native->memory -= c->memory;
    drop_frames(c); /* queued after the end */
    dkv_buf_free(&c->socket.in);
    if (c->socket.tls) native->tls->del(c->socket.tls);
    c->socket.tls = NULL;
    c->phase = DKV_NATIVE_DEAD;
    c->next_active = native->dead;
    native->dead = c;
}

static void linger(connection *c) {
    c->phase = DKV_NATIVE_LINGERING;
    c->native->memory -= c->memory;
    c->memory = 0;
    dkv_buf_free(&c->socket.in);
    c->is_delayed = c->paused = false; /* no frames are left */
    c->socket.is_readable = true;      /* the client may have closed already */
    dkv_native_activate(c);
}

/* Ignores what the client still sends. */
static void await_close(connection *c) {
    char ignored[4096];
    ssize_t n = c->socket.fd >= 0 && c->socket.is_readable
                    ? recv(c->socket.fd, ignored, sizeof ignored, 0)
                    : 1;
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) close_socket(c);
    if (n < 0) c->socket.is_readable = false;
}

/* A client: goes on with the handshake of TLS. Returns true when the connection can be used. */
static bool secure(connection *c) {
    const dkv_tls_functions *tls = c->native->tls;
    char why[DKV_DETAIL_MAX];
    if (!c->is_securing) return true;
    if (c->socket.is_blocked && !c->socket.has_hung_up)
        return false; /* the socket is not connected yet */
    int error = 0;
    socklen_t len = sizeof error;
    getsockopt(c->socket.fd, SOL_SOCKET, SO_ERROR, &error, &len);
    dkv_tls_progress progress = error ? DKV_TLS_FAILED : tls->greet(c->socket.tls);
    c->socket.is_readable = false;
    if (progress == DKV_TLS_WAITS) return false;
    if (progress == DKV_TLS_UNENCRYPTED && c->move && c->move(c)) return false;
    if (progress != DKV_TLS_DONE) {
        fail_socket(c, error ? error : ECONNRESET);
        return false;
    }
    int err = tls->check_server(c->socket.tls, why);
    if (err) dkv_native_end(c, err, why);
    c->socket.is_readable = true; /* the welcome may be in OpenSSL's buffer already */
    c->is_securing = false;
    return !err;
}

static void handle(connection *c) {
    if (c->phase < DKV_NATIVE_ENDED && c->socket.fd >= 0 && secure(c)) {
        dkv_native_send(c);
        read_all(c);
        if (c->socket.is_readable && !c->is_delayed && !c->paused && c->phase < DKV_NATIVE_ENDED) {
            receive(c);
            read_all(c);
        }
        if (c->socket.is_finished && !c->is_delayed && !c->paused && c->phase < DKV_NATIVE_ENDED) {
            c->socket.is_finished = false;
            handle_finish(c);
        }
        if (c->phase < DKV_NATIVE_ENDED) account(c);
    }
}

/* The stream has ended. */
static void leave(connection *c) {
    if (c->events) c->events->closed(c->user, stream_of(c), c->err, c->detail);
    c->events = NULL;
    if (c->socket.fd >= 0) {
        linger(c);
    } else {
        bury_later(c);
    }
}

/* Connections for which this run had no time come first in the next one. */
static void postpone(dkv_native *native, connection *first, connection *last) {
    if (!native->active) native->last_active = last;
    last->next_active = native->active;
    native->active = first;
}

bool dkv_native_run(dkv_native *native) {
    connection *next = native->active, *last = native->last_active;
    native->turn_bytes = 0;
    if (next) native->turn_ends_ns = dkv_monotonic_ns() + TURN_NS;
    native->active = NULL;
    while (next) {
        connection *c = next;
        next = c->next_active;
        if (c->phase == DKV_NATIVE_LINGERING) await_close(c);
        handle(c);
        c->is_active = false;
        if (c->phase == DKV_NATIVE_ENDED) {
            leave(c);
        } else if (c->phase == DKV_NATIVE_LINGERING && c->socket.fd < 0) {
            bury_later(c);
        } else if (c->socket.fd >= 0 && (c->socket.is_readable || c->is_delayed) && !c->paused) {
            dkv_native_activate(c);
        }
        if (next && is_turn_over(native)) {
            postpone(native, next, last);
            break;
        }
    }
    return native->active;
}

void dkv_native_bury(dkv_native *native) {
    while (native->dead) {
        connection *c = native->dead;
        native->dead = c->next_active;
        free(c);
    }
}

void dkv_native_close(dkv_native *native) {
    while (native->connections) {
        for (connection *c = native->connections; c; c = c->next) {
            dkv_native_end(c, DKV_ERR_CANCELLED, dkv_err_sentence(DKV_ERR_CANCELLED));
            close_socket(c);
            dkv_native_activate(c);
        }
        dkv_native_run(native);
    }
    dkv_native_bury(native);
    dkv_buf_free(&native->spare_in);
    dkv_buf_free(&native->spare_out);
    free(native->spare_frame);
    native->spare_frame = NULL;
}

/* ---- streams -------------------------------------------------------------------------------- */

static int may_queue(const connection *c, size_t len) {
    if (len > DKV_RPC_MESSAGE_MAX) return DKV_ERR_INVALID;
    if (c->closes || c->phase >= DKV_NATIVE_ENDED) return DKV_ERR_UNAVAILABLE;
    if (c->backlog + len > DKV_RPC_BACKLOG_MAX) return DKV_ERR_BUSY;
    return DKV_OK;
}

static bool fits_last_frame(const connection *c, size_t len) {
    const frame *last = c->last;
    bool is_begun = last && (last->sent || last->is_begun);
    return last && last->head_len && !is_begun && !c->events->separate_messages &&
           last->bytes.len + len <= DKV_RPC_BATCH_MAX;
}

static int stream_send(dkv_rpc_stream *stream, dkv_slice item) {
    connection *c = connection_of(stream);
    int err = may_queue(c, item.len);
    if (err || item.len == 0) return err;
    if (fits_last_frame(c, item.len)) return append(c, c->last, item);
    return dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_MESSAGE, item);
}

static int stream_send_buf(dkv_rpc_stream *stream, dkv_buf *item) {
    connection *c = connection_of(stream);
    int err = may_queue(c, item->len);
    if (err) return err;
    if (item->len == 0 || fits_last_frame(c, item->len)) {
        err = stream_send(stream, dkv_buf_slice(item));
        if (!err) dkv_buf_free(item);
        return err;
    }
    frame *added = add_frame(c, DKV_NATIVE_HEAD, DKV_NATIVE_MESSAGE);
    if (!added) return DKV_ERR_NO_MEMORY;
    added->bytes = *item;
    c->backlog += item->len;
    *item = (dkv_buf){0};
    return DKV_OK;
}

static void stream_flush(dkv_rpc_stream *stream) {
    connection *c = connection_of(stream);
    dkv_native_send(c);
    if (c->first && c->phase < DKV_NATIVE_ENDED) account(c);
}

static bool stream_awaits_peer(const dkv_rpc_stream *stream) {
    (void)stream;
    return false;
}

static size_t stream_backlog(const dkv_rpc_stream *stream) {
    return connection_of(stream)->backlog;
}

static void stream_pause(dkv_rpc_stream *stream, bool paused) {
    connection *c = connection_of(stream);
    if (c->paused && !paused) dkv_native_activate(c);
    c->paused = paused;
}

/* Tells the client the reason, unless it has received only a part of a frame. */
static void stream_fail(dkv_rpc_stream *stream, int err, const char *detail) {
    connection *c = connection_of(stream);
    bool is_clean = !c->first || (!c->first->sent && !c->first->is_begun);
    bool is_welcomed = !c->first || c->first->head_len;
    if (!c->is_client && is_clean && c->phase == DKV_NATIVE_OPEN && err != DKV_ERR_CANCELLED) {
        if (is_welcomed) drop_frames(c);
        dkv_native_finish(c, err, detail);
    }
    dkv_native_end(c, err, detail);
    close_socket(c);
}

static void stream_finish(dkv_rpc_stream *stream) {
    dkv_native_finish(connection_of(stream), DKV_OK, "");
}

static void stream_set_user(dkv_rpc_stream *stream, void *user) {
    connection_of(stream)->user = user;
}

static const dkv_caller *stream_caller(const dkv_rpc_stream *stream) {
    return &connection_of(stream)->caller;
}

static const dkv_rpc_stream_kind native_stream = {
    .send = stream_send,
    .send_buf = stream_send_buf,
    .flush = stream_flush,
    .flush_and_receive = stream_flush,
    .awaits_peer = stream_awaits_peer,
    .backlog = stream_backlog,
    .pause = stream_pause,
    .fail = stream_fail,
    .finish = stream_finish,
    .set_user = stream_set_user,
    .caller = stream_caller,
};

connection *dkv_native_connection_new(dkv_native *native, dkv_native_phase phase) {
    connection *c = calloc(1, sizeof *c);
    if (!c) return NULL;
    c->kind = &native_stream;
    c->native = native;
    c->socket.fd = -1;
    c->phase = phase;
    c->next = native->connections;
    if (c->next) c->next->prev = c;
    native->connections = c;
    native->n_connections++;
    return c;
}
