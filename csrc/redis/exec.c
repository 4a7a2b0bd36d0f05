/* Runs the commands after EXEC.
 *
 * It plans a *stretch* of commands at a time. In a stretch, all commands for the same key form one
 * batch, which is atomic and is sent at the turn of its first command. All other commands begin as
 * they would without MULTI. A stretch ends
 *
 *   - with a barrier, such as a command for many keys,
 *   - before it exceeds the limits of one request, and
 *   - before a command that would need a right for its batch that the client lacks.
 *
 * With a watch, all commands must be one stretch, and those with a key must have the watched one.
 * Their batch is sent first, even if it is empty, and its reply decides whether anything runs. */
#include <stdlib.h>

#include "base/grow.h"
#include "base/hash.h"
#include "base/map.h"
#include "redis/internal.h"

typedef dkv_redis_session session;

/* Returns false if there is no memory. */
static bool take_command(session *s, dkv_slice *left, dkv_redis_command *command) {
    dkv_args args;
    dkv_redis_check(s, dkv_commands_next(left, &s->exec->room, &args));
    if (!s->is_broken) *command = dkv_redis_find(s, args);
    return !s->is_broken;
}

static bool is_barrier(const dkv_redis_command *command) {
    return !command->has_one_key && command->own && command->own->flags & DKV_REDIS_IS_BARRIER;
}

static void count_memory(session *s) {
    dkv_redis_exec *exec = s->exec;
    size_t memory = exec->commands.cap + exec->cap_plan * sizeof(dkv_redis_batch *);
    s->batch_bytes += memory - exec->memory;
    exec->memory = memory;
}

/* ---- planning ---- */

typedef struct stretch {
    dkv_map batches;          /* by the checksum of their key */
    dkv_redis_batch *watched; /* not NULL: there may be no other batch */
    size_t bytes;
} stretch;

/* The batch that the command can join, or NULL if the stretch must end before it. */
static dkv_redis_batch *batch_for(session *s, stretch *planned, const dkv_redis_command *command) {
    uint64_t sum = dkv_checksum(command->key, 0);
    dkv_redis_batch *batch =
        planned->watched ? planned->watched : dkv_map_get(&planned->batches, sum);
    if (!batch) {
        batch = dkv_redis_batch_new(s, command->key);
        if (batch) dkv_redis_check(s, dkv_map_set(&planned->batches, sum, batch));
        return batch;
    }
    if (!dkv_slice_eq(dkv_buf_slice(&batch->key), command->key)) return NULL;
    if (batch->database != s->database) return NULL;
    return planned->watched || dkv_redis_may_join(s, batch->rights, command) ? batch : NULL;
}

/* Returns true if the stretch has all commands that are left, and no barrier. */
static bool plan_stretch(session *s, stretch *planned) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_command command;
    for (dkv_slice left = exec->left; left.len;) {
        size_t before = left.len;
        if (exec->n_planned == DKV_COMMANDS_MAX || !take_command(s, &left, &command)) return false;
        planned->bytes += before - left.len + command.source.len;
        if (exec->n_planned && planned->bytes > DKV_COMMANDS_BYTES_MAX) return false;
        dkv_redis_batch *batch = command.has_one_key ? batch_for(s, planned, &command) : NULL;
        if (command.has_one_key && !batch) return false;
        dkv_redis_batch **grown =
            dkv_grow(exec->plan, exec->n_planned, &exec->cap_plan, sizeof(dkv_redis_batch *));
        s->is_broken |= !grown;
        if (!grown) return false;
        exec->plan = grown;
        exec->plan[exec->n_planned++] = batch;
        if (batch) dkv_redis_batch_add(s, batch, &command);
        if (is_barrier(&command)) return false;
    }
    return true;
}

static bool plan(session *s, dkv_redis_batch *watched) {
    stretch planned = {.watched = watched};
    s->exec->n_planned = s->exec->n_begun = 0;
    bool has_all = plan_stretch(s, &planned);
    s->redis->work_bytes += planned.bytes + s->exec->n_planned * (DKV_REDIS_COMMAND_BYTES / 8);
    dkv_map_free(&planned.batches);
    count_memory(s);
    return has_all;
}

/* ---- running ---- */

/* Returns false if it must wait. */
static bool begin_watched(session *s) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_batch *batch = dkv_redis_batch_new(s, dkv_buf_slice(&exec->watch.key));
    if (!batch) return false;
    batch->watch = exec->watch.seen;
    batch->database = exec->watch.database;
    if (plan(s, batch)) {
        dkv_redis_send_batch(s, batch, DKV_REDIS_IF_WATCHED, 0);
        return true;
    }
    dkv_redis_batch_del(s, batch);
    exec->is_cancelled = true;
    return dkv_redis_fail(s,
                          "EXECABORT Transaction discarded because after WATCH, dkv can run only "
                          "commands for the watched key: at most 65,536, with 2 MiB in all.");
}

/* EXEC's own answer. Returns false if it must wait. */
static bool begin_head(session *s) {
    count_memory(s);
    if (s->exec->watch.state == DKV_REDIS_WATCHED) return !dkv_redis_has_due(s) && begin_watched(s);
    dkv_redis_begin(s);
    dkv_redis_array(s, s->exec->n);
    return true;
}

/* A batch of one command has nothing to keep together, and GET and SET have faster ways. */
static bool is_needless(const dkv_redis_batch *batch, const dkv_redis_command *command) {
    return !batch->is_sent && batch->n_unrun == 1 && !dkv_redis_is_for_batch(command);
}

/* Returns false if it must wait. */
static bool begin_next(session *s) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_command command;
    dkv_slice left = exec->left;
    if (exec->n_begun == exec->n_planned && dkv_redis_has_batches(s)) plan(s, NULL);
    if (s->is_broken || !take_command(s, &left, &command)) return false;
    bool is_planned = exec->n_begun < exec->n_planned;
    dkv_redis_batch *batch = is_planned ? exec->plan[exec->n_begun] : NULL;
    if (batch && is_needless(batch, &command)) {
        dkv_redis_batch_del(s, batch);
        batch = exec->plan[exec->n_begun] = NULL;
    }
    if (batch) {
        dkv_slice key = dkv_buf_slice(&batch->key);
        if (!batch->is_sent && dkv_redis_must_wait(s, key, batch->rights)) return false;
        dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
    } else if (!dkv_redis_perform(s, &command)) {
        return false;
    }
    exec->left = left;
    exec->n_begun += is_planned;
    return true;
}

void dkv_redis_exec_end(session *s) {
    dkv_redis_exec *exec = s->exec;
    if (!exec) return;
    s->batch_bytes -= exec->memory;
    dkv_buf_free(&exec->commands);
    dkv_buf_free(&exec->watch.key);
    dkv_buf_free(&exec->room);
    free(exec->plan);
    free(exec);
    s->exec = NULL;
}

bool dkv_redis_exec_step(session *s) {
    dkv_redis_exec *exec = s->exec;
    if (!exec->has_head) return exec->has_head = begin_head(s);
    if (exec->watch.state == DKV_REDIS_WATCHED && s->in_flight) return false;
    if (exec->left.len && !exec->is_cancelled) return begin_next(s);
    dkv_redis_exec_end(s);
    return true;
}
