/* A team is a group of up to N members that hold the same keys (docs/internals/teams.md). Twelve
 * nodes in teams have four replica sets instead of some two hundred, so their batches fill.
 *
 * A map expresses teams with tokens alone. So clients of all releases compute the same replica
 * sets, by the rule in ring.h:
 *
 * 1. All members have the token name DKV_TEAMS_NAME, and the same weight.
 * 2. Each index below DKV_BADGE_MIN that is in use belongs to exactly N members: those of a team
 *    and, if it is incomplete, *stand-ins* from other teams.
 * 3. Each member has one higher index, its team's *badge*. Its remainder by DKV_MEMBERS_MAX is the
 *    number of the team. The next token on the ring is the team's too, so a badge places no key.
 * 4. A team has at most N members, and is spread over zones and hosts like a preference list.
 *
 * Safety rests on none of these rules. If a member is lost during a change, the walk along the ring
 * finds other replicas, and the next plan restores the rules (team_plan.h).
 *
 * The order of replicas is new: the member with the lowest id would own all keys of its team, so
 * ring.c divides each interval among its replicas. That needs DKV_FEATURE_TEAMS in all nodes. */
#ifndef DKV_RING_TEAMS_H
#define DKV_RING_TEAMS_H

#include "ring/cluster_map.h"

/* Both are in dkv/_teams.py too. */
#define DKV_TEAMS_NAME "dkv.teams"
#define DKV_BADGE_MIN 4096u

#define DKV_NO_TEAM (-1)

/* The number of the member's team, below DKV_MEMBERS_MAX, or DKV_NO_TEAM. */
int dkv_member_team(const dkv_member *member);

/* Whether the map places keys on teams. It looks only at the first member that holds keys. */
bool dkv_map_has_teams(const dkv_cluster_map *map);

#endif
