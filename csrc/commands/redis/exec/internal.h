/* Runs the commands of a MULTI after EXEC, and the transactions of a pipeline as a group. */
#ifndef DKV_REDIS_EXEC_INTERNAL_H
#define DKV_REDIS_EXEC_INTERNAL_H

#include "redis/internal.h"

/* ---- survey.c ---- */

/* Whether the command belongs into the request of an atomic MULTI. */
static inline bool dkv_redis_is_sent(const dkv_redis_command *command) {
    return command->row || dkv_redis_is(command, DKV_REDIS_SELECTS);
}

/* Chooses the way for s->exec. For DKV_REDIS_FIRST, `key` is the one key, and borrows from it. */
dkv_redis_way dkv_redis_survey(dkv_redis_session *s, dkv_slice *key);

/* ---- exec.c ---- */

/* Begins the next command of s->exec, or ends it after the last one. Returns false if it must wait.
 */
bool dkv_redis_exec_step(dkv_redis_session *s);

void dkv_redis_exec_end(dkv_redis_session *s);

/* ---- group.c ---- */

/* Whether a group may begin with this command, if the client may run any command now. */
bool dkv_redis_group_may_begin(dkv_redis_session *s, const dkv_redis_command *first);

/* `in` begins with that command. Sets s->group, or else s->singly_bytes. It overwrites the reader,
 * and uses no bytes. */
void dkv_redis_group_begin(dkv_redis_session *s, dkv_slice in);

void dkv_redis_group_reply(dkv_redis_session *s, const dkv_reply *reply);

/* Ends s->group after its reply, and uses the members that it answers. Returns false if it must
 * wait. */
bool dkv_redis_group_continue(dkv_redis_session *s, dkv_slice *in);

void dkv_redis_group_end(dkv_redis_session *s);

#endif
