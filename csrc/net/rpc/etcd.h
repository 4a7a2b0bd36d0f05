/* A cluster map in etcd. It has two keys, which only change together:
 *
 *   dkv/CLUSTER/map       the encoded map (dkv.v1.ClusterMap)
 *   dkv/CLUSTER/checksum  its dkv_checksum, as 16 hexadecimal digits
 *
 * Comparing the checksum instead of the map keeps the requests small. Comparing etcd's revisions
 * would be wrong after a backup was restored, because etcd then uses revisions again. */
#ifndef DKV_RPC_ETCD_H
#define DKV_RPC_ETCD_H

#include "rpc/rpc.h"

typedef struct dkv_etcd dkv_etcd;

/* `registry` is "etcd://host:port,host:port", see dkv_cluster_map_set_registry. Connects when it is
 * asked. *out is owned by the caller. INVALID, NO_MEMORY. */
int dkv_etcd_new(dkv_rpc_loop *loop, const char *registry, const char *cluster, dkv_etcd **out);

/* See dkv_registry_answer in node/node.h for the arguments. They are valid during the callback. */
typedef void (*dkv_etcd_done)(void *user, int err, const char *detail, bool is_known,
                              dkv_slice map);

/* If the map in etcd has the checksum `known` (0: there is none), replaces it by `map`, unless that
 * is empty. Asks one server after the other until one answers. `done` is called exactly once, by
 * dkv_rpc_loop_poll, unless this function returns an error: INVALID, the map is too large;
 * NO_MEMORY. Do not ask again before `done` is called. */
int dkv_etcd_ask(dkv_etcd *etcd, uint64_t known, dkv_slice map, dkv_etcd_done done, void *user);

/* A question in flight ends with CANCELLED, when dkv_rpc_loop_poll is called. Accepts NULL. */
void dkv_etcd_del(dkv_etcd *etcd);

#endif
