/* The rules NEEDLESS_UNKNOWN and NEEDLESS_ERROR, for requests at level QUORUM: updates,
 * transactions, plain SETs, and the puts and deletes of dkv's client. docs/reference/gaps.md
 * lists why such a request can end as unknown. Each cause is counted as an excuse, from
 * FAILED_ENTRY to SLOW_OUTCOME in excuses.h:
 *
 * 1. Its entry node has failed or was slow, or had reached no other node since its start. If the
 *    client has asked another node for the outcome, this concerns only that node.
 * 2. There was a second failure (campaign/checks/failures.h), or one that leaves no majority. For
 *    an update only the entry node, the key's replicas and the links between these count. For a
 *    transaction all members do, because any of them may keep its decision.
 * 3. An ordinary write of its key took place at the same time, during a membership change with a
 *    failure or below feature level 7. Or a third request did too, and a replica has failed. For
 *    such a race, a change or a restart lasts a second longer (coordinator/outcome/hidden.h).
 * 4. The horizon has passed its ticket.
 * 5. The request has lasted until its deadline, and that was too short. For a large collection,
 *    the time in which a replica reads its disk does not count: it loads pages, level by level.
 *    With more nodes than copies, a transaction may wait for one rival after the other, so it also
 *    gets the time for the disk writes of their steps. In any cluster, each step of a transaction
 *    also gets the time for one read, as far as a disk has really been reading.
 * 6. One of its nodes was below feature level 3, or so shortly before that the trace meets rounds
 *    which no journal has. For an ordinary write, or a race with one, the same holds for level 5.
 *
 * For a Redis client that still waits, neither a pause of its entry node nor the deadline is a
 * cause (coordinator/outcome/patience.h).
 *
 * If faults come one at a time, these requests and the queries must not even fail, except for the
 * causes 1, 2, 5 and 6. The check cannot tell how long a request needs with a slow node or link, or
 * with lost messages. That is the excuse SLOW_OUTCOME.
 *
 * Puts and deletes at ALL, and the remaining ones at QUORUM, are *fragile*: a race must not leave
 * them unknown, but the first failure may, and so may a rival at level ONE. All their causes count
 * as the excuse DISTURBED_PUT.
 *
 * Causes come from what the world has done and seen, never from the text of an error: a node with a
 * bug would excuse itself. */
#ifndef DKV_CAMPAIGN_OUTCOMES_H
#define DKV_CAMPAIGN_OUTCOMES_H

#include "campaign/checks/check.h"
#include "campaign/checks/failures.h"

/* A request in flight. */
typedef struct dkv_followed {
    uint64_t op;
    uint32_t nodes;   /* a bit for each one whose failure counts */
    uint32_t loaders; /* a bit for each one that has pages of its keys */
    int64_t load_ns;  /* for so long these have read their disks, since it was last sent */
    int64_t read_ns;  /* a transaction: the same for all nodes */
    int64_t
        held_ns; /* for so long it has waited for the locks of a heavy attempt that had failed */
    bool has_met_lock; /* a store had a lock in its way, after such an attempt had failed */
} dkv_followed;

/* All zero: nothing is checked. */
typedef struct dkv_outcomes {
    bool is_on;
    bool forbids_errors;
    uint32_t have_heavy;  /* nodes with heavy requests at the last check */
    int64_t cut_heavy_ns; /* when such a node had failed last; 0: never */
    int64_t step_ns;      /* a round trip with a sync takes at most so long, without faults */
    int64_t write_ns;     /* and so long the write before that sync */
    int64_t forget_ns;    /* the nodes' timing.forget_ms */
    dkv_failures failures;
    int64_t alone_ns[DKV_FAILURES_NODES];     /* when the node was last missing from `have_met` */
    int64_t below_ns[DKV_FAILURES_NODES];     /* when it was last below level 3 */
    int64_t untraced_ns[DKV_FAILURES_NODES];  /* when it was last below level 5 */
    int64_t starting_ns[DKV_FAILURES_NODES];  /* when it was last down, or recovering from that */
    int64_t changing_ns[DKV_FAILURES_NODES];  /* when it last knew of a membership change */
    int64_t unvouched_ns[DKV_FAILURES_NODES]; /* ... while it was below level 7 */
    int64_t adopted_ns[DKV_FAILURES_NODES];   /* when it last got another cluster map */
    uint64_t epochs[DKV_FAILURES_NODES];      /* of its map */
    int64_t read_ns[DKV_FAILURES_NODES];      /* dkv_world_read_ns at the last check */
    uint32_t have_met;     /* nodes that have reached another one since their start */
    uint32_t are_starting; /* see `starting_ns` */
    uint64_t ops_known;
    dkv_followed *open;
    size_t n_open, open_cap;
    uint32_t depart;        /* the nodes for whose drain their removal waits (node/departure.h) */
    int64_t uncancelled_ns; /* the last look at a map that was not that of a cancellation */
} dkv_outcomes;

/* `options` must have all defaults of their timing filled in. */
void dkv_outcomes_init(dkv_outcomes *outcomes, const dkv_world_options *options,
                       bool forbids_errors);

/* Judges the requests that have ended. Call it after each dkv_check_running. */
bool dkv_outcomes_check(dkv_outcomes *outcomes, dkv_check *check, const dkv_world *world,
                        dkv_violation *out);

/* Ends the checking. */
void dkv_outcomes_free(dkv_outcomes *outcomes);

#endif
