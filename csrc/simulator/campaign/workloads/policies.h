/* The `listen.plain_*` settings of a campaign's Redis clients (redis/requests/policy.h). */
#ifndef DKV_CAMPAIGN_POLICIES_H
#define DKV_CAMPAIGN_POLICIES_H

#include "redis/requests/policy.h"
#include "sim/world.h"

/* Draws the settings from the campaign's seed alone, so all its workloads get the same ones. Most
 * seeds get the defaults. */
void dkv_policies_draw(uint64_t seed, dkv_redis_policy *policy);

/* Treats an ordinary write at QUORUM for a chosen node as a Redis client's, and applies the policy
 * to it. Leaves other requests as they are, and all of them if `policy` is NULL. */
void dkv_policies_apply_to_set(dkv_redis_policy *policy, const dkv_world *world, int via,
                               dkv_request *request);

#endif
