/* Runs the updates of a round on the newest record, one after the other. update.c has the rules. */
#include <assert.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/edit/internal.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/request/internal.h"
#include "coordinator/round/parking.h"
#include "coordinator/round/round.h"

/* Lets a parked pop follow `w` if there is an item for it. Returns the update that runs next. */
static write_request *hand_over(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                                const dkv_edit *now, write_request *w) {
    write_request *next = w->update->next;
    bool has_pop =
        next && next->update->parked_ns && !next->update->is_withdrawn; /* of a former run */
    write_request *pop = now->changes && !has_pop ? dkv_parked_take(replica, at, round, now) : NULL;
    if (!pop) return next;
    if (!DKV_PLANTED(END_IN_ROUND)) dkv_replica_set_timer(replica, &pop->r, pop->r.deadline_ns);
    pop->r.phase = WRITE_IN_ROUND;
    pop->update->round = round;
    pop->update->joined_ns = at->now_ns;
    pop->update->next = next;
    w->update->next = pop;
    if (round->last == w) round->last = pop;
    return pop;
}

/* Whether the round began before the update's short ticket (doubt.h). The next one will not. */
static bool needs_later_ballot(const dkv_moment *at, const write_request *w, const dkv_edit *now) {
    dkv_hlc issued = w->asked.ticket.hlc;
    return dkv_ticket_is_short(w->asked.ticket) && now->ballot.hlc <= issued &&
           issued == dkv_hlc_bounded(issued, at->wall_ms);
}

/* Whether the update would keep the round from being ordered (outcome/poll.h), while ordinary
 * writes can still overtake it. Once the key has a ballot, these join the rounds. */
static bool is_latecomer(const dkv_replica *replica, const dkv_round *round,
                         const write_request *w) {
    return w->begun_ns > round->asked_ns && !round->offer && !w->update->parked_ns &&
           !dkv_version_is_ballot(round->proposer.accepted) &&
           dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS) &&
           !DKV_PLANTED(ADOPT_LATECOMER);
}

bool dkv_round_run_updates(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                           dkv_edit *now) {
    size_t receipts_len = 0;
    bool have_run = true;
    for (write_request *w = round->first, *next; w; w = next) {
        dkv_update *u = w->update;
        next = u->next;
        assert(w->r.phase == WRITE_IN_ROUND && "rule a");
        if (u->is_withdrawn) {
            dkv_round_take_out(w);
            dkv_round_answer(replica, at, w, NULL, DKV_ERR_CANCELLED, DKV_OUTCOME_NOT_APPLIED,
                             "the client has gone; nothing was changed");
            continue;
        }
        bool is_closed = round->workspace.reruns > OPEN_RERUNS && u->joined_ns > round->closed_ns;
        if (is_closed || is_latecomer(replica, round, w)) {
            dkv_round_take_out(w);
            u->blocker = (dkv_version){0};
            dkv_blocked_add(replica, at, w);
            continue;
        }
        bool is_run = !dkv_steps_intercept(replica, at, now, w) && !u->is_blocked;
        if (is_run && w->asked.ticket.hlc &&
            (receipts_len >= DKV_RECEIPTS_FULL || needs_later_ballot(at, w, now))) {
            u->is_blocked = true;
            u->blocker = (dkv_version){0};
        } else if (is_run && !u->gives_tickets && !(DKV_PLANTED(HAND_PAST_FENCE) && u->parked_ns) &&
                   !dkv_ticket_allows(replica, w->asked.ticket, now->ballot)) {
            dkv_round_take_out(w);
            w->stale = true;
            u->err = DKV_OK;
            u->version = now->ballot;
            dkv_round_answer(replica, at, w, NULL, DKV_ERR_DEADLINE, DKV_OUTCOME_NOT_APPLIED,
                             "the write has waited too long for its turn; nothing was written");
            continue;
        } else if (is_run) {
            dkv_edit_update(replica, at, now, w);
            if (w->asked.ticket.hlc && u->has_changed)
                receipts_len += dkv_receipt_len(dkv_receipt_value(&w->asked, &u->value).len);
        }
        if (!u->is_blocked && is_run && dkv_parking_wants(at, w)) {
            dkv_round_take_out(w);
            dkv_parked_add(replica, at, w);
            continue;
        }
        if (!u->is_blocked) {
            next = hand_over(replica, at, round, now, w);
            continue;
        }
        if (now->is_offer && u->blocker.hlc &&
            (u->blocked_ns < at->now_ns || dkv_blocked_is_held(w))) {
            have_run = false;
            continue;
        }
        dkv_round_take_out(w);
        (dkv_blocked_is_held(w) ? dkv_round_answer_held : dkv_blocked_add)(replica, at, w);
    }
    return have_run;
}
