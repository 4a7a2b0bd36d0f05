#include "host/cores.h"

#include <assert.h>
#include <sched.h>

#include "host/cgroup.h"

/* The node waits for its I/O threads, so one that finds no free core holds it up. */
#define CORES_MIN 4u
#define OTHER_CORES 2u /* for the node's own threads, its disk and the kernel */
#define THREADS_MAX 8u /* beyond that, the rest of the node's work is the limit */

unsigned dkv_cores_usable(void) {
    cpu_set_t masks[8]; /* for the 8,192 cores that Linux supports */
    if (sched_getaffinity(0, sizeof masks, masks)) return 1;
    uint64_t allowed = (uint64_t)CPU_COUNT_S(sizeof masks, masks), quota = dkv_cgroup_cores();
    return (unsigned)(quota < allowed ? quota : allowed);
}

unsigned dkv_cores_io_threads(unsigned cores, unsigned nodes) {
    assert(nodes > 0);
    if (cores < CORES_MIN) return 0;
    unsigned spare = cores - OTHER_CORES;
    return (spare < THREADS_MAX ? spare : THREADS_MAX) / nodes;
}
