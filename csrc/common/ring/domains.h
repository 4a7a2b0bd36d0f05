/* Which members may fail together. A member's domain is its zone or, if it has none, its host. */
#ifndef DKV_RING_DOMAINS_H
#define DKV_RING_DOMAINS_H

#include <string.h>

#include "ring/cluster_map.h"

static inline bool dkv_same_host(const dkv_member *a, const dkv_member *b) {
    return strcmp(a->host, b->host) == 0;
}

static inline bool dkv_same_domain(const dkv_member *a, const dkv_member *b) {
    return *a->zone || *b->zone ? strcmp(a->zone, b->zone) == 0 : dkv_same_host(a, b);
}

#endif
