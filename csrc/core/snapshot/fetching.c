/* Reads records or pages of the own cut for a backup (model/backup.h). Only a few reads are in
 * flight, and none enters the cache, so that a first copy leaves disk and memory to the clients. */
#include <stdlib.h>

#include "base/err.h"
#include "snapshot/internal.h"

#define READS_MAX 16u
#define RESERVED_BYTES (2 * (size_t)DKV_BACKUP_ANSWER_BYTES) /* of the kept bytes */

typedef struct slot {
    dkv_key_hash hash;
    size_t at, len; /* of its result in `results`; no length: it has none */
} slot;

typedef struct fetching {
    task task; /* first: a task is cast to its fetching */
    uint64_t client, snapshot;
    bool has_pages, with_values;
    int err;
    unsigned reads;          /* in flight */
    size_t bytes, bytes_max; /* of all reads so far */
    dkv_buf results;         /* in the order in which they have come */
    size_t next, n;
    slot slots[];
} fetching;

static void fetching_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    dkv_buf_free(&((fetching *)t)->results);
    replica->counts.requests--;
    replica->kept_bytes -= RESERVED_BYTES;
    free(t);
}

static void end(dkv_replica *replica, const dkv_moment *at, fetching *f) {
    dkv_buf answer = {0};
    for (const slot *one = f->slots; one < f->slots + f->n && !f->err; one++) {
        f->err = one->len
                     ? dkv_buf_append(&answer, (dkv_slice){f->results.data + one->at, one->len})
                     : dkv_backup_answer(&answer, (dkv_slice){0});
    }
    dkv_comparing_reply(at, f->client, f->err, &answer);
    fetching_del(replica, &f->task);
}

static bool find(const dkv_store *store, const dkv_cut *cut, const fetching *f,
                 dkv_index_entry *out) {
    dkv_key_hash hash = f->slots[f->next].hash;
    if (f->has_pages) return dkv_cut_find_page(store, cut, hash, out);
    return dkv_cut_find(store, cut, hash, out) && dkv_index_is_saved(out);
}

static void go_on(dkv_replica *replica, const dkv_moment *at, fetching *f) {
    dkv_store *store = replica->options.store;
    const dkv_cut *cut = dkv_witness_cut(replica, f->snapshot);
    if (!cut) f->err = DKV_ERR_PRECONDITION;
    for (; !f->err && f->next < f->n && f->reads < READS_MAX; f->next++) {
        dkv_index_entry entry;
        if (!find(store, cut, f, &entry)) continue;
        f->bytes += dkv_location_unpack(entry.location).len_bytes;
        if (f->next && f->bytes > f->bytes_max) {
            f->n = f->next;
            break;
        }
        f->reads += !dkv_cut_read_found(store, &entry, f->task.id);
    }
    if (f->err || !f->reads) end(replica, at, f);
}

/* The read is one of the latest, so the search goes backwards. */
static void note_result(fetching *f, dkv_key_hash hash, const dkv_record *record) {
    size_t i = f->next;
    while (i > 0 && dkv_key_hash_cmp(f->slots[i - 1].hash, hash)) i--;
    if (!i) return;
    slot *one = &f->slots[i - 1];
    bool with_value = f->with_values && !dkv_type_is_lock(record->type);
    one->at = f->results.len;
    f->err = f->has_pages ? dkv_backup_answer(&f->results, record->value)
                          : dkv_backup_answer_record(&f->results, record, with_value);
    one->len = f->results.len - one->at;
}

static void fetching_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                            const dkv_store_event *event) {
    fetching *f = (fetching *)t;
    const dkv_record *record = &event->record;
    f->reads--;
    if (!event->err) {
        dkv_key_hash page = {record->version.hlc, record->version.origin}; /* see store/log.h */
        note_result(f, f->has_pages ? page : dkv_record_hash(record), record);
    }
    go_on(replica, at, f);
}

static const dkv_task_kind fetching_kind = {.stored = fetching_stored, .del = fetching_del};

void dkv_fetching_begin(dkv_replica *replica, const dkv_moment *at, uint64_t client,
                        const dkv_snapshot_request *asked) {
    size_t n = dkv_backup_items(asked->key);
    bool has_room = replica->kept_bytes + RESERVED_BYTES <= KEPT_BYTES_MAX / 2;
    fetching *f = has_room ? calloc(1, sizeof *f + n * sizeof *f->slots) : NULL;
    if (!f) {
        dkv_snapshot_refuse(at, client, DKV_ERR_BUSY, TOO_MANY_VALUES);
        return;
    }
    f->client = client;
    f->snapshot = dkv_le64(asked->handle.data);
    f->has_pages = asked->action == DKV_SNAPSHOT_PAGES;
    f->with_values = asked->with_values;
    f->bytes_max = dkv_backup_answer_bytes(asked);
    for (; f->n < n; f->n++) f->slots[f->n].hash = dkv_backup_item_at(asked->key, f->n).hash;
    replica->counts.requests++;
    replica->kept_bytes += RESERVED_BYTES;
    f->err = dkv_replica_task_add(replica, &f->task, &fetching_kind);
    go_on(replica, at, f);
}
