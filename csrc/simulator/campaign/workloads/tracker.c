#include "campaign/workloads/tracker.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/rand.h"
#include "campaign/checks/check_state.h"
#include "campaign/workloads/connection.h"
#include "redis/redis.h"

#define SALT 0x72AC
#define CLIENT 7300000u
#define ENTRIES 8u
#define READS 80u      /* about so many in a campaign */
#define RECENT_OPS 16u /* it reads the key of one of these */
#define PROMISE_MS 3000u

typedef struct entry {
    const key_facts *key; /* NULL: the entry is free */
    uint64_t read;        /* the operation */
    dkv_version newest;   /* of the key in any store, when the client got the reply */
    int64_t outdated_ns;  /* since then a majority has a later one; 0: not yet */
} entry;

struct dkv_tracker {
    dkv_world *world;
    dkv_rand rand;
    int64_t length_ns;
    dkv_entry_node *node; /* NULL: it is not connected */
    dkv_connection *connection;
    uint16_t via;
    int64_t connected_ns, next_ns;
    bool is_busy;             /* it waits for a reply ... */
    const key_facts *reading; /* ... with this key; NULL: to CLIENT TRACKING */
    entry entries[ENTRIES];
    uint64_t n_notices;
};

static uint64_t below(dkv_tracker *t, uint64_t bound) {
    return dkv_rand_below(&t->rand, bound);
}

/* ---- the connection ---- */

static void on_report(void *redis, dkv_slice reports) {
    dkv_redis_tracking_report(redis, reports);
}

static void on_reset(void *redis) {
    dkv_redis_tracking_reset(redis);
}

static bool is_served(const dkv_tracker *t) {
    return dkv_world_runs_well(t->world, t->via, dkv_world_now(t->world) - t->connected_ns) &&
           dkv_world_is_member(t->world, t->via) && !dkv_world_map(t->world)->members[t->via].lost;
}

static int connect(dkv_tracker *t) {
    t->via = (uint16_t)below(t, dkv_world_machines(t->world)->n_numbers);
    t->connected_ns = dkv_world_now(t->world);
    if (!is_served(t)) return DKV_OK;
    t->node = dkv_entry_node_new(t->world);
    t->connection = t->node ? dkv_connection_open(t->node, CLIENT, 0) : NULL;
    if (!t->connection) return DKV_ERR_NO_MEMORY;
    dkv_entry_node_choose(t->node, t->via);
    dkv_redis_session *session = dkv_connection_session(t->connection);
    session->protocol = 3; /* as after HELLO */
    dkv_world_set_trackers(t->world,
                           (dkv_sim_trackers){t->via, session->redis, on_report, on_reset, NULL});
    DKV_SEND(t->connection, "CLIENT", "TRACKING", "ON");
    t->is_busy = true;
    return DKV_OK;
}

static void disconnect(dkv_tracker *t) {
    dkv_world_set_trackers(t->world, (dkv_sim_trackers){0});
    dkv_entry_node_del(t->node);
    t->node = NULL;
    t->is_busy = false;
    t->reading = NULL;
    memset(t->entries, 0, sizeof t->entries);
}

dkv_tracker *dkv_tracker_new(dkv_world *world, uint64_t seed, int64_t length_ns) {
    dkv_tracker *t = malloc(sizeof *t);
    if (t) *t = (dkv_tracker){world, {seed ^ SALT}, .length_ns = length_ns};
    return t;
}

void dkv_tracker_del(dkv_tracker *t) {
    if (t) disconnect(t);
    free(t);
}

/* ---- the cache ---- */

/* It has no version if the node is down, or lacks the key. */
static dkv_store_entry stored_at(const dkv_tracker *t, uint16_t node, const key_facts *key) {
    dkv_node *running = dkv_world_node(t->world, node);
    dkv_store_entry found;
    bool has_key = running && !dkv_store_peek(dkv_node_store(running), key->hash, &found);
    return has_key ? found : (dkv_store_entry){0};
}

static void remember(dkv_tracker *t) {
    entry *e = &t->entries[below(t, ENTRIES)];
    if (e->key && e->outdated_ns) return;
    *e = (entry){t->reading, .read = dkv_connection_last_op(t->connection)};
    e->newest = dkv_world_op(t->world, e->read)->result.version;
    DKV_EACH_MEMBER(m, dkv_world_machines(t->world)) {
        dkv_version version = stored_at(t, m, e->key).version;
        if (dkv_version_cmp(version, e->newest) > 0) e->newest = version;
    }
}

static void forget(dkv_tracker *t, dkv_slice key) {
    for (entry *e = t->entries; e < t->entries + ENTRIES; e++) {
        if (!e->key || !dkv_slice_eq(e->key->key, key)) continue;
        e->key = NULL;
        t->n_notices++;
    }
}

/* Takes a line of RESP3, or a whole string, whose bytes it then returns. */
static dkv_slice take_item(const dkv_buf *out, size_t *at) {
    const char *line = (const char *)out->data + *at;
    *at += (size_t)((const char *)memchr(line, '\n', out->len - *at) - line) + 1;
    if (*line != '$') return (dkv_slice){0};
    dkv_slice bytes = {out->data + *at, strtoul(line + 1, NULL, 10)};
    *at += bytes.len + 2;
    return bytes;
}

/* Returns false if the node has refused to track. */
static bool receive(dkv_tracker *t) {
    dkv_buf *out = &dkv_connection_session(t->connection)->out;
    for (size_t at = 0; at < out->len;) {
        uint8_t type = out->data[at];
        take_item(out, &at);
        if (type == '>') {
            take_item(out, &at); /* "invalidate" */
            take_item(out, &at); /* an array of one key */
            forget(t, take_item(out, &at));
            continue;
        }
        if (type == '-' && !t->reading) return false;
        if (type != '-' && t->reading) remember(t);
        t->is_busy = false;
    }
    out->len = 0;
    return true;
}

/* Leaves out the keys of updates.h, because the search of linear.h has no room for more reads. */
static void read_key(dkv_tracker *t, const dkv_check *check) {
    uint64_t back = 1 + below(t, RECENT_OPS), n = dkv_world_ops(t->world);
    if (back > n) return;
    const dkv_sim_op *op = dkv_world_op(t->world, n - back);
    const key_facts *key = dkv_map_get(&check->keys, dkv_request_hash(&op->request).token);
    if (!key || key->database == DKV_DATABASE_RESERVED || (key->has_updates && !key->has_commands))
        return;
    dkv_slice words[] = {dkv_slice_of(key->has_commands ? "TYPE" : "GET"), key->key};
    dkv_connection_session(t->connection)->database = key->database; /* as after SELECT */
    dkv_connection_send_args(t->connection, (dkv_args){words, 2});
    t->reading = key;
    t->is_busy = true;
}

static bool awaits_notice(const dkv_tracker *t) {
    for (const entry *e = t->entries; e < t->entries + ENTRIES; e++) {
        if (e->key && e->outdated_ns) return true;
    }
    return false;
}

int dkv_tracker_step(dkv_tracker *t, const dkv_check *check, bool begins) {
    if (!t) return DKV_OK;
    if (t->node && (!is_served(t) || (!begins && !awaits_notice(t)))) disconnect(t);
    int err = t->node ? dkv_entry_node_step(t->node) : DKV_OK;
    if (!err && t->node && !receive(t)) disconnect(t);
    int64_t now_ns = dkv_world_now(t->world);
    if (err || !begins || t->is_busy || now_ns < t->next_ns) return err;
    t->next_ns = now_ns + (int64_t)below(t, 2 * (uint64_t)t->length_ns / READS);
    if (!t->node) return connect(t);
    read_key(t, check);
    return DKV_OK;
}

/* ---- the rule ---- */

static bool is_outdated(const dkv_tracker *t, const entry *e) {
    const dkv_ring *ring = dkv_world_ring(t->world);
    const uint16_t *replicas = dkv_ring_replicas(ring, e->key->hash.token);
    unsigned n = 0;
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        dkv_store_entry found = stored_at(t, replicas[i], e->key);
        n += found.durable && dkv_version_cmp(found.version, e->newest) > 0;
    }
    return 2 * n > dkv_ring_replication(ring);
}

bool dkv_tracker_check(dkv_tracker *t, dkv_violation *out) {
    if (!t) return true;
    int64_t now_ns = dkv_world_now(t->world);
    for (entry *e = t->entries; e < t->entries + ENTRIES; e++) {
        if (!e->key) continue;
        if (!e->outdated_ns && is_outdated(t, e)) e->outdated_ns = now_ns;
        if (!e->outdated_ns || now_ns <= e->outdated_ns + dkv_ns_of_ms(PROMISE_MS)) continue;
        return dkv_check_fail(out, DKV_RULE_STALE_CACHE, e->read, NONE,
                              "a client of %s has no notice three seconds after a change",
                              node_id(t->world, t->via));
    }
    return true;
}

uint64_t dkv_tracker_notices(const dkv_tracker *t) {
    return t ? t->n_notices : 0;
}
