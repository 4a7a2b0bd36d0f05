/* A MULTI that runs as a batch may send several requests for a key. If one of them fails in a way
 * that Redis lacks, the later ones must not run: after an LRANGE that has failed, `DEL a b` would
 * lose the items.
 *
 * 1. A key has *failed* if a request for it has, or if one of its commands has met a limit.
 * 2. A command with such a key does not run, so its other keys have failed too.
 * 3. A script that does not keep to one key, and a command such as FLUSHDB, counts as a command for
 *    all keys. But listings run in any case. */
#include "base/hash.h"
#include "model/transaction.h"
#include "redis/answers/internal.h"

#define FAILED_MAX DKV_TRANSACTION_KEYS_MAX /* keys; then all count as failed */

typedef dkv_redis_session session;

static bool runs_batch(const session *s) {
    return s->exec && s->exec->way == DKV_REDIS_IN_PARTS && s->exec->has_head;
}

/* Returns whether all keys have failed. */
static bool note_sum(session *s, uint8_t database, uint64_t key_sum) {
    dkv_redis_exec *exec = s->exec;
    exec->have_all_failed |= exec->failed.len == FAILED_MAX;
    if (!exec->have_all_failed)
        dkv_redis_check(s, dkv_map_set(&exec->failed, key_sum + database, exec));
    return exec->have_all_failed;
}

static int note_key(void *user, const dkv_named_key *key) {
    return note_sum(user, key->database, dkv_checksum(key->key, 0));
}

static bool has_failed(const session *s, uint8_t database, dkv_slice key) {
    const dkv_redis_exec *exec = s->exec;
    return exec->have_all_failed ||
           (exec->failed.len && dkv_map_get(&exec->failed, dkv_checksum(key, 0) + database));
}

static int find_failed(void *user, const dkv_named_key *key) {
    return has_failed(user, key->database, key->key);
}

static bool names_its_keys(const dkv_redis_command *command) {
    if (!command->row || dkv_command_has_patterns(command->row, command->args)) return false;
    return !command->row->is_script || (command->has_one_key && command->habit == DKV_REDIS_STAYS);
}

/* SELECT waits for all earlier commands, so the request was for the selected database. */
void dkv_redis_failures_note_reply(session *s, uint64_t id, const dkv_reply *reply) {
    const dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
    const dkv_redis_batch *batch = slot->batch;
    if (!runs_batch(s) || id < s->exec->first_slot || slot->kind == DKV_REDIS_RECEIVERS) return;
    if (s->is_broken || reply->err == DKV_ERR_NOT_FOUND || reply->err == DKV_ERR_WRONGTYPE) return;
    if (!reply->err && !(batch && (batch->error || dkv_has_passed_limit(reply->answers)))) return;
    if (batch && slot->holds && batch->rights & DKV_REDIS_RUNS_SCRIPTS) {
        s->exec->have_all_failed = true;
    } else if (!batch || !slot->holds || batch->key.len) { /* that holds if it is heavy */
        note_sum(s, s->database, slot->key_sum);
    } else {
        s->exec->has_latest_failed = true;
    }
}

void dkv_redis_failures_note_latest(session *s) {
    if (runs_batch(s)) s->exec->has_latest_failed = true;
}

void dkv_redis_failures_note(session *s, const dkv_redis_command *command) {
    if (!runs_batch(s)) return;
    if (names_its_keys(command)) {
        dkv_command_keys(command->row, s->database, command->args, note_key, s);
    } else {
        s->exec->have_all_failed = true;
    }
}

bool dkv_redis_failures_stop_key(const session *s, dkv_slice key) {
    return runs_batch(s) && has_failed(s, s->database, key);
}

bool dkv_redis_failures_stop(session *s, const dkv_redis_command *command) {
    if (!runs_batch(s) || (!s->exec->failed.len && !s->exec->have_all_failed)) return false;
    if (!names_its_keys(command)) return command->row || dkv_redis_is(command, DKV_REDIS_IS_WRITE);
    return dkv_command_keys(command->row, s->database, command->args, find_failed, s);
}
