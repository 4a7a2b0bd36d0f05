/* Shared by the files of csrc/coordinator, and hidden from all others:
 *
 * - coordinator.c: life cycle, and the events that concern many requests
 * - begin.c: starts requests; quota.c: their replicas, and how many of these must answer
 * - write.c: one client's put or delete; write_check.c: whether replicas can take it;
 *   write_reply.c: its answer; inquiry.c: asks the replicas for their versions first
 * - forward.c: which node coordinates a request; relay.h: one that is no replica
 * - read.c: one client's get; read_many.c: the part for the levels QUORUM and ALL; read_steps.c:
 *   what both use
 * - leases.h: lets a replica answer alone that it has no value
 * - write_end.c: what writes and updates have in common; write_try.c: their tickets and doubts
 * - update.c: conditional writes, which a majority of the replicas decides on; round_count.c: that
 *   majority; round_reply.c: their answers; offer.h: in one round trip; meeting.h: at which node
 * - bases.h: rounds of large collections; workspace.h: their pages; flat.h: what clients see
 * - doubt.h: finds out what has become of one; journal.h: what replicas remember for that
 * - edit.h: what these writes, and commands, do to a value
 * - steps.h: what a transaction does to one key; blocked.c: requests that find its lock;
 *   held.h: those that wait for a heavy one
 * - query.c: commands that only read; level1.h: commands at feature level 1
 * - listing.c: one client's request for a list of keys
 * - reclaim.c: frees a disk that is full of expired values
 * - caches.h: evicts keys, and holds the writes of caches back
 * - restart.h: planned restarts; retry.h: whether a request of any kind is tried again
 * - serve.c: peers' requests */
#ifndef DKV_COORDINATOR_INTERNAL_H
#define DKV_COORDINATOR_INTERNAL_H

#include "base/text.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/journal.h"
#include "coordinator/request/meeting.h"
#include "replica/kept.h"
#include "store/origins.h"

#define CANCELLED_MAX 1024u

/* See restart.h. */
typedef struct dkv_restart {
    dkv_leave_phase phase;
    dkv_leaving leaving;            /* what this node announces */
    int64_t begun_ns;               /* when it began to leave */
    struct dkv_restart_peer *peers; /* by member number */
    uint16_t n_peers;
    bool owes; /* some peer waits for an answer */
} dkv_restart;

/* The leases that this node has granted, see leases.h. */
typedef struct dkv_grants {
    struct dkv_grant *to; /* by member number */
    uint16_t n;
    bool has_settled; /* no member works under an earlier map */
} dkv_grants;

typedef struct dkv_coordinator {
    struct request *requests; /* all reads and writes, as a list in no particular order */
    size_t forwarded_bytes;   /* keys and values of the requests that peers forwarded */
    uint32_t lingering;       /* answered writes that still wait for some replicas */
    struct request *rounds;   /* all rounds of update.c, as a list */
    size_t n_rounds;
    bool has_idle_rounds;   /* some rounds wait for company, see update.c */
    dkv_map current_rounds; /* by token: the round that new updates of this key join */
    dkv_map blocked;        /* by token: the first update that waits for a lock */
    dkv_map parked;         /* by token: the first pop that waits for an item, see parking.h */
    dkv_map vigils;         /* by attempt: the requests that wait for it, see held.h */
    dkv_map leaders;        /* by dkv_query.line: the latest query with a get of its own */
    dkv_restart restart;
    dkv_grants grants;
    struct dkv_leases *leases; /* those that this node holds; NULL: none */
    dkv_origins relayed;       /* unknown to the own store, see relay.c */
    int64_t offers_ns;         /* no offer is made before this time, see offer.h */
    int64_t deletes_ns;        /* no key whose countdown is over is deleted before this time */
    int64_t reclaims_ns;       /* no pass of reclaim.c begins before this time */
    int64_t unsure_ns;         /* until then, a replica may not be in sync; see inquiry.c */
    int64_t frees_until_ns;    /* pops have lately made room, see write_check.c */
    dkv_journal journal;
    /* See caches.h. The first two are tasks, or NULL: */
    struct dkv_evictor *evictor;
    struct dkv_cache_line *cache_lines[DKV_DATABASES];
    uint64_t cache_refusals[DKV_DATABASES];
    bool ignores_budgets;      /* this node may have missed evictions */
    bool makes_room;           /* evictions, merge or sweeps will free a part of its disk */
    uint16_t replaces;         /* a home, as in dkv_request.avoids, for which this node stands in */
    int64_t replaces_until_ns; /* see meeting.h, rule 2 */
    /* Fetches that peers have cancelled. A later one may replace an earlier one, which is then
     * performed although nobody needs it. */
    reply_to cancelled[CANCELLED_MAX];
} dkv_coordinator;

/* The state of a request at one replica. */
typedef enum progress {
    NOT_ASKED,   /* not asked yet; write: can take it */
    CONNECTING,  /* its link is being opened */
    ASKED,       /* the request was sent to it, or given to the own store */
    HAS,         /* write: has it on disk; read: has the newest record seen so far */
    HAS_NEWER,   /* write: has a newer record on disk, and never had this one */
    MAY_HAVE,    /* write: has a newer record on disk, and may have had this one before */
    HAS_OLDER,   /* read: has an older record, or (QUORUM, ALL) one that is not durable yet */
    HAS_NONE,    /* read: has no record */
    NOT_IN_SYNC, /* write: has it on disk, but may have lost a newer record; read: answered, but
                    the answer does not count */
    REPAIRING,   /* read: was sent the newest record, and has not confirmed it yet */
    FAILED,      /* cannot be reached, or answered with an error */
} progress;

/* The phases of a write; write.c lists the transitions. */
typedef enum write_phase {
    WRITE_STARTING,   /* nothing was written: a failure means NOT_APPLIED */
    WRITE_SENT,       /* some replicas may have the record: a failure means UNKNOWN */
    WRITE_SENT_LATER, /* sent again, with a later version */
    WRITE_FORWARDED,  /* the only replica that is ASKED coordinates the write */
    WRITE_LINGERING,  /* the client has its answer, but some replicas have not confirmed yet */
    WRITE_IN_ROUND,   /* a majority decides, see update.c. Nothing was written */
    WRITE_VOTED,      /* the same, but some replicas may have the record */
    WRITE_AWAITS,     /* it is applied, and the answer waits for other replicas: `awaits_all` */
} write_phase;

/* The phases of a read; read.c lists the transitions. The first two belong to level ONE, the others
 * to QUORUM and ALL. */
typedef enum read_phase {
    READ_SEARCHING,  /* asks one replica after the other */
    READ_MISSED,     /* a replica did not have the value: asks all others at once */
    READ_COLLECTING, /* waits until enough replicas have answered */
    READ_FETCHING,   /* waits for the newest value */
    READ_REPAIRING,  /* waits until enough replicas have the newest record on disk */
} read_phase;

/* How many replicas of a set must answer. */
typedef struct quota {
    uint16_t places; /* the set: a mask of places in the request's list */
    uint8_t n;       /* its size */
    uint8_t needs;
} quota;

static inline unsigned dkv_quota_majority(const quota *q) {
    return q->n / 2u + 1;
}

/* What writes and reads have in common. */
typedef struct request {
    task task; /* first: a task is cast to its request. Its timer is always set */
    struct request *next, **link; /* in dkv_coordinator.requests */
    reply_to to;
    dkv_op op;
    dkv_level level;
    bool is_write; /* it is the first field of a write_request */
    uint8_t phase; /* write_phase or read_phase */
    bool in_bulk;  /* see dkv_request and relay.h */
    int64_t deadline_ns;
    int64_t waits_until_ns; /* see dkv_request.wait_ms; 0: it does not wait */
    dkv_key_hash hash;
    uint8_t database;         /* of the key */
    dkv_slice key;            /* stored after the struct */
    size_t forwarded_bytes;   /* this request's part of dkv_coordinator.forwarded_bytes */
    dkv_placement *placement; /* held until the request ends */
    uint8_t n;                /* number of replicas */
    quota quotas[2];  /* of the replicas that reads ask, and of the others while the key moves.
                         Otherwise both are the same */
    int8_t own_place; /* this node's place in `list`; −1: not a replica */
    uint16_t list[DKV_REPLICAS_MAX];
    uint8_t progress[DKV_REPLICAS_MAX]; /* by place in `list` */
} request;

/* A read or a write, as it is forwarded or repeated. Borrows the slices of `asked`. */
static inline dkv_kept_request dkv_request_kept(const request *r, const dkv_request *asked) {
    return (dkv_kept_request){.to = r->to,
                              .asked = *asked,
                              .deadline_ns = r->deadline_ns,
                              .waits_until_ns = r->waits_until_ns};
}

/* What only writes have on which a majority decides (update.c), and reads that go the same way. */
typedef struct dkv_update {
    bool needs_space;        /* its result may be a value */
    uint8_t use;             /* a dkv_use */
    uint8_t step;            /* a dkv_step_kind */
    uint64_t if_end_ms;      /* with DKV_IF_PRESENT: the key must have this end; 0: any */
    struct dkv_round *round; /* NULL: not in a round yet */
    struct write_request *next;
    int64_t joined_ns; /* when it joined the round */
    dkv_rerun rerun;
    /* See doubt.h. The ticket is in write_request.asked: */
    bool gives_tickets; /* this node gives each try one */
    bool is_on_time;    /* its client has sent it in time, so it may begin while the client waits */
    uint8_t refusals;   /* of tickets */
    /* See blocked.c: */
    bool is_blocked;      /* in the latest round */
    dkv_version blocker;  /* the id in the lock that it has met last */
    uint64_t blocker_age; /* and the age */
    int64_t blocked_ns;   /* since when */
    struct write_request *next_blocked, *previous_blocked; /* a ring; NULL: it is in none */
    /* See parking.h. A parked pop is in such a ring too: */
    bool is_parked;
    bool is_withdrawn;  /* it does not run any more */
    int64_t parked_ns;  /* when it was first; 0: never */
    uint32_t parked_us; /* see dkv_reply */
    /* The result, once its function has run: */
    int err;
    const char *why;  /* a sentence about err */
    uint8_t reason;   /* a dkv_reason */
    uint32_t change;  /* number of changes in this round up to this one */
    bool has_changed; /* the last of them is its own */
    bool is_patient;  /* a COMMIT whose client has waited for all replicas anyway */
    bool is_decided;  /* its level is reached: it only waits because of `awaits_all` */
    bool was_present; /* see dkv_reply, like the others */
    bool was_expired;
    uint8_t type;
    int64_t number;
    dkv_buf value; /* or the answers */
    uint64_t expires_ms;
    dkv_version version;
} dkv_update;

/* What the replicas have said before the write got its version (inquiry.c). */
typedef struct dkv_inquiry {
    int64_t until_ns;   /* the write waits no longer for answers; 0: it has not asked */
    dkv_version newest; /* in the answers */
    uint16_t asked;     /* mask of places, like the next two */
    uint16_t answered;
    uint16_t sure;    /* has answered, and is in sync */
    bool has_failed;  /* an answer was an error */
    bool is_complete; /* no write that was confirmed before this one has a later version than
                         `newest` and the own record */
} dkv_inquiry;

/* The other coordinators of a write (forward.c). */
typedef struct dkv_forwarding {
    int64_t sent_ns;  /* to the latest one */
    uint16_t tried;   /* mask of places: has got the write */
    uint16_t missing; /* mask of places: one of those could not reach it */
} dkv_forwarding;

typedef struct write_request {
    request r;
    /* The whole request, so that no field is lost when it is forwarded or repeated. Its value is in
     * the caller's memory, or in `value_copy`. Its end is set when it gets its first version. */
    dkv_request asked;
    int64_t begun_ns;
    int64_t held_ns;     /* since then it waits for holders of leases; 0: it does not */
    bool has_newer;      /* see dkv_reply */
    bool stale;          /* the chosen version cannot be used, see dkv_reply */
    dkv_version version; /* 0 until it is issued */
    dkv_version newest;  /* the latest version that a replica has reported for this key */
    bool met_weak;       /* one of these was a weak one, see DKV_HLC_WEAK */
    dkv_buf value_copy;  /* a copy of the value, for later events */
    bool value_lost;     /* there was no memory for the copy */
    int replica_err;     /* the last error that a replica answered with, or would answer with */
    dkv_store_applied own_applied; /* the own store's answer, valid when it has confirmed */
    bool restarting;               /* see dkv_reply */
    bool met_ballot;    /* a replica has, or has promised, a version on which a majority decides */
    dkv_update *update; /* NULL: an ordinary write */
    dkv_inquiry inquiry;
    dkv_forwarding forwarding;
    uint16_t declined; /* mask of places: still ASKED, but has declined the record (relay.h) */
    bool was_relayed;  /* replicas have the record, and one of them has to confirm it (relay.h) */
} write_request;

typedef struct read_request {
    request r;
    dkv_request asked; /* whole, like that of a write */
    int64_t begun_ns;
    bool asks_again;       /* the timer is set to ask replicas again that were not in sync */
    int64_t asks_until_ns; /* not later than this */
    bool in_sync_answered; /* a replica in sync has answered, so NOT_FOUND may be returned */
    bool is_final; /* a replica has answered, and no other one need be asked; see dkv_fetched */
    bool damaged;
    bool met_shortage;   /* a replica had no room for the answer */
    bool value_asked;    /* a replica was asked for its value; the others need only send versions */
    bool is_doubtful;    /* a replica that is not in sync has sent an old record (heal/horizon.h) */
    bool may_be_old;     /* the newest record is from a replica that is behind (heal/catch_up.c) */
    bool has_value;      /* `value` holds the value of the newest record seen so far */
    uint8_t source;      /* place of the replica to ask for that value, or that was asked for it */
    bool has_dropped;    /* this replica had the record, but not any more when it was asked */
    bool begins_again;   /* so the read has asked all replicas a second time */
    dkv_version version; /* of the newest record seen so far, like `kind` and `len_bytes`; none: no
                            replica has answered with a record */
    dkv_kind kind;
    uint64_t expires_ms; /* of this record, once its value is known, like the type */
    uint8_t type;
    bool has_expired;   /* this record has expired, so it counts as a deletion */
    bool waits;         /* the timer is set to conclude again, when more peers have answered */
    uint32_t len_bytes; /* size of the whole record in the log */
    dkv_buf value;
    uint16_t repaired; /* mask of places: replicas to which this read has sent a record */
    dkv_held own_held; /* of the record that this read has given to the own store */
    /* By place: records that were sent and are not confirmed yet. */
    uint8_t repairs_in_flight[DKV_REPLICAS_MAX];
} read_request;

/* ---- quota.c ---- */

/* True if this node is at place `i` of the request's list. */
static inline bool dkv_replica_is_own(const request *r, unsigned i) {
    return (int)i == r->own_place;
}

/* The place of member `peer` in the request's list, −1 if it is not there. */
int dkv_replica_place(const request *r, uint16_t peer);

/* The number of replicas whose progress is in `set`, a mask built with DKV_SET. */
unsigned dkv_replica_count(const request *r, unsigned set);

/* The same among the replicas of a quota. */
unsigned dkv_replica_count_in(const request *r, const quota *q, unsigned set);

/* The first quota that the replicas whose progress is in `set` do not reach, or NULL. */
const quota *dkv_replica_short(const request *r, unsigned set);

static inline bool dkv_replica_reaches(const request *r, unsigned set) {
    return !dkv_replica_short(r, set);
}

/* The ids of the replicas whose progress is in `set`. */
dkv_node_names dkv_replica_names(const request *r, unsigned set);

#define NAMES_TEXT 96u /* room for a list of replicas in a sentence of DKV_DETAIL_MAX bytes */

/* Writes "n1, n2" into text[0..size), or "none". Ids that do not fit are only counted. */
void dkv_replica_list(char *text, size_t size, dkv_node_names names);

#define DKV_SET(progress) (1u << (progress))
#define DKV_SET_ALL 0x7FFu

/* Writes: the replica has the record, or a newer one, on disk. */
#define CONFIRMED (DKV_SET(HAS) | DKV_SET(HAS_NEWER) | DKV_SET(MAY_HAVE) | DKV_SET(NOT_IN_SYNC))
/* Reads: */
#define PENDING (DKV_SET(ASKED) | DKV_SET(CONNECTING))
#define ANSWERED (DKV_SET(HAS) | DKV_SET(HAS_OLDER) | DKV_SET(HAS_NONE))

/* Calls the request's function for timers at this time, or at its deadline if that is earlier. */
void dkv_replica_set_timer(dkv_replica *replica, request *r, int64_t at_ns);

/* Finds the replicas of the request, and how many of them must answer for its level. */
void dkv_replica_place_request(const dkv_replica *replica, request *r);

/* Removes the request from all tables. The caller frees it. */
void dkv_replica_forget(dkv_replica *replica, request *r);

/* ---- write.c ---- */

extern const dkv_task_kind dkv_write_kind;

/* These functions may end the write and free it. */
void dkv_write_begin(dkv_replica *replica, const dkv_moment *at, write_request *w);
void dkv_write_peer_changed(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer);
void dkv_write_stop(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* ---- inquiry.c ---- */

/* The write could get its version now. Returns true if it should first wait for answers, until
 * w->inquiry.until_ns. Call it again after each event. */
bool dkv_inquiry_waits(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Notes the answer of replica `i`. Returns false if the write does not wait for it. */
bool dkv_inquiry_answered(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                          const dkv_fetched *answer);

/* Replica `i` has said that it is not in sync, so the next writes inquire. */
void dkv_inquiry_note_unsure(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                             unsigned i);

/* ---- forward.c ---- */

/* Where the write goes now. Call it again when a link has opened or failed. */
dkv_way dkv_forward_find_way(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* The same after this node has found that it cannot reach enough replicas: another one may. The way
 * is not HERE. */
dkv_way dkv_forward_find_other(const dkv_replica *replica, const dkv_moment *at,
                               const write_request *w, bool may_wait);

/* HERE, or THERE: to the first replica with a link. */
dkv_way dkv_forward_find_for_query(dkv_replica *replica, const dkv_moment *at,
                                   const dkv_kept_request *kept);

/* Forwards the write along a way of the kind THERE. */
void dkv_forward_write(dkv_replica *replica, const dkv_moment *at, write_request *w,
                       const dkv_way *way);

/* Replica `i` has answered. Returns true if the write is in the phase STARTING again; otherwise the
 * reply is the result. */
bool dkv_forward_goes_on(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                         const dkv_reply *reply);

/* ---- write_check.c ---- */

/* The kind of the record that the write may store. */
dkv_kind dkv_write_record_kind(const write_request *w);

/* What replica `i` would answer to the write, if it can be reached: 0, or an error like BUSY. */
int dkv_write_expected_err(const dkv_replica *replica, const write_request *w, unsigned i);

/* Checks whether replica `i` can take the write now: NOT_ASKED if it can, CONNECTING if that is not
 * known yet, FAILED if it cannot. An error other than "not reachable" is kept in replica_err. */
progress dkv_write_check_replica(dkv_replica *replica, const dkv_moment *at, write_request *w,
                                 unsigned i);

/* Whether any replica of the write refuses some writes, so that its use matters. */
bool dkv_write_meets_full_store(const dkv_replica *replica, const write_request *w);

/* All replicas are checked. Returns when the write should look for room again; 0: it does not wait.
 * Also notes the time of a pop, after which registrations wait for room too. */
int64_t dkv_write_awaits_room(dkv_replica *replica, const dkv_moment *at, const write_request *w);

/* ---- write_reply.c ---- */

/* Why too few replicas have taken the write. */
int dkv_write_why_short(const write_request *w);

/* The cause and the cure of an error with which the own store has refused a record. */
const char *dkv_write_why_refused(const write_request *w, int err);

/* These free a write whose client has its answer. dkv_write_finish first leaves hints, if this node
 * has sent the record. */
void dkv_write_end(dkv_replica *replica, write_request *w);
void dkv_write_finish(dkv_replica *replica, write_request *w);

/* Answers the client. Then the write ends, or lingers. */
void dkv_write_reply_and_end(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                             dkv_outcome outcome, const char *detail);

/* Ends a write of which nothing was written. */
void dkv_write_refuse(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                      const char *detail);

/* The same if too few replicas can take it. The error names these replicas, their reasons, and a
 * level that would work. */
void dkv_write_refuse_for_obstacles(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Ends a write whose outcome is unknown, and names the replicas that have not confirmed it. */
void dkv_write_end_unknown(dkv_replica *replica, const dkv_moment *at, write_request *w, int err);

/* ---- write_end.c ---- */

/* The error for the client when a replica has answered with `err`. An error that replicas never
 * give for a write (NOT_FOUND, for example) would mislead the client. */
int dkv_write_client_err(int err);

void dkv_write_del(write_request *w);

/* Copies the value, so that it can be used after this step. NO_MEMORY. */
int dkv_write_keep_value(write_request *w);

/* A majority of the replicas will decide on the write, with the condition in w->asked. Returns
 * false if there is no memory. */
bool dkv_write_let_decide(write_request *w);

/* The outcome to report when the decision about an update has ended with `outcome`. */
dkv_outcome dkv_write_outcome(const write_request *w, dkv_outcome outcome, dkv_slice *detail);

/* Leaves a hint for each replica that has not confirmed the record of this request. */
void dkv_write_leave_hints(dkv_replica *replica, const request *r);

/* ---- write_try.c ---- */

/* The update is about to be forwarded, or to join a round: gives it a ticket, and more time to
 * begin, if it is entitled to them. */
void dkv_write_begin_try(dkv_replica *replica, const dkv_moment *at, write_request *w,
                         bool is_forwarded);

/* Answers the client, unless the write waits for a restart or is in doubt instead. */
void dkv_write_reply(dkv_replica *replica, const dkv_moment *at, write_request *w,
                     const dkv_reply *reply);

/* ---- update.c ---- */

/* Lets a majority decide on the write. Nothing was written yet, and its value is in `value_copy`.
 * These functions may end the write and free it. */
void dkv_update_begin(dkv_replica *replica, const dkv_moment *at, write_request *w);
void dkv_update_timer(dkv_replica *replica, const dkv_moment *at, write_request *w);

void dkv_rounds_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* ---- edit.c ---- */

/* Runs one update, and keeps its result in w->update. */
void dkv_edit_update(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit, write_request *w);

/* ---- steps.c ---- */

/* What a transaction has begun must end, even if the disk is almost full by then. */
static inline void dkv_step_prepare(dkv_update *update, const dkv_request *asked) {
    dkv_step step;
    dkv_step_kind kind = dkv_step_of(asked, &step) ? step.kind : DKV_STEP_NONE;
    update->step = (uint8_t)kind;
    update->use = asked->use;
    update->needs_space = kind == DKV_STEP_LOCK || kind == DKV_STEP_COMMIT ||
                          kind == DKV_STEP_BEGIN || (kind == DKV_STEP_STAGE && step.has_state);
}

/* Performs the update if it is a step, or marks it as blocked if it must wait for a lock. Returns
 * false if it is an ordinary one that can run. */
bool dkv_steps_intercept(dkv_replica *replica, const dkv_moment *at, dkv_edit *edit,
                         write_request *w);

/* ---- blocked.c ---- */

/* Whether the lock that has blocked the update ends it (model/weight.h, rule 2). */
static inline bool dkv_blocked_is_held(const write_request *w) {
    const dkv_update *u = w->update;
    return w->asked.weight && u->blocker.hlc && dkv_age_is_heavy(u->blocker_age);
}

/* The update, which is in no round, waits for the lock that has blocked it. */
void dkv_blocked_add(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Puts it at the end of the ring of its key: that of the parked pops, if it is one. */
void dkv_blocked_enlist(dkv_replica *replica, write_request *w);

/* It waits no longer. Accepts any write. */
void dkv_blocked_remove(dkv_replica *replica, write_request *w);

/* An UNLOCK has come for the key with this token. */
void dkv_blocked_wake(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* ---- read.c ---- */

extern const dkv_task_kind dkv_read_kind;

/* Answers a get if it needs nothing but this node's memory. This is the usual case, and faster than
 * a read_request. Returns false if it has not answered. */
bool dkv_read_at_once(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked, dkv_key_hash hash);

/* These functions may end the read and free it. */
void dkv_read_begin(dkv_replica *replica, const dkv_moment *at, read_request *q);
void dkv_read_peer_changed(dkv_replica *replica, const dkv_moment *at, read_request *q,
                           uint16_t peer);

/* ---- read_many.c ---- */

void dkv_read_proceed_many(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* ---- read_steps.c ---- */

void dkv_read_del(read_request *q);

#define ONLY_REPLICA_LACKS \
    "the only replica has lost data, so it may lack keys: `dkv recover` accepts the loss"

/* Whether this node is the only replica of the token, and has lost data there. Only the operator
 * can bring it in sync again. */
static inline bool dkv_is_lost_for_good(const dkv_replica *replica, uint64_t token) {
    const dkv_trust *trust = replica->options.trust;
    if (dkv_trust_in_sync(trust)) return false;
    int64_t share = dkv_shares_find(trust->shares, token);
    return share >= 0 && trust->shares->all[share].n == 1 && trust->states[share] == DKV_SHARE_LOST;
}

static inline bool dkv_read_asks_many(const read_request *q) {
    return q->r.level == DKV_LEVEL_QUORUM || q->r.level == DKV_LEVEL_ALL;
}

static inline bool dkv_read_has_found(const read_request *q) {
    return !dkv_version_is_none(q->version);
}

static inline bool dkv_read_has_found_value(const read_request *q) {
    return dkv_read_has_found(q) && q->kind == DKV_KIND_VALUE && !q->has_expired;
}

/* Asks replica `i` for its record. A peer leaves out the value unless `with_value` is set. */
void dkv_read_ask(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                  bool with_value);

/* Sets q->is_final if the answer of the own store needs no other replica. */
void dkv_read_prove(dkv_replica *replica, const dkv_moment *at, read_request *q,
                    const dkv_fetched *own);

/* Sends a value, or WRONGTYPE; sets reply->ttl_ms. */
void dkv_read_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, bool any_type,
                    dkv_reply *reply);

/* Answer the request and end it. dkv_read_conclude answers with what is known by now, or with `err`
 * if that is not enough. It waits if the clocks are needed and not known yet. */
void dkv_read_conclude(dkv_replica *replica, const dkv_moment *at, read_request *q, int err);
void dkv_read_fail(dkv_replica *replica, const dkv_moment *at, read_request *q, int err,
                   const char *why);

/* Ends the read, and lets a majority decide on the value instead: a replica has promised not to
 * vote for the newest record, or the record is a lock. */
void dkv_read_let_decide(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* Returns true if the read will soon ask those replicas again that were not in sync, instead of
 * ending with an error. */
bool dkv_read_ask_again(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* Replica `i` has answered: with an error, without a record, or with one, with or without its
 * value. dkv_read_note_record returns true if that has ended the read, which is freed then. */
void dkv_read_note_error(read_request *q, unsigned i, int err);
void dkv_read_note_absence(read_request *q, unsigned i, bool in_sync);
bool dkv_read_note_record(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                          const dkv_fetched *answer);

/* ---- serve.c ---- */

void dkv_serve_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message);
/* Goes on with an APPLY that has waited for pages (heal/arrivals.h). Link 0: from this node. */
void dkv_serve_held(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                    const dkv_message *message, int err);
void dkv_serve_fetch(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                     const dkv_message *message);
void dkv_serve_sums(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_list(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_cancel(dkv_replica *replica, dkv_link link, const dkv_message *message);

#endif
