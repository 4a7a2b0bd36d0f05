#include "watch/feed_ends.h"

#include <stdlib.h>

#include "coordinator/cleanup/end_timers.h"
#include "coordinator/cleanup/pass.h"
#include "coordinator/coordinator.h"
#include "model/commands.h"
#include "model/deadlines.h"
#include "model/field_ends.h"
#include "watch/feed.h"

#define DELAY_MS 100u /* after the end, so that it has come for the other nodes too */
#define STEP_MS 100u
#define STEP_TIMERS 1024u  /* if more of them ring, ... */
#define BUSY_MS 5u         /* ... the next step follows sooner */
#define REST_MS 500u       /* between two passes */
#define RECORDS_PER_MS 10u /* that a pass is expected to read */
#define INDEX_PART 4u      /* rule 3 */
#define QUESTIONS_MAX 64u  /* rule 4: in flight */
#define QUESTION_MS 1000u  /* their timeout, and the pause after a failure */

typedef struct question {
    dkv_callee callee; /* first: it is cast to this struct. All zero: the question is unused */
    uint64_t token;
    dkv_version version;
} question;

typedef struct dkv_feed_ends {
    task task; /* first: a task is cast to this struct */
    dkv_end_timers timers;
    dkv_stem stem; /* of all followers */
    int64_t asked_ns;
    uint64_t pass_from_ms; /* the running pass ignores earlier timers; 0: none runs */
    int64_t rests_until_ns;
    question questions[QUESTIONS_MAX];
    unsigned n_questions;
} ends;

static uint64_t due_ms_of(const dkv_record *record) {
    return dkv_end_ms(record->expires_ms) + DELAY_MS;
}

static uint64_t cluster_ms(dkv_replica *replica, const dkv_moment *at) {
    dkv_time now;
    dkv_replica_time(replica, at, at->now_ns, &now);
    return now.earliest_ms;
}

/* An idle hash keeps its expired fields. Its timer rings no earlier than `from_ms`. */
static void note(ends *e, dkv_key_hash hash, const dkv_record *record, uint64_t from_ms) {
    if (!dkv_stem_covers(&e->stem, record->key)) return;
    dkv_end_timer *t = dkv_end_timers_find(&e->timers, hash.token);
    if (t) dkv_end_timers_remove(&e->timers, t);
    dkv_field_ends fields;
    if (dkv_field_ends_read(record->type, record->value, &fields)) {
        uint64_t due_ms = dkv_sooner_ms(fields.first_ms, dkv_end_ms(record->expires_ms));
        dkv_end_timers_add(&e->timers, hash, record, due_ms > from_ms ? due_ms : from_ms);
        t = dkv_end_timers_find(&e->timers, hash.token);
        if (t) t->must_ask = true;
    } else if (record->expires_ms) {
        dkv_end_timers_add(&e->timers, hash, record, due_ms_of(record));
    }
}

void dkv_feed_ends_note(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record) {
    note(replica->feed_ends, hash, record, 0);
}

/* ---- rule 4 ---- */

static void answered(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                     const dkv_reply *reply) {
    ends *e = replica->feed_ends;
    question *q = (question *)callee;
    q->callee.reply = NULL;
    e->n_questions--;
    dkv_end_timer *t = dkv_end_timers_find(&e->timers, q->token);
    if (!t || dkv_version_cmp(t->version, q->version)) return;
    bool is_older =
        !dkv_version_is_none(reply->version) && dkv_version_cmp(reply->version, t->version) < 0;
    uint64_t left_ms = reply->tells_end && !is_older ? reply->ttl_ms : QUESTION_MS;
    uint64_t now_ms = cluster_ms(replica, at);
    t->must_ask = false;
    t->next_ms = left_ms ? now_ms + left_ms : 0;
    dkv_end_timers_move(&e->timers, t, now_ms + DELAY_MS);
}

/* Returns false if it must wait. May free the timer. */
static bool ask(dkv_replica *replica, const dkv_moment *at, ends *e, dkv_end_timer *t) {
    dkv_slice args[] = {dkv_slice_of("HLEN"), {t->key, t->key_len}};
    dkv_buf commands = {0};
    if (e->n_questions == QUESTIONS_MAX || dkv_commands_add(&commands, (dkv_args){args, 2}))
        return false;
    question *q = e->questions;
    while (q->callee.reply) q++;
    *q = (question){.callee.reply = answered, .token = t->hash.token, .version = t->version};
    e->n_questions++;
    dkv_end_timers_move(&e->timers, t, INT64_MAX);
    dkv_request asked = {.op = DKV_OP_QUERY,
                         .level = DKV_LEVEL_QUORUM,
                         .timeout_ms = QUESTION_MS,
                         .peer.wants_end = true,
                         .peer.no_touch = true,
                         .database = t->database,
                         .key = args[1],
                         .commands = dkv_buf_slice(&commands)};
    dkv_query_begin(replica, at, (reply_to){.callee = &q->callee}, &asked);
    dkv_buf_free(&commands);
    return true;
}

/* ---- passes ---- */

static bool lacks_timer(const dkv_replica *replica, dkv_key_hash hash,
                        const dkv_store_entry *entry) {
    return entry->database < DKV_DATABASES &&
           !dkv_end_timers_find(&replica->feed_ends->timers, hash.token);
}

static bool set_timer(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    (void)at;
    ends *e = replica->feed_ends;
    bool may_end = record->expires_ms ? due_ms_of(record) >= e->pass_from_ms
                                      : dkv_has_field_ends(record->type, record->value);
    if (!may_end) return false;
    dkv_key_hash hash = dkv_record_hash(record);
    dkv_store_entry entry;
    bool is_newest = !dkv_store_peek(replica->options.store, hash, &entry) &&
                     !dkv_version_cmp(entry.version, record->version);
    if (is_newest) note(e, hash, record, e->pass_from_ms);
    return is_newest;
}

static void end_pass(dkv_replica *replica, const dkv_moment *at, const dkv_pass *pass) {
    ends *e = replica->feed_ends;
    if (pass->has_skipped) dkv_end_timers_leave_out(&e->timers, e->pass_from_ms);
    e->pass_from_ms = 0;
    e->rests_until_ns = at->now_ns + dkv_ns_of_ms(REST_MS);
}

static void consider_pass(dkv_replica *replica, const dkv_moment *at, ends *e, uint64_t now_ms) {
    static const dkv_pass_kind kind = {
        .pause_ms = 1, .wants = lacks_timer, .met = set_timer, .ended = end_pass};
    if (!e->timers.left_out_ms || e->pass_from_ms || at->now_ns < e->rests_until_ns) return;
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    bool is_early = now_ms + REST_MS + stats.records / RECORDS_PER_MS < e->timers.left_out_ms;
    if (is_early || dkv_pass_begin(replica, at, &kind)) return;
    e->pass_from_ms = e->timers.left_out_ms;
    e->timers.left_out_ms = 0;
}

/* ---- steps ---- */

static void ends_del(dkv_replica *replica, task *t) {
    dkv_end_timers_clear(&((ends *)t)->timers);
    free(t);
    replica->feed_ends = NULL;
}

static void name(dkv_replica *replica, ends *e, dkv_end_timer *t) {
    dkv_feeds_name(replica, (dkv_key_name){.database = t->database, .key = {t->key, t->key_len}});
    if (!t->next_ms) {
        dkv_end_timers_remove(&e->timers, t);
        return;
    }
    t->must_ask = true;
    t->due_ms = t->next_ms;
    dkv_end_timers_move(&e->timers, t, t->due_ms);
}

/* Returns whether further timers may be ringing. */
static bool ring_some(dkv_replica *replica, const dkv_moment *at, ends *e, uint64_t now_ms) {
    for (unsigned i = 0; i < STEP_TIMERS; i++) {
        dkv_end_timer *t = dkv_end_timers_ringing(&e->timers, now_ms);
        if (!t) return false;
        if (!t->must_ask) {
            name(replica, e, t);
        } else if (!ask(replica, at, e, t)) {
            break;
        }
    }
    return true;
}

static void step(dkv_replica *replica, const dkv_moment *at, task *t) {
    ends *e = (ends *)t;
    if (!e->pass_from_ms && !e->n_questions &&
        at->now_ns >= e->asked_ns + dkv_ns_of_ms(DKV_FEED_ENDS_UNASKED_MS)) {
        dkv_replica_task_remove(replica, t);
        ends_del(replica, t);
        return;
    }
    uint32_t pause_ms = STEP_MS;
    if (!replica->is_stopping && (e->timers.heap.len || e->timers.left_out_ms)) {
        uint64_t now_ms = cluster_ms(replica, at);
        consider_pass(replica, at, e, now_ms);
        if (ring_some(replica, at, e, now_ms)) pause_ms = BUSY_MS;
    }
    dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(pause_ms));
}

/* NULL if there is no memory. */
static ends *ends_new(dkv_replica *replica, const dkv_moment *at) {
    static const dkv_task_kind kind = {.due = step, .del = ends_del};
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    uint64_t most = stats.index_limit_bytes ? stats.index_limit_bytes / INDEX_PART : UINT64_MAX;
    ends *e = malloc(sizeof *e);
    if (e) *e = (ends){.task.kind = &kind, .timers.max_bytes = most};
    if (e && !dkv_replica_task_set_timer(replica, &e->task, at->now_ns)) return e;
    free(e);
    return NULL;
}

void dkv_feed_ends_keep(dkv_replica *replica, const dkv_moment *at, dkv_slice stem) {
    if (!replica->feed_ends) replica->feed_ends = ends_new(replica, at);
    ends *e = replica->feed_ends;
    if (!e || replica->is_stopping) return;
    e->asked_ns = at->now_ns;
    if (!dkv_stem_widen(&e->stem, stem) || DKV_PLANTED(ONLY_NEW_ENDS)) return;
    dkv_end_timers_leave_out(&e->timers, cluster_ms(replica, at));
}
