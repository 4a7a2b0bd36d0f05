/* A *fresh* get (dkv_request.is_fresh): it has level ONE, but sees every write that was confirmed
 * at QUORUM or ALL before it began. Unlike a get at QUORUM it writes nothing back, so it waits for
 * no sync, and is not linearizable.
 *
 * 1. It first asks one replica (near.h). If that one holds leases (leases.h), its answer is enough.
 * 2. Otherwise it asks the others for their versions, until the answers of replicas in sync overlap
 *    with every majority. The newest record wins.
 * 3. A miss also waits `attempt_ms` for the remaining replicas, which may have a write at ONE,
 *    unless they are known to be slow.
 * 4. It fetches the value last, from the own store if possible, so it need not keep a copy. If that
 *    record is out of reach, it asks for the versions again.
 * 5. Neither a timer nor a suspicion makes it settle for fewer answers. If the other replicas are
 *    DOWN or have lost data, a get with `trusts_one` returns what it has. Any other one fails,
 *    because its client can ask another node.
 *
 *   SEARCHING -> MISSED    a replica has answered
 *   MISSED -> FETCHING     dkv_read_proceed_fresh: the version is settled, but its value is unknown
 *   FETCHING -> MISSED     begin_again
 *   any -> end             dkv_read_note_record, or dkv_read_proceed_fresh */
#include "base/err.h"
#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/near.h"

static void ask(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                bool with_value) {
    q->hedges_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
    dkv_read_ask(replica, at, q, i, with_value);
}

static void await_answers(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    int64_t later_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
    dkv_replica_set_timer(replica, &q->r, at->now_ns < q->hedges_ns ? q->hedges_ns : later_ns);
}

static bool is_slow(const dkv_replica *replica, const dkv_moment *at, const read_request *q,
                    unsigned i) {
    return !dkv_replica_is_own(&q->r, i) && dkv_grants_is_slow(replica, at, q->r.list[i]);
}

/* Whether a replica that is not known to be slow has yet to answer. */
static bool expects_answer(const dkv_replica *replica, const dkv_moment *at,
                           const read_request *q) {
    for (unsigned i = 0; i < q->r.n; i++) {
        if (DKV_SET(q->r.progress[i]) & PENDING && !is_slow(replica, at, q, i)) return true;
    }
    return false;
}

/* The best replica with this progress that is not in the mask `but`, or −1. */
static int choose(const dkv_replica *replica, const dkv_moment *at, const read_request *q,
                  progress state, unsigned but) {
    int best = -1;
    for (int i = q->r.n - 1; i >= 0; i--) {
        if (q->r.progress[i] != state || but >> i & 1) continue;
        if (i == q->r.own_place) return i;
        bool lags = dkv_peers_lags(replica->options.peers, at, q->r.list[i]);
        if (best < 0 || (!lags && !is_slow(replica, at, q, (unsigned)i))) best = i;
    }
    return best;
}

/* The nearest replica that has not been asked, or else `fallback`. */
static int prefer_near(dkv_replica *replica, const dkv_moment *at, const read_request *q,
                       int fallback) {
    unsigned places = 0;
    for (unsigned i = 0; i < q->r.n; i++) {
        if (q->r.progress[i] == NOT_ASKED && !is_slow(replica, at, q, i)) places |= 1u << i;
    }
    int near = dkv_near_place(replica, at, q->r.list, places);
    return near < 0 ? fallback : near;
}

/* Rules 1 and 2. */
static void ask_for_versions(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    int i;
    while (!q->is_final && (i = choose(replica, at, q, NOT_ASKED, 0)) >= 0) {
        bool is_first = q->r.phase == READ_SEARCHING;
        if (is_first && dkv_replica_count(&q->r, PENDING) && at->now_ns < q->hedges_ns) return;
        if (is_first && q->r.own_place < 0) i = prefer_near(replica, at, q, i);
        ask(replica, at, q, (unsigned)i, is_first && i != q->r.own_place);
    }
}

static void begin_again(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    q->r.phase = READ_MISSED;
    q->version = (dkv_version){0};
    q->is_final = q->is_proved = q->is_doubtful = q->in_sync_answered = false;
    q->fetched = 0;
    for (unsigned i = 0; i < q->r.n; i++) {
        if (DKV_SET(q->r.progress[i]) & (ANSWERED | DKV_SET(NOT_IN_SYNC)))
            q->r.progress[i] = NOT_ASKED;
    }
    dkv_read_proceed_fresh(replica, at, q);
}

static bool expects_value(const dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    for (unsigned i = 0; i < q->r.n; i++) {
        if (!(q->fetched >> i & 1) || q->r.progress[i] != ASKED) continue;
        if (!dkv_peers_is_suspected(replica->options.peers, at, q->r.list[i])) return true;
    }
    return false;
}

/* Rule 4. If a disk is slow, another replica is asked as well. */
static void fetch_value(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    q->r.phase = READ_FETCHING;
    while (!expects_value(replica, at, q) || at->now_ns >= q->hedges_ns) {
        int i = choose(replica, at, q, HAS, q->fetched);
        if (i < 0) i = choose(replica, at, q, NOT_IN_SYNC, q->fetched | ~(1u << q->source));
        if (i < 0) i = choose(replica, at, q, NOT_ASKED, 0);
        if (i < 0) break;
        q->fetched |= (uint16_t)(1u << i);
        ask(replica, at, q, (unsigned)i, true);
    }
    if (!dkv_read_has_found_value(q)) { /* the own store has a tombstone by now */
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
    } else if (expects_value(replica, at, q)) {
        await_answers(replica, at, q);
    } else {
        begin_again(replica, at, q);
    }
}

static bool needs_more_answers(const dkv_replica *replica, const dkv_moment *at,
                               const read_request *q) {
    if (q->is_final) return false;
    if (q->is_proved) {
        return !dkv_read_has_found_value(q) && at->now_ns < q->hedges_ns &&
               expects_answer(replica, at, q);
    }
    if (DKV_PLANTED(ALONE_BY_SUSPICION)) return expects_answer(replica, at, q);
    return dkv_replica_count(&q->r, PENDING);
}

void dkv_read_proceed_fresh(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (q->r.phase != READ_FETCHING) {
        ask_for_versions(replica, at, q);
        unsigned answers = dkv_replica_count(&q->r, ANSWERED);
        q->is_proved = q->is_final || answers + dkv_quota_majority(q->r.quotas) > q->r.n;
    }
    bool is_certain = dkv_read_has_found_value(q) || q->in_sync_answered || q->damaged;
    bool lacks_value = dkv_read_has_found_value(q) && !q->has_value;
    if (!(q->r.phase == READ_FETCHING && lacks_value) && needs_more_answers(replica, at, q)) {
        await_answers(replica, at, q);
    } else if (!q->is_proved && (!q->asked.local.trusts_one || q->met_shortage)) {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE,
                      "too few replicas have answered to rule out a stale value");
    } else if (lacks_value) {
        fetch_value(replica, at, q);
    } else if (is_certain || !dkv_read_ask_again(replica, at, q)) {
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
    }
}
