/* Runs the transactions of an attempt on copies of its keys (transaction.h, rule 3). */
#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "coordinator/journal.h"
#include "transaction/internal.h"
#include "value/keyspace.h"

#define CHANGE_BYTES 17u /* of a key in a decision, without its name and value */

/* What has become of a member in a run. */
typedef enum fate { HAS_RESULT, NEEDS_KEY, HAS_NO_ROOM } fate;

/* One run of one member. */
typedef struct run {
    dkv_attempt *attempt;
    dkv_transaction *t;
    dkv_value values[DKV_TRANSACTION_KEYS_MAX + 1]; /* by key */
    dkv_answers answers;
    /* Of all members so far: */
    uint64_t work;
    size_t changed_bytes, receipts_len;
} run;

/* ---- slots ---- */

dkv_slot *dkv_slot_new(dkv_attempt *a, uint8_t database, dkv_slice key, dkv_key_hash hash) {
    dkv_slot *slot = malloc(sizeof *slot + key.len);
    if (!slot) return NULL;
    memcpy(slot + 1, key.data, key.len);
    *slot = (dkv_slot){
        .attempt = a, .database = database, .key = {(uint8_t *)(slot + 1), key.len}, .hash = hash};
    return slot;
}

bool dkv_slot_keep(dkv_replica *replica, dkv_slot *slot, const dkv_step *result) {
    dkv_attempt *a = slot->attempt;
    a->read_bytes -= slot->kept.len;
    int err = dkv_replica_keep(replica, &slot->kept, result->state.bytes);
    a->read_bytes += slot->kept.len;
    slot->found = *result;
    slot->found.state.bytes = dkv_buf_slice(&slot->kept);
    return !err;
}

dkv_slot *dkv_attempt_find(const dkv_attempt *a, dkv_key_hash hash) {
    dkv_slot *slot = dkv_map_get(&a->slots_by_token, hash.token);
    if (!slot || slot->hash.tag == hash.tag) return slot;
    for (size_t i = 0; i < a->n_slots; i++) { /* two keys have the token */
        if (!dkv_key_hash_cmp(a->slots[i]->hash, hash)) return a->slots[i];
    }
    return NULL;
}

static bool is_full(const dkv_attempt *a) {
    return a->n_slots > a->shared_keys_max + DKV_TRANSACTION_KEYS_MAX;
}

dkv_slot *dkv_attempt_slot(dkv_attempt *a, uint8_t database, dkv_slice key, dkv_key_hash hash) {
    dkv_slot *slot = dkv_attempt_find(a, hash);
    if (slot || is_full(a)) return slot;
    dkv_slot **slots = dkv_grow(a->slots, a->n_slots, &a->slots_cap, sizeof(dkv_slot *));
    if (!slots) return NULL;
    a->slots = slots;
    slot = dkv_slot_new(a, database, key, hash);
    if (!slot || dkv_map_set(&a->slots_by_token, hash.token, slot)) {
        free(slot);
        return NULL;
    }
    slots[a->n_slots++] = slot;
    return slot;
}

static void reset(dkv_slot *slot) {
    assert(slot->is_read && !slot->step && "rule 3");
    const dkv_state *state = &slot->found.state;
    dkv_record record = {.database = slot->database,
                         .key = slot->key,
                         .value = state->bytes,
                         .version = slot->found.watch.version,
                         .kind = state->is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE,
                         .type = state->type,
                         .expires_ms = state->end};
    dkv_edit_free(&slot->edit);
    slot->edit = dkv_edit_begin(&record, false);
    slot->edit.workspace = &slot->attempt->workspace;
}

/* ---- conditions ---- */

static dkv_slot *slot_of(const dkv_transaction *t, const dkv_expectation *condition) {
    const dkv_used_key *key = t->keys;
    while (key->database != condition->database || !dkv_slice_eq(key->key, condition->key)) key++;
    return key->slot;
}

static bool holds(const dkv_slot *slot, const dkv_expectation *condition) {
    const dkv_value *value = &slot->edit.value;
    if (condition->kind == DKV_EXPECT_ABSENT) return !value->is_present;
    if (condition->kind == DKV_EXPECT_WATCH) {
        return dkv_edit_is_unchanged(&slot->edit, &condition->watch, slot->found.horizon);
    }
    return value->is_present && value->type == DKV_TYPE_STRING &&
           dkv_expectation_fits(condition, value->bytes);
}

static bool all_hold(const dkv_transaction *t) {
    for (dkv_slice list = t->asked.conditions; list.len;) {
        dkv_expectation condition = dkv_conditions_next(&list);
        slot_of(t, &condition)->is_watched |= condition.kind == DKV_EXPECT_WATCH;
        if (!holds(slot_of(t, &condition), &condition)) return false;
    }
    return true;
}

/* The client can do without these values, so errors do not matter. */
static void tell_values(dkv_replica *replica, dkv_transaction *t) {
    dkv_answers told = {0};
    for (dkv_slice list = t->asked.conditions; list.len;) {
        dkv_expectation condition = dkv_conditions_next(&list);
        const dkv_value *value = &slot_of(t, &condition)->edit.value;
        dkv_answer answer = {.kind = value->is_present ? DKV_ANSWER_NIL_ARRAY : DKV_ANSWER_NIL};
        if (value->is_present && value->type == DKV_TYPE_STRING &&
            told.encoded.len + value->bytes.len <= DKV_PREVIOUS_BYTES_MAX) {
            answer = (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = value->bytes};
        }
        dkv_answers_add(&told, answer);
    }
    if (!told.lacks_memory) dkv_replica_keep(replica, &t->answers, dkv_buf_slice(&told.encoded));
    dkv_buf_free(&told.encoded);
}

/* ---- one member ---- */

static fate fail(dkv_transaction *t, int err, const char *why) {
    t->err = err;
    t->why = why;
    t->is_too_large = err == DKV_ERR_INVALID;
    return HAS_RESULT;
}

static fate lack_memory(dkv_transaction *t) {
    return fail(t, DKV_ERR_BUSY, TOO_MANY_VALUES);
}

static fate fail_for_work(dkv_transaction *t) {
    t->reason = DKV_REASON_TOO_MUCH_WORK;
    return fail(t, DKV_ERR_INVALID,
                "the commands would keep the node busy for too long; nothing was changed");
}

static fate add_key(run *r, uint8_t database, dkv_slice key) {
    dkv_transaction *t = r->t;
    dkv_key_hash hash = dkv_hash_key(database, key);
    if (!dkv_grant_allows(t->asked.grant, database, key, false)) {
        return fail(t, DKV_ERR_PERMISSION,
                    "a script has touched a key that the user may not read; nothing was changed");
    }
    bool is_first = t == r->attempt->members.first;
    if (!is_first && r->attempt->n_slots >= r->attempt->shared_keys_max) return HAS_NO_ROOM;
    if (t->n_keys == DKV_TRANSACTION_KEYS_MAX + (t->asked.transaction_id.len > 0)) {
        if (t->has_tried || !r->attempt->has_guessed) {
            return fail(t, DKV_ERR_INVALID, DKV_TOO_MANY_KEYS);
        }
        t->has_tried = true; /* a wrong guess may have added keys that it does not need */
        return HAS_NO_ROOM;
    }
    dkv_slot *slot = dkv_attempt_slot(r->attempt, database, key, hash);
    if (!slot) return is_full(r->attempt) ? HAS_NO_ROOM : lack_memory(t);
    dkv_used_key used = {.database = database, .key = slot->key, .hash = hash, .slot = slot};
    return dkv_transaction_add_key(t, used) ? lack_memory(t) : NEEDS_KEY;
}

static fate run_commands(dkv_replica *replica, run *r) {
    dkv_transaction *t = r->t;
    dkv_copy copies[DKV_TRANSACTION_KEYS_MAX + 1];
    uint64_t now_ms = r->attempt->now.earliest_ms;
    for (size_t i = 0; i < t->n_keys; i++) {
        dkv_value *value = &r->values[i];
        *value = dkv_edit_copy(&t->keys[i].slot->edit, r->attempt->now);
        if (value->expires_ms && value->expires_ms <= now_ms) value->expires_ms = now_ms + 1;
        copies[i] = (dkv_copy){t->keys[i].database, t->keys[i].key, value};
    }
    dkv_keyspace keyspace = {.copies = copies, .n = t->n_keys};
    dkv_pages *pages = &r->attempt->workspace.pages;
    dkv_rand rand = {t->seed};
    uint64_t time_us = t->time_us;
    dkv_lack lack;
    lack.kind = DKV_LACKS_NOTHING;
    dkv_context context = {.now_ms = now_ms,
                           .time_us = &time_us,
                           .rand = &rand,
                           .run_script = replica->options.run_script,
                           .feature_level = replica->options.features->level,
                           .lack = &lack,
                           .pages = pages};
    size_t lacks = pages->lacks;
    dkv_pages_begin_request(pages);
    bool has_ended = dkv_keyspace_run(&keyspace, &context, t->asked.database, t->asked.commands,
                                      DKV_EDIT_WORK_MAX, &r->answers);
    fate result = HAS_RESULT;
    r->work += keyspace.work;
    if (pages->lacks != lacks) t->lost_work += keyspace.work;
    if (r->answers.lacks_memory) {
        lack_memory(t);
    } else if (lack.kind == DKV_LACKS_KEY && dkv_workspace_lacks(&r->attempt->workspace)) {
        result = NEEDS_KEY; /* but perhaps not this one */
    } else if (lack.kind == DKV_LACKS_KEY) {
        result = add_key(r, lack.database, dkv_lack_key(&lack));
    } else if (r->answers.encoded.len > DKV_ANSWERS_BYTES_MAX) {
        fail(t, DKV_ERR_INVALID, "the answers would have more than 2 MiB; nothing was changed");
    } else if (!has_ended) {
        fail_for_work(t);
    }
    return result;
}

/* A strict transaction fails with its first command that does. */
static void check_answers(dkv_replica *replica, dkv_transaction *t, dkv_slice list) {
    for (uint64_t items = 0; list.len;) {
        dkv_answer answer = dkv_answers_next(&list);
        bool is_item = items > 0;
        items += answer.n - (uint64_t)is_item;
        if (is_item || answer.kind != DKV_ANSWER_ERROR) continue;
        dkv_slice text = answer.bytes;
        if (text.len >= DKV_DETAIL_MAX) text.len = DKV_DETAIL_MAX - 1;
        if (dkv_replica_keep(replica, &t->answers, text)) {
            lack_memory(t);
            return;
        }
        for (size_t i = 0; i < text.len; i++) { /* it may quote arguments */
            if (text.data[i] < ' ' || text.data[i] > '~') t->answers.data[i] = '?';
        }
        if (text.len >= sizeof "WRONGTYPE") text.len = sizeof "WRONGTYPE" - 1;
        t->err = dkv_slice_is_word(text, "wrongtype") ? DKV_ERR_WRONGTYPE : DKV_ERR_INVALID;
        t->why = NULL;
        return;
    }
}

/* After WATCH, Celery moves a job back into its queue. If that is full, the job must stay. */
static bool overflows_after_watch(const dkv_transaction *t, dkv_slice answers) {
    dkv_slice conditions = t->asked.conditions, error = dkv_slice_of(DKV_VALUE_TOO_LARGE);
    if (!conditions.len || dkv_conditions_next(&conditions).kind != DKV_EXPECT_WATCH) return false;
    while (answers.len) {
        dkv_answer answer = dkv_answers_next(&answers);
        if (answer.kind == DKV_ANSWER_ERROR && dkv_slice_eq(answer.bytes, error)) return true;
    }
    return false;
}

static dkv_value receipt_of(const dkv_transaction *t, dkv_time now) {
    uint64_t ttl_ms = t->asked.ttl_ms ? t->asked.ttl_ms : DKV_RECEIPT_DEFAULT_MS;
    return (dkv_value){.is_present = true,
                       .bytes = dkv_buf_slice(&t->answers),
                       .expires_ms = now.latest_ms + ttl_ms,
                       .ttl_ms = ttl_ms,
                       .has_changed = true,
                       .has_new_end = true};
}

/* Whether the member may make these changes. */
static fate check_changes(run *r) {
    dkv_transaction *t = r->t;
    size_t own = 0, replaced = 0, names = 0;
    for (size_t i = 0; i < t->n_keys; i++) {
        const dkv_used_key *key = &t->keys[i];
        const dkv_value *value = &r->values[i];
        const dkv_edit *edit = &key->slot->edit;
        if (!value->has_changed) continue;
        if (!key->writes && !dkv_grant_allows(t->asked.grant, key->database, key->key, true)) {
            return fail(t, DKV_ERR_PERMISSION,
                        "a script has changed a key that the user may not write; nothing was "
                        "changed");
        }
        if (r->attempt->now.is_guess && value->has_new_end && value->expires_ms) {
            return fail(t, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN "; nothing was changed");
        }
        if (value->is_present && value->bytes.len > DKV_VALUE_MAX) {
            return fail(t, DKV_ERR_INVALID,
                        "a transaction with an id can have at most 1 MiB of answers; nothing was "
                        "changed");
        }
        own += value->is_present ? value->bytes.len : 0;
        replaced += edit->changes && edit->value.is_present ? edit->value.bytes.len : 0;
        names += edit->changes ? 0 : CHANGE_BYTES + key->key.len;
    }
    if (own > DKV_TRANSACTION_BYTES_MAX) {
        return fail(
            t, DKV_ERR_INVALID,
            "the new values of a transaction can have at most 1.5 MiB; nothing was changed");
    }
    size_t all = r->changed_bytes - replaced + own + names;
    if (r->changed_bytes && names + own > replaced && all > DKV_TRANSACTION_BYTES_MAX) {
        return HAS_NO_ROOM;
    }
    r->changed_bytes = all;
    return HAS_RESULT;
}

/* Runs the commands, and keeps their answers and changes if all is well. */
static fate apply(dkv_replica *replica, run *r) {
    dkv_transaction *t = r->t;
    size_t n = t->n_keys;
    fate result = run_commands(replica, r);
    if (result == HAS_RESULT && !t->err &&
        overflows_after_watch(t, dkv_buf_slice(&r->answers.encoded))) {
        fail(t, DKV_ERR_INVALID, "a value would exceed 1,048,576 bytes; nothing was changed");
    }
    if (result == HAS_RESULT && !t->err && t->asked.is_strict) {
        check_answers(replica, t, dkv_buf_slice(&r->answers.encoded));
    }
    if (result == HAS_RESULT && !t->err) {
        if (dkv_replica_keep(replica, &t->answers, dkv_buf_slice(&r->answers.encoded))) {
            lack_memory(t);
        } else if (t->asked.transaction_id.len && t->asked.commands.len) {
            r->values[0] = receipt_of(t, r->attempt->now);
        }
    }
    if (result == HAS_RESULT && !t->err) result = check_changes(r);
    for (size_t i = 0; i < n; i++) {
        if (result == HAS_RESULT && !t->err && r->values[i].has_changed) {
            dkv_edit_adopt(&t->keys[i].slot->edit, &r->values[i], r->attempt->now);
            t->has_changed = true;
        } else {
            dkv_value_free(&r->values[i]);
        }
    }
    if (t->err && t->why) dkv_replica_drop(replica, &t->answers);
    dkv_buf_free(&r->answers.encoded);
    r->answers.lacks_memory = false;
    return result;
}

static fate run_member(dkv_replica *replica, run *r) {
    dkv_transaction *t = r->t;
    const dkv_value *receipt = t->asked.transaction_id.len ? &t->keys[0].slot->edit.value : NULL;
    assert((!receipt || t->keys[0].database == DKV_DATABASE_RESERVED) && "rule 13");
    t->err = DKV_OK;
    t->reason = DKV_REASON_NONE;
    t->has_changed = t->is_too_large = false;
    t->is_repeated = receipt && receipt->is_present && !DKV_PLANTED(IGNORE_RECEIPT);
    dkv_replica_drop(replica, &t->answers);
    if (t->is_repeated) {
        return dkv_replica_keep(replica, &t->answers, receipt->bytes) ? lack_memory(t) : HAS_RESULT;
    }
    if (!all_hold(t)) {
        return fail(t, DKV_ERR_CONDITION, "a condition does not hold; nothing was changed");
    }
    if (t->lost_work > DKV_LOST_WORK_MAX) return fail_for_work(t);
    return dkv_workspace_fits(replica, &r->attempt->workspace) ? apply(replica, r) : lack_memory(t);
}

/* ---- all members ---- */

void dkv_attempt_give_times(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        t->time_us = dkv_edit_reserve_times(replica, at, a->now, t->asked.commands);
    }
}

bool dkv_attempt_run(dkv_replica *replica, dkv_attempt *a) {
    run r;
    bool is_final = true;
    r.attempt = a;
    r.answers = (dkv_answers){0};
    r.work = r.changed_bytes = r.receipts_len = 0;
    dkv_workspace_begin_run(replica, &a->workspace);
    for (size_t i = 0; i < a->n_slots; i++) reset(a->slots[i]);
    for (dkv_transaction *next = a->members.first; (r.t = next);) {
        next = r.t->next;
        bool has_room = r.work <= DKV_EDIT_TURN_WORK && r.receipts_len < DKV_RECEIPTS_FULL;
        fate result = has_room ? run_member(replica, &r) : HAS_NO_ROOM;
        if (result == HAS_RESULT && r.t->has_changed && dkv_transaction_needs_notice(r.t)) {
            r.receipts_len += dkv_receipt_len(r.t->answers.len);
        }
        is_final &= result != NEEDS_KEY;
        if (result == HAS_NO_ROOM) dkv_transaction_return(replica, r.t, a->line);
    }
    is_final &= !dkv_workspace_lacks(&a->workspace);
    bool has_all_keys = is_final;
    a->work = r.work;
    for (size_t i = 0; has_all_keys && i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        slot->wants_lock |= slot->edit.changes || a->locks_all;
        if (slot->is_guess && !slot->wants_lock && DKV_PLANTED(TRUST_GUESS)) {
            slot->version = slot->found.watch.version;
        } else if (slot->is_guess) {
            slot->is_read = false;
        }
        slot->is_guess = false;
        is_final &= slot->wants_lock ? slot->is_locked : slot->is_read;
    }
    for (dkv_transaction *t = a->members.first; is_final && t; t = t->next) {
        if (t->err == DKV_ERR_CONDITION && t->asked.wants_previous) tell_values(replica, t);
    }
    return is_final;
}
