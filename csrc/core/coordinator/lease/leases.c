/* The leases that this node holds: rules 1 to 8 and 18 of leases.h. */
#include "coordinator/lease/leases.h"

#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/lease/settled.h"
#include "heal/heal.h"

#define READS_MIN 4u                 /* within DKV_LEASE_MS, for one question */
#define AGAIN_MS (DKV_LEASE_MS / 2u) /* from a question to the next one of its kind */
#define SUSPENDED_MS 25

static_assert(SUSPENDED_MS < DKV_GRANT_MS - DKV_LEASE_MS, "rule 8");

/* The lease from one peer. Questions have ascending ids. */
typedef struct lease {
    int64_t until_ns;
    uint64_t term;
    uint64_t void_id; /* answers to questions up to this one do not count */
    int64_t again_ns; /* earliest time of the next question */
    int64_t read_ns;  /* of the first one of `reads` */
    uint32_t reads;
} lease;

/* The comparison of one share. */
typedef struct comparison {
    uint64_t void_id; /* like these fields of a lease */
    int64_t again_ns;
    uint16_t equal; /* mask of places: the digest was equal to the own one */
} comparison;

struct dkv_leases {
    int64_t offset_ms;       /* the wall clock minus the monotonic one */
    comparison *comparisons; /* by share */
    lease from[];            /* by member */
};

void dkv_leases_drop(dkv_replica *replica) {
    if (replica->coordinator->leases) free(replica->coordinator->leases->comparisons);
    free(replica->coordinator->leases);
    replica->coordinator->leases = NULL;
}

static int64_t offset_of(const dkv_moment *at) {
    return (int64_t)dkv_moment_machine_ms(at) - at->now_ns / DKV_NS_PER_MS;
}

/* Rule 8. A wall clock that was set back must not hide a later suspension. */
static bool has_jumped(const struct dkv_leases *leases, const dkv_moment *at) {
    return llabs(offset_of(at) - leases->offset_ms) > SUSPENDED_MS && !DKV_PLANTED(LEASE_IN_SLEEP);
}

/* Rules 6 and 14. */
static bool may_hold(const dkv_replica *replica) {
    bool stays =
        replica->coordinator->restart.phase == DKV_LEAVE_STAYS || DKV_PLANTED(LEASE_WHILE_LEAVING);
    bool has_level = dkv_has(replica->options.features->level, DKV_FEATURE_LEASES) ||
                     DKV_PLANTED(LEASE_AT_ANY_LEVEL);
    return stays && has_level && replica->options.placement->map->move == DKV_MOVE_NONE;
}

/* Begins without any lease. Returns false if there is no memory. */
static bool begin(dkv_replica *replica, const dkv_moment *at) {
    const dkv_placement *placement = replica->options.placement;
    dkv_leases_drop(replica);
    struct dkv_leases *leases =
        calloc(1, sizeof *leases + placement->map->n_numbers * sizeof *leases->from);
    if (leases) leases->comparisons = calloc(placement->shares.n, sizeof *leases->comparisons);
    if (!leases || !leases->comparisons) {
        free(leases);
        return false;
    }
    leases->offset_ms = offset_of(at);
    DKV_EACH_MEMBER(m, placement->map) leases->from[m].void_id = replica->last_id;
    replica->coordinator->leases = leases;
    return true;
}

/* The places of the other replicas of a share, as a mask, if leases from all of them last.
 * Otherwise −1. */
static int grantors_of(const dkv_replica *replica, const dkv_moment *at, const dkv_share *share) {
    unsigned places = 0;
    for (unsigned k = 0; k < share->n; k++) {
        if (share->list[k] == replica->options.placement->self) continue;
        if (at->now_ns >= replica->coordinator->leases->from[share->list[k]].until_ns) return -1;
        places |= 1u << k;
    }
    return (int)places;
}

/* Rule 4. */
static bool covers(const dkv_replica *replica, const dkv_moment *at, int64_t share) {
    const dkv_share *with = &replica->options.placement->shares.all[share];
    int grantors = grantors_of(replica, at, with);
    bool is_complete = grantors == replica->coordinator->leases->comparisons[share].equal;
    if (DKV_PLANTED(LEASE_WITHOUT_DIGEST)) is_complete = grantors >= 0;
    return is_complete && (dkv_trust_proves_absence(replica->options.trust, with->last) ||
                           DKV_PLANTED(LEASE_AFTER_LOSS));
}

/* ---- asking ---- */

/* Asks for a lease, and for the digest of `share` unless that is NULL. */
static void ask(dkv_replica *replica, const dkv_moment *at, uint16_t peer, const dkv_share *share) {
    assert(may_hold(replica) && "rules 6 and 14");
    if (dkv_peers_want(replica->options.peers, at, peer) != DKV_REACH_UP) return;
    dkv_message message = {.kind = DKV_MSG_LEASE, .id = ++replica->last_id};
    message.lease = (dkv_lease){.epoch = replica->options.placement->map->epoch,
                                .asked_ns = at->now_ns,
                                .compares = share != NULL,
                                .last = share ? share->last : 0};
    dkv_peers_send(replica->options.peers, at, peer, &message);
}

/* Rule 1. */
static void count_read(dkv_replica *replica, const dkv_moment *at, const dkv_share *share) {
    for (unsigned k = 0; k < share->n; k++) {
        if (share->list[k] == replica->options.placement->self) continue;
        lease *l = &replica->coordinator->leases->from[share->list[k]];
        if (at->now_ns - l->read_ns > dkv_ns_of_ms(DKV_LEASE_MS)) l->reads = 0;
        if (!l->reads++) l->read_ns = at->now_ns;
        if (l->reads < READS_MIN || at->now_ns < l->again_ns) continue;
        l->reads = 0;
        l->again_ns = at->now_ns + dkv_ns_of_ms(AGAIN_MS);
        ask(replica, at, share->list[k], NULL);
    }
}

/* Rule 3. */
static void compare(dkv_replica *replica, const dkv_moment *at, int64_t share) {
    const dkv_share *with = &replica->options.placement->shares.all[share];
    comparison *c = &replica->coordinator->leases->comparisons[share];
    int grantors = grantors_of(replica, at, with);
    if (grantors < 0 || at->now_ns < c->again_ns) return;
    c->again_ns = at->now_ns + dkv_ns_of_ms(AGAIN_MS);
    for (unsigned k = 0; k < with->n; k++) {
        if ((grantors & ~c->equal) >> k & 1) ask(replica, at, with->list[k], with);
    }
}

/* ---- reads ---- */

/* Asserts what a read that this node answers alone needs from each other replica. */
static void assert_leases(const dkv_replica *replica, const dkv_moment *at, int64_t share) {
    const struct dkv_leases *leases = replica->coordinator->leases;
    const dkv_share *with = &replica->options.placement->shares.all[share];
    for (unsigned k = 0; k < with->n; k++) {
        if (with->list[k] == replica->options.placement->self) continue;
        const lease *l = &leases->from[with->list[k]];
        bool is_equal = leases->comparisons[share].equal >> k & 1;
        assert(l->term && (is_equal || DKV_PLANTED(LEASE_WITHOUT_DIGEST)) && "rule 3");
        assert(at->now_ns < l->until_ns && "rules 4 and 5");
    }
}

bool dkv_leases_cover(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    const dkv_shares *shares = &replica->options.placement->shares;
    if (!replica->coordinator->leases || !may_hold(replica) ||
        has_jumped(replica->coordinator->leases, at))
        return false;
    int64_t share = dkv_shares_find(shares, token);
    if (share < 0 || !covers(replica, at, share)) return false;
    assert_leases(replica, at, share);
    count_read(replica, at, &shares->all[share]);
    return true;
}

static bool is_miss(const dkv_moment *at, const dkv_fetched *answer) {
    const dkv_record *record = &answer->record;
    bool has_ended = record->expires_ms && dkv_end_ms(record->expires_ms) <= at->wall_ms;
    return answer->err || record->kind != DKV_KIND_VALUE || has_ended;
}

/* A value that was read from the disk may have been replaced meanwhile. */
static bool is_current(const dkv_replica *replica, dkv_key_hash hash, const dkv_fetched *answer) {
    dkv_store_entry newest = {0};
    if (answer->err && answer->err != DKV_ERR_NOT_FOUND) return false;
    dkv_store_peek(replica->options.store, hash, &newest);
    return dkv_version_cmp(newest.version, answer->record.version) == 0;
}

/* No lease covers a read of `token`. It counts for rule 1. */
static void want(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    const dkv_shares *shares = &replica->options.placement->shares;
    int64_t share = dkv_shares_find(shares, token);
    if (share < 0) return;
    if ((!replica->coordinator->leases || has_jumped(replica->coordinator->leases, at)) &&
        !begin(replica, at))
        return;
    count_read(replica, at, &shares->all[share]);
    compare(replica, at, share);
}

bool dkv_leases_cover_query(dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash) {
    bool has_level = dkv_has(replica->options.features->level, DKV_FEATURE_SETTLED_READS) ||
                     DKV_PLANTED(QUERY_AT_ANY_LEVEL);
    if (!has_level || !may_hold(replica)) return false;
    if (!dkv_leases_cover(replica, at, hash.token)) {
        want(replica, at, hash.token);
        return false;
    }
    dkv_store_entry newest = {0};
    dkv_store_peek(replica->options.store, hash, &newest);
    return dkv_settled_has(replica, hash.token, newest.version) || DKV_PLANTED(QUERY_UNSETTLED);
}

bool dkv_leases_prove(dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash,
                      const dkv_fetched *answer, bool is_fresh) {
    if (!is_fresh && !is_miss(at, answer)) return false;
    if (!is_current(replica, hash, answer) || !may_hold(replica)) return false;
    if (is_fresh && DKV_PLANTED(HIT_WITHOUT_LEASE)) return true;
    if (dkv_leases_cover(replica, at, hash.token)) return true;
    want(replica, at, hash.token);
    return false;
}

/* ---- events ---- */

static void forget_comparison(dkv_replica *replica, int64_t share) {
    replica->coordinator->leases->comparisons[share] = (comparison){.void_id = replica->last_id};
}

void dkv_leases_note_lack(dkv_replica *replica, uint64_t token) {
    int64_t share = dkv_shares_find(&replica->options.placement->shares, token);
    if (replica->coordinator->leases && share >= 0) forget_comparison(replica, share);
}

static void note_term(dkv_replica *replica, uint16_t peer, uint64_t term) {
    const dkv_shares *shares = &replica->options.placement->shares;
    if (replica->coordinator->leases->from[peer].term == term) return;
    replica->coordinator->leases->from[peer].term = term;
    for (uint32_t i = 0; i < shares->n; i++) {
        if (dkv_share_place(shares, i, peer) >= 0) forget_comparison(replica, i);
    }
}

static void note_digest(dkv_replica *replica, uint16_t peer, const dkv_message *reply) {
    const dkv_shares *shares = &replica->options.placement->shares;
    int64_t share = dkv_shares_find(shares, reply->lease.last);
    int place = share < 0 ? -1 : dkv_share_place(shares, (uint32_t)share, peer);
    if (place < 0) return;
    comparison *c = &replica->coordinator->leases->comparisons[share];
    if (reply->id <= c->void_id && !DKV_PLANTED(TAKE_EARLY_DIGEST)) return;
    const dkv_share *with = &shares->all[share];
    dkv_digest own = dkv_store_digest(replica->options.store, with->first, with->last).digest;
    if (own.lo == reply->lease.digest.lo && own.hi == reply->lease.digest.hi) {
        c->equal |= (uint16_t)(1u << place);
    }
}

static void note_grant(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                       const dkv_message *reply) {
    lease *l = &replica->coordinator->leases->from[peer];
    int64_t asked_ns = DKV_PLANTED(LEASE_FROM_ANSWER) ? at->now_ns : reply->lease.asked_ns;
    if (reply->id <= l->void_id || !reply->lease.term || asked_ns > at->now_ns) return;
    l->void_id = reply->id;
    l->until_ns = asked_ns + dkv_ns_of_ms(DKV_LEASE_MS);
    assert(l->until_ns <= at->now_ns + dkv_ns_of_ms(DKV_LEASE_MS) && "rule 2");
    note_term(replica, peer, reply->lease.term);
    if (reply->lease.compares) note_digest(replica, peer, reply);
}

void dkv_leases_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message) {
    if (message->kind == DKV_MSG_LEASE_REPLY) {
        if (replica->coordinator->leases) note_grant(replica, at, peer, message);
        return;
    }
    if (replica->coordinator->leases) {
        replica->coordinator->leases->from[peer].until_ns = 0;
        if (!DKV_PLANTED(TAKE_REVOKED))
            replica->coordinator->leases->from[peer].void_id = replica->last_id;
    }
    if (dkv_has(replica->options.features->level, DKV_FEATURE_FRESH_READS))
        dkv_heal_note_outrun(replica->heal, at);
    dkv_message reply = {.kind = DKV_MSG_REVOKE_REPLY, .id = message->id};
    at->effects->send(at->effects->user, link, &reply);
}
