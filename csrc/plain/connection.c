/* The connections of the plain listener: reads commands as far as there is room for their answers,
 * and sends the answers.
 *
 * Either thread can go on with a connection, because its socket remembers what epoll has reported
 * (rpc/socket.h). Each round reads at most RECEIVE_BYTES from a connection, so that the others have
 * their turn. When a round is full, the remaining connections wait in a queue, so that none of them
 * starves. Their answers do not wait: that would need memory for all of them. Connections that get
 * long values from other nodes also wait in a queue, while many such values are due.
 *
 * A round first reads from all connections, and then sends all short answers in a row. A client
 * with many connections then finds several answers each time it wakes up, and the node wakes it
 * less often. The answers leave in the order in which the connections were opened, because a
 * client's pool usually opens its connections one after the other.
 *
 * A connection ends in three steps, so that the client gets the last answer: it sends everything
 * (`closes`), then the end of the stream (`is_shut`), and closes when the client does.
 *
 * One call of io_uring could send all answers of a round. It saves about 4 % of the CPU time of
 * puts, but would be a second way to send, because containers often forbid io_uring. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/err.h"
#include "plain/plain.h"

#define RECEIVE_BYTES 16384u /* at once, unless a command needs more */
#define KEEP_BYTES 131072u   /* a larger buffer is freed as soon as it is empty */
#define SHORT_BYTES 8192u    /* longer answers leave at once, while the processor has them cached */
#define SORTED_MAX 128u

/* The connection begins with a handshake of TLS. Returns false if there is no memory. */
static bool encrypt(dkv_plain_connection *c) {
    c->socket.tls = dkv_tls_socket_new(c->plain->host->tls, c->socket.fd);
    if (!c->socket.tls) return false;
    c->since_ns = c->plain->host->now_ns;
    c->is_greeting = c->is_stranger = true;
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
    c->number = ++plain->accepted;
    c->protocol = 2;
    c->expected_len = DKV_VALUE_MAX;
    snprintf(c->caller.address, sizeof c->caller.address, "%s", peer);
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
    dkv_plain_release(c);
    dkv_plain_list_del(c->list);
    free(c->answers);
    dkv_buf_free(&c->name);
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

/* Reads what the socket has. */
static void receive(dkv_plain_connection *c) {
    size_t least = c->is_stranger ? DKV_PLAIN_STRANGER_MAX : RECEIVE_BYTES;
    if (dkv_socket_receive(&c->socket, &dkv_tls_linked, least, &c->plain->spare)) dkv_plain_end(c);
}

/* ---- queues ---- */

static dkv_plain_connection *take_first(dkv_plain_queue *queue) {
    dkv_plain_connection *c = queue->first;
    queue->first = c->next_postponed;
    c->is_postponed = false;
    return c;
}

/* Whether the first connection in plain->long_readers may go on. */
static bool may_read_long(const dkv_plain *plain) {
    return plain->long_readers.first && plain->long_due < DKV_PLAIN_LONG_DUE_MAX;
}

/* ---- commands ---- */

static dkv_plain_wait must_wait(const dkv_plain_connection *c) {
    const dkv_host *host = c->plain->host;
    size_t unsent_max = dkv_plain_is_scarce(c->plain) ? DKV_SOCKET_LARGE : DKV_PLAIN_UNSENT_MAX;
    if (c->is_stranger) unsent_max = DKV_PLAIN_STRANGER_MAX;
    if (c->out.len - c->out_at > unsent_max) return DKV_PLAIN_AWAITS_CLIENT;
    uint64_t due = c->next_answer - c->first_answer;
    bool has_many =
        due >= DKV_PLAIN_UNANSWERED_MAX || host->request_bytes > host->request_bytes_max / 2;
    bool may_be_long = c->values_due >= DKV_PLAIN_VALUES_MAX ||
                       c->held_bytes > DKV_PLAIN_ANSWERS_MAX || dkv_plain_expects_much(c, due);
    if (c->list || (due && (has_many || may_be_long))) return DKV_PLAIN_AWAITS_ANSWER;
    return DKV_PLAIN_READY;
}

/* EXEC: the queued commands come before those that follow. */
static void insert_queued(dkv_plain_connection *c) {
    dkv_slice rest = dkv_socket_left(&c->socket);
    c->runs_queue = false;
    c->is_broken |= dkv_buf_append(&c->queued, rest) != DKV_OK;
    dkv_buf_free(&c->socket.in);
    c->socket.in = c->queued;
    c->socket.in_at = 0;
    c->queued = (dkv_buf){0};
}

/* Refuses the command that plain->reader has found, of which only a part was received. */
static void begin_skip(dkv_plain_connection *c, const char *error) {
    c->socket.in_at += c->plain->reader.rest_at;
    c->rest = c->plain->reader.rest;
    c->rest_error = error;
}

/* Skips the rest of that command. Returns false if more bytes are needed. */
static bool skip(dkv_plain_connection *c, dkv_slice left) {
    size_t skipped = dkv_resp_skip(&c->rest, left);
    if (skipped == SIZE_MAX) {
        c->is_broken = true;
        return false;
    }
    c->socket.in_at += skipped;
    if (c->rest.args || c->rest.bytes) return false;
    dkv_plain_begin(c);
    dkv_plain_error(c, c->rest_error);
    return true;
}

static void end_with_error(dkv_plain_connection *c, const char *text) {
    dkv_plain_begin(c);
    dkv_plain_error(c, text);
    c->closes = true;
}

/* Whether the client speaks dkv's own protocol. Only its first byte counts: later ones may belong
 * to a value, which must not become a command. */
static bool is_native(const dkv_plain_connection *c, uint8_t first) {
    return first == DKV_NATIVE_MAGIC && !c->has_begun;
}

/* Handles the next command in `in`. Returns false if there is none, or if it must wait. */
static bool run_next(dkv_plain_connection *c) {
    dkv_resp_reader *reader = &c->plain->reader;
    if (c->socket.in_at == c->socket.in.len) return false;
    dkv_slice left = dkv_socket_left(&c->socket);
    if (left.len < c->socket.needed) return false;
    if (is_native(c, left.data[0])) {
        if (!dkv_plain_hand_over(c)) dkv_plain_end(c);
        return false;
    }
    if (!c->has_begun && c->plain->host->stopping && left.data[0] == '*') {
        c->closes = true; /* a Redis client connects again, but would pass an error on */
        return false;
    }
    c->has_begun = true;
    c->socket.needed = 0;
    if (c->rest.args || c->rest.bytes) return skip(c, left);
    dkv_resp_result result = dkv_resp_read(reader, left);
    bool is_long = result == DKV_RESP_TOO_LONG ||
                   (result == DKV_RESP_INCOMPLETE && reader->len > DKV_PLAIN_STRANGER_MAX);
    if (c->is_stranger && is_long) {
        end_with_error(c, "NOAUTH this command is too long for a client that has not logged in");
        return false;
    }
    switch (result) {
    case DKV_RESP_COMMAND:
        if (reader->n && !dkv_plain_command(c, (dkv_slice){left.data, reader->len})) {
            if (!c->socket.needed && !c->is_delayed) c->waits = DKV_PLAIN_AWAITS_ANSWER;
            return false;
        }
        c->socket.in_at += reader->len;
        if (c->runs_queue) insert_queued(c);
        return true;
    case DKV_RESP_INCOMPLETE:
        if (dkv_plain_may_receive(c, reader->len)) {
            c->socket.needed = reader->len;
            return false;
        }
        begin_skip(c, "TRYAGAIN this node is receiving too many large values; nothing was changed");
        return true;
    case DKV_RESP_TOO_LONG:
        begin_skip(c,
                   "ERR the command is too long: a value has at most 1,048,576 bytes, and a "
                   "command 65,536 arguments and 16 MiB; nothing was changed");
        return true;
    case DKV_RESP_INVALID:
        end_with_error(c, "ERR Protocol error: this port speaks the Redis protocol");
        return false;
    }
    return false;
}

static void run(dkv_plain_connection *c) {
    while (c->socket.fd >= 0 && !c->closes && !c->is_broken) {
        c->waits = must_wait(c);
        if (c->waits || dkv_plain_delays(c)) return;
        bool may_continue = run_next(c);
        dkv_plain_hold_last(c);
        if (!may_continue) return;
    }
}

/* ---- sending ---- */

/* The client has got its last answer. Whatever it still sends is ignored. */
static void shut(dkv_plain_connection *c) {
    if (!c->is_shut && c->socket.tls) dkv_tls_socket_finish(c->socket.tls);
    if (!c->is_shut) shutdown(c->socket.fd, SHUT_WR);
    c->is_shut = true;
    c->socket.in.len = c->socket.in_at = c->socket.needed = 0;
    if (c->socket.is_finished) dkv_plain_end(c);
}

/* Removes what was sent. A busy client may always have answers waiting, so `out` would grow for
 * ever. */
static void drop_sent(dkv_plain_connection *c) {
    size_t left = c->out.len - c->out_at;
    if (c->out_at < left) return; /* so that each byte moves once at most */
    memmove(c->out.data, c->out.data + c->out_at, left);
    c->out.len = left;
    c->out_at = 0;
}

static void send_answers(dkv_plain_connection *c) {
    while (c->socket.fd >= 0 && !c->socket.is_blocked && c->out_at < c->out.len) {
        const uint8_t *bytes = c->out.data + c->out_at;
        size_t len = c->out.len - c->out_at;
        ssize_t n = c->socket.tls ? dkv_tls_socket_send(c->socket.tls, bytes, len)
                                  : send(c->socket.fd, bytes, len, MSG_NOSIGNAL);
        if (n >= 0) {
            c->out_at += (size_t)n;
        } else if (errno == EAGAIN) {
            c->socket.is_blocked = true;
        } else if (errno != EINTR) {
            dkv_plain_end(c);
        }
    }
    if (c->out_at < c->out.len) {
        drop_sent(c);
        return;
    }
    c->out.len = c->out_at = 0;
    if (c->out.cap > KEEP_BYTES || dkv_plain_is_scarce(c->plain)) dkv_buf_free(&c->out);
    bool is_last = c->closes && !c->list && c->first_answer == c->next_answer;
    if (is_last && c->socket.fd >= 0) shut(c);
}

/* ---- rounds ---- */

/* Whether all commands that have arrived have begun. */
static bool is_between_commands(const dkv_plain_connection *c) {
    bool has_more = c->socket.is_readable || c->socket.in_at < c->socket.in.len;
    return c->has_begun && !has_more && !c->rest.args && !c->rest.bytes;
}

static void run_commands(dkv_plain_connection *c) {
    c->is_delayed = false;
    if (c->is_shut && c->socket.is_readable && c->socket.fd >= 0) {
        receive(c);
        c->socket.in.len = 0;
        if (c->socket.is_finished) dkv_plain_end(c);
    } else if (c->socket.fd >= 0) {
        dkv_plain_list_continue(c);
        run(c);
        if (c->socket.is_readable && !c->waits && !c->is_delayed && !c->closes &&
            c->socket.fd >= 0) {
            receive(c);
            run(c);
        }
    }
    if (c->is_broken) dkv_plain_end(c);
    if (c->socket.is_finished && !c->waits && !c->is_delayed) c->closes = true;
    if (c->plain->is_finishing && is_between_commands(c)) c->closes = true;
    dkv_socket_release(&c->socket, KEEP_BYTES, &c->plain->spare);
}

static bool has_more(const dkv_plain_connection *c) {
    if (c->socket.fd < 0) return false;
    if (c->is_delayed) return true;
    if (c->waits == DKV_PLAIN_AWAITS_CLIENT) return must_wait(c) != DKV_PLAIN_AWAITS_CLIENT;
    return c->socket.is_readable && !c->waits && (!c->closes || c->is_shut);
}

/* The second half of a connection's turn. Another turn may have activated it meanwhile. */
static void end_turn(dkv_plain_connection *c) {
    if (c->socket.fd >= 0) send_answers(c);
    dkv_plain_account(c);
    if (c->is_postponed) return;
    if (has_more(c)) dkv_plain_activate(c);
    if (c->socket.fd < 0 && !c->requests && !c->is_active) die(c);
}

static void take_postponed_turns(dkv_plain *plain) {
    while (plain->postponed.first && !dkv_plain_is_round_full(plain)) {
        dkv_plain_connection *c = take_first(&plain->postponed);
        run_commands(c);
        end_turn(c);
    }
    while (may_read_long(plain) && !dkv_plain_is_round_full(plain)) {
        dkv_plain_connection *c = take_first(&plain->long_readers);
        c->has_waited = true;
        run_commands(c);
        c->has_waited = false;
        end_turn(c);
    }
}

/* Ends the turns in the order in which the connections were opened, SORTED_MAX at a time. */
static void end_turns(dkv_plain_connection *next) {
    dkv_plain_connection *sorted[SORTED_MAX];
    while (next) {
        size_t n = 0;
        for (; next && n < SORTED_MAX; next = next->next_unsent) {
            size_t at = n++;
            for (; at > 0 && sorted[at - 1]->number > next->number; at--) {
                sorted[at] = sorted[at - 1];
            }
            sorted[at] = next;
        }
        for (size_t i = 0; i < n; i++) end_turn(sorted[i]);
    }
}

/* Gives each active connection a turn. If the round is full, it only sends its answers. */
static void take_turns(dkv_plain *plain) {
    dkv_plain_connection *next = plain->active;
    dkv_plain_connection *unsent = NULL;
    plain->active = NULL;
    while (next) {
        dkv_plain_connection *c = next;
        next = c->next_active;
        if (dkv_plain_is_round_full(plain)) {
            dkv_plain_postpone(&plain->postponed, c);
        } else {
            run_commands(c);
        }
        c->is_active = false;
        if (c->out.len > SHORT_BYTES) {
            end_turn(c);
        } else {
            dkv_plain_account(c); /* the next connections must know what this one waits for */
            c->next_unsent = unsent;
            unsent = c;
        }
    }
    end_turns(unsent);
}

bool dkv_plain_flush(dkv_plain *plain) {
    uint64_t before = plain->requests;
    bool has_run = plain->native.active;
    plain->host->serves_plain = true;
    dkv_native_run(&plain->native);
    plain->round_bytes = 0;
    take_postponed_turns(plain);
    plain->round_bytes = 0; /* a crowd that waits must not keep all others waiting */
    unsigned looks = 0;
    do {
        take_turns(plain);
    } while (dkv_plain_writers_poll(plain, looks++));
    plain->host->serves_plain = false;
    bool some_wait = plain->active || plain->postponed.first || may_read_long(plain);
    return some_wait || plain->requests != before || has_run || looks > 1;
}

bool dkv_plain_is_closing(const dkv_plain *plain) {
    for (const dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->socket.fd >= 0 && c->has_begun && (!c->closes || c->list)) return false;
    }
    return true;
}

bool dkv_plain_is_flushed(const dkv_plain *plain) {
    for (const dkv_plain_connection *c = plain->connections; c; c = c->next) {
        if (c->socket.fd >= 0 && c->out_at < c->out.len) return false;
    }
    return true;
}

void dkv_plain_close_all(dkv_plain *plain) {
    dkv_native_close(&plain->native);
    while (plain->connections) {
        dkv_plain_end(plain->connections);
        die(plain->connections);
    }
    dkv_plain_bury(plain);
}
