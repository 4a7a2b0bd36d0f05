/* Replies to unary calls. */
#include <string.h>

#include "base/err.h"
#include "host/internal.h"

static void reply_error(dkv_host *host, dkv_rpc_call *call, const dkv_reply *reply) {
    char detail[DKV_DETAIL_MAX];
    size_t len = reply->detail.len < sizeof detail ? reply->detail.len : sizeof detail - 1;
    if (len) memcpy(detail, reply->detail.data, len);
    detail[len] = 0;
    host->scratch.len = 0;
    dkv_slice trailer = {0};
    if (dkv_wire_put_error(&host->scratch, reply) == DKV_OK) {
        trailer = dkv_buf_slice(&host->scratch);
    }
    int err =
        reply->err == DKV_ERR_WRONGTYPE ? DKV_ERR_INVALID : reply->err; /* as in the trailer */
    dkv_rpc_call_reply(call, err, detail, trailer);
}

void dkv_call_refuse(dkv_host *host, dkv_rpc_call *call, int err, const char *detail) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(detail)};
    if (err == DKV_ERR_BUSY) dkv_trouble_answered(host, &reply);
    reply_error(host, call, &reply);
}

bool dkv_call_is_astray(dkv_host *host, dkv_rpc_call *call, dkv_slice request) {
    const char *why = dkv_host_lacks_members(host, request) ? DKV_LACKS_MEMBERS : NULL;
    if (!dkv_host_is_meant(host, dkv_wire_get_call_cluster_id(request)))
        why = "a node of another cluster uses this address now";
    if (why) dkv_call_refuse(host, call, DKV_ERR_UNAVAILABLE, why);
    return why != NULL;
}

bool dkv_call_may(dkv_host *host, dkv_rpc_call *call, dkv_action action, dkv_slice start) {
    char why[DKV_DETAIL_MAX];
    if (dkv_host_may(host, dkv_rpc_call_caller(call), action, 0, start, why)) return true;
    dkv_call_refuse(host, call, DKV_ERR_PERMISSION, why);
    return false;
}

bool dkv_call_begin_report(dkv_host *host, dkv_rpc_call *call, dkv_slice request,
                           dkv_action action) {
    if (dkv_call_is_astray(host, call, request)) return false;
    if (!dkv_call_may(host, call, action, (dkv_slice){0})) return false;
    dkv_host_refresh_clock(host);
    host->scratch.len = 0;
    return true;
}

void dkv_call_reply_scratch(dkv_host *host, dkv_rpc_call *call, int err) {
    if (err) {
        dkv_call_refuse(host, call, err, dkv_err_sentence(err));
    } else {
        dkv_rpc_call_reply(call, DKV_OK, "", dkv_buf_slice(&host->scratch));
    }
}

static void answer(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    dkv_rpc_call *call = request->client;
    host->waiting_calls -= request->op == DKV_OP_WAIT;
    if (reply->err) {
        reply_error(host, call, reply);
        return;
    }
    int err = DKV_OK; /* a DeclareLostReply is empty */
    host->scratch.len = 0;
    if (request->is_in_database) {
        err = dkv_wire_put_database_reply(&host->scratch, request->op, reply);
    } else if (request->op) {
        err = dkv_wire_put_unary_reply(&host->scratch, request->op, reply);
    }
    if (reply->page) err = dkv_wire_put_page(&host->scratch, reply->page);
    dkv_call_reply_scratch(host, call, err);
}

static bool is_awaited(const dkv_running *request) {
    bool may_last = dkv_op_writes(request->op) || request->op == DKV_OP_WAIT;
    return !may_last || dkv_rpc_call_is_awaited(request->client);
}

const dkv_front_end dkv_call_front_end = {.reply = answer, .is_awaited = is_awaited};
