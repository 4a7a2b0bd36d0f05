/* The leases that this node grants, and the replicas for which writes and reads wait: rules 9 to
 * 17 of leases.h. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/lease/leases.h"
#include "coordinator/lease/settled.h"
#include "coordinator/request/internal.h"
#include "member/busy.h"

#define PAUSE_MS 1000u /* rule 11 */
#define DOUBLINGS_MAX 3u
#define SOON_MS 5000u /* after the end of a pause */

static_assert(PAUSE_MS > DKV_GRANT_FORMER_MS,
              "rule 11: a revoked lease is over before the next one");
static_assert(PAUSE_MS << DOUBLINGS_MAX < DKV_LAGS_MS, "rule 16: the doubt outlasts the pause");

/* What this node has granted to one peer. */
typedef struct dkv_grant {
    int64_t until_ns;
    bool is_assumed;     /* the lease comes from rule 12 alone */
    uint64_t terms;      /* that have ended in this run */
    uint64_t revocation; /* the id of REVOKE; 0: the latest lease was not revoked */
    bool is_told;        /* REVOKE was sent on the present link */
    uint8_t doublings;   /* of the latest pause */
    int64_t pause_ends_ns;
    bool is_slow;       /* that is the reason for the pause */
    int64_t delay_ns;   /* of writes, since its last confirmation in time */
    int64_t counted_ns; /* `delay_ns` covers the time until then */
    int64_t warned_ns;  /* rule 16: until then, writes wait for its answer to REVOKE */
} grant;

int dkv_grants_adopt(dkv_replica *replica) {
    dkv_grants *self = &replica->coordinator->grants;
    uint16_t n = replica->options.placement->map->n_numbers;
    self->has_settled = false;
    if (n <= self->n) return DKV_OK;
    grant *grown = realloc(self->to, n * sizeof *grown);
    if (!grown) return DKV_ERR_NO_MEMORY;
    memset(grown + self->n, 0, (size_t)(n - self->n) * sizeof *grown);
    self->to = grown;
    self->n = n;
    return DKV_OK;
}

/* The store may not know yet that the cluster has the level which it has promised. */
static bool may_have_holders(const dkv_replica *replica) {
    return dkv_has(replica->options.features->promised, DKV_FEATURE_LEASES);
}

static int64_t grant_ns(const dkv_replica *replica) {
    bool is_short = dkv_has(replica->options.features->level, DKV_FEATURE_FRESH_READS);
    return dkv_ns_of_ms(is_short ? DKV_GRANT_MS : DKV_GRANT_FORMER_MS);
}

void dkv_grants_begin(dkv_replica *replica, const dkv_moment *at) {
    if (!may_have_holders(replica) || DKV_PLANTED(FORGET_GRANTS)) return;
    for (uint16_t m = 0; m < replica->coordinator->grants.n; m++) {
        grant *g = &replica->coordinator->grants.to[m];
        g->is_assumed = !g->until_ns;
        g->until_ns = at->now_ns + grant_ns(replica);
    }
}

static bool may_hold(const dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    const grant *g = &replica->coordinator->grants.to[peer];
    const dkv_trust *trust = replica->options.trust;
    if (at->now_ns >= g->until_ns) return false;
    bool is_first_run = !trust->restarted && !trust->replacement && trust->vouches[peer];
    return !g->is_assumed || !is_first_run;
}

/* ---- slow replicas ---- */

static bool is_paused(const grant *g, const dkv_moment *at) {
    return at->now_ns < g->pause_ends_ns;
}

bool dkv_grants_is_slow(const dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    const grant *g = &replica->coordinator->grants.to[member];
    return (g->is_slow && is_paused(g, at)) ||
           dkv_peers_is_avoided(replica->options.peers, at, member);
}

bool dkv_grants_any_is_slow(const dkv_replica *replica, const dkv_moment *at, const request *r) {
    for (unsigned i = 0; i < r->n; i++) {
        if (!dkv_replica_is_own(r, i) && dkv_grants_is_slow(replica, at, r->list[i])) return true;
    }
    return false;
}

static void begin_pause(grant *g, const dkv_moment *at) {
    bool is_soon = g->pause_ends_ns && at->now_ns < g->pause_ends_ns + dkv_ns_of_ms(SOON_MS);
    if (!is_soon) g->doublings = 0;
    if (is_soon && g->doublings < DOUBLINGS_MAX) g->doublings++;
    g->pause_ends_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS << g->doublings);
    g->is_slow = false;
}

/* Rule 11. */
static void revoke(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_peers *peers = replica->options.peers;
    grant *g = &replica->coordinator->grants.to[peer];
    if (!g->revocation || !is_paused(g, at)) {
        g->revocation = ++replica->last_id;
        g->is_told = false;
        replica->counts.revoked += may_hold(replica, at, peer);
        begin_pause(g, at);
    }
    if (peer == replica->options.placement->self) return;
    if (g->is_told || dkv_peers_reach(peers, peer) != DKV_REACH_UP) return;
    if (!dkv_has(dkv_peers_highest_level(peers, peer), DKV_FEATURE_LEASES)) {
        g->until_ns = 0; /* rule 12 has assumed a lease that this release cannot hold */
        return;
    }
    if (!dkv_peers_is_suspected(peers, at, peer))
        g->warned_ns = at->now_ns + dkv_ns_of_ms(DKV_WARN_MS);
    g->is_told = true;
    dkv_peers_send(peers, at, peer, &(dkv_message){.kind = DKV_MSG_REVOKE, .id = g->revocation});
}

/* After its pause, this node has half as much patience with the member. */
static void leave_behind(dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    grant *g = &replica->coordinator->grants.to[member];
    revoke(replica, at, member);
    g->is_slow = true;
    g->delay_ns = dkv_ns_of_ms(DKV_REVOKE_MS / 2);
}

void dkv_grants_leave_own_disk(dkv_replica *replica, const dkv_moment *at) {
    leave_behind(replica, at, replica->options.placement->self);
}

void dkv_grants_note_confirmed(dkv_replica *replica, const dkv_moment *at, uint16_t member,
                               int64_t in_time_ns, bool is_brief) {
    grant *g = &replica->coordinator->grants.to[member];
    in_time_ns += dkv_peers_busy_margin_ns(replica->options.peers, member);
    if (at->now_ns > in_time_ns) {
        if (DKV_PLANTED(AWAIT_SLOW)) return;
        bool is_new_delay = in_time_ns > g->counted_ns;
        /* A single delay may be due to a stall of this node. */
        if (is_new_delay && is_brief && g->delay_ns >= dkv_ns_of_ms(DKV_REVOKE_MS))
            leave_behind(replica, at, member);
        g->delay_ns += at->now_ns - (is_new_delay ? in_time_ns : g->counted_ns);
        g->counted_ns = at->now_ns;
        return;
    }
    g->delay_ns = 0;
    if (g->is_slow && is_paused(g, at) && !may_hold(replica, at, member))
        g->pause_ends_ns = at->now_ns;
}

int64_t dkv_grants_patient_until(dkv_replica *replica, const dkv_moment *at, uint16_t member,
                                 int64_t in_time_ns) {
    grant *g = &replica->coordinator->grants.to[member];
    in_time_ns += dkv_peers_busy_margin_ns(replica->options.peers, member);
    int64_t left_ns = dkv_ns_of_ms(DKV_REVOKE_MS) - g->delay_ns;
    int64_t until_ns = in_time_ns + (left_ns > 0 ? left_ns : 0);
    if (at->now_ns < until_ns && !dkv_grants_is_slow(replica, at, member)) return until_ns;
    leave_behind(replica, at, member);
    return 0;
}

/* ---- writes ---- */

static bool lacks(const request *sent, unsigned i) {
    return !(DKV_SET(sent->progress[i]) & CONFIRMED);
}

static void note_answers(dkv_replica *replica, const dkv_moment *at, write_request *w,
                         const request *sent) {
    for (unsigned i = 0; i < sent->n; i++) {
        if (!(w->awaited >> i & 1) || lacks(sent, i)) continue;
        w->awaited &= (uint16_t) ~(1u << i);
        dkv_grants_note_confirmed(replica, at, sent->list[i], w->in_time_ns,
                                  w->asked.peer.awaits_briefly);
    }
}

int64_t dkv_grants_in_time_until(const dkv_moment *at, int64_t begun_ns) {
    int64_t grace_ns = 2 * (at->now_ns - begun_ns);
    if (grace_ns < dkv_ns_of_ms(DKV_GRACE_MS)) grace_ns = dkv_ns_of_ms(DKV_GRACE_MS);
    if (grace_ns > dkv_ns_of_ms(DKV_REVOKE_MS)) grace_ns = dkv_ns_of_ms(DKV_REVOKE_MS);
    return at->now_ns + grace_ns;
}

void dkv_grants_measure(dkv_replica *replica, const dkv_moment *at, write_request *w,
                        const request *sent) {
    w->in_time_ns = dkv_grants_in_time_until(at, w->update ? w->update->joined_ns : w->begun_ns);
    w->awaited = w->r.level == DKV_LEVEL_ALL ? 0 : UINT16_MAX; /* ALL shows nobody's speed */
    note_answers(replica, at, w, sent);
}

static bool ignores_leases(const write_request *w) {
    if (w->r.op == DKV_OP_DELETE && DKV_PLANTED(DELETE_IN_LEASE)) return true;
    if (!w->update) return DKV_PLANTED(CONFIRM_IN_LEASE);
    if (w->update->step == DKV_STEP_SEAL && DKV_PLANTED(SEAL_IN_LEASE)) return true;
    if (w->update->step == DKV_STEP_LOCK && DKV_PLANTED(LOCK_IN_LEASE)) return true;
    return DKV_PLANTED(DECIDE_IN_LEASE);
}

/* Replica `i` lacks the write. Revokes its lease if it is time. Returns when the write has to look
 * at it again, or a time that has come if the write need not wait for it. */
static int64_t await_replica(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                             const request *sent, unsigned i) {
    uint16_t member = sent->list[i];
    const grant *g = &replica->coordinator->grants.to[member];
    bool holds =
        !dkv_replica_is_own(sent, i) && may_hold(replica, at, member) && !ignores_leases(w);
    bool is_asked = sent->progress[i] == ASKED;
    bool awaits = is_asked && w->asked.awaits_all && at->now_ns < w->r.deadline_ns;
    if (!w->update && DKV_PLANTED(SET_AT_MAJORITY)) awaits = false;
    if (is_asked && (holds || (awaits && w->asked.peer.awaits_briefly))) {
        int64_t until_ns = dkv_grants_patient_until(replica, at, member, w->in_time_ns);
        if (until_ns) return until_ns;
    } else if (holds) {
        revoke(replica, at, member);
    }
    if (holds && at->now_ns < g->until_ns) return g->until_ns;
    if (!awaits) return 0;
    if (w->asked.peer.awaits_briefly) return g->warned_ns;
    if (dkv_peers_is_suspected(replica->options.peers, at, member)) return 0;
    return w->held_ns + dkv_ns_of_ms(DKV_AWAITS_MS);
}

/* Returns when the write has to look at its replicas again, or INT64_MAX if none holds it up. */
static int64_t await_replicas(dkv_replica *replica, const dkv_moment *at, write_request *w,
                              const request *sent) {
    int64_t next_ns = INT64_MAX;
    for (unsigned i = 0; i < sent->n; i++) {
        int64_t due_ns = lacks(sent, i) ? await_replica(replica, at, w, sent, i) : 0;
        if (due_ns > at->now_ns && due_ns < next_ns) next_ns = due_ns;
    }
    return next_ns;
}

bool dkv_grants_hold_up(dkv_replica *replica, const dkv_moment *at, write_request *w,
                        const request *sent) {
    bool was_held = w->held_ns;
    /* If this node has stalled, the answers may be in its queue. */
    bool oversleeps =
        was_held && !w->has_overslept && at->now_ns - w->looks_ns > dkv_ns_of_ms(DKV_OVERSLEPT_MS);
    w->has_overslept |= oversleeps;
    if (!was_held) w->held_ns = at->now_ns;
    if (!w->in_time_ns || oversleeps) dkv_grants_measure(replica, at, w, sent);
    note_answers(replica, at, w, sent);
    w->looks_ns = await_replicas(replica, at, w, sent);
    if (w->looks_ns == INT64_MAX) w->held_ns = w->in_time_ns = 0;
    if (w->held_ns || was_held) dkv_replica_set_timer(replica, &w->r, w->looks_ns);
    if (w->held_ns) return true;
    for (unsigned i = 0; i < sent->n; i++) {
        if (!lacks(sent, i)) continue;
        if (!dkv_replica_is_own(sent, i)) {
            assert((!may_hold(replica, at, sent->list[i]) || ignores_leases(w)) &&
                   "rules 9 and 12");
            replica->coordinator->grants.to[sent->list[i]].terms += !DKV_PLANTED(KEEP_TERM);
        } else if (sent->progress[i] != ASKED && !DKV_PLANTED(LEASE_WHEN_FULL)) {
            dkv_leases_note_lack(replica, sent->hash.token);
        }
    }
    return false;
}

bool dkv_grants_are_elsewhere(const dkv_replica *replica, const write_request *w) {
    const quota *q = w->r.quotas;
    if (w->r.own_place < 0 || q->places >> w->r.own_place & 1) return false;
    if (replica->coordinator->grants.has_settled || DKV_PLANTED(COORDINATE_WHEN_NEW)) return false;
    if (w->r.to.link == NOBODY) return false; /* it deletes a key that has ended, see begin.c */
    bool shows = dkv_settled_is_required(replica); /* rule 17 */
    return (dkv_op_writes(w->r.op) || shows) && q->needs && q->needs < q->n &&
           may_have_holders(replica);
}

/* ---- linearizable reads ---- */

/* Rule 12 applies only from the moment when the node is ready. */
bool dkv_grants_are_known(const dkv_replica *replica, const request *r) {
    return r->own_place >= 0 && r->quotas[0].places >> r->own_place & 1 && replica->ready;
}

/* A holder has a map without a change, at most one step away from that of `r`. So it is one of the
 * replicas that reads ask. There is none when a step in the middle of a change has settled. */
unsigned dkv_grants_holders(const dkv_replica *replica, const dkv_moment *at, const request *r,
                            dkv_version version) {
    if (!dkv_settled_is_required(replica) || dkv_settled_has(replica, r->hash.token, version) ||
        (r->placement->former && replica->coordinator->grants.has_settled) ||
        DKV_PLANTED(SHOW_PAST_HOLDER))
        return 0;
    bool are_known = dkv_grants_are_known(replica, r);
    unsigned places = 0;
    for (unsigned i = 0; i < r->n; i++) {
        if (dkv_replica_is_own(r, i)) continue;
        if (!are_known || may_hold(replica, at, r->list[i])) places |= 1u << i;
    }
    return places & r->quotas[0].places;
}

int64_t dkv_grants_urge(dkv_replica *replica, const dkv_moment *at, const request *r,
                        unsigned places, int64_t since_ns) {
    const dkv_peers *peers = replica->options.peers;
    int64_t next_ns = INT64_MAX;
    for (unsigned i = 0; i < r->n; i++) {
        if (!(places >> i & 1)) continue;
        uint16_t member = r->list[i];
        const grant *g = &replica->coordinator->grants.to[member];
        int64_t due_ns =
            since_ns + dkv_ns_of_ms(DKV_REVOKE_MS) + dkv_peers_busy_margin_ns(peers, member);
        if (at->now_ns >= due_ns || dkv_peers_reach(peers, member) == DKV_REACH_DOWN ||
            dkv_grants_is_slow(replica, at, member)) {
            revoke(replica, at, member);
            due_ns = INT64_MAX;
        }
        if (due_ns < next_ns) next_ns = due_ns;
        if (g->until_ns < next_ns) next_ns = g->until_ns;
    }
    return next_ns;
}

void dkv_grants_pass_over(dkv_replica *replica, const request *r, dkv_version version,
                          unsigned having) {
    if (r->own_place < 0 || !dkv_settled_is_required(replica) ||
        dkv_settled_has(replica, r->hash.token, version) || DKV_PLANTED(SHOW_IN_TERM))
        return;
    for (unsigned i = 0; i < r->n; i++) {
        if (!dkv_replica_is_own(r, i) && !(having >> i & 1))
            replica->coordinator->grants.to[r->list[i]].terms++;
    }
    dkv_store_entry own = {0};
    dkv_store_peek(replica->options.store, r->hash, &own);
    if (dkv_version_cmp(own.version, version) < 0) dkv_leases_note_lack(replica, r->hash.token);
}

/* ---- events ---- */

/* The requests that wait look at their holders again in the next tick. */
static void wake_requests(dkv_replica *replica, const dkv_moment *at) {
    for (request *r = replica->coordinator->requests; r; r = r->next) {
        bool is_held = r->is_write && ((write_request *)r)->held_ns && r->phase != WRITE_FORWARDED;
        if (is_held || r->awaits_holders) dkv_replica_set_timer(replica, r, at->now_ns);
    }
    for (request *r = replica->coordinator->rounds; r; r = r->next) {
        if (r->awaits_holders) dkv_replica_set_timer(replica, r, at->now_ns);
    }
}

static bool may_grant(const dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                      uint64_t epoch) {
    return epoch == replica->options.placement->map->epoch && may_have_holders(replica) &&
           (!is_paused(&replica->coordinator->grants.to[peer], at) || DKV_PLANTED(LEASE_TO_SLOW)) &&
           dkv_peers_reach(replica->options.peers, peer) != DKV_REACH_DOWN;
}

static void answer(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *asked) {
    const dkv_shares *shares = &replica->options.placement->shares;
    grant *g = &replica->coordinator->grants.to[peer];
    dkv_message reply = {.kind = DKV_MSG_LEASE_REPLY, .id = asked->id};
    if (may_grant(replica, at, peer, asked->lease.epoch)) {
        g->until_ns = at->now_ns + grant_ns(replica);
        g->revocation = 0;
        g->is_assumed = false;
        uint64_t run = dkv_store_position(replica->options.store).run;
        int64_t share = asked->lease.compares ? dkv_shares_find(shares, asked->lease.last) : -1;
        reply.lease = asked->lease;
        reply.lease.term = dkv_checksum(dkv_slice_of("term"), run) + g->terms;
        reply.lease.compares = share >= 0;
        if (share >= 0) {
            const dkv_share *of = &shares->all[share];
            reply.lease.digest =
                dkv_store_digest(replica->options.store, of->first, of->last).digest;
        }
    }
    at->effects->send(at->effects->user, link, &reply);
}

void dkv_grants_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message) {
    grant *g = &replica->coordinator->grants.to[peer];
    if (message->kind == DKV_MSG_LEASE) {
        answer(replica, at, link, peer, message);
    } else if (message->kind == DKV_MSG_LEAVING ||
               (g->revocation && message->id == g->revocation)) {
        g->until_ns = g->warned_ns = 0;
        wake_requests(replica, at);
    }
}

void dkv_grants_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    grant *g = &replica->coordinator->grants.to[peer];
    g->is_told = g->is_slow = false;
    g->delay_ns = 0;
    if (at->now_ns < g->until_ns) wake_requests(replica, at);
}
