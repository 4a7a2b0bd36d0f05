/* Raises the feature level of the cluster when an operator asks for it (features.c has the rules).
 * The node that was asked goes through these phases:
 *
 *   NONE      -> CHECKS     dkv_upgrade_ask
 *   CHECKS    -> PROMISES   dkv_upgrade_tick: all members are UP, and support the level
 *   PROMISES  -> NONE       dkv_upgrade_tick: all have promised it. The node proposes the next map,
 *                           which has the level, and change.c answers the operator
 *   any       -> NONE       give_up: a member is DOWN, too old or too slow, or the map has changed
 *
 * No phase is durable. If the node dies, the operator asks again, or cancels: then the members
 * decide on a next map without the level, which ends all promises. Only one map can follow the
 * current one, so an upgrade is never both finished and cancelled. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "node/internal.h"

#define ASK_MS 20u         /* between two questions to a member that has not promised */
#define PATIENCE_MS 10000u /* and this much more for each member: links open two at a time */
#define PATIENCE_EACH_MS 50u

static void answer(const dkv_moment *at, uint64_t handle, int err, const char *why) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(why)};
    at->effects->reply(at->effects->user, handle, &reply);
}

void dkv_upgrade_free(dkv_upgrade *upgrade) {
    free(upgrade->has_promised);
    *upgrade = (dkv_upgrade){0};
}

/* `subject` and `what` form the reason. */
static void give_up(dkv_node *node, const dkv_moment *at, int err, const char *subject,
                    const char *what) {
    char why[DKV_DETAIL_MAX];
    snprintf(why, sizeof why, "%s %s; %s", subject, what,
             node->upgrade.phase == DKV_UPGRADE_CHECKS
                 ? "nothing has changed"
                 : "run `dkv upgrade finish` again, or `dkv upgrade cancel` before a node goes "
                   "back to its former version");
    answer(at, node->upgrade.handle, err, why);
    dkv_upgrade_free(&node->upgrade);
}

/* Proposes the current map again, with the next epoch and this level. */
static void propose(dkv_node *node, const dkv_moment *at, uint64_t handle, uint8_t level) {
    dkv_cluster_map *next;
    const char *why;
    int err = dkv_change_may_begin(node, &why);
    if (!err) {
        err = dkv_cluster_map_clone(dkv_map_of(node), &next);
        why = dkv_err_sentence(err);
    }
    if (err) {
        answer(at, handle, err, why);
        return;
    }
    next->epoch++;
    next->feature_level = level;
    dkv_change_request(node, at, handle, next, false);
    dkv_cluster_map_del(next);
}

static void cancel(dkv_node *node, const dkv_moment *at, uint64_t handle) {
    const dkv_feature_state *state = &node->feature;
    if (state->kept.level == state->highest) {
        answer(at, handle, DKV_ERR_PRECONDITION,
               "the upgrade is finished, and the feature level never falls: the way back is `dkv "
               "export`, and `dkv import` into a new cluster");
        return;
    }
    if (node->upgrade.phase) {
        give_up(node, at, DKV_ERR_PRECONDITION, "another operator", "has cancelled the upgrade");
    }
    propose(node, at, handle, state->kept.level);
}

static void finish(dkv_node *node, const dkv_moment *at, uint64_t handle) {
    const dkv_cluster_map *map = dkv_map_of(node);
    const char *why = "another operator is finishing the upgrade: see `dkv status`";
    int err = node->upgrade.phase ? DKV_ERR_BUSY : dkv_change_may_begin(node, &why);
    bool *has_promised = err ? NULL : calloc(map->n_numbers, sizeof *has_promised);
    if (!has_promised) {
        answer(at, handle, err ? err : DKV_ERR_NO_MEMORY, err ? why : "the node is out of memory");
        return;
    }
    int64_t patience_ns = dkv_ns_of_ms(PATIENCE_MS + PATIENCE_EACH_MS * map->n_members);
    node->upgrade = (dkv_upgrade){.phase = DKV_UPGRADE_CHECKS,
                                  .handle = handle,
                                  .epoch = map->epoch,
                                  .has_promised = has_promised,
                                  .deadline_ns = at->now_ns + patience_ns};
}

void dkv_upgrade_ask(dkv_node *node, const dkv_moment *at, uint64_t handle, bool cancels) {
    if (cancels) {
        cancel(node, at, handle);
    } else if (node->feature.kept.level == node->feature.highest) {
        answer(at, handle, DKV_OK, "");
    } else {
        finish(node, at, handle);
    }
}

/* Whether the member has done what the phase requires. Otherwise asks it, or gives up. */
static bool is_done(dkv_node *node, const dkv_moment *at, uint16_t member) {
    dkv_upgrade *upgrade = &node->upgrade;
    const char *id = dkv_map_of(node)->members[member].id;
    uint8_t level = node->feature.highest;
    bool checks = upgrade->phase == DKV_UPGRADE_CHECKS;
    if (member == node->placement->self) return checks || dkv_features_promise(node, level);
    if (upgrade->has_promised[member]) return true;
    dkv_reach reach = dkv_peers_want(node->peers, at, member);
    bool is_old = dkv_peers_highest_level(node->peers, member) < level;
    if (reach == DKV_REACH_DOWN) {
        give_up(node, at, DKV_ERR_UNAVAILABLE, id, "does not answer: start it, or replace it");
    } else if (reach == DKV_REACH_UP && is_old && !DKV_PLANTED(UPGRADE_ANY_BUILD)) {
        give_up(node, at, DKV_ERR_PRECONDITION, id, "runs an earlier version of dkv: upgrade it");
    } else if (reach == DKV_REACH_UP && !checks) {
        dkv_message question = {.kind = DKV_MSG_UPGRADE, .upgrade = {upgrade->epoch, level}};
        dkv_peers_send(node->peers, at, member, &question);
    }
    return checks && reach == DKV_REACH_UP && upgrade->phase;
}

void dkv_upgrade_tick(dkv_node *node, const dkv_moment *at) {
    dkv_upgrade *upgrade = &node->upgrade;
    const dkv_cluster_map *map = dkv_map_of(node);
    const char *awaited = NULL;
    if (!upgrade->phase || at->now_ns < upgrade->next_ns) return;
    if (map->epoch != upgrade->epoch) {
        give_up(node, at, DKV_ERR_PRECONDITION, "the cluster", "has changed meanwhile");
    }
    DKV_EACH_MEMBER(m, map) {
        if (!upgrade->phase) return;
        if (!map->members[m].lost && !is_done(node, at, m)) awaited = map->members[m].id;
    }
    if (!upgrade->phase) return;
    if (awaited && at->now_ns >= upgrade->deadline_ns) {
        give_up(node, at, DKV_ERR_UNAVAILABLE, awaited, "is too slow: check its disk and its log");
    } else if (awaited) {
        upgrade->next_ns = at->now_ns + dkv_ns_of_ms(ASK_MS);
    } else if (upgrade->phase == DKV_UPGRADE_CHECKS && !DKV_PLANTED(SKIP_PROMISES)) {
        upgrade->phase = DKV_UPGRADE_PROMISES;
    } else {
        uint64_t handle = upgrade->handle;
        dkv_upgrade_free(upgrade);
        propose(node, at, handle, node->feature.highest);
    }
}

int64_t dkv_upgrade_next_timer(const dkv_node *node) {
    return node->upgrade.phase ? node->upgrade.next_ns : INT64_MAX;
}

static void promise(dkv_node *node, const dkv_moment *at, dkv_link link, const dkv_message *asked) {
    const dkv_level_promise *wanted = &asked->upgrade;
    uint64_t epoch = dkv_map_of(node)->epoch;
    dkv_message reply = {.kind = DKV_MSG_UPGRADE_REPLY, .id = asked->id, .upgrade = {epoch, 0}};
    if (wanted->epoch == epoch && dkv_features_promise(node, wanted->level)) {
        reply.upgrade.level = wanted->level;
    }
    at->effects->send(at->effects->user, link, &reply);
    dkv_change_send_map_after(node, at, link, wanted->epoch);
}

void dkv_upgrade_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message) {
    dkv_upgrade *upgrade = &node->upgrade;
    const dkv_level_promise *told = &message->upgrade;
    if (message->kind == DKV_MSG_UPGRADE) {
        promise(node, at, link, message);
    } else if (told->epoch < dkv_map_of(node)->epoch) {
        dkv_message map = {.kind = DKV_MSG_MAP, .map = dkv_change_encoded_map(node)};
        dkv_peers_send(node->peers, at, peer, &map);
    } else if (upgrade->phase == DKV_UPGRADE_PROMISES && told->epoch == upgrade->epoch) {
        upgrade->has_promised[peer] |= told->level == node->feature.highest;
    }
}
