/* The keyspace notifications of commands (model/notification.h), as Redis 7.4 has them.
 *
 * Most commands only name a kind in their row. If such a command has written, the key to which it
 * has turned last gets that kind. If the key is gone, it gets `del`: afterwards if the command has
 * removed the last items, and otherwise instead. A command with several kinds, or for several keys,
 * notifies by itself, and then its row does not count. A command that fails notifies nothing. */
#ifndef DKV_VALUE_NOTIFY_H
#define DKV_VALUE_NOTIFY_H

#include "value/call.h"

/* Runs the function of the command, for a context with `notifications`. */
void dkv_notify_run(dkv_call *call);

static inline void dkv_notify_key(dkv_call *call, dkv_notification_kind kind, uint8_t database,
                                  dkv_slice key) {
    dkv_notifications *to = call->context->notifications;
    if (to) dkv_notifications_add(to, (dkv_notification){kind, database, .key = key});
    call->has_notified = true;
}

/* For the key to which the command has turned. */
static inline void dkv_notify(dkv_call *call, dkv_notification_kind kind) {
    dkv_notify_key(call, kind, call->database, call->key);
}

/* The same after a removal of items, which may have been the last ones. */
static inline void dkv_notify_removal(dkv_call *call, dkv_notification_kind kind) {
    dkv_notify(call, kind);
    if (!call->value->is_present) dkv_notify(call, DKV_NOTIFY_DEL);
}

#endif
