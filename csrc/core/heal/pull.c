#include "heal/pull.h"

#include "base/err.h"
#include "heal/internal.h"

void dkv_pull_begin(dkv_heal *heal) {
    heal->has_pull = true;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        const dkv_share *share = &heal->shares->all[i];
        if (share->joins && heal->map->move == DKV_MOVE_FILLS) continue; /* no copy counts yet */
        for (unsigned k = 0; k < share->n; k++) {
            uint16_t peer = share->list[k];
            if (!dkv_heal_is_other(heal, peer)) continue;
            heal->lags[i].unpulled |= (uint16_t)(1u << k);
            if (heal->map->members[peer].lost) continue;
            if (heal->peers[peer].repair) dkv_repair_recheck(heal->peers[peer].repair, i);
            dkv_heal_mark_told(heal, peer, i);
        }
    }
}

int dkv_pull_result(dkv_heal *heal, dkv_member_bits *skipped) {
    dkv_member_bits down = 0;
    if (!heal->has_pull) dkv_pull_begin(heal);
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        for (unsigned k = 0, n_down = 0; heal->lags[i].unpulled >> k; k++) {
            uint16_t peer = heal->shares->all[i].list[k];
            if (!(heal->lags[i].unpulled >> k & 1)) continue;
            if (dkv_peers_reach(heal->replica->options.peers, peer) != DKV_REACH_DOWN)
                return DKV_ERR_BUSY;
            if (++n_down > heal->map->replication / 2u) return DKV_ERR_UNAVAILABLE;
            down |= dkv_member_bit(dkv_slice_of(heal->map->members[peer].id));
        }
    }
    *skipped = down;
    return DKV_OK;
}
