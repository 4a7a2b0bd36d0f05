#include "heal/pledge.h"

#include "base/plant.h"
#include "heal/internal.h"

bool dkv_pledges_are_given(const dkv_cluster_map *map) {
    return map->move == DKV_MOVE_FILLS && dkv_has(map->feature_level, DKV_FEATURE_FAREWELLS) &&
           !DKV_PLANTED(NEVER_PLEDGE);
}

/* Rule 4. Repairs need the real copy, and so does a round that sends its base without an id. */
static bool is_content_with_pledge(const dkv_store *store, dkv_key_hash hash,
                                   const dkv_message *apply) {
    dkv_store_entry own;
    if (!apply->id) return false;
    if (apply->pages.proof) return true;
    return apply->is_awaited && (dkv_store_peek(store, hash, &own) || !own.names_pages);
}

bool dkv_pledge(dkv_replica *replica, const dkv_message *apply) {
    dkv_heal *heal = replica->heal;
    dkv_key_hash hash = dkv_record_hash(&apply->apply);
    if (!is_content_with_pledge(replica->options.store, hash, apply)) return false;
    int64_t share = dkv_shares_find(heal->shares, hash.token);
    if (share < 0) return dkv_has(replica->options.features->level, DKV_FEATURE_FAREWELLS);
    if (!dkv_pledges_are_given(heal->map) || !heal->shares->all[share].joins ||
        replica->options.trust->states[share] == DKV_SHARE_IN_SYNC)
        return false;
    if (!DKV_PLANTED(FORGET_PLEDGE)) dkv_heal_record_lost(heal, hash.token);
    return true;
}
