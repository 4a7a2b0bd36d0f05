#include "value/subcommands.h"

#include <ctype.h>

#include "value/call.h"

void dkv_run_memory_usage(dkv_call *call);
void dkv_run_object_encoding(dkv_call *call);
void dkv_run_xgroup_create(dkv_call *call);
void dkv_run_xgroup_create_consumer(dkv_call *call);
void dkv_run_xgroup_delete_consumer(dkv_call *call);
void dkv_run_xgroup_destroy(dkv_call *call);
void dkv_run_xgroup_set_id(dkv_call *call);
void dkv_run_xinfo_consumers(dkv_call *call);
void dkv_run_xinfo_groups(dkv_call *call);
void dkv_run_xinfo_stream(dkv_call *call);
void dkv_run_xinfo_unread(dkv_call *call);
static void help(dkv_call *call);

#define USE_INFO "INFO memory has the memory of this node"

const dkv_subcommand dkv_subcommands[] = {
    {"memory", "doctor", 2, NULL, USE_INFO},
    {"memory", "malloc-stats", 2, NULL, USE_INFO},
    {"memory", "purge", 2, NULL, "a node frees its memory by itself"},
    {"memory", "stats", 2, NULL, USE_INFO},
    {"memory", "usage", -3, dkv_run_memory_usage, "MEMORY USAGE key [SAMPLES n]"},
    {"memory", "help", 2, help, "MEMORY HELP"},
    {"object", "encoding", 3, dkv_run_object_encoding, "OBJECT ENCODING key"},
    {"object", "freq", 3, NULL, "only a Redis client can send it, and not in a script"},
    {"object", "idletime", 3, NULL, "only caches note reads, and only for eviction"},
    {"object", "refcount", 3, NULL, "keys never share a value"},
    {"object", "help", 2, help, "OBJECT HELP"},
    {"xgroup", "create", -5, dkv_run_xgroup_create,
     "XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD n]"},
    {"xgroup", "createconsumer", 5, dkv_run_xgroup_create_consumer,
     "XGROUP CREATECONSUMER key group consumer"},
    {"xgroup", "delconsumer", 5, dkv_run_xgroup_delete_consumer,
     "XGROUP DELCONSUMER key group consumer"},
    {"xgroup", "destroy", 4, dkv_run_xgroup_destroy, "XGROUP DESTROY key group"},
    {"xgroup", "setid", -5, dkv_run_xgroup_set_id, "XGROUP SETID key group id|$ [ENTRIESREAD n]"},
    {"xgroup", "help", 2, help, "XGROUP HELP"},
    {"xinfo", "consumers", 4, dkv_run_xinfo_consumers, "XINFO CONSUMERS key group"},
    {"xinfo", "groups", 3, dkv_run_xinfo_groups, "XINFO GROUPS key"},
    {"xinfo", "stream", -3, dkv_run_xinfo_stream, "XINFO STREAM key [FULL [COUNT n]]"},
    {"xinfo", "unread", -4, dkv_run_xinfo_unread, NULL},
    {"xinfo", "help", 2, help, "XINFO HELP"},
};
const size_t dkv_subcommands_n = sizeof dkv_subcommands / sizeof *dkv_subcommands;

const dkv_subcommand *dkv_subcommand_find(const dkv_command *command, dkv_args args) {
    for (size_t i = 0; args.n > 1 && i < dkv_subcommands_n; i++) {
        const dkv_subcommand *row = &dkv_subcommands[i];
        if (dkv_slice_is_word(args.at[1], row->name) && strcmp(row->command, command->name) == 0)
            return row;
    }
    return NULL;
}

static void help(dkv_call *call) {
    size_t place = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), n = 0;
    for (size_t i = 0; i < dkv_subcommands_n; i++) {
        const dkv_subcommand *row = &dkv_subcommands[i];
        if (!row->run || !row->text || strcmp(row->command, call->command->name) != 0) continue;
        dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_STATUS, .bytes = dkv_slice_of(row->text)});
        n++;
    }
    dkv_say_count(call, place, n);
}

dkv_capitals dkv_in_capitals(const char *name) {
    dkv_capitals made = {0};
    for (size_t i = 0; name[i] && i + 1 < sizeof made.text; i++)
        made.text[i] = (char)toupper((unsigned char)name[i]);
    return made;
}

void dkv_subcommand_refuse(dkv_call *call) {
    const dkv_subcommand *row = dkv_subcommand_find(call->command, (dkv_args){call->arg, call->n});
    dkv_capitals command = dkv_in_capitals(call->command->name);
    if (call->n == 1) {
        dkv_fail_arity(call);
    } else if (!row) {
        dkv_fail(call, "ERR unknown subcommand '%.*s'. Try %s HELP.", DKV_QUOTED(call->arg[1]),
                 command.text);
    } else if (!dkv_arity_allows(row->arity, call->n)) {
        dkv_fail(call, "ERR wrong number of arguments for '%s|%s' command", row->command,
                 row->name);
    } else {
        dkv_fail(call, "ERR %s %s not supported: %s", command.text, dkv_in_capitals(row->name).text,
                 row->text);
    }
}

void dkv_run_subcommand(dkv_call *call) {
    const dkv_subcommand *row = dkv_subcommand_find(call->command, (dkv_args){call->arg, call->n});
    (row->run ? row->run : dkv_subcommand_refuse)(call);
}
