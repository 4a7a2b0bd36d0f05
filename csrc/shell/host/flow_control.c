/* Flow control: a node reads requests only as fast as it can answer them.
 *
 * A message can hold thousands of requests, and each answer can have a megabyte. So the host
 * handles the items of a message in slices, each as large as there is room for. It holds the rest
 * of the message and pauses the connection until there is room again. There is room if
 * 1. few bytes wait to be sent,
 * 2. the answers that are due will not be too many bytes, if they are as large as recent ones,
 * 3. and, for sessions, the requests in flight in the whole node are not too many bytes.
 *
 * A session that has requests in flight also waits where the node would otherwise refuse:
 * 4. Its next answers may be much larger than recent ones. So with gets in flight, it waits while
 *    the node is reading or holding many bytes of values, and looks at that after every few items.
 * 5. It waits at `limits.requests`. A session without requests in flight gets BUSY instead, so that
 *    it can tell a full node from one that hangs.
 * 6. If the buffers of all sessions grow too large, some are closed (rpc/native.h). Long before
 *    that, each gets only about one large answer at a time.
 *
 * Puts have short answers, and many of them must share each sync of a slow disk. So a session may
 * have more of them in flight, while the node is far from its limit.
 *
 * Links that this node opened are not limited: two nodes that each waited for the other to read
 * would wait forever. */
#include "base/err.h"
#include "host/internal.h"
#include "rpc/native.h"

#define SLICE_MAX 256u        /* items */
#define STEP_MAX 16u          /* items of a session between two looks at the room */
#define VALUES_MAX 16777216u  /* bytes, see rule 4 */
#define SCARCE_DIVISOR 4u     /* rule 6 applies from this part of the buffers on, ... */
#define SCARCE_BYTES 524288u  /* ... and allows so many unsent bytes */
#define PUTS_DIVISOR 8u       /* beyond UNANSWERED_MAX, puts may use this part of limits.requests */
#define UNANSWERED_MAX 1024u  /* requests of one connection, besides its puts */
#define BACKLOG_MAX 4194304u  /* bytes queued on one connection */
#define ANSWERS_MAX 33554432u /* bytes of answers due on one connection */
#define TURN_NS 300000        /* for all held items in one round; then others have their turn */

/* How many items of a session the node's limits allow now. */
static size_t room_in_node(const dkv_connection *conn) {
    const dkv_host *host = conn->host;
    if (host->request_bytes > host->request_bytes_max / 2) return 0;
    const dkv_native *native = host->native;
    bool is_scarce = native && native->memory > native->memory_max / SCARCE_DIVISOR;
    if (is_scarce && dkv_connection_backlog(conn) > SCARCE_BYTES) return 0;
    bool is_loaded = dkv_node_value_bytes(host->node) > (is_scarce ? SCARCE_BYTES : VALUES_MAX);
    if (is_loaded && conn->gets) return 0;
    size_t step = is_scarce || is_loaded ? 1 : STEP_MAX;
    size_t most = host->requests_max;
    if (conn->unanswered >= UNANSWERED_MAX) most /= PUTS_DIVISOR;
    if (host->n_requests >= most) return conn->unanswered ? 0 : step;
    most -= host->n_requests;
    return most < step ? most : step;
}

/* How many items may be handled now. */
static size_t room(const dkv_connection *conn) {
    if (dkv_connection_backlog(conn) > BACKLOG_MAX) return 0;
    size_t most = ANSWERS_MAX / conn->expected_len;
    if (most > UNANSWERED_MAX + conn->puts) most = UNANSWERED_MAX + conn->puts;
    if (conn->unanswered >= most) return 0;
    most -= conn->unanswered;
    size_t allowed = conn->is_session ? room_in_node(conn) : SLICE_MAX;
    return most < allowed ? most : allowed;
}

/* Handles as many items from the front of `bytes` as there is room for. Returns their length in
 * bytes. */
static size_t handle_slice(dkv_connection *conn, dkv_slice bytes) {
    size_t handled = 0, n_items = 0;
    do {
        dkv_slice left = {bytes.data + handled, bytes.len - handled};
        size_t n = room(conn);
        if (!n) break;
        left.len = dkv_wire_cut(left, n);
        int err = conn->handle_items(conn, left);
        if (err) {
            dkv_connection_fail(conn, err, "a message from the peer is malformed");
            return bytes.len;
        }
        handled += left.len;
        n_items += n;
    } while (conn->is_session && !conn->ended && handled < bytes.len && n_items < SLICE_MAX);
    return handled;
}

static void set_paused(dkv_connection *conn, bool paused) {
    conn->paused = paused;
    if (conn->small) dkv_rpc_stream_pause(conn->small, paused);
    if (conn->large) dkv_rpc_stream_pause(conn->large, paused);
}

void dkv_connection_receive(dkv_connection *conn, dkv_slice bytes) {
    if (!conn->paused) {
        size_t len = handle_slice(conn, bytes);
        bytes = (dkv_slice){bytes.data + len, bytes.len - len};
    }
    if (!bytes.len || conn->ended) return;
    if (dkv_buf_append(&conn->held, bytes)) {
        dkv_connection_fail(conn, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return;
    }
    if (conn->paused) return;
    set_paused(conn, true);
    dkv_connection_retain(conn);
    conn->next_paused = conn->host->paused;
    conn->host->paused = conn;
}

/* Handles held items. Returns true if none are left, or if the connection has ended. */
static bool handle_held(dkv_connection *conn) {
    if (conn->ended) return true;
    dkv_slice left = {conn->held.data + conn->held_at, conn->held.len - conn->held_at};
    conn->held_at += handle_slice(conn, left);
    if (conn->held_at < conn->held.len && !conn->ended) return false;
    dkv_buf_free(&conn->held);
    conn->held_at = 0;
    return true;
}

/* The connections from *at on come first in the next round. */
static void postpone(dkv_host *host, dkv_connection **at) {
    dkv_connection *rest = *at, *last = rest;
    if (at == &host->paused) return;
    while (last->next_paused) last = last->next_paused;
    *at = NULL;
    last->next_paused = host->paused;
    host->paused = rest;
}

bool dkv_connections_resume(dkv_host *host) {
    bool any = false;
    dkv_connection **at = &host->paused;
    int64_t until_ns = host->now_ns + TURN_NS;
    while (*at) {
        if (any) dkv_host_refresh_clock(host);
        if (host->now_ns >= until_ns) {
            postpone(host, at);
            break;
        }
        dkv_connection *conn = *at;
        if (!conn->ended && !room(conn)) {
            at = &conn->next_paused;
            continue;
        }
        any = true;
        if (!handle_held(conn)) {
            at = &conn->next_paused;
            continue;
        }
        *at = conn->next_paused;
        set_paused(conn, false);
        if (conn->caught_up) conn->caught_up(conn);
        dkv_connection_release(conn);
    }
    return any;
}
