/* What a node tells others about its caches (coordinator/outcome/caches.h). */
#ifndef DKV_MODEL_CACHES_H
#define DKV_MODEL_CACHES_H

#include <stdbool.h>
#include <stdint.h>

/* Peers get its *pressure* in each PONG and APPLY_REPLY. That is 0 without caches, and so below
 * feature level 4. Nodes ignore bits that they do not know. */
#define DKV_PRESSURE_WAITS 0xFFFFu  /* bit d: writes that add to database d should wait */
#define DKV_PRESSURE_DISK 0x10000u  /* its disk has no room for caches */
#define DKV_PRESSURE_INDEX 0x20000u /* its index has none */

/* From feature level 5 on. Unlike the bits above, these hold no write back. */
#define DKV_PRESSURE_SHORT_DISK 0x40000u  /* its disk is short (store/usage.h) */
#define DKV_PRESSURE_SHORT_INDEX 0x80000u /* its index is */
#define DKV_PRESSURE_SHORT (DKV_PRESSURE_SHORT_DISK | DKV_PRESSURE_SHORT_INDEX)

/* Also from level 5 on: its caches lag in freeing the disk, so producers should slow down. */
#define DKV_PRESSURE_GIVES_WAY 0x100000u

/* One database at one node, or the sum of all. */
typedef struct dkv_cache_status {
    uint64_t budget_bytes;     /* 0: it is no cache */
    uint64_t used_bytes;       /* 0 then, too */
    uint64_t persistent_bytes; /* of these, what a volatile cache cannot evict; 0: not known yet */
    uint64_t evicted;          /* keys, by this node since its start */
    uint64_t refused;          /* writes, likewise */
    bool is_volatile;          /* only keys with a time to live are evicted */
    bool counts_reads;         /* the cluster has DKV_FEATURE_LRU */
    bool is_ignored;           /* the budget is, because the node may have missed evictions */
} dkv_cache_status;

#endif
