#include "node/origin.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "node/internal.h"
#include "ring/map_change.h"
#include "ring/newcomers.h"

const dkv_origin *dkv_node_origin(const dkv_node *node) {
    return &node->origin;
}

static void stop(dkv_node *node, const dkv_moment *at, const char *why) {
    at->effects->fatal(at->effects->user, DKV_ERR_PRECONDITION, why);
    node->failed = true;
}

/* ---- rule 1 ---- */

/* Whether the number belongs to a member with another id. */
static bool is_taken(const dkv_cluster_map *map, uint16_t number, const char *id) {
    const char *holder = number < map->n_numbers ? map->members[number].id : NULL;
    return holder && strcmp(holder, id) != 0;
}

/* Whether `map` gives keys to a member that `known` has never had. */
static bool has_new_holder(const dkv_cluster_map *map, const dkv_cluster_map *known) {
    DKV_EACH_MEMBER(m, map) {
        bool is_new = m >= known->n_numbers || is_taken(known, m, map->members[m].id);
        if (is_new && !map->members[m].leaves) return true;
    }
    return false;
}

/* New members get writes only after JOINS, and reads only after FILLS. A recovery skips JOINS. */
static bool lacks_step(const dkv_cluster_map *own, const dkv_cluster_map *later) {
    bool is_recovery = later->epoch >> 32 > own->epoch >> 32;
    if (own->move == DKV_MOVE_FILLS || own->move == DKV_MOVE_LEAVES) return false;
    if (later->move == DKV_MOVE_FILLS && !is_recovery && has_new_holder(later, own)) return true;
    return has_new_holder(dkv_map_for_reads(later), dkv_map_for_reads(own));
}

/* It takes itself for complete, and either needs no peer, or has met one with the same map. */
static bool may_have_served(const dkv_node *node) {
    const dkv_trust *trust = &node->trust;
    if (!dkv_trust_in_sync(trust) || trust->replacement) return false;
    if (dkv_map_is_newcomer(trust->map, trust->self)) return false;
    return dkv_map_serves_alone(trust->map, trust->self) || trust->is_known;
}

static bool has_founded_again(const dkv_node *node, const dkv_cluster_map *later) {
    const dkv_cluster_map *own = dkv_map_of(node);
    int self = dkv_cluster_map_find(later, own->members[node->placement->self].id);
    bool was_awaited = self == node->placement->self && !later->members[self].lost;
    return was_awaited && may_have_served(node) && lacks_step(own, later) &&
           !DKV_PLANTED(MERGE_NEW_FOUNDER);
}

/* ---- rule 2 ---- */

static void reject(dkv_node *node, const dkv_moment *at, const char *reason) {
    char text[2 * DKV_DETAIL_MAX];
    dkv_store_stats stats;
    dkv_store_stats_get(node->store, &stats);
    node->origin.is_void = node->feature.kept.founds && !stats.records;
    snprintf(text, sizeof text,
             "%s: editing that list does not change a running cluster; start this node with %s"
             "--join (or `join` instead of `nodes`), and if it is not a member yet, run `dkv plan "
             "add` and `dkv apply`",
             reason, node->origin.is_void ? "" : "an empty data directory and ");
    stop(node, at, text);
}

/* Members get their first numbers in the order of their ids. So a new store that starts with an
 * edited list of nodes, instead of the one with which the cluster began, may count differently. */
static bool is_misnumbered(const dkv_cluster_map *own, uint16_t self, const dkv_cluster_map *map) {
    const char *id = own->members[self].id;
    if (own->epoch == 1 && own->n_numbers > map->n_numbers) return true;
    if (self < map->n_numbers && map->members[self].id) return is_taken(map, self, id);
    return own->epoch == 1 && dkv_cluster_map_find(map, id) >= 0;
}

/* See rule 2 of founding.h. */
static void note_unlisted(dkv_node *node, dkv_slice by) {
    const dkv_cluster_map *own = dkv_map_of(node);
    DKV_EACH_MEMBER(m, own) {
        if (m == node->placement->self || !dkv_slice_eq(by, dkv_slice_of(own->members[m].id)))
            continue;
        node->replica->is_unlisted = true;
        node->replica->unlisted_by = m;
    }
}

void dkv_origin_check_reply(dkv_node *node, const dkv_moment *at, const dkv_hello *reply) {
    const dkv_cluster_map *own = dkv_map_of(node);
    if (!node->feature.kept.founds) return;
    bool is_ours = dkv_slice_eq(reply->cluster, dkv_slice_of(own->cluster)) &&
                   reply->cluster_id == own->cluster_id && reply->epoch == own->epoch;
    /* A peer that has another map with this node in it says EPOCH. */
    bool is_stranger =
        reply->err == DKV_ERR_PRECONDITION && reply->map_digest != node->trust.map_digest;
    if (!is_ours || !is_stranger) return;
    if (reply->features.founds) {
        note_unlisted(node, reply->node_id);
        return;
    }
    char reason[DKV_DETAIL_MAX];
    snprintf(reason, sizeof reason, "node %.*s runs with a list of nodes that lacks this one",
             (int)reply->node_id.len, (const char *)reply->node_id.data);
    reject(node, at, reason);
}

bool dkv_origin_check_map(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *later) {
    if (has_founded_again(node, later)) {
        dkv_cluster_map_clone(later, &node->origin.real); /* without memory, it only stops */
        stop(node, at,
             "this node has founded a second cluster, because it lost its data directory, and its "
             "configuration lacks the nodes that joined later: it stops, so that its writes do not "
             "replace those of the real cluster");
    } else if (is_misnumbered(dkv_map_of(node), node->placement->self, later)) {
        reject(node, at, "the cluster began with another list of nodes than this node did");
    }
    return !node->failed;
}
