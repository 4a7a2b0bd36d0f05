/* Gives the members of a map the tokens of their teams (teams.h), moving as few keys as possible.
 *
 * 1. roster.h forms the teams.
 * 2. A token stays with the team whose members hold its keys. If there is none any more, it goes to
 *    the poorest team that can take it without displacing a replica.
 * 3. New teams take tokens from the richest ones, until all teams have equal parts of the ring.
 * 4. An incomplete team gets stand-ins for each token, preferably nodes that have its keys already.
 *
 * So keys move only to nodes that join, and only from nodes that leave (P9). A regrouping gives
 * that up for complete teams with equal parts.
 *
 * Every node computes the first map of a cluster from its configuration. So the result without
 * `before` must never change, and uses no floating point. dkv/_portable/team_plan.py gives the same
 * results. */
#ifndef DKV_RING_TEAM_PLAN_H
#define DKV_RING_TEAM_PLAN_H

#include "ring/ring.h"

typedef struct dkv_team_options {
    const dkv_ring *before; /* where the keys are now; NULL for a new cluster. Borrows */
    bool regroups;   /* implied if `before` has no teams or another N, or if N members remain */
    unsigned tokens; /* for each team, at least 2; 0: the default. Simulations use fewer */
} dkv_team_options;

/* Sets the tokens of all members that do not leave. A new member with the tokens of one that leaves
 * gets its keys. If the weights differ, there are no teams: their members get the default tokens.
 * INVALID if dkv_cluster_map_check rejects the map; NO_MEMORY: the map may have changed. */
int dkv_teams_plan(dkv_cluster_map *map, dkv_team_options options);

#endif
