/* How attempts use bundles (transaction.h, rules 22 and 23). */
#include "coordinator/round/offer.h"
#include "transaction/internal.h"

#define YIELDS_MAX 3u

bool dkv_attempt_yields_to_offer(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    bool has_begun = a->n_read || a->n_in_flight || a->n_guessing;
    if (has_begun || !a->awaits_all || !a->guesses || a->n_yields == YIELDS_MAX) return false;
    for (size_t i = 0; i < a->n_slots; i++) {
        if (!dkv_offer_is_due(replica, a->slots[i]->hash.token)) continue;
        a->n_yields++;
        dkv_replica_task_wake(replica, &a->task, at->now_ns + 1);
        return true;
    }
    return false;
}

void dkv_slot_gather(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot,
                     const dkv_request *asked) {
    const dkv_attempt *a = slot->attempt;
    dkv_gathered_step step = {
        asked, slot->hash, {.callee = &slot->callee}, .bundled = &slot->bundled};
    dkv_step stage;
    dkv_buf pages = {0};
    if (slot->step == DKV_STEP_LOCK && a->has_results && dkv_slot_needs_stage(slot) &&
        !dkv_edit_new_pages(&slot->edit, &pages)) {
        stage = (dkv_step){DKV_STEP_STAGE, a->id, .state = dkv_state_of(&slot->edit),
                           .pages = dkv_buf_slice(&pages)};
        step.stage = &stage;
        step.guess = slot->found.state;
    }
    dkv_gather(replica, at, &step);
    dkv_buf_free(&pages);
}

bool dkv_attempt_check_by_bundle(dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots; i++) {
        uint64_t moment = a->slots[i]->bundled.moment;
        bool is_same = moment == a->slots[0]->bundled.moment || DKV_PLANTED(CHECK_BY_ANY_BUNDLE);
        if (!moment || !is_same) return false;
        if (dkv_slot_needs_stage(a->slots[i])) return false;
    }
    for (size_t i = 0; i < a->n_slots; i++) a->slots[i]->is_checked = true;
    return true;
}
