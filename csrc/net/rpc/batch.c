/* What streams and calls have in common: starting batches of gRPC, which end as completions in the
 * loop's queue, and the peer's address. */
#include <grpc/support/alloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "rpc/address.h"
#include "rpc/internal.h"

void dkv_rpc_start(grpc_call *call, const grpc_op *ops, size_t n_ops, dkv_rpc_tag *tag) {
    grpc_call_error refused = grpc_call_start_batch(call, ops, n_ops, tag, NULL);
    if (refused == GRPC_CALL_OK) return;
    fprintf(stderr, "dkv: gRPC refused a batch: %s\n", grpc_call_error_to_string(refused));
    abort();
}

void dkv_rpc_loop_wake(dkv_rpc_loop *loop) {
    if (atomic_exchange(&loop->waking, true)) return;
    dkv_rpc_start(loop->wake_call, NULL, 0, &loop->wake);
}

/* gRPC hands this thread the first completion that occurs meanwhile, instead of queueing it. That
 * may be another batch's, which must wait for the next poll. */
bool dkv_rpc_try_now(dkv_rpc_loop *loop, grpc_call *call, const grpc_op *op, dkv_rpc_tag *tag,
                     bool *ok) {
    void *done;
    int success;
    grpc_completion_queue_thread_local_cache_init(loop->queue);
    dkv_rpc_start(call, op, 1, tag);
    if (!grpc_completion_queue_thread_local_cache_flush(loop->queue, &done, &success)) return false;
    if (done == tag) {
        *ok = success;
        return true;
    }
    dkv_rpc_tag **last = &loop->early, *other = done;
    while (*last) last = &(*last)->next;
    other->next = NULL;
    other->ok = success;
    *last = other;
    dkv_rpc_loop_wake(loop);
    return false;
}

/* Copies "ipv6:%5B::1%5D:40812" as "[::1]:40812". */
static void copy_uri(const char *uri, char *to, size_t size) {
    const char *from = strchr(uri, ':') ? strchr(uri, ':') + 1 : uri;
    size_t len = 0;
    while (*from && len + 1 < size) {
        unsigned letter;
        to[len] = *from;
        if (sscanf(from, "%%%2x", &letter) == 1) {
            to[len] = (char)letter;
            from += 2;
        }
        from++;
        len++;
    }
    to[len] = 0;
}

/* gRPC calls a connection "fd:17" if it is not encrypted, because listener.c has accepted it. */
void dkv_rpc_peer_copy(grpc_call *call, char *to, size_t size) {
    char *peer = grpc_call_get_peer(call);
    struct sockaddr_storage address = {0};
    socklen_t len = sizeof address;
    int fd;
    if (sscanf(peer, "fd:%d", &fd) == 1 && !getpeername(fd, (struct sockaddr *)&address, &len)) {
        dkv_address_write(&address, to, size);
    } else {
        copy_uri(peer, to, size);
    }
    gpr_free(peer);
}
