/* Prepares a data directory whose store the cluster must not get: the node has left, or its store
 * belongs to a second cluster (node/origin.h).
 *
 * Emptying the directory is not enough, because the node would found a cluster with the `nodes` of
 * its configuration. So the file "rejoin" comes first. It has the addresses of some members, and
 * makes the node join them. A store beside that file is never opened, but moved to a subdirectory
 * "aside-1", "aside-2" and so on. That makes a crash at any point harmless.
 *
 * These functions log their errors. */
#ifndef DKV_NODE_REJOIN_H
#define DKV_NODE_REJOIN_H

#include "log.h"
#include "ring/cluster_map.h"

#define DKV_SEEDS_BYTES 1024u

/* "host:port,host:port", or "". */
typedef struct dkv_seeds {
    char text[DKV_SEEDS_BYTES];
} dkv_seeds;

/* Some members that stay in the cluster, other than `id`. The newest come first. */
dkv_seeds dkv_rejoin_seeds(const dkv_cluster_map *map, const char *id);

/* Writes the file, and sets the store aside if `keeps`, or else deletes it. */
int dkv_rejoin_begin(const char *directory, const dkv_seeds *seeds, bool keeps, const dkv_log *log);

/* Reads the file, if there is one, and sets aside what a crash has left of the store. */
int dkv_rejoin_resume(const char *directory, const dkv_log *log, dkv_seeds *out);

/* Removes the file, if there is one. Call it before the node runs on its new store. */
int dkv_rejoin_end(const char *directory, const dkv_log *log);

/* Only deletes the store. */
int dkv_rejoin_delete_store(const char *directory, const dkv_log *log);

#endif
