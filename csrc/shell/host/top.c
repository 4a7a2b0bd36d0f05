/* Admin.Top: the hot keys, slow requests and clients of this node, as far as the caller may see
 * them (stats/stats.h). */
#include <stdlib.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "host/internal.h"
#include "redis/redis.h"

#define CLIENTS_MAX 1000u /* in one reply */

typedef struct client_row {
    Dkv__V1__TopClient message;
    char name[DKV_CALLER_MAX + 1];
} client_row;

/* The messages of a reply, with the arrays of pointers that protobuf-c needs. */
typedef struct top_reply {
    Dkv__V1__TopReply reply;
    Dkv__V1__HotKey keys[DKV_HOT_KEYS], *key_list[DKV_HOT_KEYS];
    dkv_slow seen[DKV_SLOW_MAX];
    Dkv__V1__SlowRequest slow[DKV_SLOW_MAX], *slow_list[DKV_SLOW_MAX];
    Dkv__V1__CommandCount commands[DKV_STATS_COMMANDS_MAX], *command_list[DKV_STATS_COMMANDS_MAX];
    client_row clients[CLIENTS_MAX];
    Dkv__V1__TopClient *client_list[CLIENTS_MAX];
} top_reply;

static ProtobufCBinaryData binary_of(dkv_slice bytes) {
    return (ProtobufCBinaryData){bytes.len, (uint8_t *)bytes.data};
}

static void fill_keys(const dkv_hot_keys *hot, dkv_viewer viewer, top_reply *r) {
    r->reply.keys = r->key_list;
    for (const dkv_hot_key *from = hot->all; from < hot->all + DKV_HOT_KEYS; from++) {
        dkv_slice key = dkv_hot_keys_key(hot, from);
        if (!from->number || !dkv_viewer_sees_key(viewer, from->database, key)) continue;
        Dkv__V1__HotKey *to = &r->keys[r->reply.n_keys];
        dkv__v1__hot_key__init(to);
        to->key = binary_of(key);
        to->database = from->database;
        to->entry = from->number;
        to->requests = from->requests;
        to->writes = from->writes;
        r->key_list[r->reply.n_keys++] = to;
    }
}

static void fill_slow(const dkv_host *host, dkv_viewer viewer, top_reply *r) {
    const dkv_stats *stats = &host->stats;
    r->reply.slow = r->slow_list;
    for (size_t i = 0; i < stats->slow.n; i++) {
        dkv_slow *from = &r->seen[r->reply.n_slow];
        if (!dkv_viewer_sees_slow(viewer, dkv_slow_at(&stats->slow, i), from)) continue;
        Dkv__V1__SlowRequest *to = &r->slow[r->reply.n_slow];
        dkv__v1__slow_request__init(to);
        to->age_ms = host->wall_ms > from->time_ms ? host->wall_ms - from->time_ms : 0;
        to->duration_us = from->us;
        to->command = (char *)stats->commands[from->run.command].name;
        to->commands = from->run.n_commands;
        to->key = binary_of(dkv_stats_key_of(&from->run));
        to->key_bytes = from->run.key_len;
        to->database = from->run.database;
        to->script = from->run.script;
        to->failed = from->run.has_failed;
        to->address = from->address;
        to->user = from->user;
        to->name = from->name;
        r->slow_list[r->reply.n_slow++] = to;
    }
}

static void fill_commands(const dkv_stats *stats, top_reply *r) {
    r->reply.commands = r->command_list;
    for (const dkv_stats_tally *from = NULL; (from = dkv_stats_next(stats, from));) {
        Dkv__V1__CommandCount *to = &r->commands[r->reply.n_commands];
        dkv__v1__command_count__init(to);
        to->name = (char *)from->name;
        to->calls = from->calls;
        to->failed = from->failed;
        to->duration_us = from->ns / 1000;
        r->command_list[r->reply.n_commands++] = to;
    }
}

/* ---- clients ---- */

static void add_client(const dkv_host *host, const dkv_stats_client *from, top_reply *r) {
    client_row *row = &r->clients[r->reply.n_clients];
    Dkv__V1__TopClient *to = r->client_list[r->reply.n_clients++] = &row->message;
    size_t len = from->name ? from->name->len : 0;
    if (len) memcpy(row->name, from->name->data, len < DKV_CALLER_MAX ? len : DKV_CALLER_MAX);
    dkv__v1__top_client__init(to);
    to->id = from->id;
    to->address = (char *)from->caller->address;
    to->user = (char *)dkv_stats_user_of(from->caller);
    to->name = row->name;
    to->speaks_redis = from->name != NULL;
    to->age_ms = (uint64_t)(host->now_ns - from->since_ns) / 1000000;
    to->idle_ms = (uint64_t)(host->now_ns - from->latest_ns) / 1000000;
    to->commands = from->commands;
    if (from->commands) to->command = (char *)host->stats.commands[from->command].name;
}

static int compare_clients(const void *a, const void *b) {
    int64_t one_ns = (*(const dkv_stats_client *const *)a)->latest_ns;
    int64_t other_ns = (*(const dkv_stats_client *const *)b)->latest_ns;
    return (one_ns < other_ns) - (one_ns > other_ns);
}

static int fill_clients(const dkv_host *host, dkv_viewer viewer, top_reply *r) {
    const dkv_redis *redis = host->redis;
    size_t n = 0, most = host->stats.n_clients + (redis ? redis->n_sessions : 0);
    const dkv_stats_client **all = calloc(most + 1, sizeof(dkv_stats_client *));
    if (!all) return DKV_ERR_NO_MEMORY;
    for (const dkv_stats_client *one = host->stats.clients; one; one = one->next) all[n++] = one;
    /* A silent connection may also be one of HTTP, or of dkv's own protocol. */
    for (const dkv_redis_session *s = redis ? redis->sessions : NULL; s; s = s->next) {
        if (!s->is_stranger && s->client.commands) all[n++] = &s->client;
    }
    qsort(all, n, sizeof(dkv_stats_client *), compare_clients);
    r->reply.connections = (uint32_t)n;
    r->reply.clients = r->client_list;
    for (size_t i = 0; i < n && r->reply.n_clients < CLIENTS_MAX; i++) {
        if (dkv_viewer_sees_user(viewer, dkv_stats_user_of(all[i]->caller)))
            add_client(host, all[i], r);
    }
    free(all);
    return DKV_OK;
}

/* ---- the call ---- */

static int put_top(const dkv_host *host, const dkv_caller *caller, dkv_buf *out) {
    dkv_viewer viewer = {caller, dkv_host_is_operator(host, caller)};
    top_reply *r = calloc(1, sizeof *r);
    if (!r) return DKV_ERR_NO_MEMORY;
    dkv__v1__top_reply__init(&r->reply);
    r->reply.uptime_ms = (uint64_t)(host->now_ns - host->started_ns) / 1000000;
    fill_keys(&host->stats.hot, viewer, r);
    fill_slow(host, viewer, r);
    fill_commands(&host->stats, r);
    int err = fill_clients(host, viewer, r);
    if (!err) err = dkv_buf_reserve(out, dkv__v1__top_reply__get_packed_size(&r->reply));
    if (!err) out->len += dkv__v1__top_reply__pack(&r->reply, out->data + out->len);
    free(r);
    return err;
}

void dkv_call_top(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (!dkv_call_begin_report(host, call, bytes, DKV_ACTION_STATUS)) return;
    dkv_call_reply_scratch(host, call, put_top(host, dkv_rpc_call_caller(call), &host->scratch));
}
