#include "heal/margin.h"

#include "base/err.h"
#include "store/moves.h"

#define MARGIN_PERCENT 5u
#define URGENT_PERCENT 1u

static bool has_lost_member(const dkv_cluster_map *map) {
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].lost) return true;
    }
    return false;
}

int dkv_margin_check(const dkv_replica *replica, uint64_t token, size_t bytes) {
    const dkv_placement *placement = replica->options.placement;
    const dkv_cluster_map *map = placement->map;
    if (map->move != DKV_MOVE_FILLS || map->returns || DKV_PLANTED(MOVE_INTO_MARGIN)) return DKV_OK;
    int64_t share = dkv_shares_find(&placement->shares, token);
    if (share < 0 || !placement->shares.all[share].joins) return DKV_OK;
    int err = dkv_store_check_margin(replica->options.store, bytes, MARGIN_PERCENT);
    if (!err || !has_lost_member(map) || DKV_PLANTED(MARGIN_DESPITE_LOSS)) return err;
    uint16_t self = placement->self;
    bool is_new = self >= map->former->n_numbers || !map->former->members[self].id;
    return is_new ? DKV_OK : dkv_store_check_margin(replica->options.store, bytes, URGENT_PERCENT);
}
