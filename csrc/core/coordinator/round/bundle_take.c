/* A replica's side of bundles: rules 4 and 5 of bundle.h. */
#include <stdlib.h>

#include "coordinator/edit/internal.h"
#include "coordinator/round/bases.h"
#include "coordinator/round/bundle.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/offer.h"
#include "heal/horizon.h"
#include "store/pages.h"

/* A read needs no promise. But a few of them show other nodes that these keys are in use, so that
 * their transactions meet (meeting.h, rule 5). */
#define PROMISED_READS 8u

/* ---- comparing ---- */

/* Once the ballot is closed, an absent key may have been written, deleted and forgotten. */
static bool has_previous(const dkv_replica *replica, const dkv_bundle_item *item,
                         dkv_version stored) {
    if (!dkv_offer_is_in_sync(replica, item->hash.token)) return false;
    if (item->record.version.hlc <= replica->options.trust->closed) return false;
    int order = dkv_version_cmp(stored, item->previous.origin ? item->previous : (dkv_version){0});
    if (order > 0) return DKV_PLANTED(BUNDLE_ON_NEWER);
    if (order < 0) return DKV_PLANTED(BUNDLE_ON_OLDER);
    return item->pages.proof != DKV_PAGES_AND_BASE ||
           dkv_store_has_base(replica->options.store, item->hash, item->previous);
}

static bool can_promise(const dkv_replica *replica, const dkv_bundle_item *item) {
    return dkv_version_is_none(dkv_promises_obstacle(replica->promises, item->hash.token,
                                                     item->previous, item->record.version));
}

dkv_bundle_match dkv_bundle_compare(const dkv_replica *replica, dkv_slice items) {
    dkv_bundle_match match = {true, true, true, true, true, .writes = false};
    for (dkv_bundle_item item; dkv_bundle_items_next(&items, &item);) {
        dkv_store_entry stored = {.durable = true};
        dkv_store_peek(replica->options.store, item.hash, &stored);
        if (dkv_bundle_item_writes(&item)) {
            match.writes = true;
            match.has_bases &= has_previous(replica, &item, stored.version);
            match.can_promise &= can_promise(replica, &item) || DKV_PLANTED(BUNDLE_PAST_PROMISE);
        } else {
            match.has_reads &= has_previous(replica, &item, stored.version);
            match.has_voted &= dkv_replica_votes_for(replica, item.hash.token, stored.version) ||
                               DKV_PLANTED(BUNDLE_UNVOTED);
            match.is_durable &= stored.durable;
        }
    }
    return match;
}

/* ---- storing ---- */

/* As with an offer, two replicas had no later version when the first one stores the record. */
dkv_terms dkv_bundle_terms(const dkv_bundle_item *item) {
    return (dkv_terms){.kind = DKV_TERMS_ROUND,
                       .previous = item->previous,
                       .last_write = item->last_write,
                       .is_ordered = true};
}

static int store_own(dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash,
                     const dkv_message *apply) {
    dkv_store_applied applied;
    if (dkv_serve_overflows(replica->options.store, hash, &apply->apply)) return DKV_ERR_NO_MEMORY;
    if (dkv_horizon_is_closed(replica, hash, apply->apply.version)) return DKV_ERR_CLOCK;
    int err = dkv_base_store_own(replica, at, apply, apply->terms.previous, 0, &applied);
    if (!err && !dkv_type_is_lock(apply->apply.type)) dkv_blocked_wake(replica, at, hash.token);
    return err;
}

/* The record goes the same way as that of a round. */
static int store_record(dkv_replica *replica, const dkv_moment *at, const dkv_bundle_item *item,
                        uint16_t sender) {
    dkv_message apply = {.kind = DKV_MSG_APPLY,
                         .apply = item->record,
                         .terms = dkv_bundle_terms(item),
                         .pages = item->pages};
    if (sender == replica->options.placement->self)
        return store_own(replica, at, item->hash, &apply);
    dkv_store_applied applied;
    int err = dkv_serve_store(replica, at, sender, &apply, 0, &applied, &(bool){true});
    if (err) return err;
    /* The table of promises may have overflowed since the comparison. */
    return applied.held == DKV_HELD || DKV_PLANTED(BUNDLE_PAST_PROMISE) ? DKV_OK : DKV_ERR_BUSY;
}

static void note_shown(dkv_replica *replica, const dkv_bundle_item *item) {
    dkv_store_entry stored;
    if (!item->previous.origin || dkv_version_is_ballot(item->previous)) return;
    if (!dkv_store_peek(replica->options.store, item->hash, &stored) &&
        !dkv_version_cmp(stored.version, item->previous))
        dkv_shown_note(replica, item->hash.token, item->previous, DKV_UNKNOWN_READER);
}

int dkv_bundle_store(dkv_replica *replica, const dkv_moment *at, dkv_slice items, uint16_t sender) {
    bool has_promised = sender == replica->options.placement->self; /* for the new records */
    unsigned n_reads = 0;
    int err = DKV_OK;
    for (dkv_bundle_item item; !err && dkv_bundle_items_next(&items, &item);) {
        bool writes = dkv_bundle_item_writes(&item);
        if ((writes ? !has_promised : n_reads++ < PROMISED_READS) && can_promise(replica, &item))
            dkv_promises_give(replica->promises, item.hash, item.record.version);
        if (writes) {
            err = store_record(replica, at, &item, sender);
        } else {
            note_shown(replica, &item);
        }
    }
    return err;
}

/* ---- a peer's bundle ---- */

typedef struct serve {
    task task; /* first */
    dkv_link link;
    uint64_t message_id;
    uint16_t peer;
    dkv_version ballot;       /* the latest one */
    dkv_buf items;            /* only while the store prepares for the promises */
    dkv_store_applied answer; /* for the reply */
} serve;

static void serve_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    dkv_replica_drop(replica, &((serve *)t)->items);
    replica->counts.serves--;
    free(t);
}

static void answer(dkv_replica *replica, const dkv_moment *at, serve *s, int err) {
    dkv_serve_reply_apply(replica, at, s->link, s->message_id, err, &s->answer);
    serve_del(replica, &s->task);
}

static void take(dkv_replica *replica, const dkv_moment *at, serve *s, dkv_slice items) {
    dkv_bundle_match match = dkv_bundle_compare(replica, items);
    if (!match.has_bases || !match.can_promise) {
        answer(replica, at, s, DKV_OFFER_DECLINED);
        return;
    }
    if (!match.has_reads || !match.has_voted) {
        s->answer.held = DKV_NOT_HELD;
        s->answer.newer = s->ballot;
    }
    int err = dkv_bundle_store(replica, at, items, s->peer);
    dkv_replica_drop(replica, &s->items);
    bool syncs = (match.writes || !match.is_durable) && !DKV_PLANTED(BUNDLE_UNSYNCED);
    if (!err && syncs) err = dkv_store_await(replica->options.store, s->task.id);
    if (err || !syncs) answer(replica, at, s, err);
}

static void serve_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                         const dkv_store_event *event) {
    serve *s = (serve *)t;
    if (event->err || !s->items.len) {
        answer(replica, at, s, event->err);
        return;
    }
    dkv_promises_covered(replica->promises, s->ballot);
    take(replica, at, s, dkv_buf_slice(&s->items));
}

static const dkv_task_kind serve_kind = {.stored = serve_stored, .del = serve_del};

void dkv_bundle_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                      const dkv_message *message) {
    dkv_bundle_item last = {0};
    for (dkv_slice rest = message->bundle; dkv_bundle_items_next(&rest, &last);) continue;
    dkv_version ballot = last.record.version;
    dkv_clock_observe(&replica->clock, at->wall_ms, ballot.hlc);
    replica->served_ns = at->now_ns;
    if (!replica->promises) dkv_promises_new(replica->options.store, &replica->promises);
    bool may_take = replica->promises && replica->counts.serves < DKV_SERVES_MAX &&
                    !dkv_serve_is_from_future(replica, at, ballot);
    serve *s = may_take ? malloc(sizeof *s) : NULL;
    if (s) *s = (serve){{0}, link, message->id, peer, ballot, .answer.hash = last.hash};
    if (!s || dkv_replica_task_add(replica, &s->task, &serve_kind)) {
        free(s);
        dkv_serve_reply_apply(replica, at, link, message->id, DKV_OFFER_DECLINED,
                              &(dkv_store_applied){0});
        return;
    }
    replica->counts.serves++;
    if (dkv_promises_cover(replica->promises, ballot) || DKV_PLANTED(OFFER_UNCOVERED)) {
        take(replica, at, s, message->bundle);
    } else if (dkv_replica_keep(replica, &s->items, message->bundle) ||
               dkv_promises_prepare(replica->promises, ballot, s->task.id)) {
        answer(replica, at, s, DKV_OFFER_DECLINED);
    }
}
