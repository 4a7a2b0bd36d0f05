/* A majority has answered, but the round cannot end: the answers differ, or one of them is a
 * refusal. The remaining replicas could settle that, but so can another round without them. So the
 * round waits for them only briefly, and not at all for suspects (member/suspicion.c). A round that
 * lacks a majority of answers never hurries, or a slow cluster would make no progress. */
#include "coordinator/request/internal.h"
#include "coordinator/round/round.h"

bool dkv_round_needs_all(const dkv_round *round) {
    const write_request *w = round->first;
    while (w && w->r.level != DKV_LEVEL_ALL) w = w->update->next;
    return w != NULL;
}

static bool is_awaited(const dkv_round *round, unsigned i) {
    if (round->offer == OFFER_OPEN &&
        (dkv_replica_is_own(&round->r, i) || round->declined >> i & 1))
        return false;
    return DKV_SET(round->r.progress[i]) & PENDING;
}

static bool may_hurry(const dkv_replica *replica, const dkv_moment *at, const dkv_round *round) {
    if (!dkv_has_suspicion(replica) || dkv_round_needs_all(round)) return false;
    const request *r = &round->r;
    unsigned answered = 0;
    for (unsigned i = 0; i < r->n; i++) {
        answered += !is_awaited(round, i) && r->progress[i] != NOT_IN_SYNC &&
                    dkv_peers_reach(replica->options.peers, r->list[i]) == DKV_REACH_UP;
    }
    return 2 * answered > r->n && dkv_request_can_avoid(replica, at, r);
}

bool dkv_round_awaits_only_suspects(const dkv_replica *replica, const dkv_moment *at,
                                    const dkv_round *round) {
    for (unsigned i = 0; i < round->r.n; i++) {
        if (is_awaited(round, i) &&
            (dkv_replica_is_own(&round->r, i) ||
             !dkv_peers_is_avoided(replica->options.peers, at, round->r.list[i])))
            return false;
    }
    return may_hurry(replica, at, round);
}

void dkv_round_hurry(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (!may_hurry(replica, at, round)) return;
    int64_t due_ns = at->now_ns + 1;
    if (!dkv_round_awaits_only_suspects(replica, at, round))
        due_ns += dkv_peers_patience_ns(replica->options.peers);
    if (due_ns < round->r.task.timer.at_ns) dkv_replica_set_timer(replica, &round->r, due_ns);
}

void dkv_round_hurry_own_read(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (!dkv_has_suspicion(replica) || round->fetches_all || dkv_round_needs_all(round)) return;
    int64_t due_ns = at->now_ns + dkv_peers_patience_ns(replica->options.peers) / 2;
    if (due_ns < round->r.task.timer.at_ns) dkv_replica_set_timer(replica, &round->r, due_ns);
}
