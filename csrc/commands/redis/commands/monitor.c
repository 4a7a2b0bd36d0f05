/* MONITOR: a line for each command that a Redis client of this node begins.
 *
 * 1. Only an admin becomes a monitor, and one that loses this right is closed at the next line.
 * 2. No line has a password. As in Redis, commands for administrators have no line at all.
 * 3. A monitor gets only the name of a command unless it may read all its keys or channels. The
 *    arguments of a script and the patterns of SORT can name any key, so they need the right for
 *    the whole database.
 * 4. Lines cannot wait. They travel through the inbox like publications, with the same limits, so
 *    a monitor that reads too slowly is closed. */
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>

#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

#define SHOWN_MAX 65536u /* bytes of the arguments in one line, before they are quoted */
#define REDACTED " \"(redacted)\""

typedef dkv_redis_session session;

bool dkv_redis_monitor(session *s, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    (void)args;
    if (s->exec) return dkv_redis_fail(s, "ERR MONITOR isn't allowed for DENY BLOCKING client");
    if (!dkv_redis_may(s, DKV_REDIS_MONITORS, (dkv_slice){0}, why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    if (!s->is_monitor) {
        s->next_monitor = s->redis->monitors;
        s->redis->monitors = s;
        s->is_monitor = true;
    }
    return dkv_redis_say_ok(s);
}

void dkv_redis_monitor_end(session *s) {
    if (!s->is_monitor) return;
    session **link = &s->redis->monitors;
    while (*link != s) link = &(*link)->next_monitor;
    *link = s->next_monitor;
    s->is_monitor = false;
}

/* ---- lines ---- */

static int add_text(dkv_buf *line, const char *text) {
    return dkv_buf_append(line, dkv_slice_of(text));
}

static int add_quoted(dkv_buf *line, dkv_slice bytes) {
    static const char special[] = "\\\"\n\r\t\a\b", letters[] = "\\\"nrtab";
    int err = dkv_buf_reserve(line, 4 * bytes.len + 3);
    if (err) return err;
    char *at = (char *)line->data + line->len;
    *at++ = ' ';
    *at++ = '"';
    for (size_t i = 0; i < bytes.len; i++) {
        uint8_t byte = bytes.data[i];
        const char *found = memchr(special, byte, sizeof special - 1);
        if (found) {
            *at++ = '\\';
            *at++ = letters[found - special];
        } else if (byte >= ' ' && byte <= '~') {
            *at++ = (char)byte;
        } else {
            *at++ = '\\';
            *at++ = 'x';
            *at++ = "0123456789abcdef"[byte >> 4];
            *at++ = "0123456789abcdef"[byte & 15];
        }
    }
    *at++ = '"';
    line->len = (size_t)(at - (char *)line->data);
    return DKV_OK;
}

/* Rule 2. A client may put its password in a wrong place, so a login shows only the version of
 * HELLO, the words of its options, and the name of the client. */
static bool is_secret(const dkv_redis_command *command, size_t i) {
    dkv_args args = command->args;
    if (!i || !dkv_redis_is(command, DKV_REDIS_HAS_PASSWORD)) return false;
    if (dkv_redis_has(args, i - 1, "AUTH") || (i > 1 && dkv_redis_has(args, i - 2, "AUTH")))
        return true;
    if (i == 1 && args.at[1].len == 1 && isdigit(args.at[1].data[0])) return false;
    return !dkv_redis_has(args, i, "AUTH") && !dkv_redis_has(args, i, "SETNAME") &&
           !dkv_redis_has(args, i - 1, "SETNAME");
}

static int add_arguments(dkv_buf *line, const dkv_redis_command *command) {
    char text[48];
    size_t room = SHOWN_MAX, left_out = 0;
    int err = DKV_OK;
    for (size_t i = 1; i < command->args.n && !err; i++) {
        dkv_slice shown = command->args.at[i];
        if (!room) {
            left_out += shown.len;
            continue;
        }
        bool hides = is_secret(command, i);
        if (hides) shown.len = 0;
        if (shown.len > room) {
            left_out = shown.len - room;
            shown.len = room;
        }
        err = hides ? add_text(line, REDACTED) : add_quoted(line, shown);
        room -= shown.len < room ? shown.len + 1 : room; /* empty ones count too */
    }
    snprintf(text, sizeof text, " \"... (%zu more bytes)\"", left_out);
    return err || !left_out ? err : add_text(line, text);
}

/* NO_MEMORY. */
static int make_line(session *s, uint8_t database, const dkv_redis_command *command, bool is_whole,
                     dkv_buf *line) {
    char head[64 + DKV_CALLER_MAX];
    uint64_t ms = dkv_redis_now_of(s).ms;
    snprintf(head, sizeof head, "+%" PRIu64 ".%03u000 [%u %s]", ms / 1000, (unsigned)(ms % 1000),
             database, s->caller ? s->caller->address : "");
    int err = add_text(line, head);
    if (!err) err = add_quoted(line, command->args.at[0]);
    if (!err) err = is_whole ? add_arguments(line, command) : add_text(line, REDACTED);
    if (!err) err = add_text(line, "\r\n");
    if (err) dkv_buf_free(line);
    return err;
}

/* ---- rule 3 ---- */

typedef struct sight {
    dkv_viewer viewer;
    size_t n_keys;
} sight;

static int hides_key(void *user, const dkv_named_key *key) {
    sight *seen = user;
    seen->n_keys++;
    return !dkv_viewer_sees_key(seen->viewer, key->database, key->key);
}

static bool sees_arguments(const session *monitor, uint8_t database,
                           const dkv_redis_command *command) {
    sight seen = {{monitor->caller, .is_operator = true}, 0};
    dkv_args args = command->args;
    if (args.n == 1) return true;
    if (command->row) {
        if (dkv_command_keys(command->row, database, args, hides_key, &seen)) return false;
        bool names_more = command->row->is_script || dkv_command_has_patterns(command->row, args);
        return (seen.n_keys && !names_more) ||
               dkv_viewer_sees_key(seen.viewer, database, (dkv_slice){0});
    }
    if (command->own->scope == DKV_REDIS_FOR_NAME) args.n = 2; /* the rest is a message */
    for (size_t i = command->sub ? 2 : 1; i < args.n; i++) {
        if (dkv_redis_is(command, DKV_REDIS_HAS_NAMES) &&
            !dkv_viewer_sees_key(seen.viewer, database, args.at[i]))
            return false;
    }
    return true;
}

/* ---- showing ---- */

static bool has_lost_right(const session *monitor) {
    const dkv_user *user = monitor->caller ? monitor->caller->user : NULL;
    return user && (user->is_removed || !user->is_admin);
}

void dkv_redis_monitors_show(session *s, uint8_t database, const dkv_redis_command *command) {
    const dkv_redis_port *port = s->redis->port;
    dkv_buf lines[2] = {0}; /* without and with the arguments */
    if (dkv_redis_is(command, DKV_REDIS_IS_ADMIN)) return;
    for (session *monitor = s->redis->monitors; monitor; monitor = monitor->next_monitor) {
        if (monitor->closes || monitor->is_broken) continue;
        if (has_lost_right(monitor)) {
            monitor->closes = true;
        } else {
            bool is_whole = sees_arguments(monitor, database, command);
            dkv_buf *line = &lines[is_whole];
            monitor->is_broken = (!line->len && make_line(s, database, command, is_whole, line)) ||
                                 (port->may_push && !port->may_push(monitor, line->len)) ||
                                 dkv_buf_append(&monitor->subscriber.inbox, dkv_buf_slice(line));
            s->redis->work_bytes += 4 * line->len + command->args.n;
        }
        dkv_redis_wake(monitor);
    }
    dkv_buf_free(&lines[0]);
    dkv_buf_free(&lines[1]);
}
