/* Tests shrink the limits of commands and scripts, so that small values reach them. The limits keep
 * their ratios, and their errors name the usual numbers. */
#ifndef DKV_VALUE_SHRINK_H
#define DKV_VALUE_SHRINK_H

#include <stddef.h>

/* How often the limits are halved in this process. Set it before any command runs. */
extern unsigned dkv_limits_halvings;

static inline size_t dkv_shrunk(size_t limit) {
    return limit >> dkv_limits_halvings;
}

#endif
