/* Turns commands into requests for the node, and takes their replies. */
#ifndef DKV_REDIS_REQUESTS_INTERNAL_H
#define DKV_REDIS_REQUESTS_INTERNAL_H

#include "base/lru.h"
#include "redis/internal.h"

/* The commands of the batch that have no answers yet. */
static inline dkv_slice dkv_redis_unrun_of(const dkv_redis_batch *batch) {
    if (!batch->n_unrun) return (dkv_slice){0};
    return (dkv_slice){batch->commands.data + batch->commands_at,
                       batch->commands.len - batch->commands_at};
}

/* ---- scripts.c ---- */

/* The source of the script with this name; without data if neither the node nor the MULTI of this
 * session has it. */
dkv_slice dkv_redis_script_find(dkv_redis_session *s, dkv_slice name);

/* Before a command joins a MULTI: keeps the script that it names. Returns true if it has answered
 * with an error. */
bool dkv_redis_script_enqueue(dkv_redis_session *s, const dkv_redis_command *command);

dkv_redis_habit dkv_redis_script_habit(dkv_redis_session *s, const dkv_redis_command *script);

/* Notes the habit of the scripts among the first `n` commands of a list. */
void dkv_redis_scripts_learn(dkv_redis_session *s, dkv_slice list, size_t n, dkv_redis_habit habit);

/* Returns `source_at` for the command with this index in the batch of an EXEC. `seen` starts as all
 * zero, and the caller frees it. */
uint32_t dkv_redis_find_earlier_source(dkv_redis_session *s, dkv_lru *seen,
                                       const dkv_redis_command *command, uint32_t index);

/* Appends the command to a list. EVALSHA becomes EVAL, and the script of EVAL is remembered. */
void dkv_redis_encode(dkv_redis_session *s, const dkv_redis_command *command, dkv_buf *list);

/* Runs a script that declares no key, and answers. Returns false instead if it touches one. */
bool dkv_redis_script_run(dkv_redis_session *s, const dkv_redis_command *command);

size_t dkv_redis_scripts_count(const dkv_redis *redis);
void dkv_redis_scripts_free(dkv_redis *redis);

dkv_redis_begin_command dkv_redis_script, dkv_redis_no_script;

/* ---- listing.c ---- */

/* Makes the first request of a listing for the keys that may match. */
void dkv_redis_pages_choose(dkv_redis_pages *pages, uint8_t database, dkv_slice pattern);

/* Begins s->listing if the reply to this transaction asks for one. Returns whether it has. */
bool dkv_redis_listing_begin(dkv_redis_session *s, const dkv_redis_batch *batch,
                             const dkv_reply *reply);

/* Returns true when the listing has ended, and the batch has its result. */
bool dkv_redis_listing_continue(dkv_redis_session *s, dkv_redis_batch *batch);

void dkv_redis_listing_end(dkv_redis_session *s);

/* ---- order.c ---- */

/* For dkv_redis_batch.fills and .awaits. */
uint8_t dkv_redis_fills_of(const dkv_command *row);
uint8_t dkv_redis_awaits_of(const dkv_command *row);

/* Whether the batch, which has a slot, must still wait for earlier writes. */
bool dkv_redis_is_early(const dkv_redis_session *s, const dkv_redis_batch *batch);

/* The deferred batch that the command can join as far as the order is concerned, or NULL. */
dkv_redis_batch *dkv_redis_deferred_for(const dkv_redis_session *s,
                                        const dkv_redis_command *command);

/* Lets the rest of the slot's batch be sent again when its turn comes. */
void dkv_redis_send_again(dkv_redis_session *s, dkv_redis_slot *slot);

/* Whether one replica may answer each of these commands, as it does a get. */
bool dkv_redis_all_trust_one(dkv_slice commands);

/* Repeats the reads that this reply shows to be too old. Returns whether its own is one. */
bool dkv_redis_reads_again(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* ---- tracking.c ---- */

/* For each request of a session that tracks, and its reply. The first one may change the level. */
void dkv_redis_tracking_submit(dkv_redis_session *s, uint64_t id, dkv_request *request);
void dkv_redis_tracking_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The key of the next notice, or NULL. It borrows until the second function says that the notice
 * has left, which must happen between two answers. */
const dkv_slice *dkv_redis_tracking_next(dkv_redis_session *s);
void dkv_redis_tracking_told(dkv_redis_session *s);

/* Takes the prefixes, and frees the previous ones. */
void dkv_redis_tracking_set_prefixes(dkv_redis_session *s, dkv_prefix_set prefixes);

/* Turns tracking off, if it is on. */
void dkv_redis_tracking_end(dkv_redis_session *s);

/* ---- requests.c ---- */

/* Whether the command is a GET or a SET that needs no majority. If so, sets *request. These are
 * the most frequent commands, so it reads them without a search in the tables. */
bool dkv_redis_is_plain(dkv_args args, dkv_request *request);

/* Sends that request. Returns false if it must wait. */
bool dkv_redis_send_plain(dkv_redis_session *s, dkv_request *request);

/* Completes the request with what the session knows, and submits it. */
bool dkv_redis_submit(dkv_redis_session *s, uint64_t id, dkv_request *request);

/* The bits of dkv_redis_right that a command of value/table.c may need, ... */
unsigned dkv_redis_rights_of(const dkv_command *row);

/* ... and those that it needs with these arguments. */
unsigned dkv_redis_rights_for(const dkv_command *row, dkv_args args);

/* Whether a request must wait for an unanswered one with the same key. */
bool dkv_redis_must_wait(const dkv_redis_session *s, dkv_slice key, unsigned rights);

/* Whether the client has the rights for all commands of a batch that needs `rights`, and for this
 * one. Otherwise the node would also refuse those that are allowed. */
bool dkv_redis_may_join(dkv_redis_session *s, unsigned rights, const dkv_redis_command *command);

void dkv_redis_batch_add(dkv_redis_session *s, dkv_redis_batch *batch,
                         const dkv_redis_command *command);

/* Adds a slot that takes `n` answers of the batch, and sends the batch unless it was sent. The
 * batch may have ended when this returns. */
void dkv_redis_send_batch(dkv_redis_session *s, dkv_redis_batch *batch, dkv_redis_slot_kind kind,
                          uint32_t n);

/* Sends the command as a transaction of its own. Returns false if it must wait. */
bool dkv_redis_transact(dkv_redis_session *s, const dkv_redis_command *command);

/* Sends the deferred batches that need wait no longer, and the rest of those that have stopped.
 * Long answers are asked for only when they are next. Returns true if further commands may begin.
 */
bool dkv_redis_resend(dkv_redis_session *s);

/* The entry of a key in s->watch, or NULL. */
dkv_redis_watched *dkv_redis_watched_of(const dkv_redis_session *s, dkv_slice key);

void dkv_redis_slot_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* ---- settings.c; a result is false if the command must wait ---- */

/* Submits a query for one of the cluster's keys. */
void dkv_redis_query_cluster(dkv_redis_session *s, uint64_t id, dkv_args args);

/* Runs such a query, and fills subscriber.answers or subscriber.refusal.
 * The command ends with dkv_redis_forget_reply. */
bool dkv_redis_ask_cluster(dkv_redis_session *s, dkv_args args);

/* The same for the settings. After a refusal, *settings has the defaults. */
bool dkv_redis_read_settings(dkv_redis_session *s, dkv_cluster_settings *settings);

/* Answers with the result of a command that changes such a key. Later commands wait for it. */
bool dkv_redis_change_cluster(dkv_redis_session *s, dkv_args args);

#endif
