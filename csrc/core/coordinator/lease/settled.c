#include "coordinator/lease/settled.h"

#include <stdlib.h>
#include <string.h>

#include "coordinator/internal.h"
#include "heal/horizon.h"

#define SETS 16384u
#define WAYS 8u

/* The latest id comes first. 0: the way is free. */
typedef struct dkv_settled_set {
    uint64_t ids[WAYS];
} set;

static uint64_t id_of(uint64_t token, dkv_version version) {
    uint8_t bytes[16];
    dkv_put_version(bytes, version);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, token) | 1;
}

bool dkv_settled_has(const dkv_replica *replica, uint64_t token, dkv_version version) {
    const set *all = replica->coordinator->settled;
    if (dkv_horizon_is_old(replica, token, version)) return true;
    uint64_t id = id_of(token, version);
    for (unsigned i = 0; all && i < WAYS; i++) {
        if (all[token % SETS].ids[i] == id) return true;
    }
    return false;
}

void dkv_settled_add(dkv_replica *replica, uint64_t token, dkv_version version) {
    dkv_coordinator *self = replica->coordinator;
    if (!dkv_settled_is_required(replica) || dkv_settled_has(replica, token, version)) return;
    if (!self->settled) self->settled = calloc(SETS, sizeof *self->settled);
    if (!self->settled) return;
    uint64_t *ids = self->settled[token % SETS].ids;
    memmove(ids + 1, ids, (WAYS - 1) * sizeof *ids);
    ids[0] = id_of(token, version);
}
