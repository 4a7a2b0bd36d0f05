#include "node/erasure.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/steps.h"
#include "heal/sweeps.h"
#include "model/commands.h"
#include "node/internal.h"
#include "replica/expiry.h"
#include "store/rewrite.h"
#include "value/value.h"

#define WATCHED_MAX 64u    /* records that are read or watched at a time */
#define STEP_ENTRIES 1024u /* of the index; then the stage KEYS pauses */
#define STEP_MS 1u
#define BYTES_PER_MS 65536u /* large values make that pause longer */
#define LOOK_MS 2u          /* until the first look whether a record was replaced; it doubles ... */
#define RETRY_MS 1000u      /* ... up to this, and then the node tries again */
#define POLL_MS 50u         /* in the later stages */
#define ABANDONED_MS 60000u
#define PURGE "dkv.purge"

typedef struct dkv_erasure {
    task task; /* first: a task is cast to its erasure. It has only a timer */
    dkv_erasure_progress progress;
    int64_t begun_ns, polled_ns;
    uint64_t time_ms;     /* of the cluster, soon after it began; 0: not known yet */
    uint64_t first_token; /* the stage KEYS begins here, and ends before it */
    dkv_key_hash next;
    bool has_wrapped, has_next;
    unsigned n_watched;
    uint64_t damaged_records; /* of the store, when it began */
} erasure;

/* A key whose record is being read, or must be replaced. */
typedef struct watched {
    task task; /* first, likewise */
    erasure *erasure;
    dkv_key_hash hash;
    dkv_version version; /* that must be replaced */
    uint32_t pause_ms;
} watched;

/* ---- one key ---- */

static bool has_expired(const erasure *e, const dkv_record *record) {
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    return end_ms && end_ms <= e->time_ms && record->value.len && !DKV_PLANTED(SPARE_EXPIRED);
}

static bool has_expired_fields(const erasure *e, const dkv_record *record) {
    dkv_field_ends ends;
    return dkv_field_ends_read(record->type, record->value, &ends) && ends.first_ms <= e->time_ms;
}

/* A later lock may bring back a state that has expired. */
static bool must_be_resolved(const erasure *e, const dkv_record *record) {
    dkv_record state = *record;
    if (dkv_hlc_ms(dkv_unfinished_id(record).hlc) <= e->time_ms + DKV_DRIFT_MAX_MS) return true;
    return record->database < DKV_DATABASES && dkv_record_unwrap_lock(&state) &&
           (has_expired(e, &state) || has_expired_fields(e, &state));
}

/* Without memory, the next try does it. */
static void purge(dkv_replica *replica, const dkv_moment *at, erasure *e, const dkv_record *hash) {
    dkv_slice args[] = {dkv_slice_of(PURGE), hash->key};
    dkv_buf commands = {0};
    if (replica->options.features->level < dkv_command_find(args[0])->level) {
        e->progress.obstacle = "a hash has expired fields: run `dkv upgrade finish` first";
    } else if (!dkv_commands_add(&commands, (dkv_args){args, 2})) {
        dkv_coordinator_begin(replica, at, (reply_to){.link = NOBODY},
                              &(dkv_request){.op = DKV_OP_COMMAND,
                                             .level = DKV_LEVEL_QUORUM,
                                             .local.announces = DKV_NOTIFY_HEXPIRED,
                                             .peer.no_touch = true,
                                             .database = hash->database,
                                             .key = hash->key,
                                             .commands = dkv_buf_slice(&commands)});
    }
    dkv_buf_free(&commands);
}

/* Returns false if the record is clean. Otherwise sees to it that it is replaced. */
static bool replace(dkv_replica *replica, const dkv_moment *at, const watched *w,
                    const dkv_record *record) {
    erasure *e = w->erasure;
    if (record->kind != DKV_KIND_VALUE) return false;
    if (dkv_shares_find(&replica->options.placement->shares, w->hash.token) < 0) return true;
    if (dkv_type_is_unfinished(record->type)) {
        if (!must_be_resolved(e, record) || DKV_PLANTED(SPARE_LOCKS)) return false;
        dkv_store_note_unfinished(replica->options.store,
                                  (dkv_unfinished){w->hash, record->version});
    } else if (record->database < DKV_DATABASES && has_expired(e, record)) {
        dkv_coordinator_delete_ended(replica, at, record, DKV_IF_ABSENT);
    } else if (has_expired_fields(e, record)) {
        purge(replica, at, e, record);
    } else {
        return false;
    }
    return true;
}

static void unwatch(dkv_replica *replica, watched *w) {
    w->erasure->n_watched--;
    dkv_replica_task_remove(replica, &w->task);
    free(w);
}

static void look_later(dkv_replica *replica, const dkv_moment *at, watched *w, uint32_t pause_ms) {
    w->pause_ms = pause_ms;
    dkv_replica_task_wake(replica, &w->task, at->now_ns + dkv_ns_of_ms(pause_ms));
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    watched *w = (watched *)t;
    erasure *e = w->erasure;
    if (event->err == DKV_ERR_IO) e->progress.obstacle = "a record cannot be read: check its disk";
    if (event->err || !e->time_ms || replica->is_stopping) {
        look_later(replica, at, w, RETRY_MS);
    } else if (replace(replica, at, w, &event->record)) {
        w->version = event->record.version;
        look_later(replica, at, w, LOOK_MS);
    } else {
        unwatch(replica, w);
    }
}

/* Reads the record, unless the last try to replace it may still succeed. */
static void look(dkv_replica *replica, const dkv_moment *at, task *t) {
    watched *w = (watched *)t;
    dkv_store *store = replica->options.store;
    dkv_store_entry entry;
    if (w->erasure->progress.stage != DKV_ERASURE_KEYS || dkv_store_peek(store, w->hash, &entry) ||
        entry.kind != DKV_KIND_VALUE) {
        unwatch(replica, w);
    } else if (replica->is_stopping) {
        return;
    } else if (!dkv_version_cmp(entry.version, w->version) && w->pause_ms < RETRY_MS) {
        look_later(replica, at, w, 2 * w->pause_ms);
    } else if (dkv_store_read(store, (dkv_slice){0}, w->hash, t->id)) {
        look_later(replica, at, w, POLL_MS);
    }
}

static const dkv_task_kind watched_kind = {.stored = record_read, .due = look};

/* NO_MEMORY. */
static int watch(dkv_replica *replica, const dkv_moment *at, erasure *e, dkv_key_hash hash) {
    watched *w = malloc(sizeof *w);
    if (!w) return DKV_ERR_NO_MEMORY;
    *w = (watched){.erasure = e, .hash = hash};
    e->n_watched++;
    int err = dkv_replica_task_add(replica, &w->task, &watched_kind);
    if (!err) err = dkv_replica_task_set_timer(replica, &w->task, INT64_MAX);
    if (err) {
        unwatch(replica, w);
    } else {
        look(replica, at, &w->task);
    }
    return err;
}

/* ---- the stages; each returns its pause ---- */

/* Moves e->next to the next entry of the index that is due, around the end of the ring. */
static bool find_next(const dkv_store *store, erasure *e, dkv_store_entry *entry) {
    bool is_found = e->has_next && !dkv_store_next(store, e->next, &e->next, entry);
    if (!is_found && !e->has_wrapped) {
        e->has_wrapped = true;
        is_found = !dkv_store_next(store, (dkv_key_hash){0}, &e->next, entry);
    }
    e->has_next = is_found && (!e->has_wrapped || e->next.token < e->first_token);
    return e->has_next;
}

static void enter(erasure *e, dkv_erasure_stage stage, uint64_t work) {
    e->progress = (dkv_erasure_progress){.stage = stage, .left = work, .total = work};
}

static uint64_t check_keys(dkv_replica *replica, const dkv_moment *at, erasure *e) {
    dkv_store *store = replica->options.store;
    dkv_store_entry entry;
    dkv_time now;
    if (!e->time_ms) {
        if (!dkv_replica_time(replica, at, dkv_replica_patient_until(replica, e->begun_ns), &now))
            return CLOCKS_MS;
        e->time_ms = now.latest_ms;
    }
    uint64_t bytes = 0;
    for (unsigned i = 0; i < STEP_ENTRIES && e->n_watched < WATCHED_MAX && bytes < DKV_VALUE_MAX &&
                         find_next(store, e, &entry);
         i++) {
        if (entry.kind == DKV_KIND_VALUE && watch(replica, at, e, e->next)) return POLL_MS;
        bytes += entry.len_bytes;
        e->progress.left -= e->progress.left > 0;
        e->has_next = dkv_key_hash_next(&e->next);
    }
    if (e->has_next || !e->has_wrapped) return STEP_MS + bytes / BYTES_PER_MS;
    if (e->n_watched) return POLL_MS;
    if (!DKV_PLANTED(SPARE_PAGES)) dkv_sweeps_demand(replica, at);
    enter(e, DKV_ERASURE_PAGES, dkv_sweeps_demanded(replica));
    return STEP_MS;
}

static uint64_t await_sweeps(dkv_replica *replica, erasure *e) {
    e->progress.left = dkv_sweeps_demanded(replica);
    if (e->progress.left) return POLL_MS;
    dkv_rewrite_begin(replica->options.store);
    enter(e, DKV_ERASURE_LOG, dkv_rewrite_continue(replica->options.store).left_bytes);
    return STEP_MS;
}

static uint64_t await_merge(dkv_replica *replica, erasure *e) {
    dkv_rewrite_state state = dkv_rewrite_continue(replica->options.store);
    e->progress.left = state.left_bytes;
    e->progress.obstacle = state.obstacle;
    if (state.is_done) enter(e, DKV_ERASURE_DONE, 0);
    return POLL_MS;
}

static uint64_t damaged_records(const dkv_replica *replica) {
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    return stats.damaged_records;
}

static void step(dkv_replica *replica, const dkv_moment *at, task *t) {
    erasure *e = (erasure *)t;
    uint64_t pause_ms = ABANDONED_MS;
    bool is_abandoned = at->now_ns >= e->polled_ns + dkv_ns_of_ms(ABANDONED_MS);
    if (replica->is_stopping || is_abandoned || damaged_records(replica) != e->damaged_records)
        enter(e, DKV_ERASURE_NONE, 0);
    switch (e->progress.stage) {
    case DKV_ERASURE_NONE: return;
    case DKV_ERASURE_KEYS: pause_ms = check_keys(replica, at, e); break;
    case DKV_ERASURE_PAGES: pause_ms = await_sweeps(replica, e); break;
    case DKV_ERASURE_LOG: pause_ms = await_merge(replica, e); break;
    case DKV_ERASURE_DONE: break;
    }
    dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(pause_ms));
}

static const dkv_task_kind erasure_kind = {.due = step};

/* ---- polls ---- */

/* NO_MEMORY. */
static int begin(dkv_node *node, const dkv_moment *at) {
    dkv_replica *replica = node->replica;
    erasure *e = node->erasure ? node->erasure : calloc(1, sizeof *e);
    if (!e) return DKV_ERR_NO_MEMORY;
    e->task.kind = &erasure_kind;
    if (!node->erasure && dkv_replica_task_set_timer(replica, &e->task, INT64_MAX)) {
        free(e);
        return DKV_ERR_NO_MEMORY;
    }
    node->erasure = e;
    e->begun_ns = at->now_ns;
    e->time_ms = 0;
    e->damaged_records = damaged_records(replica);
    e->first_token = dkv_rand_next(&replica->rand);
    e->next = (dkv_key_hash){e->first_token, 0};
    e->has_next = true;
    e->has_wrapped = false;
    enter(e, DKV_ERASURE_KEYS, dkv_store_digest(node->store, 0, UINT64_MAX).records);
    dkv_replica_task_wake(replica, &e->task, at->now_ns);
    return DKV_OK;
}

void dkv_erasure_answer(dkv_node *node, const dkv_moment *at, dkv_erasure_poll *poll) {
    poll->err = poll->begins ? begin(node, at) : DKV_OK;
    erasure *e = node->erasure;
    if (!e) return;
    e->polled_ns = at->now_ns;
    poll->progress = e->progress;
    bool needs_writes = e->progress.stage == DKV_ERASURE_KEYS && e->n_watched;
    if (needs_writes && dkv_store_admits(node->store, DKV_KIND_VALUE, 0) == DKV_ERR_NO_SPACE)
        poll->progress.obstacle = "its disk is full: make room first";
}
