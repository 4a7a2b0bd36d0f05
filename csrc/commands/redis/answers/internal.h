/* Encodes the replies to a Redis client, and keeps them in the order of its commands. */
#ifndef DKV_REDIS_ANSWERS_INTERNAL_H
#define DKV_REDIS_ANSWERS_INTERNAL_H

#include "redis/internal.h"

/* ---- answers.c ---- */

/* Where an answer goes when its turn has come. */
static inline dkv_buf *dkv_redis_out(dkv_redis_session *s) {
    return s->withheld.is_open ? &s->withheld.bytes : &s->out;
}

/* The head of an EXEC's array comes next. A session that gets notices withholds the array. */
void dkv_redis_open_array(dkv_redis_session *s);

/* Moves a withheld array to `out` if it is complete, or too long. */
void dkv_redis_release_array(dkv_redis_session *s);

/* Whether `out` may end in the middle of an answer. */
bool dkv_redis_is_within_answer(const dkv_redis_session *s);

/* Whether the answers that are due leave room for another command. */
bool dkv_redis_has_room(const dkv_redis_session *s);

/* Adds an answer that is due. NULL: there is no memory, and the session is broken. */
dkv_redis_slot *dkv_redis_slot_add(dkv_redis_session *s, dkv_redis_slot_kind kind);

/* Counts the memory of an answer that waits for its turn. */
void dkv_redis_hold(dkv_redis_session *s, dkv_redis_slot *slot);

/* Call it after each command: the same for its answer, if that is known. */
void dkv_redis_hold_last(dkv_redis_session *s);

/* Moves answers whose turn has come to `out`. */
void dkv_redis_move_done(dkv_redis_session *s);

/* NULL: there is no memory, and the session is broken. */
dkv_redis_batch *dkv_redis_batch_new(dkv_redis_session *s, dkv_slice key);

/* Counts the memory of a batch that has changed. */
void dkv_redis_batch_count(dkv_redis_session *s, dkv_redis_batch *batch);

void dkv_redis_batch_del(dkv_redis_session *s, dkv_redis_batch *batch);

/* Tells dkv's own client if the first of these answers is a list of pairs, which RESP cannot. */
void dkv_redis_mark_pairs(dkv_redis_session *s, dkv_buf *to, dkv_slice answers);

/* Adds the answers in a reply to those of the batch. NO_MEMORY. */
int dkv_redis_batch_keep(dkv_redis_session *s, dkv_redis_batch *batch, const dkv_reply *reply);

/* Drops the answers of a batch, of which no slot has taken any. All its commands are unrun. */
void dkv_redis_batch_rewind(dkv_redis_session *s, dkv_redis_batch *batch);

/* Whether the next answer is a long one, ... */
bool dkv_redis_has_long(const dkv_redis_session *s);

/* ... of which this moves some more to `out`. */
void dkv_redis_move_long(dkv_redis_session *s);

/* Answers a command with the one answer in a reply. No other answer is due. */
void dkv_redis_pass_answer(dkv_redis_session *s, const dkv_reply *reply);

/* Begins an answer that is known already. Call it once for each command, before the functions
 * below. */
void dkv_redis_begin(dkv_redis_session *s);

/* The same for the answer of an EXEC, of which it writes the head. */
void dkv_redis_begin_array(dkv_redis_session *s, size_t n);

void dkv_redis_status(dkv_redis_session *s, const char *text);
void dkv_redis_error(dkv_redis_session *s, const char *text);
void dkv_redis_number(dkv_redis_session *s, int64_t number);
void dkv_redis_text(dkv_redis_session *s, const char *text);
void dkv_redis_bytes(dkv_redis_session *s, dkv_slice bytes);
void dkv_redis_lines(dkv_redis_session *s, dkv_slice text); /* for people to read */
void dkv_redis_null(dkv_redis_session *s);
void dkv_redis_array(dkv_redis_session *s, size_t n);
void dkv_redis_set(dkv_redis_session *s, size_t n);       /* RESP 2: an array */
void dkv_redis_map(dkv_redis_session *s, size_t n_pairs); /* RESP 2: an array */
void dkv_redis_pair(dkv_redis_session *s, const char *name, const char *text);
void dkv_redis_answer(dkv_redis_session *s, const dkv_answers *one);

/* Whole answers. They return true, for a dkv_redis_begin_command. An error between MULTI and EXEC
 * makes EXEC fail. */
bool dkv_redis_say_ok(dkv_redis_session *s);
bool dkv_redis_fail(dkv_redis_session *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
bool dkv_redis_fail_arity(dkv_redis_session *s, const char *name);
bool dkv_redis_fail_subcommand(dkv_redis_session *s, dkv_args args, const char *known);

/* Appends to a text. */
void dkv_redis_print(dkv_redis_session *s, dkv_buf *text, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The error for a request that has failed: "NOREPLICAS ...". `text` has DKV_REDIS_ERROR_MAX bytes.
 * `writes`: the request is counted in n_writes. */
void dkv_redis_describe(dkv_redis_session *s, const dkv_reply *reply, bool writes, char *text);

/* ---- counting.c ---- */

/* Times s->many, which has just begun, until dkv_redis_end_timing. `key` may be empty. */
void dkv_redis_time_many(dkv_redis_session *s, uint16_t command, dkv_slice key);
void dkv_redis_end_timing(dkv_redis_session *s);

/* Runs a script without a key, and times it. */
void dkv_redis_run_timed(dkv_redis_session *s, const dkv_command *row, const dkv_context *context,
                         dkv_args args, dkv_answers *answer);

/* ---- failures.c; without a MULTI that runs as a batch, these do nothing ---- */

#define DKV_REDIS_FOLLOWS_FAILURE                                                                 \
    "ERR this command has not run, because an earlier one for its keys has failed in a way that " \
    "Redis lacks"

/* Call it after the slot has taken the reply. */
void dkv_redis_failures_note_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The command for which all later ones wait has failed. */
void dkv_redis_failures_note_latest(dkv_redis_session *s);

/* Notes the keys of a command that has failed. */
void dkv_redis_failures_note(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether a command for this key, or this command, must not run. The earlier commands for its keys
 * have ended. */
bool dkv_redis_failures_stop_key(const dkv_redis_session *s, dkv_slice key);
bool dkv_redis_failures_stop(dkv_redis_session *s, const dkv_redis_command *command);

#endif
