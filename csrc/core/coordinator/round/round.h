/* A round, as the files of this folder share it. update.c has the rules. */
#ifndef DKV_COORDINATOR_ROUND_H
#define DKV_COORDINATOR_ROUND_H

#include "coordinator/internal.h"
#include "model/paxos.h"

#define OPEN_RERUNS 4u /* then further updates would keep a round that lacks pages from ending */

typedef enum round_phase { ROUND_ASKS, ROUND_PAUSES, ROUND_WRITES } round_phase;

/* See offer.h. */
typedef enum offer_phase {
    OFFER_NONE,
    OFFER_PREPARED, /* ASKS: only the own replica was asked */
    OFFER_OPEN,     /* WRITES: the own store lacks the record */
    OFFER_TAKEN,    /* WRITES: a replica has taken it, and so has the own store */
} offer_phase;

typedef struct dkv_round {
    request r;                     /* `next` and `link` belong to the list dkv_coordinator.rounds */
    write_request *first, *last;   /* updates that take part, in order */
    write_request *later, *latest; /* updates that came after the record was sent */
    dkv_proposer proposer;         /* `accepted`: the version of the newest record of all answers */
    int64_t asked_ns;              /* when the replicas were last asked for promises */
    unsigned tries;
    bool is_impatient; /* a replica has not answered in time, so rule (e) waits for none */
    bool is_hasty;     /* one is suspected, so only level ALL waits for it */
    bool is_outbid;    /* WRITES: a replica has refused its vote because of a later version */
    bool fetches_all;  /* asks all replicas for the value, not only this node's */
    bool skips_own;    /* it has stopped waiting for an answer of the own disk */
    uint64_t runs[DKV_REPLICAS_MAX]; /* of the replicas when they were asked, by place */
    uint16_t votes;   /* mask of places: the replica has voted for the newest record, or has none */
    uint16_t holders; /* likewise: it has reported that record, durable or not */
    uint16_t guarantors; /* likewise, see dkv_round_find_guarantors */
    dkv_version known;   /* the newest record of which this node knew before it asked */
    dkv_kind kind;       /* of the newest record */
    uint8_t type;
    dkv_version last_write; /* see unchanged.h */
    uint64_t expires_ms;
    dkv_buf value;     /* its value ... */
    bool has_value;    /* ... if a replica has sent it */
    bool is_doubtful;  /* the newest record may have been deleted, see rule 4 of heal/horizon.h */
    bool has_sure;     /* a replica in sync has answered */
    bool lacks_memory; /* for this value */
    dkv_store_applied own_applied;
    dkv_buf receipts; /* of the record that was sent */
    bool is_idle;     /* PAUSES: nobody waits for its updates, so it waits for company */
    dkv_workspace workspace;
    bool has_expired;      /* the newest record, in the last run */
    dkv_buf pages;         /* the new ones of the record that was sent, see bases.h */
    int64_t sends_base_ns; /* not again before this time */
    int64_t closed_ns;     /* while runs lack pages: updates that join later get the next round */
    int64_t held_ns;       /* since then it waits for holders of leases (holders.c); 0: never */
    offer_phase offer;
    bool has_offered;    /* so it makes no further offer */
    uint16_t declined;   /* mask of places: still ASKED, but has declined the offer */
    dkv_message offered; /* borrows from `value`, `receipts` and `pages` */
} dkv_round;

/* Whether the own store has the offered record, but not on disk yet (offer.h, rule 7). */
static inline bool dkv_round_only_syncs(const dkv_round *round) {
    return round->offer == OFFER_TAKEN && round->r.progress[round->r.own_place] == ASKED;
}

/* Whether any replica has reported a record. */
static inline bool dkv_round_has_record(const dkv_round *round) {
    return !dkv_version_is_none(round->proposer.accepted);
}

/* ---- members.c ---- */

/* Adds the update to those that take part, or to the later ones if the record was already sent. */
void dkv_round_line_up(dkv_round *round, write_request *w);

/* Takes the update out of its round. */
void dkv_round_take_out(write_request *w);

/* The update, which is in no list, waits for the end of this round. */
void dkv_round_leave_to_later(dkv_round *round, write_request *w);

/* The same for all that take part. Their record must not have been sent. */
void dkv_round_leave_all_to_later(dkv_round *round);

/* ---- hurry.c ---- */

/* Whether one of its updates has level ALL. */
bool dkv_round_needs_all(const dkv_round *round);

/* The round waits for replicas that it can do without. Brings its timer forward. */
void dkv_round_hurry(dkv_replica *replica, const dkv_moment *at, dkv_round *round);

/* The same while it waits for the value from the own disk, which the others could send. */
void dkv_round_hurry_own_read(dkv_replica *replica, const dkv_moment *at, dkv_round *round);

/* Whether it need not wait at all. */
bool dkv_round_awaits_only_suspects(const dkv_replica *replica, const dkv_moment *at,
                                    const dkv_round *round);

/* ---- holders.c ---- */

typedef enum dkv_round_wait {
    DKV_ROUND_GOES_ON,
    DKV_ROUND_WAITS,      /* for an answer, or the end of a lease; its timer is set */
    DKV_ROUND_ASKS_AGAIN, /* a holder has answered, and may have got the record since */
} dkv_round_wait;

/* A majority has voted for the newest record, and the round changes nothing. */
dkv_round_wait dkv_round_await_holders(dkv_replica *replica, const dkv_moment *at,
                                       dkv_round *round);

/* The round has waited for the holders, and answers with the record of this version. */
void dkv_round_note_settled(dkv_replica *replica, const dkv_round *round, dkv_version version);

/* ---- run.c ---- */

/* Runs the updates, and takes out those that must wait or have come too late. Returns false if one
 * keeps finding a lock in the own record alone, which may be outdated. */
bool dkv_round_run_updates(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                           dkv_edit *now);

/* ---- round_count.c; `r` is that of a round ---- */

/* Forgets the newest record, and which replicas have it. */
void dkv_round_forget_newest(dkv_round *round);

/* Notes the answer of replica `i` to the request for a promise. */
void dkv_round_note_promise(dkv_replica *replica, dkv_round *round, unsigned i,
                            const dkv_fetched *answer);

/* A replica that was started again may have forgotten its promise (rule c). */
void dkv_round_drop_void_promises(const dkv_replica *replica, dkv_round *round);

/* Notes the answer of replica `i` to the new record. */
void dkv_round_note_vote(dkv_round *round, unsigned i, int err, dkv_held held, bool in_sync);

/* Whether a majority has a progress in `set`. */
bool dkv_round_has_majority(const request *r, unsigned set);

/* The places of the new replicas that need no base, because they are filling (heal/pledge.h). */
unsigned dkv_round_pledgers(const request *r);

/* Asserts the rules (c) and (d) for a decision that rests on the replicas at these places. */
void dkv_round_assert_majority(const request *r, unsigned places);

/* Whether as many replicas as the update's level asks for have a progress in `set`. */
bool dkv_round_reaches_level(const request *r, const write_request *w, unsigned set);

/* Whether enough replicas for each update have voted for the newest record, or have none. The
 * replicas with a progress in `assumed` count as if they had. */
bool dkv_round_is_chosen(const dkv_round *round, unsigned assumed);

/* Likewise, whether a majority has reported that record, durable or not. */
bool dkv_round_is_held_by_majority(const dkv_round *round, unsigned assumed);

/* The record is about to be sent. Notes its *guarantors*: the replicas that still had no later
 * version than the ballot when all writes in the record had begun, including those of its base. */
void dkv_round_find_guarantors(const dkv_replica *replica, dkv_round *round);

/* dkv_terms.is_ordered for replica `i`, which becomes a guarantor by storing the record. */
bool dkv_round_is_ordered(const dkv_round *round, unsigned i);

/* The first use (model/use.h) among the updates that have changed the key. */
dkv_use dkv_round_first_use(const dkv_replica *replica, const dkv_round *round);

/* ---- round_reply.c ---- */

/* Answers the client and ends the update, which is in no list. `round` may be NULL. */
void dkv_round_answer(dkv_replica *replica, const dkv_moment *at, write_request *w,
                      const dkv_round *round, int err, dkv_outcome outcome, const char *detail);

/* The same with the result of the update. */
void dkv_round_answer_result(dkv_replica *replica, const dkv_moment *at, write_request *w,
                             const dkv_round *round);

/* The same for an update that has met the lock of a heavy attempt (model/weight.h, rule 2). */
void dkv_round_answer_held(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* The same for an update that has got no round. If its key has left this node while it waited, it
 * is repeated as in a planned restart (retry.h, rule 2). A transaction repeats its steps itself. */
void dkv_round_answer_unbegun(dkv_replica *replica, const dkv_moment *at, write_request *w,
                              bool has_moved);

/* Makes the message with the round's record, which borrows from the edit and the round, and notes
 * it in the own journal. NO_MEMORY. */
int dkv_round_make_apply(dkv_replica *replica, const dkv_moment *at, dkv_round *round,
                         const dkv_edit *edit, dkv_message *out);

#endif
