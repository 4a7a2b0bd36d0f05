/* A node that waits to join tells the cluster how much room it has: see host/newcomers.h. */
#ifndef DKV_NODE_NEWCOMER_H
#define DKV_NODE_NEWCOMER_H

#include "client/client.h"
#include "host/host.h"

/* Reports to one member of `map`, which is the client's. *member is the number to try first, and
 * starts at 0. It moves past members that fail, so that one that hangs delays only one call. */
void dkv_newcomer_report(dkv_client *client, const dkv_cluster_map *map,
                         const dkv_host_options *options, uint32_t *member);

#endif
