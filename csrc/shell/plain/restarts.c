/* Clients repeat a whole pipeline after a closed connection or a timeout, but not after ERR. So a
 * planned restart must cause neither of the first two.
 *
 * While this node stops (server/owner_thread.c):
 * 1. It closes a connection only when that is idle. One that many threads share may never be, so
 *    after EAGER_MS it is enough that all its commands have begun. They are still answered.
 * 2. Clients send a long pipeline in pieces. So after LONG_BYTES in a row, it waits PAUSE_MS
 *    for more.
 * 3. Meanwhile it keeps the last answers. Otherwise a busy client would send its next pipeline, and
 *    so on until the time is over.
 * 4. When the time is over, the remaining requests fail with ERR. But it waits only STALL_MS for a
 *    client that neither sends nor reads, because its other clients cannot connect meanwhile.
 *
 * While another node is away:
 * 5. A connection has one deadline, DKV_REDIS_WAIT_MS after its first write began to wait. From
 *    then on, or when a request has given up, all its writes fail until it is idle. That
 *    includes those that need no absent node: a push must not announce a job whose SET has failed.
 * 6. The deadline ends if no write has waited for CALM_MS. Otherwise the shortest restart would
 *    fail the rest of a bulk load, which is never idle.
 * 7. It also ends if this node stalls before the connection has given up. */
#include <sys/ioctl.h>

#include "base/plant.h"
#include "plain/plain.h"

#define EAGER_MS 500
#define LONG_BYTES 4096u /* the smallest buffer of a common client */
#define PAUSE_MS 250     /* enough for TCP to repeat a packet */
#define STALL_MS 2000
#define CALM_MS 2000

static bool has_used_all(const dkv_plain_connection *c) {
    return c->socket.in_at == c->socket.in.len && !c->backlog.first &&
           !dkv_redis_is_skipping(&c->session);
}

/* Whether all commands that have arrived have begun. */
static bool is_between_commands(const dkv_plain_connection *c) {
    return c->has_begun && !c->socket.is_readable && has_used_all(c);
}

bool dkv_plain_has_arrived(dkv_redis_session *s) {
    const dkv_socket *socket = &dkv_plain_of(s)->socket;
    int bytes = 0;
    if (dkv_plain_of(s)->has_read_ahead) return true;
    if (dkv_plain_of(s)->backlog.first || (socket->tls && socket->is_readable)) return true;
    return socket->fd >= 0 && !ioctl(socket->fd, FIONREAD, &bytes) && bytes;
}

bool dkv_plain_has_answered_all(dkv_plain_connection *c) {
    return has_used_all(c) && dkv_redis_is_idle(&c->session) && !dkv_plain_has_arrived(&c->session);
}

/* ---- this node stops ---- */

void dkv_plain_note_received(dkv_plain_connection *c, size_t len) {
    dkv_host_refresh_clock(c->plain->host); /* a lease may have ended before these bytes came */
    dkv_plain_count_received(c, len);
}

void dkv_plain_count_received(dkv_plain_connection *c, size_t len) {
    c->plain->redis.received_bytes += len;
    if (len) c->moved_ns = c->plain->host->now_ns;
    c->burst += len;
    if (len && c->burst >= LONG_BYTES)
        c->sends_till_ns = c->plain->host->now_ns + dkv_ns_of_ms(PAUSE_MS);
}

void dkv_plain_count_sent(dkv_plain_connection *c, size_t len) {
    if (!len) return;
    c->out_at += len;
    c->plain->redis.sent_bytes += len;
    c->moved_ns = c->plain->host->now_ns;
    /* A client that reads late has not given up the commands that it has held up. */
    if (c->backlog.first && c->waits == DKV_PLAIN_AWAITS_CLIENT) c->passed_ns = c->moved_ns;
}

static bool is_eager(const dkv_plain *plain) {
    return plain->host->now_ns < plain->finish_ns + dkv_ns_of_ms(EAGER_MS);
}

/* Rule 4: the rest of a command does not come, or the client does not take its answers. */
static bool is_stalled(dkv_plain_connection *c) {
    if (!c->has_begun || c->requests || c->is_delayed) return false;
    if (c->plain->host->now_ns < c->moved_ns + dkv_ns_of_ms(STALL_MS)) return false;
    return c->socket.is_blocked || (!c->waits && !dkv_plain_has_arrived(&c->session));
}

bool dkv_plain_may_close(dkv_plain_connection *c) {
    if (!is_between_commands(c)) return is_stalled(c);
    if (DKV_PLANTED(CUT_PIPELINE)) return true;
    return c->plain->host->now_ns >= c->sends_till_ns &&
           (dkv_redis_is_idle(&c->session) || !is_eager(c->plain)) &&
           !dkv_plain_has_arrived(&c->session);
}

bool dkv_plain_withholds(const dkv_plain_connection *c) {
    if (c->session.closes || c->session.refuses || !is_between_commands(c)) return false;
    return dkv_redis_is_idle(&c->session) ||
           (is_eager(c->plain) && c->waits != DKV_PLAIN_AWAITS_CLIENT);
}

/* ---- another node is away ---- */

/* Rule 6. */
static void forget_if_calm(dkv_plain_connection *c) {
    int64_t calm_ns = c->waited_ns + dkv_ns_of_ms(CALM_MS);
    if (calm_ns <= c->plain->host->now_ns && calm_ns <= c->gives_up_ns) c->gives_up_ns = 0;
}

/* Rule 7. */
static void forget_if_stalled(dkv_plain_connection *c) {
    bool has_given_up = c->gives_up_ns <= c->waited_ns;
    if (!has_given_up && c->plain->host->woke_ns > c->waited_ns) c->gives_up_ns = 0;
}

void dkv_plain_note_waiting(dkv_plain_connection *c) {
    forget_if_stalled(c);
    c->waited_ns = c->plain->host->now_ns;
    if (!c->gives_up_ns) c->gives_up_ns = c->waited_ns + dkv_ns_of_ms(DKV_REDIS_WAIT_MS);
}

void dkv_plain_give_up(dkv_plain_connection *c) {
    c->gives_up_ns = c->waited_ns = c->plain->host->now_ns;
}

void dkv_plain_note_idle(dkv_plain_connection *c) {
    if (is_between_commands(c)) c->burst = 0;
    if (c->gives_up_ns && dkv_plain_has_answered_all(c)) c->gives_up_ns = 0;
}

const char *dkv_plain_limit_wait(dkv_plain_connection *c, dkv_request *request) {
    if (c->plain->refuses) return DKV_REDIS_STOPS;
    forget_if_calm(c);
    forget_if_stalled(c);
    if (!c->gives_up_ns || DKV_PLANTED(WAIT_PER_COMMAND)) return NULL;
    int64_t left_ms = (c->gives_up_ns - c->plain->host->now_ns) / DKV_NS_PER_MS;
    request->local.wait_ms = left_ms > 0 ? (uint32_t)left_ms : 0;
    if (left_ms > 0 || !dkv_op_writes(request->op) || DKV_PLANTED(PASS_REFUSED)) return NULL;
    dkv_plain_give_up(c);
    return "this pipeline has waited too long for the restart of a node; nothing was changed";
}
