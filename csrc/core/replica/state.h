/* What the parts of a replica share: clocks, the own store, tasks, memory and counters. Each part
 * keeps the rest in a state of its own, which only its folder knows. */
#ifndef DKV_REPLICA_STATE_H
#define DKV_REPLICA_STATE_H

#include "base/lru.h"
#include "base/map.h"
#include "base/plant.h"
#include "base/rand.h"
#include "member/busy.h"
#include "model/hlc.h"
#include "replica/countdown.h"
#include "replica/expiry.h"
#include "replica/lender.h"
#include "replica/notifier.h"
#include "replica/promises.h"
#include "replica/reply.h"
#include "replica/settings.h"
#include "replica/speed.h"
#include "replica/task.h"

/* The calls that go to a higher floor. node/dispatch.c sets them. */
typedef struct dkv_replica_hooks {
    /* The own store has got a record of this key, and watches or feeds exist. */
    void (*stored)(dkv_replica *replica, dkv_key_hash hash, const dkv_record *newest);
    /* An update has waited too long for the lock that the attempt `id` has on this key. */
    void (*lock_is_stale)(dkv_replica *replica, const dkv_moment *at, dkv_version id,
                          uint8_t database, dkv_slice key);
    /* Whether the peer still owes the answer to a transaction. */
    bool (*awaits_transaction)(const dkv_replica *replica, uint16_t peer);
    /* Admits a request of any kind that this node repeats, or the seal of a doubt. */
    void (*try_again)(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *next);
    /* A record that names pages has expired some time ago. */
    void (*root_has_ended)(dkv_replica *replica, const dkv_moment *at, const dkv_record *record);
    /* The own store has got this record, and an expirer exists. */
    void (*set_end_timer)(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record);
    /* Whether a client's request has come with publications. Then `publish` needs its reply. */
    bool (*has_publications)(const dkv_replica *replica, uint64_t handle);
    /* Publishes a list (model/publication.h), and then gives a client the reply, if any. */
    void (*publish)(dkv_replica *replica, const dkv_moment *at, dkv_slice list, uint64_t handle,
                    const dkv_reply *reply);
    /* Asks all members that are not suspected (pubsub/broadcast.h). Unless it returns NO_MEMORY,
     * the task gets one BROADCAST_REPLY with all answers as its payload, perhaps at once. */
    int (*ask_members)(dkv_replica *replica, const dkv_moment *at, const task *asker,
                       dkv_slice question);
} dkv_replica_hooks;

struct dkv_replica {
    dkv_replica_options options;
    dkv_replica_hooks hooks;
    dkv_replica_counts counts;
    bool ready;           /* see dkv_replica_ready */
    bool is_stopping;     /* it begins no work of its own */
    bool is_given_up;     /* see dkv_replica_give_up */
    bool is_unlisted;     /* the list of a founding member lacks this node (node/founding.h) ... */
    uint16_t unlisted_by; /* ... and this is its number */
    uint16_t caches;      /* bit d: database d is one (coordinator/outcome/caches.h) */
    dkv_map tasks;        /* by id */
    dkv_timers timers;    /* of tasks */
    uint64_t last_id;     /* of a task or another message */
    size_t kept_bytes;    /* values that reads and updates keep, see dkv_replica_keep */
    dkv_pool *pool;       /* of heavy requests */
    dkv_lru sources;      /* of scripts, see replica/sources.h */
    dkv_clock clock;
    dkv_lender lender;
    dkv_notifier notifier;
    dkv_hlc forgotten; /* the store has forgotten which versions up to this time it has replaced;
                          0: not known yet, see dkv_replica_apply */
    dkv_promises *promises; /* NULL: none was ever given */
    dkv_countdowns countdowns;
    dkv_rand rand;
    dkv_rand commands_rand; /* for dkv_context; clients see these numbers */
    uint64_t free_time_us;  /* see replica/given_time.h */
    int64_t served_ns;      /* when a client last asked this node, as far as it can tell */
    uint64_t next_page_id;  /* begins at a random number, so no id is used twice */
    dkv_speed speed;
    dkv_settings_copy settings;
    uint32_t disk_writes;                /* jobs in flight that write or sync */
    int64_t disk_moved_ns;               /* when the first of them began, or the latest one ended */
    int64_t disk_stalled_ns;             /* when it last kept this node waiting; 0: never */
    int64_t disk_slow_until_ns;          /* it has done so repeatedly */
    char purge_awaits[DKV_NAME_MAX + 1]; /* the absent member for which many deletions wait */
    /* The states of the parts: */
    struct dkv_heal *heal;
    struct dkv_arrivals *arrivals; /* NULL: no root has ever lacked pages */
    struct dkv_sweeps *sweeps;
    struct dkv_settings_reader *settings_reader;
    struct dkv_coordinator *coordinator;
    struct dkv_expirer *expirer;          /* NULL: the notification `expired` has never been on */
    struct dkv_ages *ages[DKV_DATABASES]; /* NULL: the database is no cache */
    struct dkv_touches *touches;          /* NULL: no client has read from a cache */
    struct dkv_transactions *transactions;
    struct dkv_waits *waits;         /* NULL: nobody waits for a key here */
    struct dkv_feed *feeds;          /* a list; NULL: no node follows this one */
    struct dkv_feed_ends *feed_ends; /* NULL: no follower wants names */
    struct dkv_follower *follower;   /* NULL: this node is none */
    struct dkv_barriers *barriers;   /* NULL: no WAIT has concerned this node */
    struct dkv_witness *witness;     /* NULL: this node has never held for a snapshot */
};

/* Until when a request waits for a node that is starting, or for the clocks of other nodes. */
static inline int64_t dkv_replica_patient_until(const dkv_replica *replica, int64_t begun_ns) {
    return begun_ns + dkv_ns_of_ms(replica->options.timing.connect_ms);
}

#define IS_GIVEN_UP "this node was declared lost and is stopping: ask another one"

/* Whether the cluster may have gone on without this node, and deleted keys that it still has. */
static inline bool dkv_replica_may_be_lost(const dkv_replica *replica) {
    if (DKV_PLANTED(READ_WHEN_WOKEN)) return false;
    return replica->is_given_up || dkv_peers_is_resuming(replica->options.peers);
}

/* This node was declared lost, so its records may be outdated: reads and lists fail from now on. */
void dkv_replica_give_up(dkv_replica *replica);

/* ---- memory ---- */

#define KEPT_BYTES_MAX 67108864u
#define TOO_MANY_VALUES "this node keeps too many values at the moment: try again"

/* Replaces the content of `buf` by a copy of `value`. BUSY if too many bytes are kept already;
 * NO_MEMORY. Before `buf` is freed, call dkv_replica_drop. */
int dkv_replica_keep(dkv_replica *replica, dkv_buf *buf, dkv_slice value);
void dkv_replica_drop(dkv_replica *replica, dkv_buf *buf);

/* The weight by which this node limits the commands of a request. */
static inline uint8_t dkv_replica_weight(const dkv_replica *replica, const dkv_request *asked) {
    bool is_tiny = asked->peer.weight == DKV_WEIGHT_LIGHT && replica->options.is_cramped;
    return is_tiny ? DKV_WEIGHT_TINY : asked->peer.weight;
}

/* A message has about so many bytes of pages at most. */
static inline size_t dkv_replica_page_batch_bytes(const dkv_replica *replica) {
    return replica->options.leaf_bytes ? 64 * (size_t)replica->options.leaf_bytes : DKV_VALUE_MAX;
}

/* ---- the own store ---- */

/* What this node would answer to a peer's write of a new key now: 0, BUSY, NO_SPACE or
 * NO_MEMORY. */
int dkv_replica_write_err(const dkv_replica *replica);

/* The use that the cluster's feature level gives to a write which stores a value. */
static inline dkv_use dkv_replica_granted_use(const dkv_replica *replica, dkv_use use) {
    if (!dkv_has(replica->options.features->level, DKV_FEATURE_USES)) return DKV_USE_ADD;
    return use == DKV_USE_DELETE ? DKV_USE_FINISH : use;
}

/* For dkv_hello.first_use. */
uint8_t dkv_replica_stated_use(const dkv_replica *replica);

static inline bool dkv_replica_disk_stands_still(const dkv_replica *replica, const dkv_moment *at) {
    int64_t over_ns =
        at->now_ns - replica->disk_moved_ns - dkv_timing_suspect_ns(&replica->options.timing);
    return replica->disk_writes && over_ns >= 0 &&
           over_ns >=
               dkv_peers_busy_margin_ns(replica->options.peers, replica->options.placement->self);
}

/* One stall may be an accident. After a second one, the disk counts as slow for a while. */
static inline void dkv_replica_note_disk_stall(dkv_replica *replica, const dkv_moment *at) {
    if (at->now_ns - replica->disk_stalled_ns < dkv_ns_of_ms(replica->options.timing.attempt_ms))
        return; /* the same one */
    int64_t memory_ns = dkv_ns_of_ms(DKV_PACE_MEMORY_MS);
    if (replica->disk_stalled_ns && at->now_ns < replica->disk_stalled_ns + memory_ns)
        replica->disk_slow_until_ns = at->now_ns + memory_ns;
    replica->disk_stalled_ns = at->now_ns;
}

/* A disk job begins or has ended. */
static inline void dkv_replica_note_job(dkv_replica *replica, const dkv_moment *at,
                                        const dkv_disk_job *job, bool begins) {
    if (job->op != DKV_DISK_WRITE && job->op != DKV_DISK_SYNC) return;
    if (!begins && dkv_replica_disk_stands_still(replica, at))
        dkv_replica_note_disk_stall(replica, at);
    if (!begins || !replica->disk_writes) replica->disk_moved_ns = at->now_ns;
    replica->disk_writes = begins ? replica->disk_writes + 1 : replica->disk_writes - 1;
}

static inline bool dkv_replica_disk_hangs(const dkv_replica *replica, const dkv_moment *at) {
    return replica->disk_writes &&
           at->now_ns > dkv_replica_patient_until(replica, replica->disk_moved_ns);
}

/* dkv_store_apply, for records that a client's write sends. A store forgets at a restart which
 * versions it has replaced. A client may send a write again that the store had before, so for
 * versions from that time the answer becomes DKV_NOT_HELD_SINCE_START. */
int dkv_replica_apply(dkv_replica *replica, const dkv_moment *at, const dkv_record *record,
                      uint64_t cookie, dkv_store_applied *out);

/* Every dkv_store_apply that succeeds must be followed by this call (watch/waits.h, rule 5).
 * `newest` is the record, or NULL if the store had this one or a newer one already. */
static inline void dkv_replica_note_stored(dkv_replica *replica, dkv_key_hash hash,
                                           const dkv_record *newest) {
    replica->settings.has_stored = true;
    if (replica->waits || replica->feeds || replica->feed_ends)
        replica->hooks.stored(replica, hash, newest);
}

/* Whether a record with this version counts as this replica's vote, see promises.h. */
static inline bool dkv_replica_votes_for(const dkv_replica *replica, uint64_t token,
                                         dkv_version version) {
    return !replica->promises || dkv_promises_is_vote(replica->promises, token, version);
}

/* Logs that two different records have the same `version`, which must never happen. */
void dkv_replica_log_conflict(const dkv_moment *at, dkv_version version);

/* This replica's answer to a FETCH, made from an index entry or from a record of the own store. The
 * caller sets `in_sync`. */
dkv_fetched dkv_replica_fetched_entry(const dkv_replica *replica, dkv_key_hash hash,
                                      const dkv_store_entry *entry);
dkv_fetched dkv_replica_fetched_record(const dkv_replica *replica, dkv_key_hash hash,
                                       const dkv_record *record);

/* ---- versions ---- */

/* The time of a new version or ballot: later than `after`, and late enough that this node's own
 * store accepts it. Returns 0 if no later time exists. */
dkv_hlc dkv_replica_issue(dkv_replica *replica, const dkv_moment *at, dkv_hlc after);

/* A new version that names a try or an attempt, not a record. Its time is 0 if none is left. */
dkv_version dkv_replica_issue_id(dkv_replica *replica, const dkv_moment *at);

/* The versions that this node lends to a client; none if it has lent too many. The client also
 * computes from them when its keys expire, so none are lent by a clock that may be wrong. */
dkv_version dkv_replica_lend(dkv_replica *replica, const dkv_moment *at);
dkv_version dkv_replica_lend_to(dkv_replica *replica, const dkv_moment *at, uint64_t borrower);

/* ---- the speed of repairs ---- */

/* Whether a client has asked this node within DKV_HEAL_SERVES_MS. */
static inline bool dkv_replica_serves(const dkv_replica *replica, const dkv_moment *at) {
    return replica->served_ns && at->now_ns < replica->served_ns + dkv_ns_of_ms(DKV_HEAL_SERVES_MS);
}

/* The speed of repairs while clients are served, and the one that this node states (speed.h). */
uint64_t dkv_replica_repair_speed(const dkv_replica *replica, int64_t now_ns);
uint64_t dkv_replica_stated_speed(const dkv_replica *replica, const dkv_moment *at);

#endif
