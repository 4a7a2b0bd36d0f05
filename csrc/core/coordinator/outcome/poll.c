#include "coordinator/outcome/poll.h"

#include "base/plant.h"
#include "model/paxos.h"

#define LATE_MS 20u       /* rule 2 */
#define LISTEN_MS 50u     /* rule 3; it doubles with each bid ... */
#define DOUBLINGS_MAX 5u  /* ... so often */
#define ASK_AGAIN_MS 250u /* a replica that has not answered */

static bool is_most_of(unsigned set, unsigned places) {
    return 2 * __builtin_popcount(places & set) > __builtin_popcount(set);
}

/* Whether most of the panel have these places, and have answered. */
static bool is_majority(const dkv_poll *poll, unsigned places) {
    return is_most_of(poll->replicas.reads, places & poll->answered);
}

/* The same for votes, in both sets. */
static bool carries(const dkv_poll *poll, unsigned places) {
    places &= poll->voted;
    return is_most_of(poll->replicas.reads, places) &&
           (is_most_of(poll->replicas.others, places) || DKV_PLANTED(AGREE_IN_PANEL));
}

/* Whether the replicas at these places leave no majority for the others. */
static bool is_blocking(const dkv_poll *poll, unsigned places) {
    return !is_most_of(poll->replicas.reads, ~(places & poll->answered));
}

/* ---- asking ---- */

static dkv_version highest_promise(const dkv_poll *poll) {
    dkv_version highest = poll->bid.promised;
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        if (dkv_version_cmp(poll->answers[i].vote.promised, highest) > 0)
            highest = poll->answers[i].vote.promised;
    }
    return highest;
}

static bool is_outbid(const dkv_poll *poll) {
    return dkv_version_cmp(highest_promise(poll), poll->bid.promised) > 0;
}

/* Bids are counted, and a random number tells those of different polls apart. */
static void bid(dkv_replica *replica, const dkv_moment *at, dkv_poll *poll) {
    uint64_t ms = LISTEN_MS << (poll->bids < DOUBLINGS_MAX ? poll->bids : DOUBLINGS_MAX);
    dkv_version next = {highest_promise(poll).hlc + 1, dkv_rand_next(&replica->rand)};
    poll->bid = (dkv_turn_vote){.promised = next};
    poll->bids++;
    poll->bids_ns = at->now_ns + dkv_ns_of_ms(ms + dkv_rand_below(&replica->rand, ms));
    poll->asked = 0;
}

static bool are_same(const dkv_replicas *a, const dkv_replicas *b) {
    return a->n == b->n && a->reads == b->reads && a->others == b->others &&
           !memcmp(a->list, b->list, a->n * sizeof *a->list);
}

/* The poll begins, or begins again because a step of a change has given it other replicas. */
static void find_replicas(const dkv_replica *replica, const dkv_moment *at, dkv_poll *poll,
                          const dkv_trace_body *trace, bool is_held) {
    dkv_replicas now;
    bool is_vouched = dkv_panel_find(replica, trace, is_held, &now);
    if (is_vouched == poll->is_vouched && are_same(&now, &poll->replicas)) return;
    *poll = (dkv_poll){.replicas = now,
                       .is_vouched = is_vouched,
                       .late_ns = at->now_ns + dkv_ns_of_ms(LATE_MS),
                       .bid.promised = highest_promise(poll)};
}

void dkv_poll_ask(dkv_replica *replica, const dkv_moment *at, dkv_poll *poll,
                  const dkv_trace_body *trace, uint64_t id, bool is_held) {
    uint8_t question[DKV_TESTIMONY_BYTES], own[DKV_TESTIMONY_BYTES];
    find_replicas(replica, at, poll, trace, is_held);
    if (!poll->bids || (is_outbid(poll) && at->now_ns >= poll->bids_ns)) bid(replica, at, poll);
    if (at->now_ns >= poll->asks_all_ns) {
        poll->asks_all_ns = at->now_ns + dkv_ns_of_ms(ASK_AGAIN_MS);
        poll->asked = 0;
    }
    dkv_message ask = {.kind = DKV_MSG_TRACE, .id = id, .trace = *trace};
    dkv_testimony asked = {poll->is_vouched ? DKV_VOUCHED : DKV_UNVOUCHED, .vote = poll->bid};
    ask.trace.receipt = dkv_testimony_write(&asked, question);
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        uint16_t member = poll->replicas.list[i];
        if (member == replica->options.placement->self) {
            dkv_trace_body answer = dkv_hidden_answer(replica, &ask.trace, own);
            dkv_poll_note(poll, member, &answer);
        } else if (dkv_peers_want(replica->options.peers, at, member) != DKV_REACH_UP) {
            poll->voted &= (uint16_t) ~(1u << i); /* it cannot vote now */
            poll->answered &= poll->voted;
            poll->heard &= (uint16_t) ~(1u << i);
        } else if (!(poll->asked >> i & 1)) {
            dkv_peers_send(replica->options.peers, at, member, &ask);
            poll->asked |= (uint16_t)(1u << i);
        }
    }
}

void dkv_poll_note(dkv_poll *poll, uint16_t member, const dkv_trace_body *answer) {
    dkv_testimony said;
    bool counts = answer->traced == DKV_TRACED_STORED &&
                  dkv_testimony_read(answer->receipt, &said) &&
                  poll->is_vouched == (said.standing != DKV_UNVOUCHED);
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        if (poll->replicas.list[i] != member) continue;
        uint16_t place = (uint16_t)(1u << i);
        poll->heard |= place;
        poll->asked &= (uint16_t)~place;
        poll->answered &= (uint16_t)~place;
        poll->voted &= (uint16_t)~place;
        if (!counts) continue;
        bool tells = poll->replicas.reads & place && said.standing != DKV_ONLY_VOTES;
        poll->answers[i] = tells ? said : (dkv_testimony){.vote = said.vote};
        poll->voted |= place;
        if (tells) poll->answered |= place;
    }
}

/* ---- counting ---- */

/* The bound below which nothing matters to the trace. */
static dkv_version last_bound(const dkv_trace_body *trace) {
    return (dkv_version){trace->start + 1, 0};
}

/* Rules 1 and 2. Returns false in a tie that stays. */
static bool weigh_rounds(const dkv_moment *at, const dkv_poll *poll, const dkv_trace_body *trace,
                         dkv_turn *out) {
    dkv_version latest = last_bound(trace);
    unsigned holders = 0;
    bool is_ordered = false;
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        if (dkv_version_cmp(poll->answers[i].stored, latest) > 0) latest = poll->answers[i].stored;
    }
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        if (dkv_version_cmp(poll->answers[i].stored, latest)) continue;
        holders |= 1u << i;
        is_ordered |= poll->answers[i].is_ordered || DKV_PLANTED(ADOPT_LATECOMER);
    }
    *out = (dkv_turn){latest, .is_on_path = !is_blocking(poll, ~holders)};
    if (!out->is_on_path || is_majority(poll, holders)) return true;
    if (DKV_PLANTED(DROP_TIED_ROUND)) out->is_on_path = false;
    return is_ordered && at->now_ns >= poll->late_ns;
}

/* Rule 3: whether a majority has accepted the same bid. */
static bool is_agreed(const dkv_poll *poll, dkv_turn *out) {
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        const dkv_turn_vote *vote = &poll->answers[i].vote;
        unsigned same = 0;
        for (unsigned k = 0; k < poll->replicas.n; k++) {
            if (!dkv_version_cmp(poll->answers[k].vote.accepted, vote->accepted)) same |= 1u << k;
        }
        if (dkv_version_is_none(vote->accepted) || !carries(poll, same)) continue;
        *out = vote->turn;
        return true;
    }
    return false;
}

static dkv_poll_state propose(const dkv_moment *at, dkv_poll *poll, const dkv_trace_body *trace) {
    dkv_proposer proposer = {0};
    dkv_turn turn;
    unsigned promised = 0;
    bool has_turn = weigh_rounds(at, poll, trace, &turn);
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        const dkv_turn_vote *vote = &poll->answers[i].vote;
        if (dkv_version_cmp(vote->promised, poll->bid.promised)) continue;
        promised |= 1u << i;
        if (dkv_version_is_none(vote->accepted)) continue;
        if (dkv_proposer_note_promise(&proposer, vote->accepted) == DKV_REPORTED_LATER)
            turn = vote->turn;
        has_turn = true;
    }
    if (!has_turn || !carries(poll, poll->voted)) return DKV_POLL_LACKS_ANSWERS;
    if (!dkv_version_is_none(poll->bid.accepted) || !carries(poll, promised))
        return DKV_POLL_AGREES;
    poll->bid.accepted = poll->bid.promised;
    poll->bid.turn = turn;
    poll->asked = 0;
    return DKV_POLL_PROPOSES;
}

/* The readers that have returned the write in doubt, or may have. */
static unsigned possible_readers(const dkv_poll *poll) {
    unsigned places = ~(unsigned)poll->answered;
    for (unsigned i = 0; i < poll->replicas.n; i++) places |= poll->answers[i].readers & 1u << i;
    return places;
}

/* Rule 4. */
static dkv_poll_state weigh_write(const dkv_moment *at, const dkv_poll *poll) {
    unsigned holders = 0, shown = 0, readers = possible_readers(poll);
    for (unsigned i = 0; i < poll->replicas.n; i++) {
        if (!poll->answers[i].had_write) continue;
        holders |= 1u << i;
        if (poll->answers[i].readers & readers) shown |= 1u << i;
    }
    if (is_majority(poll, holders) || (holders && DKV_PLANTED(TRACE_MINORITY)))
        return DKV_POLL_APPLIED;
    return is_blocking(poll, at->now_ns >= poll->late_ns ? ~shown : ~holders)
               ? DKV_POLL_ABSENT
               : DKV_POLL_LACKS_ANSWERS;
}

dkv_poll_state dkv_poll_count(const dkv_moment *at, dkv_poll *poll, const dkv_trace_body *trace,
                              bool is_ordinary, dkv_turn *out) {
    if (!is_majority(poll, poll->answered)) return DKV_POLL_LACKS_ANSWERS;
    bool decides_alone = DKV_PLANTED(BREAK_TIE_ALONE) && weigh_rounds(at, poll, trace, out);
    if (!decides_alone && !is_agreed(poll, out)) return propose(at, poll, trace);
    if (dkv_version_cmp(out->version, is_ordinary ? trace->ticket : last_bound(trace)) > 0)
        return DKV_POLL_TURNS;
    return is_ordinary ? weigh_write(at, poll) : DKV_POLL_ABSENT;
}
