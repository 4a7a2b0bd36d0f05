/* The feature level of the cluster as one node knows it, and what its store has promised
 * (model/features.h).
 *
 * Rules:
 * 1. A node produces data of a level only when all members have durably promised that level. A
 *    build that does not support the level refuses their directories.
 * 2. A promise belongs to one cluster map. The next map has the promised level, or ends the
 *    promise. So `dkv upgrade cancel` needs only a new map (upgrade.c).
 * 3. A new store promises the highest level of its build, and *founds*. When it has met all other
 *    members under the first map, and all of them found too, the cluster begins at the lowest of
 *    their promises. When it meets a member that does not found, or gets a later map, it takes
 *    their level and withdraws the rest of its promise. A later build that opens a founding store
 *    leaves its promise as it is, because other members may have counted on it.
 * 4. The first map comes from the configuration, and has no level. So HELLO has one too, and a node
 *    takes it from a peer with the same map. For the same reason the map's digest leaves it out.
 * 5. The level never falls, except when a node leaves the first map. A new store whose
 *    configuration lists only new stores may have founded a cluster that exists already, and must
 *    not upgrade it. If the store has records by then, it keeps its promise.
 * 6. Nodes refuse a peer whose build does not support their level (member/handshake.c).
 * 7. A founding node proposes a change only after it has met all members that are not DOWN. Its map
 *    would otherwise take the level away from those that have just begun to use it. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "member/company.h"
#include "node/internal.h"

#define MEET_MS 250u /* between two looks for members that a founding store has not met */
#define MEET_MAX 8u  /* links that it opens for that at once */

static uint8_t higher(uint32_t a, uint32_t b) {
    return (uint8_t)(a > b ? a : b);
}

static void store_soon(dkv_node *node) {
    node->feature.changes = ++node->trust.changes;
    node->facts_due_ns = 0;
}

/* Works at `level` from now on, and promises no more than necessary. */
static void take_level(dkv_node *node, uint8_t level) {
    dkv_features *kept = &node->feature.kept;
    uint8_t used = higher(kept->used, level);
    bool is_same = kept->level == level && kept->promised == used && !kept->founds;
    *kept = (dkv_features){level, used, used, .founds = false};
    if (!is_same) store_soon(node);
    dkv_features_free(&node->feature);
}

static void log_level(const dkv_node *node, const dkv_moment *at) {
    char text[64];
    dkv_notice_field field = {.key = "feature_level", .number = node->feature.kept.level};
    snprintf(text, sizeof text, "the cluster has feature level %u", node->feature.kept.level);
    at->effects->log(at->effects->user, &(dkv_notice){DKV_LOG_INFO, "feature_level", text,
                                                      .fields = &field, .n_fields = 1});
}

int dkv_features_init(dkv_node *node, uint8_t highest) {
    const dkv_cluster_map *map = dkv_map_of(node);
    dkv_feature_state *state = &node->feature;
    state->highest = highest ? highest : DKV_FEATURE_LEVEL_MAX;
    state->kept = dkv_store_features(node->store);
    state->lowest = state->kept.promised;
    if (map->feature_level > state->highest) return DKV_ERR_PROTOCOL;
    if (state->kept.founds && map->epoch == 1 && map->n_members > 1) {
        state->met = calloc(map->n_numbers, sizeof *state->met);
        state->unmet = map->n_members - 1u;
        return state->met ? DKV_OK : DKV_ERR_NO_MEMORY;
    }
    if (state->kept.founds) take_level(node, map->epoch == 1 ? state->lowest : map->feature_level);
    return DKV_OK;
}

void dkv_features_free(dkv_feature_state *state) {
    free(state->met);
    state->met = NULL;
}

dkv_told_features dkv_features_told(const dkv_node *node) {
    const dkv_feature_state *state = &node->feature;
    const dkv_features *kept = &state->kept;
    bool is_below =
        kept->founds && kept->promised < state->highest && !DKV_PLANTED(FOUND_ABOVE_PROMISE);
    return (dkv_told_features){state->highest, kept->level, kept->founds,
                               is_below ? kept->promised : 0};
}

void dkv_features_met(dkv_node *node, const dkv_moment *at, uint16_t peer, dkv_told_features told) {
    dkv_feature_state *state = &node->feature;
    uint8_t before = state->kept.level;
    bool founds_too = told.founds || DKV_PLANTED(FOUND_WITH_ANYBODY);
    if (told.level > before || (state->kept.founds && !founds_too)) {
        /* A promise to `dkv upgrade finish` lasts until the next map (rule 2). */
        bool is_bound = !state->kept.founds && !DKV_PLANTED(MEET_ENDS_PROMISE);
        uint8_t promised = is_bound ? state->kept.promised : 1;
        take_level(node, higher(told.level, before));
        state->kept.promised = higher(promised, state->kept.promised);
    } else if (state->kept.founds) {
        uint32_t promised = told.founds_at ? told.founds_at : told.highest;
        if (promised < state->lowest && told.founds) state->lowest = (uint8_t)promised;
        state->unmet -= !state->met[peer];
        state->met[peer] = true;
        if (!state->unmet) take_level(node, state->lowest);
    }
    if (state->kept.level != before) log_level(node, at);
}

void dkv_features_adopt(dkv_node *node, const dkv_moment *at, uint64_t former_epoch) {
    dkv_features *kept = &node->feature.kept;
    uint8_t before = kept->level, level = dkv_map_of(node)->feature_level;
    if (former_epoch > 1) level = higher(level, before);
    if (level < before) {
        dkv_store_stats stats;
        dkv_store_stats_get(node->store, &stats);
        if (!stats.records) kept->used = level;
    }
    if (!DKV_PLANTED(KEEP_PROMISE) || level > before) take_level(node, level);
    if (kept->level != before) log_level(node, at);
}

bool dkv_features_promise(dkv_node *node, uint32_t level) {
    dkv_feature_state *state = &node->feature;
    if (level > state->highest) return false;
    if (level > state->kept.promised || state->kept.founds) {
        state->kept.promised = higher(level, state->kept.promised);
        state->kept.founds = false;
        dkv_features_free(state);
        store_soon(node);
    }
    return node->durable_changes >= state->changes || DKV_PLANTED(PROMISE_EARLY);
}

bool dkv_features_are_pending(dkv_node *node, const dkv_moment *at) {
    bool is_pending = false;
    if (!node->feature.kept.founds) return false;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (m == node->placement->self || node->feature.met[m]) continue;
        is_pending |= dkv_peers_want(node->peers, at, m) != DKV_REACH_DOWN;
    }
    return is_pending;
}

/* A new store meets the other replicas of its keys anyway (member/trust.h). The remaining members
 * follow after them. With teams these are nearly all, so their links must not stay open. */
static bool looks_for_members(const dkv_node *node) {
    return node->feature.kept.founds && !dkv_trust_is_new(&node->trust);
}

void dkv_features_tick(dkv_node *node, const dkv_moment *at) {
    dkv_feature_state *state = &node->feature;
    if (!looks_for_members(node) || at->now_ns < state->next_ns) return;
    state->next_ns = at->now_ns + dkv_ns_of_ms(MEET_MS);
    uint16_t self = node->placement->self, n = dkv_map_of(node)->n_numbers;
    unsigned opening = 0;
    for (uint16_t i = 1; i < n && opening < MEET_MAX; i++) {
        uint16_t m = (uint16_t)((self + i) % n);
        if (!state->met[m]) opening += dkv_peers_greet(node->peers, at, m) != DKV_REACH_DOWN;
    }
}

int64_t dkv_features_next_timer(const dkv_node *node) {
    return looks_for_members(node) ? node->feature.next_ns : INT64_MAX;
}
