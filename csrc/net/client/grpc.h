/* The functions that need gRPC or TLS. The client gets them when it first needs them: gRPC for etcd
 * and for nodes without a plain address. A program that is linked with gRPC uses grpc.c; the Python
 * extension loads a library instead (py/net_grpc.c). So most Python processes never load it. A
 * process that uses only TLS does not start gRPC, which does not survive fork(). */
#ifndef DKV_CLIENT_GRPC_H
#define DKV_CLIENT_GRPC_H

#include "client/client.h"
#include "rpc/rpc.h"
#include "rpc/tls_socket.h"

/* See rpc.h. */
typedef struct dkv_grpc {
    int (*loop_new)(dkv_rpc_loop **out);
    void (*loop_set_lock)(dkv_rpc_loop *loop, dkv_lock *lock);
    unsigned (*loop_poll)(dkv_rpc_loop *loop, int64_t until_ns, unsigned max);
    void (*loop_wake)(dkv_rpc_loop *loop);
    void (*loop_del)(dkv_rpc_loop *loop);
    void (*loop_set_tls)(dkv_rpc_loop *loop, dkv_tls *tls);
    void (*loop_set_login)(dkv_rpc_loop *loop, const char *user, const char *password);
    int (*channel_new)(dkv_rpc_loop *loop, const char *address, dkv_rpc_channel **out);
    bool (*channel_is_outdated)(const dkv_rpc_channel *channel);
    void (*channel_retry_now)(dkv_rpc_channel *channel);
    void (*channel_del)(dkv_rpc_channel *channel);
    int (*stream_open)(dkv_rpc_channel *channel, const char *method,
                       const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out);
    int (*unary)(dkv_rpc_channel *channel, const char *method, dkv_slice request,
                 uint32_t timeout_ms, dkv_rpc_unary_done done, void *user);
    /* Finds addresses of nodes in the registry that the seeds name, and appends them as
     * "host:port,host:port" and a NUL. INVALID; UNAVAILABLE: no server answers, or the cluster is
     * unknown; CANCELLED; NO_MEMORY. */
    int (*ask_registry)(const dkv_client_options *options, dkv_buf *out, char *why);
} dkv_grpc;

/* PRECONDITION: see dkv_grpc_claim; INTERNAL: gRPC cannot be loaded. `why` (DKV_DETAIL_MAX bytes)
 * has the reason. */
int dkv_grpc_load(const dkv_grpc **out, char *why);

/* The functions of TLS. INTERNAL, as above. */
int dkv_tls_functions_load(const dkv_tls_functions **out, char *why);

/* The reason for PRECONDITION. */
#define DKV_GRPC_FORKED                                                                            \
    "this process was made by fork() from one that uses gRPC, which does not survive that; start " \
    "processes with the method \"spawn\", or give all nodes a plain address"

/* Call it before this process uses gRPC. PRECONDITION: it was forked from one that had used it. */
int dkv_grpc_claim(void);

#endif
