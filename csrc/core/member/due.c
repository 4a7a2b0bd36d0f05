/* How long peers have been silent in listening time (peers.h), and when they need attention. */
#include "member/internal.h"
#include "model/caches.h"

#define CLOCK_SAMPLE_MS 1000u /* a link in use is pinged this often to compare clocks */

static int64_t earlier(int64_t a, int64_t b) {
    return a < b ? a : b;
}

/* ---- silence ---- */

/* When to act because the peer has been silent for `ms`: now, or not before the next tick. */
static int64_t silent_for(const dkv_peers *peers, const peer *p, uint32_t ms) {
    bool is_due = peers->listened_ns - p->silent_since_ns >= dkv_ns_of_ms(ms);
    return is_due ? peers->ticked_ns : peers->ticked_ns + dkv_peers_tick_ns(peers);
}

int64_t dkv_peers_silence_due(const dkv_peers *peers, const peer *p) {
    return silent_for(peers, p, peers->options.timing.silence_ms);
}

/* When to act at this listening time, for waits that are too short to be rounded up to a tick. */
static int64_t exactly_at(const dkv_peers *peers, int64_t listened_ns) {
    int64_t left_ns = listened_ns - peers->listened_ns;
    if (left_ns < DKV_NS_PER_MS) return peers->ticked_ns;
    return peers->ticked_ns + earlier(left_ns, dkv_peers_tick_ns(peers));
}

int64_t dkv_peers_suspicion_due(const dkv_peers *peers, const peer *p) {
    int64_t allowed_ns = dkv_peers_allowed_silence_ns(peers, p);
    return allowed_ns ? exactly_at(peers, p->silent_since_ns + allowed_ns) : INT64_MAX;
}

/* ---- when a peer needs attention ---- */

/* When an unused link is closed, or it is forgotten that the peer is DOWN. */
static int64_t idle_due(const dkv_peers *peers, const peer *p) {
    return p->wanted_ns + dkv_ns_of_ms(peers->options.timing.idle_ms);
}

/* Any answer ends a silence. But only a PONG shows that a peer accepts writes again, how slow its
 * link is and what its clock says, so these pings are sent even if other messages arrive. */
int64_t dkv_peers_ping_due(const dkv_peers *peers, const peer *p) {
    uint32_t ping_ms = peers->options.timing.ping_ms;
    if (p->pinged) return INT64_MAX;
    int64_t due = p->outstanding ? silent_for(peers, p, ping_ms) : INT64_MAX;
    if (p->outstanding && dkv_peers_is_needed(p) && dkv_peers_suspects_early(peers)) {
        int64_t early_ns = dkv_timing_suspect_ns(&peers->options.timing) * 3 / 10;
        int64_t since_ns = p->suspicion.owes_since_ns;
        due = earlier(due, exactly_at(peers, since_ns + early_ns + peers->round_trip_ns));
    }
    if (p->suspicion.is_slow) due = earlier(due, p->sampled_ns + dkv_ns_of_ms(ping_ms));
    if (p->pressure & (DKV_PRESSURE_WAITS | DKV_PRESSURE_GIVES_WAY))
        ping_ms = peers->options.timing.attempt_ms;
    if (p->write_err || p->pressure) due = earlier(due, p->sampled_ns + dkv_ns_of_ms(ping_ms));
    if (p->wanted_ns > p->sampled_ns || dkv_peers_is_off(p)) {
        due = earlier(due, p->sampled_ns + dkv_ns_of_ms(CLOCK_SAMPLE_MS));
    }
    return due;
}

bool dkv_peers_is_heard(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    const peer *p = &peers->all[index];
    int64_t lately_ns = dkv_ns_of_ms(CLOCK_SAMPLE_MS + peers->options.timing.ping_ms);
    return p->reach == DKV_REACH_UP && at->now_ns - p->heard_ns < lately_ns;
}

int64_t dkv_peers_due_up(const dkv_peers *peers, const peer *p) {
    int64_t due = earlier(dkv_peers_ping_due(peers, p), dkv_peers_suspicion_due(peers, p));
    if (p->outstanding) return earlier(due, dkv_peers_silence_due(peers, p));
    if (p->held) return due;
    return p->wanted ? earlier(due, idle_due(peers, p)) : INT64_MIN;
}

/* When it is forgotten that a peer was DOWN. Until then opening.c tries it again. */
static int64_t due_down(const dkv_peers *peers, uint16_t index) {
    const peer *p = &peers->all[index];
    if (p->held) return INT64_MAX;
    if (p->wanted) return idle_due(peers, p);
    return dkv_trust_awaits(peers->options.trust, index) ? INT64_MAX : INT64_MIN;
}

int64_t dkv_peers_due(const dkv_peers *peers, uint16_t index) {
    const peer *p = &peers->all[index];
    if (p->reach == DKV_REACH_UP) return dkv_peers_due_up(peers, p);
    if (p->link) {
        if (p->handshake_done) return INT64_MAX; /* waiting for this node's own disk */
        return earlier(dkv_peers_silence_due(peers, p), dkv_peers_suspicion_due(peers, p));
    }
    return p->reach == DKV_REACH_DOWN ? due_down(peers, index) : INT64_MAX;
}
