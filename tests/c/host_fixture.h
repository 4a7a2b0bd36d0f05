/* Shared by the tests of host/: a cluster of real nodes, each on a thread of this process, and
 * a client that speaks the protocol directly. */
#ifndef DKV_TESTS_HOST_FIXTURE_H
#define DKV_TESTS_HOST_FIXTURE_H

#include <arpa/inet.h>
#include <ftw.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "check.h"
#include "server/internal.h"
#include "tsan_quiet.h"

#define NODES_MAX 3u
#define WAIT_LIMIT_S 60 /* a longer wait fails the test */

/* ---- nodes ---- */

typedef struct test_node {
    char id[8];
    char dir[64];
    int port_holder; /* a socket that is bound but does not listen: reserves the port */
    dkv_host *host;  /* NULL: not running */
    pthread_t thread;
    int result; /* of dkv_host_run */
    atomic_bool ended;
    atomic_bool syncs_fail;
    atomic_bool syncs_wait; /* syncs of the log do not end */
    atomic_bool reads_wait; /* reads of the log do not end */
    atomic_uint reads;      /* reads of the log that have begun */
} test_node;

typedef struct cluster {
    dkv_cluster_map *map;
    test_node nodes[NODES_MAX];
    char dir[32];
    dkv_durability durability;
    uint32_t interval_ms;
    bool sets_need_all;
    dkv_rpc_loop *loop; /* the client's */
    dkv_rpc_channel *channels[NODES_MAX];
} cluster;

static inline void on_log(void *user, const dkv_notice *notice) {
    const test_node *node = user;
    if (getenv("DKV_TEST_LOG"))
        fprintf(stderr, "%s: [%d] %s\n", node->id, notice->level, notice->text);
}

static inline int disk_fault(void *user, const dkv_disk_job *job) {
    test_node *node = user;
    const struct timespec pause = {.tv_nsec = 1000000};
    if (job->file.kind != DKV_FILE_SEGMENT) return DKV_OK;
    if (job->op == DKV_DISK_READ) {
        atomic_fetch_add(&node->reads, 1);
        while (atomic_load(&node->reads_wait)) nanosleep(&pause, NULL);
    }
    while (job->op == DKV_DISK_SYNC && atomic_load(&node->syncs_wait)) nanosleep(&pause, NULL);
    return job->op == DKV_DISK_SYNC && atomic_load(&node->syncs_fail) ? DKV_ERR_IO : DKV_OK;
}

static inline void *run_node(void *user) {
    test_node *node = user;
    node->result = dkv_host_run(node->host);
    atomic_store(&node->ended, true);
    return NULL;
}

static inline dkv_host_options options_of(cluster *c, unsigned i) {
    return (dkv_host_options){
        .map = c->map,
        .id = c->nodes[i].id,
        .plain = "127.0.0.1:0",
        .plain_sets_all = c->sets_need_all,
        .data_dir = c->nodes[i].dir,
        .timing = {.silence_ms = 30000}, /* long, because sanitizers and busy machines are slow */
        .durability = c->durability,
        .interval_ms = c->interval_ms,
        .log = on_log,
        .log_user = &c->nodes[i],
    };
}

static inline void start_with(cluster *c, unsigned i, const dkv_host_options *options) {
    test_node *node = &c->nodes[i];
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_host_new(options, &node->host, why) == DKV_OK);
    dkv_disk_set_fault(node->host->disk, disk_fault, node);
    atomic_store(&node->ended, false);
    CHECK(pthread_create(&node->thread, NULL, run_node, node) == 0);
}

static inline void start(cluster *c, unsigned i) {
    dkv_host_options options = options_of(c, i);
    start_with(c, i, &options);
}

/* Waits until dkv_host_run returns, and frees the host. */
static inline int join_node(test_node *node) {
    pthread_join(node->thread, NULL);
    dkv_host_del(node->host);
    node->host = NULL;
    return node->result;
}

static inline int stop(cluster *c, unsigned i) {
    dkv_host_stop(c->nodes[i].host);
    return join_node(&c->nodes[i]);
}

static inline int reserve_port(uint16_t *port) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    int on = 1;
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t len = sizeof address;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    CHECK(fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0);
    CHECK(bind(fd, (struct sockaddr *)&address, sizeof address) == 0);
    CHECK(getsockname(fd, (struct sockaddr *)&address, &len) == 0);
    *port = ntohs(address.sin_port);
    return fd;
}

static inline void add_node(cluster *c, unsigned i) {
    test_node *node = &c->nodes[i];
    char address[32];
    uint16_t port;
    snprintf(node->id, sizeof node->id, "n%u", i + 1);
    char dir[sizeof node->dir]; /* gcc takes the two parts of `c` for overlapping */
    snprintf(dir, sizeof dir, "%s/%s", c->dir, node->id);
    memcpy(node->dir, dir, sizeof dir);
    node->port_holder = reserve_port(&port);
    snprintf(address, sizeof address, "127.0.0.1:%u", port);
    dkv_member member = {.id = node->id, .address = address};
    CHECK(dkv_cluster_map_add(c->map, &member) == DKV_OK);
    CHECK(dkv_rpc_channel_new(c->loop, address, &c->channels[i]) == DKV_OK);
}

/* Creates a cluster whose three nodes hold every key. It is static because a failed test ends by
 * longjmp. */
static inline cluster *new_cluster(void) {
    static cluster c;
    c = (cluster){.dir = "/tmp/dkv-test-XXXXXX"};
    CHECK(mkdtemp(c.dir));
    CHECK(dkv_rpc_loop_new(&c.loop) == DKV_OK);
    CHECK(dkv_cluster_map_new("test", NODES_MAX, &c.map) == DKV_OK);
    c.map->epoch = 1;
    c.map->cluster_id = 0xC1D;
    for (unsigned i = 0; i < NODES_MAX; i++) add_node(&c, i);
    return &c;
}

static inline cluster *start_cluster(void) {
    cluster *c = new_cluster();
    for (unsigned i = 0; i < NODES_MAX; i++) start(c, i);
    return c;
}

static inline int remove_one(const char *path, const struct stat *info, int kind, struct FTW *at) {
    (void)info;
    (void)kind;
    (void)at;
    return remove(path);
}

static inline void end_cluster(cluster *c) {
    for (unsigned i = 0; i < NODES_MAX; i++) {
        if (c->nodes[i].host) CHECK(stop(c, i) == DKV_OK);
        dkv_rpc_channel_del(c->channels[i]);
        close(c->nodes[i].port_holder);
    }
    dkv_rpc_loop_del(c->loop);
    dkv_cluster_map_del(c->map);
    nftw(c->dir, remove_one, 8, FTW_DEPTH | FTW_PHYS);
}

/* ---- waiting ---- */

static inline int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* Polls the client's loop until `condition` holds. */
#define AWAIT(c, condition)                                                      \
    do {                                                                         \
        int64_t limit_ns = now_ns() + WAIT_LIMIT_S * (int64_t)1000000000;        \
        while (!(condition)) {                                                   \
            CHECK(now_ns() < limit_ns);                                          \
            dkv_rpc_loop_poll((c)->loop, now_ns() + 10 * (int64_t)1000000, 256); \
        }                                                                        \
    } while (0)

/* ---- unary calls ---- */

typedef struct answer {
    bool done;
    int err;
    char detail[DKV_DETAIL_MAX];
    dkv_buf bytes;
} answer;

static inline void on_answer(void *user, int err, const char *detail, dkv_slice bytes) {
    answer *a = user;
    a->err = err;
    snprintf(a->detail, sizeof a->detail, "%s", detail);
    CHECK(dkv_buf_append(&a->bytes, bytes) == DKV_OK);
    a->done = true;
}

/* Calls `method` on node i. The caller frees the answer's bytes. */
static inline answer call(cluster *c, unsigned i, const char *method, dkv_slice request) {
    answer a = {0};
    CHECK(dkv_rpc_unary(c->channels[i], method, request, 10000, on_answer, &a) == DKV_OK);
    AWAIT(c, a.done);
    return a;
}

static inline Dkv__V1__ActivityReply *activity_of(cluster *c, unsigned i, const char *key,
                                                  uint64_t last) {
    uint8_t bytes[64];
    Dkv__V1__ActivityRequest request;
    dkv__v1__activity_request__init(&request);
    request.key = (ProtobufCBinaryData){strlen(key), (uint8_t *)key};
    request.last_notice = last;
    answer a = call(c, i, "/dkv.v1.Admin/Activity",
                    (dkv_slice){bytes, dkv__v1__activity_request__pack(&request, bytes)});
    CHECK(a.err == DKV_OK);
    Dkv__V1__ActivityReply *reply =
        dkv__v1__activity_reply__unpack(NULL, a.bytes.len, a.bytes.data);
    CHECK(reply);
    dkv_buf_free(&a.bytes);
    return reply;
}

/* ---- sessions ---- */

#define IDS_MAX 65536u

typedef struct session {
    dkv_rpc_stream *stream; /* NULL: closed */
    int err;                /* why it ended */
    size_t n_replies;
    size_t n_large;         /* replies of more than DKV_WIRE_LARGE bytes */
    struct session *ids_of; /* where replies are recorded; both sessions of a pair use the same */
    struct {
        bool answered;
        int err;
        dkv_outcome outcome;
        size_t value_len;
        uint64_t value_sum;
    } by_id[IDS_MAX];
} session;

static inline void on_reply(void *user, uint64_t id, const dkv_reply *reply) {
    session *s = user;
    session *of = s->ids_of;
    CHECK(id < IDS_MAX && !of->by_id[id].answered);
    of->by_id[id].answered = true;
    of->by_id[id].err = reply->err;
    of->by_id[id].outcome = reply->outcome;
    of->by_id[id].value_len = reply->value.len;
    of->by_id[id].value_sum = dkv_checksum(reply->value, 0);
    s->n_replies++;
    s->n_large += reply->value.len > DKV_WIRE_LARGE;
}

static inline void on_session_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    (void)stream;
    CHECK(dkv_wire_each_reply(bytes, on_reply, user, &(uint64_t){0}) == DKV_OK);
}

static inline void on_session_closed(void *user, dkv_rpc_stream *stream, int err,
                                     const char *detail) {
    session *s = user;
    (void)stream;
    (void)detail;
    s->stream = NULL;
    s->err = err;
}

static const dkv_rpc_stream_events session_events = {
    .message = on_session_message,
    .closed = on_session_closed,
};

/* Opens a session with node i. `pair_of` is the first session of a pair, or NULL. */
static inline session *open_session(cluster *c, unsigned i, session *pair_of) {
    session *s = calloc(1, sizeof *s);
    CHECK(s);
    s->ids_of = pair_of ? pair_of : s;
    CHECK(dkv_rpc_stream_open(c->channels[i], "/dkv.v1.KV/Session", &session_events, s,
                              &s->stream) == DKV_OK);
    return s;
}

static inline void announce_lane(session *s, uint64_t lane) {
    dkv_buf item = {0};
    CHECK(dkv_wire_put_lane(&item, lane) == DKV_OK);
    CHECK(dkv_rpc_stream_send(s->stream, dkv_buf_slice(&item)) == DKV_OK);
    dkv_buf_free(&item);
}

static inline void send_request(session *s, uint64_t id, const dkv_request *request) {
    dkv_buf item = {0};
    CHECK(dkv_wire_put_request(&item, id, request) == DKV_OK);
    CHECK(dkv_rpc_stream_send(s->stream, dkv_buf_slice(&item)) == DKV_OK);
    dkv_buf_free(&item);
}

static inline void close_session(cluster *c, session *s) {
    if (s->stream) dkv_rpc_stream_cancel(s->stream);
    AWAIT(c, !s->stream);
    free(s);
}

static inline dkv_request put_of(const char *key, dkv_slice value) {
    return (dkv_request){
        .op = DKV_OP_PUT, .timeout_ms = 60000, .key = dkv_slice_of(key), .value = value};
}

static inline dkv_request get_of(const char *key) {
    return (dkv_request){.op = DKV_OP_GET, .timeout_ms = 60000, .key = dkv_slice_of(key)};
}

/* Sends a request on a new session, and repeats it until it succeeds: nodes that have just started
 * may not be connected yet. */
static inline void run_until_ok(cluster *c, unsigned i, const dkv_request *request) {
    session *s = open_session(c, i, NULL);
    for (uint64_t id = 0;; id++) {
        send_request(s, id, request);
        dkv_rpc_stream_flush(s->stream);
        AWAIT(c, s->by_id[id].answered || !s->stream);
        CHECK(s->stream);
        if (s->by_id[id].err == DKV_OK) break;
        CHECK(s->by_id[id].err == DKV_ERR_UNAVAILABLE);
        CHECK(id < 1000);
        int64_t pause_ns = now_ns() + 10 * (int64_t)1000000;
        AWAIT(c, now_ns() > pause_ns);
    }
    close_session(c, s);
}

/* A socket that is connected to this port of a node. */
static inline int connect_client(const char *address) {
    struct sockaddr_in to = {.sin_family = AF_INET};
    struct timeval limit = {.tv_sec = WAIT_LIMIT_S};
    int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    to.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    to.sin_port = htons((uint16_t)atoi(strrchr(address, ':') + 1));
    CHECK(fd >= 0 && connect(fd, (struct sockaddr *)&to, sizeof to) == 0);
    CHECK(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0);
    CHECK(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0);
    return fd;
}

#endif
