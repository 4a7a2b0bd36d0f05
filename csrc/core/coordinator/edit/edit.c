#include "coordinator/edit/edit.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "coordinator/edit/ended.h"
#include "coordinator/edit/internal.h"
#include "coordinator/request/internal.h"
#include "heal/horizon.h"
#include "replica/given_time.h"
#include "value/request.h"

/* A request with `may_stop` stops after so much, or when the edit has had its turn. */
#define STOP_ANSWERS_BYTES (256u << 10)
_Static_assert(STOP_ANSWERS_BYTES + DKV_VALUE_MAX < DKV_RECEIPT_VALUE_MAX, "a batch has a receipt");

dkv_edit dkv_edit_begin(const dkv_record *record, bool has_expired) {
    dkv_edit edit = {.before = *record,
                     .last_write = record->version,
                     .has_expired = has_expired && record->kind == DKV_KIND_VALUE};
    if (has_expired && record->type && DKV_PLANTED(REVIVE_ITEMS)) {
        edit.value = (dkv_value){.is_present = true, .type = record->type, .bytes = record->value};
    }
    if (record->kind != DKV_KIND_VALUE || has_expired) return edit;
    edit.value = (dkv_value){.is_present = true, .type = record->type, .bytes = record->value};
    edit.end = record->expires_ms;
    return edit;
}

void dkv_edit_free(dkv_edit *edit) {
    dkv_value_free(&edit->value);
}

dkv_record dkv_edit_record(const dkv_edit *edit) {
    dkv_record record = edit->before;
    if (!edit->changes && DKV_PLANTED(RENEW_WITHOUT_TYPE)) record.type = 0;
    if (!edit->changes) return record;
    bool is_present = edit->value.is_present;
    record.kind = is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    record.value = is_present ? edit->value.bytes : (dkv_slice){0};
    record.type = is_present ? (uint8_t)edit->value.type : 0;
    record.expires_ms = is_present ? edit->end : 0;
    return record;
}

int dkv_edit_new_pages(const dkv_edit *edit, dkv_buf *list) {
    if (!edit->workspace || !edit->changes || !edit->value.is_present) return DKV_OK;
    return dkv_workspace_list_new(edit->workspace, edit->value.type, edit->value.bytes, list);
}

const char *dkv_edit_why_wrong(dkv_type type) {
    if (type == DKV_TYPE_LONG_STRING) return DKV_LONG_TEXT;
    type = dkv_type_plain(type);
    bool is_known = type != DKV_TYPE_STRING && (unsigned)type <= DKV_TYPE_LAST;
    return is_known ? dkv_types[type].no_string : dkv_err_sentence(DKV_ERR_WRONGTYPE);
}

/* ---- watches ---- */

dkv_watch dkv_watch_of(const dkv_replica *replica, dkv_version version, bool is_present) {
    dkv_hlc closed = replica->options.trust->closed;
    return (dkv_watch){version, closed ? closed : 1, is_present};
}

/* An absent key may have been set and deleted, and its tombstone forgotten. But later writes have
 * versions after the time that was closed at the watch (heal/horizon.h). So there was none if
 * neither the last write nor the horizon is later. */
bool dkv_edit_is_unchanged(const dkv_edit *edit, const dkv_watch *watch, dkv_hlc horizon) {
    dkv_version written = edit->last_write;
    if (dkv_edit_written(edit) || edit->may_have_ended) return false;
    if (edit->value.is_present != watch->was_present) return false;
    if (!dkv_version_is_none(written) && dkv_version_cmp(written, watch->version) <= 0 &&
        dkv_version_cmp(watch->version, edit->before.version) <= 0)
        return watch->was_present || !DKV_PLANTED(WATCH_NO_TOMBSTONE);
    if (watch->was_present) return false;
    return (written.hlc <= watch->since && horizon <= watch->since) ||
           DKV_PLANTED(WATCH_ONLY_VALUES);
}

static bool is_unchanged(const dkv_replica *replica, const dkv_edit *edit, const dkv_watch *watch) {
    uint64_t token = dkv_record_hash(&edit->before).token;
    return dkv_edit_is_unchanged(edit, watch, dkv_horizon_at(replica, token));
}

/* ---- commands ---- */

/* What a request does after a command has met a limit (value/request.h). */
typedef enum sequel { GOES_ON, STOPS_BEFORE, FAILS } sequel;

static sequel after_limit(const dkv_request *asked, const dkv_answers *answers, bool is_first,
                          bool is_last) {
    if (answers->is_too_large) return asked->may_stop && !is_first ? STOPS_BEFORE : FAILS;
    if (asked->op != DKV_OP_COMMAND || DKV_PLANTED(COMMIT_PAST_LIMIT)) return GOES_ON;
    if (is_last && (is_first || asked->may_stop)) return GOES_ON;
    return asked->may_stop && !is_first ? STOPS_BEFORE : FAILS;
}

static int end_too_large(const char **why, uint8_t *reason) {
    *why = DKV_TOO_LARGE;
    *reason = DKV_REASON_TOO_LARGE;
    return DKV_ERR_INVALID;
}

static int run_list(const dkv_context *context, const dkv_request *asked, uint64_t earlier_work,
                    dkv_value *value, dkv_answers *answers, const char **why, uint8_t *reason) {
    dkv_slice list = asked->commands;
    dkv_buf room = {0};
    dkv_args args;
    const dkv_limits *limits = dkv_limits_of(context);
    bool stops = false;
    while (list.len && !stops && value->work <= limits->request_work &&
           answers->encoded.len <= limits->answers_bytes) {
        answers->lacks_memory |= dkv_commands_next(&list, &room, &args) != DKV_OK;
        if (answers->lacks_memory) break;
        size_t before = answers->encoded.len;
        dkv_value_run(context, args, value, answers);
        if (context->lack->kind) {
            answers->encoded.len = before;
            break;
        }
        sequel next =
            answers->is_at_limit ? after_limit(asked, answers, !before, !list.len) : GOES_ON;
        if (answers->is_at_limit && next != FAILS) dkv_pass_limit(answers, before);
        if (next == STOPS_BEFORE) answers->encoded.len = before;
        stops = next != GOES_ON;
        if (stops) break;
        stops = asked->may_stop && (earlier_work + value->work > DKV_EDIT_TURN_WORK ||
                                    answers->encoded.len > STOP_ANSWERS_BYTES);
    }
    dkv_buf_free(&room);
    if (answers->lacks_memory) {
        *why = "the node is out of memory; nothing was changed";
        return DKV_ERR_NO_MEMORY;
    }
    bool is_long = answers->encoded.len > limits->answers_bytes;
    bool lacks_receipt = value->has_changed && answers->encoded.len > DKV_RECEIPT_VALUE_MAX &&
                         !DKV_PLANTED(OUTGROW_RECEIPT);
    if (answers->is_too_large || (asked->peer.weight && (is_long || lacks_receipt)))
        return end_too_large(why, reason);
    if (answers->is_at_limit) {
        return dkv_stop_at_limit(context->stop, dkv_buf_slice(&answers->encoded), why);
    }
    if (is_long) {
        *why = "the answers would have more than 2 MiB; nothing was changed; ask for less at once";
        return DKV_ERR_INVALID;
    }
    if (context->lack->kind) {
        if (asked->may_stop && answers->encoded.len) return DKV_OK;
        *why = DKV_NEEDS_TRANSACTION;
        *reason = DKV_REASON_NEEDS_TRANSACTION;
        return DKV_ERR_INVALID;
    }
    if (!list.len || stops) return DKV_OK;
    if (asked->peer.weight) return end_too_large(why, reason);
    *why = DKV_TOO_MUCH_WORK;
    *reason = DKV_REASON_TOO_MUCH_WORK;
    return DKV_ERR_INVALID;
}

/* The end as commands see it: a time to live never grows (see dkv_replica_tell_end). */
static uint64_t told_end_ms(uint64_t end, dkv_time now) {
    uint64_t most_ms = dkv_end_ttl_ms(end) ? now.earliest_ms + dkv_end_ttl_ms(end) : UINT64_MAX;
    return dkv_end_ms(end) < most_ms ? dkv_end_ms(end) : most_ms;
}

dkv_value dkv_edit_copy(const dkv_edit *edit, dkv_time now) {
    if (!edit->value.is_present) return (dkv_value){0};
    return (dkv_value){.is_present = true,
                       .type = edit->value.type,
                       .bytes = edit->value.bytes,
                       .expires_ms = told_end_ms(edit->end, now),
                       .checked = edit->value.checked};
}

void dkv_edit_adopt(dkv_edit *edit, dkv_value *made, dkv_time now) {
    if (dkv_buf_holds(&edit->value.own, made->bytes)) {
        dkv_buf_free(&made->own);
        made->own = edit->value.own;
    } else {
        dkv_buf_free(&edit->value.own);
    }
    edit->value = *made;
    edit->changes++;
    if (!made->is_present || !made->expires_ms) {
        edit->end = 0;
    } else if (made->has_new_end) {
        edit->end = made->ttl_ms ? dkv_replica_end_after(now, made->ttl_ms) : made->expires_ms;
    }
}

static uint64_t count_scripts(dkv_slice list) {
    uint64_t n = 0;
    while (list.len) {
        const dkv_command *row = dkv_command_find(dkv_commands_skip(&list));
        n += row && row->is_script;
    }
    return n;
}

uint64_t dkv_edit_reserve_times(dkv_replica *replica, const dkv_moment *at, dkv_time now,
                                dkv_slice commands) {
    uint64_t first_us = dkv_given_time_next_us(replica, at->now_ns, now.earliest_ms);
    dkv_given_time_take(replica, first_us, count_scripts(commands));
    return first_us;
}

/* The first run takes its random numbers and times from the node. It also takes the times of
 * scripts that only a later run may reach. */
static int run_request(dkv_replica *replica, dkv_edit *edit, const dkv_request *asked,
                       dkv_rerun *rerun, dkv_value *value, dkv_answers *made,
                       dkv_notifications *noted, const char **why, uint8_t *reason) {
    dkv_lack lack;
    lack.kind = DKV_LACKS_NOTHING;
    dkv_pages *pages = &edit->workspace->pages;
    dkv_rand rand = rerun->rand;
    uint64_t time_us = rerun->time_us;
    dkv_context context = {.key = edit->before.key,
                           .now_ms = rerun->now.earliest_ms,
                           .time_us = &time_us,
                           .field_clock = &rerun->field_clock,
                           .rand = rerun->has_run ? &rand : &replica->commands_rand,
                           .run_script = replica->options.run_script,
                           .database = edit->before.database,
                           .feature_level = replica->options.features->level,
                           .lack = &lack,
                           .pages = asked->database == DKV_DATABASE_RESERVED ? NULL : pages,
                           .stop = &rerun->stop,
                           .writes = &rerun->writes,
                           .notifications = noted->wanted ? noted : NULL,
                           .weight = dkv_replica_weight(replica, asked)};
    rerun->writes = (dkv_writes){0};
    rerun->field_clock = dkv_field_clock_at(rerun->now, rerun->field_clock.read_ms);
    size_t lacks = pages->lacks;
    dkv_pages_begin_request(pages);
    int err = run_list(&context, asked, edit->work, value, made, why, reason);
    dkv_writes_end(&rerun->writes, dkv_buf_slice(&made->encoded));
    if (rerun->field_clock.passed_ms > edit->field_passed_ms)
        edit->field_passed_ms = rerun->field_clock.passed_ms;
    if (pages->lacks != lacks) rerun->lost_work += value->work;
    if (!rerun->has_run && (pages->lacks || edit->work + value->work > DKV_EDIT_TURN_WORK)) {
        time_us = rerun->time_us + count_scripts(asked->commands);
    }
    if (!rerun->has_run) dkv_given_time_take(replica, rerun->time_us, time_us - rerun->time_us);
    rerun->has_run = true;
    return err;
}

int dkv_edit_commands(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                      const dkv_request *asked, dkv_time now, dkv_rerun *rerun, dkv_buf *answers,
                      const char **why, uint8_t *reason) {
    *reason = DKV_REASON_NONE;
    rerun->stop.is_current = false;
    if (asked->watch.since && !is_unchanged(replica, edit, &asked->watch)) {
        *why = "the key has changed since it was watched; nothing was changed";
        return DKV_ERR_CONDITION;
    }
    if (rerun->lost_work > DKV_LOST_WORK_MAX) {
        if (asked->peer.weight) return end_too_large(why, reason);
        *why = DKV_TOO_MUCH_WORK;
        *reason = DKV_REASON_TOO_MUCH_WORK;
        return DKV_ERR_INVALID;
    }
    if (!dkv_workspace_fits(replica, edit->workspace)) {
        *why = TOO_MANY_VALUES;
        return DKV_ERR_BUSY;
    }
    if (!rerun->has_run || !edit->workspace->reruns || DKV_PLANTED(DRAW_AGAIN) ||
        dkv_version_cmp(rerun->version, edit->before.version)) {
        rerun->has_run = false;
        rerun->version = edit->before.version;
        rerun->rand = replica->commands_rand;
        rerun->now = now;
        rerun->time_us = dkv_given_time_next_us(replica, at->now_ns, now.earliest_ms);
    }
    now = rerun->now;
    dkv_value value = dkv_edit_copy(edit, now);
    dkv_answers made = {0};
    dkv_notifications noted = {.wanted = asked->peer.notifies};
    if (dkv_edit_hides_expired(edit)) dkv_ended_notify(&noted, &edit->before);
    size_t expired_len = noted.list.len;
    int err = run_request(replica, edit, asked, rerun, &value, &made, &noted, why, reason);
    if (expired_len && !value.has_changed) noted.list.len = 0;
    edit->work += value.work;
    if (!value.has_changed) edit->value.checked = value.checked;
    bool guesses_end = now.is_guess && value.has_new_end && value.expires_ms;
    if (!err && (guesses_end || dkv_replica_has_guessed(now, &rerun->field_clock))) {
        err = DKV_ERR_UNAVAILABLE;
        *why = TIME_IS_UNKNOWN "; nothing was written";
    }
    if (!err && value.has_changed &&
        dkv_writes_use(rerun->writes, asked->peer.paid) < rerun->first_use)
        err = DKV_ERR_NO_SPACE;
    if (!err && dkv_replica_keep(replica, answers, dkv_buf_slice(&made.encoded))) {
        err = DKV_ERR_BUSY;
        *why = TOO_MANY_VALUES;
    }
    if (!err && noted.wanted) dkv_notifier_attach(replica, &noted, answers, true);
    dkv_buf_free(&noted.list);
    dkv_buf_free(&made.encoded);
    if (!err && value.has_changed) {
        dkv_edit_adopt(edit, &value, now);
    } else {
        dkv_value_free(&value);
    }
    return err;
}

/* This comes before any retry: the run itself may have stalled the node, and would do so again. */
bool dkv_edit_blame_limit(const dkv_reply *reply, const char *limit, uint8_t reason,
                          dkv_reply *out) {
    bool is_late = reply->err == DKV_ERR_DEADLINE || reply->err == DKV_ERR_UNAVAILABLE;
    if (!limit || !is_late || reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    *out = (dkv_reply){.err = DKV_ERR_INVALID,
                       .outcome = DKV_OUTCOME_NOT_APPLIED,
                       .is_decided = reply->is_decided,
                       .reason = reason,
                       .detail = dkv_slice_of(limit)};
    return true;
}

/* If a script has an earlier use than the replicas were checked for, its update begins again. */
static void run_commands(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                         write_request *w) {
    dkv_update *u = w->update;
    dkv_time now;
    dkv_replica_time(replica, at, at->now_ns, &now);
    dkv_replica_drop(replica, &u->value);
    bool is_judged = dkv_write_meets_full_store(replica, w) && !DKV_PLANTED(PRODUCER_IN_RESERVE);
    u->rerun.first_use =
        is_judged && u->needs_space ? (uint8_t)dkv_replica_granted_use(replica, u->use) : 0;
    u->err = dkv_edit_commands(replica, at, edit, &w->asked, now, &u->rerun, &u->value, &u->why,
                               &u->reason);
    if (u->err != DKV_ERR_NO_SPACE) return;
    u->err = DKV_OK;
    u->use = (uint8_t)dkv_writes_use(u->rerun.writes, w->asked.peer.paid);
    u->is_blocked = true;
    u->blocker = (dkv_version){0};
}

/* ---- the conditional writes of gRPC ---- */

static void fail(dkv_update *u, int err, const char *why) {
    u->err = err;
    u->why = why;
}

/* Runs a command with one argument after the key, whose answer is a number. `why`: if it fails. */
static void compute(dkv_edit *edit, dkv_update *u, const char *name, dkv_slice argument,
                    const char *why) {
    dkv_slice args[] = {dkv_slice_of(name), edit->before.key, argument};
    dkv_answers answers = {0};
    dkv_value_run(&(dkv_context){.key = edit->before.key}, (dkv_args){args, 3}, &edit->value,
                  &answers);
    dkv_slice list = dkv_buf_slice(&answers.encoded);
    dkv_answer answer = list.len ? dkv_answers_next(&list) : (dkv_answer){0};
    if (answer.kind == DKV_ANSWER_INTEGER) {
        u->number = answer.number;
        edit->changes++;
    } else if (!answers.lacks_memory) {
        fail(u, DKV_ERR_INVALID, why);
    } else {
        fail(u, DKV_ERR_BUSY, TOO_MANY_VALUES);
    }
    dkv_buf_free(&answers.encoded);
}

static void increment(dkv_edit *edit, const write_request *w) {
    char by[24];
    int64_t number;
    bool is_number = !edit->value.is_present || dkv_slice_is_number(edit->value.bytes, &number);
    snprintf(by, sizeof by, "%" PRId64, w->asked.by);
    compute(edit, w->update, "incrby", dkv_slice_of(by),
            is_number ? "the sum is outside the range of 64 bits; nothing was written"
                      : "the value is not a whole number of 64 bits; nothing was written");
}

static uint64_t own_end(const dkv_edit *edit) {
    return dkv_own_end(edit->value.type, edit->value.bytes, edit->end);
}

static void put(dkv_edit *edit, const write_request *w) {
    dkv_update *u = w->update;
    dkv_value *value = &edit->value;
    bool keeps_end = w->asked.keeps_end || (DKV_PLANTED(KEEP_FORMER_END) && w->asked.keeps_value);
    uint64_t end = keeps_end ? own_end(edit) : w->asked.expires_ms;
    if (w->asked.appends) {
        compute(edit, u, "append", w->asked.value,
                "the value would have more than 1,048,576 bytes; nothing was written");
        if (u->err) return;
    } else {
        if (!w->asked.keeps_value) {
            *value = (dkv_value){.is_present = true, .bytes = w->asked.value, .own = value->own};
        }
        if (dkv_value_set_own_end(value, end)) {
            fail(u, DKV_ERR_BUSY, TOO_MANY_VALUES);
            return;
        }
        end = value->expires_ms;
        edit->changes++;
    }
    edit->end = end;
}

static bool holds(const write_request *w, const dkv_edit *edit) {
    const dkv_update *u = w->update;
    bool is_present = edit->value.is_present;
    dkv_version version = edit->changes ? (dkv_version){0} : edit->before.version;
    switch (w->asked.condition) {
    case DKV_IF_ABSENT: return !is_present;
    case DKV_IF_PRESENT:
        return is_present && (!u->if_end_ms || u->if_end_ms == dkv_end_ms(edit->end));
    case DKV_IF_VERSION:
        if (DKV_PLANTED(REFUSE_VERSION) && !dkv_version_is_ballot(version)) return false;
        return is_present && dkv_version_cmp(version, w->asked.if_version) == 0;
    default: return true;
    }
}

static bool needs_string(const write_request *w) {
    const dkv_request *asked = &w->asked;
    if (w->r.op == DKV_OP_GET) return !asked->any_type;
    return w->r.op == DKV_OP_INCREMENT || asked->appends || asked->wants_previous;
}

static void run_fields(dkv_replica *replica, dkv_edit *edit, write_request *w) {
    dkv_update *u = w->update;
    dkv_slice previous = u->was_present ? edit->value.bytes : (dkv_slice){0};
    if (DKV_PLANTED(RETURN_NEW_VALUE) && w->asked.value.len && previous.len)
        previous = w->asked.value;
    bool wants_value = w->asked.wants_previous || w->r.op == DKV_OP_GET;
    if (u->type && needs_string(w)) {
        dkv_replica_drop(replica, &u->value);
        fail(u, DKV_ERR_WRONGTYPE, dkv_edit_why_wrong(u->type));
    } else if (wants_value && dkv_replica_keep(replica, &u->value, previous)) {
        fail(u, DKV_ERR_BUSY, TOO_MANY_VALUES);
    } else if (!holds(w, edit)) {
        fail(u, DKV_ERR_CONDITION,
             !u->was_present ? "the key does not exist; nothing was changed"
             : w->asked.condition == DKV_IF_ABSENT
                 ? "the key exists already; nothing was changed"
                 : "the key has another version by now; nothing was "
                   "changed");
    } else if (w->r.op == DKV_OP_INCREMENT) {
        increment(edit, w);
    } else if (w->r.op == DKV_OP_PUT) {
        put(edit, w);
    } else if (w->r.op == DKV_OP_DELETE) {
        edit->value = (dkv_value){.own = edit->value.own};
        edit->end = 0;
        edit->changes++;
    } else if (!u->was_present) {
        fail(u, DKV_ERR_NOT_FOUND, dkv_err_sentence(DKV_ERR_NOT_FOUND));
    }
}

/* When the answers of the commands cease to be true. */
static uint64_t end_of_answers(const dkv_edit *edit, const dkv_rerun *rerun) {
    uint64_t next_ms = rerun->field_clock.next_ms;
    return dkv_sooner_ms(told_end_ms(edit->end, rerun->now), next_ms) == next_ms ? next_ms
                                                                                 : edit->end;
}

void dkv_edit_update(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, write_request *w) {
    dkv_update *u = w->update;
    uint32_t changes = edit->changes;
    u->err = DKV_OK;
    u->was_present = edit->value.is_present;
    u->type = u->was_present ? (uint8_t)edit->value.type : 0;
    u->expires_ms = w->r.op == DKV_OP_GET ? edit->end : own_end(edit);
    u->was_expired = w->asked.peer.notifies && dkv_edit_hides_expired(edit);
    if (w->r.op == DKV_OP_COMMAND) {
        run_commands(replica, at, edit, w);
        if (w->asked.peer.wants_end) u->expires_ms = end_of_answers(edit, &u->rerun);
    } else {
        run_fields(replica, edit, w);
    }
    u->has_changed = edit->changes > changes;
    u->was_expired &= u->has_changed;
    u->change = edit->changes;
}
