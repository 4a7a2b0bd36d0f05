/* Votes on the next cluster map (register.h): this node answers proposals, and makes its own. */
#include "base/err.h"
#include "node/internal.h"
#include "ring/map_change.h"
#include "wire/wire.h"

/* ---- voting ---- */

static unsigned count_voters(const dkv_cluster_map *map) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, map) n += dkv_map_is_voter(map, m);
    return n;
}

/* Whether this store may lack votes that its node has given. */
static bool has_forgotten(const dkv_node *node) {
    dkv_memory memory = node->change.memory;
    if (dkv_registry_decides(node)) return false;
    bool lacks = memory == DKV_MEMORY_LOST || (memory == DKV_MEMORY_OWN && node->trust.replacement);
    return lacks && count_voters(dkv_map_of(node)) > 1;
}

bool dkv_node_remembers_votes(const dkv_node *node) {
    return !has_forgotten(node);
}

static bool is_voter(const dkv_node *node) {
    return dkv_map_is_voter(dkv_map_of(node), node->placement->self) &&
           dkv_trust_is_known(&node->trust);
}

bool dkv_votes_may(const dkv_node *node) {
    return is_voter(node) && !has_forgotten(node);
}

bool dkv_votes_cast(dkv_node *node, const dkv_moment *at, dkv_link link, uint64_t id,
                    const dkv_vote *asked) {
    dkv_change *change = &node->change;
    dkv_message message = {.kind = DKV_MSG_VOTE_REPLY, .id = id};
    bool may_answer = dkv_votes_may(node) || (is_voter(node) && asked->forgot);
    if (!may_answer || change->n_ballots == DKV_BALLOTS_MAX) return false;
    if (dkv_registry_decides(node)) return false;
    if (dkv_voter_answer(&change->voter, asked, &message.vote)) return false;
    if (!message.vote.granted) {
        if (link) at->effects->send(at->effects->user, link, &message);
        if (!link) dkv_proposal_answered(&change->proposal, node->placement->self, &message.vote);
        return true;
    }
    node->trust.changes++;
    node->facts_due_ns = 0;
    change->ballots[change->n_ballots++] =
        (dkv_ballot){link, id, asked->ballot, asked->map.len > 0, node->trust.changes};
    return true;
}

/* ---- proposing ---- */

static void begin_proposal(dkv_node *node, dkv_slice value, bool only_asks) {
    const dkv_cluster_map *map = dkv_map_of(node);
    dkv_proposal *proposal = &node->change.proposal;
    int err = dkv_proposal_begin(proposal, node->placement->self, map->n_numbers, count_voters(map),
                                 value);
    if (!err && only_asks) dkv_proposal_only_ask(proposal);
}

void dkv_votes_propose(dkv_node *node, const dkv_moment *at, const dkv_cluster_map *next) {
    dkv_change *change = &node->change;
    dkv_buf encoded = {0};
    dkv_proposal_outbid(&change->proposal, &change->voter);
    int err = dkv_wire_put_map(&encoded, next);
    if (!err && dkv_registry_decides(node)) {
        dkv_buf_free(&node->registry.proposed);
        node->registry.proposed = encoded;
        node->registry.next_ns = at->now_ns;
        return;
    }
    if (!err) begin_proposal(node, dkv_buf_slice(&encoded), false);
    dkv_buf_free(&encoded);
    dkv_change_forget_questions(change);
    dkv_change_wake_at(change, at->now_ns);
}

/* Asks all voters that have not answered in this round. This node itself comes first: when its vote
 * is durable, no later proposal can have the same ballot. */
static void ask_voters(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    const dkv_cluster_map *map = dkv_map_of(node);
    dkv_proposal *proposal = &change->proposal;
    dkv_message message = {.kind = DKV_MSG_VOTE,
                           .vote = dkv_proposal_question(proposal, map->epoch + 1)};
    message.vote.forgot = proposal->only_asks && map->epoch >= DKV_RECOVERY;
    uint16_t self = node->placement->self;
    if (!proposal->has_said[self] && !proposal->only_asks) {
        bool is_waiting = false;
        for (unsigned i = 0; i < change->n_ballots; i++) is_waiting |= !change->ballots[i].link;
        if (!is_waiting) dkv_votes_cast(node, at, 0, 0, &message.vote);
    }
    DKV_EACH_MEMBER(m, map) {
        if (m == self || !dkv_map_is_voter(map, m) || proposal->has_said[m]) continue;
        bool is_up = dkv_peers_want(node->peers, at, m) == DKV_REACH_UP;
        bool is_next = proposal->has_said[self] || proposal->only_asks;
        if (!is_up || !is_next || !dkv_change_may_ask(node, at, m, DKV_AGAIN_MS)) continue;
        dkv_peers_send(node->peers, at, m, &message);
    }
    dkv_change_wake_at(change, at->now_ns + dkv_ns_of_ms(DKV_AGAIN_MS));
}

/* The other voters have said what they have accepted, and ignore earlier proposals now. */
static void regain_memory(dkv_node *node) {
    dkv_change *change = &node->change;
    dkv_voter_regain(&change->voter, &change->proposal);
    change->memory = DKV_MEMORY_REGAINED;
    node->trust.changes++;
    node->facts_due_ns = 0;
}

static bool continue_proposal(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    dkv_proposal *proposal = &change->proposal;
    dkv_change_forget_questions(change);
    if (proposal->state != DKV_PROPOSAL_DECIDED) {
        dkv_change_wake_at(change, at->now_ns);
        return false;
    }
    if (proposal->only_asks) {
        regain_memory(node);
        dkv_change_wake_at(change, at->now_ns);
        return false;
    }
    dkv_buf value = proposal->value;
    proposal->value = (dkv_buf){0};
    dkv_change_adopt(node, at, dkv_buf_slice(&value));
    dkv_buf_free(&value);
    return true;
}

/* ---- events ---- */

bool dkv_votes_answered(dkv_node *node, const dkv_moment *at, uint16_t peer,
                        const dkv_vote *reply) {
    return dkv_proposal_answered(&node->change.proposal, peer, reply) &&
           continue_proposal(node, at);
}

/* The answer to a vote that is durable now. A later ballot may have come meanwhile. */
static dkv_vote answer_of(const dkv_node *node, const dkv_ballot *ballot) {
    const dkv_voter *voter = &node->change.voter;
    bool stands = voter->promised == ballot->ballot;
    /* If this voter has accepted the ballot since then, that may not be durable yet, and has its
     * own answer. */
    bool is_early = !ballot->accepts && voter->accepted == ballot->ballot;
    dkv_vote reply = {.epoch = dkv_map_of(node)->epoch + 1,
                      .ballot = voter->promised,
                      .accepted = is_early ? 0 : voter->accepted,
                      .granted = stands,
                      .forgot = has_forgotten(node)};
    if (stands && !ballot->accepts && !is_early) reply.map = dkv_buf_slice(&voter->value);
    return reply;
}

bool dkv_votes_durable(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    unsigned kept = 0, n = change->n_ballots;
    bool is_own = false;
    for (unsigned i = 0; i < n; i++) {
        dkv_ballot ballot = change->ballots[i];
        if (ballot.changes > node->durable_changes) {
            change->ballots[kept++] = ballot;
            continue;
        }
        dkv_message message = {
            .kind = DKV_MSG_VOTE_REPLY, .id = ballot.id, .vote = answer_of(node, &ballot)};
        if (ballot.link) {
            at->effects->send(at->effects->user, ballot.link, &message);
        } else {
            is_own |=
                dkv_proposal_answered(&change->proposal, node->placement->self, &message.vote);
            change->next_ns = 0; /* now the others may be asked */
        }
    }
    change->n_ballots = kept;
    return is_own && continue_proposal(node, at);
}

bool dkv_votes_tick(dkv_node *node, const dkv_moment *at) {
    dkv_change *change = &node->change;
    dkv_proposal *proposal = &change->proposal;
    if (proposal->state == DKV_PROPOSAL_REFUSED) {
        /* Tries again with a higher ballot, after a pause of random length. */
        dkv_buf value = proposal->value;
        proposal->value = (dkv_buf){0};
        begin_proposal(node, dkv_buf_slice(&value), proposal->only_asks);
        dkv_buf_free(&value);
        dkv_change_wake_at(
            change, at->now_ns + (int64_t)dkv_rand_below(&change->rand, DKV_AGAIN_MS) * 1000000);
    } else if (proposal->state == DKV_PROPOSAL_ASKS || proposal->state == DKV_PROPOSAL_PROPOSES) {
        ask_voters(node, at);
    } else if (is_voter(node) && has_forgotten(node)) {
        begin_proposal(node, (dkv_slice){0}, true);
        dkv_change_wake_at(change, at->now_ns);
    } else {
        return false;
    }
    return true;
}
