/* How the fiber of a heavy request sends its steps, and waits (heavy.h, rules 3, 4 and 7). */
#include <assert.h>
#include <stdio.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/held.h"
#include "transaction/heavy_state.h"

#define IN_FLIGHT_MAX 256u /* steps; other requests wait behind them, at all replicas */
#define IN_FLIGHT_CRAMPED 2u
#define IN_FLIGHT_BYTES (8u << 20)
#define STEP_WORK 20000u /* of sending one */
/* Bundled steps cost far less. So a slice fills a larger bundle, and two of those are in flight. */
#define IN_FLIGHT_BUNDLED 512u
#define BUNDLED_STEP_WORK 8000u
#define VISIT_WORK 50u
#define RENEW_MS 1000u
#define PAUSE_MS 20u    /* after a failure */
#define REPEAT_MS 3000u /* so long it repeats steps if none succeeds */

static void keep_error(dkv_kept_error *to, const dkv_reply *reply) {
    to->reply = (dkv_reply){.err = reply->err,
                            .outcome = DKV_OUTCOME_NOT_APPLIED,
                            .version = reply->version,
                            .reason = reply->reason,
                            .restarting = reply->restarting};
    snprintf(to->why, sizeof to->why, "%.*s", (int)reply->detail.len,
             reply->detail.len ? (const char *)reply->detail.data : "");
}

static void wake(dkv_heavy *h, const dkv_moment *at) {
    dkv_replica_task_wake(h->replica, &h->task, at->now_ns);
}

void dkv_heavy_stop(dkv_heavy *h, dkv_verdict verdict, const dkv_reply *reply) {
    if (h->phase > DKV_HEAVY_WORKS || h->verdict >= verdict) return;
    h->verdict = verdict;
    keep_error(&h->error, reply);
    h->budget.why = h->error.why;
}

static void try_again(dkv_heavy *h, const char *why) {
    dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why)};
    dkv_heavy_stop(h, DKV_TRIES_AGAIN, &reply);
}

/* ---- replies ---- */

static void note_failure(dkv_heavy *h, const dkv_reply *reply) {
    char why[DKV_DETAIL_MAX];
    dkv_slice cause = reply->outcome == DKV_OUTCOME_UNKNOWN
                          ? dkv_slice_of("too few replicas have confirmed a step")
                          : reply->detail;
    if (h->n_failed++) return;
    snprintf(why, sizeof why, "the transaction has changed nothing: %.*s",
             (int)(cause.len < 280 ? cause.len : 280), cause.len ? (const char *)cause.data : "");
    keep_error(&h->failure, &(dkv_reply){.err = reply->err,
                                         .restarting = reply->restarting,
                                         .detail = dkv_slice_of(why)});
}

/* Rule 3. */
static void meet(dkv_heavy *h, const dkv_step *holder) {
    h->is_held = true;
    if (h->attempt.age < holder->age || DKV_PLANTED(HEAVY_NEVER_YIELDS)) return;
    dkv_reply reply = dkv_held_reply(DKV_OP_TRANSACTION, holder->id);
    dkv_heavy_stop(h, DKV_FAILS, &reply);
}

/* Rule 2. */
static void lose(dkv_heavy *h, const dkv_slot *slot) {
    h->locks_all |= h->tries > 0 || dkv_map_set(&h->contested, slot->hash.token, h);
    try_again(h, "other clients keep writing the keys of the transaction; nothing was changed");
}

static void note_result(dkv_heavy *h, dkv_slot *slot, dkv_step_kind step, const dkv_reply *reply,
                        dkv_step result) {
    if (result.kind == DKV_STEP_HELD) {
        meet(h, &result);
    } else if (result.kind == DKV_STEP_LOST) {
        lose(h, slot);
    } else if (step == DKV_STEP_PEEK || step == DKV_STEP_LOCK) {
        slot->version = reply->version;
        if (step == DKV_STEP_PEEK) result.watch.version = reply->version;
        if (step == DKV_STEP_LOCK) dkv_kept_names_add(&h->attempt.missing, &reply->missing);
        slot->is_read = dkv_slot_keep(h->replica, slot, &result);
        if (!slot->is_read) try_again(h, dkv_err_sentence(DKV_ERR_NO_MEMORY));
    } else if (step == DKV_STEP_UNLOCK) {
        slot->is_locked = false;
    } else if (slot == h->attempt.decision) {
        slot->found.kind = result.kind;
    } else if (slot->sends_part) {
        slot->n_parts++;
    } else {
        slot->is_checked = true;
    }
}

/* Ends the step of the slot. Returns its request. */
static dkv_heavy *end_step(const dkv_moment *at, dkv_slot *slot) {
    dkv_attempt *a = slot->attempt;
    dkv_heavy *h = DKV_OWNER(a, dkv_heavy, attempt);
    slot->step = DKV_STEP_NONE;
    a->n_in_flight -= slot != a->decision;
    a->expected_bytes -= slot->expected_bytes;
    slot->expected_bytes = 0;
    h->was_bundled = slot->bundled.moment != 0;
    slot->bundled.moment = 0;
    wake(h, at);
    return h;
}

/* The reply to a get that stands for a PEEK. */
static void on_got(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                   const dkv_reply *got) {
    dkv_slot *slot = (dkv_slot *)callee;
    dkv_heavy *h = end_step(at, slot);
    dkv_step result = {.kind = DKV_STEP_FOUND};
    (void)replica;
    if (got->err && got->err != DKV_ERR_NOT_FOUND) {
        note_failure(h, got);
        return;
    }
    if (!got->err)
        result.state = (dkv_state){true, got->type, got->expires_ms, .bytes = got->value};
    h->n_done++;
    note_result(h, slot, DKV_STEP_PEEK, got, result);
}

static void on_reply(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                     const dkv_reply *reply) {
    dkv_slot *slot = (dkv_slot *)callee;
    dkv_step_kind step = slot->step;
    dkv_heavy *h = end_step(at, slot);
    dkv_step result = {0};
    const dkv_reply malformed = {.err = DKV_ERR_PROTOCOL, .outcome = DKV_OUTCOME_UNKNOWN};
    if (!reply->err && !dkv_step_read_result(reply->answers, &result)) reply = &malformed;
    if (step == DKV_STEP_RENEW) {
        if (!reply->err && result.kind != DKV_STEP_RUNNING)
            try_again(h,
                      "the transaction has changed nothing: it was so slow that others ended it");
        return;
    }
    if (step == DKV_STEP_LOCK) {
        slot->is_locked = reply->outcome != DKV_OUTCOME_NOT_APPLIED && result.kind != DKV_STEP_HELD;
    }
    if (!reply->err) {
        h->n_done += result.kind != DKV_STEP_HELD;
        note_result(h, slot, step, reply, result);
        return;
    }
    bool lacks_room = step == DKV_STEP_STAGE && dkv_err_is_full(reply->err);
    if (lacks_room && !h->n_failed && dkv_caches_limit_steps(replica, slot->database))
        h->crowded_out = slot;
    note_failure(h, reply);
    h->uses_gets |= h->t.kept.asked.local.trusts_one && reply->err == DKV_ERR_UNAVAILABLE;
    if (step == DKV_STEP_LOCK && slot->is_locked) try_again(h, h->failure.why); /* rule 7 */
}

/* ---- sending ---- */

static dkv_request get_of(const dkv_heavy *h, const dkv_slot *slot) {
    unsigned level = h->replica->options.features->level;
    return (dkv_request){.op = DKV_OP_GET,
                         .failover = true,
                         .any_type = true,
                         .is_fresh = dkv_has(level, DKV_FEATURE_FRESH_READS),
                         .local.trusts_one = true,
                         .database = slot->database,
                         .key = slot->key};
}

static void send_at_once(dkv_heavy *h, dkv_slot *slot, dkv_step step) {
    dkv_attempt *a = &h->attempt;
    dkv_buf commands = {0};
    bool locks = step.kind == DKV_STEP_LOCK, stages = step.kind == DKV_STEP_STAGE;
    bool needs_level = locks || stages || step.kind == DKV_STEP_COMMIT_STAGED;
    bool needs_room = locks || stages || step.kind == DKV_STEP_BEGIN;
    assert(!slot->step);
    step.id = a->id;
    step.age = a->age;
    slot->step = step.kind;
    slot->callee.reply = on_reply;
    a->n_in_flight += slot != a->decision;
    int err = dkv_step_write(&commands, &step);
    if (stages) slot->expected_bytes = commands.len;
    a->expected_bytes += slot->expected_bytes;
    /* A part waits for all replicas, so that a healthy one is not left behind. */
    bool awaits_all = locks ? a->awaits_all : stages && slot->sends_part;
    dkv_request asked = {.op = DKV_OP_COMMAND,
                         .peer.is_step = true,
                         .level = needs_level ? a->level : DKV_LEVEL_QUORUM,
                         .awaits_all = awaits_all,
                         .peer.awaits_briefly = awaits_all && h->t.kept.asked.peer.awaits_briefly,
                         .peer.use = needs_room ? dkv_attempt_use(h->replica, a) : 0,
                         .database = slot->database,
                         .key = slot->key,
                         .commands = dkv_buf_slice(&commands)};
    if (step.kind == DKV_STEP_PEEK && h->uses_gets) {
        slot->callee.reply = on_got;
        asked = get_of(h, slot);
    }
    reply_to to = {.callee = &slot->callee};
    if (err) {
        dkv_replica_refuse(h->replica, &h->at, to, asked.op, err, "the node is out of memory");
    } else if (a->awaits_all && !h->tries) {
        dkv_slot_gather(h->replica, &h->at, slot, &asked);
    } else {
        dkv_coordinator_begin(h->replica, &h->at, to, &asked);
    }
    dkv_buf_free(&commands);
}

void dkv_heavy_send(dkv_heavy *h, dkv_slot *slot, dkv_step step) {
    if (!dkv_heavy_goes_on(h)) return;
    send_at_once(h, slot, step);
    uint64_t work = h->was_bundled ? BUNDLED_STEP_WORK : STEP_WORK;
    dkv_budget_spend(&h->budget, work + step.pages.len + step.state.bytes.len);
}

void dkv_heavy_renew(dkv_heavy *h) {
    if (!h->renews_ns || h->at.now_ns < h->renews_ns) return;
    h->renews_ns = h->at.now_ns + dkv_ns_of_ms(RENEW_MS);
    if (h->attempt.decision->step || DKV_PLANTED(NEVER_RENEW)) return;
    send_at_once(h, h->attempt.decision, (dkv_step){.kind = DKV_STEP_RENEW});
}

/* ---- waiting ---- */

void dkv_heavy_wait(dkv_heavy *h, int64_t until_ns) {
    if (h->is_ending) return;
    if (h->renews_ns && h->renews_ns < until_ns) until_ns = h->renews_ns;
    if (!h->is_answered && h->t.kept.deadline_ns < until_ns) until_ns = h->t.kept.deadline_ns;
    dkv_replica_task_wake(h->replica, &h->task, until_ns);
    dkv_fiber_yield(h->fiber);
    h->budget.work = 0;
    h->budget.n_pauses++;
}

bool dkv_heavy_sleep(dkv_heavy *h, uint32_t ms) {
    int64_t until_ns = h->at.now_ns + dkv_ns_of_ms(ms);
    while (dkv_heavy_goes_on(h) && h->at.now_ns < until_ns) dkv_heavy_wait(h, until_ns);
    return dkv_heavy_goes_on(h);
}

bool dkv_heavy_await(dkv_heavy *h, const dkv_slot *slot) {
    while (slot->step && dkv_heavy_goes_on(h)) dkv_heavy_wait(h, INT64_MAX);
    return dkv_heavy_goes_on(h) && !h->n_failed;
}

/* Whether the failed steps are sent again, which happens after a pause. *since_ns: when steps began
 * to fail; 0 at first. */
static bool repeats(dkv_heavy *h, int64_t *since_ns) {
    if (h->n_done || !h->n_failed || !*since_ns) *since_ns = h->at.now_ns;
    bool is_slow = h->at.now_ns >= *since_ns + dkv_ns_of_ms(REPEAT_MS);
    /* Rule 5: no other node can finish the decision. */
    bool persists = h->phase == DKV_HEAVY_TIDIES && (h->attempt.is_committed || h->is_in_doubt) &&
                    h->at.now_ns < *since_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
    bool is_over = (is_slow && !persists) || dkv_replica_leave_phase(h->replica) > DKV_LEAVE_DRAINS;
    /* A full store has let the step wait for room already. A cache refuses it at once, although
     * eviction and merge may free the disk in a moment. */
    bool awaits_room = h->crowded_out && h->failure.reply.err == DKV_ERR_NO_SPACE;
    is_over |= h->phase == DKV_HEAVY_WORKS && dkv_err_is_full(h->failure.reply.err) && !awaits_room;
    uint32_t pause_ms = is_slow ? RENEW_MS : h->is_held ? DKV_HELD_POLL_MS : PAUSE_MS;
    if (!h->n_failed || !is_over) return dkv_heavy_sleep(h, pause_ms);
    if (h->crowded_out) dkv_caches_count_refusal(h->replica, h->crowded_out->database);
    dkv_reply reply = h->failure.reply;
    reply.detail = dkv_slice_of(h->failure.why);
    dkv_heavy_stop(h, DKV_FAILS, &reply);
    return false;
}

static void begin_pass(dkv_heavy *h) {
    h->n_failed = h->n_done = 0;
    h->is_held = false;
    h->crowded_out = NULL;
}

/* One key that cannot be unlocked must not keep the others locked. */
static bool has_failed_enough(const dkv_heavy *h) {
    return h->phase == DKV_HEAVY_TIDIES ? h->n_failed >= IN_FLIGHT_MAX : h->n_failed || h->is_held;
}

static unsigned most_in_flight(const dkv_heavy *h) {
    if (h->replica->options.is_cramped) return IN_FLIGHT_CRAMPED;
    return h->was_bundled ? IN_FLIGHT_BUNDLED : IN_FLIGHT_MAX;
}

bool dkv_heavy_pass(dkv_heavy *h, dkv_heavy_visit *visit) {
    const dkv_attempt *a = &h->attempt;
    int64_t since_ns = 0;
    do {
        begin_pass(h);
        for (size_t i = 0; i < a->n_slots && !has_failed_enough(h); i++) {
            while (dkv_budget_spend(&h->budget, VISIT_WORK) &&
                   (a->n_in_flight >= most_in_flight(h) || a->expected_bytes >= IN_FLIGHT_BYTES)) {
                dkv_heavy_wait(h, INT64_MAX);
            }
            if (dkv_heavy_goes_on(h)) visit(h, a->slots[i]);
        }
        while (a->n_in_flight && dkv_heavy_goes_on(h)) dkv_heavy_wait(h, INT64_MAX);
        if (!dkv_heavy_goes_on(h)) return false;
        if (!h->n_failed && !h->is_held) return true;
    } while (repeats(h, &since_ns));
    return false;
}

dkv_step_kind dkv_heavy_decide(dkv_heavy *h, dkv_step_kind kind) {
    dkv_slot *decision = h->attempt.decision;
    int64_t since_ns = 0;
    h->renews_ns = 0;
    dkv_heavy_await(h, decision);
    do {
        begin_pass(h);
        dkv_heavy_send(h, decision, (dkv_step){.kind = kind});
        if (!dkv_heavy_await(h, decision)) continue;
        if (decision->found.kind == DKV_STEP_RUNNING)
            h->renews_ns = h->at.now_ns + dkv_ns_of_ms(RENEW_MS);
        return decision->found.kind;
    } while (dkv_heavy_goes_on(h) && repeats(h, &since_ns));
    return DKV_STEP_NONE;
}
