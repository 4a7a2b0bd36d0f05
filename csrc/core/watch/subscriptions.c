#include "watch/subscriptions.h"

#include <stdlib.h>

#include "base/plant.h"

typedef struct subscriber {
    dkv_timer timer; /* first: a timer is cast to its subscriber */
    struct subscriber *next;
    dkv_key_hash hash;
    dkv_version version; /* the one that the peer knows, or with `is_due` the newer one */
    dkv_link link;
    uint16_t peer;
    bool is_due;
} subscriber;

dkv_version dkv_subscriptions_version(const dkv_store *store, dkv_key_hash hash) {
    dkv_store_entry entry;
    return dkv_store_peek(store, hash, &entry) ? (dkv_version){0} : entry.version;
}

static subscriber *find(const dkv_subscriptions *all, dkv_key_hash hash, uint16_t peer) {
    subscriber *s = dkv_map_get(&all->by_token, hash.token);
    while (s && (s->peer != peer || s->hash.tag != hash.tag)) s = s->next;
    return s;
}

static subscriber *add(dkv_subscriptions *all, dkv_key_hash hash, uint16_t peer) {
    if (dkv_subscriptions_count(all) >= DKV_SUBSCRIPTIONS_MAX) return NULL;
    subscriber *s = malloc(sizeof *s);
    if (!s) return NULL;
    *s = (subscriber){.next = dkv_map_get(&all->by_token, hash.token), .hash = hash, .peer = peer};
    if (!dkv_timers_set(&all->timers, &s->timer, INT64_MAX) &&
        !dkv_map_set(&all->by_token, hash.token, s)) {
        return s;
    }
    dkv_timers_cancel(&all->timers, &s->timer);
    free(s);
    return NULL;
}

static void end(dkv_subscriptions *all, subscriber *s) {
    subscriber *before = dkv_map_get(&all->by_token, s->hash.token);
    if (before != s) {
        while (before->next != s) before = before->next;
        before->next = s->next;
    } else {
        dkv_map_remove(&all->by_token, s->hash.token); /* so the next call cannot fail */
        if (s->next) (void)dkv_map_set(&all->by_token, s->hash.token, s->next);
    }
    dkv_timers_cancel(&all->timers, &s->timer);
    free(s);
}

static void tell(const dkv_moment *at, dkv_link link, dkv_subscription news) {
    dkv_message message = {.kind = DKV_MSG_CHANGED, .subscription = news};
    at->effects->send(at->effects->user, link, &message);
}

void dkv_subscriptions_ask(dkv_subscriptions *all, const dkv_moment *at, const dkv_store *store,
                           dkv_link link, uint16_t peer, const dkv_subscription *asked) {
    subscriber *s = find(all, asked->hash, peer);
    dkv_version own = dkv_subscriptions_version(store, asked->hash);
    bool is_newer = dkv_version_cmp(own, asked->version) > 0 && !DKV_PLANTED(SUBSCRIBE_BLINDLY);
    if (asked->ends || is_newer) {
        if (s) end(all, s);
        if (!asked->ends) tell(at, link, (dkv_subscription){.hash = asked->hash, .version = own});
        return;
    }
    if (!s) s = add(all, asked->hash, peer);
    if (!s) {
        tell(at, link, (dkv_subscription){.hash = asked->hash, .ends = true});
        return;
    }
    s->version = asked->version;
    s->link = link;
    s->is_due = false;
    /* Moving a timer cannot fail. */
    (void)dkv_timers_set(&all->timers, &s->timer, at->now_ns + dkv_ns_of_ms(DKV_SUBSCRIPTION_MS));
}

void dkv_subscriptions_stored(dkv_subscriptions *all, const dkv_store *store, dkv_key_hash hash) {
    subscriber *s = dkv_map_get(&all->by_token, hash.token);
    if (!s) return;
    dkv_version own = dkv_subscriptions_version(store, hash);
    for (; s; s = s->next) {
        if (s->hash.tag != hash.tag || dkv_version_cmp(own, s->version) <= 0) continue;
        s->version = own;
        s->is_due = true;
        (void)dkv_timers_set(&all->timers, &s->timer, 0);
    }
}

void dkv_subscriptions_tick(dkv_subscriptions *all, const dkv_moment *at) {
    subscriber *s;
    while ((s = (subscriber *)dkv_timers_pop(&all->timers, at->now_ns))) {
        if (s->is_due) tell(at, s->link, (dkv_subscription){s->hash, s->version, false});
        end(all, s);
    }
}

void dkv_subscriptions_free(dkv_subscriptions *all) {
    for (size_t i = 0; i < all->timers.len; i++) free(all->timers.heap[i]);
    dkv_timers_free(&all->timers);
    dkv_map_free(&all->by_token);
}
