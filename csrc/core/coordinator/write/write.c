/* Coordinates one client's put or delete.
 *
 * The phases, and the functions that change them:
 *
 *   STARTING -> STARTING     wait_until: for links to replicas, for their versions (inquiry.c),
 *                            for room, or until this node may issue versions; then `attempt`
 *   STARTING -> SENT         write_to_replicas: issues a version and gives the record to them
 *   STARTING -> SENT_LATER   the same for a copy
 *   STARTING -> FORWARDED    go: forward.c has chosen another coordinator
 *   FORWARDED -> STARTING    dkv_forward_goes_on: neither can the coordinator; see forward.c
 *                            dkv_write_peer_changed: it has failed, and the update only reads
 *                            write_due: it is suspected, see leave.c
 *   STARTING -> end          dkv_write_refuse: NOT_APPLIED
 *   STARTING -> IN_ROUND     let_majority_decide: the write has a condition; see update.c
 *   SENT -> STARTING         dkv_relay_withdraws: all replicas have declined the record
 *   SENT -> SENT_LATER       write_later: replicas have a newer version, see below
 *   SENT, SENT_LATER         settle_as_relay: a replica has to confirm the write (relay.h)
 *     -> STARTING
 *   SENT, SENT_LATER         settle
 *     -> AWAITS                confirm: it is applied, but may have to wait (leases.h)
 *     -> LINGERING             linger: the client gets APPLIED, some replicas have not confirmed
 *     -> end                   APPLIED, or UNKNOWN if too few confirmations can come
 *     -> end                 write_due: UNKNOWN
 *   AWAITS                   confirm: no replica holds it up any more; write_due
 *     -> LINGERING, end
 *   FORWARDED -> end         pass_on: the coordinator's reply; write_due: UNKNOWN
 *   LINGERING -> end         settle: all have confirmed or failed; write_due
 *
 * A write that ends leaves hints for the replicas that have not confirmed it (write_reply.c).
 *
 * The later of two writes must win, whatever the clocks do (promise P6). A coordinator issues a
 * version that is later than its own store's, but it may have missed a write whose version is far
 * ahead. The replicas then confirm the new record and drop it. So each replica says in its answer
 * whether it has stored this version (HAS), or had a newer one already (HAS_NEWER).
 *
 * Suppose an earlier write was confirmed before this one began. With N replicas and a quorum of Q,
 * Q replicas had it then, so at most N - Q can store this version. Therefore:
 *
 * a. If N - Q + 1 replicas in sync have stored it, there is no such write. The outcome is
 *    APPLIED as soon as the level is reached. Level ONE needs one of them: it overlaps with
 *    level ALL only.
 * b. If Q replicas never had it, there may be such a write. The coordinator issues a later
 *    version, once.
 * c. Otherwise the outcome is UNKNOWN. A later version would be wrong here: this one may have
 *    been read, and deleted by a newer write. The same holds at level ALL if a replica has a
 *    newer version of level ONE, which that replica may have confirmed alone.
 *
 * While a replica is missing, writes that meet would often end with (c). So then the coordinator
 * first asks the replicas for their versions, and every confirmation counts (inquiry.c).
 *
 * A newer version of this same node was issued after this one, so it is no reason for (b).
 * Replicas that are not in sync may have lost a newer record. They count only if no other
 * replica can answer. After the second version every confirmation counts.
 *
 * A client may choose the version, and send the write with it to a second coordinator when it has
 * lost the first one. Replicas that have this version already confirm it again, so there is still
 * only one write. For such a write a coordinator never issues a version: a copy with another
 * version could be left on a node that has just died, and come back after the key was deleted.
 * Where (b) asks for a later version, the coordinator answers that the chosen one is stale, and the
 * client sends the write again without one. It does the same before it writes anything if its own
 * store has a newer version; but not if the write was sent before, because then it may have been
 * replaced.
 *
 * A write without a chosen version may reach its coordinator when the client has given up and
 * written the key again. So it must begin in time, see DKV_BEGIN_MS. The same limit holds for the
 * later version of (b). If the client has named no time, it counts from the first version.
 *
 * If this node's own record has a ballot as its version, the application uses conditional writes
 * for this key. Then a majority decides on the write, as if it had a condition (update.c).
 * Otherwise a write and a conditional write could meet halfway. This may still happen if the node
 * has missed the latter, or is a relay. Then replicas answer that they have promised to vote for
 * later versions only, or that they have a newer one with a ballot, which may depend on this write
 * if somebody has seen it. So a later version is issued only if nobody can have seen the first one.
 * Otherwise the node finds out whether somebody has (doubt.h, rule 10).
 *
 * A plain SET of a Redis client has level QUORUM and `awaits_all`. It succeeds without one replica,
 * but its answer waits for all that are not slow (leases.h), so that any get at level ONE finds it.
 * The answer names the others, and gets avoid these (read.c).
 *
 * A copy of an earlier write (from a backup) keeps the version of that write. It need not win, so
 * every confirmation counts, as after a second version.
 *
 * A node that is not a replica of the key forwards the write to one that is, or coordinates it as a
 * relay (relay.h).
 *
 * Invariants:
 * 1. In the phase STARTING an error means NOT_APPLIED, because nothing was written anywhere. It may
 *    mean UNKNOWN for a write that was relayed (dkv_write_outcome), or sent to another coordinator
 *    before (join_updates).
 * 2. A version is issued after all known obstacles were checked, in the same step in which the
 *    record is sent; a second one at most once, and never after the client has its answer. One that
 *    all replicas have declined does not count.
 * 3. From then on the write ends as APPLIED when `needs` replicas have confirmed it. It ends as
 *    UNKNOWN as soon as that can no longer happen, or at the deadline. A Redis client's write then
 *    goes into doubt (patient.c). */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/edit/internal.h"
#include "coordinator/lease/leases.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/relay.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/parking.h"
#include "coordinator/write/internal.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "model/footprint.h"

/* Every origin of versions takes a place in the index until the process ends. So clients can bring
 * new ones only while the store has fewer than BROUGHT_MAX. */
#define BROUGHT_MAX 1048576u

/* Keeps the write until a link opens or fails, or this node may issue versions, but not longer than
 * `until_ns`. */
static void wait_until(dkv_replica *replica, const dkv_moment *at, write_request *w,
                       int64_t until_ns) {
    if (dkv_write_keep_value(w)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_NO_MEMORY, "the node is out of memory");
        return;
    }
    dkv_replica_set_timer(replica, &w->r, until_ns);
}

static void join_updates(dkv_replica *replica, const dkv_moment *at, write_request *w);
static bool set_end(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* This node does not coordinate the write, or not yet. It waits until `until_ns` at most. */
static void go(dkv_replica *replica, const dkv_moment *at, write_request *w, const dkv_way *way,
               int64_t until_ns) {
    assert(way->kind != DKV_WAY_HERE);
    if (way->kind == DKV_WAY_THERE && dkv_patient_needs_ticket(replica, w)) {
        if (set_end(replica, at, w)) join_updates(replica, at, w); /* one end for all tries */
    } else if (way->kind == DKV_WAY_THERE) {
        dkv_forward_write(replica, at, w, way);
    } else if (way->kind == DKV_WAY_WAITS) {
        wait_until(replica, at, w, until_ns);
    } else {
        dkv_write_refuse_for_obstacles(replica, at, w);
    }
}

/* ---- coordinating ---- */

/* True if less than a quorum has to confirm the write. */
static bool is_weak(const write_request *w) {
    return w->r.quotas[0].needs < dkv_quota_majority(w->r.quotas);
}

/* The version of this node's own record; none: it has none. */
static dkv_version stored_version(const dkv_replica *replica, const write_request *w) {
    dkv_store_entry stored = {0};
    dkv_store_peek(replica->options.store, w->r.hash, &stored);
    return stored.version;
}

/* Issues a version later than `after`, which it may exceed by far, and than the stored one. Returns
 * false if there is none. */
static bool issue_version(dkv_replica *replica, const dkv_moment *at, write_request *w,
                          dkv_version stored, dkv_hlc after) {
    if (stored.hlc > after) after = stored.hlc;
    dkv_hlc hlc = dkv_replica_issue(replica, at, after);
    if (!hlc) return false;
    if (is_weak(w)) hlc |= DKV_HLC_WEAK;
    w->version = (dkv_version){hlc, dkv_store_position(replica->options.store).run};
    return true;
}

static bool is_chosen(const write_request *w) {
    return !dkv_version_is_none(w->asked.version);
}

/* Takes the version that the client has chosen. Returns false if it cannot be used. */
static bool take_version(dkv_replica *replica, const dkv_moment *at, write_request *w,
                         dkv_version stored) {
    bool is_newest = dkv_version_cmp(stored, w->asked.version) < 0;
    if (w->asked.version.hlc > dkv_hlc_bounded(w->asked.version.hlc, at->wall_ms)) return false;
    if (dkv_horizon_is_closed(replica, w->r.hash, w->asked.version)) is_newest = false;
    if (!is_newest && !w->asked.resent && !w->asked.copies) return false;
    w->version = w->asked.version;
    /* A copy keeps its version. */
    if (is_weak(w) && !w->asked.copies) w->version.hlc |= DKV_HLC_WEAK;
    dkv_clock_observe(&replica->clock, at->wall_ms, w->version.hlc);
    return true;
}

/* True if the write has no version of its own and must not get one any more. */
static bool is_late(const dkv_moment *at, const write_request *w) {
    return w->asked.begin_by_ms && at->wall_ms > w->asked.begin_by_ms && !DKV_PLANTED(BEGIN_LATE);
}

static dkv_record record_of(const write_request *w) {
    return (dkv_record){
        .database = w->r.database,
        .key = w->r.key,
        .value = w->asked.value,
        .version = w->version,
        .kind = dkv_write_record_kind(w),
        .type = w->asked.type,
        .expires_ms = w->asked.expires_ms,
    };
}

/* Sets the end of the key, if the client has named only a time to live. Later versions of the write
 * keep this end. Returns false if the write has to wait for the clocks, or was refused. */
static bool set_end(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_time now;
    bool renews = DKV_PLANTED(RENEW_END) && w->asked.resent && is_chosen(w) && w->asked.expires_ms;
    if (renews) w->asked.ttl_ms = w->asked.expires_ms - dkv_hlc_ms(w->asked.version.hlc);
    bool has_commands = w->r.op == DKV_OP_COMMAND; /* edit.c sets their ends */
    if (!has_commands && (!w->asked.ttl_ms || (w->asked.expires_ms && !renews))) return true;
    if (!dkv_replica_time(replica, at, dkv_replica_patient_until(replica, w->begun_ns), &now)) {
        wait_until(replica, at, w, at->now_ns + dkv_ns_of_ms(CLOCKS_MS));
        return false;
    }
    if (has_commands) return true;
    if (now.is_guess) {
        dkv_write_refuse(replica, at, w, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN);
        return false;
    }
    w->asked.expires_ms = dkv_replica_end_after(now, w->asked.ttl_ms);
    return true;
}

/* A write that needs a version waits for other clocks while this node's own one has no verdict. A
 * weak write may stay unknown to the other replicas for long, and a version from a fast clock would
 * then replace their later writes. So a weak write is refused while the time is a guess; any other
 * time has certainly come, and is good enough. Returns false if the write waits or was refused. */
static bool check_clock(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_time now;
    if (is_chosen(w) && !w->update) return true;
    if (dkv_peers_has_verdict(replica->options.peers, at)) return true;
    int64_t until_ns = dkv_replica_patient_until(replica, w->begun_ns);
    bool is_final = dkv_replica_time(replica, at, until_ns, &now);
    if (is_weak(w) ? !now.is_guess || DKV_PLANTED(WRITE_BY_OWN_CLOCK) : is_final) return true;
    if (is_final) {
        dkv_write_refuse(replica, at, w, DKV_ERR_UNAVAILABLE,
                         "this node cannot be sure what time it is before it has reached another "
                         "node; nothing was written; start another node; if all others are gone "
                         "for good, see `dkv recover`");
    } else {
        wait_until(replica, at, w, at->now_ns + dkv_ns_of_ms(CLOCKS_MS));
    }
    return false;
}

static void apply_to_own_store(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_record record = record_of(w);
    bool is_closed = !w->asked.copies && dkv_horizon_is_closed(replica, w->r.hash, w->version);
    int err = is_closed ? DKV_ERR_UNAVAILABLE
                        : dkv_replica_apply(replica, at, &record, w->r.task.id, &w->own_applied);
    w->r.progress[w->r.own_place] = err ? FAILED : ASKED;
    if (err) w->replica_err = err;
}

/* Sends the record to all peers that are NOT_ASKED. */
static void send_to_peers(dkv_replica *replica, const dkv_moment *at, write_request *w,
                          bool is_tentative) {
    dkv_message message = {.kind = DKV_MSG_APPLY, .id = w->r.task.id, .apply = record_of(w)};
    message.is_tentative = is_tentative;
    if (w->asked.copies) message.late = dkv_horizon_late(replica, w->r.hash.token);
    message.speed = dkv_replica_stated_speed(replica, at);
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->r.progress[i] != NOT_ASKED) continue;
        dkv_peers_send(replica->options.peers, at, w->r.list[i], &message);
        w->r.progress[i] = ASKED;
    }
}

static void attempt(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Turns an ordinary write into an update, usually because its key has conditional writes. */
static void join_updates(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (w->asked.resent) { /* the other coordinator may have given it another version */
        dkv_write_end_unknown(replica, at, w, DKV_ERR_UNAVAILABLE);
        return;
    }
    /* Without the chosen version, it must begin in time (see DKV_BEGIN_MS). */
    if (is_chosen(w)) w->asked.begin_by_ms = dkv_hlc_ms(w->asked.version.hlc) + DKV_BEGIN_MS;
    w->asked.condition = DKV_IF_ANY;
    w->asked.local.is_plain = true;
    if (dkv_write_let_decide(w)) {
        dkv_write_note_on_time(at, w);
        attempt(replica, at, w);
    } else {
        dkv_write_refuse(replica, at, w, DKV_ERR_NO_MEMORY, "the node is out of memory");
    }
}

/* A copy of an old write, whose key was deleted and forgotten, becomes a new write. Returns false
 * if this node cannot know whether the key exists. */
static bool renew_copy(dkv_replica *replica, write_request *w) {
    dkv_store_entry stored;
    uint64_t token = w->r.hash.token;
    if (!w->asked.copies || !dkv_horizon_is_old(replica, token, w->asked.version)) return true;
    bool exists = !dkv_store_peek(replica->options.store, w->r.hash, &stored) &&
                  !dkv_horizon_ignores(replica, token, stored.version, stored.kind);
    if (DKV_PLANTED(RENEW_OLD_COPY) && exists)
        w->asked.version.hlc = (stored.version.hlc | DKV_HLC_FLAGS) + 1;
    if (exists && !dkv_horizon_is_old(replica, token, stored.version)) return true;
    if (!dkv_trust_proves_absence(replica->options.trust, token)) return false;
    if (DKV_PLANTED(RENEW_LIVE_COPY) && exists &&
        !dkv_version_cmp(stored.version, w->asked.version))
        w->asked.version.hlc += DKV_HLC_FLAGS + 1;
    if (!exists) w->asked.version = dkv_horizon_renew(replica);
    return true;
}

static void await_answers(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    int64_t silent_ns = at->now_ns + dkv_ns_of_ms(DKV_AWAITS_MS);
    dkv_replica_set_timer(replica, &w->r, dkv_relay_awaits(w) ? silent_ns : w->r.deadline_ns);
}

/* Issues a version, and gives the record to all replicas that can take it. */
static void write_to_replicas(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    assert(w->r.phase == WRITE_STARTING && dkv_version_is_none(w->version) && "invariant 2");
    assert(replica->ready && dkv_replica_reaches(&w->r, DKV_SET(NOT_ASKED)) && "invariant 2");
    if (!renew_copy(replica, w)) {
        dkv_write_refuse(
            replica, at, w, DKV_ERR_UNAVAILABLE,
            "this node has lost data and cannot say yet whether the copied key exists: try again");
        return;
    }
    dkv_version stored = stored_version(replica, w);
    if (dkv_version_cmp(w->inquiry.newest, stored) > 0) stored = w->inquiry.newest;
    if ((dkv_version_is_ballot(stored) && !w->asked.copies && !w->asked.peer.is_ordered) ||
        dkv_patient_meets_round(replica, at, w, stored)) {
        join_updates(replica, at, w);
        return;
    }
    if (dkv_inquiry_waits(replica, at, w)) {
        wait_until(replica, at, w, w->inquiry.until_ns);
        return;
    }
    bool takes = is_chosen(w) && !(DKV_PLANTED(RENEW_RESENT) && w->asked.resent) &&
                 !(DKV_PLANTED(RENEW_COPY) && w->asked.copies);
    if (takes &&
        !dkv_store_admits_origin(replica->options.store, w->asked.version.origin, BROUGHT_MAX)) {
        w->stale = !w->asked.copies && !w->asked.resent;
        dkv_write_refuse(replica, at, w, DKV_ERR_BUSY,
                         "this node knows too many origins of versions to accept another one");
        return;
    }
    if (takes && !take_version(replica, at, w, stored)) {
        w->stale = !w->asked.copies;
        w->newest = stored;
        dkv_write_refuse(
            replica, at, w, DKV_ERR_CLOCK,
            w->asked.copies
                ? "the copied write is from the future: check the clock of this node, and "
                  "whether the clocks were right when the write was made"
                : "the chosen version is not newer than the stored one, or too far ahead");
        return;
    }
    if (!takes && is_late(at, w)) {
        w->stale = w->asked.borrows = true; /* with a version the write can begin at any time */
        dkv_write_refuse(
            replica, at, w, DKV_ERR_DEADLINE,
            "the write reached its coordinator too late: nothing was written, try again");
        return;
    }
    /* What a client has seen may come from a clock that is far ahead. It is only a hint. */
    dkv_hlc after = dkv_hlc_bounded(w->asked.last_seen.hlc, at->wall_ms);
    if (!takes && !issue_version(replica, at, w, stored, after)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_CLOCK,
                         "the stored version of the key is the highest possible one");
        return;
    }
    /* The own store comes first: it is the only one that can still refuse before anything is
     * written. */
    if (w->r.own_place >= 0 && w->r.progress[w->r.own_place] == NOT_ASKED) {
        apply_to_own_store(replica, at, w);
        if (w->r.progress[w->r.own_place] == FAILED &&
            !dkv_replica_reaches(&w->r, DKV_SET(NOT_ASKED))) {
            w->version = (dkv_version){0};
            dkv_write_refuse(replica, at, w, w->replica_err,
                             dkv_write_why_refused(w, w->replica_err));
            return;
        }
    }
    w->r.phase = w->asked.copies || w->asked.peer.is_ordered ? WRITE_SENT_LATER : WRITE_SENT;
    if (!takes && !w->asked.begin_by_ms) w->asked.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    send_to_peers(replica, at, w, dkv_relay_is_tentative(replica, w));
    if (!is_chosen(w))
        w->value_lost = dkv_write_keep_value(w) != DKV_OK; /* a later version may need it */
    await_answers(replica, at, w);
}

/* Gives the record to all replicas once more, with a version that is later than every version that
 * a replica has reported. */
static void write_later(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    assert(w->r.phase == WRITE_SENT && "invariant 2");
    if (is_chosen(w)) {
        dkv_clock_observe(&replica->clock, at->wall_ms, w->newest.hlc);
        w->stale = true;
        dkv_write_end_unknown(replica, at, w, DKV_ERR_CLOCK);
        return;
    }
    if (is_late(at, w)) {
        dkv_write_end_unknown(replica, at, w, DKV_ERR_DEADLINE);
        return;
    }
    if (w->value_lost || dkv_replica_task_renew(replica, &w->r.task) ||
        !issue_version(replica, at, w, stored_version(replica, w), w->newest.hlc)) {
        dkv_write_end_unknown(replica, at, w, DKV_ERR_NO_MEMORY);
        return;
    }
    w->r.phase = WRITE_SENT_LATER;
    w->met_ballot = false;
    w->doubts_ns = 0;
    w->declined = w->crowded = 0;
    for (unsigned i = 0; i < w->r.n; i++) {
        bool is_up = dkv_peers_reach(replica->options.peers, w->r.list[i]) == DKV_REACH_UP;
        w->r.progress[i] = is_up ? NOT_ASKED : FAILED;
    }
    if (w->r.own_place >= 0) apply_to_own_store(replica, at, w);
    send_to_peers(replica, at, w, false);
    if (!dkv_replica_reaches(&w->r, DKV_SET(ASKED))) {
        dkv_write_end_unknown(replica, at, w, dkv_write_why_short(w));
    }
}

/* Enough replicas have confirmed the write, but it cannot be proved to be the later one. The client
 * gets this reply only if no trace finds the outcome (outcome/write_try.c). */
static void end_overtaken(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    char detail[DKV_DETAIL_MAX];
    snprintf(
        detail, sizeof detail,
        "the outcome of the %s is unknown: another write of this key took place at the same time, "
        "or by a clock that is ahead, and may win; %s",
        dkv_ops[w->r.op].name, DKV_ADVICE_UNKNOWN);
    dkv_write_reply_and_end(replica, at, w, DKV_ERR_UNAVAILABLE, DKV_OUTCOME_UNKNOWN, detail);
}

/* True if enough replicas have confirmed the write, and none of them has a newer record. Whether
 * they are in sync is ignored. */
static bool is_confirmed_alone(const write_request *w) {
    unsigned newer = DKV_SET(HAS_NEWER) | DKV_SET(MAY_HAVE);
    return dkv_replica_reaches(&w->r, CONFIRMED) && !dkv_replica_count(&w->r, newer);
}

/* Whether a conditional write may depend on this one, although most replicas have not voted for it.
 * Then it must not be written again. */
static bool may_be_seen(const dkv_replica *replica, const write_request *w) {
    if (!w->met_ballot) return false;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (!dkv_replica_is_own(&w->r, i) && w->r.progress[i] != HAS_NEWER) return true;
    }
    const dkv_promises *promises = replica->promises;
    if (w->r.own_place < 0 || !promises) return false;
    return dkv_version_cmp(w->version, dkv_promises_find(promises, w->r.hash.token)) < 0;
}

/* Rule (b). */
static bool needs_later(const dkv_replica *replica, const write_request *w) {
    const quota *q = w->r.quotas;
    return dkv_replica_count_in(&w->r, q, DKV_SET(HAS_NEWER)) >= dkv_quota_majority(q) &&
           !may_be_seen(replica, w);
}

/* So many replicas must have voted for the write to prove that no other one precedes it. */
static unsigned needed_proof(const write_request *w) {
    const quota *q = w->r.quotas;
    unsigned proof = q->n - dkv_quota_majority(q) + 1;
    return proof < q->needs ? proof : q->needs;
}

/* A relay has done its waiting before. */
static bool is_held_up(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (w->r.quotas[0].needs == w->r.quotas[0].n || dkv_relay_awaits(w)) return false;
    return dkv_replica_reaches(&w->r, CONFIRMED) && dkv_grants_hold_up(replica, at, w, &w->r);
}

/* The write is applied. Tells the client, unless the answer has to wait. */
static void confirm(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (!is_held_up(replica, at, w)) {
        dkv_write_reply_and_end(replica, at, w, DKV_OK, DKV_OUTCOME_APPLIED, "");
    } else if (at->now_ns < w->r.deadline_ns) {
        w->r.phase = WRITE_AWAITS;
    } else if (dkv_patient_extend(replica, at, w)) {
        confirm(replica, at, w);
    } else {
        dkv_write_end_unknown(replica, at, w, DKV_ERR_DEADLINE);
    }
}

/* The rules (a) to (c) at the top of this file. While the key moves, they hold for the replicas
 * that reads ask: all earlier writes have reached their level among these. */
static void settle_first_version(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    const quota *q = w->r.quotas;
    bool is_confirmed = dkv_replica_reaches(&w->r, CONFIRMED);
    unsigned pending = dkv_replica_count(&w->r, DKV_SET(ASKED));
    bool is_after_weak = w->met_weak && q->needs == q->n;
    bool is_ordered = is_confirmed && !is_after_weak &&
                      dkv_replica_count_in(&w->r, q, DKV_SET(HAS)) >= needed_proof(w);
    if (!pending && is_confirmed_alone(w)) is_ordered = true;
    if (w->inquiry.is_complete && !w->met_ballot) is_ordered = is_confirmed;
    if (DKV_PLANTED(IGNORE_NEWER)) is_ordered = is_confirmed;
    if (DKV_PLANTED(RELAY_BLINDLY) && w->r.own_place < 0 && !is_chosen(w)) {
        if (pending) return;
        is_ordered = is_confirmed;
    }
    if (is_ordered) {
        confirm(replica, at, w);
    } else if (needs_later(replica, w)) {
        write_later(replica, at, w);
    } else if (!dkv_replica_reaches(&w->r, CONFIRMED | DKV_SET(ASKED))) {
        dkv_write_end_unknown(replica, at, w, dkv_write_why_short(w));
    } else if (!pending || dkv_patient_stops_waiting(replica, at, w)) {
        end_overtaken(replica, at, w);
    }
}

static void end_confirmed(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_store_entry stored = {0};
    if (w->asked.copies) dkv_store_peek(replica->options.store, w->r.hash, &stored);
    if (dkv_version_cmp(w->newest, stored.version) > 0) stored.version = w->newest;
    w->has_newer = w->asked.copies && dkv_version_cmp(stored.version, w->version) > 0;
    confirm(replica, at, w);
}

/* After the second version, every confirmation counts, unless a conditional write came between. */
static bool is_proved(const write_request *w) {
    const quota *q = w->r.quotas;
    return w->asked.copies || w->asked.peer.is_ordered || !w->met_ballot ||
           dkv_replica_count_in(&w->r, q, DKV_SET(HAS)) >= needed_proof(w);
}

/* Whether a relay has the votes that rule (a) asks for. */
static bool has_proof(const write_request *w) {
    return dkv_replica_reaches(&w->r, DKV_SET(HAS));
}

/* Rule 4 of relay.h, for a write with `awaits_briefly`. */
static void give_up_slow(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    request seen = w->r;
    for (unsigned i = 0; i < seen.n; i++) {
        if (w->declined >> i & 1) seen.progress[i] = HAS;
    }
    if (dkv_replica_reaches(&seen, DKV_SET(HAS)) && !dkv_relay_is_crowded(replica)) {
        if (!dkv_grants_hold_up(replica, at, w, &seen)) dkv_relay_stop_waiting(w);
    } else if (w->held_ns) {
        w->held_ns = w->in_time_ns = 0;
        await_answers(replica, at, w);
    }
}

/* Rule 4 of relay.h. Returns false if the usual rules decide: all replicas have confirmed the
 * write, or too few can. */
static bool settle_as_relay(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (!dkv_replica_reaches(&w->r, CONFIRMED | DKV_SET(ASKED))) return false;
    if (w->r.phase == WRITE_SENT && needs_later(replica, w)) {
        write_later(replica, at, w);
        return true;
    }
    if (w->asked.peer.awaits_briefly) give_up_slow(replica, at, w);
    if (dkv_relay_insists(w)) send_to_peers(replica, at, w, false);
    if (dkv_replica_count(&w->r, DKV_SET(ASKED) | DKV_SET(FAILED)) && !has_proof(w) &&
        dkv_patient_stops_waiting(replica, at, w)) {
        end_overtaken(replica, at, w); /* a replica would wait for the same answer */
        return true;
    }
    if (dkv_replica_count(&w->r, DKV_SET(ASKED))) return true;
    if (!dkv_replica_count(&w->r, DKV_SET(FAILED))) return false;
    w->asked.peer.is_ordered = w->asked.peer.awaits_briefly && has_proof(w);
    if (dkv_relay_hands_over(replica, w)) {
        dkv_patient_extend(replica, at, w);
        attempt(replica, at, w);
    } else {
        dkv_write_end_unknown(replica, at, w, DKV_ERR_NO_MEMORY);
    }
    return true;
}

/* Ends the write as soon as its outcome is certain. */
static void settle(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (w->r.phase == WRITE_LINGERING) {
        if (!dkv_replica_count(&w->r, DKV_SET(ASKED))) dkv_write_finish(replica, w);
    } else if (w->r.phase == WRITE_AWAITS) {
        confirm(replica, at, w);
    } else if ((dkv_relay_awaits(w) && settle_as_relay(replica, at, w)) ||
               (!dkv_replica_count(&w->r, DKV_SET(ASKED)) && is_held_up(replica, at, w))) {
        return;
    } else if (w->r.phase == WRITE_SENT) {
        settle_first_version(replica, at, w);
    } else if (dkv_replica_reaches(&w->r, CONFIRMED) && is_proved(w)) {
        end_confirmed(replica, at, w);
    } else if (!dkv_replica_reaches(&w->r, CONFIRMED | DKV_SET(ASKED))) {
        dkv_write_end_unknown(replica, at, w, dkv_write_why_short(w));
    } else if (!dkv_replica_count(&w->r, DKV_SET(ASKED)) ||
               dkv_patient_stops_waiting(replica, at, w)) {
        end_overtaken(replica, at, w);
    }
}

static void let_majority_decide(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_write_begin_try(replica, at, w, false);
    if (is_late(at, w)) {
        w->stale = true;
        dkv_write_refuse(
            replica, at, w, DKV_ERR_DEADLINE,
            "the write reached its coordinator too late: nothing was written, try again");
    } else if (dkv_write_keep_value(w)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_NO_MEMORY, "the node is out of memory");
    } else {
        dkv_replica_set_timer(replica, &w->r, w->r.deadline_ns);
        dkv_update_begin(replica, at, w);
    }
}

/* Writes to the replicas if enough of them can take the write. Otherwise waits or refuses. */
static void coordinate(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (DKV_PLANTED(REFUSE_FUTURE) &&
        w->asked.last_seen.hlc > dkv_hlc_bounded(w->asked.last_seen.hlc, at->wall_ms)) {
        dkv_write_refuse(replica, at, w, DKV_ERR_CLOCK, "the client has seen a later time");
        return;
    }
    w->replica_err = DKV_OK;
    for (unsigned i = 0; i < w->r.n; i++) {
        w->r.progress[i] = (uint8_t)dkv_write_check_replica(replica, at, w, i);
    }
    unsigned connecting = dkv_replica_count(&w->r, DKV_SET(CONNECTING));
    bool is_able = dkv_replica_reaches(&w->r, DKV_SET(NOT_ASKED));
    int64_t ready_by_ns = dkv_replica_patient_until(replica, w->begun_ns);
    int64_t room_ns = dkv_write_awaits_room(replica, at, w);
    if (connecting && dkv_replica_reaches(&w->r, DKV_SET(NOT_ASKED) | DKV_SET(CONNECTING))) {
        wait_until(replica, at, w, w->r.deadline_ns);
    } else if (room_ns) {
        wait_until(replica, at, w, room_ns);
    } else if (!is_able) {
        dkv_way way = dkv_forward_find_other(replica, at, w, at->now_ns < ready_by_ns);
        go(replica, at, w, &way, ready_by_ns);
    } else if (!replica->ready && at->now_ns < ready_by_ns) {
        wait_until(replica, at, w, ready_by_ns);
    } else if (!replica->ready) {
        dkv_write_refuse(
            replica, at, w, DKV_ERR_UNAVAILABLE,
            "this node is still starting: no other member has recognised its store yet");
    } else if (w->update && dkv_restart_defers(replica, at, &w->r)) {
        wait_until(replica, at, w, at->now_ns + dkv_ns_of_ms(CLOCKS_MS));
    } else if (!set_end(replica, at, w) || !check_clock(replica, at, w)) {
        return;
    } else if (w->update) {
        let_majority_decide(replica, at, w);
    } else {
        write_to_replicas(replica, at, w);
    }
}

/* Starts the write, or tries again after waiting. If the process was paused, the deadline may have
 * passed. */
static void attempt(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (dkv_parked_end(replica, at, w)) return;
    dkv_blocked_remove(replica, w);
    if (at->now_ns >= w->r.deadline_ns && dkv_err_is_full(w->replica_err) &&
        !dkv_replica_reaches(&w->r, DKV_SET_ALL & ~DKV_SET(FAILED))) {
        /* The last timer of its wait for room has come late. */
        dkv_write_refuse(replica, at, w, w->replica_err, dkv_write_why_refused(w, w->replica_err));
    } else if (at->now_ns >= w->r.deadline_ns && w->update && w->update->is_blocked) {
        dkv_write_refuse(
            replica, at, w, DKV_ERR_DEADLINE,
            "the deadline passed while a transaction had locked the key; nothing was written");
    } else if (at->now_ns >= w->r.deadline_ns) {
        dkv_write_refuse(
            replica, at, w, DKV_ERR_DEADLINE,
            "the deadline passed before the replicas could be reached; nothing was written");
    } else {
        dkv_way way = dkv_forward_find_way(replica, at, w);
        if (way.kind == DKV_WAY_HERE) {
            coordinate(replica, at, w);
        } else {
            go(replica, at, w, &way, w->r.deadline_ns);
        }
    }
}

void dkv_write_begin(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (!w->begun_ns) w->begun_ns = at->now_ns;
    if (w->asked.condition == DKV_IF_WRITTEN) { /* the sender tells its client UNKNOWN */
        dkv_write_refuse(replica, at, w, DKV_ERR_UNAVAILABLE,
                         "only releases before 0.6.0 support this condition");
        return;
    }
    attempt(replica, at, w);
}

/* ---- events ---- */

/* Replica `i` has confirmed: notes whether it has the record, or a newer one. */
static void note_confirmed(write_request *w, unsigned i, dkv_held held, dkv_version newer,
                           bool in_sync) {
    /* The same node or client has issued it afterwards, unless only the newer one comes from the
     * second sequence of a node's clock. */
    bool is_far = newer.hlc & ~w->version.hlc & DKV_HLC_FAR;
    if (newer.origin == w->version.origin && !is_far) held = DKV_HELD;
    if (held != DKV_HELD) {
        w->met_ballot |= dkv_version_is_ballot(newer);
        /* What was not sent before cannot have been there before the replica was started. */
        bool may_be_old = w->asked.resent && is_chosen(w);
        if (held == DKV_NOT_HELD_SINCE_START && !may_be_old) held = DKV_NOT_HELD;
        w->r.progress[i] = held == DKV_NOT_HELD ? HAS_NEWER : MAY_HAVE;
        if (dkv_version_cmp(newer, w->newest) > 0) w->newest = newer;
        w->met_weak |= (newer.hlc & DKV_HLC_WEAK) != 0;
    } else {
        w->r.progress[i] = in_sync ? HAS : NOT_IN_SYNC;
    }
}

static void write_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    write_request *w = (write_request *)t;
    unsigned i = (unsigned)w->r.own_place;
    bool in_sync = dkv_trust_proves_absence(replica->options.trust, w->r.hash.token);
    bool blames_pause = DKV_PLANTED(FAIL_AFTER_PAUSE) && w->r.level == DKV_LEVEL_ALL &&
                        dkv_peers_resumed_ns(replica->options.peers) &&
                        dkv_peers_lags(replica->options.peers, at, w->r.list[i]);
    if (event->err || blames_pause) {
        w->r.progress[i] = FAILED;
        w->replica_err = event->err;
    } else {
        note_confirmed(w, i, w->own_applied.held, w->own_applied.newer, in_sync);
        if (!in_sync) dkv_inquiry_note_unsure(replica, at, w, i);
    }
    settle(replica, at, w);
}

/* True if the reply has an outcome that fits its error. */
static bool has_valid_outcome(dkv_op op, const dkv_reply *reply) {
    if (!reply->err && reply->has_answers != (op == DKV_OP_COMMAND)) return false;
    if (!dkv_op_writes(op)) return reply->outcome == DKV_OUTCOME_NONE;
    bool applied = reply->outcome == DKV_OUTCOME_APPLIED;
    return reply->outcome != DKV_OUTCOME_NONE && applied == (reply->err == DKV_OK);
}

/* Answers the client with the reply of the replica that coordinated the write. */
static void pass_on(dkv_replica *replica, const dkv_moment *at, write_request *w,
                    const dkv_reply *reply) {
    if (!has_valid_outcome(w->r.op, reply)) {
        dkv_write_end_unknown(replica, at, w, DKV_ERR_PROTOCOL);
        return;
    }
    dkv_reply relayed = *reply;
    relayed.outcome = dkv_write_outcome(w, reply->outcome, &relayed.detail);
    relayed.is_decided = w->update != NULL;
    relayed.has_awaited =
        !reply->err && !reply->has_answers && (w->asked.awaits_all || w->was_relayed);
    relayed.stale &= !w->was_relayed;
    if (w->was_relayed && !reply->err) relayed.missing = dkv_relay_missing(w);
    /* A put's reply has no footprint on the wire, but needs one if its coordinator still syncs. */
    if (relayed.has_awaited && !relayed.missing.n && relayed.holding.n < w->r.n) {
        dkv_member_bits members = dkv_bits_of_members(w->r.placement->map, w->r.list, w->r.n);
        dkv_footprint_set(&relayed, (dkv_footprint){.members = members});
    }
    if (w->asked.borrows) relayed.lent = dkv_replica_lend(replica, at);
    if (relayed.outcome == DKV_OUTCOME_UNKNOWN) relayed.reason = DKV_REASON_NONE;
    relayed.restarting &= relayed.outcome != DKV_OUTCOME_UNKNOWN;
    dkv_write_reply(replica, at, w, &relayed);
    dkv_write_end(replica, w);
}

static void note_reply(write_request *w, unsigned i, const dkv_message *message) {
    bool is_first = w->r.phase == WRITE_SENT && w->r.own_place < 0 && !is_chosen(w);
    if (is_first && message->apply_reply.err == DKV_RELAY_DECLINED) {
        w->declined |= (uint16_t)(1u << i);
        return;
    }
    if (message->apply_reply.err) {
        w->r.progress[i] = FAILED;
        w->replica_err = dkv_write_client_err(message->apply_reply.err);
        return;
    }
    note_confirmed(w, i, message->apply_reply.held, message->apply_reply.newer,
                   !message->apply_reply.not_in_sync);
}

static void write_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                           const dkv_message *message) {
    write_request *w = (write_request *)t;
    int i = dkv_replica_place(&w->r, peer);
    if (i >= 0 && message->kind == DKV_MSG_FETCH_REPLY &&
        dkv_inquiry_answered(replica, at, w, (unsigned)i, &message->fetch_reply)) {
        attempt(replica, at, w);
        return;
    }
    if (i < 0 || w->r.progress[i] != ASKED) return;
    if (message->kind == DKV_MSG_FORWARD_REPLY && w->r.phase == WRITE_FORWARDED) {
        if (dkv_forward_goes_on(replica, at, w, (unsigned)i, &message->forward_reply)) {
            attempt(replica, at, w);
        } else {
            pass_on(replica, at, w, &message->forward_reply);
        }
    } else if (message->kind == DKV_MSG_APPLY_REPLY && w->r.phase != WRITE_FORWARDED) {
        if (message->apply_reply.not_in_sync) dkv_inquiry_note_unsure(replica, at, w, (unsigned)i);
        bool has_no_room = message->apply_reply.err == DKV_ERR_NO_SPACE && dkv_write_is_sent(w);
        if (has_no_room && dkv_write_asks_again(replica, at, w, (unsigned)i)) return;
        note_reply(w, (unsigned)i, message);
        if (w->r.progress[i] == HAS_NEWER) dkv_inquiry_note_contest(replica, at, w);
        if (dkv_relay_withdraws(w)) {
            attempt(replica, at, w);
            return;
        }
        if (dkv_relay_insists(w)) send_to_peers(replica, at, w, false);
        settle(replica, at, w);
    }
}

void dkv_write_peer_changed(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer) {
    int i = dkv_replica_place(&w->r, peer);
    if (w->r.phase == WRITE_STARTING) {
        w->inquiry.asked &= (uint16_t) ~(1u << i); /* the question is lost with its link */
        attempt(replica, at, w);
    } else if (w->r.progress[i] == ASKED &&
               dkv_peers_reach(replica->options.peers, peer) != DKV_REACH_UP) {
        w->r.progress[i] = FAILED;
        w->declined &= (uint16_t) ~(1u << i);
        if (w->r.phase == WRITE_FORWARDED && !dkv_op_writes(w->r.op)) {
            w->r.phase = WRITE_STARTING;
            attempt(replica, at, w);
        } else {
            settle(replica, at, w);
        }
    }
}

static bool is_applied_at_deadline(const write_request *w) {
    return is_confirmed_alone(w) && !w->held_ns && !dkv_relay_awaits(w);
}

/* Gives a patient write more time if its deadline would leave the outcome unknown (patience.h). */
static bool extend(const dkv_replica *replica, const dkv_moment *at, write_request *w) {
    bool is_open = w->r.phase == WRITE_FORWARDED || w->r.phase == WRITE_SENT_LATER ||
                   (w->r.phase == WRITE_SENT && !is_applied_at_deadline(w));
    return is_open && at->now_ns >= w->r.deadline_ns && dkv_patient_extend(replica, at, w);
}

/* See dkv_write_asks_again. */
static void send_to_crowded(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->crowded >> i & 1 && w->r.progress[i] == ASKED) w->r.progress[i] = NOT_ASKED;
    }
    w->crowded = 0;
    send_to_peers(replica, at, w, w->r.phase == WRITE_SENT && dkv_relay_is_tentative(replica, w));
}

static void write_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    write_request *w = (write_request *)t;
    bool has_more_time = extend(replica, at, w);
    dkv_replica_set_timer(replica, &w->r, w->r.deadline_ns);
    if (w->r.phase == WRITE_FORWARDED && at->now_ns < w->r.deadline_ns) {
        if (dkv_leave_begins_again(replica, at, w)) attempt(replica, at, w);
        return;
    }
    assert((!dkv_write_is_sent(w) || dkv_replica_reaches(&w->r, CONFIRMED | DKV_SET(ASKED))) &&
           "invariant 3");
    /* It has waited for a lease, its order or room, or as a relay. */
    if (dkv_write_is_sent(w) && at->now_ns < w->r.deadline_ns) {
        if (w->crowded) send_to_crowded(replica, at, w);
        if (dkv_relay_awaits(w) && !has_more_time && !w->held_ns) dkv_relay_stop_waiting(w);
        await_answers(replica, at, w);
        settle(replica, at, w);
        return;
    }
    switch ((write_phase)w->r.phase) {
    case WRITE_STARTING: attempt(replica, at, w); break;
    case WRITE_SENT:
        if (is_applied_at_deadline(w)) {
            confirm(replica, at, w);
            break;
        }
        dkv_write_end_unknown(replica, at, w, DKV_ERR_DEADLINE);
        break;
    case WRITE_SENT_LATER:
    case WRITE_FORWARDED: dkv_write_end_unknown(replica, at, w, DKV_ERR_DEADLINE); break;
    case WRITE_AWAITS: confirm(replica, at, w); break;
    case WRITE_LINGERING: dkv_write_finish(replica, w); break;
    case WRITE_IN_ROUND:
    case WRITE_VOTED: dkv_update_timer(replica, at, w); break;
    }
}

static void write_del(dkv_replica *replica, task *t) {
    dkv_replica_forget(replica, (request *)t);
    dkv_write_del(replica, (write_request *)t);
}

const dkv_task_kind dkv_write_kind = {
    .answered = write_answered, .stored = write_stored, .due = write_due, .del = write_del};

void dkv_write_stop(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    if (w->r.phase != WRITE_STARTING || dkv_parked_end(replica, at, w)) return;
    /* No replica prevents the write, so clients send it to another node. */
    for (unsigned i = 0; i < w->r.n; i++) w->r.progress[i] = NOT_ASKED;
    w->restarting =
        replica->coordinator->restart.phase != DKV_LEAVE_STAYS && !DKV_PLANTED(STOP_UNANNOUNCED);
    dkv_write_refuse(replica, at, w, DKV_ERR_UNAVAILABLE,
                     "the node is stopping; nothing was written");
}
