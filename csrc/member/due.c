/* How long peers have been silent in listening time (peers.h), and when they need attention. */
#include "base/plant.h"
#include "member/internal.h"
#include "model/caches.h"

#define CLOCK_SAMPLE_MS 1000u /* a link in use is pinged this often to compare clocks */

static int64_t earlier(int64_t a, int64_t b) {
    return a < b ? a : b;
}

/* ---- silence ---- */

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

/* When to act because the peer has been silent for `ms`: now, or not before the next tick. */
static int64_t silent_for(const dkv_peers *peers, const peer *p, uint32_t ms) {
    bool is_due = peers->listened_ns - p->silent_since_ns >= dkv_ns_of_ms(ms);
    return is_due ? peers->ticked_ns : peers->ticked_ns + dkv_peers_tick_ns(peers);
}

int64_t dkv_peers_silence_due(const dkv_peers *peers, const peer *p) {
    return silent_for(peers, p, peers->options.timing.silence_ms);
}

/* ---- when a peer needs attention ---- */

/* When an unused link is closed, or it is forgotten that the peer is DOWN. */
static int64_t idle_due(const dkv_peers *peers, const peer *p) {
    return p->wanted_ns + dkv_ns_of_ms(peers->options.timing.idle_ms);
}

/* Any answer ends a silence. But only a PONG shows that a peer accepts writes again and what its
 * clock says, so these pings are sent even if other messages arrive. */
int64_t dkv_peers_ping_due(const dkv_peers *peers, const peer *p) {
    uint32_t ping_ms = peers->options.timing.ping_ms;
    if (p->pinged) return INT64_MAX;
    int64_t due = p->outstanding ? silent_for(peers, p, ping_ms) : INT64_MAX;
    if (p->pressure & DKV_PRESSURE_WAITS) ping_ms = peers->options.timing.attempt_ms;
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
    int64_t due = dkv_peers_ping_due(peers, p);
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
        return dkv_peers_silence_due(peers, p);
    }
    return p->reach == DKV_REACH_DOWN ? due_down(peers, index) : INT64_MAX;
}
