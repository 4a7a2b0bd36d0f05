#include "store/origins.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"

/* Different for each origin. A multiplication carries differences upwards only, but dkv_map ignores
 * the upper bits. So the bytes are swapped. */
static uint64_t hash_of(const dkv_origins *origins, uint64_t id) {
    return __builtin_bswap64(id * ((origins->secret ^ 0x9E3779B97F4A7C15u) | 1));
}

int dkv_origins_intern(dkv_origins *origins, uint64_t id, uint32_t *number) {
    uintptr_t known = (uintptr_t)dkv_map_get(&origins->numbers, hash_of(origins, id));
    if (known) {
        *number = (uint32_t)(known - 1);
        return DKV_OK;
    }
    if (origins->len == DKV_ORIGINS_MAX) return DKV_ERR_BUSY;
    uint64_t *ids = dkv_grow(origins->ids, origins->len, &origins->cap, sizeof *ids);
    if (!ids) return DKV_ERR_NO_MEMORY;
    origins->ids = ids;
    void *value = (void *)(uintptr_t)(origins->len + 1);
    int err = dkv_map_set(&origins->numbers, hash_of(origins, id), value);
    if (err) return err;
    *number = (uint32_t)origins->len;
    origins->ids[origins->len++] = id;
    return DKV_OK;
}

bool dkv_origins_admit(const dkv_origins *origins, uint64_t id, size_t most) {
    return origins->len < most || dkv_map_get(&origins->numbers, hash_of(origins, id));
}

size_t dkv_origins_bytes(const dkv_origins *origins) {
    return origins->cap * sizeof *origins->ids + origins->numbers.cap * sizeof(dkv_map_slot);
}

void dkv_origins_free(dkv_origins *origins) {
    if (!origins) return;
    free(origins->ids);
    dkv_map_free(&origins->numbers);
    *origins = (dkv_origins){0};
}
