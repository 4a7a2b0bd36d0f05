/* The internals of a check, shared by check.c (collects facts), rules.c (applies the rules for what
 * nodes hold) and history.c (those for operations). */
#ifndef DKV_SIM_CHECK_STATE_H
#define DKV_SIM_CHECK_STATE_H

#include <inttypes.h>

#include "base/hash.h"
#include "base/map.h"
#include "sim/check.h"

#define NONE DKV_CHECK_NO_OP

/* An end may be wrong by this much, because clocks differ and a loan takes time to arrive. */
#define CLOCK_SLACK_MS 2000u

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

typedef struct key_facts {
    struct key_facts *next; /* in order of first use */
    dkv_key_hash hash;
    dkv_slice key;           /* owned by the world */
    bool has_updates;        /* the nodes compute its values, see sim/updates.h */
    confirmation *confirmed; /* [node] */
    arrival *arrivals;       /* [node] */
    uint64_t *ops;           /* in the order in which they began */
    size_t n_ops, ops_cap;
} key_facts;

/* A version that appeared anywhere, and the write that it belongs to. */
typedef struct seen_version {
    struct seen_version *next;
    dkv_version version;
    uint64_t token;
    uint64_t content;
    dkv_kind kind;
    uint64_t op; /* the operation whose result has the version; DKV_CHECK_NO_OP: none */
} seen_version;

struct dkv_check {
    uint16_t n_nodes;
    dkv_horizons horizons; /* the latest ones that any node has known */
    dkv_map keys;          /* token -> key_facts */
    key_facts *first_key, *last_key;
    size_t n_keys;
    dkv_map contents;  /* content hash of a put -> number of its operation + 1 */
    dkv_map versions;  /* hash of the version -> seen_version */
    dkv_map ends;      /* content hash of a put -> the end of its record + 1 */
    bool clocks_known; /* see dkv_check_trust_clocks */
    bool forbids_early_ends;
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

/* When the node's disk last lost this version of the key or a newer one. */
static inline int64_t lost_at(const dkv_world *world, const key_facts *key, uint16_t node,
                              dkv_version version) {
    return dkv_world_lost_at(world, node, key->hash.token, version);
}

static inline int64_t lost_silently_at(const dkv_world *world, const key_facts *key, uint16_t node,
                                       dkv_version version) {
    return dkv_world_lost_silently_at(world, node, key->hash.token, version);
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

/* Whether a countdown may have deleted this put by that time: clocks have differed, and its time to
 * live is over (replica/countdown.h). Then its end does not matter. */
bool dkv_check_may_count_down(const dkv_world *world, const dkv_sim_op *put, int64_t by_ns);

/* The same for the put whose value has this version. */
bool dkv_check_version_may_count_down(const dkv_check *check, const dkv_world *world,
                                      dkv_version version, int64_t by_ns);

bool dkv_check_was_seen(const dkv_check *check, dkv_version version);

/* Whether this is the version of a tombstone. A majority that decides on a key writes the tombstone
 * again, with a later version than that of the delete. */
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

/* Whether the key may have been deleted or have expired, with this version or a later one, and all
 * nodes have forgotten it. */
bool dkv_check_may_be_forgotten(const dkv_check *check, const dkv_world *world,
                                const key_facts *key, dkv_version version);

/* Whether the disks of all replicas of the key were damaged. Then no node can tell that a forgotten
 * deletion took place, and the key may return. If the members have changed, any disks count. */
bool dkv_check_all_damaged(const dkv_world *world, const key_facts *key);

/* A value that appears anywhere must have been written, by a write not reported as not applied.
 * `op` (may be NONE) is an operation on the same key: the report shows the key's history. */
bool dkv_check_written(const dkv_check *check, const dkv_world *world, uint64_t content,
                       uint64_t op, const char *where, dkv_violation *out);

#endif
