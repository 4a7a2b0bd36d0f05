/* MULTI collects commands, and EXEC hands them to exec.c. WATCH remembers the state of keys.
 *
 * A WATCH that dkv cannot honour makes EXEC fail with an error. If it names too many keys, WATCH
 * itself succeeds: after an error, clients return the connection to their pool without UNWATCH. */
#include <stdlib.h>

#include "base/grow.h"
#include "model/transaction.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

void dkv_redis_watch_free(dkv_redis_watch *watch) {
    for (size_t i = 0; i < watch->n; i++) dkv_buf_free(&watch->keys[i].key);
    free(watch->keys);
    free(watch->error);
    *watch = (dkv_redis_watch){0};
}

void dkv_redis_multi_end(session *s) {
    dkv_buf_free(&s->queue.commands);
    dkv_buf_free(&s->queue.scripts);
    s->queue = (dkv_redis_queue){0};
    dkv_redis_watch_free(&s->watch);
}

/* An error that does not make EXEC fail. */
static bool object(session *s, const char *text) {
    dkv_redis_begin(s);
    dkv_redis_error(s, text);
    return true;
}

bool dkv_redis_multi(session *s, dkv_args args) {
    (void)args;
    if (s->queue.is_open) return object(s, "ERR MULTI calls can not be nested");
    s->queue.is_open = true;
    s->queue.database = s->database;
    return dkv_redis_say_ok(s);
}

bool dkv_redis_enqueue(session *s, const dkv_redis_command *command) {
    dkv_args args = command->args;
    size_t len = s->queue.commands.len;
    for (size_t i = 0; i < args.n; i++) len += 4 + args.at[i].len;
    bool is_long = len > DKV_RESP_COMMAND_MAX && dkv_redis_has_heavy(s);
    s->is_long |= len + s->queue.scripts.len > DKV_VALUE_MAX && dkv_redis_has_heavy(s);
    if (len > (is_long ? DKV_RESP_LONG_MAX : DKV_RESP_COMMAND_MAX)) {
        return dkv_redis_fail(s,
                              "ERR more than %d MiB of commands since MULTI: use several batches",
                              is_long ? 128 : 16);
    }
    /* In a batch, it would fail only after the commands before it have run. */
    size_t own_len = len - s->queue.commands.len + 4 + command->source.len;
    if (own_len > DKV_COMMANDS_BYTES_MAX && command->row && !dkv_redis_has_heavy(s) &&
        !dkv_redis_is(command, DKV_REDIS_TAKES_ANY_NUMBER)) {
        return dkv_redis_fail(s, "ERR the command has more than 2 MiB: send fewer items at once");
    }
    if (dkv_redis_script_enqueue(s, command)) return true;
    dkv_redis_check(s, dkv_commands_add(&s->queue.commands, args));
    s->queue.n++;
    if (dkv_redis_is(command, DKV_REDIS_SELECTS) && dkv_redis_has_batches(s))
        dkv_database_read(args.at[1], &s->queue.database);
    dkv_redis_begin(s);
    dkv_redis_status(s, "QUEUED");
    return true;
}

bool dkv_redis_discard(session *s, dkv_args args) {
    (void)args;
    if (!s->queue.is_open) return object(s, "ERR DISCARD without MULTI");
    dkv_redis_multi_end(s);
    return dkv_redis_say_ok(s);
}

/* NULL if the commands may run. */
static const char *why_aborted(const session *s) {
    if (s->queue.has_failed) return "of previous errors";
    for (size_t i = 0; !s->watch.refusal && i < s->watch.n; i++) {
        if (!s->watch.keys[i].seen.since) return DKV_REDIS_WATCH_FAILED;
    }
    return s->watch.refusal;
}

bool dkv_redis_execute(session *s, dkv_args args) {
    (void)args;
    if (!s->queue.is_open) return object(s, "ERR EXEC without MULTI");
    const char *error = why_aborted(s);
    if (error) {
        dkv_redis_multi_end(s);
        return dkv_redis_fail(s, "EXECABORT Transaction discarded because %s.", error);
    }
    s->exec = malloc(sizeof *s->exec);
    s->is_broken |= !s->exec;
    if (!s->exec) return true;
    *s->exec = (dkv_redis_exec){.scripts = s->queue.scripts,
                                .commands = s->queue.commands,
                                .left = dkv_buf_slice(&s->queue.commands),
                                .n = s->queue.n,
                                .has_calls = s->queue.has_calls,
                                .watch = s->watch};
    s->queue = (dkv_redis_queue){0};
    s->watch = (dkv_redis_watch){0};
    s->n_writes += 2; /* no client may repeat these commands on its own, without their WATCH */
    return true;
}

/* ---- WATCH ---- */

_Static_assert(DKV_TRANSACTION_KEYS_MAX <= UINT16_MAX, "the links of chains have 16 bits");

/* The entry of the key, or NULL if it can have none. */
static dkv_redis_watched *enter(session *s, dkv_slice key) {
    dkv_redis_watch *watch = &s->watch;
    dkv_redis_watched *entry = dkv_redis_watched_of(s, key);
    if (entry) return entry;
    if (watch->n == DKV_TRANSACTION_KEYS_MAX) {
        watch->refusal = "dkv can watch at most 10,000 keys";
        return NULL;
    }
    dkv_redis_watched *grown = dkv_grow(watch->keys, watch->n, &watch->cap, sizeof *grown);
    s->is_broken |= !grown;
    if (!grown) return NULL;
    watch->keys = grown;
    entry = &watch->keys[watch->n++];
    uint16_t *chain = &watch->chains[dkv_checksum(key, 0) % DKV_REDIS_WATCH_CHAINS];
    *entry = (dkv_redis_watched){.database = s->database, .next = *chain};
    *chain = (uint16_t)watch->n;
    dkv_redis_check(s, dkv_buf_append(&entry->key, key));
    watch->memory += sizeof *entry + entry->key.cap;
    return entry;
}

/* After a WATCH that has failed, the client may try the same key again. */
bool dkv_redis_watch_key(session *s, dkv_args args) {
    dkv_redis_watch *watch = &s->watch;
    if (s->queue.is_open) return object(s, "ERR WATCH inside MULTI is not allowed");
    if (args.n > 2 ? dkv_redis_has_due(s) : dkv_redis_must_wait(s, args.at[1], DKV_REDIS_READS))
        return false;
    for (size_t i = 0; i < watch->n; i++) watch->keys[i].is_unread = false;
    for (size_t i = 1; i < args.n && !watch->refusal; i++) {
        if (!args.at[i].len) continue; /* the empty key never changes */
        const char *error = dkv_redis_key_error(s, args.at[i]);
        if (error) {
            watch->refusal = DKV_REDIS_WATCH_FAILED;
            return object(s, error);
        }
        dkv_redis_watched *entry = enter(s, args.at[i]);
        if (entry) entry->is_unread = !entry->seen.since;
    }
    if (!dkv_redis_has_batches(s)) {
        return object(s, "ERR WATCH needs feature level 2: run `dkv upgrade finish`");
    }
    for (size_t i = 0; i < watch->n && !watch->refusal; i++)
        watch->n_asked += watch->keys[i].is_unread;
    watch->next = 0;
    return watch->n_asked || dkv_redis_say_ok(s);
}

bool dkv_redis_watch_continue(session *s) {
    dkv_redis_watch *watch = &s->watch;
    while (watch->next < watch->n && !watch->keys[watch->next].is_unread) watch->next++;
    if (watch->next == watch->n || !dkv_redis_has_room(s) || !dkv_redis_may_go_on(s)) return false;
    dkv_slice key = dkv_buf_slice(&watch->keys[watch->next++].key);
    dkv_redis_send_batch(s, dkv_redis_batch_new(s, key), DKV_REDIS_WATCHING, 0);
    return true;
}

bool dkv_redis_unwatch(session *s, dkv_args args) {
    (void)args;
    dkv_redis_watch_free(&s->watch);
    return dkv_redis_say_ok(s);
}
