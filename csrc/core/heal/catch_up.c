/* Whether this node has caught up with the writes that it missed while it was away.
 *
 * A store that is in sync (member/trust.h) has lost nothing that it confirmed. It may still have
 * missed writes at QUORUM and ONE. Rules:
 * 1. A share is *behind* after a start, after it has lost records, and after this node was cut off
 *    from all others while N is 3 or more. A share that this node is only joining is not: no read
 *    asks for it yet.
 * 2. It has caught up when it has been compared since then with every other replica that is not
 *    DOWN, and with at least one. Replicas that were declared lost do not count.
 * 3. A read at level ONE does not end with a value from a share that is behind, but asks the other
 *    replicas too (coordinator/read/read.c). The same holds for all shares while repairs are
 *    bringing records, and while this node lags (dkv_peers_lags): it was paused, or a write was
 *    confirmed without it. And it holds for a token while a newer root waits for its pages
 *    (arrivals.h).
 * 4. If fewer than two other replicas of a share that is behind are in sync and not DOWN, repairs
 *    do not give way to clients: the keys have no complete copy to spare.
 * 5. A full store misses the writes that the others take, and no repair can help. With a full disk,
 *    all shares count as behind for rule 3, also for DKV_LAGS_MS afterwards. A full index lacks
 *    only new keys, for which gets ask the others anyway.
 * 6. A node is *outrun* for DKV_LAGS_MS after a peer has stopped waiting for it
 *    (coordinator/lease/leases.h). That counts for rule 3, and for listings with `if_current`.
 * 7. A share is *outvoted* while the replicas that are DOWN are a majority: they may be alive, and
 *    confirm writes without this node. That counts like rule 6, but the node stays ready.
 * 8. Gets that a node answers alone need no links, so it would never find that out. It therefore
 *    observes the other replicas of a sample of these keys (dkv_peers_observe).
 * 9. If it has many co-replicas and is busy (member/busy.h), it then observes no further ones for a
 *    while. This *pause* needs a few *witnesses*: observed peers, which it keeps pinging. It does
 *    not apply while any observed peer is silent, because that may be a partition. */
#include "base/err.h"
#include "base/plant.h"
#include "heal/internal.h"
#include "member/busy.h"
#include "member/stalls.h"
#include "store/pages.h"

#define SAMPLE_MS 10u      /* rule 8 */
#define FEW_COREPLICAS 20u /* rule 9 */
#define WITNESSES 4u       /* rule 9 */
#define PAUSE_MS 10000u    /* rule 9 */

static bool counts(const dkv_heal *heal, const dkv_share *share, unsigned place) {
    uint16_t member = share->list[place];
    return place < share->n_former && dkv_heal_is_other(heal, member) &&
           !heal->map->members[member].lost && !heal->replica->options.trust->lost_ms[member];
}

static bool is_down(const dkv_heal *heal, uint16_t member) {
    return dkv_peers_reach(heal->replica->options.peers, member) == DKV_REACH_DOWN;
}

/* Applies rule 2. */
static void check_share(dkv_heal *heal, uint32_t i) {
    const dkv_share *share = &heal->shares->all[i];
    dkv_lag *lag = &heal->lags[i];
    if (!lag->is_behind) return;
    for (unsigned k = 0; k < share->n; k++) {
        if (!counts(heal, share, k) || lag->compared >> k & 1) continue;
        if (!lag->compared || !is_down(heal, share->list[k])) return;
    }
    lag->is_behind = false;
    heal->n_behind--;
    heal->is_urgent &= heal->n_behind > 0;
}

void dkv_heal_fall_behind(dkv_heal *heal, uint32_t share) {
    if (heal->shares->all[share].joins) return;
    heal->n_behind += !heal->lags[share].is_behind;
    heal->lags[share] = (dkv_lag){.is_behind = true, .unpulled = heal->lags[share].unpulled};
    check_share(heal, share);
}

void dkv_heal_catch_up(dkv_heal *heal, uint16_t peer, uint32_t share) {
    unsigned place = 1u << dkv_share_place(heal->shares, share, peer);
    heal->lags[share].compared |= (uint16_t)place;
    heal->lags[share].unpulled &= (uint16_t)~place;
    check_share(heal, share);
}

bool dkv_heal_lags_behind(const dkv_heal *heal, uint16_t peer) {
    for (uint32_t i = 0; (heal->n_behind || heal->has_pull) && i < heal->shares->n; i++) {
        const dkv_lag *lag = &heal->lags[i];
        unsigned awaited = lag->unpulled | (lag->is_behind ? ~(unsigned)lag->compared : 0);
        int place = awaited ? dkv_share_place(heal->shares, i, peer) : -1;
        if (place >= 0 && awaited >> place & 1) return true;
    }
    return false;
}

static bool has_spare_copy(const dkv_heal *heal, const dkv_share *share) {
    unsigned complete = 0;
    for (unsigned k = 0; k < share->n; k++) {
        uint16_t member = share->list[k];
        complete += counts(heal, share, k) && !is_down(heal, member) &&
                    !dkv_peers_lacks_records(heal->replica->options.peers, member);
    }
    return complete >= 2;
}

void dkv_heal_check_lags(dkv_heal *heal) {
    heal->is_urgent = false;
    for (uint32_t i = 0; heal->n_behind && i < heal->shares->n; i++) {
        check_share(heal, i);
        if (heal->lags[i].is_behind && !has_spare_copy(heal, &heal->shares->all[i])) {
            heal->is_urgent = true;
        }
    }
}

void dkv_heal_note_repaired(dkv_heal *heal, const dkv_moment *at, uint64_t token) {
    int64_t share = dkv_shares_find(heal->shares, token);
    if (share < 0 || heal->shares->all[share].joins) return;
    heal->repaired_until_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_YIELD_MS);
}

/* Rule 5. Returns why the store refuses values that a majority may take without it, or 0. */
static int misses_writes(const dkv_heal *heal) {
    if (heal->map->replication < 3 || DKV_PLANTED(READ_WHILE_FULL)) return DKV_OK;
    return dkv_replica_write_err(heal->replica);
}

void dkv_heal_note_room(dkv_heal *heal, const dkv_moment *at) {
    if (misses_writes(heal) != DKV_ERR_NO_SPACE) return;
    heal->full_until_ns = at->now_ns + dkv_ns_of_ms(DKV_LAGS_MS);
}

void dkv_heal_note_outrun(dkv_heal *heal, const dkv_moment *at) {
    if (!DKV_PLANTED(OUTRUN_UNTOLD)) heal->outrun_until_ns = at->now_ns + dkv_ns_of_ms(DKV_LAGS_MS);
}

bool dkv_heal_is_outrun(const dkv_heal *heal, const dkv_moment *at) {
    return at->now_ns < heal->outrun_until_ns;
}

/* Rule 7. */
static bool is_outvoted(const dkv_heal *heal, const dkv_share *share) {
    unsigned down = 0;
    for (unsigned k = 0; k < share->n; k++) {
        down += counts(heal, share, k) && is_down(heal, share->list[k]);
    }
    return !share->joins && down > share->n_former / 2u && !DKV_PLANTED(READ_OUTVOTED);
}

static bool is_outvoted_at(const dkv_heal *heal, uint64_t token) {
    int64_t share = heal->n_down >= 2 ? dkv_shares_find(heal->shares, token) : -1;
    return share >= 0 && is_outvoted(heal, &heal->shares->all[share]);
}

bool dkv_heal_is_outvoted(const dkv_heal *heal) {
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (is_outvoted(heal, &heal->shares->all[i])) return true;
    }
    return false;
}

bool dkv_heal_has_many_coreplicas(const dkv_heal *heal) {
    return heal->n_coreplicas > FEW_COREPLICAS;
}

/* Whether rule 9 applies to this sample. If so, observes the witnesses. */
static bool pauses(dkv_heal *heal, const dkv_moment *at) {
    dkv_peers *peers = heal->replica->options.peers;
    if (!dkv_heal_has_many_coreplicas(heal) || DKV_PLANTED(OBSERVE_WHILE_BUSY)) return false;
    if (at->now_ns >= heal->pause_ends_ns) {
        if (dkv_peers_busy_ns(peers, heal->replica->options.placement->self) > 0)
            heal->pause_ends_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
        return false;
    }
    unsigned witnesses = 0;
    bool has_silent = false;
    DKV_EACH_MEMBER(m, heal->map) {
        heal->peers[m].is_observed &= dkv_peers_reach(peers, m) != DKV_REACH_UNKNOWN;
        if (!heal->peers[m].is_observed) continue;
        if (is_down(heal, m)) {
            has_silent |= !dkv_peers_is_dead(peers, m);
        } else if (witnesses++ < WITNESSES && !DKV_PLANTED(IDLE_WITNESSES)) {
            dkv_peers_observe(peers, at, m);
        }
    }
    return witnesses >= WITNESSES && !has_silent;
}

void dkv_heal_note_get(dkv_heal *heal, const dkv_moment *at, uint64_t token) {
    if (at->now_ns < heal->sample_ns || DKV_PLANTED(READ_UNOBSERVED)) return;
    heal->sample_ns = at->now_ns + dkv_ns_of_ms(SAMPLE_MS);
    heal->n_down = 0;
    DKV_EACH_MEMBER(m, heal->map) heal->n_down += dkv_heal_is_other(heal, m) && is_down(heal, m);
    int64_t i = dkv_shares_find(heal->shares, token);
    if (i < 0 || heal->shares->all[i].n_former < 3) return;
    const dkv_share *share = &heal->shares->all[i];
    bool is_paused = pauses(heal, at);
    for (unsigned k = 0; k < share->n; k++) {
        heal_peer *peer = &heal->peers[share->list[k]];
        if (!counts(heal, share, k) || (is_paused && !peer->is_observed)) continue;
        peer->is_observed = true;
        dkv_peers_observe(heal->replica->options.peers, at, share->list[k]);
    }
}

bool dkv_heal_is_behind(const dkv_heal *heal, const dkv_moment *at, uint64_t token) {
    if (DKV_PLANTED(READ_WHILE_BEHIND)) return false;
    const dkv_replica_options *options = &heal->replica->options;
    if (dkv_heal_is_outrun(heal, at) || is_outvoted_at(heal, token)) return true;
    if (dkv_peers_lags(options->peers, at, options->placement->self)) return true;
    return at->now_ns < heal->repaired_until_ns || dkv_heal_was_away(heal, at, token) ||
           at->now_ns < heal->full_until_ns || misses_writes(heal) == DKV_ERR_NO_SPACE;
}

bool dkv_heal_was_away(const dkv_heal *heal, const dkv_moment *at, uint64_t token) {
    const dkv_replica_options *options = &heal->replica->options;
    const dkv_anchor *anchor = dkv_anchors_find(dkv_store_anchors(options->store), token);
    if (anchor && anchor->walks && !DKV_PLANTED(READ_IN_WALK)) return true;
    if (dkv_peers_lags(options->peers, at, options->placement->self) &&
        !dkv_peers_stalled_unnoticed(options->peers))
        return true;
    int64_t share = heal->n_behind ? dkv_shares_find(heal->shares, token) : -1;
    return share >= 0 && heal->lags[share].is_behind;
}

bool dkv_heal_may_lack_writes(const dkv_heal *heal, const dkv_moment *at) {
    const dkv_replica_options *options = &heal->replica->options;
    if (DKV_PLANTED(LIST_WHILE_BEHIND)) return false;
    return heal->n_behind || dkv_peers_lags(options->peers, at, options->placement->self) ||
           at->now_ns < heal->full_until_ns || dkv_err_is_full(misses_writes(heal));
}

/* While keys move, a member stays ready although it joins further shares. A new one does not. */
bool dkv_heal_has_caught_up(const dkv_heal *heal) {
    const dkv_trust *trust = heal->replica->options.trust;
    bool is_member = false;
    if (DKV_PLANTED(READY_WHEN_IN_SYNC)) return dkv_trust_in_sync(trust);
    if (heal->n_behind) return false;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (heal->shares->all[i].joins) continue;
        if (trust->states[i] != DKV_SHARE_IN_SYNC) return false;
        is_member = true;
    }
    return is_member || dkv_trust_in_sync(trust);
}
