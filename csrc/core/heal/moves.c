/* What healing does when the cluster map changes (ring/cluster_map.h): the records that move to
 * other nodes are copied by the same repairs that remove differences after a failure.
 *
 * Under a new map, only a few shares have other replicas than before. For all others, what may
 * differ stays the same. So most pairs of nodes need no link because of a change.
 *
 * A new replica begins at once to fetch what it lacks. But some node may still send writes to the
 * former replicas only, because it works under the map before. So comparisons count only after the
 * change has *settled*: all nodes have adopted the map, and have ended what they began earlier. */
#include <string.h>

#include "base/plant.h"
#include "heal/internal.h"

/* ---- another map ---- */

/* What has become of the replicas of a former share that have sent records of it. */
typedef struct sender_fates {
    bool is_lost;  /* the map declares one lost: perhaps no other replica has its records */
    bool has_left; /* one is no replica now, and has dropped its hints: a relay (differences.c) */
} sender_fates;

/* For the former share `j`, which overlaps share `i`. */
static sender_fates fates_of(const dkv_heal *heal, uint32_t i, const dkv_heal *from, uint32_t j) {
    const dkv_share *former = &from->shares->all[j];
    sender_fates fates = {0};
    for (unsigned k = 0; k < former->n; k++) {
        uint16_t member = former->list[k];
        if (!dkv_heal_has_sent(from, member, j)) continue;
        fates.is_lost |= heal->map->members[member].lost;
        fates.has_left |= dkv_share_place(heal->shares, i, member) < 0;
    }
    return fates;
}

/* Whether share `i` may differ from the peer's, as far as its part in the former share `j` says. */
static bool may_differ(const dkv_heal *heal, uint32_t i, const dkv_heal *from, uint32_t j,
                       uint16_t peer) {
    const dkv_share *share = &heal->shares->all[i];
    if (dkv_share_place(from->shares, j, peer) < 0) {
        /* Usually the peer is a new replica, which compares the share itself. */
        return dkv_share_place(heal->shares, i, peer) < share->n_former;
    }
    const uint8_t *dirty = from->peers[peer].dirty;
    return dirty && dirty[j];
}

static void inherit_share(dkv_heal *heal, const dkv_moment *at, uint32_t i, const dkv_heal *from) {
    const dkv_share *share = &heal->shares->all[i];
    const dkv_trust *trust = heal->replica->options.trust;
    bool is_new = trust->states[i] == DKV_SHARE_NEW && !trust->replaced;
    bool all = trust->states[i] != DKV_SHARE_IN_SYNC && !is_new; /* a new store needs no records */
    bool is_behind = false;
    for (uint64_t token = share->first;;) {
        int64_t found = dkv_shares_find(from->shares, token);
        if (found < 0) break; /* this node is a new replica, so the share is lost */
        uint32_t j = (uint32_t)found;
        const dkv_share *former = &from->shares->all[j];
        sender_fates senders = fates_of(heal, i, from, j);
        all |= senders.is_lost;
        is_behind |= from->lags[j].is_behind;
        heal->relayed[i] |= from->relayed[j];
        if (senders.has_left) dkv_heal_compare_later(heal, at, i, DKV_HEAL_RELAYED_MS);
        for (unsigned k = 0; k < share->n; k++) {
            uint16_t peer = share->list[k];
            if (!dkv_heal_is_other(heal, peer)) continue;
            if (may_differ(heal, i, from, j, peer)) dkv_heal_mark_dirty(heal, peer, i);
            bool has_sent = !heal->map->members[peer].lost && peer < from->map->n_numbers &&
                            dkv_heal_has_sent(from, peer, j);
            if (has_sent) all |= !dkv_heal_mark_sender(heal, peer, i);
        }
        if (former->last >= share->last) break;
        token = former->last + 1;
    }
    if (is_behind) dkv_heal_fall_behind(heal, i);
    for (unsigned k = 0; heal->lags[i].is_behind && k < share->n_former; k++) {
        if (dkv_heal_is_other(heal, share->list[k]) && !heal->map->members[share->list[k]].lost)
            dkv_heal_mark_dirty(heal, share->list[k], i);
    }
    for (unsigned k = 0; all && k < share->n; k++) {
        if (dkv_trust_needs(trust, i, k)) dkv_heal_mark_dirty(heal, share->list[k], i);
    }
}

/* `is_lost`: the member is lost in one of the maps, so there is no link to hold. */
static void inherit_peer(dkv_heal *heal, const dkv_moment *at, uint16_t peer, const heal_peer *from,
                         bool is_lost) {
    heal_peer *p = &heal->peers[peer];
    p->held = from->held && p->n_shared > 0 && !is_lost;
    if (from->held && !p->held) dkv_peers_release(heal->replica->options.peers, at, peer);
    p->keeps_link = from->keeps_link && heal->map->move != DKV_MOVE_NONE;
    p->asked_ns = from->asked_ns;
    p->sender_due_ns = from->sender_due_ns;
    p->yield_upto_ns = from->yield_upto_ns;
    p->round = from->round;
    p->round_ns = from->round_ns;
    if (from->n_shared) p->round_due_ns = from->round_due_ns;
    for (size_t i = 0; i < from->hints.cap; i++) {
        if (from->hints.slots[i].value) dkv_heal_add_hint(heal, peer, from->hints.slots[i].key);
    }
}

void dkv_heal_inherit(dkv_heal *heal, const dkv_moment *at, dkv_heal *from) {
    dkv_heal_stop(from); /* what its repairs have not done becomes dirty */
    memset(heal->lags, 0, heal->shares->n * sizeof *heal->lags); /* this is no start */
    heal->n_behind = 0;
    heal->relayed_ns = from->relayed_ns;
    for (uint32_t i = 0; i < heal->shares->n; i++) inherit_share(heal, at, i, from);
    DKV_EACH_MEMBER(i, heal->map) heal->peers[i].round_due_ns = INT64_MAX; /* not soon */
    DKV_EACH_MEMBER(i, from->map) {
        bool is_lost = from->map->members[i].lost || heal->map->members[i].lost;
        if (heal->map->members[i].id) inherit_peer(heal, at, i, &from->peers[i], is_lost);
    }
    heal->replacement_noted = from->replacement_noted;
    heal->was_full = from->was_full;
    heal->fetched = from->fetched;
    heal->sent = from->sent;
    heal->renewed = from->renewed;
    heal->peer_served_ns = from->peer_served_ns;
    heal->budget = from->budget;
    heal->window_end_ns = from->window_end_ns;
}

/* ---- the end of earlier requests ---- */

static bool has_new_replica(const dkv_heal *heal, const dkv_share *share) {
    for (unsigned k = share->n_former; k < share->n; k++) {
        if (!heal->map->members[share->list[k]].lost) return true;
    }
    return false;
}

/* Whether the change waits until this node has compared the share with the replica at `place`.
 *
 * While it fills, a new replica compares the share with all former ones. Before these forget it,
 * the new ones compare it once more with those that leave, because a write that ended halfway may
 * have reached no other node. If there is no new replica, those that leave do it. */
static bool awaits(const dkv_heal *heal, uint32_t i, unsigned place) {
    const dkv_share *share = &heal->shares->all[i];
    const dkv_trust *trust = heal->replica->options.trust;
    uint16_t peer = share->list[place];
    if (!dkv_heal_is_other(heal, peer) || heal->map->members[peer].lost) return false;
    if (heal->map->move == DKV_MOVE_FILLS) return share->joins && dkv_trust_needs(trust, i, place);
    bool peer_leaves = share->leave >> place & 1;
    if (share->joins) return peer_leaves;
    int own_place = dkv_share_place(heal->shares, i, heal->replica->options.placement->self);
    return (share->leave >> own_place & 1) && !has_new_replica(heal, share) && !peer_leaves;
}

void dkv_heal_settle(dkv_heal *heal, const dkv_moment *at) {
    const dkv_cluster_map *map = heal->map;
    if (heal->has_settled) return;
    heal->has_settled = true;
    bool recovers = map->former && map->former->epoch >> 32 < map->epoch >> 32;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        for (unsigned k = 0; k < heal->shares->all[i].n; k++) {
            if (!awaits(heal, i, k)) continue;
            heal_peer *p = &heal->peers[heal->shares->all[i].list[k]];
            if (p->repair) dkv_repair_recheck(p->repair, i);
            dkv_heal_mark_dirty(heal, heal->shares->all[i].list[k], i);
            p->awaited = p->keeps_link = true;
            if (DKV_PLANTED(JOIN_TOO_EARLY)) break;
        }
        /* If all former replicas are lost, nothing can be compared. The same holds for a share
         * without copies: with a recovery, an operator accepts what this node has lost. */
        if (heal->shares->all[i].joins || recovers) dkv_heal_regain(heal, at, i);
    }
}

bool dkv_heal_has_compared(const dkv_heal *heal) {
    if (!heal->has_settled) return false;
    DKV_EACH_MEMBER(m, heal->map) {
        if (heal->peers[m].awaited) return false;
    }
    return true;
}
