/* Rules 1 to 4 of caches.h, and when a node gives way (rule 11). */
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/cleanup/spare.h"
#include "coordinator/cleanup/victims.h"
#include "coordinator/edit/ended.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/caches.h"
#include "heal/heal.h"
#include "model/caches.h"
#include "replica/ages.h"

#define REST_MS 1u     /* between two steps, so that evictions share messages and syncs */
#define SETBACK_MS 20u /* the same after an eviction has failed */
#define LOOK_MS 250u   /* while room is short, and nothing happens */
#define CHOICE_MS                                                                                  \
    2000u                 /* victims are chosen again after so long, since others may have expired \
                           */
#define RELEARN_MS 5000u  /* between the starts of two passes for a table without room */
#define WARM_UP_MS 60000u /* rule 4 */
#define WARM_UP_PART 10u

typedef struct cache {
    dkv_usage in_flight;
    uint64_t evicted;     /* keys so far */
    uint64_t needed_read; /* of the settings, before the victims may go; 0: it has ended ... */
    int64_t read_ns;      /* ... at this time */
    int64_t warms_until_ns;
    int64_t relearns_ns; /* not earlier */
    dkv_victims victims;
} cache;

/* Exists from the first cache on. */
typedef struct dkv_evictor {
    task task; /* first. It has only a timer, which causes a tick */
    int64_t rests_until_ns;
    int64_t asks_disk_ns;
    int64_t stuck_ns; /* evictions count as stuck from then on, unless one succeeds */
    dkv_spare spare;
    uint32_t unlearned;  /* the caches that wait for a pass (victims.h, rule 4) */
    dkv_map evictions;   /* in flight, by token */
    size_t record_bytes; /* of these */
    cache caches[DKV_DATABASES];
} evictor;

typedef struct eviction {
    task task; /* first. Its id is that of the read */
    dkv_callee callee;
    dkv_victim victim;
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
    if (!has_failed) self->stuck_ns = at->now_ns + dkv_ns_of_ms(DKV_EVICT_STUCK_MS);
    step_soon(replica);
}

static void deleted(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                    const dkv_reply *reply) {
    eviction *e = DKV_OWNER(callee, eviction, callee);
    replica->coordinator->evictor->caches[e->database].evicted += !reply->err && reply->was_present;
    if (!reply->err) replica->coordinator->cache_moved_ns[e->database] = at->now_ns;
    end(replica, at, e, reply->err && reply->err != DKV_ERR_CONDITION);
}

/* Rule 3. The table that has led to this key may be outdated, so its record decides. */
static bool set_condition(dkv_replica *replica, const dkv_moment *at, const eviction *e,
                          const dkv_record *record, dkv_request *asked) {
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    if (e->victim.is_expired || (end_ms && end_ms <= dkv_victims_now_ms(replica, at))) {
        /* For conditions, such a key has no version. */
        asked->condition = DKV_PLANTED(TRUST_HINTED_END) ? DKV_IF_ANY : DKV_IF_ABSENT;
        asked->local.announces = (uint8_t)dkv_ended_kind(record);
        return true;
    }
    asked->condition = DKV_PLANTED(EVICT_ANY_VERSION) ? DKV_IF_PRESENT : DKV_IF_VERSION;
    if (asked->condition == DKV_IF_VERSION) asked->if_version = e->victim.version;
    asked->local.announces = DKV_NOTIFY_EVICTED;
    if (!replica->ages[e->database]) return DKV_PLANTED(EVICT_BY_OLD_SETTINGS);
    if (!dkv_ages_is_volatile(replica, e->database) || DKV_PLANTED(EVICT_AFTER_PERSIST))
        return true;
    return dkv_ages_end_ms(record) && !dkv_version_cmp(record->version, e->victim.version);
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    eviction *e = (eviction *)t;
    cache *c = &replica->coordinator->evictor->caches[e->database];
    const dkv_record *record = &event->record;
    bool is_locked = !event->err && dkv_type_is_unfinished(record->type);
    if (is_locked) dkv_victims_note_lock(&c->victims, e->victim.version);
    if (!event->err) dkv_ages_note_record(replica, e->victim.hash, record);
    if (event->err || is_locked || replica->is_stopping) {
        end(replica, at, e, true);
        return;
    }
    dkv_request asked = {.op = DKV_OP_DELETE,
                         .level = DKV_LEVEL_QUORUM,
                         .database = record->database,
                         .key = record->key};
    if (set_condition(replica, at, e, record, &asked)) {
        dkv_coordinator_begin(replica, at, (reply_to){.callee = &e->callee}, &asked);
    } else {
        end(replica, at, e, false);
    }
}

static const dkv_task_kind eviction_kind = {.stored = record_read};

/* Takes the next victim, and reads the record for its key. */
static void begin(dkv_replica *replica, const dkv_moment *at, uint8_t database) {
    evictor *self = replica->coordinator->evictor;
    dkv_store *store = replica->options.store;
    dkv_store_entry entry;
    dkv_victim v;
    if (!dkv_victims_take(replica, &self->caches[database].victims, &v, &entry)) return;
    if (DKV_PLANTED(EVICT_LOCALLY) && dkv_store_forget(store, v.hash.token, v.hash.token, 1))
        return;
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

/* Rules 2 and 3. */
static void choose(dkv_replica *replica, const dkv_moment *at, cache *c) {
    const evictor *self = replica->coordinator->evictor;
    dkv_victims *v = &c->victims;
    bool has_paused = !dkv_victims_choose(replica, at, v);
    while (v->n && dkv_map_get(&self->evictions, v->chosen[v->n - 1].hash.token)) v->n--;
    c->read_ns = at->now_ns;
    if (v->n && !DKV_PLANTED(EVICT_BY_OLD_SETTINGS)) {
        c->needed_read = replica->settings.n_begun + 1;
        dkv_settings_want_now(&replica->settings);
    } else if (v->n || has_paused) {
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
    if (!c->needed_read && at->now_ns >= c->read_ns + dkv_ns_of_ms(CHOICE_MS)) c->victims.n = 0;
    if (c->victims.n && (c->needed_read || !is_fresh)) {
        bool is_read = replica->settings.n_begun > replica->settings.n_ended;
        if (!is_read) dkv_settings_want_now(&replica->settings);
        return;
    }
    while (c->victims.n && needs_more(replica, c, excess)) begin(replica, at, database);
    if (!c->victims.n) choose(replica, at, c);
}

/* What this node evicts for the budget. */
static uint64_t excess_bytes(const dkv_replica *replica, const dkv_moment *at, uint8_t database) {
    uint64_t excess = dkv_caches_excess_bytes(replica, database);
    if (at->now_ns >= replica->coordinator->evictor->caches[database].warms_until_ns) return excess;
    uint64_t tolerated = replica->settings.values.budget_bytes[database] / WARM_UP_PART;
    return excess > tolerated ? excess - tolerated : 0;
}

/* Rule 4 of victims.h, while room is short. */
static void consider_relearning(dkv_replica *replica, const dkv_moment *at, uint8_t database) {
    evictor *self = replica->coordinator->evictor;
    const dkv_ages *ages = replica->ages[database];
    if (!ages || !ages->lacks_ends || !dkv_ages_is_volatile(replica, database)) return;
    if (ages->expiring.entries > ages->cap / 4 || at->now_ns < self->caches[database].relearns_ns)
        return;
    self->caches[database].relearns_ns = at->now_ns + dkv_ns_of_ms(RELEARN_MS);
    self->unlearned |= 1u << database;
}

/* ---- all caches ---- */

/* Rule 11. `largest` is the cache that can evict most. */
static bool gives_way(const dkv_replica *replica, const dkv_moment *at, uint8_t largest,
                      bool is_freeing) {
    const dkv_coordinator *coordinator = replica->coordinator;
    bool has_more = dkv_ages_evictable(replica, largest).bytes &&
                    dkv_caches_can_free(replica, largest, DKV_VALUE_MAX);
    if (!has_more) return coordinator->gives_way && is_freeing;
    return is_freeing || at->now_ns < coordinator->evictor->stuck_ns ||
           DKV_PLANTED(AWAIT_STUCK_CACHE);
}

/* Adds what the store lacks to the excess of the cache that can evict most. */
static void add_shortage(dkv_replica *replica, const dkv_moment *at,
                         dkv_usage excess[DKV_DATABASES]) {
    bool is_freeing;
    dkv_usage lacks = dkv_store_shortage(replica->options.store, &is_freeing), most = {0};
    uint8_t on_disk = 0, in_index = 0;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        dkv_usage used = dkv_ages_evictable(replica, i);
        if (used.bytes > most.bytes) most.bytes = used.bytes, on_disk = i;
        if (used.entries > most.entries) most.entries = used.entries, in_index = i;
    }
    replica->coordinator->makes_room = is_freeing || most.entries;
    replica->coordinator->gives_way = gives_way(replica, at, on_disk, is_freeing);
    if (!most.entries) return;
    lacks = dkv_spare_limit(replica, lacks);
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

/* Rule 4 of node/read_times.h. Forgets the victims that were chosen without these times. */
static bool pause_for_reads(dkv_replica *replica) {
    const dkv_store *store = replica->options.store;
    if (dkv_store_disk_for_caches(store, 0) > DKV_CACHES_SHRINK ||
        dkv_store_index_for_caches(store) > DKV_CACHES_SHRINK)
        return false;
    bool pauses = false;
    for (uint8_t i = 0; replica->caches >> i; i++) {
        if (!replica->ages[i] || !replica->ages[i]->awaits_reads) continue;
        dkv_victims *victims = &replica->coordinator->evictor->caches[i].victims;
        victims->n = victims->n_sampled = 0;
        pauses = true;
    }
    return pauses;
}

void dkv_evict_tick(dkv_replica *replica, const dkv_moment *at) {
    evictor *self = replica->coordinator->evictor;
    dkv_store *store = replica->options.store;
    if (replica->is_stopping) return;
    if (self->unlearned && dkv_victims_learn_ends(replica, at, self->unlearned))
        self->unlearned = 0;
    if (!has_work(replica)) {
        replica->coordinator->needs_room = 0;
        replica->coordinator->gives_way = false;
        self->stuck_ns = at->now_ns + dkv_ns_of_ms(DKV_EVICT_STUCK_MS);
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
    bool pauses = pause_for_reads(replica);
    replica->coordinator->ignores_budgets =
        pauses || (dkv_heal_may_lack_writes(replica->heal, at) && !DKV_PLANTED(EVICT_WHEN_BEHIND));
    dkv_usage excess[DKV_DATABASES] = {0};
    for (uint8_t i = 0; i < DKV_DATABASES && !replica->coordinator->ignores_budgets; i++) {
        excess[i].bytes = excess_bytes(replica, at, i);
    }
    dkv_spare_look(replica, at, &self->spare);
    add_shortage(replica, at, excess);
    if (pauses) return;
    if (dkv_store_merge_lags(store)) return; /* more dead records would hold all writes up */
    uint64_t first = dkv_rand_below(&replica->rand, DKV_DATABASES); /* so that none starves */
    for (unsigned k = 0; k < DKV_DATABASES; k++) {
        uint8_t i = (uint8_t)((first + k) % DKV_DATABASES);
        consider_relearning(replica, at, i);
        if (excess[i].bytes || excess[i].entries) shrink(replica, at, i, excess[i]);
    }
}

dkv_cache_status dkv_evict_status(const dkv_replica *replica, uint8_t database) {
    const evictor *self = replica->coordinator->evictor;
    if (!self) return (dkv_cache_status){0};
    uint64_t budget = replica->settings.values.budget_bytes[database];
    uint64_t used = budget ? dkv_store_usage(replica->options.store, database).bytes : 0;
    const dkv_ages *ages = replica->ages[database];
    bool knows_ends = ages && !ages->lacks_ends && !ages->is_filling;
    return (dkv_cache_status){
        .budget_bytes = budget,
        .used_bytes = used,
        .persistent_bytes = knows_ends ? used - dkv_ages_evictable(replica, database).bytes : 0,
        .is_volatile = dkv_ages_is_volatile(replica, database),
        .counts_reads = dkv_has(replica->options.features->level, DKV_FEATURE_LRU),
        .evicted = self->caches[database].evicted,
        .refused = replica->coordinator->cache_refusals[database],
        .is_ignored = replica->coordinator->ignores_budgets};
}

/* ---- the settings ---- */

static void evictor_del(dkv_replica *replica, task *t) {
    for (uint8_t i = 0; i < DKV_DATABASES; i++) dkv_ages_close(replica, i);
    replica->caches = 0;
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
        self->caches[i].victims.database = i;
        self->caches[i].victims.next.token = dkv_rand_next(&replica->rand);
    }
    if (!dkv_replica_task_set_timer(replica, &self->task, INT64_MAX)) return self;
    free(self);
    return NULL;
}

/* Returns whether the database is a cache. Without memory for its table, it is none for now. */
static bool follow_budget(dkv_replica *replica, const dkv_moment *at, uint8_t database) {
    const dkv_settings_copy *copy = &replica->settings;
    evictor *self = replica->coordinator->evictor;
    cache *c = &self->caches[database];
    if (c->needed_read && copy->n_ended >= c->needed_read) {
        c->needed_read = 0;
        c->read_ns = at->now_ns;
    }
    if (!copy->values.budget_bytes[database]) {
        c->victims.n = c->victims.n_sampled = 0;
        dkv_ages_close(replica, database);
        return false;
    }
    if (replica->ages[database]) return true;
    bool has_missed_reads = copy->is_first && dkv_store_values(replica->options.store, database) &&
                            dkv_has(replica->options.features->level, DKV_FEATURE_LRU);
    bool warms_up = has_missed_reads && !DKV_PLANTED(EVICT_AFTER_START);
    c->warms_until_ns = warms_up ? at->now_ns + dkv_ns_of_ms(WARM_UP_MS) : 0;
    self->unlearned |= 1u << database;
    return !dkv_ages_open(replica, database);
}

void dkv_evict_settings_read(dkv_replica *replica, const dkv_moment *at) {
    evictor **self = &replica->coordinator->evictor;
    for (uint8_t i = 0; !*self && i < DKV_DATABASES; i++) {
        if (replica->settings.values.budget_bytes[i]) *self = evictor_new(replica);
    }
    if (!*self || replica->settings.has_failed) return;
    unsigned caches = 0;
    for (uint8_t i = 0; i < DKV_DATABASES; i++)
        caches |= follow_budget(replica, at, i) ? 1u << i : 0;
    replica->caches = (uint16_t)caches;
    dkv_store_set_has_caches(replica->options.store, caches != 0);
    if (caches) dkv_evict_tick(replica, at);
}
