/* The steps of a get, at any level: asking a replica, noting its answer, repairing it, and
 * replying. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/edit/edit.h"
#include "coordinator/edit/steps.h"
#include "coordinator/lease/leases.h"
#include "coordinator/lease/settled.h"
#include "coordinator/outcome/retry.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/internal.h"
#include "heal/arrivals.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "heal/pledge.h"
#include "store/pages.h"

#define ASK_AGAIN_MS 10u

void dkv_read_del(dkv_replica *replica, read_request *q) {
    dkv_placement_release(q->r.placement);
    dkv_replica_drop(replica, &q->value);
    free(q);
}

/* Leaves hints, if this node is a replica:
 *
 * - for each replica whose answer differs from this node's record
 * - for each replica that this read tried to bring up to date and that has not confirmed it
 * - if this read has brought this node itself up to date, for each replica that is not known to
 *   have the record: an earlier hint for it may have found only the older record here */
static void leave_hints(dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    if (!dkv_read_has_found(q) || q->r.own_place < 0) return;
    unsigned own = (unsigned)q->r.own_place;
    bool has = DKV_SET(q->r.progress[own]) & (DKV_SET(HAS) | DKV_SET(REPAIRING));
    for (unsigned i = 0; i < q->r.n; i++) {
        unsigned set = DKV_SET(q->r.progress[i]);
        bool repaired = q->repaired & (1u << own | 1u << i);
        bool lacks =
            repaired ? !(set & DKV_SET(HAS)) : set & (DKV_SET(HAS_OLDER) | DKV_SET(HAS_NONE));
        bool differs = has ? lacks : set & DKV_SET(HAS);
        if (i != own && differs)
            dkv_heal_note_read(replica->heal, at, q->r.list[i], q->r.hash.token, q->version.hlc);
    }
}

/* Tells the peers that have not answered yet that they need not read the record. At QUORUM and ALL,
 * they were asked for versions only, which they know without reading. */
static void cancel_fetches(dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    dkv_message cancel = {.kind = DKV_MSG_CANCEL, .id = q->r.task.id};
    for (unsigned i = 0; i < q->r.n && !dkv_read_asks_many(q); i++) {
        if (q->r.progress[i] != ASKED || dkv_replica_is_own(&q->r, i)) continue;
        if (q->asked.is_fresh && !(q->fetched >> i & 1)) continue;
        dkv_peers_send(replica->options.peers, at, q->r.list[i], &cancel);
    }
}

static void end(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    cancel_fetches(replica, at, q);
    leave_hints(replica, at, q);
    dkv_replica_forget(replica, &q->r);
    dkv_read_del(replica, q);
}

void dkv_read_let_decide(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    int64_t left_ns = q->r.deadline_ns - at->now_ns;
    dkv_request asked = q->asked;
    asked.condition = DKV_IF_ANY;
    asked.timeout_ms = left_ns > 0 ? (uint32_t)(left_ns / 1000000) + 1 : 1;
    asked.local.wait_ms = q->r.waits_until_ns ? asked.timeout_ms : 0;
    asked.failover = asked.is_fresh = false;
    /* A get for commands still has their fields, and these would count on the way of writes. */
    asked.ticket = asked.last_seen = (dkv_version){0};
    asked.begin_by_ms = 0;
    asked.awaits_all = asked.borrows = asked.resent = false;
    dkv_coordinator_begin(replica, at, q->r.to, &asked);
    end(replica, at, q);
}

void dkv_read_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, bool any_type,
                    dkv_reply *reply) {
    dkv_replica_tell_end(replica, at, reply->expires_ms, reply);
    if (reply->type && !any_type) {
        reply->err = DKV_ERR_WRONGTYPE;
        reply->detail = dkv_slice_of(dkv_edit_why_wrong(reply->type));
        reply->value = (dkv_slice){0};
    }
    dkv_replica_reply(replica, at, to, DKV_OP_GET, reply);
}

/* Whether the client must learn that replicas which have not answered may have a newer record. */
static bool tells_doubt(const read_request *q) {
    bool is_plain = !dkv_read_asks_many(q) && !q->asked.is_fresh;
    return q->may_be_old && is_plain && !q->r.to.link && !DKV_PLANTED(HIDE_DOUBT);
}

static void reply_value(dkv_replica *replica, const dkv_moment *at, read_request *q,
                        dkv_slice value) {
    dkv_step lock;
    if (DKV_PLANTED(READ_THROUGH) && dkv_lock_read(q->type, value, &lock) &&
        lock.state.is_present) {
        q->type = lock.state.type;
        value = lock.state.bytes;
    }
    if (dkv_type_is_lock(q->type)) {
        dkv_read_let_decide(replica, at, q);
        return;
    }
    dkv_reply reply = {
        .version = q->version,
        .value = value,
        .type = q->type,
        .expires_ms = q->expires_ms,
        .is_fresh = q->asked.is_fresh && (q->is_proved || q->is_final),
        .holding = dkv_replica_names(&q->r, DKV_SET(HAS)),
    };
    if (tells_doubt(q))
        reply.missing = dkv_replica_names(&q->r, DKV_SET_ALL & ~(ANSWERED | DKV_SET(NOT_IN_SYNC)));
    dkv_read_reply(replica, at, q->r.to, q->asked.any_type, &reply);
    end(replica, at, q);
}

void dkv_read_fail(dkv_replica *replica, const dkv_moment *at, read_request *q, int err,
                   const char *why) {
    char names[NAMES_TEXT], detail[DKV_DETAIL_MAX];
    bool has_commands = q->r.to.callee && q->r.to.callee->stands_for_client;
    if (err == DKV_ERR_UNAVAILABLE && q->met_shortage) {
        if (has_commands) err = DKV_ERR_BUSY;
        why = "replicas lack the memory to send so many values at the moment: try again";
    }
    /* Name the replicas that prevented the answer. At the deadline these are all that have not
     * answered. */
    unsigned stuck = DKV_SET(FAILED) | DKV_SET(NOT_IN_SYNC);
    if (err == DKV_ERR_DEADLINE) stuck = DKV_SET_ALL & ~ANSWERED;
    /* With NOT_FOUND, name the replicas that have not answered: they may hold the key. */
    if (err == DKV_ERR_NOT_FOUND) stuck = DKV_SET_ALL & ~(ANSWERED | DKV_SET(NOT_IN_SYNC));
    /* dkv's client would wait for them a second time. */
    if (err == DKV_ERR_NOT_FOUND && q->is_proved && !q->asked.local.trusts_one) stuck = 0;
    if (err == DKV_ERR_NOT_FOUND && q->is_final) {
        stuck = 0;
        replica->counts.misses_alone++;
    }
    dkv_node_names missing = dkv_replica_names(&q->r, stuck);
    dkv_replica_list(names, sizeof names, missing);
    if (err == DKV_ERR_NOT_FOUND || missing.n == 0) {
        snprintf(detail, sizeof detail, "%s", why);
    } else {
        snprintf(detail, sizeof detail, "%s; no usable answer from: %s", why, names);
    }
    dkv_reply reply = {.err = err, .missing = missing, .detail = dkv_slice_of(detail)};
    if (err == DKV_ERR_NOT_FOUND) reply.watch.version = q->version;
    reply.is_fresh = err == DKV_ERR_NOT_FOUND && q->is_proved;
    reply.restarting = err == DKV_ERR_UNAVAILABLE && dkv_restart_prevents(replica, at, &q->r);
    dkv_kept_request kept = dkv_request_kept(&q->r, &q->asked);
    dkv_retry_or_reply(replica, at, &kept, (dkv_ended_try){.reply = &reply});
    end(replica, at, q);
}

static life life_of(dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    int64_t until_ns = q->asks_until_ns < q->r.deadline_ns ? q->asks_until_ns : q->r.deadline_ns;
    uint64_t end = dkv_replica_end_to_judge(q->expires_ms, q->has_field_ends);
    return dkv_replica_life(replica, at, q->begun_ns, until_ns, end);
}

static void conclude_later(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    q->waits = true;
    dkv_replica_set_timer(replica, &q->r, at->now_ns + dkv_ns_of_ms(CLOCKS_MS));
}

/* Returns false if the read waits until this node knows that it is a member, or has failed. */
static bool check_membership(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (!dkv_replica_may_be_lost(replica)) return true;
    if (replica->is_given_up) {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE, IS_GIVEN_UP);
    } else if (at->now_ns >= q->r.deadline_ns) {
        dkv_read_fail(replica, at, q, DKV_ERR_DEADLINE,
                      "this node was stopped, and has not reached another one since: try again");
    } else {
        conclude_later(replica, at, q);
    }
    return false;
}

/* Finds out whether the value has expired. Returns false if the read has to wait for that, or has
 * failed. */
static bool decide_life(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (!dkv_read_has_found_value(q)) return true;
    life found = life_of(replica, at, q);
    if (found == MAY_HAVE_EXPIRED) {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN);
        return false;
    }
    q->has_expired = found == EXPIRED;
    q->waits = false;
    if (found == UNDECIDED) conclude_later(replica, at, q);
    return !q->waits;
}

/* A read at QUORUM or ALL has settled its record. Returns false if it must not return it. */
static bool note_returned(dkv_replica *replica, const read_request *q) {
    if (q->r.own_place >= 0 && !dkv_shown_return(replica, q->r.hash, q->version)) return false;
    if (!dkv_read_has_found_lock(q)) dkv_settled_add(replica, q->r.hash.token, q->version);
    return true;
}

void dkv_read_conclude(dkv_replica *replica, const dkv_moment *at, read_request *q, int err) {
    if (!check_membership(replica, at, q) || !decide_life(replica, at, q)) return;
    if (dkv_read_asks_many(q) && !note_returned(replica, q)) {
        dkv_read_let_decide(replica, at, q);
    } else if (dkv_read_has_found_value(q)) {
        reply_value(replica, at, q, dkv_buf_slice(&q->value));
    } else if (q->damaged && !dkv_read_has_found(q)) {
        dkv_read_fail(replica, at, q, DKV_ERR_DATA_LOSS,
                      "a replica's record of the key is damaged, and no other replica has the key");
    } else if (q->in_sync_answered) {
        dkv_read_fail(replica, at, q, DKV_ERR_NOT_FOUND, dkv_err_sentence(DKV_ERR_NOT_FOUND));
    } else if (err == DKV_ERR_DEADLINE) {
        dkv_read_fail(replica, at, q, err, "the deadline passed before a replica answered");
    } else if (q->r.n == 1 && q->is_final) {
        dkv_read_fail(replica, at, q, err, ONLY_REPLICA_LACKS);
    } else {
        dkv_read_fail(replica, at, q, err,
                      "no replica that is in sync has answered, so the key may exist");
    }
}

/* ---- answers of single replicas ---- */

/* A replica has answered without a value. At level ONE, any other replica may have it. */
static void note_miss(read_request *q) {
    if (q->r.phase == READ_SEARCHING) q->r.phase = READ_MISSED;
}

/* A replica that is in sync has answered, so an old record of one that is not does not count. */
static void forget_doubtful(read_request *q) {
    if (!q->is_doubtful) return;
    q->is_doubtful = q->has_value = false;
    q->version = (dkv_version){0};
}

void dkv_read_note_absence(read_request *q, unsigned i, bool in_sync) {
    if (in_sync) forget_doubtful(q);
    q->has_dropped |= q->r.phase == READ_FETCHING && i == q->source;
    q->r.progress[i] = in_sync ? HAS_NONE : NOT_IN_SYNC;
    q->in_sync_answered |= in_sync;
    note_miss(q);
}

void dkv_read_note_error(read_request *q, unsigned i, int err) {
    q->r.progress[i] = FAILED;
    q->met_shortage |= err == DKV_ERR_BUSY || err == DKV_ERR_NO_MEMORY;
    if (err != DKV_ERR_DATA_LOSS) return;
    q->damaged = true;
    note_miss(q);
}

/* True if the answer has the same version as the newest record, but is a different record. Values
 * are compared if both are known. A store may have a tombstone instead of an expired value. */
static bool contradicts(const read_request *q, const dkv_fetched *answer) {
    const dkv_record *record = &answer->record;
    if (record->kind != q->kind && q->asked.is_fresh) return false; /* it may not know the end */
    if (record->kind != q->kind) return !record->expires_ms && !q->expires_ms;
    if (q->asked.is_fresh && answer->version_only) return false;
    if (answer->len_bytes != q->len_bytes) return true;
    if (answer->version_only || !q->has_value) return false;
    return dkv_end_ms(record->expires_ms) != dkv_end_ms(q->expires_ms) || record->type != q->type ||
           !dkv_slice_eq(record->value, dkv_buf_slice(&q->value));
}

/* Replica `i` has a newer record than all replicas before it. */
static void note_newest(read_request *q, unsigned i, const dkv_fetched *answer) {
    for (unsigned j = 0; j < q->r.n; j++) {
        unsigned had = DKV_SET(HAS) | DKV_SET(REPAIRING);
        if (DKV_SET(q->r.progress[j]) & had) q->r.progress[j] = HAS_OLDER;
    }
    q->has_value = q->has_expired = false;
    q->settling.having = 0;
    q->len_bytes = answer->len_bytes;
    q->source = (uint8_t)i;
    q->version = answer->record.version;
    q->kind = answer->record.kind;
}

/* Whether this is a value of the key's only replica, which has lost data. Nobody can know more. */
static bool is_only_copy(const read_request *q, const dkv_fetched *answer) {
    return q->r.n == 1 && q->is_final && dkv_read_asks_many(q) &&
           answer->record.kind == DKV_KIND_VALUE && !DKV_PLANTED(DOUBT_ONLY_COPY);
}

/* The progress of a replica that has answered with a record. At QUORUM and ALL, a replica whose
 * record is not durable yet has to confirm it first. */
static progress progress_after(const read_request *q, const dkv_fetched *answer, bool is_newest) {
    if (!answer->in_sync && !is_only_copy(q, answer)) return NOT_IN_SYNC;
    return is_newest && (answer->durable || !dkv_read_asks_many(q)) ? HAS : HAS_OLDER;
}

/* Whether a get at level ONE may end with this answer, which has the newest record so far. */
static bool is_enough(const read_request *q, const dkv_fetched *answer, bool is_first) {
    if (!q->asked.is_fresh) return (is_first || q->may_be_old) && !answer->is_behind;
    return !answer->version_only && (q->is_final || q->r.phase == READ_FETCHING);
}

bool dkv_read_note_record(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                          const dkv_fetched *answer) {
    bool doubts =
        dkv_horizon_is_doubtful(replica, q->r.hash.token, answer) && !is_only_copy(q, answer);
    bool is_gone =
        dkv_horizon_ignores(replica, q->r.hash.token, answer->record.version, answer->record.kind);
    if (dkv_read_asks_many(q) ? doubts || is_gone : doubts && q->in_sync_answered) {
        dkv_read_note_absence(q, i, answer->in_sync);
        return false;
    }
    if (answer->in_sync) forget_doubtful(q);
    int newer = dkv_read_has_found(q) ? dkv_version_cmp(answer->record.version, q->version) : 1;
    if (DKV_PLANTED(BELIEVE_OLDER) && dkv_read_has_found(q)) newer = -newer;
    dkv_clock_observe(&replica->clock, at->wall_ms, answer->record.version.hlc);
    if (newer == 0 && contradicts(q, answer) && !q->is_doubtful) {
        dkv_replica_log_conflict(at, answer->record.version);
        dkv_read_fail(replica, at, q, DKV_ERR_DATA_LOSS,
                      "two replicas hold different records with the same version");
        return true;
    }
    if (q->asked.is_fresh && !newer && answer->record.kind != q->kind)
        newer = q->kind == DKV_KIND_VALUE; /* the value has expired */
    q->in_sync_answered |= answer->in_sync;
    if (newer > 0) note_newest(q, i, answer);
    if (newer > 0) q->is_doubtful = doubts;
    if (newer >= 0) q->settling.having |= (uint16_t)(1u << i);
    bool is_same = newer > 0 || (newer == 0 && answer->record.kind == q->kind);
    if (is_same && !answer->version_only) {
        q->expires_ms = answer->record.expires_ms;
        q->type = answer->record.type;
        q->has_field_ends = dkv_has_field_ends(q->type, answer->record.value);
    }
    bool may_end = is_same && !doubts && is_enough(q, answer, newer > 0);
    if (newer > 0 || !answer->is_behind) q->may_be_old = answer->is_behind;
    if (may_end && !dkv_read_asks_many(q) && q->kind == DKV_KIND_VALUE) {
        life found = life_of(replica, at, q);
        q->has_expired = found == EXPIRED;
        if (found == LIVES && !dkv_replica_may_be_lost(replica)) {
            q->r.progress[i] = HAS;
            reply_value(replica, at, q, answer->record.value); /* the common case needs no copy */
            return true;
        }
    }
    note_miss(q);
    q->r.progress[i] = (uint8_t)progress_after(q, answer, newer >= 0);
    if (newer < 0 || answer->version_only || q->has_value || q->has_expired) return false;
    int err = dkv_replica_keep(replica, &q->value, answer->record.value);
    q->has_value = !err;
    if (q->asked.is_fresh && q->r.phase != READ_FETCHING) return false; /* it can fetch it again */
    if (err) dkv_read_fail(replica, at, q, err, TOO_MANY_VALUES);
    return err != DKV_OK;
}

/* ---- asking ---- */

void dkv_read_prove(dkv_replica *replica, const dkv_moment *at, read_request *q,
                    const dkv_fetched *own) {
    q->is_final |= dkv_is_lost_for_good(replica, q->r.hash.token);
    if (q->r.phase == READ_SEARCHING)
        q->is_final |= dkv_leases_prove(replica, at, q->r.hash, own, q->asked.is_fresh);
}

static void ask_own_store(dkv_replica *replica, const dkv_moment *at, read_request *q,
                          bool with_value) {
    unsigned i = (unsigned)q->r.own_place;
    dkv_store_entry entry;
    bool in_sync = dkv_trust_proves_absence(replica->options.trust, q->r.hash.token);
    q->value_asked = true;
    if (dkv_store_peek(replica->options.store, q->r.hash, &entry)) {
        dkv_read_prove(replica, at, q, &(dkv_fetched){.err = DKV_ERR_NOT_FOUND});
        dkv_read_note_absence(q, i, in_sync);
    } else if (entry.kind == DKV_KIND_TOMBSTONE || !with_value) {
        dkv_fetched answer = dkv_replica_fetched_entry(replica, q->r.hash, &entry);
        answer.in_sync = in_sync;
        dkv_read_prove(replica, at, q, &answer);
        dkv_read_note_record(replica, at, q, i, &answer); /* no value, so the request goes on */
    } else {
        int err = dkv_store_read(replica->options.store, q->r.key, q->r.hash, q->r.task.id);
        q->r.progress[i] = err ? FAILED : ASKED;
    }
}

static void ask_peer(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                     bool with_value) {
    dkv_message message = {.kind = DKV_MSG_FETCH,
                           .id = q->r.task.id,
                           .fetch = {.database = q->r.database, .key = q->r.key}};
    switch (dkv_peers_want(replica->options.peers, at, q->r.list[i])) {
    case DKV_REACH_UP:
        message.fetch.version_only = !with_value;
        message.fetch.is_first = q->r.phase == READ_SEARCHING &&
                                 dkv_has(replica->options.features->level, DKV_FEATURE_LEASES);
        message.fetch.is_fresh = message.fetch.is_first && q->asked.is_fresh;
        message.fetch.needs_no_vote =
            !dkv_read_asks_many(q) &&
            dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
        dkv_peers_send(replica->options.peers, at, q->r.list[i], &message);
        q->value_asked |= with_value;
        q->r.progress[i] = ASKED;
        break;
    case DKV_REACH_DOWN: q->r.progress[i] = FAILED; break;
    default: q->r.progress[i] = CONNECTING; break;
    }
}

void dkv_read_ask(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                  bool with_value) {
    if (dkv_replica_is_own(&q->r, i)) {
        ask_own_store(replica, at, q, with_value || !q->asked.is_fresh);
    } else {
        ask_peer(replica, at, q, i, with_value);
    }
}

/* A replica that has just started is in sync as soon as it has met its peers, which takes some
 * milliseconds. */
bool dkv_read_ask_again(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (at->now_ns >= q->asks_until_ns || !dkv_replica_count(&q->r, DKV_SET(NOT_IN_SYNC))) {
        return false;
    }
    q->asks_again = true;
    dkv_replica_set_timer(replica, &q->r, at->now_ns + dkv_ns_of_ms(ASK_AGAIN_MS));
    return true;
}

/* ---- read repair ---- */

static dkv_message repair_of(const dkv_replica *replica, const read_request *q) {
    dkv_message apply = {.kind = DKV_MSG_APPLY, .id = q->r.task.id};
    apply.apply = (dkv_record){.database = DKV_PLANTED(REPAIR_IN_DATABASE_0) ? 0 : q->r.database,
                               .key = q->r.key,
                               .value = dkv_buf_slice(&q->value),
                               .version = q->version,
                               .kind = q->kind,
                               .type = DKV_PLANTED(REPAIR_WITHOUT_TYPE) ? 0 : q->type,
                               .expires_ms = q->expires_ms};
    apply.is_awaited = dkv_record_names_pages(&apply.apply) ||
                       dkv_has(replica->options.features->level, DKV_FEATURE_TICKETS);
    if (replica->options.trust->closed) apply.late = DKV_LATE_UNSURE;
    return apply;
}

void dkv_read_repair(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i) {
    dkv_message apply = repair_of(replica, q);
    q->r.progress[i] = FAILED;
    q->repaired |= (uint16_t)(1u << i);
    if (dkv_replica_is_own(&q->r, i)) {
        dkv_store_applied applied;
        dkv_verdict verdict;
        int err =
            dkv_horizon_apply(replica, &apply.apply, apply.late, q->r.task.id, &verdict, &applied);
        if (err == DKV_LACKS_PAGES && dkv_pledge(replica, &apply)) {
            q->r.progress[i] = HAS;
        } else if (err == DKV_LACKS_PAGES) { /* the answer comes like that of a peer */
            err = dkv_arrivals_hold(replica, at, 0, q->r.list[i], &apply, dkv_serve_held);
        } else if (!err) {
            q->own_held = applied.held;
        }
        if (err || !dkv_verdict_takes(verdict)) return;
    } else if (!dkv_peers_send(replica->options.peers, at, q->r.list[i], &apply)) {
        return;
    }
    q->repairs_in_flight[i]++;
    q->r.progress[i] = REPAIRING;
}
