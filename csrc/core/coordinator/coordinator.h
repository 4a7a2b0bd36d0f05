/* Requests for one key, at both ends: this node coordinates them for its clients, and serves the
 * coordinators among its peers. Transactions and watches send their requests here too.
 *
 * Writes (write.c): the coordinator first checks that enough replicas can take the write. If it
 * knows of an obstacle, it refuses the write before anything is written. Otherwise, in the same
 * step, it issues a version, applies the record to its own store and sends it to the other
 * replicas. It answers when as many replicas as the level asks for have the record on disk. A node
 * that is not a replica of the key forwards the write to one that is, or coordinates it as a relay.
 * A replica that cannot reach enough others lets one of them try (forward.c).
 * (Coordinators and levels: DeCandia et al., "Dynamo", SOSP 2007, section 4.5.)
 *
 * Reads at level ONE (read.c): the coordinator asks the owner. If the owner does not answer in
 * time, it also asks the next replica in ring order, and so on. If a replica answers that it has no
 * value, the coordinator asks all the others at once, unless that replica holds leases (leases.h).
 *
 * Reads at QUORUM and ALL (read_many.c): the coordinator asks all replicas, and takes the newest
 * record from as many answers as the level asks for. Before it answers, it makes sure that as many
 * replicas have that record on disk.
 *
 * NOT_FOUND needs the answer of at least one replica that is in sync (member/trust.h).
 *
 * A new version must be later than the stored one, which only a replica knows. So a relay needs the
 * answers of all replicas (relay.h). Any node can coordinate a read.
 *
 * The coordinator refuses a new key if it knows that the index of a replica which the write needs
 * is full. A write that has begun should not fail halfway, so a replica with a full index still
 * takes its key, but only as far as the reserve goes (DKV_RESERVE_STARTED in store/store.h). Beyond
 * that, it refuses every new key except the abort of a transaction (round/serve.c). */
#ifndef DKV_COORDINATOR_COORDINATOR_H
#define DKV_COORDINATOR_COORDINATOR_H

#include "replica/state.h"

/* Creates replica->coordinator. NO_MEMORY: call dkv_coordinator_del all the same. */
int dkv_coordinator_new(dkv_replica *replica);

/* Call it after dkv_replica_tasks_free. Accepts a replica without a coordinator. */
void dkv_coordinator_del(dkv_replica *replica);

/* ---- requests ---- */

/* Begins a valid request for one key that is no QUERY, unless the node has announced that it
 * leaves. The request is answered exactly once, perhaps before the call returns. */
void dkv_coordinator_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                           const dkv_request *asked);

/* The same, for a caller that has the hash of the key. */
void dkv_coordinator_begin_hashed(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                  const dkv_request *asked, dkv_key_hash hash);

/* Refuses a request because the node leaves (restart.h, rule 1). */
void dkv_coordinator_refuse_leaving(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                    dkv_op op);

/* Takes a valid QUERY. */
void dkv_query_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked);

/* Lists keys that this node holds. Answered exactly once, through effects->reply with `handle`. */
void dkv_listing_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                       const dkv_keys_request *asked);

/* ---- events ---- */

/* A peer would notice if this store were replaced: from now on the node coordinates writes. */
void dkv_replica_ready(dkv_replica *replica, const dkv_moment *at);

/* The replica has a new placement. NO_MEMORY. */
int dkv_coordinator_adopt(dkv_replica *replica);

/* All nodes have adopted this placement, and have ended their earlier requests. */
void dkv_coordinator_settle(dkv_replica *replica);

/* Wakes the requests that need not wait for `peer` any more. */
void dkv_coordinator_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* `peer` came UP or went DOWN. */
void dkv_coordinator_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* Handles a request of a peer, or a reply that belongs to no task. Returns false if the message is
 * none of these. */
bool dkv_coordinator_message(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                             uint16_t peer, const dkv_message *message);

/* Refuses the writes that have not begun. */
void dkv_coordinator_stop(dkv_replica *replica, const dkv_moment *at);

/* Lets a majority delete the key of this record: with DKV_IF_PRESENT if it still has the record's
 * end, with DKV_IF_ABSENT if it has expired. The caller repeats a failed deletion. */
void dkv_coordinator_delete_ended(dkv_replica *replica, const dkv_moment *at,
                                  const dkv_record *record, dkv_condition condition);

/* Ends or cancels the parked pops of the clients that have gone (parking.h, rule 5). */
void dkv_coordinator_clients_left(dkv_replica *replica, const dkv_moment *at);

/* Deletes keys whose countdown is over (replica/countdown.h), if the time for that has come. */
void dkv_coordinator_end_countdowns(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_coordinator_countdowns_due(const dkv_replica *replica);

/* True if all requests in flight have begun with the current placement. */
bool dkv_replica_is_drained(const dkv_replica *replica);

/* Begins to delete expired keys if they fill the disk, see reclaim.c. Call it from time to time. */
void dkv_replica_reclaim(dkv_replica *replica, const dkv_moment *at);

dkv_leave_phase dkv_replica_leave_phase(const dkv_replica *replica);

#endif
