/* The life of a heavy request, from top to bottom (heavy.h). All of this runs in its fiber. */
#include "base/err.h"
#include "base/owner.h"
#include "coordinator/outcome/retry.h"
#include "model/publication.h"
#include "transaction/heavy_state.h"
#include "transaction/scaffold.h"
#include "value/request.h"
#include "value/transaction.h"

#define TRIES_MAX 8u
#define HEIRS_MAX 4u   /* rule 9 */
#define POLL_MS 20u    /* for room in the pool, and for a client that takes over */
#define NAME_WORK 500u /* of hashing a key, and of making or freeing its slot */

static bool fail(dkv_heavy *h, int err, const char *why) {
    dkv_heavy_stop(h, DKV_FAILS, &(dkv_reply){.err = err, .detail = dkv_slice_of(why)});
    return false;
}

static bool lack_memory(dkv_heavy *h) {
    return fail(h, DKV_ERR_NO_MEMORY, "the node is out of memory; nothing was changed");
}

/* ---- reading ---- */

static int add_named(void *user, const dkv_named_key *named) {
    dkv_heavy *h = user;
    dkv_attempt *a = &h->attempt;
    size_t n = a->n_slots;
    dkv_key_hash hash = dkv_hash_key(named->database, named->key);
    dkv_slot *slot = dkv_attempt_slot(h->replica, a, named->database, named->key, hash);
    if (!slot) return DKV_ERR_NO_MEMORY;
    /* A script may only read, and must not fail because the disk has no room for locks. */
    bool has_room = dkv_store_first_use(h->replica->options.store) <= DKV_USE_FINISH;
    slot->wants_lock |= named->writes && has_room && !DKV_PLANTED(LOAD_BEFORE_LOCK);
    slot->is_named_to_write |= named->writes;
    dkv_used_key key = {named->database, slot->key, hash, .slot = slot};
    int err = a->n_slots > n ? dkv_transaction_add_key(&h->t, key) : DKV_OK;
    return dkv_budget_spend(&h->budget, NAME_WORK) ? err : DKV_ERR_CANCELLED;
}

/* Rule 13 of transaction.h. */
static int name_receipt(dkv_heavy *h) {
    const dkv_request *asked = &h->t.kept.asked;
    uint8_t room[DKV_RECEIPT_KEY_MAX];
    return add_named(h, &(dkv_named_key){.database = DKV_DATABASE_RESERVED,
                                         .key = dkv_receipt_key(asked, room),
                                         .writes = asked->commands.len > 0});
}

static bool name_keys(dkv_heavy *h) {
    dkv_transaction *t = &h->t;
    if (t->kept.asked.transaction_id.len && name_receipt(h)) return lack_memory(h);
    if (dkv_transaction_keys(&t->kept.asked, add_named, h)) return lack_memory(h);
    for (size_t i = 0; i < t->n_keys; i++) t->keys[i].writes = t->keys[i].slot->is_named_to_write;
    return true;
}

/* Rule 4. */
static bool begin_decision(dkv_heavy *h) {
    dkv_attempt *a = &h->attempt;
    a->id = dkv_replica_issue_id(h->replica, &h->at);
    a->decision = a->id.hlc ? dkv_slot_of_decision(a) : NULL;
    if (!a->decision) return lack_memory(h);
    h->has_decision = true;
    if (dkv_heavy_decide(h, DKV_STEP_BEGIN) == DKV_STEP_RUNNING) return true;
    const char *why = "the transaction has changed nothing: it could not begin in time";
    dkv_heavy_stop(h, DKV_TRIES_AGAIN,
                   &(dkv_reply){.err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why)});
    return false;
}

static void read_slot(dkv_heavy *h, dkv_slot *slot) {
    if (!dkv_slot_needs_read(slot)) return;
    slot->expected_bytes = dkv_slot_expect_bytes(h->replica, slot);
    slot->was_guessed = true;
    dkv_heavy_send(h, slot, (dkv_step){.kind = slot->wants_lock ? DKV_STEP_LOCK : DKV_STEP_PEEK});
}

/* Rule 2. */
static bool read_keys(dkv_heavy *h) {
    const dkv_attempt *a = &h->attempt;
    bool locks = false;
    for (size_t i = 0; i < a->n_slots; i++) {
        dkv_slot *slot = a->slots[i];
        slot->wants_lock |= a->locks_all || dkv_map_get(&h->contested, slot->hash.token);
        locks |= slot->wants_lock;
        if (slot->wants_lock && slot->is_guess) slot->is_guess = slot->is_read = false;
    }
    if (locks && !h->has_decision && !begin_decision(h)) return false;
    return dkv_heavy_pass(h, read_slot);
}

static bool learn_time(dkv_heavy *h) {
    int64_t until_ns = dkv_replica_patient_until(h->replica, h->at.now_ns);
    while (!dkv_replica_time(h->replica, &h->at, until_ns, &h->attempt.now)) {
        if (!dkv_heavy_sleep(h, CLOCKS_MS)) return false;
    }
    dkv_attempt_give_times(h->replica, &h->at, &h->attempt);
    return true;
}

static void pages_loaded(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    dkv_heavy *h = DKV_OWNER(workspace, dkv_heavy, attempt.workspace);
    dkv_replica_task_wake(replica, &h->task, at->now_ns);
}

static bool load_pages(dkv_heavy *h) {
    dkv_workspace *w = &h->attempt.workspace;
    if (!dkv_workspace_lacks(w)) return true;
    if (!dkv_heavy_find_room(h)) return false;
    int err = dkv_workspace_load(h->replica, &h->at, w, pages_loaded);
    while (dkv_workspace_is_loading(w) && dkv_heavy_goes_on(h)) dkv_heavy_wait(h, INT64_MAX);
    if (!err) err = w->err;
    h->locks_all |= err == DKV_ERR_NOT_FOUND;
    dkv_reply reply = dkv_workspace_failure(err);
    if (err) dkv_heavy_stop(h, DKV_TRIES_AGAIN, &reply);
    return dkv_heavy_goes_on(h);
}

/* Returns when the results are final. */
static bool run(dkv_heavy *h) {
    int64_t asked_ns = h->at.now_ns;
    if (!name_keys(h) || !read_keys(h) || !learn_time(h)) return false;
    uint64_t asked_ms = dkv_replica_time_when(&h->at, h->attempt.now, asked_ns);
    for (;;) {
        h->attempt.read_ms = h->attempt.n_slots == 1 && !h->has_decision ? asked_ms : 0;
        h->budget.values_bytes = 0;
        dkv_attempt_settle_time(h->replica, &h->at, &h->attempt);
        bool is_final = dkv_attempt_run(h->replica, &h->at, &h->attempt);
        if (!dkv_heavy_find_room(h)) return false;
        if (is_final) return true;
        dkv_buf_free(&h->t.long_answers);
        if (!read_keys(h) || !load_pages(h)) return false;
        while (dkv_census_await(h->replica, &h->at, &h->attempt)) {
            if (!dkv_heavy_sleep(h, 1)) return false;
        }
    }
}

/* ---- checking ---- */

typedef struct staging {
    dkv_parts parts; /* first */
    dkv_heavy *h;
    dkv_slot *slot;
    uint32_t n; /* parts so far */
} staging;

/* Rule 6. An earlier pass may have sent some parts. */
static int send_part(dkv_parts *parts, dkv_slice scaffold, dkv_slice list) {
    staging *s = (staging *)parts;
    dkv_step step = {.kind = DKV_STEP_STAGE,
                     .has_state = true,
                     .watch.since = s->n++,
                     .state = dkv_state_of(&s->slot->edit),
                     .pages = list};
    if (s->n <= s->slot->n_parts || (DKV_PLANTED(SKIP_PARTS) && scaffold.len)) {
        return dkv_budget_spend(&s->h->budget, list.len) ? DKV_OK : DKV_ERR_CANCELLED;
    }
    s->slot->sends_part = scaffold.len;
    if (scaffold.len) step.state = (dkv_state){true, step.state.type, s->n, scaffold, true};
    dkv_heavy_send(s->h, s->slot, step);
    return !scaffold.len || dkv_heavy_await(s->h, s->slot) ? DKV_OK : DKV_ERR_CANCELLED;
}

static void check_slot(dkv_heavy *h, dkv_slot *slot) {
    if (slot->is_checked || !slot->is_read) return;
    bool is_left_out = DKV_PLANTED(DELETE_UNSTAGED) && !slot->edit.value.is_present;
    if (!slot->edit.changes || slot->is_staged || is_left_out) {
        dkv_step step = {.kind = DKV_STEP_CHECK};
        if (!slot->is_locked) step.watch = slot->found.watch;
        dkv_heavy_send(h, slot, step);
        return;
    }
    /* With half a batch, the round can be an offer. */
    size_t part_bytes = dkv_replica_page_batch_bytes(h->replica) / 2;
    staging s = {{&h->attempt.workspace.pages, part_bytes, send_part}, h, slot, 0};
    dkv_state state = dkv_state_of(&slot->edit);
    int err = dkv_parts_visit(&s.parts, state.type, state.bytes);
    if (err && err != DKV_ERR_CANCELLED) lack_memory(h);
}

/* A script has locked its keys before anybody knew whether it adds data (model/use.h). The own
 * index stands for those of the other replicas. */
static bool fits_index(dkv_heavy *h) {
    const dkv_attempt *a = &h->attempt;
    const dkv_store *store = h->replica->options.store;
    if (!dkv_store_index_is_full(store)) return true;
    if (dkv_store_index_admits_use(store, dkv_attempt_use(h->replica, a))) return true;
    for (size_t i = 0; i < a->n_slots; i++) {
        const dkv_slot *slot = a->slots[i];
        if (!slot->edit.changes || !slot->edit.value.is_present || slot->found.state.is_present)
            continue;
        return fail(h, DKV_ERR_NO_MEMORY, DKV_TRANSACTION_INDEX_FULL);
    }
    return true;
}

/* Stages the keys that change, and checks the others. Any later call checks all. */
static bool check(dkv_heavy *h) {
    dkv_attempt *a = &h->attempt;
    bool is_needed = a->n_slots > 1 || h->t.has_changed || h->has_heir;
    if (h->uses_gets && h->has_heir) { /* a check needs a majority, so the heir reads again */
        const char *why = "the client has repeated the read too often";
        dkv_heavy_stop(h, DKV_TRIES_AGAIN,
                       &(dkv_reply){.err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why)});
        return false;
    }
    h->has_heir = false;
    if (is_needed && !h->uses_gets && !dkv_heavy_pass(h, check_slot)) return false;
    for (size_t i = 0; i < a->n_slots; i++) {
        a->slots[i]->is_checked = a->slots[i]->sends_part = false;
        a->slots[i]->is_staged = a->slots[i]->edit.changes;
    }
    dkv_workspace_clear(h->replica, &a->workspace);
    dkv_heavy_count(h);
    return true;
}

/* ---- the client ---- */

bool dkv_heavy_has_client(dkv_heavy *h) {
    const dkv_effects *effects = h->at.effects;
    if (h->t.kept.asked.local.is_unanswered) return true;
    if (!h->gone_ns && !h->is_ending && !effects->is_awaited(effects->user, h->t.kept.to.id))
        h->gone_ns = h->at.now_ns;
    return !h->gone_ns;
}

static bool expects_heir(const dkv_heavy *h) {
    uint64_t ms = DKV_HEIR_MS + (h->t.len_bytes >> 20) * DKV_HEIR_MS_PER_MIB;
    return !h->takes_no_heir && h->at.now_ns < h->gone_ns + dkv_ns_of_ms(ms);
}

/* Whether a repeat of the request may have reached the node, and wait for memory. */
static bool may_be_unread(const dkv_heavy *h) {
    return h->replica->pool->n_unread && h->t.len_bytes > DKV_VALUE_MAX &&
           !DKV_PLANTED(COMMIT_PAST_UNREAD);
}

/* Whether a client loses nothing with these answers. */
static bool are_trivial(dkv_slice answers) {
    dkv_publications_take(&answers);
    while (answers.len) {
        dkv_answer_kind kind = dkv_answers_next(&answers).kind;
        if (kind == DKV_ANSWER_BYTES || kind == DKV_ANSWER_ERROR) return false;
    }
    return true;
}

static bool fail_without_client(dkv_heavy *h) {
    return fail(h, DKV_ERR_CANCELLED, "the client has closed its connection; nothing was changed");
}

/* Rule 9. Returns whether the attempt may commit. */
static bool await_client(dkv_heavy *h) {
    dkv_slice answers = dkv_buf_slice(&h->t.long_answers);
    for (;;) {
        if (h->has_heir && !DKV_PLANTED(KEEP_OLD_CHECKS)) {
            bool is_last = ++h->n_heirs >= HEIRS_MAX || DKV_PLANTED(TAKE_ONE_HEIR);
            h->takes_no_heir = is_last && h->t.has_changed && are_trivial(answers);
            if (!check(h)) return false;
        } else if (dkv_heavy_has_client(h)) {
            return true;
        } else if (!expects_heir(h)) {
            bool is_harmless = !h->t.has_changed || (are_trivial(answers) && !may_be_unread(h));
            return is_harmless || DKV_PLANTED(COMMIT_FOR_NOBODY) || fail_without_client(h);
        } else if (!dkv_heavy_sleep(h, POLL_MS)) {
            return false;
        }
    }
}

/* ---- the end ---- */

static void commit(dkv_heavy *h) {
    dkv_attempt *a = &h->attempt;
    if (h->at.now_ns >= h->commits_until_ns && !DKV_PLANTED(COMMIT_AT_DEADLINE)) {
        fail(h, DKV_ERR_DEADLINE, DKV_HEAVY_TOO_LATE);
        return;
    }
    h->phase = DKV_HEAVY_COMMITS;
    dkv_step_kind result = dkv_heavy_decide(h, DKV_STEP_COMMIT_STAGED);
    if (!result) result = dkv_heavy_decide(h, DKV_STEP_QUIT);
    a->is_committed = result == DKV_STEP_ALL_STAGED;
    h->has_decision = false;
    h->is_in_doubt = !result;
    if (a->is_committed) return;
    h->phase = DKV_HEAVY_WORKS;
    const char *why = result ? "the transaction has changed nothing: it could not commit in time"
                             : DKV_COMMIT_UNKNOWN;
    bool tries_again = result || DKV_PLANTED(HEAVY_AFTER_UNKNOWN);
    dkv_heavy_stop(h, tries_again ? DKV_TRIES_AGAIN : DKV_FAILS,
                   &(dkv_reply){.err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why)});
    if (!tries_again) h->error.reply.outcome = DKV_OUTCOME_UNKNOWN;
}

static void answer(dkv_heavy *h) {
    dkv_transaction *t = &h->t;
    dkv_reply reply = dkv_transaction_result(h->replica, t);
    dkv_pooled *pooled = NULL;
    if (h->verdict) {
        reply = h->error.reply;
        reply.detail = dkv_slice_of(h->error.why);
    } else if (!reply.err && !reply.is_repeated) {
        reply.answers = dkv_buf_slice(&t->long_answers);
        reply.pooled = pooled = dkv_pooled_new(h->replica->pool, &t->long_answers);
        dkv_heavy_count(h);
    }
    /* Its duration says nothing about the node. */
    if (!reply.err) t->kept.to.begun_ns = 0;
    dkv_transaction_touch(h->replica, &h->at, t);
    dkv_retry_or_reply(h->replica, &h->at, &t->kept, (dkv_ended_try){.reply = &reply});
    dkv_pooled_release(pooled);
    h->is_answered = true;
}

static void unlock_slot(dkv_heavy *h, dkv_slot *slot) {
    bool takes_staged = h->attempt.is_committed && slot->edit.changes;
    dkv_step step = {.kind = DKV_STEP_UNLOCK, .has_state = takes_staged, .state.is_staged = true};
    if (slot->is_locked) dkv_heavy_send(h, slot, step);
}

/* Answers, unless the request makes another attempt. */
static void end_attempt(dkv_heavy *h) {
    dkv_attempt *a = &h->attempt;
    bool tries_again =
        h->verdict == DKV_MAKES_ROOM || (h->verdict == DKV_TRIES_AGAIN && ++h->tries < TRIES_MAX);
    if (h->is_ending) return;
    h->replica->counts.aborted_attempts += h->verdict && h->phase != DKV_HEAVY_WAITS;
    if (!tries_again && !h->is_answered) answer(h);
    h->phase = DKV_HEAVY_TIDIES;
    h->budget.why = NULL;
    dkv_workspace_clear(h->replica, &a->workspace);
    dkv_buf_free(&h->t.long_answers);
    dkv_heavy_count(h);
    dkv_step_kind result = DKV_STEP_NONE;
    if (h->has_decision || h->is_in_doubt) result = dkv_heavy_decide(h, DKV_STEP_QUIT);
    a->is_committed |= result == DKV_STEP_ALL_STAGED;
    while (a->n_in_flight && !h->is_ending) dkv_heavy_wait(h, INT64_MAX);
    bool is_open =
        h->is_in_doubt && !result; /* the locks stay until a node can read the decision */
    bool is_free = !is_open && dkv_heavy_pass(h, unlock_slot);
    if (a->is_committed) is_open = !is_free || !dkv_heavy_decide(h, DKV_STEP_FINISH);
    if (is_open && dkv_replica_leave_phase(h->replica) > DKV_LEAVE_DRAINS)
        h->replica->transactions->n_left_commits++;
}

static void free_attempt(dkv_heavy *h) {
    dkv_attempt *a = &h->attempt;
    dkv_workspace_clear(h->replica, &a->workspace);
    dkv_attempt_free_slots(h->replica, a);
    dkv_census_end(h->replica, &h->t);
    *a = (dkv_attempt){0};
    dkv_buf_free(&h->t.long_answers);
    dkv_replica_drop(h->replica, &h->t.answers);
    h->t.n_keys = h->t.names_len = h->budget.values_bytes = 0;
    h->has_decision = h->is_in_doubt = h->takes_no_heir = false;
    h->n_heirs = 0;
    h->verdict = DKV_GOES_ON;
    h->renews_ns = 0;
    dkv_heavy_count(h);
}

/* ---- the beginning ---- */

static bool await_turn(dkv_heavy *h) {
    dkv_pool *pool = h->replica->pool;
    h->phase = DKV_HEAVY_WAITS;
    if (h->tries) dkv_heavy_sleep(h, 1 + (uint32_t)dkv_rand_below(&h->replica->rand, POLL_MS));
    pool->n_waiting++;
    while (!dkv_heavy_has_turn(h) && dkv_heavy_sleep(h, POLL_MS)) {
        if (h->gone_ns && !expects_heir(h)) fail_without_client(h);
    }
    pool->n_waiting--;
    return dkv_heavy_goes_on(h);
}

static void attempt(dkv_heavy *h) {
    dkv_transaction *t = &h->t;
    h->phase = DKV_HEAVY_WORKS;
    h->has_heir = false;
    h->attempt = (dkv_attempt){.age = t->age,
                               .members = {t, t},
                               .level = t->kept.asked.level,
                               .awaits_all = t->kept.asked.awaits_all,
                               .locks_all = h->locks_all,
                               .guesses = !h->locks_all,
                               .budget = &h->budget,
                               .workspace.is_pooled = true};
    t->attempt = &h->attempt;
    t->blind_runs = 0;
    t->seed = dkv_rand_next(&h->replica->commands_rand);
    t->use = (uint8_t)dkv_writes_use(dkv_commands_needs(t->kept.asked.commands).room,
                                     t->kept.asked.peer.paid);
    if (run(h) && fits_index(h) && check(h) && await_client(h) && t->has_changed) commit(h);
}

void dkv_heavy_live(void *heavy) {
    dkv_heavy *h = heavy;
    while (!h->is_answered && !h->is_ending) {
        if (await_turn(h)) attempt(h);
        end_attempt(h);
        free_attempt(h);
    }
}
