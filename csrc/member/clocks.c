/* Compares this node's wall clock with those of its peers, and finds the time of the cluster.
 *
 * Clocks are kept as their difference from this node's monotonic clock, so they go on by
 * themselves. The rules assume that at most one of the known clocks is wrong:
 *
 * 1. Of three or more clocks, the median is right.
 * 2. Of two clocks that differ, the one is right that is *proved*: it has agreed with another one,
 *    and has not jumped since. This is the usual case if a machine has started with a wrong clock
 *    while another one is down.
 * 3. Otherwise a clock is wrong if it is earlier than a time that the members have closed
 *    (node/horizon.c), for which most of their clocks had reached that time.
 * 4. Otherwise nobody can know. The nodes work with the earlier time, but compute the ends of new
 *    keys from the later one. So keys may live too long, but none ends early.
 *
 * If this node's own clock differs from the result, the node works with the result instead. It does
 * so until its clock agrees again, also while it has no links. But it always tells its peers its
 * own clock, so that nodes cannot confirm each other's errors. */
#include <stdlib.h>

#include "base/plant.h"
#include "member/internal.h"

#define TIME_MAX_MS (UINT64_C(1) << 43) /* in the year 2248; later times count as this one */
#define CLOCKS_MAX 31u

static bool differ(int64_t a_ms, int64_t b_ms) {
    return llabs(a_ms - b_ms) > DKV_DRIFT_MAX_MS;
}

bool dkv_peers_is_off(const peer *p) {
    return p->sampled && differ(p->offset_ms, 0);
}

bool dkv_peers_is_outdated(const peer *p, const dkv_moment *at) {
    return p->sampled && p->reach == DKV_REACH_UP &&
           differ(dkv_peers_own_clock(at), p->own_clock_ms);
}

bool dkv_peers_clock_is_proved(const dkv_peers *peers, const dkv_moment *at) {
    return peers->was_proved && !differ(dkv_peers_own_clock(at), peers->proved_ms);
}

/* ---- the time of the cluster ---- */

/* Inserts a clock into the sorted list. */
static void add_clock(int64_t *clocks, unsigned *n, int64_t clock_ms) {
    unsigned i = (*n)++;
    for (; i && clocks[i - 1] > clock_ms; i--) clocks[i] = clocks[i - 1];
    clocks[i] = clock_ms;
}

static bool is_before_closed(const dkv_peers *peers, const dkv_moment *at, int64_t clock_ms) {
    return at->now_ns / 1000000 + clock_ms < (int64_t)dkv_hlc_ms(peers->options.trust->closed);
}

/* Rules 2 to 4: the only other clock that this node knows differs from its own. */
static dkv_clocks choose(const dkv_peers *peers, const dkv_moment *at, const peer *other) {
    int64_t own_ms = dkv_peers_own_clock(at);
    dkv_clocks both = {.n = 2, .earliest_ms = own_ms, .latest_ms = other->clock_ms};
    if (own_ms > other->clock_ms) both = (dkv_clocks){2, other->clock_ms, own_ms};
    bool is_proved = dkv_peers_clock_is_proved(peers, at);
    if (is_proved != other->clock_proved && !DKV_PLANTED(IGNORE_PROOF)) {
        both.earliest_ms = both.latest_ms = is_proved ? own_ms : other->clock_ms;
    } else if (is_before_closed(peers, at, both.earliest_ms) &&
               !is_before_closed(peers, at, both.latest_ms)) {
        both.earliest_ms = both.latest_ms;
    }
    if (DKV_PLANTED(END_BY_EARLIER)) both.latest_ms = both.earliest_ms;
    return both;
}

dkv_clocks dkv_peers_clocks(const dkv_peers *peers, const dkv_moment *at) {
    int64_t clocks[CLOCKS_MAX];
    const peer *other = NULL;
    unsigned n = 0;
    add_clock(clocks, &n, dkv_peers_own_clock(at));
    DKV_EACH_ACTIVE(i, peers) {
        const peer *p = &peers->all[i];
        if (n == CLOCKS_MAX) break;
        if (!dkv_peers_has_clock(p) || dkv_peers_is_outdated(p, at)) continue;
        add_clock(clocks, &n, p->clock_ms);
        other = p;
    }
    if (n == 2 && differ(clocks[0], clocks[1])) return choose(peers, at, other);
    int64_t median_ms = n == 1 && peers->is_corrected ? peers->correct_ms : clocks[(n - 1) / 2];
    return (dkv_clocks){n, median_ms, median_ms};
}

/* ---- this node's own clock ---- */

static void set_off(dkv_peers *peers, const dkv_moment *at, bool clock_off) {
    if (clock_off == peers->clock_off) return;
    peers->clock_off = clock_off;
    if (clock_off) {
        dkv_notice_log(at, DKV_LOG_ERROR, "clock_off",
                       "this node's clock differs by more than 500 ms from most of its peers: the "
                       "node uses their time instead; check that time synchronisation (NTP) is "
                       "running here");
    } else {
        dkv_notice_log(at, DKV_LOG_INFO, "clock_right",
                       "this node's clock agrees with its peers again");
    }
}

/* The peer has just sent its time. */
static void compare_clocks(dkv_peers *peers, const dkv_moment *at, const peer *p) {
    int64_t own_ms = dkv_peers_own_clock(at);
    if (!dkv_peers_is_off(p)) {
        peers->was_proved = true;
        peers->proved_ms = own_ms;
    }
    dkv_clocks clocks = dkv_peers_clocks(peers, at);
    peers->is_corrected = differ(own_ms, clocks.earliest_ms);
    peers->correct_ms = clocks.earliest_ms;
    if (clocks.earliest_ms != clocks.latest_ms) return; /* rule 4 */
    if (peers->is_corrected) peers->was_proved = false;
    set_off(peers, at, peers->is_corrected);
}

void dkv_peers_check_own_clock(dkv_peers *peers, const dkv_moment *at) {
    if (!peers->is_corrected || differ(dkv_peers_own_clock(at), peers->correct_ms)) return;
    peers->is_corrected = false;
    set_off(peers, at, false);
}

void dkv_peers_sample_clock(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            uint64_t wall_ms, bool is_proved, int64_t asked_ns) {
    peer *p = &peers->all[index];
    int64_t round_trip_ms = (at->now_ns - asked_ns) / 1000000;
    p->sampled_ns = at->now_ns;
    p->own_clock_ms = dkv_peers_own_clock(at);
    if (round_trip_ms > DKV_DRIFT_MAX_MS / 2) return;
    if (wall_ms > TIME_MAX_MS) wall_ms = TIME_MAX_MS;
    p->sampled = true;
    p->offset_ms = (int64_t)(wall_ms - dkv_moment_machine_ms(at)) + round_trip_ms / 2;
    p->clock_known = true;
    p->clock_proved = is_proved;
    p->clock_ms = p->own_clock_ms + p->offset_ms;
    compare_clocks(peers, at, p);
}

dkv_moment dkv_peers_correct(const dkv_peers *peers, const dkv_moment *at) {
    int64_t by_ms = peers->is_corrected ? peers->correct_ms - dkv_peers_own_clock(at) : 0;
    if (DKV_PLANTED(KEEP_WRONG_CLOCK)) by_ms = 0;
    return (dkv_moment){at->now_ns, dkv_moment_machine_ms(at) + (uint64_t)by_ms, at->effects,
                        by_ms};
}

bool dkv_peers_clock_off(const dkv_peers *peers) {
    return peers->clock_off;
}
