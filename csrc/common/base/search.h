/* A search in sorted numbers that always takes the same steps: a processor cannot predict the
 * branches of an ordinary binary search for random numbers. */
#ifndef DKV_BASE_SEARCH_H
#define DKV_BASE_SEARCH_H

#include <stdint.h>

/* How many of the `n` numbers, which must be in ascending order, are below `limit`. */
static inline uint32_t dkv_count_below(const uint64_t *sorted, uint32_t n, uint64_t limit) {
    const uint64_t *from = sorted;
    while (n > 1) {
        uint32_t half = n / 2;
        from += (from[half - 1] < limit) * (uint64_t)half;
        n -= half;
    }
    return (uint32_t)(from - sorted) + (n && *from < limit);
}

#endif
