/* Frees a disk that is full of expired values.
 *
 * Stores forget an expired value when the horizon has passed its end (heal/horizon.h). But the
 * horizon waits until the replicas have compared their records, and a node with a full disk cannot
 * take the values that it has missed. So the disk would stay full, and clients cannot even list the
 * keys that they would have to delete.
 *
 * Therefore a node with a full disk reads its records in a *pass*, if some of them should have been
 * forgotten by now. It lets a majority delete each such key on the condition that the key is
 * absent. Then merge frees the value's space. The pass goes on when the disk has room again,
 * because healing soon fills it with the missed values.
 *
 * Limit: such a deletion replaces a write at level ONE that the majority has not got yet. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/internal.h"

/* A pass looks at so many keys, and then pauses. */
#define STEP_KEYS 32u
#define STEP_MS 10u

typedef struct pass {
    task task; /* first: a task is cast to its pass */
    dkv_key_hash next;
    bool has_next;
    bool has_deleted;
    unsigned reads; /* in flight */
} pass;

/* The horizon has usually passed this time. */
static uint64_t overdue_ms(const dkv_replica *replica, const dkv_moment *at) {
    uint64_t age_ms = 2 * (uint64_t)replica->options.timing.forget_ms;
    return at->wall_ms > age_ms ? at->wall_ms - age_ms : 0;
}

static void end(dkv_replica *replica, const dkv_moment *at, pass *p) {
    uint32_t rest_ms = p->has_deleted ? 0 : replica->options.timing.forget_ms;
    replica->coordinator->reclaims_ns = at->now_ns + dkv_ns_of_ms(rest_ms);
    dkv_replica_task_remove(replica, &p->task);
    free(p);
}

static void pause(dkv_replica *replica, const dkv_moment *at, pass *p) {
    int64_t next_ns = at->now_ns + dkv_ns_of_ms(STEP_MS);
    if (dkv_replica_task_set_timer(replica, &p->task, next_ns)) end(replica, at, p);
}

static void read_more(dkv_replica *replica, const dkv_moment *at, task *t) {
    pass *p = (pass *)t;
    dkv_timers_cancel(&replica->timers, &t->timer); /* the last read sets it again */
    if (!p->has_next || replica->is_stopping) {
        end(replica, at, p);
        return;
    }
    dkv_store *store = replica->options.store;
    bool has_room = replica->counts.requests < DKV_REQUESTS_MAX / 2; /* the rest is for clients */
    for (unsigned i = 0; has_room && p->has_next && i < STEP_KEYS; i++) {
        dkv_store_entry entry;
        p->has_next = !dkv_store_next(store, p->next, &p->next, &entry);
        if (!p->has_next) break;
        /* If a record cannot be read now, the next pass meets it again. */
        p->reads +=
            entry.kind == DKV_KIND_VALUE && !dkv_store_read(store, (dkv_slice){0}, p->next, t->id);
        p->has_next = dkv_key_hash_next(&p->next);
    }
    if (!p->reads) pause(replica, at, p);
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    pass *p = (pass *)t;
    uint64_t end_ms = event->err ? 0 : dkv_end_ms(event->record.expires_ms);
    bool deletes = end_ms && end_ms <= overdue_ms(replica, at);
    p->has_deleted |= deletes;
    if (--p->reads == 0) pause(replica, at, p);
    if (!deletes) return;
    dkv_condition condition = DKV_PLANTED(RECLAIM_BLINDLY) ? DKV_IF_ANY : DKV_IF_ABSENT;
    dkv_coordinator_delete_ended(replica, at, &event->record, condition);
}

static const dkv_task_kind pass_kind = {.stored = record_read, .due = read_more};

void dkv_replica_reclaim(dkv_replica *replica, const dkv_moment *at) {
    if (at->now_ns < replica->coordinator->reclaims_ns) return;
    if (dkv_store_admits(replica->options.store, DKV_KIND_VALUE, 0) != DKV_ERR_NO_SPACE) return;
    if (!dkv_store_has_expired(replica->options.store, overdue_ms(replica, at))) return;
    if (DKV_PLANTED(AWAIT_HORIZON)) return;
    pass *p = calloc(1, sizeof *p);
    if (!p || dkv_replica_task_add(replica, &p->task, &pass_kind)) {
        free(p);
        return;
    }
    p->has_next = true;
    replica->coordinator->reclaims_ns = INT64_MAX;
    pause(replica, at, p);
}
