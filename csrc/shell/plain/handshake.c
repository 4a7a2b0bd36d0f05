/* The beginning of connections to the plain listener, if the node uses TLS.
 *
 * A connection goes through these phases:
 *   handshake   it is in plain->arrived while something is to be done for it
 *   stranger    nobody knows whose it is: it may only log in
 *   known       its certificate or its password is right, so `caller` is set
 *
 * A client that does not speak TLS gets an error and leaves. The plain thread performs the
 * handshakes without the host's lock, a few in each round, so that a crowd delays others little.
 *
 * The operator can turn TLS off on the client port. Then the first byte replaces the handshake, and
 * only a password makes a stranger known. A client that begins with TLS learns the address of the
 * gRPC port, which hands its connections over to this listener, and leaves.
 *
 * Strangers can use little memory, and few of them have connections. The oldest one makes room for
 * a new one, but not within its first second: so a crowd is served in turn. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/err.h"
#include "plain/plain.h"
#include "rpc/gateway.h"

#define GREETED_AT_ONCE 4u
#define STRANGERS_MAX 1024u
#define STRANGER_NS 1000000000LL

typedef dkv_plain_connection connection;

/* ---- handshakes ---- */

void dkv_plain_forgo_tls(dkv_plain *plain, int fd) {
    connection *c = plain->connections;
    if (!c || c->socket.fd != fd) return; /* there was no memory for it */
    dkv_tls_socket_del(c->socket.tls);
    c->socket.tls = NULL;
}

void dkv_plain_arrive(connection *c) {
    if (c->has_arrived) return;
    c->has_arrived = true;
    c->requests++; /* so that it is not freed */
    c->next_arrived = NULL;
    *c->plain->last_arrived = c;
    c->plain->last_arrived = &c->next_arrived;
}

static dkv_tls_progress go_on(connection *c) {
    uint8_t first;
    if (c->socket.fd < 0) return DKV_TLS_FAILED;
    if (c->socket.tls) return dkv_tls_socket_greet(c->socket.tls);
    ssize_t n = recv(c->socket.fd, &first, 1, MSG_PEEK);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) return DKV_TLS_WAITS;
    c->wants_tls = n > 0 && first == DKV_TLS_FIRST_BYTE;
    return n > 0 ? DKV_TLS_DONE : DKV_TLS_FAILED;
}

void dkv_plain_greet(dkv_plain *plain) {
    char why[DKV_DETAIL_MAX];
    connection *c = plain->arrived;
    for (unsigned n = 0; c && n < GREETED_AT_ONCE; n++, c = c->next_arrived) {
        c->progress = go_on(c);
        c->was_greeted = true;
        if (c->progress != DKV_TLS_DONE || !c->socket.tls) continue;
        bool has_shown_one;
        dkv_logins *logins = plain->host->logins;
        c->is_recognised =
            !dkv_tls_socket_recognise(c->socket.tls, logins, &c->caller, &has_shown_one, why);
        if (!c->is_recognised && (has_shown_one || !logins)) c->refusal = strdup(why);
    }
}

/* Answers without TLS. */
static void refuse(connection *c, const char *error) {
    dkv_tls_socket_del(c->socket.tls);
    c->socket.tls = NULL;
    c->session.is_broken |= dkv_buf_append(&c->session.out, dkv_slice_of(error)) != DKV_OK;
    c->session.closes = true;
}

static void send_elsewhere(connection *c) {
    const dkv_node *node = c->plain->host->node;
    char error[sizeof DKV_NATIVE_ELSEWHERE + DKV_ADDRESS_MAX + 2];
    snprintf(error, sizeof error, DKV_NATIVE_ELSEWHERE "%s\r\n",
             dkv_node_map(node)->members[dkv_node_trust(node)->self].address);
    refuse(c, error);
}

/* Such a request comes before TLS. No command and no login can begin with these bytes. */
static bool asks_for_member(const connection *c) {
    uint8_t first[4];
    ssize_t n = recv(c->socket.fd, first, sizeof first, MSG_PEEK);
    return n > 0 && dkv_gateway_begins((dkv_slice){first, (size_t)n});
}

/* The handshake has ended. */
static void begin(connection *c) {
    c->is_greeting = false;
    c->socket.is_readable = true;
    if (c->progress == DKV_TLS_FAILED) {
        dkv_plain_end(c);
    } else if (c->progress == DKV_TLS_UNENCRYPTED && asks_for_member(c)) {
        dkv_tls_socket_del(c->socket.tls);
        c->socket.tls = NULL;
    } else if (c->progress == DKV_TLS_UNENCRYPTED) {
        refuse(c, "-ERR this port accepts only encrypted connections: connect with TLS\r\n");
    } else if (c->wants_tls) {
        send_elsewhere(c);
    } else if (c->is_recognised) {
        dkv_plain_set_known(c);
    }
    dkv_plain_activate(c);
}

void dkv_plain_welcome(dkv_plain *plain) {
    while (plain->arrived && plain->arrived->was_greeted) {
        connection *c = plain->arrived;
        plain->arrived = c->next_arrived;
        if (!plain->arrived) plain->last_arrived = &plain->arrived;
        c->has_arrived = c->was_greeted = false;
        c->requests--;
        if (c->progress != DKV_TLS_WAITS) begin(c);
    }
}

/* ---- limits ---- */

/* The list begins with the newest connection. */
static connection *oldest_stranger(const dkv_plain *plain) {
    connection *oldest = NULL;
    for (connection *c = plain->connections; c; c = c->next) {
        if (c->session.is_stranger) oldest = c;
    }
    return oldest;
}

bool dkv_plain_is_full(const dkv_plain *plain) {
    size_t others = plain->native.n_connections + dkv_plain_passage_sockets(plain);
    return plain->host->plain_connections + others >= plain->connections_max;
}

bool dkv_plain_has_room(const dkv_plain *plain) {
    return plain->n_strangers < STRANGERS_MAX && !dkv_plain_is_full(plain);
}

bool dkv_plain_make_room(dkv_plain *plain) {
    if (!plain->n_strangers) return true;
    connection *oldest = oldest_stranger(plain);
    if (plain->host->now_ns - oldest->since_ns < STRANGER_NS) {
        return plain->n_strangers < STRANGERS_MAX;
    }
    dkv_plain_end(oldest);
    dkv_plain_activate(oldest);
    return true;
}
