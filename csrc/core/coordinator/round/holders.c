/* A round that changes nothing has found a record for which a majority has voted. Its answers show
 * that record, so it must settle it first (leases.h, rule 17).
 *
 * It never sends the record again under its own ballot for a holder's sake. The holder has not been
 * heard, and may have a confirmed write of level ONE, which that ballot would replace. */
#include "coordinator/lease/leases.h"
#include "coordinator/lease/settled.h"
#include "coordinator/request/internal.h"
#include "coordinator/round/round.h"

/* Whether one of these replicas has answered without the record, and can be asked again. */
static bool has_answer_from(const dkv_replica *replica, const request *r, unsigned places) {
    for (unsigned i = 0; i < r->n; i++) {
        if (!(places >> i & 1) || DKV_SET(r->progress[i]) & PENDING) continue;
        if (dkv_peers_reach(replica->options.peers, r->list[i]) == DKV_REACH_UP) return true;
    }
    return false;
}

dkv_round_wait dkv_round_await_holders(dkv_replica *replica, const dkv_moment *at,
                                       dkv_round *round) {
    request *r = &round->r;
    dkv_version newest = round->proposer.accepted;
    /* Rule 13 leaves a node that grants no leases only such rounds as need all replicas. */
    if (!dkv_grants_are_known(replica, r)) return DKV_ROUND_GOES_ON;
    unsigned places = dkv_grants_holders(replica, at, r, newest) & ~(unsigned)round->holders;
    if (!places || DKV_PLANTED(REFUSE_PAST_HOLDER)) {
        dkv_grants_pass_over(replica, r, newest, round->holders);
        return DKV_ROUND_GOES_ON;
    }
    if (!round->held_ns) round->held_ns = at->now_ns;
    int64_t look_ns = dkv_grants_urge(replica, at, r, places, round->held_ns);
    if (has_answer_from(replica, r, places)) return DKV_ROUND_ASKS_AGAIN;
    r->awaits_holders = true;
    dkv_replica_set_timer(replica, r, look_ns);
    return DKV_ROUND_WAITS;
}

void dkv_round_note_settled(dkv_replica *replica, const dkv_round *round, dkv_version version) {
    if (dkv_grants_are_known(replica, &round->r))
        dkv_settled_add(replica, round->r.hash.token, version);
}
