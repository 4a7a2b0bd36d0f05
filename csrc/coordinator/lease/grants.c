/* The leases that this node grants: rules 9 to 14 of leases.h. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/lease/leases.h"
#include "coordinator/request/internal.h"

#define PAUSE_MS 1000u /* rule 11 */
#define DOUBLINGS_MAX 4u
#define SOON_MS 5000u /* after the end of a pause */

static_assert(PAUSE_MS > DKV_GRANT_MS, "rule 11: a revoked lease is over before the next one");

/* What this node has granted to one peer. */
typedef struct dkv_grant {
    int64_t until_ns;
    bool is_assumed;     /* the lease comes from rule 12 alone */
    uint64_t terms;      /* that have ended in this run */
    uint64_t revocation; /* the id of REVOKE; 0: the latest lease was not revoked */
    bool is_told;        /* REVOKE was sent on the present link */
    uint8_t doublings;   /* of the latest pause */
    int64_t pause_ends_ns;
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

void dkv_grants_begin(dkv_replica *replica, const dkv_moment *at) {
    if (!may_have_holders(replica) || DKV_PLANTED(FORGET_GRANTS)) return;
    for (uint16_t m = 0; m < replica->coordinator->grants.n; m++) {
        grant *g = &replica->coordinator->grants.to[m];
        g->is_assumed = !g->until_ns;
        g->until_ns = at->now_ns + dkv_ns_of_ms(DKV_GRANT_MS);
    }
}

static bool may_hold(const dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    const grant *g = &replica->coordinator->grants.to[peer];
    const dkv_trust *trust = replica->options.trust;
    if (at->now_ns >= g->until_ns) return false;
    bool is_first_run = !trust->restarted && !trust->replacement && trust->vouches[peer];
    return !g->is_assumed || !is_first_run;
}

/* ---- writes ---- */

static void begin_pause(grant *g, const dkv_moment *at) {
    bool is_soon = g->pause_ends_ns && at->now_ns < g->pause_ends_ns + dkv_ns_of_ms(SOON_MS);
    if (!is_soon) g->doublings = 0;
    if (is_soon && g->doublings < DOUBLINGS_MAX) g->doublings++;
    g->pause_ends_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS << g->doublings);
    if (DKV_PLANTED(LEASE_TO_SLOW)) g->pause_ends_ns = 0;
}

/* Rule 11. */
static void revoke(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_peers *peers = replica->options.peers;
    grant *g = &replica->coordinator->grants.to[peer];
    if (!g->revocation) {
        g->revocation = ++replica->last_id;
        g->is_told = false;
        replica->counts.revoked++;
        begin_pause(g, at);
    }
    if (g->is_told || dkv_peers_reach(peers, peer) != DKV_REACH_UP) return;
    if (!dkv_has(dkv_peers_highest_level(peers, peer), DKV_FEATURE_LEASES)) {
        g->until_ns = 0; /* rule 12 has assumed a lease that this release cannot hold */
        return;
    }
    assert((g->pause_ends_ns || DKV_PLANTED(LEASE_TO_SLOW)) && "rule 11");
    g->is_told = true;
    dkv_peers_send(peers, at, peer, &(dkv_message){.kind = DKV_MSG_REVOKE, .id = g->revocation});
}

static bool lacks(const request *sent, unsigned i) {
    return !(DKV_SET(sent->progress[i]) & CONFIRMED);
}

/* Revokes the leases for which it is time. Returns when the write has to look at them again, or
 * INT64_MAX if none holds it up. */
static int64_t await_holders(dkv_replica *replica, const dkv_moment *at, const request *sent,
                             int64_t held_ns) {
    int64_t next_ns = INT64_MAX, patient_ns = held_ns + dkv_ns_of_ms(DKV_REVOKE_MS);
    for (unsigned i = 0; i < sent->n; i++) {
        const grant *g = &replica->coordinator->grants.to[sent->list[i]];
        if (!lacks(sent, i) || dkv_replica_is_own(sent, i)) continue;
        if (!may_hold(replica, at, sent->list[i])) continue;
        bool is_patient = sent->progress[i] == ASKED && at->now_ns < patient_ns;
        if (!is_patient) revoke(replica, at, sent->list[i]);
        int64_t due_ns = is_patient ? patient_ns : g->until_ns;
        if (due_ns > at->now_ns && due_ns < next_ns) next_ns = due_ns;
    }
    return next_ns;
}

bool dkv_grants_hold_up(dkv_replica *replica, const dkv_moment *at, write_request *w,
                        const request *sent) {
    if (w->r.op == DKV_OP_DELETE) return false;
    int64_t held_ns = w->held_ns ? w->held_ns : at->now_ns;
    int64_t next_ns = await_holders(replica, at, sent, held_ns);
    if (next_ns != INT64_MAX || w->held_ns) dkv_replica_set_timer(replica, &w->r, next_ns);
    w->held_ns = next_ns == INT64_MAX ? 0 : held_ns;
    if (w->held_ns) return true;
    for (unsigned i = 0; i < sent->n; i++) {
        if (!lacks(sent, i)) continue;
        if (!dkv_replica_is_own(sent, i)) {
            assert(!may_hold(replica, at, sent->list[i]) && "rules 9 and 12");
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
    bool writes_value = dkv_op_writes(w->r.op) && w->r.op != DKV_OP_DELETE;
    return writes_value && q->needs && q->needs < q->n && may_have_holders(replica);
}

/* ---- events ---- */

/* The writes that wait look at their holders again in the next tick. */
static void wake_writes(dkv_replica *replica, const dkv_moment *at) {
    for (request *r = replica->coordinator->requests; r; r = r->next) {
        bool waits = r->is_write && ((write_request *)r)->held_ns;
        if (waits) dkv_replica_set_timer(replica, r, at->now_ns);
    }
}

static bool may_grant(const dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                      uint64_t epoch) {
    return epoch == replica->options.placement->map->epoch && may_have_holders(replica) &&
           at->now_ns >= replica->coordinator->grants.to[peer].pause_ends_ns &&
           dkv_peers_reach(replica->options.peers, peer) != DKV_REACH_DOWN;
}

static void answer(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *asked) {
    const dkv_shares *shares = &replica->options.placement->shares;
    grant *g = &replica->coordinator->grants.to[peer];
    dkv_message reply = {.kind = DKV_MSG_LEASE_REPLY, .id = asked->id};
    if (may_grant(replica, at, peer, asked->lease.epoch)) {
        g->until_ns = at->now_ns + dkv_ns_of_ms(DKV_GRANT_MS);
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
        g->until_ns = 0;
        wake_writes(replica, at);
    }
}

void dkv_grants_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    grant *g = &replica->coordinator->grants.to[peer];
    g->is_told = false;
    if (at->now_ns < g->until_ns) wake_writes(replica, at);
}
