/* The server side. gRPC assigns each new call to a slot that waits for its method, and the server
 * replaces that slot at once. The call becomes a stream (stream.c), a unary call that waits for its
 * request and then for its answer, or, for an unknown path, an UNIMPLEMENTED reply.
 *
 * `refs` counts everything that must end before the server can be freed: slots, attached calls,
 * streams and, once the server is closing, gRPC's shutdown notice. A unary call that is unanswered
 * when the server closes is detached; answering it later only frees the call. */
#include <assert.h>
#include <grpc/byte_buffer.h>
#include <grpc/slice.h>
#include <grpc/support/time.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "model/request.h"
#include "rpc/internal.h"
#include "rpc/kinds.h"

#define UNARY_SLOTS 64   /* per method: calls that may arrive between two polls without queueing */
#define STREAM_SLOTS 4   /* per method; streams are opened rarely */
#define UNKNOWN_SLOTS 2  /* for all other paths */
#define CALLS_MAX 12288u /* unanswered unary calls; more are BUSY */
#define STREAMS_MAX 16384u /* when another one is opened, the longest idle one ends */
#define HEADERS_MAX 8192u  /* bytes of one call's headers; a client may ignore gRPC's own limit */
#define CALL_BYTES 4096u   /* of gRPC's memory for a call, beside headers and messages; roughly */

static const char closing_text[] = "the server is shutting down";

typedef struct method_entry {
    const dkv_rpc_method *method;
    void *handle; /* gRPC's handle for the method */
} method_entry;

struct dkv_rpc_server {
    dkv_rpc_stream_host host;
    dkv_rpc_loop *loop;
    grpc_server *server;
    dkv_rpc_listener *listener;
    dkv_rpc_fd_handler *tls; /* NULL: connections are not encrypted */
    dkv_logins *logins;      /* NULL: there are no users; every client may do everything */
    void *user;
    void (*refused)(void *user, const dkv_caller *caller, const char *why); /* may be NULL */
    method_entry *methods;
    size_t n_methods;
    size_t n_streams;
    uint64_t n_overloaded;  /* calls beyond CALLS_MAX */
    dkv_rpc_link calls;     /* unanswered unary calls whose request has arrived */
    dkv_rpc_link receiving; /* unary calls whose request has not arrived, oldest first */
    size_t n_calls;         /* in both lists, or waiting after a pause */
    size_t refs;
    bool closing;
    dkv_rpc_tag shut_down;
};

/* A slot; once a call has arrived, that unary call. */
struct dkv_rpc_call {
    const dkv_rpc_call_kind *kind; /* first, see kinds.h */
    dkv_rpc_link link; /* in server->receiving, then in server->calls while unanswered */
    dkv_rpc_waiter waiter;
    dkv_rpc_unread unread;
    dkv_rpc_tag tag;
    dkv_rpc_server *server;    /* NULL: detached */
    const method_entry *entry; /* NULL: a slot for unknown paths */
    dkv_caller caller;
    dkv_login login; /* while the caller's password is checked */
    grpc_call *call;
    grpc_metadata_array metadata;
    size_t headers_len;
    grpc_call_details details; /* unknown paths only */
    gpr_timespec deadline;
    grpc_byte_buffer *request;
    grpc_byte_buffer *reply;
    int cancelled;
    dkv_rpc_tag closed; /* see dkv_rpc_call_is_awaited */
    enum { UNWATCHED, WATCHED, CLOSED } watch;
    bool is_over;      /* it is freed as soon as it is no longer WATCHED */
    bool sent_headers; /* after a pause, the initial metadata is sent before the reply */
};

static void post_slot(dkv_rpc_server *server, const method_entry *entry);

static void server_release(dkv_rpc_server *server) {
    assert(server->refs > 0);
    if (--server->refs > 0) return;
    grpc_server_destroy(server->server);
    server->loop->live--;
    free(server->methods);
    free(server);
}

static void stream_gone(dkv_rpc_stream_host *host) {
    dkv_rpc_server *server = DKV_RPC_OWNER(host, dkv_rpc_server, host);
    server->n_streams--;
    server_release(server);
}

/* ---- unary calls ---- */

static void call_del(dkv_rpc_call *call) {
    call->is_over = true;
    if (call->watch == WATCHED) return;
    if (call->call) grpc_call_unref(call->call);
    grpc_byte_buffer_destroy(call->request);
    grpc_byte_buffer_destroy(call->reply);
    grpc_metadata_array_destroy(&call->metadata);
    grpc_call_details_destroy(&call->details);
    if (call->server) server_release(call->server);
    free(call);
}

static void give_up_reply(dkv_rpc_unread *unread) {
    dkv_rpc_call *call = DKV_RPC_OWNER(unread, dkv_rpc_call, unread);
    grpc_call_cancel_with_status(call->call, GRPC_STATUS_RESOURCE_EXHAUSTED, DKV_RPC_UNREAD_TEXT,
                                 NULL);
}

static void on_replied(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    dkv_rpc_call *call = DKV_RPC_OWNER(tag, dkv_rpc_call, tag);
    dkv_rpc_unread_set(&call->server->host.unread, &call->unread, 0);
    call_del(call);
}

static grpc_op close_op(dkv_rpc_call *call) {
    return (grpc_op){.op = GRPC_OP_RECV_CLOSE_ON_SERVER,
                     .data.recv_close_on_server.cancelled = &call->cancelled};
}

/* Answers a call with a single batch: initial metadata, message and status. */
static void start_reply(dkv_rpc_call *call, int status, const char *detail, dkv_slice trailer) {
    grpc_slice text = grpc_slice_from_copied_string(detail);
    grpc_metadata error = {.key = grpc_slice_from_static_string(DKV_RPC_ERROR_TRAILER)};
    error.value = grpc_slice_from_copied_buffer((const char *)trailer.data, trailer.len);
    grpc_op ops[4] = {
        {.op = GRPC_OP_SEND_INITIAL_METADATA},
        {.op = GRPC_OP_SEND_STATUS_FROM_SERVER,
         .data.send_status_from_server = {.trailing_metadata_count = trailer.len > 0,
                                          .trailing_metadata = &error,
                                          .status = (grpc_status_code)status,
                                          .status_details = &text}},
    };
    size_t first = call->sent_headers ? 1 : 0, end = 2;
    if (call->watch == UNWATCHED) ops[end++] = close_op(call);
    if (call->reply) {
        ops[end++] =
            (grpc_op){.op = GRPC_OP_SEND_MESSAGE, .data.send_message.send_message = call->reply};
    }
    call->tag.complete = on_replied;
    call->unread.give_up = give_up_reply;
    size_t reply_len = call->reply ? grpc_byte_buffer_length(call->reply) : 0;
    dkv_rpc_unread_set(&call->server->host.unread, &call->unread,
                       reply_len + call->headers_len + CALL_BYTES);
    dkv_rpc_start(call->call, ops + first, end - first, &call->tag);
    grpc_slice_unref(error.value);
    grpc_slice_unref(text);
}

static void grpc_call_reply(dkv_rpc_call *call, int err, const char *detail, dkv_slice bytes) {
    if (!call->server) {
        call_del(call);
        return;
    }
    dkv_rpc_list_remove(&call->link);
    call->server->n_calls--;
    dkv_slice trailer = {0};
    if (!err) {
        call->reply = dkv_rpc_message_copy(bytes);
    } else if (bytes.len <= DKV_RPC_TRAILER_MAX) {
        trailer = bytes;
    }
    char text[DKV_RPC_DETAIL_MAX];
    snprintf(text, sizeof text, "%s", detail ? detail : "");
    start_reply(call, dkv_rpc_status_of(err), text, trailer);
}

static const dkv_caller *grpc_call_caller(const dkv_rpc_call *call) {
    return &call->caller;
}

static void on_closed(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    dkv_rpc_call *call = DKV_RPC_OWNER(tag, dkv_rpc_call, closed);
    call->watch = CLOSED;
    if (call->is_over) call_del(call);
}

/* Watching costs a batch, so it begins only when somebody asks. */
static bool grpc_call_is_awaited(dkv_rpc_call *call) {
    if (call->watch == UNWATCHED && call->server) {
        grpc_op op = close_op(call);
        call->watch = WATCHED;
        call->closed.complete = on_closed;
        dkv_rpc_start(call->call, &op, 1, &call->closed);
    }
    return call->watch == WATCHED;
}

static const dkv_rpc_call_kind grpc_call_kind = {grpc_call_reply, grpc_call_caller,
                                                 grpc_call_is_awaited};

static uint32_t ms_left(gpr_timespec deadline) {
    if (gpr_time_cmp(deadline, gpr_inf_future(deadline.clock_type)) == 0) return DKV_RPC_NO_TIMEOUT;
    gpr_timespec left = gpr_time_sub(deadline, gpr_now(deadline.clock_type));
    int32_t ms = gpr_time_to_millis(left);
    return ms > 0 ? (uint32_t)ms : 0;
}

/* The request has arrived. */
static void serve_unary(dkv_rpc_call *call) {
    dkv_rpc_server *server = call->server;
    dkv_rpc_list_add(&server->calls, &call->link);
    dkv_slice request = {0};
    char why[DKV_RPC_DETAIL_MAX] = "the call has no request message";
    int err = call->request ? dkv_rpc_message_view(server->loop, call->request, &request, why)
                            : DKV_ERR_PROTOCOL;
    if (err) {
        dkv_rpc_call_reply(call, err, why, (dkv_slice){0});
        return;
    }
    uint32_t timeout_ms = ms_left(call->deadline);
    if (timeout_ms == 0 && call->entry->method->writes) {
        dkv_rpc_call_reply(call, DKV_ERR_DEADLINE, "the deadline has passed; nothing was written",
                           (dkv_slice){0});
        return;
    }
    /* The handler may answer before it returns, which frees the call. The request must stay valid
     * until then. */
    grpc_byte_buffer *message = call->request;
    call->request = NULL;
    call->entry->method->unary(server->user, call, request, timeout_ms);
    grpc_byte_buffer_destroy(message);
}

static void refuse(dkv_rpc_call *call, int status, const char *detail) {
    start_reply(call, status, detail, (dkv_slice){0});
}

static void cancel_at_end(dkv_rpc_call *call) {
    grpc_call_cancel_with_status(call->call, GRPC_STATUS_UNAVAILABLE, closing_text, NULL);
    call_del(call);
}

static void on_request(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_call *call = DKV_RPC_OWNER(tag, dkv_rpc_call, tag);
    dkv_rpc_list_remove(&call->link);
    if (call->server->closing) {
        call->server->n_calls--;
        cancel_at_end(call);
    } else if (!ok && call->sent_headers) {
        dkv_rpc_call_reply(call, DKV_ERR_CANCELLED, "the call was cancelled", (dkv_slice){0});
    } else {
        serve_unary(call);
    }
}

/* Makes room for a new call, if it can: most clients send the request with the call. */
static bool cancel_oldest_without_request(dkv_rpc_server *server) {
    if (server->receiving.next == &server->receiving) return false;
    dkv_rpc_call *oldest = DKV_RPC_OWNER(server->receiving.next, dkv_rpc_call, link);
    dkv_rpc_list_remove(&oldest->link);
    grpc_call_cancel_with_status(oldest->call, GRPC_STATUS_RESOURCE_EXHAUSTED,
                                 "the request did not arrive in time", NULL);
    return true;
}

static void start_receiving(dkv_rpc_call *call) {
    dkv_rpc_list_add(&call->server->receiving, &call->link);
    call->tag.complete = on_request;
    grpc_op ops[2] = {
        {.op = GRPC_OP_RECV_MESSAGE, .data.recv_message.recv_message = &call->request},
        {.op = GRPC_OP_SEND_INITIAL_METADATA},
    };
    dkv_rpc_start(call->call, ops, call->sent_headers ? 2 : 1, &call->tag);
}

/* gRPC delivers a complete request even if the client has cancelled the call. But gRPC cannot send
 * headers on a cancelled call, so that failure reveals the cancellation. */
static void receive_unless_cancelled(dkv_rpc_waiter *waiter) {
    dkv_rpc_call *call = DKV_RPC_OWNER(waiter, dkv_rpc_call, waiter);
    call->sent_headers = true;
    start_receiving(call);
}

/* gRPC could receive the request before it reports the call. But then the number of calls without a
 * request would have no limit. */
static void receive_request(dkv_rpc_call *call) {
    dkv_rpc_server *server = call->server;
    if (server->n_calls >= CALLS_MAX && !cancel_oldest_without_request(server)) {
        server->n_overloaded++;
        refuse(call, GRPC_STATUS_RESOURCE_EXHAUSTED, "this server has too many unanswered calls");
        return;
    }
    server->n_calls++;
    call->waiter.go_on = receive_unless_cancelled;
    if (call->entry->method->writes && dkv_rpc_pause_holds(&server->loop->pause, &call->waiter)) {
        return;
    }
    start_receiving(call);
}

/* ---- incoming calls ---- */

static size_t headers_len(const grpc_metadata_array *headers) {
    size_t len = 0;
    for (size_t i = 0; i < headers->count; i++) {
        len += GRPC_SLICE_LENGTH(headers->metadata[i].key);
        len += GRPC_SLICE_LENGTH(headers->metadata[i].value);
    }
    return len;
}

static void serve_unknown(dkv_rpc_call *call) {
    char path[DKV_RPC_DETAIL_MAX];
    char text[DKV_RPC_DETAIL_MAX];
    dkv_rpc_detail_copy(path, call->details.method);
    snprintf(text, sizeof text, "unknown method %.200s", path);
    refuse(call, GRPC_STATUS_UNIMPLEMENTED, text);
}

static void serve_stream(dkv_rpc_call *call) {
    dkv_rpc_server *server = call->server;
    const dkv_rpc_method *method = call->entry->method;
    if (server->n_streams >= STREAMS_MAX) {
        dkv_rpc_streams_fail_first(&server->host.streams, DKV_ERR_UNAVAILABLE,
                                   "this server has too many open streams, and this one was idle");
    }
    dkv_rpc_stream *stream;
    int err = dkv_rpc_stream_new(server->loop, &server->host, call->call, method->events, NULL,
                                 &server->host.streams, &stream);
    if (err) {
        refuse(call, dkv_rpc_status_of(err), dkv_err_sentence(err));
        return;
    }
    dkv_rpc_stream_set_caller(stream, &call->caller);
    server->refs++;
    server->n_streams++;
    call->call = NULL;
    call_del(call);
    dkv_rpc_stream_set_user(stream, method->accept(server->user, stream));
}

static void serve(dkv_rpc_call *call) {
    if (!call->entry) {
        serve_unknown(call);
    } else if (call->entry->method->unary) {
        receive_request(call);
    } else {
        serve_stream(call);
    }
}

/* ---- authentication ---- */

static void refuse_caller(dkv_rpc_call *call, const char *why) {
    const dkv_rpc_server *server = call->server;
    if (server->refused) server->refused(server->user, &call->caller, why);
    refuse(call, GRPC_STATUS_UNAUTHENTICATED, why);
}

static void on_logged_in(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    dkv_rpc_call *call = DKV_RPC_OWNER(tag, dkv_rpc_call, tag);
    call->caller.user = call->login.user;
    if (call->server->closing) {
        cancel_at_end(call);
    } else if (call->caller.user) {
        snprintf(call->caller.name, sizeof call->caller.name, "%s", call->caller.user->name);
        serve(call);
    } else {
        refuse_caller(call, DKV_LOGIN_WRONG);
    }
}

/* Runs on another thread. The empty batch completes at once, on the polling thread. */
static void password_checked(dkv_login *login) {
    dkv_rpc_call *call = login->user_data;
    dkv_rpc_start(call->call, NULL, 0, &call->tag);
}

/* Copies a header of the call. False if it is missing or too long. */
static bool copy_header(const dkv_rpc_call *call, const char *name, char *to, size_t size) {
    for (size_t i = 0; i < call->metadata.count; i++) {
        const grpc_metadata *header = &call->metadata.metadata[i];
        if (grpc_slice_str_cmp(header->key, name) != 0) continue;
        size_t len = GRPC_SLICE_LENGTH(header->value);
        if (len >= size) return false;
        memcpy(to, GRPC_SLICE_START_PTR(header->value), len);
        to[len] = 0;
        return true;
    }
    return false;
}

static void log_in(dkv_rpc_call *call, const char *name) {
    char password[DKV_PASSWORD_MAX + 1] = "";
    bool is_known;
    copy_header(call, DKV_RPC_PASSWORD_HEADER, password, sizeof password);
    call->login = (dkv_login){.done = password_checked, .user_data = call};
    call->tag.complete = on_logged_in;
    int err = dkv_logins_check(call->server->logins, call->caller.address, name, password,
                               &call->login, &is_known);
    OPENSSL_cleanse(password, sizeof password);
    if (err) {
        refuse(call, dkv_rpc_status_of(err), DKV_LOGIN_BUSY);
    } else if (is_known) {
        on_logged_in(&call->tag, true);
    }
}

/* Finds out who calls, and serves or refuses the call. */
static void authenticate(dkv_rpc_call *call) {
    const dkv_rpc_server *server = call->server;
    char why[DKV_DETAIL_MAX], name[DKV_NAME_MAX + 1];
    dkv_tls_owner owner;
    dkv_rpc_listener_note_call(server->listener, call->caller.address);
    bool has_login = server->logins && dkv_tls_is_encrypted(call->call) &&
                     copy_header(call, DKV_RPC_USER_HEADER, name, sizeof name);
    if (has_login) {
        log_in(call, name);
        return;
    }
    int err = dkv_tls_check_call(server->loop->tls, call->call, &owner, why);
    if (!err && owner.is_node) dkv_rpc_listener_trust(server->listener, call->caller.address);
    if (!err) err = dkv_logins_recognise(server->logins, &owner, &call->caller, why);
    if (err) {
        refuse_caller(call, why);
    } else {
        serve(call);
    }
}

void dkv_rpc_server_report_refusals(dkv_rpc_server *server,
                                    void (*refused)(void *user, const dkv_caller *caller,
                                                    const char *why)) {
    server->refused = refused;
}

uint64_t dkv_rpc_server_overloaded(dkv_rpc_server *server) {
    return server->n_overloaded + dkv_rpc_listener_turned_away(server->listener);
}

void dkv_rpc_server_set_logins(dkv_rpc_server *server, dkv_logins *logins) {
    assert(server->loop->tls);
    server->logins = logins;
}

/* ---- arrival ---- */

static void on_arrival(dkv_rpc_tag *tag, bool ok) {
    dkv_rpc_call *call = DKV_RPC_OWNER(tag, dkv_rpc_call, tag);
    if (!ok) {
        call_del(call);
        return;
    }
    if (call->server->closing) {
        cancel_at_end(call);
        return;
    }
    post_slot(call->server, call->entry);
    call->headers_len = headers_len(&call->metadata);
    dkv_rpc_peer_copy(call->call, call->caller.address, sizeof call->caller.address);
    if (call->headers_len > HEADERS_MAX) {
        refuse(call, GRPC_STATUS_RESOURCE_EXHAUSTED, "the call has more than 8 KiB of headers");
    } else if (call->server->loop->tls) {
        authenticate(call);
    } else {
        serve(call);
    }
}

/* If there is no memory, the method has one slot less from now on. */
static void post_slot(dkv_rpc_server *server, const method_entry *entry) {
    dkv_rpc_call *call = calloc(1, sizeof *call);
    if (!call) return;
    call->kind = &grpc_call_kind;
    call->tag.complete = on_arrival;
    call->server = server;
    call->entry = entry;
    dkv_rpc_list_init(&call->link);
    grpc_metadata_array_init(&call->metadata);
    grpc_call_details_init(&call->details);
    server->refs++;
    grpc_completion_queue *queue = server->loop->queue;
    grpc_call_error refused;
    if (entry) {
        refused = grpc_server_request_registered_call(server->server, entry->handle, &call->call,
                                                      &call->deadline, &call->metadata, NULL, queue,
                                                      queue, &call->tag);
    } else {
        refused = grpc_server_request_call(server->server, &call->call, &call->details,
                                           &call->metadata, queue, queue, &call->tag);
    }
    assert(refused == GRPC_CALL_OK);
    (void)refused;
}

/* ---- start and end ---- */

static void register_methods(dkv_rpc_server *server, const dkv_rpc_method *methods) {
    for (size_t i = 0; i < server->n_methods; i++) {
        server->methods[i].method = &methods[i];
        server->methods[i].handle = grpc_server_register_method(server->server, methods[i].path,
                                                                NULL, GRPC_SRM_PAYLOAD_NONE, 0);
        assert(server->methods[i].handle); /* NULL: the path is in the table twice */
    }
}

static void post_all_slots(dkv_rpc_server *server) {
    for (size_t i = 0; i < server->n_methods; i++) {
        const method_entry *entry = &server->methods[i];
        int n_slots = entry->method->unary ? UNARY_SLOTS : STREAM_SLOTS;
        for (int k = 0; k < n_slots; k++) post_slot(server, entry);
    }
    for (int k = 0; k < UNKNOWN_SLOTS; k++) post_slot(server, NULL);
}

static void on_shut_down(dkv_rpc_tag *tag, bool ok) {
    (void)ok;
    server_release(DKV_RPC_OWNER(tag, dkv_rpc_server, shut_down));
}

int dkv_rpc_server_new(dkv_rpc_loop *loop, const char *address, size_t memory_max,
                       const dkv_rpc_method *methods, size_t n_methods, void *user,
                       dkv_rpc_server **out, uint16_t *port) {
    int err = DKV_ERR_NO_MEMORY;
    dkv_rpc_server *server = calloc(1, sizeof *server);
    if (!server) goto fail;
    server->methods = calloc(n_methods ? n_methods : 1, sizeof *server->methods);
    if (!server->methods) goto fail_server;
    server->loop = loop;
    server->user = user;
    server->n_methods = n_methods;
    server->refs = 1; /* for gRPC's shutdown notice */
    server->shut_down.complete = on_shut_down;
    dkv_rpc_list_init(&server->host.streams);
    dkv_rpc_list_init(&server->calls);
    dkv_rpc_list_init(&server->receiving);
    dkv_rpc_list_init(&server->host.unread.waiting);
    server->host.unread.listeners = &loop->listeners;
    server->host.stream_gone = stream_gone;
    server->server = dkv_rpc_serve(memory_max ? memory_max : DKV_RPC_MEMORY_MAX, &server->tls);
    grpc_server_register_completion_queue(server->server, loop->queue, NULL);
    register_methods(server, methods);
    err =
        dkv_rpc_listener_new(loop, server->server, &server->tls, address, &server->listener, port);
    if (err) goto fail_grpc;
    if (loop->tls) dkv_rpc_serve_tls(server->server, dkv_tls_server_credentials(loop->tls));
    assert(!loop->tls == !server->tls); /* dkv_tls has checked the certificate */
    grpc_server_start(server->server);
    loop->open++;
    loop->live++;
    post_all_slots(server);
    *out = server;
    return DKV_OK;

fail_grpc:
    grpc_server_destroy(server->server);
    free(server->methods);
fail_server:
    free(server);
fail:
    return err;
}

/* Unanswered calls would keep their connections, and so gRPC's server, alive. */
static void detach_calls(dkv_rpc_server *server) {
    while (server->calls.next != &server->calls) {
        dkv_rpc_call *call = DKV_RPC_OWNER(server->calls.next, dkv_rpc_call, link);
        dkv_rpc_list_remove(&call->link);
        grpc_call_cancel_with_status(call->call, GRPC_STATUS_UNAVAILABLE, closing_text, NULL);
        grpc_call_unref(call->call);
        call->call = NULL;
        call->server = NULL;
        server_release(server);
    }
}

void dkv_rpc_server_divert(dkv_rpc_server *server, uint8_t first, void (*take)(void *user, int fd),
                           void *user) {
    dkv_rpc_listener_divert(server->listener, first, take, user);
}

void dkv_rpc_server_del(dkv_rpc_server *server) {
    if (!server) return;
    assert(!server->closing);
    server->closing = true;
    server->loop->open--;
    dkv_rpc_listener_del(server->listener);
    dkv_rpc_pause_release(&server->loop->pause);
    dkv_rpc_streams_fail(&server->host.streams, DKV_ERR_UNAVAILABLE, closing_text);
    detach_calls(server);
    grpc_server_shutdown_and_notify(server->server, server->loop->queue, &server->shut_down);
    grpc_server_cancel_all_calls(server->server);
}
