/* When a client takes a *detour*: a connection to a member through a gateway (gateway.h). The
 * gateways are the addresses that the client was given.
 *
 * Rules
 * 1. A connection first tries the member's own address. The detour begins when that fails, or has
 *    not connected within 150 ms; within 20 ms if the client has needed a detour before. The first
 *    of the two to connect is used. If both fail, the error is that of the member's address.
 * 2. If the client has ever reached the member directly, the member is probably down, and thousands
 *    of clients must not ask a gateway for it. But DNS may still have its previous address. So a
 *    member with a host name gets a detour for what no other member can answer.
 * 3. As long as no detour has ever worked, one that fails is not repeated for a second.
 * 4. If no gateway has the port of a member, ports are forwarded. A loopback address in the map may
 *    then belong to another program here, so it is tried only after the detour has failed.
 * 5. A session with a detour is replaced when it is idle and a minute old: the direct way may work
 *    by then.
 * 6. A detour takes several round trips, and a listing makes hundreds of calls. So its
 *    connection is kept for the next call, unless the client has ever reached the member directly.
 * 7. If the client depends on gateways, and one cannot reach the member, the connection fails at
 *    once. The direct attempt would probably only time out.
 *
 * dkv/_client/routes.py does the same in Python. Its connections in the protocol of Redis are not
 * replaced, because they have state. */
#ifndef DKV_RPC_ROUTE_H
#define DKV_RPC_ROUTE_H

#include "ring/cluster_map.h"

#define DKV_ROUTE_NEVER (-1)
#define DKV_ROUTE_FIRST 0

/* What the routes of a client share. All zero: there are no gateways. */
typedef struct dkv_gateways {
    char (*addresses)[DKV_ADDRESS_MAX + 1]; /* owned */
    size_t n;
    size_t first; /* the one that answered last */
    uint64_t cluster_id;
    bool have_worked;
    bool have_other_ports; /* rule 4 */
    bool has_one_copy;     /* of each key, so no other member can answer a session */
} dkv_gateways;

/* The way to one member. */
typedef struct dkv_route {
    dkv_gateways *gateways; /* borrows; NULL: it takes no detours */
    char id[DKV_NAME_MAX + 1];
    bool is_given;     /* the client reaches the only member at a seed, and takes no detours */
    bool was_direct;   /* rule 2 */
    int64_t pauses_ns; /* rule 3: until then */
    int64_t renews_ns; /* rule 5; 0: the session has no detour */
} dkv_route;

/* Sets have_other_ports by the client's first map. */
void dkv_gateways_compare(dkv_gateways *gateways, const dkv_cluster_map *map);

/* When the detour of a new connection to `address` begins at the latest, or one of the constants
 * above. Accepts NULL. */
int64_t dkv_route_plan(const dkv_route *route, const char *address, bool is_session);

/* A detour has ended. */
void dkv_route_note(dkv_route *route, bool has_worked, bool is_session);

#endif
