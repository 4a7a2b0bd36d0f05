#include "node/readiness.h"

#include "coordinator/request/restart.h"
#include "member/company.h"
#include "member/twins.h"
#include "node/departure.h"
#include "node/internal.h"

#define UNREACHED "waiting for other nodes to connect\n"

void dkv_readiness_probe(dkv_node *node, const dkv_moment *at) {
    if (dkv_peers_is_refused(node->peers)) dkv_peers_contest_refusal(node->peers, at);
    dkv_peers_look_for_company(node->peers, at);
    if (dkv_peers_is_cut_off(node->peers) || !dkv_heal_has_caught_up(node->replica->heal)) return;
    /* At feature level 1, no message makes a peer connect. */
    if (node->feature.kept.level < dkv_message_feature_level(DKV_MSG_RETURNED)) return;
    dkv_company_check(node->peers, at);
    DKV_EACH_MEMBER(m, node->placement->map) {
        if (dkv_company_awaits(node->peers, m)) dkv_restart_invite(node->replica, at, m);
    }
}

void dkv_readiness_peer_changed(dkv_node *node, const dkv_moment *at, uint16_t peer) {
    bool is_up = dkv_peers_reach(node->peers, peer) == DKV_REACH_UP;
    if (is_up && dkv_company_awaits(node->peers, peer)) dkv_restart_invite(node->replica, at, peer);
}

const char *dkv_readiness_obstacle(const dkv_node *node) {
    if (dkv_node_departs(node)) return "leaving the cluster\n";
    bool is_cut_off = dkv_peers_is_cut_off(node->peers);
    bool lags = is_cut_off || !dkv_heal_has_caught_up(node->replica->heal);
    if (dkv_peers_is_refused(node->peers) || (lags && dkv_company_is_turned_away(node->peers)))
        return UNREACHED;
    if (lags) return is_cut_off ? "this node reaches no other one\n" : "catching up\n";
    return dkv_company_is_reached(node->peers) ? NULL : UNREACHED;
}
