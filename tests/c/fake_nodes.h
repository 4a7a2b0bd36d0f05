/* Three fake nodes for tests of the client. They speak dkv.proto on real ports, all on one thread,
 * but store nothing. A test sets their moods; a change takes effect with the next request.
 *
 * With DKV_TEST_NATIVE=1 the nodes have plain addresses, so the client uses dkv's own protocol
 * instead of gRPC. */
#ifndef DKV_TESTS_FAKE_NODES_H
#define DKV_TESTS_FAKE_NODES_H

#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "base/err.h"
#include "base/hash.h"
#include "check.h"
#include "client/client.h"
#include "rpc/gateway.h"
#include "rpc/native.h"
#include "tsan_quiet.h"
#include "wire/wire.h"

#define FAKES 3
#define LARGE_VALUE 200000u

typedef enum fake_mood {
    ANSWER,      /* reads: "value of <key>"; writes: applied */
    SILENT,      /* receives requests, never answers */
    HOLD,        /* as SILENT, but answers them all when the mood changes to ANSWER */
    HOLD_WRITES, /* as HOLD, but answers gets at once */
    NO_KEYS,     /* as ANSWER, but has none of the keys and tickets */
    BREAK,       /* ends the stream instead of answering */
    FINISH,      /* ends the stream gracefully instead of answering, as a node that has stopped */
    ERROR,       /* answers with `err` and `outcome` */
    STOPPING,    /* refuses everything, as a node that is stopping */
    REFUSE,      /* refuses the version or the ticket of a write, with `outcome` */
    WRONG_ID,    /* answers with unknown request ids, then correctly */
    WRONG_KIND,  /* answers reads as writes and writes as reads */
    GARBAGE,     /* answers with bytes that are not a message */
    HUGE,        /* answers with a value that is too large */
    NO_MAP,      /* answers everything except Map */
    ELSEWHERE,   /* belongs to another cluster with the same name: refuses every session */
} fake_mood;

typedef struct fake_node {
    char id[8];
    dkv_rpc_server *server; /* NULL: down */
    dkv_native native;
    atomic_uint port;
    atomic_bool up; /* what the test wants */
    atomic_bool is_up;
    atomic_int mood;
    atomic_int err;
    atomic_int outcome;
    atomic_uint unasked; /* bit i: its errors, answers to commands and dated values name node i */
    atomic_ullong dated; /* not 0: the hlc of the value or deletion that its gets find */
    atomic_uint reads;
    atomic_uint writes;
    atomic_uint cancelled;   /* reads that the client has cancelled */
    atomic_uint failovers;   /* reads with `failover` set */
    atomic_uint sessions;    /* opened so far */
    atomic_uint on_second;   /* requests on the second session of a pair */
    atomic_ullong last_seen; /* last_seen.hlc of the latest write */
    atomic_ullong chosen;    /* hlc of the version that the client has chosen for it; 0: none */
    atomic_bool resent;      /* `resent` of the latest write */
    atomic_ullong ttl_ms;    /* the same for these */
    atomic_ullong expires_ms;
    atomic_ullong ticket;    /* its hlc */
    atomic_ullong asked_for; /* the same of the latest question for an outcome */
} fake_node;

/* The server's end of a session. */
typedef struct fake_session {
    struct fake_session *next;
    fake_node *node;
    dkv_rpc_stream *stream;
    uint64_t pair;
    dkv_buf held; /* answers for when the mood changes */
} fake_session;

static fake_node fakes[FAKES];
static fake_session *fake_sessions;
static dkv_rpc_loop *fake_loop;
static bool fake_is_native;
static bool fake_is_mixed; /* set by a test: only n1 has a plain address */
static int fake_epoll;
static pthread_mutex_t fake_lock = PTHREAD_MUTEX_INITIALIZER; /* guards fake_node.native */
static pthread_t fake_thread;
static atomic_bool fake_running;
static atomic_ullong fake_hlc;
static atomic_ullong fake_epoch; /* set by a test: that of a later map; 0: fake_map is the latest */
static atomic_bool fake_takes_tickets; /* set by a test before it begins */
static atomic_bool fake_tells_epoch;   /* the next answer mentions it */
static dkv_cluster_map *fake_map;
static uint8_t fake_large[LARGE_VALUE];
static uint8_t fake_huge[2u << 20];

static inline void fake_sleep_ms(int ms) {
    struct timespec pause = {ms / 1000, ms % 1000 * 1000000};
    nanosleep(&pause, NULL);
}

/* CHECK works only on the thread of the test. Here a failure aborts the program. */
#define MUST(condition) (void)((condition) || (abort(), 0))

/* ---- answers ---- */

static inline void fake_value(dkv_slice key, bool absent, dkv_reply *reply) {
    static char text[64];
    if (key.len >= 5 && memcmp(key.data, "large", 5) == 0) {
        reply->value = (dkv_slice){fake_large, sizeof fake_large};
    } else if (absent || (key.len >= 6 && memcmp(key.data, "absent", 6) == 0)) {
        reply->err = DKV_ERR_NOT_FOUND;
        reply->detail = dkv_slice_of("no such key");
    } else {
        snprintf(text, sizeof text, "value of %.*s", (int)key.len, (const char *)key.data);
        reply->value = dkv_slice_of(text);
    }
}

static inline dkv_reply fake_reply(fake_node *node, const dkv_request *request) {
    dkv_reply reply = {.version = {atomic_fetch_add(&fake_hlc, 1) + 1, 7}};
    reply.holding = (dkv_node_names){1, {dkv_slice_of(node->id)}};
    int mood = atomic_load(&node->mood);
    if (request->borrows) reply.lent = (dkv_version){dkv_hlc_of_ms(1000), 9};
    bool is_stale = mood == REFUSE ? request->version.hlc || request->ticket.hlc
                                   : mood == NO_KEYS && request->is_repeated;
    if (is_stale) {
        reply.err = DKV_ERR_CLOCK;
        reply.outcome = (dkv_outcome)atomic_load(&node->outcome);
        reply.stale = true;
    } else if (mood == STOPPING) {
        reply.err = DKV_ERR_UNAVAILABLE;
        if (dkv_op_writes(request->op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    } else if (mood == ERROR) {
        reply.err = atomic_load(&node->err);
        reply.outcome = (dkv_outcome)atomic_load(&node->outcome);
        reply.detail = dkv_slice_of("fake error");
        if (!atomic_load(&node->unasked)) reply.missing = reply.holding;
        reply.holding.n = 0;
    } else if (request->op == DKV_OP_GET) {
        fake_value(request->key, mood == NO_KEYS, &reply);
        uint64_t dated = atomic_load(&node->dated);
        if (dated) *(reply.err ? &reply.watch.version : &reply.version) = (dkv_version){dated, 7};
    } else if (dkv_op_has_answers(request->op)) {
        reply.has_answers = true;
        reply.outcome = DKV_OUTCOME_APPLIED;
    }
    unsigned unasked = atomic_load(&node->unasked);
    bool may_name = reply.err || reply.has_answers || atomic_load(&node->dated);
    for (unsigned i = 0; may_name && i < FAKES; i++) {
        if (unasked & 1u << i) reply.missing.ids[reply.missing.n++] = dkv_slice_of(fakes[i].id);
    }
    return reply;
}

/* The stream may have ended meanwhile, for example because the mood was BREAK for a moment. If too
 * many HUGE replies are waiting, the next one is lost. */
static inline void fake_send(fake_session *session, dkv_buf *bytes) {
    int err = dkv_rpc_stream_send_buf(session->stream, bytes);
    MUST(err == DKV_OK || err == DKV_ERR_UNAVAILABLE || err == DKV_ERR_BUSY);
    dkv_buf_free(bytes);
}

static inline void fake_answer(fake_session *session, uint64_t id, const dkv_request *request) {
    fake_node *node = session->node;
    dkv_reply reply = fake_reply(node, request);
    dkv_op op = request->op;
    dkv_buf out = {0};
    int mood = atomic_load(&node->mood);
    switch (mood == HOLD_WRITES && op != DKV_OP_GET ? HOLD : mood) {
    case SILENT: return;
    case BREAK: dkv_rpc_stream_cancel(session->stream); return;
    case FINISH: dkv_rpc_stream_finish(session->stream); return;
    case HOLD: MUST(dkv_wire_put_reply(&session->held, id, op, &reply) == 0); return;
    case GARBAGE:
        MUST(dkv_buf_append(&out, dkv_slice_of("\x0a\xff\xff\xff")) == 0);
        fake_send(session, &out);
        return;
    case HUGE: reply.value = (dkv_slice){fake_huge, sizeof fake_huge}; break;
    case WRONG_ID: MUST(dkv_wire_put_reply(&out, id ^ 0x5555000000000000u, op, &reply) == 0); break;
    case WRONG_KIND: op = op == DKV_OP_GET ? DKV_OP_PUT : DKV_OP_GET; break;
    default: break;
    }
    if (atomic_exchange(&fake_tells_epoch, false)) {
        MUST(dkv_wire_put_epoch(&out, atomic_load(&fake_epoch)) == 0);
    }
    MUST(dkv_wire_put_reply(&out, id, op, &reply) == 0);
    fake_send(session, &out);
}

/* ---- the protocol's handlers ---- */

static inline bool fake_is_second(const fake_session *session) {
    const fake_session *first = NULL;
    for (const fake_session *s = fake_sessions; s; s = s->next) {
        if (s->node == session->node && s->pair == session->pair)
            first = s; /* the list ends with the oldest */
    }
    return first != session;
}

static inline void fake_on_request(void *user, uint64_t id, const dkv_request *request) {
    fake_session *session = user;
    fake_node *node = session->node;
    if (request->cancels) {
        atomic_fetch_add(&node->cancelled, 1);
        return;
    }
    if (request->op == DKV_OP_GET) {
        atomic_fetch_add(&node->reads, 1);
        atomic_fetch_add(&node->failovers, request->failover);
    } else if (request->is_repeated) {
        atomic_store(&node->asked_for, request->ticket.hlc);
    } else {
        atomic_store(&node->ticket, request->ticket.hlc);
        atomic_store(&node->last_seen, request->last_seen.hlc);
        atomic_store(&node->chosen, request->version.hlc);
        atomic_store(&node->resent, request->resent);
        atomic_store(&node->ttl_ms, request->ttl_ms);
        atomic_store(&node->expires_ms, request->expires_ms);
        atomic_fetch_add(&node->writes, 1);
    }
    atomic_fetch_add(&node->on_second, fake_is_second(session));
    fake_answer(session, id, request);
}

static inline void fake_on_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    fake_session *session = user;
    uint64_t pair = dkv_wire_get_lane(bytes);
    if (pair) session->pair = pair;
    if (atomic_load(&session->node->mood) == ELSEWHERE && dkv_wire_get_cluster_id(bytes)) {
        dkv_rpc_stream_fail(stream, DKV_ERR_PRECONDITION, "another cluster");
        return;
    }
    MUST(dkv_wire_each_request(bytes, fake_on_request, session) == DKV_OK);
    dkv_rpc_stream_flush(stream);
}

static inline void fake_on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    (void)stream, (void)err, (void)detail;
    fake_session *session = user;
    fake_session **at = &fake_sessions;
    while (*at != session) at = &(*at)->next;
    *at = session->next;
    dkv_buf_free(&session->held);
    free(session);
}

static inline void *fake_accept(void *user, dkv_rpc_stream *stream) {
    fake_session *session = calloc(1, sizeof *session);
    MUST(session);
    *session = (fake_session){.next = fake_sessions, .node = user, .stream = stream};
    fake_sessions = session;
    atomic_fetch_add(&session->node->sessions, 1);
    return session;
}

static inline void fake_on_map(void *user, dkv_rpc_call *call, dkv_slice request,
                               uint32_t timeout) {
    (void)request, (void)timeout;
    fake_node *node = user;
    dkv_buf out = {0};
    if (atomic_load(&node->mood) == NO_MAP) {
        dkv_rpc_call_reply(call, DKV_ERR_PRECONDITION, "no map yet", (dkv_slice){0});
        return;
    }
    dkv_cluster_map *map;
    MUST(dkv_cluster_map_clone(fake_map, &map) == 0);
    map->cluster_id += atomic_load(&node->mood) == ELSEWHERE;
    if (atomic_load(&fake_epoch)) map->epoch = atomic_load(&fake_epoch);
    MUST(dkv_wire_put_map(&out, map) == 0);
    if (atomic_load(&fake_takes_tickets)) {
        MUST(dkv_wire_put_map_time(&out, 1000) == 0 &&
             dkv_wire_put_map_takes_tickets(&out, false) == 0);
    }
    dkv_cluster_map_del(map);
    dkv_rpc_call_reply(call, DKV_OK, "", dkv_buf_slice(&out));
    dkv_buf_free(&out);
}

static inline void fake_on_status(void *user, dkv_rpc_call *call, dkv_slice request,
                                  uint32_t timeout) {
    (void)request, (void)timeout;
    dkv_rpc_call_reply(call, DKV_OK, "", dkv_slice_of(((fake_node *)user)->id));
}

/* ---- lifecycle ---- */

static const dkv_rpc_stream_events fake_events = {
    .message = fake_on_message,
    .closed = fake_on_closed,
};
static const dkv_rpc_method fake_methods[] = {
    {.path = "/dkv.v1.KV/Session", .accept = fake_accept, .events = &fake_events},
    {.path = "/dkv.v1.KV/Map", .unary = fake_on_map},
    {.path = "/dkv.v1.Admin/Status", .unary = fake_on_status},
};

static inline const dkv_rpc_method *fake_find(dkv_slice path) {
    for (int i = 0; i < 3; i++) {
        if (dkv_slice_eq(path, dkv_slice_of(fake_methods[i].path))) return &fake_methods[i];
    }
    return NULL;
}

static inline void fake_take(void *user, int fd) {
    fake_node *node = user;
    struct epoll_event event = {.events = 0};
    struct pollfd ready = {.fd = fd, .events = POLLIN};
    uint8_t bytes[1024];
    dkv_native_hello hello = {.len = 1};
    size_t len = 0;
    while (len < hello.len) {
        MUST(poll(&ready, 1, -1) == 1);
        ssize_t n = recv(fd, bytes + len, hello.len - len, 0);
        if (n <= 0) { /* the client has given up */
            close(fd);
            return;
        }
        len += (size_t)n;
        if (dkv_gateway_begins((dkv_slice){bytes, len})) { /* these nodes are no gateways */
            close(fd);
            return;
        }
        MUST(dkv_native_read_hello((dkv_slice){bytes, len}, &hello));
    }
    dkv_native_client client = {
        .socket = {.fd = fd}, .method = fake_find(hello.path), .timeout_ms = hello.timeout_ms};
    pthread_mutex_lock(&fake_lock);
    MUST(client.method && epoll_ctl(fake_epoll, EPOLL_CTL_ADD, fd, &event) == 0);
    MUST(dkv_native_accept(&node->native, &client) == DKV_OK);
    pthread_mutex_unlock(&fake_lock);
}

static inline void fake_listen(fake_node *node) {
    char address[32];
    uint16_t port = 0;
    snprintf(address, sizeof address, "127.0.0.1:%u", atomic_load(&node->port));
    int err =
        dkv_rpc_server_new(fake_loop, address, 0, fake_methods, 3, node, &node->server, &port);
    if (err) return; /* the old socket may still be open: retried in the next round */
    atomic_store(&node->port, port);
    atomic_store(&node->is_up, true);
    if (!fake_is_native) return;
    node->native = (dkv_native){.epoll = fake_epoll, .memory_max = SIZE_MAX, .user = node};
    dkv_rpc_server_divert(node->server, DKV_NATIVE_MAGIC, fake_take, node);
}

static inline void fake_apply_up(fake_node *node) {
    if (atomic_load(&node->up) && !node->server) fake_listen(node);
    if (!atomic_load(&node->up) && node->server) {
        pthread_mutex_unlock(&fake_lock); /* fake_take may wait for it */
        dkv_rpc_server_del(node->server);
        pthread_mutex_lock(&fake_lock);
        dkv_native_close(&node->native);
        node->server = NULL;
        atomic_store(&node->is_up, false);
    }
}

static inline void fake_release(fake_session *session) {
    if (session->held.len == 0 || atomic_load(&session->node->mood) != ANSWER) return;
    fake_send(session, &session->held);
    dkv_rpc_stream_flush(session->stream);
}

static inline void fake_poll_native(void) {
    struct epoll_event events[16];
    pthread_mutex_unlock(&fake_lock);
    int n = epoll_wait(fake_epoll, events, 16, 5);
    pthread_mutex_lock(&fake_lock);
    for (int i = 0; i < n; i++) dkv_native_note(&events[i]);
    for (int i = 0; i < FAKES; i++) {
        while (dkv_native_run(&fakes[i].native)) {
        }
        dkv_native_bury(&fakes[i].native);
    }
}

static inline void *fake_run(void *unused) {
    (void)unused;
    pthread_mutex_lock(&fake_lock);
    while (atomic_load(&fake_running)) {
        for (int i = 0; i < FAKES; i++) fake_apply_up(&fakes[i]);
        for (fake_session *s = fake_sessions; s; s = s->next) fake_release(s);
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        int64_t now_ns = (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
        dkv_rpc_loop_poll(fake_loop, fake_is_native ? 0 : now_ns + 5000000, 64);
        if (fake_is_native) fake_poll_native();
    }
    pthread_mutex_unlock(&fake_lock);
    return NULL;
}

static inline void fake_set_up(int i, bool up) {
    atomic_store(&fakes[i].up, up);
    while (atomic_load(&fakes[i].is_up) != up) fake_sleep_ms(1);
}

static inline void fake_start(void) {
    CHECK(dkv_rpc_loop_new(&fake_loop) == DKV_OK);
    CHECK(dkv_cluster_map_new("fake", FAKES, &fake_map) == DKV_OK);
    fake_map->cluster_id = 0xC1D;
    fake_is_native = fake_is_mixed || getenv("DKV_TEST_NATIVE");
    fake_epoll = epoll_create1(EPOLL_CLOEXEC);
    atomic_store(&fake_running, true);
    atomic_store(&fake_epoch, 0);
    memset(fakes, 0, sizeof fakes);
    for (int i = 0; i < FAKES; i++) {
        snprintf(fakes[i].id, sizeof fakes[i].id, "n%d", i + 1);
        fakes[i].up = true;
        fake_listen(&fakes[i]);
        CHECK(fakes[i].server);
        char address[32];
        snprintf(address, sizeof address, "127.0.0.1:%u", fakes[i].port);
        dkv_member member = {.id = fakes[i].id, .address = address};
        if (fake_is_native && (i == 0 || !fake_is_mixed)) member.plain = address;
        CHECK(dkv_cluster_map_add(fake_map, &member) == DKV_OK);
    }
    CHECK(pthread_create(&fake_thread, NULL, fake_run, NULL) == 0);
}

static inline void fake_stop(void) {
    atomic_store(&fake_running, false);
    dkv_rpc_loop_wake(fake_loop);
    CHECK(pthread_join(fake_thread, NULL) == 0);
    for (int i = 0; i < FAKES; i++) dkv_rpc_server_del(fakes[i].server);
    for (int i = 0; i < FAKES; i++) dkv_native_close(&fakes[i].native);
    close(fake_epoll);
    dkv_rpc_loop_del(fake_loop);
    dkv_cluster_map_del(fake_map);
    atomic_store(&fake_takes_tickets, false);
}

/* ---- the client of a test ---- */

#define LONG_MS 60000u /* longer than any test takes */
#define CLIENT_NUMBER 1u

static dkv_client *client;

static inline void fake_seeds(char *seeds, size_t size) {
    snprintf(seeds, size, "127.0.0.1:%u, 127.0.0.1:%u,127.0.0.1:%u", fakes[0].port, fakes[1].port,
             fakes[2].port);
}

static inline void begin_with(uint32_t hedge_ms) {
    char seeds[128];
    char why[DKV_DETAIL_MAX];
    fake_start();
    fake_seeds(seeds, sizeof seeds);
    dkv_client_options options = {.seeds = seeds,
                                  .timeout_ms = LONG_MS,
                                  .hedge_ms = hedge_ms,
                                  .silence_ms = hedge_ms < LONG_MS ? 0 : hedge_ms,
                                  .number = CLIENT_NUMBER};
    CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
}

/* Starts the nodes and a client that passes over no slow node: on a busy machine that would be
 * random. The thread sanitizer alone stops a thread for half a second when it first looks up the
 * names in a report that it then suppresses. */
static inline void begin(void) {
    begin_with(LONG_MS);
}

/* As begin, with a client that hedges slow reads, and whose writes avoid silent nodes. */
static inline void begin_hedging(void) {
    begin_with(0);
}

static inline void end(void) {
    dkv_client_del(client);
    fake_stop();
}

static inline void set_mood(int i, fake_mood mood) {
    atomic_store(&fakes[i].mood, mood);
}

static inline void set_moods(fake_mood mood) {
    for (int i = 0; i < FAKES; i++) set_mood(i, mood);
}

/* The number of reads that all nodes have received. */
static inline unsigned reads(void) {
    return fakes[0].reads + fakes[1].reads + fakes[2].reads;
}

static inline unsigned writes(void) {
    return fakes[0].writes + fakes[1].writes + fakes[2].writes;
}

static inline unsigned requests(void) {
    return reads() + writes();
}

static inline dkv_client_op op_of(dkv_op kind, const char *key, uint32_t timeout_ms) {
    dkv_client_op op = {
        .request = {.op = kind, .key = dkv_slice_of(key), .timeout_ms = timeout_ms},
    };
    if (kind == DKV_OP_PUT) op.request.value = dkv_slice_of("some value");
    return op;
}

#endif
