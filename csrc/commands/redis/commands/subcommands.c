/* The subcommands of the commands that a session performs itself, their HELP, and the errors for
 * all others. Those of OBJECT and its like are in value/subcommands.h. */
#include <stdio.h>

#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"
#include "value/subcommands.h"

typedef dkv_redis_session session;
typedef dkv_redis_subcommand subcommand;

static dkv_redis_begin_command help, list_nothing;

enum {
    ADMIN = DKV_REDIS_IS_ADMIN,
    IMMEDIATE = DKV_REDIS_IS_IMMEDIATE,
};

#define HELP(command) \
    { command, "help", help, 2, 0, "" }

/* Those of one command follow each other, and HELP is the last one. */
const subcommand dkv_redis_subcommands[] = {
    {"acl", "whoami", dkv_redis_who_am_i, 2, 0, ""},
    HELP("acl"),
    {"client", "caching", dkv_redis_client_caching, 3, IMMEDIATE, "YES|NO"},
    {"client", "getname", dkv_redis_client_get_name, 2, 0, ""},
    {"client", "getredir", dkv_redis_client_get_redirection, 2, 0, ""},
    {"client", "id", dkv_redis_client_id, 2, 0, ""},
    {"client", "info", dkv_redis_client_info, 2, 0, ""},
    {"client", "kill", dkv_redis_client_kill, -3, ADMIN,
     "address | [ID id] [ADDR address] [USER name] [TYPE type] [MAXAGE seconds] [SKIPME yes|no]"},
    {"client", "list", dkv_redis_client_list, -2, ADMIN, "[TYPE type | ID id ...]"},
    {"client", "no-evict", dkv_redis_client_no_evict, 3, ADMIN, "ON|OFF"},
    {"client", "no-touch", dkv_redis_client_no_touch, 3, 0, "ON|OFF"},
    {"client", "reply", dkv_redis_client_reply, 3, IMMEDIATE, "ON|OFF|SKIP"},
    {"client", "setinfo", dkv_redis_client_set_info, 4, 0, "LIB-NAME|LIB-VER text"},
    {"client", "setname", dkv_redis_client_set_name, 3, 0, "name"},
    {"client", "tracking", dkv_redis_client_tracking, -3, IMMEDIATE,
     "ON|OFF [REDIRECT id] [BCAST [PREFIX prefix]...] [OPTIN|OPTOUT] [NOLOOP]"},
    {"client", "trackinginfo", dkv_redis_client_tracking_info, 2, 0, ""},
    {"client", "unblock", dkv_redis_client_unblock, -3, ADMIN, "id [TIMEOUT|ERROR]"},
    HELP("client"),
    {"cluster", "info", NULL, 2, 0, ""},
    {"cluster", "myid", NULL, 2, 0, ""},
    {"cluster", "nodes", NULL, 2, 0, ""},
    {"cluster", "shards", NULL, 2, 0, ""},
    {"cluster", "slots", NULL, 2, 0, ""},
    HELP("cluster"),
    {"command", "count", NULL, 2, 0, ""},
    {"command", "docs", NULL, -2, 0, "[name ...]"},
    {"command", "getkeys", NULL, -3, 0, "name argument ..."},
    {"command", "getkeysandflags", NULL, -3, 0, "name argument ..."},
    {"command", "info", NULL, -2, 0, "[name ...]"},
    {"command", "list", NULL, -2, 0, "[FILTERBY PATTERN pattern | ACLCAT category | MODULE name]"},
    HELP("command"),
    {"config", "get", dkv_redis_config_get, -3, ADMIN, "pattern ..."},
    {"config", "set", dkv_redis_config_set, -4, ADMIN,
     "notify-keyspace-events letters | slowlog-log-slower-than microseconds"},
    HELP("config"),
    {"function", "delete", dkv_redis_function_change, 3, DKV_REDIS_IS_WRITE, "library"},
    {"function", "flush", dkv_redis_function_change, -2, DKV_REDIS_IS_WRITE, "[ASYNC|SYNC]"},
    {"function", "kill", dkv_redis_script, 2, 0, ""},
    {"function", "list", dkv_redis_function_list, -2, 0, "[LIBRARYNAME pattern] [WITHCODE]"},
    {"function", "load", dkv_redis_function_change, -3, DKV_REDIS_IS_WRITE, "[REPLACE] code"},
    {"function", "stats", dkv_redis_function_stats, 2, 0, ""},
    HELP("function"),
    {"latency", "latest", list_nothing, 2, ADMIN, ""},
    HELP("latency"),
    {"module", "list", list_nothing, 2, ADMIN, ""},
    HELP("module"),
    {"pubsub", "channels", NULL, -2, 0, "[pattern]"},
    {"pubsub", "numpat", NULL, 2, 0, ""},
    {"pubsub", "numsub", NULL, -2, 0, "[channel ...]"},
    {"pubsub", "shardchannels", NULL, -2, 0, "[pattern]"},
    {"pubsub", "shardnumsub", NULL, -2, 0, "[channel ...]"},
    HELP("pubsub"),
    {"script", "exists", NULL, -3, 0, "sha1 ..."},
    {"script", "flush", NULL, -2, 0, "[ASYNC|SYNC]"},
    {"script", "kill", NULL, 2, 0, ""},
    {"script", "load", NULL, 3, 0, "source"},
    HELP("script"),
    {"sentinel", "get-master-addr-by-name", NULL, 3, ADMIN, "name"},
    {"sentinel", "master", NULL, 3, ADMIN, "name"},
    {"sentinel", "masters", NULL, 2, ADMIN, ""},
    {"sentinel", "myid", NULL, 2, ADMIN, ""},
    {"sentinel", "replicas", NULL, 3, ADMIN, "name"},
    {"sentinel", "sentinels", NULL, 3, ADMIN, "name"},
    {"sentinel", "slaves", NULL, 3, ADMIN, "name"},
    HELP("sentinel"),
    {"slowlog", "get", NULL, -2, ADMIN, "[count]"},
    {"slowlog", "len", NULL, 2, ADMIN, ""},
    {"slowlog", "reset", NULL, 2, ADMIN, ""},
    HELP("slowlog"),
    {0},
};

/* The commands of which Redis has more subcommands. The error lists those of dkv, and then this. */
static const char *const advice[][2] = {
    {"acl", ": users are in the configuration file"},
    {"client", ""},
    {"cluster", "; `dkv plan` changes a cluster"},
    {"config", "; dkv is configured by its file, see dkv-node(8)"},
    {"function", "; `dkv export` and `dkv import` copy libraries"},
    {"latency", ": use `dkv top`"},
    {"module", ": dkv cannot load modules"},
    {"script", ""},
    {"sentinel", "; nodes fail over by themselves"},
    {"slowlog", ""},
};

/* The command has subcommands. */
static const subcommand *first_of(const dkv_redis_own *own) {
    const subcommand *row = dkv_redis_subcommands;
    while (strcmp(row->command, own->name) != 0) row++;
    return row;
}

static size_t count_before_help(const subcommand *first) {
    size_t n = 0;
    while (first[n].begin != help) n++;
    return n;
}

const subcommand *dkv_redis_subcommand_find(const dkv_redis_own *own, dkv_slice name) {
    for (const subcommand *row = first_of(own);; row++) {
        if (dkv_slice_is_word(name, row->name)) return row;
        if (row->begin == help) return NULL;
    }
}

static bool help(session *s, dkv_args args) {
    const subcommand *first = first_of(s->own);
    size_t n = count_before_help(first) + 1;
    (void)args;
    dkv_redis_begin(s);
    dkv_redis_array(s, n);
    for (const subcommand *row = first; row < first + n; row++) {
        char line[200];
        snprintf(line, sizeof line, "%s %s%s%s", dkv_in_capitals(row->command).text,
                 dkv_in_capitals(row->name).text, row->arguments[0] ? " " : "", row->arguments);
        dkv_redis_status(s, line);
    }
    return true;
}

/* Like a Redis without modules, and whose latency monitor is off. */
static bool list_nothing(session *s, dkv_args args) {
    (void)args;
    dkv_redis_begin(s);
    dkv_redis_array(s, 0);
    return true;
}

/* "CLIENT has GETNAME, ID and INFO", the advice, and a NUL. */
static void print_known(session *s, dkv_buf *text, const dkv_redis_own *own, const char *more) {
    const subcommand *first = first_of(own);
    size_t n = count_before_help(first);
    dkv_redis_print(s, text, "%s has%s", dkv_in_capitals(own->name).text, n == 1 ? " only" : "");
    for (size_t i = 0; i < n; i++) {
        const char *before = !i ? "" : i + 1 < n ? "," : " and";
        dkv_redis_print(s, text, "%s %s", before, dkv_in_capitals(first[i].name).text);
    }
    dkv_redis_print(s, text, "%s.%c", more, 0);
}

bool dkv_redis_refuse_subcommand(session *s, const dkv_redis_command *found) {
    const dkv_redis_own *own = found->own;
    const char *more = NULL;
    dkv_buf text = {0};
    if (found->sub) {
        return dkv_redis_fail(s, "ERR wrong number of arguments for '%s|%s' command", own->name,
                              found->sub->name);
    }
    if (own->begin == dkv_redis_cluster && s->redis->is_standalone)
        return dkv_redis_cluster(s, found->args); /* clients probe with any subcommand */
    for (size_t i = 0; i < sizeof advice / sizeof *advice; i++) {
        if (strcmp(advice[i][0], own->name) == 0) more = advice[i][1];
    }
    if (more) {
        print_known(s, &text, own, more);
    } else {
        dkv_redis_print(s, &text, "Try %s HELP.%c", dkv_in_capitals(own->name).text, 0);
    }
    if (!s->is_broken) dkv_redis_fail_subcommand(s, found->args, (const char *)text.data);
    dkv_buf_free(&text);
    return true;
}
