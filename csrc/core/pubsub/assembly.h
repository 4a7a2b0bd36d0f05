/* Joins the parts of long publications (broadcast.h, rule 8). */
#ifndef DKV_PUBSUB_ASSEMBLY_H
#define DKV_PUBSUB_ASSEMBLY_H

#include "model/publication.h"

/* The owner sets the first field, and zeroes the other one. */
typedef struct dkv_assemblies {
    dkv_pool *pool; /* borrows */
    struct dkv_assembly *first;
} dkv_assemblies;

typedef enum dkv_part_result {
    DKV_PART_KEPT,
    DKV_PART_COMPLETES,
    DKV_PART_LOST, /* an earlier one is missing, or there is no room */
} dkv_part_result;

/* Takes a part of the publication that has this id at its sender. With the last one, *whole gets
 * the payload, which the caller releases. If no further part comes, it is dropped at `until_ns`. */
dkv_part_result dkv_assemblies_add(dkv_assemblies *all, uint64_t id, const dkv_broadcast_body *part,
                                   int64_t until_ns, dkv_pooled **whole);

/* Drops the publications whose time is over. */
void dkv_assemblies_drop(dkv_assemblies *all, int64_t now_ns);

/* When that is due; INT64_MAX: never. */
int64_t dkv_assemblies_next_timer(const dkv_assemblies *all);

#endif
