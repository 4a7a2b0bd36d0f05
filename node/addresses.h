/* The addresses in the configuration file, if the data directory has a cluster map with others.
 *
 * The stored ones count, because a file is stale after `dkv plan address`. But if all nodes have
 * moved while they were stopped, they cannot meet to change their map. Then --new-addresses lets
 * each node write those of its file into its own copy. The epoch stays, and so does the digest. */
#ifndef DKV_NODE_ADDRESSES_H
#define DKV_NODE_ADDRESSES_H

#include "config.h"
#include "log.h"

/* With --new-addresses, gives `stored` the addresses of the file. INVALID if the file lacks a
 * member, with the reason in `why` (DKV_DETAIL_MAX bytes); NO_MEMORY. Logs if the addresses differ,
 * unless `log` is NULL. */
int dkv_addresses_choose(const dkv_config *config, dkv_cluster_map *stored, const dkv_log *log,
                         char *why);

/* A sentence to append to the error that node `id` cannot listen on its address in `stored`; "" if
 * the file has no other one. */
const char *dkv_addresses_advice(const dkv_config *config, const dkv_cluster_map *stored,
                                 const char *id);

#endif
