/* CLUSTER: the nodes, as clients of Redis Cluster see them.
 *
 * Redis Cluster divides the keys into 16,384 slots, and clients send each key to the primary that
 * has its slot. To list or to count keys, they ask every primary and add the answers. In dkv, every
 * node serves and lists every key, and cannot tell such a client from another one. So SLOTS and
 * SHARDS name one primary with all slots, and the other nodes as its replicas. The primary depends
 * on the client's host, which spreads many clients over the nodes.
 *
 * NODES distributes the slots evenly instead: redis-benchmark reads it, and needs several
 * primaries. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

#define SLOTS 16384u

typedef dkv_redis_session session;
typedef dkv_redis_server server;

/* Redis has random ids. These are derived from the names, so that all nodes say the same. */
const char *dkv_redis_id_of(const server *one, char id[DKV_REDIS_ID_DIGITS + 1]) {
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of(one->name));
    snprintf(id, DKV_REDIS_ID_DIGITS + 1, "%016" PRIx64 "%016" PRIx64 "%08" PRIx32, hash.token,
             hash.tag, (uint32_t)(hash.token ^ hash.tag));
    return id;
}

/* Moves the client's primary to the front. It must be up for certain, because some clients ask
 * only once a minute. */
static void choose_primary(const session *s, server *all, unsigned n) {
    const char *address = s->caller ? s->caller->address : "";
    const char *port = strrchr(address, ':');
    dkv_slice host = {(const uint8_t *)address, port ? (size_t)(port - address) : 0};
    uint64_t seed = dkv_checksum(host, 0), highest = 0;
    unsigned best = 0;
    for (unsigned i = 0; i < n; i++) {
        uint64_t rank = dkv_checksum(dkv_slice_of(all[i].name), seed);
        if (!all[i].is_up || rank < highest) continue;
        highest = rank;
        best = i;
    }
    server first = all[0];
    all[0] = all[best];
    all[best] = first;
}

static void put_slots(session *s, server *all, unsigned n, dkv_args args) {
    (void)args;
    char id[DKV_REDIS_ID_DIGITS + 1];
    choose_primary(s, all, n);
    dkv_redis_array(s, 1);
    dkv_redis_array(s, 2 + n);
    dkv_redis_number(s, 0);
    dkv_redis_number(s, SLOTS - 1);
    for (unsigned i = 0; i < n; i++) {
        dkv_redis_array(s, 3);
        dkv_redis_text(s, all[i].host);
        dkv_redis_number(s, all[i].port);
        dkv_redis_text(s, dkv_redis_id_of(&all[i], id));
    }
}

static void put_shards(session *s, server *all, unsigned n, dkv_args args) {
    (void)args;
    char id[DKV_REDIS_ID_DIGITS + 1];
    choose_primary(s, all, n);
    dkv_redis_array(s, 1);
    dkv_redis_map(s, 2);
    dkv_redis_text(s, "slots");
    dkv_redis_array(s, 2);
    dkv_redis_number(s, 0);
    dkv_redis_number(s, SLOTS - 1);
    dkv_redis_text(s, "nodes");
    dkv_redis_array(s, n);
    for (unsigned i = 0; i < n; i++) {
        dkv_redis_map(s, 7);
        dkv_redis_pair(s, "id", dkv_redis_id_of(&all[i], id));
        dkv_redis_text(s, all[i].has_tls ? "tls-port" : "port");
        dkv_redis_number(s, all[i].port);
        dkv_redis_pair(s, "ip", all[i].host);
        dkv_redis_pair(s, "endpoint", all[i].host);
        dkv_redis_pair(s, "role", i ? "replica" : "master");
        dkv_redis_text(s, "replication-offset");
        dkv_redis_number(s, 0);
        dkv_redis_pair(s, "health", "online");
    }
}

/* One line for each node, as in the file nodes.conf of Redis. */
static void put_nodes(session *s, server *all, unsigned n, dkv_args args) {
    (void)args;
    char id[DKV_REDIS_ID_DIGITS + 1];
    dkv_buf text = {0};
    for (unsigned i = 0; i < n; i++) {
        dkv_redis_print(s, &text, "%s %s:%d@%d %smaster - 0 0 1 connected %u-%u\n",
                        dkv_redis_id_of(&all[i], id), all[i].host, all[i].port, all[i].port,
                        all[i].is_self ? "myself," : "", SLOTS * i / n, SLOTS * (i + 1) / n - 1);
    }
    dkv_redis_bytes(s, dkv_buf_slice(&text));
    dkv_buf_free(&text);
}

static void put_state(session *s, server *all, unsigned n, dkv_args args) {
    (void)args;
    char text[256];
    (void)all;
    snprintf(text, sizeof text,
             "cluster_enabled:1\r\ncluster_state:ok\r\ncluster_slots_assigned:%u\r\n"
             "cluster_slots_ok:%u\r\ncluster_known_nodes:%u\r\ncluster_size:%u\r\n",
             SLOTS, SLOTS, n, n);
    dkv_redis_text(s, text);
}

void dkv_redis_put_own_id(session *s, server *all, unsigned n, dkv_args args) {
    (void)args;
    char id[DKV_REDIS_ID_DIGITS + 1];
    for (unsigned i = 0; i < n; i++) {
        if (all[i].is_self) dkv_redis_text(s, dkv_redis_id_of(&all[i], id));
    }
}

bool dkv_redis_with_servers(session *s, bool wants_all, dkv_redis_put_servers *put, dkv_args args) {
    const dkv_redis_port *port = s->redis->port;
    unsigned n;
    if (!port->list_servers) return dkv_redis_fail(s, "ERR this node has no addresses");
    if (!port->observe(s, wants_all)) return false;
    server *all = port->list_servers(s, &n);
    s->is_broken |= !all;
    dkv_redis_begin(s);
    if (all) put(s, all, n, args);
    free(all);
    return true;
}

/* The subcommand is one of those in subcommands.c. */
static dkv_redis_put_servers *answer_to(dkv_args args) {
    static const struct {
        const char *name;
        dkv_redis_put_servers *put;
    } answers[] = {
        {"SLOTS", put_slots}, {"SHARDS", put_shards}, {"NODES", put_nodes}, {"INFO", put_state}};
    for (size_t i = 0; i < sizeof answers / sizeof *answers; i++) {
        if (dkv_redis_has(args, 1, answers[i].name)) return answers[i].put;
    }
    return dkv_redis_put_own_id; /* MYID */
}

/* Cluster clients hear nothing of other nodes that are down. */
static void put_answer(session *s, server *all, unsigned n, dkv_args args) {
    unsigned n_kept = 0;
    for (unsigned i = 0; i < n; i++) {
        if (all[i].is_self || !all[i].is_down) all[n_kept++] = all[i];
    }
    answer_to(args)(s, all, n_kept, args);
}

bool dkv_redis_cluster(session *s, dkv_args args) {
    if (s->redis->is_standalone)
        return dkv_redis_fail(s, "ERR This instance has cluster support disabled");
    return dkv_redis_with_servers(s, true, put_answer, args);
}
