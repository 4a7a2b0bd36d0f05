/* Keeps transactions in their queues, and answers them. See transaction.h. */
#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/retry.h"
#include "model/footprint.h"
#include "replica/touches.h"
#include "transaction/gate_state.h"
#include "transaction/internal.h"
#include "value/request.h"

#define MANY_KEYS 100u

/* ---- queues ---- */

static bool comes_before(const dkv_transaction *a, const dkv_transaction *b) {
    if (a->kept.asked.conflicts != b->kept.asked.conflicts)
        return a->kept.asked.conflicts > b->kept.asked.conflicts;
    return a->age < b->age;
}

void dkv_transaction_move(dkv_transaction *t, dkv_queue *queue) {
    if (t->queue) {
        *(t->previous ? &t->previous->next : &t->queue->first) = t->next;
        *(t->next ? &t->next->previous : &t->queue->last) = t->previous;
    }
    t->queue = queue;
    if (!queue) return;
    dkv_transaction *before = queue->first && comes_before(t, queue->first) ? NULL : queue->last;
    while (before && comes_before(t, before)) before = before->previous;
    t->previous = before;
    t->next = before ? before->next : queue->first;
    *(before ? &before->next : &queue->first) = t;
    *(t->next ? &t->next->previous : &queue->last) = t;
}

void dkv_transaction_return(dkv_replica *replica, dkv_transaction *t, dkv_line *line) {
    assert(!t->attempt->is_committed && "rule 5");
    dkv_replica_drop(replica, &t->answers);
    t->attempt = NULL;
    t->n_keys = t->n_named;
    t->names_len = t->named_len;
    dkv_transaction_move(t, &line->waiting);
}

/* ---- keys ---- */

dkv_used_key *dkv_transaction_key(const dkv_transaction *t, dkv_key_hash hash) {
    for (size_t i = 0; i < t->n_keys; i++) {
        if (!dkv_key_hash_cmp(t->keys[i].hash, hash)) return &t->keys[i];
    }
    return NULL;
}

const char *dkv_transaction_why_no_key(const dkv_replica *replica, const dkv_transaction *t,
                                       dkv_slice key) {
    if (t->kept.asked.peer.weight == DKV_WEIGHT_HEAVY) return NULL;
    size_t most = dkv_transaction_keys_max(replica->options.features->level);
    if (t->n_keys >= most + (t->kept.asked.transaction_id.len > 0)) {
        return most == DKV_TRANSACTION_KEYS_MAX
                   ? "a transaction can have at most 10,000 keys; nothing was changed"
                   : "a transaction can have at most 100 keys until `dkv upgrade finish`; nothing "
                     "was changed";
    }
    if (t->names_len + key.len <= DKV_TRANSACTION_NAMES_MAX) return NULL;
    return "the keys of a transaction can have at most 1 MiB together; nothing was changed";
}

bool dkv_transaction_outgrows(const dkv_replica *replica, const dkv_transaction *t, dkv_slice key) {
    const dkv_request *asked = &t->kept.asked;
    return asked->peer.weight == DKV_WEIGHT_LIGHT &&
           (t->n_keys >= dkv_limits_by_weight[dkv_replica_weight(replica, asked)].keys ||
            t->names_len + key.len > DKV_TRANSACTION_NAMES_MAX);
}

int dkv_transaction_add_key(dkv_transaction *t, dkv_used_key key) {
    dkv_used_key *keys = dkv_grow(t->keys, t->n_keys, &t->keys_cap, sizeof *keys);
    if (!keys) return DKV_ERR_NO_MEMORY;
    t->keys = keys;
    keys[t->n_keys++] = key;
    t->names_len += key.key.len;
    if (t->n_keys > DKV_SHARED_KEYS_MAX) t->is_large = t->is_alone = t->is_apart = true;
    return DKV_OK;
}

dkv_slice dkv_receipt_key(const dkv_request *asked, uint8_t *room) {
    dkv_slice user = dkv_grant_user(asked->peer.grant), id = asked->transaction_id;
    if (user.len > UINT8_MAX) user.len = UINT8_MAX; /* no name is so long */
    memcpy(room, (uint8_t[]){'r', asked->database, (uint8_t)user.len}, 3);
    if (user.len) memcpy(room + 3, user.data, user.len);
    memcpy(room + 3 + user.len, id.data, id.len);
    return (dkv_slice){room, 3 + user.len + id.len};
}

/* ---- answers ---- */

void dkv_transaction_del(dkv_replica *replica, task *self) {
    dkv_transaction *t = (dkv_transaction *)self;
    dkv_replica_task_remove(replica, self);
    dkv_notices_forget(replica, t);
    dkv_census_end(replica, t);
    dkv_ticket_release(replica, t->kept.lane);
    *t->link = t->next_of_all;
    if (t->next_of_all) t->next_of_all->link = t->link;
    dkv_replica_drop(replica, &t->answers);
    replica->kept_bytes -= t->len_bytes;
    replica->counts.requests--;
    free(t->keys);
    free(t);
}

/* Why a run has stopped at a limit; NULL: none has. */
static const char *reached_limit(const dkv_transaction *t) {
    return t->is_too_large ? t->why : dkv_stop_why(&t->stop);
}

void dkv_transaction_touch(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t) {
    if (!dkv_touches_apply_to(replica, &t->kept.asked)) return;
    for (size_t i = 0; i < t->n_keys; i++)
        dkv_touches_add(replica, at, t->keys[i].database, t->keys[i].hash.token);
}

void dkv_transaction_end(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                         const dkv_reply *reply) {
    dkv_reply blamed;
    if (dkv_edit_blame_limit(reply, reached_limit(t), t->reason, &blamed)) {
        blamed.is_too_large = t->is_too_large;
        reply = &blamed;
    }
    if (t->attempt && !DKV_PLANTED(KEEP_WITHOUT_MEMBER)) t->attempt->has_results = false;
    dkv_transaction_touch(replica, at, t);
    dkv_gate_leave(replica, at, t);
    dkv_retry_or_reply(replica, at, &t->kept, (dkv_ended_try){reply, t->is_in_doubt, t->noticed});
    dkv_transaction_move(t, NULL);
    dkv_transaction_del(replica, &t->task);
}

static dkv_member_bits changed_members(const dkv_replica *replica, const dkv_transaction *t) {
    const dkv_placement *placement = replica->options.placement;
    if (t->is_repeated ||
        !dkv_footprint_is_wanted(&t->kept.asked, replica->options.features->level))
        return DKV_ALL_MEMBERS;
    if (!t->has_changed) return 0;
    if (t->n_keys > DKV_SHARED_KEYS_MAX) return DKV_ALL_MEMBERS; /* the loop cannot pause */
    dkv_member_bits bits = 0;
    for (size_t i = 0; i < t->n_keys; i++) {
        if (t->keys[i].slot && !t->keys[i].slot->is_locked) continue;
        dkv_replicas replicas;
        dkv_placement_find(placement, t->keys[i].hash.token, &replicas);
        bits |= dkv_bits_of_members(placement->map, replicas.list, replicas.n);
    }
    return bits;
}

dkv_reply dkv_transaction_result(const dkv_replica *replica, const dkv_transaction *t) {
    dkv_reply reply = {.err = t->err,
                       .outcome = t->err ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_APPLIED,
                       .answers = dkv_buf_slice(&t->answers),
                       .has_answers = !t->err,
                       .reason = t->reason,
                       .is_repeated = t->is_repeated,
                       .is_too_large = t->is_too_large,
                       .hands_over = t->has_changed && t->hands_over,
                       .detail = dkv_slice_of(t->err && t->why ? t->why : "")};
    if (t->err && !t->why) {
        reply.detail = reply.answers;
        reply.answers = (dkv_slice){0};
    }
    if (t->err) return reply;
    dkv_footprint footprint = {.members = changed_members(replica, t)};
    if (t->has_changed) {
        reply.missing = dkv_kept_names_get(&t->attempt->missing);
        if (t->attempt->budget) footprint.heavy = t->attempt->id;
        bool has_all_locks = !reply.missing.n || DKV_PLANTED(COUNT_MISSED_LOCK);
        footprint.is_replicated =
            t->attempt->is_replicated && has_all_locks && footprint.members != DKV_ALL_MEMBERS;
    }
    dkv_footprint_set(&reply, footprint);
    return reply;
}

void dkv_transaction_answer(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    assert(t->attempt->phase >= DKV_ATTEMPT_CHECKS && "rule 4");
    assert((t->attempt->is_committed || !t->has_changed) && "rule 5");
    dkv_reply reply = dkv_transaction_result(replica, t);
    if (DKV_PLANTED(PUBLISH_AT_COORDINATOR) && !t->err) {
        dkv_slice answers = reply.answers;
        replica->hooks.publish(replica, at, dkv_publications_take(&answers), 0, NULL);
    }
    dkv_transaction_end(replica, at, t, &reply);
}

/* On a busy cluster, hundreds of keys can take longer than a light request has. A heavy one is just
 * as atomic, and has minutes. */
static bool needs_more_time(const dkv_transaction *t, int err) {
    return t->kept.asked.peer.weight == DKV_WEIGHT_LIGHT && t->n_named > MANY_KEYS &&
           (err == DKV_ERR_DEADLINE || err == DKV_ERR_BUSY) && !reached_limit(t) &&
           !DKV_PLANTED(LATE_STAYS_LIGHT);
}

void dkv_transaction_refuse(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, int err,
                            const char *why) {
    assert((!t->attempt || t->attempt->phase < DKV_ATTEMPT_COMMITS) && "rule 9");
    dkv_reply reply = {.err = err,
                       .outcome = DKV_OUTCOME_NOT_APPLIED,
                       .is_too_large = err == DKV_ERR_INVALID || DKV_PLANTED(LATE_IS_LARGE),
                       .detail = dkv_slice_of(why)};
    if (needs_more_time(t, err)) reply = dkv_too_large_reply(DKV_OP_TRANSACTION);
    dkv_transaction_end(replica, at, t, &reply);
}

void dkv_transaction_refuse_late(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                                 const char *why) {
    const dkv_store *store = replica->options.store;
    dkv_use use = dkv_replica_granted_use(replica, t->use);
    bool awaits_room = use >= DKV_USE_TAKE && dkv_commands_needs(t->kept.asked.commands).writes &&
                       !reached_limit(t);
    int err = DKV_ERR_DEADLINE;
    if (awaits_room && dkv_store_admits_use(store, use, 0) == DKV_ERR_NO_SPACE) {
        err = DKV_ERR_NO_SPACE;
        why = "the transaction has changed nothing: the disk is full; " DKV_CURE_DISK;
    } else if (awaits_room && !dkv_store_index_admits_use(store, use)) {
        err = DKV_ERR_NO_MEMORY;
        why = DKV_TRANSACTION_INDEX_FULL;
    }
    dkv_transaction_refuse(replica, at, t, err, why);
}

void dkv_transaction_refuse_large(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    dkv_reply reply = dkv_too_large_reply(DKV_OP_TRANSACTION);
    dkv_transaction_end(replica, at, t, &reply);
}
