/* Creates a repair, and counts its open work by share; see repair.h. */
#include "heal/repair.h"

#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"

/* ---- open work by share ---- */

static void add_open(repair *rep, uint32_t share) {
    if (rep->open[share]++ == 0) rep->open_shares++;
}

void dkv_repair_fail_share(repair *rep, uint32_t share) {
    rep->marks[share] |= MARK_FAILED;
    rep->failed = true;
}

/* Lets other repairs transfer records of the share. */
static void release_claim(repair *rep, uint32_t share) {
    if (rep->heal->claims[share] == rep->peer + 1u) rep->heal->claims[share] = 0;
}

static void push_share(repair *rep, uint32_t share);

/* A full peer must fetch what it has room for itself, so it must hear that it lacks records. */
static void note_unsent(repair *rep, const dkv_moment *at, uint32_t share) {
    dkv_peers *peers = replica_of(rep)->options.peers;
    dkv_heal_mark_unsent(rep->heal, rep->peer, share);
    int err = dkv_peers_write_err(peers, rep->peer);
    if (!dkv_err_is_full(err)) return;
    if (!dkv_has(dkv_peers_feature_level(peers), DKV_FEATURE_CATCHING_UP)) return;
    uint64_t token = rep->heal->shares->all[share].last;
    dkv_message message = {.kind = DKV_MSG_MISSED, .missed = {rep->peer, 1, &token}};
    dkv_peers_tell(peers, at, rep->peer, &message);
}

/* Invariant 2 of heal.h. */
static bool awaits_disk(const repair *rep, uint32_t share) {
    return trust_of(rep)->states[share] != DKV_SHARE_IN_SYNC &&
           dkv_store_has_unwritten(replica_of(rep)->options.store) && !DKV_PLANTED(FILL_UNWRITTEN);
}

void dkv_repair_remove_open(repair *rep, const dkv_moment *at, uint32_t share) {
    assert(rep->open[share] > 0);
    if (--rep->open[share] > 0) return;
    rep->open_shares--;
    release_claim(rep, share);
    if (awaits_disk(rep, share)) dkv_repair_fail_share(rep, share);
    uint8_t marks = rep->marks[share];
    rep->marks[share] = 0;
    if (marks & MARK_CHANGED) dkv_heal_share_changed(rep->heal, rep->peer, share);
    if ((marks & (MARK_WHOLE | MARK_FAILED | MARK_LACKS | MARK_AGAIN)) == MARK_WHOLE) {
        dkv_heal_catch_up(rep->heal, rep->peer, share);
    }
    if (marks & (MARK_FAILED | MARK_RECHECK)) {
        dkv_heal_mark_dirty(rep->heal, rep->peer, share);
        return;
    }
    if (marks & MARK_AGAIN) {
        push_share(rep, share);
        return;
    }
    if (marks & MARK_UNSENT) note_unsent(rep, at, share);
    if ((marks & MARK_WHOLE) && !(marks & MARK_LACKS)) {
        dkv_heal_share_compared(rep->heal, at, rep->peer, share);
    }
}

void dkv_repair_push_range(repair *rep, range r) {
    range *stack = dkv_grow(rep->stack, rep->stack_len, &rep->stack_cap, sizeof *stack);
    if (!stack) {
        dkv_repair_fail_share(rep, r.share);
        return;
    }
    rep->stack = stack;
    rep->stack[rep->stack_len++] = r;
    add_open(rep, r.share);
}

static void push_share(repair *rep, uint32_t share) {
    const dkv_share *whole = &rep->heal->shares->all[share];
    rep->marks[share] |= MARK_WHOLE;
    dkv_repair_push_range(rep, (range){{whole->first, 0}, whole->last, share, SUM_WHOLE});
}

void dkv_repair_push_transfer(repair *rep, transfer t) {
    if (DKV_PLANTED(SKIP_TOMBSTONE) && t.is_new && !t.is_value && dkv_trust_in_sync(trust_of(rep)))
        return;
    transfer *transfers =
        dkv_grow(rep->transfers, rep->transfers_len, &rep->transfers_cap, sizeof *transfers);
    if (!transfers) {
        dkv_repair_fail_share(rep, t.share);
        return;
    }
    rep->transfers = transfers;
    rep->transfers[rep->transfers_len++] = t;
    add_open(rep, t.share);
}

/* ---- creation ---- */

static void take_hints(repair *rep) {
    heal_peer *peer = &rep->heal->peers[rep->peer];
    for (size_t i = 0; i < peer->hints.cap; i++) {
        if (!peer->hints.slots[i].value) continue;
        uint64_t token = peer->hints.slots[i].key;
        int64_t share = dkv_shares_find(rep->heal->shares, token);
        if (share < 0 || (rep->marks[share] & MARK_WHOLE)) continue; /* covered anyway */
        dkv_repair_push_range(rep, (range){{token, 0}, token, (uint32_t)share, LIST});
    }
    rep->heal->n_hints -= (uint32_t)peer->hints.len;
    dkv_map_free(&peer->hints);
    peer->has_old_hints = false;
}

static void take_dirty(repair *rep) {
    heal_peer *peer = &rep->heal->peers[rep->peer];
    for (uint32_t i = rep->heal->shares->n; i-- > 0 && peer->n_dirty > 0;) {
        if (!dkv_heal_is_due(rep->heal, rep->peer, i)) continue;
        peer->dirty[i] = 0;
        peer->n_dirty--;
        rep->heal->n_dirty--;
        push_share(rep, i);
    }
}

int dkv_repair_new(dkv_heal *heal, const dkv_moment *at, uint16_t peer, const dkv_task_kind *kind,
                   repair **out) {
    repair *rep = calloc(1, sizeof *rep);
    if (!rep) return DKV_ERR_NO_MEMORY;
    rep->heal = heal;
    rep->kind = kind;
    rep->peer = peer;
    rep->heard_ns = at->now_ns;
    rep->open = calloc(heal->shares->n, sizeof *rep->open);
    rep->marks = calloc(heal->shares->n, sizeof *rep->marks);
    if (!rep->open || !rep->marks) {
        free(rep->open);
        free(rep->marks);
        free(rep);
        return DKV_ERR_NO_MEMORY;
    }
    if (!dkv_heal_waits(heal, at, peer)) take_dirty(rep);
    rep->is_recent = !rep->open_shares && !heal->peers[peer].has_old_hints;
    take_hints(rep);
    *out = rep;
    return DKV_OK;
}

work *dkv_repair_work_new(repair *rep, size_t n_ranges) {
    work *w = calloc(1, sizeof *w + n_ranges * sizeof(range));
    if (!w) return NULL;
    if (dkv_replica_task_add(replica_of(rep), &w->task, rep->kind)) {
        free(w);
        return NULL;
    }
    w->repair = rep;
    w->next = rep->works;
    w->link = &rep->works;
    if (w->next) w->next->link = &w->next;
    rep->works = w;
    return w;
}

void dkv_repair_work_del(work *w) {
    dkv_replica_task_remove(replica_of(w->repair), &w->task);
    *w->link = w->next;
    if (w->next) w->next->link = w->link;
    free(w);
}

void dkv_repair_del(repair *rep) {
    if (!rep) return;
    while (rep->works) dkv_repair_work_del(rep->works);
    for (uint32_t i = 0; i < rep->heal->shares->n; i++) {
        release_claim(rep, i);
        if (rep->marks[i] & MARK_CHANGED) dkv_heal_share_changed(rep->heal, rep->peer, i);
        /* Without memory, a share may have failed before any of its work was counted. */
        bool is_undone = rep->open[i] || (rep->marks[i] & MARK_FAILED);
        if (is_undone) dkv_heal_mark_dirty(rep->heal, rep->peer, i);
    }
    free(rep->stack);
    free(rep->transfers);
    free(rep->open);
    free(rep->marks);
    free(rep);
}

static int64_t stall_ns(const repair *rep) {
    return rep->heard_ns + dkv_ns_of_ms(DKV_HEAL_STALL_MS);
}

int64_t dkv_repair_due_ns(const repair *rep) {
    return rep->resume_ns ? rep->resume_ns : stall_ns(rep);
}

bool dkv_repair_stalled(const repair *rep, const dkv_moment *at) {
    return at->now_ns >= stall_ns(rep);
}

bool dkv_repair_ended(const repair *rep, bool *failed) {
    *failed = rep->failed;
    return rep->open_shares == 0;
}

bool dkv_repair_is_recent(const repair *rep) {
    return rep->is_recent;
}

void dkv_repair_recheck(repair *rep, uint32_t share) {
    if (rep->open[share]) rep->marks[share] |= MARK_AGAIN;
    rep->is_recent = false;
}

uint16_t dkv_repair_task_peer(const task *t) {
    return ((const work *)t)->repair->peer;
}

uint32_t dkv_repair_open_shares(const repair *rep) {
    return rep->open_shares;
}

/* ---- the peer ---- */

bool dkv_repair_drops(const repair *rep, uint16_t member, uint32_t share) {
    const dkv_heal *heal = rep->heal;
    int place = dkv_share_place(heal->shares, share, member);
    return heal->map->move == DKV_MOVE_LEAVES && place >= 0 &&
           (heal->shares->all[share].leave >> place & 1);
}

void dkv_repair_send_to_peer(repair *rep, const dkv_moment *at, const dkv_message *message) {
    dkv_peers_send(replica_of(rep)->options.peers, at, rep->peer, message);
}

void dkv_repair_note_serves(repair *rep, const dkv_moment *at, bool serves) {
    rep->peer_serves = serves;
    if (serves) rep->heal->peer_served_ns = at->now_ns;
}
