/* Which peers have announced that they stop. An announcement holds for one run of the peer. */
#include "member/internal.h"

void dkv_peers_leave(dkv_peers *peers, dkv_leaving leaving) {
    peers->leaving = leaving;
}

void dkv_peers_note_leaving(dkv_peers *peers, const dkv_moment *at, uint16_t index, uint64_t run,
                            dkv_leaving leaving) {
    peer *p = &peers->all[index];
    if (leaving == DKV_LEAVING_NOT || p->leaving_run == run) return;
    bool returns = leaving == DKV_LEAVING_RESTARTS;
    p->leaving_run = run;
    p->restarts_until_ns = returns ? at->now_ns + dkv_ns_of_ms(DKV_RESTART_MS) : 0;
    if (returns) {
        dkv_peers_log(peers, at, DKV_LOG_INFO, "peer_restarts", index,
                      "restarts: requests that need it wait until it is back");
    }
}

bool dkv_peers_is_restarting(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    return at->now_ns < peers->all[index].restarts_until_ns;
}

bool dkv_peers_is_away(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    const peer *p = &peers->all[index];
    if (p->reach == DKV_REACH_UP) return p->leaving_run && p->leaving_run == p->run;
    return dkv_peers_is_restarting(peers, at, index);
}

bool dkv_peers_may_ask(const dkv_peers *peers, uint16_t index) {
    return peers->all[index].inbound != NULL;
}
