#include "node/register.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"

#define BALLOT_SHIFT 16 /* the lower bits are the number of the member */

/* Messages and disks have the ballot of a map as one number. */
static dkv_version version_of(uint64_t ballot) {
    return (dkv_version){ballot >> BALLOT_SHIFT, ballot & ((1u << BALLOT_SHIFT) - 1)};
}

static uint64_t number_of(dkv_version ballot) {
    return ballot.hlc << BALLOT_SHIFT | ballot.origin;
}

static int set_value(dkv_buf *to, dkv_slice value) {
    to->len = 0;
    return dkv_buf_append(to, value);
}

/* ---- voters ---- */

int dkv_voter_answer(dkv_voter *voter, const dkv_vote *asked, dkv_vote *reply) {
    bool grants = dkv_version_is_none(dkv_paxos_obstacle(
        version_of(voter->promised), version_of(voter->accepted), version_of(asked->ballot)));
    if (grants && asked->map.len) {
        int err = set_value(&voter->value, asked->map);
        if (err) return err;
        voter->accepted = asked->ballot;
    }
    if (grants) voter->promised = asked->ballot;
    *reply = (dkv_vote){.epoch = asked->epoch,
                        .ballot = grants ? asked->ballot : voter->promised,
                        .accepted = voter->accepted,
                        .granted = grants};
    if (grants && !asked->map.len && voter->accepted) reply->map = dkv_buf_slice(&voter->value);
    return DKV_OK;
}

void dkv_voter_reset(dkv_voter *voter) {
    dkv_buf_free(&voter->value);
    *voter = (dkv_voter){0};
}

/* ---- proposals ---- */

int dkv_proposal_begin(dkv_proposal *proposal, uint16_t self, uint16_t n_numbers, unsigned voters,
                       dkv_slice value) {
    const dkv_proposer *before = &proposal->proposer;
    dkv_version last = dkv_proposer_is_refused(before) ? before->highest : before->ballot;
    uint8_t *has_said = calloc(n_numbers + 1u, sizeof *has_said);
    dkv_buf own = {0};
    if (!has_said || dkv_buf_append(&own, value)) {
        free(has_said);
        return DKV_ERR_NO_MEMORY;
    }
    dkv_proposal_end(proposal);
    *proposal = (dkv_proposal){.state = DKV_PROPOSAL_ASKS,
                               .tally = {.voters = voters, .needs = voters / 2 + 1},
                               .value = own,
                               .n_numbers = n_numbers,
                               .has_said = has_said};
    dkv_proposer_begin(&proposal->proposer, (dkv_version){last.hlc + 1, self});
    return DKV_OK;
}

void dkv_proposal_only_ask(dkv_proposal *proposal) {
    unsigned all = proposal->tally.voters;
    proposal->only_asks = true;
    proposal->tally = (dkv_tally){.voters = all - 1, .needs = all - all / 2};
}

void dkv_proposal_outbid(dkv_proposal *proposal, const dkv_voter *voter) {
    dkv_proposer_note_obstacle(&proposal->proposer, version_of(voter->promised));
}

dkv_vote dkv_proposal_question(const dkv_proposal *proposal, uint64_t epoch) {
    dkv_vote question = {.epoch = epoch, .ballot = number_of(proposal->proposer.ballot)};
    if (proposal->state == DKV_PROPOSAL_PROPOSES) question.map = dkv_buf_slice(&proposal->value);
    return question;
}

/* Returns false if there is no memory for the value in the promise. Then it does not count. */
static bool note_promise(dkv_proposal *proposal, const dkv_vote *reply) {
    if (DKV_PLANTED(IGNORE_ACCEPTED)) return true;
    dkv_proposer after = proposal->proposer;
    dkv_reported reported = dkv_proposer_note_promise(&after, version_of(reply->accepted));
    if (reported == DKV_REPORTED_LATER && set_value(&proposal->value, reply->map)) return false;
    proposal->proposer = after;
    return true;
}

bool dkv_proposal_answered(dkv_proposal *proposal, uint16_t voter, const dkv_vote *reply) {
    uint64_t ballot = number_of(proposal->proposer.ballot);
    bool asks = proposal->state == DKV_PROPOSAL_ASKS;
    if (!asks && proposal->state != DKV_PROPOSAL_PROPOSES) return false;
    if (!reply->granted) {
        if (reply->ballot <= ballot) return false; /* the refusal of an earlier proposal */
        dkv_proposer_note_obstacle(&proposal->proposer, version_of(reply->ballot));
        proposal->state = DKV_PROPOSAL_REFUSED;
        return true;
    }
    if (reply->ballot != ballot || proposal->has_said[voter]) return false;
    if (!asks && reply->accepted != ballot) return false; /* the late promise */
    if (asks && !note_promise(proposal, reply)) return false;
    proposal->has_said[voter] = true;
    proposal->tally.yes++;
    proposal->tally.forgot += proposal->only_asks && reply->forgot;
    if (!dkv_tally_is_enough(&proposal->tally)) return false;
    if (asks && !proposal->only_asks) {
        proposal->state = DKV_PROPOSAL_PROPOSES;
        proposal->tally.yes = 0;
        memset(proposal->has_said, 0, proposal->n_numbers * sizeof *proposal->has_said);
    } else {
        proposal->state = DKV_PROPOSAL_DECIDED;
    }
    return true;
}

void dkv_voter_regain(dkv_voter *voter, dkv_proposal *proposal) {
    uint64_t ballot = number_of(proposal->proposer.ballot);
    uint64_t accepted = number_of(proposal->proposer.accepted);
    if (voter->promised < ballot) voter->promised = ballot;
    if (voter->accepted < accepted) {
        dkv_buf_free(&voter->value);
        voter->accepted = accepted;
        voter->value = proposal->value;
        proposal->value = (dkv_buf){0};
    }
    dkv_proposal_end(proposal);
}

void dkv_proposal_end(dkv_proposal *proposal) {
    free(proposal->has_said);
    dkv_buf_free(&proposal->value);
    proposal->has_said = NULL;
    proposal->state = DKV_PROPOSAL_NONE;
}
