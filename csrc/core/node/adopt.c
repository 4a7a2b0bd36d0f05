/* Adopts a later cluster map: every part of the node gets the new placement at once. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "coordinator/outcome/hidden.h"
#include "node/internal.h"
#include "ring/map_change.h"
#include "wire/wire.h"

dkv_slice dkv_change_encoded_map(dkv_node *node) {
    if (!node->map.len && dkv_wire_put_map(&node->map, dkv_map_of(node))) {
        dkv_buf_free(&node->map);
    }
    return dkv_buf_slice(&node->map);
}

void dkv_votes_decline(const dkv_moment *at, dkv_link link, uint64_t id, uint64_t epoch) {
    dkv_message reply = {.kind = DKV_MSG_VOTE_REPLY, .id = id, .vote = {.epoch = epoch}};
    if (link) at->effects->send(at->effects->user, link, &reply);
}

static void forget_votes(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    for (unsigned i = 0; i < change->n_ballots; i++) {
        dkv_votes_decline(at, change->ballots[i].link, change->ballots[i].id,
                          dkv_map_of(node)->epoch);
    }
    dkv_voter_reset(&change->voter);
    dkv_proposal_end(&change->proposal);
    dkv_buf_free(&node->registry.proposed);
    change->n_ballots = 0;
    free(change->arrived);
    change->arrived = NULL;
    change->has_settled = false;
    change->look_ns = 0;
    dkv_change_forget_questions(change);
    change->next_ns = 0;
}

static int adopt(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *map) {
    dkv_placement *placement, *former = node->placement;
    uint16_t self = former->self;
    uint64_t former_epoch = former->map->epoch;
    int err = dkv_placement_new(node->rings, map, self, &placement);
    if (err) return err;
    dkv_buf_free(&node->map);
    node->placement = placement;
    dkv_change_encoded_map(node);
    err = node->map.len ? dkv_trust_adopt(&node->trust, placement) : DKV_ERR_NO_MEMORY;
    if (!err) dkv_hidden_adopt(node->replica, at, placement);
    if (!err) dkv_features_adopt(node, at, former_epoch);
    if (!err) err = dkv_peers_adopt(node->peers, at, placement->map);
    if (!err) err = dkv_replica_adopt(node->replica, at, placement);
    if (!err) err = dkv_broadcast_adopt(node->broadcast, at, placement->map);
    if (!err) dkv_peers_report_gone(node->peers, at);
    dkv_placement_release(former);
    if (err) return err;
    DKV_EACH_MEMBER(m, placement->map) {
        if (placement->map->members[m].lost) dkv_heal_declared_lost(node->replica->heal, at, m);
    }
    forget_votes(node, at);
    dkv_surplus_restart(&node->surplus, true);
    node->change.adopted_changes = node->trust.changes;
    node->facts_due_ns = 0;
    return DKV_OK;
}

static void log_adopted(const dkv_moment *at, const dkv_cluster_map *map) {
    static const char *const steps[] = {
        [DKV_MOVE_NONE] = "all keys are where they belong",
        [DKV_MOVE_JOINS] = "new nodes join",
        [DKV_MOVE_FILLS] = "keys are copied to their new nodes",
        [DKV_MOVE_LEAVES] = "the new nodes have all keys",
        [DKV_MOVE_ENDS] = "the nodes that leave have no keys any more",
    };
    char text[160];
    snprintf(text, sizeof text, "the cluster map has epoch %" PRIu32 ": %s", (uint32_t)map->epoch,
             steps[map->move]);
    dkv_notice_log(at, DKV_LOG_INFO, "map_adopted", text);
}

/* Whether this node, which `map` lacks or gives up, was declared lost. A node that leaves in order
 * has adopted the last step before, and a new one may go while nobody reads from it. */
static bool is_declared_lost(const dkv_node *node, const dkv_cluster_map *map) {
    const dkv_cluster_map *own = dkv_map_of(node), *read = dkv_map_for_reads(own);
    uint16_t self = node->placement->self;
    bool is_recovery = map->epoch >> 32 > own->epoch >> 32;
    bool is_read = self < read->n_numbers && read->members[self].id;
    bool is_leaving = own->members[self].leaves && own->move == DKV_MOVE_ENDS;
    return is_recovery || (is_read && !is_leaving);
}

/* The cluster goes on without this node. */
static void leave(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *map) {
    if (node->has_left) return;
    node->has_left = true;
    bool is_lost = is_declared_lost(node, map);
    if (is_lost) dkv_replica_give_up(node->replica);
    at->effects->fatal(
        at->effects->user, DKV_OK,
        is_lost
            ? "this node was declared lost, and the cluster goes on without it: what only this "
              "node had is still in its data directory; to use the machine again, start it with an "
              "empty directory and --join"
            : "this node has left the cluster, and its keys are on other nodes: if you start it "
              "again, it gives up its data and waits to be added");
}

bool dkv_change_stop_if_lost(dkv_node *node, const dkv_moment *at) {
    bool is_lost = dkv_map_of(node)->members[node->placement->self].lost;
    if (is_lost) leave(node, at, dkv_map_of(node));
    return is_lost;
}

bool dkv_change_is_ours(const dkv_cluster_map *own, const dkv_cluster_map *other) {
    return dkv_cluster_map_same_cluster(own, other) && !other->registry == !own->registry;
}

static void fail(dkv_node *node, const dkv_moment *at, int err, const char *why) {
    at->effects->fatal(at->effects->user, err, why);
    node->failed = true;
}

/* Goes on with a later map, in which this node is a member. */
static void go_on(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *map) {
    if (adopt(node, at, map)) {
        fail(node, at, DKV_ERR_NO_MEMORY, "no memory for a new cluster map");
    } else {
        log_adopted(at, map);
    }
}

bool dkv_change_decode(dkv_node *node, const dkv_moment *at, dkv_slice encoded,
                       dkv_cluster_map **out) {
    char why[DKV_DETAIL_MAX], text[2 * DKV_DETAIL_MAX];
    int err = dkv_wire_get_whole_map(encoded, out, why);
    if (!err && (*out)->feature_level <= node->feature.highest) return true;
    if (!err) {
        snprintf(why, sizeof why, "has a feature level that this node does not support");
        dkv_cluster_map_del(*out);
    }
    uint64_t sum = dkv_checksum(encoded, 0);
    if (err == DKV_ERR_NO_MEMORY || sum == node->change.refused_sum) return false;
    node->change.refused_sum = sum;
    snprintf(text, sizeof text, "this node has refused a cluster map that %s", why);
    dkv_notice_log(at, DKV_LOG_ERROR, "map_refused", text);
    return false;
}

void dkv_change_adopt(dkv_node *node, const dkv_moment *at, dkv_slice encoded) {
    const dkv_cluster_map *own = dkv_map_of(node);
    uint16_t self = node->placement->self;
    dkv_cluster_map *map;
    if (dkv_slice_eq(encoded, dkv_buf_slice(&node->map))) return; /* several nodes send it */
    if (!dkv_change_decode(node, at, encoded, &map)) return;
    bool is_later = dkv_change_is_ours(own, map) && map->epoch > own->epoch;
    /* A recovery that began with an earlier map than this node's may lack the numbers of members
     * that this node has met. If it has not given up this node, the cluster must be recovered
     * through this node. */
    bool lacks_numbers = map->n_numbers < own->n_numbers;
    bool knows_self = self < map->n_numbers;
    bool counts = is_later && dkv_origin_check_map(node, at, map);
    if (counts && knows_self && (!map->members[self].id || map->members[self].lost)) {
        leave(node, at, map);
    } else if (counts && !lacks_numbers) {
        go_on(node, at, map);
    }
    dkv_cluster_map_del(map);
}
