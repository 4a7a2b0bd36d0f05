/* Connects to whichever address of a host answers first ("happy eyeballs").
 *
 * A firewall may drop the packets to one address, so no attempt waits for the previous one to end.
 * The next address gets its turn after 100 ms, or as soon as an attempt fails. Until all addresses
 * have failed, those that have get further turns, because the node may be restarting.
 * dkv/_client/race.py does the same in Python. */
#ifndef DKV_RPC_RACE_H
#define DKV_RPC_RACE_H

#include <netdb.h>
#include <stdint.h>

#define DKV_RACE_ADDRESSES_MAX 16u /* further addresses of a host are ignored */

/* Begins to connect. Returns an owned non-blocking socket, or −1 with errno. */
int dkv_race_begin(const struct sockaddr *to, socklen_t len);

/* Blocks for up to `timeout_ms`. Returns an owned, connected, non-blocking socket, and sets *winner
 * to its entry in `found`. Or returns −1 with errno, which is ECONNREFUSED if any address refused.
 */
int dkv_race_connect(const struct addrinfo *found, uint32_t timeout_ms,
                     const struct addrinfo **winner);

#endif
