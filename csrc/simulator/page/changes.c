#include "page/changes.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "ring/balance.h"
#include "ring/team_plan.h"
#include "ring/teams.h"

#define PAUSE_NS INT64_C(100000000) /* between two looks */
#define AGAIN_NS \
    INT64_C(20000000000) /* until another node is asked, in case the first is cut off */
#define HASHED_MAX 3u    /* as in dkv/plan.py */

int dkv_changes_add(dkv_changes *changes, const dkv_world *world, dkv_wanted_change wanted) {
    dkv_wanted_change *all = dkv_grow(changes->all, changes->n, &changes->cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    changes->all = all;
    all[changes->n++] = wanted;
    if (changes->n == 1) changes->next_ns = dkv_world_now(world);
    return DKV_OK;
}

void dkv_changes_free(dkv_changes *changes) {
    free(changes->all);
}

/* ---- planning ---- */

/* Takes a member out of the map, which keeps it only if its data is lost. */
static int take(const dkv_world *world, dkv_cluster_map *map, uint16_t node,
                dkv_cluster_map *lost) {
    bool answers = dkv_world_is_running(world, node) && !dkv_world_is_paused(world, node);
    int err = answers ? DKV_OK : dkv_cluster_map_put(lost, node, &map->members[node]);
    return err ? err : dkv_cluster_map_remove(map, map->members[node].id);
}

static int put_new(const dkv_world *world, dkv_cluster_map *map, uint16_t node,
                   const dkv_member *heir_of) {
    dkv_member member = dkv_world_machines(world)->members[node];
    if (heir_of) {
        member.token_name = heir_of->token_name;
        member.token_indices = heir_of->token_indices;
        member.n_token_indices = heir_of->n_token_indices;
    }
    int err = node < map->n_numbers ? DKV_OK : dkv_cluster_map_extend(map, node + 1u);
    return err ? err : dkv_cluster_map_put(map, node, &member);
}

static int balance(dkv_cluster_map *map, uint16_t new) {
    uint32_t *n_tokens = calloc(map->n_numbers, sizeof *n_tokens);
    if (!n_tokens) return DKV_ERR_NO_MEMORY;
    if (new != DKV_CHANGE_NOBODY && map->n_members > HASHED_MAX) {
        n_tokens[new] = DKV_CHOSEN_TOKENS * map->members[new].weight;
    }
    int err = dkv_balance(map, n_tokens);
    free(n_tokens);
    return err;
}

/* The map that `wanted` leads to. `lost` has the same numbers as `map`, but no members. */
static int edit(const dkv_world *world, dkv_wanted_change wanted, const dkv_cluster_map *now,
                dkv_cluster_map *map, dkv_cluster_map *lost) {
    bool removes = wanted.removes < now->n_numbers && now->members[wanted.removes].id;
    bool adds = wanted.adds != DKV_CHANGE_NOBODY;
    int err = removes ? take(world, map, wanted.removes, lost) : DKV_OK;
    if (!err && adds) {
        err = put_new(world, map, wanted.adds, removes ? &now->members[wanted.removes] : NULL);
    }
    if (!err) err = dkv_cluster_map_check(map, NULL, 0);
    if (!err && dkv_map_has_teams(now)) {
        err = dkv_teams_plan(map, (dkv_team_options){.before = dkv_world_ring(world)});
    }
    if (!err) err = balance(map, removes ? DKV_CHANGE_NOBODY : wanted.adds);
    DKV_EACH_MEMBER(m, lost) {
        dkv_member member = lost->members[m];
        member.leaves = member.lost = true;
        if (!err) err = dkv_cluster_map_put(map, m, &member);
    }
    return err;
}

static int plan(const dkv_world *world, dkv_wanted_change wanted, dkv_cluster_map **out) {
    const dkv_cluster_map *now = dkv_world_map(world);
    dkv_cluster_map *map = NULL, *lost = NULL;
    int err = dkv_cluster_map_clone(now, &map);
    if (!err) err = dkv_cluster_map_new(now->cluster, now->replication, &lost);
    if (!err) err = dkv_cluster_map_extend(lost, now->n_numbers);
    if (!err) {
        map->epoch++;
        err = edit(world, wanted, now, map, lost);
    }
    dkv_cluster_map_del(lost);
    if (err) {
        dkv_cluster_map_del(map);
    } else {
        *out = map;
    }
    return err;
}

/* ---- asking ---- */

static bool answers(const dkv_world *world, uint16_t node) {
    const dkv_node *running = dkv_world_node(world, node);
    return running && !dkv_world_is_paused(world, node) && dkv_node_remembers_votes(running);
}

/* A member that answers, at each attempt the next one. NOBODY if there is none. */
static uint16_t choose_member(const dkv_world *world, uint32_t attempt) {
    const dkv_cluster_map *map = dkv_world_map(world);
    uint32_t n = 0;
    DKV_EACH_MEMBER(m, map) n += answers(world, m);
    uint32_t skipped = n ? attempt % n : 0;
    DKV_EACH_MEMBER(m, map) {
        if (answers(world, m) && skipped-- == 0) return m;
    }
    return DKV_CHANGE_NOBODY;
}

void dkv_changes_cancel(dkv_world *world) {
    uint16_t via = choose_member(world, 0);
    if (via != DKV_CHANGE_NOBODY) dkv_world_ask_change(world, via, NULL);
}

static void drop_first(dkv_changes *changes) {
    changes->n--;
    for (size_t i = 0; i < changes->n; i++) changes->all[i] = changes->all[i + 1];
    changes->asked_epoch = 0;
}

static int ask(dkv_changes *changes, dkv_world *world) {
    dkv_cluster_map *map;
    uint16_t via = choose_member(world, changes->attempts++);
    if (via == DKV_CHANGE_NOBODY) return DKV_OK;
    int err = plan(world, changes->all[0], &map);
    if (err == DKV_ERR_NO_MEMORY) return err;
    if (err) { /* there are not enough other nodes, for example */
        drop_first(changes);
        return DKV_OK;
    }
    changes->asked_epoch = map->epoch;
    changes->asked_ns = dkv_world_now(world);
    changes->via = via;
    bool is_busy = dkv_world_ask_change(world, via, map) == DKV_ERR_BUSY;
    if (is_busy) changes->asked_epoch = 0; /* soon asks the next one */
    dkv_cluster_map_del(map);
    return DKV_OK;
}

/* Whether a node is trying to begin the first change. */
static bool is_asked(const dkv_changes *changes, const dkv_world *world) {
    return changes->asked_epoch && answers(world, changes->via) &&
           dkv_world_now(world) - changes->asked_ns < AGAIN_NS;
}

int dkv_changes_act(dkv_changes *changes, dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    int64_t now = dkv_world_now(world);
    bool has_begun = changes->asked_epoch && map->epoch >= changes->asked_epoch;
    int err = DKV_OK;
    if (has_begun) {
        uint16_t adds = changes->all[0].adds;
        bool is_new = adds != DKV_CHANGE_NOBODY && dkv_world_is_member(world, adds);
        if (is_new) err = dkv_world_start(world, adds);
        drop_first(changes);
    } else if (map->move == DKV_MOVE_NONE && !is_asked(changes, world)) {
        err = ask(changes, world);
    }
    changes->next_ns = changes->n ? now + PAUSE_NS : INT64_MAX;
    return err == DKV_ERR_NO_MEMORY ? err : DKV_OK;
}
