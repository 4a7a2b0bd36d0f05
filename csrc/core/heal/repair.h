/* A repair with one peer, see heal.h.
 *
 *     stack of ranges --SUMS--> differing parts --> stack
 *                     --LIST--> differing records --> transfers --FETCH--> own store
 *                     own index where the peer has nothing    --own store--> APPLY
 *
 * Each range, request and transfer belongs to a share, and is counted in its `open`. Before
 * finished work is taken off this count, the work that follows from it is added. So the count
 * reaches 0 only when the share is done.
 *
 * repair.c counts that work, repair_pump.c starts it, repair_search.c finds the records that
 * differ, and repair_transfers.c copies them. Only these files include this header. */
#ifndef DKV_HEAL_REPAIR_H
#define DKV_HEAL_REPAIR_H

#include "heal/internal.h"

/* What is done next with a range. */
typedef enum range_step {
    SUM_WHOLE, /* ask for the sum of the range */
    SUM_PARTS, /* ask for the sums of its parts */
    LIST,
    SEND, /* send all its records: the peer has none there */
} range_step;

typedef struct range {
    dkv_key_hash from; /* the tag is 0, except when a list continues */
    uint64_t last;
    uint32_t share;
    range_step step;
} range;

/* A record to transfer between the two nodes. */
typedef struct transfer {
    dkv_key_hash hash;
    uint32_t share;
    uint32_t len_bytes;
    bool is_value; /* not a tombstone */
    bool fetch;    /* fetch it, because the peer has the newer version; otherwise send it */
    bool is_new;   /* the receiver does not have the key */
    dkv_hlc fresh; /* the time of its version if that is fresh (heal.h, invariant 6); otherwise 0 */
} transfer;

/* A request for sums or a list, or a transfer, in flight. */
typedef struct work {
    task task; /* first: a task is cast to its work */
    repair *repair;
    struct work *next, **link; /* in repair.works */
    bool is_transfer;
    bool erases; /* the peer has forgotten the key, so the own record is replaced by a tombstone */
    transfer transfer;
    uint32_t n; /* number of ranges in the request */
    range ranges[];
} work;

struct repair {
    dkv_heal *heal;
    const dkv_task_kind *kind; /* of its works */
    uint16_t peer;
    range *stack;
    size_t stack_len, stack_cap;
    transfer *transfers;
    size_t transfers_len, transfers_cap;
    uint32_t *open; /* by share: number of its ranges, requests and transfers */
    uint8_t *marks; /* by share: a mask of MARK_* */
    uint32_t open_shares;
    work *works;
    uint32_t asks_in_flight, transfers_in_flight;
    uint64_t bytes_in_flight; /* of transfers */
    uint32_t left_out;        /* transfers that were not necessary or not possible */
    int64_t
        resume_ns; /* the repair pauses until then, to keep its speed or after BUSY; 0: no pause */
    int64_t heard_ns; /* when the repair started, or the last answer arrived */
    bool peer_serves; /* the peer's last answer, however old, has reported clients */
    bool is_recent;   /* it has only hints for records after the closed time */
    bool failed;      /* some share could not be finished */
};

enum {
    MARK_WHOLE = 1,   /* all of the share is compared, not only its hints */
    MARK_FAILED = 2,  /* something in it could not be compared or transferred */
    MARK_RECHECK = 4, /* it stays dirty although nothing failed */
    MARK_CHANGED = 8, /* the transfer of a record that is not fresh has ended */
    MARK_UNSENT = 16, /* the peer has no room for a record */
    MARK_LACKS = 32,  /* this node has left out a record that the peer has */
    MARK_AGAIN = 64,  /* this repair compares it once more */
};

static inline dkv_replica *replica_of(const repair *rep) {
    return rep->heal->replica;
}

static inline dkv_trust *trust_of(const repair *rep) {
    return rep->heal->replica->options.trust;
}

static inline dkv_store *store_of(const repair *rep) {
    return rep->heal->replica->options.store;
}

/* ---- repair.c ---- */

/* The share stays dirty, because something in it could not be compared or transferred. */
void dkv_repair_fail_share(repair *rep, uint32_t share);

/* A range, request or transfer of the share has ended. The last one ends the share. */
void dkv_repair_remove_open(repair *rep, const dkv_moment *at, uint32_t share);

/* Adds a range. Without memory its share fails. */
void dkv_repair_push_range(repair *rep, range r);

/* Adds a transfer. Without memory its share fails. */
void dkv_repair_push_transfer(repair *rep, transfer t);

/* Returns a request with room for so many ranges, or a transfer. NULL without memory. */
work *dkv_repair_work_new(repair *rep, size_t n_ranges);
void dkv_repair_work_del(work *w);

/* Whether a member soon drops the share: other replicas have all its keys. */
bool dkv_repair_drops(const repair *rep, uint16_t member, uint32_t share);

/* The message is lost if the peer is going down, which ends the repair anyway. */
void dkv_repair_send_to_peer(repair *rep, const dkv_moment *at, const dkv_message *message);

/* An answer tells whether the peer serves clients. */
void dkv_repair_note_serves(repair *rep, const dkv_moment *at, bool serves);

/* ---- repair_search.c ---- */

/* Moves the topmost range that is not claimed by another repair to the top of the stack. Returns
 * false if there is none. This repair has not cut a claimed share yet, and the share may be equal
 * when the other repair is done, so its comparison starts again with its sum. */
bool dkv_repair_find_next(repair *rep);

/* Performs the next step for the top of the stack. Returns false if there is no memory. */
bool dkv_repair_ask_next(repair *rep, const dkv_moment *at);

/* Compares the sums or the list that the peer has sent, and frees `w`. */
void dkv_repair_ask_answered(work *w, const dkv_moment *at, const dkv_message *message);

/* ---- repair_transfers.c ---- */

/* Whether transfers are limited, because one of the two nodes serves clients. */
bool dkv_repair_gives_way(const repair *rep, const dkv_moment *at);

/* Whether the limits let the last transfer of the list begin now. */
bool dkv_repair_may_transfer(const repair *rep, const dkv_moment *at);

/* Begins the last transfer of the list, or leaves it out. Returns false if there is no memory; the
 * transfer then stays in the list. */
bool dkv_repair_transfer_begin(repair *rep, const dkv_moment *at);

/* The peer has sent the record, or answered the APPLY. */
void dkv_repair_transfer_answered(work *w, const dkv_moment *at, const dkv_message *message);

#endif
