/* Drills with a cache (coordinator/outcome/caches.h). Each has a database of its own, and judges it
 * by the keys that the stores have, not by their sums. */
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/glob.h"
#include "campaign/checks/check_state.h"
#include "campaign/drills/drill.h"
#include "store/index.h"
#include "store/usage.h"

#define BURST 8u         /* writes in flight */
#define HEAD_BYTES 96u   /* of a record, with its key, at most */
#define LIST_BYTES 6000u /* a value of this size is a list with pages */
#define AMPLE_BYTES (1u << 30)
#define SETTLE_NS (2000 * MS)
#define SETTLES_MAX 60u
#define NO_NODE UINT16_MAX

typedef struct cache {
    dkv_drill *s;
    uint8_t database;
    uint16_t node;   /* a replica of all keys, so it is the fullest one */
    uint16_t twin;   /* another replica of all keys, or the same */
    uint16_t shuns;  /* clients do not ask this node */
    dkv_level level; /* of writes */
    bool may_refuse; /* for lack of room */
} cache;

static unsigned copies(const dkv_drill *s) {
    return dkv_ring_replication(dkv_world_ring(s->world));
}

static cache cache_of(dkv_drill *s) {
    uint8_t database = 0;
    for (unsigned left = 1 + s->number % (DKV_DATABASES - 3); left;) {
        database++;
        left -= database != s->c->database && database != s->c->admin.database;
    }
    uint16_t node = dkv_drill_member(s);
    return (cache){s, database, node, node, .shuns = NO_NODE, .level = DKV_LEVEL_QUORUM};
}

static uint16_t entry_node(const cache *c) {
    for (;;) {
        uint16_t via = dkv_drill_member(c->s);
        if (via != c->shuns || dkv_world_map(c->s->world)->n_members == 1) return via;
    }
}

static dkv_store *store_of(const cache *c) {
    return dkv_node_store(dkv_world_node(c->s->world, c->node));
}

static dkv_node_status status_of(const cache *c) {
    dkv_node_status status;
    dkv_node_status_get(dkv_world_node(c->s->world, c->node), &status);
    return status;
}

/* Whether the node knows that it has missed no write, so that it heeds the budget. */
static bool is_current(const cache *c) {
    const dkv_node *node = dkv_world_node(c->s->world, c->node);
    return !dkv_node_cache(node, c->database).is_ignored;
}

static bool has_spare_nodes(const cache *c) {
    const dkv_node *node = dkv_world_node(c->s->world, c->node);
    return copies(c->s) >= 3 && dkv_has(dkv_node_feature_level(node), DKV_FEATURE_SPARE_NODES);
}

static bool has_lru(const cache *c) {
    return dkv_has(dkv_node_feature_level(dkv_world_node(c->s->world, c->node)), DKV_FEATURE_LRU);
}

/* ---- requests ---- */

static uint64_t send_budget(const cache *c, uint64_t bytes) {
    char text[64];
    snprintf(text, sizeof text, "HMSET settings cache-%u %" PRIu64, c->database, bytes);
    dkv_request form = {.op = DKV_OP_COMMAND,
                        .database = DKV_DATABASE_RESERVED,
                        .key = dkv_slice_of(DKV_SETTINGS_KEY)};
    return dkv_drill_send(c->s, entry_node(c), form, text);
}

static bool set_budget(const cache *c, uint64_t bytes) {
    return dkv_drill_prepare(c->s, send_budget(c, bytes));
}

static bool is_replica(const cache *c, uint16_t node, dkv_key_hash hash) {
    const uint16_t *list = dkv_ring_replicas(dkv_world_ring(c->s->world), hash.token);
    for (unsigned k = 0; k < copies(c->s); k++) {
        if (list[k] == node) return true;
    }
    return false;
}

/* Writes the name of key number `i`, which belongs to the cache's node. */
static dkv_key_hash name_key(const cache *c, unsigned i, char name[DKV_DRILL_KEY_BYTES]) {
    for (unsigned salt = 0;; salt++) {
        char key[DKV_DRILL_KEY_BYTES];
        snprintf(name, DKV_DRILL_KEY_BYTES, "$%u.%u", i, salt);
        dkv_key_hash hash = dkv_hash_key(c->database, dkv_drill_key(c->s, name + 1, key));
        if (is_replica(c, c->node, hash) && is_replica(c, c->twin, hash)) return hash;
    }
}

/* Where one node would be spare, caches give way only to two. Returns the cache at the second. */
static cache choose_twin(cache *c) {
    char name[DKV_DRILL_KEY_BYTES];
    uint64_t token = name_key(c, 0, name).token;
    const uint16_t *list = dkv_ring_replicas(dkv_world_ring(c->s->world), token);
    if (has_spare_nodes(c)) c->twin = list[list[0] == c->node];
    cache other = *c;
    other.node = c->twin;
    return other;
}

/* A length of 0 deletes the key. */
static uint64_t send_value(const cache *c, uint16_t via, unsigned i, size_t len) {
    static const uint8_t filler[LIST_BYTES];
    char name[DKV_DRILL_KEY_BYTES], text[2 * DKV_DRILL_KEY_BYTES];
    name_key(c, i, name);
    dkv_request form = {.op = DKV_OP_COMMAND, .level = c->level, .database = c->database};
    snprintf(text, sizeof text, "RPUSH %s *1500 *1500 *1500 *1500", name);
    if (len == LIST_BYTES) return dkv_drill_send(c->s, via, form, text);
    form.op = len ? DKV_OP_PUT : DKV_OP_DELETE;
    form.value = (dkv_slice){filler, len};
    return dkv_drill_send(c->s, via, form, name);
}

static void await_write(cache *c, uint64_t op) {
    if (!dkv_drill_await(c->s, op)) return;
    const dkv_sim_result *result = &dkv_drill_op(c->s, op)->result;
    bool is_refused = dkv_err_is_full(result->err);
    DKV_DRILL_CHECK(c->s, !is_refused || c->may_refuse, OVERFULL, op, "%s", result->detail);
    if (!is_refused) dkv_drill_prepare(c->s, op);
}

/* Writes the keys [first, end). Returns whether the drill goes on. */
static bool write_keys(cache *c, unsigned first, unsigned end, size_t len) {
    while (first < end && !c->s->is_over) {
        uint64_t ops[BURST];
        unsigned n = 0;
        while (n < BURST && first < end) ops[n++] = send_value(c, entry_node(c), first++, len);
        while (n) await_write(c, ops[--n]);
    }
    return !c->s->is_over;
}

/* ---- checks ---- */

/* How many of the keys [first, end) the cache's node has. */
static unsigned count(const cache *c, unsigned first, unsigned end) {
    unsigned n = 0;
    for (unsigned i = first; i < end; i++) {
        char name[DKV_DRILL_KEY_BYTES];
        dkv_store_entry entry;
        n += !dkv_store_peek(store_of(c), name_key(c, i, name), &entry) &&
             entry.kind == DKV_KIND_VALUE;
    }
    return n;
}

/* Waits until all replicas are identical, and the node has `most` keys of the cache at most. */
static bool settle(const cache *c, uint64_t most) {
    dkv_drill *s = c->s;
    for (unsigned left = SETTLES_MAX; dkv_drill_run(s, SETTLE_NS); left--) {
        uint64_t has = dkv_store_values(store_of(c), c->database);
        dkv_violation difference;
        s->is_over = dkv_world_learn_horizons(s->world, &s->c->check->horizons) != DKV_OK;
        bool are_equal = dkv_check_converged(s->c->check, s->world, &difference);
        if (are_equal && has <= most) break;
        DKV_DRILL_CHECK(s, left || are_equal, NOT_CONVERGED, NO_OP, "beside a cache, %s",
                        difference.text);
        DKV_DRILL_CHECK(s, left, OVERFULL, NO_OP, "%" PRIu64 " keys stay, and %" PRIu64 " fit", has,
                        most);
    }
    return !s->is_over;
}

static void check_kept(const cache *c, unsigned first, unsigned end, unsigned least,
                       const char *which) {
    DKV_DRILL_CHECK(c->s, count(c, first, end) >= least, WRONG_EVICTION, NO_OP,
                    "only %u of %u keys are left %s", count(c, first, end), end - first, which);
}

static void check_policy(const cache *c, uint8_t database, const char *policy) {
    dkv_drill_client who = dkv_drill_connect(c->s, c->node);
    dkv_answer answer = {0};
    char number[4], pattern[48];
    snprintf(number, sizeof number, "%u", database);
    snprintf(pattern, sizeof pattern, "*maxmemory_policy:%s*", policy);
    if (!c->s->is_over) {
        DKV_SEND(who.c, "SELECT", number);
        DKV_SEND(who.c, "INFO", "memory");
        dkv_drill_is_answered(c->s, who, SETTLE_NS, &answer);
    }
    DKV_DRILL_CHECK(c->s, dkv_glob_matches(dkv_slice_of(pattern), answer.bytes), WRONG_EVICTION,
                    NO_OP, "the policy of database %u is not %s", database, policy);
    dkv_entry_node_del(who.node);
}

static void start(const cache *c, uint16_t node) {
    int err = dkv_world_start(c->s->world, node);
    DKV_DRILL_CHECK(c->s, !err, FALSE_ALARM, NO_OP, "node %u does not start", node);
}

/* ---- the drills ---- */

/* Clients write four times the budget, and a node may die meanwhile. */
static void turn_over(cache *c) {
    dkv_drill *s = c->s;
    cache other = *c;
    other.database = 0;
    const unsigned fit = 32, all = 4 * fit, before_fault = (unsigned)dkv_drill_roll(s, all);
    size_t len = dkv_drill_roll(s, 2) ? LIST_BYTES : 1000;
    write_keys(&other, 0, BURST, 10);
    if (!set_budget(c, fit * len) || !write_keys(c, 0, before_fault, len)) return;
    if (copies(s) >= 3 && dkv_drill_roll(s, 2)) {
        dkv_world_kill(s->world, c->shuns = dkv_drill_member(s));
        dkv_drill_run(s, SETTLE_NS);
    }
    write_keys(c, before_fault, all, len);
    if (c->shuns != NO_NODE) start(c, c->shuns);
    if (!settle(c, fit)) return;
    check_kept(&other, 0, BURST, BURST, "in a database that is no cache");
    check_kept(c, all - fit, all, fit / 2, "of the latest ones");
    check_policy(c, c->database, has_lru(c) ? "allkeys-lru" : "allkeys-lrm");
    check_policy(c, 0, "noeviction");
}

/* Each write displaces many small keys, so the writer is faster than the evictions. */
static void outrun(cache *c) {
    dkv_drill *s = c->s;
    const unsigned small = 160, len = 2000, fit = 4;
    if (!write_keys(c, 0, small, 1) || !set_budget(c, (uint64_t)fit * len)) return;
    dkv_drill_run(s, DKV_LAGS_MS * MS);
    if (!settle(c, small - 1) || !dkv_drill_goes_on_if(s, is_current(c))) return;
    for (unsigned i = small; i < small + 4 * fit && !s->is_over; i++) {
        await_write(c, send_value(c, c->node, i, len));
        if (!dkv_drill_goes_on_if(s, is_current(c))) return;
        unsigned has = count(c, small, i + 1);
        DKV_DRILL_CHECK(s, has <= fit + fit / 4 + 1, OVERFULL, NO_OP,
                        "a cache for %u values has %u", fit, has);
    }
}

static void creep(dkv_drill *s, unsigned most_events) {
    for (uint64_t n = dkv_drill_roll(s, most_events); n; n--) dkv_drill_creep(s, DKV_WORLD_NO_OP);
}

/* Whether the write is confirmed. One that meets an eviction or a paused node need not be. */
static bool succeeds(dkv_drill *s, uint64_t op) {
    return dkv_drill_await(s, op) && !dkv_drill_op(s, op)->result.err;
}

/* A key gets a short value while it is being evicted. With that one, all keys fit. */
static void rewrite(cache *c) {
    dkv_drill *s = c->s;
    set_budget(c, 3500);
    for (unsigned i = 0; i < 8 && !s->is_over; i++) {
        succeeds(s, send_value(c, entry_node(c), 1, 0));
        if (!dkv_drill_goes_on_if(s, succeeds(s, send_value(c, entry_node(c), 0, 2000)))) return;
        uint64_t cause = send_value(c, entry_node(c), 1, 2000);
        creep(s, 100);
        bool is_short = succeeds(s, send_value(c, entry_node(c), 0, 1));
        dkv_drill_await(s, cause);
        if (settle(c, 2) && is_short) check_kept(c, 0, 1, 1, "after a later write");
    }
}

/* A node is paused, perhaps while it evicts. Meanwhile the cache is turned off, and its keys are
 * written again. The node wakes up with a short index, so it would evict although it is behind. */
static void turn_off(cache *c) {
    dkv_drill *s = c->s;
    const unsigned all = 1 + (unsigned)dkv_drill_roll(s, BURST);
    if (!dkv_drill_needs_three(s) || !set_budget(c, 3500)) return;
    if (dkv_drill_roll(s, 2)) write_keys(c, 0, all, 1000);
    creep(s, 100);
    dkv_world_pause(s->world, c->shuns = c->node);
    if (!succeeds(s, send_budget(c, 0))) s->is_over = true;
    for (unsigned i = 0; i < all; i++) {
        if (!succeeds(s, send_value(c, entry_node(c), i, 4000))) s->is_over = true;
    }
    dkv_world_limit_index(s->world, c->node, UINT64_C(2) * DKV_INDEX_ENTRY_BYTES_MAX);
    uint32_t slow_us = 1 + (uint32_t)dkv_drill_roll(s, 20000);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_path slow = {.latency = {slow_us, slow_us, false}};
        if (m != c->node) dkv_world_slow_path(s->world, c->node, m, &slow);
    }
    dkv_world_resume(s->world, c->node);
    dkv_drill_run(s, SETTLE_NS);
    dkv_world_limit_index(s->world, c->node, 0);
    if (settle(c, all)) check_kept(c, 0, all, all, "after the cache was turned off");
}

/* A node misses the deletion of most keys. Its store is above the budget, but the cache is not. */
static void come_back(cache *c) {
    dkv_drill *s = c->s;
    const unsigned all = 96, kept = 16, len = 100;
    if (!dkv_drill_needs_three(s) || !write_keys(c, 0, all, len) || !settle(c, all)) return;
    dkv_world_kill(s->world, c->shuns = c->node);
    dkv_drill_run(s, SETTLE_NS);
    write_keys(c, kept, all, 0);
    dkv_drill_run(s, SETTLE_NS);
    set_budget(c, (uint64_t)kept * (len + HEAD_BYTES));
    start(c, c->node);
    if (settle(c, kept)) check_kept(c, 0, kept, kept, "although they fit");
}

/* A limit of which the live entries, and a few more, take half. */
static uint64_t twice_the_live(const cache *c) {
    uint64_t live = dkv_store_index_entries(store_of(c)) - status_of(c).store.tombstones + BURST;
    return 2 * (live + BURST) * DKV_INDEX_ENTRY_BYTES_MAX;
}

/* Tombstones fill half of an index. */
static void bury(cache *c) {
    const cache twin = choose_twin(c);
    if (!set_budget(c, AMPLE_BYTES) || !write_keys(c, 0, BURST, 10)) return;
    uint64_t limit = twice_the_live(c), twin_limit = twice_the_live(&twin);
    if (!write_keys(c, BURST, 8 * BURST, 0)) return;
    dkv_world_limit_index(c->s->world, c->node, limit);
    dkv_world_limit_index(c->s->world, c->twin, twin_limit);
    dkv_drill_await(c->s, send_value(c, c->node, BURST, 0));
    if (settle(c, BURST)) check_kept(c, 0, BURST, BURST, "beside tombstones");
}

/* Leaves little room for caches in the index. Returns a use that they must not reach. */
static uint64_t narrow_index(const cache *c) {
    const uint64_t room = 4096, slack = 8192; /* bytes; the index grows by whole nodes */
    uint64_t most = status_of(c).store.index_used_bytes + room;
    dkv_world_limit_index(c->s->world, c->node, most / 2 * 3);
    return most + slack;
}

/* Too many replicas have a small index, and clients write new keys. */
static void fill_index(cache *c) {
    const cache twin = choose_twin(c);
    if (!set_budget(c, AMPLE_BYTES)) return;
    uint64_t most = narrow_index(c), twin_most = narrow_index(&twin);
    c->shuns = c->node;
    c->may_refuse = true;
    c->level = DKV_LEVEL_ALL; /* so each answer tells the coordinator of that index */
    for (unsigned i = 0; i < 400 && write_keys(c, i, i + BURST, 1); i += BURST) {
        bool has_room = status_of(c).store.index_used_bytes < most ||
                        status_of(&twin).store.index_used_bytes < twin_most;
        DKV_DRILL_CHECK(c->s, has_room, OVERFULL, NO_OP,
                        "a cache has taken the last third of an index");
    }
}

/* Sets a limit of which the index has used nine tenths, and returns it. */
static uint64_t crowd_index(const cache *c) {
    uint64_t limit = status_of(c).store.index_used_bytes / 9 * 10;
    dkv_world_limit_index(c->s->world, c->node, limit);
    return limit;
}

/* Other data has reached the last third of too many indexes. No replica takes a new key for the
 * cache, not even one that has room itself. */
static void guard_reserve(cache *c) {
    dkv_drill *s = c->s;
    const cache twin = choose_twin(c);
    cache other = *c;
    other.database = 0;
    c->level = DKV_LEVEL_ALL;
    if (!write_keys(&other, 0, 4 * BURST, 10) || !set_budget(c, AMPLE_BYTES)) return;
    uint64_t limit = crowd_index(c), twin_limit = crowd_index(&twin);
    char name[DKV_DRILL_KEY_BYTES];
    const uint16_t *list = dkv_ring_replicas(dkv_world_ring(s->world), name_key(c, 0, name).token);
    uint16_t via = list[copies(s) - 1];
    if (via == c->node && copies(s) > 1) via = list[copies(s) - 2];
    for (unsigned i = 0; i < 3; i++) { /* the nodes learn of the cache, and of each other's room */
        dkv_drill_run(s, SETTLE_NS / 2);
        dkv_drill_await(s, send_value(c, via, 0, 0));
    }
    unsigned i = 1;
    while (!is_replica(c, via, name_key(c, i, name))) i++;
    uint64_t op = send_value(c, via, i, 1);
    bool is_taken = succeeds(s, op);
    dkv_drill_goes_on_if(s, status_of(c).store.index_used_bytes > limit / 3 * 2 &&
                                status_of(&twin).store.index_used_bytes > twin_limit / 3 * 2);
    DKV_DRILL_CHECK(s, !is_taken, OVERFULL, op, "a cache has grown in the last third of an index");
}

/* Leaves so many bytes free, and lets the node notice it. Deletes key 0. */
static void narrow_disk(const cache *c, uint64_t bytes) {
    dkv_drill *s = c->s;
    dkv_world_tell_space(s->world, c->node, true);
    dkv_world_capacity(s->world, c->node, dkv_world_disk_bytes(s->world, c->node) + bytes);
    dkv_store_ask_space(store_of(c));
    dkv_drill_await(s, send_value(c, c->node, 0, 0));
    dkv_drill_run(s, SETTLE_NS);
}

/* Too many replicas have a disk far smaller than the budget. Another database still finds room. */
static void fill_disk(cache *c) {
    dkv_drill *s = c->s;
    const cache twin = choose_twin(c);
    const uint64_t segment = s->c->segment_bytes, len = 4000;
    if (!dkv_drill_needs(s, segment && segment <= 65536) || !set_budget(c, AMPLE_BYTES)) return;
    narrow_disk(c, 12 * segment);
    if (c->twin != c->node) narrow_disk(&twin, 12 * segment);
    if (!dkv_drill_needs(s, !dkv_store_disk_for_caches(store_of(c), 0) &&
                                !dkv_store_disk_for_caches(store_of(&twin), 0)))
        return; /* long records have made long segments */
    c->level = DKV_LEVEL_ALL;
    c->may_refuse = !s->c->is_calm;
    for (unsigned i = 0; i < 16 * segment / len && write_keys(c, i, i + 2, len); i += 2) {
        DKV_DRILL_CHECK(s, !status_of(c).store.full || !status_of(&twin).store.full, OVERFULL,
                        NO_OP, "a cache has filled a disk");
        /* The first to get short is spare, so it may fill up and refuse writes at level ALL. */
        c->may_refuse |= c->twin != c->node &&
                         (dkv_store_disk_for_caches(store_of(c), 0) == DKV_CACHES_FAIL ||
                          dkv_store_disk_for_caches(store_of(&twin), 0) == DKV_CACHES_FAIL);
    }
}

/* Whether all stores have room, and no other cache competes for it. */
static bool is_roomy(const cache *c) {
    DKV_EACH_MEMBER(m, dkv_world_map(c->s->world)) {
        dkv_node *node = dkv_world_node(c->s->world, m);
        const dkv_store *store = dkv_node_store(node);
        if (dkv_store_disk_for_caches(store, 0) || dkv_store_index_for_caches(store)) return false;
        for (uint8_t i = 0; i < DKV_DATABASES; i++) {
            if (i != c->database && dkv_node_cache(node, i).used_bytes) return false;
        }
    }
    return true;
}

/* Other data fills the disk or the index of one replica. The cache loses no key and no write. */
static void fill_spare(cache *c) {
    dkv_drill *s = c->s;
    cache other = *c;
    other.database = 0;
    if (!has_spare_nodes(c)) {
        fill_index(c); /* here the cache must give way to one node */
        return;
    }
    if (!set_budget(c, AMPLE_BYTES)) return;
    if (!write_keys(&other, 0, 12 * BURST, 10) || !write_keys(c, 0, BURST, 10)) return;
    if (!settle(c, BURST) || !dkv_drill_needs(s, is_roomy(c))) return;
    if (dkv_drill_roll(s, 2)) {
        narrow_disk(&other, 1 + dkv_drill_roll(s, UINT64_C(8) * s->c->segment_bytes));
    } else {
        dkv_world_limit_index(s->world, c->node, status_of(c).store.index_used_bytes);
    }
    c->shuns = c->node;
    c->may_refuse = !s->c->is_calm; /* a majority may then need the full replica */
    for (unsigned i = BURST; i < 2 * BURST && write_keys(c, i, i + 2, 10); i += 2)
        dkv_drill_run(s, SETTLE_NS / 4);
    dkv_world_limit_index(s->world, c->node, 0);
    dkv_world_capacity(s->world, c->node, 0);
    if (settle(c, UINT64_C(2) * BURST)) check_kept(c, 0, BURST, BURST, "beside one full node");
}

static void (*const drills[])(cache *) = {turn_over, rewrite,    outrun,       turn_off,
                                          turn_off,  come_back,  bury,         fill_index,
                                          fill_disk, fill_spare, guard_reserve};

#define DRILLS (sizeof drills / sizeof *drills)

static void play_next(dkv_drill *s) {
    cache c = cache_of(s);
    drills[s->number % DRILLS](&c);
    dkv_world_limit_index(s->world, c.node, 0);
    dkv_world_capacity(s->world, c.node, 0);
    dkv_world_limit_index(s->world, c.twin, 0);
    dkv_world_capacity(s->world, c.twin, 0);
    bool was_dropped = s->is_over;
    s->is_over = s->has_failed;
    dkv_drill_await(s, send_budget(&c, 0));
    s->is_over |= was_dropped;
}

void dkv_drills_caches(dkv_drill *s) {
    for (size_t i = 0; i < DRILLS; i++) dkv_drill_play(s, play_next);
}
