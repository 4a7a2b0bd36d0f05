/* Links to and from other nodes: Peer.Exchange, see proto/peer.proto. Each link that this node
 * opens has a channel, and so a TCP connection, that no other link uses; it is closed with the
 * link. The link's large lane is opened when the first large message is sent or received.
 *
 * Large values must not delay the answers that show that a node lives. When VALUES_MAX bytes wait
 * on a link, the node refuses to send further values to this peer, which then asks the next
 * replica. Otherwise too many bytes would wait, and the link would break. For the same reason, a
 * round spends little time on disk jobs (server/round.c). */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "host/faults.h"
#include "host/internal.h"
#include "pubsub/fanout.h"
#include "rpc/lookup.h"
#include "rpc/names.h"

#define EXCHANGE "/dkv.v1.Peer/Exchange"
#define VALUES_MAX 16777216u  /* bytes queued on a link; beyond that, fetches are refused */
#define SURPLUS_READS_MAX 32u /* see is_urgent */

typedef struct peer_link {
    dkv_connection conn;         /* first: a connection is cast to its link */
    dkv_link id;                 /* 0: the node does not know it (any more) */
    bool is_outgoing;            /* this node opened it */
    bool is_refused;             /* its messages are ignored */
    uint16_t peer;               /* of an outgoing link */
    char name[DKV_NAME_MAX + 1]; /* of the node that has opened it, according to its HELLO */
    dkv_rpc_channel *channel;    /* of an outgoing link that has not ended */
} peer_link;

static const dkv_rpc_stream_events opened_events;

static peer_link *link_of(dkv_connection *conn) {
    return (peer_link *)(void *)conn;
}

/* The id of the node at the other end; "" if it is not known. */
static const char *peer_of(const peer_link *link) {
    if (!link->is_outgoing) return link->name;
    const char *id = dkv_node_map(link->conn.host->node)->members[link->peer].id;
    return id ? id : "";
}

/* Ends the link: nothing is sent or handled any more. The lanes' `closed` callbacks follow. */
static void end_link(peer_link *link) {
    dkv_host *host = link->conn.host;
    dkv_map_remove(&host->links, link->id);
    link->id = 0;
    if (link->conn.lane && !link->is_outgoing) dkv_map_remove(&host->link_lanes, link->conn.lane);
    link->conn.lane = 0;
    link->conn.ended = true;
    if (host->faults) dkv_delays_drop(host->faults, &link->conn);
    dkv_connection_fail(&link->conn, DKV_ERR_CANCELLED, "the link was closed");
    dkv_rpc_channel_del(link->channel);
    link->channel = NULL;
}

/* ---- streams ---- */

static void announce_lane(dkv_connection *conn, dkv_rpc_stream *stream) {
    dkv_buf item = {0};
    if (dkv_wire_put_lane(&item, conn->lane) == DKV_OK) {
        dkv_rpc_stream_send(stream, dkv_buf_slice(&item));
    }
    dkv_buf_free(&item);
}

static void open_large_lane(peer_link *link) {
    dkv_connection *conn = &link->conn;
    if (dkv_rpc_stream_open(link->channel, EXCHANGE, &opened_events, link, &conn->large)) return;
    dkv_connection_retain(conn);
    announce_lane(conn, conn->large);
    dkv_rpc_stream_flush(conn->large);
}

static bool wants_large_lane(const peer_link *link, size_t len) {
    return len > DKV_WIRE_LARGE && link->is_outgoing && !link->conn.large && !link->conn.ended;
}

/* Rule 1 of pubsub/fanout.h, and rule 5 of pubsub/outbox.h. */
static bool needs_order(const dkv_message *message) {
    if (message->kind == DKV_MSG_BROADCAST)
        return dkv_fanout_needs_order(&message->broadcast.publication);
    return message->kind == DKV_MSG_FORWARD_REPLY && message->forward_reply.has_answers &&
           dkv_publications_are_in(message->forward_reply.answers);
}

/* ---- certificates ---- */

static bool is_claimed(void *user, const char *name) {
    const dkv_slice *id = user;
    return dkv_slice_eq(*id, dkv_slice_of(name));
}

static bool is_member(void *user, const char *name) {
    const dkv_host *host = user;
    return dkv_cluster_map_find(dkv_node_map(host->node), name) >= 0;
}

/* With TLS, a peer must have the certificate of the node that it says it is. The node accepts other
 * requests only after HELLO from a member, except maps. */
static bool is_authentic(const peer_link *link, const dkv_message *message) {
    dkv_rpc_stream *stream = link->conn.small;
    dkv_slice id = message->hello.node_id;
    if (link->is_outgoing || !stream) return true;
    if (message->kind == DKV_MSG_HELLO) {
        return dkv_rpc_stream_is_from_node(stream, is_claimed, &id);
    }
    return message->kind != DKV_MSG_MAP ||
           dkv_rpc_stream_is_from_node(stream, is_member, link->conn.host);
}

static void refuse_peer(peer_link *link) {
    link->is_refused = true;
    dkv_connection_fail(&link->conn, DKV_ERR_PERMISSION,
                        "the certificate of this node names another one: its common name must be "
                        "the node's id");
}

/* A node that cannot be reached is nothing special, but a wrong certificate needs an operator. */
static void log_refusal(const peer_link *link, int err, const char *detail) {
    dkv_host *host = link->conn.host;
    bool is_refusal = err == DKV_ERR_UNAUTHENTICATED || err == DKV_ERR_PERMISSION;
    if (!link->is_outgoing || !is_refusal || host->closing) return;
    if (!dkv_host_may_warn(host, &host->refused_ns)) return;
    const dkv_member *peer = &dkv_node_map(host->node)->members[link->peer];
    char text[2 * DKV_DETAIL_MAX];
    if (!peer->id) return;
    snprintf(text, sizeof text, "no connection to node %s at %s: %s", peer->id, peer->address,
             detail);
    dkv_host_log(host, DKV_LOG_ERROR, "not_authenticated", text);
}

/* The `link_trouble` of the event for a link that has ended with this detail. */
static const char *trouble_of(const char *detail) {
    static const char *const troubles[][2] = {
        {DKV_RPC_NO_NAME, "is down: its host name cannot be resolved"},
        {DKV_RPC_NO_RESOLVER, "is down: its host name cannot be resolved"},
        {DKV_RPC_NO_ROUTE, "is down: there is no route to its host"},
        {DKV_RPC_NO_NETWORK, "is down: there is no route to its network"},
    };
    for (size_t i = 0; i < sizeof troubles / sizeof *troubles; i++) {
        if (strcmp(detail, troubles[i][0]) == 0) return troubles[i][1];
    }
    return NULL;
}

/* Whether such messages must not wait for a sync on the owner thread (effects.c). Gets must not.
 * The steps of a write may: it waits for syncs anyway. Other reads are often steps of a transaction
 * or a blocking pop, so they count only while there are more of them than of the writes. */
static bool is_urgent(dkv_host *host, const dkv_message *message) {
    bool reads;
    switch (message->kind) {
    case DKV_MSG_BUNDLE:
    case DKV_MSG_APPLY: reads = false; break;
    case DKV_MSG_FETCH:
        if (message->fetch.is_first) return true;
        reads = dkv_version_is_none(message->fetch.ballot);
        break;
    case DKV_MSG_FORWARD:
        if (message->forward.op == DKV_OP_GET && !message->forward.condition) return true;
        reads = !dkv_op_writes(message->forward.op);
        break;
    default: return false;
    }
    if (reads && host->surplus_reads == SURPLUS_READS_MAX) return true;
    if (reads) host->surplus_reads++;
    if (!reads && host->surplus_reads) host->surplus_reads--;
    return false;
}

static bool is_handshake(const dkv_message *message) {
    return message->kind == DKV_MSG_HELLO || message->kind == DKV_MSG_HELLO_REPLY;
}

/* Whether the sender may be the member with a new IP address. Any other one must wait for DNS:
 * with a hint, a twin would be reached whenever the real member is not (member/twins.h). */
static bool has_known_store(const dkv_host *host, int member, const dkv_hello *hello) {
    const dkv_trust *trust = dkv_node_trust(host->node);
    if (host->is_in_memory || !trust->remembered[member]) return true;
    return hello->store_id == trust->remembered[member] &&
           hello->position.end >= trust->positions[member].end;
}

/* Rules 3 and 4 of rpc/names.h. This comes before the node's step, which may open a link. */
static void learn_address(const peer_link *link, const dkv_hello *hello) {
    const dkv_cluster_map *map = dkv_node_map(link->conn.host->node);
    bool is_right = hello->cluster_id == map->cluster_id &&
                    dkv_slice_eq(hello->cluster, dkv_slice_of(map->cluster)) &&
                    dkv_slice_eq(hello->node_id, dkv_slice_of(peer_of(link)));
    if (!is_right && link->channel) dkv_rpc_channel_doubt(link->channel);
    if (!is_right || link->is_outgoing || !link->conn.small) return;
    int member = dkv_cluster_map_find(map, link->name);
    if (member < 0 || !dkv_lookup_is_needed(map->members[member].address)) return;
    if (!has_known_store(link->conn.host, member, hello)) return;
    dkv_names_hint(map->members[member].address, dkv_rpc_stream_caller(link->conn.small)->address);
}

static void each_message(void *user, const dkv_message *message) {
    peer_link *link = user;
    if (!link->id || link->is_refused) return;
    if (!is_authentic(link, message)) {
        refuse_peer(link);
        return;
    }
    dkv_host *host = link->conn.host;
    if (message->kind == DKV_MSG_HELLO) {
        dkv_slice id = message->hello.node_id;
        snprintf(link->name, sizeof link->name, "%.*s", (int)id.len, (const char *)id.data);
    }
    if (is_handshake(message)) dkv_settings_compare(host, &message->hello);
    if (is_handshake(message)) learn_address(link, &message->hello);
    host->n_messages++;
    if (is_urgent(host, message)) dkv_host_use_helper(host, DKV_HOST_QUIET_NS);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_MESSAGE, .message = {link->id, message}});
}

/* The caller ends the link. The peer will send the message again, so this is not logged each time.
 */
static void log_unknown(const peer_link *link, dkv_slice batch) {
    dkv_host *host = link->conn.host;
    if (!dkv_host_may_warn(host, &host->unknown_ns)) return;
    const char *id = peer_of(link);
    char why[DKV_DETAIL_MAX], text[2 * DKV_DETAIL_MAX];
    dkv_wire_explain_messages(batch, why);
    snprintf(text, sizeof text,
             "closed the link with %s%s: %s; if it runs a later version, upgrade this node",
             id[0] ? "node " : "another node", id, why);
    dkv_host_log(host, DKV_LOG_ERROR, "message_refused", text);
}

static int handle_messages(dkv_connection *conn, dkv_slice batch) {
    int err = dkv_wire_each_message(batch, each_message, link_of(conn));
    if (err == DKV_ERR_PROTOCOL) log_unknown(link_of(conn), batch);
    return err;
}

static void on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    peer_link *link = user;
    if (!link) return;
    dkv_link id = link->id;
    const char *trouble = err ? trouble_of(detail) : NULL;
    if (id) log_refusal(link, err, detail);
    if (err == DKV_ERR_UNAUTHENTICATED && link->channel) dkv_rpc_channel_doubt(link->channel);
    if (dkv_connection_lane_closed(&link->conn, stream)) end_link(link);
    if (id) {
        dkv_host_refresh_clock(link->conn.host);
        dkv_host_step(
            link->conn.host,
            (dkv_event){.kind = DKV_EVENT_LINK_CLOSED, .link = id, .link_trouble = trouble});
    }
    dkv_connection_release(&link->conn);
}

/* ---- links that this node opens ---- */

static void on_opened(void *user, dkv_rpc_stream *stream) {
    peer_link *link = user;
    if (stream != link->conn.small || !link->id) return;
    announce_lane(&link->conn, stream);
    dkv_host_refresh_clock(link->conn.host);
    dkv_host_step(link->conn.host, (dkv_event){.kind = DKV_EVENT_LINK_OPENED, .link = link->id});
}

static void on_message_opened(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    peer_link *link = user;
    (void)stream;
    dkv_host_refresh_clock(link->conn.host);
    int err = handle_messages(&link->conn, bytes);
    if (err) dkv_connection_fail(&link->conn, err, "a message from the other node is malformed");
    if (wants_large_lane(link, bytes.len)) open_large_lane(link);
}

static const dkv_rpc_stream_events opened_events = {
    .message = on_message_opened,
    .closed = on_closed,
    .opened = on_opened,
    .sends_quietly = true,
};

static int open_link(dkv_host *host, uint16_t peer, peer_link *link) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    const dkv_member *member = &map->members[peer];
    int err = dkv_rpc_channel_new_of_node(host->loop, member->address, member->id, &link->channel);
    if (err) return err;
    err = dkv_map_set(&host->links, link->id, link);
    if (err) return err;
    return dkv_rpc_stream_open(link->channel, EXCHANGE, &opened_events, link, &link->conn.small);
}

void dkv_host_connect(void *user, uint16_t peer, dkv_link id) {
    dkv_host *host = user;
    if (host->closing) return;
    peer_link *link = link_of(dkv_connection_new(host, sizeof *link, handle_messages, NULL));
    int err = DKV_ERR_NO_MEMORY;
    if (link) {
        link->id = id;
        link->is_outgoing = true;
        link->peer = peer;
        link->conn.lane = dkv_host_random();
        link->conn.attached = true;
        err = open_link(host, peer, link);
        if (!err) return;
        end_link(link);
        dkv_connection_release(&link->conn);
    }
    /* The peer has no address: for the node it is one that does not answer. */
    if (err == DKV_ERR_INVALID) return;
    dkv_host_fatal(host, err, "cannot open a link to another node");
}

/* ---- links that peers open ---- */

void *dkv_link_accept(void *user, dkv_rpc_stream *stream) {
    dkv_host *host = user;
    if (!dkv_rpc_stream_is_from_node(stream, NULL, NULL)) {
        dkv_rpc_stream_fail(stream, DKV_ERR_PERMISSION,
                            "only a node may call this, with a certificate that the authority of "
                            "the cluster has issued: its common name must be the node's id");
        return NULL;
    }
    dkv_connection *conn = dkv_connection_new(host, sizeof(peer_link), handle_messages, stream);
    if (!conn) dkv_rpc_stream_cancel(stream);
    return conn;
}

/* The link of a stream, according to the stream's first message. NULL if the stream was refused. */
static peer_link *begin_link(peer_link *fresh, dkv_rpc_stream *stream, dkv_slice bytes) {
    dkv_host *host = fresh->conn.host;
    if (fresh->conn.attached) return fresh;
    if (host->closing || (host->stopping && dkv_node_leave_phase(host->node) == DKV_LEAVE_STAYS)) {
        dkv_rpc_stream_fail(stream, DKV_ERR_UNAVAILABLE, "the node is stopping");
        return NULL;
    }
    peer_link *link =
        link_of(dkv_connection_attach(&fresh->conn, &host->link_lanes, stream, bytes));
    if (link) dkv_rpc_stream_keep(stream); /* the large lane is often idle */
    if (link != fresh) return link;
    dkv_link id = host->last_accepted + 2;
    if (dkv_map_set(&host->links, id, link)) {
        dkv_rpc_stream_fail(stream, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return NULL;
    }
    link->id = host->last_accepted = id;
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_LINK_ACCEPTED, .link = id});
    return link;
}

static void on_message_accepted(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    peer_link *link = user;
    if (!link) return;
    dkv_host_refresh_clock(link->conn.host);
    link = begin_link(link, stream, bytes);
    if (!link) return;
    dkv_connection_receive(&link->conn, bytes);
}

const dkv_rpc_stream_events dkv_link_accepted_events = {
    .message = on_message_accepted,
    .closed = on_closed,
    .sends_quietly = true,
};

/* ---- other effects ---- */

void dkv_host_close(void *user, dkv_link id) {
    dkv_host *host = user;
    peer_link *link = dkv_map_get(&host->links, id);
    if (link) end_link(link);
}

/* A link breaks when too many bytes are queued, and then the other node counts as dead. So a node
 * that reads slowly gets no more values. */
static bool must_refuse(const peer_link *link, const dkv_message *message) {
    bool has_values = (message->kind == DKV_MSG_FETCH_REPLY && !message->fetch_reply.err) ||
                      (message->kind == DKV_MSG_CUT_REPLY && message->cut.record.key.len) ||
                      message->kind == DKV_MSG_PAGES_REPLY || message->kind == DKV_MSG_PAGES;
    return has_values && dkv_connection_backlog(&link->conn) > VALUES_MAX;
}

/* BUSY in place of a FETCH_REPLY, a CUT_REPLY or a PAGES_REPLY. Borrows from it. */
static dkv_message refusal_of(const dkv_message *reply) {
    dkv_message refusal = {.kind = reply->kind, .id = reply->id};
    if (reply->kind == DKV_MSG_FETCH_REPLY) {
        refusal.fetch_reply.err = DKV_ERR_BUSY;
    } else if (reply->kind == DKV_MSG_CUT_REPLY) {
        refusal.cut = (dkv_cut_body){.step = DKV_CUT_RECORD, .err = DKV_ERR_BUSY};
    } else {
        refusal.page_batch = reply->page_batch;
        refusal.page_batch.list = (dkv_slice){0};
        refusal.page_batch.err = DKV_ERR_BUSY;
    }
    return refusal;
}

void dkv_host_send(void *user, dkv_link id, const dkv_message *message) {
    dkv_host *host = user;
    peer_link *link = dkv_map_get(&host->links, id);
    if (!link || host->failure) return;
    dkv_message changed;
    if (must_refuse(link, message)) {
        if (message->kind == DKV_MSG_PAGES) return; /* the peer fetches them when it needs them */
        changed = refusal_of(message);
        message = &changed;
    } else if (is_handshake(message)) {
        changed = *message;
        changed.hello.settings = dkv_slice_of(host->settings.text);
        message = &changed;
    }
    host->scratch.len = 0;
    if (dkv_wire_put_message(&host->scratch, message)) {
        dkv_connection_fail(&link->conn, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return;
    }
    if (wants_large_lane(link, host->scratch.len)) open_large_lane(link);
    dkv_faulty_path *path = host->faults ? dkv_faults_path(host->faults, peer_of(link)) : NULL;
    if (path) {
        dkv_delays_send(path, &link->conn, &host->scratch, needs_order(message));
    } else if (needs_order(message)) {
        dkv_connection_send_in_order(&link->conn, &host->scratch);
    } else {
        dkv_connection_send(&link->conn, &host->scratch);
    }
}

/* The node hears no more of its links, so incoming ones only lose their ids. */
void dkv_links_end(dkv_host *host) {
    host->closing = true;
    if (host->faults) dkv_delays_end(host);
    for (size_t at = 0; at < host->links.cap; at++) {
        peer_link *link = host->links.slots[at].value;
        if (!link) continue;
        link->id = 0;
        if (!link->is_outgoing) continue;
        dkv_rpc_channel_del(link->channel);
        link->channel = NULL;
    }
    dkv_map_free(&host->links);
}
