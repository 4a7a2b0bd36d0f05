#include "client/grpc.h"

#include <stdio.h>

#include "base/err.h"
#include "client/registry.h"
#include "rpc/tls_socket.h"

int dkv_grpc_load(const dkv_grpc **out, char *why) {
    static const dkv_grpc linked = {
        .loop_new = dkv_rpc_loop_new,
        .loop_set_lock = dkv_rpc_loop_set_lock,
        .loop_poll = dkv_rpc_loop_poll,
        .loop_wake = dkv_rpc_loop_wake,
        .loop_del = dkv_rpc_loop_del,
        .loop_set_tls = dkv_rpc_loop_set_tls,
        .loop_set_login = dkv_rpc_loop_set_login,
        .channel_new = dkv_rpc_channel_new,
        .channel_is_outdated = dkv_rpc_channel_is_outdated,
        .channel_retry_now = dkv_rpc_channel_retry_now,
        .channel_del = dkv_rpc_channel_del,
        .stream_open = dkv_rpc_stream_open,
        .unary = dkv_rpc_unary,
        .ask_registry = dkv_client_ask_registry,
    };
    int err = dkv_grpc_claim();
    if (err) snprintf(why, DKV_DETAIL_MAX, "%s", DKV_GRPC_FORKED);
    if (!err) *out = &linked;
    return err;
}

int dkv_tls_functions_load(const dkv_tls_functions **out, char *why) {
    (void)why;
    *out = &dkv_tls_linked;
    return DKV_OK;
}
