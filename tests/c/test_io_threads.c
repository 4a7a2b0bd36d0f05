/* Tests of the I/O threads (plain/offload.c). Those with sockets hold the node's lock and run its
 * rounds themselves, so that they decide what a round finds. */
#include <poll.h>

#include "base/plant.h"
#include "host/cores.h"
#include "host_fixture.h"
#include "plain/io_threads.h"

#define THREADS 3u
#define JOBS 40u
#define CLIENTS 8u

static void choose_plant(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
}

/* ---- how many threads ---- */

static void the_default_leaves_two_cores(void) {
    for (unsigned cores = 0; cores < 4; cores++) CHECK(dkv_cores_io_threads(cores, 1) == 0);
    CHECK(dkv_cores_io_threads(4, 1) == 2);
    CHECK(dkv_cores_io_threads(9, 1) == 7);
    CHECK(dkv_cores_io_threads(64, 1) == 8);
    CHECK(dkv_cores_io_threads(8, 3) == 2);
    CHECK(dkv_cores_io_threads(8, 7) == 0);
}

static void threads_help_only_a_busy_node_with_enough_sockets(void) {
    const dkv_plain_io_options four = {.threads = 4};
    CHECK(dkv_plain_threads_for(four, false, 127) == 0);
    CHECK(dkv_plain_threads_for(four, false, 128) == 4);
    CHECK(dkv_plain_threads_for(four, true, 0) == 0);
    CHECK(dkv_plain_threads_for(four, true, 31) == 0);
    CHECK(dkv_plain_threads_for(four, true, 32) == 1);
    CHECK(dkv_plain_threads_for(four, true, 64) == 3);
    CHECK(dkv_plain_threads_for(four, true, 512) == 4);
}

/* ---- batches ---- */

typedef struct tally {
    unsigned runs[JOBS];
    pthread_t by[JOBS];
} tally;

static void count_run(void *user, unsigned job) {
    tally *t = user;
    if (job == JOBS - 1) usleep(20000);
    t->by[job] = pthread_self();
    t->runs[job]++;
}

/* Most batches are so short that some threads wake only during a later one. */
static void a_batch_ends_when_each_job_has_run_once(void) {
    static tally t;
    dkv_io_threads *threads;
    choose_plant();
    CHECK(dkv_io_threads_new(THREADS, &threads) == DKV_OK);
    for (unsigned i = 0; i < 300; i++) {
        dkv_io_batch batch = {count_run, &t, .n_jobs = JOBS - i % JOBS};
        batch.n_own = i % 7 % batch.n_jobs;
        batch.n_threads = 1 + i % THREADS;
        t = (tally){0};
        dkv_io_threads_run(threads, batch);
        for (unsigned job = 0; job < JOBS; job++) CHECK(t.runs[job] == (job < batch.n_jobs));
        for (unsigned job = 0; job < batch.n_jobs; job++)
            CHECK(!!pthread_equal(t.by[job], pthread_self()) == (job < batch.n_own));
    }
    dkv_io_threads_del(threads);
}

/* ---- rounds ---- */

typedef struct scene {
    cluster *cluster;
    dkv_host *host;
    int fds[CLIENTS];
} scene;

static void send_bytes(int fd, dkv_slice bytes) {
    CHECK(send(fd, bytes.data, bytes.len, MSG_NOSIGNAL) == (ssize_t)bytes.len);
}

static void append(dkv_buf *to, const char *text) {
    CHECK(dkv_buf_append(to, dkv_slice_of(text)) == DKV_OK);
}

/* Starts nodes whose I/O threads serve every socket, connects the clients, and takes the lock. */
static scene begin_scene(void) {
    choose_plant();
    CHECK(setenv("DKV_TEST_IO_THREADS", "3", 1) == 0);
    scene s = {.cluster = start_cluster()};
    s.host = s.cluster->nodes[0].host;
    dkv_request put = put_of("key", dkv_slice_of("x"));
    run_until_ok(s.cluster, 0, &put);
    for (unsigned i = 0; i < CLIENTS; i++) {
        char pong[7];
        s.fds[i] = connect_client(dkv_host_plain(s.host));
        send_bytes(s.fds[i], dkv_slice_of("PING\r\n"));
        CHECK(recv(s.fds[i], pong, sizeof pong, MSG_WAITALL) == sizeof pong);
    }
    dkv_lock_take(&s.host->lock);
    return s;
}

/* Runs a round in which every connection has something to read. */
static void run_round(const scene *s) {
    for (dkv_plain_connection *c = s->host->plain->connections; c; c = c->next) {
        CHECK(poll(&(struct pollfd){.fd = c->socket.fd, .events = POLLIN}, 1, 60000) == 1);
        dkv_socket_note(&c->socket, EPOLLIN);
        dkv_plain_activate(c);
    }
    dkv_plain_flush(s->host->plain);
}

/* Lets the node go on, and checks that each client gets exactly these bytes. Frees them. */
static void end_scene(const scene *s, dkv_buf *expected) {
    uint8_t *received = malloc(expected->len + 1);
    CHECK(received);
    dkv_plain_wake(s->host->plain);
    dkv_lock_release(&s->host->lock);
    for (unsigned i = 0; i < CLIENTS; i++) {
        CHECK(shutdown(s->fds[i], SHUT_WR) == 0);
        CHECK(recv(s->fds[i], received, expected->len + 1, MSG_WAITALL) == (ssize_t)expected->len);
        CHECK(memcmp(received, expected->data, expected->len) == 0);
        close(s->fds[i]);
    }
    free(received);
    dkv_buf_free(expected);
    end_cluster(s->cluster);
}

/* Otherwise a get could use a read lease that had ended before the client sent it. */
static void a_command_is_not_older_than_its_bytes(void) {
    scene s = begin_scene();
    dkv_buf expected = {0};
    /* New connections expect long values, so their gets would not fit into one round. */
    for (dkv_plain_connection *c = s.host->plain->connections; c; c = c->next) c->expected_len = 1;
    dkv_host_refresh_clock(s.host);
    while (now_ns() <= s.host->now_ns) continue;
    int64_t sent_ns = now_ns();
    for (unsigned i = 0; i < CLIENTS; i++) send_bytes(s.fds[i], dkv_slice_of("GET key\r\n"));
    run_round(&s);
    for (dkv_plain_connection *c = s.host->plain->connections; c; c = c->next)
        CHECK(c->passed_ns >= sent_ns);
    append(&expected, "$1\r\nx\r\n");
    end_scene(&s, &expected);
}

/* The first pipeline fills the round, after the threads have received all of them. */
static void postponed_connections_keep_their_bytes(void) {
    scene s = begin_scene();
    dkv_buf commands = {0}, expected = {0};
    for (unsigned i = 0; i < 2 * DKV_PLAIN_BATCH_MAX; i++) {
        append(&commands, "PING\r\n");
        append(&expected, "+PONG\r\n");
    }
    for (unsigned i = 0; i < CLIENTS; i++) send_bytes(s.fds[i], dkv_buf_slice(&commands));
    dkv_buf_free(&commands);
    run_round(&s);
    dkv_plain_connection *waiting = s.host->plain->postponed.first;
    CHECK(waiting && waiting->has_read_ahead && dkv_plain_has_arrived(&waiting->session));
    end_scene(&s, &expected);
}

/* A postponed connection may have sent its last answer before its session noticed that it is idle.
 * If the next command seemed to follow that write, an overloaded node could not refuse it. */
static void a_pipeline_ends_before_the_next_bytes_are_seen(void) {
    scene s = begin_scene();
    dkv_buf expected = {0};
    for (dkv_plain_connection *c = s.host->plain->connections; c; c = c->next)
        c->session.n_writes = 1;
    for (unsigned i = 0; i < CLIENTS; i++) send_bytes(s.fds[i], dkv_slice_of("PI"));
    run_round(&s);
    for (dkv_plain_connection *c = s.host->plain->connections; c; c = c->next)
        CHECK(c->session.has_more && c->session.n_writes == 0);
    for (unsigned i = 0; i < CLIENTS; i++) send_bytes(s.fds[i], dkv_slice_of("NG\r\n"));
    append(&expected, "+PONG\r\n");
    end_scene(&s, &expected);
}

/* Appends an ECHO of bytes that no other call uses, and its answer. */
static void add_echo(dkv_buf *command, dkv_buf *expected) {
    char text[16];
    size_t before = expected->len;
    append(expected, "$15000\r\n");
    for (unsigned i = 0; i < 1500; i++) {
        snprintf(text, sizeof text, "%010u", (unsigned)expected->len);
        append(expected, text);
    }
    append(expected, "\r\n");
    append(command, "*2\r\n$4\r\nECHO\r\n");
    dkv_slice bulk = {expected->data + before, expected->len - before};
    CHECK(dkv_buf_append(command, bulk) == DKV_OK);
}

static bool are_all_blocked(const scene *s) {
    for (dkv_plain_connection *c = s->host->plain->connections; c; c = c->next) {
        if (!c->socket.is_blocked) return false;
    }
    return true;
}

/* The clients do not read until their sockets are full. */
static void the_rest_of_a_partial_send_follows(void) {
    scene s = begin_scene();
    dkv_buf expected = {0};
    int small = 4096;
    for (dkv_plain_connection *c = s.host->plain->connections; c; c = c->next)
        CHECK(setsockopt(c->socket.fd, SOL_SOCKET, SO_SNDBUF, &small, sizeof small) == 0);
    while (!are_all_blocked(&s)) {
        dkv_buf command = {0};
        add_echo(&command, &expected);
        CHECK(expected.len < DKV_PLAIN_UNSENT_MAX);
        for (unsigned i = 0; i < CLIENTS; i++) send_bytes(s.fds[i], dkv_buf_slice(&command));
        dkv_buf_free(&command);
        run_round(&s);
    }
    end_scene(&s, &expected);
}

static const check_test tests[] = {
    CHECK_TEST(the_default_leaves_two_cores),
    CHECK_TEST(threads_help_only_a_busy_node_with_enough_sockets),
    CHECK_TEST(a_batch_ends_when_each_job_has_run_once),
    CHECK_TEST(a_command_is_not_older_than_its_bytes),
    CHECK_TEST(postponed_connections_keep_their_bytes),
    CHECK_TEST(a_pipeline_ends_before_the_next_bytes_are_seen),
    CHECK_TEST(the_rest_of_a_partial_send_follows),
};

CHECK_MAIN(tests)
