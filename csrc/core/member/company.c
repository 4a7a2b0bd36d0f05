/* Whether this node reaches any other member, and whether they reach it. A node without requests
 * has no links, so it finds this out only if somebody asks. */
#include "member/company.h"

#include "member/internal.h"
#include "member/twins.h"
#include "ring/newcomers.h"

#define TRIED_MAX 8u /* links that one question opens */

static bool is_other(const dkv_peers *peers, uint16_t index) {
    const dkv_member *member = &peers->options.map->members[index];
    return index != peers->options.self && member->id && !member->lost &&
           !peers->options.trust->lost_ms[index] && !dkv_map_is_newcomer(peers->options.map, index);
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

bool dkv_peers_is_refused(const dkv_peers *peers) {
    return peers->refusal.holds && !dkv_peers_is_gone(peers, peers->refusal.by);
}

void dkv_peers_contest_refusal(dkv_peers *peers, const dkv_moment *at) {
    dkv_peers_want(peers, at, peers->refusal.by);
    dkv_peers_look_for_company(peers, at);
}

dkv_reach dkv_peers_greet(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    bool is_only_reason = !p->wanted || p->is_greeted;
    dkv_reach reach = dkv_peers_want(peers, at, index);
    p->is_greeted = is_only_reason;
    return reach;
}

/* Rule 1. Returns true if a member is missing. */
static bool await_all(dkv_peers *peers) {
    bool is_missing = false;
    DKV_EACH_MEMBER(m, peers->options.map) {
        peer *p = &peers->all[m];
        p->is_awaited = is_other(peers, m) && !p->has_connected;
        bool runs = dkv_peers_reach(peers, m) != DKV_REACH_DOWN || p->refuses_us;
        is_missing |= p->is_awaited && runs;
    }
    return is_missing;
}

/* Rule 3: chooses the next members after this node, until `count` of them are not DOWN. */
static void await_some(dkv_peers *peers, unsigned count) {
    uint16_t self = peers->options.self, n = peers->options.map->n_numbers;
    for (uint16_t i = 1; i < n; i++) {
        uint16_t m = (uint16_t)((self + i) % n);
        peers->all[m].is_awaited = count && is_other(peers, m);
        count -= peers->all[m].is_awaited && dkv_peers_reach(peers, m) != DKV_REACH_DOWN;
    }
}

static bool is_alone(const dkv_peers *peers) {
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (is_other(peers, m)) return false;
    }
    return true;
}

void dkv_company_check(dkv_peers *peers, const dkv_moment *at) {
    const dkv_trust *trust = peers->options.trust;
    company *self = &peers->company;
    if ((trust->restarted || trust->replaced) && !self->all_came) {
        self->is_unreached = await_all(peers);
        if (self->is_unreached) return;
        self->all_came = true;
    }
    bool doubts = !self->is_sure && !is_alone(peers);
    await_some(peers, doubts ? TRIED_MAX : 0);
    if (!doubts) {
        self->doubt_ends_ns = 0;
    } else if (!self->doubt_ends_ns) {
        self->doubt_ends_ns = at->now_ns + 2 * dkv_ns_of_ms(peers->options.timing.silence_ms);
    }
    self->is_unreached = doubts && at->now_ns >= self->doubt_ends_ns;
}

bool dkv_company_awaits(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].is_awaited;
}

bool dkv_company_is_turned_away(const dkv_peers *peers) {
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (peers->all[m].refuses_us) return true;
    }
    return false;
}

bool dkv_company_is_reached(const dkv_peers *peers) {
    return !peers->company.is_unreached;
}
