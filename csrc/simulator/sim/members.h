/* The membership changes that a Python program plans for its world (dkv/sim/_membership.py). */
#ifndef DKV_SIM_MEMBERS_H
#define DKV_SIM_MEMBERS_H

#include "sim/world.h"

/* Gives a machine that is no member, and does not run, another id. A new machine can then have its
 * id, with a number of its own. NO_MEMORY. */
int dkv_world_retire(dkv_world *world, uint16_t node);

/* Asks `via` to change the cluster to the members and the replication of `wanted`, and does not
 * wait for the decision. Each of these members has a machine. Members that leave are declared lost
 * if they do not answer. If the node refuses at once, returns its error, with a sentence in `why`
 * (DKV_DETAIL_MAX bytes). */
int dkv_world_ask_members(dkv_world *world, uint16_t via, const dkv_cluster_map *wanted, char *why);

/* Whether keys are moving, or a member that answers has not heard of the latest map. */
bool dkv_world_is_changing(const dkv_world *world);

/* Whether the node runs and is not paused. */
bool dkv_world_answers(const dkv_world *world, uint16_t node);

/* Tells a node that answers that somebody has seen replicas differ. */
void dkv_world_compare(dkv_world *world, uint16_t node);

/* When the node's latest process started. */
int64_t dkv_world_started_at(const dkv_world *world, uint16_t node);

#endif
