/* Paxos rounds, in which a majority decides on conditional writes, and a replica's replies to the
 * requests of coordinators. */
#ifndef DKV_COORDINATOR_ROUND_INTERNAL_H
#define DKV_COORDINATOR_ROUND_INTERNAL_H

#include "coordinator/internal.h"

#define DKV_IDLE_MS 2u /* steps for which nobody waits may wait so long for company */

/* ---- update.c ---- */

/* Lets a majority decide on the write. Nothing was written yet, and its value is in `value_copy`.
 * These functions may end the write and free it. */
void dkv_update_begin(dkv_replica *replica, const dkv_moment *at, write_request *w);
void dkv_update_timer(dkv_replica *replica, const dkv_moment *at, write_request *w);

void dkv_rounds_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* Whether updates of the key are running whose result the own store does not have yet. */
bool dkv_rounds_will_write(const dkv_replica *replica, uint64_t token);

/* The bundle that has written this key has ended. */
void dkv_rounds_resume(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* The last steps of transactions leave with the next round or bundle of any key, and share its
 * messages and syncs. A request that needs their key begins such a round. */
void dkv_rounds_wake_idle(dkv_replica *replica, const dkv_moment *at);

/* ---- serve.c ---- */

/* Whether the index has no room for a peer's record, not even in its reserve. */
bool dkv_serve_overflows(const dkv_store *store, dkv_key_hash hash, const dkv_record *record);

/* Whether the ballot is ahead of the cluster's time. */
bool dkv_serve_is_from_future(dkv_replica *replica, const dkv_moment *at, dkv_version ballot);

/* Stores the record of an APPLY or of a peer's bundle, and tells whom it concerns. `cookie` is for
 * dkv_store_apply. *needs is false if the record is late, and this node has forgotten its key. */
int dkv_serve_store(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                    const dkv_message *message, uint64_t cookie, dkv_store_applied *out,
                    bool *needs);

void dkv_serve_reply_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                           uint64_t message_id, int err, const dkv_store_applied *applied);

void dkv_serve_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message);
/* Goes on with an APPLY that has waited for pages (heal/arrivals.h). Link 0: from this node. */
void dkv_serve_held(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                    const dkv_message *message, int err);
void dkv_serve_fetch(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message);
void dkv_serve_sums(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_list(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_cancel(dkv_replica *replica, dkv_link link, const dkv_message *message);

#endif
