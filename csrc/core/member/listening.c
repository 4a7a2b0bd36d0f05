/* Measures the listening time (peers.h). */
#include "base/plant.h"
#include "member/internal.h"

/* True if the next tick is so late that this node must have been stopped. */
static bool is_late(const dkv_peers *peers, const dkv_moment *at) {
    return at->now_ns - peers->next_ns > dkv_peers_tick_ns(peers);
}

int64_t dkv_peers_listened(const dkv_peers *peers, const dkv_moment *at) {
    bool has_slept = is_late(peers, at) && !DKV_PLANTED(BLAME_PEERS);
    /* One tick back, because the answers that have arrived must be handled first. */
    if (has_slept) return peers->listened_ns - dkv_peers_tick_ns(peers);
    return peers->listened_ns + at->now_ns - peers->ticked_ns;
}

bool dkv_peers_was_slow(const dkv_peers *peers, const dkv_moment *at, const peer *p) {
    return at->now_ns - p->begun_ns > dkv_peers_listened(peers, at) - p->begun_listened_ns;
}

void dkv_peers_listen(dkv_peers *peers, const dkv_moment *at, bool is_behind) {
    int64_t passed_ns = dkv_peers_listened(peers, at) - peers->listened_ns;
    peers->listened_ns += is_behind && !DKV_PLANTED(IGNORE_QUEUE) ? passed_ns / 2 : passed_ns;
    peers->ticked_ns = at->now_ns;
}
