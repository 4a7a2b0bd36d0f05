/* The clocks of the system. */
#ifndef DKV_RPC_CLOCK_H
#define DKV_RPC_CLOCK_H

#include <stdint.h>
#include <time.h>

static inline int64_t dkv_monotonic_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* The wall clock minus the monotonic clock. It grows while the machine is suspended, because only
 * the monotonic clock stands still, and changes when somebody sets the wall clock. */
static inline int64_t dkv_clock_gap_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000 - dkv_monotonic_ns() / 1000000;
}

#endif
