/* The node's end of dkv's own protocol: reads the hello, and answers unary calls. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "rpc/native_internal.h"

/* A unary call that is unanswered. */
typedef struct dkv_native_call {
    const dkv_rpc_call_kind *kind; /* first, see kinds.h */
    dkv_native_connection *c;      /* NULL: the client has gone */
    dkv_caller caller;
} native_call;

/* ---- unary calls ---- */

/* Ends a call that has succeeded, but not its connection. */
static int end_call(dkv_native_connection *c, dkv_slice reply) {
    uint8_t end[DKV_NATIVE_END_MAX];
    size_t len = dkv_native_write_end(end, DKV_OK, "");
    int err = dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_MESSAGE, reply);
    if (!err) err = dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_END, (dkv_slice){end, len});
    if (err) return err;
    c->calls_again = true;
    dkv_native_send(c);
    return DKV_OK;
}

static void call_reply(dkv_rpc_call *call, int err, const char *detail, dkv_slice bytes) {
    native_call *self = (native_call *)(void *)call;
    dkv_native_connection *c = self->c;
    free(self);
    if (!c) return;
    c->call = NULL;
    if (!err) err = end_call(c, bytes);
    if (err) dkv_native_finish(c, err, detail ? detail : "");
}

static const dkv_caller *call_caller(const dkv_rpc_call *call) {
    return &((const native_call *)(const void *)call)->caller;
}

static bool call_is_awaited(dkv_rpc_call *call) {
    return ((const native_call *)(void *)call)->c != NULL;
}

static const dkv_rpc_call_kind native_call_kind = {call_reply, call_caller, call_is_awaited};

/* The request of a unary call has arrived. */
static void on_request(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    dkv_native_connection *c = user;
    (void)stream;
    bool is_early = c->call || c->backlog > DKV_NATIVE_HEAD + DKV_NATIVE_END_MAX;
    bool is_short = c->calls_again && bytes.len < 4;
    native_call *call = is_early || is_short ? NULL : calloc(1, sizeof *call);
    if (!call) {
        dkv_native_end(c, DKV_ERR_PROTOCOL, "a unary call has one request");
        return;
    }
    if (c->calls_again) {
        c->timeout_ms = dkv_le32(bytes.data);
        bytes = (dkv_slice){bytes.data + 4, bytes.len - 4};
    }
    call->kind = &native_call_kind;
    call->c = c;
    call->caller = c->caller;
    c->call = call;
    c->method->unary(c->native->user, (dkv_rpc_call *)(void *)call, bytes, c->timeout_ms);
}

static void on_call_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    dkv_native_connection *c = user;
    (void)stream;
    (void)err;
    (void)detail;
    if (c->call) c->call->c = NULL;
    c->call = NULL;
}

static const dkv_rpc_stream_events call_events = {.message = on_request, .closed = on_call_closed};

/* ---- the hello ---- */

/* Returns false if the login is malformed. */
static bool read_login(dkv_slice login, dkv_native_hello *out) {
    if (!login.len) return true;
    const uint8_t *end = memchr(login.data, 0, login.len);
    if (!end) return false;
    out->name = (dkv_slice){login.data, (size_t)(end - login.data)};
    out->password = (dkv_slice){end + 1, login.len - out->name.len - 1};
    return true;
}

/* Another version is refused like another protocol: the client then tries gRPC. */
bool dkv_native_read_hello(dkv_slice received, dkv_native_hello *out) {
    static const uint8_t expected[] = {DKV_NATIVE_BEGIN};
    const uint8_t *at = received.data;
    size_t known = received.len < sizeof expected ? received.len : sizeof expected;
    *out = (dkv_native_hello){.len = DKV_NATIVE_HELLO};
    if (memcmp(at, expected, known) != 0) return false;
    if (received.len < out->len) return true;
    size_t path_len = at[5], login_len = dkv_le16(at + 6);
    if (login_len > DKV_NATIVE_LOGIN_MAX) return false;
    out->len += path_len + login_len;
    if (received.len < out->len) return true;
    out->timeout_ms = dkv_le32(at + 8);
    out->path = (dkv_slice){at + DKV_NATIVE_HELLO, path_len};
    return read_login((dkv_slice){at + DKV_NATIVE_HELLO + path_len, login_len}, out);
}

static void begin(dkv_native_connection *c) {
    if (c->method->unary) {
        c->events = &call_events;
        c->user = c;
    } else {
        c->events = c->method->events;
        c->user = c->method->accept(c->native->user, (dkv_rpc_stream *)(void *)c);
    }
}

int dkv_native_accept(dkv_native *native, const dkv_native_client *client) {
    dkv_native_connection *c = dkv_native_connection_new(native, DKV_NATIVE_OPEN);
    if (!c) return DKV_ERR_NO_MEMORY;
    const uint8_t welcome[DKV_NATIVE_WELCOME] = {DKV_NATIVE_BEGIN, client->method->unary != NULL};
    struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
                                .data.u64 = dkv_native_tag(c)};
    if (dkv_native_queue(c, 0, 0, (dkv_slice){welcome, sizeof welcome}) ||
        epoll_ctl(native->epoll, EPOLL_CTL_MOD, client->socket.fd, &event)) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return DKV_ERR_NO_MEMORY;
    }
    c->socket = client->socket;
    c->caller = client->caller;
    c->method = client->method;
    c->timeout_ms = client->timeout_ms;
    begin(c);
    dkv_native_activate(c);
    return DKV_OK;
}

int dkv_native_put_refusal(dkv_buf *to, int err, const char *why) {
    uint8_t bytes[DKV_NATIVE_WELCOME + DKV_NATIVE_HEAD + DKV_NATIVE_END_MAX] = {DKV_NATIVE_BEGIN};
    uint8_t *frame = bytes + DKV_NATIVE_WELCOME;
    size_t len = dkv_native_write_end(frame + DKV_NATIVE_HEAD, err, why);
    dkv_put_le32(frame, (uint32_t)len | (uint32_t)DKV_NATIVE_END << 24);
    return dkv_buf_append(to, (dkv_slice){bytes, DKV_NATIVE_WELCOME + DKV_NATIVE_HEAD + len});
}
