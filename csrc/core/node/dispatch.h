/* Creates the parts of the replica (replica/replica.h), and hands each event to the part that it
 * concerns. New requests are checked here. */
#ifndef DKV_NODE_DISPATCH_H
#define DKV_NODE_DISPATCH_H

#include "replica/replica.h"

/* *out is owned by the caller. NO_MEMORY. Writes that this node would coordinate wait until
 * dkv_replica_ready is called. */
int dkv_replica_new(const dkv_replica_options *options, dkv_replica **out);

/* Accepts NULL. */
void dkv_replica_del(dkv_replica *replica);

/* Continues with another placement, which must outlive the replica. The trust has adopted it
 * already. Requests that have begun keep theirs. NO_MEMORY: the replica cannot be used any more. */
int dkv_replica_adopt(dkv_replica *replica, const dkv_moment *at, dkv_placement *placement);

/* All nodes have adopted the placement and have ended earlier requests. While keys move, this node
 * now compares the records for which the change waits. */
void dkv_replica_settle(dkv_replica *replica, const dkv_moment *at);

/* The node is stopping: writes that have not begun are refused, and healing ends. */
void dkv_replica_stop(dkv_replica *replica, const dkv_moment *at);

/* The node is stopping, and tells its peers. `returns`: it will start again at once. At feature
 * level 1, this is the same as dkv_replica_stop, and the phase does not change. */
void dkv_replica_leave(dkv_replica *replica, const dkv_moment *at, bool returns);

/* The replica gets no further event, and its store is closed next. */
void dkv_replica_end(dkv_replica *replica);

/* Starts a client's request. It is answered exactly once, through effects->reply with `handle`. */
void dkv_replica_request(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                         const dkv_request *request);

/* A message for which dkv_peers_message returned `peer`. */
void dkv_replica_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message);

/* This node has found `peer` silent or slow (member/suspicion.c). */
void dkv_replica_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* `peer` came UP or went DOWN. */
void dkv_replica_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* An event of the store with a cookie below DKV_REPLICA_COOKIE_END. */
void dkv_replica_stored(dkv_replica *replica, const dkv_moment *at, const dkv_store_event *event);

/* The store has lost the record at `token`, because it was damaged. */
void dkv_replica_record_lost(dkv_replica *replica, uint64_t token);

void dkv_replica_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_replica_next_timer(const dkv_replica *replica);

#endif
