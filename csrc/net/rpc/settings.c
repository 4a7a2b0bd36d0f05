/* gRPC's settings: channel arguments and credentials for client and server. */
#include <grpc/grpc_security.h>

#include "base/err.h"
#include "rpc/internal.h"

#define INTEGER(name, number) \
    { .type = GRPC_ARG_INTEGER, .key = (char *)(name), .value.integer = (number) }
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

/* The minimal stack costs 12 % less CPU per call. It never checks the size of messages: dkv does
 * that (message.c). In gRPC 1.51, it checks deadlines only on request. In a current gRPC, it
 * decompresses messages by default. */
#define BOTH_ENDS                                                                    \
    INTEGER(GRPC_ARG_MINIMAL_STACK, 1), INTEGER("grpc.enable_deadline_checking", 1), \
        INTEGER(GRPC_ARG_ENABLE_PER_MESSAGE_DECOMPRESSION, 0)

grpc_channel *dkv_rpc_connect(const char *address, const char *name, bool from_node,
                              grpc_channel_credentials *credentials) {
    grpc_arg list[] = {
        BOTH_ENDS,
        INTEGER(GRPC_ARG_ENABLE_RETRIES, 0),
        /* HTTP proxies are not meant for traffic between nodes. */
        INTEGER(GRPC_ARG_ENABLE_HTTP_PROXY, 0),
        /* Otherwise gRPC first looks up a TXT record if it gets a host name. */
        INTEGER(GRPC_ARG_SERVICE_CONFIG_DISABLE_RESOLUTION, 1),
        /* No two channels share a connection, which would tie loops to each other. */
        INTEGER(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1),
        /* The minimum is also the timeout for connecting. A node that is down for longer should be
         * found soon after its return. A client may be one of thousands that connect at once, and
         * it loses its place in the queue when it gives up. */
        INTEGER(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, 100),
        INTEGER(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, from_node ? 1000 : 5000),
        INTEGER(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 1000),
        /* A peer whose machine has disappeared is noticed within 20 s, even without calls. The
         * kernel uses the same timeout (TCP_USER_TIMEOUT), so it must be longer than a busy peer
         * needs. */
        INTEGER(GRPC_ARG_KEEPALIVE_TIME_MS, 10000),
        INTEGER(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 10000),
        INTEGER(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1),
        INTEGER(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0),
        INTEGER(GRPC_ARG_MAX_METADATA_SIZE, from_node ? DKV_RPC_NODE_SETTING : 8192),
        /* The name for TLS. Must be the last one: a client without a host name leaves it out. */
        {.type = GRPC_ARG_STRING,
         .key =
             (char *)(from_node ? GRPC_SSL_TARGET_NAME_OVERRIDE_ARG : GRPC_ARG_DEFAULT_AUTHORITY),
         .value.string = (char *)(from_node ? DKV_RPC_NODE_SNI : name)},
    };
    grpc_channel_args args = {from_node || name ? COUNT(list) : COUNT(list) - 1, list};
    grpc_channel *channel = grpc_channel_create(address, credentials, &args);
    grpc_channel_credentials_release(credentials);
    return channel;
}

/* gRPC writes the object that gets connections to the address that an argument with this name
 * contains. */
#define TLS_PORT "external:tls"

static void *same(void *pointer) {
    return pointer;
}

static void keep(void *pointer) {
    (void)pointer;
}

static int compare(void *a, void *b) {
    return a < b ? -1 : a > b;
}

static const grpc_arg_pointer_vtable borrowed = {same, keep, compare};

/* Clients keep further calls until one has ended. A client can evade this limit by cancelling each
 * call at once (CVE-2023-44487), unless gRPC is recent. */
#define CALLS_PER_CONNECTION 1024

grpc_server *dkv_rpc_serve(size_t memory_max, dkv_rpc_fd_handler **tls) {
    /* gRPC assembles a message before dkv can check its size. The quota keeps a client that
     * announces 4 GB from using that much memory. */
    grpc_resource_quota *quota = grpc_resource_quota_create("dkv");
    grpc_resource_quota_resize(quota, memory_max);
    grpc_arg list[] = {
        BOTH_ENDS,
        {.type = GRPC_ARG_POINTER,
         .key = (char *)GRPC_ARG_RESOURCE_QUOTA,
         .value.pointer = {.p = quota, .vtable = grpc_resource_quota_arg_vtable()}},
        /* Otherwise a second server could bind the same port and get some of the clients. */
        INTEGER(GRPC_ARG_ALLOW_REUSEPORT, 0),
        /* Clients' keepalive pings must not count as abuse, also while they have no call. */
        INTEGER(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1),
        INTEGER(GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS, 5000),
        /* The other direction: the resources of a client that has disappeared are freed within 40
         * s. */
        INTEGER(GRPC_ARG_KEEPALIVE_TIME_MS, 30000),
        INTEGER(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 10000),
        INTEGER(GRPC_ARG_MAX_CONCURRENT_STREAMS, CALLS_PER_CONNECTION),
        /* A current gRPC would refuse the calls of a client that keeps to that limit: while ended
         * calls are not freed yet, and at random when it has read 1,000 calls ahead of dkv. */
        INTEGER("grpc.http2.max_deallocating_streams", 3 * CALLS_PER_CONNECTION),
        INTEGER("grpc.server.max_pending_requests", 4 * CALLS_PER_CONNECTION),
        INTEGER("grpc.server.max_pending_requests_hard_limit", 4 * CALLS_PER_CONNECTION),
        INTEGER(GRPC_ARG_SERVER_HANDSHAKE_TIMEOUT_MS, DKV_RPC_HANDSHAKE_MS),
        {.type = GRPC_ARG_POINTER,
         .key = (char *)TLS_PORT,
         .value.pointer = {.p = tls, .vtable = &borrowed}},
    };
    grpc_channel_args args = {COUNT(list), list};
    grpc_server *server = grpc_server_create(&args, NULL);
    grpc_resource_quota_unref(quota);
    return server;
}

void dkv_rpc_serve_tls(grpc_server *server, grpc_server_credentials *credentials) {
    grpc_server_add_http2_port(server, TLS_PORT, credentials);
    grpc_server_credentials_release(credentials);
}
