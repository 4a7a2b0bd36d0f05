/* What the files of heavy requests share (heavy.h). The phases, and the functions that change them:
 *
 *   WAITS -> WORKS     await_turn: the pool has room
 *   WORKS -> COMMITS   commit: all keys are staged or checked, and some change
 *   any -> TIDIES      end_attempt: it answers, unless it will try again, and then unlocks
 *   TIDIES -> WAITS    dkv_heavy_live: it tries again */
#ifndef DKV_TRANSACTION_HEAVY_STATE_H
#define DKV_TRANSACTION_HEAVY_STATE_H

#include "base/fiber.h"
#include "transaction/internal.h"

#define DKV_HEAVY_TOO_LATE "the request has not ended within its time limit; nothing was changed"

#define DKV_HEIR_MS 2000u        /* rule 9 */
#define DKV_HEIR_MS_PER_MIB 250u /* long commands must be sent again, and may wait for room */
#define DKV_COMMIT_UNKNOWN                                                                         \
    "the outcome of the transaction is unknown: too few replicas have confirmed its commit; read " \
    "its keys"

typedef enum dkv_heavy_phase {
    DKV_HEAVY_WAITS,
    DKV_HEAVY_WORKS,
    DKV_HEAVY_COMMITS, /* from here on, nothing but the end of the node stops it */
    DKV_HEAVY_TIDIES,
} dkv_heavy_phase;

/* Why an attempt has stopped. */
typedef enum dkv_verdict {
    DKV_GOES_ON,
    DKV_TRIES_AGAIN, /* or fails, after too many tries */
    DKV_MAKES_ROOM,  /* rule 8 */
    DKV_FAILS,
} dkv_verdict;

/* A reply with an error that outlives its call. */
typedef struct dkv_kept_error {
    dkv_reply reply; /* without slices; `err` 0: there is none */
    char why[DKV_DETAIL_MAX];
} dkv_kept_error;

typedef struct dkv_heavy {
    task task;              /* first. Its timer is always set */
    struct dkv_heavy *next; /* in dkv_transactions.heavies: the next younger one */
    dkv_replica *replica;
    dkv_moment at; /* of the step of the node in which the fiber runs */
    dkv_fiber *fiber;
    dkv_budget budget;   /* its `why` is set from a verdict on, until the attempt tidies */
    dkv_transaction t;   /* its slices are stored after the struct */
    dkv_attempt attempt; /* has `t` as its only member */
    dkv_heavy_phase phase;
    bool is_ending; /* the node ends: the fiber must return, and can neither send nor wait */
    bool is_answered;
    bool has_returned; /* the fiber */
    dkv_verdict verdict;
    dkv_kept_error error; /* of the verdict */
    int64_t leaves_ns;    /* since then the node is stopping; 0: it is not */

    /* From earlier attempts: */
    unsigned tries;
    dkv_map contested; /* the tokens of keys whose check has failed */
    bool locks_all;
    bool uses_gets; /* instead of PEEKs: the request has `trusts_one`, and has found no majority */

    /* The steps in flight: */
    dkv_kept_error failure;      /* the first one since the pass began */
    const dkv_slot *crowded_out; /* its key, if that has found no room in a cache */
    unsigned n_failed, n_done;
    bool was_bundled;  /* the step that ended last */
    bool is_held;      /* a younger heavy attempt has locked a key */
    bool has_decision; /* it may be stored */
    bool is_in_doubt;  /* the outcome of its commit was unknown */
    int64_t renews_ns; /* the decision; 0: never */

    /* Rule 8: */
    uint64_t counted_bytes; /* in the pool */
    uint64_t needed_bytes;  /* for its next attempt */
    int64_t commits_until_ns;

    /* Rule 9: */
    int64_t gone_ns;  /* since then its client is gone; 0: it is not */
    int64_t looks_ns; /* when it next asks for its client */
    bool has_heir;    /* since the checks began */
    uint8_t n_heirs;  /* for which this attempt has repeated its checks */
    bool takes_no_heir;
} dkv_heavy;

/* ---- heavy_steps.c; all but the first two are for the fiber ---- */

/* Ends the attempt, unless that is decided already, or too late. Copies the reply. */
void dkv_heavy_stop(dkv_heavy *h, dkv_verdict verdict, const dkv_reply *reply);

/* Renews the decision if that is due. */
void dkv_heavy_renew(dkv_heavy *h);

static inline bool dkv_heavy_goes_on(const dkv_heavy *h) {
    return !h->budget.why;
}

/* Returns to the node until this time, or until something has happened. */
void dkv_heavy_wait(dkv_heavy *h, int64_t until_ns);

/* The same for so long, unless the attempt stops. Returns whether it goes on. */
bool dkv_heavy_sleep(dkv_heavy *h, uint32_t ms);

/* Begins a step. Its result goes to the slot, and its error to h->failure. */
void dkv_heavy_send(dkv_heavy *h, dkv_slot *slot, dkv_step step);

/* Waits for the step of this slot. Returns whether the attempt goes on, and no step has failed. */
bool dkv_heavy_await(dkv_heavy *h, const dkv_slot *slot);

/* Sends a step for the slot if it needs one. */
typedef void dkv_heavy_visit(dkv_heavy *h, dkv_slot *slot);

/* Visits all slots until their steps have succeeded. Returns false if it has given up; then the
 * attempt has stopped, if it still could. */
bool dkv_heavy_pass(dkv_heavy *h, dkv_heavy_visit *visit);

/* The same for a step of the decision. Returns its result, or NONE. */
dkv_step_kind dkv_heavy_decide(dkv_heavy *h, dkv_step_kind kind);

/* ---- heavy_pool.c ---- */

/* Brings the request's part of the pool up to date. */
void dkv_heavy_count(dkv_heavy *h);

/* For the fiber: counts, and returns when the pool has room for all that. False if the attempt has
 * stopped instead. */
bool dkv_heavy_find_room(dkv_heavy *h);

/* Whether the request may begin an attempt now. */
bool dkv_heavy_has_turn(const dkv_heavy *h);

/* ---- heavy_attempt.c ---- */

/* The function of the fiber. It has answered the request when it returns, unless the node ends. */
void dkv_heavy_live(void *heavy);

/* Asks the host, and updates h->gone_ns. A client that wants no reply never counts as gone. */
bool dkv_heavy_has_client(dkv_heavy *h);

#endif
