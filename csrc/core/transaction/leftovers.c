/* Resolves attempts whose coordinator has gone, although nobody waits for their keys
 * (transaction.h, rule 8). Otherwise a locked key would never expire, and a commit would stay.
 *
 * The store lists each lock and commit that it gets, or that scrub finds. A *pass* takes this list,
 * and looks at it AGE_MS later. By then nearly all these records have been replaced. */
#include <stdlib.h>

#include "transaction/internal.h"

#define AGE_MS 2500u

/* A pass looks at so many entries, reads so many records, and then pauses. */
#define STEP_ENTRIES 1024u
#define STEP_READS 32u
#define STEP_MS 2u

typedef struct dkv_leftovers {
    task task;    /* first */
    dkv_buf list; /* of dkv_unfinished */
    size_t next;
    unsigned reads; /* in flight */
} pass;

static void pass_del(dkv_replica *replica, task *self) {
    dkv_replica_task_remove(replica, self);
    dkv_buf_free(&((pass *)self)->list);
    replica->transactions->leftovers = NULL;
    free(self);
}

static void pass_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    pass *p = (pass *)self;
    dkv_store *store = replica->options.store;
    const dkv_unfinished *all = (const dkv_unfinished *)(const void *)p->list.data;
    size_t n = replica->is_stopping ? 0 : p->list.len / sizeof *all;
    for (unsigned i = 0; i < STEP_ENTRIES && p->next < n && p->reads < STEP_READS; i++) {
        const dkv_unfinished *one = &all[p->next++];
        if (!dkv_store_note_unfinished(store, *one)) continue; /* else the next pass looks again */
        p->reads += !dkv_store_read(store, (dkv_slice){0}, one->hash, self->id);
    }
    if (p->next < n || p->reads) {
        dkv_replica_task_wake(replica, self, at->now_ns + dkv_ns_of_ms(STEP_MS));
    } else {
        pass_del(replica, self);
    }
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    const dkv_record *record = &event->record;
    ((pass *)t)->reads--;
    dkv_version id = event->err ? (dkv_version){0} : dkv_unfinished_id(record);
    if (dkv_version_is_none(id) || DKV_PLANTED(KEEP_LEFTOVERS)) return;
    dkv_step lock;
    if (dkv_lock_read(record->type, record->value, &lock) &&
        dkv_lock_is_spared(id, lock.age, at->wall_ms)) {
        return; /* the next pass looks again */
    }
    dkv_slice key = dkv_type_is_lock(record->type) ? record->key : (dkv_slice){0};
    dkv_attempt_resolve(replica, at, id, record->database, key);
}

static const dkv_task_kind pass_kind = {.stored = record_read, .due = pass_due, .del = pass_del};

bool dkv_leftovers_are_due(const dkv_replica *replica) {
    return !replica->transactions->leftovers && dkv_store_has_unfinished(replica->options.store) &&
           !replica->is_stopping;
}

void dkv_leftovers_tick(dkv_replica *replica, const dkv_moment *at) {
    if (!dkv_leftovers_are_due(replica)) return;
    dkv_buf list = dkv_store_take_unfinished(replica->options.store);
    pass *p = calloc(1, sizeof *p);
    if (!p || dkv_replica_task_set_timer(replica, &p->task, at->now_ns + dkv_ns_of_ms(AGE_MS))) {
        dkv_buf_free(&list); /* scrub finds them again */
        free(p);
        return;
    }
    p->list = list;
    replica->transactions->leftovers = p;
    if (dkv_replica_task_add(replica, &p->task, &pass_kind)) pass_del(replica, &p->task);
}

/* ---- for barriers ---- */

static bool is_newest(const dkv_replica *replica, const dkv_unfinished *one,
                      dkv_store_entry *entry) {
    return !dkv_store_peek(replica->options.store, one->hash, entry) &&
           !dkv_version_cmp(entry->version, one->version);
}

/* Drops the replaced records from place `first` on, so that frequent barriers stay cheap. */
static void drop_replaced(const dkv_replica *replica, dkv_buf *list, size_t first) {
    dkv_unfinished *all = (dkv_unfinished *)(void *)list->data;
    dkv_store_entry entry;
    size_t kept = first;
    for (size_t i = first; i < list->len / sizeof *all; i++) {
        if (is_newest(replica, &all[i], &entry)) all[kept++] = all[i];
    }
    list->len = kept * sizeof *all;
}

int dkv_leftovers_list_locks(dkv_replica *replica, dkv_buf *list) {
    pass *p = replica->transactions->leftovers;
    if (p) drop_replaced(replica, &p->list, p->next);
    int err = p ? dkv_buf_append(list, dkv_buf_slice(&p->list)) : DKV_OK;
    dkv_buf recent = dkv_store_take_unfinished(replica->options.store);
    const dkv_unfinished *all = (const dkv_unfinished *)(const void *)recent.data;
    for (size_t i = 0; i < recent.len / sizeof *all; i++) {
        if (dkv_store_note_unfinished(replica->options.store, all[i]) && !err)
            err = dkv_buf_append(list, (dkv_slice){(const uint8_t *)&all[i], sizeof *all});
    }
    dkv_buf_free(&recent);
    return err;
}

const dkv_unfinished *dkv_leftovers_last_lock(const dkv_replica *replica, dkv_buf *list) {
    const dkv_unfinished *all = (const dkv_unfinished *)(const void *)list->data;
    for (dkv_store_entry entry; list->len; list->len -= sizeof *all) {
        const dkv_unfinished *last = &all[list->len / sizeof *all - 1];
        if (is_newest(replica, last, &entry) && entry.database < DKV_DATABASES) return last;
    }
    return NULL;
}
