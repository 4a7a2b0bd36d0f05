#include "coordinator/request/near.h"

#include <assert.h>
#include <string.h>

#include "coordinator/internal.h"
#include "coordinator/request/restart.h"

typedef enum distance { SELF, SAME_HOST, SAME_ZONE, FAR } distance;

static distance distance_to(const dkv_placement *placement, uint16_t member) {
    const dkv_member *own = &placement->map->members[placement->self];
    const dkv_member *other = &placement->map->members[member];
    if (own == other) return SELF;
    if (!own->id || !other->id || strcmp(own->zone, other->zone) != 0) return FAR;
    return strcmp(own->host, other->host) == 0 ? SAME_HOST : SAME_ZONE;
}

/* The result does not depend on the order of `list`, which differs between the keys of a team. */
static unsigned nearest(const dkv_placement *placement, const uint16_t *list, unsigned places) {
    unsigned sorted[DKV_REPLICAS_MAX], n = 0;
    distance least = FAR;
    for (unsigned i = 0; places >> i; i++) {
        if (!(places >> i & 1)) continue;
        distance found = distance_to(placement, list[i]);
        if (found > least) continue;
        if (found < least) n = 0;
        least = found;
        unsigned k = n++;
        for (; k && list[sorted[k - 1]] > list[i]; k--) sorted[k] = sorted[k - 1];
        sorted[k] = i;
    }
    assert(n > 0);
    return sorted[placement->self % n];
}

int dkv_near_place(dkv_replica *replica, const dkv_moment *at, const uint16_t *list,
                   unsigned places) {
    const dkv_placement *placement = replica->options.placement;
    while (places) {
        unsigned i = nearest(placement, list, places);
        if (list[i] == placement->self) return -1;
        dkv_reach reach = dkv_restart_want(replica, at, list[i]);
        if (reach != DKV_REACH_DOWN && !dkv_reader_is_avoided(replica, at, list[i]) &&
            !dkv_peers_lags(replica->options.peers, at, list[i])) {
            return reach == DKV_REACH_UP ? (int)i : -1;
        }
        places &= ~(1u << i);
    }
    return -1;
}
