/* The rule WRONG_EVENTS for a subscriber that hears all keys. From the clients' history, the check
 * computes how often each key must and may have had each of the common events, such as `set`,
 * `incrby` and `lpop`. An event names no request, so only these numbers can be compared. */
#ifndef DKV_CAMPAIGN_EVENTS_H
#define DKV_CAMPAIGN_EVENTS_H

#include "base/map.h"
#include "campaign/checks/check.h"

/* Private. All zero: nothing was heard. */
typedef struct dkv_events {
    dkv_map tallies; /* by key and kind */
    uint64_t period; /* counts the calls of dkv_events_restart */
    bool no_memory;
} dkv_events;

void dkv_events_free(dkv_events *events);

/* Counts the events of a list (model/notification.h). */
void dkv_events_hear(dkv_events *events, dkv_slice list);

/* Forgets what was heard, because a new subscription may hear the same events again. */
void dkv_events_restart(dkv_events *events);

/* No event may have come too often, and none of a write after `since_ns` may be missing. Adds the
 * number of the latter to *n_checked. Call it once. */
bool dkv_events_check(dkv_events *events, const dkv_world *world, int64_t since_ns,
                      uint64_t *n_checked, dkv_violation *out);

#endif
