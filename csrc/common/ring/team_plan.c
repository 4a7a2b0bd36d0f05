#include "ring/team_plan.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/roster.h"

#define NONE DKV_ROSTER_NONE
#define TEAM_TOKENS 64u
#define TEAMS_MIN 4u                   /* a smaller cluster has as many tokens as so many teams */
#define TOKENS_MAX (DKV_BADGE_MIN - 1) /* one member can hold all of them, and a badge */
#define WIDTH_SHIFT 16                 /* so that sums of widths do not overflow */
#define CIRCLE (INT64_C(1) << (64 - WIDTH_SHIFT))
#define TOLERANCE 100 /* a team may lack one part in so many */
#define PIECES 32 /* an incomplete team takes at least so many tokens, to spread its stand-ins */

typedef struct token {
    uint64_t position;
    int64_t width; /* of the interval that it ends */
    uint32_t index;
    uint16_t team;        /* NONE: all its replicas are stand-ins */
    dkv_node_set holders; /* its former replicas that stay; after step 4, the new ones */
} token;

typedef struct plan {
    dkv_roster roster;
    bool regroups;
    uint32_t n_needed; /* the lower indices are all in use; higher ones are from a larger cluster */
    uint32_t n;
    token tokens[TOKENS_MAX];       /* in steps 2 to 4 the widest first, otherwise by position */
    int64_t parts[DKV_MEMBERS_MAX]; /* by team: the width of its tokens */
    int64_t loads[DKV_MEMBERS_MAX]; /* by node: mostly the width that it stands in for */
} plan;

#define EACH_TOKEN(t, p) for (token *t = (p)->tokens; t < (p)->tokens + (p)->n; t++)

/* ---- tokens ---- */

static uint64_t position_of(uint32_t index) {
    char name[] = DKV_TEAMS_NAME;
    return dkv_member_token(&(dkv_member){.token_name = name, .token_indices = &index}, 0);
}

static int by_position(const void *left, const void *right) {
    const token *a = left, *b = right;
    return (a->position > b->position) - (a->position < b->position);
}

static int by_width(const void *left, const void *right) {
    const token *a = left, *b = right;
    return a->width == b->width ? by_position(a, b) : a->width > b->width ? -1 : 1;
}

static void mark_used(const dkv_cluster_map *map, bool *is_used) {
    DKV_EACH_MEMBER(m, map) {
        const dkv_member *member = &map->members[m];
        if (dkv_member_team(member) == DKV_NO_TEAM) continue;
        for (uint32_t i = 0; member->token_indices[i] < TOKENS_MAX; i++) {
            is_used[member->token_indices[i]] = true;
        }
    }
}

static void find_holders(const dkv_roster *roster, const dkv_ring *before, token *t) {
    const uint16_t *list = dkv_ring_replicas(before, t->position);
    unsigned n = dkv_ring_replication(before);
    for (uint16_t node = 0; node < roster->n_nodes; node++) {
        for (unsigned i = 0; i < n; i++) {
            if (roster->nodes[node].former == list[i]) t->holders.nodes[t->holders.n++] = node;
        }
    }
}

static void list_tokens(plan *p, dkv_team_options options) {
    bool is_used[TOKENS_MAX] = {0};
    unsigned n_teams = p->roster.n_teams > TEAMS_MIN ? p->roster.n_teams : TEAMS_MIN;
    p->n_needed = n_teams * (options.tokens ? options.tokens : TEAM_TOKENS);
    if (options.before) mark_used(dkv_ring_map(options.before), is_used);
    for (uint32_t i = 0; i < TOKENS_MAX; i++) {
        if (i >= p->n_needed && !is_used[i]) continue;
        p->tokens[p->n++] = (token){position_of(i), .index = i, .team = NONE};
    }
    qsort(p->tokens, p->n, sizeof *p->tokens, by_position);
    uint64_t after = p->tokens[p->n - 1].position;
    EACH_TOKEN(t, p) {
        t->width = (int64_t)((t->position - after) >> WIDTH_SHIFT);
        after = t->position;
        if (options.before) find_holders(&p->roster, options.before, t);
    }
}

static bool holds(const plan *p, const token *t, uint16_t node) {
    return dkv_roster_shares(&p->roster, &t->holders, node, DKV_BY_NODE);
}

static unsigned count_in_team(const plan *p, const dkv_node_set *set, uint16_t team) {
    unsigned n = 0;
    for (unsigned i = 0; i < set->n; i++) n += p->roster.nodes[set->nodes[i]].team == team;
    return n;
}

static bool is_complete(const plan *p, uint16_t team) {
    return p->roster.teams[team].n == p->roster.replication;
}

static void give(plan *p, token *t, uint16_t team) {
    if (t->team != NONE) p->parts[t->team] -= t->width;
    p->parts[team] += t->width;
    t->team = team;
}

/* ---- step 2: the teams that have the keys ---- */

/* How many members of the team, apart from new ones, lack the token's keys. */
static unsigned count_lacking(const plan *p, const token *t, uint16_t team) {
    return dkv_roster_count_old(&p->roster, &p->roster.teams[team]) -
           count_in_team(p, &t->holders, team);
}

/* Several teams have the keys if all members of one are stand-ins for the other. */
static void keep(plan *p, token *t, bool if_several) {
    uint16_t best = NONE;
    for (unsigned i = 0; i < t->holders.n; i++) {
        uint16_t team = p->roster.nodes[t->holders.nodes[i]].team;
        if (team == best || count_lacking(p, t, team)) continue;
        if (best != NONE && !if_several) return;
        if (best == NONE || p->parts[team] < p->parts[best]) best = team;
    }
    if (best != NONE) give(p, t, best);
}

/* Whether a member of the team would take the place of a replica. Only new nodes may do that. */
static bool displaces(const plan *p, const token *t, const dkv_node_set *team) {
    dkv_node_set all = t->holders;
    for (unsigned i = 0; i < team->n; i++) {
        uint16_t node = team->nodes[i];
        if (p->roster.nodes[node].former == NONE || holds(p, t, node)) continue;
        if (!dkv_roster_fits(&p->roster, &all, node)) return true;
        all.nodes[all.n++] = node;
    }
    return false;
}

static void adopt(plan *p, token *t) {
    uint16_t best = NONE;
    unsigned most = 0;
    for (uint16_t team = 0; team < p->roster.n_teams; team++) {
        if (!p->regroups && p->parts[team] && displaces(p, t, &p->roster.teams[team])) continue;
        unsigned kept = p->regroups ? count_in_team(p, &t->holders, team) : 0;
        if (p->regroups && team && !kept && !is_complete(p, team)) continue; /* waits for step 3 */
        if (best == NONE || kept > most || (kept == most && p->parts[team] < p->parts[best])) {
            best = team;
            most = kept;
        }
    }
    if (best != NONE) give(p, t, best);
}

/* ---- step 3: equal parts ---- */

/* The token of `rich` that brings one of the two teams closest to `goal`. NULL if none helps. */
static token *find_gift(plan *p, uint16_t rich, uint16_t poor, int64_t goal) {
    int64_t surplus = p->parts[rich] - goal, lack = goal - p->parts[poor];
    int64_t wanted = surplus < lack ? surplus : lack;
    if (!is_complete(p, poor) && wanted > goal / PIECES) wanted = goal / PIECES;
    token *best = NULL;
    EACH_TOKEN(t, p) {
        if (t->team != rich || t->width >= surplus + lack) continue;
        if (!best || llabs(t->width - wanted) < llabs(best->width - wanted)) best = t;
    }
    return best;
}

static void even_out(plan *p) {
    const dkv_roster *roster = &p->roster;
    bool takes[DKV_MEMBERS_MAX], is_spent[DKV_MEMBERS_MAX] = {0};
    int64_t goal = CIRCLE / roster->n_teams;
    for (uint16_t team = 0; team < roster->n_teams; team++) {
        takes[team] =
            p->regroups || !p->parts[team] || !dkv_roster_count_old(roster, &roster->teams[team]);
    }
    for (;;) {
        uint16_t poor = NONE, rich = NONE;
        for (uint16_t team = 0; team < roster->n_teams; team++) {
            if (takes[team] && (poor == NONE || p->parts[team] < p->parts[poor])) poor = team;
            if (!is_spent[team] && (rich == NONE || p->parts[team] > p->parts[rich])) rich = team;
        }
        if (poor == NONE || rich == NONE) return;
        bool is_even = p->parts[poor] >= goal - goal / TOLERANCE &&
                       (!p->regroups || p->parts[rich] <= goal + goal / TOLERANCE);
        if (is_even) return;
        token *gift = find_gift(p, rich, poor, goal);
        if (gift) give(p, gift, poor);
        is_spent[rich] = !gift;
    }
}

/* ---- step 4: stand-ins ---- */

static dkv_node_set members_of(const plan *p, const token *t) {
    return t->team == NONE ? (dkv_node_set){0} : p->roster.teams[t->team];
}

static void count_stand_ins(plan *p, const token *t, int64_t width) {
    for (unsigned i = 0; i < t->holders.n; i++) {
        uint16_t node = t->holders.nodes[i];
        if (p->roster.nodes[node].team != t->team) p->loads[node] += width;
    }
}

/* Prefers a node that has the keys, or that joins; then the partner of another stand-in, so that
 * their team can adopt the token later; then the node that holds least. */
static uint16_t find_stand_in(const plan *p, const token *t, const dkv_node_set *chosen,
                              dkv_spread by) {
    uint16_t best = NONE;
    unsigned highest = 0;
    for (uint16_t node = 0; node < p->roster.n_nodes; node++) {
        if (dkv_roster_shares(&p->roster, chosen, node, by)) continue;
        uint16_t team = p->roster.nodes[node].team;
        bool joins = !p->regroups && p->roster.nodes[node].former == NONE;
        unsigned rank = joins || holds(p, t, node) ? 2 : count_in_team(p, chosen, team) > 0;
        if (best == NONE || rank > highest ||
            (rank == highest && p->loads[node] < p->loads[best])) {
            best = node;
            highest = rank;
        }
    }
    return best;
}

static void choose_holders(plan *p) {
    const dkv_roster *roster = &p->roster;
    /* A team may later adopt what each of its members stands in for. So they share its part here:
     * otherwise a poor team would get N times what it lacks. */
    for (uint16_t i = 0; i < roster->n_nodes; i++) {
        p->loads[i] = p->parts[roster->nodes[i].team] / roster->replication;
    }
    EACH_TOKEN(t, p) {
        if (members_of(p, t).n == roster->replication) t->holders.n = 0;
        count_stand_ins(p, t, t->width);
    }
    EACH_TOKEN(t, p) {
        dkv_node_set chosen = members_of(p, t);
        count_stand_ins(p, t, -t->width);
        for (dkv_spread by = 0; by < DKV_SPREADS && chosen.n < roster->replication;) {
            uint16_t node = find_stand_in(p, t, &chosen, by);
            if (node == NONE) {
                by++;
            } else {
                chosen.nodes[chosen.n++] = node;
            }
        }
        assert(chosen.n == roster->replication);
        t->holders = chosen;
        count_stand_ins(p, t, t->width);
    }
}

/* ---- the map ---- */

/* A cluster that has shrunk gives up the tokens that make no difference. */
static void drop_needless(plan *p) {
    uint32_t n = 0;
    EACH_TOKEN(t, p) {
        bool is_needed =
            t->index < p->n_needed || t + 1 == p->tokens + p->n || t[1].team != t->team;
        for (unsigned i = 0; !is_needed && i < t->holders.n; i++) {
            is_needed = !holds(p, t + 1, t->holders.nodes[i]);
        }
        if (is_needed) p->tokens[n++] = *t;
    }
    p->n = n;
}

static uint16_t team_at(const plan *p, uint64_t position) {
    uint32_t low = 0, high = p->n;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (p->tokens[middle].position < position) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return p->tokens[low < p->n ? low : 0].team;
}

static uint32_t find_badge(const plan *p, uint16_t team) {
    uint32_t index = DKV_BADGE_MIN + p->roster.numbers[team];
    while (index < UINT32_MAX - DKV_MEMBERS_MAX && team_at(p, position_of(index)) != team) {
        index += DKV_MEMBERS_MAX;
    }
    return index;
}

/* Copies `name` and `indices`. */
static int set_tokens(dkv_member *member, const char *name, const uint32_t *indices, uint32_t n) {
    char *own_name = strdup(name);
    uint32_t *own_indices = n ? malloc(n * sizeof *indices) : NULL;
    if (!own_name || (n && !own_indices)) {
        free(own_name);
        free(own_indices);
        return DKV_ERR_NO_MEMORY;
    }
    if (n) memcpy(own_indices, indices, n * sizeof *indices);
    free(member->token_name);
    free(member->token_indices);
    member->token_name = own_name;
    member->token_indices = own_indices;
    member->n_token_indices = n;
    return DKV_OK;
}

static int store_node(plan *p, dkv_cluster_map *map, uint16_t node, uint32_t badge) {
    bool is_held[TOKENS_MAX] = {0};
    uint32_t indices[TOKENS_MAX + 1], n = 0;
    EACH_TOKEN(t, p) is_held[t->index] = holds(p, t, node);
    for (uint32_t i = 0; i < TOKENS_MAX; i++) {
        if (is_held[i]) indices[n++] = i;
    }
    indices[n++] = badge;
    dkv_member *member = &map->members[p->roster.nodes[node].member - map->members];
    return set_tokens(member, DKV_TEAMS_NAME, indices, n);
}

static int store(plan *p, dkv_cluster_map *map) {
    int err = DKV_OK;
    for (uint16_t team = 0; team < p->roster.n_teams; team++) {
        const dkv_node_set *set = &p->roster.teams[team];
        uint32_t badge = find_badge(p, team);
        for (unsigned i = 0; !err && i < set->n; i++)
            err = store_node(p, map, set->nodes[i], badge);
    }
    return err;
}

static int end_teams(dkv_cluster_map *map) {
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        if (member->leaves || strcmp(member->token_name, DKV_TEAMS_NAME) != 0) continue;
        if (set_tokens(member, member->id, NULL, 0)) return DKV_ERR_NO_MEMORY;
    }
    return DKV_OK;
}

static bool must_regroup(const dkv_cluster_map *map, const dkv_cluster_map *former) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, map) n += !map->members[m].leaves;
    return !former || !dkv_map_has_teams(former) || former->replication != map->replication ||
           n == map->replication;
}

int dkv_teams_plan(dkv_cluster_map *map, dkv_team_options options) {
    int err = dkv_cluster_map_check(map, NULL, 0);
    if (err) return err;
    if (!dkv_teams_are_possible(map)) return end_teams(map);
    plan *p = calloc(1, sizeof *p);
    if (!p) return DKV_ERR_NO_MEMORY;
    const dkv_cluster_map *former = options.before ? dkv_ring_map(options.before) : NULL;
    p->regroups = options.regroups || must_regroup(map, former);
    dkv_roster_init(&p->roster, map, former, p->regroups);
    list_tokens(p, options);

    qsort(p->tokens, p->n, sizeof *p->tokens, by_width);
    EACH_TOKEN(t, p) keep(p, t, false);
    EACH_TOKEN(t, p) {
        if (t->team == NONE) keep(p, t, true);
    }
    EACH_TOKEN(t, p) {
        if (t->team == NONE) adopt(p, t);
    }
    even_out(p);
    choose_holders(p);

    qsort(p->tokens, p->n, sizeof *p->tokens, by_position);
    drop_needless(p);
    err = store(p, map);
    free(p);
    return err;
}
