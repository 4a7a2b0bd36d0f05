/* How a node reads the cluster's settings, and changes the cluster's keys (model/settings.h).
 *
 * 1. A node reads the settings at level QUORUM, twice a second while it takes writes of clients or
 *    stores records. Only writes depend on them, so a node that is idle or only serves reads stays
 *    quiet. It needs links only to the replicas of that key. No request waits for such a read.
 *    In a large cluster, only records that come after a long, random pause cause a read: one burst
 *    would let all members open these links at once.
 * 2. A node that starts with records reads once. A read that fails is repeated a few times, and
 *    again whenever a peer comes up.
 * 3. A change is a command on which a majority decides. It may use the reserve of a full store,
 *    because that is when operators declare a cache.
 * 4. Its answer waits for DKV_CONFIRM_MS, until no earlier copy is fresh. A load of a library that
 *    is confirmed already does not wait (value/functions.h). If the deadline comes first, the
 *    outcome is unknown, unless the client waits long (coordinator/outcome/patience.h).
 * 5. Meanwhile, the node *nudges* all members that it can reach, so that idle ones read the new
 *    settings too: they may have keys to evict, or keys that will expire. A nudge is a FETCH of a
 *    key that never exists. A member that misses it learns of the change by rule 1.
 * 6. Only metrics depend on the report of a backup, so its answer does not wait. While a node knows
 *    of a backup, it also reads twice a minute. Otherwise an idle node that has missed the end of
 *    that backup would call it late for ever. */
#ifndef DKV_NODE_SETTINGS_H
#define DKV_NODE_SETTINGS_H

#include "replica/state.h"

#define DKV_CHANGES_MAX 256u /* of the settings, in flight in one node; more are BUSY */

/* Sets replica->settings_reader, which the caller frees after all tasks. NO_MEMORY. */
int dkv_settings_new(dkv_replica *replica);

void dkv_settings_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_settings_next_timer(const dkv_replica *replica);
void dkv_settings_peer_changed(dkv_replica *replica, uint16_t peer);

/* Takes note of a FETCH, which may be a nudge. */
void dkv_settings_note_fetch(dkv_replica *replica, const dkv_message *message);

/* Whether one of the node's requests is its own read of the settings. */
bool dkv_settings_is_reading(const dkv_replica *replica);

/* Checks a client's request for one of the cluster's keys. Returns false if it has refused it.
 * Otherwise the caller begins `asked` with `to`, both of which may have changed. */
bool dkv_settings_admit(dkv_replica *replica, const dkv_moment *at, reply_to *to,
                        dkv_request *asked);

#endif
