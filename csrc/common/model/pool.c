#include "model/pool.h"

#include <stdlib.h>

dkv_pool *dkv_pool_new(uint64_t max_bytes) {
    dkv_pool *pool = malloc(sizeof *pool);
    if (pool) *pool = (dkv_pool){.max_bytes = max_bytes, .refs = 1};
    return pool;
}

void dkv_pool_release(dkv_pool *pool) {
    if (pool && !--pool->refs) free(pool);
}

dkv_pooled *dkv_pooled_new(dkv_pool *pool, dkv_buf *bytes) {
    dkv_pooled *pooled = malloc(sizeof *pooled);
    if (!pooled) return NULL;
    *pooled = (dkv_pooled){*bytes, pool, 1};
    *bytes = (dkv_buf){0};
    pool->refs++;
    pool->used_bytes += pooled->bytes.len;
    return pooled;
}

void dkv_pooled_release(dkv_pooled *pooled) {
    if (!pooled || --pooled->refs) return;
    pooled->pool->used_bytes -= pooled->bytes.len;
    dkv_pool_release(pooled->pool);
    dkv_buf_free(&pooled->bytes);
    free(pooled);
}
