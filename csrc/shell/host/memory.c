/* How much memory the indexes of this machine's nodes may use if the configuration does not say. */
#include "host/memory.h"

#include <assert.h>
#include <string.h>
#include <unistd.h>

#include "host/cgroup.h"
#include "host/internal.h"

static uint64_t machine_bytes(void) {
    long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);
    return pages > 0 && page_bytes > 0 ? (uint64_t)pages * (uint64_t)page_bytes : UINT64_MAX;
}

uint64_t dkv_memory_for_indexes(void) {
    uint64_t bytes = machine_bytes(), limit = dkv_cgroup_memory_bytes();
    return (limit < bytes ? limit : bytes) / 2;
}

unsigned dkv_nodes_on_host(const dkv_cluster_map *map, const dkv_member *self) {
    unsigned nodes = 0;
    DKV_EACH_MEMBER(i, map) {
        nodes += strcmp(map->members[i].host, self->host) == 0;
    }
    assert(nodes > 0); /* `self` is one of them */
    return nodes;
}

uint64_t dkv_index_bytes_default(const dkv_cluster_map *map, const dkv_member *self) {
    return dkv_memory_for_indexes() / dkv_nodes_on_host(map, self);
}
