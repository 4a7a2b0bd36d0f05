/* A replica's part of waiting reads (waits.h): the peers that want to hear of a newer record.
 *
 * A peer has one subscription for a key. It ends with its first CHANGED, so a replica never sends
 * more of these than it has received WATCH. It also ends when the peer asks for that, or has not
 * renewed it for DKV_SUBSCRIPTION_MS: the peer may have gone. */
#ifndef DKV_WATCH_SUBSCRIPTIONS_H
#define DKV_WATCH_SUBSCRIPTIONS_H

#include "base/map.h"
#include "base/timers.h"
#include "model/effects.h"
#include "store/store.h"

#define DKV_SUBSCRIPTION_MS 30000u

/* All zero is a valid empty set. */
typedef struct dkv_subscriptions {
    dkv_map by_token;  /* the first subscription of a list */
    dkv_timers timers; /* each subscription has one */
} dkv_subscriptions;

static inline uint32_t dkv_subscriptions_count(const dkv_subscriptions *all) {
    return (uint32_t)all->timers.len;
}

/* Handles a WATCH that has arrived on this link. */
void dkv_subscriptions_ask(dkv_subscriptions *all, const dkv_moment *at, const dkv_store *store,
                           dkv_link link, uint16_t peer, const dkv_subscription *asked);

/* The store has got a record of this key. The next tick tells the peers. */
void dkv_subscriptions_stored(dkv_subscriptions *all, const dkv_store *store, dkv_key_hash hash);

void dkv_subscriptions_tick(dkv_subscriptions *all, const dkv_moment *at);
void dkv_subscriptions_free(dkv_subscriptions *all);

/* The version of the store's record of a key; none if it has no record. */
dkv_version dkv_subscriptions_version(const dkv_store *store, dkv_key_hash hash);

#endif
