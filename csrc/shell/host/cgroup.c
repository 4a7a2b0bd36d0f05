#include "host/cgroup.h"

#include <inttypes.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

/* Where Linux shows one kind of limit. */
typedef struct hierarchy {
    const char *controller; /* in a line of /proc/self/cgroup; "" in version 2 */
    const char *root;
    uint64_t (*limit_in)(const char *directory); /* UINT64_MAX: none, or it is not visible */
} hierarchy;

/* ---- files ---- */

/* Reads the first `n` numbers of a file. False if it is missing, or says "max" or −1. */
static bool read_numbers(const char *directory, const char *name, uint64_t *numbers, size_t n) {
    char path[PATH_MAX + 128];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    FILE *file = fopen(path, "re");
    if (!file) return false;
    size_t i = 0;
    while (i < n && fscanf(file, "%" SCNu64, &numbers[i]) == 1 && numbers[i] != UINT64_MAX) i++;
    fclose(file);
    return i == n;
}

static uint64_t bytes_v2(const char *directory) {
    uint64_t bytes;
    return read_numbers(directory, "memory.max", &bytes, 1) ? bytes : UINT64_MAX;
}

static uint64_t bytes_v1(const char *directory) {
    uint64_t bytes;
    return read_numbers(directory, "memory.limit_in_bytes", &bytes, 1) ? bytes : UINT64_MAX;
}

static uint64_t cores_v2(const char *directory) {
    uint64_t us[2]; /* the quota, and its period */
    return read_numbers(directory, "cpu.max", us, 2) && us[1] ? us[0] / us[1] : UINT64_MAX;
}

static uint64_t cores_v1(const char *directory) {
    uint64_t quota_us, period_us;
    bool has_quota = read_numbers(directory, "cpu.cfs_quota_us", &quota_us, 1) &&
                     read_numbers(directory, "cpu.cfs_period_us", &period_us, 1) && period_us;
    return has_quota ? quota_us / period_us : UINT64_MAX;
}

/* ---- groups ---- */

/* `list` is like "cpu,cpuacct". */
static bool has_controller(char *list, const char *controller) {
    while (list) {
        if (strcmp(strsep(&list, ","), controller) == 0) return true;
    }
    return false;
}

/* The path of this process's group, such as "/system.slice/dkv-node.service"; "" if unknown. */
static void find_group(const hierarchy *in, char group[PATH_MAX]) {
    char line[PATH_MAX];
    group[0] = 0;
    FILE *file = fopen("/proc/self/cgroup", "re");
    if (!file) return;
    while (fgets(line, sizeof line, file)) {
        char *rest = line;
        strsep(&rest, ":"); /* the number of the hierarchy */
        char *controllers = strsep(&rest, ":");
        if (!rest || !has_controller(controllers, in->controller)) continue;
        snprintf(group, PATH_MAX, "%.*s", (int)strcspn(rest, "\n"), rest);
    }
    fclose(file);
}

static uint64_t lowest_limit(const hierarchy *hierarchies, size_t n) {
    uint64_t least = UINT64_MAX;
    for (const hierarchy *in = hierarchies; in < hierarchies + n; in++) {
        char group[PATH_MAX], directory[PATH_MAX + 64];
        find_group(in, group);
        for (char *end = strchr(group, 0); end; end = strrchr(group, '/')) {
            *end = 0;
            snprintf(directory, sizeof directory, "%s%s", in->root, group);
            uint64_t limit = in->limit_in(directory);
            if (limit < least) least = limit;
        }
    }
    return least;
}

uint64_t dkv_cgroup_memory_bytes(void) {
    static const hierarchy both[] = {
        {"", "/sys/fs/cgroup", bytes_v2},
        {"memory", "/sys/fs/cgroup/memory", bytes_v1},
    };
    return lowest_limit(both, sizeof both / sizeof *both);
}

uint64_t dkv_cgroup_cores(void) {
    static const hierarchy both[] = {
        {"", "/sys/fs/cgroup", cores_v2},
        {"cpu", "/sys/fs/cgroup/cpu", cores_v1},
    };
    return lowest_limit(both, sizeof both / sizeof *both);
}
