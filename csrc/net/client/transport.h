/* How the client reaches nodes: through dkv's own protocol (rpc/native.h) if the node's plain
 * address is known, otherwise through gRPC. A port for gRPC serves dkv's own protocol, too, if the
 * node has a plain address. So a seed may name either port.
 *
 * The only node of a cluster is reached at the seed that has answered, whatever it advertises: that
 * may be the port of another container, and such clusters often have no id to tell them apart.
 *
 * Threads and callbacks are as in rpc.h: the caller holds the lock, and callbacks run only inside
 * dkv_transport_poll and dkv_transport_free. */
#ifndef DKV_CLIENT_TRANSPORT_H
#define DKV_CLIENT_TRANSPORT_H

#include "client/grpc.h"
#include "ring/cluster_map.h"
#include "rpc/native.h"
#include "rpc/route.h"

typedef struct dkv_transport {
    dkv_lock *lock; /* borrows; released while a poll waits */
    dkv_native_loop *native;
    const dkv_grpc *grpc;    /* NULL: not needed yet */
    dkv_rpc_loop *grpc_loop; /* NULL: likewise */
    unsigned n_channels;     /* of gRPC, open */
    const dkv_tls_functions *tls_functions;
    dkv_tls *tls;   /* NULL: connections are not encrypted */
    char *user;     /* NULL: the client has no password */
    char *password; /* likewise */
    dkv_gateways gateways;
    bool has_one_member; /* in the latest map */
} dkv_transport;

int dkv_transport_init(dkv_transport *transport, dkv_lock *lock);

/* Encrypts all connections, with the TLS files, user and password of `options`. Errors, with a
 * sentence in `why`: those of dkv_tls_new and dkv_tls_functions_load. */
int dkv_transport_encrypt(dkv_transport *transport, const dkv_client_options *options, char *why);

/* In the child of a fork, after dkv_transport_abandon: begins again. Call it only if the parent did
 * not use gRPC. NO_MEMORY. */
int dkv_transport_reopen(dkv_transport *transport);

/* As dkv_rpc_loop_poll and so on. */
void dkv_transport_poll(dkv_transport *transport, int64_t until_ns);
void dkv_transport_wake(dkv_transport *transport);
void dkv_transport_free(dkv_transport *transport);

/* Ends gRPC if no endpoint uses it now. */
void dkv_transport_spare_grpc(dkv_transport *transport);

/* Becomes readable when dkv_transport_poll has something to do, unless gRPC is used. */
int dkv_transport_fd(const dkv_transport *transport);

/* When to poll in any case, on the monotonic clock; INT64_MAX: never. */
int64_t dkv_transport_due(const dkv_transport *transport, bool awaits_answers);

/* In the child of a fork: see dkv_native_loop_abandon. */
void dkv_transport_abandon(dkv_transport *transport);

/* An address of a node. */
typedef struct dkv_endpoint {
    dkv_transport *transport;
    char address[DKV_ADDRESS_MAX + 1];
    bool uses_grpc;
    dkv_rpc_channel *channel; /* of gRPC; NULL until its first use */
    dkv_route route;
    const char *given; /* borrows; replaces `address` while there is one member. May be NULL */
} dkv_endpoint;

void dkv_endpoint_init(dkv_endpoint *endpoint, dkv_transport *transport, const char *address,
                       bool uses_grpc);

/* As dkv_endpoint_init, for a member. Returns false if `endpoint` is the same already. */
bool dkv_endpoint_locate(dkv_endpoint *endpoint, dkv_transport *transport,
                         const dkv_member *member);

/* As dkv_rpc_stream_open and dkv_rpc_unary. INVALID: the address is empty. */
int dkv_endpoint_open(dkv_endpoint *endpoint, const char *method,
                      const dkv_rpc_stream_events *events, void *user, dkv_rpc_stream **out);
int dkv_endpoint_call(dkv_endpoint *endpoint, const char *method, dkv_slice request,
                      uint32_t timeout_ms, dkv_rpc_unary_done done, void *user);

/* The next use connects at once, even if the last attempt has just failed. */
void dkv_endpoint_retry_now(dkv_endpoint *endpoint);

/* Ends the streams and calls of gRPC. The endpoint can be used again. */
void dkv_endpoint_close(dkv_endpoint *endpoint);

#endif
