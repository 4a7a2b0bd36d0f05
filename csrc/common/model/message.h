/* Messages between nodes. They travel on links: a node opens a link to a peer, sends requests on it
 * and receives the replies on the same link. The peer uses a second link for its own requests.
 *
 * A link delivers its messages in order, except that messages larger than 64 KiB and smaller ones
 * may overtake each other. When a link breaks, it is gone as a whole. The next link has a new
 * number, so no late message of the old link can be mistaken for one of the new link. All slices
 * borrow. */
#ifndef DKV_MODEL_MESSAGE_H
#define DKV_MODEL_MESSAGE_H

#include "base/hash.h"
#include "model/features.h"
#include "model/horizons.h"
#include "model/page_list.h"
#include "model/publication.h"
#include "model/record.h"
#include "model/report.h"
#include "model/request.h"
#include "model/snapshot.h"

#define DKV_SUMS_RANGES_MAX 64u /* ranges in one SUMS */
#define DKV_SUMS_PARTS_MAX 16u  /* parts of each range */
#define DKV_LIST_MAX 512u       /* records in one LIST_REPLY */
#define DKV_TOUCHED_MAX 4096u   /* tokens in one TOUCH */
#define DKV_MISSED_MAX 512u     /* tokens in one MISSED */

#define DKV_READ_TIMES_MAX 32768u /* bytes of rows in one READ_TIMES_REPLY */

/* The numbers are the field numbers of `Message.body` in proto/peer.proto. */
typedef enum dkv_message_kind {
    DKV_MSG_HELLO = 2,          /* first message on a link, from the node that opened it */
    DKV_MSG_HELLO_REPLY = 3,    /* the answer; no other message may be sent before it */
    DKV_MSG_PING = 4,           /* request: prove that you are alive */
    DKV_MSG_PONG = 5,           /* reply */
    DKV_MSG_APPLY = 6,          /* request: store this record */
    DKV_MSG_APPLY_REPLY = 7,    /* reply, sent when the record is durable */
    DKV_MSG_FETCH = 8,          /* request: your newest record of this key */
    DKV_MSG_FETCH_REPLY = 9,    /* reply */
    DKV_MSG_FORWARD = 10,       /* request: coordinate this client request */
    DKV_MSG_FORWARD_REPLY = 11, /* reply */
    DKV_MSG_SUMS = 12,          /* request: number and digest of your records in these ranges */
    DKV_MSG_SUMS_REPLY = 13,    /* reply */
    DKV_MSG_LIST = 14,          /* request: the versions of your records in this range */
    DKV_MSG_LIST_REPLY = 15,    /* reply */
    DKV_MSG_CANCEL = 16,      /* request without a reply: I no longer wait for the reply to my FETCH
                                 with this id; do not read the disk for it */
    DKV_MSG_MAP = 17,         /* without a reply: my cluster map is later than yours */
    DKV_MSG_VOTE = 18,        /* request: vote on the next cluster map (node/register.h) */
    DKV_MSG_VOTE_REPLY = 19,  /* reply, sent when the vote is durable */
    DKV_MSG_MOVE = 20,        /* request: how far are you with this epoch? */
    DKV_MSG_MOVE_REPLY = 21,  /* reply */
    DKV_MSG_CLOSE = 22,       /* request: take no new writes up to this time (node/horizon.c) */
    DKV_MSG_CLOSE_REPLY = 23, /* reply */
    DKV_MSG_UPGRADE = 24,     /* request: promise this feature level (node/upgrade.c) */
    DKV_MSG_UPGRADE_REPLY = 25, /* reply */
    DKV_MSG_LEAVING = 26,       /* request: send me no new writes (coordinator/request/restart.h) */
    DKV_MSG_LEAVING_REPLY = 27, /* reply, sent when the earlier ones have ended */
    DKV_MSG_RETURNED = 31,      /* request: leave the updates of my keys to me again */
    DKV_MSG_RETURNED_REPLY = 32, /* reply, sent when your rounds for them have ended */
    DKV_MSG_MISSED = 34,    /* without a reply, on any link: I cannot reach this member, which may
                               lack records in these shares (heal/missed.c) */
    DKV_MSG_TOUCH = 37,     /* request without a reply: these keys were read (replica/touches.h) */
    DKV_MSG_WATCH = 40,     /* request without a reply: tell me of a newer record of this key
                               (watch/subscriptions.h) */
    DKV_MSG_CHANGED = 41,   /* on the link of that request, at any time: I have one */
    DKV_MSG_FOLLOW = 42,    /* request: tell me what you have stored (watch/feed.h) */
    DKV_MSG_REPORTS = 43,   /* its answer, which may be held back, so it counts as no reply */
    DKV_MSG_BROADCAST = 44, /* request: a publication, or only my ledger (pubsub/broadcast.h) */
    DKV_MSG_BROADCAST_REPLY = 45, /* reply */
    DKV_MSG_LEASE = 50, /* request: confirm no value without me (coordinator/lease/leases.h) */
    DKV_MSG_LEASE_REPLY = 51,  /* reply */
    DKV_MSG_REVOKE = 52,       /* request: stop using my lease */
    DKV_MSG_REVOKE_REPLY = 53, /* reply */
    DKV_MSG_TRACE = 54,        /* request: search your journal (coordinator/outcome/journal.h) */
    DKV_MSG_TRACE_REPLY = 55,  /* reply */
    DKV_MSG_NOTICE = 56,  /* on the link of a FORWARD, before its reply: this attempt may commit the
                             transaction (transaction/notices.c) */
    DKV_MSG_CONFIRM = 57, /* request without a reply: it may */
    DKV_MSG_CUT = 58,     /* request: a step of a snapshot (model/snapshot.h) */
    DKV_MSG_CUT_REPLY = 59,   /* reply */
    DKV_MSG_PAGES = 60,       /* request without a reply: store these pages; their root follows */
    DKV_MSG_FETCH_PAGES = 61, /* request: send me these pages (replica/loads.h) */
    DKV_MSG_PAGES_REPLY = 62, /* reply */
    DKV_MSG_BUNDLE = 63,      /* request with an APPLY_REPLY: offers and reads of many keys */

    DKV_MSG_READ_TIMES = 38,       /* request: when were my keys read? (node/read_times.h) */
    DKV_MSG_READ_TIMES_REPLY = 39, /* reply */
} dkv_message_kind;

/* All kinds are below this number. Numbers without a kind have an empty row in dkv_messages. */
#define DKV_MSG_NUMBERS 128u

/* In which direction a message travels on a link, and whether it is answered. */
typedef enum dkv_message_role {
    DKV_ROLE_LINK = 1, /* a handshake or a ping, or the answer to one */
    DKV_ROLE_REQUEST,  /* from the node that opened the link, which counts on a reply */
    DKV_ROLE_ONE_WAY,  /* a request without such a reply */
    DKV_ROLE_REPLY,
    DKV_ROLE_PUSH, /* travels like a reply, but nobody has counted on it */
    DKV_ROLE_NEWS, /* travels in both directions, and is not answered */
} dkv_message_role;

/* The part of the node that handles a message; see pass_to_owner in node/node.c. */
typedef enum dkv_message_owner {
    DKV_TO_PEERS = 1, /* member/peers.h, which also sees all others first, except MAP */
    DKV_TO_REPLICA,   /* dkv_replica_message in node/dispatch.c */
    DKV_TO_CHANGE,
    DKV_TO_HORIZON,
    DKV_TO_UPGRADE,
    DKV_TO_READ_TIMES,
    DKV_TO_PUBSUB,
} dkv_message_owner;

typedef struct dkv_message_row {
    const char *name; /* as in proto/peer.proto */
    dkv_message_role role;
    dkv_message_owner owner;
    uint8_t level; /* the feature level that the receiver's build must support */
} dkv_message_row;

/* One row for each kind, in message.c. */
extern const dkv_message_row dkv_messages[DKV_MSG_NUMBERS];

/* True for requests to a replica or coordinator; false for handshakes and pings. */
static inline bool dkv_message_is_request(dkv_message_kind kind) {
    dkv_message_role role = dkv_messages[kind].role;
    return role == DKV_ROLE_REQUEST || role == DKV_ROLE_ONE_WAY;
}

static inline uint8_t dkv_message_feature_level(dkv_message_kind kind) {
    return dkv_messages[kind].level;
}

/* Token ranges with inclusive bounds, each to be divided into `parts` (see dkv_range_part). */
typedef struct dkv_sums_request {
    uint32_t n;             /* 1 .. DKV_SUMS_RANGES_MAX */
    uint32_t parts;         /* 1 .. DKV_SUMS_PARTS_MAX */
    const uint64_t *bounds; /* first and last token of each range */
} dkv_sums_request;

/* For each part of each range, in the order of the request: the number of records and the lower
 * half of their digest. */
typedef struct dkv_sums {
    uint32_t n; /* ranges × parts */
    const uint64_t *counts;
    const uint64_t *digests;
    uint32_t n_ranges;       /* 0, or the number of ranges, if the sender's horizon is not the same
                                everywhere */
    const dkv_hlc *horizons; /* the earliest one in each of these ranges */
} dkv_sums;

/* Selects the records from the hash `from` to the last hash with the token `last`. */
typedef struct dkv_list_request {
    dkv_key_hash from;
    uint64_t last;
} dkv_list_request;

/* The index entries of records, in ascending order of hash, with one column per field. */
typedef struct dkv_list {
    uint32_t n; /* at most DKV_LIST_MAX */
    bool more;  /* the range has more records; then n is at least 1 */
    const uint64_t *tokens;
    const uint64_t *tags;
    const uint64_t *hlcs;
    const uint64_t *origins;
    const uint32_t *sizes; /* bytes in the log << 1 | 1 for a tombstone */
    bool serves;           /* the sender has served clients just now: transfer slowly */
    dkv_hlc horizon;       /* the earliest one in the range of the request */
} dkv_list;

/* Sets *from and *upto to part `i` of the token range [first, last], divided into `parts` equal
 * parts. False if the part is empty because the range has fewer tokens than parts. */
bool dkv_range_part(uint64_t first, uint64_t last, uint32_t parts, uint32_t i, uint64_t *from,
                    uint64_t *upto);

/* What a node has found out about its own clock by comparing it with others. */
typedef enum dkv_clock_verdict {
    DKV_CLOCK_WRONG = -1,
    DKV_CLOCK_UNKNOWN = 0,
    DKV_CLOCK_RIGHT = 1,
} dkv_clock_verdict;

/* What a node tells its peers about the time (member/clocks.c). */
typedef struct dkv_told_time {
    uint64_t wall_ms; /* its own clock */
    dkv_clock_verdict verdict;
    uint64_t corrected_ms; /* WRONG: the time that it uses instead; otherwise 0 */
} dkv_told_time;

/* What a node has announced about its end. */
typedef enum dkv_leaving {
    DKV_LEAVING_NOT,
    DKV_LEAVING_STOPS,
    DKV_LEAVING_RESTARTS, /* it stops, and starts again at once */
} dkv_leaving;

/* Up to which time the horizon may pass each member (member/trust.h, rule 12). */
typedef struct dkv_left {
    uint32_t n;           /* 0: no member was ever left behind */
    const dkv_hlc *times; /* by member */
} dkv_left;

/* The handshake: identifies a node and says what it knows about the node it talks to. */
typedef struct dkv_hello {
    dkv_slice cluster;
    uint64_t cluster_id; /* see dkv_cluster_map */
    dkv_slice node_id;
    uint64_t epoch;
    uint64_t map_digest;  /* dkv_cluster_map_digest */
    uint32_t replication; /* of the map, like n_members: they help to explain a difference */
    uint32_t n_members;
    uint64_t store_id;     /* the id of the sender's store */
    uint64_t remembers;    /* the receiver's store id, as the sender remembers it; 0: none */
    dkv_position position; /* of the sender's store */
    dkv_position remembered_position; /* the latest position of the receiver's log that the sender
                                         knows; it may belong to a later store */
    uint64_t lost_ms;       /* when that store was declared lost at the sender; 0: never */
    uint64_t lost_acked_ms; /* the latest lost_ms that the sender's store has durably processed */
    dkv_horizons horizons;  /* the latest ones that the sender knows */
    dkv_left left;          /* likewise */
    bool in_sync;           /* the sender's store has lost nothing that it confirmed */
    dkv_told_time time;
    dkv_told_features features;
    dkv_leaving leaving;
    int write_err;      /* the error that a put of a new key would get from the sender now; 0:
                           none. See dkv_peers_write_err */
    uint8_t first_use;  /* with NO_SPACE: the first dkv_use that its disk admits; 0: not stated */
    dkv_slice settings; /* only for the host, see host/settings.h */
    int err;            /* HELLO_REPLY: 0, or why the link is refused */
} dkv_hello;

/* A step of a vote on the cluster map with this epoch. In the reply: what the voter has promised
 * and accepted. */
typedef struct dkv_vote {
    uint64_t epoch;
    uint64_t ballot;   /* request: the number of the proposal; reply: the highest one promised */
    uint64_t accepted; /* reply: the ballot of `map`; 0: the voter has accepted nothing */
    dkv_slice map;     /* request: the proposed map, encoded; empty: only asks for a promise */
    bool granted;      /* reply: yes */
    bool forgot;       /* the sender has forgotten its votes */
} dkv_vote;

/* How far a member is with a move of keys (ring/cluster_map.h). */
typedef struct dkv_progress {
    uint64_t epoch;
    bool drained;  /* it has this map on disk, and nothing is running that began under an earlier
                      one. In a question: this is true of all members */
    bool complete; /* it has copied and compared all that this step requires */
} dkv_progress;

/* What a member says about leaving others behind (node/absence.h). */
enum {
    DKV_STANCE_SOUND = 1,    /* it is in sync without a waiver, and reaches none of them */
    DKV_STANCE_DECLARED = 2, /* an operator has declared them all lost there */
    DKV_STANCE_ALLOWS = 4,   /* its settings allow that without an operator */
    DKV_STANCE_PRESSED = 8,  /* the waiting deletions threaten its index or its disk */
    DKV_STANCE_STORED = 16,  /* it has on disk that they are left behind at the closed time */
    DKV_STANCE_ALL = 31,
};

/* How far a member is with closing a time. */
typedef struct dkv_closing {
    uint64_t epoch;
    dkv_hlc closed; /* request: the time to close; 0: the receiver should begin to close one. Reply:
                       the latest time that the member has closed */
    bool compared;  /* reply: since then it has compared its records with all other replicas ... */
    uint32_t n_missing; /* ... except these members, which it cannot reach. Request: those that the
                           driver wants to leave behind */
    const uint32_t *missing;
    dkv_horizons horizons; /* request: the latest ones that the sender knows. Left out if the same
                              horizon applies everywhere */
    dkv_left left;
    uint32_t stance; /* reply: a mask of DKV_STANCE_*, about the members that the request names */
} dkv_closing;

/* The promise of a feature level (node/features.c). */
typedef struct dkv_level_promise {
    uint64_t epoch; /* of the sender's map */
    uint32_t level; /* request: to promise; reply: the same if that is durable, otherwise 0 */
} dkv_level_promise;

/* Shares in which a member may differ from the sender. */
typedef struct dkv_missed {
    uint16_t member;
    uint32_t n;             /* at most DKV_MISSED_MAX */
    const uint64_t *tokens; /* one in each share */
} dkv_missed;

/* Keys of caches that clients have read. */
typedef struct dkv_touched {
    uint32_t n; /* at most DKV_TOUCHED_MAX in a message */
    const uint64_t *tokens;
} dkv_touched;

/* When clients last read the asking node's cached keys. */
typedef struct dkv_read_times_body {
    uint64_t cursor; /* where to continue; 0 in the first request and in the last reply */
    uint64_t epoch;  /* reply: of the map by which the keys were selected */
    dkv_slice rows;  /* reply: see dkv_ages_export */
} dkv_read_times_body;

typedef struct dkv_subscription {
    dkv_key_hash hash;
    dkv_version version; /* WATCH: only newer records matter; CHANGED: of the record */
    bool ends;           /* WATCH: no record matters any more; CHANGED: the replica has no room */
} dkv_subscription;

/* A question for a lease. The grant repeats its fields. */
typedef struct dkv_lease {
    uint64_t epoch;
    int64_t asked_ns;  /* by the holder's monotonic clock */
    bool compares;     /* it also asks for the digest of the share ... */
    uint64_t last;     /* ... that ends with this token */
    uint64_t term;     /* reply; 0: the lease is refused */
    dkv_digest digest; /* reply */
} dkv_lease;

/* Whether an APPLY comes from a client's write, or repairs the receiver. */
typedef enum dkv_late {
    DKV_LATE_NOT = 0,       /* a client's write */
    DKV_LATE_UNSURE = 1,    /* a repair, by a node that may have missed that the key was deleted */
    DKV_LATE_CONFIRMED = 2, /* a repair, by a node that is in sync */
} dkv_late;

typedef enum dkv_terms_kind {
    DKV_TERMS_NONE,  /* the record comes from no round, or the feature level is below 3 */
    DKV_TERMS_ROUND, /* a majority has promised its version */
    DKV_TERMS_OFFER, /* the receiver may decline it, see coordinator/round/offer.h */
} dkv_terms_kind;

/* What a round says about its record. */
typedef struct dkv_terms {
    dkv_terms_kind kind;
    dkv_version previous;   /* of the record on which it builds. If there was none, the origin is 0,
                               and the time is the horizon of the key */
    dkv_slice receipts;     /* see coordinator/outcome/journal.h */
    dkv_slice checks;       /* of an offer */
    dkv_version last_write; /* see coordinator/round/unchanged.h; none: the record is a write */
    bool is_ordered; /* if the receiver stores the record, no later version was on a majority when
                        its updates began (coordinator/outcome/poll.h). Feature level 5 */
} dkv_terms;

typedef enum dkv_traced {
    DKV_TRACED_GAP,    /* the journal lacks the round with the version `from` */
    DKV_TRACED_FOUND,  /* that round has the receipt */
    DKV_TRACED_ABSENT, /* no round has it, back to `from`, where the search ends */
    /* Also in the question, at feature level 5: a poll about the records before `from`. Both have a
     * `receipt`, see coordinator/outcome/hidden.h. */
    DKV_TRACED_STORED,
    DKV_TRACED_UNSURE, /* the replica cannot answer that question */
} dkv_traced;

/* A search for a receipt, and its result. */
typedef struct dkv_trace_body {
    uint64_t token;     /* of the key */
    dkv_version ticket; /* of the receipt */
    dkv_hlc start;      /* rounds up to this time do not matter */
    dkv_version from;   /* the latest round that has not been searched */
    dkv_traced traced;  /* reply */
    dkv_slice receipt;  /* reply */
} dkv_trace_body;

/* A replica's answer about one key. */
typedef struct dkv_fetched {
    int err;           /* 0: `record` is valid; NOT_FOUND: no record; DATA_LOSS: damaged */
    bool in_sync;      /* a NOT_FOUND of this replica proves that the key does not exist */
    bool durable;      /* the record is durable */
    bool version_only; /* the record is a value, left out because it was not requested */
    bool serves;       /* see dkv_list */
    bool is_behind;    /* it may have missed a newer record, see heal/catch_up.c. Feature level 2 */
    bool is_final;     /* no other replica need be asked: this one holds leases
                          (coordinator/lease/leases.h), or this is the only one and has lost data */
    dkv_hlc horizon;   /* of the key; 0: it is the same everywhere */
    uint32_t len_bytes;     /* of the whole record in the log */
    dkv_version promised;   /* with err PRECONDITION: the replica has no promise to give, because it
                               has this version, or has promised it */
    dkv_record record;      /* the key is left out if the request contained it */
    dkv_version last_write; /* with a promise: as in the terms of the record; none: not known */
} dkv_fetched;

typedef struct dkv_message {
    dkv_message_kind kind;
    uint64_t
        log_end; /* end of the sender's position; 0: not stated. HELLO has the whole position */
    uint64_t id; /* chosen by the requester, repeated in the reply; 0 in HELLO and HELLO_REPLY */
    dkv_hlc horizon; /* the earliest one of all tokens, as far as the sender knows; 0: none, or not
                        stated. HELLO has its own */
    dkv_late late;   /* APPLY only */
    bool is_tentative; /* APPLY only: see coordinator/request/relay.h */
    uint64_t speed;    /* APPLY and FETCH_REPLY, at feature level 2: see replica/speed.h; 0: none */
    dkv_terms terms;   /* APPLY only */
    dkv_new_pages pages; /* APPLY of a round whose record names pages */
    bool is_awaited; /* APPLY: a request waits until the replica has fetched the pages of this root,
                        or a read waits for its vote (coordinator/outcome/shown.h) */
    union {
        dkv_hello hello; /* HELLO, HELLO_REPLY */
        struct {
            uint64_t remembers; /* as in HELLO, durably; 0: not stated */
            bool is_slow;       /* the receiver is, see member/suspicion.c */
        } ping;
        struct {
            dkv_told_time time;
            int write_err;
            uint8_t first_use;
            uint32_t pressure; /* see model/caches.h */
            uint32_t busy_ms;  /* only in PONG, see member/busy.h */
        } pong;                /* as in HELLO */
        struct {
            bool is_pop; /* it is for a FORWARD instead (coordinator/round/parking.h) */
        } cancel;
        dkv_record apply;
        dkv_slice bundle; /* see model/bundle.h */
        struct {
            int err;
            int write_err; /* as in HELLO, like the next one */
            uint8_t first_use;
            uint32_t pressure; /* see model/caches.h */
            bool not_in_sync;  /* the replica may have lost a newer record of the key */
            dkv_held held;     /* whether it has stored this version */
            dkv_version newer; /* its version of the key, unless `held` is DKV_HELD */
        } apply_reply;
        struct {
            dkv_slice key;      /* empty: the key with this hash */
            uint8_t database;   /* of `key` */
            dkv_key_hash hash;  /* used only if the key is empty */
            bool version_only;  /* do not send the value */
            bool is_first;      /* a read at level ONE that has met no miss yet. Feature level 2 */
            bool is_fresh;      /* with `is_first`: a hit can be final too. Feature level 5 */
            bool needs_no_vote; /* the sender can do without `durable`. Feature level 5 */
            dkv_version ballot; /* not none: also promise not to vote for earlier versions of this
                                   key, see replica/promises.h */
        } fetch;
        dkv_fetched fetch_reply;
        dkv_request forward;
        dkv_reply forward_reply;
        dkv_sums_request sums;
        dkv_sums sums_reply;
        dkv_list_request list;
        dkv_list list_reply;
        dkv_missed missed;
        dkv_touched touched;
        dkv_read_times_body read_times;
        dkv_page_batch page_batch;     /* PAGES, FETCH_PAGES, PAGES_REPLY */
        dkv_trace_body trace;          /* TRACE, TRACE_REPLY */
        dkv_cut_body cut;              /* CUT, CUT_REPLY */
        dkv_version attempt;           /* NOTICE, CONFIRM */
        dkv_lease lease;               /* LEASE, LEASE_REPLY */
        dkv_broadcast_body broadcast;  /* BROADCAST, BROADCAST_REPLY */
        dkv_subscription subscription; /* WATCH, CHANGED */
        dkv_feed_body feed;            /* FOLLOW, REPORTS */
        dkv_slice map;                 /* encoded by dkv_wire_put_map */
        dkv_vote vote;                 /* VOTE, VOTE_REPLY */
        dkv_progress move;             /* MOVE, MOVE_REPLY */
        dkv_closing close;             /* CLOSE, CLOSE_REPLY */
        dkv_level_promise upgrade;     /* UPGRADE, UPGRADE_REPLY */
        dkv_leaving leaving;           /* LEAVING; never DKV_LEAVING_NOT */
    };
} dkv_message;

#endif
