/* A replica's part of client tracking: each follower (follower.h) gets a *feed*, with a report for
 * each record that the replica stores. Repairs and the locks of transactions count too.
 *
 * 1. Reports leave only in the answer to a FOLLOW, so a slow follower fills no link, and the order
 *    of messages does not matter. The answer has all reports that wait.
 * 2. The replica holds a FOLLOW until it has a report, for DKV_FEED_HOLD_MS at most. Answers are
 *    some milliseconds apart, so that many writes share one.
 * 3. FOLLOW names the answer that the follower has got last. If that is not the latest one on this
 *    link, or more than DKV_FEED_BYTES_MAX have waited, the answer says that the feed is new.
 * 4. A feed ends when its follower has not asked for some seconds.
 * 5. If FOLLOW has a stem, the feed also names each matching key that gets a newer record or
 *    expires (feed_ends.h). */
#ifndef DKV_WATCH_FEED_H
#define DKV_WATCH_FEED_H

#include "replica/state.h"

#define DKV_FEED_HOLD_MS 400u

/* Handles a FOLLOW that has arrived on this link. */
void dkv_feeds_ask(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *message);

/* Begins or prolongs the feed for this node itself, which goes straight to dkv_effects.report.
 * Returns false if it did not exist: then reports are missing. */
bool dkv_feeds_keep_own(dkv_replica *replica, const dkv_moment *at, const dkv_stem *stem);

/* The own store has got a record of this key. */
void dkv_feeds_stored(dkv_replica *replica, dkv_key_hash hash);

/* Rule 5. */
void dkv_feeds_name(dkv_replica *replica, dkv_key_name name);

#endif
