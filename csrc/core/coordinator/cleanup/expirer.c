#include "coordinator/cleanup/expirer.h"

#include <stdlib.h>

#include "base/err.h"
#include "coordinator/cleanup/end_timers.h"
#include "coordinator/cleanup/pass.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/ended.h"
#include "coordinator/request/meeting.h"
#include "model/commands.h"
#include "value/value.h"

/* A step looks at so many timers and begins so many deletions. Then clients come first. */
#define STEP_TIMERS 512u
#define STEP_DELETIONS 64u
#define STEP_MS 1u
#define STUCK_MS 20u   /* the pause if deletions fail */
#define AHEAD_MS 1000u /* links open so long before a timer; no pause is longer */
#define OPENING_MS 50u /* until the next look at a home whose link is being opened */
#define REST_MS 500u   /* between two passes */
#define PERIOD_MS 500u /* rule 5 looks back for one to two periods, ... */
#define SAME_MS 200u   /* ... and takes timers that are so close for simultaneous */
#define NEVER UINT64_MAX
#define AT_ONCE 1u
#define PURGE "dkv.purge"

typedef struct dkv_expirer {
    task task; /* first: a task is cast to its expirer. It has only a timer */
    dkv_end_timers timers;
    dkv_classes classes; /* those that are on, and need timers */
    bool purges;         /* rule 7 */
    int64_t stepped_ns;  /* the latest step, ... */
    uint64_t stepped_ms; /* ... and the time of the cluster then */
    dkv_callee callee;   /* of all deletions */
    uint32_t n_deletions, deletion_bytes;
    bool has_failed; /* a deletion, since the latest step */
    bool is_passing;
    int64_t pass_ns;  /* when the running pass has begun, or the latest one has ended */
    uint64_t pass_ms; /* how long that one took */
    /* Rule 5: the earliest `due_ms` of these records, in this period and the one before. */
    uint64_t replaced_ms[2];
    int64_t period_ends_ns;
} expirer;

static uint64_t earlier(uint64_t a_ms, uint64_t b_ms) {
    return a_ms < b_ms ? a_ms : b_ms;
}

/* Makes sure of a step by this time of the cluster. */
static void wake_by(dkv_replica *replica, expirer *e, uint64_t time_ms) {
    uint64_t pause_ms = time_ms > e->stepped_ms ? time_ms - e->stepped_ms : STEP_MS;
    int64_t due_ns = e->stepped_ns + dkv_ns_of_ms(earlier(pause_ms, AHEAD_MS));
    if (due_ns < e->task.timer.at_ns) dkv_replica_task_wake(replica, &e->task, due_ns);
}

/* ---- setting timers ---- */

static bool is_newest(const dkv_replica *replica, dkv_key_hash hash, dkv_version version,
                      dkv_store_entry *entry) {
    return !dkv_store_peek(replica->options.store, hash, entry) &&
           !dkv_version_cmp(entry->version, version);
}

/* Rule 7: the end of the first field; 0 if there is none, or the key's deletion will cover it. */
static uint64_t purge_ms_of(const expirer *e, const dkv_record *record) {
    dkv_field_ends fields;
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    if (!e->purges || !dkv_field_ends_read(record->type, record->value, &fields)) return 0;
    uint64_t margin_ms = fields.ends_record ? 2 * DKV_EXPIRER_DELAY_MS : DKV_EXPIRER_DELAY_MS;
    return !end_ms || fields.first_ms + margin_ms < end_ms ? fields.first_ms : 0;
}

/* The next end in the record that needs a notification, or 0. */
static uint64_t next_end_ms(const expirer *e, const dkv_record *record) {
    bool is_wanted = record->expires_ms && e->classes & dkv_ended_classes(dkv_ended_kind(record));
    return dkv_sooner_ms(purge_ms_of(e, record), is_wanted ? dkv_end_ms(record->expires_ms) : 0);
}

void dkv_expirer_note(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record) {
    expirer *e = replica->expirer;
    if (!e->classes || record->database >= DKV_DATABASES) return;
    uint64_t end_ms = next_end_ms(e, record);
    dkv_end_timer *t = dkv_end_timers_find(&e->timers, hash.token);
    if (t ? !dkv_version_cmp(t->version, record->version) : !end_ms) return;
    if (!is_newest(replica, hash, record->version, &(dkv_store_entry){0})) return;
    if (t && t->has_rung && !t->is_tried) e->replaced_ms[0] = earlier(e->replaced_ms[0], t->due_ms);
    if (t) dkv_end_timers_remove(&e->timers, t);
    if (!end_ms) return;
    dkv_end_timers_add(&e->timers, hash, record, end_ms + DKV_EXPIRER_DELAY_MS);
    wake_by(replica, e, end_ms + DKV_EXPIRER_DELAY_MS);
    t = dkv_end_timers_find(&e->timers, hash.token);
    if (!t) return;
    t->announces = (uint8_t)dkv_ended_kind(record);
    if (purge_ms_of(e, record))
        t->purges_until_ms = dkv_sooner_ms(dkv_end_ms(record->expires_ms), NEVER);
}

static bool lacks_timer(const dkv_replica *replica, dkv_key_hash hash,
                        const dkv_store_entry *entry) {
    const expirer *e = replica->expirer;
    bool may_end = entry->names_pages ? e->classes : e->classes & DKV_CLASS_EXPIRED;
    return may_end && entry->database < DKV_DATABASES &&
           !dkv_end_timers_find(&e->timers, hash.token);
}

static bool set_timer(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    (void)at;
    bool ends = next_end_ms(replica->expirer, record);
    if (ends) dkv_expirer_note(replica, dkv_record_hash(record), record);
    return ends;
}

static void end_pass(dkv_replica *replica, const dkv_moment *at, const dkv_pass *pass) {
    expirer *e = replica->expirer;
    e->is_passing = false;
    e->pass_ms = (uint64_t)((at->now_ns - e->pass_ns) / DKV_NS_PER_MS);
    e->pass_ns = at->now_ns;
    if (pass->has_skipped && e->classes) dkv_end_timers_leave_out(&e->timers, AT_ONCE);
    wake_by(replica, e, AT_ONCE);
}

static const dkv_pass_kind pass_kind = {
    .pause_ms = STEP_MS, .wants = lacks_timer, .met = set_timer, .ended = end_pass};

/* Rules 2 and 6. */
static void consider_pass(dkv_replica *replica, const dkv_moment *at, expirer *e) {
    if (!e->timers.left_out_ms || e->is_passing) return;
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    uint64_t guess_ms = 2 * e->pass_ms + stats.records / 10; /* the store may have grown */
    bool is_early = e->stepped_ms + guess_ms + AHEAD_MS < e->timers.left_out_ms;
    bool rests = e->pass_ns && at->now_ns < e->pass_ns + dkv_ns_of_ms(REST_MS);
    if (is_early || rests || dkv_pass_begin(replica, at, &pass_kind)) {
        wake_by(replica, e, e->stepped_ms + REST_MS);
        return;
    }
    e->timers.left_out_ms = 0;
    e->is_passing = true;
    e->pass_ns = at->now_ns;
}

/* ---- deleting ---- */

static void deleted(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                    const dkv_reply *reply) {
    expirer *e = replica->expirer;
    (void)at, (void)callee;
    e->deletion_bytes -= e->deletion_bytes / e->n_deletions; /* its own size is not known here */
    e->n_deletions--;
    e->has_failed |= reply->err && reply->err != DKV_ERR_CONDITION;
}

/* Rule 7: turns the deletion of a key into that of its expired fields. Borrows `commands`. */
static int make_purge(dkv_request *asked, dkv_buf *commands) {
    dkv_slice args[] = {dkv_slice_of(PURGE), asked->key};
    int err = dkv_commands_add(commands, (dkv_args){args, 2});
    if (err) return err;
    *asked = (dkv_request){.op = DKV_OP_COMMAND,
                           .level = asked->level,
                           .local.announces = DKV_NOTIFY_HEXPIRED,
                           .peer.no_touch = true,
                           .database = asked->database,
                           .key = asked->key,
                           .commands = dkv_buf_slice(commands)};
    return DKV_OK;
}

/* Rule 4. May free the timer. */
static void delete_key(dkv_replica *replica, const dkv_moment *at, dkv_end_timer *t,
                       uint32_t len_bytes) {
    expirer *e = replica->expirer;
    dkv_request asked = {.op = DKV_OP_DELETE,
                         .level = DKV_LEVEL_QUORUM,
                         .condition = DKV_PLANTED(EXPIRE_RENEWED) ? DKV_IF_ANY : DKV_IF_ABSENT,
                         .local.announces = t->announces,
                         .database = t->database,
                         .key = {t->key, t->key_len}};
    t->is_tried = true;
    dkv_end_timers_move(&e->timers, t, e->stepped_ms + DKV_EXPIRER_TURN_MS);
    dkv_buf commands = {0};
    if (e->stepped_ms < t->purges_until_ms && make_purge(&asked, &commands)) return;
    e->n_deletions++;
    e->deletion_bytes += len_bytes;
    dkv_coordinator_begin(replica, at, (reply_to){.callee = &e->callee}, &asked);
    dkv_buf_free(&commands);
}

/* Rules 3 and 5: when this node should act, or look again. */
static uint64_t own_turn_ms(dkv_replica *replica, const dkv_moment *at, const dkv_end_timer *t) {
    const expirer *e = replica->expirer;
    dkv_peers *peers = replica->options.peers;
    uint16_t self = replica->options.placement->self;
    dkv_homes homes = dkv_homes_at(replica, t->hash.token);
    if (DKV_PLANTED(ONLY_OWNER_EXPIRES)) homes.n = 1;
    uint64_t turn_ms = t->due_ms, look_ms = e->stepped_ms + PERIOD_MS;
    if (!dkv_homes_contain(&homes, self)) return look_ms; /* the key moves */
    for (const uint16_t *m = homes.members; *m != self; m++) {
        dkv_reach reach = dkv_peers_want(peers, at, *m);
        if (reach == DKV_REACH_DOWN || dkv_peers_is_away(peers, at, *m)) continue;
        if (reach != DKV_REACH_UP) look_ms = e->stepped_ms + OPENING_MS;
        turn_ms += DKV_EXPIRER_TURN_MS;
    }
    bool is_in_line = earlier(e->replaced_ms[0], e->replaced_ms[1]) <= t->due_ms + SAME_MS;
    return turn_ms > t->due_ms && is_in_line ? look_ms : earlier(turn_ms, look_ms);
}

/* Moves or removes a timer that rings. Returns whether it has begun a deletion. */
static bool ring(dkv_replica *replica, const dkv_moment *at, expirer *e, dkv_end_timer *t) {
    dkv_store_entry entry;
    if (!is_newest(replica, t->hash, t->version, &entry) || entry.kind != DKV_KIND_VALUE) {
        dkv_end_timers_remove(&e->timers, t);
        return false;
    }
    if (!t->has_rung) t->due_ms = e->stepped_ms; /* the homes take turns for overdue keys too */
    t->has_rung = true;
    uint64_t turn_ms = own_turn_ms(replica, at, t);
    if (turn_ms > e->stepped_ms) {
        dkv_end_timers_move(&e->timers, t, turn_ms);
        return false;
    }
    delete_key(replica, at, t, entry.len_bytes);
    return true;
}

/* Half of DKV_REQUESTS_MAX stays free for clients. */
static bool has_room(const dkv_replica *replica, const expirer *e) {
    return e->n_deletions < DKV_EXPIRER_DELETIONS_MAX &&
           e->deletion_bytes < DKV_EXPIRER_BYTES_MAX &&
           replica->counts.requests < DKV_REQUESTS_MAX / 2;
}

static void ring_some(dkv_replica *replica, const dkv_moment *at, expirer *e) {
    unsigned n_begun = 0;
    for (unsigned i = 0; i < STEP_TIMERS && n_begun < STEP_DELETIONS && has_room(replica, e); i++) {
        dkv_end_timer *t = dkv_end_timers_ringing(&e->timers, e->stepped_ms);
        if (!t) break;
        n_begun += ring(replica, at, e, t);
    }
}

/* ---- steps ---- */

/* Asking for the time of the cluster opens links, so a node does that only shortly before a timer.
 * Then the deletion finds them open, and its notification finds fresh settings. */
static void read_clock(dkv_replica *replica, const dkv_moment *at, expirer *e) {
    dkv_time now = {.earliest_ms = at->wall_ms};
    if (dkv_end_timers_ringing(&e->timers, at->wall_ms + AHEAD_MS)) {
        dkv_replica_time(replica, at, at->now_ns, &now);
        dkv_settings_want(&replica->settings);
    }
    e->stepped_ns = at->now_ns;
    e->stepped_ms = now.earliest_ms;
}

static void follow_periods(dkv_replica *replica, const dkv_moment *at, expirer *e) {
    if (at->now_ns >= e->period_ends_ns) {
        e->replaced_ms[1] = e->replaced_ms[0];
        e->replaced_ms[0] = NEVER;
        e->period_ends_ns = at->now_ns + dkv_ns_of_ms(PERIOD_MS);
    }
    if (earlier(e->replaced_ms[0], e->replaced_ms[1]) != NEVER)
        wake_by(replica, e, e->stepped_ms + PERIOD_MS);
}

static void step(dkv_replica *replica, const dkv_moment *at, task *t) {
    expirer *e = (expirer *)t;
    if (replica->is_stopping) return;
    read_clock(replica, at, e);
    follow_periods(replica, at, e);
    consider_pass(replica, at, e);
    if (e->has_failed) {
        e->has_failed = false;
        wake_by(replica, e, e->stepped_ms + STUCK_MS);
        return;
    }
    ring_some(replica, at, e);
    if (e->timers.heap.len) wake_by(replica, e, dkv_end_timers_next_ms(&e->timers));
}

static void expirer_del(dkv_replica *replica, task *t) {
    dkv_end_timers_clear(&((expirer *)t)->timers);
    free(t);
    replica->expirer = NULL;
}

static const dkv_task_kind expirer_kind = {.due = step, .del = expirer_del};

/* NULL if there is no memory. */
static expirer *expirer_new(dkv_replica *replica) {
    expirer *e = malloc(sizeof *e);
    if (!e) return NULL;
    *e = (expirer){
        .task.kind = &expirer_kind, .callee.reply = deleted, .replaced_ms = {NEVER, NEVER}};
    if (!dkv_replica_task_set_timer(replica, &e->task, INT64_MAX)) return e;
    free(e);
    return NULL;
}

void dkv_expirer_follow_settings(dkv_replica *replica, const dkv_moment *at) {
    dkv_classes classes = dkv_classes_on(replica->settings.values.classes) &
                          (DKV_CLASS_EXPIRED | DKV_CLASSES_OF_FIELDS);
    bool purges = classes & DKV_CLASS_HASH && !DKV_PLANTED(NO_FIELD_TIMERS) &&
                  replica->options.features->level >= dkv_command_find(dkv_slice_of(PURGE))->level;
    if (classes && !replica->expirer) replica->expirer = expirer_new(replica);
    expirer *e = replica->expirer;
    if (classes && !e) dkv_settings_want(&replica->settings);
    if (!e || (classes == e->classes && purges == e->purges)) return;
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    e->classes = classes;
    e->purges = purges;
    dkv_end_timers_clear(&e->timers);
    e->timers.max_bytes =
        stats.index_limit_bytes ? stats.index_limit_bytes / DKV_EXPIRER_INDEX_PART : UINT64_MAX;
    bool has_ends = purges || (classes && dkv_store_expires_after(replica->options.store, 0));
    if (has_ends && !DKV_PLANTED(FORGET_TIMERS)) dkv_end_timers_leave_out(&e->timers, AT_ONCE);
    dkv_replica_task_wake(replica, &e->task, at->now_ns);
}
