#include "value/request.h"

#include <stdio.h>

dkv_needs dkv_commands_needs(dkv_slice commands) {
    if (dkv_commands_check(commands) < 0) return (dkv_needs){true, true, true, DKV_USE_ADD, 0};
    dkv_needs needs = {0};
    dkv_writes writes = {0};
    while (commands.len) {
        const dkv_command *command = dkv_command_find(dkv_commands_skip(&commands));
        if (!command) continue;
        needs.reads |= command->reads;
        needs.writes |= command->writes;
        if (command->writes) dkv_writes_add(&writes, command->effect, command->is_script);
        needs.is_script |= command->is_script;
        if (command->level > needs.level) needs.level = command->level;
    }
    needs.reads |= !needs.writes;
    needs.use = (uint8_t)dkv_writes_use(writes);
    return needs;
}

bool dkv_commands_fail_together(dkv_slice commands) {
    return dkv_commands_check(commands) > 1 && dkv_commands_needs(commands).writes;
}

const char *dkv_stop_at_limit(dkv_stop *stop, dkv_slice answers) {
    if (stop->is_current) return stop->message; /* of a script, which need not run again */
    const int code_len = sizeof "ERR";          /* or "OOM", with its space */
    dkv_slice error = {0};
    while (answers.len) error = dkv_answers_next(&answers).bytes;
    *stop = (dkv_stop){.is_current = true};
    snprintf(stop->message, sizeof stop->message,
             "none of these commands has changed anything: %.*s", (int)error.len - code_len,
             (const char *)error.data + code_len);
    return stop->message;
}
