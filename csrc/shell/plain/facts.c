/* What Redis sessions want to know about the node, the cluster and their client. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/utsname.h>

#include "base/hash.h"
#include "plain/plain.h"

typedef dkv_plain_connection connection;
typedef dkv_redis_server server;

dkv_redis_now dkv_plain_now(dkv_redis_session *s) {
    const dkv_plain *plain = dkv_plain_of(s)->plain;
    const dkv_host *host = plain->host;
    const dkv_cluster_map *map = dkv_node_map(host->node);
    return (dkv_redis_now){
        .ms = dkv_node_time(host->node, host->now_ns, host->wall_ms),
        .feature_level = dkv_node_feature_level(host->node),
        .copies = dkv_level_needs(plain->redis.policy.write_level, DKV_OP_PUT, map->replication),
        .replicas = map->replication,
        .map = map};
}

uint64_t dkv_plain_give_time_us(dkv_redis_session *s) {
    const dkv_host *host = dkv_plain_of(s)->plain->host;
    return dkv_node_give_time_us(host->node, host->now_ns, host->wall_ms);
}

bool dkv_plain_may(dkv_redis_session *s, unsigned rights, dkv_slice start, char *why) {
    const dkv_caller *caller = &dkv_plain_of(s)->caller;
    dkv_host *host = dkv_plain_of(s)->plain->host;
    if (rights & (DKV_REDIS_LISTS | DKV_REDIS_CLEARS)) {
        dkv_action action = rights & DKV_REDIS_CLEARS ? DKV_ACTION_CLEAR : DKV_ACTION_LIST_KEYS;
        return dkv_host_may(host, caller, action, s->database, start, why);
    }
    if (rights & DKV_REDIS_MONITORS)
        return dkv_host_may(host, caller, DKV_ACTION_MONITOR, s->database, start, why);
    if (rights & (DKV_REDIS_CLOSES_CLIENTS | DKV_REDIS_SETS_SLOW_LOG)) {
        dkv_action action =
            rights & DKV_REDIS_CLOSES_CLIENTS ? DKV_ACTION_CLOSE_CLIENTS : DKV_ACTION_SET_SLOW_LOG;
        return dkv_host_may(host, caller, action, s->database, start, why);
    }
    if (rights & (DKV_REDIS_SUBSCRIBES | DKV_REDIS_PUBLISHES)) {
        dkv_action action =
            rights & DKV_REDIS_PUBLISHES ? DKV_ACTION_PUBLISH : DKV_ACTION_SUBSCRIBE;
        return dkv_host_may(host, caller, action, s->database, start, why);
    }
    dkv_needs needs = {.reads = rights & DKV_REDIS_READS,
                       .writes = rights & DKV_REDIS_WRITES,
                       .is_script = rights & DKV_REDIS_RUNS_SCRIPTS};
    return dkv_host_may(host, caller, dkv_action_of(needs), s->database, start, why);
}

void dkv_plain_count_busy(dkv_redis_session *s, const char *why) {
    dkv_trouble_refused(dkv_plain_of(s)->plain->host, DKV_CAUSE_BUSY, why);
}

bool dkv_plain_is_founding(dkv_redis_session *s) {
    dkv_node_status status;
    dkv_node_status_get(dkv_plain_of(s)->plain->host->node, &status);
    return status.features.founds && dkv_has(status.features.promised, DKV_FEATURE_TRANSACTIONS);
}

void dkv_plain_count_batch(dkv_redis_session *s) {
    dkv_plain_of(s)->plain->host->plain_batches++;
}

/* ---- INFO ---- */

/* The keys of the cluster, estimated from those of this node and its part of the ring. */
static void count_keys(const dkv_host *host, uint64_t keys[DKV_DATABASES]) {
    const dkv_shares *own = dkv_node_trust(host->node)->shares;
    double part = 0;
    for (uint32_t i = 0; i < own->n; i++) {
        part += (double)(own->all[i].last - own->all[i].first) / 0x1p64;
    }
    for (uint8_t i = 0; part > 0 && i < DKV_DATABASES; i++) {
        keys[i] = (uint64_t)((double)dkv_store_values(dkv_node_store(host->node), i) / part + 0.5);
    }
}

/* 0 if the status of the process lacks this line. */
static uint64_t bytes_in(const char *status, const char *name) {
    const char *line = strstr(status, name);
    return line ? strtoull(line + strlen(name), NULL, 10) * 1024 : 0;
}

static uint64_t us_of(struct timeval time) {
    return (uint64_t)time.tv_sec * 1000000 + (uint64_t)time.tv_usec;
}

/* The peak of getrusage would include that of the program that has started this one. */
static void describe_process(dkv_redis_facts *facts) {
    char status[4096] = "";
    struct rusage usage = {0};
    struct utsname system = {0};
    int fd = open("/proc/self/status", O_RDONLY | O_CLOEXEC);
    if (fd >= 0 && read(fd, status, sizeof status - 1) > 0) {
        facts->memory_bytes = bytes_in(status, "\nVmRSS:");
        facts->peak_bytes = bytes_in(status, "\nVmHWM:");
    }
    if (fd >= 0) close(fd);
    facts->machine_bytes = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
    getrusage(RUSAGE_SELF, &usage);
    facts->user_us = us_of(usage.ru_utime);
    facts->system_us = us_of(usage.ru_stime);
    facts->process_id = (uint64_t)getpid();
    uname(&system);
    snprintf(facts->system, sizeof facts->system, "%s %s %s", system.sysname, system.release,
             system.machine);
}

void dkv_plain_describe(dkv_redis_session *s, dkv_redis_facts *facts) {
    const connection *c = dkv_plain_of(s);
    const dkv_host *host = c->plain->host;
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_durability durability = dkv_store_durability(dkv_node_store(host->node));
    dkv_node_status status;
    dkv_node_status_get(host->node, &status);
    *facts = (dkv_redis_facts){
        .cluster = map->cluster,
        .node = map->members[status.self].id,
        .uptime_s = (uint64_t)(host->now_ns - host->started_ns) / 1000000000,
        .port = atoi(strrchr(c->plain->address, ':') + 1),
        .connections_max = c->plain->connections_max,
        .refused_connections = host->trouble.refusals[DKV_CAUSE_CONNECTIONS].n,
        .is_volatile = durability == DKV_DURABILITY_MEMORY,
        .syncs_later = durability == DKV_DURABILITY_INTERVAL,
        .cache = dkv_node_cache(host->node, s->database),
        .is_operator = dkv_host_is_operator(host, &c->caller),
    };
    facts->run = dkv_checksum(dkv_slice_of(facts->node), (uint64_t)host->started_ns);
    describe_process(facts);
    count_keys(host, facts->keys);
    dkv_plain_count_expiring(c->plain, facts);
}

/* ---- CLUSTER and SENTINEL ---- */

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

server *dkv_plain_list_servers(dkv_redis_session *s, unsigned *n) {
    const connection *c = dkv_plain_of(s);
    const dkv_node *node = c->plain->host->node;
    const dkv_cluster_map *map = dkv_node_map(node);
    uint16_t self = dkv_node_trust(node)->self;
    server *all = calloc(map->n_members + 1u, sizeof *all);
    *n = 0;
    if (!all) return NULL;
    DKV_EACH_MEMBER(i, map) {
        const dkv_member *member = &map->members[i];
        dkv_presence presence = dkv_plain_presence(c->plain, i);
        if (i != self && !member->plain[0]) continue;
        server *one = &all[(*n)++];
        *one = (server){.name = member->id,
                        .is_self = i == self,
                        .is_up = presence == DKV_PRESENCE_THERE || i == c->plain->master.member,
                        .is_down = presence == DKV_PRESENCE_GONE,
                        .is_master = i == c->plain->master.member,
                        .has_tls = c->socket.tls != NULL};
        if (member->plain[0]) set_address(one, member->plain);
        if (i == self && !one->port) set_own_address(c, one);
    }
    return all;
}
