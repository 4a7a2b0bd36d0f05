/* The time of the cluster (clocks.c), for which this node may have to ask other members. */
#include "base/plant.h"
#include "member/internal.h"
#include "ring/newcomers.h"

#define CLOCKS_MIN 3u /* with so many clocks, the median ignores a wrong one */

/* Opens links to `missing` members whose clocks are not known. Returns false if there are none that
 * may answer. */
static bool ask_others(dkv_peers *peers, const dkv_moment *at, unsigned missing) {
    uint32_t n = peers->options.map->n_numbers;
    bool is_coming = false;
    for (uint32_t i = 1; i < n && missing; i++) {
        uint16_t index = (uint16_t)((peers->options.self + i) % n);
        if (dkv_peers_is_gone(peers, index) || dkv_peers_has_clock(&peers->all[index])) continue;
        dkv_reach reach = dkv_peers_want(peers, at, index);
        if (reach == DKV_REACH_UP || reach == DKV_REACH_DOWN) continue;
        is_coming = true;
        missing--;
    }
    return is_coming;
}

/* Pings the peers whose times are outdated. Returns false if there are none. */
static bool ask_again(dkv_peers *peers, const dkv_moment *at) {
    bool is_coming = false;
    DKV_EACH_ACTIVE(i, peers) {
        if (!dkv_peers_is_outdated(&peers->all[i], at)) continue;
        if (!peers->all[i].pinged) dkv_peers_ping(peers, at, (uint16_t)i);
        is_coming = true;
    }
    return is_coming;
}

/* Whether this node, which knows only its own clock, has to wait for another one. It does not if
 * its links are too slow for comparing clocks. */
static bool is_unconfirmed(const dkv_peers *peers) {
    if (peers->verdict != DKV_CLOCK_UNKNOWN) return false;
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (m == peers->options.self || dkv_peers_is_gone(peers, m)) continue;
        if (peers->all[m].reach == DKV_REACH_UP && !peers->all[m].sampled) return false;
    }
    return !DKV_PLANTED(TRUST_OWN_CLOCK);
}

/* Whether nobody else's clock is needed. */
static bool keeps_own_time(const dkv_peers *peers) {
    const dkv_cluster_map *map = peers->options.map;
    if (DKV_PLANTED(AWAIT_NEW_CLOCK) && map->move == DKV_MOVE_JOINS) return false;
    return dkv_map_serves_alone(map, peers->options.self);
}

bool dkv_peers_time(dkv_peers *peers, const dkv_moment *at, dkv_time *out) {
    dkv_clocks clocks = dkv_peers_clocks(peers, at);
    if (DKV_PLANTED(EXPIRE_WHEN_WOKEN) && peers->resume.since_ns &&
        dkv_peers_own_clock(at) > clocks.latest_ms) {
        clocks.earliest_ms = clocks.latest_ms = dkv_peers_own_clock(at);
    }
    bool is_coming = ask_again(peers, at);
    bool needs_more = clocks.n < CLOCKS_MIN && !keeps_own_time(peers);
    if (needs_more && !is_coming) is_coming = ask_others(peers, at, CLOCKS_MIN - clocks.n);
    out->earliest_ms = (uint64_t)(at->now_ns / 1000000 + clocks.earliest_ms);
    out->latest_ms = (uint64_t)(at->now_ns / 1000000 + clocks.latest_ms);
    out->is_guess = needs_more && clocks.n == 1 && is_unconfirmed(peers);
    return clocks.n >= CLOCKS_MIN || !is_coming;
}
