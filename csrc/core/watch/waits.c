/* The phases of a key, and the functions that change them:
 *
 *   RESTS -> QUEUED    consider: it is dirty and has a wait
 *   QUEUED -> READS    begin_gets: fewer than GETS_MAX keys are being read
 *   QUEUED -> RESTS    begin_gets: its waits have ended meanwhile
 *   READS -> RESTS     get_ended
 *   RESTS -> end       check_keys: it has had no wait for LINGER_MS, or its room is needed */
#include "watch/waits.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/coordinator.h"
#include "coordinator/flat.h"
#include "value/dump.h"
#include "watch/subscriptions.h"

#define GETS_MAX 32u                   /* so their values take at most half of KEPT_BYTES_MAX */
#define LINGER_MS 1000u                /* rule 3 */
#define PAUSE_MS 100u                  /* rule 8 */
#define SKEW_MS (4 * DKV_DRIFT_MAX_MS) /* rule 10 */

/* Of values in the replies after one get. Other waits get the result of the next one. */
#define TURN_BYTES 16777216u

typedef enum key_phase { RESTS, QUEUED, READS } key_phase;

typedef struct waiter {
    dkv_timer timer; /* first: a timer is cast to its waiter. Its time is the timeout */
    struct waiter *next, **link;
    struct dkv_waited *of;
    uint64_t handle;
    uint64_t first_get; /* the number of the first get that began after it had arrived */
    dkv_seen seen;
    bool omits_value, any_size;
    bool wants_versions; /* of an absent key, after ... */
    dkv_version newest;
} waiter;

typedef struct dkv_waited {
    dkv_timer timer;   /* first, likewise. Always set: the key becomes dirty then */
    dkv_callee callee; /* gets the replies to its gets */
    struct dkv_waited *next, *same_token, *next_queued;
    waiter *waiters, **last; /* the oldest one first */
    int64_t asked_ns;        /* when the latest get began */
    int64_t used_ns;         /* when its latest wait ended */
    key_phase phase;
    bool is_dirty;
    bool ends_soon;    /* `state` is a value that may have expired at another node */
    uint64_t gets;     /* begun so far */
    dkv_seen state;    /* the result of the latest get that has succeeded */
    int err;           /* of the latest get */
    char *why;         /* the detail of `err`; may be NULL */
    dkv_version heard; /* the newest one that a replica has reported since the latest get began */
    dkv_replicas replicas;
    dkv_version told[DKV_REPLICAS_MAX]; /* by place: what the replica has reported, see rule 5 */
    dkv_key_hash hash;
    uint8_t database;
    dkv_slice key; /* stored after the struct */
} waited;

/* Exists only while the node has keys or subscriptions. */
typedef struct dkv_waits {
    waited *keys;     /* as a list */
    dkv_map by_token; /* the first key of a list */
    waited *queue, **queue_end;
    unsigned n_gets;
    dkv_timers key_timers, waiter_timers;
    int64_t checked_ns; /* see check_keys */
    dkv_subscriptions subscriptions;
} dkv_waits;

static bool create(dkv_replica *replica, const dkv_moment *at) {
    if (replica->waits) return true;
    dkv_waits *all = replica->waits = calloc(1, sizeof *all);
    if (!all) return false;
    all->queue_end = &all->queue;
    all->checked_ns = at->now_ns;
    return true;
}

/* ---- waits ---- */

static void answer(dkv_replica *replica, const dkv_moment *at, waiter *w, const dkv_reply *reply) {
    bool is_fresh = w->first_get <= w->of->gets || DKV_PLANTED(JOIN_EARLIER_GET);
    assert((!reply->has_changed || (w->of->phase == READS && is_fresh)) && "rule 1");
    at->effects->reply(at->effects->user, w->handle, reply);
    *w->link = w->next;
    *(w->next ? &w->next->link : &w->of->last) = w->link;
    w->of->used_ns = at->now_ns;
    dkv_timers_cancel(&replica->waits->waiter_timers, &w->timer);
    replica->counts.waits--;
    free(w);
}

static dkv_reply failure(int err, const char *why) {
    return (dkv_reply){.err = err, .detail = dkv_slice_of(why ? why : dkv_err_sentence(err))};
}

static void fail_all(dkv_replica *replica, const dkv_moment *at, waited *k, dkv_reply reply) {
    for (waiter *w = k->waiters, *next; w; w = next) {
        next = w->next;
        answer(replica, at, w, &reply);
    }
}

/* Whether the result of the key's latest get is another state than the client knows. */
static bool is_news(const waited *k, const dkv_seen *seen) {
    if (!seen->is_known || !k->state.is_known) return true;
    if (DKV_PLANTED(MISS_FORGOTTEN) && dkv_version_is_none(k->state.version)) return false;
    bool has_ended = k->ends_soon && !dkv_seen_is_present(seen) &&
                     !DKV_PLANTED(REVIVE_FOR_WATCHER) &&
                     !dkv_version_cmp(seen->version, k->state.version); /* rule 10 */
    return seen->digest != k->state.digest && !has_ended;
}

static bool has_news(const waited *k, const waiter *w) {
    return is_news(k, &w->seen) || (w->wants_versions && !dkv_seen_is_present(&k->state) &&
                                    dkv_version_cmp(k->state.version, w->newest) > 0);
}

static void time_out(dkv_replica *replica, const dkv_moment *at, waiter *w) {
    const waited *k = w->of;
    dkv_reply reply = {.seen = w->seen};
    assert((k->phase != RESTS || k->err || !is_news(k, &w->seen)) && "rule 3");
    if (k->err) {
        reply = failure(k->err, k->why);
    } else if (is_news(k, &w->seen)) {
        reply = failure(DKV_ERR_DEADLINE, "the deadline passed before the key could be read");
    }
    answer(replica, at, w, &reply);
}

/* ---- keys ---- */

static waited *find(const dkv_waits *all, dkv_key_hash hash) {
    waited *k = dkv_map_get(&all->by_token, hash.token);
    while (k && k->hash.tag != hash.tag) k = k->same_token;
    return k;
}

static int place_of(const waited *k, uint16_t member) {
    for (int i = 0; i < k->replicas.n; i++) {
        if (k->replicas.list[i] == member) return i;
    }
    return -1;
}

static void place(const dkv_replica *replica, waited *k) {
    dkv_placement_find(replica->options.placement, k->hash.token, &k->replicas);
    if (DKV_PLANTED(SUBSCRIBE_AT_OWNER)) k->replicas.n = 1;
    memset(k->told, 0, sizeof k->told);
}

static waited *add_key(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked,
                       dkv_key_hash hash) {
    dkv_waits *all = replica->waits;
    waited *k = malloc(sizeof *k + asked->key.len);
    if (!k) return NULL;
    *k = (waited){.next = all->keys,
                  .same_token = dkv_map_get(&all->by_token, hash.token),
                  .last = &k->waiters,
                  .used_ns = at->now_ns,
                  .hash = hash,
                  .database = asked->database,
                  .key = {(const uint8_t *)(k + 1), asked->key.len}};
    memcpy(k + 1, asked->key.data, asked->key.len);
    if (dkv_timers_set(&all->key_timers, &k->timer, INT64_MAX) ||
        dkv_map_set(&all->by_token, hash.token, k)) {
        dkv_timers_cancel(&all->key_timers, &k->timer);
        free(k);
        return NULL;
    }
    place(replica, k);
    all->keys = k;
    replica->counts.waited_keys++;
    return k;
}

static void send_watch(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                       dkv_subscription asked) {
    dkv_peers *peers = replica->options.peers;
    if (dkv_peers_highest_level(peers, peer) < dkv_message_feature_level(DKV_MSG_WATCH)) return;
    dkv_peers_send(peers, at, peer, &(dkv_message){.kind = DKV_MSG_WATCH, .subscription = asked});
}

/* The caller has taken the key out of dkv_waits.keys. */
static void end_key(dkv_replica *replica, const dkv_moment *at, waited *k) {
    dkv_waits *all = replica->waits;
    assert(k->phase == RESTS && !k->waiters);
    for (unsigned i = 0; i < k->replicas.n; i++) {
        if (k->replicas.list[i] == replica->options.placement->self) continue;
        send_watch(replica, at, k->replicas.list[i],
                   (dkv_subscription){.hash = k->hash, .ends = true});
    }
    waited *before = dkv_map_get(&all->by_token, k->hash.token);
    if (before != k) {
        while (before->same_token != k) before = before->same_token;
        before->same_token = k->same_token;
    } else {
        dkv_map_remove(&all->by_token, k->hash.token); /* so the next call cannot fail */
        if (k->same_token) (void)dkv_map_set(&all->by_token, k->hash.token, k->same_token);
    }
    dkv_timers_cancel(&all->key_timers, &k->timer);
    replica->counts.waited_keys--;
    free(k->why);
    free(k);
}

static bool needs_get(const waited *k) {
    return k->is_dirty || dkv_version_cmp(k->heard, k->state.version) > 0;
}

/* Rule 2. */
static void consider(dkv_waits *all, waited *k) {
    if (k->phase != RESTS || !k->waiters || !needs_get(k)) return;
    k->phase = QUEUED;
    k->next_queued = NULL;
    *all->queue_end = k;
    all->queue_end = &k->next_queued;
}

static void make_dirty(dkv_waits *all, waited *k) {
    k->is_dirty = true;
    consider(all, k);
}

/* Cannot fail, because the timer is set already or has just left the heap. */
static void make_dirty_at(dkv_waits *all, waited *k, int64_t at_ns) {
    (void)dkv_timers_set(&all->key_timers, &k->timer, at_ns);
}

/* Rule 5: the replica at place `i` has a record with this version. */
static void hear(dkv_waits *all, waited *k, int i, dkv_version version) {
    if (i < 0 || dkv_version_cmp(version, k->told[i]) <= 0) return;
    k->told[i] = version;
    if (dkv_version_cmp(version, k->heard) > 0) k->heard = version;
    consider(all, k);
}

/* Cancels waits, keeps links in use (rule 6), and ends keys that have had no wait for so long. */
static void check_keys(dkv_replica *replica, const dkv_moment *at, uint32_t linger_ms) {
    const dkv_reply cancelled = failure(DKV_ERR_CANCELLED, NULL);
    replica->waits->checked_ns = at->now_ns;
    for (waited **link = &replica->waits->keys, *k; (k = *link);) {
        for (waiter *w = k->waiters, *next; w; w = next) {
            next = w->next;
            if (at->effects->is_awaited(at->effects->user, w->handle)) continue;
            answer(replica, at, w, &cancelled);
        }
        if (k->phase == RESTS && k->waiters) {
            assert(!needs_get(k) && "rules 2, 5 and 6");
            assert(k->timer.at_ns != INT64_MAX && "rules 7 to 9");
        }
        bool is_unused = !k->waiters && at->now_ns - k->used_ns >= dkv_ns_of_ms(linger_ms);
        if (is_unused && k->phase == RESTS) {
            *link = k->next;
            end_key(replica, at, k);
            continue;
        }
        for (unsigned i = 0; i < k->replicas.n; i++) {
            uint16_t m = k->replicas.list[i];
            if (m != replica->options.placement->self)
                dkv_peers_want(replica->options.peers, at, m);
        }
        link = &k->next;
    }
}

/* ---- gets ---- */

/* Rule 4. */
static void subscribe(dkv_replica *replica, const dkv_moment *at, waited *k) {
    assert(k->state.is_known && !k->err && "rule 4");
    for (int i = 0; i < k->replicas.n; i++) {
        dkv_subscription asked = {.hash = k->hash, .version = k->state.version};
        if (dkv_version_cmp(k->told[i], asked.version) > 0) asked.version = k->told[i];
        if (DKV_PLANTED(RESUME_AT_LATEST)) asked.version.hlc = replica->clock.last;
        if (k->replicas.list[i] != replica->options.placement->self) {
            send_watch(replica, at, k->replicas.list[i], asked);
        } else if (!DKV_PLANTED(SUBSCRIBE_BLINDLY)) {
            hear(replica->waits, k, i, dkv_subscriptions_version(replica->options.store, k->hash));
        }
    }
}

/* Answers the waits for which the result of the get is news. */
static void deliver(dkv_replica *replica, const dkv_moment *at, waited *k, const dkv_reply *got) {
    dkv_reply reply = {.has_changed = true};
    if (!got->err) {
        reply.version = got->version;
        reply.type = got->type;
        reply.expires_ms = got->expires_ms;
        reply.ttl_ms = got->ttl_ms;
    }
    size_t bytes = 0;
    for (waiter *w = k->waiters, *next; w; w = next) {
        next = w->next;
        if (!has_news(k, w)) continue;
        bool is_late = w->first_get > k->gets && !DKV_PLANTED(JOIN_EARLIER_GET); /* rule 1 */
        if (is_late || bytes >= TURN_BYTES) {
            k->is_dirty = true;
            continue;
        }
        reply.seen = k->state;
        if (dkv_version_is_none(reply.seen.version)) reply.seen.version = w->seen.version;
        reply.value = got->err || w->omits_value ? (dkv_slice){0} : got->value;
        bytes += reply.value.len;
        dkv_reply given = reply;
        if (w->omits_value) given.type = (uint8_t)dkv_type_plain(given.type);
        dkv_flat_omit(&given, w->any_size);
        answer(replica, at, w, &given);
    }
}

static char *copy_of(dkv_slice text) {
    char *copy = text.len ? calloc(1, text.len + 1) : NULL;
    if (copy) memcpy(copy, text.data, text.len);
    return copy;
}

static void get_ended(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                      const dkv_reply *got) {
    waited *k = DKV_OWNER(callee, waited, callee);
    dkv_waits *all = replica->waits;
    assert(k->phase == READS && "rule 2");
    if (!got->err && dkv_flat_can_show(got->type, got->value)) { /* a state is the content */
        dkv_flat_reply(replica, at, (reply_to){.callee = callee}, k->database, k->key, k->asked_ns,
                       got);
        return;
    }
    all->n_gets--;
    if (DKV_PLANTED(CLEAR_AFTER_GET)) k->heard = (dkv_version){0};
    k->err = got->err == DKV_ERR_NOT_FOUND ? DKV_OK : got->err;
    if (got->reason == DKV_REASON_HELD) k->err = DKV_ERR_DEADLINE; /* as at any other lock */
    free(k->why);
    k->why = k->err ? copy_of(got->detail) : NULL;
    if (k->err) {
        make_dirty_at(all, k, at->now_ns + dkv_ns_of_ms(PAUSE_MS));
    } else {
        k->state = (dkv_seen){got->err ? got->watch.version : got->version,
                              got->err ? 0 : dkv_seen_digest(got->type, got->value), true};
        uint64_t ttl_ms = dkv_sooner_ms(got->ttl_ms, got->field_ttl_ms);
        uint64_t left_ms = got->err || !ttl_ms ? UINT64_MAX : ttl_ms;
        k->ends_soon = left_ms <= SKEW_MS;
        if (left_ms > DKV_REFRESH_MS || DKV_PLANTED(WAIT_PAST_END)) left_ms = DKV_REFRESH_MS;
        make_dirty_at(all, k, at->now_ns + dkv_ns_of_ms(left_ms));
        deliver(replica, at, k, got);
        subscribe(replica, at, k);
    }
    k->phase = RESTS;
    consider(all, k);
}

static void begin_gets(dkv_replica *replica, const dkv_moment *at) {
    dkv_waits *all = replica->waits;
    for (unsigned i = 0; i < GETS_MAX && all->queue && all->n_gets < GETS_MAX; i++) {
        waited *k = all->queue;
        all->queue = k->next_queued;
        if (!all->queue) all->queue_end = &all->queue;
        assert(k->phase == QUEUED && needs_get(k) && "rule 2");
        k->phase = k->waiters ? READS : RESTS;
        if (!k->waiters) continue;
        k->is_dirty = false;
        k->heard = (dkv_version){0};
        k->gets++;
        k->asked_ns = at->now_ns;
        all->n_gets++;
        dkv_request get = {.op = DKV_OP_GET,
                           .level = DKV_LEVEL_QUORUM,
                           .any_type = true,
                           .database = k->database,
                           .key = k->key};
        /* Otherwise the keys of a heavy request could take all gets, for long. */
        if (dkv_has(replica->options.features->level, DKV_FEATURE_HEAVY))
            get.peer.weight = DKV_WEIGHT_LIGHT;
        if (DKV_PLANTED(WAIT_AT_LEVEL_ONE)) get.level = DKV_LEVEL_ONE, get.failover = true;
        k->callee.reply = get_ended;
        dkv_coordinator_begin(replica, at, (reply_to){.callee = &k->callee}, &get);
    }
}

/* ---- events ---- */

static bool is_full(const dkv_replica *replica, dkv_key_hash hash) {
    return replica->counts.waits >= DKV_WAITS_MAX ||
           (replica->counts.waited_keys >= DKV_WAITED_KEYS_MAX && !find(replica->waits, hash));
}

static int add_waiter(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                      const dkv_request *asked) {
    if (!create(replica, at)) return DKV_ERR_NO_MEMORY;
    dkv_waits *all = replica->waits;
    dkv_key_hash hash = dkv_request_hash(asked);
    bool may_check = at->now_ns - all->checked_ns >= dkv_ns_of_ms(DKV_WAIT_CHECK_MS / 10);
    if (is_full(replica, hash) && may_check) check_keys(replica, at, 0);
    if (is_full(replica, hash)) return DKV_ERR_BUSY;
    waited *k = find(all, hash);
    if (!k) k = add_key(replica, at, asked, hash);
    waiter *w = k ? malloc(sizeof *w) : NULL;
    if (!w) return DKV_ERR_NO_MEMORY;
    *w = (waiter){.link = k->last,
                  .of = k,
                  .handle = handle,
                  .first_get = k->gets + 1,
                  .seen = asked->seen,
                  .omits_value = asked->omits_value,
                  .any_size = asked->any_size,
                  .wants_versions = asked->peer.may_park && !DKV_PLANTED(STARVE_SLEEPER),
                  .newest = asked->last_seen};
    uint32_t timeout_ms = asked->timeout_ms ? asked->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    if (dkv_timers_set(&all->waiter_timers, &w->timer, at->now_ns + dkv_ns_of_ms(timeout_ms))) {
        free(w);
        return DKV_ERR_NO_MEMORY;
    }
    *k->last = w;
    k->last = &w->next;
    replica->counts.waits++;
    k->is_dirty |= k->phase != READS && has_news(k, w); /* otherwise `deliver` decides */
    consider(all, k);
    return DKV_OK;
}

void dkv_waits_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                     const dkv_request *asked) {
    int err = add_waiter(replica, at, handle, asked);
    if (!err) return;
    const char *why = replica->counts.waits >= DKV_WAITS_MAX
                          ? "too many watches in this node: it takes 32,768 waiting requests"
                          : "too many watches in this node: it takes 16,384 different keys";
    dkv_reply reply = failure(err, err == DKV_ERR_BUSY ? why : NULL);
    at->effects->reply(at->effects->user, handle, &reply);
}

void dkv_waits_stored(dkv_replica *replica, dkv_key_hash hash) {
    dkv_waits *all = replica->waits;
    const dkv_store *store = replica->options.store;
    dkv_subscriptions_stored(&all->subscriptions, store, hash);
    waited *k = find(all, hash);
    if (!k) return;
    hear(all, k, place_of(k, replica->options.placement->self),
         dkv_subscriptions_version(store, hash));
}

/* The next wait for the key reads it, and tries to subscribe again. */
static void refused(dkv_replica *replica, const dkv_moment *at, waited *k, uint16_t peer) {
    char why[DKV_DETAIL_MAX];
    snprintf(why, sizeof why, "too many watches at node %s, which holds the key",
             replica->options.placement->map->members[peer].id);
    fail_all(replica, at, k, failure(DKV_ERR_BUSY, why));
    k->is_dirty = true;
}

void dkv_waits_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                       const dkv_message *message) {
    const dkv_subscription *about = &message->subscription;
    if (!create(replica, at)) return; /* rule 9 makes up for it */
    dkv_waits *all = replica->waits;
    if (message->kind == DKV_MSG_WATCH) {
        dkv_subscriptions_ask(&all->subscriptions, at, replica->options.store, link, peer, about);
        replica->counts.subscriptions = dkv_subscriptions_count(&all->subscriptions);
        return;
    }
    waited *k = find(all, about->hash);
    if (k && about->ends) refused(replica, at, k, peer);
    if (k && !about->ends) hear(all, k, place_of(k, peer), about->version);
}

void dkv_waits_peer_changed(dkv_replica *replica, uint16_t peer) {
    if (!replica->waits || DKV_PLANTED(SUBSCRIBE_ONCE)) return;
    for (waited *k = replica->waits->keys; k; k = k->next) {
        int i = place_of(k, peer);
        if (i < 0) continue;
        k->told[i] = (dkv_version){0}; /* it may have another store now */
        make_dirty(replica->waits, k);
    }
}

void dkv_waits_adopt(dkv_replica *replica) {
    if (!replica->waits) return;
    for (waited *k = replica->waits->keys; k; k = k->next) {
        place(replica, k);
        make_dirty(replica->waits, k);
    }
}

void dkv_waits_stop(dkv_replica *replica, const dkv_moment *at) {
    if (!replica->waits) return;
    dkv_reply reply = failure(DKV_ERR_UNAVAILABLE, "the node is stopping");
    reply.restarting = true;
    for (waited *k = replica->waits->keys; k; k = k->next) fail_all(replica, at, k, reply);
}

static int64_t check_due(const dkv_waits *all) {
    return all->keys ? all->checked_ns + dkv_ns_of_ms(DKV_WAIT_CHECK_MS) : INT64_MAX;
}

void dkv_waits_tick(dkv_replica *replica, const dkv_moment *at) {
    dkv_waits *all = replica->waits;
    if (!all) return;
    dkv_timer *timer;
    dkv_subscriptions_tick(&all->subscriptions, at);
    replica->counts.subscriptions = dkv_subscriptions_count(&all->subscriptions);
    while ((timer = dkv_timers_pop(&all->waiter_timers, at->now_ns))) {
        time_out(replica, at, (waiter *)timer);
    }
    while ((timer = dkv_timers_pop(&all->key_timers, at->now_ns))) {
        make_dirty_at(all, (waited *)timer, INT64_MAX);
        make_dirty(all, (waited *)timer);
    }
    if (at->now_ns >= check_due(all)) check_keys(replica, at, LINGER_MS);
    begin_gets(replica, at);
    if (!all->keys && !replica->counts.subscriptions) dkv_waits_free(replica);
}

static int64_t earlier(int64_t a, int64_t b) {
    return a < b ? a : b;
}

int64_t dkv_waits_next_timer(const dkv_replica *replica) {
    const dkv_waits *all = replica->waits;
    if (!all) return INT64_MAX;
    if (all->queue && all->n_gets < GETS_MAX) return 0;
    return earlier(
        earlier(dkv_timers_next(&all->subscriptions.timers), check_due(all)),
        earlier(dkv_timers_next(&all->key_timers), dkv_timers_next(&all->waiter_timers)));
}

void dkv_waits_free(dkv_replica *replica) {
    dkv_waits *all = replica->waits;
    if (!all) return;
    for (size_t i = 0; i < all->waiter_timers.len; i++) free(all->waiter_timers.heap[i]);
    for (waited *k = all->keys, *next; k; k = next) {
        next = k->next;
        free(k->why);
        free(k);
    }
    dkv_timers_free(&all->waiter_timers);
    dkv_timers_free(&all->key_timers);
    dkv_map_free(&all->by_token);
    dkv_subscriptions_free(&all->subscriptions);
    free(all);
    replica->waits = NULL;
}
