/* Runs the transactions of an attempt on copies of its keys (transaction.h, rule 3). */
#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/edit/ended.h"
#include "coordinator/outcome/journal.h"
#include "transaction/internal.h"
#include "transaction/lookahead.h"
#include "value/keyspace.h"
#include "value/listings.h"
#include "value/request.h"
#include "value/void.h"

#define FEW_KEYS 16u
#define SLOT_WORK 100u   /* of preparing a slot for a run */
#define STRAY_WORK 1500u /* of making and guessing one */

/* Of the changes and receipts in a COMMIT. The rest of the step is for its checks. */
#define COMMIT_BYTES_MAX (DKV_COMMANDS_BYTES_MAX - (128u << 10))

/* A light transaction becomes heavy after so many runs that have met unread keys, or after a few of
 * them that have taken so long. */
#define BLIND_RUNS_MAX 32u
#define BLIND_RUNS_FEW 4u
#define BLIND_MS 500u

#define RECEIPT_TOO_LONG \
    "a transaction with an id can have at most 1 MiB of answers; nothing was changed"

/* What has become of a member in a run. */
typedef enum fate { HAS_RESULT, NEEDS_KEY, HAS_NO_ROOM, NEEDS_HEAVY } fate;

/* The value of a key that a member has found in this run (transaction.h, rule 17). */
typedef struct dkv_stray {
    dkv_value value;
    dkv_slot *slot;
    struct dkv_stray *next;
} stray;

/* One run of one member. */
typedef struct run {
    dkv_strays strays; /* first */
    stray *first_stray;
    fate strayed;     /* HAS_RESULT: it has found no key, or the first one has failed it */
    bool has_assumed; /* the state of a key that it has found */
    dkv_lookahead ahead;
    dkv_replica *replica;
    const dkv_moment *at;
    dkv_attempt *attempt;
    dkv_transaction *t;
    dkv_buf room;      /* for the values and their copies */
    dkv_value *values; /* by key */
    size_t n_values;
    dkv_buf publications;    /* of the member that runs */
    dkv_notifications noted; /* likewise */
    dkv_answers answers;
    dkv_writes writes;
    dkv_field_clock field_clock;
    /* Of all members so far: */
    uint64_t work;
    bool only_finds; /* keys: it has taken one for absent that it could not guess */
    uint32_t n_publishers;
    bool has_field_ends; /* see dkv_field_clock.is_used */
    size_t changed_bytes, receipts_len;
} run;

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
    if (!DKV_PLANTED(KEEP_OLD_STAGE)) slot->bundled.has_staged = false;
    if (!DKV_PLANTED(KEEP_OLD_MOMENT)) slot->bundled.moment = 0;
    dkv_edit_free(&slot->edit);
    slot->edit = dkv_edit_begin(&record, dkv_slot_has_ended(slot));
    if (!dkv_version_is_none(slot->found.id)) slot->edit.last_write = slot->found.id;
    slot->edit.has_expired |= !state->is_present && state->end;
    slot->edit.workspace = &slot->attempt->workspace;
}

/* ---- conditions ---- */

static dkv_slot *slot_of(const dkv_transaction *t, const dkv_expectation *condition) {
    const dkv_used_key *key = t->keys;
    if (t->n_keys > FEW_KEYS) {
        return dkv_attempt_find(t->attempt, dkv_hash_key(condition->database, condition->key));
    }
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
    for (dkv_slice list = t->kept.asked.conditions; list.len;) {
        dkv_expectation condition = dkv_conditions_next(&list);
        dkv_slot *slot = slot_of(t, &condition);
        slot->is_watched |= condition.kind == DKV_EXPECT_WATCH;
        if (!holds(slot, &condition)) return false;
    }
    return true;
}

/* The client can do without these values, so errors do not matter. */
static void tell_values(dkv_replica *replica, dkv_transaction *t) {
    dkv_answers told = {0};
    for (dkv_slice list = t->kept.asked.conditions; list.len;) {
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

static bool is_light(const dkv_transaction *t) {
    return t->kept.asked.peer.weight == DKV_WEIGHT_LIGHT;
}

static fate fail_for_work(dkv_transaction *t) {
    if (is_light(t)) return NEEDS_HEAVY;
    t->reason = DKV_REASON_TOO_MUCH_WORK;
    return fail(t, DKV_ERR_INVALID,
                "the commands would keep the node busy for too long; nothing was changed");
}

/* A key that lives only by the verdict of its step (one_time.c, rule 1) has a moment left. */
static dkv_value copy_of(const dkv_attempt *a, const dkv_slot *slot) {
    dkv_value value = dkv_edit_copy(&slot->edit, a->now);
    uint64_t now_ms = a->now.earliest_ms;
    if (value.expires_ms && value.expires_ms <= now_ms) value.expires_ms = now_ms + 1;
    return value;
}

/* Makes the key one of the member, and sets *out to its slot. */
static fate add_key(run *r, uint8_t database, dkv_slice key, dkv_key_hash hash, dkv_slot **out) {
    dkv_transaction *t = r->t;
    dkv_attempt *a = r->attempt;
    if (!dkv_grant_allows(t->kept.asked.peer.grant, database, key, false)) {
        return fail(t, DKV_ERR_PERMISSION,
                    "a script has touched a key that the user may not read; nothing was changed");
    }
    if (t != a->members.first && a->n_slots >= a->shared_keys_max) return HAS_NO_ROOM;
    if (dkv_transaction_outgrows(r->replica, t, key)) return NEEDS_HEAVY;
    const char *why = dkv_transaction_why_no_key(r->replica, t, key);
    if (why && (r->strayed || t->has_tried || !a->has_guessed)) {
        return fail(t, DKV_ERR_INVALID, why);
    }
    if (why) {
        t->has_tried = true; /* a wrong guess may have added keys that it does not need */
        return HAS_NO_ROOM;
    }
    dkv_slot *slot = dkv_attempt_slot(r->replica, a, database, key, hash);
    if (!slot) return dkv_attempt_is_full(a) ? HAS_NO_ROOM : lack_memory(t);
    dkv_used_key used = {.database = database, .key = slot->key, .hash = hash, .slot = slot};
    if (dkv_transaction_add_key(t, used)) return lack_memory(t);
    *out = slot;
    return NEEDS_KEY;
}

/* Rule 17. Later members must see what this one changes. Otherwise all would draw the same number
 * from a counter, and each run would find the key of only one job. */
static void assume_for_others(run *r, dkv_slot *slot) {
    if (!r->t->next || !dkv_has_stems(r->replica) || DKV_PLANTED(ONE_JOB_PER_RUN)) return;
    dkv_guess_absent(r->replica, r->at, slot);
    r->only_finds = true;
}

static dkv_value *find_stray(dkv_strays *strays, uint8_t database, dkv_slice key) {
    run *r = (run *)strays;
    if (!dkv_lookahead_goes_on(&r->ahead)) return NULL;
    dkv_key_hash hash = dkv_hash_key(database, key);
    dkv_slot *slot = dkv_attempt_find(r->attempt, hash);
    if (slot && slot->stray) return &slot->stray->value;
    slot = NULL;
    if (r->strayed == NEEDS_HEAVY || !dkv_budget_spend(r->attempt->budget, STRAY_WORK)) return NULL;
    fate result = add_key(r, database, key, hash, &slot);
    /* After a wrong value, the commands may have asked for a wrong key. */
    bool is_doubtful = r->strayed || dkv_workspace_lacks(&r->attempt->workspace);
    if (is_doubtful && result == HAS_RESULT) r->t->err = DKV_OK, result = NEEDS_KEY;
    r->strayed = result;
    /* With few keys allowed, those that only wrong values name would matter. */
    bool goes_on = dkv_has(r->replica->options.features->level, DKV_FEATURE_MANY_KEYS);
    if (!slot || !goes_on || DKV_PLANTED(STOP_AT_FIRST_KEY)) return NULL;
    if (!slot->is_read) {
        dkv_guess_at_once(r->replica, r->at, slot);
        if (DKV_PLANTED(BELIEVE_ABSENT) && !slot->is_read) {
            slot->found.watch = dkv_watch_of(r->replica, (dkv_version){0}, false);
            slot->is_read = slot->is_checked = true;
        }
        if (!slot->is_read) dkv_lookahead_read(&r->ahead, slot);
        if (!slot->is_read) assume_for_others(r, slot);
        if (slot->is_read) reset(slot);
    }
    r->has_assumed |= slot->is_assumed;
    slot->stray = malloc(sizeof *slot->stray);
    if (!slot->stray) return NULL;
    *slot->stray = (stray){.slot = slot, .next = r->first_stray};
    const dkv_slot *source = dkv_lookahead_source(&r->ahead, slot);
    if (source) slot->stray->value = copy_of(r->attempt, source);
    r->first_stray = slot->stray;
    strays->n++;
    return &slot->stray->value;
}

static const dkv_value *peek_stray(dkv_strays *strays, uint8_t database, dkv_slice key) {
    const dkv_slot *slot = dkv_attempt_find(((run *)strays)->attempt, dkv_hash_key(database, key));
    return slot && slot->stray ? &slot->stray->value : NULL;
}

static dkv_copy stray_at(dkv_strays *strays, size_t i) {
    const run *r = (run *)strays;
    const dkv_slot *slot = r->t->keys[r->n_values + i].slot;
    return (dkv_copy){slot->database, slot->key, slot->stray ? &slot->stray->value : NULL};
}

static void free_strays(run *r) {
    for (stray *s = r->first_stray, *next; s; s = next) {
        next = s->next;
        dkv_budget_spend(r->attempt->budget, SLOT_WORK);
        s->slot->stray = NULL;
        dkv_value_free(&s->value);
        free(s);
    }
    r->first_stray = NULL;
    r->strays.n = 0;
    r->strays.is_spoiled = false;
}

static void note_use(run *r) {
    dkv_transaction *t = r->t;
    if (DKV_PLANTED(PRODUCER_IN_RESERVE)) return;
    dkv_writes_end(&r->writes, dkv_buf_slice(&r->answers.encoded));
    t->hands_over = r->writes.hands_over;
    t->use = dkv_transaction_use(t, r->writes);
}

/* Rule 17. The commands have run to their end. If each key that they have found had a state,
 * another run would do the same. So the values of these keys join the others. */
static void adopt_strays(run *r) {
    const dkv_transaction *t = r->t;
    if (r->strayed != NEEDS_KEY || t->err || t->n_keys != r->n_values + r->strays.n) return;
    if (r->attempt->budget || r->ahead.is_ahead || dkv_workspace_lacks(&r->attempt->workspace))
        return;
    if (r->strays.is_spoiled && !DKV_PLANTED(ADOPT_STOPPED)) return;
    r->room.len = r->n_values * sizeof(dkv_value);
    int err = dkv_buf_reserve(&r->room, r->strays.n * sizeof(dkv_value));
    r->room.len = 0;
    if (err) return;
    r->values = (dkv_value *)(void *)r->room.data;
    for (; r->n_values < t->n_keys; r->n_values++) {
        stray *found = t->keys[r->n_values].slot->stray;
        r->values[r->n_values] = found->value;
        found->value = (dkv_value){0};
    }
    r->strayed = HAS_RESULT;
}

static void add_stamps(run *r) {
    r->n_publishers++;
    for (size_t i = 0, n = 0; i < r->t->n_keys && n < DKV_STAMPS_MAX; i++) {
        const dkv_slot *slot = r->t->keys[i].slot;
        if (!slot->is_locked || dkv_version_is_none(slot->version)) continue;
        dkv_stamp stamp = {dkv_stamp_key(slot->database, slot->key), slot->version,
                           r->n_publishers};
        if (dkv_stamps_add(&r->publications, stamp)) r->answers.lacks_memory = true;
        n++;
    }
}

static void put_publications_first(run *r) {
    if (dkv_has(r->replica->options.features->level, DKV_FEATURE_COMMIT_ORDER)) add_stamps(r);
    dkv_slice list = dkv_buf_slice(&r->publications);
    if (dkv_answers_put_first(&r->answers.encoded, DKV_ANSWER_PUBLICATIONS, list))
        r->answers.lacks_memory = true;
    if (DKV_PLANTED(PUBLISH_IN_RUN)) r->replica->hooks.publish(r->replica, r->at, list, 0, NULL);
}

/* A smaller transaction would meet the same limit, so this one is not too large. */
static fate fail_at_limit(run *r) {
    r->t->err = dkv_stop_at_limit(&r->t->stop, dkv_buf_slice(&r->answers.encoded), &r->t->why);
    return HAS_RESULT;
}

/* Fails the member if a script needs a listing, and cannot just answer so (value/listings.h). */
static bool fails_for_listing(run *r) {
    dkv_transaction *t = r->t;
    const dkv_request *asked = &t->kept.asked;
    uint32_t place;
    dkv_slice search;
    if (r->answers.lacks_memory ||
        !dkv_has(r->replica->options.features->level, DKV_FEATURE_SCRIPTS_7_4) ||
        !dkv_listing_find_need(dkv_buf_slice(&r->answers.encoded), &place, &search))
        return false;
    bool does_more = asked->is_strict || asked->transaction_id.len || asked->peer.publishes ||
                     dkv_commands_check(asked->commands) > 1;
    if (!does_more) return false;
    t->stop = (dkv_stop){0};
    dkv_listing_detail_write(place, search, t->stop.message);
    t->why = t->stop.message;
    t->err = DKV_ERR_INVALID;
    return true;
}

/* Counts a run that has met an unread key. Returns whether the member should go on as a heavy one.
 * A single stall does not make its runs slow. Nor is it to blame if others have lacked pages. */
static bool count_blind_run(const run *r) {
    dkv_transaction *t = r->t;
    if (t->previous && dkv_workspace_lacks(&r->attempt->workspace)) return false;
    int64_t gap_ns = t->blind_runs++ ? r->at->now_ns - t->blind_ns : 0;
    int64_t stall_ns = dkv_ns_of_ms(BLIND_MS / 2);
    t->blind_for_ns += gap_ns < stall_ns ? gap_ns : stall_ns;
    t->blind_ns = r->at->now_ns;
    bool is_slow = t->blind_for_ns >= dkv_ns_of_ms(BLIND_MS);
    return is_light(t) && t->blind_runs >= (is_slow ? BLIND_RUNS_FEW : BLIND_RUNS_MAX) &&
           !DKV_PLANTED(STAY_LIGHT);
}

static fate run_commands(run *r) {
    const dkv_replica *replica = r->replica;
    dkv_transaction *t = r->t;
    dkv_copy *copies = (dkv_copy *)(void *)(r->values + t->n_keys);
    dkv_copies_index index;
    dkv_budget *budget = r->attempt->budget;
    for (size_t i = 0; i < t->n_keys; i++) {
        r->values[i] = copy_of(r->attempt, t->keys[i].slot);
        copies[i] = (dkv_copy){t->keys[i].database, t->keys[i].key, &r->values[i]};
        dkv_budget_spend(budget, SLOT_WORK);
    }
    dkv_copies_index_make(&index, copies, t->n_keys);
    dkv_keyspace keyspace = {
        .copies = copies, .n = t->n_keys, .index = &index, .strays = &r->strays, .budget = budget};
    dkv_pages *pages = &r->attempt->workspace.pages;
    dkv_rand rand = {t->seed};
    uint64_t time_us = t->time_us;
    dkv_lack lack;
    lack.kind = DKV_LACKS_NOTHING;
    dkv_context context = {.now_ms = r->attempt->now.earliest_ms,
                           .time_us = &time_us,
                           .field_clock = &r->field_clock,
                           .rand = &rand,
                           .run_script = replica->options.run_script,
                           .feature_level = replica->options.features->level,
                           .lack = &lack,
                           .pages = pages,
                           .publications = &r->publications,
                           .audience = &t->audience,
                           .grant = t->kept.asked.peer.grant,
                           .stop = &t->stop,
                           .writes = &r->writes,
                           .notifications = r->noted.wanted ? &r->noted : NULL,
                           .weight = dkv_replica_weight(replica, &t->kept.asked),
                           .budget = budget};
    const dkv_limits *limits = dkv_limits_of(&context);
    r->writes = (dkv_writes){0};
    r->field_clock = dkv_field_clock_at(r->attempt->now, r->attempt->read_ms);
    size_t lacks = pages->lacks;
    r->strayed = HAS_RESULT;
    r->has_assumed = false;
    r->ahead = dkv_lookahead_begin(t);
    r->publications.len = 0;
    dkv_pages_begin_request(pages);
    bool has_ended = dkv_keyspace_run(&keyspace, &context, t->kept.asked.database,
                                      t->kept.asked.commands, limits->request_work, &r->answers);
    dkv_map_free(&index.by_checksum);
    bool may_need_listing = r->strays.is_spoiled;
    if (has_ended) adopt_strays(r);
    free_strays(r);
    r->work += keyspace.work;
    r->has_field_ends |= r->field_clock.is_used;
    if (pages->lacks != lacks && !budget) t->lost_work += keyspace.work;
    bool is_blind = r->ahead.is_ahead || r->has_assumed;
    if (r->answers.is_too_large || (is_blind && count_blind_run(r))) return NEEDS_HEAVY;
    if (r->strayed || t->err) return r->strayed;
    if (may_need_listing && fails_for_listing(r)) return HAS_RESULT;
    if (r->answers.is_at_limit && !r->answers.lacks_memory) return fail_at_limit(r);
    if (r->publications.len || t->kept.asked.peer.publishes) put_publications_first(r);
    if (r->answers.lacks_memory) return lack_memory(t);
    if (r->answers.encoded.len > limits->answers_bytes) {
        if (is_light(t)) return NEEDS_HEAVY;
        return fail(t, DKV_ERR_INVALID,
                    "the answers would have more than 2 MiB; nothing was changed");
    }
    return has_ended ? HAS_RESULT : fail_for_work(t);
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

static dkv_value receipt_of(const dkv_transaction *t, dkv_time now) {
    uint64_t ttl_ms = t->kept.asked.ttl_ms ? t->kept.asked.ttl_ms : DKV_RECEIPT_DEFAULT_MS;
    dkv_slice answers = dkv_buf_slice(&t->answers);
    dkv_publications_take(&answers);
    return (dkv_value){.is_present = true,
                       .bytes = answers,
                       .expires_ms = now.latest_ms + ttl_ms,
                       .ttl_ms = ttl_ms,
                       .has_changed = true,
                       .has_new_end = true};
}

/* `own`: the bytes of a member's new values. `unstaged`: what it needs of the decision. */
static const char *why_too_large(const run *r, size_t own, size_t unstaged) {
    if (!dkv_has(r->replica->options.features->level, DKV_FEATURE_MANY_KEYS)) {
        if (own <= DKV_TRANSACTION_BYTES_FORMER) return NULL;
        return "the new values of a transaction can have at most 1.5 MiB until `dkv upgrade "
               "finish`; nothing was changed";
    }
    if (r->attempt->budget) {
        if (!unstaged) return NULL;
        return "a large transaction can replace no value if the old and the new one have over 1.9 "
               "MiB together (1.7 MiB until `dkv upgrade finish`); nothing was changed";
    }
    if (own > DKV_TRANSACTION_BYTES_MAX) {
        return "the new values of a transaction can have at most 16 MiB; nothing was changed";
    }
    if (unstaged <= DKV_DECISION_BYTES_MAX) return NULL;
    return "a transaction can replace only one value if the old and the new one have over 1.9 MiB "
           "together (1.7 MiB until `dkv upgrade finish`); nothing was changed";
}

/* Rule 4 of notices.c. `changed_bytes`: of all members, with this one. */
static bool has_room_for_receipt(const run *r, size_t changed_bytes) {
    const dkv_transaction *t = r->t;
    if (!dkv_transaction_needs_notice(t) || DKV_PLANTED(OUTGROW_RECEIPT)) return true;
    bool changes = false;
    for (size_t i = 0; i < t->n_keys; i++) changes |= r->values[i].has_changed;
    size_t len = dkv_receipt_value(&t->kept.asked, &t->answers).len;
    if (changed_bytes > DKV_DECISION_BYTES_MAX) changed_bytes = DKV_DECISION_BYTES_MAX;
    return !changes || (len <= DKV_RECEIPT_VALUE_MAX &&
                        changed_bytes + r->receipts_len + len <= COMMIT_BYTES_MAX);
}

/* Whether the member may make these changes. */
static fate check_changes(run *r) {
    dkv_transaction *t = r->t;
    size_t own = 0, replaced = 0, names = 0, unstaged = 0;
    for (size_t i = 0; i < t->n_keys; i++) {
        const dkv_used_key *key = &t->keys[i];
        const dkv_value *value = &r->values[i];
        const dkv_edit *edit = &key->slot->edit;
        dkv_budget_spend(r->attempt->budget, SLOT_WORK);
        if (!value->has_changed) continue;
        if (!key->writes &&
            !dkv_grant_allows(t->kept.asked.peer.grant, key->database, key->key, true)) {
            return fail(t, DKV_ERR_PERMISSION,
                        "a script has changed a key that the user may not write; nothing was "
                        "changed");
        }
        if (r->attempt->now.is_guess && value->has_new_end && value->expires_ms) {
            return fail(t, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN "; nothing was changed");
        }
        if (value->is_present && value->bytes.len > DKV_VALUE_MAX) {
            return fail(t, DKV_ERR_INVALID, RECEIPT_TOO_LONG);
        }
        own += value->is_present ? value->bytes.len : 0;
        replaced += edit->changes && edit->value.is_present ? edit->value.bytes.len : 0;
        names += edit->changes ? 0 : DKV_CHANGE_BYTES + key->key.len;
        if (value->is_present && !dkv_slot_can_stage(r->replica, key->slot, value->bytes.len)) {
            unstaged += value->bytes.len;
        }
    }
    if (is_light(t) && own > DKV_TRANSACTION_BYTES_MAX) return NEEDS_HEAVY;
    const char *why = why_too_large(r, own, r->attempt->budget ? unstaged : names + unstaged);
    if (why) return fail(t, DKV_ERR_INVALID, why);
    size_t all = r->changed_bytes - replaced + own + names;
    bool is_first = !r->changed_bytes, grows = all > r->changed_bytes;
    if (!is_first && (own || names) && all > DKV_TRANSACTION_BYTES_FORMER &&
        (grows || r->changed_bytes > DKV_DECISION_BYTES_MAX)) {
        return HAS_NO_ROOM;
    }
    if (!has_room_for_receipt(r, all)) {
        return fail(t, DKV_ERR_UNAVAILABLE,
                    "the answers are too long to forward; nothing was changed");
    }
    r->changed_bytes = all;
    return HAS_RESULT;
}

/* The expired values that the member replaces come before the notifications of its commands. */
static void attach_notifications(run *r) {
    dkv_transaction *t = r->t;
    dkv_notifications all = {r->noted.wanted, .lost = r->noted.lost};
    for (size_t i = 0; i < t->n_keys; i++) {
        const dkv_used_key *key = &t->keys[i];
        if (r->values[i].has_changed && dkv_edit_hides_expired(&key->slot->edit))
            dkv_ended_notify(&all, &key->slot->edit.before);
    }
    if (dkv_buf_append(&all.list, dkv_buf_slice(&r->noted.list))) all.lost = all.wanted;
    if (DKV_PLANTED(NOTIFY_IN_RUN)) {
        dkv_notifier_announce(r->replica, r->at, dkv_buf_slice(&all.list));
        all.list.len = 0;
    }
    bool is_kept = !r->attempt->budget;
    dkv_notifier_attach(r->replica, &all, is_kept ? &t->answers : &r->answers.encoded, is_kept);
    dkv_buf_free(&all.list);
}

/* The commands have run to their end. Keeps their answers, unless these fail the member. */
static fate check_result(run *r) {
    dkv_transaction *t = r->t;
    dkv_slice answers = dkv_buf_slice(&r->answers.encoded);
    if (dkv_replica_has_guessed(r->attempt->now, &r->field_clock))
        return fail(t, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN "; nothing was changed");
    if (t->kept.asked.is_strict) check_answers(r->replica, t, answers);
    if (t->err) return HAS_RESULT;
    bool is_kept = !r->attempt->budget || t->kept.asked.transaction_id.len;
    if (is_kept && r->attempt->budget && answers.len > DKV_ANSWERS_BYTES_MAX)
        return fail(t, DKV_ERR_INVALID, RECEIPT_TOO_LONG);
    if (is_kept && dkv_replica_keep(r->replica, &t->answers, answers)) return lack_memory(t);
    if (r->noted.wanted) attach_notifications(r);
    if (t->kept.asked.transaction_id.len && t->kept.asked.commands.len) {
        r->values[0] = receipt_of(t, r->attempt->now);
    }
    return check_changes(r);
}

/* Runs the commands, and keeps their answers and changes if all is well. */
static fate apply(run *r) {
    dkv_transaction *t = r->t;
    size_t n = r->n_values = t->n_keys;
    if (dkv_buf_reserve(&r->room, (n + 1) * (sizeof(dkv_value) + sizeof(dkv_copy)))) {
        return lack_memory(t);
    }
    r->values = (dkv_value *)(void *)r->room.data;
    r->noted = (dkv_notifications){.wanted = t->kept.asked.peer.notifies};
    fate result = run_commands(r);
    if (result == HAS_RESULT && !t->err) result = check_result(r);
    dkv_buf_free(&r->noted.list);
    for (size_t i = 0; i < r->n_values; i++) {
        dkv_budget_spend(r->attempt->budget, SLOT_WORK);
        if (result == HAS_RESULT && !t->err && r->values[i].has_changed) {
            dkv_edit_adopt(&t->keys[i].slot->edit, &r->values[i], r->attempt->now);
            t->has_changed = true;
        } else {
            dkv_value_free(&r->values[i]);
        }
    }
    if (t->has_changed) note_use(r);
    if (t->err && t->why) dkv_replica_drop(r->replica, &t->answers);
    if (r->attempt->budget && result == HAS_RESULT && !t->err) {
        t->long_answers = r->answers.encoded;
    } else {
        dkv_buf_free(&r->answers.encoded);
    }
    r->answers = (dkv_answers){0};
    return result;
}

static fate run_member(run *r) {
    dkv_replica *replica = r->replica;
    dkv_transaction *t = r->t;
    const dkv_value *receipt =
        t->kept.asked.transaction_id.len ? &t->keys[0].slot->edit.value : NULL;
    assert((!receipt || t->keys[0].database == DKV_DATABASE_RESERVED) && "rule 13");
    t->err = DKV_OK;
    t->reason = DKV_REASON_NONE;
    t->has_changed = t->is_too_large = t->stop.is_current = false;
    t->is_repeated = receipt && receipt->is_present && !DKV_PLANTED(IGNORE_RECEIPT) &&
                     !dkv_void_admits(receipt->bytes, t->kept.asked.commands);
    dkv_replica_drop(replica, &t->answers);
    if (t->is_repeated) {
        assert(receipt);
        return dkv_replica_keep(replica, &t->answers, receipt->bytes) ? lack_memory(t) : HAS_RESULT;
    }
    if (!all_hold(t)) {
        return fail(t, DKV_ERR_CONDITION, "a condition does not hold; nothing was changed");
    }
    if (t->lost_work > DKV_LOST_WORK_MAX) return fail_for_work(t);
    return dkv_workspace_fits(replica, &r->attempt->workspace) ? apply(r) : lack_memory(t);
}

/* ---- all members ---- */

/* Rule 3. Watches and the stamps of publications depend on versions, which locks change. An error
 * may have a passing cause. No state shows that a field has expired. */
static bool depends_only_on_states(const run *r) {
    const dkv_attempt *a = r->attempt;
    for (const dkv_transaction *t = a->members.first; t; t = t->next) {
        if (t->err || t->kept.asked.conditions.len) return false;
    }
    return !a->now.is_guess && !r->n_publishers && !r->has_field_ends;
}

bool dkv_attempt_run(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    run r = {.strays = {.find = find_stray, .peek = peek_stray, .at = stray_at},
             .replica = replica,
             .at = at,
             .attempt = a};
    bool is_final = true;
    size_t n_slots = a->n_slots;
    dkv_workspace_begin_run(replica, &a->workspace);
    if (!a->budget) a->workspace.pages.find = dkv_attempt_find_page;
    for (size_t i = 0; i < a->n_slots; i++) {
        reset(a->slots[i]);
        dkv_budget_spend(a->budget, SLOT_WORK);
    }
    if (a->budget) a->budget->answers = &r.answers.encoded;
    for (dkv_transaction *next = a->members.first; (r.t = next);) {
        next = r.t->next;
        bool has_room = r.work <= DKV_EDIT_TURN_WORK && r.receipts_len < DKV_RECEIPTS_FULL;
        fate result = has_room ? run_member(&r) : HAS_NO_ROOM;
        if (result == HAS_RESULT && r.t->has_changed && dkv_transaction_needs_notice(r.t)) {
            r.receipts_len +=
                dkv_receipt_len(dkv_receipt_value(&r.t->kept.asked, &r.t->answers).len);
        }
        if (result == HAS_RESULT && !r.t->err) n_slots = a->n_slots; /* see adopt_strays */
        is_final &= result != NEEDS_KEY && a->n_slots == n_slots;
        if (result == HAS_NO_ROOM) dkv_transaction_return(replica, r.t, a->line);
        if (result == NEEDS_HEAVY) dkv_transaction_refuse_large(replica, at, r.t);
    }
    if (a->budget) a->budget->answers = NULL;
    bool lacks_pages = dkv_workspace_lacks(&a->workspace);
    if (r.only_finds || (!is_final && !lacks_pages)) dkv_guesses_drop_assumed(a);
    is_final &= !lacks_pages && !r.only_finds;
    bool has_all_keys = is_final;
    a->has_results = has_all_keys && !a->budget && depends_only_on_states(&r);
    if (dkv_census_is_due(a)) is_final = a->has_results = false;
    a->work = r.work + a->n_slots * SLOT_WORK;
    dkv_buf_free(&r.room);
    dkv_buf_free(&r.publications);
    for (size_t i = 0; has_all_keys && i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        slot->wants_lock |= slot->edit.changes || a->locks_all;
        if (slot->is_guess && !slot->wants_lock && DKV_PLANTED(TRUST_GUESS)) {
            slot->version = slot->found.watch.version;
        } else if (slot->is_assumed && !slot->wants_lock && DKV_PLANTED(TRUST_MEMO)) {
            slot->is_checked = true;
        } else if (slot->is_guess) {
            slot->is_read = false;
        }
        a->has_guessed |= slot->is_guess;
        slot->is_guess = slot->is_assumed = false;
        is_final &= slot->wants_lock ? slot->is_locked : slot->is_read;
    }
    for (dkv_transaction *t = a->members.first; is_final && t; t = t->next) {
        if (t->err == DKV_ERR_CONDITION && t->kept.asked.wants_previous) tell_values(replica, t);
    }
    return is_final;
}
