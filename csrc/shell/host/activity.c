/* Admin.Activity: what `dkv watch` shows of a node, apart from its status. */
#include <stdio.h>
#include <stdlib.h>

#include "admin.pb-c.h"
#include "base/err.h"
#include "base/hash.h"
#include "host/internal.h"

/* ---- recording ---- */

static unsigned bucket_of(uint64_t us) {
    unsigned i = 0;
    while (i < DKV_DURATION_BUCKETS - 1 && us > (uint64_t)DKV_DURATION_FIRST_US << i) i++;
    return i;
}

void dkv_activity_answered(dkv_host *host, const dkv_running *request, int err) {
    dkv_level level = request->level;
    dkv_op op = request->op;
    if (!dkv_op_is_known(op) || level > DKV_LEVEL_ALL) return; /* the node has refused it */
    dkv_level_activity *of = &host->activity.levels[op][dkv_op_level(op, level)];
    if (err && err != DKV_ERR_NOT_FOUND) {
        of->failed++;
        return;
    }
    uint64_t us = (uint64_t)(host->now_ns - request->began_ns) / 1000;
    of->succeeded++;
    of->succeeded_us += us;
    of->buckets[bucket_of(us)]++;
}

void dkv_activity_noticed(dkv_host *host, const dkv_notice *notice) {
    if (notice->level > DKV_LOG_INFO) return;
    dkv_activity *activity = &host->activity;
    dkv_past_notice *at = &activity->notices[activity->n_notices++ % DKV_PAST_NOTICES];
    at->time_ms = host->wall_ms;
    snprintf(at->text, sizeof at->text, "%s", notice->text);
}

/* ---- the call ---- */

/* The messages of a reply, with the arrays of pointers that protobuf-c needs. */
typedef struct activity_reply {
    Dkv__V1__ActivityReply reply;
    Dkv__V1__PeerActivity *peers, **peer_list;
    Dkv__V1__LevelActivity levels[DKV_ACTIVITY_LEVELS], *level_list[DKV_ACTIVITY_LEVELS];
    Dkv__V1__Notice notices[DKV_PAST_NOTICES], *notice_list[DKV_PAST_NOTICES];
} activity_reply;

static void fill_held(const dkv_host *host, ProtobufCBinaryData key, Dkv__V1__ActivityReply *to) {
    dkv_key_hash hash = dkv_hash_key(0, (dkv_slice){key.data, key.len});
    dkv_store_entry held;
    if (dkv_store_peek(dkv_node_store(host->node), hash, &held)) return;
    to->held_hlc = held.version.hlc;
    to->held_origin = held.version.origin;
    to->held_deleted = held.kind == DKV_KIND_TOMBSTONE;
}

static int fill_peers(const dkv_host *host, activity_reply *r) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    r->peers = calloc(map->n_numbers, sizeof *r->peers);
    r->peer_list = calloc(map->n_numbers, sizeof *r->peer_list);
    if (!r->peers || !r->peer_list) return DKV_ERR_NO_MEMORY;
    r->reply.peers = r->peer_list;
    DKV_EACH_MEMBER(i, map) {
        if (i == dkv_node_trust(host->node)->self) continue;
        dkv_peer_activity from = dkv_node_peer_activity(host->node, i);
        Dkv__V1__PeerActivity *to = &r->peers[r->reply.n_peers];
        dkv__v1__peer_activity__init(to);
        to->id = map->members[i].id;
        to->requests = from.requests;
        to->comparisons = from.comparisons;
        to->clock_known = from.clock_known;
        to->clock_ahead_ms = from.clock_ahead_ms;
        r->peer_list[r->reply.n_peers++] = to;
    }
    return DKV_OK;
}

static void fill_levels(const dkv_host *host, activity_reply *r) {
    r->reply.levels = r->level_list;
    for (dkv_op op = DKV_OP_GET; op <= DKV_OP_LAST; op++) {
        for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
            const dkv_level_activity *from = &host->activity.levels[op][level];
            if (!from->succeeded && !from->failed) continue;
            Dkv__V1__LevelActivity *to = &r->levels[r->reply.n_levels];
            dkv__v1__level_activity__init(to);
            to->writes = dkv_op_writes(op);
            to->level = (Dkv__V1__Level)level;
            to->succeeded = from->succeeded;
            to->failed = from->failed;
            to->succeeded_us = from->succeeded_us;
            r->level_list[r->reply.n_levels++] = to;
        }
    }
}

static void fill_notices(dkv_host *host, uint64_t last, activity_reply *r) {
    dkv_activity *activity = &host->activity;
    uint64_t n = activity->n_notices;
    uint64_t first = n > DKV_PAST_NOTICES ? n - DKV_PAST_NOTICES : 0;
    r->reply.notices = r->notice_list;
    for (uint64_t i = last > first ? last : first; i < n; i++) {
        dkv_past_notice *from = &activity->notices[i % DKV_PAST_NOTICES];
        Dkv__V1__Notice *to = &r->notices[r->reply.n_notices];
        dkv__v1__notice__init(to);
        to->number = i + 1;
        to->time_ms = from->time_ms;
        to->text = from->text;
        r->notice_list[r->reply.n_notices++] = to;
    }
}

static int put_activity(dkv_host *host, const dkv_caller *caller,
                        const Dkv__V1__ActivityRequest *request, dkv_buf *out) {
    activity_reply r = {0};
    dkv__v1__activity_reply__init(&r.reply);
    const dkv_trust *trust = dkv_node_trust(host->node);
    r.reply.node_id = trust->map->members[trust->self].id;
    if (request->key.len) fill_held(host, request->key, &r.reply);
    fill_levels(host, &r);
    /* The log names users and their addresses. */
    if (dkv_host_is_operator(host, caller)) fill_notices(host, request->last_notice, &r);
    int err = fill_peers(host, &r);
    if (!err) err = dkv_buf_reserve(out, dkv__v1__activity_reply__get_packed_size(&r.reply));
    if (!err) out->len += dkv__v1__activity_reply__pack(&r.reply, out->data + out->len);
    free(r.peer_list);
    free(r.peers);
    return err;
}

void dkv_call_activity(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms) {
    dkv_host *host = user;
    (void)timeout_ms;
    if (dkv_call_is_astray(host, call, bytes)) return;
    if (!dkv_call_may(host, call, DKV_ACTION_STATUS, (dkv_slice){0})) return;
    Dkv__V1__ActivityRequest *request =
        dkv__v1__activity_request__unpack(NULL, bytes.len, bytes.data);
    if (!request) {
        dkv_call_refuse(host, call, DKV_ERR_INVALID, "the request is malformed");
        return;
    }
    dkv_slice key = {request->key.data, request->key.len};
    if (!key.len || dkv_call_may(host, call, DKV_ACTION_READ, key)) {
        host->scratch.len = 0;
        int err = put_activity(host, dkv_rpc_call_caller(call), request, &host->scratch);
        dkv_call_reply_scratch(host, call, err);
    }
    dkv__v1__activity_request__free_unpacked(request, NULL);
}
