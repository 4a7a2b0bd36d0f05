/* How much memory the indexes of this machine's nodes may use if the configuration does not say. */
#include "host/memory.h"

#include <assert.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "host/internal.h"

/* Where Linux shows the memory limits of control groups. */
static const struct hierarchy {
    const char *controllers; /* in a line of /proc/self/cgroup, before the path of the group */
    const char *root;
    const char *file;
} hierarchies[] = {
    {"::", "/sys/fs/cgroup", "memory.max"},
    {":memory:", "/sys/fs/cgroup/memory", "memory.limit_in_bytes"}, /* version 1 */
};

/* The path of this process's group, such as "/system.slice/dkv-node.service"; "" if unknown. */
static void find_group(const struct hierarchy *in, char group[PATH_MAX]) {
    char line[PATH_MAX];
    group[0] = 0;
    FILE *file = fopen("/proc/self/cgroup", "re");
    if (!file) return;
    while (fgets(line, sizeof line, file)) {
        const char *at = strchr(line, ':');
        if (!at || strncmp(at, in->controllers, strlen(in->controllers)) != 0) continue;
        at += strlen(in->controllers);
        snprintf(group, PATH_MAX, "%.*s", (int)strcspn(at, "\n"), at);
    }
    fclose(file);
}

/* UINT64_MAX if the group has no limit, or is not visible. */
static uint64_t limit_of(const struct hierarchy *in, const char *group) {
    char path[PATH_MAX + 64];
    uint64_t bytes;
    snprintf(path, sizeof path, "%s%s/%s", in->root, group, in->file);
    FILE *file = fopen(path, "re");
    if (!file) return UINT64_MAX;
    if (fscanf(file, "%" SCNu64, &bytes) != 1) bytes = UINT64_MAX;
    fclose(file);
    return bytes;
}

/* The lowest limit of this process's group and the groups above it, or UINT64_MAX. A service has
 * its limit in its own group or in a slice; a container sees its group as the root. */
static uint64_t group_bytes(void) {
    uint64_t least = UINT64_MAX;
    for (size_t i = 0; i < sizeof hierarchies / sizeof *hierarchies; i++) {
        char group[PATH_MAX];
        find_group(&hierarchies[i], group);
        for (char *end = strchr(group, 0); end; end = strrchr(group, '/')) {
            *end = 0;
            uint64_t bytes = limit_of(&hierarchies[i], group);
            if (bytes < least) least = bytes;
        }
    }
    return least;
}

static uint64_t machine_bytes(void) {
    long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);
    return pages > 0 && page_bytes > 0 ? (uint64_t)pages * (uint64_t)page_bytes : UINT64_MAX;
}

uint64_t dkv_memory_for_indexes(void) {
    uint64_t bytes = machine_bytes(), limit = group_bytes();
    return (limit < bytes ? limit : bytes) / 2;
}

uint64_t dkv_index_bytes_default(const dkv_cluster_map *map, const dkv_member *self) {
    uint64_t nodes = 0;
    DKV_EACH_MEMBER(i, map) {
        nodes += strcmp(map->members[i].host, self->host) == 0;
    }
    assert(nodes > 0); /* `self` is one of them */
    return dkv_memory_for_indexes() / nodes;
}
