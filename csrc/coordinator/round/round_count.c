/* Counts the answers in a round, by the rules (c) to (e) of update.c. */
#include <assert.h>

#include "coordinator/request/internal.h"
#include "coordinator/round/round.h"

/* Whether a majority of these replicas has a progress in `set`. Those that are not in sync count
 * only if nobody else could know more: all others have answered, or have the key too (c, d). */
static bool has_majority_of(const request *r, const quota *q, unsigned set) {
    dkv_tally tally = {.needs = q->needs,
                       .yes = dkv_replica_count_in(r, q, set | DKV_SET(NOT_IN_SYNC))};
    for (unsigned i = 0; i < r->n; i++) {
        tally.voters += q->places >> i & 1 && !r->placement->map->members[r->list[i]].lost;
    }
    bool has_others = q != r->quotas || DKV_PLANTED(VOTE_TOO_EARLY);
    if (!has_others) tally.forgot = tally.yes - dkv_replica_count_in(r, q, set);
    return dkv_tally_is_enough(&tally);
}

bool dkv_round_has_majority(const request *r, unsigned set) {
    const quota *q = r->quotas;
    bool is_moving = q[0].places != q[1].places;
    return has_majority_of(r, q, set) && (!is_moving || has_majority_of(r, q + 1, set));
}

void dkv_round_assert_majority(const request *r, unsigned places) {
    if (DKV_PLANTED(VOTE_TOO_EARLY)) return;
    for (const quota *q = r->quotas; q < r->quotas + 2; q++) {
        unsigned sure = 0, yes = 0, voters = 0;
        for (unsigned i = 0; i < r->n; i++) {
            if (!(q->places >> i & 1)) continue;
            voters += !r->placement->map->members[r->list[i]].lost;
            if (!(places >> i & 1)) continue;
            sure += r->progress[i] == HAS;
            yes += r->progress[i] == HAS || r->progress[i] == NOT_IN_SYNC;
        }
        assert((2 * (q == r->quotas ? sure : yes) > q->n || yes >= voters) && "rules c and d");
    }
}

bool dkv_round_reaches_level(const request *r, const write_request *w, unsigned set) {
    const dkv_cluster_map *map = r->placement->map;
    bool needs_all = dkv_op_level(w->r.op, w->r.level) == DKV_LEVEL_ALL;
    for (unsigned i = 0; needs_all && i < r->n; i++) {
        bool is_missing = !(DKV_SET(r->progress[i]) & set);
        if (is_missing && !map->members[r->list[i]].lost) return false;
    }
    return true;
}

/* As if only the replicas at these places had answered, and those with a progress in `assumed`. */
static request narrowed(const request *r, unsigned places, unsigned assumed) {
    request voters = *r;
    for (unsigned i = 0; i < r->n; i++) {
        if (DKV_SET(r->progress[i]) & assumed) {
            voters.progress[i] = HAS;
        } else if (!(places >> i & 1)) {
            voters.progress[i] = FAILED;
        }
    }
    return voters;
}

bool dkv_round_is_chosen(const dkv_round *round, unsigned assumed) {
    request voters = narrowed(&round->r, round->votes, assumed);
    bool is_enough = dkv_round_has_majority(&voters, DKV_SET(HAS));
    for (const write_request *w = round->first; is_enough && w; w = w->update->next) {
        is_enough = dkv_round_reaches_level(&voters, w, DKV_SET(HAS) | DKV_SET(NOT_IN_SYNC));
    }
    return is_enough;
}

bool dkv_round_is_held_by_majority(const dkv_round *round, unsigned assumed) {
    request holders = narrowed(&round->r, round->holders, assumed);
    return dkv_round_has_majority(&holders, DKV_SET(HAS));
}

dkv_use dkv_round_first_use(const dkv_replica *replica, const dkv_round *round) {
    dkv_use first = DKV_USE_DELETE;
    for (const write_request *w = round->first; w; w = w->update->next) {
        if (w->update->has_changed && w->update->use < first) first = w->update->use;
    }
    return dkv_replica_granted_use(replica, first);
}
