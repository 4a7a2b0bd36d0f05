/* Reaching a member through another node, a *gateway*.
 *
 * Behind an ssh tunnel or a published port, a client reaches only the addresses that it was given.
 * Listings, snapshots and the status need particular nodes, so it is not enough that any node
 * coordinates requests. Instead, the gateway passes the bytes of a whole connection on.
 *
 *   request   D4 "via"; 1 if a gateway sends it, else 0; the length of the member's id (1 byte);
 *             the cluster's id (8 bytes, little-endian); the member's id
 *   answer    D4 "via"; 1 if the member has accepted the connection, 0 if it cannot be reached
 *
 * Invariants
 * 1. The request comes first on a connection to either port, without TLS. The client sends nothing
 *    else before the answer.
 * 2. Only the member itself answers 1. Then it treats the connection like a new one at its client
 *    port, with TLS if it has a certificate. So encryption, logins and permissions are end to end.
 * 3. A gateway connects only to the address of a member in its own map, and never passes on the
 *    request of another gateway.
 * 4. A node that cannot serve as a gateway closes the connection, or sends something else. So do
 *    releases before 0.6.0. The client then asks the next one.
 *
 * plain/gateway.c is the node's end, and route.h says when clients use it. */
#ifndef DKV_RPC_GATEWAY_H
#define DKV_RPC_GATEWAY_H

#include <stdbool.h>

#include "base/bytes.h"
#include "ring/cluster_map.h"

typedef struct dkv_gateway_request {
    uint64_t cluster_id;
    bool is_passed_on;
    char id[DKV_NAME_MAX + 1];
} dkv_gateway_request;

/* Whether these first bytes of a connection may be a request, and no other protocol. */
bool dkv_gateway_begins(dkv_slice received);

/* Returns the length of the request at the front of `received`, or 0 if it is malformed. If that is
 * more than received.len, so many bytes are needed, and *out is not set. */
size_t dkv_gateway_read(dkv_slice received, dkv_gateway_request *out);

/* Sends the answer on a socket that has sent nothing yet. */
void dkv_gateway_answer(int fd, bool is_accepted);

enum { DKV_GATEWAY_FAILED = -1, DKV_GATEWAY_NO_MEMBER = -2 };

/* Connects to `address`, sends the request, and blocks until the answer. Both waits have the
 * timeout. Returns an owned, non-blocking socket that leads to the member, or one of the above. */
int dkv_gateway_ask(const char *address, const dkv_gateway_request *request, uint32_t timeout_ms);

#endif
