/* A Redis client with CLIENT TRACKING, which caches keys that the other workloads have just used:
 * queues, accounts, cached values and so on.
 *
 * The rule STALE_CACHE: once a majority of the replicas has a later record of a cached key, the
 * client gets a notice within three seconds. The check looks into the stores, so it also covers
 * evictions and scripts. A node that hangs or dies sends no notices; then the client empties its
 * cache and connects again, as the manual demands. */
#ifndef DKV_CAMPAIGN_TRACKER_H
#define DKV_CAMPAIGN_TRACKER_H

#include "campaign/checks/check.h"

typedef struct dkv_tracker dkv_tracker;

/* `length_ns`: how long it will read. NULL if there is no memory. */
dkv_tracker *dkv_tracker_new(dkv_world *world, uint64_t seed, int64_t length_ns);

/* All further functions accept NULL. */
void dkv_tracker_del(dkv_tracker *tracker);

/* Takes replies and notices. If `begins`, reads the next key when that is due. Otherwise
 * disconnects once no notice is outstanding. NO_MEMORY. */
int dkv_tracker_step(dkv_tracker *tracker, const dkv_check *check, bool begins);

/* Checks STALE_CACHE. Call it after each step. */
bool dkv_tracker_check(dkv_tracker *tracker, dkv_violation *out);

/* How many cached keys it has dropped because of a notice. */
uint64_t dkv_tracker_notices(const dkv_tracker *tracker);

#endif
