/* What a round sends about its updates: the answers to their clients, and the record with their
 * receipts. */
#include <assert.h>

#include "base/err.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/bases.h"
#include "coordinator/round/round.h"
#include "heal/horizon.h"
#include "model/footprint.h"

/* Only a root can be pledged. Once the round's record is replaced, the store cannot tell. */
static bool may_be_pledged(const dkv_replica *replica, const dkv_round *round) {
    dkv_store_entry own;
    return dkv_store_peek(replica->options.store, round->r.hash, &own) || own.names_pages ||
           dkv_version_cmp(own.version, round->proposer.ballot) || DKV_PLANTED(COPY_AS_PLEDGE);
}

/* A pledge is no copy. */
static dkv_node_names name_holders(const dkv_replica *replica, const dkv_round *round,
                                   const request *r) {
    unsigned pledgers = dkv_round_pledgers(r);
    if (!pledgers || !may_be_pledged(replica, round)) return dkv_replica_names(r, CONFIRMED);
    request holders = *r;
    for (unsigned i = 0; i < r->n; i++) {
        if (pledgers >> i & 1) holders.progress[i] = FAILED;
    }
    return dkv_replica_names(&holders, CONFIRMED);
}

void dkv_round_answer(dkv_replica *replica, const dkv_moment *at, write_request *w,
                      const dkv_round *round, int err, dkv_outcome outcome, const char *detail) {
    const dkv_update *u = w->update;
    bool has_run = !err || err == u->err;
    assert((w->r.phase != WRITE_VOTED || outcome != DKV_OUTCOME_NOT_APPLIED) && "rule a");
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(detail), .is_decided = true};
    reply.outcome = dkv_write_outcome(w, outcome, &reply.detail);
    if (outcome == DKV_OUTCOME_UNKNOWN) reply.version = u->version;
    if (w->stale && dkv_ticket_is_short(w->asked.ticket)) reply.version = u->version;
    if (has_run) {
        reply.version = u->version;
        reply.was_present = u->was_present;
        reply.was_expired = u->was_expired;
        reply.value = dkv_buf_slice(&u->value);
        reply.number = u->number;
        reply.type = u->type;
        if (err && reply.outcome != DKV_OUTCOME_UNKNOWN) reply.reason = u->reason;
        reply.has_answers = !err && w->r.op == DKV_OP_COMMAND;
        reply.hands_over = reply.has_answers && u->has_changed && u->rerun.writes.hands_over;
        reply.parked_us = reply.has_answers ? u->parked_us : 0;
        reply.tells_end = reply.has_answers && w->asked.peer.wants_end;
        dkv_replica_tell_end(replica, at, u->expires_ms, &reply);
    }
    if (round) {
        request seen = round->r;
        for (unsigned i = 0; round->r.phase != ROUND_WRITES && i < seen.n; i++) {
            if (!(round->votes >> i & 1)) seen.progress[i] = FAILED;
        }
        reply.holding = name_holders(replica, round, &seen);
        /* WAIT of Redis counts these copies, but only of writes. */
        bool writes = u->has_changed || w->r.op != DKV_OP_COMMAND;
        if (!err && w->asked.awaits_all && !writes) reply.holding.n = 0;
        bool is_awaited = w->asked.awaits_all && writes;
        if (!err && dkv_round_only_syncs(round)) seen.progress[seen.own_place] = HAS;
        if (err || is_awaited) reply.missing = dkv_replica_names(&seen, DKV_SET_ALL & ~CONFIRMED);
        reply.has_awaited = !err && is_awaited && !reply.has_answers;
    }
    if (!err && dkv_footprint_is_wanted(&w->asked, replica->options.features->level)) {
        dkv_footprint footprint = {.members = DKV_ALL_MEMBERS};
        if (reply.has_answers && !u->has_changed) {
            footprint.members = 0;
        } else if (round && dkv_round_only_syncs(round)) { /* neither list names this node */
            footprint.members =
                dkv_bits_of_members(round->r.placement->map, round->r.list, round->r.n);
        }
        dkv_footprint_set(&reply, footprint);
    }
    if (w->asked.borrows) reply.lent = dkv_replica_lend(replica, at);
    reply.stale = w->stale;
    reply.restarting = w->restarting && reply.outcome != DKV_OUTCOME_UNKNOWN;
    dkv_write_reply(replica, at, w, &reply);
    dkv_replica_forget(replica, &w->r);
    dkv_write_del(replica, w);
}

void dkv_round_answer_result(dkv_replica *replica, const dkv_moment *at, write_request *w,
                             const dkv_round *round) {
    int err = w->update->err;
    if (DKV_PLANTED(DOUBT_UPDATES) && w->r.op == DKV_OP_INCREMENT) w->update->number = -1;
    dkv_round_answer(replica, at, w, round, err,
                     err ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_APPLIED,
                     err ? w->update->why : "");
}

void dkv_round_answer_unbegun(dkv_replica *replica, const dkv_moment *at, write_request *w,
                              bool has_moved) {
    w->restarting = has_moved && !w->update->step && !DKV_PLANTED(REFUSE_MOVED) &&
                    dkv_restart_is_understood(replica);
    dkv_round_answer(replica, at, w, NULL, w->restarting ? DKV_ERR_UNAVAILABLE : DKV_ERR_BUSY,
                     DKV_OUTCOME_NOT_APPLIED,
                     has_moved ? "the key has just moved to other nodes; try again"
                               : "the node is short of memory; try again");
}

void dkv_round_answer_held(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_update *u = w->update;
    replica->counts.lock_waits++;
    replica->hooks.lock_is_stale(replica, at, u->blocker, w->r.database, w->r.key);
    dkv_replica_drop(replica, &u->value);
    u->err = DKV_ERR_BUSY;
    u->reason = DKV_REASON_HELD;
    u->version = u->blocker;
    u->type = 0;
    dkv_round_answer(replica, at, w, NULL, u->err, DKV_OUTCOME_NOT_APPLIED, DKV_HELD_TEXT);
}

static int make_receipts(dkv_round *round, const dkv_edit *edit) {
    int err = dkv_buf_append(&round->receipts, edit->receipts);
    for (const write_request *w = round->first; !err && w; w = w->update->next) {
        const dkv_update *u = w->update;
        if (!w->asked.ticket.hlc || !u->has_changed) continue;
        err = dkv_receipt_add(&round->receipts, w->asked.ticket,
                              &(dkv_reply){.version = u->version,
                                           .number = u->number,
                                           .expires_ms = u->expires_ms,
                                           .was_present = u->was_present,
                                           .was_expired = u->was_expired,
                                           .type = u->type,
                                           .value = dkv_receipt_value(&w->asked, &u->value)});
    }
    return err;
}

static dkv_version last_write_of(const dkv_replica *replica, const dkv_edit *edit) {
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_LAST_WRITES))
        return (dkv_version){0};
    return dkv_edit_last_write(edit);
}

int dkv_round_make_apply(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                         const dkv_edit *edit, dkv_message *out) {
    uint64_t token = round->r.hash.token;
    *out = (dkv_message){
        .kind = DKV_MSG_APPLY, .id = round->r.task.id, .apply = dkv_edit_record(edit)};
    out->apply.version = round->proposer.ballot;
    dkv_base_add_pages(round, edit, out);
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_TICKETS)) return DKV_OK;
    dkv_replica_drop(replica, &round->receipts);
    int err = make_receipts(round, edit);
    replica->kept_bytes += round->receipts.len;
    if (err) return err;
    dkv_round_find_guarantors(replica, round);
    out->terms =
        (dkv_terms){.kind = DKV_TERMS_ROUND,
                    .is_ordered = dkv_round_is_ordered(round, (unsigned)round->r.own_place),
                    .previous = round->proposer.accepted,
                    .last_write = last_write_of(replica, edit),
                    .receipts = dkv_buf_slice(&round->receipts)};
    if (!out->terms.previous.origin) out->terms.previous.hlc = dkv_horizon_at(replica, token);
    dkv_journal_add(&replica->coordinator->journal, at->now_ns, token, out->apply.version,
                    &out->terms);
    return DKV_OK;
}
