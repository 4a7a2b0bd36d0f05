/* Asks etcd for the node (dkv_effects.ask_registry). */
#include "base/err.h"
#include "host/internal.h"
#include "rpc/etcd.h"

int dkv_host_open_registry(dkv_host *host, const char *registry) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    if (!map->registry && registry) {
        dkv_host_log(host, DKV_LOG_WARN, "registry_ignored",
                     "the configuration file names a registry, but the nodes of this cluster vote "
                     "on its changes, and go on with that");
    }
    if (!map->registry) return DKV_OK;
    return dkv_etcd_new(host->loop, registry ? registry : map->registry, map->cluster, &host->etcd);
}

static void on_answer(void *user, int err, const char *detail, bool is_known, dkv_slice map) {
    dkv_host *host = user;
    dkv_host_refresh_clock(host);
    dkv_host_step(host, (dkv_event){.kind = DKV_EVENT_REGISTRY,
                                    .registry = {err, dkv_slice_of(detail), is_known, map}});
}

void dkv_host_ask_registry(void *user, uint64_t known, dkv_slice map) {
    dkv_host *host = user;
    int err = dkv_etcd_ask(host->etcd, known, map, on_answer, host);
    if (err == DKV_ERR_INVALID) {
        dkv_host_fatal(host, err, "the cluster map is too large for the registry");
    } else if (err) {
        dkv_host_fatal(host, err, "no memory for a question to the registry");
    }
}

void dkv_host_close_registry(dkv_host *host) {
    dkv_etcd_del(host->etcd);
    host->etcd = NULL;
}
