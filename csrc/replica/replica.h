/* Replication: this node coordinates client requests, and stores records as a replica for its
 * peers.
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
 * A full index refuses new keys at the coordinator only. A replica takes every write that its
 * coordinator has accepted, because otherwise the write would fail halfway. So the writes in flight
 * can exceed the limit of the index. */
#ifndef DKV_REPLICA_REPLICA_H
#define DKV_REPLICA_REPLICA_H

#include "member/peers.h"
#include "replica/heal.h"
#include "ring/placement.h"
#include "store/store.h"
#include "value/value.h"

#define DKV_REQUESTS_MAX 65536u           /* client requests in flight in one node; more are BUSY */
#define DKV_FORWARDED_BYTES_MAX 67108864u /* of forwarded keys and values; more are BUSY */
#define DKV_SERVES_MAX 262144u            /* peers' requests in flight in one node; more are BUSY */

/* Store cookies from this number on do not belong to the replica. */
#define DKV_REPLICA_COOKIE_END (UINT64_C(1) << 63)

typedef struct dkv_replica dkv_replica;

typedef struct dkv_replica_options {
    dkv_placement *placement; /* borrows, like the pointers below; all must outlive the replica */
    dkv_store *store;
    dkv_peers *peers;
    dkv_trust *trust;
    const dkv_features *features;
    dkv_timing timing; /* without zeros */
    uint64_t seed;
    uint32_t hints_max;          /* 0 = DKV_HINTS_MAX, see heal.h */
    uint64_t repair_bytes_per_s; /* 0: see speed.h */
    bool scatters_updates;       /* see dkv_node_options, like the next two */
    bool is_crowded;
    dkv_command_run *run_script;
} dkv_replica_options;

/* *out is owned by the caller. NO_MEMORY. Writes that this node would coordinate wait until
 * dkv_replica_ready is called. */
int dkv_replica_new(const dkv_replica_options *options, dkv_replica **out);

/* Accepts NULL. */
void dkv_replica_del(dkv_replica *replica);

/* A peer would notice if this store were replaced: from now on the node coordinates writes. */
void dkv_replica_ready(dkv_replica *replica, const dkv_moment *at);

/* Continues with another placement, which must outlive the replica. The trust has adopted it
 * already. Requests that have begun keep theirs. NO_MEMORY: the replica cannot be used any more. */
int dkv_replica_adopt(dkv_replica *replica, const dkv_moment *at, dkv_placement *placement);

/* All nodes have adopted the placement and have ended earlier requests. While keys move, this node
 * now compares the records for which the change waits. */
void dkv_replica_settle(dkv_replica *replica, const dkv_moment *at);

/* Whether these comparisons have ended. */
bool dkv_replica_has_compared(const dkv_replica *replica);

/* Compare all records with all other replicas: `compare` because somebody has seen that replicas
 * differ, `begin_rounds` for node/horizon.c, which then asks whether the round with each peer has
 * ended. */
void dkv_replica_compare(dkv_replica *replica, const dkv_moment *at);
void dkv_replica_begin_rounds(dkv_replica *replica, const dkv_moment *at);
bool dkv_replica_round_ended(const dkv_replica *replica, uint16_t peer);

/* True if all requests in flight have begun with the current placement. */
bool dkv_replica_is_drained(const dkv_replica *replica);

/* This node was declared lost, so its records may be outdated: reads and lists fail from now on. */
void dkv_replica_give_up(dkv_replica *replica);

/* Begins to delete expired keys if they fill the disk, see reclaim.c. Call it from time to time. */
void dkv_replica_reclaim(dkv_replica *replica, const dkv_moment *at);

/* The node is stopping: writes that have not begun are refused, and healing ends. */
void dkv_replica_stop(dkv_replica *replica, const dkv_moment *at);

#define DKV_LEAVE_MS 2000u /* a node that stops waits so long for requests and for its peers */

/* How far a node is with stopping in order; restart.h lists the transitions. */
typedef enum dkv_leave_phase {
    DKV_LEAVE_STAYS,
    DKV_LEAVE_DRAINS,    /* it refuses new requests, and ends those that it has */
    DKV_LEAVE_ANNOUNCES, /* it waits until its peers no longer need it */
    DKV_LEAVE_LEFT,      /* its links may be closed */
} dkv_leave_phase;

/* The node is stopping, and tells its peers. `returns`: it will start again at once. At feature
 * level 1, this is the same as dkv_replica_stop, and the phase does not change. */
void dkv_replica_leave(dkv_replica *replica, const dkv_moment *at, bool returns);

dkv_leave_phase dkv_replica_leave_phase(const dkv_replica *replica);

/* The replica gets no further event, and its store is closed next. */
void dkv_replica_end(dkv_replica *replica);

/* Starts a client's request. It is answered exactly once, through effects->reply with `handle`. */
void dkv_replica_request(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                         const dkv_request *request);

/* Lists keys that this node holds. Answered exactly once, through effects->reply with `handle`. */
void dkv_listing_begin(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                       const dkv_keys_request *asked);

/* A message for which dkv_peers_message returned `peer`. */
void dkv_replica_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message);

/* `peer` came UP or went DOWN. */
void dkv_replica_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* An event of the store with a cookie below DKV_REPLICA_COOKIE_END. */
void dkv_replica_stored(dkv_replica *replica, const dkv_moment *at, const dkv_store_event *event);

/* The store has lost the record at `token`, because it was damaged. */
void dkv_replica_record_lost(dkv_replica *replica, uint64_t token);

/* This store was declared lost: all its shares are compared with the other replicas. */
void dkv_replica_compare_all(dkv_replica *replica);

/* `peer` was declared lost; the trust has recorded it already. */
void dkv_replica_declared_lost(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* What this node would answer to a peer's write of a new key now: 0, BUSY, NO_SPACE or
 * NO_MEMORY. */
int dkv_replica_write_err(const dkv_replica *replica);

void dkv_replica_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_replica_next_timer(const dkv_replica *replica);

typedef struct dkv_replica_counts {
    uint32_t requests;            /* client requests in flight */
    uint32_t serves;              /* peers' requests in flight */
    uint64_t gets, puts, deletes; /* client requests answered */
    uint64_t failed;              /* of these, answered with an error other than NOT_FOUND */
    uint32_t waits, waited_keys;  /* waiting reads, and their different keys (model/wait.h) */
    uint32_t subscriptions;       /* of peers, for their waiting reads */
    uint64_t listed_pages;        /* requests for a page of keys */
    uint64_t misses_alone;        /* reads that ended with the miss of one replica (leases.h) */
    uint64_t revoked;             /* leases that this node has revoked */
    /* See transaction.h: */
    uint64_t transactions, conflicts; /* of clients: applied, and answered with CONDITION */
    uint64_t aborted_attempts, resolved_attempts;
    uint64_t lock_waits; /* how often a request has found a key locked */
} dkv_replica_counts;

dkv_replica_counts dkv_replica_counts_get(const dkv_replica *replica);

void dkv_replica_heal_status(const dkv_replica *replica, dkv_heal_status *out);

/* Whether the record is the lock of a transaction. If so, it gets the state that the key had when
 * it was locked. */
bool dkv_record_unwrap_lock(dkv_record *record);

#endif
