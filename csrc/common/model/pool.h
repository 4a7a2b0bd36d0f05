/* The memory of a node's heavy requests (model/weight.h), and of their answers until these are
 * sent. Long publications count, too. An answer may outlive its node, so both count their users. */
#ifndef DKV_MODEL_POOL_H
#define DKV_MODEL_POOL_H

#include "base/bytes.h"

#define DKV_POOL_BYTES_DEFAULT (UINT64_C(1) << 30)

typedef struct dkv_pool {
    uint64_t max_bytes;
    uint64_t used_bytes; /* each user adds its own, and takes them away again */
    unsigned n_waiting;  /* requests that lack room */
    unsigned n_unread;   /* long commands that the client port has no room for yet */
    unsigned refs;
} dkv_pool;

/* Bytes that count in a pool. */
typedef struct dkv_pooled {
    dkv_buf bytes;
    dkv_pool *pool;
    unsigned refs;
} dkv_pooled;

/* These return the first reference, or NULL if there is no memory. */
dkv_pool *dkv_pool_new(uint64_t max_bytes);
dkv_pooled *dkv_pooled_new(dkv_pool *pool, dkv_buf *bytes); /* takes the bytes on success */

static inline dkv_pooled *dkv_pooled_hold(dkv_pooled *pooled) {
    pooled->refs++;
    return pooled;
}

/* Whether there is room for `more` beside the bytes that others use. One user alone always fits. */
static inline bool dkv_pool_fits(const dkv_pool *pool, uint64_t others, uint64_t more) {
    return !others || others + more <= pool->max_bytes;
}

/* These accept NULL. */
void dkv_pool_release(dkv_pool *pool);
void dkv_pooled_release(dkv_pooled *pooled);

#endif
