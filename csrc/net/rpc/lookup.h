/* Chooses the IP address of a host name for a gRPC channel, on a short-lived thread.
 *
 * gRPC 1.51 tries the addresses of a name one after the other, and waits for a silent one about as
 * long as nodes and clients wait in all. So dkv connects by itself (names.h), closes that
 * connection, and gives gRPC its address. */
#ifndef DKV_RPC_LOOKUP_H
#define DKV_RPC_LOOKUP_H

#include "rpc/rpc.h"

typedef struct dkv_lookup dkv_lookup;

/* Whether `address` is "name:port". */
bool dkv_lookup_is_needed(const char *address);

/* Returns an owned lookup, which wakes `loop` when it is done. NULL: no memory. `race_ms` limits
 * the wait for a connection, but not that for DNS. */
dkv_lookup *dkv_lookup_new(dkv_rpc_loop *loop, const char *address, uint32_t race_ms);

/* Returns false while the lookup is running. Then sets either *address to "ip:port" or *failure to
 * a sentence, and the other to NULL. They are valid as long as the lookup. */
bool dkv_lookup_result(const dkv_lookup *lookup, const char **address, const char **failure);

/* Does not wait for the thread, which no longer touches the loop afterwards. Accepts NULL. */
void dkv_lookup_del(dkv_lookup *lookup);

/* channel.c: the wrong node has answered at the address that the channel's lookup chose. */
void dkv_rpc_channel_doubt(const dkv_rpc_channel *channel);

#endif
