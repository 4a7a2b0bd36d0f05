/* CLIENT INFO, LIST, KILL and UNBLOCK. They concern the sessions of this node and dkv's own clients
 * (stats/stats.h). A user who is no operator sees, closes and unblocks only its own connections.
 *
 * With dkv_redis.is_standalone, LIST asks all members (pubsub.c). Answers have a limit, so a long
 * list comes in parts, by the remainders of the ids. The question has these bytes:
 *
 *   1   DKV_REDIS_CLIENTS_TOPIC
 *   8   the asker's id
 *   2   the part
 *   2   the number of parts
 *   1   whether the asker sees all users
 *   the rest: a list of names: the user that it sees otherwise, and the arguments after LIST */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "redis/answers/internal.h"
#include "redis/blocking/internal.h"
#include "redis/commands/internal.h"

#define IDS_MAX 1024u /* after LIST ID */
#define HEAD 14u
#define NAMES_MAX (2 + IDS_MAX) /* in a question */
#define SPLITS_MAX 3u           /* each makes eight times as many parts */

typedef dkv_redis_session session;

/* A connection of either kind. */
typedef struct client {
    dkv_stats_client *counts; /* NULL: there is no further one */
    session *session;         /* NULL: one of dkv's own clients */
} client;

/* Which clients a command means. Zero in the last group of fields: all that the asker sees. */
typedef struct filter {
    uint64_t asker; /* its id */
    bool sees_all;
    dkv_slice seen_user; /* unless it sees all */

    dkv_args ids;
    const dkv_slice *address, *user, *type;
    int64_t least_age_s;
    bool skips_self;
    uint16_t part, n_parts;
} filter;

/* ---- finding ---- */

static filter filter_for(session *s) {
    dkv_viewer viewer = dkv_redis_viewer_of(s);
    const char *user = dkv_stats_user_of(s->caller);
    if (!dkv_viewer_sees_user(viewer, user)) return (filter){.asker = s->number};
    return (filter){
        .asker = s->number, .sees_all = viewer.is_operator, .seen_user = dkv_slice_of(user)};
}

static client own_clients(const dkv_redis *redis) {
    dkv_stats_client *oldest = redis->stats ? redis->stats->clients : NULL;
    while (oldest && oldest->next) oldest = oldest->next;
    return (client){oldest, NULL};
}

/* The sessions come first. In each kind, the oldest one does. */
static client first_client(const dkv_redis *redis) {
    session *s = redis->sessions;
    while (s && s->next) s = s->next;
    return s ? (client){&s->client, s} : own_clients(redis);
}

static client next_client(const dkv_redis *redis, client one) {
    if (!one.session) return (client){one.counts->prev, NULL};
    session *next = one.session->prev;
    return next ? (client){&next->client, next} : own_clients(redis);
}

static uint64_t seconds_since(const dkv_redis *redis, int64_t then_ns) {
    const dkv_stats *stats = redis->stats;
    return stats ? (uint64_t)(*stats->options.now_ns - then_ns) / 1000000000 : 0;
}

static const char *address_of(client one) {
    return one.counts->caller ? one.counts->caller->address : "";
}

static bool has_id(dkv_args ids, uint64_t id) {
    int64_t number;
    for (size_t i = 0; i < ids.n; i++) {
        if (dkv_slice_is_number(ids.at[i], &number) && (uint64_t)number == id) return true;
    }
    return !ids.n;
}

static bool is_type(dkv_slice word) {
    static const char *const types[] = {"normal", "pubsub", "master", "replica", "slave"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if (dkv_slice_is_word(word, types[i])) return true;
    }
    return false;
}

static bool matches(dkv_redis *redis, const filter *f, client one) {
    const session *other = one.session;
    dkv_slice user = dkv_slice_of(dkv_stats_user_of(one.counts->caller));
    const char *type = other && other->subscriber.bytes ? "pubsub" : "normal";
    bool is_seen = f->sees_all || dkv_slice_eq(f->seen_user, user);
    redis->work_bytes += DKV_REDIS_COMMAND_BYTES;
    if (other && (other->is_stranger || other->is_broken)) return false;
    if (one.counts->id == f->asker ? f->skips_self : !is_seen) return false;
    if (f->n_parts && one.counts->id % f->n_parts != f->part) return false;
    return has_id(f->ids, one.counts->id) && (!f->type || dkv_slice_is_word(*f->type, type)) &&
           (!f->address || dkv_slice_eq(*f->address, dkv_slice_of(address_of(one)))) &&
           (!f->user || dkv_slice_eq(*f->user, user)) &&
           seconds_since(redis, one.counts->since_ns) >= (uint64_t)f->least_age_s;
}

/* ---- INFO and LIST ---- */

static const char *flag_of(const session *s) {
    if (s->is_monitor) return "O";
    const char *usual = s->tracker.mode ? "t" : s->no_touch ? "T" : "N";
    if (s->tracker.prefixes.n) usual = "tB";
    bool is_blocked = s->sleeper || s->replication.wait.is_active;
    return s->queue.is_open ? "x" : is_blocked ? "b" : s->subscriber.bytes ? "P" : usual;
}

#define WHOLE(buf) (int)(buf).len, (buf).len ? (const char *)(buf).data : ""

/* The name in a certificate may have any characters, but a field is one word. */
static void copy_word(const char *from, char to[DKV_CALLER_MAX + 1]) {
    snprintf(to, DKV_CALLER_MAX + 1, "%s", from);
    for (; *to; to++) {
        if ((uint8_t)*to <= ' ' || (uint8_t)*to > '~') *to = '?';
    }
}

static int print_client(const dkv_redis *redis, uint64_t asker, dkv_buf *text, client one) {
    static const session own = {.protocol = 2, .library = {(uint8_t *)"dkv", 3, 0}};
    const session *of = one.session ? one.session : &own;
    const dkv_stats_client *counts = one.counts;
    char user[DKV_CALLER_MAX + 1], *line;
    assert(counts);
    bool is_asker = counts->id == asker;
    copy_word(dkv_stats_user_of(counts->caller), user);
    int len = asprintf(
        &line,
        "id=%" PRIu64 " addr=%s name=%.*s age=%" PRIu64 " idle=%" PRIu64
        " flags=%s db=%u sub=%zu psub=%zu multi=%d qbuf=0 qbuf-free=0 argv-mem=0 obl=0 oll=0 "
        "omem=%zu tot-mem=%zu cmd=%s user=%s resp=%u lib-name=%.*s lib-ver=%.*s tot-cmds=%" PRIu64
        "\n",
        counts->id, address_of(one), WHOLE(of->name), seconds_since(redis, counts->since_ns),
        is_asker ? 0 : seconds_since(redis, counts->latest_ns), flag_of(of), of->database,
        of->subscriber.entries[DKV_CHANNEL].len, of->subscriber.entries[DKV_CHANNEL_PATTERN].len,
        of->queue.is_open ? (int)of->queue.n : -1, of->out.len, dkv_redis_memory(of),
        is_asker           ? "client"
        : counts->commands ? redis->stats->commands[counts->command].name
                           : "NULL",
        user, of->protocol, WHOLE(of->library), WHOLE(of->library_version), counts->commands);
    if (len < 0) return DKV_ERR_NO_MEMORY;
    int err = dkv_buf_append(text, (dkv_slice){(uint8_t *)line, (size_t)len});
    free(line);
    return err;
}

static int print_clients(dkv_redis *redis, const filter *f, dkv_buf *text) {
    int err = DKV_OK;
    for (client one = first_client(redis); !err && one.counts; one = next_client(redis, one)) {
        if (matches(redis, f, one)) err = print_client(redis, f->asker, text, one);
    }
    return err;
}

static bool answer_lines(session *s, dkv_buf *text) {
    dkv_redis_begin(s);
    dkv_redis_lines(s, dkv_buf_slice(text));
    dkv_buf_free(text);
    return true;
}

bool dkv_redis_client_info(session *s, dkv_args args) {
    dkv_buf text = {0};
    (void)args;
    dkv_redis_check(s, print_client(s->redis, s->number, &text, (client){&s->client, s}));
    return answer_lines(s, &text);
}

/* Takes the arguments after LIST. Returns false if their syntax is wrong. */
static bool read_selection(dkv_args words, filter *f) {
    if (words.n > 1 && words.n <= 1 + IDS_MAX && dkv_redis_has(words, 0, "ID")) {
        f->ids = (dkv_args){words.at + 1, words.n - 1};
    } else if (words.n == 2 && dkv_redis_has(words, 0, "TYPE")) {
        f->type = &words.at[1];
    }
    return !words.n || f->ids.n || f->type;
}

int dkv_redis_answer_for_clients(dkv_redis *redis, dkv_slice question, dkv_buf *to) {
    if (question.len < HEAD) return DKV_OK;
    dkv_slice list = {question.data + HEAD, question.len - HEAD}, names[NAMES_MAX];
    size_t n = 0;
    while (n < NAMES_MAX && dkv_redis_next_name(&list, &names[n])) n++;
    if (!n) return DKV_OK;
    filter f = {.asker = dkv_le64(question.data + 1),
                .part = dkv_le16(question.data + 9),
                .n_parts = dkv_le16(question.data + 11),
                .sees_all = question.data[13],
                .seen_user = names[0]};
    return read_selection((dkv_args){names + 1, n - 1}, &f) ? print_clients(redis, &f, to) : DKV_OK;
}

/* Adds the next part to subscriber.answers. Returns false if the command must wait. */
static bool ask_for_part(session *s, const filter *f, dkv_args words, uint16_t n_parts) {
    if (s->subscriber.has_answers) return true;
    uint8_t head[HEAD] = {DKV_REDIS_CLIENTS_TOPIC};
    dkv_buf question = {0};
    dkv_put_le64(head + 1, f->asker);
    dkv_put_le16(head + 9, s->subscriber.part);
    dkv_put_le16(head + 11, n_parts);
    head[13] = f->sees_all;
    dkv_redis_check(s, dkv_buf_append(&question, (dkv_slice){head, HEAD}));
    dkv_redis_check(s, dkv_redis_add_name(&question, f->seen_user));
    for (size_t i = 0; i < words.n; i++)
        dkv_redis_check(s, dkv_redis_add_name(&question, words.at[i]));
    dkv_publication asked = {.payload = dkv_buf_slice(&question), .kind = DKV_PUBLICATION_ASKS};
    s->subscriber.is_asking = true;
    s->in_flight++;
    s->redis->port->broadcast(s, DKV_REDIS_ASKS, &asked);
    dkv_buf_free(&question);
    return !s->subscriber.is_asking;
}

/* Fills subscriber.answers, or subscriber.refusal. Returns false if the command must wait. */
static bool ask_members(session *s, const filter *f, dkv_args words) {
    dkv_redis_subscriber *self = &s->subscriber;
    for (uint16_t n_parts; self->part < (n_parts = (uint16_t)(1u << 3 * self->n_splits));) {
        if (!ask_for_part(s, f, words, n_parts)) return false;
        self->has_answers = false;
        self->part++;
        if (!self->refusal.len) continue;
        if (self->n_splits == SPLITS_MAX) break;
        uint8_t n_splits = self->n_splits;
        dkv_redis_forget_reply(s);
        self->n_splits = (uint8_t)(n_splits + 1);
    }
    return true;
}

/* A node that cannot ask, for example because it is stopping, lists its own clients. */
static bool list_clients(session *s, const filter *f, dkv_args words) {
    dkv_redis_subscriber *self = &s->subscriber;
    bool asks = s->redis->is_standalone &&
                dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_CLIENT_LISTS);
    if (self->is_asking || (asks && !ask_members(s, f, words))) return false;
    if (!asks || self->refusal.len) {
        dkv_redis_forget_reply(s);
        dkv_redis_check(s, print_clients(s->redis, f, &self->answers));
    }
    answer_lines(s, &self->answers);
    dkv_redis_forget_reply(s);
    return true;
}

/* CLIENT LIST [TYPE type | ID id ...] */
bool dkv_redis_client_list(session *s, dkv_args args) {
    dkv_args words = {args.at + 2, args.n - 2};
    filter f = filter_for(s);
    if (!read_selection(words, &f)) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    if (f.type && !is_type(*f.type))
        return dkv_redis_fail(s, "ERR Unknown client type '%.*s'", DKV_REDIS_QUOTED(*f.type));
    for (size_t i = 0; i < f.ids.n; i++) {
        int64_t id;
        if (!dkv_slice_is_number(f.ids.at[i], &id))
            return dkv_redis_fail(s, "ERR Invalid client ID");
    }
    return list_clients(s, &f, words);
}

/* ---- KILL ---- */

/* Reads the option at `i`, which has a value. Returns an error, or NULL. */
static const char *read_option(dkv_args args, size_t i, filter *f) {
    const dkv_slice *value = &args.at[i + 1];
    int64_t id;
    if (dkv_redis_has(args, i, "ID")) {
        f->ids = (dkv_args){value, 1};
        if (!dkv_slice_is_number(*value, &id) || id < 1)
            return "ERR client-id should be greater than 0";
    } else if (dkv_redis_has(args, i, "MAXAGE")) {
        if (!dkv_slice_is_number(*value, &f->least_age_s) || f->least_age_s < 1)
            return "ERR maxage should be greater than 0";
    } else if (dkv_redis_has(args, i, "TYPE")) {
        f->type = value;
        if (!is_type(*value)) return "ERR Unknown client type: dkv has normal and pubsub";
    } else if (dkv_redis_has(args, i, "ADDR")) {
        f->address = value;
    } else if (dkv_redis_has(args, i, "USER")) {
        f->user = value;
    } else if (dkv_redis_has(args, i, "SKIPME")) {
        f->skips_self = dkv_slice_is_word(*value, "yes");
        if (!f->skips_self && !dkv_slice_is_word(*value, "no")) return DKV_REDIS_SYNTAX;
    } else {
        return "ERR syntax error: CLIENT KILL has ID, ADDR, USER, TYPE, MAXAGE and SKIPME";
    }
    return NULL;
}

static void close_client(session *s, client one) {
    if (!one.session) {
        one.counts->close(one.counts);
    } else if (one.session == s) {
        s->closes = true;
    } else {
        one.session->is_broken = true;
        dkv_redis_wake(one.session);
    }
}

/* CLIENT KILL address, or CLIENT KILL option value ... */
bool dkv_redis_client_kill(session *s, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    bool has_options = args.n > 3;
    if (has_options && args.n % 2) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    filter f = filter_for(s);
    f.address = has_options ? NULL : &args.at[2];
    f.skips_self = has_options;
    for (size_t i = 2; has_options && i < args.n; i += 2) {
        const char *error = read_option(args, i, &f);
        if (error) return dkv_redis_fail(s, "%s", error);
    }
    dkv_viewer viewer = dkv_redis_viewer_of(s);
    if (viewer.is_operator && !dkv_redis_may(s, DKV_REDIS_CLOSES_CLIENTS, (dkv_slice){0}, why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    int64_t n = 0;
    for (client one = first_client(s->redis), next; one.counts; one = next) {
        next = next_client(s->redis, one);
        if (!matches(s->redis, &f, one)) continue;
        close_client(s, one);
        n++;
    }
    if (!has_options) return n ? dkv_redis_say_ok(s) : dkv_redis_fail(s, "ERR No such client");
    dkv_redis_begin(s);
    dkv_redis_number(s, n);
    return true;
}

/* ---- UNBLOCK ---- */

/* Answers with an error, and returns true, if the client may not unblock this session. */
static bool refuse_unblock(session *s, const session *other) {
    char why[DKV_DETAIL_MAX];
    dkv_viewer as_user = {s->caller, .is_operator = false};
    return !dkv_viewer_sees_user(as_user, dkv_stats_user_of(other->caller)) &&
           !dkv_redis_may(s, DKV_REDIS_CLOSES_CLIENTS, (dkv_slice){0}, why) &&
           dkv_redis_fail(s, "NOPERM %s, or unblock those of other users", why);
}

/* CLIENT UNBLOCK id [TIMEOUT | ERROR] */
bool dkv_redis_client_unblock(session *s, dkv_args args) {
    int64_t id;
    bool with_error = dkv_redis_has(args, 3, "ERROR");
    if (args.n > 4) return dkv_redis_fail_arity(s, "client|unblock");
    if (args.n == 4 && !with_error && !dkv_redis_has(args, 3, "TIMEOUT"))
        return dkv_redis_fail(s, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    if (!dkv_slice_is_number(args.at[2], &id)) return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    if (dkv_redis_has_due(s)) return false; /* the client that wakes up finds the earlier writes */
    if (s->unblocking == DKV_REDIS_UNBLOCKS_NOBODY) {
        session *other = dkv_redis_session_of(s->redis, (uint64_t)id);
        if (other && refuse_unblock(s, other)) return true;
        if (other) dkv_redis_pop_unblock(s, other, with_error);
        if (other && dkv_replication_unblock(other, with_error))
            s->unblocking = DKV_REDIS_HAS_UNBLOCKED;
    }
    if (s->unblocking == DKV_REDIS_UNBLOCK_WAITS) return false;
    dkv_redis_begin(s);
    dkv_redis_number(s, s->unblocking == DKV_REDIS_HAS_UNBLOCKED);
    s->unblocking = DKV_REDIS_UNBLOCKS_NOBODY;
    return true;
}
