/* Addresses of the form "host:port" or "[::1]:port". */
#ifndef DKV_RPC_ADDRESS_H
#define DKV_RPC_ADDRESS_H

#include <netdb.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define DKV_ADDRESS_SOCKETS_MAX 8u /* a host name may have several addresses */

/* Copies the host of `address`, without brackets. False if there is none, or if it is too long. */
bool dkv_address_host(const char *address, char *host, size_t size);

/* True for an IP address without a port: "0.0.0.0", "::" or "[::]". */
bool dkv_address_is_ip(const char *text);

/* Writes `from` as "host:port" into `to`, which has `size` bytes. As in gRPC, an IPv4
 * address within IPv6 is written as IPv4. */
void dkv_address_write(const struct sockaddr_storage *from, char *to, size_t size);

/* Finds the socket addresses of `address`. Returns 0 or an error of getaddrinfo. The caller frees
 * *out with freeaddrinfo. */
int dkv_address_resolve(const char *address, struct addrinfo **out);

/* Sends small messages at once, and ends the connection if the peer does not acknowledge, or takes
 * nothing, for ten seconds. After `idle_s` seconds without a message it asks whether the peer is
 * still there. */
void dkv_address_set_options(int fd, int idle_s);

/* From now on, the peer may take nothing for a minute, as a program that is busy or stopped. */
void dkv_address_allow_pauses(int fd);

/* Listens on all addresses of the host, and sets *port to the port that was bound; port 0 lets the
 * kernel choose. One address that can be bound is enough, unless another program uses one of them:
 * then it returns UNAVAILABLE. The caller closes the *n `sockets` in any case. They do not block.
 */
int dkv_address_listen(const char *address, int sockets[DKV_ADDRESS_SOCKETS_MAX], size_t *n,
                       uint16_t *port);

#endif
