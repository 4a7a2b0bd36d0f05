#include "rpc/kinds.h"

#include "base/err.h"

static const dkv_rpc_stream_kind *kind_of(const dkv_rpc_stream *stream) {
    return *(const dkv_rpc_stream_kind *const *)(const void *)stream;
}

int dkv_rpc_stream_send(dkv_rpc_stream *stream, dkv_slice item) {
    return kind_of(stream)->send(stream, item);
}

int dkv_rpc_stream_send_buf(dkv_rpc_stream *stream, dkv_buf *item) {
    return kind_of(stream)->send_buf(stream, item);
}

void dkv_rpc_stream_flush(dkv_rpc_stream *stream) {
    kind_of(stream)->flush(stream);
}

void dkv_rpc_stream_flush_and_receive(dkv_rpc_stream *stream) {
    kind_of(stream)->flush_and_receive(stream);
}

bool dkv_rpc_stream_awaits_peer(const dkv_rpc_stream *stream) {
    return kind_of(stream)->awaits_peer(stream);
}

size_t dkv_rpc_stream_backlog(const dkv_rpc_stream *stream) {
    return kind_of(stream)->backlog(stream);
}

void dkv_rpc_stream_pause(dkv_rpc_stream *stream, bool paused) {
    kind_of(stream)->pause(stream, paused);
}

void dkv_rpc_stream_fail(dkv_rpc_stream *stream, int err, const char *detail) {
    kind_of(stream)->fail(stream, err, detail);
}

void dkv_rpc_stream_cancel(dkv_rpc_stream *stream) {
    dkv_rpc_stream_fail(stream, DKV_ERR_CANCELLED, dkv_err_sentence(DKV_ERR_CANCELLED));
}

void dkv_rpc_stream_finish(dkv_rpc_stream *stream) {
    kind_of(stream)->finish(stream);
}

void dkv_rpc_stream_set_user(dkv_rpc_stream *stream, void *user) {
    kind_of(stream)->set_user(stream, user);
}

const dkv_caller *dkv_rpc_stream_caller(const dkv_rpc_stream *stream) {
    return kind_of(stream)->caller(stream);
}

void dkv_rpc_call_reply(dkv_rpc_call *call, int err, const char *detail, dkv_slice bytes) {
    (*(const dkv_rpc_call_kind *const *)(void *)call)->reply(call, err, detail, bytes);
}

const dkv_caller *dkv_rpc_call_caller(const dkv_rpc_call *call) {
    return (*(const dkv_rpc_call_kind *const *)(const void *)call)->caller(call);
}

bool dkv_rpc_call_is_awaited(dkv_rpc_call *call) {
    return (*(const dkv_rpc_call_kind *const *)(void *)call)->is_awaited(call);
}
