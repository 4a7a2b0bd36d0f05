/* Requests that carry a list of commands for one key.
 *
 * The commands of a request run one after the other on one state of the key, and nothing comes
 * between them. A command that fails has an ERROR as its answer, and the others go on. So the
 * reply's `err` is 0 even then, and the outcome of a COMMAND is APPLIED. Any other `err` concerns
 * the request as a whole, and there are no answers:
 *
 *     CONDITION      the key has changed since `watch`. After a failure in the cluster, or if the
 *                    watch is older than the horizon, this can also happen without a change
 *     INVALID        the request is beyond the limits in model/request.h, or its commands would
 *                    keep the node busy for too long (the reason is TOO_MUCH_WORK), or one of them
 *                    touches a second key (NEEDS_TRANSACTION). Nothing has changed
 *     PRECONDITION   the feature level is too low for one of the commands (FEATURE_LEVEL). While
 *                    the nodes of a new cluster meet, the error is UNAVAILABLE instead, and
 *                    `restarting` lets clients try again
 *
 * A limit that Redis lacks is no ordinary error (dkv_fail_limit): after a read that has failed, a
 * deletion would lose the items. So such a limit stops a script, past every pcall, and the script
 * changes nothing. If a list has several commands and one that writes, the limit fails the whole
 * request with INVALID, or NO_MEMORY. That holds for transactions too. A request with `may_stop`
 * stops before the command instead, unless that is its first one or its last one.
 *
 * Where a limit fails only its command, the error ends with DKV_AT_LIMIT. So the sender knows that
 * it must not send the commands that follow.
 *
 * A majority decides on a COMMAND (coordinator/round/update.c). A QUERY is a read at level QUORUM
 * or ALL, which a replica performs. Both are linearizable.
 *
 * How a Redis session uses them:
 *
 *     GET, SET without NX, XX, GET and KEEPTTL      DKV_OP_GET and DKV_OP_PUT, which are faster
 *     commands that follow each other in a pipeline one request with `may_stop`
 *     MULTI ... EXEC                                one request without it, if it concerns one key;
 *                                                   with it after TOO_MUCH_WORK
 *     WATCH                                         a QUERY without commands, for each key
 *
 * At feature level 1, other nodes may know no commands. A session still sends them, but only one in
 * each request, or several with `may_stop`, of which the first one runs. So MULTI cannot be atomic,
 * and WATCH is refused. All commands that only read work. Of those that write, the node turns the
 * ones of release 0.1.0 into its conditional writes (coordinator/level1.c), and refuses the
 * others. */
#ifndef DKV_VALUE_REQUEST_H
#define DKV_VALUE_REQUEST_H

#include "base/err.h"
#include "model/request.h"
#include "value/value.h"

/* A request with `may_stop` stops before such a command instead, unless it is the first one. */
static inline bool dkv_reply_needs_transaction(const dkv_reply *reply) {
    return reply->reason == DKV_REASON_NEEDS_TRANSACTION && reply->outcome != DKV_OUTCOME_UNKNOWN;
}

/* The same commands can run with `may_stop`. */
static inline bool dkv_reply_is_too_much_work(const dkv_reply *reply) {
    return reply->reason == DKV_REASON_TOO_MUCH_WORK && reply->outcome != DKV_OUTCOME_UNKNOWN;
}

/* See model/weight.h. */
static inline bool dkv_reply_needs_heavy(const dkv_reply *reply) {
    return reply->reason == DKV_REASON_TOO_LARGE && reply->outcome != DKV_OUTCOME_UNKNOWN;
}

static inline dkv_reply dkv_too_large_reply(dkv_op op) {
    return (dkv_reply){.err = DKV_ERR_INVALID,
                       .outcome = dkv_op_writes(op) ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE,
                       .reason = DKV_REASON_TOO_LARGE,
                       .detail = dkv_slice_of(DKV_TOO_LARGE)};
}

/* For a request that has met a long string (value/long.h). */
static inline dkv_reply dkv_long_reply(dkv_op op) {
    dkv_reply reply = dkv_too_large_reply(op);
    reply.detail = dkv_slice_of(DKV_LONG_TEXT);
    return reply;
}

/* What a list of commands needs, above all rights; see dkv_command. */
typedef struct dkv_needs {
    bool reads, writes, is_script;
    dkv_writes room; /* no right: for dkv_writes_use, as far as it is known before a run */
    uint8_t level;   /* the highest feature level of the commands */
} dkv_needs;

/* Whether the command needs the right to read its keys. A SET needs none if its only option is an
 * end, so that a long value has the rights of a short one, which travels as a put. */
bool dkv_command_reads(const dkv_command *command, dkv_args args);

/* A list needs the right to read if it needs no other one. Bytes that are no list need all
 * rights, and no level. */
dkv_needs dkv_commands_needs(dkv_slice commands);

/* Whether a limit of one of these commands fails all of them. */
bool dkv_commands_fail_together(dkv_slice commands);

#define DKV_AT_LIMIT " (a limit of dkv)" /* nodes look for these words, so they never change */

/* The last answer, which begins at `at`, is at a limit that fails only its command. Marks it, and
 * clears is_at_limit. */
void dkv_pass_limit(dkv_answers *answers, size_t at);

/* Whether a valid list has such an answer. */
bool dkv_has_passed_limit(dkv_slice answers);

/* For a request that fails because the last of its answers is at a limit: returns INVALID or
 * NO_MEMORY, and sets *why to a sentence that is kept in `stop`. */
int dkv_stop_at_limit(dkv_stop *stop, dkv_slice answers, const char **why);

/* DKV_OP_COMMAND or DKV_OP_QUERY, for dkv_request.op. Nodes do not rely on the sender's choice. */
static inline dkv_op dkv_commands_op(dkv_slice commands) {
    return dkv_commands_needs(commands).writes ? DKV_OP_COMMAND : DKV_OP_QUERY;
}

#endif
