/* Shared by the files that heal; each of them calls only those after it:
 *
 * - moves.c: what changes with the cluster map
 * - heal.c: decides when a repair runs
 * - pull.c: fetches all that the other replicas have now
 * - missed.c: lets others heal a peer that cannot be reached
 * - the files that repair.h lists: work with one peer
 * - sweeps.c, arrivals.c, and then walk.c: fetch and free the pages of large collections
 * - horizon.c: judges records of keys whose deletion was forgotten
 * - differences.c: knows what may differ
 * - catch_up.c: knows where this node may have missed writes */
#ifndef DKV_HEAL_INTERNAL_H
#define DKV_HEAL_INTERNAL_H

#include "base/rand.h"
#include "heal/heal.h"
#include "replica/state.h"

#define DKV_HEAL_WINDOW_MS 5u /* while clients are served, transfers begin in groups */

/* In `compared`: only holes keep the share from being in sync. */
#define DKV_HEAL_AWAITS_PAGES 0x8000u

typedef struct repair repair;

/* Whether a share may differ from the peer's. */
typedef enum dirty_state {
    IS_CLEAN,
    IS_DIRTY,
    IS_UNSENT, /* this node has all that the peer has, but the peer has no room for the rest */
} dirty_state;

/* Whether others have heard that a share may differ from the peer's, see missed.c. */
typedef enum news_state {
    IS_NO_NEWS, /* no hint was added, and it was not marked, since the last repair began */
    IS_UNTOLD,
    IS_TOLD,
} news_state;

/* What healing knows about one peer. */
typedef struct heal_peer {
    uint32_t n_shared; /* number of shares that both nodes hold */
    uint8_t *dirty;    /* by share: a dirty_state; allocated when first needed */
    uint32_t n_dirty;
    uint8_t *sent; /* by share: the peer has sent a record as a replica; allocated when needed */
    dkv_map hints; /* by token */
    bool has_old_hints; /* one of them may concern a record up to the closed time */
    repair *repair;
    bool held;             /* its link is kept open with dkv_peers_hold */
    unsigned failures;     /* failed repairs in a row */
    int64_t not_before_ns; /* earliest start of the next repair */
    int64_t round_due_ns;  /* start of the next round, which marks all shares as dirty */
    int64_t sender_due_ns; /* see check_sender in heal.c; 0: never */
    int64_t asked_ns;      /* last request of the peer's own repair; 0: never */
    int64_t yield_upto_ns; /* how long this node yields to that repair at most */
    bool awaited;          /* a change of the cluster waits for this comparison */
    bool keeps_link;       /* its next steps need the link too */
    bool owes_round;       /* no round has ended since dkv_heal_begin_rounds */
    bool round;            /* a round is running: all shares are being compared */
    int64_t round_ns;      /* end of the last round; 0: none yet */
    uint8_t *news;         /* by share: a news_state; allocated when first needed */
    bool has_untold;       /* one of them may be IS_UNTOLD */
    int64_t tell_ns;       /* these shares are named then at the earliest ... */
    int64_t retell_ns;     /* ... and all others then; 0: the peer was not DOWN */
    bool is_observed;      /* see rules 8 and 9 of catch_up.c */
} heal_peer;

/* Whether this node may have missed writes of a share, see catch_up.c. */
typedef struct dkv_lag {
    bool is_behind;
    uint16_t compared; /* mask of the places with which it was compared since it fell behind */
    uint16_t unpulled; /* mask of those with which it was not compared since dkv_pull_begin */
} dkv_lag;

struct dkv_heal {
    dkv_replica *replica;
    const dkv_cluster_map *map;
    const dkv_shares *shares;
    dkv_rand rand;
    heal_peer *peers;   /* by member */
    uint16_t *compared; /* by share: mask of places in its preference list with which it was
                          compared since it was lost */
    uint16_t *claims; /* by share: 1 + the peer whose repair has claimed it to transfer its records;
                         0: none */
    uint8_t *relayed; /* by share: a record came from a node that is not a replica, or to which
                         this node has no link; or a repair has transferred a fresh record */
    int64_t relayed_ns; /* when to compare these shares; 0: there are none */
    uint8_t *doubted;   /* by share: see dkv_heal_doubt; it must not be in sync before that */
    bool has_doubts;
    dkv_lag *lags; /* by share */
    bool has_pull; /* one has begun under this map */
    uint32_t n_behind;
    bool is_urgent;            /* a share that is behind has no complete copy to spare */
    int64_t full_until_ns;     /* rule 5 of catch_up.c */
    int64_t outrun_until_ns;   /* its rule 6 */
    int64_t sample_ns;         /* the next get from then on is a sample for its rule 8 */
    int64_t pause_ends_ns;     /* its rule 9 */
    uint32_t n_coreplicas;     /* peers with which this node shares keys */
    uint32_t n_down;           /* DOWN peers at the last sample; spares most gets rule 7 */
    int64_t repaired_until_ns; /* repairs count as bringing records until then */
    uint32_t hints_max;
    uint32_t n_hints, n_dirty, n_repairs;
    bool stopped;
    bool has_settled;       /* no node works under an earlier map any more */
    bool was_full;          /* this node had no room at the last tick */
    bool replacement_noted; /* all shares were marked as dirty because this store replaced another
                               one */
    int slots;              /* repairs that this tick may still start or connect for */
    uint16_t turn;          /* the member that is checked first, so that none waits for ever */
    int64_t next_ns;        /* no timer is due earlier */
    int64_t ticked_ns;      /* the last tick */
    int64_t compared_ns;    /* the last call of dkv_heal_compare that had an effect */
    uint64_t fetched, sent;
    dkv_hlc renewed;        /* time of the last version by dkv_horizon_renew */
    int64_t peer_served_ns; /* when any peer has last reported clients; all repairs give way then */
    int64_t budget; /* bytes that may still be transferred until `window_end_ns` while clients are
                       served; negative after a large record */
    int64_t window_end_ns;
};

static inline bool dkv_heal_is_other(const dkv_heal *heal, uint16_t member) {
    return member != heal->replica->options.placement->self;
}

static inline void dkv_heal_wake_at(dkv_heal *heal, int64_t when_ns) {
    if (when_ns < heal->next_ns) heal->next_ns = when_ns;
}

/* ---- catch_up.c ---- */

/* This node may have missed writes of the share. The caller makes sure that it is compared. */
void dkv_heal_fall_behind(dkv_heal *heal, uint32_t share);

/* This node has all records of the share that `peer` had when their comparison began. */
void dkv_heal_catch_up(dkv_heal *heal, uint16_t peer, uint32_t share);

/* Whether a share that is behind, or in a pull, has not been compared with `peer` yet. */
bool dkv_heal_lags_behind(const dkv_heal *heal, uint16_t peer);

/* Looks at the shares that are behind again, because peers have changed. */
void dkv_heal_check_lags(dkv_heal *heal);

/* Remembers that the disk is full, if it is. */
void dkv_heal_note_room(dkv_heal *heal, const dkv_moment *at);

/* ---- differences.c ---- */

/* True while the peer runs its own repair with this node, and so fetches what it lacks. */
bool dkv_heal_yields(const dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* True if this node leaves the comparison to the peer for now. It does not if it may lack records
 * itself, or if a change of the cluster waits for its comparison. */
bool dkv_heal_waits(const dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* True if the share is dirty, and this node does not leave it to the peer as its new replica. */
bool dkv_heal_is_due(const dkv_heal *heal, uint16_t peer, uint32_t share);

/* True while clients are served: transfers give way to them. */
bool dkv_heal_gives_way(const dkv_heal *heal, const dkv_moment *at);

/* Whether the permitted speed leaves room for a transfer. If not, it does at `window_end_ns` at
 * the earliest. */
bool dkv_heal_has_budget(dkv_heal *heal, const dkv_moment *at);

/* True if this node's store refuses new values for lack of space. */
bool dkv_heal_is_full(const dkv_heal *heal);

/* True if its disk and its index take new keys and pages from repairs. */
bool dkv_heal_has_room(const dkv_heal *heal);

/* Marks the share as dirty: it may differ from the peer's. */
void dkv_heal_mark_dirty(dkv_heal *heal, uint16_t peer, uint32_t share);

/* The same, because another node has named it in MISSED, or for a pull. */
void dkv_heal_mark_told(dkv_heal *heal, uint16_t peer, uint32_t share);

/* Allocates the peer's `news`. Returns false without memory: then only repairs heal the peer. */
bool dkv_heal_make_news(dkv_heal *heal, uint16_t peer);

/* The peer has no room for some records of the share, which was compared otherwise. */
void dkv_heal_mark_unsent(dkv_heal *heal, uint16_t peer, uint32_t share);

/* `peer` has sent a record of the share. Returns false if it is no replica, or memory is short. */
bool dkv_heal_mark_sender(dkv_heal *heal, uint16_t peer, uint32_t share);

static inline bool dkv_heal_has_sent(const dkv_heal *heal, uint16_t peer, uint32_t share) {
    return heal->peers[peer].sent && heal->peers[peer].sent[share];
}

/* A repair with `peer` has changed records of the share, so it must be compared with the other
 * replicas again. Example: a coordinator whose disk was full has sent a record to one replica only,
 * and compares the share with another one before it has the record itself. When it has got the
 * record, it must compare again. */
void dkv_heal_share_changed(dkv_heal *heal, uint16_t peer, uint32_t share);

/* Compares the share with all other replicas, after `ms` at the latest. */
void dkv_heal_compare_later(dkv_heal *heal, const dkv_moment *at, uint32_t share, uint32_t ms);

/* The share was compared completely with `peer`. After all other replicas it is in sync. */
void dkv_heal_share_compared(dkv_heal *heal, const dkv_moment *at, uint16_t peer, uint32_t share);

/* Marks the share as in sync if it needs no more comparisons. */
void dkv_heal_regain(dkv_heal *heal, const dkv_moment *at, uint32_t share);

/* The same for the shares that have waited for the last hole (sweeps.h). */
void dkv_heal_holes_mended(dkv_heal *heal, const dkv_moment *at);

/* ---- missed.c ---- */

/* The peer is DOWN, and may differ from this node. Tells that to others, if it is time. */
void dkv_missed_tell(dkv_heal *heal, const dkv_moment *at, uint16_t peer);

/* A repair with the peer begins, so nobody else needs to hear of its hints. */
void dkv_missed_forget(dkv_heal *heal, uint16_t peer);

/* ---- a repair, see repair.h ---- */

/* Creates a repair with `peer`, which takes over the peer's hints and dirty shares. Its tasks get
 * `kind`. If it returns NO_MEMORY, the hints and shares stay where they are. */
int dkv_repair_new(dkv_heal *heal, const dkv_moment *at, uint16_t peer, const dkv_task_kind *kind,
                   repair **out);

/* Frees the repair. Shares that are not done become dirty again. Accepts NULL. */
void dkv_repair_del(repair *rep);

/* Sends as many requests and records as the limits allow. */
void dkv_repair_pump(repair *rep, const dkv_moment *at);

/* When the repair needs attention next: it continues after a pause, or is abandoned. */
int64_t dkv_repair_due_ns(const repair *rep);

/* True if nothing has arrived for DKV_HEAL_STALL_MS. */
bool dkv_repair_stalled(const repair *rep, const dkv_moment *at);

/* True if nothing is left to do. *failed tells whether some share could not be finished. */
bool dkv_repair_ended(const repair *rep, bool *failed);

/* True if the repair has only hints for records that were later than the closed time. */
bool dkv_repair_is_recent(const repair *rep);

/* A running comparison of the share has begun too early, for example before something in it was
 * lost. It does not count, and another one follows. */
void dkv_repair_recheck(repair *rep, uint32_t share);

/* An answer or a store event for a task of a repair. */
void dkv_repair_answered(struct task *t, const dkv_moment *at, const dkv_message *message);
void dkv_repair_stored(struct task *t, const dkv_moment *at, const dkv_store_event *event);

/* The peer of the repair to which the task belongs. */
uint16_t dkv_repair_task_peer(const struct task *t);

/* The number of shares that are not done. */
uint32_t dkv_repair_open_shares(const repair *rep);

#endif
