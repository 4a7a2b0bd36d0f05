/* Tests of dkv's own protocol (rpc/native.h) with three real nodes: well-behaved clients, and
 * others. The files test_client*.c test the client's end. */
#include <errno.h>
#include <sys/resource.h>

#include "client/client.h"
#include "host_fixture.h"
#include "native_messages.h"
#include "plain/plain.h"
#include "rpc/native_internal.h"

#define LARGE 1000000u

/* ---- raw clients ---- */

static void put_get(dkv_buf *to, uint64_t id, const char *key) {
    dkv_request get = get_of(key);
    put_request(to, id, &get);
}

/* Sends and frees the bytes. */
static void send_all(int fd, dkv_buf *bytes) {
    size_t at = 0;
    while (at < bytes->len) {
        ssize_t n = send(fd, bytes->data + at, bytes->len - at, MSG_NOSIGNAL);
        CHECK(n > 0);
        at += (size_t)n;
    }
    dkv_buf_free(bytes);
}

static void receive(int fd, void *to, size_t len) {
    for (size_t at = 0; at < len;) {
        ssize_t n = recv(fd, (char *)to + at, len - at, 0);
        CHECK(n > 0);
        at += (size_t)n;
    }
}

/* Returns whether further calls may follow. */
static bool receive_welcome(int fd) {
    uint8_t welcome[8];
    receive(fd, welcome, sizeof welcome);
    const uint8_t expected[8] = {0xD4, 'd', 'k', 'v', 1, welcome[5] == 1};
    CHECK(memcmp(welcome, expected, sizeof welcome) == 0);
    return welcome[5];
}

/* Receives a frame and returns its kind. The caller frees the content. */
static unsigned receive_frame(int fd, dkv_buf *content) {
    uint8_t head[4];
    receive(fd, head, sizeof head);
    size_t len = dkv_le32(head) & 0xFFFFFF;
    CHECK(dkv_buf_reserve(content, len + 1) == DKV_OK);
    receive(fd, content->data, len);
    content->len = len;
    return head[3];
}

static bool is_closed(int fd) {
    char rest[4096];
    ssize_t n;
    do {
        n = recv(fd, rest, sizeof rest, 0);
    } while (n > 0);
    return n == 0 || errno == ECONNRESET;
}

typedef struct received {
    unsigned n;
    size_t value_bytes;
    int err;
} received;

static void note_reply(void *user, uint64_t id, const dkv_reply *reply) {
    received *all = user;
    (void)id;
    all->n++;
    all->value_bytes += reply->value.len;
    if (reply->err) all->err = reply->err;
}

/* Receives replies until there are `n`. */
static received receive_replies(int fd, unsigned n) {
    received all = {0};
    while (all.n < n) {
        dkv_buf content = {0};
        CHECK(receive_frame(fd, &content) == 0);
        CHECK(dkv_wire_each_reply(dkv_buf_slice(&content), note_reply, &all, &(uint64_t){0}) == 0);
        dkv_buf_free(&content);
    }
    return all;
}

static int open_raw(const cluster *c, unsigned i) {
    dkv_buf bytes = {0};
    int fd = connect_client(dkv_host_plain(c->nodes[i].host));
    put_hello(&bytes, SESSION, (dkv_slice){0});
    send_all(fd, &bytes);
    receive_welcome(fd);
    return fd;
}

static cluster *start_ready(void) {
    cluster *c = start_cluster();
    static uint8_t value[LARGE];
    dkv_request small = put_of("first", dkv_slice_of("x"));
    dkv_request large = put_of("large", (dkv_slice){value, sizeof value});
    for (unsigned i = 0; i < NODES_MAX; i++) run_until_ok(c, i, &small);
    run_until_ok(c, 0, &large);
    return c;
}

static void check_still_serves(const cluster *c) {
    dkv_buf bytes = {0};
    int fd = open_raw(c, 0);
    put_get(&bytes, 1, "first");
    send_all(fd, &bytes);
    CHECK(receive_replies(fd, 1).value_bytes == 1);
    close(fd);
}

/* ---- tests ---- */

/* Both ports of a node serve sessions and unary calls, also byte by byte. */
static void both_ports_serve_it(void) {
    cluster *c = start_ready();
    const char *ports[] = {dkv_host_plain(c->nodes[0].host), c->map->members[0].address};
    for (int i = 0; i < 2; i++) {
        dkv_buf bytes = {0}, content = {0};
        int fd = connect_client(ports[i]);
        put_hello(&bytes, SESSION, (dkv_slice){0});
        put_get(&bytes, 7, "first");
        put_get(&bytes, 8, "no such key");
        for (size_t at = 0; at < bytes.len; at++) CHECK(send(fd, bytes.data + at, 1, 0) == 1);
        dkv_buf_free(&bytes);
        receive_welcome(fd);
        received got = receive_replies(fd, 2);
        CHECK(got.value_bytes == 1 && got.err == DKV_ERR_NOT_FOUND);
        close(fd);
        fd = connect_client(ports[i]);
        put_hello(&bytes, "/dkv.v1.KV/Map", (dkv_slice){0});
        put_frame(&bytes, (dkv_slice){0});
        put_frame(&bytes, (dkv_slice){0}); /* a second request without a timeout is not served */
        send_all(fd, &bytes);
        receive_welcome(fd);
        CHECK(receive_frame(fd, &content) == 0);
        dkv_cluster_map *map;
        CHECK(dkv_wire_get_map(dkv_buf_slice(&content), &map) == DKV_OK);
        CHECK(map->n_members == NODES_MAX);
        dkv_cluster_map_del(map);
        content.len = 0;
        CHECK(receive_frame(fd, &content) == 1 && dkv_le32(content.data) == 0);
        shutdown(fd, SHUT_WR); /* the client closes first */
        CHECK(is_closed(fd));
        dkv_buf_free(&content);
        close(fd);
    }
    end_cluster(c);
}

/* A connection serves one call after the other. It ends if its client does not read the replies. */
static void calls_share_a_connection(void) {
    cluster *c = start_ready();
    dkv_buf bytes = {0}, content = {0};
    const dkv_slice timeout = {(const uint8_t[]){0, 0, 1, 0}, 4};
    int fd = connect_client(dkv_host_plain(c->nodes[0].host));
    put_hello(&bytes, "/dkv.v1.KV/Map", (dkv_slice){0});
    put_frame(&bytes, (dkv_slice){0});
    for (int i = 0; i < 3; i++) {
        if (i) put_frame(&bytes, timeout);
        send_all(fd, &bytes);
        if (!i) CHECK(receive_welcome(fd));
        dkv_cluster_map *map;
        CHECK(receive_frame(fd, &content) == 0);
        CHECK(dkv_wire_get_map(dkv_buf_slice(&content), &map) == DKV_OK);
        dkv_cluster_map_del(map);
        content.len = 0;
        CHECK(receive_frame(fd, &content) == 1 && dkv_le32(content.data) == 0);
    }
    for (int i = 0; i < 1000; i++) put_frame(&bytes, timeout);
    while (send(fd, bytes.data, bytes.len, MSG_NOSIGNAL) > 0) continue;
    CHECK(errno == ECONNRESET || errno == EPIPE);
    dkv_buf_free(&bytes);
    dkv_buf_free(&content);
    close(fd);
    check_still_serves(c);
    end_cluster(c);
}

/* A node of another cluster performs nothing, and says why. */
static void another_cluster_is_refused(void) {
    cluster *c = start_ready();
    dkv_buf bytes = {0}, batch = {0}, content = {0};
    int fd = connect_client(dkv_host_plain(c->nodes[0].host));
    CHECK(dkv_wire_put_cluster_id(&batch, 0xBAD) == DKV_OK);
    put_hello(&bytes, SESSION, (dkv_slice){0});
    put_frame(&bytes, dkv_buf_slice(&batch));
    dkv_buf_free(&batch);
    send_all(fd, &bytes);
    receive_welcome(fd);
    CHECK(receive_frame(fd, &content) == 1);
    CHECK((int32_t)dkv_le32(content.data) == DKV_ERR_PRECONDITION);
    dkv_buf_free(&content);
    close(fd);
    end_cluster(c);
}

/* Whatever does not follow the protocol ends only its own connection. */
static void garbage_ends_its_connection(void) {
    cluster *c = start_ready();
    static const uint8_t other_version[12] = {0xD4, 'd', 'k', 'v', 2};
    static const uint8_t too_long[4] = {0xFF, 0xFF, 0xFF, 0};
    static const uint8_t unknown_kind[4] = {0, 0, 0, 9};
    static const uint8_t end_of_client[8] = {4, 0, 0, 1};
    static const uint8_t no_batch[8] = {4, 0, 0, 0, 0x0A, 0xFF, 0xFF, 0xFF};
    const struct {
        const char *path;
        const void *bytes;
        size_t len;
    } cases[] = {
        {NULL, other_version, sizeof other_version},
        {NULL, "\xD4*1\r\n$4\r\nPING\r\n", 15},
        {"/no/such/method", NULL, 0},
        {"/dkv.v1.Peer/Exchange", NULL, 0}, /* only for nodes */
        {SESSION, too_long, sizeof too_long},
        {SESSION, unknown_kind, sizeof unknown_kind},
        {SESSION, end_of_client, sizeof end_of_client},
        {SESSION, no_batch, sizeof no_batch},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        dkv_buf bytes = {0};
        int fd = connect_client(dkv_host_plain(c->nodes[0].host));
        if (cases[i].path) put_hello(&bytes, cases[i].path, (dkv_slice){0});
        put(&bytes, cases[i].bytes, cases[i].len);
        send_all(fd, &bytes);
        CHECK(is_closed(fd));
        close(fd);
    }
    check_still_serves(c);
    end_cluster(c);
}

static size_t memory_of(const cluster *c) {
    dkv_host *host = c->nodes[0].host;
    dkv_lock_take(&host->lock);
    size_t memory = host->plain->native.memory;
    dkv_lock_release(&host->lock);
    return memory;
}

/* A client that asks for many large values and reads nothing gets only some of them. Others are
 * served. When it reads, it gets everything. */
static void a_client_that_does_not_read_waits(void) {
    cluster *c = start_ready();
    const unsigned n = 200;
    dkv_buf bytes = {0};
    int lazy = open_raw(c, 0);
    for (unsigned i = 0; i < n; i++) put_get(&bytes, i, "large");
    send_all(lazy, &bytes);
    check_still_serves(c);
    CHECK(memory_of(c) < 64u << 20);
    CHECK(receive_replies(lazy, n).value_bytes == (size_t)n * LARGE);
    close(lazy);
    end_cluster(c);
}

/* If clients together leave too much unread, those that use most lose their connections. */
static void memory_is_limited(void) {
    cluster *c = start_ready();
    int lazy[8];
    dkv_host *host = c->nodes[0].host;
    dkv_lock_take(&host->lock);
    host->plain->native.memory_max = 16u << 20;
    dkv_lock_release(&host->lock);
    for (int i = 0; i < 8; i++) {
        dkv_buf bytes = {0};
        lazy[i] = open_raw(c, 0);
        for (unsigned k = 0; k < 100; k++) put_get(&bytes, k, "large");
        send_all(lazy[i], &bytes);
    }
    check_still_serves(c);
    CHECK(memory_of(c) < 64u << 20);
    unsigned n_closed = 0;
    for (int i = 0; i < 8; i++) {
        size_t got = 0;
        char some[65536];
        ssize_t n;
        while (got < 100 * (size_t)LARGE && (n = recv(lazy[i], some, sizeof some, 0)) > 0) {
            got += (size_t)n;
        }
        n_closed += got < 100 * (size_t)LARGE;
        close(lazy[i]);
    }
    CHECK(n_closed > 0);
    end_cluster(c);
}

/* Clients that stop in the middle of a large put lose their connections before others do. */
static void stalled_clients_make_room(void) {
    static uint8_t value[LARGE];
    const dkv_request large = put_of("large", (dkv_slice){value, sizeof value});
    cluster *c = start_ready();
    dkv_host *host = c->nodes[0].host;
    dkv_buf bytes = {0};
    int stalled = open_raw(c, 0), good = open_raw(c, 0);
    put_request(&bytes, 1, &large);
    bytes.len = 100000;
    send_all(stalled, &bytes);
    AWAIT(c, memory_of(c) > LARGE);
    usleep(DKV_SOCKET_STALL_NS / 1000 + 500000);
    dkv_lock_take(&host->lock);
    host->plain->native.memory_max = LARGE * 3 / 2; /* for one of the two */
    dkv_lock_release(&host->lock);
    put_request(&bytes, 1, &large);
    send_all(good, &bytes);
    CHECK(receive_replies(good, 1).n == 1);
    CHECK(is_closed(stalled));
    close(stalled);
    close(good);
    end_cluster(c);
}

/* What a client has sent before it closes its side is still answered. */
static void the_last_requests_are_answered(void) {
    cluster *c = start_ready();
    dkv_buf bytes = {0}, content = {0};
    int fd = open_raw(c, 1);
    for (unsigned i = 0; i < 500; i++) put_get(&bytes, i, i % 100 ? "first" : "large");
    send_all(fd, &bytes);
    shutdown(fd, SHUT_WR);
    received got = receive_replies(fd, 500);
    CHECK(!got.err && got.value_bytes == 495 + 5 * (size_t)LARGE);
    CHECK(receive_frame(fd, &content) == 1 && dkv_le32(content.data) == 0 && is_closed(fd));
    dkv_buf_free(&content);
    close(fd);
    end_cluster(c);
}

/* Clients may leave in any state. */
static void clients_may_leave_early(void) {
    cluster *c = start_ready();
    for (unsigned i = 0; i < 200; i++) {
        dkv_buf bytes = {0};
        int fd =
            connect_client(i % 2 ? dkv_host_plain(c->nodes[0].host) : c->map->members[0].address);
        put_hello(&bytes, i % 3 ? SESSION : "/dkv.v1.Admin/Status", (dkv_slice){0});
        for (unsigned k = 0; k < i % 5; k++) put_get(&bytes, k, "large");
        bytes.len -= i % 7;
        send_all(fd, &bytes);
        close(fd);
    }
    check_still_serves(c);
    end_cluster(c);
}

/* A node that stops ends the sessions in order. */
static void a_stop_ends_the_sessions(void) {
    cluster *c = start_ready();
    dkv_buf content = {0};
    int fd = open_raw(c, 0);
    CHECK(stop(c, 0) == DKV_OK);
    CHECK(receive_frame(fd, &content) == 1 && dkv_le32(content.data) == 0 && is_closed(fd));
    dkv_buf_free(&content);
    close(fd);
    end_cluster(c);
}

/* dkv's client finds the cluster through either port, also by the name of the host. */
static void the_client_uses_it(void) {
    cluster *c = start_ready();
    char named[32];
    const char *address = c->map->members[1].address;
    const char *seeds[] = {dkv_host_plain(c->nodes[1].host), address, named};
    snprintf(named, sizeof named, "localhost%s", strrchr(address, ':'));
    for (int i = 0; i < 3; i++) {
        char why[DKV_DETAIL_MAX];
        dkv_client *client;
        dkv_client_options options = {.seeds = seeds[i], .timeout_ms = 60000};
        CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
        dkv_client_op ops[2] = {{.request = get_of("first")}, {.request = get_of("large")}};
        CHECK(dkv_client_start(client, ops, 2) == DKV_OK);
        CHECK(dkv_client_wait(client, ops, 2, 60000));
        CHECK(!ops[0].err && !ops[1].err && ops[1].value_len == LARGE);
        free(ops[0].value);
        free(ops[1].value);
        dkv_client_del(client);
    }
    end_cluster(c);
}

static void on_opened(void *user, dkv_rpc_stream *stream) {
    (void)stream;
    ++*(int *)user;
}

static void ignore_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    (void)user, (void)stream, (void)bytes;
}

static void ignore_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    (void)user, (void)stream, (void)err, (void)detail;
}

/* While there is a connection to a host name, further ones need no lookup. */
static void a_name_is_looked_up_once(void) {
    static const dkv_rpc_stream_events events = {
        .message = ignore_message, .closed = ignore_closed, .opened = on_opened};
    cluster *c = start_ready();
    dkv_native_loop *loop;
    dkv_rpc_stream *streams[2];
    char named[32];
    int n_open = 0;
    snprintf(named, sizeof named, "localhost%s", strrchr(c->map->members[0].address, ':'));
    CHECK(dkv_native_loop_new(NULL, &loop) == DKV_OK);
    for (int i = 0; i < 2; i++) {
        CHECK(dkv_native_open(loop, NULL, named, SESSION, &events, &n_open, &streams[i]) == DKV_OK);
        CHECK((((dkv_native_connection *)(void *)streams[i])->dial == NULL) == (i == 1));
        while (n_open == i) dkv_native_loop_poll(loop, INT64_MAX);
    }
    dkv_native_loop_del(loop);
    end_cluster(c);
}

static void keep_error(void *user, int err, const char *detail, dkv_slice bytes) {
    (void)detail, (void)bytes;
    *(int *)user = err;
}

/* A call fails if there is no descriptor for its socket. The request that it leaves is freed. */
static void a_call_may_fail_at_once(void) {
    dkv_native_loop *loop;
    struct rlimit usual, none;
    int err = 0;
    CHECK(dkv_native_loop_new(NULL, &loop) == DKV_OK);
    CHECK(getrlimit(RLIMIT_NOFILE, &usual) == 0);
    none = (struct rlimit){0, usual.rlim_max};
    CHECK(setrlimit(RLIMIT_NOFILE, &none) == 0);
    CHECK(dkv_native_call(loop, NULL, "127.0.0.1:1", "/dkv.v1.KV/Map", dkv_slice_of("request"),
                          60000, keep_error, &err) == DKV_OK);
    while (!err) dkv_native_loop_poll(loop, INT64_MAX);
    CHECK(err == DKV_ERR_UNAVAILABLE);
    CHECK(setrlimit(RLIMIT_NOFILE, &usual) == 0);
    dkv_native_loop_del(loop);
}

/* Answers a call, and uses up the time of this run. */
static void answer_slowly(void *user, dkv_rpc_call *call, dkv_slice request, uint32_t timeout_ms) {
    dkv_native *native = user;
    (void)timeout_ms;
    native->turn_ends_ns = 0;
    dkv_rpc_call_reply(call, DKV_OK, "", request);
}

/* Adds a connection that has received so many requests. Returns the client's end. */
static int call_slowly(dkv_native *native, unsigned requests) {
    static const dkv_rpc_method method = {.path = "/slow", .unary = answer_slowly};
    int ends[2];
    CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    CHECK(epoll_ctl(native->epoll, EPOLL_CTL_ADD, ends[1], &(struct epoll_event){0}) == 0);
    dkv_native_client client = {.socket = {.fd = ends[1]}, .method = &method};
    for (unsigned i = 0; i < requests; i++) put_frame(&client.socket.in, dkv_slice_of("request"));
    CHECK(dkv_native_accept(native, &client) == DKV_OK);
    return ends[0];
}

/* Bytes that follow the request of a slow call do not keep the node busy after its answer. */
static void an_answered_call_needs_no_more_runs(void) {
    dkv_native native = {.epoll = epoll_create1(0), .memory_max = LARGE, .user = &native};
    int fd = call_slowly(&native, 2);
    for (int runs = 0; dkv_native_run(&native); runs++) CHECK(runs < 10);
    CHECK(native.n_connections == 1); /* it waits until the client closes */
    dkv_native_close(&native);
    close(fd);
    close(native.epoll);
}

static bool is_answered(int fd) {
    char bytes[256];
    ssize_t n = recv(fd, bytes, sizeof bytes, MSG_PEEK);
    return n > 0 && memmem(bytes, (size_t)n, "request", 7);
}

/* Each run has time for only one call. Later connections do not overtake those that wait. */
static void connections_take_turns_in_order(void) {
    dkv_native native = {.epoll = epoll_create1(0), .memory_max = LARGE, .user = &native};
    int fds[6];
    for (int i = 0; i < 6; i++) {
        fds[i] = call_slowly(&native, 1);
        if (i == 2) dkv_native_run(&native);
    }
    do {
        for (int i = 1; i < 6; i++) CHECK(is_answered(fds[i - 1]) || !is_answered(fds[i]));
    } while (dkv_native_run(&native));
    for (int i = 0; i < 6; i++) CHECK(is_answered(fds[i]));
    dkv_native_close(&native);
    for (int i = 0; i < 6; i++) close(fds[i]);
    close(native.epoll);
}

static const check_test tests[] = {
    CHECK_TEST(both_ports_serve_it),
    CHECK_TEST(calls_share_a_connection),
    CHECK_TEST(another_cluster_is_refused),
    CHECK_TEST(garbage_ends_its_connection),
    CHECK_SLOW_TEST(a_client_that_does_not_read_waits),
    CHECK_SLOW_TEST(memory_is_limited),
    CHECK_SLOW_TEST(stalled_clients_make_room),
    CHECK_TEST(the_last_requests_are_answered),
    CHECK_SLOW_TEST(clients_may_leave_early),
    CHECK_TEST(a_stop_ends_the_sessions),
    CHECK_TEST(the_client_uses_it),
    CHECK_TEST(a_name_is_looked_up_once),
    CHECK_TEST(a_call_may_fail_at_once),
    CHECK_TEST(an_answered_call_needs_no_more_runs),
    CHECK_TEST(connections_take_turns_in_order),
};

CHECK_MAIN(tests)
