/* Reads the stores of a world without their nodes' help. */
#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"
#include "sim/state.h"

/* ---- one disk ---- */

static int inspect_key(dkv_store *store, dkv_sim_disk *disk, dkv_sim_key key, size_t number,
                       dkv_sim_on_key each, void *user) {
    dkv_key_hash hash = dkv_hash_key(key.database, key.bytes);
    dkv_store_entry entry;
    int err = dkv_store_peek(store, hash, &entry);
    if (!err && entry.kind == DKV_KIND_TOMBSTONE) {
        dkv_record tombstone = {.database = key.database,
                                .key = key.bytes,
                                .version = entry.version,
                                .kind = entry.kind};
        each(user, number, DKV_OK, &tombstone);
        return DKV_OK;
    }
    if (!err) err = dkv_store_read(store, key.bytes, hash, number + 1);
    if (err == DKV_ERR_NOT_FOUND) {
        each(user, number, err, NULL);
        return DKV_OK;
    }
    dkv_store_event event;
    do {
        if (!err) err = dkv_sim_store_event(store, disk, &event);
        if (err) return err;
    } while (event.kind != DKV_STORE_READ || event.cookie != number + 1);
    each(user, number, event.err, event.err ? NULL : &event.record);
    return DKV_OK;
}

int dkv_world_inspect(dkv_world *world, uint16_t node, const dkv_sim_key *keys, size_t n,
                      dkv_sim_on_key each, void *user) {
    dkv_sim_node *sn = &world->nodes[node];
    if (sn->node) return DKV_ERR_PRECONDITION;
    dkv_store *store;
    int err = dkv_sim_open_store(sn, &store);
    if (err) return err;
    for (size_t i = 0; !err && i < n; i++)
        err = inspect_key(store, sn->disk, keys[i], i, each, user);
    dkv_store_del(store);
    return err;
}

/* Opens the store of a stopped node on a copy of its disk. The caller frees both. */
static int open_copy(const dkv_sim_node *sn, dkv_sim_disk **copy, dkv_store **store) {
    int err = dkv_sim_disk_copy(sn->disk, copy);
    if (err) return err;
    dkv_store_options options = dkv_sim_store_options(sn, 1, 1);
    dkv_store_report report;
    return dkv_store_open(&options, dkv_sim_disk_run, *copy, store, &report);
}

int dkv_world_look(dkv_world *world, uint16_t node, dkv_key_hash hash, dkv_sim_on_key each,
                   void *user) {
    dkv_sim_node *sn = &world->nodes[node];
    dkv_sim_disk *copy = NULL;
    dkv_store *opened = NULL;
    dkv_buf bytes = {0};
    dkv_record record;
    int err = sn->node ? DKV_OK : open_copy(sn, &copy, &opened);
    if (!err) {
        const dkv_store *store = sn->node ? dkv_node_store(sn->node) : opened;
        int found = dkv_store_read_now(store, hash, dkv_sim_disk_look, copy ? copy : sn->disk,
                                       &bytes, &record);
        each(user, 0, found, found ? NULL : &record);
    }
    dkv_buf_free(&bytes);
    dkv_store_del(opened);
    dkv_sim_disk_del(copy);
    return err;
}

/* ---- all records of the running nodes ---- */

static int read_store(dkv_sim_node *sn, dkv_buf *bytes, dkv_sim_on_record each, void *user) {
    const dkv_store *store = dkv_node_store(sn->node);
    dkv_key_hash from = {0}, hash;
    dkv_store_entry entry;
    while (dkv_store_next(store, from, &hash, &entry) == DKV_OK) {
        dkv_record record;
        int err = dkv_store_read_now(store, hash, dkv_sim_disk_run, sn->disk, bytes, &record);
        if (err == DKV_ERR_NO_MEMORY) return err;
        if (!err &&
            (record.kind != entry.kind || dkv_version_cmp(record.version, entry.version) != 0)) {
            err = DKV_ERR_DATA_LOSS;
        }
        each(user, sn->index, hash, &entry, err, err ? NULL : &record);
        from = hash;
        if (!dkv_key_hash_next(&from)) break;
    }
    return DKV_OK;
}

int dkv_world_read_all(dkv_world *world, dkv_sim_on_record each, void *user) {
    dkv_buf bytes = {0};
    int err = world->err;
    for (uint16_t i = 0; !err && i < world->n_nodes; i++) {
        if (world->nodes[i].node) err = read_store(&world->nodes[i], &bytes, each, user);
    }
    dkv_buf_free(&bytes);
    return err;
}

/* ---- all stores together ---- */

typedef struct comparison {
    dkv_world *world;
    dkv_sim_held *all;
    size_t n, cap;
    dkv_horizons horizons; /* that any node knows */
    dkv_map keys; /* token -> number of an operation on the key + 1; filled in on first use */
} comparison;

static bool is_replica(const dkv_world *world, uint64_t token, uint16_t node) {
    const uint16_t *list = dkv_ring_replicas(world->ring, token);
    for (unsigned i = 0; i < dkv_ring_replication(world->ring); i++) {
        if (list[i] == node) return true;
    }
    return false;
}

/* `also_surplus`: with the records of keys that have moved to other nodes. */
static int add_store(comparison *s, uint16_t node, const dkv_store *store, bool also_surplus) {
    dkv_sim_held found = {.node = node};
    dkv_key_hash from = {0};
    while (dkv_store_next(store, from, &found.hash, &found.entry) == DKV_OK) {
        from = found.hash;
        if (!dkv_key_hash_next(&from)) break;
        if (!also_surplus && !is_replica(s->world, found.hash.token, node)) continue;
        int err = dkv_sim_make_room(s->world, (void **)&s->all, s->n, &s->cap, sizeof *s->all);
        if (err) return err;
        s->all[s->n++] = found;
    }
    return DKV_OK;
}

/* If no store can be opened on the disk, it counts as empty. */
static int add_stopped(comparison *s, const dkv_sim_node *sn, bool also_surplus) {
    dkv_sim_disk *copy = NULL;
    dkv_store *store = NULL;
    int err = open_copy(sn, &copy, &store);
    if (!err) err = add_store(s, sn->index, store, also_surplus);
    dkv_store_del(store);
    dkv_sim_disk_del(copy);
    return err == DKV_ERR_NO_MEMORY ? err : DKV_OK;
}

static int by_key(const void *left, const void *right) {
    const dkv_sim_held *a = left, *b = right;
    if (a->hash.token != b->hash.token) return a->hash.token < b->hash.token ? -1 : 1;
    if (a->hash.tag != b->hash.tag) return a->hash.tag < b->hash.tag ? -1 : 1;
    return (a->node > b->node) - (a->node < b->node);
}

static void sort(comparison *s) {
    if (s->n) qsort(s->all, s->n, sizeof *s->all, by_key);
}

/* How many records from `first` on have the same key. */
static size_t group_of_key(const comparison *s, size_t first) {
    const dkv_sim_held *held = &s->all[first];
    size_t n = 1;
    while (first + n < s->n && held[n].hash.token == held->hash.token &&
           held[n].hash.tag == held->hash.tag) {
        n++;
    }
    return n;
}

/* Whether it is a deletion that nodes may have forgotten. They do that at different moments. */
static bool is_forgotten(const comparison *s, const dkv_sim_held *held) {
    return held->entry.kind == DKV_KIND_TOMBSTONE &&
           held->entry.version.hlc <= dkv_horizons_at(&s->horizons, held->hash.token);
}

/* Whether all replicas hold the same record. */
static bool agree(const comparison *s, const dkv_sim_held *held, size_t n) {
    size_t forgotten = 0;
    for (size_t i = 0; i < n; i++) forgotten += is_forgotten(s, &held[i]);
    if (forgotten == n) return true;
    for (size_t i = 1; i < n; i++) {
        if (held[i].entry.kind != held->entry.kind) return false;
        if (dkv_version_cmp(held[i].entry.version, held->entry.version) != 0) return false;
    }
    return n == dkv_ring_replication(s->world->ring);
}

static dkv_slice find_key(comparison *s, uint64_t token) {
    const dkv_world *world = s->world;
    for (size_t i = s->keys.len ? world->n_ops : 0; i < world->n_ops; i++) {
        dkv_map_set(&s->keys, dkv_request_hash(&world->ops[i].request).token,
                    (void *)(uintptr_t)(i + 1));
    }
    uintptr_t op = (uintptr_t)dkv_map_get(&s->keys, token);
    return op ? world->ops[op - 1].request.key : (dkv_slice){0};
}

static void report(comparison *s, const dkv_sim_held *held, size_t n, dkv_sim_on_difference each,
                   void *user) {
    const dkv_ring *ring = s->world->ring;
    const uint16_t *list = dkv_ring_replicas(ring, held->hash.token);
    dkv_sim_difference what = {.key = find_key(s, held->hash.token), .hash = held->hash};
    what.n = (uint8_t)dkv_ring_replication(ring);
    for (unsigned i = 0; i < what.n; i++) {
        what.nodes[i] = list[i];
        for (size_t j = 0; j < n; j++) {
            if (held[j].node == list[i]) what.held[i] = held[j].entry;
        }
    }
    each(user, &what);
}

int dkv_world_each_key(dkv_world *world, dkv_sim_on_held each, void *user) {
    comparison s = {.world = world};
    int err = world->err;
    for (uint16_t i = 0; !err && i < world->n_nodes; i++) {
        const dkv_sim_node *sn = &world->nodes[i];
        if (sn->node) {
            err = add_store(&s, i, dkv_node_store(sn->node), true);
        } else if (dkv_world_is_member(world, i)) {
            err = add_stopped(&s, sn, true);
        }
    }
    sort(&s);
    for (size_t i = 0, n; !err && i < s.n; i += n) {
        n = group_of_key(&s, i);
        each(user, &s.all[i], n);
    }
    free(s.all);
    return err;
}

int dkv_world_differences(dkv_world *world, dkv_sim_on_difference each, void *user,
                          uint64_t *count) {
    comparison s = {.world = world};
    dkv_sim_follow_map(world);
    int err = world->err ? world->err : dkv_world_learn_horizons(world, &s.horizons);
    for (uint16_t i = 0; !err && i < world->n_nodes; i++) {
        const dkv_sim_node *sn = &world->nodes[i];
        err = sn->node ? add_store(&s, i, dkv_node_store(sn->node), true)
                       : add_stopped(&s, sn, false);
    }
    if (err) goto out;
    sort(&s);
    *count = 0;
    for (size_t i = 0, n; i < s.n; i += n) {
        n = group_of_key(&s, i);
        if (agree(&s, &s.all[i], n)) continue;
        if (each) report(&s, &s.all[i], n, each, user);
        ++*count;
    }
out:
    free(s.all);
    dkv_map_free(&s.keys);
    dkv_horizons_free(&s.horizons);
    return err;
}
