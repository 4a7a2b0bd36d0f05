/* The client ports of simulated nodes, for programs that speak the protocol of Redis themselves.
 *
 * As on a real node, each connection has a session of redis/ inside the node's process. So the
 * session stands still while the process is paused, and ends with it. Bytes travel as in TCP: they
 * take time, keep their order, and wait while the client is cut off or the machine has no power. A
 * killed process closes its connections. A machine without power stays silent.
 *
 * Campaigns have their own sessions (campaign/workloads/connection.h), whose requests are
 * operations of the world, because their checks need each of them. Here, only the node sees them.
 *
 * A port has the default settings. It has no users, TLS, statistics, CLUSTER or SENTINEL, and no
 * limits on the memory of its connections. */
#ifndef DKV_SIM_PORT_H
#define DKV_SIM_PORT_H

#include "redis/redis.h"
#include "sim/world.h"

/* What the client knows. */
typedef enum dkv_socket_phase {
    DKV_SOCKET_CONNECTS,
    DKV_SOCKET_IS_OPEN,
    DKV_SOCKET_HAS_ENDED, /* the node has closed it; bytes may still be unread */
    DKV_SOCKET_IS_REFUSED,
} dkv_socket_phase;

/* Begins to connect `client` to `node`, and returns the socket's number in *socket. `interpreter`
 * borrows for as long as the world lives. NO_MEMORY. */
int dkv_world_connect(dkv_world *world, uint32_t client, uint16_t node,
                      const dkv_redis_interpreter *interpreter, uint64_t *socket);

/* Whether this is the number of a socket that its client has not closed. The other functions need
 * such a number. */
bool dkv_world_has_socket(const dkv_world *world, uint64_t socket);

dkv_socket_phase dkv_world_socket_phase(const dkv_world *world, uint64_t socket);

/* The bytes that have arrived at the client. The caller removes those that it has read. */
dkv_buf *dkv_world_received(dkv_world *world, uint64_t socket);

/* Sends a copy of the bytes. There is always room for them. NO_MEMORY. */
int dkv_world_send(dkv_world *world, uint64_t socket, dkv_slice bytes);

/* The node learns of it after all bytes that were sent before. */
void dkv_world_close(dkv_world *world, uint64_t socket);

#endif
