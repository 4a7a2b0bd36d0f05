/* The entries of client tracking, see tracking.h. The list of an entry is its phase:
 *
 *   valid -> due          outdate
 *   valid -> none         outdate: its first read is in flight
 *   valid -> end          settle: its only read has failed
 *   due -> end            dkv_redis_tracking_told: the client has all answers about the key
 *   due -> repeated       dkv_redis_tracking_told: it has not
 *   repeated -> due       dkv_redis_tracking_next: further answers have left
 *   none, repeated -> due settle
 *   any -> due            hear_name */
#include <stdlib.h>

#include "base/grow.h"
#include "base/units.h"
#include "model/report.h"
#include "redis/requests/internal.h"

#define SCRIPT_MS 500u               /* rule 5 */
#define UNSURE_MS 1000u              /* rule 6 */
#define NEVER_MS (UINT64_C(1) << 42) /* more than a century */

typedef dkv_redis_session session;

typedef struct dkv_tracked {
    dkv_timer timer; /* first: a timer is cast to its entry. It becomes outdated then */
    session *s;
    dkv_tracked_list *list; /* may be NULL */
    struct dkv_tracked *next, *prev;
    struct dkv_tracked *next_alike, *prev_alike; /* valid ones with the same token */
    dkv_key_hash hash;
    dkv_version version; /* if it is answered */
    dkv_version heard;   /* the newest one in a report */
    uint64_t until_slot; /* the answers that have come are in the slots before this one */
    uint32_t n_reads;    /* in flight */
    bool is_answered;
    bool is_in_script; /* rule 5 */
    bool is_in_many;   /* its latest answer belongs to a command for many keys */
    dkv_slice name;    /* of the key, for notices; stored after the struct */
} entry;

/* A tracked request in flight. */
typedef struct reading {
    bool is_get, is_write;
    entry **entries;
    size_t n, cap;
} reading;

/* ---- entries ---- */

/* `to` may be NULL. */
static void move(entry *e, dkv_tracked_list *to) {
    if (e->list) {
        *(e->prev ? &e->prev->next : &e->list->first) = e->next;
        *(e->next ? &e->next->prev : &e->list->last) = e->prev;
    }
    e->list = to;
    if (!to) return;
    e->next = NULL;
    e->prev = to->last;
    *(to->last ? &to->last->next : &to->first) = e;
    to->last = e;
}

static size_t bytes_of(const entry *e) {
    return DKV_TRACKED_ENTRY_BYTES + e->name.len;
}

static bool is_valid(const entry *e) {
    return e->list == &e->s->redis->tracking.valid;
}

/* Leaves a valid entry to its session. */
static void withdraw(entry *e) {
    dkv_redis_tracking *all = &e->s->redis->tracking;
    if (e->next_alike) e->next_alike->prev_alike = e->prev_alike;
    if (e->prev_alike) {
        e->prev_alike->next_alike = e->next_alike;
    } else {
        dkv_map_remove(&all->by_token, e->hash.token); /* so the next call cannot fail */
        if (e->next_alike) (void)dkv_map_set(&all->by_token, e->hash.token, e->next_alike);
    }
    dkv_timers_cancel(&all->timers, &e->timer);
    move(e, NULL);
    all->bytes -= bytes_of(e);
    all->outdated_bytes += bytes_of(e);
    e->s->tracker.bytes += bytes_of(e);
    if (--all->n_entries) return;
    dkv_map_free(&all->by_token);
    dkv_timers_free(&all->timers);
}

static void entry_del(entry *e) {
    dkv_redis_tracker *tracker = &e->s->tracker;
    if (is_valid(e)) withdraw(e);
    move(e, NULL);
    tracker->bytes -= bytes_of(e);
    e->s->redis->tracking.outdated_bytes -= bytes_of(e);
    dkv_map_remove(&tracker->entries, e->hash.token);
    if (!tracker->entries.len) dkv_map_free(&tracker->entries);
    free(e);
}

static void outdate(entry *e) {
    if (!is_valid(e)) return;
    withdraw(e);
    if (e->is_answered) move(e, &e->s->tracker.due);
    dkv_redis_wake(e->s);
}

static void outdate_within(entry *e, uint64_t ms) {
    dkv_redis *redis = e->s->redis;
    if (ms > NEVER_MS) return;
    int64_t at_ns = redis->port->clock_ns(e->s) + (int64_t)ms * DKV_NS_PER_MS;
    if (e->timer.place && e->timer.at_ns <= at_ns) return;
    if (dkv_timers_set(&redis->tracking.timers, &e->timer, at_ns)) outdate(e);
}

/* NULL if there is no memory. */
static entry *entry_new(session *s, dkv_key_hash hash, dkv_slice key) {
    dkv_redis_tracking *all = &s->redis->tracking;
    entry *e = malloc(sizeof *e + key.len), *alike = dkv_map_get(&all->by_token, hash.token);
    if (!e || dkv_map_set(&s->tracker.entries, hash.token, e) ||
        dkv_map_set(&all->by_token, hash.token, e)) {
        dkv_map_remove(&s->tracker.entries, hash.token);
        free(e);
        return NULL;
    }
    *e = (entry){.s = s, .next_alike = alike, .hash = hash, .name = {(uint8_t *)(e + 1), key.len}};
    if (key.len) memcpy(e + 1, key.data, key.len);
    if (alike) alike->prev_alike = e;
    move(e, &all->valid);
    all->bytes += bytes_of(e);
    all->n_entries++;
    return e;
}

/* Rule 7. */
static void make_room(dkv_redis *redis) {
    dkv_redis_tracking *all = &redis->tracking;
    size_t pool = dkv_redis_tracking_bytes(&redis->limits);
    while (all->bytes > (all->bytes_max ? all->bytes_max : pool / 4 * 3)) {
        (DKV_PLANTED(DROP_ENTRY_SILENTLY) ? withdraw : outdate)(all->valid.first);
    }
    if (all->bytes + all->outdated_bytes <= pool) return;
    session *slowest = redis->sessions;
    for (session *s = slowest->next; s; s = s->next) {
        if (s->tracker.bytes > slowest->tracker.bytes) slowest = s;
    }
    redis->channels.n_slow += !slowest->is_broken;
    slowest->is_broken = true;
    dkv_redis_wake(slowest);
}

/* ---- requests ---- */

/* What the current command of a request does to its keys. */
typedef struct visit {
    session *s;
    reading found;
    bool reads, writes, is_script;
} visit;

static int visit_key(void *user, const dkv_named_key *named) {
    visit *v = user;
    reading *r = &v->found;
    dkv_key_hash hash = dkv_hash_key(named->database, named->key);
    entry *e = dkv_map_get(&v->s->tracker.entries, hash.token);
    if (e && v->writes && named->writes) outdate(e);
    const dkv_prefix_set *prefixes = &v->s->tracker.prefixes;
    if (!v->reads || (prefixes->n && !dkv_prefix_set_covers(prefixes, named->key))) return DKV_OK;
    if (e && e->hash.tag != hash.tag) return DKV_ERR_INTERNAL; /* two keys share 64 bits */
    entry **grown = dkv_grow(r->entries, r->n, &r->cap, sizeof(entry *));
    if (grown) r->entries = grown;
    if (grown && !e) e = entry_new(v->s, hash, named->key);
    if (!grown || !e) return DKV_ERR_NO_MEMORY;
    r->entries[r->n++] = e;
    e->n_reads++;
    e->is_in_script |= v->is_script;
    if (is_valid(e)) move(e, e->list);
    return DKV_OK;
}

static int visit_commands(visit *v, const dkv_request *request, bool is_tracked) {
    uint8_t database = request->database;
    dkv_buf room = {0};
    dkv_args args;
    int err = DKV_OK;
    for (dkv_slice left = request->commands; left.len && !err;) {
        if ((err = dkv_commands_next(&left, &room, &args))) break;
        const dkv_command *row = dkv_command_find(args.at[0]);
        if (!row && args.n == 2)
            dkv_database_read(args.at[1], &database); /* only SELECT has none */
        if (!row || !dkv_command_fits(row, args)) continue;
        v->reads = is_tracked && (row->is_script || !row->writes);
        v->is_script = row->is_script && row->writes;
        v->writes = row->writes && (!v->reads || v->found.n); /* or else the versions tell */
        err = dkv_command_keys(row, database, args, visit_key, v);
    }
    dkv_buf_free(&room);
    return err;
}

static bool is_wanted(const session *s, uint64_t id) {
    if (id >= DKV_REDIS_LISTENS) return false; /* it has no slot */
    return s->many ? s->tracker.tracks_now : dkv_redis_slot_at(s, id)->is_tracked;
}

void dkv_redis_tracking_submit(session *s, uint64_t id, dkv_request *request) {
    visit v = {
        s, .found = {.is_get = request->op == DKV_OP_GET, .is_write = dkv_op_writes(request->op)}};
    if (dkv_op_has_answers(request->op)) {
        dkv_redis_check(s, visit_commands(&v, request, is_wanted(s, id)));
    } else {
        dkv_named_key named = {.database = request->database, .key = request->key, .writes = true};
        v.reads = v.found.is_get && is_wanted(s, id) && request->key.len <= DKV_KEY_MAX;
        v.writes = v.found.is_write;
        dkv_redis_check(s, visit_key(&v, &named));
    }
    if (!v.found.entries) return;
    make_room(s->redis);
    reading *r = malloc(sizeof *r);
    if (!r || dkv_map_set(&s->tracker.reads, id, r)) {
        free(r);
        free(v.found.entries);
        s->is_broken = true;
        return;
    }
    *r = v.found;
    request->peer.wants_end = dkv_op_has_commands(request->op);
    if (!r->is_write && !DKV_PLANTED(TRACK_AT_ONE)) request->level = DKV_LEVEL_QUORUM;
}

/* Gives a valid entry the version and the end of an answer. */
static void learn(entry *e, const reading *r, const dkv_reply *reply) {
    bool is_exact = r->is_get ? reply->err != DKV_ERR_WRONGTYPE : reply->tells_end;
    dkv_version found = reply->version;
    if (dkv_version_is_none(found)) found = reply->watch.version; /* the key is absent */
    if (!is_exact || (r->is_write && DKV_PLANTED(NOTICE_OWN_RENEWAL))) found = e->version;
    if (!is_exact && DKV_PLANTED(TRUST_TRANSACTION)) found = e->heard, is_exact = true;
    if (!e->is_answered || DKV_PLANTED(RAISE_ENTRY)) e->version = found;
    if (dkv_version_cmp(found, e->version) || dkv_version_cmp(e->heard, found) > 0) {
        outdate(e);
    } else if (!is_exact) {
        outdate_within(e, UNSURE_MS);
    } else if (reply->ttl_ms && !DKV_PLANTED(OUTLIVE_END)) {
        outdate_within(e, reply->ttl_ms + 1);
    }
}

static void settle(entry *e, const reading *r, uint64_t id, const dkv_reply *reply) {
    session *s = e->s;
    e->n_reads--;
    e->is_in_script = false;
    if (!reply->err || reply->err == DKV_ERR_NOT_FOUND || reply->err == DKV_ERR_WRONGTYPE) {
        if (is_valid(e)) learn(e, r, reply);
        e->is_answered = true;
        e->is_in_many = s->many;
        if (!s->many && id >= e->until_slot) e->until_slot = id + 1;
    }
    if (!e->is_answered) {
        if (!e->n_reads) entry_del(e);
    } else if (!is_valid(e)) {
        bool is_told = DKV_PLANTED(OVERTAKE_READ) && e->list == &s->tracker.repeated;
        move(e, is_told ? NULL : &s->tracker.due);
    }
}

/* Accepts NULL. */
static void reading_del(reading *r) {
    if (r) free(r->entries);
    free(r);
}

void dkv_redis_tracking_reply(session *s, uint64_t id, const dkv_reply *reply) {
    reading *r = dkv_map_remove(&s->tracker.reads, id);
    for (size_t i = 0; r && i < r->n; i++) settle(r->entries[i], r, id, reply);
    reading_del(r);
}

/* ---- notices ---- */

/* The answers in the slots before this one are in `out`. */
static uint64_t first_unsent(const session *s) {
    return s->withheld.is_open ? s->withheld.first_slot : s->first_slot;
}

/* Whether the answer of a command for many keys may be missing there. It has no slot. */
static bool lacks_many(const session *s) {
    return s->many || s->withheld.is_open;
}

const dkv_slice *dkv_redis_tracking_next(session *s) {
    dkv_redis_tracker *tracker = &s->tracker;
    uint64_t progress = 2 * first_unsent(s) + !lacks_many(s);
    while (progress != tracker->progress && tracker->repeated.first) {
        move(tracker->repeated.first, &tracker->due);
    }
    tracker->progress = progress;
    return tracker->due.first ? &tracker->due.first->name : NULL;
}

void dkv_redis_tracking_told(session *s) {
    entry *e = s->tracker.due.first;
    if (e->n_reads || e->until_slot > first_unsent(s) || (lacks_many(s) && e->is_in_many)) {
        move(e, &s->tracker.repeated);
    } else {
        entry_del(e);
    }
}

void dkv_redis_tracking_set_prefixes(session *s, dkv_prefix_set prefixes) {
    dkv_redis_tracker *tracker = &s->tracker;
    session **link = &s->redis->tracking.with_prefixes;
    if (tracker->prefixes.n) {
        while (*link != s) link = &(*link)->tracker.next_with_prefixes;
        *link = tracker->next_with_prefixes;
    }
    dkv_prefix_set_free(&tracker->prefixes);
    tracker->prefixes = prefixes;
    if (!prefixes.n) return;
    tracker->next_with_prefixes = *link;
    *link = s;
}

void dkv_redis_tracking_end(session *s) {
    dkv_redis_tracker *tracker = &s->tracker;
    dkv_redis_tracking_set_prefixes(s, (dkv_prefix_set){0});
    dkv_map entries = tracker->entries;
    tracker->entries = (dkv_map){0};
    for (size_t i = 0; i < entries.cap; i++) {
        if (entries.slots[i].value) entry_del(entries.slots[i].value);
    }
    for (size_t i = 0; i < tracker->reads.cap; i++) reading_del(tracker->reads.slots[i].value);
    dkv_map_free(&entries);
    dkv_map_free(&tracker->reads);
    s->redis->tracking.n_clients -= tracker->mode != DKV_TRACKS_NOTHING;
    *tracker = (dkv_redis_tracker){0};
}

/* ---- events ---- */

static void hear(entry *e, dkv_version version) {
    if (!e->is_answered && DKV_PLANTED(TRACK_AFTER_READ)) return;
    if (dkv_version_cmp(version, e->heard) > 0) e->heard = version;
    if (!e->is_answered || dkv_version_cmp(version, e->version) <= 0) return;
    if (e->is_in_script) {
        outdate_within(e, SCRIPT_MS);
    } else {
        outdate(e);
    }
}

void dkv_redis_tracking_report(dkv_redis *redis, dkv_slice reports) {
    while (reports.len && redis->tracking.n_entries) {
        dkv_report report = dkv_reports_next(&reports);
        entry *e = dkv_map_get(&redis->tracking.by_token, report.hash.token);
        for (entry *next; e; e = next) {
            next = e->next_alike;
            if (e->hash.tag == report.hash.tag) hear(e, report.version);
        }
    }
}

/* Rule 10. */
static void owe_null(session *s) {
    s->tracker.owes_null = true;
    while (s->tracker.due.first) dkv_redis_tracking_told(s);
    dkv_redis_wake(s);
}

/* Rule 9. */
static void hear_name(session *s, dkv_key_hash hash, dkv_slice key) {
    const dkv_redis_tracking *all = &s->redis->tracking;
    size_t most = dkv_redis_tracking_bytes(&s->redis->limits) / 8 * 7;
    entry *e = dkv_map_get(&s->tracker.entries, hash.token);
    if (!e && all->bytes + all->outdated_bytes < most) e = entry_new(s, hash, key);
    if (!e || e->hash.tag != hash.tag) {
        owe_null(s);
        return;
    }
    if (is_valid(e)) withdraw(e);
    e->is_answered = true; /* perhaps on another connection */
    if (e->list != &s->tracker.due) move(e, &s->tracker.due);
    dkv_redis_wake(s);
}

void dkv_redis_tracking_names(dkv_redis *redis, dkv_slice names) {
    dkv_key_name name;
    while (redis->tracking.with_prefixes && dkv_key_names_next(&names, &name)) {
        dkv_key_hash hash = dkv_hash_key(name.database, name.key);
        for (session *s = redis->tracking.with_prefixes; s; s = s->tracker.next_with_prefixes) {
            if (!s->tracker.owes_null && dkv_prefix_set_covers(&s->tracker.prefixes, name.key) &&
                dkv_redis_may_hear(s, name.database, name.key))
                hear_name(s, hash, name.key);
        }
    }
}

void dkv_redis_tracking_reset(dkv_redis *redis) {
    dkv_redis_tracking *all = &redis->tracking;
    all->n_resets += all->n_clients != 0;
    while (all->valid.first) outdate(all->valid.first);
    for (session *s = redis->sessions; s; s = s->next) {
        if (s->tracker.prefixes.n) owe_null(s);
        if (s->tracker.awaits_follower) dkv_redis_wake(s);
    }
}

void dkv_redis_tracking_tick(dkv_redis *redis, int64_t now_ns) {
    dkv_timer *due;
    while ((due = dkv_timers_pop(&redis->tracking.timers, now_ns))) outdate((entry *)due);
}
