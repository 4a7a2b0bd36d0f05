/* Converts between milliseconds, in which limits are stated, and the nanoseconds of clocks. */
#ifndef DKV_BASE_UNITS_H
#define DKV_BASE_UNITS_H

#include <limits.h>
#include <stdint.h>

#define DKV_NS_PER_MS ((int64_t)1000000)

static inline int64_t dkv_ns_of_ms(uint64_t ms) {
    return (int64_t)ms * DKV_NS_PER_MS;
}

/* The timeout for a system call that must wait for at least `left_ns`: 0 to INT_MAX. */
static inline int dkv_timeout_ms(int64_t left_ns) {
    if (left_ns <= 0) return 0;
    if (left_ns >= INT_MAX * DKV_NS_PER_MS) return INT_MAX;
    return (int)((left_ns + DKV_NS_PER_MS - 1) / DKV_NS_PER_MS);
}

#endif
