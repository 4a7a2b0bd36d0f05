#include "coordinator/round/parking.h"

#include "coordinator/edit/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/round/round.h"
#include "value/request.h"

/* The type from which a request with `may_park` pops; 0 if it is no such pop. */
static uint8_t awaited_type(const dkv_request *asked) {
    dkv_slice list = asked->commands;
    if (asked->op != DKV_OP_COMMAND || asked->peer.is_step || !list.len) return 0;
    const dkv_command *row = dkv_command_find(dkv_commands_skip(&list));
    return row && !list.len && dkv_command_may_park(row) ? (uint8_t)row->type : 0;
}

static int64_t end_ns_of(const dkv_moment *at, const dkv_update *u) {
    return (u->parked_ns ? u->parked_ns : at->now_ns) + dkv_ns_of_ms(DKV_PARK_MS);
}

bool dkv_parking_wants(const dkv_moment *at, const write_request *w) {
    const dkv_update *u = w->update;
    if (!w->asked.peer.may_park || w->asked.peer.passes || u->was_present || u->err) return false;
    int64_t end_ns = end_ns_of(at, u);
    return at->now_ns < end_ns && end_ns < w->r.deadline_ns && awaited_type(&w->asked);
}

void dkv_parked_add(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_update *u = w->update;
    if (!u->parked_ns) u->parked_ns = at->now_ns;
    w->r.phase = WRITE_STARTING;
    w->asked.begin_by_ms = 0; /* it has begun in time */
    u->is_parked = true;
    dkv_replica_set_timer(replica, &w->r, end_ns_of(at, u));
    dkv_blocked_enlist(replica, w);
}

static void unpark(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_blocked_remove(replica, w);
    w->update->parked_us = (uint32_t)((at->now_ns - w->update->parked_ns) / 1000);
}

/* Its last run has left that answer. */
static void answer_nothing(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    unpark(replica, at, w);
    dkv_round_answer_result(replica, at, w, NULL);
}

/* Lets the pops of the token end in their order: those from this link, or all if it is NULL. */
static void hurry(dkv_replica *replica, const dkv_moment *at, uint64_t token,
                  const dkv_link *link) {
    write_request *first = dkv_map_get(&replica->coordinator->parked, token), *w = first;
    for (int64_t due_ns = at->now_ns; w; due_ns--) {
        w = w->update->previous_blocked;
        if (!link || w->r.to.link == *link) {
            w->asked.peer.may_park = false;
            dkv_replica_set_timer(replica, &w->r, due_ns);
        }
        if (w == first) break;
    }
}

bool dkv_parked_end(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (!w->update || !w->update->is_parked) return false;
    if (w->asked.peer.may_park) hurry(replica, at, w->r.hash.token, &w->r.to.link);
    answer_nothing(replica, at, w);
    return true;
}

void dkv_parked_wake(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    hurry(replica, at, token, NULL);
}

static bool is_awaited(const dkv_replica *replica, const dkv_moment *at, reply_to to) {
    if (to.link) return dkv_peers_has_accepted(replica->options.peers, to.link);
    return at->effects->is_awaited(at->effects->user, to.id);
}

write_request *dkv_parked_take(dkv_replica *replica, const dkv_moment *at, const dkv_round *round,
                               const dkv_edit *now) {
    const dkv_value *value = &now->value;
    bool is_locked = dkv_type_is_lock(value->type);
    if (!value->is_present || now->may_have_ended || (is_locked && !DKV_PLANTED(HAND_IN_LOCK)))
        return NULL;
    for (write_request *w; (w = dkv_map_get(&replica->coordinator->parked, round->r.hash.token));) {
        if (w->r.placement != round->r.placement || w->r.database != round->r.database ||
            !dkv_slice_eq(w->r.key, round->r.key))
            return NULL;
        bool is_wanted = is_awaited(replica, at, w->r.to) || DKV_PLANTED(HAND_TO_GONE);
        if (is_wanted && (is_locked || dkv_type_plain(value->type) == awaited_type(&w->asked))) {
            unpark(replica, at, w);
            return w;
        }
        answer_nothing(replica, at, w);
    }
    return NULL;
}

/* ---- rule 5 ---- */

/* If its record was sent, it is too late. */
static void withdraw(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_message cancel = {.kind = DKV_MSG_CANCEL, .id = w->r.task.id, .cancel.is_pop = true};
    if (DKV_PLANTED(HAND_TO_GONE)) return;
    w->asked.peer.may_park = false;
    if (w->update) w->update->is_withdrawn = true;
    if (dkv_parked_end(replica, at, w)) return;
    for (unsigned i = 0; w->r.phase == WRITE_FORWARDED && i < w->r.n; i++) {
        if (w->r.progress[i] == ASKED)
            dkv_peers_send(replica->options.peers, at, w->r.list[i], &cancel);
    }
}

void dkv_parked_cancel(dkv_replica *replica, const dkv_moment *at, reply_to of) {
    request *r = replica->coordinator->requests;
    while (r && !(r->is_write && r->to.link == of.link && r->to.id == of.id)) r = r->next;
    if (r) withdraw(replica, at, (write_request *)r);
}

void dkv_coordinator_clients_left(dkv_replica *replica, const dkv_moment *at) {
    for (request *r = replica->coordinator->requests, *next; r; r = next) {
        write_request *w = (write_request *)r;
        next = r->next;
        if (!r->is_write || r->to.link || r->to.callee || !w->asked.peer.may_park) continue;
        if (!is_awaited(replica, at, r->to)) withdraw(replica, at, w);
    }
}
