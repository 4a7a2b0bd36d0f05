/* Shared by the files of this folder:
 *
 *   start.c          opening a node, and the checks before that
 *   owner_thread.c   the loop that waits in gRPC; shutdown
 *   plain_thread.c   the sockets of the client port, and the loop that waits for them
 *   round.c          the end of each round
 *
 * Both threads step the node, and hold host->lock meanwhile. Each of them handles what it has
 * received, and then ends the round: it sends whatever is ready, also to clients of the other
 * thread. So a get from memory needs one thread only, which saves two thirds of its cost. */
#ifndef DKV_SERVER_INTERNAL_H
#define DKV_SERVER_INTERNAL_H

#include <stdlib.h>

#include "plain/plain.h"
#include "server/server.h"

/* The number in a variable of the environment; 0 if it has none in this range. */
static inline uint32_t dkv_number_for_tests(const char *name, int64_t least, int64_t most) {
    const char *text = getenv(name);
    int64_t number;
    bool is_valid = text && dkv_slice_is_number(dkv_slice_of(text), &number);
    return is_valid && number >= least && number <= most ? (uint32_t)number : 0;
}

/* ---- round.c ---- */

/* Ends a round. Returns true if the next one must not wait. */
bool dkv_host_end_round(dkv_host *host);

/* When the next round is due at the latest. */
int64_t dkv_host_next_timer(const dkv_host *host);

/* ---- plain_thread.c ---- */

/* Listens on `address`. Errors and `why` are those of dkv_host_new. *out is owned by the caller. */
int dkv_plain_new(dkv_host *host, const char *address, const dkv_host_options *options,
                  dkv_plain **out, char *why);

/* Takes over the socket of a client that has connected to the port for gRPC. `user` is the
 * dkv_plain. Any thread, without the lock. */
void dkv_plain_take(void *user, int fd);

/* Starts the thread. The functions here are called with host->lock, unless no thread runs. */
int dkv_plain_start(dkv_plain *plain);

/* Accepts no more connections. Those of Redis clients end between two pipelines (plain/restarts.c).
 * Some must wait for that, so call it again from time to time. */
void dkv_plain_finish(dkv_plain *plain);

/* Ends the thread; releases the lock meanwhile. Harmless if none runs. */
void dkv_plain_stop(dkv_plain *plain);

/* Closes everything. All requests and calls have ended. Accepts NULL. */
void dkv_plain_del(dkv_plain *plain);

#endif
