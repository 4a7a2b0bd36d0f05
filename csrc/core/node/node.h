/* A node of the cluster as a state machine without I/O.
 *
 * Events enter through dkv_node_step. During the step, the node acts by calling the functions of
 * dkv_effects. Time arrives in the event, randomness comes from a seed. The same object code runs
 * on real sockets and disks (host/) and in the simulator (sim/). One thread owns a node. */
#ifndef DKV_NODE_NODE_H
#define DKV_NODE_NODE_H

#include <stdbool.h>
#include <stdint.h>

#include "heal/heal.h"
#include "member/peers.h"
#include "member/trust.h"
#include "model/caches.h"
#include "model/deadlines.h"
#include "model/disk.h"
#include "model/effects.h"
#include "model/message.h"
#include "model/request.h"
#include "replica/replica.h"
#include "replica/settings.h"
#include "ring/rings.h"
#include "store/store.h"
#include "value/value.h"

typedef struct dkv_node dkv_node;

typedef enum dkv_event_kind {
    /* Time has passed, or a batch of other events has ended: fires due timers and hands out disk
     * jobs. The host sends a TICK after each batch, and at the latest at dkv_node_next_timer. */
    DKV_EVENT_TICK,
    DKV_EVENT_REQUEST, /* a client's request; answered by exactly one `reply` with its handle */
    DKV_EVENT_LIST,    /* a client's request for a list of keys; likewise */
    /* A client publishes, or wants to subscribe. Answered by one `reply` with its handle: with the
     * receivers in `number`, or when the subscription may be confirmed. After an error, nothing was
     * sent. A question gets the answers of all members in `value`, one after the other. */
    DKV_EVENT_BROADCAST,
    DKV_EVENT_LINK_OPENED,   /* a link opened with `connect` is ready */
    DKV_EVENT_LINK_ACCEPTED, /* a peer opened `link` */
    DKV_EVENT_LINK_CLOSED,   /* `link`, of either kind, was closed or could not be opened */
    DKV_EVENT_MESSAGE,       /* `message` arrived on `link` */
    DKV_EVENT_DISK_DONE,     /* `job` was performed */
    DKV_EVENT_DECLARE_LOST,  /* the operator declares that the store of a member is gone for good;
                                answered by one `reply` with its handle when that is durable */
    DKV_EVENT_CHANGE,        /* the operator wants another cluster map; answered by one `reply` with
                                its handle when the change has begun, or is refused */
    DKV_EVENT_UPGRADE,       /* the operator finishes or cancels an upgrade; answered like CHANGE */
    DKV_EVENT_COMPARE,       /* somebody has seen that replicas differ: compares all shares now */
    DKV_EVENT_CLIENTS_LEFT,  /* requests with `may_park` may no longer be awaited */
    DKV_EVENT_PROBE,     /* somebody asks whether the node is ready: it looks for another member */
    DKV_EVENT_OBSERVE,   /* somebody needs the dkv_node_presence of member `observed` */
    DKV_EVENT_REGISTRY,  /* the answer to dkv_effects.ask_registry, or an error */
    DKV_EVENT_STOP,      /* the node is stopping: see dkv_node_leave_phase */
    DKV_EVENT_SNAPSHOT,  /* a client takes or reads a snapshot; answered like LIST */
    DKV_EVENT_FOLLOW,    /* a client turns tracking on: see dkv_node_follows */
    DKV_EVENT_BARRIER,   /* a client waits for copies of its writes: see node/barrier.h */
    DKV_EVENT_DISMISSED, /* the host has sent its clients away: see node/departure.h */
    DKV_EVENT_ERASE,     /* the operator begins or polls an erasure: see node/erasure.h */
} dkv_event_kind;

/* What the registry has answered. All slices borrow for the step. */
typedef struct dkv_registry_answer {
    int err;          /* it did not answer, and may have stored the map, or will do so later */
    dkv_slice detail; /* the reason for `err` */
    bool is_known;    /* it had the map with the checksum `known` */
    dkv_slice map;    /* the map that it has now; empty: still the known one, or none */
} dkv_registry_answer;

typedef struct dkv_event {
    dkv_event_kind kind;
    int64_t now_ns;   /* monotonic; read after the request or message has arrived */
    uint64_t wall_ms; /* since 1970; may jump */
    bool was_stopped; /* the process has not run for DKV_STOPPED_MS before this event */
    union {
        struct {
            uint64_t handle;            /* chosen by the host to identify the request */
            const dkv_request *request; /* borrows for the step */
        } request;
        struct {
            uint64_t handle;                 /* as for a request */
            const dkv_keys_request *request; /* borrows for the step */
        } list;
        struct {
            uint64_t handle;                     /* as for a request */
            const dkv_snapshot_request *request; /* borrows for the step */
        } snapshot;
        struct {
            uint64_t handle;                    /* as for a request */
            const dkv_publication *publication; /* borrows for the step; NULL: subscribes */
        } broadcast;
        struct {
            dkv_link link;            /* LINK_* */
            const char *link_trouble; /* LINK_CLOSED: see dkv_peers_link_closed */
        };
        struct {
            dkv_link link;
            const dkv_message *message; /* borrows for the step */
        } message;
        dkv_disk_job *job;            /* DISK_DONE: returned to the node */
        bool is_behind;               /* TICK: other events have happened already and follow soon */
        uint16_t observed;            /* OBSERVE: see dkv_peers_observe */
        struct dkv_copies_poll *poll; /* BARRIER: the step fills in its results */
        bool returns;                 /* STOP: the node will start again at once */
        struct {
            uint64_t handle;  /* as for a request */
            dkv_slice member; /* id of the lost member; borrows for the step */
            bool in_map;      /* instead, the members decide that the running change goes on without
                                 it (dkv_map_lose); answered like CHANGE */
        } declare_lost;
        struct {
            uint64_t handle;            /* as for a request */
            const dkv_cluster_map *map; /* see dkv_map_edit; NULL: cancels; borrows */
        } change;
        struct {
            uint64_t handle; /* as for a request */
            bool cancels;
        } upgrade;
        dkv_registry_answer registry;
        struct dkv_erasure_poll *erasure; /* ERASE: the step fills in its results */
        const dkv_slice *prefix; /* FOLLOW: the client needs the names of these keys; or NULL */
    };
} dkv_event;

typedef struct dkv_node_options {
    const dkv_cluster_map *map; /* copied; not used if `ring` is set */
    const dkv_ring *ring; /* borrows, so that many nodes can share one; NULL: built from `map` */
    dkv_rings *rings; /* borrows, so that the nodes of one thread share those of later maps; NULL:
                         the node has its own */
    const char *id;   /* id of this node in the map */
    dkv_store *store; /* open; takes on success */
    uint64_t seed;
    dkv_timing timing;           /* zeros for the defaults */
    uint32_t hints_max;          /* most hints in this node; 0 for the default, see heal/heal.h */
    uint64_t repair_bytes_per_s; /* speed of repairs while clients are served; 0: it adapts */
    uint64_t heavy_bytes;        /* for heavy requests (model/pool.h); 0: the default */
    uint8_t feature_level;       /* the highest one that it supports; 0: that of this build */
    bool takes_addresses;        /* those in `map` replace the ones in the store, for good */
    bool scatters_updates; /* for tests: conditional writes of a key do not meet at one coordinator,
                              so they disturb each other */
    bool is_crowded; /* for tests: always, also in a small cluster (coordinator/request/relay.h) */
    bool is_cramped; /* for tests: attempts have few steps in flight, and stage most values.
                        Light requests have tiny limits, and heavy ones tiny slices */
    uint32_t leaf_bytes; /* for tests: tiny pages and small batches of them; 0: DKV_LEAF_BYTES */
    uint32_t sweep_ms;   /* for tests; 0: DKV_SWEEP_MS (heal/sweeps.h) */
    dkv_command_run *run_script; /* the interpreter, see dkv_context; NULL: scripts fail */
    uint32_t late_ms;            /* for tests, see pubsub/fanout.h; 0: DKV_LATE_MS */
} dkv_node_options;

/* *out is owned by the caller. Errors: INVALID if the map is not valid or has no member `id`;
 * PROTOCOL if the store's facts cannot be read; EPOCH if the store was filled under another map;
 * NO_MEMORY. */
int dkv_node_new(const dkv_node_options *options, dkv_node **out);

/* Checks whether dkv_node_new would accept a store with these facts. The same errors. */
int dkv_node_check_facts(const dkv_cluster_map *map, const char *id, uint64_t store_id,
                         dkv_slice facts);

/* Frees the node and its store (memory only: see dkv_store_del). Accepts NULL. */
void dkv_node_del(dkv_node *node);

void dkv_node_step(dkv_node *node, const dkv_event *event, const dkv_effects *effects);

/* When the next DKV_EVENT_TICK is due at the latest (monotonic ns), INT64_MAX if never. */
int64_t dkv_node_next_timer(const dkv_node *node);

/* The cluster map, and where it places keys. Both borrow until the next step. */
const dkv_cluster_map *dkv_node_map(const dkv_node *node);
const dkv_placement *dkv_node_placement(const dkv_node *node);

/* The feature level of the cluster, as far as this node knows: it may produce data of this level.
 */
uint8_t dkv_node_feature_level(const dkv_node *node);

/* Whether clients may mark their tickets (model/ticket.h). */
bool dkv_node_takes_marked(const dkv_node *node);

/* Whether the cluster cannot honour the ticket of this client's request. */
bool dkv_node_refuses_ticket(const dkv_node *node, const dkv_request *request);

/* Whether the node is cut off, or has slow links or a slow disk, so that clients should leave it.
 */
bool dkv_node_ails(const dkv_node *node, int64_t now_ns);

/* Whether the node holds back the scripts of a busy queue by itself (transaction/gate.c). */
bool dkv_node_has_gates(const dkv_node *node);

/* The id of the absent member for which many deletions wait, or an empty string. Borrows. */
const char *dkv_node_purge_awaits(const dkv_node *node);

/* The bytes of values that the node is reading from its store, or holds for requests in flight. */
uint64_t dkv_node_value_bytes(const dkv_node *node);

/* Its copy of the cluster's settings. Borrows. */
const dkv_settings_copy *dkv_node_settings(const dkv_node *node);

dkv_cache_status dkv_node_cache(const dkv_node *node, uint8_t database);

/* Whether its store has all votes that this node has given on the next map. */
bool dkv_node_remembers_votes(const dkv_node *node);

/* The time with which the node works if the machine's wall clock shows `wall_ms`. */
uint64_t dkv_node_time(const dkv_node *node, int64_t now_ns, uint64_t wall_ms);

/* That time in microseconds, for TIME. The node gives each only once (replica/given_time.h). */
uint64_t dkv_node_give_time_us(dkv_node *node, int64_t now_ns, uint64_t wall_ms);

/* Whether this node has to keep the records of keys with this token. */
bool dkv_node_is_replica(const dkv_node *node, uint64_t token);

/* Whether the node has lost nothing of the key's share, and has fetched it if it is new there. */
bool dkv_node_has_share(const dkv_node *node, uint64_t token);

/* Whether it still gets these records from their former replicas, in a change of the cluster. */
bool dkv_node_is_filling(const dkv_node *node, uint64_t token);

dkv_store *dkv_node_store(dkv_node *node);

/* Whether its own index is full, or a peer has said that about itself. */
bool dkv_node_knows_full_index(const dkv_node *node);

/* True if nothing is in flight: no request, no record that is not synced, no disk job. To stop a
 * node, send it no more requests and step it until it is idle. */
bool dkv_node_idle(const dkv_node *node);

/* How far the node is with telling its peers that it stops (coordinator/request/restart.h). If it
 * is still DKV_LEAVE_STAYS after DKV_EVENT_STOP, it tells them nothing: close its links when it is
 * idle. */
dkv_leave_phase dkv_node_leave_phase(const dkv_node *node);

/* Closes the store of a node without disk jobs in flight, see dkv_store_close_clean. The node
 * ignores all later events. */
int dkv_node_close(dkv_node *node, dkv_disk_run run, void *disk);

/* How the registry of the cluster map is, as far as a node knows. */
typedef enum dkv_registry_state {
    DKV_REGISTRY_UNKNOWN, /* it has not answered yet, or the members vote instead */
    DKV_REGISTRY_AGREES,  /* it has the same map as the node */
    DKV_REGISTRY_SILENT,  /* it does not answer: the cluster cannot change */
    DKV_REGISTRY_OLDER,   /* it has lost a later map, which the node is storing there again */
    DKV_REGISTRY_FOREIGN, /* it has a map that does not belong to this cluster */
} dkv_registry_state;

typedef struct dkv_node_status {
    uint16_t self;     /* index in the map */
    bool in_sync;      /* this store has lost nothing that it confirmed */
    bool clock_off;    /* more than DKV_DRIFT_MAX_MS off most peers, whose time it uses instead */
    uint32_t requests; /* client requests in flight */
    uint64_t transactions, conflicts, aborted_attempts, resolved_attempts, lock_waits;
    uint32_t heavy, held;                       /* see dkv_replica_counts */
    uint32_t cache_waiters;                     /* likewise */
    uint64_t heavy_begun, heavy_bytes;          /* likewise; the used part of the pool */
    uint64_t traced, repeated;                  /* see dkv_replica_counts */
    uint32_t waits, waited_keys, subscriptions; /* see dkv_replica_counts */
    uint64_t gets, puts, deletes;               /* client requests answered since the start */
    uint64_t failed; /* of these, answered with an error other than NOT_FOUND */
    uint64_t listed_pages, misses_alone, leases_revoked; /* see dkv_replica_counts */
    uint64_t scrub_ms; /* end of the last scrub pass, since 1970; 0: none since the start */
    dkv_store_stats store;
    dkv_heal_status heal;
    uint64_t published;      /* by its clients, since the start */
    uint32_t shares;         /* shares of this node */
    uint32_t shares_in_sync; /* of these, in sync */
    bool
        caught_up; /* it has the writes that it missed, and is not cut off: another node may stop */
    bool is_cut_off; /* it reaches no other member */
    bool is_ready;   /* for the next cluster map, see node/steps.c */
    dkv_features features;
    uint8_t highest_feature_level; /* that it supports */
    dkv_registry_state registry;
    uint64_t forgotten_ms;       /* deletions up to this time are forgotten, since 1970; 0: none */
    uint64_t deletions_delay_ms; /* how long a member has kept the others from forgetting deletions,
                                    if this node is the one that asks the members; 0: none does */
    uint16_t deletions_wait_for; /* that member */
    uint64_t waiting_deletions;  /* tombstones and expired values in the store; an estimate */
    uint64_t left_behind;        /* members without which deletions are being forgotten */
} dkv_node_status;

void dkv_node_status_get(const dkv_node *node, dkv_node_status *out);

/* This field of the status. */
uint64_t dkv_node_misses_alone(const dkv_node *node);
uint32_t dkv_node_heavy_requests(const dkv_node *node);
uint32_t dkv_node_heavy_commits(const dkv_node *node); /* those that have sent their commit */
dkv_pool *dkv_node_pool(dkv_node *node);

/* Whether the request with this handle waits for the locks of a heavy one, or for evictions. */
bool dkv_node_holds(const dkv_node *node, uint64_t handle);

/* This node's shares and which of them are in sync; borrows from the node. */
const dkv_trust *dkv_node_trust(const dkv_node *node);

/* How this node sees member `peer`; it sees itself as UP. */
dkv_reach dkv_node_reach(const dkv_node *node, uint16_t peer);

/* After DKV_EVENT_FOLLOW: 0 if tracked reads may begin. BUSY: they may after the next
 * dkv_effects.reset (watch/follower.h). NO_MEMORY. */
int dkv_node_follows(const dkv_node *node);

/* Whether keyspace notifications are on in the node's copy of the settings, or one has come since
 * that copy was read. The latest came at `notified_ns` (0: never). */
bool dkv_node_has_notifications(const dkv_node *node, int64_t notified_ns);

/* See dkv_peers_lags. */
bool dkv_node_peer_lags(const dkv_node *node, int64_t now_ns, uint16_t peer);

typedef enum dkv_presence {
    DKV_PRESENCE_UNSURE, /* nothing has come from it lately: DKV_EVENT_OBSERVE finds out */
    DKV_PRESENCE_THERE,
    DKV_PRESENCE_GONE, /* it is DOWN, or is about to stop or to leave the cluster */
} dkv_presence;

/* Whether clients can be sent to another member. */
dkv_presence dkv_node_presence(const dkv_node *node, int64_t now_ns, uint16_t peer);

/* What this node has sent to another one, and how their clocks differ. */
dkv_peer_activity dkv_node_peer_activity(const dkv_node *node, uint16_t peer);

#endif
