/* Lets a registry outside the cluster, such as etcd, decide on the next cluster map, instead of a
 * vote of the members (register.h).
 *
 * The registry stores one map and can replace it in one atomic step, if it is still the expected
 * one. So of two proposals for the same epoch only one succeeds. The expected map is named by its
 * checksum. Revisions would not do: a registry that was restored from a backup uses them again.
 *
 * Rules:
 * 1. A map in the registry is only replaced by one with a later epoch.
 * 2. A node never accepts a lower epoch. If the registry has one, it was restored from a backup, or
 *    has lost its data. Then the nodes store their own map there again before they propose another.
 * 3. If the registry does not answer, the cluster works with its last map.
 *
 * Nodes hear of a new map from each other. They also compare theirs with the registry's from time
 * to time. If no map is there, the cluster is new, and its first node stores the map. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/plant.h"
#include "node/internal.h"

#define CHECK_MS 4000u /* between two looks at the registry, on average */
#define RETRY_MS 1500u /* the same while it does not answer */
#define REASON_MAX 100 /* bytes of the reason for an outage that are shown */
#define TEXT_MAX (2 * DKV_DETAIL_MAX)

static void ask(dkv_node *node, const dkv_moment *at, dkv_slice map) {
    dkv_registry *registry = &node->registry;
    registry->is_asked = true;
    registry->writes = map.len > 0;
    registry->asked_epoch = dkv_map_of(node)->epoch;
    at->effects->ask_registry(at->effects->user, registry->known, map);
}

/* Looks first, also for a proposal, and writes when the registry has answered. So if it is silent,
 * nothing has begun. */
void dkv_registry_tick(dkv_node *node, const dkv_moment *at) {
    dkv_registry *registry = &node->registry;
    if (at->now_ns < registry->next_ns) return;
    registry->next_ns = INT64_MAX;
    if (dkv_registry_decides(node) && !registry->is_asked) ask(node, at, (dkv_slice){0});
}

/* ---- trouble ---- */

/* Notes the state, and logs `text` if it is a new one. */
static void enter(dkv_node *node, const dkv_moment *at, dkv_registry_state state,
                  dkv_log_level level, const char *event, const char *text) {
    if (node->registry.state == state) return;
    node->registry.state = state;
    dkv_notice_field field = {.key = "registry", .text = dkv_map_of(node)->registry};
    at->effects->log(at->effects->user,
                     &(dkv_notice){level, event, text, .fields = &field, .n_fields = 1});
}

static void refuse_proposal(dkv_node *node, const dkv_moment *at, int err, const char *why) {
    if (!node->registry.proposed.len) return;
    dkv_buf_free(&node->registry.proposed);
    dkv_change_refused(node, at, err, why);
}

static void is_silent(dkv_node *node, const dkv_moment *at, const dkv_registry_answer *answer) {
    const char *name = dkv_map_of(node)->registry;
    char text[TEXT_MAX];
    int len = answer->detail.len < REASON_MAX ? (int)answer->detail.len : REASON_MAX;
    const char *detail = (const char *)answer->detail.data;
    snprintf(text, sizeof text,
             "the registry %.100s does not answer (%.*s): reads and writes go on, but the cluster "
             "cannot change until it is back",
             name, len, detail);
    enter(node, at, DKV_REGISTRY_SILENT, DKV_LOG_WARN, "registry_silent", text);
    snprintf(text, sizeof text, "the registry %.100s does not answer (%.*s): %s", name, len, detail,
             node->registry.writes ? "the change may have begun; see `dkv status` when it is back"
                                   : "nothing has changed; try again when it is back");
    refuse_proposal(node, at, DKV_ERR_UNAVAILABLE, text);
}

/* A node that has just started with a configuration file of its own stops, because the file is
 * probably wrong. Others go on: somebody has probably changed the registry. */
static void is_foreign(dkv_node *node, const dkv_moment *at) {
    const dkv_cluster_map *map = dkv_map_of(node);
    char text[TEXT_MAX];
    bool is_new = map->epoch == 1 && !node->registry.has_agreed;
    snprintf(text, sizeof text, "the registry %.100s has another map of cluster %s: %s",
             map->registry, map->cluster,
             is_new ? "the configuration file of this node lists other nodes than the first one "
                      "did, or has another cluster_id"
                    : "this node keeps its own, and the cluster cannot change; does another "
                      "cluster with the same name use the registry?");
    if (is_new) {
        at->effects->fatal(at->effects->user, DKV_ERR_PRECONDITION, text);
        node->failed = true;
        return;
    }
    enter(node, at, DKV_REGISTRY_FOREIGN, DKV_LOG_ERROR, "registry_foreign", text);
    refuse_proposal(node, at, DKV_ERR_PRECONDITION, text);
}

/* ---- answers ---- */

/* Notes the map that the registry has now, and adopts it if it is a later one. Returns false if it
 * does not belong to this cluster, or differs from the node's map of the same epoch. Such a map
 * counts as unknown, so that this node never replaces it. */
static bool take_map(dkv_node *node, const dkv_moment *at, dkv_slice encoded) {
    dkv_registry *registry = &node->registry;
    const dkv_cluster_map *own = dkv_map_of(node);
    dkv_cluster_map *map;
    registry->known = registry->known_epoch = 0;
    if (!dkv_change_decode(node, at, encoded, &map)) return false;
    bool is_ours = dkv_change_is_ours(own, map);
    if (map->epoch == own->epoch) {
        is_ours &= dkv_cluster_map_digest(map) == dkv_cluster_map_digest(own);
    }
    if (is_ours) {
        registry->known = dkv_checksum(encoded, 0);
        registry->known_epoch = map->epoch;
        if (map->epoch > own->epoch) dkv_change_map(node, at, encoded);
    }
    dkv_cluster_map_del(map);
    return is_ours;
}

/* The registry has an earlier map than this node, or none. */
static void store_own(dkv_node *node, const dkv_moment *at) {
    const dkv_cluster_map *own = dkv_map_of(node);
    dkv_registry *registry = &node->registry;
    char text[TEXT_MAX];
    if (own->epoch == 1) {
        snprintf(text, sizeof text,
                 "the registry %.100s has no map of cluster %s: this node stores it", own->registry,
                 own->cluster);
        dkv_notice_log(at, DKV_LOG_INFO, "registry_empty", text);
    } else if (registry->known_epoch && registry->known_epoch >> 32 < own->epoch >> 32) {
        dkv_notice_log(at, DKV_LOG_INFO, "registry_recovers",
                       "this node stores the cluster map of the recovery in the registry");
    } else if (registry->known_epoch < own->epoch && registry->asked_epoch == own->epoch) {
        snprintf(text, sizeof text,
                 "the registry %.100s has lost the cluster map of epoch %" PRIu64
                 ": was it restored from a backup? This node stores the map there again",
                 own->registry, own->epoch);
        enter(node, at, DKV_REGISTRY_OLDER, DKV_LOG_WARN, "registry_restored", text);
    }
    ask(node, at, dkv_change_encoded_map(node));
}

void dkv_registry_answered(dkv_node *node, const dkv_moment *at,
                           const dkv_registry_answer *answer) {
    dkv_registry *registry = &node->registry;
    registry->is_asked = false;
    uint32_t pause_ms = answer->err ? RETRY_MS : CHECK_MS;
    registry->next_ns = at->now_ns + dkv_ns_of_ms(pause_ms / 2) +
                        dkv_ns_of_ms(dkv_rand_below(&node->change.rand, pause_ms));
    if (answer->err) {
        is_silent(node, at, answer);
        return;
    }
    if (DKV_PLANTED(IGNORE_REGISTRY) && registry->writes && registry->proposed.len) {
        dkv_change_map(node, at, dkv_buf_slice(&registry->proposed));
        return;
    }
    if (!answer->is_known && !answer->map.len) registry->known = registry->known_epoch = 0;
    if (answer->map.len && !take_map(node, at, answer->map)) {
        is_foreign(node, at);
        return;
    }
    if (node->failed || node->has_left) return;
    if (registry->known_epoch < dkv_map_of(node)->epoch) {
        store_own(node, at);
        return;
    }
    registry->has_agreed = true;
    enter(node, at, DKV_REGISTRY_AGREES, DKV_LOG_INFO, "registry_agrees",
          "the registry has the same cluster map as this node");
    if (registry->proposed.len) ask(node, at, dkv_buf_slice(&registry->proposed));
}
