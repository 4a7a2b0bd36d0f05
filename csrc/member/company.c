/* Whether this node reaches any other member. A node without requests has no links, so it finds
 * this out only if somebody asks. */
#include "member/internal.h"

#define TRIED_MAX 8u /* links that one question opens */

static bool is_other(const dkv_peers *peers, uint16_t index) {
    const dkv_member *member = &peers->options.map->members[index];
    return index != peers->options.self && member->id && !member->lost &&
           !peers->options.trust->lost_ms[index];
}

bool dkv_peers_is_cut_off(const dkv_peers *peers) {
    bool has_other = false;
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (!is_other(peers, m)) continue;
        if (dkv_peers_reach(peers, m) != DKV_REACH_DOWN) return false;
        has_other = true;
    }
    return has_other;
}

void dkv_peers_look_for_company(dkv_peers *peers, const dkv_moment *at) {
    uint16_t self = peers->options.self, n = peers->options.map->n_numbers;
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (!is_other(peers, m) || dkv_peers_reach(peers, m) != DKV_REACH_UP) continue;
        dkv_peers_want(peers, at, m);
        return;
    }
    unsigned tried = 0;
    for (uint16_t i = 1; i < n && tried < TRIED_MAX; i++) {
        uint16_t m = (uint16_t)((self + i) % n);
        if (is_other(peers, m)) tried += dkv_peers_want(peers, at, m) != DKV_REACH_DOWN;
    }
}
