/* Replication: the options, limits and counters of a node's replica. Its parts, from the lowest up:
 *
 * - replica/state.h: what all of them share
 * - heal/heal.h: makes replicas identical
 * - coordinator/coordinator.h: one request for one key, at both ends
 * - transaction/transaction.h: several keys
 * - watch/waits.h: reads that wait for a change
 * - snapshot/snapshot.h: the state of one moment
 *
 * node/dispatch.h creates them, and hands each event to its part. */
#ifndef DKV_REPLICA_REPLICA_H
#define DKV_REPLICA_REPLICA_H

#include "member/peers.h"
#include "ring/placement.h"
#include "store/store.h"
#include "value/value.h"

#define DKV_REQUESTS_MAX 65536u           /* client requests in flight in one node; more are BUSY */
#define DKV_FORWARDED_BYTES_MAX 67108864u /* of forwarded keys and values; more are BUSY */
#define DKV_SERVES_MAX 262144u            /* peers' requests in flight in one node; more are BUSY */
#define DKV_HEAL_SERVES_MS 1000u          /* clients count as served for so long after a request */

/* Store cookies from this number on do not belong to the replica. */
#define DKV_REPLICA_COOKIE_END (UINT64_C(1) << 63)

typedef struct dkv_replica dkv_replica;

typedef struct dkv_replica_options {
    dkv_placement *placement; /* borrows, like the pointers below; all must outlive the replica */
    dkv_store *store;
    dkv_peers *peers;
    dkv_trust *trust;
    const dkv_features *features;
    struct dkv_broadcast *broadcast; /* only for the hooks that publish */
    dkv_timing timing;               /* without zeros */
    uint64_t seed;
    uint32_t hints_max;          /* 0 = DKV_HINTS_MAX, see heal/heal.h */
    uint64_t repair_bytes_per_s; /* 0: see speed.h */
    struct dkv_pool *pool;       /* borrows */
    bool scatters_updates;       /* see dkv_node_options, like the rest */
    bool is_crowded;
    bool is_cramped;
    uint32_t leaf_bytes;
    uint32_t sweep_ms;
    dkv_command_run *run_script;
} dkv_replica_options;

#define DKV_LEAVE_MS 2000u /* a node that stops waits so long for requests and for its peers */

/* How far a node is with stopping in order; coordinator/request/restart.h lists the transitions. */
typedef enum dkv_leave_phase {
    DKV_LEAVE_STAYS,
    DKV_LEAVE_DRAINS,    /* it refuses new requests, and ends those that it has */
    DKV_LEAVE_ANNOUNCES, /* it waits until its peers no longer need it */
    DKV_LEAVE_LEFT,      /* its links may be closed */
} dkv_leave_phase;

typedef struct dkv_replica_counts {
    uint32_t requests;            /* client requests in flight */
    uint32_t serves;              /* peers' requests in flight */
    uint64_t gets, puts, deletes; /* client requests answered */
    uint64_t failed;              /* of these, answered with an error other than NOT_FOUND */
    uint32_t waits, waited_keys;  /* waiting reads, and their different keys (model/wait.h) */
    uint32_t subscriptions;       /* of peers, for their waiting reads */
    uint64_t listed_pages;        /* requests for a page of keys */
    uint64_t misses_alone;        /* reads that ended with the miss of one replica
                                     (coordinator/lease/leases.h) */
    uint64_t revoked;             /* leases that this node has revoked */
    uint64_t fetched_pages;       /* that walks have stored (heal/walk.h) */
    /* See transaction/transaction.h: */
    uint64_t transactions, conflicts; /* of clients: applied, and answered with CONDITION */
    uint64_t aborted_attempts, resolved_attempts;
    uint64_t lock_waits; /* how often a request has found a key locked */
    /* See model/weight.h: */
    uint32_t heavy, held; /* heavy requests, and those that wait for one */
    uint64_t heavy_begun;
    uint32_t cache_waiters; /* writes that wait for evictions (coordinator/outcome/caches.h) */
    /* Requests in doubt that were found to be applied, or were repeated
     * (coordinator/outcome/doubt.h): */
    uint64_t traced, repeated;
} dkv_replica_counts;

#endif
