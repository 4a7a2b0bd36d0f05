/* Commands about the connection: who the client is, and how it wants its answers. */
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

#define WRONG_NAME "ERR Client names cannot contain spaces, newlines or special characters."

typedef dkv_redis_session session;

bool dkv_redis_echo(session *s, dkv_args args) {
    dkv_redis_begin(s);
    dkv_redis_bytes(s, args.at[1]);
    return true;
}

bool dkv_redis_ping(session *s, dkv_args args) {
    if (args.n > 2) return dkv_redis_fail_arity(s, "ping");
    if (dkv_redis_only_listens(s)) {
        dkv_redis_begin(s);
        dkv_redis_array(s, 2);
        dkv_redis_text(s, "pong");
        dkv_redis_bytes(s, args.n == 2 ? args.at[1] : (dkv_slice){0});
        return true;
    }
    if (args.n == 2) return dkv_redis_echo(s, args);
    dkv_redis_begin(s);
    dkv_redis_status(s, "PONG");
    return true;
}

bool dkv_redis_quit(session *s, dkv_args args) {
    (void)args;
    s->closes = true;
    return dkv_redis_say_ok(s);
}

/* The rights and the feature level are checked for each later command instead: some clients go on
 * after a SELECT that has failed, and would write to the former database. */
bool dkv_redis_select(session *s, dkv_args args) {
    const char *error = dkv_database_read(args.at[1], &s->database);
    return error ? dkv_redis_fail(s, "%s", error) : dkv_redis_say_ok(s);
}

static void set_text(session *s, dkv_buf *text, dkv_slice to) {
    text->len = 0;
    dkv_redis_check(s, dkv_buf_append(text, to));
}

static void set_name(session *s, dkv_slice name) {
    set_text(s, &s->name, name);
    s->sender = 0;
}

bool dkv_redis_reset(session *s, dkv_args args) {
    (void)args;
    if (s->has_logged_in)
        return dkv_redis_fail(s, "ERR RESET cannot undo a login: open a new connection instead");
    if (s->replies != DKV_REDIS_REPLIES_ON && dkv_redis_has_due(s)) return false;
    s->replies = DKV_REDIS_REPLIES_ON;
    dkv_redis_multi_end(s);
    dkv_redis_tracking_end(s);
    dkv_redis_monitor_end(s);
    dkv_redis_channels_end(s);
    s->database = 0;
    s->protocol = 2;
    s->no_touch = false;
    s->levels = (dkv_redis_levels){0};
    set_name(s, (dkv_slice){0});
    dkv_redis_begin(s);
    dkv_redis_status(s, "RESET");
    return true;
}

/* ---- logins ---- */

/* Whether the client needs no password, and none could change its rights. */
static bool is_open(session *s) {
    const dkv_redis_port *port = s->redis->port;
    return !port->log_in || (!s->is_stranger && port->has_users && !port->has_users(s));
}

/* Answers only if the client is refused. Without users, `default` has every password. */
static dkv_redis_login log_in(session *s, const dkv_slice *name, const dkv_slice *password) {
    char error[DKV_REDIS_ERROR_MAX] =
        "WRONGPASS invalid username-password pair or user is disabled.";
    dkv_redis_login login = DKV_REDIS_REFUSED;
    if (!is_open(s)) {
        login = s->redis->port->log_in(s, name, password, error);
        s->sender = 0;
        s->has_logged_in |= login == DKV_REDIS_ACCEPTED;
    } else if (name && dkv_slice_eq(*name, dkv_slice_of("default"))) {
        login = DKV_REDIS_ACCEPTED;
    }
    if (login == DKV_REDIS_REFUSED) dkv_redis_fail(s, "%s", error);
    return login;
}

bool dkv_redis_refuse_stranger(session *s) {
    log_in(s, NULL, NULL);
    return true;
}

/* AUTH [name] password. */
bool dkv_redis_auth(session *s, dkv_args args) {
    if (args.n > 3) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    if (args.n == 2 && is_open(s)) { /* ioredis knows this text, and goes on */
        return dkv_redis_fail(s,
                              "ERR AUTH <password> called without any password configured for the "
                              "default user. Are you sure your configuration is correct?");
    }
    dkv_slice name = args.n == 3 ? args.at[1] : dkv_slice_of("default");
    dkv_redis_login login = log_in(s, &name, &args.at[args.n - 1]);
    if (login == DKV_REDIS_ACCEPTED) dkv_redis_say_ok(s);
    return login != DKV_REDIS_LOGIN_WAITS;
}

bool dkv_redis_who_am_i(session *s, dkv_args args) {
    (void)args;
    dkv_redis_begin(s);
    dkv_redis_text(s, dkv_stats_user_of(s->caller));
    return true;
}

/* ---- HELLO ---- */

/* A name must be one word in the answer to CLIENT LIST. */
static bool is_name(dkv_slice name) {
    for (size_t i = 0; i < name.len; i++) {
        if (name.data[i] <= ' ' || name.data[i] > '~') return false;
    }
    return name.len <= DKV_SHORT_KEY_MAX;
}

/* redis-py's cache demands the name as well as the version. */
static bool greet(session *s) {
    const dkv_redis_port *port = s->redis->port;
    bool claims = (port->claim_version && port->claim_version(s)[0]) ||
                  dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_FIELD_ENDS);
    dkv_redis_begin(s);
    dkv_redis_map(s, 7);
    dkv_redis_pair(s, "server", claims ? "redis" : "dkv");
    dkv_redis_pair(s, "version", dkv_redis_version(s));
    dkv_redis_text(s, "proto");
    dkv_redis_number(s, s->protocol);
    dkv_redis_text(s, "id");
    dkv_redis_number(s, (int64_t)s->number);
    dkv_redis_pair(s, "mode", dkv_redis_mode(s));
    dkv_redis_pair(s, "role", "master");
    dkv_redis_text(s, "modules");
    dkv_redis_array(s, 0);
    return true;
}

/* HELLO [version [AUTH name password] [SETNAME name]]. */
bool dkv_redis_hello(session *s, dkv_args args) {
    int64_t version = s->protocol;
    const dkv_slice *user = NULL, *name = NULL;
    if (args.n > 1 && !dkv_slice_is_number(args.at[1], &version)) {
        return dkv_redis_fail(s, "ERR Protocol version is not an integer or out of range");
    }
    if (version != 2 && version != 3)
        return dkv_redis_fail(s, "NOPROTO unsupported protocol version");
    for (size_t i = 2; i < args.n; i += 2) {
        if (dkv_redis_has(args, i, "AUTH") && i + 2 < args.n) {
            user = &args.at[++i];
        } else if (dkv_redis_has(args, i, "SETNAME") && i + 1 < args.n) {
            name = &args.at[i + 1];
            if (!is_name(*name)) return dkv_redis_fail(s, WRONG_NAME);
        } else {
            return dkv_redis_fail(s, "ERR Syntax error in HELLO option '%.*s'",
                                  DKV_REDIS_QUOTED(args.at[i]));
        }
    }
    dkv_redis_login login = user ? log_in(s, user, user + 1) : DKV_REDIS_ACCEPTED;
    if (login != DKV_REDIS_ACCEPTED) return login != DKV_REDIS_LOGIN_WAITS;
    if (s->is_stranger) return dkv_redis_refuse_stranger(s);
    if (name) set_name(s, *name);
    s->protocol = (uint8_t)version;
    return greet(s);
}

/* ---- CLIENT ---- */

bool dkv_redis_client_set_name(session *s, dkv_args args) {
    if (!is_name(args.at[2])) return dkv_redis_fail(s, WRONG_NAME);
    set_name(s, args.at[2]);
    return dkv_redis_say_ok(s);
}

bool dkv_redis_client_get_name(session *s, dkv_args args) {
    (void)args;
    dkv_redis_begin(s);
    if (s->name.len) {
        dkv_redis_bytes(s, dkv_buf_slice(&s->name));
    } else {
        dkv_redis_null(s);
    }
    return true;
}

bool dkv_redis_client_id(session *s, dkv_args args) {
    (void)args;
    dkv_redis_begin(s);
    dkv_redis_number(s, (int64_t)s->number);
    return true;
}

bool dkv_redis_client_set_info(session *s, dkv_args args) {
    bool is_library = dkv_redis_has(args, 2, "LIB-NAME");
    if (!is_library && !dkv_redis_has(args, 2, "LIB-VER")) {
        return dkv_redis_fail(s, "ERR Unrecognized option '%.*s'", DKV_REDIS_QUOTED(args.at[2]));
    }
    /* Libraries send this on their own, so a text that cannot be listed is no error. */
    dkv_slice text = is_name(args.at[3]) ? args.at[3] : (dkv_slice){0};
    set_text(s, is_library ? &s->library : &s->library_version, text);
    return dkv_redis_say_ok(s);
}

static bool is_on_or_off(dkv_args args) {
    return dkv_redis_has(args, 2, "ON") || dkv_redis_has(args, 2, "OFF");
}

bool dkv_redis_client_no_touch(session *s, dkv_args args) {
    if (!is_on_or_off(args)) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    s->no_touch = dkv_redis_has(args, 2, "ON");
    return dkv_redis_say_ok(s);
}

/* In Redis, it exempts a connection from `maxmemory-clients`. dkv has no such setting, and the
 * limits that bound a node's memory allow no exceptions. */
bool dkv_redis_client_no_evict(session *s, dkv_args args) {
    return is_on_or_off(args) ? dkv_redis_say_ok(s) : dkv_redis_fail(s, DKV_REDIS_SYNTAX);
}

/* The session drops the answers, see session.c. */
bool dkv_redis_client_reply(session *s, dkv_args args) {
    bool is_on = dkv_redis_has(args, 2, "ON"), is_off = dkv_redis_has(args, 2, "OFF");
    if (s->queue.is_open) return dkv_redis_fail(s, "ERR Command not allowed inside a transaction");
    if (!is_on && !is_off && !dkv_redis_has(args, 2, "SKIP"))
        return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    if (dkv_redis_has_due(s)) return false;
    if (is_on) {
        s->replies = DKV_REDIS_REPLIES_ON;
        return dkv_redis_say_ok(s);
    }
    bool stays_off = is_off || s->replies == DKV_REDIS_REPLIES_OFF;
    s->replies = stays_off ? DKV_REDIS_REPLIES_OFF : DKV_REDIS_SKIPS_NEXT;
    return true;
}
