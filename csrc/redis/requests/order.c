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
 * The full order of Redis would let each write wait for a sync. */
#include "base/hash.h"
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
