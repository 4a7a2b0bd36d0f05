/* The memory of this machine, for a node that has no cluster map yet. */
#ifndef DKV_HOST_MEMORY_H
#define DKV_HOST_MEMORY_H

#include <stdint.h>

/* The bytes that the indexes of all nodes on this host share by default. */
uint64_t dkv_memory_for_indexes(void);

#endif
