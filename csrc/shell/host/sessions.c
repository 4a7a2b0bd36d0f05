/* Clients' sessions: KV.Session, see proto/dkv.proto. */
#include "base/err.h"
#include "host/internal.h"
#include "model/tries.h"
#include "redis/redis.h"

typedef struct session {
    dkv_connection conn; /* first: a connection is cast to its session */
    bool finishing;      /* the client has half-closed: the stream ends after the last answer */
    uint64_t number;     /* from 1 on; never reused */
    uint64_t epoch;      /* the latest one that the client knows; at first 1 */
    dkv_caller caller;
    dkv_stats_client client; /* in host->stats from its first message until it ends */
} session;

static session *session_of(dkv_connection *conn) {
    return (session *)(void *)conn;
}

#define UNSENT_MAX 50331648u /* bytes queued for one client, including a new answer */

static bool takes_tickets(const dkv_host *host) {
    return dkv_has(dkv_node_feature_level(host->node), DKV_FEATURE_TICKETS);
}

/* Counts a request that begins, with a `step` of 1, or one that is answered, with -1. */
static void count(dkv_connection *conn, dkv_op op, int step) {
    *(op == DKV_OP_WAIT ? &conn->waits : &conn->unanswered) += (unsigned)step;
    if (op == DKV_OP_GET) conn->gets += (unsigned)step;
    if (op == DKV_OP_PUT || op == DKV_OP_DELETE) conn->puts += (unsigned)step;
}

/* ---- answering ---- */

#define SLOW_TEXT "the client reads its answers too slowly; try again later"

static void finish_if_answered(session *s) {
    if (!s->finishing || s->conn.unanswered || s->conn.waits || s->conn.paused) return;
    if (s->conn.small) dkv_rpc_stream_finish(s->conn.small);
    if (s->conn.large) dkv_rpc_stream_finish(s->conn.large);
}

/* Encodes the reply into scratch. If the client reads too slowly for the value, it gets BUSY
 * instead. */
static int put_reply(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    static const dkv_reply too_slow = {
        .err = DKV_ERR_BUSY,
        .detail = {(const uint8_t *)SLOW_TEXT, sizeof SLOW_TEXT - 1},
    };
    dkv_reply told;
    if (reply->lent.hlc) {
        told = *reply;
        told.takes_marked = dkv_node_takes_marked(host->node);
        told.takes_tickets = told.takes_marked || (reply->is_decided && takes_tickets(host));
        reply = &told;
    }
    bool fits = dkv_connection_backlog(request->client) + reply->value.len <= UNSENT_MAX;
    if (!fits) dkv_trouble_answered(host, &too_slow);
    return dkv_wire_put_reply(&host->scratch, request->id, request->op, fits ? reply : &too_slow);
}

static void answer(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_connection *conn = request->client;
    host->scratch.len = 0;
    uint64_t epoch = dkv_node_map(host->node)->epoch;
    int err = DKV_OK;
    if (session_of(conn)->epoch != epoch) err = dkv_wire_put_epoch(&host->scratch, epoch);
    session_of(conn)->epoch = epoch;
    if (!err) err = put_reply(host, request, reply);
    if (err) {
        dkv_connection_fail(conn, err, dkv_err_sentence(err));
    } else {
        dkv_connection_send(conn, &host->scratch);
    }
    count(conn, request->op, -1);
    finish_if_answered(session_of(conn));
    dkv_connection_release(conn);
}

/* Where the cancellation of a get is noted. All clients use similar ids, so the session counts
 * too. */
static size_t place_of(const session *s, uint64_t id) {
    return (size_t)((id + 101 * s->number) % DKV_CANCELLED_MAX);
}

static void cancel(session *s, uint64_t id) {
    s->conn.host->cancelled[place_of(s, id)] = (dkv_cancelled){s->number, id};
}

static bool is_awaited(const dkv_running *request) {
    const session *s = request->client;
    const dkv_cancelled *cancelled = &s->conn.host->cancelled[place_of(s, request->id)];
    return !s->conn.ended && (cancelled->session != s->number || cancelled->id != request->id);
}

static const dkv_front_end session_front_end = {.reply = answer, .is_awaited = is_awaited};

/* ---- streams ---- */

static void give_sign_of_life(dkv_host *host, const dkv_running *running) {
    dkv_reply reply = {DKV_ERR_INVALID, .detail = dkv_slice_of("a get needs a key")};
    if (dkv_node_ails(host->node, host->now_ns))
        reply =
            (dkv_reply){DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of("the node is cut off or slow")};
    answer(host, running, &reply);
}

static void each_request(void *user, uint64_t id, const dkv_request *request) {
    dkv_connection *conn = user;
    if (request->cancels) {
        cancel(session_of(conn), id);
        return;
    }
    dkv_connection_retain(conn);
    count(conn, request->op, 1);
    dkv_running running = {.front_end = &session_front_end, .client = conn, .id = id};
    if (!id && request->op == DKV_OP_GET && !request->key.len) { /* counts as no request */
        running.op = DKV_OP_GET;
        give_sign_of_life(conn->host, &running);
        return;
    }
    if (dkv_node_refuses_ticket(conn->host->node, request)) {
        running.op = request->op; /* older nodes must not see the ticket */
        dkv_reply refusal = dkv_ticket_refusal();
        answer(conn->host, &running, &refusal);
        return;
    }
    running.from = &session_of(conn)->client;
    dkv_host_request(conn->host, running, &session_of(conn)->caller, request);
}

static int handle_requests(dkv_connection *conn, dkv_slice batch) {
    return dkv_wire_each_request(batch, each_request, conn);
}

/* For CLIENT KILL. The client takes it for a broken connection. */
static void close_client(dkv_stats_client *client) {
    session *s = (session *)(void *)((char *)client - offsetof(session, client));
    dkv_stats_remove_client(&s->conn.host->stats, client);
    dkv_connection_fail(&s->conn, DKV_ERR_UNAVAILABLE, "CLIENT KILL has closed the connection");
}

/* Redis's commands name both kinds of clients by the same ids. */
static void add_client(dkv_host *host, session *s) {
    s->client = (dkv_stats_client){.id = host->redis ? ++host->redis->last_id : s->number,
                                   .caller = &s->caller,
                                   .close = close_client};
    dkv_stats_add_client(&host->stats, &s->client);
}

static void on_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    dkv_connection *conn = user;
    if (!conn) return;
    dkv_host *host = conn->host;
    /* The first batch says which cluster the client means. */
    if (!conn->attached && !dkv_host_is_meant(host, dkv_wire_get_cluster_id(bytes))) {
        dkv_rpc_stream_fail(stream, DKV_ERR_PRECONDITION, DKV_OTHER_CLUSTER);
        return;
    }
    if (!conn->attached && dkv_host_lacks_members(host, bytes)) {
        dkv_rpc_stream_fail(stream, DKV_ERR_PRECONDITION, DKV_LACKS_MEMBERS);
        return;
    }
    dkv_host_refresh_clock(host);
    conn = dkv_connection_attach(conn, &host->session_lanes, stream, bytes);
    if (!conn) return;
    if (!session_of(conn)->client.id) add_client(host, session_of(conn));
    dkv_connection_receive(conn, bytes);
}

static void on_finished(void *user, dkv_rpc_stream *stream) {
    session *s = user;
    (void)stream;
    if (!s) return;
    s->finishing = true;
    finish_if_answered(s);
}

static void caught_up(dkv_connection *conn) {
    finish_if_answered(session_of(conn));
}

static void on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    dkv_connection *conn = user;
    (void)detail;
    if (!conn) return;
    dkv_stats_remove_client(&conn->host->stats, &session_of(conn)->client);
    if (err == DKV_ERR_BUSY) dkv_host_log_slow_client(conn->host);
    if (dkv_connection_lane_closed(conn, stream) && conn->lane) {
        dkv_map_remove(&conn->host->session_lanes, conn->lane);
    }
    dkv_connection_release(conn);
}

void *dkv_session_accept(void *user, dkv_rpc_stream *stream) {
    dkv_host *host = user;
    dkv_connection *conn = dkv_connection_new(host, sizeof(session), handle_requests, stream);
    if (conn) {
        conn->is_session = true;
        conn->caught_up = caught_up;
        session_of(conn)->number = ++host->n_sessions;
        session_of(conn)->epoch = 1;
        session_of(conn)->caller = *dkv_rpc_stream_caller(stream);
    } else {
        dkv_rpc_stream_cancel(stream);
    }
    return conn;
}

const dkv_rpc_stream_events dkv_session_events = {
    .message = on_message,
    .closed = on_closed,
    .finished = on_finished,
};
