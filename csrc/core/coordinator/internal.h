/* The types that all subfolders of coordinator/ share. Each subfolder declares its functions in
 * an internal.h of its own. Other folders include none of these headers. */
#ifndef DKV_COORDINATOR_INTERNAL_H
#define DKV_COORDINATOR_INTERNAL_H

#include "base/text.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/hidden.h"
#include "coordinator/outcome/journal.h"
#include "coordinator/outcome/shown.h"
#include "coordinator/request/lanes.h"
#include "coordinator/request/meeting.h"
#include "coordinator/round/unchanged.h"
#include "model/ticket.h"
#include "replica/kept.h"
#include "store/origins.h"

#define CANCELLED_MAX 1024u
#define CONTESTS_MAX 256u

/* A key whose ordinary writes have lately met those of another node, see write/inquiry.c. */
typedef struct dkv_contest {
    uint64_t token;
    int64_t until_ns;
} dkv_contest;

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

/* A key whose steps wait for their bundle, see gather.h. */
typedef struct dkv_gathered_key {
    task *batch; /* sends them when its timer is due */
} dkv_gathered_key;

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
    struct dkv_settled_set *settled; /* see settled.h; NULL: none yet */
    dkv_grants grants;
    struct dkv_leases *leases; /* those that this node holds; NULL: none */
    dkv_origins relayed;       /* unknown to the own store, see relay.c */
    int64_t offers_ns;         /* no offer is made before this time, see offer.h */
    int64_t short_fences_ns;   /* nor a ticket with a short fence, see doubt.h */
    int64_t deletes_ns;        /* no key whose countdown is over is deleted before this time */
    int64_t reclaims_ns;       /* no pass of reclaim.c begins before this time */
    int64_t unsure_ns;         /* until then, a replica may not be in sync; see inquiry.c */
    int64_t frees_until_ns;    /* pops have lately made room, see write_check.c */
    int64_t deletes_until_ns;  /* likewise deletions */
    dkv_journal journal;
    dkv_recall recall;
    dkv_shown shown;
    dkv_contest contests[CONTESTS_MAX]; /* by token; a later one replaces an earlier one */
    dkv_lanes lanes;
    dkv_unchanged unchanged;
    /* See bundle.h and gather.h: */
    struct request *bundles; /* in flight, as a list */
    dkv_map bundled;         /* by token: the bundle that writes this key */
    dkv_map batches;         /* by set of replicas */
    dkv_map gathered;        /* by token: a dkv_gathered_key */
    int64_t bundles_ns;      /* none is sent before this time */
    unsigned failed_bundles; /* in a row */
    /* See caches.h. The first two are tasks, or NULL: */
    struct dkv_evictor *evictor;
    struct dkv_cache_line *cache_lines[DKV_DATABASES];
    uint64_t cache_refusals[DKV_DATABASES];
    int64_t cache_moved_ns[DKV_DATABASES]; /* the latest eviction, or release of a waiting write */
    uint32_t needs_room;  /* the bits of DKV_PRESSURE_SHORT for which it is not spare */
    bool ignores_budgets; /* this node may have missed evictions */
    bool learns_ends;     /* a pass fills age tables */
    bool makes_room;      /* evictions, merge or sweeps will free a part of its disk */
    bool gives_way;       /* rule 11 */
    uint16_t replaces;    /* a home, as in dkv_request.peer.avoids, for which this node stands in */
    int64_t replaces_until_ns; /* see meeting.h, rule 2 */
    /* Reads that would ask only this member ask others too, until that time: */
    uint16_t late_reader;
    int64_t late_reader_ns;
    /* Fetches that peers have cancelled. A later one may replace an earlier one, which is then
     * performed although nobody needs it. */
    reply_to cancelled[CANCELLED_MAX];
} dkv_coordinator;

/* A read has waited `attempt_ms` for this peer alone. */
static inline void dkv_reader_note_late(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (!dkv_has_suspicion(replica)) return;
    replica->coordinator->late_reader = peer;
    replica->coordinator->late_reader_ns = at->now_ns + dkv_ns_of_ms(DKV_PACE_AVOID_MS);
}

static inline bool dkv_reader_is_avoided(const dkv_replica *replica, const dkv_moment *at,
                                         uint16_t peer) {
    const dkv_coordinator *self = replica->coordinator;
    return (peer == self->late_reader && at->now_ns < self->late_reader_ns) ||
           dkv_peers_is_avoided(replica->options.peers, at, peer);
}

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
    WRITE_AWAITS,     /* it is applied, and the answer waits for other replicas (leases.h) */
} write_phase;

/* The phases of a read; read.c lists the transitions. The first two belong to level ONE, the others
 * to QUORUM and ALL. A fresh get has the first two and FETCHING. */
typedef enum read_phase {
    READ_SEARCHING,  /* asks one replica after the other */
    READ_MISSED,     /* a replica did not have the value: asks all others at once */
    READ_COLLECTING, /* waits until enough replicas have answered */
    READ_FETCHING,   /* waits for the newest value */
    READ_REPAIRING,  /* waits until enough replicas have the newest record on disk */
    READ_SETTLING,   /* waits until the holders of leases have it too */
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
    bool is_write;       /* it is the first field of a write_request */
    uint8_t phase;       /* write_phase or read_phase */
    bool in_bulk;        /* see dkv_request and relay.h */
    bool awaits_holders; /* a read or a round: its timer is due when a lease ends early */
    int64_t deadline_ns;
    int64_t waits_until_ns; /* see dkv_request.local.wait_ms; 0: it does not wait */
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

static inline void dkv_request_enlist(request **list, request *r) {
    r->next = *list;
    r->link = list;
    if (r->next) r->next->link = &r->next;
    *list = r;
}

/* A read or a write, as it is forwarded or repeated. Borrows the slices of `asked`. */
static inline dkv_kept_request dkv_request_kept(const request *r, const dkv_request *asked) {
    return (dkv_kept_request){.to = r->to,
                              .asked = *asked,
                              .deadline_ns = r->deadline_ns,
                              .waits_until_ns = r->waits_until_ns,
                              .epoch = r->placement->map->epoch};
}

/* Rule 6 of meeting.h. */
static inline bool dkv_request_can_avoid(const dkv_replica *replica, const dkv_moment *at,
                                         const request *r) {
    return dkv_meeting_can_avoid(replica, at, r->list, r->quotas[0].places) &&
           dkv_meeting_can_avoid(replica, at, r->list, r->quotas[1].places);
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
    uint8_t short_tickets; /* that it has had */
    uint32_t lane;         /* of its tickets, see lanes.h */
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
    uint8_t place;    /* of the latest one */
    bool may_leave;   /* that one, if it is suspected (write/leave.c) */
} dkv_forwarding;

typedef struct write_request {
    request r;
    /* The whole request, so that no field is lost when it is forwarded or repeated. Its value is in
     * the caller's memory, or in `value_copy`. Its end is set when it gets its first version. */
    dkv_request asked;
    int64_t begun_ns;
    int64_t held_ns;     /* since then it waits for further replicas (leases.h); 0: it does not */
    int64_t in_time_ns;  /* their confirmations are in time until then; 0: not known yet */
    int64_t looks_ns;    /* when it means to look at them again */
    uint16_t awaited;    /* mask of places: these replicas */
    bool has_overslept;  /* so it has begun to wait a second time */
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
    uint16_t crowded;  /* mask of places: still ASKED, but has had no room for the tombstone */
    bool was_relayed;  /* replicas have the record, and one of them has to confirm it (relay.h) */
    bool is_extended;  /* its deadline, while it was forwarded (write/patient.c) */
    int64_t doubts_ns; /* then it goes into doubt, by rule e there; 0: no time is set */
} write_request;

static inline bool dkv_write_is_sent(const write_request *w) {
    return w->r.phase == WRITE_SENT || w->r.phase == WRITE_SENT_LATER;
}

/* What a read needs to settle its record (read_settle.c). The masks are of places. */
typedef struct dkv_settling {
    uint16_t having;    /* has reported the record or a newer one, durable or not */
    uint16_t served;    /* was sent the record, and a question after it */
    uint16_t tried;     /* was asked to settle the record ... */
    uint16_t asked;     /* ... and may still answer */
    int64_t since_ns;   /* when the phase began */
    int64_t in_time_ns; /* a node that knows no grants waits for all replicas until then */
} dkv_settling;

typedef struct read_request {
    request r;
    dkv_request asked; /* whole, like that of a write */
    int64_t begun_ns;
    bool asks_again;       /* the timer is set to ask replicas again that were not in sync */
    int64_t asks_until_ns; /* not later than this */
    bool in_sync_answered; /* a replica in sync has answered, so NOT_FOUND may be returned */
    bool is_final;     /* a replica has answered, and no other one need be asked; see dkv_fetched */
    bool is_proved;    /* a fresh get has enough answers; see read_fresh.c, also for the next two */
    uint16_t fetched;  /* mask of places: was asked for the newest value */
    int64_t hedges_ns; /* the latest question has had enough time then */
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
    bool has_field_ends;
    bool has_expired;   /* this record has expired, so it counts as a deletion */
    bool waits;         /* the timer is set to conclude again, when more peers have answered */
    uint32_t len_bytes; /* size of the whole record in the log */
    dkv_buf value;
    uint16_t repaired; /* mask of places: replicas to which this read has sent a record */
    dkv_held own_held; /* of the record that this read has given to the own store */
    /* By place: records that were sent and are not confirmed yet. */
    uint8_t repairs_in_flight[DKV_REPLICAS_MAX];
    dkv_settling settling;
} read_request;

#endif
