/* Programs store a job, and then put its name into a list, a set or a sorted set. So a batch that
 * adds to one of these is *deferred* until the earlier writes of strings and hashes in its session
 * have ended. A script may do either. It waits for such commands, and additions wait for it, but
 * scripts do not wait for each other.
 *
 * Later commands for other keys begin meanwhile, and later ones for its key join it. So a pipeline
 * of pairs of HSET and LPUSH writes many hashes at once, and its pushes share a round.
 *
 * A batch that others have joined also waits for slots after its first one. These must be able to
 * end before their answers are next, so they must have short answers (dkv_redis_resend).
 *
 * The full order of Redis would let each write wait for a sync.
 *
 * Reads of one key run concurrently, so a later one may find an older state. Then it is sent again.
 * No later write of the key has begun, because one of the two reads has always been unanswered. */
#include "base/hash.h"
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"

uint8_t dkv_redis_fills_of(const dkv_command *row) {
    if (row->is_script && row->writes) return DKV_REDIS_BY_SCRIPT;
    return row->fills ? DKV_REDIS_BY_COMMAND : 0;
}

uint8_t dkv_redis_awaits_of(const dkv_command *row) {
    if (DKV_PLANTED(OVERTAKE_WRITE)) return 0;
    if (row->is_script && row->writes) return DKV_REDIS_BY_COMMAND;
    return row->adds ? DKV_REDIS_BY_COMMAND | DKV_REDIS_BY_SCRIPT : 0;
}

bool dkv_redis_is_early(const dkv_redis_session *s, const dkv_redis_batch *batch) {
    for (uint64_t i = s->first_slot; batch->awaits && i < batch->before; i++) {
        const dkv_redis_slot *slot = dkv_redis_slot_at(s, i);
        if (!slot->done && slot->fills & batch->awaits) return true;
    }
    return false;
}

dkv_redis_batch *dkv_redis_deferred_for(const dkv_redis_session *s,
                                        const dkv_redis_command *command) {
    if (!s->n_deferred || !command->row->is_short || command->row->fills) return NULL;
    uint64_t key_sum = dkv_checksum(command->key, 0);
    for (uint64_t i = s->next_slot; i-- > s->first_slot;) {
        const dkv_redis_slot *slot = dkv_redis_slot_at(s, i);
        dkv_redis_batch *batch = slot->batch;
        if (slot->done) continue;
        if (slot->key_sum != key_sum) {
            if (slot->fills && batch && (batch->has_value || batch->awaits)) return NULL;
            continue;
        }
        bool is_open = batch && batch->is_deferred && batch->may_grow && !batch->has_value &&
                       !batch->fills && batch->database == s->database;
        return is_open && dkv_slice_eq(dkv_buf_slice(&batch->key), command->key) ? batch : NULL;
    }
    return NULL;
}

void dkv_redis_send_again(dkv_redis_session *s, dkv_redis_slot *slot) {
    slot->batch->is_stopped = true;
    s->n_stopped++;
    slot->done = false;
}

/* ---- reads of one key ---- */

#define NEWEST ((dkv_redis_state){{UINT64_MAX, UINT64_MAX}, .is_absent = true})

bool dkv_redis_all_trust_one(dkv_slice commands) {
    while (commands.len) {
        const dkv_command *row = dkv_command_find(dkv_commands_skip(&commands));
        if (!row || !row->trusts_one) return false;
    }
    return true;
}

static bool is_older(dkv_redis_state a, dkv_redis_state b) {
    int order = dkv_version_cmp(a.version, b.version);
    return order ? order < 0 : a.is_absent < b.is_absent;
}

static bool is_outdated(dkv_redis_state found, dkv_redis_state floor) {
    if (DKV_PLANTED(KEEP_OUTDATED_READ)) return false;
    return is_older(found, floor) || (floor.may_be_forgotten && !found.is_absent);
}

static dkv_redis_state newer_of(dkv_redis_state a, dkv_redis_state b) {
    dkv_redis_state newer = is_older(a, b) ? b : a;
    newer.may_be_forgotten = a.may_be_forgotten || b.may_be_forgotten;
    return newer;
}

static dkv_redis_state state_of(const dkv_watch *seen) {
    bool has_record = seen->was_present || !dkv_version_is_none(seen->version);
    return (dkv_redis_state){seen->version, !seen->was_present,
                             !has_record && !DKV_PLANTED(READ_PAST_FORGOTTEN)};
}

static bool only_reads(const dkv_redis_slot *slot) {
    return slot->kind == DKV_REDIS_ANSWERS && !slot->writes;
}

static void outdate_later_reads(dkv_redis_session *s, uint64_t id, dkv_redis_state found) {
    uint64_t key_sum = dkv_redis_slot_at(s, id)->key_sum;
    while (++id < s->next_slot) {
        dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
        if (slot->key_sum != key_sum || !only_reads(slot)) continue;
        dkv_redis_batch *batch = slot->batch;
        if (id != batch->before) continue; /* another slot waits for the reply */
        batch->floor = newer_of(batch->floor, found);
        bool has_answers = batch->answers.len || batch->long_answers;
        if (!has_answers || !is_outdated(batch->found, found)) continue;
        dkv_redis_batch_rewind(s, batch);
        batch->floor = NEWEST; /* its rest may be in flight */
        if (slot->done) dkv_redis_send_again(s, slot);
    }
}

bool dkv_redis_reads_again(dkv_redis_session *s, uint64_t id, const dkv_reply *reply) {
    dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
    if (!only_reads(slot) || reply->err) return false;
    dkv_redis_batch *batch = slot->batch;
    dkv_redis_state found = state_of(&reply->watch);
    if (batch->is_transaction) found = (dkv_redis_state){0}; /* it may have found any state */
    if (is_outdated(found, batch->floor)) {
        dkv_redis_send_again(s, slot);
        return true;
    }
    if (!batch->commands_at) batch->found = found;
    if (batch->is_transaction && !dkv_redis_all_trust_one(dkv_redis_unrun_of(batch)))
        found = NEWEST;
    outdate_later_reads(s, id, found);
    return false;
}
