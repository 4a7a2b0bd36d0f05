/* Large values for the tests of csrc/shell/host. */
#ifndef DKV_TESTS_HOST_VALUES_H
#define DKV_TESTS_HOST_VALUES_H

#include "host_fixture.h"

static uint8_t large[DKV_VALUE_MAX];

static inline dkv_slice large_value(size_t len) {
    for (size_t i = 0; i < sizeof large; i++) large[i] = (uint8_t)(i * 31 + i / 251);
    return (dkv_slice){large, len};
}

#endif
