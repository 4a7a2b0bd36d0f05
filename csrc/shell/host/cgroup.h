/* The limits that Linux's control groups set for this process, in versions 1 and 2. Each function
 * returns the lowest limit of the process's group and the groups above it, or UINT64_MAX. A service
 * has its limit in its own group or in a slice; a container sees its group as the root. */
#ifndef DKV_HOST_CGROUP_H
#define DKV_HOST_CGROUP_H

#include <stdint.h>

uint64_t dkv_cgroup_memory_bytes(void);

/* The quota of CPU time, rounded down to whole cores. */
uint64_t dkv_cgroup_cores(void);

#endif
