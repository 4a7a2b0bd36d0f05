/* The client's end of dkv's own protocol: connects, and waits for sockets.
 *
 * Finding the address of a host name can take seconds. So a short-lived thread does that (`dial`),
 * and connects, too. IP addresses need no thread, and neither do names to which there is a
 * connection already. A detour through a gateway (route.h) runs beside that direct attempt. */
#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "base/units.h"
#include "rpc/address.h"
#include "rpc/alarm.h"
#include "rpc/clock.h"
#include "rpc/dial.h"
#include "rpc/native_internal.h"
#include "rpc/race.h"

#define EVENTS_MAX 64
#define CONNECT_MS DKV_DIAL_MS /* until the welcome */
#define IDLE_S 10              /* until a silent node is asked whether it is still there */

typedef dkv_native_connection connection;

struct dkv_native_loop {
    dkv_native native; /* first: that of a connection is cast to its loop */
    dkv_lock *lock;    /* released while a poll waits */
    int wake;          /* an eventfd */
    atomic_bool waking;
    dkv_alarm alarm;
    bool is_abandoned;
    bool keeps_connections;
    dkv_tls *tls;     /* NULL: connections are not encrypted */
    const char *user; /* may be NULL, like `password` */
    const char *password;
    char *cut_requests, *cut_answers; /* owned; see dkv_native_loop_cut. May be NULL */
    size_t n_dialing;                 /* dials and detours that connections wait for */
    int64_t due_ns; /* when to look for connections whose deadline has passed, at the latest */
};

typedef struct dkv_native_detour {
    dkv_route *route;
    bool is_session;
    int64_t begins_ns;   /* DKV_ROUTE_FIRST: the direct attempt waits for it */
    dkv_dial *dial;      /* NULL: it has not begun */
    const char *failure; /* of the direct attempt; NULL: none yet */
    char address[DKV_ADDRESS_MAX + 1];
} detour;

/* ---- connecting ----------------------------------------------------------------------------- */

/* The socket is connected, or connecting, to `address`. */
static int watch(const dkv_native_loop *loop, connection *c, const char *address) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
                                .data.u64 = dkv_native_tag(c)};
    dkv_address_set_options(c->socket.fd, IDLE_S);
    if (loop->tls) {
        if (!c->host[0] && !dkv_address_host(address, c->host, sizeof c->host))
            return DKV_ERR_INVALID;
        c->socket.tls = loop->native.tls->connect(loop->tls, c->socket.fd, c->host);
        if (!c->socket.tls) return DKV_ERR_NO_MEMORY;
        c->is_securing = true;
    }
    return epoll_ctl(loop->native.epoll, EPOLL_CTL_ADD, c->socket.fd, &event) ? DKV_ERR_NO_MEMORY
                                                                              : DKV_OK;
}

/* Begins to connect. Returns the socket, or −2 with errno. */
static int connect_to(const struct sockaddr *to, socklen_t len) {
    int fd = dkv_race_begin(to, len);
    return fd < 0 ? -2 : fd;
}

/* As connect_to, if there is a connection to the same host name; otherwise returns −1. */
static int connect_like_another(const dkv_native_loop *loop, const char *address) {
    for (const connection *c = loop->native.connections; c; c = c->next) {
        struct sockaddr_storage peer = {0};
        socklen_t len = sizeof peer;
        bool is_same = c->dial && c->phase == DKV_NATIVE_OPEN &&
                       strcmp(c->dial->addresses[0], address) == 0 &&
                       getpeername(c->socket.fd, (struct sockaddr *)&peer, &len) == 0;
        if (is_same) return connect_to((struct sockaddr *)&peer, len);
    }
    return -1;
}

/* As connect_to; −1: the address contains a host name. */
static int connect_to_number(const char *address) {
    char host[DKV_NATIVE_HOST_MAX];
    struct addrinfo *found;
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                             .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV};
    if (!dkv_address_host(address, host, sizeof host)) return -1;
    if (getaddrinfo(host, strrchr(address, ':') + 1, &hints, &found)) return -1;
    int fd = connect_to(found->ai_addr, found->ai_addrlen);
    int error = errno;
    freeaddrinfo(found);
    errno = error;
    return fd;
}

/* The member's own address has failed. `detail` is a constant. */
static void fail_direct(connection *c, const char *detail) {
    if (c->detour) {
        c->detour->failure = detail;
    } else {
        dkv_native_end(c, DKV_ERR_UNAVAILABLE, detail);
    }
}

static int begin(dkv_native_loop *loop, connection *c, const char *address) {
    c->socket.is_blocked = true; /* until the socket is connected */
    c->socket.fd = connect_to_number(address);
    if (c->socket.fd == -1) c->socket.fd = connect_like_another(loop, address);
    if (c->socket.fd >= 0) return watch(loop, c, address);
    if (c->socket.fd == -2) {
        c->socket.fd = -1;
        fail_direct(c, dkv_race_sentence(errno));
        return DKV_OK;
    }
    c->phase = DKV_NATIVE_CONNECTING;
    c->dial = dkv_dial_name(address, loop->wake);
    if (!c->dial) return DKV_ERR_NO_MEMORY;
    c->is_dialing = true;
    loop->n_dialing++;
    return DKV_OK;
}

static void forget_dial(connection *c) {
    if (c->is_dialing) ((dkv_native_loop *)(void *)c->native)->n_dialing--;
    dkv_dial_release(c->dial);
    c->dial = NULL;
    c->is_dialing = false;
}

/* Gives up a socket that has carried nothing yet, or the dial for it. */
static void hang_up(const dkv_native_loop *loop, connection *c) {
    if (c->socket.tls) loop->native.tls->del(c->socket.tls);
    if (c->socket.fd >= 0) dkv_socket_close(c->socket.fd, loop->native.epoll);
    c->socket = (dkv_socket){.fd = -1, .is_blocked = true}; /* it has no buffer yet */
    forget_dial(c);
}

/* Invariant 4. The text is short, and so arrives at once. */
static bool move(connection *c) {
    dkv_native_loop *loop = (dkv_native_loop *)(void *)c->native;
    char text[sizeof DKV_NATIVE_ELSEWHERE + DKV_NATIVE_HOST_MAX + 8] = "";
    const size_t len = sizeof DKV_NATIVE_ELSEWHERE - 1;
    if (recv(c->socket.fd, text, sizeof text - 1, MSG_DONTWAIT) < (ssize_t)len) return false;
    char *end = strstr(text + len, "\r\n");
    if (!end || memcmp(text, DKV_NATIVE_ELSEWHERE, len) != 0) return false;
    *end = 0;
    if (!strchr(text + len, ':')) return false;
    hang_up(loop, c);
    c->move = NULL;
    int err = begin(loop, c, text + len);
    if (err) dkv_native_end(c, err, dkv_err_sentence(err));
    return true;
}

static void take_socket(const dkv_native_loop *loop, connection *c, dkv_dial *from,
                        const char *address) {
    c->socket.fd = from->fd;
    from->fd = -1;
    c->phase = DKV_NATIVE_GREETING;
    if (watch(loop, c, address)) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
    }
}

/* The thread has connected, or has failed to. */
static void finish_dial(dkv_native_loop *loop, connection *c) {
    c->is_dialing = false;
    loop->n_dialing--;
    if (c->dial->fd < 0) {
        fail_direct(c, c->dial->detail);
    } else {
        take_socket(loop, c, c->dial, c->dial->addresses[0]);
    }
}

/* ---- detours -------------------------------------------------------------------------------- */

static int begin_by(dkv_native_loop *loop, connection *c, dkv_route *route, const char *address,
                    bool is_session) {
    int64_t begins_ns = dkv_route_plan(route, address, is_session);
    if (begins_ns == DKV_ROUTE_NEVER) return begin(loop, c, address);
    c->detour = malloc(sizeof *c->detour);
    if (!c->detour) return DKV_ERR_NO_MEMORY;
    *c->detour = (detour){.route = route, .is_session = is_session, .begins_ns = begins_ns};
    snprintf(c->detour->address, sizeof c->detour->address, "%s", address);
    loop->n_dialing++;
    return begins_ns == DKV_ROUTE_FIRST ? DKV_OK : begin(loop, c, address);
}

static void forget_detour(connection *c) {
    detour *d = c->detour;
    if (!d) return;
    ((dkv_native_loop *)(void *)c->native)->n_dialing--;
    if (d->dial) d->route->gateways->first = d->dial->turn;
    dkv_dial_release(d->dial);
    free(d);
    c->detour = NULL;
}

static void leave(connection *c) {
    forget_detour(c);
    forget_dial(c);
}

/* Whether the direct attempt has connected. Notices its failure before native.c would. */
static bool is_direct(const dkv_native_loop *loop, connection *c) {
    if (c->socket.fd < 0) return false;
    if (!c->socket.has_hung_up) return c->dial || !c->socket.is_blocked;
    int error = ECONNRESET;
    socklen_t len = sizeof error;
    getsockopt(c->socket.fd, SOL_SOCKET, SO_ERROR, &error, &len);
    if (!error || error == ECONNRESET || error == EPIPE) return true; /* the node has closed it */
    hang_up(loop, c);
    c->detour->failure = dkv_race_sentence(error);
    return false;
}

static void finish_detour(dkv_native_loop *loop, connection *c) {
    detour d = *c->detour;
    bool has_worked = d.dial && d.dial->fd >= 0;
    bool is_down = d.dial && d.dial->fd == DKV_GATEWAY_NO_MEMBER && !d.route->was_direct &&
                   (d.route->gateways->have_worked || d.begins_ns == DKV_ROUTE_FIRST);
    if (is_down) d.failure = "the gateway cannot reach it"; /* rule 7 */
    dkv_route_note(d.route, has_worked, d.is_session);
    if (has_worked) {
        c->is_kept = !d.route->was_direct; /* rule 6 */
        hang_up(loop, c);
        take_socket(loop, c, d.dial, d.address);
    }
    forget_detour(c);
    if (has_worked) return;
    if (d.failure) dkv_native_end(c, DKV_ERR_UNAVAILABLE, d.failure);
    int err = d.begins_ns == DKV_ROUTE_FIRST && !is_down ? begin(loop, c, d.address) : DKV_OK;
    if (err) dkv_native_end(c, err, dkv_err_sentence(err));
}

static void advance_detour(dkv_native_loop *loop, connection *c) {
    detour *d = c->detour;
    if (is_direct(loop, c)) {
        d->route->was_direct = true;
        forget_detour(c);
    } else if (d->dial) {
        if (atomic_load(&d->dial->done)) finish_detour(loop, c);
    } else if (d->failure || dkv_monotonic_ns() >= d->begins_ns) {
        d->dial = dkv_dial_detour(d->route, loop->wake);
        if (!d->dial) finish_detour(loop, c);
    } else if (d->begins_ns < loop->due_ns) {
        loop->due_ns = d->begins_ns;
    }
}

/* ---- cuts ----------------------------------------------------------------------------------- */

static bool lists(const char *ids, const char *id) {
    char word[DKV_NAME_MAX + 3];
    if (!ids) return false;
    snprintf(word, sizeof word, " %s ", id);
    return *id && strstr(ids, word);
}

static void follow_cuts(connection *c) {
    const dkv_native_loop *loop = (const dkv_native_loop *)(const void *)c->native;
    c->is_cut = lists(loop->cut_requests, c->peer);
    c->paused = c->phase == DKV_NATIVE_OPEN && lists(loop->cut_answers, c->peer);
}

int dkv_native_loop_cut(dkv_native_loop *loop, const char *requests, const char *answers) {
    char *to = strdup(requests), *from = strdup(answers);
    if (!to || !from) {
        free(to);
        free(from);
        return DKV_ERR_NO_MEMORY;
    }
    free(loop->cut_requests);
    free(loop->cut_answers);
    loop->cut_requests = to;
    loop->cut_answers = from;
    for (connection *c = loop->native.connections; c; c = c->next) {
        follow_cuts(c);
        dkv_native_activate(c);
    }
    dkv_native_loop_wake(loop);
    return DKV_OK;
}

/* ---- the hello ------------------------------------------------------------------------------ */

/* The welcome must come within CONNECT_MS. */
static void set_deadlines(dkv_native_loop *loop, connection *c, uint32_t timeout_ms) {
    int64_t now_ns = dkv_monotonic_ns();
    if (timeout_ms != DKV_RPC_NO_TIMEOUT) c->answer_by_ns = now_ns + timeout_ms * DKV_NS_PER_MS;
    c->deadline_ns = now_ns + CONNECT_MS * DKV_NS_PER_MS;
    if (timeout_ms < CONNECT_MS) c->deadline_ns = c->answer_by_ns;
    if (c->deadline_ns < loop->due_ns) loop->due_ns = c->deadline_ns;
}

static size_t read_welcome(connection *c, dkv_slice bytes) {
    static const uint8_t expected[] = {DKV_NATIVE_BEGIN};
    size_t known = bytes.len < sizeof expected ? bytes.len : sizeof expected;
    if (memcmp(bytes.data, expected, known) != 0) {
        dkv_native_end(c, DKV_ERR_PROTOCOL, DKV_NATIVE_FOREIGN);
        return 0;
    }
    c->socket.needed = DKV_NATIVE_WELCOME;
    if (bytes.len < DKV_NATIVE_WELCOME) return 0;
    c->socket.needed = 0;
    c->phase = DKV_NATIVE_OPEN;
    follow_cuts(c);
    c->may_call_again = bytes.data[DKV_NATIVE_FURTHER] == 1;
    c->deadline_ns = c->answer_by_ns;
    if (c->events->opened) c->events->opened(c->user, (dkv_rpc_stream *)(void *)c);
    return DKV_NATIVE_WELCOME;
}

static int say_hello(const dkv_native_loop *loop, connection *c, const char *method,
                     uint32_t timeout_ms) {
    uint8_t hello[DKV_NATIVE_HELLO + UINT8_MAX + DKV_NATIVE_LOGIN_MAX] = {DKV_NATIVE_BEGIN};
    dkv_slice path = dkv_slice_of(method), user = {0}, password = {0};
    if (loop->user) {
        user = (dkv_slice){(const uint8_t *)loop->user, strlen(loop->user) + 1};
        password = dkv_slice_of(loop->password);
    }
    size_t login_len = user.len + password.len;
    if (path.len > UINT8_MAX || login_len > DKV_NATIVE_LOGIN_MAX) return DKV_ERR_INVALID;
    hello[5] = (uint8_t)path.len;
    dkv_put_le16(hello + 6, (uint16_t)login_len);
    dkv_put_le32(hello + 8, timeout_ms);
    uint8_t *to = hello + DKV_NATIVE_HELLO;
    memcpy(to, path.data, path.len);
    if (login_len) memcpy(to + path.len, user.data, user.len);
    if (password.len) memcpy(to + path.len + user.len, password.data, password.len);
    size_t len = DKV_NATIVE_HELLO + path.len + login_len;
    return dkv_native_queue(c, 0, 0, (dkv_slice){hello, len});
}

static int open_connection(dkv_native_loop *loop, dkv_route *route, const char *address,
                           const char *method, uint32_t timeout_ms,
                           const dkv_rpc_stream_events *events, void *user, connection **out) {
    if (!address[0]) return DKV_ERR_INVALID;
    connection *c = dkv_native_connection_new(&loop->native, DKV_NATIVE_GREETING);
    if (!c) return DKV_ERR_NO_MEMORY;
    c->is_client = true;
    c->greet = read_welcome;
    c->move = move;
    c->leave = leave;
    if (route) memcpy(c->peer, route->id, sizeof c->peer);
    follow_cuts(c);
    int err = say_hello(loop, c, method, timeout_ms);
    if (!err) err = begin_by(loop, c, route, address, timeout_ms == DKV_RPC_NO_TIMEOUT);
    if (err) {
        dkv_native_end(c, err, dkv_err_sentence(err));
        return err;
    }
    c->events = events;
    c->user = user;
    *out = c;
    return DKV_OK;
}

int dkv_native_open(dkv_native_loop *loop, dkv_route *route, const char *address,
                    const char *method, const dkv_rpc_stream_events *events, void *user,
                    dkv_rpc_stream **out) {
    connection *c;
    int err = open_connection(loop, route, address, method, DKV_RPC_NO_TIMEOUT, events, user, &c);
    if (err) return err;
    set_deadlines(loop, c, DKV_RPC_NO_TIMEOUT);
    *out = (dkv_rpc_stream *)(void *)c;
    dkv_native_loop_wake(loop); /* a poll may not know its deadline yet */
    return DKV_OK;
}

/* ---- unary calls ---------------------------------------------------------------------------- */

typedef struct unary_call {
    dkv_rpc_unary_done done; /* NULL: it was called */
    void *user;
    char place[]; /* the address and the method, each with its NUL */
} unary_call;

static void on_reply(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    unary_call *call = user;
    dkv_rpc_unary_done done = call->done;
    connection *c = (connection *)(void *)stream;
    bool stays =
        done && c->may_call_again &&
        (c->is_kept || ((const dkv_native_loop *)(const void *)c->native)->keeps_connections);
    if (done) done(call->user, DKV_OK, "", bytes);
    call->done = NULL; /* only now, so that `done` does not find this connection idle */
    c->calls_again = stays;
    c->deadline_ns = 0;
    if (!stays) dkv_rpc_stream_cancel(stream);
}

static void on_call_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    unary_call *call = user;
    (void)stream;
    if (!err) err = DKV_ERR_PROTOCOL; /* the end came before the reply */
    if (call->done) call->done(call->user, err, detail, (dkv_slice){0});
    free(call);
}

static const dkv_rpc_stream_events call_events = {.message = on_reply, .closed = on_call_closed};

/* A connection that was kept and is idle, or NULL. Nobody may have polled since its last call, so
 * this looks whether the node has closed it. */
static connection *find_kept(dkv_native_loop *loop, const char *address, const char *method) {
    for (connection *c = loop->native.connections; c; c = c->next) {
        if (!c->calls_again || c->phase != DKV_NATIVE_OPEN) continue;
        const unary_call *call = c->user;
        if (call->done || strcmp(call->place, address) != 0) continue;
        if (strcmp(call->place + strlen(address) + 1, method) != 0) continue;
        if (poll(&(struct pollfd){.fd = c->socket.fd, .events = POLLRDHUP}, 1, 0) == 0) return c;
        dkv_native_end(c, DKV_ERR_UNAVAILABLE, "connection closed");
    }
    return NULL;
}

static int call_again(dkv_native_loop *loop, connection *c, dkv_slice request, uint32_t timeout_ms,
                      dkv_rpc_unary_done done, void *user) {
    uint8_t timeout[4];
    dkv_put_le32(timeout, timeout_ms);
    dkv_buf message = {0};
    int err = dkv_buf_append(&message, (dkv_slice){timeout, sizeof timeout});
    if (!err) err = dkv_buf_append(&message, request);
    if (!err)
        err = dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_MESSAGE, dkv_buf_slice(&message));
    dkv_buf_free(&message);
    if (err) {
        dkv_native_end(c, err, dkv_err_sentence(err));
        return err;
    }
    unary_call *call = c->user;
    call->done = done;
    call->user = user;
    c->answer_by_ns = 0;
    set_deadlines(loop, c, timeout_ms);
    c->deadline_ns = c->answer_by_ns; /* the welcome has come */
    dkv_native_activate(c);
    dkv_native_loop_wake(loop);
    return DKV_OK;
}

int dkv_native_call(dkv_native_loop *loop, dkv_route *route, const char *address,
                    const char *method, dkv_slice request, uint32_t timeout_ms,
                    dkv_rpc_unary_done done, void *user) {
    if (request.len > DKV_RPC_MESSAGE_MAX) return DKV_ERR_INVALID;
    bool may_reuse = request.len + 4 <= DKV_RPC_MESSAGE_MAX;
    connection *c = may_reuse ? find_kept(loop, address, method) : NULL;
    if (c) return call_again(loop, c, request, timeout_ms, done, user);
    size_t address_size = strlen(address) + 1, method_size = strlen(method) + 1;
    unary_call *call = calloc(1, sizeof *call + address_size + method_size);
    if (!call) return DKV_ERR_NO_MEMORY;
    call->done = done;
    call->user = user;
    memcpy(call->place, address, address_size);
    memcpy(call->place + address_size, method, method_size);
    int err = open_connection(loop, route, address, method, timeout_ms, &call_events, call, &c);
    if (err) {
        free(call);
        return err;
    }
    set_deadlines(loop, c, timeout_ms);
    if (dkv_native_queue(c, DKV_NATIVE_HEAD, DKV_NATIVE_MESSAGE, request)) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
    }
    dkv_native_loop_wake(loop);
    return DKV_OK;
}

/* ---- the loop ------------------------------------------------------------------------------- */

int dkv_native_loop_new(dkv_lock *lock, dkv_native_loop **out) {
    dkv_native_loop *loop = calloc(1, sizeof *loop);
    if (!loop) return DKV_ERR_NO_MEMORY;
    loop->lock = lock;
    loop->alarm = DKV_ALARM_NONE;
    loop->due_ns = INT64_MAX;
    loop->native.memory_max = SIZE_MAX;
    loop->native.epoll = epoll_create1(EPOLL_CLOEXEC);
    loop->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    /* Each write is an event, so nobody has to read the number. */
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    if (loop->native.epoll < 0 || loop->wake < 0 ||
        epoll_ctl(loop->native.epoll, EPOLL_CTL_ADD, loop->wake, &event)) {
        dkv_native_loop_del(loop);
        return DKV_ERR_NO_MEMORY;
    }
    *out = loop;
    return DKV_OK;
}

void dkv_native_loop_set_tls(dkv_native_loop *loop, const dkv_tls_functions *functions,
                             dkv_tls *tls, const char *user, const char *password) {
    loop->native.tls = functions;
    loop->tls = tls;
    loop->user = user;
    loop->password = password;
}

void dkv_native_loop_keep_connections(dkv_native_loop *loop) {
    loop->keeps_connections = true;
}

void dkv_native_loop_wake(dkv_native_loop *loop) {
    uint64_t one = 1;
    if (atomic_exchange(&loop->waking, true)) return;
    ssize_t written = write(loop->wake, &one, sizeof one);
    (void)written;
}

bool dkv_native_loop_is_used(const dkv_native_loop *loop) {
    return loop->native.connections;
}

int dkv_native_loop_fd(const dkv_native_loop *loop) {
    return loop->native.epoll;
}

int64_t dkv_native_loop_due(const dkv_native_loop *loop) {
    return loop->native.active ? 0 : loop->due_ns;
}

/* Ends the connections whose deadline has passed, and finds the next one. */
static void check_deadlines(dkv_native_loop *loop) {
    int64_t now_ns = dkv_monotonic_ns();
    if (now_ns < loop->due_ns) return;
    loop->due_ns = INT64_MAX;
    for (connection *c = loop->native.connections; c; c = c->next) {
        if (!c->deadline_ns || c->phase >= DKV_NATIVE_ENDED) continue;
        if (c->deadline_ns <= now_ns) {
            bool is_open = c->phase == DKV_NATIVE_OPEN; /* the node may have begun to work */
            const char *failure = c->detour ? c->detour->failure : NULL;
            dkv_native_end(c, is_open ? DKV_ERR_DEADLINE : DKV_ERR_UNAVAILABLE,
                           failure ? failure : "no answer in time");
        } else if (c->deadline_ns < loop->due_ns) {
            loop->due_ns = c->deadline_ns;
        }
    }
}

static void check_dials(dkv_native_loop *loop) {
    for (connection *c = loop->native.connections; c && loop->n_dialing; c = c->next) {
        if (c->phase >= DKV_NATIVE_ENDED) continue;
        if (c->is_dialing && atomic_load(&c->dial->done)) finish_dial(loop, c);
        if (c->detour && c->phase < DKV_NATIVE_ENDED) advance_detour(loop, c);
    }
}

unsigned dkv_native_loop_poll(dkv_native_loop *loop, int64_t until_ns) {
    struct epoll_event events[EVENTS_MAX];
    if (loop->native.active) until_ns = 0;
    if (loop->due_ns < until_ns) until_ns = loop->due_ns;
    int64_t now_ns = until_ns == 0 ? 0 : dkv_monotonic_ns();
    int wait_ms = dkv_alarm_timeout_ms(&loop->alarm, loop->native.epoll, now_ns, until_ns);
    if (loop->lock) dkv_lock_release(loop->lock);
    int n = epoll_wait(loop->native.epoll, events, EVENTS_MAX, wait_ms);
    if (loop->lock) dkv_lock_take(loop->lock);
    for (int i = 0; i < n; i++) {
        if (!dkv_native_note(&events[i])) atomic_store(&loop->waking, false);
    }
    if (loop->due_ns != INT64_MAX) check_deadlines(loop);
    if (loop->n_dialing) check_dials(loop);
    dkv_native_run(&loop->native);
    dkv_native_bury(&loop->native);
    return n > 0 ? (unsigned)n : 0;
}

void dkv_native_loop_abandon(dkv_native_loop *loop) {
    if (!loop) return;
    loop->is_abandoned = true;
    for (connection *c = loop->native.connections; c; c = c->next) {
        if (c->socket.fd >= 0) close(c->socket.fd);
        c->socket.fd = -1;
    }
    close(loop->native.epoll);
    close(loop->wake);
    dkv_alarm_close(&loop->alarm);
    loop->native.epoll = loop->wake = -1;
}

/* Nobody waits for streams and calls of the parent. */
static void forget_events(dkv_native_loop *loop) {
    for (connection *c = loop->native.connections; c; c = c->next) {
        if (c->events == &call_events) free(c->user);
        c->events = NULL;
    }
}

void dkv_native_loop_del(dkv_native_loop *loop) {
    if (!loop) return;
    if (loop->is_abandoned) forget_events(loop);
    dkv_native_close(&loop->native);
    if (loop->native.epoll >= 0) close(loop->native.epoll);
    if (loop->wake >= 0) close(loop->wake);
    dkv_alarm_close(&loop->alarm);
    free(loop->cut_requests);
    free(loop->cut_answers);
    free(loop);
}
