/* Rules 5, 6, 10 and 11 of caches.h. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/waiter.h"
#include "model/caches.h"
#include "replica/ages.h"
#include "value/request.h"
#include "value/transaction.h"

#define SLACK_PART 4u  /* of the budget */
#define FLOOR_PART 10u /* likewise; rule 9 */
#define POLL_MS 2u
#define THROTTLE_NS_PER_BYTE 1000u /* rule 11: a line aims at 1 MB a second */
#define RELEASE_MAX 256u           /* requests in one step ... */
#define RELEASE_BYTES \
    DKV_VALUE_MAX             /* ... and their bytes: commands count only when they have run */
#define FEW_PAGES_BYTES 4096u /* shorter commands add no pages worth mentioning */

/* The waiting writes of one database, in the order in which they came. */
typedef struct dkv_cache_line {
    task task; /* first. It has only a timer */
    uint8_t database;
    bool is_releasing;
    dkv_waiters waiters; /* each has a timer, for the end of its patience */
} line;

/* ---- the state of the nodes ---- */

uint64_t dkv_caches_excess_bytes(const dkv_replica *replica, uint8_t database) {
    uint64_t budget = replica->settings.values.budget_bytes[database];
    if (!replica->ages[database]) return 0;
    uint64_t used = dkv_store_usage(replica->options.store, database).bytes;
    if (used <= budget) return 0;
    /* An incomplete table may know only a small part of what can be evicted. */
    if (replica->ages[database]->lacks_ends || DKV_PLANTED(HOLD_JOBS_BACK)) return used - budget;
    uint64_t persistent = used - dkv_ages_evictable(replica, database).bytes;
    if (budget < persistent + budget / FLOOR_PART) budget = persistent + budget / FLOOR_PART;
    return used > budget ? used - budget : 0;
}

static bool may_be_spare(const dkv_replica *replica) {
    return replica->options.placement->map->replication >= 3 &&
           dkv_has(replica->options.features->level, DKV_FEATURE_SPARE_NODES) &&
           !DKV_PLANTED(NONE_IS_SPARE);
}

uint32_t dkv_caches_shortage(const dkv_replica *replica) {
    if (!may_be_spare(replica)) return 0;
    return (dkv_store_disk_for_caches(replica->options.store, 0) ? DKV_PRESSURE_SHORT_DISK : 0) |
           (dkv_store_index_for_caches(replica->options.store) ? DKV_PRESSURE_SHORT_INDEX : 0);
}

bool dkv_caches_is_spare(const dkv_replica *replica, uint32_t shortage) {
    return may_be_spare(replica) && !(replica->coordinator->needs_room & shortage);
}

bool dkv_caches_can_free(const dkv_replica *replica, uint8_t database, uint64_t bytes) {
    return !dkv_ages_is_volatile(replica, database) || DKV_PLANTED(HOLD_JOBS_BACK) ||
           dkv_ages_evictable(replica, database).bytes > bytes;
}

/* Rule 11. A store that takes no tombstones cannot follow the evictions. */
static bool gives_way(const dkv_replica *replica) {
    return replica->coordinator->gives_way &&
           dkv_store_first_use(replica->options.store) <= DKV_USE_DELETE &&
           dkv_has(replica->options.features->level, DKV_FEATURE_GIVING_WAY) &&
           !DKV_PLANTED(OUTRUN_GIVING_WAY);
}

/* The bits of the own pressure that hold writes back. */
static uint32_t own_obstacles(const dkv_replica *replica) {
    dkv_cache_room disk = dkv_store_disk_for_caches(replica->options.store, 0);
    dkv_cache_room index = dkv_store_index_for_caches(replica->options.store);
    bool is_full = disk == DKV_CACHES_FAIL && dkv_replica_write_err(replica) == DKV_ERR_NO_SPACE;
    if (disk && dkv_caches_is_spare(replica, DKV_PRESSURE_SHORT_DISK)) disk = DKV_CACHES_FIT;
    if (index && dkv_caches_is_spare(replica, DKV_PRESSURE_SHORT_INDEX)) index = DKV_CACHES_FIT;
    uint32_t pressure = (disk == DKV_CACHES_FAIL ? DKV_PRESSURE_DISK : 0) |
                        (index == DKV_CACHES_FAIL ? DKV_PRESSURE_INDEX : 0);
    if (disk == DKV_CACHES_FAIL && gives_way(replica)) pressure |= DKV_PRESSURE_GIVES_WAY;
    /* A disk that is full for all databases will not have room for caches soon. */
    if (is_full) return pressure;
    bool makes_room =
        (disk >= DKV_CACHES_WAIT && replica->coordinator->makes_room) || index == DKV_CACHES_WAIT;
    for (uint8_t i = 0; replica->caches >> i; i++) {
        if (!(replica->caches >> i & 1)) continue;
        uint64_t slack = replica->settings.values.budget_bytes[i] / SLACK_PART;
        bool is_over =
            !replica->coordinator->ignores_budgets && dkv_caches_excess_bytes(replica, i) > slack;
        if (is_over && dkv_caches_can_free(replica, i, slack)) pressure |= 1u << i;
        if (makes_room && dkv_caches_can_free(replica, i, DKV_VALUE_MAX)) pressure |= 1u << i;
    }
    return pressure;
}

uint32_t dkv_caches_pressure(const dkv_replica *replica) {
    return replica->caches ? own_obstacles(replica) | dkv_caches_shortage(replica) : 0;
}

static uint32_t pressure_of(const dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    if (member == replica->options.placement->self) return own_obstacles(replica);
    if (DKV_PLANTED(FILL_BY_QUORUM)) return 0;
    return dkv_peers_pressure(replica->options.peers, at, member) & ~DKV_PRESSURE_SHORT;
}

static uint32_t pressure_of_all(const dkv_replica *replica, const dkv_moment *at) {
    uint32_t all = 0;
    DKV_EACH_MEMBER(m, replica->options.placement->map) all |= pressure_of(replica, at, m);
    return all;
}

/* The databases whose writes wait. None is refused by settings that may be outdated. */
static uint32_t waiting_databases(dkv_replica *replica, const dkv_moment *at, uint32_t pressure) {
    const dkv_store *store = replica->options.store;
    if (DKV_PLANTED(OUTRUN_EVICTION)) return 0;
    if (pressure & DKV_PRESSURE_GIVES_WAY) return DKV_PRESSURE_WAITS;
    if (pressure && !dkv_settings_are_fresh(&replica->settings, at->now_ns)) {
        dkv_settings_want(&replica->settings);
        return replica->caches;
    }
    bool lags = dkv_store_merge_lags(store) || dkv_store_syncs_lag(store);
    if (lags && !dkv_replica_disk_hangs(replica, at)) return replica->caches;
    return pressure & replica->caches;
}

/* ---- what a request does ---- */

static int note_database(void *mask, const dkv_named_key *key) {
    if (key->writes || key->is_script) *(uint32_t *)mask |= 1u << key->database;
    return 0;
}

/* A bit for each database that the request may change. */
static uint32_t databases_of(const dkv_request *asked) {
    uint32_t mask = 0;
    if (asked->op == DKV_OP_TRANSACTION) dkv_transaction_keys(asked, note_database, &mask);
    return mask ? mask : 1u << asked->database;
}

/* Rule 10: those of these caches in which everything that the request stores is expendable. */
static uint32_t expendable_in(const dkv_replica *replica, const dkv_request *asked,
                              uint32_t caches) {
    bool is_set = asked->op == DKV_OP_PUT && (!asked->condition || asked->condition == DKV_IF_ANY);
    if ((is_set && (asked->ttl_ms || asked->expires_ms)) || DKV_PLANTED(HOLD_JOBS_BACK))
        return caches;
    for (uint8_t i = 0; caches >> i; i++) {
        if (dkv_ages_is_volatile(replica, i)) caches &= ~(1u << i);
    }
    return caches;
}

/* Any script counts as one that adds. */
static dkv_use use_of(const dkv_request *asked) {
    if (asked->op == DKV_OP_DELETE) return DKV_USE_DELETE;
    if (!dkv_op_has_answers(asked->op)) return asked->keeps_value ? DKV_USE_FINISH : DKV_USE_ADD;
    dkv_writes writes = dkv_commands_needs(asked->commands).room;
    return writes.has_script ? DKV_USE_ADD : dkv_writes_use(writes, DKV_PAID_NOTHING);
}

/* Whether a write that adds to one key needs a new entry in the own index. */
static bool needs_entry(const dkv_replica *replica, const dkv_request *asked, dkv_key_hash hash) {
    dkv_store_entry entry;
    if (dkv_store_peek(replica->options.store, hash, &entry)) return true;
    return asked->op == DKV_OP_COMMAND &&
           (entry.names_pages || asked->commands.len >= FEW_PAGES_BYTES);
}

/* ---- refusing ---- */

void dkv_caches_count_refusal(dkv_replica *replica, uint8_t database) {
    replica->coordinator->cache_refusals[database]++;
}

static void explain(uint8_t database, const char *cause, char why[DKV_DETAIL_MAX]) {
    snprintf(why, DKV_DETAIL_MAX, "database %u is a cache, and %s; nothing was written", database,
             cause);
}

static void refuse(dkv_replica *replica, const dkv_moment *at, reply_to to,
                   const dkv_request *asked, uint8_t database, int err, const char *cause) {
    char why[DKV_DETAIL_MAX];
    explain(database, cause, why);
    if (!asked->peer.is_step) dkv_caches_count_refusal(replica, database);
    dkv_replica_refuse(replica, at, to, asked->op, err, why);
}

/* The pressure that concerns a write of one key. A node that is no replica leaves the index to the
 * coordinator. */
static uint32_t pressure_on_key(const dkv_replica *replica, const dkv_moment *at,
                                const dkv_request *asked) {
    dkv_key_hash hash = dkv_request_hash(asked);
    dkv_replicas replicas;
    uint32_t pressure = 0;
    bool is_replica = false;
    dkv_placement_find(replica->options.placement, hash.token, &replicas);
    for (unsigned i = 0; i < replicas.n; i++) {
        pressure |= pressure_of(replica, at, replicas.list[i]);
        is_replica |= replicas.list[i] == replica->options.placement->self;
    }
    bool grows = is_replica && needs_entry(replica, asked, hash);
    return grows ? pressure : pressure & ~DKV_PRESSURE_INDEX;
}

/* Rule 6. Returns whether it has refused. A transaction leaves its decision at any node. */
static bool refuse_if_full(dkv_replica *replica, const dkv_moment *at, reply_to to,
                           const dkv_request *asked, uint8_t database, uint32_t pressure) {
    bool has_one_key = asked->op != DKV_OP_TRANSACTION && asked->peer.weight != DKV_WEIGHT_HEAVY;
    pressure &= DKV_PRESSURE_DISK | DKV_PRESSURE_INDEX;
    if (pressure && has_one_key) pressure &= pressure_on_key(replica, at, asked);
    if (!pressure || DKV_PLANTED(CACHE_TAKES_RESERVE)) return false;
    dkv_settings_want(&replica->settings);
    if (pressure & DKV_PRESSURE_DISK) {
        refuse(replica, at, to, asked, database, DKV_ERR_NO_SPACE,
               "a node keeps the rest of its disk for other databases: " DKV_CURE_DISK);
    } else {
        refuse(replica, at, to, asked, database, DKV_ERR_NO_MEMORY,
               "a node keeps the last third of its index for other databases: raise "
               "limits.index_memory, or wait some minutes with all nodes up, until evicted keys "
               "are forgotten");
    }
    return true;
}

bool dkv_caches_limit_steps(const dkv_replica *replica, uint8_t database) {
    const dkv_request step = {.op = DKV_OP_COMMAND};
    return expendable_in(replica, &step, replica->caches & 1u << database);
}

bool dkv_caches_refuse_step(dkv_replica *replica, const dkv_moment *at, reply_to to,
                            const dkv_request *asked) {
    dkv_step step;
    if (!dkv_caches_limit_steps(replica, asked->database) || asked->peer.use >= DKV_USE_FINISH)
        return false;
    if (!dkv_step_of(asked, &step) || step.kind != DKV_STEP_STAGE || !step.has_state) return false;
    return refuse_if_full(replica, at, to, asked, asked->database, pressure_of_all(replica, at));
}

bool dkv_caches_need_replica(const dkv_replica *replica, const dkv_moment *at, uint8_t database) {
    return replica->caches >> database & 1 && pressure_of_all(replica, at) & DKV_PRESSURE_INDEX;
}

/* ---- waiting ---- */

static bool waits_briefly(const dkv_replica *replica, const line *l, const dkv_waiter *w) {
    return !expendable_in(replica, &w->kept.asked, replica->caches & 1u << l->database);
}

/* `brief_ns` is the longest wait by rules 10 and 11, or 0 for rule 5. */
static int64_t gives_up_ns(const dkv_moment *at, const dkv_waiter *w, int64_t brief_ns) {
    int64_t quarter_ns = (w->kept.deadline_ns - at->now_ns) / 4;
    if (!brief_ns) return at->now_ns + 3 * quarter_ns;
    return at->now_ns + (quarter_ns < brief_ns ? quarter_ns : brief_ns);
}

/* A Redis client has set no deadline, so its write gets the whole timeout again, within
 * DKV_HEAVY_MS in all. Returns whether it has. */
static bool prolong(const dkv_moment *at, dkv_waiter *w) {
    dkv_kept_request *kept = &w->kept;
    int64_t until_ns = dkv_kept_deadline_ns(at, &kept->asked);
    if (!kept->asked.local.waits_long || !kept->waits_until_ns || DKV_PLANTED(GIVE_UP_ON_EVICTION))
        return false;
    if (until_ns <= kept->deadline_ns || until_ns > dkv_kept_long_deadline_ns(kept)) return false;
    kept->waits_until_ns += until_ns - kept->deadline_ns;
    kept->deadline_ns = until_ns;
    return true;
}

static void give_up(dkv_replica *replica, const dkv_moment *at, const line *l, dkv_waiter *w) {
    const char *cause = "the nodes have not made room in time: try again, and see `dkv status`";
    char why[DKV_DETAIL_MAX];
    if (replica->caches >> l->database & 1) {
        dkv_caches_count_refusal(replica, l->database);
        explain(l->database, cause, why);
    } else {
        snprintf(why, sizeof why, "%s; nothing was written", cause);
    }
    dkv_waiter_refuse(replica, at, w, DKV_ERR_NO_SPACE, why);
}

static void release(dkv_replica *replica, const dkv_moment *at, line *l, dkv_waiter *w) {
    prolong(at, w);
    if (!dkv_waiter_has_time(replica, at, w)) {
        give_up(replica, at, l, w);
        return;
    }
    l->is_releasing = true;
    dkv_waiter_resume(replica, at, w);
    l->is_releasing = false;
}

static bool waits_on(const dkv_replica *replica, const dkv_moment *at, const line *l,
                     dkv_waiter *w) {
    if (dkv_waiter_outlast_stall(replica, &w->kept)) return true;
    int64_t moved_ns = replica->coordinator->cache_moved_ns[l->database];
    if (!moved_ns || at->now_ns - moved_ns >= dkv_ns_of_ms(DKV_EVICT_STUCK_MS)) return false;
    return (w->kept.asked.local.is_unanswered || dkv_waiter_is_awaited(at, w)) && prolong(at, w);
}

static void waiter_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_waiter *w = (dkv_waiter *)t;
    line *l = DKV_OWNER(w->queue, line, waiters);
    if (waits_briefly(replica, l, w)) {
        release(replica, at, l, w);
    } else if (waits_on(replica, at, l, w)) {
        dkv_replica_task_wake(replica, t, gives_up_ns(at, w, 0));
    } else {
        give_up(replica, at, l, w);
    }
}

static const dkv_task_kind waiter_kind = {.due = waiter_due};

static void line_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    line *l = (line *)t;
    size_t bytes = 0;
    for (unsigned n = 0; l->waiters.first && n < RELEASE_MAX && bytes < RELEASE_BYTES; n++) {
        uint32_t pressure = pressure_of_all(replica, at);
        if (!waits_briefly(replica, l, l->waiters.first)) pressure &= ~DKV_PRESSURE_GIVES_WAY;
        bool waits = waiting_databases(replica, at, pressure) >> l->database & 1;
        if (waits && !replica->is_stopping) break;
        bytes += dkv_request_bytes(&l->waiters.first->kept.asked);
        replica->coordinator->cache_moved_ns[l->database] = at->now_ns;
        release(replica, at, l, l->waiters.first);
    }
    if (l->waiters.first) dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(POLL_MS));
}

static const dkv_task_kind line_kind = {.due = line_due};

/* Makes the line if it is missing. It then stays. NULL if there is no memory. */
static line *line_of(dkv_replica *replica, uint8_t database) {
    line *l = replica->coordinator->cache_lines[database];
    if (l) return l;
    l = malloc(sizeof *l);
    if (!l) return NULL;
    *l = (line){.task.kind = &line_kind, .database = database};
    if (dkv_replica_task_set_timer(replica, &l->task, INT64_MAX)) {
        free(l);
        return NULL;
    }
    return replica->coordinator->cache_lines[database] = l;
}

/* Returns false if there is no room. */
static bool line_up(dkv_replica *replica, const dkv_moment *at, reply_to to,
                    const dkv_request *asked, uint8_t database, int64_t brief_ns) {
    if (replica->counts.cache_waiters >= DKV_CACHE_WAITERS_MAX) return false;
    line *l = line_of(replica, database);
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    dkv_waiter *w = l ? dkv_waiter_new(replica, at, &kept, DKV_WAITS_FOR_EVICTION) : NULL;
    if (!w) return false;
    w->task.kind = &waiter_kind;
    if (dkv_replica_task_set_timer(replica, &w->task, gives_up_ns(at, w, brief_ns))) {
        dkv_waiter_del(replica, w);
        return false;
    }
    if (!l->waiters.first)
        dkv_replica_task_wake(replica, &l->task, at->now_ns + dkv_ns_of_ms(POLL_MS));
    dkv_waiters_add(&l->waiters, w);
    return true;
}

bool dkv_caches_have_waiter(const dkv_replica *replica, uint64_t handle) {
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        const line *l = replica->coordinator->cache_lines[i];
        for (const dkv_waiter *w = l ? l->waiters.first : NULL; w; w = w->next) {
            if (w->kept.to.id == handle) return true;
        }
    }
    return false;
}

/* Returns the one of these databases in whose line a new write waits, or -1. */
static int awaited_line(dkv_replica *replica, const dkv_moment *at, uint32_t databases,
                        uint32_t pressure) {
    uint32_t waiting = waiting_databases(replica, at, pressure);
    int awaited = -1;
    for (int i = 0; databases >> i; i++) {
        const line *l = replica->coordinator->cache_lines[i];
        if (!(databases >> i & 1)) continue;
        if (l && l->is_releasing) return -1;
        if (waiting >> i & 1 || (l && l->waiters.first)) awaited = i;
    }
    return awaited;
}

/* Rule 11. */
static int64_t throttle_ns(const dkv_replica *replica, const dkv_request *asked, int database) {
    const line *l = replica->coordinator->cache_lines[database];
    uint64_t sharers = 1 + (l && !DKV_PLANTED(THROTTLE_EACH_ALONE) ? l->waiters.n : 0);
    int64_t ns = (int64_t)(sharers * dkv_request_bytes(asked) * THROTTLE_NS_PER_BYTE);
    return ns < dkv_ns_of_ms(DKV_THROTTLE_MAX_MS) ? ns : dkv_ns_of_ms(DKV_THROTTLE_MAX_MS);
}

/* Rules 10 and 11. Returns whether the request waits. */
static bool slow_down(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked, uint32_t databases, uint32_t pressure) {
    bool may_expire = dkv_op_has_answers(asked->op) || asked->ttl_ms || asked->expires_ms;
    bool throttles = pressure & DKV_PRESSURE_GIVES_WAY;
    uint32_t lagging = may_expire ? databases & replica->caches & pressure : 0;
    if (!throttles && !lagging) return false;
    int awaited = awaited_line(replica, at, throttles ? databases : lagging, pressure);
    if (awaited < 0) return false;
    int64_t brief_ns = throttles ? throttle_ns(replica, asked, awaited) : 0;
    if (lagging && brief_ns < dkv_ns_of_ms(DKV_VOLATILE_WAIT_MS))
        brief_ns = dkv_ns_of_ms(DKV_VOLATILE_WAIT_MS);
    return brief_ns && line_up(replica, at, to, asked, (uint8_t)awaited, brief_ns);
}

bool dkv_caches_hold(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked) {
    if (!dkv_op_writes(asked->op) || asked->resent) return false;
    uint32_t databases = databases_of(asked) & ~(1u << DKV_DATABASE_RESERVED);
    uint32_t caches = databases & replica->caches, pressure = pressure_of_all(replica, at);
    if (!caches && !(pressure & DKV_PRESSURE_GIVES_WAY)) return false;
    dkv_use use = use_of(asked);
    if (use == DKV_USE_DELETE) return false;
    bool adds = use < DKV_USE_TAKE;
    if (!adds) pressure &= DKV_PRESSURE_DISK;
    bool may_wait = adds && !to.link && !to.callee;
    caches = expendable_in(replica, asked, caches);
    if (!caches) return may_wait && slow_down(replica, at, to, asked, databases, pressure);
    pressure &= ~DKV_PRESSURE_GIVES_WAY;
    int awaited = may_wait ? awaited_line(replica, at, caches, pressure) : -1;
    if (awaited < 0) {
        return refuse_if_full(replica, at, to, asked, (uint8_t)__builtin_ctz(caches), pressure);
    }
    if (!line_up(replica, at, to, asked, (uint8_t)awaited, 0)) {
        refuse(replica, at, to, asked, (uint8_t)awaited, DKV_ERR_BUSY,
               "too many writes wait for evictions: try again later");
    }
    return true;
}
