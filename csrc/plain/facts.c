/* What clients of the Redis protocol ask when they connect: about the server and the cluster.
 *
 * Redis Cluster divides the keys into 16,384 slots, and clients send each key to the node that has
 * its slot. dkv places keys differently, but every node serves every key. So it distributes the
 * slots evenly over the nodes that can be reached, and any client finds a node that works. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "base/err.h"
#include "base/hash.h"
#include "dkv_version.h"
#include "plain/plain.h"

#define REDIS_VERSION "7.0.0" /* whose protocol this is: some clients refuse old servers */
#define SLOTS 16384u
#define ID_DIGITS 40

typedef dkv_plain_connection connection;

static dkv_slice arg(const connection *c, size_t i) {
    return i < c->plain->reader.n ? c->plain->reader.args[i] : (dkv_slice){0};
}

/* ---- HELLO, CLIENT, CONFIG ---- */

static void put_pair(connection *c, const char *name, const char *text) {
    dkv_plain_text(c, name);
    dkv_plain_text(c, text);
}

static void rename_client(connection *c, dkv_slice name) {
    c->name.len = 0;
    c->is_broken |= name.len > DKV_KEY_MAX || dkv_buf_append(&c->name, name) != DKV_OK;
}

void dkv_plain_hello(connection *c) {
    dkv_slice wanted = arg(c, 1);
    bool is_known = !wanted.len || dkv_slice_is_word(wanted, "2") || dkv_slice_is_word(wanted, "3");
    if (!is_known) {
        dkv_plain_error(c, "NOPROTO unsupported protocol version");
        return;
    }
    for (size_t i = 2; i < c->plain->reader.n; i += 2) {
        if (dkv_slice_is_word(arg(c, i), "AUTH"))
            i++; /* which has two arguments, and was handled */
        if (dkv_slice_is_word(arg(c, i), "SETNAME")) rename_client(c, arg(c, i + 1));
    }
    if (wanted.len) c->protocol = wanted.data[0] - '0';
    dkv_plain_map(c, 7);
    put_pair(c, "server", "dkv");
    put_pair(c, "version", REDIS_VERSION);
    dkv_plain_text(c, "proto");
    dkv_plain_number(c, c->protocol);
    dkv_plain_text(c, "id");
    dkv_plain_number(c, (int64_t)c->number);
    put_pair(c, "mode", "cluster");
    put_pair(c, "role", "master");
    dkv_plain_text(c, "modules");
    dkv_plain_array(c, 0);
}

void dkv_plain_client(connection *c) {
    dkv_slice what = arg(c, 1);
    if (dkv_slice_is_word(what, "SETNAME") && c->plain->reader.n == 3) {
        rename_client(c, arg(c, 2));
        dkv_plain_status(c, "OK");
    } else if (dkv_slice_is_word(what, "SETINFO")) {
        dkv_plain_status(c, "OK");
    } else if (dkv_slice_is_word(what, "GETNAME")) {
        dkv_plain_bytes(c, dkv_buf_slice(&c->name));
    } else if (dkv_slice_is_word(what, "ID")) {
        dkv_plain_number(c, (int64_t)c->number);
    } else {
        dkv_plain_error(c, "ERR unknown subcommand: CLIENT has SETNAME, GETNAME, SETINFO and ID");
    }
}

/* Benchmarks ask how a server stores its data. */
void dkv_plain_config(connection *c) {
    static const char *const settings[][2] = {
        {"save", ""}, {"appendonly", "yes"}, {"databases", "1"}, {"maxmemory", "0"}};
    if (!dkv_slice_is_word(arg(c, 1), "GET")) {
        dkv_plain_error(c, "ERR dkv is configured by its file, see dkv-node(8)");
        return;
    }
    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        if (!dkv_slice_is_word(arg(c, 2), settings[i][0])) continue;
        dkv_plain_map(c, 1);
        put_pair(c, settings[i][0], settings[i][1]);
        return;
    }
    dkv_plain_map(c, 0);
}

/* ---- INFO, DBSIZE, WAIT ---- */

/* The keys of the cluster, estimated from those of this node and its part of the ring. */
static uint64_t count_keys(const dkv_host *host) {
    const dkv_shares *own = dkv_node_trust(host->node)->shares;
    dkv_store_stats stats;
    dkv_store_stats_get(dkv_node_store(host->node), &stats);
    double part = 0;
    for (uint32_t i = 0; i < own->n; i++) {
        part += (double)(own->all[i].last - own->all[i].first) / 0x1p64;
    }
    return part > 0 ? (uint64_t)((double)(stats.records - stats.tombstones) / part + 0.5) : 0;
}

void dkv_plain_dbsize(connection *c) {
    dkv_plain_number(c, (int64_t)count_keys(c->plain->host));
}

void dkv_plain_info(connection *c) {
    const dkv_host *host = c->plain->host;
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_node_status status;
    char text[1024];
    dkv_node_status_get(host->node, &status);
    int64_t uptime_s = (host->now_ns - host->started_ns) / 1000000000;
    snprintf(text, sizeof text,
             "# Server\r\nredis_version:" REDIS_VERSION
             "\r\nredis_mode:cluster\r\ndkv_version:%s\r\n"
             "uptime_in_seconds:%" PRId64
             "\r\n\r\n"
             "# Clients\r\nconnected_clients:%u\r\n\r\n"
             "# Persistence\r\nloading:0\r\n\r\n"
             "# Stats\r\ntotal_connections_received:%" PRIu64
             "\r\ntotal_commands_processed:%" PRIu64
             "\r\n\r\n"
             "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n\r\n"
             "# Cluster\r\ncluster_enabled:1\r\ndkv_cluster:%s\r\ndkv_node:%s\r\n\r\n"
             "# Keyspace\r\ndb0:keys=%" PRIu64 ",expires=0,avg_ttl=0\r\n",
             DKV_VERSION, uptime_s, c->plain->host->plain_connections, c->plain->accepted,
             status.gets + status.puts + status.deletes, map->cluster, map->members[status.self].id,
             count_keys(host));
    dkv_plain_text(c, text);
}

/* All earlier writes of this connection are answered, so this many replicas besides one have
 * them. */
void dkv_plain_wait_for(connection *c) {
    unsigned n = dkv_node_map(c->plain->host->node)->replication;
    dkv_plain_number(c, (int64_t)dkv_level_needs(c->plain->write_level, DKV_OP_PUT, n) - 1);
}

/* ---- CLUSTER ---- */

/* A node as clients of Redis Cluster see it. */
typedef struct server {
    char host[DKV_ADDRESS_MAX + 1];
    int port;
    char id[ID_DIGITS + 1];
    unsigned first, last; /* its slots */
    bool is_self;
} server;

/* Redis has random ids. These are derived from the names, so that all nodes say the same. */
static void set_id(server *s, const char *name) {
    dkv_key_hash hash = dkv_hash_key(dkv_slice_of(name));
    snprintf(s->id, sizeof s->id, "%016" PRIx64 "%016" PRIx64 "%08" PRIx32, hash.token, hash.tag,
             (uint32_t)(hash.token ^ hash.tag));
}

static void set_address(server *s, const char *address) {
    dkv_address_host(address, s->host, sizeof s->host);
    s->port = atoi(strrchr(address, ':') + 1);
}

/* This node's address as the client has reached it. */
static void set_own_address(const connection *c, server *s) {
    struct sockaddr_storage own = {0};
    socklen_t len = sizeof own;
    char address[DKV_ADDRESS_MAX + 1];
    getsockname(c->socket.fd, (struct sockaddr *)&own, &len);
    dkv_address_write(&own, address, sizeof address);
    set_address(s, address);
}

/* Returns the nodes that clients can use, with their slots; *n is at least 1. The caller frees the
 * array. NULL: there is no memory. */
static server *list_servers(const connection *c, unsigned *n) {
    const dkv_node *node = c->plain->host->node;
    const dkv_cluster_map *map = dkv_node_map(node);
    uint16_t self = dkv_node_trust(node)->self;
    server *all = calloc(map->n_members + 1u, sizeof *all);
    *n = 0;
    if (!all) return NULL;
    DKV_EACH_MEMBER(i, map) {
        const dkv_member *member = &map->members[i];
        bool is_usable =
            member->plain[0] && !member->lost && dkv_node_reach(node, i) != DKV_REACH_DOWN;
        if (i != self && !is_usable) continue;
        server *s = &all[(*n)++];
        s->is_self = i == self;
        set_id(s, member->id);
        if (member->plain[0]) set_address(s, member->plain);
        if (i == self && !s->port) set_own_address(c, s);
    }
    for (unsigned i = 0; i < *n; i++) {
        all[i].first = SLOTS * i / *n;
        all[i].last = SLOTS * (i + 1) / *n - 1;
    }
    return all;
}

static void put_slots(connection *c, const server *all, unsigned n) {
    dkv_plain_array(c, n);
    for (unsigned i = 0; i < n; i++) {
        dkv_plain_array(c, 3);
        dkv_plain_number(c, all[i].first);
        dkv_plain_number(c, all[i].last);
        dkv_plain_array(c, 3);
        dkv_plain_text(c, all[i].host);
        dkv_plain_number(c, all[i].port);
        dkv_plain_text(c, all[i].id);
    }
}

static void put_shards(connection *c, const server *all, unsigned n) {
    dkv_plain_array(c, n);
    for (unsigned i = 0; i < n; i++) {
        dkv_plain_map(c, 2);
        dkv_plain_text(c, "slots");
        dkv_plain_array(c, 2);
        dkv_plain_number(c, all[i].first);
        dkv_plain_number(c, all[i].last);
        dkv_plain_text(c, "nodes");
        dkv_plain_array(c, 1);
        dkv_plain_map(c, 7);
        put_pair(c, "id", all[i].id);
        dkv_plain_text(c, c->socket.tls ? "tls-port" : "port");
        dkv_plain_number(c, all[i].port);
        put_pair(c, "ip", all[i].host);
        put_pair(c, "endpoint", all[i].host);
        put_pair(c, "role", "master");
        dkv_plain_text(c, "replication-offset");
        dkv_plain_number(c, 0);
        put_pair(c, "health", "online");
    }
}

/* One line for each node, as in the file nodes.conf of Redis. */
static void put_nodes(connection *c, const server *all, unsigned n) {
    dkv_buf text = {0};
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < n; i++) {
        char line[DKV_ADDRESS_MAX + 160];
        int len = snprintf(line, sizeof line, "%s %s:%d@%d %smaster - 0 0 1 connected %u-%u\n",
                           all[i].id, all[i].host, all[i].port, all[i].port,
                           all[i].is_self ? "myself," : "", all[i].first, all[i].last);
        err = dkv_buf_append(&text, (dkv_slice){(uint8_t *)line, (size_t)len});
    }
    c->is_broken |= err != DKV_OK;
    dkv_plain_bytes(c, dkv_buf_slice(&text));
    dkv_buf_free(&text);
}

static void put_state(connection *c, const server *all, unsigned n) {
    char text[256];
    (void)all;
    snprintf(text, sizeof text,
             "cluster_enabled:1\r\ncluster_state:ok\r\ncluster_slots_assigned:%u\r\n"
             "cluster_slots_ok:%u\r\ncluster_known_nodes:%u\r\ncluster_size:%u\r\n",
             SLOTS, SLOTS, n, n);
    dkv_plain_text(c, text);
}

static void put_own_id(connection *c, const server *all, unsigned n) {
    for (unsigned i = 0; i < n; i++) {
        if (all[i].is_self) dkv_plain_text(c, all[i].id);
    }
}

void dkv_plain_cluster(connection *c) {
    static const struct {
        const char *name;
        void (*put)(connection *c, const server *all, unsigned n);
    } answers[] = {{"SLOTS", put_slots},
                   {"SHARDS", put_shards},
                   {"NODES", put_nodes},
                   {"INFO", put_state},
                   {"MYID", put_own_id}};
    for (size_t i = 0; i < sizeof answers / sizeof *answers; i++) {
        if (!dkv_slice_is_word(arg(c, 1), answers[i].name)) continue;
        unsigned n;
        server *all = list_servers(c, &n);
        c->is_broken |= !all;
        if (all) answers[i].put(c, all, n);
        free(all);
        return;
    }
    dkv_plain_error(c,
                    "ERR unknown subcommand: CLUSTER has SLOTS, SHARDS, NODES, INFO and MYID; "
                    "`dkv plan` changes a cluster");
}
