/* Decides on the cluster map of the next epoch, even if some members are dead. The rules are those
 * of model/paxos.h. There is neither a leader nor a log, because maps change rarely.
 *
 * Each member is a voter. A *proposal* offers its own map only if no promise reports another one.
 * So when a map is decided, every later proposal offers the same one.
 *
 * A voter answers only when what it has promised or accepted is on disk. If its disk was replaced,
 * it has forgotten its promises. Before it votes again, it asks the others for a promise itself. If
 * so many promise it that each majority of the former voters contains one of them, nothing can be
 * decided with a forgotten vote any more, and the answers contain what was decided before. */
#ifndef DKV_NODE_REGISTER_H
#define DKV_NODE_REGISTER_H

#include <stdbool.h>

#include "base/bytes.h"
#include "base/rand.h"
#include "model/message.h"
#include "model/paxos.h"

/* The durable state of a voter. All zero: it has not voted. */
typedef struct dkv_voter {
    uint64_t promised; /* the highest ballot that it has promised or accepted */
    uint64_t accepted; /* the ballot of `value`; 0: none */
    dkv_buf value;
} dkv_voter;

/* Votes on a proposal, and fills in `reply`, which may be sent when the voter is on disk. The value
 * in it borrows from the voter. NO_MEMORY: nothing has changed. */
int dkv_voter_answer(dkv_voter *voter, const dkv_vote *asked, dkv_vote *reply);

/* Forgets everything, for the next decision. */
void dkv_voter_reset(dkv_voter *voter);

typedef enum dkv_proposal_state {
    DKV_PROPOSAL_NONE,
    DKV_PROPOSAL_ASKS,     /* collects promises */
    DKV_PROPOSAL_PROPOSES, /* collects acceptances */
    DKV_PROPOSAL_REFUSED,  /* another proposal has a higher ballot */
    DKV_PROPOSAL_DECIDED,
} dkv_proposal_state;

/* A proposal of one member. All zero: none. */
typedef struct dkv_proposal {
    dkv_proposal_state state;
    dkv_proposer proposer;
    dkv_tally tally; /* of this round */
    dkv_buf value;   /* proposed, or found in an answer; DECIDED: the decision */
    bool only_asks;  /* the member has forgotten its votes: it proposes nothing */
    uint16_t n_numbers;
    uint8_t *has_said; /* by member number: it has answered in this round */
} dkv_proposal;

/* Begins a proposal of `value` by the member `self`, with a higher ballot than the last one.
 * `n_numbers` is the length of the table of members. NO_MEMORY: there is no proposal. */
int dkv_proposal_begin(dkv_proposal *proposal, uint16_t self, uint16_t n_numbers, unsigned voters,
                       dkv_slice value);

/* The proposal that has just begun only asks the other voters for promises. */
void dkv_proposal_only_ask(dkv_proposal *proposal);

/* The next proposal gets a higher ballot than the one that this voter has promised. */
void dkv_proposal_outbid(dkv_proposal *proposal, const dkv_voter *voter);

/* What to send to all voters in this round. The value borrows. */
dkv_vote dkv_proposal_question(const dkv_proposal *proposal, uint64_t epoch);

/* A voter has answered. Returns true if the state has changed. */
bool dkv_proposal_answered(dkv_proposal *proposal, uint16_t voter, const dkv_vote *reply);

/* A proposal that only asks is DECIDED: the voter takes over what the others have promised and
 * accepted. Ends the proposal. */
void dkv_voter_regain(dkv_voter *voter, dkv_proposal *proposal);

void dkv_proposal_end(dkv_proposal *proposal);

#endif
