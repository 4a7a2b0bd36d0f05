/* The last phase of a get at QUORUM or ALL. Enough replicas have its record on disk. Before the
 * read returns the record, it *settles* it: no holder of leases may answer a later query with an
 * older one (leases.h, rules 17 and 19).
 *
 * 1. The record is fixed from now on. A holder needs only to report that version or a later one.
 *    Its memory is enough, because it loses its leases if it restarts.
 * 2. A holder that lacks the record gets it, followed by another question. So the read need not
 *    wait for that holder's disk.
 * 3. A grantor revokes the lease of a holder that stays behind, and waits for its end.
 * 4. Any other node takes all replicas for holders. If one is late, it *hands over*: it sends a
 *    query without commands to a grantor that has the record. That query finds this record or a
 *    newer one, and settles it. So its success is all that the read needs, and no value travels.
 * 5. It asks the next grantor as well after `attempt_ms`. If all have failed, a round decides.
 * 6. A read for a peer's query fails instead of handing over. Nodes with different maps could
 *    otherwise pass it back and forth. */
#include "base/err.h"
#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "coordinator/lease/settled.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/forward.h"

/* Whether a replica that has answered runs an earlier release. Then no node follows rule 18. */
static bool has_met_earlier_release(const dkv_replica *replica, const read_request *q) {
    const dkv_peers *peers = replica->options.peers;
    for (unsigned i = 0; i < q->r.n; i++) {
        if (dkv_replica_is_own(&q->r, i) || !(q->settling.having >> i & 1)) continue;
        if (dkv_peers_reach(peers, q->r.list[i]) == DKV_REACH_UP &&
            !dkv_has(dkv_peers_highest_level(peers, q->r.list[i]), DKV_FEATURE_SETTLED_READS))
            return true;
    }
    return false;
}

/* The places of the replicas that lack the record, and may hold leases. */
static unsigned find_awaited(const dkv_replica *replica, const dkv_moment *at,
                             const read_request *q) {
    unsigned places =
        dkv_grants_holders(replica, at, &q->r, q->version) & ~(unsigned)q->settling.having;
    if (!places || dkv_grants_are_known(replica, &q->r)) return places;
    return has_met_earlier_release(replica, q) || DKV_PLANTED(SHOW_AT_OUTSIDER) ? 0 : places;
}

/* Rule 2. */
static void ask_holders(dkv_replica *replica, const dkv_moment *at, read_request *q,
                        unsigned places) {
    unsigned lacking = DKV_SET(HAS_OLDER) | DKV_SET(HAS_NONE) | DKV_SET(NOT_IN_SYNC);
    for (unsigned i = 0; i < q->r.n; i++) {
        if (!(places >> i & 1) || q->settling.served >> i & 1) continue;
        if (DKV_SET(q->r.progress[i]) & lacking) dkv_read_repair(replica, at, q, i);
        if (q->r.progress[i] == REPAIRING) q->settling.served |= (uint16_t)(1u << i);
        if (q->r.progress[i] == REPAIRING || q->r.progress[i] == NOT_ASKED)
            dkv_read_ask(replica, at, q, i, false);
    }
}

/* ---- handing over ---- */

/* When the read stops waiting for the replicas at these places. */
static int64_t patient_until(const dkv_replica *replica, const dkv_moment *at,
                             const read_request *q, unsigned places) {
    for (unsigned i = 0; i < q->r.n; i++) {
        if (!(places >> i & 1)) continue;
        if (q->r.progress[i] == FAILED || dkv_reader_is_avoided(replica, at, q->r.list[i]))
            return at->now_ns;
    }
    return q->settling.in_time_ns;
}

/* The place of the next grantor to ask, or −1. */
static int choose_grantor(const dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    unsigned places = q->settling.having & q->r.quotas[0].places & ~q->settling.tried;
    int best = -1;
    for (int i = 0; i < q->r.n; i++) {
        if (!(places >> i & 1) || i == q->r.own_place) continue;
        if (dkv_peers_reach(replica->options.peers, q->r.list[i]) != DKV_REACH_UP) continue;
        if (!dkv_reader_is_avoided(replica, at, q->r.list[i])) return i;
        best = i;
    }
    return best;
}

/* The query is light, so that the lock of a heavy request does not keep it at the grantor. */
static void send_query(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i) {
    dkv_request query = {.op = DKV_OP_QUERY,
                         .level = DKV_LEVEL_QUORUM,
                         .database = q->r.database,
                         .key = q->r.key,
                         .peer = {.weight = DKV_WEIGHT_LIGHT, .no_touch = true}};
    dkv_kept_request kept = dkv_request_kept(&q->r, &query);
    dkv_way way = {.kind = DKV_WAY_THERE, .place = (uint8_t)i, .member = q->r.list[i]};
    dkv_forward_kept(replica, at, &kept, q->r.task.id, &way);
    q->settling.tried |= (uint16_t)(1u << i);
    q->settling.asked |= (uint16_t)(1u << i);
    q->hedges_ns = at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms);
}

/* Rules 4 to 6. May end the read. */
static void hand_over(dkv_replica *replica, const dkv_moment *at, read_request *q,
                      unsigned places) {
    int64_t due_ns = q->settling.asked ? q->hedges_ns : patient_until(replica, at, q, places);
    if (at->now_ns < due_ns) {
        dkv_replica_set_timer(replica, &q->r, due_ns);
        return;
    }
    if (q->r.to.link) {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE,
                      "a replica that may hold a lease lacks the newest value");
        return;
    }
    int i = choose_grantor(replica, at, q);
    if (i >= 0) send_query(replica, at, q, (unsigned)i);
    if (q->settling.asked) {
        dkv_replica_set_timer(replica, &q->r, i >= 0 ? q->hedges_ns : q->r.deadline_ns);
    } else {
        dkv_read_let_decide(replica, at, q);
    }
}

/* ---- events ---- */

void dkv_read_settle(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    bool is_lock = dkv_read_has_found_lock(q); /* a round follows */
    unsigned places = is_lock ? 0 : find_awaited(replica, at, q);
    q->r.awaits_holders = places != 0;
    if (!places) {
        if (!is_lock) dkv_grants_pass_over(replica, &q->r, q->version, q->settling.having);
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
        return;
    }
    if (q->r.phase != READ_SETTLING) {
        q->r.phase = READ_SETTLING;
        q->settling.in_time_ns = dkv_grants_in_time_until(at, q->begun_ns);
        q->settling.since_ns = at->now_ns;
    }
    ask_holders(replica, at, q, places);
    if (dkv_grants_are_known(replica, &q->r)) {
        int64_t look_ns = dkv_grants_urge(replica, at, &q->r, places, q->settling.since_ns);
        dkv_replica_set_timer(replica, &q->r, look_ns);
    } else {
        hand_over(replica, at, q, places);
    }
}

/* Rule 1. A replica may have forgotten a deletion that its horizon has passed. */
static void note_fetched(read_request *q, unsigned i, const dkv_fetched *answer) {
    int newer = answer->err ? -1 : dkv_version_cmp(answer->record.version, q->version);
    if (newer >= 0 || (answer->in_sync && q->version.hlc <= answer->horizon))
        q->settling.having |= (uint16_t)(1u << i);
    if (answer->err && answer->err != DKV_ERR_NOT_FOUND) {
        q->r.progress[i] = FAILED;
    } else {
        q->r.progress[i] = !newer && answer->in_sync ? HAS : HAS_OLDER;
    }
}

void dkv_read_settle_answered(dkv_replica *replica, const dkv_moment *at, read_request *q,
                              unsigned i, const dkv_message *message) {
    if (message->kind == DKV_MSG_FETCH_REPLY) {
        note_fetched(q, i, &message->fetch_reply);
    } else if (message->kind == DKV_MSG_APPLY_REPLY) { /* the record may have waited for pages */
        if (q->settling.served >> i & 1 && !(q->settling.having >> i & 1))
            dkv_read_ask(replica, at, q, i, false);
    } else if (message->kind == DKV_MSG_FORWARD_REPLY && q->settling.asked >> i & 1) {
        q->settling.asked &= (uint16_t) ~(1u << i);
        if (!message->forward_reply.err) q->settling.having = UINT16_MAX;
    }
    dkv_read_settle(replica, at, q);
}

void dkv_read_settle_peer_changed(dkv_replica *replica, const dkv_moment *at, read_request *q,
                                  unsigned i) {
    if (dkv_peers_reach(replica->options.peers, q->r.list[i]) != DKV_REACH_UP) {
        q->settling.asked &= (uint16_t) ~(1u << i);
        if (!(q->settling.having >> i & 1)) q->r.progress[i] = FAILED;
    } else if (q->r.progress[i] == CONNECTING) {
        q->r.progress[i] = NOT_ASKED;
    }
    dkv_read_settle(replica, at, q);
}
