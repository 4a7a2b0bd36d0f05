/* The decision on the next cluster map (node/register.h), with messages that are lost, late or
 * repeated. */
#include "node/register.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "check.h"

#define VOTERS_MAX 7u
#define MESSAGES_MAX 200u

/* A question to a voter, or its answer. Its map is one byte: the proposed value, or 0. */
typedef struct message {
    bool is_answer;
    uint16_t proposer, voter;
    uint8_t value;
    dkv_vote vote;
} message;

static dkv_rand dice;
static unsigned voters;
static dkv_voter voter_of[VOTERS_MAX];
static dkv_proposal proposal_of[VOTERS_MAX];
static message waiting[MESSAGES_MAX];
static unsigned n_waiting;
static uint8_t decided; /* 0: nothing yet */

static void post(message m) {
    m.value = m.vote.map.len ? m.vote.map.data[0] : 0;
    if (n_waiting < MESSAGES_MAX) waiting[n_waiting++] = m; /* otherwise it is lost */
}

static void ask_all(uint16_t proposer) {
    for (uint16_t v = 0; v < voters; v++) {
        post((message){.proposer = proposer,
                       .voter = v,
                       .vote = dkv_proposal_question(&proposal_of[proposer], 2)});
    }
}

static void propose(uint16_t proposer) {
    uint8_t value = (uint8_t)(proposer + 1);
    CHECK(dkv_proposal_begin(&proposal_of[proposer], proposer, VOTERS_MAX, voters,
                             (dkv_slice){&value, 1}) == DKV_OK);
    ask_all(proposer);
}

static void deliver(message m) {
    dkv_proposal *proposal = &proposal_of[m.proposer];
    m.vote.map = (dkv_slice){&m.value, m.value != 0};
    if (!m.is_answer) {
        message answer = {.is_answer = true, .proposer = m.proposer, .voter = m.voter};
        CHECK(dkv_voter_answer(&voter_of[m.voter], &m.vote, &answer.vote) == DKV_OK);
        post(answer);
    } else if (dkv_proposal_answered(proposal, m.voter, &m.vote)) {
        if (proposal->state == DKV_PROPOSAL_PROPOSES) ask_all(m.proposer);
        if (proposal->state != DKV_PROPOSAL_DECIDED) return;
        CHECK(proposal->value.len == 1);
        if (!decided) decided = proposal->value.data[0];
        CHECK(proposal->value.data[0] == decided);
    }
}

/* Delivers one of the messages. Some are lost or stay in the network. */
static void step(bool is_reliable) {
    unsigned i = is_reliable ? 0 : (unsigned)dkv_rand_below(&dice, n_waiting);
    message m = waiting[i];
    uint64_t fate = is_reliable ? 9 : dkv_rand_below(&dice, 10);
    if (fate > 0) {
        n_waiting--;
        memmove(&waiting[i], &waiting[i + 1], (n_waiting - i) * sizeof *waiting);
    }
    if (fate != 1) deliver(m);
}

static void finish(void) {
    for (unsigned i = 0; i < VOTERS_MAX; i++) {
        dkv_voter_reset(&voter_of[i]);
        dkv_proposal_end(&proposal_of[i]);
        proposal_of[i] = (dkv_proposal){0};
    }
}

static void members_never_decide_on_two_values(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    unsigned early = 0;
    for (uint64_t run = 0; run < 20 * check_runs; run++) {
        dice.state = check_seed + run;
        voters = 1 + (unsigned)dkv_rand_below(&dice, VOTERS_MAX);
        n_waiting = decided = 0;
        for (unsigned i = 0; i < 300; i++) {
            if (!n_waiting || dkv_rand_below(&dice, 20) == 0) {
                propose((uint16_t)dkv_rand_below(&dice, voters));
            }
            step(false);
        }
        early += decided != 0;
        /* Without faults, one proposer succeeds, at the latest when it has heard of all higher
         * ballots. */
        uint8_t before = decided;
        n_waiting = 0;
        for (unsigned i = 0; i <= voters && proposal_of[0].state != DKV_PROPOSAL_DECIDED; i++) {
            propose(0);
            while (n_waiting) step(true);
        }
        CHECK(proposal_of[0].state == DKV_PROPOSAL_DECIDED && (!before || decided == before));
        finish();
    }
    CHECK(early > 10 * check_runs); /* most runs decide in spite of the faults */
}

static void late_promise_does_not_count_as_an_acceptance(void) {
    voters = 3;
    uint8_t value = 7;
    dkv_proposal *proposal = &proposal_of[0];
    CHECK(dkv_proposal_begin(proposal, 0, 3, 3, (dkv_slice){&value, 1}) == DKV_OK);
    dkv_vote promise = dkv_proposal_question(proposal, 2);
    promise.granted = true;
    CHECK(!dkv_proposal_answered(proposal, 0, &promise));
    CHECK(dkv_proposal_answered(proposal, 1, &promise));
    CHECK(proposal->state == DKV_PROPOSAL_PROPOSES);
    CHECK(!dkv_proposal_answered(proposal, 2, &promise) && proposal->tally.yes == 0);
    dkv_vote acceptance = promise;
    acceptance.accepted = promise.ballot;
    CHECK(!dkv_proposal_answered(proposal, 2, &acceptance) && proposal->tally.yes == 1);
    CHECK(!dkv_proposal_answered(proposal, 2, &acceptance) && proposal->tally.yes == 1);
    CHECK(dkv_proposal_answered(proposal, 0, &acceptance));
    CHECK(proposal->state == DKV_PROPOSAL_DECIDED && proposal->value.data[0] == 7);
    finish();
}

static const check_test tests[] = {
    CHECK_TEST(members_never_decide_on_two_values),
    CHECK_TEST(late_promise_does_not_count_as_an_acceptance),
};

CHECK_MAIN(tests)
