/* How a write that is in no round answers its client and ends. write.c decides when. */
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/edit/internal.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"

#define CURE_DELETION "free space on the disk"
#define OBSTACLES_TEXT 184u /* room for a list of replicas with reasons */
#define OTHER_TEXT 104u     /* of the same error, without the advice */

void dkv_write_end(dkv_replica *replica, write_request *w) {
    dkv_blocked_remove(replica, w);
    dkv_replica_forget(replica, &w->r);
    dkv_write_del(replica, w);
}

static const char *verb(const write_request *w) {
    return dkv_ops[w->r.op].name;
}

int dkv_write_why_short(const write_request *w) {
    return w->replica_err ? w->replica_err : DKV_ERR_UNAVAILABLE;
}

void dkv_write_finish(dkv_replica *replica, write_request *w) {
    bool has_sent = w->r.phase != WRITE_STARTING && w->r.phase != WRITE_FORWARDED;
    if (has_sent) dkv_write_leave_hints(replica, &w->r);
    dkv_write_end(replica, w);
}

/* Keeps an answered write until the other replicas have confirmed it: usually they do, and then
 * need no hint. Returns false if no confirmation is expected, or if too many writes linger
 * already. */
static bool linger(dkv_replica *replica, write_request *w) {
    if (!dkv_replica_count(&w->r, DKV_SET(ASKED))) return false;
    if (w->r.phase == WRITE_FORWARDED || replica->coordinator->lingering >= DKV_REQUESTS_MAX)
        return false;
    w->r.phase = WRITE_LINGERING;
    dkv_buf_free(&w->value_copy);
    replica->coordinator->forwarded_bytes -= w->r.forwarded_bytes;
    w->r.forwarded_bytes = 0;
    replica->counts.requests--;
    replica->coordinator->lingering++;
    return true;
}

/* Asserts the invariants 1 and 3 for a write that ends with this outcome. */
static void assert_outcome(const write_request *w, int err, dkv_outcome outcome) {
    bool is_starting = w->r.phase == WRITE_STARTING;
    assert(w->r.phase != WRITE_LINGERING && !err == (outcome == DKV_OUTCOME_APPLIED));
    if (outcome == DKV_OUTCOME_NOT_APPLIED) {
        assert(is_starting && dkv_version_is_none(w->version));
    } else if (outcome == DKV_OUTCOME_APPLIED) {
        assert(!is_starting && dkv_replica_reaches(&w->r, CONFIRMED));
    } else {
        assert(!is_starting || w->asked.resent);
    }
}

void dkv_write_reply_and_end(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                             dkv_outcome outcome, const char *detail) {
    assert_outcome(w, err, outcome);
    dkv_reply reply = {
        .err = err,
        .version = w->version,
        .holding = dkv_replica_names(&w->r, CONFIRMED),
        .missing = dkv_replica_names(&w->r, DKV_SET_ALL & ~CONFIRMED),
        .detail = dkv_slice_of(detail),
        .stale = w->stale,
        .has_awaited = !err && w->asked.awaits_all,
        .has_newer = w->has_newer,
    };
    /* The client chooses a later version for its next try. */
    if (w->stale && w->asked.ticket.hlc && w->r.phase == WRITE_STARTING) reply.version = w->newest;
    if (w->asked.borrows) reply.lent = dkv_replica_lend(replica, at);
    if (w->r.phase == WRITE_STARTING) { /* name only the replicas that prevented it */
        bool any_failed = dkv_replica_count(&w->r, DKV_SET(FAILED)) > 0;
        progress stuck = any_failed ? FAILED : CONNECTING;
        reply.missing = dkv_replica_names(&w->r, DKV_SET(stuck));
    }
    reply.outcome = dkv_write_outcome(w, outcome, &reply.detail);
    reply.restarting = w->restarting && reply.outcome != DKV_OUTCOME_UNKNOWN;
    dkv_write_reply(replica, at, w, &reply);
    if (outcome == DKV_OUTCOME_APPLIED && linger(replica, w)) return;
    dkv_write_finish(replica, w);
}

void dkv_write_refuse(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                      const char *detail) {
    dkv_write_reply_and_end(replica, at, w, err, DKV_OUTCOME_NOT_APPLIED, detail);
}

/* Why replica `i` cannot take the write, for people. */
static const char *obstacle(const dkv_replica *replica, const dkv_moment *at,
                            const write_request *w, unsigned i) {
    const dkv_peers *peers = replica->options.peers;
    bool is_own = dkv_replica_is_own(&w->r, i);
    if (dkv_peers_is_restarting(peers, at, w->r.list[i])) return "restarting";
    if (!is_own && dkv_peers_reach(peers, w->r.list[i]) != DKV_REACH_UP) {
        bool differs = dkv_peers_is_mismatched(peers, w->r.list[i]);
        return differs ? "configured differently, see the log" : "not reachable";
    }
    int err = dkv_write_expected_err(replica, w, i);
    switch (err) {
    case DKV_OK: return "not reachable"; /* it can take the write now, but could not before */
    case DKV_ERR_NO_SPACE: return "disk full";
    case DKV_ERR_NO_MEMORY: return "index full";
    case DKV_ERR_BUSY: return "busy";
    default: return dkv_err_sentence(err);
    }
}

static void list_obstacles(const dkv_replica *replica, const dkv_moment *at, const write_request *w,
                           char *text, size_t size) {
    const dkv_cluster_map *map = w->r.placement->map;
    dkv_phrases list;
    dkv_phrases_init(&list, text, size, ", ");
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->r.progress[i] != FAILED) continue;
        char phrase[DKV_NAME_MAX + 80];
        snprintf(phrase, sizeof phrase, "%s (%s)", map->members[w->r.list[i]].id,
                 obstacle(replica, at, w, i));
        dkv_phrases_add(&list, phrase);
    }
}

static bool deletes(const write_request *w) {
    return dkv_write_record_kind(w) == DKV_KIND_TOMBSTONE;
}

const char *dkv_write_why_refused(const write_request *w, int err) {
    switch (err) {
    case DKV_ERR_NO_SPACE:
        return deletes(w) ? "the disk is full: " CURE_DELETION : "the disk is full: " DKV_CURE_DISK;
    case DKV_ERR_NO_MEMORY: return "the index is full, or the memory: " DKV_CURE_INDEX;
    case DKV_ERR_BUSY: return "the disk is behind the writes: try again later";
    default: return dkv_err_sentence(err);
    }
}

/* `at_quorum`: "would" or "may" if the write could succeed at that level, or NULL. */
static void advise(const write_request *w, const char *at_quorum, char *text, size_t size) {
    int err = dkv_write_why_short(w);
    const char *cure = err == DKV_ERR_NO_MEMORY  ? DKV_CURE_INDEX
                       : err != DKV_ERR_NO_SPACE ? ""
                       : deletes(w)              ? CURE_DELETION
                                                 : DKV_CURE_DISK;
    if (at_quorum) {
        snprintf(text, size, "%s%sat level quorum it %s succeed", cure, *cure ? "; " : "",
                 at_quorum);
        return;
    }
    if (!*cure) cure = err == DKV_ERR_BUSY ? "try again later" : "try again when more are back";
    snprintf(text, size, "%s", cure);
}

static bool is_only_busy(const dkv_replica *replica, const write_request *w, unsigned i) {
    bool is_up = dkv_replica_is_own(&w->r, i) ||
                 dkv_peers_reach(replica->options.peers, w->r.list[i]) == DKV_REACH_UP;
    return is_up && dkv_write_expected_err(replica, w, i) == DKV_ERR_BUSY;
}

/* Whether the write reaches its level once the busy replicas have caught up. */
static bool lacks_only_busy(const dkv_replica *replica, const write_request *w) {
    request later = w->r;
    for (unsigned i = 0; i < later.n; i++) {
        if (later.progress[i] == FAILED && is_only_busy(replica, w, i))
            later.progress[i] = NOT_ASKED;
    }
    return dkv_replica_reaches(&later, DKV_SET_ALL & ~DKV_SET(FAILED));
}

void dkv_write_refuse_for_obstacles(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    const quota *q = dkv_replica_short(&w->r, DKV_SET_ALL & ~DKV_SET(FAILED));
    /* Clients repeat a write after BUSY, but not if a store is full. */
    if (q && dkv_err_is_full(w->replica_err) && lacks_only_busy(replica, w))
        w->replica_err = DKV_ERR_BUSY;
    if (!q) q = w->r.quotas;
    unsigned able = q->n - dkv_replica_count_in(&w->r, q, DKV_SET(FAILED));
    unsigned connecting = dkv_replica_count_in(&w->r, q, DKV_SET(CONNECTING));
    unsigned quorum = dkv_quota_majority(q);
    const char *at_quorum = NULL;
    if (q->needs > quorum && able >= quorum)
        at_quorum = able - connecting >= quorum ? "would" : "may";
    char advice[96], obstacles[OBSTACLES_TEXT], detail[2 * DKV_DETAIL_MAX];
    advise(w, at_quorum, advice, sizeof advice);
    size_t room = DKV_DETAIL_MAX - OTHER_TEXT - strlen(advice);
    list_obstacles(replica, at, w, obstacles, room < sizeof obstacles ? room : sizeof obstacles);
    w->restarting = dkv_restart_prevents(replica, at, &w->r);
    snprintf(
        detail, sizeof detail,
        "%s needs %u of %u replicas, %s %u can take it; unavailable: %s; nothing was written; %s",
        verb(w), q->needs, q->n, connecting ? "at most" : "only", able, obstacles, advice);
    detail[DKV_DETAIL_MAX - 1] = 0;
    dkv_write_refuse(replica, at, w, dkv_write_why_short(w), detail);
}

void dkv_write_end_unknown(dkv_replica *replica, const dkv_moment *at, write_request *w, int err) {
    char names[NAMES_TEXT], detail[DKV_DETAIL_MAX];
    const quota *q = dkv_replica_short(&w->r, CONFIRMED);
    if (!q) q = w->r.quotas;
    const char *why = w->held_ns ? "the deadline passed while another one held a lease"
                      : err == DKV_ERR_DEADLINE    ? "the deadline passed"
                      : err == DKV_ERR_UNAVAILABLE ? "a node has failed or stopped answering"
                      : err == DKV_ERR_NO_MEMORY   ? "an index is full, see limits.index_memory"
                                                   : dkv_err_sentence(err);
    /* A full store refuses before the healthy ones have synced, so these are not named. */
    bool is_refused = dkv_err_is_full(err) && dkv_replica_count(&w->r, DKV_SET(FAILED));
    unsigned named = is_refused ? DKV_SET(FAILED) : DKV_SET_ALL & ~CONFIRMED;
    dkv_replica_list(names, sizeof names, dkv_replica_names(&w->r, named));
    snprintf(detail, sizeof detail,
             "the outcome of the %s is unknown: %u of %u required replicas confirmed it (%s); "
             "%s: %s; %s",
             verb(w), dkv_replica_count_in(&w->r, q, CONFIRMED), q->needs, why,
             is_refused ? "failed on" : "not confirmed by", names, DKV_ADVICE_UNKNOWN);
    dkv_write_reply_and_end(replica, at, w, err, DKV_OUTCOME_UNKNOWN, detail);
}
