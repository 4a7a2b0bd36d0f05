/* The cuts of this node: it holds, keeps them, and answers questions about them.
 *
 *   none -> holds   hold
 *   holds -> kept   release
 *   any -> none     drop: by DROP, by its timer, or by rule 6 */
#include <stdlib.h>

#include "base/err.h"
#include "snapshot/internal.h"
#include "store/cuts.h"

#define REST_FACTOR 10     /* rule 5 */
#define LISTED_MAX 1536u   /* entries in one reply, so it stays on the small lane of its link */
#define CUT_PAGES_MAX 256u /* that one reply looks at */

typedef struct kept {
    task task; /* first. It has only a timer */
    uint64_t id;
    dkv_cut *cut;
    dkv_placement *placement;
    bool is_noted[]; /* by share */
} kept;

typedef struct dkv_witness {
    kept *all[DKV_CUTS_MAX]; /* NULL: a free place */
    kept *holding;           /* NULL: the store does not hold */
    int64_t held_ns;         /* when the latest hold began ... */
    uint64_t held_id;        /* ... and for which snapshot */
    int64_t rests_ns;        /* until then, others are refused */
    dkv_buf list;            /* of the latest answer */
} dkv_witness;

static void end_hold(dkv_replica *replica) {
    replica->witness->holding = NULL;
    dkv_store_hold(replica->options.store, false);
}

static void drop(dkv_replica *replica, task *t) {
    dkv_witness *self = replica->witness;
    kept *k = (kept *)t;
    if (self->holding == k) end_hold(replica);
    for (unsigned i = 0; i < DKV_CUTS_MAX; i++) {
        if (self->all[i] == k) self->all[i] = NULL;
    }
    dkv_replica_task_remove(replica, t);
    dkv_store_end_cut(replica->options.store, k->cut);
    dkv_placement_release(k->placement);
    free(k);
}

void dkv_witness_drop_all(dkv_replica *replica) {
    for (unsigned i = 0; replica->witness && i < DKV_CUTS_MAX; i++) {
        if (replica->witness->all[i]) drop(replica, &replica->witness->all[i]->task);
    }
}

void dkv_witness_del(dkv_replica *replica) {
    if (replica->witness) dkv_buf_free(&replica->witness->list);
    free(replica->witness);
    replica->witness = NULL;
}

static kept *find(const dkv_replica *replica, uint64_t id) {
    for (unsigned i = 0; replica->witness && i < DKV_CUTS_MAX; i++) {
        kept *k = replica->witness->all[i];
        if (k && k->id == id) return k;
    }
    return NULL;
}

static kept *find_readable(const dkv_replica *replica, uint64_t id) {
    kept *k = find(replica, id);
    return k && k != replica->witness->holding && !dkv_cut_is_lost(k->cut) ? k : NULL;
}

bool dkv_witness_renew(dkv_replica *replica, const dkv_moment *at, uint64_t id) {
    kept *k = find_readable(replica, id);
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(DKV_SNAPSHOT_KEEP_MS);
    if (k) dkv_replica_task_wake(replica, &k->task, until_ns);
    return k;
}

const dkv_cut *dkv_witness_cut(const dkv_replica *replica, uint64_t id) {
    const kept *k = find_readable(replica, id);
    return k ? k->cut : NULL;
}

/* ---- shares ---- */

static bool counts_in(const kept *k, uint32_t share) {
    dkv_replicas replicas;
    if (!k->is_noted[share] && !DKV_PLANTED(BACKUP_WIPED)) return false;
    dkv_placement_find(k->placement, k->placement->shares.all[share].first, &replicas);
    for (unsigned i = 0; replicas.reads >> i & 1; i++) {
        if (replicas.list[i] == k->placement->self) return true;
    }
    return DKV_PLANTED(BACKUP_JOINING);
}

int dkv_witness_shares(const dkv_replica *replica, uint64_t id, dkv_buf *out) {
    const kept *k = find_readable(replica, id);
    const dkv_shares *shares = &k->placement->shares;
    dkv_replicas replicas;
    dkv_placement_find(k->placement, 0, &replicas);
    uint8_t majority = (uint8_t)(__builtin_popcount(replicas.reads) / 2 + 1);
    int err = dkv_buf_append(out, (dkv_slice){&majority, 1});
    for (uint32_t i = 0; i < shares->n && !err; i++) {
        if (!counts_in(k, i)) continue;
        uint64_t first = shares->all[i].first;
        while (i + 1 < shares->n && shares->all[i + 1].first == shares->all[i].last + 1 &&
               counts_in(k, i + 1)) {
            i++;
        }
        err = dkv_backup_add_item(out, (dkv_backup_item){.range = {first, shares->all[i].last}});
    }
    return err;
}

/* ---- holding ---- */

/* If the process was paused, the hold has not been the reason for the wait. */
static void rest_after(dkv_witness *self, const dkv_moment *at, const kept *k) {
    if (self->holding != k) return;
    int64_t held_ns = at->now_ns - self->held_ns;
    int64_t most_ns = dkv_ns_of_ms(DKV_HOLD_MS << (HOLD_TRIES - 1));
    if (self->rests_ns < at->now_ns) self->rests_ns = at->now_ns;
    self->rests_ns += REST_FACTOR * (held_ns < most_ns ? held_ns : most_ns);
}

static void kept_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_witness *self = replica->witness;
    bool holds = self->holding == (kept *)t;
    rest_after(self, at, (kept *)t);
    if (holds && DKV_PLANTED(KEEP_LAPSED_CUT)) {
        dkv_store_hold(replica->options.store, false);
    } else if (holds || !DKV_PLANTED(PIN_FOR_EVER)) {
        drop(replica, t);
    }
}

static const dkv_task_kind kept_kind = {.due = kept_due, .del = drop};

bool dkv_witness_rests(const dkv_replica *replica, const dkv_moment *at, uint64_t id) {
    const dkv_witness *self = replica->witness;
    if (!self) return false;
    bool is_next_try = id / HOLD_TRIES == self->held_id / HOLD_TRIES;
    return self->holding || (at->now_ns < self->rests_ns && !is_next_try);
}

bool dkv_witness_has_room(const dkv_replica *replica, bool is_admin) {
    unsigned n = 0;
    for (unsigned i = 0; replica->witness && i < DKV_CUTS_MAX; i++) {
        n += replica->witness->all[i] && !dkv_cut_is_lost(replica->witness->all[i]->cut);
    }
    return n < DKV_CUTS_MAX - !is_admin;
}

static kept *kept_new(dkv_replica *replica, uint64_t id, int64_t until_ns) {
    const dkv_shares *shares = &replica->options.placement->shares;
    kept *k = calloc(1, sizeof *k + shares->n * sizeof *k->is_noted);
    if (!k) return NULL;
    k->task.kind = &kept_kind;
    k->id = id;
    if (!dkv_replica_task_set_timer(replica, &k->task, until_ns)) {
        k->cut = dkv_store_cut(replica->options.store);
    }
    if (!k->cut) {
        dkv_replica_task_remove(replica, &k->task);
        free(k);
        return NULL;
    }
    k->placement = dkv_placement_hold(replica->options.placement);
    for (uint32_t i = 0; i < shares->n; i++) {
        k->is_noted[i] = dkv_trust_proves_absence(replica->options.trust, shares->all[i].first) ||
                         DKV_PLANTED(WITNESS_OUT_OF_SYNC);
    }
    return k;
}

static uint32_t databases_in_use(const dkv_replica *replica) {
    uint32_t databases = 0;
    for (uint8_t i = 0; i <= DKV_DATABASE_RESERVED; i++) {
        if (dkv_store_values(replica->options.store, i)) databases |= 1u << i;
    }
    return databases;
}

static int hold(dkv_replica *replica, const dkv_moment *at, const dkv_cut_body *asked) {
    if (asked->epoch != replica->options.placement->map->epoch) return DKV_ERR_EPOCH;
    if (replica->is_stopping || dkv_replica_may_be_lost(replica)) return DKV_ERR_UNAVAILABLE;
    bool is_repeated = find(replica, asked->snapshot) ||
                       (replica->witness && replica->witness->held_id == asked->snapshot);
    if (asked->hold_ms > DKV_HOLD_MS << (HOLD_TRIES - 1) || is_repeated) return DKV_ERR_PROTOCOL;
    if (dkv_witness_rests(replica, at, asked->snapshot)) return DKV_ERR_BUSY;
    if (!dkv_witness_has_room(replica, asked->is_admin)) return DKV_ERR_BUSY;
    if (!replica->witness) replica->witness = calloc(1, sizeof *replica->witness);
    dkv_witness *self = replica->witness;
    int64_t until_ns = at->now_ns + dkv_ns_of_ms(asked->hold_ms);
    kept *k = self ? kept_new(replica, asked->snapshot, until_ns) : NULL;
    if (!k) return DKV_ERR_NO_MEMORY;
    unsigned place = 0;
    while (self->all[place] && !dkv_cut_is_lost(self->all[place]->cut)) place++;
    if (self->all[place]) drop(replica, &self->all[place]->task);
    self->all[place] = self->holding = k;
    self->held_ns = at->now_ns;
    self->held_id = k->id;
    dkv_store_hold(replica->options.store, !DKV_PLANTED(NO_HOLD));
    return DKV_OK;
}

static int release(dkv_replica *replica, const dkv_moment *at, uint64_t id) {
    kept *k = find(replica, id);
    if (!k || k != replica->witness->holding) return DKV_ERR_NOT_FOUND;
    rest_after(replica->witness, at, k);
    end_hold(replica);
    return dkv_witness_renew(replica, at, id) ? DKV_OK : DKV_ERR_NOT_FOUND;
}

/* ---- versions ---- */

/* Ends the reply where the shares change from noted to not noted, or back. */
static bool limit_to_shares(const kept *k, dkv_cut_body *reply) {
    const dkv_shares *shares = &k->placement->shares;
    int64_t found = dkv_shares_find(shares, reply->from.token);
    if (found < 0) return false;
    uint32_t i = (uint32_t)found;
    while (shares->all[i].last < reply->upto.token && i + 1 < shares->n &&
           shares->all[i + 1].first == shares->all[i].last + 1 &&
           k->is_noted[i + 1] == k->is_noted[i]) {
        i++;
    }
    if (shares->all[i].last < reply->upto.token) {
        reply->upto = (dkv_key_hash){shares->all[i].last, UINT64_MAX};
    }
    reply->is_unsure = !k->is_noted[i];
    return true;
}

/* The list has room. */
static void add_entry(dkv_buf *list, const dkv_index_entry *entry) {
    uint8_t *to = list->data + list->len;
    dkv_location at = dkv_location_unpack(entry->location);
    dkv_put_le64(to, entry->hash.token);
    dkv_put_le64(to + 8, entry->hash.tag);
    dkv_put_version(to + 16, entry->version);
    dkv_put_le32(to + 32, at.len_bytes << 1 | at.tombstone);
    list->len += DKV_CUT_ENTRY_BYTES;
}

static int list_versions(dkv_replica *replica, uint32_t databases, dkv_cut_body *reply) {
    const kept *k = find_readable(replica, reply->snapshot);
    if (!k || !limit_to_shares(k, reply)) return DKV_ERR_NOT_FOUND;
    dkv_buf *list = &replica->witness->list;
    dkv_index_entry page[DKV_CUT_PAGE_MAX];
    dkv_key_hash from = reply->from, upto;
    list->len = 0;
    for (unsigned pages = 1; !reply->is_unsure; pages++) {
        if (dkv_buf_reserve(list, (size_t)DKV_CUT_PAGE_MAX * DKV_CUT_ENTRY_BYTES)) {
            return DKV_ERR_NO_MEMORY;
        }
        size_t n = dkv_cut_page(replica->options.store, k->cut, from, page, &upto);
        for (size_t i = 0; i < n && dkv_key_hash_cmp(page[i].hash, reply->upto) <= 0; i++) {
            if (databases >> dkv_index_database(&page[i]) & 1) add_entry(list, &page[i]);
        }
        if (dkv_key_hash_cmp(upto, reply->upto) >= 0) break;
        if (list->len >= (size_t)LISTED_MAX * DKV_CUT_ENTRY_BYTES || pages == CUT_PAGES_MAX) {
            reply->upto = upto;
            break;
        }
        from = upto;
        dkv_key_hash_next(&from);
    }
    reply->list = dkv_buf_slice(list);
    return DKV_OK;
}

dkv_cut_body dkv_witness_answer(dkv_replica *replica, const dkv_moment *at,
                                const dkv_cut_body *asked) {
    dkv_cut_body reply = {.step = asked->step, .snapshot = asked->snapshot};
    if (asked->step == DKV_CUT_HOLD) {
        reply.err = hold(replica, at, asked);
        if (!reply.err && !DKV_PLANTED(DATABASES_NOW)) reply.databases = databases_in_use(replica);
    } else if (asked->step == DKV_CUT_RELEASE) {
        reply.err = release(replica, at, asked->snapshot);
        if (DKV_PLANTED(DATABASES_NOW)) reply.databases = databases_in_use(replica);
    } else if (asked->step == DKV_CUT_VERSIONS) {
        reply.from = asked->from;
        reply.upto = asked->upto;
        reply.err = list_versions(replica, asked->databases, &reply);
        dkv_witness_renew(replica, at, asked->snapshot);
    } else {
        kept *k = find(replica, asked->snapshot);
        if (k) rest_after(replica->witness, at, k);
        if (k) drop(replica, &k->task);
    }
    return reply;
}

/* ---- records ---- */

int dkv_witness_read(dkv_replica *replica, uint64_t id, dkv_key_hash hash, uint64_t cookie) {
    const kept *k = find_readable(replica, id);
    return k ? dkv_cut_read(replica->options.store, k->cut, hash, cookie) : DKV_ERR_NOT_FOUND;
}

typedef struct record_serve {
    task task; /* first: a task is cast to its serve */
    dkv_link link;
    uint64_t message_id;
} record_serve;

static void send_reply(const dkv_moment *at, dkv_link link, uint64_t id, dkv_cut_body body) {
    dkv_message reply = {.kind = DKV_MSG_CUT_REPLY, .id = id, .cut = body};
    at->effects->send(at->effects->user, link, &reply);
}

static void serve_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    replica->counts.serves--;
    free(t);
}

static void serve_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    const record_serve *s = (record_serve *)t;
    send_reply(at, s->link, s->message_id,
               (dkv_cut_body){.step = DKV_CUT_RECORD, .err = event->err, .record = event->record});
    serve_del(replica, t);
}

static const dkv_task_kind serve_kind = {.stored = serve_stored, .del = serve_del};

static int serve_record(dkv_replica *replica, dkv_link link, const dkv_message *message) {
    record_serve *s = replica->counts.serves < DKV_SERVES_MAX ? malloc(sizeof *s) : NULL;
    if (!s) return DKV_ERR_BUSY;
    *s = (record_serve){.link = link, .message_id = message->id};
    replica->counts.serves++;
    int err = dkv_replica_task_add(replica, &s->task, &serve_kind);
    if (!err) err = dkv_witness_read(replica, message->cut.snapshot, message->cut.from, s->task.id);
    if (err) serve_del(replica, &s->task);
    return err;
}

void dkv_witness_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                       const dkv_message *message) {
    dkv_cut_body reply = {.step = DKV_CUT_RECORD};
    if (message->cut.step == DKV_CUT_RECORD) {
        reply.err = serve_record(replica, link, message);
        if (!reply.err) return;
    } else {
        reply = dkv_witness_answer(replica, at, &message->cut);
    }
    if (reply.step != DKV_CUT_DROP) send_reply(at, link, message->id, reply);
}
