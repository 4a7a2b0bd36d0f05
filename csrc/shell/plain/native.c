/* dkv's own protocol on the plain listener (rpc/native.h): sessions, and the unary calls of KV and
 * Admin. The plain thread serves them like the Redis protocol; sessions.c and calls.c do the work.
 *
 * The port for gRPC hands connections over that begin with this protocol. So clients need not know
 * which port they connect to. */
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "plain/plain.h"

#define MEMORY_MAX 134217728u /* bytes of all these connections */

/* Returns NULL if clients may not use the method here: other streams are for nodes, and for tools
 * that speak gRPC. */
static const dkv_rpc_method *find(const dkv_plain *plain, dkv_slice path) {
    for (size_t i = 0; i < plain->n_methods; i++) {
        const dkv_rpc_method *method = &plain->methods[i];
        bool is_served = method->unary || method->events == &dkv_session_events;
        if (is_served && dkv_slice_eq(path, dkv_slice_of(method->path))) return method;
    }
    return NULL;
}

void dkv_plain_serve(dkv_plain *plain, const dkv_rpc_method *methods, size_t n_methods) {
    plain->methods = methods;
    plain->n_methods = n_methods;
    plain->native = (dkv_native){.epoll = plain->epoll,
                                 .tls = &dkv_tls_linked,
                                 .memory_max = MEMORY_MAX,
                                 .user = plain->host};
    plain->host->native = &plain->native;
}

/* The client remains a stranger, if it is one, until it has read the reason and leaves. */
static void refuse(dkv_plain_connection *c, int err, const char *why) {
    c->session.is_broken |= dkv_native_put_refusal(&c->session.out, err, why) != DKV_OK;
    c->session.closes = true;
}

/* Checks the login, if there is one, and otherwise relies on the certificate. Returns false if the
 * client is refused, or if the check of its password must be awaited. */
static bool log_in(dkv_plain_connection *c, const dkv_native_hello *hello) {
    const char *error = c->refusal ? c->refusal : DKV_TLS_NO_CERTIFICATE;
    if (!c->socket.tls) error = "this cluster has users: connect with `tls`";
    bool has_login = hello->name.data && c->plain->host->logins;
    if (!has_login && !c->session.is_stranger) return true;
    if (has_login) {
        switch (dkv_plain_check_login(c, hello->name, hello->password, &error)) {
        case DKV_REDIS_LOGIN_WAITS: c->waits = DKV_PLAIN_AWAITS_ANSWER; return false;
        case DKV_REDIS_ACCEPTED: return true;
        case DKV_REDIS_REFUSED: error = strchr(error, ' ') + 1; break; /* without Redis's code */
        }
    }
    if (!has_login) dkv_plain_log_refusal(c);
    bool is_busy = strcmp(error, DKV_LOGIN_BUSY) == 0;
    refuse(c, is_busy ? DKV_ERR_BUSY : DKV_ERR_UNAUTHENTICATED, error);
    return false;
}

bool dkv_plain_hand_over(dkv_plain_connection *c) {
    dkv_slice received = dkv_socket_left(&c->socket);
    dkv_native_hello hello;
    if (!dkv_native_read_hello(received, &hello)) return false;
    if (received.len < hello.len) {
        c->socket.needed = hello.len;
        return true;
    }
    const dkv_rpc_method *method = find(c->plain, hello.path);
    if (!method) return false;
    if (!log_in(c, &hello)) return true;
    dkv_native_client client = {
        .socket = c->socket, .caller = c->caller, .method = method, .timeout_ms = hello.timeout_ms};
    client.socket.in_at += hello.len;
    client.socket.needed = 0;
    if (dkv_native_accept(&c->plain->native, &client)) return false;
    c->socket = (dkv_socket){.fd = -1};
    c->plain->host->plain_connections--;
    dkv_plain_set_known(c);
    return true;
}
