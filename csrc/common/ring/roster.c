#include "ring/roster.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "ring/domains.h"

#define NONE DKV_ROSTER_NONE

/* ---- nodes ---- */

static int by_id(const void *left, const void *right) {
    const char *a = ((const dkv_roster_node *)left)->member->id;
    const char *b = ((const dkv_roster_node *)right)->member->id;
    return strlen(a) == strlen(b) ? strcmp(a, b) : (int)strlen(a) - (int)strlen(b);
}

static void list_nodes(dkv_roster *r, const dkv_cluster_map *map) {
    memset(r, 0, sizeof *r);
    r->replication = map->replication;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) continue;
        r->nodes[r->n_nodes++] = (dkv_roster_node){&map->members[m], .team = NONE, .former = NONE};
    }
    qsort(r->nodes, r->n_nodes, sizeof *r->nodes, by_id);
    for (uint16_t i = 0; i < r->n_nodes; i++) {
        const dkv_member *member = r->nodes[i].member;
        uint16_t *group = r->nodes[i].group;
        while (!dkv_same_domain(member, r->nodes[group[DKV_BY_DOMAIN]].member)) {
            group[DKV_BY_DOMAIN]++;
        }
        while (!dkv_same_host(member, r->nodes[group[DKV_BY_HOST]].member)) group[DKV_BY_HOST]++;
        group[DKV_BY_NODE] = i;
        for (dkv_spread by = 0; by < DKV_SPREADS; by++) r->n_groups[by] += group[by] == i;
    }
}

static bool has_same_tokens(const dkv_member *a, const dkv_member *b) {
    size_t n = a->n_token_indices;
    return strcmp(a->token_name, b->token_name) == 0 && n == b->n_token_indices &&
           (n == 0 || memcmp(a->token_indices, b->token_indices, n * sizeof(uint32_t)) == 0);
}

/* A new member with the tokens of one that leaves is its heir. */
static void find_former(dkv_roster *r, const dkv_cluster_map *map, const dkv_cluster_map *former) {
    for (uint16_t i = 0; i < r->n_nodes; i++) {
        int at = dkv_cluster_map_find(former, r->nodes[i].member->id);
        if (at >= 0) r->nodes[i].former = (uint16_t)at;
    }
    DKV_EACH_MEMBER(m, former) {
        int at = dkv_cluster_map_find(map, former->members[m].id);
        if (at >= 0 && !map->members[at].leaves) continue;
        for (dkv_roster_node *node = r->nodes; node < r->nodes + r->n_nodes; node++) {
            if (node->former != NONE || !has_same_tokens(node->member, &former->members[m]))
                continue;
            node->former = m;
            node->is_heir = true;
            break;
        }
    }
}

bool dkv_roster_shares(const dkv_roster *roster, const dkv_node_set *set, uint16_t node,
                       dkv_spread by) {
    for (unsigned i = 0; i < set->n; i++) {
        if (roster->nodes[set->nodes[i]].group[by] == roster->nodes[node].group[by]) return true;
    }
    return false;
}

unsigned dkv_roster_count_old(const dkv_roster *roster, const dkv_node_set *set) {
    unsigned n = 0;
    for (unsigned i = 0; i < set->n; i++) n += roster->nodes[set->nodes[i]].former != NONE;
    return n;
}

/* ---- teams ---- */

bool dkv_roster_fits(const dkv_roster *roster, const dkv_node_set *set, uint16_t node) {
    if (set->n == roster->replication) return false;
    for (dkv_spread by = DKV_PLANTED(TEAM_IN_ONE_ZONE) ? DKV_BY_HOST : DKV_BY_DOMAIN;
         by < DKV_BY_NODE; by++) {
        unsigned repeats = dkv_roster_shares(roster, set, node, by);
        dkv_node_set earlier = *set;
        for (earlier.n = 1; earlier.n < set->n; earlier.n++) {
            repeats += dkv_roster_shares(roster, &earlier, set->nodes[earlier.n], by);
        }
        if (repeats && repeats + roster->n_groups[by] > roster->replication) return false;
    }
    return true;
}

/* Until `close_gaps`, the index of a team is its number. */
static void join(dkv_roster *r, uint16_t team, uint16_t node) {
    r->teams[team].nodes[r->teams[team].n++] = node;
    r->nodes[node].team = team;
}

static void follow_badges(dkv_roster *r, bool of_heirs) {
    for (uint16_t i = 0; i < r->n_nodes; i++) {
        int team = dkv_member_team(r->nodes[i].member);
        if (team == DKV_NO_TEAM || r->nodes[i].is_heir != of_heirs) continue;
        if (dkv_roster_fits(r, &r->teams[team], i)) join(r, (uint16_t)team, i);
    }
}

static void dissolve(dkv_roster *r, unsigned up_to_size) {
    for (dkv_node_set *team = r->teams; team < r->teams + DKV_MEMBERS_MAX; team++) {
        while (team->n && team->n <= up_to_size) r->nodes[team->nodes[--team->n]].team = NONE;
    }
}

/* The next member for a team, or NONE. It comes from the domain and the host with most nodes that
 * still wait, because those could not form teams among themselves. Two nodes that hold different
 * keys become partners only with `regroups`. */
static uint16_t choose(const dkv_roster *r, const dkv_node_set *team, bool regroups) {
    uint16_t in_domain[DKV_MEMBERS_MAX] = {0}, on_host[DKV_MEMBERS_MAX] = {0}, best = NONE;
    for (const dkv_roster_node *node = r->nodes; node < r->nodes + r->n_nodes; node++) {
        if (node->team != NONE) continue;
        in_domain[node->group[DKV_BY_DOMAIN]]++;
        on_host[node->group[DKV_BY_HOST]]++;
    }
    bool takes_old = regroups || !dkv_roster_count_old(r, team);
    uint32_t most = 0;
    for (uint16_t i = 0; i < r->n_nodes; i++) {
        const dkv_roster_node *node = &r->nodes[i];
        if (node->team != NONE || (node->former != NONE && !takes_old)) continue;
        uint32_t waiting = (uint32_t)in_domain[node->group[DKV_BY_DOMAIN]] << 16 |
                           on_host[node->group[DKV_BY_HOST]];
        if (waiting <= most || !dkv_roster_fits(r, team, i)) continue;
        most = waiting;
        best = i;
    }
    return best;
}

/* Finds a team for each node that has none. Returns the number of teams. */
static unsigned fill(dkv_roster *r, bool regroups) {
    for (unsigned size = r->replication; size-- > 0;) {
        for (uint16_t t = 0; t < DKV_MEMBERS_MAX; t++) {
            if (r->teams[t].n != size) continue;
            for (uint16_t node; (node = choose(r, &r->teams[t], regroups)) != NONE;)
                join(r, t, node);
            if (!r->teams[t].n) break; /* nobody waits any more */
        }
    }
    unsigned n = 0;
    for (uint16_t t = 0; t < DKV_MEMBERS_MAX; t++) n += r->teams[t].n > 0;
    return n;
}

static void close_gaps(dkv_roster *r) {
    for (uint16_t t = 0; t < DKV_MEMBERS_MAX; t++) {
        dkv_node_set team = r->teams[t];
        if (!team.n) continue;
        for (unsigned i = 0; i < team.n; i++) r->nodes[team.nodes[i]].team = r->n_teams;
        r->numbers[r->n_teams] = t;
        r->teams[r->n_teams++] = team;
    }
}

/* Forms teams, keeping the present ones that have more than `up_to_size` members. */
static unsigned form(dkv_roster *r, unsigned up_to_size, bool regroups) {
    dissolve(r, r->replication);
    follow_badges(r, false);
    follow_badges(r, true);
    dissolve(r, up_to_size);
    return fill(r, regroups);
}

void dkv_roster_init(dkv_roster *roster, const dkv_cluster_map *map, const dkv_cluster_map *former,
                     bool regroups) {
    list_nodes(roster, map);
    if (former) find_former(roster, map, former);
    /* Dissolving a team moves keys, so a regrouping begins with the smallest ones. */
    unsigned fewest = regroups ? form(roster, map->replication, true) : DKV_MEMBERS_MAX;
    unsigned up_to_size = 0;
    while (form(roster, up_to_size, regroups) > fewest) up_to_size++;
    close_gaps(roster);
}

/* ---- checks ---- */

bool dkv_teams_are_possible(const dkv_cluster_map *map) {
    uint16_t weight = 0;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) continue;
        if (weight && weight != map->members[m].weight) return false;
        weight = map->members[m].weight;
    }
    return true;
}

static bool keeps_rules(const dkv_roster *r) {
    uint16_t holders[DKV_BADGE_MIN] = {0};
    for (const dkv_roster_node *node = r->nodes; node < r->nodes + r->n_nodes; node++) {
        if (node->team == NONE) return false;
        for (uint32_t i = 0; i + 1 < node->member->n_token_indices; i++) {
            if (node->member->token_indices[i] >= DKV_BADGE_MIN) return false;
            holders[node->member->token_indices[i]]++;
        }
    }
    for (uint32_t i = 0; i < DKV_BADGE_MIN; i++) {
        if (holders[i] && holders[i] != r->replication) return false;
    }
    return true;
}

int dkv_teams_check(const dkv_cluster_map *map) {
    bool has_name = false;
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        has_name |= !member->leaves && strcmp(member->token_name, DKV_TEAMS_NAME) == 0;
    }
    if (!has_name) return DKV_OK;
    dkv_roster *roster = malloc(sizeof *roster);
    if (!roster) return DKV_ERR_NO_MEMORY;
    list_nodes(roster, map);
    follow_badges(roster, false);
    bool is_valid = dkv_teams_are_possible(map) && keeps_rules(roster);
    free(roster);
    return is_valid ? DKV_OK : DKV_ERR_INVALID;
}
