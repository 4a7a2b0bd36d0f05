/* Tests of the plain listener (plain/plain.h) with three real nodes, and clients that behave
 * badly. */
#include <errno.h>
#include <sys/ioctl.h>

#include "base/plant.h"
#include "host_fixture.h"
#include "plain/plain.h"

#define LARGE 1000000u

/* ---- clients ---- */

static int connect_to(const cluster *c, unsigned i) {
    return connect_client(dkv_host_plain(c->nodes[i].host));
}

static void send_bytes(int fd, dkv_slice bytes) {
    while (bytes.len) {
        ssize_t n = send(fd, bytes.data, bytes.len, MSG_NOSIGNAL);
        CHECK(n > 0);
        bytes = (dkv_slice){bytes.data + n, bytes.len - (size_t)n};
    }
}

static void send_text(int fd, const char *text) {
    send_bytes(fd, dkv_slice_of(text));
}

static bool receives(int fd, const char *expected) {
    char text[512];
    size_t len = strlen(expected), at = 0;
    CHECK(len < sizeof text);
    while (at < len) {
        ssize_t n = recv(fd, text + at, len - at, 0);
        if (n <= 0) return false;
        at += (size_t)n;
    }
    if (memcmp(text, expected, len) == 0) return true;
    ssize_t more = recv(fd, text + len, sizeof text - len, MSG_DONTWAIT);
    fprintf(stderr, "received: %.*s\n", (int)len + (more > 0 ? (int)more : 0), text);
    return false;
}

static void skip_line(int fd) {
    char next = 0;
    while (next != '\n') CHECK(recv(fd, &next, 1, 0) == 1);
}

static bool is_closed(int fd) {
    char rest[4096];
    ssize_t n;
    do {
        n = recv(fd, rest, sizeof rest, 0);
    } while (n > 0);
    return n == 0 || errno == ECONNRESET;
}

/* Starts a cluster whose nodes can write. */
static cluster *start_ready_with(bool sets_need_all) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    cluster *c = new_cluster();
    c->sets_need_all = sets_need_all;
    for (unsigned i = 0; i < NODES_MAX; i++) start(c, i);
    dkv_request put = put_of("first", dkv_slice_of("x"));
    for (unsigned i = 0; i < NODES_MAX; i++) run_until_ok(c, i, &put);
    return c;
}

static cluster *start_ready(void) {
    return start_ready_with(false);
}

static void put_large(cluster *c) {
    static uint8_t value[LARGE];
    dkv_request put = put_of("large", (dkv_slice){value, sizeof value});
    run_until_ok(c, 0, &put);
}

/* ---- tests ---- */

/* Every node serves every key, in both protocols. */
static void both_protocols_share_the_keys(void) {
    cluster *c = start_ready();
    int one = connect_to(c, 0), other = connect_to(c, 1);
    send_text(one, "*2\r\n$3\r\nGET\r\n$5\r\nfirst\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
    CHECK(receives(one, "$1\r\nx\r\n+OK\r\n"));
    send_text(other, "GET k\r\nDEL k\r\nGET k\r\n");
    CHECK(receives(other, "$1\r\nv\r\n:1\r\n$-1\r\n"));
    close(one);
    close(other);
    end_cluster(c);
}

/* A command may come in pieces of one byte, between those of other clients. */
static void pieces_are_joined(void) {
    cluster *c = start_ready();
    const char *text = "*3\r\n$3\r\nSET\r\n$5\r\npiece\r\n$4\r\n\r\n\r\n\r\nGET piece\r\n";
    int slow = connect_to(c, 0), quick = connect_to(c, 0);
    for (const char *at = text; *at; at++) {
        send_bytes(slow, (dkv_slice){(const uint8_t *)at, 1});
        send_text(quick, "PING\r\n");
        CHECK(receives(quick, "+PONG\r\n"));
    }
    CHECK(receives(slow, "+OK\r\n$4\r\n\r\n\r\n\r\n"));
    close(slow);
    close(quick);
    end_cluster(c);
}

static unsigned count_writers(cluster *c) {
    dkv_host *host = c->nodes[0].host;
    unsigned n = 0;
    dkv_lock_take(&host->lock);
    for (dkv_plain_connection *one = host->plain->connections; one; one = one->next) {
        n += one->group == &host->plain->writers && one->socket.fd >= 0;
    }
    dkv_lock_release(&host->lock);
    return n;
}

/* Each connection writes a key of its own, all of them at once. */
static void write_together(const int *fds, unsigned n, unsigned value) {
    char text[64];
    for (unsigned i = 0; i < n; i++) {
        snprintf(text, sizeof text, "SET key%u %05u\r\n", i, value);
        send_text(fds[i], text);
    }
    for (unsigned i = 0; i < n; i++) CHECK(receives(fds[i], "+OK\r\n"));
}

/* Connections that only write are gathered, in larger numbers than one look at them finds. Each of
 * them is still served alone, stops being a writer when it reads, and may leave at any time. */
static void writers_are_gathered_until_they_read(void) {
    enum { N = 200 };
    cluster *c = start_ready();
    int fds[N];
    char text[64];
    unsigned value = 0;
    for (unsigned i = 0; i < N; i++) fds[i] = connect_to(c, 0);
    while (count_writers(c) < N / 2 && value < 5000) write_together(fds, N, ++value);
    CHECK(count_writers(c) >= N / 2);
    for (unsigned i = 0; i < N; i++) write_together(&fds[i], 1, value);
    for (unsigned i = N / 2; i < N; i++) {
        if (i % 2) send_text(fds[i], "SET unread answer\r\n");
        close(fds[i]);
    }
    for (unsigned i = 0; i < N / 2; i++) {
        snprintf(text, sizeof text, "GET key%u\r\n", i);
        send_text(fds[i], text);
        snprintf(text, sizeof text, "$5\r\n%05u\r\n", value);
        CHECK(receives(fds[i], text));
    }
    for (int tries = 0; count_writers(c) && tries < 60000; tries++) usleep(1000);
    CHECK(count_writers(c) == 0);
    while (!count_writers(c) && value < 10000) write_together(fds, N / 2, ++value);
    end_cluster(c); /* with writers */
    for (unsigned i = 0; i < N / 2; i++) close(fds[i]);
}

/* Garbage and absurd lengths end only their own connection, after an error. */
static void garbage_ends_its_connection(void) {
    cluster *c = start_ready();
    const char *texts[] = {"*1\r\n$99999999999\r\n", "*2147483648\r\n", "\x16\x03\x01\x02",
                           "*1\r\n:1\r\n"};
    int good = connect_to(c, 0);
    for (size_t i = 0; i < 4; i++) {
        int bad = connect_to(c, 0);
        send_text(bad, texts[i]);
        CHECK(receives(bad, "-ERR Protocol error") && is_closed(bad));
        close(bad);
    }
    int half = connect_to(c, 0); /* the rest of this command never comes */
    send_text(half, "*1\r\n$1000000\r\nabc");
    close(half);
    send_text(good, "GET first\r\n");
    CHECK(receives(good, "$1\r\nx\r\n"));
    close(good);
    end_cluster(c);
}

/* Ends a command with a value that is one MiB too long. */
static void send_too_long(int fd, uint8_t each) {
    static uint8_t part[DKV_VALUE_MAX];
    memset(part, each, sizeof part);
    send_text(fd, "$68157440\r\n");
    for (int i = 0; i < 65; i++) send_bytes(fd, (dkv_slice){part, sizeof part});
}

/* The bytes of a value that is too long are skipped, even if they look like dkv's own protocol. */
static void a_value_cannot_contain_commands(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0);
    send_text(fd, "*5\r\n$4\r\nMSET\r\n$1\r\nk\r\n");
    send_too_long(fd, DKV_NATIVE_MAGIC);
    send_text(fd, "\r\n$1\r\nl\r\n");
    send_too_long(fd, DKV_NATIVE_MAGIC);
    send_text(fd, "\r\nGET first\r\n");
    CHECK(receives(fd, "-ERR the command is too long: a value has at most 64 MiB"));
    skip_line(fd);
    CHECK(receives(fd, "$1\r\nx\r\n"));
    close(fd);
    end_cluster(c);
}

/* A batch is not performed if one of its commands was too long. */
static void a_long_command_aborts_its_batch(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0);
    send_text(fd, "MULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n");
    send_too_long(fd, 0);
    send_text(fd, "\r\nSET first y\r\n");
    CHECK(receives(fd, "+OK\r\n-ERR the command is too long"));
    skip_line(fd);
    send_text(fd, "EXEC\r\nGET first\r\n");
    CHECK(receives(fd, "+QUEUED\r\n-EXECABORT Transaction discarded"));
    skip_line(fd);
    CHECK(receives(fd, "$1\r\nx\r\n"));
    close(fd);
    end_cluster(c);
}

static size_t memory_of_clients(dkv_host *host) {
    dkv_lock_take(&host->lock);
    size_t memory = host->plain->memory;
    dkv_lock_release(&host->lock);
    return memory;
}

/* A client that asks for many large values and reads nothing gets no more than a few of them.
 * Others are served. When it reads, it gets everything, and the node still holds only a few. */
static void a_client_that_does_not_read_waits(void) {
    cluster *c = start_ready();
    put_large(c);
    int lazy = connect_to(c, 0), good = connect_to(c, 0);
    const int n = 150; /* more than the node has memory for */
    /* The worst case: the kernel takes almost half of the first answers, and the node then starts
     * as many requests as it can. */
    const int first = 8;
    dkv_buf rest = {0};
    for (int i = 0; i < first; i++) send_text(lazy, "GET large\r\n");
    for (int i = first; i < n; i++) CHECK(!dkv_buf_append(&rest, dkv_slice_of("GET large\r\n")));
    usleep(100000);
    send_bytes(lazy, dkv_buf_slice(&rest));
    dkv_buf_free(&rest);
    usleep(100000);
    send_text(good, "GET first\r\n");
    CHECK(receives(good, "$1\r\nx\r\n"));
    const size_t most = 2 * (DKV_PLAIN_UNSENT_MAX + DKV_REDIS_ANSWERS_MAX + LARGE);
    static char value[LARGE + 2];
    for (int i = 0; i < n; i++) {
        CHECK(memory_of_clients(c->nodes[0].host) < most);
        CHECK(receives(lazy, "$1000000\r\n"));
        size_t at = 0;
        while (at < sizeof value) {
            ssize_t got = recv(lazy, value + at, sizeof value - at, 0);
            CHECK(got > 0);
            at += (size_t)got;
        }
    }
    close(lazy);
    close(good);
    end_cluster(c);
}

/* Commands that are answered at once share the node with other clients: a round ends after some
 * hundreds of them. */
static void quick_commands_end_a_round(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0), arrived = 0;
    char pings[1000][6];
    for (int i = 0; i < 1000; i++) memcpy(pings[i], "PING\r\n", 6);
    send_text(fd, "PING\r\n");
    CHECK(receives(fd, "+PONG\r\n"));
    dkv_host *host = c->nodes[0].host;
    dkv_lock_take(&host->lock);
    dkv_plain_connection *connection = host->plain->connections;
    send_bytes(fd, (dkv_slice){(const uint8_t *)pings, sizeof pings});
    while (arrived < (int)sizeof pings) ioctl(connection->socket.fd, FIONREAD, &arrived);
    connection->socket.is_readable = true;
    dkv_plain_activate(connection);
    dkv_plain_flush(host->plain);
    CHECK(connection->is_delayed);
    dkv_plain_wake(host->plain);
    dkv_lock_release(&host->lock);
    for (int i = 0; i < 1000; i++) CHECK(receives(fd, "+PONG\r\n"));
    close(fd);
    end_cluster(c);
}

/* MGET of values that are too many for the connection's memory runs again as a heavy request, also
 * if all of them come from the disk at the same moment. */
static void a_long_answer_comes_from_the_pool(void) {
    cluster *c = start_ready();
    test_node *node = &c->nodes[0];
    put_large(c);
    int fd = connect_to(c, 0);
    atomic_store(&node->reads_wait, true);
    send_text(fd, "*201\r\n$4\r\nMGET\r\n");
    for (int i = 0; i < 200; i++) send_text(fd, "$5\r\nlarge\r\n");
    AWAIT(c, atomic_load(&node->reads) > 0);
    atomic_store(&node->reads_wait, false);
    CHECK(receives(fd, "*200\r\n$1000000\r\n"));
    close(fd);
    fd = connect_to(c, 0);
    send_text(fd, "GET first\r\n");
    CHECK(receives(fd, "$1\r\nx\r\n"));
    close(fd);
    end_cluster(c);
}

static bool has_connections(cluster *c) {
    bool has_some = false;
    for (unsigned i = 0; i < NODES_MAX; i++) {
        dkv_host *host = c->nodes[i].host;
        dkv_lock_take(&host->lock);
        has_some |= host->plain->connections != NULL;
        dkv_lock_release(&host->lock);
    }
    return has_some;
}

/* A client may leave while the node works for it. With a sanitizer, this work can take longer than
 * a command may wait, so the last client comes when it is done. */
static void clients_may_leave_early(void) {
    cluster *c = start_ready();
    put_large(c);
    for (int i = 0; i < 100; i++) {
        int fd = connect_to(c, (unsigned)i % NODES_MAX);
        send_text(fd, i % 2 ? "SET a b\r\nMSET c d e f\r\nSCAN 0\r\nGET a\r\n"
                            : "MGET large large large\r\nGET large\r\nKEYS *\r\n");
        if (i % 4 < 2) shutdown(fd, SHUT_WR);
        close(fd);
    }
    for (unsigned i = 0; i < NODES_MAX; i++) { /* shows that the node has accepted all of them */
        int fd = connect_to(c, i);
        send_text(fd, "PING\r\n");
        CHECK(receives(fd, "+PONG\r\n"));
        close(fd);
    }
    AWAIT(c, !has_connections(c));
    int fd = connect_to(c, 0);
    send_text(fd, "GET first\r\nMGET first first\r\n");
    CHECK(receives(fd, "$1\r\nx\r\n*2\r\n$1\r\nx\r\n$1\r\nx\r\n"));
    shutdown(fd, SHUT_WR);
    CHECK(is_closed(fd));
    close(fd);
    end_cluster(c);
}

/* What a client has sent before it closes its side is still answered. */
static void the_last_commands_are_answered(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0);
    send_text(fd, "SET a 1\r\nGET a\r\nSET a 2\r\nDEL a\r\nGET a\r\n");
    shutdown(fd, SHUT_WR);
    CHECK(receives(fd, "+OK\r\n$1\r\n1\r\n+OK\r\n:1\r\n$-1\r\n") && is_closed(fd));
    close(fd);
    end_cluster(c);
}

/* On both connections, the first write waits for the disk of another node and holds up the rest. */
static void a_write_that_was_given_up_does_not_begin(void) {
    cluster *c = start_ready_with(true); /* by default, a SET soon leaves that disk behind */
    int gone = connect_to(c, 0), patient = connect_to(c, 0);
    atomic_store(&c->nodes[1].syncs_wait, true);
    send_text(gone, "SET a 1\r\nSET a 2\r\nMSET a 3\r\nGET first\r\n");
    shutdown(gone, SHUT_WR);
    send_text(patient, "SET b 1\r\nSET b 2\r\n");
    skip_line(gone);
    skip_line(patient);
    atomic_store(&c->nodes[1].syncs_wait, false);
    CHECK(receives(patient, "+OK\r\n"));
    for (int i = 0; i < 2; i++) {
        CHECK(receives(gone, "-ERR TRYAGAIN the client closed the connection"));
        skip_line(gone);
    }
    CHECK(receives(gone, "$1\r\nx\r\n") && is_closed(gone));
    close(gone);
    close(patient);
    end_cluster(c);
}

/* As for a load balancer, no answer counts as a failure: the plain thread may itself be the one
 * that waits for the disk. */
static bool is_healthy(const cluster *c, unsigned i) {
    const struct timeval limit = {.tv_sec = 10};
    char head[sizeof "HTTP/1.1 200"] = "";
    int fd = connect_to(c, i);
    CHECK(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0);
    send_text(fd, "GET /health HTTP/1.1\r\n\r\n");
    bool has_answer = recv(fd, head, sizeof head - 1, MSG_WAITALL) > 0;
    close(fd);
    CHECK(!has_answer || strstr(head, "200") || strstr(head, "503"));
    return strstr(head, "200");
}

static void a_disk_that_hangs_is_not_healthy(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0);
    atomic_store(&c->nodes[1].syncs_wait, true);
    send_text(fd, "SET a 1\r\n");
    AWAIT(c, !is_healthy(c, 1));
    AWAIT(c, is_healthy(c, 0));
    atomic_store(&c->nodes[1].syncs_wait, false);
    AWAIT(c, is_healthy(c, 1));
    close(fd);
    end_cluster(c);
}

/* More connections than allowed are refused, until others close. */
static void connections_are_limited(void) {
    cluster *c = start_ready();
    dkv_host *host = c->nodes[0].host;
    dkv_lock_take(&host->lock);
    host->plain->connections_max = 2;
    dkv_lock_release(&host->lock);
    int first = connect_to(c, 0), second = connect_to(c, 0);
    send_text(first, "PING\r\n");
    send_text(second, "PING\r\n");
    CHECK(receives(first, "+PONG\r\n") && receives(second, "+PONG\r\n"));
    int third = connect_to(c, 0);
    CHECK(receives(third, "-ERR max number of clients") && is_closed(third));
    close(third);
    shutdown(first, SHUT_WR);
    CHECK(is_closed(first));
    close(first);
    third = connect_to(c, 0);
    send_text(third, "PING\r\n");
    CHECK(receives(third, "+PONG\r\n"));
    close(second);
    close(third);
    end_cluster(c);
}

static void *stop_node(void *user) {
    dkv_host_stop(user);
    return NULL;
}

/* A node that stops answers what it has begun, refuses the rest and closes the connections. */
static void a_stop_answers_and_closes(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0), idle = connect_to(c, 0);
    pthread_t stopper;
    for (int i = 0; i < 100; i++) send_text(fd, "SET a 1\r\n");
    CHECK(receives(fd, "+OK\r\n"));
    CHECK(pthread_create(&stopper, NULL, stop_node, c->nodes[0].host) == 0);
    pthread_join(stopper, NULL);
    CHECK(join_node(&c->nodes[0]) == DKV_OK);
    for (int i = 1; i < 100; i++) {
        char first;
        if (recv(fd, &first, 1, 0) <= 0)
            break;               /* closed: the client knows nothing about the rest */
        if (first == '-') break; /* refused */
        CHECK(first == '+' && receives(fd, "OK\r\n"));
    }
    CHECK(is_closed(fd) && is_closed(idle));
    close(fd);
    close(idle);
    end_cluster(c);
}

/* Waits until a flag of the listener of the first node is set. */
static void await_flag(cluster *c, const bool *flag) {
    dkv_host *host = c->nodes[0].host;
    for (bool is_set = false; !is_set; usleep(1000)) {
        dkv_lock_take(&host->lock);
        is_set = *flag || host->halted;
        dkv_lock_release(&host->lock);
    }
}

static bool refuses(dkv_host *host) {
    dkv_lock_take(&host->lock);
    bool is_set = host->plain->refuses;
    dkv_lock_release(&host->lock);
    return is_set;
}

/* The node closes the connection, and does not wait for the time to refuse the command. */
static void a_stop_gives_up_a_stalled_client(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0);
    send_text(fd, "INCR n\r\nINCR");
    CHECK(receives(fd, ":1\r\n"));
    usleep(2100000);
    dkv_host_stop(c->nodes[0].host);
    await_flag(c, &c->nodes[0].host->plain->is_finishing);
    usleep(500000);
    send(fd, " n\r\n", 4, MSG_NOSIGNAL);
    CHECK(is_closed(fd));
    close(fd);
    end_cluster(c);
}

/* Each piece ends within a command, so the connection is never idle. */
static void a_stop_serves_a_pipeline_and_then_refuses_its_rest(void) {
    cluster *c = start_ready();
    dkv_host *host = c->nodes[0].host;
    int fd = connect_to(c, 0);
    send_text(fd, "INCR n\r\nINCR");
    CHECK(receives(fd, ":1\r\n"));
    dkv_host_stop(host);
    await_flag(c, &host->plain->is_finishing);
    usleep(600000);
    send_text(fd, " n\r\nINCR");
    CHECK(receives(fd, ":2\r\n"));
    for (; !refuses(host); usleep(50000)) send_text(fd, " ");
    send_text(fd, " n\r\n");
    CHECK(receives(fd, "-ERR " DKV_REDIS_STOPS "\r\n") && is_closed(fd));
    close(fd);
    end_cluster(c);
}

/* The client sends the next pipeline as soon as it has the answers. */
static void a_stop_ends_a_busy_client_between_long_pipelines(void) {
    enum { N = 1000 };
    cluster *c = start_ready();
    int fd = connect_to(c, 0), count = 0;
    char text[N * 8 + 1], first;
    for (size_t i = 0; i < N; i++) memcpy(text + 8 * i, "INCR n\r\n", 9);
    while (send(fd, text, sizeof text - 1, MSG_NOSIGNAL) > 0 && recv(fd, &first, 1, MSG_PEEK) > 0) {
        if (!count) dkv_host_stop(c->nodes[0].host);
        for (int i = 0; i < N; i++) {
            char expected[16];
            snprintf(expected, sizeof expected, ":%d\r\n", ++count);
            CHECK(receives(fd, expected));
        }
    }
    close(fd);
    CHECK(join_node(&c->nodes[0]) == DKV_OK);
    fd = connect_to(c, 1);
    send_text(fd, "INCRBY n 0\r\n");
    snprintf(text, sizeof text, ":%d\r\n", count);
    CHECK(receives(fd, text));
    close(fd);
    end_cluster(c);
}

/* Returns a connection to the first node, which expects the last one back. */
static int connect_during_restart(cluster *c) {
    int fd = connect_to(c, 0);
    for (char kind = 0; kind != ':'; skip_line(fd)) { /* until the feature level has risen */
        send_text(fd, "RPUSH other 1\r\n");
        CHECK(recv(fd, &kind, 1, 0) == 1);
    }
    dkv_host_stop_to_restart(c->nodes[2].host);
    CHECK(join_node(&c->nodes[2]) == DKV_OK);
    return fd;
}

/* The second SET begins when the first one has failed. A push needs only a majority. */
static void a_pipeline_waits_once_for_a_restart(void) {
    cluster *c = start_ready_with(true);
    const char *refusal = "-ERR this pipeline has waited too long";
    int fd = connect_during_restart(c);
    send_text(fd, "SET job 1\r\nRPUSH jobs job\r\nSET job 2\r\n");
    CHECK(receives(fd, "-ERR NOREPLICAS"));
    for (int i = 0; i < 2; i++) {
        skip_line(fd);
        CHECK(receives(fd, refusal));
    }
    skip_line(fd);
    send_text(fd, "RPUSH jobs other\r\n");
    CHECK(receives(fd, ":1\r\n"));
    close(fd);
    end_cluster(c);
}

/* A node stands still while the test holds its lock. */
static void a_stall_does_not_count_as_waiting_for_a_restart(void) {
    cluster *c = start_ready_with(true);
    dkv_host *host = c->nodes[0].host;
    int fd = connect_during_restart(c);
    send_text(fd, "SET job 1\r\nRPUSH jobs job\r\nSET job 2\r\n");
    dkv_lock_take(&host->lock);
    for (int ms = 0; !host->plain->connections->gives_up_ns; ms++) {
        CHECK(ms < 30000);
        dkv_lock_release(&host->lock);
        usleep(1000);
        dkv_lock_take(&host->lock);
    }
    start(c, 2);
    sleep(DKV_REDIS_WAIT_MS / 1000);
    dkv_lock_release(&host->lock);
    CHECK(receives(fd, "+OK\r\n:1\r\n+OK\r\n"));
    close(fd);
    end_cluster(c);
}

static void a_library_outlasts_flushall_but_its_variables_no_call(void) {
    cluster *c = start_ready();
    int fd = connect_to(c, 0), other = connect_to(c, 1); /* which has no copy of the libraries */
    send_text(fd,
              "FUNCTION LOAD \"#!lua name=a\\nlocal n = 0 "
              "redis.register_function('count', function() n = n + 1 return n end)\"\r\n");
    CHECK(receives(fd, "$1\r\na\r\n"));
    send_text(fd, "FLUSHALL\r\n");
    CHECK(receives(fd, "+OK\r\n"));
    for (int i = 0; i < 3; i++) {
        send_text(other, "FCALL count 1 key\r\n");
        CHECK(receives(other, ":1\r\n"));
    }
    close(fd);
    close(other);
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(a_library_outlasts_flushall_but_its_variables_no_call),
    CHECK_TEST(both_protocols_share_the_keys),
    CHECK_TEST(pieces_are_joined),
    CHECK_SLOW_TEST(writers_are_gathered_until_they_read),
    CHECK_TEST(garbage_ends_its_connection),
    CHECK_SLOW_TEST(a_client_that_does_not_read_waits),
    CHECK_SLOW_TEST(clients_may_leave_early),
    CHECK_TEST(the_last_commands_are_answered),
    CHECK_SLOW_TEST(a_write_that_was_given_up_does_not_begin),
    CHECK_SLOW_TEST(a_disk_that_hangs_is_not_healthy),
    CHECK_TEST(connections_are_limited),
    CHECK_TEST(a_stop_answers_and_closes),
    CHECK_SLOW_TEST(a_stop_gives_up_a_stalled_client),
    CHECK_SLOW_TEST(a_stop_serves_a_pipeline_and_then_refuses_its_rest),
    CHECK_SLOW_TEST(a_stop_ends_a_busy_client_between_long_pipelines),
    CHECK_SLOW_TEST(a_pipeline_waits_once_for_a_restart),
    CHECK_SLOW_TEST(a_stall_does_not_count_as_waiting_for_a_restart),
    CHECK_SLOW_TEST(a_value_cannot_contain_commands),
    CHECK_TEST(a_long_command_aborts_its_batch),
    CHECK_SLOW_TEST(a_long_answer_comes_from_the_pool),
    CHECK_TEST(quick_commands_end_a_round),
};

CHECK_MAIN(tests)
