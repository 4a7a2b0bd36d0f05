/* The steps of a change (ring/cluster_map.h).
 *
 * While keys move, one member drives: the one with the lowest number that can be reached. It asks
 * all others how far they are. When all of them have adopted the map and have ended what began
 * earlier, the step has *settled*. The driver tells them so, and they complete their copies, if the
 * step requires that. Then it proposes the next map. Several drivers do no harm. If a driver dies,
 * another one goes on: the map contains everything that it needs.
 *
 * This wait is the *barrier*. It leaves out members that were declared lost, which may still run,
 * and write under the former map. The *fence* stops them: a node that adopts the map closes its
 * links with them, and only nodes with the same epoch can open a link (member/peers.c). So single
 * messages need no epoch, and a write that began under the map before is completed instead of
 * refused. */
#include <stdlib.h>

#include "base/plant.h"
#include "node/departure.h"
#include "node/internal.h"
#include "node/read_times.h"
#include "ring/map_change.h"

#define STEP_MS 20u    /* between two questions to a member that is not ready */
#define REMIND_MS 500u /* from asking a member that is ready to asking it again */

/* How far a member is with the current map. */
typedef enum arrival {
    BEHIND,
    SETTLED, /* has adopted it, and has ended what began under an earlier one */
    READY,   /* for the next one */
} arrival;

uint16_t dkv_steps_driver(dkv_node *node, const dkv_moment *at) {
    const dkv_cluster_map *map = dkv_map_of(node);
    uint16_t m = dkv_cluster_map_next(map, 0);
    for (; m < node->placement->self; m = dkv_cluster_map_next(map, m + 1u)) {
        if (!dkv_map_is_voter(map, m)) continue;
        if (dkv_peers_want(node->peers, at, m) != DKV_REACH_DOWN) return m;
    }
    return node->placement->self;
}

/* Whether records are copied in this step. */
static bool copies(const dkv_cluster_map *map) {
    return map->move == DKV_MOVE_FILLS || map->move == DKV_MOVE_LEAVES;
}

/* With fewer copies, a record that this node could not write may soon be the only one. */
static bool awaits_disk(const dkv_node *node) {
    const dkv_cluster_map *map = dkv_map_of(node);
    return map->former && map->replication < map->former->replication && !map->returns &&
           !map->members[node->placement->self].leaves && dkv_store_has_unwritten(node->store) &&
           !DKV_PLANTED(KEEP_UNWRITTEN);
}

/* While it fills, a new replica must get what the former ones have. Before these forget the keys,
 * they compare them once more: a write that ended halfway may have reached only them. */
static bool has_all_records(const dkv_node *node) {
    bool is_filled = dkv_map_of(node)->move != DKV_MOVE_FILLS || dkv_trust_is_filled(&node->trust);
    return is_filled && dkv_heal_has_compared(node->replica->heal) &&
           !dkv_read_times_are_awaited(node) && !awaits_disk(node);
}

/* Whether the member leaves because its join was cancelled. Operators cancel a change to get rid
 * of a new node that is dead or full, so the last step needs neither its answer nor its disk. All
 * writes that it can still begin reach their level among the replicas that stay. */
static bool is_turned_away(const dkv_cluster_map *map, uint16_t member) {
    return map->returns && map->move == DKV_MOVE_ENDS && map->members[member].leaves;
}

static dkv_progress own_progress(const dkv_node *node) {
    const dkv_cluster_map *map = dkv_map_of(node);
    bool is_durable = node->durable_changes >= node->change.adopted_changes ||
                      is_turned_away(map, node->placement->self);
    bool is_drained = dkv_replica_is_drained(node->replica) && !dkv_departure_is_pending(node);
    return (dkv_progress){.epoch = map->epoch,
                          .drained = is_durable && is_drained,
                          .complete = is_durable && has_all_records(node)};
}

static arrival arrival_of(const dkv_cluster_map *map, const dkv_progress *progress) {
    if (progress->epoch != map->epoch) return BEHIND;
    if (map->move == DKV_MOVE_NONE) return READY;
    if (!progress->drained) return BEHIND;
    if (!copies(map) || progress->complete || DKV_PLANTED(FORGET_TOO_EARLY)) return READY;
    return SETTLED;
}

/* Until the step has settled, only new replicas have something to do. */
bool dkv_change_is_ready(const dkv_node *node) {
    dkv_progress own = own_progress(node);
    if (!node->change.has_settled) own.complete = dkv_trust_is_filled(&node->trust);
    return arrival_of(dkv_map_of(node), &own) == READY;
}

/* No member works under an earlier map any more. */
static void settle(dkv_node *node, const dkv_moment *at) {
    if (node->change.has_settled || !copies(dkv_map_of(node))) return;
    node->change.has_settled = true;
    dkv_change_forget_questions(&node->change);
    dkv_replica_settle(node->replica, at);
}

static void next_step(dkv_node *node, const dkv_moment *at) {
    dkv_cluster_map *next;
    if (dkv_map_advance(dkv_map_of(node), &next)) return;
    next->feature_level = node->feature.kept.level;
    dkv_votes_propose(node, at, next);
    dkv_cluster_map_del(next);
}

/* Whether the other member is known to have come so far. Otherwise asks it. Members that have come
 * are reminded from time to time, so that they do not look for another driver. */
static bool has_come(dkv_node *node, const dkv_moment *at, uint16_t member, arrival wanted,
                     uint32_t pause_ms) {
    const dkv_change *change = &node->change;
    const dkv_cluster_map *map = dkv_map_of(node);
    bool has = change->arrived[member] >= wanted;
    if (map->members[member].lost) return true;
    if (DKV_PLANTED(SKIP_BARRIER) && wanted == SETTLED) return true;
    dkv_message message = {.kind = DKV_MSG_MOVE,
                           .move = {.epoch = map->epoch, .drained = change->has_settled}};
    dkv_reach reach = dkv_peers_want(node->peers, at, member);
    if (reach == DKV_REACH_DOWN && is_turned_away(map, member)) return true;
    if (reach == DKV_REACH_UP && dkv_change_may_ask(node, at, member, has ? REMIND_MS : pause_ms)) {
        dkv_peers_send(node->peers, at, member, &message);
    }
    return has;
}

/* Asks all members, and goes on when all of them have come so far. */
static void drive(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    const dkv_cluster_map *map = dkv_map_of(node);
    uint16_t self = node->placement->self;
    dkv_progress own = own_progress(node);
    arrival wanted = copies(map) && !change->has_settled ? SETTLED : READY;
    bool all = arrival_of(map, &own) >= wanted;
    DKV_EACH_MEMBER(m, map) all &= m == self || has_come(node, at, m, wanted, STEP_MS);
    if (all && wanted == SETTLED) {
        settle(node, at);
        dkv_change_wake_at(change, at->now_ns);
    } else if (all && map->move != DKV_MOVE_NONE) {
        next_step(node, at);
    }
    if (!all) dkv_change_wake_at(change, at->now_ns + dkv_ns_of_ms(STEP_MS));
}

void dkv_steps_follow(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    const dkv_cluster_map *map = dkv_map_of(node);
    if (at->now_ns < change->look_ns) {
        dkv_change_wake_at(change, change->look_ns);
        return;
    }
    if (!change->arrived) change->arrived = calloc(map->n_numbers, sizeof *change->arrived);
    if (!change->arrived) return;
    uint16_t driver = dkv_steps_driver(node, at);
    if (driver == node->placement->self) {
        drive(node, at);
    } else if (!has_come(node, at, driver, SETTLED, DKV_AGAIN_MS) || map->move != DKV_MOVE_NONE) {
        dkv_change_wake_at(change, at->now_ns + dkv_ns_of_ms(DKV_AGAIN_MS));
    }
}

void dkv_steps_answered(dkv_node *node, const dkv_moment *at, uint16_t peer,
                        const dkv_progress *progress) {
    const dkv_cluster_map *map = dkv_map_of(node);
    dkv_change *change = &node->change;
    if (progress->epoch < map->epoch) {
        dkv_message message = {.kind = DKV_MSG_MAP, .map = dkv_change_encoded_map(node)};
        dkv_peers_send(node->peers, at, peer, &message);
        return;
    }
    bool is_same = progress->epoch == map->epoch;
    node->surplus.is_current |= is_same;
    if (is_same && progress->complete) settle(node, at); /* another driver has told the member */
    arrival now = arrival_of(map, progress);
    if (change->arrived && now > change->arrived[peer]) {
        change->arrived[peer] = (uint8_t)now;
        dkv_change_wake_at(change, at->now_ns);
    }
}

void dkv_steps_asked(dkv_node *node, const dkv_moment *at, uint16_t peer,
                     const dkv_progress *asked) {
    if (asked->epoch != dkv_map_of(node)->epoch) return;
    node->surplus.is_current = true;
    if (asked->drained) settle(node, at);
    bool is_driver = peer < node->placement->self && dkv_map_is_voter(dkv_map_of(node), peer);
    node->change.look_ns = is_driver ? at->now_ns + dkv_ns_of_ms(DKV_DRIVEN_MS) : 0;
    if (is_driver && dkv_map_of(node)->move == DKV_MOVE_NONE) node->change.look_ns = INT64_MAX;
    dkv_change_wake_at(&node->change, node->change.look_ns);
}

void dkv_steps_report(dkv_node *node, const dkv_moment *at, dkv_link link, uint64_t id) {
    dkv_message reply = {.kind = DKV_MSG_MOVE_REPLY, .id = id, .move = own_progress(node)};
    at->effects->send(at->effects->user, link, &reply);
}
