/* Runs the commands after EXEC, in the way that survey.c has chosen.
 *
 * FIRST and TRANSACTION: all commands for keys form one batch. It is sent first, with the watches
 * and even if it is empty, and its reply decides whether anything runs. Then the other commands
 * begin, such as TIME. If the node finds it too large, and there is no watch, the way becomes
 * IN_PARTS. The messages of PUBLISH go with the batch, so that they keep the order of the commits
 * (pubsub/outbox.h). If one of them would fail, or the node declines, they begin like other
 * commands.
 *
 * IN_PARTS: it plans a *stretch* of commands at a time. In a stretch, all commands for the same key
 * form one batch, which is atomic and is sent at the turn of its first command. All other commands
 * begin as they would without MULTI, but after the earlier ones have ended. A stretch ends
 *
 *   - with a barrier, such as a command for many keys,
 *   - before it exceeds the limits of one request, and
 *   - before a command that would need a right for its batch that the client lacks.
 *
 * A batch that adds to a collection must not overtake the writes before its last addition
 * (order.c). So these are sent before it, with slots that take no answers.
 *
 * After a request has failed, later commands for its keys do not run (failures.c).
 *
 * ALONG: the same, for commands that are known to be one stretch with one batch.
 *
 * In both ways, a batch that is too much work for one request goes on in several (requests.c). */
#include <stdlib.h>

#include "base/grow.h"
#include "base/hash.h"
#include "base/map.h"
#include "model/transaction.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/exec/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

/* Returns false if there is no memory. */
static bool take_command(session *s, dkv_slice *left, dkv_redis_command *command) {
    dkv_args args;
    dkv_redis_check(s, dkv_commands_next(left, &s->exec->room, &args));
    if (!s->is_broken) *command = dkv_redis_find(s, args);
    return !s->is_broken;
}

/* An untried script may need the changes of all earlier commands, for any key. */
static bool joins_batch(const dkv_redis_command *command) {
    return command->has_one_key && command->habit == DKV_REDIS_STAYS;
}

static bool is_barrier(const dkv_redis_command *command) {
    return !joins_batch(command) && (command->row || command->own->flags & DKV_REDIS_IS_BARRIER);
}

static void count_memory(session *s) {
    dkv_redis_exec *exec = s->exec;
    size_t memory = exec->commands.cap + exec->scripts.cap + exec->watch.memory + exec->room.cap +
                    exec->terms.conditions.cap + exec->publications.cap +
                    exec->failed.cap * sizeof(dkv_map_slot) +
                    exec->cap_plan * sizeof(dkv_redis_batch *);
    s->batch_bytes += memory - exec->memory;
    exec->memory = memory;
}

/* ---- planning ---- */

typedef struct stretch {
    dkv_map batches; /* by the checksum of their key */
    size_t bytes;
} stretch;

/* The batch that the command can join, or NULL if the stretch must end before it. */
static dkv_redis_batch *batch_for(session *s, stretch *planned, const dkv_redis_command *command) {
    uint64_t sum = dkv_checksum(command->key, 0);
    dkv_redis_batch *batch = dkv_map_get(&planned->batches, sum);
    if (!batch) {
        batch = dkv_redis_batch_new(s, command->key);
        if (!batch) return NULL;
        batch->is_whole_multi = s->exec->way == DKV_REDIS_ALONG;
        dkv_redis_check(s, dkv_map_set(&planned->batches, sum, batch));
        return batch;
    }
    if (!dkv_slice_eq(dkv_buf_slice(&batch->key), command->key)) return NULL;
    return dkv_redis_may_join(s, batch->rights, command) ? batch : NULL;
}

/* `batch` may be NULL. */
static void plan_command(session *s, dkv_redis_batch *batch, const dkv_redis_command *command) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_batch **grown =
        dkv_grow(exec->plan, exec->n_planned, &exec->cap_plan, sizeof(dkv_redis_batch *));
    s->is_broken |= !grown;
    if (!grown) return;
    exec->plan = grown;
    if (batch && command->row && dkv_redis_awaits_of(command->row))
        batch->plan_at = exec->n_planned;
    exec->plan[exec->n_planned++] = batch;
    if (batch) dkv_redis_batch_add(s, batch, command);
    s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES / 8;
}

static void plan_stretch(session *s) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_command command;
    stretch planned = {0};
    exec->n_planned = exec->n_begun = exec->n_filled = 0;
    for (dkv_slice left = exec->left; left.len;) {
        size_t before = left.len;
        if (exec->n_planned == DKV_COMMANDS_MAX || !take_command(s, &left, &command)) break;
        planned.bytes += before - left.len + command.source.len;
        if (exec->n_planned && planned.bytes > DKV_COMMANDS_BYTES_MAX) break;
        dkv_redis_batch *batch = joins_batch(&command) ? batch_for(s, &planned, &command) : NULL;
        if (joins_batch(&command) && !batch) break;
        plan_command(s, batch, &command);
        if (is_barrier(&command)) break;
    }
    s->redis->work_bytes += planned.bytes;
    dkv_map_free(&planned.batches);
    count_memory(s);
}

/* ---- running ---- */

static bool sends_first(const dkv_redis_exec *exec) {
    return exec->way == DKV_REDIS_FIRST || exec->way == DKV_REDIS_TRANSACTION;
}

static bool publishes(const dkv_redis_command *command) {
    return command->own && command->own->right == DKV_REDIS_PUBLISHES;
}

/* Plans all commands for this batch, and collects their publications. */
static void plan_first(session *s, dkv_redis_batch *batch) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_command command;
    uint8_t database = s->database;
    dkv_lru sources = {0};
    bool attaches = !exec->terms.are_given && !DKV_PLANTED(PUBLISH_WHEN_SESSION_RUNS);
    for (dkv_slice left = exec->left; left.len && take_command(s, &left, &command);) {
        bool is_sent = exec->terms.are_given || dkv_redis_is_sent(&command);
        if (exec->shares_sources)
            command.source_at =
                dkv_redis_find_earlier_source(s, &sources, &command, batch->n_unrun);
        plan_command(s, is_sent ? batch : NULL, &command);
        if (dkv_redis_is(&command, DKV_REDIS_SELECTS))
            dkv_database_read(command.args.at[1], &database);
        if (attaches && publishes(&command))
            attaches = dkv_redis_add_publication(s, &command, database, &exec->publications);
    }
    dkv_lru_free(&sources);
    if (!attaches) dkv_buf_free(&exec->publications);
}

static void answer_published(session *s) {
    dkv_redis_begin(s);
    dkv_redis_number(s, dkv_le32(s->exec->receivers.data + s->exec->receivers_at));
    s->exec->receivers_at += sizeof(uint32_t);
}

static void send_first(session *s, dkv_slice key) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_batch *batch = dkv_redis_batch_new(s, key);
    if (!batch) return;
    batch->is_transaction = exec->way == DKV_REDIS_TRANSACTION || exec->shares_sources;
    batch->is_heavy = exec->terms.are_given || exec->stays_heavy;
    dkv_redis_check(s, dkv_buf_append(&batch->conditions, dkv_buf_slice(&exec->terms.conditions)));
    for (size_t i = 0; i < exec->watch.n; i++) {
        const dkv_redis_watched *each = &exec->watch.keys[i];
        dkv_expectation unchanged = {DKV_EXPECT_WATCH, each->database, dkv_buf_slice(&each->key),
                                     .watch = each->seen};
        dkv_redis_check(s, dkv_conditions_add(&batch->conditions, &unchanged));
        batch->watch = each->seen;
    }
    plan_first(s, batch);
    count_memory(s);
    dkv_redis_send_batch(s, batch, DKV_REDIS_HEAD, 0);
}

/* EXEC's own answer. Returns false if it must wait. */
static bool begin_head(session *s) {
    dkv_redis_exec *exec = s->exec;
    count_memory(s);
    if (exec->way == DKV_REDIS_UNDECIDED) exec->way = dkv_redis_survey(s, &exec->key);
    if (sends_first(exec) && dkv_redis_has_due(s)) return false;
    exec->has_head = true;
    exec->n_planned = 0;
    exec->first_slot = s->next_slot;
    if (sends_first(exec)) {
        send_first(s, exec->key);
    } else if (exec->watch.n) {
        exec->is_cancelled = true;
        dkv_redis_fail(s,
                       "EXECABORT Transaction discarded because after WATCH it must be atomic: at "
                       "most 10,000 keys, 65,536 commands and %d MiB, and no command for all keys.",
                       dkv_redis_has_heavy(s) ? 128 : 2);
    } else {
        if (exec->way == DKV_REDIS_IN_PARTS && s->redis->port->count_batch)
            s->redis->port->count_batch(s);
        dkv_redis_begin_array(s, exec->n);
    }
    return true;
}

/* A batch of one command has nothing to keep together, and GET and SET have faster ways. */
static bool is_needless(const dkv_redis_batch *batch, const dkv_redis_command *command) {
    return !batch->is_sent && batch->n_unrun == 1 && !dkv_redis_is_for_batch(command);
}

/* The commands of a batch that directly follow its first one share the slot of that one, so that
 * their answers leave as they come. Takes them from `left`, and returns their number. */
static uint32_t take_followers(dkv_redis_exec *exec, dkv_slice *left) {
    const dkv_redis_batch *batch = exec->plan[exec->n_begun];
    uint32_t n = 0;
    for (; exec->n_begun + 1 < exec->n_planned && exec->plan[exec->n_begun + 1] == batch; n++) {
        dkv_commands_skip(left);
        exec->n_begun++;
    }
    return n;
}

/* A batch of the plan that must be sent before that of the next command, or NULL. */
static dkv_redis_batch *find_overtaken(session *s) {
    dkv_redis_exec *exec = s->exec;
    const dkv_redis_batch *next =
        exec->n_begun < exec->n_planned ? exec->plan[exec->n_begun] : NULL;
    if (!next || next->is_sent) return NULL;
    if (exec->n_filled < exec->n_begun) exec->n_filled = exec->n_begun;
    for (; exec->n_filled < next->plan_at; exec->n_filled++) {
        dkv_redis_batch *batch = exec->plan[exec->n_filled];
        if (batch && batch != next && !batch->is_sent && batch->fills & next->awaits) return batch;
    }
    return NULL;
}

/* Returns false if the batch must wait. If it must not run, it has its answers afterwards. */
static bool prepare_batch(session *s, dkv_redis_batch *batch) {
    dkv_slice key = dkv_buf_slice(&batch->key);
    if (batch->is_sent) return true;
    if (dkv_redis_must_wait(s, key, batch->rights)) return false;
    if (!dkv_redis_failures_stop_key(s, key)) return true;
    batch->error = strdup(DKV_REDIS_FOLLOWS_FAILURE);
    batch->is_sent = true;
    s->is_broken |= !batch->error;
    return true;
}

/* Begins a command without a batch of the plan. Returns false if it must wait. */
static bool begin_alone(session *s, const dkv_redis_command *command) {
    bool waits = joins_batch(command)
                     ? dkv_redis_must_wait(s, command->key, dkv_redis_rights_of(command->row))
                     : dkv_redis_has_due(s);
    if (waits) return false;
    s->exec->latest = s->exec->left;
    if (!dkv_redis_failures_stop(s, command)) return dkv_redis_perform(s, command);
    dkv_redis_failures_note(s, command);
    return dkv_redis_fail(s, DKV_REDIS_FOLLOWS_FAILURE);
}

static void note_latest_failure(session *s) {
    dkv_redis_command command;
    s->exec->has_latest_failed = false;
    if (take_command(s, &s->exec->latest, &command)) dkv_redis_failures_note(s, &command);
}

/* Returns false if it must wait. */
static bool begin_next(session *s) {
    dkv_redis_exec *exec = s->exec;
    dkv_redis_command command;
    dkv_slice left = exec->left;
    if (exec->has_latest_failed) note_latest_failure(s);
    if (exec->n_begun == exec->n_planned && dkv_redis_has_batches(s)) plan_stretch(s);
    dkv_redis_batch *ahead = find_overtaken(s);
    if (ahead) {
        if (!prepare_batch(s, ahead)) return false;
        dkv_redis_send_batch(s, ahead, DKV_REDIS_ANSWERS, 0);
        return true;
    }
    if (s->is_broken || !take_command(s, &left, &command)) return false;
    bool is_planned = exec->n_begun < exec->n_planned;
    dkv_redis_batch *batch = is_planned ? exec->plan[exec->n_begun] : NULL;
    if (batch && is_needless(batch, &command)) {
        dkv_redis_batch_del(s, batch);
        batch = exec->plan[exec->n_begun] = NULL;
    }
    if (batch) {
        if (!prepare_batch(s, batch)) return false;
        uint32_t n = batch->is_sent ? 1 : 1 + take_followers(exec, &left);
        dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, n);
        if (!command.row && dkv_redis_is_sent(&command))
            dkv_database_read(command.args.at[1], &s->database);
    } else if (sends_first(exec) && command.row) {
        dkv_redis_no_script(s, command.args); /* it was loaded after the batch had left */
    } else if (publishes(&command) && exec->receivers_at < exec->receivers.len) {
        answer_published(s);
    } else if (!begin_alone(s, &command)) {
        return false;
    }
    exec->left = left;
    exec->n_begun += is_planned;
    return true;
}

void dkv_redis_exec_end(session *s) {
    dkv_redis_exec *exec = s->exec;
    if (!exec) return;
    if (s->pin.is_wanted) dkv_redis_unpin_libraries(s);
    s->batch_bytes -= exec->memory;
    dkv_buf_free(&exec->commands);
    dkv_buf_free(&exec->scripts);
    dkv_redis_watch_free(&exec->watch);
    dkv_redis_terms_free(&exec->terms);
    dkv_buf_free(&exec->room);
    dkv_buf_free(&exec->publications);
    dkv_buf_free(&exec->receivers);
    dkv_map_free(&exec->failed);
    free(exec->plan);
    free(exec);
    s->exec = NULL;
}

bool dkv_redis_exec_step(session *s) {
    dkv_redis_exec *exec = s->exec;
    if (exec->has_calls && !dkv_redis_pin_libraries(s)) return false;
    if (s->pin.error && !exec->has_head) {
        exec->has_head = exec->is_cancelled = true;
        return dkv_redis_fail(s, "%s", s->pin.error);
    }
    if (!exec->has_head) return begin_head(s);
    if (sends_first(exec) && dkv_redis_has_due(s)) return false;
    if (exec->left.len && !exec->is_cancelled) return begin_next(s);
    dkv_redis_exec_end(s);
    return true;
}
