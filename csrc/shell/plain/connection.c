/* The connections of the plain listener: reads commands as far as there is room for their answers,
 * and sends the answers.
 *
 * Either thread can go on with a connection, because its socket remembers what epoll has reported
 * (rpc/socket.h). Each round reads only a portion from a connection, so that the others have
 * their turn. When a round is full, the remaining connections wait in a queue, so that none of them
 * starves. Their answers do not wait: that would need memory for all of them. Connections that get
 * long values from other nodes also wait in a queue, while many such values are due.
 *
 * A round first reads from all connections, and then sends all short answers in a row. A client
 * with many connections then finds several answers each time it wakes up, and the node wakes it
 * less often. On a busy node, I/O threads help with both (offload.c).
 *
 * A connection ends in three steps, so that the client gets the last answer: it sends everything
 * (`closes`), then the end of the stream (`is_shut`), and closes when the client does.
 *
 * One call of io_uring could send all answers of a round. It saves about 4 % of the CPU time of
 * puts, but would be a second way to send, because containers often forbid io_uring. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "base/plant.h"
#include "plain/plain.h"
#include "rpc/gateway.h"

#define KEEP_BYTES 131072u /* a larger buffer is freed as soon as it is empty */
#define SHORT_BYTES 8192u  /* longer answers leave at once, while the processor has them cached */

/* The connection begins with a handshake of TLS. Returns false if there is no memory. */
static bool encrypt(dkv_plain_connection *c) {
    c->socket.tls = dkv_tls_socket_new(c->plain->host->tls, c->socket.fd);
    if (!c->socket.tls) return false;
    c->is_greeting = c->session.is_stranger = true;
    c->plain->n_strangers++;
    return true;
}

void dkv_plain_connection_new(dkv_plain *plain, int fd, const char *peer) {
    dkv_plain_connection *c = calloc(1, sizeof *c);
    struct epoll_event event = {.events = DKV_PLAIN_EVENTS, .data.ptr = c};
    if (!c || epoll_ctl(plain->epoll, EPOLL_CTL_ADD, fd, &event)) {
        free(c);
        close(fd);
        return;
    }
    dkv_address_allow_pauses(fd);
    c->plain = plain;
    c->socket.fd = fd;
    c->since_ns = plain->host->now_ns;
    dkv_redis_session_init(&c->session, &plain->redis, &c->caller);
    c->expected_len = DKV_VALUE_MAX;
    snprintf(c->caller.address, sizeof c->caller.address, "%s", peer);
    c->account.allowance = &plain->allowances[dkv_allowance_place(peer)];
    c->next = plain->connections;
    if (c->next) c->next->prev = c;
    plain->connections = c;
    plain->host->plain_connections++;
    if (plain->host->tls && !encrypt(c)) {
        dkv_plain_end(c);
        dkv_plain_activate(c);
    }
}

/* ---- the end ---- */

static void die(dkv_plain_connection *c) {
    dkv_plain *plain = c->plain;
    if (c->next) c->next->prev = c->prev;
    if (c->prev) {
        c->prev->next = c->next;
    } else {
        plain->connections = c->next;
    }
    list_remove(&c->in_line);
    dkv_plain_release(c);
    dkv_redis_session_free(&c->session);
    free(c->refusal);
    c->is_dead = true;
    c->next_active = plain->dead;
    plain->dead = c;
}

void dkv_plain_bury(dkv_plain *plain) {
    while (plain->dead) {
        dkv_plain_connection *c = plain->dead;
        plain->dead = c->next_active;
        free(c);
    }
}

/* ---- receiving ---- */

static size_t unread_len(const dkv_plain_connection *c) {
    return c->socket.in.len - c->socket.in_at;
}

static bool has_input(const dkv_plain_connection *c) {
    return c->socket.fd >= 0 && (c->has_read_ahead || c->backlog.first || c->socket.is_readable);
}

/* Whether the session can use more bytes. Refused commands need no room for their answers. */
static bool wants_input(const dkv_plain_connection *c) {
    if (c->session.closes) return false;
    return (!c->waits && !c->is_delayed) || dkv_redis_only_counts(&c->session);
}

static bool fills_backlog(const dkv_plain_connection *c) {
    return dkv_plain_sends_ahead(c) && !c->backlog.is_clogged;
}

/* Takes the next bytes from an I/O thread, the backlog or the socket. */
static void receive(dkv_plain_connection *c, size_t least) {
    if (c->has_read_ahead) {
        c->has_read_ahead = false;
        return;
    }
    size_t before = unread_len(c);
    if (c->session.is_stranger) least = DKV_REDIS_STRANGER_MAX;
    if (c->backlog.first) {
        if (!dkv_plain_backlog_take(c, least)) dkv_plain_end(c);
        return;
    }
    c->backlog.is_clogged = false;
    if (dkv_socket_receive(&c->socket, &dkv_tls_linked, least, &c->plain->spare)) dkv_plain_end(c);
    dkv_plain_note_received(c, unread_len(c) - before);
}

static void unclog(dkv_plain *plain) {
    int64_t now_ns = plain->host->now_ns;
    if (!plain->unclogs_ns || now_ns < plain->unclogs_ns) return;
    bool looks_again = dkv_plain_look_at_long(plain);
    looks_again |= dkv_plain_look_at_backlogs(plain);
    for (dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (!c->session.n_pooled) continue;
        looks_again = true;
        dkv_plain_evict_hoarder(c);
    }
    plain->unclogs_ns = looks_again ? now_ns + dkv_ns_of_ms(DKV_PLAIN_LOOK_MS) : 0;
}

/* ---- queues ---- */

static dkv_plain_connection *take_first(dkv_plain_queue *queue) {
    dkv_plain_connection *c = queue->first;
    queue->first = c->next_postponed;
    c->is_postponed = false;
    return c;
}

/* A queue whose first connection has the memory that it waits for, or NULL. */
static dkv_plain_queue *ready_queue(dkv_plain *plain) {
    if (dkv_plain_may_release(plain)) return &plain->paced;
    bool may_read = plain->long_readers.first && plain->long_due < DKV_PLAIN_LONG_DUE_MAX;
    return may_read ? &plain->long_readers : NULL;
}

/* ---- commands ---- */

static dkv_plain_wait must_wait(const dkv_plain_connection *c) {
    /* What is in the pool can wait there. */
    bool keeps_little = c->session.n_pooled || dkv_plain_is_scarce(c->plain);
    size_t unsent_max = keeps_little ? DKV_SOCKET_LARGE : DKV_PLAIN_UNSENT_MAX;
    if (c->session.is_stranger) unsent_max = DKV_REDIS_STRANGER_MAX;
    /* What was sent counts until drop_sent removes it, or the buffer could double once more. */
    if (c->session.out.len > unsent_max) return DKV_PLAIN_AWAITS_CLIENT;
    unsigned due = c->session.in_flight;
    if (due && (dkv_plain_is_busy(c->plain) || dkv_plain_expects_much(c, due)))
        return DKV_PLAIN_AWAITS_ANSWER;
    return DKV_PLAIN_READY;
}

static bool may_go_on(dkv_redis_session *s) {
    dkv_plain_connection *c = dkv_plain_of(s);
    c->waits = must_wait(c);
    return !c->waits && !dkv_plain_paces(c) && !dkv_plain_delays(c);
}

static bool has_users(dkv_redis_session *s) {
    return dkv_plain_of(s)->plain->host->logins != NULL;
}

static const char *claim_version(dkv_redis_session *s) {
    return dkv_plain_of(s)->plain->version;
}

const dkv_redis_port dkv_plain_port = {
    .submit = dkv_plain_submit,
    .now = dkv_plain_now,
    .may_go_on = may_go_on,
    .admit_write = dkv_plain_admit_write,
    .has_more = dkv_plain_has_arrived,
    .may = dkv_plain_may,
    .has_users = has_users,
    .log_in = dkv_plain_log_in,
    .next_page = dkv_plain_next_page,
    .end_pages = dkv_plain_end_pages,
    .describe = dkv_plain_describe,
    .claim_version = claim_version,
    .sample_expiring = dkv_plain_sample_expiring,
    .observe = dkv_plain_observe,
    .list_servers = dkv_plain_list_servers,
    .give_time_us = dkv_plain_give_time_us,
    .count_batch = dkv_plain_count_batch,
    .is_founding = dkv_plain_is_founding,
    .count_busy = dkv_plain_count_busy,
    .broadcast = dkv_plain_broadcast,
    .may_push = dkv_plain_may_push,
    .wake = dkv_plain_wake_session,
    .look_out = dkv_plain_look_out,
    .set_alarm = dkv_plain_set_alarm,
    .poll_copies = dkv_plain_poll_copies,
    .follow = dkv_plain_follow,
    .clock_ns = dkv_plain_clock_ns,
    .is_ending = dkv_plain_is_ending,
};

/* A node that leaves the cluster still listens while it finishes (node/departure.h). */
static bool turns_clients_away(const dkv_plain *plain) {
    return plain->host->stopping || (plain->is_finishing && plain->n_sockets);
}

/* Looks at the first byte. Later ones may belong to a value, which must not become a command of
 * dkv's own protocol. Returns true if the client speaks that of Redis. */
static bool begin(dkv_plain_connection *c) {
    if (c->session.closes || !unread_len(c) || unread_len(c) < c->socket.needed) return false;
    uint8_t first = c->socket.in.data[c->socket.in_at];
    if (dkv_gateway_begins(dkv_socket_left(&c->socket))) {
        int own = -1;
        if (!dkv_plain_serve_gateway(c, &own)) dkv_plain_end(c);
        if (own >= 0) dkv_plain_connection_new(c->plain, own, c->caller.address);
    } else if (first == DKV_NATIVE_MAGIC) {
        if (!dkv_plain_hand_over(c)) dkv_plain_end(c);
    } else if (turns_clients_away(c->plain) && first == '*') {
        c->session.closes = true; /* a Redis client connects again, but would pass an error on */
    } else {
        c->has_begun = true;
    }
    return c->has_begun;
}

static void run_session(dkv_plain_connection *c) {
    dkv_redis_session *s = &c->session;
    bool has_bytes = unread_len(c) && !c->has_read_ahead;
    c->socket.in_at += dkv_redis_run(s, has_bytes ? dkv_socket_left(&c->socket) : (dkv_slice){0});
    c->socket.needed = s->needed;
    switch (s->waits) {
    case DKV_REDIS_AWAITS_OWNER: break;
    case DKV_REDIS_AWAITS_ANSWER:
        if (!c->is_delayed) c->waits = DKV_PLAIN_AWAITS_ANSWER;
        break;
    case DKV_REDIS_FOUND_HTTP:
        if (!dkv_plain_http(c) && !c->socket.needed) c->waits = DKV_PLAIN_AWAITS_ANSWER;
        break;
    case DKV_REDIS_AWAITS_BYTES:
        if (s->closes || dkv_plain_may_receive(c)) break;
        c->waits = DKV_PLAIN_AWAITS_ROOM;
        c->socket.needed = 0;
        if (!c->plain->unclogs_ns) c->plain->unclogs_ns = c->plain->host->now_ns;
        break;
    }
}

static void run(dkv_plain_connection *c) {
    c->waits = DKV_PLAIN_READY;
    if (c->socket.fd < 0 || (!c->has_begun && !begin(c))) return;
    run_session(c);
}

/* ---- sending ---- */

/* The client has got its last answer. Whatever it still sends is ignored. */
static void shut(dkv_plain_connection *c) {
    if (!c->is_shut && c->socket.tls) dkv_tls_socket_finish(c->socket.tls);
    if (!c->is_shut) shutdown(c->socket.fd, SHUT_WR);
    c->is_shut = true;
    dkv_plain_backlog_free(c);
    c->socket.in.len = c->socket.in_at = c->socket.needed = 0;
    c->has_read_ahead = false;
    if (c->socket.is_finished) dkv_plain_end(c);
}

/* Removes what was sent. A busy client may always have answers waiting, so `out` would grow for
 * ever. */
static void drop_sent(dkv_plain_connection *c) {
    size_t left = c->session.out.len - c->out_at;
    if (c->out_at < left) return; /* so that each byte moves once at most */
    memmove(c->session.out.data, c->session.out.data + c->out_at, left);
    c->session.out.len = left;
    c->out_at = 0;
}

static void send_answers(dkv_plain_connection *c) {
    if (c->socket.fd >= 0 && c->out_at < c->session.out.len) {
        size_t sent;
        int error = dkv_socket_send(&c->socket, &dkv_tls_linked, dkv_plain_unsent(c), &sent);
        dkv_plain_count_sent(c, sent);
        if (error) dkv_plain_end(c);
    }
    if (c->out_at < c->session.out.len) {
        drop_sent(c);
        return;
    }
    c->session.out.len = c->out_at = 0;
    if (c->session.out.cap > (c->push_memory ? SHORT_BYTES : KEEP_BYTES) ||
        dkv_plain_is_scarce(c->plain))
        dkv_buf_free(&c->session.out);
    bool is_last = c->session.closes && dkv_redis_is_idle(&c->session);
    if (is_last && c->socket.fd >= 0) shut(c);
}

/* ---- rounds ---- */

/* Whether the connection reads no further command. */
static bool is_over(dkv_plain_connection *c) {
    if (c->socket.is_finished && !c->backlog.first && !c->waits && !c->is_delayed) return true;
    if (c->session.refuses && !c->socket.is_blocked && dkv_plain_has_answered_all(c)) return true;
    if (c->is_dismissed && dkv_plain_has_answered_all(c)) return true;
    return c->plain->is_finishing && dkv_plain_may_close(c);
}

static void run_commands(dkv_plain_connection *c) {
    c->is_delayed = false;
    dkv_plain_check_timeout(c);
    if (c->is_shut && c->socket.is_readable && c->socket.fd >= 0) {
        receive(c, DKV_REDIS_PORTION_BYTES);
        c->socket.in.len = 0;
        if (c->socket.is_finished) dkv_plain_end(c);
    } else if (c->socket.fd >= 0 && !c->is_shut) {
        run(c);
        if (has_input(c) && wants_input(c)) {
            bool is_scarce = dkv_plain_is_scarce(c->plain);
            receive(c, is_scarce ? DKV_REDIS_PORTION_BYTES : dkv_redis_portion_bytes(&c->session));
            run(c);
        } else if (fills_backlog(c) && !dkv_plain_backlog_receive(c)) {
            dkv_plain_end(c);
        }
    }
    if ((c->backlog.is_clogged || c->session.n_pooled) && !c->plain->unclogs_ns)
        c->plain->unclogs_ns = c->plain->host->now_ns;
    if (c->session.is_broken) dkv_plain_end(c);
    if (is_over(c)) c->session.closes = true;
    dkv_plain_keep_buffer(c);
    dkv_socket_release(&c->socket, KEEP_BYTES, &c->plain->spare);
}

static bool has_more(const dkv_plain_connection *c) {
    if (c->socket.fd < 0) return false;
    if (c->is_delayed || fills_backlog(c) || (has_input(c) && wants_input(c))) return true;
    if (c->session.tracker.awaits_out && !c->session.out.len && !c->is_shut) return true;
    if (c->waits == DKV_PLAIN_AWAITS_CLIENT) return must_wait(c) != DKV_PLAIN_AWAITS_CLIENT;
    return c->socket.is_readable && !c->waits && c->is_shut;
}

/* The second half of a connection's turn. Another turn may have activated it meanwhile. */
static void end_turn(dkv_plain_connection *c) {
    dkv_plain_note_idle(c);
    if (c->socket.fd >= 0 && !(c->plain->is_finishing && dkv_plain_withholds(c))) send_answers(c);
    dkv_plain_account(c);
    if (c->may_park && (c->socket.fd < 0 || c->socket.has_hung_up || c->socket.is_finished)) {
        c->may_park = false;
        c->plain->has_lost_pop = true;
    }
    if (c->is_postponed) return;
    if (has_more(c)) dkv_plain_activate(c);
    if (c->socket.fd < 0 && !c->requests && !c->is_active) die(c);
}

/* Ends the turn now if the answers are long, and otherwise adds the connection to *unsent. */
static void end_turn_soon(dkv_plain_connection *c, dkv_plain_connection **unsent) {
    size_t len = c->session.out.len;
    if (len > SHORT_BYTES && (len > DKV_SOCKET_LARGE || !dkv_plain_offloads(c->plain))) {
        end_turn(c);
        return;
    }
    dkv_plain_account(c); /* the next connections must know what this one waits for */
    c->next_unsent = *unsent;
    *unsent = c;
}

static void end_turns(dkv_plain_connection *unsent) {
    dkv_plain_send_together(unsent);
    for (dkv_plain_connection *next; unsent; unsent = next) {
        next = unsent->next_unsent;
        end_turn(unsent);
    }
}

static void take_awaited_turn(dkv_plain_connection *c) {
    c->has_waited = true;
    run_commands(c);
    c->has_waited = false;
    end_turn(c);
}

static void admit_writers(dkv_plain *plain) {
    if (!dkv_plain_may_admit(plain)) return;
    plain->redis.work_bytes = 0;
    while (dkv_plain_may_admit(plain) && !dkv_plain_is_round_full(plain))
        take_awaited_turn(dkv_plain_admit(plain));
}

static void take_postponed_turns(dkv_plain *plain) {
    dkv_plain_connection *unsent = NULL;
    for (unsigned i = 0; plain->postponed.first && !dkv_plain_is_round_full(plain); i++) {
        if (i % DKV_PLAIN_BATCH_MAX == 0) dkv_plain_receive_together(plain->postponed.first, true);
        dkv_plain_connection *c = take_first(&plain->postponed);
        run_commands(c);
        if (dkv_plain_offloads(plain)) {
            end_turn_soon(c, &unsent);
        } else {
            end_turn(c);
        }
    }
    end_turns(unsent);
    for (dkv_plain_queue *queue; (queue = ready_queue(plain)) && !dkv_plain_is_round_full(plain);)
        take_awaited_turn(take_first(queue));
}

/* Gives each active connection a turn. If the round is full, it only sends its answers. */
static void take_turns(dkv_plain *plain) {
    dkv_plain_connection *next = plain->active;
    dkv_plain_connection *unsent = NULL;
    plain->active = NULL;
    for (unsigned i = 0; next; i++) {
        dkv_plain_connection *c = next;
        next = c->next_active;
        if (dkv_plain_is_round_full(plain)) {
            if (DKV_PLANTED(DROP_READ_AHEAD) && c->has_read_ahead) c->socket.in.len = 0;
            dkv_plain_postpone(&plain->postponed, c);
        } else {
            if (i % DKV_PLAIN_BATCH_MAX == 0) dkv_plain_receive_together(c, false);
            run_commands(c);
        }
        c->is_active = false;
        end_turn_soon(c, &unsent);
    }
    end_turns(unsent);
}

bool dkv_plain_flush(dkv_plain *plain) {
    uint64_t before = plain->requests;
    bool has_run = plain->native.active;
    plain->host->serves_plain = true;
    dkv_redis_note_time(&plain->redis);
    dkv_plain_measure_load(plain);
    dkv_native_run(&plain->native);
    unclog(plain);
    dkv_plain_ring_alarms(plain);
    dkv_plain_tend_master(plain);
    dkv_plain_tend_line(plain);
    if (plain->hangs_up_ns && plain->host->now_ns >= plain->hangs_up_ns) dkv_plain_hang_up(plain);
    plain->redis.work_bytes = 0;
    take_postponed_turns(plain);
    plain->redis.work_bytes = 0; /* a crowd that waits must not keep all others waiting */
    unsigned looks = 0;
    do {
        take_turns(plain);
    } while (dkv_plain_groups_poll(plain, looks++));
    admit_writers(plain);
    if (plain->has_lost_pop)
        dkv_host_step(plain->host, (dkv_event){.kind = DKV_EVENT_CLIENTS_LEFT});
    plain->has_lost_pop = false;
    plain->host->serves_plain = false;
    bool some_wait =
        plain->active || plain->postponed.first || ready_queue(plain) || dkv_plain_may_admit(plain);
    return some_wait || plain->requests != before || has_run || looks > 1;
}

static bool has_rest(const dkv_redis_session *s) {
    return s->many || s->exec || s->batches || s->pop || s->group;
}

bool dkv_plain_is_closing(const dkv_plain *plain) {
    for (const dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->socket.fd >= 0 && c->has_begun && (!c->session.closes || has_rest(&c->session)))
            return false;
    }
    return true;
}

bool dkv_plain_is_flushed(const dkv_plain *plain) {
    for (const dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->socket.fd >= 0 && (c->out_at < c->session.out.len || c->session.n_refused))
            return false;
    }
    return true;
}

void dkv_plain_close_all(dkv_plain *plain) {
    dkv_plain_end_passages(plain);
    dkv_native_close(&plain->native);
    while (plain->connections) {
        dkv_plain_end(plain->connections);
        die(plain->connections);
    }
    dkv_plain_bury(plain);
}
