/* The phases of a doubt, and the functions that change them:
 *
 *   SEALS -> TRACES     sealed
 *   SEALS -> SEALS      sealed: the seal has failed
 *   SEALS -> REPEATS    sealed: the attempt is aborted
 *   TRACES -> end       traced: there is a receipt
 *   TRACES -> SEALS     traced: there is none yet, and the fence lies ahead; seek_receipt
 *   TRACES -> REPEATS   traced: there is none
 *   REPEATS -> end      repeat
 *   any -> end          remain: at the deadline, or by rule 6
 *
 * A doubt counts as a request, also for a membership change (panel.h). It ends only when its seal
 * is not in flight. */
#include "coordinator/outcome/doubt.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/patience.h"
#include "coordinator/outcome/poll.h"
#include "member/stalls.h"
#include "model/commands.h"

#define PAUSE_MS 20u  /* after a seal has failed, or all journals had a gap; it may be in flight */
#define TRACE_MS 250u /* then the next replica is asked too */
#define GAP_TURNS 4u  /* so often all replicas are asked for one round */
#define REFUSALS_MAX 3u /* of seals; then too few replicas are left */
#define STALL_MS 40000u /* of the wait for a silent replica that alone can decide a poll */

#define LONG_FENCES_MS 2000u /* rule a */

typedef enum phase { SEALS, TRACES, REPEATS, REMAINS } phase;

typedef struct doubt {
    task task;             /* first: a task is cast to its doubt. Its timer is always set */
    dkv_callee callee;     /* gets the reply to its seal */
    dkv_kept_request kept; /* its slices are stored after the struct */
    phase phase;           /* what it does next, or waits for */
    dkv_version attempt, seal;
    dkv_version renewed; /* the key's version, if the seal has found the ordinary write's value */
    dkv_hlc fence;
    uint64_t fence_ms;       /* when a seal may pass the fence, by this node's clock */
    dkv_forwarder forwarder; /* of an early doubt; otherwise its id is 0 */
    dkv_trace_body trace;
    dkv_poll poll;   /* while `trace` asks for DKV_TRACED_STORED */
    bool is_patient; /* rule 9 */
    unsigned refusals;
    int64_t missing_ns;   /* since then it lacks replicas; 0: it does not */
    uint16_t lacking;     /* mask of places: has answered that its journal lacks this round */
    unsigned turn, gaps;  /* replicas that were asked: in all, and for this round */
    unsigned former_turn; /* the next place to ask for this round, see next_former */
    dkv_kept_names holding, missing; /* of the seal, or of `reply` before that */
    dkv_reply reply;                 /* if the doubt remains; without slices */
    char detail[DKV_DETAIL_MAX];
} doubt;

/* ---- tickets ---- */

bool dkv_ticket_is_short(dkv_version ticket) {
    return ticket.hlc & DKV_TICKET_SHORT &&
           (dkv_ticket_has_lane(ticket) || dkv_ticket_is_marked(ticket));
}

bool dkv_ticket_shorten(dkv_version *ticket) {
    if (dkv_ticket_has_lane(*ticket) && !(ticket->hlc & DKV_HLC_FAR))
        ticket->hlc |= DKV_TICKET_SHORT;
    return dkv_ticket_is_short(*ticket);
}

void dkv_ticket_note_reply(dkv_replica *replica, const dkv_moment *at, const dkv_reply *reply,
                           int64_t sent_ns) {
    if (!DKV_PLANTED(IGNORE_BALLOT))
        dkv_clock_observe(&replica->clock, at->wall_ms, reply->version.hlc);
    if (reply->stale && reply->version.hlc &&
        at->now_ns - sent_ns >= dkv_ns_of_ms(DKV_SHORT_FENCE_MS))
        replica->coordinator->short_fences_ns = at->now_ns + dkv_ns_of_ms(LONG_FENCES_MS);
}

static dkv_hlc start_of(dkv_version ticket) {
    if (dkv_ticket_is_short(ticket)) return ticket.hlc;
    dkv_hlc early = dkv_hlc_of_ms(DKV_TICKET_EARLY_MS);
    return ticket.hlc > early ? ticket.hlc - early : 0;
}

static dkv_hlc fence_of(dkv_version ticket) {
    return ticket.hlc +
           dkv_hlc_of_ms(dkv_ticket_is_short(ticket) ? DKV_SHORT_FENCE_MS : DKV_BEGIN_MS);
}

dkv_version dkv_ticket_issue(dkv_replica *replica, const dkv_moment *at, uint32_t *lane) {
    return dkv_lanes_ticket(&replica->coordinator->lanes, lane, dkv_replica_issue_id(replica, at));
}

void dkv_ticket_release(dkv_replica *replica, uint32_t lane) {
    dkv_lanes_release(&replica->coordinator->lanes, lane);
}

bool dkv_ticket_allows(const dkv_replica *replica, dkv_version ticket, dkv_version ballot) {
    if (!ticket.hlc || DKV_PLANTED(RUN_PAST_FENCE)) return true;
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_TICKETS)) return false; /* not yet */
    if (DKV_PLANTED(UNEQUAL_FENCES)) ticket.hlc &= ~DKV_TICKET_SHORT;
    return ballot.hlc > start_of(ticket) && ballot.hlc <= fence_of(ticket);
}

/* ---- the end ---- */

static bool is_transaction(const doubt *d) {
    return d->kept.asked.op == DKV_OP_TRANSACTION;
}

/* Rule 10. */
static bool is_ordinary(const doubt *d) {
    return !dkv_request_is_decided(&d->kept.asked);
}

static void doubt_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    dkv_ticket_release(replica, ((doubt *)t)->kept.lane);
    dkv_panel_release(&replica->coordinator->recall.panel, ((doubt *)t)->kept.epoch);
    replica->kept_bytes -= dkv_request_bytes(&((doubt *)t)->kept.asked);
    replica->counts.requests--;
    free(t);
}

static void end(dkv_replica *replica, const dkv_moment *at, doubt *d, dkv_reply *reply) {
    reply->is_decided = !is_transaction(d) && !is_ordinary(d);
    if (d->kept.asked.borrows) reply->lent = dkv_replica_lend(replica, at);
    if (!d->forwarder.id || (reply->outcome == DKV_OUTCOME_UNKNOWN && DKV_PLANTED(GIVE_UP_EARLY))) {
        dkv_kept_reply(replica, at, &d->kept, reply);
    } else if (reply->outcome != DKV_OUTCOME_UNKNOWN) {
        dkv_message message = {
            .kind = DKV_MSG_FORWARD_REPLY, .id = d->forwarder.id, .forward_reply = *reply};
        dkv_replica_tasks_answered(replica, at, d->forwarder.peer, &message);
    }
    doubt_del(replica, &d->task);
}

static void remain(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    d->reply.detail = dkv_slice_of(d->detail);
    /* The replicas of a seal may never have seen the write. */
    if (dkv_version_is_none(d->seal)) d->reply.holding = dkv_kept_names_get(&d->holding);
    d->reply.missing = dkv_kept_names_get(&d->missing);
    end(replica, at, d, &d->reply);
}

static void answer(dkv_replica *replica, const dkv_moment *at, doubt *d, dkv_slice result) {
    dkv_reply reply = {.outcome = DKV_OUTCOME_APPLIED,
                       .has_answers = dkv_op_has_answers(d->kept.asked.op)};
    if (is_ordinary(d)) {
        reply.version = d->renewed.hlc ? d->renewed : d->trace.ticket;
    } else if (!dkv_receipt_read(result, &reply) ||
               (reply.has_answers && dkv_answers_check(reply.answers) < 0)) {
        snprintf(d->detail, sizeof d->detail,
                 "the write was applied, but its answer was lost in a failure: it was too long for "
                 "the replicas to keep");
        remain(replica, at, d);
        return;
    }
    dkv_replica_tell_end(replica, at, reply.expires_ms, &reply);
    if (!is_transaction(d)) reply.holding = dkv_kept_names_get(&d->holding);
    if (d->kept.asked.awaits_all) reply.missing = dkv_kept_names_get(&d->missing);
    reply.has_awaited = d->kept.asked.awaits_all && !reply.has_answers;
    replica->counts.traced++;
    end(replica, at, d, &reply);
}

static bool is_awaited(const dkv_moment *at, reply_to to) {
    if (to.callee && !to.callee->stands_for_client) return false; /* this node has asked */
    return to.link || at->effects->is_awaited(at->effects->user, to.id);
}

/* The try was not applied, and never will be. */
static void repeat(dkv_replica *replica, const dkv_moment *at, doubt *d, uint32_t left_ms) {
    dkv_request next = d->kept.asked;
    d->kept.to.was_stored |= ((is_ordinary(d) || next.local.is_plain) && d->kept.gives_tickets) ||
                             (next.local.is_plain && dkv_request_is_patient(&next));
    if (!d->kept.gives_tickets || !left_ms || !is_awaited(at, d->kept.to)) {
        const char *why = "a failure has interrupted the request; nothing was written, try again";
        end(replica, at, d,
            &(dkv_reply){.err = d->kept.gives_tickets ? DKV_ERR_DEADLINE : DKV_ERR_UNAVAILABLE,
                         .outcome = DKV_OUTCOME_NOT_APPLIED,
                         .detail = dkv_slice_of(why),
                         .stale = !d->kept.gives_tickets});
        return;
    }
    next.ticket = (dkv_version){0};
    next.timeout_ms = left_ms;
    next.local.wait_ms = dkv_kept_ms_until(at, d->kept.waits_until_ns);
    if (d->is_patient && next.local.wait_ms < left_ms) next.local.wait_ms = left_ms;
    if (is_ordinary(d)) {
        next.condition = DKV_IF_ANY;
        next.local.is_plain = true;
    }
    if (!d->kept.to.link && (!next.local.is_plain || d->is_patient))
        next.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    replica->counts.repeated++;
    replica->hooks.try_again(replica, at, d->kept.to, &next);
    doubt_del(replica, &d->task);
}

/* A nanosecond later, because replies to seals arrive in the middle of other work. */
static void go_to(dkv_replica *replica, const dkv_moment *at, doubt *d, phase next, uint64_t ms) {
    int64_t due_ns = at->now_ns + (ms ? dkv_ns_of_ms(ms) : 1);
    d->phase = next;
    dkv_replica_task_wake(replica, &d->task,
                          due_ns < d->kept.deadline_ns ? due_ns : d->kept.deadline_ns);
}

static bool is_polling(const doubt *d) {
    return d->trace.traced == DKV_TRACED_STORED;
}

/* Rule 9. Notes that replicas are missing, and returns whether the doubt still waits for them. */
static bool awaits_missing(const dkv_moment *at, doubt *d) {
    if (!d->missing_ns) d->missing_ns = at->now_ns;
    return (d->is_patient || is_polling(d)) &&
           at->now_ns < d->missing_ns + dkv_ns_of_ms(DKV_PATIENCE_MISSING_MS);
}

/* The trace goes on at this round. */
static void reach_round(doubt *d, dkv_version version) {
    d->trace.from = version;
    d->trace.traced = DKV_TRACED_GAP;
    d->gaps = d->former_turn = d->lacking = 0;
    d->missing_ns = 0;
}

/* The trace asks what the replicas have stored before this version (poll.h). */
static void poll_before(doubt *d, dkv_version bound) {
    reach_round(d, bound);
    d->trace.traced = DKV_TRACED_STORED;
    d->poll = (dkv_poll){0};
}

/* ---- sealing ---- */

/* Whether another seal follows one that has failed. */
static bool seals_again(const dkv_moment *at, doubt *d, const dkv_reply *reply) {
    bool is_slow = reply->err == DKV_ERR_DEADLINE || reply->err == DKV_ERR_BUSY;
    if (reply->outcome != DKV_OUTCOME_NOT_APPLIED || reply->restarting) return true;
    if (d->is_patient && is_slow) return true;
    /* Busy replicas are not missing, so they have until the deadline. An early doubt spares them,
     * because its request goes on without it. */
    if (reply->err == DKV_ERR_BUSY && !d->forwarder.id) return true;
    d->refusals++;
    return awaits_missing(at, d) || d->refusals < REFUSALS_MAX;
}

static void sealed(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                   const dkv_reply *reply) {
    doubt *d = DKV_OWNER(callee, doubt, callee);
    dkv_step result;
    if (reply->err || !dkv_step_read_result(reply->answers, &result)) {
        go_to(replica, at, d, seals_again(at, d, reply) ? SEALS : REMAINS, PAUSE_MS);
        return;
    }
    dkv_kept_names_set(&d->holding, &reply->holding);
    dkv_kept_names_set(&d->missing, &reply->missing);
    d->seal = result.id;
    if (!dkv_version_cmp(result.watch.version, d->trace.ticket)) d->renewed = reply->version;
    reach_round(d, d->seal);
    bool is_aborted = result.kind == DKV_STEP_ABORTED;
    go_to(replica, at, d,
          is_aborted                     ? REPEATS
          : result.kind == DKV_STEP_LATE ? REMAINS
                                         : TRACES,
          0);
}

static void seal(dkv_replica *replica, const dkv_moment *at, doubt *d, uint32_t left_ms) {
    uint8_t decision[DKV_DECISION_KEY_BYTES];
    dkv_buf commands = {0};
    dkv_step step = {.kind = DKV_STEP_SEAL, .id = d->attempt};
    dkv_request asked = {.op = DKV_OP_COMMAND,
                         .peer.is_step = true,
                         .level = dkv_request_level(&d->kept.asked),
                         .timeout_ms = left_ms,
                         .awaits_all = d->kept.asked.awaits_all,
                         .peer.awaits_briefly = d->kept.asked.peer.awaits_briefly,
                         .database = d->kept.asked.database,
                         .key = d->kept.asked.key};
    if (is_transaction(d)) {
        dkv_decision_key(d->attempt, decision);
        asked.database = DKV_DATABASE_RESERVED;
        asked.key = (dkv_slice){decision, sizeof decision};
    }
    if (d->fence_ms <= at->wall_ms) asked.last_seen.hlc = d->fence; /* for a slow clock */
    if (dkv_step_write(&commands, &step)) {
        go_to(replica, at, d, SEALS, PAUSE_MS);
        return;
    }
    asked.commands = dkv_buf_slice(&commands);
    d->trace.token = dkv_request_hash(&asked).token;
    replica->hooks.try_again(replica, at, (reply_to){.callee = &d->callee}, &asked);
    dkv_buf_free(&commands);
}

/* ---- tracing ---- */

/* A short ticket may come from a clock that is ahead. There is no need to wait for this one. */
static uint64_t fence_ms_of(const dkv_moment *at, const doubt *d) {
    uint64_t fence_ms = dkv_hlc_ms(d->fence);
    uint64_t over_ms = at->wall_ms + (d->forwarder.id ? 0 : DKV_SHORT_FENCE_MS);
    return dkv_ticket_is_short(d->trace.ticket) && over_ms < fence_ms ? over_ms : fence_ms;
}

/* The version of a client's ordinary write is not on the path. But its coordinator may have made it
 * an update, so the doubt begins again with its ticket. */
static void seek_receipt(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    d->kept.asked.condition = DKV_IF_ANY;
    d->kept.asked.local.is_plain = true;
    d->reply.version = (dkv_version){0};
    d->trace.ticket = d->kept.asked.ticket;
    d->trace.start = start_of(d->trace.ticket);
    d->fence = fence_of(d->trace.ticket);
    d->fence_ms = fence_ms_of(at, d);
    go_to(replica, at, d, SEALS, 0);
}

static void traced_absence(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    uint64_t after_ms = d->fence_ms + 1;
    bool is_past = DKV_PLANTED(SEAL_BY_READ) ? at->wall_ms >= after_ms : d->seal.hlc > d->fence;
    if (is_transaction(d) && DKV_PLANTED(BELIEVE_ANY_COMMIT)) {
        end(replica, at, d, &(dkv_reply){.outcome = DKV_OUTCOME_APPLIED, .has_answers = true});
    } else if (is_past && is_ordinary(d) && d->kept.asked.is_repeated &&
               !DKV_PLANTED(MISS_RECEIPT_OF_PUT)) {
        seek_receipt(replica, at, d);
    } else if (is_past || DKV_PLANTED(SEAL_EARLY)) {
        go_to(replica, at, d, REPEATS, 0);
    } else {
        go_to(replica, at, d, SEALS, after_ms > at->wall_ms ? after_ms - at->wall_ms : PAUSE_MS);
    }
}

static void note_gap(const dkv_replica *replica, doubt *d, uint16_t peer, dkv_version from) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, d->trace.token, &replicas);
    int order = dkv_version_cmp(from, d->trace.from);
    bool hides = !dkv_version_is_ballot(from) && !is_transaction(d) && !DKV_PLANTED(SKIP_POLLS) &&
                 dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
    if (order < 0) (hides ? poll_before : reach_round)(d, from);
    for (unsigned i = 0; !order && i < replicas.n; i++) {
        if (replicas.list[i] == peer) d->lacking |= (uint16_t)(1u << i);
    }
}

/* Rule 9: a replica that has only stalled can still decide a poll. A dead one has forgotten. */
static bool awaits_stalled(const dkv_replica *replica, const dkv_moment *at, const doubt *d,
                           uint16_t peer) {
    return is_polling(d) && d->missing_ns && at->now_ns < d->missing_ns + dkv_ns_of_ms(STALL_MS) &&
           dkv_peers_may_be_stalled(replica->options.peers, peer);
}

/* Rule 9: whether a replica that has not answered may still close the gap. */
static bool awaits_journal(const dkv_replica *replica, const dkv_moment *at, doubt *d,
                           const dkv_replicas *replicas) {
    bool is_missing = is_polling(d); /* a replica may be about to reach the bound */
    for (unsigned i = 0; d->is_patient && i < replicas->n; i++) {
        if (d->lacking >> i & 1) continue;
        if (dkv_peers_reach(replica->options.peers, replicas->list[i]) != DKV_REACH_DOWN)
            return true;
        if (awaits_stalled(replica, at, d, replicas->list[i])) return true;
        is_missing = true;
    }
    return is_missing && awaits_missing(at, d);
}

/* Rule 10: the path has come to the version of the write, or to an earlier one. */
static void traced_ordinary(dkv_replica *replica, const dkv_moment *at, doubt *d,
                            dkv_version reached) {
    bool is_seen = !dkv_version_cmp(reached, d->trace.ticket);
    if (is_seen ? !DKV_PLANTED(REPEAT_SEEN_SET) : DKV_PLANTED(CONFIRM_SKIPPED_SET)) {
        answer(replica, at, d, (dkv_slice){0});
    } else {
        traced_absence(replica, at, d);
    }
}

static void count_poll(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    dkv_turn turn;
    dkv_poll_state state = dkv_poll_count(at, &d->poll, &d->trace, is_ordinary(d), &turn);
    /* After a stall, a replica needs time to reach the bound. */
    if (state != DKV_POLL_LACKS_ANSWERS || d->poll.heard & ~d->lacking) d->missing_ns = 0;
    d->lacking = d->poll.heard;
    if (state == DKV_POLL_TURNS) (turn.is_on_path ? reach_round : poll_before)(d, turn.version);
    if (state == DKV_POLL_TURNS || state == DKV_POLL_PROPOSES) go_to(replica, at, d, TRACES, 0);
    if (state == DKV_POLL_ABSENT) traced_absence(replica, at, d);
    if (state == DKV_POLL_APPLIED) answer(replica, at, d, (dkv_slice){0});
}

static void poll(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    if (d->kept.is_ordered) { /* rule 11 */
        answer(replica, at, d, (dkv_slice){0});
        return;
    }
    dkv_poll_ask(replica, at, &d->poll, &d->trace, d->task.id, d->kept.epoch != 0);
    bool waits = awaits_journal(replica, at, d, &d->poll.replicas);
    go_to(replica, at, d, waits ? TRACES : REMAINS, PAUSE_MS);
    count_poll(replica, at, d);
}

static void traced(dkv_replica *replica, const dkv_moment *at, doubt *d, uint16_t peer,
                   const dkv_trace_body *found) {
    bool may_be_forgotten = !is_transaction(d) && found->from.hlc > d->trace.start;
    if (is_ordinary(d) && (found->from.origin || !may_be_forgotten) &&
        dkv_version_cmp(found->from, d->trace.ticket) <= 0) {
        traced_ordinary(replica, at, d, found->from);
    } else if (found->traced == DKV_TRACED_FOUND) {
        answer(replica, at, d, found->receipt);
    } else if (found->traced == DKV_TRACED_GAP) {
        note_gap(replica, d, peer, found->from);
        go_to(replica, at, d, TRACES, d->gaps < DKV_REPLICAS_MAX ? 0 : PAUSE_MS);
    } else if (may_be_forgotten && !DKV_PLANTED(GAP_IS_NO)) {
        remain(replica, at, d);
    } else {
        traced_absence(replica, at, d);
    }
}

/* Journals do not move with their keys. So a node that has just given the key away may be the
 * only one that knows a round. Returns false if no such node is left to ask. */
static bool next_former(const dkv_replica *replica, doubt *d, const dkv_replicas *replicas,
                        uint16_t *out) {
    const dkv_placement *left = replica->coordinator->recall.panel.left;
    dkv_replicas former = {0};
    if (left) dkv_placement_find(left, d->trace.token, &former);
    while (d->former_turn < former.n) {
        uint16_t member = former.list[d->former_turn++];
        bool is_replica = false;
        for (unsigned i = 0; i < replicas->n; i++) is_replica |= replicas->list[i] == member;
        if (is_replica) continue;
        if (member == replica->options.placement->self ||
            dkv_peers_reach(replica->options.peers, member) == DKV_REACH_UP) {
            *out = member;
            return true;
        }
    }
    return false;
}

static void trace(dkv_replica *replica, const dkv_moment *at, doubt *d) {
    dkv_peers *peers = replica->options.peers;
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, d->trace.token, &replicas);
    uint16_t peer = replicas.list[d->turn++ % replicas.n];
    bool has_asked_all = d->gaps++ >= GAP_TURNS * replicas.n;
    bool is_former = has_asked_all && next_former(replica, d, &replicas, &peer);
    bool is_over = has_asked_all && !is_former && !awaits_journal(replica, at, d, &replicas);
    if (is_over && DKV_PLANTED(GAP_IS_NO)) {
        traced_absence(replica, at, d);
    } else if (is_over) {
        remain(replica, at, d);
    } else if (peer == replica->options.placement->self) {
        dkv_trace_body found = dkv_journal_trace(&replica->coordinator->journal, &d->trace);
        traced(replica, at, d, peer, &found);
    } else {
        dkv_message ask = {.kind = DKV_MSG_TRACE, .id = d->task.id, .trace = d->trace};
        dkv_reach reach = dkv_peers_want(peers, at, peer);
        bool skips = d->gaps <= 2 * replicas.n && dkv_peers_is_avoided(peers, at, peer);
        bool is_sent = !skips && dkv_peers_send(peers, at, peer, &ask);
        bool pauses = reach == DKV_REACH_CONNECTING || has_asked_all;
        /* A peer that leaves may never answer, and the next restart ends another journal. */
        uint64_t answer_ms = dkv_peers_is_away(peers, at, peer) ? PAUSE_MS : TRACE_MS;
        go_to(replica, at, d, TRACES, is_sent ? answer_ms : pauses ? PAUSE_MS : 0);
    }
}

void dkv_doubt_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                     const dkv_message *message) {
    dkv_message reply = {.kind = DKV_MSG_TRACE_REPLY, .id = message->id};
    uint8_t bytes[DKV_TESTIMONY_BYTES];
    reply.trace = message->trace.traced == DKV_TRACED_STORED
                      ? dkv_hidden_answer(replica, &message->trace, bytes)
                      : dkv_journal_trace(&replica->coordinator->journal, &message->trace);
    at->effects->send(at->effects->user, link, &reply);
}

/* ---- events ---- */

static void doubt_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                           const dkv_message *message) {
    doubt *d = (doubt *)t;
    const dkv_trace_body *found = &message->trace;
    if (d->phase != TRACES || message->kind != DKV_MSG_TRACE_REPLY) return;
    if (found->traced != DKV_TRACED_STORED && found->traced != DKV_TRACED_UNSURE) {
        if (!is_polling(d)) traced(replica, at, d, peer, found);
    } else if (is_polling(d) && !dkv_version_cmp(found->from, d->trace.from)) {
        dkv_poll_note(&d->poll, peer, found);
        count_poll(replica, at, d);
    }
}

static void doubt_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    doubt *d = (doubt *)t;
    if (d->forwarder.id && !dkv_replica_task_find(replica, d->forwarder.id)) {
        doubt_del(replica, t);
        return;
    }
    d->is_patient = dkv_patience_extend(at, &d->kept);
    uint32_t left_ms = dkv_kept_ms_until(at, d->kept.deadline_ns);
    if (d->phase == REPEATS) {
        repeat(replica, at, d, left_ms);
        return;
    }
    bool goes_on =
        d->phase != REMAINS && left_ms && replica->coordinator->restart.phase <= DKV_LEAVE_DRAINS;
    if (goes_on && d->phase == TRACES) {
        (is_polling(d) ? poll : trace)(replica, at, d);
    } else if (goes_on && !dkv_replica_task_renew(replica, t)) { /* so no earlier trace counts */
        seal(replica, at, d, left_ms);
    } else {
        remain(replica, at, d);
    }
}

static const dkv_task_kind doubt_kind = {
    .answered = doubt_answered, .due = doubt_due, .del = doubt_del};

static bool begin(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                  const dkv_reply *reply, dkv_version attempt, dkv_forwarder forwarder) {
    size_t len = dkv_request_bytes(&kept->asked);
    bool fits = at->now_ns < kept->deadline_ns && replica->kept_bytes + len <= KEPT_BYTES_MAX;
    /* The host limits the bytes of its clients' requests. */
    if (!fits && !dkv_request_is_patient(&kept->asked)) return false;
    doubt *d = DKV_PLANTED(STAY_IN_DOUBT) ? NULL : malloc(sizeof *d + len);
    if (!d) return false;
    *d =
        (doubt){.callee = {.reply = sealed},
                .forwarder = forwarder,
                .kept = *kept,
                .attempt = attempt,
                .trace.ticket = kept->asked.ticket,
                .reply = {.err = reply->err, .outcome = reply->outcome, .version = reply->version}};
    dkv_request_move(&d->kept.asked, (uint8_t *)(d + 1));
    if (is_ordinary(d)) d->trace.ticket = reply->version;
    if (!is_transaction(d)) {
        d->fence = reply->version.hlc ? reply->version.hlc : fence_of(d->kept.asked.ticket);
        d->trace.start =
            reply->version.hlc ? reply->version.hlc - 1 : start_of(d->kept.asked.ticket);
    }
    dkv_kept_names_set(&d->holding, &reply->holding);
    dkv_kept_names_set(&d->missing, &reply->missing);
    snprintf(d->detail, sizeof d->detail, "%.*s", (int)reply->detail.len,
             reply->detail.len ? (const char *)reply->detail.data : "");
    d->fence_ms = fence_ms_of(at, d);
    if (DKV_PLANTED(DOUBT_FREES_LANE)) d->kept.lane = 0;
    dkv_lanes_hold(&replica->coordinator->lanes, d->kept.lane);
    dkv_panel_hold(&replica->coordinator->recall.panel, d->kept.epoch);
    replica->kept_bytes += len;
    replica->counts.requests++;
    if (dkv_replica_task_add(replica, &d->task, &doubt_kind) ||
        dkv_replica_task_set_timer(replica, &d->task, at->now_ns + 1)) {
        doubt_del(replica, &d->task);
        return false;
    }
    return true;
}

bool dkv_doubt_begin(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                     const dkv_reply *reply, dkv_version attempt) {
    return begin(replica, at, kept, reply, attempt, (dkv_forwarder){0});
}

void dkv_doubt_begin_early(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                           dkv_forwarder forwarder, dkv_version attempt) {
    dkv_reply unknown = {.err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN};
    /* The forwarder keeps the value and the lane, and makes the next try. */
    dkv_kept_request question = {.to = kept->to,
                                 .asked = kept->asked,
                                 .deadline_ns = kept->deadline_ns,
                                 .epoch = kept->epoch};
    question.asked.value = (dkv_slice){0};
    question.asked.local.waits_long = false;
    /* Doubts and their seals must not crowd out requests. */
    if (replica->counts.requests < DKV_REQUESTS_MAX / 4)
        begin(replica, at, &question, &unknown, attempt, forwarder);
}

void dkv_doubt_ask(dkv_replica *replica, const dkv_moment *at, reply_to to,
                   const dkv_request *asked) {
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    const char *why =
        "the outcome of the write is unknown: its node has stopped answering, and the replicas "
        "cannot tell what has become of it; " DKV_ADVICE_UNKNOWN;
    dkv_reply reply = {
        .err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_UNKNOWN, .detail = dkv_slice_of(why)};
    bool is_marked = dkv_ticket_is_marked(asked->ticket);
    bool can = dkv_has(replica->options.features->level,
                       is_marked ? DKV_FEATURE_MARKED_TICKETS : DKV_FEATURE_TICKETS) &&
               replica->counts.requests < DKV_REQUESTS_MAX && asked->ticket.hlc && !to.link &&
               (dkv_request_is_decided(asked) || is_marked) && asked->op != DKV_OP_TRANSACTION;
    if (can && !dkv_request_is_decided(asked))
        reply.version = (dkv_version){asked->version.hlc & ~DKV_HLC_FLAGS, asked->version.origin};
    if (!can || !dkv_doubt_begin(replica, at, &kept, &reply, (dkv_version){0})) {
        dkv_kept_reply(replica, at, &kept, &reply);
    }
}
