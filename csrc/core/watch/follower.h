/* A node with tracking clients (redis/requests/tracking.h) is a *follower*: it fetches the feeds of
 * all members (feed.h), and passes their reports on. If some may be missing, it orders a *reset*,
 * which outdates all that its clients have cached. The replicas report, and not the coordinators,
 * because otherwise one dead node would stop all caching.
 *
 * 1. The follower sends the next FOLLOW as soon as it has an answer, or a new link.
 * 2. An answer covers all that the member had stored when the follower asked. A member is *silent*
 *    if the latest such time is DKV_SILENT_MS ago.
 * 3. A new feed, a new silence and a new cluster map each cause a reset.
 * 4. The follower is *blind* while the silent members are a majority of some key's replicas. Then
 *    it resets every second. Otherwise it hears of each write that a majority has.
 * 5. All feeds are new at first. So the follower *starts*: it lets its clients wait until the
 *    members have answered, or for a moment. One reset ends the start.
 * 6. It ends a minute after its last tracking client.
 * 7. For clients that track prefixes, it asks for names, until a minute after the last of them. It
 *    sends only the stem of all prefixes, so their number costs the members nothing. A prefix that
 *    the stem does not cover makes it start again.
 * 8. It passes on the names of every replica: after the first notice, a client may have read one
 *    that was behind. */
#ifndef DKV_WATCH_FOLLOWER_H
#define DKV_WATCH_FOLLOWER_H

#include "replica/state.h"

#define DKV_SILENT_MS 2000u

/* See DKV_EVENT_FOLLOW. */
void dkv_follower_begin(dkv_replica *replica, const dkv_moment *at, const dkv_slice *prefix);

/* See dkv_node_follows. */
int dkv_follower_state(const dkv_replica *replica);

/* Handles REPORTS. */
void dkv_follower_message(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                          const dkv_message *message);

void dkv_follower_peer_changed(dkv_replica *replica, uint16_t peer);

#endif
