/* The client's end of dkv's own protocol: connects, and waits for sockets.
 *
 * Finding the address of a host name can take seconds. So a short-lived thread does that (`dial`),
 * and connects, too. IP addresses need no thread, and neither do names to which there is a
 * connection already. */
#include <errno.h>
#include <fcntl.h>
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
#include "rpc/native_internal.h"
#include "rpc/race.h"
#include "rpc/thread.h"

#define EVENTS_MAX 64
#define CONNECT_MS 5000u /* until the welcome; a client may be one of thousands */
#define IDLE_S 10        /* until a silent node is asked whether it is still there */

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
    size_t n_dialing; /* connections in the phase CONNECTING */
    int64_t due_ns;   /* when to look for connections whose deadline has passed, at the latest */
};

/* ---- host names ----------------------------------------------------------------------------- */

/* The thread and the connection share it; the last one frees it. */
typedef struct dkv_native_dial {
    atomic_int refs;
    atomic_bool done;
    int fd; /* −1: failed */
    const char *detail;
    int wake; /* a copy of the loop's descriptor; the thread closes it */
    char address[];
} dial;

static void dial_release(dial *d) {
    if (atomic_fetch_sub(&d->refs, 1) > 1) return;
    if (d->fd >= 0) close(d->fd);
    free(d);
}

static void *run_dial(void *user) {
    dial *d = user;
    struct addrinfo *found;
    uint64_t one = 1;
    if (dkv_address_resolve(d->address, &found) == 0) {
        const struct addrinfo *winner;
        d->fd = dkv_race_connect(found, CONNECT_MS, &winner);
        d->detail = d->fd < 0 && errno == ECONNREFUSED ? DKV_RPC_REFUSED : "the connection failed";
        freeaddrinfo(found);
    }
    atomic_store(&d->done, true);
    ssize_t written = write(d->wake, &one, sizeof one);
    (void)written;
    close(d->wake);
    dial_release(d);
    return NULL;
}

static int start_dial(const dkv_native_loop *loop, const char *address, dial **out) {
    size_t len = strlen(address) + 1;
    dial *d = calloc(1, sizeof *d + len);
    if (!d) return DKV_ERR_NO_MEMORY;
    memcpy(d->address, address, len);
    d->fd = -1;
    d->detail = DKV_RPC_NO_NAME;
    d->refs = 2;
    d->wake = fcntl(loop->wake, F_DUPFD_CLOEXEC, 0);
    pthread_t thread;
    if (d->wake < 0 || !dkv_thread_start(&thread, run_dial, d)) {
        if (d->wake >= 0) close(d->wake);
        free(d);
        return DKV_ERR_NO_MEMORY;
    }
    pthread_detach(thread);
    *out = d;
    return DKV_OK;
}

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
                       strcmp(c->dial->address, address) == 0 &&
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

static int begin(dkv_native_loop *loop, connection *c, const char *address) {
    c->socket.is_blocked = true; /* until the socket is connected */
    c->socket.fd = connect_to_number(address);
    if (c->socket.fd == -1) c->socket.fd = connect_like_another(loop, address);
    if (c->socket.fd >= 0) return watch(loop, c, address);
    if (c->socket.fd == -2) {
        c->socket.fd = -1;
        bool is_refused = errno == ECONNREFUSED;
        dkv_native_end(c, DKV_ERR_UNAVAILABLE, is_refused ? DKV_RPC_REFUSED : strerror(errno));
        return DKV_OK;
    }
    c->phase = DKV_NATIVE_CONNECTING;
    int err = start_dial(loop, address, &c->dial);
    c->is_dialing = !err;
    loop->n_dialing += !err;
    return err;
}

static void forget_dial(connection *c) {
    if (!c->dial) return;
    if (c->is_dialing) ((dkv_native_loop *)(void *)c->native)->n_dialing--;
    dial_release(c->dial);
    c->dial = NULL;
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
    loop->native.tls->del(c->socket.tls);
    dkv_socket_close(c->socket.fd, loop->native.epoll);
    c->socket = (dkv_socket){.fd = -1}; /* it has no buffer yet */
    c->move = NULL;
    forget_dial(c);
    int err = begin(loop, c, text + len);
    if (err) dkv_native_end(c, err, dkv_err_sentence(err));
    return true;
}

/* The thread has connected, or has failed to. */
static void finish_dial(dkv_native_loop *loop, connection *c) {
    dial *d = c->dial;
    c->is_dialing = false;
    loop->n_dialing--;
    if (d->fd < 0) {
        dkv_native_end(c, DKV_ERR_UNAVAILABLE, d->detail);
        return;
    }
    c->socket.fd = d->fd;
    d->fd = -1;
    c->phase = DKV_NATIVE_GREETING;
    if (watch(loop, c, d->address)) {
        dkv_native_end(c, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
    }
}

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

static int open_connection(dkv_native_loop *loop, const char *address, const char *method,
                           uint32_t timeout_ms, const dkv_rpc_stream_events *events, void *user,
                           connection **out) {
    if (!address[0]) return DKV_ERR_INVALID;
    connection *c = dkv_native_connection_new(&loop->native, DKV_NATIVE_GREETING);
    if (!c) return DKV_ERR_NO_MEMORY;
    c->is_client = true;
    c->greet = read_welcome;
    c->move = move;
    c->leave = forget_dial;
    int err = say_hello(loop, c, method, timeout_ms);
    if (!err) err = begin(loop, c, address);
    if (err) {
        dkv_native_end(c, err, dkv_err_sentence(err));
        return err;
    }
    c->events = events;
    c->user = user;
    *out = c;
    return DKV_OK;
}

int dkv_native_open(dkv_native_loop *loop, const char *address, const char *method,
                    const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out) {
    connection *c;
    int err = open_connection(loop, address, method, DKV_RPC_NO_TIMEOUT, events, user, &c);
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
    bool stays = done && c->may_call_again &&
                 ((const dkv_native_loop *)(const void *)c->native)->keeps_connections;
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

int dkv_native_call(dkv_native_loop *loop, const char *address, const char *method,
                    dkv_slice request, uint32_t timeout_ms, dkv_rpc_unary_done done, void *user) {
    if (request.len > DKV_RPC_MESSAGE_MAX) return DKV_ERR_INVALID;
    bool may_reuse = loop->keeps_connections && request.len + 4 <= DKV_RPC_MESSAGE_MAX;
    connection *c = may_reuse ? find_kept(loop, address, method) : NULL;
    if (c) return call_again(loop, c, request, timeout_ms, done, user);
    size_t address_size = strlen(address) + 1, method_size = strlen(method) + 1;
    unary_call *call = calloc(1, sizeof *call + address_size + method_size);
    if (!call) return DKV_ERR_NO_MEMORY;
    call->done = done;
    call->user = user;
    memcpy(call->place, address, address_size);
    memcpy(call->place + address_size, method, method_size);
    int err = open_connection(loop, address, method, timeout_ms, &call_events, call, &c);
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
            dkv_native_end(c, is_open ? DKV_ERR_DEADLINE : DKV_ERR_UNAVAILABLE,
                           "no answer in time");
        } else if (c->deadline_ns < loop->due_ns) {
            loop->due_ns = c->deadline_ns;
        }
    }
}

static void check_dials(dkv_native_loop *loop) {
    for (connection *c = loop->native.connections; c && loop->n_dialing; c = c->next) {
        bool is_done = c->phase == DKV_NATIVE_CONNECTING && atomic_load(&c->dial->done);
        if (is_done) finish_dial(loop, c);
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
    if (loop->n_dialing) check_dials(loop);
    if (loop->due_ns != INT64_MAX) check_deadlines(loop);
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
    free(loop);
}
