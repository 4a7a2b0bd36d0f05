/* A large simulated cluster that changes while clients put light load on it. For test_large.c, and
 * for tests/bench/thousand.c, which measures it. */
#ifndef DKV_TESTS_LARGE_CLUSTER_H
#define DKV_TESTS_LARGE_CLUSTER_H

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/balance.h"
#include "ring/team_plan.h"
#include "sim/state.h"
#include "wire/wire.h"

#define LARGE_MS 1000000LL
#define LARGE_OP_MS 10     /* every so often a client begins an operation */
#define LARGE_CLIENTS 10u  /* at the same time */
#define LARGE_SPARES 2u    /* machines that are not in the cluster at first */
#define LARGE_LOOP_US 1000 /* nodes handle together what arrives within this */

/* What happened during one part of a run. */
typedef struct large_phase {
    int64_t began_ns, took_ns;
    uint64_t operations, failed; /* of clients */
    int64_t slowest_ns;          /* operation */
    uint64_t messages, bytes;    /* between nodes */
    uint64_t map_bytes;          /* of these, in cluster maps */
    size_t largest;              /* message */
    uint64_t handshakes;         /* of new links */
    double links_mean;           /* open links of a node, when there were most */
    size_t links_most;           /* of any node */
    size_t facts_most;           /* bytes that a node writes to its disk when its facts change */
    int64_t known_ns; /* the longest time from the first node that adopted a map to the last one */
} large_phase;

typedef struct large_cluster {
    dkv_world *world;
    large_phase phase;
    uint64_t ended; /* operations whose results were counted */
    uint64_t epoch; /* the latest map, and when a node adopted it */
    int64_t epoch_ns;
    bool all_know; /* all running nodes have this map */
    int err;       /* of the world; nothing happens after one */
    dkv_buf scratch;
} large_cluster;

/* ---- members ---- */

/* Machine i. Its tokens are 64 of the 1,088 that `dkv plan` considers when it chooses 64 of them.
 * Drawing them takes no time, and gives maps of the same size. */
static inline int large_put_member(dkv_cluster_map *map, uint16_t i) {
    char id[16], address[32];
    uint32_t indices[DKV_CHOSEN_TOKENS], k = 0, left = DKV_CANDIDATES + DKV_CHOSEN_TOKENS;
    dkv_rand rand = {i};
    snprintf(id, sizeof id, "n%u", i + 1u);
    snprintf(address, sizeof address, "10.0.%u.%u:7001", i / 250u, i % 250u + 1u);
    for (uint32_t index = 0; k < DKV_CHOSEN_TOKENS; index++, left--) {
        if (dkv_rand_below(&rand, left) < DKV_CHOSEN_TOKENS - k) indices[k++] = index;
    }
    dkv_member member = {
        .id = id, .address = address, .token_indices = indices, .n_token_indices = k};
    int err = i < map->n_numbers ? DKV_OK : dkv_cluster_map_extend(map, i + 1u);
    return err ? err : dkv_cluster_map_put(map, i, &member);
}

static inline int large_map(uint16_t n, dkv_cluster_map **out) {
    int err = dkv_cluster_map_new("large", 3, out);
    for (uint16_t i = 0; !err && i < n; i++) err = large_put_member(*out, i);
    return err;
}

/* ---- what happens ---- */

static inline void large_on_message(void *user, uint16_t from, uint16_t to,
                                    const dkv_message *message) {
    large_cluster *c = user;
    large_phase *p = &c->phase;
    (void)from;
    (void)to;
    c->scratch.len = 0;
    if (dkv_wire_put_message(&c->scratch, message)) c->err = DKV_ERR_NO_MEMORY;
    p->messages++;
    p->bytes += c->scratch.len;
    p->handshakes += message->kind == DKV_MSG_HELLO;
    bool votes = message->kind == DKV_MSG_VOTE || message->kind == DKV_MSG_VOTE_REPLY;
    if (message->kind == DKV_MSG_MAP) p->map_bytes += message->map.len;
    if (votes) p->map_bytes += message->vote.map.len;
    if (c->scratch.len > p->largest) p->largest = c->scratch.len;
}

/* Looks at all nodes, once in a millisecond. */
static inline void large_look(large_cluster *c) {
    large_phase *p = &c->phase;
    int64_t now = dkv_world_now(c->world);
    uint64_t latest = dkv_world_map(c->world)->epoch;
    size_t links = 0, running = 0;
    bool all_know = true;
    for (uint16_t i = 0; i < c->world->n_nodes; i++) {
        const dkv_sim_node *sn = &c->world->nodes[i];
        if (!sn->node) continue;
        running++;
        links += sn->links.len;
        if (sn->links.len > p->links_most) p->links_most = sn->links.len;
        size_t facts = dkv_store_facts(dkv_node_store(sn->node)).len;
        if (facts > p->facts_most) p->facts_most = facts;
        all_know = all_know && dkv_node_map(sn->node)->epoch == latest;
    }
    double mean = (double)links / (double)running;
    if (mean > p->links_mean) p->links_mean = mean;
    if (latest > c->epoch) {
        c->epoch = latest;
        c->epoch_ns = now;
        c->all_know = false;
    }
    if (all_know && !c->all_know && now - c->epoch_ns > p->known_ns) {
        p->known_ns = now - c->epoch_ns;
    }
    c->all_know = all_know;
}

/* ---- clients ---- */

static inline bool large_is_confirmed(const large_cluster *c, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(c->world, number);
    return op->answered_ns >= 0 && !op->result.err;
}

/* Operation 2n writes key n for the first and only time. Operation 2n + 1 reads a key whose write
 * was confirmed. */
static inline void large_submit(large_cluster *c) {
    char key[24];
    uint64_t number = dkv_world_ops(c->world), op;
    bool writes = number % 2 == 0;
    uint64_t n = writes ? number / 2 : number / 4;
    while (!writes && n > 0 && !large_is_confirmed(c, 2 * n)) n--;
    snprintf(key, sizeof key, "key%" PRIu64, n);
    dkv_request request = {.op = writes ? DKV_OP_PUT : DKV_OP_GET,
                           .level = writes ? DKV_LEVEL_QUORUM : DKV_LEVEL_ONE,
                           .key = dkv_slice_of(key)};
    if (writes) request.value = request.key;
    uint32_t client = (uint32_t)(number % LARGE_CLIENTS);
    int err = dkv_world_submit(c->world, client, DKV_SIM_ANY, &request, &op);
    if (err) c->err = err;
}

static inline void large_count(large_cluster *c) {
    for (; c->ended < dkv_world_ops(c->world); c->ended++) {
        const dkv_sim_op *op = dkv_world_op(c->world, c->ended);
        if (op->answered_ns < 0) return;
        int64_t took_ns = op->answered_ns - op->invoked_ns;
        if (took_ns > c->phase.slowest_ns) c->phase.slowest_ns = took_ns;
        c->phase.operations++;
        c->phase.failed += op->result.err != DKV_OK;
    }
}

/* Reads all keys whose first write was confirmed. Returns how many are not there, or have another
 * value. */
static inline uint64_t large_count_lost(large_cluster *c) {
    uint64_t lost = 0, n = dkv_world_ops(c->world), op;
    for (uint64_t i = 0; i < n && !c->err; i += 2) {
        if (!large_is_confirmed(c, i)) continue;
        dkv_request request = {.op = DKV_OP_GET, .key = dkv_world_op(c->world, i)->request.key};
        c->err = dkv_world_submit(c->world, 0, DKV_SIM_ANY, &request, &op);
        if (!c->err) c->err = dkv_world_run_until_done(c->world, op);
        if (c->err) break;
        const dkv_sim_op *read = dkv_world_op(c->world, op);
        lost += read->result.err || !dkv_slice_eq(read->result.value, read->request.key);
    }
    return lost;
}

/* ---- time ---- */

static inline void large_run(large_cluster *c, int64_t ms, bool with_load) {
    for (int64_t i = 0; i < ms && !c->err; i++) {
        if (with_load && i % LARGE_OP_MS == 0) large_submit(c);
        int err = dkv_world_run_for(c->world, LARGE_MS);
        if (err) c->err = err;
        if (!err) large_look(c);
    }
    if (!c->err) large_count(c);
}

static inline void large_begin(large_cluster *c) {
    c->phase = (large_phase){.began_ns = dkv_world_now(c->world)};
}

/* Ends the phase. Then waits for the operations that began in it. */
static inline void large_end(large_cluster *c) {
    c->phase.took_ns = dkv_world_now(c->world) - c->phase.began_ns;
    while (!c->err && c->ended < dkv_world_ops(c->world)) large_run(c, LARGE_OP_MS, false);
}

/* Makes a cluster of n nodes, and runs it for a second. */
static inline int large_new(large_cluster *c, uint16_t n, bool in_teams, uint64_t seed) {
    dkv_cluster_map *map;
    *c = (large_cluster){0};
    int err = large_map(n + LARGE_SPARES, &map);
    if (err) return err;
    dkv_world_options options = {.seed = seed,
                                 .map = map,
                                 .spares = LARGE_SPARES,
                                 .begins_in_teams = in_teams,
                                 .loop_max_us = LARGE_LOOP_US,
                                 .in_sync = true,
                                 .sends_last_seen = true};
    err = dkv_world_new(&options, &c->world);
    dkv_cluster_map_del(map);
    if (err) return err;
    dkv_world_observe(c->world, &(dkv_sim_observer){.user = c, .message = large_on_message});
    large_begin(c);
    large_run(c, 1000, true);
    return c->err;
}

static inline void large_del(large_cluster *c) {
    dkv_world_del(c->world);
    dkv_buf_free(&c->scratch);
}

/* ---- changes ---- */

/* Adds machine `joins` and waits until the change is over, for at most two minutes. `lost`: a dead
 * member that it replaces, or −1. Returns DEADLINE if the change goes on, or why it was refused. */
static inline int large_change(large_cluster *c, uint16_t joins, int lost) {
    dkv_cluster_map *map;
    char why[DKV_DETAIL_MAX];
    int err = dkv_cluster_map_clone(dkv_world_map(c->world), &map);
    if (err) return err;
    map->epoch++; /* so that the members keep their numbers */
    err = large_put_member(map, joins);
    if (lost >= 0) map->members[lost].leaves = map->members[lost].lost = true;
    if (!err && c->world->options.begins_in_teams) {
        err = dkv_teams_plan(map, (dkv_team_options){.before = dkv_world_ring(c->world)});
    }
    if (!err) err = dkv_world_change(c->world, 0, map, why);
    for (int i = 0; err == DKV_ERR_BUSY && i < 10; i++) { /* n1 is not sure that `lost` is dead */
        large_run(c, 500, true);
        err = dkv_world_change(c->world, 0, map, why);
    }
    dkv_cluster_map_del(map);
    if (!err) err = dkv_world_start(c->world, joins);
    int64_t end = dkv_world_now(c->world) + 120000 * LARGE_MS;
    do {
        if (!err) large_run(c, LARGE_OP_MS, true);
        if (!err) err = c->err;
        if (!err && dkv_world_now(c->world) > end) err = DKV_ERR_DEADLINE;
    } while (!err && (dkv_world_map(c->world)->move != DKV_MOVE_NONE || !c->all_know));
    return err;
}

#endif
