/* The sockets of the plain listener, and the thread that waits for them. */
#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "base/grow.h"
#include "host/cores.h"
#include "node/departure.h"
#include "rpc/thread.h"
#include "script/script.h"
#include "server/internal.h"

/* Rounds are long under load. With few events in each, clients would time out unseen. */
#define EVENTS_MAX 1024
#define ACCEPTED_AT_ONCE 512
#define FULL_TEXT "-ERR max number of clients reached\r\n" /* clients know it */
#define PAUSE_MS 50 /* before accepting again without free descriptors */

/* Between two rounds while writes are in line (plain/admission.c). Otherwise each new command would
 * cost a round, and take the node from the owner thread, which finishes the writes in flight. */
#define REST_MS 20

/* ---- accepting ---- */

/* Closes a connection for which there is no room. A client without TLS learns the reason, in its
 * own protocol if it has said hello. What it has sent must be read, or the reason would be lost. */
static void refuse(const dkv_plain *plain, int fd, bool forgoes_tls) {
    uint8_t received[DKV_REDIS_STRANGER_MAX];
    dkv_buf text = {0};
    ssize_t n = recv(fd, received, sizeof received, MSG_DONTWAIT);
    bool is_native = n > 0 && received[0] == DKV_NATIVE_MAGIC;
    const char *why =
        "the node has too many clients, or is stopping: close idle clients, let the "
        "node open more files (ulimit -n), or add nodes";
    if (dkv_host_serves(plain->host)) dkv_trouble_refused(plain->host, DKV_CAUSE_CONNECTIONS, why);
    int err = is_native ? dkv_native_put_refusal(&text, DKV_ERR_BUSY, why)
                        : dkv_buf_append(&text, dkv_slice_of(FULL_TEXT));
    if (!err && (forgoes_tls || !plain->host->tls)) {
        ssize_t sent = send(fd, text.data, text.len, MSG_DONTWAIT | MSG_NOSIGNAL);
        (void)sent;
    }
    dkv_buf_free(&text);
    close(fd);
}

/* Whether a connection waits at listening socket `i`. The number after the last socket stands for
 * plain->taken, with the connections from the port for gRPC. */
static bool has_waiting(const dkv_plain *plain, size_t i) {
    if (i == plain->n_sockets) return plain->n_taken;
    struct pollfd ask = {.fd = plain->sockets[i], .events = POLLIN};
    return poll(&ask, 1, 0) > 0;
}

/* Returns the next connection, or −1 with errno. */
static int take_waiting(dkv_plain *plain, size_t i) {
    if (i < plain->n_sockets) {
        return accept4(plain->sockets[i], NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    }
    errno = EAGAIN;
    if (!plain->n_taken) return -1;
    int first = plain->taken[0];
    memmove(plain->taken, plain->taken + 1, --plain->n_taken * sizeof *plain->taken);
    return first;
}

/* Returns 0, or the errno why no more connections can be accepted now. */
static int accept_one(dkv_plain *plain, size_t i) {
    struct sockaddr_storage peer = {0};
    socklen_t len = sizeof peer;
    char text[DKV_CALLER_MAX + 1];
    bool has_room = dkv_plain_has_room(plain);
    if (!has_room && !has_waiting(plain, i)) return EAGAIN;
    if (!has_room && !dkv_plain_make_room(plain)) return EBUSY;
    int fd = take_waiting(plain, i);
    if (fd < 0) return errno == ECONNABORTED || errno == EINTR ? 0 : errno;
    bool forgoes_tls = plain->is_unencrypted && i < plain->n_sockets;
    if (getpeername(fd, (struct sockaddr *)&peer, &len)) { /* it has gone */
        close(fd);
    } else if (dkv_plain_is_full(plain)) {
        refuse(plain, fd, forgoes_tls);
    } else {
        dkv_address_write(&peer, text, sizeof text);
        dkv_plain_connection_new(plain, fd, text);
        if (forgoes_tls) dkv_plain_forgo_tls(plain, fd);
    }
    return 0;
}

/* The plain thread accepts the connection, because it may have to end another one to make room. */
void dkv_plain_take(void *user, int fd) {
    dkv_plain *plain = user;
    dkv_lock_take(&plain->host->lock);
    bool may_wait = plain->n_sockets && plain->n_taken < plain->connections_max;
    int *grown = NULL;
    if (may_wait) grown = dkv_grow(plain->taken, plain->n_taken, &plain->cap_taken, sizeof *grown);
    if (grown) {
        plain->taken = grown;
        plain->taken[plain->n_taken++] = fd;
        dkv_plain_wake(plain);
    } else {
        refuse(plain, fd, false);
    }
    dkv_lock_release(&plain->host->lock);
}

/* Accepts some of the connections that wait. Returns how long the thread may wait before it accepts
 * more, in ms: −1 if none are left. */
static int accept_some(dkv_plain *plain) {
    int pause_ms = -1;
    for (size_t i = 0; plain->must_accept && i <= plain->n_sockets; i++) {
        int error = 0;
        for (int n = 0; n < ACCEPTED_AT_ONCE && !error; n++) error = accept_one(plain, i);
        if (!error) pause_ms = 0;
        /* There may be no free descriptor. */
        if (error && error != EAGAIN && pause_ms < 0) pause_ms = PAUSE_MS;
    }
    plain->must_accept = pause_ms >= 0;
    return pause_ms;
}

/* ---- the thread ---- */

static void handle_event(dkv_plain *plain, const struct epoll_event *event) {
    if (dkv_native_note(event)) return;
    if (event->data.ptr == plain) { /* a new connection, or the thread was woken */
        plain->must_accept = true;
        return;
    }
    if (event->data.ptr == &plain->writers || event->data.ptr == &plain->fetchers) {
        ((dkv_plain_group *)event->data.ptr)->is_watched = false;
        return;
    }
    dkv_plain_connection *c = event->data.ptr;
    if (c->socket.fd < 0) return; /* it has ended since epoll returned */
    dkv_socket_note(&c->socket, event->events);
    if (c->is_greeting) {
        dkv_plain_arrive(c);
    } else {
        dkv_plain_activate(c);
    }
}

/* How long the thread may wait. The owner thread takes care of timers that were set before it began
 * to wait; this one of those that it has set since then, and of groups that wait. */
static int timer_ms(const dkv_host *host) {
    int64_t next_ns = dkv_host_next_timer(host);
    int64_t due_ns = dkv_plain_groups_due_ns(host->plain);
    if (next_ns >= host->waits_until_ns) next_ns = INT64_MAX;
    if (due_ns < next_ns) next_ns = due_ns;
    return next_ns == INT64_MAX ? -1 : dkv_timeout_ms(next_ns - host->now_ns);
}

static void *run(void *user) {
    dkv_plain *plain = user;
    dkv_host *host = plain->host;
    struct epoll_event events[EVENTS_MAX];
    int wait_ms = -1;
    const void *latest = NULL; /* the source of the latest single event */
    bool is_soon = false;      /* one client of Redis sends one get after the other */
    for (;;) {
        int n = dkv_spin_wait(&plain->spin, is_soon, plain->epoll, events, EVENTS_MAX, wait_ms);
        dkv_plain_greet(plain);
        dkv_lock_take(&host->lock);
        if (!plain->host->plain_runs) break;
        dkv_host_refresh_clock(host);
        uint64_t before = plain->requests;
        dkv_plain_welcome(plain);
        for (int i = 0; i < n; i++) handle_event(plain, &events[i]);
        int pause_ms = accept_some(plain);
        dkv_plain_flush(plain);
        bool more = dkv_host_end_round(host);
        dkv_plain_bury(plain);
        dkv_native_bury(&plain->native);
        bool has_one_read = plain->requests == before + 1 && !plain->writers.unanswered;
        is_soon = has_one_read && n == 1 && events->data.ptr == latest;
        if (n == 1) latest = events->data.ptr;
        wait_ms = more || plain->arrived ? 0 : timer_ms(host);
        if (pause_ms >= 0 && (wait_ms < 0 || pause_ms < wait_ms)) wait_ms = pause_ms;
        /* The owner thread may wait in gRPC, but must check now whether it can stop. */
        if (!dkv_host_serves(host) || dkv_node_awaits_dismissal(host->node)) {
            dkv_rpc_loop_wake(host->loop);
            if (host->failure) wait_ms = -1;
        }
        bool rests = !list_is_empty(&plain->admission.fresh) && n < EVENTS_MAX && pause_ms != 0;
        dkv_lock_release(&host->lock);
        if (rests) poll(NULL, 0, REST_MS);
    }
    dkv_lock_release(&host->lock);
    return NULL;
}

/* ---- start and end ---- */

/* A quarter of the descriptors at most: files and other connections need some, too. */
static unsigned connections_max(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit)) return DKV_PLAIN_CONNECTIONS_MAX;
    return limit.rlim_cur / 4 < DKV_PLAIN_CONNECTIONS_MAX ? (unsigned)limit.rlim_cur / 4
                                                          : DKV_PLAIN_CONNECTIONS_MAX;
}

static size_t clamp(uint64_t bytes, size_t least, size_t most) {
    return bytes < least ? least : bytes > most ? most : (size_t)bytes;
}

/* Ordinary clients can fill the pools for subscribers and tracking. So by default each takes at
 * most an eighth of the node's memory, but has as much room as in release 0.4.0. */
static dkv_redis_limits limits_of(const dkv_host_options *options) {
    const dkv_cluster_map *map = options->map;
    const dkv_member *self = &map->members[dkv_cluster_map_find(map, options->id)];
    uint64_t eighth = dkv_index_bytes_default(map, self) / 4;
    dkv_redis_limits limits = {.client_bytes = options->limits.client_bytes,
                               .subscriber_bytes = options->limits.subscriber_bytes,
                               .tracking_bytes = options->limits.tracking_bytes};
    if (!limits.subscriber_bytes)
        limits.subscriber_bytes = clamp(eighth, 128u << 20, dkv_redis_subscriber_bytes(&limits));
    if (!limits.tracking_bytes)
        limits.tracking_bytes = clamp(eighth, 32u << 20, dkv_redis_tracking_bytes(&limits));
    return limits;
}

/* DKV_TEST_IO_THREADS replaces the default, and makes these threads help at any load. */
static dkv_plain_io_options io_options_of(const dkv_host_options *options) {
    const dkv_cluster_map *map = options->map;
    if (options->limits.has_io_threads)
        return (dkv_plain_io_options){.threads = options->limits.io_threads};
    if (getenv("DKV_TEST_IO_THREADS")) {
        uint32_t n = dkv_number_for_tests("DKV_TEST_IO_THREADS", 0, DKV_HOST_IO_THREADS_MAX);
        return (dkv_plain_io_options){.threads = n, .is_forced = true};
    }
    unsigned nodes = dkv_nodes_on_host(map, &map->members[dkv_cluster_map_find(map, options->id)]);
    return (dkv_plain_io_options){.threads = dkv_cores_io_threads(dkv_cores_usable(), nodes)};
}

static int watch(dkv_plain *plain, int fd) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data.ptr = plain};
    return epoll_ctl(plain->epoll, EPOLL_CTL_ADD, fd, &event) ? DKV_ERR_NO_MEMORY : DKV_OK;
}

static int open_all(dkv_plain *plain, const char *address) {
    uint16_t port = (uint16_t)atoi(strrchr(address, ':') + 1);
    int err = dkv_address_listen(address, plain->sockets, &plain->n_sockets, &port);
    if (err) return err;
    snprintf(plain->address, sizeof plain->address, "%.*s:%u",
             (int)(strrchr(address, ':') - address), address, port);
    plain->epoll = epoll_create1(EPOLL_CLOEXEC);
    plain->wakes = eventfd(0, EFD_CLOEXEC);
    if (plain->epoll < 0 || plain->wakes < 0) return DKV_ERR_NO_MEMORY;
    err = watch(plain, plain->wakes);
    if (!err) err = dkv_plain_groups_open(plain);
    for (size_t i = 0; !err && i < plain->n_sockets; i++) {
        err = watch(plain, plain->sockets[i]);
    }
    return err;
}

static const dkv_redis_interpreter interpreter = {dkv_script_run, dkv_script_check,
                                                  dkv_script_name};

int dkv_plain_new(dkv_host *host, const char *address, const dkv_host_options *options,
                  dkv_plain **out, char *why) {
    int err = dkv_address_try(address, why);
    if (err) return err;
    dkv_plain *plain = calloc(1, sizeof *plain);
    if (plain) {
        plain->host = host;
        plain->redis = (dkv_redis){
            .port = &dkv_plain_port, .interpreter = &interpreter, .rand = {dkv_host_random()}};
        /* KILL, UNBLOCK and REDIRECT must not find a client by an id from another node or from an
         * earlier run. The ids stay below 2^53, which JavaScript needs. */
        plain->redis.last_id = dkv_host_random() >> 16;
        plain->redis.stats = &host->stats;
        plain->redis.has_heavy = true;
        plain->redis.prefers_batches = options->plain_batches;
        plain->redis.policy.trusts_one = options->plain_queries_one;
        plain->redis.is_standalone = options->plain_standalone;
        snprintf(plain->redis.sentinel.listed, sizeof plain->redis.sentinel.listed, "%s",
                 options->plain_masters ? options->plain_masters : "");
        snprintf(plain->version, sizeof plain->version, "%s",
                 options->plain_version ? options->plain_version : "");
        plain->is_unencrypted = options->plain_unencrypted && host->tls;
        plain->redis.policy.write_level = options->plain_level;
        plain->redis.policy.sets_need_all = options->plain_sets_all;
        plain->redis.policy.read_level = options->plain_read_level;
        plain->redis.limits = limits_of(options);
        plain->connections_max = connections_max();
        plain->backlog_bytes_max = options->limits.pipeline_bytes;
        if (!plain->backlog_bytes_max) plain->backlog_bytes_max = DKV_PLAIN_BACKLOGS_DEFAULT;
        list_init(&plain->admission.fresh);
        list_init(&plain->admission.overdue);
        plain->last_arrived = &plain->arrived;
        plain->epoll = plain->wakes = plain->writers.epoll = plain->fetchers.epoll = -1;
        err = open_all(plain, address);
        if (!err) err = dkv_plain_offload_open(plain, io_options_of(options));
        if (!err) {
            host->redis = &plain->redis;
            *out = plain;
            return DKV_OK;
        }
        dkv_plain_del(plain);
    } else {
        err = DKV_ERR_NO_MEMORY;
    }
    snprintf(why, DKV_DETAIL_MAX, "%s: cannot listen on this address: %s", address,
             dkv_err_sentence(err));
    return err;
}

int dkv_plain_start(dkv_plain *plain) {
    plain->host->plain_runs = dkv_thread_start(&plain->host->plain_thread, run, plain);
    return plain->host->plain_runs ? DKV_OK : DKV_ERR_NO_MEMORY;
}

static void stop_listening(dkv_plain *plain) {
    for (size_t i = 0; i < plain->n_sockets; i++) dkv_socket_close(plain->sockets[i], plain->epoll);
    for (size_t i = 0; i < plain->n_taken; i++) dkv_socket_close(plain->taken[i], plain->epoll);
    plain->n_sockets = plain->n_taken = 0;
}

/* A node that only departs keeps its port, on which operators ask for its status. */
void dkv_plain_finish(dkv_plain *plain) {
    if (!dkv_host_serves(plain->host)) stop_listening(plain);
    if (!plain->is_finishing) plain->finish_ns = plain->host->now_ns;
    plain->is_finishing = true;
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->has_begun) dkv_plain_activate(c);
    }
}

void dkv_plain_stop(dkv_plain *plain) {
    if (!plain->host->plain_runs) return;
    plain->host->plain_runs = false;
    dkv_plain_wake(plain);
    dkv_lock_release(&plain->host->lock);
    pthread_join(plain->host->plain_thread, NULL);
    dkv_lock_take(&plain->host->lock);
}

void dkv_plain_del(dkv_plain *plain) {
    if (!plain) return;
    dkv_plain_offload_close(plain);
    stop_listening(plain);
    dkv_plain_finish(plain);
    dkv_plain_close_all(plain);
    if (plain->epoll >= 0) close(plain->epoll);
    if (plain->writers.epoll >= 0) close(plain->writers.epoll);
    if (plain->fetchers.epoll >= 0) close(plain->fetchers.epoll);
    if (plain->wakes >= 0) close(plain->wakes);
    plain->host->redis = NULL;
    plain->host->native = NULL;
    dkv_timers_free(&plain->alarms);
    dkv_buf_free(&plain->spare);
    dkv_redis_free(&plain->redis);
    free(plain->taken);
    free(plain);
}
