/* Shared by the files of csrc/core/node:
 *
 * - node.c: creation and events
 * - status.c: what hosts ask between two steps
 * - readiness.c: answers whether the node is ready
 * - upgrade.c: raises the feature level when an operator asks for it
 * - change.c: changes of the cluster map that operators and other members ask for
 * - steps.c: the steps of a change
 * - votes.c: votes on the next map
 * - adopt.c: adopts it
 * - origin.c: stops a node whose store has begun a second cluster
 * - departure.c: drains a node that is removed
 * - features.c: the feature level as this node knows it, and the promise of its store
 * - questions.c: how often other members are asked
 * - registry.c: lets a registry decide on cluster maps
 * - surplus.c: removes records that have moved to other nodes
 * - horizon.c: agrees on the time up to which deletions are forgotten
 * - absence.c: lets that time pass members that stay away
 *
 * dispatch.h, facts.h and register.h do not use this header. */
#ifndef DKV_NODE_INTERNAL_H
#define DKV_NODE_INTERNAL_H

#include "coordinator/coordinator.h"
#include "node/dispatch.h"
#include "node/facts.h"
#include "node/node.h"
#include "node/origin.h"
#include "node/register.h"
#include "pubsub/broadcast.h"

#define DKV_AGAIN_MS 200u    /* until other members are asked the same again */
#define DKV_BALLOTS_MAX 16u  /* votes that wait for the disk; more are not answered */
#define DECLARATIONS_MAX 16u /* declarations that wait for the disk; more are refused as BUSY */

/* A DECLARE_LOST event that is answered when `changes` of the trust are durable. */
typedef struct declaration {
    uint64_t handle;
    uint64_t changes;
} declaration;

/* A vote that is answered when `changes` of the trust are durable. */
typedef struct dkv_ballot {
    dkv_link link; /* 0: this node's own */
    uint64_t id;
    uint64_t ballot;
    bool accepts; /* it was asked to accept a map, not only for a promise */
    uint64_t changes;
} dkv_ballot;

/* A change of the cluster map, as far as this node has to do with it (change.c). */
typedef struct dkv_change {
    dkv_voter voter;
    dkv_memory memory;
    dkv_ballot ballots[DKV_BALLOTS_MAX];
    unsigned n_ballots;
    dkv_proposal proposal;
    dkv_buf asked;        /* the map that an operator wants, encoded; empty: none */
    uint64_t asked_epoch; /* of that map */
    uint64_t handle;      /* of the operator's request */
    bool cancels;         /* the request is to cancel the running change */
    bool awaits_level;    /* that map is not proposed yet, see dkv_features_are_pending */
    uint8_t *arrived;     /* by member: how far it is with the current map, see change.c */
    bool has_settled;     /* no member works under an earlier map any more */
    int64_t look_ns;      /* when to look for another driver, unless this one asks again */
    int64_t *again_ns;    /* by member: not before this, it is asked the same again; NULL: nobody
                             was asked */
    uint64_t adopted_changes; /* when these are durable, so is the current map */
    uint64_t refused_sum;     /* checksum of the last map that was refused, and logged */
    dkv_rand rand;
    int64_t next_ns; /* no timer is due earlier */
} dkv_change;

/* What this node knows about feature levels (features.c). */
typedef struct dkv_feature_state {
    uint8_t highest;   /* that this node supports */
    dkv_features kept; /* goes to the store with the facts ... */
    uint64_t changes;  /* ... and is durable with these changes of the trust */
    bool *met;         /* while the store founds, by member: it founds too. Otherwise NULL */
    unsigned unmet;    /* the number of the other members */
    uint8_t lowest;    /* the highest level that this node and those it has met support */
    int64_t next_ns;   /* when to look for the others */
} dkv_feature_state;

typedef enum dkv_upgrade_phase {
    DKV_UPGRADE_NONE,
    DKV_UPGRADE_CHECKS,   /* connects to all members */
    DKV_UPGRADE_PROMISES, /* collects their promises */
} dkv_upgrade_phase;

/* An operator's request to finish an upgrade (upgrade.c). */
typedef struct dkv_upgrade {
    dkv_upgrade_phase phase;
    uint64_t handle;    /* of the request */
    uint64_t epoch;     /* of the map under which the members promise */
    bool *has_promised; /* by member */
    int64_t next_ns;    /* when to ask the others again */
    int64_t deadline_ns;
} dkv_upgrade;

/* What this node knows about the registry (registry.c). Not used if the members vote. */
typedef struct dkv_registry {
    dkv_registry_state state;
    uint64_t known;       /* checksum of the map that it had last; 0: none */
    uint64_t known_epoch; /* of that map */
    dkv_buf proposed;     /* the next map, encoded; empty: none */
    bool has_agreed;      /* it has had the same map as this node since the start */
    bool is_asked;        /* an answer is due */
    bool writes;          /* the question can change the registry's map */
    uint64_t asked_epoch; /* of this node's map when it asked */
    int64_t next_ns;      /* when to ask again */
} dkv_registry;

/* When to look for records that have moved to other nodes (surplus.c). */
typedef struct dkv_surplus {
    int64_t next_ns;
    int64_t pause_ns;
    bool is_current;  /* another node has the same map. A store that has lost its latest map begins
                         with an earlier one, and would remove the wrong records */
    bool has_removed; /* some records, since the last compaction */
} dkv_surplus;

/* How far a member is with closing a time, as the driver knows it. Both times are the latest ones
 * that the member has reported. */
typedef struct dkv_member_closing {
    dkv_hlc closed;     /* the member has closed it ... */
    dkv_hlc compared;   /* ... and has compared its records with all other replicas ... */
    uint32_t n_missing; /* ... except these members */
    uint16_t *missing;
    int64_t away_ns;   /* since when the driver cannot reach it; 0: it can */
    uint64_t answered; /* the latest question of absence.c that it has answered ... */
    uint32_t stance;   /* ... and what it has said */
} dkv_member_closing;

/* How far this node is with the next horizon (horizon.c). */
typedef struct dkv_horizon {
    uint64_t epoch;     /* the rest belongs to this map */
    uint32_t forget_ms; /* the age at which deletions are forgotten; DKV_FORGET_NEVER: never */
    dkv_hlc comparing;  /* since this time was closed, this node compares all its records ... */
    dkv_hlc compared;   /* ... and has finished */
    dkv_hlc proposed;   /* the time that the driver asks the members to close */
    dkv_member_closing *members; /* by number; NULL: this node was not the driver under this map */
    uint32_t n_members;
    uint64_t told_changes; /* the store knows the horizons as of these changes of the trust ... */
    uint16_t told_unconsulted; /* ... and with so many replicas unconsulted */
    int awaited; /* member for which the driver waits; −1: none, or this node does not drive */
    int64_t begun_ns;   /* when this node began to ask for the closed time as the driver */
    int64_t awaited_ns; /* since when it waits for this member */
    int64_t seen_ns;    /* the last tick */
    int64_t resumed_ns; /* the first tick since the horizon has last passed absentees */
    bool is_wanted;     /* some member has tombstones, or the driver has begun */
    int64_t next_ns;
    uint64_t question; /* the id of what absence.c asks the members as the driver; 0: nothing */
    int64_t asked_ns;  /* since when */
} dkv_horizon;

/* What this node has done about the marks of absent members (absence.h). */
typedef struct dkv_absences {
    uint32_t after_ms;     /* timing.absence_ms */
    uint64_t seen_changes; /* of the trust, at the last look */
    dkv_hlc own_mark;      /* the latest one for which it has begun to compare everything */
    dkv_hlc passed;        /* the latest horizon that has passed members */
    int64_t passed_ns;     /* when this node heard of it; 0: before its start */
    uint16_t n_logged;     /* members of which the log says that they are left behind */
    uint64_t expired;      /* the values that wait for the horizon, as of the latest attempt */
} dkv_absences;

/* How far this node is with leaving the cluster (departure.h). */
typedef enum dkv_departure {
    DKV_DEPARTURE_SERVES,
    DKV_DEPARTURE_DRAINS,  /* it refuses the requests of clients */
    DKV_DEPARTURE_DRAINED, /* ... and has ended those that it had */
} dkv_departure;

struct dkv_node {
    dkv_rings *rings, own_rings;
    dkv_placement *placement;
    dkv_buf map; /* the cluster map, encoded; empty until it is needed */
    dkv_change change;
    dkv_departure departure;
    dkv_feature_state feature;
    dkv_upgrade upgrade;
    dkv_registry registry;
    dkv_origin origin;
    dkv_surplus surplus;
    struct dkv_read_times *read_times; /* a task of the replica, or NULL */
    struct dkv_erasure *erasure;       /* likewise */
    dkv_horizon horizon;
    dkv_absences absences;
    uint64_t durable_changes; /* of the trust */
    dkv_store *store;
    dkv_trust trust;
    dkv_peers *peers;
    dkv_replica *replica;
    dkv_pool *pool;
    dkv_broadcast *broadcast;
    uint64_t facts_submitted; /* changes of the trust that the store was given */
    int64_t facts_due_ns;     /* when to give it the rest: later, after it has refused */
    uint64_t moves_submitted; /* the same for the positions of peers' logs */
    int64_t moves_due_ns;
    int64_t full_retry_ns; /* when to try a full disk again */
    uint64_t scrub_ms;     /* wall clock at the end of the last scrub pass; 0: none yet */
    uint32_t jobs_in_flight;
    declaration declarations[DECLARATIONS_MAX];
    unsigned n_declarations;
    const dkv_moment *at; /* the current step; NULL between steps */
    bool ready;           /* writes may be coordinated */
    bool failed;          /* the store failed or is closed: the node ignores all events */
    bool trusts_list;     /* see dkv_founding_trust_list */
    bool has_left;        /* the node is no longer in the cluster map */
};

static inline const dkv_cluster_map *dkv_map_of(const dkv_node *node) {
    return node->placement->map;
}

/* Whether a registry decides on the next map. Otherwise the members vote. */
static inline bool dkv_registry_decides(const dkv_node *node) {
    return dkv_map_of(node)->registry != NULL;
}

static inline void dkv_change_wake_at(dkv_change *change, int64_t when_ns) {
    if (when_ns < change->next_ns) change->next_ns = when_ns;
}

/* ---- questions.c ---- */

/* Whether it is time to ask a member. While a thousand answers arrive, the node looks a thousand
 * times which members to ask, but each of them gets one question in `pause_ms`. */
bool dkv_change_may_ask(dkv_node *node, const dkv_moment *at, uint16_t member, uint32_t pause_ms);

/* The next question is another one, so all members may be asked at once. */
void dkv_change_forget_questions(dkv_change *change);

/* ---- features.c ---- */

/* Begins with what the store remembers. `highest`: see dkv_node_options. PROTOCOL if the map has a
 * higher level; NO_MEMORY. */
int dkv_features_init(dkv_node *node, uint8_t highest);
void dkv_features_free(dkv_feature_state *state);

/* What this node says in a handshake, and what a peer with the same map has said. */
dkv_told_features dkv_features_told(const dkv_node *node);
void dkv_features_met(dkv_node *node, const dkv_moment *at, uint16_t peer, dkv_told_features told);

/* The node has adopted another map. */
void dkv_features_adopt(dkv_node *node, const dkv_moment *at, uint64_t former_epoch);

/* Promises `level` until the next map, if this node supports it. Returns true if that is durable.
 */
bool dkv_features_promise(dkv_node *node, uint32_t level);

/* Whether this store founds, and is about to meet another member. Opens the links for that. */
bool dkv_features_are_pending(dkv_node *node, const dkv_moment *at);

void dkv_features_tick(dkv_node *node, const dkv_moment *at);
int64_t dkv_features_next_timer(const dkv_node *node);

/* ---- adopt.c ---- */

/* The cluster map, encoded. Borrows until the next change. */
dkv_slice dkv_change_encoded_map(dkv_node *node);

/* Whether both maps belong to the same cluster, which always uses a registry or never. */
bool dkv_change_is_ours(const dkv_cluster_map *own, const dkv_cluster_map *other);

/* Decodes a map, which the caller owns. Logs why, and returns false, if this node does not
 * understand all of it. */
bool dkv_change_decode(dkv_node *node, const dkv_moment *at, dkv_slice encoded,
                       dkv_cluster_map **out);

/* Stops a node that has started with a map in which it is lost. Returns whether it has. */
bool dkv_change_stop_if_lost(dkv_node *node, const dkv_moment *at);

/* Adopts a map if it is a later one of this cluster. */
void dkv_change_adopt(dkv_node *node, const dkv_moment *at, dkv_slice encoded);

/* Answers a question that is out of date. Without an answer the peer would keep the link open. */
void dkv_votes_decline(const dkv_moment *at, dkv_link link, uint64_t id, uint64_t epoch);

/* ---- votes.c ---- */

/* Whether this node may vote, and ask for votes. */
bool dkv_votes_may(const dkv_node *node);

/* Votes on a proposal for the next epoch. The answer follows when it is durable. Returns false if
 * this node cannot vote now. */
bool dkv_votes_cast(dkv_node *node, const dkv_moment *at, dkv_link link, uint64_t id,
                    const dkv_vote *asked);

/* Asks the members, or the registry, to decide on `next`. */
void dkv_votes_propose(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *next);

/* A voter has answered, or more of this node's facts are durable. Returns true if a map is decided
 * now, which this node has adopted. */
bool dkv_votes_answered(dkv_node *node, const dkv_moment *at, uint16_t peer, const dkv_vote *reply);
bool dkv_votes_durable(dkv_node *node, const dkv_moment *at);

/* Asks for votes. Returns false if this node needs none. */
bool dkv_votes_tick(dkv_node *node, const dkv_moment *at);

/* ---- steps.c ---- */

#define DKV_DRIVEN_MS \
    3000u /* a member that was asked does not look for another driver for so long */

/* The driver asks all members how far they are. The others ask only the driver, so that it has the
 * latest map, and only if it has not asked them. */
void dkv_steps_follow(dkv_node *node, const dkv_moment *at);

/* The driver, or a member that takes this node for the driver, has asked how far it is. */
void dkv_steps_asked(dkv_node *node, const dkv_moment *at, uint16_t peer,
                     const dkv_progress *asked);

/* Says how far this node is. */
void dkv_steps_report(dkv_node *node, const dkv_moment *at, dkv_link link, uint64_t id);

/* A member has said how far it is. */
void dkv_steps_answered(dkv_node *node, const dkv_moment *at, uint16_t peer,
                        const dkv_progress *progress);

/* The voter with the lowest number that can be reached. */
uint16_t dkv_steps_driver(dkv_node *node, const dkv_moment *at);

/* Whether this node has done all that the current map requires before the next one. */
bool dkv_change_is_ready(const dkv_node *node);

/* ---- change.c ---- */

/* A peer has sent a later cluster map. */
void dkv_change_map(dkv_node *node, const dkv_moment *at, dkv_slice encoded);

/* An operator wants this map, or wants to cancel the change that is running (NULL). */
void dkv_change_ask(dkv_node *node, const dkv_moment *at, uint64_t handle,
                    const dkv_cluster_map *map);

/* An operator wants the running change to go on without this member. */
void dkv_change_lose(dkv_node *node, const dkv_moment *at, uint64_t handle, uint16_t member);

/* OK if this node can ask for a map that does not belong to a running change. Otherwise *why is a
 * sentence. */
int dkv_change_may_begin(const dkv_node *node, const char **why);

/* Proposes `next` for an operator, who is answered when a map with its epoch is decided.
 * `cancels`: see dkv_change. */
void dkv_change_request(dkv_node *node, const dkv_moment *at, uint64_t handle,
                        const dkv_cluster_map *next, bool cancels);

/* Sends the map to a node with that of `epoch` if this one is later. */
void dkv_change_send_map_after(dkv_node *node, const dkv_moment *at, dkv_link link, uint64_t epoch);

/* VOTE, MOVE, or a reply to one of them. */
void dkv_change_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                        const dkv_message *message);

/* More of the node's facts are durable. */
void dkv_change_durable(dkv_node *node, const dkv_moment *at);

void dkv_change_tick(dkv_node *node, const dkv_moment *at);

/* A peer has come up or gone down. */
void dkv_change_peer_changed(dkv_node *node, const dkv_moment *at, uint16_t peer);

/* The registry cannot decide on the map that this node has proposed. `why` is a sentence for the
 * operator who has asked for it. */
void dkv_change_refused(dkv_node *node, const dkv_moment *at, int err, const char *why);

void dkv_change_free(dkv_change *change);

/* ---- upgrade.c ---- */

/* An operator wants the highest feature level, or wants to end the promises of it. */
void dkv_upgrade_ask(dkv_node *node, const dkv_moment *at, uint64_t handle, bool cancels);

/* UPGRADE, or the reply to it. */
void dkv_upgrade_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message);

void dkv_upgrade_tick(dkv_node *node, const dkv_moment *at);
int64_t dkv_upgrade_next_timer(const dkv_node *node);
void dkv_upgrade_free(dkv_upgrade *upgrade);

/* ---- registry.c ---- */

/* Asks the registry to decide on registry.proposed, if it is set and the tick is due. Then calls
 * dkv_change_map with this map or another one, or dkv_change_refused. */
void dkv_registry_tick(dkv_node *node, const dkv_moment *at);

void dkv_registry_answered(dkv_node *node, const dkv_moment *at, const dkv_registry_answer *answer);

/* ---- horizon.c ---- */

/* CLOSE, or the reply to it. */
void dkv_horizon_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message);

void dkv_horizon_free(dkv_horizon *horizon);

/* Fills in what concerns deletions. */
void dkv_horizon_status(const dkv_node *node, dkv_node_status *out);

void dkv_horizon_tick(dkv_node *node, const dkv_moment *at);
int64_t dkv_horizon_next_timer(const dkv_node *node);

/* ---- surplus.c ---- */

/* The node has started, or has got another map (`is_current`). */
void dkv_surplus_restart(dkv_surplus *surplus, bool is_current);

void dkv_surplus_tick(dkv_node *node, const dkv_moment *at);

#endif
