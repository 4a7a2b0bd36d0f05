/* The coordinator's side of bundles. */
#include "coordinator/round/bundle.h"

#include <stdlib.h>

#include "coordinator/lease/leases.h"
#include "coordinator/request/internal.h"
#include "coordinator/request/restart.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/offer.h"
#include "heal/heal.h"
#include "heal/horizon.h"
#include "store/pages.h"

#define PAUSE_MS 100u /* rule 8; it doubles with each failure in a row */
#define DOUBLINGS_MAX 5u

struct dkv_bundle {
    /* In dkv_coordinator.bundles. A peer is ASKED, HAS taken it, HAS_NONE of it, or has FAILED. */
    request r;
    task *owner;
    dkv_bundle_ended *ended;
    dkv_buf items;
    bool writes;
    bool is_home;                    /* this node, see meeting.h */
    uint64_t first_end_ms;           /* of its values without a lock; 0: none expires */
    uint64_t runs[DKV_REPLICAS_MAX]; /* of the peers when it was sent, by place */
    unsigned vouches;                /* mask of the peers' places */
    int64_t sent_ns;
    int64_t in_time_ns; /* for the second answer; 0: the first one has not come */
    int64_t looks_ns;   /* when it means to look at that again */
    bool has_overslept;
};

static const dkv_task_kind bundle_kind;

static void bundle_del(dkv_replica *replica, task *t) {
    dkv_bundle *b = (dkv_bundle *)t;
    dkv_replica_task_remove(replica, t);
    *b->r.link = b->r.next;
    if (b->r.next) b->r.next->link = b->r.link;
    dkv_placement_release(b->r.placement);
    dkv_replica_drop(replica, &b->items);
    free(b);
}

static bool lives(dkv_replica *replica, const dkv_moment *at, uint64_t end) {
    return dkv_replica_lives_now(replica, at, end) || DKV_PLANTED(BUNDLE_EXPIRED);
}

/* ---- filling ---- */

bool dkv_bundle_is_possible(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_BUNDLES) && replica->ready &&
           !replica->is_stopping && replica->promises &&
           at->now_ns >= replica->coordinator->bundles_ns && dkv_offer_fits(replica, at, token) &&
           !dkv_replica_write_err(replica) && !dkv_store_lacks_room(replica->options.store) &&
           dkv_meeting_is_fit(replica, at, token) && !dkv_meeting_is_slow_here(replica, at);
}

dkv_bundle *dkv_bundle_new(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_bundle *b = dkv_bundle_is_possible(replica, at, token) ? malloc(sizeof *b) : NULL;
    if (!b) return NULL;
    *b = (dkv_bundle){.r = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .hash.token = token}};
    dkv_replica_place_request(replica, &b->r);
    dkv_request_enlist(&replica->coordinator->bundles, &b->r);
    b->is_home = dkv_homes_at(replica, token).members[0] == b->r.placement->self;
    if (dkv_restart_defers(replica, at, &b->r) ||
        dkv_replica_task_add(replica, &b->r.task, &bundle_kind) ||
        dkv_replica_task_set_timer(replica, &b->r.task, INT64_MAX)) {
        bundle_del(replica, &b->r.task);
        return NULL;
    }
    return b;
}

/* The record on which the bundle builds, and its last write if that is known. */
static bool find_base(dkv_replica *replica, dkv_slice key, dkv_key_hash hash, dkv_record *base,
                      dkv_version *last_write) {
    const dkv_message *offer = dkv_offer_to_follow(replica, hash);
    if (offer) {
        *base = offer->apply;
        *last_write = offer->terms.last_write;
        return base->value.len <= DKV_BUNDLED_BYTES_MAX;
    }
    dkv_store *store = replica->options.store;
    dkv_store_entry own = {.kind = DKV_KIND_TOMBSTONE};
    dkv_store_peek(store, hash, &own);
    if (dkv_rounds_will_write(replica, hash.token) || own.len_bytes > DKV_BUNDLED_BYTES_MAX)
        return false;
    if (own.names_pages && !dkv_store_has_base(store, hash, own.version)) return false;
    *base = (dkv_record){.kind = DKV_KIND_TOMBSTONE, .version = own.version};
    *last_write = dkv_unchanged_since(&replica->coordinator->unchanged, hash.token, own.version);
    if (dkv_version_is_none(own.version)) /* it may have been deleted up to its horizon */
        *last_write = (dkv_version){dkv_horizon_at(replica, hash.token), UINT64_MAX};
    return own.kind == DKV_KIND_TOMBSTONE || dkv_store_fetch(store, key, hash, base);
}

bool dkv_bundle_edit(dkv_replica *replica, const dkv_moment *at, const dkv_bundle *b,
                     const dkv_request *asked, dkv_key_hash hash, dkv_edit *out) {
    dkv_record base;
    dkv_version last_write;
    if (dkv_map_get(&replica->coordinator->blocked, hash.token) ||
        !dkv_offer_is_in_sync(replica, hash.token) ||
        (!b->is_home && dkv_meeting_is_contended(replica, at, hash)) ||
        !find_base(replica, asked->key, hash, &base, &last_write) ||
        !lives(replica, at, base.expires_ms))
        return false;
    dkv_version ballot = {dkv_replica_issue(replica, at, base.version.hlc),
                          DKV_BALLOT_ORIGIN | dkv_store_position(replica->options.store).run};
    if (!ballot.hlc || ballot.hlc & DKV_HLC_FAR || !dkv_promises_cover(replica->promises, ballot) ||
        dkv_promises_obstacle(replica->promises, hash.token, base.version, ballot).hlc)
        return false;
    base.database = asked->database;
    base.key = asked->key;
    base.expires_ms = dkv_replica_end_to_keep(replica, at, base.version, base.expires_ms);
    *out = dkv_edit_begin(&base, false);
    out->ballot = ballot;
    if (!dkv_version_is_none(last_write)) out->last_write = last_write;
    return true;
}

static dkv_bundle_item item_of(const dkv_replica *replica, dkv_key_hash hash, const dkv_edit *edit,
                               dkv_slice pages) {
    dkv_bundle_item item = {.hash = hash, .previous = edit->before.version};
    if (!item.previous.origin) item.previous.hlc = dkv_horizon_at(replica, hash.token);
    if (edit->changes) item.record = dkv_edit_record(edit);
    item.record.version = edit->ballot;
    item.last_write = dkv_edit_last_write(edit);
    if (dkv_record_names_pages(&item.record)) {
        bool has_base = dkv_record_names_pages(&edit->before);
        item.pages = (dkv_new_pages){pages, has_base ? DKV_PAGES_AND_BASE : DKV_PAGES_ALL};
    }
    return item;
}

bool dkv_bundle_add(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b, dkv_key_hash hash,
                    const dkv_edit *edit, dkv_slice pages) {
    dkv_coordinator *self = replica->coordinator;
    dkv_bundle_item item = item_of(replica, hash, edit, pages);
    size_t len = b->items.len;
    if (dkv_bundle_items_add(&b->items, &item) ||
        (edit->changes && dkv_map_set(&self->bundled, hash.token, b))) {
        b->items.len = len;
        return false;
    }
    replica->kept_bytes += b->items.len - len;
    uint64_t end_ms = dkv_end_ms(edit->end);
    if (end_ms && (!b->first_end_ms || end_ms < b->first_end_ms)) b->first_end_ms = end_ms;
    if (!edit->changes) return true;
    dkv_terms terms = dkv_bundle_terms(&item);
    dkv_journal_add(&self->journal, at->now_ns, hash.token, edit->ballot, &terms);
    if (!DKV_PLANTED(BUNDLE_UNPROMISED)) dkv_promises_give(replica->promises, hash, edit->ballot);
    b->writes = true;
    return true;
}

bool dkv_bundle_send(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b, task *owner,
                     dkv_bundle_ended *ended) {
    dkv_peers *peers = replica->options.peers;
    dkv_message message = {
        .kind = DKV_MSG_BUNDLE, .id = b->r.task.id, .bundle = dkv_buf_slice(&b->items)};
    if (!b->items.len) {
        bundle_del(replica, &b->r.task);
        return false;
    }
    b->owner = owner;
    b->ended = ended;
    b->sent_ns = replica->served_ns = at->now_ns;
    b->r.deadline_ns = at->now_ns + dkv_ns_of_ms(DKV_TIMEOUT_DEFAULT_MS);
    for (unsigned i = 0; i < b->r.n; i++) {
        if (dkv_replica_is_own(&b->r, i)) continue;
        b->runs[i] = dkv_peers_run(peers, b->r.list[i]);
        b->r.progress[i] = dkv_peers_send(peers, at, b->r.list[i], &message) ? ASKED : FAILED;
    }
    if (DKV_PLANTED(BUNDLE_OWN_FIRST))
        dkv_bundle_store(replica, at, message.bundle, b->r.placement->self);
    dkv_replica_task_wake(replica, &b->r.task, b->r.deadline_ns);
    dkv_rounds_wake_idle(replica, at);
    return true;
}

/* ---- the end ---- */

static unsigned count_takers(const dkv_replica *replica, const dkv_bundle *b) {
    unsigned n = 0;
    for (unsigned i = 0; i < b->r.n; i++) {
        if (b->r.progress[i] != HAS) continue;
        n += dkv_peers_run(replica->options.peers, b->r.list[i]) == b->runs[i] ||
             DKV_PLANTED(COUNT_FORMER_RUN);
    }
    return n;
}

/* Rule 17 of leases.h. The reads go alone instead of waiting here. */
static bool settle_reads(dkv_replica *replica, const dkv_moment *at, const dkv_bundle *b) {
    request read = b->r;
    dkv_bundle_item item;
    for (dkv_slice items = dkv_buf_slice(&b->items); dkv_bundle_items_next(&items, &item);) {
        if (dkv_bundle_item_writes(&item)) continue;
        read.hash = item.hash;
        if (dkv_grants_holders(replica, at, &read, item.previous) & ~b->vouches) return false;
        dkv_grants_pass_over(replica, &read, item.previous, b->vouches);
    }
    return true;
}

/* Rules 6 and 7. Even if the bundle fails, the own store gets what a replica has taken. Otherwise
 * an UNLOCK could miss a lock, which a repair would bring back later. */
static dkv_bundle_fate conclude(dkv_replica *replica, const dkv_moment *at, const dkv_bundle *b) {
    dkv_slice items = dkv_buf_slice(&b->items);
    unsigned n_takers = count_takers(replica, b);
    if (dkv_replica_count(&b->r, DKV_SET(HAS_NONE)) == 2) return DKV_BUNDLE_DECLINED;
    if (!n_takers) return DKV_BUNDLE_FAILED;
    dkv_bundle_match own = dkv_bundle_compare(replica, items);
    dkv_store_let_wait(replica->options.store, n_takers == 2);
    int err = dkv_bundle_store(replica, at, items, b->r.placement->self);
    dkv_store_let_wait(replica->options.store, false);
    if (err || (n_takers < 2 && !DKV_PLANTED(BUNDLE_OF_TWO))) return DKV_BUNDLE_FAILED;
    bool vouches = own.has_reads && own.has_voted && own.is_durable;
    int n_vouches = __builtin_popcount(b->vouches);
    if (n_vouches + vouches < 2) return DKV_BUNDLE_WRITTEN;
    bool all_have = n_vouches == 2 && own.has_reads;
    if (!all_have && !DKV_PLANTED(SHOW_IN_BUNDLE) && !settle_reads(replica, at, b))
        return DKV_BUNDLE_WRITTEN;
    bool is_same = (own.has_bases && own.has_reads) || DKV_PLANTED(BUNDLE_UNCHECKED);
    bool is_atomic = n_vouches == 2 && is_same && lives(replica, at, b->first_end_ms);
    return is_atomic ? DKV_BUNDLE_ATOMIC : DKV_BUNDLE_READ;
}

static void release_keys(dkv_replica *replica, const dkv_moment *at, const dkv_bundle *b,
                         bool leaves_hints) {
    dkv_bundle_item item;
    for (dkv_slice items = dkv_buf_slice(&b->items); dkv_bundle_items_next(&items, &item);) {
        if (!dkv_bundle_item_writes(&item)) continue;
        dkv_map_remove(&replica->coordinator->bundled, item.hash.token);
        dkv_rounds_resume(replica, at, item.hash.token);
        for (unsigned i = 0; leaves_hints && i < b->r.n; i++) {
            if (dkv_replica_is_own(&b->r, i)) continue;
            dkv_heal_add_hint(replica->heal, b->r.list[i], item.hash.token);
        }
    }
}

static void end(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b) {
    dkv_coordinator *self = replica->coordinator;
    dkv_bundle_fate fate = conclude(replica, at, b);
    if (fate == DKV_BUNDLE_FAILED && at->now_ns >= self->bundles_ns) {
        self->bundles_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS << self->failed_bundles);
        if (self->failed_bundles < DOUBLINGS_MAX) self->failed_bundles++;
    } else if (fate >= DKV_BUNDLE_WRITTEN && b->writes) {
        self->failed_bundles = 0;
    }
    release_keys(replica, at, b, fate == DKV_BUNDLE_FAILED);
    b->ended(replica, at, b->owner, fate);
    bundle_del(replica, &b->r.task);
}

/* ---- events ---- */

/* Ends the bundle, unless it waits for an answer (rule 8). */
static void settle(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b) {
    b->looks_ns = 0;
    for (unsigned i = 0; i < b->r.n; i++) {
        if (b->r.progress[i] != ASKED) continue;
        b->looks_ns = b->in_time_ns && !DKV_PLANTED(BUNDLE_AWAITS_SLOW)
                          ? dkv_grants_patient_until(replica, at, b->r.list[i], b->in_time_ns)
                          : b->r.deadline_ns;
    }
    if (at->now_ns < b->looks_ns) {
        dkv_replica_task_wake(replica, &b->r.task, b->looks_ns);
    } else {
        end(replica, at, b);
    }
}

/* If this node has stalled, the second answer may have been in its queue. */
static void excuse_stall(const dkv_moment *at, dkv_bundle *b) {
    if (!b->in_time_ns || b->has_overslept) return;
    b->has_overslept = at->now_ns - b->looks_ns > dkv_ns_of_ms(DKV_OVERSLEPT_MS);
    if (b->has_overslept) b->in_time_ns = dkv_grants_in_time_until(at, b->sent_ns);
}

static void bundle_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                            const dkv_message *message) {
    dkv_bundle *b = (dkv_bundle *)t;
    int i = dkv_replica_place(&b->r, peer);
    if (message->kind != DKV_MSG_APPLY_REPLY || i < 0 || b->r.progress[i] != ASKED) return;
    int err = message->apply_reply.err;
    bool is_taken = !err && (!message->apply_reply.not_in_sync || DKV_PLANTED(OFFER_OUT_OF_SYNC));
    b->r.progress[i] = is_taken ? HAS : err == DKV_OFFER_DECLINED ? HAS_NONE : FAILED;
    if (is_taken && message->apply_reply.held == DKV_HELD) b->vouches |= 1u << i;
    excuse_stall(at, b);
    if (!b->in_time_ns) b->in_time_ns = dkv_grants_in_time_until(at, b->sent_ns);
    /* A quick read says nothing about the disk. */
    if (is_taken && (b->writes || at->now_ns > b->in_time_ns))
        dkv_grants_note_confirmed(replica, at, peer, b->in_time_ns, true);
    settle(replica, at, b);
}

static void bundle_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    excuse_stall(at, (dkv_bundle *)t);
    settle(replica, at, (dkv_bundle *)t);
}

static const dkv_task_kind bundle_kind = {
    .answered = bundle_answered, .due = bundle_due, .del = bundle_del};

void dkv_bundles_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (dkv_peers_reach(replica->options.peers, peer) == DKV_REACH_UP) return;
    for (request *r = replica->coordinator->bundles; r; r = r->next) {
        int i = dkv_replica_place(r, peer);
        if (i < 0 || r->progress[i] != ASKED) continue;
        r->progress[i] = FAILED;
        dkv_replica_task_wake(replica, &r->task, at->now_ns);
    }
}
