#include "node/settings.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/cleanup/expirer.h"
#include "coordinator/coordinator.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/request/relay.h"
#include "replica/kept.h"
#include "value/functions.h"
#include "value/items.h"
#include "value/request.h"

#define READ_TIMEOUT_MS 3000u
#define STAMP_TIMEOUT_MS 500u
#define TRIES_MAX 10u          /* of a read for which nobody asks again */
#define LONG_PAUSE_MS 30000u   /* rule 1: the pause is one to two times this */
#define BACKUP_PAUSE_MS 30000u /* rule 6 */
#define NUDGE_KEY "nudge"
#define NUDGE_MS 50u /* between two looks at the members whose links are not open yet */

/* ---- reading ---- */

typedef struct dkv_settings_reader {
    dkv_callee callee;
    enum { RESTS, READS, HAS_READ } phase; /* a callee must begin no request, so a tick ends it */
    int64_t begun_ns, next_ns;
    int64_t pauses_until_ns; /* rule 1; 0: no pause has begun */
    dkv_cluster_settings found;
    unsigned n_failures; /* in a row */
    unsigned n_changes;  /* of settings, in flight */
} reader;

/* A read has ended, and replica->settings says how. The modules may begin requests. */
static void tell_modules(dkv_replica *replica, const dkv_moment *at) {
    dkv_evict_settings_read(replica, at);
    dkv_expirer_follow_settings(replica, at);
}

static void got_settings(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                         const dkv_reply *reply) {
    (void)replica, (void)at;
    reader *r = DKV_OWNER(callee, reader, callee);
    bool is_hash = !reply->err && reply->type == DKV_TYPE_HASH &&
                   dkv_items_are_readable(DKV_TYPE_HASH, reply->value);
    dkv_items items = dkv_items_of(DKV_TYPE_HASH, is_hash ? reply->value : (dkv_slice){0});
    r->phase = HAS_READ;
    r->n_failures = is_hash || reply->err == DKV_ERR_NOT_FOUND ? 0 : r->n_failures + 1;
    r->found = (dkv_cluster_settings){0};
    for (size_t i = 0; i < items.n; i++) {
        dkv_item item = dkv_items_at(&items, i);
        dkv_settings_set(&r->found, item.name, item.value); /* later releases may add fields */
    }
}

static void begin_read(dkv_replica *replica, const dkv_moment *at, reader *r) {
    dkv_request asked = {.op = DKV_OP_GET,
                         .level = DKV_LEVEL_QUORUM,
                         .timeout_ms = READ_TIMEOUT_MS,
                         .any_type = true,
                         .database = DKV_DATABASE_RESERVED,
                         .key = dkv_slice_of(DKV_SETTINGS_KEY)};
    replica->settings.is_wanted = replica->settings.is_urgent = false;
    replica->settings.has_stored = false;
    r->pauses_until_ns = 0;
    replica->settings.n_begun++;
    r->phase = READS;
    r->begun_ns = at->now_ns;
    r->next_ns = at->now_ns + dkv_ns_of_ms(DKV_FRESH_MS / 2);
    dkv_coordinator_begin(replica, at, (reply_to){.callee = &r->callee}, &asked);
}

static void end_read(dkv_replica *replica, const dkv_moment *at, reader *r) {
    dkv_settings_copy *copy = &replica->settings;
    r->phase = RESTS;
    copy->n_ended++;
    copy->has_failed = r->n_failures;
    if (!copy->has_failed) {
        copy->values = r->found;
        copy->is_first = !copy->is_known;
        copy->is_known = true;
        copy->begun_ns = r->begun_ns;
    } else if (r->n_failures < TRIES_MAX) {
        dkv_settings_want(copy);
    }
    tell_modules(replica, at);
}

int dkv_settings_new(dkv_replica *replica) {
    replica->settings_reader = malloc(sizeof(reader));
    if (!replica->settings_reader) return DKV_ERR_NO_MEMORY;
    *replica->settings_reader = (reader){.callee.reply = got_settings};
    for (uint8_t i = 0; i <= DKV_DATABASE_RESERVED; i++) {
        if (dkv_store_values(replica->options.store, i)) dkv_settings_want(&replica->settings);
    }
    return DKV_OK;
}

/* Rule 1. A tick follows each stored record, so this needs no timer. */
static void ignore_stored(dkv_replica *replica, const dkv_moment *at, reader *r) {
    const dkv_cluster_map *map = replica->options.placement->map;
    if (map->n_members <= DKV_SMALL_CLUSTER_MAX) return;
    if (!replica->settings.is_known && map->move != DKV_MOVE_NONE) return; /* it may be joining */
    if (!r->pauses_until_ns) {
        uint64_t ms = LONG_PAUSE_MS + dkv_rand_below(&replica->rand, LONG_PAUSE_MS);
        r->pauses_until_ns = at->now_ns + dkv_ns_of_ms(ms);
    }
    replica->settings.has_stored = at->now_ns >= r->pauses_until_ns;
}

int64_t dkv_settings_next_timer(const dkv_replica *replica) {
    const reader *r = replica->settings_reader;
    if (r->phase == HAS_READ) return 0;
    bool is_asked = replica->settings.is_wanted || replica->settings.has_stored;
    if (!is_asked && !replica->settings.values.backup_due_ms) return INT64_MAX;
    if (r->phase == READS || replica->is_stopping || !replica->ready ||
        !dkv_has(replica->options.features->level, DKV_FEATURE_SETTINGS))
        return INT64_MAX;
    if (!is_asked) return r->begun_ns + dkv_ns_of_ms(BACKUP_PAUSE_MS);
    return replica->settings.is_urgent && !r->n_failures ? 0 : r->next_ns;
}

void dkv_settings_tick(dkv_replica *replica, const dkv_moment *at) {
    reader *r = replica->settings_reader;
    if (r->phase == HAS_READ) end_read(replica, at, r);
    if (replica->settings.has_stored) ignore_stored(replica, at, r);
    if (at->now_ns >= dkv_settings_next_timer(replica)) begin_read(replica, at, r);
}

void dkv_settings_peer_changed(dkv_replica *replica, uint16_t peer) {
    if (replica->settings.has_failed &&
        dkv_peers_reach(replica->options.peers, peer) == DKV_REACH_UP)
        dkv_settings_want(&replica->settings);
}

void dkv_settings_note_fetch(dkv_replica *replica, const dkv_message *message) {
    if (message->fetch.database == DKV_DATABASE_RESERVED &&
        dkv_slice_eq(message->fetch.key, dkv_slice_of(NUDGE_KEY)))
        dkv_settings_want(&replica->settings);
}

bool dkv_settings_is_reading(const dkv_replica *replica) {
    return replica->settings_reader->phase == READS;
}

/* ---- changing ---- */

typedef struct change {
    task task; /* first. It has only a timer */
    dkv_callee callee;
    reply_to to;
    bool nudges;
    bool is_report; /* of a backup: rule 6 */
    bool is_answered;
    dkv_map nudged; /* by the number of the member */
    int64_t confirms_ns, deadline_ns;
    dkv_buf answers;
    dkv_buf confirmation; /* the command that removes the stamp of a library, or empty */
} change;

static void change_del(dkv_replica *replica, task *t) {
    change *c = (change *)t;
    replica->settings_reader->n_changes -= c->nudges;
    replica->counts.requests--;
    dkv_replica_task_remove(replica, t);
    dkv_map_free(&c->nudged);
    dkv_buf_free(&c->answers);
    dkv_buf_free(&c->confirmation);
    free(c);
}

/* Rule 5. */
static void nudge(dkv_replica *replica, const dkv_moment *at, change *c) {
    const dkv_placement *placement = replica->options.placement;
    dkv_peers *peers = replica->options.peers;
    dkv_message message = {
        .kind = DKV_MSG_FETCH,
        .id = ++replica->last_id,
        .fetch = {.database = DKV_DATABASE_RESERVED, .key = dkv_slice_of(NUDGE_KEY)}};
    DKV_EACH_MEMBER(m, placement->map) {
        if (dkv_map_get(&c->nudged, m)) continue;
        if (m == placement->self) {
            dkv_settings_want(&replica->settings);
        } else if (dkv_peers_want(peers, at, m) != DKV_REACH_UP ||
                   !dkv_peers_send(peers, at, m, &message)) {
            continue;
        }
        dkv_map_set(&c->nudged, m, c); /* without memory, it is nudged again */
    }
}

static void answer_once(dkv_replica *replica, const dkv_moment *at, change *c,
                        const dkv_reply *reply) {
    if (!c->is_answered) dkv_replica_reply(replica, at, c->to, DKV_OP_COMMAND, reply);
    c->is_answered = true;
}

static void answer_applied(dkv_replica *replica, const dkv_moment *at, change *c) {
    dkv_reply reply = {
        .outcome = DKV_OUTCOME_APPLIED, .has_answers = true, .answers = dkv_buf_slice(&c->answers)};
    answer_once(replica, at, c, &reply);
}

/* A stamp that stays only makes the next load wait, so errors don't matter. */
static void stamp_removed(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                          const dkv_reply *reply) {
    (void)reply;
    change *c = DKV_OWNER(callee, change, callee);
    c->confirmation.len = 0;
    dkv_replica_task_wake(replica, &c->task, at->now_ns);
}

static void remove_stamp(dkv_replica *replica, const dkv_moment *at, change *c) {
    if (c->deadline_ns - at->now_ns < dkv_ns_of_ms(STAMP_TIMEOUT_MS))
        answer_applied(replica, at, c);
    dkv_request asked = {.op = DKV_OP_COMMAND,
                         .level = DKV_LEVEL_QUORUM,
                         .timeout_ms = STAMP_TIMEOUT_MS,
                         .peer.paid = DKV_PAID_ANY,
                         .database = DKV_DATABASE_RESERVED,
                         .key = dkv_slice_of(DKV_LIBRARIES_KEY),
                         .commands = dkv_buf_slice(&c->confirmation)};
    c->callee = (dkv_callee){.reply = stamp_removed};
    replica->hooks.try_again(replica, at, (reply_to){.callee = &c->callee, .begun_ns = at->now_ns},
                             &asked);
}

static void change_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    change *c = (change *)t;
    if (c->nudges) nudge(replica, at, c);
    if (at->now_ns < c->confirms_ns) {
        dkv_reply late = {.err = DKV_ERR_DEADLINE,
                          .outcome = DKV_OUTCOME_UNKNOWN,
                          .detail = dkv_slice_of("the change is stored, but the deadline passed "
                                                 "before every node had to know of it")};
        if (at->now_ns >= c->deadline_ns) answer_once(replica, at, c, &late);
        dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(NUDGE_MS));
        return;
    }
    if (c->confirmation.len) {
        remove_stamp(replica, at, c);
    } else {
        answer_applied(replica, at, c);
        change_del(replica, t);
    }
}

static const dkv_task_kind change_kind = {.due = change_due, .del = change_del};

/* A load may answer with a name and a stamp. Its client gets only the name. NO_MEMORY. */
static int keep_answer(change *c, dkv_slice answers, bool *is_confirmed) {
    dkv_slice left = answers;
    if (dkv_answers_next(&left).n != 2) return dkv_buf_append(&c->answers, answers);
    dkv_slice name = dkv_answers_next(&left).bytes, stamp = dkv_answers_next(&left).bytes;
    dkv_slice words[] = {dkv_slice_of(DKV_FUNCTION_COMMAND), dkv_slice_of(DKV_LIBRARIES_KEY),
                         dkv_slice_of("confirm"), stamp};
    *is_confirmed = !stamp.len;
    int err = dkv_answers_put_first(&c->answers, DKV_ANSWER_BYTES, name);
    return err || *is_confirmed ? err : dkv_commands_add(&c->confirmation, (dkv_args){words, 4});
}

/* Rule 4. */
static void changed(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                    const dkv_reply *reply) {
    static const dkv_reply lost = {.err = DKV_ERR_NO_MEMORY, .outcome = DKV_OUTCOME_UNKNOWN};
    change *c = DKV_OWNER(callee, change, callee);
    bool has_failed =
        reply->err || !reply->answers.len || reply->answers.data[0] == DKV_ANSWER_ERROR;
    bool is_confirmed = false;
    if (has_failed || keep_answer(c, reply->answers, &is_confirmed)) {
        dkv_replica_reply(replica, at, c->to, DKV_OP_COMMAND, has_failed ? reply : &lost);
        change_del(replica, &c->task);
        return;
    }
    if (c->is_report) answer_once(replica, at, c, reply);
    if (!is_confirmed && !DKV_PLANTED(CONFIRM_EARLY))
        c->confirms_ns = at->now_ns + dkv_ns_of_ms(DKV_CONFIRM_MS);
    dkv_replica_task_wake(replica, &c->task, at->now_ns);
}

/* NULL if there is no room. */
static change *change_new(dkv_replica *replica, reply_to to, bool nudges) {
    if (nudges && replica->settings_reader->n_changes == DKV_CHANGES_MAX) return NULL;
    change *c = malloc(sizeof *c);
    if (!c) return NULL;
    *c = (change){.task.kind = &change_kind,
                  .callee = {changed, .stands_for_client = true},
                  .to = to,
                  .nudges = nudges};
    replica->settings_reader->n_changes += nudges;
    replica->counts.requests++;
    if (!dkv_replica_task_set_timer(replica, &c->task, INT64_MAX)) return c;
    change_del(replica, &c->task);
    return NULL;
}

static const char *why_no_command_of_settings(dkv_args args, dkv_cluster_settings *named) {
    const char *why = NULL;
    if (dkv_slice_is_word(args.at[0], "hgetall")) return NULL;
    if (dkv_slice_is_word(args.at[0], "hdel") && args.n == 3 &&
        dkv_settings_names_backup(args.at[2]))
        return NULL;
    if (!dkv_slice_is_word(args.at[0], "hmset")) return DKV_NO_SUCH_DATABASE;
    for (size_t i = 2; !why && i + 1 < args.n; i += 2)
        why = dkv_settings_set(named, args.at[i], args.at[i + 1]);
    return why;
}

/* *named gets the settings that the request changes. */
static const char *why_refused(const dkv_request *asked, dkv_cluster_settings *named) {
    dkv_slice list = asked->commands;
    dkv_buf room = {0};
    dkv_args args;
    const char *why = DKV_NO_SUCH_DATABASE;
    if (!dkv_op_has_commands(asked->op) || asked->peer.is_step || dkv_commands_check(list) != 1)
        return why;
    if (dkv_commands_next(&list, &room, &args)) {
        why = "the node is out of memory";
    } else if (dkv_is_settings_key(asked->database, asked->key)) {
        why = why_no_command_of_settings(args, named);
    } else if (dkv_slice_is_word(args.at[0], "get") || dkv_slice_is_word(args.at[0], "strlen") ||
               dkv_slice_is_word(args.at[0], DKV_FUNCTION_COMMAND)) {
        why = NULL;
    }
    dkv_buf_free(&room);
    return why;
}

bool dkv_settings_admit(dkv_replica *replica, const dkv_moment *at, reply_to *to,
                        dkv_request *asked) {
    dkv_cluster_settings named = {0};
    const char *why = DKV_PLANTED(CLIENT_WRITES_SETTINGS) ? NULL : why_refused(asked, &named);
    if (why) {
        dkv_replica_refuse(replica, at, *to, asked->op, DKV_ERR_INVALID, why);
        return false;
    }
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        if (named.policies[i]) asked->local.feature_level = DKV_FEATURE_LRU;
    }
    asked->level = DKV_LEVEL_QUORUM;
    asked->peer.weight = DKV_WEIGHT_FIXED;
    asked->local.trusts_one = asked->awaits_all = false;
    if (dkv_commands_op(asked->commands) != DKV_OP_COMMAND) return true;
    asked->peer.paid = DKV_PAID_ANY;
    change *c = change_new(replica, *to, dkv_is_settings_key(asked->database, asked->key));
    if (c) {
        c->is_report = dkv_settings_is_backup_report(asked->commands);
        c->deadline_ns = asked->local.waits_long ? INT64_MAX : dkv_kept_deadline_ns(at, asked);
        to->callee = &c->callee;
        return true;
    }
    dkv_reply busy = {.err = DKV_ERR_BUSY,
                      .outcome = asked->is_repeated ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NOT_APPLIED,
                      .detail = dkv_slice_of("too many changes of settings are in "
                                             "flight in this node: try again later")};
    dkv_replica_reply(replica, at, *to, asked->op, &busy);
    return false;
}
