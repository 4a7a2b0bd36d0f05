/* A get at the levels QUORUM and ALL.
 *
 * 1. The coordinator asks all replicas: one for its record with the value, the others for their
 *    versions only. At QUORUM, one of three replicas first asks itself and one other, and the third
 *    only after `attempt_ms` or a failure, or if step 6 is likely to need it.
 * 2. When as many replicas as the level asks for have answered, the newest record among the answers
 *    is the result.
 * 3. If the replica that sent a value has an older record, the coordinator fetches the newest
 *    value.
 * 4. Before it answers the client, as many replicas as the level asks for must have this record on
 *    disk. The coordinator sends the record to those that lack it, and to those that have it but
 *    not on disk yet. If one of them has got a newer record meanwhile, the coordinator asks for
 *    that one and goes on with it.
 * 5. Steps 3 and 4 can depend on a single replica. If they take long while a replica is suspected
 *    or slow, a Redis client's read lets a round decide instead. So it does if the value takes
 *    too long without a suspect: nobody suspects a disk that only holds up reads.
 * 6. The holders of leases must have the record too (read_settle.c).
 *
 * So when a read has returned a value, no later read at these levels returns an older one, even if
 * the outcome of the write was "unknown". (This is the write-back of Attiya, Bar-Noy, Dolev,
 * "Sharing memory robustly in message-passing systems", JACM 1995, section 3.) */
#include <stdio.h>

#include "base/err.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "heal/horizon.h"
#include "store/pages.h"

#define SMALL_BYTES (64u << 10) /* the size of such a record does not explain a long wait */
#define LARGE_PATIENCE 4        /* a larger one gets so many times as long */

/* The newest record that was reported is out of reach, for example because it had expired, or its
 * only replica has stopped: forgets it, and asks the replicas for theirs again. */
static void begin_again(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    q->begins_again = true;
    q->has_dropped = false;
    q->version = (dkv_version){0};
    q->value_asked = q->is_doubtful = false;
    q->r.phase = READ_COLLECTING;
    for (unsigned i = 0; i < q->r.n; i++) {
        bool has_answered = DKV_SET(q->r.progress[i]) & (ANSWERED | DKV_SET(NOT_IN_SYNC));
        if (has_answered) dkv_read_ask(replica, at, q, i, !q->value_asked);
    }
    dkv_read_proceed_many(replica, at, q);
}

/* Asks for the newest value: the replica that has reported it, or another one that has it. */
static void fetch_value(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    unsigned answered = ANSWERED | DKV_SET(NOT_IN_SYNC), i = q->source;
    if (q->has_dropped || !(DKV_SET(q->r.progress[i]) & answered)) {
        for (i = 0; i < q->r.n && q->r.progress[i] != HAS; i++) continue;
    }
    q->has_dropped = false;
    if (i < q->r.n) {
        q->source = (uint8_t)i;
        dkv_read_ask(replica, at, q, i, true);
    }
    if (i < q->r.n && q->r.progress[i] == ASKED) return;
    if (!q->begins_again) {
        begin_again(replica, at, q);
    } else {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE,
                      "the replica with the newest value is no longer reachable");
    }
}

/* Sends the newest record to all replicas that have answered without it. */
static void repair_replicas(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    unsigned lacking = DKV_SET(HAS_OLDER) | DKV_SET(HAS_NONE) | DKV_SET(NOT_IN_SYNC);
    for (unsigned i = 0; i < q->r.n; i++) {
        if (DKV_SET(q->r.progress[i]) & lacking) dkv_read_repair(replica, at, q, i);
    }
    /* A full own store refuses at once. Then a replica that was spared must make up the level. */
    for (unsigned i = 0; dkv_replica_count(&q->r, DKV_SET(FAILED)) && i < q->r.n; i++) {
        if (q->r.progress[i] == NOT_ASKED) dkv_read_ask(replica, at, q, i, false);
    }
}

/* A replica cannot take a root if a later one has replaced it meanwhile, and its pages are gone. So
 * the read looks for that one, once. */
static void end_unrepaired(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    dkv_record record = {.kind = q->kind, .type = q->type, .value = dkv_buf_slice(&q->value)};
    if (q->begins_again || !dkv_record_names_pages(&record)) {
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE,
                      "some replicas lack the newest value, and too few of them could be updated");
        return;
    }
    for (unsigned i = 0; i < q->r.n; i++) {
        if (q->repaired >> i & 1 && q->r.progress[i] == FAILED) q->r.progress[i] = HAS_OLDER;
    }
    begin_again(replica, at, q);
}

/* Enough replicas have answered, and the newest value is known: ends the read when enough replicas
 * have it on disk. */
static void bring_up_to_date(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (dkv_horizon_has_ended(replica, q->r.hash.token, q->version, q->expires_ms)) {
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE); /* others may have forgotten it */
        return;
    }
    if (!dkv_replica_reaches(&q->r, DKV_SET(HAS))) repair_replicas(replica, at, q);
    if (dkv_replica_reaches(&q->r, DKV_SET(HAS))) {
        dkv_read_settle(replica, at, q);
    } else if (!dkv_replica_reaches(&q->r, DKV_SET(HAS) | DKV_SET(REPAIRING) | PENDING)) {
        end_unrepaired(replica, at, q);
    }
}

/* Rule 5. Returns true if the read has ended. */
static bool turns_to_round(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    const dkv_peers *peers = replica->options.peers;
    if (!q->asked.local.waits_long || q->r.level != DKV_LEVEL_QUORUM || !dkv_has_suspicion(replica))
        return false;
    int64_t patience_ns = dkv_peers_patience_ns(peers), look_ns = at->now_ns + patience_ns / 4;
    if (look_ns < q->r.task.timer.at_ns) dkv_replica_set_timer(replica, &q->r, look_ns);
    if (q->r.phase == READ_COLLECTING || at->now_ns < q->begun_ns + patience_ns) return false;
    bool is_late =
        q->len_bytes <= SMALL_BYTES || at->now_ns >= q->begun_ns + LARGE_PATIENCE * patience_ns;
    bool is_stuck = q->r.phase == READ_FETCHING && !q->has_value && is_late;
    for (unsigned i = 0; i < q->r.n; i++) is_stuck |= dkv_peers_is_avoided(peers, at, q->r.list[i]);
    if (!is_stuck || !dkv_request_can_avoid(replica, at, &q->r)) return false;
    dkv_read_let_decide(replica, at, q);
    return true;
}

void dkv_read_proceed_many(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    const quota *asked = q->r.quotas;
    unsigned answers = dkv_replica_count_in(&q->r, asked, ANSWERED);
    unsigned pending = dkv_replica_count_in(&q->r, asked, PENDING);
    if (q->r.phase == READ_COLLECTING && answers < asked->needs) {
        char why[96];
        if (answers + pending >= asked->needs || dkv_read_ask_again(replica, at, q)) return;
        snprintf(why, sizeof why,
                 "the read needs answers from %u of %u replicas, only %u can answer", asked->needs,
                 asked->n, answers + pending);
        bool is_lost = q->r.n == 1 && q->is_final && q->r.progress[0] == NOT_IN_SYNC;
        dkv_read_fail(replica, at, q, DKV_ERR_UNAVAILABLE, is_lost ? ONLY_REPLICA_LACKS : why);
    } else if (!dkv_read_has_found(q)) {
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
    } else if (!(q->has_value && dkv_replica_reaches(&q->r, DKV_SET(HAS))) &&
               turns_to_round(replica, at, q)) {
        return;
    } else if (q->has_value) {
        q->r.phase = READ_REPAIRING;
        bring_up_to_date(replica, at, q);
    } else {
        q->r.phase = READ_FETCHING;
        if (q->r.progress[q->source] != ASKED) fetch_value(replica, at, q);
    }
}
