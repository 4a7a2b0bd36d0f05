/* Sends the steps of an attempt (transaction.h). The phases, and the functions that change them:
 *
 *   READS -> CHECKS       read_keys: all keys are read, and the results of the run are final
 *   CHECKS -> COMMITS     commit: all keys are intact, and some change
 *   COMMITS -> CHECKS     await_commit: its offer could not make the checks
 *   COMMITS -> RESOLVES   await_commit: its outcome is unknown. A resolver begins in this phase
 *   RESOLVES -> FINISHES  resolve_heavy: the attempt runs. Nothing is sent
 *   any -> UNLOCKS        succeed: the members get their results
 *                         give_up: they return to the line, or fail
 *   UNLOCKS -> RESTS      unlock: it has committed, and all keys are unlocked
 *   UNLOCKS -> end        unlock: it has not committed, or leaves the rest to a resolver
 *   RESTS -> FINISHES     attempt_due: at the next multiple of FINISH_MS
 *   FINISHES -> end       the step has ended
 *
 * An attempt ends only when none of its steps is in flight. It counts as a request. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/edit/offer_checks.h"
#include "coordinator/outcome/held.h"
#include "coordinator/outcome/journal.h"
#include "coordinator/outcome/patience.h"
#include "coordinator/request/meeting.h"
#include "coordinator/round/offer.h"
#include "model/deadlines.h"
#include "ring/teams.h"
#include "transaction/internal.h"
#include "transaction/memos.h"

#define READS_BYTES (24 * DKV_VALUE_MAX) /* that the reads in flight may bring */
#define CRAMPED_STEPS 3u                 /* see dkv_node_options */
#define RUN_WORK 20000u                  /* that each run counts at least */
#define FAILURES_MAX 3u                  /* then a transaction fails with the error of the step */
#define PAUSE_MS 20u                     /* after an error, at most */
#define RESULTS_MS 100u /* then the time that a run on guesses has seen is too old */
#define REPEAT_MS 3000u /* so long a coordinator tries to unlock; then resolvers take over */
#define FINISH_MS 20u   /* nobody waits for the last step, so many attempts share its messages */

/* After so many conflicts, the line waits for the next try of a client that may be slower than its
 * rivals: for HOLD_MS per conflict. */
#define HOLD_CONFLICTS 3u
#define HOLD_MS 4u
#define HOLD_MAX_MS 250u

static void attempt_del(dkv_replica *replica, task *self) {
    dkv_attempt *a = (dkv_attempt *)self;
    if (a->is_listed) dkv_map_remove(&replica->transactions->finishers, dkv_attempt_key(a->id));
    dkv_attempt_free_slots(replica, a);
    dkv_workspace_clear(replica, &a->workspace);
    dkv_replica_task_remove(replica, self);
    replica->counts.requests--;
    free(a);
}

/* ---- steps ---- */

static void set_back(dkv_attempt *a, const dkv_slot *slot, dkv_step_kind result,
                     const dkv_reply *reply) {
    if (a->setback.slot) return;
    a->setback = (dkv_setback){slot, result, .err = reply->err,
                               .is_unknown = reply->outcome == DKV_OUTCOME_UNKNOWN,
                               .restarting = reply->restarting};
    dkv_slice why = reply->detail;
    snprintf(a->setback.why, sizeof a->setback.why, "%.*s", (int)why.len,
             why.len ? (const char *)why.data : "");
}

static dkv_reply failure(int err, const char *why) {
    return (dkv_reply){.err = err, .outcome = DKV_OUTCOME_NOT_APPLIED, .detail = dkv_slice_of(why)};
}

/* Rule 29, apart from the replicas in `missing`. The reply to the COMMIT does not name this node
 * while the own copy is only in memory. */
static bool is_replicated(const dkv_replica *replica, const dkv_attempt *a,
                          const dkv_reply *reply) {
    const dkv_placement *placement = replica->options.placement;
    if (placement->former || !a->awaits_all) return false;
    dkv_slice self = dkv_slice_of(placement->map->members[placement->self].id);
    dkv_store_entry own;
    unsigned copies = !dkv_store_peek(replica->options.store, a->decision->hash, &own) &&
                      !dkv_version_cmp(own.version, reply->version);
    for (unsigned i = 0; i < reply->holding.n; i++)
        copies += !dkv_slice_eq(reply->holding.ids[i], self);
    return copies >= placement->map->replication;
}

static void on_reply(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                     const dkv_reply *reply) {
    dkv_slot *slot = (dkv_slot *)callee;
    dkv_attempt *a = slot->attempt;
    dkv_step_kind step = slot->step;
    dkv_step result = {0};
    dkv_reply other = failure(DKV_ERR_PROTOCOL, "a step has a malformed result");
    slot->step = DKV_STEP_NONE;
    a->n_in_flight--;
    dkv_slot_release_pages(replica, slot);
    a->expected_bytes -= slot->expected_bytes;
    slot->expected_bytes = 0;
    dkv_replica_task_wake(replica, &a->task, at->now_ns);
    other.outcome = DKV_OUTCOME_UNKNOWN;
    if (!reply->err && !dkv_step_read_result(reply->answers, &result)) reply = &other;
    bool gives_way = result.kind == DKV_STEP_YIELD || result.kind == DKV_STEP_HELD;
    bool is_refused = reply->outcome == DKV_OUTCOME_NOT_APPLIED || gives_way;
    if (step == DKV_STEP_LOCK) slot->is_locked = !is_refused;
    if ((step == DKV_STEP_LOCK || step == DKV_STEP_STAGE) && !reply->err)
        dkv_kept_names_add(&a->missing, &reply->missing);
    if (step == DKV_STEP_LOCK || step == DKV_STEP_PEEK) slot->version = reply->version;
    if (step == DKV_STEP_UNLOCK && !reply->err) slot->is_locked = false;
    if (step == DKV_STEP_PEEK) result.watch.version = reply->version;
    if (a->phase == DKV_ATTEMPT_UNLOCKS && step != DKV_STEP_UNLOCK) return; /* it has given up */
    if (step == DKV_STEP_STAGE && reply->err && DKV_PLANTED(COMMIT_UNSTAGED)) return;
    if (reply->err || gives_way || result.kind == DKV_STEP_LOST) {
        set_back(a, slot, reply->err ? DKV_STEP_NONE : result.kind, reply);
        if (a->setback.slot == slot) a->setback.holder = result.id;
    } else if (step == DKV_STEP_COMMIT) {
        slot->found.kind = result.kind;
        a->is_replicated = result.kind == DKV_STEP_COMMITTED && is_replicated(replica, a, reply);
    } else if (step == DKV_STEP_PEEK || step == DKV_STEP_LOCK || step == DKV_STEP_ABORT) {
        slot->is_read = dkv_slot_keep_read(replica, slot, &result);
        other = failure(DKV_ERR_BUSY, TOO_MANY_VALUES);
        if (!slot->is_read) set_back(a, slot, DKV_STEP_NONE, &other);
    }
}

/* Asserts that the attempt may send this step now. */
static void assert_step(const dkv_attempt *a, const dkv_slot *slot, const dkv_step *step) {
    assert(!slot->step);
    switch (step->kind) {
    case DKV_STEP_PEEK:
    case DKV_STEP_LOCK: assert(a->phase == DKV_ATTEMPT_READS && "rules 2 and 4"); break;
    case DKV_STEP_CHECK:
    case DKV_STEP_STAGE:
        assert((a->phase == DKV_ATTEMPT_CHECKS || DKV_PLANTED(CHECK_EARLY)) && "rule 4");
        break;
    case DKV_STEP_COMMIT:
        assert(a->phase == DKV_ATTEMPT_COMMITS && a->members.first && "rules 5 and 8");
        break;
    case DKV_STEP_ABORT: assert(a->phase == DKV_ATTEMPT_RESOLVES && "rules 8 and 9"); break;
    case DKV_STEP_UNLOCK:
        assert(a->phase == DKV_ATTEMPT_UNLOCKS && "rule 6");
        assert((a->is_committed || !step->has_state) && "rule 6");
        break;
    default:
        assert(step->kind == DKV_STEP_FINISH && a->is_committed && "rule 7");
        for (size_t i = 0; i < a->n_slots; i++) {
            assert((!a->slots[i]->is_locked || DKV_PLANTED(FINISH_EARLY)) && "rule 7");
        }
    }
}

/* Such an attempt may be given up on a mere suspicion, because its members have time for more. */
static bool is_young(const dkv_moment *at, const dkv_attempt *a) {
    return !a->is_large && at->wall_ms < a->age + DKV_YOUNG_MS;
}

/* Rule 22. Only a round hears from the other replicas when a watched key was last written. */
static bool may_bundle(const dkv_attempt *a, const dkv_slot *slot) {
    return a->awaits_all && a->guesses && !(slot->is_watched && slot->step == DKV_STEP_PEEK);
}

/* Rule 27. An attempt that could not guess does not know yet which keys are watched. */
static void mark_for_replicas(const dkv_replica *replica, const dkv_slot *slot, dkv_step *step) {
    const dkv_attempt *a = slot->attempt;
    const dkv_transaction *first = a->members.first;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_GUEST_STEPS)) return;
    bool may_watch = step->kind == DKV_STEP_PEEK && first && first->kept.asked.conditions.len;
    step->may_bundle = may_bundle(a, slot) && !may_watch;
    step->goes_near = a->has_stem && (slot->callee.is_hasty || (a->guesses && !a->is_large)) &&
                      step->kind != DKV_STEP_ABORT &&
                      dkv_map_has_teams(replica->options.placement->map) &&
                      dkv_memos_cover(replica, slot->hash.token);
}

/* Rules 22 and 29. Once a replica is missing, WAIT needs a barrier anyway. */
static bool awaits_all(const dkv_attempt *a, dkv_step_kind kind) {
    if (kind == DKV_STEP_STAGE && !DKV_PLANTED(STAGE_AT_MAJORITY))
        return a->awaits_all && !a->missing.n;
    return a->awaits_all && kind == DKV_STEP_LOCK;
}

static void send(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot, dkv_step step) {
    dkv_attempt *a = slot->attempt;
    assert_step(a, slot, &step);
    dkv_buf commands = {0};
    bool needs_level = step.kind == DKV_STEP_LOCK || step.kind == DKV_STEP_COMMIT;
    bool needs_room = needs_level || step.kind == DKV_STEP_STAGE;
    step.id = a->id;
    slot->step = step.kind;
    slot->callee.reply = on_reply;
    slot->callee.is_hasty = a->phase >= DKV_ATTEMPT_RESOLVES || is_young(at, a);
    mark_for_replicas(replica, slot, &step);
    a->n_in_flight++;
    if (dkv_step_write(&commands, &step)) {
        dkv_reply reply = failure(DKV_ERR_NO_MEMORY, "the node is out of memory");
        on_reply(replica, at, &slot->callee, &reply);
    } else {
        dkv_request asked = {.op = DKV_OP_COMMAND,
                             .peer.is_step = true,
                             .level = needs_level ? a->level : DKV_LEVEL_QUORUM,
                             .awaits_all = awaits_all(a, step.kind),
                             .peer.awaits_briefly = a->awaits_all && !a->awaits_long,
                             .peer.use = needs_room ? dkv_attempt_use(replica, a) : 0,
                             .database = slot->database,
                             .key = slot->key,
                             .commands = dkv_buf_slice(&commands)};
        if (may_bundle(a, slot)) {
            dkv_slot_gather(replica, at, slot, &asked);
        } else {
            dkv_coordinator_begin(replica, at, (reply_to){.callee = &slot->callee}, &asked);
        }
    }
    dkv_buf_free(&commands);
}

static bool may_send(const dkv_attempt *a) {
    return a->n_in_flight < a->n_steps_max || DKV_PLANTED(LOCK_ALL_AT_ONCE);
}

/* Whether a failed step is sent again, after a pause. */
static bool repeats(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    bool is_stopping = dkv_replica_leave_phase(replica) > DKV_LEAVE_DRAINS;
    a->setback = (dkv_setback){0};
    a->pauses_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
    return at->now_ns < a->until_ns && !is_stopping;
}

/* ---- the end ---- */

static void leave_line(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (!a->line) return;
    a->line->attempt = NULL;
    a->line->attempt_ns = at->now_ns - a->begun_ns;
    dkv_replica_task_wake(replica, &a->line->task, at->now_ns);
    a->line = NULL;
}

static void answer_members(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    while (a->members.first) dkv_transaction_answer(replica, at, a->members.first);
}

static void unlock(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (a->setback.slot && !repeats(replica, at, a)) a->pauses_ns = INT64_MAX;
    bool is_left = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        is_left |= slot->is_locked;
        if (!slot->is_locked || slot->step || at->now_ns < a->pauses_ns || !may_send(a)) continue;
        dkv_step step = {.kind = DKV_STEP_UNLOCK, .has_state = a->is_committed && slot->changes};
        if (step.has_state) step.state = slot->next;
        send(replica, at, slot, step);
    }
    if (a->n_in_flight) return;
    if (a->holds_line) dkv_collisions_release_line(replica, at, a);
    if (is_left && a->pauses_ns != INT64_MAX) {
        dkv_replica_task_wake(replica, &a->task,
                              a->pauses_ns > at->now_ns ? a->pauses_ns : at->now_ns);
        return;
    }
    if (DKV_PLANTED(AWAIT_UNLOCK)) answer_members(replica, at, a);
    bool finishes = a->is_committed && (!a->is_of_heavy || DKV_PLANTED(RESOLVER_FINISHES));
    if (finishes && (!is_left || DKV_PLANTED(FINISH_EARLY))) {
        int64_t period_ns = dkv_ns_of_ms(FINISH_MS);
        a->phase = DKV_ATTEMPT_RESTS;
        dkv_replica_task_wake(replica, &a->task, (at->now_ns / period_ns + 1) * period_ns);
    } else {
        attempt_del(replica, &a->task);
    }
}

/* May free the attempt. The line begins its next one after the UNLOCKs were sent. */
static void begin_unlocking(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    a->phase = DKV_ATTEMPT_UNLOCKS;
    dkv_workspace_clear(replica, &a->workspace);
    a->setback = (dkv_setback){0};
    a->pauses_ns = 0;
    if (!a->is_resolver) a->until_ns = at->now_ns + dkv_ns_of_ms(REPEAT_MS);
    dkv_map *finishers = &replica->transactions->finishers;
    if (a->is_committed && a->guesses && !dkv_map_get(finishers, dkv_attempt_key(a->id))) {
        a->is_listed = !dkv_map_set(finishers, dkv_attempt_key(a->id), a);
    }
    leave_line(replica, at, a);
    unlock(replica, at, a);
}

static void hold_line(const dkv_moment *at, dkv_line *line, const dkv_transaction *t) {
    uint32_t conflicts = t->kept.asked.conflicts;
    if (conflicts < HOLD_CONFLICTS || conflicts < line->awaited || DKV_PLANTED(FAVOUR_FAST)) return;
    line->awaited = conflicts + (conflicts < UINT32_MAX);
    uint32_t hold_ms = conflicts < HOLD_MAX_MS / HOLD_MS ? conflicts * HOLD_MS : HOLD_MAX_MS;
    line->held_until_ns = at->now_ns + dkv_ns_of_ms(hold_ms);
}

static void succeed(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        if (t->err == DKV_ERR_CONDITION) hold_line(at, a->line, t);
    }
    if (a->line) dkv_collisions_note_success(replica, a);
    if (!DKV_PLANTED(AWAIT_UNLOCK)) answer_members(replica, at, a);
    begin_unlocking(replica, at, a);
}

/* If others have ended a shared attempt, no member is to blame. Separate attempts without bundles
 * would be slower still, and so be ended again. */
static bool is_concerned(const dkv_replica *replica, const dkv_attempt *a,
                         const dkv_transaction *t) {
    if (a->setback.slot != a->decision) return dkv_transaction_key(t, a->setback.slot->hash);
    return a->setback.err || !a->line->is_shared || !dkv_has_stems(replica);
}

static bool has_outgrown(const dkv_attempt *a) {
    return !a->is_large && a->members.first && a->members.first->is_large;
}

/* Nothing was committed, and nothing will be. */
static void give_up(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    const dkv_setback *setback = &a->setback;
    bool is_in_doubt = a->phase == DKV_ATTEMPT_COMMITS && setback->is_unknown;
    assert(!a->is_committed && (!is_in_doubt || DKV_PLANTED(UNDO_UNKNOWN)) && "rule 9");
    assert((a->phase != DKV_ATTEMPT_RESOLVES || a->decision->is_read) && "rule 8");
    char why[2 * DKV_DETAIL_MAX];
    snprintf(why, DKV_DETAIL_MAX, "the transaction has changed nothing: %.280s",
             setback->is_unknown ? "too few replicas have confirmed a step" : setback->why);
    dkv_reply reply = failure(setback->err, why);
    reply.restarting = setback->restarting;
    bool is_shared = a->line && a->line->is_shared, has_grown = has_outgrown(a);
    /* After a collision or the failure of one node, the next attempt will probably succeed. */
    bool is_passing = setback->is_unknown && dkv_has_homes(replica);
    bool is_full = dkv_err_is_full(setback->err), is_held = setback->result == DKV_STEP_HELD;
    dkv_use use = dkv_attempt_use(replica, a);
    bool has_awaited_room = is_full && use > DKV_USE_ADD && at->now_ns > a->until_ns;
    dkv_collisions_note_abort(replica, at, a);
    replica->counts.aborted_attempts += a->members.first != NULL;
    for (dkv_transaction *t; (t = a->members.first);) {
        bool is_cause = setback->slot && is_concerned(replica, a, t);
        bool is_spared = is_full && dkv_replica_granted_use(replica, t->use) > use;
        bool has_failed = setback->err && is_cause && !is_passing && !is_spared;
        bool is_final = setback->restarting || has_awaited_room;
        t->is_alone |= is_spared;
        if (is_cause || (!is_shared && !has_grown)) t->is_cautious = t->has_tried = true;
        t->is_apart |= is_cause;
        t->losses += setback->result == DKV_STEP_LOST;
        if (is_cause && is_held && t->kept.asked.peer.weight) {
            dkv_reply held = dkv_held_reply(DKV_OP_TRANSACTION, setback->holder);
            dkv_transaction_end(replica, at, t, &held);
        } else if (has_failed && (is_final || ++t->failures >= FAILURES_MAX)) {
            dkv_transaction_end(replica, at, t, &reply);
        } else {
            dkv_transaction_return(replica, t, a->line);
        }
    }
    if (a->line && setback->err && !is_shared) {
        uint64_t pause_ns = dkv_rand_below(&replica->rand, (uint64_t)dkv_ns_of_ms(PAUSE_MS));
        a->line->held_until_ns = at->now_ns + 1 + (int64_t)pause_ns;
    } else if (a->line && is_held && !is_shared && a->line->waiting.first) {
        a->line->held_until_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
    }
    begin_unlocking(replica, at, a);
}

static void end_unknown(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, int err) {
    dkv_reply reply = failure(err, "too few replicas have answered; nothing was changed");
    if (t->has_changed || t->is_repeated) {
        reply.outcome = DKV_OUTCOME_UNKNOWN;
        reply.detail = dkv_slice_of(
            "the outcome of the transaction is unknown: too few replicas have confirmed its "
            "commit; read its keys, or give it an id and repeat it");
    }
    dkv_transaction_end(replica, at, t, &reply);
}

void dkv_attempt_time_out(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    dkv_attempt *a = t->attempt;
    dkv_replica_task_wake(replica, &a->task, at->now_ns);
    if (a->phase >= DKV_ATTEMPT_COMMITS && dkv_patience_extend(at, &t->kept)) {
        dkv_replica_task_wake(replica, &t->task, t->kept.deadline_ns);
    } else if (a->phase >= DKV_ATTEMPT_COMMITS) {
        a->has_lost_member = true;
        end_unknown(replica, at, t, DKV_ERR_DEADLINE);
    } else {
        /* The results of the others may depend on this one. */
        if (a->phase == DKV_ATTEMPT_CHECKS)
            set_back(a, a->decision, DKV_STEP_YIELD, &(dkv_reply){0});
        dkv_transaction_refuse_late(
            replica, at, t,
            "the deadline passed before the keys of the transaction could be "
            "read and locked; nothing was changed");
    }
}

/* ---- the decision ---- */

/* The keys in the decision's `kept` get their new states. Returns false if there is no memory. */
static bool take_changes(dkv_replica *replica, dkv_attempt *a) {
    dkv_key_change change;
    for (dkv_slice list = dkv_buf_slice(&a->decision->kept);
         dkv_key_changes_next(&list, &change);) {
        dkv_key_hash hash = dkv_hash_key(change.database, change.key);
        dkv_slot *slot = dkv_attempt_slot(replica, a, change.database, change.key, hash);
        if (!slot) return false;
        slot->is_locked = slot->changes = true;
        slot->next = change.state;
    }
    return true;
}

/* The decision could not be learned. */
static void leave_unresolved(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    while (a->members.first) end_unknown(replica, at, a->members.first, DKV_ERR_UNAVAILABLE);
    leave_line(replica, at, a);
    attempt_del(replica, &a->task);
}

/* The attempt is a heavy one (heavy.h, rules 4 and 5). While it runs, this resolver only stays for
 * a moment, so that its many locks do not each begin another one. */
static void resolve_heavy(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (a->decision->found.kind == DKV_STEP_RUNNING) {
        a->phase = DKV_ATTEMPT_FINISHES;
        dkv_replica_task_wake(replica, &a->task, at->now_ns + dkv_ns_of_ms(DKV_HELD_POLL_MS));
        return;
    }
    a->is_committed = a->is_of_heavy = true;
    for (size_t i = 0; i < a->n_slots; i++) {
        a->slots[i]->changes = a->slots[i]->next.is_staged = true;
    }
    begin_unlocking(replica, at, a);
}

/* For a patient member, a slow ABORT does not use up the time. Only a lack of replicas does. */
static void excuse_slow_abort(const dkv_moment *at, dkv_attempt *a) {
    int err = a->setback.err;
    if (!a->setback.is_unknown && err != DKV_ERR_DEADLINE && err != DKV_ERR_BUSY) return;
    for (const dkv_transaction *t = a->members.first; t; t = t->next) {
        if (dkv_request_is_patient(&t->kept.asked))
            a->until_ns = at->now_ns + dkv_ns_of_ms(REPEAT_MS);
    }
}

static void resolve(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    dkv_slot *decision = a->decision;
    if (a->n_in_flight) return;
    excuse_slow_abort(at, a);
    if (a->setback.slot && !repeats(replica, at, a)) {
        leave_unresolved(replica, at, a);
    } else if (at->now_ns < a->pauses_ns) {
        dkv_replica_task_wake(replica, &a->task, a->pauses_ns);
    } else if (!decision->is_read) {
        send(replica, at, decision, (dkv_step){.kind = DKV_STEP_ABORT});
    } else if (decision->found.kind >= DKV_STEP_RUNNING) {
        resolve_heavy(replica, at, a);
    } else if (decision->found.kind != DKV_STEP_COMMITTED) {
        bool is_late = decision->found.kind == DKV_STEP_LATE && !DKV_PLANTED(BELIEVE_LATE_ABORT);
        while (is_late && a->members.first) {
            end_unknown(replica, at, a->members.first, DKV_ERR_UNAVAILABLE);
        }
        give_up(replica, at, a);
    } else {
        for (size_t i = 0; i < a->n_slots; i++) a->slots[i]->changes = false; /* `kept` is new */
        a->is_committed = true;
        if (take_changes(replica, a)) {
            succeed(replica, at, a);
        } else {
            leave_unresolved(replica, at, a);
        }
    }
}

static void check(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a);

static void await_commit(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (a->n_in_flight) return;
    bool is_unchecked = !a->setback.slot && a->decision->found.kind == DKV_STEP_UNCHECKED;
    if (is_unchecked && a->has_lost_member) { /* the changes may borrow from it */
        give_up(replica, at, a);
    } else if (is_unchecked) {
        check(replica, at, a);
    } else if (a->setback.slot && a->setback.is_unknown && !DKV_PLANTED(UNDO_UNKNOWN)) {
        a->phase = DKV_ATTEMPT_RESOLVES;
        a->setback = (dkv_setback){0};
        a->until_ns = at->now_ns + dkv_ns_of_ms(REPEAT_MS);
        resolve(replica, at, a);
    } else if (a->setback.slot || a->decision->found.kind != DKV_STEP_COMMITTED) {
        dkv_reply reply = failure(DKV_ERR_UNAVAILABLE, "it was so slow that others have ended it");
        if (is_young(at, a) && dkv_has_suspicion(replica))
            reply.err = DKV_OK; /* counts as no failure */
        set_back(a, a->decision, DKV_STEP_NONE, &reply);
        give_up(replica, at, a);
    } else {
        a->is_committed = true;
        succeed(replica, at, a);
    }
}

/* The parts of a COMMIT. */
typedef struct parts {
    dkv_buf changes, checks, receipts;
} parts;

static int make_parts(const dkv_attempt *a, parts *made) {
    int err = DKV_OK;
    for (size_t i = 0; !err && i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        assert((slot->is_locked || !slot->edit.changes) && "rule 3");
        /* A slot stays unread if its member had no memory for the key. No result depends on it. */
        assert((slot->is_checked || a->folds || !slot->is_read || DKV_PLANTED(SKIP_CHECK)) &&
               "rule 4");
        dkv_key_change change = {slot->database, slot->key, dkv_state_of(&slot->edit)};
        if (slot->is_staged) change.state.bytes.len = 0, change.state.is_staged = true;
        if (slot->is_staged && DKV_PLANTED(FINISH_UNNAMED) && made->changes.len) {
            a->slots[i]->changes = true;
            a->slots[i]->next = change.state;
            continue;
        }
        if (slot->edit.changes) err = dkv_key_changes_add(&made->changes, &change);
        if (slot->is_checked && !DKV_PLANTED(FOLD_BEFORE_STAGE)) continue;
        if (!err && a->folds && (slot->is_locked || !DKV_PLANTED(FOLD_ONLY_LOCKS))) {
            err = dkv_checks_add(&made->checks, slot->hash, slot->version, slot->found.watch.since);
        }
    }
    for (const dkv_transaction *t = a->members.first; !err && t; t = t->next) {
        if (!t->has_changed || !dkv_transaction_needs_notice(t)) continue;
        assert((t->noticed.hlc || DKV_PLANTED(COMMIT_UNNOTICED)) && "rule 14");
        err = dkv_receipt_add(
            &made->receipts, t->kept.asked.ticket,
            &(dkv_reply){.answers = dkv_receipt_value(&t->kept.asked, &t->answers)});
    }
    return err;
}

static void commit(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    parts made = {0};
    assert(!a->n_in_flight && !a->setback.slot && "rule 4");
    int err = make_parts(a, &made);
    dkv_step step = {.kind = DKV_STEP_COMMIT, .state.bytes = dkv_buf_slice(&made.changes)};
    if (!err && !made.changes.len) {
        succeed(replica, at, a);
    } else if (err || !dkv_slot_keep(replica, a->decision, &step) || !take_changes(replica, a)) {
        dkv_reply reply = failure(DKV_ERR_BUSY, TOO_MANY_VALUES);
        set_back(a, a->decision, DKV_STEP_NONE, &reply);
        give_up(replica, at, a);
    } else {
        a->phase = DKV_ATTEMPT_COMMITS;
        step.has_state =
            a->awaits_all && dkv_has(replica->options.features->level, DKV_FEATURE_OFFERS);
        step.checks = dkv_buf_slice(&made.checks);
        step.receipts = dkv_buf_slice(&made.receipts);
        send(replica, at, a->decision, step);
    }
    dkv_buf_free(&made.changes);
    dkv_buf_free(&made.checks);
    dkv_buf_free(&made.receipts);
}

/* ---- checking ---- */

static void send_stage(dkv_replica *replica, const dkv_moment *at, dkv_slot *slot) {
    dkv_buf list = {0};
    dkv_step step;
    int err = dkv_slot_make_stage(replica, slot, &list, &step);
    if (err) {
        dkv_reply reply = failure(err, dkv_err_sentence(err));
        set_back(slot->attempt, slot, DKV_STEP_NONE, &reply);
    } else {
        send(replica, at, slot, step);
    }
    dkv_buf_free(&list);
}

static void send_checks(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots && !a->setback.slot; i++) {
        dkv_slot *slot = a->slots[i];
        dkv_step step = {.kind = DKV_STEP_CHECK};
        if (slot->is_checked || slot->step || !slot->is_read) continue;
        if (!may_send(a)) return; /* a later STAGE needs the workspace */
        if ((a->folds || DKV_PLANTED(SKIP_CHECK)) && !dkv_slot_needs_stage(slot)) continue;
        if (!slot->is_locked) step.watch = slot->found.watch;
        slot->is_checked = true;
        if (dkv_slot_needs_stage(slot)) {
            send_stage(replica, at, slot);
        } else {
            send(replica, at, slot, step);
        }
    }
    if (a->phase == DKV_ATTEMPT_CHECKS) dkv_workspace_clear(replica, &a->workspace);
}

/* Whether the offer of the commit can make the checks. Versions do not show that a key has
 * expired. */
static bool may_fold(dkv_replica *replica, const dkv_moment *at, const dkv_attempt *a) {
    if (DKV_PLANTED(SKIP_CHECK) || DKV_PLANTED(CHECK_EARLY)) return false;
    if (a->is_large) return false; /* its checks would not fit into a message */
    uint64_t set = dkv_set_at(replica, a->decision->hash.token);
    bool changes = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        if (!slot->is_read || dkv_set_at(replica, slot->hash.token) != set) return false;
        if (!slot->is_locked && slot->found.state.is_present && slot->found.state.end) return false;
        changes |= slot->edit.changes != 0;
    }
    return changes && dkv_offer_fits(replica, at, a->decision->hash.token);
}

static void check(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    bool is_first = a->phase == DKV_ATTEMPT_READS; /* otherwise an offer has failed to check */
    a->phase = DKV_ATTEMPT_CHECKS;
    if (is_first && (a->recalls || a->is_cautious)) dkv_memos_note_results(replica, a);
    if (is_first) dkv_attempt_choose_staged(replica, a);
    a->folds = is_first && !dkv_attempt_check_by_bundle(a) && may_fold(replica, at, a);
    send_checks(replica, at, a);
    dkv_replica_task_wake(replica, &a->task, at->now_ns);
}

/* ---- reading ---- */

/* The values are too large for one attempt. */
static void divide(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    dkv_transaction *first = a->members.first;
    if (first->is_alone && first->kept.asked.peer.weight) {
        dkv_transaction_refuse_large(replica, at, first);
    } else if (first->is_alone) {
        dkv_transaction_refuse(replica, at, first, DKV_ERR_INVALID,
                               "the values of a transaction's keys can have at most 16 MiB; "
                               "nothing was changed");
    }
    for (dkv_transaction *t = a->members.first; t; t = t->next) t->is_alone = t->has_tried = true;
    give_up(replica, at, a);
}

static void send_reads(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    bool may_lock = false, may_yield = false;
    a->has_guesses = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        may_lock |= slot->wants_lock;
        may_yield |= !slot->is_watched && dkv_slot_needs_read(slot);
        a->has_guesses |= slot->is_guess;
    }
    a->has_guessed |= a->has_guesses;
    uint64_t age = may_lock ? a->age : 0;
    if (may_lock && a->is_large) age = DKV_AGE_LARGE;
    if (a->line->is_shared && !DKV_PLANTED(BLOCK_LINE)) age = UINT64_MAX;
    for (size_t i = 0; i < a->n_slots && a->expected_bytes < READS_BYTES && !a->setback.slot; i++) {
        dkv_slot *slot = a->slots[i];
        if (slot->step || !dkv_slot_needs_read(slot) || !may_send(a)) continue;
        if (slot->is_watched && may_yield && !DKV_PLANTED(LOCK_WATCHED_FIRST)) continue;
        dkv_step_kind kind = slot->wants_lock ? DKV_STEP_LOCK : DKV_STEP_PEEK;
        a->expected_bytes += slot->expected_bytes = dkv_slot_expect_bytes(replica, slot);
        slot->was_guessed = true;
        send(replica, at, slot, (dkv_step){.kind = kind, .age = age});
    }
}

/* Returns false if the attempt waits for confirmations, or has dropped its last member. */
static bool settle_notices(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    dkv_transaction *t = DKV_PLANTED(COMMIT_UNNOTICED) ? NULL : dkv_notices_find_unconfirmed(a);
    if (t && !a->notices_until_ns) {
        a->notices_until_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms) +
                              dkv_peers_margin_ns(replica->options.peers) / 2;
    }
    bool waits = t && at->now_ns < a->notices_until_ns;
    for (; t && !waits; t = dkv_notices_find_unconfirmed(a)) {
        dkv_transaction_refuse(replica, at, t, DKV_ERR_UNAVAILABLE,
                               "the node of the client has not answered; nothing was changed");
    }
    if (!waits && a->members.first) return true;
    dkv_replica_task_wake(replica, &a->task, waits ? a->notices_until_ns : at->now_ns);
    return false;
}

/* With a single replica, a read can end at once, after a watched key was left for later. Its reply
 * has woken the attempt. */
static bool has_reads_left(const dkv_attempt *a) {
    for (size_t i = 0; i < a->n_slots; i++) {
        if (a->slots[i]->is_watched && dkv_slot_needs_read(a->slots[i])) return true;
    }
    return false;
}

/* Steps can do without a slow disk, so a small attempt waits only briefly for the own one. */
static bool awaits_guesses(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (!a->n_guessing) dkv_guesses_begin(replica, at, a);
    if (!a->n_guessing || a->is_large || !dkv_has_suspicion(replica)) return a->n_guessing > 0;
    if (at->now_ns < a->guesses_until_ns) {
        dkv_replica_task_wake(replica, &a->task, a->guesses_until_ns);
        return true;
    }
    dkv_replica_note_disk_stall(replica, at);
    a->guesses = false;
    a->n_guessing = 0;
    return false;
}

/* Without scripts, another run costs much less than another attempt for those who came late. */
static bool is_cheap_to_run(const dkv_attempt *a) {
    for (const dkv_transaction *t = a->members.first; t; t = t->next) {
        if (t->is_cautious) return false;
    }
    return true;
}

/* Guesses or reads the keys. Returns true if the members can run, or already have their results. */
static bool prepare_run(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (awaits_guesses(replica, at, a)) return false;
    send_reads(replica, at, a);
    if (DKV_PLANTED(CHECK_EARLY)) send_checks(replica, at, a);
    if (dkv_census_await(replica, at, a)) return false;
    if (a->n_in_flight || a->setback.slot || has_reads_left(a)) return false;
    if (a->read_bytes > DKV_TRANSACTION_READ_MAX) {
        dkv_replica_task_wake(replica, &a->task, at->now_ns);
        return false;
    }
    if (a->has_run || (a->has_guesses && dkv_workspace_lacks(&a->workspace))) return true;
    if (!a->has_guesses && !settle_notices(replica, at, a)) return false;
    int64_t valid_ns = dkv_ns_of_ms(RESULTS_MS) + DKV_BUSY_TURNS * dkv_own_busy_ns(replica);
    if (at->now_ns > a->run_ns + valid_ns && !DKV_PLANTED(KEEP_OLD_TIME)) a->has_results = false;
    if (a->has_results && is_cheap_to_run(a)) dkv_attempt_take_members(replica, at, a, 0);
    if (a->has_results) return true;
    a->run_ns = at->now_ns;
    if (!dkv_replica_time(replica, at, a->until_ns, &a->now)) {
        dkv_replica_task_wake(replica, &a->task, at->now_ns + dkv_ns_of_ms(CLOCKS_MS));
        return false;
    }
    if (!a->has_guesses) dkv_attempt_take_members(replica, at, a, 0);
    dkv_attempt_give_times(replica, at, a);
    a->has_run = !a->has_guesses;
    return true;
}

/* Returns false if the attempt waits for pages, or must begin again (rule 15). */
static bool has_pages(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    int err = a->workspace.err;
    bool is_loading = dkv_workspace_is_loading(&a->workspace);
    if (is_loading && at->now_ns < a->loads_until_ns) {
        dkv_replica_task_wake(replica, &a->task, a->loads_until_ns);
        return false;
    }
    if (!is_loading && !err) return true;
    if (err && dkv_guesses_drop_assumed(a)) { /* a memo may have had an old root */
        dkv_workspace_clear(replica, &a->workspace);
        return true;
    }
    dkv_reply reply = err ? dkv_workspace_failure(err) : (dkv_reply){0};
    set_back(a, a->loads_for, err ? DKV_STEP_NONE : DKV_STEP_YIELD, &reply);
    give_up(replica, at, a);
    return false;
}

static void read_keys(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (a->read_bytes > DKV_TRANSACTION_READ_MAX) {
        divide(replica, at, a);
        return;
    }
    if (!has_pages(replica, at, a) || dkv_attempt_yields_to_offer(replica, at, a)) return;
    for (uint64_t work = 0; work <= DKV_EDIT_TURN_WORK && a->members.first;
         work += RUN_WORK + a->work) {
        if (!prepare_run(replica, at, a)) return;
        dkv_attempt_settle_time(replica, at, a);
        bool is_final = a->has_results || dkv_attempt_run(replica, at, a);
        /* A member that has outgrown the attempt begins again, with a line and an age for that. */
        if (has_outgrown(a) || !a->members.first) {
            give_up(replica, at, a);
            return;
        }
        if (is_final) {
            check(replica, at, a);
            return;
        }
        if (dkv_workspace_lacks(&a->workspace)) {
            dkv_attempt_load(replica, at, a);
            return;
        }
    }
    dkv_replica_task_wake(replica, &a->task, at->now_ns + 1); /* the node does other work first */
}

/* ---- events ---- */

static void attempt_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_attempt *a = (dkv_attempt *)self;
    if (a->phase <= DKV_ATTEMPT_CHECKS && (a->setback.slot || !a->members.first)) {
        give_up(replica, at, a);
        return;
    }
    switch (a->phase) {
    case DKV_ATTEMPT_READS: read_keys(replica, at, a); break;
    case DKV_ATTEMPT_CHECKS:
        send_checks(replica, at, a);
        if (a->setback.slot) {
            give_up(replica, at, a);
        } else if (!a->n_in_flight) {
            commit(replica, at, a);
        }
        break;
    case DKV_ATTEMPT_COMMITS: await_commit(replica, at, a); break;
    case DKV_ATTEMPT_RESOLVES: resolve(replica, at, a); break;
    case DKV_ATTEMPT_UNLOCKS: unlock(replica, at, a); break;
    case DKV_ATTEMPT_RESTS:
        a->phase = DKV_ATTEMPT_FINISHES;
        send(replica, at, a->decision, (dkv_step){.kind = DKV_STEP_FINISH});
        break;
    case DKV_ATTEMPT_FINISHES:
        if (!a->n_in_flight) attempt_del(replica, self);
        break;
    }
}

static const dkv_task_kind attempt_kind = {
    .stored = dkv_guess_read, .due = attempt_due, .del = attempt_del};

static dkv_attempt *attempt_new(dkv_replica *replica, const dkv_moment *at, dkv_version id) {
    dkv_attempt *a = calloc(1, sizeof *a);
    if (!a) return NULL;
    a->shared_keys_max = DKV_SHARED_KEYS_MAX;
    a->n_steps_max = replica->options.is_cramped ? CRAMPED_STEPS : DKV_SHARED_KEYS_MAX;
    a->task.kind = &attempt_kind;
    a->id = id;
    a->decision = dkv_slot_of_decision(a);
    if (a->decision && !dkv_replica_task_set_timer(replica, &a->task, at->now_ns)) {
        replica->counts.requests++;
        return a;
    }
    free(a->decision);
    free(a);
    return NULL;
}

void dkv_attempt_begin(dkv_replica *replica, const dkv_moment *at, dkv_line *line) {
    assert(!line->attempt && "rule 12");
    dkv_transaction *first = line->waiting.first;
    dkv_version id = dkv_attempt_draw_id(replica, at);
    dkv_attempt *a = id.hlc ? attempt_new(replica, at, id) : NULL;
    if (!a) {
        dkv_transaction_refuse(replica, at, first, DKV_ERR_NO_MEMORY, "the node is out of memory");
        dkv_replica_task_wake(replica, &line->task, at->now_ns);
        return;
    }
    a->line = line;
    a->begun_ns = at->now_ns;
    line->attempt = a;
    line->has_succeeded = false;
    a->level = first->kept.asked.level;
    a->is_cautious = first->is_cautious;
    a->is_large = first->is_large;
    a->until_ns = dkv_replica_patient_until(replica, at->now_ns);
    a->age = first->age;
    bool has_homes = dkv_has_homes(replica);
    if (!has_homes) a->shared_keys_max = DKV_SHARED_KEYS_FORMER;
    a->guesses = has_homes && !dkv_replica_task_add(replica, &a->task, &attempt_kind);
    dkv_attempt_take_members(replica, at, a, a->shared_keys_max);
    for (const dkv_transaction *t = a->members.first; t; t = t->next) {
        if (t->age < a->age) a->age = t->age;
    }
}

void dkv_attempt_resolve(dkv_replica *replica, const dkv_moment *at, dkv_version id,
                         uint8_t database, dkv_slice key) {
    dkv_attempt *a = dkv_map_get(&replica->transactions->finishers, dkv_attempt_key(id));
    if (!a && replica->counts.requests < DKV_REQUESTS_MAX / 4 * 3) {
        a = attempt_new(replica, at, id);
        if (!a) return;
        a->phase = DKV_ATTEMPT_RESOLVES;
        a->is_resolver = true;
        a->is_listed = !dkv_map_set(&replica->transactions->finishers, dkv_attempt_key(id), a);
        replica->counts.resolved_attempts++;
    }
    if (!a || !key.len || a->phase != DKV_ATTEMPT_RESOLVES || dkv_version_cmp(a->id, id)) return;
    dkv_slot *slot = dkv_attempt_slot(replica, a, database, key, dkv_hash_key(database, key));
    if (slot) slot->is_locked = true;
}
