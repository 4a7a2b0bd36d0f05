/* Lets another replica coordinate a write (write.c): which one, and which one next.
 *
 * A node that is not a replica of the key chooses the first one in ring order that can be reached
 * and is not slow (model/pace.h).
 *
 * A coordinator refuses a write if it cannot reach enough replicas. But only a link may be broken,
 * and another replica may reach all. So after such a refusal, also its own one, the node that the
 * client has asked tries the other replicas. Rules:
 *
 * a. Only *not applied* is tried again, so at most one coordinator writes.
 * b. Each replica gets the write once at most. One that a refusal has named as missing does not get
 *    it: if it hangs, the outcome would be unknown.
 * c. A write that another node has forwarded is not tried again, so none goes round in a circle.
 * d. Neither is a write with a chosen version. It comes from dkv's client, which tries the other
 *    replicas itself, and remembers which one has worked.
 * e. Neither is a write that only a restart prevents: all replicas would refuse it (restart.h).
 * f. An update that has come too late for its ticket is tried again, at any replica (doubt.h). */
#include "coordinator/forward.h"

#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/restart.h"

void dkv_forward_kept(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                      uint64_t id, const dkv_way *way) {
    dkv_message message = {.kind = DKV_MSG_FORWARD, .id = id, .forward = kept->asked};
    dkv_request *asked = &message.forward;
    uint32_t left_ms = dkv_kept_ms_until(at, kept->deadline_ns);
    asked->timeout_ms = left_ms ? left_ms - left_ms / 16 : 1;
    if (!asked->begin_by_ms && asked->op != DKV_OP_QUERY) {
        asked->begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    }
    asked->passes = way->passes;
    asked->avoids = way->avoids;
    asked->borrows = false; /* this node lends the versions */
    asked->any_type &= dkv_has(replica->options.features->level, DKV_FEATURE_TYPES);
    dkv_peers_send(replica->options.peers, at, way->member, &message);
}

static dkv_pace *pace_of(const dkv_replica *replica, const write_request *w, unsigned i) {
    return dkv_peers_pace(replica->options.peers, w->r.list[i]);
}

/* Whether a slow coordinator delays the write more than a slow replica does. */
static bool depends_on_pace(const write_request *w) {
    return !w->update && w->r.quotas[0].needs < w->r.quotas[0].n;
}

bool dkv_forward_may_repeat(const write_request *w) {
    return !w->r.to.link && dkv_op_writes(w->r.op) && dkv_version_is_none(w->asked.version) &&
           dkv_version_is_none(w->version) && !DKV_PLANTED(FORWARD_ONCE);
}

int dkv_forward_choose(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    int slow = -1;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (dkv_forward_is_excluded(w, i)) {
            w->r.progress[i] = w->forwarding.missing >> i & 1 ? FAILED : NOT_ASKED;
            continue;
        }
        dkv_reach reach = dkv_restart_want(replica, at, w->r.list[i]);
        w->r.progress[i] = reach == DKV_REACH_DOWN ? FAILED : CONNECTING;
        if (reach != DKV_REACH_UP) continue;
        bool is_slow = dkv_pace_is_avoided(pace_of(replica, w, i), at->now_ns);
        if (!is_slow || !depends_on_pace(w)) return (int)i;
        if (slow < 0) slow = (int)i;
    }
    return slow;
}

int dkv_forward_find_other(const write_request *w, progress wanted) {
    if (w->replica_err || !dkv_forward_may_repeat(w)) return -1;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (dkv_replica_is_own(&w->r, i) || dkv_forward_is_excluded(w, i)) continue;
        if (w->r.progress[i] == wanted) return (int)i;
    }
    return -1;
}

void dkv_forward_send(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i) {
    bool is_last = w->update && dkv_has_homes(replica);
    dkv_way way = {
        .place = (uint8_t)i, .member = w->r.list[i], .passes = is_last ? DKV_PASSES_MAX : 0};
    dkv_forward_meet(replica, at, w, &way);
}

void dkv_forward_meet(dkv_replica *replica, const dkv_moment *at, write_request *w,
                      const dkv_way *way) {
    unsigned i = way->place;
    if (w->update) dkv_write_begin_try(replica, at, w, true);
    dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
    w->r.phase = WRITE_FORWARDED;
    w->r.progress[i] = ASKED;
    w->forwarding.tried |= (uint16_t)(1u << i);
    w->forwarding.sent_ns = at->now_ns;
    dkv_forward_kept(replica, at, &kept, w->r.task.id, way);
    if (dkv_forward_may_repeat(w) || w->r.waits_until_ns || w->update) {
        w->value_lost = dkv_write_keep_value(w) != DKV_OK;
    } else {
        dkv_buf_free(&w->value_copy);
    }
    dkv_replica_set_timer(replica, &w->r, w->r.deadline_ns);
}

/* ---- the answer ---- */

static bool is_down(const dkv_replica *replica, const write_request *w, unsigned i) {
    return dkv_peers_reach(replica->options.peers, w->r.list[i]) == DKV_REACH_DOWN;
}

static void note_pace(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i) {
    dkv_pace_sample sample = {w->forwarding.sent_ns, at->now_ns,
                              dkv_ns_of_ms(replica->options.timing.attempt_ms), INT64_MAX};
    for (unsigned k = 0; k < w->r.n; k++) {
        if (k != i && !is_down(replica, w, k)) dkv_pace_compare(&sample, pace_of(replica, w, k));
    }
    dkv_pace_note(pace_of(replica, w, i), &sample);
}

static void note_missing(write_request *w, const dkv_node_names *missing) {
    for (unsigned i = 0; i < w->r.n; i++) {
        dkv_slice id = dkv_slice_of(w->r.placement->map->members[w->r.list[i]].id);
        if (dkv_node_names_contain(missing, id)) w->forwarding.missing |= (uint16_t)(1u << i);
    }
}

/* Rule f. Counts the refusal, and returns whether another try follows. */
static bool note_stale(const dkv_moment *at, write_request *w, const dkv_reply *reply) {
    dkv_update *u = w->update;
    if (!u || !reply->stale || reply->outcome == DKV_OUTCOME_UNKNOWN || w->value_lost) return false;
    if (!dkv_op_writes(w->r.op)) return !u->refusals++;
    if (!u->gives_tickets || !w->asked.ticket.hlc) return false;
    u->refusals++;
    return u->is_on_time || !w->asked.begin_by_ms || at->wall_ms <= w->asked.begin_by_ms;
}

bool dkv_forward_goes_on(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                         const dkv_reply *reply) {
    if (!reply->err && depends_on_pace(w) && w->asked.value.len <= DKV_PACE_VALUE_MAX) {
        note_pace(replica, at, w, i);
    }
    /* The same replica may get the next try, so a copy of this reply must not reach the write. */
    if (reply->err && note_stale(at, w, reply) && !dkv_replica_task_renew(replica, &w->r.task)) {
        w->forwarding.tried &= (uint16_t) ~(1u << i);
        w->r.phase = WRITE_STARTING;
        w->r.progress[i] = NOT_ASKED;
        return true;
    }
    bool repeats = dkv_reply_names_missing(reply) && !reply->restarting;
    if (DKV_PLANTED(FORWARD_UNKNOWN)) repeats |= reply->outcome == DKV_OUTCOME_UNKNOWN;
    if (!repeats || !dkv_forward_may_repeat(w) || w->value_lost) return false;
    if (reply->outcome == DKV_OUTCOME_NOT_APPLIED) note_missing(w, &reply->missing);
    bool has_next = w->r.own_place >= 0;
    for (unsigned k = 0; k < w->r.n; k++) {
        has_next |= !dkv_forward_is_excluded(w, k) && !is_down(replica, w, k);
    }
    if (!has_next) return false;
    w->r.phase = WRITE_STARTING;
    w->r.progress[i] = NOT_ASKED;
    return true;
}
