/* Runs several nodes on one machine: `dkv-node --members K`.
 *
 * A node uses one thread, so a machine with many cores runs several nodes. Each is a process of its
 * own, forked before gRPC is initialised. It has its own address from the configuration, its own
 * directory in `data`, named by its id, and its id in each line of the log. The members are the
 * nodes of the configuration with the same `host`, so no two of them hold replicas of the same key
 * while there are other hosts.
 *
 * 1. A member that exits with status 0 was stopped on purpose and stays stopped.
 * 2. Status 2, wrong options or configuration, concerns all members permanently: all are stopped.
 * 3. A member that ends in any other way is restarted after 1 s, the next time after 2 s, and so on
 *    up to 30 s. After it has run for a minute, the delay is 1 s again.
 * 4. SIGTERM and SIGINT stop all members in order; a second signal kills them.
 * 5. If the supervisor dies, the kernel sends SIGTERM to its members. */
#ifndef DKV_NODE_SUPERVISE_H
#define DKV_NODE_SUPERVISE_H

#include <signal.h>

#include "config.h"
#include "options.h"

/* Checks that the configuration has the requested number of nodes on this host. Prints an error if
 * not. */
bool dkv_supervise_check(const dkv_config *config, const dkv_options *options);

/* Like dkv_serve_inspect, for `data` and each member's directory in it. */
int dkv_supervise_inspect(const dkv_config *config, const dkv_options *options,
                          dkv_host_directory *found);

/* Runs the members until they are stopped. Returns the greatest of their exit statuses. `signals`
 * is the result of dkv_serve_block_signals. */
int dkv_supervise(const dkv_config *config, const dkv_options *options, sigset_t signals);

#endif
