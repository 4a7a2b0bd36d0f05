/* A running estimate of a stream's 99th percentile, in 8 bytes and a few nanoseconds per number.
 *
 * A number above the estimate raises it by a quarter; any other number lowers it by 1/99 of that
 * step. So the estimate settles where one number in a hundred is above it. It adapts to larger
 * numbers within about a dozen of them, and halves after about 300 smaller ones. Only the side on
 * which a number lies matters, so a caller can also add a number that it only knows to be above the
 * estimate.
 *
 * The method is stochastic approximation (Robbins, Monro, "A stochastic approximation method",
 * 1951) with steps proportional to the estimate and without random numbers. Compare Ma,
 * Muthukrishnan, Sandler, "Frugal streaming for estimating quantiles", 2013. */
#ifndef DKV_BASE_P99_H
#define DKV_BASE_P99_H

#include <stdint.h>

/* Start with any guess. */
typedef struct dkv_p99 {
    uint64_t value;
} dkv_p99;

#define DKV_P99_STEPS 400u /* down by 1/400 of the estimate, up by 99/400 */

static inline void dkv_p99_add(dkv_p99 *p99, uint64_t number) {
    uint64_t step = p99->value / DKV_P99_STEPS;
    if (number <= p99->value) {
        p99->value -= step;
    } else {
        uint64_t raised = p99->value + 99 * step + 1;
        p99->value = raised < number ? raised : number;
    }
}

#endif
