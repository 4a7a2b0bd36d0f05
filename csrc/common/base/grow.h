/* Arrays that grow at the end. */
#ifndef DKV_BASE_GROW_H
#define DKV_BASE_GROW_H

#include <stddef.h>
#include <stdlib.h>

/* Makes room for another item after the first `len` ones; doubles `*cap` if necessary. Returns the
 * array, which may have moved, or NULL if there is no memory; then the old array is still valid. */
static inline void *dkv_grow(void *items, size_t len, size_t *cap, size_t item_bytes) {
    if (len < *cap) return items;
    size_t more = *cap ? 2 * *cap : 64;
    void *moved = realloc(items, more * item_bytes);
    if (moved) *cap = more;
    return moved;
}

#endif
