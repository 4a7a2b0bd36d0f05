/* Serves peers' requests: store a record (APPLY), return a record (FETCH), and what a repair asks
 * for (SUMS, LIST). A replica refuses a new write only if its store cannot take it (full or busy),
 * if the write comes too late (dkv_horizon_is_closed), or if it is tentative (relay.h) or an offer
 * (offer.h). */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/edit/internal.h"
#include "coordinator/edit/steps.h"
#include "coordinator/lease/leases.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/relay.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/offer.h"
#include "coordinator/round/parking.h"
#include "heal/arrivals.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "heal/pledge.h"
#include "store/pages.h"

/* Which answers to a FETCH are final if this node holds leases; see dkv_message.fetch. */
typedef enum proof { PROVES_NOTHING, PROVES_MISSES, PROVES_ALL } proof;

typedef struct serve {
    task task; /* first: a task is cast to its serve */
    dkv_link link;
    uint64_t message_id;
    bool is_fetch;
    proof proves;
    bool shows;     /* a FETCH whose sender may count the vote (outcome/shown.h) */
    uint16_t peer;  /* that sender */
    bool sends_key; /* a fetch by hash: the peer does not know the key, so the answer contains it */
    dkv_key_hash hash;         /* FETCH only */
    dkv_version ballot;        /* the peer asks for this promise too; none: it does not */
    bool is_covering;          /* the store prepares for the promise */
    bool version_only;         /* with a ballot, like the next two */
    bool is_vote;              /* the record found when the promise was given counts as a vote */
    dkv_version version;       /* of that record; if another version is read, it is no vote */
    dkv_store_applied applied; /* APPLY only */
} serve;

static const dkv_task_kind serve_kind;

/* Sends a reply. Link 0: a request of this node has asked its own replica. */
static void reply_to_link(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                          const dkv_message *reply) {
    if (link) {
        at->effects->send(at->effects->user, link, reply);
    } else {
        dkv_replica_tasks_answered(replica, at, replica->options.placement->self, reply);
    }
}

void dkv_serve_reply_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                           uint64_t message_id, int err, const dkv_store_applied *applied) {
    dkv_message reply = {.kind = DKV_MSG_APPLY_REPLY, .id = message_id};
    if (applied->held == DKV_FORGOTTEN) reply.horizon = replica->options.trust->horizons.least;
    reply.log_end = dkv_store_position(replica->options.store).end;
    reply.apply_reply.err = err;
    reply.apply_reply.held = applied->held;
    reply.apply_reply.newer = applied->newer;
    reply.apply_reply.not_in_sync =
        !err && !dkv_trust_proves_absence(replica->options.trust, applied->hash.token);
    reply.apply_reply.write_err = dkv_replica_write_err(replica);
    if (reply.apply_reply.write_err) reply.apply_reply.first_use = dkv_replica_stated_use(replica);
    if (replica->caches) reply.apply_reply.pressure = dkv_caches_pressure(replica);
    reply_to_link(replica, at, link, &reply);
}

static void reply_fetch(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                        uint64_t message_id, dkv_key_hash hash, dkv_fetched fetched) {
    dkv_message reply = {.kind = DKV_MSG_FETCH_REPLY, .id = message_id, .fetch_reply = fetched};
    reply.fetch_reply.in_sync = fetched.err
                                    ? dkv_trust_proves_absence(replica->options.trust, hash.token)
                                    : dkv_horizon_vouches(replica, hash, &fetched.record);
    reply.fetch_reply.is_final |=
        dkv_is_lost_for_good(replica, hash.token) &&
        dkv_has(dkv_peers_feature_level(replica->options.peers), DKV_FEATURE_ONLY_COPY);
    reply.fetch_reply.serves = dkv_replica_serves(replica, at);
    reply.fetch_reply.is_behind =
        (fetched.is_behind || dkv_heal_is_behind(replica->heal, at, hash.token)) &&
        dkv_has(dkv_peers_feature_level(replica->options.peers), DKV_FEATURE_CATCHING_UP);
    if (replica->options.trust->horizons.n) {
        reply.fetch_reply.horizon = dkv_horizon_at(replica, hash.token);
    }
    if (fetched.record.key.len) { /* for a repair */
        reply.horizon = replica->options.trust->horizons.least;
        dkv_speed_note_move(&replica->speed, at->now_ns);
        reply.speed = dkv_replica_stated_speed(replica, at);
    }
    reply_to_link(replica, at, link, &reply);
}

static void reply_fetch_error(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                              uint64_t message_id, dkv_key_hash hash, int err) {
    reply_fetch(replica, at, link, message_id, hash, (dkv_fetched){.err = err});
}

static proof proof_for(const dkv_replica *replica, const dkv_message *message) {
    if (!message->fetch.is_first) return PROVES_NOTHING;
    if (!message->fetch.is_fresh) return PROVES_MISSES;
    bool has_level = dkv_has(replica->options.features->level, DKV_FEATURE_FRESH_READS);
    return has_level ? PROVES_ALL : PROVES_NOTHING;
}

static bool shows(const dkv_message *message) {
    return message->fetch.key.len && !message->fetch.is_first && !message->fetch.needs_no_vote;
}

static void note_shown(dkv_replica *replica, dkv_key_hash hash, const dkv_fetched *fetched,
                       uint16_t peer) {
    if (fetched->durable) dkv_shown_note(replica, hash.token, fetched->record.version, peer);
}

/* Answers a read or a repair. */
static void reply_read(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                       uint64_t message_id, dkv_key_hash hash, proof proves, dkv_fetched fetched) {
    fetched.is_final =
        proves && dkv_leases_prove(replica, at, hash, &fetched, proves == PROVES_ALL);
    reply_fetch(replica, at, link, message_id, hash, fetched);
}

/* Returns NULL if there are too many already, or no memory. */
static serve *serve_new(dkv_replica *replica, dkv_link link, uint64_t message_id, bool is_fetch) {
    if (replica->counts.serves >= DKV_SERVES_MAX) return NULL;
    serve *s = calloc(1, sizeof *s);
    if (!s) return NULL;
    if (dkv_replica_task_add(replica, &s->task, &serve_kind)) {
        free(s);
        return NULL;
    }
    s->link = link;
    s->message_id = message_id;
    s->is_fetch = is_fetch;
    replica->counts.serves++;
    return s;
}

static void serve_end(dkv_replica *replica, serve *s) {
    dkv_replica_task_remove(replica, &s->task);
    replica->counts.serves--;
    free(s);
}

/* DECIDE_IN_KEY: as if decisions were a part of the lock that a blind write replaces. */
static void erase_decisions(dkv_store *store, const dkv_record *record) {
    dkv_key_hash hash = dkv_record_hash(record);
    dkv_store_entry entry;
    if (dkv_version_is_ballot(record->version) || dkv_store_peek(store, hash, &entry) ||
        !dkv_version_is_ballot(entry.version))
        return;
    for (hash = (dkv_key_hash){0}; !dkv_store_next(store, hash, &hash, &entry);) {
        if (entry.database == DKV_DATABASE_RESERVED)
            dkv_store_forget(store, hash.token, hash.token, 1);
        dkv_key_hash_next(&hash);
    }
}

/* Coordinators with more memory than this node send it keys for which it has no room. It takes an
 * abort in any case, because keys would stay locked without it. */
bool dkv_serve_overflows(const dkv_store *store, dkv_key_hash hash, const dkv_record *record) {
    return !dkv_store_has_reserve(store, DKV_RESERVE_STARTED) &&
           dkv_store_admits_key(store, hash) && !dkv_record_is_abort(record);
}

/* A node without links does not know the cluster's time yet, and asks its peers for it before the
 * coordinator tries again. */
bool dkv_serve_is_from_future(dkv_replica *replica, const dkv_moment *at, dkv_version ballot) {
    dkv_time now;
    if (ballot.hlc & DKV_HLC_FAR) return false;
    if (!dkv_hlc_is_ahead(ballot.hlc, at->wall_ms + DKV_DRIFT_MAX_MS)) return false;
    dkv_peers_time(replica->options.peers, at, &now);
    return dkv_hlc_is_ahead(ballot.hlc, now.earliest_ms + DKV_DRIFT_MAX_MS);
}

static int apply(dkv_replica *replica, const dkv_moment *at, const dkv_message *message,
                 uint64_t cookie, dkv_store_applied *out, bool *needs) {
    dkv_key_hash hash = dkv_record_hash(&message->apply);
    dkv_verdict verdict = DKV_TAKE;
    *needs = true;
    if (dkv_relay_declines(replica, message)) return DKV_RELAY_DECLINED;
    if (dkv_serve_overflows(replica->options.store, hash, &message->apply))
        return DKV_ERR_NO_MEMORY;
    if (message->terms.kind == DKV_TERMS_OFFER &&
        (dkv_serve_is_from_future(replica, at, message->apply.version) ||
         !dkv_offer_take(replica, hash, message))) {
        return DKV_OFFER_DECLINED;
    }
    dkv_journal_add(&replica->coordinator->journal, at->now_ns, hash.token, message->apply.version,
                    &message->terms);
    dkv_unchanged_note(&replica->coordinator->unchanged, hash.token, message->apply.version,
                       &message->terms);
    /* An UNLOCK may have run at another node. */
    if (message->terms.kind && !dkv_type_is_unfinished(message->apply.type)) {
        dkv_blocked_wake(replica, at, hash.token);
    }
    if (DKV_PLANTED(DECIDE_IN_KEY)) erase_decisions(replica->options.store, &message->apply);
    int err = dkv_arrivals_bring_pages(replica, message);
    if (err) return err;
    if (!message->late) {
        if (dkv_horizon_is_closed(replica, hash, message->apply.version)) return DKV_ERR_CLOCK;
        return dkv_replica_apply(replica, at, &message->apply, cookie, out);
    }
    dkv_late late =
        message->horizon < replica->options.trust->horizons.least ? DKV_LATE_UNSURE : message->late;
    err = dkv_horizon_apply(replica, &message->apply, late, cookie, &verdict, out);
    *needs = dkv_verdict_takes(verdict);
    return err;
}

int dkv_serve_store(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                    const dkv_message *message, uint64_t cookie, dkv_store_applied *out,
                    bool *needs) {
    int err = apply(replica, at, message, cookie, out, needs);
    if (err || !*needs) return err;
    if (message->is_awaited) dkv_shown_note_repair(replica, message->apply.version, peer, out);
    dkv_parked_wake(replica, at, out->hash.token);
    if (peer != replica->options.placement->self)
        dkv_heal_note_sender(replica->heal, at, peer, out->hash.token);
    if (message->late && out->held == DKV_HELD && dkv_heal_peer_repairs(replica->heal, at, peer)) {
        dkv_heal_note_repaired(replica->heal, at, out->hash.token);
    }
    return DKV_OK;
}

void dkv_serve_held(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                    const dkv_message *message, int err) {
    if (err) {
        dkv_serve_reply_apply(replica, at, link, message->id, err, &(dkv_store_applied){0});
        return;
    }
    dkv_message again = *message;
    if (DKV_PLANTED(JUDGE_AT_ARRIVAL)) again.late = DKV_LATE_CONFIRMED;
    if (DKV_PLANTED(VOTE_AT_ARRIVAL)) {
        dkv_promises *promises = replica->promises;
        replica->promises = NULL;
        dkv_serve_apply(replica, at, link, peer, &again);
        replica->promises = promises;
        return;
    }
    dkv_serve_apply(replica, at, link, peer, &again);
}

/* A round's root is still held, with nobody waiting, so that the walk follows a busy key. */
static void confirm_pledge(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                           const dkv_message *message) {
    dkv_store_applied pledged = {.hash = dkv_record_hash(&message->apply), .held = DKV_HELD};
    dkv_message unawaited = *message;
    unawaited.id = 0;
    unawaited.is_awaited = false;
    if (message->pages.proof && dkv_pledges_are_given(replica->options.placement->map))
        (void)dkv_arrivals_hold(replica, at, 0, peer, &unawaited, dkv_serve_held);
    dkv_serve_reply_apply(replica, at, link, message->id, DKV_OK, &pledged);
}

void dkv_serve_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message) {
    dkv_clock_observe(&replica->clock, at->wall_ms, message->apply.version.hlc);
    dkv_speed_note_told(&replica->speed, at->now_ns, peer, message->speed);
    serve *s = serve_new(replica, link, message->id, false);
    int err = s ? DKV_OK : DKV_ERR_BUSY;
    if (!err && DKV_PLANTED(REFUSE_STARTED)) {
        err = dkv_store_admits_key(replica->options.store, dkv_record_hash(&message->apply));
    }
    bool needs = true;
    if (!err) err = dkv_serve_store(replica, at, peer, message, s->task.id, &s->applied, &needs);
    if (!err && !needs) {
        dkv_serve_reply_apply(replica, at, link, message->id, DKV_OK, &s->applied);
        serve_end(replica, s);
        return;
    }
    if (!err) return; /* serve_stored answers when the record is durable */
    if (s) serve_end(replica, s);
    if (err == DKV_LACKS_PAGES && dkv_pledge(replica, message)) {
        confirm_pledge(replica, at, link, peer, message);
        return;
    }
    if (err == DKV_LACKS_PAGES) {
        err = dkv_arrivals_hold(replica, at, link, peer, message, dkv_serve_held);
        if (!err) return;
    }
    if (err == DKV_ERR_DATA_LOSS) dkv_replica_log_conflict(at, message->apply.version);
    dkv_serve_reply_apply(replica, at, link, message->id, err, &(dkv_store_applied){0});
}

static dkv_version last_write_of(const dkv_replica *replica, dkv_key_hash hash,
                                 dkv_version version) {
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_LAST_WRITES))
        return (dkv_version){0};
    return dkv_unchanged_since(&replica->coordinator->unchanged, hash.token, version);
}

/* Gives the promise and answers with the record, or refuses. `key` may be empty. */
static void promise(dkv_replica *replica, const dkv_moment *at, serve *s, dkv_slice key) {
    dkv_promises *promises = replica->promises;
    dkv_store_entry entry = {0};
    dkv_fetched answer = {.err = DKV_ERR_NOT_FOUND};
    bool is_absent = dkv_store_peek(replica->options.store, s->hash, &entry);
    dkv_version later = dkv_promises_obstacle(promises, s->hash.token, entry.version, s->ballot);
    if (!dkv_version_is_none(later)) {
        answer = (dkv_fetched){.err = DKV_ERR_PRECONDITION, .promised = later};
    } else {
        s->version = entry.version;
        s->is_vote = (s->shows || dkv_version_is_ballot(entry.version)) &&
                     dkv_replica_votes_for(replica, s->hash.token, entry.version);
        dkv_promises_give(promises, s->hash, s->ballot);
        bool is_short = entry.kind == DKV_KIND_TOMBSTONE || s->version_only;
        if (!is_absent && !is_short) {
            int err = dkv_store_read(replica->options.store, key, s->hash, s->task.id);
            if (!err) return; /* serve_stored answers */
            answer.err = err;
        } else if (!is_absent) {
            answer = dkv_replica_fetched_entry(replica, s->hash, &entry);
            answer.durable = entry.durable && s->is_vote;
            note_shown(replica, s->hash, &answer, s->peer);
            answer.last_write = last_write_of(replica, s->hash, entry.version);
        }
    }
    dkv_link link = s->link;
    uint64_t message_id = s->message_id;
    dkv_key_hash hash = s->hash;
    serve_end(replica, s);
    reply_fetch(replica, at, link, message_id, hash, answer);
}

/* Prepares the store for the promise if necessary. */
static void serve_promise(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                          const dkv_message *message, dkv_key_hash hash) {
    dkv_version ballot = message->fetch.ballot;
    if (dkv_serve_is_from_future(replica, at, ballot)) {
        reply_fetch_error(replica, at, link, message->id, hash, DKV_ERR_CLOCK);
        return;
    }
    if (!replica->promises) dkv_promises_new(replica->options.store, &replica->promises);
    serve *s = replica->promises ? serve_new(replica, link, message->id, true) : NULL;
    if (!s) {
        reply_fetch_error(replica, at, link, message->id, hash, DKV_ERR_BUSY);
        return;
    }
    s->hash = hash;
    s->peer = peer;
    s->ballot = ballot;
    s->shows = shows(message);
    s->version_only = message->fetch.version_only;
    if (dkv_promises_cover(replica->promises, s->ballot)) {
        promise(replica, at, s, message->fetch.key);
        return;
    }
    s->is_covering = true;
    int err = dkv_promises_prepare(replica->promises, s->ballot, s->task.id);
    if (!err) return; /* serve_stored continues */
    serve_end(replica, s);
    reply_fetch_error(replica, at, link, message->id, hash, err);
}

void dkv_serve_fetch(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message) {
    bool named = message->fetch.key.len > 0; /* not for a repair */
    if (named && !dkv_is_settings_key(message->fetch.database, message->fetch.key))
        replica->served_ns = at->now_ns;
    dkv_key_hash hash =
        named ? dkv_hash_key(message->fetch.database, message->fetch.key) : message->fetch.hash;
    if (!dkv_version_is_none(message->fetch.ballot)) {
        dkv_clock_observe(&replica->clock, at->wall_ms, message->fetch.ballot.hlc);
        serve_promise(replica, at, link, peer, message, hash);
        return;
    }
    if (proof_for(replica, message) == PROVES_MISSES)
        dkv_heal_note_get(replica->heal, at, hash.token);
    dkv_store_entry entry;
    if (dkv_store_peek(replica->options.store, hash, &entry)) {
        reply_read(replica, at, link, message->id, hash, proof_for(replica, message),
                   (dkv_fetched){.err = DKV_ERR_NOT_FOUND});
        return;
    }
    bool is_short = entry.kind == DKV_KIND_TOMBSTONE || message->fetch.version_only;
    if (named && is_short) {
        dkv_fetched fetched = dkv_replica_fetched_entry(replica, hash, &entry);
        if (shows(message)) note_shown(replica, hash, &fetched, peer);
        reply_read(replica, at, link, message->id, hash, proof_for(replica, message), fetched);
        return;
    }
    serve *s = serve_new(replica, link, message->id, true);
    if (s) s->hash = hash;
    if (s) s->peer = peer;
    if (s) s->shows = shows(message);
    if (s) s->sends_key = !named;
    if (s) s->proves = proof_for(replica, message);
    int err = s ? dkv_store_read(replica->options.store, message->fetch.key, hash, s->task.id)
                : DKV_ERR_BUSY;
    if (!err) return;
    if (s) serve_end(replica, s);
    reply_fetch_error(replica, at, link, message->id, hash, err);
}

void dkv_serve_sums(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message) {
    uint64_t counts[DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX];
    uint64_t digests[DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX];
    dkv_hlc horizons[DKV_SUMS_RANGES_MAX];
    const dkv_sums_request *asked = &message->sums;
    const dkv_horizons *known = &replica->options.trust->horizons;
    uint32_t n = 0;
    for (uint32_t i = 0; i < asked->n; i++) {
        horizons[i] = dkv_horizons_within(known, asked->bounds[2 * i], asked->bounds[2 * i + 1]);
        for (uint32_t part = 0; part < asked->parts; part++, n++) {
            uint64_t from, upto;
            dkv_store_range sum = {0};
            if (dkv_range_part(asked->bounds[2 * i], asked->bounds[2 * i + 1], asked->parts, part,
                               &from, &upto)) {
                sum = dkv_store_digest(replica->options.store, from, upto);
            }
            counts[n] = sum.records;
            digests[n] = sum.digest.lo;
        }
    }
    dkv_message reply = {.kind = DKV_MSG_SUMS_REPLY, .id = message->id};
    reply.sums_reply = (dkv_sums){n, counts, digests, known->n ? asked->n : 0, horizons};
    reply.horizon = replica->options.trust->horizons.least;
    at->effects->send(at->effects->user, link, &reply);
}

void dkv_serve_list(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message) {
    uint64_t tokens[DKV_LIST_MAX], tags[DKV_LIST_MAX], hlcs[DKV_LIST_MAX], origins[DKV_LIST_MAX];
    uint32_t sizes[DKV_LIST_MAX];
    const dkv_list_request *asked = &message->list;
    dkv_list list = {0, false, tokens, tags, hlcs, origins, sizes, false, 0};
    dkv_key_hash from = asked->from, hash;
    dkv_store_entry entry;
    bool inside = true;
    while (inside && !dkv_store_next(replica->options.store, from, &hash, &entry) &&
           hash.token <= asked->last) {
        list.more = list.n == DKV_LIST_MAX;
        if (list.more) break;
        tokens[list.n] = hash.token;
        tags[list.n] = hash.tag;
        hlcs[list.n] = entry.version.hlc;
        origins[list.n] = entry.version.origin;
        sizes[list.n++] = entry.len_bytes << 1 | (entry.kind == DKV_KIND_TOMBSTONE);
        from = hash;
        inside = dkv_key_hash_next(&from);
    }
    list.serves = dkv_replica_serves(replica, at);
    list.horizon =
        dkv_horizons_within(&replica->options.trust->horizons, asked->from.token, asked->last);
    dkv_message reply = {.kind = DKV_MSG_LIST_REPLY, .id = message->id, .list_reply = list};
    reply.horizon = replica->options.trust->horizons.least;
    at->effects->send(at->effects->user, link, &reply);
}

/* Where the cancellation of a fetch is noted. All peers use similar ids, so the link counts too. */
static size_t place_of(dkv_link link, uint64_t message_id) {
    return (size_t)((message_id + 101 * link) % CANCELLED_MAX);
}

void dkv_serve_cancel(dkv_replica *replica, dkv_link link, const dkv_message *message) {
    replica->coordinator->cancelled[place_of(link, message->id)] =
        (reply_to){.link = link, .id = message->id};
}

static bool is_wanted(const dkv_replica *replica, const dkv_moment *at, const task *t) {
    (void)at;
    const serve *s = (const serve *)t;
    const reply_to *cancelled = &replica->coordinator->cancelled[place_of(s->link, s->message_id)];
    return cancelled->link != s->link || cancelled->id != s->message_id;
}

static void serve_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    serve done = *(serve *)t;
    if (done.is_covering && !event->err) {
        ((serve *)t)->is_covering = false;
        dkv_promises_covered(replica->promises, done.ballot);
        promise(replica, at, (serve *)t, (dkv_slice){0});
        return;
    }
    serve_end(replica, (serve *)t);
    if (done.is_fetch && event->err) {
        reply_fetch_error(replica, at, done.link, done.message_id, done.hash, event->err);
    } else if (done.is_fetch) {
        dkv_fetched fetched = dkv_replica_fetched_record(replica, done.hash, &event->record);
        if (!done.sends_key) { /* the peer knows it */
            fetched.record.database = 0;
            fetched.record.key = (dkv_slice){0};
        }
        if (!dkv_version_is_none(done.ballot)) {
            bool is_same = dkv_version_cmp(event->record.version, done.version) == 0;
            dkv_store_entry entry = {0};
            dkv_store_peek(replica->options.store, done.hash, &entry);
            fetched.durable = is_same && entry.durable && done.is_vote;
            fetched.last_write = last_write_of(replica, done.hash, event->record.version);
        }
        if (done.shows) note_shown(replica, done.hash, &fetched, done.peer);
        reply_read(replica, at, done.link, done.message_id, done.hash, done.proves, fetched);
    } else {
        dkv_serve_reply_apply(replica, at, done.link, done.message_id, event->err, &done.applied);
    }
}

static const dkv_task_kind serve_kind = {.stored = serve_stored, .is_wanted = is_wanted};
