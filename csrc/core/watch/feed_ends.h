/* Names the keys that expire in the feeds (feed.h). An expiry stores no record, and a client that
 * tracks a prefix may have read the key on any connection, so only the replicas know of it.
 *
 * 1. While followers ask for names, the replica has a timer for each matching key with an end.
 * 2. When their stems cover more keys than before, a pass finds those that are stored already.
 * 3. Timers may take a quarter of the index's limit, in addition. Beyond that, the earliest ones
 *    stay, and another pass begins in time for the first one that is missing.
 * 4. The record of a hash tells only when its first field ends; the other ends may be in pages. So
 *    at each end the replica *asks* for the next one, with a query like that of a tracking client.
 *    It names the key after the reply, which covers the fields that have ended meanwhile. */
#ifndef DKV_WATCH_FEED_ENDS_H
#define DKV_WATCH_FEED_ENDS_H

#include "replica/state.h"

/* A follower asks for the names with this stem. Sets replica->feed_ends for some seconds. */
void dkv_feed_ends_keep(dkv_replica *replica, const dkv_moment *at, dkv_slice stem);

/* This is now the newest record of a client's key, and replica->feed_ends exists. */
void dkv_feed_ends_note(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record);

#endif
