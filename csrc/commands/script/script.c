#include "script/script.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "model/features.h"
#include "script/convert.h"
#include "script/functions.h"
#include "script/libraries.h"
#include "script/program.h"
#include "value/listings.h"
#include "value/pages.h"

#define SHARED_BYTES_MAX (1u << 20) /* of a heavy run's arena; no budget counts an idle one */

/* The machine that waits for the next script. A thread that finds none makes another one. As a run
 * does not depend on earlier ones, all nodes of a process can share it. A heavy run has a machine
 * of its own, which the scripts of one MULTI share. */
static _Atomic(dkv_machine *) idle;
static _Atomic(dkv_script_clock *) cpu_clock;
static _Atomic(uint32_t) claimed_version; /* 0: none */

void dkv_script_use_clock(dkv_script_clock *clock) {
    cpu_clock = clock;
}

void dkv_script_claim_version(const char *version) {
    uint32_t number = 0;
    for (int i = 0; version && i < 3; i++) {
        char *end;
        number = number << 8 | (uint8_t)strtoul(version, &end, 10);
        version = end + (*end == '.');
    }
    claimed_version = number;
}

/* The same as INFO reports. */
static uint32_t version_of(const dkv_context *context) {
    uint8_t level = context->known_level ? context->known_level : context->feature_level;
    if (claimed_version) return claimed_version;
    return dkv_has(level, DKV_FEATURE_SCRIPTS_7_4) ? DKV_LUA_REDIS_VERSION : 0x070000;
}

static bool fail(dkv_answers *answers, const char *error) {
    dkv_script_add_line(answers, DKV_ANSWER_ERROR, error);
    return false;
}

static void fail_memory(dkv_answers *answers) {
    fail(answers, "OOM the node has no memory for this script");
    answers->is_at_limit = true;
}

/* NULL after an error. */
static dkv_machine *take_machine(const dkv_context *context, dkv_answers *answers) {
    dkv_machine *machine = context->budget ? NULL : atomic_exchange(&idle, NULL);
    if (context->budget && context->keyspace) {
        machine = context->keyspace->machine;
        context->keyspace->machine = NULL;
    }
    if (!machine) machine = dkv_machine_new(dkv_limits_of(context), context->budget);
    if (machine) {
        machine->limits = dkv_limits_of(context);
        if (context->budget) context->budget->call_answer = &machine->answers.encoded;
        machine->clock = cpu_clock;
        machine->version = version_of(context);
    } else {
        fail_memory(answers);
    }
    return machine;
}

/* `keyspace` may be NULL. */
static void return_machine(dkv_machine *machine, dkv_keyspace *keyspace) {
    dkv_machine *none = NULL;
    if (machine->budget) {
        machine->budget->script_bytes = 0;
        machine->budget->call_answer = NULL;
        if (keyspace && keyspace->keeps_machine && machine->used <= SHARED_BYTES_MAX) {
            dkv_machine_trim(machine);
            keyspace->machine = machine;
            keyspace->free_machine = dkv_machine_free;
            return;
        }
    } else {
        dkv_machine_trim(machine);
        if (atomic_compare_exchange_strong(&idle, &none, machine)) return;
    }
    dkv_machine_free(machine);
}

/* ---- errors of scripts ---- */

/* Runs where the error was raised, and notes the nearest line of the script. */
static int note_line(lua_State *lua) {
    lua_Debug frame;
    for (int level = 1; level <= LUAI_MAXCCALLS && lua_getstack(lua, level, &frame); level++) {
        lua_getinfo(lua, "l", &frame);
        if (frame.currentline <= 0) continue;
        dkv_machine_of(lua)->run.error_line = frame.currentline;
        break;
    }
    return 1;
}

/* Replaces what the script has raised with the error that the client gets. */
static void describe_error(lua_State *lua, dkv_slice source) {
    const char *code = "ERR ", *text = lua_tostring(lua, -1);
    if (lua_istable(lua, -1) && dkv_lua_push_field(lua, "err", LUA_TSTRING)) {
        code = "";
        text = lua_tostring(lua, -1);
    } else if (lua_isboolean(lua, -1)) {
        text = lua_toboolean(lua, -1) ? "true" : "false";
    } else if (!text) {
        text = lua_isnil(lua, -1) ? "nil" : "unknown error";
    }
    char name[DKV_SCRIPT_NAME_LEN + 1];
    dkv_slice function;
    bool is_call = dkv_function_call_read(source, &function, &source);
    if (!is_call) dkv_script_name(source, name);
    dkv_lua_push_bytes(lua, is_call ? function : dkv_slice_of(name));
    lua_pushfstring(lua, "%s%s script: %s, on @user_%s:%d.", code, text, lua_tostring(lua, -1),
                    is_call ? "function" : "script", dkv_machine_of(lua)->run.error_line);
    dkv_lua_wrap(lua, "err");
}

/* ---- running ---- */

static void push_array(lua_State *lua, const dkv_slice *items, size_t n) {
    lua_createtable(lua, (int)n, 0);
    for (size_t i = 0; i < n; i++) {
        dkv_lua_push_bytes(lua, items[i]);
        lua_rawseti(lua, -2, (int)i + 1);
    }
}

static dkv_declared load_function(dkv_machine *machine, dkv_slice name, dkv_slice code) {
    dkv_program_load_library(machine, code);
    unsigned flags = dkv_lua_choose_function(machine->lua, name);
    return flags & DKV_FUNCTION_NO_WRITES ? DKV_DECLARES_NO_WRITES : DKV_DECLARES_WRITES;
}

static void execute(dkv_machine *machine, dkv_args args, size_t n_keys, dkv_answers *answers) {
    dkv_slice name, code;
    bool is_call = dkv_function_call_read(args.at[1], &name, &code);
    dkv_declared declared =
        is_call ? load_function(machine, name, code) : dkv_program_load(machine, args.at[1]);
    const dkv_command *row = dkv_command_find(args.at[0]);
    /* The node that has admitted the script may know of a later level than this one does. */
    uint8_t level = machine->run.context->feature_level;
    machine->run.feature_level = level > row->level ? level : row->level;
    if (!row->writes && declared == DKV_DECLARES_WRITES) {
        dkv_machine_stop(machine,
                         "ERR Can not execute a script with write flag using *_ro command.");
    }
    machine->run.is_read_only = !row->writes || declared == DKV_DECLARES_NO_WRITES;
    lua_State *lua = machine->lua;
    push_array(lua, args.at + 3, n_keys);
    push_array(lua, args.at + 3 + n_keys, args.n - 3 - n_keys);
    if (!is_call) {
        lua_setglobal(lua, "ARGV");
        lua_setglobal(lua, "KEYS");
    }
    lua_pushcfunction(lua, note_line);
    lua_insert(lua, 1);
    if (lua_pcall(lua, is_call ? 2 : 0, 1, 1) != 0) {
        describe_error(lua, args.at[1]);
        /* A script may probe for a command. But if it fails for lack of one, its writes go too. */
        if (machine->run.lacks_command && dkv_lua_push_field(lua, "err", LUA_TSTRING))
            dkv_machine_stop_for(machine, dkv_lua_bytes(lua, -1));
    }
    dkv_lua_pop_answer(lua, answers);
}

/* False if the machine has stopped. */
static bool try_to_execute(dkv_machine *machine, dkv_args args, size_t n_keys,
                           dkv_answers *answers) {
    if (setjmp(machine->stop)) return false;
    execute(machine, args, n_keys, answers);
    return true;
}

static bool read_key_count(dkv_args args, size_t *n_keys, dkv_answers *answers) {
    int64_t n;
    if (args.n < 3) return fail(answers, "ERR wrong number of arguments for 'eval' command");
    if (!dkv_slice_is_number(args.at[2], &n)) {
        dkv_slice name, code;
        if (dkv_function_call_read(args.at[1], &name, &code))
            return fail(answers, "ERR Bad number of keys provided");
        return fail(answers, "ERR value is not an integer or out of range");
    }
    if (n < 0) return fail(answers, "ERR Number of keys can't be negative");
    if ((uint64_t)n > args.n - 3) {
        return fail(answers, "ERR Number of keys can't be greater than number of args");
    }
    *n_keys = (size_t)n;
    return true;
}

/* What the run has cost. Its time counts only if its steps were far slower than usual. */
static uint64_t work_of(const dkv_machine *machine) {
    uint64_t counted = machine->steps * DKV_WORK_PER_STEP + machine->used / 8;
    uint64_t timed = machine->used_us * 1000 / 2;
    return counted > timed ? counted : timed;
}

static void run_on(dkv_machine *machine, const dkv_context *context, dkv_args args, size_t n_keys,
                   dkv_answers *answers) {
    dkv_keyspace *real = context->keyspace, drafts;
    if (!dkv_drafts_begin(&drafts, real, &machine->drafts)) {
        fail_memory(answers);
        return;
    }
    if (context->pages) dkv_pages_keep(context->pages);
    dkv_context inner = *context;
    inner.keyspace = &drafts;
    size_t answer_at = answers->encoded.len;
    size_t published = context->publications ? context->publications->len : 0;
    size_t notified = context->notifications ? context->notifications->list.len : 0;
    dkv_machine_refill(machine);
    machine->run.context = &inner;
    if (args.n > 3 + n_keys)
        args.n -= dkv_is_marked(args.at[args.n - 1], DKV_LISTINGS, &machine->run.listings);
    bool has_ended = try_to_execute(machine, args, n_keys, answers);
    dkv_drafts_end(&drafts, has_ended);
    if (real->strays) real->strays->is_spoiled |= !has_ended || machine->run.listings.len;
    if (!has_ended) answers->encoded.len = answer_at;
    if (!has_ended && context->publications) context->publications->len = published;
    if (!has_ended && context->notifications) context->notifications->list.len = notified;
    if (machine->run.needs_listing) {
        dkv_script_ask_for_listing(machine, answers);
    } else if (!has_ended) {
        fail(answers, machine->why);
        answers->is_at_limit = machine->run.is_at_limit;
        answers->is_too_large = machine->run.is_too_large && dkv_is_light(context);
    }
    if (has_ended || real->strays) real->grown_bytes += drafts.grown_bytes;
    real->work += work_of(machine) + real->n * DKV_WORK_PER_STEP;
}

/* ---- scripts that were stopped at a limit, see dkv_stop ---- */

/* Never 0. The time and the random numbers do not count: the stopped run had valid ones. */
static uint64_t checksum_inputs(const dkv_context *context, dkv_args args) {
    uint64_t sum = context->database;
    for (size_t i = 0; i < args.n; i++) sum = dkv_checksum(args.at[i], sum);
    for (size_t i = 0; i < context->keyspace->n; i++) {
        const dkv_copy *copy = &context->keyspace->copies[i];
        const dkv_value *value = copy->value;
        sum = dkv_checksum(copy->key, sum + copy->database);
        if (value->is_present)
            sum = dkv_checksum(value->bytes, sum + value->type + (value->expires_ms << 8));
    }
    return sum | 1;
}

static void note_stop(const dkv_machine *machine, const dkv_context *context, dkv_args args,
                      uint64_t work) {
    const dkv_strays *strays = context->keyspace->strays;
    bool has_seen_more = (strays && strays->n) || dkv_pages_lack(context->pages);
    dkv_stop *stop = context->stop;
    dkv_stop_note(stop, dkv_slice_of(machine->why), "");
    stop->inputs = has_seen_more || (context->budget && context->budget->why)
                       ? 0
                       : checksum_inputs(context, args);
    stop->work = work;
    stop->is_too_large = machine->run.is_too_large && dkv_is_light(context);
}

static void repeat_stop(const dkv_context *context, dkv_answers *answers) {
    char error[sizeof context->stop->code + sizeof context->stop->message];
    snprintf(error, sizeof error, "%s %s", context->stop->code, context->stop->message);
    fail(answers, error);
    answers->is_at_limit = true;
    answers->is_too_large = context->stop->is_too_large;
    context->stop->is_current = true;
    context->keyspace->work += context->stop->work;
}

static void run_unless_stopped(dkv_machine *machine, const dkv_context *context, dkv_args args,
                               size_t n_keys, dkv_answers *answers) {
    const dkv_stop *stop = context->stop;
    if (stop && stop->inputs && stop->inputs == checksum_inputs(context, args)) {
        repeat_stop(context, answers);
        return;
    }
    uint64_t earlier_work = context->keyspace->work;
    run_on(machine, context, args, n_keys, answers);
    if (stop && machine->run.is_at_limit)
        note_stop(machine, context, args, context->keyspace->work - earlier_work);
}

/* ---- libraries ---- */

/* False if the machine has stopped. */
static bool try_to_list(dkv_machine *machine, dkv_slice code, dkv_answers *answers) {
    if (setjmp(machine->stop)) return false;
    dkv_program_load_library(machine, code);
    dkv_lua_list_functions(machine->lua, answers);
    return true;
}

static void list_functions(const dkv_context *context, dkv_slice code, dkv_answers *answers) {
    size_t answer_at = answers->encoded.len;
    dkv_machine *machine = take_machine(context, answers);
    if (!machine) return;
    machine->run = (dkv_run){0};
    if (!try_to_list(machine, code, answers)) {
        answers->encoded.len = answer_at;
        fail(answers, machine->why);
    }
    return_machine(machine, NULL);
}

/* ---- the interface ---- */

void dkv_script_run(const dkv_context *context, dkv_args args, dkv_value *value,
                    dkv_answers *answers) {
    if (args.n == 2 && dkv_slice_is_word(args.at[0], DKV_FUNCTION_COMMAND)) {
        list_functions(context, args.at[1], answers);
        return;
    }
    size_t n_keys = 0;
    dkv_machine *machine =
        read_key_count(args, &n_keys, answers) ? take_machine(context, answers) : NULL;
    if (!machine) return;
    dkv_copy only = {context->database, context->key, value};
    dkv_keyspace alone = {.copies = &only, .n = context->key.len != 0};
    dkv_context with_keys = *context;
    if (!context->keyspace) with_keys.keyspace = &alone;
    dkv_lack lack; /* it stops the script, even if the caller does not ask for it */
    lack.kind = DKV_LACKS_NOTHING;
    if (!context->lack) with_keys.lack = &lack;
    uint64_t time_us = context->time_us ? (*context->time_us)++ : context->now_ms * 1000;
    machine->run = (dkv_run){.time_us = time_us};
    run_unless_stopped(machine, &with_keys, args, n_keys, answers);
    value->work += alone.work;
    answers->is_at_limit |= machine->run.needs_listing && context->keyspace;
    if (machine->run.needs_listing && !context->keyspace)
        dkv_lack_note(context->lack, DKV_LACKS_KEYSPACE, context->database, (dkv_slice){0});
    return_machine(machine, context->keyspace);
}

static bool compiles(dkv_machine *machine, dkv_slice source) {
    if (setjmp(machine->stop)) return false;
    dkv_program_load(machine, source);
    return true;
}

bool dkv_script_check(dkv_slice source, dkv_answers *answers) {
    dkv_machine *machine = take_machine(&(dkv_context){0}, answers);
    if (!machine) return false;
    bool is_valid = compiles(machine, source) || fail(answers, machine->why);
    return_machine(machine, NULL);
    return is_valid;
}
