/* Performs waiting reads (model/wait.h). dkv has no log of all changes, so the client's node reads
 * the key again whenever a replica says that it has a newer record. All waits for one key share
 * these reads, and the subscriptions at the replicas (subscriptions.h).
 *
 * Rules:
 * 1. Only a get at level QUORUM that began after a wait had arrived can end it with a new state.
 *    Such gets never go back, whichever nodes perform them.
 * 2. A key has one get at a time. It begins when the key is *dirty* and has a wait. The mark is
 *    cleared before the get begins.
 * 3. A new wait makes its key dirty, unless it knows the result of the latest get. A key outlives
 *    its last wait for a moment, so a client that waits again causes no get.
 * 4. After each get, the node subscribes at all replicas that it reaches, for records that are
 *    newer than the result. A replica that has one already reports it at once.
 * 5. A replica reports every record, also those of repairs. If the version is newer than the result
 *    of the latest get, the key is dirty. The get may miss a record that only a minority has. Then
 *    the node asks these replicas only for still newer ones, and the others report it later.
 * 6. A key becomes dirty when a link to one of its replicas breaks or opens, and with each new
 *    cluster map. The node keeps these links in use, so it notices a replica that is silent.
 * 7. A key with an end becomes dirty at that time. No record announces an expiry.
 * 8. A key whose get has failed becomes dirty after a pause.
 * 9. Each key becomes dirty DKV_REFRESH_MS after its latest get, which renews its subscriptions.
 *    That get also finds a deletion that the replicas had forgotten before the node subscribed.
 * 10. The clocks of nodes differ a little. So a value that a client has seen expire is no new state
 *    for it, even if it lives a moment longer at this node. */
#ifndef DKV_WATCH_WAITS_H
#define DKV_WATCH_WAITS_H

#include "replica/state.h"

/* Takes a valid WAIT of a client. */
void dkv_waits_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                     const dkv_request *asked);

/* The own store has got a record of this key. Call it only if replica->waits is set. */
void dkv_waits_stored(dkv_replica *replica, dkv_key_hash hash);

/* WATCH or CHANGED. */
void dkv_waits_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                       const dkv_message *message);

void dkv_waits_peer_changed(dkv_replica *replica, uint16_t peer);

/* The replica has a new placement. */
void dkv_waits_adopt(dkv_replica *replica);

/* The node stops: answers all waits, so that their clients go to other nodes. */
void dkv_waits_stop(dkv_replica *replica, const dkv_moment *at);

void dkv_waits_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_waits_next_timer(const dkv_replica *replica);

/* Frees everything without answering. */
void dkv_waits_free(dkv_replica *replica);

#endif
