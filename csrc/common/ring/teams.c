#include "ring/teams.h"

#include <string.h>

int dkv_member_team(const dkv_member *member) {
    if (!member->token_indices || strcmp(member->token_name, DKV_TEAMS_NAME) != 0)
        return DKV_NO_TEAM;
    uint32_t last = member->token_indices[member->n_token_indices - 1];
    return last < DKV_BADGE_MIN ? DKV_NO_TEAM : (int)(last % DKV_MEMBERS_MAX);
}

bool dkv_map_has_teams(const dkv_cluster_map *map) {
    DKV_EACH_MEMBER(m, map) {
        if (!map->members[m].leaves) return dkv_member_team(&map->members[m]) != DKV_NO_TEAM;
    }
    return false;
}
