#include "coordinator/request/restart.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/meeting.h"

#define TELL_ALL_MAX 128u /* members; rule 2 */
#define PASS_ON_MS 5000u  /* rule 7; longer than the pause before a node tries a peer again */

/* How far this node is with asking a peer. */
typedef enum question { UNASKED, TO_ASK, AWAITED, SETTLED } question;

/* An answer that this node owes a peer. */
typedef struct debt {
    dkv_link link;    /* on which the question came; 0: nothing is owed */
    int64_t since_ns; /* when it came; 0: never */
} debt;

typedef struct dkv_restart_peer {
    uint8_t leaving, returned; /* a question each: those of this node */
    int64_t returned_by_ns;    /* then this node stops waiting for RETURNED_REPLY */
    bool owes_returned;        /* the peer has not answered a RETURNED; it keeps only one debt */
    debt its_leaving, its_return;
} restart_peer;

int dkv_restart_grow(dkv_replica *replica) {
    dkv_restart *self = &replica->coordinator->restart;
    uint16_t n = replica->options.placement->map->n_numbers;
    if (n <= self->n_peers) return DKV_OK;
    restart_peer *grown = realloc(self->peers, n * sizeof *grown);
    if (!grown) return DKV_ERR_NO_MEMORY;
    memset(grown + self->n_peers, 0, (size_t)(n - self->n_peers) * sizeof *grown);
    self->peers = grown;
    self->n_peers = n;
    return DKV_OK;
}

bool dkv_restart_is_understood(const dkv_replica *replica) {
    return replica->options.features->level >= dkv_message_feature_level(DKV_MSG_LEAVING);
}

/* Sends a question if the peer is UP, and returns the new state of the question. */
static question ask(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                    const dkv_message *message) {
    dkv_peers *peers = replica->options.peers;
    if (dkv_peers_want(peers, at, peer) != DKV_REACH_UP) return TO_ASK;
    if (dkv_peers_highest_level(peers, peer) < dkv_message_feature_level(message->kind)) {
        return SETTLED;
    }
    dkv_peers_send(peers, at, peer, message);
    return AWAITED;
}

void dkv_restart_peer_changed(dkv_replica *replica, uint16_t peer) {
    restart_peer *p = &replica->coordinator->restart.peers[peer];
    if (p->leaving == AWAITED) p->leaving = TO_ASK; /* the answer is lost with the link */
    if (p->returned == AWAITED) p->returned = TO_ASK;
    p->owes_returned = false;
}

static question ask_returned(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    restart_peer *p = &replica->coordinator->restart.peers[peer];
    bool is_up = dkv_peers_want(replica->options.peers, at, peer) == DKV_REACH_UP;
    if (is_up && p->owes_returned) return AWAITED;
    question state = ask(replica, at, peer, &(dkv_message){.kind = DKV_MSG_RETURNED});
    p->owes_returned = state == AWAITED;
    return state;
}

void dkv_restart_invite(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (replica->coordinator->restart.phase == DKV_LEAVE_STAYS) ask_returned(replica, at, peer);
}

/* ---- leaving ---- */

bool dkv_restart_leave(dkv_replica *replica, const dkv_moment *at, bool returns) {
    dkv_restart *self = &replica->coordinator->restart;
    if (self->phase != DKV_LEAVE_STAYS) return true;
    if (!dkv_restart_is_understood(replica)) return false;
    self->phase = DKV_LEAVE_DRAINS;
    self->leaving = returns ? DKV_LEAVING_RESTARTS : DKV_LEAVING_STOPS;
    self->begun_ns = at->now_ns;
    return true;
}

/* Rule 2. */
static void announce(dkv_replica *replica) {
    dkv_restart *self = &replica->coordinator->restart;
    const dkv_placement *placement = replica->options.placement;
    self->phase = DKV_LEAVE_ANNOUNCES;
    dkv_peers_leave(replica->options.peers, self->leaving);
    bool returns = self->leaving == DKV_LEAVING_RESTARTS;
    bool tells_all = returns && placement->map->n_members <= TELL_ALL_MAX;
    DKV_EACH_MEMBER(m, placement->map) {
        if (tells_all || dkv_peers_may_ask(replica->options.peers, m))
            self->peers[m].leaving = TO_ASK;
    }
    for (uint32_t i = 0; returns && i < placement->shares.n; i++) {
        const dkv_share *share = &placement->shares.all[i];
        for (unsigned k = 0; k < share->n; k++) self->peers[share->list[k]].leaving = TO_ASK;
    }
    self->peers[placement->self].leaving = SETTLED;
}

/* Sends LEAVING where that is due. Returns true if no peer has to be waited for. */
static bool tell_peers(dkv_replica *replica, const dkv_moment *at) {
    const dkv_peers *peers = replica->options.peers;
    const dkv_message leaving = {.kind = DKV_MSG_LEAVING,
                                 .leaving = replica->coordinator->restart.leaving};
    bool all_know = true;
    DKV_EACH_MEMBER(m, replica->options.placement->map) {
        restart_peer *p = &replica->coordinator->restart.peers[m];
        if (p->leaving == TO_ASK) p->leaving = (uint8_t)ask(replica, at, m, &leaving);
        if (p->leaving == UNASKED || p->leaving == SETTLED) continue;
        all_know &= dkv_peers_reach(peers, m) == DKV_REACH_DOWN && !dkv_peers_may_ask(peers, m);
    }
    return all_know || DKV_PLANTED(LEAVE_AT_ONCE);
}

static int64_t phase_ends_ns(const dkv_restart *self) {
    if (self->phase == DKV_LEAVE_DRAINS) return self->begun_ns + dkv_ns_of_ms(DKV_LEAVE_MS / 2);
    if (self->phase == DKV_LEAVE_ANNOUNCES) return self->begun_ns + dkv_ns_of_ms(DKV_LEAVE_MS);
    return INT64_MAX;
}

static void go_on_leaving(dkv_replica *replica, const dkv_moment *at) {
    dkv_restart *self = &replica->coordinator->restart;
    bool is_drained = !replica->counts.requests;
    if (self->phase == DKV_LEAVE_DRAINS && (is_drained || at->now_ns >= phase_ends_ns(self))) {
        announce(replica);
    }
    if (self->phase != DKV_LEAVE_ANNOUNCES) return;
    bool is_done = tell_peers(replica, at) && is_drained;
    if (is_done || at->now_ns >= phase_ends_ns(self)) self->phase = DKV_LEAVE_LEFT;
}

/* ---- requests ---- */

bool dkv_restart_spares(const dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                        int64_t begun_ns) {
    return dkv_peers_is_away(replica->options.peers, at, peer) &&
           begun_ns > replica->coordinator->restart.peers[peer].its_leaving.since_ns;
}

bool dkv_restart_prevents(const dkv_replica *replica, const dkv_moment *at, const request *r) {
    request later = *r;
    bool any = false;
    for (unsigned i = 0; i < r->n; i++) {
        if (r->progress[i] != FAILED) continue;
        if (!dkv_peers_is_restarting(replica->options.peers, at, r->list[i])) continue;
        later.progress[i] = NOT_ASKED;
        any = true;
    }
    return any && dkv_replica_reaches(&later, DKV_SET_ALL & ~DKV_SET(FAILED));
}

/* Whether the member would coordinate the request's key rather than this node. */
static bool comes_first(const dkv_replica *replica, const request *r, uint16_t member) {
    dkv_homes homes = dkv_homes_of(replica, r->list, r->quotas[0].places);
    return dkv_homes_precede(&homes, member, replica->options.placement->self);
}

/* Rounds of such a key may not end before the suspect has answered, so nobody waits for them. */
static bool has_suspect(const dkv_replica *replica, const dkv_moment *at, const request *r) {
    for (unsigned i = 0; dkv_has_suspicion(replica) && i < r->n; i++) {
        if (dkv_peers_is_avoided(replica->options.peers, at, r->list[i])) return true;
    }
    return false;
}

bool dkv_restart_defers(dkv_replica *replica, const dkv_moment *at, const request *r) {
    bool waits = false;
    if (!dkv_restart_is_understood(replica) || DKV_PLANTED(DECIDE_AT_ONCE)) return false;
    if (has_suspect(replica, at, r)) return false;
    for (unsigned i = 0; i < r->n; i++) {
        restart_peer *p = &replica->coordinator->restart.peers[r->list[i]];
        if (p->returned == SETTLED || r->progress[i] == FAILED) continue;
        if (dkv_replica_is_own(r, i) || comes_first(replica, r, r->list[i])) continue;
        if (p->returned == UNASKED) {
            p->returned_by_ns = dkv_replica_patient_until(replica, at->now_ns);
        }
        if (at->now_ns >= p->returned_by_ns) {
            p->returned = SETTLED;
        } else if (p->returned != AWAITED) {
            p->returned = (uint8_t)ask_returned(replica, at, r->list[i]);
        }
        waits |= p->returned != SETTLED;
    }
    return waits;
}

static bool is_back(const dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    const dkv_peers *peers = replica->options.peers;
    return dkv_peers_reach(peers, peer) == DKV_REACH_UP && !dkv_peers_is_away(peers, at, peer);
}

bool dkv_restart_passes_on(const dkv_replica *replica, const dkv_moment *at, const request *r) {
    for (unsigned i = 0; i < r->n; i++) {
        int64_t since_ns = replica->coordinator->restart.peers[r->list[i]].its_return.since_ns;
        bool is_recent = since_ns && at->now_ns < since_ns + dkv_ns_of_ms(PASS_ON_MS);
        if (is_recent && is_back(replica, at, r->list[i]) && comes_first(replica, r, r->list[i])) {
            return true;
        }
    }
    return false;
}

/* ---- answers to peers ---- */

/* Rule 4: whether a write that began up to `heard_ns` may still send the peer something, or waits
 * for its answer. */
static bool is_needed(const dkv_replica *replica, uint16_t peer, int64_t heard_ns) {
    for (const request *r = replica->coordinator->requests; r; r = r->next) {
        int i = r->is_write ? dkv_replica_place(r, peer) : -1;
        if (i < 0 || r->phase == WRITE_STARTING) continue;
        if (((const write_request *)r)->begun_ns > heard_ns) continue;
        bool may_send_more = r->phase != WRITE_FORWARDED && r->phase != WRITE_LINGERING;
        if (may_send_more || r->progress[i] == ASKED) return !DKV_PLANTED(RELEASE_AT_ONCE);
    }
    for (const request *r = replica->coordinator->bundles; r; r = r->next) {
        if (dkv_replica_place(r, peer) >= 0) return !DKV_PLANTED(RELEASE_AT_ONCE);
    }
    return replica->hooks.awaits_transaction(replica, peer) && !DKV_PLANTED(RELEASE_AT_ONCE);
}

/* Rule 6: whether this node has a round, or would begin one, that the peer should coordinate. */
static bool stands_in(const dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    for (const request *r = replica->coordinator->rounds; r; r = r->next) {
        if (comes_first(replica, r, peer) && !has_suspect(replica, at, r)) return true;
    }
    return !is_back(replica, at, peer);
}

static void pay(const dkv_moment *at, debt *owed, dkv_message_kind kind) {
    at->effects->send(at->effects->user, owed->link, &(dkv_message){.kind = kind});
    owed->link = 0;
}

/* The events that end requests are followed by a tick, so this needs no timer. */
static void answer_peers(dkv_replica *replica, const dkv_moment *at) {
    dkv_restart *self = &replica->coordinator->restart;
    self->owes = false;
    for (uint16_t m = 0; m < self->n_peers; m++) {
        debt *leaving = &self->peers[m].its_leaving, *back = &self->peers[m].its_return;
        if (leaving->link && !is_needed(replica, m, leaving->since_ns)) {
            pay(at, leaving, DKV_MSG_LEAVING_REPLY);
        }
        bool is_late = at->now_ns >= dkv_replica_patient_until(replica, back->since_ns);
        if (back->link && (is_late || !stands_in(replica, at, m))) {
            pay(at, back, DKV_MSG_RETURNED_REPLY);
        }
        self->owes |= leaving->link || back->link;
    }
}

/* ---- events ---- */

void dkv_restart_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message) {
    restart_peer *p = &replica->coordinator->restart.peers[peer];
    if (message->kind == DKV_MSG_LEAVING) {
        p->its_leaving = (debt){link, at->now_ns};
    } else if (message->kind == DKV_MSG_RETURNED) {
        p->its_return = (debt){link, at->now_ns};
        dkv_peers_want(replica->options.peers, at, peer);
    } else if (message->kind == DKV_MSG_LEAVING_REPLY) {
        p->leaving = SETTLED;
    } else {
        p->owes_returned = false;
        if (p->returned != UNASKED) p->returned = SETTLED; /* otherwise it was an invitation */
    }
    replica->coordinator->restart.owes |= dkv_message_is_request(message->kind);
}

void dkv_restart_tick(dkv_replica *replica, const dkv_moment *at) {
    if (replica->coordinator->restart.owes) answer_peers(replica, at);
    if (replica->coordinator->restart.phase != DKV_LEAVE_STAYS) go_on_leaving(replica, at);
}

int64_t dkv_restart_next_timer(const dkv_replica *replica) {
    return phase_ends_ns(&replica->coordinator->restart);
}
