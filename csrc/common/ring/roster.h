/* Decides which members form a team (teams.h). dkv/_portable/roster.py does the same.
 *
 * Members stay in their teams, and a replacement takes the place of its predecessor. New members
 * fill the fullest teams that they fit into, and the rest found new ones. A member must leave its
 * team only if a new zone or host needs its place. */
#ifndef DKV_RING_ROSTER_H
#define DKV_RING_ROSTER_H

#include "ring/teams.h"

#define DKV_ROSTER_NONE UINT16_MAX

/* What the replicas of a key should not share, most important first. */
typedef enum dkv_spread { DKV_BY_DOMAIN, DKV_BY_HOST, DKV_BY_NODE, DKV_SPREADS } dkv_spread;

typedef struct dkv_roster_node {
    const dkv_member *member;    /* borrows from the map */
    uint16_t group[DKV_SPREADS]; /* the first node with the same domain, the same host; itself */
    uint16_t team;               /* index in `teams`, or DKV_ROSTER_NONE */
    uint16_t former;             /* its number in the former map; DKV_ROSTER_NONE: it is new */
    bool is_heir;                /* `former` is the member that it replaces */
} dkv_roster_node;

/* A team, or the replicas of a token. */
typedef struct dkv_node_set {
    uint16_t n;
    uint16_t nodes[DKV_REPLICATION_MAX]; /* indices in dkv_roster.nodes */
} dkv_node_set;

typedef struct dkv_roster {
    unsigned replication;
    unsigned n_groups[DKV_SPREADS];
    uint16_t n_nodes;
    dkv_roster_node nodes[DKV_MEMBERS_MAX]; /* the members that hold keys; n9 comes before n10 */
    uint16_t n_teams;
    dkv_node_set teams[DKV_MEMBERS_MAX];
    uint16_t numbers[DKV_MEMBERS_MAX]; /* of the teams, for their badges */
} dkv_roster;

/* Puts each member of `map` that holds keys into a team. `former` is the map before the change, or
 * NULL. With `regroups`, members change teams so that as many as possible are complete. */
void dkv_roster_init(dkv_roster *roster, const dkv_cluster_map *map, const dkv_cluster_map *former,
                     bool regroups);

/* Whether a node of `set` has the same domain or host as `node`, or is `node`. */
bool dkv_roster_shares(const dkv_roster *roster, const dkv_node_set *set, uint16_t node,
                       dkv_spread by);

/* Whether `set` can take `node`, and still has room for the domains and hosts that a key needs. */
bool dkv_roster_fits(const dkv_roster *roster, const dkv_node_set *set, uint16_t node);

/* How many nodes of `set` are not new. */
unsigned dkv_roster_count_old(const dkv_roster *roster, const dkv_node_set *set);

/* Whether all members that hold keys have the same weight, which teams need. */
bool dkv_teams_are_possible(const dkv_cluster_map *map);

/* OK if the map keeps the rules of teams.h, or if no member that holds keys has their token name.
 * Otherwise INVALID; NO_MEMORY. */
int dkv_teams_check(const dkv_cluster_map *map);

#endif
