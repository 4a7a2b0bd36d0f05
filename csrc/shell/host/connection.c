#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "host/internal.h"

dkv_connection *dkv_connection_new(dkv_host *host, size_t size, dkv_connection_handler handle_items,
                                   dkv_rpc_stream *stream) {
    assert(size >= sizeof(dkv_connection));
    dkv_connection *conn = calloc(1, size);
    if (!conn) return NULL;
    conn->host = host;
    conn->small = stream;
    conn->handle_items = handle_items;
    conn->refs = 1;
    conn->expected_len = DKV_VALUE_MAX;
    conn->next = host->connections;
    if (conn->next) conn->next->prev = conn;
    host->connections = conn;
    return conn;
}

void dkv_connection_retain(dkv_connection *conn) {
    conn->refs++;
}

void dkv_connection_release(dkv_connection *conn) {
    assert(conn->refs > 0);
    if (--conn->refs) return;
    if (conn->next) conn->next->prev = conn->prev;
    if (conn->prev) {
        conn->prev->next = conn->next;
    } else {
        conn->host->connections = conn->next;
    }
    dkv_buf_free(&conn->held);
    free(conn);
}

/* ---- lanes ---- */

static dkv_connection *join_lane(dkv_connection *known, dkv_connection *fresh,
                                 dkv_rpc_stream *stream) {
    if (known->large || known->ended) {
        dkv_rpc_stream_fail(stream, DKV_ERR_PROTOCOL, "this pair of streams is already complete");
        return NULL;
    }
    known->large = stream;
    dkv_connection_retain(known);
    dkv_rpc_stream_set_user(stream, known);
    if (known->paused) dkv_rpc_stream_pause(stream, true);
    dkv_connection_release(fresh);
    return known;
}

dkv_connection *dkv_connection_attach(dkv_connection *fresh, dkv_map *lanes, dkv_rpc_stream *stream,
                                      dkv_slice bytes) {
    if (fresh->attached) return fresh;
    fresh->attached = true;
    uint64_t lane = dkv_wire_get_lane(bytes);
    if (!lane) return fresh;
    dkv_connection *known = dkv_map_get(lanes, lane);
    if (known) return join_lane(known, fresh, stream);
    /* If there is no memory for the entry, the second stream becomes a separate connection. */
    if (dkv_map_set(lanes, lane, fresh) == DKV_OK) fresh->lane = lane;
    return fresh;
}

void dkv_connection_fail(dkv_connection *conn, int err, const char *detail) {
    if (conn->small) dkv_rpc_stream_fail(conn->small, err, detail);
    if (conn->large) dkv_rpc_stream_fail(conn->large, err, detail);
}

bool dkv_connection_lane_closed(dkv_connection *conn, dkv_rpc_stream *stream) {
    bool first = !conn->ended;
    conn->ended = true;
    if (conn->small == stream) conn->small = NULL;
    if (conn->large == stream) conn->large = NULL;
    dkv_connection_fail(conn, DKV_ERR_CANCELLED, "the other stream of the pair has ended");
    return first;
}

/* ---- sending ---- */

size_t dkv_connection_backlog(const dkv_connection *conn) {
    size_t backlog = conn->delayed_bytes;
    if (conn->small) backlog += dkv_rpc_stream_backlog(conn->small);
    if (conn->large) backlog += dkv_rpc_stream_backlog(conn->large);
    return backlog;
}

/* Chooses the lane for an item. A lane that cannot send before the client's next request is
 * avoided: the request that is being answered came on the other lane. */
static dkv_rpc_stream *lane_for(const dkv_connection *conn, bool is_large) {
    dkv_rpc_stream *wanted = is_large && conn->large ? conn->large : conn->small;
    dkv_rpc_stream *other = wanted == conn->small ? conn->large : conn->small;
    return wanted && other && dkv_rpc_stream_awaits_peer(wanted) ? other : wanted;
}

static void send_item(dkv_connection *conn, dkv_buf *item, bool keeps_order) {
    conn->expected_len -= conn->expected_len / 8;
    if (conn->expected_len < item->len) conn->expected_len = item->len;
    bool is_large = item->len > DKV_WIRE_LARGE;
    dkv_rpc_stream *stream = lane_for(conn, is_large && !keeps_order);
    if (conn->ended || !stream) return;
    int err = is_large ? dkv_rpc_stream_send_buf(stream, item)
                       : dkv_rpc_stream_send(stream, dkv_buf_slice(item));
    if (err) {
        dkv_connection_fail(conn, err, "the peer reads its messages too slowly");
        return;
    }
    if (conn->unflushed) return;
    conn->unflushed = true;
    dkv_connection_retain(conn);
    conn->next_unflushed = conn->host->unflushed;
    conn->host->unflushed = conn;
}

void dkv_connection_send(dkv_connection *conn, dkv_buf *item) {
    send_item(conn, item, false);
}

void dkv_connection_send_in_order(dkv_connection *conn, dkv_buf *item) {
    send_item(conn, item, true);
}

static void flush(dkv_connection *conn) {
    /* A node sends nothing to a session without a request. So this is the last message before the
     * client's next one if no request is unanswered or held. */
    bool is_last = conn->is_session && !conn->unanswered && !conn->paused;
    void (*flush_lane)(dkv_rpc_stream *) =
        is_last ? dkv_rpc_stream_flush_and_receive : dkv_rpc_stream_flush;
    if (conn->small) flush_lane(conn->small);
    if (conn->large) flush_lane(conn->large);
}

void dkv_connections_flush(dkv_host *host) {
    while (host->unflushed) {
        dkv_connection *conn = host->unflushed;
        host->unflushed = conn->next_unflushed;
        conn->unflushed = false;
        flush(conn);
        dkv_connection_release(conn);
    }
}

/* A graceful end tells a client that the node has performed none of its unanswered requests. If
 * that is not true, the connection ends later, with the process. */
void dkv_connections_finish(dkv_host *host) {
    for (dkv_connection *conn = host->connections; conn; conn = conn->next) {
        if (conn->unanswered) continue;
        if (conn->small) dkv_rpc_stream_finish(conn->small);
        if (conn->large) dkv_rpc_stream_finish(conn->large);
    }
}
