/* All keys and fields of an attempt expire by one time, `now`, which is also the TIME of its
 * scripts. Steps read the keys at different moments, and each by the clock of its coordinator.
 *
 * 1. A key that a step has found alive is absent if its end is not after that time. The check
 *    comes later, so it notices a renewal. A heavy attempt with one key has no check, and keeps the
 *    verdict of its step.
 * 2. A step that finds a value expired tells its end, at feature level 6. The value cannot come
 *    back, so the time moves up to that end, and the commands run again.
 * 3. A key that is read late may have expired and been deleted or replaced, which leaves no end to
 *    tell. So the time also moves to the present if another key or field has ended meanwhile. That
 *    happens at most MOVES_MAX times, or a script whose keys keep expiring might never end.
 * 4. Otherwise the time stands, because scripts may make the names of keys from it. */
#include "transaction/internal.h"

#define MOVES_MAX 8u
#define VISIT_WORK 20u

void dkv_attempt_give_times(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    a->n_read_in_time = a->n_read;
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        t->time_us = dkv_edit_reserve_times(replica, at, a->now, t->kept.asked.commands);
    }
}

static bool judges(const dkv_attempt *a) {
    return !a->now.is_guess && (!a->budget || a->n_slots > 1 || DKV_PLANTED(EXPIRE_UNCHECKED));
}

bool dkv_slot_has_ended(const dkv_slot *slot) {
    uint64_t end_ms = dkv_end_ms(slot->found.state.end);
    return end_ms && end_ms <= slot->attempt->now.earliest_ms && judges(slot->attempt) &&
           !DKV_PLANTED(PROLONG_READ_KEY);
}

/* The ends that the attempt's time has not reached; 0: there is none. */
typedef struct ends_ahead {
    uint64_t expired_ms; /* the latest one of a value that was found expired */
    uint64_t living_ms;  /* no other key or field ends before this one */
} ends_ahead;

static ends_ahead find_ends(const dkv_attempt *a) {
    ends_ahead found = {0};
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_budget_spend(a->budget, VISIT_WORK);
        const dkv_state *state = &a->slots[i]->found.state;
        uint64_t end_ms = dkv_end_ms(state->end);
        dkv_field_ends fields;
        if (end_ms && end_ms <= a->now.earliest_ms) continue;
        if (!state->is_present) {
            if (end_ms > found.expired_ms) found.expired_ms = end_ms;
            continue;
        }
        if (dkv_field_ends_read(state->type, state->bytes, &fields) &&
            !DKV_PLANTED(TIME_BEFORE_FIELD))
            end_ms = dkv_sooner_ms(end_ms, fields.first_ms);
        found.living_ms = dkv_sooner_ms(found.living_ms, end_ms);
    }
    return found;
}

void dkv_attempt_settle_time(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    ends_ahead ends = find_ends(a);
    bool may_move = ends.living_ms && a->n_read != a->n_read_in_time && a->n_slots > 1 &&
                    a->n_moves < MOVES_MAX && !DKV_PLANTED(TIME_BEFORE_READS);
    if (!judges(a) || (!ends.expired_ms && !may_move)) return;
    dkv_time present;
    dkv_replica_time(replica, at, at->now_ns, &present);
    /* A coordinator with a wrong time must not end the keys of others. */
    bool is_credible = ends.expired_ms <= present.earliest_ms + 2 * DKV_DRIFT_MAX_MS;
    uint64_t to_ms = is_credible && !DKV_PLANTED(TIME_BEFORE_END) ? ends.expired_ms : 0;
    if (may_move && ends.living_ms <= present.earliest_ms && to_ms < present.earliest_ms)
        to_ms = present.earliest_ms;
    if (to_ms <= a->now.earliest_ms) return;
    a->now.earliest_ms = to_ms;
    a->now.latest_ms = to_ms + (present.latest_ms - present.earliest_ms);
    a->n_moves++;
    a->has_results = false;
    dkv_attempt_give_times(replica, at, a);
}
