/* What may differ between this node and its peers, see heal.h.
 *
 * A replica does not rely on a relay, which has no record from which it could deliver hints, and
 * may die, lose a link or give up. So the replica soon compares the shares in which it has received
 * records from a relay, which takes a few digests. It does the same if it has no link of its own to
 * the coordinator, because it would not notice its death. If it has just closed an unused link, it
 * compares in the regular round.
 *
 * A node that finds a difference in a share also compares this share with the other replicas: a
 * coordinator with a full disk leaves hints that it cannot deliver itself. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "heal/internal.h"
#include "store/pages.h"

/* ---- hints and dirty shares ---- */

/* For a planted bug: whether a new replica does not compare its records with this former one. It
 * does so only with the first one that is not lost. */
static bool is_left_out(const dkv_heal *heal, uint16_t peer, uint32_t share) {
    const dkv_share *with = &heal->shares->all[share];
    if (heal->map->move != DKV_MOVE_FILLS || !with->joins) return false;
    unsigned k = 0;
    for (; k < with->n; k++) {
        uint16_t member = with->list[k];
        if (dkv_heal_is_other(heal, member) && !heal->map->members[member].lost) break;
    }
    return k == with->n || with->list[k] != peer;
}

bool dkv_heal_make_news(dkv_heal *heal, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (!p->news) p->news = calloc(heal->shares->n, sizeof *p->news);
    return p->news != NULL;
}

static void note_news(dkv_heal *heal, uint16_t peer, uint32_t share) {
    heal_peer *p = &heal->peers[peer];
    if (!dkv_heal_make_news(heal, peer)) return;
    p->news[share] = IS_UNTOLD;
    if (!p->has_untold && p->retell_ns) dkv_heal_wake_at(heal, p->tell_ns);
    p->has_untold = true;
}

void dkv_heal_mark_told(dkv_heal *heal, uint16_t peer, uint32_t share) {
    if (DKV_PLANTED(JOIN_TOO_EARLY) && is_left_out(heal, peer, share)) return;
    heal_peer *p = &heal->peers[peer];
    if (!p->dirty) p->dirty = calloc(heal->shares->n, sizeof *p->dirty);
    if (!p->dirty) { /* no memory: a round that starts now covers the share */
        p->round_due_ns = 0;
        dkv_heal_wake_at(heal, 0);
        return;
    }
    bool was_dirty = p->dirty[share] != IS_CLEAN;
    p->dirty[share] = IS_DIRTY;
    /* A share that was left to a new replica may be due now. */
    if (!was_dirty || heal->map->move == DKV_MOVE_FILLS) dkv_heal_wake_at(heal, p->not_before_ns);
    p->n_dirty += !was_dirty;
    heal->n_dirty += !was_dirty;
}

void dkv_heal_mark_dirty(dkv_heal *heal, uint16_t peer, uint32_t share) {
    note_news(heal, peer, share);
    dkv_heal_mark_told(heal, peer, share);
}

void dkv_heal_mark_unsent(dkv_heal *heal, uint16_t peer, uint32_t share) {
    heal_peer *p = &heal->peers[peer];
    bool was_dirty = p->dirty && p->dirty[share] == IS_DIRTY;
    dkv_heal_mark_dirty(heal, peer, share);
    if (!was_dirty && p->dirty) p->dirty[share] = IS_UNSENT;
}

/* Whether this node's record at the token is later than the closed time. */
static bool is_recent(const dkv_heal *heal, uint64_t token) {
    dkv_key_hash hash = {token, 0};
    dkv_store_entry own;
    if (DKV_PLANTED(AWAIT_HOT_HINT)) return false;
    if (DKV_PLANTED(IGNORE_OLD_HINT)) return true;
    return !dkv_store_next(heal->replica->options.store, hash, &hash, &own) &&
           hash.token == token && own.version.hlc > heal->replica->options.trust->closed;
}

void dkv_heal_add_hint(dkv_heal *heal, uint16_t peer, uint64_t token) {
    heal_peer *p = &heal->peers[peer];
    int64_t share = dkv_shares_find(heal->shares, token);
    if (share < 0 || dkv_share_place(heal->shares, (uint32_t)share, peer) < 0) return;
    note_news(heal, peer, (uint32_t)share);
    if (p->dirty && p->dirty[share]) return;
    if (dkv_map_get(&p->hints, token)) return;
    if (heal->n_hints >= heal->hints_max || dkv_map_set(&p->hints, token, p)) {
        if (!DKV_PLANTED(FORGET_HINT)) dkv_heal_mark_dirty(heal, peer, (uint32_t)share);
        return;
    }
    heal->n_hints++;
    if (!p->has_old_hints) p->has_old_hints = !is_recent(heal, token);
    dkv_heal_wake_at(heal, p->not_before_ns);
}

void dkv_heal_share_changed(dkv_heal *heal, uint16_t peer, uint32_t share) {
    const dkv_share *with = &heal->shares->all[share];
    for (unsigned k = 0; k < with->n; k++) {
        uint16_t member = with->list[k];
        if (dkv_heal_is_other(heal, member) && member != peer)
            dkv_heal_mark_dirty(heal, member, share);
    }
}

void dkv_heal_compare_later(dkv_heal *heal, const dkv_moment *at, uint32_t share, uint32_t ms) {
    int64_t due_ns = at->now_ns + dkv_ns_of_ms(ms);
    heal->relayed[share] = 1;
    if (heal->relayed_ns && heal->relayed_ns <= due_ns) return;
    heal->relayed_ns = due_ns;
    dkv_heal_wake_at(heal, due_ns);
}

/* Invariant 6. */
void dkv_heal_note_read(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint64_t token,
                        dkv_hlc newest) {
    bool is_fresh = dkv_hlc_ms(newest) + DKV_HEAL_FRESH_MS > at->wall_ms &&
                    newest > heal->replica->options.trust->closed;
    int64_t share =
        is_fresh && !DKV_PLANTED(HINT_FRESH) ? dkv_shares_find(heal->shares, token) : -1;
    if (share < 0) {
        dkv_heal_add_hint(heal, peer, token);
    } else if (!DKV_PLANTED(NEVER_COMPARE_FRESH)) {
        dkv_heal_compare_later(heal, at, (uint32_t)share, DKV_HEAL_REST_MS);
    }
}

bool dkv_heal_mark_sender(dkv_heal *heal, uint16_t peer, uint32_t share) {
    if (dkv_heal_has_sent(heal, peer, share)) return true;
    if (dkv_share_place(heal->shares, share, peer) < 0) return false;
    heal_peer *p = &heal->peers[peer];
    if (!p->sent) p->sent = calloc(heal->shares->n, sizeof *p->sent);
    if (p->sent) p->sent[share] = true;
    return p->sent != NULL;
}

void dkv_heal_note_sender(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint64_t token) {
    int64_t share = dkv_shares_find(heal->shares, token);
    if (share < 0) return;
    bool is_marked = dkv_heal_mark_sender(heal, peer, (uint32_t)share);
    /* Without an own link, this node would not notice that the peer dies. */
    if (is_marked && dkv_peers_reach(heal->replica->options.peers, peer) == DKV_REACH_UP) {
        heal->peers[peer].sender_due_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_RELAYED_MS);
        dkv_heal_wake_at(heal, heal->peers[peer].sender_due_ns);
    } else {
        dkv_heal_compare_later(heal, at, (uint32_t)share, DKV_HEAL_RELAYED_MS);
    }
}

/* ---- the peer's own repair ---- */

bool dkv_heal_peer_repairs(const dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    const heal_peer *p = &heal->peers[peer];
    return p->asked_ns != 0 && at->now_ns < p->asked_ns + dkv_ns_of_ms(DKV_HEAL_YIELD_MS);
}

bool dkv_heal_yields(const dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    return dkv_heal_peer_repairs(heal, at, peer) && at->now_ns < heal->peers[peer].yield_upto_ns;
}

bool dkv_heal_waits(const dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    return dkv_heal_yields(heal, at, peer) && dkv_trust_in_sync(heal->replica->options.trust) &&
           !heal->peers[peer].awaited && !dkv_heal_lags_behind(heal, peer);
}

bool dkv_heal_is_due(const dkv_heal *heal, uint16_t peer, uint32_t share) {
    const uint8_t *dirty = heal->peers[peer].dirty;
    if (!dirty || dirty[share] == IS_CLEAN) return false;
    const dkv_share *with = &heal->shares->all[share];
    if (heal->map->move != DKV_MOVE_FILLS) return true;
    const dkv_trust *trust = heal->replica->options.trust;
    int place = dkv_share_place(heal->shares, share, peer);
    if (place < with->n_former) return true;
    if (!with->joins) return trust->states[share] != DKV_SHARE_IN_SYNC;
    return dkv_trust_needs(trust, share, (unsigned)place) || DKV_PLANTED(PUSH_INTO_MARGIN);
}

void dkv_heal_peer_asked(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    bool begins = !dkv_heal_peer_repairs(heal, at, peer);
    if (begins) p->yield_upto_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_YIELD_MAX_MS);
    p->asked_ns = at->now_ns;
}

/* ---- shares that were compared ---- */

/* A new replica may still miss what other nodes write under the map before. */
static bool is_too_early(const dkv_heal *heal, uint32_t share) {
    return heal->map->move == DKV_MOVE_FILLS && heal->shares->all[share].joins &&
           !heal->has_settled;
}

void dkv_heal_doubt(dkv_heal *heal, uint64_t token) {
    int64_t share = dkv_shares_find(heal->shares, token);
    if (share < 0) return;
    heal->doubted[share] = heal->has_doubts = true;
    dkv_heal_wake_at(heal, 0);
}

void dkv_heal_regain(dkv_heal *heal, const dkv_moment *at, uint32_t share) {
    dkv_trust *trust = heal->replica->options.trust;
    if (trust->states[share] == DKV_SHARE_IN_SYNC || is_too_early(heal, share)) return;
    if (heal->doubted[share]) return;
    if (!dkv_trust_can_regain(trust, share, heal->compared[share])) return;
    bool has_holes = dkv_store_anchors(heal->replica->options.store)->n_holes > 0;
    if (has_holes && !DKV_PLANTED(SYNC_WITH_HOLE)) {
        heal->compared[share] |= DKV_HEAL_AWAITS_PAGES;
        return;
    }
    dkv_trust_regained(trust, share);
    if (dkv_trust_in_sync(trust)) {
        dkv_notice_log(at, DKV_LOG_INFO, "in_sync",
                       "this store was compared with all other replicas: it is in sync");
    }
}

void dkv_heal_holes_mended(dkv_heal *heal, const dkv_moment *at) {
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (!(heal->compared[i] & DKV_HEAL_AWAITS_PAGES)) continue;
        heal->compared[i] ^= DKV_HEAL_AWAITS_PAGES;
        dkv_heal_regain(heal, at, i);
    }
}

void dkv_heal_share_compared(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint32_t share) {
    dkv_trust *trust = heal->replica->options.trust;
    if (trust->states[share] == DKV_SHARE_IN_SYNC) return;
    if (is_too_early(heal, share)) return;
    heal->compared[share] |= (uint16_t)(1u << dkv_share_place(heal->shares, share, peer));
    if (DKV_PLANTED(JOIN_TOO_EARLY) && heal->shares->all[share].joins) {
        heal->compared[share] = (uint16_t)((1u << heal->shares->all[share].n) - 1);
    }
    dkv_heal_regain(heal, at, share);
}

void dkv_heal_declared_lost(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    dkv_heal_check_lags(heal);
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        bool concerns = dkv_share_place(heal->shares, i, peer) >= 0;
        if (concerns && heal->replica->options.trust->states[i] != DKV_SHARE_IN_SYNC) {
            dkv_heal_regain(heal, at, i);
        }
    }
}

/* ---- giving way to clients ---- */

bool dkv_heal_gives_way(const dkv_heal *heal, const dkv_moment *at) {
    bool peer_serves = heal->peer_served_ns &&
                       at->now_ns < heal->peer_served_ns + dkv_ns_of_ms(DKV_HEAL_SERVES_MS);
    peer_serves |= at->now_ns < heal->replica->speed.told_until_ns;
    return peer_serves || dkv_replica_serves(heal->replica, at);
}

/* Records go in groups, because one at a time would cost several times as much CPU time. */
bool dkv_heal_has_budget(dkv_heal *heal, const dkv_moment *at) {
    if (at->now_ns >= heal->window_end_ns) {
        /* Timers are late, so a short time since the end of the last window counts too. */
        uint64_t late_us = (uint64_t)(at->now_ns - heal->window_end_ns) / 1000;
        uint64_t us =
            DKV_HEAL_WINDOW_MS * 1000 + (late_us < DKV_HEAL_WINDOW_MS * 1000 ? late_us : 0);
        if (heal->budget > 0) heal->budget = 0;
        uint64_t bytes_per_s = dkv_replica_repair_speed(heal->replica, at->now_ns);
        heal->budget += (int64_t)(bytes_per_s * us / 1000000);
        heal->window_end_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_WINDOW_MS);
    }
    return heal->budget > 0;
}

/* ---- space ---- */

bool dkv_heal_is_full(const dkv_heal *heal) {
    const dkv_store *store = heal->replica->options.store;
    return dkv_store_admits(store, DKV_KIND_VALUE, 0) == DKV_ERR_NO_SPACE;
}

bool dkv_heal_has_room(const dkv_heal *heal) {
    return !dkv_heal_is_full(heal) &&
           dkv_store_has_reserve(heal->replica->options.store, DKV_RESERVE_REPAIR);
}
