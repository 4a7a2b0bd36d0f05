/* Conditional writes ("updates"): the new value of a key depends on the one before. A majority of
 * the key's replicas decides on each of them, so that none is lost and none counts twice, whatever
 * fails (CASPaxos: Rystsov, "CASPaxos: Replicated state machines without logs", 2018). There is
 * neither a leader nor a log, and nothing that a dead client could leave locked.
 *
 * A coordinator decides in *rounds*, by the same rules as cluster maps (model/paxos.h). The ballot
 * of a round is later than all versions of the key that the coordinator knows:
 *
 * 1. It asks all replicas for their record, and for a promise to vote for no earlier version
 *    (replica/promises.h).
 * 2. When a majority has promised, it runs the updates on the newest of these records, and sends
 *    the result as a record with the ballot as its version. An update is applied when a majority
 *    has voted for the record, and as many replicas as its level asks for have it on disk.
 *
 * If any write was confirmed before, one of the majority has it. Later writes that the updates have
 * not seen cannot be confirmed with an earlier version. So versions order all writes of the key,
 * and each update has seen the one before it. This holds for ordinary writes too: they are votes
 * without a promise, because they need not know the value before. They compete on equal terms, so a
 * key needs no special state, and applications can mix both kinds.
 *
 * Rules:
 * a. An update never runs again after its record was sent. If too few replicas vote for it, its
 *    outcome is UNKNOWN: a later round may have adopted the record. doubt.h finds that out.
 * b. The coordinator is a replica, and its own store gets the record before any vote counts. So a
 *    replica that has lost its disk, which counts again when it was compared with all others, finds
 *    every record for which its former store may have voted.
 * c. Only replicas in sync count, because the others may have lost votes. But if all replicas have
 *    answered, nobody can know more. A promise is void if the replica was started again since then:
 *    it may have lost its disk.
 * d. While the key moves, a round needs majorities of both lists of replicas. Replicas that reads
 *    do not ask yet need not be in sync: the others have everything.
 * e. Updates that change nothing, like a get or one whose condition does not hold, also need a
 *    majority that has voted for the record on which they depend. The round waits for the other
 *    replicas if the first answers do not show such a majority. If there is none, or a replica
 *    stays silent, the round sends the same record again with its own ballot. So after a failure
 *    the version of a key can change although its value does not, and then a write with
 *    DKV_IF_VERSION fails. The holders of leases must have the record too (holders.c).
 *
 * What an update does to the value is the matter of edit.c and steps.c. Replicas get only the
 * result. An update that finds the lock of a transaction leaves its round, and waits (blocked.c).
 * So may a pop that finds no item (parking.h).
 * If commands lack pages, the round loads them, and runs all updates again (workspace.h).
 *
 * With three replicas, both steps usually take one round trip (offer.h).
 *
 * All updates of a key meet at one coordinator if possible (meeting.h), and those that wait
 * there share the next round. Only the last change in a round has the ballot as its version. The
 * ones before it, which nobody can read any more, get earlier versions of their own.
 *
 * The phases of a round, and the functions that change them:
 *
 *   new -> PAUSES     dkv_update_begin: it will make an offer, which other updates can still join
 *                     ask_all: a bundle in flight writes the key (bundle.h)
 *   ASKS -> PAUSES    pause: a later promise is in the way, too few replicas can answer, votes
 *                     may be in flight or a holder lags (rule e), or the record has just expired
 *   PAUSES -> ASKS    round_due; it also asks again if replicas do not answer, see keeps_ballot
 *   ASKS -> end       end_unchanged: nothing changes
 *                     await_base: a move has ended, so the updates begin a new round
 *   ASKS -> WRITES    run: the record was sent
 *   WRITES -> ASKS    withdraw: both replicas have declined the offer
 *   WRITES -> end     settle: all replicas have answered or failed, or round_due has given
 *                     them up
 *
 * When a majority has voted, other updates of the key can begin the next round. */
#include <assert.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/owner.h"
#include "base/plant.h"
#include "coordinator/edit/ended.h"
#include "coordinator/edit/internal.h"
#include "coordinator/lease/leases.h"
#include "coordinator/lease/settled.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/bases.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/offer.h"
#include "coordinator/round/round.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "store/pages.h"

#define PAUSE_MAX_MS 64u /* before the next attempt */
#define ANSWER_MS 1000u  /* how long a round waits for a replica that is up and does not answer */
#define BALLOT_MS 4000u  /* ... and how long if there is no majority without it */

static const dkv_task_kind round_kind;

/* ---- life ---- */

/* The round that an update can join. After a change of the cluster map, it begins a new one. */
static dkv_round *current_round(const dkv_replica *replica, const write_request *w) {
    dkv_round *round = dkv_map_get(&replica->coordinator->current_rounds, w->r.hash.token);
    bool fits = round && round->r.placement == replica->options.placement &&
                round->r.database == w->r.database;
    return fits && dkv_slice_eq(round->r.key, w->r.key) ? round : NULL;
}

/* Other updates of the key cannot join this round any more. */
static void leave_to_next(dkv_replica *replica, const dkv_round *round) {
    if (dkv_map_get(&replica->coordinator->current_rounds, round->r.hash.token) != round) return;
    dkv_map_remove(&replica->coordinator->current_rounds, round->r.hash.token);
}

static void round_free(dkv_replica *replica, dkv_round *round) {
    leave_to_next(replica, round);
    dkv_replica_task_remove(replica, &round->r.task);
    *round->r.link = round->r.next;
    if (round->r.next) round->r.next->link = round->r.link;
    dkv_placement_release(round->r.placement);
    dkv_replica_drop(replica, &round->value);
    dkv_replica_drop(replica, &round->pages);
    dkv_replica_drop(replica, &round->receipts);
    dkv_workspace_clear(replica, &round->workspace);
    replica->coordinator->n_rounds--;
    free(round);
}

/* Returns NULL if there is no memory, or if the key has just moved to other nodes. */
static dkv_round *round_new(dkv_replica *replica, const write_request *w, bool *has_moved) {
    dkv_round *round = calloc(1, sizeof *round + w->r.key.len);
    if (!round) return NULL;
    request *r = &round->r;
    uint8_t *key = (uint8_t *)(round + 1);
    memcpy(key, w->r.key.data, w->r.key.len);
    r->database = w->r.database;
    r->key = (dkv_slice){key, w->r.key.len};
    r->hash = w->r.hash;
    r->op = DKV_OP_PUT;
    r->level = DKV_LEVEL_QUORUM;
    r->deadline_ns = INT64_MAX;
    dkv_replica_place_request(replica, r);
    dkv_request_enlist(&replica->coordinator->rounds, r);
    replica->coordinator->n_rounds++;
    *has_moved = r->own_place < 0;
    if (*has_moved || dkv_replica_task_set_timer(replica, &r->task, INT64_MAX) ||
        dkv_replica_task_add(replica, &r->task, &round_kind) ||
        dkv_map_set(&replica->coordinator->current_rounds, r->hash.token, round)) {
        round_free(replica, round);
        return NULL;
    }
    return round;
}

/* ---- answers to clients ---- */

/* Answers all updates of a round that has written nothing, and frees it. Without `detail`, the own
 * store has refused its record. */
static void refuse_all(dkv_replica *replica, const dkv_moment *at, dkv_round *round, int err,
                       const char *detail) {
    while (round->first) {
        write_request *w = round->first;
        dkv_round_take_out(w);
        /* The disk has filled up during the round. The client's next try will be passed on. */
        w->restarting |= err == DKV_ERR_NO_SPACE && dkv_ticket_is_marked(w->asked.ticket) &&
                         !w->r.to.link && w->r.level != DKV_LEVEL_ALL &&
                         dkv_meeting_is_only_full(replica, w->r.hash.token);
        dkv_round_answer(replica, at, w, round, err, DKV_OUTCOME_NOT_APPLIED,
                         detail ? detail : dkv_write_why_refused(w, err));
    }
    round_free(replica, round);
}

/* ---- round 1: promises ---- */

static bool is_impatient(const dkv_round *round) {
    return round->is_impatient || (round->is_hasty && !dkv_round_needs_all(round));
}

static bool issue_ballot(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    dkv_store_entry stored = {0};
    dkv_store_peek(replica->options.store, round->r.hash, &stored);
    bool is_behind = dkv_version_cmp(stored.version, round->proposer.accepted) < 0;
    round->known = is_behind ? round->proposer.accepted : stored.version;
    dkv_hlc after = round->proposer.highest.hlc;
    if (stored.version.hlc > after) after = stored.version.hlc;
    dkv_hlc hlc = dkv_replica_issue(replica, at, after);
    uint64_t run = dkv_store_position(replica->options.store).run;
    dkv_proposer_begin(&round->proposer, (dkv_version){hlc, DKV_BALLOT_ORIGIN | run});
    return hlc != 0;
}

/* Whether the round writes whatever it finds, so that rule (e) will not apply. */
static bool needs_no_vote(const dkv_replica *replica, const dkv_round *round) {
    const write_request *w = round->first;
    while (w && !w->asked.local.is_plain && w->update->step != DKV_STEP_SEAL) w = w->update->next;
    return w && dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
}

static void ask_one(dkv_replica *replica, const dkv_moment *at, dkv_round *round, unsigned i) {
    uint16_t peer = round->r.list[i];
    dkv_message ask = {.kind = DKV_MSG_FETCH, .id = round->r.task.id};
    ask.fetch.database = round->r.database;
    ask.fetch.key = round->r.key;
    ask.fetch.version_only = !round->fetches_all;
    ask.fetch.needs_no_vote = needs_no_vote(replica, round);
    ask.fetch.ballot = round->proposer.ballot;
    dkv_reach reach = dkv_peers_want(replica->options.peers, at, peer);
    if (dkv_restart_spares(replica, at, peer, round->first->begun_ns)) reach = DKV_REACH_DOWN;
    round->r.progress[i] = reach == DKV_REACH_DOWN ? FAILED : CONNECTING;
    if (reach != DKV_REACH_UP) return;
    round->runs[i] = dkv_peers_run(replica->options.peers, peer);
    dkv_peers_send(replica->options.peers, at, peer, &ask);
    round->r.progress[i] = ASKED;
}

/* Whether the round resolves a transaction, soon after a replica has left an offer
 * unanswered. Writing the decision again costs less than a second wait with locked keys. */
static bool follows_silence(const dkv_replica *replica, const dkv_moment *at,
                            const dkv_round *round) {
    return round->first->update->step == DKV_STEP_ABORT &&
           at->now_ns < replica->coordinator->offers_ns && !DKV_PLANTED(AWAIT_SILENT_TWICE);
}

static void ask_others(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    round->offer = OFFER_NONE;
    round->is_hasty |= follows_silence(replica, at, round);
    dkv_replica_set_timer(replica, &round->r, round->asked_ns + dkv_ns_of_ms(ANSWER_MS));
    for (unsigned i = 0; i < round->r.n; i++) {
        if (dkv_replica_is_own(&round->r, i)) continue;
        ask_one(replica, at, round, i);
        round->is_hasty |= dkv_peers_is_suspected(replica->options.peers, at, round->r.list[i]);
    }
}

/* Begins round 1. May end the round. */
static void ask_all(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (dkv_map_get(&replica->coordinator->bundled, round->r.hash.token)) {
        round->r.phase = ROUND_PAUSES;
        dkv_replica_set_timer(replica, &round->r, at->now_ns + dkv_ns_of_ms(PAUSE_MAX_MS));
        return;
    }
    bool can_ask = issue_ballot(replica, at, round);
    if (!can_ask || dkv_replica_task_renew(replica, &round->r.task)) {
        refuse_all(replica, at, round, can_ask ? DKV_ERR_NO_MEMORY : DKV_ERR_CLOCK,
                   "no later version of the key can be made; nothing was written");
        return;
    }
    round->r.phase = ROUND_ASKS;
    round->is_idle = false;
    round->asked_ns = at->now_ns;
    dkv_replica_set_timer(replica, &round->r, at->now_ns + dkv_ns_of_ms(ANSWER_MS));
    dkv_round_forget_newest(round);
    round->has_sure = false;
    if (replica->promises && dkv_promises_cover(replica->promises, round->proposer.ballot) &&
        dkv_offer_is_possible(replica, at, round)) {
        round->offer = OFFER_PREPARED;
        memset(round->r.progress, NOT_ASKED, sizeof round->r.progress);
        dkv_round_hurry_own_read(replica, at, round);
    } else {
        ask_others(replica, at, round);
    }
    dkv_message own = {.kind = DKV_MSG_FETCH, .id = round->r.task.id};
    own.fetch.database = round->r.database;
    own.fetch.key = round->r.key;
    own.fetch.needs_no_vote = needs_no_vote(replica, round);
    if (!round->offer || !DKV_PLANTED(NO_OWN_PROMISE)) own.fetch.ballot = round->proposer.ballot;
    round->r.progress[round->r.own_place] = ASKED;
    /* Last, because its answer may end the round. */
    dkv_serve_fetch(replica, at, 0, replica->options.placement->self, &own);
}

static void refuse_if_overdue(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                              write_request *w) {
    if (at->now_ns < dkv_replica_patient_until(replica, w->begun_ns)) return;
    dkv_round_take_out(w);
    dkv_round_answer(replica, at, w, round, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_NOT_APPLIED,
                     "too few replicas that are in sync can be reached; nothing was written");
}

/* Tries again later. Refuses updates that have waited for too long because too few replicas can
 * vote. */
static void pause(dkv_replica *replica, const dkv_moment *at, dkv_round *round, bool lacks_votes) {
    for (write_request *w = round->first, *next; lacks_votes && w; w = next) {
        next = w->update->next;
        refuse_if_overdue(replica, at, round, w);
    }
    if (!round->first) {
        round_free(replica, round);
        return;
    }
    uint64_t most_ms = round->tries < 6 ? UINT64_C(1) << round->tries : PAUSE_MAX_MS;
    round->tries++;
    round->r.phase = ROUND_PAUSES;
    int64_t pause_ns = (int64_t)dkv_rand_below(&replica->rand, (uint64_t)dkv_ns_of_ms(most_ms));
    dkv_replica_set_timer(replica, &round->r, at->now_ns + pause_ns);
}

static void run(dkv_replica *replica, const dkv_moment *at, dkv_round *round, bool has_expired);

/* Runs the updates as soon as it is known whether the newest record has expired. If it has expired
 * since the replicas were asked, neither verdict is safe: it may have been renewed meanwhile, or
 * else a client may have found it missing before its update joined the round. */
static void consider_life(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    int64_t until_ns = dkv_replica_patient_until(replica, round->first->begun_ns);
    life found = dkv_replica_life(replica, at, at->now_ns, until_ns, round->expires_ms);
    bool has_just_expired =
        found == EXPIRED &&
        dkv_replica_life(replica, at, round->asked_ns, until_ns, round->expires_ms) == LIVES;
    if (found == MAY_HAVE_EXPIRED && round->offer) {
        ask_others(replica, at, round); /* they may have a newer record */
    } else if (found == UNDECIDED || has_just_expired) {
        pause(replica, at, round, false);
    } else if (found == MAY_HAVE_EXPIRED) {
        refuse_all(replica, at, round, DKV_ERR_UNAVAILABLE,
                   TIME_IS_UNKNOWN "; nothing was written");
    } else {
        run(replica, at, round, found == EXPIRED);
    }
}

/* Whether the update deletes an expired value only to free its space. Nobody waits for that. */
static bool reclaims(const write_request *w) {
    return w->asked.condition == DKV_IF_ABSENT && w->update->if_end_ms;
}

static bool only_reclaims(const dkv_round *round) {
    const write_request *w = round->first;
    while (w && reclaims(w)) w = w->update->next;
    return !w || DKV_PLANTED(RECLAIM_HOLDS_UP);
}

/* Such a deletion waits for all answers, because any replica may have a newer write of level ONE.
 * It waits only briefly if it shares the round with other updates. */
static bool must_hear_all(const dkv_moment *at, const dkv_round *round) {
    const write_request *w = round->first;
    while (w && !reclaims(w)) w = w->update->next;
    if (!w || DKV_PLANTED(RECLAIM_PAST_WEAK)) return false;
    if (round->is_impatient && !only_reclaims(round)) return false;
    if (round->fetches_all) return true; /* such a write may have been reported already */
    return at->now_ns < w->begun_ns + dkv_ns_of_ms(ANSWER_MS);
}

/* Unlike dkv_round_hurry, this works at every feature level and for updates of every level. */
static void hurry_if_shared(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (only_reclaims(round) || !dkv_round_has_majority(&round->r, DKV_SET(HAS))) return;
    int64_t due_ns = at->now_ns + dkv_peers_patience_ns(replica->options.peers);
    if (due_ns < round->r.task.timer.at_ns) dkv_replica_set_timer(replica, &round->r, due_ns);
}

static void consider_promises(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (round->r.awaits_holders) { /* it sets this timer again if it still does */
        round->r.awaits_holders = false;
        dkv_replica_set_timer(replica, &round->r, round->asked_ns + dkv_ns_of_ms(ANSWER_MS));
    }
    if (round->lacks_memory) {
        refuse_all(replica, at, round, DKV_ERR_BUSY, TOO_MANY_VALUES);
        return;
    }
    progress own = round->r.progress[round->r.own_place];
    bool is_sure = own == HAS || (own == NOT_IN_SYNC && DKV_PLANTED(OFFER_OUT_OF_SYNC));
    bool hears_all = must_hear_all(at, round);
    if (round->offer && is_sure && !hears_all &&
        (round->has_value || !dkv_round_has_record(round))) {
        consider_life(replica, at, round);
        return;
    }
    if (round->offer) ask_others(replica, at, round);
    dkv_round_drop_void_promises(replica, round);
    if (!dkv_round_has_majority(&round->r, DKV_SET(HAS))) {
        bool is_refused = dkv_proposer_is_refused(&round->proposer);
        if (!dkv_round_has_majority(&round->r, DKV_SET(HAS) | PENDING) ||
            (is_refused && dkv_round_awaits_only_suspects(replica, at, round))) {
            pause(replica, at, round, !is_refused);
        } else if (is_refused) {
            dkv_round_hurry(replica, at, round);
        }
    } else if (hears_all && dkv_proposer_is_refused(&round->proposer)) {
        pause(replica, at, round, false); /* a refusal hides that replica's record */
    } else if (hears_all && dkv_replica_count(&round->r, PENDING)) {
        hurry_if_shared(replica, at, round);
    } else if (dkv_round_has_record(round) && !round->has_value) {
        if (round->r.progress[round->r.own_place] == ASKED) { /* it may have the value */
            dkv_round_hurry_own_read(replica, at, round);
            return;
        }
        round->fetches_all = true; /* this node's own record is not the newest */
        ask_all(replica, at, round);
    } else {
        consider_life(replica, at, round);
    }
}

/* ---- the updates ---- */

static void settle(dkv_replica *replica, const dkv_moment *at, dkv_round *round);

static void begin_writing(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    round->r.phase = ROUND_WRITES;
    dkv_workspace_clear(replica, &round->workspace);
    dkv_replica_set_timer(replica, &round->r, at->now_ns + dkv_ns_of_ms(DKV_TIMEOUT_DEFAULT_MS));
    for (write_request *w = round->first; w; w = w->update->next) {
        if (w->update->has_changed) w->r.phase = WRITE_VOTED;
    }
    if (DKV_PLANTED(ANSWER_AT_HAND_OVER) && round->last && round->last->update->parked_ns) {
        write_request *last = round->last;
        dkv_round_take_out(last);
        dkv_round_answer_result(replica, at, last, NULL);
    }
}

/* A WATCH also needs the version of a tombstone. */
static bool learns_version(const write_request *w) {
    return w->update->was_present || w->r.op == DKV_OP_GET;
}

/* The index has no room for the pages of all updates. Pops and notes run again without the pushes.
 */
static void refuse_first_use(dkv_replica *replica, const dkv_moment *at, dkv_round *round, int err,
                             const char *why) {
    dkv_use first = dkv_round_first_use(replica, round);
    for (write_request *w = round->first, *next; w; w = next) {
        next = w->update->next;
        if (dkv_replica_granted_use(replica, w->update->use) > first) continue;
        dkv_round_take_out(w);
        dkv_round_answer(replica, at, w, round, err, DKV_OUTCOME_NOT_APPLIED, why);
    }
    if (round->first) {
        ask_all(replica, at, round);
    } else {
        round_free(replica, round);
    }
}

/* Sends the new record, first to this node's own store, which can still refuse it. */
static void write_record(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                         const dkv_edit *now) {
    dkv_message apply;
    const char *why = NULL;
    if (dkv_horizon_is_closed(replica, round->r.hash, round->proposer.ballot) &&
        !DKV_PLANTED(WRITE_CLOSED_BALLOT)) { /* the round has waited long, for pages perhaps */
        pause(replica, at, round, false);
        return;
    }
    int err = dkv_base_list_pages(replica, round, now, &why);
    if (!err) err = dkv_replica_task_renew(replica, &round->r.task);
    if (!err) err = dkv_round_make_apply(replica, at, round, now, &apply);
    if (!err) err = dkv_base_apply_here(replica, at, round, &apply);
    if (err && why) {
        refuse_first_use(replica, at, round, err, why);
        return;
    }
    if (err) {
        refuse_all(replica, at, round, err, NULL);
        return;
    }
    dkv_store_entry own = {0};
    dkv_store_peek(replica->options.store, round->r.hash, &own);
    assert(round->r.own_place >= 0 && dkv_version_cmp(own.version, apply.apply.version) >= 0 &&
           "rule b");
    for (write_request *w = round->first; !now->changes && w; w = w->update->next) {
        if (learns_version(w))
            w->update->version = round->proposer.ballot; /* which the key has now */
    }
    begin_writing(replica, at, round);
    for (unsigned i = 0; i < round->r.n; i++) {
        apply.terms.is_ordered = dkv_round_is_ordered(round, i);
        bool is_sent = dkv_replica_is_own(&round->r, i) ||
                       dkv_base_send_apply(replica, at, round, round->r.list[i], &apply);
        round->r.progress[i] = is_sent ? ASKED : FAILED;
    }
    dkv_replica_drop(replica, &round->value);
    dkv_replica_drop(replica, &round->pages);
    dkv_replica_drop(replica, &round->receipts);
    settle(replica, at, round);
}

/* Begins the next round with the updates that have waited for the end of this one. */
static void begin_next(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    write_request *w = round->later;
    round->later = round->latest = NULL;
    leave_to_next(replica, round);
    while (w) {
        write_request *next = w->update->next;
        w->update->next = NULL;
        w->update->round = NULL;
        dkv_update_begin(replica, at, w);
        w = next;
    }
}

/* Ends a round that changes nothing. An update that joined it after the replicas had been asked may
 * have begun after a write that they have confirmed since they answered. So it runs again in the
 * next round. (If a round writes, the votes for its record prove that there is no such write.) */
static void end_unchanged(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    dkv_round_assert_majority(&round->r, round->votes); /* rule e */
    while (round->first) {
        write_request *w = round->first;
        assert(!w->update->has_changed && "rule e");
        dkv_round_take_out(w);
        if (w->update->joined_ns > round->asked_ns) {
            dkv_round_leave_to_later(round, w);
        } else {
            dkv_round_answer_result(replica, at, w, round);
        }
    }
    begin_next(replica, at, round);
    round_free(replica, round);
}

/* A majority has voted for the newest record, and nothing changes. */
static void end_if_settled(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                           const dkv_edit *now) {
    dkv_version newest = round->proposer.accepted;
    dkv_round_wait wait = dkv_round_await_holders(replica, at, round);
    if (wait != DKV_ROUND_GOES_ON && DKV_PLANTED(RENEW_FOR_HOLDER)) {
        round->r.awaits_holders = false;
        write_record(replica, at, round, now);
    } else if (wait == DKV_ROUND_GOES_ON && dkv_shown_return(replica, round->r.hash, newest)) {
        dkv_round_note_settled(replica, round, newest);
        end_unchanged(replica, at, round);
    } else if (wait != DKV_ROUND_WAITS) {
        pause(replica, at, round, false); /* a holder lags, or the own store has a newer record */
    }
}

/* Whether a replica that may have a newer write of level ONE is about to answer. The record that
 * the round sends again would replace that write. Only level ALL waits for slow peers. */
static bool expects_weak_write(const dkv_round *round) {
    if (DKV_PLANTED(RENEW_PAST_WEAK)) return false;
    return round->r.progress[round->r.own_place] == ASKED ||
           (dkv_round_needs_all(round) && dkv_replica_count(&round->r, PENDING));
}

/* Waits for more votes for the newest record (rule e): for replicas that have not answered, and for
 * a moment for those whose disks may be about to get it. Returns false if no wait can help. */
static bool await_votes(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (is_impatient(round)) return false;
    if (dkv_round_is_chosen(round, PENDING) || expects_weak_write(round)) {
        dkv_round_hurry(replica, at, round);
        return true;
    }
    const write_request *w = round->first;
    bool is_early = at->now_ns < w->begun_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
    if (!is_early) return false;
    if (!dkv_round_is_chosen(round, PENDING | DKV_SET(HAS))) return false;
    pause(replica, at, round, false);
    return true;
}

/* Rules 3 and 7 of bases.h. Returns false if the round can write. Otherwise it may have ended. */
static bool await_base(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                       const dkv_edit *now) {
    if (!dkv_base_is_needed(round, now)) return false;
    bool is_here = dkv_store_has_base(replica->options.store, round->r.hash, now->before.version);
    if (is_here && (dkv_round_is_held_by_majority(round, 0) || DKV_PLANTED(SEND_TO_FEW)))
        return false;
    if (dkv_base_move_has_ended(replica, round)) {
        dkv_round_leave_all_to_later(round);
        begin_next(replica, at, round);
        round_free(replica, round);
        return true;
    }
    if (dkv_base_is_flat_here(replica, round)) round->fetches_all = false;
    bool may_come = is_here && dkv_round_is_held_by_majority(round, PENDING);
    if (!may_come || is_impatient(round)) dkv_base_send(replica, at, round);
    if (may_come) { /* those that have answered may catch up before the others answer */
        uint64_t wait_ms = replica->options.timing.attempt_ms;
        wait_ms <<= round->tries < 5 ? round->tries++ : 5;
        dkv_replica_set_timer(replica, &round->r, at->now_ns + dkv_ns_of_ms(wait_ms));
    } else {
        pause(replica, at, round, false);
    }
    return true;
}

static unsigned count_declared_lost(const dkv_replica *replica) {
    const dkv_trust *trust = replica->options.trust;
    unsigned n = 0;
    DKV_EACH_MEMBER(m, trust->map) n += trust->lost_ms[m] != 0;
    return n;
}

/* If a page is gone, the other replicas have a newer record by now, or it is lost. The pages of a
 * large STAGE come from its sender instead, and the other updates don't depend on that node. */
static void pages_loaded(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    dkv_round *round = DKV_OWNER(workspace, dkv_round, workspace);
    if (workspace->err == DKV_ERR_BUSY) {
        refuse_all(replica, at, round, DKV_ERR_BUSY, TOO_MANY_VALUES);
    } else if (workspace->err && workspace->source && !DKV_PLANTED(FAIL_WITH_STAGE)) {
        workspace->source = 0;
        for (write_request *w = round->first, *next; w; w = next) {
            next = w->update->next;
            if (w->update->step == DKV_STEP_STAGE) refuse_if_overdue(replica, at, round, w);
        }
        pause(replica, at, round, false);
    } else if (workspace->err) {
        pause(replica, at, round, true);
    } else if (round->r.phase == ROUND_ASKS) {
        consider_promises(replica, at, round);
    }
}

static void load_pages(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    dkv_workspace *workspace = &round->workspace;
    if (round->offer)
        dkv_replica_set_timer(replica, &round->r, round->asked_ns + dkv_ns_of_ms(ANSWER_MS));
    if (workspace->reruns <= OPEN_RERUNS) round->closed_ns = at->now_ns;
    workspace->err = dkv_workspace_load(replica, at, workspace, pages_loaded);
    if (workspace->err) pages_loaded(replica, at, workspace);
}

/* A key without a record may have been deleted at any time up to its horizon. */
static dkv_version last_write_of(const dkv_replica *replica, const dkv_round *round) {
    if (dkv_round_has_record(round)) return round->last_write;
    return (dkv_version){dkv_horizon_at(replica, round->r.hash.token), UINT64_MAX};
}

/* Whether commands have hidden a field that another round may have renewed since the promises. Only
 * votes can rule that out. Asking again, as for a key, might never end in a hash with many ends. */
static bool has_field_just_expired(dkv_replica *replica, const dkv_moment *at,
                                   const dkv_round *round, const dkv_edit *edit) {
    return edit->field_passed_ms && !DKV_PLANTED(EXPIRE_UNVOTED) &&
           dkv_replica_life(replica, at, round->asked_ns, at->now_ns, edit->field_passed_ms) ==
               LIVES;
}

/* Runs all updates of the round on the newest record. If rule (e) makes the round wait, they run
 * again after the next answer. */
static void run(dkv_replica *replica, const dkv_moment *at, dkv_round *round, bool has_expired) {
    if (dkv_workspace_is_loading(&round->workspace)) return;
    if (!round->offer) dkv_round_assert_majority(&round->r, UINT_MAX);
    dkv_version newest = round->proposer.accepted;
    dkv_record record = {.database = round->r.database,
                         .key = round->r.key,
                         .version = newest,
                         .kind = DKV_KIND_TOMBSTONE};
    bool is_lost =
        DKV_PLANTED(COUNT_ANY_LOSS) && 2 * count_declared_lost(replica) > round->r.quotas[0].n;
    if (dkv_round_has_record(round) && round->kind == DKV_KIND_VALUE && !is_lost) {
        record.kind = DKV_KIND_VALUE;
        record.value = dkv_buf_slice(&round->value);
        record.type = round->type;
        record.expires_ms = dkv_replica_end_to_keep(replica, at, newest, round->expires_ms);
    }
    round->has_expired = has_expired && !DKV_PLANTED(IGNORE_END);
    dkv_edit now = dkv_edit_begin(&record, round->has_expired);
    now.keeps_expired = now.has_expired && dkv_notifier_classes(replica, at) &
                                               dkv_ended_classes(dkv_ended_kind(&record));
    now.last_write = last_write_of(replica, round);
    now.ballot = round->proposer.ballot;
    now.is_offer = round->offer == OFFER_PREPARED;
    now.workspace = &round->workspace;
    dkv_workspace_begin_run(replica, now.workspace);
    bool have_run = dkv_round_run_updates(replica, at, round, &now);
    for (write_request *w = round->first; w; w = w->update->next) {
        dkv_update *u = w->update;
        u->version = learns_version(w) ? newest : (dkv_version){0};
        if (!u->change) continue;
        u->version = round->proposer.ballot;
        u->version.origin -= now.changes - u->change;
    }
    if (DKV_PLANTED(SKIP_EMPTY_ROUND) && record.kind != DKV_KIND_VALUE && !now.value.is_present) {
        for (write_request *w = round->first; w; w = w->update->next)
            w->update->has_changed = false;
        now.changes = 0;
    }
    bool must_write = now.changes || now.seals ||
                      has_field_just_expired(replica, at, round, &now) ||
                      (DKV_PLANTED(ALWAYS_RENEW) && now.value.is_present);
    if (!round->first) {
        round_free(replica, round);
    } else if (dkv_workspace_lacks(now.workspace)) {
        load_pages(replica, at, round);
    } else if (now.is_offer) {
        if (have_run && now.changes && dkv_offer_send(replica, at, round, &now)) {
            begin_writing(replica, at, round);
            settle(replica, at, round);
        } else {
            ask_others(replica, at, round);
            consider_promises(replica, at, round);
        }
    } else if (!must_write && dkv_round_is_chosen(round, 0)) {
        end_if_settled(replica, at, round, &now);
    } else if (must_write || !await_votes(replica, at, round)) {
        if (!await_base(replica, at, round, &now)) write_record(replica, at, round, &now);
    }
    dkv_edit_free(&now);
}

/* ---- round 2: votes ---- */

/* Too few replicas can vote for the record. Updates that changed nothing may run again (rule a). */
static void give_up(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    while (round->first) {
        write_request *w = round->first;
        dkv_round_take_out(w);
        if (w->update->has_changed && !DKV_PLANTED(RUN_AGAIN)) {
            dkv_round_answer(
                replica, at, w, round, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_UNKNOWN,
                "the outcome of the write is unknown: too few replicas have voted for it, "
                "because some failed, or another node has written the key at the same time; "
                "read the key");
            continue;
        }
        w->in_time_ns = 0;
        dkv_round_leave_to_later(round, w);
    }
}

/* Replica `i` has answered an offer. If it has declined, or the own sync is put off, the majority
 * waits for the third replica. That must not hide that this one is slow. */
static void measure_offer(dkv_replica *replica, const dkv_moment *at, const dkv_round *round,
                          int i) {
    request seen = round->r;
    seen.progress[seen.own_place] = seen.progress[i] = HAS;
    for (write_request *w = round->first; w; w = w->update->next) {
        if (!w->in_time_ns) dkv_grants_measure(replica, at, w, &seen);
    }
}

/* Whether the update, which has reached its level, waits for further replicas (leases.h). */
static bool is_held_up(dkv_replica *replica, const dkv_moment *at, const dkv_round *round,
                       write_request *w) {
    bool shows = dkv_settled_is_required(replica) && !DKV_PLANTED(SHOW_IN_ROUND); /* rule 17 */
    if (!w->update->has_changed && !w->asked.awaits_all && !shows) return false;
    request seen = round->r;
    if (dkv_round_only_syncs(round)) seen.progress[seen.own_place] = HAS; /* offer.h, rule 7 */
    if (round->skips_own && w->asked.peer.awaits_briefly &&
        seen.progress[seen.own_place] == ASKED && !DKV_PLANTED(AWAIT_OWN_DISK_TWICE))
        dkv_grants_leave_own_disk(replica, at);
    return dkv_grants_hold_up(replica, at, w, &seen);
}

/* Nothing was written, so the updates run again, together with those that have come since. */
static void withdraw(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    for (write_request *w = round->first; w; w = w->update->next) {
        w->r.phase = WRITE_IN_ROUND;
        w->in_time_ns = 0;
    }
    if (round->later) {
        *(round->last ? &round->last->update->next : &round->first) = round->later;
        round->last = round->latest;
        round->later = round->latest = NULL;
    }
    if (round->first) {
        ask_all(replica, at, round);
    } else {
        round_free(replica, round);
    }
}

/* Answers all updates whose outcome is certain. May end the round. */
static void settle(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    if (round->offer == OFFER_OPEN) {
        dkv_offer_fate fate = dkv_offer_settle(round);
        if (fate == DKV_OFFER_WITHDRAWN) withdraw(replica, at, round);
        if (fate != DKV_OFFER_FAILED) return;
    }
    bool is_decided = dkv_round_has_majority(&round->r, DKV_SET(HAS));
    if (is_decided) dkv_round_assert_majority(&round->r, UINT_MAX);
    if (round->is_outbid && is_decided) {
        round->is_outbid = false;
        dkv_replica_set_timer(replica, &round->r,
                              at->now_ns + dkv_ns_of_ms(DKV_TIMEOUT_DEFAULT_MS));
    } else if (round->is_outbid) {
        dkv_round_hurry(replica, at, round);
    }
    bool is_pending = dkv_replica_count(&round->r, DKV_SET(ASKED)) > 0;
    for (write_request *w = round->first, *next; is_decided && w; w = next) {
        next = w->update->next;
        bool may_reach = dkv_round_reaches_level(&round->r, w, CONFIRMED | DKV_SET(ASKED));
        if (!dkv_round_reaches_level(&round->r, w, CONFIRMED) && may_reach) continue;
        bool has_result = may_reach || w->update->err;
        bool awaits = dkv_settled_is_required(replica) ? has_result : may_reach;
        if (awaits && is_held_up(replica, at, round, w)) continue;
        dkv_round_take_out(w);
        if (has_result) {
            dkv_round_note_settled(replica, round, round->proposer.ballot);
            dkv_round_answer_result(replica, at, w, round);
        } else {
            dkv_round_answer(
                replica, at, w, round, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_UNKNOWN,
                "a majority of the replicas has applied the write, but not all of them");
        }
    }
    if (!is_decided && !dkv_round_has_majority(&round->r, DKV_SET(HAS) | DKV_SET(ASKED))) {
        give_up(replica, at, round);
        is_decided = true;
    }
    if (is_decided) begin_next(replica, at, round);
    bool only_syncs =
        dkv_round_only_syncs(round) && dkv_replica_count(&round->r, DKV_SET(ASKED)) == 1;
    if (only_syncs) { /* no replica can decline it now */
        dkv_replica_drop(replica, &round->value);
        dkv_replica_drop(replica, &round->receipts);
    }
    bool is_needed = round->first || round->later;
    if (round->first && round->first->held_ns) return;
    if (is_pending && (is_needed || replica->coordinator->n_rounds <= DKV_REQUESTS_MAX)) return;
    dkv_write_leave_hints(replica, &round->r);
    round_free(replica, round);
}

/* ---- events ---- */

bool dkv_rounds_will_write(const dkv_replica *replica, uint64_t token) {
    const dkv_round *round = dkv_map_get(&replica->coordinator->current_rounds, token);
    return round && (round->offer != OFFER_TAKEN || round->later);
}

void dkv_rounds_resume(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_round *round = dkv_map_get(&replica->coordinator->current_rounds, token);
    if (round && round->r.phase == ROUND_PAUSES)
        dkv_replica_set_timer(replica, &round->r, at->now_ns);
}

void dkv_rounds_wake_idle(dkv_replica *replica, const dkv_moment *at) {
    if (!replica->coordinator->has_idle_rounds) return;
    replica->coordinator->has_idle_rounds = false;
    for (request *r = replica->coordinator->rounds; r; r = r->next) {
        if (((dkv_round *)r)->is_idle) dkv_replica_set_timer(replica, r, at->now_ns);
    }
}

void dkv_update_begin(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (DKV_PLANTED(DOUBT_UPDATES) &&
        (w->r.level != DKV_LEVEL_ALL || w->r.deadline_ns - at->now_ns < dkv_ns_of_ms(4000))) {
        dkv_round_answer(replica, at, w, NULL, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_UNKNOWN, "");
        return;
    }
    dkv_round *round = current_round(replica, w);
    bool is_new = !round, has_moved = false;
    if (is_new) round = round_new(replica, w, &has_moved);
    if (!round) {
        dkv_round_answer_unbegun(replica, at, w, has_moved);
        return;
    }
    w->r.phase = WRITE_IN_ROUND;
    w->update->round = round;
    w->update->joined_ns = at->now_ns;
    if (w->update->step == DKV_STEP_UNLOCK) dkv_blocked_wake(replica, at, w->r.hash.token);
    bool had_time = round->first && round->r.phase == ROUND_ASKS && only_reclaims(round);
    dkv_round_line_up(round, w);
    if (had_time) hurry_if_shared(replica, at, round);
    dkv_clock_observe(&replica->clock, at->wall_ms, w->asked.ticket.hlc);
    dkv_hlc seen = dkv_hlc_bounded(w->asked.last_seen.hlc, at->wall_ms); /* only a hint */
    if (w->update->step == DKV_STEP_SEAL) dkv_clock_observe(&replica->clock, at->wall_ms, seen);
    if (is_new) dkv_proposer_note_obstacle(&round->proposer, (dkv_version){.hlc = seen});
    bool is_idle = dkv_step_only_tidies(w->update->step) && !w->asked.awaits_all &&
                   !dkv_map_get(&replica->coordinator->blocked, w->r.hash.token) &&
                   !dkv_map_get(&replica->coordinator->parked, w->r.hash.token);
    if (!is_idle) dkv_rounds_wake_idle(replica, at);
    /* An UNLOCK that waits for a bundle joins this round instead, before it runs. */
    const dkv_gathered_key *key = dkv_map_get(&replica->coordinator->gathered, w->r.hash.token);
    if (key) dkv_replica_task_wake(replica, key->batch, at->now_ns - 1);
    if (is_new && dkv_offer_is_possible(replica, at, round)) { /* others of this moment can join */
        round->r.phase = ROUND_PAUSES;
        round->is_idle = is_idle;
        replica->coordinator->has_idle_rounds |= is_idle;
        dkv_replica_set_timer(replica, &round->r,
                              at->now_ns + (is_idle ? dkv_ns_of_ms(DKV_IDLE_MS) : 0));
    } else if (is_new) {
        ask_all(replica, at, round);
    }
}

void dkv_update_timer(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_round *round = w->update->round;
    bool has_voted = w->r.phase == WRITE_VOTED, is_held = w->held_ns;
    if (is_held && at->now_ns >= w->held_ns + dkv_ns_of_ms(DKV_AWAITS_MS))
        dkv_offers_pause(replica, at);
    if (is_held && (at->now_ns < w->r.deadline_ns || !is_held_up(replica, at, round, w))) {
        settle(replica, at, round);
        return;
    }
    dkv_round_take_out(w);
    dkv_round_answer(
        replica, at, w, round, DKV_ERR_DEADLINE,
        has_voted ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NOT_APPLIED,
        is_held && has_voted
            ? "the deadline passed while a replica without the write held a lease: its "
              "outcome is unknown; read the key"
        : has_voted ? "the deadline passed before enough replicas had confirmed the write: its "
                      "outcome is unknown; read the key"
                    : "the deadline passed before the replicas could decide; nothing was written");
    if (is_held) {
        settle(replica, at, round);
    } else if (!round->first && round->r.phase != ROUND_WRITES) {
        round_free(replica, round);
    }
}

static void round_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                           const dkv_message *message) {
    dkv_round *round = (dkv_round *)t;
    int i = dkv_replica_place(&round->r, peer);
    if (i < 0 || round->r.progress[i] != ASKED) return;
    if (message->kind == DKV_MSG_FETCH_REPLY && round->r.phase == ROUND_ASKS) {
        dkv_round_note_promise(replica, round, (unsigned)i, &message->fetch_reply);
        consider_promises(replica, at, round);
    } else if (message->kind == DKV_MSG_APPLY_REPLY && round->r.phase == ROUND_WRITES) {
        int err = message->apply_reply.err;
        bool was_open = round->offer == OFFER_OPEN && round->declined;
        round->is_outbid |= !err && message->apply_reply.held != DKV_HELD;
        if (round->offer == OFFER_OPEN) measure_offer(replica, at, round, i);
        if (!round->offer || dkv_offer_answered(replica, at, round, (unsigned)i, err)) {
            dkv_round_note_vote(round, (unsigned)i, err, message->apply_reply.held,
                                !message->apply_reply.not_in_sync);
        }
        if (round->offer == OFFER_OPEN && round->declined) { /* the other's disk may hang */
            dkv_replica_set_timer(replica, &round->r, at->now_ns + dkv_ns_of_ms(ANSWER_MS));
            dkv_round_hurry(replica, at, round);
        } else if (was_open) {
            dkv_replica_set_timer(replica, &round->r,
                                  at->now_ns + dkv_ns_of_ms(DKV_TIMEOUT_DEFAULT_MS));
        }
        settle(replica, at, round);
    }
}

static void round_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    dkv_round *round = (dkv_round *)t;
    bool in_sync = dkv_trust_proves_absence(replica->options.trust, round->r.hash.token);
    if (round->r.phase != ROUND_WRITES) return;
    round->is_outbid |= round->own_applied.held != DKV_HELD;
    dkv_round_note_vote(round, (unsigned)round->r.own_place, event->err, round->own_applied.held,
                        in_sync);
    settle(replica, at, round);
}

/* A new ballot may need a new write of META (replica/promises.h). If that takes a replica longer
 * than ANSWER_MS, asking again would discard each of its promises just before it comes. */
static bool keeps_ballot(const dkv_moment *at, const dkv_round *round) {
    return round->r.phase == ROUND_ASKS && !round->offer &&
           !dkv_proposer_is_refused(&round->proposer) &&
           !dkv_round_has_majority(&round->r, DKV_SET(HAS)) &&
           at->now_ns < round->asked_ns + dkv_ns_of_ms(BALLOT_MS) && !DKV_PLANTED(OUTRUN_PROMISE);
}

static void round_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_round *round = (dkv_round *)t;
    request *r = &round->r;
    if (r->awaits_holders) {
        consider_promises(replica, at, round);
        return;
    }
    if (r->phase != ROUND_WRITES) {
        bool lacks_own = r->phase == ROUND_ASKS && r->progress[r->own_place] == ASKED;
        if (lacks_own) dkv_replica_note_disk_stall(replica, at);
        round->is_impatient |= r->phase == ROUND_ASKS;
        if (keeps_ballot(at, round)) {
            dkv_replica_set_timer(replica, r, at->now_ns + dkv_ns_of_ms(ANSWER_MS));
            return;
        }
        round->fetches_all |= lacks_own;
        round->skips_own |= lacks_own;
        ask_all(replica, at, round);
        return;
    }
    if (round->offer == OFFER_OPEN) dkv_offers_pause(replica, at);
    if (dkv_offer_outwaits_silence(round)) {
        dkv_replica_set_timer(replica, r, at->now_ns + dkv_ns_of_ms(ANSWER_MS));
        return;
    }
    for (unsigned i = 0; i < r->n; i++) {
        if (r->progress[i] == ASKED) r->progress[i] = FAILED;
    }
    settle(replica, at, round);
}

static void round_del(dkv_replica *replica, task *t) {
    round_free(replica, (dkv_round *)t);
}

static const dkv_task_kind round_kind = {
    .answered = round_answered, .stored = round_stored, .due = round_due, .del = round_del};

static void peer_changed(dkv_replica *replica, const dkv_moment *at, dkv_round *round, unsigned i) {
    bool is_up = dkv_peers_reach(replica->options.peers, round->r.list[i]) == DKV_REACH_UP;
    progress was = round->r.progress[i];
    if (round->r.phase == ROUND_ASKS && !round->offer) {
        if (is_up && was == CONNECTING) ask_one(replica, at, round, i);
        if (!is_up && was == HAS && DKV_PLANTED(FORGET_PROMISES)) return;
        if (!is_up) round->r.progress[i] = FAILED;
        if (!is_up && was != FAILED) consider_promises(replica, at, round);
    } else if (round->r.phase == ROUND_WRITES && !is_up && was == ASKED) {
        round->r.progress[i] = FAILED;
        settle(replica, at, round);
    }
}

void dkv_rounds_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    for (request *r = replica->coordinator->rounds, *next; r; r = next) {
        next = r->next; /* the call may end this round and begin others, but ends no other one */
        int i = dkv_replica_place(r, peer);
        if (i >= 0) peer_changed(replica, at, (dkv_round *)r, (unsigned)i);
    }
}
