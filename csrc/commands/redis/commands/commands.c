/* The commands that a session performs itself, and how it finds and begins any command. */
#include <assert.h>
#include <ctype.h>
#include <stdio.h>

#include "base/glob.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

static dkv_redis_begin_command command;

static bool accept(session *s, dkv_args args) {
    (void)args;
    return dkv_redis_say_ok(s);
}

enum {
    WRITE = DKV_REDIS_IS_WRITE,
    IMMEDIATE = DKV_REDIS_IS_IMMEDIATE,
    STRANGERS = DKV_REDIS_IS_FOR_STRANGERS,
    BARRIER = DKV_REDIS_IS_BARRIER,
    FASTER = DKV_REDIS_IS_FASTER,
    SCRIPT = DKV_REDIS_NAMES_SCRIPT,
    FUNCTION = DKV_REDIS_NAMES_FUNCTION,
    SUBSCRIBERS = DKV_REDIS_IS_FOR_SUBSCRIBERS,
    HAS_SUBCOMMANDS = DKV_REDIS_HAS_SUBCOMMANDS,
    SHARDED = DKV_REDIS_IS_SHARDED,
    PATTERNS = DKV_REDIS_HAS_PATTERNS,
    SELECTS = DKV_REDIS_SELECTS,
    OPENS_QUEUE = DKV_REDIS_OPENS_QUEUE,
    ENDS_QUEUE = DKV_REDIS_ENDS_QUEUE,
    WATCHES = DKV_REDIS_WATCHES,
    ANY_NUMBER = DKV_REDIS_TAKES_ANY_NUMBER,
    ADMIN = DKV_REDIS_IS_ADMIN,
    PASSWORD = DKV_REDIS_HAS_PASSWORD,
    NAMES = DKV_REDIS_HAS_NAMES,
};

#define RIGHT(right, scope) DKV_REDIS_##right, DKV_REDIS_FOR_##scope
#define NO_RIGHT 0, 0

/* Those with a key_step also have a row in value/table.c, which serves if they name only one key,
 * and in transactions. Their rights are there, like those of a SCRIPT. MULTI never queues an
 * IMMEDIATE command, so its function alone checks its rights. */
static const dkv_redis_own owns[] = {
    {"acl", NULL, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"auth", dkv_redis_auth, -2, 0, STRANGERS | BARRIER | PASSWORD, NO_RIGHT},
    {"client", NULL, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"cluster", dkv_redis_cluster, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"command", command, -1, 0, HAS_SUBCOMMANDS | NAMES, NO_RIGHT},
    {"config", NULL, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"dbsize", dkv_redis_dbsize, 1, 0, BARRIER, RIGHT(LISTS, COUNT)},
    {"del", dkv_redis_del, -2, 1, WRITE | BARRIER | ANY_NUMBER, NO_RIGHT},
    {"discard", dkv_redis_discard, 1, 0, IMMEDIATE | ENDS_QUEUE, NO_RIGHT},
    {"dkv.exec", dkv_redis_execute_large, -1, 0, IMMEDIATE | ENDS_QUEUE | NAMES, NO_RIGHT},
    {"dkv.levels", dkv_redis_set_levels, -4, 0, IMMEDIATE, NO_RIGHT},
    {"dkv.map", dkv_redis_check_map, 3, 0, 0, NO_RIGHT},
    {"echo", dkv_redis_echo, 2, 0, 0, NO_RIGHT},
    {"evalsha", dkv_redis_no_script, -3, 0, WRITE | SCRIPT | BARRIER | NAMES, NO_RIGHT},
    {"evalsha_ro", dkv_redis_no_script, -3, 0, SCRIPT | BARRIER | NAMES, NO_RIGHT},
    {"exec", dkv_redis_execute, 1, 0, IMMEDIATE | ENDS_QUEUE, NO_RIGHT},
    {"exists", dkv_redis_exists, -2, 1, BARRIER | ANY_NUMBER, NO_RIGHT},
    {"fcall", dkv_redis_no_function, -3, 0, WRITE | SCRIPT | FUNCTION | BARRIER | NAMES, NO_RIGHT},
    {"fcall_ro", dkv_redis_no_function, -3, 0, SCRIPT | FUNCTION | BARRIER | NAMES, NO_RIGHT},
    {"flushall", dkv_redis_flush_all, -1, 0, WRITE | BARRIER, RIGHT(CLEARS, ALL)},
    {"flushdb", dkv_redis_flush, -1, 0, WRITE | BARRIER, RIGHT(CLEARS, ALL)},
    {"function", NULL, -2, 0, BARRIER | HAS_SUBCOMMANDS | NAMES, RIGHT(RUNS_SCRIPTS, ALL)},
    {"hello", dkv_redis_hello, -1, 0, STRANGERS | BARRIER | PASSWORD, NO_RIGHT},
    {"info", dkv_redis_info, -1, 0, 0, NO_RIGHT},
    {"keys", dkv_redis_keys, 2, 0, BARRIER | NAMES, RIGHT(LISTS, PATTERN)},
    {"latency", NULL, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"mget", dkv_redis_mget, -2, 1, FASTER | BARRIER | ANY_NUMBER, NO_RIGHT},
    {"module", NULL, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"monitor", dkv_redis_monitor, 1, 0, ADMIN, NO_RIGHT},
    {"mset", dkv_redis_mset, -3, 2, WRITE | FASTER | BARRIER | ANY_NUMBER, NO_RIGHT},
    {"multi", dkv_redis_multi, 1, 0, IMMEDIATE | OPENS_QUEUE, NO_RIGHT},
    {"object", dkv_redis_frequency, -3, 0, DKV_REDIS_HAS_FREQ | NAMES, NO_RIGHT},
    {"ping", dkv_redis_ping, -1, 0, SUBSCRIBERS, NO_RIGHT},
    {"psubscribe", dkv_redis_subscribe, -2, 0, IMMEDIATE | SUBSCRIBERS | PATTERNS | NAMES,
     NO_RIGHT},
    {"publish", dkv_redis_publish, 3, 0, NAMES, RIGHT(PUBLISHES, NAME)},
    {"pubsub", dkv_redis_pubsub, -2, 0, HAS_SUBCOMMANDS | NAMES, NO_RIGHT},
    {"punsubscribe", dkv_redis_unsubscribe, -1, 0, IMMEDIATE | SUBSCRIBERS | PATTERNS | NAMES,
     NO_RIGHT},
    {"quit", dkv_redis_quit, -1, 0, IMMEDIATE | STRANGERS | SUBSCRIBERS, NO_RIGHT},
    {"randomkey", dkv_redis_random_key, 1, 0, BARRIER, RIGHT(LISTS, ALL)},
    {"readonly", accept, 1, 0, 0, NO_RIGHT},
    {"readwrite", accept, 1, 0, 0, NO_RIGHT},
    {"reset", dkv_redis_reset, 1, 0, IMMEDIATE | STRANGERS | SUBSCRIBERS, NO_RIGHT},
    {"role", dkv_redis_role, 1, 0, 0, NO_RIGHT},
    {"scan", dkv_redis_scan, -2, 0, BARRIER | NAMES, RIGHT(LISTS, MATCH)},
    {"script", dkv_redis_script, -2, 0, BARRIER | HAS_SUBCOMMANDS | NAMES,
     RIGHT(RUNS_SCRIPTS, ALL)},
    {"select", dkv_redis_select, 2, 0, BARRIER | SELECTS, NO_RIGHT},
    {"sentinel", dkv_redis_sentinel_command, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"slowlog", dkv_redis_slow_log, -2, 0, HAS_SUBCOMMANDS, NO_RIGHT},
    {"spublish", dkv_redis_publish, 3, 0, SHARDED | NAMES, RIGHT(PUBLISHES, NAME)},
    {"ssubscribe", dkv_redis_subscribe, -2, 0, IMMEDIATE | SUBSCRIBERS | SHARDED | NAMES, NO_RIGHT},
    {"subscribe", dkv_redis_subscribe, -2, 0, IMMEDIATE | SUBSCRIBERS | NAMES, NO_RIGHT},
    {"sunsubscribe", dkv_redis_unsubscribe, -1, 0, IMMEDIATE | SUBSCRIBERS | SHARDED | NAMES,
     NO_RIGHT},
    {"time", dkv_redis_time, 1, 0, 0, NO_RIGHT},
    {"touch", dkv_redis_touch, -2, 1, BARRIER | ANY_NUMBER, NO_RIGHT},
    {"unlink", dkv_redis_del, -2, 1, WRITE | BARRIER | ANY_NUMBER, NO_RIGHT},
    {"unsubscribe", dkv_redis_unsubscribe, -1, 0, IMMEDIATE | SUBSCRIBERS | NAMES, NO_RIGHT},
    {"unwatch", dkv_redis_unwatch, 1, 0, 0, NO_RIGHT},
    {"wait", dkv_redis_wait_for, 3, 0, 0, NO_RIGHT},
    {"waitaof", dkv_redis_wait_for_disks, 4, 0, 0, NO_RIGHT},
    {"watch", dkv_redis_watch_key, -2, 1, IMMEDIATE | WATCHES | NAMES, NO_RIGHT},
};

#define N_OWNS (sizeof owns / sizeof *owns)

/* ---- finding ---- */

const dkv_redis_own *dkv_redis_find_own(dkv_slice name) {
    return dkv_redis_owns_find((dkv_redis_owns){owns, N_OWNS}, name);
}

/* Stops at the second key. */
static int note_key(void *user, const dkv_named_key *key) {
    dkv_named_key *first = user;
    if (!first->key.len) *first = *key;
    return first->database != key->database || !dkv_slice_eq(first->key, key->key);
}

static void find_keys(session *s, dkv_redis_command *found) {
    const dkv_command *row = found->row;
    dkv_named_key first = {0};
    /* A read of streams that names no valid key fails on any other one, and says why. */
    size_t key_at = row->keys == DKV_KEYS_STREAMS ? 0 : row->key_at;
    bool is_help = dkv_command_is_help(row, found->args);
    found->key = row->is_script || is_help ? first.key : found->args.at[key_at];
    /* A transaction takes no key, those that a run finds, or too many repetitions of one. */
    if (is_help || dkv_command_has_patterns(row, found->args) ||
        found->args.n > DKV_RESP_ARGS_USUAL) {
        found->has_several_keys = true;
    } else if (row->keys != DKV_KEYS_ONE) {
        found->has_several_keys = dkv_command_keys(row, s->database, found->args, note_key, &first);
        if (first.key.len) found->key = first.key;
    }
    /* The empty key has no replicas, so its commands are transactions without a key. */
    found->has_several_keys |= !row->is_script && !found->key.len;
    if (row->is_script && !found->has_several_keys) {
        found->habit = dkv_redis_script_habit(s, found);
        found->has_several_keys = found->habit == DKV_REDIS_STRAYS;
    }
    found->has_one_key = !found->has_several_keys && (!row->is_script || found->key.len);
}

/* A function that does not write needs only the rights and the way of EVAL_RO. */
static void take_function(session *s, dkv_redis_command *found, const dkv_function *function) {
    if (!function) return;
    found->function = function;
    found->source = function->code;
    found->row = function->flags & DKV_FUNCTION_NO_WRITES
                     ? dkv_command_find(dkv_slice_of("eval_ro"))
                     : dkv_redis_row_of_script(found->own);
    found->own = NULL;
    find_keys(s, found);
}

bool dkv_redis_find_function(session *s, dkv_redis_command *found) {
    if (!dkv_redis_pin_libraries(s)) return false;
    if (s->pin.copy)
        take_function(s, found, dkv_functions_find(&s->pin.copy->index, found->args.at[1]));
    return true;
}

dkv_redis_command dkv_redis_find(session *s, dkv_args args) {
    dkv_redis_command found = {
        .args = args, .own = dkv_redis_find_own(args.at[0]), .row = dkv_command_find(args.at[0])};
    if (!found.own && !found.row) return found;
    if (dkv_redis_is(&found, DKV_REDIS_HAS_FREQ)) {
        if (args.n == 3 && dkv_redis_has(args, 1, "FREQ")) found.row = NULL;
        if (found.row) found.own = NULL;
    }
    if (dkv_redis_is(&found, HAS_SUBCOMMANDS) && args.n > 1) {
        found.sub = dkv_redis_subcommand_find(found.own, args.at[1]);
        found.fits = found.sub && dkv_arity_allows(found.sub->arity, args.n);
        return found;
    }
    found.fits =
        found.own ? dkv_arity_allows(found.own->arity, args.n) : dkv_command_fits(found.row, args);
    if (!found.fits) return found;
    if (dkv_redis_is(&found, FUNCTION)) {
        take_function(s, &found, dkv_redis_function_find(s, args.at[1]));
        return found;
    }
    if (dkv_redis_is(&found, SCRIPT)) {
        found.source = dkv_redis_script_find(s, args.at[1]);
        if (!found.source.data) return found;
        found.row = dkv_redis_row_of_script(found.own);
        found.own = NULL;
    }
    if (found.row) find_keys(s, &found);
    return found;
}

/* ---- counting ---- */

/* A command with two rows has one number, and EVALSHA and FCALL count as EVAL. */
static uint16_t number_of(dkv_stats *stats, const dkv_redis_command *found) {
    const dkv_redis_own *own = found->own;
    const dkv_command *row = found->row;
    if (!row && own->flags & SCRIPT) row = dkv_redis_row_of_script(own);
    if (!row && own->flags & DKV_REDIS_HAS_FREQ) row = dkv_command_find(dkv_slice_of(own->name));
    if (row) return dkv_stats_number_of(row);
    if (own->begin == dkv_redis_execute) return DKV_STATS_EXEC;
    size_t number = DKV_STATS_FIRST_ROW + dkv_commands_n + (size_t)(own - owns);
    assert(number < DKV_STATS_COMMANDS_MAX);
    stats->commands[number].name = own->name;
    return (uint16_t)number;
}

void dkv_redis_tally(session *s, const dkv_redis_command *found, bool is_refused) {
    dkv_stats *stats = s->redis->stats;
    if (!stats || (!found->own && !found->row)) return;
    if (is_refused) {
        stats->commands[number_of(stats, found)].rejected++;
    } else {
        dkv_stats_count(stats, &s->client, number_of(stats, found));
    }
}

/* ---- showing ---- */

/* As in Redis, a SELECT appears in the database that it chooses. */
static void show_in(session *s, uint8_t *database, const dkv_redis_command *found) {
    if (dkv_redis_is(found, SELECTS)) dkv_database_read(found->args.at[1], database);
    dkv_redis_monitors_show(s, *database, found);
}

/* Queued commands appear just before their EXEC. */
void dkv_redis_show(session *s, const dkv_redis_command *found) {
    uint8_t database = s->database;
    if (s->queue.is_open && !dkv_redis_is(found, IMMEDIATE)) return;
    bool executes = dkv_redis_is(found, ENDS_QUEUE) && found->own->begin != dkv_redis_discard;
    if (executes && !s->queue.has_failed) {
        dkv_buf room = {0};
        dkv_args args;
        dkv_slice left = dkv_buf_slice(&s->queue.commands);
        while (left.len && !dkv_commands_next(&left, &room, &args)) {
            dkv_redis_command queued = dkv_redis_find(s, args);
            show_in(s, &database, &queued);
        }
        dkv_buf_free(&room);
    }
    show_in(s, &database, found);
}

/* ---- beginning ---- */

static bool begin_own(session *s, const dkv_redis_command *found) {
    s->own = found->own;
    bool has_own = found->sub && found->sub->begin;
    if (!(has_own ? found->sub->begin : found->own->begin)(s, found->args)) return false;
    if (s->many && s->redis->stats) {
        dkv_slice key = found->own->key_step ? found->args.at[1] : (dkv_slice){0};
        dkv_redis_time_many(s, number_of(s->redis->stats, found), key);
    }
    return true;
}

static bool refuse_subscriber(session *s, const char *name, const dkv_redis_command *found) {
    char more[24] = "";
    dkv_args args = found->args;
    if (args.n > 1 && (found->row ? found->row->has_subcommands
                                  : dkv_redis_is(found, HAS_SUBCOMMANDS | DKV_REDIS_HAS_FREQ)))
        snprintf(more, sizeof more, "|%.*s", DKV_REDIS_QUOTED(args.at[1]));
    for (char *at = more; *at; at++) *at = (char)tolower((unsigned char)*at);
    return dkv_redis_fail(
        s,
        "ERR Can't execute '%s%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / "
        "QUIT / RESET are allowed in this context",
        name, more);
}

static size_t longest_of(dkv_args args) {
    size_t len = 0;
    for (size_t i = 0; i < args.n; i++) len = args.at[i].len > len ? args.at[i].len : len;
    return len;
}

/* An unknown script or function has the limits of a known one: clients load it after its error. */
static bool has_limits_of_row(const dkv_redis_command *found) {
    return found->row || dkv_redis_is(found, SCRIPT);
}

/* Only values, items and publications may be long. A part of an import or a payload may have
 * several. */
static bool is_too_long(const dkv_redis_command *found) {
    if (found->row && found->row->is_script && found->args.at[1].len > DKV_VALUE_MAX) return true;
    if (found->row && found->row->takes_packed) return false;
    bool takes_long = has_limits_of_row(found) || found->own->begin == dkv_redis_publish;
    return longest_of(found->args) > (takes_long ? DKV_LONG_MAX : DKV_VALUE_MAX);
}

static bool refuse_unfit(session *s, const char *name, const dkv_redis_command *found) {
    if (dkv_redis_is(found, HAS_SUBCOMMANDS) && found->args.n > 1)
        return dkv_redis_refuse_subcommand(s, found);
    if (!found->own || found->own->begin != dkv_redis_execute)
        return dkv_redis_refuse_count(s, name, found);
    dkv_redis_multi_end(s);
    return dkv_redis_fail(s,
                          "EXECABORT Transaction discarded because of: wrong number of arguments "
                          "for 'exec' command");
}

bool dkv_redis_refuse(session *s, const dkv_redis_command *found) {
    if (s->is_stranger && !dkv_redis_is(found, STRANGERS)) return dkv_redis_refuse_stranger(s);
    if (!found->own && !found->row) return dkv_redis_refuse_unknown(s, found->args);
    const char *name = found->own ? found->own->name : found->row->name;
    if (!found->fits) return refuse_unfit(s, name, found);
    if (s->is_long && is_too_long(found)) return dkv_redis_fail(s, DKV_REDIS_TOO_LONG);
    if (found->args.n > DKV_RESP_ARGS_USUAL && !dkv_redis_is(found, ANY_NUMBER) &&
        !(has_limits_of_row(found) && dkv_redis_has_heavy(s))) {
        return dkv_redis_fail(s,
                              "ERR the command is too long: '%s' takes at most 65,536 arguments; "
                              "nothing was changed: send fewer items at once",
                              name);
    }
    return dkv_redis_only_listens(s) && !dkv_redis_is(found, SUBSCRIBERS) &&
           refuse_subscriber(s, name, found);
}

/* The beginning of all keys or channels that the command concerns. */
static dkv_slice start_of(dkv_redis_scope scope, dkv_args args) {
    if (scope == DKV_REDIS_FOR_NAME) return args.at[1];
    dkv_slice pattern = scope == DKV_REDIS_FOR_PATTERN ? args.at[1] : dkv_slice_of("*");
    for (size_t i = 2; scope == DKV_REDIS_FOR_MATCH && i + 1 < args.n; i += 2) {
        if (dkv_redis_has(args, i, "MATCH")) pattern = args.at[i + 1];
    }
    pattern.len = dkv_glob_prefix(pattern);
    return pattern;
}

typedef struct permit {
    session *s;
    unsigned rights;
    char *why;
} permit;

static int forbids(void *user, const dkv_named_key *key) {
    const permit *asked = user;
    unsigned rights = key->writes ? asked->rights : asked->rights & ~(unsigned)DKV_REDIS_WRITES;
    return !dkv_redis_may_in(asked->s, key->database, rights, key->key, asked->why);
}

static bool may_use_keys(session *s, const dkv_command *row, dkv_args args, char *why) {
    permit asked = {s, dkv_redis_rights_for(row, args), why};
    if (row->is_script && !dkv_redis_may(s, DKV_REDIS_RUNS_SCRIPTS, (dkv_slice){0}, why))
        return false;
    return !dkv_command_keys(row, s->database, args, forbids, &asked);
}

static bool may_run_own(session *s, const dkv_redis_command *found, char *why) {
    const dkv_redis_own *own = found->own;
    if (own->flags & SCRIPT) return may_use_keys(s, dkv_redis_row_of_script(own), found->args, why);
    if (own->scope == DKV_REDIS_FOR_COUNT && dkv_redis_may_count(s, s->database)) return true;
    return !own->right || dkv_redis_may(s, own->right, start_of(own->scope, found->args), why);
}

bool dkv_redis_may_run(session *s, const dkv_redis_command *found, char *why) {
    dkv_request plain;
    if (dkv_redis_is_plain(found->args, &plain)) {
        unsigned right = plain.op == DKV_OP_PUT ? DKV_REDIS_WRITES : DKV_REDIS_READS;
        return dkv_redis_may(s, right, plain.key, why);
    }
    return found->row ? may_use_keys(s, found->row, found->args, why) : may_run_own(s, found, why);
}

bool dkv_redis_refuse_forbidden(session *s, const dkv_redis_command *found) {
    char why[DKV_DETAIL_MAX];
    uint8_t selected = s->database;
    s->database = s->queue.database; /* the owner checks the rights for this one */
    bool may = dkv_redis_may_run(s, found, why);
    s->database = selected;
    return !may && dkv_redis_fail(s, "NOPERM %s", why);
}

bool dkv_redis_is_for_batch(const dkv_redis_command *found) {
    dkv_request request;
    return found->has_one_key && !dkv_redis_is(found, FASTER) &&
           !dkv_redis_is_plain(found->args, &request);
}

bool dkv_redis_perform(session *s, const dkv_redis_command *found) {
    dkv_request request;
    if (dkv_redis_is_plain(found->args, &request)) return dkv_redis_send_plain(s, &request);
    if (dkv_redis_is_for_batch(found)) {
        if (dkv_redis_must_wait(s, found->key, dkv_redis_rights_of(found->row))) return false;
        dkv_redis_batch *batch = dkv_redis_batch_new(s, found->key);
        if (batch) dkv_redis_batch_add(s, batch, found);
        dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
        return true;
    }
    bool has_long = s->is_long && found->row && longest_of(found->args) > DKV_VALUE_MAX;
    if (found->own && !has_long) return begin_own(s, found);
    if (!found->has_several_keys && !has_long && dkv_redis_script_run(s, found)) return true;
    return dkv_redis_transact(s, found);
}

static bool command(session *s, dkv_args args) {
    return dkv_redis_descriptions(s, (dkv_redis_owns){owns, N_OWNS}, args);
}
