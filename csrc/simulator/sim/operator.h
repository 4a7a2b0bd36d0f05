/* An operator who changes the cluster at random: adds machines, removes and replaces members,
 * regroups them, and cancels changes. */
#ifndef DKV_SIM_OPERATOR_H
#define DKV_SIM_OPERATOR_H

#include "base/rand.h"
#include "sim/world.h"

#define DKV_OPERATOR_SPARES 4u /* machines that are not in the cluster at first */

/* Asks a running node for a random change, and does not wait for the answer. If one is running,
 * sometimes cancels it. `may_lose`: a member may be replaced because its disk is gone. */
void dkv_operator_act(dkv_world *world, dkv_rand *rand, bool may_lose);

/* Asks `via` for `map`, an edited copy of the current one. Like `dkv plan`, it first gives the
 * members the tokens of their teams, if the cluster has teams or `regroups` is true. */
void dkv_operator_apply(dkv_world *world, uint16_t via, dkv_cluster_map *map, bool regroups);

/* After a cancelled change, a member may still be lost. Asks some other member to remove those,
 * with fewer copies if too few members remain. Returns false if none is lost. */
bool dkv_operator_remove_lost(dkv_world *world, dkv_rand *rand);

#endif
