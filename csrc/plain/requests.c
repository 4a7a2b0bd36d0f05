/* Passes the requests of Redis clients to the node, with this listener's levels and time limits. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "plain/plain.h"
#include "value/keyspace.h"

/* The id of a running request is the session's, and these bits. */
#define IS_GATHERED (UINT64_C(1) << 63) /* counted in writers.unanswered */
#define FETCHES (UINT64_C(1) << 62)     /* counted in fetches_due */
#define IS_REMOTE (UINT64_C(1) << 61)   /* counted in fetchers.unanswered */
#define PAYS (UINT64_C(1) << 60)        /* it is a pop, see allowance.h */

static void note_len(dkv_plain_connection *c, size_t len) {
    c->expected_len -= c->expected_len / 8;
    if (c->expected_len < len) c->expected_len = len;
    c->recent_len -= c->recent_len / 8;
    if (c->recent_len < len) c->recent_len = len;
}

static bool writes_reach_all(const dkv_plain *plain) {
    return plain->write_level == DKV_LEVEL_DEFAULT || plain->write_level == DKV_LEVEL_ALL;
}

/* Whether a plain SET succeeds with a majority, and waits for the other live replicas. */
static bool sets_await_all(const dkv_plain *plain) {
    return plain->write_level == DKV_LEVEL_DEFAULT && !plain->sets_need_all &&
           dkv_has(dkv_node_feature_level(plain->host->node), DKV_FEATURE_AWAITED_PUTS);
}

/* Passes the reply on. If a SET has failed because it needs all replicas, names the remedy. */
static void pass_reply(dkv_plain_connection *c, uint64_t id, dkv_op op, const dkv_reply *reply) {
    const dkv_plain *plain = c->plain;
    if (reply->err != DKV_ERR_UNAVAILABLE || op != DKV_OP_PUT || !writes_reach_all(plain) ||
        sets_await_all(plain) || !reply->detail.len ||
        dkv_node_map(plain->host->node)->replication < 3) {
        dkv_redis_reply(&c->session, id, reply);
        return;
    }
    const char *advice = plain->write_level || plain->sets_need_all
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
    bool has_popped = request->id & PAYS && !reply->err && reply->answers.len > 1; /* no nil */
    if (has_popped || reply->hands_over) {
        dkv_allowance_pay(c->allowance, host->now_ns, reply->answers.len, reply->hands_over);
    }
    if (request->id & IS_GATHERED) dkv_plain_group_answered(&c->plain->writers, request->began_ns);
    if (request->id & IS_REMOTE) dkv_plain_group_answered(&c->plain->fetchers, request->began_ns);
    c->fetches_due -= (request->id & FETCHES) != 0;
    bool was_late = c->gives_up_ns && reply->err == DKV_ERR_DEADLINE;
    if (was_late || (reply->err && reply->restarting)) dkv_plain_give_up(c);
    if (!reply->pooled) note_len(c, reply->value.len);
    dkv_plain_activate(c);
    pass_reply(c, request->id & ~(IS_GATHERED | FETCHES | IS_REMOTE | PAYS), request->op, reply);
}

static void note_waiting(const dkv_running *request) {
    if (dkv_op_writes(request->op)) dkv_plain_note_waiting(request->client);
}

/* A client that has closed its side may still read. But it may also have given a write up. */
static bool is_awaited(const dkv_running *request) {
    dkv_plain_connection *c = request->client;
    return c->socket.fd >= 0 && !(dkv_op_writes(request->op) && dkv_socket_has_hung_up(&c->socket));
}

static int note_decided(void *user, const dkv_named_key *key) {
    dkv_plain *plain = user;
    uint64_t sum = dkv_checksum(key->key, 0);
    plain->decided_until_ns = plain->host->now_ns + dkv_ns_of_ms(DKV_PLAIN_DECIDED_MS);
    plain->decided[sum % DKV_PLAIN_DECIDED] = (dkv_plain_decided){sum, plain->decided_until_ns};
    return 0;
}

/* See dkv_plain_decided. */
static dkv_level level_of(dkv_plain *plain, const dkv_request *request) {
    int64_t now_ns = plain->host->now_ns;
    if (dkv_request_is_decided(request) &&
        (!writes_reach_all(plain) ||
         !dkv_has(dkv_node_feature_level(plain->host->node), DKV_FEATURE_COMMANDS))) {
        if (request->op == DKV_OP_TRANSACTION) {
            dkv_commands_keys(request->database, request->commands, note_decided, plain);
        } else {
            note_decided(plain,
                         &(dkv_named_key){.database = request->database, .key = request->key});
        }
    }
    if (dkv_op_writes(request->op)) return plain->write_level;
    if (plain->read_level > DKV_LEVEL_ONE) return plain->read_level;
    if (request->level > DKV_LEVEL_ONE || now_ns >= plain->decided_until_ns) return request->level;
    uint64_t sum = dkv_checksum(request->key, 0);
    const dkv_plain_decided *found = &plain->decided[sum % DKV_PLAIN_DECIDED];
    return found->key_sum == sum && now_ns < found->until_ns ? DKV_LEVEL_QUORUM : request->level;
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

/* Marks a request that is paid for. Returns whether it is a pop. */
static bool use_allowance(dkv_plain_connection *c, dkv_request *request) {
    const dkv_host *host = c->plain->host;
    if (request->op != DKV_OP_COMMAND && request->op != DKV_OP_TRANSACTION) return false;
    if (!dkv_has(dkv_node_feature_level(host->node), DKV_FEATURE_USES)) return false;
    return dkv_allowance_spend(c->allowance, host->now_ns, &c->spent, request);
}

bool dkv_plain_submit(dkv_redis_session *s, uint64_t id, const dkv_request *asked) {
    static const dkv_front_end front_end = {on_reply, is_awaited, note_waiting};
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain *plain = c->plain;
    bool writes = dkv_op_writes(asked->op), is_remote = !s->many && is_remote_get(plain, asked);
    bool fetches = is_remote && c->recent_len > DKV_SOCKET_LARGE;
    if (fetches && joins_long_readers(c)) return false;
    dkv_request request = *asked;
    request.level = level_of(plain, asked);
    request.awaits_all = (request.op == DKV_OP_COMMAND || request.op == DKV_OP_TRANSACTION) &&
                         plain->write_level == DKV_LEVEL_DEFAULT;
    if ((request.op == DKV_OP_PUT || request.op == DKV_OP_DELETE) && sets_await_all(plain)) {
        request.level = DKV_LEVEL_QUORUM;
        request.awaits_all = true;
    }
    request.trusts_one = request.op == DKV_OP_QUERY && request.level == DKV_LEVEL_ONE;
    bool is_transaction = request.op == DKV_OP_TRANSACTION;
    /* Transactions with watches meet at one node, where they do not break each other's watches. */
    request.stays = is_transaction && !request.conditions.len;
    request.timeout_ms = DKV_PLAIN_TIMEOUT_MS;
    request.waits_long = true;
    const char *refusal = dkv_plain_limit_wait(c, &request);
    if (writes) request.begin_by_ms = begin_by_ms(plain->host);
    request.failover = !writes; /* this node's own copy is the nearest one */
    if (use_allowance(c, &request)) id |= PAYS;
    if (fetches) id |= FETCHES;
    c->fetches_due += fetches;
    dkv_plain_group *awaited = NULL;
    c->may_park |= request.may_park;
    if (writes && !s->many && !request.may_park) {
        id |= IS_GATHERED;
        awaited = &plain->writers;
    } else if (is_remote && !fetches) {
        id |= IS_REMOTE;
        awaited = &plain->fetchers;
    }
    request.in_bulk = dkv_plain_gather(c, writes, awaited) && writes;
    /* A relayed SET outlasts any one replica. A forwarded one is unknown if its coordinator hangs.
     */
    request.in_bulk |= request.awaits_all && !dkv_request_is_decided(&request);
    unsigned earlier = c->requests++;
    plain->requests++;
    dkv_running running = {.front_end = &front_end, .client = c, .id = id, .op = request.op};
    running.began_ns = plain->host->now_ns;
    running.from = &s->client;
    if (refusal) {
        dkv_host_refuse(plain->host, &running, DKV_ERR_CANCELLED, refusal);
        return true;
    }
    if (is_given_up(c) && writes) {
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
    static const dkv_front_end front_end = {.reply = on_reply};
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain_gather(c, false, NULL);
    c->requests++;
    c->plain->requests++;
    dkv_host_broadcast(c->plain->host,
                       (dkv_running){.front_end = &front_end, .client = c, .id = id}, &c->caller,
                       publication);
}
