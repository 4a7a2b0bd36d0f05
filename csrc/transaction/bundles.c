/* How attempts use bundles (transaction.h, rules 22 and 23). */
#include "transaction/internal.h"

void dkv_slot_gather(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot,
                     const dkv_request *asked) {
    const dkv_attempt *a = slot->attempt;
    dkv_gathered_step step = {asked, slot->hash, &slot->callee, .bundled = &slot->bundled};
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
        if (!moment || moment != a->slots[0]->bundled.moment) return false;
        if (dkv_slot_needs_stage(a->slots[i])) return false;
    }
    for (size_t i = 0; i < a->n_slots; i++) a->slots[i]->is_checked = true;
    return true;
}
