#include "ring/rings.h"

#include <stdlib.h>

#include "base/err.h"

typedef struct dkv_ring_use {
    struct dkv_ring_use *next;
    dkv_ring *ring;
    uint32_t uses;
} dkv_ring_use;

int dkv_rings_use(dkv_rings *rings, const dkv_cluster_map *map, const dkv_ring **out) {
    const dkv_ring *similar = NULL;
    for (dkv_ring_use *use = rings->first; use; use = use->next) {
        const dkv_cluster_map *other = dkv_ring_map(use->ring);
        if (dkv_cluster_map_equal(other, map)) {
            use->uses++;
            *out = use->ring;
            return DKV_OK;
        }
        if (!similar && dkv_cluster_map_places_alike(other, map)) similar = use->ring;
    }
    dkv_ring_use *use = calloc(1, sizeof *use);
    if (!use) return DKV_ERR_NO_MEMORY;
    int err =
        similar ? dkv_ring_new_alike(map, similar, &use->ring) : dkv_ring_new(map, &use->ring);
    if (err) {
        free(use);
        return err;
    }
    use->uses = 1;
    use->next = rings->first;
    rings->first = use;
    *out = use->ring;
    return DKV_OK;
}

void dkv_rings_release(dkv_rings *rings, const dkv_ring *ring) {
    if (!ring) return;
    dkv_ring_use **at = &rings->first;
    while ((*at)->ring != ring) at = &(*at)->next;
    dkv_ring_use *use = *at;
    if (--use->uses > 0) return;
    *at = use->next;
    dkv_ring_del(use->ring);
    free(use);
}
