/* Notes and counts the answers in a round, by the rules (c) to (e) of update.c. */
#include <assert.h>

#include "base/err.h"
#include "coordinator/request/internal.h"
#include "coordinator/round/round.h"
#include "heal/horizon.h"
#include "heal/pledge.h"

/* ---- noting ---- */

void dkv_round_forget_newest(dkv_round *round) {
    dkv_proposer_forget_value(&round->proposer);
    round->expires_ms = 0;
    round->has_value = round->is_doubtful = false;
    round->votes = round->holders = 0;
}

/* Notes the record in the promise of replica `i`. */
static void note_record(dkv_replica *replica, dkv_round *round, unsigned i,
                        const dkv_fetched *answer) {
    const dkv_record *record = &answer->record;
    bool doubts = dkv_horizon_is_doubtful(replica, round->r.hash.token, answer);
    if (doubts && round->has_sure) return;
    dkv_reported reported = dkv_proposer_note_promise(&round->proposer, record->version);
    if (reported == DKV_REPORTED_EARLIER) return;
    if (reported == DKV_REPORTED_LATER) {
        round->is_doubtful = doubts;
        round->kind = record->kind;
        round->last_write = record->version;
        round->expires_ms = record->expires_ms;
        round->has_value = record->kind == DKV_KIND_TOMBSTONE;
        round->votes = round->holders = 0;
    } else if (record->kind != round->kind) {
        /* It is a value that has expired, and one of the stores has a tombstone instead. */
        round->kind = DKV_KIND_TOMBSTONE;
        round->expires_ms = 0;
        round->has_value = true;
    }
    if (!dkv_version_is_none(answer->last_write)) round->last_write = answer->last_write;
    round->holders |= (uint16_t)(1u << i);
    if (answer->durable) round->votes |= (uint16_t)(1u << i);
    if (answer->version_only || round->has_value) return;
    round->expires_ms = record->expires_ms;
    round->type = record->type;
    round->has_value = !dkv_replica_keep(replica, &round->value, record->value);
    round->lacks_memory |= !round->has_value;
}

void dkv_round_note_promise(dkv_replica *replica, dkv_round *round, unsigned i,
                            const dkv_fetched *answer) {
    dkv_version stored = answer->err ? (dkv_version){0} : answer->record.version;
    dkv_version obstacle = dkv_paxos_obstacle(answer->promised, stored, round->proposer.ballot);
    dkv_proposer_note_obstacle(&round->proposer, obstacle);
    if (!dkv_version_is_none(obstacle) || (answer->err && answer->err != DKV_ERR_NOT_FOUND)) {
        round->r.progress[i] = FAILED;
        return;
    }
    round->r.progress[i] = answer->in_sync ? HAS : NOT_IN_SYNC;
    round->has_sure |= answer->in_sync;
    if (round->has_sure && round->is_doubtful) dkv_round_forget_newest(round);
    if (!answer->err) {
        note_record(replica, round, i, answer);
    } else if (!dkv_round_has_record(round)) {
        round->votes |= (uint16_t)(1u << i);
    }
}

void dkv_round_drop_void_promises(const dkv_replica *replica, dkv_round *round) {
    for (unsigned i = 0; i < round->r.n; i++) {
        if (dkv_replica_is_own(&round->r, i) || round->r.progress[i] == FAILED) continue;
        if (dkv_peers_run(replica->options.peers, round->r.list[i]) == round->runs[i]) continue;
        if (DKV_PLANTED(FORGET_PROMISES) || round->r.progress[i] == CONNECTING) continue;
        round->r.progress[i] = FAILED;
    }
}

void dkv_round_note_vote(dkv_round *round, unsigned i, int err, dkv_held held, bool in_sync) {
    progress voted = in_sync ? HAS : NOT_IN_SYNC;
    round->r.progress[i] = (uint8_t)(err ? FAILED : held == DKV_HELD ? voted : MAY_HAVE);
}

/* ---- counting ---- */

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

unsigned dkv_round_pledgers(const request *r) {
    unsigned places = 0;
    if (!dkv_pledges_are_given(r->placement->map)) return 0;
    for (unsigned i = 0; i < r->n; i++) places |= (unsigned)(r->progress[i] == NOT_IN_SYNC) << i;
    return places & ~(unsigned)r->quotas[0].places;
}

bool dkv_round_is_held_by_majority(const dkv_round *round, unsigned assumed) {
    request holders = narrowed(&round->r, round->holders | dkv_round_pledgers(&round->r), assumed);
    return dkv_round_has_majority(&holders, DKV_SET(HAS));
}

void dkv_round_find_guarantors(const dkv_replica *replica, dkv_round *round) {
    const request *r = &round->r;
    unsigned own = 1u << r->own_place, found = 0;
    round->guarantors = 0;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS)) return;
    for (unsigned i = 0; i < r->n; i++) found |= (unsigned)(r->progress[i] == HAS) << i;
    if (dkv_version_cmp(round->proposer.accepted, round->known)) found &= round->holders;
    for (const write_request *w = round->first; w; w = w->update->next) {
        if (w->update->has_changed && w->begun_ns > round->asked_ns) found = 0;
    }
    if (!(found & own) && dkv_trust_proves_absence(replica->options.trust, r->hash.token)) {
        dkv_store_entry stored = {0};
        dkv_store_peek(replica->options.store, r->hash, &stored);
        if (dkv_version_cmp(stored.version, round->proposer.ballot) < 0) found |= own;
    }
    round->guarantors = (uint16_t)found;
}

bool dkv_round_is_ordered(const dkv_round *round, unsigned i) {
    if (!round->guarantors) return false;
    if (round->offer) return true;    /* nobody stores it before a second replica has taken it */
    const quota *q = round->r.quotas; /* every confirmed write is on most of those that reads ask */
    if (DKV_PLANTED(ORDER_BY_NEWCOMERS))
        return 2 * __builtin_popcount(round->guarantors | 1u << i) > round->r.n;
    return 2 * __builtin_popcount((round->guarantors | 1u << i) & q->places) > q->n;
}

dkv_use dkv_round_first_use(const dkv_replica *replica, const dkv_round *round) {
    dkv_use first = DKV_USE_DELETE;
    for (const write_request *w = round->first; w; w = w->update->next) {
        if (w->update->has_changed && w->update->use < first) first = w->update->use;
    }
    return dkv_replica_granted_use(replica, first);
}
