/* Does with each peer what its timers ask for. */
#include "member/internal.h"

/* Pings the peers without a known round trip, so that a late PONG can be compared with theirs. */
static void measure_new_links(dkv_peers *peers, const dkv_moment *at) {
    if (!dkv_peers_suspects_early(peers)) return;
    DKV_EACH_ACTIVE(i, peers) {
        const peer *p = &peers->all[i];
        if (p->reach == DKV_REACH_UP && dkv_peers_is_needed(p) && !p->pinged &&
            !p->suspicion.round_trip_ns)
            dkv_peers_ping(peers, at, (uint16_t)i);
    }
}

static void tick_up(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (p->outstanding && at->now_ns >= dkv_peers_silence_due(peers, p)) {
        p->was_refused = false;
        dkv_peers_go_down(peers, at, index, "is down: it does not answer");
    } else if (dkv_peers_is_needed(p) && at->now_ns >= dkv_peers_ping_due(peers, p)) {
        dkv_peers_ping(peers, at, index);
        if (p->outstanding > 1) measure_new_links(peers, at);
    } else if (!p->held) {
        dkv_peers_close_unneeded(peers, at, index);
    }
}

static void tick_peer(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    if (at->now_ns >= dkv_peers_suspicion_due(peers, p)) {
        dkv_peers_note_silent(peers, at, index);
    } else if (p->reach == DKV_REACH_UP) {
        tick_up(peers, at, index);
    } else if (p->link) {
        p->was_refused = false;
        dkv_peers_go_down(peers, at, index, "is down: it accepts connections but does not answer");
    } else {
        dkv_peers_close_unneeded(peers, at, index);
    }
}

/* Whether nothing is to be done with the peer until it is needed again. */
static bool is_at_rest(const peer *p) {
    return !p->link && p->reach == DKV_REACH_UNKNOWN && !dkv_peers_is_needed(p);
}

void dkv_peers_tick(dkv_peers *peers, const dkv_moment *at, bool is_behind) {
    dkv_peers_listen(peers, at, is_behind);
    dkv_peers_check_own_clock(peers, at);
    if (at->now_ns < peers->next_ns) return;
    dkv_peers_note_tick(peers, at);
    DKV_EACH_ACTIVE(i, peers) {
        if (i != peers->options.self && dkv_peers_due(peers, (uint16_t)i) <= at->now_ns) {
            tick_peer(peers, at, (uint16_t)i);
        }
    }
    peers->next_ns = INT64_MAX;
    if (dkv_peers_report_again(peers, at)) dkv_peers_wake_at(peers, at, peers->reports_ns);
    dkv_peers_go_on_resuming(peers, at);
    dkv_peers_open_links(peers, at);
    DKV_EACH_ACTIVE(i, peers) {
        if (is_at_rest(&peers->all[i])) {
            peers->active[i / 64] &= ~(1ull << i % 64);
        } else if (i != peers->options.self) {
            dkv_peers_wake_at(peers, at, dkv_peers_due(peers, (uint16_t)i));
        }
    }
    dkv_peers_wake_at(peers, at, dkv_peers_expire_inbound(peers, at));
}

int64_t dkv_peers_next_timer(const dkv_peers *peers) {
    return peers->next_ns;
}
