#include "value/limits.h"

#include "model/request.h"

#define MIB ((size_t)1 << 20)
#define MS UINT64_C(1000000) /* of work */
#define NONE (SIZE_MAX / 8)  /* so that a few multiples do not overflow */

dkv_limits dkv_limits_by_weight[] = {
    [DKV_WEIGHT_FIXED] = {.answer_bytes = DKV_ANSWERS_BYTES_MAX, /* any flat collection fits */
                          .answers_bytes = DKV_ANSWERS_BYTES_MAX,
                          .pages_bytes = DKV_FIXED_PAGES_BYTES,
                          .edits = DKV_VALUE_MAX / 4, /* no flat value has more */
                          .changed_bytes = 32 * MIB,
                          .command_work = 300 * MS,
                          .request_work = 300 * MS,
                          .script_steps = 20000000,
                          .script_cpu_us = 1000000,
                          .script_bytes = 64 * MIB,
                          .block_bytes = 8 * MIB},
    [DKV_WEIGHT_LIGHT] = {.answer_bytes = DKV_ANSWERS_BYTES_MAX,
                          .answers_bytes = DKV_ANSWERS_BYTES_MAX,
                          .pages_bytes = 4 * MIB,
                          .edits = 65536,
                          .keys = 1024,
                          .changed_bytes = 32 * MIB,
                          .command_work = 50 * MS,
                          .request_work = 50 * MS,
                          .script_steps = 5000000,
                          .script_cpu_us = 100000,
                          .script_bytes = 64 * MIB,
                          .block_bytes = 8 * MIB},
    [DKV_WEIGHT_HEAVY] = {.answer_bytes = NONE,
                          .answers_bytes = NONE,
                          .pages_bytes = NONE,
                          .edits = NONE,
                          .changed_bytes = NONE,
                          .command_work = UINT64_MAX / 8,
                          .request_work = UINT64_MAX / 8,
                          .script_steps = 1000000000,
                          .script_cpu_us = 10000000,
                          .script_bytes = 2048 * MIB,
                          .block_bytes = 256 * MIB},
    [DKV_WEIGHT_TINY] = {.answer_bytes = 128,
                         .answers_bytes = 256,
                         .pages_bytes = 1024,
                         .edits = 8,
                         .keys = 2,
                         .changed_bytes = 32 * MIB,
                         .command_work = 50 * MS,
                         .request_work = 50 * MS,
                         .script_steps = 5000000,
                         .script_cpu_us = 100000,
                         .script_bytes = 64 * MIB,
                         .block_bytes = 8 * MIB},
};

static unsigned halvings;

void dkv_limits_halve(unsigned times) {
    if (halvings) return;
    halvings = times;
    for (unsigned weight = DKV_WEIGHT_FIXED; weight <= DKV_WEIGHT_LIGHT; weight++) {
        dkv_limits *limits = &dkv_limits_by_weight[weight];
        limits->answer_bytes >>= times;
        limits->pages_bytes >>= times;
        limits->script_steps >>= times;
    }
}

size_t dkv_shrunk(size_t limit) {
    return limit >> halvings;
}
