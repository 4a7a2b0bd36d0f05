/* How much memory the indexes of this machine's nodes may use if the configuration does not say. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "host/internal.h"

/* The memory of the container, or UINT64_MAX. */
static uint64_t container_bytes(void) {
    static const char *const limits[] = {
        "/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes", /* cgroups v1 */
    };
    uint64_t least = UINT64_MAX;
    for (size_t i = 0; i < sizeof limits / sizeof *limits; i++) {
        uint64_t bytes;
        FILE *file = fopen(limits[i], "re");
        if (!file) continue;
        if (fscanf(file, "%" SCNu64, &bytes) == 1 && bytes < least) least = bytes;
        fclose(file);
    }
    return least;
}

static uint64_t machine_bytes(void) {
    long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);
    return pages > 0 && page_bytes > 0 ? (uint64_t)pages * (uint64_t)page_bytes : UINT64_MAX;
}

uint64_t dkv_index_bytes_default(const dkv_cluster_map *map, const dkv_member *self) {
    uint64_t bytes = machine_bytes(), container = container_bytes();
    if (container < bytes) bytes = container;
    uint64_t nodes = 0;
    DKV_EACH_MEMBER(i, map) {
        nodes += strcmp(map->members[i].host, self->host) == 0;
    }
    assert(nodes > 0); /* `self` is one of them */
    return bytes / 2 / nodes;
}
