/* Admin.Status: who the node is, how it sees the others, and its metrics. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "dkv_version.h"
#include "host/internal.h"
#include "host/metrics.h"

#define NEWCOMER_AGE_MAX_MS 5000u

/* The messages of a reply, with the arrays of pointers that protobuf-c needs. */
typedef struct status_reply {
    Dkv__V1__StatusReply reply;
    Dkv__V1__PeerStatus *peers, **peer_list;
    Dkv__V1__Metric *metrics, **metric_list;
    Dkv__V1__Durations durations[DKV_ACTIVITY_LEVELS], *duration_list[DKV_ACTIVITY_LEVELS];
    Dkv__V1__DurationBucket buckets[DKV_ACTIVITY_LEVELS][DKV_DURATION_BUCKETS];
    Dkv__V1__DurationBucket *bucket_lists[DKV_ACTIVITY_LEVELS][DKV_DURATION_BUCKETS];
    Dkv__V1__Refusals refusals[DKV_CAUSES], *refusal_list[DKV_CAUSES];
    Dkv__V1__Setting settings[DKV_SETTINGS_MAX], *setting_list[DKV_SETTINGS_MAX];
    Dkv__V1__Cache caches[DKV_DATABASES], *cache_list[DKV_DATABASES];
    Dkv__V1__Newcomer newcomers[DKV_NEWCOMERS_MAX], *newcomer_list[DKV_NEWCOMERS_MAX];
} status_reply;

static void fill_identity(const dkv_host *host, const dkv_node_status *status,
                          Dkv__V1__StatusReply *to) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    to->cluster = map->cluster;
    to->cluster_id = map->cluster_id;
    to->node_id = map->members[status->self].id;
    to->store_id = dkv_store_id(dkv_node_store(host->node));
    to->version = DKV_VERSION;
    if (map->registry) to->registry = map->registry;
    if (status->deletions_delay_ms) {
        to->deletions_wait_for = map->members[status->deletions_wait_for].id;
    }
    to->registry_state = (Dkv__V1__Registry)status->registry;
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        if (dkv_store_values(dkv_node_store(host->node), database)) to->databases |= 1u << database;
    }
}

static int fill_peers(const dkv_host *host, status_reply *r) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    const dkv_trust *trust = dkv_node_trust(host->node);
    r->peers = calloc(map->n_numbers, sizeof *r->peers);
    r->peer_list = calloc(map->n_numbers, sizeof *r->peer_list);
    if (!r->peers || !r->peer_list) return DKV_ERR_NO_MEMORY;
    r->reply.peers = r->peer_list;
    DKV_EACH_MEMBER(i, map) {
        Dkv__V1__PeerStatus *to = &r->peers[r->reply.n_peers];
        dkv__v1__peer_status__init(to);
        to->id = map->members[i].id;
        to->address = map->members[i].address;
        to->reach = (Dkv__V1__Reach)dkv_node_reach(host->node, i);
        to->declared_lost = i != trust->self && trust->lost_ms[i];
        to->left_behind = dkv_trust_is_left(trust, i);
        r->peer_list[r->reply.n_peers++] = to;
    }
    return DKV_OK;
}

static void fill_refusals(const dkv_host *host, status_reply *r) {
    r->reply.refusals = r->refusal_list;
    for (int cause = 0; cause < DKV_CAUSES; cause++) {
        const dkv_refusals *from = &host->trouble.refusals[cause];
        if (!from->n) continue;
        Dkv__V1__Refusals *to = &r->refusals[cause];
        dkv__v1__refusals__init(to);
        to->cause = (char *)dkv_cause_names[cause];
        to->requests = from->n;
        to->age_ms = (uint64_t)(host->now_ns - from->latest_ns) / 1000000;
        to->message = (char *)from->text;
        r->refusal_list[r->reply.n_refusals++] = to;
    }
}

static void fill_settings(const dkv_settings *from, status_reply *r) {
    r->reply.settings = r->setting_list;
    r->reply.n_settings = from->n;
    for (size_t i = 0; i < from->n; i++) {
        const dkv_setting *one = &from->all[i];
        Dkv__V1__Setting *to = r->setting_list[i] = &r->settings[i];
        dkv__v1__setting__init(to);
        to->name = (char *)one->name;
        to->value = (char *)one->value;
    }
}

static void fill_caches(const dkv_host *host, status_reply *r) {
    r->reply.caches = r->cache_list;
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        dkv_cache_status from = dkv_node_cache(host->node, database);
        if (!from.budget_bytes) continue;
        Dkv__V1__Cache *to = r->cache_list[r->reply.n_caches++] = &r->caches[database];
        dkv__v1__cache__init(to);
        to->database = database;
        to->size = from.budget_bytes;
        to->used = from.used_bytes;
        to->evicted = from.evicted;
        to->refused = from.refused;
        to->is_volatile = from.is_volatile;
        to->persistent = from.persistent_bytes;
    }
}

/* ---- newcomers.h ---- */

/* The entry with this id, or else the oldest. */
static dkv_newcomer *entry_for(dkv_host *host, const char *id) {
    dkv_newcomer *oldest = host->newcomers;
    for (size_t i = 0; i < DKV_NEWCOMERS_MAX; i++) {
        dkv_newcomer *one = &host->newcomers[i];
        if (strcmp(one->id, id) == 0) return one;
        if (one->heard_ns < oldest->heard_ns) oldest = one;
    }
    return oldest;
}

/* Returns false if the request has no valid report. */
static bool note_newcomer(dkv_host *host, const dkv_caller *caller, dkv_slice bytes) {
    if (!caller->is_node && !dkv_host_is_operator(host, caller)) return false;
    Dkv__V1__StatusRequest *request = dkv__v1__status_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) return false;
    const Dkv__V1__Newcomer *from = request->newcomer;
    bool is_valid = from && dkv_member_check(&(dkv_member){.id = from->id}, NULL, 0) == DKV_OK;
    if (is_valid) {
        dkv_newcomer *to = entry_for(host, from->id);
        *to = (dkv_newcomer){.heard_ns = host->now_ns,
                             .disk_used_bytes = from->disk_used_bytes,
                             .disk_free_bytes = from->disk_free_bytes,
                             .segment_bytes = from->segment_bytes,
                             .index_bytes = from->index_bytes,
                             .shares_index = from->shares_index};
        snprintf(to->id, sizeof to->id, "%s", from->id);
    }
    dkv__v1__status_request__free_unpacked(request, NULL);
    return is_valid;
}

/* Otherwise a node that joins and soon leaves would seem to be waiting again. Planning a removal
 * asks every member for its status, so this normally runs in between. Else the report expires. */
static void forget_joined(dkv_host *host) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    for (size_t i = 0; i < DKV_NEWCOMERS_MAX; i++) {
        dkv_newcomer *one = &host->newcomers[i];
        if (one->id[0] && dkv_cluster_map_find(map, one->id) >= 0) *one = (dkv_newcomer){0};
    }
}

static void fill_newcomers(const dkv_host *host, status_reply *r) {
    r->reply.newcomers = r->newcomer_list;
    for (size_t i = 0; i < DKV_NEWCOMERS_MAX; i++) {
        const dkv_newcomer *from = &host->newcomers[i];
        uint64_t age_ms = (uint64_t)(host->now_ns - from->heard_ns) / 1000000;
        if (!from->id[0] || age_ms > NEWCOMER_AGE_MAX_MS) continue;
        Dkv__V1__Newcomer *to = r->newcomer_list[r->reply.n_newcomers++] = &r->newcomers[i];
        dkv__v1__newcomer__init(to);
        to->id = (char *)from->id;
        to->age_ms = age_ms;
        to->disk_used_bytes = from->disk_used_bytes;
        to->disk_free_bytes = from->disk_free_bytes;
        to->segment_bytes = from->segment_bytes;
        to->index_bytes = from->index_bytes;
        to->shares_index = from->shares_index;
    }
}

/* ---- metrics ---- */

/* Adds the durations for one operation and level to the histogram `to`. */
static void add_durations(status_reply *r, Dkv__V1__Metric *to, dkv_op op, dkv_level level,
                          const dkv_level_activity *from) {
    size_t at = to->n_durations++;
    Dkv__V1__Durations *durations = r->duration_list[at] = &r->durations[at];
    dkv__v1__durations__init(durations);
    durations->operation = (char *)dkv_ops[op].name;
    durations->level = (Dkv__V1__Level)level;
    durations->sum_us = from->succeeded_us;
    durations->buckets = r->bucket_lists[at];
    for (unsigned i = 0; i < DKV_DURATION_BUCKETS; i++) {
        if (!from->buckets[i]) continue;
        Dkv__V1__DurationBucket *bucket = &r->buckets[at][i];
        dkv__v1__duration_bucket__init(bucket);
        bucket->requests = from->buckets[i];
        if (i < DKV_DURATION_BUCKETS - 1) bucket->up_to_us = (uint64_t)DKV_DURATION_FIRST_US << i;
        durations->buckets[durations->n_buckets++] = bucket;
    }
}

static void fill_histogram(const dkv_host *host, status_reply *r, Dkv__V1__Metric *to) {
    to->durations = r->duration_list;
    for (dkv_op op = DKV_OP_GET; op <= DKV_OP_LAST; op++) {
        for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
            const dkv_level_activity *from = &host->activity.levels[op][level];
            if (from->succeeded) add_durations(r, to, op, level, from);
        }
    }
}

static int fill_metrics(const dkv_host *host, const dkv_metric_facts *facts, status_reply *r) {
    size_t n = 0;
    while (dkv_metrics[n].name) n++;
    r->metrics = calloc(n, sizeof *r->metrics);
    r->metric_list = calloc(n, sizeof *r->metric_list);
    if (!r->metrics || !r->metric_list) return DKV_ERR_NO_MEMORY;
    r->reply.metrics = r->metric_list;
    r->reply.n_metrics = n;
    for (size_t i = 0; i < n; i++) {
        const dkv_metric *from = &dkv_metrics[i];
        Dkv__V1__Metric *to = r->metric_list[i] = &r->metrics[i];
        dkv__v1__metric__init(to);
        to->name = (char *)from->name;
        to->type = (Dkv__V1__Metric__Type)from->type;
        to->unit = (char *)from->unit;
        to->meaning = (char *)from->meaning;
        to->value = dkv_metric_value(from, facts);
        if (from->type == DKV_METRIC_HISTOGRAM) fill_histogram(host, r, to);
    }
    return DKV_OK;
}

/* ---- the call ---- */

static int put_status(const dkv_host *host, dkv_buf *out) {
    status_reply r = {0};
    dkv_metric_facts facts;
    dkv_metrics_look(host, &facts);
    dkv__v1__status_reply__init(&r.reply);
    fill_identity(host, &facts.node, &r.reply);
    fill_refusals(host, &r);
    fill_caches(host, &r);
    fill_newcomers(host, &r);
    fill_settings(&host->settings, &r);
    int err = fill_peers(host, &r);
    if (!err) err = fill_metrics(host, &facts, &r);
    if (!err) err = dkv_buf_reserve(out, dkv__v1__status_reply__get_packed_size(&r.reply));
    if (!err) out->len += dkv__v1__status_reply__pack(&r.reply, out->data + out->len);
    free(r.metric_list);
    free(r.metrics);
    free(r.peer_list);
    free(r.peers);
    return err;
}

void dkv_call_status(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (!dkv_call_begin_report(host, call, bytes, DKV_ACTION_STATUS)) return;
    bool is_report = note_newcomer(host, dkv_rpc_call_caller(call), bytes);
    forget_joined(host);
    int err = is_report ? DKV_OK : put_status(host, &host->scratch);
    dkv_call_reply_scratch(host, call, err);
}
