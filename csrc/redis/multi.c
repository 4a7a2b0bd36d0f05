/* MULTI collects commands, and EXEC hands them to exec.c. WATCH remembers the state of one key.
 *
 * A WATCH that dkv cannot honour makes EXEC fail with an error. If it concerns several keys, WATCH
 * itself succeeds: after an error, clients return the connection to their pool without UNWATCH. */
#include <stdlib.h>

#include "redis/internal.h"

typedef dkv_redis_session session;

static void forget_watch(session *s) {
    dkv_buf_free(&s->watch.key);
    s->watch = (dkv_redis_watch){0};
}

void dkv_redis_multi_end(session *s) {
    dkv_buf_free(&s->queue.commands);
    s->queue = (dkv_redis_queue){0};
    forget_watch(s);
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

bool dkv_redis_enqueue(session *s, dkv_args args) {
    size_t len = s->queue.commands.len;
    for (size_t i = 0; i < args.n; i++) len += 4 + args.at[i].len;
    if (len > DKV_RESP_COMMAND_MAX) {
        return dkv_redis_fail(s,
                              "ERR more than 16 MiB of commands since MULTI: use several batches");
    }
    dkv_redis_check(s, dkv_commands_add(&s->queue.commands, args));
    s->queue.n++;
    int64_t number;
    if (dkv_redis_has(args, 0, "SELECT") && dkv_slice_is_number(args.at[1], &number) &&
        number >= 0 && number < DKV_DATABASES && dkv_redis_has_batches(s)) {
        s->queue.database = (uint8_t)number;
    }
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
    if (s->queue.has_failed) return "EXECABORT Transaction discarded because of previous errors.";
    if (s->watch.state == DKV_REDIS_WATCH_FAILED) {
        return "EXECABORT Transaction discarded because WATCH has failed.";
    }
    if (s->watch.state != DKV_REDIS_WATCHES_MANY) return NULL;
    return "EXECABORT Transaction discarded because dkv can watch only one key.";
}

bool dkv_redis_execute(session *s, dkv_args args) {
    (void)args;
    if (!s->queue.is_open) return object(s, "ERR EXEC without MULTI");
    const char *error = why_aborted(s);
    if (error) {
        dkv_redis_multi_end(s);
        return object(s, error);
    }
    s->exec = malloc(sizeof *s->exec);
    s->is_broken |= !s->exec;
    if (!s->exec) return true;
    *s->exec = (dkv_redis_exec){.commands = s->queue.commands,
                                .left = dkv_buf_slice(&s->queue.commands),
                                .n = s->queue.n,
                                .watch = s->watch};
    s->queue = (dkv_redis_queue){0};
    s->watch = (dkv_redis_watch){0};
    s->n_writes += 2; /* no client may repeat these commands on its own, without their WATCH */
    return true;
}

/* ---- WATCH ---- */

static bool are_all(dkv_args args, dkv_slice key) {
    for (size_t i = 1; i < args.n; i++) {
        if (!dkv_slice_eq(args.at[i], key)) return false;
    }
    return true;
}

/* After a WATCH that has failed, the client may try the same key again. */
bool dkv_redis_watch_key(session *s, dkv_args args) {
    dkv_redis_watch *watch = &s->watch;
    if (s->queue.is_open) return object(s, "ERR WATCH inside MULTI is not allowed");
    if (dkv_redis_must_wait(s, args.at[1], DKV_REDIS_READS)) return false;
    if (watch->state == DKV_REDIS_UNWATCHED) {
        watch->database = s->database;
        dkv_redis_check(s, dkv_buf_append(&watch->key, args.at[1]));
    }
    if (!dkv_redis_has_batches(s)) {
        watch->state = DKV_REDIS_WATCH_FAILED;
        return object(s, "ERR WATCH needs feature level 2: run `dkv upgrade finish`");
    }
    if (watch->database != s->database || !are_all(args, dkv_buf_slice(&watch->key))) {
        watch->state = DKV_REDIS_WATCHES_MANY;
    }
    if (watch->state == DKV_REDIS_WATCHED || watch->state == DKV_REDIS_WATCHES_MANY) {
        return dkv_redis_say_ok(s);
    }
    watch->state = DKV_REDIS_WATCH_ASKED;
    dkv_redis_send_batch(s, dkv_redis_batch_new(s, args.at[1]), DKV_REDIS_WATCHING, 0);
    return true;
}

bool dkv_redis_unwatch(session *s, dkv_args args) {
    (void)args;
    forget_watch(s);
    return dkv_redis_say_ok(s);
}
