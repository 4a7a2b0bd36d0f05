/* The commands that a session performs itself. commands.c has their table; the commands for values
 * are in value/table.c. */
#ifndef DKV_REDIS_COMMANDS_INTERNAL_H
#define DKV_REDIS_COMMANDS_INTERNAL_H

#include "redis/internal.h"

/* ---- tracker.c ---- */

/* Sends the notices that are due, unless an answer is incomplete. Returns false if it must wait. */
bool dkv_redis_send_notices(dkv_redis_session *s);

/* Sets `tracks_now` for the next command. Returns whether that uses up a CLIENT CACHING. */
bool dkv_redis_tracker_choose(dkv_redis_session *s, dkv_args args);

dkv_redis_begin_command dkv_redis_client_tracking, dkv_redis_client_caching,
    dkv_redis_client_get_redirection, dkv_redis_client_tracking_info;

/* ---- functions.c ---- */

dkv_redis_begin_command dkv_redis_no_function, dkv_redis_function_change, dkv_redis_function_list,
    dkv_redis_function_stats;

/* ---- many.c ---- */

dkv_redis_begin_command dkv_redis_mget, dkv_redis_mset, dkv_redis_del, dkv_redis_exists,
    dkv_redis_touch, dkv_redis_scan, dkv_redis_keys, dkv_redis_dbsize, dkv_redis_random_key,
    dkv_redis_flush, dkv_redis_flush_all;

/* Sends the next requests of s->many, and answers when it is complete. Returns true if it is. */
bool dkv_redis_many_continue(dkv_redis_session *s);

void dkv_redis_many_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The session has ended: frees the keys and values. */
void dkv_redis_many_give_up(dkv_redis_session *s);

void dkv_redis_many_end(dkv_redis_session *s);

/* ---- own_client.c ---- */

dkv_redis_begin_command dkv_redis_set_levels, dkv_redis_execute_large, dkv_redis_check_map;

/* ---- multi.c ---- */

dkv_redis_begin_command dkv_redis_multi, dkv_redis_execute, dkv_redis_discard, dkv_redis_watch_key,
    dkv_redis_unwatch;

/* Adds a command to the queue of MULTI, and answers. Returns true. */
bool dkv_redis_enqueue(dkv_redis_session *s, const dkv_redis_command *command);

/* Asks for the next key of a WATCH. Returns false if it must wait. */
bool dkv_redis_watch_continue(dkv_redis_session *s);

#define DKV_REDIS_WATCH_FAILED "WATCH has failed"

void dkv_redis_watch_free(dkv_redis_watch *watch);

/* Forgets the queue and the watch. */
void dkv_redis_multi_end(dkv_redis_session *s);

/* ---- monitor.c ---- */

dkv_redis_begin_command dkv_redis_monitor;

/* Passes a command of `s` that fits to all monitors. */
void dkv_redis_monitors_show(dkv_redis_session *s, uint8_t database,
                             const dkv_redis_command *command);

/* Harmless if the session is no monitor. */
void dkv_redis_monitor_end(dkv_redis_session *s);

/* ---- clients.c, load.c ---- */

dkv_redis_begin_command dkv_redis_client_info, dkv_redis_client_list, dkv_redis_client_kill,
    dkv_redis_client_unblock;
dkv_redis_begin_command dkv_redis_slow_log, dkv_redis_frequency;

/* ---- client.c, info.c, cluster.c, refused.c ---- */

dkv_redis_begin_command dkv_redis_ping, dkv_redis_echo, dkv_redis_quit, dkv_redis_select,
    dkv_redis_reset, dkv_redis_auth, dkv_redis_hello, dkv_redis_who_am_i, dkv_redis_client_id,
    dkv_redis_client_get_name, dkv_redis_client_set_name, dkv_redis_client_set_info,
    dkv_redis_client_reply, dkv_redis_client_no_touch, dkv_redis_client_no_evict;

/* Answers a command that needs a login. Returns true. */
bool dkv_redis_refuse_stranger(dkv_redis_session *s);

dkv_redis_begin_command dkv_redis_info, dkv_redis_config_get, dkv_redis_config_set, dkv_redis_time,
    dkv_redis_wait_for, dkv_redis_wait_for_disks;
dkv_redis_begin_command dkv_redis_cluster;
dkv_redis_begin_command dkv_redis_refuse_unknown;

static inline const char *dkv_redis_mode(const dkv_redis_session *s) {
    return s->redis->is_standalone ? "standalone" : "cluster";
}

/* The release of Redis whose protocol this is: some clients refuse old servers. */
static inline const char *dkv_redis_version(dkv_redis_session *s) {
    const char *claimed = s->redis->port->claim_version ? s->redis->port->claim_version(s) : "";
    if (claimed[0]) return claimed;
    return dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_FIELD_ENDS) ? "7.4.0" : "7.0.0";
}

#define DKV_REDIS_ID_DIGITS 40

/* Writes the id of a node, and returns it. */
const char *dkv_redis_id_of(const dkv_redis_server *one, char id[DKV_REDIS_ID_DIGITS + 1]);

typedef void dkv_redis_put_servers(dkv_redis_session *s, dkv_redis_server *all, unsigned n,
                                   dkv_args args);
dkv_redis_put_servers dkv_redis_put_own_id;

/* Answers with `put`. Returns false if the command must wait, see dkv_redis_port.observe. */
bool dkv_redis_with_servers(dkv_redis_session *s, bool wants_all, dkv_redis_put_servers *put,
                            dkv_args args);

/* Answers a command with a wrong number of arguments, or a request for HELP. Returns true. */
bool dkv_redis_refuse_count(dkv_redis_session *s, const char *name, const dkv_redis_command *found);

/* ---- channels.c ---- */

dkv_redis_begin_command dkv_redis_subscribe, dkv_redis_unsubscribe, dkv_redis_publish;

/* Adds what a queued PUBLISH sends from this database to a list. False: the command would fail. */
bool dkv_redis_add_publication(dkv_redis_session *s, const dkv_redis_command *command,
                               uint8_t database, dkv_buf *list);

/* Answers with an error if the name is too long. Returns true if it did. */
bool dkv_redis_refuse_channel(dkv_redis_session *s, dkv_slice channel);

/* Whether the client takes every array for a publication, so that few commands are allowed. */
static inline bool dkv_redis_only_listens(const dkv_redis_session *s) {
    return s->subscriber.bytes && s->protocol == 2;
}

void dkv_redis_listen_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* Answers with the error of that reply, if there is one. Returns true if it did. */
bool dkv_redis_pass_refusal(dkv_redis_session *s);

/* Drops that reply, so that no later command takes it for its own. */
void dkv_redis_forget_reply(dkv_redis_session *s);

/* Passes an event of a Sentinel to the subscribers of this node, whatever their rights are. */
void dkv_redis_push_event(dkv_redis *redis, const dkv_publication *event);

/* False for the channel of a key that the client may not read. */
bool dkv_redis_may_see_channel(const dkv_redis_session *s, dkv_slice name);

/* Ends all subscriptions. */
void dkv_redis_channels_end(dkv_redis_session *s);

/* ---- sentinel.c, pubsub.c ---- */

dkv_redis_begin_command dkv_redis_sentinel_command, dkv_redis_role, dkv_redis_pubsub;

#define DKV_REDIS_CLIENTS_TOPIC 17u /* the first byte of the question of CLIENT LIST */

/* In clients.c: appends this node's answer. `question` may be any bytes. NO_MEMORY. */
int dkv_redis_answer_for_clients(dkv_redis *redis, dkv_slice question, dkv_buf *to);

/* Appends a name to a list in a question or an answer. NO_MEMORY. */
static inline int dkv_redis_add_name(dkv_buf *list, dkv_slice name) {
    uint8_t len[2];
    dkv_put_le16(len, (uint16_t)name.len);
    int err = dkv_buf_append(list, (dkv_slice){len, sizeof len});
    return err ? err : dkv_buf_append(list, name);
}

/* Takes the first name of a list in a question or an answer. Returns false if there is none. */
static inline bool dkv_redis_next_name(dkv_slice *list, dkv_slice *name) {
    if (list->len < 2 || list->len - 2 < dkv_le16(list->data)) return false;
    *name = (dkv_slice){list->data + 2, dkv_le16(list->data)};
    *list = (dkv_slice){name->data + name->len, list->len - 2 - name->len};
    return true;
}

/* ---- subcommands.c, descriptions.c ---- */

extern const dkv_redis_subcommand dkv_redis_subcommands[]; /* the last one has no name */

/* Of a command that HAS_SUBCOMMANDS; NULL if it has none with this name. */
const dkv_redis_subcommand *dkv_redis_subcommand_find(const dkv_redis_own *own, dkv_slice name);

/* Answers such a command whose subcommand does not fit. Returns true. */
bool dkv_redis_refuse_subcommand(dkv_redis_session *s, const dkv_redis_command *found);

/* COMMAND, like a dkv_redis_begin_command. */
bool dkv_redis_descriptions(dkv_redis_session *s, dkv_redis_owns owns, dkv_args args);

/* ---- commands.c ---- */

/* NULL if the session has no row for this name. */
const dkv_redis_own *dkv_redis_find_own(dkv_slice name);

dkv_redis_command dkv_redis_find(dkv_redis_session *s, dkv_args args);

/* For an FCALL that dkv_redis_find has left without its function: looks into a pinned copy. Returns
 * false if it must wait. */
bool dkv_redis_find_function(dkv_redis_session *s, dkv_redis_command *found);

/* Shows a command that is about to begin to the monitors, of which there are some. */
void dkv_redis_show(dkv_redis_session *s, const dkv_redis_command *command);

/* Counts a command that has begun or was queued, or one that dkv_redis_refuse has answered. */
void dkv_redis_tally(dkv_redis_session *s, const dkv_redis_command *command, bool is_refused);

/* Both, for a command that shares the request of another one. */
static inline void dkv_redis_count(dkv_redis_session *s, const dkv_redis_command *command,
                                   bool is_refused) {
    if (s->redis->monitors && !is_refused) dkv_redis_show(s, command);
    dkv_redis_tally(s, command, is_refused);
}

/* Answers with an error if the command cannot even be queued. Returns true if it did. */
bool dkv_redis_refuse(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether the client has the rights for the command. `why` has DKV_DETAIL_MAX bytes. */
bool dkv_redis_may_run(dkv_redis_session *s, const dkv_redis_command *command, char *why);

/* Answers with an error, and returns true, if the client lacks a right for a command between MULTI
 * and EXEC. Rights are checked again when it runs. */
bool dkv_redis_refuse_forbidden(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether dkv_redis_perform would send the command as a batch. */
bool dkv_redis_is_for_batch(const dkv_redis_command *command);

/* Begins a command, on its own. Returns false if it must wait. */
bool dkv_redis_perform(dkv_redis_session *s, const dkv_redis_command *command);

#endif
