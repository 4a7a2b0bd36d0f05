/* The table `redis` of scripts, which Valkey also calls `server`. */
#include <inttypes.h>
#include <stdio.h>

#include "model/features.h"
#include "model/publication.h"
#include "model/transaction.h"
#include "script/convert.h"
#include "script/layout.h"
#include "script/libraries.h"
#include "value/audience.h"
#include "value/pages.h"
#include "value/subcommands.h"

#define COMMAND_STEPS 10u /* besides the work that the command counts */
#define PUBLISHED_MAX (2u << 20)
#define KEPT_ANSWER_BYTES (4u << 20)
#define VALKEY_VERSION 0x070205 /* later releases have commands that dkv lacks */

#define WRONG_COUNT "ERR Wrong number of args calling Redis command from script"
#define READ_ONLY "ERR Write commands are not allowed from read-only scripts."
#define NEEDS_LEVEL                                                                           \
    "ERR this command needs a higher feature level: upgrade all nodes, and run `dkv upgrade " \
    "finish`"

static void push_error(lua_State *lua, const char *text) {
    lua_pushstring(lua, text);
    dkv_lua_wrap(lua, "err");
}

static int raise_error(lua_State *lua, const char *text) {
    push_error(lua, text);
    return lua_error(lua);
}

/* ---- commands; each function returns an error, or NULL ---- */

/* An error that Redis lacks, see dkv_run.lacks_command. */
static const char *lack(dkv_machine *machine, const char *error) {
    machine->run.lacks_command = true;
    return error;
}

static const char *read_args(lua_State *lua, dkv_machine *machine, dkv_args *args) {
    int n = lua_gettop(lua);
    if (!n) return "ERR Please specify at least one argument for this redis lib call";
    if (dkv_buf_reserve(&machine->args, (size_t)n * sizeof(dkv_slice))) {
        dkv_machine_stop_without_memory(machine);
    }
    dkv_slice *at = (dkv_slice *)machine->args.data;
    for (int i = 1; i <= n; i++) {
        if (lua_type(lua, i) == LUA_TNUMBER) { /* Lua itself would keep only 14 digits */
            char text[DKV_DOUBLE_TEXT];
            double number = lua_tonumber(lua, i);
            int64_t whole = dkv_lua_truncate(number);
            if (whole > 0 && whole < INT64_C(1) << 53 && (double)whole == number) {
                snprintf(text, sizeof text, "%" PRId64, whole); /* the same, but faster */
            } else if (dkv_has(machine->run.feature_level, DKV_FEATURE_SCRIPTS_7_4)) {
                dkv_double_text(number == 0 ? 0 : number, false, text); /* never "-0" */
            } else {
                snprintf(text, sizeof text, "%.17g", number);
            }
            lua_pushstring(lua, text);
            lua_replace(lua, i);
            dkv_machine_charge(machine, DKV_NUMBER_STEPS);
        }
        at[i - 1] = dkv_lua_bytes(lua, i);
        if (!at[i - 1].data)
            return "ERR Lua redis lib command arguments must be strings or integers";
        dkv_machine_charge(machine, 4 + at[i - 1].len / DKV_BYTES_PER_STEP);
    }
    *args = (dkv_args){at, (size_t)n};
    return NULL;
}

static void add_bytes(dkv_machine *machine, dkv_answer_kind kind, dkv_slice bytes) {
    dkv_answers_add(&machine->answers, (dkv_answer){.kind = kind, .bytes = bytes});
}

static const char *tell_time(dkv_machine *machine, dkv_args args) {
    if (args.n != 1) return WRONG_COUNT;
    uint64_t time_us = machine->run.time_us, parts[] = {time_us / 1000000, time_us % 1000000};
    dkv_answers_add(&machine->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = 2});
    for (size_t i = 0; i < 2; i++) {
        char text[24];
        snprintf(text, sizeof text, "%" PRIu64, parts[i]);
        add_bytes(machine, DKV_ANSWER_BYTES, dkv_slice_of(text));
    }
    return NULL;
}

static const char *echo(dkv_machine *machine, dkv_args args) {
    if (args.n != 2) return WRONG_COUNT;
    add_bytes(machine, DKV_ANSWER_BYTES, args.at[1]);
    return NULL;
}

static const char *ping(dkv_machine *machine, dkv_args args) {
    if (args.n > 2) return "ERR wrong number of arguments for 'ping' command";
    if (args.n == 2) return echo(machine, args);
    add_bytes(machine, DKV_ANSWER_STATUS, dkv_slice_of("PONG"));
    return NULL;
}

static const char *list_keys(dkv_machine *machine, dkv_args args) {
    if (args.n != 2) return WRONG_COUNT;
    dkv_script_list_keys(machine, args.at[1]);
    return NULL;
}

static const char *scan(dkv_machine *machine, dkv_args args) {
    if (args.n < 2) return WRONG_COUNT;
    if (!dkv_has(machine->run.feature_level, DKV_FEATURE_SCRIPTS_7_4))
        return lack(machine, NEEDS_LEVEL);
    return dkv_script_scan(machine, args);
}

/* WAIT and WAITAOF. No replica has the script's writes before the commit, so all counts are 0. */
static const char *count_copies(dkv_machine *machine, dkv_args args) {
    uint32_t n = dkv_slice_is_word(args.at[0], "wait") ? 1 : 2;
    int64_t number = 0;
    if (args.n != n + 2) return WRONG_COUNT;
    for (size_t i = 1; i < args.n; i++) {
        if (dkv_slice_is_number(args.at[i], &number)) continue;
        return i <= n ? "ERR value is not an integer or out of range"
                      : "ERR timeout is not an integer or out of range";
    }
    if (number < 0) return "ERR timeout is negative";
    if (n > 1) dkv_answers_add(&machine->answers, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = n});
    while (n--) dkv_answers_add(&machine->answers, (dkv_answer){.kind = DKV_ANSWER_INTEGER});
    return NULL;
}

/* A count costs a round trip and another run, so only a script that takes it gets one. */
static void count_subscribers(dkv_machine *machine, dkv_publication publication) {
    const dkv_run *run = &machine->run;
    dkv_answer count = {.kind = DKV_ANSWER_INTEGER};
    if (run->context->audience && !run->discards_answer &&
        dkv_has(run->feature_level, DKV_FEATURE_LISTENERS))
        count.number = dkv_audience_count(run->context->audience, publication);
    if (count.number < 0) dkv_machine_stop_without_memory(machine);
    dkv_answers_add(&machine->answers, count);
}

/* Nobody gets the publication before the commit. */
static const char *publish(dkv_machine *machine, dkv_args args) {
    const dkv_context *context = machine->run.context;
    if (args.n != 3) return WRONG_COUNT;
    if (machine->run.is_read_only) return READ_ONLY;
    if (!dkv_has(machine->run.feature_level, DKV_FEATURE_SCRIPTS_PUBLISH))
        return lack(machine, NEEDS_LEVEL);
    dkv_publication publication = {args.at[1],
                                   args.at[2],
                                   context->database,
                                   dkv_slice_is_word(args.at[0], "spublish"),
                                   DKV_PUBLICATION_DELIVERS,
                                   NULL};
    if (publication.channel.len > DKV_CHANNEL_MAX || publication.payload.len > DKV_LONG_MAX) {
        dkv_machine_stop_for(
            machine,
            dkv_slice_of(
                "ERR the name of a channel has at most 1,024 bytes, and a message 64 MiB"));
    }
    if (!context->publications) {
        dkv_lack_note(context->lack, DKV_LACKS_KEYSPACE, context->database, (dkv_slice){0});
        dkv_machine_stop(machine, "ERR the script publishes, which needs a transaction");
    }
    if (publication.payload.len > DKV_VALUE_MAX && !context->budget)
        dkv_machine_stop_too_large(machine, DKV_VALUE_MAX, "bytes for a message");
    if (!dkv_grant_allows(context->grant, context->database, publication.channel, true)) {
        return "NOPERM the user may not publish to this channel: name one that it may write";
    }
    size_t before = context->publications->len;
    if (dkv_publications_add(context->publications, &publication)) {
        dkv_machine_stop_without_memory(machine);
    }
    if (context->budget) {
        context->budget->values_bytes += context->publications->len - before;
    } else if (context->publications->len > PUBLISHED_MAX) {
        dkv_machine_stop_too_large(machine, PUBLISHED_MAX, "bytes for what it publishes");
    }
    if (context->publications->len > 2 * DKV_LONG_MAX)
        dkv_machine_stop_at_limit(machine, 2 * DKV_LONG_MAX, "bytes for what it publishes");
    count_subscribers(machine, publication);
    return NULL;
}

#define AS_IN_REDIS "ERR This Redis command is not allowed from script"
static const char NOT_IN_DKV[] =
    "ERR dkv does not allow this command in a script: send it before or after the script";

/* A command that has no row in value/table.c. It has a function or a refusal. */
typedef struct keyless {
    const char *name;
    const char *(*run)(dkv_machine *machine, dkv_args args);
    const char *refusal;
} keyless;

static const keyless keyless_commands[] = {
    {"acl", NULL, AS_IN_REDIS},
    {"auth", NULL, AS_IN_REDIS},
    {"client", NULL, AS_IN_REDIS},
    {"cluster", NULL, NOT_IN_DKV},
    {"command", NULL, NOT_IN_DKV},
    {"config", NULL, AS_IN_REDIS},
    {"dbsize", NULL, NOT_IN_DKV},
    {"discard", NULL, AS_IN_REDIS},
    {"echo", echo, NULL},
    {"evalsha", NULL, AS_IN_REDIS},
    {"evalsha_ro", NULL, AS_IN_REDIS},
    {"exec", NULL, AS_IN_REDIS},
    {"fcall", NULL, AS_IN_REDIS},
    {"fcall_ro", NULL, AS_IN_REDIS},
    {"flushall", NULL, NOT_IN_DKV},
    {"flushdb", NULL, NOT_IN_DKV},
    {"function", NULL, AS_IN_REDIS},
    {"hello", NULL, AS_IN_REDIS},
    {"info", NULL, NOT_IN_DKV},
    {"keys", list_keys, NULL},
    {"monitor", NULL, AS_IN_REDIS},
    {"multi", NULL, AS_IN_REDIS},
    {"ping", ping, NULL},
    {"psubscribe", NULL, AS_IN_REDIS},
    {"publish", publish, NULL},
    {"pubsub", NULL, NOT_IN_DKV},
    {"punsubscribe", NULL, AS_IN_REDIS},
    {"quit", NULL, AS_IN_REDIS},
    {"randomkey", NULL, NOT_IN_DKV},
    {"readonly", NULL, NOT_IN_DKV},
    {"readwrite", NULL, NOT_IN_DKV},
    {"reset", NULL, AS_IN_REDIS},
    {"scan", scan, NULL},
    {"script", NULL, AS_IN_REDIS},
    {"select", NULL, NOT_IN_DKV},
    {"spublish", publish, NULL},
    {"ssubscribe", NULL, AS_IN_REDIS},
    {"subscribe", NULL, AS_IN_REDIS},
    {"sunsubscribe", NULL, AS_IN_REDIS},
    {"time", tell_time, NULL},
    {"unsubscribe", NULL, AS_IN_REDIS},
    {"unwatch", NULL, AS_IN_REDIS},
    {"wait", count_copies, NULL},
    {"waitaof", count_copies, NULL},
    {"watch", NULL, AS_IN_REDIS},
};

static const keyless *find_keyless(dkv_slice name) {
    for (size_t i = 0; i < sizeof keyless_commands / sizeof *keyless_commands; i++) {
        if (dkv_slice_is_word(name, keyless_commands[i].name)) return &keyless_commands[i];
    }
    return NULL;
}

static bool is_only_in_redis(dkv_slice name) {
    static const char *const names[] = {"lastsave", "lolwut", "migrate", "slowlog", "swapdb"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (dkv_slice_is_word(name, names[i])) return true;
    }
    return false;
}

static const char *name_unknown(dkv_machine *machine, dkv_slice name) {
    char shown[65] = {0};
    for (size_t i = 0; i < name.len && i < sizeof shown - 1; i++) {
        shown[i] = (char)(name.data[i] < ' ' || name.data[i] > '~' ? '?' : name.data[i]);
    }
    snprintf(machine->why, sizeof machine->why,
             "ERR Unknown Redis command called from script: '%s'", shown);
    return machine->why;
}

static const char *run_keyless(dkv_machine *machine, dkv_args args) {
    const keyless *command = find_keyless(args.at[0]);
    if (!command) {
        machine->run.lacks_command = is_only_in_redis(args.at[0]);
        return name_unknown(machine, args.at[0]);
    }
    if (command->refusal == NOT_IN_DKV) return lack(machine, NOT_IN_DKV);
    return command->run ? command->run(machine, args) : command->refusal;
}

static const char *refuse_unfit(dkv_machine *machine, const dkv_command *command, dkv_args args) {
    if (!command->has_subcommands || args.n == 1) return WRONG_COUNT;
    const dkv_subcommand *row = dkv_subcommand_find(command, args);
    if (!row) return name_unknown(machine, args.at[1]);
    if (!dkv_arity_allows(row->arity, args.n)) return WRONG_COUNT;
    snprintf(machine->why, sizeof machine->why, "ERR '%s|%s' not supported: %s", row->command,
             row->name, row->text);
    return lack(machine, machine->why);
}

static const char *run_command(dkv_machine *machine, dkv_args args) {
    dkv_run *run = &machine->run;
    const dkv_command *command = dkv_command_find(args.at[0]);
    if (!command) return run_keyless(machine, args);
    if (!dkv_command_fits(command, args) ||
        (command->has_subcommands && !dkv_subcommand_find(command, args)->run))
        return refuse_unfit(machine, command, args);
    if (command->is_script) return AS_IN_REDIS;
    if (command->writes && run->is_read_only && !dkv_command_is_help(command, args))
        return READ_ONLY;
    if (command->level > run->feature_level) return lack(machine, NEEDS_LEVEL);
    dkv_keyspace *keyspace = run->context->keyspace;
    keyspace->work = 0;
    dkv_keyspace_run_one(run->context, args, &machine->answers);
    if (machine->answers.lacks_memory) return NULL;
    if (run->context->lack->kind) {
        dkv_machine_stop(machine,
                         "ERR the script calls '%s' with a further key, which needs a transaction; "
                         "it has changed nothing",
                         command->name);
    }
    if (dkv_pages_is_stuck(run->context->pages)) dkv_machine_stop(machine, "ERR a page is lacking");
    if (machine->answers.is_at_limit) {
        dkv_slice answer = dkv_buf_slice(&machine->answers.encoded);
        run->is_too_large = machine->answers.is_too_large;
        dkv_machine_stop_for(machine, dkv_answers_next(&answer).bytes);
    }
    if (dkv_keyspace_is_full(keyspace, machine->limits))
        dkv_machine_stop_too_large(machine, machine->limits->changed_bytes,
                                   "bytes for the values that it changes");
    dkv_machine_charge(machine, keyspace->work / DKV_WORK_PER_STEP);
    return NULL;
}

/* Pushes the answer. Returns whether it is an error. */
static bool push_result(lua_State *lua) {
    dkv_machine *machine = dkv_machine_of(lua);
    dkv_machine_charge(machine, COMMAND_STEPS);
    machine->answers.encoded.len = 0;
    machine->answers.is_at_limit = machine->answers.is_too_large = false;
    machine->run.lacks_command = false;
    machine->run.discards_answer = dkv_lua_discards_results(lua);
    dkv_args args;
    const char *error = read_args(lua, machine, &args);
    if (!error) error = run_command(machine, args);
    if (error) add_bytes(machine, DKV_ANSWER_ERROR, dkv_slice_of(error));
    if (machine->answers.lacks_memory) dkv_machine_stop_without_memory(machine);
    dkv_slice list = dkv_buf_slice(&machine->answers.encoded);
    lua_settop(lua, 0);
    dkv_lua_push_answer(lua, &list);
    bool is_error = machine->answers.encoded.data[0] == DKV_ANSWER_ERROR;
    if (machine->answers.encoded.cap > KEPT_ANSWER_BYTES) dkv_buf_free(&machine->answers.encoded);
    return is_error;
}

static int call(lua_State *lua) {
    return push_result(lua) ? lua_error(lua) : 1;
}

static int protected_call(lua_State *lua) {
    push_result(lua);
    return 1;
}

/* The user's rights were checked for the whole script, and hold for each of its commands. */
static int may_run(lua_State *lua) {
    dkv_machine *machine = dkv_machine_of(lua);
    dkv_args args;
    const char *error = read_args(lua, machine, &args);
    if (error) return raise_error(lua, error);
    const dkv_command *command = dkv_command_find(args.at[0]);
    const keyless *other = command ? NULL : find_keyless(args.at[0]);
    if (!command && !(other && other->run)) {
        return raise_error(lua, "ERR Invalid command passed to redis.acl_check_cmd()");
    }
    const dkv_context *context = machine->run.context;
    bool publishes = other && other->run == publish;
    bool is_refused = (command ? command->writes : publishes) && machine->run.is_read_only;
    if (publishes && args.n > 1) {
        is_refused |= !dkv_grant_allows(context->grant, context->database, args.at[1], true);
    }
    lua_pushboolean(lua, !is_refused);
    return 1;
}

/* ---- the other functions ---- */

static bool has_one_string(lua_State *lua) {
    if (lua_gettop(lua) == 1 && lua_type(lua, 1) == LUA_TSTRING) return true;
    push_error(lua, "ERR wrong number or type of arguments");
    return false;
}

static int status_reply(lua_State *lua) {
    if (has_one_string(lua)) dkv_lua_wrap(lua, "ok");
    return 1;
}

/* The first word is the code of the error. A single word gets the code ERR. */
static int error_reply(lua_State *lua) {
    if (!has_one_string(lua)) return 1;
    const char *code = lua_tostring(lua, 1);
    code += *code == '-';
    const char *space = strchr(code, ' '), *rest = space ? space + 1 : code;
    dkv_text text = dkv_text_begin(lua);
    dkv_machine_charge(text.machine, lua_objlen(lua, 1) / DKV_BYTES_PER_STEP);
    dkv_text_add(&text, space ? code : "ERR ", space ? (size_t)(rest - code) : 4);
    rest += strspn(rest, "\r\n");
    size_t len = strlen(rest);
    while (len && strchr("\r\n", rest[len - 1])) len--;
    dkv_text_add(&text, rest, len);
    dkv_text_push(&text, lua);
    dkv_lua_wrap(lua, "err");
    return 1;
}

static int sha1_in_hex(lua_State *lua) {
    if (lua_gettop(lua) != 1) return raise_error(lua, "ERR wrong number of arguments");
    dkv_slice bytes = dkv_lua_bytes(lua, 1);
    dkv_machine_charge(dkv_machine_of(lua), DKV_NUMBER_STEPS + bytes.len / 4);
    char name[DKV_SCRIPT_NAME_LEN + 1];
    dkv_script_name(bytes, name);
    lua_pushstring(lua, name);
    return 1;
}

/* Writes nothing: a script has no effect but its answer and its value. */
static int log_line(lua_State *lua) {
    if (lua_gettop(lua) < 2) {
        return raise_error(lua, "ERR redis.log() requires two arguments or more.");
    }
    if (!lua_isnumber(lua, 1)) {
        return raise_error(lua, "ERR First argument must be a number (log level).");
    }
    int64_t level = dkv_lua_truncate(lua_tonumber(lua, 1));
    return level < 0 || level > 3 ? raise_error(lua, "ERR Invalid log level.") : 0;
}

static int set_resp(lua_State *lua) {
    if (lua_gettop(lua) != 1) return raise_error(lua, "ERR redis.setresp() requires one argument.");
    int64_t version = dkv_lua_truncate(lua_tonumber(lua, 1));
    if (version != 2 && version != 3) return raise_error(lua, "ERR RESP version must be 2 or 3.");
    dkv_machine_of(lua)->run.has_resp3 = version == 3;
    return 0;
}

/* Replicas always get the result of a script. */
static int replicate_commands(lua_State *lua) {
    lua_pushboolean(lua, true);
    return 1;
}

static int set_replication(lua_State *lua) {
    if (lua_gettop(lua) == 1 && lua_tonumber(lua, 1) == 3) return 0;
    const char *error = "ERR dkv replicates every write, so only redis.REPL_ALL is allowed";
    return raise_error(lua, lack(dkv_machine_of(lua), error));
}

/* There is no debugger. */
static int breakpoint(lua_State *lua) {
    lua_pushboolean(lua, false);
    return 1;
}

static int debug(lua_State *lua) {
    (void)lua;
    return 0;
}

/* Sets NAME and NAME_NUM in the table on top of the stack. */
static void set_version(lua_State *lua, const char *name, int version) {
    lua_pushfstring(lua, "%d.%d.%d", version >> 16, version >> 8 & 255, version & 255);
    lua_setfield(lua, -2, name);
    lua_pushfstring(lua, "%s_NUM", name);
    lua_pushinteger(lua, version);
    lua_rawset(lua, -3);
}

void dkv_lua_set_version(lua_State *lua, uint32_t version) {
    if (version == DKV_LUA_REDIS_VERSION) return;
    lua_getglobal(lua, "redis");
    set_version(lua, "REDIS_VERSION", (int)version);
    lua_pop(lua, 1);
}

void dkv_lua_open_redis(lua_State *lua) {
    static const luaL_Reg functions[] = {
        {"call", call},
        {"pcall", protected_call},
        {"acl_check_cmd", may_run},
        {"status_reply", status_reply},
        {"error_reply", error_reply},
        {"sha1hex", sha1_in_hex},
        {"log", log_line},
        {"setresp", set_resp},
        {"replicate_commands", replicate_commands},
        {"set_repl", set_replication},
        {"breakpoint", breakpoint},
        {"debug", debug},
        {NULL, NULL},
    };
    static const struct {
        const char *name;
        int number;
    } constants[] = {
        {"LOG_DEBUG", 0},   {"LOG_VERBOSE", 1},  {"LOG_NOTICE", 2},
        {"LOG_WARNING", 3}, {"REPL_NONE", 0},    {"REPL_AOF", 1},
        {"REPL_SLAVE", 2},  {"REPL_REPLICA", 2}, {"REPL_ALL", 3},
    };
    lua_createtable(lua, 0, 32);
    luaL_register(lua, NULL, functions);
    for (size_t i = 0; i < sizeof constants / sizeof *constants; i++) {
        lua_pushinteger(lua, constants[i].number);
        lua_setfield(lua, -2, constants[i].name);
    }
    set_version(lua, "REDIS_VERSION", DKV_LUA_REDIS_VERSION);
    set_version(lua, "VALKEY_VERSION", VALKEY_VERSION);
    lua_pushliteral(lua, "dkv");
    lua_setfield(lua, -2, "SERVER_NAME");
    lua_pushvalue(lua, -1);
    lua_setglobal(lua, "server");
    lua_setglobal(lua, "redis");
}
