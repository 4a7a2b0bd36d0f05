/* Starts the next work of a repair, and passes answers to their work; see repair.h. */
#include "heal/repair.h"

#define ASKS_MAX 32u                /* requests for sums and lists in flight */
#define TRANSFERS_WAITING_MAX 4096u /* found but not started; then the search pauses */

void dkv_repair_pump(repair *rep, const dkv_moment *at) {
    if (at->now_ns < rep->resume_ns) return;
    rep->resume_ns = 0;
    for (bool able = true; able;) {
        if (rep->resume_ns) return; /* other events come first, or this node's store was busy */
        if (rep->transfers_len > 0 && dkv_repair_may_transfer(rep, at)) {
            able = dkv_repair_transfer_begin(rep, at);
        } else if (rep->stack_len > 0 && rep->asks_in_flight < ASKS_MAX &&
                   rep->transfers_len < TRANSFERS_WAITING_MAX) {
            able = dkv_repair_find_next(rep) && dkv_repair_ask_next(rep, at);
        } else {
            break;
        }
    }
    /* The end of what is in flight calls this again, but may come later than the next group. */
    bool lacks_budget =
        rep->transfers_len > 0 && dkv_repair_gives_way(rep, at) && rep->heal->budget <= 0;
    if (rep->works && !lacks_budget) return;
    if (rep->transfers_len == 0 && rep->stack_len == 0) return;
    rep->resume_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_WINDOW_MS);
    if (rep->heal->window_end_ns > at->now_ns) rep->resume_ns = rep->heal->window_end_ns;
    if (!rep->works) rep->heard_ns = at->now_ns; /* not waiting for the peer: not stalled */
}

void dkv_repair_answered(task *t, const dkv_moment *at, const dkv_message *message) {
    work *w = (work *)t;
    w->repair->heard_ns = at->now_ns;
    if (w->is_transfer) {
        dkv_repair_transfer_answered(w, at, message);
    } else {
        dkv_repair_ask_answered(w, at, message);
    }
}
