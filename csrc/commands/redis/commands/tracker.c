/* What a client sees of tracking (tracking.h): CLIENT TRACKING, its relatives, and the notices. */
#include <stdlib.h>

#include "redis/answers/inbox.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

#define CHANNEL "__redis__:invalidate"
#define NOTICE_BYTES 64u     /* without its key */
#define UNASKED_BYTES 65536u /* of `out`: up to here, notices need no leave of the owner */
#define HOW_TO_UPGRADE "start all nodes of a new cluster, or run `dkv upgrade finish`"

typedef dkv_redis_session session;

/* NULL unless there is such a session with the same user: no other may learn the names of keys. */
static session *find_target(session *s, uint64_t number) {
    session *target = dkv_redis_session_of(s->redis, number);
    if (!target || target->is_stranger || target->is_broken || target->closes) return NULL;
    bool is_same = strcmp(dkv_stats_user_of(s->caller), dkv_stats_user_of(target->caller)) == 0;
    return is_same ? target : NULL;
}

/* ---- notices ---- */

static bool is_within_answer(const session *s) {
    return dkv_inbox_is_moving(s) || dkv_redis_is_within_answer(s);
}

/* `key` is NULL for all keys, here and below. */
static size_t notice_bytes(const dkv_slice *key) {
    return NOTICE_BYTES + (key ? key->len : 0);
}

static void put_notice(session *s, dkv_buf *to, const dkv_slice *key) {
    const char *head = s->protocol == 3 ? ">2\r\n$10\r\ninvalidate\r\n"
                                        : "*3\r\n$7\r\nmessage\r\n$20\r\n" CHANNEL "\r\n";
    dkv_redis_check(s, dkv_buf_append(to, dkv_slice_of(head)));
    if (key) dkv_redis_check(s, dkv_resp_put_number(to, '*', 1));
    dkv_redis_check(s, key ? dkv_resp_put_string(to, *key) : dkv_resp_put_null(to, s->protocol));
    s->redis->tracking.n_notices++;
    s->redis->work_bytes += notice_bytes(key);
}

/* In RESP 2, only a subscriber can tell a notice from an answer. */
static void redirect(session *target, const dkv_slice *key) {
    const dkv_redis_port *port = target->redis->port;
    if (target->is_broken || (target->protocol == 2 && !dkv_redis_only_listens(target))) return;
    if (port->may_push && !port->may_push(target, notice_bytes(key))) {
        target->redis->channels.n_slow++;
        target->is_broken = true;
    } else {
        bool overtakes = target->protocol == 3 && !is_within_answer(target);
        put_notice(target, overtakes ? &target->out : dkv_inbox_target(target, false), key);
    }
    dkv_redis_wake(target);
}

static void lose_target(session *s) {
    s->tracker.has_lost_target = true;
    if (s->protocol == 2) return;
    s->is_broken |=
        dkv_buf_append(&s->out, dkv_slice_of(">2\r\n$21\r\ntracking-redir-broken\r\n")) ||
        dkv_resp_put_number(&s->out, ':', (int64_t)s->tracker.target);
}

bool dkv_redis_send_notices(session *s) {
    const dkv_slice *key = dkv_redis_tracking_next(s);
    s->tracker.awaits_out = false;
    if ((!key && !s->tracker.owes_null) || is_within_answer(s)) return true;
    session *target = s->tracker.target ? find_target(s, s->tracker.target) : NULL;
    for (; (key || s->tracker.owes_null) && !s->is_broken; key = dkv_redis_tracking_next(s)) {
        s->tracker.awaits_out = s->out.len > UNASKED_BYTES && !dkv_redis_may_go_on(s);
        if (s->tracker.awaits_out) return false;
        if (s->tracker.owes_null) key = NULL;
        s->tracker.owes_null = false;
        if (target) {
            redirect(target, key);
        } else if (s->tracker.target) {
            lose_target(s);
        } else if (s->protocol == 3) {
            put_notice(s, &s->out, key);
        }
        if (key) dkv_redis_tracking_told(s);
    }
    return true;
}

/* ---- CLIENT TRACKING ---- */

typedef struct options {
    dkv_tracking_mode mode;
    int64_t target;
    bool has_no_loop;
    bool has_bcast;
    dkv_slice *prefixes; /* has room for all arguments, and is zeroed */
    size_t n_prefixes;
} options;

/* These return an error, or NULL. */
static const char *read_target(session *s, dkv_slice id, options *out) {
    if (out->target) return "ERR A client can only redirect to a single other client";
    if (!dkv_slice_is_number(id, &out->target)) return DKV_REDIS_NO_INTEGER;
    if (find_target(s, (uint64_t)out->target)) return NULL;
    return "ERR The client ID you want redirect to does not exist: both connections need the same "
           "node and the same user";
}

static const char *read_options(session *s, dkv_args args, options *out) {
    const char *error = NULL;
    for (size_t i = 3; i < args.n && !error; i++) {
        bool is_in = dkv_redis_has(args, i, "OPTIN");
        if (is_in || dkv_redis_has(args, i, "OPTOUT")) {
            dkv_tracking_mode mode = is_in ? DKV_TRACKS_MARKED : DKV_TRACKS_UNMARKED;
            if (out->mode != DKV_TRACKS_ALL && out->mode != mode)
                error = "ERR OPTIN and OPTOUT exclude each other";
            out->mode = mode;
        } else if (dkv_redis_has(args, i, "REDIRECT") && i + 1 < args.n) {
            error = read_target(s, args.at[++i], out);
        } else if (dkv_redis_has(args, i, "NOLOOP")) {
            out->has_no_loop = true;
        } else if (dkv_redis_has(args, i, "BCAST")) {
            out->has_bcast = true;
        } else if (dkv_redis_has(args, i, "PREFIX") && i + 1 < args.n) {
            out->prefixes[out->n_prefixes++] = args.at[++i];
        } else {
            error = DKV_REDIS_SYNTAX;
        }
    }
    return error;
}

static const char *check_options(session *s, const options *asked) {
    const dkv_redis_tracker *tracker = &s->tracker;
    uint8_t level = dkv_redis_now_of(s).feature_level;
    if (!s->redis->port->follow) return "ERR this port has no client tracking";
    if (!dkv_has(level, DKV_FEATURE_TRACKING))
        return "ERR CLIENT TRACKING needs feature level 4: " HOW_TO_UPGRADE;
    if (asked->has_bcast && !dkv_has(level, DKV_FEATURE_NAMES))
        return "ERR BCAST needs feature level 5: " HOW_TO_UPGRADE;
    if (asked->n_prefixes && !asked->has_bcast) return "ERR PREFIX needs BCAST";
    if (asked->has_bcast && asked->mode != DKV_TRACKS_ALL)
        return "ERR OPTIN and OPTOUT are not compatible with BCAST";
    if (tracker->mode && asked->has_bcast != (tracker->prefixes.n > 0))
        return "ERR turn tracking off before you switch BCAST on or off";
    if (tracker->mode > DKV_TRACKS_ALL && asked->mode > DKV_TRACKS_ALL &&
        asked->mode != tracker->mode)
        return "ERR turn tracking off before you switch between OPTIN and OPTOUT";
    if (tracker->prefixes.n + asked->n_prefixes > DKV_PREFIXES_MAX)
        return "ERR a connection can track at most 65,536 prefixes";
    return NULL;
}

/* Like dkv_redis_port.follow, and gives the session its prefixes on success. Without any, the empty
 * prefix replaces all others. INVALID: two overlap. */
static int follow_prefixes(session *s, const options *asked) {
    dkv_prefix_set all, kept = asked->n_prefixes ? s->tracker.prefixes : (dkv_prefix_set){0};
    int err = dkv_prefix_set_join(&kept, asked->prefixes, asked->n_prefixes ? asked->n_prefixes : 1,
                                  &all);
    if (err) return err;
    s->redis->work_bytes += all.bytes;
    dkv_slice stem = dkv_prefix_set_stem(&all);
    err = s->redis->port->follow(s, &stem);
    if (err) {
        dkv_prefix_set_free(&all);
    } else {
        dkv_redis_tracking_set_prefixes(s, all);
    }
    return err;
}

static bool turn_on(session *s, options asked) {
    dkv_redis_tracker *tracker = &s->tracker;
    char why[DKV_DETAIL_MAX];
    const char *error = check_options(s, &asked);
    if (error) return dkv_redis_fail(s, "%s", error);
    bool is_node = s->caller && s->caller->is_node; /* it has no user whose rights filter names */
    if (asked.has_bcast && is_node && !dkv_redis_may(s, DKV_REDIS_LISTS, dkv_slice_of(""), why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    int err = asked.has_bcast ? follow_prefixes(s, &asked) : s->redis->port->follow(s, NULL);
    if (err == DKV_ERR_INVALID)
        return dkv_redis_fail(s, "ERR Prefixes for a single client must not overlap");
    tracker->awaits_follower = err == DKV_ERR_BUSY;
    if (tracker->awaits_follower) return false;
    if (err) return dkv_redis_fail(s, "ERR tracking cannot begin: %s", dkv_err_sentence(err));
    s->redis->tracking.n_clients += tracker->mode == DKV_TRACKS_NOTHING;
    tracker->marks_next &= tracker->mode == asked.mode;
    tracker->mode = asked.mode;
    tracker->target = (uint64_t)asked.target;
    tracker->has_no_loop = asked.has_no_loop;
    tracker->has_lost_target = false;
    session *target = asked.target ? find_target(s, tracker->target) : NULL;
    if (target) target->is_target = true;
    return dkv_redis_say_ok(s);
}

/* The reads of a MULTI run before its other commands, which would therefore come too late. */
static bool refuse_in_queue(session *s) {
    return s->queue.is_open &&
           dkv_redis_fail(s, "ERR Command not allowed inside a transaction: send it before MULTI");
}

static bool turn_on_or_off(session *s, dkv_args args, options asked) {
    const char *error = read_options(s, args, &asked);
    if (error) return dkv_redis_fail(s, "%s", error);
    if (dkv_redis_has(args, 2, "ON")) return turn_on(s, asked);
    if (!dkv_redis_has(args, 2, "OFF")) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    dkv_redis_tracking_end(s);
    return dkv_redis_say_ok(s);
}

bool dkv_redis_client_tracking(session *s, dkv_args args) {
    if (refuse_in_queue(s)) return true;
    if (dkv_redis_has_due(s)) return false;
    options asked = {.mode = DKV_TRACKS_ALL, .prefixes = calloc(args.n, sizeof(dkv_slice))};
    s->is_broken |= !asked.prefixes;
    bool has_ended = !asked.prefixes || turn_on_or_off(s, args, asked);
    free(asked.prefixes);
    return has_ended;
}

/* ---- CLIENT CACHING ---- */

bool dkv_redis_client_caching(session *s, dkv_args args) {
    bool is_yes = dkv_redis_has(args, 2, "YES");
    if (refuse_in_queue(s)) return true;
    if (!is_yes && !dkv_redis_has(args, 2, "NO")) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    if (s->tracker.mode != (is_yes ? DKV_TRACKS_MARKED : DKV_TRACKS_UNMARKED)) {
        return dkv_redis_fail(s, "ERR CLIENT CACHING %s needs CLIENT TRACKING ON %s",
                              is_yes ? "YES" : "NO", is_yes ? "OPTIN" : "OPTOUT");
    }
    s->tracker.marks_next = true;
    return dkv_redis_say_ok(s);
}

bool dkv_redis_tracker_choose(session *s, dkv_args args) {
    dkv_redis_tracker *tracker = &s->tracker;
    if (!s->queue.is_open)
        tracker->tracks_now = tracker->marks_next == (tracker->mode == DKV_TRACKS_MARKED);
    return tracker->marks_next && !dkv_redis_has(args, 0, "CLIENT");
}

/* ---- CLIENT GETREDIR and TRACKINGINFO ---- */

static void put_target(session *s) {
    dkv_redis_number(s, s->tracker.mode ? (int64_t)s->tracker.target : -1);
}

bool dkv_redis_client_get_redirection(session *s, dkv_args args) {
    (void)args;
    dkv_redis_begin(s);
    put_target(s);
    return true;
}

bool dkv_redis_client_tracking_info(session *s, dkv_args args) {
    const dkv_redis_tracker *tracker = &s->tracker;
    bool is_in = tracker->mode == DKV_TRACKS_MARKED;
    const char *flags[6] = {tracker->mode ? "on" : "off"};
    size_t n = 1;
    (void)args;
    if (tracker->prefixes.n) flags[n++] = "bcast";
    if (tracker->mode > DKV_TRACKS_ALL) flags[n++] = is_in ? "optin" : "optout";
    if (tracker->marks_next) flags[n++] = is_in ? "caching-yes" : "caching-no";
    if (tracker->has_no_loop) flags[n++] = "noloop";
    if (tracker->has_lost_target) flags[n++] = "broken_redirect";
    dkv_redis_begin(s);
    dkv_redis_map(s, 3);
    dkv_redis_text(s, "flags");
    dkv_redis_set(s, n);
    for (size_t i = 0; i < n; i++) dkv_redis_text(s, flags[i]);
    dkv_redis_text(s, "redirect");
    put_target(s);
    dkv_redis_text(s, "prefixes");
    dkv_redis_array(s, tracker->prefixes.n);
    for (size_t i = 0; i < tracker->prefixes.n; i++) dkv_redis_bytes(s, tracker->prefixes.all[i]);
    return true;
}
