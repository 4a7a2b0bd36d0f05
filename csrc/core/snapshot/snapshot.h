/* A snapshot is a state that a power cut of all nodes could have left at one moment. It has every
 * write that was confirmed at QUORUM or ALL by then, none that began later, and each transaction
 * wholly or not at all. Nodes do not stop sending for it: their disks only seem slow for a moment.
 * Nothing is written for a snapshot, and writes carry nothing for it.
 *
 * Taking it (starter.c, witness.c):
 * 1. Any node can be the *starter*. It opens links to all members, and sends HOLD with a new id.
 * 2. A node with the same map makes a cut (store/cuts.h), notes its shares that prove absence, and
 *    *holds*: it confirms no later record. Reads at QUORUM, rounds and offers count only confirmed
 *    records, so nothing depends on those.
 * 3. When all have answered, or after DKV_HOLD_WAIT_MS, the starter sends RELEASE to those that
 *    have, and DROP to the others. This is the snapshot's moment.
 * 4. After DKV_HOLD_MS without RELEASE, or before it closes its store, a node ends its hold and
 *    drops its cut. It refuses a copy of its latest HOLD. One that gets RELEASE while it holds is a
 *    *witness* if the starter learns of that, and names it in the handle. So all witnesses held at
 *    the moment, whatever the clocks do. No other cut counts, or readers would differ by rule 7.
 * 5. Each set of replicas that reads ask needs a majority of witnesses. Otherwise the starter tries
 *    again, and doubles both times, up to three times. After a hold, a node refuses other snapshots
 *    for ten times as long.
 * 6. A witness ends a snapshot at the client's END, DKV_SNAPSHOT_KEEP_MS after its last use,
 *    with any new map, and when its cut is lost. Of its DKV_CUTS_MAX, the last one is for admins.
 *
 * Reading it (span.c, reading.c):
 * 7. A witness counts only in the shares that it has noted. A key's record is the one that a
 *    majority of its replicas has in their cuts, or else the newest one of all its witnesses. So a
 *    record that one node alone has may count, because an absent replica may have confirmed it too.
 *    Except for decisions, replicas without a value agree, whatever tombstones they have.
 * 8. If a witness is gone, the newest record of a majority is enough, but never for a decision: two
 *    locks could get different answers. That read fails instead.
 * 9. A lock stands for the key's change if its decision is a commit, and otherwise for the state in
 *    the lock. A key without the lock stays as it is. Nothing is resolved or written back.
 * 10. Keys expire by the time in the handle. A starter whose time is only a guess (member/clocks.c)
 *    takes no snapshot: a fast clock would leave living keys out.
 * 11. Pages never change, so ordinary loads get them, also from cuts (replica/loads.h). A client
 *    reads a collection without a flat form by DKV.DUMP (value/dump.h).
 *
 * Backups compare their keys with single cuts (comparing.c, fetching.c, model/backup.h).
 *
 * The client gets a *handle*, with little-endian integers:
 *
 *     id 8, epoch 8, time in ms since 1970 8, a bit for each database in use 4,
 *     a bit for each member number that is a witness */
#ifndef DKV_SNAPSHOT_SNAPSHOT_H
#define DKV_SNAPSHOT_SNAPSHOT_H

#include "model/snapshot.h"
#include "replica/replica.h"

#define DKV_HOLD_WAIT_MS 20u
#define DKV_HOLD_MS 50u
#define DKV_SNAPSHOT_KEEP_MS 30000u

/* The places in a handle. */
#define DKV_HANDLE_EPOCH 8u
#define DKV_HANDLE_TIME 16u
#define DKV_HANDLE_DATABASES 24u

/* Answered exactly once, through effects->reply with `handle`. */
void dkv_snapshot_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                        const dkv_snapshot_request *asked);

/* Answers a peer's CUT. */
void dkv_witness_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                       const dkv_message *message);

/* Ends the hold, and drops all cuts. */
void dkv_witness_drop_all(dkv_replica *replica);

/* Call it after dkv_replica_tasks_free. */
void dkv_witness_del(dkv_replica *replica);

#endif
