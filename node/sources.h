/* The files from which the users were read, so that a node notices when one of them changes. */
#ifndef DKV_NODE_SOURCES_H
#define DKV_NODE_SOURCES_H

#include "base/bytes.h"

/* Starts out zeroed. */
typedef struct dkv_sources {
    char **paths;
    size_t n;
    uint64_t stamp; /* of the files as they were when they were added */
} dkv_sources;

/* Call it before reading the file, which need not exist. Copies `path`. NO_MEMORY. */
int dkv_sources_add(dkv_sources *sources, const char *path);

/* Differs from sources->stamp if a file has changed. Follows links, which Kubernetes swaps. */
uint64_t dkv_sources_stamp(const dkv_sources *sources);

/* Leaves an empty list. */
void dkv_sources_free(dkv_sources *sources);

#endif
