/* Many clients send a whole pipeline before they read. A connection begins no command while its
 * answers wait for the client, so both sides would wait for ever. To prevent that, it keeps
 * receiving, into its *backlog*. Only commands pile up, so answers can have any total size.
 *
 * 1. All backlogs share `limits.pipeline_memory`. They consist of small chunks, so that a pipeline
 *    returns its memory as it runs.
 * 2. A connection that finds no room is *clogged*, and stops receiving. If its client reads, it
 *    needs no room, and uses up its backlog first. Otherwise it tries again regularly.
 * 3. If a clogged connection has stalled, the stalled one with the largest backlog is refused:
 *    none of its commands begins any more, however late it arrives.
 * 4. Each refused command gets an error before the connection closes. Clients would otherwise
 *    retry the whole pipeline, including the part that has run. */
#include <stdlib.h>

#include "plain/plain.h"

#define CHUNK_BYTES 65536u
#define TURN_CHUNKS 16u /* that a connection receives before the others have their turn */

typedef dkv_plain_connection connection;

typedef struct dkv_plain_chunk {
    struct dkv_plain_chunk *next;
    dkv_buf bytes; /* never empty */
} chunk;

static bool has_room(const dkv_plain *plain) {
    return plain->backlog_bytes + CHUNK_BYTES <= plain->backlog_bytes_max;
}

/* Takes the bytes. Returns false if there is no memory. */
static bool add_chunk(connection *c, dkv_buf *bytes) {
    dkv_plain_backlog *backlog = &c->backlog;
    chunk *added = malloc(sizeof *added);
    if (!added) return false;
    *added = (chunk){.bytes = *bytes};
    *bytes = (dkv_buf){0};
    *(backlog->first ? &backlog->last->next : &backlog->first) = added;
    backlog->last = added;
    backlog->n_chunks++;
    c->plain->backlog_bytes += CHUNK_BYTES;
    return true;
}

static void drop_chunk(connection *c) {
    chunk *first = c->backlog.first;
    c->backlog.first = first->next;
    c->backlog.n_chunks--;
    c->plain->backlog_bytes -= CHUNK_BYTES;
    dkv_buf_free(&first->bytes);
    free(first);
}

void dkv_plain_backlog_free(connection *c) {
    while (c->backlog.first) drop_chunk(c);
}

/* ---- in and out ---- */

/* Fills up the bytes of a chunk. Returns false if the connection has failed. */
static bool receive_into(connection *c, dkv_buf *bytes) {
    dkv_socket reader = c->socket;
    reader.in = *bytes;
    reader.in_at = reader.needed = 0;
    int err = dkv_socket_receive(&reader, &dkv_tls_linked, CHUNK_BYTES - bytes->len, &(dkv_buf){0});
    dkv_plain_note_received(c, reader.in.len - bytes->len);
    *bytes = reader.in;
    c->socket.is_readable = reader.is_readable;
    c->socket.is_finished = reader.is_finished;
    return !err;
}

bool dkv_plain_backlog_receive(connection *c) {
    dkv_plain_backlog *backlog = &c->backlog;
    bool works = true;
    for (unsigned i = 0; i < TURN_CHUNKS && works && c->socket.is_readable; i++) {
        if (backlog->first && backlog->last->bytes.len < CHUNK_BYTES) {
            works = receive_into(c, &backlog->last->bytes);
        } else if (has_room(c->plain)) {
            dkv_buf bytes = {0};
            works = receive_into(c, &bytes) && (!bytes.len || add_chunk(c, &bytes));
            dkv_buf_free(&bytes);
        } else {
            backlog->is_clogged = true;
            break;
        }
    }
    return works;
}

bool dkv_plain_backlog_take(connection *c, size_t least) {
    dkv_socket *socket = &c->socket;
    dkv_buf *in = &socket->in;
    in->len -= socket->in_at;
    if (socket->in_at && in->len) memmove(in->data, in->data + socket->in_at, in->len);
    socket->in_at = 0;
    size_t wanted = in->len + least > socket->needed ? in->len + least : socket->needed;
    if (in->cap < wanted + CHUNK_BYTES && dkv_buf_enlarge(in, wanted + CHUNK_BYTES)) return false;
    while (c->backlog.first && in->len < wanted) {
        dkv_buf_append(in, dkv_buf_slice(&c->backlog.first->bytes)); /* there is room */
        drop_chunk(c);
    }
    return true;
}

/* ---- a full pool ---- */

static int64_t idle_ns(const connection *c) {
    return c->plain->host->now_ns - c->moved_ns;
}

/* Rule 3. */
static void refuse_largest(dkv_plain *plain) {
    connection *largest = NULL;
    for (connection *c = plain->connections; c; c = c->next) {
        if (!c->backlog.first || c->session.refuses || idle_ns(c) < DKV_SOCKET_STALL_NS) continue;
        if (!largest || c->backlog.n_chunks > largest->backlog.n_chunks) largest = c;
    }
    if (!largest) return;
    dkv_redis_refuse_rest(&largest->session);
    dkv_plain_activate(largest);
}

bool dkv_plain_look_at_backlogs(dkv_plain *plain) {
    bool any_waits = false, has_stalled = false;
    for (connection *c = plain->connections; c; c = c->next) {
        if (!c->backlog.is_clogged) continue;
        any_waits = true;
        if (!dkv_plain_sends_ahead(c) || idle_ns(c) < dkv_ns_of_ms(DKV_PLAIN_LOOK_MS)) continue;
        if (has_room(plain)) {
            c->backlog.is_clogged = false;
            dkv_plain_activate(c);
        } else {
            has_stalled |= idle_ns(c) >= DKV_SOCKET_STALL_NS;
        }
    }
    if (has_stalled) refuse_largest(plain);
    return any_waits;
}
