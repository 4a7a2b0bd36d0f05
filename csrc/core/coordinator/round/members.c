/* The two lists of a round: the updates that take part, and those that wait for the next round. */
#include <assert.h>

#include "base/plant.h"
#include "coordinator/round/round.h"

/* An UNLOCK comes first, or the others would have to wait for it. Then come those that have waited.
 * A busy coordinator sends its next LOCK together with the UNLOCK, and would starve them. */
static bool goes_ahead(const dkv_update *u) {
    return u->step == DKV_STEP_UNLOCK || (u->is_blocked && !DKV_PLANTED(STARVE_WAITER));
}

void dkv_round_line_up(dkv_round *round, write_request *w) {
    bool is_later = round->r.phase == ROUND_WRITES;
    write_request **last = is_later ? &round->latest : &round->last;
    write_request **place = is_later ? &round->later : &round->first;
    if (!goes_ahead(w->update) && *last) place = &(*last)->update->next;
    while (w->update->step != DKV_STEP_UNLOCK && *place && goes_ahead((*place)->update))
        place = &(*place)->update->next;
    w->update->next = *place;
    *place = w;
    if (!w->update->next) *last = w;
}

void dkv_round_take_out(write_request *w) {
    dkv_round *round = w->update->round;
    write_request *before = NULL, *at = round->first;
    write_request **first = &round->first, **last = &round->last;
    while (at && at != w) before = at, at = at->update->next;
    if (!at) {
        first = &round->later;
        last = &round->latest;
        for (before = NULL, at = round->later; at != w; at = at->update->next) before = at;
    }
    *(before ? &before->update->next : first) = w->update->next;
    if (*last == w) *last = before;
    w->update->round = NULL;
    w->update->next = NULL;
}

void dkv_round_leave_to_later(dkv_round *round, write_request *w) {
    assert((w->r.phase != WRITE_VOTED || DKV_PLANTED(RUN_AGAIN)) && "rule a");
    w->r.phase = WRITE_IN_ROUND;
    w->update->round = round;
    *(round->latest ? &round->latest->update->next : &round->later) = w;
    round->latest = w;
}

void dkv_round_leave_all_to_later(dkv_round *round) {
    while (round->first) {
        write_request *w = round->first;
        dkv_round_take_out(w);
        dkv_round_leave_to_later(round, w);
    }
}
