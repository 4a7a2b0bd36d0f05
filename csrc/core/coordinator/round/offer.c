#include "coordinator/round/offer.h"

#include "base/err.h"
#include "coordinator/edit/offer_checks.h"
#include "coordinator/lease/leases.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/bases.h"
#include "coordinator/round/round.h"
#include "heal/horizon.h"
#include "member/stalls.h"

#define ALL_THREE 7u    /* a mask of places */
#define PAUSE_MS 10000u /* rule 6 */

bool dkv_offer_is_in_sync(const dkv_replica *replica, uint64_t token) {
    return dkv_trust_proves_absence(replica->options.trust, token) ||
           DKV_PLANTED(OFFER_OUT_OF_SYNC);
}

/* ---- the receiver ---- */

/* If the sender had no record, it may have forgotten a tombstone that this replica still has. */
static bool is_newer(const dkv_store_entry *stored, dkv_version previous) {
    if (DKV_PLANTED(IGNORE_PREVIOUS) || dkv_version_is_none(stored->version)) return false;
    if (previous.origin) return dkv_version_cmp(stored->version, previous) > 0;
    return stored->kind != DKV_KIND_TOMBSTONE || stored->version.hlc > previous.hlc;
}

bool dkv_offer_take(dkv_replica *replica, dkv_key_hash hash, const dkv_message *message) {
    dkv_promises *promises = replica->promises;
    dkv_version ballot = message->apply.version;
    dkv_store_entry stored = {0};
    if (!promises || !dkv_offer_is_in_sync(replica, hash.token)) return false;
    if (!dkv_promises_cover(promises, ballot) && !DKV_PLANTED(OFFER_UNCOVERED)) return false;
    dkv_store_peek(replica->options.store, hash, &stored);
    dkv_version obstacle = dkv_promises_obstacle(promises, hash.token, stored.version, ballot);
    if (!dkv_version_is_none(obstacle) || is_newer(&stored, message->terms.previous)) return false;
    if (!DKV_PLANTED(SKIP_PEER_CHECK) &&
        !dkv_checks_hold(replica, hash.token, message->terms.checks)) {
        return false;
    }
    if (!dkv_base_fits_offer(replica, hash, message)) return false;
    dkv_promises_give(promises, hash, ballot);
    return true;
}

/* ---- the coordinator ---- */

/* Rule 6, for these replicas. `reads` and `others` are masks of places in `list`. */
static bool may_offer_to(dkv_replica *replica, const dkv_moment *at, const uint16_t *list,
                         unsigned reads, unsigned others) {
    const dkv_peers *peers = replica->options.peers;
    bool is_replica = false;
    if (at->now_ns < replica->coordinator->offers_ns) return false;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_OFFERS)) return false;
    if (reads != ALL_THREE || (others != reads && !DKV_PLANTED(OFFER_WHILE_MOVING))) return false;
    for (unsigned i = 0; i < 3; i++) {
        if (list[i] == replica->options.placement->self) {
            is_replica = true;
        } else if (dkv_restart_want(replica, at, list[i]) != DKV_REACH_UP ||
                   dkv_peers_is_avoided(peers, at, list[i]) ||
                   dkv_grants_is_slow(replica, at, list[i]) ||
                   dkv_peers_write_err(peers, list[i])) {
            return false;
        }
    }
    return is_replica;
}

void dkv_offers_pause(dkv_replica *replica, const dkv_moment *at) {
    if (dkv_peers_has_just_resumed(replica->options.peers, at)) return; /* no peer is to blame */
    replica->coordinator->offers_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
}

bool dkv_offer_fits(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, token, &replicas);
    return may_offer_to(replica, at, replicas.list, replicas.reads, replicas.others);
}

static bool may_change(const write_request *w) {
    const dkv_update *u = w->update;
    return dkv_op_writes(w->r.op) && u->step != DKV_STEP_PEEK && u->step != DKV_STEP_CHECK &&
           u->step != DKV_STEP_SEAL;
}

bool dkv_offer_is_possible(dkv_replica *replica, const dkv_moment *at, const dkv_round *round) {
    const request *r = &round->r;
    const write_request *w = round->first;
    if (round->has_offered || round->tries || round->fetches_all || round->is_impatient) {
        return false;
    }
    while (w && !may_change(w)) w = w->update->next;
    return w && may_offer_to(replica, at, r->list, r->quotas[0].places, r->quotas[1].places) &&
           dkv_offer_is_in_sync(replica, r->hash.token);
}

/* Rule 7: whether nobody gains from the own vote, as long as both others answer. */
static bool needs_no_own_vote(const dkv_round *round) {
    for (const write_request *w = round->first; w; w = w->update->next) {
        const dkv_update *u = w->update;
        bool is_patient = w->asked.awaits_all || u->is_patient || dkv_step_only_tidies(u->step);
        if (!is_patient || w->r.level == DKV_LEVEL_ALL) return false;
    }
    return true;
}

bool dkv_offer_is_due(const dkv_replica *replica, uint64_t token) {
    const dkv_round *round = dkv_map_get(&replica->coordinator->current_rounds, token);
    if (!round || round->is_idle || round->tries) return false;
    return round->offer == OFFER_PREPARED || round->r.phase == ROUND_PAUSES;
}

const dkv_message *dkv_offer_to_follow(const dkv_replica *replica, dkv_key_hash hash) {
    const dkv_round *round = dkv_map_get(&replica->coordinator->current_rounds, hash.token);
    if (!round || round->offer != OFFER_OPEN || round->declined || round->later ||
        round->r.hash.tag != hash.tag || round->offered.pages.proof || !needs_no_own_vote(round))
        return NULL;
    dkv_store_entry own = {0};
    dkv_store_peek(replica->options.store, hash, &own);
    bool is_newest = dkv_version_cmp(own.version, round->offered.apply.version) <= 0;
    return is_newest || DKV_PLANTED(FOLLOW_PAST_OWN) ? &round->offered : NULL;
}

/* Returns false if the own store refuses the record. */
static bool apply_here(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    const dkv_record *record = &round->offered.apply;
    if (dkv_horizon_is_closed(replica, round->r.hash, record->version)) return false;
    dkv_store_let_wait(replica->options.store, needs_no_own_vote(round));
    int err = dkv_base_apply_here(replica, at, round, &round->offered);
    dkv_store_let_wait(replica->options.store, false);
    if (err) return false;
    if (DKV_PLANTED(VOTE_LATE)) round->own_applied.held = DKV_HELD;
    if (DKV_PLANTED(COUNT_UNSYNCED)) round->r.progress[round->r.own_place] = HAS;
    return true;
}

bool dkv_offer_send(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                    const dkv_edit *edit) {
    const dkv_store *store = replica->options.store;
    dkv_message *offer = &round->offered;
    dkv_record record = dkv_edit_record(edit);
    dkv_buf value = {0};
    if (dkv_store_admits(store, record.kind, record.key.len + record.value.len) ||
        dkv_store_admits_key(store, round->r.hash) ||
        dkv_base_list_pages(replica, round, edit, &(const char *){0}) ||
        !dkv_base_pages_fit(replica, round, &record) ||
        dkv_replica_keep(replica, &value, record.value) ||
        dkv_replica_task_renew(replica, &round->r.task) ||
        dkv_round_make_apply(replica, at, round, edit, offer)) {
        dkv_replica_drop(replica, &value);
        return false;
    }
    dkv_replica_drop(replica, &round->value);
    round->value = value;
    round->offer = OFFER_OPEN;
    round->has_offered = true;
    offer->apply.value = dkv_buf_slice(&round->value);
    offer->terms.kind = DKV_TERMS_OFFER;
    offer->terms.checks = edit->checks;
    for (unsigned i = 0; i < round->r.n; i++) {
        round->r.progress[i] = ASKED;
        if (dkv_replica_is_own(&round->r, i)) continue;
        round->runs[i] = dkv_peers_run(replica->options.peers, round->r.list[i]);
        if (!dkv_peers_send(replica->options.peers, at, round->r.list[i], offer)) {
            round->declined |= (uint16_t)(1u << i);
        }
    }
    offer->terms.kind = DKV_TERMS_ROUND;
    offer->terms.checks = (dkv_slice){0};
    if (DKV_PLANTED(OWN_STORE_FIRST)) apply_here(replica, at, round);
    return true;
}

/* Those that have declined get the record as in any round. */
static void insist(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    for (unsigned i = 0; i < round->r.n; i++) {
        if (!(round->declined >> i & 1) || round->r.progress[i] != ASKED) continue;
        if (!dkv_peers_send(replica->options.peers, at, round->r.list[i], &round->offered)) {
            round->r.progress[i] = FAILED;
        }
    }
    round->declined = 0;
}

static void fail_all(dkv_round *round) {
    for (unsigned i = 0; i < round->r.n; i++) round->r.progress[i] = FAILED;
    round->declined = 0;
}

bool dkv_offer_answered(dkv_replica *replica, const dkv_moment *at, dkv_round *round, unsigned i,
                        int err) {
    uint64_t run = dkv_peers_run(replica->options.peers, round->r.list[i]);
    if (err == DKV_OFFER_DECLINED) {
        round->declined |= (uint16_t)(1u << i);
    } else if (run != round->runs[i] && !DKV_PLANTED(COUNT_FORMER_RUN)) {
        round->r.progress[i] = FAILED;
        return false;
    } else if (round->offer == OFFER_OPEN && !err) {
        if (DKV_PLANTED(OWN_STORE_FIRST) || apply_here(replica, at, round)) {
            round->offer = OFFER_TAKEN;
        } else if (DKV_PLANTED(VOTE_WITHOUT_OWN)) {
            round->offer = OFFER_TAKEN;
            round->r.progress[round->r.own_place] = FAILED;
        } else {
            fail_all(round);
            return false;
        }
    }
    if (round->offer == OFFER_TAKEN) insist(replica, at, round);
    return err != DKV_OFFER_DECLINED;
}

static bool all_need_all(const write_request *w) {
    while (w && w->r.level == DKV_LEVEL_ALL) w = w->update->next;
    return !w;
}

bool dkv_offer_outwaits_silence(const dkv_round *round) {
    return round->offer == OFFER_OPEN && round->first && all_need_all(round->first) &&
           all_need_all(round->later) && !DKV_PLANTED(DROP_OFFER_AT_ALL);
}

dkv_offer_fate dkv_offer_settle(dkv_round *round) {
    const request *r = &round->r;
    unsigned others = ((1u << r->n) - 1) & ~(1u << r->own_place);
    if (round->declined == others || (round->declined && DKV_PLANTED(WITHDRAW_OFFER))) {
        round->offer = OFFER_NONE;
        round->declined = 0;
        return DKV_OFFER_WITHDRAWN;
    }
    for (unsigned i = 0; i < r->n; i++) {
        if ((others & ~(unsigned)round->declined) >> i & 1 && r->progress[i] == ASKED)
            return DKV_OFFER_WAITS;
    }
    round->offer = OFFER_NONE;
    fail_all(round);
    return DKV_OFFER_FAILED;
}
