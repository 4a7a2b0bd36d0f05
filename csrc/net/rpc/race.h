/* Connects to whichever address of a host answers first ("happy eyeballs").
 *
 * A firewall may drop the packets to one address, so no attempt waits for the previous one to end.
 * The next address gets its turn after 100 ms, or as soon as an attempt fails. Until all addresses
 * have failed, those that have get further turns, because the node may be restarting.
 * dkv/_client/race.py does the same in Python. */
#ifndef DKV_RPC_RACE_H
#define DKV_RPC_RACE_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>

#define DKV_RACE_ADDRESSES_MAX 16u /* further addresses of a host are ignored */

/* An IP address with a port. */
typedef union dkv_place {
    struct sockaddr_in6 v6; /* large enough for IPv4, too */
    struct sockaddr any;
} dkv_place;

/* Begins to connect. Returns an owned non-blocking socket, or −1 with errno. */
int dkv_race_begin(const struct sockaddr *to, socklen_t len);

/* Blocks until `deadline_ns` at most, or until `gives_up`, which may be NULL, returns true after a
 * turn. Returns an owned, connected, non-blocking socket, and sets *winner. Or returns −1 with
 * errno, which is ECONNREFUSED if any address refused. */
int dkv_race_connect(const dkv_place *places, size_t n, int64_t deadline_ns,
                     bool (*gives_up)(const void *user), const void *user, dkv_place *winner);

/* A constant sentence for the errno of a failed attempt. */
const char *dkv_race_sentence(int error);

#endif
