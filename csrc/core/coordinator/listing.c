/* Lists the keys that this node holds, for clients.
 *
 * The index knows only the hashes of the keys, so each key costs a read of its record or, without
 * values, of its head (store/heads.h). A search (store/search.h) tells which hashes may have the
 * prefix. One request returns a page: the keys of one database from `from` on, in the order of
 * their hashes. A page ends
 *
 * - after LIST_RECORDS_MAX records or LIST_BYTES_MAX bytes,
 * - where this node is no longer a replica, or not in sync: it could miss keys there.
 *
 * Keys that had expired when the request came (replica/expiry.h) are left out. A node that is
 * behind may have missed their renewal, so it first asks the other replicas.
 *
 * A root counts with the bytes of its flat form (flat.h). The listing makes these forms last, when
 * it knows which of them fit on the page.
 *
 * The client continues where the page ended, at a node that holds that place of the ring. Only few
 * reads are in flight at a time, so that other requests do not wait behind a long list.
 *
 * With more nodes than replicas, a node holds hundreds of stretches of the ring. On request, a page
 * also has gaps: of each later stretch, the part before the first mark of the search. A gap says
 * the same as an empty page, under the same conditions. So the client may skip it, whichever node
 * holds it by then. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/owner.h"
#include "base/plant.h"
#include "coordinator/edit/workspace.h"
#include "coordinator/flat.h"
#include "coordinator/outcome/held.h"
#include "coordinator/request/internal.h"
#include "heal/heal.h"
#include "model/tree.h"
#include "store/heads.h"
#include "store/search.h"
#include "value/dump.h"

#define LIST_RECORDS_MAX 2000u
#define LIST_BYTES_MAX (1u << 20) /* of the records; a larger one gets a page of its own */
#define LIST_STEPS_MAX 20000u     /* entries of the index, of which many may be tombstones */
#define LIST_READS_MAX 32u        /* in flight */
#define HELD_MS 2000u             /* so long a page waits for a heavy request; then it is BUSY */

#define KNOWS_NO_TYPES                                                                        \
    "some keys hold hashes, sets, sorted sets or lists, and this client would take them for " \
    "strings: upgrade it, or list the keys without their values"

/* A record in `text`. */
typedef struct listed {
    dkv_key_hash hash;
    size_t at;
    size_t flat_bytes; /* not 0: its value is still a root, which has a flat form */
    dkv_record record; /* its slices have only their lengths */
    dkv_key_size size; /* only with_sizes; without the time to live */
} listed;

typedef struct listing {
    task task; /* first: a task is cast to its listing */
    uint64_t handle;
    int64_t begun_ns;
    dkv_search *search; /* borrows from the store; may be NULL */
    dkv_key_hash next;  /* the first entry that was not looked at */
    uint64_t last;      /* the last token that this page may contain */
    bool is_full;       /* no more entries are looked at */
    int err;            /* of a read */
    uint64_t damaged;   /* damaged records that the store had found before */
    uint64_t epoch;     /* of the cluster map at the beginning */
    uint32_t reads_in_flight, reads, steps;
    uint64_t read_bytes;
    listed *all;
    size_t n, cap;
    bool has_ends; /* at least one of them expires */
    dkv_buf text;  /* keys and values */
    dkv_workspace workspace;
    bool with_values, with_gaps, with_sizes, any_type, any_size;
    uint8_t database;
    size_t prefix_len;
    uint8_t prefix[];
} listing;

static void listing_del(dkv_replica *replica, task *t) {
    listing *l = (listing *)t;
    dkv_workspace_clear(replica, &l->workspace);
    dkv_buf_free(&l->text);
    free(l->all);
    free(l);
}

/* ---- stretches: adjacent shares in which this node misses no key ---- */

/* The last share of the stretch that begins with `share`. */
static uint32_t end_of_stretch(const dkv_trust *trust, uint32_t share) {
    const dkv_shares *shares = trust->shares;
    while (share + 1 < shares->n && shares->all[share + 1].first == shares->all[share].last + 1 &&
           dkv_trust_proves_absence(trust, shares->all[share + 1].first)) {
        share++;
    }
    return share;
}

/* Fills `gaps`, which has room for two tokens per share. Returns the number of gaps. */
static size_t find_gaps(const dkv_trust *trust, const listing *l, uint64_t *gaps) {
    const dkv_shares *shares = trust->shares;
    size_t n = 0;
    uint64_t mark = 0;
    bool has_mark = true;
    for (uint32_t share = 0; share < shares->n; share++) {
        uint64_t first = shares->all[share].first;
        if (first <= l->last || !dkv_trust_proves_absence(trust, first)) continue;
        share = end_of_stretch(trust, share);
        uint64_t last = shares->all[share].last;
        if (has_mark && mark < first) {
            mark = first;
            has_mark = dkv_search_next(l->search, &mark);
        }
        if (has_mark && mark == first) continue;
        if (has_mark && mark <= last && !DKV_PLANTED(GAP_OVER_KEY)) last = mark - 1;
        gaps[2 * n] = first;
        gaps[2 * n++ + 1] = last;
    }
    return n;
}

/* ---- the answer ---- */

static void refuse(const dkv_moment *at, uint64_t handle, int err, const char *why) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(why)};
    at->effects->reply(at->effects->user, handle, &reply);
}

static int compare(const void *a, const void *b) {
    return dkv_key_hash_cmp(((const listed *)a)->hash, ((const listed *)b)->hash);
}

static dkv_record record_of(const listing *l, const listed *one) {
    dkv_record record = one->record;
    record.key.data = l->text.data + one->at;
    record.value.data = record.key.data + record.key.len;
    return record;
}

/* `now_ms`: the time by which keys expire. */
static int reply_page(const dkv_trust *trust, const dkv_moment *at, listing *l, uint64_t now_ms) {
    size_t n = 0;
    const char *refusal = NULL;
    dkv_record *records = calloc(l->n + 1, sizeof *records);
    dkv_key_size *sizes = l->with_sizes ? calloc(l->n + 1, sizeof *sizes) : NULL;
    if (!records || (l->with_sizes && !sizes)) {
        free(sizes);
        free(records);
        return DKV_ERR_NO_MEMORY;
    }
    for (size_t i = 0; i < l->n; i++) {
        dkv_record record = record_of(l, &l->all[i]);
        if (record.expires_ms && record.expires_ms <= now_ms) continue;
        if (dkv_type_is_root(record.type)) {
            bool is_long = record.type == DKV_TYPE_LONG_STRING && l->with_values;
            if (!is_long) record.type = (uint8_t)dkv_type_plain(record.type);
            record.value.len = 0;
            if (l->with_values && !l->any_size)
                refusal = is_long ? DKV_LONG_TEXT : DKV_NO_FLAT_FORM;
        }
        if (record.type && l->with_values && !l->any_type && !refusal) refusal = KNOWS_NO_TYPES;
        if (sizes) sizes[n] = l->all[i].size;
        if (sizes && record.expires_ms) sizes[n].ttl_ms = record.expires_ms - now_ms;
        records[n++] = record;
    }
    uint64_t *gaps = l->with_gaps ? calloc(trust->shares->n + 1, 2 * sizeof *gaps) : NULL;
    dkv_page page = {.records = records, .n = n, .next = l->next, .gaps = gaps, .sizes = sizes};
    if (gaps) page.n_gaps = find_gaps(trust, l, gaps);
    page.is_last = l->next.token == 0 && l->next.tag == 0; /* it has wrapped around */
    dkv_reply reply = {.page = &page};
    if (refusal) {
        refuse(at, l->handle, DKV_ERR_INVALID, refusal);
    } else {
        at->effects->reply(at->effects->user, l->handle, &reply);
    }
    free(gaps);
    free(sizes);
    free(records);
    return DKV_OK;
}

static uint64_t damaged_records(const dkv_replica *replica) {
    dkv_store_stats stats;
    dkv_store_stats_get(replica->options.store, &stats);
    return stats.damaged_records;
}

/* Whether the page may lack keys, because a record was found damaged meanwhile, or because records
 * have moved to other nodes. */
static bool may_be_incomplete(const dkv_replica *replica, const listing *l) {
    return damaged_records(replica) != l->damaged || replica->options.trust->map->epoch != l->epoch;
}

static void end(dkv_replica *replica, const dkv_moment *at, listing *l) {
    if (!l->err && may_be_incomplete(replica, l)) l->err = DKV_ERR_UNAVAILABLE;
    dkv_time now = {0};
    int64_t until_ns = dkv_replica_patient_until(replica, l->begun_ns);
    bool awaits_clocks = !l->err && l->has_ends && !dkv_replica_time(replica, at, until_ns, &now);
    bool awaits_peers = !l->err && dkv_replica_may_be_lost(replica) && !replica->is_given_up;
    if (awaits_clocks || awaits_peers) {
        int64_t next_ns = at->now_ns + dkv_ns_of_ms(CLOCKS_MS);
        l->err = dkv_replica_task_set_timer(replica, &l->task, next_ns);
        if (!l->err) return;
    }
    if (replica->is_given_up) {
        refuse(at, l->handle, DKV_ERR_UNAVAILABLE, IS_GIVEN_UP);
    } else if (now.is_guess) {
        refuse(at, l->handle, DKV_ERR_UNAVAILABLE, TIME_IS_UNKNOWN);
    } else {
        uint64_t begun_ms = dkv_replica_time_when(at, now, l->begun_ns);
        int err = l->err ? l->err : reply_page(replica->options.trust, at, l, begun_ms);
        if (err) refuse(at, l->handle, err, dkv_err_sentence(err));
    }
    dkv_search_release(l->search);
    dkv_replica_task_remove(replica, &l->task);
    replica->counts.requests--;
    listing_del(replica, &l->task);
}

static void listing_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    end(replica, at, (listing *)t);
}

/* ---- roots ---- */

/* Ends the page earlier if the flat forms do not fit. */
static void sort_and_cut(listing *l) {
    size_t bytes = 0;
    bool has_roots = false;
    if (l->n) qsort(l->all, l->n, sizeof *l->all, compare); /* reads end in any order */
    for (size_t i = 0; i < l->n; i++) {
        const listed *one = &l->all[i];
        bytes += one->record.key.len + (one->flat_bytes ? one->flat_bytes : one->record.value.len);
        has_roots |= one->flat_bytes != 0;
        if (i && has_roots && bytes > LIST_BYTES_MAX) {
            l->next = one->hash;
            l->n = i;
        }
    }
}

static int flatten_one(listing *l, listed *one) {
    dkv_record record = record_of(l, one);
    dkv_buf both = {0};
    int err = dkv_buf_append(&both, record.key);
    if (!err) err = dkv_flat_write(&record, &l->workspace.pages, &both);
    if (!err) err = dkv_buf_append(&l->text, dkv_buf_slice(&both));
    if (!err) {
        one->at = l->text.len - both.len;
        one->flat_bytes = 0;
        one->record.type = (uint8_t)dkv_type_plain(record.type);
        one->record.value.len = both.len - record.key.len;
    }
    dkv_buf_free(&both);
    return err;
}

static void flatten(dkv_replica *replica, const dkv_moment *at, dkv_workspace *workspace) {
    listing *l = DKV_OWNER(workspace, listing, workspace);
    if (workspace->err) l->err = dkv_workspace_failure(workspace->err).err;
    dkv_workspace_begin_run(replica, workspace);
    for (size_t i = 0; i < l->n && !l->err; i++) {
        int err = l->all[i].flat_bytes ? flatten_one(l, &l->all[i]) : DKV_OK;
        if (err && err != DKV_ERR_NOT_FOUND) l->err = DKV_ERR_UNAVAILABLE;
    }
    if (!l->err && dkv_pages_lack(&workspace->pages)) {
        /* With a timer, the listing is freed before its workspace when the node ends. */
        l->err = dkv_replica_task_set_timer(replica, &l->task, INT64_MAX);
        if (!l->err) l->err = dkv_workspace_load(replica, at, workspace, flatten);
        if (!l->err) return;
    }
    dkv_workspace_clear(replica, workspace);
    end(replica, at, l);
}

/* ---- reading ---- */

_Static_assert((LIST_READS_MAX + 1) * DKV_KEY_MAX <= LIST_BYTES_MAX,
               "the keys that are in flight when a page is full still fit into its text");

/* Starts to read the record of an entry. False if it does not fit on the page. The bytes of a head
 * are not known yet, so they count when it arrives. */
static bool read_entry(dkv_replica *replica, const dkv_moment *at, listing *l, dkv_key_hash hash,
                       const dkv_store_entry *entry) {
    dkv_store *store = replica->options.store;
    bool is_whole = l->with_values || entry->names_pages;
    uint32_t bytes = is_whole ? entry->len_bytes : 0;
    bool fits = l->reads < LIST_RECORDS_MAX && l->read_bytes + bytes <= LIST_BYTES_MAX;
    if (l->reads > 0 && !fits) return false;
    int err = is_whole ? dkv_store_read(store, (dkv_slice){0}, hash, l->task.id)
                       : dkv_store_read_head(store, hash, at->wall_ms, l->task.id);
    if (err && l->reads == 0) l->err = err;
    if (err) return false;
    l->reads++;
    l->reads_in_flight++;
    l->read_bytes += bytes;
    return true;
}

/* Looks at the next entry. The page is full if this entry does not fit. */
static void step(dkv_replica *replica, const dkv_moment *at, listing *l) {
    dkv_key_hash hash;
    dkv_store_entry entry;
    dkv_key_hash from = l->next;
    bool has_more = dkv_search_next(l->search, &from.token);
    if (from.token != l->next.token) from.tag = 0;
    int err =
        has_more ? dkv_store_next(replica->options.store, from, &hash, &entry) : DKV_ERR_NOT_FOUND;
    if (err || hash.token > l->last || !dkv_store_values(replica->options.store, l->database)) {
        l->next = (dkv_key_hash){l->last + 1, 0};
        l->is_full = true;
        return;
    }
    bool fits = l->steps++ < LIST_STEPS_MAX;
    bool is_wanted = entry.kind == DKV_KIND_VALUE && entry.database == l->database &&
                     dkv_search_has(l->search, hash.token);
    if (fits && is_wanted) fits = read_entry(replica, at, l, hash, &entry);
    l->next = hash;
    l->is_full = !fits;
    if (fits || DKV_PLANTED(SKIP_LISTED)) l->is_full |= !dkv_key_hash_next(&l->next);
}

static void proceed(dkv_replica *replica, const dkv_moment *at, listing *l) {
    while (!l->is_full && !l->err && l->reads_in_flight < LIST_READS_MAX) step(replica, at, l);
    if (l->reads_in_flight) return;
    sort_and_cut(l);
    flatten(replica, at, &l->workspace);
}

static int add_child(void *user, const dkv_child *child) {
    *(uint64_t *)user += child->bytes;
    return DKV_OK;
}

/* A root says how large its pages are, so none of them is read. */
static dkv_key_size size_of(const dkv_record *record, size_t unread_bytes) {
    dkv_key_size size = {.bytes = record->key.len + record->value.len + unread_bytes};
    dkv_root root;
    if (!dkv_type_is_root(record->type)) {
        if (record->type && record->value.len >= 4) size.items = dkv_le32(record->value.data);
    } else if (dkv_root_read(record->value, &root)) {
        size.items = record->type == DKV_TYPE_LONG_STRING ? 1 : root.n;
        dkv_roots_visit(record->type, record->value, add_child, &size.bytes);
    }
    return size;
}

static int add(listing *l, const dkv_record *record, size_t unread_bytes) {
    if (record->kind != DKV_KIND_VALUE || record->key.len < l->prefix_len) return DKV_OK;
    if (l->prefix_len && memcmp(record->key.data, l->prefix, l->prefix_len) != 0) return DKV_OK;
    dkv_slice value = l->with_values ? record->value : (dkv_slice){0};
    /* Transactions may have replaced short locks by long values. */
    if (l->text.len + value.len > 2 * LIST_BYTES_MAX) return DKV_ERR_UNAVAILABLE;
    listed *all = dkv_grow(l->all, l->n, &l->cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    l->all = all;
    listed *one = &l->all[l->n];
    *one = (listed){.hash = dkv_record_hash(record), .at = l->text.len, .record = *record};
    if (l->with_sizes) {
        one->size = size_of(record, unread_bytes);
    } else {
        one->flat_bytes = dkv_flat_bytes(record->type, value);
    }
    l->read_bytes += one->flat_bytes;
    one->record.value.len = value.len;
    one->record.expires_ms = dkv_end_ms(record->expires_ms);
    l->has_ends |= record->expires_ms != 0;
    int err = dkv_buf_append(&l->text, record->key);
    if (!err) err = dkv_buf_append(&l->text, value);
    if (!err) l->n++;
    return err;
}

static void note_read(dkv_replica *replica, const dkv_moment *at, listing *l,
                      const dkv_store_event *event, size_t unread_bytes) {
    l->reads_in_flight--;
    int err = event->err ? event->err : add(l, &event->record, unread_bytes);
    if (err == DKV_ERR_IO) err = DKV_ERR_UNAVAILABLE; /* another replica can read the record */
    if (!l->err) l->err = err;
    proceed(replica, at, l);
}

/* ---- keys whose record does not say what they hold: a get finds that out ---- */

typedef struct lookup {
    task task; /* first. It has only a timer */
    dkv_callee callee;
    listing *of;       /* does not end before its reads */
    dkv_record record; /* its key is stored after the struct */
    bool is_locked;    /* otherwise it has expired here, which counts if the get fails */
    bool is_heavy;     /* the lock is that of a heavy attempt */
} lookup;

static void get_ended(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                      const dkv_reply *got) {
    lookup *one = DKV_OWNER(callee, lookup, callee);
    dkv_store_event event = {.record = one->record};
    bool is_held = got->reason == DKV_REASON_HELD;
    if (is_held && at->now_ns < one->of->begun_ns + dkv_ns_of_ms(HELD_MS)) {
        dkv_replica_task_wake(replica, &one->task, at->now_ns + dkv_ns_of_ms(DKV_HELD_POLL_MS));
        return;
    }
    if (got->err && got->err != DKV_ERR_NOT_FOUND && one->is_locked)
        event.err = is_held ? DKV_ERR_BUSY : DKV_ERR_UNAVAILABLE;
    if (!got->err) {
        event.record.kind = DKV_KIND_VALUE;
        event.record.value = got->value;
        event.record.version = got->version;
        event.record.type = got->type;
        event.record.expires_ms = got->expires_ms;
    }
    note_read(replica, at, one->of, &event, 0);
    dkv_replica_task_remove(replica, &one->task);
    free(one);
}

static void get(dkv_replica *replica, const dkv_moment *at, task *t) {
    lookup *one = (lookup *)t;
    dkv_request asked = {.op = DKV_OP_GET,
                         .condition = one->is_locked ? DKV_IF_ANY : 0,
                         .failover = !one->is_locked,
                         .any_type = true,
                         .peer.weight = one->is_heavy ? DKV_WEIGHT_LIGHT : DKV_WEIGHT_FIXED,
                         .database = one->record.database,
                         .key = one->record.key};
    dkv_coordinator_begin(replica, at, (reply_to){.callee = &one->callee}, &asked);
}

static const dkv_task_kind lookup_kind = {.due = get};

static void look_up(dkv_replica *replica, const dkv_moment *at, listing *l,
                    const dkv_record *record) {
    lookup *one = malloc(sizeof *one + record->key.len);
    if (one) *one = (lookup){.task.kind = &lookup_kind, .callee.reply = get_ended, .of = l};
    if (!one || dkv_replica_task_set_timer(replica, &one->task, INT64_MAX)) {
        free(one);
        note_read(replica, at, l, &(dkv_store_event){.err = DKV_ERR_NO_MEMORY}, 0);
        return;
    }
    one->is_locked = dkv_type_is_lock(record->type);
    one->is_heavy = dkv_record_has_heavy_lock(record);
    memcpy(one + 1, record->key.data, record->key.len);
    one->record = (dkv_record){.database = record->database,
                               .key = {(uint8_t *)(one + 1), record->key.len},
                               .kind = DKV_KIND_TOMBSTONE};
    get(replica, at, &one->task);
}

static bool may_be_renewed(const dkv_replica *replica, const dkv_moment *at,
                           const dkv_record *record) {
    return record->expires_ms && dkv_end_ms(record->expires_ms) <= at->wall_ms &&
           dkv_heal_is_behind(replica->heal, at, dkv_record_hash(record).token);
}

/* ---- the request ---- */

static void listing_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                           const dkv_store_event *event) {
    listing *l = (listing *)t;
    if (!l->with_values) l->read_bytes += event->record.key.len + event->record.value.len;
    if (event->kind == DKV_STORE_SEARCHED) {
        proceed(replica, at, l);
    } else if (!event->err && (dkv_type_is_lock(event->record.type) ||
                               may_be_renewed(replica, at, &event->record))) {
        look_up(replica, at, l, &event->record);
    } else {
        note_read(replica, at, l, event, dkv_store_unread_bytes(replica->options.store));
    }
}

static const dkv_task_kind listing_kind = {
    .stored = listing_stored, .due = listing_due, .del = listing_del};

static bool is_current(const dkv_heal *heal, const dkv_moment *at) {
    return !dkv_heal_may_lack_writes(heal, at) && !dkv_heal_is_outrun(heal, at) &&
           !dkv_heal_is_outvoted(heal);
}

void dkv_listing_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                       const dkv_keys_request *asked) {
    const dkv_trust *trust = replica->options.trust;
    int64_t share = dkv_shares_find(trust->shares, asked->from.token);
    replica->served_ns = at->now_ns;
    if (asked->if_current) dkv_heal_note_get(replica->heal, at, asked->from.token);
    if (asked->if_current && !is_current(replica->heal, at)) {
        refuse(at, handle, DKV_ERR_UNAVAILABLE, "this node is catching up: ask another replica");
        return;
    }
    replica->counts.listed_pages++;
    if (asked->prefix.len > DKV_KEY_MAX) {
        refuse(at, handle, DKV_ERR_INVALID, "the prefix is longer than any key");
        return;
    }
    if (asked->database >= DKV_DATABASES) {
        refuse(at, handle, DKV_ERR_INVALID, DKV_NO_SUCH_DATABASE);
        return;
    }
    if (asked->database && !dkv_has(replica->options.features->promised, DKV_FEATURE_DATABASES)) {
        const char *why =
            DKV_DATABASES_NEED_LEVEL "2: upgrade all nodes, and run `dkv upgrade finish`";
        dkv_reply reply = {.err = DKV_ERR_PRECONDITION,
                           .reason = DKV_REASON_FEATURE_LEVEL,
                           .detail = dkv_slice_of(why)};
        at->effects->reply(at->effects->user, handle, &reply);
        return;
    }
    if (share < 0) {
        refuse(at, handle, DKV_ERR_PRECONDITION,
               "this node does not hold this part of the ring: ask one of its replicas");
        return;
    }
    if (!dkv_trust_proves_absence(trust, asked->from.token)) {
        refuse(at, handle, DKV_ERR_UNAVAILABLE,
               dkv_is_lost_for_good(replica, asked->from.token)
                   ? ONLY_REPLICA_LACKS
                   : "this node may lack some keys, until it has been "
                     "compared with the other replicas: "
                     "ask another replica");
        return;
    }
    bool is_busy = replica->counts.requests >= DKV_REQUESTS_MAX;
    listing *l = is_busy ? NULL : calloc(1, sizeof *l + asked->prefix.len);
    if (l && dkv_replica_task_add(replica, &l->task, &listing_kind)) {
        free(l);
        l = NULL;
    }
    if (!l) {
        refuse(at, handle, DKV_ERR_BUSY,
               "too many requests in flight in this node: try again later");
        return;
    }
    l->handle = handle;
    l->begun_ns = at->now_ns;
    l->damaged = damaged_records(replica);
    l->epoch = trust->map->epoch;
    l->next = asked->from;
    l->last = trust->shares->all[end_of_stretch(trust, (uint32_t)share)].last;
    if (asked->one_token) l->last = asked->from.token;
    l->with_sizes = asked->with_sizes;
    l->with_values = asked->with_values;
    l->with_gaps = asked->with_gaps;
    l->any_type = asked->any_type;
    l->any_size = asked->any_size;
    l->database = asked->database;
    l->prefix_len = asked->prefix.len;
    if (l->prefix_len) memcpy(l->prefix, asked->prefix.data, l->prefix_len);
    replica->counts.requests++;
    if (!asked->one_token)
        l->search =
            dkv_store_search(replica->options.store, l->database, asked->prefix, l->task.id);
    if (!dkv_search_is_running(l->search)) proceed(replica, at, l);
}
