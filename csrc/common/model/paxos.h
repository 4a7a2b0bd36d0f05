/* The rules of Paxos (Lamport, "Paxos made simple", 2001), by which a majority decides on a value
 * without a leader. dkv uses them for the next cluster map (node/register.h) and for conditional
 * writes of keys (coordinator/round/update.c). These two send the messages and store the values.
 *
 * A *proposer* makes an attempt with a *ballot*, a version that no other attempt has. First it asks
 * the *voters* for a promise, and then it asks them to accept a value:
 *
 * 1. A voter promises or accepts only if it has not promised or accepted a later ballot.
 * 2. With its promise, a voter reports the value that it has accepted. The proposer builds on the
 *    reported value with the latest ballot.
 * 3. Each of the two steps needs a majority. A voter that has lost its disk has forgotten its
 *    votes, and does not count. But it is enough if all voters have answered, because then nobody
 *    knows more.
 *
 * Two majorities have a voter in common. So if a value is decided, every later attempt learns of
 * it, and no earlier attempt can succeed any more. */
#ifndef DKV_MODEL_PAXOS_H
#define DKV_MODEL_PAXOS_H

#include "model/record.h"

/* Rule 1: the later ballot for which a voter refuses `ballot`; none: it agrees. */
dkv_version dkv_paxos_obstacle(dkv_version promised, dkv_version accepted, dkv_version ballot);

/* What a proposer knows. All fields are zero before its first attempt. */
typedef struct dkv_proposer {
    dkv_version ballot;   /* of the current attempt */
    dkv_version highest;  /* the latest obstacle so far; the next ballot must be later */
    dkv_version accepted; /* the ballot of the value to build on; none: there is no value */
} dkv_proposer;

/* Begins another attempt. Promises for the one before do not count any more. */
void dkv_proposer_begin(dkv_proposer *proposer, dkv_version ballot);

/* Disregards the values that voters have reported so far. */
void dkv_proposer_forget_value(dkv_proposer *proposer);

/* A voter has refused because of this later ballot. */
void dkv_proposer_note_obstacle(dkv_proposer *proposer, dkv_version obstacle);

/* Whether a voter is known to refuse the current attempt. */
bool dkv_proposer_is_refused(const dkv_proposer *proposer);

/* How the value in a promise compares with the one on which the proposer has built so far. */
typedef enum dkv_reported {
    DKV_REPORTED_EARLIER,
    DKV_REPORTED_SAME,
    DKV_REPORTED_LATER, /* the proposer builds on this one now, so the caller must keep it */
} dkv_reported;

/* Rule 2: a voter has promised, and has accepted a value with this ballot before. */
dkv_reported dkv_proposer_note_promise(dkv_proposer *proposer, dkv_version accepted);

/* The answers in one step of an attempt. */
typedef struct dkv_tally {
    unsigned voters; /* that may answer */
    unsigned needs;  /* the size of a majority */
    unsigned yes;
    unsigned forgot; /* of `yes`: voters that have forgotten earlier votes */
} dkv_tally;

/* Rule 3: whether the step has succeeded. */
bool dkv_tally_is_enough(const dkv_tally *tally);

#endif
