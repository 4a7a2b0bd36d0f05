/* A node whose process was stopped may have been declared lost meanwhile, so it asks its peers. A
 * peer that has removed the node has closed its links, and answers HELLO with the new map.
 *
 * The node asks in rounds, with one more member each time, because some may be down. It gives up
 * after `connect_ms`. It counts rounds and not the time, because it may be stopped again.
 *
 * Reads wait meanwhile. If no member answers, the node reads its own store. To notice a stop, an
 * idle node wakes once a second (server/owner_thread.c). */
#include "base/plant.h"
#include "member/internal.h"
#include "member/stalls.h"

#define ROUNDS 8u

/* Asks the first `count` members after this node. Returns false if there are none. */
static bool ask(dkv_peers *peers, const dkv_moment *at, unsigned count) {
    uint32_t n = peers->options.map->n_numbers, asked = 0;
    for (uint32_t i = 1; i < n && asked < count; i++) {
        uint16_t index = (uint16_t)((peers->options.self + i) % n);
        if (dkv_peers_is_gone(peers, index)) continue;
        bool is_up = dkv_peers_want(peers, at, index) == DKV_REACH_UP;
        if (is_up && !peers->all[index].pinged) dkv_peers_ping(peers, at, index);
        asked++;
    }
    return asked > 0;
}

void dkv_peers_resume(dkv_peers *peers, const dkv_moment *at) {
    peers->resume = (resumption){.asks = 1, .since_ns = at->now_ns, .due_ns = at->now_ns};
    /* With fewer copies, no majority has written without this node. */
    if (peers->options.map->replication >= 3 && !DKV_PLANTED(TRUST_WOKEN)) {
        peers->all[peers->options.self].lags_until_ns = at->now_ns + dkv_ns_of_ms(DKV_LAGS_MS);
    }
    /* The peers may have stalled too, and have had no time to report their backlogs (busy.h). */
    DKV_EACH_MEMBER(m, peers->options.map) {
        if (m == peers->options.self) continue;
        peers->all[m].suspicion.busy =
            (fading){dkv_timing_suspect_ns(&peers->options.timing), at->now_ns};
    }
    dkv_peers_wake_at(peers, at, at->now_ns);
}

bool dkv_peers_is_resuming(const dkv_peers *peers) {
    return peers->resume.asks > 0;
}

int64_t dkv_peers_resumed_ns(const dkv_peers *peers) {
    return peers->resume.since_ns;
}

bool dkv_peers_has_just_resumed(const dkv_peers *peers, const dkv_moment *at) {
    return peers->resume.since_ns &&
           at->now_ns - peers->resume.since_ns < dkv_ns_of_ms(peers->options.timing.silence_ms);
}

bool dkv_peers_stalled_unnoticed(const dkv_peers *peers) {
    return !peers->resume.has_lost_link && peers->all[peers->options.self].lags_until_ns ==
                                               peers->resume.since_ns + dkv_ns_of_ms(DKV_LAGS_MS);
}

void dkv_peers_go_on_resuming(dkv_peers *peers, const dkv_moment *at) {
    resumption *resume = &peers->resume;
    if (resume->asks && at->now_ns >= resume->due_ns) {
        resume->due_ns = at->now_ns + dkv_ns_of_ms(peers->options.timing.connect_ms) / ROUNDS;
        if (resume->asks++ > ROUNDS || !ask(peers, at, resume->asks)) resume->asks = 0;
    }
    if (resume->asks) dkv_peers_wake_at(peers, at, resume->due_ns);
}
