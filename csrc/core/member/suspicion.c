/* Notices a failing peer long before it is DOWN. Such an early verdict is often wrong, so it may
 * change where a request goes and whom it waits for, but must never make one fail. All rules but
 * the second need feature level 5.
 *
 * Under overload, the round trips of every peer vary tenfold, and each false verdict makes two
 * coordinators fight for locks. So a new verdict must stand out from the longest recent round
 * trips: rule 3 compares with these, and rule 1 adds a *margin* if all peers have had long ones.
 * The first PONG after this node was cut off does not count, so an outage leaves no margin.
 *
 * 1. A peer that owes an answer or a handshake is *suspected* after a silence of 2/15 of
 *    `silence_ms` (200 ms) plus four round trips, in listening time. It is pinged well before that,
 *    and stays suspected until it answers the ping.
 * 2. A peer that another member cannot reach is suspected until its next message, unless this node
 *    has just heard from it. So a request does not wait for the same peer at each node.
 * 3. A PONG is *late* if it takes longer than `attempt_ms`, and DKV_PACE_FACTOR times as long as
 *    those of most other peers. So nobody is late if all are distant or overloaded. Answers on a
 *    slow link can come without a pause, so the ping of rule 1 does not wait for a silence.
 * 4. A peer is *slow* once its PONGs have been late for the time of rule 1, and until one comes in
 *    half the time that rule 3 allows. It is pinged often meanwhile. One late PONG is enough if
 *    another member already avoids it.
 * 5. A node with slow links cannot tell that from a distant cluster, so PING tells it. It believes
 *    two peers, because one may just have a bad link.
 * 6. Requests leave such a peer only while the others are healthy, and one of these may be slow
 *    for a moment. So a new verdict is reported repeatedly for `silence_ms`.
 * 7. The home of a hot queue can be the only busy node, and its successor would be just as busy.
 *    So the delay that a peer reports (busy.h) counts like a long round trip in rules 1 and 3. */
#include "base/plant.h"
#include "member/internal.h"

#define ROUND_TRIPS 4
#define BUSY_MIN_MS 5u /* timers can be so late on an idle node */
#define BUSY_GROWTH 4  /* a delay counts up to so many times the longest one before it */
#define WITNESSES 2u   /* rule 5 */

bool dkv_peers_suspects_early(const dkv_peers *peers) {
    return dkv_has(peers->options.features(peers->options.user).level, DKV_FEATURE_SUSPICION);
}

static int64_t silence_ns(const dkv_peers *peers) {
    return dkv_ns_of_ms(peers->options.timing.silence_ms);
}

static int64_t least_ns(const dkv_peers *peers) {
    return dkv_timing_suspect_ns(&peers->options.timing);
}

static int64_t left_of(const dkv_peers *peers, fading f, int64_t now_ns) {
    int64_t percent = 100 - (now_ns - f.since_ns) / (silence_ns(peers) / 100);
    if (percent <= 0 || DKV_PLANTED(IGNORE_JITTER)) return 0;
    return percent < 100 ? f.first_ns / 100 * percent : f.first_ns;
}

int64_t dkv_peers_busy_ns(const dkv_peers *peers, uint16_t member) {
    return left_of(peers, peers->all[member].suspicion.busy, peers->ticked_ns);
}

void dkv_peers_note_tick(dkv_peers *peers, const dkv_moment *at) {
    int64_t late_ns = at->now_ns - peers->next_ns;
    if (!peers->next_ns || late_ns <= dkv_ns_of_ms(BUSY_MIN_MS) || late_ns > silence_ns(peers))
        return;
    int64_t before_ns = left_of(peers, peers->overslept, peers->next_ns);
    if (late_ns > before_ns) peers->overslept = (fading){late_ns, at->now_ns};
    if (late_ns > BUSY_GROWTH * before_ns) late_ns = BUSY_GROWTH * before_ns;
    if (late_ns > dkv_peers_busy_ns(peers, peers->options.self) && !DKV_PLANTED(BUSY_IS_SLOW))
        peers->all[peers->options.self].suspicion.busy = (fading){late_ns, at->now_ns};
}

static int64_t margin_of(const dkv_peers *peers, int64_t delay_ns) {
    int64_t margin_ns = ROUND_TRIPS * delay_ns;
    return margin_ns < 2 * least_ns(peers) ? margin_ns : 2 * least_ns(peers);
}

int64_t dkv_peers_busy_margin_ns(const dkv_peers *peers, uint16_t member) {
    return margin_of(peers, dkv_peers_busy_ns(peers, member));
}

static int64_t margin_for(const dkv_peers *peers, const suspicion *s) {
    return margin_of(peers, left_of(peers, peers->jitter, peers->ticked_ns) +
                                left_of(peers, s->busy, peers->ticked_ns));
}

int64_t dkv_peers_margin_ns(const dkv_peers *peers) {
    return margin_for(peers, &peers->all[peers->options.self].suspicion);
}

int64_t dkv_peers_patience_ns(const dkv_peers *peers) {
    return least_ns(peers) * 5 / 4 + ROUND_TRIPS * peers->round_trip_ns +
           dkv_peers_busy_margin_ns(peers, peers->options.self);
}

void dkv_peers_note_trouble(dkv_peers *peers, const dkv_moment *at) {
    peers->troubled_until_ns = at->now_ns + silence_ns(peers);
}

bool dkv_peers_are_troubled(const dkv_peers *peers, const dkv_moment *at) {
    return at->now_ns < peers->troubled_until_ns && dkv_peers_suspects_early(peers);
}

static void report(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    dkv_peers_note_trouble(peers, at);
    if (peers->options.avoided) peers->options.avoided(peers->options.user, at, index);
}

bool dkv_peers_report_again(dkv_peers *peers, const dkv_moment *at) {
    if (!dkv_peers_are_troubled(peers, at) || !peers->options.avoided || DKV_PLANTED(REPORT_ONCE))
        return false;
    bool is_due = at->now_ns >= peers->reports_ns, goes_on = false;
    if (is_due) peers->reports_ns = at->now_ns + least_ns(peers) / 4;
    DKV_EACH_ACTIVE(i, peers) {
        const peer *p = &peers->all[i];
        if (p->reach == DKV_REACH_DOWN || !(p->suspicion.is_silent || p->suspicion.is_slow))
            continue;
        if (is_due) peers->options.avoided(peers->options.user, at, (uint16_t)i);
        goes_on = true;
    }
    return goes_on;
}

/* ---- silent peers ---- */

int64_t dkv_peers_allowed_silence_ns(const dkv_peers *peers, const peer *p) {
    bool owes = p->reach == DKV_REACH_UP
                    ? p->outstanding && p->pinged
                    : p->reach == DKV_REACH_CONNECTING && p->link && !p->handshake_done;
    if (!owes || p->suspicion.is_silent || !dkv_peers_suspects_early(peers)) return 0;
    if (DKV_PLANTED(SUSPECT_LATE)) return 0;
    int64_t own_ns = p->suspicion.round_trip_ns;
    return least_ns(peers) + ROUND_TRIPS * (own_ns ? own_ns : peers->round_trip_ns) +
           margin_for(peers, &p->suspicion);
}

void dkv_peers_note_silent(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peers->all[index].suspicion.is_silent = true;
    report(peers, at, index);
}

bool dkv_peers_is_suspected(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    const peer *p = &peers->all[index];
    return p->suspicion.is_silent || at->now_ns < p->suspected_until_ns;
}

bool dkv_peers_are_all_silent(const dkv_peers *peers, const dkv_moment *at) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, peers->options.map) {
        const peer *p = &peers->all[m];
        if (m == peers->options.self || dkv_peers_is_gone(peers, m)) continue;
        if (p->suspicion.is_silent || p->reach == DKV_REACH_DOWN) {
            n++;
        } else if (p->heard_ns && at->now_ns - p->heard_ns < least_ns(peers)) {
            return false;
        }
    }
    return n >= WITNESSES;
}

/* ---- slow peers ---- */

static int64_t longest_ns(const dkv_peers *peers, const dkv_moment *at, const suspicion *s) {
    int64_t left_ns = left_of(peers, s->longest, at->now_ns);
    return left_ns > s->round_trip_ns ? left_ns : s->round_trip_ns;
}

/* Rule 3. */
static bool is_late(const dkv_peers *peers, const dkv_moment *at, uint16_t index, int64_t took_ns) {
    bool is_new = !peers->all[index].suspicion.is_slow;
    unsigned others = 0, quicker = 0;
    if (is_new) took_ns -= DKV_BUSY_TURNS * dkv_peers_busy_ns(peers, index);
    if (took_ns <= dkv_ns_of_ms(peers->options.timing.attempt_ms)) return false;
    DKV_EACH_ACTIVE(i, peers) {
        const suspicion *other = &peers->all[i].suspicion;
        int64_t usual_ns = is_new ? longest_ns(peers, at, other) : other->round_trip_ns;
        if (i == index || !usual_ns) continue;
        others++;
        quicker += DKV_PACE_FACTOR * usual_ns < took_ns || DKV_PLANTED(AVOID_DISTANT);
    }
    return quicker && 4 * quicker >= 3 * others && !DKV_PLANTED(KEEP_SLOW_HOME);
}

static void note_round_trip(dkv_peers *peers, const dkv_moment *at, suspicion *s, int64_t took_ns) {
    s->round_trip_ns = s->latest_ns && s->latest_ns < took_ns ? s->latest_ns : took_ns;
    s->latest_ns = took_ns;
    peers->round_trip_ns = s->round_trip_ns;
    int64_t calmest_ns = longest_ns(peers, at, s);
    DKV_EACH_ACTIVE(i, peers) {
        const suspicion *other = &peers->all[i].suspicion;
        if (!other->round_trip_ns) continue;
        if (other->round_trip_ns < peers->round_trip_ns)
            peers->round_trip_ns = other->round_trip_ns;
        if (longest_ns(peers, at, other) < calmest_ns) calmest_ns = longest_ns(peers, at, other);
    }
    peers->jitter = (fading){calmest_ns - peers->round_trip_ns, at->now_ns};
}

bool dkv_peers_judge_pong(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    suspicion *s = &peers->all[index].suspicion;
    int64_t took_ns = dkv_peers_listened(peers, at) - s->pinged_listened_ns;
    bool was_slow = s->is_slow, was_silent = s->is_silent;
    bool was_cut_off = s->is_silent && dkv_peers_are_all_silent(peers, at);
    s->is_silent = false;
    if (!dkv_peers_suspects_early(peers)) { /* the level of a new cluster can fall */
        *s = (suspicion){0};
        return false;
    }
    s->owes_since_ns = dkv_peers_listened(peers, at);
    if (took_ns < 0) return false; /* this node has stalled */
    if (!was_cut_off && took_ns >= longest_ns(peers, at, s))
        s->longest = (fading){took_ns, at->now_ns};
    note_round_trip(peers, at, s, took_ns + 1);
    s->late_ns =
        is_late(peers, at, index, was_slow ? 2 * took_ns : took_ns) ? s->late_ns + took_ns : 0;
    s->is_slow = s->late_ns >= least_ns(peers);
    if (s->is_slow && !was_slow) report(peers, at, index);
    /* Two outages in a row look like a long round trip, which would delay the next suspicion. */
    if (was_silent && !s->is_slow && s->round_trip_ns >= least_ns(peers) / 2) return true;
    return s->is_slow != s->is_told || (s->late_ns && !s->is_slow);
}

bool dkv_peers_note_rumour(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peer *p = &peers->all[index];
    suspicion *s = &p->suspicion;
    int64_t waited_ns = p->pinged ? dkv_peers_listened(peers, at) - s->pinged_listened_ns : 0;
    if (p->reach == DKV_REACH_UP && !s->is_slow &&
        (s->late_ns || is_late(peers, at, index, waited_ns))) {
        s->is_slow = true;
        s->late_ns = least_ns(peers);
        report(peers, at, index);
    }
    int64_t allowed_ns = dkv_peers_suspects_early(peers) ? least_ns(peers) : silence_ns(peers);
    if (p->heard_ns && at->now_ns - p->heard_ns < allowed_ns / 3 * 2) return false;
    p->suspected_until_ns = at->now_ns + 2 * silence_ns(peers);
    return true;
}

bool dkv_peers_is_avoided(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    if (index == peers->options.self) return at->now_ns < peers->slow_until_ns;
    return peers->all[index].suspicion.is_slow || dkv_peers_is_suspected(peers, at, index);
}

void dkv_peers_note_verdict(dkv_peers *peers, const dkv_moment *at, uint16_t index, bool is_slow) {
    peer *p = &peers->all[index];
    bool was_slow = at->now_ns < p->blames_until_ns;
    if (!is_slow && !was_slow) return;
    if (!was_slow) dkv_peers_note_trouble(peers, at);
    p->blames_until_ns = is_slow ? at->now_ns + silence_ns(peers) : 0;
    unsigned n = 0;
    DKV_EACH_MEMBER(m, peers->options.map) n += at->now_ns < peers->all[m].blames_until_ns;
    peers->slow_until_ns = n >= WITNESSES ? at->now_ns + silence_ns(peers) : 0;
}
