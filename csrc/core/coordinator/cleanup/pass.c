#include "coordinator/cleanup/pass.h"

#include <stdlib.h>

#include "base/err.h"

/* A pass pauses after so many reads, or entries of the index. */
#define STEP_READS 32u
#define STEP_ENTRIES 1024u
#define BYTES_PER_MS 65536u /* large values make its pauses longer */

static void pause(dkv_replica *replica, const dkv_moment *at, dkv_pass *p) {
    uint64_t pause_ms = p->kind->pause_ms + p->step_bytes / BYTES_PER_MS;
    dkv_replica_task_wake(replica, &p->task, at->now_ns + dkv_ns_of_ms(pause_ms));
    p->step_bytes = 0;
}

static void read_next(dkv_replica *replica, dkv_pass *p) {
    dkv_store *store = replica->options.store;
    dkv_store_entry entry;
    p->has_next = !dkv_store_next(store, p->next, &p->next, &entry);
    if (!p->has_next) return;
    if (entry.kind == DKV_KIND_VALUE &&
        (!p->kind->wants || p->kind->wants(replica, p->next, &entry))) {
        int err = dkv_store_read(store, (dkv_slice){0}, p->next, p->task.id);
        p->has_skipped |= err != DKV_OK;
        p->reads += !err;
        p->step_bytes += entry.len_bytes;
    }
    p->has_next = dkv_key_hash_next(&p->next);
}

static void read_more(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_pass *p = (dkv_pass *)t;
    if (!p->has_next || replica->is_stopping) {
        p->kind->ended(replica, at, p);
        dkv_replica_task_remove(replica, t);
        free(p);
        return;
    }
    bool has_room = replica->counts.requests < DKV_REQUESTS_MAX / 2; /* the rest is for clients */
    for (unsigned i = 0; has_room && p->has_next && i < STEP_ENTRIES; i++) {
        read_next(replica, p);
        has_room = p->reads < STEP_READS && p->step_bytes < DKV_VALUE_MAX;
    }
    if (!p->reads) pause(replica, at, p);
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    dkv_pass *p = (dkv_pass *)t;
    p->has_skipped |= event->err != DKV_OK;
    if (--p->reads == 0) pause(replica, at, p);
    if (!event->err) p->was_of_use |= p->kind->met(replica, at, &event->record);
}

static const dkv_task_kind pass_kind = {.stored = record_read, .due = read_more};

int dkv_pass_begin(dkv_replica *replica, const dkv_moment *at, const dkv_pass_kind *kind) {
    dkv_pass *p = malloc(sizeof *p);
    if (!p) return DKV_ERR_NO_MEMORY;
    *p = (dkv_pass){.kind = kind, .has_next = true};
    if (dkv_replica_task_add(replica, &p->task, &pass_kind) ||
        dkv_replica_task_set_timer(replica, &p->task, INT64_MAX)) {
        dkv_replica_task_remove(replica, &p->task);
        free(p);
        return DKV_ERR_NO_MEMORY;
    }
    pause(replica, at, p);
    return DKV_OK;
}
