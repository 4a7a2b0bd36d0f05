/* Decides whether a node may use a data directory, and changes nothing in it. Every start begins
 * with an inspection, so a node that refuses a directory has not touched it. `dkv-node --check` is
 * the same inspection without the start. */
#ifndef DKV_NODE_INSPECTION_H
#define DKV_NODE_INSPECTION_H

#include "node/migration.h"

typedef struct dkv_inspection {
    dkv_directory dir;
    dkv_migration migration;
    const dkv_store_identity *owner; /* of the directory; NULL: it is new, or does not say */
    bool needs_migration;            /* call dkv_migration_run before the store is opened */
    dkv_unknown unknown;             /* the reason for PROTOCOL */
} dkv_inspection;

/* Inspects the directory for the node `id` of `map`. The caller sets `run`, `disk` and perhaps
 * `progress` in inspection->dir, zeroes the rest, and calls dkv_inspection_free also after an
 * error. `map` is NULL if the node has yet to ask for it; then every cluster is accepted.
 *
 * PRECONDITION: the directory, or a file in it, belongs to another node. EPOCH: it belongs to
 * another map. PROTOCOL: a later version has written it. DATA_LOSS: no file says to which store the
 * segments belong. INVALID: `id` is no member. Also the errors of the disk, and NO_MEMORY. */
int dkv_inspection_run(dkv_inspection *inspection, const dkv_cluster_map *map, const char *id);

void dkv_inspection_free(dkv_inspection *inspection);

#endif
