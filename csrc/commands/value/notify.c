#include "value/notify.h"

static bool removes_items(const dkv_command *command) {
    return command->effect == DKV_EFFECT_REMOVES || command->effect == DKV_EFFECT_TRIMS ||
           command->effect == DKV_EFFECT_TAKES;
}

void dkv_notify_run(dkv_call *call) {
    const dkv_command *command = call->command;
    dkv_buf *list = &call->context->notifications->list;
    size_t before = list->len;
    command->run(call);
    if (call->has_failed) list->len = before;
    if (call->has_failed || call->has_notified || !call->has_written || !command->notification)
        return;
    if (removes_items(command)) {
        dkv_notify_removal(call, command->notification);
    } else {
        dkv_notify(call, call->value->is_present ? command->notification : DKV_NOTIFY_DEL);
    }
}
