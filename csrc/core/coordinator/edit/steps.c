#include "coordinator/edit/steps.h"

#include <assert.h>

#include "base/err.h"
#include "coordinator/edit/ended.h"
#include "coordinator/edit/internal.h"
#include "coordinator/edit/offer_checks.h"
#include "heal/horizon.h"
#include "model/page_list.h"

#define STATE_HEAD 10u
#define LOCK_HEAD 24u
#define CHANGE_HEAD 7u
/* kind 1, has_state 1, was_present 1, id 16, age 8, version 16, since 8, horizon 8. In place of the
 * age, a COMMIT has the lengths of its checks and its receipts, which follow the state. A STAGE
 * has that of its pages. */
#define STEP_HEAD 59u
/* Flags in the byte of the kind, so that an older node refuses a step that has them. */
#define MAY_BUNDLE 0x80u
#define GOES_NEAR 0x40u
#define KIND_MASK 0x3Fu
#define COMMAND_HEAD 8u /* of a list with one command of one argument */
#define ANSWER_HEAD 5u
#define RUNNING_MARK 255u /* no list of changes begins with it */
#define RUNNING_BYTES 9u

/* ---- formats ---- */

static dkv_slice after(dkv_slice bytes, size_t skipped) {
    return (dkv_slice){bytes.data + skipped, bytes.len - skipped};
}

/* Appends `head`, and then the state. */
static int append_state(dkv_buf *to, dkv_slice head, const dkv_state *state) {
    uint8_t own[STATE_HEAD] = {state->is_staged ? 2 : state->is_present, state->type};
    dkv_put_le64(own + 2, state->end);
    int err = dkv_buf_reserve(to, head.len + sizeof own + state->bytes.len);
    if (!err) err = dkv_buf_append(to, head);
    if (!err) err = dkv_buf_append(to, (dkv_slice){own, sizeof own});
    return err ? err : dkv_buf_append(to, state->bytes);
}

static bool read_state(dkv_slice from, dkv_state *out) {
    if (from.len < STATE_HEAD || dkv_type_plain(from.data[1]) > DKV_TYPE_LAST) return false;
    *out = (dkv_state){from.data[0] != 0, from.data[1], dkv_le64(from.data + 2),
                       after(from, STATE_HEAD), from.data[0] == 2};
    return true;
}

static bool has_lengths(dkv_step_kind kind) {
    return kind == DKV_STEP_COMMIT || kind == DKV_STEP_STAGE;
}

/* `head` has `at` bytes, which end with the place for the length of the step. */
static int append_step(dkv_buf *to, uint8_t *head, size_t at, const dkv_step *step) {
    uint8_t *own = head + at;
    size_t len = step->state.bytes.len + step->checks.len + step->receipts.len;
    uint64_t lengths = step->checks.len | (uint64_t)step->receipts.len << 32;
    dkv_put_le32(own - 4, (uint32_t)(STEP_HEAD + STATE_HEAD + len));
    own[0] = (uint8_t)(step->kind | (step->may_bundle ? MAY_BUNDLE : 0) |
                       (step->goes_near ? GOES_NEAR : 0));
    own[1] = step->has_state;
    own[2] = step->watch.was_present;
    dkv_put_version(own + 3, step->id);
    dkv_put_le64(own + 19, has_lengths(step->kind) ? lengths : step->age);
    dkv_put_version(own + 27, step->watch.version);
    dkv_put_le64(own + 43, step->watch.since);
    dkv_put_le64(own + 51, step->horizon);
    int err = append_state(to, (dkv_slice){head, at + STEP_HEAD}, &step->state);
    if (!err) err = dkv_buf_append(to, step->checks);
    return err ? err : dkv_buf_append(to, step->receipts);
}

static bool cut_end(dkv_slice *from, uint32_t len, dkv_slice *out) {
    if (len > from->len) return false;
    from->len -= len;
    *out = (dkv_slice){from->data + from->len, len};
    return true;
}

static bool read_step(dkv_slice from, size_t at, dkv_step *out) {
    if (from.len < at + STEP_HEAD || (from.data[at] & KIND_MASK) > DKV_STEP_ALL_STAGED)
        return false;
    const uint8_t *own = from.data + at;
    *out = (dkv_step){.kind = own[0] & KIND_MASK,
                      .id = dkv_version_at(own + 3),
                      .age = dkv_le64(own + 19),
                      .watch = {dkv_version_at(own + 27), dkv_le64(own + 43), own[2] != 0},
                      .horizon = dkv_le64(own + 51),
                      .has_state = own[1] != 0,
                      .may_bundle = own[0] & MAY_BUNDLE,
                      .goes_near = own[0] & GOES_NEAR};
    if (!read_state(after(from, at + STEP_HEAD), &out->state)) return false;
    return !has_lengths(out->kind) ||
           (cut_end(&out->state.bytes, dkv_le32(own + 23), &out->receipts) &&
            cut_end(&out->state.bytes, dkv_le32(own + 19), &out->checks));
}

int dkv_step_write(dkv_buf *commands, const dkv_step *step) {
    uint8_t head[COMMAND_HEAD + STEP_HEAD] = {1};
    return append_step(commands, head, COMMAND_HEAD, step);
}

bool dkv_step_of(const dkv_request *asked, dkv_step *out) {
    return asked->peer.is_step && read_step(asked->commands, COMMAND_HEAD, out);
}

dkv_step_kind dkv_step_kind_of(const dkv_request *asked) {
    dkv_step step;
    return dkv_step_of(asked, &step) ? step.kind : DKV_STEP_NONE;
}

bool dkv_step_goes_near(const dkv_request *asked) {
    dkv_step step;
    return dkv_step_of(asked, &step) && step.goes_near;
}

bool dkv_step_read_result(dkv_slice answers, dkv_step *out) {
    return read_step(answers, ANSWER_HEAD, out) && out->kind >= DKV_STEP_DONE &&
           (out->kind < DKV_STEP_SEAL || out->kind >= DKV_STEP_RUNNING);
}

dkv_state dkv_state_of(const dkv_edit *edit) {
    if (!edit->value.is_present) return (dkv_state){0};
    return (dkv_state){true, (uint8_t)edit->value.type, edit->end, .bytes = edit->value.bytes};
}

int dkv_key_changes_add(dkv_buf *changes, const dkv_key_change *change) {
    uint8_t head[CHANGE_HEAD] = {change->database};
    dkv_put_le16(head + 1, (uint16_t)change->key.len);
    dkv_put_le32(head + 3, (uint32_t)(STATE_HEAD + change->state.bytes.len));
    int err = dkv_buf_append(changes, (dkv_slice){head, sizeof head});
    return err ? err : append_state(changes, change->key, &change->state);
}

bool dkv_key_changes_next(dkv_slice *changes, dkv_key_change *out) {
    if (changes->len < CHANGE_HEAD || changes->data[0] > DKV_DATABASE_RESERVED) return false;
    size_t key_len = dkv_le16(changes->data + 1), len = dkv_le32(changes->data + 3);
    dkv_slice rest = after(*changes, CHANGE_HEAD);
    if (!key_len || key_len > DKV_KEY_MAX || len > rest.len || key_len > rest.len - len)
        return false;
    out->database = changes->data[0];
    out->key = (dkv_slice){rest.data, key_len};
    *changes = after(rest, key_len + len);
    return read_state((dkv_slice){rest.data + key_len, len}, &out->state);
}

void dkv_decision_key(dkv_version id, uint8_t out[DKV_DECISION_KEY_BYTES]) {
    out[0] = 'd';
    dkv_put_version(out + 1, id);
}

bool dkv_lock_read(uint32_t type, dkv_slice bytes, dkv_step *out) {
    if (!dkv_type_is_lock(type) || bytes.len < LOCK_HEAD) return false;
    dkv_slice states[2] = {after(bytes, LOCK_HEAD)};
    if (type == DKV_TYPE_ROOT_LOCK && !dkv_root_lock_read(bytes, states)) return false;
    *out = (dkv_step){.id = dkv_version_at(bytes.data), .age = dkv_le64(bytes.data + 16)};
    return read_state(states[0], &out->state);
}

bool dkv_record_has_heavy_lock(const dkv_record *record) {
    dkv_step lock;
    return dkv_lock_read(record->type, record->value, &lock) && dkv_age_is_heavy(lock.age);
}

bool dkv_lock_is_spared(dkv_version id, uint64_t age, uint64_t wall_ms) {
    uint64_t begun_ms = dkv_hlc_ms(id.hlc);
    return age == DKV_AGE_LARGE && wall_ms < begun_ms + DKV_LARGE_MS &&
           begun_ms < wall_ms + DKV_LARGE_MS && !DKV_PLANTED(ABORT_LARGE);
}

static bool read_second_state(uint32_t type, dkv_slice bytes, dkv_state *out) {
    dkv_slice states[2];
    return type == DKV_TYPE_ROOT_LOCK && dkv_root_lock_read(bytes, states) &&
           read_state(states[1], out);
}

bool dkv_lock_read_staged(uint32_t type, dkv_slice bytes, dkv_state *out) {
    return read_second_state(type, bytes, out) && !out->is_staged;
}

bool dkv_record_unwrap_lock(dkv_record *record) {
    dkv_step lock;
    if (!dkv_lock_read(record->type, record->value, &lock)) return false;
    record->kind = lock.state.is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    record->type = lock.state.type;
    record->expires_ms = lock.state.end;
    record->value = lock.state.bytes;
    return true;
}

dkv_version dkv_unfinished_id(const dkv_record *record) {
    dkv_step lock;
    if (dkv_lock_read(record->type, record->value, &lock)) return lock.id;
    bool is_commit = record->type == DKV_TYPE_COMMIT && record->key.len == DKV_DECISION_KEY_BYTES;
    return is_commit ? dkv_version_at(record->key.data + 1) : (dkv_version){0};
}

/* ---- keys ---- */

/* The state's bytes must outlive the edit, or belong to it. */
static void set_state(dkv_edit *edit, dkv_state state) {
    edit->value = (dkv_value){state.is_present, state.type, state.bytes, .own = edit->value.own};
    edit->end = state.end;
    edit->changes++;
}

/* The same for a change that is no write. */
static void keep_state(dkv_edit *edit, dkv_state state) {
    edit->kept_from = dkv_edit_written(edit);
    set_state(edit, state);
    if (!DKV_PLANTED(LOCK_BREAKS_WATCH)) edit->kept_to = edit->changes;
}

static dkv_step found(const dkv_replica *replica, const dkv_edit *edit, uint64_t token) {
    bool tells = dkv_has(replica->options.features->level, DKV_FEATURE_LAST_WRITES) &&
                 !dkv_edit_written(edit);
    return (dkv_step){
        .kind = DKV_STEP_FOUND,
        .id = tells ? edit->last_write : (dkv_version){0},
        .watch = dkv_watch_of(replica, edit->changes ? DKV_VERSION_UNKNOWN : edit->before.version,
                              edit->value.is_present),
        .horizon = dkv_horizon_at(replica, token),
        .state = dkv_state_of(edit)};
}

/* Makes the lock of the attempt in `step`. `staged` may be NULL. */
static int lock(dkv_edit *edit, const dkv_step *step, dkv_state state, const dkv_state *staged) {
    uint8_t head[LOCK_HEAD + 4];
    dkv_buf made = {0};
    bool has_root = staged || dkv_type_is_root(state.type);
    dkv_put_version(head, step->id);
    dkv_put_le64(head + 16, step->age);
    dkv_put_le32(head + LOCK_HEAD, (uint32_t)(STATE_HEAD + state.bytes.len));
    if (append_state(&made, (dkv_slice){head, has_root ? sizeof head : LOCK_HEAD}, &state) ||
        (staged && append_state(&made, (dkv_slice){0}, staged))) {
        dkv_buf_free(&made);
        return DKV_ERR_NO_MEMORY;
    }
    dkv_value_free(&edit->value);
    edit->value.own = made;
    uint64_t end = DKV_PLANTED(LOCK_WITH_END) ? state.end : 0;
    uint8_t type = has_root ? DKV_TYPE_ROOT_LOCK : DKV_TYPE_LOCK;
    keep_state(edit, (dkv_state){true, type, end, .bytes = dkv_buf_slice(&made)});
    return DKV_OK;
}

static bool is_valid_stage(const dkv_step *step) {
    if (!dkv_type_is_root(step->state.type)) return !step->pages.len && !step->state.is_staged;
    return dkv_root_read(step->state.bytes, &(dkv_root){0}) && dkv_page_list_is_valid(step->pages);
}

/* The key has the lock `holder` of this step's attempt. */
static int stage(dkv_replica *replica, dkv_edit *edit, uint64_t token, const dkv_step *step,
                 const dkv_step *holder) {
    dkv_pages *pages = &edit->workspace->pages;
    dkv_slice list = step->pages;
    dkv_state old = holder->state;
    /* The attempt knows nothing of an expired value that run_read has kept, so that gives way. */
    bool has_ended = old.end && dkv_end_ms(old.end) <= dkv_hlc_ms(edit->ballot.hlc) + DKV_BEGIN_MS;
    if (has_ended && old.bytes.len + step->state.bytes.len > dkv_staged_bytes_max(replica))
        old = (dkv_state){0};
    if (!is_valid_stage(step) || old.bytes.len + step->state.bytes.len > DKV_STAGED_BYTES_MAX) {
        return DKV_ERR_PROTOCOL;
    }
    if (!dkv_workspace_fits(replica, edit->workspace)) return DKV_ERR_BUSY;
    if (step->source && step->source <= replica->options.placement->map->n_numbers)
        edit->workspace->source = (uint16_t)step->source;
    int err = DKV_OK;
    for (dkv_tree_page page; !err && dkv_page_list_next(&list, &page);) {
        if (page.bytes.len) err = dkv_pages_add(pages, page);
        if (!err) err = dkv_pages_adopt(pages, token, page.id);
    }
    return err ? err : lock(edit, holder, old, &step->state);
}

/* How many parts of a heavy STAGE the lock of the key has; UINT64_MAX: all. */
static uint64_t count_parts(const dkv_edit *edit) {
    dkv_state staged;
    if (!read_second_state(edit->value.type, edit->value.bytes, &staged)) return 0;
    return staged.is_staged ? staged.end : UINT64_MAX;
}

/* `holder`: the lock of the key, or NULL. */
static void unlock(dkv_edit *edit, const dkv_step *step, const dkv_step *holder) {
    bool is_own = holder && !dkv_version_cmp(holder->id, step->id);
    if (!is_own && !(DKV_PLANTED(UNLOCK_BLINDLY) && step->has_state)) return;
    dkv_state state = step->has_state ? step->state : holder->state;
    bool writes = step->has_state && !DKV_PLANTED(WATCH_PAST_COMMIT);
    if (state.is_staged && (DKV_PLANTED(UNLOCK_TO_OLD) ||
                            !dkv_lock_read_staged(edit->value.type, edit->value.bytes, &state))) {
        if (!holder) return;
        /* A heavy attempt has left the key alone, or the STAGE is lost (transaction.h, rule 16). */
        state = holder->state;
        writes = false;
    }
    if (writes) {
        set_state(edit, state);
    } else {
        keep_state(edit, state);
    }
    edit->may_have_ended = edit->end != 0 && !DKV_PLANTED(UNLOCK_EXPIRED);
}

static bool is_intact(const dkv_replica *replica, const dkv_edit *edit, uint64_t token,
                      const dkv_step *step, const dkv_step *holder) {
    if (!step->watch.since) return holder && !dkv_version_cmp(holder->id, step->id);
    if (DKV_PLANTED(CHECK_ONLY_LOCKS)) return true;
    return !holder && dkv_edit_is_unchanged(edit, &step->watch, dkv_horizon_at(replica, token));
}

static bool must_yield(const dkv_moment *at, const dkv_update *u, const dkv_step *step,
                       const dkv_step *holder) {
    if (dkv_age_is_heavy(step->age)) return false;
    bool is_younger = step->age != holder->age ? step->age > holder->age
                                               : dkv_version_cmp(step->id, holder->id) > 0;
    return is_younger && !DKV_PLANTED(NEVER_YIELD) && !dkv_version_cmp(u->blocker, holder->id) &&
           at->now_ns - u->blocked_ns >= dkv_ns_of_ms(DKV_YIELD_MS);
}

/* ---- decisions ---- */

static dkv_state letter_until_fence(const char *letter, dkv_version id) {
    uint64_t fence_ms = dkv_hlc_ms(id.hlc) + DKV_FENCE_MS;
    return (dkv_state){true, DKV_TYPE_STRING, fence_ms, .bytes = dkv_slice_of(letter)};
}

/* The node that runs this step tells the time. It usually runs the ABORTs too, so that no two
 * clocks are compared. NO_MEMORY. */
static int set_running(const dkv_moment *at, dkv_edit *edit) {
    uint8_t bytes[RUNNING_BYTES] = {RUNNING_MARK};
    dkv_buf made = {0};
    dkv_put_le64(bytes + 1, at->wall_ms);
    if (dkv_buf_append(&made, (dkv_slice){bytes, sizeof bytes})) return DKV_ERR_NO_MEMORY;
    dkv_value_free(&edit->value);
    edit->value.own = made;
    set_state(edit, (dkv_state){true, DKV_TYPE_COMMIT, .bytes = dkv_buf_slice(&made)});
    return DKV_OK;
}

/* The stored decision is "running", since `since_ms`. */
static dkv_step_kind end_running(const dkv_moment *at, dkv_edit *edit, const dkv_step *step,
                                 uint64_t since_ms) {
    bool lives = at->wall_ms < since_ms + DKV_RUNNING_MS && since_ms < at->wall_ms + DKV_RUNNING_MS;
    if (step->kind == DKV_STEP_COMMIT_STAGED) {
        set_state(edit, (dkv_state){true, DKV_TYPE_STRING, .bytes = dkv_slice_of("c")});
        return DKV_STEP_ALL_STAGED;
    }
    if (step->kind != DKV_STEP_QUIT && (step->kind != DKV_STEP_ABORT || lives))
        return DKV_STEP_RUNNING;
    set_state(edit, letter_until_fence("a", step->id));
    return DKV_STEP_ABORTED;
}

/* The decisions of heavy attempts (transaction/heavy.h, rules 4 and 5). Leaves *result as it is if
 * the step goes the ordinary way. NO_MEMORY. */
static int decide_heavy(const dkv_moment *at, dkv_edit *edit, const dkv_step *step,
                        dkv_step_kind *result) {
    dkv_record stored = dkv_edit_record(edit);
    bool runs = stored.type == DKV_TYPE_COMMIT && stored.value.len == RUNNING_BYTES &&
                stored.value.data[0] == RUNNING_MARK;
    bool is_new = stored.kind != DKV_KIND_VALUE && dkv_version_is_none(stored.version) &&
                  dkv_hlc_ms(edit->ballot.hlc) < dkv_hlc_ms(step->id.hlc) + DKV_FENCE_MS;
    bool begins = step->kind == DKV_STEP_BEGIN, renews = step->kind == DKV_STEP_RENEW;
    if (dkv_decision_letter(&stored) == 'c') {
        if (step->kind == DKV_STEP_FINISH) set_state(edit, letter_until_fence("f", step->id));
        *result = step->kind == DKV_STEP_FINISH ? DKV_STEP_DONE : DKV_STEP_ALL_STAGED;
    } else if (runs ? begins || renews
                    : (begins && is_new) || (renews && DKV_PLANTED(RENEW_CREATES))) {
        *result = DKV_STEP_RUNNING;
        return set_running(at, edit);
    } else if (runs) {
        *result = end_running(at, edit, step, dkv_le64(stored.value.data + 1));
    } else if (begins || renews || step->kind == DKV_STEP_COMMIT_STAGED) {
        *result = DKV_STEP_ABORTED;
    }
    return DKV_OK;
}

/* Whether the attempt may have had a decision that is gone by now. No replica of a key forgets
 * anything that is later than the time which all of them have closed (heal/horizon.h). */
static bool may_be_forgotten(const dkv_replica *replica, const dkv_record *stored, dkv_version id) {
    const dkv_trust *trust = replica->options.trust;
    return !dkv_version_is_none(stored->version) || trust->closed >= id.hlc ||
           trust->horizons.latest >= id.hlc || DKV_PLANTED(DOUBT_LATE_ABORT);
}

static dkv_step decide(const dkv_replica *replica, dkv_edit *edit, const dkv_step *step) {
    dkv_record stored = dkv_edit_record(edit); /* it counts even if it has expired */
    uint64_t fence_ms = dkv_hlc_ms(step->id.hlc) + DKV_FENCE_MS;
    bool is_decided = stored.kind == DKV_KIND_VALUE && stored.value.len;
    bool is_late = dkv_hlc_ms(edit->ballot.hlc) >= fence_ms || !dkv_version_is_none(stored.version);
    if (step->kind == DKV_STEP_FINISH) {
        if (stored.type == DKV_TYPE_COMMIT) set_state(edit, letter_until_fence("f", step->id));
        return (dkv_step){.kind = DKV_STEP_DONE};
    }
    if (stored.type == DKV_TYPE_COMMIT) {
        return (dkv_step){.kind = DKV_STEP_COMMITTED, .state.bytes = stored.value};
    }
    if (!is_decided && step->kind == DKV_STEP_COMMIT && (!is_late || DKV_PLANTED(NO_FENCE))) {
        uint64_t end = DKV_PLANTED(END_DECISION_EARLY) ? fence_ms : 0;
        set_state(edit, (dkv_state){true, DKV_TYPE_COMMIT, end, .bytes = step->state.bytes});
        return (dkv_step){.kind = DKV_STEP_COMMITTED};
    }
    bool is_unsure = is_late && may_be_forgotten(replica, &stored, step->id);
    dkv_slice letter = is_decided ? stored.value : dkv_slice_of(is_unsure ? "l" : "a");
    bool only_reads = step->kind == DKV_STEP_SEAL && DKV_PLANTED(DECIDE_BY_READ);
    if (!is_decided && !DKV_PLANTED(ABORT_BY_READ) && !only_reads) {
        set_state(edit, (dkv_state){true, DKV_TYPE_STRING, fence_ms, .bytes = letter});
    }
    if (letter.data[0] == 'f') return (dkv_step){.kind = DKV_STEP_COMMITTED};
    bool is_sure = letter.data[0] == 'a' || step->kind == DKV_STEP_COMMIT;
    return (dkv_step){.kind = is_sure ? DKV_STEP_ABORTED : DKV_STEP_LATE};
}

/* Asserts rules 5 and 7 of transaction/transaction.h for a step that has changed a decision. */
static void assert_decision(const dkv_edit *before, const dkv_edit *now, const dkv_step *step) {
    dkv_record stored = dkv_edit_record(before);
    uint64_t fence_ms = dkv_hlc_ms(step->id.hlc) + DKV_FENCE_MS;
    bool was_decided = stored.kind == DKV_KIND_VALUE && stored.value.len;
    assert((step->kind == DKV_STEP_FINISH ? stored.type == DKV_TYPE_COMMIT : !was_decided) &&
           "rule 5");
    if (now->value.type == DKV_TYPE_COMMIT) {
        assert((dkv_hlc_ms(now->ballot.hlc) < fence_ms || DKV_PLANTED(NO_FENCE)) && "rule 5");
        assert((!now->end || DKV_PLANTED(END_DECISION_EARLY)) && "rule 7");
    } else {
        assert(now->end == fence_ms && "rules 1 and 7");
    }
}

/* ---- updates ---- */

static void block(const dkv_moment *at, dkv_update *u, const dkv_step *holder) {
    dkv_version blocker = holder ? holder->id : (dkv_version){0};
    if (dkv_version_cmp(u->blocker, blocker)) u->blocked_ns = at->now_ns;
    u->blocker = blocker;
    u->blocker_age = holder ? holder->age : 0;
    u->is_blocked = true;
}

static int keep_result(dkv_replica *replica, dkv_update *u, const dkv_step *result) {
    uint8_t head[ANSWER_HEAD + STEP_HEAD] = {DKV_ANSWER_BYTES};
    if (replica->kept_bytes + result->state.bytes.len > KEPT_BYTES_MAX && result->state.bytes.len)
        return DKV_ERR_BUSY;
    int err = append_step(&u->value, head, ANSWER_HEAD, result);
    replica->kept_bytes += u->value.len;
    return err;
}

static int run_decision(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                        write_request *w, const dkv_step *step) {
    dkv_step result = {0};
    /* The result of a heavy attempt's step has no bytes, so it is kept after the change. */
    int err = dkv_buf_reserve(&w->update->value, ANSWER_HEAD + STEP_HEAD + STATE_HEAD);
    if (!err) err = decide_heavy(at, edit, step, &result.kind);
    if (err || result.kind) return err ? err : keep_result(replica, w->update, &result);
    dkv_edit before = *edit;
    result.kind = DKV_STEP_UNCHECKED;
    bool is_checked = !step->checks.len ||
                      (edit->is_offer && (DKV_PLANTED(SKIP_OWN_CHECK) ||
                                          dkv_checks_hold(replica, w->r.hash.token, step->checks)));
    w->update->is_patient = step->has_state;
    if (is_checked) result = decide(replica, edit, step);
    if (edit->changes != before.changes) assert_decision(&before, edit, step);
    if (edit->changes != before.changes && result.kind == DKV_STEP_COMMITTED) {
        edit->checks = step->checks;
        edit->receipts = step->receipts;
    }
    if (DKV_PLANTED(DECIDE_BY_READ)) edit->seals = false;
    if (step->kind == DKV_STEP_SEAL) result = (dkv_step){.kind = result.kind, .id = edit->ballot};
    err = keep_result(replica, w->update, &result);
    if (err) *edit = before;
    return err;
}

static int run_stage(dkv_replica *replica, dkv_edit *edit, write_request *w, const dkv_step *step,
                     const dkv_step *holder) {
    bool is_own = holder && !dkv_version_cmp(holder->id, step->id);
    bool counts = is_own && step->has_state && !DKV_PLANTED(STAGE_ANY_PART);
    uint64_t n_parts = counts ? count_parts(edit) : step->watch.since;
    bool is_lost = !is_own || n_parts < step->watch.since;
    dkv_step result = {.kind = is_lost ? DKV_STEP_LOST : DKV_STEP_DONE};
    int err = keep_result(replica, w->update, &result);
    if (err || is_lost || n_parts > step->watch.since) return err;
    return stage(replica, edit, w->r.hash.token, step, holder);
}

/* PEEK and LOCK of a key without a lock. If somebody may have to announce an expired value, the
 * lock keeps it, because the attempt may change nothing (replica/notifier.h, rule 6). It also keeps
 * one that may still live by other clocks: the next attempt needs its end (transaction/one_time.c).
 */
static int run_read(dkv_replica *replica, dkv_edit *edit, write_request *w, const dkv_step *step) {
    dkv_step result = found(replica, edit, w->r.hash.token);
    dkv_state kept = result.state;
    bool tells = dkv_has(replica->options.features->level, DKV_FEATURE_ONE_TIME);
    if (dkv_edit_hides_expired(edit) && (edit->keeps_expired || tells)) {
        dkv_record stored = edit->before;
        bool is_recent =
            dkv_hlc_ms(edit->ballot.hlc) < dkv_end_ms(stored.expires_ms) + 2 * DKV_DRIFT_MAX_MS;
        result.state = dkv_ended_state(&stored);
        if (dkv_record_names_pages(&stored)) stored = dkv_record_remains(&stored);
        if ((edit->keeps_expired || is_recent) && !DKV_PLANTED(LOCK_DROPS_EXPIRED))
            kept = (dkv_state){true, stored.type, stored.expires_ms, .bytes = stored.value};
    }
    int err = keep_result(replica, w->update, &result);
    return err || step->kind == DKV_STEP_PEEK ? err : lock(edit, step, kept, NULL);
}

static int run_step(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, write_request *w,
                    const dkv_step *holder) {
    dkv_update *u = w->update;
    dkv_step step, result = {.kind = DKV_STEP_DONE};
    if (!read_step(w->asked.value, COMMAND_HEAD, &step)) return DKV_ERR_PROTOCOL;
    switch (step.kind) {
    case DKV_STEP_PEEK:
    case DKV_STEP_LOCK:
        if (holder && dkv_age_is_heavy(holder->age)) {
            result = (dkv_step){.kind = DKV_STEP_HELD, .id = holder->id, .age = holder->age};
            replica->hooks.lock_is_stale(replica, at, holder->id, w->r.database, w->r.key);
        } else if (holder && must_yield(at, u, &step, holder)) {
            result.kind = DKV_STEP_YIELD;
        } else if (holder || edit->may_have_ended) {
            block(at, u, holder);
            return DKV_OK;
        } else {
            return run_read(replica, edit, w, &step);
        }
        break;
    case DKV_STEP_CHECK:
        if (!is_intact(replica, edit, w->r.hash.token, &step, holder)) result.kind = DKV_STEP_LOST;
        break;
    case DKV_STEP_STAGE: return run_stage(replica, edit, w, &step, holder);
    case DKV_STEP_UNLOCK: {
        int err = keep_result(replica, u, &result);
        if (!err) unlock(edit, &step, holder);
        return err;
    }
    case DKV_STEP_BEGIN:
    case DKV_STEP_RENEW:
    case DKV_STEP_COMMIT_STAGED:
    case DKV_STEP_QUIT:
    case DKV_STEP_COMMIT:
    case DKV_STEP_ABORT:
    case DKV_STEP_FINISH: return run_decision(replica, at, edit, w, &step);
    case DKV_STEP_SEAL:
        edit->seals = !DKV_PLANTED(SEAL_BY_READ);
        if (!dkv_version_is_none(step.id)) return run_decision(replica, at, edit, w, &step);
        result.id = edit->seals ? edit->ballot : edit->before.version;
        /* Names the write whose value gets a new version by this seal. */
        if (edit->value.is_present && !holder && !edit->changes)
            result.watch.version = edit->last_write;
        break;
    default: return DKV_ERR_PROTOCOL;
    }
    return keep_result(replica, u, &result);
}

bool dkv_steps_intercept(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                         write_request *w) {
    dkv_update *u = w->update;
    dkv_step lock;
    bool is_locked =
        edit->value.is_present && dkv_lock_read(edit->value.type, edit->value.bytes, &lock);
    u->is_blocked = false;
    if (!w->asked.peer.is_step) {
        if (DKV_PLANTED(HAND_IN_LOCK) && u->parked_ns) return false;
        if (is_locked || edit->may_have_ended) block(at, u, is_locked ? &lock : NULL);
        return u->is_blocked;
    }
    uint32_t changes = edit->changes;
    dkv_replica_drop(replica, &u->value);
    u->err = run_step(replica, at, edit, w, is_locked ? &lock : NULL);
    u->why = u->err == DKV_ERR_BUSY ? TOO_MANY_VALUES : dkv_err_sentence(u->err);
    if (u->err) dkv_replica_drop(replica, &u->value);
    u->was_present = true; /* so the reply has the version of a tombstone, too */
    u->has_changed = edit->changes > changes || (u->step == DKV_STEP_SEAL && edit->seals);
    u->change = edit->changes;
    return true;
}

/* ---- bundles ---- */

static bool is_simple(const dkv_replica *replica, const dkv_edit *edit, uint64_t token,
                      const dkv_step *step, const dkv_step *holder) {
    bool is_own = holder && !dkv_version_cmp(holder->id, step->id);
    switch (step->kind) {
    case DKV_STEP_PEEK:
    case DKV_STEP_LOCK: return !holder;
    case DKV_STEP_CHECK: return is_intact(replica, edit, token, step, holder);
    case DKV_STEP_UNLOCK: return is_own;
    case DKV_STEP_STAGE:
        if (step->source || step->watch.since || step->state.is_staged) return false;
        return is_own && is_valid_stage(step) && !(step->has_state && count_parts(edit));
    default: return false;
    }
}

bool dkv_step_run_simply(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, uint64_t token,
                         const dkv_step *step, dkv_buf *answers) {
    uint8_t head[ANSWER_HEAD + STEP_HEAD] = {DKV_ANSWER_BYTES};
    dkv_step holder = {0}, result = {.kind = DKV_STEP_DONE};
    bool is_locked =
        edit->value.is_present && dkv_lock_read(edit->value.type, edit->value.bytes, &holder);
    if (edit->may_have_ended && !dkv_replica_lives_now(replica, at, edit->end)) return false;
    edit->may_have_ended = false;
    if (!is_simple(replica, edit, token, step, is_locked ? &holder : NULL)) return false;
    if (step->kind == DKV_STEP_PEEK || step->kind == DKV_STEP_LOCK)
        result = found(replica, edit, token);
    if (answers && append_step(answers, head, ANSWER_HEAD, &result)) return false;
    if (step->kind == DKV_STEP_LOCK) return !lock(edit, step, result.state, NULL);
    if (step->kind == DKV_STEP_STAGE) return !lock(edit, &holder, holder.state, &step->state);
    if (step->kind == DKV_STEP_UNLOCK) unlock(edit, step, &holder);
    return true;
}
