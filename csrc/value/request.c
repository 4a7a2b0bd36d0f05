#include "value/request.h"

dkv_needs dkv_commands_needs(dkv_slice commands) {
    if (dkv_commands_check(commands) < 0) return (dkv_needs){true, true, true, true, 0};
    dkv_needs needs = {0};
    while (commands.len) {
        const dkv_command *command = dkv_command_find(dkv_commands_skip(&commands));
        if (!command) continue;
        needs.reads |= command->reads;
        needs.writes |= command->writes;
        needs.space |= command->writes && !command->only_deletes;
        needs.is_script |= command->is_script;
        if (command->level > needs.level) needs.level = command->level;
    }
    needs.reads |= !needs.writes;
    return needs;
}
