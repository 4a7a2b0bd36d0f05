/* Unary calls: those of KV; Admin.Shares and those that change the cluster. For Admin.Status see
 * status.c, for Admin.Activity activity.c. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "dkv.pb-c.h"
#include "host/internal.h"
#include "wire/wire.h"

#define SHARES_MAX 4096u /* in one reply: 200 KB, and some milliseconds of the owner thread */
#define WAITING_CALLS_MAX 4096u /* a third of the unanswered calls that the server takes */

static dkv_running running_of(dkv_rpc_call *call) {
    return (dkv_running){.front_end = &dkv_call_front_end, .client = call};
}

/* ---- requests ---- */

/* The call's deadline applies if the request has no timeout or a longer one. An invalid timeout is
 * passed on, so that the node refuses it. */
static uint32_t timeout_of(uint32_t asked_ms, uint32_t deadline_ms) {
    if (deadline_ms == DKV_RPC_NO_TIMEOUT || asked_ms > DKV_TIMEOUT_MAX_MS) return asked_ms;
    if (asked_ms && asked_ms < deadline_ms) return asked_ms;
    if (deadline_ms > DKV_TIMEOUT_MAX_MS) return DKV_TIMEOUT_MAX_MS;
    return deadline_ms ? deadline_ms : 1;
}

/* A wait that ends without a change is no error, so its reply must come before the deadline. */
static uint32_t deadline_of_wait(uint32_t deadline_ms) {
    if (deadline_ms == DKV_RPC_NO_TIMEOUT) return deadline_ms;
    return deadline_ms - (deadline_ms < 4000 ? deadline_ms / 4 : 1000);
}

/* Without an `op`, the bytes are a DatabaseRequest. */
static void serve_request(dkv_host *host, dkv_rpc_call *call, dkv_op op, dkv_slice bytes,
                          uint32_t timeout_ms) {
    dkv_host_refresh_clock(host);
    dkv_request request;
    void *scratch;
    int err = op ? dkv_wire_get_unary_request(bytes, op, &request, &scratch)
                 : dkv_wire_get_database_request(bytes, &request, &scratch);
    if (err) {
        dkv_call_refuse(host, call, err, "the request is malformed");
        return;
    }
    if (request.op == DKV_OP_WAIT && host->waiting_calls >= WAITING_CALLS_MAX) {
        dkv_call_refuse(host, call, DKV_ERR_BUSY,
                        "too many watches in this node: it takes 4,096 calls of Wait; a Session "
                        "can have more");
        free(scratch);
        return;
    }
    if (request.op == DKV_OP_WAIT) {
        host->waiting_calls++;
        timeout_ms = deadline_of_wait(timeout_ms);
    }
    request.timeout_ms = timeout_of(request.timeout_ms, timeout_ms);
    request.local.wait_ms = request.timeout_ms ? request.timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    dkv_running running = running_of(call);
    running.is_in_database = !op;
    dkv_host_request(host, running, dkv_rpc_call_caller(call), &request);
    free(scratch);
}

void dkv_call_kv_get(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_GET, bytes, timeout_ms);
}

void dkv_call_kv_put(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_PUT, bytes, timeout_ms);
}

void dkv_call_kv_delete(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_DELETE, bytes, timeout_ms);
}

void dkv_call_kv_command(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_COMMAND, bytes, timeout_ms);
}

void dkv_call_kv_wait(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_WAIT, bytes, timeout_ms);
}

void dkv_call_transaction(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, DKV_OP_TRANSACTION, bytes, timeout_ms);
}

void dkv_call_in_database(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    serve_request(user, call, 0, bytes, timeout_ms);
}

static void serve_listing(dkv_host *host, dkv_rpc_call *call, dkv_slice bytes, bool any_database) {
    if (dkv_call_is_astray(host, call, bytes)) return;
    dkv_host_refresh_clock(host);
    Dkv__V1__ListKeysRequest *request =
        dkv__v1__list_keys_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    if (request->database && !any_database) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID,
                        "ListKeys lists database 0: call ListDatabase");
    } else {
        dkv_host_list_keys(
            host, running_of(call), dkv_rpc_call_caller(call),
            &(dkv_keys_request){.from = {request->token, request->tag},
                                .prefix = {request->prefix.data, request->prefix.len},
                                .with_values = request->with_values,
                                .with_gaps = request->with_gaps,
                                .with_sizes = request->with_sizes,
                                .one_token = request->one_token,
                                .if_current = request->if_current,
                                .any_type = request->any_type,
                                .any_size = request->any_size,
                                .database = dkv_wire_read_database(request->database)});
    }
    dkv__v1__list_keys_request__free_unpacked(request, NULL);
}

void dkv_call_list_keys(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    (void)timeout_ms;
    serve_listing(user, call, bytes, false);
}

void dkv_call_list_database(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    (void)timeout_ms;
    serve_listing(user, call, bytes, true);
}

void dkv_call_snapshot(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    dkv_host_refresh_clock(host);
    Dkv__V1__SnapshotRequest *request =
        dkv__v1__snapshot_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    dkv_host_snapshot(
        host, running_of(call), dkv_rpc_call_caller(call),
        (dkv_snapshot_request){.action = (dkv_snapshot_action)request->action,
                               .handle = {request->snapshot.data, request->snapshot.len},
                               .database = dkv_wire_read_database(request->database),
                               .key = {request->key.data, request->key.len},
                               .from = {request->token, request->tag},
                               .with_values = request->with_values});
    dkv__v1__snapshot_request__free_unpacked(request, NULL);
}

/* ---- the cluster map ---- */

void dkv_call_map(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (!dkv_call_begin_report(host, call, bytes, DKV_ACTION_MAP)) return;
    int err = dkv_wire_put_map(&host->scratch, dkv_node_map(host->node));
    uint64_t time_ms = dkv_node_time(host->node, host->now_ns, host->wall_ms);
    if (!err) err = dkv_wire_put_map_time(&host->scratch, time_ms);
    if (!err) err = dkv_wire_put_map_users(&host->scratch, host->users_sum);
    if (!err && dkv_has(dkv_node_feature_level(host->node), DKV_FEATURE_TICKETS))
        err = dkv_wire_put_map_takes_tickets(&host->scratch, dkv_node_takes_marked(host->node));
    dkv_call_reply_scratch(host, call, err);
}

/* ---- shares ---- */

#define SPANS_MAX 512u       /* in one request */
#define SPAN_ENTRIES_MAX 16u /* a span with more records has only its digest */

static void fill_digest(const dkv_host *host, uint64_t first, uint64_t last, Dkv__V1__Share *to) {
    dkv_store_range held = dkv_store_digest(dkv_node_store(host->node), first, last);
    dkv__v1__share__init(to);
    to->first = first;
    to->last = last;
    to->records = held.records;
    to->digest_low = held.digest.lo;
    to->digest_high = held.digest.hi;
}

static void fill_share(const dkv_host *host, uint32_t i, Dkv__V1__Share *to) {
    const dkv_trust *trust = dkv_node_trust(host->node);
    fill_digest(host, trust->shares->all[i].first, trust->shares->all[i].last, to);
    to->in_sync = trust->states[i] == DKV_SHARE_IN_SYNC;
}

static void fill_shares_reply(const dkv_host *host, Dkv__V1__SharesReply *to) {
    const dkv_trust *trust = dkv_node_trust(host->node);
    dkv_node_status status;
    dkv_node_status_get(host->node, &status);
    dkv__v1__shares_reply__init(to);
    to->node_id = trust->map->members[trust->self].id;
    to->epoch = trust->map->epoch;
    to->map_digest = trust->map_digest;
    to->store_id = trust->store_id;
    to->tombstones = status.store.tombstones;
    to->scrubbed_ms = status.scrub_ms;
}

/* Encodes the shares that begin at `first` or later, at most SHARES_MAX. */
static int put_shares(dkv_host *host, uint64_t first, dkv_buf *out) {
    const dkv_shares *own = dkv_node_trust(host->node)->shares;
    uint32_t begin = 0;
    while (begin < own->n && own->all[begin].first < first) begin++;
    uint32_t n = own->n - begin < SHARES_MAX ? own->n - begin : SHARES_MAX;
    int err = DKV_ERR_NO_MEMORY;
    Dkv__V1__SharesReply reply;
    fill_shares_reply(host, &reply);
    Dkv__V1__Share *shares = calloc(n + 1u, sizeof *shares);
    reply.shares = calloc(n + 1u, sizeof *reply.shares);
    if (!shares || !reply.shares) goto done;
    reply.more = begin + n < own->n;
    for (uint32_t i = 0; i < n; i++) {
        fill_share(host, begin + i, &shares[i]);
        reply.shares[reply.n_shares++] = &shares[i];
    }
    err = dkv_buf_reserve(out, dkv__v1__shares_reply__get_packed_size(&reply));
    if (!err) out->len += dkv__v1__shares_reply__pack(&reply, out->data + out->len);
done:
    free(reply.shares);
    free(shares);
    return err;
}

/* The messages of one span, with the array of pointers that protobuf-c needs. */
typedef struct span {
    Dkv__V1__Share share;
    Dkv__V1__Entry entries[SPAN_ENTRIES_MAX], *list[SPAN_ENTRIES_MAX];
} span;

static void fill_span(const dkv_host *host, uint64_t first, uint64_t last, span *to) {
    fill_digest(host, first, last, &to->share);
    to->share.entries = to->list;
    dkv_key_hash hash = {first, 0};
    dkv_store_entry held;
    while (to->share.records <= SPAN_ENTRIES_MAX && to->share.n_entries < to->share.records &&
           !dkv_store_next(dkv_node_store(host->node), hash, &hash, &held)) {
        Dkv__V1__Entry *entry = &to->entries[to->share.n_entries];
        to->list[to->share.n_entries++] = entry;
        dkv__v1__entry__init(entry);
        entry->token = hash.token;
        entry->tag = hash.tag;
        entry->time = held.version.hlc;
        entry->origin = held.version.origin;
        entry->deleted = held.kind == DKV_KIND_TOMBSTONE;
        dkv_key_hash_next(&hash);
    }
}

static bool are_spans(const uint64_t *bounds, size_t n_bounds) {
    if (n_bounds % 2 || n_bounds > 2 * SPANS_MAX) return false;
    for (size_t i = 0; i < n_bounds; i += 2) {
        if (bounds[i] > bounds[i + 1]) return false;
    }
    return true;
}

/* Encodes `n` spans, each of which has two bounds. */
static int put_spans(dkv_host *host, const uint64_t *bounds, size_t n, dkv_buf *out) {
    int err = DKV_ERR_NO_MEMORY;
    Dkv__V1__SharesReply reply;
    fill_shares_reply(host, &reply);
    span *spans = calloc(n + 1, sizeof *spans);
    reply.spans = calloc(n + 1, sizeof *reply.spans);
    if (!spans || !reply.spans) goto done;
    for (size_t i = 0; i < n; i++) {
        fill_span(host, bounds[2 * i], bounds[2 * i + 1], &spans[i]);
        reply.spans[reply.n_spans++] = &spans[i].share;
    }
    err = dkv_buf_reserve(out, dkv__v1__shares_reply__get_packed_size(&reply));
    if (!err) out->len += dkv__v1__shares_reply__pack(&reply, out->data + out->len);
done:
    free(reply.spans);
    free(spans);
    return err;
}

void dkv_call_shares(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    if (!dkv_call_may(host, call, DKV_ACTION_STATUS, (dkv_slice){0})) return;
    Dkv__V1__SharesRequest *request = dkv__v1__shares_request__unpack(NULL, bytes.len, bytes.data);
    if (!request || !are_spans(request->bounds, request->n_bounds)) {
        if (request) dkv__v1__shares_request__free_unpacked(request, NULL);
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    host->scratch.len = 0;
    bool is_operator = dkv_host_is_operator(host, dkv_rpc_call_caller(call));
    size_t n_spans = is_operator ? request->n_bounds / 2 : 0;
    int err = request->n_bounds ? put_spans(host, request->bounds, n_spans, &host->scratch)
                                : put_shares(host, request->first, &host->scratch);
    bool differ = request->differ;
    dkv__v1__shares_request__free_unpacked(request, NULL);
    dkv_call_reply_scratch(host, call, err);
    if (differ) dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_COMPARE});
}

/* ---- declaring a node lost ---- */

void dkv_call_declare_lost(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    dkv_host_refresh_clock(host);
    Dkv__V1__DeclareLostRequest *request =
        dkv__v1__declare_lost_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    dkv_host_declare_lost(host, running_of(call), dkv_rpc_call_caller(call),
                          dkv_slice_of(request->node_id), request->in_map);
    dkv__v1__declare_lost_request__free_unpacked(request, NULL);
}

/* ---- changing the cluster ---- */

/* The id of a member that `wanted` leaves without an address, so that the others could not reach
 * it; NULL if there is none. Members that have no address now may stay like that. */
static const char *find_unreachable(const dkv_cluster_map *own, const dkv_cluster_map *wanted) {
    DKV_EACH_MEMBER(m, wanted) {
        const dkv_member *member = &wanted->members[m];
        int at = dkv_cluster_map_find(own, member->id);
        if (!member->address[0] && (at < 0 || own->members[at].address[0])) return member->id;
    }
    return NULL;
}

static void refuse_unreachable(dkv_host *host, dkv_rpc_call *call, const char *id) {
    char why[DKV_DETAIL_MAX];
    snprintf(
        why, sizeof why,
        "node %s has no address in the new cluster map: give it one, for example 10.0.0.4:7001",
        id);
    dkv_call_refuse(host, call, DKV_ERR_INVALID, why);
}

void dkv_call_change(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    dkv_cluster_map *map;
    (void)timeout_ms;
    dkv_host_refresh_clock(host);
    /* A few bytes can describe a map that takes seconds to read, so others are refused first. */
    bool is_operator = dkv_host_is_operator(host, dkv_rpc_call_caller(call));
    if (!is_operator && !dkv_call_may(host, call, DKV_ACTION_CHANGE, (dkv_slice){0})) return;
    char why[DKV_DETAIL_MAX], text[2 * DKV_DETAIL_MAX];
    if (dkv_wire_get_whole_map(bytes, &map, why)) {
        snprintf(text, sizeof text, "the cluster map %s", why);
        dkv_call_refuse(host, call, DKV_ERR_INVALID, text);
        return;
    }
    const char *unreachable = find_unreachable(dkv_node_map(host->node), map);
    if (!dkv_host_is_meant(host, map->cluster_id)) {
        dkv_call_refuse(host, call, DKV_ERR_PRECONDITION, DKV_OTHER_CLUSTER);
    } else if (unreachable) {
        refuse_unreachable(host, call, unreachable);
    } else {
        dkv_host_change(host, running_of(call), dkv_rpc_call_caller(call), map);
    }
    dkv_cluster_map_del(map);
}

void dkv_call_cancel_change(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    dkv_host_refresh_clock(host);
    Dkv__V1__CancelChangeRequest *request =
        dkv__v1__cancel_change_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    dkv__v1__cancel_change_request__free_unpacked(request, NULL);
    dkv_host_change(host, running_of(call), dkv_rpc_call_caller(call), NULL);
}

void dkv_call_upgrade(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    dkv_host_refresh_clock(host);
    Dkv__V1__UpgradeRequest *request =
        dkv__v1__upgrade_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
    } else if (request->base.n_unknown_fields) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID,
                        "the request has a field that this version of dkv does not know");
    } else {
        dkv_host_upgrade(host, running_of(call), dkv_rpc_call_caller(call), request->cancel);
    }
    if (request) dkv__v1__upgrade_request__free_unpacked(request, NULL);
}
