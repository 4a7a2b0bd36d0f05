#include "node/departure.h"

#include "base/plant.h"
#include "node/internal.h"
#include "watch/waits.h"

bool dkv_node_departs(const dkv_node *node) {
    const dkv_cluster_map *map = dkv_map_of(node);
    return map->move == DKV_MOVE_ENDS && map->members[node->placement->self].leaves;
}

bool dkv_node_awaits_dismissal(const dkv_node *node) {
    return dkv_node_departs(node) && node->departure == DKV_DEPARTURE_SERVES;
}

void dkv_departure_dismissed(dkv_node *node, const dkv_moment *at) {
    if (!dkv_node_awaits_dismissal(node)) return;
    node->departure = DKV_DEPARTURE_DRAINS;
    dkv_waits_stop(node->replica, at);
}

void dkv_departure_tick(dkv_node *node, const dkv_moment *at) {
    if (!dkv_node_departs(node)) node->departure = DKV_DEPARTURE_SERVES;
    if (node->departure != DKV_DEPARTURE_DRAINS) return;
    if (node->replica->counts.requests || dkv_notifier_is_busy(node->replica)) return;
    node->departure = DKV_DEPARTURE_DRAINED;
    dkv_broadcast_stop(node->broadcast, at);
}

bool dkv_departure_is_pending(const dkv_node *node) {
    if (!dkv_node_departs(node) || DKV_PLANTED(DEPART_AT_ONCE)) return false;
    return node->departure != DKV_DEPARTURE_DRAINED || !dkv_broadcast_is_idle(node->broadcast);
}
