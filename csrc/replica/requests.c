/* What requests have in common: their tables and timers, the replicas that they ask, and replies.
 */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "replica/internal.h"
#include "store/log.h"

/* ---- tables ---- */

void dkv_replica_forget(dkv_replica *replica, request *r) {
    dkv_replica_task_remove(replica, &r->task);
    *r->link = r->next;
    if (r->next) r->next->link = r->link;
    if (r->is_write && r->phase == WRITE_LINGERING) {
        replica->lingering--;
    } else {
        replica->counts.requests--;
    }
    replica->forwarded_bytes -= r->forwarded_bytes;
}

int dkv_replica_keep(dkv_replica *replica, dkv_buf *buf, dkv_slice value) {
    replica->kept_bytes -= buf->len;
    buf->len = 0;
    if (replica->kept_bytes + value.len > KEPT_BYTES_MAX) return DKV_ERR_BUSY;
    int err = dkv_buf_append(buf, value);
    replica->kept_bytes += buf->len;
    return err;
}

void dkv_replica_drop(dkv_replica *replica, dkv_buf *buf) {
    replica->kept_bytes -= buf->len;
    dkv_buf_free(buf);
}

void dkv_replica_set_timer(dkv_replica *replica, request *r, int64_t at_ns) {
    dkv_replica_task_wake(replica, &r->task, at_ns < r->deadline_ns ? at_ns : r->deadline_ns);
}

/* ---- the replicas of a request ---- */

static quota quota_of(const request *r, const dkv_replicas *replicas, uint16_t places) {
    unsigned n = 0, lost = 0;
    for (unsigned i = 0; i < replicas->n; i++) {
        if (!(places >> i & 1)) continue;
        n++;
        lost += r->placement->map->members[replicas->list[i]].lost;
    }
    unsigned needs = dkv_level_needs(r->level, r->op, n);
    if (needs > n - lost) needs = n - lost;
    return (quota){places, (uint8_t)n, (uint8_t)needs};
}

void dkv_replica_place_request(const dkv_replica *replica, request *r) {
    r->placement = dkv_placement_hold(replica->options.placement);
    dkv_replicas replicas;
    dkv_placement_find(r->placement, r->hash.token, &replicas);
    r->quotas[0] = quota_of(r, &replicas, replicas.reads);
    r->quotas[1] = quota_of(r, &replicas, replicas.others);
    if (!dkv_op_writes(r->op) && !r->quotas[0].needs) r->quotas[0].needs = 1; /* all are lost */
    if (DKV_PLANTED(WRITE_FORMER) && r->placement->map->move == DKV_MOVE_FILLS) {
        r->quotas[1] = r->quotas[0];
    }
    if (!dkv_op_writes(r->op) && r->level <= DKV_LEVEL_ONE) {
        r->quotas[1] = r->quotas[0]; /* nothing is written back, so the others do not matter */
        replicas.n = r->quotas[0].n;
    }
    r->n = replicas.n;
    memcpy(r->list, replicas.list, r->n * sizeof r->list[0]);
    r->own_place = (int8_t)dkv_replica_place(r, r->placement->self);
}

int dkv_replica_place(const request *r, uint16_t peer) {
    for (int i = 0; i < r->n; i++) {
        if (r->list[i] == peer) return i;
    }
    return -1;
}

unsigned dkv_replica_count(const request *r, unsigned set) {
    unsigned count = 0;
    for (unsigned i = 0; i < r->n; i++) count += (set >> r->progress[i]) & 1;
    return count;
}

unsigned dkv_replica_count_in(const request *r, const quota *q, unsigned set) {
    unsigned count = 0;
    for (unsigned i = 0; i < r->n; i++) count += (set >> r->progress[i]) & q->places >> i & 1;
    return count;
}

const quota *dkv_replica_short(const request *r, unsigned set) {
    const quota *q = r->quotas;
    if (dkv_replica_count_in(r, q, set) < q->needs) return q;
    bool is_moving = q[1].places != q->places;
    return is_moving && dkv_replica_count_in(r, q + 1, set) < q[1].needs ? q + 1 : NULL;
}

dkv_node_names dkv_replica_names(const request *r, unsigned set) {
    dkv_node_names names = {0};
    for (unsigned i = 0; i < r->n; i++) {
        if ((set >> r->progress[i]) & 1) {
            names.ids[names.n++] = dkv_slice_of(r->placement->map->members[r->list[i]].id);
        }
    }
    return names;
}

void dkv_replica_list(char *text, size_t size, dkv_node_names names) {
    dkv_phrases list;
    dkv_phrases_init(&list, text, size, ", ");
    if (names.n == 0) dkv_phrases_add(&list, "none");
    for (unsigned i = 0; i < names.n; i++) {
        char name[DKV_NAME_MAX + 1];
        snprintf(name, sizeof name, "%.*s", (int)names.ids[i].len, (const char *)names.ids[i].data);
        dkv_phrases_add(&list, name);
    }
}

/* ---- records ---- */

void dkv_replica_log_conflict(const dkv_moment *at, dkv_version version) {
    char line[DKV_DETAIL_MAX];
    snprintf(line, sizeof line,
             "two different records have the version %" PRIu64 ".%016" PRIx64
             ": a replica's data is corrupt, or a node has issued the version twice; dkv prefers "
             "neither record, so compare the replicas",
             version.hlc, version.origin);
    dkv_notice_log(at, DKV_LOG_ERROR, "records_contradict", line);
}

dkv_fetched dkv_replica_fetched_entry(const dkv_replica *replica, dkv_key_hash hash,
                                      const dkv_store_entry *entry) {
    return (dkv_fetched){
        .durable = entry->durable && dkv_replica_votes_for(replica, hash.token, entry->version),
        .version_only = entry->kind == DKV_KIND_VALUE,
        .len_bytes = entry->len_bytes,
        .record = {.version = entry->version, .kind = entry->kind},
    };
}

dkv_fetched dkv_replica_fetched_record(const dkv_replica *replica, dkv_key_hash hash,
                                       const dkv_record *record) {
    dkv_store_entry entry = {0};
    bool newest = dkv_store_peek(replica->options.store, hash, &entry) == DKV_OK &&
                  dkv_version_cmp(entry.version, record->version) == 0;
    return (dkv_fetched){
        .durable =
            newest && entry.durable && dkv_replica_votes_for(replica, hash.token, record->version),
        .len_bytes = dkv_log_length(record),
        .record = *record,
    };
}

int dkv_replica_apply(dkv_replica *replica, const dkv_moment *at, const dkv_record *record,
                      uint64_t cookie, dkv_store_applied *out) {
    /* The first call follows the start. Until then, clocks within the allowed drift have issued no
     * later version than this. */
    if (!replica->forgotten) {
        replica->forgotten = dkv_hlc_of_ms(at->wall_ms + 2 * DKV_DRIFT_MAX_MS);
    }
    int err = dkv_store_apply(replica->options.store, record, cookie, out);
    bool was_before = record->version.hlc <= replica->forgotten;
    if (!err && out->held == DKV_NOT_HELD && was_before) out->held = DKV_NOT_HELD_SINCE_START;
    if (!err && replica->promises) dkv_promises_check(replica->promises, record->version, out);
    if (!err) dkv_replica_note_end(replica, at, record);
    if (!err) dkv_replica_note_stored(replica, out->hash);
    return err;
}

/* The wall clock for a new version. While the time is a guess, versions go on from the newest
 * record of the store, so none comes from a fast clock. This loses nothing, because only keys
 * without other replicas are written then. */
static uint64_t time_to_issue(dkv_replica *replica, const dkv_moment *at, dkv_hlc after) {
    dkv_time now;
    if (dkv_peers_has_verdict(replica->options.peers, at)) return at->wall_ms;
    dkv_peers_time(replica->options.peers, at, &now);
    if (!now.is_guess || DKV_PLANTED(WRITE_BY_OWN_CLOCK)) return at->wall_ms;
    dkv_hlc newest = dkv_store_newest(replica->options.store);
    uint64_t known_ms = dkv_hlc_ms(newest > after ? newest : after);
    return known_ms < at->wall_ms ? known_ms : at->wall_ms;
}

dkv_hlc dkv_replica_issue(dkv_replica *replica, const dkv_moment *at, dkv_hlc after) {
    if (after < replica->options.trust->closed) after = replica->options.trust->closed;
    /* This node may have promised earlier versions before it was started with a slow clock. */
    if (replica->promises && after < replica->promises->before[0]) {
        after = replica->promises->before[0];
    }
    return dkv_clock_issue(&replica->clock, time_to_issue(replica, at, after), after);
}

dkv_version dkv_replica_lend(dkv_replica *replica, const dkv_moment *at) {
    dkv_time time;
    bool is_known = dkv_peers_time(replica->options.peers, at, &time) && !time.is_guess &&
                    time.earliest_ms == time.latest_ms;
    int64_t off_ms = (int64_t)(at->wall_ms - time.earliest_ms);
    if (!is_known || llabs(off_ms) > DKV_DRIFT_MAX_MS) return (dkv_version){0};
    dkv_hlc now = dkv_hlc_bounded(dkv_clock_issue(&replica->clock, at->wall_ms, 0), at->wall_ms);
    return dkv_lender_lend(&replica->lender, now, dkv_store_position(replica->options.store).run);
}

/* ---- the speed of repairs ---- */

uint64_t dkv_replica_repair_speed(const dkv_replica *replica, int64_t now_ns) {
    uint64_t fixed = replica->options.repair_bytes_per_s;
    return fixed ? fixed : dkv_speed_permitted(&replica->speed, now_ns);
}

uint64_t dkv_replica_stated_speed(const dkv_replica *replica, const dkv_moment *at) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_SPEED)
               ? dkv_speed_own(&replica->speed, at->now_ns)
               : 0;
}

/* During a change, a node that transfers nothing may still wait for nodes that do. */
static void note_wait(dkv_replica *replica, const dkv_moment *at, int64_t begun_ns, dkv_op op) {
    if (replica->options.placement->map->move != DKV_MOVE_NONE) {
        dkv_speed_note_move(&replica->speed, at->now_ns);
    }
    dkv_speed_note_answer(&replica->speed, at->now_ns, begun_ns, dkv_op_writes(op));
}

/* ---- replies ---- */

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

void dkv_replica_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op,
                       const dkv_reply *reply) {
    if (to.link == NOBODY) return;
    if (to.begun_ns && !to.callee) note_wait(replica, at, to.begun_ns, op);
    if (to.callee) {
        to.callee->reply(replica, at, to.callee, reply);
    } else if (to.link) {
        dkv_message message = {.kind = DKV_MSG_FORWARD_REPLY, .id = to.id, .forward_reply = *reply};
        at->effects->send(at->effects->user, to.link, &message);
    } else {
        count_reply(replica, op, reply->err);
        at->effects->reply(at->effects->user, to.id, reply);
    }
}

void dkv_replica_refuse(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op, int err,
                        const char *detail) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(detail)};
    if (dkv_op_writes(op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    dkv_replica_reply(replica, at, to, op, &reply);
}

int dkv_replica_write_err(const dkv_replica *replica) {
    if (replica->counts.serves >= DKV_SERVES_MAX) return DKV_ERR_BUSY;
    const dkv_store *store = replica->options.store;
    int err = dkv_store_admits(store, DKV_KIND_VALUE, 0);
    return !err && dkv_store_index_is_full(store) ? DKV_ERR_NO_MEMORY : err;
}
