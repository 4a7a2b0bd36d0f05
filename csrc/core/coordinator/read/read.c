/* One client's get. coordinator.h has the rules. This file contains level ONE and the events of all
 * levels, read_many.c and read_settle.c contain QUORUM and ALL, read_fresh.c fresh gets, and
 * read_steps.c what they share.
 *
 * Each answer changes the `progress` of its replica. Then `proceed` asks more replicas, waits, or
 * ends the read. The phases, and the functions that change them:
 *
 *   SEARCHING -> end          dkv_read_note_record: a replica has answered with the value
 *   SEARCHING -> MISSED       note_miss: a replica has answered without it, or is behind
 *   MISSED -> end             dkv_read_note_record, or proceed_one: all have answered or failed,
 *                             or one that holds leases has answered (leases.h)
 *   COLLECTING -> FETCHING    dkv_read_proceed_many: enough answers, but not the newest value
 *   COLLECTING -> REPAIRING   dkv_read_proceed_many: enough answers, and the newest value
 *   FETCHING <-> REPAIRING    dkv_read_proceed_many: the value came, or a newer record was found
 *   FETCHING -> COLLECTING    begin_again: the record is out of reach, once at most
 *   REPAIRING -> end          bring_up_to_date: enough replicas have the record on disk
 *   REPAIRING -> SETTLING     dkv_read_settle: they have, but a holder of leases may lack it
 *   SETTLING -> end           dkv_read_settle: no holder lacks it
 *
 * From each phase a read also ends at its deadline (read_due), and when too few replicas can
 * still answer.
 *
 * A value that has expired (replica/expiry.h) counts as a deletion: at level ONE, another replica
 * may have a newer record. But QUORUM and ALL write the record back as it is.
 *
 * The value of a replica that is behind (heal/catch_up.c) ends a read at level ONE only if the
 * other replicas have failed, or stay silent for half of the read's time, and at least
 * `connect_ms`. A replica may not know that it is behind. So it also counts as behind if a reply
 * with `awaits_all` has named it as missing (dkv_peers_lags): the client of that write must see it,
 * also through a node that has just come back. A reply with such a value names the replicas that
 * have not answered, because the client may reach them (model/tries.h).
 *
 * A node that was stopped for a while may have been declared lost meanwhile. Its reads wait until a
 * peer has answered (dkv_peers_is_resuming), and fail if it was.
 *
 * A replica that is not in sync may supply a record. But its answer neither counts towards QUORUM
 * or ALL nor proves absence, because the replica may have lost a newer record. But if a key's
 * only replica has lost data, its value counts at every level, as in a round: no comparison could
 * ever find a newer one. */
#include "base/err.h"
#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "coordinator/read/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/meeting.h"
#include "coordinator/request/restart.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "store/cache.h"

/* Asks replica `i`. At QUORUM and ALL, only one replica needs to send the value. */
static void ask(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i) {
    dkv_read_ask(replica, at, q, i, !dkv_read_asks_many(q) || !q->value_asked);
}

static void ask_all(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    for (unsigned i = 0; i < q->r.n; i++) {
        if (q->r.progress[i] == NOT_ASKED) ask(replica, at, q, i);
    }
}

/* The next replica to ask, in ring order, but with `failover` this node itself comes first. −1 if
 * all were asked. */
static int next_to_ask(const read_request *q) {
    if (q->asked.failover && q->r.own_place >= 0 && q->r.progress[q->r.own_place] == NOT_ASKED) {
        return q->r.own_place;
    }
    for (int i = 0; i < q->r.n; i++) {
        if (q->r.progress[i] == NOT_ASKED) return i;
    }
    return -1;
}

/* Level ONE: waits for one replica at a time; if it is slow, read_due asks the next one as
 * well. As soon as one has answered without a value, asks all the others, unless its answer is
 * final. */
static void proceed_one(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    int i;
    while (q->r.phase == READ_SEARCHING && !dkv_replica_count(&q->r, PENDING) &&
           (i = next_to_ask(q)) >= 0) {
        ask(replica, at, q, (unsigned)i);
    }
    bool is_final = q->is_final && !dkv_read_has_found_value(q);
    if (q->r.phase == READ_MISSED && !is_final) ask_all(replica, at, q);
    if (is_final || !dkv_replica_count(&q->r, PENDING)) {
        bool is_certain = dkv_read_has_found_value(q) || q->in_sync_answered || q->damaged;
        if (!is_certain && dkv_read_ask_again(replica, at, q)) return;
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
        return;
    }
    dkv_replica_set_timer(replica, &q->r,
                          at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms));
}

/* Asks more replicas, waits for answers, or ends the read. */
static void proceed(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    if (q->r.phase == READ_SETTLING) {
        dkv_read_settle(replica, at, q);
    } else if (dkv_read_asks_many(q)) {
        unsigned useless = DKV_SET(FAILED) | DKV_SET(NOT_IN_SYNC);
        if (dkv_replica_count(&q->r, useless)) ask_all(replica, at, q);
        dkv_read_proceed_many(replica, at, q);
    } else if (q->asked.is_fresh) {
        dkv_read_proceed_fresh(replica, at, q);
    } else {
        proceed_one(replica, at, q);
    }
}

/* Whether level ONE asks this node first, as next_to_ask decides. */
static bool comes_first(const dkv_placement *placement, uint64_t token, bool failover) {
    unsigned n = failover ? dkv_ring_replication(placement->ring) : 1;
    return dkv_placement_own_place(placement, token) < n;
}

/* Whether this is the get of a query that leases can cover (leases.h, rule 18). */
static bool is_for_query(reply_to to, const dkv_request *asked) {
    return asked->op == DKV_OP_GET && !asked->condition && asked->level == DKV_LEVEL_QUORUM &&
           to.callee && to.callee->stands_for_client && asked->any_type &&
           (!asked->peer.wants_end || DKV_PLANTED(TRACK_AT_HOLDER));
}

static bool may_answer_alone(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked,
                             dkv_key_hash hash) {
    if (asked->level == DKV_LEVEL_QUORUM) return dkv_leases_cover_query(replica, at, hash);
    if (asked->is_fresh) return dkv_leases_cover(replica, at, hash.token);
    return comes_first(replica->options.placement, hash.token, asked->failover) &&
           !dkv_heal_is_behind(replica->heal, at, hash.token);
}

/* The own store has no living value, but a record with this version, or none. A fresh get and a
 * query have checked the leases already. */
static bool miss_at_once(dkv_replica *replica, const dkv_moment *at, reply_to to, uint64_t token,
                         dkv_version version, const dkv_request *asked) {
    bool is_covered = asked->is_fresh || asked->level == DKV_LEVEL_QUORUM;
    if (!is_covered && !dkv_leases_cover(replica, at, token)) return false;
    dkv_clock_observe(&replica->clock, at->wall_ms, version.hlc);
    dkv_reply reply = {.err = DKV_ERR_NOT_FOUND,
                       .detail = dkv_slice_of(dkv_err_sentence(DKV_ERR_NOT_FOUND)),
                       .is_fresh = asked->is_fresh,
                       .watch.version = version};
    replica->counts.misses_alone++;
    dkv_replica_reply(replica, at, to, DKV_OP_GET, &reply);
    return true;
}

/* The callee may run commands, whose pages overwrite the store's cache. So it gets a copy of a root
 * that can be in there. */
static void reply_with_root(dkv_replica *replica, const dkv_moment *at, reply_to to, bool any_type,
                            dkv_reply reply) {
    uint8_t root[DKV_CACHE_RECORD_MAX];
    if (reply.value.len <= sizeof root)
        reply.value.data = memcpy(root, reply.value.data, reply.value.len);
    dkv_read_reply(replica, at, to, any_type, &reply);
}

/* At level ONE, the answer of the first replica is enough if it has the value, or holds leases.
 * A query always needs leases. While keys move, another node may be the one to ask. */
bool dkv_read_at_once(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked, dkv_key_hash hash) {
    const dkv_placement *placement = replica->options.placement;
    const dkv_trust *trust = replica->options.trust;
    uint16_t self = placement->self;
    dkv_record record;
    bool asks_one = asked->op == DKV_OP_GET && !asked->condition && asked->level <= DKV_LEVEL_ONE;
    if (asks_one && !asked->is_fresh && (!to.callee || to.id)) /* a client waits for it */
        dkv_heal_note_get(replica->heal, at, hash.token);
    if (!asks_one && !is_for_query(to, asked)) return false;
    if (placement->former || dkv_replica_may_be_lost(replica)) return false;
    if (!may_answer_alone(replica, at, asked, hash)) return false;
    /* A query that has to read the disk asks a majority, so it tries the kernel's cache first. */
    bool is_found = asks_one ? dkv_store_find(replica->options.store, asked->key, hash, &record)
                             : dkv_store_fetch(replica->options.store, asked->key, hash, &record);
    if (!is_found || record.kind != DKV_KIND_VALUE) {
        dkv_store_entry entry = {.kind = DKV_KIND_TOMBSTONE};
        dkv_store_peek(replica->options.store, hash, &entry);
        return entry.kind == DKV_KIND_TOMBSTONE &&
               miss_at_once(replica, at, to, hash.token, entry.version, asked);
    }
    if (dkv_type_is_lock(record.type)) return false;
    dkv_replica_note_end(replica, at, &record);
    bool may_be_gone = dkv_horizon_is_old(replica, hash.token, record.version);
    if (may_be_gone && !dkv_trust_proves_absence(trust, hash.token)) return false;
    uint64_t end =
        dkv_replica_end_to_judge(record.expires_ms, dkv_has_field_ends(record.type, record.value));
    life found = dkv_replica_life(replica, at, at->now_ns, INT64_MAX, end);
    if (found == EXPIRED) return miss_at_once(replica, at, to, hash.token, record.version, asked);
    if (found != LIVES) return false;
    dkv_clock_observe(&replica->clock, at->wall_ms, record.version.hlc);
    dkv_reply reply = {
        .version = record.version,
        .value = record.value,
        .type = record.type,
        .expires_ms = record.expires_ms,
        .is_fresh = asked->is_fresh,
        .holding = {1, {dkv_slice_of(placement->map->members[self].id)}},
    };
    if (to.callee && dkv_type_is_root(record.type) && !DKV_PLANTED(BORROW_ROOT)) {
        reply_with_root(replica, at, to, asked->any_type, reply);
    } else {
        dkv_read_reply(replica, at, to, asked->any_type, &reply);
    }
    return true;
}

/* The place of the only other replica that a read at QUORUM asks at first, or −1. It is the same
 * for all keys of a set, so that their reads share messages. */
static int find_partner(dkv_replica *replica, const dkv_moment *at, const read_request *q) {
    const request *r = &q->r;
    if (r->own_place < 0 || r->n != 3 || r->quotas[0].needs != 2 || r->placement->former) return -1;
    if (!dkv_has_homes(replica)) return -1;
    dkv_homes homes = dkv_homes_of(replica, r->list, r->quotas[0].places);
    unsigned k = dkv_replica_is_own(r, homes.places[0]);
    bool is_up = dkv_restart_want(replica, at, homes.members[k]) == DKV_REACH_UP &&
                 !dkv_reader_is_avoided(replica, at, homes.members[k]);
    /* A full replica misses writes, and would refuse the read's repair. */
    bool is_full = dkv_err_is_full(dkv_peers_write_err(replica->options.peers, homes.members[k]));
    return is_up && !is_full ? homes.places[k] : -1;
}

/* Whether a holder of leases besides the partner is likely to be needed (read_settle.c). */
static bool needs_third(dkv_replica *replica, const dkv_moment *at, const read_request *q,
                        int partner) {
    dkv_store_entry own = {0};
    dkv_store_peek(replica->options.store, q->r.hash, &own);
    return dkv_grants_holders(replica, at, &q->r, own.version) & ~(1u << partner);
}

void dkv_read_begin(dkv_replica *replica, const dkv_moment *at, read_request *q) {
    q->r.phase = dkv_read_asks_many(q) ? READ_COLLECTING : READ_SEARCHING;
    q->begun_ns = at->now_ns;
    q->asks_until_ns = dkv_replica_patient_until(replica, at->now_ns);
    if (dkv_read_asks_many(q)) {
        int partner = find_partner(replica, at, q);
        if (q->r.own_place >= 0) ask(replica, at, q, (unsigned)q->r.own_place);
        if (partner < 0) {
            ask_all(replica, at, q);
        } else {
            ask(replica, at, q, (unsigned)partner);
            if (needs_third(replica, at, q, partner)) ask_all(replica, at, q);
            dkv_replica_set_timer(replica, &q->r,
                                  at->now_ns + dkv_ns_of_ms(replica->options.timing.attempt_ms));
        }
    }
    proceed(replica, at, q);
}

/* ---- events ---- */

static void note_repaired(dkv_replica *replica, const dkv_moment *at, read_request *q,
                          uint16_t peer, int err, dkv_held held) {
    int i = dkv_replica_place(&q->r, peer);
    if (i < 0 || q->repairs_in_flight[i] == 0 || --q->repairs_in_flight[i] > 0) {
        return; /* this confirms an older record */
    }
    if (q->r.progress[i] != REPAIRING) return;
    if (!err && held == DKV_PROMISED) {
        dkv_read_let_decide(replica, at, q);
        return;
    }
    q->r.progress[i] = err ? FAILED : HAS;
    if (!err) q->settling.having |= (uint16_t)(1u << i);
    /* The replica has got a newer record meanwhile: the read needs that one. */
    bool must_ask = !err && held != DKV_HELD && !DKV_PLANTED(BELIEVE_OLDER); /* it would not end */
    if (must_ask) dkv_read_ask(replica, at, q, (unsigned)i, true);
    proceed(replica, at, q);
}

static void read_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    read_request *q = (read_request *)t;
    unsigned i = (unsigned)q->r.own_place;
    if (q->r.phase == READ_SETTLING) return; /* its record is fixed */
    if (event->kind == DKV_STORE_DURABLE) {
        note_repaired(replica, at, q, q->r.list[i], event->err, q->own_held);
        return;
    }
    if (event->err == DKV_ERR_CANCELLED) {
        dkv_read_fail(replica, at, q, event->err, "the client no longer waits for the answer");
        return;
    }
    if (event->err) {
        dkv_read_note_error(q, i, event->err);
    } else {
        dkv_fetched answer = dkv_replica_fetched_record(replica, q->r.hash, &event->record);
        answer.in_sync = dkv_horizon_vouches(replica, q->r.hash, &event->record);
        answer.is_behind |= dkv_heal_is_behind(replica->heal, at, q->r.hash.token);
        dkv_read_prove(replica, at, q, &answer);
        if (dkv_read_note_record(replica, at, q, i, &answer)) return;
    }
    proceed(replica, at, q);
}

static void note_fetched(dkv_replica *replica, const dkv_moment *at, read_request *q, uint16_t peer,
                         const dkv_message *message) {
    int i = dkv_replica_place(&q->r, peer);
    if (i < 0 || q->r.progress[i] != ASKED) return;
    dkv_fetched answer = message->fetch_reply;
    answer.is_behind |= dkv_peers_lags(replica->options.peers, at, peer);
    q->is_final |= answer.is_final;
    switch (answer.err) {
    case DKV_OK:
        if (dkv_read_note_record(replica, at, q, (unsigned)i, &answer)) return;
        break;
    case DKV_ERR_NOT_FOUND: dkv_read_note_absence(q, (unsigned)i, answer.in_sync); break;
    default: dkv_read_note_error(q, (unsigned)i, answer.err); break;
    }
    proceed(replica, at, q);
}

static void read_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                          const dkv_message *message) {
    read_request *q = (read_request *)t;
    if (q->r.phase == READ_SETTLING) {
        int i = dkv_replica_place(&q->r, peer);
        if (i >= 0) dkv_read_settle_answered(replica, at, q, (unsigned)i, message);
    } else if (message->kind == DKV_MSG_FETCH_REPLY) {
        note_fetched(replica, at, q, peer, message);
    } else if (message->kind == DKV_MSG_APPLY_REPLY) {
        dkv_held held = message->apply_reply.held;
        int err = held == DKV_FORGOTTEN ? DKV_ERR_UNAVAILABLE : message->apply_reply.err;
        note_repaired(replica, at, q, peer, err, held);
    }
}

void dkv_read_peer_changed(dkv_replica *replica, const dkv_moment *at, read_request *q,
                           uint16_t peer) {
    int i = dkv_replica_place(&q->r, peer);
    bool up = dkv_peers_reach(replica->options.peers, peer) == DKV_REACH_UP;
    bool is_lost = !up && q->r.progress[i] == ASKED;
    if (q->r.phase == READ_SETTLING) {
        dkv_read_settle_peer_changed(replica, at, q, (unsigned)i);
    } else if (q->asked.is_fresh && (is_lost || q->r.progress[i] == CONNECTING)) {
        q->r.progress[i] = NOT_ASKED; /* it fails only if it is DOWN */
        proceed(replica, at, q);
    } else if (up && q->r.progress[i] == CONNECTING) {
        ask(replica, at, q, (unsigned)i);
    } else if (!up && (DKV_SET(q->r.progress[i]) & (PENDING | DKV_SET(REPAIRING)))) {
        q->r.progress[i] = FAILED;
        proceed(replica, at, q);
    }
}

/* Whether the record may be stale, and there is time to wait for the other replicas. The delay can
 * be this node's own: a slow disk holds up its handshakes. */
static bool awaits_newer(const dkv_moment *at, const read_request *q) {
    int64_t halfway_ns = q->begun_ns + (q->r.deadline_ns - q->begun_ns) / 2;
    return q->may_be_old && (at->now_ns < q->asks_until_ns || at->now_ns < halfway_ns);
}

/* Whether the read waits longer for the own store before it opens a link to replica `i`. That store
 * may be late only because many nodes share the machine, and then new links delay them all. */
static bool spares_link(const dkv_replica *replica, const dkv_moment *at, const read_request *q,
                        int i) {
    const request *r = &q->r;
    int64_t waited_ns = at->now_ns - q->begun_ns;
    bool is_early = waited_ns < dkv_ns_of_ms(replica->options.timing.connect_ms) &&
                    waited_ns < r->deadline_ns - at->now_ns && !DKV_PLANTED(LINK_FOR_LATE_DISK);
    return is_early && dkv_heal_has_many_coreplicas(replica->heal) && r->own_place >= 0 &&
           r->progress[r->own_place] == ASKED &&
           dkv_peers_reach(replica->options.peers, r->list[i]) == DKV_REACH_UNKNOWN;
}

static void read_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    read_request *q = (read_request *)t;
    dkv_replica_set_timer(replica, &q->r, q->r.deadline_ns);
    if (at->now_ns >= q->r.deadline_ns) {
        bool is_fresh_miss = q->is_proved && !dkv_read_has_found_value(q);
        /* Without enough answers, any record may be too old. */
        if (dkv_read_asks_many(q) || (q->asked.is_fresh && !is_fresh_miss)) {
            dkv_read_fail(replica, at, q, DKV_ERR_DEADLINE,
                          "the deadline passed before enough replicas answered");
        } else {
            dkv_read_conclude(replica, at, q, DKV_ERR_DEADLINE);
        }
        return;
    }
    if (q->waits || q->r.phase == READ_SETTLING || (q->asked.is_fresh && !q->asks_again)) {
        q->waits = false;
        proceed(replica, at, q);
        return;
    }
    if (dkv_read_asks_many(q) && !q->asks_again) { /* the partner is slow */
        int partner = find_partner(replica, at, q);
        if (partner >= 0) dkv_reader_note_late(replica, at, q->r.list[partner]);
        if (DKV_PLANTED(CONCLUDE_ON_TIMER)) {
            dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
            return;
        }
        ask_all(replica, at, q);
        proceed(replica, at, q);
        return;
    }
    if (q->asks_again) {
        q->asks_again = false;
        for (unsigned k = 0; k < q->r.n; k++) {
            if (q->r.progress[k] == NOT_IN_SYNC) q->r.progress[k] = NOT_ASKED;
        }
        ask_all(replica, at, q);
        proceed(replica, at, q);
        return;
    }
    int i = next_to_ask(q);
    if (i >= 0) {
        if (!spares_link(replica, at, q, i)) ask(replica, at, q, (unsigned)i);
        proceed(replica, at, q);
    } else if (awaits_newer(at, q)) {
        proceed(replica, at, q);
    } else if (dkv_read_has_found_value(q) ||
               q->in_sync_answered) { /* all were asked; those without an answer had enough time */
        dkv_read_conclude(replica, at, q, DKV_ERR_UNAVAILABLE);
    }
}

/* Only the clients of this node can cancel a read. */
static bool is_wanted(const dkv_replica *replica, const dkv_moment *at, const task *t) {
    (void)replica;
    reply_to to = ((const request *)t)->to;
    bool is_own = to.callee && !to.callee->stands_for_client;
    return to.link || is_own || at->effects->is_awaited(at->effects->user, to.id);
}

static void read_del(dkv_replica *replica, task *t) {
    dkv_replica_forget(replica, (request *)t);
    dkv_read_del(replica, (read_request *)t);
}

const dkv_task_kind dkv_read_kind = {.answered = read_answered,
                                     .stored = read_stored,
                                     .due = read_due,
                                     .is_wanted = is_wanted,
                                     .del = read_del};
