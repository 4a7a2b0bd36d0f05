/* The internals of a campaign. campaign.c chooses the cluster, the faults and the workloads from
 * the seed, and course.c runs the steps that campaign.h lists.
 *
 * Functions with `err` and `out` return false if the campaign has to end. Then either *err is an
 * error of the simulator, or *out describes a violation. */
#ifndef DKV_CAMPAIGN_CAMPAIGN_STATE_H
#define DKV_CAMPAIGN_CAMPAIGN_STATE_H

#include "campaign/checks/outcomes.h"
#include "campaign/faults/chaos.h"
#include "campaign/faults/upgrades.h"
#include "campaign/workloads/backups.h"
#include "campaign/workloads/bank.h"
#include "campaign/workloads/cache.h"
#include "campaign/workloads/ledgers.h"
#include "campaign/workloads/queues.h"
#include "campaign/workloads/subscriber.h"
#include "campaign/workloads/tracker.h"
#include "campaign/workloads/typed.h"
#include "campaign/workloads/updates.h"

#define MS 1000000LL
#define CLIENTS_MAX 8u
#define MANY_KEYS_MAX 100u   /* most of them are not written again before the end */
#define QUIET_NS (9000 * MS) /* longer than any deadline, and enough for nodes to reconnect */
#define NO_OP DKV_CHECK_NO_OP

typedef struct client {
    uint64_t op;  /* in flight; NO_OP: none */
    unsigned key; /* of the last operation */
    int64_t next_ns;
    uint64_t found;       /* an earlier read that returned a value; NO_OP: none */
    bool sends_last_seen; /* its writes carry last_seen */
    dkv_version seen;
} client;

#define BURST_CLIENTS 6u

/* See restarts.c. */
typedef struct restarts {
    dkv_rand rand; /* so that other campaigns stay the same */
    enum { RESTART_NONE, RESTART_SOON, RESTART_LEAVES, RESTART_AWAY } phase;
    uint16_t node;
    int64_t next_ns;                   /* of the next phase */
    uint32_t count;                    /* of the restarts so far */
    unsigned burst_key;                /* the number of the key of the latest burst */
    unsigned burst_left;               /* operations that have not begun */
    uint64_t burst_ops[BURST_CLIENTS]; /* in flight, plus one; 0: none */
} restarts;

/* See single.c. */
typedef struct single {
    bool is_on;
    dkv_rand rand;
    int64_t next_ns, change_ns; /* of the next fault, and the next change of the cluster */
    bool bursts;                /* a burst will begin before the next fault */
    uint64_t n_forwards;        /* at the last look */
    bool is_timed; /* its nodes have the usual limits and routes, see drills/one_fault.h */
} single;

/* See misses.c. */
typedef struct misses {
    dkv_rand rand;
    char key[16];
    unsigned number;           /* in the next key */
    unsigned n_keys;           /* so far; 0: the campaign has no such clients */
    uint64_t n_ops;            /* so far */
    uint64_t read, write;      /* the latest operations; NO_OP: none */
    int64_t read_ns, write_ns; /* of the next ones */
} misses;

#define LARGE_CLIENTS 3u

#define LARGE_FIELDS 60u /* of a hash */

/* See large.c. */
typedef struct large {
    bool is_on;
    dkv_rand rand;
    uint64_t ops[LARGE_CLIENTS]; /* in flight; NO_OP: none */
    int64_t next_ns[LARGE_CLIENTS];
} large;

#define LONG_CLIENTS 2u

/* See long.c. */
typedef struct longs {
    bool is_on;
    dkv_rand rand;
    size_t short_bytes;         /* see dkv_short_bytes */
    uint64_t ops[LONG_CLIENTS]; /* like those of `large` */
    int64_t next_ns[LONG_CLIENTS];
} longs;

#define WATCHERS 8u
#define FIRST_WATCHER 5000000u /* other clients have lower numbers */

typedef struct watcher {
    uint64_t op;   /* in flight; NO_OP: none */
    uint64_t news; /* the operation that has shown it `seen`; NO_OP: none */
    int via;
    int64_t next_ns;
    dkv_seen seen;
    dkv_version newest; /* of all states that it has seen */
} watcher;

typedef struct watching {
    bool is_on;
    dkv_rand rand; /* so that other campaigns stay the same */
    watcher all[WATCHERS];
} watching;

typedef struct hold hold;

/* See holds.c. */
typedef struct holds {
    hold *all;         /* [node] */
    const char *fault; /* what `witness` has done wrong; NULL: nothing */
    uint16_t witness;
    int err;
} holds;

/* See exporter.c. */
typedef struct exporter {
    uint8_t handle[64];
    size_t handle_len; /* 0: it has no snapshot */
    int64_t renewed_ns;
    uint32_t n_calls;
    bool waits;                                    /* for the answer to the latest one ... */
    int failure;                                   /* ... or its error */
    void (*got)(void *user, const dkv_page *page); /* of a GET or a LIST; may be NULL */
    void *user;
} exporter;

typedef struct campaign {
    dkv_rand rand;
    dkv_world *world;
    dkv_check *check;
    dkv_chaos chaos;
    uint64_t seed;
    dkv_updates updates;
    dkv_typed *typed;     /* may be NULL */
    dkv_bank *bank;       /* likewise */
    dkv_ledgers *ledgers; /* likewise */
    dkv_backups *backups; /* likewise */
    dkv_queues *queues;   /* likewise */
    dkv_tracker *tracker; /* likewise */
    dkv_admin admin;
    dkv_cache_clients cache;
    dkv_subscriber subscriber;
    dkv_upgrades upgrades;
    restarts restarts;
    single single;
    dkv_outcomes outcomes;
    misses misses;
    large large;
    longs longs;
    watching watching;
    holds holds;
    exporter exporter;
    const dkv_campaign_options *options;
    uint32_t faults;
    uint32_t parts; /* see campaign/parts.h */
    dkv_excuses of_drills;
    uint64_t evictions, notifications; /* see dkv_campaign_report */
    client clients[CLIENTS_MAX];
    unsigned n_clients;
    unsigned n_keys;
    uint8_t database; /* of every second one of these keys, and those of updates.h and typed.h */
    int64_t think_ns;
    int64_t length_ns;
    unsigned delete_percent;
    unsigned write_percent;
    bool uses_ttl;       /* some puts have a time to live */
    dkv_rand ttl_rand;   /* chooses them, so that other campaigns stay the same */
    int64_t wrong_ms;    /* the first node's clock is off by this much from the start, or 0 */
    bool has_two_nodes;  /* at the start; otherwise their number is random */
    uint32_t silence_ms; /* after this time a silent peer counts as dead; 0: a peer may also be
                            silent because of the network or a disk */
    uint32_t forget_ms;  /* the nodes forget deletions that are older; DKV_FORGET_NEVER: never */
    uint32_t segment_bytes;
    bool starts_empty;       /* the durability is MEMORY */
    size_t value_bytes;      /* length of all values; 0: random */
    bool is_calm;            /* see dkv_check_options */
    bool is_swift;           /* default timers and routes, and fast disks: drills may limit waits */
    bool has_sets;           /* some ordinary writes are plain SETs ... */
    dkv_redis_policy policy; /* ... with this policy */
    bool has_short_clients;  /* each one performs a single operation, like the command line */
    int rival_via; /* the next operation is a write of rival_key via this node, if it is one */
    unsigned rival_key;
    uint8_t value[DKV_VALUE_MAX];
} campaign;

static inline uint64_t below(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->rand, bound);
}

static inline uint32_t pick(campaign *c, const uint32_t *of, size_t n) {
    return of[below(c, n)];
}

#define PICK(c, ...)                           \
    pick((c), (const uint32_t[]){__VA_ARGS__}, \
         sizeof((const uint32_t[]){__VA_ARGS__}) / sizeof(uint32_t))

static inline bool has_fault(const campaign *c, dkv_fault fault) {
    return c->faults >> fault & 1;
}

static inline bool has_part(const campaign *c, dkv_part part) {
    return c->parts >> part & 1;
}

static inline bool only_restarts(const campaign *c) {
    return c->faults == 1u << DKV_FAULT_RESTART;
}

/* ---- restarts.c ---- */

/* Sometimes lets the node at `via` wait for restarts instead of the client. */
void dkv_restarts_choose_edge(campaign *c, dkv_request *request, int via);

/* Begins a burst of increments of a new key. dkv_restarts_act submits them. */
void dkv_restarts_begin_burst(campaign *c);

/* Goes on with the current restart, or begins the next one. NO_MEMORY. */
int dkv_restarts_act(campaign *c);

/* Checks NOTICED_RESTART for all operations so far. */
bool dkv_restarts_check(const campaign *c, dkv_violation *out);

/* ---- single.c ---- */

/* Sometimes lets faults come one at a time, and then chooses their kinds again. */
void dkv_single_choose(campaign *c);

/* Injects the next fault, if it is due. */
void dkv_single_act(campaign *c);

/* ---- misses.c ---- */

void dkv_misses_begin(campaign *c);

/* Submits the operations that are due. NO_MEMORY. */
int dkv_misses_step(campaign *c);

/* ---- keys.c ---- */

/* The key with this number, written to `text`. */
dkv_slice dkv_campaign_make_key(unsigned number, char text[DKV_SHORT_KEY_MAX + 1]);

/* Gives the request that key and its database. */
void dkv_campaign_name_key(const campaign *c, unsigned number, char text[DKV_SHORT_KEY_MAX + 1],
                           dkv_request *request);

/* A random member of the cluster. */
uint16_t dkv_campaign_choose_member(campaign *c);

/* The first key number from `number` on of which `node` is a replica. */
unsigned dkv_campaign_next_key_of(const campaign *c, uint16_t node, unsigned number);

/* ---- workload.c ---- */

/* Runs `request` to its end, with the key of `key_number` and, for a put, a unique value. *out
 * receives the number of the operation. NO_MEMORY. */
int dkv_campaign_perform(campaign *c, dkv_request request, unsigned key_number, uint64_t *out);

/* Sometimes writes a long key, which the old release of an upgrade lacks. NO_MEMORY. */
int dkv_campaign_try_too_early(campaign *c);

/* Lets time pass, and checks the running nodes meanwhile. `busy`: clients submit operations. */
bool dkv_campaign_advance(campaign *c, int64_t ns, bool busy, int *err, dkv_violation *out);

/* Whether any disk has lost data. */
bool dkv_campaign_any_damage(const campaign *c);

/* Whether an operation that failed this way may succeed a moment later: a node is busy, or it has
 * just found a damaged record and is fetching it from another node. */
bool dkv_campaign_is_temporary(const campaign *c, int failure);

/* Runs one operation that must succeed, after some attempts if the errors are temporary. */
bool dkv_campaign_must_succeed(campaign *c, dkv_op op, dkv_level level, unsigned key, int *err,
                               dkv_violation *out);

/* ---- watchers.c ---- */

void dkv_watchers_init(campaign *c);

/* Most watchers follow one of the first so many keys. The others follow one of updates.h. */
static inline unsigned watched_keys(const campaign *c) {
    return c->n_keys < 3 ? c->n_keys : 3;
}

bool dkv_watcher_follows_sum(const campaign *c, unsigned number);

/* Gives the request the key of this watcher. */
void dkv_watcher_name_key(const campaign *c, unsigned number, char text[DKV_SHORT_KEY_MAX + 1],
                          dkv_request *request);

/* Checks GOES_BACK for the waits that have ended, and begins the next ones. */
bool dkv_watchers_step(campaign *c, bool busy, int *err, dkv_violation *out);

/* ---- watchers_end.c ---- */

/* Checks STAYS_BEHIND, and ends the watching. All faults have ended. */
bool dkv_watchers_end(campaign *c, int *err, dkv_violation *out);

/* ---- queues_end.c ---- */

/* Lets the requests of producers and consumers end. */
bool dkv_queues_wait_for_quiet(campaign *c, int *err, dkv_violation *out);

/* Wakes the consumers, audits the queues, and checks them. All faults have ended. `is_healed`:
 * every key must be readable. */
bool dkv_queues_end(campaign *c, bool is_healed, int *err, dkv_violation *out);

/* ---- away.c ---- */

/* Checks that a node that has missed writes serves no old value, and catches up. Only for networks
 * in which a peer that runs is never taken for dead. */
bool dkv_campaign_check_return(campaign *c, int *err, dkv_violation *out);

/* ---- drills.c ---- */

/* Plays the drills of drill.h. They write keys that no other check knows, so they come last.
 * `must_heal`: no data is lost for good, so all nodes must get in sync first. */
bool dkv_campaign_play_drills(campaign *c, bool must_heal, int *err, dkv_violation *out);

/* Counts the drills as skipped, if the campaign has any. */
void dkv_campaign_skip_drills(campaign *c);

/* ---- lasting.c ---- */

/* Checks that writes and healing go on while one link is bad, or one replica is dead or slow. */
bool dkv_campaign_check_lasting(campaign *c, int *err, dkv_violation *out);

/* ---- full.c ---- */

/* Checks that a full disk is usable again when most of its keys were deleted, or have expired. */
bool dkv_campaign_check_full_disk(campaign *c, int *err, dkv_violation *out);

/* Checks that a node with a full index refuses new keys, and still takes changes of the others. */
bool dkv_campaign_check_full_index(campaign *c, int *err, dkv_violation *out);

/* Leaves a node with a full index that has missed some keys. Its reserve has room for them. */
int dkv_campaign_pass_full_index(campaign *c);

/* ---- holds.c ---- */

/* NO_MEMORY. */
int dkv_holds_begin(campaign *c);

/* For every message between nodes. */
void dkv_holds_see(campaign *c, uint16_t from, uint16_t to, const dkv_message *message);

/* Checks WRONG_SNAPSHOT for the messages so far. */
bool dkv_holds_check(const campaign *c, int *err, dkv_violation *out);

void dkv_holds_free(campaign *c);

/* ---- exporter.c ---- */

/* Sends a request, with the handle that the latest TAKE has brought. */
void dkv_exporter_ask(campaign *c, uint16_t node, dkv_snapshot_request request);

/* Runs the world until the request has ended, or until the node `holder` has a cut; -1: there is no
 * such node. NO_MEMORY. */
int dkv_exporter_await(campaign *c, int holder);

/* Renews the snapshot, if there is one and that is due. */
void dkv_exporter_step(campaign *c);

/* Gives the snapshot up. A client that `dies` tells nobody. */
void dkv_exporter_end(campaign *c, bool dies);

/* ---- backup.c ---- */

/* Checks that a snapshot outlasts its keys, holds no write up, and ends. */
bool dkv_campaign_check_backup(campaign *c, int *err, dkv_violation *out);

/* ---- course.c ---- */

/* Runs all steps of the campaign. */
bool dkv_campaign_run(campaign *c, int *err, dkv_violation *out);

/* ---- large.c ---- */

/* Chooses tiny pages, and how soon dead ones are removed. */
void dkv_large_init(campaign *c, dkv_world_options *options);

/* Checks TORN_TREE. If `begins`, lets clients begin their next operations. */
bool dkv_large_step(campaign *c, bool begins, int *err, dkv_violation *out);

/* After all faults have ended: reads the hashes if `reads`, and checks KEEPS_PAGES. */
bool dkv_large_end(campaign *c, bool reads, int *err, dkv_violation *out);

/* Of the key of the first hash. */
dkv_key_hash dkv_large_hash(const campaign *c);

/* Performs one change among the first `fields` fields of that hash. The request may fail. */
bool dkv_large_change(campaign *c, unsigned fields, int *err, dkv_violation *out);

/* Repeats a read until it succeeds, and checks each answer. */
typedef bool large_check(const campaign *c, uint64_t op, dkv_violation *out);
bool dkv_large_must_read(campaign *c, int via, const dkv_request *request, large_check *check,
                         int *err, dkv_violation *out);

/* ---- long.c: like the functions of large.c ---- */

void dkv_longs_init(campaign *c, const dkv_world_options *options);
bool dkv_longs_step(campaign *c, bool begins, int *err, dkv_violation *out);
bool dkv_longs_end(campaign *c, int *err, dkv_violation *out);

/* ---- little_room.c ---- */

/* A replica of a hash gets a small index and a small disk for good, and loses data. It must get in
 * sync while the hash stays busy. Needs three replicas that are identical. */
bool dkv_campaign_check_little_room(campaign *c, int *err, dkv_violation *out);

#endif
