/* The memory of all connections of Redis clients: commands that are not complete, and answers that
 * are not sent. The more of `limits.client_memory` they use, the stricter are the rules:
 *
 * 1. Beyond a quarter, memory is *scarce*. A connection has only one long answer unsent at a time,
 *    and keeps no empty buffer (connection.c). It also asks for only one at a time, as soon
 *    as the answers that are due may make memory scarce.
 * 2. Beyond three quarters, connections end that have large buffers and have stalled.
 * 3. If that does not help, a connection that needs a large buffer becomes a long one, or waits.
 *    Refusing its command would leave a hole in a pipeline.
 * 4. Beyond all of it, connections end that use more than their share. Then very many clients read
 *    long answers slowly.
 * 5. Publications cannot wait, so subscriptions and the output of subscribers have a pool of their
 *    own, `limits.subscriber_memory`. A subscriber ends if an eighth of that is unsent, or if there
 *    is no room for its next publication. The last eighth is for those that keep up. Monitors and
 *    the targets of REDIRECT count as subscribers.
 * 6. Long publications and answers to heavy requests are in the node's pool instead (model/pool.h).
 * If requests wait for that memory, a connection ends that has neither sent nor read for HOARD_MS.
 *
 * Long connections (long.c) and backlogs (backlog.c) have rules of their own. */
#include "plain/plain.h"
#include "redis/answers/inbox.h"

#define HOARD_MS 10000
#define SEARCH_MS 100 /* from one search for stalled connections to the next, at least */

/* Rule 5. Returns the part of the session's memory that is in this pool. */
static size_t count_subscriber(dkv_plain_connection *c) {
    const dkv_redis_session *s = &c->session;
    bool has_rest = c->push_memory && s->out.len;
    bool gets_pushes = s->subscriber.bytes || s->is_monitor || s->is_target || has_rest;
    size_t memory = gets_pushes ? s->out.cap + s->subscriber.inbox.cap : 0;
    c->plain->push_memory += memory - c->push_memory;
    c->push_memory = memory;
    return memory + s->subscriber.bytes;
}

void dkv_plain_count(dkv_plain_connection *c) {
    size_t in = c->socket.needed > c->socket.in.cap ? c->socket.needed : c->socket.in.cap;
    size_t memory = in + dkv_redis_memory(&c->session) - count_subscriber(c);
    if (c->socket.fd < 0) dkv_plain_end_long(c);
    if (c->session.is_long && dkv_plain_count_long(c, memory)) memory = 0;
    c->plain->memory += memory - c->memory;
    c->memory = memory;
    size_t expected = c->socket.fd < 0 ? 0 : c->requests * c->expected_len;
    if (expected > DKV_REDIS_ANSWERS_MAX) expected = DKV_REDIS_ANSWERS_MAX;
    c->plain->expected += expected - c->expected;
    c->expected = expected;
    size_t long_due = c->socket.fd < 0 ? 0 : c->fetches_due * c->recent_len;
    c->plain->long_due += long_due - c->long_due;
    c->long_due = long_due;
}

/* Closes the socket. The connection is freed after the last reply of the node. */
void dkv_plain_end(dkv_plain_connection *c) {
    if (c->socket.fd < 0) return;
    dkv_tls_socket_del(c->socket.tls);
    c->socket.tls = NULL;
    dkv_socket_close(c->socket.fd, dkv_plain_epoll_of(c));
    c->socket.fd = -1;
    c->plain->host->plain_connections--;
    dkv_plain_set_known(c);
}

void dkv_plain_release(dkv_plain_connection *c) {
    dkv_redis_session_end(&c->session);
    dkv_timers_cancel(&c->plain->alarms, &c->alarm); /* that of INFO */
    dkv_buf_free(&c->socket.in);
    dkv_plain_backlog_free(c);
    c->socket.in_at = c->socket.needed = c->out_at = 0;
    c->has_read_ahead = false;
    dkv_plain_count(c);
}

static void evict(dkv_plain_connection *c) {
    dkv_plain_end(c);
    dkv_plain_release(c);
    dkv_plain_activate(c);
    dkv_host_log_slow_client(c->plain->host);
}

static bool is_hoarding(const dkv_plain_connection *c) {
    return c->plain->host->now_ns >= c->moved_ns + dkv_ns_of_ms(HOARD_MS);
}

bool dkv_plain_look_at_long(dkv_plain *plain) {
    bool any_waits = false;
    for (dkv_plain_connection *c = plain->connections; plain->long_turns && c; c = c->next) {
        any_waits |= c->lacks_room;
        if (c->lacks_room) dkv_plain_activate(c);
    }
    for (dkv_plain_connection *c = plain->connections; any_waits && c; c = c->next) {
        bool is_held_up = c->waits == DKV_PLAIN_AWAITS_ROOM || c->session.in_flight ||
                          (c->is_postponed && c->is_delayed);
        if (is_held_up) c->moved_ns = plain->host->now_ns;
        if (c->long_turn && is_hoarding(c)) evict(c);
    }
    return any_waits;
}

void dkv_plain_evict_hoarder(dkv_plain_connection *c) {
    const dkv_redis_session *s = &c->session;
    if (!is_hoarding(c) || !c->socket.is_blocked) return;
    if (dkv_redis_holds_others_up(s) || dkv_inbox_holds_others_up(s)) evict(c);
}

/* A connection that is merely idle may have kept an empty buffer for its answers. */
static bool has_stalled(const dkv_plain_connection *c) {
    if (c->is_active || c->is_postponed || c->long_turn) return false;
    size_t used = c->memory - (c->session.out.len || c->push_memory ? 0 : c->session.out.cap);
    return dkv_socket_has_stalled(used, c->plain->host->now_ns - c->turn_ns);
}

/* Rule 2. Returns whether there is room for so many more bytes afterwards. */
static bool find_room(dkv_plain *plain, size_t more) {
    int64_t now_ns = plain->host->now_ns;
    size_t crowded = dkv_plain_memory_max(plain) / 4 * 3;
    if (plain->memory + more <= crowded) return true;
    if (now_ns < plain->searches_ns) return false;
    plain->searches_ns = now_ns + dkv_ns_of_ms(SEARCH_MS);
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (has_stalled(c)) evict(c);
    }
    return plain->memory + more <= crowded;
}

static bool fits(dkv_plain_connection *c) {
    size_t len = c->session.needed, cap = c->socket.in.cap;
    return len <= DKV_SOCKET_LARGE || len <= cap || find_room(c->plain, len - cap);
}

/* Rule 3. While a connection waits, its buffers still count here. */
bool dkv_plain_may_receive(dkv_plain_connection *c) {
    if (!c->session.is_long && fits(c)) {
        if (c->long_turn) dkv_plain_end_long(c);
        return true;
    }
    if (!dkv_plain_may_receive_long(c)) return false;
    c->session.is_long = true;
    return true;
}

static size_t memory_of_subscribers(const dkv_plain *plain) {
    return plain->push_memory + plain->redis.channels.bytes;
}

/* Rule 5. A buffer doubles when it grows. */
bool dkv_plain_may_push(dkv_redis_session *s, size_t len) {
    const dkv_plain_connection *c = dkv_plain_of(s);
    size_t pool = dkv_redis_subscriber_bytes(&s->redis->limits);
    size_t more = s->subscriber.inbox.len + len, unsent = s->out.len - c->out_at + more;
    size_t growth = s->out.len + more <= s->out.cap ? 0 : s->out.cap + 2 * more;
    size_t most = c->socket.is_blocked ? pool / 8 * 7 : pool;
    bool is_little = unsent <= DKV_REDIS_STRANGER_MAX;
    bool has_room = is_little || memory_of_subscribers(c->plain) + growth <= most;
    if (has_room && unsent <= pool / 8) return true;
    dkv_host_log_slow_client(c->plain->host);
    return false;
}

/* Rule 5: replies and new subscriptions fill the pool too. Then the largest buffers give way. */
static void limit_subscribers(dkv_plain *plain) {
    size_t pool = dkv_redis_subscriber_bytes(&plain->redis.limits);
    while (plain->push_memory && memory_of_subscribers(plain) > pool) {
        dkv_plain_connection *largest = plain->connections;
        for (dkv_plain_connection *c = largest->next; c; c = c->next) {
            if (c->push_memory > largest->push_memory) largest = c;
        }
        plain->redis.channels.n_slow += !largest->session.is_broken;
        evict(largest);
    }
}

void dkv_plain_account(dkv_plain_connection *c) {
    dkv_plain *plain = c->plain;
    if (c->socket.fd < 0) {
        dkv_plain_release(c);
        return;
    }
    c->turn_ns = plain->host->now_ns;
    dkv_plain_count(c);
    limit_subscribers(plain);
    if (find_room(plain, 0) || plain->memory <= dkv_plain_memory_max(plain)) return;
    if (c->memory > dkv_plain_memory_max(plain) / (plain->host->plain_connections + 1u)) evict(c);
}
