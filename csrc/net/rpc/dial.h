/* Connects on a short-lived thread, where that takes several steps: to a host name (names.h), or
 * through a gateway (gateway.h). */
#ifndef DKV_RPC_DIAL_H
#define DKV_RPC_DIAL_H

#include <stdatomic.h>

#include "rpc/gateway.h"
#include "rpc/route.h"

#define DKV_DIAL_MS 5000u /* a client may be one of thousands */

/* The thread and the caller share it; the last one frees it. */
typedef struct dkv_dial {
    atomic_int refs;
    atomic_bool done;   /* then the next three are set */
    int fd;             /* negative: it has failed. A caller that takes the socket sets −1 */
    const char *detail; /* why a host name has failed */
    atomic_size_t turn; /* the gateway that it asks, or that has answered */
    int wake;           /* a copy of the caller's descriptor; the thread closes it */
    dkv_gateway_request request; /* without an id: it connects to addresses[0] itself */
    size_t n;
    char addresses[][DKV_ADDRESS_MAX + 1];
} dkv_dial;

/* Both return an owned dial, which writes to the eventfd `wake` when it is done, or NULL if there
 * is no memory. */
dkv_dial *dkv_dial_name(const char *address, int wake);
dkv_dial *dkv_dial_detour(const dkv_route *route, int wake);

/* Does not wait for the thread. Accepts NULL. */
void dkv_dial_release(dkv_dial *dial);

#endif
