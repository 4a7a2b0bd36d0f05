/* Compares this node's wall clock with those of its peers, and finds the time of the cluster.
 *
 * Clocks are kept as their difference from this node's monotonic clock, so they go on by
 * themselves. The rules assume that at most one of the known clocks is wrong:
 *
 * 1. Of three or more clocks, the median is right. Clocks of peers that are down do not count: they
 *    may have been set since, and nodes remember them differently. But a node that is alone and
 *    has never had a verdict has nothing better.
 * 2. Each node remembers the *verdict* on its own clock until the clock jumps, and tells its peers.
 *    Of two clocks that differ, one that was found right is right. Otherwise a node that has found
 *    its clock wrong knows the time, and tells that too. This decides the usual cases: a clock
 *    jumps, or a node starts, while the third node is down.
 * 3. Otherwise a clock is wrong if it is earlier than a time that has come: one that the members
 *    have closed (node/horizon.c), that of a record which the store had at the start, or one at
 *    which this node was the only member. The other clock must be nearer to this time: being
 *    seconds slow does not justify being hours fast.
 * 4. Otherwise nobody can know. The nodes work with the earlier time, but compute the ends of new
 *    keys from the later one. So no key ends early; replica/countdown.h ends them on time.
 * 5. A single clock that never had a verdict is only a guess. It decides nothing about keys with an
 *    end, and gives no versions.
 * 6. A peer has read its clock at some moment of a round trip, so a comparison can be wrong by half
 *    of that. Within this error, the clocks count as equal, or keep the offset that a faster round
 *    trip has shown. Otherwise congestion in one direction would move the time, and end locks
 *    early.
 *
 * Whenever this node's own clock differs from the latest result, the node works with the result
 * instead, also while it has no links. So a jump of its clock has no effect before the peers have
 * confirmed it. But only the nodes' own clocks count in rule 1, so that nodes cannot confirm each
 * other's errors.
 *
 * A node with a wrong clock does not refuse writes instead. That would lock out clients of Redis,
 * which know only this node, and conditional writes that need its vote. A node cannot tell a jump
 * of its clock from a suspended machine, so it asks its peers at once, and requests wait for the
 * answer. The only node of a cluster follows its clock, even while it waits for new members.
 *
 * Rule 5 also holds for writes at level ONE. If the clock were two hours ahead, these writes would
 * replace all that the other nodes write in the next two hours, also deletions and locks. A node
 * that is cut off later still takes writes, and goes by the clocks that it has known. */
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

static dkv_clock_verdict own_verdict(const dkv_peers *peers, const dkv_moment *at) {
    return differ(dkv_peers_own_clock(at), peers->judged_ms) ? DKV_CLOCK_UNKNOWN : peers->verdict;
}

bool dkv_peers_has_verdict(const dkv_peers *peers, const dkv_moment *at) {
    return own_verdict(peers, at) != DKV_CLOCK_UNKNOWN;
}

/* Whether this node works with `correct_ms` instead of its own clock. */
static bool is_corrected(const dkv_peers *peers, const dkv_moment *at) {
    if (DKV_PLANTED(FOLLOW_JUMP) && !dkv_peers_has_verdict(peers, at)) return false;
    return peers->has_compared && differ(dkv_peers_own_clock(at), peers->correct_ms);
}

/* ---- the time of the cluster ---- */

/* Inserts a clock into the sorted list. */
static void add_clock(int64_t *clocks, unsigned *n, int64_t clock_ms) {
    unsigned i = (*n)++;
    for (; i && clocks[i - 1] > clock_ms; i--) clocks[i] = clocks[i - 1];
    clocks[i] = clock_ms;
}

/* Rule 3. The clock that issued a record and one that is right may each be off by the drift. */
static bool is_later_right(const dkv_peers *peers, const dkv_moment *at, dkv_clocks both) {
    dkv_hlc come = peers->options.trust->closed;
    if (come < peers->reached && !DKV_PLANTED(IGNORE_RECORDS)) come = peers->reached;
    int64_t come_ms = (int64_t)dkv_hlc_ms(come) - at->now_ns / 1000000;
    int64_t behind_ms = come_ms - both.earliest_ms, ahead_ms = both.latest_ms - come_ms;
    int64_t slack_ms = 2 * DKV_DRIFT_MAX_MS;
    if (behind_ms <= slack_ms || ahead_ms < -slack_ms) return false;
    return ahead_ms < behind_ms || DKV_PLANTED(TRUST_FAR_CLOCK);
}

static dkv_clocks two_clocks(int64_t a_ms, int64_t b_ms) {
    return a_ms < b_ms ? (dkv_clocks){2, a_ms, b_ms} : (dkv_clocks){2, b_ms, a_ms};
}

/* How much the time counts that a node with this verdict uses. */
static int weight(dkv_clock_verdict verdict) {
    if (verdict == DKV_CLOCK_WRONG) return DKV_PLANTED(TRUST_NEW_CLOCK) ? -1 : 1;
    return verdict == DKV_CLOCK_RIGHT ? 2 : 0;
}

/* Rule 2. Returns false if the verdicts decide nothing. */
static bool judge(const dkv_peers *peers, const dkv_moment *at, const peer *other,
                  dkv_clocks *out) {
    dkv_clock_verdict own = own_verdict(peers, at);
    int64_t own_ms = own == DKV_CLOCK_WRONG ? peers->correct_ms : dkv_peers_own_clock(at);
    int64_t other_ms = other->corrected_ms;
    if (own != other->verdict) {
        own_ms = other_ms = weight(own) > weight(other->verdict) ? own_ms : other_ms;
    } else if (own != DKV_CLOCK_WRONG) {
        return false;
    }
    *out = two_clocks(own_ms, differ(own_ms, other_ms) ? other_ms : own_ms);
    return true;
}

/* Rules 2 to 4: the only other clock that this node knows differs from its own. */
static dkv_clocks choose(const dkv_peers *peers, const dkv_moment *at, const peer *other) {
    dkv_clocks both = two_clocks(dkv_peers_own_clock(at), other->clock_ms);
    bool is_judged = !DKV_PLANTED(IGNORE_VERDICT) && judge(peers, at, other, &both);
    if (!is_judged && is_later_right(peers, at, both)) both.earliest_ms = both.latest_ms;
    if (DKV_PLANTED(END_BY_EARLIER)) both.latest_ms = both.earliest_ms;
    return both;
}

/* A peer may come back with a handshake that is too slow for comparing clocks. Its former clock
 * then keeps rule 4 in force: the ends of new keys must not follow from the earlier time. */
static bool is_remembered(const dkv_peers *peers, const peer *p) {
    if (dkv_peers_has_clock(p)) return true;
    return peers->n_undecided && p->clock_known && p->reach == DKV_REACH_UP;
}

/* Sorts this node's clock and those of its peers into `clocks`, and returns their number. *other
 * becomes one of these peers. */
static unsigned collect(const dkv_peers *peers, const dkv_moment *at, bool with_dead,
                        int64_t clocks[CLOCKS_MAX], const peer **other) {
    unsigned n = 0;
    add_clock(clocks, &n, dkv_peers_own_clock(at));
    DKV_EACH_ACTIVE(i, peers) {
        const peer *p = &peers->all[i];
        if (n == CLOCKS_MAX) break;
        bool counts = with_dead ? is_remembered(peers, p) : p->sampled;
        if (!counts || dkv_peers_is_outdated(p, at)) continue;
        add_clock(clocks, &n, p->clock_ms);
        *other = p;
    }
    return n;
}

dkv_clocks dkv_peers_clocks(const dkv_peers *peers, const dkv_moment *at) {
    int64_t clocks[CLOCKS_MAX];
    const peer *other = NULL;
    unsigned n = collect(peers, at, DKV_PLANTED(COUNT_DEAD_CLOCKS), clocks, &other);
    if (n == 1 && peers->verdict == DKV_CLOCK_UNKNOWN) n = collect(peers, at, true, clocks, &other);
    if (n == 2 && differ(clocks[0], clocks[1])) return choose(peers, at, other);
    int64_t median_ms = n == 1 && is_corrected(peers, at) ? peers->correct_ms : clocks[(n - 1) / 2];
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

static void log_undecided(const dkv_moment *at) {
    dkv_notice_log(at, DKV_LOG_WARN, "clocks_differ",
                   "this node's clock differs by more than 500 ms from that of the only other node "
                   "that it knows, and it cannot tell which one is right: keys may live too long, "
                   "and earlier writes at level one may replace new ones; "
                   "check that time synchronisation (NTP) is running on both machines");
}

/* A peer has just sent its time. */
static void compare_clocks(dkv_peers *peers, const dkv_moment *at) {
    int64_t own_ms = dkv_peers_own_clock(at);
    dkv_clocks clocks = dkv_peers_clocks(peers, at);
    bool is_undecided = clocks.earliest_ms != clocks.latest_ms;
    /* At first the other members may not have answered yet. */
    peers->n_undecided = is_undecided ? peers->n_undecided + 1 : 0;
    if (peers->n_undecided == 2) log_undecided(at);
    peers->has_compared = true;
    peers->correct_ms = clocks.earliest_ms;
    if (is_undecided) return;
    bool is_wrong = differ(own_ms, clocks.earliest_ms);
    peers->verdict = is_wrong ? DKV_CLOCK_WRONG : DKV_CLOCK_RIGHT;
    peers->judged_ms = own_ms;
    set_off(peers, at, is_wrong);
}

void dkv_peers_check_own_clock(dkv_peers *peers, const dkv_moment *at) {
    if (peers->clock_off && !is_corrected(peers, at)) set_off(peers, at, false);
}

void dkv_peers_forget_time(dkv_peers *peers, const dkv_moment *at) {
    bool is_wrong = own_verdict(peers, at) == DKV_CLOCK_WRONG;
    if (!is_wrong && !DKV_PLANTED(KEEP_REMOVED_CLOCK)) peers->has_compared = false;
}

void dkv_peers_keep_time(dkv_peers *peers, const dkv_moment *at) {
    dkv_hlc now = dkv_hlc_of_ms(at->wall_ms);
    if (peers->reached < now) peers->reached = now;
}

dkv_told_time dkv_peers_tell_time(const dkv_peers *peers, const dkv_moment *at) {
    dkv_told_time told = {dkv_moment_machine_ms(at), own_verdict(peers, at), 0};
    if (told.verdict == DKV_CLOCK_WRONG) {
        told.corrected_ms = (uint64_t)(at->now_ns / 1000000 + peers->correct_ms);
    }
    return told;
}

static int64_t limited(uint64_t time_ms) {
    return (int64_t)(time_ms < TIME_MAX_MS ? time_ms : TIME_MAX_MS);
}

/* Rule 6. An offset just beyond the error counts only with its excess. */
static void estimate_offset(peer *p, int64_t measured_ms, int64_t round_trip_ms) {
    int64_t error_ms = (round_trip_ms + 1) / 2 + 1; /* both clocks are rounded */
    bool knows_better = p->clock_known && p->error_ms < error_ms && !DKV_PLANTED(FORGET_FAST_PING);
    int64_t expected_ms = knows_better ? p->offset_ms : 0;
    int64_t excess_ms = llabs(measured_ms - expected_ms) - error_ms;
    if (excess_ms > error_ms || DKV_PLANTED(TRUST_SLOW_PING)) {
        p->offset_ms = measured_ms;
    } else if (excess_ms > 0) {
        p->offset_ms = expected_ms + (measured_ms > expected_ms ? excess_ms : -excess_ms);
    } else {
        p->offset_ms = expected_ms;
    }
    /* Clocks drift, so the better comparison ages. */
    p->error_ms = knows_better && excess_ms <= 0 ? p->error_ms + 1 : error_ms;
}

void dkv_peers_sample_clock(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            dkv_told_time told, int64_t asked_ns) {
    peer *p = &peers->all[index];
    int64_t round_trip_ms = (at->now_ns - asked_ns) / 1000000;
    if (asked_ns >= peers->resume.since_ns) peers->resume.asks = 0;
    p->sampled_ns = at->now_ns;
    p->own_clock_ms = dkv_peers_own_clock(at);
    if (round_trip_ms > DKV_DRIFT_MAX_MS / 2) return;
    int64_t wall_ms = limited(told.wall_ms);
    p->sampled = true;
    estimate_offset(p, wall_ms - (int64_t)dkv_moment_machine_ms(at) + round_trip_ms / 2,
                    round_trip_ms);
    p->clock_known = true;
    p->verdict = told.verdict;
    p->clock_ms = p->corrected_ms = p->own_clock_ms + p->offset_ms;
    if (told.corrected_ms) p->corrected_ms += limited(told.corrected_ms) - wall_ms;
    compare_clocks(peers, at);
}

dkv_moment dkv_peers_correct(const dkv_peers *peers, const dkv_moment *at) {
    dkv_moment own = {at->now_ns, (uint64_t)limited(dkv_moment_machine_ms(at)), at->effects, 0};
    if (!is_corrected(peers, &own) || DKV_PLANTED(KEEP_WRONG_CLOCK)) return own;
    int64_t by_ms = peers->correct_ms - dkv_peers_own_clock(&own);
    return (dkv_moment){at->now_ns, own.wall_ms + (uint64_t)by_ms, at->effects, by_ms};
}

bool dkv_peers_clock_off(const dkv_peers *peers) {
    return peers->clock_off;
}
