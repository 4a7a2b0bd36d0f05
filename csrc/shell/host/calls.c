/* Unary calls: those of KV; Admin.Shares and those that change the cluster. For Admin.Status see
 * status.c, for Admin.Activity activity.c. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "dkv.pb-c.h"
#include "host/internal.h"
#include "host/shares.h"
#include "wire/wire.h"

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

#define SPANS_MAX 512u /* in one request */

static bool are_spans(const uint64_t *bounds, size_t n_bounds) {
    if (n_bounds % 2 || n_bounds > 2 * SPANS_MAX) return false;
    for (size_t i = 0; i < n_bounds; i += 2) {
        if (bounds[i] > bounds[i + 1]) return false;
    }
    return true;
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
    int err = request->n_bounds
                  ? dkv_shares_put_spans(host->node, request->bounds, n_spans, &host->scratch)
                  : dkv_shares_put(host->node, request->first, &host->scratch);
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
