/* Passes the requests of Redis clients to the node, and its replies to their sessions. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "plain/plain.h"

/* The id of a running request is the session's, and these bits. */
#define IS_GATHERED (UINT64_C(1) << 63) /* counted in writers.unanswered */
#define FETCHES (UINT64_C(1) << 62)     /* counted in fetches_due */
#define IS_REMOTE (UINT64_C(1) << 61)   /* counted in fetchers.unanswered */
#define PAYS (UINT64_C(1) << 60)        /* it is a pop, see redis/requests/policy.h */
#define IS_ADMITTED (UINT64_C(1) << 59) /* counted by admission.c */
#define OWN_BITS (IS_GATHERED | FETCHES | IS_REMOTE | PAYS | IS_ADMITTED)

static void note_len(dkv_plain_connection *c, size_t len) {
    c->expected_len -= c->expected_len / 8;
    if (c->expected_len < len) c->expected_len = len;
    c->recent_len -= c->recent_len / 8;
    if (c->recent_len < len) c->recent_len = len;
}

/* Passes the reply on. If a SET has failed because it needs all replicas, names the remedy. */
static void pass_reply(dkv_plain_connection *c, uint64_t id, dkv_op op, const dkv_reply *reply) {
    const dkv_redis_policy *policy = &c->plain->redis.policy;
    const dkv_node *node = c->plain->host->node;
    if (reply->err != DKV_ERR_UNAVAILABLE || op != DKV_OP_PUT || !reply->detail.len ||
        c->session.levels.write ||
        !dkv_redis_policy_sets_need_all(policy, dkv_node_feature_level(node)) ||
        dkv_node_map(node)->replication < 3) {
        dkv_redis_reply(&c->session, id, reply);
        return;
    }
    const char *advice = policy->write_level || policy->sets_need_all
                             ? "; to SET while a node is down, remove `listen.plain_write`"
                             : "; to SET while a node is down, use `listen: {plain_write: quorum}`";
    char text[DKV_DETAIL_MAX];
    size_t room = sizeof text - 1 - strlen(advice);
    snprintf(text, sizeof text, "%.*s%s",
             (int)(reply->detail.len < room ? reply->detail.len : room),
             (const char *)reply->detail.data, advice);
    dkv_reply advised = *reply;
    advised.detail = dkv_slice_of(text);
    dkv_redis_reply(&c->session, id, &advised);
}

static void on_reply(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_plain_connection *c = request->client;
    c->requests--;
    c->may_park = false; /* a pop is the only request of its connection */
    dkv_redis_policy_note_reply(&c->account, host->now_ns, request->id & PAYS, reply);
    if (request->id & IS_GATHERED) dkv_plain_group_answered(&c->plain->writers, request->began_ns);
    if (request->id & IS_ADMITTED) dkv_plain_note_write_end(c, request->began_ns, reply);
    if (request->id & IS_REMOTE) dkv_plain_group_answered(&c->plain->fetchers, request->began_ns);
    c->fetches_due -= (request->id & FETCHES) != 0;
    bool was_late = c->gives_up_ns && reply->err == DKV_ERR_DEADLINE;
    if (was_late || (reply->err && reply->restarting)) dkv_plain_give_up(c);
    if (!reply->pooled) note_len(c, reply->value.len);
    dkv_plain_activate(c);
    pass_reply(c, request->id & ~OWN_BITS, request->op, reply);
}

static void note_waiting(const dkv_running *request) {
    if (dkv_op_writes(request->op)) dkv_plain_note_waiting(request->client);
}

/* A client that has closed its side may still read. But it may also have given a write up. */
static bool is_awaited(const dkv_running *request) {
    dkv_plain_connection *c = request->client;
    return c->socket.fd >= 0 && !(dkv_op_writes(request->op) && dkv_socket_has_hung_up(&c->socket));
}

/* Whether the client has probably given the next request up: it has closed the connection while
 * the request was held up, by an earlier one or because this node was paused. The client may have
 * written the key again since, so a write must not begin now. A client that closes its side after
 * a long pipeline gives nothing up, as long as the pipeline moves on. */
static bool is_given_up(dkv_plain_connection *c) {
    int64_t now_ns = c->plain->host->now_ns;
    if (c->is_late || now_ns - c->passed_ns >= dkv_ns_of_ms(DKV_PLAIN_LATE_MS)) {
        c->is_late = dkv_socket_silence_ms(&c->socket) >= DKV_PLAIN_LATE_MS;
    }
    c->passed_ns = now_ns;
    return c->is_late && dkv_socket_has_hung_up(&c->socket);
}

/* If the node is paused during a write, the client may give up and write the key again. The time
 * limit keeps the first write from getting a later version than the second. */
static uint64_t begin_by_ms(const dkv_host *host) {
    return dkv_node_time(host->node, host->now_ns, host->wall_ms) + DKV_BEGIN_MS;
}

/* Whether the request gets a value from another node. */
static bool is_remote_get(const dkv_plain *plain, const dkv_request *request) {
    const dkv_placement *placement = dkv_node_placement(plain->host->node);
    unsigned n = dkv_ring_replication(placement->ring);
    if (request->op != DKV_OP_GET || placement->map->n_members <= n) return false;
    return dkv_placement_own_place(placement, dkv_request_hash(request).token) >= n;
}

/* Puts the connection into plain->long_readers if others come first. Returns true if it did. */
static bool joins_long_readers(dkv_plain_connection *c) {
    dkv_plain *plain = c->plain;
    bool others_come_first = plain->long_readers.first || plain->long_due >= DKV_PLAIN_LONG_DUE_MAX;
    if (c->has_waited || !others_come_first) return false;
    dkv_plain_postpone(&plain->long_readers, c);
    c->is_delayed = true;
    return true;
}

bool dkv_plain_submit(dkv_redis_session *s, uint64_t id, const dkv_request *asked) {
    static const dkv_front_end front_end = {on_reply, is_awaited, note_waiting, .is_paced = true};
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain *plain = c->plain;
    bool writes = dkv_op_writes(asked->op), is_remote = !s->many && is_remote_get(plain, asked);
    /* Without leases, a get of this node's own copy also waits for other nodes. */
    bool fetches = c->recent_len > DKV_SOCKET_LARGE && asked->op == DKV_OP_GET && !s->many &&
                   (is_remote || dkv_node_map(plain->host->node)->replication >= 3);
    if (fetches && joins_long_readers(c)) return false;
    dkv_request request = *asked;
    uint8_t feature_level = dkv_node_feature_level(plain->host->node);
    bool is_pop = dkv_redis_policy_apply(&plain->redis.policy, &c->account, feature_level,
                                         plain->host->now_ns, &request);
    dkv_redis_levels_apply(&s->levels, &request);
    const char *refusal = dkv_plain_limit_wait(c, &request);
    if (writes) request.begin_by_ms = begin_by_ms(plain->host);
    if (is_pop) id |= PAYS;
    if (fetches) id |= FETCHES;
    c->fetches_due += fetches;
    dkv_plain_group *awaited = NULL;
    c->may_park |= request.peer.may_park;
    if (writes && !s->many && !request.peer.may_park) {
        id |= IS_GATHERED;
        if (dkv_plain_count_write(c, request.op)) id |= IS_ADMITTED;
        awaited = &plain->writers;
    } else if (is_remote && !fetches) {
        id |= IS_REMOTE;
        awaited = &plain->fetchers;
    }
    request.local.in_bulk |= dkv_plain_gather(c, writes, awaited) && writes;
    unsigned earlier = c->requests++;
    plain->requests++;
    dkv_running running = {.front_end = &front_end, .client = c, .id = id, .op = request.op};
    running.began_ns = plain->host->now_ns;
    running.from = &s->client;
    if (refusal) {
        dkv_host_refuse(plain->host, &running, DKV_ERR_CANCELLED, refusal);
        return true;
    }
    if (s->levels.has_halted) {
        dkv_host_refuse(plain->host, &running, DKV_ERR_BUSY, DKV_REDIS_HALTED);
        return true;
    }
    if (is_given_up(c) && writes && !request.local.is_unanswered) {
        dkv_host_refuse(plain->host, &running, DKV_ERR_BUSY,
                        "the client closed the connection while this write was held up; "
                        "nothing was changed");
        return true;
    }
    dkv_host_request(plain->host, running, &c->caller, &request);
    /* The node may read the value from its disk at the end of this round. */
    if (!writes && c->requests > earlier) plain->redis.work_bytes += c->expected_len;
    return true;
}

void dkv_plain_broadcast(dkv_redis_session *s, uint64_t id, const dkv_publication *publication) {
    static const dkv_front_end front_end = {.reply = on_reply, .is_paced = true};
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain_gather(c, false, NULL);
    c->requests++;
    c->plain->requests++;
    dkv_host_broadcast(c->plain->host,
                       (dkv_running){.front_end = &front_end, .client = c, .id = id}, &c->caller,
                       publication);
}
