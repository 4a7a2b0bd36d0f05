/* Rules 1 to 4 of caches.h. */
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/cleanup/spare.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/caches.h"
#include "heal/heal.h"
#include "model/caches.h"
#include "store/usage.h"

#define STEP_LEAVES 1024u /* of the index, for each cache in one step */
#define REST_MS 1u        /* between two steps, so that evictions share messages and syncs */
#define SETBACK_MS 20u    /* the same after an eviction has failed */
#define LOOK_MS 250u      /* while room is short, and nothing happens */
#define LOCK_TRIES 10u    /* then another key goes instead of a locked one */

typedef struct victim {
    dkv_key_hash hash;
    dkv_version version;
} victim;

typedef struct cache {
    dkv_sample sample;
    dkv_usage in_flight;
    uint64_t evicted;     /* keys so far */
    uint64_t needed_read; /* of the settings, before the chosen keys may go; 0: it has ended */
    dkv_version lock;     /* the latest one that an eviction has met ... */
    unsigned lock_tries;  /* ... and how often */
    unsigned n_chosen;
    victim chosen[DKV_EVICT_CHOSEN_MAX];
} cache;

/* Exists from the first cache on. */
typedef struct dkv_evictor {
    task task; /* first. It has only a timer, which causes a tick */
    int64_t rests_until_ns;
    int64_t asks_disk_ns;
    dkv_spare spare;
    dkv_map evictions;   /* in flight, by token */
    size_t record_bytes; /* of these */
    cache caches[DKV_DATABASES];
} evictor;

typedef struct eviction {
    task task; /* first. Its id is that of the read */
    dkv_callee callee;
    victim victim;
    uint8_t database;
    uint32_t record_bytes;
    dkv_usage usage;
} eviction;

static void step_soon(dkv_replica *replica) {
    evictor *self = replica->coordinator->evictor;
    dkv_replica_task_wake(replica, &self->task, self->rests_until_ns);
}

/* ---- one eviction ---- */

static void end(dkv_replica *replica, const dkv_moment *at, eviction *e, bool has_failed) {
    evictor *self = replica->coordinator->evictor;
    self->caches[e->database].in_flight.bytes -= e->usage.bytes;
    self->caches[e->database].in_flight.entries -= e->usage.entries;
    self->record_bytes -= e->record_bytes;
    dkv_map_remove(&self->evictions, e->victim.hash.token);
    dkv_replica_task_remove(replica, &e->task);
    free(e);
    if (has_failed) self->rests_until_ns = at->now_ns + dkv_ns_of_ms(SETBACK_MS);
    step_soon(replica);
}

static void deleted(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                    const dkv_reply *reply) {
    eviction *e = DKV_OWNER(callee, eviction, callee);
    replica->coordinator->evictor->caches[e->database].evicted += !reply->err && reply->was_present;
    end(replica, at, e, reply->err && reply->err != DKV_ERR_CONDITION);
}

static void note_lock(cache *c, dkv_version lock) {
    c->lock_tries = dkv_version_cmp(c->lock, lock) ? 1 : c->lock_tries + 1;
    c->lock = lock;
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    eviction *e = (eviction *)t;
    const dkv_record *record = &event->record;
    bool is_locked = !event->err && dkv_type_is_unfinished(record->type);
    if (is_locked)
        note_lock(&replica->coordinator->evictor->caches[e->database], e->victim.version);
    if (event->err || is_locked || replica->is_stopping) {
        end(replica, at, e, true);
        return;
    }
    dkv_request asked = {.op = DKV_OP_DELETE,
                         .level = DKV_LEVEL_QUORUM,
                         .database = record->database,
                         .key = record->key};
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    if (end_ms && end_ms <= at->wall_ms) { /* for conditions, such a key has no version */
        asked.condition = DKV_IF_ABSENT;
        asked.announces = DKV_NOTIFY_EXPIRED;
    } else {
        asked.condition = DKV_PLANTED(EVICT_ANY_VERSION) ? DKV_IF_PRESENT : DKV_IF_VERSION;
        if (asked.condition == DKV_IF_VERSION) asked.if_version = e->victim.version;
        asked.announces = DKV_NOTIFY_EVICTED;
    }
    dkv_coordinator_begin(replica, at, (reply_to){.callee = &e->callee}, &asked);
}

static const dkv_task_kind eviction_kind = {.stored = record_read};

/* Reads the record for its key, unless the key has changed since it was chosen. */
static void begin(dkv_replica *replica, const dkv_moment *at, uint8_t database, victim v) {
    evictor *self = replica->coordinator->evictor;
    dkv_store *store = replica->options.store;
    dkv_store_entry entry;
    if (DKV_PLANTED(EVICT_LOCALLY)) dkv_store_forget(store, v.hash.token, v.hash.token, 1);
    if (dkv_store_peek(store, v.hash, &entry) || dkv_version_cmp(entry.version, v.version)) return;
    eviction *e = dkv_map_get(&self->evictions, v.hash.token) ? NULL : malloc(sizeof *e);
    if (!e) return;
    *e = (eviction){.callee.reply = deleted,
                    .victim = v,
                    .database = database,
                    .record_bytes = entry.len_bytes,
                    .usage = dkv_store_usage_of(store, v.hash, &entry)};
    self->caches[database].in_flight.bytes += e->usage.bytes;
    self->caches[database].in_flight.entries += e->usage.entries;
    self->record_bytes += e->record_bytes;
    if (dkv_map_set(&self->evictions, v.hash.token, e) ||
        dkv_replica_task_add(replica, &e->task, &eviction_kind) ||
        dkv_store_read(store, (dkv_slice){0}, v.hash, e->task.id)) {
        end(replica, at, e, true);
    }
}

/* ---- one cache ---- */

/* In a cache with few keys, all samples have the same oldest one. If that stays locked, as after
 * the death of a coordinator, the key at the cursor takes its place. */
static bool take_sample(const dkv_store *store, cache *c, uint8_t database, unsigned size,
                        unsigned *leaves) {
    if (!dkv_store_sample(store, database, size, leaves, &c->sample)) return false;
    if (c->lock_tries < LOCK_TRIES || dkv_version_cmp(c->sample.version, c->lock)) return true;
    c->sample.n = 0;
    return dkv_store_sample(store, database, 1, leaves, &c->sample);
}

/* Rules 2 and 3. Goes around the index once at most. */
static void choose(dkv_replica *replica, uint8_t database) {
    evictor *self = replica->coordinator->evictor;
    cache *c = &self->caches[database];
    uint64_t values = dkv_store_values(replica->options.store, database);
    unsigned size = values < DKV_EVICT_SAMPLE ? (unsigned)values : DKV_EVICT_SAMPLE;
    unsigned leaves = STEP_LEAVES;
    for (; size && values >= size && c->n_chosen < DKV_EVICT_CHOSEN_MAX; values -= size) {
        if (!take_sample(replica->options.store, c, database, size, &leaves)) break;
        c->sample.n = 0;
        if (dkv_map_get(&self->evictions, c->sample.oldest.token)) continue;
        c->chosen[c->n_chosen++] = (victim){c->sample.oldest, c->sample.version};
    }
    if (c->n_chosen && !DKV_PLANTED(EVICT_BY_OLD_SETTINGS)) {
        c->needed_read = replica->settings.n_begun + 1;
        dkv_settings_want_now(&replica->settings);
    } else if (c->n_chosen || !leaves) {
        step_soon(replica);
    }
}

/* Rule 4. */
static bool needs_more(const dkv_replica *replica, const cache *c, dkv_usage excess) {
    const evictor *self = replica->coordinator->evictor;
    unsigned n = replica->options.placement->map->replication;
    if (self->evictions.len >= DKV_EVICTIONS_MAX || self->record_bytes >= DKV_EVICTION_BYTES_MAX)
        return false;
    return c->in_flight.bytes * n < excess.bytes || c->in_flight.entries * n < excess.entries;
}

static void shrink(dkv_replica *replica, const dkv_moment *at, uint8_t database, dkv_usage excess) {
    cache *c = &replica->coordinator->evictor->caches[database];
    bool is_fresh = dkv_settings_are_fresh(&replica->settings, at->now_ns) ||
                    DKV_PLANTED(EVICT_BY_OLD_SETTINGS);
    if (c->n_chosen && (c->needed_read || !is_fresh)) {
        bool is_read = replica->settings.n_begun > replica->settings.n_ended;
        if (!is_read) dkv_settings_want_now(&replica->settings);
        return;
    }
    while (c->n_chosen && needs_more(replica, c, excess)) {
        begin(replica, at, database, c->chosen[--c->n_chosen]);
    }
    if (!c->n_chosen) choose(replica, database);
}

/* ---- all caches ---- */

/* Adds what the store lacks to the excess of its largest cache. */
static void add_shortage(dkv_replica *replica, dkv_usage excess[DKV_DATABASES]) {
    dkv_usage lacks = dkv_store_shortage(replica->options.store, &replica->coordinator->makes_room),
              most = {0};
    uint8_t on_disk = 0, in_index = 0;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        if (!(replica->caches >> i & 1)) continue;
        dkv_usage used = dkv_store_usage(replica->options.store, i);
        if (used.bytes > most.bytes) most.bytes = used.bytes, on_disk = i;
        if (used.entries > most.entries) most.entries = used.entries, in_index = i;
    }
    if (!most.entries) return;
    lacks = dkv_spare_limit(replica, lacks);
    replica->coordinator->makes_room = true;
    if (excess[on_disk].bytes < lacks.bytes) excess[on_disk].bytes = lacks.bytes;
    excess[in_index].entries = lacks.entries;
}

static bool has_work(const dkv_replica *replica) {
    const dkv_store *store = replica->options.store;
    for (uint8_t i = 0; replica->caches >> i; i++) {
        if (dkv_caches_excess_bytes(replica, i)) return true;
    }
    return dkv_store_disk_for_caches(store, 0) || dkv_store_index_for_caches(store);
}

void dkv_evict_tick(dkv_replica *replica, const dkv_moment *at) {
    evictor *self = replica->coordinator->evictor;
    dkv_store *store = replica->options.store;
    if (replica->is_stopping) return;
    if (!has_work(replica)) {
        replica->coordinator->needs_room = 0;
        return;
    }
    if (at->now_ns < self->rests_until_ns) {
        step_soon(replica);
        return;
    }
    self->rests_until_ns = at->now_ns + dkv_ns_of_ms(REST_MS);
    dkv_replica_task_wake(replica, &self->task, at->now_ns + dkv_ns_of_ms(LOOK_MS));
    if (at->now_ns >= self->asks_disk_ns && dkv_store_disk_for_caches(store, 0)) {
        self->asks_disk_ns = at->now_ns + dkv_ns_of_ms(LOOK_MS);
        dkv_store_ask_space(store); /* other programs may have freed some */
    }
    replica->coordinator->ignores_budgets =
        dkv_heal_may_lack_writes(replica->heal, at) && !DKV_PLANTED(EVICT_WHEN_BEHIND);
    dkv_usage excess[DKV_DATABASES] = {0};
    for (uint8_t i = 0; i < DKV_DATABASES && !replica->coordinator->ignores_budgets; i++) {
        excess[i].bytes = dkv_caches_excess_bytes(replica, i);
    }
    dkv_spare_look(replica, at, &self->spare);
    add_shortage(replica, excess);
    if (dkv_store_merge_lags(store)) return; /* more dead records would hold all writes up */
    uint64_t first = dkv_rand_below(&replica->rand, DKV_DATABASES); /* so that none starves */
    for (unsigned k = 0; k < DKV_DATABASES; k++) {
        uint8_t i = (uint8_t)((first + k) % DKV_DATABASES);
        if (excess[i].bytes || excess[i].entries) shrink(replica, at, i, excess[i]);
    }
}

dkv_cache_status dkv_evict_status(const dkv_replica *replica, uint8_t database) {
    const evictor *self = replica->coordinator->evictor;
    if (!self) return (dkv_cache_status){0};
    uint64_t budget = replica->settings.values.budget_bytes[database];
    return (dkv_cache_status){
        .budget_bytes = budget,
        .used_bytes = budget ? dkv_store_usage(replica->options.store, database).bytes : 0,
        .evicted = self->caches[database].evicted,
        .refused = replica->coordinator->cache_refusals[database],
        .is_ignored = replica->coordinator->ignores_budgets};
}

/* ---- the settings ---- */

static void evictor_del(dkv_replica *replica, task *t) {
    (void)replica;
    dkv_map_free(&((evictor *)t)->evictions);
    free(t);
}

static const dkv_task_kind evictor_kind = {.del = evictor_del};

/* NULL if there is no memory. */
static evictor *evictor_new(dkv_replica *replica) {
    evictor *self = calloc(1, sizeof *self);
    if (!self) return NULL;
    self->task.kind = &evictor_kind;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        self->caches[i].sample.next.token = dkv_rand_next(&replica->rand);
    }
    if (!dkv_replica_task_set_timer(replica, &self->task, INT64_MAX)) return self;
    free(self);
    return NULL;
}

void dkv_evict_settings_read(dkv_replica *replica, const dkv_moment *at) {
    const dkv_settings_copy *copy = &replica->settings;
    evictor **self = &replica->coordinator->evictor;
    unsigned caches = 0;
    for (uint8_t i = 0; i < DKV_DATABASES; i++)
        caches |= copy->values.budget_bytes[i] ? 1u << i : 0;
    if (caches && !*self) *self = evictor_new(replica);
    if (!*self || copy->has_failed) return;
    replica->caches = (uint16_t)caches;
    dkv_store_set_has_caches(replica->options.store, caches != 0);
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        cache *c = &(*self)->caches[i];
        if (!(caches >> i & 1)) c->n_chosen = c->sample.n = 0;
        if (copy->n_ended >= c->needed_read) c->needed_read = 0;
    }
    if (caches) dkv_evict_tick(replica, at);
}
