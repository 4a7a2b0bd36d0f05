/* Removes the records of keys that other nodes have now, after a change of the cluster.
 *
 * This begins when the cluster map no longer lists the former replicas: then nobody reads from them
 * any more, and they have compared their records with the new ones (steps.c). A write that began
 * earlier may still bring such a record, and a crash may bring some back. So the node looks again,
 * at first soon, and then once a minute. Afterwards it compacts its log.
 *
 * This may also remove a write that was sent here because this node gets the key in the next
 * change, of which it has not heard yet. Nothing is lost: such a write has reached its level among
 * the former replicas too, and this node will compare its records with theirs. */
#include "base/plant.h"
#include "node/internal.h"
#include "store/moves.h"
#include "store/pages.h"

#define STEP 1000u /* records that are removed at once */
#define PAUSE_MIN_NS (100 * 1000000LL)
#define PAUSE_MAX_NS (60 * 1000000000LL)

void dkv_surplus_restart(dkv_surplus *surplus, bool is_current) {
    *surplus = (dkv_surplus){.pause_ns = PAUSE_MIN_NS, .is_current = is_current};
}

/* Removes at most STEP records outside the shares. Returns their number. */
static size_t remove_some(const dkv_shares *shares, dkv_store *store) {
    size_t left = STEP;
    uint64_t first = 0;
    for (uint32_t i = 0; left && i < shares->n; i++) {
        const dkv_share *share = &shares->all[i];
        if (share->first > first) left -= dkv_store_forget(store, first, share->first - 1, left);
        if (share->last == UINT64_MAX) return STEP - left;
        first = share->last + 1;
    }
    if (left) left -= dkv_store_forget(store, first, UINT64_MAX, left);
    return STEP - left;
}

void dkv_surplus_tick(dkv_node *node, const dkv_moment *at) {
    dkv_surplus *surplus = &node->surplus;
    const dkv_cluster_map *map = node->placement->map;
    if (at->now_ns < surplus->next_ns) return;
    surplus->next_ns = INT64_MAX; /* until the next map */
    if (map->epoch == 1 || map->move != DKV_MOVE_NONE) return;
    if (DKV_PLANTED(KEEP_SURPLUS) && node->trust.restarted) return;
    bool is_current = surplus->is_current || map->n_members == 1;
    size_t removed = is_current ? remove_some(&node->placement->shares, node->store) : 0;
    /* A restart may have interrupted the compaction that was going to end an alarm. */
    bool resumes = surplus->pause_ns == PAUSE_MIN_NS && dkv_store_is_filling(node->store);
    surplus->has_removed |= removed > 0;
    if (removed < STEP) {
        if (surplus->has_removed || resumes) dkv_store_compact(node->store);
        /* The pages of large collections die later, perhaps in segments that are new by then. */
        surplus->has_removed &=
            dkv_store_anchors(node->store)->orphaned_bytes && surplus->pause_ns < PAUSE_MAX_NS;
        surplus->next_ns = at->now_ns + surplus->pause_ns;
        surplus->pause_ns *= 2;
        if (surplus->pause_ns > PAUSE_MAX_NS) surplus->pause_ns = PAUSE_MAX_NS;
    } else {
        surplus->next_ns = at->now_ns + 1; /* after the events that wait */
    }
}
