/* Heals a peer that this node cannot reach, over any other link that exists.
 *
 * A repair runs on a link that this node has opened. If that fails, the peer need not be dead: one
 * link may be broken, or may open in one direction only. So this node names the shares in which the
 * peer may have missed something, in the message MISSED:
 *
 * - to the other replicas of these shares, which compare them with the peer;
 * - to the peer itself, if it has opened a link. Then it compares the shares with this node. That
 *   alone is not enough: a broken link can look open for long.
 *
 * Rules:
 * 1. MISSED only makes shares dirty, and has no reply. This node keeps its hints and dirty shares
 *    until it has compared them itself. So a lost message can only delay healing.
 * 2. A share is named within DKV_HEAL_TELL_MS after it has changed. While the peer is DOWN, it is
 *    named again every DKV_HEAL_RETELL_MS, because a link may have broken or opened meanwhile. No
 *    link is opened for that, so an idle cluster with a dead node has none.
 * 3. Receiving MISSED is no change. So nodes that all miss a dead peer do not keep each other busy.
 *    But a record that comes in a repair is one, and so travels on over several links.
 * 4. MISSED needs feature level 2.
 *
 * A repair also sends MISSED to a peer that lacks records and has no room (repair.c). */
#include <string.h>

#include "base/plant.h"
#include "heal/internal.h"

/* One pass through the shares for a peer that is DOWN. */
typedef struct telling {
    uint16_t peer;
    bool has_news; /* one of the shares is IS_UNTOLD, which is worth opening links */
    uint32_t n;
    uint32_t shares[DKV_MISSED_MAX];
} telling;

static dkv_peers *peers_of(const dkv_heal *heal) {
    return heal->replica->options.peers;
}

/* Names those of the shares that member `to` holds. Returns false if there is no link to it. */
static bool send_missed(dkv_heal *heal, const dkv_moment *at, const telling *t, uint16_t to) {
    uint64_t tokens[DKV_MISSED_MAX];
    dkv_message message = {.kind = DKV_MSG_MISSED, .missed = {t->peer, 0, tokens}};
    for (uint32_t i = 0; i < t->n; i++) {
        if (dkv_share_place(heal->shares, t->shares[i], to) < 0) continue;
        tokens[message.missed.n++] = heal->shares->all[t->shares[i]].last;
    }
    return dkv_peers_tell(peers_of(heal), at, to, &message);
}

/* Returns false if a link is still being opened. */
static bool tell_others(dkv_heal *heal, const dkv_moment *at, const telling *t) {
    uint8_t is_done[DKV_NUMBERS_MAX / 8 + 1] = {0}; /* a bit for each member */
    bool is_complete = true;
    for (uint32_t i = 0; i < t->n && !DKV_PLANTED(TELL_NO_OTHERS); i++) {
        const dkv_share *share = &heal->shares->all[t->shares[i]];
        for (unsigned k = 0; k < share->n; k++) {
            uint16_t to = share->list[k];
            if (to == t->peer || !dkv_heal_is_other(heal, to)) continue;
            if (is_done[to / 8] >> to % 8 & 1) continue;
            is_done[to / 8] |= (uint8_t)(1u << to % 8);
            if (send_missed(heal, at, t, to) || !t->has_news) continue;
            is_complete &= dkv_peers_want(peers_of(heal), at, to) == DKV_REACH_DOWN;
        }
    }
    return is_complete;
}

/* Sends the shares that were gathered. Those that must wait for a link stay untold. */
static void flush(dkv_heal *heal, const dkv_moment *at, telling *t) {
    heal_peer *p = &heal->peers[t->peer];
    if (!t->n) return;
    send_missed(heal, at, t, t->peer);
    bool is_told = tell_others(heal, at, t);
    for (uint32_t i = 0; i < t->n; i++) p->news[t->shares[i]] = is_told ? IS_TOLD : IS_UNTOLD;
    p->has_untold |= !is_told;
    t->n = 0;
    t->has_news = false;
}

static void tell(dkv_heal *heal, const dkv_moment *at, uint16_t peer, bool all) {
    heal_peer *p = &heal->peers[peer];
    telling t = {.peer = peer};
    p->has_untold = false;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        bool may_differ = p->news[i] != IS_NO_NEWS || dkv_heal_is_due(heal, peer, i);
        if (all ? may_differ : p->news[i] == IS_UNTOLD) t.shares[t.n++] = i;
        t.has_news |= p->news[i] == IS_UNTOLD;
        if (t.n == DKV_MISSED_MAX) flush(heal, at, &t);
    }
    flush(heal, at, &t);
}

void dkv_missed_tell(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (heal->map->members[peer].lost || !dkv_heal_make_news(heal, peer)) return;
    if (!dkv_has(dkv_peers_feature_level(peers_of(heal)), DKV_FEATURE_CATCHING_UP) &&
        !DKV_PLANTED(TELL_ANY_BUILD))
        return;
    if (!p->retell_ns) { /* most peers are back in a moment */
        p->retell_ns = p->tell_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_TELL_MS);
    }
    bool all = at->now_ns >= p->retell_ns;
    if (all || (p->has_untold && at->now_ns >= p->tell_ns)) {
        tell(heal, at, peer, all);
        p->tell_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_TELL_MS);
        if (all) p->retell_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_RETELL_MS);
    }
    dkv_heal_wake_at(heal, p->retell_ns);
    if (p->has_untold) dkv_heal_wake_at(heal, p->tell_ns);
}

void dkv_missed_forget(dkv_heal *heal, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (p->news) memset(p->news, IS_NO_NEWS, heal->shares->n);
    p->has_untold = false;
    p->retell_ns = 0;
}

void dkv_heal_missed(dkv_heal *heal, uint16_t sender, const dkv_missed *missed) {
    uint16_t peer = dkv_heal_is_other(heal, missed->member) ? missed->member : sender;
    if (peer == sender && DKV_PLANTED(IGNORE_OWN_MISSED)) return;
    for (uint32_t i = 0; i < missed->n; i++) {
        int64_t share = dkv_shares_find(heal->shares, missed->tokens[i]);
        if (share < 0 || dkv_share_place(heal->shares, (uint32_t)share, peer) < 0) continue;
        if (!heal->map->members[peer].lost) dkv_heal_mark_told(heal, peer, (uint32_t)share);
    }
}
