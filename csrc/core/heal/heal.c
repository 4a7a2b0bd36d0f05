#include "heal/heal.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "heal/arrivals.h"
#include "heal/internal.h"
#include "store/pages.h"

/* ---- lost records ---- */

static void share_lost(dkv_heal *heal, uint32_t share) {
    heal->compared[share] = 0;
    dkv_heal_fall_behind(heal, share);
    const dkv_share *with = &heal->shares->all[share];
    for (unsigned k = 0; k < with->n; k++) {
        uint16_t member = with->list[k];
        if (!dkv_heal_is_other(heal, member)) continue;
        if (heal->peers[member].repair) dkv_repair_recheck(heal->peers[member].repair, share);
        dkv_heal_mark_dirty(heal, member, share);
    }
}

void dkv_heal_record_lost(dkv_heal *heal, uint64_t token) {
    int64_t share = dkv_shares_find(heal->shares, token);
    if (share >= 0) share_lost(heal, (uint32_t)share);
}

void dkv_heal_all_lost(dkv_heal *heal) {
    for (uint32_t i = 0; i < heal->shares->n; i++) share_lost(heal, i);
    DKV_EACH_MEMBER(i, heal->map) heal->peers[i].round = true;
}

/* ---- creation ---- */

static void count_shared(dkv_heal *heal) {
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        const dkv_share *share = &heal->shares->all[i];
        for (unsigned k = 0; k < share->n; k++) {
            uint16_t member = share->list[k];
            heal->peers[member].n_shared += dkv_heal_is_other(heal, member);
        }
    }
    DKV_EACH_MEMBER(m, heal->map) heal->n_coreplicas += heal->peers[m].n_shared > 0;
}

/* A node that starts again compares everything, because it has lost its hints and dirty shares. A
 * new store that has lost nothing waits for the first regular round. */
static void set_first_rounds(dkv_heal *heal) {
    const dkv_trust *trust = heal->replica->options.trust;
    bool has_lost = trust->n_in_sync + trust->n_new < heal->shares->n;
    DKV_EACH_MEMBER(i, heal->map) {
        heal->peers[i].round_due_ns = trust->restarted || has_lost ? 0 : INT64_MAX;
    }
    for (uint32_t i = 0; (trust->restarted || has_lost) && i < heal->shares->n; i++) {
        dkv_heal_fall_behind(heal, i);
    }
}

int dkv_heal_new(dkv_replica *replica, uint64_t seed, uint32_t hints_max, dkv_heal **out) {
    dkv_heal *heal = calloc(1, sizeof *heal);
    if (!heal) return DKV_ERR_NO_MEMORY;
    heal->replica = replica;
    heal->map = replica->options.placement->map;
    heal->shares = replica->options.trust->shares;
    heal->rand.state = seed;
    heal->hints_max = hints_max ? hints_max : DKV_HINTS_MAX;
    heal->peers = calloc(heal->map->n_numbers, sizeof *heal->peers);
    heal->compared = calloc(heal->shares->n + 1u, sizeof *heal->compared);
    heal->claims = calloc(heal->shares->n + 1u, sizeof *heal->claims);
    heal->relayed = calloc(heal->shares->n + 1u, sizeof *heal->relayed);
    heal->doubted = calloc(heal->shares->n + 1u, sizeof *heal->doubted);
    heal->lags = calloc(heal->shares->n + 1u, sizeof *heal->lags);
    if (!heal->peers || !heal->compared || !heal->claims || !heal->relayed || !heal->doubted ||
        !heal->lags) {
        dkv_heal_del(heal);
        return DKV_ERR_NO_MEMORY;
    }
    count_shared(heal);
    set_first_rounds(heal);
    *out = heal;
    return DKV_OK;
}

uint64_t dkv_heal_seed(dkv_heal *heal) {
    return dkv_rand_next(&heal->rand);
}

void dkv_heal_del(dkv_heal *heal) {
    if (!heal) return;
    for (uint16_t i = 0; heal->peers && i < heal->map->n_numbers; i++) {
        dkv_repair_del(heal->peers[i].repair); /* this may mark shares as dirty for any peer */
    }
    for (uint16_t i = 0; heal->peers && i < heal->map->n_numbers; i++) {
        dkv_map_free(&heal->peers[i].hints);
        free(heal->peers[i].dirty);
        free(heal->peers[i].sent);
        free(heal->peers[i].news);
    }
    free(heal->peers);
    free(heal->compared);
    free(heal->claims);
    free(heal->relayed);
    free(heal->doubted);
    free(heal->lags);
    free(heal);
}

/* ---- repairs ---- */

static const dkv_task_kind work_kind;

static bool has_work(const dkv_heal *heal, uint16_t peer) {
    const heal_peer *p = &heal->peers[peer];
    for (uint32_t i = 0; p->n_dirty && i < heal->shares->n; i++) {
        if (dkv_heal_is_due(heal, peer, i)) return true;
    }
    return p->hints.len > 0;
}

/* Whether the peer may have records that this node lacks. */
static bool may_lack(const dkv_heal *heal, uint16_t peer) {
    const heal_peer *p = &heal->peers[peer];
    for (uint32_t i = 0; p->n_dirty && i < heal->shares->n; i++) {
        if (p->dirty[i] == IS_DIRTY && dkv_heal_is_due(heal, peer, i)) return true;
    }
    return false;
}

static void end_repair(dkv_heal *heal, const dkv_moment *at, uint16_t peer, bool failed) {
    heal_peer *p = &heal->peers[peer];
    dkv_repair_del(p->repair);
    p->repair = NULL;
    heal->n_repairs--;
    p->not_before_ns = 0;
    if (p->awaited) p->awaited = may_lack(heal, peer);
    if (!failed) {
        p->failures = 0;
        if (p->round && p->n_dirty == 0) { /* otherwise the repair had started before the round */
            p->round_ns = at->now_ns;
            p->round = p->owes_round = false;
        }
    } else {
        uint64_t pause_ms = (uint64_t)DKV_HEAL_RETRY_MS << (p->failures < 5 ? p->failures : 5);
        if (pause_ms > DKV_HEAL_RETRY_MAX_MS) pause_ms = DKV_HEAL_RETRY_MAX_MS;
        p->failures++;
        p->not_before_ns = at->now_ns + dkv_ns_of_ms(pause_ms);
    }
    dkv_heal_wake_at(heal, at->now_ns); /* another repair may start now */
}

/* Lets the repair continue, and ends it if nothing is left. */
static void continue_repair(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    bool failed;
    dkv_repair_pump(p->repair, at);
    if (dkv_repair_ended(p->repair, &failed)) {
        end_repair(heal, at, peer, failed);
    } else {
        dkv_heal_wake_at(heal, dkv_repair_due_ns(p->repair));
    }
}

static void begin(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (dkv_repair_new(heal, at, peer, &work_kind, &p->repair)) {
        p->not_before_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_RETRY_MS);
        return;
    }
    heal->n_repairs++;
    dkv_missed_forget(heal, peer);
    continue_repair(heal, at, peer);
}

static void check_relayed(dkv_heal *heal, const dkv_moment *at) {
    if (!heal->relayed_ns || DKV_PLANTED(TRUST_RELAY)) return;
    if (at->now_ns < heal->relayed_ns) {
        dkv_heal_wake_at(heal, heal->relayed_ns);
        return;
    }
    heal->relayed_ns = 0;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (heal->relayed[i])
            dkv_heal_share_changed(heal, heal->replica->options.placement->self, i);
        heal->relayed[i] = 0;
    }
}

/* ---- events ---- */

/* The peer is DOWN. Writes that it was coordinating may have reached only some of the replicas, so
 * these compare the shares among themselves. */
static void peer_went_down(dkv_heal *heal, uint16_t peer) {
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (!dkv_heal_has_sent(heal, peer, i)) continue;
        heal->peers[peer].sent[i] = false;
        dkv_heal_share_changed(heal, peer, i);
    }
}

/* The others may go on without a node that reaches none of them, if they make a quorum. */
static void note_cut_off(dkv_heal *heal) {
    if (heal->map->replication < 3) return;
    if (!dkv_peers_is_cut_off(heal->replica->options.peers)) return;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (heal->lags[i].is_behind && !heal->lags[i].compared) continue;
        dkv_heal_fall_behind(heal, i);
        dkv_heal_share_changed(heal, heal->replica->options.placement->self, i);
    }
}

void dkv_heal_peer_changed(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    note_cut_off(heal);
    if (p->n_shared == 0) return;
    dkv_heal_wake_at(heal, at->now_ns); /* the peers that are DOWN leave their slots to others */
    if (dkv_peers_reach(heal->replica->options.peers, peer) == DKV_REACH_UP) {
        p->failures = 0;
        p->not_before_ns = 0;
        return;
    }
    if (p->repair) end_repair(heal, at, peer, true);
    peer_went_down(heal, peer);
}

static void work_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                          const dkv_message *message) {
    if (dkv_repair_task_peer(t) != peer) return;
    dkv_repair_answered(t, at, message);
    continue_repair(replica->heal, at, peer);
}

static void work_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    uint16_t peer = dkv_repair_task_peer(t);
    dkv_repair_stored(t, at, event);
    continue_repair(replica->heal, at, peer);
}

/* The requests and transfers of repairs. dkv_heal_del frees them. */
static const dkv_task_kind work_kind = {.answered = work_answered, .stored = work_stored};

void dkv_heal_stop(dkv_heal *heal) {
    heal->stopped = true;
    DKV_EACH_MEMBER(i, heal->map) {
        dkv_repair_del(heal->peers[i].repair);
        heal->peers[i].repair = NULL;
    }
    heal->n_repairs = 0;
}

static bool is_active(const dkv_heal *heal) {
    return heal->replica->ready && !heal->stopped;
}

static void set_round(dkv_heal *heal, const dkv_moment *at, heal_peer *p) {
    int64_t round_ns = dkv_ns_of_ms(heal->replica->options.timing.round_ms);
    /* Up to a quarter more, so that nodes that started together do not run their rounds
     * together. */
    round_ns += (int64_t)dkv_rand_below(&heal->rand, (uint64_t)round_ns / 4 + 1);
    p->round_due_ns = at->now_ns + round_ns;
}

static void begin_round(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    set_round(heal, at, &heal->peers[peer]);
    heal->peers[peer].round = true;
    for (uint32_t i = 0; i < heal->shares->n; i++) {
        if (dkv_share_place(heal->shares, i, peer) >= 0) dkv_heal_mark_dirty(heal, peer, i);
    }
}

/* `owes`: see dkv_heal_round_ended. */
static void begin_all_rounds(dkv_heal *heal, const dkv_moment *at, bool owes) {
    DKV_EACH_MEMBER(i, heal->map) {
        if (heal->peers[i].n_shared == 0) continue;
        begin_round(heal, at, i);
        heal->peers[i].owes_round |= owes;
    }
    dkv_heal_wake_at(heal, at->now_ns);
}

void dkv_heal_compare(dkv_heal *heal, const dkv_moment *at) {
    if (at->now_ns < heal->compared_ns + dkv_ns_of_ms(DKV_HEAL_COMPARE_MS)) return;
    heal->compared_ns = at->now_ns;
    begin_all_rounds(heal, at, false);
}

void dkv_heal_begin_rounds(dkv_heal *heal, const dkv_moment *at) {
    begin_all_rounds(heal, at, true);
}

bool dkv_heal_round_ended(const dkv_heal *heal, uint16_t peer) {
    const heal_peer *p = &heal->peers[peer];
    if (p->repair && !dkv_repair_is_recent(p->repair)) return false;
    return !p->owes_round && p->n_dirty == 0 && !p->has_old_hints;
}

static void check_repair(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (dkv_repair_stalled(p->repair, at)) {
        end_repair(heal, at, peer, true);
    } else if (dkv_repair_due_ns(p->repair) <= at->now_ns) {
        continue_repair(heal, at, peer);
    } else {
        dkv_heal_wake_at(heal, dkv_repair_due_ns(p->repair));
    }
}

/* Starts a repair if there is work and the peer can be reached. While the peer is DOWN,
 * dkv_peers_hold keeps trying it. */
static void try_repair(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    dkv_peers *peers = heal->replica->options.peers;
    heal_peer *p = &heal->peers[peer];
    if (!has_work(heal, peer)) {
        if (p->keeps_link) return;
        if (p->held) dkv_peers_release(peers, at, peer);
        p->held = false;
    } else if (heal->slots > 0) {
        dkv_reach reach = p->held ? dkv_peers_reach(peers, peer) : dkv_peers_hold(peers, at, peer);
        p->held = true;
        heal->slots -= reach != DKV_REACH_DOWN;
        if (reach == DKV_REACH_DOWN) dkv_missed_tell(heal, at, peer);
        if (reach != DKV_REACH_UP) return; /* dkv_heal_peer_changed continues */
        if (p->not_before_ns > at->now_ns) {
            dkv_heal_wake_at(heal, p->not_before_ns);
        } else if (dkv_heal_waits(heal, at, peer) && p->hints.len == 0) {
            dkv_heal_wake_at(heal, p->asked_ns + dkv_ns_of_ms(DKV_HEAL_YIELD_MS));
        } else {
            begin(heal, at, peer);
        }
    }
}

/* When it has room again, this node soon fetches the records that it had to leave out. */
static void check_space(dkv_heal *heal, const dkv_moment *at) {
    bool is_full = !dkv_heal_has_room(heal);
    int64_t soon_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_RETRY_MS);
    for (uint16_t i = 0; heal->was_full && !is_full && i < heal->map->n_numbers; i++) {
        heal_peer *p = &heal->peers[i];
        p->failures = 0;
        if (p->not_before_ns > soon_ns) p->not_before_ns = soon_ns;
        dkv_heal_wake_at(heal, soon_ns);
    }
    heal->was_full = is_full;
}

/* A store that came up empty in place of another one must fetch everything. */
static void note_replaced(dkv_heal *heal) {
    if (heal->replacement_noted || !heal->replica->options.trust->replaced) return;
    heal->replacement_noted = true;
    dkv_heal_all_lost(heal);
}

/* An idle link does not show that its peer has lost power. So a peer that has sent records counts
 * as gone unless it still answers some time after the last one. */
static void check_sender(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    int64_t *due_ns = &heal->peers[peer].sender_due_ns;
    if (*due_ns > at->now_ns) {
        dkv_heal_wake_at(heal, *due_ns);
    } else if (*due_ns) {
        *due_ns = 0;
        if (!dkv_peers_is_heard(heal->replica->options.peers, at, peer)) peer_went_down(heal, peer);
    }
}

/* Does what is due with one peer. */
static void check_peer(dkv_heal *heal, const dkv_moment *at, uint16_t peer) {
    heal_peer *p = &heal->peers[peer];
    if (p->n_shared == 0) return;
    if (p->round_due_ns <= at->now_ns) begin_round(heal, at, peer);
    if (p->round_due_ns == INT64_MAX) set_round(heal, at, p);
    dkv_heal_wake_at(heal, p->round_due_ns);
    if (p->repair) {
        check_repair(heal, at, peer);
    } else {
        try_repair(heal, at, peer);
    }
}

static void check_doubts(dkv_heal *heal) {
    for (uint32_t i = 0; heal->has_doubts && i < heal->shares->n; i++) {
        if (heal->doubted[i]) share_lost(heal, i);
        heal->doubted[i] = false;
    }
    heal->has_doubts = false;
}

void dkv_heal_tick(dkv_heal *heal, const dkv_moment *at) {
    heal->ticked_ns = at->now_ns;
    check_doubts(heal);
    note_replaced(heal);
    check_space(heal, at);
    dkv_heal_note_room(heal, at);
    if (at->now_ns < heal->next_ns || !is_active(heal)) return;
    heal->next_ns = INT64_MAX;
    check_relayed(heal, at);
    DKV_EACH_MEMBER(i, heal->map) check_sender(heal, at, i);
    dkv_heal_check_lags(heal);
    heal->slots = (int)DKV_HEAL_REPAIRS_MAX - (int)heal->n_repairs;
    uint32_t n = heal->map->n_numbers;
    heal->turn = (uint16_t)((heal->turn + 1u) % n);
    for (uint32_t i = 0; i < n; i++) check_peer(heal, at, (uint16_t)((heal->turn + i) % n));
}

int64_t dkv_heal_next_timer(const dkv_heal *heal) {
    if (!is_active(heal)) return INT64_MAX;
    return heal->was_full && dkv_heal_has_room(heal) ? 0 : heal->next_ns;
}

/* ---- status ---- */

void dkv_heal_status_get(const dkv_heal *heal, dkv_heal_status *out) {
    *out = (dkv_heal_status){
        .hints = heal->n_hints,
        .dirty = heal->n_dirty,
        .has_caught_up = dkv_heal_has_caught_up(heal),
        .repairs = heal->n_repairs,
        .fetched = heal->fetched,
        .fetched_pages = heal->replica->counts.fetched_pages,
        .collections = dkv_arrivals_count(heal->replica) +
                       dkv_store_anchors(heal->replica->options.store)->n_holes,
        .bytes_per_s = dkv_replica_repair_speed(heal->replica, heal->ticked_ns),
        .sent = heal->sent,
        .round_ns = INT64_MAX,
    };
    DKV_EACH_MEMBER(i, heal->map) {
        const heal_peer *p = &heal->peers[i];
        if (p->repair) out->dirty += dkv_repair_open_shares(p->repair);
        if (p->n_shared > 0 && p->round_ns < out->round_ns) out->round_ns = p->round_ns;
    }
    if (out->round_ns == INT64_MAX) out->round_ns = 0;
}
