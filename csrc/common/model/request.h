/* A client's request and its reply: the same structs in the client, the node and the simulator. All
 * slices borrow. */
#ifndef DKV_MODEL_REQUEST_H
#define DKV_MODEL_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include "base/hash.h"
#include "model/deadlines.h"
#include "model/notification.h"
#include "model/op.h"
#include "model/pool.h"
#include "model/reason.h"
#include "model/record.h"
#include "model/use.h"
#include "model/wait.h"
#include "model/weight.h"
#include "ring/cluster_map.h"

#define DKV_TIMEOUT_MAX_MS 60000u
#define DKV_DETAIL_MAX 320u /* bytes of an error's detail text */

/* The outcome of a write: applied, not applied or unknown. These are never confused. The numbers
 * are the same as in proto/dkv.proto. */
typedef enum dkv_outcome {
    DKV_OUTCOME_NONE = 0,        /* not a write */
    DKV_OUTCOME_APPLIED = 1,     /* durable on as many replicas as requested */
    DKV_OUTCOME_NOT_APPLIED = 2, /* refused before anything was written */
    DKV_OUTCOME_UNKNOWN = 3,     /* started, but not confirmed: any of the replicas may hold it */
} dkv_outcome;

/* The advice after an unknown outcome, shared by node and client. */
#define DKV_ADVICE_UNKNOWN "read the key before you repeat it; dkv does not retry it automatically"

/* A client that chooses the version of a write can send the same write to another node when it has
 * lost the connection to the first one: replicas that have this version already only confirm it.
 * Versions must never repeat, so nodes lend them: all versions with the origin `lent.origin` and a
 * time from `lent.hlc` to DKV_LENT_MS later belong to the client that received `lent`. */
#define DKV_LENT_MS 60000u

/* For so long, gets at level ONE do not rely on a replica that may lack a write. Repairs usually
 * need less than a second. */
#define DKV_LAGS_MS 10000u

/* How long a write with `awaits_all` waits for a replica that is up and does not answer. */
#define DKV_AWAITS_MS 1000u

/* A field of a protobuf message that this build does not know. */
typedef struct dkv_unknown_field {
    const char *message; /* the name of the type; static */
    uint32_t number;     /* 0: there is no such field */
} dkv_unknown_field;

/* The limits of one request with commands (value/request.h). */
#define DKV_COMMANDS_MAX 65536u
#define DKV_COMMANDS_BYTES_MAX (2 * DKV_VALUE_MAX) /* of their list */
#define DKV_ANSWERS_BYTES_MAX (2 * DKV_VALUE_MAX)  /* of the list of their answers */

/* The state in which a query has found a key, also an absent one. Clients only pass it back. */
typedef struct dkv_watch {
    dkv_version version; /* of the newest record, which may be a tombstone; none: there is none */
    dkv_hlc since;       /* later writes have later versions than this. 0: this is no watch */
    bool was_present;
} dkv_watch;

/* The part of a request that travels only between nodes. Its rows in wire/peer_fields.c have the
 * feature level of each member. */
typedef struct dkv_request_peer {
    dkv_slice grant;      /* TRANSACTION, see model/transaction.h; the host sets it */
    dkv_classes notifies; /* the classes to collect (replica/notifier.h), set by the entry node */
    /* See coordinator/request/meeting.h: */
    uint16_t avoids; /* 1 + the number of a member that the sender cannot reach; 0: none */
    uint8_t passes;  /* how often it was passed on */
    /* See model/use.h: */
    uint8_t use;  /* of a step: a dkv_use */
    uint8_t paid; /* a dkv_paid */

    uint8_t weight;         /* a dkv_weight, see model/weight.h. Of this, only LIGHT travels */
    bool is_step;           /* COMMAND: a step of a transaction (coordinator/edit/steps.h) */
    bool has_script_hashes; /* see replica/sources.h */
    bool publishes;         /* TRANSACTION: it has come with `publications` */
    bool awaits_briefly;    /* `awaits_all` spares slow replicas (coordinator/lease/leases.h) */
    bool no_touch;          /* after CLIENT NO-TOUCH, see replica/touches.h */
    bool is_ordered;        /* with `resent`: see rule 4 of coordinator/request/relay.h */
    bool wants_end;         /* COMMAND, QUERY: see dkv_reply.tells_end */
    /* A TRANSACTION whose sender can also send its commands one by one. It does not wait for a
     * heavy one, and its use is ADD (model/use.h). */
    bool is_group;
    /* A COMMAND with one blocking pop may wait for an item (coordinator/round/parking.h). For a
     * WAIT, an absent key with a version after `last_seen` is a change. */
    bool may_park;
} dkv_request_peer;

/* The part of a request that never leaves the node. */
typedef struct dkv_request_local {
    /* With `commands`: a list (model/publication.h) that the entry node publishes if the request
     * succeeds. It may decline, see dkv_reply.receivers. */
    dkv_slice publications;
    dkv_unknown_field unknown; /* writes: the node refuses them if they have one */
    uint64_t sender;           /* equal for connections that may belong to the same client */
    uint32_t wait_ms;          /* while a replica restarts, this node tries the request again for so
                                  long, also after timeout_ms; 0: the client does that */
    uint8_t feature_level;     /* the cluster needs at least this one, see model/features.h */
    bool waits_long;    /* if it is heavy, held or in doubt, it has DKV_HEAVY_MS (model/weight.h).
                           Needs wait_ms */
    bool is_unanswered; /* its client wants no reply, so it neither gives up nor retries */
    bool trusts_one;    /* QUERY: level ONE is not raised to QUORUM at this node. A fresh GET or a
                           heavy TRANSACTION: one replica answers if no other can */
    bool in_bulk;       /* PUT, DELETE: this node is its relay if it can be
                           (coordinator/request/relay.h). Then many such requests share messages */
    bool stays; /* TRANSACTION below feature level 3: this node coordinates it, so the failure
                   of another one cannot hide its outcome */
    bool sends_sources;  /* see replica/sources.h */
    bool is_plain;       /* the client has sent it as an ordinary write */
    bool is_spelled_out; /* COMMAND, QUERY: the client wants the answers as protobuf messages */
    bool is_quiet;       /* a client's write that announces nothing (replica/notifier.h) */
    /* A conditional DELETE that this node begins itself, for NOBODY or a callee, sets
     * DKV_NOTIFY_EXPIRED or DKV_NOTIFY_EVICTED. The node announces that if its class is on, and if
     * the deletion has removed a value, live or expired. An unknown outcome is a gap. */
    uint8_t announces;
} dkv_request_local;

/* Apart from `peer` and `local`, this is what a client sends. */
typedef struct dkv_request {
    dkv_op op;
    dkv_level level;
    uint32_t timeout_ms;   /* 0 = DKV_TIMEOUT_DEFAULT_MS; at most DKV_TIMEOUT_MAX_MS */
    dkv_version last_seen; /* the newest version the client has seen; a write gets a newer one */
    dkv_version version;   /* writes: the version that the client has chosen, see DKV_LENT_MS; none:
                              the coordinator issues one */
    uint64_t begin_by_ms; /* writes without a version: they must begin before this time, in ms since
                             1970; 0: at any time. Otherwise the reply is `stale` */
    bool resent;          /* writes: the client has sent this one before, and got no answer */
    bool copies;          /* PUT: `version` belongs to an earlier write, which this one copies. The
                             copy keeps it, and changes nothing if the key has a newer one */
    bool borrows;         /* writes: asks for versions to choose from, see dkv_reply.lent */
    bool failover;   /* GET: the client could not reach the replicas before this one, so the node
                        reads its own copy first. Otherwise it asks the owner first */
    bool cancels;    /* no request: the client does not wait any more for the answer to its get with
                        the same id. `op` is 0 then, and nothing else matters */
    uint64_t ttl_ms; /* PUT: the key expires after this time; 0: never, or at expires_ms */
    uint64_t expires_ms; /* PUT: when the key expires, in ms since 1970; 0: see ttl_ms. It is set
                            once, so that all copies of the write have the same end */
    dkv_condition condition; /* PUT, DELETE; INCREMENT has none. With a GET between nodes,
                                DKV_IF_ANY: a majority decides on the value */
    dkv_version if_version;  /* with DKV_IF_VERSION */
    /* The next four, and `by`, are fields of gRPC. Only coordinator/edit/edit.c knows what they
     * mean. */
    bool wants_previous; /* with a condition: the answer contains the value before the write */
    bool keeps_value;    /* PUT with DKV_IF_PRESENT: only the end of the key changes */
    bool keeps_end;      /* PUT with a condition: only the value changes */
    bool appends;        /* PUT with a condition: adds `value` to the end of the key's value */
    int64_t by;          /* INCREMENT: to add to the value */
    uint8_t type;        /* PUT with `copies`: the dkv_type of the value */
    bool any_type;       /* GET: a collection is returned, too. Otherwise it is WRONGTYPE */
    bool any_size;       /* GET, WAIT, not between nodes: see coordinator/flat.h */
    bool awaits_all;     /* the reply waits for every replica that is up, so that a get at level ONE
                            finds the result. Only `level` decides on success. Of a PUT or DELETE,
                            it travels only between nodes, at feature level 4 */
    bool is_fresh;       /* GET, QUERY at level ONE: see coordinator/read/read_fresh.c */
    bool may_stop;       /* COMMAND, QUERY: the commands need not be atomic as a whole. The node may
                            run only the first ones, at least one. The others get no answer */
    union {
        dkv_watch watch; /* COMMAND, QUERY: from the reply to a query. If the key has changed since,
                            nothing runs, and the error is CONDITION */
        dkv_seen seen;   /* WAIT: the state that the client knows */
    };
    bool omits_value; /* WAIT: the reply has the state without the value */
    uint8_t database; /* of the key */
    dkv_slice key;
    union {
        dkv_slice value;    /* PUT */
        dkv_slice commands; /* see model/commands.h. The list may be empty */
    };
    /* TRANSACTION, see model/transaction.h: */
    dkv_slice conditions;
    dkv_slice transaction_id;
    uint32_t conflicts;
    bool is_strict;
    /* Requests on which a majority decides, at feature level 3. See coordinator/outcome/doubt.h: */
    bool is_repeated;   /* nothing runs: the client only asks what has become of `ticket` */
    dkv_version ticket; /* names this try; none: the node gives it one. A client may choose it,
                           except for a TRANSACTION */
    dkv_request_peer peer;
    dkv_request_local local;
} dkv_request;

#define DKV_PARK_MS 50u

static inline dkv_key_hash dkv_request_hash(const dkv_request *request) {
    return dkv_hash_key(request->database, request->key);
}

#define DKV_NO_SUCH_DATABASE "there is no such database: the databases are 0 to 15"

/* Whether a majority of the replicas has to decide on the request. */
static inline bool dkv_request_is_decided(const dkv_request *request) {
    return request->condition || request->op == DKV_OP_INCREMENT || request->op == DKV_OP_COMMAND ||
           request->op == DKV_OP_TRANSACTION;
}

/* Asks a node for the keys that it holds, in the order of their hashes (coordinator/listing.c). */
typedef struct dkv_keys_request {
    dkv_key_hash from; /* where to begin */
    dkv_slice prefix;  /* only keys that begin with it */
    bool with_values;
    bool with_gaps;  /* see dkv_page */
    bool with_sizes; /* likewise. Large collections then come without their values */
    bool one_token;  /* the page ends with the token of `from` */
    bool any_type;   /* the client knows types. Otherwise it is refused the value of a collection */
    bool any_size;   /* see coordinator/flat.h */
    bool if_current; /* a node that may have missed writes refuses (dkv_heal_may_lack_writes) */
    uint8_t database;
} dkv_keys_request;

/* How large a listed key is, and how long it lives. */
typedef struct dkv_key_size {
    uint64_t bytes;  /* of the key and its value, with all pages */
    uint64_t items;  /* 0 for a string */
    uint64_t ttl_ms; /* 0: it does not expire */
} dkv_key_size;

/* A part of the keys that a node holds. */
typedef struct dkv_page {
    const dkv_record *records;
    size_t n;
    dkv_key_hash next; /* where to continue, perhaps at another node */
    bool is_last;      /* nothing follows */
    /* Later ranges in which no key has the prefix, so that a listing may skip them: the first and
     * the last token of each. */
    const uint64_t *gaps;
    size_t n_gaps;
    const dkv_key_size *sizes; /* one for each record; may be NULL */
    /* Only from a snapshot (model/snapshot.h): */
    const dkv_slice *dumps; /* for each record: a handle of value/dump.h, or nothing */
    dkv_slice snapshot;     /* the handle of one that was just taken, or see model/backup.h */
    bool may_vary; /* not on the wire: a witness that is gone might have changed the result */
} dkv_page;

/* The node ids of some replicas. The slices borrow from the map. */
typedef struct dkv_node_names {
    uint8_t n;
    dkv_slice ids[DKV_REPLICAS_MAX];
} dkv_node_names;

typedef struct dkv_reply {
    int err;             /* 0 or a dkv_err */
    dkv_outcome outcome; /* writes only */
    dkv_version version; /* of the value read, or of the write if it got a version */
    union {
        dkv_slice value;   /* GET with err 0; otherwise see `was_present` */
        dkv_slice answers; /* COMMAND, QUERY with err 0: one for each command that has run */
    };
    uint8_t type;        /* GET with err 0, and any WRONGTYPE: the dkv_type of the value */
    uint8_t reason;      /* a dkv_reason, if err is not 0 */
    bool has_answers;    /* err is 0, and `answers` is a valid list */
    bool is_spelled_out; /* as in the request; set by the host */
    bool is_repeated;    /* TRANSACTION, see model/transaction.h, like the next one */
    bool is_too_large;
    bool hands_over;    /* with `has_answers`, not for clients: see model/use.h */
    bool tells_end;     /* likewise, after `wants_end`: `ttl_ms` is that of the key afterwards */
    uint32_t parked_us; /* with `has_answers`, not for clients: so long it has waited for an item */
    bool has_changed;   /* WAIT with err 0, see model/wait.h */
    union {
        dkv_watch watch; /* QUERY with err 0. A NOT_FOUND may have its version */
        dkv_seen seen;   /* WAIT with err 0 */
    };
    uint64_t expires_ms;    /* GET with err 0: see dkv_record */
    uint64_t ttl_ms;        /* the time that is left until then; 0: it never ends */
    uint64_t field_ttl_ms;  /* not on the wire. Of a flat form: until its next field ends, or 0 */
    dkv_node_names holding; /* replicas that confirmed the write or returned the value */
    dkv_node_names missing; /* replicas that prevented success; with the result of a GET, those that
                               did not answer and may know better; after a successful write with
                               `awaits_all`, those that may lack it */
    dkv_slice detail;       /* an explanation for people if err is not 0 */
    bool stale;       /* the chosen version is too old (or too far ahead), or there is none and the
                         write came too late. The client should send it to the same node again,
                         without that version or begin_by_ms */
    bool restarting;  /* nothing was written, only because a node restarts: the one that answers,
                         or those in `missing`. Or the key has just left its coordinator. The client
                         should try again (model/retry.h) */
    bool has_awaited; /* a PUT or DELETE with `awaits_all` has succeeded: see `missing` */
    bool is_fresh;    /* not on the wire: a fresh GET has ruled out a stale result */
    bool has_newer;   /* a copy changed nothing: the coordinator knows a newer version */
    bool is_decided;  /* a write: a majority has decided, so the next two fields count. With err
                         CONDITION, `version` is that of the key */
    bool was_present; /* the key had a value before; `value` contains it if the client wants it */
    bool was_expired; /* not for clients: a write with `notifies` has replaced an expired value */
    int64_t number;   /* after INCREMENT: the value; after a put that appends: its length */
    dkv_version lent; /* the first of the versions that the client may choose; none: it did not
                         ask, or the node has lent too many */
    bool takes_tickets;   /* with `lent`, only for clients: they may choose dkv_request.ticket */
    bool takes_marked;    /* likewise: it may be a marked one (model/ticket.h) */
    dkv_pooled *pooled;   /* not NULL: `answers` are in it, so the receiver can hold them */
    const dkv_page *page; /* only in the answer to a dkv_keys_request with err 0 */
    /* Not on the wire: for each of dkv_request.local.publications, the number of its receivers in 4
     * bytes. Empty: the node has published none of them. */
    dkv_slice receivers;
} dkv_reply;

static inline bool dkv_node_names_contain(const dkv_node_names *names, dkv_slice id) {
    for (unsigned i = 0; i < names->n; i++) {
        if (dkv_slice_eq(names->ids[i], id)) return true;
    }
    return false;
}

/* Whether a node has refused a write because it cannot reach the replicas that it names. */
bool dkv_reply_names_missing(const dkv_reply *reply);

/* The level of the request. If a majority decides on it, this is at least QUORUM. */
dkv_level dkv_request_level(const dkv_request *request);

/* 0 if the request is within its limits, else INVALID with the reason in `why` (at least
 * DKV_DETAIL_MAX bytes; may be NULL). */
int dkv_request_check(const dkv_request *request, char *why);

/* The length of all its slices. */
size_t dkv_request_bytes(const dkv_request *request);

/* Copies the slices to `room`, which has this length. The request borrows from there afterwards. */
void dkv_request_move(dkv_request *request, uint8_t *room);

/* Whether a transaction is invalid because of its size. */
bool dkv_request_is_too_large(const dkv_request *request);

/* The number of replicas out of n that must answer for `level`. */
unsigned dkv_level_needs(dkv_level level, dkv_op op, unsigned n);

#endif
