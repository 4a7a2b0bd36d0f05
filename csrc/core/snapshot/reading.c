/* The requests of clients. A GET is a listing of one hash. A page is made in three stages:
 *
 * 1. Spans bring the records, while this node is a replica and the page has room.
 * 2. One decision after the other turns locks into states (rule 9).
 * 3. Roots get their flat forms.
 *
 * The last two can make values longer, so they may end the page earlier. A RESOLVE has a span for
 * each of its hashes, and skips the last stage. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/owner.h"
#include "coordinator/edit/steps.h"
#include "coordinator/edit/workspace.h"
#include "model/transaction.h"
#include "snapshot/internal.h"
#include "value/dump.h"

#define PAGE_RECORDS 1000u /* with so many, no further span begins */
#define PAGE_SPANS_MAX 32u
#define RESOLVE_MS 50u                       /* after so long, a RESOLVE begins no further span */
#define RESERVED_BYTES (KEPT_BYTES_MAX / 64) /* a page counts as so many kept bytes */

#define HAS_ENDED                                                                                 \
    "the snapshot has ended, or too few replicas were in sync when it was taken; it ends with a " \
    "change of the cluster, with restarts, when nodes need its memory or disk space, and 30 s "   \
    "after its last renewal"
#define IS_UNREACHABLE "too few of the nodes that have the snapshot answer"

typedef struct item {
    dkv_key_hash hash; /* first, for searches */
    uint8_t *bytes;    /* its key, a free byte and its value */
    dkv_record record;
} item;

typedef struct reading {
    task task; /* first: a task is cast to its reading */
    uint64_t client;
    dkv_snapshot_request asked; /* its slices are stored after the struct */
    dkv_handle handle;
    dkv_search *search; /* borrows from the store; may be NULL */
    dkv_key_hash upto;  /* the last hash of the page */
    unsigned spans;
    int64_t begun_ns;
    bool may_vary; /* see dkv_page */
    item *all;
    size_t n, cap, bytes;
    dkv_version attempt; /* whose decision is being read */
    dkv_workspace workspace;
} reading;

static void reading_del(dkv_replica *replica, task *t) {
    reading *r = (reading *)t;
    dkv_replica_task_remove(replica, t);
    dkv_workspace_clear(replica, &r->workspace);
    dkv_search_release(r->search);
    while (r->n) free(r->all[--r->n].bytes);
    replica->counts.requests--;
    replica->kept_bytes -= RESERVED_BYTES;
    free(r->all);
    free(r);
}

static void fail(dkv_replica *replica, const dkv_moment *at, reading *r, int err) {
    const char *why = err == DKV_ERR_PRECONDITION  ? HAS_ENDED
                      : err == DKV_ERR_UNAVAILABLE ? IS_UNREACHABLE
                                                   : dkv_err_sentence(err);
    dkv_snapshot_refuse(at, r->client, err, why);
    reading_del(replica, &r->task);
}

static bool resolves(const reading *r) {
    return r->asked.action == DKV_SNAPSHOT_RESOLVE;
}

/* ---- items ---- */

/* Copies the record, which may borrow from the item. NO_MEMORY. */
static int set_record(item *one, dkv_record record) {
    uint8_t *bytes = malloc(record.key.len + 1 + record.value.len);
    if (!bytes) return DKV_ERR_NO_MEMORY;
    memcpy(bytes, record.key.data, record.key.len);
    if (record.value.len) memcpy(bytes + record.key.len + 1, record.value.data, record.value.len);
    record.key.data = bytes;
    record.value.data = bytes + record.key.len + 1;
    free(one->bytes);
    one->bytes = bytes;
    one->record = record;
    return DKV_OK;
}

static int by_hash(const void *a, const void *b) {
    return dkv_key_hash_cmp(*(const dkv_key_hash *)a, *(const dkv_key_hash *)b);
}

static bool is_shown(const reading *r, const dkv_moment *at, const dkv_record *record) {
    uint64_t now_ms = DKV_PLANTED(EXPIRE_BY_NOW) ? at->wall_ms : r->handle.time_ms;
    return record->kind == DKV_KIND_VALUE &&
           (!record->expires_ms || dkv_end_ms(record->expires_ms) > now_ms);
}

/* Ends the page where it gets too long. */
static void trim(reading *r) {
    size_t bytes = 0, n = 0;
    for (; n < r->n; n++) {
        const dkv_record *record = &r->all[n].record;
        bytes += record->key.len + record->value.len;
        if (r->asked.with_values) bytes += dkv_flat_bytes(record->type, record->value);
        if (n && bytes > (size_t)SPAN_BYTES_MAX / 2 * 3) break;
    }
    if (n < r->n) r->upto = r->all[n - 1].hash;
    while (r->n > n) free(r->all[--r->n].bytes);
}

/* ---- the answer ---- */

/* Gives a root the value and the handle that DKV.DUMP would answer. */
static dkv_slice hide_root(item *one, dkv_record *record) {
    dkv_root root;
    dkv_slice bytes = record->value;
    one->bytes[record->key.len] = (uint8_t)dkv_type_plain(record->type);
    record->type = bytes.len ? dkv_type_without_value(record->type) : one->bytes[record->key.len];
    record->value.len = 0;
    if (!bytes.len || !dkv_root_read(bytes, &root) || root.flags) return (dkv_slice){0};
    record->value = root.head;
    return (dkv_slice){bytes.data - 1, bytes.len + 1};
}

static void reply_page(dkv_replica *replica, const dkv_moment *at, reading *r) {
    dkv_record *records = calloc(r->n + 1, sizeof *records);
    dkv_slice *dumps = calloc(r->n + 1, sizeof *dumps);
    dkv_page page = {.records = records, .dumps = dumps, .next = r->upto, .may_vary = r->may_vary};
    page.is_last = !dkv_key_hash_next(&page.next);
    for (item *one = r->all; records && dumps && r->n && one < r->all + r->n; one++) {
        dkv_record record = one->record;
        if (!is_shown(r, at, &record)) continue;
        if (!r->asked.with_values) record.value.len = 0;
        if (dkv_type_is_root(record.type)) dumps[page.n] = hide_root(one, &record);
        record.expires_ms = dkv_end_ms(record.expires_ms);
        records[page.n++] = record;
    }
    if (records && dumps) {
        at->effects->reply(at->effects->user, r->client, &(dkv_reply){.page = &page});
        reading_del(replica, &r->task);
    } else {
        fail(replica, at, r, DKV_ERR_NO_MEMORY);
    }
    free(records);
    free(dumps);
}

static void reply_resolved(dkv_replica *replica, const dkv_moment *at, reading *r) {
    dkv_buf answer = {0};
    int err = DKV_OK;
    for (size_t i = 0, next = 0; i < dkv_backup_items(r->asked.key) && !err; i++) {
        dkv_key_hash hash = dkv_backup_item_at(r->asked.key, i).hash;
        if (dkv_key_hash_cmp(hash, r->upto) > 0) break;
        bool is_found = next < r->n && !dkv_key_hash_cmp(r->all[next].hash, hash);
        const dkv_record *record = is_found ? &r->all[next++].record : NULL;
        err = dkv_backup_answer_record(&answer, record, r->asked.with_values);
    }
    if (err) {
        fail(replica, at, r, err);
    } else {
        dkv_page page = {.snapshot = dkv_buf_slice(&answer), .may_vary = r->may_vary};
        at->effects->reply(at->effects->user, r->client, &(dkv_reply){.page = &page});
        reading_del(replica, &r->task);
    }
    dkv_buf_free(&answer);
}

/* ---- roots ---- */

static int flatten_one(reading *r, item *one) {
    dkv_record record = one->record;
    dkv_buf flat = {0};
    int err = dkv_flat_write(&record, &r->workspace.pages, &flat);
    record.type = (uint8_t)dkv_type_plain(record.type);
    record.value = dkv_buf_slice(&flat);
    if (!err) err = set_record(one, record);
    dkv_buf_free(&flat);
    return err;
}

static void flatten(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    reading *r = DKV_OWNER(workspace, reading, workspace);
    int err = workspace->err;
    dkv_workspace_begin_run(replica, workspace);
    for (size_t i = 0; i < r->n && r->asked.with_values && !err; i++) {
        const dkv_record *record = &r->all[i].record;
        if (!is_shown(r, at, record) || !dkv_flat_bytes(record->type, record->value)) continue;
        err = flatten_one(r, &r->all[i]);
        if (err == DKV_ERR_NOT_FOUND) err = DKV_OK; /* the workspace has noted the pages */
    }
    if (!err && !dkv_pages_lack(&workspace->pages)) {
        reply_page(replica, at, r);
        return;
    }
    if (!err) err = dkv_workspace_load(replica, at, workspace, flatten);
    if (err) fail(replica, at, r, err == DKV_ERR_BUSY ? err : DKV_ERR_UNAVAILABLE);
}

/* ---- locks ---- */

static bool has_lock(const item *one, dkv_version attempt) {
    return dkv_type_is_lock(one->record.type) &&
           !dkv_version_cmp(dkv_unfinished_id(&one->record), attempt);
}

/* Two records with the same version must be equal, also after an import. So the two states of a
 * lock get the versions next to its own. A distance of 1 is for dkv_version_of_erasure. */
static int set_state(item *one, dkv_state state, bool is_new) {
    dkv_record record = one->record;
    record.kind = state.is_present ? DKV_KIND_VALUE : DKV_KIND_TOMBSTONE;
    record.type = state.type;
    record.expires_ms = state.end;
    record.value = state.bytes;
    record.version.origin = is_new ? record.version.origin + 2 : record.version.origin - 2;
    return set_record(one, record);
}

static int got_decision(void *owner, dkv_key_hash hash, const dkv_record *record) {
    reading *r = owner;
    dkv_slice changes = record->type == DKV_TYPE_COMMIT ? record->value : (dkv_slice){0};
    int err = DKV_OK;
    for (size_t i = 0; dkv_decision_letter(record) == 'c' && i < r->n && !err; i++) {
        item *one = &r->all[i];
        dkv_state staged = {0};
        if (!has_lock(one, r->attempt)) continue;
        if (dkv_lock_read_staged(one->record.type, one->record.value, &staged)) {
            err = set_state(one, staged, true);
        } else if (staged.is_staged) {
            err = DKV_ERR_DATA_LOSS; /* a scaffold: the replicas have lost the last STAGE */
        }
    }
    for (dkv_key_change change; !err && dkv_key_changes_next(&changes, &change);) {
        hash = dkv_hash_key(change.database, change.key);
        item *one = bsearch(&hash, r->all, r->n, sizeof *r->all, by_hash);
        if (!one || !(has_lock(one, r->attempt) || DKV_PLANTED(REPLAY_COMMIT))) continue;
        if (change.state.is_staged &&
            !dkv_lock_read_staged(one->record.type, one->record.value, &change.state)) {
            return DKV_ERR_DATA_LOSS; /* the replicas have lost the STAGE; a later cut is whole */
        }
        err = set_state(one, change.state, true);
    }
    return err;
}

static void settle_locks(dkv_replica *replica, const dkv_moment *at, reading *r, int err);

static void decision_ended(dkv_replica *replica, const dkv_moment *at, void *owner, int err,
                           dkv_key_hash upto) {
    (void)upto;
    reading *r = owner;
    for (size_t i = 0; i < r->n && !err; i++) {
        item *one = &r->all[i];
        dkv_step lock;
        if (!has_lock(one, r->attempt)) continue;
        bool is_valid = dkv_lock_read(one->record.type, one->record.value, &lock);
        err = is_valid ? set_state(one, lock.state, false) : DKV_ERR_DATA_LOSS;
    }
    settle_locks(replica, at, r, err);
}

static int read_decision(dkv_replica *replica, const dkv_moment *at, reading *r) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_decision_key(r->attempt, key);
    dkv_key_hash hash = dkv_hash_key(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key});
    return dkv_span_begin(replica, at,
                          &(dkv_span){r, &r->handle, NULL, 1u << DKV_DATABASE_RESERVED, hash, hash,
                                      true, got_decision, decision_ended, &r->may_vary});
}

static void settle_locks(dkv_replica *replica, const dkv_moment *at, reading *r, int err) {
    size_t i = 0;
    trim(r);
    while (i < r->n && !dkv_type_is_lock(r->all[i].record.type)) i++;
    if (!err && i == r->n && resolves(r)) {
        reply_resolved(replica, at, r);
        return;
    }
    if (!err && i == r->n) {
        flatten(replica, at, &r->workspace);
        return;
    }
    if (!err) r->attempt = dkv_unfinished_id(&r->all[i].record);
    if (!err) err = read_decision(replica, at, r);
    if (err) fail(replica, at, r, err);
}

/* ---- spans ---- */

static int got_record(void *owner, dkv_key_hash hash, const dkv_record *record) {
    reading *r = owner;
    dkv_slice prefix = resolves(r) ? (dkv_slice){0} : r->asked.key;
    r->bytes += record->key.len + record->value.len;
    if (record->key.len < prefix.len) return DKV_OK;
    if (!dkv_slice_eq((dkv_slice){record->key.data, prefix.len}, prefix)) return DKV_OK;
    item *all = dkv_grow(r->all, r->n, &r->cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    r->all = all;
    all[r->n] = (item){.hash = hash};
    int err = set_record(&all[r->n], *record);
    r->n += !err;
    return err;
}

static bool have_same_replicas(const dkv_placement *placement, const dkv_replicas *a,
                               uint64_t token) {
    dkv_replicas b;
    dkv_placement_find(placement, token, &b);
    for (unsigned i = 0; a->reads >> i & 1; i++) {
        unsigned k = 0;
        while (b.reads >> k & 1 && b.list[k] != a->list[i]) k++;
        if (!(b.reads >> k & 1)) return false;
    }
    return true;
}

/* The last hash that has the replicas of `from`. False if this node is none of them. */
static bool find_end(const dkv_placement *placement, dkv_key_hash from, dkv_key_hash *upto) {
    const dkv_shares *shares = &placement->shares;
    int64_t i = dkv_shares_find(shares, from.token);
    dkv_replicas replicas;
    if (i < 0) return false;
    dkv_placement_find(placement, from.token, &replicas);
    while (i + 1 < shares->n && shares->all[i + 1].first == shares->all[i].last + 1 &&
           have_same_replicas(placement, &replicas, shares->all[i + 1].first)) {
        i++;
    }
    *upto = (dkv_key_hash){shares->all[i].last, UINT64_MAX};
    return true;
}

static void span_ended(dkv_replica *replica, const dkv_moment *at, void *owner, int err,
                       dkv_key_hash upto);

static void read_span(dkv_replica *replica, const dkv_moment *at, reading *r) {
    uint32_t databases = resolves(r) ? (1u << DKV_DATABASES) - 1 : 1u << r->asked.database;
    dkv_span span = {r,       &r->handle, r->search,  databases,  r->asked.from,
                     r->upto, false,      got_record, span_ended, &r->may_vary};
    int err = dkv_span_begin(replica, at, &span);
    if (err) fail(replica, at, r, err);
}

static void span_ended(dkv_replica *replica, const dkv_moment *at, void *owner, int err,
                       dkv_key_hash upto) {
    reading *r = owner;
    bool has_room = r->n < PAGE_RECORDS && r->bytes < SPAN_BYTES_MAX / 2;
    r->upto = r->asked.from = upto;
    if (!err && r->asked.action == DKV_SNAPSHOT_LIST && has_room && ++r->spans < PAGE_SPANS_MAX &&
        dkv_key_hash_next(&r->asked.from) &&
        find_end(replica->options.placement, r->asked.from, &r->upto)) {
        read_span(replica, at, r);
        return;
    }
    if (!err && resolves(r) && has_room && ++r->spans < dkv_backup_items(r->asked.key) &&
        at->now_ns < r->begun_ns + dkv_ns_of_ms(RESOLVE_MS)) {
        r->upto = r->asked.from = dkv_backup_item_at(r->asked.key, r->spans).hash;
        read_span(replica, at, r);
        return;
    }
    if (r->n) qsort(r->all, r->n, sizeof *r->all, by_hash);
    settle_locks(replica, at, r, err);
}

/* ---- requests ---- */

static void reading_searched(dkv_replica *replica, const dkv_moment *at, task *t,
                             const dkv_store_event *event) {
    (void)event;
    read_span(replica, at, (reading *)t);
}

static const dkv_task_kind reading_kind = {.stored = reading_searched, .del = reading_del};

static dkv_handle handle_of(dkv_slice bytes) {
    return (dkv_handle){dkv_le64(bytes.data), dkv_le64(bytes.data + DKV_HANDLE_EPOCH),
                        dkv_le64(bytes.data + DKV_HANDLE_TIME),
                        .witnesses = {bytes.data + HANDLE_HEAD, bytes.len - HANDLE_HEAD}};
}

/* Half of the kept bytes stay free for other requests. With a timer, a reading is freed before its
 * workspace when the node ends. */
static reading *reading_new(dkv_replica *replica, uint64_t client,
                            const dkv_snapshot_request *asked) {
    if (replica->kept_bytes + RESERVED_BYTES > KEPT_BYTES_MAX / 2) return NULL;
    reading *r = malloc(sizeof *r + asked->handle.len + asked->key.len);
    if (!r) return NULL;
    uint8_t *bytes = (uint8_t *)(r + 1);
    *r = (reading){.client = client, .asked = *asked};
    r->asked.handle.data = memcpy(bytes, asked->handle.data, asked->handle.len);
    r->asked.key.data = bytes + asked->handle.len;
    if (asked->key.len) memcpy(bytes + asked->handle.len, asked->key.data, asked->key.len);
    r->handle = handle_of(r->asked.handle);
    replica->counts.requests++;
    replica->kept_bytes += RESERVED_BYTES;
    if (!dkv_replica_task_add(replica, &r->task, &reading_kind) &&
        !dkv_replica_task_set_timer(replica, &r->task, INT64_MAX)) {
        return r;
    }
    reading_del(replica, &r->task);
    return NULL;
}

static void begin_reading(dkv_replica *replica, const dkv_moment *at, uint64_t client,
                          dkv_snapshot_request asked) {
    const dkv_placement *placement = replica->options.placement;
    bool lists = asked.action == DKV_SNAPSHOT_LIST;
    if (asked.database == DKV_DATABASE_RESERVED) asked.key = dkv_slice_of(DKV_RECEIPT_PREFIX);
    if (asked.action == DKV_SNAPSHOT_GET) asked.from = dkv_hash_key(asked.database, asked.key);
    if (asked.action == DKV_SNAPSHOT_RESOLVE) asked.from = dkv_backup_item_at(asked.key, 0).hash;
    dkv_key_hash upto = asked.from;
    if (handle_of(asked.handle).epoch != placement->map->epoch) {
        dkv_snapshot_refuse(at, client, DKV_ERR_PRECONDITION, HAS_ENDED);
        return;
    }
    if (lists && !find_end(placement, asked.from, &upto)) {
        dkv_snapshot_refuse(at, client, DKV_ERR_UNAVAILABLE,
                            "this node does not hold this part of the ring: ask a replica");
        return;
    }
    reading *r = reading_new(replica, client, &asked);
    if (!r) {
        dkv_snapshot_refuse(at, client, DKV_ERR_BUSY, TOO_MANY_VALUES);
        return;
    }
    r->upto = upto;
    r->begun_ns = replica->served_ns = at->now_ns;
    replica->counts.listed_pages += lists;
    if (lists && asked.key.len) {
        r->search = dkv_store_search(replica->options.store, asked.database, asked.key, r->task.id);
    }
    if (!dkv_search_is_running(r->search)) read_span(replica, at, r);
}

static const char *why_invalid(const dkv_snapshot_request *asked, unsigned level) {
    bool gets = asked->action == DKV_SNAPSHOT_GET;
    if (asked->action < DKV_SNAPSHOT_TAKE || asked->action > DKV_SNAPSHOT_PAGES) {
        return "this node does not know that action for a snapshot";
    }
    if (asked->action == DKV_SNAPSHOT_TAKE) return NULL;
    if (asked->handle.len < HANDLE_HEAD || asked->handle.len > HANDLE_HEAD + UINT16_MAX / 8 + 1) {
        return "this is no handle of a snapshot";
    }
    if (dkv_snapshot_is_for_backup(asked->action)) return dkv_backup_why_invalid(asked);
    if (asked->database > DKV_DATABASE_RESERVED - gets) return DKV_NO_SUCH_DATABASE;
    size_t most = dkv_has(level, DKV_FEATURE_LONG_KEYS) ? DKV_KEY_MAX : DKV_SHORT_KEY_MAX;
    if (asked->key.len > most || (gets && !asked->key.len)) {
        return "a key must have 1 to 16,384 bytes (1,024 below feature level 4), and a prefix at "
               "most as many";
    }
    return NULL;
}

static void refuse_for_level(const dkv_features *features, const dkv_moment *at, uint64_t client,
                             dkv_feature needed) {
    char why[DKV_DETAIL_MAX];
    snprintf(why, sizeof why, "%s need feature level %u, and the cluster has level %u: %s",
             needed == DKV_FEATURE_BACKUPS ? "continuous backups" : "snapshots", (unsigned)needed,
             features->level,
             features->founds ? "start all its nodes; if they run, see `dkv upgrade finish`"
                              : "upgrade all nodes, and run `dkv upgrade finish`");
    bool may_rise = features->founds && dkv_has(features->promised, needed);
    dkv_reply reply = {.err = may_rise ? DKV_ERR_UNAVAILABLE : DKV_ERR_PRECONDITION,
                       .reason = DKV_REASON_FEATURE_LEVEL,
                       .detail = dkv_slice_of(why)};
    at->effects->reply(at->effects->user, client, &reply);
}

/* Rule 4: a cut that the handle does not name can only be ended. */
static bool renew_own_cut(dkv_replica *replica, const dkv_moment *at,
                          const dkv_snapshot_request *asked) {
    dkv_handle handle = handle_of(asked->handle);
    bool is_witness =
        dkv_handle_names(&handle, replica->options.placement->self) || DKV_PLANTED(BACKUP_UNNAMED);
    return (is_witness || asked->action == DKV_SNAPSHOT_END) &&
           dkv_witness_renew(replica, at, handle.id);
}

void dkv_snapshot_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                        const dkv_snapshot_request *asked) {
    const char *why = why_invalid(asked, replica->options.features->level);
    bool is_for_backup = dkv_snapshot_is_for_backup(asked->action);
    dkv_feature needed = is_for_backup ? DKV_FEATURE_BACKUPS : DKV_FEATURE_SNAPSHOTS;
    if (why) {
        dkv_snapshot_refuse(at, handle, DKV_ERR_INVALID, why);
    } else if (!dkv_has(replica->options.features->level, needed)) {
        refuse_for_level(replica->options.features, at, handle, needed);
    } else if (replica->counts.requests >= DKV_REQUESTS_MAX) {
        dkv_snapshot_refuse(at, handle, DKV_ERR_BUSY, "too many requests in flight in this node");
    } else if (asked->action == DKV_SNAPSHOT_TAKE) {
        dkv_starter_begin(replica, at, handle, asked->is_admin);
    } else if (asked->action == DKV_SNAPSHOT_LIST || asked->action == DKV_SNAPSHOT_GET ||
               asked->action == DKV_SNAPSHOT_RESOLVE) {
        begin_reading(replica, at, handle, *asked);
    } else if (!renew_own_cut(replica, at, asked)) {
        dkv_snapshot_refuse(at, handle, DKV_ERR_PRECONDITION, HAS_NO_SNAPSHOT);
    } else if (asked->action == DKV_SNAPSHOT_RECORDS || asked->action == DKV_SNAPSHOT_PAGES) {
        dkv_fetching_begin(replica, at, handle, asked);
    } else if (is_for_backup) {
        dkv_comparing_answer(replica, at, handle, asked);
    } else {
        dkv_cut_body drop = {.step = DKV_CUT_DROP, .snapshot = handle_of(asked->handle).id};
        if (asked->action == DKV_SNAPSHOT_END) dkv_witness_answer(replica, at, &drop);
        at->effects->reply(at->effects->user, handle, &(dkv_reply){.page = &(dkv_page){0}});
    }
}
