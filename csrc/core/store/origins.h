/* The origins of versions, numbered, so that the index needs 24 bits for an origin instead of 64.
 * The table keeps every origin until the process ends. Each start of a node has its own origin, and
 * up to 512 others that the node lends to clients (replica/lender.h). A store knows only the
 * origins of its own records. So even with 100 nodes, the table is full after 300 starts of every
 * node at the earliest.
 *
 * But clients choose versions themselves, and could invent origins. So when the table has many,
 * further ones come only from nodes (coordinator/write/write.c), and a secret prevents that chosen
 * ones collide. */
#ifndef DKV_STORE_ORIGINS_H
#define DKV_STORE_ORIGINS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/map.h"

#define DKV_ORIGINS_MAX 16777215u

/* All zero is a valid empty table. */
typedef struct dkv_origins {
    uint64_t *ids; /* indexed by number */
    size_t len;
    size_t cap;
    dkv_map numbers; /* a hash of the origin -> number + 1 */
    uint64_t secret; /* for these hashes; random, or 0 if nobody invents origins */
} dkv_origins;

/* Sets *number to the number of `id`, which gets one if it has none. BUSY: the table is full;
 * NO_MEMORY. */
int dkv_origins_intern(dkv_origins *origins, uint64_t id, uint32_t *number);

/* Whether the table has `id`, or fewer than `most` origins. */
bool dkv_origins_admit(const dkv_origins *origins, uint64_t id, size_t most);

/* The memory in use. */
size_t dkv_origins_bytes(const dkv_origins *origins);

void dkv_origins_free(dkv_origins *origins);

#endif
