#include "replica/reply.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/publication.h"
#include "replica/state.h"
#include "value/request.h"

dkv_node_names dkv_kept_names_get(const dkv_kept_names *kept) {
    dkv_node_names names = {.n = kept->n};
    for (unsigned i = 0; i < kept->n; i++) names.ids[i] = dkv_slice_of(kept->ids[i]);
    return names;
}

void dkv_kept_names_add(dkv_kept_names *kept, const dkv_node_names *names) {
    for (unsigned i = 0; i < names->n && kept->n < DKV_REPLICAS_MAX; i++) {
        dkv_node_names known = dkv_kept_names_get(kept);
        dkv_slice id = names->ids[i];
        if (dkv_node_names_contain(&known, id)) continue;
        snprintf(kept->ids[kept->n++], sizeof kept->ids[0], "%.*s", (int)id.len,
                 (const char *)id.data);
    }
}

int dkv_kept_get_set(dkv_replica *replica, dkv_kept_get *kept, const dkv_reply *got) {
    int err = dkv_replica_keep(replica, &kept->value, got->value);
    if (err) return err;
    dkv_kept_names_set(&kept->holding, &got->holding);
    kept->reply = (dkv_reply){.version = got->version,
                              .value = dkv_buf_slice(&kept->value),
                              .type = got->type,
                              .expires_ms = got->expires_ms,
                              .ttl_ms = got->ttl_ms,
                              .holding = dkv_kept_names_get(&kept->holding)};
    return DKV_OK;
}

void dkv_kept_get_drop(dkv_replica *replica, dkv_kept_get *kept) {
    dkv_replica_drop(replica, &kept->value);
}

/* During a change, a node that transfers nothing may still wait for nodes that do. */
static void note_wait(dkv_replica *replica, const dkv_moment *at, int64_t begun_ns, dkv_op op) {
    if (replica->options.placement->map->move != DKV_MOVE_NONE) {
        dkv_speed_note_move(&replica->speed, at->now_ns);
    }
    dkv_speed_note_answer(&replica->speed, at->now_ns, begun_ns, dkv_op_writes(op));
}

static void count_reply(dkv_replica *replica, dkv_op op, int err) {
    replica->counts.gets += op == DKV_OP_GET || op == DKV_OP_QUERY;
    replica->counts.puts += op == DKV_OP_PUT || op == DKV_OP_INCREMENT || op == DKV_OP_COMMAND;
    replica->counts.deletes += op == DKV_OP_DELETE;
    if (op == DKV_OP_TRANSACTION) {
        replica->counts.transactions += !err;
        replica->counts.conflicts += err == DKV_ERR_CONDITION;
        if (err == DKV_ERR_CONDITION) return;
    }
    replica->counts.failed += err && err != DKV_ERR_NOT_FOUND && err != DKV_ERR_CANCELLED;
}

/* Leaves out the fields that the peer may not know. */
static void send_to_peer(const dkv_replica *replica, const dkv_moment *at, reply_to to,
                         const dkv_reply *reply) {
    unsigned level = replica->options.features->level;
    dkv_message message = {.kind = DKV_MSG_FORWARD_REPLY, .id = to.id, .forward_reply = *reply};
    if (!dkv_has(level, DKV_FEATURE_REASONS)) message.forward_reply.reason = DKV_REASON_NONE;
    if (!reply->err && !dkv_has(level, DKV_FEATURE_OWN_WRITES)) message.forward_reply.missing.n = 0;
    if (!dkv_has(level, DKV_FEATURE_USES)) message.forward_reply.hands_over = false;
    at->effects->send(at->effects->user, to.link, &message);
}

/* A client gets no publications, no notifications, and not the type of a root (coordinator/flat.h).
 */
static void answer_client(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                          const dkv_reply *reply) {
    dkv_slice answers = reply->answers;
    dkv_slice list = reply->has_answers ? dkv_publications_take(&answers) : (dkv_slice){0};
    bool publishes = list.data || replica->hooks.has_publications(replica, handle);
    if (!publishes && answers.len == reply->answers.len && !dkv_type_is_root(reply->type)) {
        at->effects->reply(at->effects->user, handle, reply);
        return;
    }
    dkv_reply plain = *reply;
    plain.answers = answers;
    plain.type = (uint8_t)dkv_type_plain(reply->type);
    if (DKV_PLANTED(PUBLISH_AT_COORDINATOR)) list.len = 0;
    if (publishes) {
        replica->hooks.publish(replica, at, list, handle, &plain);
    } else {
        at->effects->reply(at->effects->user, handle, &plain);
    }
}

/* Deletions make no room while purging waits for a node, so the advice names that node instead.
 * Returns false if `detail` has no such advice. */
static bool advise_start(const char *absent, dkv_slice detail, char text[DKV_DETAIL_MAX]) {
    char old[DKV_DETAIL_MAX];
    snprintf(old, sizeof old, "%.*s", (int)detail.len, (const char *)detail.data);
    const char *of_index = strstr(old, DKV_CURE_INDEX);
    const char *cure = of_index ? of_index : strstr(old, DKV_CURE_DISK);
    if (!cure) return false;
    return snprintf(text, DKV_DETAIL_MAX,
                    "%.*sdeleted and expired keys wait for %s, which is unreachable: start or "
                    "replace it, or %s%s",
                    (int)(cure - old), old, absent,
                    of_index ? "raise limits.index_memory" : "free space on the disk",
                    cure + strlen(of_index ? DKV_CURE_INDEX : DKV_CURE_DISK)) > 0;
}

void dkv_replica_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op,
                       const dkv_reply *reply) {
    dkv_reply for_long, unknown, advised;
    char text[DKV_DETAIL_MAX];
    if (to.link == NOBODY) return;
    if (reply->err && reply->detail.len && *replica->purge_awaits &&
        advise_start(replica->purge_awaits, reply->detail, text)) {
        advised = *reply;
        advised.detail = dkv_slice_of(text);
        reply = &advised;
    }
    if (to.was_stored && reply->outcome == DKV_OUTCOME_NOT_APPLIED) {
        const char *why =
            "the outcome of the write is unknown: replicas have got it, but it could not be "
            "completed; " DKV_ADVICE_UNKNOWN;
        unknown = (dkv_reply){reply->err, DKV_OUTCOME_UNKNOWN, .detail = dkv_slice_of(why)};
        reply = &unknown;
    }
    if (reply->err == DKV_ERR_WRONGTYPE && reply->type == DKV_TYPE_LONG_STRING) {
        for_long = dkv_long_reply(op);
        reply = &for_long;
    }
    if (reply->has_answers || reply->has_awaited) {
        dkv_peers_note_missing(replica->options.peers, at, &reply->missing);
    }
    if (to.begun_ns && !to.callee && !reply->parked_us) note_wait(replica, at, to.begun_ns, op);
    if (to.callee) {
        to.callee->reply(replica, at, to.callee, reply);
    } else if (to.link) {
        send_to_peer(replica, at, to, reply);
    } else {
        if (reply->reason != DKV_REASON_TOO_LARGE) count_reply(replica, op, reply->err);
        answer_client(replica, at, to.id, reply);
    }
}

void dkv_replica_refuse(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op, int err,
                        const char *detail) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(detail)};
    if (dkv_op_writes(op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    dkv_replica_reply(replica, at, to, op, &reply);
}
