/* Finds the nodes of a cluster in its registry, see dkv_client_options.seeds. */
#ifndef DKV_CLIENT_REGISTRY_H
#define DKV_CLIENT_REGISTRY_H

#include "client/client.h"

/* See dkv_grpc.ask_registry. */
int dkv_client_ask_registry(const dkv_client_options *options, dkv_buf *out, char *why);

#endif
