#include "ring/placement.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"

static int make(const dkv_cluster_map *map, const dkv_ring *ring, const dkv_ring *former,
                uint16_t self, dkv_placement **out) {
    dkv_placement *placement = calloc(1, sizeof *placement);
    if (!placement) return DKV_ERR_NO_MEMORY;
    *placement =
        (dkv_placement){.map = map, .ring = ring, .former = former, .self = self, .refs = 1};
    int err = dkv_shares_init(&placement->shares, ring, former, self);
    if (err) {
        free(placement);
        return err;
    }
    *out = placement;
    return DKV_OK;
}

int dkv_placement_of_ring(const dkv_ring *ring, uint16_t self, dkv_placement **out) {
    return make(dkv_ring_map(ring), ring, NULL, self, out);
}

int dkv_placement_new(dkv_rings *rings, const dkv_cluster_map *map, uint16_t self,
                      dkv_placement **out) {
    const dkv_ring *ring = NULL, *former = NULL;
    int err = dkv_rings_use(rings, map, &ring);
    if (!err && map->former) err = dkv_rings_use(rings, map->former, &former);
    const dkv_cluster_map *own = err ? NULL : dkv_ring_map(ring);
    if (!err && map->move == DKV_MOVE_JOINS) {
        err = make(own, former, NULL, self, out); /* nothing has moved yet */
    } else if (!err) {
        err = make(own, ring, map->move == DKV_MOVE_ENDS ? NULL : former, self, out);
    }
    if (err) {
        dkv_rings_release(rings, ring);
        dkv_rings_release(rings, former);
        return err;
    }
    (*out)->rings = rings;
    (*out)->used_ring = ring;
    (*out)->used_former = former;
    return DKV_OK;
}

static uint16_t set_of(const uint16_t *list, unsigned n, const dkv_replicas *replicas) {
    unsigned set = 0;
    for (unsigned i = 0; i < replicas->n; i++) {
        for (unsigned k = 0; k < n; k++) set |= (unsigned)(replicas->list[i] == list[k]) << i;
    }
    return (uint16_t)set;
}

unsigned dkv_placement_own_place(const dkv_placement *placement, uint64_t token) {
    const uint16_t *list = dkv_ring_replicas(placement->ring, token);
    unsigned place = 0, n = dkv_ring_replication(placement->ring);
    while (place < n && list[place] != placement->self) place++;
    return place;
}

void dkv_placement_find(const dkv_placement *placement, uint64_t token, dkv_replicas *out) {
    const uint16_t *list = dkv_ring_replicas(placement->ring, token);
    unsigned n = dkv_ring_replication(placement->ring);
    if (!placement->former) {
        out->n = (uint8_t)n;
        memcpy(out->list, list, n * sizeof *list);
        out->reads = out->others = (uint16_t)((1u << n) - 1);
        return;
    }
    const uint16_t *former = dkv_ring_replicas(placement->former, token);
    unsigned n_former = dkv_ring_replication(placement->former);
    bool reads_former = placement->map->move == DKV_MOVE_FILLS && !DKV_PLANTED(READ_TOO_EARLY);
    out->n = reads_former ? dkv_lists_join(former, n_former, list, n, out->list)
                          : dkv_lists_join(list, n, former, n_former, out->list);
    uint16_t now = set_of(list, n, out), before = set_of(former, n_former, out);
    out->reads = reads_former ? before : now;
    out->others = reads_former ? now : before;
}

dkv_placement *dkv_placement_hold(dkv_placement *placement) {
    placement->refs++;
    return placement;
}

void dkv_placement_release(dkv_placement *placement) {
    if (!placement || --placement->refs > 0) return;
    dkv_shares_free(&placement->shares);
    dkv_rings_release(placement->rings, placement->used_ring);
    dkv_rings_release(placement->rings, placement->used_former);
    free(placement);
}
