/* Starts, runs and stops one node.
 *
 * The owner thread is the thread that calls dkv_host_run. It polls gRPC's completion queue, turns
 * completions into events, steps the node and performs the node's effects. Syncs, and reads that
 * miss the page cache, run on the disk's threads (host/disk.h). */
#ifndef DKV_SERVER_SERVER_H
#define DKV_SERVER_SERVER_H

#include "host/host.h"

/* Opens the data directory, recovers the store and binds the port. The node answers once
 * dkv_host_run runs. *out is owned by the caller.
 *
 * On an error `why` (DKV_DETAIL_MAX bytes) names the cause and the file or address: LOCKED,
 * PRECONDITION, PROTOCOL, EPOCH, NO_SPACE, IO, UNAVAILABLE (the address cannot be bound),
 * PERMISSION (the address is not a loopback address, and neither `tls` nor `insecure` is set, or a
 * file is not accessible), NOT_FOUND (the data directory has no parent), INVALID, NO_MEMORY. */
int dkv_host_new(const dkv_host_options *options, dkv_host **out, char *why);

/* What a start would do with a data directory that it accepts. */
typedef struct dkv_host_directory {
    bool is_missing; /* it does not exist, but can be created */
    bool needs_migration;
    bool is_used; /* a node has run on it */
} dkv_host_directory;

/* Checks whether dkv_host_new would accept the options, the certificates and the data directory,
 * without changing anything. Errors and `why` are those of dkv_host_new, except errors that only
 * binding an address or writing would show. options->map is NULL if the node has yet to join. */
int dkv_host_inspect(const dkv_host_options *options, dkv_host_directory *found, char *why);

/* The cluster map in a data directory, which a node has stored there when its cluster was changed.
 * NOT_FOUND if there is none. The caller owns *out. */
int dkv_host_stored_map(const char *data_dir, dkv_cluster_map **out);

/* The port that the node listens on. */
uint16_t dkv_host_port(const dkv_host *host);

/* The "host:port" where it speaks the Redis protocol; "" if it does not. Borrows. */
const char *dkv_host_plain(const dkv_host *host);

/* Runs the node on this thread until dkv_host_stop. Then it answers the requests in flight (for at
 * most two seconds), syncs and closes the store cleanly. Returns 0, or the error that stopped the
 * node (IO: a sync failed). Call it once. */
int dkv_host_run(dkv_host *host);

/* After dkv_host_run: what must become of the store (node/origin.h). Borrows. */
const struct dkv_origin *dkv_host_origin(const dkv_host *host);

/* Makes dkv_host_run return. Any thread may call it, but no signal handler: block the signals and
 * wait for them in a thread. */
void dkv_host_stop(dkv_host *host);

/* The same, but tells the other nodes that this one starts again at once. Requests that need it
 * then wait instead of failing (coordinator/request/restart.h). */
void dkv_host_stop_to_restart(dkv_host *host);

/* Accepts NULL. Call it after dkv_host_run has returned, or if it was never called. */
void dkv_host_del(dkv_host *host);

#endif
