/* What an expired value announces (replica/notifier.h, rule 6). That is `expired`, unless it is a
 * hash that has ended with its last field. As in Redis, such a key gets `hexpired` and `del`. */
#ifndef DKV_COORDINATOR_ENDED_H
#define DKV_COORDINATOR_ENDED_H

#include "coordinator/edit/steps.h"

#define DKV_CLASSES_OF_FIELDS (DKV_CLASS_HASH | DKV_CLASS_GENERIC)

/* EXPIRED or HEXPIRED. The record may also be remains, or be made from a dkv_ended_state. */
dkv_notification_kind dkv_ended_kind(const dkv_record *record);

/* The classes of the notifications that a cleanup of this kind announces. */
dkv_classes dkv_ended_classes(dkv_notification_kind kind);

void dkv_ended_notify(dkv_notifications *to, const dkv_record *record);

/* How a step tells of an expired value: as absent with an end, and the type HASH for HEXPIRED. */
dkv_state dkv_ended_state(const dkv_record *record);

/* What stays of an expired root until an update announces it: an empty string that has ended by any
 * clock. The root itself cannot be written again (bases.h, rule 5). */
dkv_record dkv_record_remains(const dkv_record *root);

#endif
