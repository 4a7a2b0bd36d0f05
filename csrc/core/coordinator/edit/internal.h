/* What a conditional write, a command or a step of a transaction does to one value, and how it
 * waits for a lock. */
#ifndef DKV_COORDINATOR_EDIT_INTERNAL_H
#define DKV_COORDINATOR_EDIT_INTERNAL_H

#include "coordinator/internal.h"

/* ---- edit.c ---- */

/* Runs one update, and keeps its result in w->update. */
void dkv_edit_update(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, write_request *w);

/* ---- steps.c ---- */

/* What a transaction has begun must end, even if the disk is almost full by then. */
static inline void dkv_step_prepare(dkv_update *update, const dkv_request *asked) {
    dkv_step step;
    dkv_step_kind kind = dkv_step_of(asked, &step) ? step.kind : DKV_STEP_NONE;
    update->step = (uint8_t)kind;
    update->use = kind == DKV_STEP_PEEK || kind == DKV_STEP_CHECK ? DKV_USE_READ : asked->peer.use;
    update->needs_space = kind == DKV_STEP_LOCK || kind == DKV_STEP_COMMIT ||
                          kind == DKV_STEP_BEGIN || (kind == DKV_STEP_STAGE && step.has_state);
}

/* Performs the update if it is a step, or marks it as blocked if it must wait for a lock. Returns
 * false if it is an ordinary one that can run. */
bool dkv_steps_intercept(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                         write_request *w);

/* ---- blocked.c ---- */

/* Whether the lock that has blocked the update ends it (model/weight.h, rule 2). */
static inline bool dkv_blocked_is_held(const write_request *w) {
    const dkv_update *u = w->update;
    return w->asked.peer.weight && u->blocker.hlc && dkv_age_is_heavy(u->blocker_age);
}

/* The update, which is in no round, waits for the lock that has blocked it. */
void dkv_blocked_add(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Puts it at the end of the ring of its key: that of the parked pops, if it is one. */
void dkv_blocked_enlist(dkv_replica *replica, write_request *w);

/* It waits no longer. Accepts any write. */
void dkv_blocked_remove(dkv_replica *replica, write_request *w);

/* An UNLOCK has come for the key with this token. */
void dkv_blocked_wake(dkv_replica *replica, const dkv_moment *at, uint64_t token);

#endif
