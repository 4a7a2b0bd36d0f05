/* Keeps a key's `expired` from following the `set` of the plain write that has renewed the key.
 *
 * The replica that deletes an expired key announces that, and the entry node of the next SET
 * announces its `set`. Either message can arrive first. A subscriber that heard `expired` last
 * would take a live key for gone. So a node remembers the stamps (model/notification.h) of the
 * latest `set`s, and drops an `expired` that is no later. To subscribers, the SET has then come
 * just before the deletion, and a plain write announces no `expired` for the value that it
 * replaces. */
#ifndef DKV_REDIS_RENEWALS_H
#define DKV_REDIS_RENEWALS_H

#include "model/notification.h"

#define DKV_RENEWALS_MAX 131072u /* keys, of 16 bytes each */

/* All zero is an empty one. */
typedef struct dkv_renewals {
    struct dkv_renewal *all; /* NULL until the first `set` with a stamp */
} dkv_renewals;

/* Takes note of a notification. Returns whether subscribers get it. */
bool dkv_renewals_admit(dkv_renewals *renewals, const dkv_notification *one);

void dkv_renewals_free(dkv_renewals *renewals);

#endif
