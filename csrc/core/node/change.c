/* Changes of the cluster map (ring/cluster_map.h).
 *
 * A change begins with the map that an operator asks for. The members decide on each following map
 * by a vote (register.h), or a registry does (registry.c), and every node adopts it as soon as it
 * hears of it: from the proposer, or from any peer with a later map. While keys move, the members
 * go through some steps (steps.c). These wait for all members, but a vote needs only a majority. So
 * an operator can end the wait for a dead member with a map that declares it lost (dkv_map_lose).
 *
 * A recovery (cluster_map.h) is not put to the vote: the node that the operator asks adopts its
 * first map at once. Suppose two nodes make different maps at the same time. Each node ends up with
 * the later one. The change of the earlier one never goes beyond its first steps, because the node
 * that made the later one is never ready for them. So no keys are forgotten meanwhile.
 *
 * These costs of a change limit clusters to about a thousand nodes (`make bench-thousand`):
 * 1. Each map goes to each node as a whole, twice in each step: with the question for its vote, and
 *    with the decision. The bytes grow with the square of the number of nodes. Five voters instead
 *    of all members, and differences instead of whole maps, would avoid this.
 * 2. The driver has links with all other nodes, and opens two at a time.
 * 3. The owner thread builds the ring, once in each change. Meanwhile the node answers nobody.
 * 4. Each node writes its map to the disk with its other facts, twice in each step, and up to once
 *    a second while other nodes write. A file of its own for the map would avoid this. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "node/internal.h"
#include "ring/map_change.h"
#include "ring/roster.h"
#include "wire/wire.h"

/* The largest encoded map. The facts of a node contain its map and the next one, and need some room
 * for the trust. A map of 1,024 members with the longest possible names has 1.3 MB. */
#define MAP_BYTES_MAX ((DKV_FACTS_MAX - 524288u) / 2)

#define LEVEL_MS 20u /* between two looks at the level of a new cluster */

static void answer_operator(const dkv_moment *at, uint64_t handle, int err, const char *why) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(why)};
    at->effects->reply(at->effects->user, handle, &reply);
}

/* An operator has asked for a map, and now there is one with its epoch. If the request was to
 * cancel a change, and the change has only gone on to its next step, tries again. */
static void conclude_request(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    if (!change->asked.len || node->failed) return;
    bool is_granted = dkv_slice_eq(dkv_buf_slice(&change->asked), dkv_change_encoded_map(node));
    bool tries_again = change->cancels && dkv_map_of(node)->epoch == change->asked_epoch;
    dkv_buf_free(&change->asked);
    if (is_granted) {
        answer_operator(at, change->handle, DKV_OK, "");
    } else if (tries_again) {
        dkv_change_ask(node, at, change->handle, NULL);
    } else {
        answer_operator(at, change->handle, DKV_ERR_PRECONDITION,
                        "another change of the cluster has begun: see `dkv status`");
    }
}

/* The voter with the lowest number usually drives. */
static bool has_lower_voter(const dkv_node *node) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (dkv_map_is_voter(dkv_map_of(node), m)) return m < node->placement->self;
    }
    return false;
}

void dkv_change_map(dkv_node *node, const dkv_moment *at, dkv_slice encoded) {
    uint64_t before = dkv_map_of(node)->epoch;
    dkv_change_adopt(node, at, encoded);
    if (node->failed || dkv_map_of(node)->epoch == before) return;
    if (has_lower_voter(node)) node->change.look_ns = at->now_ns + dkv_ns_of_ms(DKV_DRIVEN_MS);
    conclude_request(node, at);
}

/* ---- operators ---- */

/* Whether a member that `wanted` declares lost may still run. Asks such members for a sign of life,
 * so that dead ones are DOWN soon: all of them, because a node forgets peers that it does not want.
 */
static bool may_lose_running(const dkv_node *node, const dkv_moment *at,
                             const dkv_cluster_map *wanted) {
    bool are_down = true;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (m >= wanted->n_numbers || !wanted->members[m].lost) continue;
        are_down &= dkv_peers_observe(node->peers, at, m) == DKV_REACH_DOWN;
    }
    return !are_down;
}

static int check_request(const dkv_node *node, bool begins, const char **why) {
    if (!dkv_votes_may(node)) {
        *why = "this node is new, or its disk was replaced: ask another one";
        return DKV_ERR_PRECONDITION;
    }
    if (node->change.asked.len || (begins && dkv_map_of(node)->move != DKV_MOVE_NONE)) {
        *why = "another change of the cluster is running: see `dkv status`";
        return DKV_ERR_PRECONDITION;
    }
    return DKV_OK;
}

int dkv_change_may_begin(const dkv_node *node, const char **why) {
    return check_request(node, true, why);
}

/* The new members of a cancelled change leave in order, unless they are dead. In JOINS, this node
 * cannot tell, since they may have started after its last try. The driver of the last step tries
 * them again, and doesn't wait for those that are down (steps.c). */
static void give_up_dead(const dkv_node *node, dkv_cluster_map *back) {
    bool is_early = dkv_map_of(node)->move == DKV_MOVE_JOINS;
    DKV_EACH_MEMBER(m, back) {
        dkv_reach reach = dkv_peers_reach(node->peers, m);
        bool is_dead = !is_early && reach == DKV_REACH_DOWN;
        if (DKV_PLANTED(LOSE_UNMET)) is_dead |= is_early && reach != DKV_REACH_UP;
        back->members[m].lost |= back->members[m].leaves && is_dead;
    }
}

/* Makes the next map out of what an operator wants. On an error, *why is a sentence. */
static int next_map(const dkv_node *node, const dkv_moment *at, const dkv_cluster_map *wanted,
                    dkv_cluster_map **out, const char **why) {
    const dkv_cluster_map *map = dkv_map_of(node);
    int err = check_request(node, wanted != NULL, why);
    if (err) return err;
    if (!wanted) {
        *why = "no change of the cluster is running";
        if (map->move == DKV_MOVE_NONE) return DKV_ERR_PRECONDITION;
        *why =
            map->move == DKV_MOVE_ENDS
                ? "the change can no longer be cancelled, because the nodes that leave do not get "
                  "all writes any more"
                : "the change cannot be cancelled, because too many of the former nodes are lost";
        err = dkv_map_cancel(map, out);
        if (!err && (*out)->move == DKV_MOVE_ENDS) give_up_dead(node, *out);
        return err;
    }
    if (wanted->epoch != map->epoch + 1) {
        *why = "the cluster has changed since this change was planned: plan it again";
        return DKV_ERR_PRECONDITION;
    }
    *why =
        "a node that did not answer when this change was planned can be reached, or could be a "
        "moment ago, and its data would be given up: plan the change again";
    if (may_lose_running(node, at, wanted)) return DKV_ERR_BUSY;
    *why =
        "some keys would be left only on nodes that were declared lost: remove or replace these "
        "nodes first, or in the same plan";
    if (dkv_map_may_strand_keys(wanted) && !DKV_PLANTED(PLAN_FOR_LOST)) return DKV_ERR_PRECONDITION;
    /* Earlier releases plan without regard to teams. */
    *why = "this change would break the cluster's teams: plan it with dkv 0.6 or later";
    err = dkv_teams_check(wanted);
    if (err == DKV_ERR_NO_MEMORY) *why = dkv_err_sentence(err);
    if (err) return err;
    *why = "the new cluster map is not valid";
    return dkv_map_begin(map, wanted, out);
}

/* Makes the first map of a recovery. On an error, *why is a sentence. */
static int recovered_map(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *wanted,
                         dkv_cluster_map **out, const char **why) {
    const dkv_cluster_map *map = dkv_map_of(node);
    if (wanted->epoch != map->epoch + DKV_RECOVERY) {
        *why = "the cluster has changed meanwhile: try again";
        return DKV_ERR_PRECONDITION;
    }
    *why =
        "a node that would be declared lost can be reached, or could be a moment ago: stop it, "
        "or try again in a few seconds";
    if (may_lose_running(node, at, wanted)) return DKV_ERR_BUSY;
    *why = "earlier declarations are not on disk yet: try again in a second";
    if (node->n_declarations == DECLARATIONS_MAX) return DKV_ERR_BUSY;
    *why = "this cluster cannot be recovered any more: copy its data to a new one";
    return dkv_map_recover(map, wanted, out);
}

/* An operator declares members lost for good. */
static void recover(dkv_node *node, const dkv_moment *at, uint64_t handle,
                    const dkv_cluster_map *wanted) {
    dkv_cluster_map *next;
    dkv_buf encoded = {0};
    const char *why;
    int err = recovered_map(node, at, wanted, &next, &why);
    if (!err) {
        next->feature_level = node->feature.kept.level;
        err = dkv_wire_put_map(&encoded, next);
        why = dkv_err_sentence(err);
        dkv_cluster_map_del(next);
    }
    if (err) {
        answer_operator(at, handle, err, why);
    } else {
        dkv_notice_log(at, DKV_LOG_WARN, "recovers",
                       "an operator has declared nodes lost for good: the others go on alone");
        dkv_change_map(node, at, dkv_buf_slice(&encoded));
        node->declarations[node->n_declarations++] = (declaration){handle, node->trust.changes};
    }
    dkv_buf_free(&encoded);
}

/* A cluster that has begun in teams keeps them at any level (member/handshake.c). */
static bool forms_teams_too_early(dkv_node *node, const dkv_moment *at,
                                  const dkv_cluster_map *next) {
    const dkv_cluster_map *map = dkv_map_of(node);
    bool forms = !map->former && !dkv_map_has_teams(map) && dkv_map_has_teams(next);
    return forms && !dkv_has(node->feature.kept.level, DKV_FEATURE_TEAMS) &&
           !dkv_features_are_pending(node, at) && !DKV_PLANTED(TEAMS_TOO_EARLY);
}

void dkv_change_request(dkv_node *node, const dkv_moment *at, uint64_t handle,
                        const dkv_cluster_map *next, bool cancels) {
    dkv_change *change = &node->change;
    int err = dkv_wire_put_map(&change->asked, next);
    const char *why = dkv_err_sentence(err);
    if (!err && change->asked.len > MAP_BYTES_MAX) {
        err = DKV_ERR_INVALID;
        why =
            "the new cluster map is too large: use lower weights, so that nodes have fewer tokens";
    }
    if (!err && forms_teams_too_early(node, at, next)) {
        err = DKV_ERR_PRECONDITION;
        why = "teams need feature level 6: upgrade all nodes, and run `dkv upgrade finish`";
    }
    if (err) {
        dkv_buf_free(&change->asked);
        answer_operator(at, handle, err, why);
    } else {
        change->handle = handle;
        change->asked_epoch = next->epoch;
        change->cancels = cancels;
        change->awaits_level = next->move != DKV_MOVE_NONE && dkv_features_are_pending(node, at);
        if (change->awaits_level) {
            dkv_change_wake_at(change, at->now_ns);
        } else {
            dkv_votes_propose(node, at, next);
        }
    }
}

/* Rule 7 of features.c. */
static void await_level(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    if (dkv_features_are_pending(node, at)) {
        dkv_change_wake_at(change, at->now_ns + dkv_ns_of_ms(LEVEL_MS));
        return;
    }
    dkv_cluster_map *next;
    char flaw[DKV_DETAIL_MAX];
    int err = dkv_wire_get_whole_map(dkv_buf_slice(&change->asked), &next, flaw);
    dkv_buf_free(&change->asked);
    if (err) {
        answer_operator(at, change->handle, err, dkv_err_sentence(err));
        return;
    }
    const char *why;
    next->feature_level = node->feature.kept.level;
    err = dkv_change_may_begin(node, &why);
    if (err) {
        answer_operator(at, change->handle, err, why);
    } else {
        dkv_change_request(node, at, change->handle, next, false);
    }
    dkv_cluster_map_del(next);
}

void dkv_change_ask(dkv_node *node, const dkv_moment *at, uint64_t handle,
                    const dkv_cluster_map *wanted) {
    dkv_cluster_map *next;
    const char *why;
    if (wanted && wanted->epoch > dkv_map_of(node)->epoch + 1) {
        recover(node, at, handle, wanted);
        return;
    }
    if (!wanted && dkv_map_of(node)->returns) { /* it is cancelled already */
        answer_operator(at, handle, DKV_OK, "");
        return;
    }
    int err = next_map(node, at, wanted, &next, &why);
    if (err) {
        answer_operator(at, handle, err, why);
        return;
    }
    /* Clients of release 0.1.0 drop the level from the map that they edit. */
    if (!DKV_PLANTED(DROP_LEVEL)) next->feature_level = node->feature.kept.level;
    dkv_change_request(node, at, handle, next, !wanted);
    dkv_cluster_map_del(next);
}

/* Makes the map with which the running change goes on without a member. On an error, *why is a
 * sentence. */
static int map_without(const dkv_node *node, const dkv_moment *at, uint16_t member,
                       dkv_cluster_map **out, const char **why) {
    const dkv_cluster_map *map = dkv_map_of(node);
    *why = "no change of the cluster is running: remove or replace the node with `dkv plan`";
    if (map->move == DKV_MOVE_NONE) return DKV_ERR_PRECONDITION;
    *why =
        "a running change gives up a node only at feature level 2, after `dkv upgrade finish`: "
        "start the node again, or see `dkv recover`";
    if (!dkv_has(node->feature.kept.level, DKV_FEATURE_LOSS_IN_CHANGE) &&
        !DKV_PLANTED(LOSE_AT_ANY_LEVEL)) {
        return DKV_ERR_PRECONDITION;
    }
    int err = check_request(node, false, why);
    if (err) return err;
    *why = "the node that would be lost can be reached, or could be a moment ago: stop it first";
    bool is_self = member == node->placement->self;
    bool may_run = is_self || dkv_peers_observe(node->peers, at, member) != DKV_REACH_DOWN;
    if (may_run && !DKV_PLANTED(LOSE_RUNNING)) return DKV_ERR_BUSY;
    *why = "no node would be left to hold keys after this change: see `dkv recover`";
    return dkv_map_lose(map, member, out);
}

void dkv_change_lose(dkv_node *node, const dkv_moment *at, uint64_t handle, uint16_t member) {
    dkv_cluster_map *next = NULL;
    const char *why = "";
    bool is_lost = dkv_map_of(node)->members[member].lost;
    int err = is_lost ? DKV_OK : map_without(node, at, member, &next, &why);
    if (!next) {
        answer_operator(at, handle, err, why);
        return;
    }
    next->feature_level = node->feature.kept.level;
    dkv_change_request(node, at, handle, next, false);
    dkv_cluster_map_del(next);
}

void dkv_change_send_map_after(dkv_node *node, const dkv_moment *at, dkv_link link,
                               uint64_t epoch) {
    dkv_message message = {.kind = DKV_MSG_MAP};
    if (epoch >= dkv_map_of(node)->epoch) return;
    message.map = dkv_change_encoded_map(node);
    at->effects->send(at->effects->user, link, &message);
}

void dkv_change_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message) {
    switch (message->kind) {
    case DKV_MSG_VOTE:
        if (message->vote.epoch > dkv_map_of(node)->epoch + 1) {
            dkv_steps_report(node, at, link, message->id); /* so that the proposer sends its map */
            break;
        }
        if (message->vote.epoch == dkv_map_of(node)->epoch + 1 &&
            dkv_votes_cast(node, at, link, message->id, &message->vote)) {
            break;
        }
        dkv_votes_decline(at, link, message->id, message->vote.epoch);
        dkv_change_send_map_after(node, at, link, message->vote.epoch - 1);
        break;
    case DKV_MSG_VOTE_REPLY:
        if (message->vote.epoch == dkv_map_of(node)->epoch + 1 &&
            dkv_votes_answered(node, at, peer, &message->vote)) {
            conclude_request(node, at);
        }
        break;
    case DKV_MSG_MOVE:
        dkv_steps_asked(node, at, peer, &message->move);
        dkv_steps_report(node, at, link, message->id);
        dkv_change_send_map_after(node, at, link, message->move.epoch);
        break;
    case DKV_MSG_MOVE_REPLY: dkv_steps_answered(node, at, peer, &message->move); break;
    default: break;
    }
}

void dkv_change_durable(dkv_node *node, const dkv_moment *at) {
    if (dkv_votes_durable(node, at)) conclude_request(node, at);
}

void dkv_change_tick(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    if (at->now_ns < change->next_ns) return;
    change->next_ns = INT64_MAX;
    if (dkv_change_stop_if_lost(node, at)) return;
    if (change->asked.len && change->awaits_level) await_level(node, at);
    if (node->registry.proposed.len) return; /* the registry decides */
    if (!dkv_votes_tick(node, at) && dkv_map_of(node)->epoch > 1) dkv_steps_follow(node, at);
}

/* The driver of a change tries again later, but an operator does not wait. */
void dkv_change_refused(dkv_node *node, const dkv_moment *at, int err, const char *why) {
    dkv_change *change = &node->change;
    if (change->asked.len) answer_operator(at, change->handle, err, why);
    dkv_buf_free(&change->asked);
    dkv_change_wake_at(change, at->now_ns + dkv_ns_of_ms(DKV_AGAIN_MS));
}

void dkv_change_peer_changed(dkv_node *node, const dkv_moment *at, uint16_t peer) {
    /* Only peers with the same map come up. */
    node->surplus.is_current |= dkv_peers_reach(node->peers, peer) == DKV_REACH_UP;
    bool asks = node->change.proposal.state != DKV_PROPOSAL_NONE;
    if (asks || !dkv_node_remembers_votes(node)) dkv_change_wake_at(&node->change, at->now_ns);
}

void dkv_change_free(dkv_change *change) {
    dkv_voter_reset(&change->voter);
    dkv_proposal_end(&change->proposal);
    dkv_buf_free(&change->asked);
    free(change->arrived);
    free(change->again_ns);
}
