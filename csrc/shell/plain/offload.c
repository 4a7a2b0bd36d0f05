/* Lets I/O threads receive and send for Redis clients, including TLS. That is most of what a simple
 * command costs.
 *
 * 1. A round receives from its connections, runs their commands, and then sends the answers
 *    (connection.c). The I/O threads do the first step and the last.
 * 2. The thread with the lock takes an equal share of the sockets, and then waits for the others.
 *    So no session is shared, and the node needs no further lock.
 * 3. Waking a thread costs as much as serving about ten sockets. So each gets SOCKETS_MIN at least,
 *    and only while the node is nearly saturated: it has lately used BUSY_PERCENT of a core, or
 *    CROWD sockets are waiting at once. The CPU time of the I/O threads counts too. Otherwise their
 *    help would make the node look idle, and they would come and go.
 * 4. An I/O thread only makes calls that cannot block, on one socket and its buffer. The thread
 *    with the lock provides the buffer, counts bytes and memory, ends connections, and parses.
 * 5. The clock is refreshed after the threads have received, because a read lease may have ended
 *    before these bytes came.
 * 6. The thread with the lock serves strangers and backlogs alone, and all connections while the
 *    node stops or memory is scarce (memory.c). It also receives the rest of a long command.
 * 7. The session sees the bytes only at the point of its turn where it would have received them.
 *    So it decides as without threads, for example whether a pipeline has ended. If the round is
 *    full before that, the bytes stay in the connection's buffer. Such buffers must not make memory
 *    scarce, so receiving ahead ends at half of that mark. */
#include <errno.h>
#include <stdlib.h>
#include <time.h>

#include "base/err.h"
#include "base/plant.h"
#include "plain/io_threads.h"
#include "plain/plain.h"

#define SOCKETS_MIN 16u
#define CROWD 128u
#define BUSY_PERCENT 70
#define LOAD_MS 10 /* the shortest time over which the load is measured */

typedef struct transfer {
    dkv_plain_connection *c;
    size_t len; /* bytes that were received or sent */
    int error;  /* an errno */
} transfer;

struct dkv_plain_offload {
    dkv_io_threads *threads; /* NULL until the node first needs them */
    dkv_plain_io_options options;
    bool is_busy;      /* rule 3 */
    int64_t looked_ns; /* when that was decided ... */
    int64_t cpu_ns;    /* ... and the CPU time of the process then */
    unsigned n;        /* of `batch` */
    transfer batch[DKV_PLAIN_BATCH_MAX];
    unsigned n_spares;
    dkv_buf spares[DKV_PLAIN_BATCH_MAX]; /* empty buffers of DKV_REDIS_PORTION_BYTES each */
};

int dkv_plain_offload_open(dkv_plain *plain, dkv_plain_io_options options) {
    if (!options.threads) return DKV_OK;
    plain->offload = calloc(1, sizeof *plain->offload);
    if (!plain->offload) return DKV_ERR_NO_MEMORY;
    plain->offload->options = options;
    return DKV_OK;
}

void dkv_plain_offload_close(dkv_plain *plain) {
    dkv_plain_offload *self = plain->offload;
    if (!self) return;
    dkv_io_threads_del(self->threads);
    for (unsigned i = 0; i < self->n_spares; i++) dkv_buf_free(&self->spares[i]);
    free(self);
    plain->offload = NULL;
}

/* ---- when the threads help ---- */

void dkv_plain_measure_load(dkv_plain *plain) {
    dkv_plain_offload *self = plain->offload;
    int64_t now_ns = plain->host->now_ns;
    if (!self || now_ns < self->looked_ns + dkv_ns_of_ms(LOAD_MS)) return;
    struct timespec used;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
    int64_t cpu_ns = (int64_t)used.tv_sec * 1000000000 + used.tv_nsec;
    self->is_busy = cpu_ns - self->cpu_ns >= (now_ns - self->looked_ns) / 100 * BUSY_PERCENT;
    self->looked_ns = now_ns;
    self->cpu_ns = cpu_ns;
}

/* Rule 6. */
static bool may_offload(const dkv_plain *plain) {
    return plain->offload && !plain->is_finishing && !dkv_plain_is_scarce(plain);
}

static bool is_ordinary(const dkv_plain_connection *c) {
    return c->socket.fd >= 0 && c->has_begun && !c->session.is_stranger && !c->backlog.first;
}

bool dkv_plain_offloads(const dkv_plain *plain) {
    return may_offload(plain) && (plain->offload->is_busy || plain->offload->options.is_forced);
}

unsigned dkv_plain_threads_for(dkv_plain_io_options options, bool is_busy, unsigned sockets) {
    unsigned n = sockets;
    if (!options.is_forced) {
        unsigned shares = is_busy || sockets >= CROWD ? sockets / SOCKETS_MIN : 0;
        n = shares ? shares - 1 : 0;
    }
    return n < options.threads ? n : options.threads;
}

/* Whether threads help with the batch. If they cannot be started, the node goes on without them. */
static bool finds_help(dkv_plain_offload *self) {
    if (!dkv_plain_threads_for(self->options, self->is_busy, self->n)) return false;
    if (!self->threads && dkv_io_threads_new(self->options.threads, &self->threads))
        self->options.threads = 0;
    return self->threads != NULL;
}

/* Rule 2. */
static void share(dkv_plain_offload *self, void (*run)(void *user, unsigned job)) {
    dkv_io_batch batch = {.run = run, .user = self->batch, .n_jobs = self->n};
    batch.n_threads = dkv_plain_threads_for(self->options, self->is_busy, self->n);
    batch.n_own = self->options.is_forced ? 0 : self->n / (batch.n_threads + 1);
    dkv_io_threads_run(self->threads, batch);
}

/* ---- receiving ---- */

/* Whether the connection's turn would begin by receiving one portion into an empty buffer. */
static bool may_receive_ahead(const dkv_plain_connection *c) {
    const dkv_redis_session *s = &c->session;
    if (!is_ordinary(c) || !c->socket.is_readable || c->socket.in_at < c->socket.in.len)
        return false;
    if (s->closes || c->waits || c->is_delayed || c->long_turn) return false;
    return c->socket.needed <= DKV_REDIS_PORTION_BYTES &&
           dkv_redis_portion_bytes(s) == DKV_REDIS_PORTION_BYTES;
}

/* Returns false if there is no memory. */
static bool provide_buffer(dkv_plain_offload *self, dkv_socket *socket) {
    if (!socket->in.cap && self->n_spares) socket->in = self->spares[--self->n_spares];
    socket->in.len = socket->in_at = 0;
    return dkv_buf_reserve(&socket->in, DKV_REDIS_PORTION_BYTES) == DKV_OK;
}

void dkv_plain_keep_buffer(dkv_plain_connection *c) {
    dkv_plain_offload *self = c->plain->offload;
    dkv_socket *socket = &c->socket;
    if (!self || self->n_spares == DKV_PLAIN_BATCH_MAX || !c->plain->spare.cap) return;
    if (socket->in.cap != DKV_REDIS_PORTION_BYTES || socket->in_at < socket->in.len) return;
    dkv_buf *spare = &self->spares[self->n_spares++];
    *spare = (dkv_buf){0};
    dkv_socket_release(socket, DKV_REDIS_PORTION_BYTES, spare);
}

/* Runs in any thread, see rule 4. */
static void receive_one(void *user, unsigned job) {
    transfer *t = (transfer *)user + job;
    dkv_socket *socket = &t->c->socket;
    if (t->error) return;
    t->error = dkv_socket_receive(socket, &dkv_tls_linked, DKV_REDIS_PORTION_BYTES, &(dkv_buf){0});
    t->len = socket->in.len;
}

static void receive_batch(dkv_plain *plain) {
    dkv_plain_offload *self = plain->offload;
    for (transfer *t = self->batch; t < self->batch + self->n; t++) {
        if (!provide_buffer(self, &t->c->socket)) t->error = ENOMEM;
    }
    share(self, receive_one);
    if (!DKV_PLANTED(STALE_IO_CLOCK)) dkv_host_refresh_clock(plain->host); /* rule 5 */
    for (transfer *t = self->batch; t < self->batch + self->n; t++) {
        if (t->error) dkv_plain_end(t->c);
        t->c->has_read_ahead |= t->len > 0;
        dkv_plain_count_received(t->c, t->len);
        dkv_plain_count(t->c);
    }
}

void dkv_plain_receive_together(dkv_plain_connection *first, bool are_postponed) {
    dkv_plain *plain = first->plain;
    dkv_plain_offload *self = plain->offload;
    if (!may_offload(plain) || plain->memory > dkv_plain_memory_max(plain) / 8) return;
    dkv_plain_connection *c = first;
    self->n = 0;
    for (unsigned i = 0; c && i < DKV_PLAIN_BATCH_MAX; i++) {
        if (may_receive_ahead(c)) self->batch[self->n++] = (transfer){.c = c};
        c = are_postponed ? c->next_postponed : c->next_active;
    }
    if (finds_help(self)) receive_batch(plain);
}

/* ---- sending ---- */

/* Runs in any thread, see rule 4. */
static void send_one(void *user, unsigned job) {
    transfer *t = (transfer *)user + job;
    t->error = dkv_socket_send(&t->c->socket, &dkv_tls_linked, dkv_plain_unsent(t->c), &t->len);
}

static void send_batch(dkv_plain_offload *self) {
    for (transfer *t = self->batch; t < self->batch + self->n; t++) dkv_plain_note_idle(t->c);
    share(self, send_one);
    for (transfer *t = self->batch; t < self->batch + self->n; t++) {
        size_t all = dkv_plain_unsent(t->c).len;
        if (DKV_PLANTED(SKIP_UNSENT)) t->len = all;
        if (DKV_PLANTED(REPEAT_SENT) && t->len < all) t->len = 0;
        dkv_plain_count_sent(t->c, t->len);
        if (t->error) dkv_plain_end(t->c);
    }
}

void dkv_plain_send_together(dkv_plain_connection *first) {
    if (!first || !may_offload(first->plain)) return;
    dkv_plain_offload *self = first->plain->offload;
    for (dkv_plain_connection *c = first; c;) {
        for (self->n = 0; c && self->n < DKV_PLAIN_BATCH_MAX; c = c->next_unsent) {
            if (is_ordinary(c) && !c->socket.is_blocked && c->out_at < c->session.out.len)
                self->batch[self->n++] = (transfer){.c = c};
        }
        if (finds_help(self)) send_batch(self);
    }
}
