/* The internals of a check, shared by check.c (collects facts), rules.c (applies the rules for what
 * nodes hold), history.c (those for operations), deletions.c (for tombstones and horizons),
 * updates_check.c (for keys with conditional writes), collisions.c (for their rounds), conflicts.c
 * (for failed watches), decisions.c (for what transactions store) and lifetimes.c (for expiry). */
#ifndef DKV_CAMPAIGN_CHECK_STATE_H
#define DKV_CAMPAIGN_CHECK_STATE_H

#include <inttypes.h>

#include "base/hash.h"
#include "base/map.h"
#include "campaign/checks/check.h"
#include "campaign/checks/linear.h"

#define NONE DKV_CHECK_NO_OP

/* A write may still begin this long after its client has given it up: DKV_BEGIN_MS, and as much
 * again for clocks that differ. */
#define GIVEN_UP_NS (2 * DKV_BEGIN_MS * 1000000LL)

/* The newest write of a key that a node has confirmed. */
typedef struct confirmation {
    dkv_version version; /* none: the node has confirmed nothing */
    uint64_t op;
    int64_t invoked_ns; /* when the write began; later damage to the disk excuses the node */
    bool was_in_sync;   /* the node was in sync while it held the record */
    bool had_newer;     /* the node once held a newer record, or this one already when a copy of it
                           was written, so even earlier damage excuses it */
} confirmation;

/* What a new replica must fetch before it is complete. */
typedef struct arrival {
    bool fills;          /* the node has not fetched the key's share yet */
    uint16_t from;       /* the former replica with the newest confirmed record when this began */
    dkv_version version; /* of that record; none: no former replica had one */
} arrival;

/* Whether a machine is a replica of a key. */
typedef struct role {
    uint64_t epoch;       /* of the node's own cluster map, plus 1, when `is_replica` was found */
    bool is_replica;      /* by this map */
    bool was_replica;     /* by any map that a node has had since the key was first used */
    int64_t vacant_ns;    /* when it was last a lost member among the only replicas; 0: never */
    uint64_t state;       /* that of the node's `sight` when the check last looked into its store */
    dkv_store_entry held; /* what it found there */
    int64_t outside_ns;   /* when the check last found that it is no replica */
} role;

/* Numbers of operations, in the order in which they began. */
typedef struct op_list {
    uint64_t *at;
    size_t n, cap;
} op_list;

typedef struct key_facts {
    struct key_facts *next; /* in order of first use */
    dkv_key_hash hash;
    uint8_t database;  /* of the key */
    dkv_slice key;     /* owned by the world */
    bool has_updates;  /* the nodes compute its values, see campaign/workloads/updates.h */
    bool has_commands; /* ... and campaign/workloads/typed.h or campaign/workloads/bank.h checks its
                          history */
    bool is_cached;    /* ... and nodes may evict it, see campaign/workloads/cache.h */
    confirmation *confirmed; /* [node] */
    arrival *arrivals;       /* [node] */
    role *roles;             /* [node] */
    op_list ops;             /* except copies, which write nothing new */
    op_list copies;
    bool has_ttl; /* some put has a time to live */
    int64_t
        kept_ns;  /* with `has_updates`: until then a majority of its replicas had lost nothing */
    bool is_lost; /* that time is over */
    int64_t intact_ns;    /* likewise, but until then no disk at all had lost anything */
    bool has_seen_damage; /* that time is over */
    dkv_version passing;  /* the newest tombstone, or value with an end, that the check has seen */
    dkv_version settled;  /* the newest record that a replica has held behind the horizon */
    int64_t settled_ns;   /* when its write began; 0: not known */
    dkv_excused excused;
} key_facts;

/* A version that appeared anywhere, and the write that it belongs to. */
typedef struct seen_version {
    struct seen_version *next;
    dkv_version version;
    uint64_t token;
    uint64_t content;
    uint64_t field_end_ms; /* the earliest end of a field in its hash; 0: none */
    dkv_kind kind;
    bool has_record;     /* a node has sent or stored it; otherwise only an answer names it */
    bool is_erased;      /* a value; there is also a tombstone with its version */
    bool had_majority;   /* a tombstone that most replicas have had on disk at one time */
    bool is_computed;    /* its key has updates, see key_facts; perhaps no request begins with it */
    bool is_reserved;    /* of a decision or a receipt, whose keys have no facts */
    uint64_t replicas;   /* with `is_reserved`: a bit for each machine that has been one since */
    uint64_t vacant;     /* of these, those that have been lost members meanwhile */
    dkv_version attempt; /* of a lock; otherwise none */
    int64_t unseen_ns;   /* the last look at the world before it appeared */
    int64_t seen_ns; /* it has existed by then; 0: the check has not looked at the world since */
    uint64_t op;     /* the operation whose result has the version; DKV_CHECK_NO_OP: none */
} seen_version;

/* A message of a round. */
typedef struct sent_ballot {
    uint64_t token;
    dkv_version ballot;
    int64_t sent_ns;
    uint16_t node;
    bool has_record; /* otherwise it asks for a promise */
} sent_ballot;

/* What dkv_check_running has last seen of a node. Most steps change no record, and checking all
 * keys again after them would take a third of a campaign's time. */
typedef struct sight {
    uint64_t steps; /* dkv_world_steps when the next two were found */
    uint64_t state; /* a hash of its process, map and records, and of `in_sync` */
    bool in_sync;
    uint64_t checked; /* a hash of `state` and the check's facts when its keys were checked */
    int64_t looked_ns;
    uint64_t epoch; /* of its map at that time, plus 1 */
} sight;

struct dkv_check {
    dkv_check_options options;
    dkv_excused excused; /* of the whole campaign */
    dkv_excuses of_bank;
    dkv_excuses of_watches;
    dkv_excuses of_queues;
    dkv_excuses of_outcomes;
    dkv_forwards forwards;
    uint64_t running_epochs; /* a hash of the epochs of all nodes, at the last look at the world */
    uint16_t n_nodes;
    dkv_horizons horizons; /* the latest ones that any node has known */
    dkv_hlc *left;         /* by machine: likewise its mark (member/trust.h) */
    dkv_map keys;          /* token -> key_facts */
    key_facts *first_key, *last_key;
    size_t n_keys;
    dkv_map contents;  /* content hash of a put -> number of its operation + 1 */
    dkv_map versions;  /* hash of the version -> seen_version */
    dkv_map ends;      /* content hash of a put -> the end of its record, allocated */
    int64_t learnt_ns; /* of the last look at the world */
    int64_t misled_ns; /* since then a node may have worked with a wrong clock; INT64_MAX: never */
    uint64_t *epochs;  /* [node]: of the latest cluster map that it has ever had */
    sight *sights;     /* [node] */
    uint64_t n_confirmed; /* rises with each reply to a write, and each dkv_check_whole */
    sent_ballot *ballots; /* oldest first; only in a calm world */
    size_t n_ballots, ballots_cap;
    seen_version *seen_versions;
    uint64_t ops_known;      /* operations already in `keys` and `contents` */
    uint64_t attempts_known; /* attempts already considered for `open` */
    uint64_t *open;          /* write attempts without an answer so far */
    size_t n_open, open_cap;
    bool *down;  /* [node * n_nodes + peer]: the node considered the peer DOWN at the last check */
    bool reused; /* a version was reused while the world ran */
    dkv_violation reuse; /* the violation that describes it */
    bool no_memory;
};

#define VERSION_FORMAT "%" PRIu64 ".%" PRIx64
#define VERSION_ARGS(v) (v).hlc, (v).origin

/* For "%.*s": the first bytes of a key, which may be long. */
#define KEY_ARGS(key) (key).len < 32 ? (int)(key).len : 32, (const char *)(key).data

static inline const char *node_id(const dkv_world *world, uint16_t node) {
    return dkv_world_machines(world)->members[node].id;
}

/* A time by which the version has existed. */
static inline int64_t seen_by(const dkv_world *world, const seen_version *seen) {
    return seen->seen_ns ? seen->seen_ns : dkv_world_now(world);
}

/* Whether the node's disk has ever lost anything. */
static inline bool has_lost(const dkv_world *world, uint16_t node) {
    return dkv_world_damaged_at(world, node) >= 0 || dkv_world_wiped_at(world, node) >= 0;
}

/* The entry of the key in the store of a running node; it has no version if there is none. For
 * use within dkv_check_running. */
static inline dkv_store_entry held_by(const dkv_check *check, const dkv_world *world,
                                      key_facts *key, uint16_t node) {
    role *own = &key->roles[node];
    if (own->state == check->sights[node].state) return own->held;
    own->state = check->sights[node].state;
    if (dkv_store_peek(dkv_node_store(dkv_world_node(world, node)), key->hash, &own->held))
        own->held = (dkv_store_entry){0};
    return own->held;
}

/* When the node's disk last lost this version of the key or a newer one. */
static inline int64_t lost_at(const dkv_world *world, const key_facts *key, uint16_t node,
                              dkv_version version) {
    return dkv_world_lost_at(world, node, key->hash.token, version);
}

static inline int64_t lost_silently_at(const dkv_world *world, const key_facts *key, uint16_t node,
                                       dkv_version version) {
    return dkv_world_lost_silently_at(world, node, key->hash.token, version);
}

/* lost_at or lost_silently_at. */
typedef int64_t (*last_loss)(const dkv_world *world, const key_facts *key, uint16_t node,
                             dkv_version version);

/* How many replicas of the key, present or former ones, have lost this version or a newer one since
 * `since_ns`, according to `last_at`. */
static inline unsigned count_lost(const dkv_world *world, const key_facts *key, last_loss last_at,
                                  dkv_version version, int64_t since_ns) {
    unsigned lost = 0;
    DKV_EACH_MEMBER(i, dkv_world_machines(world)) {
        lost += key->roles[i].was_replica && last_at(world, key, i, version) >= since_ns;
    }
    return lost;
}

/* A bit for each member that is marked as lost in the latest map. */
static inline uint64_t lost_members(const dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    uint64_t lost = 0;
    DKV_EACH_MEMBER(m, map) lost |= (uint64_t)map->members[m].lost << m;
    return lost;
}

/* ---- check.c ---- */

/* Collects what happened in the world since the last call. Returns false for a reused version, and
 * also if memory is short, so that this is not overlooked. */
bool dkv_check_learn(dkv_check *check, dkv_world *world, dkv_violation *out);

static inline dkv_hlc dkv_check_horizon(const dkv_check *check, uint64_t token) {
    return dkv_horizons_at(&check->horizons, token);
}

/* A hash of key, kind and value. */
uint64_t dkv_check_content(uint64_t token, dkv_kind kind, dkv_slice value);
uint64_t dkv_check_content_of(const dkv_sim_op *op, uint64_t token);

/* Like dkv_check_see and dkv_check_see_end, for a record in a message or on a disk. */
bool dkv_check_see_record(dkv_check *check, const dkv_record *record, dkv_violation *out);

/* Records that `version` belongs to `content`. Returns false if it already belongs to another
 * write. */
bool dkv_check_see(dkv_check *check, dkv_version version, uint64_t token, dkv_kind kind,
                   uint64_t content, uint64_t op, dkv_violation *out);

/* Records the end of a copy of a put. Returns false if another copy has another end. */
bool dkv_check_see_end(dkv_check *check, uint64_t content, uint64_t expires_ms, dkv_violation *out);

/* The end of a put, if any copy of it was seen. Otherwise returns false. */
bool dkv_check_end(const dkv_check *check, uint64_t content, uint64_t *expires_ms);

/* Whether the put with this version has an end, and this is not later than `by_ms`. */
bool dkv_check_ends_by(const dkv_check *check, dkv_version version, uint64_t by_ms);

/* The put whose value has this version; NULL: none is known. */
const dkv_sim_op *dkv_check_put_of(const dkv_check *check, const dkv_world *world,
                                   dkv_version version);

/* NULL: this version has appeared nowhere. */
const seen_version *dkv_check_seen(const dkv_check *check, dkv_version version);

/* Whether this is the version of a tombstone. A majority that decides on a key writes the tombstone
 * again, with a later version than that of the delete. FALSE_DELETION checks each such version. */
bool dkv_check_is_deletion(const dkv_check *check, dkv_version version);

/* The operation that put `content`; DKV_CHECK_NO_OP: none. */
uint64_t dkv_check_writer(const dkv_check *check, uint64_t content);

/* Whether the write was reported as not applied, or would have been if the client had waited
 * longer. */
bool dkv_check_is_not_applied(const dkv_world *world, uint64_t op);

/* The version that any answer to the write has; none if no answer has one. A stale version does not
 * count if the client has sent the write again. */
dkv_version dkv_check_version(const dkv_world *world, uint64_t op);

/* ---- rules.c ---- */

/* A value that appears anywhere must have been written, by a write not reported as not applied.
 * `op` (may be NONE) is an operation on the same key: the report shows the key's history. */
bool dkv_check_written(const dkv_check *check, const dkv_world *world, uint64_t content,
                       uint64_t op, const char *where, dkv_violation *out);

/* ---- deletions.c ---- */

/* Whether, by the clients' history, a delete may have taken effect after `version` and before
 * `by_ns`; or whether this put or a later one may have ended by then. Commands do not count. */
bool dkv_check_may_be_deleted(const dkv_check *check, const dkv_world *world, const key_facts *key,
                              dkv_version version, int64_t by_ns);

/* Whether the key may have been deleted or have expired, with this version or a later one, and all
 * nodes have forgotten it. May count an excuse. */
bool dkv_check_may_be_forgotten(const dkv_check *check, const dkv_world *world, key_facts *key,
                                dkv_version version);

/* Whether this is a put whose value may have expired, and did so by the horizon, or that a
 * countdown has deleted. */
bool dkv_check_has_passed(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op,
                          uint64_t token);

/* Whether this version belongs to a copy of a value that had expired by the horizon. */
bool dkv_check_is_ended_copy(const dkv_check *check, const dkv_world *world, const key_facts *key,
                             dkv_version version);

/* Whether stores may forget the value with this version, because it has expired. */
bool dkv_check_is_expired(const dkv_check *check, const dkv_world *world, const key_facts *key,
                          dkv_version version);

/* Whether the disks of as many replicas of the key were damaged as it has copies. Then no node can
 * tell that a forgotten deletion took place, and the key may return. */
bool dkv_check_all_damaged(const dkv_world *world, const key_facts *key);

/* Whether every node that confirmed the write may have lost it, or any replica silently. */
bool dkv_check_is_gone(const dkv_check *check, const dkv_world *world, const key_facts *key,
                       const dkv_sim_op *write);

/* Notes whether most replicas of the key have the same tombstone of a round now. */
void dkv_check_learn_majority(dkv_check *check, const dkv_world *world, uint64_t epoch,
                              key_facts *key);

/* Checks FALSE_DELETION, if a tombstone has this version. */
bool dkv_check_tombstone(const dkv_check *check, const dkv_world *world, key_facts *key,
                         const seen_version *seen, dkv_violation *out);

/* Checks EARLY_HORIZON for the running replicas of the key. `epoch` is that of dkv_world_map. */
bool dkv_check_settled(dkv_check *check, dkv_world *world, uint64_t epoch, key_facts *key,
                       dkv_violation *out);

/* ---- collisions.c ---- */

/* Notes the message if it belongs to a round. */
void dkv_check_see_ballot(dkv_check *check, uint16_t from, const dkv_message *message);

/* Whether a round has sent the record with this version in a race with another coordinator. */
bool dkv_check_has_collided(const dkv_check *check, const key_facts *key, dkv_version version);

/* ---- conflicts.c ---- */

/* Checks FALSE_CONFLICT. */
bool dkv_check_conflicts(dkv_check *check, const dkv_world *world, dkv_violation *out);

/* ---- decisions.c ---- */

/* Notes whether the record is a lock, a decision or a receipt. */
void dkv_check_see_attempt(seen_version *seen, const dkv_record *record);

/* Notes the replicas of decisions and receipts. New versions must not have their `seen_ns` yet. */
void dkv_check_learn_reserved(dkv_check *check, const dkv_world *world);

/* Whether most `replicas` of the token have lost data since `since_ns`, or one has unnoticed. The
 * `vacant` ones are lost members. If they died before, the others alone have formed majorities. */
bool dkv_check_has_lost_most(const dkv_world *world, uint64_t token, uint64_t replicas,
                             uint64_t vacant, int64_t since_ns);

/* Until when most replicas have kept this key, and the decisions and receipts of the transactions
 * that have locked it. INT64_MAX: they still do, or no request has named the key. */
int64_t dkv_check_kept_until(const dkv_check *check, const dkv_world *world, uint8_t database,
                             const char *name);

/* ---- lifetimes.c ---- */

/* Whether the nodes must have known what time it was, so that no key may expire late. */
bool dkv_check_knows_time(const dkv_check *check, const dkv_world *world);

/* The lifetime of the value that this operation writes. */
dkv_lifetime dkv_check_lifetime(const dkv_check *check, const dkv_world *world,
                                const dkv_sim_op *put);

/* Whether the value of `put` may have expired by that time. Accepts NULL. */
bool dkv_check_may_have_ended(const dkv_check *check, const dkv_world *world, const dkv_sim_op *put,
                              int64_t by_ns);

/* Whether a countdown may have deleted the value of `put` by now, whatever its end is: clocks have
 * differed, and its time to live is over (replica/countdown.h). Accepts NULL. */
bool dkv_check_may_count_down(const dkv_world *world, const dkv_sim_op *put);

/* Checks that the read `number` has not found the value of the put `writer` too late. */
bool dkv_check_end_of_read(const dkv_check *check, const dkv_world *world, uint64_t number,
                           uint64_t writer, dkv_violation *out);

/* Checks that the end in the records of the put `number` fits its time to live. */
bool dkv_check_end_of_write(const dkv_check *check, const dkv_world *world, uint64_t number,
                            uint64_t token, dkv_violation *out);

/* ---- updates_check.c ---- */

/* Checks the rule NOT_LINEAR for a key with conditional writes, up to `kept_ns`. If later
 * answers break it, that counts as an excuse. */
bool dkv_check_linear(const dkv_check *check, const dkv_world *world, key_facts *key,
                      dkv_violation *out);

/* Describes the violation for a verdict that is not YES. Always returns false. */
bool dkv_check_fail_linear(const key_facts *key, dkv_linear_verdict verdict, dkv_violation *out);

#endif
