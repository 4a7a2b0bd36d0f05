/* dkv/_grpc.so is the part of dkv that needs gRPC or TLS: the client for nodes without a plain
 * address, encrypted connections, and nodes inside a Python process. dkv._net loads it at the first
 * use. So other processes do not wait for it. Only gRPC has threads: processes that use nothing but
 * TLS may fork. */
#ifndef DKV_PY_GRPC_LIBRARY_H
#define DKV_PY_GRPC_LIBRARY_H

#include "client/grpc.h"
#include "server/server.h"

typedef struct dkv_grpc_library {
    int (*load)(const dkv_grpc **out, char *why); /* dkv_grpc_load of client/grpc.c */
    const dkv_tls_functions *tls;
    int (*host_new)(const dkv_host_options *options, dkv_host **out, char *why);
    uint16_t (*host_port)(const dkv_host *host);
    int (*host_run)(dkv_host *host);
    void (*host_stop)(dkv_host *host);
    void (*host_del)(dkv_host *host);
} dkv_grpc_library;

/* The only symbol of the library. */
extern const dkv_grpc_library dkv_grpc_functions;
#define DKV_GRPC_FUNCTIONS "dkv_grpc_functions"

#endif
