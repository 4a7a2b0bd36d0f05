/* Finds the cluster map with which a node starts. */
#ifndef DKV_NODE_JOIN_H
#define DKV_NODE_JOIN_H

#include <stdatomic.h>

#include "config.h"
#include "log.h"

/* The map in the data directory, if it has one that is meant for this node; returns owned. */
dkv_cluster_map *dkv_join_stored_map(const dkv_config *config, const dkv_host_options *options);

/* The map in the data directory counts if there is one: the cluster was changed, and the
 * configuration file may be older. Otherwise a file with `nodes` has the map. With `join`, asks the
 * member at this address, or one that it finds in etcd, until its map contains `id`. So does a node
 * that has given up its store (rejoin.h). *out is NULL if the file's map counts, and is owned by
 * the caller otherwise. An error is logged. PRECONDITION: the node would join with an old
 * directory. CANCELLED: *stop became true. `options` has the node's id, directory and TLS files,
 * and no map with `join`. */
int dkv_join_find_map(const dkv_config *config, const dkv_host_options *options, const dkv_log *log,
                      const atomic_bool *stop, dkv_cluster_map **out);

#endif
