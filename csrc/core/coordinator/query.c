/* Commands that only read. A query lets a get at level QUORUM or ALL find the record, and runs its
 * commands on the result. So it is as linearizable as that get, and usually needs neither a promise
 * nor a sync. A holder of leases usually needs no other replica either (leases.h, rule 18).
 *
 * A node that is no replica forwards the query to one, so that only the answers travel. If that one
 * fails or is slow, the node does the work itself. At feature level 1 it always does.
 *
 * Each get holds a copy of the value. So when a key has many queries, the next one waits for the
 * get before its own, and those that come meanwhile ride with it: they use the result of its get.
 * That get begins after all of them have come, so each sees all writes that it must see.
 *
 *   FORWARDED -> end     query_answered: the replica's reply
 *   FORWARDED -> others  line_up: an error of that replica, or the timer
 *   WAITS -> RUNS        query_due: the get before has ended, or is slow
 *   RUNS -> end          get_ended
 *   RIDES -> end         get_ended, or query_due at the deadline
 *   RIDES -> WAITS       get_ended: the result is of no use, or the node has worked for long; it
 *                        may also ride again
 *   any -> LOADS         answer_query: its commands lack pages (workspace.h)
 *   LOADS -> end         pages_loaded, or query_due at the deadline
 *   LOADS -> others      pages_loaded: no replica that answers has a page, so it needs a newer root
 */
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/edit/edit.h"
#include "coordinator/outcome/held.h"
#include "coordinator/outcome/retry.h"
#include "coordinator/write/forward.h"
#include "coordinator/write/internal.h"
#include "heal/sweeps.h"
#include "replica/sources.h"

#define SINGLE_GETS 8u /* so many overlapping queries of a key need not wait */

#define GONE_MAX 8u /* so often a query begins again because a page is or may be gone */

/* While a query RUNS, its get counts as a request. Otherwise it does itself, and has a timer. */
typedef enum query_phase { RUNS, FORWARDED, WAITS, RIDES, LOADS } query_phase;

/* What a query keeps while it LOADS. */
typedef struct loading {
    dkv_workspace workspace; /* first */
    struct dkv_query *query;
    dkv_kept_get root;
} loading;

typedef struct dkv_query {
    task task;             /* first: a task is cast to its query */
    dkv_callee callee;     /* gets the reply to its get */
    dkv_kept_request kept; /* its key and commands are stored after the struct */
    dkv_key_hash hash;
    query_phase phase;
    uint64_t line;         /* equal for queries that need the same get */
    unsigned ahead;        /* overlapping gets of the key before its own, up to SINGLE_GETS */
    uint64_t successor_id; /* of the query that waits for its get; 0: none */
    struct dkv_query *next, *previous; /* a ring of a leader and its riders, in their order */
    int64_t asked_ns;                  /* when the get began whose result it uses */
    dkv_rerun rerun;
    loading *loading; /* NULL: it has lacked no page of its root */
    unsigned gone;
    uint16_t forwarded_to;
} dkv_query;

static void drop_loading(dkv_replica *replica, dkv_query *q) {
    if (!q->loading) return;
    dkv_workspace_clear(replica, &q->loading->workspace);
    dkv_kept_get_drop(replica, &q->loading->root);
    free(q->loading);
    q->loading = NULL;
}

static void query_del(dkv_replica *replica, task *t) {
    dkv_query *q = (dkv_query *)t;
    drop_loading(replica, q);
    replica->kept_bytes -= q->kept.asked.commands.len;
    free(q);
}

static void end(dkv_replica *replica, const dkv_moment *at, dkv_query *q, const dkv_reply *reply) {
    if (!dkv_held_keep(replica, at, &q->kept, reply) &&
        !dkv_retry_after_setback(replica, at, &q->kept, reply))
        dkv_kept_reply(replica, at, &q->kept, reply);
    dkv_replica_task_remove(replica, &q->task);
    query_del(replica, &q->task);
}

static void fail(dkv_replica *replica, const dkv_moment *at, dkv_query *q, int err,
                 const char *why) {
    end(replica, at, q, &(dkv_reply){.err = err, .detail = dkv_slice_of(why)});
}

/* Leaves the phase RUNS until this time at most. Returns false if it cannot. */
static bool suspend(dkv_replica *replica, dkv_query *q, query_phase phase, int64_t until_ns) {
    if (replica->counts.requests >= DKV_REQUESTS_MAX) return false;
    if (dkv_replica_task_set_timer(replica, &q->task, until_ns)) return false;
    q->phase = phase;
    replica->counts.requests++;
    return true;
}

static void resume(dkv_replica *replica, const dkv_moment *at, dkv_query *q) {
    uint32_t left_ms = dkv_kept_ms_until(at, q->kept.deadline_ns);
    dkv_timers_cancel(&replica->timers, &q->task.timer);
    if (q->phase == RIDES) {
        q->previous->next = q->next;
        q->next->previous = q->previous;
        q->next = q->previous = q;
    }
    q->phase = RUNS;
    replica->counts.requests--;
    q->kept.asked.timeout_ms = left_ms ? left_ms : 1;
    if (q->kept.asked.local.wait_ms) q->kept.asked.local.wait_ms = q->kept.asked.timeout_ms;
}

/* ---- at this node ---- */

static void get(dkv_replica *replica, const dkv_moment *at, dkv_query *q) {
    dkv_request next = q->kept.asked;
    next.op = DKV_OP_GET;
    next.value = (dkv_slice){0};
    next.any_type = true;
    if (DKV_PLANTED(QUERY_ONE_REPLICA)) next.level = DKV_LEVEL_ONE, next.failover = true;
    reply_to to = q->kept.to;
    to.callee = &q->callee;
    q->asked_ns = at->now_ns;
    dkv_coordinator_begin_hashed(replica, at, to, &next, q->hash);
}

static bool needs_same_get(const dkv_request *a, const dkv_request *b) {
    return a->database == b->database && a->level == b->level &&
           !a->local.wait_ms == !b->local.wait_ms && a->peer.weight == b->peer.weight &&
           dkv_slice_eq(a->key, b->key);
}

/* Lets the query ride, wait, or begin its get. */
static void line_up(dkv_replica *replica, const dkv_moment *at, dkv_query *q) {
    dkv_query *leader = dkv_map_get(&replica->coordinator->leaders, q->line);
    if (leader && leader->phase == WAITS && needs_same_get(&leader->kept.asked, &q->kept.asked) &&
        suspend(replica, q, RIDES, q->kept.deadline_ns)) {
        q->next = leader;
        q->previous = leader->previous;
        q->previous->next = leader->previous = q;
        return;
    }
    if (leader && leader->phase == WAITS) { /* a collision, or no room for riders */
        get(replica, at, q);
        return;
    }
    if (leader && q->ahead < SINGLE_GETS) q->ahead = leader->ahead + (leader->ahead < SINGLE_GETS);
    int64_t until_ns = at->now_ns + (leader ? dkv_ns_of_ms(replica->options.timing.attempt_ms) : 1);
    bool waits = !dkv_map_set(&replica->coordinator->leaders, q->line, q) &&
                 q->ahead == SINGLE_GETS && until_ns < q->kept.deadline_ns &&
                 suspend(replica, q, WAITS, until_ns);
    if (waits && leader) leader->successor_id = q->task.id;
    if (!waits) get(replica, at, q);
}

/* The get of this query has ended. */
static void make_way(dkv_replica *replica, const dkv_moment *at, const dkv_query *q) {
    if (dkv_map_get(&replica->coordinator->leaders, q->line) == q)
        dkv_map_remove(&replica->coordinator->leaders, q->line);
    task *next = q->successor_id ? dkv_replica_task_find(replica, q->successor_id) : NULL;
    if (next && ((dkv_query *)next)->phase == WAITS)
        dkv_replica_task_wake(replica, next, at->now_ns + 1);
}

static bool has_failed(const dkv_reply *got) {
    return got->err && got->err != DKV_ERR_NOT_FOUND;
}

static dkv_version version_of(const dkv_reply *got) {
    bool has_version = !got->err || (got->is_decided && !DKV_PLANTED(WATCH_PAST_LOCK));
    return has_version ? got->version : got->watch.version;
}

/* If a round of release 0.2.0 has decided that the key is absent, the reply lacks the version of
 * the tombstone. The get has met a lock or another write then, so no watch may hold. */
static dkv_edit edit_of(const dkv_query *q, const dkv_reply *got) {
    bool is_hidden = got->err && got->is_decided && dkv_version_is_none(got->version) &&
                     !DKV_PLANTED(WATCH_PAST_LOCK);
    dkv_record record = {.database = q->kept.asked.database,
                         .key = q->kept.asked.key,
                         .value = got->value,
                         .version = is_hidden ? DKV_VERSION_UNKNOWN : version_of(got),
                         .kind = got->err ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE,
                         .type = got->type,
                         .expires_ms = got->expires_ms};
    return dkv_edit_begin(&record, false);
}

static dkv_workspace_ready pages_loaded;

/* Takes the workspace, unless the query has it already. Returns false if there is no room. */
static bool load_pages(dkv_replica *replica, const dkv_moment *at, dkv_query *q,
                       const dkv_reply *got, dkv_workspace *workspace) {
    if (!q->loading) {
        loading *l = q->loading = calloc(1, sizeof *l);
        if (!l || dkv_kept_get_set(replica, &l->root, got)) return false;
        l->workspace = *workspace;
        *workspace = (dkv_workspace){0};
        l->query = q;
    }
    return !dkv_workspace_load(replica, at, &q->loading->workspace, pages_loaded) &&
           suspend(replica, q, LOADS, q->kept.deadline_ns);
}

/* Ends a query, given the reply to a get, or lets it load pages. */
static void answer_query(dkv_replica *replica, const dkv_moment *at, dkv_query *q,
                         const dkv_reply *got, dkv_edit *edit) {
    if (has_failed(got)) {
        end(replica, at, q, got);
        return;
    }
    uint64_t now_ms = got->expires_ms ? got->expires_ms - got->ttl_ms : at->wall_ms;
    dkv_time now = {.earliest_ms = now_ms, .latest_ms = now_ms};
    if (dkv_has_field_ends(got->type, got->value)) {
        dkv_replica_time(replica, at, at->now_ns, &now);
        q->rerun.field_clock.read_ms = dkv_replica_time_when(at, now, q->asked_ns);
    }
    dkv_buf answers = {0};
    const char *why = "";
    dkv_reply reply = {.version = got->version, .holding = got->holding};
    dkv_workspace first = {0};
    edit->workspace = q->loading ? &q->loading->workspace : &first;
    dkv_workspace_begin_run(replica, edit->workspace);
    edit->workspace->pages.is_for_query = true;
    reply.err = dkv_edit_commands(replica, at, edit, &q->kept.asked, now, &q->rerun, &answers, &why,
                                  &reply.reason);
    if (edit->workspace->pages.has_handle) dkv_sweeps_delay(replica, at, q->hash.token);
    if (reply.err) reply.detail = dkv_slice_of(why);
    if (!reply.err) reply.watch = dkv_watch_of(replica, version_of(got), !got->err);
    reply.answers = dkv_buf_slice(&answers);
    reply.has_answers = !reply.err;
    reply.tells_end = !reply.err && q->kept.asked.peer.wants_end;
    uint64_t field_ttl_ms = dkv_field_clock_left_ms(&q->rerun.field_clock, now.earliest_ms);
    if (reply.tells_end) reply.ttl_ms = dkv_sooner_ms(got->ttl_ms, field_ttl_ms);
    if (!dkv_workspace_lacks(edit->workspace)) {
        end(replica, at, q, &reply);
    } else if (!load_pages(replica, at, q, got, edit->workspace)) {
        fail(replica, at, q, DKV_ERR_BUSY, TOO_MANY_VALUES);
    }
    edit->workspace = NULL;
    dkv_workspace_clear(replica, &first);
    dkv_replica_drop(replica, &answers);
}

static void pages_loaded(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    loading *l = (loading *)workspace;
    dkv_query *q = l->query;
    dkv_reply *got = &l->root.reply;
    int err = workspace->err;
    resume(replica, at, q);
    if (err == DKV_ERR_NOT_FOUND && DKV_PLANTED(EMPTY_IF_GONE)) got->err = err, err = DKV_OK;
    if (!err) {
        dkv_edit edit = edit_of(q, got);
        answer_query(replica, at, q, got, &edit);
        dkv_edit_free(&edit);
    } else if (err != DKV_ERR_BUSY && ++q->gone <= GONE_MAX) {
        drop_loading(replica, q);
        line_up(replica, at, q);
    } else {
        dkv_reply failure = dkv_workspace_failure(err);
        end(replica, at, q, &failure);
    }
}

/* Answers the riders, and last their leader, because the edit borrows its key. */
static void get_ended(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                      const dkv_reply *got) {
    dkv_query *leader = DKV_OWNER(callee, dkv_query, callee);
    bool concerns_leader = got->err == DKV_ERR_DEADLINE || got->err == DKV_ERR_CANCELLED ||
                           (got->restarting && leader->kept.asked.local.wait_ms);
    dkv_edit edit = edit_of(leader, got);
    make_way(replica, at, leader);
    for (dkv_query *q = leader->next, *next; q != leader; q = next) {
        next = q->next;
        q->asked_ns = leader->asked_ns;
        resume(replica, at, q);
        if (concerns_leader || edit.work > DKV_EDIT_TURN_WORK) {
            q->ahead = SINGLE_GETS;
            line_up(replica, at, q);
        } else {
            answer_query(replica, at, q, got, &edit);
        }
    }
    answer_query(replica, at, leader, got, &edit);
    dkv_edit_free(&edit);
}

/* ---- at a replica ---- */

static bool forward(dkv_replica *replica, const dkv_moment *at, dkv_query *q) {
    dkv_way way = dkv_forward_find_for_query(replica, at, &q->kept, q->hash.token);
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
    if (way.kind != DKV_WAY_THERE || until_ns >= q->kept.deadline_ns) return false;
    if (!suspend(replica, q, FORWARDED, until_ns)) return false;
    q->forwarded_to = way.member;
    dkv_forward_kept(replica, at, &q->kept, q->task.id, &way);
    return true;
}

/* ---- events ---- */

static void query_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                           const dkv_message *message) {
    (void)peer;
    dkv_query *q = (dkv_query *)t;
    if (q->phase != FORWARDED || message->kind != DKV_MSG_FORWARD_REPLY) return;
    const dkv_reply *reply = &message->forward_reply;
    bool is_final = !reply->err || reply->err == DKV_ERR_CONDITION || reply->err == DKV_ERR_INVALID;
    resume(replica, at, q);
    if (is_final && reply->outcome == DKV_OUTCOME_NONE && (reply->err || reply->has_answers)) {
        end(replica, at, q, reply);
    } else if (!dkv_sources_take_refusal(&q->kept.asked, reply) || !forward(replica, at, q)) {
        line_up(replica, at, q);
    }
}

static void query_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_query *q = (dkv_query *)t;
    query_phase was = q->phase;
    resume(replica, at, q);
    if (was == FORWARDED) {
        dkv_reader_note_late(replica, at, q->forwarded_to);
        line_up(replica, at, q);
    } else if (was == WAITS) {
        get(replica, at, q);
    } else {
        fail(replica, at, q, DKV_ERR_DEADLINE,
             "the deadline passed before enough replicas answered");
    }
}

static const dkv_task_kind query_kind = {
    .answered = query_answered, .due = query_due, .del = query_del};

static dkv_query *query_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                            const dkv_request *asked) {
    size_t key_len = asked->key.len, len = asked->commands.len;
    if (replica->kept_bytes + len > KEPT_BYTES_MAX) return NULL;
    dkv_query *q = malloc(sizeof *q + key_len + len);
    if (!q) return NULL;
    bool has_client = !to.callee || to.callee->stands_for_client;
    *q = (dkv_query){.callee = {get_ended, .stands_for_client = has_client},
                     .kept = dkv_kept_of(at, to, asked),
                     .hash = dkv_request_hash(asked)};
    q->next = q->previous = q;
    uint8_t *bytes = (uint8_t *)(q + 1);
    memcpy(bytes, asked->key.data, key_len);
    if (len) memcpy(bytes + key_len, asked->commands.data, len);
    q->kept.asked.key.data = bytes;
    q->kept.asked.commands.data = bytes + key_len;
    q->kept.asked.level = dkv_request_level(asked);
    q->line = q->hash.token + UINT64_C(2) * q->kept.asked.level + !asked->local.wait_ms;
    q->kept.asked.local.is_spelled_out = false;
    if (dkv_replica_task_add(replica, &q->task, &query_kind)) {
        free(q);
        return NULL;
    }
    replica->kept_bytes += len;
    return q;
}

void dkv_query_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked) {
    dkv_query *q = query_new(replica, at, to, asked);
    if (!q) {
        dkv_retry_when_busy(replica, at, to, asked, TOO_MANY_VALUES);
    } else if (!forward(replica, at, q)) {
        line_up(replica, at, q);
    }
}
