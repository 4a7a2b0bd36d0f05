/* rpc.h describes streams, and calls on a server. There are two kinds of them: those of gRPC, and
 * those of dkv's own protocol (native.h). Each stream and each call begins with a pointer to the
 * functions of its kind, which do what rpc.h says about the function with the same name. */
#ifndef DKV_RPC_KINDS_H
#define DKV_RPC_KINDS_H

#include "rpc/rpc.h"

typedef struct dkv_rpc_stream_kind {
    int (*send)(dkv_rpc_stream *stream, dkv_slice item);
    int (*send_buf)(dkv_rpc_stream *stream, dkv_buf *item);
    void (*flush)(dkv_rpc_stream *stream);
    void (*flush_and_receive)(dkv_rpc_stream *stream);
    bool (*awaits_peer)(const dkv_rpc_stream *stream);
    size_t (*backlog)(const dkv_rpc_stream *stream);
    void (*pause)(dkv_rpc_stream *stream, bool paused);
    void (*fail)(dkv_rpc_stream *stream, int err, const char *detail);
    void (*finish)(dkv_rpc_stream *stream);
    void (*set_user)(dkv_rpc_stream *stream, void *user);
    const dkv_caller *(*caller)(const dkv_rpc_stream *stream);
} dkv_rpc_stream_kind;

typedef struct dkv_rpc_call_kind {
    void (*reply)(dkv_rpc_call *call, int err, const char *detail, dkv_slice bytes);
    const dkv_caller *(*caller)(const dkv_rpc_call *call);
    bool (*is_awaited)(dkv_rpc_call *call);
} dkv_rpc_call_kind;

#endif
